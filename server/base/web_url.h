// The address at which people open the web UI. Loop thread.
#ifndef NODELINK_SERVER_BASE_WEB_URL_H
#define NODELINK_SERVER_BASE_WEB_URL_H

#include "server/base/parts.h"

enum { NL_WEB_URL_SIZE = 320 };

// Writes the URL for invitations and notifications to `out`, without a trailing slash, and returns
// `out`. It is http-public-url, or else the address of the first working member that serves HTTP,
// or "". All nodes choose the same member, because a browser is signed in at only some addresses.
char *nl_web_url(const struct nl_server *server, char out[NL_WEB_URL_SIZE]);
// The same for a link that signs in by itself. It prefers this node to the other members.
char *nl_web_url_nearest(const struct nl_server *server, char out[NL_WEB_URL_SIZE]);

#endif
