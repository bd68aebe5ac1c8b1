#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "cluster/cluster.h"
#include "common/base/crypto.h"
#include "common/base/err.h"
#include "common/base/fs.h"
#include "common/base/secret.h"
#include "common/base/text.h"
#include "common/config/config.h"
#include "common/contexts/contexts.h"
#include "common/contexts/node_address.h"
#include "common/contexts/node_file.h"
#include "common/term/escape.h"
#include "common/tls/generate.h"
#include "common/tls/renew.h"
#include "common/tls/tls_files.h"
#include "server/base/settings.h"
#include "server/setup/report.h"
#include "server/setup/setup.h"

enum { SECRET_BYTES = 32, CA_BYTES_MAX = 1 << 20 };

// Settings whose default is kept only for existing clusters.
#define NEW_CLUSTER_SETTINGS "leave-orphans = true\n"
#define STRICT_SETTING "strict = true\n"

struct init {
    // Flags.
    struct nl_config_list nodes;
    char *name, *dir, *ca, *ca_key, *as;
    bool strict, help;
    // The remaining fields are derived from the flags.
    // One address for each item of `nodes`. Each item is truncated to the name before its '='.
    struct nl_node_address *places;
    char secret[2 * SECRET_BYTES + 1], token[2 * SECRET_BYTES + 1];
    char token_sha256[2 * NL_SHA256_LEN + 1];
    char *members;    // the member list, in configuration file format
    char *addresses;  // the node addresses, in the format of --addr
    struct nl_tls_pair authority;
    struct nl_node_keys keys[NL_SETTINGS_MEMBERS_MAX];  // one for each item of `nodes`
    bool goes_on;  // true if the existing CA in `dir` is reused
};

#define KEY(key, type, field, fallback, help)                                                      \
    {                                                                                              \
        key, NL_CONFIG_##type, offsetof(struct init, field), fallback, NULL, help, 0, 0, 0, false, \
            false, false, false                                                                    \
    }
static const struct nl_config_key KEYS[] = {
    KEY("name", STRING, name, NULL, "Name of the cluster."),
    KEY("node", LIST, nodes, NULL,
        "A node, as NAME=HOST. Give it once for each node. Other nodes, agents and clients connect "
        "to HOST. To choose the ports, write NAME=HOST:RAFT:GRPC[:HTTP]."),
    KEY("dir", STRING, dir, NULL,
        "Output directory. The default is a directory named after the cluster."),
    KEY("ca", STRING, ca, NULL,
        "Certificate of an existing certificate authority (CA), followed by its chain up to the "
        "root. By default a new CA is created."),
    KEY("ca-key", STRING, ca_key, NULL, "Private key of that CA (mode 0600)."),
    KEY("as", STRING, as, NULL,
        "Name under which `nodelink --cluster` finds this cluster on this machine. The default is "
        "the cluster name."),
    KEY("strict", BOOL, strict, "false",
        "Set `strict = true` on the nodes, so that the cluster also refuses the likely mistakes "
        "that normally cause only a warning."),
    {.key = NULL},
};

#define fail(...) nl_setup_fail("init", __VA_ARGS__)

// ---- arguments -----------------------------------------------------------------

// Returns whether two nodes' addresses do not conflict. Two nodes may share a host if their ports
// differ.
static bool addresses_are_distinct(const struct nl_node_address *a,
                                   const struct nl_node_address *b) {
    return strcmp(a->host, b->host) != 0 ||
           (a->raft != b->raft && a->raft != b->grpc && a->grpc != b->raft && a->grpc != b->grpc);
}

static int parse_node_flags(struct init *s) {
    s->places = calloc(s->nodes.count + 1, sizeof *s->places);
    if (s->places == NULL) {
        return fail(1, "no memory");
    }
    for (size_t i = 0; i < s->nodes.count; i++) {
        char *node = s->nodes.items[i], *host = strchr(node, '=');
        if (host != NULL) {
            *host++ = '\0';
        }
        if (host == NULL || !nl_text_id_ok(node) ||
            nl_node_address_parse(host, &s->places[i]) != NL_OK) {
            return fail(2, "--node: expected NAME=HOST, for example n1=10.0.0.1");
        }
        for (size_t j = 0; j < i; j++) {
            if (strcmp(s->nodes.items[j], node) == 0 ||
                !addresses_are_distinct(&s->places[j], &s->places[i])) {
                return fail(2, "--node: the name %s or the host %s is used by two nodes", node,
                            host);
            }
        }
    }
    return 0;
}

static int validate_flags(struct init *s) {
    if (s->name == NULL || !nl_text_id_ok(s->name)) {
        return fail(2, "--name NAME is required; use only letters, digits, '.', '_', ':' and '-'");
    }
    if (s->as != NULL && !nl_text_id_ok(s->as)) {
        return fail(2, "--as NAME may contain only letters, digits, '.', '_', ':' and '-'");
    }
    if (s->nodes.count == 0 || s->nodes.count > NL_SETTINGS_MEMBERS_MAX) {
        return fail(2, "--node NAME=HOST is required once for each node; use three or five nodes");
    }
    if ((s->ca == NULL) != (s->ca_key == NULL)) {
        return fail(2, "--ca and --ca-key must be given together");
    }
    if (s->dir == NULL && (s->dir = strdup(s->name)) == NULL) {
        return fail(1, "no memory");
    }
    return parse_node_flags(s);
}

// ---- generating ------------------------------------------------------------------

static void make_secrets(struct init *s) {
    uint8_t bytes[SECRET_BYTES], hash[NL_SHA256_LEN];
    nl_random_bytes(bytes, sizeof bytes);
    nl_hex_encode(bytes, sizeof bytes, s->secret);
    nl_random_bytes(bytes, sizeof bytes);
    nl_hex_encode(bytes, sizeof bytes, s->token);
    nl_sha256_of(s->token, strlen(s->token), hash);
    nl_hex_encode(hash, sizeof hash, s->token_sha256);
    explicit_bzero(bytes, sizeof bytes);
}

// Builds the address lists for the nodes and for clients.
static int build_address_lists(struct init *s) {
    size_t size;
    FILE *members = open_memstream(&s->members, &size);
    FILE *addresses = members != NULL ? open_memstream(&s->addresses, &size) : NULL;
    bool ok = addresses != NULL;
    for (size_t i = 0; ok && i < s->nodes.count; i++) {
        char *raft = nl_node_address_address(&s->places[i], s->places[i].raft);
        char *grpc = nl_node_address_address(&s->places[i], s->places[i].grpc);
        ok = raft != NULL && grpc != NULL;
        if (ok) {
            fprintf(members, "%s%s/%zu/%s/%s", i > 0 ? ", " : "", s->nodes.items[i], i + 1, raft,
                    grpc);
            fprintf(addresses, "%s%s", i > 0 ? "," : "", grpc);
        }
        free(raft);
        free(grpc);
    }
    ok = members != NULL && fclose(members) == 0 && ok;
    ok = addresses != NULL && fclose(addresses) == 0 && ok;
    return ok ? 0 : fail(1, "no memory");
}

static bool has_file(const struct init *s, const char *name, const char *ending) {
    char *path = NULL;
    bool has = asprintf(&path, "%s/%s%s", s->dir, name, ending) < 0 || access(path, F_OK) == 0;
    free(path);
    return has;
}

static int load_ca(struct init *s, const char *cert, const char *key) {
    char text[400];
    struct nl_tls_files *files = NULL;
    if (nl_tls_files_open(NULL, cert, key, &files, text, sizeof text) != NL_OK) {
        return fail(1, "%s", text);
    }
    struct nl_tls_pem pem = nl_tls_files_pem(files);
    // The file may also contain the CA's key, which must not reach the nodes.
    s->authority = (struct nl_tls_pair){.cert = nl_tls_certs_of(pem.cert), .key = strdup(pem.key)};
    nl_tls_files_close(files);
    return s->authority.cert != NULL && s->authority.key != NULL ? 0 : fail(1, "no memory");
}

// Loads the CA that already exists in `dir`. It must not be replaced, because the directory may
// hold the only copy of its key, and nodes may already rely on it.
static int reuse_existing_ca(struct init *s) {
    char *cert = NULL, *key = NULL;
    bool ok = asprintf(&cert, "%s/ca.pem", s->dir) >= 0 && asprintf(&key, "%s/ca.key", s->dir) >= 0;
    int rc = ok ? load_ca(s, cert, key) : fail(1, "no memory");
    s->goes_on = true;
    if (rc == 0) {
        nl_setup_report(
            "init",
            "%s has no admin.token, so the token and the node files are created again with the CA "
            "in %s. A node that was set up with an earlier file cannot work with the new ones",
            s->dir, key);
    }
    free(cert);
    free(key);
    return rc;
}

static int load_or_create_ca(struct init *s) {
    char text[400], name[NL_TLS_NAME_MAX + 1];
    if (s->ca != NULL) {
        return load_ca(s, s->ca, s->ca_key);
    }
    if (has_file(s, "ca.key", "")) {
        return reuse_existing_ca(s);
    }
    nl_text_format(name, sizeof name, "%.50s CA", s->name);
    const struct nl_tls_order order = {.name = name, .is_ca = true, .days = NL_NODE_CA_DAYS};
    int rv = nl_tls_generate(&order, NULL, &s->authority, text, sizeof text);
    return rv == NL_OK ? 0 : fail(1, "%s", text);
}

// Runs before any file is written, because the CA may turn out to be unsuitable.
static int issue_node_keys(struct init *s) {
    char text[500];
    for (size_t i = 0; i < s->nodes.count; i++) {
        const char *name = s->nodes.items[i];
        if (nl_node_keys_make(name, s->places[i].host, &s->authority, &s->keys[i], text,
                              sizeof text) != NL_OK) {
            return fail(1, "node %s: %s. Nothing was written", name, text);
        }
        if (s->keys[i].issuer.cert == NULL && i == 0) {
            nl_setup_report("init", "hosts that join will not receive certificates: %s", text);
        }
    }
    return 0;
}

// ---- writing files -----------------------------------------------------------------

static int write_text_file(const struct init *s, const char *name, const char *text, mode_t mode) {
    char *path = NULL;
    int rv = asprintf(&path, "%s/%s", s->dir, name) < 0
                 ? NL_ENOMEM
                 : nl_fs_write_atomic(path, text, strlen(text), mode);
    int rc = rv == NL_OK ? 0 : fail(1, "%s: can't be written: %s", path, nl_strerror(rv));
    free(path);
    return rc;
}

static int save_node_file(const struct init *s, size_t i, const struct nl_node_keys *keys) {
    const struct nl_node_address *place = &s->places[i];
    char *path = NULL,
         *http = place->http != 0 ? nl_node_address_address(place, place->http) : NULL;
    const char *name = s->nodes.items[i];
    bool ok =
        (http != NULL || place->http == 0) && asprintf(&path, "%s/%s.node", s->dir, name) >= 0;
    const char *settings = s->strict ? NEW_CLUSTER_SETTINGS STRICT_SETTING : NEW_CLUSTER_SETTINGS;
    const struct nl_node_file file = {.id = i + 1,
                                      .cluster = s->name,
                                      .name = (char *)name,
                                      .members = s->members,
                                      .http = http,
                                      .admin_sha256 = (char *)s->token_sha256,
                                      .secret = (char *)s->secret,
                                      .ca = s->authority.cert,
                                      .cert = keys->node.cert,
                                      .key = keys->node.key,
                                      .issuer_cert = keys->issuer.cert,
                                      .issuer_key = keys->issuer.key,
                                      .settings = (char *)settings};
    int rv = ok ? nl_node_file_write(path, &file) : NL_ENOMEM;
    free(http);
    free(path);
    return rv == NL_OK ? 0 : fail(1, "%s.node: can't be written: %s", name, nl_strerror(rv));
}

// Returns whether `dir` holds another cluster's CA: a different ca.pem together with ca.key or a
// node file. An interrupted `init` cannot have left that combination of files.
static bool has_other_ca(const struct init *s) {
    char *path = NULL, *text = NULL;
    size_t len;
    bool other = asprintf(&path, "%s/ca.pem", s->dir) < 0 ||
                 (nl_fs_read(path, CA_BYTES_MAX, &text, &len) == NL_OK &&
                  strcmp(text, s->authority.cert) != 0);
    free(text);
    free(path);
    return other && (has_file(s, "ca.key", "") || has_file(s, s->nodes.items[0], ".node"));
}

static int write_ca(const struct init *s) {
    if (s->goes_on) {
        return 0;
    }
    if (has_other_ca(s)) {
        return fail(1,
                    "%s/ca.pem belongs to another CA and was not changed. If you moved its ca.key "
                    "away, put it back. To create another cluster, choose another --dir",
                    s->dir);
    }
    int rc = write_text_file(s, "ca.pem", s->authority.cert, 0644);
    return rc == 0 && s->ca == NULL ? write_text_file(s, "ca.key", s->authority.key, 0600) : rc;
}

// Writes all files. The admin token is written last, because it marks the files as complete and
// possibly in use.
static int write_cluster_files(const struct init *s) {
    int rv = nl_fs_mkdirs(s->dir, 0700);
    if (rv != NL_OK) {
        return fail(1, "%s: can't be created: %s", s->dir, nl_strerror(rv));
    }
    int rc = write_ca(s);
    for (size_t i = 0; rc == 0 && i < s->nodes.count; i++) {
        rc = save_node_file(s, i, &s->keys[i]);
    }
    return rc == 0 ? write_text_file(s, "admin.token", s->token, 0600) : rc;
}

// ---- the user's context --------------------------------------------------------------

// Saves a client context for the new cluster. A failure is not fatal, because the cluster's files
// exist and the cluster can be used without a context.
static int save_client_context(const struct init *s, const char *ca, const char *token) {
    const char *name = s->as != NULL ? s->as : s->name;
    const struct nl_context_new known = {
        .name = name, .addresses = s->addresses, .ca = ca, .token = token};
    char *dir = NULL;
    int rv = nl_context_add(&known, &dir);
    if (rv == NL_EBUSY) {
        nl_setup_report(
            "init",
            "the name %s already refers to another cluster on this machine (%s), and that "
            "entry was not changed. To save the new cluster under another name, repeat "
            "the command with --as OTHER-NAME",
            name, dir);
    } else if (rv != NL_OK && rv != NL_EEXIST) {
        nl_setup_report("init", "the cluster was not saved for `nodelink --cluster`: %s: %s",
                        dir != NULL ? dir : "HOME", nl_strerror(rv));
    }
    free(dir);
    return rv;
}

static void print_client_steps(const struct init *s, bool known) {
    const char *name = s->as != NULL ? s->as : s->name;
    char *usual = NULL, error[600];
    printf("Then check the cluster from this machine:\n");
    if (!known) {
        printf(
            "    export NODELINK_ADDR=%s NODELINK_CACERT=%s/ca.pem\n    nodelink status --wait "
            "healthy --token-file %s/admin.token\n",
            s->addresses, s->dir, s->dir);
        return;
    }
    bool is_usual = nl_contexts_default(&usual, error, sizeof error) == NL_OK && usual != NULL &&
                    strcmp(usual, name) == 0;
    printf("    nodelink status --wait healthy%s%s\n", is_usual ? "" : " --cluster ",
           is_usual ? "" : name);
    free(usual);
}

static void print_web_url(const struct init *s) {
    size_t i = 0;
    while (i < s->nodes.count && s->places[i].http == 0) {
        i++;
    }
    char *address =
        i < s->nodes.count ? nl_node_address_address(&s->places[i], s->places[i].http) : NULL;
    if (address != NULL) {
        printf(
            "The web UI will be at https://%s/\nImport %s/ca.pem into your browser as a trusted "
            "certificate authority, and sign in with the token in %s/admin.token.\n",
            address, s->dir, s->dir);
    }
    free(address);
}

static void print_next_steps(const struct init *s, bool known) {
    printf("Copy each file to the host of its node and run there:\n");
    for (size_t i = 0; i < s->nodes.count; i++) {
        printf("    %s: nodelinkd setup %s.node     (%s/%s.node)\n", s->places[i].host,
               s->nodes.items[i], s->dir, s->nodes.items[i]);
    }
    print_client_steps(s, known);
    print_web_url(s);
    if (s->ca == NULL) {
        printf(
            "%s/ca.key signs new certificates (nodelink cert issue). Keep it safe, and do not "
            "store it on a node.\n",
            s->dir);
    }
}

// ---- the command -----------------------------------------------------------------------

static int make_cluster(struct init *s) {
    int rc = load_or_create_ca(s);
    rc = rc == 0 ? issue_node_keys(s) : rc;
    if (rc == 0) {
        make_secrets(s);
        rc = write_cluster_files(s);
    }
    if (rc == 0) {
        int rv = save_client_context(s, s->authority.cert, s->token);
        print_next_steps(s, rv == NL_OK || rv == NL_EEXIST);
    }
    return rc;
}

// Handles an `init` that runs again after all files were written. The earlier run may have stopped
// before it saved the client context.
static int finish_repeated_init(const struct init *s) {
    struct nl_node_file node = {0};
    char *node_path = NULL, *token_path = NULL, *token = NULL;
    bool same = asprintf(&node_path, "%s/%s.node", s->dir, s->nodes.items[0]) >= 0 &&
                asprintf(&token_path, "%s/admin.token", s->dir) >= 0 &&
                nl_node_file_read(node_path, &node) == NL_OK &&
                nl_fs_read_secret(token_path, &token) == NL_OK &&
                strcmp(node.cluster, s->name) == 0 && strcmp(node.members, s->members) == 0;
    // Do not report success for --strict if the existing files lack it.
    if (same && s->strict) {
        same = node.settings != NULL && strstr(node.settings, STRICT_SETTING) != NULL;
    }
    bool added = same && save_client_context(s, node.ca, token) == NL_OK;
    nl_free_secret(token);
    free(token_path);
    free(node_path);
    nl_node_file_close(&node);
    if (!added) {
        return fail(1,
                    "%s already contains the files of a cluster; use them, or choose another --dir",
                    s->dir);
    }
    print_next_steps(s, true);
    return 0;
}

static void free_init(struct init *s) {
    nl_tls_pair_free(&s->authority);
    free(s->members);
    free(s->addresses);
    explicit_bzero(s->secret, sizeof s->secret);
    explicit_bzero(s->token, sizeof s->token);
    for (size_t i = 0; s->places != NULL && i < s->nodes.count; i++) {
        nl_node_address_close(&s->places[i]);
        nl_node_keys_close(&s->keys[i]);
    }
    free(s->places);
    nl_config_close(KEYS, s);
}

static void print_help(void) {
    printf(
        "usage: nodelinkd init --name NAME --node NAME=HOST... [flags]\n\n"
        "Create the certificates, secrets and admin token of a new cluster, and one file for each "
        "node.\n"
        "Then run `nodelinkd setup FILE` on the host of each node.\n\n");
    nl_config_print_help(KEYS);
    printf(
        "\nExample:\n"
        "  nodelinkd init --strict --name prod --node n1=10.0.0.1 --node n2=10.0.0.2 "
        "--node n3=10.0.0.3\n");
}

int nl_setup_init(int argc, char **argv) {
    struct init s = {0};
    struct nl_config_error error;
    int argi = 0;
    for (int i = 1; i < argc; i++) {
        if (nl_config_asks_for_help(argv[i])) {
            print_help();
            return 0;
        }
    }
    int rc = nl_config_load(KEYS, &s, NULL, argc, argv, &argi, NULL, &error) != NL_OK
                 ? fail(2, "%s", error.text)
             : argi < argc
                 ? fail(2, "unexpected argument '%s'; see nodelinkd init --help", argv[argi])
                 : validate_flags(&s);
    rc = rc == 0 ? build_address_lists(&s) : rc;
    if (rc == 0) {
        rc = has_file(&s, "admin.token", "") ? finish_repeated_init(&s) : make_cluster(&s);
    }
    free_init(&s);
    return rc;
}
