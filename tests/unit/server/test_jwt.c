// Tests for JWT validation: valid tokens, and the invalid tokens described in RFC 8725.

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include <openssl/core_names.h>
#include <openssl/ecdsa.h>
#include <openssl/evp.h>
#include <openssl/hmac.h>
#include <openssl/x509.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"
#include "server/auth/jwt.h"

enum { NOW = 1800000000, TEXT = 8192 };

static EVP_PKEY *rsa, *ec, *ed, *stranger;
static struct nl_jwt_keys *keys;
static char jwks[TEXT];

// ---- making tokens -----------------------------------------------------------------

static void encode(const void *data, size_t len, char *out) {
    EVP_EncodeBlock((unsigned char *)out, data, (int)len);
    for (char *c = out; *c != '\0'; c++) {
        *c = (char)(*c == '+' ? '-' : *c == '/' ? '_' : *c);
    }
    out[strcspn(out, "=")] = '\0';
}

static void number(const EVP_PKEY *key, const char *name, size_t size, char *out) {
    BIGNUM *bn = NULL;
    uint8_t data[600];
    assert_int_equal(EVP_PKEY_get_bn_param(key, name, &bn), 1);
    size = size != 0 ? size : (size_t)BN_num_bytes(bn);
    assert_int_equal(BN_bn2binpad(bn, data, (int)size), (int)size);
    encode(data, size, out);
    BN_free(bn);
}

static void make_jwks(void) {
    char n[800], e[16], x[64], y[64], point[64];
    uint8_t raw[32];
    size_t len = sizeof raw;
    number(rsa, OSSL_PKEY_PARAM_RSA_N, 0, n);
    number(rsa, OSSL_PKEY_PARAM_RSA_E, 0, e);
    number(ec, OSSL_PKEY_PARAM_EC_PUB_X, 32, x);
    number(ec, OSSL_PKEY_PARAM_EC_PUB_Y, 32, y);
    assert_int_equal(EVP_PKEY_get_raw_public_key(ed, raw, &len), 1);
    encode(raw, len, point);
    snprintf(jwks, sizeof jwks,
             "{\"keys\":[{\"kty\":\"RSA\",\"kid\":\"r\",\"use\":\"sig\",\"n\":\"%s\",\"e\":\"%s\"},"
             "{\"kty\":\"EC\",\"kid\":\"e\",\"crv\":\"P-256\",\"x\":\"%s\",\"y\":\"%s\"},"
             "{\"kty\":\"OKP\",\"kid\":\"d\",\"crv\":\"Ed25519\",\"x\":\"%s\"},"
             "{\"kty\":\"oct\",\"kid\":\"o\",\"k\":\"c2VjcmV0\"},"
             "{\"kty\":\"RSA\",\"kid\":\"c\",\"use\":\"enc\",\"n\":\"%s\",\"e\":\"%s\"}]}",
             n, e, x, y, point, n, e);
}

static int make_keys(void **state) {
    char why[128] = "";
    (void)state;
    rsa = EVP_PKEY_Q_keygen(NULL, NULL, "RSA", (size_t)2048);
    ec = EVP_PKEY_Q_keygen(NULL, NULL, "EC", "P-256");
    ed = EVP_PKEY_Q_keygen(NULL, NULL, "ED25519");
    stranger = EVP_PKEY_Q_keygen(NULL, NULL, "EC", "P-256");
    make_jwks();
    return nl_jwt_keys_parse(jwks, strlen(jwks), &keys, why, sizeof why);
}

static int free_keys(void **state) {
    (void)state;
    EVP_PKEY_free(rsa);
    EVP_PKEY_free(ec);
    EVP_PKEY_free(ed);
    EVP_PKEY_free(stranger);
    nl_jwt_keys_free(keys);
    return 0;
}

// Converts a DER signature in place to the ES256 form, r followed by s. Returns the new length.
static size_t flat(uint8_t *signature, size_t len) {
    const uint8_t *at = signature;
    ECDSA_SIG *pair = d2i_ECDSA_SIG(NULL, &at, (long)len);
    assert_non_null(pair);
    BN_bn2binpad(ECDSA_SIG_get0_r(pair), signature, 32);
    BN_bn2binpad(ECDSA_SIG_get0_s(pair), signature + 32, 32);
    ECDSA_SIG_free(pair);
    return 64;
}

static char token[TEXT];

static void sign_as_is(EVP_PKEY *key, const char *header, const char *claims, bool der) {
    uint8_t signature[600];
    size_t len = sizeof signature, n;
    encode(header, strlen(header), token);
    n = strlen(token);
    token[n] = '.';
    encode(claims, strlen(claims), token + n + 1);
    n = strlen(token);
    EVP_MD_CTX *context = EVP_MD_CTX_new();
    assert_int_equal(EVP_DigestSignInit(context, NULL, key == ed ? NULL : EVP_sha256(), NULL, key),
                     1);
    assert_int_equal(EVP_DigestSign(context, signature, &len, (const uint8_t *)token, n), 1);
    EVP_MD_CTX_free(context);
    len = EVP_PKEY_is_a(key, "EC") && !der ? flat(signature, len) : len;
    token[n] = '.';
    encode(signature, len, token + n + 1);
}

static void sign(EVP_PKEY *key, const char *header, const char *claims) {
    sign_as_is(key, header, claims, false);
}

#define CLAIMS "\"iss\":\"https://id\",\"aud\":\"nodelink\",\"sub\":\"ann\",\"exp\":1800000100"
#define GOOD "{" CLAIMS "}"
#define ES "{\"alg\":\"ES256\",\"kid\":\"e\"}"

static const char *check(void) {
    const struct nl_jwt_rules rules = {
        .issuer = "https://id", .audience = "nodelink", .claim = "sub", .now_s = NOW};
    struct nl_jwt found;
    const char *why = nl_jwt_check(keys, &rules, token, &found);
    if (why == NULL) {
        assert_string_equal(found.user, "ann");
        assert_true(found.expires_s > NOW);
    }
    return why;
}

static void expect(const char *wanted) {
    const char *why = check();
    if (wanted == NULL) {
        assert_null(why);
    } else {
        assert_non_null(why);
        if (strstr(why, wanted) == NULL) {
            fail_msg("'%s' is not about '%s'", why, wanted);
        }
    }
}

// ---- right ones --------------------------------------------------------------------

static void test_each_algorithm(void **state) {
    (void)state;
    sign(rsa, "{\"alg\":\"RS256\",\"kid\":\"r\"}", GOOD);
    expect(NULL);
    sign(ec, ES, GOOD);
    expect(NULL);
    sign(ed, "{\"alg\":\"EdDSA\",\"kid\":\"d\",\"typ\":\"at+jwt\"}", GOOD);
    expect(NULL);
    sign(ec, ES,
         "{\"iss\":\"https://id\",\"aud\":[\"x\",\"nodelink\"],\"sub\":\"ann\","
         // Both times are off by about 50 seconds, which is within the allowed clock skew.
         "\"exp\":1799999950.5,\"nbf\":1800000050}");
    expect(NULL);
}

// ---- the header ----------------------------------------------------------------------

static void test_algorithms_that_prove_nothing(void **state) {
    static const char *const headers[] = {"{\"alg\":\"none\"}",
                                          "{\"alg\":\"None\",\"kid\":\"e\"}",
                                          "{\"alg\":\"\",\"kid\":\"e\"}",
                                          "{\"alg\":\"HS256\",\"kid\":\"o\"}",
                                          "{\"alg\":\"RS256\",\"kid\":\"e\"}",
                                          "{\"alg\":\"ES384\",\"kid\":\"e\"}",
                                          "{\"alg\":\"ES256\",\"kid\":\"r\"}",
                                          "{\"alg\":\"PS256\",\"kid\":\"r\"}"};
    (void)state;
    for (size_t i = 0; i < sizeof headers / sizeof headers[0]; i++) {
        sign(ec, headers[i], GOOD);
        expect("not signed");
        strrchr(token, '.')[1] = '\0';  // no signature at all
        expect("not signed");
    }
    sign(ec, "{\"kid\":\"e\"}", GOOD);
    expect("no algorithm");
}

// Algorithm confusion: a token that uses the RSA public key as an HMAC secret must be rejected.
static void test_a_public_key_is_no_secret(void **state) {
    uint8_t mac[32], der[1024], *at = der;
    unsigned len = sizeof mac;
    (void)state;
    int key_len = i2d_PUBKEY(rsa, &at);
    sign(ec, "{\"alg\":\"HS256\",\"kid\":\"r\"}", GOOD);
    size_t n = (size_t)(strrchr(token, '.') - token);
    HMAC(EVP_sha256(), der, key_len, (const uint8_t *)token, n, mac, &len);
    encode(mac, len, token + n + 1);
    expect("not signed");
}

static void test_keys_in_the_token_do_not_count(void **state) {
    char x[64], y[64], header[400];
    (void)state;
    number(stranger, OSSL_PKEY_PARAM_EC_PUB_X, 32, x);
    number(stranger, OSSL_PKEY_PARAM_EC_PUB_Y, 32, y);
    snprintf(header, sizeof header,
             "{\"alg\":\"ES256\",\"kid\":\"e\",\"jku\":\"http://x\",\"x5u\":\"http://x\",\"jwk\":"
             "{\"kty\":\"EC\",\"kid\":\"e\",\"crv\":\"P-256\",\"x\":\"%s\",\"y\":\"%s\"}}",
             x, y);
    sign(stranger, header, GOOD);
    expect("not signed");
    sign(ec, header, GOOD);  // embedded keys do not invalidate a correctly signed token
    expect(NULL);
    sign(ec, "{\"alg\":\"ES256\",\"kid\":\"../../e\"}", GOOD);
    expect("not signed");
    // The header has no key ID ("kid"), so it does not select one of the three keys.
    sign(ec, "{\"alg\":\"ES256\"}", GOOD);
    expect("not signed");
    sign(ec, "{\"alg\":\"ES256\",\"kid\":null}", GOOD);
    expect("not signed");
}

static void test_headers_that_mean_something_else(void **state) {
    (void)state;
    sign(ec, "{\"alg\":\"ES256\",\"kid\":\"e\",\"crit\":[\"b64\"],\"b64\":false}", GOOD);
    expect("crit");
    sign(ec, "{\"alg\":\"ES256\",\"kid\":\"e\",\"crit\":[]}", GOOD);
    expect("crit");
    sign(ec, "{\"alg\":\"ES256\",\"kid\":\"e\",\"typ\":\"logout+jwt\"}", GOOD);
    expect("typ");
    sign(ec, "{\"alg\":\"ES256\",\"kid\":\"e\",\"typ\":7}", GOOD);
    expect("typ");
    sign(ec, "{\"alg\":\"none\",\"alg\":\"ES256\",\"kid\":\"e\"}", GOOD);
    expect("wrong token");
    sign(ec, "[\"ES256\"]", GOOD);
    expect("wrong token");
}

// ---- the signature -------------------------------------------------------------------

static void test_signatures(void **state) {
    char whole[TEXT];
    (void)state;
    sign(ec, ES, GOOD);
    snprintf(whole, sizeof whole, "%s", token);
    for (size_t i = 0; i < strlen(whole); i++) {
        snprintf(token, sizeof token, "%s", whole);
        token[i] = token[i] == 'A' ? 'B' : 'A';
        if (strcmp(token, whole) != 0) {
            assert_non_null(check());
        }
        token[i] = '\0';
        assert_non_null(check());
    }
    // An all-zero signature passes ECDSA verifiers that omit the range check.
    snprintf(token, sizeof token, "%s", whole);
    memset(strrchr(token, '.') + 1, 'A', 86);
    expect("not signed");
    sign_as_is(ec, ES, GOOD, true);  // a DER signature is not valid in a JWT
    expect("not signed");
    // Only the canonical encoding is accepted, without padding or trailing characters.
    static const char *const ends[] = {"=", "==", " ", "\n", "AAAA", ".", ".x.y"};
    for (size_t i = 0; i < sizeof ends / sizeof ends[0]; i++) {
        snprintf(token, sizeof token, "%s%s", whole, ends[i]);
        assert_non_null(check());
    }
}

// ---- the claims ------------------------------------------------------------------------

static void test_claims(void **state) {
    static const struct {
        const char *claims, *why;
    } bad[] = {
        {"{\"aud\":\"nodelink\",\"sub\":\"ann\",\"exp\":1800000100}", "issuer"},
        {"{\"iss\":\"https://id/\",\"aud\":\"nodelink\",\"sub\":\"ann\",\"exp\":1800000100}",
         "issuer"},
        {"{\"iss\":\"https://id\",\"sub\":\"ann\",\"exp\":1800000100}", "audience"},
        {"{\"iss\":\"https://id\",\"aud\":\"nodelink2\",\"sub\":\"ann\",\"exp\":1800000100}",
         "audience"},
        {"{\"iss\":\"https://id\",\"aud\":[[\"nodelink\"]],\"sub\":\"ann\",\"exp\":1800000100}",
         "audience"},
        {"{\"iss\":\"https://id\",\"aud\":\"nodelink\",\"sub\":\"ann\"}", "when it expires"},
        {"{\"iss\":\"https://id\",\"aud\":\"nodelink\",\"sub\":\"ann\",\"exp\":\"1800000100\"}",
         "when it expires"},
        {"{\"iss\":\"https://id\",\"aud\":\"nodelink\",\"sub\":\"ann\",\"exp\":1e300}",
         "when it expires"},
        {"{\"iss\":\"https://id\",\"aud\":\"nodelink\",\"sub\":\"ann\",\"exp\":1799999940}",
         "has expired"},
        {"{" CLAIMS ",\"nbf\":1800000061}", "not valid yet"},
        {"{" CLAIMS ",\"nbf\":\"0\"}", "not valid yet"},
        {"{\"iss\":\"https://id\",\"aud\":\"nodelink\",\"exp\":1800000100}", "whose"},
        {"{\"iss\":\"https://id\",\"aud\":\"nodelink\",\"sub\":\"\",\"exp\":1800000100}", "whose"},
        {"{\"iss\":\"https://id\",\"aud\":\"nodelink\",\"sub\":[\"ann\"],\"exp\":1800000100}",
         "whose"},
        {"{" CLAIMS ",\"sub\":\"root\"}", "wrong token"},
        {"{" CLAIMS ",\"x\":\"\\u0000\"}", "wrong token"},
    };
    (void)state;
    for (size_t i = 0; i < sizeof bad / sizeof bad[0]; i++) {
        sign(ec, ES, bad[i].claims);
        expect(bad[i].why);
    }
}

// ---- keys --------------------------------------------------------------------------------

static void expect_no_key(const char *json) {
    struct nl_jwt_keys *none = NULL;
    char why[128] = "";
    assert_int_equal(nl_jwt_keys_parse(json, strlen(json), &none, why, sizeof why), NL_EINVAL);
    assert_true(why[0] != '\0');
}

static void test_keys_after_a_byte_order_mark(void **state) {
    struct nl_jwt_keys *marked = NULL;
    char *json = NULL, why[128];
    (void)state;
    assert_true(asprintf(&json, "\xef\xbb\xbf%s\r\n", jwks) > 0);
    assert_int_equal(nl_jwt_keys_parse(json, strlen(json), &marked, why, sizeof why), NL_OK);
    nl_jwt_keys_free(marked);
    free(json);
}

static void test_keys_that_are_none(void **state) {
    char json[1000], n[800];
    (void)state;
    expect_no_key("");
    expect_no_key("{}");
    expect_no_key("{\"keys\":{}}");
    expect_no_key("{\"keys\":[7,{}]}");
    expect_no_key("{\"keys\":[{\"kty\":\"oct\",\"k\":\"c2VjcmV0\"}]}");
    expect_no_key("{\"keys\":[{\"kty\":\"OKP\",\"crv\":\"Ed25519\",\"x\":\"AA\"}]}");
    // This point is not on the curve.
    expect_no_key(
        "{\"keys\":[{\"kty\":\"EC\",\"crv\":\"P-256\","
        "\"x\":\"AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAE\","
        "\"y\":\"AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAE\"}]}");
    EVP_PKEY *weak = EVP_PKEY_Q_keygen(NULL, NULL, "RSA", (size_t)1024);
    number(weak, OSSL_PKEY_PARAM_RSA_N, 0, n);
    snprintf(json, sizeof json, "{\"keys\":[{\"kty\":\"RSA\",\"n\":\"%s\",\"e\":\"AQAB\"}]}", n);
    expect_no_key(json);
    EVP_PKEY_free(weak);
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_each_algorithm),
        cmocka_unit_test(test_algorithms_that_prove_nothing),
        cmocka_unit_test(test_a_public_key_is_no_secret),
        cmocka_unit_test(test_keys_in_the_token_do_not_count),
        cmocka_unit_test(test_headers_that_mean_something_else),
        cmocka_unit_test(test_signatures),
        cmocka_unit_test(test_claims),
        cmocka_unit_test(test_keys_after_a_byte_order_mark),
        cmocka_unit_test(test_keys_that_are_none),
    };
    return cmocka_run_group_tests(tests, make_keys, free_keys);
}
