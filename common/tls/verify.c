#include "common/tls/verify.h"

#include <openssl/err.h>
#include <openssl/x509v3.h>
#include <stdio.h>
#include <stdlib.h>

#include "common/base/clock.h"
#include "common/base/text.h"
#include "common/tls/errors.h"
#include "common/tls/load.h"
#include "common/tls/renew.h"

enum { NAME_SIZE = 128 };

struct verifier {
    const struct nl_tls_peer *peer;
    STACK_OF(X509) * chain, *trusted;
    int security_level;  // the minimum strength of keys and signatures, from openssl.cnf
    unsigned long flags;
    uint64_t now_s;
    char *text;
    size_t size;
};

static bool has_root(STACK_OF(X509) * certs) {
    for (int i = 0; i < sk_X509_num(certs); i++) {
        if (X509_self_signed(sk_X509_value(certs, i), 0) == 1) {
            return true;
        }
    }
    return false;
}

static void explain_usage(const struct verifier *v, const struct nl_tls_verdict *verdict,
                          enum nl_tls_usage usage) {
    char name[NAME_SIZE], whose[NAME_SIZE + 16] = "its";
    if (verdict->depth > 0) {
        nl_tls_name_text(X509_get_subject_name(verdict->cert), name, sizeof name);
        snprintf(whose, sizeof whose, "its CA's (%s)", name);
    }
    nl_text_format(v->text, v->size, "is not valid for %s: %s key usages do not allow it%s",
                   usage == NL_TLS_AS_SERVER ? "serverAuth" : "clientAuth", whose,
                   v->peer->usages == NL_TLS_AS_NODE
                       ? ", and a node needs both serverAuth and clientAuth"
                       : "");
}

static void explain_failure(const struct verifier *v, X509_STORE_CTX *ctx, unsigned usage) {
    const struct nl_tls_verdict verdict = {.code = X509_STORE_CTX_get_error(ctx),
                                           .depth = X509_STORE_CTX_get_error_depth(ctx),
                                           .cert = X509_STORE_CTX_get_current_cert(ctx),
                                           .ca = v->peer->ca_name};
    if (verdict.code == X509_V_ERR_INVALID_PURPOSE && verdict.cert != NULL) {
        explain_usage(v, &verdict, usage);
    } else if (verdict.code == X509_V_ERR_UNABLE_TO_GET_ISSUER_CERT) {
        nl_text_format(v->text, v->size,
                       "does not lead to a root certificate in %s; append the rest of the CA's "
                       "chain to that file, including the root",
                       v->peer->ca_name);
    } else {
        nl_tls_verdict_text(&verdict, v->text, v->size);
    }
}

// Uses the parameters that OpenSSL sets for a handshake. `usage` is one nl_tls_usage, or 0.
static bool verify_chain(const struct verifier *v, unsigned usage, bool with_dates) {
    const char *purpose = usage == NL_TLS_AS_SERVER ? "ssl_server" : "ssl_client";
    X509_STORE_CTX *ctx = X509_STORE_CTX_new();
    bool ok = ctx != NULL &&
              X509_STORE_CTX_init(ctx, NULL, sk_X509_value(v->chain, 0), v->chain) == 1 &&
              (usage == 0 || X509_STORE_CTX_set_default(ctx, purpose) == 1);
    if (ok) {
        X509_STORE_CTX_set0_trusted_stack(ctx, v->trusted);
        X509_STORE_CTX_set_flags(ctx, v->flags | (with_dates ? 0 : X509_V_FLAG_NO_CHECK_TIME));
        if (with_dates) {  // the same time that chose the certificate of the series
            X509_STORE_CTX_set_time(ctx, 0, (time_t)v->now_s);
        }
        X509_VERIFY_PARAM_set_auth_level(X509_STORE_CTX_get0_param(ctx), v->security_level);
        ok = X509_verify_cert(ctx) == 1;
        if (!ok) {
            explain_failure(v, ctx, usage);
        }
    }
    X509_STORE_CTX_free(ctx);
    return ok;
}

static bool verify_usages(const struct verifier *v, bool with_dates) {
    unsigned usages = v->peer->usages;
    if (usages != NL_TLS_AS_NODE) {
        return verify_chain(v, usages, with_dates);
    }
    return verify_chain(v, NL_TLS_AS_SERVER, with_dates) &&
           verify_chain(v, NL_TLS_AS_CLIENT, with_dates);
}

static bool verify_hosts(const struct verifier *v) {
    X509 *cert = sk_X509_value(v->chain, 0);
    for (size_t i = 0; i < v->peer->n_hosts; i++) {
        const char *host = v->peer->hosts[i];
        int named = X509_check_ip_asc(cert, host, 0);
        if (named == -2) {  // not an IP address
            named = X509_check_host(cert, host, 0, 0, NULL);
        }
        if (named != 1) {
            const struct nl_tls_verdict verdict = {
                .code = X509_V_ERR_HOSTNAME_MISMATCH, .cert = cert, .wanted = host};
            nl_tls_verdict_text(&verdict, v->text, v->size);
            return false;
        }
    }
    return true;
}

static enum nl_tls_result verify(const struct verifier *v) {
    bool accepted = verify_usages(v, true);
    if ((!accepted && !verify_usages(v, false)) || !verify_hosts(v)) {
        return NL_TLS_REJECTED;
    }
    return accepted ? NL_TLS_ACCEPTED : NL_TLS_BAD_DATES;
}

enum nl_tls_result nl_tls_verify(const char *cert, const struct nl_tls_peer *peer, char *text,
                                 size_t size) {
    struct verifier v = {.peer = peer,
                         .chain = sk_X509_new_null(),
                         .trusted = sk_X509_new_null(),
                         .now_s = nl_clock_wall_ms() / 1000,
                         .text = text,
                         .size = size};
    enum nl_tls_result result = NL_TLS_REJECTED;
    uint64_t next_s;
    char *current = nl_tls_turn(cert, v.now_s, &next_s);
    SSL_CTX *ssl = SSL_CTX_new(TLS_method());
    nl_text_format(text, size, "can't be verified: it or its CA is not a PEM certificate");
    if (ssl != NULL && v.chain != NULL && v.trusted != NULL &&
        nl_tls_read_certs(current != NULL ? current : cert, v.chain) &&
        nl_tls_read_certs(peer->ca, v.trusted)) {
        v.security_level = SSL_CTX_get_security_level(ssl);
        v.flags = peer->root_unknown && !has_root(v.trusted) ? X509_V_FLAG_PARTIAL_CHAIN : 0;
        result = verify(&v);
    }
    if (result == NL_TLS_ACCEPTED) {
        text[0] = '\0';
    }
    SSL_CTX_free(ssl);
    free(current);
    sk_X509_pop_free(v.chain, X509_free);
    sk_X509_pop_free(v.trusted, X509_free);
    ERR_clear_error();
    return result;
}
