#include "common/tree/existing.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>
#include <sys/statvfs.h>
#include <unistd.h>

static const char *describe_file_type(mode_t mode) {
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
            return "a symbolic link";
        default:
            return "a file";
    }
}

const char *nl_tree_blocks_file(int dir, const char *name, struct stat *ret) {
    if (fstatat(dir, name, ret, AT_SYMLINK_NOFOLLOW) != 0) {
        ret->st_mode = 0;
        return NULL;
    }
    return S_ISREG(ret->st_mode) || S_ISLNK(ret->st_mode) ? NULL : describe_file_type(ret->st_mode);
}

const char *nl_tree_blocks_folder(int dir, const char *name, nl_tree_opener open_folder, int root,
                                  const char *path) {
    struct stat st;
    if (fstatat(dir, name, &st, AT_SYMLINK_NOFOLLOW) != 0) {
        return "something that is gone now";
    }
    int fd = S_ISLNK(st.st_mode) ? open_folder(root, path) : -1;
    if (fd >= 0) {
        close(fd);
    }
    return fd >= 0 || S_ISDIR(st.st_mode) ? NULL : describe_file_type(st.st_mode);
}

int nl_tree_link_file(int from, const char *first, int dir, const char *name) {
    struct stat st;
    int rv = fstatat(from, first, &st, AT_SYMLINK_NOFOLLOW);
    // Refuse to hard-link a symbolic link, which could point elsewhere from its new directory.
    if (rv == 0 && !S_ISREG(st.st_mode)) {
        errno = EPERM;
        rv = -1;
    }
    return rv == 0 ? linkat(from, first, dir, name, 0) : rv;
}

bool nl_tree_has_room(int dir, uint64_t bytes, char *error, size_t error_size) {
    struct statvfs fs;
    // Some file systems, such as ramfs, report no size. Assume that they have enough space.
    if (fstatvfs(dir, &fs) != 0 || fs.f_blocks == 0 ||
        (uint64_t)fs.f_bavail * fs.f_frsize >= bytes) {
        return true;
    }
    snprintf(error, error_size, "needs %" PRIu64 " bytes, and the disk has %" PRIu64, bytes,
             (uint64_t)fs.f_bavail * fs.f_frsize);
    return false;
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
