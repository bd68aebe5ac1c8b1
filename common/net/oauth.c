#include "common/net/oauth.h"

#include <stdio.h>
#include <string.h>

#include "common/base/crypto.h"
#include "common/base/err.h"
#include "common/net/url.h"

static void encode_base64url(const uint8_t bytes[NL_SHA256_LEN], char ret[NL_OIDC_RANDOM_SIZE]) {
    char padded[NL_BASE64_SIZE(NL_SHA256_LEN)];
    nl_base64url_encode(bytes, NL_SHA256_LEN, padded);
    snprintf(ret, NL_OIDC_RANDOM_SIZE, "%.*s", NL_OIDC_RANDOM_SIZE - 1, padded);
}

void nl_oidc_random(char ret[NL_OIDC_RANDOM_SIZE]) {
    uint8_t bytes[NL_SHA256_LEN];
    nl_random_bytes(bytes, sizeof bytes);
    encode_base64url(bytes, ret);
}

void nl_oidc_challenge(const char *verifier, char ret[NL_OIDC_RANDOM_SIZE]) {
    uint8_t hash[NL_SHA256_LEN];
    nl_sha256_of(verifier, strlen(verifier), hash);
    encode_base64url(hash, ret);
}

char *nl_oidc_form(const char *const *fields) {
    struct nl_buf form;
    int rv = NL_OK;
    nl_buf_init(&form, 0);
    for (; rv == NL_OK && fields[0] != NULL; fields += 2) {
        if (fields[1] != NULL && fields[1][0] != '\0') {
            rv = nl_form_add(&form, fields[0], fields[1]);
        }
    }
    if (rv != NL_OK) {
        nl_buf_close(&form);
        return NULL;
    }
    return (char *)form.data;
}

char *nl_oidc_discovery_url(const char *issuer) {
    int len = (int)strlen(issuer);
    char *url = NULL;
    len -= len > 0 && issuer[len - 1] == '/';
    return asprintf(&url, "%.*s/.well-known/openid-configuration", len, issuer) >= 0 ? url : NULL;
}
