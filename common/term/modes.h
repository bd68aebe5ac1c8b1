// Which modes of its terminal a program has turned on and not off again, from what it writes. One
// that dies, or is left, would leave them behind, and one that is gone on with wants them. Pure.
#ifndef NODELINK_COMMON_TERM_MODES_H
#define NODELINK_COMMON_TERM_MODES_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

enum { NL_MODES_TEXT_MAX = 256 };

struct nl_modes {
    uint32_t on;       // bits in the order of the table
    uint8_t keyboard;  // flags of the reports of keys
    uint8_t modified;  // level of those of keys with Ctrl, Alt, ...
    char pending[24];  // a sequence that isn't whole yet
    size_t len;
};

void nl_modes_see(struct nl_modes *m, const uint8_t *data, size_t len);
// A program has the whole screen: nobody else writes there.
bool nl_modes_full_screen(const struct nl_modes *m);
// What puts it all back, and what turns it on again; both return the length, 0: nothing is to be
// done.
size_t nl_modes_reset(const struct nl_modes *m, char out[NL_MODES_TEXT_MAX]);
size_t nl_modes_restore(const struct nl_modes *m, char out[NL_MODES_TEXT_MAX]);

#endif
