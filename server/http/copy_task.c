#include "server/http/copy_task.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/crypto.h"
#include "common/base/err.h"
#include "common/base/text.h"
#include "common/proto/gap.h"
#include "common/proto/messages.h"
#include "server/http/call.h"
#include "server/node/node_life.h"

enum {
    ERRORS_MAX = 1024,
    ATTEND_AGAIN_MS = 500,
    AWAY_MS = 3000,  // an agent that moves to another node reconnects within this time
    WAIT_MS = 10000,
};

enum phase { LOOKING, READY, SUBMITTING, FOLLOWED };

struct nl_copy_task {
    struct nl_server *server;
    struct nl_http_request *request;  // a reference
    const struct nl_copy_task_events *events;
    void *user;
    char *id, *agent;  // owned
    enum phase phase;
    struct nl_rpc_call *call;  // the current phase's call: a reference; NULL: ended
    // An input call that keeps the task alive by showing that a client is attached. A reference, or
    // NULL.
    struct nl_rpc_call *attending;
    uv_timer_t again;  // reopens `attending` after the agent has moved
    bool attend, existed, offline;
    bool submitted;     // the cluster has accepted the task
    bool left, cancel;  // nl_copy_task_leave was called during the submission
    uint64_t taken;     // output bytes consumed
    char errors[ERRORS_MAX];
    size_t n_errors;
};

const char *nl_copy_task_id(const struct nl_copy_task *c) {
    return c->id;
}

bool nl_copy_task_existed(const struct nl_copy_task *c) {
    return c->existed;
}

const struct nl_task *nl_copy_task_record(const struct nl_copy_task *c) {
    struct nl_cluster *cluster = c->server->cluster;
    return cluster != NULL ? nl_state_task(nl_cluster_state(cluster), c->id) : NULL;
}

// ---- ending the task -------------------------------------------------------

static int ignore_message(void *user, const ProtobufCMessage *message) {
    (void)user;
    (void)message;
    return NL_OK;
}

static void on_cancelled(void *user, const struct nl_rpc_status *status) {
    struct nl_rpc_call **call = user;
    (void)status;
    nl_rpc_call_unref(*call);
    free(call);
}

static int start_call(struct nl_server *server, const char *method, const ProtobufCMessage *message,
                      const struct nl_rpc_local_events *events, void *user,
                      struct nl_rpc_call **ret) {
    struct nl_rpc_local_options options = {
        .service = server->control_service, .method = method, .peer = "http"};
    ProtobufCMessage *copy = nl_message_clone(message);
    return copy != NULL ? nl_rpc_local_start(server->rpc, &options, copy, events, user, ret)
                        : NL_ENOMEM;
}

// Cancels the task. If the cancel fails, the task still ends after it has had no attached client
// for a while.
static void cancel_task(struct nl_server *server, const char *id) {
    static const struct nl_rpc_local_events events = {ignore_message, on_cancelled};
    Nodelink__V1__CancelTaskRequest m = NODELINK__V1__CANCEL_TASK_REQUEST__INIT;
    struct nl_rpc_call **call = calloc(1, sizeof *call);
    m.task_id = nl_message_text(id);
    m.reason = nl_message_text("its HTTP client stopped the transfer");
    if (call != NULL && (server->cluster == NULL ||
                         start_call(server, "CancelTask", &m.base, &events, call, call) != NL_OK)) {
        free(call);
    }
}

static void on_timer_closed(uv_handle_t *handle) {
    struct nl_copy_task *c = handle->data;
    free(c->id);
    free(c->agent);
    free(c);
}

static void destroy_copy_task(struct nl_copy_task *c) {
    if (c->cancel && c->submitted) {
        cancel_task(c->server, c->id);
    }
    nl_http_request_unref(c->request);
    uv_close((uv_handle_t *)&c->again, on_timer_closed);
}

void nl_copy_task_leave(struct nl_copy_task *c, bool cancel) {
    if (c == NULL) {
        return;
    }
    c->left = true;
    c->cancel = cancel;
    uv_timer_stop(&c->again);
    nl_http_cancel_call(&c->attending);
    // Free the object now, unless a submission is pending. That submission may still create a task,
    // which may then have to be cancelled.
    if (c->phase != SUBMITTING || c->call == NULL) {
        nl_http_cancel_call(&c->call);
        destroy_copy_task(c);
    }
}

// ---- attending the task ----------------------------------------------------

static void attach_to_task(struct nl_copy_task *c);

static void on_reattach_timer(uv_timer_t *timer) {
    attach_to_task(timer->data);
}

static void on_detached(void *user, const struct nl_rpc_status *status) {
    struct nl_copy_task *c = user;
    nl_rpc_call_unref(c->attending);
    c->attending = NULL;
    if (status->code != NL_RPC_OK) {  // reattach, unless the task reads no more input (OK)
        uv_timer_start(&c->again, on_reattach_timer, ATTEND_AGAIN_MS, 0);
    }
}

static void attach_to_task(struct nl_copy_task *c) {
    static const struct nl_rpc_local_events events = {ignore_message, on_detached};
    Nodelink__V1__InputRequest m = NODELINK__V1__INPUT_REQUEST__INIT;
    Nodelink__V1__InputOpen open = NODELINK__V1__INPUT_OPEN__INIT;
    open.task_id = c->id;
    open.writer = c->id;  // this is the task's only writer
    open.who = nl_message_text("http");
    m.open = &open;
    if (start_call(c->server, "SendInput", &m.base, &events, c, &c->attending) != NL_OK) {
        uv_timer_start(&c->again, on_reattach_timer, ATTEND_AGAIN_MS, 0);
    }
}

// ---- output ----------------------------------------------------------------

static void collect_stderr(struct nl_copy_task *c, const ProtobufCBinaryData *bytes) {
    size_t room = sizeof c->errors - 1 - c->n_errors;
    size_t n = bytes->len < room ? bytes->len : room;
    if (n > 0) {
        memcpy(c->errors + c->n_errors, bytes->data, n);
        c->n_errors += n;
    }
}

static void report_end(struct nl_copy_task *c, enum nl_rpc_code code, const char *text) {
    struct nl_rpc_status status = {code, text};
    nl_text_utf8_mend(c->errors);
    for (size_t n = strlen(c->errors); n > 0 && c->errors[n - 1] == '\n'; n--) {
        c->errors[n - 1] = '\0';
    }
    c->events->on_end(c->user, &status);
}

static int on_watch_event(void *user, const ProtobufCMessage *message) {
    struct nl_copy_task *c = user;
    const Nodelink__V1__WatchTaskEvent *event = (const void *)message;
    const ProtobufCBinaryData *bytes = &event->stdout;
    collect_stderr(c, &event->stderr);
    if (event->gap != NULL &&
        (event->gap->stdout_to > event->gap->stdout_from || nl_gap_is_rest(event->gap))) {
        nl_http_cancel_call(&c->call);
        report_end(c, NL_RPC_DATA_LOSS, event->gap->reason);
        return NL_ECLOSED;
    }
    if (bytes->len == 0 || event->stdout_offset + bytes->len < c->taken) {
        return NL_OK;
    }
    size_t skip = (size_t)(c->taken - event->stdout_offset), taken = 0;
    int rv = c->events->on_output(c->user, bytes->data + skip, bytes->len - skip, &taken);
    c->taken += taken;
    return c->left ? NL_ECLOSED : rv;
}

static void on_watch_end(void *user, const struct nl_rpc_status *status) {
    struct nl_copy_task *c = user;
    nl_rpc_call_unref(c->call);
    c->call = NULL;
    report_end(c, status->code, status->message);
}

void nl_copy_task_writable(struct nl_copy_task *c) {
    if (c->call != NULL) {
        nl_rpc_local_writable(c->call);
    }
}

// ---- submit ----------------------------------------------------------------

// Starts watching the task. This node has applied the submission, so the task is in its state.
static void watch_task(struct nl_copy_task *c) {
    static const struct nl_rpc_local_events events = {on_watch_event, on_watch_end};
    Nodelink__V1__WatchTaskRequest m = NODELINK__V1__WATCH_TASK_REQUEST__INIT;
    m.task_id = c->id;
    Nodelink__V1__OutputAck ack = NODELINK__V1__OUTPUT_ACK__INIT;
    m.ack = &ack;
    m.output = true;
    m.stale = true;
    c->phase = FOLLOWED;
    if (c->attend) {
        attach_to_task(c);
    }
    if (start_call(c->server, "WatchTask", &m.base, &events, c, &c->call) != NL_OK) {
        report_end(c, NL_RPC_RESOURCE_EXHAUSTED, "failed: this node is out of memory");
    }
}

static int on_submitted(void *user, const ProtobufCMessage *message) {
    struct nl_copy_task *c = user;
    const Nodelink__V1__SubmitTaskReply *reply = (const void *)message;
    c->submitted = true;
    c->existed = reply->existed;
    return NL_OK;
}

static void on_submit_end(void *user, const struct nl_rpc_status *status) {
    struct nl_copy_task *c = user;
    nl_rpc_call_unref(c->call);
    c->call = NULL;
    if (c->left) {
        destroy_copy_task(c);
    } else if (status->code == NL_RPC_OK) {
        watch_task(c);
    } else {
        report_end(c, status->code, status->message);
    }
}

void nl_copy_task_submit(struct nl_copy_task *c, const Nodelink__V1__TaskSpec *spec,
                         bool attend_it) {
    static const struct nl_rpc_local_events events = {on_submitted, on_submit_end};
    Nodelink__V1__SubmitTaskRequest m = NODELINK__V1__SUBMIT_TASK_REQUEST__INIT;
    Nodelink__V1__TaskSpec copy = *spec;
    copy.agent_id = c->agent;
    copy.input = true;
    copy.wait_for_agent_ms = WAIT_MS;
    m.task_id = c->id;
    m.spec = &copy;
    c->attend = attend_it;
    c->phase = SUBMITTING;
    if (nl_http_start(c->request, c->server, "SubmitTask", &m.base, &events, c, &c->call) !=
        NL_OK) {
        report_end(c, NL_RPC_RESOURCE_EXHAUSTED, "failed: this node is out of memory");
    }
}

// ---- its agent -------------------------------------------------------------

static int on_agent_reply(void *user, const ProtobufCMessage *message) {
    struct nl_copy_task *c = user;
    const Nodelink__V1__Agent *agent =
        ((const Nodelink__V1__GetAgentReply *)(const void *)message)->agent;
    bool never = agent->disconnected_ms == 0;
    c->offline = agent->connection != NODELINK__V1__AGENT_CONNECTION__AGENT_CONNECTED &&
                 (never || agent->away_ms >= AWAY_MS);
    return NL_OK;
}

static bool is_agent_unreachable(const struct nl_copy_task *c, char why[NL_REACH_TEXT]) {
    struct nl_cluster *cluster = c->server->cluster;
    const struct nl_agent *agent =
        cluster != NULL ? nl_state_agent(nl_cluster_state(cluster), c->agent) : NULL;
    return agent != NULL &&
           nl_reach_is_blocked(nl_node_life_reach(c->server->life), agent->owner, agent->id, why);
}

// Checks the result of the agent lookup, so that the request fails before the client uploads
// gigabytes or waits for an unavailable agent. The task submission checks the agent again.
static void on_agent_lookup_end(void *user, const struct nl_rpc_status *status) {
    struct nl_copy_task *c = user;
    char why[NL_REACH_TEXT], text[NL_REACH_TEXT + 32];
    nl_rpc_call_unref(c->call);
    c->call = NULL;
    c->phase = READY;
    if (status->code != NL_RPC_OK) {
        report_end(c, status->code, status->message);
    } else if (c->offline && nl_copy_task_record(c) == NULL) {
        snprintf(text, sizeof text, "agent %s is offline; nothing was stored", c->agent);
        report_end(c, NL_RPC_FAILED_PRECONDITION, text);
    } else if (nl_copy_task_record(c) == NULL && is_agent_unreachable(c, why)) {
        nl_text_format(text, sizeof text, "failed: %s; nothing was copied", why);
        report_end(c, NL_RPC_UNAVAILABLE, text);
    } else {
        c->events->on_ready(c->user);
    }
}

int nl_copy_task_new(struct nl_server *server, struct nl_http_request *request, const char *agent,
                     const char *id, const struct nl_copy_task_events *events, void *user,
                     struct nl_copy_task **ret) {
    static const struct nl_rpc_local_events look_events = {on_agent_reply, on_agent_lookup_end};
    Nodelink__V1__GetAgentRequest m = NODELINK__V1__GET_AGENT_REQUEST__INIT;
    char made[27];
    nl_random_id(made);
    struct nl_copy_task *c = calloc(1, sizeof *c);
    if (c == NULL) {
        return NL_ENOMEM;
    }
    *c =
        (struct nl_copy_task){.server = server, .request = request, .events = events, .user = user};
    nl_http_request_ref(request);
    uv_timer_init(server->loop, &c->again);
    c->again.data = c;
    c->id = strdup(id != NULL ? id : made);
    c->agent = m.agent_id = strdup(agent);
    *ret = c;
    if (c->id == NULL || c->agent == NULL ||
        nl_http_start(request, server, "GetAgent", &m.base, &look_events, c, &c->call) != NL_OK) {
        *ret = NULL;
        destroy_copy_task(c);
        return NL_ENOMEM;
    }
    return NL_OK;
}

char *nl_copy_task_command(const char *builtin, char *const *argv, size_t n) {
    char *words = nl_text_shell_join(argv, n), *text = NULL;
    if (words != NULL && asprintf(&text, "(%s) %s", builtin, words) < 0) {
        text = NULL;
    }
    free(words);
    return text;
}

// ---- refusals --------------------------------------------------------------

void nl_copy_task_refuse(const struct nl_copy_task *c, struct nl_http_request *request,
                         enum nl_tree_cause cause, const char *text) {
    static const struct {
        const char *code;
        unsigned status;
    } KINDS[] = {[NL_TREE_CAUSE_OTHER] = {"FAILED_PRECONDITION", 409},
                 [NL_TREE_CAUSE_NOT_FOUND] = {"NOT_FOUND", 404},
                 [NL_TREE_CAUSE_DENIED] = {"PERMISSION_DENIED", 403},
                 [NL_TREE_CAUSE_NO_SPACE] = {"RESOURCE_EXHAUSTED", 507}};
    nl_http_fail(request, KINDS[cause].status, KINDS[cause].code, "", "%s: %s", c->agent, text);
}

// Returns why the task did not succeed. *ret_unknown: it may have succeeded after all.
static const char *describe_task_failure(const struct nl_copy_task *c, const struct nl_task *task,
                                         bool *ret_unknown) {
    const Nodelink__V1__TaskResult *result = task->result;
    bool lost = result != NULL && result->kind == NODELINK__V1__TASK_RESULT__KIND__LOST;
    bool was_sent = task->dispatched_ms != 0 && task->state != NL_TASK_CANCELLED;
    *ret_unknown = lost || (result == NULL && was_sent);
    return *c->errors != '\0' ? c->errors : task->reason != NULL ? task->reason : "it ended";
}

bool nl_copy_task_succeeded(const struct nl_copy_task *c, struct nl_http_request *request,
                            const struct nl_rpc_status *status, enum nl_tree_cause cause) {
    const struct nl_task *task = nl_copy_task_record(c);
    bool unknown = false;
    if (status->code != NL_RPC_OK && c->submitted) {
        nl_http_fail(request, 503, nl_rpc_code_name(status->code),
                     "check the task, or repeat it with the same id", "unknown: task %s: %s", c->id,
                     status->message);
        return false;
    }
    if (status->code != NL_RPC_OK) {
        nl_http_fail_status(request, status);
        return false;
    }
    if (task != NULL && task->state == NL_TASK_COMPLETED) {
        return true;
    }
    const char *reason = task != NULL ? describe_task_failure(c, task, &unknown) : "it was pruned";
    if (unknown || task == NULL) {
        nl_http_fail(request, 500, "INTERNAL", "check the task, or repeat it",
                     "unknown: task %s: %s", c->id, reason);
    } else {
        nl_copy_task_refuse(c, request, cause, reason);
    }
    return false;
}
