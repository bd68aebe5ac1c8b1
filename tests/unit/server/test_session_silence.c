// Tests the pings and heartbeats with which a node and an agent detect that the other is alive.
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

int main(void) {
    const struct CMUnitTest tests[] = {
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
