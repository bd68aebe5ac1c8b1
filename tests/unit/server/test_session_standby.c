// Tests how a node handles an agent's standby connection.
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "tests/unit/server/session_rig.h"

static struct rig rig;

static int start(void **state) {
    (void)state;
    rig_open(&rig, true);
    rig.standby = true;
    rig_again(&rig);
    rig_kind(&rig, NL_SESSION_EV_AUTHORIZED);
    return 0;
}

static int finish(void **state) {
    (void)state;
    rig_close(&rig);
    return 0;
}

static void expect_closed(const char *why) {
    assert_int_equal(nl_session_core_state(rig.core), NL_SESSION_CLOSING);
    assert_int_equal(nl_session_core_epoch(rig.core), 0);
    assert_string_equal(nl_session_core_why(rig.core), why);
}

static void owns_nothing_before_its_hello(void **state) {
    (void)state;
    rig_wait(&rig, 50000);
    rig_expect(&rig, "");
    rig_hello(&rig, 0, NULL, NULL);
    rig_commit(&rig);
    rig_submit(&rig, "t1");
    rig_expect(&rig, "register; welcome; run t1");
}

static void lives_as_long_as_it_pings(void **state) {
    (void)state;
    Nodelink__V1__Ping ping = NODELINK__V1__PING__INIT;
    Nodelink__V1__TaskResponse frame = rig_response(&rig, "");
    frame.control_case = NODELINK__V1__TASK_RESPONSE__CONTROL_PING;
    frame.ping = &ping;
    for (ping.nonce = 1; ping.nonce < 4; ping.nonce++) {
        rig_wait(&rig, 59000);
        rig_frame(&rig, &frame);
        assert_int_equal(rig.last->pong->nonce, ping.nonce);
    }
    rig_wait(&rig, 60000);
    expect_closed("no ping on the standby connection for 60 s");
}

static void cannot_report_a_result(void **state) {
    (void)state;
    rig_result(&rig, "t1", 0);
    expect_closed("malformed message: the first message must be Hello");
}

static void ends_with_its_token(void **state) {
    (void)state;
    fx_revoke(&rig.fx, "a1");
    rig_kind(&rig, NL_SESSION_EV_AGENT);
    expect_closed("the agent's token was revoked");
}

static void a_revocation_overtakes_the_takeover(void **state) {
    (void)state;
    rig_hello(&rig, 0, NULL, NULL);
    fx_revoke(&rig.fx, "a1");
    rig_commit(&rig);
    expect_closed("wrong agent id or token");
}

static void ends_when_the_node_gives_notice(void **state) {
    (void)state;
    rig_kind(&rig, NL_SESSION_EV_MOVE);
    expect_closed("this node asked the agent to move");
}

static void does_not_delay_a_stop(void **state) {
    (void)state;
    rig_event(&rig, &(struct nl_session_event){
                        .kind = NL_SESSION_EV_DRAIN, .text = "stopping", .grace_ms = 5000});
    expect_closed("stopping");
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(owns_nothing_before_its_hello, start, finish),
        cmocka_unit_test_setup_teardown(lives_as_long_as_it_pings, start, finish),
        cmocka_unit_test_setup_teardown(cannot_report_a_result, start, finish),
        cmocka_unit_test_setup_teardown(ends_with_its_token, start, finish),
        cmocka_unit_test_setup_teardown(a_revocation_overtakes_the_takeover, start, finish),
        cmocka_unit_test_setup_teardown(ends_when_the_node_gives_notice, start, finish),
        cmocka_unit_test_setup_teardown(does_not_delay_a_stop, start, finish),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
