// Commands that keep running after their agent was lost: late results, cancels, locks and overlap.
#include <stdio.h>
#include <string.h>

#include "cluster/state/failures.h"
#include "cluster/state/orphans.h"
#include "cluster/state/runs/guards.h"
#include "common/base/err.h"
#include "tests/unit/server/session_rig.h"
#include "tests/unit/state/run_fixture.h"

#define CANCEL NODELINK__V1__RUN_CHANGE__VERB__CANCEL

static struct rig rig;

static int open_rig(void **unused) {
    (void)unused;
    rig_open(&rig, true);
    rig.leave_orphans = true;
    agents[0] = (char *)"a1";
    fx_register(&rig.fx, (struct fx_hello){.agent = "a1"});
    return 0;
}

static int close_rig(void **unused) {
    (void)unused;
    rig_close(&rig);
    return 0;
}

static uint64_t epoch(void) {
    return nl_state_agent(rig.fx.state, "a1")->epoch;
}

static void lose_agent(void) {
    fx_disconnect(&rig.fx, "a1", epoch());
    fx_lost(&rig.fx, "a1", epoch());
}

// The agent returns. `running` is the task that it still runs, or NULL.
static void come_back(const char *running) {
    rig_again(&rig);
    rig.text[0] = '\0';
    rig_kind(&rig, NL_SESSION_EV_AUTHORIZED);
    rig_hello(&rig, 0, running, NULL);
    rig_commit(&rig);
}

static void lose_run(const Plan *plan) {
    fx_expect(create(&rig.fx, "r", plan, 1), NL_OUTCOME_OK);
    fx_start(&rig.fx, "r-1", "a1", epoch());
    lose_agent();
}

static void expect_late(enum nl_run_mark late) {
    const struct nl_state *state = rig.fx.state;
    expect(&rig.fx, "r", "?", NL_RUN_ENDED, true);
    assert_int_equal(fx_task_state(&rig.fx, "r-1"), NL_TASK_FAILED);
    assert_int_equal(nl_run_late_mark(state, nl_state_run(state, "r"), 0), late);
    const struct nl_task *lost = nl_failure_lost_task(state, nl_state_failure_before(state, 2));
    assert_non_null(lost);
    assert_int_equal(nl_task_late_mark(state, lost), late);
    assert_int_equal(nl_orphans_running(state, nl_state_agent(state, "a1")), late == NL_RUN_BEGUN);
}

static void end_orphan(int exit_code) {
    rig_result(&rig, "r-1", exit_code);
    rig_commit(&rig);
}

static void only_a_reported_command_counts_as_running(void **unused) {
    (void)unused;
    lose_run(&PLAN);
    expect_late(NL_RUN_WAITING);
    come_back("r-1");
    expect_late(NL_RUN_BEGUN);
    lose_agent();
    expect_late(NL_RUN_WAITING);
    come_back(NULL);
    expect_late(NL_RUN_WAITING);
    come_back("r-1");
    end_orphan(3);
    expect_late(NL_RUN_FAILED);
    fx_expect(fx_cancel(&rig.fx, "r-1", "stop"), NL_OUTCOME_TOO_LATE);
    fx_expect(change(&rig.fx, "r", CANCEL), NL_OUTCOME_TOO_LATE);
}

static void come_back_with_two(const char *first, const char *second) {
    Nodelink__V1__AgentRegister m = NODELINK__V1__AGENT_REGISTER__INIT;
    Nodelink__V1__TaskRef a = NODELINK__V1__TASK_REF__INIT, b = a, *running[] = {&a, &b};
    uint8_t token[32];
    memset(token, 1, sizeof token);
    a.task_id = (char *)first;
    b.task_id = (char *)second;
    a.attempt = b.attempt = 1;
    a.phase = b.phase = NODELINK__V1__TASK_REF__PHASE__RUNNING;
    m.agent_id = (char *)"a1";
    m.node = m.node_boot = 1;
    m.token_sha256 = (ProtobufCBinaryData){sizeof token, token};
    m.extended = true;
    m.journal_id = (char *)"journal";
    m.tasks = running;
    m.n_tasks = 2;
    fx_expect(fx_do(&rig.fx, AGENT_REGISTER, &m), NL_OUTCOME_OK);
}

// The reason is replicated, so it must not depend on where a node stores the runs.
static void the_newest_run_with_an_orphan_holds_the_lock(void **unused) {
    (void)unused;
    Plan plan = PLAN;
    enum nl_outcome_code code;
    char why[NL_RUN_OBSTACLE_WHY];
    plan.lock = (char *)"db";
    lose_run(&plan);
    come_back(NULL);
    fx_expect(create(&rig.fx, "s", &plan, 1), NL_OUTCOME_OK);
    fx_start(&rig.fx, "s-1", "a1", epoch());
    lose_agent();
    come_back_with_two("r-1", "s-1");
    assert_int_equal(nl_orphans_running(rig.fx.state, nl_state_agent(rig.fx.state, "a1")), 2);
    assert_int_equal(nl_run_obstacle(rig.fx.state, &plan, &code, why), NL_OK);
    assert_int_equal(code, NL_OUTCOME_LOCKED);
    assert_non_null(strstr(why, "held by run s,"));
}

static void a_cancel_after_the_failure_stops_it(void **unused) {
    (void)unused;
    lose_run(&PLAN);
    fx_expect(fx_cancel(&rig.fx, "r-1", "stop"), NL_OUTCOME_CANCEL_REQUESTED);
    come_back("r-1");
    rig_expect(&rig, "register; welcome; cancel r-1");
}

static void cancelling_the_finished_run_stops_it(void **unused) {
    (void)unused;
    lose_run(&PLAN);
    come_back("r-1");
    rig_expect(&rig, "register; welcome");
    fx_expect(change(&rig.fx, "r", CANCEL), NL_OUTCOME_OK);
    rig_tell_task(&rig, "r-1");
    rig_expect(&rig, "cancel r-1");
    expect_late(NL_RUN_BEGUN);
}

static void cancelling_the_open_run_stops_it(void **unused) {
    (void)unused;
    agents[1] = (char *)"a2";
    fx_agent(&rig.fx, "a2");
    create(&rig.fx, "r", &PLAN, 2);
    lose_agent();
    fx_expect(change(&rig.fx, "r", CANCEL), NL_OUTCOME_OK);
    come_back("r-1");
    rig_expect(&rig, "register; welcome; cancel r-1");
}

static void it_keeps_the_lock_while_it_is_known_to_run(void **unused) {
    Plan plan = PLAN;
    (void)unused;
    plan.lock = (char *)"db";
    lose_run(&plan);
    come_back("r-1");
    fx_expect(create(&rig.fx, "next", &plan, 1), NL_OUTCOME_LOCKED);
    end_orphan(0);
    fx_expect(create(&rig.fx, "next", &plan, 1), NL_OUTCOME_OK);
}

static void a_run_that_took_the_lock_waits_on_that_host(void **unused) {
    Nodelink__V1__TaskSpec spec = SPEC;
    Plan plan = PLAN;
    (void)unused;
    plan.lock = (char *)"db";
    lose_run(&plan);
    spec.wait_for_agent_ms = 60000;
    plan.spec = &spec;
    fx_expect(create(&rig.fx, "next", &plan, 1), NL_OUTCOME_OK);
    come_back("r-1");
    rig_submit(&rig, "other");
    rig_expect(&rig, "register; welcome; run other");
    end_orphan(0);
    rig_expect(&rig, "finish r-1; run next-1; ack r-1 late");
}

static void a_retry_does_not_repeat_it(void **unused) {
    Plan retry = PLAN;
    uint8_t mark;
    (void)unused;
    retry.retry_of = (char *)"r";
    lose_run(&PLAN);
    come_back("r-1");
    fx_expect(create(&rig.fx, "again", &retry, 1), NL_OUTCOME_RETRIED);
    end_orphan(0);
    expect_late(NL_RUN_SUCCEEDED);
    fx_expect(create(&rig.fx, "again", &retry, 1), NL_OUTCOME_RETRIED);
    nl_run_latest_marks(rig.fx.state, nl_state_run(rig.fx.state, "r"), &mark);
    assert_int_equal(mark, NL_RUN_SUCCEEDED);
}

static uint8_t latest_mark(const char *run) {
    uint8_t mark;
    assert_int_equal(nl_run_latest_marks(rig.fx.state, nl_state_run(rig.fx.state, run), &mark),
                     NL_OK);
    return mark;
}

static struct nl_outcome retry_run(const char *id, const char *of) {
    Nodelink__V1__TaskSpec spec = SPEC;
    Plan plan = PLAN;
    spec.wait_for_agent_ms = 1000;
    plan.spec = &spec;
    plan.retry_of = (char *)of;
    return create(&rig.fx, id, &plan, 1);
}

// Run "r" loses its host, and its retry "s" fails because the host does not return in time.
static void lose_run_and_miss_retry(void) {
    lose_run(&PLAN);
    fx_expect(retry_run("s", "r"), NL_OUTCOME_OK);
    fx_expect(fx_expire(&rig.fx, "s-1", nl_state_task(rig.fx.state, "s-1")->version),
              NL_OUTCOME_OK);
    expect(&rig.fx, "s", "0", NL_RUN_ENDED, true);
}

static void a_retry_that_never_started_hides_nothing(void **unused) {
    uint8_t late = NL_RUN_WAITING;
    (void)unused;
    lose_run_and_miss_retry();
    assert_int_equal(latest_mark("r"), NL_RUN_LOST);
    assert_int_equal(latest_mark("s"), NL_RUN_LOST);
    come_back("r-1");
    assert_int_equal(latest_mark("s"), NL_RUN_LOST);
    fx_expect(retry_run("t", "s"), NL_OUTCOME_RETRIED);
    end_orphan(0);
    assert_int_equal(latest_mark("s"), NL_RUN_SUCCEEDED);
    fx_expect(retry_run("t", "s"), NL_OUTCOME_RETRIED);
    nl_run_find_late_successes(rig.fx.state, nl_state_run(rig.fx.state, "s"), &late);
    assert_int_equal(late, NL_RUN_SUCCEEDED);
}

static void a_late_failure_settles_the_chain(void **unused) {
    (void)unused;
    lose_run_and_miss_retry();
    come_back("r-1");
    end_orphan(3);
    assert_int_equal(latest_mark("r"), NL_RUN_FAILED);
    assert_int_equal(latest_mark("s"), NL_RUN_UNREACHED);
    fx_expect(retry_run("t", "s"), NL_OUTCOME_OK);
}

static void a_retry_that_started_settles_the_chain(void **unused) {
    (void)unused;
    lose_run_and_miss_retry();
    come_back(NULL);
    assert_int_equal(latest_mark("s"), NL_RUN_LOST);
    fx_expect(retry_run("t", "s"), NL_OUTCOME_OK);
    fx_finish(&rig.fx, "t-1", "a1", epoch(), NODELINK__V1__TASK_RESULT__KIND__NOT_STARTED, 0);
    expect(&rig.fx, "t", "x", NL_RUN_ENDED, true);
    assert_int_equal(latest_mark("r"), NL_RUN_LOST);
    assert_int_equal(latest_mark("t"), NL_RUN_LOST);
    fx_expect(retry_run("u", "t"), NL_OUTCOME_OK);
    fx_start(&rig.fx, "u-1", "a1", epoch());
    fx_finish(&rig.fx, "u-1", "a1", epoch(), NODELINK__V1__TASK_RESULT__KIND__EXITED, 1);
    assert_int_equal(latest_mark("r"), NL_RUN_FAILED);
    assert_int_equal(latest_mark("s"), NL_RUN_FAILED);
    assert_int_equal(latest_mark("u"), NL_RUN_FAILED);
}

static void prune_all(void) {
    fx_expect(fx_prune(&rig.fx, UINT64_MAX, 0, 0), NL_OUTCOME_OK);
}

static void fail_task(const char *id) {
    fx_submit(&rig.fx, id, "a2", "false", 0);
    fx_finish(&rig.fx, id, "a2", 1, NODELINK__V1__TASK_RESULT__KIND__EXITED, 1);
}

static void the_run_and_the_task_expire_only_after_the_command(void **unused) {
    Plan plan = PLAN;
    (void)unused;
    plan.lock = (char *)"db";
    lose_run(&plan);
    fx_agent(&rig.fx, "a2");
    fail_task("newer");
    prune_all();
    assert_null(nl_state_task(rig.fx.state, "newer"));
    assert_int_equal(fx_oldest_run_ms(rig.fx.state), 0);
    come_back("r-1");
    prune_all();
    fx_expect(create(&rig.fx, "next", &plan, 1), NL_OUTCOME_LOCKED);
    end_orphan(0);
    prune_all();
    assert_null(nl_state_task(rig.fx.state, "r-1"));
    assert_null(nl_state_run(rig.fx.state, "r"));
}

static void the_run_is_kept_as_long_as_the_late_result(void **unused) {
    Nodelink__V1__TaskPrune m = NODELINK__V1__TASK_PRUNE__INIT;
    (void)unused;
    lose_run(&PLAN);
    come_back("r-1");
    end_orphan(0);
    m.finished_before_ms = UINT64_MAX;
    m.failed_before_ms = 1;
    m.failed_keep_max = 10;
    fx_expect(fx_do(&rig.fx, TASK_PRUNE, &m), NL_OUTCOME_OK);
    expect_late(NL_RUN_SUCCEEDED);
}

static void it_expires_if_the_agent_returns_without_it(void **unused) {
    (void)unused;
    lose_run(&PLAN);
    come_back(NULL);
    prune_all();
    assert_null(nl_state_task(rig.fx.state, "r-1"));
    assert_null(nl_state_run(rig.fx.state, "r"));
}

static void delete_agent(const char *id) {
    Nodelink__V1__AgentDelete m = NODELINK__V1__AGENT_DELETE__INIT;
    m.agent_id = (char *)id;
    m.connected = true;
    fx_expect(fx_do(&rig.fx, AGENT_DELETE, &m), NL_OUTCOME_OK);
}

static void it_holds_back_no_deleted_agent_and_expires_with_its_own(void **unused) {
    (void)unused;
    lose_run(&PLAN);
    fx_agent(&rig.fx, "a2");
    delete_agent("a2");
    prune_all();
    assert_null(nl_state_agent(rig.fx.state, "a2"));
    delete_agent("a1");
    prune_all();
    assert_null(nl_state_task(rig.fx.state, "r-1"));
    assert_null(nl_state_run(rig.fx.state, "r"));
}

static void a_cancel_outlasts_the_age_and_count_limits(void **unused) {
    (void)unused;
    lose_run(&PLAN);
    fx_expect(fx_cancel(&rig.fx, "r-1", "stop"), NL_OUTCOME_CANCEL_REQUESTED);
    fx_agent(&rig.fx, "a2");
    fail_task("t1");
    fail_task("t2");
    assert_int_equal(fx_prune(&rig.fx, 0, 1, 0).value, 2);
    prune_all();
    come_back("r-1");
    rig_expect(&rig, "register; welcome; cancel r-1");
}

static void orphans_do_not_exceed_the_count_limit(void **unused) {
    (void)unused;
    fx_submit(&rig.fx, "t", "a1", "true", 0);
    lose_run(&PLAN);
    fx_cancel(&rig.fx, "t", "stop");
    fx_cancel(&rig.fx, "r-1", "stop");
    assert_int_equal(fx_prune(&rig.fx, 0, 1, 0).value, 1);
}

static void a_pruned_orphan_is_reported_as_untracked(void **unused) {
    (void)unused;
    lose_run(&PLAN);
    fx_agent(&rig.fx, "a2");
    fail_task("t");
    assert_int_equal(fx_prune(&rig.fx, 0, 1, 0).value, 1);
    come_back("r-1");
    rig_expect(&rig, "register; welcome");
    assert_int_equal(nl_session_core_untracked(rig.core, NULL, NULL), 1);
}

static void new_runs_evict_other_runs_first(void **unused) {
    char id[16];
    (void)unused;
    lose_run(&PLAN);
    agents[0] = (char *)"nobody";
    rig.fx.unchecked = true;
    for (unsigned i = 0; i < NL_STATE_RUNS_MAX; i++) {
        snprintf(id, sizeof id, "n%u", i);
        fx_expect(create(&rig.fx, id, &PLAN, 1), NL_OUTCOME_OK);
    }
    assert_non_null(nl_state_run(rig.fx.state, "r"));
    assert_null(nl_state_run(rig.fx.state, "n0"));
}

static void a_shell_is_stopped_when_its_agent_returns(void **unused) {
    Nodelink__V1__TaskSpec spec = SPEC;
    Nodelink__V1__Terminal terminal = NODELINK__V1__TERMINAL__INIT;
    (void)unused;
    spec.agent_id = (char *)"a1";
    spec.cmd = (char *)"sh";
    spec.input = true;
    spec.terminal = &terminal;
    fx_expect(fx_submit_spec(&rig.fx, "shell", &spec), NL_OUTCOME_OK);
    fx_start(&rig.fx, "shell", "a1", epoch());
    lose_agent();
    come_back("shell");
    rig_expect(&rig, "register; welcome; cancel shell");
}

static void it_can_be_cancelled_after_its_retry_was_denied(void **unused) {
    Nodelink__V1__TaskSpec spec = SPEC;
    Nodelink__V1__RoleSet set = NODELINK__V1__ROLE_SET__INIT;
    Nodelink__V1__Role role = NODELINK__V1__ROLE__INIT;
    Nodelink__V1__AccessRemove removal = NODELINK__V1__ACCESS_REMOVE__INIT;
    char *verbs[] = {(char *)"run"};
    (void)unused;
    role.name = (char *)"runner";
    role.verbs = verbs;
    role.n_verbs = 1;
    set.role = &role;
    fx_expect(fx_do(&rig.fx, ROLE_SET, &set), NL_OUTCOME_OK);
    fx_user(&rig.fx, "ann", "runner", 0);
    spec.agent_id = (char *)"a1";
    spec.cmd = (char *)"true";
    spec.submitted_by = removal.user = (char *)"ann";
    spec.attempts = 2;
    spec.wait_for_agent_ms = 60000;
    fx_expect(fx_submit_spec(&rig.fx, "t", &spec), NL_OUTCOME_OK);
    fx_expect(fx_do(&rig.fx, ACCESS_REMOVE, &removal), NL_OUTCOME_OK);
    lose_agent();
    assert_non_null(strstr(nl_state_task(rig.fx.state, "t")->reason, "not retried"));
    fx_expect(fx_cancel(&rig.fx, "t", "stop"), NL_OUTCOME_CANCEL_REQUESTED);
}

static void nothing_changes_before_feature_version_17(void **unused) {
    struct fx old;
    (void)unused;
    open_fleet_at(&old, 1, NL_STATE_RULES_PLANS);
    create(&old, "r", &PLAN, 1);
    fx_disconnect(&old, "a1", 1);
    fx_lost(&old, "a1", 1);
    expect(&old, "r", "?", NL_RUN_ENDED, true);
    fx_expect(fx_cancel(&old, "r-1", "stop"), NL_OUTCOME_TOO_LATE);
    fx_expect(change(&old, "r", CANCEL), NL_OUTCOME_TOO_LATE);
    fx_prune(&old, UINT64_MAX, 0, 0);
    assert_null(nl_state_task(old.state, "r-1"));
    assert_null(nl_state_run(old.state, "r"));
    fx_close(&old);
}

int main(void) {
#define TEST(name) cmocka_unit_test_setup_teardown(name, open_rig, close_rig)
    const struct CMUnitTest tests[] = {
        TEST(only_a_reported_command_counts_as_running),
        TEST(the_newest_run_with_an_orphan_holds_the_lock),
        TEST(a_cancel_after_the_failure_stops_it),
        TEST(cancelling_the_finished_run_stops_it),
        TEST(cancelling_the_open_run_stops_it),
        TEST(it_keeps_the_lock_while_it_is_known_to_run),
        TEST(a_run_that_took_the_lock_waits_on_that_host),
        TEST(a_retry_does_not_repeat_it),
        TEST(a_retry_that_never_started_hides_nothing),
        TEST(a_late_failure_settles_the_chain),
        TEST(a_retry_that_started_settles_the_chain),
        TEST(the_run_and_the_task_expire_only_after_the_command),
        TEST(the_run_is_kept_as_long_as_the_late_result),
        TEST(it_expires_if_the_agent_returns_without_it),
        TEST(it_holds_back_no_deleted_agent_and_expires_with_its_own),
        TEST(a_cancel_outlasts_the_age_and_count_limits),
        TEST(orphans_do_not_exceed_the_count_limit),
        TEST(a_pruned_orphan_is_reported_as_untracked),
        TEST(new_runs_evict_other_runs_first),
        TEST(a_shell_is_stopped_when_its_agent_returns),
        TEST(it_can_be_cancelled_after_its_retry_was_denied),
        cmocka_unit_test(nothing_changes_before_feature_version_17),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
