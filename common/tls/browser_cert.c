#include "common/tls/browser_cert.h"

#include <openssl/err.h>
#include <openssl/x509v3.h>
#include <stdio.h>
#include <string.h>

#include "common/base/err.h"
#include "common/tls/load.h"

const char *nl_tls_browser_cert_problem(X509 *cert) {
    if (X509_get_ext_by_NID(cert, NID_subject_alt_name, -1) < 0) {
        return "has no subject alternative name, which browsers require; put the server's "
               "certificate first in the file, or request one with the web UI's host name";
    }
    if ((X509_get_extended_key_usage(cert) & XKU_SSL_SERVER) == 0) {
        return "is not valid for a TLS server; request a certificate with the extended key usage "
               "serverAuth";
    }
    return NULL;
}

bool nl_tls_browser_cert_covers(X509 *cert, const char *host) {
    enum { MALFORMED = -2, ADDRESS_SIZE = 64 };
    char address[ADDRESS_SIZE];
    const char *bare = host + (host[0] == '[');
    snprintf(address, sizeof address, "%.*s", (int)strcspn(bare, "]"), bare);
    int found = X509_check_ip_asc(cert, address, 0);
    // To OpenSSL, a name with a leading dot stands for all its subdomains.
    if (found == MALFORMED && host[0] != '\0' && host[0] != '.') {
        found = X509_check_host(
            cert, host, 0,
            X509_CHECK_FLAG_NEVER_CHECK_SUBJECT | X509_CHECK_FLAG_NO_PARTIAL_WILDCARDS, NULL);
    }
    ERR_clear_error();
    return found == 1;
}

bool nl_tls_browser_cert_times(const char *cert_file, const char *key_file, uint64_t *ret_from_s,
                               uint64_t *ret_until_s) {
    struct nl_tls_files *files = NULL;
    char text[256];
    uint64_t from_s, until_s;
    if (nl_tls_files_open(NULL, cert_file, key_file, &files, text, sizeof text) != NL_OK) {
        return false;
    }
    X509 *cert = nl_tls_parse_cert(nl_tls_files_pem(files).cert);
    bool ok = cert != NULL && nl_tls_browser_cert_problem(cert) == NULL &&
              nl_tls_cert_times(cert_file, &from_s, &until_s) == NL_OK && from_s <= until_s;
    if (ok) {
        *ret_from_s = from_s;
        *ret_until_s = until_s;
    }
    X509_free(cert);
    nl_tls_files_close(files);
    return ok;
}
