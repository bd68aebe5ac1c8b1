// Tests how the client's end of a tunnel returns and reuses the credit of idle connections. The
// test plays the agent.
#include <endian.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>
#include <sys/socket.h>
#include <unistd.h>

#include <cmocka.h>

#include "common/forward/mux.h"

enum { READY = 1, DATA = 3, CREDIT = 4, RETURN = 7 };
enum { CONNECTIONS = 18, FIRST = 64 << 10, MIB = 1 << 20, PIECE = 32 << 10 };

struct rig {
    uv_loop_t loop;
    struct nl_mux *mux;
    int peers[CONNECTIONS];
    size_t credit[CONNECTIONS];  // the agent's
    size_t returned;             // by the client
};

// The client sends no data here, so all frames have eight bytes.
static void on_send(void *user, const uint8_t *data, size_t len) {
    struct rig *r = user;
    for (size_t at = 0; at < len; at += 8) {
        uint64_t frame;
        memcpy(&frame, data + at, sizeof frame);
        frame = be64toh(frame);
        r->credit[(uint16_t)(frame >> 32)] += frame >> 48 == CREDIT ? (uint32_t)frame : 0;
        r->returned += frame >> 48 == RETURN ? (uint32_t)frame : 0;
    }
    if (r->returned > 0) {
        uv_stop(&r->loop);
    }
}

static bool put(struct rig *r, uint64_t type, uint64_t id, uint64_t value) {
    uint64_t frame = htobe64(type << 48 | id << 32 | value);
    return nl_mux_receive(r->mux, (const uint8_t *)&frame, sizeof frame);
}

static void open_rig(struct rig *r) {
    static const struct nl_mux_events events = {.send = on_send};
    *r = (struct rig){0};
    assert_int_equal(uv_loop_init(&r->loop), 0);
    r->mux = nl_mux_new(&r->loop, NL_MUX_CLIENT, &events, r);
    assert_true(put(r, READY, 1, CONNECTIONS));
    for (size_t i = 0; i < CONNECTIONS; i++) {
        int fds[2];
        assert_int_equal(socketpair(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK, 0, fds), 0);
        nl_mux_add(r->mux, fds[0]);
        r->peers[i] = fds[1];
        r->credit[i] = FIRST;
    }
}

static void close_rig(struct rig *r) {
    nl_mux_free(r->mux);
    uv_run(&r->loop, UV_RUN_DEFAULT);
    assert_int_equal(uv_loop_close(&r->loop), 0);
    for (size_t i = 0; i < CONNECTIONS; i++) {
        close(r->peers[i]);
    }
}

// Sends 5 MiB, and returns the most credit that the connection had. The loop does not run, so its
// clock stands still and the connection counts as fast.
static size_t download(struct rig *r, size_t id) {
    static uint8_t data[PIECE];
    size_t most = 0;
    for (size_t sent = 0; sent < 5 * MIB; sent += PIECE) {
        assert_true(r->credit[id] >= PIECE);
        r->credit[id] -= PIECE;
        assert_true(put(r, DATA, id, PIECE) && nl_mux_receive(r->mux, data, PIECE));
        assert_int_equal(read(r->peers[id], data, PIECE), PIECE);
        nl_mux_flush(r->mux);
        most = MAX(most, r->credit[id]);
    }
    return most;
}

static void returned_credit_goes_to_a_busy_connection(void **state) {
    struct rig r;
    (void)state;
    open_rig(&r);
    for (size_t id = 0; id < CONNECTIONS - 1; id++) {
        download(&r, id);
    }
    assert_int_equal(download(&r, CONNECTIONS - 1), FIRST);
    assert_true(put(&r, RETURN, 0, r.credit[0] - FIRST));
    r.credit[0] = FIRST;
    assert_int_equal(download(&r, CONNECTIONS - 1), 4 * MIB);
    assert_int_equal(download(&r, 0), FIRST);
    assert_false(put(&r, RETURN, 0, 1));
    close_rig(&r);
}

static void an_idle_connection_returns_its_credit(void **state) {
    struct rig r;
    (void)state;
    open_rig(&r);
    assert_true(put(&r, CREDIT, 3, MIB));
    uv_run(&r.loop, UV_RUN_DEFAULT);  // until on_send stops it
    assert_int_equal(r.returned, MIB);
    close_rig(&r);
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(returned_credit_goes_to_a_busy_connection),
        cmocka_unit_test(an_idle_connection_returns_its_credit),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
