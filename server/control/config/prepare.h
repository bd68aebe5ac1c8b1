// Turns a request that changes the configuration into a command for the log, and explains the
// command's outcome. The handlers of these requests use it with the node's state, and
// ListChangeProblems with a draft, so both refuse the same requests with the same messages.
#ifndef NODELINK_SERVER_CONTROL_CONFIG_PREPARE_H
#define NODELINK_SERVER_CONTROL_CONFIG_PREPARE_H

#include "server/control/config/host_sets.h"
#include "server/control/control.h"

struct nl_problem {
    enum nl_rpc_code code;
    const char *field;  // of the object's JSON form; or NULL
    char text[1024];
    // For the audit log, if a permission is missing.
    const char *verb;
    char agent[NL_STATE_ID_MAX + 1], as_user[257];
};
// Returns false.
bool nl_problem_set(struct nl_problem *problem, enum nl_rpc_code code, const char *field,
                    const char *fmt, ...) __attribute__((format(printf, 4, 5)));
bool nl_problem_no_memory(struct nl_problem *problem);  // returns false
// Records a missing permission in the audit log and the metrics.
void nl_problem_note(const struct nl_control_op *op, const struct nl_problem *problem);
// The same, and ends the call. The operation stays.
void nl_problem_fail(const struct nl_control_op *op, const struct nl_problem *problem);

// Starts zeroed, and is closed in every case.
struct nl_prepared {
    Nodelink__V1__Command *command;  // owned; NULL: there is nothing to change
    struct nl_problem problem;
    // For schedules.
    char role[NL_STATE_ACCESS_NAME_MAX + 1];  // the caller's, that allows the change
    bool no_agents;
    bool is_over;                    // its only time has passed
    struct nl_host_sets *host_sets;  // input: set if the change is one of a sequence
    Nodelink__V1__RunPlan *preview;  // owned; for a dry run, the plan of a run that starts now
};
void nl_prepared_close(struct nl_prepared *prepared);
// Stores a copy of the command. With a state, its specs are stamped (stamp.h).
bool nl_prepared_set(struct nl_prepared *prepared, const struct nl_state *state,
                     const Nodelink__V1__Command *command);

// These return false with ret->problem. Only those for schedules check permissions: the others are
// for administrators.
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

// Whether the outcome of the command is a success.
bool nl_named_accepted(const char *kind, const char *name, struct nl_outcome outcome,
                       struct nl_problem *problem);
bool nl_access_accepted(const Nodelink__V1__ChangeAccessRequest *request, struct nl_outcome outcome,
                        struct nl_problem *problem);
bool nl_target_accepted(const struct nl_state *state, const char *name, struct nl_outcome outcome,
                        struct nl_problem *problem);
bool nl_schedule_accepted(const char *name, struct nl_outcome outcome, struct nl_problem *problem);

bool nl_is_admin(const struct nl_state *state, const struct nl_who *who, const char **ret_role);

// A definition names its secrets and its uploaded script, but does not contain them. Takes them
// from `old` (or NULL) into `spec`, which then borrows from it.
bool nl_spec_keep_hidden(Nodelink__V1__TaskSpec *spec, const Nodelink__V1__TaskSpec *old,
                         struct nl_problem *problem);

// The schedule, if `who` may pause and remove it; otherwise NULL.
const Nodelink__V1__ScheduleRecord *nl_schedule_to_change(const struct nl_state *state,
                                                          const struct nl_who *who,
                                                          const char *name,
                                                          struct nl_problem *problem);
// Its next times from `first_ms` on (0: after `now_ms`). Unused places are 0. false: there is none.
enum { NL_SCHEDULE_TIMES = 5 };
bool nl_schedule_list_times(const Nodelink__V1__ScheduleRecord *record, uint64_t now_ms,
                            uint64_t first_ms, uint64_t ret[NL_SCHEDULE_TIMES],
                            struct nl_problem *problem);

#endif
