#include "common/tls/cross_sign.h"

#include <openssl/err.h>
#include <openssl/x509v3.h>
#include <stdlib.h>

#include "common/tls/load.h"
#include "common/tls/renew.h"
#include "common/tls/sign.h"

struct lists {
    const char *trusted;  // the currently trusted CAs (`mine`) as PEM text
    STACK_OF(X509) * mine, *shown, *next;
};

// Whether a trusted CA signed `cross`, directly or through other certificates in the chain.
static bool is_signed_by_trusted_ca(const struct lists *l, X509 *cross) {
    STACK_OF(X509) *way = sk_X509_dup(l->shown);  // borrows the certificates
    char *pem = way != NULL && sk_X509_unshift(way, cross) > 0 ? nl_tls_write_certs(way) : NULL;
    bool is = pem != NULL && nl_tls_is_issued_by(pem, l->trusted);
    free(pem);
    sk_X509_free(way);
    return is;
}

// Whether a trusted CA has cross-signed the name and key of this new root.
static bool is_cross_signed(const struct lists *l, const X509 *root) {
    for (int i = 0; i < sk_X509_num(l->shown); i++) {
        X509 *cert = sk_X509_value(l->shown, i);
        if (X509_check_ca(cert) != 0 && X509_self_signed(cert, 0) != 1 &&
            X509_NAME_cmp(X509_get_subject_name(cert), X509_get_subject_name(root)) == 0 &&
            EVP_PKEY_eq(X509_get0_pubkey(cert), X509_get0_pubkey(root)) == 1 &&
            is_signed_by_trusted_ca(l, cert)) {
            return true;
        }
    }
    return false;
}

// Two CAs can start in the same second. The successor then has the later notBefore (generate.c).
static bool is_newer(const X509 *a, const X509 *b) {
    uint64_t a_s = nl_tls_start_s(a), b_s = nl_tls_start_s(b);
    if (a_s != b_s) {
        return a_s > b_s;
    }
    return ASN1_TIME_compare(X509_get0_notBefore(a), X509_get0_notBefore(b)) > 0;
}

static X509 *find_newest_certificate(STACK_OF(X509) * certs) {
    X509 *best = sk_X509_value(certs, 0);
    for (int i = 1; i < sk_X509_num(certs); i++) {
        X509 *cert = sk_X509_value(certs, i);
        if (is_newer(cert, best)) {
            best = cert;
        }
    }
    return best;
}

// Fills l->next with the CAs to trust from now on. The node that presented the chain may be
// outdated, so an already trusted CA is kept if it is newer than all accepted CAs in that chain.
static bool choose_trusted_cas(const struct lists *l) {
    for (int i = 0; i < sk_X509_num(l->shown); i++) {
        X509 *cert = sk_X509_value(l->shown, i);
        if (nl_tls_is_root_ca(cert) &&
            (nl_tls_has_cert(l->mine, cert) || is_cross_signed(l, cert)) &&
            sk_X509_push(l->next, cert) <= 0) {
            return false;
        }
    }
    const X509 *last = find_newest_certificate(l->next);
    for (int i = 0; last != NULL && i < sk_X509_num(l->mine); i++) {
        X509 *cert = sk_X509_value(l->mine, i);
        if (!nl_tls_has_cert(l->next, cert) && is_newer(cert, last) &&
            sk_X509_push(l->next, cert) <= 0) {
            return false;
        }
    }
    return last != NULL;
}

static bool are_same_certificates(STACK_OF(X509) * a, STACK_OF(X509) * b) {
    bool all = sk_X509_num(a) == sk_X509_num(b);
    for (int i = 0; all && i < sk_X509_num(a); i++) {
        all = nl_tls_has_cert(b, sk_X509_value(a, i));
    }
    return all;
}

char *nl_tls_cross_sign_next(const char *mine, const char *shown) {
    const struct lists l = {mine, sk_X509_new_null(), sk_X509_new_null(), sk_X509_new_null()};
    char *next = NULL;
    if (l.mine != NULL && l.shown != NULL && l.next != NULL && nl_tls_read_certs(mine, l.mine) &&
        nl_tls_read_certs(shown, l.shown) && nl_tls_is_issued_by(shown, mine) &&
        choose_trusted_cas(&l) && !are_same_certificates(l.next, l.mine)) {
        next = nl_tls_write_certs(l.next);
    }
    sk_X509_free(l.next);  // the elements are borrowed
    sk_X509_pop_free(l.mine, X509_free);
    sk_X509_pop_free(l.shown, X509_free);
    ERR_clear_error();
    return next;
}

bool nl_tls_cross_sign_allows(const char *mine, const char *shown, const char *next) {
    const struct lists l = {mine, sk_X509_new_null(), sk_X509_new_null(), sk_X509_new_null()};
    bool ok = l.mine != NULL && l.shown != NULL && l.next != NULL &&
              nl_tls_read_certs(mine, l.mine) && nl_tls_read_certs(shown, l.shown) &&
              nl_tls_read_certs(next, l.next);
    for (int i = 0; ok && i < sk_X509_num(l.next); i++) {
        const X509 *cert = sk_X509_value(l.next, i);
        ok = nl_tls_has_cert(l.mine, cert) || is_cross_signed(&l, cert);
    }
    sk_X509_pop_free(l.next, X509_free);
    sk_X509_pop_free(l.mine, X509_free);
    sk_X509_pop_free(l.shown, X509_free);
    ERR_clear_error();
    return ok;
}

bool nl_tls_cross_sign_outdates(const char *mine, const char *next, const char *cert) {
    STACK_OF(X509) *roots = sk_X509_new_null(), *one = sk_X509_new_null();
    char *last = NULL;
    if (roots != NULL && one != NULL && nl_tls_read_certs(next, roots) &&
        sk_X509_push(one, find_newest_certificate(roots)) > 0) {
        last = nl_tls_write_certs(one);
    }
    bool is = last != NULL && nl_tls_is_issued_by(cert, mine) && !nl_tls_is_issued_by(cert, last);
    free(last);
    sk_X509_free(one);
    sk_X509_pop_free(roots, X509_free);
    ERR_clear_error();
    return is;
}

static bool has_key_of(const STACK_OF(X509) * certs, const X509 *cert) {
    for (int i = 0; i < sk_X509_num(certs); i++) {
        const EVP_PKEY *key = X509_get0_pubkey(sk_X509_value(certs, i));
        if (key != NULL && EVP_PKEY_eq(key, X509_get0_pubkey(cert)) == 1) {
            return true;
        }
    }
    return false;
}

char *nl_tls_common_cas(const char *mine, const char *other) {
    STACK_OF(X509) *kept = sk_X509_new_null(), *others = sk_X509_new_null();
    char *text = NULL;
    if (kept != NULL && others != NULL && nl_tls_read_certs(mine, kept) &&
        nl_tls_read_certs(other, others)) {
        for (int i = sk_X509_num(kept) - 1; i >= 0; i--) {
            if (!has_key_of(others, sk_X509_value(kept, i))) {
                X509_free(sk_X509_delete(kept, i));
            }
        }
        text = nl_tls_write_certs(kept);
    }
    sk_X509_pop_free(kept, X509_free);
    sk_X509_pop_free(others, X509_free);
    ERR_clear_error();
    return text;
}
