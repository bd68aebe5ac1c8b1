// A request from libmicrohttpd's hands to its route's handler, and the answer back.
#include <assert.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <utlist.h>

#include "common/base/err.h"
#include "common/base/text.h"
#include "common/http/internal.h"

enum {
    MESSAGE_MAX = 2048,
    OVER_BODY_FACTOR = 4,
    KEPT_FREE = 16,
    STRANGER_BODY_BYTES_MAX = 16 * 1024,  // no public route needs one
};

// ---- life ------------------------------------------------------------------

static void pairs_free(struct nl_http_pair *pairs, size_t n) {
    for (size_t i = 0; i < n; i++) {
        free(pairs[i].key);
        free(pairs[i].value);
    }
}

void nl_http_request_ref(struct nl_http_request *request) {
    request->refs++;
}

void nl_http_request_unref(struct nl_http_request *request) {
    assert(request->refs > 0);
    if (--request->refs > 0) {
        return;
    }
    assert(request->connection == NULL);
    pairs_free(request->query, request->n_query);
    pairs_free(request->headers, request->n_headers);
    nl_http_match_close(&request->match);
    nl_buf_close(&request->body);
    nl_buf_close(&request->queue);
    free(request->refusal);
    if (request->response != NULL) {
        MHD_destroy_response(request->response);
    }
    free(request);
}

void nl_http_wake(struct nl_http_request *request) {
    if (request->suspended) {
        request->suspended = false;
        MHD_resume_connection(request->connection);
        nl_http_kick(request->server);
    }
}

void nl_http_suspend(struct nl_http_request *request) {
    request->suspended = true;
    MHD_suspend_connection(request->connection);
}

void nl_http_on_completed(void *cls, struct MHD_Connection *connection, void **con_cls,
                          enum MHD_RequestTerminationCode code) {
    struct nl_http_server *server = cls;
    struct nl_http_request *request = *con_cls;
    (void)connection;
    (void)code;
    if (request == NULL) {
        return;
    }
    *con_cls = NULL;
    nl_http_stranger_unqueue(request);
    DL_DELETE(server->open, request);
    server->lasting -= request->lasting;
    if (request->conn != NULL) {
        nl_http_conn_deadline(request->conn, server->options.request_timeout_ms);
        nl_http_stranger_answered(request->conn);
        // One that is broken off libmicrohttpd would close with the next thing that happens on it.
        if (server->stopping || request->broken) {
            nl_http_conn_shut(request->conn);
        }
        request->conn->unframed = false;
    }
    nl_http_stream_closed(request);
    request->connection = NULL;
    request->conn = NULL;
    if (request->on_gone != NULL) {
        request->on_gone(request, request->gone_user);
    }
    nl_http_request_unref(request);
}

// ---- what is asked for -----------------------------------------------------

int nl_http_request_add_query(struct nl_http_request *request, const char *key, const char *value) {
    if (request->n_query == NL_HTTP_QUERY_MAX) {
        return NL_EINVAL;
    }
    struct nl_http_pair *pair = &request->query[request->n_query++];
    *pair = (struct nl_http_pair){strdup(key), strdup(value != NULL ? value : ""), value == NULL};
    return pair->key != NULL && pair->value != NULL ? NL_OK : NL_ENOMEM;
}

static enum MHD_Result add_query(void *cls, enum MHD_ValueKind kind, const char *key,
                                 const char *value) {
    struct nl_http_request *request = cls;
    struct nl_http_pair *pair = &request->query[request->n_query];
    (void)kind;
    if (nl_http_request_add_query(request, key, value) != NL_OK || !nl_http_decode(pair->key) ||
        !nl_http_decode(pair->value)) {
        request->query_bad = true;
        return MHD_NO;
    }
    return MHD_YES;
}

static void refuse_method(struct nl_http_request *request) {
    nl_http_set_header(request, "Allow", request->match.allow);
    if (strcmp(request->method, "OPTIONS") == 0) {
        nl_http_set_header(request, "Access-Control-Allow-Methods", request->match.allow);
        nl_http_set_header(request, "Access-Control-Allow-Headers",
                           "Authorization, Content-Type, Idempotency-Key, Last-Event-ID, "
                           "X-Request-Id, traceparent, tracestate");
        nl_http_set_header(request, "Access-Control-Max-Age", "600");
        nl_http_reply(request, MHD_HTTP_NO_CONTENT, NULL, "", 0);
    } else {
        nl_http_fail(request, MHD_HTTP_METHOD_NOT_ALLOWED, "METHOD_NOT_ALLOWED",
                     request->match.allow, "this path does not support the method");
    }
}

static enum MHD_Result count_length(void *cls, enum MHD_ValueKind kind, const char *key,
                                    const char *value) {
    unsigned *lengths = cls;
    (void)kind;
    (void)value;
    *lengths += strcasecmp(key, MHD_HTTP_HEADER_CONTENT_LENGTH) == 0 ||
                strcasecmp(key, MHD_HTTP_HEADER_TRANSFER_ENCODING) == 0;
    return MHD_YES;
}

// Where the request ends is said in two ways. A proxy before this server may have taken the other
// one than libmicrohttpd does, and what the one has for the body would be the other's next request
// (RFC 9112, 6.3 and 11.2).
static bool end_is_ambiguous(struct nl_http_request *request) {
    unsigned lengths = 0;
    MHD_get_connection_values(request->connection, MHD_HEADER_KIND, count_length, &lengths);
    return lengths > 1;
}

static uint64_t body_announced(const struct nl_http_request *request) {
    const char *length = nl_http_request_header(request, "Content-Length");
    return length != NULL ? strtoull(length, NULL, 10) : 0;
}

static uint32_t body_max(const struct nl_http_request *request) {
    uint32_t max = request->server->options.body_bytes_max;
    return request->conn->is_stranger && max > STRANGER_BODY_BYTES_MAX ? STRANGER_BODY_BYTES_MAX
                                                                       : max;
}

// What is only somewhat too large is read and dropped: a client that is still sending would not
// see an answer before its end, but a broken connection.
static uint64_t body_read_max(const struct nl_http_request *request) {
    return (uint64_t)OVER_BODY_FACTOR * body_max(request);
}

static void refuse_body(struct nl_http_request *request) {
    nl_http_fail(request, MHD_HTTP_CONTENT_TOO_LARGE, "INVALID_ARGUMENT", "send less",
                 "the body is larger than %u bytes", body_max(request));
}

static uint32_t streams_max(const struct nl_http_server *server) {
    return server->options.connections_max - server->options.connections_max / KEPT_FREE;
}

// Streams could take all connections, and who watches the server would take it for dead.
static bool has_place(struct nl_http_request *request) {
    struct nl_http_server *server = request->server;
    if ((request->route->flags & NL_HTTP_LASTING) == 0) {
        return true;
    }
    request->lasting = server->lasting < streams_max(server);
    server->lasting += request->lasting;
    return request->lasting;
}

static void refuse_place(struct nl_http_request *request) {
    nl_http_set_header(request, "Retry-After", "1");
    nl_http_fail(request, MHD_HTTP_TOO_MANY_REQUESTS, "RESOURCE_EXHAUSTED", "ask another node",
                 "failed: with %u streams (see http-connections-max), this node has reached its "
                 "limit of open streams",
                 streams_max(request->server));
}

static void refuse_stopping(struct nl_http_request *request) {
    nl_http_fail(request, MHD_HTTP_SERVICE_UNAVAILABLE, "UNAVAILABLE", "ask another node",
                 "failed: this node is stopping");
}

// Of a request that is allowed: what its headers alone refuse.
static void look_for_room(struct nl_http_request *request) {
    if (!request->any_body && body_announced(request) > body_read_max(request)) {
        refuse_body(request);
    } else if (!has_place(request)) {
        refuse_place(request);
    } else if (request->any_body && request->server->stopping) {
        refuse_stopping(request);
    }
}

static void judge(struct nl_http_request *request) {
    const struct nl_http_options *o = &request->server->options;
    if (o->authorize == NULL || (request->route->flags & NL_HTTP_PUBLIC) != 0) {
        look_for_room(request);
    } else if (o->authorize(request, o->user)) {
        nl_http_stranger_known(request->conn);
        look_for_room(request);
    } else if (request->response == NULL) {
        request->unjudged = true;
        request->phase = NL_HTTP_HANDLING;
        nl_http_suspend(request);
    }
}

void nl_http_admit(struct nl_http_request *request) {
    if (request->connection != NULL && request->response == NULL) {
        request->phase = NL_HTTP_READING;
        nl_http_stranger_known(request->conn);
        look_for_room(request);
        nl_http_wake(request);
    }
}

// A proxy that publishes the server below a path may or may not remove that path.
static int match_route(struct nl_http_request *request, const char *url) {
    const struct nl_http_options *o = &request->server->options;
    int rv = nl_http_match(o->routes, request->method, url, &request->match);
    size_t len = o->path_prefix != NULL ? strlen(o->path_prefix) : 0;
    if (rv != NL_OK || request->match.path_known || len == 0 ||
        strncmp(url, o->path_prefix, len) != 0 || (url[len] != '/' && url[len] != '\0')) {
        return rv;
    }
    request->prefix = o->path_prefix;
    return nl_http_match(o->routes, request->method, url[len] != '\0' ? url + len : "/",
                         &request->match);
}

// The headers are there. Answers what can be answered without the body.
static void begin(struct nl_http_request *request, const char *url, const char *version) {
    struct nl_http_server *server = request->server;
    int rv = match_route(request, url);
    request->route = request->match.route;
    request->any_body = (nl_http_request_flags(request) & NL_HTTP_ANY_BODY) != 0;
    // Events say themselves which is the last.
    request->unframed = strcmp(version, MHD_HTTP_VERSION_1_1) != 0 &&
                        (nl_http_request_flags(request) & NL_HTTP_EVENTS) == 0;
    MHD_get_connection_values(request->connection, MHD_GET_ARGUMENT_KIND, add_query, request);
    if (server->tls != NULL && !nl_http_tls_client_ok(server->tls, request->connection)) {
        nl_http_fail(request, MHD_HTTP_FORBIDDEN, "UNAUTHENTICATED",
                     "connect with a certificate of this cluster's authority",
                     "a client certificate is needed");
    } else if (strcmp(version, MHD_HTTP_VERSION_1_1) == 0 &&
               nl_http_request_header(request, "Host") == NULL) {
        nl_http_fail(request, MHD_HTTP_BAD_REQUEST, "INVALID_ARGUMENT", "send a Host header",
                     "HTTP/1.1 without a Host header");
    } else if (end_is_ambiguous(request)) {
        nl_http_fail(request, MHD_HTTP_BAD_REQUEST, "INVALID_ARGUMENT",
                     "send one Content-Length, or Transfer-Encoding: chunked",
                     "the length of the body is given twice");
    } else if (rv != NL_OK || request->query_bad) {
        nl_http_fail(request, MHD_HTTP_BAD_REQUEST, "INVALID_ARGUMENT",
                     "escape it as UTF-8, %XX per byte", "the path or the query is malformed");
    } else if (!request->match.path_known) {
        nl_http_fail(request, MHD_HTTP_NOT_FOUND, "NOT_FOUND", "see /v1/openapi.json",
                     "there is no such path");
    } else if (request->route == NULL) {
        refuse_method(request);
    } else {
        judge(request);
    }
}

static struct nl_http_request *request_new(struct nl_http_server *server,
                                           struct MHD_Connection *connection, const char *method) {
    const union MHD_ConnectionInfo *info =
        MHD_get_connection_info(connection, MHD_CONNECTION_INFO_SOCKET_CONTEXT);
    struct nl_http_request *request = calloc(1, sizeof *request);
    if (request == NULL || info == NULL || info->socket_context == NULL) {
        free(request);
        return NULL;
    }
    request->server = server;
    request->connection = connection;
    request->conn = info->socket_context;
    request->refs = 1;
    nl_buf_init(&request->body, server->options.body_bytes_max + 1);
    nl_buf_init(&request->queue, 0);
    snprintf(request->method, sizeof request->method, "%s", method);
    snprintf(request->peer, sizeof request->peer, "%s", request->conn->peer);
    DL_APPEND(server->open, request);
    nl_http_stranger_asks(request->conn);
    return request;
}

// ---- libmicrohttpd's turns -------------------------------------------------

enum MHD_Result nl_http_queue_answer(struct nl_http_request *request) {
    request->phase = NL_HTTP_SENDING;
    nl_http_conn_deadline(request->conn, request->server->options.reply_timeout_ms);
    return nl_http_queue_response(request->connection, request->status, request->response);
}

static enum MHD_Result take_body(struct nl_http_request *request, const char *data, size_t *size) {
    size_t len = *size;
    *size = 0;
    request->body_bytes += len;
    if (request->body_bytes > body_max(request)) {
        request->too_big = true;
        // It can be answered only behind its body, and who goes on and on is not waited for.
        return request->body_bytes > body_read_max(request) ? MHD_NO : MHD_YES;
    }
    nl_http_stranger_holds(request->conn, len);
    return nl_buf_append(&request->body, data, len) == NL_OK ? MHD_YES : MHD_NO;
}

void nl_http_call_handler(struct nl_http_request *request) {
    const struct nl_http_options *o = &request->server->options;
    if (o->validate == NULL || o->validate(request, o->user)) {
        request->route->handle(request, o->user);
    }
}

static enum MHD_Result handle(struct nl_http_request *request) {
    struct nl_http_server *server = request->server;
    request->phase = NL_HTTP_HANDLING;
    nl_http_conn_deadline(request->conn, 0);
    request->calling = true;
    if (request->any_body) {
        request->body_events.on_end(request, request->body_user);
    } else if (request->too_big) {
        refuse_body(request);
    } else if (nl_buf_append(&request->body, "", 1) != NL_OK) {
        return MHD_NO;
    } else if (server->stopping) {
        refuse_stopping(request);
    } else {
        nl_http_call_handler(request);
    }
    request->calling = false;
    if (request->response != NULL) {
        return nl_http_queue_answer(request);
    }
    nl_http_suspend(request);
    return MHD_YES;
}

static enum MHD_Result judged(struct nl_http_request *request) {
    request->unjudged = false;
    return request->response != NULL ? nl_http_queue_answer(request)
           : request->any_body       ? nl_http_body_open(request)
                                     : MHD_YES;
}

enum MHD_Result nl_http_on_access(void *cls, struct MHD_Connection *connection, const char *url,
                                  const char *method, const char *version, const char *upload,
                                  size_t *upload_size, void **con_cls) {
    struct nl_http_request *request = *con_cls;
    if (request == NULL) {
        request = request_new(cls, connection, method);
        if (request == NULL) {
            return MHD_NO;
        }
        *con_cls = request;
        request->calling = true;
        begin(request, url, version);
        request->calling = false;
        return request->unjudged ? MHD_YES : judged(request);
    }
    if (request->gone) {
        return MHD_NO;
    }
    if (request->unjudged) {
        return judged(request);
    }
    if (request->undecided) {
        return nl_http_body_again(request);
    }
    if (*upload_size > 0) {
        return request->any_body ? nl_http_body_piece(request, upload, upload_size)
                                 : take_body(request, upload, upload_size);
    }
    if (request->told) {
        return MHD_NO;
    }
    if (request->response != NULL) {
        return nl_http_queue_answer(request);
    }
    return nl_http_stranger_waits(request) ? MHD_YES : handle(request);
}

// ---- the answer ------------------------------------------------------------

static void add_cors(struct nl_http_request *request, struct MHD_Response *response) {
    const struct nl_http_options *o = &request->server->options;
    const char *allowed = request->server->allow_origin;
    const char *origin = nl_http_request_header(request, "Origin");
    if ((allowed == NULL && o->knows_origin == NULL) || origin == NULL) {
        return;
    }
    bool any = allowed != NULL && strcmp(allowed, "*") == 0;
    if (!any) {
        MHD_add_response_header(response, "Vary", "Origin");
    }
    if (any || (allowed != NULL && strcmp(allowed, origin) == 0) ||
        (o->knows_origin != NULL && o->knows_origin(o->user, origin))) {
        MHD_add_response_header(response, "Access-Control-Allow-Origin", any ? "*" : origin);
        MHD_add_response_header(response, "Access-Control-Expose-Headers",
                                "Nodelink-Index, Nodelink-Term, Nodelink-Node, Nodelink-Stale, "
                                "Nodelink-Attempt, Nodelink-Offset, Nodelink-Task, "
                                "Nodelink-Sha256, Location, Retry-After");
    }
}

void nl_http_answer(struct nl_http_request *request, unsigned status,
                    struct MHD_Response *response) {
    request->on_gone = NULL;
    if (response == NULL || request->connection == NULL || request->response != NULL) {
        assert(request->connection == NULL || request->response == NULL ||
               request->server->stopping);
        if (response != NULL) {
            MHD_destroy_response(response);
        } else if (request->connection != NULL) {  // no memory for an answer
            nl_http_conn_shut(request->conn);
        }
        return;
    }
    for (size_t i = 0; i < request->n_headers; i++) {
        MHD_add_response_header(response, request->headers[i].key, request->headers[i].value);
    }
    MHD_add_response_header(response, "Cache-Control", "no-store");
    MHD_add_response_header(response, "X-Content-Type-Options", "nosniff");
    add_cors(request, response);
    request->response = response;
    request->status = status;
    if (request->phase == NL_HTTP_HANDLING) {
        request->phase = NL_HTTP_ANSWERED;
    }
    struct nl_http_server *server = request->server;
    server->stats.requests++;
    if (server->options.on_reply != NULL) {
        server->options.on_reply(server->options.user,
                                 request->route != NULL ? request->route->pattern : NULL,
                                 request->put_off != 0 ? request->put_off : status);
    }
    nl_http_wake(request);
}

void nl_http_set_header(struct nl_http_request *request, const char *name, const char *value) {
    struct nl_http_pair *pair = &request->headers[request->n_headers];
    bool fits = request->n_headers < sizeof request->headers / sizeof request->headers[0];
    for (const char *c = value; *c != '\0'; c++) {
        fits = fits && (unsigned char)*c >= 0x20 && *c != 0x7f;
    }
    if (!fits) {
        return;
    }
    pair->key = strdup(name);
    bool is_own_path = request->prefix != NULL && value[0] == '/' && strcmp(name, "Location") == 0;
    if (asprintf(&pair->value, "%s%s", is_own_path ? request->prefix : "", value) < 0) {
        pair->value = NULL;
    }
    if (pair->key == NULL || pair->value == NULL) {
        pairs_free(pair, 1);
        return;
    }
    request->n_headers++;
}

void nl_http_reply(struct nl_http_request *request, unsigned status, const char *content_type,
                   const void *data, size_t len) {
    struct MHD_Response *response =
        MHD_create_response_from_buffer(len, (void *)(uintptr_t)data, MHD_RESPMEM_MUST_COPY);
    if (response != NULL && content_type != NULL) {
        MHD_add_response_header(response, MHD_HTTP_HEADER_CONTENT_TYPE, content_type);
    }
    if (request->connection != NULL) {
        nl_http_stranger_holds(request->conn, len);
    }
    nl_http_answer(request, status, response);
}

void nl_http_reply_from(struct nl_http_request *request, unsigned status, const char *content_type,
                        size_t len, ssize_t (*fill)(void *user, uint64_t at, char *out, size_t max),
                        void (*release)(void *user), void *user) {
    enum { BLOCK_SIZE = 64 << 10 };
    struct MHD_Response *response =
        MHD_create_response_from_callback(len, BLOCK_SIZE, fill, user, release);
    if (response == NULL) {
        release(user);
    } else {
        MHD_add_response_header(response, MHD_HTTP_HEADER_CONTENT_TYPE, content_type);
    }
    nl_http_answer(request, status, response);
}

void nl_http_fail(struct nl_http_request *request, unsigned status, const char *code,
                  const char *hint, const char *fmt, ...) {
    char message[MESSAGE_MAX];
    va_list args;
    va_start(args, fmt);
    nl_text_vformat(message, sizeof message, fmt, args);
    va_end(args);
    if (nl_http_put_off(request, status, message)) {
        return;
    }
    char *json = nl_http_error_json(code, message, hint);
    if (json == NULL) {
        nl_http_answer(request, status, NULL);
        return;
    }
    nl_http_reply(request, status, "application/json", json, strlen(json));
    free(request->refusal);
    request->refusal = json;
}

// ---- what is known of it ---------------------------------------------------

const char *nl_http_request_method(const struct nl_http_request *request) {
    return request->method;
}

unsigned nl_http_request_flags(const struct nl_http_request *request) {
    return request->route != NULL ? request->route->flags : 0;
}

const char *nl_http_request_param(const struct nl_http_request *request, size_t n) {
    const char *text = n < NL_HTTP_PARAMS_MAX ? request->match.params[n] : NULL;
    return text != NULL ? text : "";
}

const char *nl_http_request_query(const struct nl_http_request *request, const char *key) {
    for (size_t i = 0; i < request->n_query; i++) {
        if (strcmp(request->query[i].key, key) == 0) {
            return request->query[i].value;
        }
    }
    return NULL;
}

bool nl_http_request_query_at(const struct nl_http_request *request, size_t n, const char **ret_key,
                              const char **ret_value) {
    if (n >= request->n_query) {
        return false;
    }
    *ret_key = request->query[n].key;
    *ret_value = request->query[n].value;
    return true;
}

bool nl_http_request_query_is_bare(const struct nl_http_request *request, size_t n) {
    return n < request->n_query && request->query[n].bare;
}

const char *nl_http_request_header(const struct nl_http_request *request, const char *name) {
    return request->connection != NULL
               ? MHD_lookup_connection_value(request->connection, MHD_HEADER_KIND, name)
               : NULL;
}

struct header_list {
    const char *name;
    char *text;
};

static enum MHD_Result add_to_list(void *user, enum MHD_ValueKind kind, const char *name,
                                   const char *value) {
    struct header_list *list = user;
    char *before = list->text;
    (void)kind;
    if (value == NULL || strcasecmp(name, list->name) != 0) {
        return MHD_YES;
    }
    size_t len = strlen(value);
    while (len > 0 && (value[len - 1] == ' ' || value[len - 1] == '\t')) {
        len--;
    }
    if (asprintf(&list->text, "%s%s%.*s", before != NULL ? before : "", before != NULL ? "," : "",
                 (int)len, value) < 0) {
        list->text = NULL;
    }
    free(before);
    return list->text != NULL ? MHD_YES : MHD_NO;
}

char *nl_http_request_header_list(const struct nl_http_request *request, const char *name) {
    struct header_list list = {.name = name};
    if (request->connection != NULL) {
        MHD_get_connection_values(request->connection, MHD_HEADER_KIND, add_to_list, &list);
    }
    return list.text;
}

const char *nl_http_request_body(const struct nl_http_request *request, size_t *ret_len) {
    *ret_len = request->body.len > 0 ? request->body.len - 1 : 0;  // the NUL
    return request->body.data != NULL ? (const char *)request->body.data : "";
}

const char *nl_http_request_peer(const struct nl_http_request *request) {
    return request->peer;
}

bool nl_http_request_is_closed(const struct nl_http_request *request) {
    return request->connection == NULL;
}

void nl_http_on_gone(struct nl_http_request *request,
                     void (*on_gone)(struct nl_http_request *request, void *user), void *user) {
    request->on_gone = on_gone;
    request->gone_user = user;
}
