#include "server/http/call.h"

#include <inttypes.h>
#include <nodelink/v1/login.pb-c.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "cluster/state/compact.h"
#include "common/base/err.h"
#include "common/base/secret.h"
#include "common/base/text.h"
#include "common/json/message.h"
#include "common/proto/messages.h"
#include "common/proto/names.h"
#include "common/proto/temporary.h"
#include "server/auth/auth.h"
#include "server/http/spec.h"
#include "server/http/validate.h"

enum { CALL_TIMEOUT_MS = 15000, TEXT_MAX = 1024 };

struct call {
    struct nl_http_request *request;  // a reference
    struct nl_rpc_call *rpc;          // a reference
    struct nl_server *server;
    nl_http_render render;  // NULL: `next` gets the reply after the call has ended
    nl_http_next next;
    ProtobufCMessage *reply;  // owned; for `next`
};

// ---- errors ----------------------------------------------------------------

unsigned nl_http_status_of(enum nl_rpc_code code) {
    switch (code) {
        case NL_RPC_INVALID_ARGUMENT:
        case NL_RPC_OUT_OF_RANGE:
            return 400;
        case NL_RPC_UNAUTHENTICATED:
            return 401;
        case NL_RPC_PERMISSION_DENIED:
            return 403;
        case NL_RPC_NOT_FOUND:
            return 404;
        case NL_RPC_ALREADY_EXISTS:
        case NL_RPC_FAILED_PRECONDITION:
        case NL_RPC_ABORTED:
            return 409;
        case NL_RPC_RESOURCE_EXHAUSTED:
            return 429;
        case NL_RPC_UNIMPLEMENTED:
            return 501;
        case NL_RPC_CANCELLED:
        case NL_RPC_UNAVAILABLE:
            return 503;
        case NL_RPC_DEADLINE_EXCEEDED:
            return 504;
        default:
            return 500;
    }
}

static const char *hint_of(const struct nl_rpc_status *status) {
    if (strncmp(status->message, "unknown:", 8) == 0) {
        return "it may have happened: check, or repeat it with the same id";
    }
    switch (status->code) {
        case NL_RPC_RESOURCE_EXHAUSTED:
            return nl_refusal_is_temporary(status->message) ? "try again later" : "";
        case NL_RPC_UNAVAILABLE:
            return "try again, or ask another node";
        case NL_RPC_UNAUTHENTICATED:
            return "send the header Authorization: Bearer TOKEN";
        default:
            return "";
    }
}

static void fail_later(struct nl_http_request *request, const struct nl_rpc_status *status,
                       uint64_t retry_ms) {
    if (status->code == NL_RPC_RESOURCE_EXHAUSTED && nl_refusal_is_temporary(status->message)) {
        nl_http_set_number(request, "Retry-After", retry_ms > 0 ? (retry_ms + 999) / 1000 : 1);
    }
    bool needs_no_token = status->code == NL_RPC_UNAUTHENTICATED &&
                          (nl_http_request_flags(request) & NL_HTTP_PUBLIC) != 0;
    nl_http_fail(request, nl_http_status_of(status->code), nl_rpc_code_name(status->code),
                 needs_no_token ? "" : hint_of(status), "%s", status->message);
}

void nl_http_fail_status(struct nl_http_request *request, const struct nl_rpc_status *status) {
    fail_later(request, status, 0);
}

void nl_http_fail_call(struct nl_http_request *request, const struct nl_rpc_call *call,
                       const struct nl_rpc_status *status) {
    fail_later(request, status, nl_rpc_call_retry_ms(call));
}

bool nl_http_limit(struct nl_http_request *request, struct nl_server *server, enum nl_limit kind,
                   const struct nl_who *who) {
    static const struct nl_who nobody = {.kind = NL_WHO_NOBODY};
    struct nl_limited limited;
    if (nl_rate_limits_allow(server, kind, who != NULL ? who : &nobody,
                             nl_http_request_peer(request), NULL, &limited)) {
        return true;
    }
    const struct nl_rpc_status status = {NL_RPC_RESOURCE_EXHAUSTED, limited.text};
    fail_later(request, &status, limited.retry_ms);
    return false;
}

void nl_http_refuse(struct nl_http_request *request, const char *fmt, ...) {
    char text[TEXT_MAX];
    va_list args;
    va_start(args, fmt);
    nl_text_vformat(text, sizeof text, fmt, args);
    va_end(args);
    nl_http_fail(request, 400, "INVALID_ARGUMENT", "see /v1/openapi.json", "%s", text);
}

bool nl_http_taken(struct nl_http_request *request, int result, const char *why) {
    if (result == NL_EINVAL) {
        nl_http_refuse(request, "%s", why);
    } else if (result != NL_OK) {
        nl_http_no_memory(request);
    }
    return result == NL_OK;
}

json_t *nl_http_take_fields(struct nl_http_request *request) {
    char why[256] = "";
    size_t len = 0;
    const char *text = nl_http_request_body(request, &len);
    json_t *body = nl_http_fields_parse(text, len, why, sizeof why);
    if (body == NULL) {
        nl_http_refuse(request, "%s", why);
    }
    return body;
}

bool nl_http_take_id(struct nl_http_request *request, json_t *body) {
    const char *id = nl_http_request_query(request, "id");
    if (id != NULL && json_object_get(body, "id") != NULL) {
        nl_http_refuse(request,
                       "the field id cannot be combined with Idempotency-Key or the parameter id; "
                       "send only one of them");
        return false;
    }
    bool ok = id == NULL || json_object_set_new(body, "id", json_string(id)) == 0;
    return nl_http_taken(request, ok ? NL_OK : NL_ENOMEM, "");
}

// ---- whose it is -----------------------------------------------------------

const char *nl_http_token(struct nl_http_request *request) {
    const char *value = nl_http_request_header(request, "Authorization");
    if (value == NULL && (nl_http_request_flags(request) & NL_HTTP_QUERY_TOKEN) != 0) {
        return nl_http_request_query(request, "access_token");
    }
    return nl_auth_bearer(value);
}

bool nl_http_who(struct nl_http_request *request, struct nl_server *server, struct nl_who *ret) {
    nl_auth_who(server, nl_http_token(request), ret);
    if (ret->kind > NL_WHO_UNSURE) {
        return nl_http_limit(request, server, NL_LIMIT_CONNECTIONS, ret);
    }
    struct nl_rpc_status status = {
        NL_RPC_UNAUTHENTICATED,
        nl_auth_client_unknown(server, ret, nl_http_request_peer(request), "http")};
    nl_http_set_header(request, "WWW-Authenticate", "Bearer");
    nl_http_fail_status(request, &status);
    return false;
}

// ---- calls -----------------------------------------------------------------

static int on_message(void *user, const ProtobufCMessage *message) {
    struct call *call = user;
    if (call->render != NULL) {
        call->render(call->request, message);
        return NL_OK;
    }
    call->reply = nl_message_compact(message);
    return call->reply != NULL ? NL_OK : NL_ENOMEM;
}

static void on_end(void *user, const struct nl_rpc_status *status) {
    struct call *call = user;
    if (status->code != NL_RPC_OK) {
        nl_http_fail_call(call->request, call->rpc, status);
    } else if (call->reply != NULL) {
        call->next(call->request, call->server, call->reply);
    } else if (call->render == NULL) {
        nl_http_no_memory(call->request);
    }
    free(call->reply);
    nl_http_request_unref(call->request);
    nl_rpc_call_unref(call->rpc);
    free(call);
}

void nl_http_no_memory(struct nl_http_request *request) {
    nl_http_fail(request, 503, "RESOURCE_EXHAUSTED", "try again later",
                 "failed: this node is out of memory");
}

int nl_http_start(struct nl_http_request *request, struct nl_server *server, const char *method,
                  const ProtobufCMessage *message, const struct nl_rpc_local_events *events,
                  void *user, struct nl_rpc_call **ret) {
    return nl_http_start_page(request, server, method, message, false, events, user, ret);
}

int nl_http_start_page(struct nl_http_request *request, struct nl_server *server,
                       const char *method, const ProtobufCMessage *message, bool continues,
                       const struct nl_rpc_local_events *events, void *user,
                       struct nl_rpc_call **ret) {
    const char *token = nl_http_token(request),
               *id = nl_http_request_header(request, "X-Request-Id");
    char *bearer = NULL;
    // Without a name it would be the node's own call.
    if (asprintf(&bearer, "Bearer %s", token != NULL ? token : "") < 0) {
        return NL_ENOMEM;
    }
    struct nl_rpc_metadata metadata[6] = {{NL_METADATA_AUTHORIZATION, bearer}}, *next = metadata;
    if (id != NULL) {
        *++next = (struct nl_rpc_metadata){NL_METADATA_REQUEST_ID, id};
    }
    if (continues) {
        *++next = (struct nl_rpc_metadata){NL_METADATA_CONTINUES, "1"};
    }
    char *trace = nl_http_request_header_list(request, NL_METADATA_TRACEPARENT);
    char *state = nl_http_request_header_list(request, NL_METADATA_TRACESTATE);
    if (trace != NULL) {
        *++next = (struct nl_rpc_metadata){NL_METADATA_TRACEPARENT, trace};
    }
    if (state != NULL) {
        *++next = (struct nl_rpc_metadata){NL_METADATA_TRACESTATE, state};
    }
    bool logs_in = protobuf_c_service_descriptor_get_method_by_name(
                       &nodelink__v1__login_service__descriptor, method) != NULL;
    const struct nl_rpc_service *service =
        logs_in ? server->login_service : server->control_service;
    struct nl_rpc_local_options options = {.metadata = metadata,
                                           .service = service,
                                           .method = method,
                                           .peer = nl_http_request_peer(request),
                                           .timeout_ms = CALL_TIMEOUT_MS};
    ProtobufCMessage *copy = nl_message_clone(message);
    int rv = copy != NULL ? nl_http_add_no_warn(request, copy) : NL_ENOMEM;
    if (rv == NL_OK) {
        rv = nl_rpc_local_start(server->rpc, &options, copy, events, user, ret);
    } else {
        nl_rpc_message_free(copy);
    }
    free(trace);
    free(state);
    nl_free_secret(bearer);
    return rv;
}

void nl_http_cancel_call(struct nl_rpc_call **call) {
    if (*call != NULL) {
        nl_rpc_call_cancel(*call);
        nl_rpc_call_unref(*call);
        *call = NULL;
    }
}

static void start_call(const struct call *how, const char *method,
                       const ProtobufCMessage *message) {
    static const struct nl_rpc_local_events events = {on_message, on_end};
    struct call *call = malloc(sizeof *call);
    if (call == NULL) {
        nl_http_no_memory(how->request);
        return;
    }
    *call = *how;
    nl_http_request_ref(how->request);
    if (nl_http_start(how->request, how->server, method, message, &events, call, &call->rpc) !=
        NL_OK) {
        nl_http_no_memory(how->request);
        nl_http_request_unref(how->request);
        free(call);
    }
}

void nl_http_call(struct nl_http_request *request, struct nl_server *server, const char *method,
                  const ProtobufCMessage *message, nl_http_render render) {
    start_call(&(struct call){.request = request, .server = server, .render = render}, method,
               message);
}

void nl_http_call_then(struct nl_http_request *request, struct nl_server *server,
                       const char *method, const ProtobufCMessage *message, nl_http_next next) {
    start_call(&(struct call){.request = request, .server = server, .next = next}, method, message);
}

void nl_http_query_call(struct nl_http_request *request, struct nl_server *server,
                        const char *method, const ProtobufCMessage *message,
                        const struct nl_query *params, nl_http_render render) {
    if (nl_http_query(request, params)) {
        nl_http_call(request, server, method, message, render);
    }
}

static int parse_body_fields(ProtobufCMessage *message, json_t *body, const char *const *keys,
                             char *why, size_t why_size) {
    const char *key;
    json_t *value;
    json_object_foreach(body, key, value) {
        if (!nl_text_is_listed(key, keys)) {
            return nl_json_refuse(why, why_size, "unknown field '%.64s'", key);
        }
        int rv = nl_json_take(message, nl_message_member(message->descriptor, key), key, value, why,
                              why_size);
        if (rv != NL_OK) {
            return rv;
        }
    }
    return NL_OK;
}

void nl_http_call_with_body(struct nl_http_request *request, struct nl_server *server,
                            const struct nl_http_body_call *call) {
    char why[512] = "";
    size_t len = 0;
    const char *text = nl_http_request_body(request, &len);
    ProtobufCMessage *message = nl_message_new(call->type);
    if (message == NULL) {
        nl_http_no_memory(request);
        return;
    }
    json_t *body = nl_http_fields_parse(text, len, why, sizeof why);
    int rv = NL_EINVAL;
    if (body != NULL) {
        rv = parse_body_fields(message, body, call->keys, why, sizeof why);
    }
    if (rv == NL_OK && call->id_field != NULL) {
        char **id = nl_message_field(message, call->id_field);
        *id = strdup(nl_http_request_param(request, 0));
        rv = *id != NULL ? NL_OK : NL_ENOMEM;
    }
    if (nl_http_taken(request, rv, why)) {
        nl_http_query_call(request, server, call->method, message, NULL, call->render);
    }
    json_decref(body);
    protobuf_c_message_free_unpacked(message, NULL);
}

void nl_http_read(struct nl_http_request *request, struct nl_server *server, const char *method,
                  ProtobufCMessage *message, const struct nl_query *params, nl_http_render render) {
    Nodelink__V1__ReadOptions read = NODELINK__V1__READ_OPTIONS__INIT;
    Nodelink__V1__ReadOptions **field = nl_message_field(message, "read");
    const struct nl_query options[] = {NL_QUERY_READ(&read), {0}};
    if (nl_http_query_both(request, params, options)) {
        *field = &read;
        nl_http_call(request, server, method, message, render);
        *field = NULL;
    }
}

// ---- replies ---------------------------------------------------------------

void nl_http_set_number(struct nl_http_request *request, const char *name, uint64_t value) {
    char text[24];
    snprintf(text, sizeof text, "%" PRIu64, value);
    nl_http_set_header(request, name, text);
}

int nl_http_append_json(const char *data, size_t len, void *text) {
    return nl_buf_append(text, data, len) == NL_OK ? 0 : -1;
}

void nl_http_reply_json(struct nl_http_request *request, unsigned status,
                        const Nodelink__V1__ReplyHeader *header, json_t *object) {
    struct nl_buf text = {0};
    nl_http_reply_members(request, status, header, &text, object);
    nl_buf_close(&text);
}

bool nl_http_end_members(struct nl_http_request *request, const Nodelink__V1__ReplyHeader *header,
                         struct nl_buf *text, json_t *object) {
    size_t start = text->len;
    json_object_set_new(object, "index", json_integer((json_int_t)header->index));
    json_object_set_new(object, "term", json_integer((json_int_t)header->term));
    json_object_set_new(object, "node", json_string(header->node));
    json_object_set_new(object, "stale", json_boolean(header->stale));
    int rv = json_dump_callback(object, nl_http_append_json, text, JSON_COMPACT);
    json_decref(object);
    if (rv != 0) {
        nl_http_no_memory(request);
        return false;
    }
    if (start > 0) {
        text->data[start] = ',';  // replaces the opening brace of `object`
    }
    nl_http_set_number(request, "Nodelink-Index", header->index);
    nl_http_set_number(request, "Nodelink-Term", header->term);
    nl_http_set_header(request, "Nodelink-Node", header->node);
    if (header->stale) {
        nl_http_set_header(request, "Nodelink-Stale", "true");
    }
    return true;
}

void nl_http_reply_members(struct nl_http_request *request, unsigned status,
                           const Nodelink__V1__ReplyHeader *header, struct nl_buf *text,
                           json_t *object) {
    if (nl_http_end_members(request, header, text, object)) {
        nl_http_reply(request, status, "application/json", text->data, text->len);
    }
}
