// What servers are told: Hello, starts, results. A result goes out on every new stream until
// it is acknowledged (by ResultAck, or by a stock stream that lives on for a while).
#include <stdlib.h>
#include <string.h>

#include "agent/link/core/internal.h"
#include "common/base/text.h"
#include "common/proto/task_features.h"

// Results on their way on one stream. Each may have 64 KiB of output with it, and what waits for a
// server to read is bounded.
enum { RESULTS_OUT_MAX = 64 };

static void init_response(const struct nl_link_core *core, const struct nl_link_conn *conn,
                          const struct nl_link_task *task, Nodelink__V1__TaskResponse *ret) {
    nodelink__v1__task_response__init(ret);
    ret->agent_id = (char *)core->options.agent_id;
    if (task != NULL) {
        ret->task_id = task->id;
    }
    if (conn->extended) {
        ret->attempt = task == NULL ? 0 : task->attempt;
        ret->epoch = conn->epoch;
        if (task != NULL && task->request_id != NULL) {
            ret->request_id = task->request_id;
        }
    }
}

// The answer of a request's kind, whatever it says.
struct body {
    Nodelink__V1__ShellExecuteResponse shell;
    Nodelink__V1__DockerOperationResponse docker;
};

static void set_body(Nodelink__V1__TaskResponse *response, struct body *body, bool docker,
                     int32_t exit_code) {
    nodelink__v1__shell_execute_response__init(&body->shell);
    nodelink__v1__docker_operation_response__init(&body->docker);
    body->shell.exit_code = body->docker.exit_code = exit_code;
    if (docker) {
        response->response_case = NODELINK__V1__TASK_RESPONSE__RESPONSE_DOCKER_OPERATION;
        response->docker_operation = &body->docker;
    } else {
        response->response_case = NODELINK__V1__TASK_RESPONSE__RESPONSE_SHELL_EXECUTE;
        response->shell_execute = &body->shell;
    }
}

// A sentence where the fixed fields are all there is.
static void set_text(struct body *body, const char *text) {
    ProtobufCBinaryData bytes = {.data = (uint8_t *)(uintptr_t)text, .len = strlen(text)};
    body->shell.stderr = body->docker.stderr = bytes;
}

// ---- Hello -----------------------------------------------------------------

struct hello {
    Nodelink__V1__Hello message;
    Nodelink__V1__TaskRef *refs;
    Nodelink__V1__TaskRef **ref_pointers;
};

static void fill_refs(struct nl_link_core *core, const struct nl_link_conn *conn, struct hello *h) {
    size_t n = 0;
    struct nl_link_task *task;
    TAILQ_FOREACH(task, &core->tasks.live, in_order) {
        if (task->phase == NL_LINK_STARTING) {
            continue;  // the journal may not have it; the node sends it again
        }
        nodelink__v1__task_ref__init(&h->refs[n]);
        h->refs[n].task_id = task->id;
        h->refs[n].attempt = task->attempt;
        h->refs[n].started_ms = task->started_ms;
        h->refs[n].phase = task->phase == NL_LINK_RUNNING ? NODELINK__V1__TASK_REF__PHASE__RUNNING
                                                          : NODELINK__V1__TASK_REF__PHASE__FINISHED;
        h->ref_pointers[n] = &h->refs[n];
        n++;
        if (task->phase == NL_LINK_RUNNING) {
            task->hello_on = conn->call;
        }
    }
    h->message.n_tasks = n;
    h->message.tasks = h->ref_pointers;
}

void nl_link_report_hello(struct nl_link_core *core, struct nl_link_conn *conn) {
    size_t tasks = core->tasks.live_count + 1;
    struct hello h = {
        .refs = calloc(tasks, sizeof *h.refs),
        .ref_pointers = calloc(tasks, sizeof *h.ref_pointers),
    };
    if (h.refs != NULL && h.ref_pointers != NULL) {
        nodelink__v1__hello__init(&h.message);
        h.message.version = (char *)core->options.version;
        h.message.boot_id = core->boot_id;
        h.message.journal_id = core->journal_id;
        h.message.sealing_certificate = core->sealing_certificate;
        h.message.capacity = core->options.capacity;
        h.message.admin_shells = nl_link_sup_is_supported(core);
        h.message.last_epoch = core->epoch;
        if (core->newest.epoch == core->epoch) {
            h.message.newest_task = core->newest.id;
            h.message.newest_task_ms = core->newest.submitted_ms;
        }
        h.message.hostname = (char *)core->options.hostname;
        h.message.os = (char *)core->options.os;
        h.message.host_boot_id = (char *)core->options.host_boot_id;
        Nodelink__V1__HostFacts facts;
        if (core->options.facts != NULL) {
            facts = *core->options.facts;
            facts.supervisor_version = core->sup_program_version;
            facts.restart_pending = core->sup_outdated;
            facts.disk_error = core->disk_error;
            h.message.facts = &facts;
        }
        h.message.beats = h.message.slow_beats = true;
        nl_task_declare_features(&h.message);
        h.message.n_labels = core->labels.count;
        h.message.labels = core->labels.pointers;
        fill_refs(core, conn, &h);
        Nodelink__V1__TaskResponse response;
        init_response(core, conn, NULL, &response);
        response.control_case = NODELINK__V1__TASK_RESPONSE__CONTROL_HELLO;
        response.hello = &h.message;
        nl_link_do_send(core, conn, &response);
    } else {
        core->no_memory = true;
    }
    free(h.refs);
    free(h.ref_pointers);
}

// ---- starts and results ----------------------------------------------------

static void send_started(struct nl_link_core *core, struct nl_link_conn *conn,
                         struct nl_link_task *task) {
    Nodelink__V1__TaskStarted started = NODELINK__V1__TASK_STARTED__INIT;
    started.started_ms = task->started_ms;
    started.pid = task->pid;
    started.delayed = task->start_delayed;
    started.output_wait = task->told_wait = task->output_wait;
    struct body body;
    Nodelink__V1__TaskResponse response;
    init_response(core, conn, task, &response);
    response.status = NODELINK__V1__TASK_RESPONSE__STATUS__IN_PROGRESS;
    set_body(&response, &body, task->docker, 0);
    if (conn->extended) {
        response.control_case = NODELINK__V1__TASK_RESPONSE__CONTROL_STARTED;
        response.started = &started;
    }
    nl_link_do_send(core, conn, &response);
}

// Where the fixed fields are all there is this can't be said: its LOST comes as a failure.
static void send_uncertain(struct nl_link_core *core, struct nl_link_conn *conn,
                           struct nl_link_task *task) {
    Nodelink__V1__TaskUncertain uncertain = NODELINK__V1__TASK_UNCERTAIN__INIT;
    uncertain.reason = (char *)"supervisor lost";
    Nodelink__V1__TaskResponse response;
    init_response(core, conn, task, &response);
    response.status = NODELINK__V1__TASK_RESPONSE__STATUS__UNKNOWN;
    response.control_case = NODELINK__V1__TASK_RESPONSE__CONTROL_UNCERTAIN;
    response.uncertain = &uncertain;
    nl_link_do_send(core, conn, &response);
}

static bool is_uncertain(const struct nl_link_conn *conn, const struct nl_link_task *task) {
    return task->lost && conn->extended;
}

static bool always(const struct nl_link_conn *conn, const struct nl_link_task *task) {
    (void)conn;
    (void)task;
    return true;
}

// A number as shells give it, for peers that know no more than an exit code.
static int32_t exit_code_of(const Nodelink__V1__TaskResult *result) {
    if (result->kind == NODELINK__V1__TASK_RESULT__KIND__EXITED) {
        return result->exit_code;
    }
    if (result->signal != 0) {
        return 128 + result->signal;
    }
    return result->exit_code != 0 ? result->exit_code : -1;
}

static bool succeeded(const Nodelink__V1__TaskResult *result) {
    return result->kind == NODELINK__V1__TASK_RESULT__KIND__EXITED && result->exit_code == 0;
}

static void fill_final(Nodelink__V1__TaskResponse *response, struct body *body, bool docker,
                       const Nodelink__V1__TaskResult *result) {
    response->is_final = true;
    response->cancelled = result->kind == NODELINK__V1__TASK_RESULT__KIND__CANCELLED;
    response->status = succeeded(result) ? NODELINK__V1__TASK_RESPONSE__STATUS__COMPLETED
                                         : NODELINK__V1__TASK_RESPONSE__STATUS__FAILURE;
    set_body(response, body, docker, exit_code_of(result));
}

static void send_result(struct nl_link_core *core, struct nl_link_conn *conn,
                        struct nl_link_task *task) {
    struct body body;
    Nodelink__V1__TaskResponse response;
    init_response(core, conn, task, &response);
    fill_final(&response, &body, task->docker, task->result);
    if (conn->extended) {
        response.control_case = NODELINK__V1__TASK_RESPONSE__CONTROL_RESULT;
        response.result = task->result;
        response.slow_beat_ms = nl_link_short_finish(core, conn, task);
    } else if (task->result->kind == NODELINK__V1__TASK_RESULT__KIND__NOT_STARTED ||
               task->result->kind == NODELINK__V1__TASK_RESULT__KIND__LOST) {
        // The fixed fields have no other place for a sentence. Nothing else is said there: it would
        // look like the command's own output.
        set_text(&body, task->result->reason);
    }
    nl_link_do_send_result(core, conn, task, &response);
    conn->results_out += task->result_on != conn->call && !task->acked;
    task->result_on = conn->call;
    task->result_at_ms = core->now_ms;
}

static bool is_result_due(struct nl_link_conn *conn, const struct nl_link_task *task) {
    if (task->acked || task->result_on == conn->call) {
        return false;
    }
    bool full = conn->extended && conn->results_out >= RESULTS_OUT_MAX;
    conn->results_held |= full;
    return !full;
}

// What is said of a task while it runs, one row per kind. The first that applies is said, on each
// stream once.
static const struct {
    bool (*applies)(const struct nl_link_conn *conn, const struct nl_link_task *task);
    void (*send)(struct nl_link_core *core, struct nl_link_conn *conn, struct nl_link_task *task);
    bool in_hello;  // a Hello that names the task says it, too
} RUNNING[] = {
    {is_uncertain, send_uncertain, false},
    {always, send_started, true},
};

static void report_running(struct nl_link_core *core, struct nl_link_conn *conn,
                           struct nl_link_task *task, bool again) {
    if (task->start_due_ms != 0 && task->asked_on == conn->call && !again && !task->lost) {
        return;
    }
    size_t k = 0;
    while (!RUNNING[k].applies(conn, task)) {
        k++;
    }
    bool told =
        task->told_on[k] == conn->call || (RUNNING[k].in_hello && task->hello_on == conn->call);
    // A Hello reports no wait, so a new stream starts without one.
    Nodelink__V1__OutputWait known = task->told_on[k] == conn->call
                                         ? task->told_wait
                                         : NODELINK__V1__OUTPUT_WAIT__OUTPUT_WAIT_NONE;
    bool new_wait = conn->extended && !task->lost && task->output_wait != known;
    if (again || !told || new_wait) {
        RUNNING[k].send(core, conn, task);
        task->told_on[k] = conn->call;
    }
}

void nl_link_report_task(struct nl_link_core *core, struct nl_link_task *task, bool again) {
    struct nl_link_conn *conn = nl_link_conn_serving(core);
    if (conn == NULL) {
        return;
    }
    if (task->phase == NL_LINK_RUNNING) {
        report_running(core, conn, task, again);
        if (!conn->extended) {
            nl_link_output_push(core, task);
        }
    } else if (task->phase == NL_LINK_FINISHED || (task->phase == NL_LINK_FORGOTTEN && again)) {
        bool due = again || is_result_due(conn, task);
        if (due && task->result != NULL && (conn->extended || nl_link_output_push(core, task))) {
            send_result(core, conn, task);
        }
        nl_link_housekeep_soon(core);
    }
}

void nl_link_report_all(struct nl_link_core *core) {
    struct nl_link_task *task;
    TAILQ_FOREACH(task, &core->tasks.live, in_order) {
        nl_link_report_task(core, task, false);
    }
}

static void report_held(struct nl_link_core *core, struct nl_link_conn *conn) {
    struct nl_link_task *task = conn->results_held ? TAILQ_FIRST(&core->tasks.live) : NULL;
    conn->results_held = false;
    for (; task != NULL && !conn->results_held; task = TAILQ_NEXT(task, in_order)) {
        if (task->phase == NL_LINK_FINISHED) {
            nl_link_report_task(core, task, false);
        }
    }
}

void nl_link_report_acked(struct nl_link_core *core, struct nl_link_task *task) {
    struct nl_link_conn *conn = nl_link_conn_serving(core);
    bool was_out = conn != NULL && !task->acked && task->result_on == conn->call;
    task->acked = true;
    if (was_out) {
        conn->results_out--;
        report_held(core, conn);
    }
}

void nl_link_keep_result(struct nl_link_core *core, struct nl_link_task *task,
                         const Nodelink__V1__TaskResult *result) {
    task->result = (Nodelink__V1__TaskResult *)nl_link_clone(core, &result->base);
    if (task->result != NULL) {
        nl_text_utf8_mend(task->result->reason);
    }
}

void nl_link_finish_locally(struct nl_link_core *core, struct nl_link_task *task,
                            Nodelink__V1__TaskResult__Kind kind, const char *reason) {
    Nodelink__V1__TaskResult result = NODELINK__V1__TASK_RESULT__INIT;
    result.kind = kind;
    result.reason = (char *)reason;
    result.stdout_bytes = task->end[NL_LINK_OUT];
    result.stderr_bytes = task->end[NL_LINK_ERR];
    result.started_ms = task->started_ms;
    nl_link_keep_result(core, task, &result);
    if (task->result == NULL) {
        return;
    }
    if (task->run != NULL) {
        nodelink__v1__to_supervisor__free_unpacked(task->run, NULL);
        task->run = NULL;
    }
    task->local = true;
    task->phase = NL_LINK_FINISHED;
    nl_link_report_task(core, task, false);
    nl_link_output_task_changed(core, task);
}

void nl_link_report_refusal(struct nl_link_core *core, struct nl_link_conn *conn,
                            const Nodelink__V1__TaskRequest *request, const char *reason) {
    Nodelink__V1__TaskResult result = NODELINK__V1__TASK_RESULT__INIT;
    result.kind = NODELINK__V1__TASK_RESULT__KIND__NOT_STARTED;
    result.reason = (char *)reason;
    bool docker = request->task_case == NODELINK__V1__TASK_REQUEST__TASK_DOCKER_OPERATION;
    struct body body;
    Nodelink__V1__TaskCancelResponse cancel = NODELINK__V1__TASK_CANCEL_RESPONSE__INIT;
    Nodelink__V1__TaskResponse response;
    init_response(core, conn, NULL, &response);
    response.task_id = request->task_id;
    fill_final(&response, &body, docker, &result);
    if (conn->extended) {
        response.attempt = request->attempt;
        response.control_case = NODELINK__V1__TASK_RESPONSE__CONTROL_RESULT;
        response.result = &result;
    } else if (request->task_case == NODELINK__V1__TASK_REQUEST__TASK_TASK_CANCEL) {
        cancel.message = (char *)reason;
        response.response_case = NODELINK__V1__TASK_RESPONSE__RESPONSE_TASK_CANCEL;
        response.task_cancel = &cancel;
    } else {
        set_text(&body, reason);
    }
    nl_link_do_send(core, conn, &response);
}
