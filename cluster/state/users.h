// Finds the user that a name or an identity refers to.
#ifndef NODELINK_CLUSTER_STATE_USERS_H
#define NODELINK_CLUSTER_STATE_USERS_H

#include "cluster/state/state.h"
#include "common/proto/users.h"

// Returns the user with exactly this name, or else the only user whose e-mail address differs just
// in case. Returns NULL if there is none or there are several.
const Nodelink__V1__User *nl_state_find_user(const struct nl_state *state, const char *name,
                                             bool *ret_ambiguous);
// The user that is linked to the identity, or NULL. The identity may be NULL.
const Nodelink__V1__User *nl_state_linked_user(const struct nl_state *state,
                                               const Nodelink__V1__Identity *identity);
// Returns false if the user is linked to a different identity. Both arguments may be NULL.
bool nl_user_accepts(const Nodelink__V1__User *user, const Nodelink__V1__Identity *identity);

// ---- for the state machine ----

bool nl_state_links_users(const struct nl_state *state);  // true from feature version 16
bool nl_identity_ok(const Nodelink__V1__Identity *identity);
// Returns the name under which a command's user is or will be stored, as a pointer to `name` or
// `buffer`. If the name is ambiguous, returns "", which no user can have.
char *nl_stored_user_name(const struct nl_state *state, char *name,
                          char buffer[NL_STATE_USER_NAME_MAX + 1]);

#endif
