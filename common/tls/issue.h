// Issues a certificate only if the peers that trust its CA would accept it. Any thread.
#ifndef NODELINK_COMMON_TLS_ISSUE_H
#define NODELINK_COMMON_TLS_ISSUE_H

#include "common/tls/generate.h"

// Like nl_tls_generate, but returns NL_EPERM with a message if peers would reject the certificate.
// If the order's last host is NL_TLS_ANY_NODE and the CA's name constraints forbid that name, the
// certificate is issued without it. `root_unknown` is explained in verify.h.
int nl_tls_issue_verified(const struct nl_tls_order *order, const struct nl_tls_pair *ca,
                          bool root_unknown, struct nl_tls_pair *ret, char *text, size_t size);

#endif
