#include "tools/client/member_cache.h"

#include <libgen.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>
#include <utime.h>

#include "common/base/buf.h"
#include "common/base/err.h"
#include "common/base/fs.h"
#include "common/config/config.h"
#include "common/tls/ca_pin.h"
#include "common/tls/cross_sign.h"

enum { KEEP_S = 20 * 60, KEEP_MISSED_S = 60, TEXT_MAX = 64 * 1024, TRUST_MS = 1000 };

static const char NOTE[] =
    "# Written by nodelink: the cluster's nodes, tried after those in cluster.conf.\n";

#define KEY(key, type, field, fallback, help)                                                    \
    {                                                                                            \
        key, NL_CONFIG_##type, offsetof(struct nl_member_cache, field), fallback, NULL, help, 0, \
            0, 0, true, false, false, false                                                      \
    }
static const struct nl_config_key KEYS[] = {
    KEY("addresses", STRING, addresses, NULL, "HOST:PORT,..."),
    KEY("first", BOOL, first, "false", "before those of cluster.conf: none of them was there"),
    {.key = NULL},
};

void nl_member_cache_load(const char *folder, struct nl_member_cache *ret) {
    struct nl_config_error ignored;
    char *path = NULL, *argv[] = {NULL};
    int argi = 0;
    *ret = (struct nl_member_cache){0};
    if (asprintf(&path, "%s/members", folder) < 0) {
        return;
    }
    if (access(path, R_OK) == 0 &&
        nl_config_load(KEYS, ret, path, 0, argv, &argi, NULL, &ignored) != NL_OK) {
        nl_config_close(KEYS, ret);
        *ret = (struct nl_member_cache){0};
    }
    ret->path = path;
}

void nl_member_cache_close(struct nl_member_cache *learned) {
    nl_config_close(KEYS, learned);
    free(learned->path);
    *learned = (struct nl_member_cache){0};
}

static bool can_write(const char *path) {
    char *copy = strdup(path);
    bool can = copy != NULL && access(dirname(copy), W_OK) == 0;
    free(copy);
    return can;
}

bool nl_member_cache_is_due(const struct nl_member_cache *learned, bool missed) {
    struct stat st;
    if (learned->path == NULL) {
        return false;
    }
    if (stat(learned->path, &st) == 0) {
        time_t age = time(NULL) - st.st_mtime;
        if (age >= 0 && age < (missed ? KEEP_MISSED_S : KEEP_S)) {
            return false;
        }
    }
    return can_write(learned->path);
}

void nl_member_cache_expire(const struct nl_member_cache *learned) {
    if (learned->path != NULL) {
        (void)utime(learned->path, &(struct utimbuf){0});
    }
}

void nl_member_cache_save(const struct nl_member_cache *learned,
                          const Nodelink__V1__GetStatusReply *status, bool first) {
    struct nl_buf text;
    size_t n = 0;
    nl_buf_init(&text, TEXT_MAX);
    int rv = nl_buf_printf(&text, "%saddresses = ", NOTE);
    for (size_t i = 0; rv == NL_OK && i < status->n_members; i++) {
        const char *address = status->members[i]->grpc_address;
        if (*address != '\0') {
            rv = nl_buf_printf(&text, "%s%s", n++ > 0 ? ", " : "", address);
        }
    }
    rv = rv == NL_OK ? nl_buf_printf(&text, "\nfirst = %s\n", first ? "true" : "false") : rv;
    if (rv == NL_OK && n > 0) {
        (void)nl_fs_write_atomic(learned->path, text.data, text.len, 0600);
    }
    nl_buf_close(&text);
}

static bool is_in_context_dir(const struct nl_member_cache *learned, const char *file) {
    const char *end = strrchr(learned->path, '/');
    size_t len = end != NULL ? (size_t)(end - learned->path) + 1 : 0;
    return len > 0 && strncmp(file, learned->path, len) == 0 && strchr(file + len, '/') == NULL;
}

void nl_member_cache_trust(const struct nl_member_cache *learned, const char *ca_file,
                           const char *address) {
    char *mine = NULL, ignored[200];
    size_t len;
    if (ca_file == NULL || learned->path == NULL || !is_in_context_dir(learned, ca_file) ||
        nl_fs_read(ca_file, TEXT_MAX, &mine, &len) != NL_OK) {
        return;
    }
    char *shown = nl_tls_ca_pin_shown(address, TRUST_MS, ignored, sizeof ignored);
    char *next = shown != NULL ? nl_tls_cross_sign_next(mine, shown) : NULL;
    if (next != NULL) {
        (void)nl_fs_write_atomic(ca_file, next, strlen(next), 0600);
    }
    free(next);
    free(shown);
    free(mine);
}
