// Decides when a node stands for election and when it starts to vote for others. This module
// replaces libraft's random timeouts with a fixed order of candidates. It changes only the timing:
// libraft's rules for terms, votes and logs still apply. design.md, "Elections", explains the
// times. T is the election timeout. Loop thread only; no I/O.
#ifndef NODELINK_CLUSTER_RAFT_ELECT_H
#define NODELINK_CLUSTER_RAFT_ELECT_H

#include <raft.h>
#include <stdint.h>

// Measurements of another member, taken from its ping replies.
struct nl_elect_peer {
    uint64_t boot;  // the member's boot counter; 0: not known
    unsigned round_trip_ms;
    raft_time measured_at;  // 0: never
};

enum nl_elect_contact {
    NL_ELECT_CONNECTED,
    NL_ELECT_DISCONNECTED,  // the leader's connection closed: vote for others
    // The leader's port also refused a new connection: stand for election early.
    NL_ELECT_REFUSED,
};

struct nl_elect {
    // Delays this node's candidacy by one election timeout, because another node would lead better.
    bool late;
    bool takes_none;         // this node refuses leadership transfers
    unsigned round_trip_ms;  // to the farthest voter other than the leader

    // The sender of the latest valid AppendEntries, and its term.
    raft_id leader;
    raft_term leader_term;
    enum nl_elect_contact contact;
    // With NL_ELECT_REFUSED: the time from which the delay of the early election is counted.
    raft_time early_from;
    bool was_writing;  // the log was being written at the previous step

    // Rate limit: no early election starts before this time, unless the node `suspect` restarts.
    raft_time cooldown_until;
    raft_id suspect;

    unsigned regular_ms;  // the timeout without an early election or a granted pre-vote
    // The timeout last given to libraft. Any other value means that libraft drew a new random one.
    unsigned timeout_ms;
    raft_time promised_until;
    bool promised;           // a pre-vote was granted since the leader was last heard
    raft_time heard, shown;  // see nl_elect_keep_lead
    raft_time ticked_at;     // see nl_elect_discount_stall; 0: never
};

// Replaces libraft's random election timeout with the planned one. Call this after each Raft step.
void nl_elect_plan(struct nl_elect *elect, struct raft *raft);
// The time until this node stands for election; UINT64_MAX if it leads.
uint64_t nl_elect_left_ms(struct raft *raft, raft_time now);
// Call this first at each tick. A stalled node has not read its sockets, so the stall says nothing
// about the other nodes. Of the time between two ticks, at most T/3 counts as their silence.
void nl_elect_discount_stall(struct nl_elect *elect, struct raft *raft, raft_time now);
// Call this before libraft checks its timers. libraft steps down when no majority has answered for
// one election timeout. With packet loss, that removes leaders that no other node could replace, so
// this function extends the limit to three timeouts.
void nl_elect_keep_lead(struct nl_elect *elect, struct raft *raft, raft_time now);
// Call this when this node has granted a pre-vote.
void nl_elect_promised(struct nl_elect *elect, struct raft *raft, raft_time now);
// Call both before libraft handles a request for a vote.
void nl_elect_forget_silent_leader(struct raft *raft, raft_time now);
void nl_elect_forget_disconnected_leader(struct nl_elect *elect, struct raft *raft, raft_time now);

// Call this when an AppendEntries message of `term` arrives from member `id`.
void nl_elect_heard_leader(struct nl_elect *elect, const struct raft *raft, raft_id id,
                           raft_term term);
// The connection from member `id` closed. Returns true if the caller should probe the member.
bool nl_elect_disconnected(struct nl_elect *elect, const struct raft *raft, raft_id id,
                           raft_time now);
// Member `id` refused the probe. Returns true if this starts an early election.
bool nl_elect_refused(struct nl_elect *elect, const struct raft *raft, raft_id id, raft_time now);

// Member `id` answered a ping after `trip_ms`.
void nl_elect_ping_answered(struct nl_elect *elect, struct nl_elect_peer *peer, raft_id id,
                            uint64_t boot, uint64_t trip_ms, raft_time now);
// Returns the member's estimated round-trip time, or 0 if it has not answered recently.
unsigned nl_elect_round_trip_ms(const struct nl_elect_peer *peer, const struct raft *raft,
                                raft_time now);

#endif
