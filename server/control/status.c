// ControlService: this node's own view. Asks nobody, so it answers without a quorum.
#include <nodelink/version.h>
#include <string.h>

#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include "cluster/state/notify.h"
#include "cluster/state/runs/unfinished.h"
#include "common/base/clock.h"
#include "common/base/text.h"
#include "common/proto/facts.h"
#include "common/proto/messages.h"
#include "common/proto/outdated.h"
#include "common/proto/runs.h"
#include "common/rpc/library.h"
#include "common/tls/tls_files.h"
#include "server/agents/attention.h"
#include "server/agents/clocks.h"
#include "server/agents/session_waits.h"
#include "server/agents/sessions.h"
#include "server/auth/auth.h"
#include "server/auth/issuer.h"
#include "server/auth/refused_report.h"
#include "server/base/shared_settings.h"
#include "server/base/web_url.h"
#include "server/control/control.h"
#include "server/node/backups.h"
#include "server/node/node_life.h"
#include "server/node/sharing.h"

enum { SHARED_MAX = 5, TROUBLED_MAX = 5, SOON_S = 30 * 86400 };

// The kernel answers from memory, so this blocks nobody. 0: not known.
static uint64_t resident_bytes(void) {
    char text[64] = "";
    unsigned long long total = 0, resident = 0;
    long page = sysconf(_SC_PAGESIZE);
    int fd = open("/proc/self/statm", O_RDONLY | O_CLOEXEC);
    if (fd < 0) {
        return 0;
    }
    ssize_t n = read(fd, text, sizeof text - 1);
    close(fd);
    bool ok = n > 0 && page > 0 && sscanf(text, "%llu %llu", &total, &resident) == 2;
    return ok ? (uint64_t)resident * (uint64_t)page : 0;
}

size_t nl_control_fill_members(struct nl_server *server, Nodelink__V1__Member *records,
                               Nodelink__V1__Member **pointers) {
    const struct nl_state *state = nl_cluster_state(server->cluster);
    const struct nl_cluster_peer_status *peer = nl_cluster_peer_next(server->cluster, 0);
    size_t n = 0;
    for (; peer != NULL && n < NL_CONTROL_MEMBERS_MAX;
         peer = nl_cluster_peer_next(server->cluster, peer->id)) {
        const struct nl_node *node = nl_state_node(state, peer->id);
        Nodelink__V1__Member *m = &records[n];
        nodelink__v1__member__init(m);
        m->id = peer->id;
        m->name = nl_message_text(peer->name);
        m->raft_address = nl_message_text(peer->raft_address);
        m->grpc_address = nl_message_text(peer->grpc_address);
        m->role = nl_message_text(peer->role);
        m->up = node != NULL && node->up;
        m->last_seen_ms = peer->id == nl_cluster_id(server->cluster) ? 0 : peer->last_seen_ms;
        m->match_index = peer->match_index;
        m->unreached_ms = peer->unreached_ms;
        m->gone = peer->gone;
        m->lost_data = peer->lost_data;
        m->unheard = (uint64_t *)(uintptr_t)peer->unheard;
        m->n_unheard = peer->n_unheard;
        m->replaces = peer->replaces;
        m->http_url = nl_message_text(peer->http_url);
        m->applied = peer->applied;
        m->tls_error = nl_message_text(peer->tls_error);
        pointers[n++] = m;
    }
    return n;
}

static void fill_fleet(const struct nl_state *state, Nodelink__V1__FleetStatus *ret) {
    struct nl_state_counts counts;
    nl_state_counts(state, &counts);
    nodelink__v1__fleet_status__init(ret);
    ret->agents_total = (uint32_t)counts.agents_total;
    ret->agents_connected = (uint32_t)counts.agents[NL_AGENT_CONNECTED];
    ret->agents_disconnected = (uint32_t)counts.agents[NL_AGENT_DISCONNECTED];
    ret->agents_unreachable = (uint32_t)counts.agents[NL_AGENT_UNREACHABLE];
    ret->agents_lost = (uint32_t)counts.agents[NL_AGENT_LOST];
    ret->tasks_total = counts.tasks_total;
    ret->tasks_pending = counts.tasks[NL_TASK_PENDING];
    ret->tasks_dispatched = counts.tasks[NL_TASK_DISPATCHED];
    ret->tasks_running = counts.tasks[NL_TASK_RUNNING];
    ret->tasks_unknown = counts.tasks[NL_TASK_UNKNOWN];
    ret->tasks_terminal = counts.tasks_terminal;
}

static void fill_work(struct nl_server *server, const struct nl_schedule_counts *schedules,
                      Nodelink__V1__FleetStatus *ret) {
    const struct nl_state *state = nl_cluster_state(server->cluster);
    uint64_t now_ms = nl_cluster_wall_ms(server->cluster);
    ret->schedules_failing =
        schedules->by_health[NL_SCHEDULE_LATE] + schedules->by_health[NL_SCHEDULE_FAILING];
    ret->schedules_skipping = schedules->skipping;
    struct nl_history history = nl_state_history(state, now_ms);
    ret->history_tasks_ms = history.tasks_ms;
    ret->history_output_ms = history.output_ms;
    ret->history_oldest_ms = history.oldest_ms;
    ret->unfinished = nl_state_unfinished_count(state);
    ret->held = nl_state_held(state, NULL, NULL);
    const struct nl_notify_counts notify = nl_state_notify_counts(state);
    ret->notify_targets_failing = notify.targets_failing;
    ret->notifications_pending = notify.pending;
    ret->notifications_failed = notify.failed;
    ret->tasks_untracked = nl_sessions_untracked(server->sessions, NULL, NULL);
}

static void fill_node(struct nl_server *server, Nodelink__V1__GetStatusReply *ret) {
    struct nl_cluster_status status;
    const struct nl_settings *settings = server->settings;
    nl_cluster_status(server->cluster, &status);
    ret->cluster = settings->cluster_name;
    ret->node_id = nl_cluster_id(server->cluster);
    ret->name = settings->node_name;
    ret->version = nl_message_text(NL_VERSION);
    ret->grpc_version = nl_message_text(nl_rpc_grpc_version());
    ret->rules = NL_STATE_RULES;
    ret->role = nl_message_text(nl_cluster_role_name(status.role));
    ret->term = status.term;
    ret->commit = status.commit;
    ret->applied = nl_state_index(nl_cluster_state(server->cluster));
    ret->leader_id = status.leader;
    ret->agents = nl_sessions_count(server->sessions);
    ret->standbys = server->figures.standbys;
    ret->tasks_active = nl_sessions_tasks_active(server->sessions);
    ret->uptime_ms = nl_clock_mono_ms() - server->started_ms;
    ret->fsync_p99_us = status.fsync_p99_us;
    ret->boot = nl_cluster_boot(server->cluster);
    ret->leader_since_ms = status.leader_known_ms;
    ret->grpc_address = nl_message_text(settings->advertised_grpc);
    ret->quorum = status.quorum;
    ret->loop_lag_us = status.loop_lag_us;
    ret->loop_lag_minute_us = status.loop_lag_minute_us;
    ret->loop_lag_max_us = status.loop_lag_max_us;
    ret->backup_error = nl_message_text(nl_backups_status(server->backups, &ret->backup_last_s));
    ret->incarnation = nl_message_text(server->incarnation.id);
    ret->abandoned_nodes = server->incarnation.running;
    ret->n_abandoned_nodes = server->incarnation.n_running;
    ret->rss_bytes = resident_bytes();
    ret->disk_free_bytes = status.disk_free_bytes;
    ret->disk_free_min = status.disk_free_min;
    const char *which = "";
    ret->certificate_end_s = nl_issuer_first_end(server->issuer, &which);
    bool soon = ret->certificate_end_s < nl_clock_wall_ms() / 1000 + SOON_S;
    ret->first_certificate = nl_message_text(soon ? which : "");
}

struct shared {
    Nodelink__V1__Agent records[SHARED_MAX], *pointers[SHARED_MAX];
};

static void fill_shared(struct nl_server *server, const struct nl_who *who, struct shared *shared,
                        Nodelink__V1__GetStatusReply *ret) {
    const char *ids[SHARED_MAX];
    size_t n = nl_sharing_list(server->sharing, nl_clock_mono_ms(), ids, SHARED_MAX);
    ret->agents_shared = (uint32_t)n;
    for (size_t i = 0; i < n && i < SHARED_MAX; i++) {
        const struct nl_agent *agent = nl_state_agent(nl_cluster_state(server->cluster), ids[i]);
        if (agent != NULL &&
            nl_access_shows(nl_cluster_state(server->cluster), who, agent->id, NULL)) {
            shared->pointers[ret->n_shared_agents] = &shared->records[ret->n_shared_agents];
            nl_control_fill_agent(server, agent, &shared->records[ret->n_shared_agents++]);
        }
    }
    ret->shared_agents = shared->pointers;
}

// Owned, or NULL. Others get none, because a digest lets them test guesses of an admin token.
static char *setting_digests(struct nl_server *server, const struct nl_who *who) {
    const struct nl_wish wish = {.verb = "admin"};
    if (!nl_access_allows(nl_cluster_state(server->cluster), who, &wish, NULL, NULL)) {
        return NULL;
    }
    return nl_settings_list(server->settings, NL_SETTINGS_DIGESTS);
}

static void fill_file_problems(struct nl_server *server, bool is_admin, struct nl_tls_problems *tls,
                               Nodelink__V1__GetStatusReply *ret) {
    nl_tls_files_problems(tls);
    ret->tls_rejected = tls->rejected;
    ret->tls_warning = tls->warning;
    ret->issuer_error = server->figures.issuer_error;
    ret->config_error = server->figures.config_error;
    nl_text_utf8_mend(ret->tls_rejected);
    nl_text_utf8_mend(ret->tls_warning);
    nl_text_utf8_mend(ret->issuer_error);
    nl_text_utf8_mend(ret->config_error);
    if (!is_admin && ret->config_error[0] != '\0') {  // the error may quote a line of the file
        ret->config_error = nl_message_text("its log gives the cause");
    }
}

struct troubled {
    char *disk_low[TROUBLED_MAX], *config_error[TROUBLED_MAX], *outdated[TROUBLED_MAX];
    Nodelink__V1__Label disk_errors[TROUBLED_MAX], *disk_error_pointers[TROUBLED_MAX];
    Nodelink__V1__Label config_errors[NL_CONFIG_PROBLEMS * TROUBLED_MAX];
    Nodelink__V1__Label *config_error_pointers[NL_CONFIG_PROBLEMS * TROUBLED_MAX];
};

static void add_disk_error(const struct nl_agent *agent, struct troubled *ids,
                           Nodelink__V1__GetStatusReply *ret) {
    Nodelink__V1__Label *entry = &ids->disk_errors[ret->n_disk_errors];
    nodelink__v1__label__init(entry);
    entry->key = nl_message_text(agent->id);
    entry->value = agent->facts->disk_error;
    ret->disk_errors = ids->disk_error_pointers;
    ret->disk_errors[ret->n_disk_errors++] = entry;
}

static void add_config_error(const struct nl_agent *agent, struct troubled *ids,
                             Nodelink__V1__GetStatusReply *ret) {
    Nodelink__V1__Label *entry = &ids->config_errors[ret->n_config_errors];
    nodelink__v1__label__init(entry);
    entry->key = nl_message_text(agent->id);
    entry->value = agent->facts->config_error;
    ret->config_errors = ids->config_error_pointers;
    ret->config_errors[ret->n_config_errors++] = entry;
}

static void fill_troubled(struct nl_server *server, const struct nl_who *who, struct troubled *ids,
                          Nodelink__V1__GetStatusReply *ret) {
    const struct nl_state *state = nl_cluster_state(server->cluster);
    const struct nl_agent *agent = NULL;
    unsigned named[NL_CONFIG_PROBLEMS] = {0};
    ret->disk_low_agents = ids->disk_low;
    ret->config_error_agents = ids->config_error;
    ret->outdated_agents = ids->outdated;
    while ((agent = nl_state_troubled_next(state, agent)) != NULL) {
        bool outdated = nl_version_is_outdated(agent->version);
        ret->fleet->agents_outdated += outdated;
        if (outdated && ret->n_outdated_agents < TROUBLED_MAX &&
            nl_access_shows(state, who, agent->id, NULL)) {
            ids->outdated[ret->n_outdated_agents++] = nl_message_text(agent->id);
        }
        if (agent->facts == NULL) {
            continue;
        }
        bool disk_low = agent->facts->disk_low;
        bool config_error = agent->facts->config_error[0] != '\0';
        bool disk_error = agent->facts->disk_error[0] != '\0';
        ret->fleet->agents_disk_error += disk_error;
        ret->fleet->agents_disk_low += disk_low;
        ret->fleet->agents_config_error += config_error;
        enum nl_config_problem problem = nl_facts_config_problem(agent->facts->config_error);
        ret->fleet->agents_settings_failing += problem == NL_CONFIG_FAILING;
        ret->fleet->agents_restart_needed += problem == NL_CONFIG_AWAITS_RESTART;
        if (config_error && named[problem] < TROUBLED_MAX &&
            nl_access_shows(state, who, agent->id, NULL)) {
            named[problem]++;
            add_config_error(agent, ids, ret);
        }
        if (disk_low && ret->n_disk_low_agents < TROUBLED_MAX &&
            nl_access_shows(state, who, agent->id, NULL)) {
            ids->disk_low[ret->n_disk_low_agents++] = nl_message_text(agent->id);
        }
        if (disk_error && ret->n_disk_errors < TROUBLED_MAX &&
            nl_access_shows(state, who, agent->id, NULL)) {
            add_disk_error(agent, ids, ret);
        }
        if (config_error && ret->n_config_error_agents < TROUBLED_MAX &&
            nl_access_shows(state, who, agent->id, NULL)) {
            ids->config_error[ret->n_config_error_agents++] = nl_message_text(agent->id);
        }
    }
}

enum { FULL_MAX = 5, FULL_LONG_MS = 60000 };

struct full {
    Nodelink__V1__FullAgent records[FULL_MAX], *pointers[FULL_MAX];
};

static void fill_full(struct nl_server *server, const struct nl_who *who, struct full *full,
                      Nodelink__V1__GetStatusReply *ret) {
    const struct nl_state *state = nl_cluster_state(server->cluster);
    uint64_t now_ms = nl_cluster_wall_ms(server->cluster), since_ms;
    ret->full_agents = full->pointers;
    for (const struct nl_session *session = nl_attention_first(server, nl_clock_mono_ms());
         session != NULL && ret->n_full_agents < FULL_MAX; session = session->attention_next) {
        uint32_t queued = nl_session_core_queued(session->core, &since_ms);
        if (queued == 0 || now_ms < since_ms + FULL_LONG_MS ||
            !nl_access_shows(state, who, session->agent_id, NULL)) {
            continue;
        }
        Nodelink__V1__FullAgent *record = &full->records[ret->n_full_agents];
        nodelink__v1__full_agent__init(record);
        record->name = session->agent_id;
        record->tasks_waiting = queued;
        record->waited_ms = now_ms - since_ms;
        full->pointers[ret->n_full_agents++] = record;
    }
}

struct fork_errors {
    Nodelink__V1__Label records[TROUBLED_MAX], *pointers[TROUBLED_MAX];
};

static void fill_fork_errors(struct nl_server *server, const struct nl_who *who,
                             struct fork_errors *errors, Nodelink__V1__GetStatusReply *ret) {
    const struct nl_state *state = nl_cluster_state(server->cluster);
    uint64_t now_ms = nl_clock_mono_ms();
    ret->fork_errors = errors->pointers;
    for (const struct nl_session *session = nl_attention_first(server, nl_clock_mono_ms());
         session != NULL && ret->n_fork_errors < TROUBLED_MAX; session = session->attention_next) {
        const char *error = nl_session_core_fork_error(session->core, now_ms);
        if (error == NULL || !nl_access_shows(state, who, session->agent_id, NULL)) {
            continue;
        }
        Nodelink__V1__Label *record = &errors->records[ret->n_fork_errors];
        nodelink__v1__label__init(record);
        record->key = session->agent_id;
        record->value = nl_message_text(error);
        errors->pointers[ret->n_fork_errors++] = record;
    }
}

static void reply_status(struct nl_control_op *op, const struct nl_schedule_counts *schedules) {
    struct nl_server *server = op->control->server;
    const struct nl_state *state = nl_cluster_state(server->cluster);
    uint8_t hash[NL_STATE_HASH_LEN];
    char text[NL_SERVING_TEXT];
    Nodelink__V1__ReplyHeader header;
    Nodelink__V1__FleetStatus fleet;
    struct shared shared;
    Nodelink__V1__Member records[NL_CONTROL_MEMBERS_MAX], *pointers[NL_CONTROL_MEMBERS_MAX];
    Nodelink__V1__GetStatusReply reply = NODELINK__V1__GET_STATUS_REPLY__INIT;
    nl_auth_caller(server, op->call, &op->who);
    nl_state_hash(state, hash);
    nl_control_header(server, &header);
    header.stale = true;
    fill_node(server, &reply);
    reply.not_serving = nl_message_text(nl_node_life_problem(server->life, text));
    fill_fleet(state, &fleet);
    fill_work(server, schedules, &fleet);
    fill_shared(server, &op->who, &shared, &reply);
    reply.header = &header;
    reply.state_hash = (ProtobufCBinaryData){sizeof hash, hash};
    reply.fleet = &fleet;
    struct troubled troubled;
    fill_troubled(server, &op->who, &troubled, &reply);
    struct full full;
    fill_full(server, &op->who, &full, &reply);
    struct fork_errors fork_errors;
    fill_fork_errors(server, &op->who, &fork_errors, &reply);
    struct nl_wrong_clocks clocks;
    nl_wrong_clocks_fill(server, &op->who, &clocks, &reply);
    struct nl_refused_report refused;
    reply.n_refused_agents = nl_refused_report_fill(server, op->call, &refused);
    reply.refused_agents = refused.pointers;
    reply.n_members = nl_control_fill_members(server, records, pointers);
    reply.members = pointers;
    char url[NL_WEB_URL_SIZE];
    if (server->settings->http_public_url != NULL) {
        reply.public_url = nl_web_url(server, url);
    }
    char *digests = setting_digests(server, &op->who);
    reply.setting_digests = nl_message_text(digests);
    struct nl_tls_problems tls;
    fill_file_problems(server, digests != NULL, &tls, &reply);
    nl_rpc_call_reply(op->call, &reply.base);
    free(digests);
}

void nl_control_status(struct nl_control_op *op) {
    static const struct nl_schedule_counts NONE = {0};
    if (((const Nodelink__V1__GetStatusRequest *)(const void *)op->request)->brief) {
        reply_status(op, &NONE);
        nl_control_op_free(op);
    } else {
        nl_control_count_schedules(op, reply_status);
    }
}
