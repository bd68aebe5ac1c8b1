#include "tools/task/job_history.h"

#include <stdlib.h>
#include <string.h>

#include "common/base/clock.h"
#include "common/base/text.h"
#include "common/json/view.h"
#include "common/proto/messages.h"
#include "common/term/columns.h"

enum { SHOWN = 10, PAGE = 1000 };

// Borrows from a reply.
struct nl_job_start {
    const char *kind, *id, *state;
    const Nodelink__V1__TaskSpec *spec;
    uint64_t created_ms;
};

static bool fetch_runs_and_tasks(struct nl_cli *cli, const char *name, struct nl_job_history *ret) {
    Nodelink__V1__ListRunsRequest runs = NODELINK__V1__LIST_RUNS_REQUEST__INIT;
    Nodelink__V1__ListTasksRequest tasks = NODELINK__V1__LIST_TASKS_REQUEST__INIT;
    struct nl_client_error error;
    bool all = name[0] == '\0';
    runs.job = tasks.job = nl_message_text(all ? "*" : name);
    runs.limit = tasks.limit = all ? PAGE : SHOWN;
    runs.latest = all;
    tasks.standalone = tasks.brief = true;
    const struct nl_client_call list_runs = {.method = "ListRuns", .request = &runs.base};
    const struct nl_client_call list_tasks = {.method = "ListTasks", .request = &tasks.base};
    ret->runs = nl_cli_try(cli, NULL, &list_runs, &error);
    ret->tasks = ret->runs != NULL ? nl_cli_try(cli, NULL, &list_tasks, &error) : NULL;
    if (ret->tasks != NULL) {
        return true;
    }
    nl_cli_confirm(cli, "nodelink: note: cannot read the results of jobs: %s", error.text);
    return false;
}

static int compare_newest_first(const void *a, const void *b) {
    const struct nl_job_start *x = a, *y = b;
    return (x->created_ms < y->created_ms) - (x->created_ms > y->created_ms);
}

// Returns false if memory runs out.
static bool merge_starts(struct nl_job_history *h) {
    const Nodelink__V1__ListRunsReply *runs = (const void *)h->runs;
    const Nodelink__V1__ListTasksReply *tasks = (const void *)h->tasks;
    h->starts = calloc(runs->n_runs + tasks->n_tasks + 1, sizeof *h->starts);
    if (h->starts == NULL) {
        return false;
    }
    for (size_t i = 0; i < runs->n_runs; i++) {
        const Nodelink__V1__Run *run = runs->runs[i];
        h->starts[h->n++] = (struct nl_job_start){"run", run->id, nl_run_state_name(run),
                                                  run->plan->spec, run->created_ms};
    }
    for (size_t i = 0; i < tasks->n_tasks; i++) {
        const Nodelink__V1__Task *task = tasks->tasks[i];
        h->starts[h->n++] = (struct nl_job_start){
            "task", task->id, nl_format_task_state(task->state), task->spec, task->created_ms};
    }
    qsort(h->starts, h->n, sizeof *h->starts, compare_newest_first);
    return true;
}

void nl_job_history_read(struct nl_cli *cli, const char *name, struct nl_job_history *ret) {
    *ret = (struct nl_job_history){0};
    ret->known = fetch_runs_and_tasks(cli, name, ret) && merge_starts(ret);
    ret->n = ret->known ? ret->n : 0;
}

void nl_job_history_close(struct nl_job_history *history) {
    free(history->starts);
    nl_rpc_message_free(history->runs);
    nl_rpc_message_free(history->tasks);
}

void nl_job_history_add_cell(const struct nl_job_history *history, const char *job,
                             struct nl_table *table) {
    uint64_t now_ms = nl_clock_wall_ms();
    for (size_t i = 0; i < history->n; i++) {
        const struct nl_job_start *start = &history->starts[i];
        char age[32];
        if (strcmp(start->spec->job, job) == 0) {
            nl_format_age(age, now_ms > start->created_ms ? now_ms - start->created_ms : 0);
            nl_table_add(table, "%s, %s ago", start->state, age);
            return;
        }
    }
    nl_table_add(table, "%s", history->known ? "" : "?");
}

void nl_job_history_print(const struct nl_job_history *history) {
    static const char *const TITLES[] = {"STARTED", "RESULT", "BY", "TYPE", "ID", NULL};
    struct nl_table table;
    if (history->n == 0) {
        return;
    }
    nl_table_init(&table, TITLES);
    for (size_t i = 0; i < history->n && i < SHOWN; i++) {
        const struct nl_job_start *start = &history->starts[i];
        char time[32];
        nl_table_add(&table, "%s", nl_format_time(time, start->created_ms));
        nl_table_add(&table, "%s", start->state);
        nl_table_add(&table, "%s", start->spec->submitted_by);
        nl_table_add(&table, "%s", start->kind);
        nl_table_add(&table, "%s", start->id);
    }
    putchar('\n');
    nl_table_print(&table, stdout);
    nl_table_close(&table);
}
