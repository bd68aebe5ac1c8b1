// What the plan of a retry takes from the run that it retries, and from that run's schedule.
#include <glib.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"
#include "common/proto/messages.h"
#include "common/proto/rerun.h"
#include "server/jobs/newer_runs.h"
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

// ---- hosts -------------------------------------------------------------------

// Names each host that the retry would have included if it had not left.
static void list_departed(struct nl_rollout *r) {
    const struct nl_retry *retry = &r->retry;
    const Plan *old = retry->run->plan;
    Plan *plan = &r->made.plan;
    g_autoptr(GHashTable) named = g_hash_table_new(g_str_hash, g_str_equal);
    plan->departed = r->departed;
    for (uint32_t i = 0; i < old->n_agents; i++) {
        if (!retry->departed[i] || nl_run_host_is_spare(retry->run->hosts[i]) ||
            !g_hash_table_add(named, old->agents[i])) {
            continue;
        }
        plan->departed_count++;
        if (plan->n_departed < NL_ROLLOUT_DEPARTED_MAX) {
            plan->departed[plan->n_departed++] = old->agents[i];
        }
    }
}

int nl_rollout_refuse_empty_retry(struct nl_rollout *r) {
    const Plan *plan = &r->made.plan;
    if (plan->departed_count == 0) {
        return nl_rollout_refuse(r, NL_EINVAL, "run %s or its retries have completed all steps",
                                 plan->retry_of);
    }
    return nl_rollout_refuse(r, NL_EINVAL,
                             "nothing is left to retry: run %s or its retries succeeded on all "
                             "hosts except those that have left, such as %s",
                             plan->retry_of, plan->departed[0]);
}

static int drop_departed(struct nl_rollout *r) {
    Plan *plan = &r->made.plan;
    bool sealed = plan->n_sealed_group == plan->n_agents;
    size_t n = 0;
    r->retry_agents = calloc(plan->n_agents, sizeof *r->retry_agents);
    r->retry_sealed_group = calloc(plan->n_agents, sizeof *r->retry_sealed_group);
    if (r->retry_agents == NULL || r->retry_sealed_group == NULL) {
        return NL_ENOMEM;
    }
    for (size_t i = 0; i < plan->n_agents; i++) {
        long old = nl_retry_find(&r->retry, 0, plan->agents[i]);
        if (old < 0 || !r->retry.departed[old]) {
            r->retry_sealed_group[n] = sealed ? plan->sealed_group[i] : 0;
            r->retry_agents[n++] = plan->agents[i];
        }
    }
    r->drops_hosts = n < plan->n_agents;
    plan->agents = r->retry_agents;
    plan->n_agents = n;
    if (sealed) {
        plan->sealed_group = r->retry_sealed_group;
        plan->n_sealed_group = n;
    }
    return n > 0 ? NL_OK : nl_rollout_refuse_empty_retry(r);
}

// Returns the latest marks of the retried run, in which an unknown host that the plan includes
// counts as failed. The caller frees them. Returns NULL if out of memory.
static uint8_t *copy_marks_with_consent(const struct nl_rollout *r, bool retry_unknown) {
    const Plan *old = r->retry.run->plan;
    g_autoptr(GHashTable) included = g_hash_table_new(g_str_hash, g_str_equal);
    uint8_t *marks = malloc(old->n_agents);
    for (size_t i = 0; i < r->asked.n_agents; i++) {
        g_hash_table_add(included, r->asked.agents[i]);
    }
    for (size_t i = 0; marks != NULL && i < old->n_agents; i++) {
        bool consents = g_hash_table_contains(included, old->agents[i]) ||
                        (r->retry.departed[i] && retry_unknown);
        marks[i] = r->retry.marks[i] == NL_RUN_LOST && consents ? NL_RUN_FAILED : r->retry.marks[i];
    }
    return marks;
}

// The retry would drain more hosts, and report a success, while such a host is out of service.
static int refuse_drained_unknown(const struct nl_state *state, const uint8_t *marks,
                                  struct nl_rollout *r) {
    const struct nl_run *retried = r->retry.run;
    for (uint32_t i = 0; i < retried->plan->n_agents; i++) {
        const Nodelink__V1__UnfinishedHost *record =
            marks[i] == NL_RUN_LOST ? nl_run_unfinished(state, retried, i) : NULL;
        if (record != NULL && record->hook_host[0] != '\0') {
            return nl_rollout_refuse(r, NL_EINVAL,
                                     "%s is out of service, and the outcome of run %s is unknown "
                                     "there; check it, and add --retry-unknown to run the command "
                                     "there again, or use nodelink unfinished clear %s",
                                     record->agent, retried->id, record->agent);
        }
    }
    return NL_OK;
}

// Lowers `pick` by the hosts that have succeeded, or that may have and are not retried.
static int pick_only_missing(const uint8_t *marks, struct nl_rollout *r) {
    Plan *plan = &r->made.plan;
    const struct nl_run *retried = r->retry.run;
    const struct nl_run_part part = nl_run_part_at(retried->plan, 0);
    // Earlier retries have lowered `pick`, so only the first request tells what was asked for.
    const Plan *asked = retried->plan->request;
    if (asked != NULL && r->asked.pick > retried->plan->pick && r->asked.pick > asked->pick) {
        return nl_rollout_refuse(r, NL_EINVAL,
                                 "a retry cannot pick more hosts than run %s; start a new run",
                                 retried->id);
    }
    uint32_t left = nl_run_left_to_retry(&part, marks, false);
    left = left < plan->n_agents ? left : (uint32_t)plan->n_agents;
    plan->pick = plan->pick != 0 && plan->pick < left ? plan->pick : left;
    if (plan->pick == 0 || nl_plan_has_batches(plan)) {
        return nl_rollout_refuse(
            r, NL_EINVAL, "run %s picks its hosts, and %s", retried->id,
            plan->pick == 0 ? "it or its retries have already run on that many; nothing was done"
                            : "its retry cannot have batches; start a new run");
    }
    return NL_OK;
}

// For a run without steps. rollout_steps.c does the same for each step.
static int choose_hosts(const struct nl_state *state, const struct nl_rollout_request *request,
                        struct nl_rollout *r) {
    Plan *plan = &r->made.plan;
    int rv = request->keeps_hosts ? NL_OK : drop_departed(r);
    if (rv != NL_OK) {
        return rv;
    }
    uint8_t *marks = copy_marks_with_consent(r, request->retry_unknown);
    if (marks == NULL) {
        return NL_ENOMEM;
    }
    rv = refuse_drained_unknown(state, marks, r);
    if (rv == NL_OK && r->retry.run->plan->pick != 0) {
        rv = pick_only_missing(marks, r);
    }
    if (plan->pick > plan->n_agents) {
        plan->pick = (uint32_t)plan->n_agents;
    }
    free(marks);
    return rv;
}

bool nl_retry_resumes(const struct nl_state *state, const struct nl_rollout_request *request,
                      const Plan *plan, const char *agent) {
    if (request->retry == NULL || request->keeps_hosts) {
        return false;
    }
    long i = nl_retry_find(request->retry, request->step, agent);
    if (i < 0 || nl_retry_is_overwritten(state, request->retry, (uint32_t)i)) {
        return false;
    }
    return nl_retry_succeeded_late(state, request->retry, (uint32_t)i) ||
           (!request->expects_commands &&
            nl_retry_can_resume(state, request->retry, (uint32_t)i, plan->spec));
}

int nl_rollout_protect_newer(const struct nl_state *state, const struct nl_rollout_request *request,
                             struct nl_rollout *r) {
    struct nl_newer_runs newer;
    if (r->retry.run == NULL || request->overwrite_newer) {
        return NL_OK;
    }
    nl_newer_runs_find(state, request->who, &r->made.plan, &newer);
    if (newer.replaced.count == 0) {
        return NL_OK;
    }
    return nl_rollout_refuse(r, NL_EINVAL,
                             "the retry would undo %s on %s; nothing was done. Start a new run, or "
                             "add --overwrite-newer (in the HTTP API, overwrite-newer=true)",
                             newer.replaced.source, newer.replaced.text);
}

// ---- the link ----------------------------------------------------------------

// A repeated request gets what the first one got, although the retried run's results have changed.
static void repeat_retry(const Plan *existing, Plan *plan) {
    plan->retry_root = existing->retry_root;
    if (plan->retry_of[0] == '\0') {
        return;
    }
    static const char *const DECIDED[] = {"pick",     "service",         "departed_count",
                                          "departed", "kept_parameters", "check_step"};
    for (size_t i = 0; i < sizeof DECIDED / sizeof *DECIDED; i++) {
        nl_message_copy_field(&plan->base, &existing->base, DECIDED[i]);
    }
    if (existing->n_steps > 0) {
        plan->ask = existing->ask;
        plan->pause_ms = existing->pause_ms;
    }
    if (existing->check_step != 0) {
        plan->check = existing->check;
    }
    if (nl_secrets_alike(plan->spec->secrets, existing->spec->secrets)) {
        plan->spec->secrets = existing->spec->secrets;
    }
    if (plan->verify != NULL && existing->verify != NULL &&
        nl_secrets_alike(plan->verify->secrets, existing->verify->secrets)) {
        plan->verify->secrets = existing->verify->secrets;
    }
}

int nl_rollout_begin_retry(const struct nl_state *state, const struct nl_rollout_request *request,
                           struct nl_rollout *r) {
    Plan *plan = &r->made.plan;
    const struct nl_run *retried = nl_state_run(state, plan->retry_of);
    if (request->existing != NULL || retried == NULL || plan->n_agents == 0) {
        return NL_OK;
    }
    // The owner must be allowed to view the original run, because a retry affects that run: its
    // results decide which hosts later retries skip.
    if (!nl_run_allows(state, request->who, "view", retried)) {
        return nl_rollout_refuse(r, NL_EPERM,
                                 "not allowed: run %s belongs to another user; remove retry_of",
                                 retried->id);
    }
    nl_run_root(state, retried, r->root);
    plan->retry_root = r->root;
    if ((retried->plan->n_steps > 0 || plan->n_steps > 0) &&
        (strcmp(retried->plan->spec->job, plan->spec->job) != 0 ||
         !nl_message_same_field(&retried->plan->base, &plan->base, "steps"))) {
        return nl_rollout_refuse(r, NL_EINVAL,
                                 "run %s can be continued only by the same job with the same "
                                 "steps; start a new run",
                                 retried->id);
    }
    // A corrected command or hook still repairs what the retried run has left unfinished.
    if (plan->spec->job[0] == '\0' && nl_plan_tracks_hosts(retried->plan)) {
        nl_service_of(state, retried->plan, retried->plan, r->service);
        plan->service = r->service;
    }
    int rv = nl_retry_open(state, retried, &r->retry);
    if (rv != NL_OK) {
        return rv;
    }
    const struct nl_run *newer = nl_retry_find_other_pick(state, &r->retry);
    if (newer != NULL) {
        return nl_rollout_refuse(r, NL_EINVAL,
                                 "another retry, run %s, has picked a host that run %s does not "
                                 "have; retry that run instead",
                                 newer->id, retried->id);
    }
    if (!request->keeps_hosts) {
        list_departed(r);
    }
    return plan->n_steps == 0 ? choose_hosts(state, request, r) : NL_OK;
}

int nl_rollout_link_retry(const struct nl_state *state, const struct nl_rollout_request *request,
                          struct nl_rollout *r) {
    if (request->existing != NULL) {
        repeat_retry(request->existing, &r->made.plan);
        return NL_OK;
    }
    return r->retry.run != NULL ? follow_schedule(state, r->retry.run, r) : NL_OK;
}
