// Replicated behavior that older nodes lack, and the feature version that introduced it.
//
// Test for a feature by its own name, with nl_state_has. Add a name instead of using one that only
// happens to have the same version.
#ifndef NODELINK_CLUSTER_STATE_FEATURES_H
#define NODELINK_CLUSTER_STATE_FEATURES_H

enum nl_feature {
    NL_FEATURE_VERIFIED_RUNS = 15,  // verify, reboot, deadlines of runs, reserved task ids

    NL_FEATURE_ALLOW_PAUSED = 16,
    NL_FEATURE_BATCH_GROUPS = 16,
    NL_FEATURE_HOST_CHECKS = 16,  // a host's identity and selectors are checked at its turn
    NL_FEATURE_LOCKS = 16,        // and retry chains

    NL_FEATURE_AGENT_STATUS = 17,  // in HostFacts
    NL_FEATURE_BLOCKED_SCHEDULES = 17,
    NL_FEATURE_EXPIRED_AGENTS = 17,
    NL_FEATURE_FAILURE_DETAILS = 17,  // serial numbers, and texts that end with a whole character
    NL_FEATURE_HOOKS = 17,            // and steps, pick and reboot_if
    NL_FEATURE_KEPT_RUNS = 17,
    NL_FEATURE_KILL_REPORTS = 17,  // how an agent has stopped a command
    NL_FEATURE_MACHINES = 17,
    NL_FEATURE_NOTIFY_OUTPUT = 17,
    NL_FEATURE_NOTIFY_STOPS = 17,  // holds, blocked or removed schedules, and runs that end early
    NL_FEATURE_NUMBERED_PAUSES = 17,
    NL_FEATURE_ORPHANS = 17,
    NL_FEATURE_OWNERLESS_RUNS = 17,
    NL_FEATURE_PACING = 17,
    NL_FEATURE_RUN_REQUESTS = 17,  // a plan keeps its request and selector, and gets late defaults
    NL_FEATURE_SHELLS = 17,        // --shell and --login
    NL_FEATURE_TASK_WAITS = 17,
    NL_FEATURE_TRACE_STATE = 17,
    NL_FEATURE_TURNS = 17,      // of hosts in schedules for join and boot
    NL_FEATURE_UNTRACKED = 17,  // work from before a restore may have run without a record

    NL_FEATURE_FAILURE_JOBS = 18,  // failure records name the job, and the phase of a refusal
    NL_FEATURE_HOST_EVENTS = 18,   // a task's reason names the shutdown that stopped it
    NL_FEATURE_HOST_PHASES = 18,   // runs store struct nl_run_host, and steps end like batches
    NL_FEATURE_IDENTITY = 18,      // nl_identity_judge decides, and earlier boots are remembered
    NL_FEATURE_LARGE_JOBS = 18,
    NL_FEATURE_RUN_RETENTION = 18,
    NL_FEATURE_UNFINISHED = 18,

    NL_FEATURE_CAPACITY = 19,    // hosts that are out of service count against a batch
    NL_FEATURE_KNOWN_GOOD = 19,  // records of unfinished hosts keep their pool and failed check
    NL_FEATURE_LOCK_QUEUE = 19,
    NL_FEATURE_OWNERLESS_BATCHES = 19,  // a batch stops ownerless runs once, after its last step
    NL_FEATURE_OLD_TOKENS = 19,         // AgentTokenRevoke.keep_newest
    NL_FEATURE_OWN_NAMES = 19,  // Machine.own_names tells a cloned container from its original
    NL_FEATURE_RUN_ACTIONS = 19,
    NL_FEATURE_SECRET_OUTPUT = 19,  // a notification says that it omits output with a secret
    NL_FEATURE_SKIPPED_HOSTS = 19,  // a schedule remembers which hosts it keeps skipping
};

#endif
