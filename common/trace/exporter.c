#include "common/trace/exporter.h"

#include <pthread.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "common/base/buf.h"
#include "common/base/clock.h"
#include "common/base/crypto.h"
#include "common/base/err.h"
#include "common/base/log.h"
#include "common/base/thread.h"
#include "common/trace/grpc_post.h"

enum {
    QUEUE_BYTES_MAX = 4 << 20,
    SEND_AT_BYTES = 1 << 20,  // else once in a while
    GATHER_MS = 1000,
    POST_MS = 10000,
    TRIES_MAX = 6,
    BACKOFF_MS = 1000,
    BACKOFF_MS_MAX = 30000,
    RETRY_AFTER_MS_MAX = 300000,
    LINES_MS = 60000,  // one of a kind in the log
};

// Owned by its thread and whoever made it: the last one frees it. So a close needn't wait for a
// name server.
struct nl_exporter {
    pthread_mutex_t lock;
    pthread_cond_t wake, over;
    struct nl_buf queue;  // encoded spans
    uint64_t n_queued;
    struct nl_exporter_stats stats;
    bool closing, cut, thread_ended, abandoned;
    // The thread's own.
    struct nl_post_url url;
    char *service, *version, *instance;
    struct nl_buf batch;
    uint64_t n_batch;
    struct nl_log_limit waits, drops;
};

static void free_exporter(struct nl_exporter *e) {
    nl_post_url_close(&e->url);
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

static struct timespec in_ms(uint64_t ms) {
    uint64_t at = nl_clock_mono_ms() + ms;
    return (struct timespec){.tv_sec = (time_t)(at / 1000), .tv_nsec = (long)(at % 1000) * 1000000};
}

// ---- queue -----------------------------------------------------------------

void nl_exporter_put(struct nl_exporter *e, const struct nl_span *span) {
    uint8_t buffer[NL_SPAN_BYTES_MAX];
    const uint8_t *data;
    size_t len = nl_span_encode(span, buffer, &data);
    pthread_mutex_lock(&e->lock);
    size_t before = e->queue.len;
    if (len == 0 || nl_buf_append(&e->queue, data, len) != NL_OK) {
        e->stats.dropped++;
    } else {
        e->n_queued++;
        if (before == 0 || (before < SEND_AT_BYTES && e->queue.len >= SEND_AT_BYTES)) {
            pthread_cond_signal(&e->wake);
        }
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

// Waits, with the lock, until there is enough to send, or for a while. False: it is over.
static bool gather(struct nl_exporter *e) {
    while (e->queue.len == 0 && !e->closing) {
        pthread_cond_wait(&e->wake, &e->lock);
    }
    struct timespec until = in_ms(GATHER_MS);
    while (e->queue.len < SEND_AT_BYTES && !e->closing &&
           pthread_cond_timedwait(&e->wake, &e->lock, &until) == 0) {
    }
    return e->queue.len > 0 && !e->cut;
}

static bool is_over(void *user) {
    struct nl_exporter *e = user;
    pthread_mutex_lock(&e->lock);
    bool cut = e->cut;
    pthread_mutex_unlock(&e->lock);
    return cut;
}

uint64_t nl_exporter_retry_ms(const struct nl_post_answer *answer, uint32_t tries,
                              uint64_t random) {
    unsigned status = answer->status;
    bool again = status == 0 || status == 429 || status == 502 || status == 503 || status == 504;
    if (!again || tries >= TRIES_MAX) {
        return UINT64_MAX;
    }
    if (status != 0 && answer->retry_after_ms != UINT64_MAX) {
        return answer->retry_after_ms <= RETRY_AFTER_MS_MAX ? answer->retry_after_ms : UINT64_MAX;
    }
    uint64_t most = (uint64_t)BACKOFF_MS << (tries > 0 ? tries - 1 : 0);
    most = most < BACKOFF_MS_MAX ? most : BACKOFF_MS_MAX;
    return most / 2 + random % (most / 2 + 1);
}

// Sleeps; false: it is to end.
static bool rest(struct nl_exporter *e, uint64_t ms) {
    struct timespec until = in_ms(ms);
    pthread_mutex_lock(&e->lock);
    e->stats.retries++;
    while (!e->closing && pthread_cond_timedwait(&e->wake, &e->lock, &until) == 0) {
    }
    bool goes_on = !e->closing;
    pthread_mutex_unlock(&e->lock);
    return goes_on;
}

static void say(struct nl_exporter *e, const struct nl_post_answer *answer, bool again) {
    nl_log_limited(again ? &e->waits : &e->drops, nl_clock_mono_ms(), 1, LINES_MS, NL_LOG_WARN,
                   "trace",
                   again ? "the collector does not take spans now: trying again"
                         : "spans were dropped: the collector did not take them",
                   "collector", e->url.address, "status", nl_log_u64(answer->status).s, "why",
                   *answer->why != '\0' ? answer->why : "look into its log", "spans",
                   nl_log_u64(e->n_batch).s, NULL);
}

static bool send_batch(struct nl_exporter *e) {
    const struct nl_span_source source = {e->service, e->version, e->instance};
    uint8_t buffer[NL_SPAN_HEAD_MAX];
    const uint8_t *head;
    struct nl_post_answer answer;
    struct nl_post post = {.url = &e->url,
                           .body = e->batch.data,
                           .body_len = e->batch.len,
                           .timeout_ms = POST_MS,
                           .is_over = is_over,
                           .user = e};
    post.head_len = nl_span_head(&source, e->batch.len, buffer, &head);
    post.head = head;
    for (uint32_t tries = 1;; tries++) {
        uint64_t random;
        if (e->url.grpc) {
            nl_grpc_post(&post, &answer);
        } else {
            nl_post(&post, &answer);
        }
        if (answer.status / 100 == 2) {
            return true;
        }
        nl_random_bytes(&random, sizeof random);
        uint64_t wait_ms = nl_exporter_retry_ms(&answer, tries, random);
        if (tries == 1 && wait_ms != UINT64_MAX) {
            say(e, &answer, true);
        }
        if (wait_ms == UINT64_MAX || !rest(e, wait_ms)) {
            say(e, &answer, false);
            return false;
        }
    }
}

static void *work(void *user) {
    struct nl_exporter *e = user;
    pthread_mutex_lock(&e->lock);
    while (gather(e)) {
        struct nl_buf full = e->queue;
        e->queue = e->batch;
        e->batch = full;
        e->n_batch = e->n_queued;
        e->n_queued = 0;
        pthread_mutex_unlock(&e->lock);
        bool sent = send_batch(e);
        nl_buf_clear(&e->batch);
        pthread_mutex_lock(&e->lock);
        *(sent ? &e->stats.exported : &e->stats.dropped) += e->n_batch;
    }
    bool abandoned = e->abandoned;
    e->thread_ended = true;
    pthread_cond_signal(&e->over);
    pthread_mutex_unlock(&e->lock);
    if (abandoned) {
        free_exporter(e);
    }
    return NULL;
}

// ---- life ------------------------------------------------------------------

static int start_thread(struct nl_exporter *e) {
    pthread_t thread;
    int rv = nl_thread_start(&thread, work, e);
    if (rv == NL_OK) {
        pthread_detach(thread);
    }
    return rv;
}

static void init_waits(struct nl_exporter *e) {
    pthread_condattr_t attributes;
    pthread_condattr_init(&attributes);
    pthread_condattr_setclock(&attributes, CLOCK_MONOTONIC);
    pthread_mutex_init(&e->lock, NULL);
    pthread_cond_init(&e->wake, &attributes);
    pthread_cond_init(&e->over, &attributes);
    pthread_condattr_destroy(&attributes);
}

int nl_exporter_new(const char *endpoint, const struct nl_span_source *source,
                    struct nl_exporter **ret, const char **why) {
    struct nl_exporter *e = calloc(1, sizeof *e);
    if (e == NULL) {
        return NL_ENOMEM;
    }
    init_waits(e);
    nl_buf_init(&e->queue, QUEUE_BYTES_MAX);
    nl_buf_init(&e->batch, QUEUE_BYTES_MAX);
    e->service = strdup(source->service);
    e->version = strdup(source->version);
    e->instance = strdup(source->instance);
    int rv = nl_post_url_parse(endpoint, &e->url, why);
    if (rv == NL_OK && (e->service == NULL || e->version == NULL || e->instance == NULL)) {
        rv = NL_ENOMEM;
    }
    rv = rv == NL_OK ? start_thread(e) : rv;
    if (rv != NL_OK) {
        free_exporter(e);
        return rv;
    }
    *ret = e;
    return NL_OK;
}

void nl_exporter_close(struct nl_exporter *e, uint32_t grace_ms) {
    if (e == NULL) {
        return;
    }
    struct timespec until = in_ms(grace_ms);
    pthread_mutex_lock(&e->lock);
    e->closing = true;
    pthread_cond_signal(&e->wake);
    while (!e->thread_ended && pthread_cond_timedwait(&e->over, &e->lock, &until) == 0) {
    }
    bool ended = e->thread_ended;
    e->cut = e->abandoned = !ended;
    pthread_mutex_unlock(&e->lock);
    if (ended) {
        free_exporter(e);
    }
}
