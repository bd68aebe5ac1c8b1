// Verifies this node's TLS files as the other nodes and the agents will. Reads small local files.
#ifndef NODELINK_SERVER_AUTH_NODE_TLS_H
#define NODELINK_SERVER_AUTH_NODE_TLS_H

#include <stddef.h>

#include "common/tls/tls_files.h"
#include "common/tls/verify.h"
#include "server/base/settings.h"

// Reads the files and verifies the node's certificate. Errors as for nl_tls_files_check. After
// NL_OK, `text` explains *ret_result.
int nl_node_tls_check(const struct nl_settings *settings, enum nl_tls_file *ret_file,
                      enum nl_tls_result *ret_result, char *text, size_t size);
// Calls nl_tls_files_guard for the node's files, if it uses TLS.
void nl_node_tls_guard(const struct nl_settings *settings);
// Calls nl_tls_store_pin for the node's certificate files, and logs failures.
void nl_node_tls_pin_stored(const struct nl_settings *settings);
// Calls nl_tls_trust_record, and logs a failure.
void nl_node_tls_record_retired(void);
// Returns the certificates that the node uses for a configured file: those of the file or of its
// stored copy, without any key or retired CA. Owned. NULL: `path` is NULL, empty or unreadable.
char *nl_node_tls_read_certs(const char *path);
// Returns false with a warning if the store is unreadable, or tls-ca-file has a retired CA.
bool nl_node_tls_check_store(const struct nl_settings *settings, char *text, size_t size);
// Verifies the node's issuer, if it has one. `cert` and `ca` are PEM texts that stand in for
// tls-issuer-cert-file and tls-ca-file, or NULL. `text` is a complete message.
enum nl_tls_result nl_node_tls_check_issuer(const struct nl_settings *settings, const char *cert,
                                            const char *ca, char *text, size_t size);

#endif
