#include "common/tree/part.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

#include "common/base/err.h"
#include "common/base/pidfd.h"

enum {
    LEFT_OVER_S = 24 * 3600,
    TRIES = 250,
    TRY_NS = 20 * 1000 * 1000,
    NAME_AT = NL_TREE_PLACE_TEXT_MAX + NL_SHA256_LEN,
    INODE_AT = NAME_AT + NL_TREE_NAME_MAX + 1,
    SAID_LEN = INODE_AT + sizeof(uint64_t),
};

bool nl_tree_part_is_ours(const struct stat *st) {
    return S_ISREG(st->st_mode) && st->st_uid == geteuid() && (st->st_mode & 022) == 0 &&
           st->st_nlink == 1;
}

// ---- locking ---------------------------------------------------------------

static pid_t get_lock_holder(int fd) {
    struct flock held = {.l_type = F_WRLCK, .l_whence = SEEK_SET};
    bool known = fcntl(fd, F_GETLK, &held) == 0 && held.l_type != F_UNLCK;
    return known ? held.l_pid : 0;
}

// Sends SIGUSR1 to the process that holds the lock. The holder is checked again after its pidfd is
// opened, because the process id could have been reused.
static void ask_lock_holder_to_exit(int fd) {
    pid_t holder = get_lock_holder(fd);
    struct nl_pidfd process;
    if (holder <= 1 || !nl_pidfd_open(holder, &process)) {
        return;
    }
    if (get_lock_holder(fd) == holder) {
        nl_pidfd_signal(&process, SIGUSR1);
    }
    nl_pidfd_close(&process);
}

static int lock_progress_file(int fd, bool take_over) {
    struct flock all = {.l_type = F_WRLCK, .l_whence = SEEK_SET};
    for (int i = 0; i < TRIES; i++) {
        if (fcntl(fd, F_SETLK, &all) == 0) {
            return NL_OK;
        }
        if (!take_over || (errno != EACCES && errno != EAGAIN)) {
            break;
        }
        ask_lock_holder_to_exit(fd);
        nanosleep(&(struct timespec){.tv_nsec = TRY_NS}, NULL);
    }
    return NL_EBUSY;
}

// ---- contents --------------------------------------------------------------

// Reads the recorded progress. A damaged or truncated file yields no progress, or a position that
// matches no stream.
static void read_progress_record(struct nl_tree_part *p, const struct stat *st) {
    char said[SAID_LEN + 1];
    ssize_t n = pread(p->fd, said, SAID_LEN, 0);
    p->written = st->st_mtim;
    if (n != SAID_LEN) {
        return;
    }
    said[SAID_LEN] = said[NL_TREE_PLACE_TEXT_MAX - 1] = '\0';
    nl_tree_place_parse(said, &p->place);
    memcpy(p->sha256, said + NL_TREE_PLACE_TEXT_MAX, NL_SHA256_LEN);
    memcpy(p->under_way, said + NAME_AT, sizeof p->under_way);
    memcpy(&p->inode, said + INODE_AT, sizeof p->inode);
    p->under_way[NL_TREE_NAME_MAX] = '\0';
}

void nl_tree_part_write(struct nl_tree_part *p) {
    char said[SAID_LEN] = {0};
    struct stat st;
    nl_tree_place_print(&p->place, said);
    memcpy(said + NL_TREE_PLACE_TEXT_MAX, p->sha256, NL_SHA256_LEN);
    memcpy(said + NAME_AT, p->under_way, strlen(p->under_way));
    memcpy(said + INODE_AT, &p->inode, sizeof p->inode);
    // A failed write is harmless: the next copy then resumes from an earlier position.
    if (pwrite(p->fd, said, sizeof said, 0) == SAID_LEN && fstat(p->fd, &st) == 0) {
        p->written = st.st_mtim;
    }
}

// Returns whether a temporary file is old enough to delete. The access time is checked too, because
// a complete file that awaits its rename may already have the source's old modification time.
static bool is_abandoned(const struct stat *st) {
    time_t limit = time(NULL) - LEFT_OVER_S;
    return st->st_mtime < limit && st->st_atime < limit;
}

void nl_tree_part_sweep(int parent, const char *name) {
    int fd = openat(parent, name, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC);
    DIR *opened = fd >= 0 ? fdopendir(fd) : NULL;
    const struct dirent *found;
    struct stat st;
    while (opened != NULL && (found = readdir(opened)) != NULL) {
        const char *mark =
            found->d_name[0] == '.' ? strstr(found->d_name, NL_TREE_TEMPORARY) : NULL;
        if (mark != NULL && strlen(mark) == sizeof NL_TREE_TEMPORARY - 1 + NL_TREE_KEY_LEN &&
            fstatat(fd, found->d_name, &st, AT_SYMLINK_NOFOLLOW) == 0 && S_ISREG(st.st_mode) &&
            is_abandoned(&st)) {
            unlinkat(fd, found->d_name, 0);
        }
    }
    if (opened != NULL) {
        closedir(opened);
    } else if (fd >= 0) {
        close(fd);
    }
}

// ---- opening and closing ---------------------------------------------------

int nl_tree_part_open(struct nl_tree_part *p, int dir, const char *key, bool take_over) {
    *p = (struct nl_tree_part){.dir = dir, .fd = -1};
    snprintf(p->name, sizeof p->name, "." NL_TREE_TEMPORARY "%.*s", NL_TREE_KEY_LEN, key);
    for (;;) {
        struct stat st;
        int fd = openat(dir, p->name, O_RDWR | O_CREAT | O_NOFOLLOW | O_CLOEXEC, 0600);
        if (fd < 0) {
            return NL_EIO;
        }
        int rv = lock_progress_file(fd, take_over);
        bool known = rv == NL_OK && fstat(fd, &st) == 0;
        if (known && nl_tree_part_is_ours(&st)) {
            p->fd = fd;
            read_progress_record(p, &st);
            return NL_OK;
        }
        close(fd);
        if (!known || st.st_nlink > 0) {
            return rv == NL_OK ? NL_EPERM : rv;
        }
        // The previous lock holder has removed the file meanwhile, so try again.
    }
}

bool nl_tree_part_exists(const char *folder, const char *key) {
    char path[PATH_MAX];
    struct stat st;
    snprintf(path, sizeof path, "%s/." NL_TREE_TEMPORARY "%.*s", folder, NL_TREE_KEY_LEN, key);
    return lstat(path, &st) == 0 && nl_tree_part_is_ours(&st) && st.st_size == SAID_LEN;
}

void nl_tree_part_close(struct nl_tree_part *p, bool remove) {
    if (p->fd >= 0) {
        if (remove) {
            unlinkat(p->dir, p->name, 0);
        }
        close(p->fd);
    }
    p->fd = -1;
}
