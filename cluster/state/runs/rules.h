// What a run does that a run of an earlier feature version does not. legacy.c sets these, and a new
// run has them all. They exist so that an old log leads to the same state as it did at the time.
#ifndef NODELINK_CLUSTER_STATE_RUNS_RULES_H
#define NODELINK_CLUSTER_STATE_RUNS_RULES_H

// How snapshots store the hosts of a run.
enum nl_run_format { NL_RUN_FORMAT_MARKS, NL_RUN_FORMAT_DETAILS, NL_RUN_FORMAT_HOSTS };

struct nl_run_rules {
    bool adapts_batches;     // a batch replaces skipped hosts, and grows only after a success
    bool counts_cancels;     // a cancelled task counts toward the limit of failures
    bool has_deadlines;      // deadlines apply to the whole run, and hooks have a time limit
    bool heeds_pauses;       // its waiting tasks and its hooks give up on a paused agent
    bool allows_paused;      // unless they have allow_paused
    bool skips_busy_hosts;   // if its schedule asks for that
    bool sees_parked_hosts;  // a host that waits for a hook of another run is busy too
    bool stops_at_busy_hosts;
    bool expires_while_paused;
    bool reports_paused_verify;
    bool is_paced;
    bool numbers_pauses;
    bool repeats_failed_check;  // it remembers a failed check for its retries
    bool reboots_after_cancel;  // a command that succeeds despite a cancel has requested its reboot
    bool probes_without_shell;
    bool distrusts_restores;  // hosts that have no result may have run before a restore
    bool ends_steps_as_batches;
    bool tracks_unfinished;
    bool confirms_reboots;   // a crash does not count as the reboot that the command should cause
    bool protects_capacity;  // hosts that are out of service count against a batch
    bool returns_only_good;  // `after` leaves out hosts that are not known to be good
};

#endif
