// Limits connections that have not yet sent an authorized request. Each can hold memory for a
// request, an unread reply and TLS. A shared budget (common/net/preauth.h) leaves room for others.
#include <linux/sockios.h>
#include <sys/ioctl.h>
#include <sys/socket.h>
#include <utlist.h>

#include "common/base/clock.h"
#include "common/http/internal.h"

enum {
    BYTES_MAX = 8 * 1024 * 1024,
    CONNECTION_BYTES = 4 * 1024,  // in addition to the headers
    TLS_BYTES = 40 * 1024,
    PLACES = 2,  // silent clients may hold 1/PLACES of the connections
    // Unauthenticated requests handled per loop iteration.
    TURN_REQUESTS = 8,
};

// Whether input is waiting for this server to read it. Input that follows a request whose response
// the client has not read does not count.
static bool has_unread_input(const struct nl_preauth_conn *x) {
    int bytes = 0;
    return x->calls == 0 && ioctl(x->fd, FIONREAD, &bytes) == 0 && bytes > 0;
}

void nl_http_strangers_init(struct nl_http_server *server) {
    const struct nl_http_options *o = &server->options;
    size_t bytes = CONNECTION_BYTES + o->header_bytes_max + (server->tls != NULL ? TLS_BYTES : 0);
    size_t share = (size_t)BYTES_MAX * PLACES / o->connections_max;
    server->strangers = (struct nl_preauth){.bytes_max = BYTES_MAX,
                                            .connection_bytes = share > bytes ? share : bytes,
                                            .is_unread = has_unread_input};
}

// Resets the connection, which discards unsent data.
static void reset_connection(struct nl_http_conn *conn) {
    const struct linger at_once = {.l_onoff = 1};
    setsockopt(conn->fd, SOL_SOCKET, SO_LINGER, &at_once, sizeof at_once);
    nl_http_conn_shut(conn);
}

static void close_excess_connections(struct nl_http_server *server) {
    struct nl_preauth_report report = {.closed = 0};
    struct nl_preauth_conn *x;
    while ((x = nl_preauth_shut(&server->strangers, nl_clock_mono_ms())) != NULL) {
        reset_connection(NL_HTTP_CONTAINER(x, struct nl_http_conn, stranger));
        server->stats.strangers_closed++;
        nl_preauth_note(&server->strangers, x, &report);
    }
    nl_preauth_tell(&report, "http");
}

// Decides whether to accept a connection, before anything is allocated for it. A flood must be
// rejected as fast as it arrives, or other clients wait behind it in the kernel's queue.
enum MHD_Result nl_http_stranger_may_come(void *server, const struct sockaddr *address,
                                          socklen_t len) {
    struct nl_http_server *to = server;
    struct nl_preauth_peer peer;
    (void)len;
    if (to->options.authorize == NULL || !nl_preauth_peer_of(address, &peer) ||
        !nl_preauth_flood(&to->strangers, &peer, nl_clock_mono_ms())) {
        return MHD_YES;
    }
    struct nl_preauth_report report = {.closed = 0};
    to->stats.strangers_closed++;
    nl_preauth_note(&to->strangers, &(struct nl_preauth_conn){.peer = peer}, &report);
    nl_preauth_tell(&report, "http");
    return MHD_NO;
}

// Starts to count a new, unauthenticated connection. A server without authorization skips this,
// because it has no authorized clients to reserve memory for.
void nl_http_stranger_came(struct nl_http_conn *conn, const struct sockaddr *address) {
    struct nl_http_server *server = conn->server;
    struct nl_preauth_peer peer;
    if (server->options.authorize != NULL && address != NULL &&
        nl_preauth_peer_of(address, &peer)) {
        conn->is_stranger = nl_preauth_add(&server->strangers, &conn->stranger, conn->fd, &peer,
                                           nl_clock_mono_ms());
        close_excess_connections(server);
    }
}

void nl_http_stranger_asks(struct nl_http_conn *conn) {
    if (conn->is_stranger) {
        nl_preauth_call_begins(&conn->server->strangers, &conn->stranger);
        close_excess_connections(conn->server);
    }
}

void nl_http_stranger_holds(struct nl_http_conn *conn, size_t bytes) {
    if (conn->is_stranger) {
        nl_preauth_received(&conn->server->strangers, &conn->stranger, bytes, nl_clock_mono_ms());
        close_excess_connections(conn->server);
    }
}

// Counts the unread part of the response, which the kernel buffers.
void nl_http_stranger_answered(struct nl_http_conn *conn) {
    int unread = 0;
    if (conn->is_stranger) {
        nl_preauth_call_ends(&conn->server->strangers, &conn->stranger, nl_clock_mono_ms());
        if (ioctl(conn->fd, SIOCOUTQ, &unread) == 0 && unread > 0) {
            nl_http_stranger_holds(conn, (size_t)unread);
        }
    }
}

void nl_http_stranger_known(struct nl_http_conn *conn) {
    if (conn->is_stranger) {
        conn->is_stranger = false;
        nl_preauth_remove(&conn->server->strangers, &conn->stranger);
    }
}

// ---- limit per loop iteration ------------------------------------------------

void nl_http_strangers_turn(struct nl_http_server *server) {
    server->turn_requests = 0;
    for (unsigned i = 0; i < TURN_REQUESTS && server->queued != NULL; i++) {
        struct nl_http_request *request = server->queued;
        nl_http_stranger_unqueue(request);
        request->had_turn = true;
        nl_http_wake(request);
    }
}

bool nl_http_stranger_waits(struct nl_http_request *request) {
    struct nl_http_server *server = request->server;
    if (!request->conn->is_stranger || request->had_turn) {
        return false;
    }
    if (server->queued == NULL && server->turn_requests < TURN_REQUESTS) {
        server->turn_requests++;
        return false;
    }
    request->is_queued = true;
    DL_APPEND2(server->queued, request, turn_prev, turn_next);
    nl_http_suspend(request);
    nl_http_kick(server);
    return true;
}

void nl_http_stranger_unqueue(struct nl_http_request *request) {
    if (request->is_queued) {
        request->is_queued = false;
        DL_DELETE2(request->server->queued, request, turn_prev, turn_next);
    }
}
