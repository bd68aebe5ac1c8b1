// A copy to many agents: the files are uploaded to the cluster once, and a run delivers them.
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/clock.h"
#include "common/base/err.h"
#include "common/base/text.h"
#include "common/tree/path.h"
#include "tools/copy/copy.h"
#include "tools/copy/task.h"
#include "tools/copy/upload.h"
#include "tools/core/format.h"
#include "tools/core/progress.h"
#include "tools/run/many.h"
#include "tools/run/run.h"

// ---- the result ------------------------------------------------------------

// Returns the agent's result, or NULL if its copy did not complete.
static json_t *parse_agent_result(const struct nl_run_job *job) {
    const struct nl_buf *said = &job->said[NL_STDOUT];
    struct nl_copy_state state;
    size_t told = nl_copy_progress_told((const char *)said->data, said->len, &state);
    json_t *result = json_loadb((const char *)said->data + told, said->len - told, 0, NULL);
    if (!json_is_object(result)) {
        json_decref(result);
        return NULL;
    }
    return result;
}

// The digests are the same for all agents, so print them once.
static void print_digests(const struct nl_run_many *m) {
    json_t *result = NULL;
    for (size_t i = 0; result == NULL && i < m->n; i++) {
        result = parse_agent_result(&m->jobs[i]);
    }
    nl_copy_print_sums(result);
    json_decref(result);
}

static void print_table(const struct nl_run_many *m) {
    static const char *const TITLES[] = {"AGENT",   "STATE",     "SIZE", "TIME",
                                         "CHANGED", "UNCHANGED", "NOTE", NULL};
    struct nl_table table;
    nl_table_init(&table, TITLES);
    for (size_t i = 0; i < m->n; i++) {
        const struct nl_run_job *job = &m->jobs[i];
        json_t *result = parse_agent_result(job);
        char size[32], took[32];
        nl_format_size(size, (uint64_t)json_integer_value(json_object_get(result, "bytes")));
        nl_text_duration(took, job->took_ms);
        nl_table_add(&table, "%s", job->agent);
        nl_table_add(&table, !job->done                    ? "not started"
                             : job->verdict.exit_code == 0 ? "copied"
                                                           : "failed");
        nl_table_add(&table, "%s", result != NULL ? size : "-");
        nl_table_add(&table, "%s", job->done ? took : "-");
        nl_copy_add_counts(&table, result);
        nl_table_add(&table, "%s", job->why != NULL ? job->why : "");
        json_decref(result);
    }
    nl_table_print(&table, stderr);
    fprintf(stderr, "%zu of %zu copied", m->done - m->failed, m->n);
    print_digests(m);
    nl_table_close(&table);
}

static void print_json(const struct nl_run_many *m) {
    json_t *list = json_array();
    for (size_t i = 0; i < m->n; i++) {
        const struct nl_run_job *job = &m->jobs[i];
        const struct nl_buf *complaints = &job->said[NL_STDERR];
        json_t *copy = parse_agent_result(job);
        copy = copy != NULL ? copy : json_object();
        json_object_set_new(copy, "agent", json_string(job->agent));
        json_object_set_new(copy, "task", job->accepted ? json_string(job->task_id) : json_null());
        json_object_set_new(copy, "outcome",
                            json_string(job->done ? job->verdict.outcome : "not_started"));
        json_object_set_new(copy, "exit", json_integer(job->verdict.exit_code));
        if (job->why != NULL) {
            json_object_set_new(copy, "reason", json_string(job->why));
        }
        if (complaints->len > 0) {
            json_object_set_new(copy, "stderr",
                                json_stringn((const char *)complaints->data, complaints->len));
        }
        json_array_append_new(list, copy);
    }
    nl_output_print(json_pack("{s:I, s:I, s:o}", "succeeded", (json_int_t)(m->done - m->failed),
                              "failed", (json_int_t)(m->n - m->done + m->failed), "copies", list));
}

static void report_results(const struct nl_run_many *m, bool ok) {
    (void)ok;
    if (!nl_output_is_text(m->cli)) {
        print_json(m);
    } else {
        print_table(m);
    }
}

// A report's function gets only the plan, so the plan is the first member.
struct copy_plan {
    struct nl_run_plan plan;
    const struct nl_copy *copy;
    bool *ret_tolerated;
};

static void report_failures(const struct nl_run_many *m, bool ok) {
    const struct copy_plan *p = (const void *)m->plan;
    bool tolerated = !m->cancelled && !m->abandoned && m->done > m->failed;
    for (size_t i = 0; tolerated && i < m->n; i++) {
        const struct nl_run_job *job = &m->jobs[i];
        if (!job->done || job->verdict.exit_code != 0) {
            const char *why = job->why;
            nl_output_notice(m->cli, "the copy to %s has failed%s%s", job->agent,
                             why != NULL ? ": " : "", why != NULL ? why : "");
            tolerated = p->copy->on_failure(p->copy->user, job->agent) == NL_OK;
        }
    }
    *p->ret_tolerated = tolerated;
    if (!ok && !tolerated) {
        report_results(m, ok);
    }
}

// ---- progress --------------------------------------------------------------

// Formats the total progress from the agents' reports. A failed copy counts as complete.
static void format_total_progress(const struct nl_run_many *m, char *out, size_t size) {
    static struct nl_copy_progress rate;  // static is safe: a process runs only one copy
    struct nl_copy_state all = {.phase = ""};
    uint64_t each = 0;
    for (size_t i = 0; i < m->n; i++) {
        const struct nl_buf *said = &m->jobs[i].said[NL_STDOUT];
        struct nl_copy_state one = {0};
        nl_copy_progress_told((const char *)said->data, said->len, &one);
        each = one.size > each ? one.size : each;
        all.bytes += m->jobs[i].done ? one.size : one.bytes;
    }
    if (each > 0) {
        all.size = each * m->n;
        all.moved = all.bytes;
        nl_copy_progress_measure(&rate, &all, nl_clock_mono_ms());
        nl_copy_progress_text(out, size, "", &all, rate.rate);
    }
}

// ---- the tasks -------------------------------------------------------------

static int copy_to_all(struct nl_cli *cli, struct nl_run_plan *plan, const struct nl_copy *copy,
                       const char *upload) {
    // These flags make the agent report progress and digests.
    const char *const flags[] = {"--tell", "--sums", "16"};
    struct nl_copy_task task;
    int rc = NL_EXIT_FAILED;
    if (nl_copy_task_init(&task, copy) == NL_OK) {
        nl_copy_task_add_flags(&task, flags, sizeof flags / sizeof *flags);
        plan->spec = task.spec;
        plan->spec.upload = (char *)(uintptr_t)upload;
        rc = nl_run_many(cli, plan);
    }
    nl_copy_task_close(&task);
    return rc;
}

int nl_copy_to_many(struct nl_cli *cli, const struct nl_copy *copy,
                    const struct nl_selected *chosen) {
    const struct nl_copy_options *o = copy->options;
    struct nl_run_options options = nl_copy_run_options(o);
    bool tolerated = false;
    struct copy_plan p = {.copy = copy, .ret_tolerated = &tolerated};
    p.plan = (struct nl_run_plan){
        .options = &options,
        .chosen = chosen,
        .no_wait = o->wait_for_agent_ms == 0,
        .parallel_given = true,
        .parallel_is_default = copy->typed == NULL || !nl_args_was_typed(copy->typed, "parallel"),
        .report = copy->on_failure != NULL ? report_failures : report_results,
        .progress = format_total_progress};
    struct nl_uploaded *given = NULL;
    int rc = nl_copy_check(cli, copy);
    if (rc == NL_EXIT_OK) {
        rc = nl_copy_upload(cli, copy, chosen, &given);
    }
    if (rc == NL_EXIT_OK) {
        rc = copy_to_all(cli, &p.plan, copy, nl_uploaded_id(given));
    }
    nl_uploaded_free(given);
    return tolerated ? NL_EXIT_OK : rc;
}
