#include "common/proto/rerun.h"

#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"

void nl_job_ask(Nodelink__V1__TaskSpec *spec) {
    const Nodelink__V1__TaskSpec old = *spec;
    if (old.job[0] != '\0') {
        nodelink__v1__task_spec__init(spec);
        spec->agent_id = old.agent_id;
        spec->private_output = old.private_output;
        spec->job = old.job;
        spec->job_parameters = old.job_parameters;
        spec->n_job_parameters = old.n_job_parameters;
    }
}

static void ask_again(const Nodelink__V1__TaskSpec *spec, Nodelink__V1__TaskSpec *ret) {
    *ret = *spec;
    ret->submitted_by = ret->submitted_as = ret->run = (char *)protobuf_c_empty_string;
    ret->run_place = 0;
    ret->submitter_id = 0;
    // Those times are over.
    ret->start_by_ms = ret->finish_by_ms = 0;
    nl_job_ask(ret);
}

const char *nl_task_rerun(const Nodelink__V1__Task *task, Nodelink__V1__TaskSpec *ret) {
    const Nodelink__V1__TaskSpec *spec = task->spec;
    if (task->spec_trimmed) {
        return "it ended too long ago, and its command is no longer stored";
    }
    // What only the first one could have.
    if (spec->input || spec->terminal != NULL || spec->builtin[0] != '\0') {
        return "it used a terminal or standard input, which can't be replayed";
    }
    ask_again(spec, ret);
    return NULL;
}

// ---- retrying a run ----------------------------------------------------------

const char *nl_run_retry_problem(const Nodelink__V1__Run *run) {
    if (run->finished_ms == 0) {
        return "is still active; wait for it, or use nodelink run cancel";
    }
    return strcmp(run->plan->spec->builtin, "send") == 0
               ? "fetched files to a client, so the cluster cannot retry it; run nodelink cp again"
               : NULL;
}

bool nl_run_retry_includes(uint8_t mark, bool unknown_too) {
    return mark != NODELINK__V1__RUN_MARK__RUN_SUCCEEDED &&
           (mark != NODELINK__V1__RUN_MARK__RUN_LOST || unknown_too);
}

void nl_run_inherit_rollout(const Nodelink__V1__RunPlan *old, Nodelink__V1__RunPlan *plan,
                            Nodelink__V1__TaskSpec *check, Nodelink__V1__TaskSpec *verify) {
    plan->batches = old->batches;
    plan->n_batches = old->n_batches;
    plan->parallel = old->parallel;
    plan->failures_max = old->failures_max;
    plan->pause_ms = old->pause_ms;
    plan->ask = old->ask;
    plan->verify_ms = old->verify_ms;
    plan->reboot = old->reboot;
    plan->reboot_ms = old->reboot_ms;
    if (old->check != NULL) {
        *check = *old->check;
        check->traceparent = (char *)protobuf_c_empty_string;
        plan->check = check;
    }
    if (old->verify != NULL) {
        *verify = *old->verify;
        verify->traceparent = (char *)protobuf_c_empty_string;
        plan->verify = verify;
    }
}

int nl_run_retry_open(const Nodelink__V1__Run *run, bool unknown_too, struct nl_run_retry *ret) {
    const Nodelink__V1__RunPlan *old = run->plan;
    Nodelink__V1__RunPlan *plan = &ret->plan;
    nodelink__v1__run_plan__init(plan);
    plan->agents = calloc(old->n_agents + 1, sizeof *plan->agents);
    plan->sealed_group = calloc(old->n_sealed_group + 1, sizeof *plan->sealed_group);
    if (plan->agents == NULL || plan->sealed_group == NULL) {
        return NL_ENOMEM;
    }
    ask_again(old->spec, &ret->spec);
    ret->spec.traceparent = (char *)protobuf_c_empty_string;
    plan->spec = &ret->spec;
    plan->retry_of = run->id;
    plan->no_wait = old->no_wait;
    nl_run_inherit_rollout(old, plan, &ret->check, &ret->verify);
    if (old->notify != NULL) {
        ret->notify = *old->notify;
        ret->notify.after = 0;  // these two apply only to schedules
        ret->notify.once = false;
        plan->notify = &ret->notify;
    }
    bool grouped = ret->spec.secrets != NULL && old->n_sealed_group == old->n_agents;
    plan->sealed = old->sealed;
    plan->n_sealed = grouped ? old->n_sealed : 0;
    for (size_t i = 0; i < old->n_agents && i < run->marks.len; i++) {
        if (!nl_run_retry_includes(run->marks.data[i], unknown_too)) {
            continue;
        }
        plan->agents[plan->n_agents++] = old->agents[i];
        if (grouped) {
            plan->sealed_group[plan->n_sealed_group++] = old->sealed_group[i];
        }
    }
    return NL_OK;
}

void nl_run_retry_close(struct nl_run_retry *retry) {
    free((void *)retry->plan.agents);
    free(retry->plan.sealed_group);
}
