#include "agent/supervisor/space.h"

#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <sys/statvfs.h>
#include <unistd.h>

#include "agent/supervisor/disk/calls.h"

enum {
    RESERVE_MIN = 64 << 20,
    RESERVE_MAX = 256 << 20,
    INODES_MIN = 32,
    PLACEHOLDERS = 3,  // one each for the socket, the pid file and its temporary file
};

struct sup_space sup_space_measure(const char *state_dir) {
    struct sup_space space = {.reserve = RESERVE_MIN};
    struct statvfs fs;
    if (statvfs(state_dir, &fs) != 0) {
        return space;
    }
    uint64_t share = (uint64_t)fs.f_blocks * fs.f_frsize / 20;
    if (share > RESERVE_MIN) {
        space.reserve = share < RESERVE_MAX ? share : RESERVE_MAX;
    }
    // f_files is 0 if the file system does not limit inodes.
    bool has_inodes = fs.f_files == 0 || fs.f_favail >= INODES_MIN;
    space.free = has_inodes ? (uint64_t)fs.f_bavail * fs.f_frsize : 0;
    return space;
}

static const char *format_placeholder_path(char path[PATH_MAX], const char *state_dir, int i) {
    snprintf(path, PATH_MAX, "%s/reserved.%d", state_dir, i);
    return path;
}

static long run_create(const struct nl_guard_call *call) {
    char path[PATH_MAX];
    for (int i = 0; i < PLACEHOLDERS; i++) {
        int fd = open(format_placeholder_path(path, call->path, i),
                      O_WRONLY | O_CREAT | O_NOFOLLOW | O_CLOEXEC, 0600);
        if (fd >= 0) {
            (void)posix_fallocate(fd, 0, 1);
            close(fd);
        }
    }
    return 0;
}

void sup_placeholders_create(const char *state_dir) {
    nl_disk_run(&(struct nl_guard_call){.run = run_create, .path = state_dir});
}

void sup_placeholders_release(const char *state_dir) {
    char path[PATH_MAX];
    for (int i = 0; i < PLACEHOLDERS; i++) {
        nl_disk_unlink(format_placeholder_path(path, state_dir, i));
    }
}
