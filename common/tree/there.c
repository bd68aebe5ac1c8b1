#include "common/tree/there.h"

#include <fcntl.h>
#include <stddef.h>
#include <unistd.h>

#include "common/tree/beneath.h"

static const char *describe(mode_t mode) {
    switch (mode & S_IFMT) {
        case S_IFDIR:
            return "a folder";
        case S_IFIFO:
            return "a FIFO";
        case S_IFSOCK:
            return "a socket";
        case S_IFBLK:
        case S_IFCHR:
            return "a device";
        case S_IFLNK:
            return "a link that leads to no folder in the target";
        default:
            return "a file";
    }
}

const char *nl_tree_blocks_file(int dir, const char *name, struct stat *ret) {
    if (fstatat(dir, name, ret, AT_SYMLINK_NOFOLLOW) != 0) {
        ret->st_mode = 0;
        return NULL;
    }
    return S_ISREG(ret->st_mode) || S_ISLNK(ret->st_mode) ? NULL : describe(ret->st_mode);
}

const char *nl_tree_blocks_folder(int dir, const char *name, int root, const char *path) {
    struct stat st;
    if (fstatat(dir, name, &st, AT_SYMLINK_NOFOLLOW) != 0) {
        return "something that is gone now";
    }
    int fd = S_ISLNK(st.st_mode) ? nl_tree_open_beneath(root, path) : -1;
    if (fd >= 0) {
        close(fd);
    }
    return fd >= 0 || S_ISDIR(st.st_mode) ? NULL : describe(st.st_mode);
}
