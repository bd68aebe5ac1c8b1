// Tests that work starts only while its owner has permission, that reusing a name grants no
// permissions, and that the task IDs of a run are reserved.

#include <stdlib.h>
#include <string.h>

#include "cluster/state/rights.h"
#include "common/base/err.h"
#include "tests/unit/state/run_fixture.h"

enum { ANN = 7, OTHER_ANN = 8, FIRST_MS = 600000 };

static void open_at(struct fx *fx, uint32_t rules) {
    open_fleet_at(fx, 2, rules);
    fx_user(fx, "ann", "operator", ANN);
}

static Nodelink__V1__TaskSpec spec_of_ann(const struct fx *fx) {
    Nodelink__V1__TaskSpec spec = SPEC;
    spec.agent_id = (char *)"a1";
    spec.cmd = (char *)"true";
    spec.submitted_by = (char *)"ann";
    spec.submitter_id = nl_state_access(fx->state, NL_ACCESS_USER, "ann")->user_id;
    return spec;
}

static void remove_ann(struct fx *fx) {
    Nodelink__V1__AccessRemove m = NODELINK__V1__ACCESS_REMOVE__INIT;
    m.user = (char *)"ann";
    fx_expect(fx_do(fx, ACCESS_REMOVE, &m), NL_OUTCOME_OK);
}

// Replaces the state with one that is restored from its own snapshot.
static void reload(struct fx *fx) {
    size_t len;
    uint8_t *data = fx_snapshot(fx->state, &len);
    assert_int_equal(nl_state_restore(fx->state, data, len), NL_OK);
    free(data);
}

static void test_a_submit_is_checked_when_it_applies(void **state) {
    (void)state;
    struct fx fx;
    open_at(&fx, NL_STATE_RULES_SAFE);
    Nodelink__V1__TaskSpec spec = spec_of_ann(&fx);
    fx_expect(fx_submit_spec(&fx, "before", &spec), NL_OUTCOME_OK);
    fx_user(&fx, "ann", "viewer", OTHER_ANN);
    fx_expect(fx_submit_spec(&fx, "demoted", &spec), NL_OUTCOME_DENIED);
    fx_expect(fx_submit_spec(&fx, "before", &spec), NL_OUTCOME_EXISTED);
    fx_user(&fx, "ann", "operator", OTHER_ANN);  // changing the roles keeps the user's ID
    reload(&fx);
    fx_expect(fx_submit_spec(&fx, "promoted", &spec), NL_OUTCOME_OK);
    remove_ann(&fx);
    fx_expect(fx_submit_spec(&fx, "removed", &spec), NL_OUTCOME_DENIED);
    fx_user(&fx, "ann", "admin", OTHER_ANN);
    fx_expect(fx_submit_spec(&fx, "namesake", &spec), NL_OUTCOME_DENIED);
    fx_close(&fx);
}

// The test runs with the feature version NL_STATE_RULES_SAFE, in which a removed user's waiting
// work fails, and with the previous version, in which that work still starts.
static void test_deferred_work_of_a_removed_user(void **state) {
    (void)state;
    for (uint32_t rules = NL_STATE_RULES_SAFE - 1; rules <= NL_STATE_RULES_SAFE; rules++) {
        bool safe = rules == NL_STATE_RULES_SAFE;
        enum nl_task_state expected = safe ? NL_TASK_FAILED : NL_TASK_DISPATCHED;
        struct fx fx;
        open_at(&fx, rules);
        Nodelink__V1__TaskSpec spec = spec_of_ann(&fx);
        Plan plan = PLAN;
        plan.spec = &spec;
        plan.parallel = 1;
        fx_expect(create(&fx, "r", &plan, 2), NL_OUTCOME_OK);
        spec.attempts = 2;
        fx_expect(fx_submit_spec(&fx, "retried", &spec), NL_OUTCOME_OK);
        fx_expect(fx_disconnect(&fx, "a2", 1), NL_OUTCOME_OK);
        spec.agent_id = (char *)"a2";
        fx_expect(fx_submit_spec(&fx, "pending", &spec), NL_OUTCOME_OK);
        remove_ann(&fx);

        fx_expect(fx_register(&fx, (struct fx_hello){.agent = "a2"}), NL_OUTCOME_OK);
        assert_int_equal(fx_task_state(&fx, "pending"), expected);
        fx_finish(&fx, "retried", "a1", 1, NODELINK__V1__TASK_RESULT__KIND__EXITED, 1);
        assert_int_equal(fx_task_state(&fx, "retried"), expected);
        end(&fx, "r", 1, 0);
        expect(&fx, "r", safe ? "+0" : "+r", safe ? NL_RUN_STOPPED : NL_RUN_GOES, safe);
        if (safe) {
            assert_string_equal(nl_state_run(fx.state, "r")->reason,
                                "its owner, user ann, was removed");
        }
        fx_close(&fx);
    }
}

static Plan locked_plan(Nodelink__V1__TaskSpec *spec) {
    static uint32_t one_by_one[] = {1};
    Plan plan = PLAN;
    plan.spec = spec;
    plan.batches = one_by_one;
    plan.n_batches = 1;
    plan.lock = (char *)"db";
    return plan;
}

static enum nl_outcome_code take_lock(struct fx *fx) {
    Plan plan = PLAN;
    plan.lock = (char *)"db";
    return create(fx, "next", &plan, 1).code;
}

// Feature version 16 leaves the run paused, and the upgrade to the next version ends it.
static void test_a_removed_user_s_paused_run_releases_its_lock(void **state) {
    (void)state;
    for (uint32_t rules = NL_STATE_RULES_PLANS; rules <= NL_STATE_RULES_SHELLS; rules++) {
        struct fx fx;
        open_at(&fx, rules);
        Nodelink__V1__TaskSpec spec = spec_of_ann(&fx);
        Plan plan = locked_plan(&spec);
        plan.ask = true;
        fx_expect(create(&fx, "r", &plan, 2), NL_OUTCOME_OK);
        end(&fx, "r", 1, 0);
        remove_ann(&fx);
        if (rules == NL_STATE_RULES_PLANS) {
            expect(&fx, "r", "+.", NL_RUN_PAUSED, false);
            assert_int_equal(take_lock(&fx), NL_OUTCOME_LOCKED);
            fx.rules = NL_STATE_RULES_SHELLS;
            fx_user(&fx, "bob", "viewer", OTHER_ANN);
        }
        expect(&fx, "r", "+.", NL_RUN_STOPPED, true);
        assert_string_equal(nl_state_run(fx.state, "r")->reason,
                            "its owner, user ann, was removed");
        assert_int_equal(take_lock(&fx), NL_OUTCOME_OK);
        fx_close(&fx);
    }
}

static void test_a_removed_user_s_command_keeps_the_lock_until_it_ends(void **state) {
    (void)state;
    for (size_t hosts = 1; hosts <= 2; hosts++) {
        struct fx fx;
        open_at(&fx, NL_STATE_RULES_SHELLS);
        Nodelink__V1__TaskSpec spec = spec_of_ann(&fx);
        Plan plan = locked_plan(&spec);
        fx_expect(create(&fx, "r", &plan, hosts), NL_OUTCOME_OK);
        remove_ann(&fx);
        reload(&fx);
        assert_int_equal(take_lock(&fx), NL_OUTCOME_LOCKED);
        end(&fx, "r", 1, 0);
        expect(&fx, "r", hosts == 1 ? "+" : "+.", hosts == 1 ? NL_RUN_ENDED : NL_RUN_STOPPED, true);
        assert_int_equal(take_lock(&fx), NL_OUTCOME_OK);
        fx_close(&fx);
    }
}

static void test_a_removed_user_s_run_does_not_wait_for_a_host(void **state) {
    (void)state;
    struct fx fx;
    open_at(&fx, NL_STATE_RULES_SHELLS);
    Nodelink__V1__TaskSpec spec = spec_of_ann(&fx);
    Plan plan = locked_plan(&spec);
    fx_expect(fx_disconnect(&fx, "a2", 1), NL_OUTCOME_OK);
    fx_expect(create(&fx, "r", &plan, 2), NL_OUTCOME_OK);
    fx_expect(create(&fx, "other", &PLAN, 2), NL_OUTCOME_OK);
    end(&fx, "r", 1, 0);
    assert_int_equal(fx_task_state(&fx, "r-2"), NL_TASK_PENDING);
    remove_ann(&fx);
    expect(&fx, "r", "+0", NL_RUN_STOPPED, true);
    expect(&fx, "other", "rr", NL_RUN_GOES, false);
    assert_int_equal(take_lock(&fx), NL_OUTCOME_OK);
    fx_close(&fx);
}

static void test_a_user_from_before_the_upgrade_keeps_its_work(void **state) {
    (void)state;
    struct fx fx;
    open_at(&fx, NL_STATE_RULES_SAFE - 1);
    Nodelink__V1__TaskSpec spec = spec_of_ann(&fx);
    assert_int_equal(spec.submitter_id, 0);
    fx.rules = NL_STATE_RULES_SAFE;
    fx_user(&fx, "ann", "admin", ANN);
    assert_non_null(nl_state_owner(fx.state, &spec));
    remove_ann(&fx);
    fx_user(&fx, "ann", "admin", ANN);
    assert_null(nl_state_owner(fx.state, &spec));
    fx_close(&fx);
}

static void test_a_new_agent_is_told_from_its_predecessor(void **state) {
    (void)state;
    struct fx fx;
    Nodelink__V1__AgentDelete m = NODELINK__V1__AGENT_DELETE__INIT;
    m.agent_id = (char *)"a1";
    m.connected = m.busy = true;
    open_at(&fx, NL_STATE_RULES_SAFE);
    fx_expect(fx_submit(&fx, "old", "a1", "true", 0), NL_OUTCOME_OK);
    fx_expect(fx_do(&fx, AGENT_DELETE, &m), NL_OUTCOME_OK);
    fx_expect(fx_token(&fx, "a1", 2), NL_OUTCOME_OK);
    fx_expect(fx_submit(&fx, "new", "a1", "true", 1000), NL_OUTCOME_OK);
    fx_expect(fx_token(&fx, "a1", 3), NL_OUTCOME_OK);  // a second token keeps the agent's identity
    reload(&fx);
    assert_true(nl_task_of_former_agent(fx.state, nl_state_task(fx.state, "old")));
    assert_false(nl_task_of_former_agent(fx.state, nl_state_task(fx.state, "new")));
    fx_close(&fx);
}

static void test_the_ids_of_an_unfinished_run_are_reserved(void **state) {
    (void)state;
    static const char *const reserved[] = {"r-2", "r-check-1", "r-1-boot", "r-2-verify"};
    static const char *const free_ids[] = {"r",
                                           "r-3",
                                           "r-0",
                                           "r-02",
                                           "r-2x",
                                           "r2",
                                           "rr-2",
                                           "r-check",
                                           "r-boot",
                                           "2",
                                           "r-18446744073709551618"};
    struct fx fx;
    Nodelink__V1__TaskSpec check = SPEC;
    Plan plan = PLAN;
    check.agent_id = (char *)"a1";
    check.cmd = (char *)"true";
    plan.parallel = 1;
    plan.check = &check;
    open_at(&fx, NL_STATE_RULES_SAFE);
    fx_expect(create(&fx, "r", &plan, 2), NL_OUTCOME_OK);
    for (size_t i = 0; i < sizeof reserved / sizeof *reserved; i++) {
        fx_expect(fx_submit(&fx, reserved[i], "a1", "true", 0), NL_OUTCOME_CONFLICT);
    }
    for (size_t i = 0; i < sizeof free_ids / sizeof *free_ids; i++) {
        fx_expect(fx_submit(&fx, free_ids[i], "a1", "true", 0), NL_OUTCOME_OK);
    }
    fx_expect(create(&fx, "r-check", &PLAN, 1), NL_OUTCOME_CONFLICT);
    end(&fx, "r", 1, 0);
    end(&fx, "r", 2, 0);
    expect(&fx, "r", "++", NL_RUN_ENDED, true);
    fx_expect(fx_submit(&fx, "r-2-verify", "a1", "true", 0), NL_OUTCOME_OK);
    fx_close(&fx);
}

static void test_a_schedule_finds_a_free_id(void **state) {
    (void)state;
    struct fx fx;
    Nodelink__V1__TaskSpec spec = SPEC;
    Plan plan = PLAN;
    Nodelink__V1__Schedule schedule = NODELINK__V1__SCHEDULE__INIT;
    Nodelink__V1__ScheduleSet set = NODELINK__V1__SCHEDULE_SET__INIT;
    Nodelink__V1__ScheduleFire fire = NODELINK__V1__SCHEDULE_FIRE__INIT;
    spec.cmd = (char *)"backup";
    plan.spec = &spec;
    schedule.name = fire.name = (char *)"nightly";
    schedule.every_ms = set.next_ms = fire.planned_ms = FIRST_MS;
    schedule.selection = (char *)"*";
    schedule.plan = &plan;
    set.schedule = &schedule;
    fire.version = 1;
    fire.next_ms = 2 * FIRST_MS;
    fire.run_id = (char *)"id";
    fire.agents = agents;
    fire.n_agents = 1;
    open_at(&fx, NL_STATE_RULES_SAFE);
    fx_expect(fx_do(&fx, SCHEDULE_SET, &set), NL_OUTCOME_OK);
    fx_expect(fx_submit(&fx, "id-1", "a2", "true", 0), NL_OUTCOME_OK);
    fx_expect(fx_do(&fx, SCHEDULE_FIRE, &fire), NL_OUTCOME_OK);
    const char *run = nl_state_schedule(fx.state, "nightly")->last_run;
    assert_memory_equal(run, "id.", strlen("id."));
    expect(&fx, run, "r", NL_RUN_GOES, false);
    fx_close(&fx);
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_a_submit_is_checked_when_it_applies),
        cmocka_unit_test(test_deferred_work_of_a_removed_user),
        cmocka_unit_test(test_a_removed_user_s_paused_run_releases_its_lock),
        cmocka_unit_test(test_a_removed_user_s_command_keeps_the_lock_until_it_ends),
        cmocka_unit_test(test_a_removed_user_s_run_does_not_wait_for_a_host),
        cmocka_unit_test(test_a_user_from_before_the_upgrade_keeps_its_work),
        cmocka_unit_test(test_a_new_agent_is_told_from_its_predecessor),
        cmocka_unit_test(test_the_ids_of_an_unfinished_run_are_reserved),
        cmocka_unit_test(test_a_schedule_finds_a_free_id),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
