// Escapes of a session, as in ssh(1): a '~' right after Enter, and a letter. Pure.
#ifndef NODELINK_TOOLS_TERMINAL_ESCAPE_H
#define NODELINK_TOOLS_TERMINAL_ESCAPE_H

#include <stdbool.h>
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
    uint8_t character;  // 0: there are none
    enum { NL_ESCAPE_IN_LINE, NL_ESCAPE_LINE_BEGINS, NL_ESCAPE_SEEN } state;
};

void nl_escape_init(struct nl_escape *e, uint8_t character);
// Takes keys from *data on up to the first order and moves *data behind them. What the session gets
// of them is put into `out`, which has room for one byte more than they are; returns its length.
size_t nl_escape_take(struct nl_escape *e, const uint8_t **data, const uint8_t *end, uint8_t *out,
                      enum nl_escape_order *ret_order);

#endif
