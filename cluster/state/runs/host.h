// The state of one host in a run. README.md has the diagram. The numbers are stored in snapshots.
#ifndef NODELINK_CLUSTER_STATE_RUNS_HOST_H
#define NODELINK_CLUSTER_STATE_RUNS_HOST_H

#include <stdint.h>

// The furthest phase that the host has reached, in the order in which a host passes them.
enum nl_run_phase {
    NL_PHASE_START,      // the run has done nothing to the host, or has undone it
    NL_PHASE_CONDITION,  // reboot_if
    NL_PHASE_BEFORE,
    NL_PHASE_COMMAND,
    NL_PHASE_REBOOT,
    NL_PHASE_VERIFY,
    NL_PHASE_AFTER,
    NL_PHASE_DONE,
    NL_PHASES,
};

enum nl_run_outcome {
    NL_HOST_DUE,      // it waits for its turn, for a hook, or for its next task to be created
    NL_HOST_RUNNING,  // it has a task that has not ended
    // The others are final.
    NL_HOST_SUCCEEDED,
    NL_HOST_FAILED,
    NL_HOST_TIMED_OUT,
    NL_HOST_CANCELLED,
    NL_HOST_UNKNOWN,
    NL_HOST_NOT_STARTED,  // its next command could not start, which counts as a failure
    NL_HOST_SKIPPED,      // the same, but it does not count as one
    NL_HOST_OUTCOMES,
};

enum nl_run_cause {
    NL_CAUSE_NONE,  // the host's task tells the cause, if there is one
    NL_CAUSE_OFFLINE,
    NL_CAUSE_NO_AGENT,
    NL_CAUSE_FULL,
    NL_CAUSE_ID_TAKEN,
    NL_CAUSE_NO_BOOT_ID,
    NL_CAUSE_DENIED,
    NL_CAUSE_BUSY,
    NL_CAUSE_REPLACED,
    NL_CAUSE_OUT_OF_SCOPE,
    NL_CAUSE_PAUSED,
    NL_CAUSE_GONE,
    NL_CAUSE_HOOK_FAILED,  // `before`
    NL_CAUSE_RUN_ENDED,
    NL_CAUSE_NOT_PICKED,
    NL_CAUSE_PASSED_OVER,
    NL_CAUSE_REBOOTED,    // while the command runs: the host is back before the command's result
    NL_CAUSE_NO_RESULT,   // while it waits for the reboot: the command's result is still missing
    NL_CAUSE_OTHER_BOOT,  // its turn was for the boot of a machine that has lost the name
    // While it is verified: by the check of another deployment. At the end: that check has failed.
    NL_CAUSE_RECHECK,
    NL_CAUSE_KEPT_OUT,  // it is not known to be good, and no check can change that
    NL_CAUSES,
};

struct nl_run_host {
    uint8_t phase, outcome, cause;
};

// The released form of a host's state: a RunMark and a RunDetail. `has_after` tells whether the
// host's step has an `after` command.
uint8_t nl_run_host_mark(struct nl_run_host host);
uint8_t nl_run_host_detail_of(struct nl_run_host host, bool has_after);
// The detail of a host that has not started its command for this cause.
uint8_t nl_run_cause_detail(enum nl_run_cause cause);

static inline bool nl_run_host_is(struct nl_run_host host, enum nl_run_phase phase,
                                  enum nl_run_outcome outcome) {
    return host.phase == phase && host.outcome == outcome;
}

static inline bool nl_run_host_has_ended(struct nl_run_host host) {
    return host.outcome > NL_HOST_RUNNING;
}

// Whether the run has done its work on the host, but may not put it back into service.
static inline bool nl_run_host_is_kept_out(struct nl_run_host host) {
    return host.phase == NL_PHASE_AFTER &&
           (host.cause == NL_CAUSE_RECHECK || host.cause == NL_CAUSE_KEPT_OUT);
}

// Whether the host is a spare that `pick` did not use.
static inline bool nl_run_host_is_spare(struct nl_run_host host) {
    return host.cause == NL_CAUSE_NOT_PICKED || host.cause == NL_CAUSE_PASSED_OVER;
}

#endif
