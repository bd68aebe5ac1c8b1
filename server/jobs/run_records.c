#include "server/jobs/run_records.h"

#include <glib.h>
#include <string.h>

#include "cluster/state/runs/pauses.h"
#include "common/base/clock.h"
#include "common/json/view.h"
#include "common/proto/messages.h"
#include "common/proto/runs.h"
#include "server/jobs/waits.h"

void nl_run_fill(const struct nl_state *state, const struct nl_run *run, Nodelink__V1__Run *ret) {
    nodelink__v1__run__init(ret);
    ret->id = run->id;
    // Report a held run as paused, because RunState has no value for a hold.
    ret->state = (Nodelink__V1__RunState)(run->held && run->state == NL_RUN_GOES ? NL_RUN_PAUSED
                                                                                 : run->state);
    ret->held = run->held;
    ret->pause = nl_run_pause(state, run);
    ret->awaits_approval = nl_run_awaits_approval(run);
    ret->wait = nl_run_wait(state, run, nl_clock_wall_ms());
    ret->created_ms = run->created_ms;
    ret->finished_ms = run->finished_ms;
    ret->resume_ms = run->state == NL_RUN_GOES ? run->resume_ms : 0;
    ret->version = run->version;
    ret->batch = run->batch;
    ret->reduced_from = run->finished_ms == 0 ? run->reduced_from : 0;
    ret->reason = nl_message_text(run->reason);
    ret->actions = run->actions;
    ret->n_counts = NL_RUN_MARKS;
    ret->counts = (uint32_t *)(uintptr_t)run->n;
    ret->unused = nl_run_spares(run);
    ret->marks = (ProtobufCBinaryData){run->plan->n_agents, run->marks};
    ret->details = (ProtobufCBinaryData){
        run->format != NL_RUN_FORMAT_MARKS ? run->plan->n_agents : 0, run->details};
}

void nl_run_summarize(const struct nl_state *state, const struct nl_run *run,
                      struct nl_run_summary *ret) {
    nl_run_fill(state, run, &ret->run);
    nodelink__v1__run_plan__init(&ret->plan);
    nodelink__v1__task_spec__init(&ret->spec);
    ret->run.marks.len = ret->run.details.len = 0;
    ret->run.actions = NULL;
    ret->run.plan = &ret->plan;
    ret->plan.spec = &ret->spec;
    ret->plan.what = run->plan->what;
    ret->plan.schedule = run->plan->schedule;
    ret->plan.planned_ms = run->plan->planned_ms;
    ret->plan.retry_of = run->plan->retry_of;
    ret->spec.cmd = run->plan->spec->cmd;
    ret->spec.job = run->plan->spec->job;
    ret->spec.job_parameters = run->plan->spec->job_parameters;
    ret->spec.n_job_parameters = run->plan->spec->n_job_parameters;
    ret->spec.submitted_by = run->plan->spec->submitted_by;
}

// An empty filter matches everything, and "*" matches every name that is not empty.
static bool matches_name(const char *filter, const char *name) {
    return filter[0] == '\0' || strcmp(filter, name) == 0 ||
           (strcmp(filter, "*") == 0 && name[0] != '\0');
}

bool nl_run_filter_matches(const struct nl_run_filter *filter, const struct nl_run *run) {
    const Nodelink__V1__ListRunsRequest *request = filter->request;
    const Nodelink__V1__RunPlan *plan = run->plan;
    Nodelink__V1__Run record;
    nl_run_fill(filter->state, run, &record);
    return (request->schedule[0] == '\0' || strcmp(request->schedule, plan->schedule) == 0) &&
           matches_name(request->retry_of, plan->retry_of) &&
           matches_name(request->job, plan->spec->job) &&
           (!request->active || run->finished_ms == 0) &&
           (!request->failed || nl_run_has_failed(&record)) &&
           (request->until_ms == 0 || run->created_ms < request->until_ms) &&
           nl_run_is_since(&record, request->since_ms) &&
           (filter->listed_jobs == NULL ||
            !g_hash_table_contains(filter->listed_jobs, plan->spec->job));
}

void nl_run_filter_note_listed(struct nl_run_filter *filter, const struct nl_run *run) {
    if (!filter->request->latest || run->plan->spec->job[0] == '\0') {
        return;
    }
    if (filter->listed_jobs == NULL) {
        filter->listed_jobs = g_hash_table_new(g_str_hash, g_str_equal);
    }
    g_hash_table_add(filter->listed_jobs, run->plan->spec->job);
}

void nl_run_filter_close(struct nl_run_filter *filter) {
    if (filter->listed_jobs != NULL) {
        g_hash_table_destroy(filter->listed_jobs);
    }
}
