// `nodelinkd restore --dir`: turns a backup and the cluster directory into node files for `setup`.
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "common/base/err.h"
#include "common/base/text.h"
#include "common/config/command.h"
#include "common/config/textfile.h"
#include "common/contexts/conf.h"
#include "common/contexts/contexts.h"
#include "common/contexts/node_address.h"
#include "common/net/url.h"
#include "common/proto/incarnation.h"
#include "server/base/shared_settings.h"
#include "server/setup/cluster_dir.h"
#include "server/setup/report.h"
#include "server/setup/setup.h"

#define fail(code, ...) (nl_setup_report("restore", __VA_ARGS__), (code))
#define note(...) nl_setup_report("restore", "note: " __VA_ARGS__)

enum { CONF_MAX = 256 * 1024, NODES_MAX = NL_SETTINGS_MEMBERS_MAX };

struct node {
    uint64_t id;
    char *name, *host, *raft, *grpc;
    char *http;  // NULL: none
    struct nl_node_keys keys;
};

struct job {
    // Flags.
    const char *path;
    struct nl_cluster_dir_options options;
    struct nl_config_list node_flags;
    char *settings_file;
    // The remaining fields are derived from the flags.
    struct nl_backup backup;
    struct nl_backup_members was;
    struct nl_state *state;
    struct nl_cluster_dir dir;
    struct node nodes[NODES_MAX];
    size_t n_nodes;
    char *members, *addresses;  // in the formats of the `members` setting and of --addr
    char *settings, *admin_hashes;
};

#define FLAG(name, kind, field) \
    { .key = (name), .type = NL_CONFIG_##kind, .offset = offsetof(struct job, field) }
static const struct nl_config_key FLAGS[] = {
    FLAG("dir", STRING, options.path),
    FLAG("node", LIST, node_flags),
    FLAG("settings", STRING, settings_file),
    FLAG("secret-file", STRING, options.secret_file),
    FLAG("ca", STRING, options.ca),
    FLAG("ca-key", STRING, options.ca_key),
    {.key = NULL},
};

static int load_flags(struct job *j, int argc, char **argv) {
    static const struct nl_config_key NO_SETTINGS[] = {{.key = NULL}};
    const struct nl_config_command command = {FLAGS, j, &j->path};
    struct nl_config_error error;
    int argi = 0;
    if (nl_config_file_arg(argc, argv, NULL) != NULL) {
        return fail(2, "--config cannot be combined with --dir or --node");
    }
    if (nl_config_load_command(&command, NO_SETTINGS, j, NULL, argc, argv, &argi, NULL, &error) !=
        NL_OK) {
        return fail(2, "%s", error.text);
    }
    if (argi < argc) {
        return fail(2, "unexpected argument '%s'; see nodelinkd restore --help", argv[argi]);
    }
    if (j->path == NULL) {
        return fail(2, "the backup file is missing: nodelinkd restore FILE --dir DIR");
    }
    if (j->options.path == NULL) {
        return fail(2, "--dir is missing; set it to the directory that `nodelinkd init` created");
    }
    if ((j->options.ca == NULL) != (j->options.ca_key == NULL)) {
        return fail(2, "--ca and --ca-key must be given together");
    }
    return 0;
}

// ---- the nodes -------------------------------------------------------------

// Returns the address on which a node of the backup served HTTP (owned), or NULL if it is unknown.
static char *find_http_address(const struct job *j, size_t i) {
    struct nl_url url;
    char *address = NULL;
    if (!nl_url_parse(j->was.http_urls[i], &url)) {
        const struct nl_node_file *file = nl_cluster_dir_find(&j->dir, &j->was.members[i]);
        return file != NULL && file->http != NULL ? strdup(file->http) : NULL;
    }
    unsigned usual = url.https ? 443 : 80;
    return asprintf(&address, "%s:%u", url.host, url.port != 0 ? url.port : usual) >= 0 ? address
                                                                                        : NULL;
}

static int take_nodes_from_backup(struct job *j) {
    if (j->was.n == 0 || j->was.n > NODES_MAX) {
        return fail(1, "%s does not list its nodes' addresses; pass --node NAME=HOST for each node",
                    j->path);
    }
    for (size_t i = 0; i < j->was.n; i++) {
        const struct nl_cluster_member *m = &j->was.members[i];
        struct node *node = &j->nodes[j->n_nodes++];
        uint16_t port;
        *node = (struct node){.id = m->id,
                              .name = strdup(m->name),
                              .raft = strdup(m->raft_address),
                              .grpc = strdup(m->grpc_address),
                              .http = find_http_address(j, i)};
        if (!nl_text_id_ok(m->name) || nl_parse_address(m->grpc_address, &node->host, &port) != 0) {
            return fail(1, "%s lists an invalid node; pass --node NAME=HOST for each node",
                        j->path);
        }
        if (node->name == NULL || node->raft == NULL || node->grpc == NULL) {
            return fail(1, "no memory");
        }
        if (node->http == NULL) {
            note(
                "no HTTP address is known for node %s, so it will not serve the web UI or metrics "
                "until you set http-listen",
                m->name);
        }
    }
    return 0;
}

// A node keeps the id that its name had in the backup. Other nodes get ids that were never used.
static uint64_t choose_id(const struct job *j, const char *name) {
    uint64_t last = 0;
    for (size_t i = 0; i < j->was.n; i++) {
        if (strcmp(j->was.members[i].name, name) == 0) {
            return j->was.members[i].id;
        }
        last = j->was.members[i].id > last ? j->was.members[i].id : last;
    }
    for (const struct nl_node *old; (old = nl_state_node_next(j->state, last)) != NULL;) {
        last = old->id;
    }
    for (size_t i = 0; i < j->n_nodes; i++) {
        last = j->nodes[i].id > last ? j->nodes[i].id : last;
    }
    return last + 1;
}

static int add_node_of_flag(struct job *j, char *name) {
    struct nl_node_address place;
    char *host = strchr(name, '=');
    if (host != NULL) {
        *host++ = '\0';
    }
    if (host == NULL || !nl_text_id_ok(name) || nl_node_address_parse(host, &place) != NL_OK) {
        return fail(2, "--node: expected NAME=HOST, for example n1=10.0.0.1");
    }
    const struct node node = {
        .id = choose_id(j, name),
        .name = strdup(name),
        .host = place.host,
        .raft = nl_node_address_address(&place, place.raft),
        .grpc = nl_node_address_address(&place, place.grpc),
        .http = place.http != 0 ? nl_node_address_address(&place, place.http) : NULL};
    j->nodes[j->n_nodes++] = node;
    if (node.name == NULL || node.raft == NULL || node.grpc == NULL) {
        return fail(1, "no memory");
    }
    for (size_t i = 0; i + 1 < j->n_nodes; i++) {
        const struct node *other = &j->nodes[i];
        if (strcmp(other->name, name) == 0 || strcmp(other->raft, node.raft) == 0 ||
            strcmp(other->raft, node.grpc) == 0 || strcmp(other->grpc, node.raft) == 0 ||
            strcmp(other->grpc, node.grpc) == 0) {
            return fail(2, "--node: the name %s or the host %s is used by two nodes", name, host);
        }
    }
    return 0;
}

// Reports the nodes that were added after the backup, which the restored cluster will not have.
static void warn_of_later_nodes(const struct job *j) {
    for (size_t i = 0; i < j->dir.n_files; i++) {
        const struct nl_cluster_dir_file *file = &j->dir.files[i];
        if (file->current && file->node.joins && choose_id(j, "") <= file->node.id) {
            note(
                "%s is for a node that joined after the backup. To restore to other nodes than "
                "those listed below, repeat the command with --node",
                file->path);
        }
    }
}

static int choose_nodes(struct job *j) {
    int rc = 0;
    j->was = nl_backup_voters(&j->backup);
    if (j->node_flags.count == 0) {
        warn_of_later_nodes(j);
        return take_nodes_from_backup(j);
    }
    if (j->node_flags.count > NODES_MAX) {
        return fail(2, "--node: a cluster has at most %d nodes; use three or five", NODES_MAX);
    }
    for (size_t i = 0; rc == 0 && i < j->node_flags.count; i++) {
        rc = add_node_of_flag(j, j->node_flags.items[i]);
    }
    return rc;
}

static int build_address_lists(struct job *j) {
    size_t members_size, addresses_size;
    FILE *members = open_memstream(&j->members, &members_size);
    FILE *addresses = open_memstream(&j->addresses, &addresses_size);
    bool ok = members != NULL && addresses != NULL;
    for (size_t i = 0; ok && i < j->n_nodes; i++) {
        const struct node *node = &j->nodes[i];
        fprintf(members, "%s%s/%" PRIu64 "/%s/%s", i > 0 ? ", " : "", node->name, node->id,
                node->raft, node->grpc);
        fprintf(addresses, "%s%s", i > 0 ? "," : "", node->grpc);
    }
    ok = members != NULL && fclose(members) == 0 && ok;
    ok = addresses != NULL && fclose(addresses) == 0 && ok;
    return ok ? 0 : fail(1, "no memory");
}

// ---- the settings ----------------------------------------------------------

// Adds the shared settings in `text` to the job's, and replaces those with the same key.
static int add_settings(struct job *j, const char *text) {
    char *shared = NULL;
    size_t size;
    FILE *out = open_memstream(&shared, &size);
    if (out == NULL) {
        return fail(1, "no memory");
    }
    for (; *(text += strspn(text, " \t\n")) != '\0'; text += strcspn(text, "\n")) {
        char key[64];
        snprintf(key, sizeof key, "%.*s", (int)strcspn(text, " \t=\n"), text);
        if (*key != '#' && !nl_settings_is_node_specific(key)) {
            fprintf(out, "%.*s\n", (int)strcspn(text, "\n"), text);
        }
    }
    char *merged = NULL;
    if (fclose(out) == 0) {
        merged = nl_conf_with(j->settings != NULL ? j->settings : "", shared);
    }
    free(shared);
    free(j->settings);
    j->settings = merged;
    return merged != NULL ? 0 : fail(1, "no memory");
}

static int add_settings_of_file(struct job *j) {
    struct nl_settings parsed = {0};
    struct nl_config_error error;
    char *argv[] = {"restore", NULL}, *text = NULL;
    int rv = nl_textfile_read(j->settings_file, CONF_MAX, &text);
    if (rv != NL_OK) {
        return fail(2, "--settings %s: %s", j->settings_file, nl_textfile_problem(rv));
    }
    rv = nl_settings_load(&parsed, j->settings_file, 1, argv, NULL, &error);
    nl_settings_close(&parsed);
    int rc = rv == NL_OK ? add_settings(j, text) : fail(2, "%s", error.text);
    free(text);
    return rc;
}

// For an older backup, the newest node file has the last known settings.
static int add_settings_of_node_file(struct job *j) {
    const struct nl_node_file *file = j->dir.n_files > 0 ? &j->dir.files[0].node : NULL;
    char *line = NULL;
    if (j->settings_file == NULL) {
        note(
            "the backup contains no settings. Changes to the old nodes' configuration files are "
            "lost, such as tls-client-auth, single sign-on and rotated admin tokens. To keep "
            "them, repeat the command with --settings and a copy of an old nodelinkd.conf");
    }
    if (file == NULL) {
        return add_settings(j, "");
    }
    if (asprintf(&line, "admin-token-sha256 = %s\n", file->admin_sha256) < 0) {
        return fail(1, "no memory");
    }
    int rc = add_settings(j, line);
    free(line);
    bool inherits = rc == 0 && file->settings != NULL && j->settings_file == NULL;
    return inherits ? add_settings(j, file->settings) : rc;
}

// Reports the settings that depend on the old server, and adds them as comments.
static int add_local_settings(struct job *j) {
    const char *line = nl_backup_text(&j->backup, "local_settings");
    for (; *(line += strspn(line, "\n")) != '\0'; line += strcspn(line, "\n")) {
        char key[64], *more = NULL;
        snprintf(key, sizeof key, "%.*s", (int)strcspn(line, " "), line);
        char *given = nl_conf_text(j->settings, key);
        bool is_given = given != NULL;
        free(given);
        if (is_given) {
            continue;
        }
        note(
            "%s is not restored, because it depends on a file or address of the old server. "
            "setup writes it as a comment in nodelinkd.conf",
            key);
        if (asprintf(&more, "%s# %.*s\n", j->settings, (int)strcspn(line, "\n"), line) < 0) {
            return fail(1, "no memory");
        }
        free(j->settings);
        j->settings = more;
    }
    return 0;
}

// Returns whether the restored nodes accept the admin token in the cluster directory.
static bool accepts_admin_token(const struct job *j) {
    uint8_t hash[NL_SHA256_LEN];
    char hex[2 * NL_SHA256_LEN + 1];
    if (j->dir.admin_token == NULL) {
        return false;
    }
    nl_sha256_of(j->dir.admin_token, strlen(j->dir.admin_token), hash);
    nl_hex_encode(hash, sizeof hash, hex);
    return strcasestr(j->settings, hex) != NULL;
}

static int choose_settings(struct job *j) {
    const char *stored = nl_backup_text(&j->backup, "settings");
    int rc = *stored != '\0' ? add_settings(j, stored) : add_settings_of_node_file(j);
    rc = rc == 0 && j->settings_file != NULL ? add_settings_of_file(j) : rc;
    rc = rc == 0 ? add_local_settings(j) : rc;
    if (rc != 0) {
        return rc;
    }
    j->admin_hashes = nl_conf_text(j->settings, "admin-token-sha256");
    if (j->admin_hashes == NULL) {
        return fail(1,
                    "no admin token is known; pass --settings with a file that sets "
                    "admin-token-sha256");
    }
    if (j->dir.admin_token != NULL && !accepts_admin_token(j)) {
        note(
            "the nodes will not accept %s/admin.token, only the admin tokens of the backup's "
            "time. To change that, pass --settings with a file that sets admin-token-sha256",
            j->dir.path);
    }
    return 0;
}

// ---- the node files --------------------------------------------------------

static int make_keys(const struct job *j, struct node *node) {
    char text[400];
    if (j->dir.ca.cert == NULL) {
        return 0;
    }
    if (nl_node_keys_make(node->name, node->host, &j->dir.ca, &node->keys, text, sizeof text) !=
        NL_OK) {
        return fail(1, "node %s: %s", node->name, text);
    }
    if (node->keys.issuer.cert == NULL && node == j->nodes) {
        note("hosts that join will not receive certificates: %s", text);
    }
    return 0;
}

// Every run creates a new incarnation. Nodes from an earlier run may have accepted changes since,
// so they must not be able to connect to nodes that start from the backup again.
static int write_node_files(struct job *j) {
    struct nl_node_file files[NODES_MAX];
    char incarnation[NL_INCARNATION_SIZE];
    nl_incarnation_create(nl_backup_text(&j->backup, "incarnation"), incarnation);
    for (size_t i = 0; i < j->n_nodes; i++) {
        struct node *node = &j->nodes[i];
        if (make_keys(j, node) != 0) {
            return 1;
        }
        files[i] = (struct nl_node_file){
            .id = node->id,
            .cluster = (char *)(uintptr_t)nl_backup_text(&j->backup, "cluster"),
            .name = node->name,
            .members = j->members,
            .http = node->http,
            .admin_sha256 = j->admin_hashes,
            .secret = j->dir.secret,
            .ca = j->dir.ca.cert,
            .cert = node->keys.node.cert,
            .key = node->keys.node.key,
            .issuer_cert = node->keys.issuer.cert,
            .issuer_key = node->keys.issuer.key,
            .incarnation = incarnation,
            .settings = j->settings,
            .backup = j->backup.file,
            .backup_len = j->backup.len};
    }
    return nl_cluster_dir_replace(&j->dir, files, j->n_nodes);
}

// ---- next steps ------------------------------------------------------------

static void print_warnings(const struct job *j) {
    bool keeps_address = j->was.n == 0;
    for (size_t i = 0; i < j->was.n; i++) {
        for (size_t k = 0; k < j->n_nodes; k++) {
            keeps_address |= strcmp(j->was.members[i].grpc_address, j->nodes[k].grpc) == 0;
        }
    }
    if (!keeps_address) {
        note(
            "no node has an address from the backup. Unless a DNS name or load balancer leads to "
            "the new nodes, set `servers = %s` on each host and reload its agent",
            j->addresses);
    }
    if (j->dir.n_files > 0 && j->dir.files[0].node.backup_len > 0) {
        note(
            "these files replace those of an earlier restore. Nodes from different restores "
            "cannot connect to each other, so set up every node from the new files");
    }
    char *backup_dir = nl_conf_text(j->settings, "backup-dir");
    if (backup_dir != NULL) {
        note("create the backup-dir %s on each server, owned by the node's user", backup_dir);
    }
    free(backup_dir);
}

// Saves the cluster for `nodelink` on a machine that does not know it yet. An existing entry is
// never changed, because this restore may be a rehearsal while the real cluster is running.
static void print_client_step(const struct job *j) {
    const char *cluster = nl_backup_text(&j->backup, "cluster");
    const struct nl_context_new fresh = {.name = cluster,
                                         .addresses = j->addresses,
                                         .ca = j->dir.ca.cert,
                                         .token = j->dir.admin_token};
    struct nl_context known = {0};
    char error[600], *dir = NULL;
    if (fresh.ca != NULL && accepts_admin_token(j)) {
        (void)nl_context_add(&fresh, &dir);
    }
    free(dir);
    printf("Then check the cluster from this machine:\n    nodelink status --wait healthy");
    if (nl_context_read(cluster, &known, error, sizeof error) != NL_OK) {
        printf(" --addr %s\n", j->addresses);
        return;
    }
    bool reaches = false;
    for (size_t i = 0; known.addresses != NULL && i < j->n_nodes; i++) {
        reaches |= strstr(known.addresses, j->nodes[i].grpc) != NULL;
    }
    printf(" --cluster %s", cluster);
    if (!reaches) {
        printf(
            " --addr %s\nTo keep these addresses, set `addresses` in %s/cluster.conf.\n"
            "If you use a proxy, point the proxy to them instead, and omit --addr.",
            j->addresses, known.dir);
    }
    putchar('\n');
    nl_context_close(&known);
}

static void print_setting_names(const struct job *j) {
    const char *separator = "";
    for (const char *line = j->settings; *line != '\0'; line += strcspn(line, "\n") + 1) {
        if (*line != '#') {
            printf("%s%.*s", separator, (int)strcspn(line, " \t=\n"), line);
            separator = ", ";
        }
    }
}

static void print_next_steps(const struct job *j) {
    time_t created = (time_t)json_integer_value(json_object_get(j->backup.head, "created"));
    struct tm tm = {0};
    char date[32];
    gmtime_r(&created, &tm);
    strftime(date, sizeof date, "%Y-%m-%d %H:%M UTC", &tm);
    printf("The node files hold cluster %s as of %s, with these settings: ",
           nl_backup_text(&j->backup, "cluster"), date);
    print_setting_names(j);
    printf(".\nStop any old nodes. Copy each file to the host of its node and run there:\n");
    for (size_t i = 0; i < j->n_nodes; i++) {
        const struct node *node = &j->nodes[i];
        printf("    %s: nodelinkd setup %s.node     (%s/%s.node)\n", node->host, node->name,
               j->dir.path, node->name);
    }
    print_client_step(j);
    printf(
        "Unfinished runs and all schedules are on hold until you review them with `nodelink "
        "hold list`\nand run `nodelink hold release`.\n");
}

// ---- the command -----------------------------------------------------------

static void close_job(struct job *j) {
    for (size_t i = 0; i < j->n_nodes; i++) {
        struct node *node = &j->nodes[i];
        free(node->name);
        free(node->host);
        free(node->raft);
        free(node->grpc);
        free(node->http);
        nl_node_keys_close(&node->keys);
    }
    free(j->members);
    free(j->addresses);
    free(j->settings);
    free(j->admin_hashes);
    nl_cluster_dir_close(&j->dir);
    nl_state_free(j->state);
    nl_backup_file_close(&j->backup);
    nl_config_close(FLAGS, j);
}

int nl_setup_restore_files(int argc, char **argv) {
    struct job j = {0};
    int rc = load_flags(&j, argc, argv);
    rc = rc == 0 ? nl_backup_read(j.path, &j.backup) : rc;
    rc = rc == 0 ? nl_backup_state(&j.backup, &j.state) : rc;
    rc = rc == 0 ? nl_cluster_dir_open(&j.options, &j.backup, j.state, &j.dir) : rc;
    rc = rc == 0 ? choose_nodes(&j) : rc;
    rc = rc == 0 ? build_address_lists(&j) : rc;
    rc = rc == 0 ? choose_settings(&j) : rc;
    rc = rc == 0 ? write_node_files(&j) : rc;
    if (rc == 0) {
        print_warnings(&j);
        print_next_steps(&j);
    }
    close_job(&j);
    return rc;
}
