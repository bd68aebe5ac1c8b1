#include "server/auth/node_tls.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"
#include "common/base/fs.h"
#include "common/base/log.h"
#include "common/base/text.h"
#include "common/tls/csr.h"
#include "common/tls/renew.h"
#include "common/tls/store.h"

enum { FILE_BYTES_MAX = 1 << 20 };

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
                   "file", paths[i], "error", nl_strerror(rv), NULL);
        }
    }
}

char *nl_node_tls_read_certs(const char *path) {
    char *text = NULL;
    size_t len;
    if (nl_fs_read(path, FILE_BYTES_MAX, &text, &len) != NL_OK) {
        return NULL;
    }
    char *certs = nl_tls_certs_of(text);
    explicit_bzero(text, len);  // the file may also contain its key
    free(text);
    return certs;
}

// A renewed certificate still chains to the retired CAs, which tells them from CAs added by hand.
static bool trusts_retired_ca(const struct nl_settings *s) {
    char stored[NL_TLS_STORED_SIZE], *installed = NULL, *added = NULL;
    if (s->tls_ca_file == NULL || s->tls_cert_file == NULL ||
        nl_tls_store_path(s->tls_ca_file, stored) != s->tls_ca_file ||
        nl_tls_store_path(s->tls_cert_file, stored) == s->tls_cert_file ||
        nl_tls_store_read_copy(s->tls_ca_file, &installed) != NL_OK) {
        return false;
    }
    char *cert = nl_node_tls_read_certs(stored);
    char *configured = nl_node_tls_read_certs(s->tls_ca_file);
    if (configured != NULL) {
        added = nl_tls_remove_certs(configured, installed);
    }
    bool trusts = cert != NULL && added != NULL && nl_tls_is_issued_by(cert, added);
    free(added);
    free(configured);
    free(cert);
    free(installed);
    return trusts;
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
    if (trusts_retired_ca(s)) {
        nl_text_format(text, size,
                       "%s was changed and contains a retired CA, which the node trusts again; "
                       "replace that CA with ca.pem from the cluster directory",
                       s->tls_ca_file);
        return false;
    }
    return true;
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
