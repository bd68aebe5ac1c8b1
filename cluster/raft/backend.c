#include "cluster/raft/backend.h"

#include <stdio.h>
#include <stdlib.h>

#include "common/base/err.h"

static void on_backend_closed(struct raft_io *io) {
    struct nl_backend *backend = io->data;
    backend->closed = true;
}

static int run_with_raft_io(struct nl_backend *b, const char *dir, uint64_t id,
                            int (*work)(struct nl_backend *backend, void *user), void *user) {
    int rv = raft_uv_init(&b->io, &b->loop, dir, &b->transport);
    if (rv != 0) {
        return rv;
    }
    raft_uv_set_auto_recovery(&b->io, false);
    b->io.data = b;
    rv = b->io.init(&b->io, id, "127.0.0.1:1");
    if (rv == 0) {
        rv = work(b, user);
        b->io.close(&b->io, on_backend_closed);
        while (!b->closed) {
            uv_run(&b->loop, UV_RUN_ONCE);
        }
    }
    raft_uv_close(&b->io);
    return rv;
}

static int map_raft_error(int rv) {
    return rv == 0                                      ? NL_OK
           : rv == RAFT_NOMEM                           ? NL_ENOMEM
           : rv == RAFT_CORRUPT || rv == RAFT_MALFORMED ? NL_ECORRUPT
                                                        : NL_EIO;
}

int nl_backend_use(const char *dir, uint64_t id,
                   int (*work)(struct nl_backend *backend, void *user), void *user,
                   char *error_text, size_t error_size) {
    struct nl_backend *b = calloc(1, sizeof *b);
    if (b == NULL || uv_loop_init(&b->loop) != 0) {
        free(b);
        snprintf(error_text, error_size, "out of memory");
        return NL_ENOMEM;
    }
    b->transport.version = 1;
    int rv = raft_uv_tcp_init(&b->transport, &b->loop);
    if (rv == 0) {
        rv = run_with_raft_io(b, dir, id, work, user);
        raft_uv_tcp_close(&b->transport);
    }
    uv_run(&b->loop, UV_RUN_DEFAULT);
    uv_loop_close(&b->loop);
    if (rv != 0) {
        snprintf(error_text, error_size, "%s%s%s", raft_strerror(rv),
                 b->io.errmsg[0] != '\0' ? ": " : "", b->io.errmsg);
    }
    free(b);
    return map_raft_error(rv);
}
