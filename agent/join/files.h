// The files that `join` writes and `leave` removes. Only the agent's user can read them. The
// configuration file is written last and marks the host as joined.
#ifndef NODELINK_AGENT_JOIN_FILES_H
#define NODELINK_AGENT_JOIN_FILES_H

#include <stdbool.h>
#include <stdio.h>

// The configuration lines for the certificate and key paths.
#define NL_JOIN_CERT_SETTINGS "tls-cert-file = %s\ntls-key-file = %s\n"

struct nl_join_files {
    char *conf, *token, *ca, *cert, *key;  // paths; owned
};

int nl_join_files_open(const char *dir, struct nl_join_files *ret);  // NL_ENOMEM
void nl_join_files_close(struct nl_join_files *files);
// Returns the agent's existing token, or creates one. The caller frees it.
int nl_join_files_token(const struct nl_join_files *files, char **ret);
// Creates a PEM certificate request, which the caller frees. Uses the existing key or creates one.
// Prints any error and returns an exit code.
int nl_join_files_request(const struct nl_join_files *files, char **ret);
void nl_join_files_remove(const struct nl_join_files *files);

// Prints "nodelink-agent: MESSAGE" on stderr and returns exit_code.
int nl_join_fail(int exit_code, const char *fmt, ...) __attribute__((format(printf, 2, 3)));

#endif
