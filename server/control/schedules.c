// ControlService: schedules. Who has set one may see, change and end it; others need the right on
// all agents.
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"
#include "common/base/text.h"
#include "common/config/timezone.h"
#include "common/proto/messages.h"
#include "common/proto/runs.h"
#include "server/auth/auth.h"
#include "server/control/authorize.h"
#include "server/control/control.h"
#include "server/control/job_call.h"
#include "server/control/runs.h"
#include "server/control/stamp.h"
#include "server/control/submit.h"
#include "server/jobs/runs.h"
#include "server/jobs/schedule_times.h"

enum { TIMES_SHOWN = 5, EVERY_MS_MIN = 1000 };
#define EVERY_MS_MAX (3660ULL * 24 * 3600 * 1000)  // ten years

typedef Nodelink__V1__ScheduleRecord Record;

static bool may(struct nl_control_op *op, const char *verb, const Record *record) {
    const struct nl_server *server = op->control->server;
    const struct nl_wish wish = {.verb = verb, .agent = "", .about = record->schedule->plan->spec};
    nl_auth_caller(server, op->call, &op->who);
    return nl_access_allows(nl_cluster_state(server->cluster), &op->who, &wish, NULL, NULL);
}

// The record, if the caller may change it; else the call is ended.
static const Record *find(struct nl_control_op *op, const char *name) {
    const Record *record = nl_state_schedule(nl_cluster_state(op->control->server->cluster), name);
    if (record == NULL || !may(op, "view", record)) {
        nl_control_fail(op->call, NL_RPC_NOT_FOUND, "no schedule is called %s", name);
        return NULL;
    }
    if (!may(op, "cancel", record)) {
        nl_control_fail(op->call, NL_RPC_PERMISSION_DENIED,
                        "not allowed: schedule %s belongs to another user", name);
        return NULL;
    }
    return record;
}

// ---- set ---------------------------------------------------------------------

// The next times, from `first_ms` on (0: from the first one after now); 0: none. false: the call is
// ended.
static bool times_of(const struct nl_control_op *op, const Record *record, uint64_t first_ms,
                     uint64_t ret[TIMES_SHOWN]) {
    const Nodelink__V1__Schedule *schedule = record->schedule;
    uint64_t after_ms = nl_cluster_wall_ms(op->control->server->cluster);
    char error[512];
    memset(ret, 0, TIMES_SHOWN * sizeof *ret);
    ret[0] = first_ms;
    for (int i = first_ms != 0; i < TIMES_SHOWN && (i == 0 || ret[i - 1] != 0); i++) {
        if (nl_schedule_next(record, i > 0 ? ret[i - 1] : after_ms, &ret[i], error, sizeof error) !=
            NL_OK) {
            nl_control_fail(op->call, NL_RPC_INVALID_ARGUMENT, "%s", error);
            return false;
        }
    }
    if (ret[0] == 0 && schedule->at_ms != 0) {
        nl_control_fail(op->call, NL_RPC_INVALID_ARGUMENT, "at_ms: that time is in the past");
    } else if (ret[0] == 0) {
        nl_control_fail(op->call, NL_RPC_INVALID_ARGUMENT, "'%s' never comes", schedule->cron);
    }
    return ret[0] != 0;
}

static const char *problem_of(const Nodelink__V1__Schedule *s) {
    return s == NULL ? "schedule is missing"
           : !nl_text_id_ok(s->name) || strlen(s->name) > NL_STATE_ACCESS_NAME_MAX
               ? "name must have 1 to 64 characters from A-Z a-z 0-9 . _ : -"
           : (s->cron[0] != '\0') + (s->every_ms != 0) + (s->at_ms != 0) != 1
               ? "give exactly one of cron, every_ms and at_ms"
           : s->every_ms != 0 && (s->every_ms < EVERY_MS_MIN || s->every_ms > EVERY_MS_MAX)
               ? "every_ms must be between one second and ten years"
           : s->selection[0] == '\0'                                 ? "selection is missing"
           : s->overlap > NODELINK__V1__SCHEDULE__OVERLAP__SKIP_HOST ? "overlap: unknown value"
           : s->plan != NULL && s->plan->task_key[0] != '\0'
               ? "plan.task_key: a schedule with it would run only once"
           : s->plan != NULL && s->plan->n_agents > 0
               ? "plan.agents cannot be set in a schedule; use selection"
               : nl_run_plan_problem(s->plan);
}

static void reply_set(const struct nl_control_op *op, Nodelink__V1__ReplyHeader *header,
                      uint64_t times[TIMES_SHOWN], bool paused) {
    Nodelink__V1__SetScheduleReply reply = NODELINK__V1__SET_SCHEDULE_REPLY__INIT;
    reply.header = header;
    reply.paused = paused;
    reply.no_agents = op->user != NULL;
    reply.next_ms = times;
    while (reply.n_next_ms < TIMES_SHOWN && times[reply.n_next_ms] != 0) {
        reply.n_next_ms++;
    }
    nl_rpc_call_reply(op->call, &reply.base);
}

static void set_done(struct nl_control_op *op, struct nl_outcome outcome,
                     Nodelink__V1__ReplyHeader *header) {
    const Nodelink__V1__SetScheduleRequest *request = (const void *)op->request;
    const Record *stored =
        nl_state_schedule(nl_cluster_state(op->control->server->cluster), request->schedule->name);
    Record record = NODELINK__V1__SCHEDULE_RECORD__INIT;
    uint64_t times[TIMES_SHOWN];
    if (outcome.code != NL_OUTCOME_OK) {
        nl_control_fail(op->call, NL_RPC_RESOURCE_EXHAUSTED,
                        "failed: schedule %s is refused (%s): there are at most %u",
                        request->schedule->name, nl_outcome_name(outcome.code),
                        NL_STATE_SCHEDULES_MAX);
        return;
    }
    record = stored != NULL ? *stored : record;
    record.schedule = request->schedule;
    // Once may have been a moment ago.
    uint64_t at_ms = request->schedule->at_ms;
    if (times_of(op, &record, at_ms != 0 ? at_ms : record.paused ? 0 : record.next_ms, times)) {
        reply_set(op, header, times, record.paused);
    }
}

static void propose_set(struct nl_control_op *op, uint64_t next_ms) {
    const Nodelink__V1__SetScheduleRequest *request = (const void *)op->request;
    Nodelink__V1__Schedule schedule = *request->schedule;
    Nodelink__V1__ScheduleSet m = NODELINK__V1__SCHEDULE_SET__INIT;
    Nodelink__V1__Command command = NODELINK__V1__COMMAND__INIT;
    struct nl_signed_plan signed_plan;
    // With a trace, each of its runs would be a part of this call.
    nl_run_sign(op, schedule.plan, (char *)protobuf_c_empty_string, &signed_plan);
    schedule.plan = &signed_plan.plan;
    m.schedule = &schedule;
    m.next_ms = next_ms;
    command.body_case = NODELINK__V1__COMMAND__BODY_SCHEDULE_SET;
    command.schedule_set = &m;
    nl_control_write_stamped(op, &command);
}

// Whether the caller may do this somewhere, and change what is there under this name.
static bool may_set(struct nl_control_op *op) {
    const Nodelink__V1__Schedule *schedule =
        ((const Nodelink__V1__SetScheduleRequest *)(const void *)op->request)->schedule;
    const Record *old =
        nl_state_schedule(nl_cluster_state(op->control->server->cluster), schedule->name);
    return nl_run_may_begin(op, schedule->plan, NULL) &&
           (old == NULL || find(op, schedule->name) != NULL);
}

static void set_now(struct nl_control_op *op, Nodelink__V1__ReplyHeader *header) {
    const Nodelink__V1__SetScheduleRequest *request = (const void *)op->request;
    Record fresh = NODELINK__V1__SCHEDULE_RECORD__INIT;
    uint64_t times[TIMES_SHOWN];
    char error[512], **agents;
    size_t n;
    fresh.schedule = request->schedule;
    if (!may_set(op) || !times_of(op, &fresh, 0, times)) {
        return;
    }
    const Nodelink__V1__RunPlan *asked = request->schedule->plan;
    if (!nl_run_knows_check(op->control->server, asked)) {
        nl_control_fail(op->call, NL_RPC_NOT_FOUND, NL_RUN_NO_CHECK, asked->check->agent_id);
        return;
    }
    int rv = nl_schedule_agents(nl_cluster_state(op->control->server->cluster), request->schedule,
                                &agents, &n, error, sizeof error);
    free(agents);
    if (rv != NL_OK) {
        nl_control_fail(op->call, NL_RPC_INVALID_ARGUMENT, "%s",
                        rv == NL_EINVAL ? error : nl_strerror(rv));
        return;
    }
    op->user = n == 0 ? op->control : NULL;  // not NULL: no agent matches
    if (request->dry_run) {
        reply_set(op, header, times, false);
        return;
    }
    struct nl_control_op *write = nl_control_op_again(op);
    if (write == NULL) {
        return;
    }
    write->write_done = set_done;
    write->user = op->user;
    nl_control_op_name(write, "schedule %s", request->schedule->name);
    int32_t offset_s = 0;
    bool extended =
        request->schedule->overlap == NODELINK__V1__SCHEDULE__OVERLAP__SKIP_HOST ||
        asked->spec->upload[0] != '\0' ||
        (nl_timezone_offset(request->schedule->timezone, &offset_s) == NL_OK && offset_s != 0);
    if (nl_control_all_know(write, NL_STATE_RULES_RUNS, "schedules") &&
        (request->schedule->at_ms == 0 ||
         nl_control_all_know(write, NL_STATE_RULES_HOSTS, "schedules for one time")) &&
        nl_run_all_know(write, asked, extended)) {
        propose_set(write, times[0]);
    }
}

static void set_schedule(struct nl_rpc_call *call, void *user, ProtobufCMessage *message) {
    const Nodelink__V1__SetScheduleRequest *request = (const void *)message;
    const char *problem = problem_of(request->schedule);
    char unknown_zone[256];
    if (problem == NULL && request->schedule->timezone[0] != '\0' &&
        !nl_timezone_exists(request->schedule->timezone)) {
        snprintf(unknown_zone, sizeof unknown_zone,
                 "this node knows no time zone '%.64s'; use a name such as Europe/Berlin (from the "
                 "package tzdata) or an offset such as UTC+2",
                 request->schedule->timezone);
        nl_text_utf8_mend(unknown_zone);
        problem = unknown_zone;
    }
    if (problem != NULL) {
        nl_control_fail(call, NL_RPC_INVALID_ARGUMENT, "%s", problem);
        nl_rpc_message_free(message);
        return;
    }
    struct nl_control_op *op = nl_control_op_new(user, call, message);
    if (op != NULL) {
        op->read_done = set_now;
        op->is_scan = true;
        nl_control_read(op, NULL);
    }
}

void nl_control_set_schedule(struct nl_rpc_call *call, void *user, ProtobufCMessage *message) {
    static const nl_job_serve serve = set_schedule;
    const Nodelink__V1__Schedule *s =
        ((Nodelink__V1__SetScheduleRequest *)(void *)message)->schedule;
    if (s != NULL && s->plan != NULL && s->plan->spec != NULL && s->plan->spec->job[0] != '\0') {
        nl_job_call(call, user, message, &serve);
    } else {
        set_schedule(call, user, message);
    }
}

// ---- list --------------------------------------------------------------------

static void list_done(struct nl_control_op *op, Nodelink__V1__ReplyHeader *header) {
    const Nodelink__V1__ListSchedulesRequest *request = (const void *)op->request;
    const struct nl_state *state = nl_cluster_state(op->control->server->cluster);
    Record **list = calloc(NL_STATE_SCHEDULES_MAX, sizeof(Record *));
    struct nl_schedule_view *views = calloc(NL_STATE_SCHEDULES_MAX, sizeof *views);
    const Record *record = NULL;
    Nodelink__V1__ListSchedulesReply reply = NODELINK__V1__LIST_SCHEDULES_REPLY__INIT;
    bool room = list != NULL && views != NULL;
    while (room && (record = nl_state_schedule_next(state, record)) != NULL) {
        bool wanted = request->name[0] == '\0' || strcmp(request->name, record->name) == 0;
        if (wanted && may(op, "view", record)) {
            struct nl_schedule_view *view = &views[reply.n_schedules];
            nl_state_schedule_view(state, record, view);
            list[reply.n_schedules++] = &view->record;
        }
    }
    if (!room) {
        nl_control_fail(op->call, NL_RPC_RESOURCE_EXHAUSTED, "failed: this node is out of memory");
    } else if (request->name[0] != '\0' && reply.n_schedules == 0) {
        nl_control_fail(op->call, NL_RPC_NOT_FOUND, "no schedule is called %s", request->name);
    } else {
        reply.header = header;
        reply.schedules = list;
        reply.now_ms = nl_cluster_wall_ms(op->control->server->cluster);
        nl_rpc_call_reply(op->call, &reply.base);
    }
    free(list);
    free(views);
}

void nl_control_list_schedules(struct nl_rpc_call *call, void *user, ProtobufCMessage *message) {
    const Nodelink__V1__ListSchedulesRequest *request = (const void *)message;
    struct nl_control_op *op = nl_control_op_new(user, call, message);
    if (op != NULL) {
        op->read_done = list_done;
        op->is_scan = true;
        nl_control_read(op, request->read);
    }
}

// ---- change ------------------------------------------------------------------

static void reply_changed(struct nl_control_op *op, Nodelink__V1__ReplyHeader *header,
                          bool changed) {
    const Nodelink__V1__ChangeScheduleRequest *request = (const void *)op->request;
    const Record *record =
        nl_state_schedule(nl_cluster_state(op->control->server->cluster), request->name);
    Nodelink__V1__ChangeScheduleReply reply = NODELINK__V1__CHANGE_SCHEDULE_REPLY__INIT;
    reply.header = header;
    reply.changed = changed;
    reply.next_ms = record != NULL && !record->paused ? record->next_ms : 0;
    reply.run_id = request->run_id;
    nl_rpc_call_reply(op->call, &reply.base);
}

static void change_done(struct nl_control_op *op, struct nl_outcome outcome,
                        Nodelink__V1__ReplyHeader *header) {
    const Nodelink__V1__ChangeScheduleRequest *request = (const void *)op->request;
    const Record *record =
        nl_state_schedule(nl_cluster_state(op->control->server->cluster), request->name);
    if (outcome.code == NL_OUTCOME_NO_TASK) {
        nl_control_fail(op->call, NL_RPC_NOT_FOUND, "no schedule is called %s", request->name);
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
    Nodelink__V1__Command command = NODELINK__V1__COMMAND__INIT;
    m.name = request->name;
    m.verb = request->verb;
    m.next_ms = next_ms;
    command.body_case = NODELINK__V1__COMMAND__BODY_SCHEDULE_CHANGE;
    command.schedule_change = &m;
    nl_control_write(op, &command);
}

// A run of it, now.
static void propose_run(struct nl_control_op *op, const Record *record) {
    const Nodelink__V1__ChangeScheduleRequest *request = (const void *)op->request;
    Nodelink__V1__ScheduleFire m = NODELINK__V1__SCHEDULE_FIRE__INIT;
    Nodelink__V1__Command command = NODELINK__V1__COMMAND__INIT;
    char error[512] = "";
    int rv = nl_runs_command(op->control->server, record, request->run_id, &m, error, sizeof error);
    if (rv != NL_OK) {
        nl_control_op_fail(op, NL_RPC_FAILED_PRECONDITION, "failed: schedule %s: %s", record->name,
                           error[0] != '\0' ? error : nl_strerror(rv));
        return;
    }
    command.body_case = NODELINK__V1__COMMAND__BODY_SCHEDULE_FIRE;
    command.schedule_fire = &m;
    nl_control_write(op, &command);
    nl_runs_command_close(&m);
}

static void change_now(struct nl_control_op *op, Nodelink__V1__ReplyHeader *header) {
    const Nodelink__V1__ChangeScheduleRequest *request = (const void *)op->request;
    const Record *record = find(op, request->name);
    uint64_t times[TIMES_SHOWN] = {0};
    bool resume =
        request->run_id[0] == '\0' && request->verb == NODELINK__V1__SCHEDULE_CHANGE__VERB__RESUME;
    (void)header;
    // Pausing and removing it is like ending a task; this is not.
    if (record == NULL ||
        ((resume || request->run_id[0] != '\0') && !nl_run_may_go_on(op, record->schedule->plan)) ||
        (resume && !times_of(op, record, 0, times))) {
        return;
    }
    struct nl_control_op *write = nl_control_op_again(op);
    if (write == NULL) {
        return;
    }
    write->write_done = change_done;
    nl_control_op_name(write, "schedule %s", request->name);
    if (request->run_id[0] != '\0') {
        propose_run(write, record);
    } else {
        propose_change(write, times[0]);
    }
}

void nl_control_change_schedule(struct nl_rpc_call *call, void *user, ProtobufCMessage *message) {
    const Nodelink__V1__ChangeScheduleRequest *request = (const void *)message;
    bool run = request->run_id[0] != '\0';
    if (run ? !nl_text_id_ok(request->run_id) || strlen(request->run_id) > NL_STATE_RUN_ID_MAX
            : request->verb < NODELINK__V1__SCHEDULE_CHANGE__VERB__PAUSE ||
                  request->verb > NODELINK__V1__SCHEDULE_CHANGE__VERB__REMOVE) {
        nl_control_fail(call, NL_RPC_INVALID_ARGUMENT,
                        "verb must be PAUSE, RESUME or REMOVE, or run_id must be valid");
        nl_rpc_message_free(message);
        return;
    }
    struct nl_control_op *op = nl_control_op_new(user, call, message);
    if (op != NULL) {
        op->read_done = change_now;
        op->is_scan = true;
        nl_control_read(op, NULL);
    }
}
