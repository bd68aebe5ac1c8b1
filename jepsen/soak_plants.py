"""Defects for `soak --plant`. They are preloaded into the programs, so they need no other build."""

HEADER = r"""
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

static int is_program(const char *name) {
    return strcmp(program_invocation_short_name, name) == 0;
}
"""

# A node loses 64 KiB for each connection that it accepts, and a descriptor for every 16th.
LEAK = r"""
int accept4(int listener, void *address, void *len, int flags) {
    static _Atomic unsigned accepted;
    int (*real)(int, void *, void *, int) = dlsym(RTLD_NEXT, "accept4");
    int fd = real(listener, address, len, flags);
    if (fd >= 0 && is_program("nodelinkd")) {
        memset(malloc(65536), 1, 65536);
        if (++accepted % 16 == 0) {
            open("/dev/null", O_RDONLY | O_CLOEXEC);
        }
    }
    return fd;
}
"""

# An agent starts about one in 17 journaled commands twice. The copy has no input or output, so
# only the journal can reveal it.
DOUBLE_START = r"""
int execve(const char *path, char *const argv[], char *const env[]) {
    int journaled = 0;
    for (int i = 0; argv[i] != NULL; i++) {
        journaled |= strstr(argv[i], "journal") != NULL;
    }
    if (journaled && is_program("nodelink-agent") && getpid() % 17 == 0 &&
        syscall(SYS_clone, SIGCHLD, 0, 0, 0, 0) == 0) {
        for (int fd = 0; fd < 3; fd++) {
            dup2(open("/dev/null", O_RDWR | O_CLOEXEC), fd);
        }
    }
    return syscall(SYS_execve, path, argv, env);
}
"""


def source(names: list[str]) -> str:
    return HEADER + "".join({"leak": LEAK, "double-start": DOUBLE_START}[n] for n in set(names))
