// The gRPC streams of the link: at most one that serves, those that are tried for the next one, and
// those that are being left. Driver of the core's CONNECT, PROBE, LOOK, SEND, LEAVE, CANCEL. Loop
// thread only.
#ifndef NODELINK_AGENT_LINK_STREAMS_H
#define NODELINK_AGENT_LINK_STREAMS_H

#include <sys/queue.h>

#include "agent/link/core/core.h"
#include "agent/link/incarnation.h"
#include "agent/link/machine.h"
#include "agent/link/profiles.h"
#include "agent/link/tls.h"
#include "common/rpc/rpc.h"

struct nl_link_stream;

// Of all streams since the start.
struct nl_link_stream_figures {
    uint64_t connects;
    uint64_t failures;        // of them: ended before the server said anything
    uint64_t errors;          // ended badly after that
    uint64_t received, sent;  // messages
    uint64_t output_bytes;    // sent
};

struct nl_link_streams {
    struct nl_rpc *rpc;
    struct nl_link_profiles *profiles;  // borrowed
    const char *file_error;  // borrowed: the error that remains if new connection settings work
    // Events for the core, and room in the send queue of a stream that refused a chunk.
    void (*on_event)(void *user, const struct nl_link_event *event);
    void (*on_writable)(void *user);
    void (*on_idle)(void *user);  // the last stream is gone, after nl_link_streams_stop
    void *user;
    struct nl_link_incarnation incarnation;
    LIST_HEAD(, nl_link_stream) list;
    uv_timer_t leave_timer;
    struct nl_link_tls_inquiry inquiry;
    struct nl_link_machine machine;
    bool stopping;
    struct nl_link_stream_figures figures;
};

// The fields above `list` are set by the caller. `close` needs an empty list; the timer's handle
// ends with the loop's next turn.
void nl_link_streams_init(struct nl_link_streams *s, uv_loop_t *loop);
void nl_link_streams_close(struct nl_link_streams *s);
// Streams that are left get two seconds; then on_idle, perhaps at once.
void nl_link_streams_stop(struct nl_link_streams *s);

// Starts the call of an NL_LINK_CONNECT action. On failure nothing was started: *ret_code and
// error_text are for the CALL_CLOSED that the caller owes the core.
int nl_link_streams_connect(struct nl_link_streams *s, const struct nl_link_action *action,
                            int *ret_code, char *error_text, size_t error_size);
// A server has accepted the call. Returns whether it has sent a Hello with `file_error`.
bool nl_link_streams_adopt(struct nl_link_streams *s, uint64_t call);
// A standby counts as a connection attempt only from here on.
void nl_link_streams_take_over(struct nl_link_streams *s, uint64_t call);
bool nl_link_streams_is_connected(const struct nl_link_streams *s, uint64_t call);
// Never refused: what the send queue has no room for waits in an outbox of the stream; a stream
// whose outbox overflows is cut (CALL_CLOSED follows). NL_OK, NL_ETOOBIG: dropped, NL_ECLOSED,
// NL_ENOMEM.
int nl_link_streams_send(struct nl_link_streams *s, uint64_t call,
                         const Nodelink__V1__TaskResponse *response);
// For output: NL_EFULL when there is no room, on_writable comes.
int nl_link_streams_try_send(struct nl_link_streams *s, uint64_t call,
                             const Nodelink__V1__TaskResponse *response);
void nl_link_streams_leave(struct nl_link_streams *s, uint64_t call);
void nl_link_streams_cancel(struct nl_link_streams *s, uint64_t call);

#endif
