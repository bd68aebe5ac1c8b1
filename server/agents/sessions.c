#include "server/agents/sessions.h"

#include <assert.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <uthash.h>
#include <utlist.h>

#include "common/base/clock.h"
#include "common/base/crypto.h"
#include "common/base/err.h"
#include "common/base/log.h"
#include "common/base/text.h"
#include "common/health/refused.h"
#include "common/proto/names.h"
#include "server/agents/attention.h"
#include "server/agents/leaving.h"
#include "server/agents/stock.h"
#include "server/auth/auth.h"
#include "server/base/capacity.h"

enum { TOKEN_LEN_MAX = 4096, STREAMS_PER_AGENT_MAX = 4 };

// The streams of one agent: mostly one, two while it replaces its own.
struct entry {
    char *agent_id;
    struct nl_session *list;
    uint32_t count;
    uint32_t tasks_active;                  // its part of nl_sessions.tasks_active
    struct entry *stale_prev, *stale_next;  // stale_prev is NULL while that part is up to date
    UT_hash_handle hh;
};

struct nl_sessions {
    struct nl_input_check input_check;
    struct nl_server *server;
    struct entry *entries, *stale;
    struct nl_session *all;
    struct nl_attention attention;
    uint32_t streams, objects, tasks_active;
    bool found_untracked;
    struct nl_leaving *leaving;
    struct nl_stock *stock;
};

struct nl_sessions *nl_sessions_new(struct nl_server *server) {
    struct nl_sessions *sessions = calloc(1, sizeof *sessions);
    if (sessions == NULL) {
        return NULL;
    }
    sessions->server = server;
    sessions->leaving = nl_leaving_new(server);
    sessions->stock = nl_stock_new();
    if (sessions->leaving == NULL || sessions->stock == NULL) {
        nl_sessions_close(sessions);
        return NULL;
    }
    return sessions;
}

void nl_sessions_stop(struct nl_sessions *sessions) {
    if (sessions != NULL) {
        nl_leaving_stop(sessions->leaving);
    }
}

void nl_sessions_close(struct nl_sessions *sessions) {
    if (sessions != NULL) {
        assert(sessions->all == NULL);
        nl_leaving_close(sessions->leaving);
        nl_stock_free(sessions->stock);
        free(sessions);
    }
}

struct nl_input_check *nl_sessions_input_check(struct nl_sessions *sessions) {
    return &sessions->input_check;
}

bool *nl_sessions_found_untracked(struct nl_sessions *sessions) {
    return &sessions->found_untracked;
}

struct nl_attention *nl_sessions_attention(struct nl_sessions *sessions) {
    return &sessions->attention;
}

struct nl_stock *nl_sessions_stock(struct nl_sessions *sessions) {
    return sessions->stock;
}

// ---- the table -------------------------------------------------------------

static struct entry *entry_find(const struct nl_sessions *sessions, const char *agent_id) {
    struct entry *entry = NULL;
    HASH_FIND_STR(sessions->entries, agent_id, entry);
    return entry;
}

// Accepts NULL.
static struct entry *mark_stale(struct nl_sessions *sessions, struct entry *entry) {
    if (entry != NULL && entry->stale_prev == NULL) {
        DL_APPEND2(sessions->stale, entry, stale_prev, stale_next);
    }
    return entry;
}

static void set_tasks(struct nl_sessions *sessions, struct entry *entry, uint32_t tasks_active) {
    if (entry->stale_prev != NULL) {
        DL_DELETE2(sessions->stale, entry, stale_prev, stale_next);
        entry->stale_prev = NULL;
    }
    sessions->tasks_active += tasks_active - entry->tasks_active;
    entry->tasks_active = tasks_active;
}

static struct entry *entry_get(struct nl_sessions *sessions, const char *agent_id) {
    struct entry *entry = entry_find(sessions, agent_id);
    if (entry != NULL) {
        return entry;
    }
    entry = calloc(1, sizeof *entry);
    char *copy = strdup(agent_id);
    if (entry == NULL || copy == NULL) {
        free(entry);
        free(copy);
        return NULL;
    }
    entry->agent_id = copy;
    HASH_ADD_KEYPTR(hh, sessions->entries, entry->agent_id, strlen(entry->agent_id), entry);
    return mark_stale(sessions, entry);
}

int nl_sessions_add(struct nl_sessions *sessions, struct nl_session *session) {
    struct entry *entry = entry_get(sessions, session->agent_id);
    if (entry == NULL) {
        return NL_ENOMEM;
    }
    DL_APPEND(entry->list, session);
    DL_APPEND2(sessions->all, session, all_prev, all_next);
    entry->count++;
    sessions->streams += !session->standby;
    sessions->objects++;
    session->listed = true;
    return NL_OK;
}

void nl_sessions_took_over(struct nl_sessions *sessions) {
    sessions->streams++;
}

void nl_sessions_ended(struct nl_sessions *sessions, struct nl_session *session) {
    struct entry *entry = entry_find(sessions, session->agent_id);
    DL_DELETE(entry->list, session);
    DL_DELETE2(sessions->all, session, all_prev, all_next);
    sessions->objects--;
    if (--entry->count == 0) {
        set_tasks(sessions, entry, 0);
        HASH_DEL(sessions->entries, entry);
        free(entry->agent_id);
        free(entry);
    }
}

uint32_t nl_sessions_count(const struct nl_sessions *sessions) {
    return sessions->streams;
}

size_t nl_sessions_objects(const struct nl_sessions *sessions) {
    return sessions->objects;
}

size_t nl_sessions_busy(const struct nl_sessions *sessions) {
    return sessions->objects + nl_leaving_count(sessions->leaving);
}

struct nl_session *nl_sessions_find(struct nl_sessions *sessions, const char *agent_id,
                                    uint64_t epoch) {
    struct entry *entry = entry_find(sessions, agent_id);
    struct nl_session *s = NULL;
    if (entry != NULL) {
        DL_FOREACH (entry->list, s) {
            if (nl_session_is_active(s) && nl_session_epoch(s) == epoch) {
                return s;
            }
        }
    }
    return NULL;
}

static bool is_connected_here(struct nl_cluster *cluster, const struct nl_agent *agent) {
    return agent->connection == NL_AGENT_CONNECTED && agent->owner == nl_cluster_id(cluster) &&
           agent->owner_boot == nl_cluster_boot(cluster);
}

// Looks only at the agents that have changed: a walk over a large fleet takes tens of milliseconds,
// and clients poll the status.
uint32_t nl_sessions_tasks_active(struct nl_sessions *sessions) {
    struct nl_cluster *cluster = sessions->server->cluster;
    while (sessions->stale != NULL) {
        struct entry *entry = sessions->stale;
        const struct nl_agent *agent = nl_state_agent(nl_cluster_state(cluster), entry->agent_id);
        bool here = agent != NULL && is_connected_here(cluster, agent);
        set_tasks(sessions, entry, here ? agent->tasks_active : 0);
    }
    return sessions->tasks_active;
}

uint32_t nl_sessions_untracked(struct nl_sessions *sessions, nl_untracked_cb each, void *user) {
    uint32_t sum = 0;
    for (struct nl_session *s = sessions->attention.first; sessions->found_untracked && s != NULL;
         s = s->attention_next) {
        sum += nl_session_is_active(s) ? nl_session_core_untracked(s->core, each, user) : 0;
    }
    return sum;
}

struct search {
    const char *task_id;
    bool found;
};

static void match_untracked(void *user, const char *task_id, const char *agent_id) {
    struct search *search = user;
    (void)agent_id;
    search->found = search->found || strcmp(task_id, search->task_id) == 0;
}

bool nl_sessions_stop_untracked(struct nl_sessions *sessions, const char *task_id) {
    struct search search = {.task_id = task_id};
    nl_sessions_untracked(sessions, match_untracked, &search);
    for (struct nl_session *s = sessions->attention.first; search.found && s != NULL;
         s = s->attention_next) {
        nl_session_post(s, &(struct nl_session_event){.kind = NL_SESSION_EV_STOP_UNTRACKED,
                                                      .task_id = task_id});
    }
    return search.found;
}

// ---- effects ---------------------------------------------------------------

static void tell(struct entry *entry, const struct nl_session_event *event) {
    struct nl_session *s;
    DL_FOREACH (entry->list, s) {
        if (!s->standby || event->task == NULL) {
            nl_session_post(s, event);
        }
    }
}

static bool has_stream_of(const struct entry *entry, uint64_t epoch) {
    struct nl_session *s;
    DL_FOREACH (entry->list, s) {
        enum nl_session_state state = nl_session_core_state(s->core);
        if (state == NL_SESSION_REGISTERING || nl_session_epoch(s) == epoch) {
            return true;
        }
    }
    return false;
}

// The state says that the agent is connected here, but there is no such stream: a registration
// whose stream ended meanwhile, or whose outcome was given up.
static void check_orphan(struct nl_sessions *sessions, const struct nl_agent *agent) {
    struct nl_cluster *cluster = sessions->server->cluster;
    if (cluster == NULL || !is_connected_here(cluster, agent)) {
        return;
    }
    const struct entry *entry = entry_find(sessions, agent->id);
    if (entry == NULL || !has_stream_of(entry, agent->epoch)) {
        nl_leaving_add(sessions->leaving, agent->id, agent->epoch, "no stream of this agent");
    }
}

void nl_sessions_left(struct nl_sessions *sessions, struct nl_session *session) {
    struct nl_cluster *cluster = sessions->server->cluster;
    sessions->streams -= !session->standby;
    if (cluster == NULL) {
        return;
    }
    if (nl_session_epoch(session) != 0) {
        nl_leaving_add(sessions->leaving, session->agent_id, nl_session_epoch(session),
                       nl_session_core_why(session->core));
    }
    // While it registered, the registration of a stream that is gone could pass for its own.
    const struct nl_agent *agent = nl_state_agent(nl_cluster_state(cluster), session->agent_id);
    if (agent != NULL) {
        check_orphan(sessions, agent);
    }
}

static void on_task(struct nl_sessions *sessions, const struct nl_task *task,
                    enum nl_session_event_kind kind) {
    struct entry *entry = mark_stale(sessions, entry_find(sessions, task->spec->agent_id));
    if (entry != NULL) {
        tell(entry, &(struct nl_session_event){.kind = kind, .task = task});
    }
}

static void on_run(struct nl_sessions *sessions, const struct nl_effect *effect) {
    // Each task of a cancelled run changes the run again when it ends.
    if (effect->run->state != NL_RUN_CANCELLED || !sessions->found_untracked ||
        effect->command->body_case == NODELINK__V1__COMMAND__BODY_TASK_FINISH) {
        return;
    }
    for (struct nl_session *s = sessions->attention.first; s != NULL; s = s->attention_next) {
        if (nl_session_is_active(s) && nl_session_core_untracked(s->core, NULL, NULL) > 0) {
            nl_session_post(s, &(struct nl_session_event){.kind = NL_SESSION_EV_RUN_CANCELLED});
        }
    }
}

void nl_sessions_on_effect(struct nl_sessions *sessions, const struct nl_effect *effect) {
    struct entry *entry = NULL;
    switch (effect->kind) {
        case NL_EFFECT_TASK:
            on_task(sessions, effect->task, NL_SESSION_EV_TASK);
            return;
        case NL_EFFECT_TASK_PRUNED:
            on_task(sessions, effect->task, NL_SESSION_EV_PRUNED);
            return;
        case NL_EFFECT_AGENT:
            entry = mark_stale(sessions, entry_find(sessions, effect->agent->id));
            if (entry != NULL) {
                tell(entry, &(struct nl_session_event){.kind = NL_SESSION_EV_AGENT});
            }
            check_orphan(sessions, effect->agent);
            return;
        case NL_EFFECT_RUN:
            on_run(sessions, effect);
            return;
        case NL_EFFECT_NODE:
        case NL_EFFECT_OUTCOME:
            return;
    }
}

void nl_sessions_on_restored(struct nl_sessions *sessions) {
    struct entry *entry, *tmp;
    HASH_ITER (hh, sessions->entries, entry, tmp) {
        tell(mark_stale(sessions, entry),
             &(struct nl_session_event){.kind = NL_SESSION_EV_RESTORED});
    }
    if (sessions->server->cluster == NULL) {
        return;
    }
    const struct nl_state *state = nl_cluster_state(sessions->server->cluster);
    const struct nl_agent *agent = nl_state_agent_next(state, NULL);
    for (; agent != NULL; agent = nl_state_agent_next(state, agent->id)) {
        check_orphan(sessions, agent);
    }
}

// ---- all of them -----------------------------------------------------------

static void tell_all(struct nl_sessions *sessions, const struct nl_session_event *event) {
    struct nl_session *s;
    DL_FOREACH2(sessions->all, s, all_next) {
        nl_session_post(s, event);
    }
}

struct nl_session *nl_sessions_first(const struct nl_sessions *sessions) {
    return sessions->all;
}

void nl_sessions_drain(struct nl_sessions *sessions, const char *text, uint64_t grace_ms) {
    tell_all(sessions, &(struct nl_session_event){
                           .kind = NL_SESSION_EV_DRAIN, .text = text, .grace_ms = grace_ms});
}

void nl_sessions_ask_to_leave(struct nl_sessions *sessions) {
    tell_all(sessions, &(struct nl_session_event){.kind = NL_SESSION_EV_MOVE});
}

void nl_sessions_members(struct nl_sessions *sessions) {
    const struct nl_addresses *addresses = &sessions->server->addresses;
    tell_all(sessions, &(struct nl_session_event){.kind = NL_SESSION_EV_SERVERS,
                                                  .servers = (const char *const *)addresses->list,
                                                  .n_servers = addresses->count});
}

void nl_sessions_end(struct nl_sessions *sessions, enum nl_rpc_code code, const char *text) {
    tell_all(sessions,
             &(struct nl_session_event){.kind = NL_SESSION_EV_CLOSE, .code = code, .text = text});
}

// ---- new streams -----------------------------------------------------------

static void refuse(struct nl_server *server, struct nl_rpc_call *call, enum nl_rejection why,
                   enum nl_rpc_code code, const char *text) {
    server->figures.connection_failures++;
    nl_figures_reject(&server->figures, why);
    nl_rpc_call_finish(call, code, text);
}

static bool room_for(struct nl_server *server, struct nl_rpc_call *call, const char *agent_id) {
    struct nl_sessions *sessions = server->sessions;
    const struct entry *entry = entry_find(sessions, agent_id);
    uint64_t max = nl_capacity_of(server->settings).agents;
    if (sessions->streams >= max) {
        char text[160];
        snprintf(text, sizeof text,
                 "this node has reached its limit of agents: %" PRIu64 " (%s); try another", max,
                 max < server->settings->agents_max
                     ? "its limit on open files is too low for agents-max"
                     : "agents-max");
        nl_auth_note_refusal(server, call, NL_REFUSED_NODE_FULL);
        refuse(server, call, NL_REJECT_AGENTS_MAX, NL_RPC_RESOURCE_EXHAUSTED, text);
        return false;
    }
    struct nl_limited limited;
    if (!nl_rate_limits_agent(server, NL_LIMIT_CONNECTIONS, agent_id, &limited)) {
        server->figures.connection_failures++;
        nl_rpc_call_set_retry(call, limited.retry_ms);
        nl_rpc_call_finish(call, NL_RPC_RESOURCE_EXHAUSTED, limited.text);
        return false;
    }
    if (entry != NULL && entry->count >= STREAMS_PER_AGENT_MAX) {
        char text[80];
        snprintf(text, sizeof text,
                 "too many streams of this agent at once (at most %d); try again",
                 STREAMS_PER_AGENT_MAX);
        refuse(server, call, NL_REJECT_AGENTS_MAX, NL_RPC_RESOURCE_EXHAUSTED, text);
        return false;
    }
    return true;
}

void nl_sessions_serve(struct nl_rpc_call *call, void *user) {
    struct nl_server *server = user;
    const char *agent_id = nl_rpc_call_metadata(call, NL_METADATA_AGENT_ID);
    const char *token = nl_rpc_call_metadata(call, NL_METADATA_AGENT_TOKEN);
    const char *protocol = nl_rpc_call_metadata(call, NL_METADATA_PROTOCOL);
    if (agent_id == NULL || token == NULL || strlen(token) > TOKEN_LEN_MAX) {
        nl_auth_agent_failed(server->auth, call, agent_id != NULL ? agent_id : "",
                             "no agent-id or no agent-token: not sent, or a proxy dropped it");
        nl_auth_note_refusal(server, call, NL_REFUSED_NO_TOKEN);
        refuse(server, call, NL_REJECT_AGENT_TOKEN, NL_RPC_UNAUTHENTICATED,
               "metadata agent-id and agent-token are needed; a proxy on the way may drop them");
        return;
    }
    if (!nl_text_id_ok(agent_id)) {
        refuse(server, call, NL_REJECT_INVALID, NL_RPC_INVALID_ARGUMENT,
               "agent_id is not a valid id");
        return;
    }
    uint8_t hash[NL_SHA256_LEN];
    nl_sha256_of(token, strlen(token), hash);
    if (!room_for(server, call, agent_id)) {
        return;
    }
    nl_session_start(server, call, agent_id, hash, protocol != NULL && strcmp(protocol, "1") == 0);
}
