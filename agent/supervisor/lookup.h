// Looks up host users on worker threads, because a directory service may be slow or never answer. A
// few threads are created on demand. Further lookups are queued, at most one per task. Nothing
// waits for a hung thread, even at exit. Call all functions on the supervisor's thread.
#ifndef NODELINK_AGENT_SUPERVISOR_LOOKUP_H
#define NODELINK_AGENT_SUPERVISOR_LOOKUP_H

#include "agent/supervisor/user.h"

struct sup_lookups;
struct sup_lookup;

// Returns NL_OK, NL_ENOMEM, or NL_EIO if the event descriptor cannot be created.
int sup_lookups_new(struct sup_lookups **ret);
void sup_lookups_free(struct sup_lookups *l);  // NULL is allowed
// Returns a borrowed descriptor that is readable when sup_lookups_take has a result.
int sup_lookups_fd(const struct sup_lookups *l);
// `owner` is returned with the result. Returns NULL if memory or a thread is unavailable.
struct sup_lookup *sup_lookup_start(struct sup_lookups *l, const char *name, void *owner);
// Cancels a lookup and discards its result.
void sup_lookup_drop(struct sup_lookups *l, struct sup_lookup *lookup);

struct sup_found {
    void *owner;
    struct nl_task_user *user;  // the caller frees it; NULL: unknown user or failed lookup
    char reason[256];           // set if `user` is NULL
};
// Returns false if no result is ready.
bool sup_lookups_take(struct sup_lookups *l, struct sup_found *ret);

#endif
