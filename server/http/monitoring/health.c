// Whether this node is well, and its figures, for those who watch. All of it is public: it names no
// task, no agent and no content.
#include <nodelink/version.h>
#include <stdio.h>
#include <stdlib.h>
#include <time.h>

#include "common/base/clock.h"
#include "common/base/err.h"
#include "common/proto/feature_version.h"
#include "server/control/control.h"
#include "server/http/api.h"
#include "server/http/call.h"
#include "server/http/monitoring/metrics.h"
#include "server/http/monitoring/readiness.h"

enum { PAGE_BYTES_MAX = 4 * 1024 * 1024, RPC_PAGE_BYTES_MAX = PAGE_BYTES_MAX - 4096 };

// Alive: the loop answers. Says nothing of the cluster.
void nl_health_healthz(struct nl_http_request *request, void *user) {
    static const char TEXT[] = "{\"status\":\"alive\"}\n";
    (void)user;
    nl_http_reply(request, 200, "application/json", TEXT, sizeof TEXT - 1);
}

static bool is_open(const struct nl_server *server, struct nl_http_request *request) {
    if (server->cluster == NULL) {
        nl_http_fail(request, 503, "unavailable", NULL, "this node is starting or stopping");
    }
    return server->cluster != NULL;
}

void nl_health_readyz(struct nl_http_request *request, void *user) {
    struct nl_server *server = user;
    if (is_open(server, request)) {
        nl_readiness_answer(server->readiness, request);
    }
}

void nl_health_report(struct nl_http_request *request, void *user) {
    struct nl_server *server = user;
    const struct nl_figures *f = &server->figures;
    struct nl_cluster_status status;
    char text[640];
    if (!is_open(server, request)) {
        return;
    }
    nl_cluster_status(server->cluster, &status);
    bool serves = status.leader != 0 && status.quorum && !server->stopping &&
                  nl_cluster_rules(server->cluster, NULL) >= NL_FEATURE_VERSION_OLDEST;
    int n = snprintf(
        text, sizeof text,
        "{\"status\":\"%s\",\"node\":\"%s\",\"version\":\"%s\",\"role\":\"%s\",\"quorum\":%s,"
        "\"connected_agents\":%u,\"total_connections\":%llu,\"uptime\":%.3f}\n",
        serves ? "ok" : "degraded", server->settings->node_name, NL_VERSION,
        nl_cluster_role_name(status.role), status.quorum ? "true" : "false", f->connected_agents,
        (unsigned long long)f->agent_connections,
        (double)(nl_clock_mono_ms() - server->started_ms) / 1e3);
    nl_http_reply(request, 200, "application/json", text, (size_t)n);
}

// Unlike elapsed time, this excludes a stall, which would keep an old page for ten times as long.
static uint64_t thread_cpu_us(void) {
    struct timespec used = {0};
    clock_gettime(CLOCK_THREAD_CPUTIME_ID, &used);
    return (uint64_t)used.tv_sec * 1000000 + (uint64_t)used.tv_nsec / 1000;
}

// Anybody may ask, as often as they like: however many do, a new page is made for at most a tenth
// of the time.
static struct nl_buf shared_page;
static uint64_t good_until_us;

struct scrape {
    struct nl_census_waiter waiter;
    struct nl_server *server;
    struct nl_http_request *request;  // a reference
};

static void send_shared_page(struct nl_http_request *request) {
    nl_http_reply(request, 200, "text/plain; version=0.0.4; charset=utf-8", shared_page.data,
                  shared_page.len);
}

static int renew_shared_page(struct nl_server *server, const struct nl_schedule_counts *schedules) {
    uint64_t now_us = nl_clock_mono_us(), cpu_us = thread_cpu_us();
    if (now_us < good_until_us) {
        return NL_OK;
    }
    nl_buf_close(&shared_page);
    nl_buf_init(&shared_page, PAGE_BYTES_MAX);
    int rv = nl_metrics_page(server, schedules, &shared_page);
    uint64_t spent_us = thread_cpu_us() - cpu_us + schedules->spent_us;
    good_until_us = rv == NL_OK ? now_us + 10 * spent_us : 0;
    return rv;
}

static void answer_scrape(struct nl_census_waiter *waiter,
                          const struct nl_schedule_counts *schedules) {
    struct scrape *scrape = NL_CONTAINER(waiter, struct scrape, waiter);
    if (is_open(scrape->server, scrape->request)) {
        int rv = renew_shared_page(scrape->server, schedules);
        if (rv == NL_OK) {
            send_shared_page(scrape->request);
        } else {
            nl_http_fail(scrape->request, 500, "internal", NULL, "can't build the response: %s",
                         nl_strerror(rv));
        }
    }
    scrape->server->control->operations--;
    nl_http_request_unref(scrape->request);
    free(scrape);
}

void nl_health_metrics(struct nl_http_request *request, void *user) {
    struct nl_server *server = user;
    if (!is_open(server, request)) {
        return;
    }
    if (nl_clock_mono_us() < good_until_us) {
        send_shared_page(request);
        return;
    }
    struct scrape *scrape = malloc(sizeof *scrape);
    if (scrape == NULL) {
        nl_http_no_memory(request);
        return;
    }
    *scrape = (struct scrape){.waiter.done = answer_scrape, .server = server, .request = request};
    nl_http_request_ref(request);
    server->control->operations++;
    nl_census_await(&server->control->census, &scrape->waiter);
}

static void reply_metrics(struct nl_control_op *op, const struct nl_schedule_counts *schedules) {
    struct nl_server *server = op->control->server;
    Nodelink__V1__GetMetricsReply reply = NODELINK__V1__GET_METRICS_REPLY__INIT;
    Nodelink__V1__ReplyHeader header;
    struct nl_buf page;
    nl_buf_init(&page, RPC_PAGE_BYTES_MAX);
    int rv = nl_metrics_page(server, schedules, &page);
    rv = rv == NL_OK ? nl_buf_append(&page, "", 1) : rv;
    if (rv == NL_OK) {
        nl_control_header(server, &header);
        header.stale = true;
        reply.header = &header;
        reply.text = (char *)page.data;
        nl_rpc_call_reply(op->call, &reply.base);
    } else {
        nl_control_fail(op->call, NL_RPC_INTERNAL, "can't build the response: %s", nl_strerror(rv));
    }
    nl_buf_close(&page);
}

void nl_control_metrics(struct nl_control_op *op) {
    nl_control_count_schedules(op, reply_metrics);
}
