// The model of a run, which check_runs.c and check_rollouts.c share. It is built from the tasks
// that the run creates, and from what really happened to them on the hosts.
#ifndef NODELINK_TESTS_SIM_OPERATOR_RUN_MODEL_H
#define NODELINK_TESTS_SIM_OPERATOR_RUN_MODEL_H

#include "common/proto/runs.h"
#include "tests/sim/operator/operator.h"

#define SIM_DETAIL(name) NODELINK__V1__RUN_DETAIL__RUN_DETAIL_##name

enum { SIM_PLACES_MAX = SIM_STEPS_MAX * SIM_AGENTS_MAX };

// The tasks of one host, in the order in which they run.
enum host_phase { PHASE_CONDITION, PHASE_COMMAND, PHASE_BOOT, PHASE_VERIFY, PHASES };

struct hook_model {
    bool created, succeeded;
    uint32_t batch;
};

// One host in one step.
struct host_model {
    int agent;
    uint32_t step;  // the position in the job, from 1; 0 in a run without steps
    bool created[PHASES], succeeded[PHASES];
    bool active;
    bool failed;                      // the host's latest task did not succeed
    bool rebooted;                    // the host had rebooted when its latest task ended
    bool not_needed;                  // `reboot_if` exited with 1
    bool has_success;                 // the run has ended, and reports a success for the host
    bool unknown_after_revert;        // the command may have run in the history that was lost
    bool needs_after;                 // its step has an `after` command
    struct hook_model before, after;  // the hooks that named the host
    uint32_t batch;                   // of the host's latest task
    unsigned boots;    // the host's reboots that the cluster knew of when the command was created
    uint64_t arrival;  // the join or boot for which the command was sent; or 0
};

// One step, or the whole of a run without steps.
struct step_model {
    uint32_t parallel, pick;  // these rules are as proposed, without a planted defect
    bool has_before;
    bool started;
    uint32_t first_batch, checks_earlier;  // when it started
};

struct run_model {
    char id[NL_STATE_ID_MAX + 1];
    char schedule[NL_STATE_ACCESS_NAME_MAX + 1];
    uint64_t due;  // the due time, or for a trigger the last arrival; 0: none that could repeat
    uint32_t failures, checks_passed;
    bool paused, cancelled, ended, has_lock, hook_active;
    bool of_turns;                 // its hosts were due after a join or boot
    const struct run_model *root;  // the first run of its chain of retries, which may be itself
    uint32_t step;                 // of the latest task of a host
    struct step_model steps[SIM_STEPS_MAX + 1];
    uint32_t n_hosts;
    struct host_model hosts[SIM_PLACES_MAX];  // in the order of the run's plan
    struct run_model *next;                   // the previous run
};

const struct run_model *sim_run_models(void);  // newest first

// ---- check_rollouts.c ------------------------------------------------------------------

// Returns whether the command of host `i` has really started on the host.
bool sim_command_has_started(const struct run_model *model, uint32_t i);
// Call these two before the model records the new task of host `i`.
void sim_check_step_order(struct run_model *model, const struct nl_run *run, uint32_t i);
void sim_check_phase(const struct run_model *model, const struct nl_run *run, uint32_t i,
                     enum host_phase phase);
void sim_check_hook_created(struct run_model *model, const struct nl_run *run,
                            const struct nl_task *task);
void sim_check_hook_ended(struct run_model *model, const struct nl_task *task);
// Compares the result of host `i` in a run that has ended with what really happened.
void sim_check_host_result(const struct run_model *model, const struct nl_run *run, uint32_t i);

#endif
