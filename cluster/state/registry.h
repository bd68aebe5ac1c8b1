// The two tables that define the state machine: its record types and its commands (private).
#ifndef NODELINK_CLUSTER_STATE_REGISTRY_H
#define NODELINK_CLUSTER_STATE_REGISTRY_H

#include <nodelink/v1/failures.pb-c.h>

#include "cluster/state/state.h"

// ---- record types ----

// One row makes a type part of the hash, snapshots, restore and the consistency checks. Snapshots
// hold the types in this order, so a new row goes last. The numbers are stored and never change.
//
// Columns: the suffix of NL_FRAME_*; the name of its table in nl_state and of its count in
// SnapshotHeader; its frame type; its hash tag; its message, whose first field is the key. Then:
//
// MESSAGE: the record is stored as that message. Use this for new types.
//   The function that validates it, and the one that gives its sort key (NULL: sort by name).
// STRUCT: the record is a `struct nl_X_rec` that is changed in place.
//   X, and the member that holds its key. It needs the four functions declared below.
// clang-format off
#define NL_RECORD_TYPES(STRUCT, MESSAGE) \
    STRUCT(NODE, nodes, 2, 1, node_record, node, node.id) \
    STRUCT(PROPOSER, proposers, 3, 2, proposer_record, proposer, id) \
    STRUCT(AGENT, agents, 4, 4, agent_record, agent, agent.id) \
    STRUCT(TASK, tasks, 5, 5, task_record, task, task.id) \
    STRUCT(JOIN_TOKEN, join_tokens, 9, 8, join_token_record, join_token, token.id) \
    MESSAGE(ACCESS, access, 10, 9, access_record, nl_access_record_ok, NULL) \
    STRUCT(RUN, runs, 11, 11, run_record, run, run.id) \
    MESSAGE(SCHEDULE, schedules, 12, 10, schedule_record, nl_schedule_ok, nl_schedule_key) \
    MESSAGE(GROUP, groups, 52, 52, group_set, nl_group_ok, NULL) \
    MESSAGE(JOB, jobs, 53, 53, job_set, nl_job_ok, NULL) \
    MESSAGE(NOTIFY_TARGET, notify_targets, 70, 70, notify_target_record, nl_target_ok, NULL) \
    MESSAGE(NOTIFICATION, notifications, 71, 71, notification, nl_notification_ok, NULL) \
    MESSAGE(FAILURE_SOURCE, failure_sources, 100, 100, failure_source, nl_failure_source_ok, \
            nl_failure_source_size) \
    MESSAGE(FAILURE, failures, 101, 101, failure, nl_failure_ok, nl_failure_sequence) \
    MESSAGE(SCHEDULE_HOST, schedule_hosts, 120, 120, schedule_host, nl_schedule_host_ok, \
            nl_schedule_host_order) \
    MESSAGE(EXPIRED_AGENT, expired_agents, 140, 140, expired_agent, nl_expired_agent_ok, \
            nl_expired_agent_order) \
    MESSAGE(UNFINISHED, unfinished, 160, 160, unfinished_host, nl_unfinished_ok, NULL) \
    MESSAGE(LOCK_WAITER, lock_waiters, 180, 180, lock_waiter, nl_lock_waiter_ok, \
            nl_lock_waiter_ticket)
// clang-format on

struct nl_check;
struct nl_reader;
struct nl_rec;
struct nl_record_message;

#define NL_STRUCT(ID, table, frame, tag, message, X, key)                                      \
    const ProtobufCMessage *nl_##X##_message(const void *record, struct nl_record_message *m); \
    int nl_##X##_load(const struct nl_reader *r, const void *record);                          \
    bool nl_##X##_check(struct nl_check *c, const struct nl_rec *rec);                         \
    void nl_##X##_rec_free(struct nl_state *state, void *record);
#define NL_MESSAGE(ID, table, frame, tag, message, valid, order) \
    bool valid(const struct nl_state *state, const void *record);
NL_RECORD_TYPES(NL_STRUCT, NL_MESSAGE)
#undef NL_STRUCT
#undef NL_MESSAGE

#define NL_INDEX(ID, ...) NL_RECORD_##ID,
enum { NL_RECORD_TYPES(NL_INDEX, NL_INDEX) NL_RECORD_TYPE_COUNT };
#undef NL_INDEX

// One row of the record type table, in the form that the generic code reads.
struct nl_record_type {
    const char *name;
    uint8_t frame, hash_tag;
    const ProtobufCMessageDescriptor *descriptor;
    size_t count_at;  // offset in SnapshotHeader
    size_t key_at;    // offset in the record
    // Converts a record to the message that is hashed and written to snapshots. The result borrows
    // from the record and from `m`.
    const ProtobufCMessage *(*message)(const void *record, struct nl_record_message *m);
    int (*load)(const struct nl_reader *r, const void *message);
    bool (*check)(struct nl_check *c, const struct nl_rec *rec);
    void (*release)(struct nl_state *state, void *record);
    // These two are set only for rows of the MESSAGE kind.
    bool (*valid)(const struct nl_state *state, const void *message);
    uint64_t (*order)(const void *message);
};
extern const struct nl_record_type nl_record_types[NL_RECORD_TYPE_COUNT];

// ---- commands ----

struct nl_apply;

// Its name among the bodies of command.proto, the member, the message, and what applies it.
// clang-format off
#define NL_STATE_COMMANDS(DO) \
    DO(NODE_UP, node_up, NodeUp, nl_apply_node_up) \
    DO(NODE_DOWN, node_down, NodeDown, nl_apply_node_down) \
    DO(NODE_REMOVE, node_remove, NodeRemove, nl_apply_node_remove) \
    DO(NODE_REPORT, node_report, NodeReport, nl_apply_node_report) \
    DO(AGENT_TOKEN_CREATE, agent_token_create, AgentTokenCreate, nl_apply_token_create) \
    DO(AGENT_TOKEN_REVOKE, agent_token_revoke, AgentTokenRevoke, nl_apply_token_revoke) \
    DO(JOIN_TOKEN_CREATE, join_token_create, JoinTokenCreate, nl_apply_join_token_create) \
    DO(JOIN_TOKEN_REVOKE, join_token_revoke, JoinTokenRevoke, nl_apply_join_token_revoke) \
    DO(AGENT_JOIN, agent_join, AgentJoin, nl_apply_join) \
    DO(USER_SET, user_set, UserSet, nl_apply_user_set) \
    DO(ROLE_SET, role_set, RoleSet, nl_apply_role_set) \
    DO(USER_TOKEN_CREATE, user_token_create, UserTokenCreate, nl_apply_user_token_create) \
    DO(USER_TOKEN_USE, user_token_use, UserTokenUse, nl_apply_user_token_use) \
    DO(ACCESS_REMOVE, access_remove, AccessRemove, nl_apply_access_remove) \
    DO(USER_INVITE, user_invite, UserInvite, nl_apply_user_invite) \
    DO(INVITATION_REDEEM, invitation_redeem, InvitationRedeem, nl_apply_invitation_redeem) \
    DO(SSO_LOGIN, sso_login, SsoLogin, nl_apply_sso_login) \
    DO(USER_LINK, user_link, UserLink, nl_apply_user_link) \
    DO(GROUP_MAPPING_SET, group_mapping_set, GroupMappingSet, nl_apply_group_mapping_set) \
    DO(AGENT_DELETE, agent_delete, AgentDelete, nl_apply_delete) \
    DO(AGENT_LABEL, agent_label, AgentLabel, nl_apply_label) \
    DO(AGENT_PAUSE, agent_pause, AgentPause, nl_apply_pause) \
    DO(AGENT_MACHINE, agent_machine, AgentMachine, nl_apply_machine) \
    DO(AGENT_REGISTER, agent_register, AgentRegister, nl_apply_register) \
    DO(AGENT_DISCONNECT, agent_disconnect, AgentDisconnect, nl_apply_disconnect) \
    DO(AGENT_TIMEOUT, agent_timeout, AgentTimeout, nl_apply_timeout) \
    DO(TASK_SUBMIT, task_submit, TaskSubmit, nl_apply_submit) \
    DO(RUN_CREATE, run_create, RunCreate, nl_apply_run_create) \
    DO(RUN_STEP, run_step, RunStep, nl_apply_run_step) \
    DO(RUN_CHANGE, run_change, RunChange, nl_apply_run_change) \
    DO(UNFINISHED_CLEAR, unfinished_clear, UnfinishedClear, nl_apply_unfinished_clear) \
    DO(LOCK_WAIT, lock_wait, LockWait, nl_apply_lock_wait) \
    DO(SCHEDULE_SET, schedule_set, ScheduleSet, nl_apply_schedule_set) \
    DO(SCHEDULE_CHANGE, schedule_change, ScheduleChange, nl_apply_schedule_change) \
    DO(SCHEDULE_FIRE, schedule_fire, ScheduleFire, nl_apply_schedule_fire) \
    DO(HOLD_RELEASE, hold_release, HoldRelease, nl_apply_hold_release) \
    DO(CLOCK_REWIND, clock_rewind, ClockRewind, nl_apply_clock_rewind) \
    DO(GROUP_SET, group_set, GroupSet, nl_apply_group_set) \
    DO(CONFIG_BATCH, config_batch, ConfigBatch, nl_apply_config_batch) \
    DO(JOB_SET, job_set, JobSet, nl_apply_job_set) \
    DO(NOTIFY_TARGET_SET, notify_target_set, NotifyTargetSet, nl_apply_target_set) \
    DO(NOTIFY_TARGET_CHANGE, notify_target_change, NotifyTargetChange, nl_apply_target_change) \
    DO(NOTIFY_ATTEMPT, notify_attempt, NotifyAttempt, nl_apply_notify_attempt) \
    DO(TASK_START, task_start, TaskStart, nl_apply_start) \
    DO(TASK_UNKNOWN, task_unknown, TaskUnknown, nl_apply_unknown) \
    DO(TASK_WAITS, task_waits, TaskWaits, nl_apply_waits) \
    DO(TASK_FINISH, task_finish, TaskFinish, nl_apply_finish) \
    DO(TASK_CANCEL, task_cancel, TaskCancelRequest, nl_apply_cancel) \
    DO(TASK_EXPIRE, task_expire, TaskExpire, nl_apply_expire) \
    DO(TASK_PRUNE, task_prune, TaskPrune, nl_apply_prune)
// clang-format on
#define NL_STATE_COMMAND(ID, member, message, function) \
    int function(struct nl_apply *a, const Nodelink__V1__##message *m);
NL_STATE_COMMANDS(NL_STATE_COMMAND)
#undef NL_STATE_COMMAND
int nl_apply_dispatch(struct nl_apply *a);  // calls the function for the command's body

#endif
