#include "server/jobs/retry.h"

#include <stdlib.h>
#include <string.h>

#include "cluster/state/orphans.h"
#include "cluster/state/runs/plan_hosts.h"
#include "cluster/state/runs/unfinished.h"
#include "common/base/err.h"
#include "common/proto/messages.h"
#include "common/proto/runs.h"

typedef Nodelink__V1__RunPlan Plan;
typedef Nodelink__V1__TaskSpec Spec;

// ---- hosts that have left ----------------------------------------------------

// A retry does not list the hosts on which the step has succeeded before, and the run that has
// those results may have expired.
bool nl_retry_step_has_succeeded(const struct nl_state *state, const struct nl_retry *retry,
                                 uint32_t step) {
    const struct nl_run *run = NULL;
    while ((run = nl_run_chain_next(state, retry->run, run)) != NULL) {
        for (uint32_t start = 0; start < run->plan->n_agents;) {
            const struct nl_run_part part = nl_run_part_at(run->plan, start);
            if (part.plan->step == step &&
                (part.plan->succeeded_before ||
                 memchr(run->marks + start, NL_RUN_SUCCEEDED, part.end - start) != NULL)) {
                return true;
            }
            start = part.end;
        }
    }
    return false;
}

// Hosts are dropped only if the step can still succeed without them. Otherwise they stay in the
// retry and fail, so that it neither reports a success nor starts the next step.
static void find_departed(const struct nl_state *state, const struct nl_run_part *part,
                          struct nl_retry *retry) {
    uint32_t remaining = 0, needed = part->plan->pick != 0 ? part->plan->pick : 1;
    for (uint32_t i = part->start; i < part->end; i++) {
        retry->departed[i] =
            retry->marks[i] != NL_RUN_SUCCEEDED && nl_run_host_has_left(state, retry->run, i);
        remaining += !retry->departed[i];
    }
    if (remaining < needed &&
        (part->plan->pick != 0 || !nl_retry_step_has_succeeded(state, retry, part->plan->step))) {
        memset(retry->departed + part->start, 0, part->end - part->start);
    }
    // With `pick`, a spare would repeat what such a host may have done, so the user has to decide.
    for (uint32_t i = part->start; part->plan->pick == 0 && i < part->end; i++) {
        if (retry->departed[i] && retry->marks[i] == NL_RUN_LOST) {
            retry->marks[i] = NL_RUN_FAILED;
        }
    }
}

int nl_retry_open(const struct nl_state *state, const struct nl_run *run, struct nl_retry *ret) {
    const Plan *plan = run->plan;
    *ret = (struct nl_retry){.run = run,
                             .marks = malloc(plan->n_agents),
                             .departed = calloc(plan->n_agents, 1),
                             .commands = calloc(plan->n_agents, sizeof *ret->commands)};
    if (ret->marks == NULL || ret->departed == NULL || ret->commands == NULL) {
        return NL_ENOMEM;
    }
    int rv = nl_run_latest_marks(state, run, ret->marks);
    if (rv != NL_OK) {
        return rv;
    }
    for (uint32_t start = 0; start < plan->n_agents;) {
        const struct nl_run_part part = nl_run_part_at(plan, start);
        find_departed(state, &part, ret);
        start = part.end;
    }
    ret->hosts = nl_plan_hosts_new(plan);
    if (ret->hosts == NULL) {
        return NL_ENOMEM;
    }
    return nl_run_find_last_commands(state, run, ret->commands);
}

void nl_retry_close(struct nl_retry *retry) {
    free(retry->marks);
    free(retry->departed);
    free(retry->commands);
    free(retry->hosts);
}

long nl_retry_find(const struct nl_retry *retry, uint32_t step, const char *agent) {
    return retry->hosts != NULL ? nl_plan_hosts_find(retry->hosts, step, agent) : -1;
}

// ---- picked hosts ------------------------------------------------------------

static bool picks_in_step(const struct nl_run *run, uint32_t step) {
    for (uint32_t start = 0; start < run->plan->n_agents;) {
        const struct nl_run_part part = nl_run_part_at(run->plan, start);
        if (part.plan->step == step) {
            return part.plan->pick != 0;
        }
        start = part.end;
    }
    return false;
}

const struct nl_run *nl_retry_find_other_pick(const struct nl_state *state,
                                              const struct nl_retry *retry) {
    const struct nl_run *run = NULL;
    while ((run = nl_run_chain_next(state, retry->run, run)) != NULL && run != retry->run) {
        for (uint32_t i = 0; run->created_ms >= retry->run->created_ms && i < run->begun; i++) {
            uint32_t step = nl_run_part_at(run->plan, i).plan->step;
            bool taken = run->marks[i] == NL_RUN_SUCCEEDED || run->marks[i] == NL_RUN_LOST;
            if (taken && picks_in_step(retry->run, step) &&
                nl_retry_find(retry, step, run->plan->agents[i]) < 0) {
                return run;
            }
        }
    }
    return NULL;
}

// ---- where a host continues --------------------------------------------------

// A verify command that has run without success casts doubt on the command, which is then repeated.
static bool has_completed_command(struct nl_run_host host) {
    bool never_verified = host.outcome == NL_HOST_NOT_STARTED || host.cause == NL_CAUSE_RUN_ENDED;
    return host.phase == NL_PHASE_AFTER || (host.phase == NL_PHASE_VERIFY && never_verified);
}

// Encrypted secrets cannot be compared, so a command with secrets may always have changed. The same
// is assumed for a Docker operation.
static bool is_same_work(const Spec *a, const Spec *b) {
    if (b->secrets != NULL || b->docker != NULL || !nl_spec_same_command(a, b) ||
        strcmp(a->upload, b->upload) != 0 || a->n_job_parameters != b->n_job_parameters) {
        return false;
    }
    for (size_t i = 0; i < a->n_job_parameters; i++) {
        const Nodelink__V1__Label *old = a->job_parameters[i];
        const char *value = nl_parameter_value(b->job_parameters, b->n_job_parameters, old->key);
        if (value == NULL || strcmp(value, old->value) != 0) {
            return false;
        }
    }
    return true;
}

bool nl_retry_is_overwritten(const struct nl_state *state, const struct nl_retry *retry,
                             uint32_t i) {
    const Nodelink__V1__UnfinishedHost *record = nl_run_unfinished(state, retry->run, i);
    char root[NL_RUN_ROOT_SIZE];
    if (record == NULL) {
        return false;
    }
    nl_run_root(state, retry->run, root);
    return strcmp(record->root, root) != 0;
}

bool nl_retry_succeeded_late(const struct nl_state *state, const struct nl_retry *retry,
                             uint32_t i) {
    const struct nl_run_place last = retry->commands[i];
    return last.run != NULL && retry->marks[i] != NL_RUN_SUCCEEDED &&
           nl_run_late_mark(state, last.run, last.i) == NL_RUN_SUCCEEDED;
}

bool nl_retry_can_resume(const struct nl_state *state, const struct nl_retry *retry, uint32_t i,
                         const Spec *spec) {
    const struct nl_run_place last = retry->commands[i];
    if (last.run == NULL || retry->marks[i] == NL_RUN_SUCCEEDED) {
        return false;
    }
    // Without a record, another run or an operator has dealt with the host in the meantime.
    return has_completed_command(last.run->hosts[last.i]) &&
           is_same_work(nl_run_part_at(last.run->plan, last.i).plan->spec, spec) &&
           nl_run_unfinished(state, last.run, last.i) != NULL;
}

// ---- parameters --------------------------------------------------------------

const char *nl_parameter_value(Nodelink__V1__Label *const *values, size_t n, const char *name) {
    for (size_t i = 0; i < n; i++) {
        if (strcmp(values[i]->key, name) == 0) {
            return values[i]->value;
        }
    }
    return NULL;
}

static bool may_have_succeeded(const struct nl_run *run, const struct nl_run_part *part) {
    size_t n = part->end - part->start;
    return memchr(run->marks + part->start, NL_RUN_SUCCEEDED, n) != NULL ||
           memchr(run->marks + part->start, NL_RUN_LOST, n) != NULL;
}

static const char *find_kept_value(const struct nl_run *run, const char *name) {
    const Plan *plan = run->plan;
    const char *value = nl_parameter_value(plan->kept_parameters, plan->n_kept_parameters, name);
    for (uint32_t start = 0; value == NULL && start < plan->n_agents;) {
        const struct nl_run_part part = nl_run_part_at(plan, start);
        const Spec *spec = part.plan->spec;
        if (part.plan->step < plan->n_steps && may_have_succeeded(run, &part)) {
            value = nl_parameter_value(spec->job_parameters, spec->n_job_parameters, name);
        }
        start = part.end;
    }
    return value;
}

const char *nl_retry_kept_value(const struct nl_state *state, const struct nl_retry *retry,
                                const char *parameter) {
    const struct nl_run *run = NULL;
    const char *value = NULL;
    while (value == NULL && (run = nl_run_chain_next(state, retry->run, run)) != NULL) {
        value = find_kept_value(run, parameter);
    }
    return value;
}
