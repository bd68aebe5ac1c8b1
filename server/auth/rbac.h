// Who may do what: the one place that decides, for gRPC, HTTP and events alike.
//
// Pure: looks at the replicated state only. Labels count as the cluster has set them, never as an
// agent says of itself.
#ifndef NODELINK_SERVER_AUTH_RBAC_H
#define NODELINK_SERVER_AUTH_RBAC_H

#include <stdbool.h>

#include "cluster/state/rights.h"

enum nl_who_kind {
    NL_WHO_NOBODY,    // no credential, or a wrong one
    NL_WHO_UNSURE,    // a user's token that this node doesn't know, or not yet
    NL_WHO_NODE,      // the node itself
    NL_WHO_SETTINGS,  // with a token of the settings: may do everything
    NL_WHO_USER,
};
struct nl_who {
    enum nl_who_kind kind;
    const char *why;  // of NOBODY and UNSURE, if there is more to say than that it is wrong
    char user[NL_STATE_USER_NAME_MAX + 1], token[NL_STATE_ACCESS_NAME_MAX + 1];  // of a USER
    uint32_t of_settings;  // which of the tokens there, from 1 on; 0: none
};

enum { NL_ACCESS_WHY = 768 };
// Whether it is allowed, and by which role of the user (NULL: by none, the token does); or `why`
// not: which role lacks what. Both may be NULL.
bool nl_access_allows(const struct nl_state *state, const struct nl_who *who,
                      const struct nl_wish *wish, const char **ret_role, char why[NL_ACCESS_WHY]);
// Whether `who` may run this on the agent only because a role names its saved job.
bool nl_access_only_as_job(const struct nl_state *state, const struct nl_who *who,
                           const char *agent, const Nodelink__V1__TaskSpec *spec);
// For lists: whether `who` may see this agent, or with `task` this one of it.
bool nl_access_shows(const struct nl_state *state, const struct nl_who *who, const char *agent,
                     const struct nl_task *task);
// Whether `who` submitted the task, run or schedule of the wish. All tokens of the configuration
// file count as one submitter.
bool nl_access_owns(const struct nl_state *state, const struct nl_who *who,
                    const struct nl_wish *wish);

#endif
