#include "common/tls/system_ca.h"

#include <stdlib.h>
#include <unistd.h>

const char *nl_tls_system_ca_bundle(void) {
    static const char *const PATHS[] = {
        "/etc/ssl/certs/ca-certificates.crt",  // Debian, Ubuntu, Alpine, Arch
        "/etc/pki/tls/certs/ca-bundle.crt",    // RHEL, Amazon Linux
        "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem",
        "/etc/ssl/ca-bundle.pem",  // SUSE
        "/etc/ssl/cert.pem",
    };
    for (size_t i = 0; i < sizeof PATHS / sizeof *PATHS; i++) {
        if (access(PATHS[i], R_OK) == 0) {
            return PATHS[i];
        }
    }
    return NULL;
}

const char *nl_tls_system_ca_file(void) {
    const char *file = getenv("SSL_CERT_FILE");
    return file != NULL && file[0] == '/' ? file : nl_tls_system_ca_bundle();
}
