#include "cluster/raft/catch_up.h"

#include "cluster/raft/libraft.h"
#include "common/base/clock.h"

enum { SILENT_MS = 5000 };  // after this time without a message, a follower counts as gone

static bool is_live_and_lagging(struct raft *raft, const struct nl_guard_peer *peer) {
    raft_index match = 0;
    return raft_match_index(raft, peer->id, &match) == 0 &&
           match + raft->legacy.snapshot_trailing <= raft_commit_index(raft) &&
           (peer->snapshot_queued || nl_clock_mono_ms() < peer->seen_ms + SILENT_MS);
}

bool nl_catch_up_needs_log(struct raft *raft, struct nl_guard *guard) {
    bool leads = raft_state(raft) == RAFT_LEADER, needed = false;
    for (unsigned i = 0; i < raft->configuration.n; i++) {
        raft_id id = raft->configuration.servers[i].id;
        struct nl_guard_peer *peer = id != raft->id ? nl_guard_peer(guard, id) : NULL;
        if (peer != NULL) {
            // libraft also sends a snapshot to a follower that has just stopped, so a follower
            // starts to count as catching up only if it was just heard from.
            bool gets_snapshot = leads && progressState(raft, i) == PROGRESS__SNAPSHOT;
            peer->catching_up = peer->catching_up
                                    ? gets_snapshot || (leads && is_live_and_lagging(raft, peer))
                                    : gets_snapshot && peer->just_seen;
            peer->just_seen = false;
            needed = needed || peer->catching_up;
        }
    }
    return needed;
}
