// Runs a program and captures its output. Any thread. SIGCHLD must not be ignored.
#ifndef NODELINK_COMMON_BASE_CHILD_H
#define NODELINK_COMMON_BASE_CHILD_H

#include <stddef.h>
#include <stdint.h>

struct nl_child {
    const char *const *argv;  // NULL-terminated; the program is searched in PATH
    uint32_t timeout_ms;      // the program is killed after this time
    size_t output_max;        // further output is discarded
    bool errors_too;          // also capture stderr; otherwise it is inherited
};

// Runs the program without input and waits for it. *ret is its output (owned, NUL-terminated), even
// after an error. *ret_exit is its exit code, or 128 + N after signal N. NL_ENOTFOUND: no such
// program; NL_ETIMEOUT: it was killed; NL_ENOMEM, NL_EIO, NL_EFULL.
int nl_child_output(const struct nl_child *child, char **ret, size_t *ret_len, int *ret_exit);

#endif
