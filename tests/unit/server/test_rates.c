// Tests for token bucket rate limits: waiting times, and keys that collide in the table.
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "server/auth/token_bucket.h"

#define MS UINT64_C(1000000)
enum { KEY = 42 };

// Each step has the rate per second, the time, whether the request may go into debt, and the
// expected wait.
static void a_table_of_times(void **state) {
    static const struct {
        uint64_t rate, at_ms;
        bool owes;
        uint64_t wait_ms;
    } steps[] = {
        {4, 0, false, 0},        // a burst of one second's tokens is allowed
        {4, 0, false, 0},        //
        {4, 0, false, 0},        //
        {4, 0, false, 0},        //
        {4, 0, false, 250},      // the fifth request must wait 250 ms
        {4, 100, false, 150},    // a refused request uses no token
        {4, 250, false, 0},      //
        {4, 250, false, 250},    //
        {4, 250, true, 250},     // takes a token on credit; later requests repay it
        {4, 500, false, 250},    //
        {4, 750, false, 0},      //
        {4, 60000, false, 0},    // a long idle time refills only one second's tokens
        {4, 60000, false, 0},    //
        {4, 60000, false, 0},    //
        {4, 60000, false, 0},    //
        {4, 60000, false, 250},  //
        {8, 60000, false, 125},  // a new rate applies immediately
        {8, 60125, false, 0},    //
        {1, 90000, false, 0},    //
        {1, 90999, false, 1},    //
        {1, 91000, false, 0},    //
    };
    struct nl_token_buckets *rates = nl_token_buckets_new();
    (void)state;
    for (size_t i = 0; i < sizeof steps / sizeof *steps; i++) {
        uint64_t wait =
            nl_token_buckets_step(rates, steps[i].at_ms * MS, KEY, steps[i].rate, steps[i].owes);
        assert_int_equal(wait, steps[i].wait_ms * MS);
    }
    nl_token_buckets_free(rates);
}

static void keys_have_buckets_of_their_own(void **state) {
    struct nl_token_buckets *rates = nl_token_buckets_new();
    (void)state;
    for (uint64_t key = 0; key < 1000; key++) {
        assert_int_equal(nl_token_buckets_step(rates, MS, key * 7919, 1, false), 0);
    }
    for (uint64_t key = 1; key < 1000; key++) {
        assert_int_equal(nl_token_buckets_step(rates, MS, key * 7919, 1, false), 1000 * MS);
    }
    nl_token_buckets_free(rates);
}

// Colliding keys evict the fullest bucket first, so they cannot reset the limit of the heaviest
// user.
static void the_fullest_is_forgotten_first(void **state) {
    struct nl_token_buckets *rates = nl_token_buckets_new();
    (void)state;
    for (int i = 0; i < 10; i++) {
        nl_token_buckets_step(rates, MS, KEY, 10, true);
    }
    for (uint64_t n = 1; n < 100; n++) {
        uint64_t same_place = KEY + n * NL_TOKEN_BUCKETS_BUCKETS;
        assert_int_equal(nl_token_buckets_step(rates, MS, same_place, 10, false), 0);
    }
    assert_int_equal(nl_token_buckets_step(rates, MS, KEY, 10, false), 100 * MS);
    nl_token_buckets_free(rates);
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_table_of_times),
        cmocka_unit_test(keys_have_buckets_of_their_own),
        cmocka_unit_test(the_fullest_is_forgotten_first),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
