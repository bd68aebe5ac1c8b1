// Chooses and sets the owner, mode, time, ACL and extended attributes of copied files.
#ifndef NODELINK_COMMON_TREE_METADATA_H
#define NODELINK_COMMON_TREE_METADATA_H

#include <sys/stat.h>

#include "common/tree/entry.h"
#include "common/tree/sink.h"

struct nl_tree_attributes {
    uid_t uid;  // (uid_t)-1: leave it as it is; likewise for gid
    gid_t gid;
    mode_t mode;
    struct timespec changed;  // tv_nsec UTIME_OMIT: leave it as it is
};

// Caches the last user or group name that was looked up, because a lookup takes longer than copying
// a small file.
struct nl_tree_known_name {
    char name[256];
    bool exists;
    uint32_t id;
};

struct nl_tree_policy {
    const struct nl_tree_sink_options *options;  // borrowed
    mode_t umask;
    bool may_chown;
    struct nl_tree_known_name user, group;
};

void nl_tree_policy_init(struct nl_tree_policy *policy, const struct nl_tree_sink_options *options);

// The attributes of an entry on the sender, with the owner translated to this machine's IDs.
struct nl_tree_attributes nl_tree_source_attributes(struct nl_tree_policy *policy,
                                                    const struct nl_tree_entry *e);

// Chooses the attributes of a copied file. If it replaces the file `old` (NULL: none), it keeps the
// old attributes that the options do not set. A new file gets only the permissions in `allowed`,
// unless the options set its mode.
struct nl_tree_attributes nl_tree_choose_attributes(const struct nl_tree_policy *policy,
                                                    const struct nl_tree_attributes *source,
                                                    enum nl_tree_type type, const struct stat *old,
                                                    mode_t allowed);

// The permissions that a new file in this directory may get: those of the directory's default ACL
// if it has one, otherwise those that the umask allows.
mode_t nl_tree_allowed_mode(const struct nl_tree_policy *policy, int dir);

bool nl_tree_has_owner(const struct stat *st, const struct nl_tree_attributes *a);
bool nl_tree_has_time(const struct stat *st, const struct nl_tree_attributes *a);
// Returns whether this process can give the owner and group in `a` to a file that it creates in
// `dir`.
bool nl_tree_can_own(const struct nl_tree_policy *policy, int dir,
                     const struct nl_tree_attributes *a);
// Whether two files have the same owner, group, mode and ACL.
bool nl_tree_same_access(int dir_a, const char *a, int dir_b, const char *b);

// Sets the owner, mode and time. Returns NULL on success. Otherwise sets errno and names the
// attribute that failed, such as "owner".
const char *nl_tree_set_attributes(int fd, const struct nl_tree_attributes *a);
// Like nl_tree_set_attributes, for a file that will replace `name` in `dir`. Also copies the old
// file's ACL and extended attributes. It stops at the first failure, after which the new file must
// be discarded.
const char *nl_tree_set_replacement(int fd, const struct nl_tree_attributes *a, int dir,
                                    const char *name);

// These two return NL_EPERM with errno if the owner cannot be set.
int nl_tree_set_link_attributes(int dir, const char *name, const struct nl_tree_attributes *a);
int nl_tree_own_folder(int dir, const char *name, uid_t uid, gid_t gid);

#endif
