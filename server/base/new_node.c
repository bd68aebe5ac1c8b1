#include "server/base/new_node.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"
#include "common/base/log.h"
#include "common/base/text.h"
#include "common/contexts/conf.h"
#include "common/tls/tls_files.h"
#include "common/tls/verify.h"
#include "server/base/shared_settings.h"

// Stands for a file on the other node's host. No file can have this path.
#define REMOTE_FILE "/dev/null/remote"

// ---- settings ----------------------------------------------------------------

// Returns the configuration that `nodelinkd setup` would write (owned), or NULL if out of memory.
static char *build_config(const struct nl_settings *own, const struct nl_new_node *node) {
    static const char TLS[] = "tls-ca-file = ca\ntls-cert-file = cert\ntls-key-file = key\n";
    char *shared = nl_settings_list(own, NL_SETTINGS_VALUES);
    char *local = node->moves ? nl_settings_list(own, NL_SETTINGS_LOCAL_VALUES) : strdup("");
    char *inherited = NULL, *config = NULL;
    if (shared != NULL && local != NULL &&
        asprintf(&inherited,
                 "node-id = 1\nmembers = %s/1/%s/%s\ndata-dir = %s\n"
                 "cluster-secret-file = secret\n%s%s%s",
                 node->name, node->raft_address, node->grpc_address, REMOTE_FILE,
                 own->tls_cert_file != NULL ? TLS : "insecure = true\n", shared, local) >= 0) {
        config = nl_conf_with(inherited, node->settings);
        free(inherited);
    }
    free(shared);
    free(local);
    return config;
}

// nl_settings_check reads these optional files, and fails if they do not exist.
static bool is_read_by_check(const char *key) {
    return strcmp(key, "trace-headers-file") == 0 || strcmp(key, "jwt-web-client-secret-file") == 0;
}

// The files are on another host, so the check must not look at this host's files instead.
static int hide_files(struct nl_settings *s) {
    for (const struct nl_config_key *key = nl_settings_keys; key->key != NULL; key++) {
        const char *suffix = strrchr(key->key, '-');
        if (key->type != NL_CONFIG_STRING || suffix == NULL || strcmp(suffix, "-file") != 0) {
            continue;
        }
        char **path = (char **)(void *)((char *)s + key->offset);
        if (*path == NULL) {
            continue;
        }
        free(*path);
        *path = NULL;
        if (!is_read_by_check(key->key) && (*path = strdup(REMOTE_FILE)) == NULL) {
            return NL_ENOMEM;
        }
    }
    return NL_OK;
}

static bool check_settings(const struct nl_settings *own, const struct nl_new_node *node,
                           char *text, size_t size) {
    struct nl_settings s = {0};
    struct nl_config_error error = {"out of memory"};
    char levels[1024], *config = build_config(own, node);
    int rv = config != NULL
                 ? nl_config_load_text(nl_settings_keys, &s, config, "--set", &s.origins, &error)
                 : NL_ENOMEM;
    rv = rv == NL_OK ? hide_files(&s) : rv;
    if (rv == NL_OK) {
        nl_log_levels(levels, sizeof levels);  // nl_settings_check applies log-level
        rv = nl_settings_check(&s, &error);
        nl_log_set_levels(levels);
    }
    nl_settings_close(&s);
    free(config);
    if (rv != NL_OK) {
        nl_text_format(text, size, "nodelinkd would not start on %s: %s", node->name, error.text);
    }
    return rv == NL_OK;
}

// ---- the certificate -----------------------------------------------------------

static bool check_certificate(const struct nl_settings *own, const struct nl_new_node *node,
                              char *text, size_t size) {
    struct nl_tls_files *files = NULL;
    char why[400], *hosts[2] = {NULL, NULL};
    uint16_t port;
    bool ok = false;
    nl_text_format(text, size, "out of memory");
    if (nl_parse_address(node->raft_address, &hosts[0], &port) == NL_OK &&
        nl_parse_address(node->grpc_address, &hosts[1], &port) == NL_OK &&
        nl_tls_files_open(own->tls_ca_file, own->tls_cert_file, own->tls_key_file, &files, text,
                          size) == NL_OK) {
        const struct nl_tls_peer peer = {.ca = nl_tls_files_pem(files).ca,
                                         .ca_name = "their tls-ca-file",
                                         .usages = NL_TLS_AS_NODE,
                                         .hosts = (const char *const *)hosts,
                                         .n_hosts = 2};
        ok = nl_tls_verify(node->certificate, &peer, why, sizeof why) == NL_TLS_ACCEPTED;
        nl_text_format(text, size, "the other nodes would reject %s: its certificate %s",
                       node->name, why);
    }
    nl_tls_files_close(files);
    free(hosts[0]);
    free(hosts[1]);
    return ok;
}

bool nl_new_node_check(const struct nl_settings *own, const struct nl_new_node *node, char *text,
                       size_t size) {
    if (node->settings[0] != '\0' && !check_settings(own, node, text, size)) {
        return false;
    }
    return node->certificate[0] == '\0' || own->tls_cert_file == NULL ||
           check_certificate(own, node, text, size);
}
