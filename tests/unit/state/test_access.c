// Tests users, roles and tokens in the state machine.

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"
#include "tests/unit/state/fixture.h"

enum { HASH = 32, HOUR_MS = 3600000, DAY_MS = 24 * HOUR_MS };

#define LIST(...)   \
    (char *[]) {    \
        __VA_ARGS__ \
    }
#define LEN(list) (sizeof(list) / sizeof((list)[0]))
// Initializes a list field of a role or user, together with its length field `n_<member>`.
#define WITH(member, ...) .n_##member = LEN(((char *[]){__VA_ARGS__})), .member = LIST(__VA_ARGS__)

static const Nodelink__V1__User USER = NODELINK__V1__USER__INIT;
static const Nodelink__V1__Role ROLE = NODELINK__V1__ROLE__INIT;

static struct nl_outcome set_user(struct fx *fx, char *name, char *first, char *second) {
    char *roles[] = {first, second};
    Nodelink__V1__User user = USER;
    Nodelink__V1__UserSet m = NODELINK__V1__USER_SET__INIT;
    Nodelink__V1__Command command = NODELINK__V1__COMMAND__INIT;
    user.name = name;
    user.roles = roles;
    user.n_roles = first == NULL ? 0 : second == NULL ? 1 : 2;
    m.user = &user;
    command.body_case = NODELINK__V1__COMMAND__BODY_USER_SET;
    command.user_set = &m;
    return fx_apply(fx, &command);
}

struct role {
    char *name;
    size_t n_verbs, n_host_users, n_argv;
    char **verbs, **host_users, **argv;
    char *zone;  // value of the role's only label, or NULL
};

static struct nl_outcome set_role(struct fx *fx, struct role r) {
    Nodelink__V1__Label label = NODELINK__V1__LABEL__INIT, *labels[] = {&label};
    Nodelink__V1__Role role = ROLE;
    Nodelink__V1__RoleSet m = NODELINK__V1__ROLE_SET__INIT;
    Nodelink__V1__Command command = NODELINK__V1__COMMAND__INIT;
    label.key = (char *)"zone";
    label.value = r.zone;
    role.name = r.name;
    role.n_verbs = r.n_verbs;
    role.verbs = r.verbs;
    role.n_host_users = r.n_host_users;
    role.host_users = r.host_users;
    role.n_argv = r.n_argv;
    role.argv = r.argv;
    role.n_labels = r.zone != NULL;
    role.labels = labels;
    m.role = &role;
    command.body_case = NODELINK__V1__COMMAND__BODY_ROLE_SET;
    command.role_set = &m;
    return fx_apply(fx, &command);
}

static struct nl_outcome make_token(struct fx *fx, char *id, char *user, uint64_t valid_ms) {
    uint8_t secret[HASH] = {1};
    Nodelink__V1__UserToken token = NODELINK__V1__USER_TOKEN__INIT;
    Nodelink__V1__UserTokenCreate m = NODELINK__V1__USER_TOKEN_CREATE__INIT;
    Nodelink__V1__Command command = NODELINK__V1__COMMAND__INIT;
    token.id = id;
    token.user = user;
    token.secret_sha256 = (ProtobufCBinaryData){HASH, secret};
    m.token = &token;
    m.valid_ms = valid_ms;
    command.body_case = NODELINK__V1__COMMAND__BODY_USER_TOKEN_CREATE;
    command.user_token_create = &m;
    return fx_apply(fx, &command);
}

static struct nl_outcome take_away(struct fx *fx, enum nl_access_kind kind, char *name) {
    Nodelink__V1__AccessRemove m = NODELINK__V1__ACCESS_REMOVE__INIT;
    Nodelink__V1__Command command = NODELINK__V1__COMMAND__INIT;
    m.user = kind == NL_ACCESS_USER ? name : m.user;
    m.role = kind == NL_ACCESS_ROLE ? name : m.role;
    m.token = kind == NL_ACCESS_TOKEN ? name : m.token;
    command.body_case = NODELINK__V1__COMMAND__BODY_ACCESS_REMOVE;
    command.access_remove = &m;
    return fx_apply(fx, &command);
}

static bool is_there(const struct fx *fx, enum nl_access_kind kind, const char *name) {
    return nl_state_access(fx->state, kind, name) != NULL;
}

static void test_a_role_is_strict(void **state) {
    (void)state;
    struct fx fx;
    fx_open(&fx, NULL);
    const struct role bad[] = {
        {.name = "x"},
        {.name = "", WITH(verbs, "run")},
        {.name = "-x", WITH(verbs, "run")},
        {.name = ".x", WITH(verbs, "run")},
        {.name = "x", WITH(verbs, "admin"), WITH(argv, "uptime")},
        {.name = "x", WITH(verbs, "put"), WITH(argv, "uptime")},
        {.name = "admin", WITH(verbs, "run")},
        {.name = "x", WITH(verbs, "fly")},
        {.name = "x", WITH(verbs, "run", "run")},
        {.name = "x", WITH(verbs, "run", "view")},
        {.name = "x", WITH(verbs, "view", "admin"), .zone = "eu"},
        {.name = "x", WITH(verbs, "admin"), WITH(host_users, "www")},
        {.name = "x", WITH(verbs, "run"), WITH(host_users, "")},
        // A role cannot combine a fixed command with "shell", which would bypass the restriction.
        {.name = "x", WITH(verbs, "run", "shell"), WITH(argv, "uptime")},
        {.name = "x", WITH(verbs, "run"), WITH(argv, "", "uptime")},
    };
    for (size_t i = 0; i < LEN(bad); i++) {
        fx_expect(set_role(&fx, bad[i]), NL_OUTCOME_INVALID);
    }
    assert_null(nl_state_access_next(fx.state, NL_ACCESS_ROLE, NULL));
    const struct role good = {
        .name = "x", WITH(verbs, "view", "run"), WITH(argv, "uptime"), .zone = "eu"};
    fx_expect(set_role(&fx, good), NL_OUTCOME_OK);
    assert_string_equal(nl_state_role(fx.state, "x")->argv[0], "uptime");
    assert_int_equal(nl_state_role(fx.state, "viewer")->n_verbs, 2);
    assert_null(nl_state_role(fx.state, "y"));
    fx_close(&fx);
}

static void test_a_user_has_roles_that_exist(void **state) {
    (void)state;
    struct fx fx;
    fx_open(&fx, NULL);
    fx_expect(set_user(&fx, "ann", NULL, NULL), NL_OUTCOME_INVALID);
    fx_expect(set_user(&fx, "a nn", "viewer", NULL), NL_OUTCOME_INVALID);
    fx_expect(set_user(&fx, "ann", "viewer", "viewer"), NL_OUTCOME_INVALID);
    fx_expect(set_user(&fx, "ann", "viewer", "web"), NL_OUTCOME_NOTHING);
    assert_int_equal(fx.outcome.value, 2);  // the second role ("web") does not exist
    fx_expect(set_role(&fx, (struct role){.name = "web", WITH(verbs, "run")}), NL_OUTCOME_OK);
    fx_expect(set_user(&fx, "ann", "viewer", "web"), NL_OUTCOME_OK);
    fx_expect(take_away(&fx, NL_ACCESS_ROLE, "web"), NL_OUTCOME_CONFLICT);
    assert_int_equal(fx.outcome.value, 1);
    fx_expect(set_user(&fx, "ann", "admin", NULL), NL_OUTCOME_OK);
    fx_expect(take_away(&fx, NL_ACCESS_ROLE, "web"), NL_OUTCOME_OK);
    fx_expect(take_away(&fx, NL_ACCESS_ROLE, "web"), NL_OUTCOME_NOTHING);
    fx_expect(take_away(&fx, NL_ACCESS_ROLE, "viewer"), NL_OUTCOME_NOTHING);
    fx_close(&fx);
}

static void test_tokens_go_with_their_user(void **state) {
    (void)state;
    struct fx fx;
    fx_open(&fx, NULL);
    fx_expect(make_token(&fx, "t1", "ann", 0), NL_OUTCOME_NOTHING);
    fx_expect(set_user(&fx, "ann", "viewer", NULL), NL_OUTCOME_OK);
    fx_expect(set_user(&fx, "bob", "viewer", NULL), NL_OUTCOME_OK);
    fx_expect(make_token(&fx, "t1", "ann", 0), NL_OUTCOME_OK);
    fx_expect(make_token(&fx, "t1", "bob", 0), NL_OUTCOME_CONFLICT);
    fx_expect(make_token(&fx, "t2", "ann", 0), NL_OUTCOME_OK);
    fx_expect(make_token(&fx, "t3", "bob", 0), NL_OUTCOME_OK);
    uint64_t index = nl_state_access_index(fx.state);
    assert_int_equal(index, fx.index);
    fx_expect(take_away(&fx, NL_ACCESS_TOKEN, "t2"), NL_OUTCOME_OK);
    assert_true(is_there(&fx, NL_ACCESS_TOKEN, "t1") && !is_there(&fx, NL_ACCESS_TOKEN, "t2"));
    fx_expect(take_away(&fx, NL_ACCESS_USER, "ann"), NL_OUTCOME_OK);
    assert_true(!is_there(&fx, NL_ACCESS_TOKEN, "t1") && is_there(&fx, NL_ACCESS_TOKEN, "t3"));
    assert_true(nl_state_access_index(fx.state) > index);
    fx_close(&fx);
}

static void test_an_expired_token_is_remembered_for_a_while(void **state) {
    (void)state;
    struct fx fx;
    fx_open(&fx, NULL);
    fx_expect(set_user(&fx, "ann", "viewer", NULL), NL_OUTCOME_OK);
    fx_expect(make_token(&fx, "t1", "ann", HOUR_MS), NL_OUTCOME_OK);
    assert_int_equal(fx.outcome.value, fx.time_ms + HOUR_MS);
    assert_int_equal(nl_state_access(fx.state, NL_ACCESS_TOKEN, "t1")->token->expires_ms,
                     fx.time_ms + HOUR_MS);
    fx.time_ms += 2 * DAY_MS;
    fx_expect(make_token(&fx, "t2", "ann", 0), NL_OUTCOME_OK);
    assert_true(is_there(&fx, NL_ACCESS_TOKEN, "t1"));
    fx.time_ms += 7ull * DAY_MS;
    fx_expect(make_token(&fx, "t3", "ann", 0), NL_OUTCOME_OK);
    assert_true(!is_there(&fx, NL_ACCESS_TOKEN, "t1") && is_there(&fx, NL_ACCESS_TOKEN, "t2"));
    fx_close(&fx);
}

static void test_a_token_says_when_it_was_used(void **state) {
    (void)state;
    struct fx fx;
    Nodelink__V1__UserTokenUse m = NODELINK__V1__USER_TOKEN_USE__INIT;
    Nodelink__V1__Command command = NODELINK__V1__COMMAND__INIT;
    command.body_case = NODELINK__V1__COMMAND__BODY_USER_TOKEN_USE;
    command.user_token_use = &m;
    m.id = (char *)"t1";
    fx_open(&fx, NULL);
    fx_expect(fx_apply(&fx, &command), NL_OUTCOME_NOTHING);
    fx_expect(set_user(&fx, "ann", "viewer", NULL), NL_OUTCOME_OK);
    fx_expect(make_token(&fx, "t1", "ann", HOUR_MS), NL_OUTCOME_OK);
    uint64_t index = nl_state_access_index(fx.state);
    fx_expect(fx_apply(&fx, &command), NL_OUTCOME_OK);
    const Nodelink__V1__UserToken *t = nl_state_access(fx.state, NL_ACCESS_TOKEN, "t1")->token;
    assert_int_equal(t->used_ms, fx.time_ms);
    assert_int_equal(t->expires_ms, fx.time_ms - 10 + HOUR_MS);
    assert_int_equal(nl_state_access_index(fx.state), index);
    fx_close(&fx);
}

static void test_snapshot(void **state) {
    (void)state;
    struct fx fx;
    uint8_t before[NL_STATE_HASH_LEN], after[NL_STATE_HASH_LEN];
    size_t len;
    fx_open(&fx, NULL);
    fx.rules = NL_STATE_RULES_SAFE - 1;
    fx_expect(set_user(&fx, "ann", "viewer", NULL), NL_OUTCOME_OK);
    fx_expect(make_token(&fx, "t1", "ann", 0), NL_OUTCOME_OK);
    nl_state_hash(fx.state, before);
    uint8_t *data = fx_snapshot(fx.state, &len);
    assert_int_equal(nl_state_restore(fx.state, data, len), NL_OK);
    free(data);
    nl_state_hash(fx.state, after);
    assert_memory_equal(before, after, sizeof before);
    fx_check(fx.state);
    assert_string_equal(nl_state_access(fx.state, NL_ACCESS_TOKEN, "t1")->token->user, "ann");
    fx_expect(take_away(&fx, NL_ACCESS_USER, "ann"), NL_OUTCOME_OK);
    fx_close(&fx);
}

// A task keeps its submitter's name when its spec is trimmed to save memory. Feature versions from
// before users were introduced drop the name.
static void test_who_submitted_stays(void **state) {
    (void)state;
    static char long_cmd[4096];
    for (uint32_t rules = NL_STATE_RULES_ACCESS - 1; rules <= NL_STATE_RULES_ACCESS; rules++) {
        struct fx fx;
        Nodelink__V1__TaskSpec spec = NODELINK__V1__TASK_SPEC__INIT;
        Nodelink__V1__TaskPrune m = NODELINK__V1__TASK_PRUNE__INIT;
        Nodelink__V1__Command command = NODELINK__V1__COMMAND__INIT;
        memset(long_cmd, 'x', sizeof long_cmd - 1);
        fx_open(&fx, NULL);
        fx_agent(&fx, "a");
        spec.agent_id = (char *)"a";
        spec.cmd = long_cmd;
        spec.submitted_by = (char *)"ann";
        fx_user(&fx, "ann", "operator", 0);
        fx_expect(fx_submit_spec(&fx, "t", &spec), NL_OUTCOME_OK);
        fx_start(&fx, "t", "a", 1);
        fx_finish(&fx, "t", "a", 1, NODELINK__V1__TASK_RESULT__KIND__EXITED, 0);
        m.specs_bytes_max = 1;
        command.body_case = NODELINK__V1__COMMAND__BODY_TASK_PRUNE;
        command.task_prune = &m;
        fx.rules = rules;
        fx_expect(fx_apply(&fx, &command), NL_OUTCOME_OK);
        const struct nl_task *task = nl_state_task(fx.state, "t");
        assert_true(nl_task_spec_trimmed(task));
        assert_string_equal(task->spec->submitted_by, rules < NL_STATE_RULES_ACCESS ? "" : "ann");
        fx_close(&fx);
    }
}

static void test_built_in_roles_and_verbs(void **state) {
    (void)state;
    static const char *const verbs[] = {"view", "output", "run",     "cancel", "shell",
                                        "put",  "get",    "forward", "docker", "admin"};
    static const char *const roles[][2] = {
        {"viewer", "output"}, {"operator", "docker"}, {"admin", "admin"}};
    for (size_t i = 0; i < LEN(verbs); i++) {
        assert_string_equal(nl_role_verb(i), verbs[i]);
    }
    assert_null(nl_role_verb(LEN(verbs)));
    for (size_t i = 0; i < LEN(roles); i++) {
        const Nodelink__V1__Role *role = nl_role_built_in(i);
        assert_string_equal(role->name, roles[i][0]);
        assert_string_equal(role->verbs[role->n_verbs - 1], roles[i][1]);
    }
    assert_null(nl_role_built_in(LEN(roles)));
}

static void test_limits_that_a_role_may_have(void **state) {
    (void)state;
    struct fx fx;
    const struct role good[] = {
        {.name = "x", WITH(verbs, "view", "admin")},
        {.name = "x", WITH(verbs, "shell", "docker"), .zone = "eu"},
        {.name = "x", WITH(verbs, "shell"), WITH(host_users, "www", "*")},
        {.name = "x", WITH(verbs, "run", "cancel"), WITH(argv, "echo", "")},
    };
    fx_open(&fx, NULL);
    for (size_t i = 0; i < LEN(good); i++) {
        fx_expect(set_role(&fx, good[i]), NL_OUTCOME_OK);
        assert_int_equal(nl_state_role(fx.state, "x")->n_verbs, good[i].n_verbs);
        // Replacing a role keeps its original creation time.
        assert_int_equal(nl_state_access(fx.state, NL_ACCESS_ROLE, "x")->created_ms, 1010);
    }
    fx_close(&fx);
}

static void test_the_longest_names(void **state) {
    (void)state;
    struct fx fx;
    char name[NL_STATE_ACCESS_NAME_MAX + 2] = "";
    fx_open(&fx, NULL);
    fx.rules = NL_STATE_RULES_RUN_IDS;
    fx_expect(set_user(&fx, "ann", "viewer", NULL), NL_OUTCOME_OK);
    for (size_t len = NL_STATE_ACCESS_NAME_MAX; len < sizeof name; len++) {
        bool ok = len == NL_STATE_ACCESS_NAME_MAX;
        enum nl_outcome_code code = ok ? NL_OUTCOME_OK : NL_OUTCOME_INVALID;
        memset(name, 'n', len);
        fx_expect(set_role(&fx, (struct role){.name = name, WITH(verbs, "run")}), code);
        fx_expect(set_user(&fx, name, "viewer", NULL), code);
        fx_expect(make_token(&fx, name, "ann", 0), code);
        assert_int_equal(is_there(&fx, NL_ACCESS_ROLE, name), ok);
        assert_int_equal(is_there(&fx, NL_ACCESS_USER, name), ok);
        assert_int_equal(is_there(&fx, NL_ACCESS_TOKEN, name), ok);
    }
    fx_close(&fx);
}

static void test_user_names_of_identity_providers(void **state) {
    (void)state;
    char longest[NL_STATE_USER_NAME_MAX + 2] = "";
    char *good[] = {"auth0|123",
                    "repo:acme/site:ref:refs/heads/main",
                    "o'neil+ops@example.org",
                    "ann_example.com#EXT#@t.onmicrosoft.com",
                    "-Kx_9",
                    longest};
    char *bad[] = {"", "a b", "a\"b", "a\\b", "a\tb", "\xc3\xa4", longest};
    struct fx fx;
    uint8_t *data;
    size_t len;
    struct nl_state_snapshot *snapshot;
    fx_open(&fx, NULL);
    memset(longest, 'n', NL_STATE_USER_NAME_MAX);
    for (int safe = 0; safe < 2; safe++) {
        fx.rules = safe ? NL_STATE_RULES_SAFE : NL_STATE_RULES_RUN_IDS;
        for (size_t i = 0; i < LEN(good); i++) {
            fx_expect(set_user(&fx, good[i], "viewer", NULL),
                      safe ? NL_OUTCOME_OK : NL_OUTCOME_INVALID);
        }
    }
    assert_int_equal(nl_state_snapshot_begin(fx.state, &snapshot), NL_OK);
    assert_int_equal(nl_state_snapshot_write(snapshot, &data, &len), NL_OK);
    nl_state_snapshot_end(fx.state, snapshot);
    assert_int_equal(nl_state_restore(fx.state, data, len), NL_OK);
    free(data);
    assert_true(is_there(&fx, NL_ACCESS_USER, longest));
    longest[NL_STATE_USER_NAME_MAX] = 'n';
    for (size_t i = 0; i < LEN(bad); i++) {
        fx_expect(set_user(&fx, bad[i], "viewer", NULL), NL_OUTCOME_INVALID);
    }
    fx_close(&fx);
}

static void test_the_largest_role(void **state) {
    (void)state;
    static char text[4096];
    struct fx fx;
    char *argv[] = {text}, *jobs[] = {"backup", "two words"};
    Nodelink__V1__Label label = NODELINK__V1__LABEL__INIT, *labels[17];
    Nodelink__V1__Role role = ROLE;
    Nodelink__V1__RoleSet m = NODELINK__V1__ROLE_SET__INIT;
    fx_open(&fx, NULL);
    fx_expect(fx_do(&fx, ROLE_SET, &m), NL_OUTCOME_INVALID);
    m.role = &role;
    role.name = "x";
    role.verbs = LIST("run");
    role.n_verbs = 1;
    role.jobs = jobs;
    role.n_jobs = 2;
    fx_expect(fx_do(&fx, ROLE_SET, &m), NL_OUTCOME_INVALID);
    role.n_jobs = 1;
    label.key = label.value = "k";
    for (size_t i = 0; i < LEN(labels); i++) {
        labels[i] = &label;
    }
    role.labels = labels;
    role.n_labels = LEN(labels);
    fx_expect(fx_do(&fx, ROLE_SET, &m), NL_OUTCOME_INVALID);
    role.n_labels--;
    role.argv = argv;
    role.n_argv = 1;
    size_t len = 0;
    while (nodelink__v1__role__get_packed_size(&role) < 4096) {
        text[len++] = 'x';
    }
    fx_expect(fx_do(&fx, ROLE_SET, &m), NL_OUTCOME_OK);
    text[len] = 'x';
    fx_expect(fx_do(&fx, ROLE_SET, &m), NL_OUTCOME_INVALID);
    fx_close(&fx);
}

static void test_a_user_has_sixteen_roles_at_most(void **state) {
    (void)state;
    struct fx fx;
    char names[17][8], *roles[17];
    Nodelink__V1__User user = USER;
    Nodelink__V1__UserSet m = NODELINK__V1__USER_SET__INIT;
    fx_open(&fx, NULL);
    fx_expect(fx_do(&fx, USER_SET, &m), NL_OUTCOME_INVALID);
    m.user = &user;
    user.name = "ann";
    user.roles = roles;
    for (unsigned i = 0; i < 17; i++) {
        snprintf(names[i], sizeof names[i], "r%u", i);
        roles[user.n_roles++] = names[i];
        set_role(&fx, (struct role){.name = names[i], WITH(verbs, "run")});
        fx_expect(fx_do(&fx, USER_SET, &m), i < 16 ? NL_OUTCOME_OK : NL_OUTCOME_INVALID);
    }
    fx_close(&fx);
}

static void test_a_token_is_strict(void **state) {
    (void)state;
    static const struct {
        char *id, *name;
        size_t secret_len;
        uint64_t valid_ms;
        enum nl_outcome_code code;
    } rows[] = {
        {"t1", "laptop", HASH, 3660ull * DAY_MS, NL_OUTCOME_OK},
        {"t2", "laptop", HASH, 3660ull * DAY_MS + 1, NL_OUTCOME_INVALID},
        {"t2", "my laptop", HASH, 0, NL_OUTCOME_INVALID},
        {"t2", "", HASH - 1, 0, NL_OUTCOME_INVALID},
        {"t 2", "", HASH, 0, NL_OUTCOME_INVALID},
    };
    struct fx fx;
    uint8_t secret[HASH] = {1};
    Nodelink__V1__UserToken token = NODELINK__V1__USER_TOKEN__INIT;
    Nodelink__V1__UserTokenCreate m = NODELINK__V1__USER_TOKEN_CREATE__INIT;
    fx_open(&fx, NULL);
    fx_expect(set_user(&fx, "ann", "viewer", NULL), NL_OUTCOME_OK);
    fx_expect(fx_do(&fx, USER_TOKEN_CREATE, &m), NL_OUTCOME_INVALID);
    m.token = &token;
    token.user = "ann";
    for (size_t i = 0; i < LEN(rows); i++) {
        token.id = rows[i].id;
        token.name = rows[i].name;
        token.secret_sha256 = (ProtobufCBinaryData){rows[i].secret_len, secret};
        m.valid_ms = rows[i].valid_ms;
        fx_expect(fx_do(&fx, USER_TOKEN_CREATE, &m), rows[i].code);
    }
    fx_close(&fx);
}

static void test_an_expired_token_is_remembered_for_a_week(void **state) {
    (void)state;
    for (uint64_t later = 0; later < 2; later++) {
        struct fx fx;
        fx_open(&fx, NULL);
        fx_expect(set_user(&fx, "ann", "viewer", NULL), NL_OUTCOME_OK);
        uint64_t expires_ms = make_token(&fx, "t1", "ann", HOUR_MS).value;
        fx.time_ms = expires_ms + 7ull * DAY_MS + later - 10;
        fx_expect(make_token(&fx, "t2", "ann", 0), NL_OUTCOME_OK);
        assert_int_equal(is_there(&fx, NL_ACCESS_TOKEN, "t1"), later == 0);
        fx_close(&fx);
    }
}

static void test_kinds_may_share_a_name(void **state) {
    (void)state;
    struct fx fx;
    Nodelink__V1__AccessRemove m = NODELINK__V1__ACCESS_REMOVE__INIT;
    fx_open(&fx, NULL);
    fx_expect(set_role(&fx, (struct role){.name = "x", WITH(verbs, "run")}), NL_OUTCOME_OK);
    fx_expect(set_user(&fx, "x", "x", NULL), NL_OUTCOME_OK);
    fx_expect(set_user(&fx, "y", "viewer", "x"), NL_OUTCOME_OK);
    fx_expect(make_token(&fx, "x", "y", 0), NL_OUTCOME_OK);
    fx_expect(fx_do(&fx, ACCESS_REMOVE, &m), NL_OUTCOME_INVALID);
    m.user = m.token = "x";
    fx_expect(fx_do(&fx, ACCESS_REMOVE, &m), NL_OUTCOME_INVALID);
    fx_expect(take_away(&fx, NL_ACCESS_ROLE, "x"), NL_OUTCOME_CONFLICT);
    assert_int_equal(fx.outcome.value, 2);
    fx_expect(take_away(&fx, NL_ACCESS_USER, "x"), NL_OUTCOME_OK);
    assert_true(is_there(&fx, NL_ACCESS_ROLE, "x") && is_there(&fx, NL_ACCESS_TOKEN, "x"));
    assert_null(nl_state_access_next(fx.state, NL_ACCESS_ROLE, "x"));
    fx_close(&fx);
}

static void test_there_are_so_many(void **state) {
    (void)state;
    struct fx fx;
    char name[16];
    fx_open(&fx, NULL);
    fx.unchecked = true;
    for (unsigned i = 0; i < NL_STATE_ACCESS_MAX; i++) {
        snprintf(name, sizeof name, "u%u", i);
        fx_expect(set_user(&fx, name, "viewer", NULL), NL_OUTCOME_OK);
    }
    fx_expect(set_user(&fx, "more", "viewer", NULL), NL_OUTCOME_LIMIT);
    fx_expect(set_user(&fx, "u7", "admin", NULL), NL_OUTCOME_OK);
    fx_close(&fx);
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_a_role_is_strict),
        cmocka_unit_test(test_a_user_has_roles_that_exist),
        cmocka_unit_test(test_tokens_go_with_their_user),
        cmocka_unit_test(test_an_expired_token_is_remembered_for_a_while),
        cmocka_unit_test(test_a_token_says_when_it_was_used),
        cmocka_unit_test(test_snapshot),
        cmocka_unit_test(test_who_submitted_stays),
        cmocka_unit_test(test_built_in_roles_and_verbs),
        cmocka_unit_test(test_limits_that_a_role_may_have),
        cmocka_unit_test(test_the_longest_names),
        cmocka_unit_test(test_user_names_of_identity_providers),
        cmocka_unit_test(test_the_largest_role),
        cmocka_unit_test(test_a_user_has_sixteen_roles_at_most),
        cmocka_unit_test(test_a_token_is_strict),
        cmocka_unit_test(test_an_expired_token_is_remembered_for_a_week),
        cmocka_unit_test(test_kinds_may_share_a_name),
        cmocka_unit_test(test_there_are_so_many),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
