// Figures in Prometheus' text format (version 0.0.4). A figure lives as a plain number beside what
// it counts and belongs to the loop thread; a page is made by asking each owner to write its own,
// so there is no registry, no lock and no allocation where things are counted. What other threads
// count is an atomic of its owner, read once when the page is written (nl_rpc_server_stats).
//
// Pure. Not thread-safe. Labels are keys and values in turn, ended by NULL; values come from code
// and configuration, never from what a peer says: each value is a time series for ever.
#ifndef NODELINK_COMMON_METRICS_METRICS_H
#define NODELINK_COMMON_METRICS_METRICS_H

#include <stdint.h>

#include "common/base/buf.h"

enum nl_metrics_type { NL_METRICS_COUNTER, NL_METRICS_GAUGE, NL_METRICS_HISTOGRAM };

// Times in microseconds, counted in buckets of 100 us to 10 s; written in seconds. Zeroed: empty.
// (nl_histogram has the fine buckets that a percentile needs; a time series for each would be
// a thousand.)
#define NL_METRICS_BUCKETS 16
struct nl_metrics_histogram {
    uint64_t counts[NL_METRICS_BUCKETS + 1];  // the last one: longer than all bounds
    uint64_t sum_us;
};
void nl_metrics_observe(struct nl_metrics_histogram *h, uint64_t us);
uint64_t nl_metrics_observed(const struct nl_metrics_histogram *h);  // how many

// A page that is being written.
struct nl_metrics {
    struct nl_buf *out;  // borrowed
    int error;           // the first failure of `out`; nothing is written after it
    const char *name;    // of the current family
    enum nl_metrics_type type;
};
void nl_metrics_begin(struct nl_metrics *m, struct nl_buf *out);
// NL_OK, or what `out` said: the page is not whole then.
int nl_metrics_end(struct nl_metrics *m);

// Begins a family: its samples follow before the next one begins, and no family begins twice. By
// convention counters end in _total, times are in seconds (asserted for counters). `name` must
// live until the next family.
void nl_metrics_family(struct nl_metrics *m, enum nl_metrics_type type, const char *name,
                       const char *help);
void nl_metrics_count(struct nl_metrics *m, uint64_t value, ...) __attribute__((sentinel));
void nl_metrics_value(struct nl_metrics *m, double value, ...) __attribute__((sentinel));
void nl_metrics_times(struct nl_metrics *m, const struct nl_metrics_histogram *h, ...)
    __attribute__((sentinel));

// Shorthands for a family of one sample without labels.
void nl_metrics_counter(struct nl_metrics *m, const char *name, const char *help, uint64_t value);
void nl_metrics_gauge(struct nl_metrics *m, const char *name, const char *help, double value);

#endif
