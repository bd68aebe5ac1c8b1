// Mode and owner of what is made, as people write them.
#ifndef NODELINK_COMMON_TREE_ATTRIBUTES_H
#define NODELINK_COMMON_TREE_ATTRIBUTES_H

#include <stdbool.h>
#include <sys/types.h>

// Octal, up to 7777. false: it is not.
bool nl_tree_parse_mode(const char *text, mode_t *ret);
// "user", "user:group", ":group"; names of this host, or numbers. What is not said stays as it is
// in *ret_uid and *ret_gid. false: there is nobody of this name.
bool nl_tree_parse_owner(const char *text, uid_t *ret_uid, gid_t *ret_gid);

#endif
