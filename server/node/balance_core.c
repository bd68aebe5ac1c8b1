#include "server/node/balance_core.h"

#include <assert.h>

enum { MISSED_MAX = 3, CLOSED_MS = 600000 };

uint64_t nl_balance_surplus(const struct nl_balance_node *nodes, size_t n, uint64_t own) {
    uint64_t total = 0, mine = 0;
    for (size_t i = 0; i < n; i++) {
        total += nodes[i].agents;
        mine += nodes[i].id == own ? nodes[i].agents : 0;
    }
    // Rounded up: one agent more than another node has is not too many.
    uint64_t fair = n == 0 ? 0 : (total + n - 1) / n;
    return mine > fair + fair / 20 ? mine - fair : 0;
}

const struct nl_balance_node *nl_balance_place(struct nl_balance_node *nodes, size_t n) {
    assert(n > 0);
    struct nl_balance_node *best = nodes;
    for (size_t i = 1; i < n; i++) {
        best = nodes[i].agents < best->agents ? &nodes[i] : best;
    }
    best->agents++;
    return best;
}

void nl_balance_depart(struct nl_balance_node *nodes, size_t n, uint64_t own) {
    for (size_t i = 0; i < n; i++) {
        if (nodes[i].id == own && nodes[i].agents > 0) {
            nl_balance_place(nodes, n);
            nodes[i].agents--;
        }
    }
}

bool nl_balance_way_open(const struct nl_balance_way *way, uint64_t now_ms) {
    return now_ms >= way->closed_until_ms;
}

bool nl_balance_way_asked(struct nl_balance_way *way, uint64_t look_at_ms) {
    bool first = way->look_at_ms == 0;
    way->look_at_ms = first ? look_at_ms : way->look_at_ms;
    return first;
}

bool nl_balance_way_seen(struct nl_balance_way *way, uint64_t now_ms, bool arrived) {
    way->look_at_ms = 0;
    way->missed = arrived ? 0 : way->missed + 1;
    if (way->missed < MISSED_MAX) {
        return false;
    }
    way->closed_until_ms = now_ms + CLOSED_MS;
    way->missed = MISSED_MAX - 1;  // one more is enough then
    return true;
}
