// The text with which a host joins a cluster: "nlj_ID_SECRET_SHA256". The last part is of the
// certificate of the CA that the nodes' certificates are from, so that the host trusts nobody else;
// it is left out by a cluster without TLS. Any thread.
#ifndef NODELINK_COMMON_TLS_JOIN_TOKEN_H
#define NODELINK_COMMON_TLS_JOIN_TOKEN_H

#include <stdbool.h>
#include <stddef.h>

#include "common/base/crypto.h"

enum { NL_JOIN_TOKEN_PART = 27, NL_JOIN_TOKEN_SIZE = 160 };

struct nl_join_token_parts {
    char id[NL_JOIN_TOKEN_PART], secret[NL_JOIN_TOKEN_PART];
    bool tls;
    unsigned char ca_sha256[NL_SHA256_LEN];
};

void nl_join_token_text(const struct nl_join_token_parts *parts, char out[NL_JOIN_TOKEN_SIZE]);
// NL_EINVAL: it is none, or not a whole one.
int nl_join_token_parse(const char *text, struct nl_join_token_parts *ret);

#endif
