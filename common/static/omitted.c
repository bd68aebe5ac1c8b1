// Debian's libcurl and libmicrohttpd refer to libraries that the static programs leave out. This
// file defines the few functions of those libraries that are called anyway. generate-stubs defines
// all others, which must never be called.
#include <stdio.h>
#include <stdlib.h>

[[noreturn]] void nl_static_omitted(const char *name) {
    fprintf(stderr, "internal error: %s is not part of the static build\n", name);
    abort();
}

// libcurl initializes libssh2 even if it never uses SSH.
int libssh2_init(int flags) {
    (void)flags;
    return 0;
}

void libssh2_exit(void) {}
