#include "common/proto/rerun.h"

#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"
#include "common/proto/display.h"
#include "common/proto/messages.h"
#include "common/proto/runs.h"

#define DETAIL(name) NODELINK__V1__RUN_DETAIL__RUN_DETAIL_##name

void nl_job_ask(Nodelink__V1__TaskSpec *spec) {
    const Nodelink__V1__TaskSpec old = *spec;
    if (old.job[0] != '\0') {
        nodelink__v1__task_spec__init(spec);
        spec->agent_id = old.agent_id;
        spec->private_output = old.private_output;
        spec->allow_paused = old.allow_paused;
        spec->job = old.job;
        spec->job_parameters = old.job_parameters;
        spec->n_job_parameters = old.n_job_parameters;
        spec->no_warn = old.no_warn;
        spec->n_no_warn = old.n_no_warn;
    }
}

static void copy_spec_for_rerun(const Nodelink__V1__TaskSpec *spec, Nodelink__V1__TaskSpec *ret) {
    *ret = *spec;
    ret->submitted_by = ret->submitted_as = ret->run = (char *)protobuf_c_empty_string;
    ret->run_place = 0;
    ret->submitter_id = 0;
    // Clear the absolute deadlines, which were meant only for the original task.
    ret->start_by_ms = ret->finish_by_ms = 0;
    ret->allow_paused = false;  // Running on a paused agent must be requested again each time.
    nl_job_ask(ret);
}

bool nl_task_is_check(const char *id, const Nodelink__V1__TaskSpec *spec) {
    char verify[NL_RUN_TASK_ID_SIZE], condition[NL_RUN_TASK_ID_SIZE], recheck[NL_RUN_TASK_ID_SIZE];
    uint32_t batch;
    if (spec->run[0] == '\0') {
        return false;
    }
    nl_run_host_task_id(spec->run, spec->run_place, DETAIL(VERIFYING), verify);
    nl_run_host_task_id(spec->run, spec->run_place, DETAIL(CONDITION), condition);
    nl_run_host_task_id(spec->run, spec->run_place, DETAIL(RECHECKING), recheck);
    return strcmp(id, verify) == 0 || strcmp(id, recheck) == 0 || strcmp(id, condition) == 0 ||
           nl_run_hook_of(spec->run, id, &batch) != NL_PLAN_HOOKS;
}

static bool is_health_check(const Nodelink__V1__Task *task) {
    char id[NL_RUN_TASK_ID_SIZE];
    nl_run_host_task_id(task->spec->run, task->spec->run_place,
                        NODELINK__V1__RUN_DETAIL__RUN_DETAIL_NONE, id);
    return task->spec->run[0] != '\0' && strcmp(id, task->id) != 0;
}

const char *nl_task_rerun(const Nodelink__V1__Task *task, Nodelink__V1__TaskSpec *ret) {
    const Nodelink__V1__TaskSpec *spec = task->spec;
    if (task->still_running) {
        return "its command is still running on the host; wait for it, or cancel the task";
    }
    if (task->spec_trimmed) {
        return "it ended too long ago, and its command is no longer stored";
    }
    if (spec->job[0] != '\0' && spec->upload[0] != '\0') {
        return "it ran a job with a script of more than 120 KiB; use nodelink job run";
    }
    // Input is not stored, so a new task could not receive it.
    if (spec->input || spec->terminal != NULL || spec->builtin[0] != '\0') {
        return "it used a terminal or standard input, which can't be replayed";
    }
    if (spec->job[0] != '\0' && is_health_check(task)) {
        return "it is a health check of a saved job, and runs only as a part of that job";
    }
    copy_spec_for_rerun(spec, ret);
    if (!nl_spec_uses_shell(ret)) {
        ret->shell = nl_message_text(NULL);  // it was for the health checks of the task's run
    }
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

bool nl_run_should_retry(uint8_t mark, bool unknown_too) {
    return mark != NODELINK__V1__RUN_MARK__RUN_SUCCEEDED &&
           (mark != NODELINK__V1__RUN_MARK__RUN_LOST || unknown_too);
}

bool nl_run_has_departed(const Nodelink__V1__Run *run, size_t i) {
    return i < run->departed.len && run->departed.data[i] != 0;
}

static bool is_field_from_job(const Nodelink__V1__RunPlan *plan, const char *name) {
    for (size_t i = 0; i < plan->n_from_job; i++) {
        if (strcmp(plan->from_job[i], name) == 0) {
            return true;
        }
    }
    return false;
}

// Turns the resolved plan back into a request. This is for a run from before feature version 17,
// which has not kept its request, and for a job whose rules apply to a corrected command.
static void reconstruct_request(const Nodelink__V1__RunPlan *old, bool same_command,
                                struct nl_plan_copy *ret) {
    Nodelink__V1__RunPlan plan = NODELINK__V1__RUN_PLAN__INIT;
    plan.spec = old->spec;
    for (const struct nl_plan_field *f = NL_PLAN_FIELDS; f->name != NULL; f++) {
        if (nl_plan_is_rule(f) && !(same_command && is_field_from_job(old, f->name))) {
            nl_message_copy_field(&plan.base, &old->base, f->name);
        }
    }
    nl_plan_copy(&plan, ret);
    nl_plan_clear_derived(&ret->plan);
}

// For the retry, the node applies the defaults and reads the saved job again.
static void recover_request(const Nodelink__V1__RunPlan *old, bool same_command,
                            struct nl_plan_copy *ret) {
    char *none = nl_message_text(NULL);
    bool kept = old->request != NULL && (same_command || old->spec->job[0] == '\0');
    if (kept) {
        nl_plan_copy(old->request, ret);
    } else {
        reconstruct_request(old, same_command, ret);
    }
    if (!kept || old->request->spec == NULL) {
        copy_spec_for_rerun(old->spec, &ret->spec);
    }
    ret->plan.spec = &ret->spec;
    ret->spec.traceparent = ret->spec.tracestate = none;
    for (size_t i = 0; i < NL_PLAN_EXTRAS; i++) {
        ret->extras[i].traceparent = ret->extras[i].tracestate = ret->extras[i].job = none;
    }
}

uint32_t nl_run_left_to_retry(const struct nl_run_part *part, const uint8_t *marks,
                              bool unknown_too) {
    uint32_t left = 0;
    for (uint32_t i = part->start; i < part->end; i++) {
        left += nl_run_should_retry(marks[i], unknown_too);
    }
    uint32_t pick = part->plan->pick, done = part->end - part->start - left;
    if (pick == 0) {
        return left;
    }
    return pick > done ? pick - done : 0;
}

int nl_run_retry_open(const Nodelink__V1__Run *run, bool unknown_too, bool same_command,
                      struct nl_run_retry *ret) {
    const Nodelink__V1__RunPlan *old = run->plan;
    Nodelink__V1__RunPlan *plan = &ret->request.plan;
    recover_request(old, same_command, &ret->request);
    plan->agents = calloc(old->n_agents + 1, sizeof *plan->agents);
    plan->sealed_group = calloc(old->n_sealed_group + 1, sizeof *plan->sealed_group);
    if (plan->agents == NULL || plan->sealed_group == NULL) {
        return NL_ENOMEM;
    }
    plan->retry_of = run->id;
    if (plan->notify != NULL) {
        ret->notify = *plan->notify;
        ret->notify.after = 0;  // these two apply only to schedules
        ret->notify.once = false;
        plan->notify = &ret->notify;
    }
    bool grouped = plan->spec->secrets != NULL && old->n_sealed_group == old->n_agents;
    plan->sealed = old->sealed;
    plan->n_sealed = grouped ? old->n_sealed : 0;
    plan->verify_sealed = old->verify_sealed;
    plan->n_verify_sealed = grouped ? old->n_verify_sealed : 0;
    struct nl_run_part part = {0};
    bool has_work = false;
    for (uint32_t i = 0; i < old->n_agents && run->marks.len == old->n_agents; i++) {
        if (i == part.end) {
            part = nl_run_part_at(old, i);
            has_work = nl_run_left_to_retry(&part, run->marks.data, unknown_too) > 0;
        }
        if (!has_work || !nl_run_should_retry(run->marks.data[i], unknown_too) ||
            nl_run_has_departed(run, i)) {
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
    free((void *)retry->request.plan.agents);
    free(retry->request.plan.sealed_group);
}
