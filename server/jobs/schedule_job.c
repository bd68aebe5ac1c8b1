#include "server/jobs/schedule_job.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"
#include "common/base/text.h"
#include "common/proto/plan.h"
#include "common/proto/runs.h"
#include "server/jobs/job_access.h"
#include "server/jobs/rollout.h"
#include "server/jobs/schedule_times.h"

typedef Nodelink__V1__JobSet Job;
typedef Nodelink__V1__RunPlan Plan;
typedef Nodelink__V1__Schedule Schedule;

const char *nl_schedule_trigger_problem(const Schedule *schedule, const Plan *plan) {
    if (plan == NULL || !nl_schedule_is_trigger(schedule)) {
        return NULL;
    }
    if (plan->pick != 0 || plan->n_steps > 0) {
        return "'when' runs on each host that joins or boots, so it cannot be combined with pick "
               "or with a job that has steps";
    }
    if (schedule->when != NODELINK__V1__SCHEDULE__WHEN__BOOT ||
        (!plan->reboot && plan->reboot_if == NULL)) {
        return NULL;
    }
    return "a schedule that runs at boot cannot reboot the host, because it would start itself "
           "again; use when 'join'";
}

const char *nl_schedule_lock_problem(const Schedule *schedule, const Plan *plan) {
    if (schedule->overlap != NODELINK__V1__SCHEDULE__OVERLAP__REPLACE || plan == NULL ||
        plan->lock[0] == '\0') {
        return NULL;
    }
    return "overlap 'replace' cannot be combined with a lock, which the cancelled run holds until "
           "its tasks have ended; use 'forbid'";
}

const char *nl_schedule_pick_problem(const Schedule *schedule, const Plan *plan) {
    if (schedule->overlap != NODELINK__V1__SCHEDULE__OVERLAP__SKIP_HOST || plan == NULL) {
        return NULL;
    }
    bool picks = plan->pick != 0;
    for (size_t i = 0; i < plan->n_step_plans; i++) {
        picks = picks || plan->step_plans[i]->pick != 0;
    }
    if (!picks) {
        return NULL;
    }
    return "overlap 'skip-host' cannot be combined with pick, which would start another copy on a "
           "free host; use 'forbid' or 'allow'";
}

bool nl_schedule_lock_is_reserved(const struct nl_state *state, const Schedule *schedule,
                                  char **agents, size_t n_agents, char why[NL_SAVED_JOB_WHY]) {
    const struct nl_who owner = nl_schedule_owner(schedule);
    Plan plan = *schedule->plan;
    plan.agents = agents;
    plan.n_agents = n_agents;
    return nl_job_reserves_lock(state, &owner, &plan, why);
}

const char *nl_schedule_lock_warning(const struct nl_state *state, const Schedule *schedule) {
    char **agents = NULL, why[NL_SAVED_JOB_WHY];
    size_t n = 0;
    bool reserved = schedule->plan->lock[0] != '\0' &&
                    nl_schedule_agents(state, schedule, &agents, &n, why, sizeof why) == NL_OK &&
                    nl_schedule_lock_is_reserved(state, schedule, agents, n, why);
    free((void *)agents);
    return reserved ? "its lock belongs to a saved job that its owner may not run, so it can block "
                      "that job; if this is not intended, choose another name for the lock"
                    : NULL;
}

bool nl_schedule_step_rules_ok(const struct nl_state *state, const Schedule *schedule,
                               const Plan *rules, char why[NL_SAVED_JOB_WHY]) {
    for (size_t i = 0; i < rules->n_steps; i++) {
        const Job *step = nl_state_job(state, rules->steps[i]);
        const char *text = step != NULL ? nl_schedule_pick_problem(schedule, step->rollout) : NULL;
        if (text != NULL) {
            nl_text_format(why, NL_SAVED_JOB_WHY, "step %s: %s", step->name, text);
            return false;
        }
    }
    return true;
}

int nl_schedule_try_steps(const struct nl_state *state, const Schedule *schedule,
                          char why[NL_SAVED_JOB_WHY]) {
    struct nl_rollout rollout = {0};
    char **agents = NULL;
    size_t n = 0;
    int rv = nl_schedule_agents(state, schedule, &agents, &n, rollout.why, sizeof rollout.why);
    rv = rv == NL_OK ? nl_rollout_of_schedule(state, schedule, agents, n, &rollout) : rv;
    const Plan *plan = &rollout.made.plan;
    const char *problem = rv == NL_OK ? nl_schedule_lock_problem(schedule, plan) : rollout.why;
    if (problem != NULL) {
        nl_text_format(why, NL_SAVED_JOB_WHY, "%s", problem);
    }
    bool ok = problem == NULL && nl_schedule_step_rules_ok(state, schedule, plan, why);
    nl_rollout_close(&rollout);
    free((void *)agents);
    return ok || rv == NL_ENOMEM ? rv : NL_EINVAL;
}

static bool examines_hosts(const Plan *plan) {
    return plan != NULL && (plan->batch_by[0] != '\0' || plan->pick != 0 || plan->n_steps > 0 ||
                            plan->check != NULL || plan->before != NULL || plan->after != NULL);
}

bool nl_schedule_plan_needs_hosts(const struct nl_state *state, const Schedule *schedule) {
    const Job *job = nl_state_job(state, schedule->plan->spec->job);
    const Plan *rules = job != NULL ? job->rollout : NULL;
    // Whether the owner may replace the job's rules depends on the hosts.
    return examines_hosts(schedule->plan) || examines_hosts(rules) ||
           (rules != NULL && nl_plan_has_rules(schedule->plan));
}

static const char *find_new_conflict(const Schedule *schedule, const Plan *old, const Plan *rules) {
    const char *problem = nl_schedule_trigger_problem(schedule, rules);
    if (problem != NULL && nl_schedule_trigger_problem(schedule, old) == NULL) {
        return problem;
    }
    return nl_schedule_pick_problem(schedule, rules);
}

static bool accepts_parameters(const Job *job, const Schedule *schedule,
                               char why[NL_SAVED_JOB_WHY]) {
    Nodelink__V1__TaskSpec asked = nl_saved_job_asked(schedule->plan->spec), *filled = NULL;
    snprintf(why, NL_SAVED_JOB_WHY, "it runs this job");
    if (job != NULL && job->spec != NULL && job->n_parameters + asked.n_job_parameters == 0) {
        return true;
    }
    int rv =
        job != NULL && job->spec != NULL ? nl_saved_job_fill(job, &asked, &filled, why) : NL_EINVAL;
    if (filled != NULL) {
        protobuf_c_message_free_unpacked(&filled->base, NULL);
    }
    return rv != NL_EINVAL;
}

static bool has_secrets(const Job *job) {
    return job != NULL && job->spec != NULL && job->spec->secrets != NULL;
}

static const Plan *rules_of(const Job *job) {
    return job != NULL ? job->rollout : NULL;
}

static const char *find_hindrance(const Schedule *schedule, const Job *job) {
    if (schedule->when == NODELINK__V1__SCHEDULE__WHEN__JOIN && has_secrets(job)) {
        return "a schedule that runs at join cannot have secrets, because they are encrypted only "
               "for hosts that have already joined";
    }
    return nl_schedule_lock_problem(schedule, rules_of(job));
}

static const char *find_new_hindrance(const Schedule *schedule, const Job *old, const Job *job) {
    return find_hindrance(schedule, old) == NULL ? find_hindrance(schedule, job) : NULL;
}

enum nl_job_fit nl_job_change_fit(const Schedule *schedule, const Job *old, const Job *job,
                                  char why[NL_SAVED_JOB_WHY]) {
    const char *conflict = find_new_conflict(schedule, rules_of(old), rules_of(job));
    if (conflict != NULL) {
        snprintf(why, NL_SAVED_JOB_WHY, "%s", conflict);
        return NL_JOB_CONFLICTS;
    }
    if (accepts_parameters(old, schedule, why) && !accepts_parameters(job, schedule, why)) {
        return NL_JOB_BREAKS;
    }
    if (find_new_hindrance(schedule, old, job) != NULL) {
        snprintf(why, NL_SAVED_JOB_WHY, "%s", find_hindrance(schedule, job));
        return NL_JOB_HINDERS;
    }
    return NL_JOB_FITS;
}

const char *nl_job_find_unfit_schedule(const struct nl_state *state, const Job *job,
                                       enum nl_job_fit fit, char why[NL_SAVED_JOB_WHY]) {
    const Job *old = nl_state_job(state, job->name);
    const Nodelink__V1__ScheduleRecord *record = NULL;
    if (rules_of(job) == NULL && !has_secrets(job)) {
        return NULL;
    }
    while ((record = nl_state_schedule_next(state, record)) != NULL) {
        const Schedule *schedule = record->schedule;
        // These checks are much cheaper than nl_job_change_fit, which fills in the job's command.
        const char *problem = fit == NL_JOB_CONFLICTS
                                  ? find_new_conflict(schedule, rules_of(old), rules_of(job))
                                  : find_new_hindrance(schedule, old, job);
        if (problem != NULL && strcmp(schedule->plan->spec->job, job->name) == 0 &&
            !nl_schedule_is_over(record) && nl_job_change_fit(schedule, old, job, why) == fit) {
            return record->name;
        }
    }
    return NULL;
}
