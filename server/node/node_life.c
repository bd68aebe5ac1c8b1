#include "server/node/node_life.h"

#include <nodelink/version.h>
#include <stdio.h>
#include <stdlib.h>

#include "cluster/load.h"
#include "common/base/clock.h"
#include "common/base/err.h"
#include "common/base/failpoint.h"
#include "common/base/log.h"
#include "common/proto/messages.h"
#include "server/agents/sessions.h"
#include "server/agents/standbys.h"
#include "server/agents/wait_reports.h"
#include "server/node/health_report.h"

enum { TICK_MS = 100, CATCH_UP_TICK_MS = 10, NODE_UP_RETRY_MS = 500, MOVE_GRACE_MS = 2000 };

struct nl_node_life {
    struct nl_server *server;
    void (*on_ready)(void *user);
    void *user;
    uv_timer_t timer;
    struct nl_reach *reach;  // owned
    bool proposing, was_ready, sent_away;
    uint64_t next_try_ms, tick_ms;
    struct nl_serving_grace grace;
    struct nl_health_report report;
    struct nl_wait_reports waits;
    int serving_tasks, serving_control;  // last said health, -1: nothing yet
    char for_agents[NL_SERVING_TEXT + 32];
};

struct nl_node_life *nl_node_life_new(struct nl_server *server, void (*on_ready)(void *user),
                                      void *user) {
    struct nl_node_life *life = calloc(1, sizeof *life);
    struct nl_reach *reach = life != NULL ? nl_reach_new(server) : NULL;
    if (reach == NULL) {
        free(life);
        return NULL;
    }
    *life = (struct nl_node_life){.server = server,
                                  .on_ready = on_ready,
                                  .user = user,
                                  .reach = reach,
                                  .serving_tasks = -1,
                                  .serving_control = -1};
    uv_timer_init(server->loop, &life->timer);
    life->timer.data = life;
    return life;
}

void nl_node_life_stop(struct nl_node_life *life) {
    if (life != NULL) {
        uv_timer_stop(&life->timer);
    }
}

static void on_timer_closed(uv_handle_t *handle) {
    struct nl_node_life *life = handle->data;
    nl_reach_free(life->reach);
    free(life);
}

void nl_node_life_close(struct nl_node_life *life) {
    if (life != NULL) {
        uv_close((uv_handle_t *)&life->timer, on_timer_closed);
    }
}

// The state says that this boot of this node is up.
static bool is_up(const struct nl_node_life *life) {
    struct nl_cluster *cluster = life->server->cluster;
    const struct nl_node *node = nl_state_node(nl_cluster_state(cluster), nl_cluster_id(cluster));
    return node != NULL && node->up && node->boot == nl_cluster_boot(cluster);
}

static const char *problem(const struct nl_node_life *life, const struct nl_cluster_status *status,
                           char text[NL_SERVING_TEXT]) {
    if (life->server->incarnation.replaced != NULL) {
        return life->server->incarnation.replaced;
    }
    struct nl_serving serving = {
        .stopping = life->server->stopping,
        .up = is_up(life),
        .was_up = life->was_ready,
        .status = status,
        .leader = "?",
        .leader_address = "its address",
    };
    if (status->leader != 0) {
        const struct nl_cluster_peer_status *leader =
            nl_cluster_peer_next(life->server->cluster, status->leader - 1);
        if (leader != NULL && leader->id == status->leader) {
            serving.leader = leader->name;
            serving.leader_address = leader->grpc_address;
        }
    }
    return nl_serving_problem(&serving, text);
}

const char *nl_node_life_problem(const struct nl_node_life *life, char text[NL_SERVING_TEXT]) {
    struct nl_cluster_status status;
    nl_cluster_status(life->server->cluster, &status);
    return problem(life, &status, text);
}

static const char *text_for_agents(struct nl_node_life *life, const char *why) {
    snprintf(life->for_agents, sizeof life->for_agents, "%s; try another node", why);
    return life->for_agents;
}

bool nl_node_life_takes_agents(struct nl_node_life *life, const char **ret_why) {
    char text[NL_SERVING_TEXT];
    const char *why = nl_node_life_problem(life, text);
    *ret_why = why != NULL ? text_for_agents(life, why) : NULL;
    return why == NULL;
}

struct nl_reach *nl_node_life_reach(const struct nl_node_life *life) {
    return life->reach;
}

bool nl_node_life_is_ready(const struct nl_node_life *life) {
    // The node accepts agents as soon as it is up, which can be a tick before was_ready is set.
    return life->was_ready || (life->server->cluster != NULL && is_up(life));
}

// ---- NodeUp ----------------------------------------------------------------

static void on_proposed(void *user, int result, struct nl_outcome outcome, uint64_t index,
                        uint64_t term) {
    (void)outcome;
    (void)index;
    (void)term;
    struct nl_node_life *life = user;
    life->proposing = false;
    if (result != NL_OK) {
        nl_log(NL_LOG_DEBUG, "node", "NodeUp not committed", "why", nl_strerror(result), NULL);
    }
}

static void propose_up(struct nl_node_life *life, uint64_t now) {
    const struct nl_settings *settings = life->server->settings;
    (void)NL_FAILPOINT("start.node_up");
    Nodelink__V1__NodeUp m = NODELINK__V1__NODE_UP__INIT;
    m.node = nl_cluster_id(life->server->cluster);
    m.name = settings->node_name;
    m.grpc_address = nl_message_text(settings->advertised_grpc);
    m.node_boot = nl_cluster_boot(life->server->cluster);
    char version[64];
    nl_state_version_text(NL_VERSION, NL_STATE_RULES, version, sizeof version);
    m.version = version;
    Nodelink__V1__Command command = NODELINK__V1__COMMAND__INIT;
    command.body_case = NODELINK__V1__COMMAND__BODY_NODE_UP;
    command.node_up = &m;
    life->next_try_ms = now + NODE_UP_RETRY_MS;
    life->proposing =
        nl_cluster_propose(life->server->cluster, &command, 0, on_proposed, life) == NL_OK;
}

// ---- cut off ---------------------------------------------------------------

static void check_leader(struct nl_node_life *life, const struct nl_cluster_status *status,
                         const char *why, uint64_t now) {
    uint64_t for_ms = nl_serving_cut_off_ms(status);
    uint32_t agents = nl_sessions_count(life->server->sessions);
    const struct nl_serving_tick tick = {
        .elapsed_ms = now - life->tick_ms,
        .cut_off_ms = for_ms,
        .grace_ms = life->server->settings->leaderless_grace_ms,
        .agents = agents,
        .awaits_election = for_ms > 0 && nl_cluster_awaits_election(life->server->cluster),
    };
    bool over = nl_serving_grace_is_over(&life->grace, &tick);
    life->tick_ms = now;
    if (for_ms == 0) {
        life->sent_away = false;
        return;
    }
    if (life->sent_away || why == NULL || !over) {
        return;
    }
    life->sent_away = true;
    if (agents > 0) {
        nl_log(NL_LOG_WARN, "node", "cut off: agents are sent to other nodes", "why", why, "for_ms",
               nl_log_u64(for_ms).s, "agents", nl_log_u64(agents).s, NULL);
    }
    nl_sessions_drain(life->server->sessions, text_for_agents(life, why), MOVE_GRACE_MS);
}

// ---- health ----------------------------------------------------------------

static void say_health(struct nl_node_life *life, int *said, const char *service, bool serving) {
    if (*said != (int)serving) {
        *said = serving;
        nl_rpc_server_set_health(life->server->grpc, service, serving);
    }
}

static void update_health(struct nl_node_life *life, bool tasks) {
    bool control = !life->server->stopping;
    say_health(life, &life->serving_tasks, "nodelink.v1.TaskService", tasks && control);
    if (life->serving_control != (int)control) {
        nl_rpc_server_set_health(life->server->grpc, "", control);
    }
    say_health(life, &life->serving_control, "nodelink.v1.ControlService", control);
}

void nl_node_life_drain(struct nl_node_life *life) {
    update_health(life, false);
}

// ---- time ------------------------------------------------------------------

static void on_timer(uv_timer_t *timer) {
    struct nl_node_life *life = timer->data;
    struct nl_cluster_status status;
    char text[NL_SERVING_TEXT];
    nl_cluster_status(life->server->cluster, &status);
    uint64_t now = nl_clock_mono_ms();
    bool up = is_up(life);
    if (status.leader != 0 && !nl_cluster_has_caught_up(life->server->cluster)) {
        // NodeUp waits for the versions of the other members, because they decide its stamp.
        uv_timer_start(timer, on_timer, CATCH_UP_TICK_MS, TICK_MS);
    } else if (!up && status.leader != 0 && !life->proposing && now >= life->next_try_ms &&
               !life->server->draining) {
        propose_up(life, now);
    }
    const char *why = problem(life, &status, text);
    nl_reach_tick(life->reach, now);
    check_leader(life, &status, why, now);
    update_health(life, why == NULL);
    nl_standbys_tick(life->server);
    if (why == NULL && !life->server->draining) {
        nl_health_report_tick(&life->report, life->server, now);
        nl_wait_reports_tick(&life->waits, life->server, now);
    }
    if (up && !life->was_ready) {
        life->was_ready = true;
        life->on_ready(life->user);
    }
}

void nl_node_life_start(struct nl_node_life *life) {
    uv_timer_start(&life->timer, on_timer, 1, TICK_MS);
}

// ---- what happens ----------------------------------------------------------

void nl_node_life_on_effect(struct nl_node_life *life, const struct nl_effect *effect) {
    if (effect->kind != NL_EFFECT_NODE) {
        return;
    }
    const struct nl_node *node = effect->node;
    // Before this node is up itself it replays what is long known.
    nl_log(life->was_ready ? NL_LOG_INFO : NL_LOG_DEBUG, "node", node->up ? "node up" : "node down",
           "node", node->name, "boot", nl_log_u64(node->boot).s, "index",
           nl_log_u64(effect->index).s, NULL);
    life->next_try_ms = 0;
}

void nl_node_life_on_role(struct nl_node_life *life, enum nl_cluster_role role, uint64_t term,
                          uint64_t leader) {
    life->next_try_ms = 0;
    if (leader != 0) {
        (void)NL_FAILPOINT("start.leader");
    }
    nl_log(NL_LOG_INFO, "node", "role", "role", nl_cluster_role_name(role), "term",
           nl_log_u64(term).s, "leader", nl_log_u64(leader).s, NULL);
}
