// One node's part of the cluster: the Raft instance with the state machine, proposals from
// this node to whoever leads, linearizable reads, the links to the other nodes.
//
// Loop thread only. Owns the data directory. server/ builds on this header alone; raft.h is
// included in cluster/raft/ only.
#ifndef NODELINK_CLUSTER_CLUSTER_H
#define NODELINK_CLUSTER_CLUSTER_H

#include <stddef.h>
#include <stdint.h>
#include <uv.h>

#include <nodelink/v1/command.pb-c.h>
#include <nodelink/v1/peer.pb-c.h>

#include "cluster/state/state.h"
#include "cluster/storage/restore.h"
#include "common/base/crypto.h"
#include "common/rpc/rpc.h"

struct nl_cluster;
struct nl_metrics;

struct nl_cluster_options {
    uv_loop_t *loop;
    struct nl_rpc *rpc;
    const char *cluster_name;
    uint64_t id;
    const char *name;
    const char *version;
    const char *data_dir;      // made 0700 if missing
    const char *raft_address;  // to listen on
    // Who the nodes are, this one included. Once a member was added or removed the log knows it
    // better, and these are only the ones to ask first.
    const struct nl_cluster_member *members;
    size_t n_members;
    bool bootstrap;         // an empty data_dir may be made a node of a new cluster
    const uint8_t *secret;  // shared by the nodes: authenticates peers; never logged
    size_t secret_len;
    // Of the connections to and from the other nodes, gRPC's and Raft's: all three files; NULL:
    // plain.
    const struct nl_rpc_tls *tls;
    uint32_t heartbeat_ms;         // 0: 50
    uint32_t election_timeout_ms;  // 0: 300
    uint32_t snapshot_threshold;   // entries; 0: 8192
    uint32_t snapshot_trailing;    // entries kept behind a snapshot; 0: 4096
    uint64_t snapshot_bytes;       // of log since the last one bring it forward; 0: 128 MiB
    uint64_t disk_free_min;        // bytes; below it writes are refused; 0: 64 MiB
    const char *http_url;          // "https://host:port", for the others to tell; NULL: none
    struct nl_state_limits limits;
};

enum nl_cluster_role {
    NL_ROLE_UNAVAILABLE,
    NL_ROLE_FOLLOWER,
    NL_ROLE_CANDIDATE,
    NL_ROLE_LEADER,
    NL_ROLE_LEARNER,
};
const char *nl_cluster_role_name(enum nl_cluster_role role);

struct nl_cluster_events {
    // Each effect of each applied command, in order, on every node. Effects of the log's entries
    // that apply inside nl_cluster_open are not announced: after it, as after on_restored,
    // everything derived is built from the state. Must not call back into
    // nl_cluster_* functions that change something (post it to the loop instead); proposing is
    // allowed.
    void (*on_effect)(void *user, const struct nl_effect *effect);
    // The state was replaced by a snapshot: everything derived from effects must be rebuilt.
    void (*on_restored)(void *user);
    // The whole history, for the audit log: every effect, also inside nl_cluster_open and while
    // closing. effect NULL: a snapshot replaced the state. May only read `state`. NULL is allowed.
    void (*on_history)(void *user, const struct nl_state *state, const struct nl_effect *effect);
    // Role, term or known leader changed. leader 0: none known.
    void (*on_role)(void *user, enum nl_cluster_role role, uint64_t term, uint64_t leader);
    // Other members, or other addresses of theirs: nl_cluster_peer_next. NULL is allowed.
    void (*on_members)(void *user);
    // Another node has probably failed (nl_cluster_peer_status.gone). NULL is allowed.
    void (*on_gone)(void *user, uint64_t id, const char *name);
    // This node is no member any more, for good: it should stop, and not start again. Once. NULL is
    // allowed.
    void (*on_removed)(void *user);
    // The node must stop at once (disk error, corrupt log, bug): says why; the callee exits the
    // process without touching the data directory. Does not return. `cause` is NL_ECORRUPT or
    // NL_EVERSION if the node's data cannot be used. After any other error, a restart may help.
    void (*on_fatal)(void *user, int cause, const char *why);
};

// Loads or makes the data directory (identity checked: cluster name, node id), starts Raft and
// the links. NL_ECLOSED (the node was removed from the cluster), NL_EBUSY (address or directory in
// use), NL_EINVAL (another node's directory, empty directory without bootstrap), NL_ECORRUPT,
// NL_EIO: with a sentence in error_text that says what to do; nothing on disk was changed then.
int nl_cluster_open(const struct nl_cluster_options *options,
                    const struct nl_cluster_events *events, void *user, struct nl_cluster **ret,
                    char *error_text, size_t error_size);
// An empty directory that is to be a node's.
struct nl_cluster_found {
    const char *data_dir, *cluster_name;
    uint64_t id;
    // Of a node that joins a cluster that is there, as a new member: its log comes from the others.
    // Else it is one of those that begin a cluster.
    bool joins;
    uint64_t called;          // what the settings of this node say for its id; 0: `id`
    const char *incarnation;  // of the cluster that it joins; NULL or "": it has none
};
// Makes it one; the first start needs no `bootstrap` then. Of a node that is there already:
// nothing. Blocking; errors as of nl_cluster_open.
int nl_cluster_found(const struct nl_cluster_found *found, char *error_text, size_t error_size);
// Pending proposals end with NL_EUNKNOWN or NL_ECANCELED. Then frees and calls done.
void nl_cluster_close(struct nl_cluster *cluster, void (*done)(void *user), void *user);

// Makes new Raft connections use the current TLS files (nl_tls_files_reload with `force`). NL_OK
// too without TLS. After NL_EIO, NL_EINVAL or NL_ENOMEM, with a message, the last good ones stay.
int nl_cluster_reload_tls(struct nl_cluster *cluster, char *error_text, size_t error_size);

const struct nl_state *nl_cluster_state(const struct nl_cluster *cluster);
uint64_t nl_cluster_id(const struct nl_cluster *cluster);
// The number of this start. Rises with every start that took part: it is on the disk before
// anything that carries it is sent.
uint64_t nl_cluster_boot(const struct nl_cluster *cluster);
// Whether this node has caught up with a leader since it started. Until then, its state may lack
// even entries that it had applied before the restart.
bool nl_cluster_has_caught_up(const struct nl_cluster *cluster);

// The feature version that all members support (nl_state_common_rules), with which this node stamps
// its commands. A member that was never up counts as the oldest supported version. *ret_node (may
// be NULL) is a member with the lowest version, or 0 if all support this program's.
uint32_t nl_cluster_rules(const struct nl_cluster *cluster, uint64_t *ret_node);

// ---- writes ----------------------------------------------------------------

// `command` has its body set; proposer, boot, sequence, ack_below and time are stamped here. It is
// packed at once; the caller keeps it. Goes to the leader, wherever it is, in batches, and again
// after an ambiguous failure (the state machine drops duplicates) until it applied on this node
// or the deadline passed.
// result: NL_OK with the outcome, at `index` and `term` (already applied on this node);
// NL_ENOQUORUM, NL_EFULL, NL_ETIMEOUT: nothing was done and nothing will be;
// NL_EUNKNOWN: it was sent and no word came: it may apply. The sequence is then filled with a Noop
// in the background, so that afterwards it can't apply late.
typedef void (*nl_propose_cb)(void *user, int result, struct nl_outcome outcome, uint64_t index,
                              uint64_t term);
// NL_OK: done will be called (never from inside this call). NL_EFULL: too many in flight, or the
// disk is nearly full; NL_ETOOBIG: nearly 4 MiB; NL_ECANCELED: closing.
// timeout_ms 0: 10 s.
int nl_cluster_propose(struct nl_cluster *cluster, Nodelink__V1__Command *command,
                       uint64_t timeout_ms, nl_propose_cb done, void *user);

// ---- reads -----------------------------------------------------------------

// Linearizable: done(NL_OK) when this node has applied everything that was committed at the call.
// Reads asked for while a round is under way share the next one. NL_ENOQUORUM/NL_ETIMEOUT else.
typedef void (*nl_read_cb)(void *user, int result, uint64_t index, uint64_t term);
int nl_cluster_read(struct nl_cluster *cluster, uint64_t timeout_ms, nl_read_cb done, void *user);
// done when this node has applied min_index; NL_ETIMEOUT.
int nl_cluster_wait_applied(struct nl_cluster *cluster, uint64_t min_index, uint64_t timeout_ms,
                            nl_read_cb done, void *user);

// ---- backup ----------------------------------------------------------------

struct nl_cluster_backup {
    int fd;                   // the callee's: a snapshot, from its beginning
    uint64_t index, term;     // of the last entry in it
    uint64_t current_term;    // of this node
    const char *incarnation;  // "": of a cluster that was never restored
};
// result: NL_OK; as of a read; NL_EIO: the snapshot is not there; NL_EFULL: no disk space for it.
typedef void (*nl_backup_cb)(void *user, int result, const struct nl_cluster_backup *backup);
// The state with everything that was acknowledged before this call; takes as long as a snapshot.
// Errors as of nl_cluster_read.
int nl_cluster_backup(struct nl_cluster *cluster, nl_backup_cb done, void *user);
const char *nl_cluster_backup_error(int result);

// ---- members ---------------------------------------------------------------

enum nl_cluster_verb { NL_CLUSTER_ADD, NL_CLUSTER_REMOVE, NL_CLUSTER_MOVE, NL_CLUSTER_LEAD };

struct nl_cluster_change {
    enum nl_cluster_verb verb;
    // To add one: name and addresses, the cluster gives the id. To move one: id and new addresses.
    // Else the id alone.
    struct nl_cluster_member member;
    uint64_t replaces;  // to add one: the member that goes when the new one has a vote; 0: none
    bool dry;           // nothing is done: whether it could be now
};
struct nl_cluster_changed {
    uint64_t id;              // of the member
    const char *why;          // a sentence: why it is refused, or what it still waited for; or ""
    bool even;                // a warning: it leaves two voters, or four
    const char *incarnation;  // of the cluster; "": none
};
// result: NL_OK: done, and committed; NL_EINVAL: refused; NL_ETIMEOUT: `why` says what it waited
// for, and it may still come about.
typedef void (*nl_change_cb)(void *user, int result, const struct nl_cluster_changed *changed);
// Through any node. One that was added gets the log and a vote by itself once its machine is there
// (nl_cluster_found with `joins`). NL_OK: done will be called, never from inside this call.
// NL_EFULL: 16 are under way; NL_ECANCELED; NL_ENOMEM.
int nl_cluster_change(struct nl_cluster *cluster, const struct nl_cluster_change *change,
                      uint64_t timeout_ms, nl_change_cb done, void *user);

// ---- peers -----------------------------------------------------------------

// For the composition: PeerService's Link is served by nl_cluster_serve_link (a stream method's
// start); its `authorize` is nl_cluster_authorize_peer, which ends a call without the right
// credential with UNAUTHENTICATED and returns false.
void nl_cluster_serve_link(struct nl_cluster *cluster, struct nl_rpc_call *call);
bool nl_cluster_authorize_peer(struct nl_cluster *cluster, struct nl_rpc_call *call);
// Channel to another node with room for one more call, and the metadata that authenticates this
// one (both borrowed, valid until close); NULL for an unknown id, without memory, and while 8192
// calls are open to that node. For calls of other PeerService methods.
struct nl_rpc_channel *nl_cluster_peer_channel(struct nl_cluster *cluster, uint64_t node_id);
const struct nl_rpc_metadata *nl_cluster_peer_metadata(struct nl_cluster *cluster);
// Changes with each restore or recovery; "": there was none.
const char *nl_cluster_incarnation(const struct nl_cluster *cluster);
// With which a process that is no node yet calls PeerService.ChangeMember, as the node `id`:
// metadata NL_METADATA_PEER_AUTH beside NL_METADATA_PEER. Any thread.
void nl_cluster_credential(const char *cluster_name, uint64_t id, const uint8_t *secret,
                           size_t secret_len, char ret[2 * NL_SHA256_LEN + 1]);

// ---- time ------------------------------------------------------------------

// The wall clock to judge the state's times by: this node's own, as long as the other nodes' clocks
// agree. 0: not known yet; before that this node proposes nothing.
uint64_t nl_cluster_wall_ms(const struct nl_cluster *cluster);
// Whether a majority of the nodes respond, and confirm that it is no later than that time.
bool nl_cluster_clock_has_majority(const struct nl_cluster *cluster);

// ---- status ----------------------------------------------------------------

struct nl_cluster_peer_status {
    uint64_t id;
    const char *name, *raft_address, *grpc_address;
    const char *role;       // NL_MEMBER_ROLE_...
    uint64_t replaces;      // the member that goes when this one has a vote; 0: none
    uint64_t last_seen_ms;  // since the last word from it on any link; UINT64_MAX: never
    uint64_t unreached_ms;  // since its last answer over gRPC; 0: it answers
    bool cut_off;           // it says that it gets nothing into the log
    bool backlog;           // it says that new connections have to wait
    bool retires;           // it says that it is about to stop
    bool rejects;           // the node at its address rejects this node's credential
    bool lost_data;         // this node refuses it, because it has a new data directory
    uint64_t boot;          // as it last said; 0: not known
    // While this node leads: the highest index known to be on that member's disk; else 0.
    uint64_t match_index;
    const char *http_url;  // of its HTTP API, as it last said; "": not known, or none
    uint64_t applied;      // as it last said; 0: not known
    // It has probably failed: neither this node nor the majority that this node hears has heard it
    // for an election timeout. This is only a hint. An isolated node considers no node gone.
    bool gone;
    // The members from which it has had no Raft message for several seconds, as it last said. Valid
    // until the event loop continues.
    const uint64_t *unheard;
    size_t n_unheard;
    const char *tls_error;  // why TLS fails when this node connects to its Raft port; or ""
};

// Tells the other nodes whether new connections have to wait at this one.
void nl_cluster_set_backlog(struct nl_cluster *cluster, bool backlog);

struct nl_cluster_status {
    enum nl_cluster_role role;
    uint64_t term, commit, applied, leader;
    uint64_t leader_known_ms;  // for how long this leader is known; 0 when none
    uint64_t leaderless_ms;    // for how long none is known; 0 when one is
    uint64_t unreached_ms;     // for how long one is known and no request gets there; else 0
    bool quorum;               // leader: heard from a majority lately; follower: hears its leader
    bool disk_full;            // this node's: see nl_cluster_disk
    uint64_t fsync_p99_us;
    uint64_t snapshots_taken;
    // The longest turn of the loop thread, waiting for events not counted: what an event may have
    // had to wait. In the last one to two seconds, in the last half to whole minute, since start.
    uint64_t loop_lag_us, loop_lag_minute_us, loop_lag_max_us;
    uint64_t disk_free_bytes, disk_free_min;  // of the data directory
};
void nl_cluster_status(struct nl_cluster *cluster, struct nl_cluster_status *ret);
// This node's figures of Raft, its proposals and reads (common/metrics/metrics.h).
void nl_cluster_metrics(struct nl_cluster *cluster, struct nl_metrics *m);
// How full what waits here is; at its limit more is refused.
struct nl_cluster_queue {
    const char *name;
    uint64_t depth, limit;
};
#define NL_CLUSTER_QUEUES 3
void nl_cluster_queues(const struct nl_cluster *cluster,
                       struct nl_cluster_queue ret[NL_CLUSTER_QUEUES]);
// The room on a node's disk, this one's too, as the node last said.
struct nl_cluster_disk {
    bool known;  // false: it has not answered a ping yet
    bool full;   // too little to write: it gives up the lead if another node has room
    uint64_t free_bytes, free_min;
};
struct nl_cluster_disk nl_cluster_disk(struct nl_cluster *cluster, uint64_t id);
// Writes are refused because no node that could lead has room on its disk: a sentence with their
// names, what is free and what to do. false, and an empty text: that is not so.
bool nl_cluster_no_room(struct nl_cluster *cluster, char *text, size_t size);
// Members by id, this node included; NULL ends. Borrowed until the next loop turn.
const struct nl_cluster_peer_status *nl_cluster_peer_next(struct nl_cluster *cluster,
                                                          uint64_t after_id);
// This node is about to stop: it takes the lead from now on only if no other can.
void nl_cluster_retire(struct nl_cluster *cluster);
// Graceful: hands leadership to the most caught-up voter, if this node leads; before others to one
// that has room on its disk, and to none that retires. done when it no longer leads, all others
// that answer retire, or timeout_ms passed.
void nl_cluster_step_down(struct nl_cluster *cluster, uint64_t timeout_ms, void (*done)(void *user),
                          void *user);
// The Links from other nodes end as soon as what came on them is answered. When no new one comes:
// else they would be there again.
void nl_cluster_end_links(struct nl_cluster *cluster);

#endif
