#include "common/tls/store.h"

#include <errno.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "common/base/crypto.h"
#include "common/base/err.h"
#include "common/base/fs.h"

// Beside each copy, a pin file holds the SHA-256 of the configured file that the copy replaces.
#define PIN_SUFFIX ".replaces"
enum { PIN_PATH_SIZE = NL_TLS_STORED_SIZE + sizeof PIN_SUFFIX, FILE_BYTES_MAX = 1 << 20 };

static char *store;  // the store's directory; set before any thread starts
static atomic_bool had_copies;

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

static const char *make_pin_path(const char *stored, char pin[PIN_PATH_SIZE]) {
    snprintf(pin, PIN_PATH_SIZE, "%s" PIN_SUFFIX, stored);
    return pin;
}

static bool hash_file(const char *path, uint8_t digest[NL_SHA256_LEN]) {
    struct stat st;
    char *text = NULL;
    size_t len = 0;
    if (stat(path, &st) != 0 || !S_ISREG(st.st_mode) ||
        nl_fs_read(path, FILE_BYTES_MAX, &text, &len) != NL_OK) {
        return false;
    }
    nl_sha256_of(text, len, digest);
    explicit_bzero(text, len);  // the file may also contain its key
    free(text);
    return true;
}

static bool is_pinned(const char *stored, const uint8_t digest[NL_SHA256_LEN]) {
    char pin[PIN_PATH_SIZE], *pinned = NULL;
    size_t len = 0;
    if (nl_fs_read(make_pin_path(stored, pin), NL_SHA256_LEN, &pinned, &len) != NL_OK) {
        return false;
    }
    bool matches = len == NL_SHA256_LEN && memcmp(pinned, digest, len) == 0;
    free(pinned);
    return matches;
}

static int write_pin(const char *path, const char *stored) {
    char pin[PIN_PATH_SIZE];
    uint8_t digest[NL_SHA256_LEN];
    if (!hash_file(path, digest) || is_pinned(stored, digest)) {
        return NL_OK;
    }
    return nl_fs_write_atomic(make_pin_path(stored, pin), digest, sizeof digest, 0644);
}

const char *nl_tls_store_path(const char *path, char stored[NL_TLS_STORED_SIZE]) {
    struct stat configured, copy;
    uint8_t digest[NL_SHA256_LEN];
    if (!make_stored_path(path, stored)) {
        return path;
    }
    if (stat(stored, &copy) != 0) {
        // If access was lost, reading must fail instead of falling back to a retired CA.
        return errno == EACCES && had_copies ? stored : path;
    }
    had_copies = true;
    if (stat(path, &configured) != 0 || !is_older(&copy.st_mtim, &configured.st_mtim)) {
        return stored;
    }
    // A later date alone must not bring back a retired CA.
    if (hash_file(path, digest) && is_pinned(stored, digest)) {
        return stored;
    }
    return path;
}

const char *nl_tls_store_denied(void) {
    if (store != NULL && access(store, X_OK) != 0 && errno == EACCES) {
        return store;
    }
    return NULL;
}

int nl_tls_store_read_copy(const char *path, char **ret) {
    char stored[NL_TLS_STORED_SIZE];
    size_t len;
    if (!make_stored_path(path, stored)) {
        return NL_ENOTFOUND;
    }
    return nl_fs_read(stored, FILE_BYTES_MAX, ret, &len);
}

int nl_tls_store_pin(const char *path) {
    char stored[NL_TLS_STORED_SIZE], pin[PIN_PATH_SIZE];
    // An existing pin stays, so that `touch` can still activate a new file that has an old date.
    if (nl_tls_store_path(path, stored) == path || access(make_pin_path(stored, pin), F_OK) == 0) {
        return NL_OK;
    }
    return write_pin(path, stored);
}

int nl_tls_store_put(const char *path, const char *pem, char *text, size_t size) {
    char stored[NL_TLS_STORED_SIZE];
    if (!make_stored_path(path, stored)) {
        snprintf(text, size, "no directory is configured for storing certificates");
        return NL_EINVAL;
    }
    int rv = nl_fs_mkdirs(store, 0700);
    rv = rv == NL_OK ? nl_fs_write_atomic(stored, pem, strlen(pem), 0600) : rv;
    // The pin comes last, because it would put an earlier, overridden copy back into use.
    if (rv == NL_OK) {
        rv = write_pin(path, stored);
    }
    if (rv == NL_EFULL) {
        snprintf(text, size, "can't write to %s: the disk is full. Free some space", store);
    } else if (rv != NL_OK) {
        snprintf(text, size,
                 "can't write to %s: %s. Create that directory, owned by the node's user", store,
                 nl_strerror(rv));
    }
    return rv;
}

void nl_tls_store_unpin(const char *path) {
    char stored[NL_TLS_STORED_SIZE], pin[PIN_PATH_SIZE];
    if (make_stored_path(path, stored)) {
        unlink(make_pin_path(stored, pin));
    }
}

void nl_tls_store_drop(const char *path) {
    char stored[NL_TLS_STORED_SIZE];
    if (make_stored_path(path, stored)) {
        unlink(stored);
    }
    nl_tls_store_unpin(path);
}
