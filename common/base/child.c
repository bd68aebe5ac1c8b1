#include "common/base/child.h"

#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <signal.h>
#include <spawn.h>
#include <stdlib.h>
#include <string.h>
#include <sys/wait.h>
#include <unistd.h>

#include "common/base/buf.h"
#include "common/base/clock.h"
#include "common/base/err.h"

enum { CHUNK = 16384, SIGNALLED = 128 };

static int spawn_child(const struct nl_child *child, int out, pid_t *ret) {
    posix_spawn_file_actions_t actions;
    posix_spawn_file_actions_init(&actions);
    posix_spawn_file_actions_addopen(&actions, STDIN_FILENO, "/dev/null", O_RDONLY, 0);
    posix_spawn_file_actions_adddup2(&actions, out, STDOUT_FILENO);
    if (child->errors_too) {
        posix_spawn_file_actions_adddup2(&actions, out, STDERR_FILENO);
    }
    // The cast is safe, because posix_spawnp does not modify argv.
    int rc = posix_spawnp(ret, child->argv[0], &actions, NULL, (char *const *)(void *)child->argv,
                          environ);
    posix_spawn_file_actions_destroy(&actions);
    return rc == 0 ? NL_OK : nl_err_from_errno(rc);
}

static uint64_t ms_until(uint64_t deadline_ms) {
    uint64_t now = nl_clock_mono_ms();
    return now < deadline_ms ? deadline_ms - now : 0;
}

// Reads until end of file. The program may close its output long before it exits.
static int read_child_output(int fd, uint64_t deadline_ms, struct nl_buf *out) {
    char chunk[CHUNK];
    for (;;) {
        struct pollfd p = {.fd = fd, .events = POLLIN};
        int ready = poll(&p, 1, (int)ms_until(deadline_ms));
        if (ready == 0) {
            return NL_ETIMEOUT;
        }
        ssize_t n = ready > 0 ? read(fd, chunk, sizeof chunk) : -1;
        if (n == 0) {
            return NL_OK;
        }
        if (n < 0 && errno != EINTR) {
            return nl_err_from_errno(errno);
        }
        size_t room = out->limit - out->len - 1;
        if (n > 0 && room > 0 &&
            nl_buf_append(out, chunk, (size_t)n < room ? (size_t)n : room) != NL_OK) {
            return NL_ENOMEM;
        }
    }
}

static int wait_for_exit(pid_t pid, int rv, uint64_t deadline_ms, int *ret_exit) {
    int status = 0;
    bool killed = false;
    for (;;) {
        pid_t ended = waitpid(pid, &status, killed ? 0 : WNOHANG);
        if (ended == pid || (ended < 0 && errno != EINTR)) {
            break;
        }
        if (!killed && (rv != NL_OK || ms_until(deadline_ms) == 0)) {
            kill(pid, SIGKILL);
            killed = true;
            rv = rv == NL_OK ? NL_ETIMEOUT : rv;
        } else if (!killed) {
            poll(NULL, 0, 5);
        }
    }
    *ret_exit = WIFSIGNALED(status) ? SIGNALLED + WTERMSIG(status) : WEXITSTATUS(status);
    return rv;
}

int nl_child_output(const struct nl_child *child, char **ret, size_t *ret_len, int *ret_exit) {
    uint64_t deadline_ms = nl_clock_mono_ms() + child->timeout_ms;
    int ends[2];
    pid_t pid = 0;
    struct nl_buf out;
    *ret = NULL;
    *ret_len = 0;
    *ret_exit = 0;
    if (pipe2(ends, O_CLOEXEC) != 0) {
        return nl_err_from_errno(errno);
    }
    int rv = spawn_child(child, ends[1], &pid);
    close(ends[1]);
    nl_buf_init(&out, child->output_max + 1);
    if (rv == NL_OK) {
        rv = wait_for_exit(pid, read_child_output(ends[0], deadline_ms, &out), deadline_ms,
                           ret_exit);
    }
    close(ends[0]);
    if (nl_buf_append(&out, "", 1) == NL_OK) {
        *ret_len = out.len - 1;
        *ret = (char *)out.data;
        return rv;
    }
    nl_buf_close(&out);
    return NL_ENOMEM;
}
