// Sends a client's input to a task's standard input or terminal. Each byte arrives once and in
// order, even if nodes fail, because unacknowledged data is kept and sent again.
//
// Runs on the client's loop.
#ifndef NODELINK_TOOLS_TERMINAL_TYPING_H
#define NODELINK_TOOLS_TERMINAL_TYPING_H

#include <nodelink/v1/control.pb-c.h>
#include <stddef.h>
#include <stdint.h>

#include "tools/client/client.h"

struct nl_typing;

struct nl_typing_events {
    // The queue has room for more input.
    void (*on_room)(void *user);
    // The task accepts no more input (`why` is NULL), or this client cannot attach. No event
    // follows.
    void (*on_closed)(void *user, const char *why);
    // The task's agent has been disconnected for a second (`away`), or has reconnected.
    void (*on_away)(void *user, bool away);
    // Reports the other attached clients. Optional.
    void (*on_others)(void *user, const Nodelink__V1__InputWriters *others);
};

struct nl_typing_options {
    const char *task_id;    // borrowed
    const char *who;        // borrowed; the name that other clients see
    bool watch;             // send no input
    uint64_t output_limit;  // the initial limit for nl_typing_allow_output; 0: none
};

// NL_ENOMEM.
int nl_typing_start(struct nl_client *client, const struct nl_typing_options *options,
                    const struct nl_typing_events *events, void *user, struct nl_typing **ret);
bool nl_typing_has_room(const struct nl_typing *t);
// Returns the bytes that were queued but that the task has not accepted yet.
uint64_t nl_typing_under_way(const struct nl_typing *t);
// Queues a copy of the data. `end` means that no more input follows. Can fail with NL_ENOMEM.
int nl_typing_say(struct nl_typing *t, const uint8_t *data, size_t len, bool end);
// Reports the terminal's new size. `redraw` asks its program to redraw the screen.
void nl_typing_resize(struct nl_typing *t, uint32_t columns, uint32_t rows, bool redraw);
// Lets the task's terminal produce output up to this offset. The output pauses there until the
// limit is raised.
void nl_typing_allow_output(struct nl_typing *t, uint64_t limit);
// Asks the agent to close the task's pipes or terminal. on_closed follows, even if the agent turns
// out not to support that. Returns false if the agent is already known not to support it, or if the
// input is closed.
bool nl_typing_hang_up(struct nl_typing *t);
// Whether the agent has confirmed that it supports a hangup for this task.
bool nl_typing_can_hang_up(const struct nl_typing *t);
// Moves the input stream to the client's current node.
void nl_typing_move(struct nl_typing *t);
// Returns the error with which this client's first attach was rejected, or NL_RPC_OK.
enum nl_rpc_code nl_typing_refusal(const struct nl_typing *t);
// Detaches from the task, which continues. Frees `t` in the next loop iteration. Accepts NULL.
void nl_typing_stop(struct nl_typing *t);

#endif
