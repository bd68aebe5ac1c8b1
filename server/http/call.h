// A request over HTTP as a call of ControlService: the same functions, forwarding and refusals as
// for clients of gRPC; only the words around differ.
//
// Loop thread.
#ifndef NODELINK_SERVER_HTTP_CALL_H
#define NODELINK_SERVER_HTTP_CALL_H

#include <jansson.h>
#include <nodelink/v1/control.pb-c.h>

#include "common/base/buf.h"
#include "common/http/http.h"
#include "server/auth/rate_limit.h"
#include "server/auth/rbac.h"
#include "server/base/parts.h"
#include "server/http/query.h"

// The token that came with the request; NULL: none. A browser's EventSource can't send headers:
// streams of events take it from the address.
const char *nl_http_token(struct nl_http_request *request);
// Whose it is, for streams that don't call ControlService. Nobody's, or he opens too many: the
// request is answered.
bool nl_http_who(struct nl_http_request *request, struct nl_server *server, struct nl_who *ret);

// Turns the reply into the answer of the request.
typedef void (*nl_http_render)(struct nl_http_request *request, const ProtobufCMessage *reply);

// Calls the method with a copy of `message` and answers the request in every case.
void nl_http_call(struct nl_http_request *request, struct nl_server *server, const char *method,
                  const ProtobufCMessage *message, nl_http_render render);

// The same after nl_http_query has accepted `params`, which usually point into `message`.
void nl_http_query_call(struct nl_http_request *request, struct nl_server *server,
                        const char *method, const ProtobufCMessage *message,
                        const struct nl_query *params, nl_http_render render);
// The same for a request of this type whose fields are in the JSON body. `keys` lists the allowed
// ones, and ends with NULL. `id_field`, unless NULL, is set to the first parameter of the path.
struct nl_http_body_call {
    const char *method;
    const ProtobufCMessageDescriptor *type;
    const char *const *keys;
    const char *id_field;
    nl_http_render render;
};
void nl_http_call_with_body(struct nl_http_request *request, struct nl_server *server,
                            const struct nl_http_body_call *call);
// Like nl_http_query_call, with ReadOptions, which are set from ?stale= and ?min-index=.
void nl_http_read(struct nl_http_request *request, struct nl_server *server, const char *method,
                  ProtobufCMessage *message, const struct nl_query *params, nl_http_render render);

// For a request that takes two steps. `next` gets the reply (borrowed) once the call has ended, and
// must answer the request. If the call fails, the request is answered with that error instead.
typedef void (*nl_http_next)(struct nl_http_request *request, struct nl_server *server,
                             const ProtobufCMessage *reply);
void nl_http_call_then(struct nl_http_request *request, struct nl_server *server,
                       const char *method, const ProtobufCMessage *message, nl_http_next next);

// Begins a call with a copy of `message` for the request; whoever asks answers it. Of a stream the
// time is not limited. Errors as from nl_rpc_local_start.
int nl_http_start(struct nl_http_request *request, struct nl_server *server, const char *method,
                  const ProtobufCMessage *message, const struct nl_rpc_local_events *events,
                  void *user, struct nl_rpc_call **ret);

// The same for a page of a list. A page that `continues` does not count towards the rate limit.
int nl_http_start_page(struct nl_http_request *request, struct nl_server *server,
                       const char *method, const ProtobufCMessage *message, bool continues,
                       const struct nl_rpc_local_events *events, void *user,
                       struct nl_rpc_call **ret);

// Cancels and releases the call, if there is one, and sets *call to NULL.
void nl_http_cancel_call(struct nl_rpc_call **call);

unsigned nl_http_status_of(enum nl_rpc_code code);
void nl_http_no_memory(struct nl_http_request *request);  // 503
// A status other than OK as an answer.
void nl_http_fail_status(struct nl_http_request *request, const struct nl_rpc_status *status);
// The same of a call that has ended with it: when to try again is said, too.
void nl_http_fail_call(struct nl_http_request *request, const struct nl_rpc_call *call,
                       const struct nl_rpc_status *status);
// How often the caller may do what needs no call: else the request is refused. who NULL: its
// address may.
bool nl_http_limit(struct nl_http_request *request, struct nl_server *server, enum nl_limit kind,
                   const struct nl_who *who);
// 400 with the text.
void nl_http_refuse(struct nl_http_request *request, const char *fmt, ...)
    __attribute__((format(printf, 2, 3)));
// What came of reading the body: NL_OK, NL_EINVAL with `why`, NL_ENOMEM. False: it is refused.
bool nl_http_taken(struct nl_http_request *request, int result, const char *why);
// Applies nl_http_fields_parse to the body. Returns NULL after refusing the request.
json_t *nl_http_take_fields(struct nl_http_request *request);
// Copies the parameter `id` into the body. Returns false after refusing the request.
bool nl_http_take_id(struct nl_http_request *request, json_t *body);
void nl_http_set_number(struct nl_http_request *request, const char *name, uint64_t value);
// A callback for json_dump_callback, whose `text` is a struct nl_buf.
int nl_http_append_json(const char *data, size_t len, void *text);
// Adds index, term, node and stale to the object and to the reply's head, and sends it. Takes the
// object; NULL: no memory.
void nl_http_reply_json(struct nl_http_request *request, unsigned status,
                        const Nodelink__V1__ReplyHeader *header, json_t *object);
// The same, but the members of `object` are appended to those in `text`, an unfinished JSON object.
void nl_http_reply_members(struct nl_http_request *request, unsigned status,
                           const Nodelink__V1__ReplyHeader *header, struct nl_buf *text,
                           json_t *object);
// The same, but leaves it to the caller to send the body. False: the request is answered.
bool nl_http_end_members(struct nl_http_request *request, const Nodelink__V1__ReplyHeader *header,
                         struct nl_buf *text, json_t *object);

#endif
