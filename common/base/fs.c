#include "common/base/fs.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <unistd.h>

#include "common/base/err.h"
#include "common/base/log.h"
#include "common/base/outfile.h"

enum { SECRET_LEN_MAX = 64 * 1024, PATH_LEN_MAX = 4096 };

static int errno_err(void) {
    int rv = nl_err_from_errno(errno);
    return rv != NL_OK ? rv : NL_EIO;
}

// Reads to the end; the file may be larger or smaller than what fstat said.
static int read_all(int fd, size_t limit, char **ret, size_t *ret_len) {
    size_t cap = 4096, len = 0;
    char *data = malloc(cap);
    int rv = data == NULL ? NL_ENOMEM : NL_OK;
    while (rv == NL_OK) {
        if (len + 1 == cap) {
            char *bigger = realloc(data, cap * 2);
            if (bigger == NULL) {
                rv = NL_ENOMEM;
                break;
            }
            data = bigger;
            cap *= 2;
        }
        ssize_t n = read(fd, data + len, cap - len - 1);
        if (n == 0) {
            break;
        }
        if (n < 0) {
            rv = errno == EINTR ? NL_OK : errno_err();
            continue;
        }
        len += (size_t)n;
        rv = len > limit ? NL_ETOOBIG : NL_OK;
    }
    if (rv != NL_OK) {
        free(data);
        return rv;
    }
    data[len] = '\0';
    *ret = data;
    *ret_len = len;
    return NL_OK;
}

bool nl_fs_is_special(const char *path) {
    struct stat st;
    return stat(path, &st) == 0 && !S_ISREG(st.st_mode);
}

int nl_fs_read(const char *path, size_t limit, char **ret, size_t *ret_len) {
    int fd = open(path, O_RDONLY | O_CLOEXEC | O_NOCTTY);
    if (fd < 0) {
        return errno_err();
    }
    int rv = read_all(fd, limit, ret, ret_len);
    close(fd);
    return rv;
}

// systemd's LoadCredential= gives a service files of mode 0440: the group's bit is the mask of an
// access list that names the service's user and nobody else.
bool nl_fs_is_private(const struct stat *st) {
    bool given = (st->st_mode & 07777) == (S_IRUSR | S_IRGRP) &&
                 (st->st_uid == 0 || st->st_uid == geteuid());
    return given || (st->st_mode & (S_IRWXG | S_IRWXO)) == 0;
}

int nl_fs_read_private(const char *path, size_t limit, char **ret, size_t *ret_len,
                       mode_t *ret_mode) {
    int fd = open(path, O_RDONLY | O_CLOEXEC | O_NOCTTY);
    struct stat st;
    *ret_mode = 0;
    if (fd < 0) {
        return errno_err();
    }
    int rv = fstat(fd, &st) != 0 ? errno_err() : NL_OK;
    if (rv == NL_OK && !nl_fs_is_private(&st)) {
        *ret_mode = st.st_mode & 07777;
        rv = NL_EPERM;
    }
    if (rv == NL_OK) {
        rv = read_all(fd, limit, ret, ret_len);
    }
    close(fd);
    return rv;
}

int nl_fs_read_secret(const char *path, char **ret) {
    char *data = NULL;
    size_t len = 0;
    mode_t mode;
    int rv = nl_fs_read_private(path, SECRET_LEN_MAX, &data, &len, &mode);
    if (rv != NL_OK) {
        return rv;
    }
    if (strlen(data) != len) {  // running clusters use what precedes the NUL, so it stays valid
        nl_log(NL_LOG_WARN, "auth",
               "the secret ends at a NUL byte, as in a UTF-16 file, so it may be very short; "
               "replace it with a new secret, and save it as UTF-8",
               "file", path, NULL);
    }
    size_t end = strcspn(data, "\r\n");
    if (data[end + strspn(data + end, " \t\r\n")] != '\0') {
        end = 0;  // which line is it? A comment would be a secret that anybody can read
    }
    while (end > 0 && (data[end - 1] == ' ' || data[end - 1] == '\t')) {
        end--;
    }
    char *line = end > 0 ? strndup(data, end) : NULL;
    explicit_bzero(data, len);
    free(data);
    if (line == NULL) {
        return end > 0 ? NL_ENOMEM : NL_EINVAL;
    }
    *ret = line;
    return NL_OK;
}

const char *nl_fs_secret_problem(const char *path, int err) {
    if (err == NL_EINVAL) {
        return "holds no secret, or more than one line; the file must contain only the secret";
    }
    if (err != NL_EPERM) {
        return nl_strerror(err);
    }
    return access(path, R_OK) != 0 ? "can't be read by this user; change its owner (chown)"
                                   : "may be read by others; set mode 0600 (chmod 600), and change "
                                     "the secret if it may have leaked";
}

static nl_fs_writer atomic_writer;

void nl_fs_set_atomic_writer(nl_fs_writer writer) {
    atomic_writer = writer;
}

int nl_fs_write_atomic(const char *path, const void *data, size_t len, mode_t mode) {
    if (atomic_writer != NULL) {
        return atomic_writer(path, data, len, mode);
    }
    struct nl_outfile out;
    return nl_outfile_save(&out, path, data, len, &(struct nl_outfile_options){.mode = mode});
}

int nl_fs_write_for(const char *path, const void *data, size_t len, mode_t mode, uid_t uid,
                    gid_t gid) {
    struct nl_outfile out;
    const struct nl_outfile_options options = {
        .mode = mode, .set_owner = true, .uid = uid, .gid = gid};
    return nl_outfile_save(&out, path, data, len, &options);
}

int nl_fs_mkdirs(const char *path, mode_t mode) {
    char part[PATH_LEN_MAX];
    size_t len = strlen(path);
    if (len == 0 || len >= sizeof part) {
        return NL_EINVAL;
    }
    struct stat st;
    if (stat(path, &st) == 0 && S_ISDIR(st.st_mode)) {
        return NL_OK;  // even a mkdir that would fail blocks on a frozen file system
    }
    memcpy(part, path, len + 1);
    for (char *p = part + 1;; p++) {
        if (*p != '/' && *p != '\0') {
            continue;
        }
        char kept = *p;
        *p = '\0';
        if (mkdir(part, mode) != 0 && errno != EEXIST) {
            return errno_err();
        }
        if (kept == '\0') {
            break;
        }
        *p = kept;
    }
    if (stat(path, &st) != 0) {
        return errno_err();
    }
    return S_ISDIR(st.st_mode) ? NL_OK : NL_EEXIST;
}

int nl_fs_mkdirs_for_service(const char *path, mode_t mode) {
    bool is_new = access(path, F_OK) != 0;
    mode_t before = umask(022);
    int rv = nl_fs_mkdirs(path, 0755);
    umask(before);
    return rv == NL_OK && is_new && chmod(path, mode) != 0 ? errno_err() : rv;
}

static pid_t read_pid(int fd) {
    char text[32] = {0};
    ssize_t n = pread(fd, text, sizeof text - 1, 0);
    long pid = n > 0 ? strtol(text, NULL, 10) : 0;
    return pid > 0 && pid <= INT32_MAX ? (pid_t)pid : 0;
}

static int write_pid(int fd) {
    char text[32];
    int len = snprintf(text, sizeof text, "%ld\n", (long)getpid());
    // In place, because a full disk might not return the block.
    if (pwrite(fd, text, (size_t)len, 0) != len || ftruncate(fd, len) != 0) {
        return NL_EIO;
    }
    return NL_OK;
}

int nl_fs_lock(const char *path, int *ret_fd, pid_t *ret_holder) {
    int fd = open(path, O_RDWR | O_CREAT | O_CLOEXEC | O_NOCTTY, 0600);
    if (fd < 0) {
        return errno_err();
    }
    // flock, not fcntl: a fcntl lock is lost when anything in the process closes the file.
    if (flock(fd, LOCK_EX | LOCK_NB) != 0) {
        int rv = errno == EWOULDBLOCK ? NL_EBUSY : errno_err();
        if (rv == NL_EBUSY && ret_holder != NULL) {
            *ret_holder = read_pid(fd);
        }
        close(fd);
        return rv;
    }
    int rv = write_pid(fd);
    if (rv != NL_OK) {
        close(fd);
        return rv;
    }
    *ret_fd = fd;
    return NL_OK;
}

int nl_fs_sync_dir(const char *path) {
    int fd = open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (fd < 0) {
        return errno_err();
    }
    int rv = fsync(fd) != 0 ? errno_err() : NL_OK;
    close(fd);
    return rv;
}

int nl_fs_free_bytes(const char *path, uint64_t *ret) {
    struct statvfs st;
    if (statvfs(path, &st) != 0) {
        return errno_err();
    }
    *ret = (uint64_t)st.f_bavail * (uint64_t)st.f_frsize;
    return NL_OK;
}
