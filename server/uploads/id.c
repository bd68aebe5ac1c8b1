// Upload ids: NODE.RANDOM or NODE.KEY.RANDOM. RANDOM starts with a hash of the owner's name.
#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#include "common/base/crypto.h"
#include "server/uploads/internal.h"

enum { RANDOM_LEN = 13, MARK_LEN = 5 };

static void hash_owner_name(const char *user, char out[MARK_LEN]) {
    static const char digits[] = "abcdefghijklmnopqrstuvwxyz234567";
    uint8_t hash[NL_SHA256_LEN];
    nl_sha256_of(user, strlen(user), hash);
    for (size_t i = 0; i < MARK_LEN; i++) {
        out[i] = digits[hash[i] & 31];
    }
}

bool nl_upload_is_of(const char *id, const char *user) {
    const char *dot = strrchr(id, '.');
    char own[MARK_LEN];
    hash_owner_name(user, own);
    return dot != NULL && strncmp(dot + 1, own, MARK_LEN) == 0;
}

void nl_upload_id_make(uint64_t node, const char *user, const char *key,
                       char out[NL_UPLOAD_ID_SIZE]) {
    char random[27];
    nl_random_id(random);
    hash_owner_name(user, random);
    int at = snprintf(out, NL_UPLOAD_ID_SIZE, "%" PRIu64 ".", node);
    if (key != NULL) {
        random[RANDOM_LEN] = '\0';
        snprintf(out + at, NL_UPLOAD_ID_SIZE - (size_t)at, "%s.%s", key, random);
    } else {
        snprintf(out + at, NL_UPLOAD_ID_SIZE - (size_t)at, "%s", random);
    }
}

const char *nl_upload_id_key(const char *id) {
    const char *rest = strchr(id, '.');
    return rest != NULL && strlen(rest + 1) == NL_UPLOAD_KEY_LEN + 1 + RANDOM_LEN ? rest + 1 : NULL;
}
