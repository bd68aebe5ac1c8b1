#include "tools/client/client.h"

#include <assert.h>
#include <nodelink/v1/control.pb-c.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/clock.h"
#include "common/base/err.h"
#include "common/net/dns.h"
#include "common/net/proxy.h"
#include "common/proto/names.h"
#include "tools/client/internal.h"
#include "tools/client/last_node.h"
#include "tools/client/renewal.h"

enum {
    CONNECT_BACKOFF_MS_MAX = 1000,
    MESSAGE_BYTES_MAX = 64 << 20,
    UNPACKED_BYTES_MAX = 256 << 20,
    STAY_MS = 1000,
    LEARN_MS = 500,  // at the end of a command that has done its work
};

static void on_keep(uv_async_t *handle) {
    (void)handle;
}

static int init_metadata(struct nl_client *client) {
    struct nl_rpc_metadata *next = client->metadata;
    client->incarnation = nl_client_incarnation_new(client->target->context_dir);
    if (client->incarnation == NULL) {
        return NL_ENOMEM;
    }
    if (client->target->request_id[0] != '\0') {
        *next++ = (struct nl_rpc_metadata){NL_METADATA_REQUEST_ID, client->target->request_id};
    }
    if (client->target->traceparent[0] != '\0') {
        *next++ = (struct nl_rpc_metadata){NL_METADATA_TRACEPARENT, client->target->traceparent};
    }
    if (client->target->tracestate[0] != '\0') {
        *next++ = (struct nl_rpc_metadata){NL_METADATA_TRACESTATE, client->target->tracestate};
    }
    if (client->target->token == NULL) {
        return NL_OK;
    }
    if (asprintf(&client->authorization, "Bearer %s", client->target->token) < 0) {
        client->authorization = NULL;
        return NL_ENOMEM;
    }
    *next = (struct nl_rpc_metadata){NL_METADATA_AUTHORIZATION, client->authorization};
    return NL_OK;
}

static void start_at_last_node(struct nl_client *client) {
    char address[NL_CLIENT_ADDRESS_SIZE];
    if (client->n_nodes > 1 && nl_last_node_load(client->target, address)) {
        nl_client_prefer(client, address);
    }
    client->remembered = client->current;
}

static int init_nodes(struct nl_client *client) {
    const struct nl_client_target *target = client->target;
    char ignored[NL_CLIENT_ADDRESS_SIZE];
    if (target->learned.addresses != NULL &&
        nl_client_parse_addresses(target->learned.addresses, &client->learned, ignored,
                                  sizeof ignored) != NL_OK) {
        nl_client_target_close(&client->learned);
    }
    client->nodes =
        calloc(target->n_addresses + client->learned.n_addresses, sizeof *client->nodes);
    if (client->nodes == NULL) {
        return NL_ENOMEM;
    }
    for (size_t i = 0; i < target->n_addresses; i++) {
        client->nodes[client->n_nodes++].address = target->addresses[i];
    }
    for (size_t i = 0; i < client->learned.n_addresses; i++) {
        struct nl_client_error unused;
        if (!nl_client_target_has(target, client->learned.addresses[i]) &&
            nl_client_may_contact(target, client->learned.addresses[i], &unused)) {
            client->nodes[client->n_nodes++].address = client->learned.addresses[i];
        }
    }
    for (size_t i = 0; i < client->n_nodes && nl_proxy_address() == NULL; i++) {
        nl_dns_prefetch(client->nodes[i].address, false);
    }
    bool skips = target->learned.first && client->n_nodes > target->n_addresses;
    client->current = client->first = skips ? target->n_addresses : 0;
    start_at_last_node(client);
    return NL_OK;
}

struct nl_client *nl_client_new(const struct nl_client_target *target) {
    assert(target->n_addresses > 0);
    struct nl_client *client = calloc(1, sizeof *client);
    if (client == NULL) {
        return NULL;
    }
    client->target = target;
    nl_rpc_ask_priority();
    if (uv_loop_init(&client->loop) != 0) {
        free(client);
        return NULL;
    }
    nl_monitor_init(client);
    if (uv_async_init(&client->loop, &client->keep, on_keep) != 0 || init_nodes(client) != NL_OK ||
        init_metadata(client) != NL_OK || nl_rpc_new(&client->loop, &client->rpc) != NL_OK ||
        nl_renewal_start(client) != NL_OK) {
        nl_client_free(client);
        return NULL;
    }
    return client;
}

static void on_rpc_closed(void *user) {
    struct nl_client *client = user;
    client->rpc = NULL;
}

static bool ask_members(struct nl_client *client, const char *address, ProtobufCMessage **ret) {
    Nodelink__V1__GetStatusRequest request = NL_BRIEF_STATUS_REQUEST;
    struct nl_client_error error;
    struct nl_client_call call = {
        .method = "GetStatus", .request = &request.base, .timeout_ms = LEARN_MS, .only = address};
    return nl_client_wait(client, &call, ret, &error);
}

// Who the nodes are now, for the next client. On a connection that is there, every 20 minutes, or
// when a node was missed. The interval also bounds how long a replaced CA stays trusted.
static void learn(struct nl_client *client) {
    const struct nl_member_cache *learned = &client->target->learned;
    ProtobufCMessage *reply = NULL;
    if (client->answered[0] == '\0' || !nl_member_cache_is_due(learned, client->missed)) {
        return;
    }
    // Of the target's own nodes one may be there again: they are to be first then.
    bool known = !client->target_answered && !client->missed &&
                 ask_members(client, client->nodes[0].address, &reply);
    if (known || ask_members(client, client->answered, &reply)) {
        nl_member_cache_save(learned, (const Nodelink__V1__GetStatusReply *)reply,
                             !client->target_answered);
        nl_rpc_message_free(reply);
        nl_member_cache_trust(learned, client->target->tls.ca_file, client->answered);
    }
}

void nl_client_free(struct nl_client *client) {
    if (client == NULL) {
        return;
    }
    nl_client_stop_requests(client);
    learn(client);
    nl_renewal_stop(client);
    nl_monitor_close(client);
    for (size_t i = 0; i < client->n_nodes; i++) {
        nl_rpc_channel_free(client->nodes[i].channel);
        client->nodes[i].channel = NULL;  // the callbacks of its streams are still to come
    }
    if (client->rpc != NULL) {
        nl_rpc_close(client->rpc, on_rpc_closed, client);
    }
    while (client->rpc != NULL) {
        uv_run(&client->loop, UV_RUN_ONCE);
    }
    if (client->keep.type == UV_ASYNC) {
        uv_close((uv_handle_t *)&client->keep, NULL);
    }
    uv_run(&client->loop, UV_RUN_DEFAULT);
    int rc = uv_loop_close(&client->loop);
    assert(rc == 0);
    (void)rc;
    nl_client_incarnation_free(client->incarnation);
    free(client->authorization);
    for (size_t i = 0; i < client->n_nodes; i++) {
        free(client->nodes[i].name);
    }
    free(client->nodes);
    nl_client_target_close(&client->learned);
    free(client);
}

struct nl_rpc_channel *nl_client_open_channel(struct nl_client *client, const char *address) {
    struct nl_client_error unused;
    if (!nl_client_may_contact(client->target, address, &unused)) {
        return NULL;
    }
    struct nl_rpc_channel_options options = {
        .tls = client->target->tls.ca_file != NULL ? &client->target->tls : NULL,
        .message_bytes_max = MESSAGE_BYTES_MAX,
        .unpacked_bytes_max = UNPACKED_BYTES_MAX,
        .connect_backoff_ms_max = CONNECT_BACKOFF_MS_MAX,
        .large_windows = client->large_windows,
    };
    struct nl_rpc_channel *channel = NULL;
    return nl_rpc_channel_new(client->rpc, address, &options, &channel) == NL_OK ? channel : NULL;
}

void nl_client_use_large_windows(struct nl_client *client) {
    for (size_t i = 0; i < client->n_nodes && !client->large_windows; i++) {
        nl_rpc_channel_free(client->nodes[i].channel);
        client->nodes[i].channel = NULL;
    }
    client->large_windows = true;
}

bool nl_client_has_large_windows(const struct nl_client *client) {
    return client->large_windows;
}

struct nl_client_node *nl_client_find_node(struct nl_client *client, const char *address) {
    for (size_t i = 0; i < client->n_nodes; i++) {
        if (strcmp(client->nodes[i].address, address) == 0) {
            return &client->nodes[i];
        }
    }
    return NULL;
}

struct nl_rpc_channel *nl_client_node_channel(struct nl_client *client,
                                              struct nl_client_node *node) {
    if (node->channel == NULL) {
        node->channel = nl_client_open_channel(client, node->address);
    } else {
        nl_rpc_channel_reset_backoff(node->channel);
    }
    return node->channel;
}

struct nl_rpc *nl_client_rpc(struct nl_client *client) {
    return client->rpc;
}

uv_loop_t *nl_client_loop(struct nl_client *client) {
    return &client->loop;
}

const struct nl_rpc_metadata *nl_client_metadata(const struct nl_client *client) {
    return nl_client_incarnation_metadata(client->incarnation, client->metadata);
}

uint32_t nl_client_token_version(const struct nl_client *client) {
    return client->token_version;
}

bool nl_client_token_renewed(struct nl_client *client, const struct nl_rpc_status *status,
                             uint32_t version) {
    if (status->code != NL_RPC_UNAUTHENTICATED) {
        return false;
    }
    if (version == client->token_version) {
        nl_renewal_after_refusal(client, status->message);
    }
    return version != client->token_version;
}

const char *nl_client_address(const struct nl_client *client) {
    return client->nodes[client->current].address;
}

const struct nl_client_target *nl_client_target(const struct nl_client *client) {
    return client->target;
}

const char *nl_client_node(const struct nl_client *client, size_t i) {
    return i < client->n_nodes ? client->nodes[i].address : NULL;
}

void nl_client_next(struct nl_client *client, const char *address) {
    struct nl_client_node *node = &client->nodes[client->current];
    // The monitor has just found a working node behind the same address.
    bool stays = node->rerouted_ms != 0 && nl_clock_mono_ms() < node->rerouted_ms + STAY_MS;
    if (strcmp(address, node->address) == 0 && !stays) {
        nl_shared_reconnect(client, node);
        client->current = (client->current + 1) % client->n_nodes;
        client->missed = true;
        client->should_remember |= client->remembered != client->first;
    }
}

void nl_client_prefer(struct nl_client *client, const char *address) {
    const struct nl_client_node *node = nl_client_find_node(client, address);
    if (node != NULL) {
        client->current = (size_t)(node - client->nodes);
    }
}

void nl_client_remember(struct nl_client *client, const struct nl_client_node *node) {
    if (!client->should_remember || node != &client->nodes[client->current]) {
        return;
    }
    client->should_remember = false;
    if (client->current != client->remembered) {
        client->remembered = client->current;
        nl_last_node_save(client->target, client->current != client->first ? node->address : NULL);
    }
}

void nl_client_saw_header(struct nl_client *client, const char *address,
                          const Nodelink__V1__ReplyHeader *header) {
    struct nl_client_node *node = nl_client_find_node(client, address);
    if (header->index > client->index) {
        client->index = header->index;
    }
    if (node == NULL) {
        return;
    }
    if (header->node[0] != '\0' && (node->name == NULL || strcmp(node->name, header->node) != 0)) {
        free(node->name);
        node->name = strdup(header->node);
    }
    nl_client_remember(client, node);
}

uint64_t nl_client_index(const struct nl_client *client) {
    return client->index;
}
