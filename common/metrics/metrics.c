#include "common/metrics/metrics.h"

#include <assert.h>
#include <inttypes.h>
#include <math.h>
#include <stdarg.h>
#include <stdio.h>
#include <string.h>

#include "common/base/err.h"
#include "common/base/text.h"

enum { LABELS_LEN_MAX = 1024 };

static const uint64_t bounds_us[NL_METRICS_BUCKETS] = {
    100,   250,    500,    1000,   2500,    5000,    10000,   25000,
    50000, 100000, 250000, 500000, 1000000, 2500000, 5000000, 10000000};

void nl_metrics_observe(struct nl_metrics_histogram *h, uint64_t us) {
    size_t i = 0;
    while (i < NL_METRICS_BUCKETS && us > bounds_us[i]) {
        i++;
    }
    h->counts[i]++;
    h->sum_us += us;
}

uint64_t nl_metrics_observed(const struct nl_metrics_histogram *h) {
    uint64_t count = 0;
    for (size_t i = 0; i <= NL_METRICS_BUCKETS; i++) {
        count += h->counts[i];
    }
    return count;
}

// ---- names and labels ------------------------------------------------------

static bool name_ok(const char *name) {
    size_t len = strspn(name, "abcdefghijklmnopqrstuvwxyz0123456789_");
    return len > 0 && name[len] == '\0' && (name[0] < '0' || name[0] > '9');
}

static void put(struct nl_metrics *m, const char *text, size_t len) {
    if (m->error == NL_OK) {
        m->error = nl_buf_append(m->out, text, len);
    }
}

static void put_text(struct nl_metrics *m, const char *text) {
    put(m, text, strlen(text));
}

// The labels of a sample without the braces, as `a="b",c="d"`.
struct labels {
    char text[LABELS_LEN_MAX];
    size_t len;
};

static void label_char(struct labels *l, char c) {
    assert(l->len < sizeof l->text - 1);
    l->text[l->len++] = c;
    l->text[l->len] = '\0';
}

static void label_text(struct labels *l, const char *text) {
    while (*text != '\0') {
        label_char(l, *text++);
    }
}

// Longer values are cut: the names of nodes are bounded, everything else is in the code.
static void label_value(struct labels *l, const char *value) {
    for (size_t i = 0; value[i] != '\0' && i < 128; i++) {
        if (value[i] == '\\' || value[i] == '"' || value[i] == '\n') {
            label_char(l, '\\');
        }
        label_char(l, value[i] == '\n' ? 'n' : value[i]);
    }
}

static void take_labels(struct labels *l, va_list args) {
    l->len = 0;
    l->text[0] = '\0';
    for (const char *key = va_arg(args, const char *); key != NULL;
         key = va_arg(args, const char *)) {
        const char *value = va_arg(args, const char *);
        assert(name_ok(key));
        label_text(l, l->len > 0 ? "," : "");
        label_text(l, key);
        label_text(l, "=\"");
        label_value(l, value);
        label_char(l, '"');
    }
}

// ---- samples ---------------------------------------------------------------

static void sample(struct nl_metrics *m, const char *suffix, const struct labels *labels,
                   const char *extra, const char *value) {
    put_text(m, m->name);
    put_text(m, suffix);
    if (labels->len > 0 || extra[0] != '\0') {
        put_text(m, "{");
        put(m, labels->text, labels->len);
        put_text(m, labels->len > 0 && extra[0] != '\0' ? "," : "");
        put_text(m, extra);
        put_text(m, "}");
    }
    put_text(m, " ");
    put_text(m, value);
    put_text(m, "\n");
}

static void count_text(char *text, size_t size, uint64_t value) {
    snprintf(text, size, "%" PRIu64, value);
}

static void value_text(char *text, size_t size, double value) {
    if (isnan(value)) {
        snprintf(text, size, "NaN");
    } else if (isinf(value)) {
        snprintf(text, size, value > 0 ? "+Inf" : "-Inf");
    } else {
        snprintf(text, size, "%.15g", value);
    }
}

void nl_metrics_begin(struct nl_metrics *m, struct nl_buf *out) {
    *m = (struct nl_metrics){.out = out};
}

int nl_metrics_end(struct nl_metrics *m) {
    m->name = NULL;
    return m->error;
}

void nl_metrics_family(struct nl_metrics *m, enum nl_metrics_type type, const char *name,
                       const char *help) {
    static const char *const types[] = {"counter", "gauge", "histogram"};
    assert(name_ok(name) && strpbrk(help, "\\\n") == NULL);
    assert(nl_text_ends_with(name, "_total") == (type == NL_METRICS_COUNTER));
    m->name = name;
    m->type = type;
    put_text(m, "# HELP ");
    put_text(m, name);
    put_text(m, " ");
    put_text(m, help);
    put_text(m, "\n# TYPE ");
    put_text(m, name);
    put_text(m, " ");
    put_text(m, types[type]);
    put_text(m, "\n");
}

void nl_metrics_count(struct nl_metrics *m, uint64_t value, ...) {
    struct labels labels;
    char text[32];
    va_list args;
    assert(m->type != NL_METRICS_HISTOGRAM);
    va_start(args, value);
    take_labels(&labels, args);
    va_end(args);
    count_text(text, sizeof text, value);
    sample(m, "", &labels, "", text);
}

void nl_metrics_value(struct nl_metrics *m, double value, ...) {
    struct labels labels;
    char text[64];
    va_list args;
    assert(m->type != NL_METRICS_HISTOGRAM);
    va_start(args, value);
    take_labels(&labels, args);
    va_end(args);
    value_text(text, sizeof text, value);
    sample(m, "", &labels, "", text);
}

void nl_metrics_times(struct nl_metrics *m, const struct nl_metrics_histogram *h, ...) {
    struct labels labels;
    char text[64], le[48];
    uint64_t below = 0;
    va_list args;
    assert(m->type == NL_METRICS_HISTOGRAM);
    va_start(args, h);
    take_labels(&labels, args);
    va_end(args);
    for (size_t i = 0; i < NL_METRICS_BUCKETS; i++) {
        below += h->counts[i];
        snprintf(le, sizeof le, "le=\"%g\"", (double)bounds_us[i] / 1e6);
        count_text(text, sizeof text, below);
        sample(m, "_bucket", &labels, le, text);
    }
    count_text(text, sizeof text, below + h->counts[NL_METRICS_BUCKETS]);
    sample(m, "_bucket", &labels, "le=\"+Inf\"", text);
    value_text(text, sizeof text, (double)h->sum_us / 1e6);
    sample(m, "_sum", &labels, "", text);
    count_text(text, sizeof text, below + h->counts[NL_METRICS_BUCKETS]);
    sample(m, "_count", &labels, "", text);
}

void nl_metrics_counter(struct nl_metrics *m, const char *name, const char *help, uint64_t value) {
    nl_metrics_family(m, NL_METRICS_COUNTER, name, help);
    nl_metrics_count(m, value, NULL);
}

void nl_metrics_gauge(struct nl_metrics *m, const char *name, const char *help, double value) {
    nl_metrics_family(m, NL_METRICS_GAUGE, name, help);
    nl_metrics_value(m, value, NULL);
}
