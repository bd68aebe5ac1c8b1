// Agents that join, are deleted, and get labels from the cluster.

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"
#include "tests/unit/state/fixture.h"

enum { HASH = 32, HOUR_MS = 3600000, DAY_MS = 24 * HOUR_MS };

static ProtobufCBinaryData filled(uint8_t data[HASH], uint8_t with) {
    memset(data, with, HASH);
    return (ProtobufCBinaryData){HASH, data};
}

static struct nl_outcome make_token(struct fx *fx, const char *id, uint32_t uses,
                                    const char *role) {
    uint8_t secret[HASH];
    Nodelink__V1__Label label = NODELINK__V1__LABEL__INIT, *labels[] = {&label};
    label.key = "role";
    label.value = (char *)(uintptr_t)role;
    Nodelink__V1__JoinTokenCreate m = NODELINK__V1__JOIN_TOKEN_CREATE__INIT;
    m.id = (char *)(uintptr_t)id;
    m.secret_sha256 = filled(secret, 7);
    m.uses = uses;
    m.valid_ms = HOUR_MS;
    m.n_labels = role != NULL;
    m.labels = labels;
    Nodelink__V1__Command command = NODELINK__V1__COMMAND__INIT;
    command.body_case = NODELINK__V1__COMMAND__BODY_JOIN_TOKEN_CREATE;
    command.join_token_create = &m;
    return fx_apply(fx, &command);
}

struct host {
    const char *name;
    uint8_t token, secret;  // secret 0: the right one
    bool exact;
};

static struct nl_outcome join(struct fx *fx, const char *token_id, struct host host) {
    uint8_t secret[HASH], token[HASH];
    Nodelink__V1__AgentJoin m = NODELINK__V1__AGENT_JOIN__INIT;
    m.token_id = (char *)(uintptr_t)token_id;
    m.secret_sha256 = filled(secret, host.secret != 0 ? host.secret : 7);
    m.agent_id = (char *)(uintptr_t)host.name;
    m.exact = host.exact;
    m.token_sha256 = filled(token, host.token);
    Nodelink__V1__Command command = NODELINK__V1__COMMAND__INIT;
    command.body_case = NODELINK__V1__COMMAND__BODY_AGENT_JOIN;
    command.agent_join = &m;
    return fx_apply(fx, &command);
}

static struct nl_outcome delete_agent(struct fx *fx, const char *agent, bool force) {
    Nodelink__V1__AgentDelete m = NODELINK__V1__AGENT_DELETE__INIT;
    m.agent_id = (char *)(uintptr_t)agent;
    m.connected = m.busy = force;
    Nodelink__V1__Command command = NODELINK__V1__COMMAND__INIT;
    command.body_case = NODELINK__V1__COMMAND__BODY_AGENT_DELETE;
    command.agent_delete = &m;
    return fx_apply(fx, &command);
}

// value NULL: the key is removed.
static struct nl_outcome label_agent(struct fx *fx, const char *agent, const char *key,
                                     const char *value) {
    Nodelink__V1__Label label = NODELINK__V1__LABEL__INIT, *labels[] = {&label};
    char *keys[] = {(char *)(uintptr_t)key};
    label.key = keys[0];
    label.value = (char *)(uintptr_t)value;
    Nodelink__V1__AgentLabel m = NODELINK__V1__AGENT_LABEL__INIT;
    m.agent_id = (char *)(uintptr_t)agent;
    m.n_labels = value != NULL;
    m.labels = labels;
    m.n_remove = value == NULL;
    m.remove = keys;
    Nodelink__V1__Command command = NODELINK__V1__COMMAND__INIT;
    command.body_case = NODELINK__V1__COMMAND__BODY_AGENT_LABEL;
    command.agent_label = &m;
    return fx_apply(fx, &command);
}

static void expect_labels(const struct fx *fx, const char *agent, const char *expected) {
    char text[512] = "";
    size_t n;
    Nodelink__V1__Label **labels = nl_agent_labels(nl_state_agent(fx->state, agent), &n);
    for (size_t i = 0; i < n; i++) {
        size_t len = strlen(text);
        snprintf(text + len, sizeof text - len, "%s%s=%s", i > 0 ? "," : "", labels[i]->key,
                 labels[i]->value);
    }
    assert_string_equal(text, expected);
}

// The state from its snapshot is the same, and a copy of what a restart would go on with.
static void restart(struct fx *fx) {
    uint8_t before[NL_STATE_HASH_LEN], after[NL_STATE_HASH_LEN];
    size_t len;
    nl_state_hash(fx->state, before);
    uint8_t *data = fx_snapshot(fx->state, &len);
    assert_int_equal(nl_state_restore(fx->state, data, len), NL_OK);
    free(data);
    nl_state_hash(fx->state, after);
    assert_memory_equal(before, after, sizeof before);
    fx_check(fx->state);
}

static void test_each_host_gets_its_own(void **state) {
    (void)state;
    struct fx fx;
    fx_open(&fx, NULL);
    fx_expect(make_token(&fx, "t", 3, "web"), NL_OUTCOME_OK);
    fx_expect(join(&fx, "t", (struct host){.name = "web", .token = 11}), NL_OUTCOME_OK);
    assert_int_equal(fx.outcome.value, 1);
    fx_expect(join(&fx, "t", (struct host){.name = "web", .token = 12}), NL_OUTCOME_OK);
    assert_int_equal(fx.outcome.value, 2);
    restart(&fx);
    // The answer was lost: the same agent again.
    fx_expect(join(&fx, "t", (struct host){.name = "web", .token = 12}), NL_OUTCOME_EXISTED);
    assert_int_equal(fx.outcome.value, 2);
    assert_int_equal(nl_state_agent(fx.state, "web-2")->tokens, 1);
    assert_int_equal(nl_state_join_token_next(fx.state, NULL)->uses, 2);
    expect_labels(&fx, "web-2", "role=web");
    fx_node_up(&fx, 1, 1);
    fx_expect(fx_register(&fx, (struct fx_hello){.agent = "web-2", .token = 12}), NL_OUTCOME_OK);
    fx_expect(fx_register(&fx, (struct fx_hello){.agent = "web", .token = 12}),
              NL_OUTCOME_BAD_TOKEN);
    fx_close(&fx);
}

static void test_a_token_ends(void **state) {
    (void)state;
    struct fx fx;
    const struct host first = {.name = "a", .token = 1};
    const struct host other = {.name = "b", .token = 2};
    const struct host guess = {.name = "b", .token = 2, .secret = 8};
    const struct host taken = {.name = "a", .token = 2, .exact = true};
    fx_open(&fx, NULL);
    fx_expect(make_token(&fx, "none", 0, NULL), NL_OUTCOME_INVALID);
    fx_expect(make_token(&fx, "t", 1, NULL), NL_OUTCOME_OK);
    fx_expect(make_token(&fx, "t", 1, NULL), NL_OUTCOME_CONFLICT);
    fx_expect(join(&fx, "t", guess), NL_OUTCOME_BAD_TOKEN);
    fx_expect(join(&fx, "x", first), NL_OUTCOME_BAD_TOKEN);
    fx_expect(join(&fx, "t", first), NL_OUTCOME_OK);
    fx_expect(join(&fx, "t", taken), NL_OUTCOME_CONFLICT);
    fx_expect(join(&fx, "t", other), NL_OUTCOME_NOTHING);
    assert_null(nl_state_agent(fx.state, "b"));

    fx_expect(make_token(&fx, "u", 9, NULL), NL_OUTCOME_OK);
    fx.time_ms += HOUR_MS + 1000;
    fx_expect(join(&fx, "u", other), NL_OUTCOME_TOO_LATE);
    fx_expect(join(&fx, "t", first), NL_OUTCOME_EXISTED);  // it has joined already
    fx.time_ms += DAY_MS;
    fx_expect(make_token(&fx, "v", 9, NULL), NL_OUTCOME_OK);
    fx_expect(join(&fx, "u", other), NL_OUTCOME_BAD_TOKEN);  // forgotten by now
    assert_string_equal(nl_state_join_token_next(fx.state, NULL)->id, "v");
    fx_close(&fx);
}

static void test_labels_of_the_cluster_outrank(void **state) {
    (void)state;
    struct fx fx;
    fx_open(&fx, NULL);
    fx_agent(&fx, "a");
    fx_expect(fx_register(&fx, (struct fx_hello){.agent = "a", .zone = "eu"}), NL_OUTCOME_OK);
    fx_expect(label_agent(&fx, "b", "role", "web"), NL_OUTCOME_NO_AGENT);
    expect_labels(&fx, "a", "zone=eu");
    fx_expect(label_agent(&fx, "a", "role", "web"), NL_OUTCOME_OK);
    fx_expect(label_agent(&fx, "a", "zone", "us"), NL_OUTCOME_OK);
    expect_labels(&fx, "a", "role=web,zone=us");
    restart(&fx);
    expect_labels(&fx, "a", "role=web,zone=us");
    fx_expect(fx_register(&fx, (struct fx_hello){.agent = "a", .zone = "eu"}), NL_OUTCOME_OK);
    expect_labels(&fx, "a", "role=web,zone=us");
    fx_expect(label_agent(&fx, "a", "zone", NULL), NL_OUTCOME_OK);
    expect_labels(&fx, "a", "zone=eu,role=web");
    fx_expect(label_agent(&fx, "a", "role", "db"), NL_OUTCOME_OK);  // in the place of the old value
    expect_labels(&fx, "a", "zone=eu,role=db");
    fx_expect(label_agent(&fx, "a", "role", NULL), NL_OUTCOME_OK);
    expect_labels(&fx, "a", "zone=eu");
    fx_close(&fx);
}

static bool is_listed(const struct fx *fx, const char *agent) {
    const struct nl_agent *found = nl_state_agent_next(fx->state, NULL);
    while (found != NULL && strcmp(found->id, agent) != 0) {
        found = nl_state_agent_next(fx->state, found->id);
    }
    return found != NULL;
}

static void test_delete(void **state) {
    (void)state;
    struct fx fx;
    struct nl_state_counts counts;
    fx_open(&fx, NULL);
    fx_agent(&fx, "a");
    fx_expect(delete_agent(&fx, "a", false), NL_OUTCOME_CONFLICT);
    assert_int_equal(fx.outcome.value, 0);
    fx_expect(fx_submit(&fx, "t", "a", "true", 0), NL_OUTCOME_OK);
    fx_disconnect(&fx, "a", 1);
    fx_expect(delete_agent(&fx, "a", false), NL_OUTCOME_CONFLICT);
    assert_int_equal(fx.outcome.value, 1);
    fx_expect(fx_register(&fx, (struct fx_hello){.agent = "a"}), NL_OUTCOME_OK);
    fx_expect(delete_agent(&fx, "a", true), NL_OUTCOME_OK);
    // Its task stays, and says what became of it; nobody can use the agent any more.
    assert_int_equal(fx_task_state(&fx, "t"), NL_TASK_FAILED);
    assert_string_equal(nl_state_task(fx.state, "t")->reason, "the agent was deleted");
    assert_false(is_listed(&fx, "a"));
    nl_state_counts(fx.state, &counts);
    assert_int_equal(counts.agents_total, 0);
    fx_expect(fx_register(&fx, (struct fx_hello){.agent = "a"}), NL_OUTCOME_NO_AGENT);
    fx_expect(fx_submit(&fx, "u", "a", "true", 1000), NL_OUTCOME_NO_AGENT);
    fx_expect(delete_agent(&fx, "a", true), NL_OUTCOME_NO_AGENT);
    restart(&fx);
    assert_non_null(nl_state_agent(fx.state, "a"));
    fx.time_ms += 1000;
    fx_expect(fx_prune(&fx, fx.time_ms, 0, 10), NL_OUTCOME_OK);
    assert_null(nl_state_agent(fx.state, "a"));  // with its last task
    fx_close(&fx);
}

static void test_a_deleted_one_comes_back(void **state) {
    (void)state;
    struct fx fx;
    fx_open(&fx, NULL);
    fx_agent(&fx, "a");
    fx_expect(fx_submit(&fx, "t", "a", "true", 0), NL_OUTCOME_OK);
    fx_expect(delete_agent(&fx, "a", true), NL_OUTCOME_OK);
    fx_expect(fx_token(&fx, "a", 2), NL_OUTCOME_OK);
    assert_true(is_listed(&fx, "a"));
    assert_int_equal(nl_state_agent(fx.state, "a")->connection, NL_AGENT_LOST);
    fx_expect(fx_register(&fx, (struct fx_hello){.agent = "a", .token = 1}), NL_OUTCOME_BAD_TOKEN);
    fx_expect(fx_register(&fx, (struct fx_hello){.agent = "a", .token = 2}), NL_OUTCOME_OK);
    assert_true(nl_state_agent(fx.state, "a")->epoch > 1);  // P7
    fx.time_ms += 1000;
    fx_expect(fx_prune(&fx, fx.time_ms, 0, 10), NL_OUTCOME_OK);
    assert_non_null(nl_state_agent(fx.state, "a"));
    // One that never connected leaves nothing.
    fx_expect(fx_token(&fx, "b", 1), NL_OUTCOME_OK);
    fx_expect(delete_agent(&fx, "b", false), NL_OUTCOME_OK);
    assert_null(nl_state_agent(fx.state, "b"));
    fx_close(&fx);
}

// Whoever gets the name next begins anew. By earlier rules it was still paused.
static void test_a_pause_ends_with_the_agent(void **state) {
    (void)state;
    for (uint32_t rules = NL_STATE_RULES_HOSTS - 1; rules <= NL_STATE_RULES_HOSTS; rules++) {
        struct fx fx;
        fx_open(&fx, NULL);
        fx_agent(&fx, "a");
        fx_expect(fx_submit(&fx, "t", "a", "true", 0), NL_OUTCOME_OK);
        fx_expect(
            fx_register(&fx, (struct fx_hello){.agent = "a", .sealing_certificate = "certificate"}),
            NL_OUTCOME_OK);
        fx_expect(fx_pause(&fx, "a", "disk"), NL_OUTCOME_OK);
        fx.rules = rules;
        fx_expect(delete_agent(&fx, "a", true), NL_OUTCOME_OK);
        fx_expect(fx_token(&fx, "a", 2), NL_OUTCOME_OK);
        const struct nl_agent *agent = nl_state_agent(fx.state, "a");
        assert_int_equal(agent->paused != NULL, rules < NL_STATE_RULES_HOSTS);
        assert_int_equal(agent->sealing_certificate != NULL, rules < NL_STATE_RULES_HOSTS);
        fx_close(&fx);
    }
}

// Its record goes at once, by whatever rules; fx_check counts again.
static void test_nothing_is_left_of_one_without_tasks(void **state) {
    (void)state;
    for (uint32_t rules = NL_STATE_RULES_HOSTS - 1; rules <= NL_STATE_RULES_HOSTS; rules++) {
        struct fx fx;
        struct nl_state_counts counts;
        fx_open(&fx, NULL);
        fx_agent(&fx, "a");
        fx_expect(
            fx_register(&fx, (struct fx_hello){.agent = "a", .sealing_certificate = "certificate"}),
            NL_OUTCOME_OK);
        fx_expect(fx_pause(&fx, "a", "disk"), NL_OUTCOME_OK);
        fx.rules = rules;
        fx_expect(delete_agent(&fx, "a", true), NL_OUTCOME_OK);
        assert_null(nl_state_agent(fx.state, "a"));
        nl_state_counts(fx.state, &counts);
        assert_int_equal(counts.agents_paused, 0);
        assert_int_equal(counts.agents_sealing, 0);
        fx_close(&fx);
    }
}

// Nodes of the version before may have to load it as long as nothing of this was used.
static void test_snapshot_version(void **state) {
    (void)state;
    struct fx fx;
    size_t len;
    fx_open(&fx, NULL);
    fx_agent(&fx, "a");
    uint8_t *data = fx_snapshot(fx.state, &len);
    assert_int_equal(data[6], 3);  // the header's first field
    free(data);
    fx_expect(label_agent(&fx, "a", "role", "web"), NL_OUTCOME_OK);
    data = fx_snapshot(fx.state, &len);
    assert_int_equal(data[6], 5);
    free(data);
    fx_expect(label_agent(&fx, "a", "role", NULL), NL_OUTCOME_OK);
    data = fx_snapshot(fx.state, &len);
    assert_int_equal(data[6], 3);
    free(data);
    fx_close(&fx);
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_each_host_gets_its_own),
        cmocka_unit_test(test_a_token_ends),
        cmocka_unit_test(test_labels_of_the_cluster_outrank),
        cmocka_unit_test(test_delete),
        cmocka_unit_test(test_a_deleted_one_comes_back),
        cmocka_unit_test(test_a_pause_ends_with_the_agent),
        cmocka_unit_test(test_nothing_is_left_of_one_without_tasks),
        cmocka_unit_test(test_snapshot_version),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
