// The address at which people open the web UI. Loop thread.
#ifndef NODELINK_SERVER_BASE_WEB_URL_H
#define NODELINK_SERVER_BASE_WEB_URL_H

#include "server/base/parts.h"

enum { NL_WEB_URL_SIZE = 320 };

// Writes the web UI's URL to `out` and returns `out`. It is http-public-url or else this node's own
// HTTP address, without a trailing slash, or "" if there is neither.
char *nl_web_url(const struct nl_server *server, char out[NL_WEB_URL_SIZE]);

#endif
