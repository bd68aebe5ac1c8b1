// Ctrl-C (SIGINT), TERM and HUP for commands that do something about them: the callback runs on the
// loop, the count is also seen by a write that blocks. HUP counts as two: don't wait for the end.
// After SIGINT or SIGTERM, a hangup is ignored, so that the command can finish cancelling.
#ifndef NODELINK_TOOLS_CORE_INTERRUPT_H
#define NODELINK_TOOLS_CORE_INTERRUPT_H

#include <signal.h>
#include <uv.h>

// Call it once at the start. If SIGINT is ignored then, as in a script's background job, Ctrl-C has
// no effect. A SIGINT that another program sends to this process still reaches the watcher.
void nl_interrupt_init(void);
// `count`: how often so far. One watcher per process at a time; a later one is also told of the
// earlier signals. NL_EIO.
int nl_interrupt_watch(uv_loop_t *loop, void (*callback)(void *user, unsigned count), void *user);
unsigned nl_interrupt_count(void);
// Calls the callback for those that it has not been told of: the loop can't, while a write blocks.
void nl_interrupt_tell(void);
// Whether Ctrl-C was typed at the terminal. A SIGINT from another program does not count.
bool nl_interrupt_was_ctrl_c(void);
bool nl_interrupt_was_hangup(void);
// For code that receives signals without a watcher. Returns whether the terminal sent this one for
// Ctrl-C, and records that for nl_interrupt_exit.
bool nl_interrupt_note_ctrl_c(const siginfo_t *info);
// Call it last, with the command's exit code (130 if it was cancelled). After Ctrl-C, the process
// dies of SIGINT whatever that code is: bash continues a script after any normal exit, even with
// 130. Otherwise, it returns the program's exit code.
int nl_interrupt_exit(int exit_code);
// How a task was left that is not waited for any more, for a person. goes_on: nobody ended it.
const char *nl_interrupt_left(bool goes_on);
// Restores what was there before; the loop still has to run once.
void nl_interrupt_close(void);

#endif
