// Tests that an agent receives the nodes' addresses in its Welcome, and again when they change.
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "common/base/err.h"
#include "tests/unit/server/session_rig.h"

static struct rig rig;

static int open_extended(void **state) {
    (void)state;
    rig_open(&rig, true);
    return 0;
}

static int open_stock(void **state) {
    (void)state;
    rig_open(&rig, false);
    return 0;
}

static int close_it(void **state) {
    (void)state;
    rig_close(&rig);
    return 0;
}

static const char *const OTHERS[] = {"10.0.0.2:7000", "10.0.0.3:7000", "10.0.0.4:7000"};

static void nodes_change(void) {
    rig_event(&rig, &(struct nl_session_event){
                        .kind = NL_SESSION_EV_SERVERS, .servers = OTHERS, .n_servers = 3});
}

static void expect_others(size_t n, char **servers) {
    assert_int_equal(n, 3);
    for (size_t i = 0; i < 3; i++) {
        assert_string_equal(servers[i], OTHERS[i]);
    }
}

static void told_when_they_change(void **state) {
    (void)state;
    rig_active(&rig, 0);
    nodes_change();
    rig_expect(&rig, "servers");
    // The addresses are sent in a Pong, which older agents ignore.
    assert_int_equal(rig.last->control_case, NODELINK__V1__TASK_REQUEST__CONTROL_PONG);
    assert_int_equal(rig.last->task_case, NODELINK__V1__TASK_REQUEST__TASK__NOT_SET);
    expect_others(rig.last->pong->n_servers, rig.last->pong->servers);
    rig_submit(&rig, "t1");
    rig_expect(&rig, "run t1");
}

static void an_answer_has_no_news(void **state) {
    (void)state;
    Nodelink__V1__TaskResponse frame = NODELINK__V1__TASK_RESPONSE__INIT;
    Nodelink__V1__Ping ping = NODELINK__V1__PING__INIT;
    rig_active(&rig, 0);
    frame.control_case = NODELINK__V1__TASK_RESPONSE__CONTROL_PING;
    frame.ping = &ping;
    rig_frame(&rig, &frame);
    rig_expect(&rig, "pong");
    assert_int_equal(rig.last->pong->n_servers, 0);
}

static void told_when_there_is_room(void **state) {
    (void)state;
    rig_active(&rig, 0);
    rig.sends_before_full = 0;
    nodes_change();
    rig_expect(&rig, "");
    rig.sends_before_full = SIZE_MAX;
    rig_kind(&rig, NL_SESSION_EV_WRITABLE);
    rig_expect(&rig, "servers");
}

static void told_with_the_welcome_before_it(void **state) {
    (void)state;
    rig_kind(&rig, NL_SESSION_EV_AUTHORIZED);
    rig_hello(&rig, 0, NULL, NULL);
    nodes_change();
    rig_expect(&rig, "register");
    rig_commit(&rig);
    const Nodelink__V1__TaskRequest *last = rig.last;
    rig_expect(&rig, "welcome");
    assert_int_equal(last->control_case, NODELINK__V1__TASK_REQUEST__CONTROL_WELCOME);
    expect_others(last->welcome->n_servers, last->welcome->servers);
}

static void told_with_a_welcome_that_waits(void **state) {
    (void)state;
    rig_kind(&rig, NL_SESSION_EV_AUTHORIZED);
    rig_hello(&rig, 0, NULL, NULL);
    rig.sends_before_full = 0;
    rig_commit(&rig);
    nodes_change();
    rig_expect(&rig, "register");
    rig.sends_before_full = SIZE_MAX;
    rig_kind(&rig, NL_SESSION_EV_WRITABLE);
    rig_expect(&rig, "welcome");
    expect_others(rig.last->welcome->n_servers, rig.last->welcome->servers);
}

static void a_stock_agent_is_not_told(void **state) {
    (void)state;
    rig_active(&rig, 0);
    nodes_change();
    rig_expect(&rig, "");
    rig_wait(&rig, 60000);
    rig_expect(&rig, "");
}

int main(void) {
#define EXTENDED(test) cmocka_unit_test_setup_teardown(test, open_extended, close_it)
    const struct CMUnitTest tests[] = {
        EXTENDED(told_when_they_change),
        EXTENDED(an_answer_has_no_news),
        EXTENDED(told_when_there_is_room),
        EXTENDED(told_with_the_welcome_before_it),
        EXTENDED(told_with_a_welcome_that_waits),
        cmocka_unit_test_setup_teardown(a_stock_agent_is_not_told, open_stock, close_it),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
