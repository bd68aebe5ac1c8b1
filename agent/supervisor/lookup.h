// Looks users of the host up beside the supervisor's thread: a directory service may take long, or
// never answer. A few threads do it, made when they are needed; what they can't get to waits, at
// most one for each task. Nobody waits for a thread that hangs, not at the end of the process
// either. Everything here is called on the supervisor's thread.
#ifndef NODELINK_AGENT_SUPERVISOR_LOOKUP_H
#define NODELINK_AGENT_SUPERVISOR_LOOKUP_H

#include <stdbool.h>

#include "agent/supervisor/user.h"

struct sup_lookups;
struct sup_lookup;

// NL_ENOMEM, NL_EIO (no event descriptor).
int sup_lookups_new(struct sup_lookups **ret);
void sup_lookups_free(struct sup_lookups *l);  // NULL is allowed
// Readable when sup_lookups_take has something; borrowed.
int sup_lookups_fd(const struct sup_lookups *l);
// `owner` comes back with the answer. NULL: no memory, or no thread.
struct sup_lookup *sup_lookup_start(struct sup_lookups *l, const char *name, void *owner);
// Nobody wants the answer any more.
void sup_lookup_drop(struct sup_lookups *l, struct sup_lookup *lookup);

struct sup_found {
    void *owner;
    struct nl_task_user *user;  // the caller's; NULL: there is none, or it can't be said
    char reason[256];           // then: why
};
// False: none now.
bool sup_lookups_take(struct sup_lookups *l, struct sup_found *ret);

#endif
