// Makes one blocking unary call with raw bytes. Each call opens its own connection and needs no
// nl_rpc.
#ifndef NODELINK_COMMON_RPC_ONCE_H
#define NODELINK_COMMON_RPC_ONCE_H

#include <stddef.h>
#include <stdint.h>

#include "common/base/buf.h"
#include "common/rpc/rpc.h"

struct nl_rpc_once {
    const char *address;  // "host:port"
    const char *method;   // "/package.Service/Method"
    const char *user_agent;
    bool tls, gzip;
    const char *ca_file;                       // NULL: the CAs of SSL_CERT_FILE, or the system's
    const char *cert_file, *key_file;          // for mutual TLS; or both NULL
    const char *const *names, *const *values;  // metadata headers; must be valid for gRPC
    size_t n_headers;
    const struct nl_buf *request;
    uint32_t timeout_ms;
    bool (*is_over)(void *user);  // polled; true cancels the call. May be NULL
    void *user;
};

struct nl_rpc_once_result {
    enum nl_rpc_code code;
    struct nl_buf message;  // the status message, not NUL-terminated
    struct nl_buf details;  // an encoded google.rpc.Status; or empty
    struct nl_buf response;
};
void nl_rpc_once(const struct nl_rpc_once *once, struct nl_rpc_once_result *ret);
void nl_rpc_once_result_close(struct nl_rpc_once_result *result);

#endif
