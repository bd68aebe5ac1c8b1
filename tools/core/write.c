#include "tools/core/write.h"

#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <unistd.h>

#include "common/base/err.h"
#include "tools/core/interrupt.h"

int nl_cli_write(const struct nl_cli *cli, int fd, const void *data, size_t len) {
    const char *at = data;
    while (len > 0) {
        // A slow reader such as a pager can block this write. The first Ctrl-C must still cancel
        // the task, and the second aborts the write.
        if (nl_interrupt_count() >= 2) {
            return NL_ECANCELED;
        }
        nl_interrupt_tell();
        ssize_t n = write(fd, at, len);
        if (n >= 0) {
            at += n;
            len -= (size_t)n;
        } else if (errno == EINTR) {
            continue;
        } else if (errno == EAGAIN) {
            poll(&(struct pollfd){.fd = fd, .events = POLLOUT}, 1, -1);
        } else if (errno == EPIPE) {
            return NL_ECLOSED;
        } else {
            nl_cli_fail(cli, &(struct nl_failure){.code = "IO"}, "can't write the output: %s",
                        strerror(errno));
            return NL_EIO;
        }
    }
    return NL_OK;
}

static bool is_stdout(int fd) {
    struct stat out, other;
    return fstat(STDOUT_FILENO, &out) == 0 && fstat(fd, &other) == 0 &&
           out.st_dev == other.st_dev && out.st_ino == other.st_ino;
}

// Calls shutdown() only if standard output is the same socket as standard input, because closing
// standard output then has no effect. In other cases shutdown() is avoided: it also ends the output
// of every other process that shares the socket, such as the calling script.
void nl_close_stdout(void) {
    if (is_stdout(STDIN_FILENO) && !is_stdout(STDERR_FILENO)) {
        shutdown(STDOUT_FILENO, SHUT_WR);
    }
    int null = open("/dev/null", O_WRONLY | O_CLOEXEC);
    if (null >= 0) {
        dup2(null, STDOUT_FILENO);
        close(null);
    }
}
