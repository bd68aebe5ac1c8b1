// Loads libmicrohttpd when the first server starts, so that a program that seldom serves HTTP also
// runs where the library is not installed. This file is linked instead of the library.
#include <dlfcn.h>
#include <errno.h>
#include <gnutls/abstract.h>
#include <gnutls/gnutls.h>
#include <string.h>

#include "common/http/internal.h"

#define LIBRARY "libmicrohttpd.so.12"

// Looks up a symbol in libmicrohttpd, loading the library and GnuTLS on first use. RTLD_GLOBAL is
// needed because errors.c interposes one of the loaded functions.
static void *find_library_symbol(const char *name) {
    static void *library;
    if (library == NULL) {
        library = dlopen(LIBRARY, RTLD_NOW | RTLD_GLOBAL);
    }
    return library != NULL ? dlsym(library, name) : NULL;
}

#define FIND(name)                                   \
    typeof(&(name)) function = NULL;                 \
    void *const symbol = find_library_symbol(#name); \
    memcpy(&function, &symbol, sizeof function)

#define LATE(type, name, parameters, arguments, otherwise)          \
    type name parameters {                                          \
        FIND(name);                                                 \
        return function != NULL ? function arguments : (otherwise); \
    }

#define LATE_VOID(name, parameters, arguments) \
    void name parameters {                     \
        FIND(name);                            \
        if (function != NULL) {                \
            function arguments;                \
        }                                      \
    }

// Fails with errno ELIBACC if the library is not installed.
struct MHD_Daemon *MHD_start_daemon(unsigned flags, uint16_t port, MHD_AcceptPolicyCallback accept,
                                    void *accept_user, MHD_AccessHandlerCallback handle,
                                    void *handle_user, ...) {
    FIND(MHD_start_daemon_va);
    if (function == NULL) {
        errno = ELIBACC;
        return NULL;
    }
    va_list options;
    va_start(options, handle_user);
    struct MHD_Daemon *daemon =
        function(flags, port, accept, accept_user, handle, handle_user, options);
    va_end(options);
    return daemon;
}

typedef struct MHD_Daemon daemon_t;
typedef struct MHD_Connection connection_t;
typedef struct MHD_Response response_t;

LATE_VOID(MHD_stop_daemon, (daemon_t * d), (d))
LATE(MHD_socket, MHD_quiesce_daemon, (daemon_t * d), (d), MHD_INVALID_SOCKET)
LATE(enum MHD_Result, MHD_run, (daemon_t * d), (d), MHD_NO)
LATE(enum MHD_Result, MHD_get_timeout, (daemon_t * d, MHD_UNSIGNED_LONG_LONG *ms), (d, ms), MHD_NO)
LATE(const union MHD_DaemonInfo *, MHD_get_daemon_info,
     (daemon_t * d, enum MHD_DaemonInfoType type, ...), (d, type), NULL)
LATE(const union MHD_ConnectionInfo *, MHD_get_connection_info,
     (connection_t * c, enum MHD_ConnectionInfoType type, ...), (c, type), NULL)
LATE(size_t, MHD_http_unescape, (char *text), (text), 0)
LATE_VOID(MHD_suspend_connection, (connection_t * c), (c))
LATE_VOID(MHD_resume_connection, (connection_t * c), (c))
LATE(int, MHD_get_connection_values,
     (connection_t * c, enum MHD_ValueKind kind, MHD_KeyValueIterator each, void *user),
     (c, kind, each, user), 0)
LATE(const char *, MHD_lookup_connection_value,
     (connection_t * c, enum MHD_ValueKind kind, const char *key), (c, kind, key), NULL)
LATE(const char *, MHD_get_reason_phrase_for, (unsigned status), (status), "")
LATE(response_t *, MHD_create_response_from_buffer,
     (size_t size, void *data, enum MHD_ResponseMemoryMode mode), (size, data, mode), NULL)
LATE(response_t *, MHD_create_response_from_callback,
     (uint64_t size, size_t block, MHD_ContentReaderCallback read, void *user,
      MHD_ContentReaderFreeCallback end),
     (size, block, read, user, end), NULL)
LATE(enum MHD_Result, MHD_add_response_header,
     (response_t * r, const char *name, const char *value), (r, name, value), MHD_NO)
LATE(enum MHD_Result, MHD_add_response_footer,
     (response_t * r, const char *name, const char *value), (r, name, value), MHD_NO)
LATE_VOID(MHD_destroy_response, (response_t * r), (r))

LATE(const gnutls_datum_t *, gnutls_certificate_get_peers, (gnutls_session_t s, unsigned *n),
     (s, n), NULL)
LATE(ssize_t, gnutls_record_send, (gnutls_session_t s, const void *data, size_t size),
     (s, data, size), GNUTLS_E_UNIMPLEMENTED_FEATURE)
LATE(int, gnutls_server_name_get,
     (gnutls_session_t s, void *name, size_t *size, unsigned *type, unsigned index),
     (s, name, size, type, index), GNUTLS_E_UNIMPLEMENTED_FEATURE)
LATE(char *, gnutls_session_get_desc, (gnutls_session_t s), (s), NULL)
LATE(int, gnutls_record_get_direction, (gnutls_session_t s), (s), 0)
LATE(int, gnutls_transport_get_int, (gnutls_session_t s), (s), -1)
LATE_VOID(gnutls_pcert_deinit, (gnutls_pcert_st * cert), (cert))
LATE(int, gnutls_pcert_list_import_x509_raw,
     (gnutls_pcert_st * list, unsigned *n, const gnutls_datum_t *data, gnutls_x509_crt_fmt_t format,
      unsigned flags),
     (list, n, data, format, flags), GNUTLS_E_UNIMPLEMENTED_FEATURE)
LATE_VOID(gnutls_privkey_deinit, (gnutls_privkey_t key), (key))
LATE(int, gnutls_privkey_import_x509_raw,
     (gnutls_privkey_t key, const gnutls_datum_t *data, gnutls_x509_crt_fmt_t format,
      const char *password, unsigned flags),
     (key, data, format, password, flags), GNUTLS_E_UNIMPLEMENTED_FEATURE)
LATE(int, gnutls_privkey_init, (gnutls_privkey_t * key), (key), GNUTLS_E_UNIMPLEMENTED_FEATURE)
