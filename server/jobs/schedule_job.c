#include "server/jobs/schedule_job.h"

#include <stdio.h>
#include <string.h>

#include "common/base/err.h"
#include "common/proto/runs.h"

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

static const char *find_new_conflict(const Schedule *schedule, const Plan *old, const Plan *rules) {
    const char *problem = nl_schedule_trigger_problem(schedule, rules);
    if (problem != NULL && nl_schedule_trigger_problem(schedule, old) == NULL) {
        return problem;
    }
    if (nl_schedule_pick_problem(schedule, rules) != NULL) {
        return nl_schedule_pick_problem(schedule, rules);
    }
    return nl_schedule_lock_problem(schedule, old) == NULL
               ? nl_schedule_lock_problem(schedule, rules)
               : NULL;
}

static bool accepts_parameters(const Job *job, const Schedule *schedule,
                               char why[NL_SAVED_JOB_WHY]) {
    Nodelink__V1__TaskSpec asked = nl_saved_job_asked(schedule->plan->spec), *filled = NULL;
    snprintf(why, NL_SAVED_JOB_WHY, "it runs this job");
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

enum nl_job_fit nl_job_change_fit(const Schedule *schedule, const Job *old, const Job *job,
                                  char why[NL_SAVED_JOB_WHY]) {
    const char *conflict = find_new_conflict(schedule, old != NULL ? old->rollout : NULL,
                                             job != NULL ? job->rollout : NULL);
    if (conflict != NULL) {
        snprintf(why, NL_SAVED_JOB_WHY, "%s", conflict);
        return NL_JOB_CONFLICTS;
    }
    if (schedule->when == NODELINK__V1__SCHEDULE__WHEN__JOIN && has_secrets(job) &&
        !has_secrets(old)) {
        snprintf(why, NL_SAVED_JOB_WHY,
                 "a schedule that runs at join cannot have secrets, because they are encrypted "
                 "only for hosts that have already joined");
        return NL_JOB_CONFLICTS;
    }
    return accepts_parameters(old, schedule, why) && !accepts_parameters(job, schedule, why)
               ? NL_JOB_BREAKS
               : NL_JOB_FITS;
}

size_t nl_job_change_count(const struct nl_state *state, const Job *job, enum nl_job_fit fit,
                           const char **ret_name, char why[NL_SAVED_JOB_WHY]) {
    const Job *old = nl_state_job(state, job->name);
    const Nodelink__V1__ScheduleRecord *record = NULL;
    char other[NL_SAVED_JOB_WHY];
    size_t n = 0;
    while ((record = nl_state_schedule_next(state, record)) != NULL) {
        if (strcmp(record->schedule->plan->spec->job, job->name) != 0 ||
            nl_schedule_is_over(record) ||
            nl_job_change_fit(record->schedule, old, job, n == 0 ? why : other) != fit) {
            continue;
        }
        if (n++ == 0) {
            *ret_name = record->name;
        }
    }
    return n;
}
