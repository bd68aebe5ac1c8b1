// Tracks the terminal modes that a program has enabled, by parsing its output. The caller can then
// reset the modes when the program dies or the user detaches, and restore them on the next attach.
// Does no I/O.
#ifndef NODELINK_COMMON_TERM_MODES_H
#define NODELINK_COMMON_TERM_MODES_H

#include <stddef.h>
#include <stdint.h>

enum { NL_MODES_TEXT_MAX = 256 };

struct nl_modes {
    uint32_t on;       // one bit for each mode in the table of modes.c
    uint8_t keyboard;  // flags of the keyboard reporting protocol
    uint8_t modified;  // xterm's modifyOtherKeys level
    char pending[24];  // an incomplete escape sequence
    size_t len;
};

void nl_modes_see(struct nl_modes *m, const uint8_t *data, size_t len);
// Whether the program uses the alternate screen, where nothing else should be printed.
bool nl_modes_full_screen(const struct nl_modes *m);
// Build the sequences that reset the modes and that enable them again. Both return the length,
// which is 0 if there is nothing to do.
size_t nl_modes_reset(const struct nl_modes *m, char out[NL_MODES_TEXT_MAX]);
size_t nl_modes_restore(const struct nl_modes *m, char out[NL_MODES_TEXT_MAX]);

#endif
