// Turns a request that changes the configuration into a Raft log command, and explains the
// command's outcome. The request handlers use this code with the node's state, and
// ListChangeProblems uses it with a scratch copy, so both refuse the same requests with the same
// messages.
#ifndef NODELINK_SERVER_CONTROL_CONFIG_PREPARE_H
#define NODELINK_SERVER_CONTROL_CONFIG_PREPARE_H

#include "common/json/definition.h"
#include "common/mistakes/mistakes.h"
#include "server/control/config/host_sets.h"
#include "server/control/control.h"

struct nl_problem {
    enum nl_rpc_code code;
    const char *field;  // the offending field in the object's JSON form, or NULL
    char text[1024];
    // If a permission is missing, these fields describe it for the audit log.
    const char *verb;
    char agent[NL_STATE_ID_MAX + 1], as_user[257];
};
// Fills in `problem` and always returns false, so that a failed check can return the result.
bool nl_problem_set(struct nl_problem *problem, enum nl_rpc_code code, const char *field,
                    const char *fmt, ...) __attribute__((format(printf, 4, 5)));
bool nl_problem_no_memory(struct nl_problem *problem);  // returns false
// Records a missing permission in the audit log and the metrics.
void nl_problem_note(const struct nl_control_op *op, const struct nl_problem *problem);
// Calls nl_problem_note and fails the call with the problem. Does not end the operation.
void nl_problem_fail(const struct nl_control_op *op, const struct nl_problem *problem);

// The result of preparing a request. Initialize it to zero, and always call nl_prepared_close.
struct nl_prepared {
    Nodelink__V1__Command *command;  // owned; NULL: there is nothing to change
    struct nl_problem problem;
    uint64_t silenced;  // input: the rules that are off for a whole sequence of changes
    // The remaining fields are used only for schedules.
    char role[NL_STATE_ACCESS_NAME_MAX + 1];  // the caller's role that allows the change
    bool no_agents;
    bool is_over;                    // a one-time schedule whose time has passed
    struct nl_host_sets *host_sets;  // input: a cache, set when checking a sequence of changes
    bool again;                      // it failed only because `host_sets` needs more time
    Nodelink__V1__RunPlan *preview;  // owned; for a dry run, the plan of a run that starts now
};
void nl_prepared_close(struct nl_prepared *prepared);
// Stores a copy of the command. If `state` is not NULL, also fills in the spec fields that the node
// controls (stamp.h).
bool nl_prepared_set(struct nl_prepared *prepared, const struct nl_state *state,
                     const Nodelink__V1__Command *command);

// On failure, these functions return false and set ret->problem. Only the schedule functions check
// permissions, because only administrators can make the other requests.
bool nl_prepare_group(const struct nl_who *who, const Nodelink__V1__SetGroupRequest *request,
                      struct nl_prepared *ret);
bool nl_prepare_job(const struct nl_state *state, const struct nl_who *who,
                    const Nodelink__V1__SetJobRequest *request, struct nl_prepared *ret);
bool nl_prepare_access(const struct nl_state *state,
                       const Nodelink__V1__ChangeAccessRequest *request, struct nl_prepared *ret);
bool nl_prepare_target(const struct nl_server *server, const struct nl_state *state,
                       const Nodelink__V1__SetNotifyTargetRequest *request,
                       struct nl_prepared *ret);
bool nl_prepare_target_removal(char *name, struct nl_prepared *ret);
bool nl_prepare_schedule(const struct nl_state *state, const struct nl_who *who, uint64_t now_ms,
                         const Nodelink__V1__SetScheduleRequest *request, struct nl_prepared *ret);

// These functions return whether the command's outcome is a success. If not, they set *problem.
bool nl_named_accepted(const char *kind, const char *name, struct nl_outcome outcome,
                       struct nl_problem *problem);
bool nl_access_accepted(const Nodelink__V1__ChangeAccessRequest *request, struct nl_outcome outcome,
                        struct nl_problem *problem);
bool nl_target_accepted(const struct nl_state *state, const char *name, struct nl_outcome outcome,
                        struct nl_problem *problem);
bool nl_schedule_accepted(const char *name, struct nl_outcome outcome, struct nl_problem *problem);

// These turn off the rules in the `no_warn` of a stored object, or of a valid change's definition.
void nl_silence_rules_of_object(const struct nl_state *state, enum nl_kind kind, const char *name,
                                struct nl_mistakes *found);
void nl_silence_rules_of_change(const Nodelink__V1__ConfigChange *change,
                                struct nl_mistakes *found);

// Finds the likely mistakes of the group, job or schedule that the command would store. Returns
// false and sets *problem if one of them is refused, unless the stored object has it already.
bool nl_check_for_mistakes(const struct nl_state *state, const Nodelink__V1__Command *command,
                           bool strict, struct nl_mistakes *found, struct nl_problem *problem);

// Adds the mistake of saving `job` although that hinders `schedule` (NL_JOB_HINDERS).
void nl_add_schedule_conflict(const Nodelink__V1__JobSet *job, const char *schedule,
                              const char *why, struct nl_mistakes *found);

bool nl_is_admin(const struct nl_state *state, const struct nl_who *who, const char **ret_role);

// Returns whether `spec`, a command of `request`, gets the secrets of the stored command `old`
// although it does not name them. `old` may be NULL.
bool nl_spec_inherits_secrets(const Nodelink__V1__TaskSpec *spec, const Nodelink__V1__TaskSpec *old,
                              const ProtobufCMessage *request, const struct nl_prepared *prepared);
// An object's definition names its secrets and its uploaded script, but does not contain them. This
// function copies them into `spec` from the stored spec `old`, which may be NULL. `spec` then
// borrows from `old`.
bool nl_spec_keep_hidden(Nodelink__V1__TaskSpec *spec, const Nodelink__V1__TaskSpec *old,
                         struct nl_problem *problem);

// nl_schedule_list_times lists the schedule's next due times, starting with `first_ms`, or after
// `now_ms` if `first_ms` is 0. Unused entries are 0. It returns false if the schedule is never due.
enum { NL_SCHEDULE_TIMES = 5 };
bool nl_schedule_list_times(const Nodelink__V1__ScheduleRecord *record, uint64_t now_ms,
                            uint64_t first_ms, uint64_t ret[NL_SCHEDULE_TIMES],
                            struct nl_problem *problem);

#endif
