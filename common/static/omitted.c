// Debian's libcurl and libmicrohttpd refer to libraries that the static programs leave out. This
// file defines the few functions of those libraries that are called anyway. generate-stubs defines
// all others, which must never be called.
#include <stdio.h>
#include <stdlib.h>

_Noreturn void nl_static_omitted(const char *name) {
    fprintf(stderr, "internal error: %s is not part of the static build\n", name);
    abort();
}

// libmicrohttpd and libcurl initialize these libraries even if they never use them.
int gnutls_global_init(void) {
    return 0;
}

void gnutls_global_deinit(void) {}

int libssh2_init(int flags) {
    (void)flags;
    return 0;
}

void libssh2_exit(void) {}

// libcurl calls these for a host name that is not ASCII, and then rejects the URL.
const char *idn2_check_version(const char *minimum) {
    return minimum;
}

int idn2_lookup_ul(const char *name, char **ret, int flags) {
    enum { IDN2_ENCODING_ERROR = -200 };
    (void)name, (void)flags;
    *ret = NULL;
    return IDN2_ENCODING_ERROR;
}
