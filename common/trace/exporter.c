#include "common/trace/exporter.h"

#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "common/base/buf.h"
#include "common/base/clock.h"
#include "common/base/crypto.h"
#include "common/base/err.h"
#include "common/base/log.h"
#include "common/base/thread.h"
#include "common/trace/post.h"

enum {
    QUEUE_BYTES_MAX = 4 << 20,
    // This size is below gRPC's default request limit of 4 MiB, and within nginx's of 1 MiB.
    REQUEST_BYTES_MAX = 1 << 20,
    SEND_AT_BYTES = REQUEST_BYTES_MAX / 2,  // A smaller batch waits up to GATHER_MS for more spans.
    GATHER_MS = 1000,
    LINES_MS = 60000,  // minimum interval of similar log lines
};

// The exporter is shared by its thread and its creator, and freed by whichever finishes last.
// Closing therefore need not wait for a DNS lookup that hangs.
struct nl_exporter {
    pthread_t thread;
    pthread_mutex_t lock;
    pthread_cond_t wake, over;
    struct nl_buf queue;  // encoded spans
    struct nl_log_limit overflows;
    struct nl_exporter_stats stats;
    bool closing, cut, thread_ended, abandoned;
    // Only the exporter's thread uses the following members.
    struct nl_otlp_config config;
    char *service, *version, *instance;
    char user_agent[100];
    void *connection;       // the open HTTP connection, kept by nl_http_post
    struct nl_buf batch;    // the spans being sent
    struct nl_buf request;  // a request header and some of the batch's spans
    struct nl_log_limit waits, drops, notices;
};

static void free_exporter(struct nl_exporter *e) {
    nl_otlp_config_close(&e->config);
    nl_buf_close(&e->request);
    nl_buf_close(&e->queue);
    nl_buf_close(&e->batch);
    free(e->service);
    free(e->version);
    free(e->instance);
    pthread_cond_destroy(&e->wake);
    pthread_cond_destroy(&e->over);
    pthread_mutex_destroy(&e->lock);
    free(e);
}

static struct timespec deadline_after_ms(uint64_t ms) {
    uint64_t at = nl_clock_mono_ms() + ms;
    return (struct timespec){.tv_sec = (time_t)(at / 1000), .tv_nsec = (long)(at % 1000) * 1000000};
}

// ---- queue -----------------------------------------------------------------

void nl_exporter_put(struct nl_exporter *e, const struct nl_span *span) {
    uint8_t buffer[NL_SPAN_BYTES_MAX];
    size_t len = nl_span_encode(span, buffer);
    pthread_mutex_lock(&e->lock);
    size_t before = e->queue.len;
    if (len == 0 || nl_buf_append(&e->queue, buffer, len) != NL_OK) {
        e->stats.dropped++;
        nl_log_limited(&e->overflows, nl_clock_mono_ms(), 1, LINES_MS, NL_LOG_WARN, "trace",
                       len == 0 ? "dropping a span that is too large"
                                : "the span queue is full: dropping new spans",
                       "collector", e->config.address, NULL);
    } else if (before == 0 || (before < SEND_AT_BYTES && e->queue.len >= SEND_AT_BYTES)) {
        pthread_cond_signal(&e->wake);
    }
    pthread_mutex_unlock(&e->lock);
}

void nl_exporter_stats(struct nl_exporter *e, struct nl_exporter_stats *ret) {
    pthread_mutex_lock(&e->lock);
    *ret = e->stats;
    ret->queued_bytes = e->queue.len;
    ret->queue_max = QUEUE_BYTES_MAX;
    pthread_mutex_unlock(&e->lock);
}

void nl_exporter_metrics(struct nl_exporter *e, struct nl_metrics *m) {
    struct nl_exporter_stats stats;
    if (e == NULL) {
        return;
    }
    nl_exporter_stats(e, &stats);
    nl_metrics_family(m, NL_METRICS_COUNTER, "nodelink_trace_spans_total",
                      "Spans for the collector: exported, or dropped because the queue was full or "
                      "it did not take them.");
    nl_metrics_count(m, stats.exported, "result", "exported", NULL);
    nl_metrics_count(m, stats.dropped, "result", "dropped", NULL);
    nl_metrics_counter(m, "nodelink_trace_retries_total",
                       "Requests to the collector that had to be repeated.", stats.retries);
}

// ---- the thread --------------------------------------------------------------

// Waits until enough spans are queued or GATHER_MS has passed. Returns false if the thread must
// exit. The caller holds the lock.
static bool wait_for_spans(struct nl_exporter *e) {
    while (e->queue.len == 0 && !e->closing) {
        pthread_cond_wait(&e->wake, &e->lock);
    }
    struct timespec until = deadline_after_ms(GATHER_MS);
    while (e->queue.len < SEND_AT_BYTES && !e->closing &&
           pthread_cond_timedwait(&e->wake, &e->lock, &until) == 0) {
    }
    return e->queue.len > 0 && !e->cut;
}

static bool is_export_cancelled(void *user) {
    struct nl_exporter *e = user;
    pthread_mutex_lock(&e->lock);
    bool cut = e->cut;
    pthread_mutex_unlock(&e->lock);
    return cut;
}

// Sleeps. Returns false if the exporter is closing.
static bool sleep_unless_closing(struct nl_exporter *e, uint64_t ms) {
    struct timespec until = deadline_after_ms(ms);
    pthread_mutex_lock(&e->lock);
    while (!e->closing && pthread_cond_timedwait(&e->wake, &e->lock, &until) == 0) {
    }
    bool goes_on = !e->closing;
    pthread_mutex_unlock(&e->lock);
    return goes_on;
}

static void add_to_counter(struct nl_exporter *e, uint64_t *counter, uint64_t n) {
    pthread_mutex_lock(&e->lock);
    *counter += n;
    pthread_mutex_unlock(&e->lock);
}

static void log_collector_reply(const struct nl_exporter *e, struct nl_log_limit *limit,
                                const char *event, const struct nl_otlp_reply *reply,
                                uint64_t spans) {
    nl_log_limited(limit, nl_clock_mono_ms(), 1, LINES_MS, NL_LOG_WARN, "trace", event, "collector",
                   e->config.address, "status", reply->status, "spans", nl_log_u64(spans).s, "why",
                   *reply->message != '\0' ? reply->message : "see the collector's log",
                   reply->hint != NULL ? "next" : NULL, reply->hint, NULL);
}

// Sends one request. The headers file is read each time, so that a token can be replaced without a
// restart.
static void post_request(struct nl_exporter *e, struct nl_otlp_reply *ret) {
    const struct nl_otlp_config *config = &e->config;
    struct nl_otlp_headers headers;
    const struct nl_post post = {config, &headers, e->user_agent, &e->request, is_export_cancelled,
                                 e};
    int rv = config->headers_file != NULL
                 ? nl_otlp_headers_read(config->headers_file, &headers)
                 : nl_otlp_headers_parse(config->headers != NULL ? config->headers : "", &headers);
    if (rv != NL_OK) {
        char why[sizeof ret->message];
        snprintf(why, sizeof why, "trace-headers-file: %s", headers.problem);
        nl_otlp_reply_none(NL_OTLP_RETRYABLE, why, NULL, ret);
    } else if (config->url != NULL) {
        nl_http_post(&e->connection, &post, ret);
    } else {
        nl_grpc_post(&post, ret);
    }
    nl_otlp_headers_wipe(&headers);
}

static void post_with_retries(struct nl_exporter *e, uint64_t spans, struct nl_otlp_reply *ret) {
    for (uint32_t tries = 1;; tries++) {
        uint64_t random;
        post_request(e, ret);
        if (ret->outcome != NL_OTLP_RETRYABLE || tries == NL_OTLP_TRIES_MAX) {
            return;
        }
        if (tries == 1) {
            log_collector_reply(e, &e->waits, "the collector does not take spans now: trying again",
                                ret, spans);
        }
        nl_random_bytes(&random, sizeof random);
        if (!sleep_unless_closing(e, nl_otlp_backoff_ms(ret->retry_after_ms, tries, random))) {
            return;
        }
        add_to_counter(e, &e->stats.retries, 1);
    }
}

// Sends `n` spans in one request. Returns false if the exporter must stop sending.
static bool send_spans(struct nl_exporter *e, const uint8_t *spans, size_t len, uint64_t n) {
    const struct nl_span_source source = {e->service, e->version, e->instance};
    struct nl_otlp_reply reply;
    nl_buf_clear(&e->request);
    if (nl_spans_request(&source, spans, len, &e->request) == NL_OK) {
        post_with_retries(e, n, &reply);
    } else {
        nl_otlp_reply_none(NL_OTLP_REFUSED, "out of memory", NULL, &reply);
    }
    uint64_t dropped = reply.outcome == NL_OTLP_ACCEPTED && reply.rejected < n ? reply.rejected : n;
    if (reply.outcome != NL_OTLP_ACCEPTED) {
        log_collector_reply(e, &e->drops, "spans were dropped: the collector did not take them",
                            &reply, n);
    } else if (dropped > 0) {
        log_collector_reply(e, &e->drops,
                            "spans were dropped: the collector rejected part of a request", &reply,
                            dropped);
    } else if (*reply.message != '\0') {
        log_collector_reply(e, &e->notices, "the collector accepted spans with a warning", &reply,
                            n);
    }
    add_to_counter(e, &e->stats.exported, n - dropped);
    add_to_counter(e, &e->stats.dropped, dropped);
    // If the collector asked for a delay, wait before the next request too.
    return (reply.retry_after_ms == 0 || sleep_unless_closing(e, reply.retry_after_ms)) &&
           !is_export_cancelled(e);
}

static bool send_batch(struct nl_exporter *e) {
    bool more = true;
    for (size_t at = 0, len; more && at < e->batch.len; at += len) {
        uint64_t n;
        len = nl_spans_fit(e->batch.data + at, e->batch.len - at,
                           REQUEST_BYTES_MAX - NL_SPAN_HEAD_MAX, &n);
        more = send_spans(e, e->batch.data + at, len, n);
    }
    nl_buf_clear(&e->batch);
    return more;
}

static void *run_exporter_thread(void *user) {
    struct nl_exporter *e = user;
    pthread_mutex_lock(&e->lock);
    for (bool more = true; more && wait_for_spans(e);) {
        struct nl_buf full = e->queue;
        e->queue = e->batch;
        e->batch = full;
        pthread_mutex_unlock(&e->lock);
        more = send_batch(e);
        pthread_mutex_lock(&e->lock);
    }
    pthread_mutex_unlock(&e->lock);
    nl_http_post_close(e->connection);
    pthread_mutex_lock(&e->lock);
    bool abandoned = e->abandoned;
    e->thread_ended = true;
    pthread_cond_signal(&e->over);
    pthread_mutex_unlock(&e->lock);
    if (abandoned) {
        free_exporter(e);
    }
    return NULL;
}

// ---- setup and cleanup -----------------------------------------------------

static void init_lock_and_conditions(struct nl_exporter *e) {
    pthread_condattr_t attributes;
    pthread_condattr_init(&attributes);
    pthread_condattr_setclock(&attributes, CLOCK_MONOTONIC);
    pthread_mutex_init(&e->lock, NULL);
    pthread_cond_init(&e->wake, &attributes);
    pthread_cond_init(&e->over, &attributes);
    pthread_condattr_destroy(&attributes);
}

static void warn_invalid_variable(const char *variable, const char *problem) {
    nl_log(NL_LOG_WARN, "trace", "ignoring an invalid environment variable", "variable", variable,
           "why", problem, NULL);
}

int nl_exporter_new(const struct nl_otlp_settings *settings, const struct nl_span_source *source,
                    struct nl_exporter **ret) {
    *ret = NULL;
    struct nl_exporter *e = calloc(1, sizeof *e);
    if (e == NULL) {
        return NL_ENOMEM;
    }
    init_lock_and_conditions(e);
    nl_buf_init(&e->queue, QUEUE_BYTES_MAX);
    nl_buf_init(&e->batch, QUEUE_BYTES_MAX);
    e->service = strdup(source->service);
    e->version = strdup(source->version);
    e->instance = strdup(source->instance);
    snprintf(e->user_agent, sizeof e->user_agent, "nodelink-OTLP-Exporter-C/%s", source->version);
    int rv = nl_otlp_config_load(settings, warn_invalid_variable, &e->config);
    if (rv != NL_OK || e->config.address == NULL) {
        free_exporter(e);
        return rv;
    }
    rv = e->service != NULL && e->version != NULL && e->instance != NULL
             ? nl_thread_start(&e->thread, run_exporter_thread, e)
             : NL_ENOMEM;
    if (rv != NL_OK) {
        free_exporter(e);
        return rv;
    }
    nl_log(NL_LOG_INFO, "trace", "exporting traces", "collector", e->config.address, "protocol",
           e->config.url != NULL ? "http/protobuf" : "grpc", "tls", e->config.tls ? "on" : "off",
           NULL);
    *ret = e;
    return NL_OK;
}

void nl_exporter_close(struct nl_exporter *e, uint32_t grace_ms) {
    if (e == NULL) {
        return;
    }
    struct timespec until = deadline_after_ms(grace_ms);
    pthread_mutex_lock(&e->lock);
    e->closing = true;
    pthread_cond_signal(&e->wake);
    while (!e->thread_ended && pthread_cond_timedwait(&e->over, &e->lock, &until) == 0) {
    }
    bool ended = e->thread_ended;
    pthread_t thread = e->thread;
    e->cut = e->abandoned = !ended;
    pthread_mutex_unlock(&e->lock);
    if (ended) {
        pthread_join(thread, NULL);  // OpenSSL frees the thread's state only as it exits
        free_exporter(e);
    } else {
        pthread_detach(thread);
    }
}
