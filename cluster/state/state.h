// The replicated state machine: agents, tasks, nodes, and the outcomes of recent commands.
// Pure: no I/O, clock, randomness, threads or globals. Equal command sequences give equal
// states, hashes and snapshots on every replica (P12).
//
// Single-threaded, except where a function says "any thread": a snapshot is written while commands
// are applied (copy on write), and a state is loaded and freed beside the one in use.
#ifndef NODELINK_CLUSTER_STATE_STATE_H
#define NODELINK_CLUSTER_STATE_STATE_H

#include <stddef.h>
#include <stdint.h>

#include <nodelink/v1/command.pb-c.h>
#include <nodelink/v1/snapshot.pb-c.h>

#include "cluster/state/features.h"
#include "cluster/state/runs/host.h"
#include "cluster/state/runs/rules.h"

struct nl_state;

// ---- records (read-only outside the state machine) --------------------------
//
// A record's address is good until the next apply or restore. Texts are NULL rather than empty.
// Stamps (*_ms) are state time: the largest time_ms of any applied command, never 0.

// PENDING -> DISPATCHED -> RUNNING -> COMPLETED | FAILED | TIMED_OUT | CANCELLED.
//
// A task is DISPATCHED when it is assigned to a connected agent's current epoch: only from
// then on may the owner of that epoch send it. So PENDING means "was never sent", and a cancel
// of a PENDING task is final at once. UNKNOWN: the agent is unreachable, the task may run.
// A task that may have several attempts goes back to DISPATCHED (agent connected) or PENDING with
// the next number when one has failed; attempts never overlap, and each is started at most once.
// The numbers are those of control.proto's TaskState and are stored in snapshots.
enum nl_task_state {
    NL_TASK_PENDING = 1,
    NL_TASK_DISPATCHED = 2,
    NL_TASK_RUNNING = 3,
    NL_TASK_UNKNOWN = 4,
    NL_TASK_COMPLETED = 5,  // exit code 0
    NL_TASK_FAILED = 6,     // another exit code, a signal, not started, agent lost; see reason
    NL_TASK_TIMED_OUT = 7,
    NL_TASK_CANCELLED = 8,
};

// Numbers of control.proto's AgentConnection.
enum nl_agent_connection {
    NL_AGENT_NEVER_CONNECTED = 1,
    NL_AGENT_CONNECTED = 2,
    NL_AGENT_DISCONNECTED = 3,
    NL_AGENT_UNREACHABLE = 4,
    NL_AGENT_LOST = 5,
    // Nobody sees it any more; its record stays as long as that of its last task.
    NL_AGENT_DELETED = 6,
};

#define NL_STATE_ID_MAX 128    // bytes of an agent or task id
#define NL_STATE_TOKENS_MAX 2  // valid tokens of one agent
#define NL_STATE_HASH_LEN 16
#define NL_STATE_RULES 19u          // Command.rules of what is proposed today
#define NL_STATE_RULES_UNSAID 1u    // of a node whose version names none
#define NL_STATE_RULES_TRIM 8u      // the first that trim specs of ended tasks
#define NL_STATE_RULES_ACCESS 11u   // the first by which there are users
#define NL_STATE_RULES_RUNS 12u     // the first by which there are runs and schedules
#define NL_STATE_RULES_HOSTS 13u    // the first with groups, jobs, users of hosts, bounds, secrets
#define NL_STATE_RULES_RUN_IDS 14u  // the first that refuse a run whose tasks' ids are taken
#define NL_STATE_RULES_SAFE 15u     // the first with verified rollouts, holds and record identity
#define NL_STATE_RULES_PLANS 16u    // the first with run locks, host checks and failure records
#define NL_STATE_RULES_SHELLS 17u   // that of release 0.3.0; features.h names what it added
#define NL_STATE_LABELS_MAX 64u     // that the cluster sets for an agent
#define NL_STATE_JOIN_TOKENS_MAX 1000u
#define NL_STATE_EPHEMERAL_MAX_MS (30u * (uint64_t)86400000u)
#define NL_STATE_ACCESS_MAX 10000u  // users, roles, users' tokens and group mappings together
#define NL_STATE_ACCESS_NAME_MAX 64u
#define NL_STATE_USER_NAME_MAX 255u  // the longest subject of OpenID Connect
#define NL_STATE_USER_ROLES_MAX 16u
#define NL_STATE_USER_GROUPS_MAX 64u  // mapped groups of one single sign-on user
#define NL_STATE_SSO_TOKENS_MAX 16u   // of one user
#define NL_STATE_TOKEN_VALID_MAX_MS (3660u * (uint64_t)86400000u)
#define NL_STATE_RUNS_MAX 10000u
#define NL_STATE_RUN_ID_MAX 100u                    // bytes; its tasks' ids are longer
#define NL_STATE_RUN_AGENTS_MAX 50000u              // of one run
#define NL_STATE_RUN_BYTES_MAX ((size_t)2 << 20)    // of one plan, encoded
#define NL_STATE_RUNS_BYTES_MAX ((size_t)64 << 20)  // of all
#define NL_STATE_RUN_BATCHES_MAX 1000u
#define NL_STATE_PERCENT 0x80000000u  // of numbers in a plan: percent of its agents
#define NL_STATE_SCHEDULES_MAX 20000u
#define NL_STATE_NAMED_MAX 1000u                     // groups, and as many jobs
#define NL_STATE_NAMED_BYTES_MAX ((size_t)64 << 10)  // of one, encoded
// Of one job with NL_FEATURE_LARGE_JOBS. This is room for the largest command and its checks.
#define NL_STATE_JOB_BYTES_MAX ((size_t)1 << 20)
#define NL_STATE_ATTEMPTS_MAX 100u             // of one task
#define NL_STATE_RETRY_DELAY_MAX_MS 86400000u  // a longer one counts as this
#define NL_STATE_TAIL_MAX ((size_t)256 << 10)  // bytes of a task's tail, as they are stored

// Reasons of a task that the agent does not know, as its owner and the state say them.
#define NL_REASON_NO_RECORD "the agent has no record of this task any more"
#define NL_REASON_OTHER_JOURNAL \
    "the agent's journal was replaced: whether the command ran is not known"

struct nl_task {
    char *id;
    Nodelink__V1__TaskSpec *spec;
    uint8_t spec_sha256[32];  // of the canonical encoding of spec, as it was submitted
    uint32_t spec_bytes;      // of that encoding, as it is now; derived
    char *request_id;         // of the first submit, for logs; or NULL
    enum nl_task_state state;
    uint32_t attempt;
    uint64_t order;  // among the tasks of its agent, rising
    uint64_t epoch;  // dispatched under this epoch of the agent; 0: not yet
    bool cancel_requested;
    bool held;            // by a restore or recovery: no attempt starts until it is released
    char *cancel_reason;  // or NULL
    uint64_t created_ms, dispatched_ms, started_ms, finished_ms;  // state time; 0: not yet
    uint64_t version;                  // 1 at creation, +1 with each change
    char *reason;                      // why it is in this state, for a person; or NULL
    Nodelink__V1__TaskResult *result;  // or NULL
    uint32_t late_results;
    Nodelink__V1__TaskResult *late_result;  // the first of them, or NULL
    uint32_t late_attempt;                  // whose it is
    int32_t pid;
    Nodelink__V1__AttemptRecords *earlier;  // attempts before this one, or NULL
    Nodelink__V1__OutputTail *tail;         // of the last output; or NULL
    // For retention: a hash of its schedule, or else of its user. 0: it has not ended, or did so
    // before NL_STATE_RULES_SAFE.
    uint64_t producer;
    // The wait that its agent's node has reported (TaskWaits). A change of state clears it.
    Nodelink__V1__WaitKind wait;
    uint64_t wait_since_ms;
};
// Its numbers that are called the same in snapshot.proto's TaskRecord and control.proto's Task. A
// new one is copied to and from both when it is named here.
// clang-format off
#define NL_TASK_NUMBERS(DO) \
    DO(attempt) DO(epoch) DO(cancel_requested) DO(created_ms) DO(dispatched_ms) DO(started_ms) \
    DO(finished_ms) DO(version) DO(late_results) DO(late_attempt) DO(pid) DO(held)
// clang-format on

struct nl_agent {
    char *id;
    uint8_t token_sha256[NL_STATE_TOKENS_MAX][32];
    uint32_t tokens;
    uint64_t epoch;  // 0: never registered; +1 with each registration (P7)
    enum nl_agent_connection connection;
    uint64_t owner;  // node id while CONNECTED, else 0
    uint64_t owner_boot;
    char *version, *boot_id, *journal_id, *address, *hostname;  // or NULL
    // What it says of itself; what the cluster has set; both, without what is outranked, or NULL if
    // nothing is set. See nl_agent_labels.
    Nodelink__V1__Label **labels, **set_labels, **all_labels;
    size_t n_labels, n_set_labels, n_all_labels;
    uint32_t capacity;
    bool extended;  // speaks the extensions: has a journal, can resume
    uint64_t created_ms, connected_ms, disconnected_ms;
    char *disconnect_reason;  // or NULL
    char *paused;             // why it gets no new tasks; NULL: it does
    // PEM: for whom secrets of its tasks are sealed; NULL: it takes none.
    char *sealing_certificate;
    char *host_boot_id;  // the kernel's; NULL: the agent does not report it
    // In one block; NULL: the agent reported none, or registered before NL_STATE_RULES_SAFE.
    Nodelink__V1__HostFacts *facts;
    Nodelink__V1__AgentMachines *machines;  // in one block, or NULL; see machines.h
    uint64_t next_order;
    uint64_t first_order;  // tasks of a lower order ran on a deleted agent with the same id
    uint64_t serial;       // unique, unlike its id; 0: created before NL_STATE_RULES_PLANS
    uint64_t tasks_submitted, tasks_finished;
    uint32_t tasks_active;  // not terminal; derived
    bool loss_reported;     // a notification reported it lost, and none as recovered
    uint64_t reverted_ms;   // when it last reported work that the cluster had lost; 0: never
    bool held;              // its work from before reverted_ms is on hold
    bool counted_held;      // is among counts.agents_held; derived
    uint64_t ephemeral_ms;  // it is deleted after it has been lost this long; 0: never
    char *join_token;       // the id of the token with which an ephemeral agent joined; or NULL
    // Arrivals are numbered across the cluster: its first connection, and its first one in the
    // host's current boot. 0: there was none since NL_STATE_RULES_PLANS.
    uint64_t join_arrival, boot_arrival;
};
// The labels that count. Borrowed.
Nodelink__V1__Label **nl_agent_labels(const struct nl_agent *agent, size_t *ret_n);
// As for tasks: in snapshot.proto's AgentRecord and control.proto's Agent.
// clang-format off
#define NL_AGENT_NUMBERS(DO) \
    DO(epoch) DO(capacity) DO(extended) DO(created_ms) DO(connected_ms) DO(disconnected_ms) \
    DO(tasks_submitted) DO(tasks_finished) DO(ephemeral_ms)
// clang-format on
// What an agent says of itself, in task.proto's Hello, too, and in command.proto's AgentRegister.
#define NL_AGENT_TEXTS(DO) DO(version) DO(boot_id) DO(journal_id) DO(hostname)

// With it hosts join.
struct nl_join_token {
    char *id;
    uint8_t secret_sha256[32];
    Nodelink__V1__Label **labels;  // of agents that join by it
    size_t n_labels;
    uint32_t uses_max, uses;
    uint64_t expires_ms, created_ms;
    uint64_t ephemeral_ms;  // of agents that join by it
};

// The same on many agents. The numbers of the next two are stored in snapshots, and are those of
// control.proto's RunState and RunMark.
enum nl_run_state {
    NL_RUN_GOES = 1,
    NL_RUN_PAUSED = 2,     // begins nothing more until it is resumed
    NL_RUN_STOPPED = 3,    // after too many failures, or a check that failed
    NL_RUN_CANCELLED = 4,  // by somebody
    NL_RUN_ENDED = 5,      // on all its agents
};
enum nl_run_mark {
    NL_RUN_WAITING = 0,
    NL_RUN_BEGUN = 1,      // there is a task that has not ended
    NL_RUN_SUCCEEDED = 2,  // exit code 0
    NL_RUN_FAILED = 3,
    NL_RUN_TIMED_OUT = 4,
    NL_RUN_TAKEN_BACK = 5,  // the task was cancelled
    NL_RUN_LOST = 6,        // it may have run: nobody knows
    NL_RUN_UNREACHED = 7,   // certainly not: the agent is away, deleted, or takes no more tasks
    NL_RUN_SKIPPED = 8,     // nor here: the agent is paused, or ephemeral and gone; no failure
    NL_RUN_MARKS = 9,
};
struct nl_run_step;
struct nl_run {
    char *id;
    Nodelink__V1__RunPlan *plan;
    struct nl_run_host *hosts;  // of each agent of the plan
    uint8_t *marks, *details;   // the same as RunMark and RunDetail; derived
    enum nl_run_format format;
    struct nl_run_rules rules;  // derived
    struct nl_run_step *steps;  // one block; derived
    uint32_t n_steps;
    uint32_t due[NL_PHASES];      // hosts that wait in each phase; derived
    uint32_t stage, batch_start;  // index of the batch's size; agents in the batches before it
    bool held;                    // by a restore or recovery: it starts nothing, whatever its state
    enum nl_run_state state;
    uint32_t n[NL_RUN_MARKS];   // agents by mark; derived
    uint32_t batch, batch_end;  // 1, 2, ...; so many agents are in it and those before
    uint32_t begun;             // agents
    uint32_t checks;            // that succeeded
    bool checking;
    uint32_t told;  // agents whose tasks were cancelled with it
    uint64_t created_ms, finished_ms;
    uint64_t resume_ms;  // 0, or when the pause before the next batch is over
    uint64_t version;    // 1 at creation, +1 with each change
    char *reason;        // why it is in this state, for a person; or NULL

    Nodelink__V1__RunScope *scope;  // one block; NULL: created before NL_STATE_RULES_PLANS
    uint32_t busy;                  // agents skipped for an earlier run; derived
    bool failing;                   // it had a failure while it was still open
    bool stuck;                     // it was reported as stuck
    uint64_t report_failing_ms, report_stuck_ms;  // when these notifications are due; 0: never

    bool extended;             // it has options of NL_FEATURE_HOOKS, which other runs ignore
    uint32_t hook;             // with `checking`: which hook runs (enum nl_plan_extra)
    bool unchecked;            // a check is due or has not passed; no further host may start
    bool prepared;             // `before` has started for this batch
    uint32_t skipped_earlier;  // hosts that earlier steps have skipped
    uint32_t last_pause;       // pauses up to this number are over

    uint32_t reduced_from;  // the planned size of a batch that is smaller (runs/capacity.c); or 0
    uint32_t kept_out;      // hosts that failed only because they are not known to be good; derived

    Nodelink__V1__RunActions *actions;  // one block, or NULL (runs/actions.h)
};

struct nl_node {
    uint64_t id;
    char *name, *grpc_address, *version;
    uint64_t boot;
    bool up;
    uint64_t changed_ms;
    bool backup_failing;  // this and the next: as in its last NodeReport
    uint32_t certificate_days;
};

bool nl_task_is_terminal(enum nl_task_state state);
// It was sent under a journal that the agent has no more. That one alone could tell whether it ran,
// so it is never sent again.
bool nl_task_had_other_journal(const struct nl_task *task);
const char *nl_task_state_name(enum nl_task_state state);  // "running"
// State time by which an attempt has to be started / ended; 0: no such deadline.
uint64_t nl_task_start_deadline_ms(const struct nl_task *task);
uint64_t nl_task_finish_deadline_ms(const struct nl_task *task);
// State time before which the task's attempt must not be sent; 0: none.
uint64_t nl_task_not_before_ms(const struct nl_task *task);
// It has ended, and of its spec only numbers, the agent and perhaps labels are left.
bool nl_task_spec_trimmed(const struct nl_task *task);
// The record of an earlier attempt; NULL: it is not one.
const Nodelink__V1__AttemptRecord *nl_task_earlier(const struct nl_task *task, uint32_t attempt);
const char *nl_agent_connection_name(enum nl_agent_connection c);  // "connected"

// ---- life ------------------------------------------------------------------

struct nl_state_limits {
    uint32_t tasks_per_agent_active_max;  // not terminal; 0: 10000
    uint32_t agents_max;                  // 0: 100000
    uint32_t outcomes_per_proposer_max;   // window of de-duplication; 0: 65536
    uint32_t events_max;                  // changes remembered; 0: 65536
    uint64_t tails_bytes_max;             // of all tails, until a TaskPrune sets it; 0: 64 MiB
};

// The limits are part of the state machine: equal on all replicas. NL_ENOMEM.
int nl_state_new(const struct nl_state_limits *limits, struct nl_state **ret);
void nl_state_free(struct nl_state *state);  // NULL is allowed

// ---- apply -----------------------------------------------------------------

// What became of a command. A refusal changes nothing but the de-duplication table and the clock.
// Not even those: a duplicate, STALE_BOOT, and INVALID because the proposer's window is full (that
// one is not remembered either; it applies once the proposer acknowledges older outcomes).
enum nl_outcome_code {
    NL_OUTCOME_OK = 1,
    NL_OUTCOME_EXISTED = 2,   // submit: same id, same spec (P8); value: state
    NL_OUTCOME_CONFLICT = 3,  // submit: same id, another spec
    NL_OUTCOME_NO_AGENT = 4,  // no such agent
    NL_OUTCOME_NO_TASK = 5,
    NL_OUTCOME_AGENT_OFFLINE = 6,  // submit: not connected, beyond its grace, and no wait asked
    NL_OUTCOME_LIMIT = 7,          // too many active tasks of the agent, or too many agents
    NL_OUTCOME_BAD_TOKEN = 8,      // register: token unknown or revoked
    NL_OUTCOME_STALE = 9,          // epoch, boot or attempt is older than the current one
    NL_OUTCOME_LATE = 10,          // finish: the task is terminal already; kept as late (P3)
    NL_OUTCOME_TOO_LATE = 11,  // cancel: the task is terminal; value: state. submit: its deadline
    NL_OUTCOME_CANCEL_REQUESTED = 12,  // cancel: the agent decides
    NL_OUTCOME_INVALID = 13,           // decodable but not valid (bad id, oneof missing, ...)
    NL_OUTCOME_NOTHING = 14,           // conditional command whose condition no longer holds
    NL_OUTCOME_STALE_BOOT = 15,        // command of an earlier boot of its proposer
    NL_OUTCOME_DENIED = 16,            // submit: its user was removed or lacks the permission
    NL_OUTCOME_LOCKED = 17,            // run: another open run has its lock
    NL_OUTCOME_RETRIED = 18,           // run: another retry is open, or has fixed one of its hosts
};
const char *nl_outcome_name(enum nl_outcome_code code);

struct nl_outcome {
    enum nl_outcome_code code;
    // register: the epoch; join: N of NAME-N, 1: NAME; delete: its unfinished tasks, if that is why
    // not; submit, cancel: task state; prune: how many went or were trimmed; start
    // and finish: task state with TOO_LATE, LATE and EXISTED; else 0.
    uint64_t value;
};

enum nl_effect_kind {
    NL_EFFECT_OUTCOME,  // of the command (also, again, when a duplicate applies); comes last
    NL_EFFECT_TASK,     // created or changed: its version has risen
    NL_EFFECT_TASK_PRUNED,
    // Created or changed. With equal connections either side and no new epoch only its counters
    // or tokens changed. At a registration it precedes the effects of the agent's tasks.
    NL_EFFECT_AGENT,
    NL_EFFECT_NODE,
    NL_EFFECT_RUN,  // created or changed
};

struct nl_effect {
    enum nl_effect_kind kind;
    uint64_t index;
    const Nodelink__V1__Command *command;  // the cause; borrowed, valid during the call
    // NL_EFFECT_OUTCOME
    uint64_t proposer, boot, sequence;
    struct nl_outcome outcome;
    bool duplicate;
    // the others; borrowed, valid during the call
    const struct nl_task *task;
    enum nl_task_state old_state;  // 0: created now
    const struct nl_agent *agent;
    enum nl_agent_connection old_connection;
    // It registered, and it is not who did so last: its boot_id or hostname is another one.
    bool other_instance;
    bool registered;     // it has a new epoch
    uint64_t old_owner;  // the node that had the agent until now, also if that is the same; 0: none
    const struct nl_node *node;
    const struct nl_run *run;
};

// Called during apply, in order; must not change the state.
typedef void (*nl_effect_cb)(void *user, const struct nl_effect *effect);

// A node's version for NodeUp, with the rules that it knows: "0.1.0+rules.4".
void nl_state_version_text(const char *version, uint32_t rules, char *out, size_t size);
// The rules that a node knows, from what its last NodeUp said. NULL (it was never up): as one that
// said nothing.
uint32_t nl_node_rules(const struct nl_node *node);
// The latest start of this node that a command came from; 0: none ever did.
uint64_t nl_state_proposer_boot(const struct nl_state *state, uint64_t node);
// For a cluster that begins anew: nothing that was proposed before can come again, and a node may
// have the id of one that was removed. Not while a snapshot is being taken. NL_ENOMEM: the state
// may be half changed.
int nl_state_forget_proposers(struct nl_state *state);
// The feature version that may be proposed now: the highest that all of these nodes support, at
// most this program's and at least the state's. A node that was never up counts as `unseen`. If the
// result is below this program's, *ret_node is a node with the lowest version.
uint32_t nl_state_common_rules(const struct nl_state *state, const uint64_t *nodes, size_t n,
                               uint32_t unseen, uint64_t *ret_node);

// Applies one encoded Command of the log entry at `index` (an entry holds many commands, all
// applied with its index). NL_OK in every case of the domain. NL_ECORRUPT (can't be decoded),
// NL_EVERSION (by rules of a later version: this one would come to another state) and NL_ENOMEM
// must stop the node: the state may be half changed then.
int nl_state_apply(struct nl_state *state, uint64_t index, const uint8_t *command, size_t len,
                   nl_effect_cb effect, void *user);
// Whether every replica can decode it: for proposers, before a command is in the log and would
// stop them all. NL_OK, NL_ECORRUPT, NL_EVERSION, NL_ENOMEM. Any thread.
// *ret_numbered (may be NULL) tells whether the command has a proposer, a boot and a sequence.
int nl_state_command_check(const uint8_t *command, size_t len, bool *ret_numbered);
// Highest index given to apply or restored.
uint64_t nl_state_index(const struct nl_state *state);
// Entries without commands (raft barriers, configuration) move the index too.
void nl_state_set_index(struct nl_state *state, uint64_t index);
uint64_t nl_state_clock_ms(const struct nl_state *state);
// Whether a command of NL_STATE_RULES_SAFE or later has applied. From then on every command follows
// those rules, including one that was proposed earlier: no older node can follow this log any more.
bool nl_state_is_safe(const struct nl_state *state);
// The same for NL_STATE_RULES_PLANS.
bool nl_state_has_plans(const struct nl_state *state);
// The same for one feature of version 15 or later.
bool nl_state_has(const struct nl_state *state, enum nl_feature feature);
// The same for NL_FEATURE_VERSION_OLDEST. Until then, nodes refuse requests and plan no work, so
// the code outside the state machine needs no rules of earlier versions.
bool nl_state_is_supported(const struct nl_state *state);

// ---- queries ---------------------------------------------------------------

const struct nl_task *nl_state_task(const struct nl_state *state, const char *task_id);
const struct nl_agent *nl_state_agent(const struct nl_state *state, const char *agent_id);
const struct nl_node *nl_state_node(const struct nl_state *state, uint64_t node_id);

// The agent's tasks that are not terminal, by order. NULL begins / ends.
const struct nl_task *nl_state_agent_task_next(const struct nl_state *state,
                                               const struct nl_agent *agent,
                                               const struct nl_task *after);
// How many of its tasks are RUNNING; O(1).
uint32_t nl_state_agent_running(const struct nl_state *state, const struct nl_agent *agent);
// All tasks, newest first: falling (created_ms, id). To resume after a task that was pruned in
// between, nl_state_task_older gives the first task that sorts after (created_ms, id).
const struct nl_task *nl_state_task_next_older(const struct nl_state *state,
                                               const struct nl_task *after);
const struct nl_task *nl_state_task_older(const struct nl_state *state, uint64_t created_ms,
                                          const char *id);
// A search among all tasks, in steps, between which the state may change.
struct nl_state_wanted {
    const char *agent_id, *submitted_by;  // borrowed; NULL: any
    uint32_t states;                      // 1 << of each enum nl_task_state that is wanted
    bool sessions;                        // only those with a terminal
    bool exited;                          // only those that exited with this code
    int32_t exit_code;
    uint64_t since_ms;     // created then or later
    uint64_t until_ms;     // created before, or at that time with an id before this one
    const char *until_id;  // borrowed; NULL: none at that time
};
struct nl_state_found {
    uint64_t created_ms;
    char id[NL_STATE_ID_MAX + 1];
};
struct nl_state_search;
// For the newest `limit` ones. Freed with free(). NULL: no memory.
struct nl_state_search *nl_state_search_new(const struct nl_state *state,
                                            const struct nl_state_wanted *wanted, uint32_t limit);
// Looks at so many places more. `fits` has the last word, also of what is above. false: it has
// looked at all.
bool nl_state_search_step(const struct nl_state *state, struct nl_state_search *search,
                          uint32_t places, bool (*fits)(void *user, const struct nl_task *task),
                          void *user);
// How many there were, newest first in *ret, which belongs to the search. They may be gone by now.
uint32_t nl_state_search_end(struct nl_state_search *search, const struct nl_state_found **ret);
// Agents by id, without deleted ones; the first one after `after_id` (NULL or "": the first).
const struct nl_agent *nl_state_agent_next(const struct nl_state *state, const char *after_id);
// The same without a lookup, for a pass over all agents. NULL begins / ends.
const struct nl_agent *nl_state_agent_after(const struct nl_state *state,
                                            const struct nl_agent *agent);
// The same for connected agents that are outdated, or report a disk or configuration problem.
// `after` must be one of them, or NULL.
const struct nl_agent *nl_state_troubled_next(const struct nl_state *state,
                                              const struct nl_agent *after);
const struct nl_node *nl_state_node_next(const struct nl_state *state, uint64_t after_id);
const struct nl_join_token *nl_state_join_token_next(const struct nl_state *state,
                                                     const char *after_id);

// Users, their roles and tokens, and group mappings. Each is one message (snapshot.proto).
enum nl_access_kind {
    NL_ACCESS_MAPPING = 'g',
    NL_ACCESS_ROLE = 'r',
    NL_ACCESS_TOKEN = 't',
    NL_ACCESS_USER = 'u',
};
const char *nl_access_name(const Nodelink__V1__AccessRecord *record);
// The outcome of redeeming the invitation at this time: OK, EXISTED (the same request has redeemed
// it), CONFLICT (another one has), TOO_LATE or BAD_TOKEN.
enum nl_outcome_code nl_invitation_check(const struct nl_state *state,
                                         const Nodelink__V1__InvitationRedeem *m, uint64_t now_ms);
// By its name, or a token's id. NULL: there is none.
const Nodelink__V1__AccessRecord *nl_state_access(const struct nl_state *state,
                                                  enum nl_access_kind kind, const char *name);
// Sorted by name; the first one behind `after` (NULL or "": the first).
const Nodelink__V1__AccessRecord *nl_state_access_next(const struct nl_state *state,
                                                       enum nl_access_kind kind, const char *after);
// Whether only feature version NL_STATE_RULES_SAFE and later accept this user name.
bool nl_user_name_is_extended(const char *name);
// Of log entries the last one that changed any of them or an assigned label, or a later one.
uint64_t nl_state_access_index(const struct nl_state *state);
// Changes whenever a selector could get other hosts or a user other rights: with the existence,
// labels and tokens of agents, and with groups, jobs and access records. Host facts and agent
// states do not count. A value never returns, and differs between nodes.
struct nl_scope_version {
    uint64_t swaps, changes;
};
struct nl_scope_version nl_state_scope_version(const struct nl_state *state);
// The built-in ones, too.
const Nodelink__V1__Role *nl_state_role(const struct nl_state *state, const char *name);
// The n-th built-in role; NULL: there are no more.
const Nodelink__V1__Role *nl_role_built_in(size_t n);
// "view", "output", ...: the n-th verb of roles; NULL: there are no more.
const char *nl_role_verb(size_t n);

const struct nl_run *nl_state_run(const struct nl_state *state, const char *run_id);
// A task that has an id which a new run would give to one of its own, or NULL. Failed tasks outlive
// the record of their run.
const struct nl_task *nl_state_run_id_taken(const struct nl_state *state, const char *run_id,
                                            const Nodelink__V1__RunPlan *plan);
// Newest first: falling (created_ms, id). nl_state_run_older: as nl_state_task_older.
const struct nl_run *nl_state_run_next_older(const struct nl_state *state,
                                             const struct nl_run *after);
const struct nl_run *nl_state_run_older(const struct nl_state *state, uint64_t created_ms,
                                        const char *id);
// Those that are not over, oldest first.
const struct nl_run *nl_state_run_open_next(const struct nl_state *state,
                                            const struct nl_run *after);
// The finished run that this command would remove first; NULL: none.
const struct nl_run *nl_state_prunes_run(const struct nl_state *state,
                                         const Nodelink__V1__TaskPrune *m);
// It would go on if a command came now: RunStep.
bool nl_run_waits(const struct nl_run *run, uint64_t now_ms);
// Agents on which it did not go well, so far.
uint32_t nl_run_failures(const struct nl_run *run);
// Spares that `pick` did not use.
uint32_t nl_run_spares(const struct nl_run *run);
// Agents that were skipped, without the ephemeral ones that are gone.
uint32_t nl_run_paused(const struct nl_run *run);

const Nodelink__V1__ScheduleRecord *nl_state_schedule(const struct nl_state *state,
                                                      const char *name);
// By next_ms; those that are paused or never come again are last. NULL begins / ends.
const Nodelink__V1__ScheduleRecord *nl_state_schedule_next(
    const struct nl_state *state, const Nodelink__V1__ScheduleRecord *after);
// By name: the first schedule after this name, which need not exist. "" begins.
const Nodelink__V1__ScheduleRecord *nl_state_schedule_after(const struct nl_state *state,
                                                            const char *name);
// Visits the plan of every schedule that has an upload, and possibly others, in no particular
// order.
void nl_state_each_upload_schedule(const struct nl_state *state,
                                   void (*visit)(void *user, const Nodelink__V1__RunPlan *plan),
                                   void *user);

// The schedules that wait for hosts to join or boot and are not paused. NULL begins / ends.
const Nodelink__V1__ScheduleRecord *nl_state_trigger_next(
    const struct nl_state *state, const Nodelink__V1__ScheduleRecord *after);
uint64_t nl_state_last_arrival(const struct nl_state *state);
// Whether the agent has joined or booted, as the schedule asks, since it last handled arrivals.
bool nl_schedule_awaits(const Nodelink__V1__ScheduleRecord *record, const struct nl_agent *agent);

// If this due time was used before the clock was set back: the end of that stretch. Otherwise 0.
uint64_t nl_schedule_fired_until(const Nodelink__V1__ScheduleRecord *record, uint64_t time_ms);
// A schedule as clients see it: with its latest result, also if that dates from earlier rules.
// Borrows from the state.
enum { NL_SCHEDULE_WHY = 256 };
struct nl_schedule_view {
    Nodelink__V1__ScheduleRecord record;
    char why[NL_SCHEDULE_WHY];
};
void nl_state_schedule_view(const struct nl_state *state,
                            const Nodelink__V1__ScheduleRecord *record,
                            struct nl_schedule_view *ret);

// For a restore or recovery: puts open runs, schedules and tasks that could start on hold. Not
// while a snapshot is being taken. NL_ENOMEM: the state may be half changed.
int nl_state_hold(struct nl_state *state);
bool nl_state_was_restored(const struct nl_state *state);
// When the work of an active task was ordered: for a step of a run, the run's creation or due time.
// It stays the same if a reverted or restored cluster creates the task a second time.
uint64_t nl_task_origin_ms(const struct nl_state *state, const struct nl_task *task);
// The proposer has seen the outcomes of all commands of this boot up to this sequence number.
uint64_t nl_state_sequence_done(const struct nl_state *state, uint64_t proposer, uint64_t boot);
// How many are on hold. `each` may be NULL; `kind` is "agent", "run", "schedule", "target" or
// "task".
typedef void (*nl_held_cb)(void *user, const char *kind, const char *id, const char *agents,
                           const Nodelink__V1__TaskSpec *spec);
uint64_t nl_state_held(const struct nl_state *state, nl_held_cb each, void *user);

// Records that are stored by name, such as groups and saved jobs: a message of `type`, or NULL.
const void *nl_state_named(const struct nl_state *state, const ProtobufCMessageDescriptor *type,
                           const char *name);
// Sorted by name; the first one behind `after` (NULL: the first).
const void *nl_state_named_next(const struct nl_state *state,
                                const ProtobufCMessageDescriptor *type, const char *after);
// Defines the typed forms of both, such as nl_state_group and nl_state_group_next.
#define NL_STATE_NAMED(kind, Message, message)                                                 \
    static inline const Nodelink__V1__##Message *nl_state_##kind(const struct nl_state *state, \
                                                                 const char *name) {           \
        return nl_state_named(state, &nodelink__v1__##message##__descriptor, name);            \
    }                                                                                          \
    static inline const Nodelink__V1__##Message *nl_state_##kind##_next(                       \
        const struct nl_state *state, const char *after) {                                     \
        return nl_state_named_next(state, &nodelink__v1__##message##__descriptor, after);      \
    }
NL_STATE_NAMED(group, GroupSet, group_set)
NL_STATE_NAMED(job, JobSet, job_set)

struct nl_state_counts {
    uint64_t tasks[9];                                   // by enum nl_task_state
    uint64_t agents[7];                                  // by enum nl_agent_connection
    uint64_t tasks_total, agents_total, tasks_terminal;  // agents: without deleted ones
    uint64_t agents_held;
    uint64_t tasks_held;  // not terminal
    uint64_t tails_bytes;
    uint64_t specs_bytes, specs_active_bytes;  // encoded; of all tasks, of those not terminal
    uint64_t specs_large;                      // of terminal tasks: can be trimmed
};
void nl_state_counts(const struct nl_state *state, struct nl_state_counts *ret);  // O(1)
// finished_ms of the oldest terminal task (0: none): tells the leader whether to prune.
uint64_t nl_state_oldest_finished_ms(const struct nl_state *state);
// The ended task that would go next by this command; NULL: none would.
const struct nl_task *nl_state_prunes(const struct nl_state *state,
                                      const Nodelink__V1__TaskPrune *m);
// The current bound on counts.tails_bytes.
uint64_t nl_state_tails_max(const struct nl_state *state);
// How far back from now_ms the history reaches. 0: unknown, or there is no ended task.
struct nl_history {
    uint64_t tasks_ms;   // retention has removed no task that ended within this time
    uint64_t output_ms;  // nor the tail of one
    uint64_t oldest_ms;  // since the oldest remaining task ended
};
struct nl_history nl_state_history(const struct nl_state *state, uint64_t now_ms);

// ---- events ----------------------------------------------------------------

// A change, as it is remembered: the last ones of all, at most limits.events_max. (index, sequence)
// is its position, the same on every replica.
enum nl_event_kind { NL_EVENT_TASK = 1, NL_EVENT_AGENT = 2 };
struct nl_event {
    uint64_t index;
    uint32_t sequence;  // within the log entry: 1, 2, ...
    enum nl_event_kind kind;
    const char *id, *agent_id, *reason;  // agent_id of a task; or NULL
    uint32_t state, old_state;           // task state or agent connection; old 0: it is new
    uint32_t attempt;                    // of a task
    uint64_t version;                    // of a task; of an agent its epoch
    uint64_t node;                       // owner of an agent
    uint64_t time_ms;
};
// The n-th one, 0 is the oldest; NULL: no such one. Borrowed until the next apply or restore.
const struct nl_event *nl_state_event(const struct nl_state *state, uint32_t n);
// Number of the first one after a position (their count: there is none yet).
uint32_t nl_state_event_first(const struct nl_state *state, uint64_t index, uint32_t sequence);
// Whether all that came after the position is still there. Says so only when it is certain.
bool nl_state_events_complete(const struct nl_state *state, uint64_t index, uint32_t sequence);

// ---- hash, check, snapshot --------------------------------------------------

// 16 bytes over everything that is replicated; kept incrementally, O(1).
void nl_state_hash(const struct nl_state *state, uint8_t out[NL_STATE_HASH_LEN]);
// Checks all invariants and recomputes the hash, in O(n). Returns NL_OK, or NL_ECORRUPT with the
// violation in `why`. Only tests can call it: it is defined in the library nl_state_check.
int nl_state_check(const struct nl_state *state, char *why, size_t why_size);

// A snapshot is taken in three steps: begin on the owner's thread (fast: it freezes a view,
// no copy of the records), write on any thread (sorts and encodes), end on the owner's
// thread. Apply may go on in between; one snapshot at a time. Canonical: equal states give
// equal bytes.
struct nl_state_snapshot;
int nl_state_snapshot_begin(struct nl_state *state, struct nl_state_snapshot **ret);
// While it is written and freed, `pause` is called every millisecond of work or more often, so that
// the thread can give way. Before the write; without it there are no pauses.
void nl_state_snapshot_pace(struct nl_state_snapshot *snapshot, void (*pause)(void *user),
                            void *user);
// *ret is owned (malloc).
int nl_state_snapshot_write(struct nl_state_snapshot *snapshot, uint8_t **ret, size_t *ret_len);
void nl_state_snapshot_end(struct nl_state *state, struct nl_state_snapshot *snapshot);
// The end in two steps, because what was let go meanwhile may be a million blocks: detach on the
// owner's thread (O(1)), free on any thread.
void nl_state_snapshot_detach(struct nl_state *state, struct nl_state_snapshot *snapshot);
void nl_state_snapshot_free(struct nl_state_snapshot *snapshot);

// Replaces the whole state. On failure (NL_ECORRUPT: bytes or hash; NL_EVERSION: of a later
// version; NL_ENOMEM) the state is unchanged. Not while a snapshot is being taken.
int nl_state_restore(struct nl_state *state, const uint8_t *data, size_t len);
// The restore in two steps, because a million tasks take seconds: load makes a new state with the
// limits of `like`, on any thread (of `like` only the limits are read, which never change); swap
// exchanges the contents of two states, O(1), on the owner's thread of both. What was replaced is
// then freed by nl_state_free, on any thread.
int nl_state_load(const struct nl_state *like, const uint8_t *data, size_t len,
                  struct nl_state **ret);
void nl_state_swap(struct nl_state *a, struct nl_state *b);

#endif
