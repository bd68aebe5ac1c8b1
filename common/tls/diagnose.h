// Diagnoses TLS connection failures. gRPC reports only that a peer is unavailable, so this module
// opens and closes one connection of its own, to the same address with the same files.
#ifndef NODELINK_COMMON_TLS_DIAGNOSE_H
#define NODELINK_COMMON_TLS_DIAGNOSE_H

#include <stdint.h>

struct nl_proxy;
struct nl_tls_pem;

// The names of the settings or environment variables that the messages should mention.
struct nl_tls_terms {
    const char *ca;     // "tls-ca-file"
    const char *cert;   // "tls-cert-file and tls-key-file"
    const char *plain;  // "insecure"
};

struct nl_tls_diagnose {
    const char *address;                         // HOST:PORT
    const char *ca_file, *cert_file, *key_file;  // ca_file is NULL if TLS is not used
    const char *server_name;                     // the name to verify instead of HOST, or NULL
    const struct nl_tls_pem *pem;  // used instead of the files, which then only name it; or NULL
    const struct nl_proxy *proxy;  // NULL: that of the process
    const struct nl_tls_terms *terms;
    uint32_t timeout_ms;  // in total, excluding name resolution
};

struct nl_tls_diagnosis {
    char why[400];   // "its certificate expired on ...", where "it" is the peer
    char next[300];  // the recommended next step for the user
    bool is_proxy;   // the HTTP proxy failed, so TLS was not tried
    bool no_target;  // with `is_proxy`: the proxy works, but reports that it cannot reach the peer
};

// Connects to the peer and describes the problem in *ret. Returns false if it finds no problem with
// TLS or the proxy. Blocks, and may run on any thread. SIGPIPE must be ignored.
bool nl_tls_diagnose(const struct nl_tls_diagnose *ask, struct nl_tls_diagnosis *ret);

#endif
