// All agents of a cluster, page by page.
#ifndef NODELINK_TOOLS_SELECT_AGENTS_H
#define NODELINK_TOOLS_SELECT_AGENTS_H

#include <nodelink/v1/control.pb-c.h>
#include <stdint.h>

#include "tools/client/client.h"
#include "tools/core/view.h"

struct nl_agents_query {
    const struct nl_labels *labels;  // agents with all of them; NULL: any
    uint64_t limit;                  // 0: all
    uint64_t timeout_ms;             // of one page; 0: the client's default
    bool stale;                      // without asking a leader
    // The node may leave out agents that do not matter for this selector; or NULL.
    Nodelink__V1__Selector *selector;
    // Is called with each reply, and with the `user` of nl_agents_each; or NULL.
    void (*on_page)(void *user, const Nodelink__V1__ListAgentsReply *reply);
};
// Calls each(user, agent) for these agents, sorted by id; the agent is valid during the call.
// false: *ret_error says why (NL_* of each: out of memory).
bool nl_agents_each(struct nl_client *client, const struct nl_agents_query *query,
                    int (*each)(void *user, const Nodelink__V1__Agent *agent), void *user,
                    struct nl_client_error *ret_error);

// After "agent NAME is not known": suggests on stderr the group, label or agent that was meant.
void nl_agents_suggest(struct nl_client *client, const char *name);

#endif
