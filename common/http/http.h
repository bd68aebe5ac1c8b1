// HTTP/1.1 served by libmicrohttpd on a libuv loop. Nothing outside this folder includes
// microhttpd.h.
//
// Threads: everything on the loop thread; no threads of its own. Memory: texts of a request live
// as long as the request. Limits: connections, header and body bytes, time for a request to arrive
// and for a reply to leave, bytes queued on a stream.
#ifndef NODELINK_COMMON_HTTP_HTTP_H
#define NODELINK_COMMON_HTTP_HTTP_H

#include <stddef.h>
#include <stdint.h>
#include <sys/types.h>
#include <uv.h>

struct nl_http_server;
struct nl_http_request;  // one request and its reply

// ---- server ----------------------------------------------------------------

enum nl_http_flag {
    NL_HTTP_PUBLIC = 1,       // not given to `authorize`
    NL_HTTP_QUERY_TOKEN = 2,  // for the owner of the table: see nl_http_request_flags
    NL_HTTP_LASTING = 4,      // may take long: one in 16 connections is kept free of these
    NL_HTTP_EVENTS = 8,       // server-sent events: see nl_http_fail
    NL_HTTP_ANY_BODY = 16,    // of any length, in pieces: see nl_http_body_begin
};

struct nl_http_route {
    const char *method;  // "GET" (serves HEAD too), "POST", "PUT", "DELETE"
    // "/v1/tasks/{id}/events": a segment in braces matches any one that is not empty.
    const char *pattern;
    // The request is complete (ANY_BODY: its headers are there). Answers during the call or later
    // (then with a reference of its own).
    void (*handle)(struct nl_http_request *request, void *user);
    unsigned flags;  // enum nl_http_flag
};

// Files are read again at a handshake when they changed.
struct nl_http_tls {
    const char *ca_file;  // set: clients must have a certificate of these
    const char *cert_file, *key_file;
    // Presented instead to clients that connect to one of its names or addresses. Or NULL.
    const char *browser_cert_file, *browser_key_file;
};

struct nl_http_options {
    const char *address;                 // "host:port"; port 0: any
    const struct nl_http_tls *tls;       // NULL: plain
    const struct nl_http_route *routes;  // ended by method NULL; must outlive the server
    void *user;
    // Called when the headers are there, before a body is read. False: it has answered, or later
    // (with a reference of its own) answers or calls nl_http_admit. Or NULL.
    bool (*authorize)(struct nl_http_request *request, void *user);
    // Called just before a route's handler. Returns false after refusing the request. Or NULL.
    bool (*validate)(struct nl_http_request *request, void *user);
    // Each answer, for counters: the route's pattern (NULL: none matched) and the status. Or NULL.
    void (*on_reply)(void *user, const char *pattern, unsigned status);
    uint32_t connections_max;   // 0: 4096; further ones wait to be accepted
    uint32_t header_bytes_max;  // of a request; 0: 16 KiB
    uint32_t body_bytes_max;    // 0: 1 MiB
    uint32_t stream_bytes_max;  // queued on one stream; 0: 1 MiB
    // For a request to be complete (ANY_BODY: for each 16 KiB of it), and between two; 0: 30 s.
    uint32_t request_timeout_ms;
    uint32_t reply_timeout_ms;  // for a reply to leave; a stream: without any progress; 0: 30 s
    // The routes are also served below this path, such as "/nodelink". Or NULL. Borrowed.
    const char *path_prefix;
    // Pages of these origins may read replies (CORS): "*" or one origin. NULL: none. Borrowed.
    const char *allow_origin;
    // So may the pages of origins that this takes. Or NULL.
    bool (*knows_origin)(void *user, const char *origin);
};

// NL_EBUSY (port in use), NL_EINVAL (address, TLS files), NL_EIO, NL_ENOMEM, with a sentence.
int nl_http_server_new(uv_loop_t *loop, const struct nl_http_options *options,
                       struct nl_http_server **ret, char *error_text, size_t error_size);
uint16_t nl_http_server_port(const struct nl_http_server *server);
// Stops accepting, breaks off the streams that nobody has ended, lets replies leave for up to
// grace_ms, closes the rest, frees the server and calls done. Requests that somebody holds stay
// valid; what is done to them has no effect.
void nl_http_server_stop(struct nl_http_server *server, uint32_t grace_ms, void (*done)(void *user),
                         void *user);

// Cuts off the requests under way that `may_stay` says no to; public ones are not asked about.
void nl_http_server_recheck(struct nl_http_server *server,
                            bool (*may_stay)(struct nl_http_request *request, void *user),
                            void *user);

// As reply_timeout_ms of the options; a reply that is on its way has it from its next progress on.
// Not after nl_http_server_stop.
void nl_http_server_set_reply_timeout(struct nl_http_server *server, uint32_t ms);

struct nl_http_stats {
    uint32_t connections, streams;  // now
    uint64_t requests;              // answered
    uint64_t timeouts;              // connections closed for being too slow
    uint64_t strangers_closed;      // for want of room among those without a credential
};
void nl_http_server_stats(const struct nl_http_server *server, struct nl_http_stats *ret);

// ---- request ---------------------------------------------------------------

void nl_http_request_ref(struct nl_http_request *request);
void nl_http_request_unref(struct nl_http_request *request);

const char *nl_http_request_method(const struct nl_http_request *request);
unsigned nl_http_request_flags(const struct nl_http_request *request);  // of its route
// The n-th segment in braces, decoded; UTF-8 without NUL, never NULL.
const char *nl_http_request_param(const struct nl_http_request *request, size_t n);
// Query parameters, decoded; UTF-8 without NUL. NULL: no such one.
const char *nl_http_request_query(const struct nl_http_request *request, const char *key);
// The n-th of all; false: no more.
bool nl_http_request_query_at(const struct nl_http_request *request, size_t n, const char **ret_key,
                              const char **ret_value);
// Whether the n-th parameter is a bare name, as in ?dry-run. Its value is then "".
bool nl_http_request_query_is_bare(const struct nl_http_request *request, size_t n);
// Appends a copy of a parameter. Returns NL_EINVAL if there are too many, or NL_ENOMEM.
int nl_http_request_add_query(struct nl_http_request *request, const char *key, const char *value);
// NULL: absent, or the connection is gone.
const char *nl_http_request_header(const struct nl_http_request *request, const char *name);
// The values of all headers with this name, joined with commas. Owned. NULL if there is none or
// memory runs out.
char *nl_http_request_header_list(const struct nl_http_request *request, const char *name);
// NUL-terminated behind its end; "" without a body.
const char *nl_http_request_body(const struct nl_http_request *request, size_t *ret_len);
const char *nl_http_request_peer(const struct nl_http_request *request);  // "10.0.0.1:80", for logs
bool nl_http_request_is_closed(const struct nl_http_request *request);

// Lets in a request that `authorize` has left unanswered; nothing happens to one that is closed.
void nl_http_admit(struct nl_http_request *request);

// The connection is gone, or was cut off, before the request was answered: called once, never from
// inside a function of this header. Who waits for an answer is looked after each second; one that
// ended its own sending counts as gone.
void nl_http_on_gone(struct nl_http_request *request,
                     void (*on_gone)(struct nl_http_request *request, void *user), void *user);

// ---- a body of any length --------------------------------------------------

struct nl_http_body_events {
    // Returns how many of the bytes were taken. If not all: the rest comes again after
    // nl_http_body_resume, and the client waits.
    size_t (*on_piece)(struct nl_http_request *request, void *user, const void *data, size_t len);
    void (*on_end)(struct nl_http_request *request, void *user);  // answers now or later
};
// From the handler of an ANY_BODY route, or later: the body is wanted. Only now a client is told to
// send it if it asked (`Expect: 100-continue`). Such a request may also be answered before its body
// has come; then the rest is dropped.
void nl_http_body_begin(struct nl_http_request *request, const struct nl_http_body_events *events,
                        void *user);
void nl_http_body_resume(struct nl_http_request *request);

// ---- reply -----------------------------------------------------------------

// Exactly one of reply, fail, stream_begin per request; on a closed request they do nothing.

// For the reply's head; before the reply. Copies; a value that is not fit for a header is dropped.
void nl_http_set_header(struct nl_http_request *request, const char *name, const char *value);
// Copies data.
void nl_http_reply(struct nl_http_request *request, unsigned status, const char *content_type,
                   const void *data, size_t len);
// Sends a large body to an authorized caller without copying all of it at once. `fill` writes the
// next 1 to `max` bytes, which start at offset `at`, and returns their number. `release` is called
// once in every case.
void nl_http_reply_from(struct nl_http_request *request, unsigned status, const char *content_type,
                        size_t len, ssize_t (*fill)(void *user, uint64_t at, char *out, size_t max),
                        void (*release)(void *user), void *user);
// {"error":{"code":...,"message":...,"hint":...}}; hint may be NULL. A browser's EventSource never
// tries again after an error: on a route of events it is told 429 and 503 as a stream that breaks
// off behind a `retry:`.
void nl_http_fail(struct nl_http_request *request, unsigned status, const char *code,
                  const char *hint, const char *fmt, ...) __attribute__((format(printf, 5, 6)));

// ---- streams ---------------------------------------------------------------

struct nl_http_stream_events {
    // After NL_EFULL: less than half of the queue is left. Or NULL.
    void (*on_writable)(struct nl_http_request *request, void *user);
    // Exactly once, the last callback: the client or the server is gone, or all was sent after
    // nl_http_stream_end. Never from inside a function of this header.
    void (*on_closed)(struct nl_http_request *request, void *user);
};
// Status 200; on a closed request nothing happens, on_closed included. The server keeps a reference
// until on_closed. flush_ms: what is written is gathered for up to so long, while something was
// sent less than so long ago; 0: sent at once.
void nl_http_stream_begin(struct nl_http_request *request, const char *content_type,
                          uint32_t flush_ms, const struct nl_http_stream_events *events,
                          void *user);
// NL_OK; NL_EFULL: nothing was queued; NL_ECLOSED; NL_ENOMEM.
int nl_http_stream_write(struct nl_http_request *request, const void *data, size_t len);
// Behind the body, for clients that look there; before nl_http_stream_end.
void nl_http_stream_trailer(struct nl_http_request *request, const char *name, const char *value);
void nl_http_stream_end(struct nl_http_request *request);    // after what is queued
void nl_http_stream_break(struct nl_http_request *request);  // so too, but seen to be incomplete
void nl_http_stream_abort(struct nl_http_request *request);  // cuts the connection

#endif
