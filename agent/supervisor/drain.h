// A task's background processes may keep writing to its pipes after the task ends. They would die
// of SIGPIPE without a reader, and that reader must outlive the supervisor. One process
// (`nodelink-agent drain`) therefore serves all tasks. It receives the read ends over a socket,
// discards the data, and exits when no writer is left. It has no access to tasks, files or the
// environment. Each supervisor starts its own.
//
//   drain.c    the drain process
//   drainer.c  the supervisor's side: starts the process on demand and releases it when idle
#ifndef NODELINK_AGENT_SUPERVISOR_DRAIN_H
#define NODELINK_AGENT_SUPERVISOR_DRAIN_H

#include <sys/types.h>

struct sup_driver;

// The drain process. Its standard input is the socket, on which each message carries one pipe. When
// no pipe is left, it replies with the number received (uint32_t). Returns the exit status.
int nl_drain_main(void);

// Takes ownership of a pipe's non-blocking read end. If no drain process can take it, closes the
// pipe and logs the reason. Supervisor's thread only.
void sup_drainer_take(struct sup_driver *d, int fd);
// Returns the pid of the most recently started drain process, or 0.
pid_t sup_drainer_pid(const struct sup_driver *d);
// Call at supervisor exit. Spends up to a few seconds handing over queued pipes. The drain process
// keeps running.
void sup_drainer_close(struct sup_driver *d);

#endif
