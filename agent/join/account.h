// The Unix account under which `join`, `renew` and `leave` access files.
//
// An agent without root controls its credential and state directories, and so do its tasks. Root
// must not follow the links or trust the process ids that it finds there. These commands therefore
// act as the agent's user, and return to root only for the configuration file and the service.
#ifndef NODELINK_AGENT_JOIN_ACCOUNT_H
#define NODELINK_AGENT_JOIN_ACCOUNT_H

#include <sys/types.h>

struct nl_account {
    uid_t uid;
    gid_t gid;
};
#define NL_ACCOUNT_ROOT ((struct nl_account){0, 0})

// Makes the process act as `to`, and returns the previous account. Does nothing unless root started
// the process. Exits if the switch fails.
struct nl_account nl_account_switch(struct nl_account to);
// Returns the owner of `path`, or the current account if there is no such file.
struct nl_account nl_account_of(const char *path);
// Gives the directory to `to`, and with `contents` everything below it. Needs root. Does not follow
// other users' links or enter other file systems. Returns 0 or an errno value.
int nl_account_give(const char *dir, struct nl_account to, bool contents);

#endif
