#include "common/base/pidfd.h"

#include <errno.h>
#include <signal.h>
#include <sys/syscall.h>
#include <unistd.h>

#include "common/base/err.h"

bool nl_pidfd_open(pid_t pid, struct nl_pidfd *ret) {
    if (pid <= 0) {
        return false;  // kill(2) would treat such a pid as a process group
    }
    *ret = (struct nl_pidfd){.pid = pid, .fd = (int)syscall(SYS_pidfd_open, pid, 0)};
    // EINVAL and ENOENT mean that the pid belongs to a thread. After other errors, fall back to
    // kill(2): the kernel or a seccomp filter lacks the call, or no descriptor is free.
    return ret->fd >= 0 || (errno != ESRCH && errno != EINVAL && errno != ENOENT);
}

int nl_pidfd_signal(const struct nl_pidfd *process, int sig) {
    long rv = process->fd >= 0 ? syscall(SYS_pidfd_send_signal, process->fd, sig, NULL, 0)
                               : kill(process->pid, sig);
    return rv == 0 ? NL_OK : nl_err_from_errno(errno);
}

void nl_pidfd_close(const struct nl_pidfd *process) {
    if (process->fd >= 0) {
        close(process->fd);
    }
}
