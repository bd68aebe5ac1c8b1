// Users and groups for the static programs. They cannot load the host's NSS modules (LDAP, SSSD,
// winbind), so they ask the host's getent program. Without getent they read /etc/passwd and
// /etc/group. The linker redirects the libc function of the same name to each function here.
//
// Every function blocks, for up to 20 seconds, and then fails with ETIMEDOUT.
#ifndef NODELINK_COMMON_STATIC_ACCOUNTS_H
#define NODELINK_COMMON_STATIC_ACCOUNTS_H

#include <grp.h>
#include <pwd.h>
#include <stddef.h>
#include <sys/types.h>

#define NL_REPLACES(name) __asm__("__wrap_" #name)

// These functions query the host on every call. Any thread.
int nl_static_getpwnam_r(const char *name, struct passwd *entry, char *text, size_t size,
                         struct passwd **ret) NL_REPLACES(getpwnam_r);
int nl_static_getpwuid_r(uid_t uid, struct passwd *entry, char *text, size_t size,
                         struct passwd **ret) NL_REPLACES(getpwuid_r);
// Unlike the libc function, this one can fail: it then returns -1, and sets *count to 0 and errno.
int nl_static_getgrouplist(const char *user, gid_t gid, gid_t *groups, int *count)
    NL_REPLACES(getgrouplist);

// Call these from one thread only. A file copy calls them for each file, so they cache recent
// answers for a minute.
struct passwd *nl_static_getpwnam(const char *name) NL_REPLACES(getpwnam);
struct passwd *nl_static_getpwuid(uid_t uid) NL_REPLACES(getpwuid);
struct group *nl_static_getgrnam(const char *name) NL_REPLACES(getgrnam);
struct group *nl_static_getgrgid(gid_t gid) NL_REPLACES(getgrgid);

#endif
