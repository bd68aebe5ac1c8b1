// Guarantee P21 (a restore starts nothing by itself): tests what counts as evidence that the nodes
// were reverted to older data, and which work is then put on hold.

#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"
#include "tests/unit/state/run_fixture.h"

static struct fx fx;

static int setup(void **state) {
    (void)state;
    open_fleet(&fx, 4);
    return 0;
}

// Checks that the test's final state survives a snapshot and restore.
static int teardown(void **state) {
    size_t len = 0;
    uint64_t held = nl_state_held(fx.state, NULL, NULL);
    uint8_t *data = fx_snapshot(fx.state, &len);
    (void)state;
    assert_int_equal(nl_state_restore(fx.state, data, len), NL_OK);
    assert_int_equal(nl_state_held(fx.state, NULL, NULL), held);
    free(data);
    fx_close(&fx);
    return 0;
}

// Registers an agent whose epoch is `ahead` higher than the one in the state. Returns true if the
// agent's work is put on hold.
static bool hello(const char *agent, int ahead, const char *task, uint64_t task_ms) {
    Nodelink__V1__AgentRegister m = NODELINK__V1__AGENT_REGISTER__INIT;
    uint8_t token[32];
    memset(token, 1, sizeof token);
    m.agent_id = (char *)agent;
    m.node = m.node_boot = 1;
    m.token_sha256 = (ProtobufCBinaryData){sizeof token, token};
    m.extended = true;
    m.journal_id = "journal";
    m.last_epoch = nl_state_agent(fx.state, agent)->epoch + (uint64_t)ahead;
    m.next_epoch = m.last_epoch + 1;
    m.newest_task = (char *)task;
    m.newest_task_ms = task_ms;
    fx_expect(fx_do(&fx, AGENT_REGISTER, &m), NL_OUTCOME_OK);
    return nl_state_agent(fx.state, agent)->held;
}

static uint64_t submit(const char *task, const char *agent) {
    fx_expect(fx_submit(&fx, task, agent, "true", 0), NL_OUTCOME_OK);
    return nl_state_task(fx.state, task)->created_ms;
}

static void release(void) {
    Nodelink__V1__HoldRelease m = NODELINK__V1__HOLD_RELEASE__INIT;
    fx_expect(fx_do(&fx, HOLD_RELEASE, &m), NL_OUTCOME_OK);
    assert_int_equal(nl_state_held(fx.state, NULL, NULL), 0);
}

static void roll_out(const char *id) {
    uint32_t one = 1;
    Plan plan = PLAN;
    plan.batches = &one;
    plan.n_batches = 1;
    fx_expect(create(&fx, id, &plan, 3), NL_OUTCOME_OK);
}

static void each_kind_of_evidence(void **state) {
    (void)state;
    fx_pause(&fx, "a1", "paused");
    assert_true(hello("a1", 0, "never-sent", submit("never-sent", "a1")));
    assert_true(hello("a2", 0, "unknown", fx.time_ms));
    assert_true(hello("a3", 0, "created-again", submit("created-again", "a3") - 1));
    assert_true(hello("a4", 1, "", 0));
}

static void ordinary_history_is_no_evidence(void **state) {
    (void)state;
    uint64_t ms = submit("t", "a1");
    assert_false(hello("a1", 0, "t", ms));
    fx_finish(&fx, "t", "a1", 2, NODELINK__V1__TASK_RESULT__KIND__EXITED, 0);
    assert_false(hello("a1", 0, "t", ms));
    fx_prune(&fx, UINT64_MAX, 0, 10);
    assert_null(nl_state_task(fx.state, "t"));
    assert_false(hello("a1", 0, "t", ms));
    submit("t", "a1");  // a new task reuses the pruned task's ID
    assert_false(hello("a1", 0, "t", ms));
    // An agent with an older epoch is no evidence of a revert, because its tasks were checked at
    // its last registration.
    assert_false(hello("a1", -1, "unknown", fx.time_ms));
    fx_register(&fx, (struct fx_hello){.agent = "a2", .journal = "of the replaced host"});
    assert_false(hello("a2", 5, "", 0));
}

static void a_restore_explains_one_registration(void **state) {
    (void)state;
    assert_int_equal(nl_state_hold(fx.state), NL_OK);
    assert_false(hello("a1", 3, "", 0));
    assert_true(hello("a1", 3, "", 0));
}

static void older_feature_versions_hold_nothing(void **state) {
    (void)state;
    fx_close(&fx);
    open_fleet_at(&fx, 2, NL_STATE_RULES_SAFE);
    assert_false(hello("a1", 1, "", 0));
    assert_int_equal(nl_state_hold(fx.state), NL_OK);
    fx.rules = NL_STATE_RULES_PLANS;
    assert_false(hello("a2", 1, "", 0));  // a backup from an older feature version was restored
}

static void one_agent_holds_only_its_own_work(void **state) {
    (void)state;
    roll_out("old");
    submit("own", "a2");
    assert_true(hello("a2", 1, "", 0));
    // A second report from the same agent is no further evidence that the nodes were reverted.
    assert_true(hello("a2", 1, "", 0));
    assert_int_equal(fx_task_state(&fx, "own"), NL_TASK_PENDING);
    assert_int_equal(fx_task_state(&fx, "old-1"), NL_TASK_DISPATCHED);
    assert_false(nl_state_run(fx.state, "old")->held || nl_state_was_restored(fx.state));
    end(&fx, "old", 1, 0);
    const struct nl_task *second = nl_state_task(fx.state, "old-2");
    assert_true(second->held && second->state == NL_TASK_PENDING);
    assert_int_equal(nl_task_origin_ms(fx.state, second),
                     nl_state_run(fx.state, "old")->created_ms);
    fx_expect(create(&fx, "new", &PLAN, 2), NL_OUTCOME_OK);
    assert_int_equal(fx_task_state(&fx, "new-2"), NL_TASK_DISPATCHED);
    release();
    assert_int_equal(fx_task_state(&fx, "own"), NL_TASK_DISPATCHED);
    assert_int_equal(fx_task_state(&fx, "old-2"), NL_TASK_DISPATCHED);
}

static void two_agents_hold_the_cluster_once(void **state) {
    (void)state;
    roll_out("r");
    hello("a3", 1, "", 0);
    hello("a4", 1, "", 0);
    assert_true(nl_state_run(fx.state, "r")->held);
    end(&fx, "r", 1, 0);  // this task was dispatched before the hold
    assert_null(nl_state_task(fx.state, "r-2"));
    release();
    assert_true(hello("a1", 1, "", 0) && hello("a2", 1, "", 0));
    assert_false(nl_state_run(fx.state, "r")->held);
    assert_true(nl_state_task(fx.state, "r-2")->held);
}

#define TEST(test) cmocka_unit_test_setup_teardown(test, setup, teardown)

int main(void) {
    const struct CMUnitTest tests[] = {
        TEST(each_kind_of_evidence),
        TEST(ordinary_history_is_no_evidence),
        TEST(a_restore_explains_one_registration),
        TEST(older_feature_versions_hold_nothing),
        TEST(one_agent_holds_only_its_own_work),
        TEST(two_agents_hold_the_cluster_once),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
