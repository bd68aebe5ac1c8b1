// Decrypts the secrets that clients sealed for this agent (common/tls/seal.h) into in-memory files
// that only the task can read. ROOT/KEY/NAME exists from just before the task starts until it ends.
// Single-threaded. Decrypting one task's secrets takes less than a millisecond.
#ifndef NODELINK_AGENT_SUPERVISOR_SECRETS_H
#define NODELINK_AGENT_SUPERVISOR_SECRETS_H

#include <stddef.h>
#include <stdint.h>
#include <sys/types.h>

#include "agent/supervisor/safeguards/secret_scan.h"
#include "common/base/crypto.h"

struct sup_secrets {
    char *key_path;     // owned
    char *certificate;  // owned; NULL: the agent has no key and cannot receive secrets
    char root[64];      // a directory on an in-memory file system; empty: none found
    int root_fd;        // -1: not needed yet
    char spare[64];     // takes the files while `root` is full, behind a link ROOT/KEY; or empty
};

// Encrypted secrets, as received in a request.
struct sup_sealed {
    uint8_t use[NL_SHA256_LEN];
    size_t len;
    uint8_t data[];
};

// Creates the agent's key if necessary and removes files left by an earlier supervisor. Failures
// are logged and reported to tasks that have secrets. Other tasks are not affected.
void sup_secrets_open(const char *state_dir, struct sup_secrets *ret);
void sup_secrets_close(struct sup_secrets *secrets);

// Decrypts a task's secrets into files. On failure, `reason` gives the cause and the next step.
// Call sup_secrets_remove after both success and failure.
int sup_secrets_write(struct sup_secrets *secrets, const char *key, const struct sup_sealed *sealed,
                      uid_t user, gid_t group, char reason[256]);
void sup_secrets_remove(const struct sup_secrets *secrets, const char *key);
// Prepares the scan of a task's output for these secrets. *ret is owned. `reason` is as above.
int sup_secrets_new_scan(const struct sup_secrets *secrets, const struct sup_sealed *sealed,
                         char reason[256], struct sup_scan **ret);

#endif
