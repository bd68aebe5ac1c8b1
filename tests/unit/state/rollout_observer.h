// Checks the guarantees of rollouts from the outside. The observer knows the rules that a user
// wrote and sees the tasks. It reads neither the plan of a run nor its progress, except to compare
// the final results with its own.
//
// rollout_observer.c checks each run and its retries. rollout_balancer.c follows one load balancer
// through all runs of a history, and rollout_service.c checks what protects the whole service.
#ifndef NODELINK_TESTS_UNIT_STATE_ROLLOUT_OBSERVER_H
#define NODELINK_TESTS_UNIT_STATE_ROLLOUT_OBSERVER_H

#include "tests/unit/state/fixture.h"

enum { HOSTS = 5, ALL_HOSTS = (1 << HOSTS) - 1, PARTS_MAX = 3, RUNS = 96 };
// A service is a job, the schedule's own command, the shared hooks of runs without either, or the
// hooks of the run with this index.
enum {
    SCHEDULE_SERVICE = PARTS_MAX,
    SHARED_SERVICE,
    FIRST_RUN_SERVICE,
    SERVICES = FIRST_RUN_SERVICE + RUNS
};

// One version of a job, schedule or command line. Each of its commands is "ROLE VERSION". A command
// that several versions share is "ROLE 0", and has the version in its environment.
struct rules {
    unsigned version;
    unsigned first_host, last_host;  // a1 is 1
    uint32_t pick, batch, parallel, stop_after;
    bool before, after, check, verify, reboot_if, ask;
    bool shares_hooks, shares_verify;
};

// A step, or the whole of a run without steps. The sets are bit masks of hosts.
struct part {
    struct rules rules;
    unsigned service;
    unsigned selected;  // in the first run of a retry chain
    unsigned needs_reboot, needs_none, drained, started, completed, rebooted, verified, returned;
    unsigned listed;            // the hosts of its plan; set when the run ends
    unsigned paused;            // it reports them as skipped; set when the run ends
    unsigned commanded;         // the run has created their command
    unsigned late;              // their command succeeded after the run had given it up
    unsigned refused;           // they completed every phase, but the run had no `after` for them
    unsigned booted;            // since their command started
    unsigned active;            // number of unfinished tasks
    bool checked;               // a check has passed since the last command
    unsigned approvals_before;  // of the run, when this part created its last command
    // Kept in the first run of a retry chain.
    bool check_failed;
    bool unapproved;           // the step has had a command with `ask`, and no approval since
    bool has_picked;           // any run of the chain had `pick` in this step
    unsigned excused;          // a retry need not finish them: they left, or were cleared
    unsigned releases[HOSTS];  // the parameter value of the last command that succeeded
    // For rollout_balancer.c.
    unsigned touched;      // the run may have drained or changed them
    unsigned took_out;     // it has done so, and they have not returned since
    unsigned overlapped;   // runs that ended while this one was open have touched them
    unsigned was_suspect;  // when the run was created
    unsigned was_out;      // drained and abandoned ever since the run was created
    unsigned own_was_out;  // the same, by this service
    unsigned passed_over;  // they were out of service when the run drained a healthy host
    unsigned unseen;       // a retry may finish them without any task
    unsigned maybe_out;    // the run may have drained them in a history that a restore has lost
    // For rollout_service.c.
    unsigned named_in_after, kept_out;
    unsigned release;  // what its commands deploy; 0: unknown
};

struct watched_run {
    char id[16];
    int job;      // index of its job, or -1
    size_t root;  // index of the first run of its retry chain
    struct part parts[PARTS_MAX];
    size_t n_parts, current;
    unsigned approvals;
    uint32_t approved;   // the number of the last pause that was ended
    unsigned edits;      // of all jobs, when it was created
    unsigned replaced;   // hosts that were deleted since
    unsigned excluded;   // hosts that its selector leaves out
    size_t retried;      // index of the run that it retries
    size_t ended_at;     // n_runs when it ended
    size_t first_check;  // 1 + the step with whose check this retry began; 0: none
    bool overwrites;     // it has overwrite_newer
    bool of_user, owner_removed, cancelled, held, ended, succeeded;
};

// The hosts that one service has taken out of the load balancer or left unverified.
struct service {
    unsigned out;
    unsigned drained;    // of those: by a run with hooks
    unsigned awaits;     // of those: that run has ended, and had `after`
    unsigned abandoned;  // of those: that run has ended
    unsigned stranded;   // of those: that run has ended, and had hooks
    unsigned suspect;    // an ended run has touched them without success
    bool had_after;
    // Of the hosts that a run with the shared hooks has left out of service:
    unsigned half_updated;         // its command has failed there
    unsigned failed_check[HOSTS];  // 1 + the number in its `verify` command; 0: none
    size_t check_root[HOSTS];
};

// How often each situation occurred.
struct coverage {
    unsigned picks, pick_retries, next_steps, continued_steps, drains, returns, unchanged_returns;
    unsigned reboots, needless_reboots, rechecks, edited_runs, repeated_approvals, firings;
    unsigned repairs, resumed_hosts, late_results, departures, restores, finishing_retries;
    unsigned checked_steps, approved_steps, unhealthy_schedules;
    unsigned smaller_batches, passed_rechecks, kept_out, deferred_returns, refused_old_retries;
    unsigned queued_starts, overtaken_waiters;
};

// Situations that the default histories may miss. test_rare_histories has a seed for each.
enum rare {
    HOST_LEAVES_EXPIRED_CHAIN,  // the first run of a chain has expired, and a host has left
    BOOT_AFTER_LOST_COMMAND,
    LATE_SUCCESS_BEFORE_VERIFY,  // in a job with steps
    LATE_SUCCESS_OF_REBOOT,
    RESTORE_IN_REPEATED_CHECK,  // a retry was repeating the check of an earlier step
    NEXT_CHECK_FAILS_IN_RETRY,  // the retry began with the check of the step before
    RETRIES_PICK_DIFFERENT_HOSTS,
    RARE_SITUATIONS
};

struct observer {
    uint64_t seed;
    bool traces;  // prints every change of a task
    struct watched_run runs[RUNS];
    size_t n_runs;
    struct service services[SERVICES];
    size_t n_services;
    unsigned ephemeral;  // hosts
    struct coverage *seen;
    bool rare[RARE_SITUATIONS];  // which of them have occurred
};

// Fails the test and prints `rule` unless it holds. tests/planted refers to these texts.
void require(const struct observer *o, bool holds, const char *rule, const char *id);
unsigned bit_of(const char *agent);
unsigned hosts_in_range(const struct rules *rules);
bool has_role(const struct nl_task *task, const char *role);
// The task is the `verify` command of an earlier run.
bool is_recheck(const struct nl_task *task);
// Call this after a run was created. A retry need not finish the hosts that have `left`.
void observe_start(struct observer *o, struct watched_run *r, unsigned left);
// Call this before the agent registers with a new boot id.
void observe_boot(struct observer *o, const char *agent);
// Checks and consumes the effects of the commands since the last call.
void observe(struct observer *o, struct fx *fx);
// The hosts on which step `i` has succeeded in any run of the retry chain of `r`.
unsigned chain_successes(const struct observer *o, const struct watched_run *r, size_t i);
// The hosts on which its command has succeeded late, and which no ended run has left out of
// service.
unsigned settled_hosts(const struct observer *o, const struct watched_run *r, size_t i);

// ---- rollout_balancer.c ----

void balancer_start(struct observer *o, struct watched_run *r);
// The run has created a `before` command, or a host's own command.
void balancer_will_drain(struct observer *o, struct watched_run *r, unsigned hosts);
void balancer_will_change(struct watched_run *r, unsigned host);
void balancer_will_ask(const struct observer *o, const struct watched_run *r, unsigned host);
// One of these two has started.
void balancer_take_out(struct observer *o, struct part *p, unsigned hosts);
// The run has created an `after` command. `unchanged` are the hosts that it has not repaired.
void balancer_will_return(const struct observer *o, const struct watched_run *r,
                          unsigned unchanged);
void balancer_return(struct observer *o, unsigned hosts);
// The hosts have completed the last phase of the part.
void balancer_finish(struct observer *o, const struct part *p, unsigned hosts);
// `planned` are the hosts of each part, without spares and ephemeral hosts that were gone.
void balancer_end(struct observer *o, struct watched_run *r, const unsigned planned[PARTS_MAX],
                  const unsigned succeeded[PARTS_MAX]);
// The hosts were deleted, or an operator has repaired and cleared them.
void balancer_forget(struct observer *o, unsigned hosts);
// The cluster was restored. `o` is as it was at the backup, and `lost` as it was afterwards.
void balancer_restore(struct observer *o, const struct observer *lost);

// ---- rollout_service.c ----

// The run has created a `before` command. `healthy` are its hosts that are certainly in service.
void service_will_drain(struct observer *o, const struct watched_run *r, unsigned healthy,
                        unsigned unseen);
void service_will_deploy(struct observer *o, struct watched_run *r, const struct nl_task *command);
void service_will_return(struct observer *o, struct watched_run *r, unsigned hosts);
// A command, a `verify` command or a recheck has ended, or has got a late result.
void service_task_ended(struct observer *o, const struct watched_run *r, const struct part *p,
                        const struct nl_task *task);
void service_forget(struct observer *o, unsigned service, unsigned hosts);
// Checks the hosts that the run reports as successful although `after` has not named them, and
// those that it reports as kept out of service.
void service_check_results(struct observer *o, struct watched_run *r, const struct nl_run *run);

#endif
