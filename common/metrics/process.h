// What the process takes of its machine: how much it keeps, and figures for /metrics.
#ifndef NODELINK_COMMON_METRICS_PROCESS_H
#define NODELINK_COMMON_METRICS_PROCESS_H

#include <stddef.h>
#include <stdint.h>

struct nl_metrics;

// Makes malloc keep what is freed, up to some megabytes a thread, instead of giving it back to the
// kernel at once and faulting it in again: buffers of messages come and go by the thousand. In a
// program's main, before it needs memory. Another allocator (jemalloc, mimalloc) gains nothing.
void nl_process_keep_memory(void);
// Before the first thread: with a limit on address space (ulimit -v) threads take little of it, for
// gRPC hangs without those that it can't start. false: so many bytes can't be had all the same.
bool nl_process_fit_address_space(size_t bytes);

// Gives descriptors 0 to 2 to /dev/null where whoever started the program closed them: else its own
// files and sockets would get these numbers, and what it prints. Before anything is opened.
void nl_process_fill_stdio(void);

// Takes back what a parent may have left: with SIGCHLD ignored the end of a child is never told,
// and a blocked signal never comes. Ignored ones that somebody meant (nohup) stay. Before any
// thread.
void nl_process_reset_signals(void);

// Keeps SIGHUP pending while a daemon starts, so that an early reload does not end it. Hold the
// signal before any thread starts, and release it on the same thread once it has a handler.
void nl_process_hold_reloads(bool hold);

struct nl_process_figures {
    uint64_t rss_bytes, virtual_bytes;
    uint64_t cpu_us;      // user and system, of all threads
    uint64_t started_ms;  // wall clock
    uint64_t threads;
    uint64_t fds, fds_max;
};

// What is not known is 0. The kernel answers from memory: this may be called on a loop thread.
void nl_process_read(struct nl_process_figures *ret);
// Under the names that Prometheus' own client libraries use.
void nl_process_metrics(struct nl_metrics *m);

#endif
