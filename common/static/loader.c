// Replaces dynamic loading. A static glibc can still load shared libraries, but those of a host
// with another glibc version would crash the process. Nothing is ever loaded: code that asks for
// libcurl gets the copy in the program, and every other request fails.
#include <curl/curl.h>
#include <dlfcn.h>
#include <nss.h>
#include <openssl/crypto.h>
#include <stddef.h>
#include <string.h>
#include <unistd.h>

#include "common/tls/system_ca.h"

// Runs before the other constructors, because OpenSSL takes these options only at its first use.
__attribute__((constructor(101))) static void ignore_host_modules(void) {
    // The host's openssl.cnf is for the host's OpenSSL, and can name providers and engines.
    OPENSSL_init_crypto(OPENSSL_INIT_NO_LOAD_CONFIG | OPENSSL_INIT_NO_ATEXIT, NULL);
    // Resolve hosts only with "files" and "dns". Both are built into glibc, and the host's
    // nsswitch.conf might not list them.
    __nss_configure_lookup("hosts", "files dns");
}

// ---- libcurl ---------------------------------------------------------------

// Restricts libcurl to HTTP/1.1 and HTTPS, because the libraries for other protocols are not linked
// (see omitted.c).
static void set_curl_defaults(CURL *easy) {
    curl_easy_setopt(easy, CURLOPT_PROTOCOLS_STR, "http,https");
    curl_easy_setopt(easy, CURLOPT_HTTP_VERSION, (long)CURL_HTTP_VERSION_1_1);
    curl_easy_setopt(easy, CURLOPT_SSL_ENABLE_ALPN, 0L);  // so no server can choose HTTP/2
    // libcurl knows only the path used by the distribution that built it.
    curl_easy_setopt(easy, CURLOPT_CAINFO, nl_tls_system_ca_bundle());
}

CURL *__real_curl_easy_init(void);
void __real_curl_easy_reset(CURL *easy);

CURL *__wrap_curl_easy_init(void) {
    CURL *easy = __real_curl_easy_init();
    if (easy != NULL) {
        set_curl_defaults(easy);
    }
    return easy;
}

void __wrap_curl_easy_reset(CURL *easy) {
    __real_curl_easy_reset(easy);
    set_curl_defaults(easy);
}

// ---- dlopen and dlsym ------------------------------------------------------

typedef void (*function)(void);

// libmicrohttpd's original MHD_queue_response, which common/http/errors.c overrides (see
// prepare-libmicrohttpd). It is NULL in a program without an HTTP server.
void nl_static_mhd_queue_response(void) __attribute__((weak));

static char libcurl;  // its address serves as the dlopen handle for libcurl

static const struct {
    const void *handle;
    const char *name;
    function address;
} SYMBOLS[] = {
    {RTLD_NEXT, "MHD_queue_response", nl_static_mhd_queue_response},
    {&libcurl, "curl_easy_cleanup", (function)curl_easy_cleanup},
    {&libcurl, "curl_easy_getinfo", (function)curl_easy_getinfo},
    {&libcurl, "curl_easy_init", (function)__wrap_curl_easy_init},
    {&libcurl, "curl_easy_perform", (function)curl_easy_perform},
    {&libcurl, "curl_easy_reset", (function)__wrap_curl_easy_reset},
    {&libcurl, "curl_easy_setopt", (function)curl_easy_setopt},
    {&libcurl, "curl_slist_append", (function)curl_slist_append},
    {&libcurl, "curl_slist_free_all", (function)curl_slist_free_all},
};

void *__wrap_dlopen(const char *file, int mode) {
    (void)mode;
    return file != NULL && strcmp(file, "libcurl.so.4") == 0 ? &libcurl : NULL;
}

void *__wrap_dlsym(void *handle, const char *name) {
    void *address = NULL;
    for (size_t i = 0; i < sizeof SYMBOLS / sizeof *SYMBOLS; i++) {
        if (SYMBOLS[i].handle == handle && strcmp(SYMBOLS[i].name, name) == 0) {
            memcpy(&address, &SYMBOLS[i].address, sizeof address);
        }
    }
    return address;
}

int __wrap_dlclose(void *handle) {
    (void)handle;
    return 0;
}

const char *__wrap_dlerror(void) {
    return "this static program does not load shared libraries";
}

// glibc loads NSS modules, iconv modules and libidn2 with this function.
void *__wrap___libc_dlopen_mode(const char *file, int mode) {
    (void)file, (void)mode;
    return NULL;
}
