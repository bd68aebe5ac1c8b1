// A complete node without HTTP, on top of fake_cluster, fake_network and fake_loop. It starts with
// the connected agent "a", the agent "b" that never connected, a viewer, a join token and an
// invitation.
#ifndef NODELINK_TESTS_FUZZ_NODE_H
#define NODELINK_TESTS_FUZZ_NODE_H

#include "server/base/parts.h"
#include "tests/fuzz/fake_cluster.h"
#include "tests/fuzz/fake_network.h"

#define TOKEN "a-token"
#define VIEWER_ID "aaaaaaaaaaaaaaaaaaaaaaaaaa"
#define VIEWER_SECRET "bbbbbbbbbbbbbbbbbbbbbbbbbb"
#define AS_ADMIN "Bearer " TOKEN
#define AS_VIEWER "Bearer nlu_" VIEWER_ID "_" VIEWER_SECRET

struct node {
    uv_loop_t loop;
    struct nl_server *server;   // NULL after the node has stopped
    struct fake_client *agent;  // the latest stream of agent "a"
    unsigned descriptors;       // the number of open files before the start
    bool ready;
};

void node_start(struct node *node);
// Opens a new stream for agent "a" and queues its Hello.
void node_connect_agent(struct node *node);
// Runs the node until only timers remain. Time does not advance.
void node_settle(struct node *node);
void node_wait(struct node *node, uint64_t ms);
// Stops the node as SIGTERM does. Checks the state, and that no call, handle or file stays open.
void node_stop(struct node *node);

#endif
