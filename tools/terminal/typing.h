// What a client says to the standard input, or the terminal, of a task: each byte once and in
// order, through the loss of nodes. What the task has not taken is kept, and sent again from there.
//
// On the client's loop.
#ifndef NODELINK_TOOLS_TERMINAL_TYPING_H
#define NODELINK_TOOLS_TERMINAL_TYPING_H

#include <nodelink/v1/control.pb-c.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "tools/client/client.h"

struct nl_typing;

struct nl_typing_events {
    // There is room for more.
    void (*on_room)(void *user);
    // The task reads no more (why NULL), or this client can't be at it. Nothing else comes.
    void (*on_closed)(void *user, const char *why);
    // The task's agent is not connected to any node, for a second by now; it is again.
    void (*on_away)(void *user, bool away);
    // Who else is there. Optional.
    void (*on_others)(void *user, const Nodelink__V1__InputWriters *others);
};

struct nl_typing_options {
    const char *task_id;    // borrowed
    const char *who;        // borrowed; for the others to see
    bool watch;             // says nothing
    uint64_t output_limit;  // the first one, see nl_typing_allow_output; 0: none
};

// NL_ENOMEM.
int nl_typing_start(struct nl_client *client, const struct nl_typing_options *options,
                    const struct nl_typing_events *events, void *user, struct nl_typing **ret);
bool nl_typing_has_room(const struct nl_typing *t);
// Bytes that were said, and that the task has not taken yet.
uint64_t nl_typing_under_way(const struct nl_typing *t);
// Copies. `end`: nothing comes behind it. NL_ENOMEM.
int nl_typing_say(struct nl_typing *t, const uint8_t *data, size_t len, bool end);
// The terminal has this size now; `redraw`: its program is to draw it anew.
void nl_typing_resize(struct nl_typing *t, uint32_t columns, uint32_t rows, bool redraw);
// This client can take the terminal's output up to this offset. The terminal pauses there.
void nl_typing_allow_output(struct nl_typing *t, uint64_t limit);
// Asks the agent to close the task's pipes or terminal. on_closed follows, also if the agent turns
// out not to support that. Returns false if this is already known, or if the input is closed.
bool nl_typing_hang_up(struct nl_typing *t);
// Whether the agent has confirmed that it supports a hangup for this task.
bool nl_typing_can_hang_up(const struct nl_typing *t);
// Continues through the client's current node.
void nl_typing_move(struct nl_typing *t);
// Why this client was refused before it was ever attached; NL_RPC_OK: it was not.
enum nl_rpc_code nl_typing_refusal(const struct nl_typing *t);
// Leaves; the task goes on. Frees it when the loop has turned. NULL is allowed.
void nl_typing_stop(struct nl_typing *t);

#endif
