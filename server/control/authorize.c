// The permission that a request needs is read from its message, never from the method name alone.
//
// A node may lag behind the others, so it catches up before it decides about an unknown token, task
// or agent. A node that has just started also catches up before it admits a change or denies a
// permission. Internal calls do not wait for that.
//
// Below the oldest supported feature version, only the methods that complete an upgrade are served.
#include "server/control/authorize.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"
#include "common/base/text.h"
#include "common/proto/names.h"
#include "server/auth/auth.h"
#include "server/base/feature_version.h"
#include "server/control/audit_calls.h"
#include "server/control/input.h"
#include "server/control/upload.h"
#include "server/node/forward.h"

// The permission that the caller needs. If `verb` is NULL, authentication is enough, and the method
// itself checks each object that it changes or returns.
struct demand {
    const char *verb, *agent_id, *task_id;
    const char *what;  // what is administered, for the audit log; or NULL
};
typedef void (*demand_fn)(const void *request, struct demand *ret);

static void anybody(const void *request, struct demand *ret) {
    (void)request;
    (void)ret;
}

static void admin(const void *request, struct demand *ret) {
    const ProtobufCMessage *message = request;
    const ProtobufCFieldDescriptor *agent =
        protobuf_c_message_descriptor_get_field_by_name(message->descriptor, "agent_id");
    ret->verb = "admin";
    if (agent != NULL) {
        memcpy(&ret->agent_id, (const char *)request + agent->offset, sizeof ret->agent_id);
        ret->agent_id = ret->agent_id[0] != '\0' ? ret->agent_id : NULL;
    }
}

static void of_change(const void *request, struct demand *ret) {
    const Nodelink__V1__ChangeAccessRequest *change = request;
    ret->verb = "admin";
    ret->what = change->set_user != NULL         ? change->set_user->name
                : change->set_role != NULL       ? change->set_role->name
                : change->set_mapping != NULL    ? change->set_mapping->group
                : change->link_user != NULL      ? change->link_user->user
                : change->remove_user[0] != '\0' ? change->remove_user
                : change->remove_role[0] != '\0' ? change->remove_role
                                                 : change->revoke_token;
}

static void of_node(const void *request, struct demand *ret) {
    ret->verb = "admin";
    ret->what = ((const Nodelink__V1__ChangeNodeRequest *)request)->node;
}

static void of_new_token(const void *request, struct demand *ret) {
    ret->verb = "admin";
    ret->what = ((const Nodelink__V1__CreateUserTokenRequest *)request)->user;
}

static void of_invitation(const void *request, struct demand *ret) {
    ret->verb = "admin";
    ret->what = ((const Nodelink__V1__CreateInvitationRequest *)request)->user;
}

static void of_job(const void *request, struct demand *ret) {
    const Nodelink__V1__JobSet *job = ((const Nodelink__V1__SetJobRequest *)request)->job;
    ret->verb = "admin";
    ret->what = job != NULL ? job->name : NULL;
}

static void of_group(const void *request, struct demand *ret) {
    const Nodelink__V1__GroupSet *group = ((const Nodelink__V1__SetGroupRequest *)request)->group;
    ret->verb = "admin";
    ret->what = group != NULL ? group->name : NULL;
}

static void of_submit(const void *request, struct demand *ret) {
    const Nodelink__V1__TaskSpec *spec = ((const Nodelink__V1__SubmitTaskRequest *)request)->spec;
    ret->agent_id = spec != NULL ? spec->agent_id : NULL;
}

static void of_get_task(const void *request, struct demand *ret) {
    ret->verb = "view";
    ret->task_id = ((const Nodelink__V1__GetTaskRequest *)request)->task_id;
}

static void of_cancel(const void *request, struct demand *ret) {
    ret->verb = "cancel";
    ret->task_id = ((const Nodelink__V1__CancelTaskRequest *)request)->task_id;
}

static void of_watch(const void *request, struct demand *ret) {
    const Nodelink__V1__WatchTaskRequest *watch = request;
    ret->verb = watch->output ? "output" : "view";
    ret->task_id = watch->task_id;
}

static void of_get_agent(const void *request, struct demand *ret) {
    ret->verb = "view";
    ret->agent_id = ((const Nodelink__V1__GetAgentRequest *)request)->agent_id;
}

// ---- decisions ---------------------------------------------------------------

void nl_authorize_note(struct nl_server *server, const struct nl_rpc_call *call,
                       const struct nl_who *who, const struct nl_wish *wish, const char *role,
                       const char *why) {
    bool own = wish->task != NULL && nl_access_owns(nl_cluster_state(server->cluster), who, wish);
    bool looks = strcmp(wish->verb, "view") == 0 || (own && strcmp(wish->verb, "output") == 0);
    if (who->kind != NL_WHO_NODE && (!looks || why != NULL)) {
        nl_audit_call_decided(server, call, who, wish, role, why);
    }
}

bool nl_authorize(struct nl_server *server, struct nl_rpc_call *call, const struct nl_who *who,
                  const struct nl_wish *wish) {
    char why[NL_ACCESS_WHY];
    const char *role;
    if (nl_access_allows(nl_cluster_state(server->cluster), who, wish, &role, why)) {
        nl_authorize_note(server, call, who, wish, role, NULL);
        return true;
    }
    nl_authorize_note(server, call, who, wish, NULL, why);
    nl_figures_reject(&server->figures, NL_REJECT_DENIED);
    nl_control_fail(call, NL_RPC_PERMISSION_DENIED, "%s", why);
    return false;
}

bool nl_authorize_stream(const struct nl_server *server, const struct nl_rpc_call *call,
                         const struct nl_wish *wish) {
    struct nl_who who;
    nl_auth_caller(server, call, &who);
    return who.kind > NL_WHO_UNSURE &&
           (server->cluster == NULL ||
            nl_access_allows(nl_cluster_state(server->cluster), &who, wish, NULL, NULL));
}

// ---- incoming calls ----------------------------------------------------------

struct knock {
    struct nl_server *server;
    enum nl_limit limit;
    struct nl_rpc_call *call;   // a reference, held while the call waits
    ProtobufCMessage *message;  // owned; NULL for a stream
    demand_fn demand;
    void (*request)(struct nl_control_op *op);
    void (*stream)(struct nl_rpc_call *call, void *user);
    bool closed;
};

static void refuse_call(const struct knock *k, enum nl_rpc_code code, const char *text) {
    nl_control_fail(k->call, code, "%s", text);
    nl_rpc_message_free(k->message);
}

static void invoke_method(const struct knock *k) {
    if (k->stream != NULL) {
        k->stream(k->call, k->server);
        return;
    }
    struct nl_control_op *op = nl_control_op_new(k->server, k->call, k->message);
    if (op != NULL) {
        k->request(op);
    }
}

// The client sends this before a change, such as a cancel, which no limit may delay. It needs no
// quorum and never waits, so it costs as little as its refusal.
static bool is_version_check(const ProtobufCMessage *message) {
    if (message == nullptr || message->descriptor != &nodelink__v1__who_am_irequest__descriptor) {
        return false;
    }
    const Nodelink__V1__WhoAmIRequest *request = (const void *)message;
    return request->read != nullptr && request->read->stale && request->read->min_index == 0 &&
           request->verb[0] == '\0';
}

// Admits the call unless it exceeds a rate limit. `agent_id`: the agent concerned, or NULL.
static void admit_unless_limited(const struct knock *k, const struct nl_who *who,
                                 const char *agent_id) {
    struct nl_limited limited;
    // An HTTP request for a list counts once, however many pages the node reads for it.
    bool continues = nl_rpc_call_is_local(k->call) &&
                     nl_rpc_call_metadata(k->call, NL_METADATA_CONTINUES) != NULL;
    if (k->limit == NL_LIMIT_NONE || continues || is_version_check(k->message) ||
        nl_rate_limits_allow(k->server, k->limit, who, NULL, agent_id, &limited)) {
        invoke_method(k);
        return;
    }
    nl_rpc_call_set_retry(k->call, limited.retry_ms);
    refuse_call(k, NL_RPC_RESOURCE_EXHAUSTED, limited.text);
}

// Whether this node already knows the task and agent that the request names.
static bool knows_named_objects(const struct nl_state *state, const struct demand *demand) {
    return (demand->task_id == NULL || nl_state_task(state, demand->task_id) != NULL) &&
           (demand->agent_id == NULL || nl_state_agent(state, demand->agent_id) != NULL);
}

// Handles a request for a task or agent that does not exist. A caller who has the permission on all
// agents is admitted, and gets the method's own error. A caller who has it on no agent is denied.
// Other callers get NOT_FOUND here, because an object that they may not access could be created
// before the method looks it up.
static void handle_missing_object(const struct knock *k, const struct nl_who *who,
                                  const struct demand *demand) {
    static const Nodelink__V1__TaskSpec NOBODYS = NODELINK__V1__TASK_SPEC__INIT;
    const struct nl_wish everywhere = {
        .verb = demand->verb, .agent = "", .about = demand->task_id != NULL ? &NOBODYS : NULL};
    const struct nl_wish wish = {.verb = demand->verb, .agent = demand->agent_id};
    const struct nl_wish somewhere = {.verb = demand->verb};
    const char *role;
    if (nl_access_allows(nl_cluster_state(k->server->cluster), who, &everywhere, &role, NULL)) {
        nl_authorize_note(k->server, k->call, who, &wish, role, NULL);
        admit_unless_limited(k, who, NULL);
    } else if (!nl_authorize(k->server, k->call, who, &somewhere)) {
        nl_rpc_message_free(k->message);
    } else if (demand->task_id != NULL) {
        refuse_call(k, NL_RPC_NOT_FOUND,
                    "no such task (never submitted, pruned after its retention time, or lost in a "
                    "restore)");
    } else {
        refuse_call(k, NL_RPC_NOT_FOUND, "this agent is not known");
    }
}

static bool method_starts_with(const struct nl_rpc_call *call, const char *const *prefixes) {
    const char *method = basename(nl_rpc_call_method(call));
    while (*prefixes != nullptr && strncmp(method, *prefixes, strlen(*prefixes)) != 0) {
        prefixes++;
    }
    return *prefixes != nullptr;
}

// These methods either catch up by themselves, or are meant to work without a leader.
static bool works_before_catch_up(const struct nl_rpc_call *call) {
    static const char *const PREFIXES[] = {"Get",     "List",      "Watch",
                                           "WhoAmI",  "ReadAudit", "SetLogLevels",
                                           "Certify", "Backup",    nullptr};
    return method_starts_with(call, PREFIXES);
}

// Whether the state's feature version is too old for the call. An operator needs the listed methods
// to find the cause, to take a backup, and to remove a node that does not return.
static bool needs_upgrade(const struct knock *k) {
    static const char *const EXEMPT[] = {"GetStatus", "GetMetrics",   "WhoAmI",
                                         "ReadAudit", "SetLogLevels", "Certify",
                                         "Backup",    "ChangeNode",   nullptr};
    return !nl_state_is_supported(nl_cluster_state(k->server->cluster)) &&
           !method_starts_with(k->call, EXEMPT);
}

static void refuse_until_upgraded(const struct knock *k) {
    char text[NL_UPGRADE_REFUSAL_SIZE];
    nl_figures_reject(&k->server->figures, NL_REJECT_NOT_READY);
    refuse_call(k, NL_RPC_FAILED_PRECONDITION,
                nl_feature_version_refusal(k->server->cluster, text));
}

// Whether the call could get a wrong answer, because this node has not replayed its log yet.
static bool needs_whole_log(const struct knock *k, const struct nl_who *who,
                            const struct nl_wish *wish) {
    const struct nl_cluster *cluster = k->server->cluster;
    return !nl_cluster_has_caught_up(cluster) &&
           (!works_before_catch_up(k->call) ||
            (wish->verb != NULL &&
             !nl_access_allows(nl_cluster_state(cluster), who, wish, NULL, NULL)));
}

// Admits or refuses the call. Returns false if this node must first catch up with the leader.
// `sure` means that it has just done so.
static bool try_authorize_call(const struct knock *k, bool sure) {
    struct demand demand = {0};
    struct nl_who who;
    nl_auth_caller(k->server, k->call, &who);
    if (who.kind == NL_WHO_NODE && !needs_upgrade(k)) {
        invoke_method(k);
        return true;
    }
    const struct nl_state *state = nl_cluster_state(k->server->cluster);
    k->demand(k->message, &demand);
    // An admin token is valid for every object, whether it exists or not.
    bool known = who.kind == NL_WHO_SETTINGS ||
                 (who.kind == NL_WHO_USER && knows_named_objects(state, &demand));
    const struct nl_task *task =
        demand.task_id != NULL ? nl_state_task(state, demand.task_id) : NULL;
    struct nl_wish wish = {.verb = demand.verb,
                           .agent = task != NULL ? task->spec->agent_id : demand.agent_id,
                           .task = task,
                           .what = demand.what};
    if (!sure && (!known || needs_upgrade(k) || needs_whole_log(k, &who, &wish))) {
        return false;
    }
    if (who.kind < NL_WHO_NODE) {
        refuse_call(k, NL_RPC_UNAUTHENTICATED,
                    nl_auth_client_unknown(k->server, &who, nl_rpc_call_peer(k->call),
                                           nl_rpc_call_method(k->call)));
        return true;
    }
    nl_rpc_call_known(k->call);
    if (needs_upgrade(k)) {
        refuse_until_upgraded(k);
        return true;
    }
    nl_auth_used(k->server, &who);
    nl_audit_call_begin(k->server, k->call, &who, k->message);
    if (!known && demand.verb != NULL) {
        handle_missing_object(k, &who, &demand);
        return true;
    }
    if (demand.verb == NULL || nl_authorize(k->server, k->call, &who, &wish)) {
        admit_unless_limited(k, &who, wish.agent);
    } else {
        nl_rpc_message_free(k->message);
    }
    return true;
}

// ---- waiting -----------------------------------------------------------------

static void resume_call(struct knock *k, int result) {
    static const struct nl_rpc_handler nothing;
    k->server->control->operations--;
    if (k->stream != NULL && !k->closed) {
        nl_rpc_call_set_handler(k->call, &nothing, NULL);
    }
    if (k->closed) {
        nl_rpc_message_free(k->message);
    } else if (result != NL_OK || k->server->cluster == NULL) {
        refuse_call(
            k, NL_RPC_UNAVAILABLE,
            "failed: no quorum: this node could not confirm that it is up to date, so nothing was "
            "done; try again, or try another node");
    } else {
        try_authorize_call(k, true);
        if (k->stream != NULL) {
            nl_rpc_call_resume(k->call);
        }
    }
    nl_rpc_call_unref(k->call);
    free(k);
}

static void on_version_adopted(void *user, int result, struct nl_outcome, uint64_t, uint64_t) {
    resume_call(user, result);
}

static void on_caught_up(void *user, int result, uint64_t, uint64_t) {
    struct knock *k = user;
    struct nl_cluster *cluster = k->server->cluster;
    // The last node has just reported its version, so there is no reason to refuse the call.
    if (result == NL_OK && cluster != nullptr && needs_upgrade(k) &&
        nl_feature_version_is_due(cluster)) {
        result = nl_feature_version_adopt(cluster, nl_control_timeout_ms(k->call),
                                          on_version_adopted, k);
        if (result == NL_OK) {
            return;
        }
    }
    resume_call(k, result);
}

static void discard_message(struct nl_rpc_call *call, void *user, ProtobufCMessage *message) {
    (void)call;
    (void)user;
    nl_rpc_message_free(message);
}

static void on_waiting_call_closed(struct nl_rpc_call *call, void *user,
                                   const struct nl_rpc_status *status) {
    struct knock *k = user;
    (void)call;
    (void)status;
    k->closed = true;
}

static void catch_up_and_retry(const struct knock *knock) {
    static const struct nl_rpc_handler handler = {.on_message = discard_message,
                                                  .on_closed = on_waiting_call_closed};
    struct nl_server *server = knock->server;
    struct knock *k = malloc(sizeof *k);
    if (k == NULL) {
        refuse_call(knock, NL_RPC_RESOURCE_EXHAUSTED, "failed: this node is out of memory");
        return;
    }
    *k = *knock;
    if (nl_cluster_read(server->cluster, nl_control_timeout_ms(k->call), on_caught_up, k) !=
        NL_OK) {
        refuse_call(k, NL_RPC_UNAVAILABLE,
                    "failed: this node is too busy, or stopping; try another");
        free(k);
        return;
    }
    server->control->operations++;
    nl_rpc_call_ref(k->call);
    if (k->stream != NULL) {
        nl_rpc_call_pause(k->call);
        nl_rpc_call_set_handler(k->call, &handler, k);
    }
}

static void authorize_call(const struct knock *k) {
    if (k->server->incarnation.replaced != NULL) {  // calls from the HTTP API arrive here directly
        nl_control_fail(k->call, NL_RPC_UNAVAILABLE, "failed: %s", k->server->incarnation.replaced);
        nl_rpc_message_free(k->message);
    } else if (nl_forward_is_wanted(k->server, k->call)) {
        nl_forward_call(k->server->control->forwarder, k->call, k->message,
                        nl_control_timeout_ms(k->call));
    } else if (!try_authorize_call(k, false)) {
        catch_up_and_retry(k);
    }
}

// ---- the table ---------------------------------------------------------------

// Chooses the rate limit by the method name's prefix. Requests that end or change something are not
// limited, because they must succeed especially under overload.
static enum nl_limit rate_limit_for_method(const char *method) {
    static const struct {
        const char *begins;
        enum nl_limit limit;
    } LIMITS[] = {
        {"SubmitTasks", NL_LIMIT_CONNECTIONS},
        {"Submit", NL_LIMIT_SUBMITS},
        {"CreateRun", NL_LIMIT_SUBMITS},
        {"CreateExtendedRun", NL_LIMIT_SUBMITS},
        {"Get", NL_LIMIT_READS},
        {"List", NL_LIMIT_READS},
        {"ApplyChanges", NL_LIMIT_READS},
        {"WhoAmI", NL_LIMIT_READS},
        {"ReadAudit", NL_LIMIT_READS},
        {"Watch", NL_LIMIT_CONNECTIONS},
        {"SendInput", NL_LIMIT_CONNECTIONS},
        {"Upload", NL_LIMIT_CONNECTIONS},
        {"Backup", NL_LIMIT_CONNECTIONS},
    };
    for (size_t i = 0; i < sizeof LIMITS / sizeof LIMITS[0]; i++) {
        if (strncmp(method, LIMITS[i].begins, strlen(LIMITS[i].begins)) == 0) {
            return LIMITS[i].limit;
        }
    }
    return NL_LIMIT_NONE;
}

#define REQUEST(name, kind, serve, asks)                                                        \
    static void enter_##name(struct nl_rpc_call *call, void *user, ProtobufCMessage *message) { \
        static enum nl_limit limit = NL_LIMIT_KINDS;                                            \
        limit = limit == NL_LIMIT_KINDS ? rate_limit_for_method(#name) : limit;                 \
        authorize_call(&(struct knock){user, limit, call, message, asks, serve, NULL, false});  \
    }
#define STREAM(name, serve)                                                                     \
    static void enter_##name(struct nl_rpc_call *call, void *user) {                            \
        authorize_call(&(struct knock){user, rate_limit_for_method(#name), call, NULL, anybody, \
                                       NULL, serve, false});                                    \
    }
NL_CONTROL_METHODS(REQUEST, STREAM)

#define REQUEST_ROW(name, kind, serve, asks) {#name, NL_RPC_##kind, enter_##name, NULL},
#define STREAM_ROW(name, serve) {#name, NL_RPC_BIDI, NULL, enter_##name},
const struct nl_rpc_method nl_control_methods[] = {
    NL_CONTROL_METHODS(REQUEST_ROW, STREAM_ROW){NULL, NL_RPC_UNARY, NULL, NULL}};
