// Connects the client to the node that an agent is connected to (its owner). For tasks with much
// input or output, this avoids forwarding the data through a second node.
#ifndef NODELINK_TOOLS_CLIENT_OWNER_NODE_H
#define NODELINK_TOOLS_CLIENT_OWNER_NODE_H

#include <nodelink/v1/control.pb-c.h>

#include "tools/client/client.h"

// Switches to the agent's node if the client knows its address. Does nothing if the lookup fails.
void nl_run_connect_to_owner(struct nl_client *client, const char *agent);

// An asynchronous version of nl_run_connect_to_owner. Set the first three members, and keep the
// struct until the client is freed.
struct nl_owner_search {
    struct nl_client *client;
    void (*on_found)(void *user);  // optional
    void *user;
    bool running;
    uint64_t owner;
    Nodelink__V1__GetAgentRequest request;
    Nodelink__V1__ReadOptions read;
};
void nl_owner_search_start(struct nl_owner_search *search, const char *agent);

#endif
