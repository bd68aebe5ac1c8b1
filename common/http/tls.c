// The node's certificate for GnuTLS, which libmicrohttpd uses. The files are those of the other
// services; OpenSSL checks them (common/tls/tls_files.h), here they are only converted.
#include <gnutls/abstract.h>
#include <gnutls/gnutls.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"
#include "common/base/log.h"
#include "common/http/internal.h"
#include "common/tls/tls_files.h"

enum { CHAIN_MAX = 16, TEXT_MAX = 256 };

struct nl_http_tls_state {
    struct nl_tls_files *files;
    char *trust;  // owned; NULL: clients need no certificate
    gnutls_pcert_st chain[CHAIN_MAX];
    unsigned n_chain;
    gnutls_privkey_t key;
};

// GnuTLS's callback has no room for whose certificate is asked for: one server with TLS per
// process.
static struct nl_http_tls_state *current;

static void drop_pair(struct nl_http_tls_state *tls) {
    for (unsigned i = 0; i < tls->n_chain; i++) {
        gnutls_pcert_deinit(&tls->chain[i]);
    }
    tls->n_chain = 0;
    if (tls->key != NULL) {
        gnutls_privkey_deinit(tls->key);
        tls->key = NULL;
    }
}

static gnutls_datum_t datum(const char *pem) {
    return (gnutls_datum_t){(unsigned char *)(uintptr_t)pem, (unsigned)strlen(pem)};
}

static int load_pair(struct nl_http_tls_state *tls) {
    struct nl_tls_pem pem = nl_tls_files_pem(tls->files);
    gnutls_datum_t cert = datum(pem.cert), key = datum(pem.key);
    struct nl_http_tls_state fresh = {.n_chain = CHAIN_MAX};
    int rv = gnutls_pcert_list_import_x509_raw(fresh.chain, &fresh.n_chain, &cert,
                                               GNUTLS_X509_FMT_PEM, 0);
    if (rv != GNUTLS_E_SUCCESS) {
        return NL_EINVAL;
    }
    rv = gnutls_privkey_init(&fresh.key);
    if (rv == GNUTLS_E_SUCCESS) {
        rv = gnutls_privkey_import_x509_raw(fresh.key, &key, GNUTLS_X509_FMT_PEM, NULL, 0);
    }
    if (rv != GNUTLS_E_SUCCESS) {
        drop_pair(&fresh);
        return NL_EINVAL;
    }
    drop_pair(tls);
    memcpy(tls->chain, fresh.chain, sizeof tls->chain);
    tls->n_chain = fresh.n_chain;
    tls->key = fresh.key;
    return NL_OK;
}

static int on_certificate(gnutls_session_t session, const gnutls_datum_t *authorities, int n,
                          const gnutls_pk_algorithm_t *algorithms, int n_algorithms,
                          gnutls_pcert_st **ret_chain, unsigned *ret_n, gnutls_privkey_t *ret_key) {
    (void)session, (void)authorities, (void)n, (void)algorithms, (void)n_algorithms;
    struct nl_http_tls_state *tls = current;
    char text[TEXT_MAX];
    bool fresh = false;
    if (tls == NULL) {
        return -1;
    }
    int rv = nl_tls_files_reload(tls->files, false, &fresh, text, sizeof text);
    if (rv == NL_OK && fresh && load_pair(tls) != NL_OK) {
        nl_log(NL_LOG_ERROR, "http", "new certificate not usable; keeping the previous one", NULL);
    }
    *ret_chain = tls->chain;
    *ret_n = tls->n_chain;
    *ret_key = tls->key;
    return 0;
}

void *nl_http_tls_callback(void) {
    gnutls_certificate_retrieve_function2 *fn = on_certificate;
    void *out;
    memcpy(&out, &fn, sizeof out);
    return out;
}

int nl_http_tls_open(const struct nl_http_tls *tls, struct nl_http_tls_state **ret,
                     char *error_text, size_t error_size) {
    struct nl_http_tls_state *state = calloc(1, sizeof *state);
    if (state == NULL || current != NULL) {
        snprintf(error_text, error_size,
                 state == NULL ? "out of memory" : "one server with TLS per process");
        free(state);
        return state == NULL ? NL_ENOMEM : NL_EINVAL;
    }
    int rv = nl_tls_files_open(tls->ca_file, tls->cert_file, tls->key_file, &state->files,
                               error_text, error_size);
    if (rv == NL_OK && (rv = load_pair(state)) != NL_OK) {
        snprintf(error_text, error_size, "HTTP: GnuTLS rejected the certificate or its key");
    }
    if (rv == NL_OK && tls->ca_file != NULL &&
        (state->trust = strdup(nl_tls_files_pem(state->files).ca)) == NULL) {
        snprintf(error_text, error_size, "out of memory");
        rv = NL_ENOMEM;
    }
    if (rv != NL_OK) {
        nl_http_tls_close(state);
        return rv;
    }
    current = state;
    *ret = state;
    return NL_OK;
}

void nl_http_tls_close(struct nl_http_tls_state *tls) {
    if (tls == NULL) {
        return;
    }
    if (current == tls) {
        current = NULL;
    }
    drop_pair(tls);
    nl_tls_files_close(tls->files);
    free(tls->trust);
    free(tls);
}

const char *nl_http_tls_trust(const struct nl_http_tls_state *tls) {
    return tls->trust;
}

bool nl_http_tls_send(struct MHD_Connection *connection, const char *data, size_t len) {
    const union MHD_ConnectionInfo *info =
        MHD_get_connection_info(connection, MHD_CONNECTION_INFO_GNUTLS_SESSION);
    if (info == NULL || info->tls_session == NULL) {
        return false;
    }
    (void)!gnutls_record_send((gnutls_session_t)info->tls_session, data, len);
    return true;
}

// By the files as they are now: GnuTLS would go by those of the start.
static bool is_known(const struct nl_http_tls_state *tls, gnutls_session_t session) {
    unsigned n = 0;
    const gnutls_datum_t *shown = gnutls_certificate_get_peers(session, &n);
    struct nl_tls_der certs[CHAIN_MAX];
    for (unsigned i = 0; shown != NULL && i < n && i < CHAIN_MAX; i++) {
        certs[i] = (struct nl_tls_der){shown[i].data, shown[i].size};
    }
    return shown != NULL && n <= CHAIN_MAX &&
           nl_tls_client_ok(nl_tls_files_pem(tls->files).ca, certs, n);
}

bool nl_http_tls_client_ok(const struct nl_http_tls_state *tls, struct MHD_Connection *connection) {
    if (tls->trust == NULL) {
        return true;
    }
    const union MHD_ConnectionInfo *info =
        MHD_get_connection_info(connection, MHD_CONNECTION_INFO_GNUTLS_SESSION);
    return info != NULL && info->tls_session != NULL &&
           is_known(tls, (gnutls_session_t)info->tls_session);
}
