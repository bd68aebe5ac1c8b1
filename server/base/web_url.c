#include "server/base/web_url.h"

#include <stdio.h>
#include <string.h>

static const char *find_first_working_url(struct nl_cluster *cluster) {
    const struct nl_cluster_peer_status *peer = nl_cluster_peer_next(cluster, 0);
    for (; peer != NULL; peer = nl_cluster_peer_next(cluster, peer->id)) {
        bool works = peer->id == nl_cluster_id(cluster) ||
                     (!peer->gone && !peer->cut_off && peer->unreached_ms == 0);
        if (works && peer->http_url[0] != '\0') {
            return peer->http_url;
        }
    }
    return "";
}

static char *copy_url(const char *url, char out[NL_WEB_URL_SIZE]) {
    int len = (int)strlen(url);
    snprintf(out, NL_WEB_URL_SIZE, "%.*s", len - (len > 0 && url[len - 1] == '/'), url);
    return out;
}

char *nl_web_url(const struct nl_server *server, char out[NL_WEB_URL_SIZE]) {
    if (server->settings->http_public_url != NULL) {
        return copy_url(server->settings->http_public_url, out);
    }
    return copy_url(server->cluster != NULL ? find_first_working_url(server->cluster) : "", out);
}

char *nl_web_url_nearest(const struct nl_server *server, char out[NL_WEB_URL_SIZE]) {
    if (server->settings->http_public_url == NULL && server->cluster != NULL) {
        uint64_t id = nl_cluster_id(server->cluster);
        const struct nl_cluster_peer_status *self = nl_cluster_peer_next(server->cluster, id - 1);
        if (self != NULL && self->id == id && self->http_url[0] != '\0') {
            return copy_url(self->http_url, out);
        }
    }
    return nl_web_url(server, out);
}
