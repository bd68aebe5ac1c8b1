// Certificates for joining hosts. The host creates a key, which never leaves it, and a signing
// request (PKCS #10). A node signs it with a CA that is limited to client certificates. Any thread.
#ifndef NODELINK_COMMON_TLS_CSR_H
#define NODELINK_COMMON_TLS_CSR_H

#include <openssl/types.h>
#include <stddef.h>
#include <stdint.h>

#include "common/tls/generate.h"
#include "common/tls/tls_files.h"
#include "common/tls/verify.h"

// ---- on the host -----------------------------------------------------------

// Returns a new private key as PEM, which the caller frees, or NULL if memory runs out.
char *nl_tls_key_new(void);
char *nl_tls_request_new(const char *key);  // also NULL if `key` is invalid

// ---- on the node -----------------------------------------------------------

#define NL_TLS_REQUEST_MAX 8192  // bytes

// A certificate signing request in DER or PEM format. The data is borrowed.
struct nl_tls_request {
    const void *data;
    size_t len;
};
// Returns the request's public key. The request must be signed with that key, and the key must be
// EC P-256 or RSA with 2048 to 4096 bits. All other fields are ignored. On failure, returns NULL
// and writes to `text` the rest of a sentence that starts with "the certificate request".
EVP_PKEY *nl_tls_request_key(const struct nl_tls_request *request, char *text, size_t size);
// Whether nl_tls_request_key would succeed.
bool nl_tls_request_ok(const struct nl_tls_request *request, char *text, size_t size);

// Opens a CA that is limited to client certificates. It must have an EC key, so that signing is
// fast. Errors as for nl_tls_files_open.
int nl_tls_issuer_open(const char *cert_file, const char *key_file, struct nl_tls_files **ret,
                       char *text, size_t size);
// Issues an agent's certificate. Sets *ret to that certificate followed by the issuer's (PEM,
// owned). The validity counts from the wall clock time `now_s` (0: this host's clock). Fails with
// NL_EINVAL and a message in `text`, or with NL_ENOMEM.
int nl_tls_issue(const struct nl_tls_files *issuer, const struct nl_tls_request *request,
                 const char *agent_id, uint32_t days, uint64_t now_s, char **ret, char *text,
                 size_t size);
// Verifies a trial agent certificate from `issuer`, as nl_tls_verify does for a client. `text` is
// worded to follow the name of the issuer.
enum nl_tls_result nl_tls_verify_issuer(const struct nl_tls_pair *issuer,
                                        const struct nl_tls_peer *peer, char *text, size_t size);

#endif
