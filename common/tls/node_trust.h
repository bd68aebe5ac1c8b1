// Keeps retired CAs (retired.h) out of the CAs that a node trusts, whatever its tls-ca-file
// contains. The history comes from the node's certificate, from its stored copy (store.h), and from
// a record in the data directory, so it survives the loss of any two of them. Any thread; blocking
// reads of small local files.
#ifndef NODELINK_COMMON_TLS_NODE_TRUST_H
#define NODELINK_COMMON_TLS_NODE_TRUST_H

#include <stddef.h>

// Names the node's files; `ca_file` and `cert_file` are NULL without TLS. Until this call, the
// other functions do nothing. Call it before other threads start. Later calls are ignored.
void nl_tls_trust_use(const char *data_dir, const char *ca_file, const char *cert_file);
// Whether this data directory has a record.
bool nl_tls_trust_has_record(const char *data_dir);
// Adds what the node's certificates show to the record. Fails with a message.
int nl_tls_trust_record(char *text, size_t size);

// If `path` is the node's CA file, removes the retired CAs from its content *pem, which is owned
// and may be replaced. Their successors take their place if the node's certificate needs them.
// After NL_OK, `text` is "" or a warning. After an error, which `text` explains, *pem must not be
// trusted.
int nl_tls_trust_filter(const char *path, char **pem, char *text, size_t size);
// If `cert` is from a retired CA and `path` is the node's certificate file, writes that to `text`.
void nl_tls_trust_explain(const char *path, const char *cert, char *text, size_t size);

#endif
