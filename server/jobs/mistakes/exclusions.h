// The rule unknown-exclusion: a selector excludes a name that no agent has. An agent that the user
// may not see counts as unknown, and is never suggested. Loop thread.
#ifndef NODELINK_SERVER_JOBS_MISTAKES_EXCLUSIONS_H
#define NODELINK_SERVER_JOBS_MISTAKES_EXCLUSIONS_H

#include "common/mistakes/mistakes.h"
#include "server/jobs/host_index.h"

struct nl_exclusion_check {
    const struct nl_state *state;
    const struct nl_who *who;
    const struct nl_host_index *index;  // optional; speeds up the check of many selectors
    bool brief;                         // save time by suggesting no similar host
};

// Checks a selector. A name that `old` (the selector that it replaces, or NULL) also excludes is a
// stored mistake. A selector that matches no host has no mistake, because its hosts may not have
// joined yet. Only a selector with an unknown name costs a pass over the agents. May return
// NL_ENOMEM.
int nl_find_unknown_exclusion(const struct nl_exclusion_check *check, struct nl_selector *selector,
                              struct nl_selector *old, struct nl_mistakes *found);
// The same for the group, job, schedule or target that the command would store.
int nl_find_saved_exclusion(const struct nl_exclusion_check *check,
                            const Nodelink__V1__Command *command, struct nl_mistakes *found);

#endif
