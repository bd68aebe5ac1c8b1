// A host user from the system databases (NSS: files, LDAP, ...). A lookup may use the network and
// hang, so never do it on the supervisor's thread. Use lookup.h there.
#ifndef NODELINK_AGENT_SUPERVISOR_USER_H
#define NODELINK_AGENT_SUPERVISOR_USER_H

#include <stddef.h>
#include <sys/types.h>

struct nl_task_user {
    uid_t uid;
    gid_t gid;
    gid_t *groups;  // all groups, including gid; owned
    size_t n_groups;
    char *name, *home, *shell;  // owned
};

// Blocks; safe on any thread. Free *ret with nl_task_user_free. Returns NL_ENOTFOUND if there is no
// such user, or another NL_E* code. On failure, `reason` is a message with the next step.
int nl_task_user_find(const char *name, struct nl_task_user **ret, char reason[256]);
void nl_task_user_free(struct nl_task_user *user);  // NULL is allowed

#endif
