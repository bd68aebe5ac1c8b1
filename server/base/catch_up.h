// Reads for callers whose token this node doesn't know: it may be newer than the node's state, so
// only a node that has caught up with the leader calls it wrong. Anybody can send such a token, and
// a round of reads writes to every node's log, so these reads begin together, at a bounded rate.
//
// Loop thread. Zeroed, it is ready; it holds nothing while nobody waits.
#ifndef NODELINK_SERVER_BASE_CATCH_UP_H
#define NODELINK_SERVER_BASE_CATCH_UP_H

#include <stdbool.h>
#include <stdint.h>

struct nl_server;

struct nl_catch_up {
    struct nl_catch_up_caller *queue;  // their read has not begun
    unsigned callers;                  // all who wait, for their turn or for the read
    unsigned holding;                  // of them
    uint64_t next_ms;                  // monotonic: no read begins before
};

// With NL_OK the server's cluster is open, and up to date.
typedef void (*nl_caught_up_cb)(struct nl_server *server, void *user, int result);
// NL_OK: `done` will be called, never from inside this call. NL_EFULL: too many wait.
// holds_request: it is in memory meanwhile.
int nl_catch_up(struct nl_server *server, bool holds_request, uint64_t timeout_ms,
                nl_caught_up_cb done, void *user);

// What a caller is told, as UNAVAILABLE, for a result of nl_catch_up or `done` that is not NL_OK.
const char *nl_catch_up_failure(int result);

#endif
