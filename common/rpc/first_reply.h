// One call of whichever server answers first. Blocking: it runs a loop of its own, so it is for
// commands, never for a program that has a loop.
#ifndef NODELINK_COMMON_RPC_FIRST_REPLY_H
#define NODELINK_COMMON_RPC_FIRST_REPLY_H

#include <stdbool.h>
#include <stddef.h>

#include "common/rpc/rpc.h"

struct nl_rpc_first_reply {
    char *const *servers;  // HOST:PORT, tried in turn
    size_t n_servers;
    const struct nl_rpc_tls *tls;  // NULL: plain
    const ProtobufCServiceDescriptor *service;
    const char *method;
    const ProtobufCMessage *request;
    const struct nl_rpc_metadata *metadata;  // or NULL
};

struct nl_rpc_answer {
    ProtobufCMessage *reply;  // nl_rpc_message_free; NULL: none
    enum nl_rpc_code code;
    char text[1024];  // why not, with the server's address if no answer could be had
};

// Whoever answers, also with a refusal, ends it. A server that can't be reached or has no quorum
// does not.
bool nl_rpc_first_reply(const struct nl_rpc_first_reply *ask, struct nl_rpc_answer *ret);

#endif
