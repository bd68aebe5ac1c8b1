// ControlService: schedules. schedule_rights.h decides what users may do with those of others.
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "cluster/state/skipped_hosts.h"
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
#include "server/control/paging.h"
#include "server/control/records.h"
#include "server/control/runs.h"
#include "server/jobs/preview.h"
#include "server/jobs/runs.h"
#include "server/jobs/saved_job.h"
#include "server/jobs/schedule_job.h"
#include "server/jobs/schedule_turns.h"

// Limits how many schedules of one reply have their recent results, and how many name their skipped
// hosts. With those for all of 20,000 schedules, a reply without pages would be too large.
enum { WITH_RESULTS_MAX = 500, WITH_SKIPPED_MAX = 500 };
enum { NAME_SIZE = NL_STATE_ACCESS_NAME_MAX + 1 };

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

// Returns whether all nodes support the command. If not, ends the operation.
static bool all_nodes_support(struct nl_control_op *op, const Nodelink__V1__Command *command) {
    if (command->body_case != NODELINK__V1__COMMAND__BODY_SCHEDULE_SET) {
        return true;
    }
    const Nodelink__V1__Schedule *schedule = command->schedule_set->schedule;
    int32_t offset_s = 0;
    bool extended =
        command->schedule_set->pause != NODELINK__V1__SCHEDULE_SET__PAUSE__IF_UNCHANGED ||
        schedule->overlap == NODELINK__V1__SCHEDULE__OVERLAP__SKIP_HOST ||
        schedule->plan->spec->upload[0] != '\0' ||
        (nl_timezone_offset(schedule->timezone, &offset_s) == NL_OK && offset_s != 0);
    return nl_control_all_know(op, NL_STATE_RULES_RUNS, "schedules") &&
           (schedule->at_ms == 0 ||
            nl_control_all_know(op, NL_STATE_RULES_HOSTS, "schedules for one time")) &&
           (!nl_schedule_is_trigger(schedule) ||
            nl_control_all_know(op, NL_STATE_RULES_PLANS, "schedules for join and boot")) &&
           nl_run_all_know(op, schedule->plan, extended);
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
    if (all_nodes_support(write, prepared->command)) {
        nl_edit_write(write, prepared->command);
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

// ---- list --------------------------------------------------------------------

// A schedule stores its job's command as it was when the schedule was saved, but runs the current
// one. Returns that spec if it differs, or else NULL. The caller frees it.
static Nodelink__V1__TaskSpec *changed_job_spec(const struct nl_state *state,
                                                const Record *record) {
    const Nodelink__V1__TaskSpec *stored = record->schedule->plan->spec;
    const Nodelink__V1__JobSet *job = nl_state_job(state, stored->job);
    const Nodelink__V1__TaskSpec asked = nl_saved_job_asked(stored);
    Nodelink__V1__TaskSpec *current = NULL;
    char why[NL_SAVED_JOB_WHY];
    if (job == NULL || nl_saved_job_fill(job, &asked, &current, why) != NL_OK) {
        return NULL;
    }
    if (nl_spec_same_command(current, stored) && current->timeout_ms == stored->timeout_ms &&
        nl_message_same_field(&current->base, &stored->base, "secrets")) {
        nl_rpc_message_free(&current->base);
        return NULL;
    }
    return current;
}

struct listing {
    const struct nl_control_op *op;
    struct nl_schedule_view *views;
    size_t n_views;
    struct nl_turns_report hosts;                        // for a request that names one schedule
    struct nl_skipped_hosts *skipped[WITH_SKIPPED_MAX];  // owned
    size_t n_skipped;
};

// Replaces the stored list of skipped hosts with the current one, which names only the hosts that
// the caller may see. Without memory, it names none.
static void view_skipped_hosts(struct listing *listing, const Record *record, Record *view) {
    const struct nl_state *state = nl_control_state(listing->op);
    struct nl_skipped_hosts all;
    nl_state_skipped_hosts(state, record, &all);
    view->skipped_hosts_count = all.count;
    view->skipped_hosts_since_ms = nl_skipped_since_ms(&all);
    view->n_skipped_hosts = view->unnamed_since_ms = view->skipped_firing = 0;
    bool names = all.n_named > 0 && listing->n_skipped < WITH_SKIPPED_MAX;
    struct nl_skipped_hosts *shown = names ? malloc(sizeof *shown) : NULL;
    if (shown == NULL) {
        return;
    }
    listing->skipped[listing->n_skipped++] = shown;
    view->skipped_hosts = shown->pointers;
    for (size_t i = 0; i < all.n_named; i++) {
        if (nl_access_shows(state, &listing->op->who, all.named[i].agent, NULL)) {
            shown->named[i] = all.named[i];
            shown->named[i].last_ms = shown->named[i].serial = 0;
            shown->pointers[view->n_skipped_hosts++] = &shown->named[i];
        }
    }
}

static const void *view_schedule(void *user, const void *stored) {
    struct listing *listing = user;
    const Record *record = stored;
    const Nodelink__V1__ListSchedulesRequest *request = (const void *)listing->op->request;
    const struct nl_state *state = nl_control_state(listing->op);
    struct nl_schedule_view *view = &listing->views[listing->n_views++];
    nl_state_schedule_view(state, record, view);
    view->record.n_results = listing->n_views <= WITH_RESULTS_MAX ? record->n_results : 0;
    view->record.current_spec = changed_job_spec(state, record);
    view_skipped_hosts(listing, record, &view->record);
    if (request->name[0] != '\0') {
        view->record.hosts = nl_turns_report(state, record, &listing->op->who, &listing->hosts);
        view->record.warning = nl_message_text(nl_schedule_lock_warning(state, record->schedule));
    }
    return &view->record;
}

// Collects the names of the schedules that the caller may see: those of the page and one more, or
// all of them. Returns false if memory runs out.
static bool search_slice(const struct nl_control_op *op, struct nl_listing *search) {
    const Nodelink__V1__ListSchedulesRequest *request = (const void *)op->request;
    size_t limit = request->page_size < NL_PAGE_RECORDS_MAX ? request->page_size : NL_PAGE_RECORDS_MAX;
    bool is_single = request->name[0] != '\0';
    for (int i = 0; i < NL_LISTING_SLICE && !search->has_all; i++) {
        const Record *record = is_single ? nl_state_schedule(nl_control_state(op), request->name)
                                         : nl_state_schedule_after(nl_control_state(op), search->at);
        bool visible = record != NULL && nl_viewer_sees_schedule(search->viewer, record->schedule);
        if (nl_viewer_status(search->viewer) != NL_OK) {
            break;
        }
        if (record != NULL) {
            memcpy(search->at, record->name, strlen(record->name) + 1);
        }
        if (visible && nl_buf_append(&search->found, search->at, NAME_SIZE) != NL_OK) {
            return false;
        }
        search->has_all =
            record == NULL || is_single || (limit > 0 && search->found.len / NAME_SIZE > limit);
    }
    return true;
}

// Returns the number of records, and moves their names to the front. A schedule may have changed
// since the search found it.
static size_t look_up_found(const struct nl_control_op *op, const struct nl_listing *search,
                            const Record **ret) {
    size_t n = 0;
    for (size_t at = 0; at < search->found.len; at += NAME_SIZE) {
        ret[n] = nl_state_schedule(nl_control_state(op), (const char *)search->found.data + at);
        n += ret[n] != NULL && nl_viewer_sees_schedule(search->viewer, ret[n]->schedule);
    }
    for (size_t i = 0; nl_viewer_status(search->viewer) == NL_OK && i < n; i++) {
        memcpy(search->found.data + i * NAME_SIZE, ret[i]->name, strlen(ret[i]->name) + 1);
    }
    return n;
}

// Without its extra record, a full page would look like the last one. If a record has gone, the
// search therefore continues.
static bool is_page_intact(struct nl_control_op *op, struct nl_listing *search, size_t n) {
    if (n == search->found.len / NAME_SIZE) {
        return true;
    }
    search->found.len = n * NAME_SIZE;
    search->has_all = false;
    nl_listing_pause(op);
    return false;
}

static void reply_found(struct nl_control_op *op, Nodelink__V1__ReplyHeader *header,
                        struct nl_listing *search) {
    const Nodelink__V1__ListSchedulesRequest *request = (const void *)op->request;
    Nodelink__V1__ListSchedulesReply reply = NODELINK__V1__LIST_SCHEDULES_REPLY__INIT;
    struct listing listing = {.op = op};
    struct nl_page page = {.view = view_schedule, .user = &listing};
    size_t n = search->found.len / NAME_SIZE;
    const Record **list = calloc(n + 1, sizeof(Record *));
    listing.views = calloc(n + 1, sizeof *listing.views);
    if (list == NULL || listing.views == NULL) {
        nl_control_no_memory(op->call);
        goto done;
    }
    reply.header = header;
    reply.schedules = (Record **)(uintptr_t)list;
    reply.n_schedules = look_up_found(op, search, list);
    reply.now_ms = nl_cluster_wall_ms(op->control->server->cluster);
    if (!nl_listing_end(op) || !is_page_intact(op, search, reply.n_schedules)) {
        goto done;
    }
    nl_schedules_sort(reply.schedules, request->page_size == 0 ? reply.n_schedules : 0);
    if (!nl_page_cut(op, &reply.base, &page)) {
        goto done;
    }
    if (request->name[0] != '\0' && reply.n_schedules == 0) {
        nl_control_fail(op->call, NL_RPC_NOT_FOUND, "no schedule is called %s", request->name);
    } else {
        nl_rpc_call_reply(op->call, &reply.base);
    }
done:
    for (size_t i = 0; i < listing.n_views; i++) {
        nl_rpc_message_free((ProtobufCMessage *)listing.views[i].record.current_spec);
    }
    for (size_t i = 0; i < listing.n_skipped; i++) {
        free(listing.skipped[i]);
    }
    free((void *)list);
    free(listing.views);
}

static void reply_schedule_list(struct nl_control_op *op, Nodelink__V1__ReplyHeader *header) {
    const Nodelink__V1__ListSchedulesRequest *request = (const void *)op->request;
    bool is_first_pass = op->kept == NULL;
    struct nl_listing *search = nl_listing_begin(op);
    if (search == NULL) {
        return;
    }
    if (is_first_pass) {
        nl_text_format(search->at, sizeof search->at, "%s", nl_page_last_name(request->page_token));
    }
    if (!search_slice(op, search)) {
        nl_control_no_memory(op->call);
    } else if (search->has_all) {
        reply_found(op, header, search);
    } else {
        nl_listing_pause(op);
    }
}

void nl_control_list_schedules(struct nl_control_op *op) {
    nl_list_read(op, reply_schedule_list);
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

static void on_change_written(struct nl_control_op *op, struct nl_outcome outcome,
                              Nodelink__V1__ReplyHeader *header) {
    const Nodelink__V1__ChangeScheduleRequest *request = (const void *)op->request;
    const Record *record = nl_state_schedule(nl_control_state(op), request->name);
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
