#include "server/base/web_url.h"

#include <stdio.h>
#include <string.h>

char *nl_web_url(const struct nl_server *server, char out[NL_WEB_URL_SIZE]) {
    const char *url = server->settings->http_public_url;
    if (url == NULL && server->cluster != NULL) {
        uint64_t id = nl_cluster_id(server->cluster);
        const struct nl_cluster_peer_status *self = nl_cluster_peer_next(server->cluster, id - 1);
        url = self != NULL && self->id == id ? self->http_url : NULL;
    }
    url = url != NULL ? url : "";
    int len = (int)strlen(url);
    snprintf(out, NL_WEB_URL_SIZE, "%.*s", len - (len > 0 && url[len - 1] == '/'), url);
    return out;
}
