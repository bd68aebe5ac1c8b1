// Contexts: a user's named clusters. README.md describes the files. Blocking, any thread.
#ifndef NODELINK_COMMON_CONTEXTS_CONTEXTS_H
#define NODELINK_COMMON_CONTEXTS_CONTEXTS_H

#include <stddef.h>

#include "common/config/config.h"

// Members are owned, and NULL if not set. Relative paths are already resolved against `dir`.
struct nl_context {
    char *dir;        // the context's folder
    char *addresses;  // in the format of --addr
    char *ca_file, *cert_file, *key_file, *token_file;
    char *proxy, *proxy_password_file;
};

// The user's configuration folder; owned. NULL: the user has no home directory, or no memory.
char *nl_contexts_home(void);
// NL_ENOTFOUND: no cluster has this name. NL_EINVAL, NL_ENOMEM. `error` gets the message.
int nl_context_read(const char *name, struct nl_context *ret, char *error, size_t error_size);
void nl_context_close(struct nl_context *known);
// Sorted names; the caller frees them with nl_contexts_free_names. NL_ENOMEM, NL_EIO.
int nl_contexts_names(struct nl_config_list *ret);
void nl_contexts_free_names(struct nl_config_list *names);
// The default cluster's name (owned), or NULL if there is none. NL_EINVAL with a message.
int nl_contexts_default(char **ret, char *error, size_t error_size);

struct nl_context_new {
    const char *name;       // nl_text_id_ok
    const char *addresses;  // HOST:PORT,...
    const char *ca, *token;
};
// Creates the context, and makes it the default unless nodelink.conf exists. *ret_dir (owned) is
// its folder, even after an error, or NULL if nl_contexts_home failed.
// NL_EEXIST: this cluster already has the context. NL_EBUSY: another cluster has this name, and
// nothing was changed. NL_ENOTFOUND: no home directory. NL_EIO, NL_EPERM, NL_EFULL, NL_ENOMEM.
int nl_context_add(const struct nl_context_new *known, char **ret_dir);
// Replaces the context's node addresses and keeps its other settings. Errors as above.
int nl_context_set_addresses(const struct nl_context *known, const char *addresses);

#endif
