#include "tools/cluster/node_secrets.h"

#include <dirent.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>

#include "common/base/crypto.h"
#include "common/base/err.h"
#include "common/base/fs.h"
#include "common/base/secret.h"
#include "common/base/text.h"
#include "common/contexts/conf.h"
#include "common/tls/renew.h"
#include "common/tls/retired.h"
#include "common/tls/tls_files.h"

static int report_invalid_input(const struct nl_cli *cli, const char *next, const char *text) {
    return nl_cli_error(cli, "INVALID", next, "nothing was done: %s", text);
}

static char *build_secrets_path(const struct nl_node_secrets *s, const char *name) {
    char *path = NULL;
    return asprintf(&path, "%s/%s", s->dir, name) >= 0 ? path : NULL;
}

char *nl_node_secrets_dir(const char *dir, const char *cluster) {
    struct stat st;
    bool is_there = nl_text_id_ok(cluster) && stat(cluster, &st) == 0 && S_ISDIR(st.st_mode);
    return strdup(dir != NULL ? dir : is_there ? cluster : ".");
}

// ---- the cluster secret ------------------------------------------------------------

// Reads the secret from a node file. Any node file of this cluster contains it.
static char *read_secret_from_node_file(const struct nl_node_secrets *s, const char *name,
                                        const char *cluster) {
    struct nl_node_file file;
    char *path = build_secrets_path(s, name), *secret = NULL;
    if (path != NULL && nl_node_file_read(path, &file) == NL_OK) {
        if (strcmp(file.cluster, cluster) == 0) {
            secret = file.secret;
            file.secret = NULL;
        }
        nl_node_file_close(&file);
    }
    free(path);
    return secret;
}

static char *find_secret_in_dir(const struct nl_node_secrets *s, const char *cluster) {
    DIR *dir = opendir(s->dir);
    char *secret = NULL;
    for (struct dirent *e; dir != NULL && secret == NULL && (e = readdir(dir)) != NULL;) {
        size_t len = strlen(e->d_name);
        if (len > 5 && strcmp(e->d_name + len - 5, ".node") == 0) {
            secret = read_secret_from_node_file(s, e->d_name, cluster);
        }
    }
    if (dir != NULL) {
        closedir(dir);
    }
    return secret;
}

static int find_secret(const struct nl_cli *cli, const struct nl_node_options *o,
                       const char *cluster, struct nl_node_secrets *s) {
    char text[600];
    if (o->secret_file == NULL) {
        s->secret = find_secret_in_dir(s, cluster);
        snprintf(text, sizeof text, "no node file in %s contains the secret of cluster %s", s->dir,
                 cluster);
        return s->secret != NULL
                   ? NL_EXIT_OK
                   : report_invalid_input(
                         cli,
                         "set --dir to the directory that `nodelinkd init` created, or "
                         "--secret-file to a copy of any node's cluster-secret-file",
                         text);
    }
    int rv = nl_fs_read_secret(o->secret_file, &s->secret);
    return rv == NL_OK ? NL_EXIT_OK
                       : nl_cli_usage(cli, "--secret-file %s: %s", o->secret_file,
                                      nl_fs_secret_problem(o->secret_file, rv));
}

// ---- TLS -----------------------------------------------------------------------------

// Returns the certificates in `cas` without those that the cluster has retired, which a copy of the
// cluster directory from between the steps of a rotation still lists. If the first one is retired,
// all stay, and the cluster refuses the new node's certificate. Owned; NULL: no memory.
static char *current_cas(const struct nl_cli *cli, const char *cas) {
    const Nodelink__V1__CertifyRequest request = NODELINK__V1__CERTIFY_REQUEST__INIT;
    const struct nl_client_call call = {
        .method = "Certify", .request = &request.base, .repeat = NL_CLIENT_IDEMPOTENT};
    struct nl_client_error error;
    Nodelink__V1__CertifyReply *reply = nl_cli_try(cli, NULL, &call, &error);
    char *history = nl_tls_retired_history(reply != NULL ? reply->certificate : "", false);
    char *current = NULL;
    if (history != NULL) {
        current = nl_tls_retired_issued(cas, cas, history) ? nl_tls_certs_of(cas)
                                                           : nl_tls_retired_remove(cas, history);
    }
    free(history);
    nl_rpc_message_free((ProtobufCMessage *)reply);
    return current;
}

static int load_cert_and_key(const struct nl_cli *cli, const struct nl_node_options *o,
                             const char *ca, const char *host, struct nl_node_secrets *s) {
    struct nl_tls_files *files = NULL;
    char text[600];
    if (nl_tls_files_open(ca, o->cert, o->key, &files, text, sizeof text) != NL_OK) {
        return report_invalid_input(cli, NULL, text);
    }
    struct nl_tls_pem pem = nl_tls_files_pem(files);
    const struct nl_tls_peer peer = {
        .ca = pem.ca, .ca_name = ca, .usages = NL_TLS_AS_NODE, .hosts = &host, .n_hosts = 1};
    char why[400];
    bool ok = nl_tls_verify(pem.cert, &peer, why, sizeof why) == NL_TLS_ACCEPTED;
    // Copy only certificates, because these files may also contain keys.
    s->ca = current_cas(cli, pem.ca);
    s->keys.node = (struct nl_tls_pair){.cert = nl_tls_certs_of(pem.cert), .key = strdup(pem.key)};
    nl_tls_files_close(files);
    if (!ok) {
        nl_text_format(text, sizeof text, "%s %s", o->cert, why);
        return report_invalid_input(cli, NULL, text);
    }
    return s->ca != NULL && s->keys.node.cert != NULL && s->keys.node.key != NULL
               ? NL_EXIT_OK
               : report_invalid_input(cli, NULL, "no memory");
}

static int generate_cert_and_key(const struct nl_cli *cli, const char *ca, const char *ca_key,
                                 const char *name, const char *host, struct nl_node_secrets *s) {
    struct nl_tls_files *files = NULL;
    char text[400];
    if (nl_tls_files_open(NULL, ca, ca_key, &files, text, sizeof text) != NL_OK) {
        return report_invalid_input(
            cli,
            "set --dir to the directory that `nodelinkd init` created, use another CA with "
            "--ca and --ca-key, or use an existing certificate with --cert and --key",
            text);
    }
    struct nl_tls_pem pem = nl_tls_files_pem(files);
    s->ca = current_cas(cli, pem.cert);
    const struct nl_tls_pair authority = {.cert = s->ca, .key = (char *)(uintptr_t)pem.key};
    snprintf(text, sizeof text, "no memory");
    int rv = s->ca != NULL ? nl_node_keys_make(name, host, &authority, &s->keys, text, sizeof text)
                           : NL_ENOMEM;
    nl_tls_files_close(files);
    return rv == NL_OK ? NL_EXIT_OK : report_invalid_input(cli, NULL, text);
}

static int prepare_tls_keys(const struct nl_cli *cli, const struct nl_node_options *o,
                            const char *name, const char *host, struct nl_node_secrets *s) {
    if (cli->target.tls.ca_file == NULL) {
        return NL_EXIT_OK;
    }
    if ((o->cert == NULL) != (o->key == NULL)) {
        return nl_cli_usage(cli, "--cert and --key must be used together");
    }
    char *ca = o->ca != NULL ? strdup(o->ca) : build_secrets_path(s, "ca.pem");
    char *ca_key = o->ca_key != NULL ? strdup(o->ca_key) : build_secrets_path(s, "ca.key");
    int rc = ca == NULL || ca_key == NULL ? report_invalid_input(cli, NULL, "no memory")
             : o->cert != NULL            ? load_cert_and_key(cli, o, ca, host, s)
                                          : generate_cert_and_key(cli, ca, ca_key, name, host, s);
    free(ca);
    free(ca_key);
    return rc;
}

// ---- all secrets -----------------------------------------------------------------------

static int parse_set_options(const struct nl_cli *cli, const struct nl_arg_list *sets,
                             struct nl_node_secrets *s) {
    size_t size;
    int rc = NL_EXIT_OK;
    if (sets->count == 0) {
        return rc;
    }
    FILE *out = open_memstream(&s->settings, &size);
    for (size_t i = 0; out != NULL && i < sets->count && rc == NL_EXIT_OK; i++) {
        const char *item = sets->items[i], *equals = strchr(item, '=');
        if (equals == NULL || equals == item || strpbrk(item, "\r\n") != NULL) {
            rc = nl_cli_usage(cli, "--set %s is not KEY=VALUE", item);
        } else {
            fprintf(out, "%.*s = %s\n", (int)(equals - item), item, equals + 1);
        }
    }
    return out != NULL && fclose(out) == 0 ? rc : report_invalid_input(cli, NULL, "no memory");
}

int nl_node_secrets_open(const struct nl_cli *cli, const struct nl_node_options *o,
                         const char *cluster, const char *name, const char *host,
                         struct nl_node_secrets *ret) {
    *ret = (struct nl_node_secrets){.dir = nl_node_secrets_dir(o->dir, cluster)};
    if (ret->dir == NULL) {
        return report_invalid_input(cli, NULL, "no memory");
    }
    int rc = parse_set_options(cli, &o->sets, ret);
    rc = rc == NL_EXIT_OK ? find_secret(cli, o, cluster, ret) : rc;
    return rc == NL_EXIT_OK ? prepare_tls_keys(cli, o, name, host, ret) : rc;
}

int nl_node_secrets_inherit(const struct nl_cli *cli, struct nl_node_secrets *s, const char *shared,
                            bool all) {
    const char *token = cli->target.token != NULL ? cli->target.token : "";
    char *merged = nl_conf_with(shared, s->settings != NULL ? s->settings : "");
    if (merged == NULL) {
        return report_invalid_input(cli, NULL, "no memory");
    }
    s->admin_sha256 = nl_conf_text(merged, "admin-token-sha256");
    if (all) {
        free(s->settings);
        s->settings = merged;
    } else {
        s->shared_settings = merged;
    }
    if (s->admin_sha256 == NULL && nl_token_is_personal(token)) {
        return report_invalid_input(
            cli,
            "use the admin token, or --set admin-token-sha256=HASH from a node's configuration",
            "the cluster's settings do not include the admin token's hash");
    }
    if (s->admin_sha256 == NULL) {
        uint8_t hash[NL_SHA256_LEN];
        char hex[2 * NL_SHA256_LEN + 1];
        nl_sha256_of(token, strlen(token), hash);
        nl_hex_encode(hash, sizeof hash, hex);
        s->admin_sha256 = strdup(hex);
    }
    return s->admin_sha256 != NULL ? NL_EXIT_OK : report_invalid_input(cli, NULL, "no memory");
}

void nl_node_secrets_close(struct nl_node_secrets *s) {
    nl_free_secret(s->secret);
    free(s->admin_sha256);
    free(s->dir);
    free(s->ca);
    free(s->shared_settings);
    free(s->settings);
    nl_node_keys_close(&s->keys);
    *s = (struct nl_node_secrets){0};
}
