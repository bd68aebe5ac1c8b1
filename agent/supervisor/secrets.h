// What clients sealed for this agent (common/tls/seal.h), as files in memory that only the task
// can read: ROOT/KEY/NAME, there from just before its start until its end. Single-threaded; opening
// one task's takes less than a millisecond.
#ifndef NODELINK_AGENT_SUPERVISOR_SECRETS_H
#define NODELINK_AGENT_SUPERVISOR_SECRETS_H

#include <stddef.h>
#include <stdint.h>
#include <sys/types.h>

#include "common/base/crypto.h"

struct sup_secrets {
    char *key_path;     // owned
    char *certificate;  // owned; NULL: there is no key, so nobody can seal anything
    char root[64];      // a directory on a file system in memory; empty: there is none
    int root_fd;        // -1: not needed yet
};

// As it came with a request.
struct sup_sealed {
    uint8_t use[NL_SHA256_LEN];
    size_t len;
    uint8_t data[];
};

// Makes the agent's key if it has none, and removes what a supervisor before has left. What does
// not work is in the log and in the answers to tasks with secrets; others don't need it.
void sup_secrets_open(const char *state_dir, struct sup_secrets *ret);
void sup_secrets_close(struct sup_secrets *secrets);

// NL_OK, or why the task can't have them, and what to do. Then, too, sup_secrets_remove.
int sup_secrets_write(struct sup_secrets *secrets, const char *key, const struct sup_sealed *sealed,
                      uid_t user, gid_t group, char reason[256]);
void sup_secrets_remove(const struct sup_secrets *secrets, const char *key);

#endif
