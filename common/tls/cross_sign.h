// How who trusts a cluster's CA learns of the next one: nodes show it behind their certificates,
// signed by the one before. So only who has the key of a CA can bring another one. Any thread.
#ifndef NODELINK_COMMON_TLS_CROSS_SIGN_H
#define NODELINK_COMMON_TLS_CROSS_SIGN_H

#include <stdbool.h>

// What to trust from now on, by what a node shows (nl_tls_ca_pin_shown); PEM, owned. Its older CAs
// that it shows no more are left out. NULL: `mine` is right as it is.
char *nl_tls_cross_sign_next(const char *mine, const char *shown);
// Is each CA in `next` one of `mine`, or does one of those vouch for it, by what is shown?
bool nl_tls_cross_sign_allows(const char *mine, const char *shown, const char *next);
// Is the certificate from a CA in `mine`, but not from the newest one in `next`?
bool nl_tls_cross_sign_outdates(const char *mine, const char *next, const char *cert);

#endif
