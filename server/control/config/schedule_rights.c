#include "server/control/config/schedule_rights.h"

#include <stdio.h>

#include "common/base/err.h"

typedef Nodelink__V1__Schedule Schedule;
typedef Nodelink__V1__ScheduleRecord Record;
typedef Nodelink__V1__TaskSpec Spec;

// A colleague may only pause a schedule, because that can be undone. Its definition and secrets
// belong to its owner, and its selector may match other teams' hosts tomorrow.
static bool may_replace(const struct nl_state *state, const struct nl_who *who,
                        const Schedule *schedule) {
    const Spec *spec = schedule->plan->spec;
    const struct nl_wish everywhere = {.verb = "cancel", .agent = "", .about = spec};
    return nl_access_allows(state, who, &everywhere, NULL, NULL) ||
           nl_owner_was_removed(state, spec);
}

const Record *nl_schedule_find(const struct nl_state *state, const struct nl_who *who,
                               const char *name, enum nl_schedule_intent intent,
                               const struct nl_host_index *index, struct nl_problem *problem) {
    const Record *record = nl_state_schedule(state, name);
    if (record == NULL || !nl_schedule_allows(state, who, "view", record->schedule, index)) {
        nl_problem_set(problem, NL_RPC_NOT_FOUND, "name", "no schedule is called %s", name);
        return NULL;
    }
    if (!nl_schedule_allows(state, who, "cancel", record->schedule, index)) {
        nl_problem_set(problem, NL_RPC_PERMISSION_DENIED, "name",
                       "not allowed: schedule %s belongs to another user, and your roles lack the "
                       "cancel permission on one or more of its hosts",
                       name);
    } else if (intent == NL_SCHEDULE_TO_REPLACE && !may_replace(state, who, record->schedule)) {
        nl_problem_set(problem, NL_RPC_PERMISSION_DENIED, "name",
                       "not allowed: schedule %s belongs to another user; you can pause it, or ask "
                       "its owner or an administrator to change or remove it",
                       name);
    } else {
        return record;
    }
    problem->verb = "cancel";
    return NULL;
}

bool nl_schedule_may_start(const struct nl_state *state, const struct nl_who *who,
                           const Schedule *schedule, const char **ret_role,
                           struct nl_problem *problem) {
    struct nl_start_check check;
    int rv = nl_schedule_check_starter(state, who, schedule, &check);
    *ret_role = check.role;
    if (rv == NL_EPERM) {
        nl_problem_set(problem, NL_RPC_PERMISSION_DENIED, NULL, "%s", check.why);
        problem->verb = check.verb;
        snprintf(problem->agent, sizeof problem->agent, "%s", check.agent);
        snprintf(problem->as_user, sizeof problem->as_user, "%s", check.host_user);
        return false;
    }
    if (rv == NL_EINVAL) {
        return nl_problem_set(problem, NL_RPC_FAILED_PRECONDITION, NULL, "failed: schedule %s: %s",
                              schedule->name, check.why);
    }
    return rv == NL_OK || nl_problem_no_memory(problem);
}
