// Private to the schedule_*.c files: the tests that decide whether a schedule uses an agent.
#ifndef NODELINK_SERVER_JOBS_SCHEDULE_SEARCH_H
#define NODELINK_SERVER_JOBS_SCHEDULE_SEARCH_H

#include "server/jobs/schedule_times.h"
#include "server/jobs/selection.h"

struct nl_schedule_search {
    const struct nl_state *state;
    const Nodelink__V1__RunPlan *plan;
    struct nl_who owner;
    struct nl_selector *choose;
    struct nl_selector *of_job;  // where the saved job may run; NULL: on all agents
    // Why an agent was left out: it matches only by labels that it declared itself.
    char untrusted[NL_SELECTOR_TRUST_WHY];
};

// With `include_gone`, the selectors also match ephemeral hosts that were lost.
// Returns NL_EINVAL with a message, or NL_ENOMEM. Close *ret in every case.
int nl_schedule_search_open(const struct nl_state *state, const Nodelink__V1__Schedule *schedule,
                            bool include_gone, struct nl_schedule_search *ret, char *error,
                            size_t error_size);
void nl_schedule_search_close(struct nl_schedule_search *s);

// The agent matches the selectors of the schedule and its job.
bool nl_schedule_search_matches(struct nl_schedule_search *s, const struct nl_agent *agent);
// The owner may run the command there.
bool nl_schedule_search_permits(const struct nl_schedule_search *s, const struct nl_agent *agent);
// The labels by which it matches are trusted enough for the command. Otherwise sets s->untrusted.
bool nl_schedule_search_trusts(struct nl_schedule_search *s, const struct nl_agent *agent);

#endif
