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

uint64_t nl_tree_count_data(int fd, uint64_t len) {
    uint64_t bytes = 0;
    off_t hole = 0, data;
    while ((uint64_t)hole < len && (data = lseek(fd, hole, SEEK_DATA)) >= 0) {
        hole = lseek(fd, data, SEEK_HOLE);
        if (hole < data) {
            break;
        }
        bytes += (uint64_t)(hole - data);
    }
    return bytes < len ? bytes : len;
}
