#include "tools/run/disconnected.h"

#include <inttypes.h>
#include <stdio.h>

#include "common/base/clock.h"
#include "common/base/err.h"
#include "common/base/text.h"
#include "common/proto/messages.h"
#include "common/proto/waits.h"
#include "common/term/escape.h"
#include "tools/task/cancel.h"

enum {
    SHORT_MS = 1000,  // an agent that moves to another node reconnects within this time
    LOOK_MS = 2000,   // delay before repeating a failed check of the agent
    LOOK_MS_MAX = 60000,
    ASK_MS = 5000,
};

// Formats a duration as "12 s", "3 min" or "5 h".
static const char *format_duration(char out[32], uint64_t ms) {
    uint64_t s = ms / 1000;
    if (s < 120) {
        snprintf(out, 32, "%" PRIu64 " s", s);
    } else if (s < 120 * 60) {
        snprintf(out, 32, "%" PRIu64 " min", s / 60);
    } else {
        snprintf(out, 32, "%" PRIu64 " h", s / 3600);
    }
    return out;
}

static void lower_time_limit(uint64_t *ms, uint64_t to_ms) {
    *ms = to_ms != 0 && (*ms == 0 || to_ms < *ms) ? to_ms : *ms;
}

// Returns how much longer the task may wait for its agent, or 0 if that is unknown.
static uint64_t remaining_wait_ms(const struct nl_run_disconnected *a,
                                  const Nodelink__V1__Agent *agent) {
    const Nodelink__V1__TaskSpec *spec = a->spec;
    uint64_t waited = nl_clock_mono_ms() - a->since_ms, own = 0;
    lower_time_limit(&own, spec->wait_for_agent_ms);
    lower_time_limit(&own, spec->start_within_ms);
    lower_time_limit(&own, spec->finish_within_ms);
    uint64_t left = own > waited ? own - waited : own != 0;
    if (spec->wait_for_agent_ms == 0) {
        lower_time_limit(&left, agent->lost_in_ms);
    }
    return left;
}

// A stale answer is good enough for a notice, and saves a round trip to the leader.
static struct nl_client_call get_agent_call(Nodelink__V1__GetAgentRequest *request,
                                            const char *agent) {
    nodelink__v1__get_agent_request__init(request);
    request->agent_id = nl_message_text(agent);
    return (struct nl_client_call){
        .method = "GetAgent", .request = &request->base, .stale = true, .timeout_ms = ASK_MS};
}

// Prepares stderr for a notice. Returns false if nothing may be printed.
static bool begin_notice(const struct nl_run_disconnected *a) {
    if (!a->quiet && a->before != NULL) {
        a->before(a->user);
    }
    return !a->quiet;
}

static void report_disconnected(struct nl_run_disconnected *a, const Nodelink__V1__Agent *agent) {
    char text[32];
    uint64_t left = remaining_wait_ms(a, agent);
    if (!begin_notice(a)) {
        return;
    }
    if (agent->connection == NODELINK__V1__AGENT_CONNECTION__AGENT_NEVER_CONNECTED) {
        fprintf(stderr, "nodelink: %s has never been connected", a->agent);
    } else {
        fprintf(stderr, "nodelink: %s has been disconnected for %s", a->agent,
                format_duration(text, agent->away_ms));
    }
    if (left != 0) {
        fprintf(stderr, ", waiting up to %s more\n", format_duration(text, left + 999));
    } else {
        fputs(", waiting for it\n", stderr);
    }
}

static void print_paused(const Nodelink__V1__Agent *agent) {
    fprintf(stderr, "nodelink: %s is paused (", agent->id);
    nl_print_escaped(stderr, agent->paused, 0);
    fputs("): the task waits until it is resumed; " NL_WAIT_PAUSE_HINT "\n", stderr);
}

void nl_run_report_pause(struct nl_client *client, const char *agent) {
    Nodelink__V1__GetAgentRequest request;
    const struct nl_client_call call = get_agent_call(&request, agent);
    struct nl_client_error error;
    ProtobufCMessage *message = NULL;
    if (nl_client_wait(client, &call, &message, &error)) {
        const Nodelink__V1__Agent *found = ((const Nodelink__V1__GetAgentReply *)message)->agent;
        if (found != NULL && found->paused[0] != '\0') {
            print_paused(found);
        }
        nl_rpc_message_free(message);
    }
}

static void schedule_agent_check(struct nl_run_disconnected *a, uint64_t ms);

static void on_agent(void *user, const struct nl_client_error *error, ProtobufCMessage *message) {
    struct nl_run_disconnected *a = user;
    const Nodelink__V1__GetAgentReply *reply = (const Nodelink__V1__GetAgentReply *)message;
    const Nodelink__V1__Agent *agent = error == NULL ? reply->agent : NULL;
    a->asking = false;
    if (a->over) {
        nl_rpc_message_free(message);
        return;
    }
    bool gone =
        agent != NULL && agent->connection != NODELINK__V1__AGENT_CONNECTION__AGENT_CONNECTED;
    bool never = gone && agent->disconnected_ms == 0;
    if (gone && (never || agent->away_ms >= SHORT_MS)) {
        report_disconnected(a, agent);
        nl_run_disconnected_over(a);
    } else if (gone) {
        schedule_agent_check(a, SHORT_MS - agent->away_ms);
    } else if (agent == NULL) {
        schedule_agent_check(a, a->pause_ms);
        a->pause_ms = a->pause_ms * 2 < LOOK_MS_MAX ? a->pause_ms * 2 : LOOK_MS_MAX;
    }
    nl_rpc_message_free(message);
}

static void on_timer(uv_timer_t *timer) {
    struct nl_run_disconnected *a = timer->data;
    const struct nl_client_call call = get_agent_call(&a->request, a->agent);
    a->asking = nl_client_start(a->client, &call, on_agent, a) == NL_OK;
}

static void schedule_agent_check(struct nl_run_disconnected *a, uint64_t ms) {
    uv_timer_start(&a->timer, on_timer, ms, 0);
}

void nl_run_disconnected_watch(struct nl_run_disconnected *a) {
    a->since_ms = nl_clock_mono_ms();
    a->pause_ms = LOOK_MS;
    a->open = true;
    a->over = false;
    uv_timer_init(nl_client_loop(a->client), &a->timer);
    a->timer.data = a;
}

bool nl_run_disconnected_wait(struct nl_run_disconnected *a, Nodelink__V1__WaitKind kind) {
    a->full = a->full || kind == NL_WAIT(CAPACITY);
    if (a->agent == NULL) {
        return true;  // it is not watching
    }
    return kind != NL_WAIT(DISCONNECTED);
}

static void print_late_result(const Nodelink__V1__TaskResult *late) {
    fputs("late result: ", stderr);
    switch (late->kind) {
        case NODELINK__V1__TASK_RESULT__KIND__EXITED:
            fprintf(stderr, "%s, exit code %d", late->exit_code == 0 ? "succeeded" : "failed",
                    late->exit_code);
            break;
        case NODELINK__V1__TASK_RESULT__KIND__SIGNALLED:
            fprintf(stderr, "failed, signal %d", late->signal);
            break;
        case NODELINK__V1__TASK_RESULT__KIND__TIMED_OUT:
            fputs("timed out", stderr);
            break;
        case NODELINK__V1__TASK_RESULT__KIND__CANCELLED:
            fputs("cancelled", stderr);
            break;
        case NODELINK__V1__TASK_RESULT__KIND__NOT_STARTED:
            fputs("not started", stderr);
            break;
        default:
            fputs("unknown", stderr);
            break;
    }
    fputs(late->reason[0] != '\0' ? ": " : "", stderr);
    nl_print_escaped(stderr, late->reason, 2);
    fputc('\n', stderr);
}

static void report_orphan(struct nl_run_disconnected *a, const Nodelink__V1__Task *task) {
    bool late = task->state == NODELINK__V1__TASK_STATE__TASK_FAILED && !task->has_result &&
                task->late_result != NULL && task->late_attempt == task->attempt;
    bool changed = late ? !a->late_reported : task->still_running && !a->orphan;
    a->orphan = task->still_running;
    a->late_reported = late;
    if (!changed || !begin_notice(a)) {
        return;
    }
    fprintf(stderr, "nodelink: %s: task %s is recorded as failed because its agent was lost; ",
            a->agent, task->id);
    if (late) {
        print_late_result(task->late_result);
    } else {
        fputs("the command is still running, waiting for it to end\n", stderr);
    }
}

void nl_run_disconnected_task(struct nl_run_disconnected *a, const Nodelink__V1__Task *task) {
    report_orphan(a, task);
    Nodelink__V1__WaitKind kind = task->wait != NULL ? task->wait->kind : 0;
    a->full = a->full && kind == NL_WAIT(CAPACITY);
    if (task->state > NODELINK__V1__TASK_STATE__TASK_DISPATCHED) {
        nl_run_disconnected_over(a);
    }
    if (a->open && !a->asking && kind == NL_WAIT(DISCONNECTED)) {
        schedule_agent_check(a, 0);
    }
}

void nl_run_disconnected_over(struct nl_run_disconnected *a) {
    a->over = true;
    a->full = false;
    if (a->open) {
        a->open = false;
        uv_close((uv_handle_t *)&a->timer, NULL);
    }
}

// ---- not waiting -----------------------------------------------------------

// Reports why the cancelled task could not start, based on the agent's state.
static void on_agent_state(void *user, const struct nl_client_error *error,
                           ProtobufCMessage *message) {
    const struct nl_run_take_back *b = user;
    const Nodelink__V1__GetAgentReply *reply = (const Nodelink__V1__GetAgentReply *)message;
    const char *paused = error == NULL && reply->agent != NULL ? reply->agent->paused : "";
    struct nl_client_error told = {.code = NL_RPC_FAILED_PRECONDITION};
    bool is_paused = paused[0] != '\0' && !b->allow_paused;
    snprintf(told.next, sizeof told.next, "%s", is_paused ? NL_WAIT_PAUSE_HINT : "");
    nl_text_format(
        told.text, sizeof told.text,
        "agent %s is %s%.400s%s; nothing was run. Use --wait-for-agent if the task may start later",
        b->agent, is_paused ? "paused (" : "not connected now", is_paused ? paused : "",
        is_paused ? ")" : "");
    nl_rpc_message_free(message);
    b->done(b->user, &told);
}

static void query_agent_state(struct nl_run_take_back *b) {
    static const struct nl_client_error none = {.code = NL_RPC_INTERNAL};
    const struct nl_client_call call = get_agent_call(&b->ask, b->agent);
    if (nl_client_start(b->client, &call, on_agent_state, b) != NL_OK) {
        on_agent_state(b, &none, NULL);
    }
}

static void on_task_cancelled(void *user, const struct nl_client_error *error,
                              ProtobufCMessage *message) {
    struct nl_run_take_back *b = user;
    const Nodelink__V1__CancelTaskReply *reply = (const Nodelink__V1__CancelTaskReply *)message;
    if (error != NULL) {
        struct nl_client_error told = *error;
        told.outcome = NL_CLIENT_UNKNOWN;
        b->done(b->user, &told);
    } else if (reply->outcome == NODELINK__V1__CANCEL_TASK_REPLY__OUTCOME__CANCELLED) {
        query_agent_state(b);
    } else {
        b->done(b->user, NULL);
    }
    nl_rpc_message_free(message);
}

void nl_run_take_back(struct nl_client *client, struct nl_run_take_back *b) {
    b->client = client;
    const struct nl_client_call call =
        nl_cancel_call(&b->request, b->task_id,
                       "its agent was paused or not connected, and the task was set not to wait");
    if (nl_client_start(client, &call, on_task_cancelled, b) != NL_OK) {
        const struct nl_client_error error = {
            .code = NL_RPC_INTERNAL, .outcome = NL_CLIENT_UNKNOWN, .text = "out of memory"};
        b->done(b->user, &error);
    }
}
