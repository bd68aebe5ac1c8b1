// gRPC 1.51, the version in Debian 12 and 13.

#include <grpc/support/log.h>
#include <stdatomic.h>
#include <string.h>

#include "common/rpc/compat/compat.h"

static _Atomic(nl_grpc_log_fn) log_fn;

// Debian's Abseil records the order of all of gRPC's locks to find deadlocks, which takes 2% of a
// submit. This is SetMutexDeadlockDetectionMode of absl/synchronization/mutex.h; 0 is kIgnore.
extern void set_deadlock_detection(int mode) __asm__(
    "_ZN" NL_ABSL "29SetMutexDeadlockDetectionModeENS0_15OnDeadlockCycleE") __attribute__((weak));

static void on_log(gpr_log_func_args *args) {
    static const char FATAL[] = "assertion failed";
    nl_grpc_log_fn log = atomic_load(&log_fn);
    log(args->message, strncmp(args->message, FATAL, strlen(FATAL)) == 0);
}

void nl_grpc_init(nl_grpc_log_fn log) {
    atomic_store(&log_fn, log);
    gpr_set_log_function(on_log);
    if (set_deadlock_detection != NULL) {
        set_deadlock_detection(0);
    }
    grpc_init();
}

void nl_grpc_set_certificates(grpc_tls_credentials_options *options, const char *roots,
                              grpc_tls_identity_pairs *identity) {
    grpc_tls_certificate_provider *provider =
        grpc_tls_certificate_provider_static_data_create(roots, identity);
    grpc_tls_credentials_options_set_certificate_provider(options, provider);
    grpc_tls_credentials_options_watch_root_certs(options);
    grpc_tls_credentials_options_watch_identity_key_cert_pairs(options);
    grpc_tls_certificate_provider_release(provider);
}

const char *nl_grpc_release(void) {
    // These headers name only the C core's version, which must do for an untested release.
    const char *core = grpc_version_string();
    return strncmp(core, "29.", 3) == 0 ? "1.51" : core;
}

bool nl_grpc_limits_headers(void) {
    return false;
}

size_t nl_grpc_extra_args(const struct nl_grpc_limits *limits, grpc_arg ret[NL_GRPC_ARGS_MAX]) {
    (void)limits;
    (void)ret;
    return 0;
}
