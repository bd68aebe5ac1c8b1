// The cluster, the definitions and the hosts of one history of test_rollout_model.c.
#ifndef NODELINK_TESTS_UNIT_STATE_ROLLOUT_WORLD_H
#define NODELINK_TESTS_UNIT_STATE_ROLLOUT_WORLD_H

#include "common/proto/plan.h"
#include "tests/unit/state/generate.h"
#include "tests/unit/state/rollout_observer.h"
#include "tests/unit/state/run_fixture.h"

enum { LONG_WAIT_MS = 700000, ORPHANS_MAX = 4, WAITERS_MAX = 4 };
enum { AGENTS = HOSTS + 1 };                      // the last one runs the hooks
enum { NO_JOB = -1, RELEASE = PARTS_MAX, JOBS };  // RELEASE has other jobs as its steps

extern char *const JOB_NAMES[JOBS];
extern char SCHEDULE[], LOCK[];

// A client that waits for LOCK.
struct waiter {
    unsigned number;
    bool is_silent, was_overtaken;
};

// Everything that a restore takes back.
struct history {
    struct observer observer;
    struct rules jobs[PARTS_MAX], of_schedule;
    size_t steps[PARTS_MAX], n_steps;
    int job_of_schedule;
    unsigned edits;
    unsigned retired;  // hosts whose label takes them out of every job
    uint64_t user_id;
    char orphans[ORPHANS_MAX][32];       // tasks that may still report a late result
    struct waiter waiters[WAITERS_MAX];  // in the order of their arrival
    size_t n_waiters;
};

struct world {
    struct fx *fx;
    struct generator random;
    struct history now, saved;
    uint8_t *backup;  // owned; the state when `saved` was copied; or NULL
    size_t backup_len;
    bool reloads_always;  // from a snapshot, after each step
    unsigned versions, boots[AGENTS], n_orphans;
};

static inline uint32_t below(struct world *w, uint64_t n) {
    return (uint32_t)generator_below(&w->random, n);
}

static inline void settle(struct world *w) {
    observe(&w->now.observer, w->fx);
}

// ---- rollout_definitions.c ----

struct definition {
    struct nl_plan_copy of;
    uint32_t batch;
    char commands[NL_PLAN_EXTRAS + 1][32], selection[48], release[16], version[24], *env[1];
    Nodelink__V1__Label parameter, *parameters[1];
};

struct rules make_rules(struct world *w);
// Fills `d` with a request for the job, or else for a command with these rules.
void ask_for(int job, const struct rules *own, struct definition *d);
// Gives the request `spec` a new value for the parameter of all jobs. `d` holds the value.
void ask_for_release(struct world *w, struct definition *d, Nodelink__V1__TaskSpec *spec);
int choose_job(struct world *w);
void edit_job(struct world *w, int job);
void edit_schedule(struct world *w);

// ---- rollout_hosts.c ----

void open_hosts(struct world *w);
// Makes the agent exist, connect and take tasks.
void bring_back(struct world *w, size_t i);
void disturb_agent(struct world *w);
void relabel(struct world *w, size_t i, bool retired);
// Advances one task of the agent. With `calm`, it has no fault.
void work(struct world *w, size_t i, bool calm);
void report_late_result(struct world *w);
// The hosts that are deleted, retired, or ephemeral and disconnected.
unsigned absent_hosts(const struct world *w);

// ---- rollout_waiters.c ----

// A waiter arrives, asks again or falls silent.
void move_waiters(struct world *w);
void silence_waiters(struct world *w);
// Call this when a run that did not wait has taken LOCK.
void note_lock_taken(struct world *w, const char *run_id);

#endif
