#include "server/auth/node_tls.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"
#include "common/base/fs.h"
#include "common/base/log.h"
#include "common/base/safe_text.h"
#include "common/base/text.h"
#include "common/tls/csr.h"
#include "common/tls/node_trust.h"
#include "common/tls/renew.h"
#include "common/tls/store.h"

enum { FILE_BYTES_MAX = 1 << 20, TEXT_SIZE = 600 };

// Gets the hosts of the Raft and gRPC addresses at which the other nodes connect to this one. The
// caller frees them. Returns their number.
static size_t get_own_hosts(const struct nl_settings *s, char *hosts[NL_TLS_HOSTS_MAX]) {
    size_t n = 0;
    uint16_t port;
    for (size_t i = 0; i < s->n_members && n == 0; i++) {
        const struct nl_cluster_member *m = &s->members[i];
        if (m->id != s->node_id) {
            continue;
        }
        n += nl_parse_address(m->raft_address, &hosts[n], &port) == NL_OK;
        // Without the members setting, this is only an address to listen on.
        if (s->members_text.count > 0) {
            n += nl_parse_address(m->grpc_address, &hosts[n], &port) == NL_OK;
        }
    }
    return n;
}

static void free_hosts(char *hosts[NL_TLS_HOSTS_MAX], size_t n) {
    for (size_t i = 0; i < n; i++) {
        free(hosts[i]);
    }
}

int nl_node_tls_check(const struct nl_settings *s, enum nl_tls_file *ret_file,
                      enum nl_tls_result *ret_result, char *text, size_t size) {
    const char *const paths[] = {s->tls_ca_file, s->tls_cert_file, s->tls_key_file};
    char *hosts[NL_TLS_HOSTS_MAX] = {NULL};
    size_t n = get_own_hosts(s, hosts);
    int rv = nl_tls_files_check_node(paths, (const char *const *)hosts, n, ret_file, ret_result,
                                     text, size);
    free_hosts(hosts, n);
    return rv;
}

void nl_node_tls_guard(const struct nl_settings *s) {
    const char *const paths[] = {s->tls_ca_file, s->tls_cert_file, s->tls_key_file};
    char *hosts[NL_TLS_HOSTS_MAX] = {NULL};
    if (s->tls_cert_file == NULL) {
        return;
    }
    size_t n = get_own_hosts(s, hosts);
    nl_tls_files_guard(paths, (const char *const *)hosts, n);
    free_hosts(hosts, n);
}

void nl_node_tls_pin_stored(const struct nl_settings *s) {
    const char *const paths[] = {s->tls_ca_file, s->tls_cert_file, s->tls_issuer_cert_file};
    for (size_t i = 0; i < sizeof paths / sizeof *paths; i++) {
        int rv = paths[i] != NULL ? nl_tls_store_pin(paths[i]) : NL_OK;
        if (rv != NL_OK) {
            nl_log(NL_LOG_WARN, "node",
                   "can't write to the certificate store, so touching this file would undo its "
                   "renewal; correct that and restart the node",
                   "file", nl_safe_path(paths[i]).s, "error", nl_strerror(rv), NULL);
        }
    }
}

void nl_node_tls_record_retired(void) {
    char text[TEXT_SIZE];
    if (nl_tls_trust_record(text, sizeof text) != NL_OK) {
        nl_log(NL_LOG_WARN, "node",
               "can't record the retired CAs in the data directory; correct that and reload the "
               "node",
               "why", text, NULL);
    }
}

// After a success, `text` is "" or a warning.
static char *read_certs(const char *path, char *text, size_t size) {
    char stored[NL_TLS_STORED_SIZE], *pem = NULL;
    size_t len;
    text[0] = '\0';
    if (path == NULL || nl_fs_is_special(path) ||
        nl_fs_read(nl_tls_store_path(path, stored), FILE_BYTES_MAX, &pem, &len) != NL_OK) {
        return NULL;
    }
    char *certs = nl_tls_certs_of(pem);
    explicit_bzero(pem, len);  // the file may also contain its key
    free(pem);
    if (certs != NULL && nl_tls_trust_filter(path, &certs, text, size) != NL_OK) {
        free(certs);
        return NULL;
    }
    return certs;
}

char *nl_node_tls_read_certs(const char *path) {
    char ignored[TEXT_SIZE];
    return read_certs(path, ignored, sizeof ignored);
}

bool nl_node_tls_check_store(const struct nl_settings *s, char *text, size_t size) {
    const char *denied = nl_tls_store_denied();
    if (s->tls_cert_file != NULL && denied != NULL) {
        nl_text_format(text, size,
                       "can't read %s, so any renewed certificates in it are ignored; make the "
                       "node's user its owner",
                       denied);
        return false;
    }
    free(read_certs(s->tls_ca_file, text, size));
    return text[0] == '\0';
}

enum nl_tls_result nl_node_tls_check_issuer(const struct nl_settings *s, const char *cert,
                                            const char *ca, char *text, size_t size) {
    struct nl_tls_files *files = NULL;
    char why[400];
    text[0] = '\0';
    if (s->tls_issuer_cert_file == NULL) {
        return NL_TLS_ACCEPTED;
    }
    if (nl_tls_files_open(s->tls_ca_file, s->tls_issuer_cert_file, s->tls_issuer_key_file, &files,
                          text, size) != NL_OK) {
        return NL_TLS_REJECTED;
    }
    struct nl_tls_pem pem = nl_tls_files_pem(files);
    const struct nl_tls_pair issuer = {.cert = (char *)(uintptr_t)(cert != NULL ? cert : pem.cert),
                                       .key = (char *)(uintptr_t)pem.key};
    const struct nl_tls_peer peer = {.ca = ca != NULL ? ca : pem.ca, .ca_name = s->tls_ca_file};
    enum nl_tls_result result = nl_tls_verify_issuer(&issuer, &peer, why, sizeof why);
    text[0] = '\0';
    if (result != NL_TLS_ACCEPTED) {
        nl_text_format(text, size, "%s %s",
                       cert != NULL ? "the new issuer" : s->tls_issuer_cert_file, why);
    }
    nl_tls_files_close(files);
    return result;
}
