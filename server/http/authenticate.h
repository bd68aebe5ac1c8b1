// Who gets in over HTTP: a request is judged by its token before its body is read. What it may do
// then is decided where it is for gRPC. Loop thread.
#ifndef NODELINK_SERVER_HTTP_AUTHENTICATE_H
#define NODELINK_SERVER_HTTP_AUTHENTICATE_H

#include "common/http/http.h"

// `authorize` of nl_http_options; `user` is the nl_server.
bool nl_http_authenticate(struct nl_http_request *request, void *user);

#endif
