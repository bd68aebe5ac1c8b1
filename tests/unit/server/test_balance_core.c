// The spreading of agents over nodes, by its arithmetic alone.

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>

#include <cmocka.h>

#include "server/node/balance_core.h"

#define N(a) (sizeof(a) / sizeof *(a))

static void who_gives_away(void **state) {
    static const struct {
        uint64_t agents[3], surplus[3];
    } rows[] = {
        {{0, 0, 0}, {0, 0, 0}},           {{1, 0, 0}, {0, 0, 0}},
        {{2, 0, 0}, {1, 0, 0}},           {{3, 3, 0}, {1, 1, 0}},
        {{3, 2, 2}, {0, 0, 0}},           {{4, 4, 1}, {1, 1, 0}},
        {{1000, 1000, 0}, {333, 333, 0}}, {{700, 650, 650}, {0, 0, 0}},
        {{701, 649, 650}, {34, 0, 0}},    {{20000, 0, 0}, {13333, 0, 0}},
    };
    (void)state;
    for (size_t i = 0; i < N(rows); i++) {
        const uint64_t *a = rows[i].agents;
        struct nl_balance_node nodes[] = {{1, a[0]}, {2, a[1]}, {3, a[2]}};
        for (size_t j = 0; j < 3; j++) {
            assert_int_equal(nl_balance_surplus(nodes, 3, j + 1), rows[i].surplus[j]);
        }
    }
    struct nl_balance_node alone[] = {{1, 500}};
    assert_int_equal(nl_balance_surplus(alone, 1, 1), 0);
    assert_int_equal(nl_balance_surplus(alone, 1, 2), 0);
    assert_int_equal(nl_balance_surplus(NULL, 0, 1), 0);
}

// It is still in the count when the next one is made.
static void who_was_asked_is_asked_for(void **state) {
    struct nl_balance_node nodes[] = {{1, 2}, {2, 1}, {3, 0}};
    (void)state;
    assert_int_equal(nl_balance_surplus(nodes, 3, 1), 1);
    nl_balance_depart(nodes, 3, 1);
    assert_int_equal(nl_balance_surplus(nodes, 3, 1), 0);
    assert_int_equal(nodes[0].agents, 1);
    assert_int_equal(nodes[2].agents, 1);
    nl_balance_depart(nodes, 3, 4);  // not up as the others see it
    assert_int_equal(nodes[0].agents + nodes[1].agents + nodes[2].agents, 3);
    struct nl_balance_node empty[] = {{1, 0}, {2, 0}};
    assert_int_equal(nl_balance_place(empty, 2)->id, 1);  // all nodes find the same one
    empty[0].agents = 0;
    nl_balance_depart(empty, 2, 2);  // nobody was there to ask
    assert_true(empty[0].agents == 0 && empty[1].agents == 0);
}

// One round in which every node sends away what it has too many, all from the same counts.
static bool round_of_moves(struct nl_balance_node *nodes, size_t n) {
    struct nl_balance_node seen[5], after[5];
    bool moved = false;
    memcpy(seen, nodes, n * sizeof *seen);
    memcpy(after, nodes, n * sizeof *after);
    for (size_t i = 0; i < n; i++) {
        struct nl_balance_node own[5];
        memcpy(own, seen, n * sizeof *own);
        uint64_t surplus = nl_balance_surplus(seen, n, seen[i].id);
        for (uint64_t k = 0; k < surplus; k++) {
            const struct nl_balance_node *to = nl_balance_place(own, n);
            after[to - own].agents++;
            after[i].agents--;
            moved = true;
        }
    }
    memcpy(nodes, after, n * sizeof *nodes);
    return moved;
}

// From any distribution the fleet comes to rest, soon, and nearly even.
static void comes_to_rest(void **state) {
    (void)state;
    uint64_t random = 1;
    for (unsigned i = 0; i < 20000; i++) {
        struct nl_balance_node nodes[5];
        size_t n = 2 + i % 4;
        uint64_t total = 0;
        for (size_t j = 0; j < n; j++) {
            random = random * 6364136223846793005ULL + 1442695040888963407ULL;
            nodes[j] = (struct nl_balance_node){j + 1, (random >> 33) % (1 + i % 500)};
            total += nodes[j].agents;
        }
        unsigned rounds = 0;
        while (round_of_moves(nodes, n)) {
            assert_true(++rounds <= 8);
        }
        uint64_t fair = (total + n - 1) / n, sum = 0;
        for (size_t j = 0; j < n; j++) {
            assert_true(nodes[j].agents <= fair + fair / 20);
            sum += nodes[j].agents;
        }
        assert_int_equal(sum, total);
    }
}

// Three in a row, and after ten minutes one that tries.
static void nobody_is_asked_to_go_where_nobody_gets(void **state) {
    struct nl_balance_way way = {0};
    uint64_t now_ms = 1000;
    (void)state;
    static const bool arrived[] = {false, false, true, false, false, false};
    for (size_t i = 0; i < N(arrived); i++) {
        assert_true(nl_balance_way_open(&way, now_ms));
        assert_true(nl_balance_way_asked(&way, now_ms + 10));
        assert_false(nl_balance_way_asked(&way, now_ms + 20));  // one at a time
        assert_int_equal(way.look_at_ms, now_ms + 10);
        now_ms += 10;
        assert_int_equal(nl_balance_way_seen(&way, now_ms, arrived[i]), i == N(arrived) - 1);
    }
    assert_false(nl_balance_way_open(&way, now_ms + 599999));
    now_ms += 600000;
    assert_true(nl_balance_way_open(&way, now_ms));
    assert_true(nl_balance_way_asked(&way, now_ms));
    assert_true(nl_balance_way_seen(&way, now_ms, false));
    assert_false(nl_balance_way_open(&way, now_ms));
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(who_gives_away),
        cmocka_unit_test(who_was_asked_is_asked_for),
        cmocka_unit_test(comes_to_rest),
        cmocka_unit_test(nobody_is_asked_to_go_where_nobody_gets),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
