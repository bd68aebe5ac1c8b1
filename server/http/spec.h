// Parses the JSON bodies of POST /v1/tasks and POST /v1/runs.
#ifndef NODELINK_SERVER_HTTP_SPEC_H
#define NODELINK_SERVER_HTTP_SPEC_H

#include <jansson.h>
#include <nodelink/v1/control.pb-c.h>

#include "common/http/http.h"

// Parses the body. After NL_OK, free *ret with protobuf_c_message_free_unpacked(m, NULL). Returns
// NL_EINVAL with a message for an unknown field or a wrong type, or NL_ENOMEM.
int nl_http_spec_parse(json_t *body, Nodelink__V1__SubmitTaskRequest **ret, char *error_text,
                       size_t error_size);

// Parses the body as a JSON object, which the caller owns. Returns NULL with a message if the body
// is not a JSON object.
json_t *nl_http_body_parse(const char *text, size_t len, char *error_text, size_t error_size);
// The same, but also refuses empty fields. Not for a definition, in which GET returns some.
json_t *nl_http_fields_parse(const char *text, size_t len, char *error_text, size_t error_size);

// Returns the JSON schema of the accepted body, which the caller owns, or NULL if out of memory.
json_t *nl_http_submit_schema(void);

// Sends the HTTP response for a task submission's reply. Defined in tasks.c.
void nl_http_submitted(struct nl_http_request *request, const ProtobufCMessage *reply);

// Serve POST /v1/tasks and POST /v1/runs with this body, which they may change.
struct nl_server;
void nl_http_submit_task(struct nl_http_request *request, struct nl_server *server, json_t *body);
void nl_http_create_run(struct nl_http_request *request, struct nl_server *server, json_t *body);

// Describes a request body in which one JSON object holds both the plan and the request's own
// fields.
struct nl_plan_body {
    ProtobufCMessage *message;         // from nl_message_new, with its defaults
    const char *const (*fields)[2];    // pairs of JSON name and field name; NULL-terminated
    Nodelink__V1__RunPlan **ret_plan;  // where to store the plan
};
// Parses the body. Returns NL_OK, NL_EINVAL with a message, or NL_ENOMEM. Values that were set
// before an error are kept.
int nl_http_plan_parse(json_t *object, const struct nl_plan_body *body, char *error_text,
                       size_t error_size);

#endif
