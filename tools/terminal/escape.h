// Parses session escapes as in ssh(1): a '~' right after Enter, followed by a command character.
// This module does no I/O.
#ifndef NODELINK_TOOLS_TERMINAL_ESCAPE_H
#define NODELINK_TOOLS_TERMINAL_ESCAPE_H

#include <stddef.h>
#include <stdint.h>

enum nl_escape_order {
    NL_ESCAPE_NONE,
    NL_ESCAPE_END,      // ~.
    NL_ESCAPE_DETACH,   // ~d
    NL_ESCAPE_SUSPEND,  // ~^Z
    NL_ESCAPE_HELP,     // ~?
    NL_ESCAPE_GONE,     // not a key: the user's terminal has closed
};

struct nl_escape {
    uint8_t character;  // 0: escapes are off
    enum { NL_ESCAPE_IN_LINE, NL_ESCAPE_LINE_BEGINS, NL_ESCAPE_SEEN } state;
};

void nl_escape_init(struct nl_escape *e, uint8_t character);
// Consumes keys from *data up to the first escape command, and advances *data. Writes the keys for
// the session to `out`, which needs one byte more than the input, and returns their length.
size_t nl_escape_take(struct nl_escape *e, const uint8_t **data, const uint8_t *end, uint8_t *out,
                      enum nl_escape_order *ret_order);

#endif
