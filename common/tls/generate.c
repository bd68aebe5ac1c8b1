#include "common/tls/generate.h"

#include <openssl/err.h>
#include <openssl/pem.h>
#include <openssl/x509v3.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "common/base/err.h"
#include "common/term/escape.h"
#include "common/tls/csr.h"
#include "common/tls/load.h"
#include "common/tls/sign.h"

enum {
    HOST_BYTES_MAX = 253,
};

struct maker {
    const struct nl_tls_order *order;
    struct nl_tls_signer ca;  // empty for a self-signed certificate
    const struct nl_tls_pair *ca_pem;
    EVP_PKEY *key;
    X509 *cert;
    char *text;
    size_t text_size;
};

void nl_tls_pair_free(struct nl_tls_pair *pair) {
    if (pair->key != NULL) {
        OPENSSL_cleanse(pair->key, strlen(pair->key));
    }
    free(pair->cert);
    free(pair->key);
    *pair = (struct nl_tls_pair){0};
}

// ---- the CA ----------------------------------------------------------------

static int read_ca(struct maker *m, const struct nl_tls_pair *ca) {
    int rv = nl_tls_signer_open(ca, &m->ca, m->text, m->text_size);
    if (rv == NL_OK && m->order->is_ca && X509_get_pathlen(m->ca.cert) == 0) {
        snprintf(m->text, m->text_size, "the CA is not allowed to sign another CA (pathlen:0)");
        return NL_EPERM;
    }
    m->ca_pem = ca;
    return rv;
}

// ---- the certificate ---------------------------------------------------------

// Agents and clients take the CA with the latest start for the current one, and compare notBefore
// if the starts are equal. They would keep trusting a predecessor with a later date, so this raises
// both dates as far as needed.
static bool follow_predecessors(const char *replaces, uint64_t *start_s, uint64_t *valid_from_s) {
    STACK_OF(X509) *certs = sk_X509_new_null();
    bool ok = certs != NULL && (replaces == NULL || nl_tls_read_certs(replaces, certs));
    for (int i = 0; ok && i < sk_X509_num(certs); i++) {
        const X509 *cert = sk_X509_value(certs, i);
        uint64_t not_before_s = nl_tls_unix_seconds(X509_get0_notBefore(cert));
        if (not_before_s >= *valid_from_s) {
            *valid_from_s = not_before_s + 1;
        }
        if (nl_tls_start_s(cert) > *start_s) {
            *start_s = nl_tls_start_s(cert);
        }
    }
    sk_X509_pop_free(certs, X509_free);
    return ok;
}

static bool set_start(const struct maker *m, time_t now) {
    uint64_t start_s = now > NL_TLS_CLOCKS_DIFFER_S ? (uint64_t)now - NL_TLS_CLOCKS_DIFFER_S : 0;
    uint64_t valid_from_s = 0;
    if (!m->order->is_ca && m->order->n_hosts == 0) {
        return ASN1_TIME_set(X509_getm_notBefore(m->cert), (time_t)start_s) != NULL;
    }
    if (!follow_predecessors(m->order->replaces, &start_s, &valid_from_s)) {
        return false;
    }
    if (valid_from_s > (uint64_t)now) {  // the predecessor was created in this second
        valid_from_s = (uint64_t)now;
    }
    return nl_tls_backdate(m->cert, start_s, valid_from_s);
}

// Sets the validity period. The certificate never expires later than its CA.
static bool set_validity_period(const struct maker *m) {
    ASN1_TIME *end = X509_getm_notAfter(m->cert);
    time_t now = m->order->now_s != 0 ? (time_t)m->order->now_s : time(NULL);
    if (!set_start(m, now) || X509_time_adj_ex(end, (int)m->order->days, 0, &now) == NULL) {
        return false;
    }
    const ASN1_TIME *last = m->ca.cert != NULL ? X509_get0_notAfter(m->ca.cert) : end;
    return ASN1_TIME_compare(end, last) <= 0 || X509_set1_notAfter(m->cert, last) == 1;
}

static bool set_subject_and_issuer(const struct maker *m) {
    X509_NAME *name = X509_get_subject_name(m->cert);
    const unsigned char *text = (const unsigned char *)m->order->name;
    return X509_NAME_add_entry_by_NID(name, NID_commonName, MBSTRING_UTF8, text, -1, -1, 0) == 1 &&
           X509_set_issuer_name(m->cert,
                                m->ca.cert != NULL ? X509_get_subject_name(m->ca.cert) : name) == 1;
}

static bool add_extension(const struct maker *m, int nid, const char *value) {
    return nl_tls_add_extension(m->cert, m->ca.cert != NULL ? m->ca.cert : m->cert, nid, value);
}

// Adds the key usage extensions. A certificate is valid for servers and clients unless clients_only
// is set. If a CA has that restriction, it also applies to the certificates that the CA signs.
static bool add_usage_extensions(const struct maker *m) {
    bool ca = m->order->is_ca, clients = m->order->clients_only;
    bool has_id = m->ca.cert != NULL && X509_get0_subject_key_id(m->ca.cert) != NULL;
    return add_extension(m, NID_basic_constraints,
                         !ca       ? "critical,CA:FALSE"
                         : clients ? "critical,CA:TRUE,pathlen:0"
                                   : "critical,CA:TRUE") &&
           add_extension(m, NID_key_usage,
                         ca ? "critical,keyCertSign,cRLSign" : "critical,digitalSignature") &&
           ((ca && !clients) || add_extension(m, NID_ext_key_usage,
                                              clients ? "clientAuth" : "serverAuth,clientAuth")) &&
           add_extension(m, NID_subject_key_identifier, "hash") &&
           (!has_id || add_extension(m, NID_authority_key_identifier, "keyid"));
}

// ---- the hosts -----------------------------------------------------------------

static bool is_host_name(const char *host) {
    size_t len = strlen(host);
    return len > 0 && len <= HOST_BYTES_MAX && host[0] != '.' && host[0] != '-' &&
           strspn(host, "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789.-_*") ==
               len;
}

static GENERAL_NAME *make_text_alt_name(int type, const char *value) {
    ASN1_IA5STRING *text = ASN1_IA5STRING_new();
    GENERAL_NAME *name = GENERAL_NAME_new();
    if (name != NULL && text != NULL && ASN1_STRING_set(text, value, -1) == 1) {
        GENERAL_NAME_set0_value(name, type, text);
        return name;
    }
    ASN1_IA5STRING_free(text);
    GENERAL_NAME_free(name);
    return NULL;
}

// Converts a host name or IP address to a subject alternative name, or returns NULL if memory runs
// out. It avoids OpenSSL's "DNS:a,DNS:b" syntax, because the host is user input.
static GENERAL_NAME *make_host_alt_name(const char *host) {
    ASN1_OCTET_STRING *address = a2i_IPADDRESS(host);
    if (address == NULL) {
        return make_text_alt_name(GEN_DNS, host);
    }
    GENERAL_NAME *name = GENERAL_NAME_new();
    if (name == NULL) {
        ASN1_OCTET_STRING_free(address);
        return NULL;
    }
    GENERAL_NAME_set0_value(name, GEN_IPADD, address);
    return name;
}

// Appends `name` to the list and takes ownership of it. Returns false if memory runs out.
static bool append_alt_name(GENERAL_NAMES *names, GENERAL_NAME *name) {
    if (name != NULL && sk_GENERAL_NAME_push(names, name) > 0) {
        return true;
    }
    GENERAL_NAME_free(name);
    return false;
}

static bool add_alt_names(const struct maker *m) {
    GENERAL_NAMES *names = GENERAL_NAMES_new();
    bool ok = names != NULL;
    for (size_t i = 0; ok && i < m->order->n_hosts; i++) {
        ok = append_alt_name(names, make_host_alt_name(m->order->hosts[i]));
    }
    ok = ok && (m->order->uri == NULL ||
                append_alt_name(names, make_text_alt_name(GEN_URI, m->order->uri)));
    ok = ok && (sk_GENERAL_NAME_num(names) == 0 ||
                X509_add1_ext_i2d(m->cert, NID_subject_alt_name, names, 0, 0) == 1);
    GENERAL_NAMES_free(names);
    return ok;
}

static int validate_cert_order(const struct maker *m) {
    const struct nl_tls_order *order = m->order;
    size_t len = strlen(order->name);
    if (len == 0 || len > NL_TLS_NAME_MAX) {
        snprintf(m->text, m->text_size, "a certificate's name must have 1 to %d bytes, not %zu",
                 NL_TLS_NAME_MAX, len);
        return NL_EINVAL;
    }
    for (size_t i = 0; i < order->n_hosts; i++) {
        const char *host = order->hosts[i];
        if (!nl_tls_is_ip_address(host) && !is_host_name(host)) {
            char *shown = nl_text_escaped(host);
            snprintf(m->text, m->text_size,
                     "'%s' is not a host name or IP address (omit the port and brackets; write "
                     "non-ASCII names in xn-- form)",
                     shown != NULL ? shown : "");
            free(shown);
            return NL_EINVAL;
        }
    }
    return NL_OK;
}

// ---- assembly ------------------------------------------------------------------

static bool write_key(const struct maker *m, struct nl_tls_pair *ret) {
    BIO *key = BIO_new(BIO_s_secmem());
    bool ok = key != NULL && PEM_write_bio_PrivateKey(key, m->key, NULL, NULL, 0, NULL, NULL) == 1;
    ret->key = nl_tls_take_text(key);
    return ok && ret->key != NULL;
}

static int sign_certificate(const struct maker *m, struct nl_tls_pair *ret) {
    BIO *cert = BIO_new(BIO_s_mem());
    bool ok = cert != NULL && nl_tls_sign(m->cert, m->ca.key != NULL ? m->ca.key : m->key) &&
              PEM_write_bio_X509(cert, m->cert) == 1 &&
              (m->ca_pem == NULL || nl_tls_write_chain(cert, m->ca_pem, m->order->n_hosts > 0));
    ret->cert = nl_tls_take_text(cert);
    if (!ok || ret->cert == NULL || (m->order->request == NULL && !write_key(m, ret))) {
        nl_tls_pair_free(ret);
        return NL_ENOMEM;
    }
    return NL_OK;
}

static int obtain_subject_key(struct maker *m) {
    if (m->order->request == NULL) {
        m->key = EVP_EC_gen("P-256");
        return m->key != NULL ? NL_OK : NL_ENOMEM;
    }
    m->key = nl_tls_request_key(m->order->request, m->text, m->text_size);
    return m->key != NULL ? NL_OK : NL_EINVAL;
}

static int build_certificate(struct maker *m, struct nl_tls_pair *ret) {
    m->cert = X509_new();
    bool ok = m->cert != NULL && X509_set_version(m->cert, X509_VERSION_3) == 1 &&
              set_validity_period(m) && set_subject_and_issuer(m) &&
              X509_set_pubkey(m->cert, m->key) == 1 && add_usage_extensions(m) && add_alt_names(m);
    return ok ? sign_certificate(m, ret) : NL_ENOMEM;
}

int nl_tls_generate(const struct nl_tls_order *order, const struct nl_tls_pair *ca,
                    struct nl_tls_pair *ret, char *error_text, size_t error_size) {
    struct maker m = {.order = order, .text = error_text, .text_size = error_size};
    *ret = (struct nl_tls_pair){0};
    snprintf(error_text, error_size, "no memory");
    int rv = validate_cert_order(&m);
    if (rv == NL_OK && ca != NULL) {
        rv = read_ca(&m, ca);
    }
    rv = rv == NL_OK ? obtain_subject_key(&m) : rv;
    if (rv == NL_OK) {
        rv = build_certificate(&m, ret);
    }
    nl_tls_signer_close(&m.ca);
    X509_free(m.cert);
    EVP_PKEY_free(m.key);
    ERR_clear_error();
    return rv;
}
