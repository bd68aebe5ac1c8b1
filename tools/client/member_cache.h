// Who the nodes of one of the user's clusters were when one of them was last asked: beside the
// cluster's entry (common/contexts), in a file of its own, `members`. So a client finds the cluster
// when no node that the entry names is there any more. A hint: what can't be read or written is
// passed over. Blocking, any thread.
#ifndef NODELINK_TOOLS_CLIENT_MEMBER_CACHE_H
#define NODELINK_TOOLS_CLIENT_MEMBER_CACHE_H

#include <nodelink/v1/control.pb-c.h>
#include <stdbool.h>

// Zeroed: nothing is known, and nothing kept.
struct nl_member_cache {
    char *path;       // owned; NULL: nothing is kept
    char *addresses;  // owned; as --addr takes them; NULL: none
    bool first;       // of those that the entry names none was there: these are asked before them
};

// Of the entry in this folder.
void nl_member_cache_load(const char *folder, struct nl_member_cache *ret);
void nl_member_cache_close(struct nl_member_cache *learned);
// Whether a node should be asked again: after a day, or after a minute if one was `missed`. Never
// where the answer couldn't be kept.
bool nl_member_cache_is_due(const struct nl_member_cache *learned, bool missed);
void nl_member_cache_save(const struct nl_member_cache *learned,
                          const Nodelink__V1__GetStatusReply *status, bool first);

// Follows a new CA that the node at `address` shows, if the one in ca_file vouches for it, and that
// file belongs to the cluster's entry. As often as the rest.
void nl_member_cache_trust(const struct nl_member_cache *learned, const char *ca_file,
                           const char *address);

#endif
