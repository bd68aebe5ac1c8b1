#include "common/tls/store.h"

#include <errno.h>
#include <fcntl.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "common/base/err.h"
#include "common/base/fs.h"

static char *store;  // the store's directory; set before any thread starts

void nl_tls_store_use(const char *dir) {
    if (store == NULL) {
        store = strdup(dir);
    }
}

void nl_tls_store_use_beside(const char *data_dir) {
    char *dir = NULL;
    size_t len = strlen(data_dir);
    while (len > 1 && data_dir[len - 1] == '/') {
        len--;
    }
    if (asprintf(&dir, "%.*s.tls", (int)len, data_dir) >= 0) {
        nl_tls_store_use(dir);
        free(dir);
    }
}

int nl_tls_store_create(uid_t uid, gid_t gid) {
    if (store == NULL) {
        return NL_ENOMEM;
    }
    if (mkdir(store, 0700) != 0 || lchown(store, uid, gid) != 0) {
        return errno == EEXIST ? NL_OK : nl_err_from_errno(errno);
    }
    return NL_OK;
}

// Builds the path of the stored copy: "/etc/nodelink/node.pem" is stored as
// "%etc%nodelink%node.pem". Returns false if there is no store or the path is too long.
static bool make_stored_path(const char *path, char stored[NL_TLS_STORED_SIZE]) {
    int len = store != NULL ? snprintf(stored, NL_TLS_STORED_SIZE, "%s/", store) : -1;
    if (len < 0 || (size_t)len + strlen(path) >= NL_TLS_STORED_SIZE) {
        return false;
    }
    for (char *to = stored + len; (*to = *path) != '\0'; to++, path++) {
        if (*to == '/') {
            *to = '%';
        }
    }
    return true;
}

static bool is_older(const struct timespec *a, const struct timespec *b) {
    return a->tv_sec != b->tv_sec ? a->tv_sec < b->tv_sec : a->tv_nsec < b->tv_nsec;
}

const char *nl_tls_store_path(const char *path, char stored[NL_TLS_STORED_SIZE]) {
    struct stat theirs, ours;
    bool newer = make_stored_path(path, stored) && stat(stored, &ours) == 0 &&
                 (stat(path, &theirs) != 0 || !is_older(&ours.st_mtim, &theirs.st_mtim));
    return newer ? stored : path;
}

// A file that is dated in the future hides even a new copy. The copy takes that date only if it was
// already in use, as after a clock correction, because it then hides the operator's next edit.
static int ensure_copy_is_used(const char *path, bool was_used, char *text, size_t size) {
    char stored[NL_TLS_STORED_SIZE];
    struct stat configured;
    if (nl_tls_store_path(path, stored) == path && was_used && stat(path, &configured) == 0) {
        const struct timespec times[2] = {{.tv_nsec = UTIME_OMIT}, configured.st_mtim};
        (void)utimensat(AT_FDCWD, stored, times, 0);  // checked below
    }
    if (nl_tls_store_path(path, stored) == path) {
        snprintf(text, size,
                 "%s has a modification time in the future, so it would stay in use. Check the "
                 "node's clock, then run `touch` on that file",
                 path);
        return NL_EINVAL;
    }
    return NL_OK;
}

int nl_tls_store_put(const char *path, const char *pem, char *text, size_t size) {
    char stored[NL_TLS_STORED_SIZE];
    if (!make_stored_path(path, stored)) {
        snprintf(text, size, "no directory is configured for storing certificates");
        return NL_EINVAL;
    }
    bool was_used = nl_tls_store_path(path, stored) != path;
    int rv = nl_fs_mkdirs(store, 0700);
    rv = rv == NL_OK ? nl_fs_write_atomic(stored, pem, strlen(pem), 0600) : rv;
    if (rv == NL_EFULL) {
        snprintf(text, size, "can't write to %s: the disk is full. Free some space", store);
    } else if (rv != NL_OK) {
        snprintf(text, size,
                 "can't write to %s: %s. Create that directory, owned by the node's user", store,
                 nl_strerror(rv));
    } else {
        rv = ensure_copy_is_used(path, was_used, text, size);
    }
    return rv;
}

void nl_tls_store_drop(const char *path) {
    char stored[NL_TLS_STORED_SIZE];
    if (make_stored_path(path, stored)) {
        unlink(stored);
    }
}
