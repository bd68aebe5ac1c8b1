// Contexts: a user's named clusters. README.md describes the files. Blocking, any thread.
#ifndef NODELINK_COMMON_CONTEXTS_CONTEXTS_H
#define NODELINK_COMMON_CONTEXTS_CONTEXTS_H

#include <stddef.h>

#include "common/config/config.h"

// Members are owned, and NULL if not set. Relative paths are already resolved against `dir`.
struct nl_context {
    char *dir;        // the context's folder; NULL: it describes the node on this machine
    char *addresses;  // in the format of --addr
    char *ca_file, *cert_file, *key_file, *token_file;
    char *server_name;  // The name to verify in the nodes' certificates instead of their addresses.
    char *proxy, *proxy_password_file;
    struct nl_config_origins origins;  // the lines of cluster.conf, for messages
};

// The user's configuration folder; owned. NULL: the user has no home directory, or no memory.
char *nl_contexts_home(void);
// Reads the context `name`. Returns NL_ENOTFOUND if there is no such context, NL_EINVAL or
// NL_ENOMEM, with a message in `error`.
int nl_context_read(const char *name, struct nl_context *ret, char *error, size_t error_size);
void nl_context_close(struct nl_context *known);
// Lists the names of all contexts, sorted. Free them with nl_contexts_free_names. May return
// NL_ENOMEM or NL_EIO.
int nl_contexts_names(struct nl_config_list *ret);
void nl_contexts_free_names(struct nl_config_list *names);
// The default cluster's name (owned), or NULL if there is none. NL_EINVAL with a message.
int nl_contexts_default(char **ret, char *error, size_t error_size);
// Makes this the default cluster. NL_ENOTFOUND: no home directory. NL_EIO, NL_EPERM, NL_ENOMEM.
int nl_contexts_set_default(const char *name);
// The name (owned) of the only context, if nodelink.conf does not exist. Otherwise NULL.
char *nl_contexts_only(void);
// Describes the cluster of the node on this machine, from the file that $NODELINKD_CONFIG names or
// the packaged one. It has no token. False: there is no such file that this user can read.
bool nl_context_of_local_node(struct nl_context *ret);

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
// Replaces the context's node addresses and keeps its other settings. Errors are as for
// nl_context_add.
int nl_context_set_addresses(const struct nl_context *known, const char *addresses);

// The token file that `nodelink login` writes and `nodelink logout` deletes. Neither command
// touches a token in another file, which may be the only copy.
#define NL_CONTEXT_LOGIN_TOKEN "login.token"
bool nl_context_uses_login(const struct nl_context *context);
struct nl_context_login {
    const char *name;
    const char *settings;  // lines of cluster.conf to add or replace
    const char *unset;     // a key to remove from cluster.conf; or NULL
    const char *ca;        // PEM; NULL: no TLS, or the context keeps its CA
    const char *token;
};
// Creates or updates the context. The first one becomes the default. Errors as for nl_context_add.
int nl_context_save_login(const struct nl_context_login *login);

#endif
