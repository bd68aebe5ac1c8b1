// What one node needs, in one file with mode 0600: it holds secrets. `nodelinkd init` and `nodelink
// node` write it, `nodelinkd setup` makes a node of it. Blocking, any thread.
#ifndef NODELINK_COMMON_CONTEXTS_NODE_FILE_H
#define NODELINK_COMMON_CONTEXTS_NODE_FILE_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "common/tls/generate.h"

// Texts are borrowed by nl_node_file_write, owned after nl_node_file_read.
struct nl_node_file {
    uint64_t id;
    bool joins;  // a cluster that is there; else it is one of those that begin it
    bool moves;  // it is a node already, and keeps its data
    char *cluster, *name;
    char *members;  // as in the settings
    char *http;     // HOST:PORT; NULL: none
    char *admin_sha256;
    char *secret;
    char *ca, *cert, *key;           // PEM; NULL, all three: without TLS
    char *issuer_cert, *issuer_key;  // PEM, for hosts that join; NULL: none
    char *incarnation;               // of the cluster, if it was restored; or NULL
    char *settings;                  // further lines of the settings' file; or NULL
};

// NL_EIO, NL_EPERM, NL_ENOMEM.
int nl_node_file_write(const char *path, const struct nl_node_file *file);
// NL_ENOTFOUND, NL_EPERM, NL_EIO; NL_EINVAL: it is none; NL_EVERSION: of a later version.
int nl_node_file_read(const char *path, struct nl_node_file *ret);
void nl_node_file_close(struct nl_node_file *file);  // wipes the secrets

// A node's certificate, and the CA with which it signs those of hosts that join.
struct nl_node_keys {
    struct nl_tls_pair node, issuer;
};
enum { NL_NODE_CA_DAYS = 3650, NL_NODE_DAYS = 730 };
// Signed by `authority`, for `host`. Not every CA allows another one below it: then there is no
// issuer, and text says why; else it is "". NL_EINVAL, NL_ENOMEM with a sentence.
int nl_node_keys_make(const char *name, const char *host, const struct nl_tls_pair *authority,
                      struct nl_node_keys *ret, char *text, size_t size);
void nl_node_keys_close(struct nl_node_keys *keys);  // wipes them

#endif
