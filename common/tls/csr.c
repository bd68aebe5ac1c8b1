#include "common/tls/csr.h"

#include <openssl/core_names.h>
#include <openssl/err.h>
#include <openssl/pem.h>
#include <openssl/x509v3.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"
#include "common/base/text.h"
#include "common/tls/generate.h"
#include "common/tls/load.h"

enum {
    RSA_BITS_MIN = 2048,
    RSA_BITS_MAX = 4096,
    EXPONENT_BITS_MAX = 32,  // a large RSA exponent makes signature checks slow
    DER_SEQUENCE = 0x30,
};

// ---- on the host -----------------------------------------------------------

char *nl_tls_key_new(void) {
    EVP_PKEY *key = EVP_EC_gen("P-256");
    BIO *out = BIO_new(BIO_s_secmem());
    if (key != NULL && out != NULL) {
        PEM_write_bio_PrivateKey(out, key, NULL, NULL, 0, NULL, NULL);
    }
    EVP_PKEY_free(key);
    ERR_clear_error();
    return nl_tls_take_text(out);
}

char *nl_tls_request_new(const char *key_pem) {
    EVP_PKEY *key = nl_tls_parse_key(key_pem);
    X509_REQ *request = X509_REQ_new();
    BIO *out = BIO_new(BIO_s_mem());
    if (key != NULL && request != NULL && out != NULL &&
        X509_REQ_set_version(request, X509_REQ_VERSION_1) == 1 &&
        X509_REQ_set_pubkey(request, key) == 1 && X509_REQ_sign(request, key, EVP_sha256()) > 0) {
        PEM_write_bio_X509_REQ(out, request);
    }
    X509_REQ_free(request);
    EVP_PKEY_free(key);
    ERR_clear_error();
    return nl_tls_take_text(out);
}

// ---- requests --------------------------------------------------------------

static X509_REQ *parse_signing_request(const struct nl_tls_request *request) {
    const unsigned char *at = request->data;
    if (request->len > 0 && at[0] == DER_SEQUENCE) {
        return d2i_X509_REQ(NULL, &at, (long)request->len);
    }
    BIO *in = BIO_new_mem_buf(request->data, (int)request->len);
    // Pass an empty password so that OpenSSL does not prompt on the terminal.
    X509_REQ *parsed =
        in != NULL ? PEM_read_bio_X509_REQ(in, NULL, NULL, (void *)(uintptr_t) "") : NULL;
    BIO_free(in);
    return parsed;
}

static bool is_p256(const EVP_PKEY *key) {
    char group[32] = "";
    int is_explicit = 0;
    EVP_PKEY_get_int_param(key, OSSL_PKEY_PARAM_EC_DECODED_FROM_EXPLICIT_PARAMS, &is_explicit);
    return EVP_PKEY_get_group_name(key, group, sizeof group, NULL) == 1 && is_explicit == 0 &&
           strcmp(group, SN_X9_62_prime256v1) == 0;
}

static bool is_acceptable_rsa_key(const EVP_PKEY *key) {
    int bits = EVP_PKEY_get_bits(key);
    BIGNUM *exponent = NULL;
    bool ok = bits >= RSA_BITS_MIN && bits <= RSA_BITS_MAX &&
              EVP_PKEY_get_bn_param(key, OSSL_PKEY_PARAM_RSA_E, &exponent) == 1 &&
              BN_num_bits(exponent) <= EXPONENT_BITS_MAX;
    BN_free(exponent);
    return ok;
}

static const char *find_request_problem(X509_REQ *parsed, EVP_PKEY *key) {
    if (parsed == NULL) {
        return "is not PKCS #10 in PEM or DER format";
    }
    bool is_fair = key != NULL && (EVP_PKEY_is_a(key, "EC") ? is_p256(key)
                                                            : EVP_PKEY_is_a(key, "RSA") == 1 &&
                                                                  is_acceptable_rsa_key(key));
    return !is_fair ? "has a key that is neither EC P-256 nor RSA of 2048 to 4096 bits"
           : X509_REQ_verify(parsed, key) != 1 ? "is not signed with its own key"
                                               : NULL;
}

EVP_PKEY *nl_tls_request_key(const struct nl_tls_request *request, char *text, size_t size) {
    if (request->len > NL_TLS_REQUEST_MAX) {
        snprintf(text, size, "has %zu bytes, more than %d", request->len, NL_TLS_REQUEST_MAX);
        return NULL;
    }
    X509_REQ *parsed = parse_signing_request(request);
    EVP_PKEY *key = parsed != NULL ? X509_REQ_get_pubkey(parsed) : NULL;
    const char *why = find_request_problem(parsed, key);
    if (why != NULL) {
        snprintf(text, size, "%s", why);
        EVP_PKEY_free(key);
        key = NULL;
    }
    X509_REQ_free(parsed);
    ERR_clear_error();
    return key;
}

bool nl_tls_request_ok(const struct nl_tls_request *request, char *text, size_t size) {
    EVP_PKEY *key = nl_tls_request_key(request, text, size);
    EVP_PKEY_free(key);
    return key != NULL;
}

// ---- the issuer ------------------------------------------------------------

static const char *find_issuer_problem(const char *pem) {
    X509 *cert = nl_tls_parse_cert(pem);
    bool ca = X509_check_ca(cert) != 0, clients = nl_tls_clients_only(cert);
    bool ec = EVP_PKEY_is_a(X509_get0_pubkey(cert), "EC");
    X509_free(cert);
    ERR_clear_error();
    return !ca        ? "is not a CA certificate"
           : !clients ? "can also sign node certificates, so it must not be stored on a node"
           : !ec      ? "has no EC key; signing with other key types is too slow"
                      : NULL;
}

int nl_tls_issuer_open(const char *cert_file, const char *key_file, struct nl_tls_files **ret,
                       char *text, size_t size) {
    struct nl_tls_files *files = NULL;
    int rv = nl_tls_files_open(NULL, cert_file, key_file, &files, text, size);
    const char *why = rv == NL_OK ? find_issuer_problem(nl_tls_files_pem(files).cert) : NULL;
    if (why != NULL) {
        snprintf(text, size, "%s %s; create an issuer with: nodelink cert issue NAME --issuer",
                 cert_file, why);
        nl_tls_files_close(files);
        return NL_EINVAL;
    }
    if (rv == NL_OK) {
        *ret = files;
    }
    return rv;
}

static int sign_agent_certificate(const struct nl_tls_pair *issuer,
                                  const struct nl_tls_request *request, const char *agent_id,
                                  uint32_t days, uint64_t now_s, struct nl_tls_pair *ret,
                                  char *text, size_t size) {
    char name[NL_TLS_NAME_MAX + 1], uri[160];
    // The common name contains a space, so that it can never match a host name. The common name may
    // be truncated, so the URI holds the full agent id.
    snprintf(name, sizeof name, "agent %.58s", agent_id);
    snprintf(uri, sizeof uri, "urn:nodelink:agent:%.128s", agent_id);
    const struct nl_tls_order order = {.name = name,
                                       .uri = uri,
                                       .clients_only = true,
                                       .days = days,
                                       .now_s = now_s,
                                       .request = request};
    return nl_tls_generate(&order, issuer, ret, text, size);
}

int nl_tls_issue(const struct nl_tls_files *issuer, const struct nl_tls_request *request,
                 const char *agent_id, uint32_t days, uint64_t now_s, char **ret, char *text,
                 size_t size) {
    struct nl_tls_pem pem = nl_tls_files_pem(issuer);
    const struct nl_tls_pair ca = {.cert = (char *)(uintptr_t)pem.cert,
                                   .key = (char *)(uintptr_t)pem.key};
    struct nl_tls_pair pair;
    int rv = sign_agent_certificate(&ca, request, agent_id, days, now_s, &pair, text, size);
    if (rv == NL_OK) {
        *ret = pair.cert;
    }
    return rv;
}

enum nl_tls_result nl_tls_verify_issuer(const struct nl_tls_pair *issuer,
                                        const struct nl_tls_peer *peer, char *text, size_t size) {
    struct nl_tls_peer node = *peer;
    struct nl_tls_pair trial;
    char why[400];
    if (sign_agent_certificate(issuer, NULL, "trial", 1, 0, &trial, why, sizeof why) != NL_OK) {
        nl_text_format(text, size, "can't sign: %s", why);
        return NL_TLS_REJECTED;
    }
    node.usages = NL_TLS_AS_CLIENT;
    enum nl_tls_result result = nl_tls_verify(trial.cert, &node, why, sizeof why);
    nl_tls_pair_free(&trial);
    text[0] = '\0';
    if (result != NL_TLS_ACCEPTED) {
        nl_text_format(text, size, "would give each host a certificate that %s", why);
    }
    return result;
}
