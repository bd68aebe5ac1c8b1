// Who the nodes of one of the user's clusters were when one of them was last asked: beside the
// cluster's entry (common/contexts), in a file of its own, `members`. So a client finds the cluster
// when no node that the entry names is there any more. A hint: what can't be read or written is
// passed over. Blocking, any thread.
#ifndef NODELINK_TOOLS_CLIENT_MEMBER_CACHE_H
#define NODELINK_TOOLS_CLIENT_MEMBER_CACHE_H

#include <nodelink/v1/control.pb-c.h>
#include <stdbool.h>

// Zeroed: nothing is known, and nothing kept.
struct nl_learned {
    char *path;       // owned; NULL: nothing is kept
    char *addresses;  // owned; as --addr takes them; NULL: none
    bool first;       // of those that the entry names none was there: these are asked before them
};

// Of the entry in this folder.
void nl_learned_load(const char *folder, struct nl_learned *ret);
void nl_learned_close(struct nl_learned *learned);
// Whether a node should be asked again: after a day, or after a minute if one was `missed`. Never
// where the answer couldn't be kept.
bool nl_learned_is_due(const struct nl_learned *learned, bool missed);
void nl_learned_save(const struct nl_learned *learned, const Nodelink__V1__GetStatusReply *status,
                     bool first);

// Follows a new CA that the node at `address` shows, if the one in ca_file vouches for it, and that
// file belongs to the cluster's entry. As often as the rest.
void nl_learned_trust(const struct nl_learned *learned, const char *ca_file, const char *address);

#endif
