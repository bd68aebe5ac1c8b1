// Tests how the core tries new connection settings. Call 1 is the agent's first stream.
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>

#include <cmocka.h>

#include "agent/link/core/internal.h"
#include "common/link/timing.h"
#include "tests/unit/link/fixture.h"

enum { CONNECT_MS = 3000, WELCOME_MS = 10000, UNAVAILABLE = 14, UNAUTHENTICATED = 16 };

static struct fixture f;

static int finish(void **state) {
    (void)state;
    fx_close(&f);
    return 0;
}

static void propose(char **servers, size_t count, bool same_ca) {
    const struct nl_link_proposal proposal = {
        .route = {.servers = {servers, count}, .connect_ms = CONNECT_MS, .welcome_ms = WELCOME_MS},
        .same_ca = same_ca};
    fx_step(&f,
            &(struct nl_link_event){.type = NL_LINK_TRIAL, .trial = count > 0 ? &proposal : NULL});
}

// The agent is connected to a:1, and has learned of b:1.
static void start_connected(void) {
    fx_init(&f, "a:1");
    fx_up(&f, 3);
    assert_int_equal(f.adopted, 1);
    nl_link_conn_learn(f.core, (char *[]){"a:1", "b:1"}, 2);
}

// Advances time until the next attempt, and returns the delay.
static uint64_t next_attempt(void) {
    uint64_t from_ms = f.now_ms;
    for (int before = f.connects; f.connects == before;) {
        fx_advance_alive(&f, 1, 10);
        assert_true(f.now_ms - from_ms <= 60000);
    }
    return f.now_ms - from_ms;
}

static void only_a_welcome_adopts_the_settings(void **state) {
    (void)state;
    start_connected();
    propose((char *[]){"x:1"}, 1, false);
    assert_in_range(next_attempt(), NL_LINK_TRIAL_DELAY_MS_MIN / 2, NL_LINK_TRIAL_DELAY_MS_MIN);
    fx_expect_part(&f, "trial 2 x:1\n");
    fx_headers(&f, 2, true);
    assert_int_equal(f.adopted, 1);
    fx_expect_no(&f, "leave");
    fx_welcome(&f, 2, 4);
    assert_int_equal(f.adopted, 2);
    fx_expect_part(&f, "leave 1\n");
    assert_int_equal(f.core->servers.count, 1);  // b:1 belonged to the old settings
    assert_true(nl_link_servers_has(&f.core->servers, "x:1"));
    assert_false(f.core->trial.active);
}

static void new_certificates_keep_the_stream(void **state) {
    (void)state;
    start_connected();
    propose((char *[]){"a:1"}, 1, true);
    f.core->trial.only_certificates = true;
    next_attempt();
    fx_forget(&f);
    fx_headers(&f, 2, true);
    fx_expect(&f, "drop 2\n");
    assert_int_equal(f.adopted, 2);
    assert_int_equal(f.core->main.call, 1);
    assert_false(f.core->trial.active);
}

static void a_wrong_list_fails_without_the_learned_addresses(void **state) {
    (void)state;
    start_connected();
    propose((char *[]){"x:1"}, 1, true);
    for (int round = 0; round < 20; round++) {
        next_attempt();
        assert_string_equal(f.connect_to, "x:1");
        fx_forget(&f);
        fx_closed(&f, f.call, UNAVAILABLE, "refused");
        fx_expect(&f, "trial failed x:1: no answer\n");
    }
    assert_int_equal(f.core->trial.backoff.ceiling_ms, 60000);
    assert_int_equal(f.core->main.call, 1);
}

static void an_unchanged_list_uses_the_learned_addresses(void **state) {
    (void)state;
    start_connected();
    propose((char *[]){"a:1"}, 1, false);
    next_attempt();
    fx_closed(&f, 2, UNAVAILABLE, "refused");
    fx_expect_part(&f, "trial 3 b:1\n");
    fx_closed(&f, 3, UNAUTHENTICATED, "wrong token");
    fx_expect(&f, "trial failed b:1: wrong token\n");
}

static void a_revoked_token_lends_the_addresses_of_its_cluster(void **state) {
    (void)state;
    for (int same_ca = 0; same_ca <= 1; same_ca++) {
        start_connected();
        propose((char *[]){"x:1"}, 1, same_ca);
        fx_closed(&f, 1, UNAUTHENTICATED, "revoked");
        fx_expect_part(&f, "trial 2 ");
        assert_int_equal(nl_link_servers_has(&f.core->trial.servers, "b:1"), same_ca);
        fx_close(&f);
    }
    fx_init(&f, "a:1");
}

static void silent_addresses_delay_neither_failover_nor_each_other(void **state) {
    (void)state;
    start_connected();
    propose((char *[]){"x:1", "y:1"}, 2, false);
    next_attempt();
    assert_int_equal(next_attempt(), NL_LINK_LATE_MS);
    fx_closed(&f, 1, UNAVAILABLE, "reset");
    fx_expect_part(&f, "connect 4 b:1\n");
    fx_headers(&f, 4, true);
    fx_welcome(&f, 4, 4);
    assert_int_equal(nl_link_core_state(f.core), NL_LINK_UP);
    fx_headers(&f, 3, true);
    fx_expect_part(&f, "drop 2\n");
    fx_welcome(&f, 3, 5);
    assert_int_equal(f.adopted, 3);
}

static void a_start_tries_the_new_settings_first(void **state) {
    (void)state;
    fx_init(&f, "a:1");
    propose((char *[]){"x:1"}, 1, false);
    fx_attach(&f, 0);
    fx_advance(&f, NL_LINK_TRIAL_HEAD_START_MS - 1);
    assert_int_equal(f.connects, 1);
    fx_expect_part(&f, "trial 1 x:1\n");
    fx_advance(&f, 1);
    fx_expect(&f, "connect 2 a:1\n");
}

static void a_server_without_a_welcome_does_not_starve_the_proven_settings(void **state) {
    (void)state;
    fx_init(&f, "a:1");
    propose((char *[]){"x:1", "y:1"}, 2, false);
    fx_attach(&f, 0);
    fx_headers(&f, 1, true);
    fx_forget(&f);
    fx_advance(&f, WELCOME_MS + 2 * NL_LINK_LATE_MS);
    assert_int_equal(f.connects, 2);
    fx_expect_part(&f, "connect 2 a:1\n");
    fx_closed(&f, 2, UNAVAILABLE, "refused");
    fx_expect_part(&f, "trial 3 ");
}

static void a_late_refusal_is_not_taken_for_a_stock_server(void **state) {
    (void)state;
    start_connected();
    propose((char *[]){"x:1"}, 1, false);
    next_attempt();
    fx_headers(&f, 2, false);
    fx_advance_alive(&f, 1, NL_LINK_HEADERS_MS - 1);
    assert_int_equal(f.adopted, 1);
    fx_advance_alive(&f, 1, 1);
    assert_int_equal(f.adopted, 2);
    assert_int_equal(nl_link_core_state(f.core), NL_LINK_STOCK);
}

static void withdrawn_settings_are_never_adopted(void **state) {
    (void)state;
    start_connected();
    propose((char *[]){"x:1"}, 1, false);
    next_attempt();
    fx_headers(&f, 2, true);
    fx_forget(&f);
    propose(NULL, 0, false);
    fx_expect(&f, "drop 2\n");
    fx_advance_alive(&f, 1, 60000);
    assert_int_equal(f.connects, 2);
    assert_int_equal(f.adopted, 1);
}

static void a_report_names_the_stream_that_it_replaces(void **state) {
    (void)state;
    start_connected();
    fx_step(&f, &(struct nl_link_event){.type = NL_LINK_FACTS});
    fx_expect(&f, "connect 2 a:1\n");
    assert_int_equal(f.renews, 1);
    fx_closed(&f, 2, UNAVAILABLE, "refused");
    fx_expect(&f, "connect 3 b:1\n");
    assert_int_equal(f.renews, 0);
}

static void stopping_ends_the_attempts(void **state) {
    (void)state;
    start_connected();
    propose((char *[]){"x:1"}, 1, false);
    next_attempt();
    fx_stop(&f, false);
    fx_expect_part(&f, "drop 2\n");
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_teardown(only_a_welcome_adopts_the_settings, finish),
        cmocka_unit_test_teardown(new_certificates_keep_the_stream, finish),
        cmocka_unit_test_teardown(a_wrong_list_fails_without_the_learned_addresses, finish),
        cmocka_unit_test_teardown(an_unchanged_list_uses_the_learned_addresses, finish),
        cmocka_unit_test_teardown(a_revoked_token_lends_the_addresses_of_its_cluster, finish),
        cmocka_unit_test_teardown(silent_addresses_delay_neither_failover_nor_each_other, finish),
        cmocka_unit_test_teardown(a_start_tries_the_new_settings_first, finish),
        cmocka_unit_test_teardown(a_server_without_a_welcome_does_not_starve_the_proven_settings,
                                  finish),
        cmocka_unit_test_teardown(a_late_refusal_is_not_taken_for_a_stock_server, finish),
        cmocka_unit_test_teardown(withdrawn_settings_are_never_adopted, finish),
        cmocka_unit_test_teardown(a_report_names_the_stream_that_it_replaces, finish),
        cmocka_unit_test_teardown(stopping_ends_the_attempts, finish),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
