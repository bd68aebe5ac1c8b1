// Decides which user owns a node's files.
#ifndef NODELINK_SERVER_SETUP_OWNER_H
#define NODELINK_SERVER_SETUP_OWNER_H

#include <sys/types.h>

struct nl_settings;

// Finds the user that runs the node: the owner of the data directory or, if that is missing or
// belongs to root, of the cluster secret. A caller that is not root always gets its own ids.
void nl_setup_find_owner(const struct nl_settings *settings, uid_t *ret_uid, gid_t *ret_gid);
bool nl_setup_has_node_data(const char *dir);
// If the caller is root, creates the data directory and makes the node's user its owner, unless the
// directory already holds a node's data. Does nothing for other callers. Prints errors with
// `command` as their prefix, and returns an exit code.
int nl_setup_give_data_dir(const char *command, const struct nl_settings *settings);
// If the caller is root and `dir` exists, switches to the owner of `dir`, so that new files belong
// to that user. Prints errors with `command` as their prefix, and returns an exit code.
int nl_setup_become_owner(const char *command, const char *dir);

#endif
