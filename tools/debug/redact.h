// Removes secrets from a debug report.
#ifndef NODELINK_TOOLS_DEBUG_REDACT_H
#define NODELINK_TOOLS_DEBUG_REDACT_H

#include <stddef.h>

#include "common/base/buf.h"

struct nl_secrets {
    char **items;  // owned
    size_t count;
};

void nl_secrets_close(struct nl_secrets *secrets);  // also wipes the secrets from memory
void nl_secrets_add(struct nl_secrets *secrets, const char *text);
// Adds each line of a token, secret or key file. An unreadable file is skipped.
void nl_secrets_add_file(struct nl_secrets *secrets, const char *path);

// Overwrites with asterisks all known secrets, private keys, join and user tokens, and the values
// after "Bearer" and "access_token=".
void nl_redact(const struct nl_secrets *secrets, char *text, size_t len);

// Copies a configuration file without its comments, which may contain anything, and without values
// that may be secrets. The names of secret files stay, and their contents are added to `secrets`.
// Relative names are resolved against `dir` unless it is NULL.
int nl_redact_settings(const char *text, const char *dir, struct nl_secrets *secrets,
                       struct nl_buf *ret);

#endif
