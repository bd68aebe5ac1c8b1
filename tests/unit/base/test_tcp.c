#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
// cmocka needs setjmp.h, stdarg.h, stddef.h and stdint.h first
#include <cmocka.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <sys/socket.h>
#include <unistd.h>

#include "common/net/tcp.h"

static struct nl_tcp_path path;
static struct nl_tcp_count counts;
static uint64_t now_ms;

static int setup(void **state) {
    (void)state;
    path = (struct nl_tcp_path){0};
    counts = (struct nl_tcp_count){.round_trip_us = 500, .shortest_us = 100};
    now_ms = 1000;
    return 0;
}

static bool judged(uint32_t sent, uint32_t repeated, unsigned ms) {
    now_ms += ms;
    counts.sent += sent;
    counts.repeated += repeated;
    nl_tcp_judge(&path, &counts, now_ms);
    return path.way == NL_TCP_LOSSY;
}

static void losses_count_by_their_share(void **state) {
    (void)state;
    assert_false(judged(1000, 0, 500));
    assert_false(judged(100, 4, 500));
    assert_true(judged(100, 5, 500));
}

// A sample with too few packets is not evaluated until later packets are added to it.
static void a_few_packets_wait_for_more(void **state) {
    (void)state;
    assert_false(judged(9, 3, 500));
    assert_true(judged(1, 0, 500));
}

static void after_ten_seconds_without_a_loss(void **state) {
    (void)state;
    assert_true(judged(20, 4, 500));
    assert_true(judged(20, 0, 9999));
    assert_false(judged(20, 0, 1));
    assert_true(judged(20, 4, 1));
}

// When the path's latency rises, the first retransmissions are caused by delay, not by packet loss.
static void a_way_that_has_become_longer(void **state) {
    (void)state;
    counts.round_trip_us = 60000;
    counts.deviation_us = 30000;
    assert_true(judged(20, 10, 500));
    counts.round_trip_us = 100000;
    counts.deviation_us = 500;
    assert_false(judged(20, 0, 500));
    assert_int_equal(path.way, NL_TCP_LONGER);
    counts.round_trip_us = 300;
    assert_false(judged(20, 0, 500));
    assert_int_equal(path.way, NL_TCP_USUAL);
}

// A congested link also has long round trips, but they vary and packets are lost.
static void a_line_that_is_full(void **state) {
    (void)state;
    counts.round_trip_us = 300000;
    counts.deviation_us = 40000;
    assert_true(judged(20, 2, 500));
    assert_true(judged(20, 0, 500));
}

static void how_far_behind(void **state) {
    static const struct {
        struct nl_tcp_count count;
        uint32_t ms;
    } ROWS[] = {
        {{.round_trip_us = 999}, 0},
        {{.round_trip_us = 20000, .bytes_per_s = 0}, 20},
        {{.round_trip_us = 20000, .waiting = 125000, .bytes_per_s = 125000}, 1020},
        {{.waiting = UINT32_MAX, .bytes_per_s = 1000000}, 4294967},
        {{.waiting = UINT32_MAX}, UINT32_MAX},  // nothing was ever delivered
    };
    (void)state;
    for (size_t i = 0; i < sizeof ROWS / sizeof *ROWS; i++) {
        nl_tcp_judge(&path, &ROWS[i].count, now_ms);
        assert_int_equal(path.behind_ms, ROWS[i].ms);
    }
}

// nl_tcp_suit must tolerate a socket that has never sent anything, and a closed descriptor.
static void sockets(void **state) {
    (void)state;
    int fd = socket(AF_INET, SOCK_STREAM, 0);
    assert_true(fd >= 0);
    nl_tcp_suit(fd, &path, now_ms);
    assert_true(path.usual[0] != '\0' && path.way == NL_TCP_USUAL);
    close(fd);
    nl_tcp_suit(fd, &path, now_ms);
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup(losses_count_by_their_share, setup),
        cmocka_unit_test_setup(a_few_packets_wait_for_more, setup),
        cmocka_unit_test_setup(after_ten_seconds_without_a_loss, setup),
        cmocka_unit_test_setup(a_way_that_has_become_longer, setup),
        cmocka_unit_test_setup(a_line_that_is_full, setup),
        cmocka_unit_test_setup(how_far_behind, setup),
        cmocka_unit_test_setup(sockets, setup),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
