// Tests the pings and heartbeats with which a node and an agent detect that the other is alive.
#include <string.h>

#include "tests/unit/server/session_rig.h"

static struct rig rig;

static int setup(void **state) {
    (void)state;
    rig_open(&rig, true);
    return 0;
}

static int teardown(void **state) {
    (void)state;
    rig_close(&rig);
    return 0;
}

static void silence_ends_it(void **state) {
    (void)state;
    rig_active(&rig, 0);
    rig_wait(&rig, 1999);
    rig_expect(&rig, "");
    rig_wait(&rig, 1);
    rig_expect(&rig, "ping");
    rig_wait(&rig, 999);
    rig_expect(&rig, "");
    rig_wait(&rig, 1);
    rig_expect(&rig, "end DEADLINE_EXCEEDED");
}

static void answer_beat(void) {
    Nodelink__V1__TaskResponse nothing = NODELINK__V1__TASK_RESPONSE__INIT;
    rig_frame(&rig, &nothing);
}

static void something_is_said_at_each_beat(void **state) {
    (void)state;
    rig.beats = true;
    rig_active(&rig, 0);  // with pings every second, heartbeats are 450 ms apart
    for (int i = 0; i < 100; i++) {
        rig_wait(&rig, 449);
        rig_expect(&rig, "");
        rig_wait(&rig, 1);
        rig_expect(&rig, "beat");
        answer_beat();
        rig_expect(&rig, "");
    }
    rig_wait(&rig, 300);
    rig_submit(&rig, "t1");
    rig_expect(&rig, "run t1");
    rig_wait(&rig, 449);
    rig_expect(&rig, "");
    rig_wait(&rig, 1);
    rig_expect(&rig, "beat");
}

static void beats_wait_while_the_agent_takes_nothing(void **state) {
    (void)state;
    rig.beats = true;
    rig_active(&rig, 0);
    rig.sends_before_full = 0;
    // While the stream's send buffer is full, the session's timer deadline must not stay in the
    // past.
    rig_wait(&rig, 900);
    rig.sends_before_full = SIZE_MAX;
    rig_kind(&rig, NL_SESSION_EV_WRITABLE);
    rig_expect(&rig, "beat");
}

static void what_was_not_read_is_no_silence(void **state) {
    (void)state;
    rig_active(&rig, 0);
    rig.now += 3500;
    nl_session_core_was_deaf(rig.core, rig.now);
    rig_kind(&rig, NL_SESSION_EV_TICK);
    rig_expect(&rig, "");
    rig_wait(&rig, 3000);
    rig_expect(&rig, "ping; end DEADLINE_EXCEEDED");
}

// Until the agent is registered, only the Hello timeout applies.
static void who_is_not_registered_is_not_pinged(void **state) {
    (void)state;
    rig_kind(&rig, NL_SESSION_EV_AUTHORIZED);
    rig.now += 9999;
    rig_kind(&rig, NL_SESSION_EV_TICK);
    rig_expect(&rig, "");
    rig_hello(&rig, 0, NULL, NULL);
    rig.now += 60000;
    rig_kind(&rig, NL_SESSION_EV_TICK);
    rig_expect(&rig, "register");
    rig_commit(&rig);
    rig_expect(&rig, "welcome");
}

// A drain ends the stream immediately if there is no grace period, or if the agent speaks only the
// base protocol and has no running tasks.
static void a_drain_may_end_it_at_once(void **state) {
    (void)state;
    struct nl_session_event drain = {.kind = NL_SESSION_EV_DRAIN, .text = "stopping"};
    rig_active(&rig, 0);
    rig_event(&rig, &drain);
    rig_expect(&rig, "end UNAVAILABLE");
    assert_string_equal(nl_session_core_why(rig.core), "stopping");
    rig_reopen(&rig, false);
    rig_active(&rig, 0);
    drain.grace_ms = 700;
    rig_event(&rig, &drain);
    rig_expect(&rig, "end UNAVAILABLE");
}

static void each_silence_has_its_ping(void **state) {
    (void)state;
    rig_active(&rig, 0);
    for (int deaf = 0; deaf < 2; deaf++) {
        rig_wait(&rig, 2500);
        rig_expect(&rig, "ping");
        if (deaf) {
            nl_session_core_was_deaf(rig.core, rig.now);
        } else {
            rig_pong(&rig);
        }
    }
    rig_wait(&rig, 2000);
    rig_expect(&rig, "ping");
}

static void a_beat_is_empty(void **state) {
    (void)state;
    rig.beats = true;
    rig_active(&rig, 0);
    rig_wait(&rig, 450);
    rig_expect(&rig, "beat");
    assert_int_equal(protobuf_c_message_get_packed_size(&rig.last->base), 0);
}

// A queued message that is finally sent replaces the next heartbeat.
static void no_beat_behind_what_waited(void **state) {
    (void)state;
    rig.beats = true;
    rig_active(&rig, 0);
    rig.sends_before_full = 0;
    rig_submit(&rig, "t1");
    rig_wait(&rig, 900);
    rig.sends_before_full = SIZE_MAX;
    rig_kind(&rig, NL_SESSION_EV_WRITABLE);
    rig_wait(&rig, 449);
    rig_expect(&rig, "run t1");
}

static void the_time_for_the_hello_begins_with_the_authorization(void **state) {
    (void)state;
    rig_wait(&rig, 60000);
    rig_kind(&rig, NL_SESSION_EV_AUTHORIZED);
    rig_wait(&rig, 9999);
    rig_expect(&rig, "");
    rig_wait(&rig, 1);
    rig_expect(&rig, "end DEADLINE_EXCEEDED");
}

// ---- slow heartbeats -------------------------------------------------------

enum { BEAT_MS = 450, SLOW_MS = 20000 };

// Returns the heartbeat interval in the node's answer.
static uint64_t ping(bool has_standby) {
    Nodelink__V1__Ping message = NODELINK__V1__PING__INIT;
    message.has_standby = has_standby;
    Nodelink__V1__TaskResponse frame = rig_response(&rig, "");
    frame.control_case = NODELINK__V1__TASK_RESPONSE__CONTROL_PING;
    frame.ping = &message;
    rig_frame(&rig, &frame);
    rig_expect(&rig, "pong");
    return rig.last->pong->beat_ms;
}

static void start_slow(void) {
    rig.beats = rig.slow_beats = true;
    rig.slow_beat_ms = SLOW_MS;
    rig_active(&rig, 0);
    rig_wait(&rig, BEAT_MS);
    rig_expect(&rig, "beat");
    assert_int_equal(ping(true), SLOW_MS);
}

// Returns the time until the next heartbeat.
static uint64_t next_beat(void) {
    uint64_t wait_ms = nl_session_core_deadline(rig.core) - rig.now;
    rig_wait(&rig, wait_ms);
    rig_expect(&rig, "beat");
    return wait_ms;
}

static void an_idle_agent_with_a_standby_gets_slow_beats(void **state) {
    (void)state;
    start_slow();
    assert_in_range(next_beat(), 1, SLOW_MS);
    for (int i = 0; i < 10; i++) {
        assert_int_equal(next_beat(), SLOW_MS);
        assert_int_equal(protobuf_c_message_get_packed_size(&rig.last->base), 0);
        if (i % 2 == 0) {
            answer_beat();
        }
    }
}

static void slow_beats_need_all_their_conditions(void **state) {
    (void)state;
    static const struct {
        bool supported, standby, task;
        uint64_t offered_ms, told_ms;
    } ROWS[] = {
        {false, true, false, SLOW_MS, 0},          {true, false, false, SLOW_MS, BEAT_MS},
        {true, true, true, SLOW_MS, BEAT_MS},      {true, true, false, 0, BEAT_MS},
        {true, true, false, BEAT_MS - 1, BEAT_MS},
    };
    for (size_t i = 0; i < sizeof ROWS / sizeof ROWS[0]; i++) {
        rig_reopen(&rig, true);
        rig.beats = true;
        rig.slow_beats = ROWS[i].supported;
        rig.slow_beat_ms = ROWS[i].offered_ms;
        rig_active(&rig, 0);
        if (ROWS[i].task) {
            rig_submit(&rig, "t1");
            rig_expect(&rig, "run t1");
        }
        next_beat();
        assert_int_equal(ping(ROWS[i].standby), ROWS[i].told_ms);
        assert_int_equal(next_beat(), BEAT_MS);
        assert_int_equal(next_beat(), BEAT_MS);
    }
}

static void no_standby_is_needed_while_standbys_are_scarce(void **state) {
    (void)state;
    start_slow();
    rig.standbys_scarce = true;
    assert_int_equal(ping(false), SLOW_MS);
    rig.standbys_scarce = false;
    assert_int_equal(ping(false), BEAT_MS);
}

static void a_task_ends_slow_beats_without_a_message(void **state) {
    (void)state;
    start_slow();
    next_beat();
    uint64_t first_ms = rig.now;
    rig_wait(&rig, 777);
    rig_submit(&rig, "t1");
    rig_expect(&rig, "run t1");
    assert_int_equal(next_beat(), BEAT_MS);
    rig_result(&rig, "t1", 0);
    rig_commit(&rig);
    rig_expect(&rig, "finish t1; ack t1");
    assert_int_equal(next_beat(), BEAT_MS);
    assert_int_equal(rig.last->pong->beat_ms, SLOW_MS);
    next_beat();
    assert_int_equal(rig.now, first_ms + SLOW_MS);  // the task has not moved the agent's turn
}

static void a_dead_idle_agent_is_noticed_three_intervals_after_a_task(void **state) {
    (void)state;
    start_slow();
    next_beat();
    rig_wait(&rig, 5000);
    rig_submit(&rig, "t1");
    rig_wait(&rig, 2999);
    assert_int_equal(nl_session_core_state(rig.core), NL_SESSION_ACTIVE);
    rig_wait(&rig, 1);
    assert_int_equal(nl_session_core_state(rig.core), NL_SESSION_CLOSING);
}

static void a_dead_idle_agent_is_noticed_without_a_task(void **state) {
    (void)state;
    start_slow();
    rig_wait(&rig, 2 * SLOW_MS + 2999);
    assert_non_null(strstr(rig.text, "ping"));
    assert_int_equal(nl_session_core_state(rig.core), NL_SESSION_ACTIVE);
    rig_wait(&rig, 1);
    assert_string_equal(nl_session_core_why(rig.core), "nothing heard from the agent for 43000 ms");
}

static void work_outside_the_core_ends_slow_beats(void **state) {
    (void)state;
    start_slow();
    next_beat();
    rig_wait(&rig, 5000);
    assert_true(nl_session_core_in_use(rig.core, rig.now));
    rig_wait(&rig, 100);
    assert_false(nl_session_core_in_use(rig.core, rig.now));
    assert_int_equal(next_beat(), BEAT_MS - 100);
    assert_null(rig.last->pong);
    assert_int_equal(next_beat(), BEAT_MS);
    assert_int_equal(rig.last->pong->beat_ms, SLOW_MS);
}

static void a_lost_standby_or_a_reload_ends_slow_beats(void **state) {
    (void)state;
    start_slow();
    assert_int_equal(ping(false), BEAT_MS);
    assert_int_equal(next_beat(), BEAT_MS);
    assert_int_equal(ping(true), SLOW_MS);
    rig.slow_beat_ms = 0;
    next_beat();
    assert_int_equal(rig.last->pong->beat_ms, BEAT_MS);
    assert_int_equal(next_beat(), BEAT_MS);
}

static void a_standby_is_told_when_to_ping(void **state) {
    (void)state;
    rig.standby = true;
    rig_again(&rig);
    rig_kind(&rig, NL_SESSION_EV_AUTHORIZED);
    assert_int_equal(ping(true), 0);
    assert_int_equal(rig.last->pong->ping_interval_ms, 0);
    rig.slow_beat_ms = SLOW_MS;
    assert_int_equal(ping(true), 0);
    assert_in_range(rig.last->pong->ping_interval_ms, 27000, 28000);
}

// ---- short commands --------------------------------------------------------

#define GENERATED "qullldz527ifjsud4ng3nnujjx-1"

static void finish_quickly(const char *id, uint64_t slow_beat_ms) {
    Nodelink__V1__TaskResponse frame = rig_response(&rig, id);
    Nodelink__V1__TaskResult result = NODELINK__V1__TASK_RESULT__INIT;
    result.kind = NODELINK__V1__TASK_RESULT__KIND__EXITED;
    frame.is_final = true;
    frame.control_case = NODELINK__V1__TASK_RESPONSE__CONTROL_RESULT;
    frame.result = &result;
    frame.slow_beat_ms = slow_beat_ms;
    rig_frame(&rig, &frame);
}

static void run_short_task(void) {
    start_slow();
    next_beat();
    rig_submit(&rig, GENERATED);
    finish_quickly(GENERATED, SLOW_MS);
    rig_commit(&rig);
    rig_expect(&rig, "run " GENERATED "; finish " GENERATED);
}

static void the_next_slow_beat_acknowledges_a_short_task(void **state) {
    (void)state;
    run_short_task();
    assert_int_equal(next_beat(), SLOW_MS);
    assert_string_equal(rig.last->earlier_ack->task_id, GENERATED);
    assert_int_equal(rig.last->earlier_ack->attempt, 1);
    assert_int_equal(next_beat(), SLOW_MS);
    assert_int_equal(protobuf_c_message_get_packed_size(&rig.last->base), 0);
}

static void the_next_task_or_pong_carries_the_acknowledgement(void **state) {
    (void)state;
    run_short_task();
    assert_int_equal(ping(true), SLOW_MS);
    assert_string_equal(rig.last->earlier_ack->task_id, GENERATED);

    rig_reopen(&rig, true);
    run_short_task();
    rig.sends_before_full = 0;
    rig_submit(&rig, "t2");
    rig.sends_before_full = SIZE_MAX;
    rig_kind(&rig, NL_SESSION_EV_WRITABLE);
    rig_expect(&rig, "run t2");
    assert_string_equal(rig.last->earlier_ack->task_id, GENERATED);
    assert_int_equal(next_beat(), BEAT_MS);
}

static void an_acknowledgement_waits_only_if_that_is_safe(void **state) {
    enum { OWN_ID, PRIVATE, OLD_AGENT, OTHER_INTERVAL, READER, PING, SECOND_TASK, CASES };
    (void)state;
    for (int c = 0; c < CASES; c++) {
        const char *id = c == OWN_ID ? "nightly-1" : GENERATED;
        rig_reopen(&rig, true);
        start_slow();
        Nodelink__V1__TaskSpec spec = NODELINK__V1__TASK_SPEC__INIT;
        spec.private_output = c == PRIVATE;
        rig_submit_spec(&rig, id, spec);
        finish_quickly(id, c == OLD_AGENT ? 0 : SLOW_MS);
        rig.text[0] = '\0';
        if (c == OTHER_INTERVAL) {
            rig.slow_beat_ms += 1000;
        } else if (c == READER) {
            nl_session_core_in_use(rig.core, rig.now);
        } else if (c == PING) {
            assert_int_equal(ping(true), BEAT_MS);
        } else if (c == SECOND_TASK) {
            rig_submit(&rig, "t2");
        }
        assert_null(rig.last->earlier_ack);
        rig_commit(&rig);
        assert_int_equal(rig.last->control_case, NODELINK__V1__TASK_REQUEST__CONTROL_RESULT_ACK);
        rig.text[0] = '\0';
        assert_int_equal(next_beat(), BEAT_MS);
    }
}

static void a_delayed_start_is_proposed_at_once(void **state) {
    (void)state;
    rig_active(&rig, 0);
    rig_submit(&rig, "t1");
    Nodelink__V1__TaskStarted started = NODELINK__V1__TASK_STARTED__INIT;
    Nodelink__V1__TaskResponse frame = rig_response(&rig, "t1");
    started.delayed = true;
    frame.control_case = NODELINK__V1__TASK_RESPONSE__CONTROL_STARTED;
    frame.started = &started;
    rig_frame(&rig, &frame);
    rig_expect(&rig, "run t1; start t1");
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(the_next_slow_beat_acknowledges_a_short_task, setup,
                                        teardown),
        cmocka_unit_test_setup_teardown(the_next_task_or_pong_carries_the_acknowledgement, setup,
                                        teardown),
        cmocka_unit_test_setup_teardown(an_acknowledgement_waits_only_if_that_is_safe, setup,
                                        teardown),
        cmocka_unit_test_setup_teardown(a_delayed_start_is_proposed_at_once, setup, teardown),
        cmocka_unit_test_setup_teardown(an_idle_agent_with_a_standby_gets_slow_beats, setup,
                                        teardown),
        cmocka_unit_test_setup_teardown(slow_beats_need_all_their_conditions, setup, teardown),
        cmocka_unit_test_setup_teardown(a_task_ends_slow_beats_without_a_message, setup, teardown),
        cmocka_unit_test_setup_teardown(no_standby_is_needed_while_standbys_are_scarce, setup,
                                        teardown),
        cmocka_unit_test_setup_teardown(a_dead_idle_agent_is_noticed_three_intervals_after_a_task,
                                        setup, teardown),
        cmocka_unit_test_setup_teardown(a_dead_idle_agent_is_noticed_without_a_task, setup,
                                        teardown),
        cmocka_unit_test_setup_teardown(work_outside_the_core_ends_slow_beats, setup, teardown),
        cmocka_unit_test_setup_teardown(a_lost_standby_or_a_reload_ends_slow_beats, setup,
                                        teardown),
        cmocka_unit_test_setup_teardown(a_standby_is_told_when_to_ping, setup, teardown),
        cmocka_unit_test_setup_teardown(silence_ends_it, setup, teardown),
        cmocka_unit_test_setup_teardown(something_is_said_at_each_beat, setup, teardown),
        cmocka_unit_test_setup_teardown(beats_wait_while_the_agent_takes_nothing, setup, teardown),
        cmocka_unit_test_setup_teardown(what_was_not_read_is_no_silence, setup, teardown),
        cmocka_unit_test_setup_teardown(who_is_not_registered_is_not_pinged, setup, teardown),
        cmocka_unit_test_setup_teardown(a_drain_may_end_it_at_once, setup, teardown),
        cmocka_unit_test_setup_teardown(each_silence_has_its_ping, setup, teardown),
        cmocka_unit_test_setup_teardown(a_beat_is_empty, setup, teardown),
        cmocka_unit_test_setup_teardown(no_beat_behind_what_waited, setup, teardown),
        cmocka_unit_test_setup_teardown(the_time_for_the_hello_begins_with_the_authorization, setup,
                                        teardown),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
