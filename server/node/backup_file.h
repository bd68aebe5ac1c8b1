// The format of a backup file:
//
//     nodelink-backup 1\n
//     {"cluster": ..., "index": ..., "bytes": N, ...}\n
//     N bytes: a snapshot of the state, an LZ4 frame
//     32 bytes: SHA-256 of everything before
#ifndef NODELINK_SERVER_NODE_BACKUP_FILE_H
#define NODELINK_SERVER_NODE_BACKUP_FILE_H

#include <stddef.h>

#include "server/base/parts.h"

// Writes the two header lines and returns their length. 0: no memory, `out` is too small, or the
// snapshot cannot be examined.
size_t nl_backup_head(const struct nl_server *server, const struct nl_cluster_backup *from,
                      char *out, size_t size);
// Writes a backup from the snapshot `fd`, starting at its beginning. The file gets its name only
// once it is complete and synced. Returns 0 or an errno. Blocking, any thread.
int nl_backup_write(const char *path, const char *head, size_t head_len, int fd);

#endif
