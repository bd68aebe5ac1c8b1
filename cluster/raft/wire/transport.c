#include "cluster/raft/wire/transport.h"

#include <assert.h>
#include <netdb.h>
#include <netinet/in.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <utlist.h>

#include "cluster/raft/wire/handshake.h"
#include "cluster/raft/wire/nowhere.h"
#include "cluster/raft/wire/peers.h"
#include "cluster/raft/wire/place.h"
#include "cluster/raft/wire/probe.h"
#include "cluster/raft/wire/tls_pump.h"
#include "common/base/clock.h"
#include "common/base/err.h"
#include "common/base/failpoint.h"
#include "common/base/log.h"

enum {
    CONNECT_TIMEOUT_MS = 2000,
    HANDSHAKE_TIMEOUT_MS = 2000,
    HANDSHAKES_MAX = 64,
    SWEEP_MS = 100,
};

// A connection until libraft gets it:
//
//   outgoing: RESOLVING -> CONNECTING -> AWAIT_CHALLENGE -> AWAIT_READY -> DONE
//   incoming: AWAIT_HELLO -> AWAIT_PROOF -> DONE
//   any of them -> CLOSING
enum conn_state {
    RESOLVING,
    CONNECTING,
    AWAIT_CHALLENGE,
    AWAIT_READY,
    AWAIT_HELLO,
    AWAIT_PROOF,
    DONE,
    CLOSING,
};

struct conn {
    struct nl_transport *transport;
    enum conn_state state;
    // raft_malloc: libraft frees it after the hand-over. The TCP connection; with TLS, once that is
    // up, the near end of a socket pair whose far end the pump has.
    uv_stream_t *stream;
    struct nl_tls_pump *pump;  // NULL: plain, or not up
    uint8_t binding[NL_TLS_BINDING_LEN];
    char address[64];  // the peer's, for the log
    bool outgoing;
    bool to_other;  // outgoing: to the other address that the member may have
    unsigned writes_pending;
    uint64_t deadline_ms;
    struct nl_peer *peer;  // incoming: NULL until the hello names it
    struct nl_handshake hs;
    uint8_t in[NL_HS_MESSAGE_MAX];
    size_t in_len, in_need;
    uint8_t out[2][NL_HS_MESSAGE_MAX];
    uv_write_t write[2];
    unsigned writes;
    uv_connect_t connect;
    uint64_t addresses_id;            // outgoing: of the DNS result
    struct raft_uv_connect *request;  // outgoing
    int status;                       // outgoing: what the request ends with
    struct conn *prev, *next;
};

struct nl_transport {
    struct raft_uv_transport raft;
    struct nl_transport_options options;
    uv_tcp_t listener;
    uv_timer_t sweep;
    unsigned handles;  // of the two above, not yet closed
    raft_uv_accept_cb accept_cb;
    bool unaccepted;  // a connection waits for memory; libuv tells of no other before it is taken
    struct conn *conns;
    struct nl_peer *peers;
    char *own_address;  // as the others know it
    bool by_id;         // as a client in a handshake: ids are proven, not addresses
    bool closing;
    raft_uv_transport_close_cb close_cb;
    void (*abandoned)(void *user);
    void *abandoned_user;
    struct nl_log_limit log_limit;
    struct nl_tls_context *tls;  // NULL: plain
    struct nl_tls_pumps pumps;
    struct nl_probes probes;
};

static void log_refused(struct nl_transport *t, const struct conn *c, const char *why) {
    uint32_t suppressed = 0;
    if (!nl_log_allow(&t->log_limit, nl_clock_mono_ms(), 5, 10000, &suppressed)) {
        return;
    }
    nl_log(NL_LOG_WARN, "raft", "connection refused", "why", why, "peer",
           c->peer != NULL ? c->peer->member.name : "?", "address",
           c->address[0] != '\0' ? c->address : "?", "direction", c->outgoing ? "out" : "in",
           "suppressed", nl_log_u64(suppressed).s, NULL);
}

static struct nl_known *known_of(const struct conn *c) {
    return &c->peer->known;
}

// Where the member is, as this connection takes it. One that proves addresses knows of no change of
// the members, so of none that is not committed.
static const char *address_of(const struct conn *c) {
    const struct nl_raft_member *m = &c->peer->member;
    bool other = c->outgoing ? c->to_other : m->other != NULL && !c->hs.by_id;
    return other ? m->other : m->address;
}

// ---- end of a connection -----------------------------------------------------

static void maybe_closed(struct nl_transport *t) {
    if (!t->closing || t->handles > 0 || t->conns != NULL || t->pumps.list != NULL ||
        t->probes.list != NULL) {
        return;
    }
    if (t->close_cb != NULL) {
        raft_uv_transport_close_cb cb = t->close_cb;
        t->close_cb = NULL;
        cb(&t->raft);
    } else if (t->abandoned != NULL) {
        t->abandoned(t->abandoned_user);
    }
}

static void conn_free(struct conn *c) {
    DL_DELETE(c->transport->conns, c);
    nl_tls_pump_release(c->pump);
    free(c);
}

static void conn_on_closed(uv_handle_t *handle) {
    struct conn *c = handle->data;
    struct nl_transport *t = c->transport;
    struct raft_uv_connect *request = c->request;
    bool is_gone = request != NULL && c->peer == NULL && !t->closing;
    uv_stream_t *nowhere = is_gone ? nl_nowhere_new(t->options.loop) : NULL;
    int status = nowhere != NULL ? 0 : c->status;
    raft_free(c->stream);
    conn_free(c);
    if (request != NULL) {
        request->cb(request, nowhere, status);
    }
    maybe_closed(t);
}

// Ends it; the connect request gets `status` once the handle is closed.
static void conn_abort(struct conn *c, int status) {
    if (c->state == CLOSING) {
        return;
    }
    if (c->state == CONNECTING || (c->outgoing && c->peer->member.other != NULL)) {
        known_of(c)->turn++;
    }
    c->state = CLOSING;
    c->status = status;
    uv_close((uv_handle_t *)c->stream, conn_on_closed);
    if (c->pump != NULL) {
        nl_tls_pump_end(c->pump);
    }
}

static void conn_refuse(struct conn *c, const char *why) {
    log_refused(c->transport, c, why);
    conn_abort(c, RAFT_NOCONNECTION);
}

// ---- hand-over ---------------------------------------------------------------

static void remember_accepted(struct conn *c) {
    struct nl_known_socket *slot = &known_of(c)->accepted;
    uv_os_fd_t fd;
    nl_known_cut(slot);
    known_of(c)->reader = c->stream;
    nl_tls_pumps_cut(&c->transport->pumps, c->peer->member.id);
    if (uv_fileno((uv_handle_t *)c->stream, &fd) == 0) {
        *slot = nl_known_socket(fd);
    }
}

static void conn_hand_over(struct conn *c) {
    struct nl_transport *t = c->transport;
    uv_stream_t *stream = c->stream;
    struct raft_uv_connect *request = c->request;
    struct nl_peer *peer = c->peer;
    (void)NL_FAILPOINT(c->outgoing ? "start.peer_out" : "start.peer_in");
    if (c->outgoing) {
        nl_known_verified(known_of(c));
        nl_place_confirm(address_of(c), c->addresses_id);
    } else {
        remember_accepted(c);
    }
    if (c->pump != NULL) {
        nl_tls_pump_hand_over(c->pump, peer->member.id, stream, !c->outgoing);
    }
    conn_free(c);
    if (request != NULL) {
        request->cb(request, stream, 0);
    } else {
        t->accept_cb(&t->raft, peer->member.id, peer->member.address, stream);
    }
}

static void conn_on_written(uv_write_t *write, int status) {
    struct conn *c = write->data;
    c->writes_pending--;
    if (c->state == CLOSING) {
        return;
    }
    if (status != 0) {
        conn_abort(c, RAFT_NOCONNECTION);
        return;
    }
    if (c->state == DONE && c->writes_pending == 0) {
        conn_hand_over(c);
    }
}

// ---- TLS -----------------------------------------------------------------------

// Files that are replaced serve the next connection. Bad ones are told by whoever asks for the
// reload (SIGHUP); here they could be half of a replacement.
static int conn_session(struct conn *c, struct nl_tls_session **ret) {
    char ignored[256];
    char *host = c->outgoing ? nl_place_host(address_of(c)) : NULL;
    if (c->outgoing && host == NULL) {
        return NL_ENOMEM;
    }
    nl_tls_context_reload(c->transport->tls, false, ignored, sizeof ignored);
    int rv = nl_tls_session_new(c->transport->tls, host, ret);
    free(host);
    return rv;
}

// Puts TLS under a connection that is up: the handshake and libraft use the pump's near end as they
// would use the connection. False: it has been given up.
static bool conn_wrap(struct conn *c) {
    struct nl_transport *t = c->transport;
    struct nl_tls_session *session = NULL;
    if (t->tls == NULL) {
        return true;
    }
    int rv = conn_session(c, &session);
    if (rv == NL_OK) {
        rv = nl_tls_pump_new(&t->pumps, c->stream, session, c, c->address, &c->pump, &c->stream);
    }
    if (rv != NL_OK) {
        nl_tls_session_free(session);
        conn_refuse(c, nl_strerror(rv));
        return false;
    }
    c->stream->data = c;
    nl_tls_pump_start(c->pump);
    return c->state != CLOSING;
}

static void on_tls_failed(void *user, void *owner, const char *address, const char *why) {
    struct nl_transport *t = user;
    struct conn *c = owner;
    uint32_t suppressed = 0;
    if (c != NULL && c->state != CLOSING) {
        if (c->outgoing) {
            nl_known_tls_failed(known_of(c), why, nl_clock_mono_ms());
        }
        conn_refuse(c, why);
    } else if (c == NULL &&
               nl_log_allow(&t->log_limit, nl_clock_mono_ms(), 5, 10000, &suppressed)) {
        nl_log(NL_LOG_WARN, "raft", "connection lost", "why", why, "address", address, "suppressed",
               nl_log_u64(suppressed).s, NULL);
    }
}

static void on_list_empty(void *user) {
    maybe_closed(user);
}

// Ties the handshake to this TLS connection. False: it has been given up. The messages that came in
// went through TLS, so it was up; but a peer can begin a message of TLS behind them, and until that
// is whole TLS is in a handshake again.
static bool conn_bind(struct conn *c) {
    if (c->pump == NULL) {
        return true;
    }
    if (nl_tls_session_binding(nl_tls_pump_session(c->pump), c->binding) != NL_OK) {
        conn_refuse(c, "it changes its TLS keys during the handshake");
        return false;
    }
    c->hs.binding = c->binding;
    return true;
}

static bool cert_names(const struct conn *c, const char *address) {
    char *host = address != NULL ? nl_place_host(address) : NULL;
    bool ok = host != NULL && nl_tls_session_names(nl_tls_pump_session(c->pump), host);
    free(host);
    return ok;
}

// Of an incoming connection, once it has said whose it is. TLS itself has checked the CA, and the
// name of an outgoing one.
static bool cert_is_of(const struct conn *c, const struct nl_peer *peer) {
    return c->pump == NULL || cert_names(c, peer->member.address) ||
           cert_names(c, peer->member.other);
}

// ---- handshake -----------------------------------------------------------------

static void conn_expect(struct conn *c, enum conn_state state, size_t need) {
    c->state = state;
    c->in_len = 0;
    c->in_need = need;
}

static void conn_write(struct conn *c, size_t len) {
    uv_write_t *write = &c->write[c->writes];
    uv_buf_t buf = uv_buf_init((char *)c->out[c->writes], (unsigned)len);
    write->data = c;
    c->writes++;
    int rv = uv_write(write, c->stream, &buf, 1, conn_on_written);
    if (rv != 0) {
        conn_abort(c, RAFT_NOCONNECTION);
        return;
    }
    c->writes_pending++;
}

static uint8_t *conn_out(struct conn *c) {
    assert(c->writes < 2);
    return c->out[c->writes];
}

static void conn_finish(struct conn *c) {
    uv_read_stop(c->stream);
    c->state = DONE;
    if (c->writes_pending == 0) {
        conn_hand_over(c);
    }
}

static void conn_prove(struct conn *c, uint64_t client, uint64_t server) {
    const char *own = c->transport->own_address, *other = address_of(c);
    c->hs.client_id = client;
    c->hs.server_id = server;
    c->hs.client_address = c->outgoing ? own : other;
    c->hs.server_address = c->outgoing ? other : own;
}

// The start of a TLS handshake record.
static bool is_tls(const uint8_t *bytes) {
    return bytes[0] == 22 && bytes[1] == 3;
}

static void on_hello(struct conn *c) {
    struct nl_transport *t = c->transport;
    uint64_t client, server;
    int rv = nl_hs_read_hello(&c->hs, c->in, &client, &server);
    if (rv != NL_OK) {
        conn_refuse(
            c, rv == NL_EPERM ? "it belongs to another cluster"
               : is_tls(c->in)
                   ? "it uses TLS, but this node does not: configure tls-* on all nodes, or on none"
                   : "not a raft peer");
        return;
    }
    c->peer = nl_peers_find(t->peers, client);
    if (server != t->options.id || client == t->options.id || c->peer == NULL) {
        conn_refuse(c,
                    server != t->options.id ? "it expected a different node" : "unknown node id");
        return;
    }
    if (c->pump != NULL && !nl_tls_session_serves(nl_tls_pump_session(c->pump))) {
        conn_refuse(c, "its certificate is a client certificate, not a node certificate");
        return;
    }
    if (!cert_is_of(c, c->peer)) {
        conn_refuse(c, "its certificate does not name the host of its raft address");
        return;
    }
    conn_prove(c, client, server);
    if (!conn_bind(c)) {
        return;
    }
    nl_hs_make_challenge(&c->hs, conn_out(c));
    conn_expect(c, AWAIT_PROOF, NL_HS_PROOF_LEN);
    conn_write(c, NL_HS_CHALLENGE_LEN);
}

// Returns false if the connection was closed. The callback logs the reason.
static bool conn_accept_directory(struct conn *c, const uint8_t *nonce) {
    const struct nl_transport_options *o = &c->transport->options;
    if (o->accepts != NULL && !o->accepts(o->user, c->peer->member.id, nl_hs_directory(nonce))) {
        conn_abort(c, RAFT_NOCONNECTION);
    }
    return c->state != CLOSING;
}

static void on_challenge(struct conn *c) {
    if (!conn_bind(c)) {
        return;
    }
    int rv = nl_hs_answer_challenge(&c->hs, c->in, conn_out(c));
    if (rv != NL_OK) {
        conn_refuse(c,
                    "it does not know the secret, its addresses differ from ours, or it belongs to "
                    "another restore");
        return;
    }
    if (conn_accept_directory(c, c->hs.server_nonce)) {
        conn_expect(c, AWAIT_READY, NL_HS_READY_LEN);
        conn_write(c, NL_HS_PROOF_LEN);
    }
}

static void on_proof(struct conn *c) {
    if (nl_hs_check_proof(&c->hs, c->in) != NL_OK) {
        conn_refuse(c,
                    "it does not know the secret, its addresses differ from ours, or it belongs to "
                    "another restore");
        return;
    }
    if (c->transport->accept_cb == NULL) {
        conn_abort(c, RAFT_NOCONNECTION);
        return;
    }
    if (!conn_accept_directory(c, c->hs.client_nonce)) {
        return;
    }
    nl_hs_make_ready(conn_out(c));
    uv_read_stop(c->stream);
    c->state = DONE;
    conn_write(c, NL_HS_READY_LEN);
}

static void on_ready(struct conn *c) {
    if (!nl_hs_is_ready(c->in)) {
        conn_refuse(c, "not a raft peer");
        return;
    }
    conn_finish(c);
}

static void conn_step(struct conn *c) {
    switch (c->state) {
        case AWAIT_HELLO:
            on_hello(c);
            break;
        case AWAIT_PROOF:
            on_proof(c);
            break;
        case AWAIT_CHALLENGE:
            on_challenge(c);
            break;
        case AWAIT_READY:
            on_ready(c);
            break;
        case RESOLVING:
        case CONNECTING:
        case DONE:
        case CLOSING:
            break;
    }
}

// Never more than the message: the bytes behind it are libraft's.
static void conn_on_alloc(uv_handle_t *handle, size_t suggested, uv_buf_t *buf) {
    struct conn *c = handle->data;
    (void)suggested;
    *buf = uv_buf_init((char *)c->in + c->in_len, (unsigned)(c->in_need - c->in_len));
}

static void conn_on_read(uv_stream_t *stream, ssize_t n, const uv_buf_t *buf) {
    struct conn *c = stream->data;
    (void)buf;
    if (n == 0 || c->state == CLOSING) {
        return;
    }
    if (n < 0) {
        if (c->state != AWAIT_HELLO) {
            conn_refuse(c, "closed during the handshake; that node's log says why");
        } else {
            conn_abort(c, RAFT_NOCONNECTION);  // port scanners and health probes: no word
        }
        return;
    }
    c->in_len += (size_t)n;
    if (c->in_len == c->in_need) {
        conn_step(c);
    }
}

static void conn_tune(struct conn *c) {
    uv_tcp_t *tcp = (uv_tcp_t *)c->stream;
    struct sockaddr_storage addr;
    int len = sizeof addr;
    uv_os_fd_t fd;
    if (uv_tcp_getpeername(tcp, (struct sockaddr *)&addr, &len) == 0) {
        uv_ip_name((struct sockaddr *)&addr, c->address, sizeof c->address);
    }
    nl_place_tune(tcp);
    if (c->outgoing && uv_fileno((uv_handle_t *)c->stream, &fd) == 0) {
        nl_known_connected(known_of(c), fd, c->to_other);
    }
}

static void conn_start_reading(struct conn *c) {
    if (uv_read_start(c->stream, conn_on_alloc, conn_on_read) != 0) {
        conn_abort(c, RAFT_NOCONNECTION);
    }
}

static struct conn *conn_new(struct nl_transport *t, bool outgoing) {
    struct conn *c = calloc(1, sizeof *c);
    if (c == NULL) {
        return NULL;
    }
    c->stream = raft_malloc(sizeof(uv_tcp_t));
    if (c->stream == NULL || uv_tcp_init(t->options.loop, (uv_tcp_t *)c->stream) != 0) {
        raft_free(c->stream);
        free(c);
        return NULL;
    }
    c->stream->data = c;
    c->transport = t;
    c->outgoing = outgoing;
    c->hs.cluster_name = t->options.cluster_name;
    c->hs.secret = t->options.secret;
    c->hs.secret_len = t->options.secret_len;
    c->hs.directory = t->options.directory;
    DL_APPEND(t->conns, c);
    return c;
}

// ---- incoming ------------------------------------------------------------------

// Makes room by dropping the one that has been silent longest: idle connections of a stranger
// can't keep the nodes out.
static void bound_handshakes(struct nl_transport *t) {
    unsigned n = 0;
    struct conn *c, *oldest = NULL;
    DL_FOREACH (t->conns, c) {
        if (!c->outgoing && c->state != CLOSING) {
            oldest = oldest == NULL ? c : oldest;
            n++;
        }
    }
    if (n > t->options.handshakes_max) {
        conn_refuse(oldest, "too many handshakes");
    }
}

static void on_connection(uv_stream_t *listener, int status) {
    struct nl_transport *t = listener->data;
    struct conn *c = status == 0 ? conn_new(t, false) : NULL;
    t->unaccepted = status == 0 && c == NULL;
    if (c == NULL) {
        return;
    }
    c->deadline_ms = nl_clock_mono_ms() + t->options.handshake_timeout_ms;
    conn_expect(c, AWAIT_HELLO, NL_HS_HELLO_LEN);
    if (uv_accept(listener, c->stream) != 0) {
        conn_abort(c, RAFT_NOCONNECTION);
        return;
    }
    conn_tune(c);
    if (conn_wrap(c)) {
        conn_start_reading(c);
    }
    bound_handshakes(t);
}

static void transport_release(struct raft_uv_transport *raft, uv_stream_t *stream) {
    struct nl_transport *t = raft->impl;
    const struct nl_peer *peer = nl_peers_release(t->peers, stream);
    nl_tls_pumps_release(&t->pumps, stream);
    if (peer != NULL && !t->closing && t->options.on_disconnected != NULL) {
        t->options.on_disconnected(t->options.user, peer->member.id);
    }
}

static bool transport_take(struct raft_uv_transport *raft, uv_stream_t *stream,
                           const uv_buf_t bufs[], unsigned n_bufs) {
    struct nl_transport *t = raft->impl;
    return nl_tls_pumps_take(&t->pumps, stream, bufs, n_bufs);
}

static int transport_listen(struct raft_uv_transport *raft, raft_uv_accept_cb cb) {
    struct nl_transport *t = raft->impl;
    t->accept_cb = cb;
    return 0;
}

// ---- outgoing ------------------------------------------------------------------

static void conn_on_connected(uv_connect_t *req, int status) {
    struct conn *c = req->data;
    if (c->state == CLOSING) {
        return;
    }
    if (status != 0) {
        conn_abort(c, RAFT_NOCONNECTION);
        return;
    }
    conn_tune(c);
    c->deadline_ms = nl_clock_mono_ms() + c->transport->options.handshake_timeout_ms;
    if (!conn_wrap(c)) {
        return;
    }
    nl_hs_make_hello(&c->hs, conn_out(c));
    conn_expect(c, AWAIT_CHALLENGE, NL_HS_CHALLENGE_LEN);
    conn_write(c, NL_HS_HELLO_LEN);
    if (c->state != CLOSING) {
        conn_start_reading(c);
    }
}

static void conn_connect(struct conn *c, const struct sockaddr *addr) {
    c->state = CONNECTING;
    c->connect.data = c;
    if (uv_tcp_connect(&c->connect, (uv_tcp_t *)c->stream, addr, conn_on_connected) != 0) {
        conn_abort(c, RAFT_NOCONNECTION);
    }
}

static void on_sweep(uv_timer_t *timer);

// The lookup has its own deadline. The connect timeout starts when the address is known.
static void conn_resolve(struct conn *c) {
    struct nl_transport *t = c->transport;
    struct nl_dns_result found;
    enum nl_dns_status status = nl_place_poll(address_of(c), &found);
    if (status == NL_DNS_FAILED) {
        conn_refuse(c, found.error);
    } else if (status == NL_DNS_FOUND) {
        unsigned places = c->peer->member.other != NULL ? 2 : 1;
        c->addresses_id = found.id;
        c->deadline_ms = nl_clock_mono_ms() + t->options.connect_timeout_ms;
        conn_connect(c, found.list[known_of(c)->turn / places % found.count].ai_addr);
    } else if (found.poll_ms < uv_timer_get_due_in(&t->sweep)) {
        uv_timer_start(&t->sweep, on_sweep, found.poll_ms, SWEEP_MS);
    }
}

// libraft's own idea of the address is not used: the member list decides.
static int transport_connect(struct raft_uv_transport *raft, struct raft_uv_connect *req,
                             raft_id id, const char *address, raft_uv_connect_cb cb) {
    struct nl_transport *t = raft->impl;
    struct nl_peer *peer = nl_peers_find(t->peers, id);
    (void)address;
    struct conn *c = conn_new(t, true);
    if (c == NULL) {
        return RAFT_NOMEM;
    }
    req->cb = cb;
    c->request = req;
    if (peer == NULL) {  // no member: see nowhere.h
        c->state = CLOSING;
        c->status = RAFT_NOCONNECTION;
        uv_close((uv_handle_t *)c->stream, conn_on_closed);
        return 0;
    }
    c->peer = peer;
    c->to_other = peer->member.other != NULL && peer->known.turn % 2 != 0;
    c->hs.by_id = t->by_id;
    conn_prove(c, t->options.id, id);
    c->state = RESOLVING;  // without a deadline, so every sweep polls the lookup
    conn_resolve(c);
    return 0;
}

// ---- life ----------------------------------------------------------------------

static void on_sweep(uv_timer_t *timer) {
    struct nl_transport *t = timer->data;
    uint64_t now = nl_clock_mono_ms();
    struct conn *c, *next;
    nl_tls_pumps_sweep(&t->pumps, now);
    nl_probes_sweep(&t->probes, now);
    for (struct nl_peer *p = t->peers; p != NULL; p = p->next) {
        nl_known_look(&p->known, now);
    }
    if (t->unaccepted) {
        on_connection((uv_stream_t *)&t->listener, 0);
    }
    DL_FOREACH_SAFE (t->conns, c, next) {
        if (c->state == CLOSING || now < c->deadline_ms) {
            continue;
        }
        if (c->state == RESOLVING) {
            conn_resolve(c);
        } else if (c->state == CONNECTING) {
            conn_abort(c, RAFT_NOCONNECTION);
        } else {
            conn_refuse(c, "the handshake took too long");
        }
    }
}

static int transport_init(struct raft_uv_transport *raft, raft_id id, const char *address) {
    (void)raft;
    (void)id;
    (void)address;
    return 0;
}

static void on_handle_closed(uv_handle_t *handle) {
    struct nl_transport *t = handle->data;
    t->handles--;
    maybe_closed(t);
}

static void close_all(struct nl_transport *t) {
    struct conn *c, *next;
    assert(!t->closing);
    t->closing = true;
    DL_FOREACH_SAFE (t->conns, c, next) {
        conn_abort(c, RAFT_CANCELED);
    }
    nl_tls_pumps_abort(&t->pumps);
    nl_probes_abort(&t->probes);
    uv_close((uv_handle_t *)&t->listener, on_handle_closed);
    uv_close((uv_handle_t *)&t->sweep, on_handle_closed);
}

static void transport_close(struct raft_uv_transport *raft, raft_uv_transport_close_cb cb) {
    struct nl_transport *t = raft->impl;
    t->close_cb = cb;
    close_all(t);
}

void nl_transport_abandon(struct nl_transport *t, void (*done)(void *user), void *user) {
    t->abandoned = done;
    t->abandoned_user = user;
    close_all(t);
}

void nl_transport_free(struct nl_transport *t) {
    if (t == NULL) {
        return;
    }
    assert(t->handles == 0 && t->conns == NULL && t->pumps.list == NULL);
    nl_tls_context_free(t->tls);
    nl_peers_free(&t->peers);
    free(t->own_address);
    free(t);
}

struct raft_uv_transport *nl_transport_raft(struct nl_transport *t) {
    return &t->raft;
}

static int open_tls(struct nl_transport *t, char *error_text, size_t error_size) {
    const struct nl_raft_tls *tls = t->options.tls;
    if (tls == NULL) {
        return NL_OK;
    }
    char *host = nl_place_host(t->own_address);
    int rv = nl_tls_context_new(tls->ca_file, tls->cert_file, tls->key_file, host, &t->tls,
                                error_text, error_size);
    free(host);
    return rv;
}

// Handshakes hold the address, and libraft has the connections that are up: it connects anew when
// they end.
static void on_peer_changed(void *user, struct nl_peer *peer, bool moved) {
    struct nl_transport *t = user;
    struct conn *c, *next;
    DL_FOREACH_SAFE (t->conns, c, next) {
        // A handshake that proves addresses has borrowed the texts.
        if (c->peer == peer && (moved || c->to_other || !c->hs.by_id)) {
            conn_abort(c, RAFT_NOCONNECTION);
        }
    }
    nl_known_changed(&peer->known, moved);
    if (moved) {
        nl_tls_pumps_cut(&t->pumps, peer->member.id);
    }
}

int nl_transport_set_members(struct nl_transport *t, const struct nl_raft_member *members, size_t n,
                             bool by_id) {
    t->by_id = by_id;
    return nl_peers_set(&t->peers, members, n, on_peer_changed, t);
}

uint32_t nl_transport_behind_ms(const struct nl_transport *t, uint64_t id) {
    struct nl_peer *peer = nl_peers_find(t->peers, id);
    return peer != NULL ? peer->known.path.behind_ms : 0;
}

bool nl_transport_host_acknowledges(const struct nl_transport *t, uint64_t id) {
    const struct nl_peer *peer = nl_peers_find(t->peers, id);
    return peer != NULL && nl_known_acknowledges(&peer->known);
}

const char *nl_transport_tls_error(const struct nl_transport *t, uint64_t id) {
    const struct nl_peer *peer = nl_peers_find(t->peers, id);
    return peer != NULL ? nl_known_tls_error(&peer->known, nl_clock_mono_ms()) : "";
}

static void on_probe_refused(void *user, uint64_t id) {
    const struct nl_transport *t = user;
    t->options.on_refused(t->options.user, id);
}

void nl_transport_probe(struct nl_transport *t, uint64_t id) {
    const struct nl_peer *peer = nl_peers_find(t->peers, id);
    if (peer != NULL && !t->closing && peer->known.reached.ss_family != AF_UNSPEC) {
        nl_probes_start(&t->probes, id, &peer->known.reached);
    }
}

int nl_transport_reload_tls(struct nl_transport *t, char *error_text, size_t error_size) {
    return t->tls != NULL ? nl_tls_context_reload(t->tls, true, error_text, error_size) : NL_OK;
}

static void free_abandoned(void *user) {
    nl_transport_free(user);
}

static uint32_t or_default(uint32_t value, uint32_t fallback) {
    return value != 0 ? value : fallback;
}

static int take_members(struct nl_transport *t, const struct nl_transport_options *options) {
    int rv = nl_transport_set_members(t, options->members, options->n_members, options->by_id);
    const struct nl_peer *self = nl_peers_find(t->peers, options->id);
    assert(rv != NL_OK || self != NULL);
    t->own_address = rv == NL_OK ? strdup(self->member.address) : NULL;
    return t->own_address != NULL ? NL_OK : NL_ENOMEM;
}

int nl_transport_new(const struct nl_transport_options *options, struct nl_transport **ret,
                     char *error_text, size_t error_size) {
    struct nl_transport *t = calloc(1, sizeof *t);
    if (t == NULL || take_members(t, options) != NL_OK) {
        if (t != NULL) {
            nl_peers_free(&t->peers);
        }
        free(t);
        snprintf(error_text, error_size, "no memory");
        return NL_ENOMEM;
    }
    t->options = *options;
    t->options.connect_timeout_ms = or_default(options->connect_timeout_ms, CONNECT_TIMEOUT_MS);
    t->options.handshake_timeout_ms =
        or_default(options->handshake_timeout_ms, HANDSHAKE_TIMEOUT_MS);
    t->options.handshakes_max = or_default(options->handshakes_max, HANDSHAKES_MAX);
    t->raft.version = 2;
    t->raft.impl = t;
    t->raft.init = transport_init;
    t->raft.listen = transport_listen;
    t->raft.release = transport_release;
    t->raft.take = transport_take;
    t->raft.connect = transport_connect;
    t->raft.close = transport_close;
    uv_tcp_init(options->loop, &t->listener);
    uv_timer_init(options->loop, &t->sweep);
    t->listener.data = t->sweep.data = t;
    t->handles = 2;
    uv_timer_start(&t->sweep, on_sweep, SWEEP_MS, SWEEP_MS);
    t->pumps = (struct nl_tls_pumps){
        .loop = options->loop, .on_failed = on_tls_failed, .on_empty = on_list_empty, .user = t};
    t->probes = (struct nl_probes){.loop = options->loop,
                                   .on_refused = on_probe_refused,
                                   .on_empty = on_list_empty,
                                   .user = t};
    int rv = open_tls(t, error_text, error_size);
    t->options.tls = NULL;
    if (rv == NL_OK) {
        rv = nl_place_listen(t->options.listen_address, &t->listener, on_connection, error_text,
                             error_size);
    }
    if (rv == NL_OK && NL_FAILPOINT("start.raft_listen")) {
        snprintf(error_text, error_size, "fail point");
        rv = NL_EBUSY;
    }
    if (rv != NL_OK) {
        nl_transport_abandon(t, free_abandoned, t);
        return rv;
    }
    *ret = t;
    return NL_OK;
}
