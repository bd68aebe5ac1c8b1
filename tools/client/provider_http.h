// One HTTP request to an identity provider. Blocking.
#ifndef NODELINK_TOOLS_CLIENT_PROVIDER_HTTP_H
#define NODELINK_TOOLS_CLIENT_PROVIDER_HTTP_H

#include <stddef.h>

#include "common/base/buf.h"

struct nl_provider_call {
    const char *url;
    const char *form;    // for a POST request; NULL: a GET request
    const char *bearer;  // the token for the Authorization header; or NULL
    long timeout_ms;     // 0: 30 seconds
};

// Does not follow redirects. Returns the HTTP status, or 0 with the reason in `why`.
long nl_provider_http(const struct nl_provider_call *call, struct nl_buf *body, char *why,
                      size_t why_size);

#endif
