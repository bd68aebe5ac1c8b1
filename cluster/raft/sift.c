#include "cluster/raft/sift.h"

#include <stdio.h>

#include "cluster/raft/libraft.h"
#include "common/base/clock.h"
#include "common/base/err.h"

// How long a snapshot that was written to the connection may take to be read at its other end. If
// it is lost for a reason that nobody here sees, it is sent again after this time.
enum { SNAPSHOT_ARRIVES_MS = 1000 };

void nl_sift_free(struct raft_message *message) {
    struct raft_append_entries *args = &message->append_entries;
    size_t total = 0;
    if (message->type == RAFT_INSTALL_SNAPSHOT) {
        raft_configuration_close(&message->install_snapshot.conf);
        raft_free(message->install_snapshot.data.base);
    }
    if (message->type != RAFT_APPEND_ENTRIES || args->n_entries == 0) {
        return;
    }
    for (unsigned i = 0; i < args->n_entries; i++) {
        total += args->entries[i].buf.len;
    }
    if (total > 0) {  // the backend sets `batch` only if there is content
        raft_free(args->entries[0].batch);
    }
    raft_free(args->entries);
}

// A follower commits up to min(leader's commit, last entry of the message). libraft 0.22 sets its
// commit index to that even if it is further already (a heartbeat behind an older entry, as in
// probing and while a snapshot is under way), and soon dies of an assertion. With the minimum taken
// here, the follower's own comparison keeps it from going back.
void nl_sift_bound_commit(struct raft_append_entries *args) {
    raft_index last = args->prev_log_index + args->n_entries;
    if (args->leader_commit > last) {
        args->leader_commit = last;
    }
}

// The front of our log up to `trail.offset` is in our snapshot only. A leader that missed our
// answers may go on from an entry there; libraft 0.22 then says that it lacks that entry, which
// aborts a leader that knows better, or stores entries from the first one on once more. What a
// snapshot holds is committed, so a leader of this term has the same: the message becomes a
// heartbeat behind the snapshot, and the answer tells the leader where to go on.
static void skip_compacted(const struct raft *raft, struct raft_append_entries *args) {
    const struct raft_trail *trail = &raft->trail;
    if (args->term < raft_current_term(raft) || raft->snapshot.installing ||
        args->prev_log_index > trail->offset || args->prev_log_index >= trail->snapshot.index) {
        return;
    }
    if (args->n_entries > 0) {
        raft_free(args->entries[0].batch);
        raft_free(args->entries);
    }
    args->entries = NULL;
    args->n_entries = 0;
    args->prev_log_index = trail->snapshot.index;
    args->prev_log_term = trail->snapshot.term;
    nl_sift_bound_commit(args);
}

// An AppendEntries of an older term is answered with the newer term; libraft 0.22 leaves the
// answer's last index unset, and says "accepted" if the message stood behind entry 0. Its sender,
// leading again in the newer term, would take its whole log for stored here. Our connections keep
// the order of messages, so none comes that late; that is too far from here to lean on. "Entry 1
// rejected" has only one reading, an empty log, whatever stands in the last index.
static void reject_old_term(const struct raft *raft, struct raft_append_entries *args) {
    if (args->term < raft_current_term(raft)) {
        args->prev_log_index = 1;
    }
}

// A leader that contradicts a committed entry has a different history from ours. libraft 0.22
// reacts by freeing the message twice and aborting, so the node stops here with the reason.
static void stop_if_diverged(struct nl_guard *g, const struct raft_append_entries *args) {
    const struct raft *raft = g->io.data;
    if (args->term < raft_current_term(raft) ||
        (raft->snapshot.installing && args->n_entries > 0)) {
        return;  // libraft does not compare these with the log
    }
    for (unsigned i = 0; i <= args->n_entries; i++) {
        raft_index index = args->prev_log_index + i;
        if (index > raft->commit_index) {
            return;
        }
        raft_term theirs = i == 0 ? args->prev_log_term : args->entries[i - 1].term;
        raft_term ours = index > 0 ? TrailTermOf(&raft->trail, index) : 0;
        if (ours != 0 && ours != theirs) {
            char text[400];
            snprintf(text, sizeof text,
                     "this node's data does not belong to the cluster's history: committed entry "
                     "%llu has term %llu here and term %llu on the leader. Was this node restored "
                     "from a different backup? Empty its data directory and run `nodelinkd rejoin`",
                     index, ours, theirs);
            g->hooks.fatal(g->hooks.user, NL_ECORRUPT, text);
        }
    }
}

// Snapshots that libraft 0.22 must not see; the leader sends its snapshot again when it has to.
// One that comes while another one is being installed is ignored, and then never freed. One of an
// older term is answered with "accepted, my log ends at" and a number that was never set: its
// sender, leading again by now, takes its whole log for stored there and commits what is not.
static bool drop_snapshot(struct nl_guard *g, struct raft_message *message) {
    const struct raft *raft = g->io.data;
    struct raft_install_snapshot *args = &message->install_snapshot;
    if (message->type != RAFT_INSTALL_SNAPSHOT || args->term > raft_current_term(raft) ||
        (args->term == raft_current_term(raft) && !raft->snapshot.installing)) {
        return false;
    }
    if (!g->closing) {
        nl_reap_large(&g->reaper, args->data.base, args->data.len);
        args->data.base = NULL;
    }
    nl_sift_free(message);
    return true;
}

// A follower that rejects an entry which it has acknowledged has lost the end of its log, for
// example with a reverted disk. libraft would abort the healthy leader. The leader instead forgets
// what the follower has stored, like a new leader, and its next probe finds out.
static bool takes_back(struct nl_guard *g, const struct raft_message *message) {
    const struct raft_append_entries_result *result = &message->append_entries_result;
    struct raft *raft = g->io.data;
    raft_index match = 0;
    uint32_t suppressed = 0;
    if (message->type != RAFT_APPEND_ENTRIES_RESULT || g->closing || result->rejected == 0 ||
        result->term != raft_current_term(raft) ||
        raft_match_index(raft, message->server_id, &match) != 0 || result->rejected > match) {
        return false;
    }
    if (nl_log_allow(&g->log_limit, nl_clock_mono_ms(), 1, 10000, &suppressed)) {
        nl_log(NL_LOG_WARN, "raft", "a node lost entries that it had stored; sending them again",
               "node", nl_log_u64(message->server_id).s, "rejected", nl_log_u64(result->rejected).s,
               "stored", nl_log_u64(match).s, "holds", nl_log_u64(result->last_log_index).s, NULL);
    }
    struct raft_progress *progress =
        &raft->leader_state
             .progress[configurationIndexOf(&raft->configuration, message->server_id)];
    progress->match_index = 0;
    if (progress->state == PROGRESS__PIPELINE) {
        progress->state = PROGRESS__PROBE;
        progress->next_index = match + 1;
    }
    return true;
}

// While a follower waits for a snapshot, heartbeats behind that snapshot's last entry go to it.
// Until it has the snapshot it rejects them, and libraft 0.22 takes each rejection for a lost
// snapshot: it reads and sends it once more, twenty times a second. With a large state all workers
// soon did only that; the log's own writes waited behind them for seconds, and leaders stopped
// themselves for a disk that had nothing to do. So a rejection that comes while the snapshot is on
// its way gets an index that libraft takes for stale; the answer still counts as a sign of life.
//
// libraft's timeout, too, would begin anew: it starts before the snapshot is read. It is moved on
// as long as the snapshot is on its way or, as accepted heartbeats tell, being installed.
//
// A rejection that comes later says that the snapshot is lost. libraft only believes it if no newer
// one was stored here since, and would wait for its timeout, which another follower's snapshot
// moves on: the follower, and with it perhaps the majority, could be missing for as long as that
// goes on.
static void await_snapshot(struct nl_guard *g, struct raft_message *message) {
    struct raft *raft = g->io.data;
    struct raft_append_entries_result *result = &message->append_entries_result;
    const struct nl_guard_peer *peer = nl_guard_peer(g, message->server_id);
    unsigned i = configurationIndexOf(&raft->configuration, message->server_id);
    if (message->type != RAFT_APPEND_ENTRIES_RESULT || g->closing || peer == NULL ||
        raft_state(raft) != RAFT_LEADER || result->term != raft_current_term(raft) ||
        i == raft->configuration.n || progressState(raft, i) != PROGRESS__SNAPSHOT) {
        return;
    }
    bool on_its_way = g->snapshot_reads > 0 || peer->snapshot_queued ||
                      (peer->snapshot_sent_ms != 0 &&
                       g->inner.time(&g->inner) < peer->snapshot_sent_ms + SNAPSHOT_ARRIVES_MS);
    if (result->rejected == 0 || on_its_way) {
        progressUpdateSnapshotLastSend(raft, i);
        result->rejected += result->rejected != 0;
    } else if (result->rejected == raft->trail.snapshot.index) {
        progressAbortSnapshot(raft, i);
    }
}

// libraft asks whether it is in a pre-vote before it asks whether it is a candidate
// (recvRequestVoteResult), so a follower reads that from a byte of a pointer. Then it may take the
// term of a granted pre-vote, which nobody is in yet, and so end its leader's.
static bool is_late_vote(const struct raft *raft, const struct raft_message *message) {
    return message->type == RAFT_REQUEST_VOTE_RESULT && raft->state != RAFT_CANDIDATE;
}

// A node whose log has only the first entry is either new or has lost its data. It does not vote
// for a candidate with a longer log that could not tell the difference.
static bool is_untrusted_candidate(struct nl_guard *g, const struct raft_message *message) {
    uint32_t suppressed = 0;
    if (message->type != RAFT_REQUEST_VOTE || !g->needs_trust || g->closing ||
        raft_last_index(g->io.data) != 1 || message->request_vote.last_log_index <= 1) {
        return false;
    }
    const struct nl_guard_peer *peer = nl_guard_peer(g, message->server_id);
    if (peer != NULL && peer->trusted) {
        return false;
    }
    if (nl_log_allow(&g->log_limit, nl_clock_mono_ms(), 1, 10000, &suppressed)) {
        nl_log(
            NL_LOG_WARN, "raft",
            "not voting: this node has no data, and the candidate has not confirmed that it is new",
            "candidate", nl_log_u64(message->server_id).s, "next",
            "start the other nodes; if this node lost its data, run `nodelinkd rejoin`", NULL);
    }
    return true;
}

bool nl_sift_received(struct nl_guard *g, struct raft_message *message) {
    if ((message->type == RAFT_TIMEOUT_NOW && g->elect.takes_none) ||
        is_late_vote(g->io.data, message) || is_untrusted_candidate(g, message)) {
        return false;
    }
    if (message->type == RAFT_REQUEST_VOTE && !g->closing) {
        nl_elect_forget_silent_leader(g->io.data, g->inner.time(&g->inner));
        nl_elect_forget_disconnected_leader(&g->elect, g->io.data, g->inner.time(&g->inner));
    }
    if (message->type == RAFT_APPEND_ENTRIES && !g->closing) {
        nl_elect_heard_leader(&g->elect, g->io.data, message->server_id,
                              message->append_entries.term);
        skip_compacted(g->io.data, &message->append_entries);
        reject_old_term(g->io.data, &message->append_entries);
        stop_if_diverged(g, &message->append_entries);
    }
    if (drop_snapshot(g, message) || takes_back(g, message)) {
        return false;
    }
    await_snapshot(g, message);
    return true;
}
