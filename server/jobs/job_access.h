// Hides a saved job from users whose roles cover none of its hosts. Running or scheduling a job
// reveals its command and environment, so the same rule applies as for reading the job. Loop
// thread.
//
// Also reserves a job's lock, so that other teams cannot block the job.
#ifndef NODELINK_SERVER_JOBS_JOB_ACCESS_H
#define NODELINK_SERVER_JOBS_JOB_ACCESS_H

#include "server/jobs/host_index.h"
#include "server/jobs/saved_job.h"

// Returns true if `who` may run the job only on hosts with certain labels, and the job's selector
// matches none of those hosts. Returns false for a user who may not run the job at all, and true if
// out of memory. `job`, `index` and `why` may be NULL.
bool nl_job_is_hidden(const struct nl_state *state, const struct nl_who *who,
                      const Nodelink__V1__JobSet *job, const struct nl_host_index *index,
                      char why[NL_SAVED_JOB_WHY]);

// Returns true if saved jobs use the plan's lock, and the plan has nothing to do with any of them:
// `who` may not run the job, and the plan has hosts outside the job's selector. The job's users
// could not cancel such a run.
bool nl_job_reserves_lock(const struct nl_state *state, const struct nl_who *who,
                          const Nodelink__V1__RunPlan *plan, char why[NL_SAVED_JOB_WHY]);

#endif
