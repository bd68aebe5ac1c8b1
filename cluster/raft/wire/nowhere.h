// A connection to nobody: all that is written to it fails.
//
// libraft keeps what it can't send yet, and of that the last few messages also when it can't
// connect. It would keep them for good for a member that was removed: nothing more is ever sent
// there. With this as the connection they end at once.
#ifndef NODELINK_CLUSTER_RAFT_WIRE_NOWHERE_H
#define NODELINK_CLUSTER_RAFT_WIRE_NOWHERE_H

#include <uv.h>

// raft_malloc, as libraft wants it. NULL: no memory, or no descriptor.
uv_stream_t *nl_nowhere_new(uv_loop_t *loop);

#endif
