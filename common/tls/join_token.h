// The token with which a host joins a cluster: "nlj_ID_SECRET_SHA256". The last part is the hash of
// the CA certificate that issued the nodes' certificates, so the host trusts only that CA. A
// cluster without TLS omits it. Any thread.
//
// A token can also allow a publicly trusted certificate for one host name. Its ID is then derived
// from its secret and that name, instead of being random. The format is the same, so programs that
// do not know this rule accept the token and trust only the CA.
#ifndef NODELINK_COMMON_TLS_JOIN_TOKEN_H
#define NODELINK_COMMON_TLS_JOIN_TOKEN_H

#include <stddef.h>

#include "common/base/crypto.h"

enum { NL_JOIN_TOKEN_PART = 27, NL_JOIN_TOKEN_SIZE = 160 };

struct nl_join_token_parts {
    char id[NL_JOIN_TOKEN_PART], secret[NL_JOIN_TOKEN_PART];
    bool tls;
    unsigned char ca_sha256[NL_SHA256_LEN];
};

// Sets the ID so that the token allows a publicly trusted certificate for the host in `address`
// (HOST:PORT). The secret must be set. Returns NL_EINVAL or NL_ENOMEM on failure.
int nl_join_token_allow_public(struct nl_join_token_parts *parts, const char *address);
bool nl_join_token_allows_public(const struct nl_join_token_parts *parts, const char *address);

void nl_join_token_text(const struct nl_join_token_parts *parts, char out[NL_JOIN_TOKEN_SIZE]);
// Returns NL_EINVAL if the text is not a complete join token.
int nl_join_token_parse(const char *text, struct nl_join_token_parts *ret);

// An invitation code for a user has the same parts as a join token, but starts with "nli_".
void nl_invitation_text(const struct nl_join_token_parts *parts, char out[NL_JOIN_TOKEN_SIZE]);
int nl_invitation_parse(const char *text, struct nl_join_token_parts *ret);
// The printf format of a link that accepts an invitation, for the web UI's URL and the code.
#define NL_INVITATION_LINK "%s/#/login?invite=%s"

#endif
