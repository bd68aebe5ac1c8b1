// Reads this process's standard input (terminal, pipe or file) on a separate thread. The loop
// cannot poll a file, and making the descriptor non-blocking would also affect the user's shell.
#ifndef NODELINK_TOOLS_TERMINAL_STDIN_H
#define NODELINK_TOOLS_TERMINAL_STDIN_H

#include <stddef.h>
#include <stdint.h>
#include <uv.h>

struct nl_stdin;

// Called on the loop; len 0 means end of input. Call nl_stdin_next for the next piece.
typedef void (*nl_stdin_cb)(void *user, const uint8_t *data, size_t len);

// A source of input to use instead of standard input. `read` is called on the reader thread, and
// returns 0 at the end of the input.
struct nl_stdin_reader {
    size_t (*read)(void *user, uint8_t *data, size_t size);  // NULL: standard input
    void *user;
};

// Starts the reader thread, which reads the first piece immediately. Can fail with NL_ENOMEM or
// NL_EIO.
int nl_stdin_start(uv_loop_t *loop, const struct nl_stdin_reader *reader, nl_stdin_cb callback,
                   void *user, struct nl_stdin **ret);
void nl_stdin_next(struct nl_stdin *in);
// Call it after the end of input. Returns 0, or the errno that stopped the reading, in which case
// the input may be incomplete.
int nl_stdin_error(const struct nl_stdin *in);
// Stops reading, and discards data that was read but not delivered. Frees `in` in the next loop
// iteration. Accepts NULL.
void nl_stdin_stop(struct nl_stdin *in);

#endif
