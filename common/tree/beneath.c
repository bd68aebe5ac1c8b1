#include "common/tree/beneath.h"

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <linux/openat2.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

// ---- without openat2, before Linux 5.6 -------------------------------------

enum { LINKS_MAX = 40 };  // the kernel's limit on symbolic links in a path

// Resolves a path one component at a time. The kernel is never asked to follow a symbolic link or
// "..", so a concurrent rename cannot lead out of the root. The functions return an errno value, or
// 0.
struct walk {
    int root;
    int fd;               // the current directory; owned unless it is the root
    char path[PATH_MAX];  // its name below the root, without links; each part starts with '/'
    unsigned links;
};

static int follow_path(struct walk *w, char *path);

static void set_current_dir(struct walk *w, int fd) {
    if (w->fd != w->root) {
        close(w->fd);
    }
    w->fd = fd;
}

static int enter_parent_dir(struct walk *w) {
    const char *last = strrchr(w->path, '/');
    if (last == NULL) {
        return EXDEV;
    }
    char *parent = strndup(w->path, (size_t)(last - w->path));
    set_current_dir(w, w->root);
    w->path[0] = '\0';
    int error = parent != NULL ? follow_path(w, parent) : ENOMEM;
    free(parent);
    return error;
}

static int follow_link(struct walk *w, int link, uid_t owner) {
    struct stat dir;
    if (++w->links > LINKS_MAX) {
        return ELOOP;
    }
    if (fstat(w->fd, &dir) != 0) {
        return errno;
    }
    // As with fs.protected_symlinks: another user's link in a directory like /tmp is not trusted.
    if ((dir.st_mode & S_ISVTX) != 0 && (dir.st_mode & S_IWOTH) != 0 && owner != geteuid() &&
        owner != dir.st_uid) {
        return EACCES;
    }
    char *target = calloc(1, PATH_MAX);
    if (target == NULL) {
        return ENOMEM;
    }
    int error = readlinkat(link, "", target, PATH_MAX - 1) < 0 ? errno
                : target[0] == '/'                             ? EXDEV
                                                               : follow_path(w, target);
    free(target);
    return error;
}

static int enter_component(struct walk *w, const char *name) {
    struct stat st;
    size_t len = strlen(w->path);
    if (len + 1 + strlen(name) >= sizeof w->path) {
        return ENAMETOOLONG;
    }
    int fd = openat(w->fd, name, O_PATH | O_NOFOLLOW | O_CLOEXEC);
    if (fd < 0) {
        return errno;
    }
    int error = fstat(fd, &st) != 0 ? errno : 0;
    if (error == 0 && S_ISDIR(st.st_mode)) {
        snprintf(w->path + len, sizeof w->path - len, "/%s", name);
        set_current_dir(w, fd);
        return 0;
    }
    if (error == 0) {
        error = S_ISLNK(st.st_mode) ? follow_link(w, fd, st.st_uid) : ENOTDIR;
    }
    close(fd);
    return error;
}

// Walks along `path`, which is modified in the process.
static int follow_path(struct walk *w, char *path) {
    int error = 0;
    for (const char *name; error == 0 && (name = strsep(&path, "/")) != NULL;) {
        if (strcmp(name, "..") == 0) {
            error = enter_parent_dir(w);
        } else if (name[0] != '\0' && strcmp(name, ".") != 0) {
            error = enter_component(w, name);
        }
    }
    return error;
}

static int open_by_walking(int root, const char *path) {
    struct walk w = {.root = root, .fd = root};
    char *copy = strdup(path);
    int error = copy == NULL ? ENOMEM : path[0] == '/' ? EXDEV : follow_path(&w, copy);
    int fd = error == 0 ? openat(w.fd, ".", O_RDONLY | O_DIRECTORY | O_CLOEXEC) : -1;
    error = error == 0 ? errno : error;
    set_current_dir(&w, root);
    free(copy);
    errno = error;
    return fd;
}

// ---- opening ---------------------------------------------------------------

int nl_tree_open_beneath(int root, const char *path) {
    struct open_how how = {.flags = O_RDONLY | O_DIRECTORY | O_CLOEXEC,
                           .resolve = RESOLVE_BENEATH | RESOLVE_NO_MAGICLINKS};
    const char *name = *path != '\0' ? path : ".";
    long fd;
    do {
        fd = syscall(SYS_openat2, root, name, &how, sizeof how);
    } while (fd < 0 && errno == EAGAIN);  // a concurrent rename interfered
    return fd < 0 && (errno == ENOSYS || errno == EPERM) ? open_by_walking(root, path) : (int)fd;
}

int nl_tree_open_confined(int root, const char *path) {
    char first[256];
    size_t len = strcspn(path, "/");
    if (path[len] == '\0') {
        return nl_tree_open_beneath(root, path);
    }
    if (len >= sizeof first) {
        errno = ENAMETOOLONG;
        return -1;
    }
    snprintf(first, sizeof first, "%.*s", (int)len, path);
    int top = nl_tree_open_beneath(root, first);
    if (top < 0) {
        return -1;
    }
    int fd = nl_tree_open_beneath(top, path + len + 1);
    int error = errno;
    close(top);
    errno = error;
    return fd;
}
