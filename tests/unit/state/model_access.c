// Implements users, roles and tokens in the reference model of the state machine.

#include <assert.h>
#include <stdio.h>
#include <string.h>

#include "tests/unit/state/model.h"

typedef Nodelink__V1__AccessRecord Record;

static const char *const VERBS[] = {"view", "output", "run",    "cancel", "shell",
                                    "put",  "get",    "docker", "admin"};
enum { CANCEL = 3, ADMIN = 8, VERBS_N = 9 };

struct model_access *model_access(struct model *model, char kind, const char *name) {
    for (int i = 0; i < MODEL_ACCESS; i++) {
        struct model_access *a = &model->access[i];
        if (a->kind == kind && strcmp(a->name, name) == 0) {
            return a;
        }
    }
    return NULL;
}

static bool role_exists(struct model *model, const char *name) {
    return strcmp(name, "viewer") == 0 || strcmp(name, "operator") == 0 ||
           strcmp(name, "admin") == 0 || model_access(model, 'r', name) != NULL;
}

static struct nl_outcome put(struct model *model, char kind, const char *name, const Record *of,
                             uint64_t value) {
    Record record = *of;
    char id[MODEL_TEXT];
    struct model_access *a = model_access(model, kind, name);
    for (int i = 0; a == NULL; i++) {
        assert(i < MODEL_ACCESS);
        if (model->access[i].kind == 0) {
            a = &model->access[i];
            a->kind = kind;
            a->created_ms = model->clock_ms;
            snprintf(a->name, sizeof a->name, "%s", name);
        }
    }
    snprintf(id, sizeof id, "%c:%s", kind, name);
    record.id = id;
    record.created_ms = a->created_ms;
    a->len = nodelink__v1__access_record__get_packed_size(&record);
    assert(a->len <= sizeof a->record);
    nodelink__v1__access_record__pack(&record, a->record);
    return (struct nl_outcome){NL_OUTCOME_OK, value};
}

static struct nl_outcome refuse(enum nl_outcome_code code, uint64_t value) {
    return (struct nl_outcome){code, value};
}

static struct nl_outcome user_set(struct model *model, Nodelink__V1__User *user) {
    Record record = NODELINK__V1__ACCESS_RECORD__INIT;
    for (size_t i = 0; i < user->n_roles; i++) {
        if (!role_exists(model, user->roles[i])) {
            return refuse(NL_OUTCOME_NOTHING, i + 1);
        }
    }
    bool twice = user->n_roles == 2 && strcmp(user->roles[0], user->roles[1]) == 0;
    if (user->name[0] == '\0' || user->n_roles == 0 || twice) {
        return refuse(NL_OUTCOME_INVALID, 0);
    }
    record.user = user;
    return put(model, 'u', user->name, &record, 0);
}

static int verb_number(const char *verb) {
    int n = 0;
    while (n < VERBS_N && strcmp(VERBS[n], verb) != 0) {
        n++;
    }
    return n;
}

static struct nl_outcome role_set(struct model *model, Nodelink__V1__Role *role) {
    Record record = NODELINK__V1__ACCESS_RECORD__INIT;
    int last = -1;
    bool ok = role->n_verbs > 0 && strncmp(role->name, "role-", 5) == 0;
    for (size_t i = 0; i < role->n_verbs; i++) {
        int n = verb_number(role->verbs[i]);
        ok = ok && n > last && n < VERBS_N;
        last = n;
    }
    ok = ok && (last < ADMIN || (role->n_labels == 0 && role->n_argv == 0));
    ok = ok && (last <= CANCEL || role->n_argv == 0);
    if (!ok) {
        return refuse(NL_OUTCOME_INVALID, 0);
    }
    record.role = role;
    return put(model, 'r', role->name, &record, 0);
}

static struct nl_outcome token_create(struct model *model, Nodelink__V1__UserToken token,
                                      uint64_t valid_ms) {
    Record record = NODELINK__V1__ACCESS_RECORD__INIT;
    if (model_access(model, 'u', token.user) == NULL) {
        return refuse(NL_OUTCOME_NOTHING, 0);
    }
    if (model_access(model, 't', token.id) != NULL) {
        return refuse(NL_OUTCOME_CONFLICT, 0);
    }
    if (token.secret_sha256.len != 32) {
        return refuse(NL_OUTCOME_INVALID, 0);
    }
    token.expires_ms = valid_ms == 0 ? 0 : model->clock_ms + valid_ms;
    record.token = &token;
    return put(model, 't', token.id, &record, token.expires_ms);
}

static struct nl_outcome token_use(struct model *model, const char *id) {
    const struct model_access *a = model_access(model, 't', id);
    if (a == NULL) {
        return refuse(NL_OUTCOME_NOTHING, 0);
    }
    Record *record = nodelink__v1__access_record__unpack(NULL, a->len, a->record);
    assert(record != NULL);
    record->token->used_ms = model->clock_ms;
    // put() replaces the record's ID, so save the original pointer to free it later.
    char *own = record->id;
    Record copy = *record;
    struct nl_outcome outcome = put(model, 't', id, &copy, 0);
    record->id = own;
    nodelink__v1__access_record__free_unpacked(record, NULL);
    return outcome;
}

// Counts the records of this kind that contain `text`, and deletes them if `remove` is set.
static uint64_t count(struct model *model, char kind, const char *text, bool remove) {
    uint64_t n = 0;
    for (int i = 0; i < MODEL_ACCESS; i++) {
        struct model_access *a = &model->access[i];
        if (a->kind == kind && memmem(a->record, a->len, text, strlen(text)) != NULL) {
            memset(a, 0, remove ? sizeof *a : 0);
            n++;
        }
    }
    return n;
}

static struct nl_outcome access_remove(struct model *model, const Nodelink__V1__AccessRemove *m) {
    int named = (m->user[0] != '\0') + (m->role[0] != '\0') + (m->token[0] != '\0');
    char kind = (char)(m->user[0] != '\0' ? 'u' : m->role[0] != '\0' ? 'r' : 't');
    const char *name = kind == 'u' ? m->user : kind == 'r' ? m->role : m->token;
    struct model_access *a = model_access(model, kind, name);
    if (named != 1 || a == NULL) {
        return refuse(named != 1 ? NL_OUTCOME_INVALID : NL_OUTCOME_NOTHING, 0);
    }
    uint64_t users = kind == 'r' ? count(model, 'u', name, false) : 0;
    if (users > 0) {
        return refuse(NL_OUTCOME_CONFLICT, users);
    }
    if (kind == 'u') {
        count(model, 't', name, true);
    }
    memset(a, 0, sizeof *a);
    return refuse(NL_OUTCOME_OK, 0);
}

struct nl_outcome model_access_apply(struct model *model, const Nodelink__V1__Command *c) {
    switch (c->body_case) {
        case NODELINK__V1__COMMAND__BODY_USER_SET:
            return user_set(model, c->user_set->user);
        case NODELINK__V1__COMMAND__BODY_ROLE_SET:
            return role_set(model, c->role_set->role);
        case NODELINK__V1__COMMAND__BODY_USER_TOKEN_CREATE:
            return token_create(model, *c->user_token_create->token,
                                c->user_token_create->valid_ms);
        case NODELINK__V1__COMMAND__BODY_USER_TOKEN_USE:
            return token_use(model, c->user_token_use->id);
        case NODELINK__V1__COMMAND__BODY_ACCESS_REMOVE:
            return access_remove(model, c->access_remove);
        default:
            return refuse(NL_OUTCOME_INVALID, 0);
    }
}
