// What roles allow, and who owns what. Nodes apply these rules to requests (server/auth/rbac.h).
// From feature version 15 on, the state machine applies them again whenever it starts work, so a
// change to them needs a new feature version.
//
// Only labels that the cluster assigned count, never those that an agent declares itself.
#ifndef NODELINK_CLUSTER_STATE_RIGHTS_H
#define NODELINK_CLUSTER_STATE_RIGHTS_H

#include "cluster/state/state.h"

// An action to be authorized.
struct nl_wish {
    const char *verb;            // a permission, such as "run"
    const char *agent;           // on this agent; NULL: on at least one; "": on all
    const struct nl_task *task;  // with this task; or NULL
    // Without a task: the spec of the run, schedule or job concerned; or NULL.
    const Nodelink__V1__TaskSpec *about;
    // The host user to run as. NULL: the user in `spec`, or else the agent's own user.
    const char *host_user;
    const Nodelink__V1__TaskSpec *spec;  // the spec to run; NULL: any
    const char *what;                    // what is administered, for the audit log; or NULL
};

// The permission that submitting this spec needs.
const char *nl_access_verb(const Nodelink__V1__TaskSpec *spec);
const char *nl_wish_host_user(const struct nl_wish *wish);  // "": the agent's own user

// The first reason why a role does not allow an action.
enum nl_lack {
    NL_LACK_NOTHING,
    NL_LACK_VERB,
    NL_LACK_AGENT,
    NL_LACK_HOST_USER,
    NL_LACK_TARGET,
    NL_LACK_COMMAND,
    NL_LACK_PAUSE_OVERRIDE
};
enum nl_lack nl_role_lacks(const struct nl_state *state, const Nodelink__V1__Role *role,
                           const struct nl_wish *wish);
// Returns the user's first role that allows the action, or NULL.
const Nodelink__V1__Role *nl_user_role_for(const struct nl_state *state,
                                           const Nodelink__V1__User *user,
                                           const struct nl_wish *wish);

// Returns the user who submitted the spec, or NULL if that user was removed. A later user with the
// same name has another id and does not match.
const Nodelink__V1__User *nl_state_owner(const struct nl_state *state,
                                         const Nodelink__V1__TaskSpec *spec);
// Returns true if the spec's submitter was removed. Returns false for a spec that was submitted
// with an admin token from the configuration file.
bool nl_owner_was_removed(const struct nl_state *state, const Nodelink__V1__TaskSpec *spec);
// Whether the task ran on a deleted agent whose name another host has now.
bool nl_task_of_former_agent(const struct nl_state *state, const struct nl_task *task);

// The permission check for all deferred work: returns whether the submitter of `spec` may start it
// now on this agent (NULL: on at least one). Work submitted with a token from the configuration
// file has no user and is always allowed. Tokens are not checked, so users of an identity provider
// are treated like any other. `why` may be NULL.
enum { NL_RIGHTS_WHY = 512 };
bool nl_owner_may_start(const struct nl_state *state, const Nodelink__V1__TaskSpec *spec,
                        const char *agent, char why[NL_RIGHTS_WHY]);
// The host check (scope.c): returns whether the task's agent is still one that its run and its
// saved job are meant for.
bool nl_host_may_start(const struct nl_state *state, const Nodelink__V1__TaskSpec *spec,
                       char why[NL_RIGHTS_WHY]);
// Combines nl_owner_may_start and nl_host_may_start, for the node that is about to send the task.
bool nl_task_may_start(const struct nl_state *state, const struct nl_task *task,
                       char why[NL_RIGHTS_WHY]);

// Whether the task's owner is an administrator now, and no schedule has started the task.
bool nl_task_by_administrator(const struct nl_state *state, const struct nl_task *task);
// Sets `administrator` and `without_journal`, for the node that is about to send the task.
void nl_task_set_privileges(const struct nl_state *state, const struct nl_task *task,
                            Nodelink__V1__ShellOptions *options);

#endif
