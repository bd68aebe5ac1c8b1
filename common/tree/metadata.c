#include "common/tree/metadata.h"

#include <errno.h>
#include <fcntl.h>
#include <grp.h>
#include <linux/capability.h>
#include <linux/limits.h>
#include <pwd.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <sys/xattr.h>
#include <unistd.h>

#include "common/base/err.h"

#define ACCESS_ACL "system.posix_acl_access"
#define DEFAULT_ACL "system.posix_acl_default"

// An ACL as an extended attribute: a version, then entries of u16 tag, u16 permissions and u32 ID,
// all little-endian.
enum { ACL_HEAD_LEN = 4, ACL_ENTRY_LEN = 8, ACL_PERMISSIONS_AT = 2 };
enum { TAG_OWNER = 0x01, TAG_GROUP = 0x04, TAG_MASK = 0x10, TAG_OTHER = 0x20 };

// ---- choosing --------------------------------------------------------------

static bool has_chown_capability(void) {
    struct __user_cap_header_struct header = {.version = _LINUX_CAPABILITY_VERSION_3};
    struct __user_cap_data_struct data[_LINUX_CAPABILITY_U32S_3] = {0};
    if (syscall(SYS_capget, &header, data) != 0) {
        return geteuid() == 0;
    }
    return (data[0].effective & (1u << CAP_CHOWN)) != 0;
}

void nl_tree_policy_init(struct nl_tree_policy *policy,
                         const struct nl_tree_sink_options *options) {
    *policy = (struct nl_tree_policy){
        .options = options, .umask = umask(0), .may_chown = has_chown_capability()};
    umask(policy->umask);
}

static uint32_t look_up_id_cached(struct nl_tree_known_name *known, bool is_user, const char *name,
                                  uint32_t fallback) {
    if (name[0] == '\0' || strlen(name) >= sizeof known->name) {
        return fallback;
    }
    if (strcmp(known->name, name) != 0) {
        const struct passwd *user = is_user ? getpwnam(name) : NULL;
        const struct group *group = is_user ? NULL : getgrnam(name);
        snprintf(known->name, sizeof known->name, "%s", name);
        known->exists = user != NULL || group != NULL;
        known->id = user != NULL ? user->pw_uid : group != NULL ? group->gr_gid : 0;
    }
    return known->exists ? known->id : fallback;
}

struct nl_tree_attributes nl_tree_source_attributes(struct nl_tree_policy *policy,
                                                    const struct nl_tree_entry *e) {
    bool needed = policy->options->preserve;
    return (struct nl_tree_attributes){
        .uid = needed ? look_up_id_cached(&policy->user, true, e->owner, e->uid) : e->uid,
        .gid = needed ? look_up_id_cached(&policy->group, false, e->group, e->gid) : e->gid,
        .mode = e->mode & 07777,
        .changed = {.tv_sec = e->seconds, .tv_nsec = e->nanoseconds}};
}

static bool is_in_group(gid_t gid) {
    return gid == getegid() || group_member(gid) != 0;
}

// Copies the source's mode, time and owner into `a`. As with `cp -p`, an unprivileged user
// preserves only what they can, and a file never becomes setuid or setgid to a different owner than
// on the sender.
static void preserve_attributes(const struct nl_tree_policy *policy,
                                const struct nl_tree_attributes *source,
                                struct nl_tree_attributes *a) {
    a->mode = source->mode;
    a->changed = source->changed;
    if (policy->may_chown || source->uid == geteuid()) {
        a->uid = source->uid;
    } else {
        a->mode &= ~(mode_t)S_ISUID;
    }
    if (policy->may_chown || is_in_group(source->gid)) {
        a->gid = source->gid;
    } else {
        a->mode &= ~(mode_t)S_ISGID;
    }
}

struct nl_tree_attributes nl_tree_choose_attributes(const struct nl_tree_policy *policy,
                                                    const struct nl_tree_attributes *source,
                                                    enum nl_tree_type type, const struct stat *old,
                                                    mode_t allowed) {
    const struct nl_tree_sink_options *o = policy->options;
    struct nl_tree_attributes a = {
        .uid = old != NULL ? old->st_uid : (uid_t)-1,
        .gid = old != NULL ? old->st_gid : (gid_t)-1,
        .mode = old != NULL ? old->st_mode & 07777 : source->mode & 0777 & allowed,
        .changed = {.tv_nsec = UTIME_OMIT}};
    if (o->preserve) {
        preserve_attributes(policy, source, &a);
    }
    a.uid = o->uid != (uid_t)-1 ? o->uid : a.uid;
    a.gid = o->gid != (gid_t)-1 ? o->gid : a.gid;
    a.mode = o->set_mode && type == NL_TREE_FILE ? o->mode : a.mode;
    return a;
}

bool nl_tree_has_owner(const struct stat *st, const struct nl_tree_attributes *a) {
    return (a->uid == (uid_t)-1 || a->uid == st->st_uid) &&
           (a->gid == (gid_t)-1 || a->gid == st->st_gid);
}

// Some file systems store only whole seconds, so nanoseconds are ignored if the file has none.
bool nl_tree_has_time(const struct stat *st, const struct nl_tree_attributes *a) {
    bool coarse = st->st_mtim.tv_nsec == 0 && st->st_ctim.tv_nsec == 0;
    return a->changed.tv_nsec == UTIME_OMIT ||
           (a->changed.tv_sec == st->st_mtim.tv_sec &&
            (coarse || a->changed.tv_nsec == st->st_mtim.tv_nsec));
}

bool nl_tree_can_own(const struct nl_tree_policy *policy, int dir,
                     const struct nl_tree_attributes *a) {
    struct stat st;
    return policy->may_chown ||
           ((a->uid == (uid_t)-1 || a->uid == geteuid()) &&
            (a->gid == (gid_t)-1 || is_in_group(a->gid) ||
             (fstat(dir, &st) == 0 && (st.st_mode & S_ISGID) != 0 && st.st_gid == a->gid)));
}

// ---- ACLs ------------------------------------------------------------------

// Returns the permissions byte of the entry with this tag, or NULL.
static uint8_t *find_acl_entry(uint8_t *acl, size_t len, uint8_t tag) {
    for (size_t at = ACL_HEAD_LEN; at + ACL_ENTRY_LEN <= len; at += ACL_ENTRY_LEN) {
        if (acl[at] == tag && acl[at + 1] == 0) {
            return acl + at + ACL_PERMISSIONS_AT;
        }
    }
    return NULL;
}

// Returns the permissions byte of the ACL entry that corresponds to the mode bits at `shift`: 6
// (owner), 3 (group) or 0 (others).
static uint8_t *find_mode_entry(uint8_t *acl, size_t len, unsigned shift) {
    uint8_t *mask = shift == 3 ? find_acl_entry(acl, len, TAG_MASK) : NULL;
    uint8_t tag = shift == 6 ? TAG_OWNER : shift == 3 ? TAG_GROUP : TAG_OTHER;
    return mask != NULL ? mask : find_acl_entry(acl, len, tag);
}

// Changes the ACL as chmod would, so that setting the ACL never gives the file wider permissions
// than `mode`, even briefly.
static void apply_mode_to_acl(uint8_t *acl, size_t len, mode_t mode) {
    for (unsigned shift = 0; shift <= 6; shift += 3) {
        uint8_t *permissions = find_mode_entry(acl, len, shift);
        if (permissions != NULL) {
            *permissions = (mode >> shift) & 7;
        }
    }
}

mode_t nl_tree_allowed_mode(const struct nl_tree_policy *policy, int dir) {
    ssize_t size = fgetxattr(dir, DEFAULT_ACL, NULL, 0);
    if (size <= 0) {
        return 0777 & ~policy->umask;
    }
    uint8_t *acl = malloc((size_t)size);
    size = acl != NULL ? fgetxattr(dir, DEFAULT_ACL, acl, (size_t)size) : -1;
    mode_t allowed = size > 0 ? 0 : 0700;
    for (unsigned shift = 0; size > 0 && shift <= 6; shift += 3) {
        const uint8_t *permissions = find_mode_entry(acl, (size_t)size, shift);
        allowed |= permissions != NULL ? (mode_t)(*permissions & 7) << shift : 0;
    }
    free(acl);
    return allowed;
}

// ---- extended attributes ---------------------------------------------------

// An existing file whose extended attributes are read. If this user may not open it, it is accessed
// by `path` instead of `fd`.
struct existing {
    int fd;
    char path[sizeof "/proc/self/fd/2147483647/" + NAME_MAX];
};

static void open_existing(struct existing *e, int dir, const char *name) {
    e->fd = openat(dir, name, O_RDONLY | O_NOFOLLOW | O_NONBLOCK | O_NOCTTY | O_CLOEXEC);
    snprintf(e->path, sizeof e->path, "/proc/self/fd/%d/%s", dir, name);
}

static void close_existing(const struct existing *e) {
    int error = errno;
    if (e->fd >= 0) {
        close(e->fd);
    }
    errno = error;
}

static ssize_t get_xattr(const struct existing *e, const char *name, uint8_t *value) {
    return e->fd >= 0 ? fgetxattr(e->fd, name, value, XATTR_SIZE_MAX)
                      : lgetxattr(e->path, name, value, XATTR_SIZE_MAX);
}

struct buffers {
    char names[XATTR_LIST_MAX];
    uint8_t value[XATTR_SIZE_MAX], other[XATTR_SIZE_MAX];
};

static bool copy_xattr(int fd, const struct existing *old, const char *name, struct buffers *b) {
    // Skip these two attributes, because they are signatures of the old content.
    if (strcmp(name, "security.ima") == 0 || strcmp(name, "security.evm") == 0) {
        return true;
    }
    ssize_t len = get_xattr(old, name, b->value);
    if (len < 0) {
        return errno == ENODATA;
    }
    // Set the value only if it differs. A security label is often already correct, and setting it
    // needs a privilege.
    return (fgetxattr(fd, name, b->other, sizeof b->other) == len &&
            memcmp(b->value, b->other, (size_t)len) == 0) ||
           fsetxattr(fd, name, b->value, (size_t)len, 0) == 0;
}

static bool copy_acl(int fd, const struct existing *old, mode_t mode, struct buffers *b) {
    ssize_t len = get_xattr(old, ACCESS_ACL, b->value);
    if (len >= 0) {
        apply_mode_to_acl(b->value, (size_t)len, mode);
        return fsetxattr(fd, ACCESS_ACL, b->value, (size_t)len, 0) == 0;
    }
    // The new file may have inherited an ACL from its directory that the old one does not have.
    return (errno == ENODATA || errno == ENOTSUP) &&
           (fgetxattr(fd, ACCESS_ACL, NULL, 0) < 0 || fremovexattr(fd, ACCESS_ACL) == 0);
}

// Copies the old file's extended attributes and ACL. The ACL comes last, because it can remove the
// write permission that setting the other attributes needs.
static const char *copy_xattrs_and_acl(int fd, const struct existing *old, mode_t mode,
                                       struct buffers *b) {
    ssize_t len = old->fd >= 0 ? flistxattr(old->fd, b->names, sizeof b->names)
                               : llistxattr(old->path, b->names, sizeof b->names);
    if (len < 0 && errno != ENOTSUP) {
        return "extended attributes";
    }
    for (ssize_t at = 0; at < len; at += (ssize_t)strlen(b->names + at) + 1) {
        if (strcmp(b->names + at, ACCESS_ACL) != 0 && !copy_xattr(fd, old, b->names + at, b)) {
            return "extended attributes";
        }
    }
    return copy_acl(fd, old, mode, b) ? NULL : "ACL";
}

bool nl_tree_same_access(int dir_a, const char *a, int dir_b, const char *b) {
    struct stat x, y;
    struct existing first, second;
    if (fstatat(dir_a, a, &x, AT_SYMLINK_NOFOLLOW) != 0 ||
        fstatat(dir_b, b, &y, AT_SYMLINK_NOFOLLOW) != 0 || x.st_mode != y.st_mode ||
        x.st_uid != y.st_uid || x.st_gid != y.st_gid) {
        return false;
    }
    struct buffers *acls = malloc(sizeof *acls);
    if (acls == NULL) {
        return false;
    }
    open_existing(&first, dir_a, a);
    open_existing(&second, dir_b, b);
    ssize_t len = get_xattr(&first, ACCESS_ACL, acls->value);
    bool same = get_xattr(&second, ACCESS_ACL, acls->other) == len &&
                (len < 0 || memcmp(acls->value, acls->other, (size_t)len) == 0);
    close_existing(&first);
    close_existing(&second);
    free(acls);
    return same;
}

// ---- setting ---------------------------------------------------------------

static bool set_owner(int fd, const struct nl_tree_attributes *a) {
    struct stat st;
    return (a->uid == (uid_t)-1 && a->gid == (gid_t)-1) ||
           (fstat(fd, &st) == 0 && nl_tree_has_owner(&st, a)) || fchown(fd, a->uid, a->gid) == 0;
}

// fchmod fails if another user owns the directory or the mount. That is no error if the mode is
// already correct.
static bool set_mode(int fd, mode_t mode) {
    struct stat st;
    if (fchmod(fd, mode) == 0) {
        return true;
    }
    int error = errno;
    bool same = fstat(fd, &st) == 0 && (st.st_mode & 07777) == mode;
    errno = error;
    return same;
}

static void set_modification_time(int fd, const struct nl_tree_attributes *a) {
    if (a->changed.tv_nsec != UTIME_OMIT) {
        futimens(fd, (struct timespec[]){{.tv_nsec = UTIME_OMIT}, a->changed});
    }
}

// The owner is set first, because a change of owner clears the setuid bit and file capabilities.
const char *nl_tree_set_attributes(int fd, const struct nl_tree_attributes *a) {
    const char *failed = set_owner(fd, a) ? NULL : "owner";
    int error = errno;
    if (!set_mode(fd, failed == NULL ? a->mode : a->mode & 0777) && failed == NULL) {
        failed = "mode";
        error = errno;
    }
    set_modification_time(fd, a);
    errno = error;
    return failed;
}

const char *nl_tree_set_replacement(int fd, const struct nl_tree_attributes *a, int dir,
                                    const char *name) {
    struct existing old;
    if (!set_owner(fd, a)) {
        return "owner and group";
    }
    struct buffers *b = malloc(sizeof *b);
    open_existing(&old, dir, name);
    const char *failed =
        b != NULL ? copy_xattrs_and_acl(fd, &old, a->mode, b) : "extended attributes";
    close_existing(&old);
    free(b);
    if (failed != NULL || !set_mode(fd, a->mode)) {
        return failed != NULL ? failed : "mode";
    }
    set_modification_time(fd, a);
    return NULL;
}

int nl_tree_set_link_attributes(int dir, const char *name, const struct nl_tree_attributes *a) {
    struct stat st;
    bool failed = fstatat(dir, name, &st, AT_SYMLINK_NOFOLLOW) == 0 && !nl_tree_has_owner(&st, a) &&
                  fchownat(dir, name, a->uid, a->gid, AT_SYMLINK_NOFOLLOW) != 0;
    int error = errno;
    utimensat(dir, name, (struct timespec[]){{.tv_nsec = UTIME_OMIT}, a->changed},
              AT_SYMLINK_NOFOLLOW);
    errno = error;
    return failed ? NL_EPERM : NL_OK;
}

int nl_tree_own_folder(int dir, const char *name, uid_t uid, gid_t gid) {
    int fd = openat(dir, name, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC);
    int rc = fd >= 0 ? fchown(fd, uid, gid) : -1;
    int error = errno;
    if (fd >= 0) {
        close(fd);
    }
    errno = error;
    return rc == 0 ? NL_OK : NL_EPERM;
}
