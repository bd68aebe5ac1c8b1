// Ctrl-C (SIGINT), TERM and HUP for commands that do something about them: the callback runs on the
// loop, the count is also seen by a write that blocks. HUP counts as two: don't wait for the end.
#ifndef NODELINK_TOOLS_CORE_INTERRUPT_H
#define NODELINK_TOOLS_CORE_INTERRUPT_H

#include <stdbool.h>
#include <uv.h>

// `count`: how often so far. One watcher per process at a time. NL_EIO.
int nl_interrupt_watch(uv_loop_t *loop, void (*callback)(void *user, unsigned count), void *user);
unsigned nl_interrupt_count(void);
// Calls the callback for those that it has not been told of: the loop can't, while a write blocks.
void nl_interrupt_tell(void);
// The exit code of a program whose command ended with this one, 130 if it was cancelled. A process
// that a Ctrl-C at a terminal has ended dies of it, so that the shell's loop ends, too.
int nl_interrupt_exit(int exit_code);
// How a task was left that is not waited for any more, for a person. goes_on: nobody ended it.
const char *nl_interrupt_left(bool goes_on);
// Restores what was there before; the loop still has to run once.
void nl_interrupt_close(void);

#endif
