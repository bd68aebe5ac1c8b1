// Runs as records of the API, and the filters of a list of runs. Only reads the state. Loop thread.
#ifndef NODELINK_SERVER_JOBS_RUN_RECORDS_H
#define NODELINK_SERVER_JOBS_RUN_RECORDS_H

#include <nodelink/v1/runs.pb-c.h>

#include "cluster/state/state.h"

// Fills in the API record of a run, except for its plan. The record borrows from `run`.
void nl_run_fill(const struct nl_state *state, const struct nl_run *run, Nodelink__V1__Run *ret);

// A run with the parts of its plan that a list shows. It points into itself and into the run.
struct nl_run_summary {
    Nodelink__V1__Run run;
    Nodelink__V1__RunPlan plan;
    Nodelink__V1__TaskSpec spec;
};
void nl_run_summarize(const struct nl_state *state, const struct nl_run *run,
                      struct nl_run_summary *ret);

// Selects the runs of one page. Use it only while the state does not change, and close it.
struct nl_run_filter {
    const struct nl_state *state;
    const Nodelink__V1__ListRunsRequest *request;
    void *listed_jobs;  // private
};
bool nl_run_filter_matches(const struct nl_run_filter *filter, const struct nl_run *run);
// Call it for each run that is added to the page.
void nl_run_filter_note_listed(struct nl_run_filter *filter, const struct nl_run *run);
void nl_run_filter_close(struct nl_run_filter *filter);

#endif
