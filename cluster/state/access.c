// Users, roles, tokens and group mappings, which share one table.

#include "cluster/state/internal.h"
#include "cluster/state/rights.h"
#include "cluster/state/users.h"
#include "common/proto/labels.h"
#include "common/proto/streams.h"
#include "common/proto/users.h"

enum { SHA256 = 32, LABELS_MAX = 16, ROLE_BYTES_MAX = 4096 };

static const Nodelink__V1__AccessRecord *record_at_slot(const struct nl_state *state,
                                                        uint32_t slot) {
    return slot == NL_SLOT_NONE
               ? NULL
               : (const Nodelink__V1__AccessRecord *)nl_note_at(&state->access, slot)->message;
}

// ---- built-in roles ----------------------------------------------------------

enum { VIEWS = 2, OPERATES = 9, ALL = 10 };

#define ROLE(title, count)                                                                         \
    {                                                                                              \
        .base = PROTOBUF_C_MESSAGE_INIT(&nodelink__v1__role__descriptor), .name = (char *)(title), \
        .n_verbs = (count), .verbs = (char **)(uintptr_t)NL_PERMISSIONS                            \
    }
static const Nodelink__V1__Role BUILT_IN[] = {ROLE("viewer", VIEWS), ROLE("operator", OPERATES),
                                              ROLE("admin", ALL)};

const Nodelink__V1__Role *nl_role_built_in(size_t n) {
    return n < sizeof BUILT_IN / sizeof BUILT_IN[0] ? &BUILT_IN[n] : NULL;
}

const char *nl_role_verb(size_t n) {
    return n < ALL ? NL_PERMISSIONS[n] : NULL;
}

static const Nodelink__V1__Role *find_built_in_role(const char *name) {
    const Nodelink__V1__Role *role;
    for (size_t i = 0; (role = nl_role_built_in(i)) != NULL; i++) {
        if (strcmp(role->name, name) == 0) {
            return role;
        }
    }
    return NULL;
}

// ---- validation --------------------------------------------------------------

static bool name_ok(const char *name) {
    size_t n = strspn(name, "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789._:@-");
    return n > 0 && n <= NL_STATE_ACCESS_NAME_MAX && name[n] == '\0' && name[0] != '-' &&
           name[0] != '.';
}

// Identity providers choose user names, so any printable ASCII is valid except spaces, '"' and '\'.
static bool user_name_ok(const char *name) {
    size_t n = 0;
    while (name[n] > ' ' && name[n] <= '~' && name[n] != '"' && name[n] != '\\') {
        n++;
    }
    return n > 0 && n <= NL_STATE_USER_NAME_MAX && name[n] == '\0';
}

bool nl_user_name_is_extended(const char *name) {
    return user_name_ok(name) && !name_ok(name);
}

// Verbs must be unique and in the order of NL_PERMISSIONS, so that equal roles have equal
// encodings.
static bool verbs_ok(const Nodelink__V1__Role *role) {
    size_t at = 0;
    for (size_t i = 0; i < role->n_verbs; i++, at++) {
        while (at < ALL && strcmp(NL_PERMISSIONS[at], role->verbs[i]) != 0) {
            at++;
        }
        if (at == ALL) {
            return false;
        }
    }
    return role->n_verbs > 0;
}

static bool has_verb_at_or_after(const Nodelink__V1__Role *role, const char *first) {
    const char *last = role->verbs[role->n_verbs - 1];
    size_t at = 0;
    while (strcmp(NL_PERMISSIONS[at], last) != 0 && strcmp(NL_PERMISSIONS[at], first) != 0) {
        at++;
    }
    return strcmp(NL_PERMISSIONS[at], first) == 0;
}

static bool jobs_ok(const Nodelink__V1__Role *role) {
    for (size_t i = 0; i < role->n_jobs; i++) {
        if (!name_ok(role->jobs[i])) {
            return false;
        }
    }
    return true;
}

static bool host_users_ok(const Nodelink__V1__Role *role) {
    for (size_t i = 0; i < role->n_host_users; i++) {
        if (role->host_users[i][0] == '\0') {
            return false;
        }
    }
    return true;
}

static bool role_forwards(const Nodelink__V1__Role *role) {
    for (size_t i = 0; i < role->n_verbs; i++) {
        if (strcmp(role->verbs[i], "forward") == 0) {
            return true;
        }
    }
    return false;
}

static bool forward_targets_ok(const Nodelink__V1__Role *role) {
    for (size_t i = 0; i < role->n_forward_targets; i++) {
        if (!nl_forward_pattern_ok(role->forward_targets[i])) {
            return false;
        }
    }
    return role->n_forward_targets == 0 || role_forwards(role);
}

// `admin` can grant any permission, so it cannot be restricted. A role for an exact command or job
// cannot include shell, file or container access, which would bypass the restriction.
static bool role_ok(const Nodelink__V1__Role *role) {
    bool exact = role->n_argv > 0 || role->n_jobs > 0;
    bool limited =
        role->n_labels > 0 || role->n_host_users > 0 || role->n_forward_targets > 0 || exact;
    return name_ok(role->name) && find_built_in_role(role->name) == NULL && verbs_ok(role) &&
           nl_labels_ok(role->labels, role->n_labels, LABELS_MAX) && host_users_ok(role) &&
           (!limited || !has_verb_at_or_after(role, "admin")) &&
           (role->n_argv == 0 || role->argv[0][0] != '\0') && jobs_ok(role) &&
           forward_targets_ok(role) && (!exact || !has_verb_at_or_after(role, "shell")) &&
           protobuf_c_message_get_packed_size(&role->base) <= ROLE_BYTES_MAX;
}

size_t nl_missing_role(const struct nl_state *state, char *const *roles, size_t n) {
    for (size_t i = 0; i < n; i++) {
        if (nl_state_role(state, roles[i]) == NULL) {
            return i + 1;
        }
    }
    return 0;
}

static bool roles_ok(const struct nl_state *state, char *const *roles, size_t n) {
    if (n > NL_STATE_USER_ROLES_MAX) {
        return false;
    }
    for (size_t i = 0; i < n; i++) {
        for (size_t j = 0; j < i; j++) {
            if (strcmp(roles[i], roles[j]) == 0) {
                return false;
            }
        }
    }
    return nl_missing_role(state, roles, n) == 0;
}

static bool user_ok(const struct nl_state *state, const Nodelink__V1__User *user) {
    bool groups_ok = user->sso ? user->n_sso_groups <= NL_STATE_USER_GROUPS_MAX
                               : user->n_sso_groups == 0 && user->n_roles > 0;
    return user_name_ok(user->name) && groups_ok && nl_identity_ok(user->identity) &&
           roles_ok(state, user->roles, user->n_roles);
}

// Identity providers choose the names of groups, so any text without control characters is valid.
static bool mapping_ok(const struct nl_state *state, const Nodelink__V1__GroupMapping *mapping) {
    size_t n = 0;
    while ((unsigned char)mapping->group[n] >= ' ' && mapping->group[n] != '\x7f') {
        n++;
    }
    return n > 0 && n <= NL_STATE_USER_NAME_MAX && mapping->group[n] == '\0' &&
           mapping->n_roles > 0 && roles_ok(state, mapping->roles, mapping->n_roles);
}

bool nl_token_fields_ok(const Nodelink__V1__UserToken *token) {
    return name_ok(token->id) && (token->name[0] == '\0' || name_ok(token->name)) &&
           token->secret_sha256.len == SHA256;
}

static bool token_ok(const struct nl_state *state, const Nodelink__V1__UserToken *token) {
    return nl_token_fields_ok(token) && nl_state_access(state, NL_ACCESS_USER, token->user) != NULL;
}

bool nl_access_ok(const struct nl_state *state, const Nodelink__V1__AccessRecord *m) {
    char id[NL_ACCESS_ID_SIZE] = "";
    if ((m->user != NULL) + (m->role != NULL) + (m->token != NULL) + (m->mapping != NULL) != 1) {
        return false;
    }
    if (m->user != NULL && user_ok(state, m->user)) {
        nl_access_id(NL_ACCESS_USER, m->user->name, id);
    } else if (m->role != NULL && role_ok(m->role)) {
        nl_access_id(NL_ACCESS_ROLE, m->role->name, id);
    } else if (m->token != NULL && token_ok(state, m->token)) {
        nl_access_id(NL_ACCESS_TOKEN, m->token->id, id);
    } else if (m->mapping != NULL && mapping_ok(state, m->mapping)) {
        nl_access_id(NL_ACCESS_MAPPING, m->mapping->group, id);
    }
    return id[0] != '\0' && strcmp(id, m->id) == 0;
}

// ---- records -----------------------------------------------------------------

void nl_access_id(enum nl_access_kind kind, const char *name, char out[NL_ACCESS_ID_SIZE]) {
    size_t len = strnlen(name, NL_STATE_USER_NAME_MAX);
    out[0] = (char)kind;
    out[1] = ':';
    memcpy(out + 2, name, len);
    out[2 + len] = '\0';
}

const char *nl_access_name(const Nodelink__V1__AccessRecord *record) {
    return record->id + strlen("u:");
}

bool nl_access_record_ok(const struct nl_state *state, const void *record) {
    const Nodelink__V1__AccessRecord *m = record;
    return m->created_ms != 0 && m->created_ms <= nl_state_peak_ms(state) && nl_access_ok(state, m);
}

int nl_access_put(struct nl_state *state, const Nodelink__V1__AccessRecord *message) {
    return nl_note_put(state, &state->access, &message->base, 0);
}

static int add_refs(struct nl_state *state, uint32_t slot, enum nl_ref_kind kind,
                    char *const *names, size_t n) {
    int rv = NL_OK;
    for (size_t i = 0; rv == NL_OK && i < n; i++) {
        rv = nl_refs_add(&state->access.refs, slot, kind, names[i]);
    }
    return rv;
}

static int add_user_refs(struct nl_state *state, uint32_t slot, const Nodelink__V1__User *user) {
    state->has_roleless_tokens |= user->n_roles == 0;
    int rv = add_refs(state, slot, NL_REF_ROLE, user->roles, user->n_roles);
    if (rv == NL_OK && user->identity != NULL) {
        rv = add_refs(state, slot, NL_REF_SUBJECT, &user->identity->subject, 1);
    }
    return rv == NL_OK ? add_refs(state, slot, NL_REF_GROUP, user->sso_groups, user->n_sso_groups)
                       : rv;
}

static int add_token_refs(struct nl_state *state, uint32_t slot,
                          const Nodelink__V1__UserToken *token) {
    const Nodelink__V1__AccessRecord *of = nl_state_access(state, NL_ACCESS_USER, token->user);
    // If the user is missing, a snapshot is being loaded, and add_user_refs follows.
    state->has_roleless_tokens |= of != NULL && of->user != NULL && of->user->n_roles == 0;
    if (token->expires_ms != 0 && token->expires_ms < state->token_expiry_ms) {
        state->token_expiry_ms = token->expires_ms;
    }
    return add_refs(state, slot, NL_REF_USER, &token->user, 1);
}

int nl_access_add_refs(struct nl_state *state, uint32_t slot) {
    const Nodelink__V1__AccessRecord *m = record_at_slot(state, slot);
    if (m->user != NULL) {
        return add_user_refs(state, slot, m->user);
    }
    if (m->mapping != NULL) {
        return add_refs(state, slot, NL_REF_ROLE, m->mapping->roles, m->mapping->n_roles);
    }
    return m->token != NULL ? add_token_refs(state, slot, m->token) : NL_OK;
}

const Nodelink__V1__AccessRecord *nl_access_next_ref(const struct nl_state *state,
                                                     struct nl_ref_cursor *cursor) {
    return record_at_slot(state, nl_refs_next(cursor));
}

int nl_access_remove(struct nl_state *state, enum nl_access_kind kind, const char *name) {
    char id[NL_ACCESS_ID_SIZE];
    nl_access_id(kind, name, id);
    return nl_table_delete(state, &state->access, nl_table_find(&state->access, id));
}

// ---- queries -----------------------------------------------------------------

const Nodelink__V1__AccessRecord *nl_state_access(const struct nl_state *state,
                                                  enum nl_access_kind kind, const char *name) {
    char id[NL_ACCESS_ID_SIZE];
    if (strlen(name) > NL_STATE_USER_NAME_MAX) {
        return NULL;
    }
    nl_access_id(kind, name, id);
    return record_at_slot(state, nl_table_find(&state->access, id));
}

const Nodelink__V1__AccessRecord *nl_state_access_next(const struct nl_state *state,
                                                       enum nl_access_kind kind,
                                                       const char *after) {
    char id[NL_ACCESS_ID_SIZE];
    const struct nl_table *table = &state->access;
    nl_access_id(kind, after != NULL ? after : "", id);
    const Nodelink__V1__AccessRecord *found =
        record_at_slot(state, nl_table_after(table, NL_ORDER_ALL, table->root, id));
    return found != NULL && found->id[0] == (char)kind ? found : NULL;
}

uint64_t nl_state_access_index(const struct nl_state *state) {
    return state->access_index;
}

const Nodelink__V1__Role *nl_state_role(const struct nl_state *state, const char *name) {
    const Nodelink__V1__Role *built_in = find_built_in_role(name);
    const Nodelink__V1__AccessRecord *own =
        built_in == NULL ? nl_state_access(state, NL_ACCESS_ROLE, name) : NULL;
    return own != NULL ? own->role : built_in;
}
