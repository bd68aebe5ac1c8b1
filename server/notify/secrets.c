#include "server/notify/secrets.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"
#include "common/tls/seal.h"

enum { KEYS_MAX = 2, KEY_BYTES_MIN = 24, KEY_BYTES_MAX = 64, DIGEST_TEXT_SIZE = 45 };

void nl_notify_key_derive(const char *cluster_secret, struct nl_notify_key *ret) {
    static const char PURPOSE[] = "nodelink notification targets 1";
    nl_hmac_sha256(cluster_secret, strlen(cluster_secret), PURPOSE, strlen(PURPOSE), ret->bytes);
}

int nl_target_secrets_seal(const struct nl_notify_key *key, const char *target,
                           const struct nl_target_secrets *secrets, ProtobufCBinaryData *ret) {
    const struct nl_secret values[] = {
        {"url", (const uint8_t *)secrets->url, strlen(secrets->url)},
        {"keys", (const uint8_t *)secrets->keys, strlen(secrets->keys)},
    };
    uint8_t use[NL_SHA256_LEN];
    nl_sha256_of(target, strlen(target), use);
    return nl_seal_shared(key->bytes, use, values, 2, &ret->data, &ret->len);
}

static bool read_next_secret(struct nl_opened *opened, char *out, size_t size) {
    struct nl_secret value;
    if (!nl_opened_next(opened, &value) || value.len >= size) {
        return false;
    }
    memcpy(out, value.value, value.len);
    return true;
}

bool nl_target_secrets_open(const struct nl_notify_key *key,
                            const Nodelink__V1__NotifyTargetRecord *target,
                            struct nl_target_secrets *ret) {
    struct nl_opened opened = {0};
    uint8_t use[NL_SHA256_LEN];
    nl_sha256_of(target->name, strlen(target->name), use);
    memset(ret, 0, sizeof *ret);
    bool ok = target->sealed.len > 0 &&
              nl_seal_open_shared(key->bytes, target->sealed.data, target->sealed.len, use,
                                  &opened) == NL_OK &&
              read_next_secret(&opened, ret->url, sizeof ret->url) &&
              read_next_secret(&opened, ret->keys, sizeof ret->keys);
    nl_opened_close(&opened);
    if (!ok) {
        explicit_bzero(ret, sizeof *ret);
    }
    return ok;
}

// ---- signatures --------------------------------------------------------------

static int sign_with_key(const char *key, const char *content, char out[DIGEST_TEXT_SIZE]) {
    static const char PREFIX[] = "whsec_";
    uint8_t *bytes, digest[NL_SHA256_LEN];
    size_t len;
    int rv = strncmp(key, PREFIX, strlen(PREFIX)) == 0
                 ? nl_base64_decode(key + strlen(PREFIX), &bytes, &len)
                 : NL_EINVAL;
    if (rv != NL_OK) {
        return rv;
    }
    bool valid = len >= KEY_BYTES_MIN && len <= KEY_BYTES_MAX;
    if (valid) {
        nl_hmac_sha256(bytes, len, content, strlen(content), digest);
        nl_base64_encode(digest, sizeof digest, out);
    }
    explicit_bzero(bytes, len);
    free(bytes);
    return valid ? NL_OK : NL_EINVAL;
}

int nl_webhook_sign(const char *keys, const char *content, char out[NL_NOTIFY_SIGNATURE_SIZE]) {
    static const char SPACE[] = " \t\r\n";
    char copy[NL_NOTIFY_KEYS_TEXT_MAX + 1], signature[DIGEST_TEXT_SIZE], *rest = NULL;
    snprintf(copy, sizeof copy, "%s", keys);
    const char *key = strtok_r(copy, SPACE, &rest);
    int rv = key != NULL ? NL_OK : NL_EINVAL;
    out[0] = '\0';
    for (int n = 0; rv == NL_OK && key != NULL; n++, key = strtok_r(NULL, SPACE, &rest)) {
        size_t len = strlen(out);
        rv = n < KEYS_MAX ? sign_with_key(key, content, signature) : NL_EINVAL;
        if (rv == NL_OK) {
            snprintf(out + len, NL_NOTIFY_SIGNATURE_SIZE - len, "%sv1,%s", n > 0 ? " " : "",
                     signature);
        }
    }
    explicit_bzero(copy, sizeof copy);
    return rv;
}
