// UserInvite, InvitationRedeem, SsoLogin, UserLink, GroupMappingSet: how people obtain tokens, and
// the roles of single sign-on users.

#include "cluster/state/internal.h"
#include "cluster/state/users.h"
#include "common/base/text.h"
#include "common/proto/command_tokens.h"
#include "common/proto/users.h"

typedef Nodelink__V1__AccessRecord Record;
typedef Nodelink__V1__UserToken Token;

#define KIND(name) NODELINK__V1__USER_TOKEN__KIND__##name

enum { SHA256 = 32 };

static bool same_hash(const ProtobufCBinaryData *a, const ProtobufCBinaryData *b) {
    return a->len == SHA256 && b->len == SHA256 && memcmp(a->data, b->data, SHA256) == 0;
}

static bool lifetime_ok(uint64_t ms) {
    return ms > 0 && ms <= NL_STATE_TOKEN_VALID_MAX_MS;
}

static int store_token(struct nl_apply *a, Token *token) {
    Record record = NODELINK__V1__ACCESS_RECORD__INIT;
    record.token = token;
    return nl_access_store(a, NL_ACCESS_TOKEN, token->id, &record, token->expires_ms);
}

// Stores `user`, unless it is NULL, and then the token. Either both are stored or neither.
static int store_with_user(struct nl_apply *a, Nodelink__V1__User *user, uint64_t user_id,
                           Token *token) {
    bool is_new = nl_state_access(a->state, NL_ACCESS_USER, token->user) == NULL;
    if (!nl_token_fields_ok(token)) {
        return nl_apply_done(a, NL_OUTCOME_INVALID, 0);
    }
    int rv = nl_access_make_room(a->state, is_new ? 2 : 1);
    if (rv != NL_OK) {
        return rv == NL_EFULL ? nl_apply_done(a, NL_OUTCOME_LIMIT, 0) : rv;
    }
    if (user != NULL) {
        Record record = NODELINK__V1__ACCESS_RECORD__INIT;
        record.user = user;
        record.user_id = user_id;
        rv = nl_access_store(a, NL_ACCESS_USER, user->name, &record, 0);
        if (rv != NL_OK || a->outcome.code != NL_OUTCOME_OK) {
            return rv;
        }
    }
    return store_token(a, token);
}

// ---- invitations -------------------------------------------------------------

int nl_apply_user_invite(struct nl_apply *a, const Nodelink__V1__UserInvite *m) {
    const struct nl_state *state = a->state;
    if (!nl_state_is_safe(state) || !lifetime_ok(m->valid_ms) ||
        m->token_valid_ms > NL_STATE_TOKEN_VALID_MAX_MS) {
        return nl_apply_done(a, NL_OUTCOME_INVALID, 0);
    }
    char buffer[NL_STATE_USER_NAME_MAX + 1];
    char *name = nl_stored_user_name(state, m->user, buffer);
    size_t missing = nl_missing_role(state, m->roles, m->n_roles);
    if (missing > 0 || (m->n_roles == 0 && nl_state_access(state, NL_ACCESS_USER, name) == NULL)) {
        return nl_apply_done(a, NL_OUTCOME_NOTHING, missing);
    }
    if (nl_state_access(state, NL_ACCESS_TOKEN, m->id) != NULL) {
        return nl_apply_done(a, NL_OUTCOME_CONFLICT, 0);
    }
    Nodelink__V1__User user = NODELINK__V1__USER__INIT;
    user.name = name;
    user.n_roles = m->n_roles;
    user.roles = m->roles;
    Token token = NODELINK__V1__USER_TOKEN__INIT;
    token.kind = KIND(INVITATION);
    token.id = m->id;
    token.user = name;
    token.secret_sha256 = m->secret_sha256;
    token.expires_ms = state->clock_ms + m->valid_ms;
    token.token_valid_ms = m->token_valid_ms;
    return store_with_user(a, m->n_roles > 0 ? &user : NULL, m->new_user_id, &token);
}

enum nl_outcome_code nl_invitation_check(const struct nl_state *state,
                                         const Nodelink__V1__InvitationRedeem *m, uint64_t now_ms) {
    const Record *record = nl_state_access(state, NL_ACCESS_TOKEN, m->id);
    const Token *token = record != NULL ? record->token : NULL;
    if (token != NULL && token->kind == KIND(INVITED)) {
        return same_hash(&token->secret_sha256, &m->token_sha256) ? NL_OUTCOME_EXISTED
                                                                  : NL_OUTCOME_CONFLICT;
    }
    if (token == NULL || token->kind != KIND(INVITATION) ||
        !same_hash(&token->secret_sha256, &m->secret_sha256)) {
        return NL_OUTCOME_BAD_TOKEN;
    }
    return token->expires_ms <= now_ms ? NL_OUTCOME_TOO_LATE : NL_OUTCOME_OK;
}

int nl_apply_invitation_redeem(struct nl_apply *a, const Nodelink__V1__InvitationRedeem *m) {
    const struct nl_state *state = a->state;
    enum nl_outcome_code code = nl_invitation_check(state, m, state->clock_ms);
    if (code != NL_OUTCOME_OK && code != NL_OUTCOME_EXISTED) {
        return nl_apply_done(a, code, 0);
    }
    Token token = *nl_state_access(state, NL_ACCESS_TOKEN, m->id)->token;
    if (code == NL_OUTCOME_EXISTED) {
        return nl_apply_done(a, code, token.expires_ms);
    }
    // The invitation code was sent through chat or mail, so it must not become the user's token.
    if (same_hash(&m->secret_sha256, &m->token_sha256)) {
        return nl_apply_done(a, NL_OUTCOME_INVALID, 0);
    }
    token.kind = KIND(INVITED);
    token.id = m->id;
    token.name = m->token_name;
    token.secret_sha256 = m->token_sha256;
    token.expires_ms = token.token_valid_ms != 0 ? state->clock_ms + token.token_valid_ms : 0;
    token.token_valid_ms = 0;
    return store_token(a, &token);
}

static bool is_invitation(const struct nl_state *state, const Token *token) {
    (void)state;
    return token->kind == KIND(INVITATION);
}

int nl_invitations_drop(struct nl_state *state) {
    return nl_tokens_drop(state, is_invitation);
}

// ---- roles from groups -------------------------------------------------------

// A single sign-on user with storage for its group and role lists. The strings are borrowed.
struct member {
    Nodelink__V1__User user;
    char *groups[NL_STATE_USER_GROUPS_MAX];
    char *roles[NL_STATE_USER_ROLES_MAX];
};

static const Nodelink__V1__GroupMapping *find_group_mapping(
    const struct nl_state *state, const char *group, const Nodelink__V1__GroupMapping *change) {
    if (change != NULL && strcmp(change->group, group) == 0) {
        return change->n_roles > 0 ? change : NULL;
    }
    const Record *record = nl_state_access(state, NL_ACCESS_MAPPING, group);
    return record != NULL ? record->mapping : NULL;
}

// Computes the roles of user `of` from its groups, and omits groups without a mapping. `change` (or
// NULL) is a mapping that is about to be stored. Returns false if there are too many groups or
// roles.
static bool map_groups_to_roles(const struct nl_state *state, const Nodelink__V1__User *of,
                                const Nodelink__V1__GroupMapping *change, struct member *ret) {
    Nodelink__V1__User *user = &ret->user;
    nodelink__v1__user__init(user);
    user->name = of->name;
    user->sso = true;
    user->identity = of->identity;
    user->sso_groups = ret->groups;
    user->roles = ret->roles;
    for (size_t i = 0; i < of->n_sso_groups; i++) {
        const Nodelink__V1__GroupMapping *mapping =
            find_group_mapping(state, of->sso_groups[i], change);
        if (mapping == NULL) {
            continue;
        }
        if (user->n_sso_groups == NL_STATE_USER_GROUPS_MAX) {
            return false;
        }
        ret->groups[user->n_sso_groups++] = of->sso_groups[i];
        for (size_t j = 0; j < mapping->n_roles; j++) {
            if (nl_text_is_among(mapping->roles[j], ret->roles, user->n_roles)) {
                continue;
            }
            if (user->n_roles == NL_STATE_USER_ROLES_MAX) {
                return false;
            }
            ret->roles[user->n_roles++] = mapping->roles[j];
        }
    }
    return true;
}

static int replace_user(struct nl_state *state, const Record *old, Nodelink__V1__User *user) {
    Record record = *old;
    record.user = user;
    return nl_access_put(state, &record);
}

static bool token_user_has_no_role(const struct nl_state *state, const Token *token) {
    return nl_state_access(state, NL_ACCESS_USER, token->user)->user->n_roles == 0;
}

static int drop_roleless_tokens(struct nl_state *state) {
    int rv = state->has_roleless_tokens ? nl_tokens_drop(state, token_user_has_no_role) : NL_OK;
    state->has_roleless_tokens = rv != NL_OK;
    return rv;
}

// Replaces a single sign-on user. A user without roles loses its tokens.
static int replace_member(struct nl_state *state, const Record *old, Nodelink__V1__User *user) {
    bool of_others = state->has_roleless_tokens;
    int rv = user->n_roles == 0 ? nl_user_tokens_drop(state, old->user->name, NULL) : NL_OK;
    rv = rv == NL_OK ? replace_user(state, old, user) : rv;
    state->has_roleless_tokens = of_others;
    return rv;
}

static bool is_group_member(const Record *record, const char *group) {
    return nl_text_is_among(group, record->user->sso_groups, record->user->n_sso_groups);
}

static bool group_members_fit_limits(const struct nl_state *state,
                                     const Nodelink__V1__GroupMapping *change) {
    struct nl_ref_cursor cursor = nl_refs_find(&state->access.refs, NL_REF_GROUP, change->group);
    struct member member;
    const Record *record;
    while ((record = nl_access_next_ref(state, &cursor)) != NULL) {
        if (is_group_member(record, change->group) &&
            !map_groups_to_roles(state, record->user, change, &member)) {
            return false;
        }
    }
    return true;
}

static int update_group_member_roles(struct nl_state *state, const char *group) {
    struct nl_ref_cursor cursor = nl_refs_find(&state->access.refs, NL_REF_GROUP, group);
    struct member member;
    const Record *old;
    int rv = NL_OK;
    while (rv == NL_OK && (old = nl_access_next_ref(state, &cursor)) != NULL) {
        if (is_group_member(old, group) && map_groups_to_roles(state, old->user, NULL, &member)) {
            rv = replace_member(state, old, &member.user);
        }
    }
    return rv == NL_OK ? drop_roleless_tokens(state) : rv;
}

static int remove_mapping(struct nl_apply *a, const char *group) {
    if (nl_state_access(a->state, NL_ACCESS_MAPPING, group) == NULL) {
        return nl_apply_done(a, NL_OUTCOME_NOTHING, 0);
    }
    a->state->access_index = a->index;
    int rv = nl_access_remove(a->state, NL_ACCESS_MAPPING, group);
    return rv == NL_OK ? nl_apply_done(a, NL_OUTCOME_OK, 0) : rv;
}

int nl_apply_group_mapping_set(struct nl_apply *a, const Nodelink__V1__GroupMappingSet *m) {
    Record record = NODELINK__V1__ACCESS_RECORD__INIT;
    const Nodelink__V1__GroupMapping *mapping = m->mapping;
    if (!nl_state_is_safe(a->state) || mapping == NULL ||
        mapping->n_roles > NL_STATE_USER_ROLES_MAX) {
        return nl_apply_done(a, NL_OUTCOME_INVALID, 0);
    }
    size_t missing = nl_missing_role(a->state, mapping->roles, mapping->n_roles);
    if (missing > 0) {
        return nl_apply_done(a, NL_OUTCOME_NOTHING, missing);
    }
    if (!group_members_fit_limits(a->state, mapping)) {
        return nl_apply_done(a, NL_OUTCOME_CONFLICT, 0);
    }
    record.mapping = m->mapping;
    int rv = mapping->n_roles > 0
                 ? nl_access_store(a, NL_ACCESS_MAPPING, mapping->group, &record, 0)
                 : remove_mapping(a, mapping->group);
    bool changed = rv == NL_OK && a->outcome.code == NL_OUTCOME_OK;
    return changed ? update_group_member_roles(a->state, mapping->group) : rv;
}

// ---- single sign-on ----------------------------------------------------------

static bool is_command_token(const struct nl_state *state, const Token *token) {
    return state->globals.rules >= NL_COMMAND_TOKENS_RULES && nl_name_issuer_len(token->user) > 0 &&
           (strcmp(token->name, NL_COMMAND_TOKEN_NAME) == 0 ||
            strcmp(token->name, NL_LONG_COMMAND_TOKEN_NAME) == 0);
}

static bool expires_before(const Token *a, const Token *b) {
    return a->expires_ms != b->expires_ms ? a->expires_ms < b->expires_ms
                                          : strcmp(a->id, b->id) < 0;
}

// If the user has too many single sign-on tokens, removes the one that expires first, but never
// `newest`. This keeps a user from filling the table by logging in repeatedly. Logins and the
// commands of CI jobs have separate limits.
static int limit_sso_tokens(struct nl_state *state, const Token *newest) {
    struct nl_ref_cursor cursor = nl_refs_find(&state->access.refs, NL_REF_USER, newest->user);
    const Record *record;
    const Token *first = NULL;
    bool is_command = is_command_token(state, newest);
    size_t others = 0, max = is_command ? NL_COMMAND_TOKENS_MAX : NL_STATE_SSO_TOKENS_MAX;
    while ((record = nl_access_next_ref(state, &cursor)) != NULL) {
        const Token *token = record->token;
        if (token->kind == KIND(SSO) && strcmp(token->user, newest->user) == 0 &&
            strcmp(token->id, newest->id) != 0 && is_command_token(state, token) == is_command) {
            first = first == NULL || expires_before(token, first) ? token : first;
            others++;
        }
    }
    return others >= max ? nl_access_remove(state, NL_ACCESS_TOKEN, first->id) : NL_OK;
}

static bool is_expired_session(const struct nl_state *state, const Token *token) {
    return token->kind == KIND(SSO) && token->expires_ms <= state->clock_ms;
}

// Refuses the login of a user who has left all mapped groups. The user's record stays, so that the
// user still owns its work after regaining access.
static int deny_login(struct nl_apply *a, const Record *old, Nodelink__V1__User *user) {
    int rv = NL_OK;
    if (old != NULL) {
        a->state->access_index = a->index;
        user->identity = old->user->identity;  // a refused login must not link an identity
        rv = replace_member(a->state, old, user);
        rv = rv == NL_OK ? drop_roleless_tokens(a->state) : rv;
    }
    return rv == NL_OK ? nl_apply_done(a, NL_OUTCOME_DENIED, 0) : rv;
}

static int answer_repeated_login(struct nl_apply *a, const Nodelink__V1__SsoLogin *m,
                                 const Token *token) {
    bool same = token->kind == KIND(SSO) && same_hash(&token->secret_sha256, &m->token_sha256);
    return same ? nl_apply_done(a, NL_OUTCOME_EXISTED, token->expires_ms)
                : nl_apply_done(a, NL_OUTCOME_CONFLICT, 0);
}

// Checks that the identity still belongs to this user. The node chose the user before it proposed
// the login, and another command may have been applied in between.
static bool identity_matches_user(const struct nl_state *state, char *name, const Record *old,
                                  const Nodelink__V1__Identity *identity) {
    char buffer[NL_STATE_USER_NAME_MAX + 1];
    const Nodelink__V1__User *user = old != NULL ? old->user : NULL;
    const Nodelink__V1__User *linked = nl_state_linked_user(state, identity);
    return nl_user_accepts(user, identity) && (linked == NULL || linked == user) &&
           strcmp(nl_stored_user_name(state, name, buffer), name) == 0;
}

int nl_apply_sso_login(struct nl_apply *a, const Nodelink__V1__SsoLogin *m) {
    struct nl_state *state = a->state;
    if (!nl_state_is_safe(state) || !lifetime_ok(m->valid_ms)) {
        return nl_apply_done(a, NL_OUTCOME_INVALID, 0);
    }
    const Record *issued = nl_state_access(state, NL_ACCESS_TOKEN, m->id);
    if (issued != NULL) {
        return answer_repeated_login(a, m, issued->token);
    }
    const Record *old = nl_state_access(state, NL_ACCESS_USER, m->user);
    Nodelink__V1__Identity *identity = nl_state_links_users(state) ? m->identity : NULL;
    if (!identity_matches_user(state, m->user, old, identity)) {
        return nl_apply_done(a, NL_OUTCOME_BAD_TOKEN, 0);
    }
    // A user that an administrator added keeps its own roles.
    bool follows_groups = old == NULL || old->user->sso;
    const Nodelink__V1__User claimed = {
        .name = m->user, .n_sso_groups = m->n_groups, .sso_groups = m->groups};
    struct member member;
    if (follows_groups && !map_groups_to_roles(state, &claimed, NULL, &member)) {
        return nl_apply_done(a, NL_OUTCOME_LIMIT, 1);
    }
    if (follows_groups && member.user.n_roles == 0) {
        return deny_login(a, old, &member.user);
    }
    Token token = NODELINK__V1__USER_TOKEN__INIT;
    token.kind = KIND(SSO);
    token.id = m->id;
    token.user = m->user;
    token.name = m->token_name;
    token.secret_sha256 = m->token_sha256;
    token.expires_ms = state->clock_ms + m->valid_ms;
    Nodelink__V1__User user = follows_groups ? member.user : *old->user;
    bool changes = follows_groups || (user.identity == NULL && identity != NULL);
    user.identity = identity;
    int rv = nl_user_tokens_drop(state, m->user, is_expired_session);
    rv = rv == NL_OK ? store_with_user(a, changes ? &user : NULL, m->new_user_id, &token) : rv;
    return rv == NL_OK && a->outcome.code == NL_OUTCOME_OK ? limit_sso_tokens(state, &token) : rv;
}

// Restores a single sign-on user without a token. The user's next login replaces its groups.
int nl_restore_sso_user(struct nl_apply *a, const Nodelink__V1__UserSet *m) {
    char buffer[NL_STATE_USER_NAME_MAX + 1];
    char *name = nl_stored_user_name(a->state, m->user->name, buffer);
    const Record *old = nl_state_access(a->state, NL_ACCESS_USER, name);
    Record record = NODELINK__V1__ACCESS_RECORD__INIT;
    struct member member;
    if (!identity_matches_user(a->state, name, old, m->user->identity)) {
        return nl_apply_done(a, NL_OUTCOME_CONFLICT, 0);
    }
    if (old != NULL) {
        return nl_apply_done(a, NL_OUTCOME_OK, 0);
    }
    if (!map_groups_to_roles(a->state, m->user, NULL, &member)) {
        return nl_apply_done(a, NL_OUTCOME_INVALID, 0);
    }
    member.user.name = name;
    record.user = &member.user;
    record.user_id = m->new_user_id;
    return nl_access_store(a, NL_ACCESS_USER, name, &record, 0);
}

static bool is_sso_token(const struct nl_state *state, const Token *token) {
    (void)state;
    return token->kind == KIND(SSO);
}

int nl_apply_user_link(struct nl_apply *a, const Nodelink__V1__UserLink *m) {
    struct nl_state *state = a->state;
    char buffer[NL_STATE_USER_NAME_MAX + 1];
    if (!nl_state_links_users(state) || !nl_identity_ok(m->identity)) {
        return nl_apply_done(a, NL_OUTCOME_INVALID, 0);
    }
    const char *name = nl_stored_user_name(state, m->user, buffer);
    const Record *old = nl_state_access(state, NL_ACCESS_USER, name);
    if (old == NULL) {
        return nl_apply_done(a, NL_OUTCOME_NOTHING, 0);
    }
    const Nodelink__V1__User *linked = nl_state_linked_user(state, m->identity);
    if (linked != NULL) {
        return nl_apply_done(a, linked == old->user ? NL_OUTCOME_OK : NL_OUTCOME_CONFLICT, 0);
    }
    Nodelink__V1__User user = *old->user;
    user.identity = m->identity;
    state->access_index = a->index;
    int rv = replace_user(state, old, &user);
    rv = rv == NL_OK ? nl_user_tokens_drop(state, name, is_sso_token) : rv;
    return rv == NL_OK ? nl_apply_done(a, NL_OUTCOME_OK, 0) : rv;
}
