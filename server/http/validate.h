// Refuses the parts of a request that its route would ignore. The flags in the table of routes
// declare what each route uses, so a route without flags accepts the least. Loop thread.
#ifndef NODELINK_SERVER_HTTP_VALIDATE_H
#define NODELINK_SERVER_HTTP_VALIDATE_H

#include <protobuf-c/protobuf-c.h>

#include "common/http/http.h"

// These continue enum nl_http_flag.
enum {
    NL_HTTP_BODY = 1 << 8,         // the handler reads the body
    NL_HTTP_CREATES = 1 << 9,      // the parameter `id` names the new task or run
    NL_HTTP_REPEATABLE = 1 << 10,  // a POST that has no further effect when it is repeated
    NL_HTTP_NO_WARN = 1 << 11,     // the parameter `no-warn` applies to the route's call
};

// Runs before every handler. Turns an Idempotency-Key into the parameter `id`. Returns false after
// refusing the request.
bool nl_http_validate(struct nl_http_request *request, void *user);

// Adds the rules in ?no-warn= to the no_warn list of `message`, which must own its parts. Returns
// NL_OK or NL_ENOMEM.
int nl_http_add_no_warn(const struct nl_http_request *request, ProtobufCMessage *message);

#endif
