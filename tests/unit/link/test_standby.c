// Tests the agent's standby connection to a second node. In these tests, gRPC call 1 is the agent's
// first stream, which goes to node "n".
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <string.h>

#include <cmocka.h>

#include "agent/link/core/internal.h"
#include "tests/unit/link/fixture.h"

enum { WITHIN_MS = 4000, START_DELAY_MS = 20, UNAVAILABLE = 14, UNAUTHENTICATED = 16 };

static struct fixture f;
static char own[64];

static void start(const char *servers, bool wanted, uint64_t within_ms) {
    struct nl_link_core_options options = fx_options();
    options.standby = wanted;
    options.start_delay_ms = START_DELAY_MS;
    fx_init_with(&f, servers, &options);
    f.standby_within_ms = within_ms;
    f.beat_ms = 2250;
    fx_up(&f, 3);
    snprintf(own, sizeof own, "%s", f.connect_to);
}

static int finish(void **state) {
    (void)state;
    fx_close(&f);
    return 0;
}

// Advances time until the next standby connection attempt. Returns the delay in milliseconds.
static uint64_t next_attempt(void) {
    uint64_t from_ms = f.now_ms;
    for (int before = f.connects; f.connects == before;) {
        fx_advance_alive(&f, 1, 10);
        assert_true(f.now_ms - from_ms <= 600000);
    }
    fx_expect_no(&f, "connect ");
    return f.now_ms - from_ms;
}

static void accept_on(const char *node) {
    struct nl_link_event event = {.type = NL_LINK_CALL_HEADERS,
                                  .call = f.call,
                                  .headers = {.extended = true, .standby = true, .node = node}};
    fx_step(&f, &event);
}

static void start_with_standby(void) {
    start("a:1 b:1 c:1", true, WITHIN_MS);
    assert_in_range(next_attempt(), WITHIN_MS / 2, WITHIN_MS);
    assert_string_not_equal(f.connect_to, own);
    accept_on("other");
    assert_true(nl_link_core_has_standby(f.core));
    fx_expect_no(&f, "hello");
}

static void answer_ping(void) {
    Nodelink__V1__Pong pong = NODELINK__V1__PONG__INIT;
    Nodelink__V1__TaskRequest request = NODELINK__V1__TASK_REQUEST__INIT;
    pong.nonce = f.pinged;
    request.control_case = NODELINK__V1__TASK_REQUEST__CONTROL_PONG;
    request.pong = &pong;
    fx_request(&f, 2, &request);
}

static void expect_takeover(void) {
    fx_expect_part(&f, "take over 2\n");
    fx_headers(&f, 2, true);
    fx_expect_part(&f, "2: hello");
    assert_int_equal(f.connects, 2);
}

static void takes_over_under_a_new_epoch(void **state) {
    (void)state;
    start_with_standby();
    fx_closed(&f, 1, UNAVAILABLE, "reset");
    expect_takeover();
    fx_welcome(&f, 2, 4);
    assert_int_equal(nl_link_core_state(f.core), NL_LINK_UP);
    fx_advance_alive(&f, 2, WITHIN_MS);
    fx_expect_part(&f, "standby 3 ");
}

static void refuses_an_old_epoch(void **state) {
    (void)state;
    start_with_standby();
    fx_closed(&f, 1, UNAVAILABLE, "reset");
    expect_takeover();
    fx_welcome(&f, 2, 3);
    fx_expect_part(&f, "drop 2\nconnect 3 ");
}

static void obeys_nothing_on_a_standby(void **state) {
    (void)state;
    start_with_standby();
    fx_welcome(&f, 2, 9);
    fx_shell(&f, 2, "t1", 3);
    fx_drain(&f, 2, NULL, 0);
    fx_expect(&f, "");
    assert_int_equal(nl_link_core_epoch(f.core), 3);
}

static void needs_the_setting_and_an_offer(void **state) {
    (void)state;
    start("a:1 b:1", false, WITHIN_MS);
    fx_advance_alive(&f, 1, 60000);
    assert_int_equal(f.connects, 1);
    fx_close(&f);
    start("a:1 b:1", true, 0);
    fx_advance_alive(&f, 1, 60000);
    assert_int_equal(f.connects, 1);
}

static void reconnects_at_once_after_a_refused_takeover(void **state) {
    (void)state;
    start_with_standby();
    fx_closed(&f, 1, UNAVAILABLE, "reset");
    expect_takeover();
    fx_closed(&f, 2, UNAUTHENTICATED, "old token");
    assert_false(f.core->round_refused);
    fx_expect_part(&f, "connect 3 ");
}

static void waits_longer_after_a_full_node(void **state) {
    (void)state;
    enum { RESOURCE_EXHAUSTED = 8 };
    start("a:1 b:1 c:1", true, WITHIN_MS);
    next_attempt();
    fx_closed(&f, f.call, RESOURCE_EXHAUSTED, "no room");
    assert_in_range(next_attempt(), WITHIN_MS / 2, WITHIN_MS);
    fx_closed(&f, f.call, UNAVAILABLE, "reset");
    assert_in_range(next_attempt(), 1, 500);
}

static void is_not_used_with_a_revoked_token(void **state) {
    (void)state;
    start_with_standby();
    fx_closed(&f, 1, UNAUTHENTICATED, "revoked");
    fx_expect_part(&f, "connect 3 ");
    assert_false(nl_link_core_has_standby(f.core));
}

static void backs_off_from_older_nodes(void **state) {
    (void)state;
    start("a:1 b:1 c:1", true, WITHIN_MS);
    for (unsigned i = 0; i < 60; i++) {
        uint64_t most_ms = i % 3 != 0 ? 500 : (uint64_t)WITHIN_MS << (i / 3);
        most_ms = most_ms < 600000 ? most_ms : 600000;
        assert_in_range(next_attempt(), most_ms / 2, most_ms);
        fx_headers(&f, f.call, true);
        fx_expect_part(&f, "drop ");
    }
    assert_int_equal(nl_link_core_state(f.core), NL_LINK_UP);
}

static void avoids_its_own_node_behind_a_load_balancer(void **state) {
    (void)state;
    start("balancer:1", true, WITHIN_MS);
    next_attempt();
    accept_on("n");
    fx_expect_part(&f, "drop 2\n");
    next_attempt();
    accept_on("other");
    fx_closed(&f, 1, UNAVAILABLE, "reset");
    fx_expect_part(&f, "take over 3\n");
}

static void learn_firewalled_nodes(bool standby) {
    char *nodes[] = {"a:1", "b:1", "c:1"};
    start("balancer:1", standby, WITHIN_MS);
    nl_link_conn_learn(f.core, nodes, 3);
}

static void returns_to_a_load_balancer_after_one_node(void **state) {
    (void)state;
    learn_firewalled_nodes(false);
    fx_advance_alive(&f, 1, 60000);
    fx_closed(&f, 1, UNAVAILABLE, "reset");
    assert_string_not_equal(f.connect_to, "balancer:1");
    fx_closed(&f, f.call, UNAVAILABLE, "no route to host");
    assert_string_equal(f.connect_to, "balancer:1");
}

static void stays_with_an_address_that_leads_to_two_nodes(void **state) {
    (void)state;
    learn_firewalled_nodes(true);
    next_attempt();
    assert_string_not_equal(f.connect_to, "balancer:1");
    fx_closed(&f, f.call, UNAVAILABLE, "no route to host");
    next_attempt();
    assert_string_equal(f.connect_to, "balancer:1");
    accept_on("n");
    next_attempt();
    assert_string_equal(f.connect_to, "balancer:1");
    accept_on("other");

    fx_closed(&f, f.call, UNAVAILABLE, "reset");
    next_attempt();
    assert_string_equal(f.connect_to, "balancer:1");
    int before = f.connects;
    char *to[] = {"b:1", "c:1"};
    fx_drain(&f, 1, to, 2);
    for (int i = 0; i < 1000 && f.connects == before; i++) {
        fx_advance_alive(&f, 1, 10);
    }
    assert_int_equal(f.connects, before + 1);
    assert_string_equal(f.connect_to, "balancer:1");
}

static void is_replaced_gradually(void **state) {
    (void)state;
    start_with_standby();
    fx_closed(&f, 2, UNAVAILABLE, "reset");
    assert_in_range(next_attempt(), WITHIN_MS / 2, WITHIN_MS);
    fx_advance_alive(&f, 1, 30000);
    fx_expect_part(&f, "drop 3\n");
}

static void is_dropped_without_pongs(void **state) {
    (void)state;
    start_with_standby();
    fx_advance_alive(&f, 1, 20000);
    answer_ping();
    fx_advance_alive(&f, 1, 39000);
    fx_expect_no(&f, "drop 2");
    fx_advance_alive(&f, 1, 1000);
    fx_expect_part(&f, "drop 2\n");
}

static void replaces_a_silent_node_only_if_it_answers(void **state) {
    (void)state;
    start_with_standby();
    fx_advance(&f, 3600);
    answer_ping();
    fx_advance(&f, 1000);
    expect_takeover();
    fx_close(&f);
    start_with_standby();
    fx_advance(&f, 4600);
    fx_expect_part(&f, "connect 3 ");
}

static void report_gone(uint64_t call, char *node) {
    Nodelink__V1__Pong pong = NODELINK__V1__PONG__INIT;
    Nodelink__V1__TaskRequest request = NODELINK__V1__TASK_REQUEST__INIT;
    pong.n_gone = 1;
    pong.gone = &node;
    request.control_case = NODELINK__V1__TASK_REQUEST__CONTROL_PONG;
    request.pong = &pong;
    fx_request(&f, call, &request);
}

static void leaves_a_gone_node_after_one_ping(void **state) {
    (void)state;
    start_with_standby();
    report_gone(2, "n");
    fx_advance(&f, 200);
    report_gone(2, "n");  // a repeated hint does not restart the wait
    fx_advance(&f, 49);
    fx_expect_no(&f, "take over");
    fx_advance(&f, 1);
    expect_takeover();
}

static void stays_on_a_node_that_answers_despite_the_hint(void **state) {
    (void)state;
    start_with_standby();
    for (int i = 0; i < 20; i++) {
        report_gone(2, "n");
        answer_ping();
        fx_advance_alive(&f, 1, 500);
    }
    fx_expect_no(&f, "drop 1");
    assert_int_equal(nl_link_core_epoch(f.core), 3);
}

static void ignores_hints_about_other_nodes(void **state) {
    (void)state;
    start_with_standby();
    fx_advance_alive(&f, 1, 10);
    report_gone(2, "third");
    report_gone(2, "other");
    fx_advance(&f, 2000);
    fx_expect_no(&f, "drop");
}

static void is_not_trusted_after_a_suspend(void **state) {
    (void)state;
    start_with_standby();
    fx_jump(&f, 3600000);
    fx_expect_part(&f, "connect 3 ");
}

static void serves_a_drain(void **state) {
    (void)state;
    start_with_standby();
    fx_advance_alive(&f, 1, 10000);
    fx_drain(&f, 1, NULL, 0);
    expect_takeover();
    assert_int_equal(nl_link_core_state(f.core), NL_LINK_UP);
    fx_welcome(&f, 2, 4);
    fx_expect_part(&f, "leave 1\n");
}

static void is_kept_when_rebalancing_names_a_third_node(void **state) {
    (void)state;
    start_with_standby();
    fx_advance_alive(&f, 1, 10000);
    fx_drain(&f, 1, (char *[]){"d:1"}, 1);
    fx_expect_part(&f, "connect 3 d:1\n");
    fx_headers(&f, 3, true);
    fx_welcome(&f, 3, 4);
    assert_true(nl_link_core_has_standby(f.core));
}

static void closes_on_reload_and_stop(void **state) {
    (void)state;
    start_with_standby();
    fx_config(&f, (char *[]){"a:1", "b:1", "c:1"}, 3);
    fx_expect(&f, "drop 2\n");
    next_attempt();
    fx_stop(&f, false);
    fx_expect_part(&f, "drop 3\n");
}

// ---- slow heartbeats -------------------------------------------------------

enum { BEAT_MS = 2250, SLOW_MS = 25000 };

static void send_pong(uint64_t call, uint64_t beat_ms, uint64_t ping_interval_ms) {
    Nodelink__V1__Pong pong = NODELINK__V1__PONG__INIT;
    Nodelink__V1__TaskRequest request = NODELINK__V1__TASK_REQUEST__INIT;
    pong.nonce = f.pinged;
    pong.beat_ms = beat_ms;
    pong.ping_interval_ms = ping_interval_ms;
    request.control_case = NODELINK__V1__TASK_REQUEST__CONTROL_PONG;
    request.pong = &pong;
    fx_request(&f, call, &request);
}

static void beat(void) {
    Nodelink__V1__TaskRequest request = NODELINK__V1__TASK_REQUEST__INIT;
    fx_request(&f, 1, &request);
}

// Advances time with a standby that answers and a main node that sends nothing.
static void wait_quietly(uint64_t ms) {
    for (uint64_t done = 0; done < ms; done += 100) {
        fx_advance(&f, ms - done < 100 ? ms - done : 100);
        answer_ping();
    }
}

static void start_slow(void) {
    start_with_standby();
    beat();
    beat();
    beat();
    send_pong(1, SLOW_MS, 0);
    fx_forget(&f);
}

static void reports_its_standby_in_place_of_an_answer(void **state) {
    (void)state;
    start_with_standby();
    beat();
    beat();
    beat();
    assert_true(f.sent->response->ping->has_standby);
    fx_expect(&f, "1: ping\n");
    beat();
    beat();
    beat();
    fx_expect(&f, "1: nothing\n");
}

static void answers_every_second_slow_beat(void **state) {
    (void)state;
    start_slow();
    for (int i = 0; i < 10; i++) {
        wait_quietly(SLOW_MS);
        fx_expect_no(&f, "1: ");
        beat();
        fx_expect(&f, i % 2 == 0 ? "" : "1: nothing\n");
    }
}

static void leaves_a_node_that_misses_a_slow_beat(void **state) {
    (void)state;
    start_slow();
    send_pong(1, UINT64_MAX, 0);  // the agent limits the interval
    wait_quietly(SLOW_MS + 2249);
    fx_expect_no(&f, "drop 1");
    fx_advance(&f, 1);
    expect_takeover();
}

static void follows_the_hint_despite_slow_beats(void **state) {
    (void)state;
    start_slow();
    wait_quietly(5000);
    report_gone(2, "n");
    fx_advance(&f, 250);
    expect_takeover();
}

static void a_request_ends_slow_beats(void **state) {
    (void)state;
    start_slow();
    wait_quietly(5000);
    fx_shell(&f, 1, "t1", 3);
    fx_expect_no(&f, "1: ");
    wait_quietly(BEAT_MS + 2249);
    fx_expect_no(&f, "drop 1");
    fx_advance(&f, 1);
    fx_expect_part(&f, "drop 1");
}

static void a_lost_standby_ends_slow_beats(void **state) {
    (void)state;
    start_slow();
    wait_quietly(10000);
    fx_closed(&f, 2, UNAVAILABLE, "reset");
    assert_false(f.sent->response->ping->has_standby);
    fx_expect_part(&f, "1: ping\n");
    fx_advance(&f, BEAT_MS + 2250);
    fx_expect_part(&f, "drop 1");
}

// The pause ends before the next slow heartbeat is due, but the node has waited long enough for an
// answer to the task.
static void drops_requests_after_a_pause_between_slow_beats(void **state) {
    (void)state;
    start_slow();
    wait_quietly(1000);
    f.now_ms += 15000;
    fx_shell(&f, 1, "t1", 3);
    assert_null(strstr(f.transcript, "sup run"));
    fx_expect_part(&f, "drop 1");
}

// The agent has sent nothing for much longer than the node's usual timeout.
static void deducts_a_short_pause_between_slow_beats(void **state) {
    (void)state;
    start_slow();
    wait_quietly(SLOW_MS);
    beat();
    fx_forget(&f);
    f.now_ms += BEAT_MS + 4000;
    fx_shell_within(&f, 1, "t1", 3, 0, 5000, 0);
    assert_null(strstr(f.transcript, "drop 1"));
    fx_expect_part(&f, "sup run t1/1 timeout=0 start=1000\n");
}

static void pings_the_standby_when_the_node_asks(void **state) {
    (void)state;
    static const uint64_t asked_ms[] = {28000, UINT64_MAX}, waits_ms[] = {28000, 30000};
    start_with_standby();
    fx_advance_alive(&f, 1, 20000);
    for (size_t i = 0; i < 2; i++) {
        fx_expect_part(&f, "2: ping");
        send_pong(2, 0, asked_ms[i]);
        fx_advance_alive(&f, 1, waits_ms[i] - 1);
        fx_expect_no(&f, "2: ping");
        fx_advance(&f, 1);
    }
    fx_expect_part(&f, "2: ping");
}

// ---- short commands --------------------------------------------------------

static void start_command(void) {
    start_slow();
    fx_shell(&f, 1, "t1", 3);
    fx_sup_task(&f, "t1", NODELINK__V1__TASK_REF__PHASE__RUNNING, 0);
    fx_advance(&f, START_DELAY_MS - 1);
    fx_expect_no(&f, "1: ");
}

// Returns the slow interval in the result.
static uint64_t end_command(void) {
    fx_sup_task(&f, "t1", NODELINK__V1__TASK_REF__PHASE__FINISHED, 0);
    assert_true(f.sent->response->is_final);
    fx_expect_no(&f, "started");
    return f.sent->response->slow_beat_ms;
}

static void a_short_command_is_one_message_each_way(void **state) {
    Nodelink__V1__ResultAck ack = NODELINK__V1__RESULT_ACK__INIT;
    Nodelink__V1__TaskRequest request = NODELINK__V1__TASK_REQUEST__INIT;
    (void)state;
    start_command();
    assert_int_equal(end_command(), SLOW_MS);
    wait_quietly(SLOW_MS);
    assert_int_equal(nl_link_core_tasks(f.core), 1);
    ack.task_id = (char *)"t1";
    request.earlier_ack = &ack;
    fx_request(&f, 1, &request);
    assert_int_equal(nl_link_core_tasks(f.core), 0);
    wait_quietly(SLOW_MS);
    fx_expect_no(&f, "1: ");
    beat();
    fx_expect(&f, "1: nothing\n");
}

static void a_longer_command_reports_its_start(void **state) {
    (void)state;
    start_command();
    assert_int_equal(nl_link_core_deadline_ms(f.core), f.now_ms + 1);
    fx_jump(&f, 1);
    assert_true(f.sent->response->started->delayed);
    fx_expect(&f, "1: started t1 epoch=3\n");
    assert_int_equal(end_command(), 0);
}

static void a_pong_follows_a_delayed_start(void **state) {
    Nodelink__V1__Ping ping = NODELINK__V1__PING__INIT;
    Nodelink__V1__TaskRequest request = NODELINK__V1__TASK_REQUEST__INIT;
    (void)state;
    start_command();
    request.control_case = NODELINK__V1__TASK_REQUEST__CONTROL_PING;
    request.ping = &ping;
    fx_request(&f, 1, &request);
    fx_expect_part(&f, "1: started t1 epoch=3\n1: pong");
}

// A released node always does.
static void a_node_can_decline_slow_beats(void **state) {
    (void)state;
    start_command();
    end_command();
    fx_ack(&f, 1, "t1");
    wait_quietly(BEAT_MS + 2250);
    fx_expect_part(&f, "drop 1");
}

static void a_waiting_result_is_sent_again_after_a_failover(void **state) {
    (void)state;
    start_command();
    end_command();
    fx_closed(&f, 1, UNAVAILABLE, "gone");
    expect_takeover();
    fx_welcome(&f, 2, 4);
    assert_true(f.sent->response->is_final);
    assert_int_equal(f.sent->response->slow_beat_ms, 0);
}

static void a_shutdown_asks_for_the_acknowledgement(void **state) {
    (void)state;
    start_command();
    end_command();
    fx_step(&f, &(struct nl_link_event){.type = NL_LINK_SHUTDOWN});
    fx_expect_part(&f, "1: ping");
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_teardown(a_short_command_is_one_message_each_way, finish),
        cmocka_unit_test_teardown(a_longer_command_reports_its_start, finish),
        cmocka_unit_test_teardown(a_pong_follows_a_delayed_start, finish),
        cmocka_unit_test_teardown(a_node_can_decline_slow_beats, finish),
        cmocka_unit_test_teardown(a_waiting_result_is_sent_again_after_a_failover, finish),
        cmocka_unit_test_teardown(a_shutdown_asks_for_the_acknowledgement, finish),
        cmocka_unit_test_teardown(reports_its_standby_in_place_of_an_answer, finish),
        cmocka_unit_test_teardown(answers_every_second_slow_beat, finish),
        cmocka_unit_test_teardown(leaves_a_node_that_misses_a_slow_beat, finish),
        cmocka_unit_test_teardown(follows_the_hint_despite_slow_beats, finish),
        cmocka_unit_test_teardown(a_request_ends_slow_beats, finish),
        cmocka_unit_test_teardown(a_lost_standby_ends_slow_beats, finish),
        cmocka_unit_test_teardown(drops_requests_after_a_pause_between_slow_beats, finish),
        cmocka_unit_test_teardown(deducts_a_short_pause_between_slow_beats, finish),
        cmocka_unit_test_teardown(pings_the_standby_when_the_node_asks, finish),
        cmocka_unit_test_teardown(takes_over_under_a_new_epoch, finish),
        cmocka_unit_test_teardown(refuses_an_old_epoch, finish),
        cmocka_unit_test_teardown(obeys_nothing_on_a_standby, finish),
        cmocka_unit_test_teardown(needs_the_setting_and_an_offer, finish),
        cmocka_unit_test_teardown(reconnects_at_once_after_a_refused_takeover, finish),
        cmocka_unit_test_teardown(waits_longer_after_a_full_node, finish),
        cmocka_unit_test_teardown(is_not_used_with_a_revoked_token, finish),
        cmocka_unit_test_teardown(backs_off_from_older_nodes, finish),
        cmocka_unit_test_teardown(avoids_its_own_node_behind_a_load_balancer, finish),
        cmocka_unit_test_teardown(returns_to_a_load_balancer_after_one_node, finish),
        cmocka_unit_test_teardown(stays_with_an_address_that_leads_to_two_nodes, finish),
        cmocka_unit_test_teardown(is_replaced_gradually, finish),
        cmocka_unit_test_teardown(is_dropped_without_pongs, finish),
        cmocka_unit_test_teardown(replaces_a_silent_node_only_if_it_answers, finish),
        cmocka_unit_test_teardown(leaves_a_gone_node_after_one_ping, finish),
        cmocka_unit_test_teardown(stays_on_a_node_that_answers_despite_the_hint, finish),
        cmocka_unit_test_teardown(ignores_hints_about_other_nodes, finish),
        cmocka_unit_test_teardown(is_not_trusted_after_a_suspend, finish),
        cmocka_unit_test_teardown(serves_a_drain, finish),
        cmocka_unit_test_teardown(is_kept_when_rebalancing_names_a_third_node, finish),
        cmocka_unit_test_teardown(closes_on_reload_and_stop, finish),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
