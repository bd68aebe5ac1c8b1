// The node file holds everything needed to set up one node, including secrets (mode 0600).
// `nodelinkd init`, `nodelinkd restore` and `nodelink node` write it; `nodelinkd setup` reads it.
// Blocking, any thread.
//
// The file is a JSON object. In a file from `restore`, a NUL byte and the backup follow. Versions
// that cannot restore from a node file therefore reject it.
#ifndef NODELINK_COMMON_CONTEXTS_NODE_FILE_H
#define NODELINK_COMMON_CONTEXTS_NODE_FILE_H

#include <stddef.h>
#include <stdint.h>

#include "common/base/crypto.h"
#include "common/base/outfile.h"
#include "common/tls/generate.h"

// nl_node_file_write borrows the strings. After nl_node_file_read they are owned.
struct nl_node_file {
    uint64_t id;
    bool joins;  // joins an existing cluster; otherwise it is a founding member
    bool moves;  // an existing node that changes address and keeps its data
    char *cluster, *name;
    char *members;  // in the format of the `members` setting
    char *http;     // HOST:PORT; NULL: none
    char *admin_sha256;
    char *secret;
    char *ca, *cert, *key;           // PEM; all NULL without TLS
    char *issuer_cert, *issuer_key;  // PEM; the CA for joining hosts, or NULL
    char *incarnation;               // set if the cluster was restored; or NULL
    char *settings;                  // extra lines for the configuration file; or NULL
    char *shared_settings;           // for a moved node without a configuration file; or NULL
    char *backup;                    // the backup file that the node starts from; or NULL
    size_t backup_len;               // 0: the node does not start from a backup
};

// Writes the node file. May return NL_EIO, NL_EPERM or NL_ENOMEM.
int nl_node_file_write(const char *path, const struct nl_node_file *file);
// Writes the node file to `out`, which the caller opens and commits.
int nl_node_file_write_to(struct nl_outfile *out, const struct nl_node_file *file);
// Reads the node file without its backup, but sets backup_len. Returns NL_EINVAL if it is not a
// node file, NL_EVERSION if it has a later format, or NL_ENOTFOUND, NL_EPERM, NL_EIO or NL_ENOMEM.
int nl_node_file_read(const char *path, struct nl_node_file *ret);
// Like nl_node_file_read, but also reads the backup.
int nl_node_file_read_all(const char *path, struct nl_node_file *ret);
void nl_node_file_close(struct nl_node_file *file);  // wipes the secrets

// Computes ChangeNodeRequest.secret_proof for this cluster secret.
void nl_node_secret_proof(const char *secret, uint8_t ret[NL_SHA256_LEN]);
// Whether this is a user's token or a JWT. Neither can be an admin token.
bool nl_token_is_personal(const char *token);

// A node's certificate, and the intermediate CA with which it signs those of joining hosts.
struct nl_node_keys {
    struct nl_tls_pair node, issuer;
};
enum { NL_NODE_CA_DAYS = 3650, NL_NODE_DAYS = 730 };
// Creates the node certificate and the intermediate CA for `host`, signed by `authority`. If that
// CA allows no intermediate CA, there is no issuer and `text` gives the reason; otherwise `text` is
// "". Returns NL_EPERM if other nodes would reject the certificate, or NL_EINVAL or NL_ENOMEM, each
// with a message.
int nl_node_keys_make(const char *name, const char *host, const struct nl_tls_pair *authority,
                      struct nl_node_keys *ret, char *text, size_t size);
void nl_node_keys_close(struct nl_node_keys *keys);  // wipes the keys

#endif
