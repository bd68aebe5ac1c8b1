#include "common/tls/retired.h"

#include <openssl/err.h>
#include <openssl/x509v3.h>
#include <stdlib.h>
#include <string.h>

#include "common/tls/load.h"
#include "common/tls/renew.h"

static bool is_root(X509 *cert) {
    return X509_self_signed(cert, 0) == 1;
}

static bool is_intermediate(X509 *cert) {
    return X509_check_ca(cert) != 0 && !is_root(cert);
}

static char *write_list(const STACK_OF(X509) * certs) {
    return sk_X509_num(certs) > 0 ? nl_tls_write_certs(certs) : strdup("");
}

// Returns the certificates in `pem`, of which there may be none. NULL: no memory.
static STACK_OF(X509) * read_list(const char *pem) {
    STACK_OF(X509) *certs = sk_X509_new_null();
    if (certs != NULL) {
        (void)nl_tls_read_certs(pem, certs);
    }
    return certs;
}

// ---- the history in a chain --------------------------------------------------------

static bool is_cross_cert(const STACK_OF(X509) * chain, X509 *cert, bool installed) {
    if (!is_intermediate(cert) ||
        (!installed && X509_get_ext_by_NID(cert, NID_private_key_usage_period, -1) < 0)) {
        return false;
    }
    for (int i = 0; i < sk_X509_num(chain); i++) {
        X509 *root = sk_X509_value(chain, i);
        if (is_root(root) && EVP_PKEY_eq(X509_get0_pubkey(root), X509_get0_pubkey(cert)) == 1) {
            return true;
        }
    }
    return false;
}

// Whether the certificate at index `at` leads to a CA that the cluster trusts. These are the roots,
// and the CAs before the first cross-certificate (see nl_tls_write_chain).
static bool leads_to_trusted_ca(const STACK_OF(X509) * chain, int at, int first_cross, int depth) {
    if (at < first_cross || is_root(sk_X509_value(chain, at))) {
        return true;
    }
    for (int i = 0; depth > 0 && i < sk_X509_num(chain); i++) {
        if (i != at &&
            X509_check_issued(sk_X509_value(chain, i), sk_X509_value(chain, at)) == X509_V_OK &&
            leads_to_trusted_ca(chain, i, first_cross, depth - 1)) {
            return true;
        }
    }
    return false;
}

// Adds the history to `found`, which borrows the certificates.
static bool collect_history(const STACK_OF(X509) * chain, bool installed, STACK_OF(X509) * found) {
    enum { DEPTH_MAX = 8 };
    int n = sk_X509_num(chain), first_cross = 0;
    bool ok = true;
    while (first_cross < n && !is_cross_cert(chain, sk_X509_value(chain, first_cross), installed)) {
        first_cross++;
    }
    for (int i = first_cross; ok && i < n; i++) {
        X509 *cert = sk_X509_value(chain, i);
        if (is_intermediate(cert) && !leads_to_trusted_ca(chain, i, first_cross, DEPTH_MAX)) {
            ok = sk_X509_push(found, cert) > 0;
        }
    }
    for (int i = 0; ok && sk_X509_num(found) > 0 && i < n; i++) {
        X509 *cert = sk_X509_value(chain, i);
        ok = !is_root(cert) || sk_X509_push(found, cert) > 0;
    }
    return ok;
}

char *nl_tls_retired_history(const char *chain, bool installed) {
    STACK_OF(X509) *certs = read_list(chain), *found = sk_X509_new_null();
    bool ok = certs != NULL && found != NULL && collect_history(certs, installed, found);
    char *history = ok ? write_list(found) : NULL;
    sk_X509_free(found);
    sk_X509_pop_free(certs, X509_free);
    ERR_clear_error();
    return history;
}

// ---- applying a history ------------------------------------------------------------

static bool is_retired(const X509 *ca, const STACK_OF(X509) * history) {
    EVP_PKEY *key = X509_get0_pubkey(ca);
    for (int i = 0; key != NULL && i < sk_X509_num(history); i++) {
        X509 *cert = sk_X509_value(history, i);
        if (!is_root(cert) && X509_verify(cert, key) == 1) {
            return true;
        }
    }
    return false;
}

enum selection { RETIRED, NOT_RETIRED, CURRENT_ROOTS };

static char *select_certs(const char *pem, const char *history, enum selection which) {
    STACK_OF(X509) *certs = read_list(pem), *known = read_list(history);
    STACK_OF(X509) *selected = sk_X509_new_null();
    bool ok = certs != NULL && known != NULL && selected != NULL;
    for (int i = 0; ok && i < sk_X509_num(certs); i++) {
        X509 *cert = sk_X509_value(certs, i);
        if ((which != CURRENT_ROOTS || is_root(cert)) &&
            is_retired(cert, known) == (which == RETIRED)) {
            ok = sk_X509_push(selected, cert) > 0;
        }
    }
    char *text = ok ? write_list(selected) : NULL;
    sk_X509_free(selected);
    sk_X509_pop_free(known, X509_free);
    sk_X509_pop_free(certs, X509_free);
    ERR_clear_error();
    return text;
}

char *nl_tls_retired_remove(const char *cas, const char *history) {
    return select_certs(cas, history, NOT_RETIRED);
}

char *nl_tls_retired_successors(const char *history) {
    return select_certs(history, history, CURRENT_ROOTS);
}

static bool is_issued_by(const char *chain, const char *cas, const char *history,
                         enum selection which) {
    char *selected = select_certs(cas, history, which);
    bool is = selected != NULL && nl_tls_is_issued_by(chain, selected);
    free(selected);
    return is;
}

bool nl_tls_retired_issued(const char *chain, const char *cas, const char *history) {
    return history[0] != '\0' && !is_issued_by(chain, history, history, CURRENT_ROOTS) &&
           (is_issued_by(chain, chain, history, RETIRED) ||
            is_issued_by(chain, cas, history, RETIRED));
}
