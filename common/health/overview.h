// What the answers of the nodes mean together: the cluster's health, each node's state, where
// they disagree and what to do next. Pure: no calls, no clock.
#ifndef NODELINK_COMMON_HEALTH_OVERVIEW_H
#define NODELINK_COMMON_HEALTH_OVERVIEW_H

#include <jansson.h>
#include <nodelink/v1/control.pb-c.h>
#include <stddef.h>
#include <stdint.h>

// One node's response to GetStatus, or the reason why there is none.
struct nl_node_answer {
    const char *address;
    const Nodelink__V1__GetStatusReply *reply;  // NULL: no response; then the rest applies
    const char *error;
    const char *tls_next;    // the next step if TLS verification failed; otherwise NULL
    const char *proxy_next;  // the next step if the client's HTTP proxy failed; otherwise NULL
    const char *dns_next;    // the next step if the host name was not resolved; otherwise NULL
    bool refused;            // no connection could be opened, as opposed to a timeout
    bool token_rejected;     // the node answered that the caller's token is not valid
    bool vouched;            // believe the nodes that report this one as their leader (quorum.h)
};

enum nl_health { NL_HEALTHY, NL_DEGRADED, NL_NO_QUORUM, NL_UNREACHABLE };

enum nl_node_state {
    NL_NODE_OK,
    NL_NODE_DOWN,         // doesn't answer, and the others don't hear it either
    NL_NODE_UNREACHABLE,  // doesn't answer here, or TLS keeps us apart; others hear it, or nobody
                          // knows better
    NL_NODE_ISOLATED,  // answers, but takes neither agents nor writes, or the leader is deaf to it
    NL_NODE_JOINING,   // it was added, and its machine has not been started
    NL_NODE_CATCHING_UP,  // it gets the log, and a vote when it has it
    NL_NODE_LEAVING,      // it works until the one that replaces it has a vote
};

struct nl_node_view {
    uint64_t id;
    const char *name, *address, *role;
    const char *http_url;  // "": none, or not known
    enum nl_node_state state;
    const Nodelink__V1__GetStatusReply *reply;  // NULL: no answer
    const char *error;                          // then: why
    const char *next;                           // then: what to do for TLS; NULL: TLS is not why
    bool proxy_failed;    // then: `next` is about the client's HTTP proxy instead
    bool dns_failed;      // then: `next` is about DNS instead
    bool token_rejected;  // then: the node does not accept the caller's token
    bool silent;          // then: nobody refused the connection
    bool heard;           // then: by a node in touch with the leader
    bool voter;
    uint64_t last_seen_ms;  // since the leader heard from it; UINT64_MAX: not known
    uint64_t match_index;   // what the leader knows it has; 0: not known
};

enum { NL_NOTES_MAX = 32, NL_NODES_MAX = 64, NL_BROKEN_LINKS_MAX = 256, NL_UNFINISHED_NAMED = 8 };

// One direction between two nodes that otherwise work.
struct nl_broken_link {
    uint8_t from, to;  // indexes into nl_overview.nodes
    bool raft, grpc;   // which of the receiver's ports cannot be used
};

// Borrows from the replies and texts that it was made from.
struct nl_overview {
    enum nl_health health;
    const char *cluster;
    const Nodelink__V1__GetStatusReply
        *leader;                               // its own answer; NULL: none leads, or none answered
    const Nodelink__V1__GetStatusReply *view;  // whose numbers of the fleet are shown
    const char *leader_name;                   // NULL: none known
    uint64_t leader_id;
    // The address of a leader that seems to be down, although a node follows it. Or NULL.
    const char *disputed_leader;
    struct nl_node_view nodes[NL_NODES_MAX];  // by id
    size_t n_nodes;
    size_t voters, voters_ok;
    size_t tolerated;  // see nl_overview_tolerated
    struct nl_broken_link links[NL_BROKEN_LINKS_MAX];
    size_t n_links;
    bool linearizable;               // a linearizable read went through just now; set by the caller
    uint64_t now_ms;                 // wall clock, for show; set by the caller
    char notes[NL_NOTES_MAX][1400];  // without the '!'
    size_t n_notes;
    size_t n_node_notes;  // the first ones: of nodes, not of agents and tasks
    // This range of notes repeats the counts of agents, tasks and schedules.
    size_t fleet_notes_begin, fleet_notes_end;
    char unfinished[NL_UNFINISHED_NAMED][129];  // the first unfinished hosts
    size_t n_unfinished;
    uint64_t unfinished_count;  // of their records
};

// `one_node`: only one was asked; the others' states are what it says of them.
void nl_overview_judge(const struct nl_node_answer *answers, size_t n, bool one_node,
                       struct nl_overview *ret);
// Adds a note, unless there are too many.
void nl_overview_note(struct nl_overview *overview, const char *fmt, ...)
    __attribute__((format(printf, 2, 3)));
// A node has answered a linearizable read with "no quorum".
void nl_overview_read_failed(struct nl_overview *overview, const char *why);
// If so, use ListUnfinished as the linearizable read, which also yields the names.
bool nl_overview_has_unfinished(const struct nl_overview *overview);
// Adds a note if there are unfinished hosts. `reply` is NULL if they could not be read.
void nl_overview_note_unfinished(struct nl_overview *overview,
                                 const Nodelink__V1__UnfinishedReply *reply);
const char *nl_health_name(enum nl_health health);  // "healthy", "degraded", "no-quorum", ...
int nl_health_exit(enum nl_health health);

// Returns the member with this id as `reply` describes it, or NULL. `reply` may be NULL.
const Nodelink__V1__Member *nl_status_member(const Nodelink__V1__GetStatusReply *reply,
                                             uint64_t id);
// How many more voters can fail in the worst case, given the broken links. Only voters whose state
// is ok or leaving count as working.
size_t nl_overview_tolerated(const struct nl_overview *overview);
// How many log entries the node that sent `reply` has yet to apply.
uint64_t nl_overview_lag(const struct nl_overview *overview,
                         const Nodelink__V1__GetStatusReply *reply);
// The web UI's public URL, or else its address on the first healthy node, or else on any that
// responded. NULL: none.
const char *nl_overview_web_url(const struct nl_overview *overview);
// The address of the i-th running node that a restore or recovery has abandoned. NULL: no more.
const char *nl_overview_abandoned(const struct nl_overview *overview, size_t i);

json_t *nl_overview_json(const struct nl_overview *overview);

#endif
