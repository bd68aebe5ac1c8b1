// Puts the user's terminal in raw mode for a remote session. Restores it on every exit, including
// by signal, and when the process is stopped. Only SIGKILL cannot be handled.
#ifndef NODELINK_TOOLS_TERMINAL_RAW_H
#define NODELINK_TOOLS_TERMINAL_RAW_H

#include <stddef.h>

// Puts standard input in raw mode. Call it once per process. Returns NL_EIO if standard input is
// not a terminal.
int nl_raw_enter(void);
// Sets the sequences to write when the terminal is restored, and when raw mode resumes after a
// stop. At most 256 bytes each.
void nl_raw_set_modes(const char *reset, size_t reset_len, const char *restore, size_t restore_len);
void nl_raw_leave(void);  // allowed without nl_raw_enter
// Restores the terminal, stops the job as Ctrl-Z does, and returns to raw mode when it continues.
void nl_raw_suspend(void);
// Whether another job has used the terminal since the last call, so that the screen must be
// redrawn. Call it on SIGWINCH.
bool nl_raw_was_away(void);

#endif
