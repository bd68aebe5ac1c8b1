// Provides joining hosts with certificates, and with the CA's SHA-256 by which they verify the
// cluster. The files are read at startup and on SIGHUP, never during a call. Loop thread.
#ifndef NODELINK_SERVER_AUTH_ISSUER_H
#define NODELINK_SERVER_AUTH_ISSUER_H

#include <stddef.h>
#include <stdint.h>

#include "common/base/crypto.h"
#include "common/tls/csr.h"
#include "server/base/settings.h"

struct nl_issuer;

// Borrows the settings. Errors as for nl_tls_issuer_open, with a message.
int nl_issuer_new(const struct nl_settings *settings, struct nl_issuer **ret, char *text,
                  size_t size);
void nl_issuer_free(struct nl_issuer *issuer);  // NULL is allowed
// Reads the files again, and fails like nl_issuer_new. After an error, the files loaded earlier
// stay in use.
int nl_issuer_reload(struct nl_issuer *issuer, char *text, size_t size);

enum { NL_ISSUER_CERTIFICATES = 4 };
struct nl_certificate_times {
    const char *name;  // "node", "ca", "issuer" or "browser"; NULL: it is not configured
    // Wall clock seconds. Both are 0 if the file is unreadable or does not match its key.
    uint64_t from_s, until_s;
};
// Gets the validity of this node's certificate files. A private key is read only after it or its
// certificate has changed.
void nl_issuer_certificates(struct nl_issuer *issuer,
                            struct nl_certificate_times ret[NL_ISSUER_CERTIFICATES]);
// Returns the earliest expiry of this node's certificates in wall clock seconds, or 0 if it has
// none. *ret_which names that certificate. The browser certificate counts only when its renewal is
// overdue. The files are read at most once a minute.
uint64_t nl_issuer_first_end(struct nl_issuer *issuer, const char **ret_which);

// Gets the SHA-256 of the CA certificate in tls-cert-file. Errors as for nl_tls_ca_pin_sha256.
int nl_issuer_root(const struct nl_issuer *issuer, uint8_t ret[NL_SHA256_LEN]);

// False: this node cannot sign, because it has no tls-issuer-* settings.
bool nl_issuer_signs(const struct nl_issuer *issuer);
// Calls nl_tls_issue with the configured validity. Takes a millisecond or two.
int nl_issuer_sign(const struct nl_issuer *issuer, const struct nl_tls_request *request,
                   const char *agent_id, uint64_t now_s, char **ret, char *text, size_t size);

#endif
