// Tests the limits on failure records, and how the records reflect upgrades and restores.
#include <stdio.h>
#include <string.h>

#include "cluster/state/failures.h"
#include "common/base/err.h"
#include "tests/unit/state/run_fixture.h"

static struct fx fx;

static Nodelink__V1__ListFailuresReply coverage(void) {
    Nodelink__V1__ListFailuresReply reply = NODELINK__V1__LIST_FAILURES_REPLY__INIT;
    nl_state_failure_coverage(fx.state, nl_state_clock_ms(fx.state), &reply);
    return reply;
}

static const Nodelink__V1__Failure *newest(void) {
    return nl_state_failure_before(fx.state, UINT64_MAX);
}

static void test_a_flood_removes_only_its_own_records(void **unused) {
    Nodelink__V1__TaskSpec spec = SPEC;
    Plan plan = PLAN;
    (void)unused;
    open_fleet(&fx, 100);
    fx_user(&fx, "ann", "operator", 7);
    spec.submitted_by = (char *)"ann";
    spec.submitter_id = 7;
    plan.spec = &spec;
    create(&fx, "quiet", &plan, 1);
    end(&fx, "quiet", 1, 3);
    assert_int_equal(coverage().complete_after_ms, 0);
    fx.unchecked = true;
    fx_node_down(&fx, 1, 1);
    plan = PLAN;
    plan.no_wait = true;
    for (int i = 0; i <= NL_FAILURES_MAX / 100; i++) {
        char id[16];
        snprintf(id, sizeof id, "r%d", i);
        fx_expect(create(&fx, id, &plan, 100), NL_OUTCOME_OK);
    }
    fx_check(fx.state);
    size_t count = 0;
    for (const Nodelink__V1__Failure *f = newest(); f != NULL; count++) {
        f = nl_state_failure_before(fx.state, f->sequence);
    }
    assert_int_equal(count, NL_FAILURES_MAX);
    assert_string_equal(nl_state_failure_before(fx.state, 2)->reason, "exit code 3");
    assert_int_not_equal(coverage().complete_after_ms, 0);
    fx_close(&fx);
}

static void test_upgrades_and_restores_leave_a_known_gap(void **unused) {
    (void)unused;
    open_fleet_at(&fx, 2, NL_STATE_RULES_SAFE);
    create(&fx, "r", &PLAN, 2);
    end(&fx, "r", 1, 1);
    assert_null(newest());
    fx.rules = NL_STATE_RULES_PLANS;
    fx_noop(&fx);
    uint64_t upgraded_ms = nl_state_clock_ms(fx.state);
    fx.time_ms += 1000;
    end(&fx, "r", 2, 1);
    assert_string_equal(newest()->agents, "a2");
    assert_int_equal(coverage().recorded_after_ms, upgraded_ms);
    assert_int_equal(coverage().complete_after_ms, upgraded_ms);

    assert_int_equal(nl_state_hold(fx.state), NL_OK);
    fx.time_ms += 1000;
    fx_noop(&fx);
    uint64_t restored_ms = nl_state_clock_ms(fx.state);
    fx.time_ms += 1000;
    fx_noop(&fx);
    assert_int_equal(coverage().complete_after_ms, restored_ms);
    fx_close(&fx);
}

static void test_a_paused_host_is_not_called_unhealthy(void **unused) {
    Nodelink__V1__TaskSpec verify = SPEC;
    Plan plan = PLAN;
    (void)unused;
    verify.cmd = (char *)"true";
    plan.verify = &verify;
    open_fleet(&fx, 1);
    create(&fx, "r", &plan, 1);
    fx_pause(&fx, "a1", "repair");
    end(&fx, "r", 1, 0);
    fx_expect(fx_expire(&fx, "r-1-verify", 1), NL_OUTCOME_OK);
    assert_string_equal(newest()->reason, "not verified: the agent was paused");
    fx_close(&fx);
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_a_flood_removes_only_its_own_records),
        cmocka_unit_test(test_upgrades_and_restores_leave_a_known_gap),
        cmocka_unit_test(test_a_paused_host_is_not_called_unhealthy),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
