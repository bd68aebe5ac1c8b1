// Tests how agents join the cluster, are deleted, and get labels from the cluster.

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
    uint8_t token, secret;  // if `secret` is 0, the correct secret is sent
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

// Sets a label on the agent, or removes the label if `value` is NULL.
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

// Simulates a node restart: reloads the state from a snapshot and checks that it is unchanged.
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
    // The agent repeats its join as if the reply was lost, and gets the same name again.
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
    fx_expect(join(&fx, "t", first), NL_OUTCOME_EXISTED);  // this host has already joined
    fx.time_ms += DAY_MS;
    fx_expect(make_token(&fx, "v", 9, NULL), NL_OUTCOME_OK);
    fx_expect(join(&fx, "u", other), NL_OUTCOME_BAD_TOKEN);  // the expired token has been deleted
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
    fx_expect(label_agent(&fx, "a", "role", "db"), NL_OUTCOME_OK);  // replaces the old value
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
    // The deleted agent's task remains, failed with a reason. The agent is no longer listed.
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
    assert_null(nl_state_agent(fx.state, "a"));  // the agent's record is removed with its last task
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
    // Deleting an agent that never connected leaves no record.
    fx_expect(fx_token(&fx, "b", 1), NL_OUTCOME_OK);
    fx_expect(delete_agent(&fx, "b", false), NL_OUTCOME_OK);
    assert_null(nl_state_agent(fx.state, "b"));
    fx_close(&fx);
}

// A new agent that reuses a deleted agent's name is not paused. In older feature versions it
// inherited the pause.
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

// Deleting an agent without tasks removes its record immediately, in every feature version.
// fx_check verifies the counters.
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
        assert_int_equal(counts.agents_total, 0);
        fx_close(&fx);
    }
}

static void test_tokens_at_their_bounds(void **state) {
    (void)state;
    static const struct {
        char *id;
        size_t secret_len, labels;
        uint64_t valid_ms;
        uint32_t uses;
        enum nl_outcome_code code;
    } rows[] = {
        {"t 1", HASH, 0, 1, 1, NL_OUTCOME_INVALID},
        {"t", HASH - 1, 0, 1, 1, NL_OUTCOME_INVALID},
        {"t", HASH, NL_STATE_LABELS_MAX + 1, 1, 1, NL_OUTCOME_INVALID},
        {"t", HASH, 0, 0, 1, NL_OUTCOME_INVALID},
        {"t", HASH, 0, 366ull * DAY_MS + 1, 1, NL_OUTCOME_INVALID},
        {"t", HASH, 0, 1, 100001, NL_OUTCOME_INVALID},
        {"least", HASH, 0, 1, 1, NL_OUTCOME_OK},
        {"most", HASH, NL_STATE_LABELS_MAX, 366ull * DAY_MS, 100000, NL_OUTCOME_OK},
    };
    struct fx fx;
    uint8_t secret[HASH] = {1};
    Nodelink__V1__Label label = NODELINK__V1__LABEL__INIT, *labels[NL_STATE_LABELS_MAX + 1];
    Nodelink__V1__JoinTokenCreate m = NODELINK__V1__JOIN_TOKEN_CREATE__INIT;
    label.key = label.value = "k";
    for (size_t i = 0; i <= NL_STATE_LABELS_MAX; i++) {
        labels[i] = &label;
    }
    m.labels = labels;
    fx_open(&fx, NULL);
    for (size_t i = 0; i < sizeof rows / sizeof *rows; i++) {
        m.id = rows[i].id;
        m.secret_sha256 = (ProtobufCBinaryData){rows[i].secret_len, secret};
        m.n_labels = rows[i].labels;
        m.valid_ms = rows[i].valid_ms;
        m.uses = rows[i].uses;
        fx_expect(fx_do(&fx, JOIN_TOKEN_CREATE, &m), rows[i].code);
    }
    assert_int_equal(fx.outcome.value, fx.time_ms + m.valid_ms);
    assert_string_equal(nl_state_join_token_next(fx.state, "")->id, "least");
    assert_string_equal(nl_state_join_token_next(fx.state, "least")->id, "most");
    assert_null(nl_state_join_token_next(fx.state, "most"));
    fx_close(&fx);
}

static void test_a_token_ends_to_the_millisecond(void **state) {
    (void)state;
    static const struct {
        int64_t after_ms;
        enum nl_outcome_code code;
    } rows[] = {{-1, NL_OUTCOME_OK},
                {0, NL_OUTCOME_TOO_LATE},
                {DAY_MS, NL_OUTCOME_TOO_LATE},
                {DAY_MS + 1, NL_OUTCOME_BAD_TOKEN}};
    for (size_t i = 0; i < sizeof rows / sizeof *rows; i++) {
        struct fx fx;
        fx_open(&fx, NULL);
        fx.time_ms = make_token(&fx, "t", 1, NULL).value + (uint64_t)(rows[i].after_ms - 10);
        fx_expect(make_token(&fx, "u", 1, NULL), NL_OUTCOME_OK);
        fx.time_ms = 0;  // the state's clock never moves back, so it keeps its current value
        fx_expect(join(&fx, "t", (struct host){.name = "a", .token = 1}), rows[i].code);
        fx_close(&fx);
    }
}

static void test_a_revoked_token_makes_room(void **state) {
    (void)state;
    struct fx fx;
    char id[16];
    Nodelink__V1__JoinTokenRevoke m = NODELINK__V1__JOIN_TOKEN_REVOKE__INIT;
    fx_open(&fx, NULL);
    fx.unchecked = true;
    for (unsigned i = 0; i < NL_STATE_JOIN_TOKENS_MAX; i++) {
        snprintf(id, sizeof id, "t%u", i);
        fx_expect(make_token(&fx, id, 1, NULL), NL_OUTCOME_OK);
    }
    fx.unchecked = false;
    fx_expect(make_token(&fx, "more", 1, NULL), NL_OUTCOME_LIMIT);
    m.id = "t7";
    fx_expect(fx_do(&fx, JOIN_TOKEN_REVOKE, &m), NL_OUTCOME_OK);
    fx_expect(fx_do(&fx, JOIN_TOKEN_REVOKE, &m), NL_OUTCOME_NOTHING);
    fx_expect(join(&fx, "t7", (struct host){.name = "a", .token = 1}), NL_OUTCOME_BAD_TOKEN);
    fx_expect(make_token(&fx, "more", 1, NULL), NL_OUTCOME_OK);
    fx_close(&fx);
}

static void test_a_join_is_strict(void **state) {
    (void)state;
    static const struct {
        char *name;
        size_t token_len, secret_len;
        enum nl_outcome_code code;
    } rows[] = {
        {"two words", HASH, HASH, NL_OUTCOME_INVALID}, {"a", HASH - 1, HASH, NL_OUTCOME_INVALID},
        {"a", HASH, HASH + 1, NL_OUTCOME_BAD_TOKEN},   {"a", HASH, HASH, NL_OUTCOME_OK},
        {"b", HASH, HASH, NL_OUTCOME_LIMIT},           {"a", HASH, HASH, NL_OUTCOME_EXISTED},
    };
    struct fx fx;
    uint8_t bytes[HASH + 1];
    Nodelink__V1__AgentJoin m = NODELINK__V1__AGENT_JOIN__INIT;
    memset(bytes, 7, sizeof bytes);
    fx_open(&fx, &(struct nl_state_limits){.agents_max = 1});
    fx_expect(make_token(&fx, "t", 9, NULL), NL_OUTCOME_OK);
    m.token_id = "t";
    m.exact = true;
    for (size_t i = 0; i < sizeof rows / sizeof *rows; i++) {
        m.agent_id = rows[i].name;
        m.token_sha256 = (ProtobufCBinaryData){rows[i].token_len, bytes};
        m.secret_sha256 = (ProtobufCBinaryData){rows[i].secret_len, bytes};
        fx_expect(fx_do(&fx, AGENT_JOIN, &m), rows[i].code);
    }
    assert_int_equal(nl_state_join_token_next(fx.state, NULL)->uses, 1);
    fx_close(&fx);
}

static void test_a_name_needs_room_for_its_number(void **state) {
    (void)state;
    struct fx fx;
    char name[NL_STATE_ID_MAX + 1] = "";
    fx_open(&fx, NULL);
    fx_expect(make_token(&fx, "t", 9, NULL), NL_OUTCOME_OK);
    for (size_t len = NL_STATE_ID_MAX - 2; len <= NL_STATE_ID_MAX; len++) {
        memset(name, 'n', len);
        fx_expect(join(&fx, "t", (struct host){.name = name, .token = 1}), NL_OUTCOME_OK);
        fx_expect(join(&fx, "t", (struct host){.name = name, .token = 2}),
                  len + 2 <= NL_STATE_ID_MAX ? NL_OUTCOME_OK : NL_OUTCOME_CONFLICT);
    }
    fx_close(&fx);
}

static void test_an_agent_leaves_with_its_own_token(void **state) {
    (void)state;
    struct fx fx;
    uint8_t token[HASH];
    Nodelink__V1__AgentDelete m = NODELINK__V1__AGENT_DELETE__INIT;
    fx_open(&fx, NULL);
    fx_expect(fx_token(&fx, "a", 1), NL_OUTCOME_OK);
    m.agent_id = "a";
    m.token_sha256 = filled(token, 2);
    fx_expect(fx_do(&fx, AGENT_DELETE, &m), NL_OUTCOME_BAD_TOKEN);
    m.token_sha256 = filled(token, 1);
    m.token_sha256.len--;
    fx_expect(fx_do(&fx, AGENT_DELETE, &m), NL_OUTCOME_BAD_TOKEN);
    m.token_sha256.len++;
    fx_expect(fx_do(&fx, AGENT_DELETE, &m), NL_OUTCOME_OK);
    fx_close(&fx);
}

static void test_so_many_labels(void **state) {
    (void)state;
    struct fx fx;
    char key[16];
    fx_open(&fx, NULL);
    fx_agent(&fx, "a");
    for (unsigned i = 0; i < NL_STATE_LABELS_MAX; i++) {
        snprintf(key, sizeof key, "k%u", i);
        fx_expect(label_agent(&fx, "a", key, "v"), NL_OUTCOME_OK);
    }
    fx_expect(label_agent(&fx, "a", "more", "v"), NL_OUTCOME_LIMIT);
    fx_expect(label_agent(&fx, "a", "k7", "w"), NL_OUTCOME_OK);
    assert_int_equal(nl_state_agent(fx.state, "a")->n_set_labels, NL_STATE_LABELS_MAX);
    fx_close(&fx);
}

// Returns the name of agent `i`, which is also the ID of its task. Higher numbers sort first.
static const char *numbered(unsigned i) {
    static char id[16];
    snprintf(id, sizeof id, "a%u", 999 - i);
    return id;
}

// Deletes three agents for every two that are pruned, so that the queue of deleted agents has to
// move its entries and grow.
static void test_deleted_ones_go_with_their_last_tasks(void **state) {
    (void)state;
    enum { AGENTS = 75 };
    struct fx fx;
    unsigned deleted = 0;
    fx_open(&fx, &(struct nl_state_limits){.events_max = 4});
    for (unsigned gone = 0; gone < AGENTS; gone++) {
        for (; deleted < AGENTS && deleted < 2 + gone * 3 / 2; deleted++) {
            fx_agent(&fx, numbered(deleted));
            fx_submit(&fx, numbered(deleted), numbered(deleted), "true", 0);
            fx_expect(delete_agent(&fx, numbered(deleted), true), NL_OUTCOME_OK);
        }
        if (gone == AGENTS - 20 || gone == AGENTS - 2) {
            restart(&fx);
        }
        assert_non_null(nl_state_agent(fx.state, numbered(gone)));
        assert_int_equal(fx_prune(&fx, UINT64_MAX, 0, 1).value, 1);
        assert_null(nl_state_agent(fx.state, numbered(gone)));
    }
    fx_close(&fx);
}

static void test_deleted_twice_it_stays_for_the_later_tasks(void **state) {
    (void)state;
    struct fx fx;
    fx_open(&fx, NULL);
    for (unsigned i = 0; i < 2; i++) {
        fx_expect(fx_token(&fx, "a", 1), NL_OUTCOME_OK);
        const struct nl_agent *agent = nl_state_agent(fx.state, "a");
        assert_int_equal(agent->connection, NL_AGENT_NEVER_CONNECTED);
        assert_int_equal(agent->disconnected_ms, 0);
        assert_null(agent->disconnect_reason);
        fx_expect(fx_submit(&fx, numbered(i), "a", "true", 1000), NL_OUTCOME_OK);
        fx_expect(delete_agent(&fx, "a", true), NL_OUTCOME_OK);
    }
    fx_prune(&fx, UINT64_MAX, 0, 1);
    assert_non_null(nl_state_agent(fx.state, "a"));
    fx_prune(&fx, UINT64_MAX, 0, 1);
    assert_null(nl_state_agent(fx.state, "a"));
    fx_close(&fx);
}

static void test_a_pause_says_whether_it_is_news(void **state) {
    (void)state;
    static const struct {
        const char *reason;
        bool changed;
    } rows[] = {{"", false}, {"disk", true}, {"fan", false}, {"", true}};
    struct fx fx;
    fx_open(&fx, NULL);
    fx_agent(&fx, "a");
    for (size_t i = 0; i < sizeof rows / sizeof *rows; i++) {
        fx_expect(fx_pause(&fx, "a", rows[i].reason), NL_OUTCOME_OK);
        assert_int_equal(fx.outcome.value, rows[i].changed);
        const char *paused = nl_state_agent(fx.state, "a")->paused;
        assert_string_equal(paused != NULL ? paused : "", rows[i].reason);
    }
    // Resuming a disconnected agent does not dispatch its pending task.
    fx_disconnect(&fx, "a", 1);
    fx_expect(fx_submit(&fx, "t", "a", "true", 0), NL_OUTCOME_OK);
    fx_expect(fx_pause(&fx, "a", ""), NL_OUTCOME_OK);
    assert_int_equal(fx_task_state(&fx, "t"), NL_TASK_PENDING);
    fx_close(&fx);
}

static void test_certificates_are_kept_from_their_rules_on(void **state) {
    (void)state;
    struct fx fx;
    fx_open(&fx, NULL);
    fx_agent(&fx, "a");
    for (fx.rules = NL_STATE_RULES_HOSTS - 1; fx.rules <= NL_STATE_RULES_HOSTS; fx.rules++) {
        fx_register(&fx, (struct fx_hello){.agent = "a", .sealing_certificate = "certificate"});
        assert_int_equal(nl_state_agent(fx.state, "a")->sealing_certificate != NULL,
                         fx.rules == NL_STATE_RULES_HOSTS);
    }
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
        cmocka_unit_test(test_tokens_at_their_bounds),
        cmocka_unit_test(test_a_token_ends_to_the_millisecond),
        cmocka_unit_test(test_a_revoked_token_makes_room),
        cmocka_unit_test(test_a_join_is_strict),
        cmocka_unit_test(test_a_name_needs_room_for_its_number),
        cmocka_unit_test(test_an_agent_leaves_with_its_own_token),
        cmocka_unit_test(test_so_many_labels),
        cmocka_unit_test(test_deleted_ones_go_with_their_last_tasks),
        cmocka_unit_test(test_deleted_twice_it_stays_for_the_later_tasks),
        cmocka_unit_test(test_a_pause_says_whether_it_is_news),
        cmocka_unit_test(test_certificates_are_kept_from_their_rules_on),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
