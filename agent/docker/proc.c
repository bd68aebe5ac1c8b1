#include "agent/docker/proc.h"

#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "common/base/err.h"
#include "common/base/pidfd.h"

static bool is_of(int32_t pid, const char *container_id) {
    char path[64], text[4096];
    snprintf(path, sizeof path, "/proc/%d/cgroup", (int)pid);
    int fd = open(path, O_RDONLY | O_CLOEXEC);
    ssize_t n = fd >= 0 ? read(fd, text, sizeof text - 1) : -1;
    if (fd >= 0) {
        close(fd);
    }
    text[n > 0 ? n : 0] = '\0';
    return container_id[0] != '\0' && strstr(text, container_id) != NULL;
}

int dk_proc_signal(int32_t pid, const char *container_id, int sig) {
    struct nl_pidfd process;
    if (!nl_pidfd_open(pid, &process)) {
        return NL_ENOTFOUND;
    }
    int rv = is_of(pid, container_id) ? nl_pidfd_signal(&process, sig) : NL_ENOTFOUND;
    nl_pidfd_close(&process);
    return rv;
}
