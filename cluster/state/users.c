#include "cluster/state/users.h"

#include <stdio.h>

#include "cluster/state/internal.h"

enum { ISSUER_MAX = 2048, SUBJECT_MAX = 255 };

struct spellings {
    const struct nl_state *state;
    char name[NL_STATE_USER_NAME_MAX + 1];
    const Nodelink__V1__User *found;
    size_t n;
};

// Whether a user's name starts with the first `len` bytes of s->name, and is longer.
static bool is_user_name_prefix(struct spellings *s, size_t len) {
    char saved = s->name[len];
    s->name[len] = '\0';
    const Nodelink__V1__AccessRecord *record =
        nl_state_access_next(s->state, NL_ACCESS_USER, s->name);
    s->name[len] = saved;
    return record != NULL && strncmp(record->user->name, s->name, len) == 0;
}

// Tries both cases of each letter from `at` on, as long as some user's name starts that way. This
// avoids a scan of all users for each user that one command adds.
// NOLINTNEXTLINE(misc-no-recursion): the depth is at most the length of a name
static void find_case_variants(struct spellings *s, size_t at) {
    while (s->name[at] != '\0' && ((s->name[at] | 0x20) < 'a' || (s->name[at] | 0x20) > 'z')) {
        at++;
    }
    if (s->name[at] == '\0') {
        const Nodelink__V1__AccessRecord *record =
            nl_state_access(s->state, NL_ACCESS_USER, s->name);
        s->found = record != NULL ? record->user : s->found;
        s->n += record != NULL;
        return;
    }
    for (int i = 0; i < 2; i++) {
        s->name[at] ^= 0x20;
        if (s->name[at + 1] == '\0' || is_user_name_prefix(s, at + 1)) {
            find_case_variants(s, at + 1);
        }
    }
}

const Nodelink__V1__User *nl_state_find_user(const struct nl_state *state, const char *name,
                                             bool *ret_ambiguous) {
    const Nodelink__V1__AccessRecord *record = nl_state_access(state, NL_ACCESS_USER, name);
    struct spellings s = {.state = state};
    *ret_ambiguous = false;
    if (record != NULL || !nl_is_email_address(name) || strlen(name) >= sizeof s.name) {
        return record != NULL ? record->user : NULL;
    }
    snprintf(s.name, sizeof s.name, "%s", name);
    find_case_variants(&s, 0);
    *ret_ambiguous = s.n > 1;
    return *ret_ambiguous ? NULL : s.found;
}

const Nodelink__V1__User *nl_state_linked_user(const struct nl_state *state,
                                               const Nodelink__V1__Identity *identity) {
    if (identity == NULL) {
        return NULL;
    }
    struct nl_ref_cursor cursor =
        nl_refs_find(&state->access.refs, NL_REF_SUBJECT, identity->subject);
    const Nodelink__V1__AccessRecord *record;
    const Nodelink__V1__User *user = NULL;
    while ((record = nl_access_next_ref(state, &cursor)) != NULL) {
        if (nl_identities_match(record->user->identity, identity) &&
            (user == NULL || strcmp(record->user->name, user->name) < 0)) {
            user = record->user;
        }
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
