// Signals a process whose pid could be reused. Open the handle, check that the pid still belongs to
// the intended process, and then send the signal. Any thread.
//
// Before Linux 5.3 there is no pidfd, and the signal is sent with kill(2). The pid could then be
// reused between the check and the signal.
#ifndef NODELINK_COMMON_BASE_PIDFD_H
#define NODELINK_COMMON_BASE_PIDFD_H

#include <sys/types.h>

struct nl_pidfd {
    pid_t pid;
    int fd;  // -1: no pidfd; signal the pid with kill(2)
};

// Returns false if there is no such process; there is nothing to close then.
bool nl_pidfd_open(pid_t pid, struct nl_pidfd *ret);
// Sends the signal. Returns NL_ENOTFOUND if the process has ended, or NL_EPERM.
int nl_pidfd_signal(const struct nl_pidfd *process, int sig);
void nl_pidfd_close(const struct nl_pidfd *process);

#endif
