// A backup is an ordinary Raft snapshot that contains everything acknowledged before the request.
// If necessary, a snapshot is taken early.
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>
#include <utlist.h>

#include "cluster/internal.h"
#include "common/base/err.h"

enum { READ_MS = 10000 };

struct nl_backup_waiter {
    struct nl_cluster *cluster;
    uint64_t index;  // the snapshot must include this index
    bool started;    // the snapshot was requested
    nl_backup_cb done;
    void *user;
    struct nl_backup_waiter *prev, *next;
};

// Opens the newest of the two snapshots that libraft keeps. For the file names, see
// UV__SNAPSHOT_TEMPLATE in libraft's uv.h.
static int open_newest_snapshot(const char *path, struct nl_cluster_backup *ret) {
    char best[NAME_MAX + 1] = "";
    DIR *dir = opendir(path);
    for (struct dirent *e; dir != NULL && (e = readdir(dir)) != NULL;) {
        unsigned long long term, index, stamp;
        int end = 0;
        if (sscanf(e->d_name, "snapshot-%llu-%llu-%llu%n", &term, &index, &stamp, &end) == 3 &&
            e->d_name[end] == '\0' && index >= ret->index) {
            ret->index = index;
            ret->term = term;
            snprintf(best, sizeof best, "%s", e->d_name);
        }
    }
    int fd = best[0] != '\0' ? openat(dirfd(dir), best, O_RDONLY | O_CLOEXEC) : -1;
    if (dir != NULL) {
        closedir(dir);
    }
    return fd;
}

static void deliver_backup(struct nl_backup_waiter *w) {
    struct nl_cluster *cluster = w->cluster;
    struct nl_cluster_backup backup = {.index = w->index,
                                       .current_term = cluster->info.term,
                                       .incarnation = cluster->dir.incarnation};
    DL_DELETE(cluster->backups, w);
    backup.fd = open_newest_snapshot(cluster->dir.raft_path, &backup);
    w->done(w->user, backup.fd >= 0 ? NL_OK : NL_EIO, &backup);
    free(w);
}

// Requests a snapshot, but only if it fits on the disk. A snapshot that does not fit would be
// retried until the watchdog stops the node.
static void request_snapshot(struct nl_backup_waiter *w) {
    struct nl_cluster *cluster = w->cluster;
    if (cluster->disk_free_bytes < nl_raft_snapshot_space(cluster->raft)) {
        DL_DELETE(cluster->backups, w);
        w->done(w->user, NL_EFULL, NULL);
        free(w);
        return;
    }
    w->started = true;
    nl_raft_want_snapshot(cluster->raft, w->index);
}

void nl_backup_tick(struct nl_cluster *cluster) {
    struct nl_backup_waiter *w, *next;
    uint64_t stored = cluster->backups != NULL ? nl_raft_snapshot_index(cluster->raft) : 0;
    DL_FOREACH_SAFE (cluster->backups, w, next) {
        if (stored >= w->index) {
            deliver_backup(w);
        } else if (!w->started && cluster->statfs_at_ms != 0 && !cluster->statfs_under_way) {
            request_snapshot(w);
        }
    }
}

void nl_backup_close(struct nl_cluster *cluster) {
    struct nl_backup_waiter *w, *next;
    DL_FOREACH_SAFE (cluster->backups, w, next) {
        DL_DELETE(cluster->backups, w);
        w->done(w->user, NL_ECANCELED, NULL);
        free(w);
    }
}

static void on_read_index(void *user, int result, uint64_t index, uint64_t term) {
    struct nl_backup_waiter *w = user;
    (void)term;
    if (result != NL_OK || w->cluster->closing) {
        // Here NL_EFULL means a full queue, not a full disk.
        result = result == NL_EFULL ? NL_EAGAIN : result;
        w->done(w->user, result != NL_OK ? result : NL_ECANCELED, NULL);
        free(w);
        return;
    }
    w->index = index;
    DL_APPEND(w->cluster->backups, w);
    w->cluster->statfs_at_ms = 0;  // measure the free space now
}

int nl_cluster_backup(struct nl_cluster *cluster, nl_backup_cb done, void *user) {
    struct nl_backup_waiter *w = calloc(1, sizeof *w);
    if (w == NULL) {
        return NL_ENOMEM;
    }
    *w = (struct nl_backup_waiter){.cluster = cluster, .done = done, .user = user};
    int rv = nl_cluster_read(cluster, READ_MS, on_read_index, w);
    if (rv != NL_OK) {
        free(w);
    }
    return rv;
}

const char *nl_cluster_backup_error(int result) {
    return result == NL_EFULL ? "the disk of its data directory has no room for a snapshot"
                              : nl_strerror(result);
}
