// Caches a named cluster's node addresses in the file `members` of its context (common/contexts),
// so that the client finds the cluster after all configured nodes have been replaced. The cache is
// only a hint, so read and write errors are ignored. The functions block and may run on any thread.
#ifndef NODELINK_TOOLS_CLIENT_MEMBER_CACHE_H
#define NODELINK_TOOLS_CLIENT_MEMBER_CACHE_H

#include <nodelink/v1/control.pb-c.h>

// A zeroed cache is empty and is never saved.
struct nl_member_cache {
    char *path;       // owned; NULL: never saved
    char *addresses;  // owned; in the format of --addr; NULL: none
    bool first;       // no configured address answered, so try the cached ones first
};

// Loads the cache from `folder`, the directory of the cluster's context.
void nl_member_cache_load(const char *folder, struct nl_member_cache *ret);
void nl_member_cache_close(struct nl_member_cache *learned);
// Whether to refresh the cache: after a day, or after a minute if a node was unreachable
// (`missed`). Always false if the cache cannot be written.
bool nl_member_cache_is_due(const struct nl_member_cache *learned, bool missed);
// Makes the next command refresh the nodes and the CA.
void nl_member_cache_expire(const struct nl_member_cache *learned);
void nl_member_cache_save(const struct nl_member_cache *learned,
                          const Nodelink__V1__GetStatusReply *status, bool first);

// Updates `ca_file` if the node at `address` presents a new CA that the old one has cross-signed.
// Changes only a file inside the context's folder. Call it when the cache is refreshed.
void nl_member_cache_trust(const struct nl_member_cache *learned, const char *ca_file,
                           const char *address);

#endif
