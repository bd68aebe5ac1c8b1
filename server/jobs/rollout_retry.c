// What the plan of a retry takes from the run that it retries, and from that run's schedule.
#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"
#include "common/proto/messages.h"
#include "common/proto/rerun.h"
#include "server/jobs/rollout_internal.h"
#include "server/jobs/work_access.h"

typedef Nodelink__V1__RunPlan Plan;
typedef Nodelink__V1__TaskSpec Spec;

// ---- secrets -----------------------------------------------------------------

static bool has_same_secrets(const Spec *a, const Spec *b) {
    if (a == NULL || b == NULL || a->secrets == NULL || b->secrets == NULL) {
        return false;
    }
    const ProtobufCBinaryData *x = &a->secrets->sealed, *y = &b->secrets->sealed;
    return x->len == y->len && (x->len == 0 || memcmp(x->data, y->data, x->len) == 0);
}

// Replaces the secrets that `spec` has copied from the retried command `old` with those of the
// schedule's command `now`. Returns false if those are for another command.
static bool follow_secrets(Spec *spec, const Spec *old, const Spec *now) {
    if (!has_same_secrets(spec, old) || has_same_secrets(spec, now) || now == NULL ||
        now->secrets == NULL) {
        return true;
    }
    if (!nl_spec_same_command(spec, now)) {
        return false;
    }
    spec->secrets = now->secrets;
    return true;
}

// A retry gets the current values of its schedule's secrets. A job supplies its own.
static int follow_schedule(const struct nl_state *state, const struct nl_run *retried,
                           struct nl_rollout *r) {
    Plan *plan = &r->made.plan;
    const Nodelink__V1__ScheduleRecord *record =
        nl_state_schedule(state, nl_run_schedule_name(state, retried->plan));
    if (record == NULL || record->created_ms > retried->created_ms || plan->spec->job[0] != '\0' ||
        record->schedule->plan->spec->job[0] != '\0') {
        return NL_OK;
    }
    struct nl_plan_copy now;
    nl_plan_copy(record->schedule->plan, &now);
    if (record->schedule->deferred_defaults) {
        nl_plan_complete(&now.plan);
    }
    if (follow_secrets(plan->spec, retried->plan->spec, now.plan.spec) &&
        follow_secrets(plan->verify, retried->plan->verify, now.plan.verify)) {
        if (r->request.verify != NULL && plan->verify != NULL) {
            r->request_verify = *r->request.verify;
            r->request_verify.secrets = plan->verify->secrets;
            r->request.verify = &r->request_verify;
        }
        return NL_OK;
    }
    return nl_rollout_refuse(r, NL_EINVAL,
                             "schedule %s has had another command and new secrets since run %s, "
                             "whose values may be out of date; pass them again with --secret, or "
                             "use nodelink schedule run-now",
                             record->name, retried->id);
}

// ---- pick --------------------------------------------------------------------

static int compare_names(const void *a, const void *b) {
    return strcmp(*(char *const *)a, *(char *const *)b);
}

// Lowers `pick` by the hosts that have succeeded, or that may have and are not retried.
static int pick_only_missing(const struct nl_state *state, const struct nl_run *retried,
                             struct nl_rollout *r) {
    Plan *plan = &r->made.plan;
    const struct nl_run_part part = nl_run_part_at(retried->plan, 0);
    uint8_t *marks = malloc(part.end);
    char **sorted = calloc(plan->n_agents, sizeof *sorted);
    int rv =
        marks != NULL && sorted != NULL ? nl_run_latest_marks(state, retried, marks) : NL_ENOMEM;
    if (rv == NL_OK) {
        memcpy((void *)sorted, (const void *)plan->agents, plan->n_agents * sizeof *sorted);
        qsort((void *)sorted, plan->n_agents, sizeof *sorted, compare_names);
        for (uint32_t i = 0; i < part.end; i++) {
            if (marks[i] == NL_RUN_LOST &&
                bsearch((const void *)&retried->plan->agents[i], (const void *)sorted,
                        plan->n_agents, sizeof *sorted, compare_names) != NULL) {
                marks[i] = NL_RUN_FAILED;
            }
        }
        uint32_t left = nl_run_left_to_retry(&part, marks, false);
        left = left < plan->n_agents ? left : (uint32_t)plan->n_agents;
        plan->pick = plan->pick != 0 && plan->pick < left ? plan->pick : left;
    }
    free(marks);
    free((void *)sorted);
    if (rv == NL_OK && (plan->pick == 0 || nl_plan_has_batches(plan))) {
        return nl_rollout_refuse(
            r, NL_EINVAL, "run %s picks its hosts, and %s", retried->id,
            plan->pick == 0 ? "it or its retries have already run on that many; nothing was done"
                            : "its retry cannot have batches; start a new run");
    }
    return rv;
}

// ---- the link ----------------------------------------------------------------

// A repeated request gets what the first one got, although the retried run's results have changed.
static void repeat_retry(const Plan *existing, Plan *plan) {
    plan->retry_root = existing->retry_root;
    if (plan->retry_of[0] == '\0') {
        return;
    }
    plan->pick = existing->pick;
    if (nl_secrets_alike(plan->spec->secrets, existing->spec->secrets)) {
        plan->spec->secrets = existing->spec->secrets;
    }
    if (plan->verify != NULL && existing->verify != NULL &&
        nl_secrets_alike(plan->verify->secrets, existing->verify->secrets)) {
        plan->verify->secrets = existing->verify->secrets;
    }
}

int nl_rollout_link_retry(const struct nl_state *state, const struct nl_rollout_request *request,
                          struct nl_rollout *r) {
    Plan *plan = &r->made.plan;
    const struct nl_run *retried = nl_state_run(state, plan->retry_of);
    if (request->existing != NULL) {
        repeat_retry(request->existing, plan);
        return NL_OK;
    }
    if (retried == NULL || plan->n_agents == 0) {
        return NL_OK;
    }
    // The owner must be allowed to view the original run, because a retry affects that run: its
    // results decide which hosts later retries skip.
    if (!nl_run_allows(state, request->who, "view", retried)) {
        return nl_rollout_refuse(r, NL_EPERM,
                                 "not allowed: run %s belongs to another user; remove retry_of",
                                 retried->id);
    }
    if (nl_state_has_plans(state)) {
        nl_run_root(state, retried, r->root);
        plan->retry_root = r->root;
    }
    if ((retried->plan->n_steps > 0 || plan->n_steps > 0) &&
        (strcmp(retried->plan->spec->job, plan->spec->job) != 0 ||
         !nl_message_same_field(&retried->plan->base, &plan->base, "steps"))) {
        return nl_rollout_refuse(r, NL_EINVAL,
                                 "run %s can be continued only by the same job with the same "
                                 "steps; start a new run",
                                 retried->id);
    }
    // Earlier retries have lowered `pick`, so only the first request tells what was asked for.
    const Plan *asked = retried->plan->request;
    if (retried->plan->pick != 0 && asked != NULL && r->asked.pick > retried->plan->pick &&
        r->asked.pick > asked->pick) {
        return nl_rollout_refuse(r, NL_EINVAL,
                                 "a retry cannot pick more hosts than run %s; start a new run",
                                 retried->id);
    }
    int rv = retried->plan->pick != 0 ? pick_only_missing(state, retried, r) : NL_OK;
    if (plan->pick > plan->n_agents) {
        plan->pick = (uint32_t)plan->n_agents;
    }
    return rv == NL_OK ? follow_schedule(state, retried, r) : rv;
}
