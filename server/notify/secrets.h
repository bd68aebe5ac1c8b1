// Stores the URL and the signing keys of a notification target.
//
// They are encrypted (common/tls/seal.h) with a key that every node derives from the cluster
// secret. Neither the data directory nor a backup contains the cluster secret, so neither reveals
// the URL or the keys.
#ifndef NODELINK_SERVER_NOTIFY_SECRETS_H
#define NODELINK_SERVER_NOTIFY_SECRETS_H

#include <nodelink/v1/command.pb-c.h>

#include "common/base/crypto.h"

enum {
    NL_NOTIFY_URL_MAX = 4096,
    NL_NOTIFY_KEYS_TEXT_MAX = 256,
    NL_NOTIFY_SIGNATURE_SIZE = 128,
};

struct nl_notify_key {
    uint8_t bytes[NL_SHA256_LEN];
};
void nl_notify_key_derive(const char *cluster_secret, struct nl_notify_key *ret);

// A target's decrypted URL and signing keys. Wipe this struct after use.
struct nl_target_secrets {
    char url[NL_NOTIFY_URL_MAX + 1];
    // One or two signing keys of the form "whsec_...", or "" if the target has none.
    char keys[NL_NOTIFY_KEYS_TEXT_MAX + 1];
};
// Encrypts the secrets. The caller frees ret->data. May return NL_ENOMEM.
int nl_target_secrets_seal(const struct nl_notify_key *key, const char *target,
                           const struct nl_target_secrets *secrets, ProtobufCBinaryData *ret);
// Decrypts a target's secrets. Returns false and leaves *ret empty if the target has none, or if
// they were encrypted under another cluster secret.
bool nl_target_secrets_open(const struct nl_notify_key *key,
                            const Nodelink__V1__NotifyTargetRecord *target,
                            struct nl_target_secrets *ret);

// Writes the value of the webhook-signature header, with one signature for each key. `content` is
// "ID.TIMESTAMP.BODY". Returns NL_OK, NL_ENOMEM, or NL_EINVAL if `keys` is not one or two valid
// keys.
int nl_webhook_sign(const char *keys, const char *content, char out[NL_NOTIFY_SIGNATURE_SIZE]);

#endif
