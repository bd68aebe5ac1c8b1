// Why a connection failed, if TLS is why. gRPC says no more than that a peer can't be had, so this
// makes one connection of its own, to the same address with the same files, and ends it.
#ifndef NODELINK_COMMON_TLS_DIAGNOSE_H
#define NODELINK_COMMON_TLS_DIAGNOSE_H

#include <stdbool.h>
#include <stdint.h>

// How the reader gives the files: the names of settings or of the environment.
struct nl_tls_terms {
    const char *ca;     // "tls-ca-file"
    const char *cert;   // "tls-cert-file and tls-key-file"
    const char *plain;  // "insecure"
};

struct nl_tls_diagnose {
    const char *address;                         // HOST:PORT
    const char *ca_file, *cert_file, *key_file;  // no ca_file: the caller speaks without TLS
    const char *server_name;                     // to verify instead of HOST; or NULL
    const struct nl_tls_terms *terms;
    uint32_t timeout_ms;  // for all of it but the look-up of a name
};

struct nl_tls_diagnosis {
    char why[400];   // "its certificate expired on ...": "it" is the peer
    char next[300];  // what to do
};

// Blocks. False: TLS is not why, or nothing was found out. SIGPIPE must be ignored. Any thread.
bool nl_tls_diagnose(const struct nl_tls_diagnose *ask, struct nl_tls_diagnosis *ret);

#endif
