// More stubs like those in omitted.c, for GnuTLS and libidn2. All static programs except the node
// leave out these two libraries.
#include <stddef.h>

// libmicrohttpd initializes GnuTLS even if it never uses TLS.
int gnutls_global_init(void) {
    return 0;
}

void gnutls_global_deinit(void) {}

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
