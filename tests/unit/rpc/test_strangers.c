// Tests the resource limits for unauthenticated connections: which connections are evicted, and
// that authenticated clients are unaffected.

#include <arpa/inet.h>
#include <netinet/in.h>
#include <stdio.h>
#include <sys/socket.h>
#include <unistd.h>

#include "common/net/preauth.h"
#include "common/rpc/interpose/accept_queue.h"
#include "common/rpc/interpose/tls_hooks.h"
#include "tests/unit/rpc/fixture.h"

#define CONNECTION 10000
#define MANY 20000  // more bytes than any caller needs

// ---- who has to go -----------------------------------------------------------

static int unread;  // the descriptor that has unread data

static bool is_unread(const struct nl_preauth_conn *x) {
    return x->fd == unread;
}

static struct nl_preauth strangers(size_t bytes_max) {
    unread = -1;
    return (struct nl_preauth){
        .bytes_max = bytes_max, .connection_bytes = CONNECTION, .is_unread = is_unread};
}

// Adds a connection from the address fd / 100, so descriptors 101 and 102 share an address and 201
// has another.
static struct nl_preauth_conn *come(struct nl_preauth *s, int fd, uint64_t now_ms) {
    struct sockaddr_in from = {.sin_family = AF_INET, .sin_port = (in_port_t)fd};
    struct nl_preauth_peer peer;
    struct nl_preauth_conn *x = calloc(1, sizeof *x);
    from.sin_addr.s_addr = htonl((uint32_t)fd / 100);
    assert_true(nl_preauth_peer_of((struct sockaddr *)&from, &peer));
    assert_true(nl_preauth_add(s, x, fd, &peer, now_ms));
    assert_ptr_equal(nl_preauth_from(s, &peer), nl_preauth_at(s, fd));
    return nl_preauth_at(s, fd);
}

static int next(struct nl_preauth *s, uint64_t now_ms) {
    struct nl_preauth_conn *x = nl_preauth_shut(s, now_ms);
    return x != NULL ? x->fd : 0;
}

static void go_all(struct nl_preauth *s) {
    while (s->by_fd != NULL) {
        struct nl_preauth_conn *x = s->by_fd;
        nl_preauth_remove(s, x);
        free(x);
    }
    assert_int_equal(s->bytes, 0);
    assert_int_equal(s->hosts_over, 0);
    assert_null(s->hosts);
    assert_null(s->active);
}

static void test_silent_ones_go(void **state) {
    (void)state;
    struct nl_preauth s = strangers(2 * (3 * CONNECTION + 1));  // one address may use half
    come(&s, 101, 0);
    come(&s, 102, 1);
    come(&s, 103, 2);
    assert_int_equal(next(&s, 10000), 0);  // within the limit, so nothing is evicted
    nl_preauth_received(&s, nl_preauth_at(&s, 101), 1, 9000);
    come(&s, 104, 10000);
    unread = 102;
    assert_int_equal(next(&s, 10000), 103);
    assert_int_equal(next(&s, 10000), 0);
    go_all(&s);
}

static void test_those_that_come_stay(void **state) {
    (void)state;
    struct nl_preauth s = strangers(150 * CONNECTION);
    for (int fd = 101; fd < 200; fd++) {
        nl_preauth_received(&s, come(&s, fd, 100), 500, 100);
        nl_preauth_call_begins(&s, nl_preauth_at(&s, fd));
    }
    assert_int_equal(next(&s, 200), 0);
    assert_int_not_equal(next(&s, 10000), 0);
    go_all(&s);
}

static void test_a_crowd(void **state) {
    (void)state;
    struct nl_preauth s = strangers(10 * CONNECTION);
    for (int fd = 101; fd < 121; fd++) {
        come(&s, fd, 100);
        assert_int_equal(next(&s, 100), 0);
    }
    come(&s, 121, 200);
    assert_int_equal(next(&s, 200), 101);  // too many new connections from one address
    assert_int_equal(next(&s, 200), 0);
    for (int fd = 201; fd < 221; fd++) {
        come(&s, fd, 300);
        assert_int_equal(next(&s, 300), 0);
    }
    come(&s, 301, 400);
    assert_int_not_equal(next(&s, 400), 0);  // too many new connections in total
    assert_int_equal(next(&s, 400), 0);
    go_all(&s);
}

static void test_a_flood(void **state) {
    (void)state;
    struct nl_preauth s = strangers(10 * CONNECTION);
    struct nl_preauth_peer peer = come(&s, 101, 1999)->peer, other = peer;
    other.address.s6_addr[15]++;
    for (int n = 1; n < 2500; n++) {
        struct nl_preauth_conn *x = calloc(1, sizeof *x);
        struct nl_preauth_peer from = peer;
        assert_int_equal(nl_preauth_flood(&s, &peer, 1999), n >= 1000);
        from.port = (in_port_t)(10000 + n);
        assert_true(nl_preauth_add(&s, x, 10000 + n, &from, 1999));
        assert_int_equal(nl_preauth_is_of_many(x), n >= 32);
    }
    assert_false(nl_preauth_flood(&s, &other, 1999));
    assert_false(nl_preauth_flood(&s, &peer, 10000));
    go_all(&s);
}

// A connection from a new address is accepted before those from a busy address, which keep their
// order.
static void test_others_go_first(void **state) {
    (void)state;
    struct nl_accept_queue queue = {.n = 0};
    struct sockaddr_in address = {.sin_family = AF_INET}, got;
    struct sockaddr_storage storage = {0};
    socklen_t len = sizeof got;
    for (int fd = 101; fd <= 104; fd++) {
        address.sin_port = (in_port_t)fd;
        memcpy(&storage, &address, sizeof address);
        assert_true(nl_accept_queue_push(&queue, fd, &storage, sizeof address,
                                         fd != 103 ? &queue : NULL, 0));
    }
    assert_int_equal(queue.n, 4);
    assert_int_equal(nl_accept_queue_pop(&queue, (struct sockaddr *)&got, &len, 0), 103);
    assert_int_equal(got.sin_port, 103);
    assert_int_equal(len, sizeof got);
    assert_int_equal(nl_accept_queue_pop(&queue, NULL, NULL, 0), 101);
    assert_int_equal(nl_accept_queue_pop(&queue, NULL, NULL, 0), 102);
    assert_int_equal(nl_accept_queue_pop(&queue, NULL, NULL, 0), 104);
    assert_int_equal(nl_accept_queue_pop(&queue, NULL, NULL, 0), -1);
    assert_int_equal(queue.n, 0);
}

static void test_those_in_a_queue_take_nothing(void **state) {
    (void)state;
    struct nl_preauth s = strangers(5 * CONNECTION);  // allows two connections per address
    s.has_queue = true;
    for (int fd = 101; fd < 200; fd++) {
        come(&s, fd, 0);
    }
    assert_int_equal(s.bytes, 0);
    assert_int_equal(next(&s, 20000), 0);
    struct nl_preauth_conn *third = nl_preauth_at(&s, 103);
    for (int fd = 101; fd <= 102; fd++) {
        assert_true(nl_preauth_has_room(&s, third, true));
        nl_preauth_admit(&s, nl_preauth_at(&s, fd), 20000);
    }
    assert_false(nl_preauth_has_room(&s, third, true));
    assert_true(nl_preauth_has_room(&s, come(&s, 201, 20000), true));
    // A connection's idle time counts from when it left the queue.
    assert_null(nl_preauth_evict(&s, third, true, 20400));
    nl_preauth_received(&s, nl_preauth_at(&s, 101), 1, 20400);
    assert_int_equal(nl_preauth_evict(&s, third, true, 20500)->fd, 102);
    assert_true(nl_preauth_has_room(&s, third, true));
    // While others wait in the queue, sending an occasional byte does not prevent eviction.
    nl_preauth_received(&s, nl_preauth_at(&s, 101), 1, 22900);
    assert_null(nl_preauth_evict(&s, third, true, 22999));
    assert_int_equal(nl_preauth_evict(&s, third, true, 23000)->fd, 101);
    go_all(&s);
    assert_int_equal(s.queued, 0);
}

// Queues connections from one address until they count as a flood. Returns the number queued.
static int fill_queue(struct nl_preauth *s, int first_fd) {
    struct nl_preauth_peer from = come(s, first_fd, 0)->peer;
    int n = 1;
    for (; !nl_preauth_flood(s, &from, 0); n++) {
        from.port = (in_port_t)(10000 + n);
        assert_true(nl_preauth_add(s, calloc(1, sizeof(struct nl_preauth_conn)),
                                   first_fd * 10000 + n, &from, 0));
    }
    return n;
}

static void test_a_queue_keeps_room_for_others(void **state) {
    (void)state;
    struct nl_preauth s = strangers(10 * CONNECTION);
    s.has_queue = true;
    assert_int_equal(fill_queue(&s, 101), 8192);
    assert_int_equal(fill_queue(&s, 201), 4096);
    assert_int_equal(fill_queue(&s, 301), 32);
    // The address still counts as flooding after 4 ms, and is allowed again after 5 ms.
    assert_true(nl_preauth_flood(&s, &nl_preauth_at(&s, 301)->peer, 4));
    assert_false(nl_preauth_flood(&s, &nl_preauth_at(&s, 301)->peer, 5));
    // A gRPC call on an older connection from the same port must not corrupt the memory accounting
    // of a connection that is still queued.
    nl_preauth_call_begins(&s, nl_preauth_at(&s, 101));
    nl_preauth_admit(&s, nl_preauth_at(&s, 101), 5);
    nl_preauth_call_ends(&s, nl_preauth_at(&s, 101), 5);
    assert_int_equal(s.bytes, CONNECTION);
    go_all(&s);
}

static bool is_not(void *user, int fd, bool of_many, enum nl_accept_kind kind) {
    assert_int_equal(kind, NL_ACCEPT_NORMAL);
    return !of_many || fd != *(int *)user;
}

static void test_addresses_take_turns(void **state) {
    (void)state;
    static const char lanes[3];
    int held = 102;
    struct nl_accept_queue queue = {.may_come = is_not, .user = &held};
    const struct sockaddr_storage address = {0};
    static const int came[] = {101, 102, 103, 201, 202, 203}, order[] = {101, 201, 202, 203, -1};
    for (size_t i = 0; i < sizeof came / sizeof came[0]; i++) {
        assert_true(nl_accept_queue_push(&queue, came[i], &address, 0, &lanes[came[i] / 100], 0));
    }
    for (size_t i = 0; i < sizeof order / sizeof order[0]; i++) {
        assert_int_equal(nl_accept_queue_pop(&queue, NULL, NULL, 0), order[i]);
    }
    held = 0;
    assert_int_equal(nl_accept_queue_pop(&queue, NULL, NULL, 0), 102);
    assert_int_equal(nl_accept_queue_pop(&queue, NULL, NULL, 0), 103);
    assert_null(queue.lanes);
}

static void test_who_has_gone_or_sends_much_leaves_the_queue(void **state) {
    (void)state;
    static const char much[MANY];
    struct nl_accept_queue queue = {.n = 0};
    const struct sockaddr_storage address = {0};
    int pairs[3][2];
    nl_accept_queue_open(&queue);
    for (int i = 0; i < 3; i++) {
        assert_int_equal(socketpair(AF_UNIX, SOCK_STREAM, 0, pairs[i]), 0);
        assert_true(nl_accept_queue_push(&queue, pairs[i][0], &address, 0, much, 0));
    }
    close(pairs[0][1]);
    assert_int_equal(write(pairs[1][1], much, sizeof much), sizeof much);
    assert_int_equal(write(pairs[2][1], much, 2000), 2000);
    nl_accept_queue_sweep(&queue, 1000);
    assert_int_equal(queue.n, 1);
    assert_int_equal(nl_accept_queue_pop(&queue, NULL, NULL, 0), pairs[2][0]);
    close(pairs[1][1]);
    close(pairs[2][0]);
    close(pairs[2][1]);
    nl_accept_queue_close(&queue);
}

struct callers {
    struct nl_accept_queue queue;
    int pairs[80][2];
    int n;
};

static void call_in(struct callers *c, const char *text, uint64_t now_ms) {
    const struct sockaddr_storage address = {0};
    int *pair = c->pairs[c->n++];
    if (c->n == 1) {
        nl_accept_queue_open(&c->queue);
    }
    assert_int_equal(socketpair(AF_UNIX, SOCK_STREAM, 0, pair), 0);
    assert_int_equal(write(pair[1], text, strlen(text)), strlen(text));
    assert_true(nl_accept_queue_push(&c->queue, pair[0], &address, 0, NULL, now_ms));
}

// Checks that the queued callers are served in the given order. Each digit of `order` is a caller's
// number, counted from 0 in the order of arrival.
static void assert_served(struct callers *c, const char *order, uint64_t now_ms) {
    nl_accept_queue_sweep(&c->queue, now_ms);
    for (; *order != '\0'; order++) {
        int fd = nl_accept_queue_pop(&c->queue, NULL, NULL, now_ms);
        assert_int_equal(fd, c->pairs[*order - '0'][0]);
        close(fd);
    }
}

static void hang_up(struct callers *c) {
    nl_accept_queue_close(&c->queue);
    assert_int_equal(c->queue.unread_bytes, 0);
    for (int i = 0; i < c->n; i++) {
        close(c->pairs[i][1]);
    }
}

static void test_a_backlog_is_served_newest_first(void **state) {
    (void)state;
    struct callers c = {.n = 0};
    for (uint64_t i = 0; i < 5; i++) {
        call_in(&c, "hello", i);
    }
    assert_served(&c, "0", 100);
    assert_served(&c, "4", 500);
    assert_int_equal(c.queue.backlog_ms, 0);
    shutdown(c.pairs[3][1], SHUT_RDWR);  // caller 3 times out and disconnects
    assert_served(&c, "21", 3000);
    assert_int_equal(c.queue.backlog_ms, 3000);
    hang_up(&c);
}

static void test_priority_gets_every_second_turn(void **state) {
    (void)state;
    struct callers c = {.n = 0};
    for (int i = 0; i < 6; i++) {
        call_in(&c, i < 3 ? "hello" : "hello " NL_TLS_PRIORITY_TEXT, 0);
    }
    assert_served(&c, "304152", 0);
    hang_up(&c);
}

static void test_silent_callers_come_last_and_expire(void **state) {
    (void)state;
    struct callers c = {.n = 0};
    for (int i = 0; i < 4; i++) {
        call_in(&c, i < 3 ? "" : "hello", 0);
    }
    assert_int_equal(write(c.pairs[2][1], "x", 1), 1);
    assert_served(&c, "320", 1);
    assert_served(&c, "", 9999);
    assert_int_equal(c.queue.n, 1);
    assert_served(&c, "", 10000);
    assert_int_equal(c.queue.n, 0);
    assert_int_equal(c.queue.backlog_ms, 0);
    hang_up(&c);
}

static void test_a_long_queue_sheds_its_oldest(void **state) {
    (void)state;
    struct callers c = {.n = 0};
    for (uint64_t i = 0; i < 66; i++) {
        call_in(&c, i % 2 == 0 ? "hello" : "", i);
    }
    assert_int_equal(nl_accept_queue_shed(&c.queue), c.pairs[0][0]);
    assert_int_equal(nl_accept_queue_shed(&c.queue), c.pairs[1][0]);
    assert_int_equal(nl_accept_queue_shed(&c.queue), -1);
    hang_up(&c);
}

static void test_many_addresses_share_the_budget(void **state) {
    (void)state;
    enum { HELLO = 300 };
    struct nl_preauth s = strangers(4 * (CONNECTION + HELLO));
    s.has_queue = true;
    uint64_t now = 0;
    for (int i = 1; i <= 12; i++, now += 40) {
        struct nl_preauth_conn *x = come(&s, 100 * i, now);
        assert_int_equal(nl_preauth_is_quiet(&s), i == 1);
        assert_int_equal(nl_preauth_has_room(&s, x, false), i <= 4);
        assert_true(nl_preauth_may_overdraw(&s, x, false, now));
        assert_false(nl_preauth_may_overdraw(&s, x, false, now + 39));
        nl_preauth_admit(&s, x, now);
        nl_preauth_received(&s, x, HELLO, now);
    }
    struct nl_preauth_conn *waiting = come(&s, 1300, now);
    assert_false(nl_preauth_may_overdraw(&s, waiting, false, 4999));
    // Handshakes that have started get time to finish.
    assert_int_equal(next(&s, 4999), 0);
    assert_null(nl_preauth_evict(&s, waiting, false, 4999));
    assert_int_equal(nl_preauth_evict(&s, waiting, false, 5000)->fd, 100);
    go_all(&s);
}

static void test_one_that_only_keeps_awake(void **state) {
    (void)state;
    struct nl_preauth s = strangers(CONNECTION);
    for (uint64_t now = 0; now <= 10000; now += 400) {
        struct nl_preauth_conn *x = now == 0 ? come(&s, 101, 0) : nl_preauth_at(&s, 101);
        nl_preauth_received(&s, x, 1, now);
        assert_int_equal(next(&s, now), now < 10000 ? 0 : 101);
    }
    go_all(&s);
}

static int idle_closed;

static void on_idle(const struct nl_preauth_conn *x) {
    idle_closed = x->fd;
}

static void test_idle_ones_go(void **state) {
    (void)state;
    struct nl_preauth s = strangers(100 * CONNECTION);
    come(&s, 101, 0);
    nl_preauth_call_begins(&s, come(&s, 102, 0));
    nl_preauth_shut_idle(&s, 999, 1000, on_idle);
    assert_int_equal(idle_closed, 0);
    nl_preauth_shut_idle(&s, 1000, 1000, on_idle);
    assert_int_equal(idle_closed, 101);
    nl_preauth_call_ends(&s, nl_preauth_at(&s, 102), 1000);
    nl_preauth_shut_idle(&s, 1999, 1000, on_idle);
    assert_int_equal(idle_closed, 101);
    nl_preauth_shut_idle(&s, 2000, 1000, on_idle);
    assert_int_equal(idle_closed, 102);
    go_all(&s);
}

static void test_headers_of_open_calls_may_expand_by_256_kib(void **state) {
    (void)state;
    struct nl_preauth s = strangers(8 << 20);
    struct nl_preauth_conn *x = come(&s, 101, 0);
    assert_true(nl_preauth_may_expand(x, 256 << 10));
    nl_preauth_call_begins(&s, x);
    nl_preauth_call_ends(&s, x, 1);
    assert_true(nl_preauth_may_expand(x, 256 << 10));
    assert_false(nl_preauth_may_expand(x, 1));
    go_all(&s);
}

static void test_only_an_unbroken_series_of_resets_closes(void **state) {
    (void)state;
    struct nl_preauth s = strangers(8 << 20);
    struct nl_preauth_conn *x = come(&s, 101, 0);
    for (int i = 1; i < 2000; i++) {
        nl_preauth_call_begins(&s, x);
        assert_int_equal(nl_preauth_may_flood_calls(x), i > 8);
        nl_preauth_call_ends(&s, x, 0);
        assert_false(nl_preauth_shut_for_resets(&s, x, i != 1000));
    }
    assert_true(nl_preauth_shut_for_resets(&s, x, true));
    assert_false(nl_preauth_shut_for_resets(&s, x, true));  // already closed
    go_all(&s);
}

static void test_the_address_that_takes_most_pays(void **state) {
    (void)state;
    struct nl_preauth s = strangers(10 * CONNECTION);
    nl_preauth_received(&s, come(&s, 201, 0), 3 * MANY, 0);
    for (int fd = 101; fd < 105; fd++) {
        nl_preauth_received(&s, come(&s, fd, 0), MANY, 0);
        nl_preauth_call_begins(&s, nl_preauth_at(&s, fd));
    }
    nl_preauth_received(&s, nl_preauth_at(&s, 103), 1, 0);
    assert_int_equal(next(&s, 0), 103);
    // Connection 103 has been evicted, so its bytes no longer count toward the limit.
    nl_preauth_received(&s, nl_preauth_at(&s, 103), MANY, 0);
    assert_int_equal(next(&s, 0), 101);
    assert_int_equal(next(&s, 0), 102);
    assert_int_equal(next(&s, 0), 201);
    assert_int_equal(next(&s, 0), 0);
    go_all(&s);
}

static void test_what_calls_brought_goes_with_them(void **state) {
    (void)state;
    struct nl_preauth s = strangers(5 * MANY);
    struct nl_preauth_conn *x = come(&s, 101, 0);
    size_t before = s.bytes;
    for (int i = 0; i < 100; i++) {
        nl_preauth_call_begins(&s, x);
        nl_preauth_received(&s, x, MANY, 0);
        assert_int_equal(next(&s, 0), 0);
        nl_preauth_call_ends(&s, x, 0);
        assert_int_equal(s.bytes, before);
    }
    go_all(&s);
}

// ---- a server ------------------------------------------------------------------

static int setup(void **state) {
    struct fixture *fx = *state = malloc(sizeof(struct fixture));
    fixture_open(fx);
    struct nl_rpc_server_options options = {.strangers_bytes_max = 1 << 20, .large_windows = true};
    return fixture_serve(fx, options);
}

static int dial(uint16_t port) {
    int fd = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
    struct sockaddr_in addr = {.sin_family = AF_INET, .sin_port = htons(port)};
    addr.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
    assert_int_equal(connect(fd, (struct sockaddr *)&addr, sizeof addr), 0);
    return fd;
}

static uint64_t closed(const struct fixture *fx) {
    struct nl_rpc_server_stats stats;
    nl_rpc_server_stats(fx->server, &stats);
    return stats.strangers_closed;
}

static void test_room_for_those_who_are_known(void **state) {
    struct fixture *fx = *state;
    enum { SILENT = 200 };
    int fds[SILENT];
    fixture_connect(fx, NULL);
    struct probe chat = {.fx = fx};
    fixture_start(fx, &chat, "Chat");
    WAIT_FOR(fx, fx->chats_open == 1);
    for (int i = 0; i < SILENT; i++) {
        fds[i] = dial(nl_rpc_server_port(fx->server));
        assert_int_equal(write(fds[i], "PRI", 3), 3);
    }
    // A new connection evicts those that have been idle for long enough.
    WAIT_FOR(fx, (close(dial(nl_rpc_server_port(fx->server))), closed(fx) > SILENT / 2));
    assert_int_equal(fixture_unary(fx, "hello", 10000), NL_RPC_OK);
    assert_int_equal(chat.closed, 0);
    nl_rpc_call_cancel(chat.call);
    WAIT_FOR(fx, chat.closed == 1);
    probe_close(&chat);
    for (int i = 0; i < SILENT; i++) {
        close(fds[i]);
    }
}

static void assert_first_call(struct fixture *fx, size_t size, enum nl_rpc_code code) {
    char *text = calloc(1, size);
    memset(text, 'x', size - 1);
    fixture_connect(fx, NULL);
    assert_int_equal(fixture_unary(fx, text, 10000), code);
    fixture_disconnect(fx);
    free(text);
}

// The first call on a connection may exceed the whole memory budget for unauthenticated
// connections.
static void test_large_first_call(void **state) {
    struct fixture *fx = *state;
    assert_first_call(fx, 3 << 20, NL_RPC_OK);
    fx->deny = true;
    assert_first_call(fx, 3 << 20, NL_RPC_UNAUTHENTICATED);
    assert_int_equal(closed(fx), 0);
}

static void test_known_over_ipv6(void **state) {
    struct fixture *fx = *state;
    struct nl_rpc_server_options options = {.address = "[::1]:0", .strangers_bytes_max = 1 << 20};
    fixture_stop_server(fx, 0);
    assert_int_equal(fixture_serve(fx, options), NL_OK);
    snprintf(fx->target, sizeof fx->target, "[::1]:%u", (unsigned)nl_rpc_server_port(fx->server));
    assert_first_call(fx, 3 << 20, NL_RPC_OK);
    assert_int_equal(closed(fx), 0);
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, setup, fixture_teardown)

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_silent_ones_go),
        cmocka_unit_test(test_those_that_come_stay),
        cmocka_unit_test(test_a_crowd),
        cmocka_unit_test(test_a_flood),
        cmocka_unit_test(test_others_go_first),
        cmocka_unit_test(test_those_in_a_queue_take_nothing),
        cmocka_unit_test(test_a_queue_keeps_room_for_others),
        cmocka_unit_test(test_addresses_take_turns),
        cmocka_unit_test(test_who_has_gone_or_sends_much_leaves_the_queue),
        cmocka_unit_test(test_a_backlog_is_served_newest_first),
        cmocka_unit_test(test_priority_gets_every_second_turn),
        cmocka_unit_test(test_silent_callers_come_last_and_expire),
        cmocka_unit_test(test_a_long_queue_sheds_its_oldest),
        cmocka_unit_test(test_many_addresses_share_the_budget),
        cmocka_unit_test(test_one_that_only_keeps_awake),
        cmocka_unit_test(test_idle_ones_go),
        cmocka_unit_test(test_headers_of_open_calls_may_expand_by_256_kib),
        cmocka_unit_test(test_only_an_unbroken_series_of_resets_closes),
        cmocka_unit_test(test_the_address_that_takes_most_pays),
        cmocka_unit_test(test_what_calls_brought_goes_with_them),
        TEST(test_room_for_those_who_are_known),
        TEST(test_large_first_call),
        TEST(test_known_over_ipv6),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
