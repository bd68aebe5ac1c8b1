// The URL and the signing keys of a target, and how they are stored.
//
// They are sealed (common/tls/seal.h) with a key that every node derives from the cluster secret.
// That secret is in neither the data directory nor a backup, so those do not reveal them.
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

// Wipe it after use.
struct nl_target_secrets {
    char url[NL_NOTIFY_URL_MAX + 1];
    char keys[NL_NOTIFY_KEYS_TEXT_MAX + 1];  // "whsec_...", or two of them; "": none
};
// ret->data is owned. NL_ENOMEM.
int nl_target_secrets_seal(const struct nl_notify_key *key, const char *target,
                           const struct nl_target_secrets *secrets, ProtobufCBinaryData *ret);
// False: they were sealed under another cluster secret, or there are none. *ret is empty then.
bool nl_target_secrets_open(const struct nl_notify_key *key,
                            const Nodelink__V1__NotifyTargetRecord *target,
                            struct nl_target_secrets *ret);

// Writes the value of the header webhook-signature, with one signature for each key. `content` is
// "ID.TIMESTAMP.BODY". NL_EINVAL: `keys` is not one or two valid keys; NL_ENOMEM.
int nl_webhook_sign(const char *keys, const char *content, char out[NL_NOTIFY_SIGNATURE_SIZE]);

#endif
