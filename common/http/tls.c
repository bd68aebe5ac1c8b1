// The server's certificates for GnuTLS, which libmicrohttpd uses. OpenSSL checks the files
// (common/tls/tls_files.h). This file converts them, and selects one for each handshake.
#include <arpa/inet.h>
#include <gnutls/abstract.h>
#include <gnutls/gnutls.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>

#include "common/base/clock.h"
#include "common/base/err.h"
#include "common/base/log.h"
#include "common/http/internal.h"
#include "common/tls/browser_cert.h"
#include "common/tls/load.h"
#include "common/tls/tls_files.h"

enum { CHAIN_MAX = 16, TEXT_MAX = 512, HOST_SIZE = 256, LOG_PERIOD_MS = 10000 };

struct pair {
    gnutls_pcert_st chain[CHAIN_MAX];
    unsigned n_chain;
    gnutls_privkey_t key;
    X509 *cert;  // the first of the chain; only of the browser certificate
};

struct identity {
    struct nl_tls_files *files;  // NULL: not configured
    bool for_browsers;
    struct pair pair;
    struct nl_log_limit log_limit;
};

struct nl_http_tls_state {
    struct identity node, browser;
    char *trust;  // owned; NULL: clients need no certificate
};

// GnuTLS's callback has no room for whose certificate is asked for: one server with TLS per
// process.
static struct nl_http_tls_state *current;

static void drop_pair(struct pair *pair) {
    for (unsigned i = 0; i < pair->n_chain; i++) {
        gnutls_pcert_deinit(&pair->chain[i]);
    }
    if (pair->key != NULL) {
        gnutls_privkey_deinit(pair->key);
    }
    X509_free(pair->cert);
    *pair = (struct pair){0};
}

static gnutls_datum_t datum(const char *pem) {
    return (gnutls_datum_t){(unsigned char *)(uintptr_t)pem, (unsigned)strlen(pem)};
}

static bool import_pair(struct nl_tls_pem pem, struct pair *pair) {
    gnutls_datum_t cert = datum(pem.cert), key = datum(pem.key);
    unsigned n = CHAIN_MAX;
    if (gnutls_pcert_list_import_x509_raw(pair->chain, &n, &cert, GNUTLS_X509_FMT_PEM, 0) !=
        GNUTLS_E_SUCCESS) {
        return false;
    }
    pair->n_chain = n;
    return gnutls_privkey_init(&pair->key) == GNUTLS_E_SUCCESS &&
           gnutls_privkey_import_x509_raw(pair->key, &key, GNUTLS_X509_FMT_PEM, NULL, 0) ==
               GNUTLS_E_SUCCESS;
}

// After an error, the previous pair stays in use.
static int load_pair(struct identity *identity, char *text, size_t size) {
    struct nl_tls_pem pem = nl_tls_files_pem(identity->files);
    struct pair fresh = {0};
    const char *problem = NULL;
    if (!import_pair(pem, &fresh)) {
        problem = "or its key was rejected by GnuTLS";
    } else if (identity->for_browsers) {
        fresh.cert = nl_tls_parse_cert(pem.cert);
        problem = fresh.cert != NULL ? nl_tls_browser_cert_problem(fresh.cert) : "can't be parsed";
    }
    if (problem != NULL) {
        snprintf(text, size, "%s %s", nl_tls_files_path(identity->files, NL_TLS_CERT), problem);
        drop_pair(&fresh);
        return NL_EINVAL;
    }
    drop_pair(&identity->pair);
    identity->pair = fresh;
    return NL_OK;
}

static void reload_if_changed(struct identity *identity) {
    char text[TEXT_MAX];
    bool fresh = false;
    int rv = nl_tls_files_reload(identity->files, false, &fresh, text, sizeof text);
    if (rv == NL_OK && fresh) {
        rv = load_pair(identity, text, sizeof text);
    }
    // The other services report problems with the node's files.
    if (rv != NL_OK && (fresh || identity->for_browsers)) {
        nl_log_limited(&identity->log_limit, nl_clock_mono_ms(), 2, LOG_PERIOD_MS, NL_LOG_ERROR,
                       "http", "new certificate not usable; keeping the previous one", "why", text,
                       NULL);
    } else if (fresh && identity->for_browsers) {
        nl_log(NL_LOG_INFO, "http", "browser certificate reloaded", NULL);
    }
}

// Gets the name that the client asked for (SNI). A client sends none for an IP address, so this
// then gets the address on which the connection arrived.
static bool get_wanted_host(gnutls_session_t session, char host[HOST_SIZE]) {
    union {
        struct sockaddr any;
        struct sockaddr_in v4;
        struct sockaddr_in6 v6;
    } own = {0};
    socklen_t len = sizeof own;
    size_t size = HOST_SIZE;
    unsigned type = 0;
    if (gnutls_server_name_get(session, host, &size, &type, 0) == GNUTLS_E_SUCCESS) {
        return type == GNUTLS_NAME_DNS;
    }
    if (getsockname(gnutls_transport_get_int(session), &own.any, &len) != 0) {
        return false;
    }
    if (own.any.sa_family == AF_INET) {
        return inet_ntop(AF_INET, &own.v4.sin_addr, host, HOST_SIZE) != NULL;
    }
    if (IN6_IS_ADDR_V4MAPPED(&own.v6.sin6_addr)) {
        return inet_ntop(AF_INET, &own.v6.sin6_addr.s6_addr[12], host, HOST_SIZE) != NULL;
    }
    return inet_ntop(AF_INET6, &own.v6.sin6_addr, host, HOST_SIZE) != NULL;
}

static struct pair *select_pair(struct nl_http_tls_state *tls, gnutls_session_t session) {
    char host[HOST_SIZE];
    reload_if_changed(&tls->node);  // also for browsers, because it has the CAs for clients
    if (tls->browser.files == NULL || !get_wanted_host(session, host)) {
        return &tls->node.pair;
    }
    reload_if_changed(&tls->browser);
    return nl_tls_browser_cert_covers(tls->browser.pair.cert, host) ? &tls->browser.pair
                                                                    : &tls->node.pair;
}

static int on_certificate(gnutls_session_t session, const gnutls_datum_t *authorities, int n,
                          const gnutls_pk_algorithm_t *algorithms, int n_algorithms,
                          gnutls_pcert_st **ret_chain, unsigned *ret_n, gnutls_privkey_t *ret_key) {
    (void)authorities, (void)n, (void)algorithms, (void)n_algorithms;
    if (current == NULL) {
        return -1;
    }
    struct pair *pair = select_pair(current, session);
    *ret_chain = pair->chain;
    *ret_n = pair->n_chain;
    *ret_key = pair->key;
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
    int rv = nl_tls_files_open(tls->ca_file, tls->cert_file, tls->key_file, &state->node.files,
                               error_text, error_size);
    rv = rv == NL_OK ? load_pair(&state->node, error_text, error_size) : rv;
    if (rv == NL_OK && tls->browser_cert_file != NULL) {
        state->browser.for_browsers = true;
        rv = nl_tls_files_open(NULL, tls->browser_cert_file, tls->browser_key_file,
                               &state->browser.files, error_text, error_size);
        rv = rv == NL_OK ? load_pair(&state->browser, error_text, error_size) : rv;
    }
    if (rv == NL_OK && tls->ca_file != NULL &&
        (state->trust = strdup(nl_tls_files_pem(state->node.files).ca)) == NULL) {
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
    drop_pair(&tls->node.pair);
    drop_pair(&tls->browser.pair);
    nl_tls_files_close(tls->node.files);
    nl_tls_files_close(tls->browser.files);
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
           nl_tls_client_ok(nl_tls_files_pem(tls->node.files).ca, certs, n);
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
