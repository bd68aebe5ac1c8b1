// ControlService: what its groups of methods (control_*.c) share.
//
// Loop thread. A request belongs to its operation and goes with it; replies are packed at once, so
// messages may point into the replicated state.
#ifndef NODELINK_SERVER_CONTROL_CONTROL_H
#define NODELINK_SERVER_CONTROL_CONTROL_H

#include <nodelink/v1/control.pb-c.h>

#include "server/auth/rbac.h"
#include "server/base/parts.h"
#include "server/base/scans.h"
#include "server/node/schedule_census.h"
#include "server/node/traces.h"

struct nl_forwarder;
struct nl_givers;
struct nl_inputs;
struct nl_watches;
struct nl_submits;
struct nl_run_watch;
struct nl_view_cache;

struct nl_control {
    struct nl_server *server;
    struct nl_watches *watches;
    struct nl_inputs *inputs;
    struct nl_givers *givers;
    struct nl_forwarder *forwarder;
    struct nl_submits *submits;  // open streams
    uint32_t operations;         // under way
    uint64_t specs_under_way;    // bytes of the requests among them that are being submitted
    struct nl_scans scans;
    struct nl_census census;
    struct nl_view_cache *view_cache;  // a reference, or NULL
    struct nl_run_watch *run_watches;  // open streams
    uint64_t n_run_watches;
    ProtobufCMessage *installed_certs;  // owned: the last CertifyRequest, if it succeeded
};

struct nl_control *nl_control_new(struct nl_server *server);  // NULL: no memory
void nl_control_free(struct nl_control *control);             // nothing under way; NULL is allowed

// The methods of ControlService: name, kind, handler, and the function of authorize.c that says
// which permission the caller needs. The handler of a REQUEST takes a new operation, which has
// the request. `user` of a STREAM's handler is the nl_server.
// clang-format off
#define NL_CONTROL_METHODS(REQUEST, STREAM) \
    REQUEST(SubmitTask, UNARY, nl_control_submit, of_submit) \
    REQUEST(SubmitInputTask, UNARY, nl_control_submit, of_submit) \
    STREAM(SubmitTasks, nl_control_submits) \
    REQUEST(GetTask, UNARY, nl_control_get_task, of_get_task) \
    REQUEST(ListTasks, UNARY, nl_control_list_tasks, anybody) \
    REQUEST(CancelTask, UNARY, nl_control_cancel, of_cancel) \
    REQUEST(WatchTask, SERVER_STREAM, nl_control_watch, of_watch) \
    STREAM(SendInput, nl_control_input) \
    STREAM(Upload, nl_control_upload) \
    REQUEST(CreateRun, UNARY, nl_control_create_run, anybody) \
    REQUEST(CreateExtendedRun, UNARY, nl_control_create_run, anybody) \
    REQUEST(GetRun, UNARY, nl_control_get_run, anybody) \
    REQUEST(WatchRun, SERVER_STREAM, nl_control_watch_run, anybody) \
    REQUEST(ListRuns, UNARY, nl_control_list_runs, anybody) \
    REQUEST(ChangeRun, UNARY, nl_control_change_run, anybody) \
    REQUEST(ListFailures, UNARY, nl_control_list_failures, anybody) \
    REQUEST(SetSchedule, UNARY, nl_control_set_schedule, anybody) \
    REQUEST(SetExtendedSchedule, UNARY, nl_control_set_schedule, anybody) \
    REQUEST(ListSchedules, UNARY, nl_control_list_schedules, anybody) \
    REQUEST(ChangeSchedule, UNARY, nl_control_change_schedule, anybody) \
    REQUEST(ListHold, UNARY, nl_control_list_hold, admin) \
    REQUEST(ReleaseHold, UNARY, nl_control_release_hold, admin) \
    REQUEST(ListUnfinished, UNARY, nl_control_list_unfinished, anybody) \
    REQUEST(ClearUnfinished, UNARY, nl_control_clear_unfinished, anybody) \
    REQUEST(SetJob, UNARY, nl_control_set_job, of_job) \
    REQUEST(ListJobs, UNARY, nl_control_list_jobs, anybody) \
    REQUEST(SetGroup, UNARY, nl_control_set_group, of_group) \
    REQUEST(ListGroups, UNARY, nl_control_list_groups, anybody) \
    REQUEST(SetNotifyTarget, UNARY, nl_control_set_notify_target, admin) \
    REQUEST(ChangeNotifyTarget, UNARY, nl_control_change_notify_target, admin) \
    REQUEST(ListNotifyTargets, UNARY, nl_control_list_notify_targets, anybody) \
    REQUEST(ListNotifications, UNARY, nl_control_list_notifications, anybody) \
    REQUEST(ListChangeProblems, UNARY, nl_control_list_problems, anybody) \
    REQUEST(ApplyChanges, UNARY, nl_control_apply_changes, anybody) \
    REQUEST(GetAgent, UNARY, nl_control_get_agent, of_get_agent) \
    REQUEST(ListAgents, UNARY, nl_control_list_agents, anybody) \
    REQUEST(CreateAgentToken, UNARY, nl_control_create_token, admin) \
    REQUEST(RevokeAgentToken, UNARY, nl_control_revoke_token, admin) \
    REQUEST(RevokeOldAgentTokens, UNARY, nl_control_revoke_old_tokens, admin) \
    REQUEST(CreateJoinToken, UNARY, nl_control_create_join_token, admin) \
    REQUEST(ListJoinTokens, UNARY, nl_control_list_join_tokens, admin) \
    REQUEST(RevokeJoinToken, UNARY, nl_control_revoke_join_token, admin) \
    REQUEST(DeleteAgent, UNARY, nl_control_delete_agent, admin) \
    REQUEST(AcceptMachine, UNARY, nl_control_accept_machine, admin) \
    REQUEST(LabelAgent, UNARY, nl_control_label_agent, admin) \
    REQUEST(PauseAgent, UNARY, nl_control_pause_agent, admin) \
    REQUEST(GetStatus, UNARY, nl_control_status, anybody) \
    REQUEST(ChangeNode, UNARY, nl_control_change_node, of_node) \
    REQUEST(SetLogLevels, UNARY, nl_control_log_levels, admin) \
    REQUEST(Backup, SERVER_STREAM, nl_control_backup, admin) \
    REQUEST(GetMetrics, UNARY, nl_control_metrics, anybody) \
    REQUEST(WhoAmI, UNARY, nl_control_who_am_i, anybody) \
    REQUEST(ListAccess, UNARY, nl_control_list_access, admin) \
    REQUEST(ChangeAccess, UNARY, nl_control_change_access, of_change) \
    REQUEST(CreateUserToken, UNARY, nl_control_create_user_token, of_new_token) \
    REQUEST(CreateInvitation, UNARY, nl_control_create_invitation, of_invitation) \
    REQUEST(ReadAudit, UNARY, nl_control_audit, admin) \
    REQUEST(Certify, UNARY, nl_control_certify, admin)
// clang-format on

struct nl_control_op;
#define NL_REQUEST(name, kind, handler, demand) void handler(struct nl_control_op *op);
#define NL_STREAM(name, handler)  // declared with the state of its streams
NL_CONTROL_METHODS(NL_REQUEST, NL_STREAM)
#undef NL_REQUEST
#undef NL_STREAM
void nl_control_submits(struct nl_rpc_call *call, void *user);

// The same methods behind their permission checks (authorize.c).
extern const struct nl_rpc_method nl_control_methods[];

// ---- operations ------------------------------------------------------------

typedef void (*nl_read_done)(struct nl_control_op *op, Nodelink__V1__ReplyHeader *header);
typedef void (*nl_census_done)(struct nl_control_op *op, const struct nl_schedule_counts *counts);

// A call that waits for the cluster. Freed after `done`, which answers the call.
struct nl_control_op {
    struct nl_control *control;
    struct nl_rpc_call *call;   // a reference
    ProtobufCMessage *request;  // owned
    uint64_t min_index;
    bool stale;
    bool is_scan;  // read_done looks at many records
    bool again;    // set by read_done of a scan: there are more, call it in a later turn
    // The method checks its own kind of credential, such as an agent's token or an invitation.
    bool has_own_credential;
    struct nl_scan scan;
    struct nl_census_waiter census;
    void *kept;  // owned: what read_done keeps until it is called again; or NULL
    void (*drop)(void *kept);
    char *text;              // owned, see nl_control_op_name; or NULL
    uint64_t spec_bytes;     // its part of specs_under_way
    struct nl_traced trace;  // of a submit
    struct nl_who who;       // of a submit, for the audit
    char role[NL_STATE_ACCESS_NAME_MAX + 1];
    const char *what;  // "task t1 on agent a1 ..." for error texts; points to `text`
    // Read: the state may be looked at; write: what became of the command.
    nl_read_done read_done;
    nl_census_done census_done;
    void (*write_done)(struct nl_control_op *op, struct nl_outcome outcome,
                       Nodelink__V1__ReplyHeader *header);
    // Nobody knows what became of it; told after this. Or NULL.
    void (*write_lost)(struct nl_control_op *op);
    // How a failure is told; NULL: it ends the call.
    void (*tell)(struct nl_control_op *op, enum nl_rpc_code code, const char *text);
    void *user;  // for the method
};

// Takes the request; NULL: no memory, the call is ended and the request freed.
struct nl_control_op *nl_control_op_new(struct nl_server *server, struct nl_rpc_call *call,
                                        ProtobufCMessage *request);
// In read_done, for what is to be written then: another operation with the same request and caller.
// NULL: no memory, the call is ended.
struct nl_control_op *nl_control_op_again(const struct nl_control_op *op);
// For a handler that neither reads nor writes. Does not end the call.
void nl_control_op_free(struct nl_control_op *op);
// Sets this string field of the request to a random id if it is empty, because the reply and the
// audit log need an id. False: no memory, and the operation is over.
bool nl_control_ensure_id(struct nl_control_op *op, char **field);
const struct nl_state *nl_control_state(const struct nl_control_op *op);
// What it is about, for error texts.
void nl_control_op_name(struct nl_control_op *op, const char *fmt, ...)
    __attribute__((format(printf, 2, 3)));
// Tells of a failure, mostly by ending the call. The operation stays.
void nl_control_op_tell(struct nl_control_op *op, enum nl_rpc_code code, const char *fmt, ...)
    __attribute__((format(printf, 3, 4)));
// The same, and frees the operation.
void nl_control_op_fail(struct nl_control_op *op, enum nl_rpc_code code, const char *fmt, ...)
    __attribute__((format(printf, 3, 4)));
// Linearizable unless options say stale; waits for min_index; then read_done.
void nl_control_read(struct nl_control_op *op, const Nodelink__V1__ReadOptions *options,
                     nl_read_done read_done);
// Calls `done` with this node's own counts, and then frees the operation.
void nl_control_count_schedules(struct nl_control_op *op, nl_census_done done);
// Calls `then` with the operation once this node is up to date, or fails the operation. It is
// rate-limited, so it also suits callers without a valid credential.
void nl_control_catch_up(struct nl_control_op *op, void (*then)(struct nl_control_op *op));
// Returns a command that borrows `body`, whose type must be one of the bodies of a Command.
Nodelink__V1__Command nl_control_command(ProtobufCMessage *body);
// Proposes; then write_done, or the call ends with "failed: ..." or "unknown: ...".
void nl_control_write(struct nl_control_op *op, Nodelink__V1__Command *command);

// As nl_control_id_ok: at most 64 labels, each key once.
bool nl_control_labels_ok(struct nl_control_op *op, Nodelink__V1__Label *const *labels, size_t n);
// Makes the parts of a join token or an invitation, and allocates op->text for its text. `kind` and
// `holders` are for the error. False: the failure was reported, and the operation is over.
struct nl_join_token_parts;
bool nl_control_new_pinned_secret(struct nl_control_op *op, const char *kind, const char *holders,
                                  struct nl_join_token_parts *parts);
// The addresses that the holder of a join token or an invitation connects to; borrowed.
char **nl_control_public_addresses(const struct nl_server *server, size_t *ret_n);
uint64_t nl_control_new_user_id(void);
// Whether the agent was deleted. Otherwise it ends the call (fleet.c).
bool nl_control_deleted(struct nl_control_op *op, const char *agent_id, struct nl_outcome outcome);
// Whether all nodes support this feature version. False: the failure was reported, and the
// operation is over. Only a version above NL_FEATURE_VERSION_OLDEST needs this check.
[[nodiscard]] bool nl_control_all_know(struct nl_control_op *op, uint32_t version);

// Ends the call with a formatted text (cut at 1 KiB).
void nl_control_fail(struct nl_rpc_call *call, enum nl_rpc_code code, const char *fmt, ...)
    __attribute__((format(printf, 3, 4)));
void nl_control_no_memory(struct nl_rpc_call *call);  // ends the call
// How the client calls this request (metadata nodelink-request-id), for logs; NULL: it doesn't.
const char *nl_control_request_id(const struct nl_rpc_call *call);
// The trace for what the operation stores, as `spec` or else the call's metadata have it: to be
// kept as its traceparent. Points into the operation.
char *nl_control_trace(struct nl_control_op *op, const char *id,
                       const Nodelink__V1__TaskSpec *spec);
// A header for a reply about the state as it is here now.
void nl_control_header(struct nl_server *server, Nodelink__V1__ReplyHeader *ret);
// How long this call may still wait, leaving time for the answer to get there.
uint64_t nl_control_timeout_ms(const struct nl_rpc_call *call);
// The id is well-formed; else fails the operation with INVALID_ARGUMENT.
bool nl_control_id_ok(struct nl_control_op *op, const char *what, const char *id);

// ---- records as messages (they point into the state) -----------------------

void nl_control_fill_task(const struct nl_state *state, const struct nl_task *task,
                          Nodelink__V1__Task *ret);
void nl_control_fill_agent(const struct nl_server *server, const struct nl_agent *agent,
                           Nodelink__V1__Agent *ret);
// All nodes; returns how many (status.c).
enum { NL_CONTROL_MEMBERS_MAX = 16 };
size_t nl_control_fill_members(struct nl_server *server, Nodelink__V1__Member *records,
                               Nodelink__V1__Member **pointers);

// ---- streams of submits (submits.c) --------------------------------

// Ends them all; what is under way still happens, and a client asks again by its ids.
void nl_submits_end(struct nl_control *control, const char *text);
void nl_submits_recheck(struct nl_control *control);  // ends those that may not stay

// ---- watches of tasks and runs (watch.c) ---------------------------

#define NL_WATCH_REVOKED "failed: the token is no longer valid, or a role of its user has changed"

struct nl_watches *nl_watches_new(struct nl_server *server);
void nl_watches_free(struct nl_watches *watches);
uint64_t nl_watches_count(const struct nl_watches *watches);
// Ends them all; clients resume at another node.
void nl_watches_end(struct nl_watches *watches, const char *text);
void nl_watches_recheck(struct nl_watches *watches);  // ends those that may not stay
// Calls `ready` once this node is up to date. Otherwise it fails the operation.
void nl_watches_read(struct nl_control_op *op, bool stale, uint64_t min_index, nl_read_done ready);
// Whether this node accepts one more watch from the caller. False: the call is ended.
bool nl_watches_admit(const struct nl_control_op *op);

// ---- watches of runs (watch_run.c) ---------------------------------

void nl_run_watches_on_effect(const struct nl_control *control, const struct nl_effect *effect);
// These are called by their counterparts above.
void nl_run_watches_end(const struct nl_control *control, const char *text);
void nl_run_watches_recheck(const struct nl_control *control);

#endif
