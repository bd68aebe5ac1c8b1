#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>
// cmocka needs setjmp.h, stdarg.h, stddef.h and stdint.h first
#include <arpa/inet.h>
#include <cmocka.h>
#include <openssl/pem.h>
#include <openssl/x509v3.h>
#include <stdlib.h>

#include "common/base/err.h"
#include "common/tls/generate.h"
#include "common/tls/load.h"

static char text[400];

static struct nl_tls_pair make(const struct nl_tls_pair *ca, struct nl_tls_order order) {
    struct nl_tls_pair pair;
    order.name = order.name != NULL ? order.name : "n1";
    order.days = order.days != 0 ? order.days : 10;
    if (nl_tls_generate(&order, ca, &pair, text, sizeof text) != NL_OK) {
        fail_msg("%s", text);
    }
    return pair;
}

// Verifies the certificate for `host` and `purpose` as strictly as Python 3.13. Returns the X509
// code.
static long verdict(const struct nl_tls_pair *ca, const struct nl_tls_pair *pair, const char *host,
                    int purpose) {
    X509_STORE *store = X509_STORE_new();
    X509_STORE_CTX *ctx = X509_STORE_CTX_new();
    X509 *root = nl_tls_parse_cert(ca->cert), *cert = nl_tls_parse_cert(pair->cert);
    struct in_addr address;
    X509_STORE_add_cert(store, root);
    X509_STORE_CTX_init(ctx, store, cert, NULL);
    X509_VERIFY_PARAM *param = X509_STORE_CTX_get0_param(ctx);
    X509_VERIFY_PARAM_set_flags(param, X509_V_FLAG_X509_STRICT);
    X509_VERIFY_PARAM_set_purpose(param, purpose);
    if (inet_pton(AF_INET, host, &address) == 1 || strchr(host, ':') != NULL) {
        X509_VERIFY_PARAM_set1_ip_asc(param, host);
    } else {
        X509_VERIFY_PARAM_set1_host(param, host, 0);
    }
    X509_verify_cert(ctx);
    long code = X509_STORE_CTX_get_error(ctx);
    X509_STORE_CTX_free(ctx);
    X509_STORE_free(store);
    X509_free(root);
    X509_free(cert);
    return code;
}

static void strict_readers_take_them(void **state) {
    static const char *const HOSTS[] = {"10.0.0.1", "fd00::1", "n1.example.org", NL_TLS_ANY_NODE};
    (void)state;
    struct nl_tls_pair ca = make(NULL, (struct nl_tls_order){.name = "our CA", .is_ca = true});
    struct nl_tls_pair node = make(&ca, (struct nl_tls_order){.hosts = HOSTS, .n_hosts = 4});
    for (int i = 0; i < 4; i++) {
        assert_int_equal(verdict(&ca, &node, HOSTS[i], X509_PURPOSE_SSL_SERVER), X509_V_OK);
        assert_int_equal(verdict(&ca, &node, HOSTS[i], X509_PURPOSE_SSL_CLIENT), X509_V_OK);
    }
    assert_int_equal(verdict(&ca, &node, "10.0.0.2", X509_PURPOSE_SSL_SERVER),
                     X509_V_ERR_IP_ADDRESS_MISMATCH);
    assert_int_equal(verdict(&ca, &node, "n2.example.org", X509_PURPOSE_SSL_SERVER),
                     X509_V_ERR_HOSTNAME_MISMATCH);
    struct nl_tls_pair other = make(NULL, (struct nl_tls_order){.name = "our CA", .is_ca = true});
    assert_int_not_equal(verdict(&other, &node, HOSTS[0], X509_PURPOSE_SSL_SERVER), X509_V_OK);
    nl_tls_pair_free(&other);
    nl_tls_pair_free(&node);
    nl_tls_pair_free(&ca);
}

// A certificate expires no later than its CA.
static void none_outlasts_its_ca(void **state) {
    (void)state;
    struct nl_tls_pair ca = make(NULL, (struct nl_tls_order){.is_ca = true, .days = 5});
    for (uint32_t days = 4; days <= 6; days++) {
        struct nl_tls_pair pair = make(&ca, (struct nl_tls_order){.days = days});
        X509 *root = nl_tls_parse_cert(ca.cert), *cert = nl_tls_parse_cert(pair.cert);
        int order = ASN1_TIME_compare(X509_get0_notAfter(cert), X509_get0_notAfter(root));
        assert_true(days == 4 ? order < 0 : order == 0 || (days == 5 && order < 0));
        X509_free(root);
        X509_free(cert);
        nl_tls_pair_free(&pair);
    }
    nl_tls_pair_free(&ca);
}

static struct nl_tls_pair key_of(EVP_PKEY *key, const char *cert) {
    struct nl_tls_pair pair = {.cert = strdup(cert)};
    BIO *bio = BIO_new(BIO_s_mem());
    char *data;
    assert_int_equal(PEM_write_bio_PrivateKey(bio, key, NULL, NULL, 0, NULL, NULL), 1);
    BIO_write(bio, "", 1);
    BIO_get_mem_data(bio, &data);
    pair.key = strdup(data);
    BIO_free(bio);
    EVP_PKEY_free(key);
    return pair;
}

static void refusals_name_the_cause(void **state) {
    static const struct {
        const char *name, *host, *why;
    } ROWS[] = {
        {"", NULL, "1 to 64 bytes, not 0"},
        {"n1", "10.0.0.1:7000", "'10.0.0.1:7000' is not a host name or IP address"},
        {"n1", "[::1]", "omit the port and brackets"},
        {"n1", "", "'' is not a host name"},
        {"n1", "m\xc3\xbcnchen", "xn--"},
        {"n1", "a,DNS:b", "is not a host name"},
    };
    (void)state;
    struct nl_tls_pair pair;
    for (size_t i = 0; i < sizeof ROWS / sizeof *ROWS; i++) {
        const struct nl_tls_order order = {.name = ROWS[i].name,
                                           .hosts = &ROWS[i].host,
                                           .n_hosts = ROWS[i].host != NULL,
                                           .days = 1};
        assert_int_equal(nl_tls_generate(&order, NULL, &pair, text, sizeof text), NL_EINVAL);
        if (strstr(text, ROWS[i].why) == NULL) {
            fail_msg("row %zu: %s", i, text);
        }
        assert_null(pair.key);
    }
}

static void only_a_ca_signs(void **state) {
    (void)state;
    const struct nl_tls_order order = {.name = "n1", .days = 1};
    struct nl_tls_pair ca = make(NULL, (struct nl_tls_order){.is_ca = true}), pair;
    struct nl_tls_pair node = make(&ca, (struct nl_tls_order){.days = 1});
    assert_int_equal(nl_tls_generate(&order, &node, &pair, text, sizeof text), NL_EINVAL);
    assert_non_null(strstr(text, "is not a CA"));
    const struct nl_tls_pair mixed = {.cert = ca.cert, .key = node.key};
    assert_int_equal(nl_tls_generate(&order, &mixed, &pair, text, sizeof text), NL_EINVAL);
    assert_non_null(strstr(text, "do not match"));
    const struct nl_tls_pair none = {.cert = ca.cert, .key = ca.cert};
    assert_int_equal(nl_tls_generate(&order, &none, &pair, text, sizeof text), NL_EINVAL);
    assert_non_null(strstr(text, "key is not PEM"));
    nl_tls_pair_free(&node);
    nl_tls_pair_free(&ca);
}

// An existing CA may use another key type, such as RSA or Ed25519.
static void other_kinds_of_keys_sign(void **state) {
    (void)state;
    for (int kind = 0; kind < 2; kind++) {
        EVP_PKEY *key = kind == 0 ? EVP_RSA_gen(2048) : EVP_PKEY_Q_keygen(NULL, NULL, "ED25519");
        X509 *cert = X509_new();
        X509_NAME *name = X509_get_subject_name(cert);
        X509_set_version(cert, X509_VERSION_3);
        X509_gmtime_adj(X509_getm_notBefore(cert), 0);
        X509_gmtime_adj(X509_getm_notAfter(cert), 86400);
        X509_NAME_add_entry_by_NID(name, NID_commonName, MBSTRING_UTF8, (const void *)"old CA", -1,
                                   -1, 0);
        X509_set_issuer_name(cert, name);
        X509_set_pubkey(cert, key);
        X509_EXTENSION *ca_true =
            X509V3_EXT_conf_nid(NULL, NULL, NID_basic_constraints, "critical,CA:TRUE");
        X509_add_ext(cert, ca_true, -1);
        X509_EXTENSION_free(ca_true);
        assert_true(X509_sign(cert, key, kind == 0 ? EVP_sha256() : NULL) > 0);
        BIO *bio = BIO_new(BIO_s_mem());
        char *data;
        PEM_write_bio_X509(bio, cert);
        BIO_write(bio, "", 1);
        BIO_get_mem_data(bio, &data);
        char *pem = strdup(data);
        struct nl_tls_pair ca = key_of(key, pem);
        struct nl_tls_pair node = make(&ca, (struct nl_tls_order){.days = 1});
        X509 *made = nl_tls_parse_cert(node.cert);
        EVP_PKEY *public = X509_get0_pubkey(cert);
        assert_int_equal(X509_verify(made, public), 1);
        X509_free(made);
        BIO_free(bio);
        free(pem);
        X509_free(cert);
        nl_tls_pair_free(&node);
        nl_tls_pair_free(&ca);
    }
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(strict_readers_take_them), cmocka_unit_test(none_outlasts_its_ca),
        cmocka_unit_test(refusals_name_the_cause),  cmocka_unit_test(only_a_ca_signs),
        cmocka_unit_test(other_kinds_of_keys_sign),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
