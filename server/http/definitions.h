// Groups, jobs, roles, users and group mappings over HTTP, in the form of common/json/definition.h.
// The same handlers serve every kind, which they take from the route's flags.
#ifndef NODELINK_SERVER_HTTP_DEFINITIONS_H
#define NODELINK_SERVER_HTTP_DEFINITIONS_H

#include "common/http/http.h"
#include "common/json/definition.h"

#define NL_HTTP_KIND_SHIFT 16u
#define NL_HTTP_KIND(kind) ((unsigned)NL_KIND_##kind << NL_HTTP_KIND_SHIFT)

void nl_http_definitions_list(struct nl_http_request *request, void *user);
void nl_http_definitions_show(struct nl_http_request *request, void *user);
void nl_http_definitions_set(struct nl_http_request *request, void *user);
void nl_http_definitions_remove(struct nl_http_request *request, void *user);

// Parses the request body into a change to the object named in the path. Returns NULL after
// refusing the request.
Nodelink__V1__ConfigChange *nl_http_definition_take(struct nl_http_request *request,
                                                    enum nl_kind kind);
// Copies ?dry-run and ?if-revision into the message, which must own its parts. Returns false after
// refusing the request.
bool nl_http_definition_options(struct nl_http_request *request, const ProtobufCMessage *message);
// Responds with `object`, which this takes, the report in `reply`, and the text for ?yaml.
void nl_http_definition_reply(struct nl_http_request *request, enum nl_kind kind,
                              const ProtobufCMessage *reply, json_t *object);

#endif
