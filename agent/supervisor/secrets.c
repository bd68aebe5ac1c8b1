#include "agent/supervisor/secrets.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <linux/magic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/vfs.h>
#include <unistd.h>

#include "common/base/err.h"
#include "common/base/fs.h"
#include "common/base/io.h"
#include "common/base/log.h"
#include "common/base/secret.h"
#include "common/base/text.h"
#include "common/tls/seal.h"

enum { KEY_BYTES_MAX = 8192, DEPTH_MAX = 32 };

// ---- the key -----------------------------------------------------------------

static void log_secrets_error(const char *what, const char *path, const char *why) {
    nl_log(NL_LOG_ERROR, "supervisor", what, "path", path, "error", why, NULL);
}

static char *new_certificate(const char *path) {
    char *key = nl_seal_new_key();
    int rv = key == NULL ? NL_ENOMEM : nl_fs_write_atomic(path, key, strlen(key), 0600);
    char *certificate = rv == NL_OK ? nl_seal_certificate(key) : NULL;
    nl_free_secret(key);
    if (certificate == NULL) {
        log_secrets_error("the key for secrets can't be created: tasks with secrets are refused",
                          path, nl_strerror(rv == NL_OK ? NL_ENOMEM : rv));
    }
    return certificate;
}

static int read_key(const char *path, char **ret) {
    size_t len = 0;
    mode_t mode = 0;
    return nl_fs_read_private(path, KEY_BYTES_MAX, ret, &len, &mode);
}

static char *load_certificate(const char *path) {
    char *key = NULL;
    int rv = read_key(path, &key);
    if (rv == NL_ENOTFOUND) {
        return new_certificate(path);
    }
    if (rv != NL_OK) {
        log_secrets_error("the key for secrets can't be read: tasks with secrets are refused", path,
                          rv == NL_EPERM ? "its mode or owner is wrong: use chmod 600 and chown"
                                         : nl_strerror(rv));
        return NULL;
    }
    char *certificate = nl_seal_certificate(key);
    nl_free_secret(key);
    if (certificate == NULL) {
        log_secrets_error(
            "the key for secrets is damaged; creating a new one; secrets sealed for the old key "
            "are lost",
            path, nl_strerror(NL_ECORRUPT));
        return new_certificate(path);
    }
    return certificate;
}

// ---- files in memory -----------------------------------------------------------

static bool is_memory(const struct statfs *fs) {
    return fs->f_type == TMPFS_MAGIC || fs->f_type == RAMFS_MAGIC;
}

// Removes a directory tree. Never follows symbolic links, because the task may have created them.
static void remove_tree(int parent, const char *name, int depth) {
    if (unlinkat(parent, name, 0) == 0 || errno == ENOENT || depth > DEPTH_MAX) {
        return;
    }
    int fd = openat(parent, name, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC);
    if (fd < 0 && errno == EACCES && fchmodat(parent, name, 0700, 0) == 0) {
        fd = openat(parent, name, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC);
    }
    DIR *dir = fd >= 0 ? fdopendir(fd) : NULL;
    if (dir == NULL && fd >= 0) {
        close(fd);
    }
    for (struct dirent *e; dir != NULL && (e = readdir(dir)) != NULL;) {
        if (strcmp(e->d_name, ".") != 0 && strcmp(e->d_name, "..") != 0) {
            remove_tree(fd, e->d_name, depth + 1);
        }
    }
    if (dir != NULL) {
        closedir(dir);
    }
    unlinkat(parent, name, AT_REMOVEDIR);
}

// Builds the path of the secrets directory. It depends only on the state directory's path, so
// leftover files are found even after the state directory is recreated.
static void format_secrets_root(const char *base, const char *state_dir, char *out, size_t size) {
    uint8_t digest[NL_SHA256_LEN];
    char hex[17], *path = realpath(state_dir, NULL);
    const char *text = path != NULL ? path : state_dir;
    nl_sha256_of(text, strlen(text), digest);
    nl_hex_encode(digest, 8, hex);
    free(path);
    snprintf(out, size, "%s/nodelink-secrets-%s", base, hex);
}

// Chooses an in-memory file system for secrets. Prefers /run, because the system deletes a user's
// files in /dev/shm at logout.
static void find_secrets_root(const char *state_dir, struct sup_secrets *secrets) {
    static const char *const BASES[] = {"/run", "/dev/shm"};
    char path[sizeof secrets->root];
    for (size_t i = 0; i < sizeof BASES / sizeof BASES[0]; i++) {
        struct statfs fs;
        struct stat st;
        format_secrets_root(BASES[i], state_dir, path, sizeof path);
        if (lstat(path, &st) == 0 && st.st_uid == geteuid()) {
            remove_tree(AT_FDCWD, path, 0);
        }
        if (statfs(BASES[i], &fs) == 0 && is_memory(&fs) && access(BASES[i], W_OK) == 0) {
            memcpy(secrets->root[0] == '\0' ? secrets->root : secrets->spare, path, sizeof path);
        }
    }
}

void sup_secrets_open(const char *state_dir, struct sup_secrets *ret) {
    *ret = (struct sup_secrets){.root_fd = -1};
    find_secrets_root(state_dir, ret);
    if (asprintf(&ret->key_path, "%s/secrets.key", state_dir) < 0) {
        ret->key_path = NULL;
        return;
    }
    ret->certificate = load_certificate(ret->key_path);
}

void sup_secrets_close(struct sup_secrets *secrets) {
    if (secrets->root_fd >= 0) {
        close(secrets->root_fd);
        rmdir(secrets->root);
        rmdir(secrets->spare);
    }
    free(secrets->key_path);
    free(secrets->certificate);
    *secrets = (struct sup_secrets){.root_fd = -1};
}

// Opens the root directory for secrets. Its mode 0711 lets users reach their own subdirectory but
// not list the others.
static int open_secrets_root(const char *root) {
    struct statfs fs;
    struct stat st;
    if (mkdir(root, 0711) != 0 && errno != EEXIST) {
        return -1;
    }
    int fd = open(root, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC);
    if (fd < 0) {
        return -1;
    }
    bool ours = fstat(fd, &st) == 0 && st.st_uid == geteuid() && fstatfs(fd, &fs) == 0 &&
                is_memory(&fs) && fchmod(fd, 0711) == 0;
    if (!ours) {
        close(fd);
        errno = EPERM;
        return -1;
    }
    return fd;
}

static int write_secret_file(int dir, const struct nl_secret *secret, uid_t user, gid_t group) {
    int fd = openat(dir, secret->name, O_WRONLY | O_CREAT | O_EXCL | O_NOFOLLOW | O_CLOEXEC, 0400);
    if (fd < 0) {
        return -1;
    }
    int rv = nl_write_all(fd, secret->value, secret->len) ? fchown(fd, user, group) : -1;
    int kept = errno;
    close(fd);
    errno = kept;
    return rv;
}

static int write_secret_files(int root_fd, const char *key, struct nl_opened *opened, uid_t user,
                              gid_t group) {
    struct nl_secret secret;
    // Remove any files left by an earlier task with the same id.
    remove_tree(root_fd, key, 0);
    if (mkdirat(root_fd, key, 0700) != 0) {
        return -1;
    }
    int dir = openat(root_fd, key, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC);
    int rv = dir >= 0 ? 0 : -1;
    while (rv == 0 && nl_opened_next(opened, &secret)) {
        rv = write_secret_file(dir, &secret, user, group);
    }
    // Change the owner last, because that gives the user control of the directory.
    rv = rv == 0 ? fchown(dir, user, group) : rv;
    int kept = errno;
    if (dir >= 0) {
        close(dir);
    }
    errno = kept;
    return rv;
}

// The task's environment already names ROOT/KEY, so that becomes a link. A short link needs no
// block.
static int write_to_spare(const struct sup_secrets *secrets, const char *key,
                          struct nl_opened *opened, uid_t user, gid_t group) {
    char target[PATH_MAX];
    snprintf(target, sizeof target, "%s/%s", secrets->spare, key);
    remove_tree(secrets->root_fd, key, 0);
    int spare =
        symlinkat(target, secrets->root_fd, key) == 0 ? open_secrets_root(secrets->spare) : -1;
    if (spare < 0) {
        return -1;
    }
    int rv = write_secret_files(spare, key, opened, user, group);
    int kept = errno;
    close(spare);
    errno = kept;
    return rv;
}

static int decrypt_secrets(const struct sup_secrets *secrets, const struct sup_sealed *sealed,
                           struct nl_opened *ret, char reason[256]) {
    char *key = NULL;
    int rv = read_key(secrets->key_path, &key);
    if (rv != NL_OK) {
        nl_text_format(reason, 256, "the agent's key for secrets can't be read: %.100s: %s",
                       secrets->key_path, nl_strerror(rv));
        return rv;
    }
    rv = nl_seal_open(key, sealed->data, sealed->len, sealed->use, ret);
    nl_free_secret(key);
    switch (rv) {
        case NL_OK:
            break;
        case NL_ENOTFOUND:
            snprintf(
                reason, 256,
                "this host has no copy of its secrets: it was added, or got another key, after "
                "they were encrypted; run it again with --secret, or use nodelink secret "
                "rotate for a schedule");
            break;
        case NL_EPERM:
            snprintf(reason, 256,
                     "its secrets were sealed for another command: run it with --secret");
            break;
        default:
            snprintf(reason, 256, "its secrets can't be opened: %s", nl_strerror(rv));
    }
    return rv;
}

int sup_secrets_write(struct sup_secrets *secrets, const char *key, const struct sup_sealed *sealed,
                      uid_t user, gid_t group, char reason[256]) {
    struct nl_opened opened;
    int rv = decrypt_secrets(secrets, sealed, &opened, reason);
    if (rv != NL_OK) {
        return rv;
    }
    if (secrets->root_fd < 0) {
        secrets->root_fd = open_secrets_root(secrets->root);
    }
    bool ok = secrets->root_fd >= 0 &&
              write_secret_files(secrets->root_fd, key, &opened, user, group) == 0;
    int error = errno;
    bool use_spare = !ok && error == ENOSPC && secrets->root_fd >= 0 && secrets->spare[0] != '\0';
    nl_opened_close(&opened);
    if (use_spare && decrypt_secrets(secrets, sealed, &opened, reason) == NL_OK) {
        ok = write_to_spare(secrets, key, &opened, user, group) == 0;
        error = errno;
        nl_opened_close(&opened);
    }
    if (ok) {
        return NL_OK;
    }
    nl_text_format(reason, 256, "its secrets can't be written to %s%s%s: %s", secrets->root,
                   use_spare ? " or " : "", use_spare ? secrets->spare : "", strerror(error));
    return nl_err_from_errno(error);
}

int sup_secrets_new_scan(const struct sup_secrets *secrets, const struct sup_sealed *sealed,
                         char reason[256], struct sup_scan **ret) {
    struct nl_secret values[NL_SEAL_SECRETS_MAX];
    struct nl_opened opened;
    size_t n = 0;
    int rv = decrypt_secrets(secrets, sealed, &opened, reason);
    if (rv != NL_OK) {
        return rv;
    }
    while (n < NL_SEAL_SECRETS_MAX && nl_opened_next(&opened, &values[n])) {
        n++;
    }
    *ret = sup_scan_new(values, n);
    nl_opened_close(&opened);
    if (*ret == NULL) {
        snprintf(reason, 256, "the agent has no memory to check its output for secrets; retry it");
        return NL_ENOMEM;
    }
    return NL_OK;
}

static void remove_from_spare(const struct sup_secrets *secrets, const char *key) {
    struct stat st;
    int spare = open(secrets->spare, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC);
    if (spare < 0) {
        return;
    }
    if (fstat(spare, &st) == 0 && st.st_uid == geteuid()) {
        remove_tree(spare, key, 0);
    }
    close(spare);
}

void sup_secrets_remove(const struct sup_secrets *secrets, const char *key) {
    if (secrets->root_fd < 0) {
        return;
    }
    remove_from_spare(secrets, key);
    remove_tree(secrets->root_fd, key, 0);
    if (faccessat(secrets->root_fd, key, F_OK, AT_SYMLINK_NOFOLLOW) == 0) {
        log_secrets_error("secrets of a task that ended can't be removed", secrets->root, key);
    }
}
