// Creates the Raft directory of a restored node, which contains only one snapshot.
#ifndef NODELINK_CLUSTER_RAFT_SEED_H
#define NODELINK_CLUSTER_RAFT_SEED_H

#include <stddef.h>
#include <stdint.h>

#include "cluster/raft/wire/member.h"
#include "cluster/state/state.h"

struct nl_raft_seed {
    const char *dir;  // must exist and be empty
    uint64_t id;
    const struct nl_raft_member *members;
    size_t n_members;
    uint64_t members_index;  // log index of this membership; 0: the first entry
    uint64_t only_voter;     // the other members become spares; 0: all vote
    const uint8_t *data;     // the state, in the format of a snapshot file
    size_t len;
    uint64_t index, term;   // the last entry in the snapshot
    uint64_t current_term;  // the node casts no further vote in this term
};

// Encodes a state for nl_raft_seed.data. The caller frees the result. Equal states give the same
// bytes. Do not call this while a snapshot is being taken. May return NL_ENOMEM.
int nl_raft_seed_pack(struct nl_state *state, uint8_t **ret, size_t *ret_len);

// Creates the Raft directory. Blocks and runs its own event loop. On failure, returns NL_EIO,
// NL_EINVAL or NL_ENOMEM with a message.
int nl_raft_seed(const struct nl_raft_seed *plant, char *error_text, size_t error_size);

#endif
