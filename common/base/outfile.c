#include "common/base/outfile.h"

#include <errno.h>
#include <fcntl.h>
#include <linux/magic.h>
#include <poll.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/random.h>
#include <sys/stat.h>
#include <sys/vfs.h>
#include <unistd.h>

#include "common/base/err.h"

enum {
    LINKS_MAX = 40,
    TRIES_MAX = 16,  // retries while other processes write the same file
    SUFFIX_LEN = 6,
    // The maximum length of the part of the final name that a temporary name repeats.
    STEM_MAX = NAME_MAX - 16,
};

static int fail_with_errno(struct nl_outfile *out, int error) {
    out->error = error;
    out->problem = NULL;
    return nl_err_from_errno(error);
}

static int fail_with_problem(struct nl_outfile *out, int error, const char *problem) {
    int rv = fail_with_errno(out, error);
    out->problem = problem;
    return rv;
}

static int refuse_special_file(struct nl_outfile *out) {
    return fail_with_problem(out, EEXIST, "it is a device, FIFO or socket; choose another name");
}

const char *nl_outfile_problem(const struct nl_outfile *out) {
    return out->problem != NULL ? out->problem : strerror(out->error);
}

bool nl_outfile_is_special(int dir, const char *path) {
    struct stat st;
    return fstatat(dir, path, &st, 0) == 0 && !S_ISREG(st.st_mode) && !S_ISDIR(st.st_mode);
}

static bool is_same_file(int fd, int dir, const char *path) {
    struct stat named, opened;
    return fstatat(dir, path, &named, 0) == 0 && fstat(fd, &opened) == 0 &&
           named.st_dev == opened.st_dev && named.st_ino == opened.st_ino;
}

bool nl_outfile_is_stdout(const char *path) {
    return is_same_file(STDOUT_FILENO, AT_FDCWD, path);
}

int nl_outfile_rename(const char *from, const char *to) {
    if (nl_outfile_is_special(AT_FDCWD, to)) {
        return NL_EEXIST;
    }
    return rename(from, to) == 0 ? NL_OK : nl_err_from_errno(errno);
}

// ---- finding the target ----------------------------------------------------

// Splits `path` into out->dir and out->name, and returns the file's status in *ret. st_mode is 0 if
// the file does not exist. `dir` may be the previous out->dir.
static int locate_target(struct nl_outfile *out, int dir, const char *path, struct stat *ret) {
    char parent[PATH_MAX];
    const char *slash = strrchr(path, '/'), *name = slash != NULL ? slash + 1 : path;
    size_t len = (size_t)(name - path);
    *ret = (struct stat){0};
    if (len + 2 > sizeof parent || strlen(name) > NAME_MAX) {
        return fail_with_errno(out, ENAMETOOLONG);
    }
    snprintf(parent, sizeof parent, "%.*s.", (int)len, path);
    int fd = openat(dir, parent, O_PATH | O_DIRECTORY | O_CLOEXEC);
    if (fd < 0) {
        return fail_with_errno(out, errno);
    }
    if (out->dir >= 0) {
        close(out->dir);
    }
    out->dir = fd;
    snprintf(out->name, sizeof out->name, "%s", name);
    if (*name == '\0') {
        return fail_with_errno(out, len > 0 ? EISDIR : ENOENT);
    }
    return fstatat(fd, name, ret, AT_SYMLINK_NOFOLLOW) == 0 || errno == ENOENT
               ? NL_OK
               : fail_with_errno(out, errno);
}

static bool has_trusted_owner(const struct stat *st) {
    return st->st_uid == geteuid() || st->st_uid == 0;
}

// A link such as /proc/self/fd/1 stands for an open file. Its text is not a usable path.
static bool is_descriptor_link(const struct nl_outfile *out, const struct stat *st) {
    struct statfs fs;
    return S_ISLNK(st->st_mode) && fstatfs(out->dir, &fs) == 0 && fs.f_type == PROC_SUPER_MAGIC;
}

// Follows symbolic links. Unless `any_owner` is set, refuses another user's link, which could
// direct the output to any file that this user may replace.
static int follow_links(struct nl_outfile *out, struct stat *st, bool any_owner) {
    for (int links = 0; S_ISLNK(st->st_mode) && !is_descriptor_link(out, st); links++) {
        char target[PATH_MAX];
        if (!any_owner && !has_trusted_owner(st)) {
            return fail_with_problem(
                out, EACCES, "it is another user's symbolic link; name the file that it points to");
        }
        ssize_t len = readlinkat(out->dir, out->name, target, sizeof target - 1);
        if (len < 0 || links == LINKS_MAX) {
            return fail_with_errno(out, len < 0 ? errno : ELOOP);
        }
        target[len] = '\0';
        int rv = locate_target(out, out->dir, target, st);
        if (rv != NL_OK) {
            return rv;
        }
    }
    return NL_OK;
}

// ---- direct output ---------------------------------------------------------

static bool is_stream(const struct nl_outfile *out, const struct stat *st) {
    return S_ISCHR(st->st_mode) || S_ISFIFO(st->st_mode) || is_descriptor_link(out, st);
}

// Opens a path such as /dev/stdout. This process's own descriptor is duplicated, because a
// duplicate shares the position with the shell's redirection and also works for a socket.
static int open_descriptor(const struct nl_outfile *out) {
    char *end = NULL;
    long number = strtol(out->name, &end, 10);
    bool ours = *end == '\0' && number <= INT_MAX && is_same_file((int)number, out->dir, out->name);
    return ours ? fcntl((int)number, F_DUPFD_CLOEXEC, STDERR_FILENO + 1)
                : openat(out->dir, out->name, O_WRONLY | O_APPEND | O_NOCTTY | O_CLOEXEC);
}

// Returns true for another user's FIFO in a shared directory such as /tmp. Anybody can create one
// there, and would then receive the output.
static bool is_foreign_fifo(const struct nl_outfile *out, const struct stat *st) {
    struct stat dir;
    return S_ISFIFO(st->st_mode) && !has_trusted_owner(st) &&
           (fstat(out->dir, &dir) != 0 || (dir.st_mode & S_IWOTH) != 0);
}

static int open_direct(struct nl_outfile *out, const struct stat *st) {
    struct stat opened;
    if (is_foreign_fifo(out, st)) {
        return fail_with_problem(
            out, EACCES, "it is another user's FIFO in a shared directory; choose another name");
    }
    out->direct = true;
    out->fd = S_ISLNK(st->st_mode)
                  ? open_descriptor(out)
                  : openat(out->dir, out->name, O_WRONLY | O_NOFOLLOW | O_NOCTTY | O_CLOEXEC);
    if (out->fd < 0 || fstat(out->fd, &opened) != 0) {
        return fail_with_errno(out, errno);
    }
    bool same = opened.st_dev == st->st_dev && opened.st_ino == st->st_ino;
    return same || S_ISLNK(st->st_mode)
               ? NL_OK
               : fail_with_problem(out, EAGAIN, "it was replaced while it was opened; try again");
}

// ---- regular files ---------------------------------------------------------

static void choose_temporary_name(const struct nl_outfile *out, char name[NAME_MAX + 1]) {
    static const char LETTERS[] = "abcdefghijklmnopqrstuvwxyz0123456789";
    char suffix[SUFFIX_LEN + 1] = "";
    uint64_t number = 0;
    // Fall back to the thread id, because no randomness is available early during boot.
    if (getrandom(&number, sizeof number, GRND_NONBLOCK) < 0) {
        number = (uint64_t)gettid();
    }
    for (size_t i = 0; i < SUFFIX_LEN; i++, number /= sizeof LETTERS - 1) {
        suffix[i] = LETTERS[number % (sizeof LETTERS - 1)];
    }
    snprintf(name, NAME_MAX + 1, "%.*s.%s", STEM_MAX, out->name, suffix);
}

static int link_unnamed_file(const struct nl_outfile *out, const char *name) {
    char self[40];
    snprintf(self, sizeof self, "/proc/self/fd/%d", out->fd);
    return linkat(AT_FDCWD, self, out->dir, name, AT_SYMLINK_FOLLOW);
}

// Gives the open file a random temporary name, or creates the file if none is open.
static int claim_temporary_name(struct nl_outfile *out) {
    char name[NAME_MAX + 1];
    int rc = -1;
    for (int tries = 0; tries < TRIES_MAX; tries++) {
        choose_temporary_name(out, name);
        if (out->fd >= 0) {
            rc = link_unnamed_file(out, name);
        } else {
            rc = out->fd = openat(out->dir, name, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
        }
        if (rc >= 0 || errno != EEXIST) {
            break;
        }
    }
    if (rc < 0) {
        return fail_with_errno(out, errno);
    }
    memcpy(out->temporary, name, sizeof name);
    return NL_OK;
}

// Gives the open file a fixed temporary name, so that the next write deletes what a killed process
// left behind.
static int claim_fixed_temporary_name(struct nl_outfile *out) {
    int rc;
    snprintf(out->temporary, sizeof out->temporary, "%.*s.nodelink-new", STEM_MAX, out->name);
    do {
        unlinkat(out->dir, out->temporary, 0);
        rc = link_unnamed_file(out, out->temporary);
    } while (rc != 0 && errno == EEXIST);
    return rc == 0 ? NL_OK : fail_with_errno(out, errno);
}

// Opens a regular file for writing. If the file system allows it, the file has no name until it is
// complete, so that a crash leaves nothing behind that might contain a secret.
static int open_regular(struct nl_outfile *out) {
    if (out->options.kind == NL_OUTFILE_NEW) {
        out->direct = true;
        out->fd = openat(out->dir, out->name, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
        return out->fd >= 0 ? NL_OK : fail_with_errno(out, errno);
    }
    if (access("/proc/self/fd", X_OK) == 0) {
        out->fd = openat(out->dir, ".", O_TMPFILE | O_WRONLY | O_CLOEXEC, 0600);
    }
    return out->fd >= 0 ? NL_OK : claim_temporary_name(out);
}

int nl_outfile_open(struct nl_outfile *out, int dir, const char *path,
                    const struct nl_outfile_options *options) {
    struct stat st;
    *out = (struct nl_outfile){.fd = -1, .dir = -1, .options = *options};
    int rv = locate_target(out, dir, path, &st);
    if (rv == NL_OK && options->kind != NL_OUTFILE_OWN) {
        rv = follow_links(out, &st, false);
    }
    if (rv != NL_OK) {
        return rv;
    }
    if (options->kind != NL_OUTFILE_OWN && is_stream(out, &st)) {
        return open_direct(out, &st);
    }
    if (S_ISDIR(st.st_mode)) {
        return fail_with_errno(out, EISDIR);
    }
    return nl_outfile_is_special(out->dir, out->name) ? refuse_special_file(out)
                                                      : open_regular(out);
}

int nl_outfile_open_stream(struct nl_outfile *out, const char *path) {
    struct stat st, target;
    *out = NL_OUTFILE_CLOSED;
    // Call stat first, because it enforces the kernel's restrictions on following links in shared
    // directories.
    bool found = stat(path, &target) == 0 && !S_ISDIR(target.st_mode) &&
                 locate_target(out, AT_FDCWD, path, &st) == NL_OK &&
                 follow_links(out, &st, true) == NL_OK && is_stream(out, &st);
    return found ? open_direct(out, &st) : fail_with_errno(out, ENOENT);
}

int nl_outfile_open_stdout(struct nl_outfile *out) {
    *out = (struct nl_outfile){.dir = -1, .direct = true};
    out->fd = fcntl(STDOUT_FILENO, F_DUPFD_CLOEXEC, STDERR_FILENO + 1);
    return out->fd >= 0 ? NL_OK : fail_with_errno(out, errno);
}

int nl_outfile_write(struct nl_outfile *out, const void *data, size_t len) {
    const char *at = data;
    while (len > 0) {
        ssize_t n = write(out->fd, at, len);
        if (n > 0) {
            at += n;
            len -= (size_t)n;
        } else if (n < 0 && errno == EAGAIN) {  // an inherited descriptor may be non-blocking
            poll(&(struct pollfd){.fd = out->fd, .events = POLLOUT}, 1, -1);
        } else if (n == 0 || errno != EINTR) {
            return fail_with_errno(out, n < 0 ? errno : EIO);
        }
    }
    return NL_OK;
}

int nl_outfile_rewind(struct nl_outfile *out) {
    if (out->direct) {
        return fail_with_errno(out, ESPIPE);
    }
    return ftruncate(out->fd, 0) == 0 && lseek(out->fd, 0, SEEK_SET) == 0
               ? NL_OK
               : fail_with_errno(out, errno);
}

static int set_attributes(struct nl_outfile *out) {
    const struct nl_outfile_options *o = &out->options;
    if (o->set_owner && fchown(out->fd, o->uid, o->gid) != 0) {
        return fail_with_errno(out, errno);
    }
    if (o->mode != 0 && fchmod(out->fd, o->mode) != 0) {
        return fail_with_errno(out, errno);
    }
    return NL_OK;
}

// Syncs the file. With no_sync, closes a duplicate descriptor instead, because some file systems
// report a full disk only on close.
static int flush_file(struct nl_outfile *out) {
    if (!out->options.no_sync) {
        return fsync(out->fd) == 0 ? NL_OK : fail_with_errno(out, errno);
    }
    int copy = fcntl(out->fd, F_DUPFD_CLOEXEC, 0);
    return copy >= 0 && close(copy) == 0 ? NL_OK : fail_with_errno(out, errno);
}

// Syncs the parent directory. A directory that is writable but not readable cannot be synced and is
// skipped.
static int sync_directory(struct nl_outfile *out) {
    int fd = openat(out->dir, ".", O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (fd < 0) {
        return errno == EACCES ? NL_OK : fail_with_errno(out, errno);
    }
    int rv = fsync(fd) == 0 ? NL_OK : fail_with_errno(out, errno);
    close(fd);
    return rv;
}

// Renames the file to its final name. With `fixed_name`, NL_ENOTFOUND means that another writer of
// the same file took the temporary name.
static int rename_to_final_name(struct nl_outfile *out, bool fixed_name) {
    struct stat st;
    bool nameless = out->temporary[0] == '\0';
    if (nl_outfile_is_special(out->dir, out->name)) {
        return refuse_special_file(out);
    }
    int rv = !nameless    ? NL_OK
             : fixed_name ? claim_fixed_temporary_name(out)
                          : claim_temporary_name(out);
    if (rv == NL_OK && renameat(out->dir, out->temporary, out->dir, out->name) != 0) {
        rv = fail_with_errno(out, errno);
    }
    if (rv == NL_OK || rv == NL_ENOTFOUND) {
        out->temporary[0] = '\0';
    }
    // Another process that saves the same file uses the same temporary name, and may have renamed
    // this process's file into place. That counts as success.
    bool renamed =
        rv == NL_ENOTFOUND && nameless && fixed_name && fstat(out->fd, &st) == 0 && st.st_nlink > 0;
    return renamed ? NL_OK : rv;
}

static int commit_file(struct nl_outfile *out, bool fixed_name) {
    if (out->direct) {
        return NL_OK;
    }
    int rv = set_attributes(out);
    rv = rv == NL_OK ? flush_file(out) : rv;
    rv = rv == NL_OK ? rename_to_final_name(out, fixed_name) : rv;
    if (rv != NL_OK) {
        return rv;
    }
    close(out->fd);
    out->fd = -1;
    return out->options.no_sync ? NL_OK : sync_directory(out);
}

int nl_outfile_commit(struct nl_outfile *out) {
    return commit_file(out, false);
}

void nl_outfile_close(struct nl_outfile *out) {
    if (out->temporary[0] != '\0') {
        unlinkat(out->dir, out->temporary, 0);
        out->temporary[0] = '\0';
    }
    if (out->fd >= 0) {
        close(out->fd);
    }
    if (out->dir >= 0) {
        close(out->dir);
    }
    out->fd = out->dir = -1;
}

int nl_outfile_save(struct nl_outfile *out, const char *path, const void *data, size_t len,
                    const struct nl_outfile_options *options) {
    int rv = NL_OK;
    bool again = true;
    for (int tries = 0; again && tries < TRIES_MAX; tries++) {
        rv = nl_outfile_open(out, AT_FDCWD, path, options);
        rv = rv == NL_OK ? nl_outfile_write(out, data, len) : rv;
        again = rv == NL_OK;
        rv = rv == NL_OK ? commit_file(out, true) : rv;
        again = again && rv == NL_ENOTFOUND;
        nl_outfile_close(out);
    }
    return rv;
}
