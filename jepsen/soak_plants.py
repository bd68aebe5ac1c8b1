"""Defects for `soak --plant`. They work with any build of the programs."""

# With this preloaded, a node loses 64 KiB per TLS connection, and a descriptor for every 16th.
LEAK = r"""
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

void *SSL_new(void *context) {
    static _Atomic unsigned connections;
    void *(*real)(void *) = dlsym(RTLD_NEXT, "SSL_new");
    if (strcmp(program_invocation_short_name, "nodelinkd") == 0) {
        memset(malloc(65536), 1, 65536);
        if (++connections % 16 == 0) {
            open("/dev/null", O_RDONLY | O_CLOEXEC);
        }
    }
    return real(context);
}
"""


def start_twice(command: str) -> str:
    """Makes a shell command run twice in about one of 17 tasks. The extra run has no input or
    output, so only the journal can reveal it."""
    return f"[ $(($$ % 17)) != 0 ] || ({command}) </dev/null >/dev/null 2>&1; {command}"
