// `nodelinkd restore --config`: creates the data directory of a configured node from a backup.
#include <inttypes.h>
#include <jansson.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "cluster/cluster.h"
#include "common/base/crypto.h"
#include "common/base/err.h"
#include "common/base/text.h"
#include "common/config/command.h"
#include "common/proto/incarnation.h"
#include "common/proto/names.h"
#include "common/tls/renew.h"
#include "common/tls/store.h"
#include "common/tls/tls_files.h"
#include "server/base/settings.h"
#include "server/setup/backup.h"
#include "server/setup/owner.h"
#include "server/setup/report.h"
#include "server/setup/setup.h"

#define fail(...) nl_setup_fail("restore", __VA_ARGS__)

struct restore {
    const char *path, *config;  // config: the configuration file, or NULL
    char *incarnation;
    // Where the member list comes from: "settings" or "backup". NULL if --members-of was not given.
    char *members;
    bool rejoins;
    struct nl_backup backup;
    struct nl_settings settings;
};

static int print_help(void) {
    printf(
        "usage: nodelinkd restore FILE --dir DIR [flags]\n"
        "       nodelinkd restore FILE --config CONF [flags]\n\n"
        "Restore a cluster from FILE, which was created by `nodelink backup`. Changes made after "
        "the\nbackup are lost, and old data directories can no longer be used.\n\n"
        "With --dir, write one node file for each node, with the data, the settings and new "
        "certificates.\nThen run `nodelinkd setup NAME.node` on each server, as for a new "
        "cluster.\n\n"
        "Flags with --dir:\n"
        "      --dir DIR          The cluster directory that `nodelinkd init` created.\n"
        "      --node NAME=HOST[:RAFT:GRPC[:HTTP]]\n"
        "                         A node of the restored cluster. Give it once for each node. The\n"
        "                         default is the nodes in the backup.\n"
        "      --settings FILE    Configuration file whose shared settings override the backup's.\n"
        "      --secret-file FILE The cluster secret, if it is not in DIR.\n"
        "      --ca FILE, --ca-key FILE\n"
        "                         The certificate and key of the CA, if they are not in DIR.\n\n"
        "With --config, restore only the data of the stopped node on this server. Restore the "
        "first node,\nthen each other node with the --incarnation that the first one printed. A "
        "directory that holds\ndata is never changed.\n\n"
        "With --rejoin, only this node is restored and the cluster keeps running. The backup must "
        "have\n"
        "been made after this node went down. `nodelinkd rejoin` does the same without a "
        "backup.\n\n"
        "Flags with --config:\n"
        "      --incarnation ID   The value that the restore of the first node printed.\n"
        "      --members-of backup|settings\n"
        "                         Which member list to use if the backup and the configuration "
        "differ.\n"
        "      --rejoin           Return this node to the running cluster.\n\n"
        "Example:\n"
        "  nodelinkd restore nightly.backup --dir prod\n");
    return 0;
}

// ---- the command line ------------------------------------------------------

static const struct nl_config_key FLAGS[] = {
    {.key = "rejoin", .type = NL_CONFIG_BOOL, .offset = offsetof(struct restore, rejoins)},
    {.key = "incarnation",
     .type = NL_CONFIG_STRING,
     .offset = offsetof(struct restore, incarnation)},
    {.key = "members-of", .type = NL_CONFIG_STRING, .offset = offsetof(struct restore, members)},
    {.key = NULL},
};

static int load_flags_and_config(struct restore *r, int argc, char **argv) {
    const struct nl_config_command command = {FLAGS, r, &r->path};
    struct nl_config_error error;
    int argi = 0;
    r->config = nl_config_file_arg(argc, argv, NL_SETTINGS_ENV_FILE);
    if (nl_config_load_command(&command, nl_settings_keys, &r->settings, r->config, argc, argv,
                               &argi, &r->settings.origins, &error) != NL_OK) {
        return fail(2, "%s", error.text);
    }
    if (argi < argc) {
        return fail(2, "unexpected argument '%s'; see nodelinkd restore --help", argv[argi]);
    }
    if (r->path == NULL) {
        return fail(2, "the backup file is missing: nodelinkd restore FILE (see --help)");
    }
    if (r->members != NULL && (r->rejoins || (strcmp(r->members, "backup") != 0 &&
                                              strcmp(r->members, "settings") != 0))) {
        return fail(
            2, "--members-of must be backup or settings, and cannot be combined with --rejoin");
    }
    if (r->rejoins && r->incarnation != NULL) {
        return fail(2, "--rejoin cannot be combined with --incarnation");
    }
    if (r->incarnation != NULL &&
        (!nl_text_id_ok(r->incarnation) || strlen(r->incarnation) >= NL_INCARNATION_SIZE)) {
        return fail(2,
                    "--incarnation: expected the value that the restore of the first node printed");
    }
    return nl_settings_check(&r->settings, &error) == NL_OK ? 0 : fail(2, "%s", error.text);
}

// ---- the certificates ------------------------------------------------------

#define USE_NODE_FILES                                                                     \
    "To restore with current certificates, run `nodelinkd restore FILE --dir DIR` on the " \
    "machine that has the cluster directory"

// Compares the node's certificate with the CA that the cluster used when the backup was made. Only
// a CA that the cluster has provably retired is an error, because a backup may also be restored
// into a cluster with a CA of its own.
static int check_ca(const struct restore *r, struct nl_tls_pem pem) {
    const char *file = r->settings.tls_cert_file;
    const char *chain = nl_backup_text(&r->backup, "certificate");
    char stored[NL_TLS_STORED_SIZE], *ca = nl_backup_ca(&r->backup);
    bool differs = ca != NULL && !nl_tls_is_issued_by(pem.cert, ca);
    free(ca);
    if (differs && nl_tls_is_issued_by(chain, pem.ca) &&
        !nl_tls_is_issued_by(pem.cert, nl_backup_text(&r->backup, "ca"))) {
        return fail(1,
                    "%s was issued by a CA that the cluster has retired, so hosts would reject "
                    "this node. " USE_NODE_FILES,
                    file);
    }
    if (differs) {
        nl_setup_report("restore",
                        "note: %s was not issued by the CA that the cluster used when the "
                        "backup was made, so hosts may reject this node. " USE_NODE_FILES,
                        file);
    } else if (!r->rejoins && nl_tls_store_path(file, stored) == file) {
        nl_setup_report("restore",
                        "note: if the CA was rotated after %s was installed, hosts will reject "
                        "this node. " USE_NODE_FILES,
                        file);
    }
    return 0;
}

// Files that are missing or invalid are only reported, because they may be installed later.
static int check_certificates(const struct restore *r) {
    const struct nl_settings *s = &r->settings;
    const char *const paths[] = {s->tls_ca_file, s->tls_cert_file, s->tls_key_file};
    struct nl_tls_files *files = NULL;
    enum nl_tls_file bad;
    char text[512] = "";
    if (s->tls_cert_file == NULL) {
        return 0;
    }
    if (nl_tls_files_check(paths, &bad, text, sizeof text) != NL_OK || text[0] != '\0') {
        nl_setup_report("restore", "note: %s. " USE_NODE_FILES, text);
    }
    if (nl_tls_files_open(paths[0], paths[1], paths[2], &files, text, sizeof text) != NL_OK) {
        return 0;
    }
    int rc = check_ca(r, nl_tls_files_pem(files));
    nl_tls_files_close(files);
    return rc;
}

// ---- the directory ---------------------------------------------------------

// Whether a member in the backup matches the configured one. Older backups have only its name.
static bool is_same_member(const struct nl_cluster_member *mine, const json_t *member) {
    const char *name = "", *raft = mine->raft_address, *grpc = mine->grpc_address;
    const char *role = NL_MEMBER_ROLE_VOTER;
    json_unpack((json_t *)(uintptr_t)member, "{s:s, s?s, s?s, s?s}", "name", &name, "raft_address",
                &raft, "grpc_address", &grpc, "role", &role);
    return strcmp(mine->name, name) == 0 && strcmp(mine->raft_address, raft) == 0 &&
           strcmp(mine->grpc_address, grpc) == 0 && strcmp(role, NL_MEMBER_ROLE_VOTER) == 0;
}

// Checks that the configured members match those in the backup. A node that rejoins with its old ID
// starts with the configured members, and with a wrong list it would ask the wrong nodes for votes
// forever.
static int check_members(const struct restore *r) {
    const struct nl_settings *s = &r->settings;
    const json_t *members = json_object_get(r->backup.head, "members");
    bool same = json_array_size(members) == s->n_members;
    for (size_t i = 0; same && i < s->n_members; i++) {
        const json_t *member = json_array_get(members, i);
        same = (uint64_t)json_integer_value(json_object_get(member, "id")) == s->members[i].id &&
               is_same_member(&s->members[i], member);
    }
    return same ? 0
                : fail(1,
                       "the cluster's members differ from the configuration, because nodes were "
                       "added, removed or moved: `nodelinkd rejoin` brings this node back without "
                       "a backup");
}

// ---- choosing the members --------------------------------------------------

// Finds the member with the same name and addresses. Ids are ignored, because a node that lost its
// disk has a new id.
static const struct nl_cluster_member *find_matching_member(const struct nl_backup_members *list,
                                                            const struct nl_cluster_member *m) {
    for (size_t i = 0; i < list->n; i++) {
        const struct nl_cluster_member *other = &list->members[i];
        if (strcmp(other->name, m->name) == 0 &&
            strcmp(other->raft_address, m->raft_address) == 0 &&
            strcmp(other->grpc_address, m->grpc_address) == 0) {
            return other;
        }
    }
    return NULL;
}

static void format_member_names(char *out, size_t size, const struct nl_cluster_member *members,
                                size_t n) {
    size_t len = 0;
    out[0] = '\0';
    for (size_t i = 0; i < n && len < size; i++) {
        len += (size_t)snprintf(out + len, size - len, "%s%s", i > 0 ? ", " : "", members[i].name);
    }
}

// Chooses between the backup's member list and the one in the configuration file, which dates from
// the setup of this node. If the lists differ but this node's address is unchanged, the configured
// list is probably outdated, and a cluster of former members would never get a quorum. In that case
// the operator must choose with --members-of.
static int choose_members(struct restore *r, const struct nl_backup_members *was,
                          struct nl_cluster_restore *restore) {
    const struct nl_settings *s = &r->settings;
    const struct nl_cluster_member *self = NULL;
    bool same = was->n == s->n_members;
    char then[512], now[512];
    for (size_t i = 0; i < s->n_members; i++) {
        const struct nl_cluster_member *found = find_matching_member(was, &s->members[i]);
        same = same && found != NULL;
        self = s->members[i].id == s->node_id ? found : self;
    }
    if (r->members != NULL && strcmp(r->members, "backup") == 0) {
        if (self == NULL) {
            return fail(1,
                        "node %s had no vote in the cluster when the backup was made, or was at "
                        "another address: add it when the others run (`nodelink node add`)",
                        s->node_name);
        }
        restore->members = was->members;
        restore->n_members = was->n;
        restore->id = self->id;
        restore->named = true;
    } else if (r->members == NULL && self != NULL && !same) {
        format_member_names(then, sizeof then, was->members, was->n);
        format_member_names(now, sizeof now, s->members, s->n_members);
        return fail(1,
                    "the cluster's members were %s, the settings name %s. Choose the list to use "
                    "with `--members-of backup` (the same on all nodes) or `--members-of settings`",
                    then, now);
    }
    return 0;
}

// ---- the incarnation -------------------------------------------------------

// An incarnation ID identifies one restore of a cluster. It consists of a prefix, a tag for its
// form, and a "binding": a tag derived from the backup's checksum and the member IDs. The form is
// "printed" (shown to the operator) or "stored" (written to the data directory). The two forms
// must stay as they are, because nodes that 0.5.0 and this version restore must get the same ID.
static const char PRINTED[] = "printed", STORED[] = "stored";
enum { PREFIX_LEN = 10, MARK_LEN = 6, BINDING_LEN = 10 };
enum { INCARNATION_LEN = PREFIX_LEN + MARK_LEN + BINDING_LEN };

static void write_hmac_tag(const void *key, size_t key_len, const char *subject, size_t subject_len,
                           char *out, size_t len) {
    uint8_t digest[NL_SHA256_LEN];
    char hex[2 * NL_SHA256_LEN + 1];
    nl_hmac_sha256(key, key_len, subject, subject_len, digest);
    nl_hex_encode(digest, sizeof digest, hex);
    memcpy(out, hex, len);
}

static void set_form(char id[NL_INCARNATION_SIZE], const char *form) {
    write_hmac_tag(form, strlen(form), id, PREFIX_LEN, id + PREFIX_LEN, MARK_LEN);
}

// Writes the binding for the prefix in `id`, and returns it. The order of the members has no
// effect. A backup ends with its SHA-256, which nl_backup_read has verified.
static const char *set_binding(char id[NL_INCARNATION_SIZE], const struct restore *r,
                               const struct nl_cluster_member *members, size_t n_members) {
    uint8_t key[NL_SHA256_LEN], digest[NL_SHA256_LEN];
    memcpy(key, r->backup.file + r->backup.len - sizeof key, sizeof key);
    for (size_t i = 0; i < n_members; i++) {
        char number[24];
        int len = snprintf(number, sizeof number, "%" PRIu64, members[i].id);
        nl_sha256_of(number, (size_t)len, digest);
        for (size_t k = 0; k < sizeof key; k++) {
            key[k] ^= digest[k];
        }
    }
    char *binding = id + PREFIX_LEN + MARK_LEN;
    write_hmac_tag(key, sizeof key, id, PREFIX_LEN, binding, BINDING_LEN);
    binding[BINDING_LEN] = '\0';
    return binding;
}

static bool has_incarnation_form(const char *id, const char *form) {
    char mark[MARK_LEN];
    if (strlen(id) != INCARNATION_LEN) {
        return false;
    }
    write_hmac_tag(form, strlen(form), id, PREFIX_LEN, mark, MARK_LEN);
    return memcmp(mark, id + PREFIX_LEN, MARK_LEN) == 0;
}

// Creates or validates the incarnation ID, and binds it to this backup and these members. Nodes
// that start from different backups would hold different states under the same log indexes. Nodes
// that start with different members could elect two leaders.
static int choose_incarnation(const struct restore *r, const struct nl_cluster_restore *restore,
                              char id[NL_INCARNATION_SIZE]) {
    const char *given = r->incarnation;
    bool bound = given != NULL &&
                 (has_incarnation_form(given, PRINTED) || has_incarnation_form(given, STORED));
    if (given == NULL) {
        nl_incarnation_create(nl_backup_text(&r->backup, "incarnation"), id);
    } else if (bound) {
        memcpy(id, given, PREFIX_LEN);
    } else {
        write_hmac_tag(given, strlen(given), "", 0, id, PREFIX_LEN);
        fprintf(stderr,
                "nodelinkd restore: note: incarnation %s does not identify a backup. This node "
                "will accept only nodes that this version restored from the same file with the "
                "same incarnation\n",
                given);
    }
    set_form(id, STORED);
    const char *binding = set_binding(id, r, restore->members, restore->n_members);
    if (!bound || strcmp(binding, given + PREFIX_LEN + MARK_LEN) == 0) {
        return 0;
    }
    char names[512];
    format_member_names(names, sizeof names, restore->members, restore->n_members);
    return fail(1,
                "%s is not the backup that incarnation %s was created from, or the first node was "
                "restored with other members than %s. Restore every node from the same file, and "
                "with the same `members` setting or with `--members-of backup`. To change the "
                "first node's members, empty its data directory and restore it again",
                r->path, given, names);
}

static int restore_data_directory(struct restore *r) {
    const struct nl_settings *s = &r->settings;
    const struct nl_backup_members was = nl_backup_voters(&r->backup);
    const char *cluster = nl_backup_text(&r->backup, "cluster");
    char chosen[NL_INCARNATION_SIZE], error[512];
    if (strcmp(cluster, s->cluster_name) != 0) {
        return fail(1, "%s is a backup of cluster \"%s\", but the configuration says \"%s\"",
                    r->path, cluster, s->cluster_name);
    }
    if (r->rejoins && check_members(r) != 0) {
        return 1;
    }
    struct nl_cluster_restore restore = nl_backup_restore_options(&r->backup);
    restore.data_dir = s->data_dir;
    restore.id = s->node_id;
    restore.members = s->members;
    restore.n_members = s->n_members;
    restore.incarnation = r->rejoins ? nl_backup_text(&r->backup, "incarnation") : chosen;
    restore.rejoins = r->rejoins;
    if (!r->rejoins &&
        (choose_members(r, &was, &restore) != 0 || choose_incarnation(r, &restore, chosen) != 0)) {
        return 1;
    }
    if (nl_cluster_restore(&restore, error, sizeof error) != NL_OK) {
        return fail(1, "%s", error);
    }
    printf("node %s has the cluster's state as of entry %" PRIu64 ", in %s\n", s->node_name,
           restore.index, s->data_dir);
    if (!r->rejoins && r->incarnation == NULL && restore.n_members > 1) {
        set_form(chosen, PRINTED);
        printf(
            "next: on each other node: nodelinkd restore %s --config %s --incarnation %s%s%s\n"
            "then: start them all\n",
            r->path, r->config != NULL ? r->config : "FILE", chosen,
            r->members != NULL ? " --members-of " : "", r->members != NULL ? r->members : "");
    } else {
        printf("next: start it\n");
    }
    return 0;
}

static bool has_flag(int argc, char **argv, const char *flag) {
    for (int i = 1; i < argc; i++) {
        if (strcspn(argv[i], "=") == strlen(flag) && strncmp(argv[i], flag, strlen(flag)) == 0) {
            return true;
        }
    }
    return false;
}

int nl_setup_restore(int argc, char **argv) {
    struct restore r = {0};
    if (nl_config_any_asks_for_help(argc, argv)) {
        return print_help();
    }
    bool only_file = argc == 2 && nl_config_file_arg(argc, argv, NL_SETTINGS_ENV_FILE) == NULL &&
                     getenv("NODELINKD_NODE_ID") == NULL && argv[1][0] != '-';
    if (only_file || has_flag(argc, argv, "--dir") || has_flag(argc, argv, "--node")) {
        return nl_setup_restore_files(argc, argv);
    }
    int rc = load_flags_and_config(&r, argc, argv);
    rc = rc == 0 ? nl_backup_read(r.path, &r.backup) : rc;
    rc = rc == 0 ? check_certificates(&r) : rc;
    rc = rc == 0 ? nl_setup_give_data_dir("restore", &r.settings) : rc;
    rc = rc == 0 ? nl_setup_become_owner("restore", r.settings.data_dir) : rc;
    rc = rc == 0 ? restore_data_directory(&r) : rc;
    nl_settings_close(&r.settings);
    nl_backup_file_close(&r.backup);
    nl_config_close(FLAGS, &r);
    return rc;
}
