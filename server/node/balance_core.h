// How agents are spread over the nodes: pure arithmetic over how many each node has.
//
// Each node judges for itself, from the same replicated counts, and only gives away: what all nodes
// have too much is what the others lack, so nobody has to lead, and a spread fleet stays where it
// is.
#ifndef NODELINK_SERVER_NODE_BALANCE_CORE_H
#define NODELINK_SERVER_NODE_BALANCE_CORE_H

#include <stddef.h>
#include <stdint.h>

// A node that takes agents.
struct nl_balance_node {
    uint64_t id;
    uint64_t agents;
};

// How many agents `own` has too many. 0 within a twentieth of a fair share, and if it isn't there.
uint64_t nl_balance_surplus(const struct nl_balance_node *nodes, size_t n, uint64_t own);
// One of own's that was asked to move is counted where it goes.
void nl_balance_depart(struct nl_balance_node *nodes, size_t n, uint64_t own);
// The node that lacks most; the agent that goes there is counted. `n` > 0.
const struct nl_balance_node *nl_balance_place(struct nl_balance_node *nodes, size_t n);

// What became of agents that were asked to go to a node, one at a time. It may take none
// (agents-max), or be out of their reach (a firewall). The other nodes then spread the agents among
// themselves.
struct nl_balance_way {
    uint64_t look_at_ms;  // whether the one that was asked is there; 0: none was
    unsigned missed;      // in a row
    uint64_t closed_until_ms;
};

bool nl_balance_way_open(const struct nl_balance_way *way, uint64_t now_ms);
// true: it is this one that will be looked for.
bool nl_balance_way_asked(struct nl_balance_way *way, uint64_t look_at_ms);
// true: nobody gets there, and none is to be asked for the next ten minutes.
bool nl_balance_way_seen(struct nl_balance_way *way, uint64_t now_ms, bool arrived);

#endif
