// Decides whether a run may put a host back into service that another deployment has left
// unfinished. README.md has the rules.
#ifndef NODELINK_CLUSTER_STATE_RUNS_KNOWN_GOOD_H
#define NODELINK_CLUSTER_STATE_RUNS_KNOWN_GOOD_H

#include "cluster/state/runs/service.h"

// Every record has a copy of its check, so a larger check is not kept.
enum { NL_KEPT_CHECK_MAX = 4096 };

struct nl_judgement {
    enum {
        NL_KNOWN_GOOD,
        NL_NEEDS_RECHECK,  // it has to pass the check of `record`
        NL_NOT_KNOWN_GOOD,
        NL_LEFT_TO_LATER_STEP,  // of the same run, which belongs to the deployment that broke it
    } verdict;
    const Nodelink__V1__UnfinishedHost *record;
};

// For host `i`, on which the run's command and its own `verify` have succeeded.
struct nl_judgement nl_run_judge_host(const struct nl_state *state, const struct nl_run *run,
                                      uint32_t i);
// Whether the record stands against the return of its host by this step of the plan, whose service
// is `service`.
bool nl_record_keeps_host_out(const Nodelink__V1__RunPlan *plan, const Nodelink__V1__RunPlan *step,
                              const struct nl_service *service,
                              const Nodelink__V1__UnfinishedHost *record);
// Writes to the record what host `i`, which has ended, must still prove. The record then borrows
// `root`, the run's retry chain, and `buffer`.
void nl_record_note_condition(const struct nl_state *state, const struct nl_run *run, uint32_t i,
                              char *root, uint8_t buffer[NL_KEPT_CHECK_MAX],
                              Nodelink__V1__UnfinishedHost *record);
// Removes the check from all records of the agent that has passed it. May return NL_ENOMEM.
int nl_records_pass_check(struct nl_state *state, const Nodelink__V1__TaskSpec *check);

#endif
