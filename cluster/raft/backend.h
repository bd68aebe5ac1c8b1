// Uses libraft's disk backend without a Raft instance, to read or create a Raft directory.
#ifndef NODELINK_CLUSTER_RAFT_BACKEND_H
#define NODELINK_CLUSTER_RAFT_BACKEND_H

#include <raft.h>
#include <raft/uv.h>
#include <stddef.h>
#include <stdint.h>
#include <uv.h>

struct nl_backend {
    uv_loop_t loop;  // a private loop, which the `work` callback runs
    struct raft_io io;
    struct raft_uv_transport transport;  // never started
    bool closed;
};

// Opens the backend in `dir`, calls `work`, which returns a libraft code, and closes the backend.
// Blocks. On NL_ECORRUPT, NL_EIO or NL_ENOMEM, `error_text` has a message, with the file name if
// libraft reports one.
int nl_backend_use(const char *dir, uint64_t id,
                   int (*work)(struct nl_backend *backend, void *user), void *user,
                   char *error_text, size_t error_size);

#endif
