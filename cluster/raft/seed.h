// A raft folder that holds one snapshot and nothing else: of a restored node.
#ifndef NODELINK_CLUSTER_RAFT_SEED_H
#define NODELINK_CLUSTER_RAFT_SEED_H

#include <stddef.h>
#include <stdint.h>

#include "cluster/raft/wire/member.h"
#include "cluster/state/state.h"

struct nl_raft_seed {
    const char *dir;  // exists and is empty
    uint64_t id;
    const struct nl_raft_member *members;
    size_t n_members;
    uint64_t members_index;  // of the entry that has them; 0: the first
    uint64_t only_voter;     // the others are known, without log or vote; 0: all vote
    const uint8_t *data;     // the state, as a snapshot's file has it
    size_t len;
    uint64_t index, term;   // of the last entry in it
    uint64_t current_term;  // the node votes for nobody any more in this one
};

// A state as `data`, owned (malloc): equal states give the same bytes. Not while a snapshot is
// being taken. NL_ENOMEM.
int nl_raft_seed_pack(struct nl_state *state, uint8_t **ret, size_t *ret_len);

// Blocking, with a loop of its own. NL_EIO, NL_EINVAL, NL_ENOMEM with a sentence.
int nl_raft_seed(const struct nl_raft_seed *plant, char *error_text, size_t error_size);

#endif
