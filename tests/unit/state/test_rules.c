// Nodes of different versions: what all of them know is what may be proposed, and a node that meets
// what it doesn't know stops instead of coming to another state.

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "cluster/state/frame.h"
#include "common/base/err.h"
#include "common/proto/feature_version.h"
#include "tests/unit/state/fixture.h"

static struct fx fx;

static void node_up(uint64_t id, const char *version) {
    Nodelink__V1__Command command = NODELINK__V1__COMMAND__INIT;
    Nodelink__V1__NodeUp m = NODELINK__V1__NODE_UP__INIT;
    m.node = id;
    m.node_boot = 100 + fx.sequence;
    m.version = (char *)(uintptr_t)version;
    command.body_case = NODELINK__V1__COMMAND__BODY_NODE_UP;
    command.node_up = &m;
    fx_expect(fx_apply(&fx, &command), NL_OUTCOME_OK);
}

static void test_what_a_version_says(void **unused) {
    (void)unused;
    static const struct {
        const char *version;
        uint32_t rules;
    } cases[] = {
        {"0.1.0", NL_STATE_RULES_UNSAID},
        {"", NL_STATE_RULES_UNSAID},
        {"0.1.0+rules.0", 0},
        {"0.1.0+rules.4", 4},
        {"0.1.0+build.7", NL_STATE_RULES_UNSAID},
        {"0.1.0+rules.12.dirty", 12},
        {"0.1.0+rules.", 0},
    };
    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        struct nl_node node = {.version = (char *)(uintptr_t)cases[i].version};
        assert_int_equal(nl_node_rules(&node), cases[i].rules);
    }
    struct nl_node node = {.version = (char *)(uintptr_t) "+rules.99999999999999999999"};
    assert_true(nl_node_rules(&node) >= 1000000);
    assert_int_equal(nl_node_rules(NULL), NL_STATE_RULES_UNSAID);
    node.version = NULL;
    assert_int_equal(nl_node_rules(&node), NL_STATE_RULES_UNSAID);
    char text[64];
    nl_state_version_text("0.1.0", NL_STATE_RULES, text, sizeof text);
    node.version = text;
    assert_int_equal(nl_node_rules(&node), NL_STATE_RULES);
    assert_int_equal(strncmp(text, "0.1.0+", 6), 0);
}

static void expect_common(uint32_t rules, uint64_t node) {
    static const uint64_t members[] = {1, 2, 3};
    uint64_t got = 0;
    assert_int_equal(nl_state_common_rules(fx.state, members, 3, NL_FEATURE_VERSION_OLDEST, &got),
                     rules);
    assert_int_equal(got, node);
}

// A rolling upgrade, node by node, and a step back.
static void test_the_oldest_node_decides(void **unused) {
    (void)unused;
    char mine[64], newer[64];
    nl_state_version_text("0.2.0", NL_STATE_RULES, mine, sizeof mine);
    nl_state_version_text("0.3.0", NL_STATE_RULES + 3, newer, sizeof newer);
    fx_open(&fx, NULL);
    fx.rules = NL_STATE_RULES_UNSAID;
    node_up(1, mine);
    node_up(2, mine);
    node_up(3, "0.1.0");
    expect_common(NL_STATE_RULES_UNSAID, 3);
    node_up(3, mine);
    expect_common(NL_STATE_RULES, 0);
    node_up(2, newer);  // nobody proposes by rules that he doesn't know himself
    expect_common(NL_STATE_RULES, 0);
    node_up(2, "0.1.9+rules.2");
    expect_common(2, 2);
    fx_close(&fx);
}

static void test_a_node_that_was_never_up_counts_as_the_given_version(void **) {
    static const uint64_t members[] = {1, 2};
    char mine[64];
    uint64_t got = 0;
    nl_state_version_text("0.6.0", NL_STATE_RULES, mine, sizeof mine);
    fx_open(&fx, NULL);
    fx.rules = NL_STATE_RULES_UNSAID;
    node_up(1, mine);
    assert_int_equal(nl_state_common_rules(fx.state, members, 2, 7, &got), 7);
    assert_int_equal(got, 2);
    assert_int_equal(nl_state_common_rules(fx.state, members, 2, NL_FEATURE_VERSION_OLDEST, &got),
                     NL_FEATURE_VERSION_OLDEST);
    assert_false(nl_state_is_supported(fx.state));
    fx_close(&fx);
}

// A restored backup can contain the record of an old node whose id a new member has.
static void test_the_common_version_is_never_below_that_of_the_state(void **) {
    fx_open(&fx, NULL);
    node_up(1, "0.3.0+rules.17");
    assert_true(nl_state_is_supported(fx.state));
    expect_common(NL_STATE_RULES, 0);
    fx_close(&fx);
}

static uint8_t *noop_of(uint32_t rules, size_t *ret_len) {
    Nodelink__V1__Command command = NODELINK__V1__COMMAND__INIT;
    Nodelink__V1__Noop noop = NODELINK__V1__NOOP__INIT;
    command.proposer = 1;
    command.boot = 1;
    command.sequence = 1000;
    command.time_ms = 1;
    command.rules = rules;
    command.body_case = NODELINK__V1__COMMAND__BODY_NOOP;
    command.noop = &noop;
    uint8_t *data = malloc(nodelink__v1__command__get_packed_size(&command));
    *ret_len = nodelink__v1__command__pack(&command, data);
    return data;
}

static void test_commands_of_later_rules_stop_the_node(void **unused) {
    (void)unused;
    uint8_t before[NL_STATE_HASH_LEN], after[NL_STATE_HASH_LEN];
    size_t len;
    fx_open(&fx, NULL);
    fx_agent(&fx, "a");
    nl_state_hash(fx.state, before);
    uint8_t *later = noop_of(NL_STATE_RULES + 1, &len);
    assert_int_equal(nl_state_command_check(later, len, NULL), NL_EVERSION);
    assert_int_equal(nl_state_apply(fx.state, 999, later, len, NULL, NULL), NL_EVERSION);
    nl_state_hash(fx.state, after);
    assert_memory_equal(before, after, sizeof before);
    assert_true(nl_state_index(fx.state) < 999);
    free(later);
    uint8_t *known = noop_of(NL_STATE_RULES, &len);
    assert_int_equal(nl_state_command_check(known, len, NULL), NL_OK);
    assert_int_equal(nl_state_apply(fx.state, 999, known, len, NULL, NULL), NL_OK);
    free(known);
    fx_close(&fx);
}

// The snapshot's format does not raise the feature version of the state in it.
static void test_a_snapshot_keeps_the_feature_version(void **unused) {
    (void)unused;
    for (uint32_t rules = NL_STATE_RULES_UNSAID; rules <= NL_STATE_RULES; rules++) {
        uint8_t before[NL_STATE_HASH_LEN], after[NL_STATE_HASH_LEN];
        size_t len;
        fx_open(&fx, NULL);
        fx.rules = rules;
        fx_agent(&fx, "a");
        nl_state_hash(fx.state, before);
        uint8_t *data = fx_snapshot(fx.state, &len);
        assert_int_equal(data[NL_FRAME_HEAD + 1], NL_SNAPSHOT_VERSION);
        assert_int_equal(nl_state_restore(fx.state, data, len), NL_OK);
        nl_state_hash(fx.state, after);
        assert_memory_equal(before, after, sizeof before);
        assert_int_equal(nl_state_is_safe(fx.state), rules >= NL_STATE_RULES_SAFE);
        assert_int_equal(nl_state_is_supported(fx.state), rules >= 19);
        free(data);
        fx_close(&fx);
    }
}

// Rules 5 keep the id of the request that submitted a task; earlier nodes leave it out, so those
// that are here must do so, too.
static void test_request_ids_came_with_rules_5(void **unused) {
    Nodelink__V1__TaskSpec spec = NODELINK__V1__TASK_SPEC__INIT;
    Nodelink__V1__TaskSubmit submit = NODELINK__V1__TASK_SUBMIT__INIT;
    Nodelink__V1__Command command = NODELINK__V1__COMMAND__INIT;
    (void)unused;
    fx_open(&fx, NULL);
    fx_agent(&fx, "a");
    spec.agent_id = (char *)"a";
    spec.cmd = (char *)"true";
    submit.spec = &spec;
    submit.request_id = (char *)"r";
    command.body_case = NODELINK__V1__COMMAND__BODY_TASK_SUBMIT;
    command.task_submit = &submit;
    for (fx.rules = 4; fx.rules <= 5; fx.rules++) {
        submit.task_id = (char *)(fx.rules == 4 ? "t4" : "t5");
        assert_int_equal(fx_apply(&fx, &command).code, NL_OUTCOME_OK);
    }
    const char *none = nl_state_task(fx.state, "t4")->request_id;
    assert_true(none == NULL || *none == '\0');
    assert_string_equal(nl_state_task(fx.state, "t5")->request_id, "r");
    fx_close(&fx);
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_what_a_version_says),
        cmocka_unit_test(test_the_oldest_node_decides),
        cmocka_unit_test(test_a_node_that_was_never_up_counts_as_the_given_version),
        cmocka_unit_test(test_the_common_version_is_never_below_that_of_the_state),
        cmocka_unit_test(test_commands_of_later_rules_stop_the_node),
        cmocka_unit_test(test_a_snapshot_keeps_the_feature_version),
        cmocka_unit_test(test_request_ids_came_with_rules_5),
    };
    return cmocka_run_group_tests_name("rules", tests, NULL, NULL);
}
