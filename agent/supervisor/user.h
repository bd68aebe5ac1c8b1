// A user of the host, as the host's databases know it (NSS: files, LDAP, ...). They may be asked
// over the network, and hang: never on the supervisor's thread (lookup.h asks them beside it).
#ifndef NODELINK_AGENT_SUPERVISOR_USER_H
#define NODELINK_AGENT_SUPERVISOR_USER_H

#include <stddef.h>
#include <sys/types.h>

struct nl_task_user {
    uid_t uid;
    gid_t gid;
    gid_t *groups;  // all of them, gid too; owned
    size_t n_groups;
    char *name, *home, *shell;  // owned
};

// Blocks; any thread. Free *ret with nl_task_user_free. NL_ENOTFOUND: there is none; NL_ENOMEM,
// NL_E* of the system. Then `reason` says what to do, for a person.
int nl_task_user_find(const char *name, struct nl_task_user **ret, char reason[256]);
void nl_task_user_free(struct nl_task_user *user);  // NULL is allowed

#endif
