#include "common/tree/target.h"

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <linux/magic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/vfs.h>
#include <unistd.h>

#include "common/base/text.h"
#include "common/tree/path.h"

enum { LINKS_MAX = 40, DIR_FLAGS = O_RDONLY | O_DIRECTORY | O_CLOEXEC };

// Wraps `fd`, which may be -1, and takes ownership of it. Returns NULL with errno on failure.
static struct nl_tree_dir *new_dir(int fd) {
    struct nl_tree_dir *dir = fd >= 0 ? malloc(sizeof *dir) : NULL;
    if (dir != NULL) {
        *dir = (struct nl_tree_dir){.fd = fd, .references = 1};
    } else if (fd >= 0) {
        close(fd);
        errno = ENOMEM;
    }
    return dir;
}

struct nl_tree_dir *nl_tree_dir_ref(struct nl_tree_dir *dir) {
    dir->references++;
    return dir;
}

void nl_tree_dir_unref(struct nl_tree_dir *dir) {
    int error = errno;
    if (dir != NULL && --dir->references == 0) {
        close(dir->fd);
        free(dir);
    }
    errno = error;
}

// ---- the root --------------------------------------------------------------

// Opens the directory that contains the last component of `path`.
static int open_parent(int base, const char *path, const char **ret_last) {
    char parent[PATH_MAX];
    const char *slash = strrchr(path, '/');
    *ret_last = slash != NULL ? slash + 1 : path;
    size_t len = (size_t)(*ret_last - path);
    if (len >= sizeof parent) {
        errno = ENAMETOOLONG;
        return -1;
    }
    snprintf(parent, sizeof parent, "%.*s", (int)len, path);
    return openat(base, len > 0 ? parent : ".", DIR_FLAGS);
}

bool nl_tree_could_create_dir(const char *path) {
    char trimmed[PATH_MAX];
    const char *last;
    size_t len = strlen(path);
    while (len > 1 && path[len - 1] == '/') {
        len--;
    }
    snprintf(trimmed, sizeof trimmed, "%.*s", (int)len, path);
    int parent = open_parent(AT_FDCWD, trimmed, &last);
    if (parent < 0) {
        return false;
    }
    bool writable = faccessat(parent, ".", W_OK, AT_EACCESS) == 0;
    int error = errno;
    close(parent);
    errno = error;
    return writable;
}

// Opens the target as the exact path of the only source.
static bool open_as_name(struct nl_tree_target *t) {
    t->follows_links = true;
    t->root = open_parent(AT_FDCWD, t->path, &t->as);
    if (t->root >= 0 && strlen(t->as) > NAME_MAX) {
        errno = ENAMETOOLONG;
        return false;
    }
    return t->root >= 0;
}

// Opens the target as a directory to copy into.
static bool open_as_directory(struct nl_tree_target *t) {
    // In a download, do not follow links in the target directory, because the untrusted sender may
    // have created them in an earlier copy.
    t->follows_links = !t->is_fetch;
    t->as = NULL;
    t->root = open(t->path, DIR_FLAGS);
    return t->root >= 0;
}

bool nl_tree_target_open(struct nl_tree_target *t, const struct nl_tree_sink_options *options) {
    bool is_fetch = options->requested != NULL;
    bool slash = nl_tree_path_ends_with_slash(options->target);
    t->path = options->target;
    t->open_folder = is_fetch ? nl_tree_open_confined : nl_tree_open_beneath;
    t->is_fetch = is_fetch;
    t->copy_id = options->copy_id;
    t->may_take_name = !slash && !options->many && !nl_tree_path_is_contents(t->path);
    if (t->may_take_name) {
        t->origin = nl_tree_origin_read(t->path);
    }
    // The sink reports where to resume before the stream begins, so assume a retry for now.
    if (t->origin.state == NL_TREE_UNFINISHED && open_as_name(t)) {
        return true;
    }
    t->created = slash && !options->dry_run && mkdir(t->path, 0777) == 0;
    int not_created = errno;
    if (open_as_directory(t) || (errno != ENOENT && errno != ENOTDIR)) {
        return t->root >= 0;
    }
    if (slash && errno == ENOENT && options->dry_run) {
        // A fetch from several agents also creates the directory above the target.
        t->created = nl_tree_could_create_dir(t->path) || (is_fetch && errno == ENOENT);
        return t->created;
    }
    if (slash || options->many) {
        errno = slash && errno == ENOENT ? not_created : ENOTDIR;
        return false;
    }
    return open_as_name(t);
}

bool nl_tree_target_choose(struct nl_tree_target *t, const struct nl_tree_entry *first) {
    if (t->origin.state == NL_TREE_UNMARKED) {
        return false;
    }
    bool is_retry = nl_tree_origin_is(&t->origin, first) &&
                    (t->origin.state == NL_TREE_UNFINISHED || !t->is_fetch ||
                     nl_tree_origin_has_id(&t->origin, t->copy_id));
    if (is_retry == (t->as != NULL)) {
        return false;
    }
    nl_tree_target_close(t);
    if (is_retry) {
        open_as_name(t);
    } else {
        open_as_directory(t);
    }
    return true;
}

bool nl_tree_target_would_nest(const struct nl_tree_target *t, const struct nl_tree_entry *first) {
    char text[PATH_MAX];
    if (!t->may_take_name || t->as != NULL || first->type != NL_TREE_DIR ||
        strcmp(first->name, NL_TREE_CONTENTS) == 0) {
        return false;
    }
    nl_tree_path_name(t->path, text, sizeof text);
    if (strcmp(text, first->name) == 0) {
        return true;
    }
    nl_text_format(text, sizeof text, "%s/.", t->path);  // follows a link such as "current"
    return nl_tree_origin_read(text).state != NL_TREE_UNMARKED;
}

void nl_tree_target_close(struct nl_tree_target *t) {
    nl_tree_dir_unref(t->recent);
    t->recent = NULL;
    if (t->root >= 0) {
        close(t->root);
    }
    t->root = -1;
}

// ---- names -----------------------------------------------------------------

static const char *after_first_component(const char *name) {
    return name + strcspn(name, "/");
}

void nl_tree_target_path(const struct nl_tree_target *t, const char *name,
                         char out[NL_TREE_PATH_SIZE]) {
    const char *rest = t->as != NULL ? after_first_component(name) : name;
    stpcpy(stpcpy(out, t->as != NULL ? t->as : ""), rest);
}

const char *nl_tree_target_show(const struct nl_tree_target *t, const char *name,
                                char out[NL_TREE_PATH_SIZE]) {
    int error = errno;
    size_t len = strlen(t->path);
    if (t->as != NULL) {
        snprintf(out, NL_TREE_PATH_SIZE, "%s%s", t->path, after_first_component(name));
    } else if (strcmp(name, ".") == 0) {
        snprintf(out, NL_TREE_PATH_SIZE, "%s", t->path);
    } else {
        len -= len > 0 && t->path[len - 1] == '.' && (len == 1 || t->path[len - 2] == '/') ? 1 : 0;
        snprintf(out, NL_TREE_PATH_SIZE, "%.*s%s%s", (int)len, t->path,
                 len == 0 || t->path[len - 1] == '/' ? "" : "/",
                 strncmp(name, "./", 2) == 0 ? name + 2 : name);
    }
    errno = error;
    return out;
}

bool nl_tree_target_locate(struct nl_tree_target *t, const char *name,
                           struct nl_tree_location *ret) {
    char path[NL_TREE_PATH_SIZE];
    nl_tree_target_path(t, name, path);
    char *slash = strrchr(path, '/');
    nl_text_format(ret->name, sizeof ret->name, "%.255s", slash != NULL ? slash + 1 : path);
    *(slash != NULL ? slash : path) = '\0';
    if (t->recent == NULL || strcmp(t->recent_path, path) != 0) {
        nl_tree_dir_unref(t->recent);
        errno = ENOENT;
        t->recent = t->root >= 0 ? new_dir(t->open_folder(t->root, path)) : NULL;
        memcpy(t->recent_path, path, strlen(path) + 1);
    }
    ret->dir = t->recent != NULL ? nl_tree_dir_ref(t->recent) : NULL;
    return ret->dir != NULL;
}

// ---- links that the user named ---------------------------------------------

// Returns whether a symbolic link is safe to follow, by the kernel's rule for directories such as
// /tmp (fs.protected_symlinks). A link in /proc is not followed, because it stands for an open
// file, which a rename cannot replace.
static bool may_follow_link(int dir, const struct stat *link) {
    struct stat st;
    struct statfs fs;
    if (fstat(dir, &st) != 0 || fstatfs(dir, &fs) != 0) {
        return false;
    }
    bool shared = (st.st_mode & (S_ISVTX | S_IWOTH)) == (S_ISVTX | S_IWOTH);
    errno = fs.f_type == PROC_SUPER_MAGIC ? ENOTSUP : EACCES;
    return fs.f_type != PROC_SUPER_MAGIC &&
           (!shared || link->st_uid == geteuid() || link->st_uid == st.st_uid);
}

static bool follow_link(struct nl_tree_location *at, const struct stat *link) {
    char text[PATH_MAX];
    const char *last;
    ssize_t len = may_follow_link(at->dir->fd, link)
                      ? readlinkat(at->dir->fd, at->name, text, sizeof text - 1)
                      : -1;
    if (len < 0) {
        return false;
    }
    text[len] = '\0';
    struct nl_tree_dir *dir = new_dir(open_parent(at->dir->fd, text, &last));
    if (dir == NULL) {
        return false;
    }
    nl_tree_dir_unref(at->dir);
    at->dir = dir;
    errno = ENAMETOOLONG;
    return snprintf(at->name, sizeof at->name, "%s", *last != '\0' ? last : ".") <= NAME_MAX;
}

bool nl_tree_target_locate_file(struct nl_tree_target *t, const char *name,
                                struct nl_tree_location *ret) {
    struct stat st;
    if (!nl_tree_target_locate(t, name, ret)) {
        return false;
    }
    if (!t->follows_links || strchr(name, '/') != NULL) {
        return true;
    }
    for (unsigned n = 0;
         fstatat(ret->dir->fd, ret->name, &st, AT_SYMLINK_NOFOLLOW) == 0 && S_ISLNK(st.st_mode);
         n++) {
        errno = ELOOP;
        if (n == LINKS_MAX || !follow_link(ret, &st)) {
            nl_tree_dir_unref(ret->dir);
            ret->dir = NULL;
            return false;
        }
    }
    return true;
}
