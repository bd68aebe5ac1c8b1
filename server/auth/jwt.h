// Verifies the tokens of an identity provider (JWT): RFC 7515, 7519 and 8725.
//
// Pure: the caller supplies the keys and the time. Any thread.
#ifndef NODELINK_SERVER_AUTH_JWT_H
#define NODELINK_SERVER_AUTH_JWT_H

#include <jansson.h>
#include <stddef.h>
#include <stdint.h>

#include "common/json/jwt_parts.h"

// OpenID Connect allows subjects of 255 bytes.
enum { NL_JWT_TEXT = 256, NL_JWT_LEEWAY_S = 60 };

// A provider's public keys (JWKS). Keys that cannot verify a supported signature are skipped.
struct nl_jwt_keys;
// Parses a JWKS. Returns NL_EINVAL with a message if the text is not a JWKS or has no usable key,
// or NL_ENOMEM.
int nl_jwt_keys_parse(const char *json, size_t len, struct nl_jwt_keys **ret, char *error,
                      size_t error_size);
void nl_jwt_keys_free(struct nl_jwt_keys *keys);  // NULL is allowed

struct nl_jwt_rules {
    const char *issuer, *audience;  // must equal `iss`; must be in `aud`
    const char *claim;              // the claim that names the user: "sub"
    bool qualified;                 // the user's name is ISSUER#SUB, and `claim` is ignored
    bool id_token;                  // require an ID token for the client `audience`
    uint64_t now_s;                 // wall clock
};
struct nl_jwt {
    char user[NL_JWT_TEXT];     // "" if an ID token lacks the claim that names the user
    char subject[NL_JWT_TEXT];  // or ""
    uint64_t expires_s;
};
// Returns whether `iss` (may be NULL), the claim of a token, names this issuer.
bool nl_jwt_is_issuer(const char *iss, const char *wanted);
// Returns whether a token that was rejected for this reason might be valid with the provider's
// newer keys.
bool nl_jwt_needs_other_keys(const char *why);
// Returns NULL if the token is valid, otherwise the reason.
const char *nl_jwt_check(const struct nl_jwt_keys *keys, const struct nl_jwt_rules *rules,
                         const char *token, struct nl_jwt *ret);

// Checks that a UserInfo response (or NULL) is about the token's subject, and takes the user from
// it if the token named none. Returns NULL, or the reason for a refusal.
const char *nl_jwt_complete(struct nl_jwt *jwt, const json_t *userinfo, const char *claim);

// Returns whether the token's nonce claim equals `nonce`. nl_jwt_check must have accepted the
// token.
bool nl_jwt_has_nonce(const char *token, const char *nonce);

enum nl_jwt_groups {
    NL_JWT_GROUPS_ABSENT,
    NL_JWT_GROUPS_LISTED,
    // The token only links to its groups, as Microsoft Entra does for more than 200 groups.
    NL_JWT_GROUPS_ELSEWHERE,
};
// Calls `each`, unless it is NULL, for every group in a token that nl_jwt_check has accepted. The
// claim named `claim` holds a list of groups or a single group. If no claim has exactly this name,
// dots select nested claims. If the token lacks the claim, it is read from `userinfo` (may be
// NULL).
enum nl_jwt_groups nl_jwt_groups(const char *token, const json_t *userinfo, const char *claim,
                                 void (*each)(void *user, const char *group), void *user);
// As nl_jwt_groups, for one of jwt-other-issuers. Its claim may also be one integer, such as the id
// of a repository. Integers in a list are ignored, because they could be mistaken for its names.
enum nl_jwt_groups nl_jwt_job_groups(const char *token, const char *claim,
                                     void (*each)(void *user, const char *group), void *user);
// Describes a claim with a value that nl_jwt_job_groups ignores, as in "a boolean". Returns NULL if
// the claim is missing or has no such value.
const char *nl_jwt_ignored_job_groups(const char *token, const char *claim);

#endif
