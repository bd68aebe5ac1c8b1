// Tests how a run treats a single host: its slot in a batch, its verification and reboot, its
// secrets, and a hold after a restore.
#include "cluster/state/orphans.h"
#include "cluster/state/runs/guards.h"
#include "cluster/state/untracked.h"
#include "common/base/err.h"
#include "common/base/host_shutdown.h"
#include "common/proto/runs.h"
#include "common/proto/upgrade.h"
#include "tests/unit/state/run_fixture.h"

#define KIND(name) NODELINK__V1__TASK_RESULT__KIND__##name
#define DETAIL(name) NODELINK__V1__RUN_DETAIL__RUN_DETAIL_##name
#define VERB(name) NODELINK__V1__RUN_CHANGE__VERB__##name

static struct fx fx;
static uint32_t CANARY_THEN_ALL[] = {1, 100 | NL_STATE_PERCENT};

static void finish(const char *task, Nodelink__V1__TaskResult__Kind kind, int32_t value) {
    const struct nl_task *t = nl_state_task(fx.state, task);
    const struct nl_agent *agent = nl_state_agent(fx.state, t->spec->agent_id);
    fx.attempt = t->attempt;
    fx_expect(fx_finish(&fx, task, agent->id, agent->epoch, kind, value), NL_OUTCOME_OK);
    fx.attempt = 1;
}

static uint8_t detail(unsigned place) {
    return nl_state_run(fx.state, "r")->details[place - 1];
}

// ---- batches -----------------------------------------------------------------

static void test_every_end_of_a_canary(void **state) {
    static const struct {
        Nodelink__V1__TaskResult__Kind kind;
        int32_t value;
        const char *stopped, *tolerated;
    } CASES[] = {
        {KIND(EXITED), 1, "x...", "xr.."},    {KIND(SIGNALLED), 9, "x...", "xr.."},
        {KIND(TIMED_OUT), 0, "t...", "tr.."}, {KIND(NOT_STARTED), 0, "x...", "xr.."},
        {KIND(LOST), 0, "?...", "?r.."},      {KIND(CANCELLED), 0, "c...", "cr.."},
    };
    (void)state;
    for (size_t i = 0; i < 2 * sizeof CASES / sizeof *CASES; i++) {
        Plan plan = PLAN;
        plan.batches = CANARY_THEN_ALL;
        plan.n_batches = 2;
        plan.failures_max = i % 2 == 0 ? 1 : 0;
        open_fleet(&fx, 4);
        create(&fx, "r", &plan, 4);
        finish("r-1", CASES[i / 2].kind, CASES[i / 2].value);
        if (plan.failures_max == 1) {
            expect(&fx, "r", CASES[i / 2].stopped, NL_RUN_STOPPED, true);
        } else {
            expect(&fx, "r", CASES[i / 2].tolerated, NL_RUN_GOES, false);
            finish("r-2", KIND(EXITED), 0);
            assert_int_equal(nl_state_run(fx.state, "r")->n[NL_RUN_BEGUN], 2);
        }
        fx_close(&fx);
    }
}

static void test_hosts_where_nothing_ran_give_up_their_place(void **state) {
    Plan plan = PLAN;
    (void)state;
    plan.batches = CANARY_THEN_ALL;
    plan.n_batches = 2;
    open_fleet(&fx, 5);
    fx_pause(&fx, "a1", "disk");
    fx_disconnect(&fx, "a2", 1);
    fx_lost(&fx, "a2", 1);
    fx_disconnect(&fx, "a3", 1);
    create(&fx, "r", &plan, 5);
    expect(&fx, "r", "p0r..", NL_RUN_GOES, false);
    assert_int_equal(detail(2), DETAIL(OFFLINE));
    fx_pause(&fx, "a3", "disk");  // the agent is paused while its task is pending
    expect(&fx, "r", "p0pr.", NL_RUN_GOES, false);
    assert_int_equal(nl_state_run(fx.state, "r")->batch, 1);
    fx_close(&fx);
}

static void test_an_upgrade_stops_for_failures_but_not_for_offline_hosts(void **state) {
    Nodelink__V1__Label label = NODELINK__V1__LABEL__INIT, *labels[] = {&label};
    (void)state;
    label.value = (char *)"1";
    for (int upgrade = 0; upgrade < 2; upgrade++) {
        Nodelink__V1__TaskSpec spec = SPEC;
        Plan plan = PLAN;
        label.key = upgrade ? (char *)NL_UPGRADE_LABEL : (char *)"other";
        spec.labels = labels;
        spec.n_labels = 1;
        plan.spec = &spec;
        plan.batches = CANARY_THEN_ALL;
        plan.n_batches = plan.failures_max = 1;
        plan.no_wait = true;
        open_fleet(&fx, 4);
        create(&fx, "r", &plan, 4);
        fx_disconnect(&fx, "a2", 1);
        finish("r-1", KIND(EXITED), 0);
        if (upgrade) {
            expect(&fx, "r", "+0r.", NL_RUN_GOES, false);
            finish("r-3", KIND(EXITED), 1);
        }
        expect(&fx, "r", upgrade ? "+0x." : "+0..", NL_RUN_STOPPED, true);
        fx_close(&fx);
    }
}

// A run that was created under an older feature version keeps that version's behavior. Otherwise,
// nodes of the previous release would reach a different state.
static void test_a_run_of_earlier_rules_keeps_them(void **state) {
    Nodelink__V1__TaskSpec verify = SPEC;
    Plan plan = PLAN;
    (void)state;
    verify.cmd = (char *)"false";
    plan.verify = &verify;
    plan.reboot = plan.no_wait = true;
    plan.task_key = (char *)"key";
    plan.batches = CANARY_THEN_ALL;
    plan.n_batches = 2;
    open_fleet_at(&fx, 3, NL_STATE_RULES_SAFE - 1);
    fx_pause(&fx, "a1", "disk");
    create(&fx, "r", &plan, 3);
    fx.rules = NL_STATE_RULES;
    finish("r-2", KIND(EXITED), 0);
    expect(&fx, "r", "p+r", NL_RUN_GOES, false);
    fx_close(&fx);
}

static void test_a_deadline_ends_a_pause(void **state) {
    Nodelink__V1__TaskSpec spec = SPEC;
    (void)state;
    spec.start_within_ms = 5000;
    for (int ask = 0; ask < 2; ask++) {
        Plan plan = PLAN;
        plan.spec = &spec;
        plan.batches = CANARY_THEN_ALL;
        plan.n_batches = 2;
        plan.ask = ask;
        plan.pause_ms = ask ? 0 : 60000;
        open_fleet(&fx, 2);
        create(&fx, "r", &plan, 2);
        finish("r-1", KIND(EXITED), 0);
        fx_expect(step(&fx, "r"), NL_OUTCOME_NOTHING);
        fx.time_ms += 5000;
        fx_expect(step(&fx, "r"), NL_OUTCOME_OK);
        expect(&fx, "r", "+.", NL_RUN_STOPPED, true);
        fx_close(&fx);
    }
}

// ---- verify, reboot ----------------------------------------------------------

static void test_verification_is_retried_and_can_be_cancelled(void **state) {
    Nodelink__V1__TaskSpec verify = SPEC;
    Plan plan = PLAN;
    (void)state;
    verify.cmd = (char *)"healthy";
    plan.verify = &verify;
    plan.verify_ms = 5000;
    open_fleet(&fx, 3);
    create(&fx, "r", &plan, 3);
    finish("r-1", KIND(EXITED), 0);
    finish("r-1-verify", KIND(EXITED), 1);
    expect(&fx, "r", "rrr", NL_RUN_GOES, false);
    fx.time_ms += 5000;
    finish("r-1-verify", KIND(EXITED), 1);
    assert_int_equal(detail(1), DETAIL(UNHEALTHY));
    finish("r-2", KIND(EXITED), 0);
    change(&fx, "r", VERB(CANCEL));
    assert_true(nl_state_task(fx.state, "r-2-verify")->cancel_requested);
    finish("r-2-verify", KIND(CANCELLED), 0);
    finish("r-3", KIND(EXITED), 0);
    assert_null(nl_state_task(fx.state, "r-3-verify"));
    expect(&fx, "r", "xcc", NL_RUN_CANCELLED, true);
    fx_close(&fx);
}

static void start_reboot(void) {
    Plan plan = PLAN;
    plan.reboot = true;
    open_fleet(&fx, 1);
    fx_register(&fx, (struct fx_hello){.agent = "a1", .host_boot_id = "first"});
    create(&fx, "r", &plan, 1);
}

// How the command ended, and whether a new boot id then makes the host successful. Released agents
// report no event.
static const struct reboot_end {
    Nodelink__V1__TaskResult__Kind kind;
    int32_t value;
    Nodelink__V1__HostEvent event;
    const char *mark;
} REBOOT_ENDS[] = {
    {KIND(EXITED), 0, NL_HOST_EVENT(UNKNOWN), "+"},
    {KIND(EXITED), 143, NL_HOST_EVENT(UNKNOWN), "+"},
    {KIND(SIGNALLED), 15, NL_HOST_EVENT(UNKNOWN), "+"},
    {KIND(SIGNALLED), 9, NL_HOST_EVENT(SHUTDOWN), "+"},
    {KIND(LOST), 0, NL_HOST_EVENT(SHUTDOWN), "+"},
    {KIND(EXITED), 0, NL_HOST_EVENT(SHUTDOWN), "+"},
    {KIND(EXITED), 3, NL_HOST_EVENT(SHUTDOWN), "x"},
    {KIND(SIGNALLED), 11, NL_HOST_EVENT(SHUTDOWN), "x"},
    {KIND(LOST), 0, NL_HOST_EVENT(CRASH), "?"},
    {KIND(LOST), 0, NL_HOST_EVENT(UNKNOWN), "?"},
    {KIND(SIGNALLED), 15, NL_HOST_EVENT(NONE), "x"},
    {KIND(SIGNALLED), 9, NL_HOST_EVENT(UNKNOWN), "x"},
    {KIND(EXITED), 1, NL_HOST_EVENT(UNKNOWN), "x"},
    {KIND(TIMED_OUT), 0, NL_HOST_EVENT(UNKNOWN), "t"},
    {KIND(NOT_STARTED), 0, NL_HOST_EVENT(UNKNOWN), "x"},
};

static void report_end(const struct reboot_end *end, enum nl_outcome_code expected) {
    Nodelink__V1__TaskResult result = NODELINK__V1__TASK_RESULT__INIT;
    result.kind = end->kind;
    result.signal = end->kind == KIND(SIGNALLED) ? end->value : 0;
    result.exit_code = end->kind == KIND(EXITED) ? end->value : 0;
    result.host_event = end->event;
    uint64_t epoch = nl_state_agent(fx.state, "a1")->epoch;
    fx_expect(fx_finish_result(&fx, "r-1", "a1", epoch, &result), expected);
}

static void lose_rebooting_host(void) {
    uint64_t epoch = nl_state_agent(fx.state, "a1")->epoch;
    fx_start(&fx, "r-1", "a1", epoch);
    fx_disconnect(&fx, "a1", epoch);
    fx_lost(&fx, "a1", epoch);
    expect(&fx, "r", "r", NL_RUN_GOES, false);
    assert_int_equal(detail(1), DETAIL(BOOTING));
}

static void test_which_ends_are_a_shutdown(void **state) {
    (void)state;
    for (size_t i = 0; i < sizeof REBOOT_ENDS / sizeof *REBOOT_ENDS; i++) {
        start_reboot();
        report_end(&REBOOT_ENDS[i], NL_OUTCOME_OK);
        if (REBOOT_ENDS[i].mark[0] == '+') {
            assert_int_equal(fx_task_state(&fx, "r-1-boot"), NL_TASK_PENDING);
            fx_register(&fx, (struct fx_hello){.agent = "a1", .host_boot_id = "second"});
            finish("r-1-boot", KIND(EXITED), 0);
        }
        expect(&fx, "r", REBOOT_ENDS[i].mark, NL_RUN_ENDED, true);
        fx_close(&fx);
    }
}

static void test_a_late_result_decides_about_a_slow_reboot(void **state) {
    (void)state;
    for (size_t i = 0; i < sizeof REBOOT_ENDS / sizeof *REBOOT_ENDS; i++) {
        start_reboot();
        lose_rebooting_host();
        fx_register(&fx, (struct fx_hello){.agent = "a1", .host_boot_id = "second"});
        report_end(&REBOOT_ENDS[i], NL_OUTCOME_LATE);
        finish("r-1-boot", KIND(EXITED), 0);
        expect(&fx, "r", REBOOT_ENDS[i].mark[0] == '+' ? "+" : "?", NL_RUN_ENDED, true);
        fx_close(&fx);
    }
}

static void test_a_retry_does_not_take_a_late_success_for_the_reboot(void **state) {
    uint8_t mark = 0;
    (void)state;
    start_reboot();
    lose_rebooting_host();
    fx_expire(&fx, "r-1-boot", nl_state_task(fx.state, "r-1-boot")->version);
    expect(&fx, "r", "?", NL_RUN_ENDED, true);
    fx_register(&fx, (struct fx_hello){.agent = "a1", .host_boot_id = "first"});
    report_end(&REBOOT_ENDS[0], NL_OUTCOME_LATE);
    assert_int_equal(nl_run_latest_marks(fx.state, nl_state_run(fx.state, "r"), &mark), NL_OK);
    assert_int_equal(mark, NL_RUN_LOST);
    fx_register(&fx, (struct fx_hello){.agent = "a1", .host_boot_id = "second"});
    assert_int_equal(nl_run_latest_marks(fx.state, nl_state_run(fx.state, "r"), &mark), NL_OK);
    assert_int_equal(mark, NL_RUN_SUCCEEDED);
    fx_close(&fx);
}

static void test_a_late_success_of_a_cancelled_reboot_stays_unknown(void **state) {
    (void)state;
    start_reboot();
    uint64_t epoch = nl_state_agent(fx.state, "a1")->epoch;
    fx_start(&fx, "r-1", "a1", epoch);
    fx_disconnect(&fx, "a1", epoch);
    change(&fx, "r", VERB(CANCEL));
    fx_lost(&fx, "a1", epoch);
    fx_register(&fx, (struct fx_hello){.agent = "a1", .host_boot_id = "first"});
    report_end(&REBOOT_ENDS[0], NL_OUTCOME_LATE);
    assert_int_equal(nl_task_late_mark(fx.state, nl_state_task(fx.state, "r-1")), NL_RUN_WAITING);
    fx_close(&fx);
}

static void test_a_reboot_without_any_result_is_unknown(void **state) {
    (void)state;
    for (int returns = 0; returns < 2; returns++) {
        start_reboot();
        lose_rebooting_host();
        if (returns) {
            fx_register(&fx, (struct fx_hello){.agent = "a1", .host_boot_id = "second"});
            finish("r-1-boot", KIND(EXITED), 0);
        } else {
            fx_expire(&fx, "r-1-boot", nl_state_task(fx.state, "r-1-boot")->version);
        }
        expect(&fx, "r", "?", NL_RUN_ENDED, true);
        fx_close(&fx);
    }
}

static void test_a_cancel_that_comes_too_late_does_not_skip_the_reboot(void **state) {
    (void)state;
    start_reboot();
    fx_expect(fx_cancel(&fx, "r-1", "by hand"), NL_OUTCOME_CANCEL_REQUESTED);
    finish("r-1", KIND(EXITED), 0);
    assert_int_equal(fx_task_state(&fx, "r-1-boot"), NL_TASK_PENDING);
    expect(&fx, "r", "r", NL_RUN_GOES, false);
    fx_close(&fx);
}

static void test_only_another_boot_id_counts(void **state) {
    (void)state;
    start_reboot();
    finish("r-1", KIND(EXITED), 0);
    fx_register(&fx, (struct fx_hello){.agent = "a1", .host_boot_id = "first"});
    fx_pause(&fx, "a1", "disk");
    fx_pause(&fx, "a1", "");
    assert_int_equal(fx_task_state(&fx, "r-1-boot"), NL_TASK_PENDING);
    fx_register(&fx, (struct fx_hello){.agent = "a1"});
    assert_int_equal(fx_task_state(&fx, "r-1-boot"), NL_TASK_PENDING);
    fx_register(&fx, (struct fx_hello){.agent = "a1", .host_boot_id = "second"});
    finish("r-1-boot", KIND(EXITED), 0);
    expect(&fx, "r", "+", NL_RUN_ENDED, true);
    fx_close(&fx);
}

static void test_a_reboot_before_the_command_does_not_count(void **state) {
    (void)state;
    start_reboot();
    fx_register(&fx, (struct fx_hello){.agent = "a1", .host_boot_id = "second"});
    finish("r-1", KIND(EXITED), 0);
    assert_string_equal(nl_state_task(fx.state, "r-1-boot")->spec->after_boot_id, "second");
    fx_expire(&fx, "r-1-boot", nl_state_task(fx.state, "r-1-boot")->version);
    expect(&fx, "r", "x", NL_RUN_ENDED, true);
    assert_int_equal(detail(1), DETAIL(NOT_BACK));
    fx_close(&fx);
}

static void test_an_agent_without_a_boot_id_is_not_rebooted(void **state) {
    Plan plan = PLAN;
    (void)state;
    plan.reboot = true;
    open_fleet(&fx, 1);
    create(&fx, "r", &plan, 1);
    expect(&fx, "r", "0", NL_RUN_ENDED, true);
    assert_int_equal(detail(1), DETAIL(NO_BOOT_ID));
    fx_close(&fx);
}

// ---- secrets, holds ----------------------------------------------------------

static void test_each_task_gets_the_secrets_of_its_group(void **state) {
    ProtobufCBinaryData groups[] = {{1, (uint8_t *)"A"}, {1, (uint8_t *)"B"}};
    Nodelink__V1__Secrets secrets = NODELINK__V1__SECRETS__INIT;
    Nodelink__V1__TaskSpec spec = SPEC;
    Plan plan = PLAN;
    (void)state;
    spec.secrets = &secrets;
    plan.spec = &spec;
    plan.sealed = groups;
    plan.n_sealed = 2;
    plan.sealed_group = (uint32_t[]){0, 0, 1};
    plan.n_sealed_group = 3;
    open_fleet(&fx, 3);
    create(&fx, "r", &plan, 3);
    assert_int_equal(nl_state_task(fx.state, "r-2")->spec->secrets->sealed.data[0], 'A');
    assert_int_equal(nl_state_task(fx.state, "r-3")->spec->secrets->sealed.data[0], 'B');
    fx_close(&fx);
}

static void test_a_hold_waits_for_what_the_agents_know(void **state) {
    Plan plan = PLAN;
    (void)state;
    open_fleet(&fx, 3);
    create(&fx, "r", &plan, 3);
    assert_int_equal(nl_state_hold(fx.state), NL_OK);
    assert_int_equal(nl_state_held(fx.state, NULL, NULL), 4);
    fx_register(
        &fx, (struct fx_hello){
                 .agent = "a1", .listed = "r-1", .phase = NODELINK__V1__TASK_REF__PHASE__RUNNING});
    fx_register(&fx, (struct fx_hello){.agent = "a2"});
    assert_int_equal(fx_task_state(&fx, "r-1"), NL_TASK_RUNNING);
    assert_int_equal(fx_task_state(&fx, "r-2"), NL_TASK_PENDING);
    // The task may have run after the restored backup was taken, so its host is reported as unknown
    // ('?'), not as unreached ('0').
    fx_disconnect(&fx, "a3", 1);
    fx_lost(&fx, "a3", 1);
    expect(&fx, "r", "rr?", NL_RUN_GOES, false);
    fx_expect(change(&fx, "r", VERB(RESUME)), NL_OUTCOME_OK);
    assert_int_equal(fx_task_state(&fx, "r-2"), NL_TASK_DISPATCHED);
    assert_int_equal(nl_state_held(fx.state, NULL, NULL), 0);
    fx_close(&fx);
}

static void test_an_agent_that_was_paused_during_a_hold_is_unknown(void **state) {
    Plan plan = PLAN;
    (void)state;
    open_fleet(&fx, 2);
    create(&fx, "r", &plan, 2);
    assert_int_equal(nl_state_hold(fx.state), NL_OK);
    fx_pause(&fx, "a1", "disk");
    change(&fx, "r", VERB(RESUME));
    expect(&fx, "r", "?r", NL_RUN_GOES, false);
    assert_int_equal(nl_state_task(fx.state, "r-1")->state, NL_TASK_CANCELLED);
    fx_close(&fx);
}

static void test_a_restored_run_cannot_tell_that_a_host_did_not_run(void **state) {
    static uint32_t ONE[] = {1};
    Plan plan = PLAN;
    (void)state;
    plan.batches = ONE;
    plan.n_batches = 1;
    open_fleet(&fx, 4);
    create(&fx, "old", &plan, 4);
    fx_start(&fx, "old-1", "a1", nl_state_agent(fx.state, "a1")->epoch);
    assert_int_equal(nl_state_hold(fx.state), NL_OK);
    fx.time_ms = nl_state_clock_ms(fx.state) + 1000;
    fx_pause(&fx, "a2", "disk");
    create(&fx, "new", &plan, 4);
    change(&fx, "old", VERB(RESUME));
    for (size_t i = 0; i < 2; i++) {
        const char *id = i == 0 ? "old" : "new";
        finish(i == 0 ? "old-1" : "new-1", KIND(EXITED), 0);
        change(&fx, id, VERB(CANCEL));
        end(&fx, id, 3, 0);
    }
    expect(&fx, "old", "+?+?", NL_RUN_CANCELLED, true);
    expect(&fx, "new", "+p+.", NL_RUN_CANCELLED, true);
    fx_close(&fx);
}

static void test_what_waits_for_an_untracked_task(void **state) {
    static const struct {
        const char *untracked;
        bool blocks;
    } CASES[] = {{"other-2", false},     {"other-2-verify", false},      {"newer-1", true},
                 {"newer-1-boot", true}, {"s-20261124T020000Z-1", true}, {"single", false},
                 {"locked-2", false}};
    Plan plan = PLAN;
    (void)state;
    open_fleet(&fx, 2);
    create(&fx, "other", &plan, 2);
    plan.lock = (char *)"deploy";
    create(&fx, "locked", &plan, 2);
    const struct nl_task *locked = nl_state_task(fx.state, "locked-2");
    const struct nl_task *unlocked = nl_state_task(fx.state, "other-2");
    for (size_t i = 0; i < sizeof CASES / sizeof *CASES; i++) {
        assert_int_equal(nl_untracked_conflict(fx.state, CASES[i].untracked, locked),
                         CASES[i].blocks ? NL_ORPHAN_BLOCKS : NL_ORPHAN_NO_CONFLICT);
        assert_int_equal(nl_untracked_conflict(fx.state, CASES[i].untracked, unlocked),
                         NL_ORPHAN_NO_CONFLICT);
    }
    assert_ptr_equal(nl_untracked_run(fx.state, "other-2-boot", "a2"),
                     nl_state_run(fx.state, "other"));
    assert_null(nl_untracked_run(fx.state, "other-2", "a3"));
    fx_close(&fx);
}

static void test_a_reboot_during_a_hold_counts(void **state) {
    (void)state;
    start_reboot();
    fx_start(&fx, "r-1", "a1", 2);
    assert_int_equal(nl_state_hold(fx.state), NL_OK);
    finish("r-1", KIND(EXITED), 0);
    fx_register(&fx, (struct fx_hello){.agent = "a1", .host_boot_id = "second"});
    finish("r-1-boot", KIND(EXITED), 0);
    expect(&fx, "r", "+", NL_RUN_ENDED, true);
    fx_close(&fx);
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_every_end_of_a_canary),
        cmocka_unit_test(test_hosts_where_nothing_ran_give_up_their_place),
        cmocka_unit_test(test_an_upgrade_stops_for_failures_but_not_for_offline_hosts),
        cmocka_unit_test(test_a_run_of_earlier_rules_keeps_them),
        cmocka_unit_test(test_a_deadline_ends_a_pause),
        cmocka_unit_test(test_verification_is_retried_and_can_be_cancelled),
        cmocka_unit_test(test_which_ends_are_a_shutdown),
        cmocka_unit_test(test_a_late_result_decides_about_a_slow_reboot),
        cmocka_unit_test(test_a_retry_does_not_take_a_late_success_for_the_reboot),
        cmocka_unit_test(test_a_late_success_of_a_cancelled_reboot_stays_unknown),
        cmocka_unit_test(test_a_reboot_without_any_result_is_unknown),
        cmocka_unit_test(test_a_cancel_that_comes_too_late_does_not_skip_the_reboot),
        cmocka_unit_test(test_only_another_boot_id_counts),
        cmocka_unit_test(test_a_reboot_before_the_command_does_not_count),
        cmocka_unit_test(test_an_agent_without_a_boot_id_is_not_rebooted),
        cmocka_unit_test(test_each_task_gets_the_secrets_of_its_group),
        cmocka_unit_test(test_a_hold_waits_for_what_the_agents_know),
        cmocka_unit_test(test_an_agent_that_was_paused_during_a_hold_is_unknown),
        cmocka_unit_test(test_a_restored_run_cannot_tell_that_a_host_did_not_run),
        cmocka_unit_test(test_what_waits_for_an_untracked_task),
        cmocka_unit_test(test_a_reboot_during_a_hold_counts),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
