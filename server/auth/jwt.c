#include "server/auth/jwt.h"

#include <assert.h>
#include <jansson.h>
#include <math.h>
#include <openssl/core_names.h>
#include <openssl/ecdsa.h>
#include <openssl/err.h>
#include <openssl/evp.h>
#include <openssl/param_build.h>
#include <openssl/rsa.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/crypto.h"
#include "common/base/err.h"
#include "common/config/textfile.h"

enum { KEYS_MAX = 64, PART_MAX = 1024, RSA_BITS_MIN = 2048, COORDINATE_MAX = 66 };
enum { DER_MAX = 2 * COORDINATE_MAX + 16 };

#define ALGORITHM_NAMES "RS256/384/512, PS256/384/512, ES256/384/512 or EdDSA"

// The supported signature algorithms, all of which are asymmetric (RFC 7518, RFC 8037).
static const struct algorithm {
    const char *name, *type, *curve;  // as in a JWK
    const char *openssl;              // OpenSSL's name for the curve
    const char *digest;
    size_t coordinate;  // bytes
    bool pss;
} ALGORITHMS[] = {
    {"RS256", "RSA", NULL, NULL, "SHA256", 0, false},
    {"RS384", "RSA", NULL, NULL, "SHA384", 0, false},
    {"RS512", "RSA", NULL, NULL, "SHA512", 0, false},
    {"PS256", "RSA", NULL, NULL, "SHA256", 0, true},
    {"PS384", "RSA", NULL, NULL, "SHA384", 0, true},
    {"PS512", "RSA", NULL, NULL, "SHA512", 0, true},
    {"ES256", "EC", "P-256", "prime256v1", "SHA256", 32, false},
    {"ES384", "EC", "P-384", "secp384r1", "SHA384", 48, false},
    {"ES512", "EC", "P-521", "secp521r1", "SHA512", 66, false},
    {"EdDSA", "OKP", "Ed25519", "ED25519", NULL, 32, false},
    {"EdDSA", "OKP", "Ed448", "ED448", NULL, 57, false},
};
enum { N_ALGORITHMS = sizeof ALGORITHMS / sizeof ALGORITHMS[0] };

// A provider's public key. The key, never the token, decides which algorithms are allowed (RFC
// 8725, 3.1). Only an RSA key without `alg`, as Microsoft Entra publishes them, allows more than
// one.
struct key {
    uint32_t algorithms;  // bit n: ALGORITHMS[n]
    char *id;             // owned; NULL: it has none
    EVP_PKEY *key;
};
struct nl_jwt_keys {
    size_t n;
    struct key keys[KEYS_MAX];
};

static size_t decode_json_member(const json_t *object, const char *name, uint8_t *out,
                                 size_t size) {
    const char *text = json_string_value(json_object_get(object, name));
    return text != NULL ? nl_base64url_decode(text, strlen(text), out, size) : SIZE_MAX;
}

// ---- keys ------------------------------------------------------------------------

static EVP_PKEY *make_key_from_params(const char *type, OSSL_PARAM_BLD *builder) {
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

static EVP_PKEY *parse_rsa_key(const json_t *jwk) {
    uint8_t n[PART_MAX], e[8];
    size_t n_len = decode_json_member(jwk, "n", n, sizeof n),
           e_len = decode_json_member(jwk, "e", e, sizeof e);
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
        key = make_key_from_params("RSA", builder);
    }
    BN_free(modulus);
    BN_free(exponent);
    OSSL_PARAM_BLD_free(builder);
    return key;
}

// A point that is not on the curve is refused by OpenSSL.
static EVP_PKEY *parse_ec_key(const json_t *jwk, const struct algorithm *alg) {
    uint8_t point[1 + 2 * COORDINATE_MAX] = {POINT_CONVERSION_UNCOMPRESSED};
    size_t n = alg->coordinate;
    OSSL_PARAM_BLD *builder = OSSL_PARAM_BLD_new();
    EVP_PKEY *key = NULL;
    if (builder != NULL && decode_json_member(jwk, "x", point + 1, n) == n &&
        decode_json_member(jwk, "y", point + 1 + n, n) == n &&
        OSSL_PARAM_BLD_push_utf8_string(builder, OSSL_PKEY_PARAM_GROUP_NAME, alg->openssl, 0) ==
            1 &&
        OSSL_PARAM_BLD_push_octet_string(builder, OSSL_PKEY_PARAM_PUB_KEY, point, 1 + 2 * n) == 1) {
        key = make_key_from_params("EC", builder);
    }
    OSSL_PARAM_BLD_free(builder);
    return key;
}

static EVP_PKEY *parse_eddsa_key(const json_t *jwk, const struct algorithm *alg) {
    uint8_t x[COORDINATE_MAX];
    return decode_json_member(jwk, "x", x, sizeof x) == alg->coordinate
               ? EVP_PKEY_new_raw_public_key_ex(NULL, alg->openssl, NULL, x, alg->coordinate)
               : NULL;
}

// Returns whether the JSON member is absent or equals `wanted`.
static bool is_absent_or_equal(const json_t *object, const char *name, const char *wanted) {
    const json_t *value = json_object_get(object, name);
    return value == NULL ||
           (json_is_string(value) && strcmp(json_string_value(value), wanted) == 0);
}

static bool key_fits_algorithm(const json_t *jwk, const struct algorithm *alg) {
    return json_object_get(jwk, "kty") != NULL && is_absent_or_equal(jwk, "kty", alg->type) &&
           is_absent_or_equal(jwk, "alg", alg->name) && is_absent_or_equal(jwk, "use", "sig") &&
           (alg->curve == NULL ||
            (json_object_get(jwk, "crv") != NULL && is_absent_or_equal(jwk, "crv", alg->curve)));
}

// Returns false if the key is not for a supported signature algorithm.
static bool parse_jwk(const json_t *jwk, struct key *ret) {
    const char *id = json_string_value(json_object_get(jwk, "kid"));
    const struct algorithm *alg = NULL;
    *ret = (struct key){0};
    for (size_t i = 0; i < N_ALGORITHMS; i++) {
        if (key_fits_algorithm(jwk, &ALGORITHMS[i])) {
            alg = &ALGORITHMS[i];
            ret->algorithms |= 1u << i;
        }
    }
    if (alg == NULL) {
        return false;
    }
    ret->key = alg->curve == NULL    ? parse_rsa_key(jwk)
               : alg->digest != NULL ? parse_ec_key(jwk, alg)
                                     : parse_eddsa_key(jwk, alg);
    ret->id = id != NULL && ret->key != NULL ? strdup(id) : NULL;
    return ret->key != NULL;
}

// Returns NULL if the text of the key set is not JSON.
static json_t *parse_key_set(const char *json, size_t len) {
    char *copy = calloc(1, len + 1), *text = NULL;
    if (copy != NULL && len > 0) {
        memcpy(copy, json, len);
    }
    if (copy == NULL || nl_textfile_clean(copy, len, &text) != NL_OK) {
        return NULL;
    }
    json_t *document = json_loads(text, JSON_REJECT_DUPLICATES, NULL);
    free(text);
    return document;
}

int nl_jwt_keys_parse(const char *json, size_t len, struct nl_jwt_keys **ret, char *error,
                      size_t error_size) {
    json_t *document = parse_key_set(json, len);
    const json_t *list = json_object_get(document, "keys");
    struct nl_jwt_keys *keys = calloc(1, sizeof *keys);
    for (size_t i = 0; keys != NULL && i < json_array_size(list) && keys->n < KEYS_MAX; i++) {
        keys->n += parse_jwk(json_array_get(list, i), &keys->keys[keys->n]) ? 1 : 0;
    }
    if (keys != NULL && keys->n > 0) {
        json_decref(document);
        *ret = keys;
        return NL_OK;
    }
    snprintf(error, error_size, "%s",
             document == NULL       ? "it is not JSON"
             : !json_is_array(list) ? "it has no list `keys` (JWKS)"
                                    : "no key in it is for " ALGORITHM_NAMES
                                      " (RSA keys need 2048 to 8192 bits)");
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

// Converts the concatenated r and s to DER for OpenSSL. Returns the length, or 0 on failure.
static size_t ecdsa_signature_to_der(const uint8_t *signature, size_t coordinate,
                                     uint8_t out[DER_MAX]) {
    ECDSA_SIG *pair = ECDSA_SIG_new();
    BIGNUM *r = BN_bin2bn(signature, (int)coordinate, NULL);
    BIGNUM *s = BN_bin2bn(signature + coordinate, (int)coordinate, NULL);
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

struct signed_text {
    const char *text;
    size_t len;
    uint8_t signature[PART_MAX];
    size_t signature_len;
};

static bool verify_signature(const struct key *key, const struct algorithm *alg,
                             const struct signed_text *s) {
    uint8_t der[DER_MAX];
    const uint8_t *signature = s->signature;
    size_t len = s->signature_len;
    if (strcmp(alg->type, "EC") == 0) {
        len = len == 2 * alg->coordinate ? ecdsa_signature_to_der(signature, alg->coordinate, der)
                                         : 0;
        signature = der;
    }
    EVP_MD_CTX *context = EVP_MD_CTX_new();
    EVP_PKEY_CTX *options = NULL;
    bool ok =
        len > 0 && context != NULL &&
        EVP_DigestVerifyInit_ex(context, &options, alg->digest, NULL, NULL, key->key, NULL) == 1 &&
        (!alg->pss || (EVP_PKEY_CTX_set_rsa_padding(options, RSA_PKCS1_PSS_PADDING) == 1 &&
                       EVP_PKEY_CTX_set_rsa_pss_saltlen(options, RSA_PSS_SALTLEN_DIGEST) == 1)) &&
        EVP_DigestVerify(context, signature, len, (const uint8_t *)s->text, s->len) == 1;
    EVP_MD_CTX_free(context);
    ERR_clear_error();  // a failure must not show up in this thread's next TLS call
    return ok;
}

// ---- the header --------------------------------------------------------------------

static const char UNKNOWN_KEY[] =
    "the token is not signed by a known key: its kid is not among the identity provider's keys; "
    "check jwt-keys-url or jwt-keys-file";
static const char NO_KEY_ID[] =
    "the token is not signed by a known key: it has no kid, and the identity provider has several "
    "keys";
static const char OTHER_ALGORITHM[] =
    "the token is not signed with an algorithm that the key it names is for (alg, kid)";
static const char BAD_SIGNATURE[] =
    "the token is not signed by the key that it names: the signature does not match";

bool nl_jwt_needs_other_keys(const char *why) {
    return why == UNKNOWN_KEY || why == NO_KEY_ID || why == OTHER_ALGORITHM || why == BAD_SIGNATURE;
}

// Returns the algorithms that the header's `alg` names, as a bit set like key.algorithms.
static uint32_t header_algorithm_bits(const json_t *header) {
    uint32_t found = 0;
    for (size_t i = 0; i < N_ALGORITHMS; i++) {
        found |= is_absent_or_equal(header, "alg", ALGORITHMS[i].name) ? 1u << i : 0;
    }
    return found;
}

static const char *find_header_problem(const json_t *header, bool id_token) {
    const char *type = json_string_value(json_object_get(header, "typ"));
    if (!json_is_string(json_object_get(header, "alg"))) {
        return "the token names no algorithm (alg)";
    }
    if (header_algorithm_bits(header) == 0) {
        return "the token is not signed with a supported algorithm (alg); use " ALGORITHM_NAMES;
    }
    if (json_object_get(header, "crit") != NULL) {
        return "the token requires an unsupported extension (crit)";
    }
    // A token of another type must not be usable for logging in (RFC 8725, 3.11).
    if (json_object_get(header, "typ") != NULL &&
        (type == NULL || (strcasecmp(type, "JWT") != 0 && strcasecmp(type, "at+jwt") != 0 &&
                          strcasecmp(type, "application/at+jwt") != 0))) {
        return "the token is of another type (typ); use an ID token or a JWT access token";
    }
    if (id_token && type != NULL && strcasecmp(type, "JWT") != 0) {
        return "the token is an access token (typ), but a login needs an ID token";
    }
    return NULL;
}

// Verifies the signature with the provider's keys, and returns an error message or NULL. Keys that
// the token itself supplies or refers to (jwk, jku, x5u, x5c) are ignored.
static const char *find_signature_problem(const struct nl_jwt_keys *keys, const json_t *header,
                                          const struct signed_text *s) {
    const json_t *id = json_object_get(header, "kid");
    const char *problem = id == NULL ? NO_KEY_ID : UNKNOWN_KEY;
    uint32_t wanted = header_algorithm_bits(header);
    for (size_t i = 0; i < keys->n; i++) {
        const struct key *key = &keys->keys[i];
        bool named = id == NULL ? keys->n == 1
                                : json_is_string(id) && key->id != NULL &&
                                      strcmp(key->id, json_string_value(id)) == 0;
        uint32_t common = key->algorithms & wanted;  // at most one bit
        if (!named) {
            continue;
        }
        if (common != 0 && verify_signature(key, &ALGORITHMS[__builtin_ctz(common)], s)) {
            return NULL;
        }
        problem = common != 0 || problem == BAD_SIGNATURE ? BAD_SIGNATURE : OTHER_ALGORITHM;
    }
    return problem;
}

// ---- claims ------------------------------------------------------------------------

static bool claim_contains(const json_t *value, const char *wanted) {
    bool found = json_is_string(value) && strcmp(json_string_value(value), wanted) == 0;
    for (size_t i = 0; !found && i < json_array_size(value); i++) {
        const json_t *item = json_array_get(value, i);
        found = json_is_string(item) && strcmp(json_string_value(item), wanted) == 0;
    }
    return found;
}

// Returns false unless the value is a valid number of seconds.
static bool parse_time_claim(const json_t *value, double *ret) {
    *ret = json_number_value(value);
    return json_is_number(value) && isfinite(*ret) && *ret >= 0 && *ret < 1e11;
}

// Google's tokens name their issuer with or without "https://", so both forms match.
bool nl_jwt_is_issuer(const char *iss, const char *wanted) {
    return iss != NULL &&
           (strcmp(iss, wanted) == 0 || (strcmp(iss, "accounts.google.com") == 0 &&
                                         strcmp(wanted, "https://accounts.google.com") == 0));
}

// A missing claim counts as verified, as in Kubernetes, because Entra sends no email_verified.
// Cognito sends the string "true" instead of a boolean.
static bool is_claim_verified(const json_t *claims, const char *name) {
    return json_is_true(json_object_get(claims, name)) || is_absent_or_equal(claims, name, "true");
}

// Returns an error message if the user is identified by an unverified e-mail address. `claims` is
// the ID token or the UserInfo response, whichever contains the address.
static const char *find_email_problem(const json_t *claims, const char *claim) {
    if (strcmp(claim, "email") == 0 &&
        (!is_claim_verified(claims, "email_verified") || !is_claim_verified(claims, "xms_edov"))) {
        return "the token's e-mail address is not verified (email_verified, or xms_edov from "
               "Entra); verify it with the identity provider";
    }
    return NULL;
}

static const char *read_user_claim(const json_t *claims, const char *claim, struct nl_jwt *ret) {
    const char *user = json_string_value(json_object_get(claims, claim));
    if (user == NULL || user[0] == '\0') {
        return "the token does not say whose it is: the claim that jwt-claim names is missing, "
               "empty or not a string";
    }
    if (strlen(user) >= NL_JWT_TEXT) {
        return "the user name in the token is longer than 255 bytes; set jwt-claim to another "
               "claim";
    }
    snprintf(ret->user, sizeof ret->user, "%s", user);
    return NULL;
}

// OpenID Connect Core 1.0, section 3.1.3.7: a token with several audiences must have been issued to
// this client.
static const char *find_audience_problem(const json_t *claims, const char *client) {
    const json_t *audience = json_object_get(claims, "aud");
    bool shared = json_array_size(audience) > 1 && json_object_get(claims, "azp") == NULL;
    return claim_contains(audience, client) && is_absent_or_equal(claims, "azp", client) && !shared
               ? NULL
               : "the ID token was issued to another client: its aud or azp differs from "
                 "jwt-client-id (in the web UI: jwt-web-client-id)";
}

// ---- names of the form ISSUER#SUBJECT ------------------------------------------------

// A subject that is not valid in a user name is encoded as '#' followed by its percent-encoding.
// A long one is cut, and ends with "%%" and its hash. A subject that looks like the result is
// encoded too, so no two subjects have the same name.

enum { NAME_HASH_BYTES = 16 };

static bool is_name_character(char c) {
    return c > ' ' && c <= '~' && c != '"' && c != '\\';
}

static bool looks_encoded(const char *subject) {
    return subject[0] == '#' && strchr(subject, '%') != NULL;
}

static bool needs_encoding(const char *subject, size_t room) {
    size_t len = 0;
    while (is_name_character(subject[len])) {
        len++;
    }
    return subject[len] != '\0' || len >= room || looks_encoded(subject);
}

static void encode_subject(const char *subject, char *out, size_t room) {
    enum { SUFFIX_SIZE = 2 + 2 * NAME_HASH_BYTES + 1 };
    const char *at = subject;
    size_t len = 1, cut = 1;
    assert(room > SUFFIX_SIZE);
    out[0] = '#';
    for (; *at != '\0'; at++) {
        bool plain = is_name_character(*at) && *at != '%';
        if (len + (plain ? 1 : 3) >= room) {
            break;
        }
        len += (size_t)snprintf(out + len, room - len, plain ? "%c" : "%%%02X", (unsigned char)*at);
        if (len + SUFFIX_SIZE <= room) {
            cut = len;
        }
    }
    if (*at != '\0') {
        uint8_t hash[NL_SHA256_LEN];
        nl_sha256_of(subject, strlen(subject), hash);
        out[cut] = out[cut + 1] = '%';
        nl_hex_encode(hash, NAME_HASH_BYTES, out + cut + 2);
    }
}

static const char *set_qualified_user(const char *issuer, const char *subject, struct nl_jwt *jwt) {
    if (subject == NULL || subject[0] == '\0') {
        return "the token's subject (sub) is missing";
    }
    size_t len = (size_t)snprintf(jwt->user, sizeof jwt->user, "%s#", issuer);
    assert(len < sizeof jwt->user);
    char *name = jwt->user + len;
    if (needs_encoding(subject, sizeof jwt->user - len)) {
        encode_subject(subject, name, sizeof jwt->user - len);
    } else {
        memcpy(name, subject, strlen(subject) + 1);
    }
    // The subject also identifies the user, so it must be as unique as the name.
    if (strlen(subject) >= sizeof jwt->subject || looks_encoded(subject)) {
        memcpy(jwt->subject, name, strlen(name) + 1);
    }
    return NULL;
}

// ---- all claims together -------------------------------------------------------------

static const char *find_claims_problem(const json_t *claims, const struct nl_jwt_rules *rules,
                                       struct nl_jwt *ret) {
    const json_t *from = json_object_get(claims, "nbf");
    double now = (double)rules->now_s, expires, not_before = 0;
    if (!nl_jwt_is_issuer(json_string_value(json_object_get(claims, "iss")), rules->issuer)) {
        return "the token is from another issuer: its iss differs from jwt-issuer";
    }
    const char *problem = rules->id_token ? find_audience_problem(claims, rules->audience) : NULL;
    if (problem != NULL) {
        return problem;
    }
    if (!claim_contains(json_object_get(claims, "aud"), rules->audience)) {
        return rules->qualified
                   ? "the token is for another audience: its aud does not contain the issuer's "
                     "audience in jwt-other-issuers"
                   : "the token is for another audience: its aud does not contain jwt-audience";
    }
    if (!parse_time_claim(json_object_get(claims, "exp"), &expires)) {
        return "the token does not say when it expires (exp)";
    }
    // Whole seconds, so that the token is invalid at expires_s, when open streams are checked.
    if ((uint64_t)expires + NL_JWT_LEEWAY_S <= rules->now_s) {
        return "the token has expired; get a new one from the identity provider";
    }
    if (from != NULL &&
        (!parse_time_claim(from, &not_before) || not_before > now + (double)NL_JWT_LEEWAY_S)) {
        return "the token is not valid yet (nbf); check the clocks of the node and the identity "
               "provider";
    }
    const char *subject = json_string_value(json_object_get(claims, "sub"));
    *ret = (struct nl_jwt){.expires_s = (uint64_t)expires + NL_JWT_LEEWAY_S};
    if (subject != NULL && strlen(subject) < NL_JWT_TEXT) {
        snprintf(ret->subject, sizeof ret->subject, "%s", subject);
    } else if (rules->id_token && json_object_get(claims, "sub") != NULL) {
        return "the ID token's subject (sub) is not a string of at most 255 bytes";
    }
    if (rules->qualified) {
        return set_qualified_user(rules->issuer, subject, ret);
    }
    bool later = rules->id_token && json_object_get(claims, rules->claim) == NULL;
    problem = later ? NULL : read_user_claim(claims, rules->claim, ret);
    return problem != NULL ? problem : find_email_problem(claims, rules->claim);
}

// The UserInfo response must have the same subject as the ID token, because the access token that
// fetched it could belong to somebody else (OpenID Connect Core 1.0, section 5.3.2).
const char *nl_jwt_complete(struct nl_jwt *jwt, const json_t *userinfo, const char *claim) {
    const char *subject = json_string_value(json_object_get(userinfo, "sub"));
    if (userinfo != NULL && (subject == NULL || strcmp(subject, jwt->subject) != 0)) {
        return "the UserInfo response is about another person than the ID token (sub)";
    }
    const char *problem = jwt->user[0] != '\0' ? NULL : read_user_claim(userinfo, claim, jwt);
    return problem != NULL ? problem : find_email_problem(userinfo, claim);
}

// ---- checking a token ----------------------------------------------------------------

static const char MALFORMED[] = "wrong token: it is not a well-formed JWT";

const char *nl_jwt_check(const struct nl_jwt_keys *keys, const struct nl_jwt_rules *rules,
                         const char *token, struct nl_jwt *ret) {
    const char *claims_at = strchr(token, '.');
    const char *signature_at = claims_at != NULL ? strchr(claims_at + 1, '.') : NULL;
    if (strlen(token) > NL_JWT_TOKEN_MAX) {
        return "the token is larger than 15000 bytes; have the identity provider leave out claims "
               "such as groups and roles";
    }
    if (signature_at == NULL) {
        return MALFORMED;
    }
    struct signed_text s = {.text = token, .len = (size_t)(signature_at - token)};
    s.signature_len = nl_base64url_decode(signature_at + 1, strlen(signature_at + 1), s.signature,
                                          sizeof s.signature);
    json_t *header = nl_jwt_decode_part(token, (size_t)(claims_at - token));
    json_t *claims = nl_jwt_decode_part(claims_at + 1, (size_t)(signature_at - claims_at - 1));
    const char *problem = NULL;
    if (header == NULL || claims == NULL || s.signature_len == SIZE_MAX) {
        problem = json_object_get(header, "enc") != NULL
                      ? "the token is encrypted (JWE); only signed tokens are supported"
                      : MALFORMED;
    }
    problem = problem == NULL ? find_header_problem(header, rules->id_token) : problem;
    problem = problem == NULL ? find_signature_problem(keys, header, &s) : problem;
    problem = problem == NULL ? find_claims_problem(claims, rules, ret) : problem;
    json_decref(header);
    json_decref(claims);
    return problem;
}

// ---- groups --------------------------------------------------------------------------

static const json_t *find_claim(const json_t *claims, const char *name) {
    const json_t *value = json_object_get(claims, name);
    const char *dot;
    while (value == NULL && (dot = strchr(name, '.')) != NULL) {
        claims = json_object_getn(claims, name, (size_t)(dot - name));
        name = dot + 1;
        value = json_object_get(claims, name);
    }
    return value;
}

bool nl_jwt_has_nonce(const char *token, const char *nonce) {
    json_t *claims = nl_jwt_unverified_claims(token);
    const char *found = json_string_value(json_object_get(claims, "nonce"));
    bool same = found != NULL && strcmp(found, nonce) == 0;
    json_decref(claims);
    return same;
}

enum nl_jwt_groups nl_jwt_groups(const char *token, const json_t *userinfo, const char *claim,
                                 void (*each)(void *user, const char *group), void *user) {
    json_t *claims = nl_jwt_unverified_claims(token);
    const json_t *groups = find_claim(claims, claim);
    if (groups == NULL || json_is_null(groups)) {
        groups = find_claim(userinfo, claim);
    }
    size_t n = json_is_array(groups) ? json_array_size(groups) : 1;
    for (size_t i = 0; each != NULL && i < n; i++) {
        const json_t *group = json_is_array(groups) ? json_array_get(groups, i) : groups;
        if (json_is_string(group)) {
            each(user, json_string_value(group));
        }
    }
    bool listed = json_is_array(groups) || json_is_string(groups);
    bool elsewhere = json_object_get(json_object_get(claims, "_claim_names"), claim) != NULL ||
                     json_is_true(json_object_get(claims, "hasgroups"));
    json_decref(claims);
    return listed      ? NL_JWT_GROUPS_LISTED
           : elsewhere ? NL_JWT_GROUPS_ELSEWHERE
                       : NL_JWT_GROUPS_ABSENT;
}

enum nl_jwt_groups nl_jwt_job_groups(const char *token, const char *claim,
                                     void (*each)(void *user, const char *group), void *user) {
    json_t *claims = nl_jwt_unverified_claims(token);
    const json_t *value = find_claim(claims, claim);
    char id[24] = "";
    if (json_is_integer(value)) {
        snprintf(id, sizeof id, "%" JSON_INTEGER_FORMAT, json_integer_value(value));
    }
    json_decref(claims);
    if (id[0] == '\0') {
        return nl_jwt_groups(token, NULL, claim, each, user);
    }
    each(user, id);
    return NL_JWT_GROUPS_LISTED;
}

const char *nl_jwt_ignored_job_groups(const char *token, const char *claim) {
    json_t *claims = nl_jwt_unverified_claims(token);
    const json_t *value = find_claim(claims, claim);
    const char *type = NULL;
    if (json_is_real(value)) {
        type = "a number with a fraction or an exponent";
    } else if (json_is_boolean(value)) {
        type = "a boolean";
    } else if (json_is_object(value)) {
        type = "an object";
    }
    for (size_t i = 0; i < json_array_size(value); i++) {
        if (!json_is_string(json_array_get(value, i))) {
            type = "a list with values that are not strings";
        }
    }
    json_decref(claims);
    return type;
}
