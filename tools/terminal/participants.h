// Finds out who is attached to sessions. Clients connect through any node, so only the agents know
// this. The agents are queried in parallel on the client's event loop.
#ifndef NODELINK_TOOLS_TERMINAL_PARTICIPANTS_H
#define NODELINK_TOOLS_TERMINAL_PARTICIPANTS_H

#include <jansson.h>
#include <nodelink/v1/control.pb-c.h>
#include <stddef.h>

#include "tools/client/client.h"

// An agent's answer, or NULL if none arrived within 2 s. Free with nl_rpc_message_free.
typedef Nodelink__V1__InputTaken nl_participants;

// Queries the agents of the `n` tasks, and stores one answer per task in `ret`.
void nl_participants_ask(struct nl_client *client, Nodelink__V1__Task *const *tasks, size_t n,
                         nl_participants **ret);
// Formats the attached clients, for example "anna@pc (types), bob@pc (watches)", "nobody for 3m12s"
// or "?". Writes at most `size` bytes, including the NUL.
void nl_participants_text(const nl_participants *answer, char *out, size_t size);
// Returns whether the session is recorded: "yes", "no", "not whole" or "?".
const char *nl_participants_recorded(const nl_participants *answer);
json_t *nl_participants_json(const nl_participants *answer);  // null: unknown

#endif
