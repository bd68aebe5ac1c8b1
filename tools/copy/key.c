#include "tools/copy/key.h"

#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/un.h>
#include <unistd.h>

#include "common/base/crypto.h"
#include "common/base/fs.h"

// Hashes the string including its NUL, so that different lists of strings never produce the same
// hash input.
static void hash_string(struct nl_sha256 *h, const char *text) {
    nl_sha256_update(h, text != NULL ? text : "", text != NULL ? strlen(text) + 1 : 1);
}

// Hashes the identity of this machine, network namespace and user, because hosts may share a disk
// and containers may share a host.
static void hash_machine_identity(struct nl_sha256 *h) {
    char name[256] = "", *id = NULL;
    size_t len = 0;
    struct stat network = {0};
    gethostname(name, sizeof name - 1);
    nl_fs_read("/etc/machine-id", sizeof name, &id, &len);
    stat("/proc/self/ns/net", &network);
    uint64_t numbers[] = {geteuid(), network.st_ino};
    hash_string(h, name);
    hash_string(h, id);
    free(id);
    nl_sha256_update(h, numbers, sizeof numbers);
}

void nl_copy_key(const struct nl_copy *copy, const char *agent, char out[NL_TREE_KEY_LEN + 1]) {
    const struct nl_copy_options *o = copy->options;
    struct nl_sha256 *h = nl_sha256_new();
    uint8_t digest[NL_SHA256_LEN];
    hash_string(h, copy->put ? "put" : "get");
    hash_string(h, agent);
    hash_string(h, copy->target);
    hash_string(h, o->mode);
    hash_string(h, o->owner);
    hash_string(h, o->preserve ? "preserve" : "");
    hash_machine_identity(h);
    for (size_t i = 0; i < copy->n_paths; i++) {
        char real[PATH_MAX];
        bool known = copy->put && realpath(copy->paths[i], real) != NULL;
        hash_string(h, copy->paths[i]);  // the typed path matters: it determines the target's name
        hash_string(h, known ? real : "");
    }
    for (size_t i = 0; i < o->excludes.count; i++) {
        hash_string(h, o->excludes.items[i]);
    }
    nl_sha256_peek(h, digest);
    nl_sha256_free(h);
    nl_hex_encode(digest, NL_TREE_KEY_LEN / 2, out);
}

// The lock is an abstract Unix socket name, which the kernel releases even if this process crashes.
int nl_copy_hold(const char *key) {
    struct sockaddr_un name = {.sun_family = AF_UNIX};
    int len = snprintf(name.sun_path + 1, sizeof name.sun_path - 1, "nodelink-cp-%s", key);
    int fd = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0);
    socklen_t size = (socklen_t)(offsetof(struct sockaddr_un, sun_path) + 1 + (size_t)len);
    if (fd >= 0 && bind(fd, (const struct sockaddr *)&name, size) != 0) {
        close(fd);
        fd = -1;
    }
    return fd;
}
