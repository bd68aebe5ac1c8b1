// Decides when a node stands for election and when it starts to vote for others. libraft leaves
// both to chance; this module replaces its random timeouts with a fixed order. It changes timing
// only: the rules for terms, votes and logs stay libraft's. design.md, "Elections", explains the
// times. T is the election timeout. Loop thread only; no I/O.
#ifndef NODELINK_CLUSTER_RAFT_ELECT_H
#define NODELINK_CLUSTER_RAFT_ELECT_H

#include <raft.h>
#include <stdbool.h>
#include <stdint.h>

// What the answers to pings show about another member.
struct nl_elect_peer {
    uint64_t boot;  // the number of its current start; 0: not known
    unsigned round_trip_ms;
    raft_time measured_at;  // 0: never
};

enum nl_elect_contact {
    NL_ELECT_CONNECTED,
    NL_ELECT_DISCONNECTED,  // the leader's connection closed: vote for others
    NL_ELECT_REFUSED,       // and its port refused a new one: stand for election early
};

struct nl_elect {
    bool late;               // stands T later: another node would be the better leader
    bool takes_none;         // a leader that hands over must choose another node
    unsigned round_trip_ms;  // to the farthest voter other than the leader

    // The sender of the latest valid AppendEntries, and its term.
    raft_id leader;
    raft_term leader_term;
    enum nl_elect_contact contact;
    raft_time early_from;  // NL_ELECT_REFUSED: the early order of candidates starts here
    bool was_writing;      // at the previous step

    // The rate limit: no early election before this time, unless `suspect` restarts.
    raft_time cooldown_until;
    raft_id suspect;

    unsigned regular_ms;  // the timeout without an early election or a promise
    unsigned timeout_ms;  // as last given to libraft; any other value is a new random draw
    raft_time promised_until;
    bool promised;           // since the leader was last heard
    raft_time heard, shown;  // see nl_elect_keep_lead
};

// Call after each step. Replaces the timeout that libraft drew.
void nl_elect_plan(struct nl_elect *elect, struct raft *raft);
// The time until this node stands for election; UINT64_MAX if it leads.
uint64_t nl_elect_left_ms(struct raft *raft, raft_time now);
// Call before libraft checks its clock. libraft steps down when no majority has answered for T.
// With packet loss that happens to leaders that no other node could replace, so this makes it 3 T.
void nl_elect_keep_lead(struct nl_elect *elect, struct raft *raft, raft_time now);
// This node granted a pre-vote.
void nl_elect_promised(struct nl_elect *elect, struct raft *raft, raft_time now);
// Call both before libraft handles a request for a vote.
void nl_elect_forget_silent_leader(struct raft *raft, raft_time now);
void nl_elect_forget_disconnected_leader(struct nl_elect *elect, struct raft *raft, raft_time now);

// An AppendEntries of this term arrived from member `id`.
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
// The round trip to plan with; 0 if the member has not answered recently.
unsigned nl_elect_round_trip_ms(const struct nl_elect_peer *peer, const struct raft *raft,
                                raft_time now);

#endif
