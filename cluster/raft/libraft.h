// Functions of libraft that its installed headers don't declare. The version is pinned and linked
// statically (scripts/build-raft), and their declarations there are these.
#ifndef NODELINK_CLUSTER_RAFT_LIBRAFT_H
#define NODELINK_CLUSTER_RAFT_LIBRAFT_H

#include <raft.h>

// src/trail.h: the term of the entry at `index`, 0 when the log doesn't hold it.
raft_term TrailTermOf(const struct raft_trail *trail, raft_index index);

// src/progress.h. At a leader, of the server at place `i` of the configuration:
enum { PROGRESS__PROBE, PROGRESS__PIPELINE, PROGRESS__SNAPSHOT };
// An element of leader_state.progress. No function of libraft lowers a match index.
struct raft_progress {
    unsigned short state, catch_up, features, capacity;
    raft_index next_index, match_index;
    raft_time last_send, last_recv;
    struct {
        raft_index index;
        raft_time last_send;
    } snapshot;
};
int progressState(struct raft *raft, unsigned i);
// What it is sent next.
raft_index progressNextIndex(struct raft *raft, unsigned i);
// The time from which a snapshot on its way to it counts as lost begins now.
void progressUpdateSnapshotLastSend(struct raft *raft, unsigned i);
// The snapshot on its way to it is lost: the next heartbeat finds out what it needs.
void progressAbortSnapshot(struct raft *raft, unsigned i);

// src/membership.h: 0, or RAFT_CANTCHANGE. At a leader.
int membershipCanChangeConfiguration(struct raft *raft);
// src/configuration.h: the content of a RAFT_CHANGE entry.
int configurationEncode(const struct raft_configuration *conf, struct raft_buffer *buf);
// The place of a server in the configuration, or `conf->n`.
unsigned configurationIndexOf(const struct raft_configuration *conf, raft_id id);
// src/legacy.h: an event of this node's own.
int LegacyForwardToRaftIo(struct raft *raft, struct raft_event *event);

#endif
