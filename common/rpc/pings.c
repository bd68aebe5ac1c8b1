// Detects servers that reject our pings. By default, gRPC servers and some proxies disconnect a
// client that pings more often than every 5 minutes. gRPC then halves the ping rate, but only for
// that channel, and we create a new channel for each stream. The reason for the disconnect appears
// only in gRPC's log, not in the call's status.

#include <stdio.h>
#include <string.h>

#include "common/base/log.h"
#include "common/rpc/internal.h"

#define ADDRESS_SIZE 300
#define KEPT 16

// A ring of the last KEPT addresses.
struct addresses {
    char list[KEPT][ADDRESS_SIZE];
    unsigned next;
};

static pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER;
static struct addresses peers;    // [lock] peers named in gRPC's log, until their call ends
static struct addresses targets;  // [lock] the addresses as passed to channels

static char *find_address(struct addresses *a, const char *address) {
    for (size_t i = 0; i < KEPT; i++) {
        if (strcmp(a->list[i], address) == 0) {
            return a->list[i];
        }
    }
    return NULL;
}

static void add_address(struct addresses *a, const char *address, size_t len) {
    if (len > 0 && len < ADDRESS_SIZE) {
        snprintf(a->list[a->next++ % KEPT], ADDRESS_SIZE, "%.*s", (int)len, address);
    }
}

void nl_rpc_pings_read_log(const char *line) {
    const char *end = strstr(line, ": Received a GOAWAY");
    if (end != NULL && strstr(end, "too_many_pings") != NULL) {
        pthread_mutex_lock(&mutex);
        add_address(&peers, line, (size_t)(end - line));
        pthread_mutex_unlock(&mutex);
    }
}

void nl_rpc_pings_call_ended(grpc_call *core, const char *target) {
    char *peer = grpc_call_get_peer(core);
    pthread_mutex_lock(&mutex);
    char *found = peer[0] != '\0' ? find_address(&peers, peer) : NULL;
    bool is_new = found != NULL && find_address(&targets, target) == NULL;
    if (found != NULL) {
        found[0] = '\0';
    }
    if (is_new) {
        add_address(&targets, target, strlen(target));
    }
    pthread_mutex_unlock(&mutex);
    gpr_free(peer);
    if (is_new) {
        nl_log(NL_LOG_INFO, "grpc",
               "the server asked for fewer keepalive pings; the interval was increased", "server",
               target, NULL);
    }
}

bool nl_rpc_pings_are_minded(const char *target) {
    pthread_mutex_lock(&mutex);
    bool minded = find_address(&targets, target) != NULL;
    pthread_mutex_unlock(&mutex);
    return minded;
}
