// What a task is asked for with, from JSON: the body of POST /v1/tasks.
#ifndef NODELINK_SERVER_HTTP_SPEC_H
#define NODELINK_SERVER_HTTP_SPEC_H

#include <jansson.h>
#include <nodelink/v1/control.pb-c.h>

#include "common/http/http.h"

// NL_OK, and the request is freed with protobuf_c_message_free_unpacked(m, NULL); NL_EINVAL with a
// sentence: not JSON, an unknown field, a wrong type; NL_ENOMEM.
int nl_http_spec_parse(const char *text, size_t len, Nodelink__V1__SubmitTaskRequest **ret,
                       char *error_text, size_t error_size);

// The body, if it is a JSON object; owned. NULL with a sentence: it isn't.
json_t *nl_http_body_parse(const char *text, size_t len, char *error_text, size_t error_size);

// What is taken, as a JSON schema. Owned by the caller; NULL: no memory.
json_t *nl_http_submit_schema(void);

// Answers with the reply to a submit (tasks.c).
void nl_http_submitted(struct nl_http_request *request, const ProtobufCMessage *reply);

#endif
