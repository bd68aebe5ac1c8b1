// Certificates of hosts that join. The host makes a key, which never leaves it, and a request
// (PKCS #10); a node signs with a CA that can sign for clients only. Any thread.
#ifndef NODELINK_COMMON_TLS_CSR_H
#define NODELINK_COMMON_TLS_CSR_H

#include <openssl/types.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "common/tls/tls_files.h"

// ---- on the host -----------------------------------------------------------

// PEM, owned; NULL: no memory.
char *nl_tls_key_new(void);
char *nl_tls_request_new(const char *key);  // NULL too if `key` is none

// ---- on the node -----------------------------------------------------------

#define NL_TLS_REQUEST_MAX 8192  // bytes

// DER or PEM; borrowed.
struct nl_tls_request {
    const void *data;
    size_t len;
};
// The key that it is for, if it is signed with that one, and that is EC P-256 or RSA of 2048 to
// 4096 bits. What else it says is ignored. NULL: text says why, as the end of "the certificate
// request
// ...".
EVP_PKEY *nl_tls_request_key(const struct nl_tls_request *request, char *text, size_t size);
// Whether there would be one.
bool nl_tls_request_ok(const struct nl_tls_request *request, char *text, size_t size);

// Certificate and key of a CA that can sign for clients only, with an EC key: signing with one
// takes no time to speak of. Errors as of nl_tls_files_open.
int nl_tls_issuer_open(const char *cert_file, const char *key_file, struct nl_tls_files **ret,
                       char *text, size_t size);
// *ret: the agent's certificate with the issuer's behind it, PEM, owned. `now_s` as in
// nl_tls_order. NL_EINVAL with a sentence, NL_ENOMEM.
int nl_tls_issue(const struct nl_tls_files *issuer, const struct nl_tls_request *request,
                 const char *agent_id, uint32_t days, uint64_t now_s, char **ret, char *text,
                 size_t size);

#endif
