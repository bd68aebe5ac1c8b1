// Applies UserSet, RoleSet, UserTokenCreate, UserTokenUse and AccessRemove, which manage users and
// their permissions. Guarantee P14 (access requires a valid credential): the cluster stores only
// the hash of a token.

#include "cluster/state/internal.h"
#include "cluster/state/runs/ownerless.h"
#include "cluster/state/users.h"

// How long an expired token is kept, so that it can be reported as expired.
#define REMEMBERED_MS (7u * (uint64_t)86400000u)

static int finish_access_change(struct nl_apply *a, int rv, uint64_t value) {
    a->state->access_index = a->index;
    return rv == NL_OK ? nl_apply_done(a, NL_OUTCOME_OK, value) : rv;
}

int nl_tokens_drop(struct nl_state *state, nl_token_filter matches) {
    struct nl_table *table = &state->access;
    uint64_t expiry_ms = UINT64_MAX;
    for (uint32_t slot = 1; slot < table->next_slot; slot++) {
        const Nodelink__V1__AccessRecord *record =
            nl_table_get(table, slot) != NULL ? (void *)nl_note_at(table, slot)->message : NULL;
        const Nodelink__V1__UserToken *token = record != NULL ? record->token : NULL;
        if (token != NULL && matches(state, token)) {
            if (nl_table_delete(state, table, slot) != NL_OK) {
                return NL_ENOMEM;
            }
        } else if (token != NULL && token->expires_ms != 0 && token->expires_ms < expiry_ms) {
            expiry_ms = token->expires_ms;
        }
    }
    state->token_expiry_ms = expiry_ms;
    return NL_OK;
}

int nl_user_tokens_drop(struct nl_state *state, const char *user, nl_token_filter matches) {
    struct nl_ref_cursor cursor = nl_refs_find(&state->access.refs, NL_REF_USER, user);
    const Nodelink__V1__AccessRecord *record;
    int rv = NL_OK;
    while (rv == NL_OK && (record = nl_access_next_ref(state, &cursor)) != NULL) {
        if (strcmp(record->token->user, user) == 0 &&
            (matches == NULL || matches(state, record->token))) {
            rv = nl_access_remove(state, NL_ACCESS_TOKEN, record->token->id);
        }
    }
    return rv;
}

static bool is_expired_login(const struct nl_state *state, const Nodelink__V1__UserToken *token) {
    return token->kind != NODELINK__V1__USER_TOKEN__KIND__API && token->expires_ms != 0 &&
           token->expires_ms <= state->clock_ms;
}

int nl_access_make_room(struct nl_state *state, uint32_t n) {
    bool is_full = state->access.count + n > NL_STATE_ACCESS_MAX;
    int rv = is_full && state->token_expiry_ms <= state->clock_ms
                 ? nl_tokens_drop(state, is_expired_login)
                 : NL_OK;
    return rv == NL_OK && state->access.count + n > NL_STATE_ACCESS_MAX ? NL_EFULL : rv;
}

int nl_access_store(struct nl_apply *a, enum nl_access_kind kind, const char *name,
                    const Nodelink__V1__AccessRecord *of, uint64_t value) {
    char id[NL_ACCESS_ID_SIZE];
    Nodelink__V1__AccessRecord record = *of;
    const struct nl_state *state = a->state;
    const Nodelink__V1__AccessRecord *old = nl_state_access(state, kind, name);
    nl_access_id(kind, name, id);
    record.id = id;
    record.created_ms = old != NULL ? old->created_ms : state->clock_ms;
    record.user_id = old != NULL ? old->user_id : of->user_id;
    Nodelink__V1__User user;
    if (kind == NL_ACCESS_USER && old != NULL && old->user->identity != NULL) {
        user = *of->user;
        user.identity = old->user->identity;  // only the UserLink command replaces the identity
        record.user = &user;
    }
    if (!nl_access_ok(state, &record)) {
        return nl_apply_done(a, NL_OUTCOME_INVALID, 0);
    }
    int rv = old == NULL ? nl_access_make_room(a->state, 1) : NL_OK;
    if (rv != NL_OK) {
        return rv == NL_EFULL ? nl_apply_done(a, NL_OUTCOME_LIMIT, 0) : rv;
    }
    return finish_access_change(a, nl_access_put(a->state, &record), value);
}

int nl_apply_user_set(struct nl_apply *a, const Nodelink__V1__UserSet *m) {
    Nodelink__V1__AccessRecord record = NODELINK__V1__ACCESS_RECORD__INIT;
    if (m->user == NULL) {
        return nl_apply_done(a, NL_OUTCOME_INVALID, 0);
    }
    if (m->restore_sso && nl_state_links_users(a->state)) {
        return nl_restore_sso_user(a, m);
    }
    size_t missing = nl_missing_role(a->state, m->user->roles, m->user->n_roles);
    if (missing > 0) {
        return nl_apply_done(a, NL_OUTCOME_NOTHING, missing);
    }
    if (a->command->rules < NL_STATE_RULES_SAFE && nl_user_name_is_extended(m->user->name)) {
        return nl_apply_done(a, NL_OUTCOME_INVALID, 0);
    }
    char buffer[NL_STATE_USER_NAME_MAX + 1];
    Nodelink__V1__User user = *m->user;
    user.name = nl_stored_user_name(a->state, user.name, buffer);
    user.identity = NULL;
    user.sso = false;
    user.n_sso_groups = 0;
    record.user = &user;
    record.user_id = nl_state_is_safe(a->state) ? m->new_user_id : 0;
    return nl_access_store(a, NL_ACCESS_USER, user.name, &record, 0);
}

int nl_apply_role_set(struct nl_apply *a, const Nodelink__V1__RoleSet *m) {
    Nodelink__V1__AccessRecord record = NODELINK__V1__ACCESS_RECORD__INIT;
    if (m->role == NULL) {
        return nl_apply_done(a, NL_OUTCOME_INVALID, 0);
    }
    record.role = m->role;
    return nl_access_store(a, NL_ACCESS_ROLE, m->role->name, &record, 0);
}

// ---- tokens --------------------------------------------------------------------

static bool expired_long_ago(const struct nl_state *state, const Nodelink__V1__UserToken *token) {
    return token->expires_ms != 0 && token->expires_ms + REMEMBERED_MS < state->clock_ms;
}

static int drop_old_tokens(struct nl_state *state) {
    bool may_have_some =
        state->clock_ms > REMEMBERED_MS && state->token_expiry_ms < state->clock_ms - REMEMBERED_MS;
    return may_have_some ? nl_tokens_drop(state, expired_long_ago) : NL_OK;
}

int nl_apply_user_token_create(struct nl_apply *a, const Nodelink__V1__UserTokenCreate *m) {
    Nodelink__V1__AccessRecord record = NODELINK__V1__ACCESS_RECORD__INIT;
    if (m->token == NULL || m->valid_ms > NL_STATE_TOKEN_VALID_MAX_MS) {
        return nl_apply_done(a, NL_OUTCOME_INVALID, 0);
    }
    int rv = drop_old_tokens(a->state);
    if (rv != NL_OK) {
        return rv;
    }
    char buffer[NL_STATE_USER_NAME_MAX + 1];
    Nodelink__V1__UserToken token = *m->token;
    token.user = nl_stored_user_name(a->state, token.user, buffer);
    if (nl_state_access(a->state, NL_ACCESS_USER, token.user) == NULL) {
        return nl_apply_done(a, NL_OUTCOME_NOTHING, 0);
    }
    if (nl_state_access(a->state, NL_ACCESS_TOKEN, m->token->id) != NULL) {
        return nl_apply_done(a, NL_OUTCOME_CONFLICT, 0);
    }
    token.used_ms = 0;
    token.expires_ms = m->valid_ms != 0 ? a->state->clock_ms + m->valid_ms : 0;
    record.token = &token;
    return nl_access_store(a, NL_ACCESS_TOKEN, token.id, &record, token.expires_ms);
}

// Recording a token's use changes no permission, so access_index stays the same and no permissions
// are rechecked.
int nl_apply_user_token_use(struct nl_apply *a, const Nodelink__V1__UserTokenUse *m) {
    const Nodelink__V1__AccessRecord *old = nl_state_access(a->state, NL_ACCESS_TOKEN, m->id);
    if (old == NULL) {
        return nl_apply_done(a, NL_OUTCOME_NOTHING, 0);
    }
    Nodelink__V1__AccessRecord record = *old;
    Nodelink__V1__UserToken token = *old->token;
    token.used_ms = a->state->clock_ms;
    record.token = &token;
    int rv = nl_access_put(a->state, &record);
    return rv == NL_OK ? nl_apply_done(a, NL_OUTCOME_OK, 0) : rv;
}

// ---- removal -------------------------------------------------------------------

// Returns whether a user or a group mapping has the role. *ret_users is the number of those users,
// or 0 if a mapping has it.
static bool is_role_in_use(const struct nl_state *state, const char *role, uint64_t *ret_users) {
    struct nl_ref_cursor cursor = nl_refs_find(&state->access.refs, NL_REF_ROLE, role);
    const Nodelink__V1__AccessRecord *m;
    uint64_t users = 0, mappings = 0;
    while ((m = nl_access_next_ref(state, &cursor)) != NULL) {
        for (size_t i = 0; m->user != NULL && i < m->user->n_roles; i++) {
            users += strcmp(m->user->roles[i], role) == 0;
        }
        for (size_t i = 0; m->mapping != NULL && i < m->mapping->n_roles; i++) {
            mappings += strcmp(m->mapping->roles[i], role) == 0;
        }
    }
    *ret_users = mappings > 0 ? 0 : users;
    return users + mappings > 0;
}

static int stop_runs_of_removed_user(struct nl_apply *a) {
    if (a->batch == NULL || !nl_state_has(a->state, NL_FEATURE_OWNERLESS_BATCHES)) {
        return nl_runs_stop_ownerless(a);
    }
    a->batch->removed_user = true;
    return NL_OK;
}

int nl_apply_access_remove(struct nl_apply *a, const Nodelink__V1__AccessRemove *m) {
    struct nl_state *state = a->state;
    const char *name = m->user[0] != '\0' ? m->user : m->role[0] != '\0' ? m->role : m->token;
    enum nl_access_kind kind = name == m->user   ? NL_ACCESS_USER
                               : name == m->role ? NL_ACCESS_ROLE
                                                 : NL_ACCESS_TOKEN;
    if ((m->user[0] != '\0') + (m->role[0] != '\0') + (m->token[0] != '\0') != 1) {
        return nl_apply_done(a, NL_OUTCOME_INVALID, 0);
    }
    char buffer[NL_STATE_USER_NAME_MAX + 1];
    if (kind == NL_ACCESS_USER) {
        name = nl_stored_user_name(state, m->user, buffer);
    }
    if (nl_state_access(state, kind, name) == NULL) {
        return nl_apply_done(a, NL_OUTCOME_NOTHING, 0);
    }
    uint64_t users = 0;
    if (kind == NL_ACCESS_ROLE && is_role_in_use(state, name, &users)) {
        return nl_apply_done(a, NL_OUTCOME_CONFLICT, users);
    }
    int rv = kind == NL_ACCESS_USER ? nl_user_tokens_drop(state, name, NULL) : NL_OK;
    rv = rv == NL_OK ? nl_access_remove(state, kind, name) : rv;
    if (rv == NL_OK && kind == NL_ACCESS_USER) {
        rv = stop_runs_of_removed_user(a);
    }
    return finish_access_change(a, rv, 0);
}
