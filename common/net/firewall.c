#include "common/net/firewall.h"

#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "common/base/err.h"
#include "common/base/thread.h"
#include "common/config/value.h"
#include "common/net/proxy.h"

enum {
    CONNECT_MS = 1500,  // enough to send a lost SYN again
    PROBES_MAX = 32,
};

struct probe {
    const char *address;
    pthread_t thread;
    bool started, accepted;
};

static void *run_probe(void *user) {
    struct probe *probe = user;
    char *host = NULL, ignored[400];
    uint16_t port = 0;
    if (nl_parse_address(probe->address, &host, &port) != NL_OK) {
        return NULL;
    }
    int fd = nl_proxy_connect(NULL, host, port, CONNECT_MS, ignored, sizeof ignored);
    free(host);
    probe->accepted = fd >= 0;
    if (fd >= 0) {
        close(fd);
    }
    return NULL;
}

bool nl_firewall_uses_node(char *const *used, size_t n_used, char *const *nodes, size_t n_nodes) {
    for (size_t i = 0; i < n_nodes; i++) {
        for (size_t k = 0; k < n_used; k++) {
            if (strcmp(used[k], nodes[i]) == 0) {
                return true;
            }
        }
    }
    return false;
}

bool nl_firewall_hides_nodes(char *const *used, size_t n_used, char *const *nodes, size_t n_nodes) {
    struct probe probes[PROBES_MAX] = {0};
    if (n_nodes == 0 || n_nodes > PROBES_MAX ||
        nl_firewall_uses_node(used, n_used, nodes, n_nodes)) {
        return false;
    }
    for (size_t i = 0; i < n_nodes; i++) {
        probes[i].address = nodes[i];
        probes[i].started = nl_thread_start(&probes[i].thread, run_probe, &probes[i]) == NL_OK;
    }
    bool hidden = true;
    for (size_t i = 0; i < n_nodes; i++) {
        if (probes[i].started) {
            pthread_join(probes[i].thread, NULL);
        }
        hidden = hidden && probes[i].started && !probes[i].accepted;
    }
    return hidden;
}
