#include "server/base/addresses.h"

#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"

static int append_address(struct nl_addresses *addresses, const char *text) {
    char **list = realloc(addresses->list, (addresses->count + 1) * sizeof *list);
    if (list == NULL) {
        return NL_ENOMEM;
    }
    addresses->list = list;
    list[addresses->count] = strdup(text);
    return list[addresses->count] != NULL ? (addresses->count++, NL_OK) : NL_ENOMEM;
}

int nl_addresses_read(struct nl_cluster *cluster, struct nl_addresses *ret) {
    const struct nl_cluster_peer_status *peer = nl_cluster_peer_next(cluster, 0);
    int rv = NL_OK;
    *ret = (struct nl_addresses){0};
    for (; rv == NL_OK && peer != NULL; peer = nl_cluster_peer_next(cluster, peer->id)) {
        rv = peer->grpc_address[0] != '\0' ? append_address(ret, peer->grpc_address) : NL_OK;
    }
    if (rv != NL_OK) {
        nl_addresses_close(ret);
    }
    return rv;
}

bool nl_addresses_same(const struct nl_addresses *a, const struct nl_addresses *b) {
    bool same = a->count == b->count;
    for (size_t i = 0; same && i < a->count; i++) {
        same = strcmp(a->list[i], b->list[i]) == 0;
    }
    return same;
}

void nl_addresses_close(struct nl_addresses *addresses) {
    for (size_t i = 0; i < addresses->count; i++) {
        free(addresses->list[i]);
    }
    free(addresses->list);
    *addresses = (struct nl_addresses){0};
}
