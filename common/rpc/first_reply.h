// Sends one call to each server in turn until one answers. It blocks and runs its own event loop,
// so use it only in commands that have no loop.
#ifndef NODELINK_COMMON_RPC_FIRST_REPLY_H
#define NODELINK_COMMON_RPC_FIRST_REPLY_H

#include <stddef.h>

#include "common/rpc/rpc.h"

struct nl_rpc_first_reply {
    char *const *servers;  // HOST:PORT, tried in turn
    size_t n_servers;
    const struct nl_rpc_tls *tls;  // NULL: no TLS
    const ProtobufCServiceDescriptor *service;
    const char *method;
    const ProtobufCMessage *request;
    const struct nl_rpc_metadata *metadata;  // or NULL
};

struct nl_rpc_answer {
    ProtobufCMessage *reply;  // free with nl_rpc_message_free; NULL: none
    enum nl_rpc_code code;
    char text[1024];  // the error; names the server if it did not answer
};

// Any answer is final, including a refusal. The next server is tried if one is unreachable, has no
// quorum or does not know the method. Returns true if the call succeeded.
bool nl_rpc_first_reply(const struct nl_rpc_first_reply *ask, struct nl_rpc_answer *ret);

#endif
