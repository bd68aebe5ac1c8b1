// Parses a run's plan from JSON: the body of POST /v1/runs.
#ifndef NODELINK_SERVER_HTTP_PLAN_H
#define NODELINK_SERVER_HTTP_PLAN_H

#include <jansson.h>
#include <nodelink/v1/control.pb-c.h>

// Describes a request body in which one JSON object holds both the plan and the request's own
// fields.
struct nl_plan_body {
    ProtobufCMessage *message;         // from nl_message_new, with its defaults
    const char *const (*fields)[2];    // pairs of JSON name and field name; NULL-terminated
    Nodelink__V1__RunPlan **ret_plan;  // where to store the plan
};
// Parses the body. Returns NL_OK, NL_EINVAL with a message, or NL_ENOMEM. Values that were set
// before an error are kept.
int nl_http_plan_parse(const char *text, size_t len, const struct nl_plan_body *body,
                       char *error_text, size_t error_size);

#endif
