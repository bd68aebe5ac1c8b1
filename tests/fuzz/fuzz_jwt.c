// Fuzzes JWTs and the key sets of an identity provider. The input is 't' followed by a token, which
// is checked with fixed keys, or 'k' followed by a key set. Changing any character of a valid token
// must make it invalid.

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"
#include "server/auth/jwt.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

// Public test keys. The matching private keys were discarded.
static const char KEYS[] =
    "{\"keys\":[{\"kty\":\"RSA\",\"kid\":\"r\",\"n\":\"01LWBLduPZRAauu5rRF6b8a4wmXSmNbxx19NdL"
    "3clNv-lqIfV5RcfifT1G0S26hMqWU3e7ZP4g7r0EM_XWJ6q6TA3PgphiJD31g_in7dSscPUgXPDYWL7WY-0gjibU"
    "KIgPjMVLQQuxXEfIWr0M1mEzuhlNRoSCq9hkDNEDk8MDwS-oKEpTU2xs_CR5B86kJiq7HvYXIJjGzsDomvfhfHwy"
    "S-StnoHUvmvFqzerARBeEpaIE81MQsxmaBNoh13YPCdN-z8n9OPEoab4YwMShw7plvKzw6tgq3eaq4mD64rJpfjq"
    "OA5x8aywKCGTjV7c8bTS-4YOog6_FGuxqvTwcAVQ\",\"e\":\"AQAB\"},{\"kty\":\"EC\",\"kid\":\"e\""
    ",\"crv\":\"P-256\",\"x\":\"F-qxWlOVEQj9-mdyGk0fVxsIxouHL9rlbzMizjMYIWQ\",\"y\":\"EYhjG3_"
    "s1nDgReZ5W7m0AwK3_9hBS1MZjIkcXMeoTmY\"},{\"kty\":\"OKP\",\"kid\":\"d\",\"crv\":\"Ed25519"
    "\",\"x\":\"JRM4m-ydD0SQrly6a6aEqrhZvJY1LkPWtpBzklyCs_o\"}]}";

static void must(int ok, const char *what) {
    if (!ok) {
        fprintf(stderr, "not so: %s\n", what);
        abort();
    }
}

static const char *check(const struct nl_jwt_keys *keys, const char *token) {
    const struct nl_jwt_rules rules = {
        .issuer = "i", .audience = "a", .claim = "sub", .now_s = 1800000000};
    struct nl_jwt found;
    const char *why = nl_jwt_check(keys, &rules, token, &found);
    must(why != NULL || found.user[0] != '\0', "a valid token has a user");
    return why;
}

static void check_token(char *token) {
    static struct nl_jwt_keys *keys;
    char why[128];
    must(keys != NULL || nl_jwt_keys_parse(KEYS, sizeof KEYS - 1, &keys, why, sizeof why) == NL_OK,
         "the keys are keys");
    if (check(keys, token) == NULL) {
        for (size_t i = 0, n = strlen(token); i < n; i += 7) {
            char before = token[i];
            token[i] = before == 'A' ? 'B' : 'A';
            must(check(keys, token) != NULL, "one token, one text");
            token[i] = before;
        }
    }
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size) {
    struct nl_jwt_keys *keys = NULL;
    char why[128] = "";
    if (size == 0) {
        return 0;
    }
    char *text = calloc(1, size);
    must(text != NULL, "memory");
    memcpy(text, data + 1, size - 1);
    if (data[0] == 't') {
        check_token(text);
    } else if (nl_jwt_keys_parse(text, size - 1, &keys, why, sizeof why) == NL_OK) {
        check(keys, "eyJhbGciOiJFUzI1NiJ9.e30.AAAA");
        nl_jwt_keys_free(keys);
    } else {
        must(why[0] != '\0', "a refusal says why");
    }
    free(text);
    return 0;
}
