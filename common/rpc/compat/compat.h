// Everything that differs between the supported versions of gRPC. The build compiles one of the two
// implementations in this folder.
#ifndef NODELINK_COMMON_RPC_COMPAT_COMPAT_H
#define NODELINK_COMMON_RPC_COMPAT_COMPAT_H

#include <grpc/grpc.h>
#include <grpc/grpc_security.h>
#ifdef NL_GRPC_CURRENT
#include <grpc/credentials.h>
#endif

#ifdef __cplusplus
extern "C" {
#endif

// Receives gRPC's log, on any thread. gRPC aborts the process after a fatal message.
typedef void (*nl_grpc_log_fn)(const char *message, bool is_fatal);

// Redirects the log and calls grpc_init. Threads that start here inherit the caller's signal mask.
void nl_grpc_init(nl_grpc_log_fn log);

// Sets the certificates of a TLS client. Takes `identity` and copies `roots`.
void nl_grpc_set_certificates(grpc_tls_credentials_options *options, const char *roots,
                              grpc_tls_identity_pairs *identity);

// Returns the release of the library, such as "1.51".
const char *nl_grpc_release(void);

// Returns true if the library itself limits the headers of a call.
bool nl_grpc_limits_headers(void);

struct nl_grpc_limits {
    int metadata_bytes_max;
    int keepalive_timeout_ms;
    bool probes_bandwidth;
};

// Fills in the channel arguments that only this version needs, and returns their number.
enum { NL_GRPC_ARGS_MAX = 8 };
size_t nl_grpc_extra_args(const struct nl_grpc_limits *limits, grpc_arg ret[NL_GRPC_ARGS_MAX]);

#ifdef __cplusplus
}
#endif

#endif
