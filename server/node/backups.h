// Periodic backups. A node with `backup-dir` writes one there every `backup-every`, and keeps the
// last `backup-keep`. Loop thread; file I/O runs on uv's pool.
#ifndef NODELINK_SERVER_NODE_BACKUPS_H
#define NODELINK_SERVER_NODE_BACKUPS_H

#include <stdint.h>

struct nl_server;
struct nl_backups;

struct nl_backups *nl_backups_new(struct nl_server *server);  // NULL: no memory
void nl_backups_start(struct nl_backups *backups);
void nl_backups_stop(struct nl_backups *backups);        // NULL is allowed
bool nl_backups_idle(const struct nl_backups *backups);  // no file is being written
void nl_backups_close(struct nl_backups *backups);       // NULL is allowed
// Returns why the last backup failed, or "". *ret_last_s is the time of the newest one, or 0.
const char *nl_backups_status(const struct nl_backups *backups, uint64_t *ret_last_s);
// Returns whether the node has written a backup, or found one that is not overdue, since it
// started.
bool nl_backups_have_worked(const struct nl_backups *backups);

#endif
