// Prints the final summary of a run on many agents, with each agent's result.
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/text.h"
#include "common/json/view.h"
#include "common/proto/runs.h"
#include "common/term/escape.h"
#include "tools/run/batches.h"
#include "tools/run/many.h"
#include "tools/run/rollout.h"

#define DETAIL(name) NODELINK__V1__RUN_DETAIL__RUN_DETAIL_##name
#define MARK(name) NODELINK__V1__RUN_MARK__RUN_##name

enum { LIST_MS = 3000 };

static const char *get_job_outcome(const struct nl_run_job *job) {
    const struct nl_run_many *m = job->many;
    if (job->done) {
        return job->verdict.outcome;
    }
    // After the client stops following the run, the cluster may still start this task, or may have
    // started it already.
    bool open =
        m->roll != NULL && m->left &&
        (!nl_run_roll_is_ending(m->roll) ||
         nl_run_roll_mark(m->roll, (size_t)(job - m->jobs)) != NODELINK__V1__RUN_MARK__RUN_WAITING);
    return open ? "unknown" : "not_started";
}

// The task of a lost host is recorded as failed, although its command may have succeeded.
static const char *get_shown_state(const struct nl_run_job *job) {
    const char *outcome = get_job_outcome(job);
    bool lost = strcmp(job->state, "failed") == 0 && strcmp(outcome, "unknown") == 0;
    return job->accepted && !lost ? job->state : outcome;
}

// With --detach, the tasks were only submitted and have no results.
static bool is_detached(const struct nl_run_many *m) {
    return m->plan->options->detach && !m->cancelled;
}

// Whether the exit code of the job's command is all that there is to report.
static bool has_only_exit_code(const struct nl_run_job *job) {
    char usual[32];
    snprintf(usual, sizeof usual, "exit code %d", job->verdict.exit_code);
    if (!job->done || !job->accepted || job->unused || job->gaps) {
        return false;
    }
    return job->why != NULL ? strcmp(job->why, usual) == 0 : job->verdict.exit_code == 0;
}

// Returns true if the job belongs in the summary table. With aggregated output, plain successes are
// omitted because that output already shows them.
static bool belongs_in_summary(const struct nl_run_many *m, const struct nl_run_job *job) {
    if (job->unused || (m->plan->options->quiet && has_only_exit_code(job))) {
        return false;
    }
    return m->look == NULL || !job->done || job->verdict.exit_code != 0 || job->why != NULL ||
           job->gaps;
}

// Returns the lowest exit code above `after` among the jobs that --quiet leaves out of the table,
// or 0 if there is none.
static int next_exit_code(const struct nl_run_many *m, int after) {
    int next = 0;
    for (size_t i = 0; i < m->n; i++) {
        int code = m->jobs[i].verdict.exit_code;
        if (code > after && (next == 0 || code < next) && has_only_exit_code(&m->jobs[i])) {
            next = code;
        }
    }
    return next;
}

// Prints one line for each exit code, because a command such as grep fails on most hosts.
static void print_exit_codes(const struct nl_run_many *m) {
    const char **names = calloc(m->n + 1, sizeof *names);
    for (int code = next_exit_code(m, 0); code != 0; code = next_exit_code(m, code)) {
        size_t n = 0;
        for (size_t i = 0; names != NULL && i < m->n; i++) {
            if (m->jobs[i].verdict.exit_code == code && has_only_exit_code(&m->jobs[i])) {
                names[n++] = m->jobs[i].name;
            }
        }
        char *folded = names != NULL ? nl_run_fold(names, n) : NULL;
        fprintf(stderr, "exit code %d: %s\n", code, folded != NULL ? folded : "?");
        free(folded);
    }
    free((void *)names);
}

static void add_note(struct nl_table *table, const struct nl_run_job *job) {
    char when[NL_RUN_REPLAY_WHEN_SIZE];
    const char *note = job->gaps ? "output has gaps" : "";
    if (job->why != NULL) {
        note = job->why;
    }
    if (job->replay.replayed) {
        nl_table_add(table, "replayed (submitted %s)%s%s", nl_run_replay_when(when, job->replay),
                     note[0] != '\0' ? "; " : "", note);
    } else {
        nl_table_add(table, "%s", note);
    }
}

// Adds each unfinished host of the run to one of the sets. Returns false if no node can tell.
static bool ask_for_hosts(const struct nl_run_many *m, json_t *drained, json_t *changed) {
    Nodelink__V1__ListUnfinishedRequest request = NODELINK__V1__LIST_UNFINISHED_REQUEST__INIT;
    const struct nl_client_call call = {
        .method = "ListUnfinished", .request = &request.base, .timeout_ms = LIST_MS};
    struct nl_client_error error;
    request.run_id = m->roll->id;
    Nodelink__V1__UnfinishedReply *reply = nl_cli_try(m->cli, m->client, &call, &error);
    if (reply == NULL) {
        return false;
    }
    for (size_t i = 0; i < reply->n_hosts; i++) {
        const Nodelink__V1__UnfinishedHost *host = reply->hosts[i];
        json_object_set_new(host->hook_host[0] != '\0' ? drained : changed, host->agent,
                            json_true());
    }
    nl_rpc_message_free(&reply->base);
    return true;
}

// Prints a line if the set is not empty, and frees the set.
static void print_set(const char *before, json_t *set, const char *after) {
    char *names = nl_run_fold_set(set);
    if (names != NULL) {
        fputs(before, stderr);
        nl_print_escaped(stderr, names, 0);
        fprintf(stderr, "%s\n", after);
    }
    free(names);
    json_decref(set);
}

static bool is_kept_out(Nodelink__V1__RunDetail detail) {
    return detail == DETAIL(KEPT_OUT) || detail == DETAIL(RECHECK_FAILED);
}

// Whether the run has done its work on all hosts, so that a retry would change nothing.
static bool has_only_kept_out(const struct nl_run_many *m) {
    for (size_t i = 0; i < m->n; i++) {
        if (nl_run_roll_mark(m->roll, i) != NODELINK__V1__RUN_MARK__RUN_SUCCEEDED &&
            !is_kept_out(nl_run_host_detail(m->roll->run, i))) {
            return false;
        }
    }
    return true;
}

// Explains the failures that a retry alone would repeat.
static void print_obstacles(const struct nl_run_many *m) {
    json_t *away = json_object(), *no_after = json_object(), *kept_out = json_object();
    for (size_t i = 0; i < m->n; i++) {
        const struct nl_run_job *job = &m->jobs[i];
        Nodelink__V1__RunDetail detail = nl_run_host_detail(m->roll->run, i);
        bool is_skipped = nl_run_roll_mark(m->roll, i) == NODELINK__V1__RUN_MARK__RUN_SKIPPED;
        bool is_paused = detail == DETAIL(PAUSED) || (is_skipped && detail == DETAIL(NONE));
        if (job->unfinished && (is_paused || detail == DETAIL(OFFLINE))) {
            json_object_set_new(away, job->agent, json_true());
        } else if (job->lacks_after && detail == DETAIL(AFTER_FAILED)) {
            json_object_set_new(no_after, job->agent, json_true());
        } else if (is_kept_out(detail)) {
            json_object_set_new(kept_out, job->agent, json_true());
        }
    }
    print_set("Unfinished hosts that are paused or not connected: ", away,
              ". Resume or repair them, leave them out with '!NAME' in the selector, or clear them "
              "with nodelink unfinished clear.");
    print_set(
        "This run has no --after command to put these hosts back into service: ", no_after,
        ". Run it with --after, leave them out with '!NAME' in the selector, or put them back "
        "yourself and use nodelink unfinished clear.");
    print_set("Another deployment has left these hosts unfinished: ", kept_out,
              ". Find it with nodelink unfinished list and run it with a good version, or put the "
              "hosts back yourself and use nodelink unfinished clear.");
}

// After a failed --verify, a retry would install the same release again, which may be the cause.
static void print_next_steps(const struct nl_run_many *m) {
    const char *run = m->roll->id;
    size_t i = 0;
    while (i < m->n && nl_run_host_detail(m->roll->run, i) != DETAIL(UNHEALTHY)) {
        i++;
    }
    if (i == m->n) {
        fprintf(stderr, "Next: fix the cause, then use nodelink run --retry-failed %s\n", run);
        return;
    }
    char check[NL_RUN_TASK_ID_SIZE];
    nl_run_host_task_id(run, (uint32_t)i + 1, DETAIL(UNHEALTHY), check);
    fprintf(stderr,
            "Next: read the output of the failed health check with nodelink logs %s\n"
            "If the release is broken, roll back: deploy the last good version with the same job "
            "or rollout flags.\n"
            "If the cause was outside the release, fix it, then use nodelink run --retry-failed "
            "%s\n",
            check, run);
}

static void summarize_unfinished(const struct nl_run_many *m) {
    if (m->roll == NULL || m->left || (m->failed == 0 && m->done == m->n) ||
        (!m->roll->follow_ups && !m->roll->has_before)) {
        return;
    }
    json_t *drained = json_object(), *changed = json_object();
    if (!ask_for_hosts(m, drained, changed)) {
        fputs("Hosts may still be out of service or half updated; see nodelink unfinished list.\n",
              stderr);
    }
    bool any = json_object_size(drained) + json_object_size(changed) > 0;
    print_set("Hosts that were drained and did not succeed are still out of service: ", drained,
              "");
    print_set("Hosts that may be half updated: ", changed, "");
    print_obstacles(m);
    if (any && !has_only_kept_out(m)) {
        print_next_steps(m);
    }
}

static bool lacks_only_output(const struct nl_run_job *job) {
    return job->done && strcmp(job->verdict.outcome, "incomplete") == 0;
}

static void print_incomplete(const struct nl_run_many *m) {
    char *names = nl_run_many_fold(m, lacks_only_output);
    if (names != NULL && names[0] != '\0') {
        fprintf(stderr, "The command succeeded on %s, but its output is incomplete.\n", names);
    }
    free(names);
}

void nl_run_many_table(const struct nl_run_many *m) {
    static const char *const TITLES[] = {"AGENT", "STATE", "EXIT", "TIME", "TASK", "NOTE", NULL};
    struct nl_table table;
    char text[32];
    bool quiet = m->plan->options->quiet;
    nl_table_init(&table, TITLES);
    for (size_t i = 0; i < m->n; i++) {
        const struct nl_run_job *job = &m->jobs[i];
        if (!belongs_in_summary(m, job)) {
            continue;
        }
        nl_table_add(&table, "%s", job->name);
        nl_table_add(&table, "%s", get_shown_state(job));
        snprintf(text, sizeof text, "%d", job->verdict.exit_code);
        bool ended = job->done && !(job->accepted && is_detached(m));
        nl_table_add(&table, "%s", ended ? text : "-");
        bool has_time = job->done && (job->timed || m->plan->run == NULL);
        nl_table_add(&table, "%s", nl_format_age(text, has_time ? job->took_ms : UINT64_MAX));
        nl_table_add(&table, "%s", job->accepted ? job->task_id : "-");
        add_note(&table, job);
    }
    fflush(stdout);
    if ((m->look == NULL && !quiet) || table.n_cells > 0) {
        nl_table_print(&table, stderr);
    }
    if (quiet) {
        print_exit_codes(m);
    }
    if (!quiet || m->failed > 0 || m->done < m->n) {
        fprintf(stderr, "%zu of %zu %s\n", m->done - m->failed - m->unused, m->n - m->unused,
                is_detached(m) ? "submitted" : "succeeded");
    }
    print_incomplete(m);
    nl_run_replay_summarize(m);
    char text_of_run[1024];
    if (m->roll != NULL && nl_run_roll_verdict(m->roll, text_of_run, sizeof text_of_run) != NULL) {
        fprintf(stderr, "%s\n", text_of_run);
    }
    summarize_unfinished(m);
    if (m->plan->options->output_dir != NULL && !m->unwritten && !quiet) {
        fprintf(stderr, "their output is in %s\n", m->plan->options->output_dir);
    }
    nl_table_close(&table);
}

// A host can succeed without a task to show: a retry has continued it after its command, it needed
// no reboot, or its task was pruned.
static bool is_completed_by_run(const struct nl_run_job *job) {
    const struct nl_run_many *m = job->many;
    return job->done && m->roll != NULL && !is_detached(m) &&
           nl_run_roll_mark(m->roll, (size_t)(job - m->jobs)) == MARK(SUCCEEDED);
}

static json_t *job_json(const struct nl_run_job *job) {
    json_t *object = job->json != NULL ? json_incref(job->json) : json_object();
    json_object_set_new(object, "id", job->accepted ? json_string(job->task_id) : json_null());
    json_object_set_new(object, "agent", json_string(job->agent));
    if (job->step != NULL) {
        json_object_set_new(object, "step", json_string(job->step));
    }
    json_object_set_new(object, "outcome", json_string(get_job_outcome(job)));
    json_object_set_new(object, "exit", json_integer(job->verdict.exit_code));
    json_object_set_new(object, "took_ms", json_integer((json_int_t)job->took_ms));
    json_object_set_new(object, "note", json_string(job->why != NULL ? job->why : ""));
    if (job->json == NULL) {
        bool completed = is_completed_by_run(job);
        json_object_set_new(object, "state", completed ? json_string("completed") : json_null());
        json_object_set_new(object, "exit_code", completed ? json_integer(0) : json_null());
        json_object_set_new(object, "reason", json_string(job->why != NULL ? job->why : ""));
    }
    return nl_run_replay_json(object, job->replay);
}

// Prints JSON text with every line indented. This cannot alter a string, because line breaks inside
// JSON strings are escaped.
static int print_indented(const char *text, size_t len, void *user) {
    (void)user;
    while (len > 0) {
        const char *end = memchr(text, '\n', len);
        size_t n = end != NULL ? (size_t)(end - text) + 1 : len;
        fwrite(text, 1, n, stdout);
        fputs(end != NULL ? "    " : "", stdout);
        text += n;
        len -= n;
    }
    return 0;
}

// Prints one agent at a time, because the total output may not fit in memory.
void nl_run_many_json(struct nl_run_many *m, bool ok) {
    const char *outcome = !ok ? "failed" : is_detached(m) ? "submitted" : "completed";
    size_t succeeded = m->done - m->failed - m->unused, printed = 0;
    printf(
        "{\n  \"outcome\": \"%s\",\n  \"succeeded\": %zu,\n  \"failed\": %zu,\n"
        "  \"run\": %s%s%s,\n",
        outcome, succeeded, m->n - m->unused - succeeded, m->roll != NULL ? "\"" : "",
        m->roll != NULL ? m->roll->id : "null", m->roll != NULL ? "\"" : "");
    struct nl_run_replay oldest;
    size_t replayed = nl_run_replay_count(m, &oldest);
    if (oldest.replayed) {
        printf("  \"replayed\": true,\n  \"first_submitted_ms\": %" PRIu64
               ",\n  \"replayed_hosts\": %zu,\n",
               oldest.submitted_ms, replayed);
    }
    fputs("  \"tasks\": [", stdout);
    for (size_t i = 0; i < m->n && ferror(stdout) == 0; i++) {
        if (m->jobs[i].unused) {
            continue;
        }
        json_t *object = job_json(&m->jobs[i]);
        if (m->look != NULL) {
            nl_run_aggregate_json(m->look, &m->jobs[i], object);
        }
        fputs(printed++ == 0 ? "\n    " : ",\n    ", stdout);
        json_dump_callback(object, print_indented, NULL,
                           JSON_INDENT(2) | JSON_PRESERVE_ORDER | JSON_ENSURE_ASCII);
        json_decref(object);
    }
    fputs("\n  ]", stdout);
    json_t *rest = json_object();
    nl_output_attach_warnings(rest);
    if (json_object_size(rest) > 0) {
        fputs(",\n  \"warnings\": ", stdout);
        json_dumpf(json_object_get(rest, "warnings"), stdout, JSON_ENSURE_ASCII);
    }
    json_decref(rest);
    puts("\n}");
}
