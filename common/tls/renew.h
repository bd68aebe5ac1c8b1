// Renews certificates for existing keys. The holder of the CA's key signs a series of consecutive
// certificates in advance, so that a node stays valid without that key or an operator. Any thread.
//
// These certificates are backdated. "Start" means the real start (nl_tls_start_s in sign.h).
// `now_s` is the wall clock time of the issue.
#ifndef NODELINK_COMMON_TLS_RENEW_H
#define NODELINK_COMMON_TLS_RENEW_H

#include <stddef.h>
#include <stdint.h>

#include "common/tls/generate.h"

// Signs a series of certificates with `ca` for the key, names and usages of the first certificate
// in `old`. Each is valid for `days`, and the next starts after two thirds of that. The series ends
// when the CA expires or after 50 certificates. If `old` is a CA, it gets a single certificate.
// The CA's chain follows, as for nl_tls_generate. *ret is owned. Fails with NL_EINVAL and a
// message, or with NL_ENOMEM.
int nl_tls_renew(const char *old, const struct nl_tls_pair *ca, uint64_t now_s, uint32_t days,
                 char **ret, char *text, size_t size);
// Cross-signs the certificate `ca` with the CA `by`, so that a peer that trusts only `by` accepts
// `ca`. The result expires as soon as either CA expires.
int nl_tls_cross(const char *ca, const struct nl_tls_pair *by, uint64_t now_s, char **ret,
                 char *text, size_t size);
// Whether the first certificate in `pem` chains to `roots`. Validity dates are ignored.
bool nl_tls_is_issued_by(const char *pem, const char *roots);

// Whether the first certificates of both texts have the same key, names and usages.
bool nl_tls_is_renewal(const char *old, const char *new);
// Returns only the certificates of a PEM text, without keys or other content; owned. NULL: none.
char *nl_tls_certs_of(const char *pem);
// Returns the certificates in `list` that are not in `which`; owned. Both texts must have the
// format that nl_tls_certs_of returns. NULL: no memory.
char *nl_tls_remove_certs(const char *list, const char *which);

// Returns the certificate of a renewal series that is current at `now_s`, followed by the chain
// (owned). Returns NULL if `pem` has no series or memory runs out. *ret_next_s is when the next
// certificate starts, or 0 if there is none.
char *nl_tls_turn(const char *pem, uint64_t now_s, uint64_t *ret_next_s);
// Returns the earliest expiry among the CAs in `pem` that are above its first certificate, or
// UINT64_MAX if there are none.
uint64_t nl_tls_issuers_end(const char *pem);
// Gets the start time of the series' current certificate and the expiry time of its last one.
// Returns false if `pem` has no certificate.
bool nl_tls_turn_times(const char *pem, uint64_t now_s, uint64_t *ret_from_s,
                       uint64_t *ret_until_s);

#endif
