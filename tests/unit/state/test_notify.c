// Tests which events queue a notification, and how delivery attempts, limits and holds affect the
// queues.

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "cluster/state/notify.h"
#include "common/base/err.h"
#include "tests/unit/state/fixture.h"

#define OK(call) fx_expect(call, NL_OUTCOME_OK)
#define STEP(name) NODELINK__V1__NOTIFY_ATTEMPT__STEP__##name
#define VERB(name) NODELINK__V1__NOTIFY_TARGET_CHANGE__VERB__##name
#define EXITED NODELINK__V1__TASK_RESULT__KIND__EXITED

typedef Nodelink__V1__Notification Notification;
typedef Nodelink__V1__NotifyTarget Target;

static struct fx fx;
static Nodelink__V1__Notify notify;
static char *targets[] = {"ops"}, *agents[] = {"a", "b"};

static struct nl_outcome set_target(char *name, Target target) {
    Nodelink__V1__NotifyTargetSet m = NODELINK__V1__NOTIFY_TARGET_SET__INIT;
    target.name = name;
    target.kind = NODELINK__V1__NOTIFY_TARGET__KIND__JOB;
    m.target = &target;
    return fx_do(&fx, NOTIFY_TARGET_SET, &m);
}

static Target watcher(void) {
    Target target = NODELINK__V1__NOTIFY_TARGET__INIT;
    target.watch_agents = target.watch_nodes = true;
    return target;
}

static const Nodelink__V1__NotifyTargetRecord *ops(void) {
    return nl_state_target(fx.state, "ops");
}

static const Notification *nth(enum nl_notify_list list, size_t i) {
    const Notification *n = nl_state_notify_next(fx.state, "ops", list, NULL);
    for (; n != NULL && i > 0; i--) {
        n = nl_state_notify_next(fx.state, "ops", list, n);
    }
    return n;
}

static const Notification *queued(size_t i) {
    return nth(NL_NOTIFY_QUEUE, i);
}

static size_t length(enum nl_notify_list list) {
    size_t count = 0;
    for (const Notification *n = nth(list, 0); n != NULL; count++) {
        n = nl_state_notify_next(fx.state, "ops", list, n);
    }
    return count;
}

// Checks the queued notifications against `expected`, in the form "TYPE:AGENT,AGENT TYPE ...".
static void expect_queue(const char *expected) {
    char text[512] = "";
    for (size_t i = 0; queued(i) != NULL; i++) {
        const Notification *n = queued(i);
        snprintf(text + strlen(text), 64, "%s%s", i > 0 ? " " : "", n->type);
        for (size_t k = 0; k < n->n_agents; k++) {
            snprintf(text + strlen(text), 16, "%c%s", k == 0 ? ':' : ',', n->agents[k]);
        }
    }
    assert_string_equal(text, expected);
}

static int set_up(void **unused) {
    (void)unused;
    fx_open(&fx, NULL);
    fx_agent(&fx, "a");
    fx_agent(&fx, "b");
    OK(set_target("ops", watcher()));
    nodelink__v1__notify__init(&notify);
    notify.targets = targets;
    notify.n_targets = 1;
    return 0;
}

// Checks that the counters match the queues, and that a snapshot restores the same state.
static int tear_down(void **unused) {
    uint8_t before[NL_STATE_HASH_LEN], after[NL_STATE_HASH_LEN];
    size_t len;
    (void)unused;
    if (ops() != NULL) {
        assert_int_equal(ops()->pending, length(NL_NOTIFY_QUEUE) + length(NL_NOTIFY_TESTS));
        assert_int_equal(ops()->failed, length(NL_NOTIFY_FAILED));
        assert_int_equal(ops()->history, length(NL_NOTIFY_HISTORY));
    }
    uint8_t *data = fx_snapshot(fx.state, &len);
    nl_state_hash(fx.state, before);
    assert_int_equal(nl_state_restore(fx.state, data, len), NL_OK);
    nl_state_hash(fx.state, after);
    assert_memory_equal(before, after, sizeof before);
    free(data);
    fx_close(&fx);
    return 0;
}

// ---- schedules and runs ------------------------------------------------------

static void set_schedule(Nodelink__V1__Schedule__Overlap overlap) {
    Nodelink__V1__TaskSpec spec = NODELINK__V1__TASK_SPEC__INIT;
    Nodelink__V1__RunPlan plan = NODELINK__V1__RUN_PLAN__INIT;
    Nodelink__V1__Schedule schedule = NODELINK__V1__SCHEDULE__INIT;
    Nodelink__V1__ScheduleSet m = NODELINK__V1__SCHEDULE_SET__INIT;
    spec.cmd = "backup";
    plan.spec = &spec;
    plan.notify = &notify;
    schedule.name = "s";
    schedule.selection = "*";
    schedule.every_ms = 1000;
    schedule.overlap = overlap;
    schedule.plan = &plan;
    m.schedule = &schedule;
    m.next_ms = fx.time_ms;
    OK(fx_do(&fx, SCHEDULE_SET, &m));
}

// Fires schedule "s". If `run_id` is empty, the firing starts no run.
static void fire(char *run_id) {
    const Nodelink__V1__ScheduleRecord *record = nl_state_schedule(fx.state, "s");
    Nodelink__V1__ScheduleFire m = NODELINK__V1__SCHEDULE_FIRE__INIT;
    m.name = "s";
    m.version = record->version;
    m.planned_ms = record->next_ms;
    m.next_ms = record->next_ms + 1;
    m.run_id = run_id;
    m.reason = run_id[0] == '\0' ? "no agent matches" : "";
    m.agents = agents;
    m.n_agents = 1;
    OK(fx_do(&fx, SCHEDULE_FIRE, &m));
}

// Runs the schedule once for each character of `exit_codes`: '0' succeeds, and '1' fails.
static void run_schedule(const char *exit_codes) {
    for (; *exit_codes != '\0'; exit_codes++) {
        char run[32], task[40];
        snprintf(run, sizeof run, "r%u", (unsigned)fx.index);
        snprintf(task, sizeof task, "%s-1", run);
        fire(run);
        OK(fx_finish(&fx, task, "a", 1, EXITED, *exit_codes - '0'));
    }
}

static void test_every_failure_and_one_recovery(void **unused) {
    (void)unused;
    set_schedule(NODELINK__V1__SCHEDULE__OVERLAP__FORBID);
    run_schedule("01");
    fire("");
    run_schedule("00");
    expect_queue("schedule.failed:a schedule.failed schedule.recovered");
    assert_int_equal(queued(1)->failures, 2);
    assert_string_equal(queued(1)->reason, "no agent matches");
    assert_string_not_equal(queued(0)->id, queued(1)->id);
    // A queued notification remains after its run has been pruned.
    OK(fx_prune(&fx, UINT64_MAX, 0, 100));
    assert_null(nl_state_run(fx.state, queued(0)->run));
    expect_queue("schedule.failed:a schedule.failed schedule.recovered");
}

static void test_the_open_run_of_a_removed_schedule_keeps_its_targets(void **unused) {
    Nodelink__V1__ScheduleChange removal = NODELINK__V1__SCHEDULE_CHANGE__INIT;
    (void)unused;
    removal.name = "s";
    removal.verb = NODELINK__V1__SCHEDULE_CHANGE__VERB__REMOVE;
    set_schedule(NODELINK__V1__SCHEDULE__OVERLAP__ALLOW);
    fire("good");
    fire("bad");
    OK(fx_do(&fx, SCHEDULE_CHANGE, &removal));
    OK(fx_finish(&fx, "good-1", "a", 1, EXITED, 0));
    expect_queue("");
    OK(fx_finish(&fx, "bad-1", "a", 1, EXITED, 1));
    expect_queue("run.failed:a");
    assert_string_equal(queued(0)->run, "bad");
}

static void test_after_once_and_no_recovery(void **unused) {
    (void)unused;
    notify.after = 3;
    set_schedule(NODELINK__V1__SCHEDULE__OVERLAP__FORBID);
    run_schedule("110110");
    expect_queue("");
    run_schedule("11110");
    expect_queue("schedule.failed:a schedule.failed:a schedule.recovered");
    notify.once = notify.no_recovery = true;
    set_schedule(NODELINK__V1__SCHEDULE__OVERLAP__FORBID);
    run_schedule("111110111");
    assert_int_equal(ops()->pending, 5);
    assert_int_equal(queued(3)->failures, 3);
    assert_int_equal(queued(4)->failures, 3);
}

static void test_a_failure_that_is_overtaken_is_still_reported(void **unused) {
    (void)unused;
    set_schedule(NODELINK__V1__SCHEDULE__OVERLAP__ALLOW);
    fire("slow");
    run_schedule("0");
    OK(fx_finish(&fx, "slow-1", "a", 1, EXITED, 1));
    run_schedule("0");
    expect_queue("schedule.failed:a schedule.recovered");
}

static void test_an_overtaken_success_is_no_recovery(void **unused) {
    (void)unused;
    set_schedule(NODELINK__V1__SCHEDULE__OVERLAP__FORBID);
    fire("slow");
    fire("skipped");
    OK(fx_finish(&fx, "slow-1", "a", 1, EXITED, 0));
    expect_queue("schedule.failed");
}

static void start_run(char *id, char *retry_of) {
    Nodelink__V1__TaskSpec spec = NODELINK__V1__TASK_SPEC__INIT;
    Nodelink__V1__RunPlan plan = NODELINK__V1__RUN_PLAN__INIT;
    Nodelink__V1__RunCreate m = NODELINK__V1__RUN_CREATE__INIT;
    spec.cmd = "deploy";
    plan.spec = &spec;
    plan.agents = agents;
    plan.n_agents = 2;
    plan.notify = &notify;
    plan.retry_of = retry_of;
    m.run_id = id;
    m.plan = &plan;
    OK(fx_do(&fx, RUN_CREATE, &m));
}

// Ends a run on two hosts with the exit codes `first` and `second`. If `second` is -1, the run is
// cancelled after the first host.
static void end_run(char *id, int first, int second) {
    Nodelink__V1__RunChange cancel = NODELINK__V1__RUN_CHANGE__INIT;
    char task[40];
    snprintf(task, sizeof task, "%s-1", id);
    OK(fx_finish(&fx, task, "a", 1, EXITED, first));
    if (second < 0) {
        cancel.run_id = id;
        cancel.verb = NODELINK__V1__RUN_CHANGE__VERB__CANCEL;
        OK(fx_do(&fx, RUN_CHANGE, &cancel));
    }
    snprintf(task, sizeof task, "%s-2", id);
    OK(fx_finish(&fx, task, "b", 1,
                 second < 0 ? NODELINK__V1__TASK_RESULT__KIND__CANCELLED : EXITED,
                 second < 0 ? 0 : second));
    assert_int_not_equal(nl_state_run(fx.state, id)->finished_ms, 0);
}

static void test_rollouts(void **unused) {
    (void)unused;
    start_run("good", "");
    end_run("good", 0, 0);
    start_run("cancelled", "");
    end_run("cancelled", 0, -1);
    expect_queue("");
    start_run("aborted", "");
    end_run("aborted", 1, -1);
    start_run("bad", "");
    end_run("bad", 0, 1);
    start_run("again", "bad");
    end_run("again", 0, 0);
    expect_queue("run.failed:a run.failed:b run.recovered");
    assert_string_equal(queued(2)->retry_of, "bad");
}

static void test_a_retry_that_skips_a_host_is_no_recovery(void **unused) {
    (void)unused;
    OK(fx_pause(&fx, "b", "repair"));
    start_run("first", "");
    OK(fx_finish(&fx, "first-1", "a", 1, EXITED, 0));
    expect_queue("");
    start_run("again", "bad");
    OK(fx_finish(&fx, "again-1", "a", 1, EXITED, 0));
    expect_queue("run.failed");
    assert_string_equal(queued(0)->reason, "run again skipped 1 of 2 agents that are paused");
}

// ---- agents and nodes --------------------------------------------------------

static void lose(const char *agent) {
    uint64_t epoch = nl_state_agent(fx.state, agent)->epoch;
    OK(fx_disconnect(&fx, agent, epoch));
    OK(fx_lost(&fx, agent, epoch));
}

static void reconnect(const char *agent) {
    OK(fx_register(&fx, (struct fx_hello){.agent = agent}));
}

static void test_ten_thousand_agents_share_one_message(void **unused) {
    enum { AGENTS = 10000 };
    char id[16];
    (void)unused;
    Target target = watcher();
    // Use the longest grouping delay, because each of the many commands below advances the
    // fixture's clock.
    target.group_wait_ms = NL_NOTIFY_WAIT_MAX_MS;
    OK(set_target("ops", target));
    fx.unchecked = true;
    for (int round = 0; round < 3; round++) {
        for (int i = 0; i < AGENTS; i++) {
            snprintf(id, sizeof id, "h%d", i);
            fx.ack_below = fx.sequence;
            if (round == 0) {
                OK(fx_token(&fx, id, 1));
            }
            (round == 1 ? lose : reconnect)(id);
        }
    }
    assert_int_equal(ops()->pending, 2);
    for (size_t i = 0; i < 2; i++) {
        assert_string_equal(queued(i)->type, i == 0 ? "agent.lost" : "agent.recovered");
        assert_int_equal(queued(i)->agent_count, AGENTS);
        assert_int_equal(queued(i)->n_agents, NL_NOTIFY_NAMES_MAX);
    }
}

static void test_groups_keep_the_order_of_each_agent(void **unused) {
    (void)unused;
    fx_agent(&fx, "c");
    lose("a");
    reconnect("a");
    lose("b");
    lose("a");
    reconnect("b");
    fx.time_ms += NL_NOTIFY_GROUP_WAIT_MS;
    lose("c");
    expect_queue("agent.lost:a,b agent.recovered:a agent.lost:a agent.recovered:b agent.lost:c");
}

static void test_paused_and_deleted_agents(void **unused) {
    Nodelink__V1__AgentDelete drop = NODELINK__V1__AGENT_DELETE__INIT;
    (void)unused;
    OK(fx_pause(&fx, "a", "repair"));
    lose("a");
    reconnect("a");
    lose("a");
    expect_queue("");
    OK(fx_pause(&fx, "a", ""));
    expect_queue("agent.lost:a");
    OK(fx_pause(&fx, "a", "repair"));
    reconnect("a");
    expect_queue("agent.lost:a agent.recovered:a");
    lose("b");
    drop.agent_id = "b";
    OK(fx_do(&fx, AGENT_DELETE, &drop));
    fx_agent(&fx, "b");
    expect_queue("agent.lost:a,b agent.recovered:a");
}

static void test_labels_select_the_agents(void **unused) {
    Nodelink__V1__Label label = NODELINK__V1__LABEL__INIT, *labels[] = {&label};
    Target target = watcher();
    (void)unused;
    label.key = "zone";
    label.value = "eu";
    target.agent_labels = labels;
    target.n_agent_labels = 1;
    OK(set_target("ops", target));
    OK(fx_register(&fx, (struct fx_hello){.agent = "b", .zone = "eu"}));
    lose("a");
    lose("b");
    expect_queue("agent.lost:b");
}

static void test_a_node_that_returns_soon_is_not_reported(void **unused) {
    (void)unused;
    OK(fx_node_up(&fx, 2, 1));
    OK(fx_node_down(&fx, 2, 1));
    expect_queue("node.lost");
    assert_true(nl_notification_collects(queued(0), fx.time_ms));
    OK(fx_node_up(&fx, 2, 2));
    expect_queue("");
    OK(fx_node_down(&fx, 2, 2));
    fx.time_ms += NL_NOTIFY_GROUP_WAIT_MS;
    OK(fx_node_up(&fx, 2, 3));
    OK(fx_node_down(&fx, 2, 3));
    OK(fx_node_remove(&fx, 2));
    expect_queue("node.lost node.recovered");
}

// ---- deliveries --------------------------------------------------------------

static Nodelink__V1__NotifyAttempt attempt_of(const Notification *n,
                                              Nodelink__V1__NotifyAttempt__Step step) {
    Nodelink__V1__NotifyAttempt m = NODELINK__V1__NOTIFY_ATTEMPT__INIT;
    m.key = n->key;
    m.id = n->id;
    m.attempts = n->attempts;
    m.step = step;
    m.error = step > STEP(DELIVERED) ? "refused" : "";
    return m;
}

static struct nl_outcome take_step(const Notification *n, Nodelink__V1__NotifyAttempt__Step step) {
    Nodelink__V1__NotifyAttempt m = attempt_of(n, step);
    return fx_do(&fx, NOTIFY_ATTEMPT, &m);
}

static void deliver(enum nl_notify_list list, Nodelink__V1__NotifyAttempt__Step result) {
    OK(take_step(nth(list, 0), STEP(START)));
    OK(take_step(nth(list, 0), result));
}

static struct nl_outcome change(Nodelink__V1__NotifyTargetChange__Verb verb) {
    Nodelink__V1__NotifyTargetChange m = NODELINK__V1__NOTIFY_TARGET_CHANGE__INIT;
    m.name = "ops";
    m.verb = verb;
    m.test_id = "msg_test";
    return fx_do(&fx, NOTIFY_TARGET_CHANGE, &m);
}

static void test_an_attempt_fixes_the_message_and_applies_once(void **unused) {
    (void)unused;
    lose("a");
    fx_expect(take_step(queued(0), STEP(DELIVERED)), NL_OUTCOME_NOTHING);
    OK(take_step(queued(0), STEP(START)));
    lose("b");
    expect_queue("agent.lost:a agent.lost:b");
    OK(take_step(queued(0), STEP(START)));  // a new leader starts the delivery again
    Nodelink__V1__NotifyAttempt late = attempt_of(queued(0), STEP(GONE));
    late.attempts--;
    fx_expect(fx_do(&fx, NOTIFY_ATTEMPT, &late), NL_OUTCOME_NOTHING);
    OK(take_step(queued(0), STEP(DELIVERED)));
    expect_queue("agent.lost:b");
    assert_int_equal(nth(NL_NOTIFY_HISTORY, 0)->attempts, 2);
    assert_int_equal(ops()->delivered_total, 1);
}

static void test_the_task_of_a_job_causes_no_notification(void **unused) {
    Nodelink__V1__TaskSpec spec = NODELINK__V1__TASK_SPEC__INIT;
    Nodelink__V1__TaskSubmit task = NODELINK__V1__TASK_SUBMIT__INIT;
    (void)unused;
    lose("a");
    Nodelink__V1__NotifyAttempt m = attempt_of(queued(0), STEP(START));
    spec.agent_id = "b";
    spec.cmd = "mail";
    task.task_id = "job";
    task.spec = &spec;
    m.task = &task;
    OK(fx_do(&fx, NOTIFY_ATTEMPT, &m));
    assert_string_equal(queued(0)->task, "job");
    OK(fx_finish(&fx, "job", "b", 1, EXITED, 1));
    OK(take_step(queued(0), STEP(REJECTED)));
    for (int i = 1; i < NL_NOTIFY_REJECTIONS_MAX; i++) {
        expect_queue("agent.lost:a");
        deliver(NL_NOTIFY_QUEUE, STEP(REJECTED));
    }
    expect_queue("");
    assert_int_equal(ops()->failed, 1);
}

static void test_failed_messages_are_retried_or_cleared(void **unused) {
    char id[64];
    (void)unused;
    set_schedule(NODELINK__V1__SCHEDULE__OVERLAP__FORBID);
    run_schedule("11");
    snprintf(id, sizeof id, "%s", queued(0)->id);
    deliver(NL_NOTIFY_QUEUE, STEP(UNAVAILABLE));
    assert_int_equal(nl_state_notify_counts(fx.state).targets_failing, 1);
    fx.time_ms += NL_NOTIFY_EXPIRY_MS;
    run_schedule("0");
    deliver(NL_NOTIFY_QUEUE, STEP(UNAVAILABLE));
    expect_queue("schedule.recovered");
    assert_string_equal(nth(NL_NOTIFY_FAILED, 1)->error, "refused");
    assert_int_equal(change(VERB(RETRY)).value, 2);
    assert_string_equal(queued(0)->id, id);
    deliver(NL_NOTIFY_QUEUE, STEP(UNAVAILABLE));
    deliver(NL_NOTIFY_QUEUE, STEP(GONE));
    expect_queue("schedule.failed:a schedule.recovered");
    assert_int_equal(change(VERB(CLEAR)).value, 1);
    deliver(NL_NOTIFY_QUEUE, STEP(DELIVERED));
    assert_int_equal(nl_state_notify_counts(fx.state).targets_failing, 0);
}

static void test_every_list_is_bounded(void **unused) {
    enum { EVENTS = NL_NOTIFY_PENDING_MAX + NL_NOTIFY_FAILED_MAX + 5 };
    (void)unused;
    set_schedule(NODELINK__V1__SCHEDULE__OVERLAP__FORBID);
    fx.unchecked = true;
    fire("");
    OK(take_step(queued(0), STEP(START)));
    for (int i = 1; i < EVENTS; i++) {
        fire("");
    }
    // a full queue does not evict a notification that is being delivered
    assert_int_equal(queued(0)->failures, 1);
    assert_int_equal(ops()->pending, NL_NOTIFY_PENDING_MAX);
    assert_int_equal(ops()->failed, NL_NOTIFY_FAILED_MAX);
    assert_int_equal(ops()->failed_total, EVENTS - NL_NOTIFY_PENDING_MAX);
    assert_int_equal(queued(NL_NOTIFY_PENDING_MAX - 1)->failures, EVENTS);
    assert_int_equal(change(VERB(RETRY)).value, 0);
    for (int i = 0; i < NL_NOTIFY_TESTS_MAX; i++) {
        OK(change(VERB(TEST)));
    }
    fx_expect(change(VERB(TEST)), NL_OUTCOME_LIMIT);
    for (int i = 0; i < 2 * NL_NOTIFY_HISTORY_MAX; i++) {
        deliver(NL_NOTIFY_QUEUE, STEP(DELIVERED));
    }
    assert_int_equal(ops()->history, NL_NOTIFY_HISTORY_MAX);
    fx_check(fx.state);
}

static void test_a_hold_lets_only_tests_through(void **unused) {
    Nodelink__V1__HoldRelease release = NODELINK__V1__HOLD_RELEASE__INIT;
    (void)unused;
    lose("a");
    assert_int_equal(nl_state_hold(fx.state), NL_OK);
    OK(set_target("ops", watcher()));
    assert_int_equal(nl_state_held(fx.state, NULL, NULL), 1);
    fx_expect(take_step(queued(0), STEP(START)), NL_OUTCOME_NOTHING);
    OK(change(VERB(TEST)));
    deliver(NL_NOTIFY_TESTS, STEP(UNAVAILABLE));
    assert_int_equal(ops()->failed, 0);
    expect_queue("agent.lost:a hold.started");
    fx_expect(take_step(queued(1), STEP(START)), NL_OUTCOME_NOTHING);  // this target runs a job
    assert_int_equal(fx_do(&fx, HOLD_RELEASE, &release).value, 1);
    deliver(NL_NOTIFY_QUEUE, STEP(DELIVERED));
}

static void test_targets_are_limited_and_removed_with_their_messages(void **unused) {
    Nodelink__V1__ScheduleChange drop = NODELINK__V1__SCHEDULE_CHANGE__INIT;
    char name[16];
    (void)unused;
    for (int i = 1; i <= NL_NOTIFY_TARGETS_MAX; i++) {
        snprintf(name, sizeof name, "ops.%d", i);
        fx_expect(set_target(name, watcher()),
                  i < NL_NOTIFY_TARGETS_MAX ? NL_OUTCOME_OK : NL_OUTCOME_LIMIT);
    }
    set_schedule(NODELINK__V1__SCHEDULE__OVERLAP__FORBID);
    fx_expect(change(VERB(REMOVE)), NL_OUTCOME_CONFLICT);
    drop.name = "s";
    drop.verb = NODELINK__V1__SCHEDULE_CHANGE__VERB__REMOVE;
    OK(fx_do(&fx, SCHEDULE_CHANGE, &drop));
    start_run("open", "");
    fx_agent(&fx, "c");
    lose("c");
    OK(change(VERB(REMOVE)));
    end_run("open", 1, 1);
    expect_queue("");
    assert_int_equal(nl_state_notify_counts(fx.state).pending, NL_NOTIFY_TARGETS_MAX - 1);
}

int main(void) {
#define TEST(name) cmocka_unit_test_setup_teardown(name, set_up, tear_down)
    const struct CMUnitTest tests[] = {
        TEST(test_every_failure_and_one_recovery),
        TEST(test_the_open_run_of_a_removed_schedule_keeps_its_targets),
        TEST(test_after_once_and_no_recovery),
        TEST(test_a_failure_that_is_overtaken_is_still_reported),
        TEST(test_an_overtaken_success_is_no_recovery),
        TEST(test_rollouts),
        TEST(test_a_retry_that_skips_a_host_is_no_recovery),
        TEST(test_ten_thousand_agents_share_one_message),
        TEST(test_groups_keep_the_order_of_each_agent),
        TEST(test_paused_and_deleted_agents),
        TEST(test_labels_select_the_agents),
        TEST(test_a_node_that_returns_soon_is_not_reported),
        TEST(test_an_attempt_fixes_the_message_and_applies_once),
        TEST(test_the_task_of_a_job_causes_no_notification),
        TEST(test_failed_messages_are_retried_or_cleared),
        TEST(test_every_list_is_bounded),
        TEST(test_a_hold_lets_only_tests_through),
        TEST(test_targets_are_limited_and_removed_with_their_messages),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
