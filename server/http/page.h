// The web page for the fleet, at `/`: one file with its style and script. It has no data in it, so
// that anybody may read it; what it shows it asks the API for, with a token. Loop thread.
#ifndef NODELINK_SERVER_HTTP_PAGE_H
#define NODELINK_SERVER_HTTP_PAGE_H

#include "common/http/http.h"
#include "server/base/settings.h"

extern const char nl_page_html[];  // page/page.html with the files beside it

void nl_http_page(struct nl_http_request *request, void *user);

// When the node that gave the page is gone, the page goes on with the others: so they let it read
// what they reply, with a token in a header as ever, and never with cookies.

// Where a node's page is, by its settings: "https://host:port"; "": nowhere.
#define NL_PAGE_URL_SIZE 300
void nl_http_page_url(const struct nl_settings *settings, char out[NL_PAGE_URL_SIZE]);
// Whether a page's origin is a node of the cluster. user: the nl_server.
bool nl_http_page_is_nodes(void *user, const char *origin);

#endif
