// New certificates for the keys of before, and several of them that follow one another: whoever has
// the CA's key signs ahead, so that a node needs neither that key nor a person to have a valid one.
// Any thread.
#ifndef NODELINK_COMMON_TLS_RENEW_H
#define NODELINK_COMMON_TLS_RENEW_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "common/tls/generate.h"

// For the key, the names and the uses of the first certificate in `old`, signed by `ca`: enough of
// them to last as long as the CA, each valid for `days`, the next one from two thirds of that on. A
// CA's is one. The CA's certificates follow, as of nl_tls_generate. *ret is owned. NL_EINVAL with a
// sentence, NL_ENOMEM.
int nl_tls_renew(const char *old, const struct nl_tls_pair *ca, uint32_t days, char **ret,
                 char *text, size_t size);
// A CA's certificate, signed by another CA: who trusts only that one follows the way to the former.
// It ends with the first of the two.
int nl_tls_cross(const char *ca, const struct nl_tls_pair *by, char **ret, char *text, size_t size);
// Is the first certificate in `pem` signed by one that leads to `roots`? Dates don't count.
bool nl_tls_is_issued_by(const char *pem, const char *roots);

// Are the first certificates for the same key, names and uses?
bool nl_tls_is_renewal(const char *old, const char *new);
// The certificates of a text, without anything else that it has, such as a key; owned. NULL: none.
char *nl_tls_certs_of(const char *pem);

// Of certificates that follow one another, the one whose turn it is at `now_s`, with all that is no
// other of them; owned. NULL: there is only one, or no memory. *ret_next_s: when the next one's
// turn comes; 0: never.
char *nl_tls_turn(const char *pem, uint64_t now_s, uint64_t *ret_next_s);
// Until when the last of them is valid, and from when the one whose turn it is; false: there is
// none.
bool nl_tls_turn_times(const char *pem, uint64_t now_s, uint64_t *ret_from_s,
                       uint64_t *ret_until_s);

#endif
