// Reads a backup file. For its format, see server/node/backup_file.h.
#ifndef NODELINK_SERVER_SETUP_BACKUP_H
#define NODELINK_SERVER_SETUP_BACKUP_H

#include <jansson.h>
#include <stddef.h>
#include <stdint.h>

#include "cluster/storage/restore.h"

struct nl_backup {
    const char *path;  // for messages
    char *file;        // the whole file; owned after nl_backup_read, else borrowed
    size_t len;
    bool owns_file;
    json_t *head;
    const uint8_t *data;  // the snapshot
    size_t data_len;
};

// These verify the checksum, print errors and return an exit code. Close *ret in every case.
int nl_backup_read(const char *path, struct nl_backup *ret);
int nl_backup_parse(const char *command, const char *path, char *file, size_t len,
                    struct nl_backup *ret);
void nl_backup_file_close(struct nl_backup *backup);

// Returns a field of the header, or "" if the backup does not have it.
const char *nl_backup_text(const struct nl_backup *backup, const char *field);

struct nl_backup_members {
    struct nl_cluster_member members[NL_CLUSTER_MEMBERS_MAX];
    const char *http_urls[NL_CLUSTER_MEMBERS_MAX];  // "": none, or not known
    size_t n;
};
// Returns the voters at the time of the backup. Empty for older backups, which have no addresses.
struct nl_backup_members nl_backup_voters(const struct nl_backup *backup);

// Returns the CA that issued the nodes' certificates at the time of the backup (PEM, owned), or
// NULL if the backup does not record it. During a rotation, this is the new CA.
char *nl_backup_ca(const struct nl_backup *backup);
// Returns whether the nodes also trusted a CA that is unrelated to their own and not in `known`.
bool nl_backup_has_other_ca(const struct nl_backup *backup, const char *known);

// Loads the state. Prints errors and returns an exit code.
int nl_backup_state(const struct nl_backup *backup, struct nl_state **ret);
// Returns the options for nl_cluster_restore that depend only on the backup.
struct nl_cluster_restore nl_backup_restore_options(const struct nl_backup *backup);

#endif
