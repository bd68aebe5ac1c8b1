// Simulates one day of a schedule that runs every minute on 1,000 hosts, with the default settings
// and the leader's own pruning. The schedule's tasks must not push other users' tasks out of the
// history.

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"
#include "server/base/settings.h"
#include "server/node/housekeeping_core.h"
#include "tests/unit/state/fixture.h"

#define EXITED NODELINK__V1__TASK_RESULT__KIND__EXITED

enum { HOSTS = 1000, MINUTES = 24 * 60, MINUTE = 60000, FAILS_EVERY = 100, OUTPUT = 1024 };

static const uint64_t START_MS = 1800000000000;
static struct fx fx;
static char names[HOSTS][8], *hosts[HOSTS], output[OUTPUT + 1];

static struct nl_retention default_retention(void) {
    char *argv[] = {"nodelinkd", NULL};
    struct nl_settings settings = {0};
    struct nl_config_error error;
    int next_argument;
    assert_int_equal(nl_settings_load(&settings, NULL, 1, argv, &next_argument, &error), NL_OK);
    struct nl_retention keep = nl_housekeeper_retention(&settings);
    nl_settings_close(&settings);
    return keep;
}

static void add_schedule(void) {
    Nodelink__V1__TaskSpec spec = NODELINK__V1__TASK_SPEC__INIT;
    Nodelink__V1__RunPlan plan = NODELINK__V1__RUN_PLAN__INIT;
    Nodelink__V1__Schedule schedule = NODELINK__V1__SCHEDULE__INIT;
    Nodelink__V1__ScheduleSet m = NODELINK__V1__SCHEDULE_SET__INIT;
    spec.cmd = "check";
    plan.spec = &spec;
    schedule.name = "busy";
    schedule.every_ms = MINUTE;
    schedule.selection = "*";
    schedule.plan = &plan;
    m.schedule = &schedule;
    m.next_ms = START_MS;
    fx_expect(fx_do(&fx, SCHEDULE_SET, &m), NL_OUTCOME_OK);
}

// Runs the schedule once. One percent of the hosts fail, which over a day exceeds the retention
// limit for failed tasks.
static void run_schedule(unsigned minute) {
    char run[32], task[48];
    Nodelink__V1__ScheduleFire m = NODELINK__V1__SCHEDULE_FIRE__INIT;
    snprintf(run, sizeof run, "busy-%u", minute);
    m.name = "busy";
    m.version = 1;
    m.planned_ms = START_MS + (uint64_t)minute * MINUTE;
    m.next_ms = m.planned_ms + MINUTE;
    m.run_id = run;
    m.agents = hosts;
    m.n_agents = HOSTS;
    fx.time_ms = m.planned_ms;
    assert_int_equal(fx_do(&fx, SCHEDULE_FIRE, &m).value, 1);
    Nodelink__V1__RunStep step = NODELINK__V1__RUN_STEP__INIT;
    step.run_id = run;
    while (nl_run_waits(nl_state_run(fx.state, run), fx.time_ms)) {
        fx_expect(fx_do(&fx, RUN_STEP, &step), NL_OUTCOME_OK);
    }
    fx.tail = output;
    for (unsigned i = 0; i < HOSTS; i++) {
        snprintf(task, sizeof task, "%s-%u", run, i + 1);
        fx.ack_below = fx.sequence;
        fx_expect(fx_finish(&fx, task, hosts[i], 1, EXITED, i % FAILS_EVERY == 0), NL_OUTCOME_OK);
    }
}

// Runs one task to completion. An empty `user` stands for the admin token, which the schedule also
// uses.
static void run_task(const char *id, char *user, int32_t exit_code, const char *tail) {
    Nodelink__V1__TaskSpec spec = NODELINK__V1__TASK_SPEC__INIT;
    spec.agent_id = hosts[0];
    spec.cmd = "deploy";
    spec.submitted_by = user;
    spec.submitted_as = user[0] != '\0' ? "operator" : "";
    fx.tail = tail;
    fx_expect(fx_submit_spec(&fx, id, &spec), NL_OUTCOME_OK);
    fx_expect(fx_finish(&fx, id, hosts[0], 1, EXITED, exit_code), NL_OUTCOME_OK);
}

static void expect_output(const char *id, const char *text) {
    const struct nl_task *task = nl_state_task(fx.state, id);
    assert_non_null(task);
    assert_non_null(task->tail);
    assert_int_equal(task->tail->stdout.len, strlen(text));
    assert_memory_equal(task->tail->stdout.data, text, strlen(text));
}

static void prune(const struct nl_retention *keep) {
    Nodelink__V1__TaskPrune m;
    while (nl_housekeeper_prune(fx.state, fx.time_ms, keep, &m)) {
        assert_true(fx_do(&fx, TASK_PRUNE, &m).value > 0);
    }
}

static void other_history_survives_the_day(void **unused) {
    (void)unused;
    const struct nl_retention keep = default_retention();
    memset(output, 'x', OUTPUT);
    fx_open(&fx, NULL);
    fx.unchecked = true;
    fx.time_ms = START_MS - MINUTE;
    for (unsigned i = 0; i < HOSTS; i++) {
        snprintf(hosts[i] = names[i], sizeof names[i], "h%u", i);
        fx_agent(&fx, hosts[i]);
    }
    fx_user(&fx, "alice", "operator", 0);
    add_schedule();
    run_task("of-alice", "alice", 0, "deployed");
    const uint64_t end_ms = fx.time_ms + (uint64_t)MINUTES * MINUTE;
    run_task("of-admin", "", 0, "restarted");
    run_task("failed", "", 1, "disk full");
    for (unsigned minute = 0; minute < MINUTES; minute++) {
        run_schedule(minute);
        prune(&keep);
    }
    assert_true(fx.time_ms <= end_ms);
    fx.time_ms = end_ms;
    prune(&keep);
    fx_check(fx.state);

    expect_output("of-alice", "deployed");
    expect_output("of-admin", "restarted");
    expect_output("failed", "disk full");
    expect_output("busy-0-1", output);  // the schedule's own first failure
    expect_output("busy-1439-2", output);
    assert_null(nl_state_task(fx.state, "busy-1300-2"));
    struct nl_state_counts counts;
    nl_state_counts(fx.state, &counts);
    assert_int_equal(counts.tasks_terminal, keep.count + keep.count / 10);
    assert_in_range(counts.tails_bytes, keep.tails_bytes_max - OUTPUT, keep.tails_bytes_max);
    struct nl_history history = nl_state_history(fx.state, end_ms);
    // The history keeps 95,600 successful tasks, and the schedule adds 990 a minute.
    assert_in_range(history.tasks_ms / MINUTE, 95, 98);
    // Only 51,100 of the successful tasks still have their output.
    assert_in_range(history.output_ms / MINUTE, 50, 53);
    assert_int_equal(history.oldest_ms, (uint64_t)MINUTES * MINUTE);
    fx_close(&fx);
}

int main(void) {
    const struct CMUnitTest tests[] = {cmocka_unit_test(other_history_survives_the_day)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
