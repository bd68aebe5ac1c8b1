// Checks that a schedule and its saved job fit together. A job can change after the schedule was
// saved. Only reads the state. Loop thread.
#ifndef NODELINK_SERVER_JOBS_SCHEDULE_JOB_H
#define NODELINK_SERVER_JOBS_SCHEDULE_JOB_H

#include "cluster/state/state.h"
#include "server/jobs/saved_job.h"

// Each returns why the schedule cannot have this plan or these rollout rules, or NULL.
const char *nl_schedule_trigger_problem(const Nodelink__V1__Schedule *schedule,
                                        const Nodelink__V1__RunPlan *plan);
const char *nl_schedule_pick_problem(const Nodelink__V1__Schedule *schedule,
                                     const Nodelink__V1__RunPlan *plan);
const char *nl_schedule_lock_problem(const Nodelink__V1__Schedule *schedule,
                                     const Nodelink__V1__RunPlan *plan);

// Applies nl_job_reserves_lock to a run of the schedule on these agents.
bool nl_schedule_lock_is_reserved(const struct nl_state *state,
                                  const Nodelink__V1__Schedule *schedule, char **agents,
                                  size_t n_agents, char why[NL_SAVED_JOB_WHY]);
// A stored schedule keeps a lock that is reserved. Returns a warning about that, or NULL.
const char *nl_schedule_lock_warning(const struct nl_state *state,
                                     const Nodelink__V1__Schedule *schedule);

// Returns false, and the reason, if a step of `rules` has a rule that the schedule may not have.
bool nl_schedule_step_rules_ok(const struct nl_state *state, const Nodelink__V1__Schedule *schedule,
                               const Nodelink__V1__RunPlan *rules, char why[NL_SAVED_JOB_WHY]);
// Plans the next run of a schedule whose job has steps, because a step can break it in many ways.
// Returns NL_EINVAL and the reason if that run would be refused, or NL_ENOMEM.
int nl_schedule_try_steps(const struct nl_state *state, const Nodelink__V1__Schedule *schedule,
                          char why[NL_SAVED_JOB_WHY]);

// Returns false if nl_rollout_of_schedule succeeds or fails alike for one host and for many.
bool nl_schedule_plan_needs_hosts(const struct nl_state *state,
                                  const Nodelink__V1__Schedule *schedule);

enum nl_job_fit {
    NL_JOB_FITS,
    NL_JOB_BREAKS,     // the job is gone, or no longer accepts the schedule's parameters
    NL_JOB_CONFLICTS,  // the job has a rollout rule that the schedule may not have
    NL_JOB_HINDERS,    // some runs of the schedule will fail, which is only a warning
};
// What replacing `old` with `job` does to a schedule of that job. Either may be NULL. A problem
// that the schedule already has with `old` does not count.
enum nl_job_fit nl_job_change_fit(const Nodelink__V1__Schedule *schedule,
                                  const Nodelink__V1__JobSet *old, const Nodelink__V1__JobSet *job,
                                  char why[NL_SAVED_JOB_WHY]);

// Returns the name (borrowed) of the first unfinished schedule on which storing `job` has the
// effect `fit`, which is NL_JOB_CONFLICTS or NL_JOB_HINDERS. Returns NULL if there is none.
const char *nl_job_find_unfit_schedule(const struct nl_state *state,
                                       const Nodelink__V1__JobSet *job, enum nl_job_fit fit,
                                       char why[NL_SAVED_JOB_WHY]);

#endif
