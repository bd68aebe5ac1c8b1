// Tests schedules that run when a host joins or boots. Each join or boot is handled once.
#include <stdlib.h>

#include "common/base/err.h"
#include "common/proto/runs.h"
#include "tests/unit/state/run_fixture.h"

#define OK(call) fx_expect(call, NL_OUTCOME_OK)
#define WHEN(name) NODELINK__V1__SCHEDULE__WHEN__##name
#define VERB(name) NODELINK__V1__SCHEDULE_CHANGE__VERB__##name

static struct fx fx;

static struct nl_outcome set(const char *name, Nodelink__V1__Schedule__When when,
                             const char *lock) {
    Nodelink__V1__TaskSpec spec = SPEC;
    Plan plan = PLAN;
    Nodelink__V1__Schedule schedule = NODELINK__V1__SCHEDULE__INIT;
    Nodelink__V1__ScheduleSet m = NODELINK__V1__SCHEDULE_SET__INIT;
    spec.cmd = "setup";
    plan.spec = &spec;
    plan.lock = (char *)lock;
    schedule.name = (char *)name;
    schedule.when = when;
    schedule.selection = "*";
    schedule.plan = &plan;
    m.schedule = &schedule;
    return fx_do(&fx, SCHEDULE_SET, &m);
}

static void change_schedule(const char *name, Nodelink__V1__ScheduleChange__Verb verb) {
    Nodelink__V1__ScheduleChange m = NODELINK__V1__SCHEDULE_CHANGE__INIT;
    m.name = (char *)name;
    m.verb = verb;
    OK(fx_do(&fx, SCHEDULE_CHANGE, &m));
}

static void connect_a1(const char *boot_id) {
    OK(fx_register(&fx, (struct fx_hello){.agent = "a1", .host_boot_id = boot_id}));
}

static bool awaits(const char *name, const char *agent) {
    return nl_schedule_awaits(nl_state_schedule(fx.state, name), nl_state_agent(fx.state, agent));
}

static Nodelink__V1__ScheduleFire firing(const char *name, const char *run) {
    const Nodelink__V1__ScheduleRecord *record = nl_state_schedule(fx.state, name);
    Nodelink__V1__ScheduleFire m = NODELINK__V1__SCHEDULE_FIRE__INIT;
    m.name = (char *)name;
    m.version = record->version;
    m.planned_ms = fx.time_ms;
    m.run_id = (char *)run;
    m.agents = agents;
    m.n_agents = 1;
    m.arrivals_after = record->arrival;
    m.arrivals_until = nl_state_last_arrival(fx.state);
    return m;
}

static void test_what_counts_as_an_arrival(void **state) {
    (void)state;
    open_fleet_at(&fx, 1, NL_STATE_RULES_SAFE);
    fx_expect(set("boot", WHEN(BOOT), ""), NL_OUTCOME_INVALID);
    fx.rules = NL_STATE_RULES;
    fx_expect(set("boot", 3, ""), NL_OUTCOME_INVALID);
    OK(set("boot", WHEN(BOOT), ""));
    OK(set("join", WHEN(JOIN), ""));
    // The first boot ID that an upgraded agent reports does not count as a reboot.
    connect_a1("one");
    connect_a1("one");
    assert_false(awaits("boot", "a1") || awaits("join", "a1"));
    connect_a1("two");
    fx_agent(&fx, "new");
    size_t len;
    uint8_t *data = fx_snapshot(fx.state, &len);
    assert_int_equal(nl_state_restore(fx.state, data, len), NL_OK);
    free(data);
    OK(set("boot", WHEN(BOOT), "edited"));
    assert_true(awaits("boot", "a1") && awaits("boot", "new") && awaits("join", "new"));
    assert_false(awaits("join", "a1"));
    OK(set("later", WHEN(BOOT), ""));
    assert_false(awaits("later", "a1") || awaits("later", "new"));
    assert_int_equal(nl_schedule_health(nl_state_schedule(fx.state, "later"), 1), NL_SCHEDULE_NEW);
    fx_close(&fx);
}

static void test_an_arrival_fires_once_and_waits_for_the_lock_in_version_16(void **state) {
    (void)state;
    open_fleet_at(&fx, 1, NL_STATE_RULES_PLANS);
    connect_a1("one");
    OK(set("s", WHEN(BOOT), "lock"));
    OK(fx_pause(&fx, "a1", "new kernel"));
    connect_a1("two");
    Nodelink__V1__ScheduleFire m = firing("s", "r1");
    OK(fx_do(&fx, SCHEDULE_FIRE, &m));
    m.run_id = "of-another-leader";
    fx_expect(fx_do(&fx, SCHEDULE_FIRE, &m), NL_OUTCOME_NOTHING);
    assert_false(awaits("s", "a1"));
    assert_int_equal(fx_task_state(&fx, "r1-1"), NL_TASK_PENDING);
    connect_a1("three");
    m = firing("s", "r2");
    fx_expect(fx_do(&fx, SCHEDULE_FIRE, &m), NL_OUTCOME_NOTHING);
    OK(change(&fx, "r1", NODELINK__V1__RUN_CHANGE__VERB__CANCEL));
    OK(fx_do(&fx, SCHEDULE_FIRE, &m));
    assert_non_null(nl_state_run(fx.state, "r2"));
    fx_close(&fx);
}

static void test_arrivals_during_a_pause_or_hold_are_left_out(void **state) {
    Nodelink__V1__HoldRelease release = NODELINK__V1__HOLD_RELEASE__INIT;
    (void)state;
    open_fleet(&fx, 1);
    connect_a1("one");
    OK(set("s", WHEN(BOOT), ""));
    change_schedule("s", VERB(PAUSE));
    assert_null(nl_state_trigger_next(fx.state, NULL));
    connect_a1("two");
    change_schedule("s", VERB(RESUME));
    assert_false(awaits("s", "a1"));
    assert_int_equal(nl_state_hold(fx.state), NL_OK);
    assert_true(nl_state_schedule(fx.state, "s")->held);
    connect_a1("three");
    OK(fx_do(&fx, HOLD_RELEASE, &release));
    assert_false(awaits("s", "a1"));
    connect_a1("four");
    assert_true(awaits("s", "a1"));
    assert_ptr_equal(nl_state_trigger_next(fx.state, NULL), nl_state_schedule(fx.state, "s"));
    fx_close(&fx);
}

static void test_a_pause_keeps_earlier_arrivals(void **state) {
    (void)state;
    open_fleet(&fx, 1);
    OK(set("s", WHEN(JOIN), ""));
    fx_agent(&fx, "before");
    change_schedule("s", VERB(PAUSE));
    fx_agent(&fx, "during");
    change_schedule("s", VERB(RESUME));
    change_schedule("s", VERB(PAUSE));
    change_schedule("s", VERB(RESUME));
    fx_agent(&fx, "after");
    OK(set("s", WHEN(JOIN), "edited"));
    assert_true(awaits("s", "before") && awaits("s", "after"));
    assert_false(awaits("s", "during"));
    assert_int_equal(nl_state_hold(fx.state), NL_OK);
    change_schedule("s", VERB(RESUME));
    assert_false(awaits("s", "before") || awaits("s", "after"));
    fx_agent(&fx, "last");
    change_schedule("s", VERB(PAUSE));
    assert_int_equal(nl_state_hold(fx.state), NL_OK);
    change_schedule("s", VERB(RESUME));
    assert_false(awaits("s", "last"));
    fx_close(&fx);
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_what_counts_as_an_arrival),
        cmocka_unit_test(test_an_arrival_fires_once_and_waits_for_the_lock_in_version_16),
        cmocka_unit_test(test_arrivals_during_a_pause_or_hold_are_left_out),
        cmocka_unit_test(test_a_pause_keeps_earlier_arrivals),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
