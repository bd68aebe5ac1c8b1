// The address at which people open the web UI. Loop thread.
#ifndef NODELINK_SERVER_BASE_WEB_URL_H
#define NODELINK_SERVER_BASE_WEB_URL_H

#include "server/base/parts.h"

enum { NL_WEB_URL_SIZE = 320 };

// http-public-url, or else this node's own HTTP address, without a final slash. "": there is none.
// Returns `out`.
char *nl_web_url(const struct nl_server *server, char out[NL_WEB_URL_SIZE]);

#endif
