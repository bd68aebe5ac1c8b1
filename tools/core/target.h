// Determines which cluster a command connects to, and with which credentials.
#ifndef NODELINK_TOOLS_CORE_TARGET_H
#define NODELINK_TOOLS_CORE_TARGET_H

#include "tools/core/cli.h"

// Fills cli->target from the flags, the environment and the user's contexts; docs/guides/client.md
// gives the precedence. Prints any error and returns an exit code.
int nl_target_load(struct nl_cli *cli);
// Returns whether the token, which may be NULL, is a JWT.
bool nl_target_is_jwt(const char *token);
// Like nl_target_load, but loads no token, and does not require a CA yet.
int nl_target_load_connection(struct nl_cli *cli);
// Refuses a target that nl_client_may_contact does not allow. Returns an exit code.
int nl_target_require_tls(const struct nl_cli *cli);
// Returns whether a flag or a variable chooses the cluster, so that no default applies.
bool nl_target_is_named(const struct nl_cli *cli);
// Returns the name of the loaded context, or NULL if none was loaded.
const char *nl_target_cluster_name(const struct nl_cli *cli);
// Whether all addresses of the target are among those of the context.
bool nl_target_belongs_to(const struct nl_client_target *target, const struct nl_context *context);
struct nl_target_proxy {
    const char *url, *password_file;  // or NULL
};
struct nl_target_proxy nl_target_proxy(const struct nl_cli *cli);
// Reports that no cluster has this name, and lists the others. `from` is where the name was given.
// `name` is NULL if it comes from a file, where it may be a pasted secret.
int nl_target_unknown_cluster(const struct nl_cli *cli, const char *name, const char *from);
void nl_target_close(struct nl_cli *cli);

#endif
