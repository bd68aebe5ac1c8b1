#include "cluster/storage/directories.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/crypto.h"
#include "common/base/err.h"
#include "common/base/fs.h"
#include "common/config/config.h"

// The last line is a checksum, because a damaged id would make this node refuse a healthy one.
enum { FILE_BYTES_MAX = 4096, CHECKSUM_LEN = 2 * NL_SHA256_LEN + 1 };

static void format_checksum(const char *text, size_t len, char ret[CHECKSUM_LEN]) {
    uint8_t digest[NL_SHA256_LEN];
    nl_sha256_of(text, len, digest);
    nl_hex_encode(digest, sizeof digest, ret);
    ret[CHECKSUM_LEN - 1] = '\n';
}

static bool remove_checksum(char *text, size_t len) {
    char checksum[CHECKSUM_LEN];
    if (len < CHECKSUM_LEN) {
        return false;
    }
    len -= CHECKSUM_LEN;
    format_checksum(text, len, checksum);
    bool matches = memcmp(text + len, checksum, CHECKSUM_LEN) == 0;
    text[len] = '\0';
    return matches;
}

static char *get_path(const struct nl_data_dir *dir) {
    char *path = NULL;
    return asprintf(&path, "%s/directories", dir->path) < 0 ? NULL : path;
}

// A line is KEY VALUE. A key that is a number is a node's id. Unknown keys are ignored.
static bool parse_line(const char *key, const char *value, struct nl_directories *ret) {
    uint64_t node = 0;
    if (strcmp(key, "own") == 0) {
        return nl_parse_u64(value, &ret->own) == NL_OK;
    }
    if (strcmp(key, "addresses") == 0) {
        return nl_parse_u64(value, &ret->addresses) == NL_OK;
    }
    if (strcmp(key, "complete") == 0) {
        ret->complete = strcmp(value, "yes") == 0;
    } else if (nl_parse_u64(key, &node) == NL_OK) {
        if (ret->n == NL_DIRECTORIES_MAX) {
            return false;
        }
        ret->list[ret->n].node = node;
        return nl_parse_u64(value, &ret->list[ret->n++].id) == NL_OK;
    }
    return true;
}

static int parse(char *text, const struct nl_data_dir *dir, struct nl_directories *ret) {
    bool is_current = false;
    uint64_t owner = dir->id;
    char *save = NULL;
    for (char *value = strtok_r(text, "\n", &save); value != NULL;
         value = strtok_r(NULL, "\n", &save)) {
        const char *key = strsep(&value, " ");
        if (value == NULL || !parse_line(key, value, ret)) {
            return NL_ECORRUPT;
        }
        if (strcmp(key, "incarnation") == 0) {
            is_current = strcmp(value, dir->incarnation) == 0;
        } else if (strcmp(key, "node") == 0 && nl_parse_u64(value, &owner) != NL_OK) {
            return NL_ECORRUPT;
        }
    }
    // An operator may repair a node with a copy of another node's directory, and edit `identity`.
    if (owner != dir->id) {
        *ret = (struct nl_directories){0};
        return NL_OK;
    }
    if (!is_current) {
        *ret = (struct nl_directories){.own = ret->own};
    }
    return ret->own != 0 ? NL_OK : NL_ECORRUPT;
}

int nl_directories_read(const struct nl_data_dir *dir, struct nl_directories *ret) {
    char *text = NULL, *path = get_path(dir);
    size_t len;
    *ret = (struct nl_directories){0};
    int rv = path != NULL ? nl_fs_read(path, FILE_BYTES_MAX, &text, &len) : NL_ENOMEM;
    free(path);
    if (rv == NL_OK) {
        rv = remove_checksum(text, len) ? parse(text, dir, ret) : NL_ECORRUPT;
        free(text);
    }
    if (rv == NL_ETOOBIG) {
        return NL_ECORRUPT;
    }
    return rv == NL_ENOTFOUND ? NL_OK : rv;
}

int nl_directories_write(const struct nl_data_dir *dir, const struct nl_directories *directories) {
    char text[FILE_BYTES_MAX];
    size_t len = (size_t)snprintf(text, sizeof text,
                                  "node %" PRIu64 "\nown %" PRIu64
                                  "\nincarnation %s\ncomplete %s\naddresses %" PRIu64 "\n",
                                  dir->id, directories->own, dir->incarnation,
                                  directories->complete ? "yes" : "no", directories->addresses);
    for (size_t i = 0; i < directories->n; i++) {
        len += (size_t)snprintf(text + len, sizeof text - len, "%" PRIu64 " %" PRIu64 "\n",
                                directories->list[i].node, directories->list[i].id);
    }
    format_checksum(text, len, text + len);
    char *path = get_path(dir);
    int rv = path != NULL ? nl_fs_write_atomic(path, text, len + CHECKSUM_LEN, 0600) : NL_ENOMEM;
    free(path);
    return rv;
}
