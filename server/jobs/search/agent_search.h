// Evaluates the selector of a new run in slices, so that a large fleet does not delay other work.
// It finds the agents that the caller may see and on which the saved job, if any, may run. Each
// agent is judged as it is during its slice. Loop thread.
#ifndef NODELINK_SERVER_JOBS_SEARCH_AGENT_SEARCH_H
#define NODELINK_SERVER_JOBS_SEARCH_AGENT_SEARCH_H

#include <glib.h>

#include "server/jobs/selection.h"

enum { NL_AGENT_SEARCH_SLICE = 1024 };  // agents

// Starts zeroed.
struct nl_agent_search {
    int result;      // NL_EAGAIN, NL_OK, NL_EINVAL, NL_EPERM or NL_ENOMEM
    GPtrArray *ids;  // sorted after NL_OK; NULL: the search has not started
    char error[NL_SELECTOR_TRUST_WHY];
    // Private.
    const char *selection;
    Nodelink__V1__JobSet *job;  // a copy, or NULL
    Nodelink__V1__TaskSpec spec;
    uint64_t silenced;
    struct nl_selector *selector, *of_job;
    char last[NL_STATE_ID_MAX + 1];  // the agent that was tested last
};

// Starts the search and runs its first slice. Does nothing if it has already started, unless the
// job has changed since. Borrows `selection` and the members of `asked`.
void nl_agent_search_start(struct nl_agent_search *search, const struct nl_state *state,
                           const struct nl_who *who, const char *selection,
                           const Nodelink__V1__TaskSpec *asked);
// Runs the next slice. Call it while the result is NL_EAGAIN.
void nl_agent_search_continue(struct nl_agent_search *search, const struct nl_state *state,
                              const struct nl_who *who);
void nl_agent_search_close(struct nl_agent_search *search);

#endif
