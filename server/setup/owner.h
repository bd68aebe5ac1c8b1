// Whose a node's files are to be.
#ifndef NODELINK_SERVER_SETUP_OWNER_H
#define NODELINK_SERVER_SETUP_OWNER_H

#include <sys/types.h>

struct nl_settings;

// Who runs the node: its data directory is his; where that is gone, too, or root's, the cluster's
// secret. Who isn't root can only be himself.
void nl_setup_find_owner(const struct nl_settings *settings, uid_t *ret_uid, gid_t *ret_gid);
// For root: the data directory is there, and belongs to that user unless it holds a node's data.
// For others nothing. Returns an exit code, and says what is wrong, as `command`.
int nl_setup_give_data_dir(const char *command, const struct nl_settings *settings);
// Root becomes the user that `dir` belongs to, if it is there: so do the files that are made from
// now on. Else nothing. Returns an exit code, and says what is wrong, as `command`.
int nl_setup_become_owner(const char *command, const char *dir);

#endif
