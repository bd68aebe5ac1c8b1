// One unary call with the bytes as they are, for a thread that may block. Each has a connection of
// its own, and needs no nl_rpc.
#ifndef NODELINK_COMMON_RPC_ONCE_H
#define NODELINK_COMMON_RPC_ONCE_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "common/rpc/rpc.h"

struct nl_rpc_once {
    const char *address;      // "host:port"
    const char *method;       // "/package.Service/Method"
    bool tls;                 // by the system's CAs, or those of SSL_CERT_FILE
    const void *head, *body;  // of the request, one after the other
    size_t head_len, body_len;
    uint32_t timeout_ms;
    bool (*is_over)(void *user);  // looked at now and then: the call is cancelled. Or NULL
    void *user;
};
enum nl_rpc_code nl_rpc_once(const struct nl_rpc_once *once, char *why, size_t why_size);

#endif
