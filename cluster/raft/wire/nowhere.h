// A dummy connection on which every write fails.
//
// libraft queues messages that it cannot send, and keeps the last few even if it cannot connect.
// For a removed member it would keep them forever. This connection makes them fail at once.
#ifndef NODELINK_CLUSTER_RAFT_WIRE_NOWHERE_H
#define NODELINK_CLUSTER_RAFT_WIRE_NOWHERE_H

#include <uv.h>

// Allocated with raft_malloc, as libraft requires. NULL: out of memory or descriptors.
uv_stream_t *nl_nowhere_new(uv_loop_t *loop);

#endif
