// Tests that a task's start and end times come from the agent's clock, as far as they are
// plausible.

#include "common/proto/task_times.h"
#include "tests/unit/state/fixture.h"

static void times_of_an_ended_attempt(void **state) {
    // All times are in seconds. The attempt was dispatched at 100, and its result arrived at 200.
    static const struct {
        uint64_t agent_start, agent_end, recorded_start, start, end;
    } cases[] = {
        {110, 120, 0, 110, 120},    // the result was reported late
        {110, 120, 190, 110, 120},  // the start was reported late too
        {99, 109, 0, 100, 110},     // the agent's clock is slightly behind
        {10, 20, 150, 150, 160},    // the clock is far behind
        {910, 920, 0, 190, 200},    // the clock is far ahead
        {110, 920, 110, 100, 200},  // the clock jumped ahead
        {110, 20, 111, 111, 200},   // the clock jumped back
        {0, 120, 0, 0, 200},        // the command never started
    };
    (void)state;
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        Nodelink__V1__TaskResult result = NODELINK__V1__TASK_RESULT__INIT;
        result.started_ms = cases[i].agent_start * 1000;
        result.finished_ms = cases[i].agent_end * 1000;
        uint64_t start = cases[i].recorded_start * 1000, end = 200000;
        nl_timing_ran(&result, 100000, &start, &end);
        assert_int_equal(start, cases[i].start * 1000);
        assert_int_equal(end, cases[i].end * 1000);
    }
}

static void start_of_a_running_task(void **state) {
    static struct fx fx;
    (void)state;
    for (uint32_t rules = NL_STATE_RULES_SAFE; rules <= NL_STATE_RULES_PLANS; rules++) {
        Nodelink__V1__TaskStart m = NODELINK__V1__TASK_START__INIT;
        fx_open(&fx, NULL);
        fx.rules = rules;
        fx_agent(&fx, "a");
        fx_submit(&fx, "t", "a", "true", 0);
        m.task_id = "t";
        m.agent_id = "a";
        m.epoch = m.attempt = 1;
        m.started_ms = fx.time_ms + 500;
        fx.time_ms += 60000;
        fx_expect(fx_do(&fx, TASK_START, &m), NL_OUTCOME_OK);
        assert_int_equal(
            nl_state_task(fx.state, "t")->started_ms,
            rules == NL_STATE_RULES_PLANS ? m.started_ms : nl_state_clock_ms(fx.state));
        fx_close(&fx);
    }
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(times_of_an_ended_attempt),
        cmocka_unit_test(start_of_a_running_task),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
