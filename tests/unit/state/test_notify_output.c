// Tests the output in notifications: its text, its limits, and whose output is left out.

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "cluster/state/notify.h"
#include "common/base/err.h"
#include "common/base/lz4.h"
#include "common/base/text.h"
#include "tests/unit/state/run_fixture.h"

#define OK(call) fx_expect(call, NL_OUTCOME_OK)
#define EXITED NODELINK__V1__TASK_RESULT__KIND__EXITED
#define KIND(name) NODELINK__V1__NOTIFY_TARGET__KIND__##name

typedef Nodelink__V1__Notification Notification;

enum { HOSTS = NL_NOTIFY_NAMES_MAX + 1 };

static struct fx fx;
static Nodelink__V1__Notify notify;
static Nodelink__V1__TaskSpec spec;
static Plan plan;
static char run[16], large[9001];

static void open_with(uint32_t rules, Nodelink__V1__NotifyTarget__Kind kind) {
    static char *targets[] = {"ops"};
    Nodelink__V1__NotifyTarget target = NODELINK__V1__NOTIFY_TARGET__INIT;
    Nodelink__V1__NotifyTargetSet m = NODELINK__V1__NOTIFY_TARGET_SET__INIT;
    open_fleet_at(&fx, HOSTS, rules);
    target.name = "ops";
    target.kind = kind;
    m.target = &target;
    m.sealed = (ProtobufCBinaryData){1, (uint8_t *)"x"};
    OK(fx_do(&fx, NOTIFY_TARGET_SET, &m));
    nodelink__v1__notify__init(&notify);
    notify.targets = targets;
    notify.n_targets = 1;
    notify.output = true;
    spec = SPEC;
    plan = PLAN;
    plan.spec = &spec;
    plan.notify = &notify;
    fx.tail = "disk full\n";
    for (size_t i = 0; i + 3 < sizeof large; i += 3) {
        memcpy(large + i, (const uint8_t[]){0xe2, 0x82, 0xac}, 3);
    }
}

static int set_up(void **unused) {
    (void)unused;
    open_with(NL_STATE_RULES, KIND(WEBHOOK));
    return 0;
}

static int tear_down(void **unused) {
    size_t len;
    (void)unused;
    uint8_t *data = fx_snapshot(fx.state, &len);
    assert_int_equal(nl_state_restore(fx.state, data, len), NL_OK);
    free(data);
    fx_close(&fx);
    return 0;
}

static const Notification *newest(void) {
    const Notification *n = NULL, *last = NULL;
    while ((n = nl_state_notify_next(fx.state, "ops", NL_NOTIFY_QUEUE, n)) != NULL) {
        last = n;
    }
    assert_non_null(last);
    return last;
}

static void start_run(size_t hosts) {
    snprintf(run, sizeof run, "r%u", (unsigned)fx.index);
    OK(create(&fx, run, &plan, hosts));
}

static const Notification *fail_run(unsigned hosts) {
    start_run(hosts);
    for (unsigned place = 1; place <= hosts; place++) {
        end(&fx, run, place, 1);
    }
    return newest();
}

static const char *output_of_result(Nodelink__V1__OutputTail *tail, bool secret_in_output) {
    Nodelink__V1__TaskFinish m = NODELINK__V1__TASK_FINISH__INIT;
    Nodelink__V1__TaskResult result = NODELINK__V1__TASK_RESULT__INIT;
    char task[32];
    start_run(1);
    snprintf(task, sizeof task, "%s-1", run);
    result.kind = EXITED;
    result.exit_code = 1;
    m.task_id = task;
    m.agent_id = "a1";
    m.epoch = m.attempt = 1;
    m.result = &result;
    m.tail = tail;
    result.secret_in_output = secret_in_output;
    OK(fx_do(&fx, TASK_FINISH, &m));
    return newest()->n_outputs > 0 ? newest()->outputs[0] : "(none)";
}

static const char *output_of_tail(Nodelink__V1__OutputTail tail) {
    return output_of_result(&tail, false);
}

static void a_printed_secret_is_noted_from_its_feature_version(void **unused) {
    (void)unused;
    assert_string_equal(output_of_result(NULL, true), "[output omitted: it may contain a secret]");
    fx_close(&fx);
    open_with(NL_FEATURE_SECRET_OUTPUT - 1, KIND(WEBHOOK));
    assert_string_equal(output_of_result(NULL, true), "(none)");
}

static Nodelink__V1__OutputTail make_tail(char *out, char *err) {
    Nodelink__V1__OutputTail tail = NODELINK__V1__OUTPUT_TAIL__INIT;
    tail.stdout = (ProtobufCBinaryData){strlen(out), (uint8_t *)out};
    tail.stderr = (ProtobufCBinaryData){strlen(err), (uint8_t *)err};
    return tail;
}

static void test_output_becomes_plain_text(void **unused) {
    static char *const CASES[][3] = {
        {"out\n", "err\n", "out\nerr"},
        {"", "err", "err"},
        {"\n\n", "", "(none)"},
        {"\033[1;31mred\033[0m\t\033]0;title\a.", "", "red\t."},
        {"10%\r20%\r\ndone", "", "10%\n20%\ndone"},
        {"a\b\x7f\033b\xc2\x9b.\xe2\x80\xae.", "", "a???b?.?."},
        {"\xff\xc3\xa9\xed\xa0\x80\xe2\x82", "", "?\xc3\xa9?????"},
        {"\033]unfinished\nnext", "", "?]unfinished\nnext"},
    };
    (void)unused;
    for (size_t i = 0; i < sizeof CASES / sizeof *CASES; i++) {
        assert_string_equal(output_of_tail(make_tail(CASES[i][0], CASES[i][1])), CASES[i][2]);
    }
    Nodelink__V1__OutputTail tail = make_tail(
        "\x82\xac"
        "end",
        "a_b");
    tail.stdout_offset = 100;
    tail.stderr.data = (uint8_t *)"a\0b";
    assert_string_equal(output_of_tail(tail), "[...]\nend\na?b");
}

static void expect_cut(const char *text, size_t max) {
    assert_in_range(strlen(text), max - 4, max);
    assert_true(nl_text_utf8_ok(text, strlen(text)));
    assert_null(strchr(text, '?'));
    assert_memory_equal(text, "[...]\n", 6);
}

static void test_long_output_is_cut_between_characters(void **unused) {
    uint8_t packed[512];
    (void)unused;
    expect_cut(output_of_tail(make_tail(large, large)), NL_NOTIFY_OUTPUT_HOST_MAX);
    Nodelink__V1__OutputTail tail = make_tail("", "the cause");
    tail.stdout_size = (uint32_t)strlen(large);
    tail.stdout.data = packed;
    tail.stdout.len = nl_lz4_pack(large, strlen(large), packed, sizeof packed);
    const char *text = output_of_tail(tail);
    expect_cut(text, NL_NOTIFY_OUTPUT_HOST_MAX);
    assert_string_equal(strrchr(text, '\n'), "\nthe cause");
    tail.stdout_size++;  // no longer a valid block
    assert_string_equal(output_of_tail(tail), "the cause");

    fx.tail = large;
    const Notification *n = fail_run(HOSTS);
    assert_int_equal(n->n_outputs, NL_NOTIFY_NAMES_MAX);
    for (size_t i = 0; i < n->n_outputs; i++) {
        expect_cut(n->outputs[i], NL_NOTIFY_OUTPUT_MAX / NL_NOTIFY_NAMES_MAX);
    }
}

static void test_a_target_stores_a_limited_amount(void **unused) {
    (void)unused;
    fx.tail = large;
    fx.unchecked = true;
    for (int i = 0; i < NL_NOTIFY_OUTPUT_TARGET_MAX / NL_NOTIFY_OUTPUT_MAX; i++) {
        expect_cut(fail_run(4)->outputs[3], NL_NOTIFY_OUTPUT_HOST_MAX);
    }
    const Notification *n = fail_run(4);
    assert_non_null(strstr(n->outputs[0], "output omitted"));
    assert_string_equal(n->outputs[1], "");
}

static void test_a_failed_check_adds_its_host(void **unused) {
    Nodelink__V1__TaskSpec check = SPEC;
    (void)unused;
    check.cmd = "curl";
    check.agent_id = "a3";
    plan.check = &check;
    plan.batches = (uint32_t[]){1};
    plan.n_batches = 1;
    OK(create(&fx, "r", &plan, 2));
    end(&fx, "r", 1, 0);
    fx.tail = "status 503";
    OK(fx_finish(&fx, "r-check-1", "a3", 1, EXITED, 1));
    assert_int_equal(newest()->agent_count, 1);
    assert_string_equal(newest()->agents[0], "a3");
    assert_string_equal(newest()->causes[0], "check failed");
    assert_string_equal(newest()->outputs[0], "status 503");
}

static void test_a_failed_verification_replaces_the_output_of_the_command(void **unused) {
    Nodelink__V1__TaskSpec verify = SPEC;
    (void)unused;
    verify.cmd = "curl";
    plan.verify = &verify;
    plan.verify_ms = 500;  // too short for a second attempt
    OK(create(&fx, "r", &plan, 1));
    end(&fx, "r", 1, 0);
    fx.tail = "status 503";
    OK(fx_finish(&fx, "r-1-verify", "a1", 1, EXITED, 1));
    assert_string_equal(newest()->causes[0], "verification failed");
    assert_string_equal(newest()->outputs[0], "status 503");
}

static void test_it_needs_the_setting_and_its_feature_version(void **unused) {
    (void)unused;
    notify.output = false;
    assert_int_equal(fail_run(1)->n_outputs, 0);
    fx_close(&fx);
    open_with(NL_STATE_RULES_SHELLS - 1, KIND(WEBHOOK));
    assert_int_equal(fail_run(1)->n_outputs, 0);
    fx.rules = NL_STATE_RULES_SHELLS;
    assert_string_equal(fail_run(1)->outputs[0], "disk full");
}

static void set_job(bool is_private) {
    Nodelink__V1__JobSet m = NODELINK__V1__JOB_SET__INIT;
    Nodelink__V1__TaskSpec of_job = SPEC;
    of_job.cmd = "uptime";
    of_job.private_output = is_private;
    m.name = "job";
    m.spec = &of_job;
    OK(fx_do(&fx, JOB_SET, &m));
}

static void test_private_output_is_never_sent(void **unused) {
    (void)unused;
    spec.private_output = true;
    assert_int_equal(fail_run(1)->n_outputs, 0);
    spec.private_output = false;
    spec.job = "job";
    set_job(false);
    assert_int_equal(fail_run(1)->n_outputs, 1);
    start_run(1);
    set_job(true);
    end(&fx, run, 1, 1);
    assert_int_equal(newest()->n_outputs, 0);
}

static void set_schedule(char *name) {
    Nodelink__V1__Schedule schedule = NODELINK__V1__SCHEDULE__INIT;
    Nodelink__V1__ScheduleSet m = NODELINK__V1__SCHEDULE_SET__INIT;
    spec.cmd = "backup";
    schedule.name = name;
    schedule.selection = "*";
    schedule.every_ms = 1000;
    schedule.plan = &plan;
    m.schedule = &schedule;
    OK(fx_do(&fx, SCHEDULE_SET, &m));
}

static void run_now(char *name, size_t hosts) {
    Nodelink__V1__ScheduleFire m = NODELINK__V1__SCHEDULE_FIRE__INIT;
    snprintf(run, sizeof run, "r%u", (unsigned)fx.index);
    m.name = name;
    m.now = true;
    m.run_id = run;
    m.agents = agents;
    m.n_agents = hosts;
    OK(fx_do(&fx, SCHEDULE_FIRE, &m));
}

static void test_a_new_owner_gets_no_output_of_the_old_one(void **unused) {
    (void)unused;
    fx_user(&fx, "eve", "operator", 7);
    set_schedule("s");
    run_now("s", 1);
    spec.submitted_by = "eve";
    spec.submitter_id = 7;
    set_schedule("s");
    end(&fx, run, 1, 1);
    assert_int_equal(newest()->n_outputs, 0);
    run_now("s", 1);
    end(&fx, run, 1, 1);
    assert_int_equal(newest()->n_outputs, 1);
}

static void test_a_message_about_several_schedules_has_no_output(void **unused) {
    (void)unused;
    fx_close(&fx);
    open_with(NL_STATE_RULES, KIND(SLACK));
    set_schedule("s");
    set_schedule("t");
    while (nl_state_target(fx.state, "ops")->pending == 0 || newest()->due_ms == 0) {
        run_now("s", 1);
        end(&fx, run, 1, 1);
    }
    run_now("s", 2);
    end(&fx, run, 1, 1);
    end(&fx, run, 2, 1);
    assert_int_equal(newest()->n_outputs, 2);
    assert_string_equal(newest()->outputs[0], "disk full");
    run_now("t", 1);
    end(&fx, run, 1, 1);
    assert_true(newest()->n_others == 1 && newest()->n_outputs == 0);
}

int main(void) {
#define TEST(name) cmocka_unit_test_setup_teardown(name, set_up, tear_down)
    const struct CMUnitTest tests[] = {
        TEST(a_printed_secret_is_noted_from_its_feature_version),
        TEST(test_output_becomes_plain_text),
        TEST(test_long_output_is_cut_between_characters),
        TEST(test_a_target_stores_a_limited_amount),
        TEST(test_a_failed_check_adds_its_host),
        TEST(test_a_failed_verification_replaces_the_output_of_the_command),
        TEST(test_it_needs_the_setting_and_its_feature_version),
        TEST(test_private_output_is_never_sent),
        TEST(test_a_new_owner_gets_no_output_of_the_old_one),
        TEST(test_a_message_about_several_schedules_has_no_output),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
