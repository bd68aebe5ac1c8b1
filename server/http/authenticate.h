// HTTP authentication: checks a request's token before its body is read. Authorization is shared
// with gRPC (server/control/authorize.h). Loop thread.
#ifndef NODELINK_SERVER_HTTP_AUTHENTICATE_H
#define NODELINK_SERVER_HTTP_AUTHENTICATE_H

#include "common/http/http.h"

// The `authorize` callback of nl_http_options; `user` is the nl_server.
bool nl_http_authenticate(struct nl_http_request *request, void *user);

#endif
