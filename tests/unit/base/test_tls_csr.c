#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>
// cmocka needs setjmp.h, stdarg.h, stddef.h and stdint.h first
#include <cmocka.h>
#include <openssl/pem.h>
#include <openssl/x509v3.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

#include "common/base/err.h"
#include "common/tls/csr.h"
#include "common/tls/generate.h"
#include "common/tls/load.h"

static char text[400];
static struct nl_tls_pair root, issuer;
static struct nl_tls_files *files;  // the issuer's certificate and key

static struct nl_tls_pair make(const struct nl_tls_pair *ca, struct nl_tls_order order) {
    struct nl_tls_pair pair;
    order.days = order.days != 0 ? order.days : 10;
    if (nl_tls_generate(&order, ca, &pair, text, sizeof text) != NL_OK) {
        fail_msg("%s", text);
    }
    return pair;
}

static void write_file(const char *path, const char *content) {
    FILE *f = fopen(path, "w");
    assert_non_null(f);
    assert_int_equal(fchmod(fileno(f), 0600), 0);
    fputs(content, f);
    fclose(f);
}

static int open_issuer(const struct nl_tls_pair *pair) {
    char dir[] = "/tmp/nl-issue-XXXXXX", cert[64], key[64];
    assert_non_null(mkdtemp(dir));
    snprintf(cert, sizeof cert, "%s/cert", dir);
    snprintf(key, sizeof key, "%s/key", dir);
    write_file(cert, pair->cert);
    write_file(key, pair->key);
    int rv = nl_tls_issuer_open(cert, key, &files, text, sizeof text);
    unlink(cert);
    unlink(key);
    rmdir(dir);
    return rv;
}

static int setup(void **state) {
    (void)state;
    root = make(NULL, (struct nl_tls_order){.name = "our CA", .is_ca = true});
    issuer = make(&root, (struct nl_tls_order){
                             .name = "n1 issuer", .is_ca = true, .clients_only = true, .days = 5});
    return open_issuer(&issuer) == NL_OK ? 0 : -1;
}

static int teardown(void **state) {
    (void)state;
    nl_tls_files_close(files);
    nl_tls_pair_free(&issuer);
    nl_tls_pair_free(&root);
    return 0;
}

static struct nl_tls_request request_of(const char *pem) {
    return (struct nl_tls_request){pem, strlen(pem)};
}

// Verifies the chain for `purpose` (server or client), trusting only the root. Returns the X509
// code.
static long verdict(const char *chain_pem, int purpose) {
    X509_STORE *store = X509_STORE_new();
    X509_STORE_CTX *ctx = X509_STORE_CTX_new();
    STACK_OF(X509) *chain = sk_X509_new_null();
    BIO *bio = BIO_new_mem_buf(chain_pem, -1);
    X509 *ca = nl_tls_parse_cert(root.cert), *cert;
    while ((cert = PEM_read_bio_X509(bio, NULL, NULL, NULL)) != NULL) {
        sk_X509_push(chain, cert);
    }
    X509_STORE_add_cert(store, ca);
    X509_STORE_CTX_init(ctx, store, sk_X509_value(chain, 0), chain);
    X509_VERIFY_PARAM *param = X509_STORE_CTX_get0_param(ctx);
    X509_VERIFY_PARAM_set_flags(param, X509_V_FLAG_X509_STRICT);
    X509_VERIFY_PARAM_set_purpose(param, purpose);
    X509_verify_cert(ctx);
    long code = X509_STORE_CTX_get_error(ctx);
    X509_STORE_CTX_free(ctx);
    X509_STORE_free(store);
    X509_free(ca);
    sk_X509_pop_free(chain, X509_free);
    BIO_free(bio);
    return code;
}

static void a_host_gets_a_certificate_for_clients(void **state) {
    (void)state;
    char *key = nl_tls_key_new(), *csr = nl_tls_request_new(key), *pem = NULL;
    const struct nl_tls_request request = request_of(csr);
    // An ID of the maximum length appears in full only in the certificate's URI.
    char id[129] = "n1.example.org";
    memset(id + 14, 'x', 114);
    assert_int_equal(nl_tls_issue(files, &request, id, 90, 0, &pem, text, sizeof text), NL_OK);
    assert_int_equal(verdict(pem, X509_PURPOSE_SSL_CLIENT), X509_V_OK);
    assert_int_equal(verdict(pem, X509_PURPOSE_SSL_SERVER), X509_V_ERR_INVALID_PURPOSE);
    X509 *cert = nl_tls_parse_cert(pem), *signer = nl_tls_parse_cert(issuer.cert);
    EVP_PKEY *own = nl_tls_parse_key(key);
    assert_int_equal(X509_check_private_key(cert, own), 1);
    assert_int_equal(X509_check_host(cert, "n1.example.org", 0, 0, NULL), 0);
    assert_int_equal(ASN1_TIME_compare(X509_get0_notAfter(cert), X509_get0_notAfter(signer)), 0);
    GENERAL_NAMES *names = X509_get_ext_d2i(cert, NID_subject_alt_name, NULL, NULL);
    assert_int_equal(sk_GENERAL_NAME_num(names), 1);
    const ASN1_STRING *uri = sk_GENERAL_NAME_value(names, 0)->d.uniformResourceIdentifier;
    assert_int_equal(ASN1_STRING_length(uri), strlen("urn:nodelink:agent:") + 128);
    assert_memory_equal(ASN1_STRING_get0_data(uri) + 19, id, 128);
    GENERAL_NAMES_free(names);
    EVP_PKEY_free(own);
    X509_free(signer);
    X509_free(cert);
    free(pem);
    free(csr);
    free(key);
}

// Anyone with the issuer's key can sign arbitrary certificates, so the issuer's own constraints
// must rule out server and CA certificates.
static void its_issuer_makes_no_server(void **state) {
    static const char *const HOSTS[] = {"10.0.0.1"};
    (void)state;
    struct nl_tls_pair node =
        make(&issuer, (struct nl_tls_order){.name = "n1", .hosts = HOSTS, .n_hosts = 1});
    assert_int_equal(verdict(node.cert, X509_PURPOSE_SSL_SERVER), X509_V_ERR_INVALID_PURPOSE);
    const struct nl_tls_order ca = {.name = "another", .is_ca = true, .days = 1};
    struct nl_tls_pair pair;
    assert_int_equal(nl_tls_generate(&ca, &issuer, &pair, text, sizeof text), NL_EPERM);
    assert_non_null(strstr(text, "pathlen:0"));
    nl_tls_pair_free(&node);
}

// Writes a certificate request for `key`, signed with `with`, as PEM or DER. Returns its length.
static size_t write_request(EVP_PKEY *key, EVP_PKEY *with, bool der, char *out, size_t size) {
    X509_REQ *request = X509_REQ_new();
    BIO *bio = BIO_new(BIO_s_mem());
    char *data;
    X509_REQ_set_pubkey(request, key);
    assert_true(X509_REQ_sign(request, with, EVP_sha256()) > 0);
    assert_int_equal(der ? i2d_X509_REQ_bio(bio, request) : PEM_write_bio_X509_REQ(bio, request),
                     1);
    size_t len = (size_t)BIO_get_mem_data(bio, &data);
    assert_true(len < size);
    memcpy(out, data, len);
    BIO_free(bio);
    X509_REQ_free(request);
    return len;
}

static void keys_and_forms(void **state) {
    static const char *const BAD = "neither EC P-256 nor RSA of 2048 to 4096";
    (void)state;
    EVP_PKEY *other = EVP_EC_gen("P-256");
    struct {
        EVP_PKEY *key, *with;
        bool der;
        const char *why;
    } rows[] = {
        {EVP_EC_gen("P-256"), NULL, false, NULL},
        {EVP_EC_gen("P-256"), NULL, true, NULL},
        {EVP_RSA_gen(2048), NULL, true, NULL},
        {EVP_RSA_gen(1024), NULL, true, BAD},
        {EVP_EC_gen("P-384"), NULL, false, BAD},
        {EVP_EC_gen("P-256"), other, false, "not signed with its own key"},
    };
    for (size_t i = 0; i < sizeof rows / sizeof *rows; i++) {
        char data[NL_TLS_REQUEST_MAX];
        EVP_PKEY *with = rows[i].with != NULL ? rows[i].with : rows[i].key;
        size_t len = write_request(rows[i].key, with, rows[i].der, data, sizeof data);
        const struct nl_tls_request request = {data, len};
        text[0] = '\0';
        bool ok = nl_tls_request_ok(&request, text, sizeof text);
        if (ok != (rows[i].why == NULL) || (!ok && strstr(text, rows[i].why) == NULL)) {
            fail_msg("row %zu: %s", i, text);
        }
        EVP_PKEY_free(rows[i].key);
    }
    EVP_PKEY_free(other);
}

static void what_is_no_request(void **state) {
    static char big[NL_TLS_REQUEST_MAX + 1];
    (void)state;
    const struct nl_tls_request rows[] = {
        {"", 0}, {"0", 1}, request_of(root.cert), request_of(root.key), {big, sizeof big - 1}};
    for (size_t i = 0; i < sizeof rows / sizeof *rows; i++) {
        assert_false(nl_tls_request_ok(&rows[i], text, sizeof text));
        assert_non_null(strstr(text, "is not PKCS #10"));
    }
    const struct nl_tls_request too_big = {big, sizeof big};
    assert_false(nl_tls_request_ok(&too_big, text, sizeof text));
    assert_string_equal(text, "has 8193 bytes, more than 8192");
}

// Corrupts each byte of a request in turn. The parser must never crash or return a different key.
static void damaged_requests(void **state) {
    (void)state;
    EVP_PKEY *key = EVP_EC_gen("P-256");
    char data[NL_TLS_REQUEST_MAX];
    size_t len = write_request(key, key, true, data, sizeof data);
    for (size_t i = 0; i < len; i++) {
        data[i] ^= 0x11;
        const struct nl_tls_request request = {data, len}, cut = {data, i};
        EVP_PKEY *got = nl_tls_request_key(&request, text, sizeof text);
        assert_true(got == NULL || EVP_PKEY_eq(got, key) == 1);
        EVP_PKEY_free(got);
        assert_false(nl_tls_request_ok(&cut, text, sizeof text));
        data[i] ^= 0x11;
    }
    EVP_PKEY_free(key);
}

static void other_cas_are_not_for_nodes(void **state) {
    (void)state;
    struct nl_tls_files *mine = files;
    struct nl_tls_pair leaf =
        make(&root, (struct nl_tls_order){.name = "web-1", .clients_only = true});
    assert_int_equal(open_issuer(&root), NL_EINVAL);
    assert_non_null(strstr(text, "can also sign node certificates"));
    assert_int_equal(open_issuer(&leaf), NL_EINVAL);
    assert_non_null(strstr(text, "is not a CA"));
    nl_tls_pair_free(&leaf);
    assert_ptr_equal(files, mine);
}

// Issuing a certificate must be fast, because it runs on the node's event loop thread.
static void it_takes_no_time(void **state) {
    enum { TIMES = 200 };
    (void)state;
    char *key = nl_tls_key_new(), *csr = nl_tls_request_new(key), *pem = NULL;
    const struct nl_tls_request request = request_of(csr);
    clock_t begun = clock();  // CPU time, because the machine may be busy
    for (int i = 0; i < TIMES; i++) {
        assert_int_equal(nl_tls_issue(files, &request, "web-1", 90, 0, &pem, text, sizeof text),
                         NL_OK);
        free(pem);
    }
    double each_ms = (double)(clock() - begun) * 1000 / CLOCKS_PER_SEC / (double)TIMES;
    print_message("%.2f ms for each certificate\n", each_ms);
    assert_true(each_ms < 20);  // the limit allows for sanitizer builds
    free(csr);
    free(key);
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_host_gets_a_certificate_for_clients),
        cmocka_unit_test(its_issuer_makes_no_server),
        cmocka_unit_test(keys_and_forms),
        cmocka_unit_test(what_is_no_request),
        cmocka_unit_test(damaged_requests),
        cmocka_unit_test(other_cas_are_not_for_nodes),
        cmocka_unit_test(it_takes_no_time),
    };
    return cmocka_run_group_tests(tests, setup, teardown);
}
