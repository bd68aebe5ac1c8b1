// Checks the guarantees of rollouts from the outside. The observer knows the rules that a user
// wrote and sees the tasks. It reads neither the plan of a run nor its progress, except to compare
// the final results with its own.
#ifndef NODELINK_TESTS_UNIT_STATE_ROLLOUT_OBSERVER_H
#define NODELINK_TESTS_UNIT_STATE_ROLLOUT_OBSERVER_H

#include "tests/unit/state/fixture.h"

enum { HOSTS = 5, PARTS_MAX = 3, RUNS = 128 };

// One version of a job, schedule or command line. Each of its commands is "ROLE VERSION".
struct rules {
    unsigned version;
    unsigned first_host, last_host;  // a1 is 1
    uint32_t pick, batch, parallel, stop_after;
    bool before, after, check, verify, reboot_if, ask;
};

// A step, or the whole of a run without steps. The sets are bit masks of hosts.
struct part {
    struct rules rules;
    unsigned needs_reboot, needs_none, drained, started, completed, rebooted, verified, returned;
    unsigned booted;    // since their command started
    unsigned active;    // number of unfinished tasks
    bool check_failed;  // kept in the first run of a retry chain
};

struct watched_run {
    char id[16];
    int job;                   // index of its job, or -1
    struct watched_run *root;  // the first run of its retry chain
    struct part parts[PARTS_MAX];
    size_t n_parts, current;
    unsigned approvals;
    uint32_t approved;  // the number of the last pause that was ended
    bool of_user, owner_removed, cancelled, held, ended;
};

// How often each situation occurred.
struct coverage {
    unsigned picks, pick_retries, next_steps, continued_steps, drains, returns, unchanged_returns;
    unsigned reboots, needless_reboots, rechecks, edited_runs, repeated_approvals, firings;
};

struct observer {
    uint64_t seed;
    bool traces;  // prints every change of a task
    struct watched_run runs[RUNS];
    size_t n_runs;
    struct coverage *seen;
};

// Fails the test and prints `rule` unless it holds. tests/planted refers to these texts.
void require(const struct observer *o, bool holds, const char *rule, const char *id);
// Call this before the agent registers with a new boot id.
void observe_boot(struct observer *o, const char *agent);
// Checks and consumes the effects of the commands since the last call.
void observe(struct observer *o, struct fx *fx);

#endif
