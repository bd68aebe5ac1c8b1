// Secrets for one command on one host: who submits it seals them for the host's agent, and what is
// between the two, the cluster's state and its backups included, can't read them. A CMS message
// (RFC 5652; AES-256-GCM, RFC 5083) for the agent's certificate; inside, all little-endian:
//
//   "NLS1"   32 bytes: nl_seal_use_digest   of each value: u8 length, name, u32 length, value
//
// Any thread.
#ifndef NODELINK_COMMON_TLS_SEAL_H
#define NODELINK_COMMON_TLS_SEAL_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "common/base/crypto.h"

#define NL_SEAL_VALUES_MAX (64u * 1024u)  // bytes of all values together
#define NL_SEAL_SECRETS_MAX 64u
#define NL_SEAL_NAME_MAX 64u
#define NL_SEAL_CERTIFICATE_MAX 1024u  // bytes of PEM
#define NL_SEALED_MAX (192u * 1024u)   // of them each agent that it is for takes about 200

struct nl_secret {
    char name[NL_SEAL_NAME_MAX + 1];
    const uint8_t *value;  // borrowed
    size_t len;
};

// A file's name: 1 to 64 of A-Z a-z 0-9 . _ -, and no dot in front.
bool nl_secret_name_ok(const char *name);

// What the values are for. For anything else the agent does not open them, so that nobody takes
// them from a task that he can see into one of his own. Texts may be NULL.
struct nl_seal_use {
    const char *cmd;  // counts without argv
    char *const *argv;
    size_t n_argv;
    char *const *env;
    size_t n_env;
    const char *working_dir;
    const char *as_user;  // of the host
    bool input, terminal, login;
};
void nl_seal_use_digest(const struct nl_seal_use *use, uint8_t out[NL_SHA256_LEN]);

// An agent's own: certificate and key, both PEM, in one text. Owned; to be wiped. NULL: no memory.
char *nl_seal_new_key(void);
// The certificate alone. Owned; NULL: `key` lacks one of the two, or they don't belong together.
char *nl_seal_certificate(const char *key);

// For all of these certificates (PEM). *ret is owned. NL_EINVAL: one is none; NL_ETOOBIG: the
// result is larger than NL_SEALED_MAX; NL_ENOMEM.
int nl_seal(char *const *certificates, size_t n, const uint8_t use[NL_SHA256_LEN],
            const struct nl_secret *secrets, size_t n_secrets, uint8_t **ret, size_t *ret_len);

// Looks like the result of nl_seal. Cheap, and no proof.
bool nl_sealed_ok(const void *sealed, size_t len);

// What was opened: in pages that no core dump has and, where the system lets us, no swap.
struct nl_opened {
    uint8_t *data;
    size_t size, len, at;
};
// NL_ENOTFOUND: sealed for another key; NL_EPERM: for another use; NL_ECORRUPT: changed or cut, or
// never sealed; NL_EINVAL: no key; NL_ENOMEM. To be closed if it is NL_OK.
int nl_seal_open(const char *key, const void *sealed, size_t len, const uint8_t use[NL_SHA256_LEN],
                 struct nl_opened *ret);
// One after the other, each name once; false: there are no more.
bool nl_opened_next(struct nl_opened *opened, struct nl_secret *ret);
void nl_opened_close(struct nl_opened *opened);  // wipes

#endif
