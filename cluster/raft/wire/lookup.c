#include "cluster/raft/wire/lookup.h"

#include <stdio.h>
#include <stdlib.h>

#include "cluster/raft/wire/place.h"
#include "common/base/err.h"
#include "common/config/config.h"

struct nl_lookup {
    uv_getaddrinfo_t request;
    struct nl_lookups *lookups;
    void *asker;
    struct nl_lookup **slot;  // NULL: dropped
};

static void on_resolved(uv_getaddrinfo_t *request, int status, struct addrinfo *list) {
    struct nl_lookup *lookup = request->data;
    struct nl_lookups *lookups = lookup->lookups;
    if (lookup->slot != NULL) {
        *lookup->slot = NULL;
        lookups->on_answer(lookup->asker, status, list);
    }
    uv_freeaddrinfo(list);
    free(lookup);
    lookups->pending--;
    lookups->on_ended(lookups->user);
}

static bool resolve(struct nl_lookups *lookups, const char *host, uint16_t port, void *asker,
                    struct nl_lookup **slot) {
    struct addrinfo hints = {.ai_family = AF_UNSPEC, .ai_socktype = SOCK_STREAM};
    char service[8];
    struct nl_lookup *lookup = malloc(sizeof *lookup);
    if (lookup == NULL) {
        return false;
    }
    *lookup = (struct nl_lookup){
        .request.data = lookup, .lookups = lookups, .asker = asker, .slot = slot};
    (void)snprintf(service, sizeof service, "%u", port);
    if (uv_getaddrinfo(lookups->loop, &lookup->request, on_resolved, host, service, &hints) != 0) {
        free(lookup);
        return false;
    }
    *slot = lookup;
    lookups->pending++;
    return true;
}

bool nl_lookup_start(struct nl_lookups *lookups, const char *address, void *asker,
                     struct nl_lookup **slot) {
    char *host = NULL;
    uint16_t port = 0;
    struct sockaddr_storage numeric;
    if (nl_parse_address(address, &host, &port) != NL_OK) {
        return false;
    }
    bool started = true;
    if (nl_place_numeric(host, port, &numeric)) {
        lookups->on_answer(asker, 0, &(struct addrinfo){.ai_addr = (struct sockaddr *)&numeric});
    } else {
        started = resolve(lookups, host, port, asker, slot);
    }
    free(host);
    return started;
}

void nl_lookup_drop(struct nl_lookup **slot) {
    if (*slot != NULL) {
        (*slot)->slot = NULL;
        (void)uv_cancel((uv_req_t *)&(*slot)->request);
        *slot = NULL;
    }
}
