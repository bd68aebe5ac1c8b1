// Tests how flow control windows grow, shrink and share a memory budget.
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
// cmocka.h needs the four headers above to be included first.
#include <cmocka.h>

#include "server/base/window.h"

enum { MIB = 1024 * 1024, STREAMS = 100 };

static uint64_t size_of(const struct nl_window *w) {
    return w->limit - w->done;
}

// Simulates one round trip on a high-latency connection, in which the sender uses its whole window.
static void round_trip(struct nl_window *w, uint64_t now_ms) {
    for (uint64_t limit = w->limit; w->done < limit;) {
        uint64_t left = limit - w->done;
        nl_window_advance(w, w->done + (left < NL_WINDOW_STEP ? left : NL_WINDOW_STEP), now_ms);
    }
}

static void a_fast_stream_grows_at_any_round_trip_time(void **state) {
    (void)state;
    const uint64_t max = 64 * MIB, round_trips_ms[] = {1, 50, 300, 2000};
    for (size_t i = 0; i < sizeof round_trips_ms / sizeof *round_trips_ms; i++) {
        struct nl_window_budget budget = {.bytes_max = &max};
        struct nl_window w;
        nl_window_open(&w, &budget, 12345, NL_WINDOW_MIN);
        for (uint64_t n = 1; n <= 4; n++) {
            round_trip(&w, n * round_trips_ms[i]);
        }
        assert_int_equal(size_of(&w), NL_WINDOW_MAX);
        assert_int_equal(budget.bytes, NL_WINDOW_MAX - NL_WINDOW_MIN);
        nl_window_close(&w);
        nl_window_close(&w);
        assert_int_equal(budget.bytes, 0);
        assert_int_equal(budget.claimants, 0);
    }
}

static void a_stream_that_slows_down_returns_its_grant(void **state) {
    (void)state;
    const uint64_t max = 64 * MIB;
    struct nl_window_budget budget = {.bytes_max = &max};
    struct nl_window w;
    uint64_t now = 0;
    nl_window_open(&w, &budget, 0, NL_WINDOW_MIN);
    while (size_of(&w) < NL_WINDOW_MAX) {
        round_trip(&w, now += 50);
    }
    for (int i = 0; i < 100; i++) {
        uint64_t before = w.limit;
        assert_true(nl_window_advance(&w, w.done + NL_WINDOW_STEP, now += 1000) >= before);
        assert_int_equal(budget.bytes, size_of(&w) - NL_WINDOW_MIN);
    }
    assert_int_equal(size_of(&w), NL_WINDOW_MIN);
    assert_int_equal(budget.claimants, 0);
}

static void the_first_window_is_free(void **state) {
    (void)state;
    const uint64_t max = 64 * MIB;
    struct nl_window_budget budget = {.bytes_max = &max};
    struct nl_window w;
    nl_window_open(&w, &budget, 0, MIB);
    assert_int_equal(nl_window_advance(&w, 100, 1), MIB);
    assert_int_equal(budget.bytes, 0);
}

// Streams start one after the other, so the early streams must shrink their windows until all have
// an equal share of the budget.
static void streams_share_the_budget_equally(void **state) {
    (void)state;
    uint64_t max = 25 * MIB, now = 0;
    struct nl_window_budget budget = {.bytes_max = &max};
    struct nl_window w[STREAMS];
    for (size_t round = 0; round < STREAMS + 10; round++) {
        uint64_t beyond = 0;
        if (round < STREAMS) {
            nl_window_open(&w[round], &budget, 0, NL_WINDOW_MIN);
        }
        now += 50;
        for (size_t i = 0; i <= round && i < STREAMS; i++) {
            round_trip(&w[i], now);
            beyond += size_of(&w[i]) - NL_WINDOW_MIN;
            assert_true(budget.bytes <= max);
        }
        assert_int_equal(budget.bytes, beyond);
    }
    for (size_t i = 0; i < STREAMS; i++) {
        assert_int_equal(size_of(&w[i]), NL_WINDOW_MIN + max / STREAMS);
    }
    max = 0;  // A configuration reload can lower the budget like this.
    for (size_t i = 0; i < STREAMS; i++) {
        round_trip(&w[i], now);
        assert_int_equal(size_of(&w[i]), NL_WINDOW_MIN);
    }
    assert_int_equal(budget.bytes, 0);
}

static void input_gets_the_smaller_limit(void **state) {
    (void)state;
    const uint64_t max = 64 * MIB, resumed = 900 * MIB;
    struct nl_window_budget budget = {.bytes_max = &max};
    struct nl_window w = {.budget = NULL};
    assert_int_equal(nl_window_restrict(&w, &budget, resumed, resumed + 4 * MIB, 1),
                     resumed + NL_WINDOW_MIN);
    assert_int_equal(nl_window_restrict(&w, &budget, resumed + 1, resumed + 2, 2), resumed + 2);
    assert_int_equal(budget.bytes, 0);
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_fast_stream_grows_at_any_round_trip_time),
        cmocka_unit_test(a_stream_that_slows_down_returns_its_grant),
        cmocka_unit_test(the_first_window_is_free),
        cmocka_unit_test(streams_share_the_budget_equally),
        cmocka_unit_test(input_gets_the_smaller_limit),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
