// Test fixture for runs: a state with agents a1, a2, ..., and helpers that apply run commands.
#ifndef NODELINK_TESTS_UNIT_STATE_RUN_FIXTURE_H
#define NODELINK_TESTS_UNIT_STATE_RUN_FIXTURE_H

#include "tests/unit/state/fixture.h"

enum { AGENTS_MAX = 600 };

typedef Nodelink__V1__RunPlan Plan;
static const Plan PLAN = NODELINK__V1__RUN_PLAN__INIT;
static const Nodelink__V1__TaskSpec SPEC = NODELINK__V1__TASK_SPEC__INIT;

extern char *agents[AGENTS_MAX];  // the agents that create() puts into a plan

void open_fleet(struct fx *fx, size_t n);
// Like open_fleet, but for a cluster with the feature version `rules`.
void open_fleet_at(struct fx *fx, size_t n, uint32_t rules);
struct nl_outcome create(struct fx *fx, const char *id, const Plan *of, size_t n);
struct nl_outcome step(struct fx *fx, const char *id);
struct nl_outcome change(struct fx *fx, const char *id, Nodelink__V1__RunChange__Verb verb);
// Finishes the run's running task on agent number `place` with this exit code.
void end(struct fx *fx, const char *run, unsigned place, int32_t exit_code);
// Checks the run's state and the status of each host. `marks` has one character per host: "+"
// succeeded, "x" failed, "?" lost, "0" unreached, "r" started, "c" cancelled, "t" timed out, "."
// waiting, "p" paused.
void expect(const struct fx *fx, const char *id, const char *marks, enum nl_run_state state,
            bool over);

#endif
