// Form of a snapshot, shared by its writer and its reader (private).
//
// Frames of u32 length (little endian), u8 type, payload: one HEADER; the records of each type of
// registry.h, sorted by key; EVENT records, oldest first; one FOOTER; one CHECKSUM, whose payload
// is the XXH3-128 (big endian) of every byte before its frame. Payloads of the others are messages
// of snapshot.proto.
#ifndef NODELINK_CLUSTER_STATE_FRAME_H
#define NODELINK_CLUSTER_STATE_FRAME_H

#include "cluster/state/registry.h"

// 2: attempts, late results, tails; 3: events; 4: trimmed specs; 5: join tokens, agents that were
// deleted or have labels from the cluster; 6: users, roles, users' tokens; 7: runs, schedules,
// agents that are paused; 8: groups, jobs, agents that take secrets, tasks with a trace.
// 9: everything that feature version 15 stores; 10: the same for 16; 11: for 17; 12: for 18.
// 13: for 19. Each version only adds to the one before it, so all of them can be read.
// After raising this, keep writing the last release's version until the new feature version
// applies.
#define NL_SNAPSHOT_VERSION 13u
#define NL_FRAME_HEAD 5u

#define NL_FRAME(ID, table, frame, ...) NL_FRAME_##ID = (frame),
enum nl_frame_type {
    NL_FRAME_HEADER = 1,
    NL_FRAME_FOOTER = 6,
    NL_FRAME_CHECKSUM = 7,
    NL_FRAME_EVENT = 8,
    NL_RECORD_TYPES(NL_FRAME, NL_FRAME)
};
#undef NL_FRAME

#endif
