// The Raft instance of this node with the state machine behind it. What cluster/ builds on; it
// hides libraft. Loop thread only.
#ifndef NODELINK_CLUSTER_RAFT_RAFT_NODE_H
#define NODELINK_CLUSTER_RAFT_RAFT_NODE_H

#include <stddef.h>
#include <stdint.h>
#include <uv.h>

#include "cluster/raft/frame.h"
#include "cluster/raft/members.h"
#include "cluster/raft/wire/member.h"
#include "cluster/state/state.h"
#include "common/metrics/metrics.h"

struct nl_raft_node;

struct nl_raft_options {
    uv_loop_t *loop;
    const char *cluster_name;
    uint64_t id;
    const char *dir;  // libraft's files; exists
    const char *listen_address;
    const struct nl_raft_member *members;
    size_t n_members;
    bool bootstrap;  // dir is empty: write the first configuration
    // The log comes from the others. As long as there is none nothing of Raft's is taken or voted
    // for, until nl_raft_admit.
    bool joins;
    uint64_t directory;  // the id of this node's data directory; 0: none
    const uint8_t *secret;
    size_t secret_len;
    const struct nl_raft_tls *tls;                   // NULL: connections are plain; not kept
    uint32_t heartbeat_ms, election_timeout_ms;      // not 0
    uint32_t snapshot_threshold, snapshot_trailing;  // not 0
    uint64_t snapshot_bytes;                         // not 0
    struct nl_state *state;                          // borrowed, outlives the node
};

struct nl_raft_events {
    // From inside the library: no nl_raft_* function may be called.
    nl_effect_cb on_effect;
    void (*on_restored)(void *user);
    // Outside the library, after anything that may have changed role, term, leader, commit or
    // applied index.
    void (*on_step)(void *user);
    // Outside the library. A message that a member sent with nl_raft_send_side.
    void (*on_side)(void *user, uint64_t from, const uint8_t *data, size_t len);
    // Outside the library, not from inside nl_raft_send_side: messages to this member that were
    // taken may have been lost.
    void (*on_side_lost)(void *user, uint64_t to);
    // Outside the library, before on_step. Another configuration is in force: nl_raft_servers.
    void (*on_members)(void *user);
    // Decides whether a member with this data directory may connect; 0: of an older version. May be
    // NULL. If it is set, a node whose log has only the first entry needs nl_raft_trust_candidate.
    bool (*accepts)(void *user, uint64_t id, uint64_t directory);
    // Does not return. `cause`: as in cluster.h.
    void (*on_fatal)(void *user, int cause, const char *why);
};

enum nl_raft_role {
    NL_RAFT_UNAVAILABLE,
    NL_RAFT_FOLLOWER,
    NL_RAFT_CANDIDATE,
    NL_RAFT_LEADER,
    NL_RAFT_LEARNER,
};

struct nl_raft_info {
    enum nl_raft_role role;
    uint64_t term, commit, applied, last, leader;
    uint64_t snapshots_taken;
};

// The configuration in force, committed or not.
struct nl_raft_servers {
    uint64_t index;  // of the log entry that has it; 0: no log
    bool committed;
    bool named;  // each has a name and a gRPC address; else NULL: the settings know them
    size_t n;
    struct nl_members_one *list;  // id, name, addresses, role and `replaces` are set
};

// Strings and secret are borrowed until nl_raft_close is done, the members during the call. Reads
// the directory (blocking). NL_EBUSY (address), NL_EINVAL, NL_ECORRUPT, NL_EIO, NL_ENOMEM with a
// sentence in error_text; handles may then need further turns of the loop to close.
int nl_raft_open(const struct nl_raft_options *options, const struct nl_raft_events *events,
                 void *user, struct nl_raft_node **ret, char *error_text, size_t error_size);
// Not from inside on_effect or on_restored. Pending requests end with NL_EUNKNOWN, then frees and
// calls done.
void nl_raft_close(struct nl_raft_node *node, void (*done)(void *user), void *user);

void nl_raft_info(struct nl_raft_node *node, struct nl_raft_info *ret);
// Of the appends of the last half to whole minute; 0: none. Costs a scan: not for every event.
uint64_t nl_raft_append_p99_us(const struct nl_raft_node *node);
// Borrowed from the node.
struct nl_raft_figures {
    const struct nl_metrics_histogram *append;  // until on the disk
    const struct nl_metrics_histogram *commit;  // leader: from the append until applied here
    uint64_t log_bytes, log_entries;            // since the last snapshot was begun
};
void nl_raft_figures(const struct nl_raft_node *node, struct nl_raft_figures *ret);
// Monotonic ms of the last message of this member; 0: none yet.
uint64_t nl_raft_seen_ms(const struct nl_raft_node *node, uint64_t id);
// Why TLS fails when this node connects to the member, or "". Valid until the loop continues.
const char *nl_raft_tls_error(const struct nl_raft_node *node, uint64_t id);
// How long what is sent to this member now takes on its way, with what waits before it; 0: not
// known.
uint32_t nl_raft_behind_ms(const struct nl_raft_node *node, uint64_t id);
// Returns true if the connection to this member is open, and its host acknowledges what is sent.
bool nl_raft_host_acknowledges(const struct nl_raft_node *node, uint64_t id);
// NL_MEMBER_ROLE_...; NULL: not in the configuration.
const char *nl_raft_member_role(const struct nl_raft_node *node, uint64_t id);
// Somebody waits at this member for what is committed from now on (push.h).
void nl_raft_hurry(struct nl_raft_node *node, uint64_t id);
// The list is the caller's: nl_raft_servers_free. NL_ENOMEM.
int nl_raft_servers(const struct nl_raft_node *node, struct nl_raft_servers *ret);
void nl_raft_servers_free(struct nl_raft_servers *servers);
// The leader puts a new configuration into the log. NL_ENOTLEADER; NL_EAGAIN: not before the last
// one is committed, and an entry of this term.
int nl_raft_change(struct nl_raft_node *node, const struct nl_members_one *list, size_t n);
// Whom this node talks to from now on, and where; copied. by_id: nodes prove their ids to each
// other, not their addresses, which may be about to change. settled: the list is committed; if not,
// this node also looks for them where the last committed configuration has them. NL_ENOMEM.
int nl_raft_set_peers(struct nl_raft_node *node, const struct nl_raft_member *members, size_t n,
                      bool by_id, bool settled);
// The cluster counts on nothing that this node had and has no more: the log may come.
void nl_raft_admit(struct nl_raft_node *node);
// This member would know if this node had run before, so it may get this node's first vote.
void nl_raft_trust_candidate(struct nl_raft_node *node, uint64_t id);
// Sends a message to a member on the connection that Raft uses, where it gets there without
// another thread (side.h). Copies it. false: certainly not sent; there may be another way. true: it
// may still be lost, without a word.
bool nl_raft_send_side(struct nl_raft_node *node, uint64_t to, const void *data, size_t len);
#define NL_SIDE_BYTES_MAX (512u * 1024)  // longer ones are never sent so
// It leads, and an entry of its term is committed: before that it may not know all that is.
bool nl_raft_leads_firmly(const struct nl_raft_node *node);
// Leader only: highest index known to be on that member's disk; else 0.
uint64_t nl_raft_match(const struct nl_raft_node *node, uint64_t id);

// result: NL_OK (committed and applied here) or NL_EUNKNOWN (leadership lost, closing: it may
// still be committed). Outside the library.
typedef void (*nl_raft_done)(void *user, int result);

// Appends one entry. Takes the frame's content when NL_OK is returned. NL_ENOTLEADER, NL_ENOMEM:
// nothing was done.
int nl_raft_append(struct nl_raft_node *node, struct nl_frame *frame, nl_raft_done done,
                   void *user);
// done(NL_OK): this node led when the barrier was asked for, and has applied everything that was
// committed then. NL_ENOTLEADER, NL_ENOMEM.
int nl_raft_barrier(struct nl_raft_node *node, nl_raft_done done, void *user);
// Asks a voter to take over; done when it did or the election timeout passed. NL_ENOTLEADER,
// NL_EAGAIN (one is under way), NL_EINVAL.
int nl_raft_transfer(struct nl_raft_node *node, uint64_t id, nl_raft_done done, void *user);
// At a follower that `leader` asked for it on another way than the Raft connection, where its word
// might wait for long: stands for election at once, if `leader` leads and no write of the log is
// under way. The others vote as if the leader had handed over: for a log as long as theirs.
void nl_raft_take_over(struct nl_raft_node *node, uint64_t leader);
// Another node would be the better leader. late: this one stands for election an election timeout
// after it could. takes_none: it lets no leader hand over to it.
void nl_raft_hold_back(struct nl_raft_node *node, bool late, bool takes_none);
// A member answered a ping after `trip_ms`; `boot` is the number of its current start. Election
// times depend on both (elect.h).
void nl_raft_ping_answered(struct nl_raft_node *node, uint64_t id, uint64_t boot, uint64_t trip_ms);
// The state as it is at `index`, or later, is to be stored soon, not only when the log is long.
void nl_raft_want_snapshot(struct nl_raft_node *node, uint64_t index);
uint64_t nl_raft_snapshot_index(const struct nl_raft_node *node);
// An estimate of the free disk space that the next snapshot needs.
uint64_t nl_raft_snapshot_space(const struct nl_raft_node *node);  // stored since the start; or 0
// How many bytes more the disk may take before the node can't lead; any number until the first
// call.
void nl_raft_room(struct nl_raft_node *node, uint64_t bytes);
// Reads the TLS files again for new connections (blocking); NL_OK too without TLS. NL_EIO,
// NL_EINVAL, NL_ENOMEM with a sentence: the last good ones stay.
int nl_raft_reload_tls(struct nl_raft_node *node, char *error_text, size_t error_size);

#endif
