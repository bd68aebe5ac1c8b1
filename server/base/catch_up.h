// Brings this node up to date with the leader before it rejects an unknown token, because the token
// may be new. Anybody can send such a token, and each catch-up writes to every node's Raft log, so
// catch-ups are batched and rate-limited.
//
// Loop thread. A zeroed struct is ready for use, and holds no resources while nobody waits.
#ifndef NODELINK_SERVER_BASE_CATCH_UP_H
#define NODELINK_SERVER_BASE_CATCH_UP_H

#include <stdint.h>

struct nl_server;

struct nl_catch_up {
    struct nl_catch_up_caller *queue;  // callers whose read has not started
    unsigned callers;                  // all callers, queued or reading
    unsigned holding;                  // callers that set holds_request
    uint64_t next_ms;                  // monotonic; earliest start of the next read
};

// Called when the catch-up ends. If `result` is NL_OK, the server's cluster is open and its state
// is up to date.
typedef void (*nl_caught_up_cb)(struct nl_server *server, void *user, int result);
// Starts catching up with the leader. After NL_OK, `done` is called later, never from inside this
// call. Returns NL_EFULL if too many callers are waiting. Set `holds_request` if the caller keeps a
// request in memory while it waits.
int nl_catch_up(struct nl_server *server, bool holds_request, uint64_t timeout_ms,
                nl_caught_up_cb done, void *user);

// Returns the UNAVAILABLE message for an error from nl_catch_up or `done`.
const char *nl_catch_up_failure(int result);

#endif
