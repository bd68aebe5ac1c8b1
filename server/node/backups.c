#include "server/node/backups.h"

#include <dirent.h>
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

#include "common/base/clock.h"
#include "common/base/err.h"
#include "common/base/log.h"
#include "common/base/safe_text.h"
#include "server/node/backup_file.h"

enum {
    LOOK_MS = 10000,
    LOOK_MS_MIN = 100,
    // Delay before retrying a failed backup. Each retry costs a snapshot and a log line.
    AGAIN_MS = 10 * 60 * 1000,
    LEFT_OVER_S = 24 * 3600,
    HEAD_MAX = 128 * 1024,
    CLOCKS_DIFFER_S = 60,
};

// States: idle -> scanning the directory -> waiting for a snapshot -> writing -> idle
struct nl_backups {
    struct nl_server *server;
    uv_timer_t timer;
    uv_work_t work;
    bool busy, stopped, warned;
    bool worked;        // since startup, a backup was written or a recent one was found
    time_t last;        // copy of `newest` for the loop thread
    char failure[128];  // why the last backup failed, or ""
    // The following settings are copied for the current backup, because a reload may change them.
    char *dir;  // owned
    char prefix[160], path[4400], head[HEAD_MAX];
    size_t head_len;
    uint64_t keep;
    time_t now;         // by the cluster's clock, if it is known
    time_t newest;      // time of the newest backup; 0 if there is none
    char ahead[256];    // a backup with a future time; or ""
    uint64_t again_ms;  // earliest retry after a failure
    int fd, error;
};

// ---- names -----------------------------------------------------------------

// Returns whether `name` is one of this node's backup files: a complete one if `whole`, otherwise a
// partial one. Such names sort by time.
static bool is_backup_name(const struct nl_backups *b, const char *name, bool whole) {
    size_t len = strlen(b->prefix);
    struct tm tm = {0};
    if (strncmp(name, b->prefix, len) != 0) {
        return false;
    }
    const char *end = strptime(name + len, "%Y%m%dT%H%M%SZ", &tm);
    return end != NULL && (whole ? strcmp(end, ".backup") : strncmp(end, ".backup.", 8)) == 0;
}

static time_t parse_backup_time(const struct nl_backups *b, const char *name) {
    struct tm tm = {0};
    strptime(name + strlen(b->prefix), "%Y%m%dT%H%M%SZ", &tm);
    return timegm(&tm);
}

// A backup with a future time was made while a clock was wrong. It counts neither for the next due
// time nor for retention.
static bool is_from_future(const struct nl_backups *b, const char *name) {
    return parse_backup_time(b, name) > b->now + CLOCKS_DIFFER_S;
}

// ---- in the pool -----------------------------------------------------------

static void find_newest_backup(uv_work_t *work) {
    struct nl_backups *b = work->data;
    DIR *dir = opendir(b->dir);
    b->newest = 0;
    b->ahead[0] = '\0';
    b->error = dir == NULL ? errno : 0;
    for (struct dirent *e; dir != NULL && (e = readdir(dir)) != NULL;) {
        if (is_backup_name(b, e->d_name, true) && is_from_future(b, e->d_name)) {
            snprintf(b->ahead, sizeof b->ahead, "%s", e->d_name);
        } else if (is_backup_name(b, e->d_name, true)) {
            time_t at = parse_backup_time(b, e->d_name);
            b->newest = at > b->newest ? at : b->newest;
        }
    }
    if (dir != NULL) {
        closedir(dir);
    }
}

// Returns whether `name` is an old partial file, left behind when the node was killed during a
// backup.
static bool is_stale_partial_file(const struct nl_backups *b, const char *name) {
    return is_backup_name(b, name, false) && b->now > parse_backup_time(b, name) + LEFT_OVER_S;
}

// Deletes the oldest backups beyond `keep`, and leftover partial files.
static void delete_old_backups(const struct nl_backups *b) {
    struct dirent **names = NULL;
    int n = scandir(b->dir, &names, NULL, alphasort);
    uint64_t ours = 0;
    for (int i = n - 1; i >= 0; i--) {
        char path[4400];
        const char *name = names[i]->d_name;
        if ((is_backup_name(b, name, true) && !is_from_future(b, name) && ++ours > b->keep) ||
            is_stale_partial_file(b, name)) {
            snprintf(path, sizeof path, "%s/%s", b->dir, name);
            unlink(path);
        }
        free(names[i]);
    }
    free(names);
}

static void write_backup_file(uv_work_t *work) {
    struct nl_backups *b = work->data;
    b->error = nl_backup_write(b->path, b->head, b->head_len, b->fd);
    if (b->error == 0) {
        delete_old_backups(b);
    }
}

// ---- on the loop -----------------------------------------------------------

// Logs the failure and delays the retry, so that it does not repeat at every check.
static void record_backup_failure(struct nl_backups *b, const char *what, const char *where,
                                  const char *why) {
    uint64_t every = b->server->settings->backup_every_ms;
    b->again_ms = nl_clock_mono_ms() + (every < AGAIN_MS ? every : AGAIN_MS);
    snprintf(b->failure, sizeof b->failure, "%s", why);
    nl_log(NL_LOG_ERROR, "backup", what, "path", where, "why", why, NULL);
}

static void on_backup_written(uv_work_t *work, int status) {
    struct nl_backups *b = work->data;
    (void)status;
    close(b->fd);
    b->busy = false;
    if (b->error == 0) {
        b->last = b->now;
        b->worked = true;
        b->failure[0] = '\0';
        nl_log(NL_LOG_INFO, "backup", "written", "file", b->path, NULL);
    } else {
        record_backup_failure(b, "backup not written; will retry", b->path, strerror(b->error));
    }
}

static void on_snapshot(void *user, int result, const struct nl_cluster_backup *from) {
    struct nl_backups *b = user;
    char stamp[32];
    struct tm tm;
    if (result != NL_OK) {
        b->busy = false;
        record_backup_failure(b, "backup not created; will retry", nl_safe_dir(b->dir).s,
                              nl_cluster_backup_error(result));
        return;
    }
    strftime(stamp, sizeof stamp, "%Y%m%dT%H%M%SZ", gmtime_r(&b->now, &tm));
    snprintf(b->path, sizeof b->path, "%s/%s%s.backup", b->dir, b->prefix, stamp);
    b->fd = from->fd;
    b->head_len = nl_backup_head(b->server, from, b->head, sizeof b->head);
    if (b->head_len == 0 ||
        uv_queue_work(b->server->loop, &b->work, write_backup_file, on_backup_written) != 0) {
        close(b->fd);
        b->busy = false;
        record_backup_failure(b, "backup not written; will retry", b->path, nl_strerror(NL_ENOMEM));
    }
}

static void warn_of_future_backup(struct nl_backups *b) {
    if (b->ahead[0] != '\0' && !b->warned) {
        nl_log(
            NL_LOG_WARN, "backup",
            "a backup is named with a future time, so a clock was wrong; it is ignored. Remove it",
            "path", b->dir, "file", b->ahead, NULL);
    }
    b->warned = b->ahead[0] != '\0';
}

static void start_backup_if_due(uv_work_t *work, int status) {
    struct nl_backups *b = work->data;
    const struct nl_server *server = b->server;
    time_t every = (time_t)(server->settings->backup_every_ms / 1000);
    (void)status;
    if (b->error != 0) {
        record_backup_failure(b, "backup-dir can't be read", nl_safe_dir(b->dir).s,
                              strerror(b->error));
    }
    warn_of_future_backup(b);
    bool due =
        b->error == 0 && b->now >= b->newest + every && !b->stopped && server->cluster != NULL;
    if (b->error == 0) {
        b->last = b->newest;
    }
    if (b->error == 0 && !due) {
        b->worked = b->worked || b->now < b->newest + every;
        b->failure[0] = '\0';
    }
    int rv = due ? nl_cluster_backup(server->cluster, on_snapshot, b) : NL_OK;
    b->busy = due && rv == NL_OK;
    if (rv != NL_OK) {
        snprintf(b->failure, sizeof b->failure, "%s", nl_strerror(rv));
    }
}

static time_t current_time_s(const struct nl_server *server) {
    uint64_t ms = server->cluster != NULL ? nl_cluster_wall_ms(server->cluster) : 0;
    return ms != 0 ? (time_t)(ms / 1000) : time(NULL);
}

static void on_timer(uv_timer_t *timer) {
    struct nl_backups *b = timer->data;
    const struct nl_settings *s = b->server->settings;
    if (b->busy || s->backup_dir == NULL || b->server->draining ||
        nl_clock_mono_ms() < b->again_ms) {
        return;
    }
    free(b->dir);
    b->dir = strdup(s->backup_dir);
    b->keep = s->backup_keep;
    b->now = current_time_s(b->server);
    snprintf(b->prefix, sizeof b->prefix, "nodelink-%s-", s->cluster_name);
    b->busy = b->dir != NULL && uv_queue_work(b->server->loop, &b->work, find_newest_backup,
                                              start_backup_if_due) == 0;
}

// ---- setup and cleanup -----------------------------------------------------

struct nl_backups *nl_backups_new(struct nl_server *server) {
    struct nl_backups *b = calloc(1, sizeof *b);
    if (b != NULL) {
        b->server = server;
        uv_timer_init(server->loop, &b->timer);
        b->timer.data = b->work.data = b;
    }
    return b;
}

void nl_backups_start(struct nl_backups *b) {
    uint64_t every = b->server->settings->backup_every_ms / 4;
    every = every > LOOK_MS ? LOOK_MS : every < LOOK_MS_MIN ? LOOK_MS_MIN : every;
    uv_timer_start(&b->timer, on_timer, every, every);
}

void nl_backups_stop(struct nl_backups *b) {
    if (b != NULL) {
        b->stopped = true;
        uv_timer_stop(&b->timer);
    }
}

const char *nl_backups_status(const struct nl_backups *b, uint64_t *ret_last_s) {
    bool on = b != NULL && b->server->settings->backup_dir != NULL;
    *ret_last_s = on ? (uint64_t)b->last : 0;
    return on ? b->failure : "";
}

bool nl_backups_have_worked(const struct nl_backups *b) {
    return b != NULL && b->worked;
}

bool nl_backups_idle(const struct nl_backups *b) {
    return !b->busy;
}

static void on_timer_closed(uv_handle_t *handle) {
    struct nl_backups *b = handle->data;
    free(b->dir);
    free(b);
}

void nl_backups_close(struct nl_backups *b) {
    if (b != NULL) {
        uv_close((uv_handle_t *)&b->timer, on_timer_closed);
    }
}
