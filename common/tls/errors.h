// TLS error messages, shared by the client, the agent and the node. Any thread.
#ifndef NODELINK_COMMON_TLS_ERRORS_H
#define NODELINK_COMMON_TLS_ERRORS_H

#include <openssl/x509v3.h>
#include <stddef.h>

// Explains why a file's content is not a PEM certificate (or private key), and what to do. The text
// is worded to follow the file's name.
const char *nl_tls_content_problem(const char *data, size_t len, bool is_key);

struct nl_tls_verdict {
    long code;           // X509_V_ERR_*
    int depth;           // 0: the certificate itself; otherwise its position in the chain
    const X509 *cert;    // the certificate that failed; NULL: unknown
    const char *ca;      // how messages refer to the source of the trusted CAs
    const char *wanted;  // the host name that the certificate must contain
};
// Explains why a certificate was rejected. `text` completes a sentence that starts with "its
// certificate".
void nl_tls_verdict_text(const struct nl_tls_verdict *verdict, char *text, size_t size);
#define NL_TLS_DATE_SIZE 32
// Formats a certificate date like "2026-12-21 06:00 UTC".
const char *nl_tls_date_text(const ASN1_TIME *at, char text[NL_TLS_DATE_SIZE]);
#define NL_TLS_HOST_SIZE 256
// Formats a host name or address from a certificate. False: `name` is of another type.
bool nl_tls_host_text(const GENERAL_NAME *name, char text[NL_TLS_HOST_SIZE]);
// Writes "expired on DATE" or "is not valid before DATE ..." to `text`. Returns false if the
// certificate is currently valid.
bool nl_tls_date_problem(const X509 *cert, char *text, size_t size);
#define NL_TLS_CLOCK_SIZE 128
// Formats the advice for a certificate that seems to be outside its validity period: "this host's
// clock shows DATE. If that is wrong, correct it (...)".
const char *nl_tls_clock_advice(char text[NL_TLS_CLOCK_SIZE]);
// Formats a subject or issuer like "CN = NAME", without control characters.
void nl_tls_name_text(const X509_NAME *name, char *text, size_t size);

#endif
