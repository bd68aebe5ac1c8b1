// The ring of recent changes: what is recorded, positions, wrapping, snapshots, earlier rules.
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"
#include "tests/unit/state/fixture.h"

static void expect(const struct nl_event *event, enum nl_event_kind kind, const char *id,
                   uint32_t old_state, uint32_t to) {
    assert_non_null(event);
    assert_int_equal(event->kind, kind);
    assert_string_equal(event->id, id);
    assert_int_equal(event->old_state, old_state);
    assert_int_equal(event->state, to);
}

static uint32_t count(const struct nl_state *state) {
    return nl_state_event_first(state, UINT64_MAX, UINT32_MAX);
}

static void test_each_change_is_recorded(void **unused) {
    (void)unused;
    static struct fx fx;
    fx_open(&fx, NULL);
    fx_agent(&fx, "a");
    uint64_t index = fx.index;
    uint32_t n = count(fx.state);
    expect(nl_state_event(fx.state, 0), NL_EVENT_AGENT, "a", 0, NL_AGENT_NEVER_CONNECTED);
    expect(nl_state_event(fx.state, 1), NL_EVENT_AGENT, "a", NL_AGENT_NEVER_CONNECTED,
           NL_AGENT_CONNECTED);
    assert_int_equal(n, 2);
    fx_expect(fx_submit(&fx, "t", "a", "true", 0), NL_OUTCOME_OK);
    fx_expect(fx_start(&fx, "t", "a", 1), NL_OUTCOME_OK);
    fx_expect(fx_finish(&fx, "t", "a", 1, NODELINK__V1__TASK_RESULT__KIND__EXITED, 0),
              NL_OUTCOME_OK);
    fx_expect(fx_finish(&fx, "t", "a", 1, NODELINK__V1__TASK_RESULT__KIND__EXITED, 1),
              NL_OUTCOME_LATE);
    static const uint32_t STATES[] = {0, NL_TASK_DISPATCHED, NL_TASK_RUNNING, NL_TASK_COMPLETED};
    assert_int_equal(count(fx.state), n + 3);
    for (uint32_t i = 0; i < 3; i++) {
        const struct nl_event *event = nl_state_event(fx.state, n + i);
        expect(event, NL_EVENT_TASK, "t", STATES[i], STATES[i + 1]);
        assert_string_equal(event->agent_id, "a");
        assert_int_equal(event->version, i + 1);
        assert_int_equal(event->attempt, 1);
    }
    assert_int_equal(nl_state_event_first(fx.state, index, UINT32_MAX), n);
    fx_close(&fx);
}

// One entry of the log may change many: they have numbers within it.
static void test_changes_of_one_entry_are_numbered(void **unused) {
    (void)unused;
    static struct fx fx;
    fx_open(&fx, NULL);
    fx_agent(&fx, "a");
    fx_submit(&fx, "t1", "a", "true", 0);
    fx_submit(&fx, "t2", "a", "true", 0);
    fx_disconnect(&fx, "a", 1);
    uint32_t n = count(fx.state);
    fx_expect(fx_unreachable(&fx, "a", 1), NL_OUTCOME_OK);
    uint32_t more = count(fx.state) - n;
    assert_true(more >= 3);  // the agent and two tasks
    for (uint32_t i = 0; i < more; i++) {
        const struct nl_event *event = nl_state_event(fx.state, n + i);
        assert_int_equal(event->index, fx.index);
        assert_int_equal(event->sequence, i + 1);
        assert_int_equal(nl_state_event_first(fx.state, fx.index, i), n + i);
    }
    fx_close(&fx);
}

static void test_the_ring_is_bounded(void **unused) {
    (void)unused;
    static struct fx fx;
    struct nl_state_limits limits = {.events_max = 300};
    char id[16];
    fx_open(&fx, &limits);
    fx_agent(&fx, "a");
    assert_true(nl_state_events_complete(fx.state, 0, 0));
    for (int i = 0; i < 500; i++) {
        snprintf(id, sizeof id, "t%d", i);
        fx_expect(fx_submit(&fx, id, "a", "true", 0), NL_OUTCOME_OK);
    }
    assert_int_equal(count(fx.state), 300);
    const struct nl_event *oldest = nl_state_event(fx.state, 0);
    assert_string_equal(oldest->id, "t200");
    assert_string_equal(nl_state_event(fx.state, 299)->id, "t499");
    assert_null(nl_state_event(fx.state, 300));
    assert_false(nl_state_events_complete(fx.state, 0, 0));
    assert_false(nl_state_events_complete(fx.state, oldest->index - 1, 1));
    assert_true(nl_state_events_complete(fx.state, oldest->index, oldest->sequence));
    assert_true(nl_state_events_complete(fx.state, oldest->index, oldest->sequence - 1));
    fx_close(&fx);
}

// A replica that began from a snapshot has the same ones, and goes on alike, also while another
// snapshot of it is being written.
static void test_a_snapshot_carries_them(void **unused) {
    (void)unused;
    static struct fx fx;
    struct nl_state_limits limits = {.events_max = 100};
    struct nl_state *other;
    struct nl_state_snapshot *snapshot;
    uint8_t *again = NULL, a[NL_STATE_HASH_LEN], b[NL_STATE_HASH_LEN];
    char id[16];
    size_t len, again_len = 0;
    fx_open(&fx, &limits);
    fx_agent(&fx, "a");
    for (int i = 0; i < 150; i++) {
        snprintf(id, sizeof id, "t%d", i);
        fx_submit(&fx, id, "a", "true", 0);
    }
    uint8_t *data = fx_snapshot(fx.state, &len);
    assert_int_equal(nl_state_new(&limits, &other), NL_OK);
    assert_int_equal(nl_state_restore(other, data, len), NL_OK);
    fx_check(other);
    nl_state_hash(fx.state, a);
    nl_state_hash(other, b);
    assert_memory_equal(a, b, sizeof a);
    assert_string_equal(nl_state_event(other, 99)->id, "t149");
    assert_false(nl_state_events_complete(other, 0, 0));
    assert_int_equal(nl_state_snapshot_begin(fx.state, &snapshot), NL_OK);
    for (int i = 150; i < 300; i++) {
        snprintf(id, sizeof id, "t%d", i);
        fx_submit(&fx, id, "a", "true", 0);
    }
    assert_int_equal(nl_state_snapshot_write(snapshot, &again, &again_len), NL_OK);
    nl_state_snapshot_end(fx.state, snapshot);
    assert_int_equal(again_len, len);
    assert_memory_equal(again, data, len);
    free(again);
    free(data);
    nl_state_free(other);
    fx_close(&fx);
}

static void test_earlier_rules_record_nothing(void **unused) {
    (void)unused;
    static struct fx fx;
    fx_open(&fx, NULL);
    fx.rules = 2;
    fx_agent(&fx, "a");
    fx_submit(&fx, "t", "a", "true", 0);
    assert_int_equal(count(fx.state), 0);
    fx_close(&fx);
}

static void test_rules_3_are_the_first_that_record(void **unused) {
    (void)unused;
    static struct fx fx;
    fx_open(&fx, NULL);
    fx.rules = 3;
    fx_agent(&fx, "a");
    assert_int_equal(count(fx.state), 2);
    fx_submit(&fx, "t", "a", "true", 0);
    assert_int_equal(count(fx.state), 3);
    fx_close(&fx);
}

static void test_what_is_said_of_an_agent(void **unused) {
    (void)unused;
    static struct fx fx;
    fx_open(&fx, NULL);
    fx_agent(&fx, "a");
    fx_disconnect(&fx, "a", 1);
    assert_string_equal(nl_state_event(fx.state, 2)->reason, "stream closed");
    fx_register(&fx, (struct fx_hello){.agent = "a"});
    assert_null(nl_state_event(fx.state, 3)->reason);
    // A new epoch is news, a new token is none.
    fx_register(&fx, (struct fx_hello){.agent = "a"});
    fx_token(&fx, "a", 2);
    assert_int_equal(count(fx.state), 5);
    const struct nl_event *event = nl_state_event(fx.state, 4);
    expect(event, NL_EVENT_AGENT, "a", NL_AGENT_CONNECTED, NL_AGENT_CONNECTED);
    assert_int_equal(event->version, 3);
    assert_int_equal(event->node, 1);
    fx_close(&fx);
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_each_change_is_recorded),
        cmocka_unit_test(test_changes_of_one_entry_are_numbered),
        cmocka_unit_test(test_the_ring_is_bounded),
        cmocka_unit_test(test_a_snapshot_carries_them),
        cmocka_unit_test(test_earlier_rules_record_nothing),
        cmocka_unit_test(test_rules_3_are_the_first_that_record),
        cmocka_unit_test(test_what_is_said_of_an_agent),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
