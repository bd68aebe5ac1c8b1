#include "agent/link/state_dir.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "agent/supervisor/disk/calls.h"
#include "agent/supervisor/disk/lock.h"
#include "common/base/buf.h"
#include "common/base/crypto.h"
#include "common/base/err.h"
#include "common/base/failpoint.h"
#include "common/base/fs.h"
#include "common/base/safe_text.h"
#include "common/base/text.h"
#include "common/config/config.h"

enum { FILE_LEN_MAX = 64 * 1024, PATH_LEN = 4096, SLOT_LEN = 4096 };

static int path_of(const struct nl_link_dir *dir, const char *name, char out[PATH_LEN]) {
    int n = snprintf(out, PATH_LEN, "%s/%s", dir->path, name);
    return n < 0 || n >= PATH_LEN ? NL_ETOOBIG : NL_OK;
}

// ---- the directory ---------------------------------------------------------

// Others could put a journal or a socket of their own there.
static int check_private(const char *path, char *error_text, size_t error_size) {
    struct stat st;
    if (stat(path, &st) != 0 || !S_ISDIR(st.st_mode)) {
        snprintf(error_text, error_size, "%s is not a directory", path);
        return NL_EINVAL;
    }
    if (st.st_uid != geteuid()) {
        snprintf(error_text, error_size, "%s belongs to another user (uid %u)", path, st.st_uid);
        return NL_EPERM;
    }
    if ((st.st_mode & 077) != 0 && chmod(path, 0700) != 0) {
        snprintf(error_text, error_size,
                 "%s is accessible to other users, and its mode can't be changed", path);
        return NL_EPERM;
    }
    return NL_OK;
}

static int take_lock(struct nl_link_dir *dir, char *error_text, size_t error_size) {
    char path[PATH_LEN];
    pid_t holder = 0;
    int rv = path_of(dir, "link.pid", path);
    if (rv == NL_OK) {
        rv = nl_lock_take(path, &dir->lock_fd, &holder);
    }
    dir->pid_unsaved = rv == NL_OK && nl_lock_write_pid(path) != 0;
    if (dir->pid_unsaved && !nl_disk_is_fault(errno)) {
        rv = nl_err_from_errno(errno);
    }
    if (rv == NL_EBUSY) {
        snprintf(error_text, error_size, "another agent (pid %ld) runs on %s", (long)holder,
                 dir->path);
    } else if (rv != NL_OK) {
        snprintf(error_text, error_size, "%s/link.pid: %s", dir->path, nl_strerror(rv));
    }
    return rv;
}

pid_t nl_link_dir_holder(const char *path) {
    char lock[PATH_LEN];
    pid_t holder = 0;
    int fd = -1;
    int n = snprintf(lock, sizeof lock, "%s/link.pid", path);
    if (n < 0 || n >= PATH_LEN || access(lock, F_OK) != 0) {
        return 0;
    }
    int rv = nl_lock_take(lock, &fd, &holder);
    if (rv == NL_OK) {
        close(fd);
    }
    return rv == NL_EBUSY ? holder : 0;
}

bool nl_link_dir_is_gone(const char *path) {
    char lock[PATH_LEN];
    snprintf(lock, sizeof lock, "%s/link.pid", path);
    return access(lock, F_OK) != 0 && errno == ENOENT;
}

int nl_link_dir_open(const char *path, struct nl_link_dir *ret, char *error_text,
                     size_t error_size) {
    struct nl_link_dir dir = {.lock_fd = -1};
    int rv = nl_fs_mkdirs(path, 0700);
    if (rv != NL_OK) {
        nl_text_format(error_text, error_size, "%s can't be created: %s", nl_safe_dir(path).s,
                       nl_strerror(rv));
        return rv;
    }
    rv = check_private(path, error_text, error_size);
    if (rv != NL_OK) {
        return rv;
    }
    dir.path = strdup(path);
    rv = dir.path == NULL ? NL_ENOMEM : take_lock(&dir, error_text, error_size);
    if (rv != NL_OK) {
        nl_link_dir_close(&dir);
        return rv;
    }
    *ret = dir;
    return NL_OK;
}

void nl_link_dir_close(struct nl_link_dir *dir) {
    if (dir->lock_fd >= 0) {
        close(dir->lock_fd);
    }
    free(dir->path);
    *dir = (struct nl_link_dir){.lock_fd = -1};
}

// ---- epoch -----------------------------------------------------------------

// Two slots, written in turns and in place: a crash damages only the one that was being written,
// and a disk that is full has room for it. Each: the number, a newline, its SHA-256, a newline,
// zeros. An earlier version wrote the number only, and reads no more than that.

static void fill_slot(char slot[SLOT_LEN], uint64_t epoch) {
    uint8_t digest[NL_SHA256_LEN];
    memset(slot, 0, SLOT_LEN);
    int len = snprintf(slot, SLOT_LEN, "%" PRIu64 "\n", epoch);
    nl_sha256_of(slot, (size_t)len, digest);
    nl_hex_encode(digest, sizeof digest, slot + len);
    slot[(size_t)len + 2 * sizeof digest] = '\n';
}

static bool read_slot(const char *slot, uint64_t *ret) {
    char whole[SLOT_LEN];
    uint64_t epoch = strtoull(slot, NULL, 10);
    fill_slot(whole, epoch);
    if (memcmp(slot, whole, SLOT_LEN) != 0) {
        return false;
    }
    *ret = epoch;
    return true;
}

static int read_slots(struct nl_link_dir *dir, const char *text, size_t len, uint64_t *ret) {
    dir->epoch_slot = 0;
    for (unsigned i = 0; i < 2; i++) {
        uint64_t epoch = 0;
        bool good = len >= (i + 1) * SLOT_LEN && read_slot(text + i * SLOT_LEN, &epoch);
        if (good && (dir->epoch_slot == 0 || epoch > *ret)) {
            *ret = epoch;
            dir->epoch_slot = 2 - i;  // the other one is next
        }
    }
    return dir->epoch_slot == 0 ? NL_ECORRUPT : NL_OK;
}

int nl_link_dir_load_epoch(struct nl_link_dir *dir, uint64_t *ret) {
    char path[PATH_LEN];
    char *text = NULL;
    size_t len = 0;
    int rv = path_of(dir, "epoch", path);
    if (rv == NL_OK) {
        rv = nl_fs_read(path, FILE_LEN_MAX, &text, &len);
    }
    if (rv == NL_ENOTFOUND) {
        *ret = 0;
        return NL_OK;
    }
    if (rv != NL_OK) {
        return rv;
    }
    if (len >= SLOT_LEN) {
        rv = read_slots(dir, text, len, ret);
    } else {
        text[strcspn(text, "\n")] = '\0';
        rv = nl_parse_u64(text, ret) == NL_OK ? NL_OK : NL_ECORRUPT;
    }
    free(text);
    return rv;
}

static int write_in_place(const char *path, unsigned slot, uint64_t epoch) {
    char data[SLOT_LEN];
    fill_slot(data, epoch);
    off_t offset = (off_t)(slot - 1) * SLOT_LEN;
    return nl_disk_overwrite(path, O_DSYNC, data, SLOT_LEN, offset) == 0 ? NL_OK : NL_EIO;
}

static int write_anew(const char *path, uint64_t epoch) {
    char data[2 * SLOT_LEN];
    fill_slot(data, epoch);
    fill_slot(data + SLOT_LEN, epoch);
    return nl_fs_write_atomic(path, data, sizeof data, 0600);
}

int nl_link_dir_save_epoch(struct nl_link_dir *dir, uint64_t epoch) {
    char path[PATH_LEN];
    int rv = path_of(dir, "epoch", path);
    if (rv != NL_OK) {
        return rv;
    }
    dir->unsaved_epoch = 0;
    if (NL_FAILPOINT("link.epoch")) {
        return NL_EIO;
    }
    if (nl_link_dir_is_gone(dir->path) && access(path, F_OK) != 0) {
        dir->unsaved_epoch = epoch;  // for when it returns
        return NL_ENOTFOUND;
    }
    if (dir->epoch_slot != 0 && write_in_place(path, dir->epoch_slot, epoch) == NL_OK) {
        dir->epoch_slot = 3 - dir->epoch_slot;
        return NL_OK;
    }
    rv = write_anew(path, epoch);
    if (rv == NL_OK) {
        dir->epoch_slot = 1;
    } else {
        dir->unsaved_epoch = epoch;
    }
    return rv;
}

// ---- newest task -----------------------------------------------------------

void nl_link_dir_load_newest(const struct nl_link_dir *dir, struct nl_link_newest *ret) {
    char path[PATH_LEN], *text = NULL, end = 0;
    size_t len = 0;
    if (path_of(dir, "newest-task", path) != NL_OK ||
        nl_fs_read(path, FILE_LEN_MAX, &text, &len) != NL_OK ||
        sscanf(text, "%" SCNu64 " %" SCNu64 " %128s%c", &ret->epoch, &ret->submitted_ms, ret->id,
               &end) != 4 ||
        end != '\n' || !nl_text_id_ok(ret->id)) {
        *ret = (struct nl_link_newest){0};
    }
    free(text);
}

// In place and within one sector, so that it is never torn and needs no space on a full disk.
void nl_link_dir_save_newest(const struct nl_link_dir *dir, const struct nl_link_newest *newest) {
    char path[PATH_LEN], text[256] = "";
    snprintf(text, sizeof text, "%" PRIu64 " %" PRIu64 " %s\n", newest->epoch, newest->submitted_ms,
             newest->id);
    if (path_of(dir, "newest-task", path) == NL_OK) {
        (void)nl_disk_overwrite(path, O_CREAT, text, sizeof text, 0);
    }
}

// ---- cache -----------------------------------------------------------------

static void take_line(struct nl_link_cache *cache, const char *line) {
    if (strncmp(line, "server ", 7) == 0 && cache->count < NL_LINK_SERVERS_MAX) {
        char *copy = strdup(line + 7);
        if (copy != NULL) {
            cache->servers[cache->count++] = copy;
        }
    } else if (strncmp(line, "good ", 5) == 0 && cache->last_good == NULL) {
        cache->last_good = strdup(line + 5);
    }
}

void nl_link_dir_load_cache(const struct nl_link_dir *dir, struct nl_link_cache *ret) {
    memset(ret, 0, sizeof *ret);
    char path[PATH_LEN];
    char *text = NULL;
    size_t len = 0;
    if (path_of(dir, "servers.cache", path) != NL_OK ||
        nl_fs_read(path, FILE_LEN_MAX, &text, &len) != NL_OK) {
        return;
    }
    char *rest = text, *line;
    while ((line = strsep(&rest, "\n")) != NULL) {
        take_line(ret, line);
    }
    free(text);
}

void nl_link_cache_close(struct nl_link_cache *cache) {
    for (size_t i = 0; i < cache->count; i++) {
        free(cache->servers[i]);
    }
    free(cache->last_good);
    memset(cache, 0, sizeof *cache);
}

int nl_link_dir_save_cache(struct nl_link_dir *dir, const struct nl_link_servers *servers) {
    struct nl_buf text;
    nl_buf_init(&text, FILE_LEN_MAX);
    int rv = NL_OK;
    for (size_t i = 0; rv == NL_OK && i < servers->count; i++) {
        if (servers->items[i].learned) {
            rv = nl_buf_printf(&text, "server %s\n", servers->items[i].address);
        }
    }
    // One that was replaced meanwhile is no good any more.
    if (rv == NL_OK && servers->last_good != NULL &&
        nl_link_servers_has(servers, servers->last_good)) {
        rv = nl_buf_printf(&text, "good %s\n", servers->last_good);
    }
    char path[PATH_LEN];
    if (rv == NL_OK) {
        rv = path_of(dir, "servers.cache", path);
    }
    if (rv == NL_OK) {
        rv = nl_fs_write_atomic(path, text.data, text.len, 0600);
    }
    nl_buf_close(&text);
    dir->cache_unsaved = rv != NL_OK;
    return rv;
}

// ---- the supervisor's log --------------------------------------------------

void nl_link_rotate_log(const char *path) {
    enum { LOG_BYTES_MAX = 8 * 1024 * 1024 };
    struct stat st;
    char old[PATH_LEN];
    int n = snprintf(old, sizeof old, "%s.1", path);
    if (stat(path, &st) == 0 && st.st_size > LOG_BYTES_MAX && n > 0 && n < PATH_LEN) {
        nl_disk_rename(path, old, 0);
    }
}

// ---- after a disk fault ----------------------------------------------------

void nl_link_dir_catch_up(struct nl_link_dir *dir, const struct nl_link_servers *servers) {
    char path[PATH_LEN];
    if (dir->pid_unsaved && path_of(dir, "link.pid", path) == NL_OK) {
        dir->pid_unsaved = nl_lock_write_pid(path) != 0;
    }
    if (dir->unsaved_epoch != 0) {
        (void)nl_link_dir_save_epoch(dir, dir->unsaved_epoch);
    }
    if (dir->cache_unsaved) {
        (void)nl_link_dir_save_cache(dir, servers);
    }
}
