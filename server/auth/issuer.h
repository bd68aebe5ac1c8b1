// What hosts that join get of this node's TLS: the SHA-256 of the CA, by which they know the
// cluster, and certificates. The files are read at the start and on SIGHUP, not while a call waits.
// Loop thread.
#ifndef NODELINK_SERVER_AUTH_ISSUER_H
#define NODELINK_SERVER_AUTH_ISSUER_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "common/base/crypto.h"
#include "common/tls/csr.h"
#include "server/base/settings.h"

struct nl_issuer;

// Settings are borrowed. Errors as of nl_tls_issuer_open, with a sentence.
int nl_issuer_new(const struct nl_settings *settings, struct nl_issuer **ret, char *text,
                  size_t size);
void nl_issuer_free(struct nl_issuer *issuer);  // NULL is allowed
// The same errors; what was read before stays then.
int nl_issuer_reload(struct nl_issuer *issuer, char *text, size_t size);

// The first of this node's certificates to end: when, in seconds of the wall clock, and which;
// looked at once a minute. 0: it has none.
uint64_t nl_issuer_first_end(struct nl_issuer *issuer, const char **ret_which);

// Of the CA's certificate in tls-cert-file; errors as of nl_tls_ca_pin_sha256.
int nl_issuer_root(const struct nl_issuer *issuer, uint8_t ret[NL_SHA256_LEN]);

// False: this node signs nothing, as it has no tls-issuer-* settings.
bool nl_issuer_signs(const struct nl_issuer *issuer);
// As nl_tls_issue, with the days of the settings. Takes a millisecond or two.
int nl_issuer_sign(const struct nl_issuer *issuer, const struct nl_tls_request *request,
                   const char *agent_id, uint64_t now_s, char **ret, char *text, size_t size);

#endif
