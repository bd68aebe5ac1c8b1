// Encrypts secrets for one command on one host. The submitter seals them for the host's agent, so
// nothing in between can read them, including the cluster's state and backups. The format is a CMS
// message (RFC 5652; AES-256-GCM, RFC 5083) for the agent's certificate. It holds, little-endian:
//
//   "NLS1"   32 bytes: nl_seal_use_digest   for each value: u8 length, name, u32 length, value
//
// Any thread.
#ifndef NODELINK_COMMON_TLS_SEAL_H
#define NODELINK_COMMON_TLS_SEAL_H

#include <stddef.h>
#include <stdint.h>

#include "common/base/crypto.h"

#define NL_SEAL_VALUES_MAX (64u * 1024u)  // bytes of all values together
#define NL_SEAL_SECRETS_MAX 64u
#define NL_SEAL_NAME_MAX 64u
#define NL_SEAL_CERTIFICATE_MAX 1024u  // bytes of PEM
#define NL_SEALED_MAX (192u * 1024u)   // bytes; each recipient agent adds about 200

struct nl_secret {
    char name[NL_SEAL_NAME_MAX + 1];
    const uint8_t *value;  // borrowed
    size_t len;
};

// Returns whether a secret's name is safe as a file name: 1 to 64 characters from A-Z a-z 0-9 . _
// -, without a leading dot.
bool nl_secret_name_ok(const char *name);

// The one command that may use a set of secrets. The agent decrypts the secrets for no other
// command, so a user cannot copy them from someone else's task into their own. Strings may be NULL.
struct nl_seal_use {
    const char *cmd;  // used only without argv
    char *const *argv;
    size_t n_argv;
    char *const *env;
    size_t n_env;
    const char *working_dir;
    const char *as_user;          // the user on the host
    bool input, terminal, login;  // login: the terminal runs the user's shell
    const char *shell;            // only if it interprets this command
    bool login_environment;
};
void nl_seal_use_digest(const struct nl_seal_use *use, uint8_t out[NL_SHA256_LEN]);

// Generates an agent's certificate and key as one PEM text. Wipe and free it. NULL: no memory.
char *nl_seal_new_key(void);
// Extracts the certificate (owned) from a result of nl_seal_new_key. Returns NULL if the
// certificate or the private key is missing, or if they do not match.
char *nl_seal_certificate(const char *key);

// Encrypts the secrets for all of these PEM certificates. *ret is owned. Returns NL_EINVAL if a
// certificate is invalid, NL_ETOOBIG if the result exceeds NL_SEALED_MAX, or NL_ENOMEM.
int nl_seal(char *const *certificates, size_t n, const uint8_t use[NL_SHA256_LEN],
            const struct nl_secret *secrets, size_t n_secrets, uint8_t **ret, size_t *ret_len);

// Returns whether the data looks like a result of nl_seal. This cheap check does not prove that the
// data can be decrypted.
bool nl_sealed_ok(const void *sealed, size_t len);

// Returns whether the sealed data lists this PEM certificate as a recipient. The check is cheap
// enough for thousands of agents, but does not prove that the data can be decrypted.
bool nl_sealed_names(const void *sealed, size_t len, const char *certificate);

// Decrypted secrets, in memory that is excluded from core dumps and, if permitted, from swap.
struct nl_opened {
    uint8_t *data;
    size_t size, len, at;
};
// Allocates such memory, filled with zeros. Close *ret after NL_OK. Returns NL_ENOMEM.
int nl_opened_allocate(size_t size, struct nl_opened *ret);
// Decrypts sealed secrets. Close *ret after NL_OK. Returns NL_ENOTFOUND if they were sealed for
// another key, NL_EPERM if for another command, NL_ECORRUPT if the data is modified, truncated or
// not sealed, NL_EINVAL if `key` is invalid, or NL_ENOMEM.
int nl_seal_open(const char *key, const void *sealed, size_t len, const uint8_t use[NL_SHA256_LEN],
                 struct nl_opened *ret);
// Iterates over the secrets, each name once. False: there are no more.
bool nl_opened_next(struct nl_opened *opened, struct nl_secret *ret);
void nl_opened_close(struct nl_opened *opened);  // wipes the secrets

// Variants of nl_seal and nl_seal_open for parties that share a random key. `use` is any digest
// that identifies the purpose of the secrets, and must be the same in both calls.
#define NL_SEAL_KEY_LEN 32
int nl_seal_shared(const uint8_t key[NL_SEAL_KEY_LEN], const uint8_t use[NL_SHA256_LEN],
                   const struct nl_secret *secrets, size_t n_secrets, uint8_t **ret,
                   size_t *ret_len);
int nl_seal_open_shared(const uint8_t key[NL_SEAL_KEY_LEN], const void *sealed, size_t len,
                        const uint8_t use[NL_SHA256_LEN], struct nl_opened *ret);

#endif
