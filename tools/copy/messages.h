// The warnings and errors of a copy with one agent, printed on stderr. A message about a remote
// path starts with the agent's name.
#ifndef NODELINK_TOOLS_COPY_MESSAGES_H
#define NODELINK_TOOLS_COPY_MESSAGES_H

#include <stddef.h>
#include <stdint.h>

enum { NL_COPY_MESSAGE_MAX = 8192 };  // a longer line is split

// Buffers the standard error of the agent's task. Zero-initialize it and set `agent`.
struct nl_copy_messages {
    const char *agent;
    char line[NL_COPY_MESSAGE_MAX + 1];
    size_t len;
};

// Prints a message with its control characters escaped. `agent` is NULL for a message about this
// machine.
void nl_copy_print_message(const char *agent, const char *text);

// Buffers the data and prints each complete line.
void nl_copy_messages_add(struct nl_copy_messages *m, const uint8_t *data, size_t len);
// Prints an incomplete last line.
void nl_copy_messages_flush(struct nl_copy_messages *m);

#endif
