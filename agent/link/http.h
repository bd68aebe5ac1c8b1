// What the agent shows to its own host: /healthz and /metrics on `http-listen`, loopback only and
// without credentials. Loop thread.
#ifndef NODELINK_AGENT_LINK_HTTP_H
#define NODELINK_AGENT_LINK_HTTP_H

#include "agent/link/core/core.h"
#include "agent/link/streams.h"
#include "agent/link/traces.h"
#include "common/http/http.h"

struct nl_link_http {
    const struct nl_link_core *core;        // set by the caller; borrowed
    const struct nl_link_streams *streams;  // the same
    const struct nl_link_traces *traces;    // the same
    const char *agent_id;                   // the same
    const char *cert_file;                  // the same; NULL: the agent has no certificate
    struct nl_http_server *server;          // NULL: not wanted, or stopped
    uint64_t started_ms;
};

// NL_OK too without an address (NULL). Errors as nl_http_server_new.
int nl_link_http_open(struct nl_link_http *http, uv_loop_t *loop, const char *address,
                      char *error_text, size_t error_size);
// Its handles end with the loop's next turns.
void nl_link_http_close(struct nl_link_http *http);

#endif
