// Tests how an agent reacts when its node asks it to move to another node (a drain).
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>

#include <cmocka.h>

#include "tests/unit/link/fixture.h"

#define FINISHED NODELINK__V1__TASK_REF__PHASE__FINISHED
#define RUNNING NODELINK__V1__TASK_REF__PHASE__RUNNING

enum { UNAVAILABLE = 14 };

static void drain_makes_before_it_breaks(void **state) {
    (void)state;
    struct fixture f;
    fx_init(&f, "a:1 b:1 c:1");
    fx_up(&f, 1);
    uint64_t old = f.call;
    fx_advance_alive(&f, old, 11000);
    fx_forget(&f);
    char *to[] = {"x:1", "c:1"};
    fx_drain(&f, old, to, 2);
    fx_expect(&f, "connect 2 x:1\n");
    fx_shell(&f, old, "t", 1);  // the old stream still accepts tasks
    fx_expect(&f, "sup run t/1\n");
    fx_closed(&f, 2, UNAVAILABLE, "full");
    if (f.connect_to[0] == 'c') {
        fx_expect(&f, "connect 3 c:1\n");
    }
    fx_headers(&f, 3, true);
    fx_expect(&f, "3: hello last=1\n");
    fx_sup_task(&f, "t", RUNNING, 0);
    fx_expect(&f, "1: started t epoch=1\n");
    fx_welcome(&f, 3, 2);
    fx_expect(&f, "save epoch 2\nsave servers\n1: goodbye\nleave 1\n3: started t epoch=2\n");
    fx_closed(&f, old, 0, "");  // closing the old stream has no effect
    fx_expect(&f, "");
    fx_close(&f);
}

// Stream 2 has a Hello that lists the task as running. Stream 1 then acknowledges its result.
static void finish_task_during_move(struct fixture *f) {
    char *to[] = {"x:1"};
    fx_init(f, "a:1 b:1 c:1");
    fx_up(f, 1);
    fx_running(f, "t", 0);
    fx_advance_alive(f, 1, 11000);
    fx_drain(f, 1, to, 1);
    fx_headers(f, 2, true);
    fx_sup_task(f, "t", NODELINK__V1__TASK_REF__PHASE__FINISHED, 0);
    fx_expect_part(f, "1: final t");
    fx_ack(f, 1, "t");
}

static void next_node_learns_of_a_task_that_ended_after_the_hello(void **state) {
    (void)state;
    for (int old_stream_breaks = 0; old_stream_breaks < 2; old_stream_breaks++) {
        struct fixture f;
        finish_task_during_move(&f);
        if (old_stream_breaks) {
            fx_closed(&f, 1, UNAVAILABLE, "reset");
        }
        fx_welcome(&f, 2, 2);
        fx_expect_part(&f, "2: final t");
        fx_ack(&f, 2, "t");
        fx_expect_part(&f, "sup forget t");
        fx_close(&f);
    }
}

static void acknowledgement_counts_if_the_move_fails(void **state) {
    (void)state;
    struct fixture f;
    finish_task_during_move(&f);
    fx_closed(&f, 2, UNAVAILABLE, "full");
    fx_expect_part(&f, "sup forget t");
    fx_close(&f);
}

// If the node that a drain request suggests refuses the agent, the agent stays on its current node.
// Moving to a third node could overload that node.
static void wish_that_no_server_grants_is_forgotten(void **state) {
    (void)state;
    struct fixture f;
    fx_init(&f, "a:1 b:1 c:1");
    fx_up(&f, 1);
    fx_advance_alive(&f, 1, 11000);
    for (int i = 0; i < 3; i++) {
        fx_forget(&f);
        char *to[] = {"x:1"};
        fx_drain(&f, 1, to, 1);
        assert_string_equal(f.connect_to, "x:1");
        if (i == 2) {
            break;
        }
        fx_closed(&f, f.call, 8, "it has as many agents as it takes");
        fx_advance_alive(&f, 1, 120000);
        assert_int_equal(f.connects, 2 + i);
        assert_int_equal(nl_link_core_state(f.core), NL_LINK_UP);
    }
    // A drain request without a suggested address means that the node stops, so the agent must
    // move.
    fx_drain(&f, 1, NULL, 0);
    fx_closed(&f, f.call, 8, "it has as many agents as it takes");
    assert_int_equal(f.connects, 5);
    fx_headers(&f, f.call, true);
    fx_welcome(&f, f.call, 2);
    assert_non_null(strstr(f.transcript, "1: goodbye\nleave 1\n"));
    fx_close(&f);
}

// With servers_only, learned addresses are ignored. A load balancer may front nodes whose own
// addresses are unreachable.
static void only_given_servers_are_used(void **state) {
    (void)state;
    struct fixture f;
    char *learned[] = {"x:1", "y:1"};
    const struct nl_link_core_options options = {.agent_id = "agent-1",
                                                 .version = "1",
                                                 .hostname = "h",
                                                 .os = "o",
                                                 .servers_only = true,
                                                 .learned = {learned, 2},
                                                 .backoff_start_ms = 1000,
                                                 .backoff_factor_percent = 150,
                                                 .backoff_cap_ms = 60000,
                                                 .connect_ms = 3000};
    fx_init_with(&f, "balancer:1", &options);
    fx_up(&f, 1);
    fx_advance_alive(&f, 1, 11000);
    fx_forget(&f);
    fx_drain(&f, 1, learned, 2);
    fx_advance(&f, 1001);
    fx_expect(&f, "connect 2 balancer:1\n");
    fx_headers(&f, 2, true);
    fx_forget(&f);
    fx_welcome(&f, 2, 2);
    fx_expect(&f, "save epoch 2\n1: goodbye\nleave 1\n");
    fx_close(&f);
}

// The node that the agent moves to may redirect the agent again. The stream to that node has no
// tasks yet, so the agent drops it at once, while the old stream keeps working.
static void new_node_may_send_it_on(void **state) {
    (void)state;
    struct fixture f;
    fx_init(&f, "a:1 b:1 c:1");
    fx_up(&f, 1);
    fx_advance_alive(&f, 1, 11000);
    char *to[] = {"x:1"}, *further[] = {"y:1"};
    fx_drain(&f, 1, to, 1);
    fx_headers(&f, 2, true);
    fx_forget(&f);
    fx_drain(&f, 2, further, 1);
    assert_non_null(strstr(f.transcript, "drop 2\n"));
    fx_forget(&f);
    fx_shell(&f, 1, "t", 1);
    fx_expect(&f, "sup run t/1\n");
    fx_close(&f);
}

static void nodes_that_all_drain_are_paced(void **state) {
    (void)state;
    struct fixture f;
    fx_init(&f, "a:1 b:1");
    f.quiet = true;
    fx_up(&f, 1);
    uint64_t begun = f.now_ms;
    char *servers[] = {"a:1", "b:1"};
    for (uint64_t epoch = 2; epoch < 60; epoch++) {
        int before = f.connects;
        fx_drain(&f, f.call, servers, 2);
        while (f.connects == before) {
            fx_advance(&f, 10);
        }
        fx_headers(&f, f.call, true);
        fx_welcome(&f, f.call, epoch);
        assert_int_equal(nl_link_core_state(f.core), NL_LINK_UP);
    }
    assert_true(f.now_ms - begun > 5 * 60 * 1000);
    fx_close(&f);
}

static void drained_stream_may_break_first(void **state) {
    (void)state;
    struct fixture f;
    fx_init(&f, "a:1 b:1");
    fx_up(&f, 1);
    fx_advance_alive(&f, 1, 11000);
    fx_drain(&f, f.call, NULL, 0);
    assert_int_equal(f.call, 2);
    fx_closed(&f, 1, UNAVAILABLE, "gone");
    // The connection attempt in progress continues, and the agent starts no other.
    assert_int_equal(f.connects, 2);
    fx_headers(&f, 2, true);
    fx_welcome(&f, 2, 2);
    assert_int_equal(nl_link_core_state(f.core), NL_LINK_UP);
    fx_close(&f);
}

// The agent tries the node that asked it to move only after all other nodes. This also applies to
// later rounds of connection attempts, although that node was the last one that worked.
static void node_that_sent_us_away_is_asked_last(void **state) {
    (void)state;
    struct fixture f;
    fx_init(&f, "a:1 b:1 c:1");
    fx_up(&f, 1);
    char left[sizeof f.connect_to];
    memcpy(left, f.connect_to, sizeof left);
    fx_advance_alive(&f, 1, 11000);
    fx_drain(&f, 1, NULL, 0);
    // The agent tries the two other nodes in the first round, and all three in the second.
    for (int i = 0; i < 5; i++) {
        assert_int_equal(f.connects, 2 + i);
        assert_int_equal(strcmp(f.connect_to, left) == 0, i == 4);
        fx_closed(&f, f.call, UNAVAILABLE, "full");
        while (f.connects == 2 + i) {
            fx_advance_alive(&f, 1, 100);
        }
    }
    fx_close(&f);
}

static void one_address_may_be_of_many_nodes(void **state) {
    (void)state;
    struct fixture f;
    fx_init(&f, "balancer:1");
    fx_up(&f, 1);
    fx_advance_alive(&f, 1, 11000);
    char *to[] = {"balancer:1"};
    // The move is optional and no other address exists, so the agent stays.
    fx_drain(&f, 1, to, 1);
    fx_advance_alive(&f, 1, 5000);
    assert_int_equal(f.connects, 1);
    fx_drain(&f, 1, NULL, 0);
    for (int s = 0; s < 60 && f.connects == 1; s++) {
        fx_advance_alive(&f, 1, 1000);
    }
    assert_int_equal(f.connects, 2);
    assert_string_equal(f.connect_to, "balancer:1");
    fx_headers(&f, 2, true);
    fx_welcome(&f, 2, 2);
    assert_int_equal(nl_link_core_state(f.core), NL_LINK_UP);
    fx_close(&f);
}

// Starts a move: stream 1 is well established and has a task, and stream 2 is being opened.
static void begin_move(struct fixture *f, const char *servers) {
    fx_init(f, servers);
    fx_up(f, 1);
    fx_advance_alive(f, 1, 11000);
    fx_running(f, "t", 100);
    fx_drain(f, 1, NULL, 0);
    assert_int_equal(f->call, 2);
    fx_forget(f);
}

static void stop_ends_both_streams_and_all_readers(void **state) {
    (void)state;
    struct fixture f;
    struct nl_link_output output;
    begin_move(&f, "a:1 b:1");
    fx_open(&f, 1, 1, "t", 0, 100);
    fx_stop(&f, false);
    fx_expect(&f, "output\nsup stop\n1: goodbye\nleave 1\ndrop 2\nexit\n");
    assert_false(nl_link_core_output_next(f.core, &output));
    fx_close(&f);
}

static void readers_stay_behind(void **state) {
    (void)state;
    struct fixture f;
    struct nl_link_output output;
    begin_move(&f, "a:1 b:1");
    fx_open(&f, 1, 1, "t", 0, 100);
    fx_headers(&f, 2, true);
    fx_welcome(&f, 2, 2);
    assert_false(nl_link_core_output_next(f.core, &output));
    fx_close(&f);
}

static void new_stream_has_no_say_before_its_welcome(void **state) {
    (void)state;
    struct fixture f;
    struct nl_link_output output;
    begin_move(&f, "a:1 b:1");
    fx_sup_task(&f, "t", FINISHED, 100);
    fx_open(&f, 1, 1, "t", 0, 10);
    fx_headers(&f, 2, true);
    fx_forget(&f);
    fx_ack(&f, 2, "t");
    fx_open(&f, 2, 2, "t", 0, 100);
    fx_credit(&f, 2, 1, 50);
    fx_close_reader(&f, 2, 1);
    fx_expect(&f, "");
    assert_true(nl_link_core_output_next(f.core, &output));
    assert_int_equal(output.len, 10);
    fx_close(&f);
}

// On a new stream, the agent sends its Hello only after the supervisor has listed its tasks. The
// agent does not wait for tasks that are about to start, because the old stream still handles them.
static void hello_of_the_new_stream_waits_for_the_supervisor(void **state) {
    (void)state;
    struct fixture f;
    begin_move(&f, "a:1 b:1");
    fx_shell(&f, 1, "starts", 1);
    fx_sup_down(&f);
    fx_forget(&f);
    fx_headers(&f, 2, true);
    fx_attach(&f, 1);
    fx_expect(&f, "sup attach\n");
    fx_sup_task(&f, "t", RUNNING, 100);
    fx_expect(&f, "sup run starts/1\n2: hello last=1 t/1=running\n");
    fx_close(&f);
}

static void new_stream_has_its_time_limits(void **state) {
    (void)state;
    struct fixture f;
    begin_move(&f, "a:1 b:1");
    fx_advance_alive(&f, 1, 3000);
    fx_expect_part(&f, "probe 2\n");
    fx_headers(&f, 2, true);
    fx_advance_alive(&f, 1, 10000);
    fx_expect_part(&f, "drop 2\n");
    assert_int_equal(nl_link_core_state(f.core), NL_LINK_UP);
    fx_close(&f);
}

static void lost_supervisor_ends_all_streams(void **state) {
    (void)state;
    struct fixture f;
    struct nl_link_output output;
    begin_move(&f, "a:1 b:1 c:1");
    fx_open(&f, 1, 1, "t", 0, 100);
    fx_sup_down(&f);
    fx_advance(&f, 500);
    fx_late(&f, 2);
    fx_advance_alive(&f, 1, 5000);
    fx_sup_down(&f);  // A second report that the supervisor is down does not restart the timeout.
    fx_advance_alive(&f, 1, 4500);
    fx_expect_part(&f, "drop 2\ndrop 3\n1: goodbye\nleave 1\n");
    assert_false(nl_link_core_output_next(f.core, &output));
    fx_attach(&f, 0);
    fx_expect_part(&f, "connect 4 ");
    fx_close(&f);
}

static void refusals_of_the_old_token_do_not_slow_a_move(void **state) {
    (void)state;
    struct fixture f;
    char *servers[] = {"a:1", "b:1", "c:1", "d:1"};
    begin_move(&f, "a:1 b:1 c:1 d:1");
    fx_closed(&f, 2, 16, "no");
    fx_advance(&f, 500);
    fx_late(&f, 3);
    fx_config(&f, servers, 4);
    fx_closed(&f, 3, 16, "no");
    fx_closed(&f, 4, 16, "no");
    assert_int_equal(f.connects, 4);
    fx_advance(&f, 1000);
    assert_int_equal(f.connects, 5);
    fx_close(&f);
}

static void wish_for_a_given_server_is_granted(void **state) {
    (void)state;
    char *to[] = {"x:1", "b:1", "x:1", "c:1"};
    for (size_t i = 0; i < 4; i += 2) {
        struct fixture f;
        struct nl_link_core_options options = fx_options();
        options.servers_only = true;
        options.last_good = "a:1";
        fx_init_with(&f, "a:1 b:1 c:1", &options);
        fx_up(&f, 1);
        fx_advance_alive(&f, 1, 11000);
        fx_drain(&f, 1, to + i, 2);
        assert_string_equal(f.connect_to, to[i + 1]);
        fx_close(&f);
    }
}

static void move_is_logged_once(void **state) {
    (void)state;
    struct fixture f;
    char *to[] = {"x:1"};
    fx_init(&f, "a:1");
    fx_up(&f, 4);
    fx_advance_alive(&f, 1, 11000);
    fx_forget(&f);
    f.hide_logs = false;
    fx_drain(&f, 1, to, 1);
    assert_int_equal(f.logged->log.epoch, 4);
    fx_drain(&f, 1, to, 1);
    fx_expect(&f, "log asked to move: stopping\nconnect 2 x:1\n");
    fx_close(&f);
}

// The agent leaves a server that was removed from its configuration, regardless of an earlier drain
// request or backoff.
static void server_that_is_no_longer_given_is_left(void **state) {
    (void)state;
    struct fixture f;
    char *to[] = {"x:1"}, *servers[] = {"b:1"};
    fx_init(&f, "a:1");
    fx_up(&f, 1);
    fx_advance_alive(&f, 1, 11000);
    fx_drain(&f, 1, to, 1);
    fx_config(&f, servers, 1);
    fx_closed(&f, 2, UNAVAILABLE, "gone");
    assert_string_equal(f.connect_to, "x:1");
    fx_closed(&f, 3, UNAVAILABLE, "gone");
    assert_string_equal(f.connect_to, "b:1");
    fx_drain(&f, 1, to, 1);
    fx_closed(&f, 4, UNAVAILABLE, "gone");
    fx_closed(&f, 5, UNAVAILABLE, "gone");
    assert_int_equal(f.call, 6);
    assert_string_equal(f.connect_to, "b:1");
    fx_close(&f);
}

static void another_server_in_the_list_is_no_reason_to_move(void **state) {
    (void)state;
    struct fixture f;
    char *servers[] = {"a:1", "b:1"};
    fx_init(&f, "a:1");
    fx_config(&f, servers, 1);
    fx_up(&f, 1);
    fx_config(&f, servers, 2);
    fx_advance(&f, 2000);
    fx_expect(&f, "");
    fx_close(&f);
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(drain_makes_before_it_breaks),
        cmocka_unit_test(next_node_learns_of_a_task_that_ended_after_the_hello),
        cmocka_unit_test(acknowledgement_counts_if_the_move_fails),
        cmocka_unit_test(wish_that_no_server_grants_is_forgotten),
        cmocka_unit_test(only_given_servers_are_used),
        cmocka_unit_test(new_node_may_send_it_on),
        cmocka_unit_test(nodes_that_all_drain_are_paced),
        cmocka_unit_test(drained_stream_may_break_first),
        cmocka_unit_test(node_that_sent_us_away_is_asked_last),
        cmocka_unit_test(one_address_may_be_of_many_nodes),
        cmocka_unit_test(stop_ends_both_streams_and_all_readers),
        cmocka_unit_test(readers_stay_behind),
        cmocka_unit_test(new_stream_has_no_say_before_its_welcome),
        cmocka_unit_test(hello_of_the_new_stream_waits_for_the_supervisor),
        cmocka_unit_test(new_stream_has_its_time_limits),
        cmocka_unit_test(lost_supervisor_ends_all_streams),
        cmocka_unit_test(refusals_of_the_old_token_do_not_slow_a_move),
        cmocka_unit_test(wish_for_a_given_server_is_granted),
        cmocka_unit_test(move_is_logged_once),
        cmocka_unit_test(server_that_is_no_longer_given_is_left),
        cmocka_unit_test(another_server_in_the_list_is_no_reason_to_move),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
