#include "cluster/raft/wire/nowhere.h"

#include <assert.h>
#include <raft.h>
#include <unistd.h>

uv_stream_t *nl_nowhere_new(uv_loop_t *loop) {
    uv_os_sock_t fds[2];
    uv_pipe_t *pipe = raft_malloc(sizeof *pipe);
    if (pipe == NULL || uv_socketpair(SOCK_STREAM, 0, fds, UV_NONBLOCK_PIPE, 0) != 0) {
        raft_free(pipe);
        return NULL;
    }
    close(fds[1]);
    uv_pipe_init(loop, pipe, 0);
    int rv = uv_pipe_open(pipe, fds[0]);
    assert(rv == 0);  // cannot fail for a new stream socket
    return (uv_stream_t *)pipe;
}
