// Addresses that stand for several nodes, such as that of a load balancer.
//
// An address counts as shared once a node with another advertised address has answered there. It
// may also be only another name for one node. Everything that the client does for a shared address
// is harmless in that case.

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#include "common/base/clock.h"
#include "common/base/text.h"
#include "common/proto/forward.h"
#include "tools/client/internal.h"

enum { MEMBERS_MAX = 32, RECONNECT_GAP_MS = 1000 };

struct route {
    uint64_t id;
    char address[NL_CLIENT_ADDRESS_SIZE];  // as the member advertises it
    char via[NL_CLIENT_ADDRESS_SIZE];
};

// A command lists the members with one client and often calls them with others, so the routes
// outlive a client.
static thread_local struct {
    struct route members[MEMBERS_MAX];
    size_t n_members;
} routes;

static size_t find_route(const char *address) {
    size_t i = 0;
    while (i < routes.n_members && strcmp(routes.members[i].address, address) != 0) {
        i++;
    }
    return i;
}

void nl_shared_classify(struct nl_client_node *node, const Nodelink__V1__GetStatusReply *status) {
    bool is_own = *status->grpc_address == '\0' || strcmp(status->grpc_address, node->address) == 0;
    if (node->kind != NL_ADDRESS_SHARED) {
        node->kind = is_own ? NL_ADDRESS_OWN : NL_ADDRESS_SHARED;
    }
}

// Removed members stay in the list, because `node remove` waits for them to stop.
void nl_shared_learn(struct nl_client_node *node, const Nodelink__V1__GetStatusReply *status) {
    nl_shared_classify(node, status);
    if (node->kind != NL_ADDRESS_SHARED) {
        return;
    }
    for (size_t i = 0; i < status->n_members; i++) {
        const Nodelink__V1__Member *member = status->members[i];
        size_t at = find_route(member->grpc_address);
        if (at == MEMBERS_MAX || strcmp(member->grpc_address, node->address) == 0) {
            continue;
        }
        struct route *route = &routes.members[at];
        // If each node has another name, the address at which it answered needs no forwarding.
        if (at == routes.n_members || member->id == status->node_id) {
            snprintf(route->via, sizeof route->via, "%s", node->address);
        }
        route->id = member->id;
        snprintf(route->address, sizeof route->address, "%s", member->grpc_address);
        routes.n_members += at == routes.n_members;
    }
}

struct nl_client_node *nl_shared_route(struct nl_client *client, const char *address,
                                       uint64_t *ret_id) {
    size_t at = find_route(address);
    struct nl_client_node *via =
        at < routes.n_members ? nl_client_find_node(client, routes.members[at].via) : NULL;
    if (via == NULL) {
        return NULL;
    }
    via->kind = NL_ADDRESS_SHARED;
    *ret_id = routes.members[at].id;
    return via;
}

bool nl_client_forwards(struct nl_client *client, const char *address) {
    uint64_t id;
    return nl_shared_route(client, address, &id) != NULL;
}

bool nl_shared_is_possible(const struct nl_client *client, const struct nl_client_node *node) {
    if (node->kind != NL_ADDRESS_UNKNOWN) {
        return node->kind == NL_ADDRESS_SHARED;
    }
    if (client->learned.n_addresses > 0) {
        return !nl_client_target_has(&client->learned, node->address);
    }
    return client->n_nodes == 1;
}

bool nl_client_may_be_balanced(const struct nl_client *client) {
    return nl_shared_is_possible(client, &client->nodes[client->current]);
}

// Many calls fail together, and each must not open a connection of its own.
void nl_shared_reconnect(const struct nl_client *client, struct nl_client_node *node) {
    uint64_t now = nl_clock_mono_ms();
    if (nl_shared_is_possible(client, node) && node->channel != NULL &&
        now >= node->reconnected_ms + RECONNECT_GAP_MS &&
        nl_rpc_channel_is_connected(node->channel)) {
        node->reconnected_ms = now;
        nl_rpc_channel_reconnect(node->channel);
    }
}

void nl_shared_explain_stream(struct nl_client *client, struct nl_client_error *error) {
    struct nl_client_node *node = nl_client_find_node(client, error->address);
    if (node != NULL && nl_client_target_has(client->target, node->address)) {
        nl_text_format(node->stream_error, sizeof node->stream_error, "%s", error->text);
        return;
    }
    for (size_t i = 0; error->unreachable && i < client->n_nodes; i++) {
        const struct nl_client_node *shared = &client->nodes[i];
        if (*shared->stream_error != '\0' && nl_shared_is_possible(client, shared)) {
            nl_text_format(error->text, sizeof error->text,
                           "%s, and a direct connection to %s failed", shared->stream_error,
                           error->address);
            return;
        }
    }
}

// ---- forwarded calls -------------------------------------------------------

bool nl_shared_read_failure(struct nl_client_error *error) {
    if (error->reason == NL_RPC_REASON_FORWARD_FAILED ||
        error->reason == NL_RPC_REASON_FORWARD_UNREACHABLE) {
        error->unreachable = error->reason == NL_RPC_REASON_FORWARD_UNREACHABLE;
        snprintf(error->next, sizeof error->next, "check that node with nodelink status");
        return true;
    }
    return error->unreachable || error->connection_lost;
}
