// ControlService.SubmitTasks: many submits on a stream, and the ends of these tasks.
//
// Each request is answered with a message of its own, in the order in which they are done. It is
// the same submit, without the cost of a call for each: that is most of what a submit costs a node
// when many are in flight. The end of a task, if it was asked for, follows in a message with all
// the ends that are due then: a watch for each costs several times what the task itself does.
//
// Ends wait (ends_core.h) while a client doesn't read; only one that reads nothing for as long as
// a reader of output may is cut off. What it was not told it may ask for by the ids, on any node.
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <utlist.h>

#include "common/base/clock.h"
#include "common/base/err.h"
#include "common/base/log.h"
#include "common/base/text.h"
#include "server/auth/auth.h"
#include "server/control/control.h"
#include "server/control/records.h"
#include "server/control/submit.h"
#include "server/node/node_life.h"
#include "server/output/ends_core.h"

enum {
    UNDER_WAY_MAX = 1024,  // of one stream; then it is not read until half of them are done
    ENDS_MAX = 32768,      // of one stream
    BATCH_MAX = 64,        // ends in a message
    BEHIND_BYTES_MAX = 256 * 1024,  // not sent yet; then ends wait, so that answers have room
    BEHIND_LOOK_MS = 20,
};

// open -(client half-closes, all answered, all ends told)-> finished; freed when it is closed, its
// timer too, and nothing is under way.
struct nl_submits {
    struct nl_control *control;
    struct nl_rpc_call *call;  // a reference; NULL: closed
    struct nl_who who;         // whose
    uint32_t under_way;
    bool paused, half_closed, finished, timer_closed;
    uint64_t slow_until_ms;  // not read until then: limit-submits
    struct nl_ends ends;
    struct nl_reach_listener on_reach;
    struct nl_defer_item turn;  // ends to look at
    uv_timer_t timer;           // while ends wait for the client
    struct nl_submits *prev, *next;
};

static void free_if_over(struct nl_submits *s) {
    if (s->call == NULL && s->under_way == 0 && s->timer_closed) {
        free(s);
    }
}

static void finish(struct nl_submits *s, enum nl_rpc_code code, const char *text) {
    if (!s->finished) {
        s->finished = true;
        nl_rpc_call_finish(s->call, code, text);
    }
}

static void settle(struct nl_submits *s) {
    if (s->call == NULL) {
        free_if_over(s);
        return;
    }
    if (s->finished) {
        return;
    }
    if (s->half_closed && s->under_way == 0 && s->ends.count == 0) {
        finish(s, NL_RPC_OK, NULL);
    } else if (s->paused && s->under_way <= UNDER_WAY_MAX / 2 && s->slow_until_ms == 0) {
        s->paused = false;
        nl_rpc_call_resume(s->call);
    }
}

// ---- ends ------------------------------------------------------------------

static void wake(struct nl_submits *s) {
    nl_defer_post(&s->control->server->defer, &s->turn);
}

static void on_task_changed(struct nl_topic_listener *listener) {
    struct nl_end *end = NL_CONTAINER(listener, struct nl_end, on_task);
    nl_ends_changed(end);
    wake(NL_CONTAINER(end->ends, struct nl_submits, ends));
}

static void on_reach_changed(struct nl_reach_listener *listener) {
    wake(NL_CONTAINER(listener, struct nl_submits, on_reach));
}

static void forget(struct nl_submits *s, struct nl_end *end) {
    nl_topics_leave(s->control->server->task_topics, &end->on_task);
    nl_ends_remove(end);
}

// NULL: it goes on. The record points into the state.
static Nodelink__V1__TaskEnd *look(const struct nl_state *state, const struct nl_who *who,
                                   struct nl_end *end, Nodelink__V1__TaskEnd *ret,
                                   struct nl_shown_task *shown) {
    const struct nl_task *task = nl_state_task(state, end->id);
    if (task != NULL && !nl_task_is_terminal(task->state)) {
        return NULL;
    }
    nodelink__v1__task_end__init(ret);
    ret->task_id = end->id;
    if (task == NULL) {  // it was there when it was asked for
        ret->code = NL_RPC_NOT_FOUND;
        return ret;
    }
    Nodelink__V1__Task *record = &shown->record;
    nl_shown_task_open(state, who, task, shown);
    record->id = (char *)(uintptr_t) "";  // once is enough
    record->spec = NULL;
    record->earlier = NULL;
    record->late_result = NULL;
    ret->task = record;
    return ret;
}

// One message with what is due. False: there is nothing more to do now.
static bool send_ends(struct nl_submits *s) {
    struct nl_server *server = s->control->server;
    const struct nl_state *state = nl_cluster_state(server->cluster);
    struct nl_shown_task records[BATCH_MAX];
    Nodelink__V1__TaskEnd ends[BATCH_MAX], *list[BATCH_MAX];
    struct nl_end *told[BATCH_MAX];
    size_t n = 0;
    // Those that are in the message stay first in the list until it is sent.
    struct nl_end *end = nl_ends_first(&s->ends), *next;
    for (; end != NULL && n < BATCH_MAX; end = next) {
        next = end->next;
        list[n] = look(state, &s->who, end, &ends[n], &records[n]);
        if (list[n] == NULL) {
            nl_ends_not_yet(end);
        } else {
            told[n++] = end;
        }
    }
    if (n == 0) {
        return false;
    }
    Nodelink__V1__ReplyHeader header;
    Nodelink__V1__TaskEnds message = NODELINK__V1__TASK_ENDS__INIT;
    Nodelink__V1__SubmitTasksReply answer = NODELINK__V1__SUBMIT_TASKS_REPLY__INIT;
    nl_control_header(server, &header);
    message.header = &header;
    message.n_tasks = n;
    message.tasks = list;
    answer.ends = &message;
    bool sent = nl_rpc_call_queued_bytes(s->call) < BEHIND_BYTES_MAX &&
                nl_rpc_call_send(s->call, &answer.base) == NL_OK;
    for (size_t i = 0; i < n; i++) {
        if (ends[i].task != NULL) {
            nl_shown_task_close(&records[i]);
        }
    }
    if (!sent) {
        nl_ends_blocked(&s->ends, nl_clock_mono_ms());
        return false;
    }
    for (size_t i = 0; i < n; i++) {
        forget(s, told[i]);
    }
    nl_ends_sent(&s->ends);
    return true;
}

static void cut_off(struct nl_submits *s) {
    char text[200];
    snprintf(text, sizeof text,
             "unknown: the client read nothing for %" PRIu64
             " ms; repeat the unanswered requests with the same ids",
             s->control->server->settings->reader_timeout_ms);
    nl_log(NL_LOG_WARN, "control", "client cut off", "peer", nl_rpc_call_peer(s->call), NULL);
    finish(s, NL_RPC_RESOURCE_EXHAUSTED, text);
}

// A node without a leader does not learn that tasks have ended. Returns whether the call was ended.
static bool end_if_unserved(struct nl_submits *s) {
    char why[NL_REACH_TEXT], text[NL_REACH_TEXT + 96];
    if (s->ends.count == 0 ||
        !nl_reach_is_cut_off(nl_node_life_reach(s->control->server->life), why)) {
        return false;
    }
    nl_text_format(text, sizeof text,
                   "unknown: %s; repeat unfinished requests with the same ids on another node",
                   why);
    finish(s, NL_RPC_UNAVAILABLE, text);
    return true;
}

static void on_timer(uv_timer_t *timer) {
    wake(timer->data);
}

static void on_turn(struct nl_defer_item *item) {
    struct nl_submits *s = NL_CONTAINER(item, struct nl_submits, turn);
    struct nl_server *server = s->control->server;
    if (s->call == NULL || s->finished || server->cluster == NULL) {
        return;
    }
    while (send_ends(s)) {
    }
    if (end_if_unserved(s)) {
        return;
    }
    if (nl_ends_too_slow(&s->ends, nl_clock_mono_ms(), server->settings->reader_timeout_ms)) {
        cut_off(s);
        return;
    }
    uint64_t now = nl_clock_mono_ms();
    s->slow_until_ms = s->slow_until_ms > now ? s->slow_until_ms : 0;
    if (s->ends.blocked_since_ms != 0) {
        uv_timer_start(&s->timer, on_timer, BEHIND_LOOK_MS, 0);
    } else if (s->slow_until_ms != 0) {
        uv_timer_start(&s->timer, on_timer, s->slow_until_ms - now, 0);
    }
    settle(s);
}

// The task is there. Its end may be there, too.
static void follow(struct nl_submits *s, const char *task_id) {
    struct nl_end *end = NULL;
    if (s->call == NULL || s->finished) {
        return;
    }
    int rv = nl_ends_add(&s->ends, task_id, &end);
    if (rv == NL_OK) {
        end->on_task.changed = on_task_changed;
        rv = nl_topics_listen(s->control->server->task_topics, end->id, &end->on_task);
    }
    if (rv != NL_OK) {
        finish(s, NL_RPC_RESOURCE_EXHAUSTED, "unknown: this node is out of memory; ask again");
        return;
    }
    wake(s);
}

// ---- answers ---------------------------------------------------------------

static void send_answer(struct nl_submits *s, Nodelink__V1__SubmitTasksReply *answer) {
    if (s->call != NULL && nl_rpc_call_send(s->call, &answer->base) == NL_EFULL) {
        finish(s, NL_RPC_RESOURCE_EXHAUSTED,
               "unknown: the client is not reading the replies; repeat the unanswered requests");
    }
}

static void tell(struct nl_submits *s, const char *task_id, enum nl_rpc_code code,
                 const char *text) {
    Nodelink__V1__SubmitTasksReply answer = NODELINK__V1__SUBMIT_TASKS_REPLY__INIT;
    answer.task_id = (char *)(uintptr_t)task_id;
    answer.code = (uint32_t)code;
    answer.error = (char *)(uintptr_t)text;
    send_answer(s, &answer);
}

static void op_answered(struct nl_submits *s) {
    s->under_way--;
    settle(s);
}

static void on_op_failed(struct nl_control_op *op, enum nl_rpc_code code, const char *text) {
    tell(op->user, ((const Nodelink__V1__SubmitTaskRequest *)(const void *)op->request)->task_id,
         code, text);
    op_answered(op->user);
}

// The reply's task_id moves up: once is enough.
static void answer_ok(struct nl_control_op *op, Nodelink__V1__SubmitTaskReply *reply) {
    const Nodelink__V1__SubmitTaskRequest *request = (const void *)op->request;
    Nodelink__V1__SubmitTasksReply answer = NODELINK__V1__SUBMIT_TASKS_REPLY__INIT;
    answer.task_id = request->task_id;
    answer.reply = reply;
    reply->task_id = (char *)(uintptr_t) "";
    send_answer(op->user, &answer);
    if (request->report_end) {
        follow(op->user, request->task_id);
    }
    op_answered(op->user);
}

static void on_submitted(struct nl_control_op *op, struct nl_outcome outcome,
                         Nodelink__V1__ReplyHeader *header) {
    Nodelink__V1__SubmitTaskReply reply;
    if (nl_submit_accepted(op, outcome, header, &reply)) {
        answer_ok(op, &reply);
    }
}

static void on_read(struct nl_control_op *op, Nodelink__V1__ReplyHeader *header) {
    const Nodelink__V1__SubmitTaskRequest *request = (const void *)op->request;
    const struct nl_task *task = nl_state_task(nl_control_state(op), request->task_id);
    if (task == NULL) {
        nl_control_op_tell(
            op, NL_RPC_NOT_FOUND,
            "no task %s (never submitted, pruned after its retention time, or lost in a restore)",
            request->task_id);
        return;
    }
    const struct nl_submits *s = op->user;
    if (!nl_access_shows(nl_control_state(op), &s->who, task->spec->agent_id, task)) {
        nl_control_op_tell(op, NL_RPC_PERMISSION_DENIED,
                           "not allowed: task %s is on an agent that %s may not see",
                           request->task_id, s->who.user);
        return;
    }
    Nodelink__V1__SubmitTaskReply reply = NODELINK__V1__SUBMIT_TASK_REPLY__INIT;
    reply.header = header;
    reply.existed = true;
    reply.created_ms = task->created_ms;
    reply.state = (Nodelink__V1__TaskState)task->state;
    answer_ok(op, &reply);
}

// ---- requests --------------------------------------------------------------

static bool asks_only(const Nodelink__V1__SubmitTaskRequest *request) {
    return request->spec == NULL && request->report_end;
}

static const char *problem_of(const Nodelink__V1__SubmitTaskRequest *request) {
    const char *problem = asks_only(request) ? NULL : nl_submit_spec_problem(request->spec);
    if (problem == NULL && !asks_only(request) && request->spec->job[0] != '\0') {
        problem = "a saved job must be submitted with SubmitTask";
    }
    if (problem == NULL && !nl_text_id_ok(request->task_id)) {
        problem = "task_id is missing or not valid; on a stream each request needs one";
    }
    if (problem == NULL && !asks_only(request) && !nl_text_id_ok(request->spec->agent_id)) {
        problem = "agent_id is not valid";
    }
    return problem;
}

static void reject(struct nl_submits *s, const char *task_id, enum nl_rejection why,
                   enum nl_rpc_code code, const char *text) {
    nl_figures_reject(&s->control->server->figures, why);
    tell(s, task_id, code, text);
}

// True: it was answered, nothing is done.
static bool refused(struct nl_submits *s, const Nodelink__V1__SubmitTaskRequest *request) {
    const char *problem = problem_of(request);
    if (problem != NULL) {
        reject(s, request->task_id, NL_REJECT_INVALID, NL_RPC_INVALID_ARGUMENT, problem);
        return true;
    }
    if (s->control->server->cluster == NULL) {
        reject(s, request->task_id, NL_REJECT_NOT_READY, NL_RPC_UNAVAILABLE,
               "failed: this node is stopping");
        return true;
    }
    struct nl_limited limited;
    if (!asks_only(request) && !nl_rate_limits_agent(s->control->server, NL_LIMIT_SUBMITS,
                                                     request->spec->agent_id, &limited)) {
        tell(s, request->task_id, NL_RPC_RESOURCE_EXHAUSTED, limited.text);
        return true;
    }
    // Those under way may all want theirs.
    if (request->report_end && s->ends.count + s->under_way >= ENDS_MAX) {
        reject(s, request->task_id, NL_REJECT_QUEUE_FULL, NL_RPC_RESOURCE_EXHAUSTED,
               "failed: this stream has reached its limit of 32768 awaited tasks; nothing was "
               "done, try again when some have finished");
        return true;
    }
    return false;
}

static void start(struct nl_submits *s, struct nl_control_op *op) {
    const Nodelink__V1__SubmitTaskRequest *request = (const void *)op->request;
    op->user = s;
    op->tell = on_op_failed;
    if (++s->under_way >= UNDER_WAY_MAX) {
        s->paused = true;
        nl_rpc_call_pause(s->call);
    }
    if (!asks_only(request)) {
        op->write_done = on_submitted;
        nl_submit_propose(op, &s->who);
        return;
    }
    nl_control_read(op, NULL, on_read);
}

// Who submits more than he may a second is not refused: he is not read for a while.
static void slow_down(struct nl_submits *s) {
    uint64_t ms = nl_rate_limits_slow_ms(s->control->server, &s->who);
    if (ms > 0 && s->slow_until_ms == 0) {
        s->slow_until_ms = nl_clock_mono_ms() + ms;
        s->paused = true;
        nl_rpc_call_pause(s->call);
        wake(s);
    }
}

static void on_message(struct nl_rpc_call *call, void *user, ProtobufCMessage *message) {
    struct nl_submits *s = user;
    slow_down(s);
    if (refused(s, (const Nodelink__V1__SubmitTaskRequest *)(const void *)message)) {
        nl_rpc_message_free(message);
        return;
    }
    struct nl_control_op *op = nl_control_op_new(s->control->server, call, message);
    if (op != NULL) {
        start(s, op);
    }
}

// ---- the call --------------------------------------------------------------

static void on_half_close(struct nl_rpc_call *call, void *user) {
    struct nl_submits *s = user;
    (void)call;
    s->half_closed = true;
    settle(s);
}

static void on_timer_closed(uv_handle_t *handle) {
    struct nl_submits *s = handle->data;
    s->timer_closed = true;
    free_if_over(s);
}

static void on_closed(struct nl_rpc_call *call, void *user, const struct nl_rpc_status *status) {
    struct nl_submits *s = user;
    (void)status;
    DL_DELETE(s->control->submits, s);
    nl_reach_leave(&s->on_reach);
    s->call = NULL;
    nl_rpc_call_unref(call);
    nl_defer_cancel(&s->control->server->defer, &s->turn);
    for (struct nl_end *end = nl_ends_any(&s->ends); end != NULL; end = nl_ends_any(&s->ends)) {
        forget(s, end);
    }
    uv_close((uv_handle_t *)&s->timer, on_timer_closed);
}

void nl_control_submits(struct nl_rpc_call *call, void *user) {
    static const struct nl_rpc_handler handler = {
        .on_message = on_message, .on_half_close = on_half_close, .on_closed = on_closed};
    struct nl_server *server = user;
    struct nl_submits *s = server->draining ? NULL : calloc(1, sizeof *s);
    if (s == NULL) {
        nl_control_fail(call, NL_RPC_UNAVAILABLE,
                        server->draining ? "failed: this node is stopping; try another"
                                         : "failed: this node is out of memory");
        return;
    }
    s->control = server->control;
    s->call = call;
    nl_auth_caller(server, call, &s->who);
    s->turn.run = on_turn;
    nl_ends_init(&s->ends, ENDS_MAX);
    uv_timer_init(server->loop, &s->timer);
    s->timer.data = s;
    nl_rpc_call_ref(call);
    DL_APPEND(s->control->submits, s);
    nl_reach_listen(nl_node_life_reach(server->life), &s->on_reach, on_reach_changed);
    nl_rpc_call_set_handler(call, &handler, s);
}

void nl_submits_end(struct nl_control *control, const char *text) {
    struct nl_submits *s;
    DL_FOREACH (control->submits, s) {
        finish(s, NL_RPC_UNAVAILABLE, text);
    }
}

void nl_submits_recheck(struct nl_control *control) {
    struct nl_submits *s;
    DL_FOREACH (control->submits, s) {
        if (!nl_auth_client_may_stay(control->server, s->call)) {
            finish(s, NL_RPC_UNAUTHENTICATED,
                   "unknown: the token is no longer valid; unanswered requests may have been "
                   "executed");
        }
    }
}
