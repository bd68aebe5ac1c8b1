#include "cluster/state/users.h"

#include <stdio.h>

#include "cluster/state/internal.h"

enum { ISSUER_MAX = 2048, SUBJECT_MAX = 255 };

static const Nodelink__V1__User *next(const struct nl_state *state,
                                      const Nodelink__V1__User *after) {
    const Nodelink__V1__AccessRecord *record =
        nl_state_access_next(state, NL_ACCESS_USER, after != NULL ? after->name : NULL);
    return record != NULL ? record->user : NULL;
}

const Nodelink__V1__User *nl_state_find_user(const struct nl_state *state, const char *name,
                                             bool *ret_ambiguous) {
    const Nodelink__V1__AccessRecord *record = nl_state_access(state, NL_ACCESS_USER, name);
    const Nodelink__V1__User *found = NULL, *user = NULL;
    *ret_ambiguous = false;
    if (record != NULL || !nl_is_email_address(name)) {
        return record != NULL ? record->user : NULL;
    }
    while ((user = next(state, user)) != NULL) {
        if (nl_user_names_match(user->name, name)) {
            *ret_ambiguous = found != NULL;
            found = user;
        }
    }
    return *ret_ambiguous ? NULL : found;
}

const Nodelink__V1__User *nl_state_linked_user(const struct nl_state *state,
                                               const Nodelink__V1__Identity *identity) {
    const Nodelink__V1__User *user = identity != NULL ? next(state, NULL) : NULL;
    while (user != NULL && !nl_identities_match(user->identity, identity)) {
        user = next(state, user);
    }
    return user;
}

bool nl_user_accepts(const Nodelink__V1__User *user, const Nodelink__V1__Identity *identity) {
    return user == NULL || user->identity == NULL || nl_identities_match(user->identity, identity);
}

bool nl_state_links_users(const struct nl_state *state) {
    return state->globals.rules >= NL_STATE_RULES_PLANS;
}

bool nl_identity_ok(const Nodelink__V1__Identity *identity) {
    return identity == NULL ||
           (identity->issuer[0] != '\0' && strlen(identity->issuer) <= ISSUER_MAX &&
            identity->subject[0] != '\0' && strlen(identity->subject) <= SUBJECT_MAX);
}

char *nl_stored_user_name(const struct nl_state *state, char *name,
                          char buffer[NL_STATE_USER_NAME_MAX + 1]) {
    bool ambiguous = false;
    const Nodelink__V1__User *user =
        nl_state_links_users(state) ? nl_state_find_user(state, name, &ambiguous) : NULL;
    snprintf(buffer, NL_STATE_USER_NAME_MAX + 1, "%s", user != NULL ? user->name : "");
    return user != NULL || ambiguous ? buffer : name;
}
