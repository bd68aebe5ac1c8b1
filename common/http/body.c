// Streams request bodies of any length. A route's handler sees the headers, then the body in
// pieces.
//
// libmicrohttpd calls the handler for the headers, and again if the connection was suspended
// meanwhile. Only after that call does it send `100 Continue`. The unconsumed part of a piece is
// delivered again when the connection resumes. libmicrohttpd accepts no response in the middle of a
// body, so the response either waits for the end or bypasses the library.
#include "common/base/clock.h"
#include "common/base/err.h"
#include "common/http/internal.h"

// The deadline is extended only after this many bytes, so that a slow trickle cannot extend it.
enum { PROGRESS_BYTES = 16 * 1024 };

static void renew_deadline(struct nl_http_request *request) {
    request->body_due = request->body_bytes + PROGRESS_BYTES;
    nl_http_conn_deadline(request->conn, request->server->options.request_timeout_ms);
}

// ---- calls from libmicrohttpd ----------------------------------------------

// Continues after the handler has accepted or answered the request. A client that sent no Expect
// header sends the body anyway, and may read the response only afterwards. So discard the body (see
// discard_body) instead of closing the connection.
static enum MHD_Result on_handler_decided(struct nl_http_request *request) {
    if (request->response != NULL) {
        if (nl_http_request_header(request, "Expect") != NULL) {
            return nl_http_queue_answer(request);
        }
        request->phase = NL_HTTP_READING;
        renew_deadline(request);
    }
    return MHD_YES;
}

enum MHD_Result nl_http_body_open(struct nl_http_request *request) {
    request->phase = NL_HTTP_HANDLING;
    nl_http_conn_deadline(request->conn, 0);
    request->calling = true;
    nl_http_call_handler(request);
    request->calling = false;
    if (request->response == NULL && request->phase == NL_HTTP_HANDLING) {
        request->undecided = true;
        nl_http_suspend(request);
        return MHD_YES;
    }
    return on_handler_decided(request);
}

enum MHD_Result nl_http_body_again(struct nl_http_request *request) {
    request->undecided = false;
    return on_handler_decided(request);
}

// Discards the body of an answered request, because many clients read the response only after
// sending everything. Beyond a limit, sends the response anyway and waits until the deadline.
static enum MHD_Result discard_body(struct nl_http_request *request, size_t *size) {
    if (request->dropped == 0) {
        nl_http_conn_deadline(request->conn, request->server->options.reply_timeout_ms);
    }
    request->dropped += *size;
    *size = 0;
    if (request->dropped > request->server->options.body_bytes_max && !request->told) {
        request->told = true;
        if (request->refusal == NULL) {
            return MHD_NO;
        }
        nl_http_send_at_once(request->connection, request->status, request->refusal);
    }
    return MHD_YES;
}

enum MHD_Result nl_http_body_piece(struct nl_http_request *request, const char *data,
                                   size_t *size) {
    size_t taken = 0;
    if (request->response == NULL) {
        taken = request->body_events.on_piece(request, request->body_user, data, *size);
    }
    if (request->response != NULL) {  // the handler may have responded meanwhile
        return discard_body(request, size);
    }
    request->body_bytes += taken;
    *size -= taken;
    if (*size > 0) {
        nl_http_conn_deadline(request->conn, 0);
        nl_http_suspend(request);
    } else if (request->body_bytes >= request->body_due) {
        renew_deadline(request);
    }
    return MHD_YES;
}

// ---- for the application ---------------------------------------------------

void nl_http_body_begin(struct nl_http_request *request, const struct nl_http_body_events *events,
                        void *user) {
    if (request->connection == NULL || request->response != NULL) {
        return;
    }
    request->body_events = *events;
    request->body_user = user;
    request->phase = NL_HTTP_READING;
    renew_deadline(request);
    nl_http_wake(request);
}

void nl_http_body_resume(struct nl_http_request *request) {
    if (request->connection != NULL && request->phase == NL_HTTP_READING && request->suspended &&
        !request->undecided) {
        renew_deadline(request);
        nl_http_wake(request);
    }
}
