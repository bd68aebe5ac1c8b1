// What is wrong with TLS, in words: the one place for client, agent and node. Any thread.
#ifndef NODELINK_COMMON_TLS_ERRORS_H
#define NODELINK_COMMON_TLS_ERRORS_H

#include <openssl/x509v3.h>
#include <stdbool.h>
#include <stddef.h>

// Why this content of a file is no PEM certificate (or private key), and what to do, as the end of
// "FILE ...".
const char *nl_tls_content_problem(const char *data, size_t len, bool is_key);

struct nl_tls_verdict {
    long code;           // X509_V_ERR_*
    int depth;           // 0: the certificate itself, else one that it depends on
    const X509 *cert;    // the one that the code is about; NULL: not known
    const char *ca;      // what has the authorities, as the reader knows it
    const char *wanted;  // the host that the certificate is to name
};
// Why a certificate is refused, as the end of "its certificate ...".
void nl_tls_verdict_text(const struct nl_tls_verdict *verdict, char *text, size_t size);
#define NL_TLS_DATE_SIZE 32
// "2026-12-21 06:00 UTC"
const char *nl_tls_date_text(const ASN1_TIME *at, char text[NL_TLS_DATE_SIZE]);
#define NL_TLS_HOST_SIZE 256
// A host name or address that a certificate is for; false: it is something else.
bool nl_tls_host_text(const GENERAL_NAME *name, char text[NL_TLS_HOST_SIZE]);
// "expired on DATE", "is not valid before DATE ..."; false: its dates are fine.
bool nl_tls_date_problem(const X509 *cert, char *text, size_t size);
// "CN = NAME", without what could drive a terminal.
void nl_tls_name_text(const X509_NAME *name, char *text, size_t size);

#endif
