#include "tools/task/job_history.h"

#include <stdlib.h>
#include <string.h>

#include "common/base/clock.h"
#include "common/base/text.h"
#include "common/json/view.h"
#include "common/proto/messages.h"
#include "common/term/columns.h"

enum { SHOWN = 10, HOSTS_NAMED = 5, NAMES_SIZE = 1024, PAGE = 1000 };

// Borrows from a reply.
struct nl_job_start {
    const char *kind, *id, *state;
    const Nodelink__V1__TaskSpec *spec;
    uint64_t created_ms;
    const Nodelink__V1__Task *task;  // NULL for a run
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
    nl_cli_confirm(cli, "nodelink: warning: cannot read the results of jobs: %s", error.text);
    return false;
}

static int compare_newest_first(const void *a, const void *b) {
    const struct nl_job_start *x = a, *y = b;
    return (x->created_ms < y->created_ms) - (x->created_ms > y->created_ms);
}

// Returns false if memory runs out, or if an older node has ignored the filters.
static bool merge_starts(const char *name, struct nl_job_history *h) {
    const Nodelink__V1__ListRunsReply *runs = (const void *)h->runs;
    const Nodelink__V1__ListTasksReply *tasks = (const void *)h->tasks;
    h->starts = calloc(runs->n_runs + tasks->n_tasks + 1, sizeof *h->starts);
    if (h->starts == NULL) {
        return false;
    }
    for (size_t i = 0; i < runs->n_runs; i++) {
        const Nodelink__V1__Run *run = runs->runs[i];
        h->starts[h->n++] = (struct nl_job_start){
            "run", run->id, nl_run_state_name(run), run->plan->spec, run->created_ms, NULL};
    }
    for (size_t i = 0; i < tasks->n_tasks; i++) {
        const Nodelink__V1__Task *task = tasks->tasks[i];
        h->starts[h->n++] =
            (struct nl_job_start){"task",     task->id,         nl_format_task_state(task->state),
                                  task->spec, task->created_ms, task};
    }
    for (size_t i = 0; i < h->n; i++) {
        const Nodelink__V1__TaskSpec *spec = h->starts[i].spec;
        if (spec == NULL || spec->job[0] == '\0' || spec->run[0] != '\0' ||
            (name[0] != '\0' && strcmp(spec->job, name) != 0)) {
            return false;
        }
    }
    qsort(h->starts, h->n, sizeof *h->starts, compare_newest_first);
    return true;
}

void nl_job_history_read(struct nl_cli *cli, const char *name, struct nl_job_history *ret) {
    *ret = (struct nl_job_history){0};
    ret->known = fetch_runs_and_tasks(cli, name, ret) && merge_starts(name, ret);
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

// ---- newer starts than a retried run -----------------------------------------

// A root is "ID@TIME".
static bool is_same_chain(const Nodelink__V1__Run *a, const Nodelink__V1__Run *b) {
    const char *x = a->plan->retry_root[0] != '\0' ? a->plan->retry_root : a->id;
    const char *y = b->plan->retry_root[0] != '\0' ? b->plan->retry_root : b->id;
    size_t len = strcspn(x, "@");
    return len == strcspn(y, "@") && strncmp(x, y, len) == 0;
}

// Adds the hosts of another run to `results`, as true if every step has succeeded there.
static void read_run_results(struct nl_cli *cli, const Nodelink__V1__Run *retried, const char *id,
                             json_t *results) {
    Nodelink__V1__GetRunRequest request = NODELINK__V1__GET_RUN_REQUEST__INIT;
    const struct nl_client_call call = {.method = "GetRun", .request = &request.base};
    struct nl_client_error ignored;
    request.run_id = nl_message_text(id);
    Nodelink__V1__GetRunReply *reply = nl_cli_try(cli, NULL, &call, &ignored);
    const Nodelink__V1__Run *run = reply != NULL ? reply->run : NULL;
    bool ok = run != NULL && !is_same_chain(run, retried);
    for (size_t i = 0; ok && i < run->plan->n_agents && i < run->marks.len; i++) {
        const char *host = run->plan->agents[i];
        bool unused = run->marks.data[i] == NODELINK__V1__RUN_MARK__RUN_SKIPPED;
        if (!unused && !json_is_false(json_object_get(results, host))) {
            json_object_set_new(
                results, host,
                json_boolean(run->marks.data[i] == NODELINK__V1__RUN_MARK__RUN_SUCCEEDED));
        }
    }
    nl_rpc_message_free((ProtobufCMessage *)reply);
}

// Removes these hosts from `results`, and names those that have succeeded.
static bool take_succeeded(json_t *results, char *const *hosts, size_t n, char names[NAMES_SIZE]) {
    size_t found = 0;
    names[0] = '\0';
    for (size_t i = 0; i < n; i++) {
        if (json_is_true(json_object_get(results, hosts[i])) && found++ <= HOSTS_NAMED) {
            nl_text_append(names, NAMES_SIZE, found > 1 ? ", " : "");
            nl_text_append(names, NAMES_SIZE, found > HOSTS_NAMED ? "..." : hosts[i]);
        }
        json_object_del(results, hosts[i]);  // several steps may have this host
    }
    return found > 0;
}

static bool warn_if_succeeded(struct nl_cli *cli, const Nodelink__V1__Run *retried,
                              const struct nl_job_start *start, char *const *hosts, size_t n) {
    json_t *results = json_object();
    char names[NAMES_SIZE];
    if (start->task == NULL) {
        read_run_results(cli, retried, start->id, results);
    } else if (start->task->state == NODELINK__V1__TASK_STATE__TASK_COMPLETED) {
        json_object_set_new(results, start->spec->agent_id, json_true());
    }
    bool overlaps = take_succeeded(results, hosts, n, names);
    if (overlaps) {
        fprintf(stderr,
                "nodelink: warning: the newer %s %s of job %s has succeeded on %s; this retry "
                "uses the parameters of run %s, and may undo that\n",
                start->kind, start->id, start->spec->job, names, retried->id);
    }
    if (take_succeeded(results, retried->plan->agents, retried->plan->n_agents, names)) {
        fprintf(stderr,
                "nodelink: warning: this retry leaves out %s, where the newer %s %s of job %s has "
                "succeeded; to give all hosts the same version, run the job again instead\n",
                names, start->kind, start->id, start->spec->job);
    }
    json_decref(results);
    return overlaps;
}

static bool warn_of_newer_start(struct nl_cli *cli, const Nodelink__V1__Run *run, const char *job,
                                char *const *hosts, size_t n) {
    struct nl_job_history history;
    bool warned = false;
    nl_job_history_read(cli, job, &history);
    for (size_t i = 0; !warned && i < history.n; i++) {
        const struct nl_job_start *start = &history.starts[i];
        warned =
            start->created_ms > run->created_ms && warn_if_succeeded(cli, run, start, hosts, n);
    }
    nl_job_history_close(&history);
    return warned;
}

void nl_job_history_warn_of_newer(struct nl_cli *cli, const Nodelink__V1__Run *run,
                                  char *const *hosts, size_t n) {
    const Nodelink__V1__RunPlan *plan = run->plan;
    if (plan->spec->job[0] == '\0' || warn_of_newer_start(cli, run, plan->spec->job, hosts, n)) {
        return;
    }
    // A rollback may have run only the job of one step.
    for (size_t i = 0; i < plan->n_steps; i++) {
        if (warn_of_newer_start(cli, run, plan->steps[i], hosts, n)) {
            return;
        }
    }
}
