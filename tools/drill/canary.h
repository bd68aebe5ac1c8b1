// Small tasks, one after another, for all agents and through all nodes, while something is broken:
// how long did the cluster take none, how long did a host run none, was one lost, did one run
// twice?
//
// Each task writes its drill and number to a file that nodelink never touches; without a file
// (agents on other hosts) it can't be told whether one ran twice. Everything runs on the client's
// loop.
#ifndef NODELINK_TOOLS_DRILL_CANARY_H
#define NODELINK_TOOLS_DRILL_CANARY_H

#include <stddef.h>
#include <stdint.h>

#include "tools/client/client.h"

struct nl_canary;

struct nl_canary_plan {
    struct nl_client *client;  // borrowed, as the rest
    const char *const *agents;
    size_t n_agents;
    const char *evidence;  // path of the file; NULL: none
    uint64_t every_ms;     // a task is submitted
};

struct nl_canary_report {
    uint64_t acknowledged;
    uint64_t lost;       // acknowledged, and not ended in time, or without a trace
    uint64_t twice;      // started more than once
    uint64_t wrong;      // ended otherwise than with exit code 0
    uint64_t unchecked;  // acknowledged, but the evaluation ended before their result was read
    char example[256];   // the first of these, for a person; or ""
    // The longest time from the submission of a task until its host completed that task or a later
    // one.
    uint64_t host_gap_ms;
    const char *host;  // the agent with that gap, borrowed from the plan; NULL: there was no task
};

// NULL: no memory.
struct nl_canary *nl_canary_new(const struct nl_canary_plan *plan);
// NULL is allowed. Free the client afterwards, which ends the calls that are still in progress.
void nl_canary_free(struct nl_canary *canary);

// Submits from now on.
int nl_canary_start(struct nl_canary *canary);
// The longest time without an acknowledged task is measured anew from here.
void nl_canary_mark(struct nl_canary *canary);
uint64_t nl_canary_gap_ms(const struct nl_canary *canary);  // what passes now included
// Stops submitting and evaluates the tasks, once. Tasks have `timeout_ms` to end. If the cluster
// does not answer, the evaluation ends after that time, or after a few seconds if a signal has
// stopped the drill. `signals` is nl_interrupt_count() so far; another signal ends the evaluation
// at once.
void nl_canary_judge(struct nl_canary *canary, uint64_t timeout_ms, unsigned signals,
                     struct nl_canary_report *ret);

#endif
