// Opening and stopping a node. Each open step has its close step; a stop at any step closes what
// was opened before it, in the reverse order.
#include "server/server.h"

#include <nodelink/version.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include <nodelink/v1/control.pb-c.h>
#include <nodelink/v1/join.pb-c.h>
#include <nodelink/v1/peer.pb-c.h>

#include "common/base/clock.h"
#include "common/base/err.h"
#include "common/base/failpoint.h"
#include "common/base/log.h"
#include "common/contexts/node_file.h"
#include "common/health/refused.h"
#include "common/net/dns.h"
#include "common/proto/names.h"
#include "common/rpc/certificate_check.h"
#include "common/rpc/relay.h"
#include "server/agents/sessions.h"
#include "server/agents/standbys.h"
#include "server/agents/stock.h"
#include "server/auth/auth.h"
#include "server/auth/issuer.h"
#include "server/base/capacity.h"
#include "server/base/web_settings.h"
#include "server/control/authenticate.h"
#include "server/control/control.h"
#include "server/control/input.h"
#include "server/control/join_service.h"
#include "server/control/peer_service.h"
#include "server/control/upload.h"
#include "server/http/api.h"
#include "server/http/monitoring/readiness.h"
#include "server/http/sse.h"
#include "server/jobs/runs.h"
#include "server/login/service.h"
#include "server/node/abandoned.h"
#include "server/node/backups.h"
#include "server/node/balance.h"
#include "server/node/change_log.h"
#include "server/node/forward.h"
#include "server/node/housekeeping.h"
#include "server/node/incarnation.h"
#include "server/node/node_life.h"
#include "server/node/sharing.h"
#include "server/node/traces.h"
#include "server/notify/notifier.h"
#include "server/output/feed.h"
#include "server/output/output.h"
#include "server/output/takeover.h"
#include "server/server_stop.h"
#include "server/uploads/deliveries.h"
#include "server/uploads/uploads.h"

enum { EXIT_BAD_DATA = 3, EXIT_TEMPORARY = 4, LAST_WORD_MS = 1000 };

// What callers may take before they have shown a credential, and those who have none.
#define STRANGERS_BYTES_MAX (8u << 20)

// ---- what the cluster tells ------------------------------------------------

static void track_sharing(struct nl_server *server, const struct nl_effect *effect) {
    uint64_t now_ms = nl_clock_mono_ms();
    uint64_t state_ms = nl_state_clock_ms(nl_cluster_state(server->cluster));
    if (nl_sharing_on_agent(server->sharing, now_ms, effect->agent, state_ms) ||
        (effect->other_instance &&
         nl_sharing_on_register(server->sharing, now_ms, effect->agent))) {
        nl_change_log_shared(server, effect->agent);
    }
}

static void on_effect(void *user, const struct nl_effect *effect) {
    struct nl_server *server = user;
    nl_takeovers_on_effect(server->takeovers, effect);
    nl_sessions_on_effect(server->sessions, effect);
    nl_housekeeping_on_effect(server->housekeeping, effect);
    nl_runs_on_effect(server->runs, effect);
    nl_node_life_on_effect(server->life, effect);
    nl_balance_on_effect(server->balance, effect);
    nl_deliveries_on_effect(server->deliveries, effect);
    // What it replays before it is up was counted by those who were.
    if (nl_node_life_is_ready(server->life)) {
        nl_figures_on_effect(&server->figures, effect);
        nl_traces_on_effect(server->traces, effect);
        if (effect->kind == NL_EFFECT_AGENT && server->cluster != NULL) {
            track_sharing(server, effect);
        }
    }
    nl_change_log_on_effect(server, effect);
    nl_run_watches_on_effect(server->control, effect);
    if (effect->kind == NL_EFFECT_TASK || effect->kind == NL_EFFECT_AGENT) {
        nl_sse_wake(server->sse);
    }
    if (effect->kind == NL_EFFECT_TASK || effect->kind == NL_EFFECT_TASK_PRUNED) {
        nl_topics_fire(server->task_topics, effect->task->id);
    }
    if (effect->kind == NL_EFFECT_TASK_PRUNED) {
        nl_stock_drop(nl_sessions_stock(server->sessions), effect->task->id);
    }
    // Counters change with every task; readers care for where the agent is.
    if (effect->kind == NL_EFFECT_AGENT &&
        (effect->registered || effect->agent->connection != effect->old_connection)) {
        nl_topics_fire(server->agent_topics, effect->agent->id);
    }
}

static void on_restored(void *user) {
    struct nl_server *server = user;
    nl_sessions_on_restored(server->sessions);
    nl_housekeeping_on_restored(server->housekeeping);
    nl_deliveries_on_restored(server->deliveries);
    nl_sse_wake(server->sse);
    nl_topics_fire_all(server->task_topics);
    nl_topics_fire_all(server->agent_topics);
}

static void on_history(void *user, const struct nl_state *state, const struct nl_effect *effect) {
    const struct nl_server *server = user;
    nl_audit_on_history(nl_auth_audit(server->auth), state, effect);
}

static void on_role(void *user, enum nl_cluster_role role, uint64_t term, uint64_t leader) {
    struct nl_server *server = user;
    nl_housekeeping_on_role(server->housekeeping, role);
    nl_runs_on_role(server->runs, role);
    nl_notifier_on_role(server->notifier, role);
    nl_node_life_on_role(server->life, role, term, leader);
}

// Connected agents hear of it, and whoever comes later.
static int follow_members(struct nl_server *server) {
    struct nl_addresses old = server->addresses, now;
    nl_forward_remember_members(server->control->forwarder);
    int rv = nl_addresses_read(server->cluster, &now);
    if (rv != NL_OK || nl_addresses_same(&old, &now)) {
        nl_addresses_close(&now);
        return rv;
    }
    server->addresses = now;
    nl_standbys_update_offer(server);
    for (size_t i = 0; i < now.count; i++) {
        nl_dns_prefetch(now.list[i], true);
    }
    nl_sessions_members(server->sessions);
    nl_addresses_close(&old);
    return NL_OK;
}

static void on_members(void *user) {
    if (follow_members(user) != NL_OK) {
        nl_log(NL_LOG_ERROR, "node", "out of memory: agents are not told about the new members",
               NULL);
    }
}

static void on_gone(void *user, uint64_t id, const char *name) {
    struct nl_server *server = user;
    if (server->cluster != NULL) {
        nl_standbys_tell_gone(server, id, name);
    }
}

// In order, as if somebody had asked for it: agents and clients are sent to the others.
static void on_removed(void *user) {
    (void)user;
    nl_log(NL_LOG_WARN, "node", "this node was removed from the cluster and stops permanently",
           NULL);
    raise(SIGTERM);
}

// The data directory must not be touched any more: no orderly stop.
static void on_fatal(void *user, int cause, const char *why) {
    (void)user;
    nl_log_set_patience(LAST_WORD_MS);
    nl_log(NL_LOG_ERROR, "node", "stopped at once, to be safe", "why", why, NULL);
    _exit(cause == NL_ECORRUPT || cause == NL_EVERSION ? EXIT_BAD_DATA : EXIT_TEMPORARY);
}

// ---- steps -----------------------------------------------------------------

// With the point a start can end behind each part.
static bool made(const void *part) {
    return part != NULL && !NL_FAILPOINT("start.part");
}

static int make_parts(struct nl_server *server, const char *secret, void (*on_ready)(void *user),
                      void *user) {
    if (!made(server->task_topics = nl_topics_new()) ||
        !made(server->agent_topics = nl_topics_new()) ||
        !made(server->auth = nl_auth_new(server)) ||
        !made(server->outputs = nl_outputs_new(server)) ||
        !made(server->sessions = nl_sessions_new(server)) ||
        !made(server->standbys = calloc(1, sizeof *server->standbys)) ||
        !made(server->takeovers = nl_takeovers_new(server)) ||
        !made(server->control = nl_control_new(server)) ||
        !made(server->feeds = nl_feeds_new(server)) || !made(server->sse = nl_sse_new(server)) ||
        !made(server->housekeeping = nl_housekeeping_new(server)) ||
        !made(server->runs = nl_runs_new(server)) ||
        !made(server->notifier = nl_notifier_new(server, secret)) ||
        !made(server->readiness = nl_readiness_new(server)) ||
        !made(server->balance = nl_balance_new(server)) ||
        !made(server->sharing = nl_sharing_new()) ||
        !made(server->backups = nl_backups_new(server)) ||
        !made(server->abandoned = nl_abandoned_new(server, secret)) ||
        !made(server->uploads = nl_uploads_new(server)) ||
        !made(server->deliveries = nl_deliveries_new(server)) ||
        !made(server->traces = nl_traces_new(server)) ||
        !made(server->life = nl_node_life_new(server, on_ready, user))) {
        return NL_ENOMEM;
    }
    return NL_OK;
}

static const struct nl_rpc_method task_methods[] = {
    {"StreamTasks", NL_RPC_BIDI, NULL, nl_sessions_serve},
    {NULL, NL_RPC_UNARY, NULL, NULL},
};

// A call can be there before a start has failed; it is delivered while the parts are closed.
static bool is_open(struct nl_rpc_call *call, void *user) {
    const struct nl_server *server = user;
    if (server->cluster != NULL) {
        return true;
    }
    nl_rpc_call_finish(call, NL_RPC_UNAVAILABLE, "this node is not running; try another");
    return false;
}

static bool is_current(struct nl_rpc_call *call, void *user) {
    return is_open(call, user) && nl_node_check_incarnation(user, call);
}

static bool may_control(struct nl_rpc_call *call, void *user) {
    const struct nl_server *server = user;
    if (!is_current(call, user) || !nl_forward_accept(server, call)) {
        return false;
    }
    // Behind a load balancer, a client cannot otherwise tell which streams a failed node had.
    nl_rpc_call_label_stream(call, NL_METADATA_NODE, server->settings->node_name);
    nl_node_send_incarnation(user, call);
    return nl_control_authenticate(call, user);
}

static bool may_be_peer(struct nl_rpc_call *call, void *user) {
    return is_open(call, user) && nl_peer_authorize(call, user);
}

static bool may_stream(struct nl_rpc_call *call, void *user) {
    struct nl_server *server = user;
    const char *why = NULL;
    // The service is marked as open only so that `status` can name the hosts that this refuses.
    if (!nl_rpc_call_check_certificate(call)) {
        nl_auth_note_refusal(server, call, NL_REFUSED_NO_CERTIFICATE);
        return false;
    }
    if (!is_open(call, server)) {
        return false;
    }
    if (nl_standbys_requested(call)) {
        nl_node_life_takes_agents(server->life, &why);
        return nl_standbys_admit(server, call, why) && nl_auth_check_lockout(server, call);
    }
    server->figures.agent_connections++;
    if (!nl_node_life_takes_agents(server->life, &why)) {
        nl_figures_reject(&server->figures, NL_REJECT_NOT_READY);
        nl_rpc_call_finish(call, NL_RPC_UNAVAILABLE, why);
    } else if (nl_auth_check_lockout(server, call)) {
        return true;
    }
    server->figures.connection_failures++;
    return false;
}

static bool may_join(struct nl_rpc_call *call, void *user) {
    return is_current(call, user) && nl_auth_check_lockout(user, call);
}

static int make_services(struct nl_server *server) {
    struct nl_rpc_service list[] = {
        {&nodelink__v1__task_service__descriptor, task_methods, server, may_stream, true},
        {&nodelink__v1__control_service__descriptor, nl_control_methods, server, may_control,
         false},
        {&nodelink__v1__peer_service__descriptor, nl_peer_methods, server, may_be_peer, false},
        {&nodelink__v1__join_service__descriptor, nl_join_methods, server, may_join, true},
        {&nodelink__v1__login_service__descriptor, nl_login_methods, server, is_current, false},
        {NULL, NULL, NULL, NULL, false},
    };
    struct nl_rpc_service *services = NL_FAILPOINT("start.services") ? NULL : malloc(sizeof list);
    if (services == NULL) {
        return NL_ENOMEM;
    }
    memcpy(services, list, sizeof list);
    server->services = services;
    server->control_service = &services[1];
    server->login_service = &services[4];
    return NL_OK;
}

// Listening comes before the data directory is touched, so that a busy port changes nothing.
// Calls are not served before the loop runs, and by then the cluster is open, or the start failed.
static int listen_grpc(struct nl_server *server, char *error_text, size_t error_size) {
    const struct nl_settings *s = server->settings;
    if (NL_FAILPOINT("start.listen")) {
        snprintf(error_text, error_size, "fail point");
        return NL_EBUSY;
    }
    struct nl_rpc_tls tls = {.ca_file = s->tls_client_auth ? s->tls_ca_file : NULL,
                             // A host that joins has no certificate: it gets one.
                             .lets_strangers_in = nl_issuer_signs(server->issuer),
                             .cert_file = s->tls_cert_file,
                             .key_file = s->tls_key_file};
    struct nl_rpc_server_options options = {
        .address = s->grpc_address,
        .tls = s->tls_cert_file != NULL ? &tls : NULL,
        .connections_max = (uint32_t)nl_capacity_of(s).grpc_connections,
        .strangers_bytes_max = STRANGERS_BYTES_MAX,
        .large_windows = true,
    };
    return nl_rpc_server_new(server->rpc, &options, server->services, &server->grpc, error_text,
                             error_size);
}

static int open_cluster(struct nl_server *server, const char *secret, char *error_text,
                        size_t error_size) {
    static const struct nl_cluster_events events = {.on_effect = on_effect,
                                                    .on_restored = on_restored,
                                                    .on_history = on_history,
                                                    .on_role = on_role,
                                                    .on_members = on_members,
                                                    .on_gone = on_gone,
                                                    .on_removed = on_removed,
                                                    .on_fatal = on_fatal};
    const struct nl_settings *s = server->settings;
    struct nl_rpc_tls tls = {
        .ca_file = s->tls_ca_file, .cert_file = s->tls_cert_file, .key_file = s->tls_key_file};
    char http_url[NL_WEB_OWN_URL_SIZE];
    nl_web_settings_own_url(s, http_url);
    struct nl_cluster_options options = {
        .loop = server->loop,
        .rpc = server->rpc,
        .cluster_name = s->cluster_name,
        .id = s->node_id,
        .name = s->node_name,
        .version = NL_VERSION,
        .data_dir = s->data_dir,
        .raft_address = s->raft_address,
        .members = s->members,
        .n_members = s->n_members,
        .bootstrap = s->bootstrap,
        .secret = (const uint8_t *)secret,
        .secret_len = strlen(secret),
        .tls = s->tls_cert_file != NULL ? &tls : NULL,
        .heartbeat_ms = (uint32_t)s->heartbeat_ms,
        .election_timeout_ms = (uint32_t)s->election_timeout_ms,
        .snapshot_threshold = (uint32_t)s->snapshot_threshold,
        .snapshot_trailing = (uint32_t)s->snapshot_trailing,
        .http_url = http_url,
    };
    return nl_cluster_open(&options, &events, server, &server->cluster, error_text, error_size);
}

static int open_steps(struct nl_server *server, const char *secret, void (*on_ready)(void *user),
                      void *user, char *error_text, size_t error_size) {
    nl_node_secret_proof(secret, server->secret_proof);
    int rv = make_parts(server, secret, on_ready, user);
    if (rv == NL_OK) {
        rv = make_services(server);
    }
    if (rv == NL_OK) {
        nl_rpc_ask_priority();
        rv = NL_FAILPOINT("start.rpc") ? NL_EIO : nl_rpc_new(server->loop, &server->rpc);
    }
    if (rv != NL_OK) {
        snprintf(error_text, error_size, "can't start: %s", nl_strerror(rv));
        return rv;
    }
    nl_dns_cache_load(server->settings->data_dir);
    rv = nl_issuer_new(server->settings, &server->issuer, error_text, error_size);
    rv = rv == NL_OK ? listen_grpc(server, error_text, error_size) : rv;
    if (rv == NL_OK) {
        rv = nl_http_api_open(server, error_text, error_size);
    }
    rv = rv == NL_OK ? open_cluster(server, secret, error_text, error_size) : rv;
    if (rv == NL_OK) {
        nl_dns_cache_keep(server->settings->data_dir);  // only now: a new one must be empty
        // The snapshot on disk is ahead of the audit files after a restore or a crash.
        on_history(server, nl_cluster_state(server->cluster), NULL);
    }
    if (rv == NL_OK && (rv = follow_members(server)) != NL_OK) {
        snprintf(error_text, error_size, "can't start: %s", nl_strerror(rv));
    }
    return rv;
}

int nl_server_open(uv_loop_t *loop, struct nl_settings *settings, const char *secret,
                   void (*on_ready)(void *user), void *user, struct nl_server **ret,
                   char *error_text, size_t error_size) {
    struct nl_server *server = calloc(1, sizeof *server);
    if (server == NULL) {
        snprintf(error_text, error_size, "out of memory");
        return NL_ENOMEM;
    }
    server->loop = loop;
    server->settings = settings;
    server->windows.bytes_max = &settings->transfer_memory_max;
    server->started_ms = nl_clock_mono_ms();
    nl_defer_init(&server->defer, loop);
    int rv = open_steps(server, secret, on_ready, user, error_text, error_size);
    if (rv != NL_OK) {
        nl_server_close_now(server, NULL, NULL);
        return rv;
    }
    nl_abandoned_start(server->abandoned);
    nl_node_life_start(server->life);
    nl_housekeeping_start(server->housekeeping);
    nl_runs_start(server->runs);
    nl_notifier_start(server->notifier);
    nl_balance_start(server->balance);
    nl_backups_start(server->backups);
    *ret = server;
    return NL_OK;
}

void nl_server_reloaded(struct nl_server *server) {
    nl_submits_recheck(server->control);
    nl_watches_recheck(server->control->watches);
    nl_inputs_recheck(server->control->inputs);
    nl_givers_recheck(server->control->givers);
    nl_http_api_reloaded(server);
}
