// ControlService: schedules. schedule_rights.h decides what users may do with those of others.
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "cluster/state/runs/guards.h"
#include "cluster/state/runs/room.h"
#include "common/base/err.h"
#include "common/base/text.h"
#include "common/config/timezone.h"
#include "common/proto/messages.h"
#include "common/proto/runs.h"
#include "server/auth/auth.h"
#include "server/control/config/edit.h"
#include "server/control/config/prepare.h"
#include "server/control/config/schedule_rights.h"
#include "server/control/control.h"
#include "server/control/runs.h"
#include "server/jobs/preview.h"
#include "server/jobs/runs.h"
#include "server/jobs/saved_job.h"
#include "server/jobs/schedule_job.h"
#include "server/jobs/schedule_turns.h"

typedef Nodelink__V1__ScheduleRecord Record;

// Returns the schedule if the caller may make the change. Otherwise ends the call and returns NULL.
static const Record *find_schedule_to_change(struct nl_control_op *op) {
    const Nodelink__V1__ChangeScheduleRequest *request = (const void *)op->request;
    bool runs = request->run_id[0] != '\0' || request->preview;
    bool removes = !runs && request->verb == NODELINK__V1__SCHEDULE_CHANGE__VERB__REMOVE;
    bool only_stops =
        removes || (!runs && request->verb == NODELINK__V1__SCHEDULE_CHANGE__VERB__PAUSE);
    struct nl_problem problem;
    const char *role = NULL;
    nl_auth_caller(op->control->server, op->call, &op->who);
    const Record *record =
        nl_schedule_find(nl_control_state(op), &op->who, request->name,
                         removes ? NL_SCHEDULE_TO_REPLACE : NL_SCHEDULE_TO_PAUSE, NULL, &problem);
    if (record == NULL ||
        (!only_stops && !nl_schedule_may_start(nl_control_state(op), &op->who, record->schedule,
                                               &role, &problem))) {
        nl_problem_fail(op, &problem);
        return NULL;
    }
    snprintf(op->role, sizeof op->role, "%s", role != NULL ? role : "");
    return record;
}

// Wraps nl_schedule_list_times. On failure, ends the call and returns false.
static bool list_due_times(const struct nl_control_op *op, const Record *record, uint64_t first_ms,
                           uint64_t ret[NL_SCHEDULE_TIMES]) {
    struct nl_problem problem;
    bool ok = nl_schedule_list_times(record, nl_cluster_wall_ms(op->control->server->cluster),
                                     first_ms, ret, &problem);
    if (!ok) {
        nl_problem_fail(op, &problem);
    }
    return ok;
}

// ---- set ---------------------------------------------------------------------

// Sends the reply to SetSchedule. `stored` is the saved record, or NULL if nothing was saved.
static void reply_set_schedule(const struct nl_control_op *op, Nodelink__V1__ReplyHeader *header,
                               const Record *stored, Nodelink__V1__RunPlan *preview) {
    const Nodelink__V1__SetScheduleRequest *request = (const void *)op->request;
    Nodelink__V1__SetScheduleReply reply = NODELINK__V1__SET_SCHEDULE_REPLY__INIT;
    Record record = NODELINK__V1__SCHEDULE_RECORD__INIT;
    uint64_t times[NL_SCHEDULE_TIMES];
    record = stored != NULL ? *stored : record;
    record.schedule = request->schedule;
    // Start the list at `at_ms`, because the time of a one-time schedule may have just passed.
    uint64_t at_ms = request->schedule->at_ms;
    if (!list_due_times(op, &record,
                        at_ms != 0      ? at_ms
                        : record.paused ? 0
                                        : record.next_ms,
                        times)) {
        return;
    }
    reply.header = header;
    reply.plan = preview;
    reply.report = nl_edit_report(op);
    reply.paused = record.paused;
    reply.no_agents = op->user != NULL;
    reply.next_ms = times;
    while (reply.n_next_ms < NL_SCHEDULE_TIMES && times[reply.n_next_ms] != 0) {
        reply.n_next_ms++;
    }
    nl_rpc_call_reply(op->call, &reply.base);
}

static void on_schedule_written(struct nl_control_op *op, struct nl_outcome outcome,
                                Nodelink__V1__ReplyHeader *header) {
    const Nodelink__V1__SetScheduleRequest *request = (const void *)op->request;
    struct nl_problem problem;
    if (nl_schedule_accepted(request->schedule->name, outcome, &problem)) {
        reply_set_schedule(op, header,
                           nl_state_schedule(nl_control_state(op), request->schedule->name), NULL);
    } else {
        nl_problem_fail(op, &problem);
    }
}

static void propose_set_schedule(struct nl_control_op *op, Nodelink__V1__ReplyHeader *header,
                                 struct nl_prepared *prepared) {
    const Nodelink__V1__SetScheduleRequest *request = (const void *)op->request;
    struct nl_control_op *write = nl_edit_begin(op, header, prepared->command, on_schedule_written);
    if (write == NULL) {
        return;
    }
    write->user = op->user;
    memcpy(write->role, prepared->role, sizeof write->role);
    nl_control_op_name(write, "schedule %s", request->schedule->name);
    const Nodelink__V1__Command *command = prepared->command;
    if (command->body_case != NODELINK__V1__COMMAND__BODY_SCHEDULE_SET ||
        nl_run_takes_secrets(write, command->schedule_set->schedule->plan)) {
        nl_edit_write(write, command);
    }
}

static void preview_or_save_schedule(struct nl_control_op *op, Nodelink__V1__ReplyHeader *header,
                                     struct nl_prepared *prepared) {
    const Nodelink__V1__SetScheduleRequest *request = (const void *)op->request;
    Nodelink__V1__ScheduleChange no_verb = NODELINK__V1__SCHEDULE_CHANGE__INIT;
    no_verb.name = request->schedule->name;
    Nodelink__V1__Command no_change = nl_control_command(&no_verb.base);
    if (!nl_edit_compare(op, prepared->command != NULL ? prepared->command : &no_change, NULL)) {
        return;
    }
    if (prepared->command == NULL) {
        reply_set_schedule(op, header,
                           nl_state_schedule(nl_control_state(op), request->schedule->name), NULL);
    } else if (request->dry_run) {
        reply_set_schedule(op, header, NULL, prepared->preview);
    } else {
        propose_set_schedule(op, header, prepared);
    }
}

static void prepare_and_set_schedule(struct nl_control_op *op, Nodelink__V1__ReplyHeader *header) {
    const Nodelink__V1__SetScheduleRequest *request = (const void *)op->request;
    const struct nl_server *server = op->control->server;
    struct nl_prepared prepared = {0};
    nl_auth_caller(server, op->call, &op->who);
    bool ok = nl_prepare_schedule(nl_control_state(op), &op->who,
                                  nl_cluster_wall_ms(server->cluster), request, &prepared);
    // op->user serves as a flag here: any non-NULL value means that no agent matches.
    op->user = prepared.no_agents ? op->control : NULL;
    if (ok) {
        preview_or_save_schedule(op, header, &prepared);
    } else {
        nl_problem_fail(op, &prepared.problem);
    }
    nl_prepared_close(&prepared);
}

void nl_control_set_schedule(struct nl_control_op *op) {
    op->is_scan = true;
    nl_control_read(op, NULL, prepare_and_set_schedule);
}

// ---- change ------------------------------------------------------------------

static void reply_changed(struct nl_control_op *op, Nodelink__V1__ReplyHeader *header,
                          bool changed) {
    const Nodelink__V1__ChangeScheduleRequest *request = (const void *)op->request;
    const Record *record = nl_state_schedule(nl_control_state(op), request->name);
    Nodelink__V1__ChangeScheduleReply reply = NODELINK__V1__CHANGE_SCHEDULE_REPLY__INIT;
    reply.header = header;
    reply.changed = changed;
    reply.next_ms = record != NULL && !record->paused ? record->next_ms : 0;
    reply.run_id = request->run_id;
    nl_rpc_call_reply(op->call, &reply.base);
}

// The state machine takes any run with the requested id for a repeat of the request.
static bool is_id_of_another_run(const struct nl_control_op *op) {
    const Nodelink__V1__ChangeScheduleRequest *request = (const void *)op->request;
    const struct nl_run *run = nl_state_run(nl_control_state(op), request->run_id);
    return run != NULL && strcmp(run->plan->schedule, request->name) != 0;
}

static void fail_id_in_use(const struct nl_control_op *op) {
    const Nodelink__V1__ChangeScheduleRequest *request = (const void *)op->request;
    nl_control_fail(op->call, NL_RPC_ALREADY_EXISTS,
                    "schedule %s: this id or idempotency key belongs to run %s, which the schedule "
                    "did not start; nothing was done. Use another id or key",
                    request->name, request->run_id);
}

static void on_change_written(struct nl_control_op *op, struct nl_outcome outcome,
                              Nodelink__V1__ReplyHeader *header) {
    const Nodelink__V1__ChangeScheduleRequest *request = (const void *)op->request;
    const Record *record = nl_state_schedule(nl_control_state(op), request->name);
    if (outcome.code == NL_OUTCOME_NO_TASK) {
        nl_control_fail(op->call, NL_RPC_NOT_FOUND, "no schedule is called %s", request->name);
    } else if (outcome.code == NL_OUTCOME_EXISTED && is_id_of_another_run(op)) {
        fail_id_in_use(op);
    } else if (request->run_id[0] != '\0' && outcome.code == NL_OUTCOME_OK && outcome.value == 0) {
        nl_control_fail(op->call, NL_RPC_FAILED_PRECONDITION,
                        "failed: schedule %s: no run was started: %s", request->name,
                        record != NULL ? record->last_reason : "it was removed");
    } else {
        reply_changed(op, header, outcome.code == NL_OUTCOME_OK);
    }
}

static void propose_change(struct nl_control_op *op, uint64_t next_ms) {
    const Nodelink__V1__ChangeScheduleRequest *request = (const void *)op->request;
    Nodelink__V1__ScheduleChange m = NODELINK__V1__SCHEDULE_CHANGE__INIT;
    m.name = request->name;
    m.verb = request->verb;
    m.next_ms = next_ms;
    Nodelink__V1__Command command = nl_control_command(&m.base);
    nl_control_write(op, &command);
}

// Returns the plan of the run that `m` would start. It borrows from both arguments.
static Nodelink__V1__RunPlan get_fired_plan(const Record *record,
                                            const Nodelink__V1__ScheduleFire *m) {
    Nodelink__V1__RunPlan plan = *(m->plan != NULL ? m->plan : record->schedule->plan);
    plan.spec = m->spec != NULL ? m->spec : record->schedule->plan->spec;
    plan.agents = m->agents;
    plan.n_agents = m->n_agents;
    return plan;
}

static void reply_preview(struct nl_control_op *op, const Record *record,
                          Nodelink__V1__ReplyHeader *header) {
    struct nl_server *server = op->control->server;
    Nodelink__V1__ChangeScheduleReply reply = NODELINK__V1__CHANGE_SCHEDULE_REPLY__INIT;
    Nodelink__V1__ScheduleFire m;
    struct nl_preview preview = {0};
    char error[512] = "";
    int rv = nl_runs_command(server, record, "", &m, error, sizeof error);
    if (rv != NL_OK) {
        nl_control_fail(op->call, NL_RPC_FAILED_PRECONDITION, "failed: schedule %s: %s",
                        record->name, error[0] != '\0' ? error : nl_strerror(rv));
        return;
    }
    Nodelink__V1__RunPlan plan = get_fired_plan(record, &m);
    if (m.n_agents == 0) {
        nl_control_fail(op->call, NL_RPC_FAILED_PRECONDITION, "failed: schedule %s: %s",
                        record->name, m.reason);
    } else if (nl_preview_open(nl_cluster_state(server->cluster), &op->who, &plan, &preview) ==
               NL_OK) {
        char why[NL_RUN_OBSTACLE_WHY];
        const char *obstacle = nl_schedule_overlap(nl_control_state(op), record, why);
        if (obstacle == NULL && !nl_state_has_room_for_run(nl_control_state(op), &plan)) {
            obstacle =
                "the cluster has reached its limit of 10000 unfinished runs, or of 64 MiB "
                "for their requests; cancel some, or wait until they end";
        }
        if (obstacle != NULL) {
            preview.reply.obstacle = nl_message_text(obstacle);
        }
        reply.header = header;
        reply.preview = &preview.reply;
        nl_rpc_call_reply(op->call, &reply.base);
    } else {
        nl_control_no_memory(op->call);
    }
    nl_preview_close(&preview);
    nl_runs_command_close(&m);
}

// Proposes an immediate run of the schedule.
static void propose_run(struct nl_control_op *op, const Record *record) {
    const Nodelink__V1__ChangeScheduleRequest *request = (const void *)op->request;
    Nodelink__V1__ScheduleFire m = NODELINK__V1__SCHEDULE_FIRE__INIT;
    char error[512] = "";
    if (!nl_run_key_has_no_task(op, request->run_id)) {
        return;
    }
    int rv = nl_runs_command(op->control->server, record, request->run_id, &m, error, sizeof error);
    if (rv != NL_OK) {
        nl_control_op_fail(op, NL_RPC_FAILED_PRECONDITION, "failed: schedule %s: %s", record->name,
                           error[0] != '\0' ? error : nl_strerror(rv));
        return;
    }
    Nodelink__V1__Command command = nl_control_command(&m.base);
    const Nodelink__V1__RunPlan plan = get_fired_plan(record, &m);
    if (nl_run_is_as_previewed(op, request->run_id, &plan, request->if_plan)) {
        nl_control_write(op, &command);
    }
    nl_runs_command_close(&m);
}

static void change_schedule(struct nl_control_op *op, Nodelink__V1__ReplyHeader *header) {
    const Nodelink__V1__ChangeScheduleRequest *request = (const void *)op->request;
    const Record *record = find_schedule_to_change(op);
    uint64_t times[NL_SCHEDULE_TIMES] = {0};
    bool resume =
        request->run_id[0] == '\0' && request->verb == NODELINK__V1__SCHEDULE_CHANGE__VERB__RESUME;
    if (record == NULL || (resume && !list_due_times(op, record, 0, times))) {
        return;
    }
    if (request->preview) {
        reply_preview(op, record, header);
        return;
    }
    if (is_id_of_another_run(op)) {
        fail_id_in_use(op);
        return;
    }
    struct nl_control_op *write = nl_control_op_again(op);
    if (write == NULL) {
        return;
    }
    write->write_done = on_change_written;
    nl_control_op_name(write, "schedule %s", request->name);
    if (request->run_id[0] != '\0') {
        propose_run(write, record);
    } else {
        propose_change(write, times[0]);
    }
}

void nl_control_change_schedule(struct nl_control_op *op) {
    const Nodelink__V1__ChangeScheduleRequest *request = (const void *)op->request;
    bool run = request->run_id[0] != '\0';
    if (run ? !nl_text_id_ok(request->run_id) || strlen(request->run_id) > NL_STATE_RUN_ID_MAX
            : !request->preview && (request->verb < NODELINK__V1__SCHEDULE_CHANGE__VERB__PAUSE ||
                                    request->verb > NODELINK__V1__SCHEDULE_CHANGE__VERB__REMOVE)) {
        nl_control_op_fail(op, NL_RPC_INVALID_ARGUMENT,
                           "verb must be PAUSE, RESUME or REMOVE, or run_id must be valid");
        return;
    }
    op->is_scan = true;
    nl_control_read(op, NULL, change_schedule);
}
