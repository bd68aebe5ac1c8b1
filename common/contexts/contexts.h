// The clusters that a user's `nodelink` knows by name (README.md: the files). Blocking, any thread.
#ifndef NODELINK_COMMON_CONTEXTS_CONTEXTS_H
#define NODELINK_COMMON_CONTEXTS_CONTEXTS_H

#include <stddef.h>

#include "common/config/config.h"

// Owned, NULL where there is none. Paths begin at '/', or where XDG_CONFIG_HOME does.
struct nl_context {
    char *dir;        // its folder
    char *addresses;  // as --addr takes them
    char *ca_file, *cert_file, *key_file, *token_file;
};

// Where the settings are; owned. NULL: this user has no home, or no memory.
char *nl_contexts_home(void);
// NL_ENOTFOUND: no cluster has this name. NL_EINVAL, NL_ENOMEM. error: one sentence.
int nl_context_read(const char *name, struct nl_context *ret, char *error, size_t error_size);
void nl_context_close(struct nl_context *known);
// Sorted names; the caller frees them with nl_contexts_free_names. NL_ENOMEM, NL_EIO.
int nl_contexts_names(struct nl_config_list *ret);
void nl_contexts_free_names(struct nl_config_list *names);
// Which cluster is meant when none is named: owned, NULL for none. NL_EINVAL with a sentence.
int nl_contexts_default(char **ret, char *error, size_t error_size);

struct nl_context_new {
    const char *name;       // nl_text_id_ok
    const char *addresses;  // HOST:PORT,...
    const char *ca, *token;
};
// Makes its entry, and makes it the usual cluster if there is none. *ret_dir: where it is, also
// after an error; owned, NULL as of nl_contexts_home.
// NL_OK: it is there now. NL_EEXIST: it was there already. NL_EBUSY: another cluster has this name,
// and nothing was changed. NL_ENOTFOUND: no home. NL_EIO, NL_EPERM, NL_EFULL, NL_ENOMEM.
int nl_context_add(const struct nl_context_new *known, char **ret_dir);
// The cluster's nodes have other addresses now; all else in its entry stays. Errors as above.
int nl_context_set_addresses(const struct nl_context *known, const char *addresses);

#endif
