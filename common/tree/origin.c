#include "common/tree/origin.h"

#include <errno.h>
#include <fcntl.h>
#include <libgen.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/xattr.h>
#include <unistd.h>

#include "common/base/crypto.h"
#include "common/tree/part.h"

enum { DIR_FLAGS = O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC, SCOPE_MASK = 0xff };

static const char ATTRIBUTE[] = "user.nodelink.copy";
// Replaces the attribute on a file system that has none, but only while the copy is unfinished.
static const char MARK_FILE[] = ".nodelink-unfinished";

static void hash_text(const char *text, uint8_t out[NL_TREE_ORIGIN_HASH_LEN]) {
    uint8_t digest[NL_SHA256_LEN];
    nl_sha256_of(text, strlen(text), digest);
    memcpy(out, digest, NL_TREE_ORIGIN_HASH_LEN);
}

static bool is_hash_of(const uint8_t hash[NL_TREE_ORIGIN_HASH_LEN], const char *text) {
    uint8_t expected[NL_TREE_ORIGIN_HASH_LEN];
    hash_text(text, expected);
    return memcmp(hash, expected, sizeof expected) == 0;
}

uint64_t nl_tree_origin_stamp(const char *path, enum nl_tree_scope scope) {
    char copy[PATH_MAX], parent[PATH_MAX];
    uint8_t hash[NL_TREE_ORIGIN_HASH_LEN] = {0};
    snprintf(copy, sizeof copy, "%s", path);
    if (realpath(dirname(copy), parent) != NULL) {
        hash_text(parent, hash);
    }
    return (nl_tree_get_u64(hash) & ~(uint64_t)SCOPE_MASK) | scope;
}

enum nl_tree_scope nl_tree_origin_scope(const struct nl_tree_entry *source) {
    return (enum nl_tree_scope)(source->stamp & SCOPE_MASK);
}

struct nl_tree_origin nl_tree_origin_of(const struct nl_tree_entry *source) {
    struct nl_tree_origin origin = {.state = NL_TREE_UNFINISHED};
    hash_text(source->name, origin.source);
    nl_tree_put_u64(origin.parent, source->stamp & ~(uint64_t)SCOPE_MASK);
    return origin;
}

static ssize_t read_mark_file(int dir, struct nl_tree_origin *ret) {
    struct stat st;
    ssize_t len = -1;
    int fd = openat(dir, MARK_FILE, O_RDONLY | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC);
    if (fd < 0) {
        return len;
    }
    if (fstat(fd, &st) == 0 && nl_tree_part_is_ours(&st)) {
        len = read(fd, ret, sizeof *ret);
    }
    close(fd);
    return len;
}

static void write_mark_file(int dir, const struct nl_tree_origin *origin) {
    if (origin->state != NL_TREE_UNFINISHED) {
        unlinkat(dir, MARK_FILE, 0);
        return;
    }
    int fd = openat(dir, MARK_FILE, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
    if (fd < 0) {
        return;
    }
    if (write(fd, origin, sizeof *origin) != (ssize_t)sizeof *origin) {
        unlinkat(dir, MARK_FILE, 0);
    }
    close(fd);
}

struct nl_tree_origin nl_tree_origin_read(const char *path) {
    struct nl_tree_origin origin = {0};
    int dir = open(path, DIR_FLAGS);
    if (dir < 0) {
        return origin;
    }
    ssize_t len = fgetxattr(dir, ATTRIBUTE, &origin, sizeof origin);
    if (len < 0 && errno == ENOTSUP) {
        len = read_mark_file(dir, &origin);
    }
    close(dir);
    if (len != (ssize_t)sizeof origin) {
        origin.state = NL_TREE_UNMARKED;
    }
    return origin;
}

bool nl_tree_origin_has_name(const struct nl_tree_origin *origin, const char *source_name) {
    return origin->state != NL_TREE_UNMARKED && is_hash_of(origin->source, source_name);
}

bool nl_tree_origin_is(const struct nl_tree_origin *origin, const struct nl_tree_entry *source) {
    struct nl_tree_origin expected = nl_tree_origin_of(source);
    return source->type == NL_TREE_DIR && nl_tree_origin_has_name(origin, source->name) &&
           memcmp(origin->parent, expected.parent, sizeof expected.parent) == 0;
}

bool nl_tree_origin_has_id(const struct nl_tree_origin *origin, const char *copy_id) {
    return copy_id != NULL && is_hash_of(origin->copy, copy_id);
}

void nl_tree_origin_write(int parent, const char *name, struct nl_tree_origin origin,
                          const char *copy_id) {
    if (copy_id != NULL) {
        hash_text(copy_id, origin.copy);
    }
    int dir = openat(parent, name, DIR_FLAGS);
    if (dir < 0) {
        return;
    }
    if (fsetxattr(dir, ATTRIBUTE, &origin, sizeof origin, 0) != 0 && errno == ENOTSUP) {
        write_mark_file(dir, &origin);
    }
    close(dir);
}
