// Checks that a server responds, by calling its own port. Connecting is not enough, because the
// kernel completes connections even for a listener that no longer accepts them.

#include <grpc/health/v1/health.pb-c.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/config/config.h"
#include "common/rpc/internal.h"

struct nl_rpc_check {
    struct nl_rpc_server *server;  // NULL: the server is stopping
    struct nl_rpc_channel *channel;
    uint64_t handshakes;  // the server's TLS handshake count before the check
    void (*done)(void *user, const struct nl_rpc_status *status);
    void *user;
};

// Returns true if the server rejected the client certificate of this check, which is the server's
// own certificate. A rejection still shows that the server responds.
static bool was_certificate_rejected(const struct nl_rpc_check *check,
                                     const struct nl_rpc_status *status) {
    const struct nl_rpc_server *server = check->server;
    return status->code == NL_RPC_UNAVAILABLE && server != NULL && server->tls != NULL &&
           nl_rpc_tls_handshakes(server->tls) > check->handshakes;
}

static void on_health_reply(void *user, const struct nl_rpc_status *status,
                            ProtobufCMessage *reply) {
    static const struct nl_rpc_status ok = {NL_RPC_OK, ""};
    struct nl_rpc_check *check = user;
    bool refused = was_certificate_rejected(check, status);
    nl_rpc_message_free(reply);
    nl_rpc_check_forget(check->server);
    check->done(check->user, refused ? &ok : status);
    nl_rpc_channel_free(check->channel);
    free(check);
}

void nl_rpc_check_forget(struct nl_rpc_server *server) {
    if (server != NULL && server->check != NULL) {
        server->check->server = NULL;
        server->check = NULL;
    }
}

// Returns the address to call. It is loopback if the server listens on all addresses.
static char *make_self_target(const char *address) {
    char *host = NULL, *target = NULL;
    uint16_t port;
    if (nl_parse_address(address, &host, &port) != NL_OK) {
        return NULL;
    }
    bool any = strcmp(host, "0.0.0.0") == 0 || strcmp(host, "::") == 0;
    int n = any ? asprintf(&target, "127.0.0.1:%u", (unsigned)port) : 0;
    free(host);
    return n < 0 ? NULL : any ? target : strdup(address);
}

static int start_health_call(struct nl_rpc_check *check, const char *target, uint64_t timeout_ms,
                             struct nl_rpc_call **ret_call) {
    struct nl_rpc_server *server = check->server;
    Grpc__Health__V1__HealthCheckRequest request = GRPC__HEALTH__V1__HEALTH_CHECK_REQUEST__INIT;
    const struct nl_rpc_call_options options = {.timeout_ms = timeout_ms};
    int rv = nl_rpc_channel_to_self(server->rpc, target, server->tls, &check->channel);
    if (rv != NL_OK) {
        return rv;
    }
    check->handshakes = server->tls != NULL ? nl_rpc_tls_handshakes(server->tls) : 0;
    return nl_rpc_unary(check->channel, &grpc__health__v1__health__descriptor, "Check", &options,
                        &request.base, on_health_reply, check, ret_call);
}

int nl_rpc_server_check(struct nl_rpc_server *server, const char *address, uint64_t timeout_ms,
                        void (*done)(void *user, const struct nl_rpc_status *status), void *user,
                        struct nl_rpc_call **ret_call) {
    if (server->stopping || server->check != NULL) {
        return NL_EBUSY;
    }
    char *target = make_self_target(address);
    struct nl_rpc_check *check = calloc(1, sizeof *check);
    int rv = NL_ENOMEM;
    if (target != NULL && check != NULL) {
        *check = (struct nl_rpc_check){.server = server, .done = done, .user = user};
        rv = start_health_call(check, target, timeout_ms, ret_call);
    }
    free(target);
    if (rv == NL_OK) {
        server->check = check;
    } else if (check != NULL) {
        nl_rpc_channel_free(check->channel);
        free(check);
    }
    return rv;
}
