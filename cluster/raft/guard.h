// Stands between libraft and its own disk and network backend (raft_uv).
//
// Disk: stops the node before libraft goes on when a write of term, vote or log fails, or when an
// append hangs: a leader whose disk failed or hangs keeps leading otherwise. Network: bounds what
// waits for a peer that doesn't read; messages beyond it are dropped, which Raft allows. Snapshots:
// encodes the state in a worker before the backend gets it, makes a leader's snapshot a state in a
// worker, and has large memory freed there. Loop thread only.
#ifndef NODELINK_CLUSTER_RAFT_GUARD_H
#define NODELINK_CLUSTER_RAFT_GUARD_H

#include <raft.h>
#include <raft/uv.h>
#include <stdint.h>
#include <uv.h>

#include "cluster/raft/elect.h"
#include "cluster/raft/mark.h"
#include "cluster/raft/reap.h"
#include "common/base/log.h"
#include "common/metrics/histogram.h"
#include "common/metrics/metrics.h"

#define NL_GUARD_PEERS_MAX 32

// What was told to one member, and what still waits to be written to it.
struct nl_guard_peer {
    uint64_t id;
    uint64_t seen_ms;         // monotonic; last message from it; 0: none
    uint64_t told_commit;     // the highest commit index a message to it lets it apply
    uint64_t hurry_until_ms;  // it waits for commits: see push.h
    bool sent_well;           // the latest end of a write to it was a good one
    uint64_t sent_ms;         // monotonic; when something was last sent to it
    // The last "accepted" that was sent to it: term, end of the log, when (monotonic ms; 0: none).
    uint64_t answered_term, answered_index, answered_ms;
    uint64_t sent_term, sent_index;  // the last entry that was sent to it: see flow.h
    size_t queued_messages;
    size_t queued_bytes;
    bool snapshot_queued;
    bool trusted;                // see nl_raft_trust_candidate
    bool just_seen;              // since the last step
    bool catching_up;            // from a snapshot: see catch_up.h
    raft_time snapshot_sent_ms;  // libraft's clock; the latest that was written whole; 0: none
    struct nl_elect_peer elect;
};

struct nl_guard_hooks {
    void *user;
    // The library returned from an event: state may have changed.
    void (*stepped)(void *user);
    void (*fatal)(void *user, int cause, const char *why);  // does not return
    // A message of our own came from a member, or may be lost on the way to it (side.h).
    void (*side)(void *user, uint64_t from, const uint8_t *data, size_t len);
    void (*side_lost)(void *user, uint64_t to);
    // In a worker thread: encodes the frozen state into *ret (malloc). NL_OK or an error, which
    // is fatal.
    int (*snapshot_write)(void *user, uint8_t **ret, size_t *ret_len);
    // In a worker thread: makes ready what libraft will ask to be restored once the bytes are
    // stored.
    void (*snapshot_load)(void *user, const uint8_t *data, size_t len);
};

struct nl_guard_append;
struct nl_guard_snapshot;

struct nl_guard {
    struct raft_io io;     // what libraft is given
    struct raft_io inner;  // raft_uv's
    uv_loop_t *loop;
    struct nl_guard_hooks hooks;
    raft_io_tick_cb tick_cb;
    raft_io_recv_cb recv_cb;
    raft_io_close_cb close_cb;
    bool closing;
    bool inner_closed;
    struct nl_guard_append *appends;  // under way, oldest first
    bool hold_appends;
    bool needs_trust;   // see nl_raft_trust_candidate
    bool hears_commit;  // inside of libraft's call for a pushed commit index (push.h)
    bool held;          // what the others send is dropped, but our own messages (side.h)
    struct nl_guard_snapshot *snapshot;  // under way, or NULL
    uint64_t read_index, read_term;      // of the snapshot that was last read to be sent
    unsigned snapshot_reads;             // under way, to be sent
    struct nl_reaper reaper;             // closing waits for it
    struct nl_guard_peer peers[NL_GUARD_PEERS_MAX];
    unsigned n_peers;
    uint64_t watch_ms;  // when the watchdog last looked
    uint64_t snapshots_taken;
    uint64_t snapshot_index;          // of the last one that was stored; 0: none since the start
    uint64_t log_bytes, log_entries;  // appended since the last snapshot was begun
    uint64_t base_bytes;  // of that snapshot, and of the later entries that the start loaded
    struct nl_mark mark;  // opened by the owner
    uint64_t next_index;  // of the log: what is appended next
    uint64_t cuts;        // how often its end was cut off
    struct nl_elect elect;
    struct nl_log_limit log_limit;
    struct nl_histogram_recent append_us;
    struct nl_metrics_histogram append_times;  // of all since the start
};

// `guard->inner` is initialised by raft_uv_init before.
void nl_guard_init(struct nl_guard *guard, uv_loop_t *loop, const struct nl_guard_hooks *hooks);
// libraft looks at its clock, as at each heartbeat, if this node doesn't lead.
void nl_guard_tick(struct nl_guard *guard);
// As nl_raft_take_over.
void nl_guard_take_over(struct nl_guard *guard, uint64_t leader);
// To be called about every 100 ms.
void nl_guard_watch(struct nl_guard *guard);
struct nl_guard_peer *nl_guard_peer(struct nl_guard *guard, uint64_t id);  // NULL: too many
// Appends that libraft asks for between these two begin at the release, behind the messages of the
// same step: a leader may write while its followers do (Ongaro's thesis, 10.2.1), and beginning a
// write costs as long as a message takes. Other orders (the write first, or between two messages)
// are no faster. libraft keeps an append's entries until its callback.
void nl_guard_hold_appends(struct nl_guard *guard);
void nl_guard_release_appends(struct nl_guard *guard);

#endif
