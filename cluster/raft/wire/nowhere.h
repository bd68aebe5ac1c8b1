// A dummy connection on which every write fails.
//
// libraft queues messages that it cannot send, and keeps the last few even if it cannot connect.
// For a removed member it would keep them forever. This connection makes them fail at once.
#ifndef NODELINK_CLUSTER_RAFT_WIRE_NOWHERE_H
#define NODELINK_CLUSTER_RAFT_WIRE_NOWHERE_H

#include <uv.h>

// Returns a dummy connection, allocated with raft_malloc as libraft requires. Returns NULL if
// memory or descriptors run out.
uv_stream_t *nl_nowhere_new(uv_loop_t *loop);

#endif
