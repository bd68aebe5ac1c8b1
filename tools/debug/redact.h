// Keeps secrets out of what others will read.
#ifndef NODELINK_TOOLS_DEBUG_REDACT_H
#define NODELINK_TOOLS_DEBUG_REDACT_H

#include <stddef.h>

#include "common/base/buf.h"

struct nl_secrets {
    char **items;  // owned
    size_t count;
};

void nl_secrets_close(struct nl_secrets *secrets);  // wipes them
void nl_secrets_add(struct nl_secrets *secrets, const char *text);
// Each line of a file with a token, a secret or a key; one that can't be read is none of ours.
void nl_secrets_add_file(struct nl_secrets *secrets, const char *path);

// Puts stars over all of them in the text, over private keys and join tokens, and over what follows
// "Bearer" and "access_token=".
void nl_redact(const struct nl_secrets *secrets, char *text, size_t len);

// Settings of a node, an agent or the client as they may be shown: without comments, where anything
// may stand, and without values that are or may be secrets. Files that hold some are named, and
// their contents added to `secrets`; names of files begin in `dir` (NULL: as they are).
int nl_redact_settings(const char *text, const char *dir, struct nl_secrets *secrets,
                       struct nl_buf *ret);

#endif
