// Shared by core*.c only: one file for each kind of event, core.c dispatches.
#ifndef NODELINK_AGENT_LINK_CORE_INTERNAL_H
#define NODELINK_AGENT_LINK_CORE_INTERNAL_H

#include "agent/link/core/core.h"
#include "agent/link/core/subs.h"
#include "agent/link/core/tasks.h"
#include "common/link/backoff.h"
#include "common/proto/facts.h"
#include "common/proto/labels.h"

struct nl_link_conn {
    enum nl_link_state state;
    uint64_t call;  // 0: none
    char *address;  // owned
    bool extended;
    bool draining;  // main: asked to leave
    bool any_node;  // main: any other node will do, also one that has the same address
    bool wish;      // main: only to the servers that were named; if none takes it, it stays
    bool renew;     // main: another stream, to the same server too, has to say the new labels
    bool said_hello;
    uint64_t outage;       // of the journal, that its Hello reported; 0: none
    uint64_t hello_by_ms;  // it waits until then for starts that are under way
    bool outdated;         // begun before the settings were read again
    bool trial;            // made with new connection settings that are not adopted yet
    bool was_standby;      // its token can be older than the token file
    uint64_t deadline_ms;  // of the state; 0: none
    uint64_t begun_ms;     // when the attempt started; 0: it was a standby
    uint64_t epoch;
    uint64_t up_at_ms;  // Welcome, or taken for stock
    uint64_t ping_ms;   // interval
    uint64_t beat_ms;   // the node says something at least so often; 0: only when it is pinged
    uint64_t ping_at_ms;
    // The longer heartbeat interval of an idle stream (silence.c); 0: `beat_ms` applies.
    uint64_t slow_ms;
    uint64_t slow_before_ms;  // `slow_ms` before the latest request
    uint64_t late_at_ms;      // the next heartbeat is late from then on
    // The node's timeout for this stream does not start before this time, even if nothing was sent.
    uint64_t excused_until_ms;
    bool told_standby;     // has_standby in the last Ping
    uint64_t said_at_ms;   // something was sent
    uint64_t ping_nonce;   // of the last Ping that was sent
    uint64_t behind_ms;    // what comes may have waited in the socket for so long (silence.c)
    bool heard, sent;      // since the last ping time; sent: with beats, since the one before
    uint32_t beats;        // since something was sent
    uint32_t missed;       // ping times without a word from the node
    uint32_t results_out;  // sent on it and not acknowledged
    bool results_held;     // there are more, for which there was no room
};

struct nl_link_standby {
    struct nl_link_conn conn;  // NONE, CONNECTING, or UP once the node has accepted it
    char *node, *owner;        // owned: the names of its node and of the node of `main`, or NULL
    uint64_t within_ms;        // from the owner node; 0: it offers no standby
    uint64_t due_ms;           // the next attempt, the attempt's timeout or the next ping
    unsigned failures;         // failed attempts in a row
    bool node_full;            // the attempt that has just ended was refused for lack of room
    bool pinged;               // the answer is outstanding
    bool checked;              // pinged since `main` fell silent
};

struct nl_link_grace {
    uint64_t period_ms;                        // the cluster's disconnect-grace; 0: no deadline
    uint64_t urgent_from_ms, urgent_until_ms;  // the cluster's deadline is between these times
    uint64_t connected_in_ms;                  // duration of the last successful attempt; 0: none
};

enum { NL_LINK_TRIALS_MAX = 4, NL_LINK_REASON_SIZE = 400 };

struct nl_link_trial {
    bool active;
    struct nl_link_servers servers;
    struct nl_link_route route;  // without its list
    bool same_servers, same_ca;  // as the settings in use
    bool borrows;                // it also tries the addresses of the settings in use
    bool only_certificates;
    bool in_round;
    bool yields;          // it waits until the settings in use have had a whole round
    bool has_head_start;  // the settings in use wait for its first round
    struct nl_link_conn conns[NL_LINK_TRIALS_MAX];  // before their headers
    uint64_t due_ms;                                // of the next attempt
    struct nl_link_backoff backoff;
    // The failure of this round that explains the most.
    unsigned rank;
    char *server;  // owned; NULL: none yet
    char answer[NL_LINK_REASON_SIZE];
};

// Attempts beside the newest one.
#define NL_LINK_RIVALS_MAX 3

struct nl_link_core {
    struct nl_link_core_options options;  // its strings are owned copies; its lists are not used
    struct nl_labels labels;
    struct nl_link_servers servers;
    struct nl_link_backoff backoff;
    struct nl_link_grace grace;
    struct nl_link_conn main, spare;
    struct nl_link_conn rivals[NL_LINK_RIVALS_MAX];  // race.c
    uint64_t look_at_ms;                             // whether the newest attempt is late; 0: not
    struct nl_link_standby standby;
    struct nl_link_trial trial;
    uint64_t next_call;
    uint64_t retry_at_ms;  // when to connect next, if one is wanted
    bool round_refused;    // this round: a server refused us for good reason (token, id)
    bool round_failed;     // this round: a server failed otherwise
    bool stable;           // the main stream reset the backoff
    unsigned replaced;     // streams since then that a registration not of ours ended
    unsigned silences;     // streams left in a row because no beat came
    uint64_t epoch;        // highest seen and saved
    uint64_t epoch_pending;
    struct nl_link_newest newest;
    bool stopping, exited;
    uint64_t stop_at_ms;  // SIGQUIT: don't wait for the supervisor longer than that
    // While the host shuts down: when to stop at the latest. 0: it does not shut down.
    uint64_t shutdown_by_ms;
    bool shutdown_delivers;  // all commands have ended, and only results and output are left

    struct nl_link_tasks tasks;
    struct nl_link_subs subs;
    bool output_told;        // NL_LINK_OUTPUT is among the actions
    uint64_t housekeep_ms;   // next one; 0: none
    uint64_t starts_due_ms;  // the earliest start_due_ms of a task; 0: none

    bool sup_up;                 // the socket is
    bool sup_attached;           // and every SupTask of the attach has come
    uint64_t attach_by_ms;       // until then it must be; UINT64_MAX: it is, or the socket is down
    uint64_t sup_back_by_ms;     // lost; UINT64_MAX: attached, never was, or given up
    uint64_t sup_word_by_ms;     // it was asked: by then it must say something; UINT64_MAX: not
    bool sup_heard;              // it has, since that time was set
    bool sup_gone;               // given up: no server is wanted before it is back
    uint32_t sup_due;            // SupTasks that still belong to the attach
    bool sup_forgot;             // since the last whole attach there is another journal
    char *boot_id, *journal_id;  // owned; NULL before the first attach
    char *sealing_certificate;   // the same
    uint32_t sup_version;        // of its protocol
    char sup_program_version[NL_FACT_TEXT_MAX + 1];
    bool sup_outdated;  // it has another program or other settings than this link would give it
    bool sup_leaving;   // and was told to exit; it counts as not attached, so new tasks wait
    uint64_t outage;    // SupOutage.id
    char disk_error[NL_FACT_TEXT_MAX + 1];
    bool inputs;  // somebody on `main` opened one

    uint64_t now_ms, random;  // of the step
    bool no_memory;
    struct nl_link_action *actions;  // owned, with what they point to
    size_t action_count, action_cap;
    struct nl_log_limit limit_conn, limit_bad;
};

// ---- actions: actions.c ----------------------------------------------------

void nl_link_actions_clear(struct nl_link_core *core);
void nl_link_do(struct nl_link_core *core, enum nl_link_action_type type, uint64_t call);
void nl_link_do_connect(struct nl_link_core *core, const struct nl_link_conn *conn);
void nl_link_do_trial_failed(struct nl_link_core *core, const char *server, const char *answer);
void nl_link_do_save_epoch(struct nl_link_core *core, uint64_t epoch);
// Copies.
void nl_link_do_send(struct nl_link_core *core, struct nl_link_conn *conn,
                     const Nodelink__V1__TaskResponse *response);
// The same for a result: the driver adds the end of the task's output.
void nl_link_do_send_result(struct nl_link_core *core, struct nl_link_conn *conn,
                            const struct nl_link_task *task,
                            const Nodelink__V1__TaskResponse *response);
void nl_link_do_sup(struct nl_link_core *core, const Nodelink__V1__ToSupervisor *message);
void nl_link_do_output(struct nl_link_core *core);
// Passes an input frame of a node on.
void nl_link_do_input(struct nl_link_core *core, const struct nl_link_conn *conn,
                      const Nodelink__V1__TaskRequest *request);
// A change of a connection's state. conn may be NULL.
void nl_link_log_conn(struct nl_link_core *core, enum nl_log_level level, const char *event,
                      const struct nl_link_conn *conn, const char *reason);
// An attempt that failed: limited, since it repeats for as long as the servers are away.
void nl_link_log_failure(struct nl_link_core *core, enum nl_log_level level, const char *event,
                         const struct nl_link_conn *conn, const char *reason);
// Something a peer should not have sent; limited.
void nl_link_log_bad(struct nl_link_core *core, const char *event, const char *reason);
// Deep copy; NULL: no memory (noted).
ProtobufCMessage *nl_link_clone(struct nl_link_core *core, const ProtobufCMessage *message);
char *nl_link_strdup(struct nl_link_core *core, const char *s);  // the same

// ---- connections: conn.c ----------------------------------------------

// Connects if one is wanted and its time has come; checks the time limits.
void nl_link_conn_tick(struct nl_link_core *core);
// Before anything else of a step: gives up the streams that were over while this process stood
// still. What waits in them is not to be obeyed.
void nl_link_conn_awake(struct nl_link_core *core);
uint64_t nl_link_conn_deadline_ms(const struct nl_link_core *core);
void nl_link_conn_event(struct nl_link_core *core, const struct nl_link_event *event);
void nl_link_conn_supervisor_ready(struct nl_link_core *core);  // a Hello may be waiting for it
void nl_link_conn_supervisor_gone(struct nl_link_core *core);
void nl_link_conn_welcome(struct nl_link_core *core, struct nl_link_conn *conn,
                          const Nodelink__V1__Welcome *welcome);
// The nodes' addresses, as one of them said. None: nothing new.
void nl_link_conn_learn(struct nl_link_core *core, char *const *servers, size_t n);
void nl_link_conn_drain(struct nl_link_core *core, struct nl_link_conn *conn,
                        const Nodelink__V1__Drain *drain);
// Returns whether the configured servers have changed.
bool nl_link_conn_set_route(struct nl_link_core *core, const struct nl_link_route *route);
void nl_link_conn_servers_changed(struct nl_link_core *core);
void nl_link_conn_hello_changed(struct nl_link_core *core);
void nl_link_conn_settings_read(struct nl_link_core *core);
// Ends a connection that is still open: sends nothing more.
void nl_link_conn_drop(struct nl_link_core *core, struct nl_link_conn *conn, const char *why);
void nl_link_conn_goodbye(struct nl_link_core *core, struct nl_link_conn *conn, const char *why);
struct nl_link_conn *nl_link_conn_find(struct nl_link_core *core, uint64_t call);
// The stream on which tasks travel, or NULL.
struct nl_link_conn *nl_link_conn_serving(struct nl_link_core *core);

// The one to be tried next in this round; NULL: none.
const char *nl_link_conn_next_server(const struct nl_link_core *core);
// Sets the time of the next attempt, which is after a pause if the round is over.
void nl_link_conn_schedule_retry(struct nl_link_core *core);

// ---- reconnecting before the cluster fails the tasks: grace.c ---------

void nl_link_grace_init(struct nl_link_core *core);
void nl_link_grace_connecting(struct nl_link_core *core);  // an attempt starts
void nl_link_grace_welcome(struct nl_link_core *core, const Nodelink__V1__Welcome *welcome);
void nl_link_grace_heard(struct nl_link_core *core);  // a message arrived from the owner node
// Whether the agent has tasks and their deadline is near.
bool nl_link_grace_is_urgent(const struct nl_link_core *core);
uint64_t nl_link_grace_pause_max_ms(const struct nl_link_core *core);  // between two rounds
uint64_t nl_link_grace_connect_ms(const struct nl_link_core *core);    // the timeout of an attempt

// ---- while the journal cannot be written: outage.c --------------------

void nl_link_outage_changed(struct nl_link_core *core, const Nodelink__V1__SupOutage *outage);
// A node has asked for a task that is STARTING. Passes it on unless the supervisor has it.
void nl_link_outage_request(struct nl_link_core *core, const struct nl_link_conn *conn,
                            struct nl_link_task *task, const Nodelink__V1__TaskRequest *request);
// The supervisor has refused the task. Returns true if the task gets another chance.
bool nl_link_outage_retry(struct nl_link_core *core, struct nl_link_task *task);
// The supervisor does not know the task. Returns whether an earlier one may have started it.
bool nl_link_outage_may_have_run(const struct nl_link_core *core, const struct nl_link_task *task);

// ---- servers tried side by side: race.c -------------------------------

void nl_link_race_begin(struct nl_link_core *core);  // an attempt was started
void nl_link_race_tick(struct nl_link_core *core);   // look_at_ms
void nl_link_race_late(struct nl_link_core *core, struct nl_link_conn *conn);
void nl_link_race_end(struct nl_link_core *core);  // gives the rivals up
// It answered: the others are given up. Returns where it is now.
struct nl_link_conn *nl_link_race_won(struct nl_link_core *core, struct nl_link_conn *conn);
// After the end of an attempt: another is under way, and no retry has to be scheduled.
bool nl_link_race_goes_on(struct nl_link_core *core);

// ---- new connection settings: trial.c ---------------------------------

void nl_link_trial_set(struct nl_link_core *core, const struct nl_link_proposal *proposal);
void nl_link_trial_tick(struct nl_link_core *core);
uint64_t nl_link_trial_deadline_ms(const struct nl_link_core *core);
// A node has accepted the token of an attempt. Returns true if that has ended the trial.
bool nl_link_trial_is_enough(struct nl_link_core *core, const struct nl_link_conn *conn);
// An attempt has reached a server that accepts its token. Returns where the attempt is now.
struct nl_link_conn *nl_link_trial_won(struct nl_link_core *core, struct nl_link_conn *conn);
void nl_link_trial_adopt(struct nl_link_core *core, struct nl_link_conn *conn);
// Call this before the attempt is cleared. `answer` is NULL if no connection was established.
void nl_link_trial_failed(struct nl_link_core *core, const struct nl_link_conn *conn,
                          const char *answer, bool is_refusal);
// The agent has lost or gained a stream, so an earlier failure may no longer apply.
void nl_link_trial_again(struct nl_link_core *core);
void nl_link_trial_cancel(struct nl_link_core *core);  // the attempts that are before their headers
void nl_link_trial_close(struct nl_link_trial *trial);

// ---- the standby connection: standby.c --------------------------------

void nl_link_standby_welcome(struct nl_link_core *core, const Nodelink__V1__Welcome *welcome);
void nl_link_standby_offer(struct nl_link_core *core, uint64_t within_ms);
void nl_link_standby_event(struct nl_link_core *core, const struct nl_link_event *event);
void nl_link_standby_tick(struct nl_link_core *core);
uint64_t nl_link_standby_deadline_ms(const struct nl_link_core *core);
// Closes the standby, if there is one. Another is opened after the usual delay.
void nl_link_standby_reset(struct nl_link_core *core);
// Whether the standby can be the next stream.
bool nl_link_standby_usable(const struct nl_link_core *core);
void nl_link_standby_take_over(struct nl_link_core *core, struct nl_link_conn *conn);

// ---- whether the node is still there: silence.c -----------------------

void nl_link_silence_welcome(struct nl_link_conn *conn, const Nodelink__V1__Welcome *welcome);
// Hello is said, and the stream not up yet.
bool nl_link_silence_opens(const struct nl_link_conn *conn);
// Opens, and did not stand still until now.
void nl_link_silence_opening(struct nl_link_core *core, struct nl_link_conn *conn);
// It is about to be UP; false: it was dropped, as the node has given it up.
bool nl_link_silence_begin(struct nl_link_core *core, struct nl_link_conn *conn);
void nl_link_silence_heard(struct nl_link_core *core, struct nl_link_conn *conn);  // any message
void nl_link_silence_beat(struct nl_link_core *core, struct nl_link_conn *conn);   // an empty one
void nl_link_silence_tick(struct nl_link_core *core, struct nl_link_conn *conn);   // ping_at_ms
// Another node reports that this one is gone. The node gets one ping to prove the hint wrong.
void nl_link_silence_suspect(struct nl_link_core *core, struct nl_link_conn *conn);
// After a pause of this process: may drop the stream.
void nl_link_silence_awake(struct nl_link_core *core, struct nl_link_conn *conn);
void nl_link_ping(struct nl_link_core *core, struct nl_link_conn *conn);
void nl_link_silence_pong(struct nl_link_core *core, struct nl_link_conn *conn,
                          const Nodelink__V1__Pong *pong);
// Call it for each message of the node before handling it. Work ends the slow heartbeats.
void nl_link_silence_request(struct nl_link_core *core, struct nl_link_conn *conn,
                             const Nodelink__V1__TaskRequest *request);
// Ends the slow heartbeats of `main` if the standby is lost.
void nl_link_silence_check_standby(struct nl_link_core *core);
// Returns to the slow heartbeats that the latest request ended, if it ended any.
void nl_link_silence_resume_slow(struct nl_link_core *core, struct nl_link_conn *conn);

// ---- short commands: short_task.c ------------------------------------------

// Call it when the task has just started.
void nl_link_short_delay_start(struct nl_link_core *core, struct nl_link_task *task);
// Reports the delayed starts that are due by `until_ms`.
void nl_link_short_report_starts(struct nl_link_core *core, uint64_t until_ms);
// Call it before the result is sent. Returns the value of TaskResponse.slow_beat_ms.
uint64_t nl_link_short_finish(struct nl_link_core *core, struct nl_link_conn *conn,
                              struct nl_link_task *task);
// Asks the node for an acknowledgement that it may be holding back.
void nl_link_short_request_ack(struct nl_link_core *core);

// ---- requests of a server: request.c ----------------------------------

void nl_link_request(struct nl_link_core *core, struct nl_link_conn *conn,
                     const Nodelink__V1__TaskRequest *request);
// Call this when an attempt to move to another node has failed.
void nl_link_accept_deferred_acks(struct nl_link_core *core);

// ---- the supervisor: sup.c --------------------------------------------

void nl_link_sup_tick(struct nl_link_core *core);  // its time limits
void nl_link_sup_event(struct nl_link_core *core, const struct nl_link_event *event);
// Returns false for the supervisor of an earlier release, which only finishes its work.
bool nl_link_sup_is_supported(const struct nl_link_core *core);
void nl_link_sup_run(struct nl_link_core *core, struct nl_link_task *task);
void nl_link_sup_cancel(struct nl_link_core *core, struct nl_link_task *task);
// The task of this cancel has ended: the supervisor is to end what its earlier attempts left.
void nl_link_sup_clear(struct nl_link_core *core, const Nodelink__V1__TaskRequest *request);
void nl_link_sup_forget(struct nl_link_core *core, struct nl_link_task *task);
void nl_link_sup_stop(struct nl_link_core *core, bool kill_tasks);
// Returns false if the supervisor is missing, or too old to handle the message.
bool nl_link_sup_shutdown(struct nl_link_core *core);
// Tells it which bytes nobody needs any more, if that changed enough to be worth a message.
void nl_link_sup_release(struct nl_link_core *core, struct nl_link_task *task);

// ---- replacing an outdated supervisor: replace.c ----------------------

// Call it before `boot_id` is updated.
void nl_link_replace_attached(struct nl_link_core *core, const Nodelink__V1__SupAttached *message);
void nl_link_replace_if_idle(struct nl_link_core *core);

// ---- what servers are told: report.c ----------------------------------

void nl_link_report_hello(struct nl_link_core *core, struct nl_link_conn *conn);
// Says what has not been said on the serving stream; `again` repeats it.
void nl_link_report_task(struct nl_link_core *core, struct nl_link_task *task, bool again);
void nl_link_report_all(struct nl_link_core *core);
// The cluster has its result. That may make room for others.
void nl_link_report_acked(struct nl_link_core *core, struct nl_link_task *task);
// Final FAILURE for a request that was not taken. task_id is any non-empty text.
void nl_link_report_refusal(struct nl_link_core *core, struct nl_link_conn *conn,
                            const Nodelink__V1__TaskRequest *request, const char *reason);
// Copies it. A reason that the supervisor had to cut may end within a character, and a node takes
// no message with text that is not UTF-8: a result that can't be told would come on every new
// stream.
void nl_link_keep_result(struct nl_link_core *core, struct nl_link_task *task,
                         const Nodelink__V1__TaskResult *result);
// Ends a task that the supervisor does not have, or has no more.
void nl_link_finish_locally(struct nl_link_core *core, struct nl_link_task *task,
                            Nodelink__V1__TaskResult__Kind kind, const char *reason);

// ---- input: input.c ---------------------------------------------------

void nl_link_input(struct nl_link_core *core, struct nl_link_conn *conn,
                   const Nodelink__V1__TaskRequest *request);
void nl_link_input_taken(struct nl_link_core *core, uint64_t stream,
                         const Nodelink__V1__InputTaken *taken);
void nl_link_inputs_gone(struct nl_link_core *core);  // with the stream that they were on
void nl_link_inputs_away(struct nl_link_core *core);  // with the supervisor's socket

// ---- output: output.c -------------------------------------------------

void nl_link_output_open(struct nl_link_core *core, struct nl_link_conn *conn,
                         const Nodelink__V1__OutputOpen *open);
void nl_link_output_credit(struct nl_link_core *core, const Nodelink__V1__OutputCredit *credit);
void nl_link_output_close(struct nl_link_core *core, const Nodelink__V1__OutputClose *close);
void nl_link_output_event(struct nl_link_core *core, const struct nl_link_event *event);
// The task grew, ended, or its fence was lifted.
void nl_link_output_task_changed(struct nl_link_core *core, struct nl_link_task *task);
// Its spool is gone.
void nl_link_output_task_gone(struct nl_link_core *core, struct nl_link_task *task);
// To a stock server. True: everything was pushed, the final response may go.
bool nl_link_output_push(struct nl_link_core *core, struct nl_link_task *task);
// The stream they were on is gone.
void nl_link_output_drop_all(struct nl_link_core *core);

// ---- housekeeping: core.c --------------------------------------------------

void nl_link_housekeep_soon(struct nl_link_core *core);
void nl_link_remove_task(struct nl_link_core *core, struct nl_link_task *task);

static inline uint64_t min_u64(uint64_t a, uint64_t b) {
    return a < b ? a : b;
}

static inline uint64_t max_u64(uint64_t a, uint64_t b) {
    return a > b ? a : b;
}

#endif
