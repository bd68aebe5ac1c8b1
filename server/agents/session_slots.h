// Inside of the session core: the tasks an agent stream has to do with, and what is due for each.
#ifndef NODELINK_SERVER_AGENTS_SESSION_SLOTS_H
#define NODELINK_SERVER_AGENTS_SESSION_SLOTS_H

#include <uthash.h>

#include "common/proto/task_features.h"
#include "common/trace/traceparent.h"
#include "server/agents/session_core.h"

#define SESSION_CANCELLED_UNSENT "cancelled before it was sent to the agent"

enum {
    SESSION_SLOTS_MAX = 32768,  // tasks one stream has to do with at once
    SESSION_REFS_MAX = 20000,   // of one Hello
    SESSION_LABELS_MAX = 64,
    SESSION_IN_FLIGHT_MAX = 64,   // proposals of one stream
    SESSION_START_DELAY_MS = 20,  // a result within it saves the TaskStart
    SESSION_RETRY_MS = 500,
    SESSION_HELLO_LIMIT_MS = 10000,
    SESSION_STANDBY_SILENCE_MS = 60000,  // three of the agent's pings
    SESSION_LINGER_MS = 10000,           // results go on to the log after the stream's end
};

enum slot_queue { SLOT_IDLE, SLOT_START, SLOT_FINISH, SLOT_IN_FLIGHT };

// Whether the agent has the task, where its Hello did not say so (session_reconcile.h).
enum slot_doubt {
    SLOT_SURE,
    SLOT_RUNS_PERHAPS,    // the state says that it was started
    SLOT_CANCEL_DECIDES,  // perhaps sent by the node before this one; its cancel brings a result
};

// One attempt of a task.
struct slot {
    char *id;   // begins key
    char *key;  // owned; id, NUL, attempt (of stock agents, who know none: 0)
    uint32_t attempt;
    bool sent;       // by us on this stream, or named in the Hello
    bool busy;       // the agent has not reported its end: it counts against the capacity
    bool withdrawn;  // cancelled before it was sent: we finish it ourselves
    bool untracked;  // newer than the backup that the cluster was restored from: left running
    bool cancel_due, cancel_sent;
    bool cancel_held;     // until it is known whether the agent has it
    bool clear_due;       // its task ended before it started (session_slot_clear_earlier)
    uint64_t created_ms;  // with clear_due: of the task
    uint64_t origin_ms;   // nl_task_origin_ms when its result was proposed; 0: not known
    enum slot_doubt doubt;
    uint64_t doubted_at_ms;  // when it was last asked about
    bool ack_due, ack_late, ack_if_current;
    uint64_t slow_beat_ms;  // as in its result
    uint64_t slow_changes;  // nl_session_slow_beats.changes when it was sent
    bool timed_out;
    uint32_t heard, due;                // reports, by kind (session_reports.c): had, to be proposed
    enum nl_session_purpose in_flight;  // while queue is SLOT_IN_FLIGHT
    enum slot_queue queue;
    uint64_t start_at_ms;  // when TaskStart is to be proposed
    uint64_t started_ms;
    int32_t pid;
    uint64_t sent_at_ms;                   // 0: not sent on this stream
    Nodelink__V1__OutputWait output_wait;  // as the agent reported last
    uint64_t timeout_at_ms;                // stock agents don't know timeouts: ours; 0: none
    Nodelink__V1__TaskResult *result;      // owned; waits to be, or is being, proposed
    Nodelink__V1__OutputTail *tail;        // owned; goes with it, or NULL
    size_t bytes;                          // of both, packed
    struct slot *prev, *next;              // in the list of its queue
    bool out;                              // in the list of slots with something to send
    struct slot *out_prev, *out_next;
    UT_hash_handle hh;
};

// What is not known of the agent yet.
struct nl_session_reconcile {
    bool asked, ask_due, answered;
    uint64_t nonce;    // of the ping that asks
    uint32_t results;  // that the agent may have had under way when it answered
    uint64_t
        connected_ms;  // state time: what was dispatched later was sent by this stream, if at all
    uint64_t begun_at_ms;
    uint64_t again_at_ms;  // when there is something to decide; UINT64_MAX: there is not
};

// See session_beats.c.
struct nl_session_slow_beats {
    bool supported, has_standby;  // as the agent has reported
    uint64_t interval_ms;         // as the agent was told; 0: the usual interval applies
    uint64_t used_at_ms;          // the stream last carried work
    uint64_t excused_until_ms;    // the agent's silence counts only from then on
    uint64_t changes;             // counts the messages that may have changed the agent's interval
};

enum {
    SESSION_ENV_MAX = 8192,  // agents accept at most this many environment variables
    SESSION_CONTEXT_WHY = 400,
};

struct nl_session_core {
    struct nl_session_config config;
    enum nl_session_state state;
    uint64_t epoch;
    Nodelink__V1__Hello *hello;  // owned; until its tasks are reconciled
    struct slot *slots;
    struct slot *starts, *finishes, *outs;
    uint32_t busy, in_flight, n_finishing;  // n_finishing: slots with a result
    size_t backlog;                         // bytes of them
    int64_t wall_ahead_ms;                  // wall time minus the clock of the calls
    uint64_t expire_at_ms;                  // when the next task that waits has its deadline or
                                            // may be sent
    uint64_t cursor;                        // order behind the last task sent, up to held_order
    uint64_t held_order;                    // lowest order of a task that must be sent later
    const struct nl_task *scan;             // where the search goes on; valid within one round
    const struct nl_task *sending;          // of the RUN action that is out; valid until its done
    bool register_due, registering, welcome_due, drain_due, pong_due, ping_due, close_due;
    bool servers_due;  // the nodes are others than the agent was told
    struct nl_agent_features features;
    char outdated[16];      // the start of an outdated agent's version; else empty
    char *unfit;            // owned or NULL; the text that session_unfit returned last
    bool registered_early;  // below feature version 19, which stores only a part of its Hello
    bool beats, beat_due;   // the agent takes them: something is to be said every session_beat_ms
    bool had_orphans;       // a command was left running although its task had ended
    bool had_untracked;     // at the last reconciliation
    bool admin_shells;      // as in its Hello
    bool has_terminals;     // false: none of the agent's tasks has a terminal
    bool overtakes;         // `sending` passes the tasks that wait for capacity
    bool waits_due;         // the waits in the state may be out of date
    uint32_t queued;        // tasks that waited for capacity when the waits were last compared
    uint64_t queued_since_ms;  // state time of the oldest of them
    bool check_due, reconcile_due, pump_due, sweep_due, blocked, draining, pinged, gone;
    struct nl_session_reconcile doubt;
    struct nl_session_slow_beats slow;
    Nodelink__V1__ResultAck *held_ack;  // owned; goes with the next message, or NULL
    uint64_t pong_nonce;
    uint64_t said_at_ms;  // the last message, but for those about output
    uint64_t heard_at_ms, entered_at_ms, resume_at_ms, close_at_ms, gone_at_ms, timeout_at_ms;
    enum nl_rpc_code code;
    char *fork_error;  // owned; why the agent could not create its last process, or NULL
    uint64_t fork_error_at_ms;
    char *move_to;    // owned; where the agent is asked to go, or NULL: anywhere
    char *why;        // owned or NULL
    char *drain_why;  // owned; what the agent is told with a drain, or NULL
    char *scratch;    // owned: text of the action that is out
    char **env;       // owned: environment of the action that is out, its texts are borrowed
    char trace[sizeof "TRACEPARENT=" + NL_TRACEPARENT_SIZE];  // one of them
    struct session_context *context;  // owned: labels and parameters of the action that is out
};

struct slot *session_slot_find(const struct nl_session_core *core, const char *id,
                               uint32_t attempt);
// Finds or makes it. NULL: no memory or too many.
struct slot *session_slot_get(struct nl_session_core *core, const char *id, uint32_t attempt);
void session_slot_free(struct nl_session_core *core, struct slot *slot);
// Moves it to a queue (starts, finishes) or out of one.
void session_slot_queue(struct nl_session_core *core, struct slot *slot, enum slot_queue queue);
// Puts it on the list of slots with something to send, or takes it off.
void session_slot_out(struct nl_session_core *core, struct slot *slot, bool out);
// The agent has ended it, or never had it.
void session_slot_set_busy(struct nl_session_core *core, struct slot *slot, bool busy);
// Tells the agent to stop it, once, unless it has reported its end.
void session_slot_cancel(struct nl_session_core *core, struct slot *slot);
// If this terminal task ended between two attempts, tells the agent to end the processes that the
// earlier attempts left running. NL_ENOMEM.
int session_slot_clear_earlier(struct nl_session_core *core, const struct nl_task *task);
// Keeps a copy of the result and its tail (or NULL) and queues it for the log. NL_ENOMEM.
int session_slot_finish(struct nl_session_core *core, struct slot *slot,
                        const Nodelink__V1__TaskResult *result,
                        const Nodelink__V1__OutputTail *tail);
// Finishes it by this node's own judgement. NL_ENOMEM.
int session_slot_judge(struct nl_session_core *core, struct slot *slot,
                       Nodelink__V1__TaskResult__Kind kind, const char *reason);
// A task that was never sent is finished here: the only holder of the permission says so. As
// CANCELLED if that was asked for, else as NOT_STARTED.
int session_slot_withdraw(struct nl_session_core *core, const struct nl_task *task,
                          const char *reason);
// Whether an earlier attempt of the task still runs, as far as is known here.
bool session_slot_earlier_runs(const struct nl_session_core *core, const struct nl_task *task);
// The result it waited to report is no longer needed.
void session_slot_drop_result(struct nl_session_core *core, struct slot *slot);
// Frees it if nothing is due, in flight or running.
void session_slot_settle(struct nl_session_core *core, struct slot *slot);

void session_begin_propose(struct nl_session_action *a, enum nl_session_purpose purpose,
                           const char *task_id, uint32_t attempt);
void session_close(struct nl_session_core *core, enum nl_rpc_code code, const char *fmt, ...)
    __attribute__((format(printf, 3, 4)));
// Adds TRACEPARENT to the environment of a command that is to be sent, unless the client gave one
// (session_trace.c). False: no memory, and the stream is over.
bool session_add_trace(struct nl_session_core *core, const struct nl_task *task, size_t *n_env,
                       char ***env);
// The same for a shell command, which may have secrets. Call it after session_add_context.
bool session_add_shell_trace(struct nl_session_core *core, const struct nl_task *task,
                             Nodelink__V1__ShellExecute *shell,
                             Nodelink__V1__ShellOptions *options);
// Returns whether the command can get every label and parameter that it uses (session_context.c).
bool session_context_ok(const struct nl_state *state, const struct nl_task *task,
                        char why[SESSION_CONTEXT_WHY]);
// Adds those variables to `shell` or `options`. False: no memory, and the stream is over.
bool session_add_context(struct nl_session_core *core, const struct nl_state *state,
                         const struct nl_task *task, Nodelink__V1__ShellExecute *shell,
                         Nodelink__V1__ShellOptions *options);
void session_context_free(struct session_context *context);  // NULL is allowed
// Handles one frame in ACTIVE or HELLO (session_frames.c).
void session_frame(struct nl_session_core *core, uint64_t now_ms,
                   const struct nl_session_event *event);
bool session_token_valid(const struct nl_session_core *core, const struct nl_agent *agent);
// Compares with the state: is the stream still the owner, what became of its tasks. May close.
void session_check(struct nl_session_core *core, const struct nl_state *state);
void session_reconcile(struct nl_session_core *core, uint64_t now_ms, const struct nl_state *state);
// A DISPATCHED task that is not to be sent any more, and why. What the node before this one may
// have sent is left to the agent.
void session_give_up(struct nl_session_core *core, uint64_t now_ms, const struct nl_task *task,
                     const char *why);
// Whether a task that was not sent yet can still be. Not: why, for a person; else NULL, and
// expire_at_ms is not behind its deadlines.
const char *session_unfit(struct nl_session_core *core, uint64_t now_ms,
                          const struct nl_task *task);
// Whether its attempt has to wait for its time; then expire_at_ms is not behind that.
bool session_too_early(struct nl_session_core *core, uint64_t now_ms, const struct nl_task *task);
// Returns whether this node is still fetching the task's input. If so, expire_at_ms is set for
// another look.
bool session_awaits_input(struct nl_session_core *core, uint64_t now_ms,
                          const struct nl_task *task);
// Withdraws the tasks that wait and whose deadline has come.
void session_sweep(struct nl_session_core *core, uint64_t now_ms, const struct nl_state *state);

#endif
