// Tests which hosts a schedule reports as skipped, and since when.

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "cluster/state/skipped_hosts.h"
#include "common/base/err.h"
#include "tests/unit/state/run_fixture.h"

#define OK(call) fx_expect(call, NL_OUTCOME_OK)
#define EXITED NODELINK__V1__TASK_RESULT__KIND__EXITED
#define EXPECT(text) assert_string_equal(describe(), text)

enum { RUNS_MAX = 16 };

static struct fx fx;
static struct nl_skipped_hosts skipped;
static unsigned n_hosts, n_runs;
static uint64_t created_ms[RUNS_MAX];  // of the runs r1, r2, ...

static const Nodelink__V1__ScheduleRecord *schedule(void) {
    return nl_state_schedule(fx.state, "s");
}

static void set_schedule(char *selection, Plan plan) {
    Nodelink__V1__TaskSpec spec = SPEC;
    Nodelink__V1__Schedule s = NODELINK__V1__SCHEDULE__INIT;
    Nodelink__V1__ScheduleSet m = NODELINK__V1__SCHEDULE_SET__INIT;
    spec.cmd = "uptime";  // as in create(), which makes the retries
    plan.spec = &spec;
    s.name = "s";
    s.selection = selection;
    s.every_ms = 1000;
    s.overlap = NODELINK__V1__SCHEDULE__OVERLAP__SKIP_HOST;
    s.plan = &plan;
    m.schedule = &s;
    m.next_ms = fx.time_ms;
    OK(fx_do(&fx, SCHEDULE_SET, &m));
}

static void open_at(unsigned hosts, uint32_t rules) {
    open_fleet_at(&fx, hosts, rules);
    n_hosts = hosts;
    n_runs = 0;
    set_schedule("*", PLAN);
}

static int tear_down(void **unused) {
    (void)unused;
    fx_close(&fx);
    return 0;
}

static void start_run(void) {
    Nodelink__V1__ScheduleFire m = NODELINK__V1__SCHEDULE_FIRE__INIT;
    char id[16];
    snprintf(id, sizeof id, "r%u", ++n_runs);
    fx.time_ms += 1000;
    m.name = "s";
    m.now = true;
    m.run_id = id;
    m.agents = agents;
    m.n_agents = n_hosts;
    OK(fx_do(&fx, SCHEDULE_FIRE, &m));
    created_ms[n_runs] = nl_state_run(fx.state, id)->created_ms;
    for (unsigned i = 0; i < n_hosts / 10; i++) {  // one command starts only some of many hosts
        step(&fx, id);
    }
}

// Ends the tasks of the hosts from index `first` on.
static void finish_from(unsigned first, int32_t exit_code) {
    for (unsigned i = first; i < n_hosts; i++) {
        const struct nl_agent *agent = nl_state_agent(fx.state, agents[i]);
        const struct nl_task *task = nl_state_agent_task_next(fx.state, agent, NULL);
        char id[NL_STATE_ID_MAX + 1];
        if (task != NULL) {
            snprintf(id, sizeof id, "%s", task->id);
            OK(fx_finish(&fx, id, agents[i], agent->epoch, EXITED, exit_code));
        }
    }
}

static void run(void) {
    start_run();
    finish_from(0, 0);
}

static void set_paused(unsigned first, unsigned last, bool paused) {
    for (unsigned place = first; place <= last; place++) {
        OK(fx_pause(&fx, agents[place - 1], paused ? "repair" : NULL));
    }
}

static void prune_runs(void) {
    Nodelink__V1__TaskPrune m = NODELINK__V1__TASK_PRUNE__INIT;
    m.finished_before_ms = UINT64_MAX;
    OK(fx_do(&fx, TASK_PRUNE, &m));
}

// Reads the list from a restored snapshot. Each host is written as "AGENT:RUN", with the number of
// the run that first skipped it, and with a "b" if it is busy.
static const char *describe(void) {
    static char text[1024];
    size_t len;
    uint8_t *data = fx_snapshot(fx.state, &len);
    assert_int_equal(nl_state_restore(fx.state, data, len), NL_OK);
    free(data);
    nl_state_skipped_hosts(fx.state, schedule(), &skipped);
    text[0] = '\0';
    for (size_t i = 0; i < skipped.n_named; i++) {
        const Nodelink__V1__SkippedHost *host = &skipped.named[i];
        unsigned first = n_runs;
        size_t used = strlen(text);
        while (first > 0 && created_ms[first] != host->since_ms) {
            first--;
        }
        snprintf(text + used, sizeof text - used, "%s%s:%u%s", i > 0 ? " " : "", host->agent, first,
                 host->reason == NODELINK__V1__SKIPPED_HOST__REASON__BUSY ? "b" : "");
    }
    return text;
}

static void test_a_host_is_listed_from_its_first_skip_until_it_runs(void **unused) {
    (void)unused;
    open_at(3, NL_STATE_RULES);
    set_paused(3, 3, true);
    run();
    set_paused(2, 2, true);
    run();
    prune_runs();
    assert_null(nl_state_run(fx.state, "r1"));
    set_schedule("a*", PLAN);
    run();
    EXPECT("a3:1 a2:2");
    assert_int_equal(schedule()->failures, 0);
    set_paused(3, 3, false);
    EXPECT("a3:1 a2:2");
    start_run();
    finish_from(0, 1);
    EXPECT("a2:2");
    set_paused(3, 3, true);
    run();
    EXPECT("a2:2 a3:5");
}

static void test_deselected_and_deleted_hosts_leave_at_once(void **unused) {
    Nodelink__V1__AgentDelete m = NODELINK__V1__AGENT_DELETE__INIT;
    (void)unused;
    open_at(4, NL_STATE_RULES);
    set_paused(2, 4, true);
    run();
    set_schedule("*,!a4", PLAN);
    EXPECT("a2:1 a3:1");
    m.agent_id = "a3";
    m.connected = true;
    OK(fx_do(&fx, AGENT_DELETE, &m));
    EXPECT("a2:1");
    assert_int_equal(skipped.count, 1);
    n_hosts = 2;
    run();
    assert_int_equal(schedule()->skipped_hosts_count, 1);
}

static void test_a_busy_host_stays_until_a_later_run_gets_there(void **unused) {
    (void)unused;
    open_at(2, NL_STATE_RULES);
    for (int i = 0; i < 3; i++) {
        start_run();
        finish_from(1, 0);
    }
    EXPECT("a1:2b");
    finish_from(0, 0);
    EXPECT("a1:2b");
    run();
    EXPECT("");
}

static void test_a_run_that_stops_early_keeps_the_hosts_it_did_not_reach(void **unused) {
    Plan plan = PLAN;
    (void)unused;
    open_at(3, NL_STATE_RULES);
    plan.parallel = plan.failures_max = 1;
    set_schedule("*", plan);
    set_paused(3, 3, true);
    run();
    start_run();
    finish_from(0, 1);
    expect(&fx, "r2", "x..", NL_RUN_STOPPED, true);
    EXPECT("a3:1");
}

static void test_spares_are_not_skipped_hosts(void **unused) {
    Plan plan = PLAN;
    (void)unused;
    open_at(3, NL_STATE_RULES);
    set_paused(1, 1, true);
    run();
    plan.pick = 1;
    set_schedule("*", plan);
    run();
    EXPECT("");
}

static void test_a_retry_ends_the_skips(void **unused) {
    Plan plan = PLAN;
    (void)unused;
    open_at(3, NL_STATE_RULES);
    set_paused(1, 2, true);
    run();
    set_paused(1, 1, false);
    OK(create(&fx, "unrelated", &plan, 1));
    finish_from(0, 0);
    EXPECT("a1:1 a2:1");
    plan.retry_of = "r1";
    OK(create(&fx, "retry", &plan, 2));
    finish_from(0, 0);
    EXPECT("a2:1");
}

static void test_names_are_bounded_and_the_count_is_exact(void **unused) {
    (void)unused;
    open_at(500, NL_STATE_RULES);
    set_paused(101, 400, true);
    run();
    run();
    assert_memory_equal(describe(), "a101:1 a102:1 ", 14);
    assert_int_equal(skipped.n_named, NL_SKIPPED_NAMED_MAX);
    assert_int_equal(skipped.count, 300);
    // A host without a name in the list keeps its time, and a new one does not inherit it.
    set_paused(101, 399, false);
    set_paused(1, 1, true);
    run();
    EXPECT("a400:1 a1:3");
    assert_int_equal(skipped.count, 2);
}

static void test_an_earlier_feature_version_stores_nothing(void **unused) {
    (void)unused;
    open_at(2, NL_FEATURE_SKIPPED_HOSTS - 1);
    set_paused(2, 2, true);
    run();
    EXPECT("");
    assert_int_equal(schedule()->skipped_firing, 0);
    fx.rules = NL_STATE_RULES;
    run();
    EXPECT("a2:2");
}

int main(void) {
#define TEST(name) cmocka_unit_test_teardown(name, tear_down)
    const struct CMUnitTest tests[] = {
        TEST(test_a_host_is_listed_from_its_first_skip_until_it_runs),
        TEST(test_deselected_and_deleted_hosts_leave_at_once),
        TEST(test_a_busy_host_stays_until_a_later_run_gets_there),
        TEST(test_a_run_that_stops_early_keeps_the_hosts_it_did_not_reach),
        TEST(test_spares_are_not_skipped_hosts),
        TEST(test_a_retry_ends_the_skips),
        TEST(test_names_are_bounded_and_the_count_is_exact),
        TEST(test_an_earlier_feature_version_stores_nothing),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
