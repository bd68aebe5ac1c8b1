// Uses libraft's disk backend without a Raft instance, to read or create a Raft directory.
#ifndef NODELINK_CLUSTER_RAFT_BACKEND_H
#define NODELINK_CLUSTER_RAFT_BACKEND_H

#include <raft.h>
#include <raft/uv.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <uv.h>

struct nl_backend {
    uv_loop_t loop;  // private; `work` runs it
    struct raft_io io;
    struct raft_uv_transport transport;  // never started
    bool closed;
};

// Opens the backend in `dir`, calls `work`, which returns a libraft code, and closes the backend.
// Blocks. NL_ECORRUPT, NL_EIO and NL_ENOMEM come with a message that names the file if libraft
// does.
int nl_backend_use(const char *dir, uint64_t id,
                   int (*work)(struct nl_backend *backend, void *user), void *user,
                   char *error_text, size_t error_size);

#endif
