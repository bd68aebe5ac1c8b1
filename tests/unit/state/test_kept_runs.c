// Tests that a schedule keeps its latest finished run past the age limits, within the other limits.

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "cluster/state/frame.h"
#include "common/base/err.h"
#include "tests/unit/state/run_fixture.h"

#define OK(call) fx_expect(call, NL_OUTCOME_OK)
#define EXITED NODELINK__V1__TASK_RESULT__KIND__EXITED

static struct fx fx;
static struct fx replica;  // is restored from a snapshot before each command

static void follow(struct fx *leader, const uint8_t *data, size_t len) {
    size_t size;
    uint8_t *snapshot = fx_snapshot(leader->state, &size);
    assert_int_equal(nl_state_restore(replica.state, snapshot, size), NL_OK);
    free(snapshot);
    replica.index = nl_state_index(replica.state);
    fx_apply_bytes(&replica, data, len);
}

static void expect_same_replica(void) {
    uint8_t a[NL_STATE_HASH_LEN], b[NL_STATE_HASH_LEN];
    nl_state_hash(fx.state, a);
    nl_state_hash(replica.state, b);
    assert_memory_equal(a, b, sizeof a);
}

static void open_at(uint32_t rules) {
    open_fleet_at(&fx, 3, rules);
    fx_open(&replica, NULL);
    fx.tail = "output";
    fx.tap = follow;
}

static int tear_down(void **unused) {
    (void)unused;
    fx_close(&replica);
    fx_close(&fx);
    return 0;
}

static void set_schedule(char *name, Plan plan) {
    Nodelink__V1__TaskSpec spec = SPEC;
    Nodelink__V1__Schedule schedule = NODELINK__V1__SCHEDULE__INIT;
    Nodelink__V1__ScheduleSet m = NODELINK__V1__SCHEDULE_SET__INIT;
    spec.cmd = "backup";
    plan.spec = &spec;
    schedule.name = name;
    schedule.selection = "*";
    schedule.every_ms = 1000;
    schedule.overlap = NODELINK__V1__SCHEDULE__OVERLAP__ALLOW;
    schedule.plan = &plan;
    m.schedule = &schedule;
    m.next_ms = fx.time_ms;
    OK(fx_do(&fx, SCHEDULE_SET, &m));
}

static void remove_schedule(char *name) {
    Nodelink__V1__ScheduleChange m = NODELINK__V1__SCHEDULE_CHANGE__INIT;
    m.name = name;
    m.verb = NODELINK__V1__SCHEDULE_CHANGE__VERB__REMOVE;
    OK(fx_do(&fx, SCHEDULE_CHANGE, &m));
}

// If `run` is empty, the due time starts no run.
static void fire(char *name, char *run, size_t hosts) {
    const Nodelink__V1__ScheduleRecord *record = nl_state_schedule(fx.state, name);
    Nodelink__V1__ScheduleFire m = NODELINK__V1__SCHEDULE_FIRE__INIT;
    m.name = name;
    m.version = record->version;
    m.planned_ms = record->next_ms;
    m.next_ms = record->next_ms + 1;
    m.run_id = run;
    m.reason = run[0] == '\0' ? "no agent matches" : "";
    m.agents = agents;
    m.n_agents = hosts;
    OK(fx_do(&fx, SCHEDULE_FIRE, &m));
}

// Each character of `exit_codes` is the result on one host.
static void run_schedule(char *name, char *run, const char *exit_codes) {
    fire(name, run, strlen(exit_codes));
    for (unsigned i = 0; exit_codes[i] != '\0'; i++) {
        end(&fx, run, i + 1, exit_codes[i] - '0');
    }
}

// Afterwards the leader must find nothing more to prune, or it would propose forever.
static void prune(Nodelink__V1__TaskPrune m) {
    m.finished_before_ms = UINT64_MAX;
    OK(fx_do(&fx, TASK_PRUNE, &m));
    assert_null(nl_state_prunes(fx.state, &m));
    assert_int_equal(fx_oldest_run_ms(fx.state), 0);
    if (fx.tap != NULL) {
        expect_same_replica();
    }
}

static void expire_all(void) {
    prune((Nodelink__V1__TaskPrune)NODELINK__V1__TASK_PRUNE__INIT);
}

static uint64_t count_tasks(void) {
    struct nl_state_counts counts;
    nl_state_counts(fx.state, &counts);
    return counts.tasks_terminal;
}

static bool has_run(const char *id) {
    return nl_state_run(fx.state, id) != NULL;
}

static void test_a_run_stays_until_a_newer_one_has_finished(void **unused) {
    (void)unused;
    open_at(NL_STATE_RULES);
    set_schedule("s", PLAN);
    run_schedule("s", "first", "00");
    run_schedule("s", "second", "01");
    OK(create(&fx, "manual", &PLAN, 1));
    end(&fx, "manual", 1, 0);
    for (int i = 0; i < 20; i++) {  // more than the schedule remembers
        fire("s", "", 0);
    }
    expire_all();
    assert_true(has_run("second") && !has_run("first") && !has_run("manual"));
    assert_int_equal(count_tasks(), 2);
    assert_non_null(nl_state_task(fx.state, "second-2")->tail);
}

static void test_an_open_or_overtaken_run_does_not_replace_it(void **unused) {
    (void)unused;
    open_at(NL_STATE_RULES);
    set_schedule("s", PLAN);
    run_schedule("s", "old", "00");
    fire("s", "slow", 2);
    end(&fx, "slow", 1, 0);
    expire_all();  // removes slow-1, which is not the oldest task of its schedule
    assert_true(has_run("old") && fx_task_state(&fx, "old-1") && !fx_task_state(&fx, "slow-1"));
    run_schedule("s", "quick", "0");
    end(&fx, "slow", 2, 0);
    expire_all();
    assert_true(has_run("quick") && !has_run("old") && !has_run("slow"));
    assert_int_equal(count_tasks(), 1);
}

static void test_checks_stay_with_their_run(void **unused) {
    Nodelink__V1__TaskSpec check = SPEC, verify = SPEC;
    Plan plan = PLAN;
    (void)unused;
    open_at(NL_STATE_RULES);
    check.cmd = verify.cmd = "true";
    check.agent_id = "a3";
    plan.check = &check;
    plan.verify = &verify;
    plan.batches = (uint32_t[]){1};
    plan.n_batches = 1;
    set_schedule("s", plan);
    fire("s", "r", 2);
    end(&fx, "r", 1, 0);
    OK(fx_finish(&fx, "r-1-verify", "a1", 1, EXITED, 0));
    OK(fx_finish(&fx, "r-check-1", "a3", 1, EXITED, 1));
    // This task only claims to be a part of the run.
    check.run = "r";
    OK(fx_submit_spec(&fx, "other-1", &check));
    OK(fx_finish(&fx, "other-1", "a3", 1, EXITED, 0));
    expire_all();
    assert_int_equal(count_tasks(), 3);
    assert_false(fx_task_state(&fx, "other-1"));
}

static void test_a_removed_schedule_keeps_nothing(void **unused) {
    (void)unused;
    open_at(NL_STATE_RULES);
    set_schedule("s", PLAN);
    run_schedule("s", "r", "01");
    set_schedule("s", PLAN);
    expire_all();
    assert_true(has_run("r"));
    remove_schedule("s");
    set_schedule("s", PLAN);
    expire_all();
    assert_false(has_run("r"));
    assert_int_equal(count_tasks(), 0);
}

static void test_the_count_and_size_limits_still_apply(void **unused) {
    Nodelink__V1__TaskPrune m = NODELINK__V1__TASK_PRUNE__INIT;
    (void)unused;
    open_at(NL_STATE_RULES);
    set_schedule("large", PLAN);
    set_schedule("small", PLAN);
    run_schedule("small", "s", "0");
    run_schedule("large", "l", "111");
    m.failed_keep_max = m.failed_before_ms = 1;
    prune(m);
    assert_int_equal(count_tasks(), 4);
    m.keep_max = 2;
    m.tails_bytes_max = strlen(fx.tail);
    prune(m);
    assert_int_equal(count_tasks(), 3);
    assert_true(fx_task_state(&fx, "s-1") && !fx_task_state(&fx, "l-1") && has_run("l"));
    assert_int_equal(nl_state_tails_max(fx.state), strlen(fx.tail));
}

static void delete_agent(char *id) {
    Nodelink__V1__AgentDelete m = NODELINK__V1__AGENT_DELETE__INIT;
    m.agent_id = id;
    m.connected = true;
    OK(fx_do(&fx, AGENT_DELETE, &m));
}

static uint64_t count_deleted_agents(void) {
    struct nl_state_counts counts;
    nl_state_counts(fx.state, &counts);
    return counts.agents[NL_AGENT_DELETED];
}

static void test_a_kept_task_holds_back_only_its_own_deleted_agent(void **unused) {
    (void)unused;
    open_at(NL_STATE_RULES);
    set_schedule("s", PLAN);
    run_schedule("s", "r", "0");
    delete_agent("a1");
    delete_agent("a2");
    expire_all();
    assert_int_equal(count_deleted_agents(), 1);
    remove_schedule("s");
    expire_all();
    assert_int_equal(count_deleted_agents(), 0);
}

static void test_kept_runs_leave_half_of_the_room_to_others(void **unused) {
    char name[16];
    Plan plan = PLAN;
    (void)unused;
    open_at(NL_STATE_RULES);
    fx.tap = NULL;
    fx.unchecked = true;
    OK(fx_pause(&fx, "a1", "so that each run ends at once"));
    for (unsigned i = 0; i < NL_STATE_RUNS_MAX; i++) {
        snprintf(name, sizeof name, "s%05u", i);
        set_schedule(name, plan);
        fire(name, name, 1);
    }
    for (unsigned i = 0; i < NL_STATE_RUNS_MAX / 2 + 1; i++) {
        snprintf(name, sizeof name, "u%05u", i);
        OK(create(&fx, name, &plan, 1));
    }
    assert_true(!has_run("s04999") && has_run("s05000"));
    // A hundredth of the share is removed at once.
    assert_true(!has_run("u00050") && has_run("u00051"));
    fx_check(fx.state);
}

static void test_it_starts_with_its_feature_version(void **unused) {
    (void)unused;
    open_at(NL_STATE_RULES_SHELLS - 1);
    set_schedule("s", PLAN);
    run_schedule("s", "expires", "0");
    expire_all();
    assert_true(!has_run("expires") && count_tasks() == 0);
    run_schedule("s", "stays", "0");
    fx.rules = NL_STATE_RULES_SHELLS;
    expire_all();
    assert_true(has_run("stays") && count_tasks() == 1);
}

int main(void) {
#define TEST(name) cmocka_unit_test_teardown(name, tear_down)
    const struct CMUnitTest tests[] = {
        TEST(test_a_run_stays_until_a_newer_one_has_finished),
        TEST(test_an_open_or_overtaken_run_does_not_replace_it),
        TEST(test_checks_stay_with_their_run),
        TEST(test_a_removed_schedule_keeps_nothing),
        TEST(test_the_count_and_size_limits_still_apply),
        TEST(test_a_kept_task_holds_back_only_its_own_deleted_agent),
        TEST(test_kept_runs_leave_half_of_the_room_to_others),
        TEST(test_it_starts_with_its_feature_version),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
