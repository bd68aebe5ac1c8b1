// Tests fair retention: tasks of the largest producer are removed first, and successful tasks
// before failed ones.

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"
#include "tests/unit/state/fixture.h"

#define EXITED NODELINK__V1__TASK_RESULT__KIND__EXITED

enum { USERS = 12, BEFORE_FAIRNESS = NL_STATE_RULES_SAFE - 1 };

static struct fx fx;
static const Nodelink__V1__TaskPrune PRUNE = NODELINK__V1__TASK_PRUNE__INIT;

static const char *name(const char *prefix, unsigned n) {
    static char texts[4][32];
    static unsigned next;
    char *text = texts[next++ % 4];
    snprintf(text, sizeof texts[0], "%s%u", prefix, n);
    return text;
}

static void open_at(uint32_t rules, uint64_t tails_max) {
    fx_open(&fx, &(struct nl_state_limits){.events_max = 8, .tails_bytes_max = tails_max});
    fx.rules = rules;
    fx_agent(&fx, "a");
    for (unsigned i = 0; i < USERS; i++) {
        fx_user(&fx, name("u", i), "operator", 0);
    }
}

static int teardown(void **unused) {
    (void)unused;
    fx_close(&fx);
    return 0;
}

static void run(unsigned user, const char *id, int32_t exit_code) {
    Nodelink__V1__TaskSpec spec = NODELINK__V1__TASK_SPEC__INIT;
    spec.agent_id = (char *)"a";
    spec.cmd = (char *)"true";
    spec.submitted_by = (char *)(uintptr_t)name("u", user);
    spec.submitted_as = (char *)"operator";
    fx_expect(fx_submit_spec(&fx, id, &spec), NL_OUTCOME_OK);
    fx_expect(fx_finish(&fx, id, "a", 1, EXITED, exit_code), NL_OUTCOME_OK);
}

static void run_many(unsigned user, const char *prefix, unsigned n, int32_t exit_code) {
    for (unsigned i = 0; i < n; i++) {
        run(user, name(prefix, i), exit_code);
    }
}

// Checks that exactly the newest `kept` of the tasks PREFIX0 to PREFIX(n-1) still exist or, if
// `tails` is set, still have their output tail.
static void expect_newest(const char *prefix, unsigned n, unsigned kept, bool tails) {
    for (unsigned i = 0; i < n; i++) {
        const struct nl_task *task = nl_state_task(fx.state, name(prefix, i));
        if ((task != NULL && (!tails || task->tail != NULL)) != (i >= n - kept)) {
            fail_msg("%s%u: expected the newest %u of %u to remain", prefix, i, kept, n);
        }
    }
}

static void the_largest_producer_gives_way_first(void **unused) {
    (void)unused;
    open_at(NL_STATE_RULES, 0);
    run_many(0, "small", 2, 0);
    run_many(1, "medium", 6, 0);
    run_many(2, "large", 20, 0);
    assert_int_equal(fx_prune(&fx, 0, 16, 0).value, 12);
    expect_newest("medium", 6, 6, false);
    expect_newest("large", 20, 8, false);
    fx_prune(&fx, 0, 9, 0);  // if producers are tied, the older task is removed
    expect_newest("small", 2, 2, false);
    expect_newest("medium", 6, 3, false);
    expect_newest("large", 20, 4, false);
}

static void successes_give_way_but_keep_half(void **unused) {
    (void)unused;
    open_at(NL_STATE_RULES, 0);
    run_many(0, "bad", 10, 1);
    run_many(0, "good", 30, 0);
    fx_prune(&fx, 0, 21, 0);
    expect_newest("bad", 10, 10, false);
    expect_newest("good", 30, 11, false);
    fx_prune(&fx, 0, 9, 0);
    expect_newest("bad", 10, 4, false);
    expect_newest("good", 30, 5, false);
}

static void failures_within_their_allowance_are_not_counted(void **unused) {
    (void)unused;
    Nodelink__V1__TaskPrune m = PRUNE;
    open_at(NL_STATE_RULES, 0);
    run_many(0, "bad", 8, 1);
    run_many(1, "good", 5, 0);
    m.keep_max = 4;
    m.failed_keep_max = 8;
    assert_int_equal(fx_do(&fx, TASK_PRUNE, &m).value, 1);
    expect_newest("bad", 8, 8, false);
}

static void old_failures_share_their_allowance(void **unused) {
    (void)unused;
    Nodelink__V1__TaskPrune m = PRUNE;
    open_at(NL_STATE_RULES, 0);
    run_many(0, "rare", 1, 1);
    run_many(1, "frequent", 9, 1);
    m.finished_before_ms = fx.time_ms + 1;
    m.failed_keep_max = 4;
    fx_do(&fx, TASK_PRUNE, &m);
    expect_newest("rare", 1, 1, false);
    expect_newest("frequent", 9, 3, false);
    m.failed_before_ms = m.finished_before_ms;
    assert_int_equal(fx_do(&fx, TASK_PRUNE, &m).value, 4);
}

static void tails_follow_the_same_order(void **unused) {
    (void)unused;
    open_at(NL_STATE_RULES, 100);
    fx.tail = "0123456789";
    run_many(0, "other", 2, 0);
    run_many(1, "bad", 3, 1);
    run_many(1, "good", 30, 0);
    expect_newest("other", 2, 2, true);
    expect_newest("bad", 3, 3, true);
    expect_newest("good", 30, 5, true);
    run_many(1, "worse", 20, 1);  // failed tasks cannot use all the space for output tails
    fx.tail = "01234";
    run_many(1, "later", 3, 0);
    expect_newest("other", 2, 2, true);
    expect_newest("worse", 20, 7, true);
    expect_newest("later", 3, 2, true);
}

static void a_new_tail_bound_takes_effect_in_steps(void **unused) {
    (void)unused;
    Nodelink__V1__TaskPrune m = PRUNE;
    open_at(NL_STATE_RULES, 50);
    fx.tail = "0123456789";
    m.tails_bytes_max = 200;
    m.limit = 8;
    fx_do(&fx, TASK_PRUNE, &m);
    run_many(0, "t", 25, 0);
    expect_newest("t", 25, 20, true);
    m.tails_bytes_max = 55;
    assert_int_equal(fx_do(&fx, TASK_PRUNE, &m).value, 8);
    assert_int_equal(nl_state_tails_max(fx.state), 120);
    assert_int_equal(fx_do(&fx, TASK_PRUNE, &m).value, 7);
    size_t len;
    uint8_t *data = fx_snapshot(fx.state, &len);
    assert_int_equal(nl_state_restore(fx.state, data, len), NL_OK);
    free(data);
    assert_int_equal(nl_state_tails_max(fx.state), 55);
    expect_newest("t", 25, 5, true);
}

static void an_older_cluster_removes_the_oldest(void **unused) {
    (void)unused;
    Nodelink__V1__TaskPrune m = PRUNE;
    open_at(BEFORE_FAIRNESS, 50);
    fx.tail = "0123456789";
    run_many(0, "other", 2, 1);
    run_many(1, "busy", 10, 0);
    expect_newest("other", 2, 0, true);
    m.keep_max = 9;
    m.tails_bytes_max = 10;
    fx_do(&fx, TASK_PRUNE, &m);
    expect_newest("other", 2, 0, false);
    expect_newest("busy", 10, 9, false);
    expect_newest("busy", 10, 5, true);
    assert_int_equal(nl_state_history(fx.state, fx.time_ms).tasks_ms, 0);
    // After the upgrade, all tasks from before it count as one producer.
    fx.rules = NL_STATE_RULES;
    run_many(1, "new", 12, 0);
    fx_prune(&fx, 0, 10, 0);
    expect_newest("busy", 10, 5, false);
    expect_newest("new", 12, 5, false);
}

static uint64_t age_of(const char *id, uint64_t now_ms) {
    return now_ms - nl_state_task(fx.state, id)->finished_ms;
}

static void the_history_reaches_back_to_the_newest_loss(void **unused) {
    (void)unused;
    enum { NOW = 1000000 };
    open_at(NL_STATE_RULES, 30);
    fx.tail = "0123456789";
    run(0, "first", 0);
    run_many(1, "t", 6, 0);
    uint64_t second_removed = age_of("t1", NOW);
    fx_prune(&fx, 0, 5, 0);
    struct nl_history history = nl_state_history(fx.state, NOW);
    assert_int_equal(history.tasks_ms, second_removed);
    assert_int_equal(history.output_ms, age_of("t3", NOW));
    assert_int_equal(history.oldest_ms, age_of("first", NOW));

    Nodelink__V1__ClockRewind rewind = NODELINK__V1__CLOCK_REWIND__INIT;
    fx.time_ms = 90;
    fx_expect(fx_do(&fx, CLOCK_REWIND, &rewind), NL_OUTCOME_OK);
    assert_int_equal(nl_state_history(fx.state, 500).output_ms, 400);
}

// ---- replicas ----

static struct nl_state *replica;

static void apply_to_replica(struct fx *from, const uint8_t *data, size_t len) {
    assert_int_equal(nl_state_apply(replica, from->index + 1, data, len, NULL, NULL), NL_OK);
}

// The replica is repeatedly restored from a snapshot, so its slots and heaps are laid out
// differently from the original's. Both must still remove the same tasks.
static void a_restored_replica_removes_the_same_tasks(void **unused) {
    (void)unused;
    static const char *const TAILS[] = {NULL, "x", "xxxx", "xxxxxxxxxxxx"};
    uint32_t random = 1;
    open_at(NL_STATE_RULES, 150);
    fx.tap = apply_to_replica;
    for (unsigned i = 0; i < 600; i++) {
        uint8_t ours[NL_STATE_HASH_LEN], theirs[NL_STATE_HASH_LEN];
        Nodelink__V1__TaskPrune m = PRUNE;
        size_t len;
        if (i % 25 == 0) {
            uint8_t *data = fx_snapshot(fx.state, &len);
            nl_state_free(replica);
            assert_int_equal(nl_state_load(fx.state, data, len, &replica), NL_OK);
            free(data);
        }
        random = random * 1664525u + 1013904223u;
        fx.tail = TAILS[random >> 30];
        fx.time_ms -= i % 8 != 0 ? 30 : 0;  // several tasks end in the same millisecond
        fx.ack_below = fx.sequence;
        run((random >> 8) % (1 + (random >> 20) % USERS), name("t", i), (random >> 16) % 3 == 0);
        m.keep_max = i % 200 == 199 ? 3 : 30;
        m.failed_keep_max = 8;
        m.finished_before_ms = fx.time_ms - 300;
        fx_do(&fx, TASK_PRUNE, &m);
        nl_state_hash(fx.state, ours);
        nl_state_hash(replica, theirs);
        assert_memory_equal(ours, theirs, sizeof ours);
    }
    nl_state_free(replica);
}

#define TEST(function) cmocka_unit_test_teardown(function, teardown)

int main(void) {
    const struct CMUnitTest tests[] = {
        TEST(the_largest_producer_gives_way_first),
        TEST(successes_give_way_but_keep_half),
        TEST(failures_within_their_allowance_are_not_counted),
        TEST(old_failures_share_their_allowance),
        TEST(tails_follow_the_same_order),
        TEST(a_new_tail_bound_takes_effect_in_steps),
        TEST(an_older_cluster_removes_the_oldest),
        TEST(the_history_reaches_back_to_the_newest_loss),
        TEST(a_restored_replica_removes_the_same_tasks),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
