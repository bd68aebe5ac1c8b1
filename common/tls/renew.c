#include "common/tls/renew.h"

#include <openssl/err.h>
#include <openssl/pem.h>
#include <openssl/x509v3.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>
#include <time.h>

#include "common/base/err.h"
#include "common/tls/load.h"
#include "common/tls/sign.h"

enum { TURNS_MAX = 50, DAY_S = 86400 };

// ---- signing -------------------------------------------------------------------

struct span {
    uint64_t from_s, until_s;
};

// Returns an owned copy of the certificate with a new issuer and validity period.
static X509 *reissue_certificate(const X509 *old, const struct nl_tls_signer *by,
                                 struct span span) {
    X509 *cert = X509_dup(old);
    int at = cert != NULL ? X509_get_ext_by_NID(cert, NID_authority_key_identifier, -1) : -1;
    if (at >= 0) {
        X509_EXTENSION_free(X509_delete_ext(cert, at));
    }
    bool has_id = X509_get0_subject_key_id(by->cert) != NULL;
    bool ok =
        cert != NULL && X509_set_issuer_name(cert, X509_get_subject_name(by->cert)) == 1 &&
        nl_tls_backdate(cert, span.from_s, 0) &&
        ASN1_TIME_set(X509_getm_notAfter(cert), (time_t)span.until_s) != NULL &&
        (!has_id || nl_tls_add_extension(cert, by->cert, NID_authority_key_identifier, "keyid")) &&
        nl_tls_sign(cert, by->key);
    if (!ok) {
        X509_free(cert);
        cert = NULL;
    }
    return cert;
}

static bool write_reissued_cert(BIO *out, const X509 *old, const struct nl_tls_signer *by,
                                struct span span) {
    X509 *cert = reissue_certificate(old, by, span);
    bool ok = cert != NULL && PEM_write_bio_X509(out, cert) == 1;
    X509_free(cert);
    return ok;
}

static bool write_renewal_series(BIO *out, const X509 *old, const struct nl_tls_signer *by,
                                 uint64_t start_s, uint64_t days) {
    uint64_t end_s = nl_tls_unix_seconds(X509_get0_notAfter(by->cert)), valid_s = days * DAY_S;
    struct span span = {.from_s = start_s};
    bool ok = true;
    for (int i = 0; ok && i < TURNS_MAX && span.until_s < end_s; i++) {
        span.until_s = MIN(span.from_s + valid_s, end_s);
        ok = write_reissued_cert(out, old, by, span);
        span.from_s += valid_s / 3 * 2;
    }
    return ok;
}

static int renew_or_cross_sign(const char *old, const struct nl_tls_pair *ca, uint64_t now_s,
                               uint32_t days, bool cross, char **ret, char *text, size_t size) {
    struct nl_tls_signer by = {0};
    X509 *cert = nl_tls_parse_cert(old);
    BIO *out = BIO_new(BIO_s_mem());
    int rv = nl_tls_signer_open(ca, &by, text, size);
    if (rv == NL_OK && cert == NULL) {
        snprintf(text, size, "the existing file is not a certificate");
        rv = NL_EINVAL;
    }
    if (rv == NL_OK) {
        bool is_ca = X509_check_ca(cert) != 0;
        uint64_t own_end_s = cross ? nl_tls_unix_seconds(X509_get0_notAfter(cert)) : UINT64_MAX;
        const struct span whole = {
            .from_s = now_s - MIN(now_s, NL_TLS_CLOCKS_DIFFER_S),
            .until_s = MIN(nl_tls_unix_seconds(X509_get0_notAfter(by.cert)), own_end_s)};
        bool ok = out != NULL &&
                  (is_ca ? write_reissued_cert(out, cert, &by, whole)
                         : write_renewal_series(out, cert, &by, whole.from_s, days)) &&
                  (cross || nl_tls_write_chain(out, ca, !is_ca));
        *ret = ok ? nl_tls_take_text(out) : NULL;
        out = ok ? NULL : out;
        rv = *ret != NULL ? NL_OK : NL_ENOMEM;
        snprintf(text, size, "%s", rv == NL_OK ? "" : "no memory");
    }
    BIO_free(out);
    X509_free(cert);
    nl_tls_signer_close(&by);
    ERR_clear_error();
    return rv;
}

int nl_tls_renew(const char *old, const struct nl_tls_pair *ca, uint64_t now_s, uint32_t days,
                 char **ret, char *text, size_t size) {
    return renew_or_cross_sign(old, ca, now_s, days, false, ret, text, size);
}

int nl_tls_cross(const char *ca, const struct nl_tls_pair *by, uint64_t now_s, char **ret,
                 char *text, size_t size) {
    return renew_or_cross_sign(ca, by, now_s, 0, true, ret, text, size);
}

// ---- checking the issuer ---------------------------------------------------------

bool nl_tls_is_issued_by(const char *pem, const char *roots) {
    STACK_OF(X509) *chain = sk_X509_new_null(), *trusted = sk_X509_new_null();
    X509_STORE_CTX *ctx = X509_STORE_CTX_new();
    bool ok = chain != NULL && trusted != NULL && ctx != NULL && nl_tls_read_certs(pem, chain) &&
              nl_tls_read_certs(roots, trusted) &&
              X509_STORE_CTX_init(ctx, NULL, sk_X509_value(chain, 0), chain) == 1;
    if (ok) {
        X509_STORE_CTX_set0_trusted_stack(ctx, trusted);
        X509_STORE_CTX_set_flags(ctx, X509_V_FLAG_NO_CHECK_TIME | X509_V_FLAG_PARTIAL_CHAIN);
        ok = X509_verify_cert(ctx) == 1;
    }
    X509_STORE_CTX_free(ctx);
    sk_X509_pop_free(chain, X509_free);
    sk_X509_pop_free(trusted, X509_free);
    ERR_clear_error();
    return ok;
}

static bool have_same_extension(const X509 *a, const X509 *b, int nid) {
    int i = X509_get_ext_by_NID(a, nid, -1), j = X509_get_ext_by_NID(b, nid, -1);
    return i < 0 || j < 0 ? i < 0 && j < 0
                          : ASN1_OCTET_STRING_cmp(X509_EXTENSION_get_data(X509_get_ext(a, i)),
                                                  X509_EXTENSION_get_data(X509_get_ext(b, j))) == 0;
}

bool nl_tls_is_renewal(const char *old, const char *new) {
    static const int NIDS[] = {NID_subject_alt_name, NID_basic_constraints, NID_key_usage,
                               NID_ext_key_usage};
    X509 *a = nl_tls_parse_cert(old), *b = nl_tls_parse_cert(new);
    bool same = a != NULL && b != NULL &&
                EVP_PKEY_eq(X509_get0_pubkey(a), X509_get0_pubkey(b)) == 1 &&
                X509_NAME_cmp(X509_get_subject_name(a), X509_get_subject_name(b)) == 0;
    for (size_t i = 0; same && i < sizeof NIDS / sizeof *NIDS; i++) {
        same = have_same_extension(a, b, NIDS[i]);
    }
    X509_free(a);
    X509_free(b);
    ERR_clear_error();
    return same;
}

char *nl_tls_certs_of(const char *pem) {
    BIO *in = BIO_new_mem_buf(pem, -1), *out = BIO_new(BIO_s_mem());
    for (X509 *cert; in != NULL && out != NULL && (cert = nl_tls_next_cert(in)) != NULL;) {
        PEM_write_bio_X509(out, cert);
        X509_free(cert);
    }
    BIO_free(in);
    ERR_clear_error();
    return nl_tls_take_text(out);
}

// ---- choosing the current certificate ----------------------------------------------

// Returns whether `cert` belongs to the renewal series that starts with `first`. The certificates
// of a series share one key and are not CAs.
static bool is_in_same_series(X509 *first, X509 *cert) {
    return X509_check_ca(cert) == 0 &&
           EVP_PKEY_eq(X509_get0_pubkey(first), X509_get0_pubkey(cert)) == 1;
}

struct turns {
    int n, now;  // length of the series; index of the current certificate
    uint64_t next_s, until_s;
};

// A series from release 0.4.0 or 0.5.0 has two certificates for each start. The backdated one is
// the current one.
static struct turns scan_renewal_series(STACK_OF(X509) * certs, uint64_t now_s) {
    struct turns t = {0};
    uint64_t best_s = 0, best_not_before_s = UINT64_MAX;
    for (int i = 0; i < sk_X509_num(certs); i++) {
        X509 *cert = sk_X509_value(certs, i);
        uint64_t from_s = nl_tls_start_s(cert),
                 until_s = nl_tls_unix_seconds(X509_get0_notAfter(cert));
        if (i > 0 && !is_in_same_series(sk_X509_value(certs, 0), cert)) {
            continue;
        }
        uint64_t not_before_s = nl_tls_unix_seconds(X509_get0_notBefore(cert));
        t.n++;
        t.until_s = until_s > t.until_s ? until_s : t.until_s;
        if (from_s > now_s) {
            t.next_s = t.next_s == 0 ? from_s : MIN(t.next_s, from_s);
        } else if (from_s > best_s || (from_s == best_s && not_before_s <= best_not_before_s)) {
            best_s = from_s;
            best_not_before_s = not_before_s;
            t.now = i;
        }
    }
    return t;
}

static char *current_cert_with_chain(STACK_OF(X509) * certs, int now) {
    X509 *first = sk_X509_value(certs, 0);
    BIO *out = BIO_new(BIO_s_mem());
    bool ok = out != NULL && PEM_write_bio_X509(out, sk_X509_value(certs, now)) == 1;
    for (int i = 1; ok && i < sk_X509_num(certs); i++) {
        X509 *cert = sk_X509_value(certs, i);
        ok = is_in_same_series(first, cert) || PEM_write_bio_X509(out, cert) == 1;
    }
    char *text = ok ? nl_tls_take_text(out) : NULL;
    BIO_free(ok ? NULL : out);
    return text;
}

char *nl_tls_turn(const char *pem, uint64_t now_s, uint64_t *ret_next_s) {
    STACK_OF(X509) *certs = sk_X509_new_null();
    char *text = NULL;
    *ret_next_s = 0;
    if (certs != NULL && nl_tls_read_certs(pem, certs)) {
        struct turns t = scan_renewal_series(certs, now_s);
        *ret_next_s = t.n > 1 ? t.next_s : 0;
        text = t.n > 1 ? current_cert_with_chain(certs, t.now) : NULL;
    }
    sk_X509_pop_free(certs, X509_free);
    ERR_clear_error();
    return text;
}

// Returns the longest-lived certificate in `certs` that has issued `cert`, or NULL for a root.
static X509 *find_issuer(STACK_OF(X509) * certs, X509 *cert) {
    X509 *best = NULL;
    for (int i = 0; X509_self_signed(cert, 0) != 1 && i < sk_X509_num(certs); i++) {
        X509 *other = sk_X509_value(certs, i);
        if (X509_check_issued(other, cert) == X509_V_OK &&
            (best == NULL ||
             ASN1_TIME_compare(X509_get0_notAfter(other), X509_get0_notAfter(best)) > 0)) {
            best = other;
        }
    }
    return best;
}

uint64_t nl_tls_issuers_end(const char *pem) {
    STACK_OF(X509) *certs = sk_X509_new_null();
    uint64_t end_s = UINT64_MAX;
    X509 *cert = certs != NULL && nl_tls_read_certs(pem, certs) ? sk_X509_value(certs, 0) : NULL;
    for (int n = 0; cert != NULL && n < sk_X509_num(certs); n++) {
        cert = find_issuer(certs, cert);
        if (cert != NULL) {
            end_s = MIN(end_s, nl_tls_unix_seconds(X509_get0_notAfter(cert)));
        }
    }
    sk_X509_pop_free(certs, X509_free);
    ERR_clear_error();
    return end_s;
}

bool nl_tls_turn_times(const char *pem, uint64_t now_s, uint64_t *ret_from_s,
                       uint64_t *ret_until_s) {
    STACK_OF(X509) *certs = sk_X509_new_null();
    bool ok = certs != NULL && nl_tls_read_certs(pem, certs);
    if (ok) {
        struct turns t = scan_renewal_series(certs, now_s);
        *ret_from_s = nl_tls_start_s(sk_X509_value(certs, t.now));
        *ret_until_s = t.until_s;
        ok = t.until_s > 0;
    }
    sk_X509_pop_free(certs, X509_free);
    ERR_clear_error();
    return ok;
}

char *nl_tls_remove_certs(const char *list, const char *which) {
    static const char END[] = "-----END CERTIFICATE-----\n";
    char *text = calloc(1, strlen(list) + 1), *to = text;
    for (const char *end; text != NULL && (end = strstr(list, END)) != NULL;) {
        size_t len = (size_t)(end - list) + sizeof END - 1;
        memcpy(to, list, len);
        to[len] = '\0';
        if (strstr(which, to) == NULL) {
            to += len;
        }
        *to = '\0';
        list += len;
    }
    return text;
}
