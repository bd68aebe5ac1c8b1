// Tests of the link's core: rounds of connection attempts, stream setup, result reporting and
// shutdown.
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <string.h>

#include <cmocka.h>

#include "tests/unit/link/fixture.h"

#define RUNNING NODELINK__V1__TASK_REF__PHASE__RUNNING
#define FINISHED NODELINK__V1__TASK_REF__PHASE__FINISHED

enum { ABORTED = 10, UNAVAILABLE = 14, UNAUTHENTICATED = 16 };

// ---- rounds ----------------------------------------------------------------

// Waits for the next connection attempt. Returns true if the delay was the long backoff used after
// rejections, not the short one used after a first failure.
static bool pause_is_slow(struct fixture *f) {
    uint64_t begun = f->now_ms;
    int before = f->connects;
    while (f->connects == before) {
        fx_advance(f, 100);
    }
    return f->now_ms - begun > 30000;
}

static void only_refusals_are_tried_slowly(void **state) {
    (void)state;
    static const struct {
        int code;
        bool slow;
        const char *log;
    } CASES[] = {
        {3, true, "log the server refused the agent: no (code 3)\n"},
        {7, true, "log the server refused the agent: no (code 7)\n"},
        {12, true, "log the server refused the agent: no (code 12)\n"},
        {UNAUTHENTICATED, true, "log the server refused the agent's token"},
        {ABORTED, false, "log connect failed: no (code 10)\n"},
        {UNAVAILABLE, false, "log connect failed: no (code 14)\n"},
    };
    for (size_t i = 0; i < sizeof CASES / sizeof *CASES; i++) {
        struct fixture f;
        fx_init(&f, "a:1");
        f.hide_logs = false;
        fx_attach(&f, 0);
        fx_closed(&f, 1, CASES[i].code, "no");
        assert_string_equal(f.logged->log.server, "a:1");
        assert_int_equal(f.logged->call, 1);
        fx_expect_part(&f, CASES[i].log);
        assert_int_equal(pause_is_slow(&f), CASES[i].slow);
        fx_close(&f);
    }
}

// The long backoff applies only if every server rejected the agent. An unreachable server may
// accept it later.
static void each_round_is_judged_by_all_its_servers(void **state) {
    (void)state;
    struct fixture f;
    char *servers[] = {"a:1", "b:1"};
    fx_init(&f, "a:1 b:1");
    fx_attach(&f, 0);
    fx_closed(&f, f.call, UNAVAILABLE, "gone");
    fx_closed(&f, f.call, UNAUTHENTICATED, "no");
    assert_false(pause_is_slow(&f));
    fx_closed(&f, f.call, UNAUTHENTICATED, "no");
    fx_closed(&f, f.call, UNAUTHENTICATED, "no");
    assert_true(pause_is_slow(&f));
    fx_closed(&f, f.call, UNAUTHENTICATED, "no");
    fx_headers(&f, f.call, true);
    fx_welcome(&f, f.call, 0);  // The agent drops this stream itself, because epoch 0 is invalid.
    fx_config(&f, servers, 2);
    fx_closed(&f, f.call, UNAUTHENTICATED, "no");
    fx_closed(&f, f.call, UNAUTHENTICATED, "no");
    assert_true(pause_is_slow(&f));
    fx_closed(&f, f.call, UNAUTHENTICATED, "no");
    fx_headers(&f, f.call, true);
    fx_welcome(&f, f.call, 0);
    assert_false(pause_is_slow(&f));
    fx_close(&f);
}

static void new_token_that_is_refused_is_tried_slowly(void **state) {
    (void)state;
    struct fixture f;
    char *servers[] = {"a:1"};
    fx_init(&f, "a:1");
    fx_attach(&f, 0);
    fx_closed(&f, 1, UNAUTHENTICATED, "no");
    fx_config(&f, servers, 1);
    fx_closed(&f, 2, UNAUTHENTICATED, "no");
    assert_true(pause_is_slow(&f));
    fx_close(&f);
}

static void fail_rounds(struct fixture *f, int n) {
    for (int i = 0; i < n; i++) {
        fx_closed(f, f->call, UNAVAILABLE, "gone");
        while (nl_link_core_state(f->core) == NL_LINK_NONE) {
            fx_advance(f, 100);
        }
    }
}

static void ten_seconds_of_a_stream_end_the_backoff(void **state) {
    (void)state;
    for (uint64_t lived = 9999; lived <= 10000; lived++) {
        struct fixture f;
        fx_init(&f, "a:1");
        fx_attach(&f, 0);
        fail_rounds(&f, 12);
        fx_headers(&f, f.call, true);
        fx_welcome(&f, f.call, 1);
        fx_advance_alive(&f, f.call, lived);
        f.hide_logs = false;
        fx_closed(&f, 13, UNAVAILABLE, "cut");
        fx_expect_part(&f, "log disconnected: cut (code 14)\n");
        assert_int_equal(f.connects, lived == 10000 ? 14 : 13);
        if (lived == 10000) {
            fx_closed(&f, 14, UNAVAILABLE, "gone");
            fx_advance(&f, 1000);
            assert_int_equal(f.connects, 15);
        }
        fx_close(&f);
    }
}

static void failures_before_a_lasting_stream_do_not_count(void **state) {
    (void)state;
    struct fixture f;
    fx_init(&f, "a:1 b:1");
    fx_attach(&f, 0);
    fx_closed(&f, 1, UNAVAILABLE, "gone");
    fx_headers(&f, 2, true);
    fx_welcome(&f, 2, 1);
    fx_advance_alive(&f, 2, 10000);
    for (uint64_t call = 2; call <= 4; call++) {
        fx_closed(&f, call, UNAUTHENTICATED, "revoked");
    }
    assert_true(pause_is_slow(&f));
    fx_close(&f);
}

// Returns true if the agent warns about another agent with its ID. Each letter describes how one
// stream ends: r = replaced, l = replaced after a long time, w = replaced before its Welcome, s =
// replaced by this agent's next stream, c = connection lost.
static bool says_copy(const char *streams) {
    struct fixture f;
    fx_init(&f, "a:1 b:1");
    f.hide_logs = false;
    fx_attach(&f, 0);
    for (uint64_t i = 0; streams[i] != '\0'; i++) {
        uint64_t call = f.call;
        fx_headers(&f, call, true);
        if (streams[i] != 'w') {
            fx_welcome(&f, call, i + 1);
        }
        fx_advance_alive(&f, call, streams[i] == 'l' ? 10000 : 0);
        if (streams[i] == 's') {
            fx_drain(&f, call, NULL, 0);
            while (f.call == call) {
                fx_advance(&f, 10);
            }
        }
        fx_forget(&f);
        fx_closed(&f, call, streams[i] == 'c' ? UNAVAILABLE : ABORTED, "replaced");
        while (nl_link_core_state(f.core) == NL_LINK_NONE) {
            fx_advance(&f, 100);
        }
    }
    bool said = strstr(f.transcript, "another agent") != NULL;
    fx_close(&f);
    return said;
}

static void copy_is_said_at_the_third_replacement_only(void **state) {
    (void)state;
    static const char *const SAID[] = {"rrr", "rcrr", "rwrr", "rsrr", "rrlrr"};
    static const char *const NOT[] = {"rr", "rrrr", "rrrc", "rrc", "rrw", "rrs", "rrl"};
    for (size_t i = 0; i < sizeof SAID / sizeof *SAID; i++) {
        assert_true(says_copy(SAID[i]));
    }
    for (size_t i = 0; i < sizeof NOT / sizeof *NOT; i++) {
        assert_false(says_copy(NOT[i]));
    }
}

static void cache_says_where_to_begin(void **state) {
    (void)state;
    static const char *const SERVERS[] = {"a:1", "b:1", "x:1"};
    char *learned[] = {"x:1"};
    for (size_t i = 0; i < 3; i++) {
        struct fixture f;
        struct nl_link_core_options options = fx_options();
        options.learned = (struct nl_link_strings){learned, 1};
        options.last_good = SERVERS[i];
        fx_init_with(&f, "a:1 b:1", &options);
        fx_attach(&f, 0);
        assert_string_equal(f.connect_to, SERVERS[i]);
        fx_headers(&f, 1, true);
        fx_welcome(&f, 1, 1);
        fx_expect_no(&f, "save servers");
        fx_close(&f);
    }
}

// ---- steps of a stream -----------------------------------------------------

static void expect_state_for(struct fixture *f, enum nl_link_state state, uint64_t ms) {
    fx_advance(f, ms - 1);
    assert_int_equal(nl_link_core_state(f->core), state);
    fx_advance(f, 1);
    assert_int_not_equal(nl_link_core_state(f->core), state);
}

static void each_step_has_its_time(void **state) {
    (void)state;
    struct fixture f;
    fx_init(&f, "a:1");
    f.hide_logs = false;
    fx_attach(&f, 0);
    fx_call_up(&f, 1);
    expect_state_for(&f, NL_LINK_HEADERS, 5000);
    fx_forget(&f);
    fx_headers(&f, 1, true);
    fx_expect(&f, "log disconnected: a slow server was mistaken for a stock server\ndrop 1\n");
    fx_advance(&f, 1000);
    fx_call_up(&f, 2);
    fx_headers(&f, 2, true);
    expect_state_for(&f, NL_LINK_HELLO, 10000);
    fx_expect_part(&f, "log connection given up: no Welcome in time\ndrop 2\n");
    fx_advance(&f, 1500);
    fx_headers(&f, 3, false);
    expect_state_for(&f, NL_LINK_PLAIN, 500);
    fx_close(&f);
}

static void events_out_of_turn_change_nothing(void **state) {
    (void)state;
    struct fixture f;
    struct nl_link_event saved = {.type = NL_LINK_EPOCH_SAVED, .ok = true};
    fx_init(&f, "a:1");
    fx_attach(&f, 1);
    fx_headers(&f, 1, true);
    fx_forget(&f);
    f.hide_logs = false;
    fx_welcome(&f, 1, 1);  // The agent has not sent its Hello yet, so this Welcome is unexpected.
    fx_shell(&f, 1, "t", 1);
    fx_expect(&f, "log unexpected Welcome message\nlog request before the welcome\n");
    fx_sup_task(&f, "u", RUNNING, 0);
    fx_welcome(&f, 1, 1);
    fx_forget(&f);
    fx_call_up(&f, 1);
    fx_headers(&f, 1, true);
    fx_closed(&f, 0, UNAVAILABLE, "of no call");
    fx_step(&f, &saved);
    fx_output_sent(&f);
    fx_expect(&f, "");
    assert_int_equal(nl_link_core_state(f.core), NL_LINK_UP);
    fx_close(&f);
}

static void hello_says_who_the_agent_is(void **state) {
    (void)state;
    struct fixture f;
    char *labels[] = {"role=db"};
    struct nl_link_core_options options = fx_options();
    options.labels = (struct nl_link_strings){labels, 1};
    options.capacity = 4;
    fx_init_with(&f, "a:1", &options);
    f.certificate = "key";
    fx_attach(&f, 0);
    fx_headers(&f, 1, true);
    fx_expect_part(&f, "1: hello last=0 role:db\n");
    const Nodelink__V1__Hello *hello = f.sent->response->hello;
    assert_string_equal(f.sent->response->agent_id, "agent-1");
    assert_string_equal(hello->boot_id, "boot");
    assert_string_equal(hello->journal_id, "journal");
    assert_string_equal(hello->sealing_certificate, "key");
    assert_int_equal(hello->capacity, 4);
    assert_true(hello->beats && hello->input && hello->hosts);
    fx_close(&f);
}

// ---- side by side ----------------------------------------------------------

static void four_attempts_at_a_time(void **state) {
    (void)state;
    struct fixture f;
    fx_init(&f, "a:1 b:1 c:1 d:1 e:1 f:1");
    fx_attach(&f, 0);
    fx_jump(&f, 499);
    assert_int_equal(f.looked_at, 0);
    fx_advance(&f, 1);
    assert_int_equal(f.looked_at, 1);
    fx_late(&f, 1);
    fx_late(&f, 1);  // a parallel attempt was already started
    fx_pass_late(&f, 2);
    fx_pass_late(&f, 3);
    fx_advance(&f, 600);
    fx_late(&f, 4);
    assert_int_equal(f.looked_at, 3);
    assert_int_equal(f.connects, 4);
    fx_closed(&f, 2, UNAVAILABLE, "refused");
    fx_pass_late(&f, 4);
    fx_forget(&f);
    fx_advance(&f, 399);
    fx_expect(&f, "");
    fx_advance(&f, 1);
    fx_expect(&f, "probe 1\n");
    fx_headers(&f, 5, true);
    fx_expect(&f, "drop 1\ndrop 4\ndrop 3\n5: hello last=0\n");
    fx_close(&f);
}

static void no_company_for_one_that_is_up_or_the_last(void **state) {
    (void)state;
    for (int up = 0; up < 2; up++) {
        struct fixture f;
        fx_init(&f, up ? "a:1 b:1" : "a:1");
        fx_attach(&f, 0);
        if (up) {
            fx_call_up(&f, 1);
        }
        fx_advance(&f, 500);
        assert_int_equal(f.looked_at, 0);
        fx_late(&f, 1);
        fx_advance(&f, 2000);
        assert_int_equal(f.connects, 1);
        assert_int_equal(nl_link_core_state(f.core), up ? NL_LINK_HEADERS : NL_LINK_CONNECTING);
        fx_close(&f);
    }
}

// When two connection attempts run in parallel and the older one fails first, the agent must still
// back off after the last attempt of the round fails.
static void older_attempt_may_fail_first(void **state) {
    (void)state;
    struct fixture f;
    fx_init(&f, "a:1 b:1");
    fx_attach(&f, 0);
    fx_pass_late(&f, 1);
    fx_closed(&f, 1, UNAVAILABLE, "refused");
    fx_closed(&f, 2, UNAVAILABLE, "refused");
    assert_int_equal(f.connects, 2);
    fx_advance(&f, 1000);
    assert_int_equal(f.connects, 3);
    fx_close(&f);
}

static void late_stock_server_may_win(void **state) {
    (void)state;
    enum { BY_TASK, BY_HEADERS, BY_SILENCE, WAYS };
    for (int way = 0; way < WAYS; way++) {
        struct fixture f;
        fx_init(&f, "a:1 b:1");
        fx_attach(&f, 0);
        fx_pass_late(&f, 1);
        if (way == BY_SILENCE) {
            fx_call_up(&f, 1);
        } else {
            fx_headers(&f, 1, false);
        }
        fx_advance(&f, way == BY_SILENCE ? 5000 : way == BY_HEADERS ? 500 : 0);
        fx_shell(&f, 1, "t", 0);
        fx_expect_part(&f, "drop 2\nsave servers\nsup run t/1\n");
        assert_int_equal(nl_link_core_state(f.core), NL_LINK_STOCK);
        fx_close(&f);
    }
}

// ---- results ---------------------------------------------------------------

#define KIND(name) NODELINK__V1__TASK_RESULT__KIND__##name

static void stock_server_gets_what_a_shell_would_say(void **state) {
    (void)state;
    static const struct {
        Nodelink__V1__TaskResult__Kind kind;
        int32_t exit_code, signal;
        const char *said;
    } CASES[] = {
        {KIND(EXITED), 0, 0, "1: final t completed exit=0\n"},
        {KIND(EXITED), 3, 0, "1: final t failure exit=3\n"},
        {KIND(TIMED_OUT), 0, 9, "1: final t failure exit=137\n"},
        {KIND(CANCELLED), 2, 0, "1: final t failure exit=2 cancelled\n"},
        {KIND(NOT_STARTED), 0, 0, "1: final t failure exit=-1 stderr='why'\n"},
        {KIND(LOST), 0, 0, "1: final t failure exit=-1 stderr='why'\n"},
    };
    for (size_t i = 0; i < sizeof CASES / sizeof *CASES; i++) {
        struct fixture f;
        Nodelink__V1__TaskResult result = NODELINK__V1__TASK_RESULT__INIT;
        result.kind = CASES[i].kind;
        result.exit_code = CASES[i].exit_code;
        result.signal = CASES[i].signal;
        result.reason = "why";
        fx_init(&f, "a:1");
        fx_up_stock(&f);
        fx_running(&f, "t", 0);
        // The base protocol cannot report a lost task, so the agent sends nothing for this event.
        fx_sup_lost(&f, "t");
        fx_sup_ended(&f, "t", &result, false);
        fx_expect(&f, CASES[i].said);
        assert_int_equal(f.sent->response->attempt, 0);
        fx_close(&f);
    }
}

static void stock_results_settle_in_fifteen_seconds(void **state) {
    (void)state;
    struct fixture f;
    fx_init(&f, "a:1");
    fx_up_stock(&f);
    fx_running(&f, "runs", 0);
    fx_shell(&f, 1, "refused", 0);
    fx_sup_refused(&f, "refused", "no room");
    fx_shell(&f, 1, "t", 0);
    fx_sup_task(&f, "t", FINISHED, 0);
    fx_forget(&f);
    // A timer tick that is two seconds late does not mean that the process was suspended.
    fx_jump(&f, 3000);
    fx_advance(&f, 11999);
    assert_int_equal(nl_link_core_tasks(f.core), 3);
    fx_advance(&f, 1);
    fx_expect(&f, "sup forget t\n");
    assert_int_equal(nl_link_core_tasks(f.core), 1);
    fx_shell(&f, 1, "u", 0);
    fx_sup_task(&f, "u", FINISHED, 0);
    fx_jump(&f, 3001);
    fx_advance(&f, 14999);
    fx_expect_no(&f, "forget");
    fx_close(&f);
}

static void time_settles_nothing_else(void **state) {
    (void)state;
    struct fixture f;
    fx_init(&f, "a:1");
    fx_up(&f, 1);
    fx_running(&f, "t", 0);
    fx_sup_task(&f, "t", FINISHED, 0);
    // A node that supports acknowledgements must acknowledge the result before the agent forgets
    // the task.
    fx_advance_alive(&f, 1, 20000);
    fx_expect_no(&f, "forget");
    fx_close(&f);
    fx_init(&f, "a:1");
    fx_up_stock(&f);
    fx_running(&f, "t", 100);
    fx_sup_task(&f, "t", FINISHED, 100);
    fx_advance(&f, 20000);  // The agent keeps the task, because its output has not been sent yet.
    fx_expect_no(&f, "forget");
    fx_close(&f);
}

// ---- stop ------------------------------------------------------------------

static void quit_takes_no_task_and_waits_twenty_seconds(void **state) {
    (void)state;
    struct fixture f;
    fx_init(&f, "a:1");
    fx_up(&f, 1);
    fx_advance(&f, 1);
    fx_stop(&f, true);
    fx_forget(&f);
    f.hide_logs = false;
    fx_shell(&f, 1, "t", 1);
    fx_expect(&f, "log request ignored: the agent is stopping\n");
    fx_advance_alive(&f, 1, 19999);
    fx_expect_no(&f, "exit");
    fx_advance(&f, 1);
    fx_expect_part(&f, "exit\n");
    fx_stop(&f, false);
    fx_expect(&f, "");
    fx_close(&f);
}

static void quit_opens_no_stream_and_a_second_one_does_not_wait(void **state) {
    (void)state;
    struct fixture f;
    fx_init(&f, "a:1 b:1");
    fx_up(&f, 1);
    fx_stop(&f, true);
    fx_closed(&f, 1, UNAVAILABLE, "gone");
    fx_advance(&f, 5000);
    fx_stop(&f, true);
    fx_expect(&f, "sup stop kill\nsup stop kill\nexit\n");
    fx_close(&f);
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(only_refusals_are_tried_slowly),
        cmocka_unit_test(each_round_is_judged_by_all_its_servers),
        cmocka_unit_test(new_token_that_is_refused_is_tried_slowly),
        cmocka_unit_test(ten_seconds_of_a_stream_end_the_backoff),
        cmocka_unit_test(failures_before_a_lasting_stream_do_not_count),
        cmocka_unit_test(copy_is_said_at_the_third_replacement_only),
        cmocka_unit_test(cache_says_where_to_begin),
        cmocka_unit_test(each_step_has_its_time),
        cmocka_unit_test(events_out_of_turn_change_nothing),
        cmocka_unit_test(hello_says_who_the_agent_is),
        cmocka_unit_test(four_attempts_at_a_time),
        cmocka_unit_test(no_company_for_one_that_is_up_or_the_last),
        cmocka_unit_test(older_attempt_may_fail_first),
        cmocka_unit_test(late_stock_server_may_win),
        cmocka_unit_test(stock_server_gets_what_a_shell_would_say),
        cmocka_unit_test(stock_results_settle_in_fifteen_seconds),
        cmocka_unit_test(time_settles_nothing_else),
        cmocka_unit_test(quit_takes_no_task_and_waits_twenty_seconds),
        cmocka_unit_test(quit_opens_no_stream_and_a_second_one_does_not_wait),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
