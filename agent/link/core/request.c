// What a server asks of the agent. Everything here comes from outside: a request that makes
// no sense is answered with a final FAILURE where it names a task, and logged otherwise.
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "agent/link/core/internal.h"
#include "agent/link/core/validate.h"
#include "agent/supervisor/client.h"
#include "common/base/text.h"
#include "common/docker/validate.h"
#include "common/proto/streams.h"

// Longer ids are not echoed.
enum { ECHO_LEN_MAX = 1024 };

static void refuse(struct nl_link_core *core, struct nl_link_conn *conn,
                   const Nodelink__V1__TaskRequest *request, const char *reason) {
    nl_link_log_bad(core, "request refused", reason);
    if (request->task_id[0] != '\0' && strlen(request->task_id) <= ECHO_LEN_MAX) {
        nl_link_report_refusal(core, conn, request, reason);
    }
}

static uint32_t attempt_of(const struct nl_link_conn *conn,
                           const Nodelink__V1__TaskRequest *request) {
    return conn->extended && request->attempt != 0 ? request->attempt : 1;
}

// ---- run -------------------------------------------------------------------

static ProtobufCMessage *run_message(struct nl_link_core *core, const struct nl_link_task *task,
                                     uint64_t epoch, const Nodelink__V1__TaskRequest *request) {
    Nodelink__V1__SupRun run = NODELINK__V1__SUP_RUN__INIT;
    run.task_id = task->id;
    run.attempt = task->attempt;
    run.epoch = epoch;
    if (request->task_case == NODELINK__V1__TASK_REQUEST__TASK_DOCKER_OPERATION) {
        run.docker = request->docker_operation;
    } else {
        run.shell = request->shell_execute;
    }
    run.options = request->shell_options;
    run.created_ms = request->created_ms;
    Nodelink__V1__ToSupervisor message = NODELINK__V1__TO_SUPERVISOR__INIT;
    message.body_case = NODELINK__V1__TO_SUPERVISOR__BODY_RUN;
    message.run = &run;
    return nl_link_clone(core, &message.base);
}

// What is left of it counts from when the node sent it.
static uint64_t deadline(const struct nl_link_core *core, const struct nl_link_conn *conn,
                         uint64_t within_ms) {
    if (within_ms == 0 || within_ms >= UINT64_MAX - core->now_ms) {
        return 0;
    }
    return core->now_ms + (within_ms > conn->behind_ms ? within_ms - conn->behind_ms : 0);
}

static void take_deadlines(const struct nl_link_core *core, const struct nl_link_conn *conn,
                           struct nl_link_task *task, const Nodelink__V1__ShellOptions *options) {
    if (options != NULL) {
        task->start_by_ms = deadline(core, conn, options->start_within_ms);
        task->finish_by_ms = deadline(core, conn, options->finish_within_ms);
        task->timeout_ms = options->timeout_ms;
    }
}

static void run(struct nl_link_core *core, struct nl_link_conn *conn,
                const Nodelink__V1__TaskRequest *request) {
    uint32_t attempt = attempt_of(conn, request);
    struct nl_link_task *task = nl_link_tasks_find(&core->tasks, request->task_id, attempt);
    uint64_t asked_on = conn->extended ? conn->call : 0;
    if (task != NULL && task->phase == NL_LINK_FORGOTTEN && core->sup_attached &&
        request->created_ms != 0) {
        // Nobody sends again what was acknowledged; but the cluster forgets ids, and they are used
        // again. The supervisor knows which it is.
        nl_link_remove_task(core, task);
        task = NULL;
    }
    if (task != NULL) {
        task->asked_on = asked_on;
        nl_link_report_task(core, task, true);  // never run again: what is known is said again
        if (task->phase == NL_LINK_STARTING) {
            nl_link_outage_request(core, conn, task, request);
        }
        return;
    }
    if (core->tasks.live_count >= core->options.tasks_max) {
        char full[64];
        snprintf(full, sizeof full, "the agent has too many tasks (at most %u)",
                 core->options.tasks_max);
        refuse(core, conn, request, full);
        return;
    }
    task = nl_link_tasks_add(&core->tasks, request->task_id, attempt);
    if (task == NULL) {
        core->no_memory = true;
        return;
    }
    task->asked_on = asked_on;
    if (nl_text_id_ok(request->request_id)) {
        task->request_id = nl_link_strdup(core, request->request_id);
    }
    take_deadlines(core, conn, task, request->shell_options);
    task->docker = request->task_case == NODELINK__V1__TASK_REQUEST__TASK_DOCKER_OPERATION;
    task->run = (Nodelink__V1__ToSupervisor *)run_message(core, task, conn->epoch, request);
    nl_link_outage_request(core, conn, task, request);
}

static const char *user_problem(const struct nl_link_core *core,
                                const Nodelink__V1__ShellOptions *options) {
    if (options == NULL || options->as_user[0] == '\0') {
        return NULL;
    }
    if (core->options.not_root) {
        const char *own = core->options.own_user;
        if (own != NULL && strcmp(own, options->as_user) == 0) {
            return NULL;
        }
        return "the agent doesn't run as root, so its tasks can't run as another user: leave --as "
               "out, or run the agent as root";
    }
    const struct nl_link_strings *allowed = &core->options.task_users;
    for (size_t i = 0; i < allowed->count; i++) {
        if (strcmp(allowed->items[i], "*") == 0 ||
            strcmp(allowed->items[i], options->as_user) == 0) {
            return NULL;
        }
    }
    return "this user is not listed in the agent's task-users setting: add it to the agent's "
           "configuration and restart the agent, or choose another user";
}

static const char *target_problem(const struct nl_link_core *core,
                                  const Nodelink__V1__ShellOptions *options) {
    const struct nl_link_strings *allowed = &core->options.forward_targets;
    if (options == NULL || strcmp(options->builtin, NL_FORWARD_BUILTIN) != 0 ||
        (nl_forward_arguments_ok(options->argv, options->n_argv) && allowed->count > 0 &&
         nl_forward_allows(allowed->items, allowed->count, options->argv[0]))) {
        return NULL;
    }
    return "this target is not listed in the agent's forward-targets setting: add it to the "
           "agent's configuration and restart the agent";
}

static const char *work_problem(const struct nl_link_core *core,
                                const Nodelink__V1__TaskRequest *request) {
    if (!nl_text_id_ok(request->task_id)) {
        return "the task id is not 1 to 128 of A-Z a-z 0-9 . _ : -";
    }
    if (request->task_case == NODELINK__V1__TASK_REQUEST__TASK_SHELL_EXECUTE) {
        const char *wrong = nl_link_validate_shell(request->shell_execute, request->shell_options);
        wrong = wrong == NULL ? user_problem(core, request->shell_options) : wrong;
        return wrong == NULL ? target_problem(core, request->shell_options) : wrong;
    }
    if (core->options.docker_off) {
        return "Docker operations are switched off on this agent (docker = off)";
    }
    return nl_docker_problem(request->docker_operation);
}

static void note_newest(struct nl_link_core *core, const struct nl_link_conn *conn,
                        const Nodelink__V1__TaskRequest *request) {
    struct nl_link_newest *newest = &core->newest;
    if (request->submitted_ms > (newest->epoch == conn->epoch ? newest->submitted_ms : 0)) {
        newest->epoch = conn->epoch;
        newest->submitted_ms = request->submitted_ms;
        snprintf(newest->id, sizeof newest->id, "%s", request->task_id);
        nl_link_do(core, NL_LINK_SAVE_NEWEST, 0);
    }
}

static void work(struct nl_link_core *core, struct nl_link_conn *conn,
                 const Nodelink__V1__TaskRequest *request) {
    const char *wrong = work_problem(core, request);
    if (wrong != NULL) {
        refuse(core, conn, request, wrong);
    } else if (core->stopping || core->shutdown_by_ms != 0) {
        // Not an answer: the server gives it to the next link, or to this agent's next start.
        nl_link_log_bad(core, "request ignored", "the agent is stopping");
    } else {
        run(core, conn, request);
        note_newest(core, conn, request);
    }
}

// ---- cancel ----------------------------------------------------------------

static struct nl_link_task *task_to_cancel(struct nl_link_core *core, struct nl_link_conn *conn,
                                           const Nodelink__V1__TaskRequest *request) {
    if (!conn->extended || request->attempt == 0) {
        return nl_link_tasks_find_latest(&core->tasks, request->task_id);
    }
    return nl_link_tasks_find(&core->tasks, request->task_id, request->attempt);
}

// A cancel that overtook its task, or came after it was lost: it never ran here, and it is kept
// as a finished task so that it can't begin if it comes after all.
static void cancel_unknown(struct nl_link_core *core, struct nl_link_conn *conn,
                           const Nodelink__V1__TaskRequest *request) {
    if (!conn->extended || !core->sup_attached) {
        if (!conn->extended) {
            nl_link_report_refusal(core, conn, request, "no such task");
        }
        return;  // the supervisor may know it: the node repeats the cancel on its next Hello
    }
    if (core->tasks.live_count >= core->options.tasks_max) {
        return;
    }
    struct nl_link_task *task =
        nl_link_tasks_add(&core->tasks, request->task_id, attempt_of(conn, request));
    if (task == NULL) {
        core->no_memory = true;
        return;
    }
    nl_link_finish_locally(core, task, NODELINK__V1__TASK_RESULT__KIND__CANCELLED,
                           "cancelled before it was started");
}

static void cancel(struct nl_link_core *core, struct nl_link_conn *conn,
                   const Nodelink__V1__TaskRequest *request) {
    if (!nl_text_id_ok(request->task_id)) {
        refuse(core, conn, request, "a cancel without a valid task id");
        return;
    }
    if (conn->extended && request->created_ms != 0) {
        nl_link_sup_clear(core, request);
        return;
    }
    struct nl_link_task *task = task_to_cancel(core, conn, request);
    if (task == NULL) {
        cancel_unknown(core, conn, request);
    } else if (task->phase >= NL_LINK_FINISHED) {
        nl_link_report_task(core, task, true);
    } else {
        free(task->cancel_reason);
        task->cancel_reason = nl_link_strdup(core, request->task_cancel->reason);
        nl_link_sup_cancel(core, task);
    }
}

// ---- control ---------------------------------------------------------------

static void pong(struct nl_link_core *core, struct nl_link_conn *conn, uint64_t nonce) {
    Nodelink__V1__Pong message = NODELINK__V1__PONG__INIT;
    message.nonce = nonce;
    Nodelink__V1__TaskResponse response = NODELINK__V1__TASK_RESPONSE__INIT;
    response.agent_id = (char *)core->options.agent_id;
    response.epoch = conn->epoch;
    response.control_case = NODELINK__V1__TASK_RESPONSE__CONTROL_PONG;
    response.pong = &message;
    nl_link_do_send(core, conn, &response);
}

static void accept_ack(struct nl_link_core *core, struct nl_link_task *task) {
    nl_link_report_acked(core, task);
    if (task->local) {
        nl_link_remove_task(core, task);
    } else {
        nl_link_sup_forget(core, task);
    }
}

static void result_ack(struct nl_link_core *core, const Nodelink__V1__ResultAck *ack) {
    struct nl_link_task *task =
        nl_link_tasks_find(&core->tasks, ack->task_id, ack->attempt == 0 ? 1 : ack->attempt);
    if (task == NULL || task->phase < NL_LINK_FINISHED) {
        return;
    }
    // The Hello to the next node has listed the task as running. That node needs the result too, or
    // it may count the task against the agent's capacity for as long as its stream lasts.
    if (core->spare.said_hello && task->hello_on == core->spare.call) {
        task->ack_deferred = true;
        return;
    }
    accept_ack(core, task);
}

void nl_link_accept_deferred_acks(struct nl_link_core *core) {
    struct nl_link_task *next;
    for (struct nl_link_task *task = TAILQ_FIRST(&core->tasks.live); task != NULL; task = next) {
        next = TAILQ_NEXT(task, in_order);
        if (task->ack_deferred && task->result_on == core->main.call) {
            accept_ack(core, task);
        }
    }
}

// Of an owner that was replaced. It gets no answer: a final response under the epoch of today would
// end the task for its rightful owner.
static bool is_of_older_epoch(const struct nl_link_conn *conn,
                              const Nodelink__V1__TaskRequest *request) {
    return conn->extended && request->epoch != 0 && request->epoch < conn->epoch;
}

// True: it was one.
static bool control(struct nl_link_core *core, struct nl_link_conn *conn,
                    const Nodelink__V1__TaskRequest *request) {
    bool is_main = conn == &core->main && conn->state == NL_LINK_UP;
    if (is_main && request->earlier_ack != NULL) {
        result_ack(core, request->earlier_ack);
    }
    switch (request->control_case) {
        case NODELINK__V1__TASK_REQUEST__CONTROL_WELCOME:
            nl_link_conn_welcome(core, conn, request->welcome);
            return true;
        case NODELINK__V1__TASK_REQUEST__CONTROL_PING:
            nl_link_short_report_starts(core, UINT64_MAX);  // a Pong follows all reports
            pong(core, conn, request->ping->nonce);
            return true;
        case NODELINK__V1__TASK_REQUEST__CONTROL_PONG:
            nl_link_silence_pong(core, conn, request->pong);
            if (is_main && request->pong->n_servers > 0) {
                nl_link_standby_offer(core, request->pong->standby_within_ms);
                nl_link_conn_learn(core, request->pong->servers, request->pong->n_servers);
            }
            return true;  // that something came was noted
        case NODELINK__V1__TASK_REQUEST__CONTROL_DRAIN:
            nl_link_conn_drain(core, conn, request->drain);
            return true;
        case NODELINK__V1__TASK_REQUEST__CONTROL_RESULT_ACK:
            if (is_main) {
                result_ack(core, request->result_ack);
            }
            return true;
        case NODELINK__V1__TASK_REQUEST__CONTROL_OUTPUT_OPEN:
            if (is_main) {
                nl_link_output_open(core, conn, request->output_open);
            }
            return true;
        case NODELINK__V1__TASK_REQUEST__CONTROL_OUTPUT_CREDIT:
            if (is_main) {
                nl_link_output_credit(core, request->output_credit);
            }
            return true;
        case NODELINK__V1__TASK_REQUEST__CONTROL_OUTPUT_CLOSE:
            if (is_main) {
                nl_link_output_close(core, request->output_close);
            }
            return true;
        case NODELINK__V1__TASK_REQUEST__CONTROL_INPUT_OPEN:
        case NODELINK__V1__TASK_REQUEST__CONTROL_INPUT_DATA:
        case NODELINK__V1__TASK_REQUEST__CONTROL_INPUT_CLOSE:
            if (is_main && !is_of_older_epoch(conn, request)) {
                nl_link_input(core, conn, request);
            }
            return true;
        default:
            break;
    }
    bool nothing = request->task_case == NODELINK__V1__TASK_REQUEST__TASK__NOT_SET &&
                   request->task_id[0] == '\0' && conn->beat_ms != 0;
    if (nothing) {
        nl_link_silence_beat(core, conn);
    }
    return nothing;
}

// ---- dispatch --------------------------------------------------------------

static const char *wrong_owner(const struct nl_link_core *core,
                               const Nodelink__V1__TaskRequest *request) {
    if (request->agent_id[0] != '\0' && strcmp(request->agent_id, core->options.agent_id) != 0) {
        return "the request is for another agent";
    }
    return NULL;
}

static void task_request(struct nl_link_core *core, struct nl_link_conn *conn,
                         const Nodelink__V1__TaskRequest *request) {
    if (is_of_older_epoch(conn, request)) {
        nl_link_log_bad(core, "request ignored", "it belongs to an older epoch");
        return;
    }
    const char *wrong = wrong_owner(core, request);
    if (wrong != NULL) {
        refuse(core, conn, request, wrong);
        return;
    }
    switch (request->task_case) {
        case NODELINK__V1__TASK_REQUEST__TASK_SHELL_EXECUTE:
        case NODELINK__V1__TASK_REQUEST__TASK_DOCKER_OPERATION:
            work(core, conn, request);
            break;
        case NODELINK__V1__TASK_REQUEST__TASK_TASK_CANCEL:
            cancel(core, conn, request);
            break;
        default:
            refuse(core, conn, request, "a request without a task");
            break;
    }
}

void nl_link_request(struct nl_link_core *core, struct nl_link_conn *conn,
                     const Nodelink__V1__TaskRequest *request) {
    nl_link_silence_request(core, conn, request);
    if (conn->extended && control(core, conn, request)) {
        return;
    }
    if (conn->state == NL_LINK_UP || conn->state == NL_LINK_STOCK) {
        task_request(core, conn, request);
    } else {
        nl_link_log_bad(core, "request before the welcome", NULL);
    }
}
