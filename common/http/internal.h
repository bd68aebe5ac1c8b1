// What the files of common/http share.
#ifndef NODELINK_COMMON_HTTP_INTERNAL_H
#define NODELINK_COMMON_HTTP_INTERNAL_H

#include <microhttpd.h>

#include "common/base/buf.h"
#include "common/http/http.h"
#include "common/net/preauth.h"

#define NL_HTTP_CONTAINER(ptr, type, member) \
    ((type *)(void *)((char *)(ptr)-offsetof(type, member)))

// ---- target.c: what is asked for (pure; fed from outside) --------------------

enum { NL_HTTP_PARAMS_MAX = 4, NL_HTTP_QUERY_MAX = 64 };

struct nl_http_pair {
    char *key, *value;  // owned
    bool bare;          // a query parameter without "="
};

// %XX decoded in place. false: malformed, a NUL, or not UTF-8.
bool nl_http_decode(char *text);

struct nl_http_match {
    const struct nl_http_route *route;  // NULL: none
    bool path_known;                    // a route has this path, with another method
    char allow[64];                     // those methods: "GET, HEAD, OPTIONS"
    char *params[NL_HTTP_PARAMS_MAX];   // owned
};
// `target` as received, without the query. NL_EINVAL: malformed; NL_ENOMEM. `ret` is zeroed by the
// caller and closed in every case.
int nl_http_match(const struct nl_http_route *routes, const char *method, const char *target,
                  struct nl_http_match *ret);
void nl_http_match_close(struct nl_http_match *match);

// ---- server ----------------------------------------------------------------

struct nl_http_tls_state;

// A connection; MHD's socket context. In the server's list while MHD has it.
struct nl_http_conn {
    struct nl_http_server *server;
    struct MHD_Connection *connection;
    int fd;
    uint64_t deadline_ms;  // monotonic; 0: none. Past it the socket is shut down
    bool unframed;         // a stream is on its way that only the connection's end ends
    char peer[64];
    bool is_stranger;  // no request of it was authorized
    struct nl_preauth_conn stranger;
    bool handshake_runs;  // it is in server->handshakes
    struct nl_http_conn *handshake_prev, *handshake_next;
    struct nl_http_conn *prev, *next;
};

struct nl_http_server {
    uv_loop_t *loop;
    struct MHD_Daemon *daemon;
    struct nl_http_options options;  // defaults filled in
    struct nl_http_tls_state *tls;   // NULL: plain
    char *allow_origin;              // owned copy; or NULL
    uint16_t port;
    int epoll;         // has MHD's epoll descriptor, and the sockets of suspended handshakes
    uv_poll_t poll;    // of `epoll`
    uv_idle_t idle;    // MHD has more to do
    uv_timer_t sweep;  // deadlines
    uv_timer_t flush;  // streams that gather
    struct nl_http_conn *conns;
    struct nl_http_conn *handshakes;  // that libmicrohttpd continues in its current run
    struct nl_preauth strangers;
    unsigned turn_requests;            // of strangers, handled in this turn
    struct nl_http_request *queued;    // those that wait for one
    struct nl_http_request *open;      // requests of living connections
    struct nl_http_request *flushing;  // streams with something to send at the next flush
    struct nl_http_stats stats;
    uint32_t lasting;  // requests of NL_HTTP_LASTING routes
    bool kicked;       // the timer is set
    bool stopping;
    uint64_t stop_at_ms;
    unsigned handles;  // of uv, not closed yet
    void (*done)(void *user);
    void *user;
};

// Runs libmicrohttpd in the next turn: its descriptor doesn't tell of what was resumed.
void nl_http_kick(struct nl_http_server *server);
// Deadline of the connection from now; 0: none.
void nl_http_conn_deadline(struct nl_http_conn *conn, uint32_t ms);
void nl_http_conn_shut(struct nl_http_conn *conn);
int nl_http_socket(struct MHD_Connection *connection);  // -1: there is none

// ---- handshake.c: TLS handshakes that wait for their client --------------------

enum { NL_HTTP_TLS_EVENTS_MAX = 8 };  // each may be a handshake, and take half a millisecond

void nl_http_handshake_begin(struct nl_http_conn *conn);
void nl_http_handshake_forget(struct nl_http_conn *conn);
void nl_http_handshakes_suspend(struct nl_http_server *server);  // after each MHD_run
void nl_http_handshakes_resume(struct nl_http_server *server);   // MHD_run must follow

// ---- preauth.c: connections without a credential -----------------------------

void nl_http_strangers_init(struct nl_http_server *server);  // options and TLS are there
// An MHD_AcceptPolicyCallback.
enum MHD_Result nl_http_stranger_may_come(void *server, const struct sockaddr *address,
                                          socklen_t len);
void nl_http_stranger_came(struct nl_http_conn *conn, const struct sockaddr *address);
void nl_http_stranger_asks(struct nl_http_conn *conn);  // a request's headers are there
// So much more is kept for its request, body or reply.
void nl_http_stranger_holds(struct nl_http_conn *conn, size_t bytes);
void nl_http_stranger_answered(struct nl_http_conn *conn);
void nl_http_stranger_known(struct nl_http_conn *conn);  // or gone
// Requests of strangers have turns, so that many of them leave time for others. A turn begins:
void nl_http_strangers_turn(struct nl_http_server *server);
// True: the request is suspended, and MHD will ask again.
bool nl_http_stranger_waits(struct nl_http_request *request);
void nl_http_stranger_unqueue(struct nl_http_request *request);

// ---- request.c -------------------------------------------------------------

// READING -> HANDLING -> ANSWERED -> SENDING -> over. ANSWERED: there is a response, which MHD gets
// when it next asks. Suspended in HANDLING while nobody has answered, and as a stream while there
// is nothing to send. With a body of any length HANDLING comes before READING, too, and it is
// suspended in READING while nobody takes the next piece. So it does for one that is unjudged.
enum nl_http_phase { NL_HTTP_READING, NL_HTTP_HANDLING, NL_HTTP_ANSWERED, NL_HTTP_SENDING };

struct nl_http_request {
    struct nl_http_server *server;      // valid while `connection` is
    struct MHD_Connection *connection;  // NULL: gone
    struct nl_http_conn *conn;          // valid while `connection` is
    unsigned refs;
    enum nl_http_phase phase;
    bool suspended, too_big, calling;  // calling: inside the handler or authorize
    bool lasting;                      // counted in server->lasting
    bool any_body;                     // of its route's flags
    bool undecided;  // suspended in MHD's first call, which comes again: the body is not wanted yet
    bool unjudged;   // so too: `authorize` has not decided yet
    bool gone;       // its client is, and MHD is to close it
    bool unframed;   // a stream would end with the connection
    bool told;       // the answer was sent before the body had come
    bool is_queued, had_turn;  // see nl_http_strangers_turn
    struct nl_http_request *turn_prev, *turn_next;
    char method[16];
    char peer[64];
    const char *prefix;  // the server's path_prefix if the path starts with it; or NULL
    const struct nl_http_route *route;
    struct nl_http_match match;
    struct nl_http_pair query[NL_HTTP_QUERY_MAX];
    size_t n_query;
    bool query_bad;
    struct nl_buf body;
    uint64_t body_bytes;  // seen, also of what was dropped
    uint64_t body_due;    // ANY_BODY: so many are to be there by the deadline
    uint64_t dropped;     // of it, after the answer
    struct nl_http_body_events body_events;
    void *body_user;
    void (*on_gone)(struct nl_http_request *request, void *user);  // or NULL
    void *gone_user;
    char *refusal;  // JSON of an answer that may have to go before the body has come; owned
    struct nl_http_pair headers[8];  // of the reply
    size_t n_headers;
    struct MHD_Response *response;
    unsigned status;
    unsigned put_off;  // the status that nl_http_put_off kept from the client; 0: none
    struct nl_http_request *prev, *next;  // server->open
    // stream
    bool is_stream, ended, broken, full, in_flush;
    uint32_t flush_ms;
    uint64_t resumed_ms;
    struct nl_buf queue;
    size_t sent;  // of the queue's data
    struct nl_http_stream_events events;
    void *user;
    struct nl_http_request *flush_prev, *flush_next;
};

// MHD's callbacks; cls is the server.
enum MHD_Result nl_http_on_access(void *cls, struct MHD_Connection *connection, const char *url,
                                  const char *method, const char *version, const char *upload,
                                  size_t *upload_size, void **con_cls);
void nl_http_on_completed(void *cls, struct MHD_Connection *connection, void **con_cls,
                          enum MHD_RequestTerminationCode code);
void nl_http_wake(struct nl_http_request *request);          // resumes if suspended
void nl_http_call_handler(struct nl_http_request *request);  // unless `validate` refuses
void nl_http_suspend(struct nl_http_request *request);
enum MHD_Result nl_http_queue_answer(struct nl_http_request *request);
// Takes the response as the request's answer.
void nl_http_answer(struct nl_http_request *request, unsigned status,
                    struct MHD_Response *response);

// stream.c
void nl_http_stream_closed(struct nl_http_request *request);
void nl_http_on_flush(uv_timer_t *timer);

// body.c: bodies of any length
enum MHD_Result nl_http_body_open(struct nl_http_request *request);   // the headers are there
enum MHD_Result nl_http_body_again(struct nl_http_request *request);  // undecided, and woken
enum MHD_Result nl_http_body_piece(struct nl_http_request *request, const char *data, size_t *size);

// errors.c: the JSON of an error; owned. NULL: no memory.
char *nl_http_error_json(const char *code, const char *message, const char *hint);
// Sends an answer beside MHD, which has no other way where it is.
void nl_http_send_at_once(struct MHD_Connection *connection, unsigned status, const char *json);
// Whether it was an EventSource and the error passes: it was answered so that it comes back.
bool nl_http_put_off(struct nl_http_request *request, unsigned status, const char *message);
// Sends MHD the response as it is; everything else goes through our MHD_queue_response.
enum MHD_Result nl_http_queue_response(struct MHD_Connection *connection, unsigned status,
                                       struct MHD_Response *response);

// tls.c
int nl_http_tls_open(const struct nl_http_tls *tls, struct nl_http_tls_state **ret,
                     char *error_text, size_t error_size);
void nl_http_tls_close(struct nl_http_tls_state *tls);               // NULL is allowed
const char *nl_http_tls_trust(const struct nl_http_tls_state *tls);  // PEM or NULL
void *nl_http_tls_callback(void);                                    // for MHD's option
// As much as goes at once. false: the connection has no TLS.
bool nl_http_tls_send(struct MHD_Connection *connection, const char *data, size_t len);
// Whether the client of this connection has the certificate it needs.
bool nl_http_tls_client_ok(const struct nl_http_tls_state *tls, struct MHD_Connection *connection);

#endif
