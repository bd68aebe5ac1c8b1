#include "server/server_stop.h"

#include <stdlib.h>
#include <string.h>

#include "common/base/clock.h"
#include "common/base/log.h"
#include "common/http/http.h"
#include "common/proto/names.h"
#include "server/agents/sessions.h"
#include "server/auth/auth.h"
#include "server/auth/issuer.h"
#include "server/control/control.h"
#include "server/control/input.h"
#include "server/control/upload.h"
#include "server/http/monitoring/readiness.h"
#include "server/http/sse.h"
#include "server/jobs/runs.h"
#include "server/login/service.h"
#include "server/node/abandoned.h"
#include "server/node/backups.h"
#include "server/node/balance.h"
#include "server/node/forward.h"
#include "server/node/housekeeping.h"
#include "server/node/node_life.h"
#include "server/node/sharing.h"
#include "server/node/traces.h"
#include "server/notify/notifier.h"
#include "server/output/feed.h"
#include "server/output/output.h"
#include "server/output/takeover.h"
#include "server/uploads/deliveries.h"
#include "server/uploads/uploads.h"

enum { POLL_MS = 20 };

struct stop {
    struct nl_server *server;
    void (*done)(void *user);
    void *user;
    uv_timer_t timer;
    uint64_t until_ms;  // of the drain
    uint64_t close_grace_ms;
    bool stepped_down;
};

// ---- close -----------------------------------------------------------------

static void on_stop_closed(uv_handle_t *handle) {
    struct stop *stop = handle->data;
    void (*done)(void *user) = stop->done;
    void *user = stop->user;
    free(stop);
    if (done != NULL) {
        done(user);
    }
}

static void on_defer_closed(uv_handle_t *handle) {
    struct stop *stop = handle->data;
    free(stop->server);
    uv_close((uv_handle_t *)&stop->timer, on_stop_closed);
}

static void on_rpc_closed(void *user) {
    struct stop *stop = user;
    nl_defer_close(&stop->server->defer, on_defer_closed, stop);
}

static void free_parts(struct nl_server *server) {
    nl_traces_close(server->traces);
    nl_abandoned_close(server->abandoned);
    nl_backups_close(server->backups);
    nl_deliveries_close(server->deliveries);
    nl_uploads_close(server->uploads);
    nl_sharing_free(server->sharing);
    nl_balance_close(server->balance);
    nl_node_life_close(server->life);
    nl_readiness_close(server->readiness);
    nl_housekeeping_close(server->housekeeping);
    nl_runs_close(server->runs);
    nl_notifier_close(server->notifier);
    nl_sse_free(server->sse);
    nl_feeds_free(server->feeds);
    nl_control_free(server->control);
    nl_issuer_free(server->issuer);
    nl_browser_codes_free(server->browser_codes);
    nl_takeovers_free(server->takeovers);
    nl_sessions_close(server->sessions);
    free(server->standbys);
    nl_outputs_free(server->outputs);
    nl_auth_free(server->auth);
    nl_topics_free(server->task_topics);
    nl_topics_free(server->agent_topics);
    free((void *)(uintptr_t)server->services);
    nl_addresses_close(&server->addresses);
}

static bool parts_idle(const struct nl_server *server) {
    return server->catch_up.callers == 0 && nl_abandoned_idle(server->abandoned) &&
           nl_tls_jobs_idle(&server->tls_jobs) &&
           (server->control == NULL ||
            (server->control->operations == 0 && server->control->submits == NULL &&
             nl_forwarder_idle(server->control->forwarder) &&
             nl_watches_count(server->control->watches) == 0 &&
             nl_inputs_count(server->control->inputs) == 0 &&
             nl_givers_count(server->control->givers) == 0)) &&
           (server->backups == NULL || nl_backups_idle(server->backups)) &&
           (server->deliveries == NULL || nl_deliveries_idle(server->deliveries)) &&
           (server->uploads == NULL || nl_uploads_idle(server->uploads)) &&
           (server->feeds == NULL || nl_feeds_idle(server->feeds)) &&
           (server->sse == NULL || nl_sse_idle(server->sse)) &&
           (server->sessions == NULL || nl_sessions_objects(server->sessions) == 0);
}

// Callbacks of the closed cluster and of closed calls still have their turn.
static void wait_for_parts(uv_timer_t *timer) {
    struct stop *stop = timer->data;
    struct nl_server *server = stop->server;
    if (!parts_idle(server)) {
        return;
    }
    uv_timer_stop(timer);
    free_parts(server);
    if (server->rpc != NULL) {
        nl_rpc_close(server->rpc, on_rpc_closed, stop);
    } else {
        on_rpc_closed(stop);
    }
}

static void on_cluster_closed(void *user) {
    struct stop *stop = user;
    uv_timer_start(&stop->timer, wait_for_parts, 0, POLL_MS);
}

static void on_grpc_stopped(void *user) {
    struct stop *stop = user;
    struct nl_server *server = stop->server;
    struct nl_cluster *cluster = server->cluster;
    nl_takeovers_stop(server->takeovers);
    server->cluster = NULL;  // nobody asks a closing cluster anything
    nl_balance_stop(server->balance);
    nl_node_life_stop(server->life);
    nl_housekeeping_stop(server->housekeeping);
    nl_runs_stop(server->runs);
    nl_notifier_stop(server->notifier);
    nl_abandoned_stop(server->abandoned);
    nl_backups_stop(server->backups);
    nl_deliveries_stop(server->deliveries);
    nl_uploads_stop(server->uploads);
    nl_sessions_stop(server->sessions);
    if (cluster != NULL) {
        nl_cluster_close(cluster, on_cluster_closed, stop);
    } else {
        on_cluster_closed(stop);
    }
}

static void close_grpc(struct stop *stop) {
    if (stop->server->grpc != NULL) {
        nl_rpc_server_stop(stop->server->grpc, (uint32_t)stop->close_grace_ms, on_grpc_stopped,
                           stop);
        if (stop->server->cluster != NULL) {
            nl_cluster_end_links(stop->server->cluster);  // the grace is not for them
        }
    } else {
        on_grpc_stopped(stop);
    }
}

static void on_http_stopped(void *user) {
    struct stop *stop = user;
    stop->server->http = NULL;
    close_grpc(stop);
}

static void close_all(struct stop *stop) {
    uv_timer_stop(&stop->timer);
    if (stop->server->sse != NULL) {
        nl_sse_stop(stop->server->sse);
    }
    if (stop->server->http != NULL) {
        nl_http_server_stop(stop->server->http, (uint32_t)stop->close_grace_ms, on_http_stopped,
                            stop);
    } else {
        close_grpc(stop);
    }
}

static struct stop *stop_new(struct nl_server *server, void (*done)(void *user), void *user) {
    struct stop *stop = calloc(1, sizeof *stop);
    if (stop == NULL) {
        nl_log(NL_LOG_ERROR, "node", "out of memory while stopping", NULL);
        _Exit(1);
    }
    *stop = (struct stop){.server = server, .done = done, .user = user};
    uv_timer_init(server->loop, &stop->timer);
    stop->timer.data = stop;
    server->stopping = true;
    return stop;
}

void nl_server_close_now(struct nl_server *server, void (*done)(void *user), void *user) {
    struct stop *stop = stop_new(server, done, user);
    server->draining = true;
    close_all(stop);
}

// ---- drain -----------------------------------------------------------------

static void on_stepped_down(void *user) {
    struct stop *stop = user;
    stop->stepped_down = true;
}

static void wait_for_drain(uv_timer_t *timer) {
    struct stop *stop = timer->data;
    bool done = stop->stepped_down && nl_sessions_busy(stop->server->sessions) == 0;
    if (!done && nl_clock_mono_ms() < stop->until_ms) {
        return;
    }
    nl_log(NL_LOG_INFO, "node", "drained", "streams_left",
           nl_log_u64(nl_sessions_count(stop->server->sessions)).s, NULL);
    nl_sessions_end(stop->server->sessions, NL_RPC_UNAVAILABLE, "this node stopped; try another");
    close_all(stop);
}

// Somebody may take the lead.
static bool has_other_voter(const struct nl_server *server) {
    const struct nl_cluster_peer_status *peer = nl_cluster_peer_next(server->cluster, 0);
    uint64_t own = nl_cluster_id(server->cluster);
    while (peer != NULL && (peer->id == own || strcmp(peer->role, NL_MEMBER_ROLE_VOTER) != 0)) {
        peer = nl_cluster_peer_next(server->cluster, peer->id);
    }
    return peer != NULL;
}

static void begin_drain(uv_timer_t *timer) {
    struct stop *stop = timer->data;
    struct nl_server *server = stop->server;
    uint64_t timeout = server->settings->drain_timeout_ms;
    server->draining = true;
    nl_log(NL_LOG_INFO, "node", "draining", "agents",
           nl_log_u64(nl_sessions_count(server->sessions)).s, NULL);
    stop->until_ms = nl_clock_mono_ms() + timeout * 6 / 10;
    stop->close_grace_ms = timeout / 10 > 0 ? timeout / 10 : 1;
    nl_watches_end(server->control->watches,
                   "failed: this node is stopping; continue on another node");
    nl_inputs_end(server->control->inputs,
                  "failed: this node is stopping; continue on another node");
    nl_givers_end(server->control->givers,
                  "failed: this node is stopping; continue on another node");
    nl_submits_end(server->control,
                   "unknown: this node is stopping; repeat unanswered requests on another node");
    nl_sessions_drain(server->sessions, "this node is stopping; try another", timeout / 2);
    if (has_other_voter(server)) {
        nl_cluster_retire(server->cluster);
        nl_cluster_step_down(server->cluster, timeout / 2, on_stepped_down, stop);
    } else {
        stop->stepped_down = true;
    }
    uv_timer_start(&stop->timer, wait_for_drain, POLL_MS, POLL_MS);
}

// ---- notice ----------------------------------------------------------------

// A balancer sends requests here until it has asked for the node's health again.
static void give_notice(struct stop *stop, uint64_t notice_ms) {
    struct nl_server *server = stop->server;
    nl_log(NL_LOG_INFO, "node", "reporting not ready, still serving", "for_ms",
           nl_log_u64(notice_ms).s, NULL);
    nl_sessions_ask_to_leave(server->sessions);
    if (has_other_voter(server)) {
        nl_cluster_retire(server->cluster);
        nl_cluster_step_down(server->cluster, notice_ms, NULL, NULL);
    }
    uv_timer_start(&stop->timer, begin_drain, notice_ms, 0);
}

void nl_server_stop(struct nl_server *server, void (*done)(void *user), void *user) {
    struct stop *stop = stop_new(server, done, user);
    nl_node_life_drain(server->life);
    if (server->settings->drain_notice_ms > 0) {
        give_notice(stop, server->settings->drain_notice_ms);
    } else {
        begin_drain(&stop->timer);
    }
}
