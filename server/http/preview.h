// Shared by the routes that preview or start a run (runs.c). Loop thread.
#ifndef NODELINK_SERVER_HTTP_PREVIEW_H
#define NODELINK_SERVER_HTTP_PREVIEW_H

#include <jansson.h>
#include <nodelink/v1/runs.pb-c.h>

#include "common/http/http.h"

// Converts the reply to a dry run. Returns NULL if memory runs out.
json_t *nl_http_preview_json(const Nodelink__V1__CreateRunReply *reply);
// Reads ?if-plan=, or "" if it is absent. Returns false after sending an error response.
bool nl_http_query_if_plan(struct nl_http_request *request, char **ret);

#endif
