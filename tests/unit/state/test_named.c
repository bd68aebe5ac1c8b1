// Tests how agent groups and saved jobs are stored by name, replaced, removed and snapshotted.

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "tests/unit/state/fixture.h"

static struct nl_outcome set_group(struct fx *fx, const char *name, const char *selection) {
    Nodelink__V1__GroupSet m = NODELINK__V1__GROUP_SET__INIT;
    Nodelink__V1__Command command = NODELINK__V1__COMMAND__INIT;
    m.name = (char *)(uintptr_t)name;
    m.selection = (char *)(uintptr_t)selection;
    command.body_case = NODELINK__V1__COMMAND__BODY_GROUP_SET;
    command.group_set = &m;
    return fx_apply(fx, &command);
}

// Creates or replaces the job, or removes it if `cmd` is NULL.
static struct nl_outcome set_job(struct fx *fx, const char *name, const char *cmd,
                                 const char *agent) {
    Nodelink__V1__TaskSpec spec = NODELINK__V1__TASK_SPEC__INIT;
    Nodelink__V1__JobParameter parameter = NODELINK__V1__JOB_PARAMETER__INIT,
                               *parameters[] = {&parameter};
    Nodelink__V1__JobSet m = NODELINK__V1__JOB_SET__INIT;
    Nodelink__V1__Command command = NODELINK__V1__COMMAND__INIT;
    parameter.name = (char *)"dir";
    m.name = (char *)(uintptr_t)name;
    spec.agent_id = (char *)(uintptr_t)agent;
    if (cmd != NULL) {
        spec.cmd = (char *)(uintptr_t)cmd;
        m.spec = &spec;
        m.parameters = parameters;
        m.n_parameters = 1;
    }
    command.body_case = NODELINK__V1__COMMAND__BODY_JOB_SET;
    command.job_set = &m;
    return fx_apply(fx, &command);
}

// Checks that a snapshot restores an identical state.
static void copy(const struct fx *fx) {
    struct nl_state *other;
    const struct nl_state_limits limits = {0};
    uint8_t hash[NL_STATE_HASH_LEN], copied[NL_STATE_HASH_LEN];
    size_t len;
    uint8_t *data = fx_snapshot(fx->state, &len);
    assert_int_equal(nl_state_new(&limits, &other), 0);
    assert_int_equal(nl_state_restore(other, data, len), 0);
    nl_state_hash(fx->state, hash);
    nl_state_hash(other, copied);
    assert_memory_equal(hash, copied, sizeof hash);
    fx_check(other);
    const Nodelink__V1__GroupSet *group = NULL;
    while ((group = nl_state_group_next(fx->state, group != NULL ? group->name : NULL)) != NULL) {
        assert_string_equal(nl_state_group(other, group->name)->selection, group->selection);
    }
    nl_state_free(other);
    free(data);
}

static void test_groups(void **state) {
    (void)state;
    struct fx fx;
    fx_open(&fx, NULL);
    fx.rules = NL_STATE_RULES_SAFE - 1;
    copy(&fx);
    fx_expect(set_group(&fx, "web", "role=web"), NL_OUTCOME_OK);
    assert_int_equal(fx.outcome.value, 0);
    fx_expect(set_group(&fx, "db", "db-[1-3]"), NL_OUTCOME_OK);
    fx_expect(set_group(&fx, "web", "web-*"), NL_OUTCOME_OK);
    assert_int_equal(fx.outcome.value, 1);
    assert_string_equal(nl_state_group(fx.state, "web")->selection, "web-*");
    assert_string_equal(nl_state_group_next(fx.state, NULL)->name, "db");
    assert_string_equal(nl_state_group_next(fx.state, "db")->name, "web");
    assert_null(nl_state_group_next(fx.state, "web"));
    copy(&fx);
    fx_expect(set_group(&fx, "-x", "*"), NL_OUTCOME_INVALID);
    fx_expect(set_group(&fx, "web", ""), NL_OUTCOME_OK);
    fx_expect(set_group(&fx, "web", ""), NL_OUTCOME_NOTHING);
    assert_null(nl_state_group(fx.state, "web"));
    fx_expect(set_group(&fx, "db", ""), NL_OUTCOME_OK);
    copy(&fx);
    fx_close(&fx);
}

static void test_jobs(void **state) {
    (void)state;
    struct fx fx;
    fx_open(&fx, NULL);
    fx.rules = NL_STATE_RULES_SAFE - 1;
    fx_expect(set_job(&fx, "backup", "tar", "a1"), NL_OUTCOME_INVALID);
    fx_expect(set_job(&fx, "backup", "", ""), NL_OUTCOME_INVALID);
    fx_expect(set_job(&fx, "backup", "tar", ""), NL_OUTCOME_OK);
    fx_expect(set_job(&fx, "backup", "rsync", ""), NL_OUTCOME_OK);
    assert_string_equal(nl_state_job(fx.state, "backup")->spec->cmd, "rsync");
    assert_string_equal(nl_state_job(fx.state, "backup")->parameters[0]->name, "dir");
    copy(&fx);
    fx_expect(set_job(&fx, "backup", NULL, ""), NL_OUTCOME_OK);
    fx_expect(set_job(&fx, "backup", NULL, ""), NL_OUTCOME_NOTHING);
    assert_null(nl_state_job_next(fx.state, NULL));
    fx_close(&fx);
}

static void test_there_are_so_many(void **state) {
    (void)state;
    struct fx fx;
    char name[32];
    fx_open(&fx, NULL);
    fx.rules = NL_STATE_RULES_SAFE - 1;
    for (unsigned i = 0; i < NL_STATE_NAMED_MAX; i++) {
        snprintf(name, sizeof name, "g%u", i);
        assert_int_equal(set_group(&fx, name, "*").code, NL_OUTCOME_OK);
    }
    fx_expect(set_group(&fx, "more", "*"), NL_OUTCOME_LIMIT);
    fx_expect(set_group(&fx, "g7", "a1"), NL_OUTCOME_OK);
    copy(&fx);
    fx_close(&fx);
}

static void test_a_role_of_jobs(void **state) {
    (void)state;
    struct fx fx;
    char *verbs[] = {(char *)"run"}, *jobs[] = {(char *)"backup"};
    Nodelink__V1__Role role = NODELINK__V1__ROLE__INIT;
    Nodelink__V1__RoleSet m = NODELINK__V1__ROLE_SET__INIT;
    Nodelink__V1__Command command = NODELINK__V1__COMMAND__INIT;
    role.name = (char *)"saver";
    role.verbs = verbs;
    role.n_verbs = 1;
    m.role = &role;
    command.body_case = NODELINK__V1__COMMAND__BODY_ROLE_SET;
    command.role_set = &m;
    fx_open(&fx, NULL);
    fx.rules = NL_STATE_RULES_SAFE - 1;
    fx_expect(fx_apply(&fx, &command), NL_OUTCOME_OK);
    copy(&fx);
    role.jobs = jobs;
    role.n_jobs = 1;
    fx_expect(fx_apply(&fx, &command), NL_OUTCOME_OK);
    copy(&fx);
    verbs[0] = (char *)"shell";  // a shell would bypass the restriction to jobs
    fx_expect(fx_apply(&fx, &command), NL_OUTCOME_INVALID);
    fx_close(&fx);
}

static void test_the_longest_and_largest(void **state) {
    (void)state;
    // In an encoded group, the tags, the lengths and the name "n" take 7 bytes.
    static char text[NL_STATE_NAMED_BYTES_MAX - 7 + 2];
    struct fx fx;
    char name[NL_STATE_ACCESS_NAME_MAX + 2] = "";
    memset(name, 'n', sizeof name - 1);
    memset(text, 'x', sizeof text - 1);
    fx_open(&fx, NULL);
    fx_expect(set_group(&fx, name, "*"), NL_OUTCOME_INVALID);
    fx_expect(set_group(&fx, name + 1, "*"), NL_OUTCOME_OK);
    fx_expect(set_job(&fx, name, "tar", ""), NL_OUTCOME_INVALID);
    fx_expect(set_job(&fx, name + 1, "tar", ""), NL_OUTCOME_OK);
    fx_expect(set_group(&fx, "n", text), NL_OUTCOME_INVALID);
    fx_expect(set_group(&fx, "n", text + 1), NL_OUTCOME_OK);
    fx_close(&fx);
}

static void test_a_large_job_needs_its_feature_version(void **state) {
    (void)state;
    static char text[300 << 10];
    const char *large = text + (100 << 10);
    struct fx fx;
    memset(text, 'x', sizeof text - 1);
    fx_open(&fx, NULL);
    fx.rules = NL_FEATURE_LARGE_JOBS - 1;
    fx_expect(set_job(&fx, "n", large, ""), NL_OUTCOME_INVALID);
    fx.rules = NL_FEATURE_LARGE_JOBS;
    fx_expect(set_job(&fx, "n", large, ""), NL_OUTCOME_OK);
    fx_expect(set_job(&fx, "n", text, ""), NL_OUTCOME_INVALID);  // too large for a task
    copy(&fx);
    fx_close(&fx);
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_groups),
        cmocka_unit_test(test_jobs),
        cmocka_unit_test(test_there_are_so_many),
        cmocka_unit_test(test_a_role_of_jobs),
        cmocka_unit_test(test_the_longest_and_largest),
        cmocka_unit_test(test_a_large_job_needs_its_feature_version),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
