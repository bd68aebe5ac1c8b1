// `nodelinkd restore`: creates a node's data directory from a backup. For the file format, see
// server/node/backup_file.h.
#include <errno.h>
#include <inttypes.h>
#include <jansson.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "cluster/cluster.h"
#include "common/base/crypto.h"
#include "common/base/err.h"
#include "common/base/fs.h"
#include "common/base/text.h"
#include "common/config/command.h"
#include "common/proto/names.h"
#include "server/base/settings.h"
#include "server/setup/held.h"
#include "server/setup/owner.h"
#include "server/setup/report.h"
#include "server/setup/setup.h"

#define MAGIC "nodelink-backup 1\n"
#define BYTES_MAX ((size_t)64 << 30)
enum { MEMBERS_MAX = 16 };  // the most members that a cluster can start with

#define fail(...) nl_setup_fail("restore", __VA_ARGS__)

struct restore {
    const char *path, *config;  // config: the configuration file, or NULL
    char *incarnation;
    // Where the member list comes from: "settings" or "backup". NULL if --members-of was not given.
    char *members;
    bool rejoins;
    char *file;  // owned; the whole file
    size_t len;
    json_t *head;
    const uint8_t *data;
    size_t data_len;
    struct nl_settings settings;
};

static int print_help(void) {
    printf(
        "usage: nodelinkd restore FILE --config CONF [flags]\n\n"
        "Restore a node's data from FILE, which was created by `nodelink backup`. The "
        "configuration\n"
        "file selects the node and its data directory. A directory that holds data is never "
        "changed.\n\n"
        "To restore the whole cluster, stop all nodes. Restore the first node, then restore each "
        "other\n"
        "node with the --incarnation that the first one printed. Changes made after the backup "
        "are\n"
        "lost, and old data directories can no longer be used.\n\n"
        "With --rejoin, only this node is restored and the cluster keeps running. The backup must "
        "have\n"
        "been made after this node went down. `nodelinkd rejoin` does the same without a "
        "backup.\n\n"
        "Flags:\n"
        "      --incarnation ID   The value that the restore of the first node printed.\n"
        "      --members-of backup|settings\n"
        "                         Which member list to use if the backup and the configuration "
        "differ.\n"
        "      --rejoin           Return this node to the running cluster.\n\n"
        "Example:\n"
        "  nodelinkd restore nightly.backup --config /etc/nodelink/nodelinkd.conf\n");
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

// ---- the file --------------------------------------------------------------

static json_int_t header_number(const struct restore *r, const char *name) {
    return json_integer_value(json_object_get(r->head, name));
}

static const char *header_string(const struct restore *r, const char *name) {
    const char *value = json_string_value(json_object_get(r->head, name));
    return value != NULL ? value : "";
}

static int read_backup_file(struct restore *r) {
    int rv = nl_fs_read(r->path, BYTES_MAX, &r->file, &r->len);
    if (rv != NL_OK) {
        return fail(1, "%s: %s", r->path,
                    rv == NL_ENOTFOUND ? "there is no such file"
                    : rv == NL_EIO     ? strerror(errno)
                                       : nl_strerror(rv));
    }
    const size_t magic = strlen(MAGIC);
    char *line_end = r->len > magic ? memchr(r->file + magic, '\n', r->len - magic) : NULL;
    if (line_end == NULL || memcmp(r->file, MAGIC, magic) != 0) {
        return fail(1, "%s was not created by `nodelink backup`, or was created by a later version",
                    r->path);
    }
    r->head = json_loadb(r->file + magic, (size_t)(line_end - r->file) - magic, 0, NULL);
    r->data = (const uint8_t *)line_end + 1;
    r->data_len = (size_t)header_number(r, "bytes");
    size_t before = (size_t)(line_end + 1 - r->file);
    uint8_t digest[NL_SHA256_LEN];
    bool whole = r->head != NULL && r->len >= before + sizeof digest &&
                 r->data_len == r->len - before - sizeof digest;
    if (whole) {
        nl_sha256_of(r->file, r->len - sizeof digest, digest);
        whole = memcmp(digest, r->file + r->len - sizeof digest, sizeof digest) == 0;
    }
    return whole ? 0 : fail(1, "%s is damaged or truncated: its SHA-256 does not match", r->path);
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
    const json_t *members = json_object_get(r->head, "members");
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

struct list {
    struct nl_cluster_member members[MEMBERS_MAX];
    size_t n;
};

// Returns the voters at the time of the backup. Empty for older backups, which have no addresses.
static struct list backup_voters(const struct restore *r) {
    const json_t *members = json_object_get(r->head, "members");
    struct list ret = {.n = 0};
    for (size_t i = 0; i < json_array_size(members) && ret.n < MEMBERS_MAX; i++) {
        struct nl_cluster_member *m = &ret.members[ret.n];
        const char *role = "";
        json_int_t id = 0;
        int rv = json_unpack(json_array_get(members, i), "{s:I, s:s, s:s, s:s, s:s}", "id", &id,
                             "name", &m->name, "raft_address", &m->raft_address, "grpc_address",
                             &m->grpc_address, "role", &role);
        m->id = (uint64_t)id;
        ret.n += rv == 0 && strcmp(role, NL_MEMBER_ROLE_VOTER) == 0;
    }
    return ret;
}

// Finds the member with the same name and addresses. Ids are ignored, because a node that lost its
// disk has a new id.
static const struct nl_cluster_member *find_matching_member(const struct list *list,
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
static int choose_members(struct restore *r, const struct list *was,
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
// differ so that a node restored by an earlier release cannot join nodes restored by this one.
// Earlier releases restore a backup to a different state, and store the ID exactly as it is given.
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
// effect. A backup ends with its SHA-256, which read_backup_file has verified.
static const char *set_binding(char id[NL_INCARNATION_SIZE], const struct restore *r,
                               const struct nl_cluster_member *members, size_t n_members) {
    uint8_t key[NL_SHA256_LEN], digest[NL_SHA256_LEN];
    memcpy(key, r->file + r->len - sizeof key, sizeof key);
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
        nl_random_id(id);
    } else if (bound) {
        memcpy(id, given, PREFIX_LEN);
    } else {
        write_hmac_tag(given, strlen(given), "", 0, id, PREFIX_LEN);
        fprintf(stderr,
                "nodelinkd restore: warning: incarnation %s does not identify a backup. This node "
                "will accept only nodes that this version restored from the same file with the "
                "same incarnation\n",
                given);
    }
    set_form(id, STORED);
    const char *binding = set_binding(id, r, restore->members, restore->n_members);
    if (!bound || strcmp(binding, given + PREFIX_LEN + MARK_LEN) == 0) {
        return 0;
    }
    // Release a35e927 bound its incarnation IDs only to the backup.
    if (strcmp(set_binding(id, r, NULL, 0), given + PREFIX_LEN + MARK_LEN) == 0) {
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
    const struct list was = backup_voters(r);
    char chosen[NL_INCARNATION_SIZE], error[512];
    const char *incarnation = r->rejoins ? header_string(r, "incarnation") : chosen;
    if (strcmp(header_string(r, "cluster"), s->cluster_name) != 0) {
        return fail(1, "%s is a backup of cluster \"%s\", but the configuration says \"%s\"",
                    r->path, header_string(r, "cluster"), s->cluster_name);
    }
    if (r->rejoins && check_members(r) != 0) {
        return 1;
    }
    struct nl_cluster_restore restore = {
        .data_dir = s->data_dir,
        .cluster_name = s->cluster_name,
        .id = s->node_id,
        .members = s->members,
        .n_members = s->n_members,
        .data = r->data,
        .len = r->data_len,
        .index = (uint64_t)header_number(r, "index"),
        .term = (uint64_t)header_number(r, "term"),
        .current_term = (uint64_t)header_number(r, "current_term"),
        .incarnation = incarnation,
        .rejoins = r->rejoins,
        .on_restored = nl_setup_report_hold,
    };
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

int nl_setup_restore(int argc, char **argv) {
    struct restore r = {0};
    if (nl_config_any_asks_for_help(argc, argv)) {
        return print_help();
    }
    int rc = load_flags_and_config(&r, argc, argv);
    rc = rc == 0 ? read_backup_file(&r) : rc;
    rc = rc == 0 ? nl_setup_give_data_dir("restore", &r.settings) : rc;
    rc = rc == 0 ? nl_setup_become_owner("restore", r.settings.data_dir) : rc;
    rc = rc == 0 ? restore_data_directory(&r) : rc;
    nl_settings_close(&r.settings);
    json_decref(r.head);
    free(r.file);
    nl_config_close(FLAGS, &r);
    return rc;
}
