#include "server/base/jwt.h"

#include <jansson.h>
#include <math.h>
#include <openssl/core_names.h>
#include <openssl/ecdsa.h>
#include <openssl/evp.h>
#include <openssl/param_build.h>
#include <openssl/rsa.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"

enum { TOKEN_MAX = 8192, KEYS_MAX = 64, PART_MAX = 600, RSA_BITS_MIN = 2048, P256 = 32 };

// A key has one algorithm, whatever a token says (RFC 8725, 3.1).
struct key {
    const char *alg;
    char *id;  // owned; NULL: it has none
    EVP_PKEY *key;
};
struct nl_jwt_keys {
    size_t n;
    struct key keys[KEYS_MAX];
};

// ---- base64url -----------------------------------------------------------------

static int value_of(char c) {
    static const char digits[] = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
    const char *at = c != '\0' ? strchr(digits, c) : NULL;
    return at != NULL ? (int)(at - digits) : -1;
}

// Without padding, blanks, or bits that say nothing: each text has one spelling. SIZE_MAX: it is
// none, or too long.
static size_t decode(const char *text, size_t len, uint8_t *out, size_t size) {
    uint32_t bits = 0;
    unsigned n_bits = 0;
    size_t n = 0;
    for (size_t i = 0; i < len; i++) {
        int value = value_of(text[i]);
        if (value < 0) {
            return SIZE_MAX;
        }
        bits = bits << 6 | (uint32_t)value;
        n_bits += 6;
        if (n_bits >= 8) {
            n_bits -= 8;
            if (n == size) {
                return SIZE_MAX;
            }
            out[n++] = (uint8_t)(bits >> n_bits);
        }
    }
    return len % 4 == 1 || (bits & ((1u << n_bits) - 1)) != 0 ? SIZE_MAX : n;
}

static size_t member(const json_t *object, const char *name, uint8_t *out, size_t size) {
    const char *text = json_string_value(json_object_get(object, name));
    return text != NULL ? decode(text, strlen(text), out, size) : SIZE_MAX;
}

// ---- keys ------------------------------------------------------------------------

static EVP_PKEY *from_params(const char *type, OSSL_PARAM_BLD *builder) {
    OSSL_PARAM *params = OSSL_PARAM_BLD_to_param(builder);
    EVP_PKEY_CTX *context = EVP_PKEY_CTX_new_from_name(NULL, type, NULL);
    EVP_PKEY *key = NULL;
    if (params == NULL || context == NULL || EVP_PKEY_fromdata_init(context) != 1 ||
        EVP_PKEY_fromdata(context, &key, EVP_PKEY_PUBLIC_KEY, params) != 1) {
        key = NULL;
    }
    EVP_PKEY_CTX_free(context);
    OSSL_PARAM_free(params);
    return key;
}

static EVP_PKEY *rsa_key(const json_t *jwk) {
    uint8_t n[PART_MAX], e[8];
    size_t n_len = member(jwk, "n", n, sizeof n), e_len = member(jwk, "e", e, sizeof e);
    if (n_len == SIZE_MAX || e_len == SIZE_MAX) {
        return NULL;
    }
    OSSL_PARAM_BLD *builder = OSSL_PARAM_BLD_new();
    BIGNUM *modulus = BN_bin2bn(n, (int)n_len, NULL), *exponent = BN_bin2bn(e, (int)e_len, NULL);
    EVP_PKEY *key = NULL;
    if (builder != NULL && modulus != NULL && exponent != NULL &&
        BN_num_bits(modulus) >= RSA_BITS_MIN && BN_is_odd(modulus) && BN_is_odd(exponent) &&
        !BN_is_one(exponent) &&
        OSSL_PARAM_BLD_push_BN(builder, OSSL_PKEY_PARAM_RSA_N, modulus) == 1 &&
        OSSL_PARAM_BLD_push_BN(builder, OSSL_PKEY_PARAM_RSA_E, exponent) == 1) {
        key = from_params("RSA", builder);
    }
    BN_free(modulus);
    BN_free(exponent);
    OSSL_PARAM_BLD_free(builder);
    return key;
}

// A point that is not on the curve is refused by OpenSSL.
static EVP_PKEY *ec_key(const json_t *jwk) {
    uint8_t point[1 + 2 * P256] = {POINT_CONVERSION_UNCOMPRESSED};
    const char *curve = json_string_value(json_object_get(jwk, "crv"));
    OSSL_PARAM_BLD *builder = OSSL_PARAM_BLD_new();
    EVP_PKEY *key = NULL;
    if (builder != NULL && curve != NULL && strcmp(curve, "P-256") == 0 &&
        member(jwk, "x", point + 1, P256) == P256 &&
        member(jwk, "y", point + 1 + P256, P256) == P256 &&
        OSSL_PARAM_BLD_push_utf8_string(builder, OSSL_PKEY_PARAM_GROUP_NAME, "prime256v1", 0) ==
            1 &&
        OSSL_PARAM_BLD_push_octet_string(builder, OSSL_PKEY_PARAM_PUB_KEY, point, sizeof point) ==
            1) {
        key = from_params("EC", builder);
    }
    OSSL_PARAM_BLD_free(builder);
    return key;
}

static EVP_PKEY *ed_key(const json_t *jwk) {
    uint8_t x[32];
    const char *curve = json_string_value(json_object_get(jwk, "crv"));
    bool ok =
        curve != NULL && strcmp(curve, "Ed25519") == 0 && member(jwk, "x", x, sizeof x) == sizeof x;
    return ok ? EVP_PKEY_new_raw_public_key(EVP_PKEY_ED25519, NULL, x, sizeof x) : NULL;
}

static bool text_is(const json_t *object, const char *name, const char *wanted) {
    const json_t *value = json_object_get(object, name);
    return value == NULL ||
           (json_is_string(value) && strcmp(json_string_value(value), wanted) == 0);
}

static const struct kind {
    const char *type, *alg;
    EVP_PKEY *(*make)(const json_t *jwk);
} KINDS[] = {{"RSA", "RS256", rsa_key}, {"EC", "ES256", ec_key}, {"OKP", "EdDSA", ed_key}};

// False: it is not for signatures that we take.
static bool take_key(const json_t *jwk, struct key *ret) {
    const char *id = json_string_value(json_object_get(jwk, "kid"));
    for (size_t i = 0; i < sizeof KINDS / sizeof KINDS[0]; i++) {
        const struct kind *kind = &KINDS[i];
        if (json_object_get(jwk, "kty") == NULL || !text_is(jwk, "kty", kind->type) ||
            !text_is(jwk, "alg", kind->alg) || !text_is(jwk, "use", "sig")) {
            continue;
        }
        *ret = (struct key){.alg = kind->alg, .key = kind->make(jwk)};
        ret->id = id != NULL && ret->key != NULL ? strdup(id) : NULL;
        return ret->key != NULL;
    }
    return false;
}

int nl_jwt_keys_parse(const char *json, size_t len, struct nl_jwt_keys **ret, char *error,
                      size_t error_size) {
    json_error_t why;
    json_t *document = json_loadb(json, len, JSON_REJECT_DUPLICATES, &why);
    const json_t *list = json_object_get(document, "keys");
    struct nl_jwt_keys *keys = calloc(1, sizeof *keys);
    for (size_t i = 0; keys != NULL && i < json_array_size(list) && keys->n < KEYS_MAX; i++) {
        keys->n += take_key(json_array_get(list, i), &keys->keys[keys->n]) ? 1 : 0;
    }
    if (keys != NULL && keys->n > 0) {
        json_decref(document);
        *ret = keys;
        return NL_OK;
    }
    snprintf(error, error_size, "%s",
             document == NULL       ? "it is not JSON"
             : !json_is_array(list) ? "it has no list `keys` (JWKS)"
                                    : "no key in it is for RS256, ES256 or EdDSA");
    int rv = keys == NULL ? NL_ENOMEM : NL_EINVAL;
    json_decref(document);
    free(keys);
    return rv;
}

void nl_jwt_keys_free(struct nl_jwt_keys *keys) {
    for (size_t i = 0; keys != NULL && i < keys->n; i++) {
        free(keys->keys[i].id);
        EVP_PKEY_free(keys->keys[i].key);
    }
    free(keys);
}

// ---- signatures ------------------------------------------------------------------

// r and s side by side become what OpenSSL takes. 0: they are none.
static size_t to_der(const uint8_t *signature, size_t len, uint8_t out[96]) {
    ECDSA_SIG *pair = len == 2 * P256 ? ECDSA_SIG_new() : NULL;
    BIGNUM *r = BN_bin2bn(signature, P256, NULL), *s = BN_bin2bn(signature + P256, P256, NULL);
    if (pair == NULL || r == NULL || s == NULL || ECDSA_SIG_set0(pair, r, s) != 1) {
        BN_free(r);
        BN_free(s);
        ECDSA_SIG_free(pair);
        return 0;
    }
    uint8_t *at = out;
    int n = i2d_ECDSA_SIG(pair, &at);
    ECDSA_SIG_free(pair);
    return n > 0 ? (size_t)n : 0;
}

static bool verify(const struct key *key, const char *text, size_t len, const uint8_t *signature,
                   size_t signature_len) {
    uint8_t der[96];
    bool ed = strcmp(key->alg, "EdDSA") == 0;
    if (strcmp(key->alg, "ES256") == 0) {
        signature_len = signature_len == 2 * P256 ? to_der(signature, signature_len, der) : 0;
        signature = der;
    }
    EVP_MD_CTX *context = EVP_MD_CTX_new();
    bool ok = signature_len > 0 && context != NULL &&
              EVP_DigestVerifyInit(context, NULL, ed ? NULL : EVP_sha256(), NULL, key->key) == 1 &&
              EVP_DigestVerify(context, signature, signature_len, (const uint8_t *)text, len) == 1;
    EVP_MD_CTX_free(context);
    return ok;
}

// ---- the header --------------------------------------------------------------------

static const char *header_problem(const json_t *header) {
    const char *type = json_string_value(json_object_get(header, "typ"));
    if (!json_is_string(json_object_get(header, "alg"))) {
        return "the token names no algorithm";
    }
    if (json_object_get(header, "crit") != NULL) {
        return "the token demands something that is not known here (crit)";
    }
    // One that was made for something else is not one to log in with (RFC 8725, 3.11).
    if (json_object_get(header, "typ") != NULL &&
        (type == NULL || (strcasecmp(type, "JWT") != 0 && strcasecmp(type, "at+jwt") != 0 &&
                          strcasecmp(type, "application/at+jwt") != 0))) {
        return "the token is of another type (typ)";
    }
    return NULL;
}

// What the token itself says of keys (jwk, jku, x5u, x5c) is not looked at.
static bool is_signed(const struct nl_jwt_keys *keys, const json_t *header, const char *text,
                      size_t len, const uint8_t *signature, size_t signature_len) {
    const char *alg = json_string_value(json_object_get(header, "alg"));
    const json_t *id = json_object_get(header, "kid");
    for (size_t i = 0; i < keys->n; i++) {
        const struct key *key = &keys->keys[i];
        bool named = id == NULL ? keys->n == 1
                                : json_is_string(id) && key->id != NULL &&
                                      strcmp(key->id, json_string_value(id)) == 0;
        if (named && strcmp(key->alg, alg) == 0 &&
            verify(key, text, len, signature, signature_len)) {
            return true;
        }
    }
    return false;
}

// ---- what it says ------------------------------------------------------------------

static bool holds(const json_t *value, const char *wanted) {
    bool found = json_is_string(value) && strcmp(json_string_value(value), wanted) == 0;
    for (size_t i = 0; !found && i < json_array_size(value); i++) {
        const json_t *item = json_array_get(value, i);
        found = json_is_string(item) && strcmp(json_string_value(item), wanted) == 0;
    }
    return found;
}

// A number of seconds; false: it is none.
static bool seconds(const json_t *value, double *ret) {
    *ret = json_number_value(value);
    return json_is_number(value) && isfinite(*ret) && *ret >= 0 && *ret < 1e11;
}

static const char *claims_problem(const json_t *claims, const struct nl_jwt_rules *rules,
                                  struct nl_jwt *ret) {
    const char *user = json_string_value(json_object_get(claims, rules->claim));
    const json_t *issuer = json_object_get(claims, "iss"), *from = json_object_get(claims, "nbf");
    double now = (double)rules->now_s, expires, not_before = 0;
    if (!json_is_string(issuer) || strcmp(json_string_value(issuer), rules->issuer) != 0) {
        return "the token is from another issuer";
    }
    if (!holds(json_object_get(claims, "aud"), rules->audience)) {
        return "the token is for another audience";
    }
    if (!seconds(json_object_get(claims, "exp"), &expires)) {
        return "the token does not say when it expires";
    }
    if (expires + NL_JWT_LEEWAY_S <= now) {
        return "the token has expired";
    }
    if (from != NULL && (!seconds(from, &not_before) || not_before > now + NL_JWT_LEEWAY_S)) {
        return "the token is not valid yet";
    }
    if (user == NULL || user[0] == '\0' || strlen(user) >= sizeof ret->user) {
        return "the token does not say whose it is";
    }
    snprintf(ret->user, sizeof ret->user, "%s", user);
    ret->expires_s = (uint64_t)expires + NL_JWT_LEEWAY_S;
    return NULL;
}

// ---- the whole -----------------------------------------------------------------------

const char nl_jwt_unknown_key[] = "the token is not signed by a key that is known here";

static json_t *object_of(const char *text, size_t len) {
    uint8_t data[TOKEN_MAX];
    size_t n = decode(text, len, data, sizeof data);
    json_t *object =
        n != SIZE_MAX ? json_loadb((const char *)data, n, JSON_REJECT_DUPLICATES, NULL) : NULL;
    if (!json_is_object(object)) {
        json_decref(object);
        return NULL;
    }
    return object;
}

const char *nl_jwt_check(const struct nl_jwt_keys *keys, const struct nl_jwt_rules *rules,
                         const char *token, struct nl_jwt *ret) {
    const char *claims_at = strchr(token, '.');
    const char *signature_at = claims_at != NULL ? strchr(claims_at + 1, '.') : NULL;
    uint8_t signature[PART_MAX];
    if (strlen(token) > TOKEN_MAX || signature_at == NULL) {
        return "wrong token";
    }
    size_t len = (size_t)(signature_at - token);
    size_t signature_len =
        decode(signature_at + 1, strlen(signature_at + 1), signature, sizeof signature);
    json_t *header = object_of(token, (size_t)(claims_at - token));
    json_t *claims = object_of(claims_at + 1, (size_t)(signature_at - claims_at - 1));
    const char *problem = NULL;
    if (header == NULL || claims == NULL || signature_len == SIZE_MAX) {
        problem = "wrong token";
    }
    problem = problem == NULL ? header_problem(header) : problem;
    if (problem == NULL && !is_signed(keys, header, token, len, signature, signature_len)) {
        problem = nl_jwt_unknown_key;
    }
    problem = problem == NULL ? claims_problem(claims, rules, ret) : problem;
    json_decref(header);
    json_decref(claims);
    return problem;
}
