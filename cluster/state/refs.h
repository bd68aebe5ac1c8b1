// Finds the records that refer to a name, such as the tokens of a user, without a pass over their
// table. The index is derived from the records, so it is neither hashed nor stored.
#ifndef NODELINK_CLUSTER_STATE_REFS_H
#define NODELINK_CLUSTER_STATE_REFS_H

#include <stdint.h>

enum nl_ref_kind {
    NL_REF_USER,      // from a token
    NL_REF_ROLE,      // from a user or a group mapping
    NL_REF_GROUP,     // from a single sign-on user
    NL_REF_SUBJECT,   // from a user that is linked to an identity
    NL_REF_JOB,       // from a schedule
    NL_REF_UPLOAD,    // from a schedule with any upload; the name is ""
    NL_REF_SCHEDULE,  // from a run
    NL_REF_KINDS,
};

// References are numbered from 1, and 0 means none.
struct nl_ref {
    uint32_t hash;  // of the kind and the name
    uint32_t slot;
    uint32_t prev, next;  // in the bucket
    uint32_t sibling;     // the slot's next reference, or the next free one
};

// The references from the records of one table. Initialize it to zero.
struct nl_refs {
    struct nl_ref *at;
    uint32_t used, cap, free;
    uint32_t *buckets;
    uint32_t *first;  // reference of each slot
    uint32_t n_slots;
};

void nl_refs_close(struct nl_refs *refs);
// `to` must be empty. May return NL_ENOMEM.
int nl_refs_copy(struct nl_refs *to, const struct nl_refs *from);
// Add all references of one slot in a row. May return NL_ENOMEM.
int nl_refs_add(struct nl_refs *refs, uint32_t slot, enum nl_ref_kind kind, const char *name);
void nl_refs_remove(struct nl_refs *refs, uint32_t slot);  // all references of the slot

struct nl_ref_cursor {
    const struct nl_refs *refs;
    uint32_t hash, next;
};
// nl_refs_next returns each slot once, and then NL_SLOT_NONE. The caller may replace or remove the
// record of that slot, and records without references of this kind. Names are compared only by
// their hash, so the caller must check the record. The order differs between nodes, so no result
// may depend on it.
struct nl_ref_cursor nl_refs_find(const struct nl_refs *refs, enum nl_ref_kind kind,
                                  const char *name);
uint32_t nl_refs_next(struct nl_ref_cursor *cursor);

#endif
