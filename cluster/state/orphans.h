// Orphans: commands whose task failed because their agent was lost, and that may still be running.
//
// The task's state and result never change (P3). When the agent returns with the command still
// running, the task takes the agent's new epoch, which marks it as running until its late result
// arrives or the agent is lost again.
#ifndef NODELINK_CLUSTER_STATE_ORPHANS_H
#define NODELINK_CLUSTER_STATE_ORPHANS_H

#include <nodelink/v1/failures.pb-c.h>

#include "cluster/state/state.h"

#define NL_REASON_AGENT_LOST "agent disconnected"

struct nl_apply;

// Whether the task failed because its agent was lost.
bool nl_task_was_lost(const struct nl_task *task);
// Whether the task's command may still be running. Always false before NL_FEATURE_ORPHANS.
bool nl_task_is_orphan(const struct nl_state *state, const struct nl_task *task);

// Each returns what became of a command whose recorded outcome is unknown: the mark of its late
// result, NL_RUN_BEGUN if it is known to be running, or NL_RUN_WAITING if there is no news.
// In a run with `reboot`, a late success is no news until the host has rebooted.
enum nl_run_mark nl_task_late_mark(const struct nl_state *state, const struct nl_task *task);
enum nl_run_mark nl_run_late_mark(const struct nl_state *state, const struct nl_run *run,
                                  uint32_t i);

// Returns the task of a failure record whose outcome is unknown, or NULL.
const struct nl_task *nl_failure_lost_task(const struct nl_state *state,
                                           const Nodelink__V1__Failure *failure);

// If the late result shows that a shutdown or crash of the host ended a task that has no result,
// returns the agent's description of that. Otherwise returns NULL.
const char *nl_task_late_cause(const struct nl_task *task);
// Returns that cause, or else the recorded reason, which may be NULL.
const char *nl_task_shown_reason(const struct nl_task *task);

// Returns the name of a host on which an orphan of the run is known to be running, or NULL.
const char *nl_run_orphan_host(const struct nl_state *state, const struct nl_run *run);

// Counts the orphans that are known to be running on the agent. Visits every lost task.
uint32_t nl_orphans_running(const struct nl_state *state, const struct nl_agent *agent);

// What a running orphan means for another task on its host.
enum nl_orphan_conflict {
    NL_ORPHAN_NO_CONFLICT,
    NL_ORPHAN_BLOCKS,    // the task must wait: a lock, an overlap policy or a retry connects them
    NL_ORPHAN_REPLACED,  // the same, and the schedule's policy is to stop the earlier command
};
enum nl_orphan_conflict nl_orphan_conflict(const struct nl_state *state,
                                           const struct nl_task *orphan,
                                           const struct nl_task *task);

// Whether the task is a shell, an ssh stream or a forward. These are never left running as orphans.
bool nl_task_is_session(const Nodelink__V1__TaskSpec *spec);

// A task does not expire while its command may be running, and a run does not expire before the
// tasks of its orphans. Each returns the first slot that can expire, searching from `slot` in the
// order of end times, or NL_SLOT_NONE.
uint32_t nl_orphans_skip_tasks(const struct nl_state *state, uint32_t slot);
uint32_t nl_orphans_skip_runs(const struct nl_state *state, uint32_t slot);
// Whether the count limits remove other tasks first: the orphan is known to be running, or its
// agent has yet to receive a cancel.
bool nl_orphan_is_protected(const struct nl_state *state, const struct nl_task *task);
// Whether a command of the run may still be running.
bool nl_run_may_have_orphan(const struct nl_state *state, const struct nl_run *run);
// Returns the slot of the oldest finished run, without a limited number that may have orphans.
uint32_t nl_orphans_run_to_evict(const struct nl_state *state);

// Records which orphans the agent still runs under its new epoch, and cancels the sessions among
// them. Both may return NL_ENOMEM.
int nl_orphans_adopt(struct nl_apply *a, const Nodelink__V1__AgentRegister *m, uint64_t epoch);
// Requests that the run's orphans are stopped. Sets *ret_any if there are any.
int nl_orphans_cancel(struct nl_apply *a, const struct nl_run *run, const char *reason,
                      bool *ret_any);

#endif
