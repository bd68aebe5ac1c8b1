// The web UI at `/`: one file that includes its style and script. It contains no data, so anybody
// may read it. It fetches what it shows from the API, with a token. Loop thread.
#ifndef NODELINK_SERVER_HTTP_PAGE_H
#define NODELINK_SERVER_HTTP_PAGE_H

#include "common/http/http.h"

void nl_http_page(struct nl_http_request *request, void *user);
// Serves the terminal emulator, which the web UI fetches when a terminal opens.
void nl_http_xterm(struct nl_http_request *request, void *user);

// If the node that served the web UI fails, the UI continues with the other nodes. Nodes therefore
// allow cross-origin requests from the UI. Such requests carry a token in a header as usual, and
// never use cookies.

// Whether an origin is a node of the cluster. `user` is the nl_server.
bool nl_http_page_is_nodes(void *user, const char *origin);

#endif
