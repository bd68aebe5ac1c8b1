// Role-based access control. All decisions for gRPC, HTTP and event streams are made here.
//
// Pure: reads only the replicated state. Only labels that the cluster assigned count, never those
// that an agent declares itself.
#ifndef NODELINK_SERVER_AUTH_RBAC_H
#define NODELINK_SERVER_AUTH_RBAC_H

#include "cluster/state/rights.h"

enum nl_who_kind {
    NL_WHO_NOBODY,    // no credential, or a wrong one
    NL_WHO_UNSURE,    // a user token that this node does not know, but that may be new
    NL_WHO_NODE,      // the node itself
    NL_WHO_SETTINGS,  // an admin token from the configuration; may do everything
    NL_WHO_USER,
};
struct nl_who {
    enum nl_who_kind kind;
    const char *why;  // for NOBODY and UNSURE: a more specific reason, if there is one
    char user[NL_STATE_USER_NAME_MAX + 1], token[NL_STATE_ACCESS_NAME_MAX + 1];  // for USER
    uint32_t of_settings;  // the admin token's position in the configuration, from 1; 0: none
};

enum { NL_ACCESS_WHY = 768 };
// Whether the request is allowed. *ret_role is the role that allows it (NULL for an admin token).
// After a refusal, `why` explains what each role lacks. Both arguments may be NULL.
bool nl_access_allows(const struct nl_state *state, const struct nl_who *who,
                      const struct nl_wish *wish, const char **ret_role, char why[NL_ACCESS_WHY]);
// Returns whether `who` may run this spec on the agent only as a saved job that a role names, and
// not as an arbitrary command.
bool nl_access_only_as_job(const struct nl_state *state, const struct nl_who *who,
                           const char *agent, const Nodelink__V1__TaskSpec *spec);
// Returns whether the task may have secrets, and `who` may read output that contains them: as its
// owner or as an administrator. This is in addition to the permission `output`.
bool nl_access_reads_secrets(const struct nl_state *state, const struct nl_who *who,
                             const struct nl_task *task);
// A short task reports its start only in its result.
bool nl_access_task_started(const struct nl_task *task);
// Returns the session whose recording the task `fetch` reads, or NULL if the cluster has no record
// of it. A recording outlives that record, and another task can then take the ID. The agent starts
// no such task while it keeps the recording, so only a task that started there is the session.
const struct nl_task *nl_access_recorded_session(const struct nl_state *state,
                                                 const Nodelink__V1__TaskSpec *fetch);
// For lists: whether `who` may see this agent or, if `task` is given, that task.
bool nl_access_shows(const struct nl_state *state, const struct nl_who *who, const char *agent,
                     const struct nl_task *task);
// Returns whether `who` submitted the task, run or schedule that `wish` refers to. All admin tokens
// in the configuration file count as one submitter.
bool nl_access_owns(const struct nl_state *state, const struct nl_who *who,
                    const struct nl_wish *wish);

#endif
