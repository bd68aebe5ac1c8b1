// Finds the file with the CAs that this host trusts. Any thread.
#ifndef NODELINK_COMMON_TLS_SYSTEM_CA_H
#define NODELINK_COMMON_TLS_SYSTEM_CA_H

// Returns the path of the distribution's CA bundle, or NULL if there is none.
const char *nl_tls_system_ca_bundle(void);
// Like nl_tls_system_ca_bundle, but an absolute path in SSL_CERT_FILE takes precedence. The result
// is always absolute, so it can be saved in a configuration file.
const char *nl_tls_system_ca_file(void);

#endif
