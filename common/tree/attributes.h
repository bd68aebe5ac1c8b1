// Parses the mode and owner that a user requests for copied files.
#ifndef NODELINK_COMMON_TREE_ATTRIBUTES_H
#define NODELINK_COMMON_TREE_ATTRIBUTES_H

#include <sys/types.h>

// Parses an octal mode up to 7777. False: the text is invalid.
bool nl_tree_parse_mode(const char *text, mode_t *ret);
// Parses "user", "user:group" or ":group", as local names or numbers. An omitted part leaves
// *ret_uid or *ret_gid unchanged. False: there is no such user or group.
bool nl_tree_parse_owner(const char *text, uid_t *ret_uid, gid_t *ret_gid);

#endif
