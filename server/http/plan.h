// What is to be done on many agents, from JSON: the body of POST /v1/runs.
#ifndef NODELINK_SERVER_HTTP_PLAN_H
#define NODELINK_SERVER_HTTP_PLAN_H

#include <jansson.h>
#include <nodelink/v1/control.pb-c.h>

// A request whose plan is made from the same object as its own fields.
struct nl_plan_body {
    ProtobufCMessage *message;         // with its defaults, by nl_message_new
    const char *const (*fields)[2];    // its own: names in JSON and in the message; ended by NULL
    Nodelink__V1__RunPlan **ret_plan;  // where its plan belongs
};
// NL_OK; NL_EINVAL with a sentence; NL_ENOMEM. What was set before an error stays.
int nl_http_plan_parse(const char *text, size_t len, const struct nl_plan_body *body,
                       char *error_text, size_t error_size);

#endif
