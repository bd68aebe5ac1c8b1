// What simulated agents report: the Hello, and the start and result of each task.
#include <stdlib.h>
#include <string.h>

#include "common/base/clock.h"
#include "common/base/err.h"
#include "common/proto/task_features.h"
#include "tools/bench/fleet_internal.h"

// A real agent needs about this long to start `true`, and as long again to see it exit. It does not
// report the start of so short a command.
enum { PHASE_MS = 1 };

enum phase { STARTING, RUNNING, FINISHED };

struct nl_fleet_task {
    struct nl_fleet_task *next;
    enum phase phase;
    bool cancelled;
    uint32_t attempt;
    uint64_t stdout_bytes;
    uint8_t stdout_sha256[32];
    uint64_t at_ms;
    char id[];
};

// Returns the link that points to the task, or to NULL at the end of the list.
static struct nl_fleet_task **find_task(struct nl_fleet_agent *agent, const char *id,
                                        uint32_t attempt) {
    struct nl_fleet_task **at = &agent->tasks;
    while (*at != NULL && ((*at)->attempt != attempt || strcmp((*at)->id, id) != 0)) {
        at = &(*at)->next;
    }
    return at;
}

static struct nl_fleet_task *add_task(struct nl_fleet_agent *agent, const char *id,
                                      uint32_t attempt, enum phase phase) {
    size_t size = strlen(id) + 1;
    struct nl_fleet_task *task = malloc(sizeof *task + size);
    if (task == NULL) {
        return NULL;
    }
    *task = (struct nl_fleet_task){
        .next = agent->tasks, .phase = phase, .attempt = attempt, .at_ms = nl_clock_wall_ms()};
    memcpy(task->id, id, size);
    memcpy(task->stdout_sha256, agent->fleet->of_nothing, sizeof task->stdout_sha256);
    agent->tasks = task;
    agent->link.tasks++;
    agent->fleet->unacked++;
    return task;
}

void nl_fleet_tasks_free(struct nl_fleet_agent *agent) {
    while (agent->tasks != NULL) {
        struct nl_fleet_task *next = agent->tasks->next;
        free(agent->tasks);
        agent->tasks = next;
    }
}

// ---- what an agent sends ---------------------------------------------------

int nl_fleet_send(struct nl_fleet_agent *agent, Nodelink__V1__TaskResponse *response) {
    return agent->link.main != NULL ? nl_sim_link_send(agent->link.main, response) : NL_ECLOSED;
}

static void list_tasks(const struct nl_fleet_agent *agent, Nodelink__V1__TaskRef *refs,
                       Nodelink__V1__Hello *hello) {
    for (struct nl_fleet_task *task = agent->tasks; task != NULL; task = task->next) {
        if (task->phase == STARTING) {
            continue;  // the node sends it again
        }
        Nodelink__V1__TaskRef *ref = hello->tasks[hello->n_tasks] = &refs[hello->n_tasks];
        nodelink__v1__task_ref__init(ref);
        ref->task_id = task->id;
        ref->attempt = task->attempt;
        ref->phase = task->phase == RUNNING ? NODELINK__V1__TASK_REF__PHASE__RUNNING
                                            : NODELINK__V1__TASK_REF__PHASE__FINISHED;
        ref->started_ms = task->at_ms;
        hello->n_tasks++;
    }
}

void nl_fleet_tasks_hello(struct nl_fleet_agent *agent, struct nl_sim_conn *conn) {
    Nodelink__V1__HostFacts facts = NODELINK__V1__HOST_FACTS__INIT;
    Nodelink__V1__Hello hello = NODELINK__V1__HELLO__INIT;
    Nodelink__V1__TaskResponse response = NODELINK__V1__TASK_RESPONSE__INIT;
    Nodelink__V1__TaskRef *refs = calloc(agent->link.tasks + 1, sizeof *refs);
    hello.tasks = calloc(agent->link.tasks + 1, sizeof(Nodelink__V1__TaskRef *));
    if (refs != NULL && hello.tasks != NULL) {
        list_tasks(agent, refs, &hello);
        nl_task_declare_features(&hello);
        hello.version = hello.hostname = (char *)"bench";
        facts.os = facts.os_version = facts.kernel = facts.arch = hello.version;
        hello.facts = &facts;
        hello.os = (char *)"linux";
        hello.boot_id = hello.journal_id = agent->fleet->boot_id;
        hello.sealing_certificate = agent->fleet->certificate;
        hello.last_epoch = agent->link.epoch;
        hello.beats = hello.slow_beats = true;
        response.control_case = NODELINK__V1__TASK_RESPONSE__CONTROL_HELLO;
        response.hello = &hello;
        nl_sim_link_send(conn, &response);
    }
    free(refs);
    free(hello.tasks);
}

int nl_fleet_started(struct nl_fleet_agent *agent, const char *task_id, uint32_t attempt) {
    Nodelink__V1__TaskStarted started = NODELINK__V1__TASK_STARTED__INIT;
    Nodelink__V1__ShellExecuteResponse shell = NODELINK__V1__SHELL_EXECUTE_RESPONSE__INIT;
    Nodelink__V1__TaskResponse response = NODELINK__V1__TASK_RESPONSE__INIT;
    started.started_ms = nl_clock_wall_ms();
    started.pid = 1;
    response.task_id = (char *)task_id;
    response.attempt = attempt;
    response.status = NODELINK__V1__TASK_RESPONSE__STATUS__IN_PROGRESS;
    response.response_case = NODELINK__V1__TASK_RESPONSE__RESPONSE_SHELL_EXECUTE;
    response.shell_execute = &shell;
    response.control_case = NODELINK__V1__TASK_RESPONSE__CONTROL_STARTED;
    response.started = &started;
    return nl_fleet_send(agent, &response);
}

static int send_result(struct nl_fleet_agent *agent, struct nl_fleet_task *task,
                       uint64_t slow_beat_ms) {
    Nodelink__V1__TaskResult result = NODELINK__V1__TASK_RESULT__INIT;
    Nodelink__V1__ShellExecuteResponse shell = NODELINK__V1__SHELL_EXECUTE_RESPONSE__INIT;
    Nodelink__V1__TaskResponse response = NODELINK__V1__TASK_RESPONSE__INIT;
    result.kind = NODELINK__V1__TASK_RESULT__KIND__EXITED;
    result.started_ms = result.finished_ms = task->at_ms;
    result.stdout_bytes = task->stdout_bytes;
    result.stdout_sha256 = (ProtobufCBinaryData){sizeof task->stdout_sha256, task->stdout_sha256};
    result.stderr_sha256 =
        (ProtobufCBinaryData){sizeof agent->fleet->of_nothing, agent->fleet->of_nothing};
    response.task_id = task->id;
    response.attempt = task->attempt;
    response.status = NODELINK__V1__TASK_RESPONSE__STATUS__COMPLETED;
    if (task->cancelled) {
        result.kind = NODELINK__V1__TASK_RESULT__KIND__CANCELLED;
        result.started_ms = 0;
        response.status = NODELINK__V1__TASK_RESPONSE__STATUS__FAILURE;
        response.cancelled = true;
    }
    response.is_final = true;
    response.response_case = NODELINK__V1__TASK_RESPONSE__RESPONSE_SHELL_EXECUTE;
    response.shell_execute = &shell;
    response.control_case = NODELINK__V1__TASK_RESPONSE__CONTROL_RESULT;
    response.result = &result;
    response.slow_beat_ms = slow_beat_ms;
    return nl_fleet_send(agent, &response);
}

static void report_task(struct nl_fleet_agent *agent, struct nl_fleet_task *task) {
    if (task->phase == RUNNING) {
        nl_fleet_started(agent, task->id, task->attempt);
    } else if (task->phase == FINISHED) {
        send_result(agent, task, 0);
    }
}

void nl_fleet_tasks_welcomed(struct nl_fleet_agent *agent) {
    for (struct nl_fleet_task *task = agent->tasks; task != NULL; task = task->next) {
        report_task(agent, task);
    }
}

int nl_fleet_finish(struct nl_fleet_agent *agent, const char *task_id, uint32_t attempt,
                    uint64_t stdout_bytes, const uint8_t stdout_sha256[32]) {
    struct nl_fleet_task *task = add_task(agent, task_id, attempt, FINISHED);
    if (task == NULL) {
        return NL_ENOMEM;
    }
    memcpy(task->stdout_sha256, stdout_sha256, sizeof task->stdout_sha256);
    task->stdout_bytes = stdout_bytes;
    return send_result(agent, task, 0);
}

void nl_fleet_answer(struct nl_fleet_agent *agent, const char *task_id, uint32_t attempt) {
    nl_fleet_finish(agent, task_id, attempt, 0, agent->fleet->of_nothing);
}

void nl_fleet_execute(struct nl_fleet_agent *agent, const char *task_id, uint32_t attempt) {
    if (add_task(agent, task_id, attempt, STARTING) != NULL && agent->advance_at_ms == 0) {
        agent->advance_at_ms = agent->link.now_ms + PHASE_MS;
    }
}

void nl_fleet_tasks_advance(struct nl_fleet_agent *agent) {
    agent->advance_at_ms = 0;
    for (struct nl_fleet_task *task = agent->tasks; task != NULL; task = task->next) {
        if (task->phase == STARTING) {
            task->phase = RUNNING;
            agent->advance_at_ms = agent->link.now_ms + PHASE_MS;
        } else if (task->phase == RUNNING) {
            task->phase = FINISHED;
            send_result(agent, task, nl_sim_link_resume_slow(&agent->link));
        }
    }
}

// ---- what a node sends -----------------------------------------------------

static void on_task(struct nl_fleet_agent *agent, const Nodelink__V1__TaskRequest *request) {
    struct nl_fleet *fleet = agent->fleet;
    struct nl_fleet_task *task = *find_task(agent, request->task_id, request->attempt);
    if (task != NULL) {
        report_task(agent, task);
        return;
    }
    fleet->stats.executions++;
    if (fleet->hooks.run != NULL) {
        fleet->hooks.run(fleet->options.user, agent, request->task_id, request->attempt);
    } else {
        nl_fleet_answer(agent, request->task_id, request->attempt);
    }
}

// Tasks end too soon to be cancelled. A node may also cancel a task that never arrived, and then
// waits for the answer. A cancel with created_ms is about an ended task, and gets no answer.
static void on_cancel(struct nl_fleet_agent *agent, const Nodelink__V1__TaskRequest *request) {
    if (request->created_ms != 0 || *find_task(agent, request->task_id, request->attempt) != NULL) {
        return;
    }
    struct nl_fleet_task *task = add_task(agent, request->task_id, request->attempt, FINISHED);
    if (task != NULL) {
        task->cancelled = true;
        send_result(agent, task, 0);
    }
}

static void on_ack(struct nl_fleet_agent *agent, const Nodelink__V1__ResultAck *ack) {
    struct nl_fleet_task **at = find_task(agent, ack->task_id, ack->attempt), *task = *at;
    if (task != NULL && task->phase == FINISHED) {
        *at = task->next;
        free(task);
        agent->link.tasks--;
        agent->fleet->unacked--;
        agent->fleet->quiet_us = nl_clock_mono_us();
    }
}

// Tasks that answer at once have no output.
static void no_output(struct nl_fleet_agent *agent, const Nodelink__V1__TaskRequest *request) {
    Nodelink__V1__OutputEnd end = NODELINK__V1__OUTPUT_END__INIT;
    Nodelink__V1__TaskResponse response = NODELINK__V1__TASK_RESPONSE__INIT;
    end.sub = request->output_open->sub;
    end.why = NODELINK__V1__OUTPUT_END__WHY__COMPLETE;
    response.task_id = request->output_open->task_id;
    response.attempt = request->output_open->attempt;
    response.control_case = NODELINK__V1__TASK_RESPONSE__CONTROL_OUTPUT_END;
    response.output_end = &end;
    nl_fleet_send(agent, &response);
}

void nl_fleet_tasks_request(struct nl_fleet_agent *agent,
                            const Nodelink__V1__TaskRequest *request) {
    struct nl_fleet *fleet = agent->fleet;
    if (request->earlier_ack != NULL) {
        on_ack(agent, request->earlier_ack);
    }
    switch (request->control_case) {
        case NODELINK__V1__TASK_REQUEST__CONTROL_RESULT_ACK:
            on_ack(agent, request->result_ack);
            return;
        case NODELINK__V1__TASK_REQUEST__CONTROL_OUTPUT_OPEN:
        case NODELINK__V1__TASK_REQUEST__CONTROL_OUTPUT_CREDIT:
        case NODELINK__V1__TASK_REQUEST__CONTROL_OUTPUT_CLOSE:
            if (fleet->hooks.output != NULL) {
                fleet->hooks.output(fleet->options.user, agent, request);
            } else if (request->control_case == NODELINK__V1__TASK_REQUEST__CONTROL_OUTPUT_OPEN) {
                no_output(agent, request);
            }
            return;
        default:
            break;
    }
    if (request->task_case == NODELINK__V1__TASK_REQUEST__TASK_SHELL_EXECUTE) {
        on_task(agent, request);
    } else if (request->task_case == NODELINK__V1__TASK_REQUEST__TASK_TASK_CANCEL &&
               fleet->hooks.output == NULL) {  // a hook that writes output ends its tasks itself
        on_cancel(agent, request);
    }
}
