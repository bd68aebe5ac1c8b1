// `nodelink failures`: lists everything that failed in a period.
//
// The list comes from the cluster's failure records. For the time before all nodes could record
// failures, it is rebuilt from the runs and tasks that still exist.
#include <stdlib.h>
#include <string.h>

#include "common/base/clock.h"
#include "common/json/view.h"
#include "common/proto/display.h"
#include "common/proto/messages.h"
#include "common/proto/run_marks.h"
#include "common/proto/runs.h"
#include "common/term/columns.h"
#include "tools/core/commands.h"
#include "tools/core/verdict.h"
#include "tools/run/batches.h"
#include "tools/run/runs.h"

#define MARK(name) NODELINK__V1__RUN_MARK__RUN_##name

enum { PAGE = 500, COMMAND_COLUMNS = 40 };

struct options {
    const char *since;
};
static const struct nl_arg ARGS[] = {
    {"since", 0, NL_ARG_STRING, offsetof(struct options, since), "WHEN", "24h",
     "Show failures since this time, or this long ago"},
    {0},
};

struct report {
    struct nl_cli *cli;
    uint64_t since_ms;
    uint64_t complete_after_ms, recorded_after_ms;  // as in ListFailuresReply
    json_t *rows;
    // The rows made from failure records. The key consists of the fields that a row's records
    // share.
    json_t *groups;
    json_t *explained;  // for each schedule, the reason in its newest record
    // maps each run ID to true if its rows come from the run instead of failure records
    json_t *runs;
    json_t *covered;  // IDs of tasks with an idempotency key that a listed run already covers
    const Nodelink__V1__Run *run;  // the run whose rows are being added
};

struct row {
    const char *kind, *id, *agents, *result, *reason, *cmd;
    uint64_t time_ms;
    const char *late_result;  // or NULL
    const char *job;          // or NULL
};

static json_t *add_row(struct report *r, const struct row *row) {
    json_array_append_new(
        r->rows,
        json_pack("{s:I, s:s, s:s, s:s, s:s, s:s, s:s, s:s, s:s}", "time_ms",
                  (json_int_t)row->time_ms, "kind", row->kind, "id", row->id, "agents", row->agents,
                  "result", row->result, "reason", row->reason, "cmd", row->cmd, "late_result",
                  nl_message_text(row->late_result), "job", nl_message_text(row->job)));
    return json_array_get(r->rows, json_array_size(r->rows) - 1);
}

// Reports the failure of a read, unless the object no longer exists.
static int end_read(const struct report *r, struct nl_pages *pages) {
    bool is_absent = pages->failed && pages->error.code == NL_RPC_NOT_FOUND;
    return is_absent ? NL_EXIT_OK : nl_cli_end_pages(r->cli, pages, "list failures");
}

// ---- runs --------------------------------------------------------------------

static bool remember_run(void *user, const Nodelink__V1__Run *run) {
    struct report *r = user;
    json_object_set_new(r->runs, run->id,
                        json_boolean(run->created_ms <= r->recorded_after_ms &&
                                     nl_run_has_failed(run) && nl_run_is_since(run, r->since_ms)));
    return true;
}

static void add_host_group_row(void *user, Nodelink__V1__RunMark mark, const char *note,
                               const char *agents, size_t n) {
    struct report *r = user;
    const Nodelink__V1__Run *run = r->run;
    bool left_out = mark == MARK(WAITING) && run->state == NODELINK__V1__RUN_STATE__RUN_STOPPED;
    (void)n;
    if (mark == MARK(SUCCEEDED) || mark == MARK(BEGUN) || (mark == MARK(WAITING) && !left_out)) {
        return;
    }
    add_row(r, &(struct row){.time_ms = run->finished_ms != 0 ? run->finished_ms : run->created_ms,
                             .kind = "run",
                             .id = run->id,
                             .agents = agents,
                             .result = left_out ? "not_started" : nl_run_mark_names[mark],
                             .reason = left_out ? run->reason : note,
                             .job = run->plan->spec->job,
                             .cmd = run->plan->spec->cmd});
}

static int add_run_rows(struct report *r, const char *id) {
    Nodelink__V1__GetRunRequest request = NODELINK__V1__GET_RUN_REQUEST__INIT;
    struct nl_pages pages = {.call = {.method = "GetRun", .request = &request.base}};
    request.run_id = (char *)(uintptr_t)id;
    const Nodelink__V1__GetRunReply *reply = nl_cli_next_page(r->cli, &pages);
    if (reply != NULL) {
        r->run = reply->run;
        const Nodelink__V1__RunPlan *plan = r->run->plan;
        nl_run_each_result(r->run, add_host_group_row, r);
        for (size_t i = 0; plan->task_key[0] != '\0' && i < plan->n_agents; i++) {
            char task[NL_KEYED_TASK_ID_SIZE];
            nl_keyed_task_id(plan->task_key, plan->agents[i], task);
            json_object_set_new(r->covered, task, json_true());
        }
    }
    return end_read(r, &pages);
}

static int add_failed_runs(struct report *r) {
    const char *id;
    json_t *failed;
    const Nodelink__V1__ListRunsRequest request = NODELINK__V1__LIST_RUNS_REQUEST__INIT;
    int rc = nl_runs_each(r->cli, request, remember_run, r);
    json_object_foreach(r->runs, id, failed) {
        rc = rc == NL_EXIT_OK && json_is_true(failed) ? add_run_rows(r, id) : rc;
    }
    return rc;
}

// ---- tasks and schedules -----------------------------------------------------

// Adds a failed task that no listed run covers. A failed task can outlive the record of its run.
static void add_failed_task(struct report *r, const Nodelink__V1__Task *task) {
    if (task->finished_ms < r->since_ms || task->finished_ms > r->recorded_after_ms ||
        json_object_get(r->runs, task->spec->run) != NULL ||
        json_object_get(r->covered, task->id) != NULL) {
        return;
    }
    const char *outcome = nl_verdict_of_task(task, false).outcome;
    add_row(r, &(struct row){.time_ms = task->finished_ms,
                             .kind = "task",
                             .id = task->id,
                             .agents = task->spec->agent_id,
                             .result = outcome,
                             .reason = task->reason,
                             .job = task->spec->job,
                             .cmd = task->spec->cmd});
}

static int add_failed_tasks(struct report *r) {
    Nodelink__V1__TaskState states[] = {NODELINK__V1__TASK_STATE__TASK_FAILED,
                                        NODELINK__V1__TASK_STATE__TASK_TIMED_OUT};
    Nodelink__V1__ListTasksRequest request = NODELINK__V1__LIST_TASKS_REQUEST__INIT;
    struct nl_pages pages = {.call = {.method = "ListTasks", .request = &request.base}};
    const Nodelink__V1__ListTasksReply *page;
    request.states = states;
    request.n_states = sizeof states / sizeof *states;
    request.limit = PAGE;
    while ((page = nl_cli_next_page(r->cli, &pages)) != NULL) {
        for (size_t i = 0; i < page->n_tasks; i++) {
            add_failed_task(r, page->tasks[i]);
        }
    }
    return end_read(r, &pages);
}

// Adds the schedules that are late or failing now, unless a failure record already gives the same
// reason.
static void add_unhealthy_schedules(struct report *r,
                                    const Nodelink__V1__ListSchedulesReply *reply) {
    for (size_t i = 0; i < reply->n_schedules; i++) {
        const Nodelink__V1__ScheduleRecord *record = reply->schedules[i];
        enum nl_schedule_health health = nl_schedule_health(record, reply->now_ms);
        bool over =
            nl_schedule_is_over(record) && record->last_ms != 0 && record->last_ms < r->since_ms;
        const char *reason = nl_schedule_health_reason(record, reply->now_ms);
        const char *recorded = json_string_value(json_object_get(r->explained, record->name));
        if (health >= NL_SCHEDULE_LATE && !over &&
            (recorded == NULL || strcmp(recorded, reason) != 0)) {
            uint64_t time_ms = health == NL_SCHEDULE_LATE ? record->next_ms : record->last_ms;
            add_row(r, &(struct row){.time_ms = time_ms != 0 ? time_ms : reply->now_ms,
                                     .kind = "schedule",
                                     .id = record->name,
                                     .agents = record->schedule->selection,
                                     .result = nl_schedule_health_name(health),
                                     .reason = reason,
                                     .job = record->schedule->plan->spec->job,
                                     .cmd = record->schedule->plan->spec->cmd});
        }
    }
}

static int add_schedules(struct report *r) {
    Nodelink__V1__ListSchedulesRequest request = NODELINK__V1__LIST_SCHEDULES_REQUEST__INIT;
    struct nl_pages pages = {.call = {.method = "ListSchedules", .request = &request.base}};
    const Nodelink__V1__ListSchedulesReply *page;
    while ((page = nl_cli_next_page(r->cli, &pages)) != NULL) {
        add_unhealthy_schedules(r, page);
    }
    return end_read(r, &pages);
}

// ---- records -----------------------------------------------------------------

// Adds a failure record. Records that differ only in their host or time share one row, which shows
// the newest time.
static void add_failure_record(struct report *r, const Nodelink__V1__Failure *f) {
    char key[2048];
    if (strcmp(f->kind, "run") == 0 && json_is_true(json_object_get(r->runs, f->id))) {
        return;
    }
    snprintf(key, sizeof key, "%s %s %s %s %s %s\n%s\n%s", f->job, f->kind, f->id, f->result,
             f->late_result, f->one_host ? "" : f->agents, f->reason, f->cmd);
    json_t *row = json_object_get(r->groups, key);
    if (row == NULL) {
        row = add_row(r, &(struct row){f->kind, f->id, f->agents, f->result, f->reason, f->cmd,
                                       f->time_ms, f->late_result, f->job});
        json_object_set_new(row, "hosts", json_object());
        json_object_set(r->groups, key, row);
    }
    json_object_set_new(json_object_get(row, "hosts"), f->agents, json_true());
    if (strcmp(f->kind, "schedule") == 0 && json_object_get(r->explained, f->id) == NULL) {
        json_object_set_new(r->explained, f->id, json_string(f->reason));
    }
}

static void fold_host_names(json_t *row) {
    json_t *hosts = json_object_get(row, "hosts");
    if (json_object_size(hosts) > 1) {
        char *agents = nl_run_fold_set(hosts);
        json_object_set_new(row, "agents", json_string(agents != NULL ? agents : "?"));
        free(agents);
    }
    json_object_del(row, "hosts");
}

static int add_unrecorded_failures(struct report *r) {
    if (r->recorded_after_ms == 0 || r->recorded_after_ms < r->since_ms) {
        return NL_EXIT_OK;
    }
    int rc = add_failed_runs(r);
    return rc == NL_EXIT_OK ? add_failed_tasks(r) : rc;
}

static int add_failures(struct report *r) {
    Nodelink__V1__ListFailuresRequest request = NODELINK__V1__LIST_FAILURES_REQUEST__INIT;
    struct nl_pages pages = {.call = {.method = "ListFailures", .request = &request.base}};
    request.since_ms = r->since_ms;
    request.limit = PAGE;
    const Nodelink__V1__ListFailuresReply *page = nl_cli_next_page(r->cli, &pages);
    if (page == NULL) {
        return nl_cli_end_pages(r->cli, &pages, "list failures");
    }
    r->recorded_after_ms = page->recorded_after_ms;
    int rc = add_unrecorded_failures(r);
    if (rc != NL_EXIT_OK) {
        nl_rpc_message_free(pages.page);
        return rc;
    }
    for (; page != NULL; page = nl_cli_next_page(r->cli, &pages)) {
        for (size_t i = 0; i < page->n_failures; i++) {
            add_failure_record(r, page->failures[i]);
        }
        r->complete_after_ms = page->complete_after_ms;
    }
    for (size_t i = 0; i < json_array_size(r->rows); i++) {
        fold_host_names(json_array_get(r->rows, i));
    }
    return end_read(r, &pages);
}

// ---- the list ----------------------------------------------------------------

static uint64_t get_row_time(const json_t *row) {
    return (uint64_t)json_integer_value(json_object_get(row, "time_ms"));
}

static int compare_newest_first(const void *left, const void *right) {
    const json_t *a = *(json_t *const *)left, *b = *(json_t *const *)right;
    int order = (get_row_time(a) < get_row_time(b)) - (get_row_time(a) > get_row_time(b));
    order = order != 0 ? order : strcmp(nl_member_text(a, "id"), nl_member_text(b, "id"));
    return order != 0 ? order : strcmp(nl_member_text(a, "result"), nl_member_text(b, "result"));
}

static void print_coverage_note(const struct report *r) {
    char time[32];
    fflush(stdout);
    if (!nl_output_shows_notes(r->cli)) {
        return;
    }
    if (r->complete_after_ms != 0 && r->complete_after_ms >= r->since_ms) {
        fprintf(stderr,
                "nodelink: note: the list may be incomplete up to %s, because older records "
                "expired, exceeded the limit, or predate an upgrade or restore\n",
                nl_format_time(time, r->complete_after_ms));
    } else if (json_array_size(r->rows) == 0 && nl_output_is_text(r->cli)) {
        fputs("No failures in this period.\n", stderr);
    }
}

static void add_reason_cell(struct nl_table *table, const json_t *row) {
    const char *reason = nl_member_text(row, "reason"), *late = nl_member_text(row, "late_result");
    for (int mark = 0; mark < NL_RUN_MARK_NAMES; mark++) {
        if (strcmp(late, nl_run_mark_names[mark]) == 0) {
            nl_table_add(table, "%s; %s", reason, nl_run_late_note((Nodelink__V1__RunMark)mark));
            return;
        }
    }
    nl_table_add(table, "%s", reason);
}

static int print_rows(const struct report *r) {
    static const char *const TITLES[] = {"TIME",   "KIND",    "ID",     "AGENTS",
                                         "RESULT", "COMMAND", "REASON", NULL};
    static const char *const KEYS[] = {"kind", "id", "agents", "result"};
    size_t n = json_array_size(r->rows);
    json_t **rows = calloc(n + 1, sizeof(json_t *));
    struct nl_table table;
    uint64_t n_json = 0;
    if (rows == NULL) {
        return nl_cli_usage(r->cli, "out of memory");
    }
    for (size_t i = 0; i < n; i++) {
        rows[i] = json_array_get(r->rows, i);
    }
    qsort((void *)rows, n, sizeof(json_t *), compare_newest_first);
    nl_table_init(&table, TITLES);
    for (size_t i = 0; i < n; i++) {
        char text[4 * COMMAND_COLUMNS];
        if (!nl_output_is_text(r->cli)) {
            nl_output_print_item(json_incref(rows[i]), &n_json);
            continue;
        }
        nl_table_add(&table, "%s", nl_format_time(text, get_row_time(rows[i])));
        for (size_t k = 0; k < sizeof KEYS / sizeof *KEYS; k++) {
            nl_table_add(&table, "%s", nl_member_text(rows[i], KEYS[k]));
        }
        char readable[NL_READABLE_CMD_SIZE];
        const char *job = nl_member_text(rows[i], "job");
        snprintf(readable, sizeof readable, "job %s", job);
        nl_text_fit(
            text, sizeof text,
            job[0] != '\0' ? readable : nl_readable_cmd(nl_member_text(rows[i], "cmd"), readable),
            COMMAND_COLUMNS);
        nl_table_add(&table, "%s", text);
        add_reason_cell(&table, rows[i]);
    }
    if (!nl_output_is_text(r->cli)) {
        nl_output_end_items(n_json);
    } else if (n > 0) {
        nl_table_print(&table, stdout);
    }
    print_coverage_note(r);
    nl_table_close(&table);
    free((void *)rows);
    return NL_EXIT_OK;
}

static int run_failures(struct nl_cli *cli, const struct nl_operands *operands,
                        const void *options) {
    struct report r = {.cli = cli};
    (void)operands;
    const char *since = ((const struct options *)options)->since;
    if (nl_cli_parse_when(cli, "since", since, &r.since_ms) != NL_EXIT_OK) {
        return NL_EXIT_USAGE;
    }
    if (r.since_ms > nl_clock_wall_ms()) {
        nl_output_note(cli, "--since is in the future, so no failed run or task is listed\n");
    }
    r.rows = json_array();
    r.runs = json_object();
    r.covered = json_object();
    r.groups = json_object();
    r.explained = json_object();
    int rc = add_failures(&r);
    rc = rc == NL_EXIT_OK ? add_schedules(&r) : rc;
    rc = rc == NL_EXIT_OK ? print_rows(&r) : rc;
    json_decref(r.rows);
    json_decref(r.groups);
    json_decref(r.explained);
    json_decref(r.runs);
    json_decref(r.covered);
    return rc;
}

const struct nl_command NL_CMD_FAILURES = {
    .name = "failures",
    .operands = "",
    .summary = "List what failed recently: runs, tasks and schedules",
    .details =
        "The list includes commands that failed or timed out, hosts that were not reached or whose "
        "outcome is unknown, scheduled runs that did not start, and schedules that are failing "
        "now. You see your own failures, and the failures on hosts that your roles let you view. "
        "The newest entry comes first. If the list may be incomplete, a note is printed on "
        "stderr.\n"
        "\n"
        "The exit code is 0 if the list could be read, even if it contains failures.\n",
    .examples = "# What failed last night?\nnodelink failures --since 12h\n",
    .args = ARGS,
    .options_size = sizeof(struct options),
    .run = run_failures,
};
