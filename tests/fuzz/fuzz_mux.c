// Fuzzes both ends of a tunnel with frames that arrive in pieces of any size. The first input byte
// chooses the role, and the second the size of the pieces. Every socket must be closed at the end.
#include <assert.h>
#include <errno.h>
#include <poll.h>
#include <sys/param.h>
#include <sys/socket.h>
#include <unistd.h>

#include "common/forward/mux.h"

enum { SOCKETS_MAX = 8 };

struct rig {
    struct nl_mux *mux;
    int peers[SOCKETS_MAX];
    size_t n;
};

// Returns a socket whose peer has already sent one byte. Every second peer has also shut down its
// sending side.
static int new_socket(struct rig *r) {
    int fds[2];
    if (r->n == SOCKETS_MAX || socketpair(AF_UNIX, SOCK_STREAM, 0, fds) != 0) {
        return -1;
    }
    send(fds[1], "x", 1, 0);
    if (r->n % 2 == 0) {
        shutdown(fds[1], SHUT_WR);
    }
    r->peers[r->n++] = fds[1];
    return fds[0];
}

static void on_send(void *user, const uint8_t *data, size_t len) {
    (void)user;
    assert((data == NULL) == (len == 0));
}

static void on_open(void *user, uint16_t id) {
    struct rig *r = user;
    if (id % 4 != 3) {  // every fourth connection never finishes connecting
        nl_mux_connected(r->mux, id, new_socket(r), EMFILE);
    }
}

static void on_failed(void *user, int error) {
    (void)user;
    assert(error >= 0 && error <= NL_MUX_UNKNOWN_HOST);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size) {
    static const struct nl_mux_events events = {on_send, on_open, on_failed};
    struct rig r = {0};
    if (size < 2) {
        return 0;
    }
    enum nl_mux_role role = data[0] % 3;
    size_t piece = data[1] + 1u;
    bool ok = true;
    r.mux = nl_mux_new(uv_default_loop(), role, &events, &r);
    for (size_t at = 2; ok && at < size; at += piece) {
        int fd = role != NL_MUX_AGENT && nl_mux_capacity(r.mux) > 0 ? new_socket(&r) : -1;
        if (fd >= 0) {
            nl_mux_add(r.mux, fd);
        }
        uv_run(uv_default_loop(), UV_RUN_NOWAIT);
        nl_mux_flush(r.mux);
        ok = nl_mux_receive(r.mux, data + at, MIN(piece, size - at));
        assert(nl_mux_count(r.mux) <= nl_mux_capacity(r.mux));
    }
    nl_mux_free(r.mux);
    uv_run(uv_default_loop(), UV_RUN_DEFAULT);
    for (size_t i = 0; i < r.n; i++) {
        int hung_up = poll(&(struct pollfd){.fd = r.peers[i]}, 1, 0);
        assert(hung_up == 1);
        close(r.peers[i]);
    }
    return 0;
}
