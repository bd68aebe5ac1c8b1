#include "tools/core/write.h"

#include <errno.h>
#include <poll.h>
#include <string.h>
#include <unistd.h>

#include "common/base/err.h"
#include "tools/core/interrupt.h"

int nl_cli_write(const struct nl_cli *cli, int fd, const void *data, size_t len) {
    const char *at = data;
    while (len > 0) {
        // The reader may take its time, as a pager does: the first Ctrl-C cancels all the same.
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
