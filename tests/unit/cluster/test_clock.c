#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
// cmocka needs setjmp.h, stdarg.h, stddef.h and stdint.h first
#include <cmocka.h>

#include "cluster/internal.h"

#define NOW UINT64_C(1700000000000)
#define YEAR (365 * 24 * 3600 * UINT64_C(1000))

static uint64_t agreed(uint64_t own, uint64_t other, uint64_t third, uint64_t state_ms) {
    const uint64_t clocks[] = {own, other, third};
    return nl_clock_agreed(clocks, third != 0 ? 3 : other != 0 ? 2 : 1, state_ms);
}

static void own_clock_while_it_agrees(void **state) {
    (void)state;
    assert_int_equal(agreed(NOW, 0, 0, 1), NOW);
    assert_int_equal(agreed(NOW + 900, NOW, NOW - 50, NOW), NOW + 900);
    assert_int_equal(agreed(NOW, NOW + YEAR, NOW + 1, NOW), NOW);
    assert_int_equal(agreed(NOW, NOW - YEAR, NOW + 1, NOW), NOW);
}

static void wrong_clock_follows_the_others(void **state) {
    (void)state;
    assert_int_equal(agreed(NOW + YEAR, NOW, NOW + 5, NOW), NOW + 5);
    assert_int_equal(agreed(NOW - YEAR, NOW, NOW + 5, NOW), NOW);
    // The two clocks that agree win, even if the third, wrong clock has already advanced the time
    // in the replicated state.
    assert_int_equal(agreed(NOW, NOW + 5, NOW + YEAR, NOW + YEAR), NOW);
}

// Two nodes' clocks disagree and the third is unknown. The clock that is closer to the time in the
// replicated state is used.
static void one_word_against_another(void **state) {
    (void)state;
    assert_int_equal(agreed(NOW + YEAR, NOW, 0, NOW - 3600000), NOW);
    assert_int_equal(agreed(NOW, NOW + YEAR, 0, NOW - 3600000), NOW);
    assert_int_equal(agreed(NOW - YEAR, NOW, 0, NOW - 3600000), NOW);
    assert_int_equal(agreed(NOW, NOW - YEAR, 0, NOW - 3600000), NOW);
    assert_int_equal(agreed(NOW + YEAR, NOW, 0, 1), NOW);  // a new cluster
}

static void apart_by_a_second_they_agree(void **state) {
    (void)state;
    assert_int_equal(agreed(NOW + 1000, NOW, NOW, NOW), NOW + 1000);
    assert_int_equal(agreed(NOW + 1001, NOW, NOW, NOW), NOW);
    assert_int_equal(agreed(NOW - 1000, NOW, NOW, NOW), NOW - 1000);
    assert_int_equal(agreed(NOW - 1001, NOW, NOW, NOW), NOW);
    const uint64_t five[] = {NOW, NOW + YEAR, NOW + 9000, NOW + 2 * YEAR, NOW + 7000};
    assert_int_equal(nl_clock_agreed(five, 5, NOW), NOW + 9000);
    // If both clocks are equally close to the replicated time, the earlier one is used, because the
    // replicated time cannot be set back later.
    assert_int_equal(agreed(NOW, NOW + 9000, 0, NOW + 4500), NOW);
    assert_int_equal(agreed(NOW, NOW + 9000, 0, NOW + 4501), NOW + 9000);
}

// ---- of a node (--wrap: its clocks and the state's are the test's) ----------

uint64_t __wrap_nl_clock_mono_ms(void);
uint64_t __wrap_nl_clock_wall_ms(void);
uint64_t __wrap_nl_state_clock_ms(const struct nl_state *state);

uint64_t __wrap_nl_clock_mono_ms(void) {
    return 5000;
}

uint64_t __wrap_nl_clock_wall_ms(void) {
    return NOW;
}

uint64_t __wrap_nl_state_clock_ms(const struct nl_state *state) {
    (void)state;
    return NOW;
}

static void what_a_node_has_heard(void **state) {
    static struct nl_link links[2];
    static struct nl_cluster c = {
        .n_members = 3, .links = {&links[0], &links[1]}, .n_links = 2, .leader_since_ms = 5000};
    (void)state;
    assert_int_equal(nl_cluster_wall_ms(&c), 0);  // this node's start is not yet recorded
    c.boot_counted = true;
    assert_int_equal(nl_cluster_wall_ms(&c), NOW);
    assert_false(nl_clock_is_known(&c, 5999));
    // After one second as leader, the node stops waiting for the clocks of silent nodes.
    assert_true(nl_clock_is_known(&c, 6000));
    links[1].clock_ahead_ms = NOW + YEAR - 5000;
    assert_false(nl_clock_is_known(&c, 5999));
    links[1].clock_known = true;
    assert_true(nl_clock_is_known(&c, 5999));
    assert_int_equal(nl_cluster_wall_ms(&c), NOW);
    links[0].clock_ahead_ms = NOW + YEAR - 5000;
    links[0].clock_known = true;
    assert_int_equal(nl_cluster_wall_ms(&c), NOW + YEAR);
}

// This node's clock and that of links[0] are a year behind the clock of links[1].
static void a_silent_node_does_not_confirm_an_earlier_time(void **state) {
    static struct nl_link links[2] = {
        {.clock_known = true, .clock_ahead_ms = NOW - 5000, .heard_ms = 4000},
        {.clock_known = true, .clock_ahead_ms = NOW + YEAR - 5000, .heard_ms = 5000}};
    static struct nl_cluster c = {
        .n_members = 3, .links = {&links[0], &links[1]}, .n_links = 2, .boot_counted = true};
    (void)state;
    assert_true(nl_cluster_clock_has_majority(&c));
    links[0].heard_ms = 3999;
    assert_false(nl_cluster_clock_has_majority(&c));
    links[1].clock_ahead_ms = NOW + 1000 - 5000;
    assert_true(nl_cluster_clock_has_majority(&c));
    links[1].clock_known = false;
    assert_false(nl_cluster_clock_has_majority(&c));
    c.n_members = 1;
    c.n_links = 0;
    assert_true(nl_cluster_clock_has_majority(&c));
}

static void a_wrong_clock_is_said_now_and_then(void **state) {
    static struct nl_link links[2] = {{.clock_known = true, .clock_ahead_ms = NOW - 5000},
                                      {.clock_known = true, .clock_ahead_ms = NOW - 5000}};
    static struct nl_cluster c = {
        .n_members = 3, .links = {&links[0], &links[1]}, .n_links = 2, .boot_counted = true};
    (void)state;
    nl_clock_tick(&c, 5000);
    assert_int_equal(c.clock_say_at_ms, 0);
    links[0].clock_ahead_ms = links[1].clock_ahead_ms = NOW + YEAR;
    nl_clock_tick(&c, 5000);
    uint64_t again = c.clock_say_at_ms;
    assert_true(again > 5000);
    nl_clock_tick(&c, again - 1);
    assert_int_equal(c.clock_say_at_ms, again);
    nl_clock_tick(&c, again);
    assert_true(c.clock_say_at_ms > again);
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(own_clock_while_it_agrees),
        cmocka_unit_test(wrong_clock_follows_the_others),
        cmocka_unit_test(one_word_against_another),
        cmocka_unit_test(apart_by_a_second_they_agree),
        cmocka_unit_test(what_a_node_has_heard),
        cmocka_unit_test(a_silent_node_does_not_confirm_an_earlier_time),
        cmocka_unit_test(a_wrong_clock_is_said_now_and_then),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
