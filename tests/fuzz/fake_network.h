// Replaces the gRPC server. It passes calls to a node's services in the same order as
// common/rpc/deliver.c. Every outgoing connection fails.
#ifndef NODELINK_TESTS_FUZZ_FAKE_NETWORK_H
#define NODELINK_TESTS_FUZZ_FAKE_NETWORK_H

#include "tests/fuzz/fake_call.h"

enum { FAKE_MESSAGES_MAX = 128 };

// The client's side of a call. It is valid until fake_network_close.
struct fake_client {
    struct nl_rpc_call call;
    const struct nl_rpc_service *service;
    const struct nl_rpc_method *method;
    const ProtobufCMessageDescriptor *input;
    char path[128];
    ProtobufCMessage *messages[FAKE_MESSAGES_MAX];
    unsigned sent, delivered;
    bool started, admitted, half_closed, half_close_delivered;
    // Can modify a message just before the handler receives it. May be NULL.
    void (*on_deliver)(void *client, ProtobufCMessage *message);
    struct fake_client *next;
};

// Creates a call, which starts at the next delivery. Returns NULL if the method does not exist.
struct fake_client *fake_client_new(const char *method, const char *authorization);
// Queues a request and returns it, borrowed until the next delivery. Returns NULL if the bytes are
// not a valid request, or if the client cannot send any more.
const void *fake_client_send(struct fake_client *client, const uint8_t *data, size_t len);

// Runs the callbacks that are due. Returns false if there were none.
bool fake_network_deliver(void);
// Checks that every call ended once and was released, and frees the clients.
void fake_network_close(void);

#endif
