#include "agent/supervisor/cgroups.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <linux/magic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/vfs.h>
#include <sys/xattr.h>
#include <unistd.h>

#include "common/base/err.h"
#include "common/base/safe_text.h"
#include "common/base/text.h"

#define PREFIX "task-"
enum { PATH_SIZE = 4096, NAME_SIZE = 256, TEXT_SIZE = 4096, MOVES = 3, PERIOD_US = 100000 };

// ---- files -----------------------------------------------------------------

// Writes a cgroup file with a single write, because the kernel treats each write as one command.
// Returns 0 or an errno.
static int write_cgroup_file(int dir, const char *name, const char *text) {
    int fd = openat(dir, name, O_WRONLY | O_CREAT | O_CLOEXEC, 0600);  // O_CREAT is for tests
    if (fd < 0) {
        return errno;
    }
    int error = write(fd, text, strlen(text)) < 0 ? errno : 0;
    close(fd);
    return error;
}

static bool read_cgroup_file(int dir, const char *name, char text[TEXT_SIZE]) {
    int fd = openat(dir, name, O_RDONLY | O_CLOEXEC);
    ssize_t n = fd >= 0 ? read(fd, text, TEXT_SIZE - 1) : -1;
    if (fd >= 0) {
        close(fd);
    }
    text[n > 0 ? n : 0] = '\0';
    return n >= 0;
}

// Formats the cgroup name as the prefix, the task key and an optional "+NUMBER". This is
// unambiguous because task ids cannot contain '+'.
static void format_group_name(char name[NAME_SIZE], const char *key, unsigned number) {
    int len = snprintf(name, NAME_SIZE, PREFIX "%s", key);
    if (number > 0) {
        snprintf(name + len, NAME_SIZE - (size_t)len, "+%u", number);
    }
}

static int open_group(const struct sup_cgroups *g, const char *key, unsigned number) {
    char name[NAME_SIZE];
    format_group_name(name, key, number);
    return g->fd < 0 ? -1 : openat(g->fd, name, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
}

// ---- the parent group ------------------------------------------------------

// Writes the error for an agent that may not create cgroups. The message also advises killing the
// supervisor, because restarting the agent does not move the supervisor to another cgroup.
static void explain_missing_delegation(char reason[256], const char *why) {
    snprintf(reason, 256,
             "the agent can't create control groups under its own (%.40s): set "
             "DelegateSubgroup=agent in its unit (systemd 254) or task-group in its configuration, "
             "restart it, then kill -TERM %d (its supervisor exits after its tasks)",
             why, (int)getpid());
}

static bool is_cgroup2(const char *path) {
    struct statfs fs;
    return statfs(path, &fs) == 0 && fs.f_type == CGROUP2_SUPER_MAGIC;
}

// Checks the attribute that systemd sets on delegated groups.
static bool is_delegated(const char *path) {
    char value[2] = "";
    return (getxattr(path, "trusted.delegate", value, sizeof value) == 1 ||
            getxattr(path, "user.delegate", value, sizeof value) == 1) &&
           value[0] == '1';
}

// Finds the parent of the supervisor's own group. On failure, returns false and fills `reason`.
static bool find_parent_group(char path[PATH_SIZE], char reason[256]) {
    const char *mount = is_cgroup2("/sys/fs/cgroup") ? "/sys/fs/cgroup" : "/sys/fs/cgroup/unified";
    char text[TEXT_SIZE];
    const char *own =
        read_cgroup_file(AT_FDCWD, "/proc/self/cgroup", text) ? strstr(text, "0::/") : NULL;
    if (own == NULL || !is_cgroup2(mount)) {
        snprintf(reason, 256,
                 "resource limits need control groups (cgroup v2), which this host does not have");
        return false;
    }
    snprintf(path, PATH_SIZE, "%s%.*s", mount, (int)strcspn(own + 3, "\n"), own + 3);
    bool whole = is_delegated(path);
    *strrchr(path, '/') = '\0';
    if (!whole && is_delegated(path)) {
        return true;
    }
    explain_missing_delegation(reason, "it is not delegated");
    return false;
}

// Removes the groups of ended tasks once their background processes have exited.
static void remove_empty_groups(struct sup_cgroups *g) {
    int fd = openat(g->fd, ".", O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    DIR *dir = fd >= 0 ? fdopendir(fd) : NULL;
    const struct dirent *e;
    g->left = false;
    while (dir != NULL && (e = readdir(dir)) != NULL) {
        bool ours = strncmp(e->d_name, PREFIX, sizeof PREFIX - 1) == 0;
        g->left = (ours && unlinkat(g->fd, e->d_name, AT_REMOVEDIR) != 0) || g->left;
    }
    if (dir != NULL) {
        closedir(dir);
    } else if (fd >= 0) {
        close(fd);
    }
}

void sup_cgroups_open(struct sup_cgroups *g, const char *path, bool plain) {
    char found[PATH_SIZE];
    *g = (struct sup_cgroups){.fd = -1, .path = path, .plain = plain};
    if (path == NULL && !find_parent_group(found, g->reason)) {
        return;
    }
    path = path != NULL ? path : found;
    if (!plain && !is_cgroup2(path)) {
        snprintf(g->reason, sizeof g->reason,
                 "the agent's task-group %.100s is not a control group (cgroup v2) on this host",
                 nl_safe_dir(path).s);
        return;
    }
    g->fd = open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (g->fd < 0) {
        snprintf(g->reason, sizeof g->reason, "the agent's control group %.100s: %s",
                 nl_safe_dir(path).s, strerror(errno));
        return;
    }
    remove_empty_groups(g);
}

void sup_cgroups_close(struct sup_cgroups *g) {
    if (g->fd >= 0) {
        close(g->fd);
        g->fd = -1;
    }
}

// Moves all processes from the parent group to the subgroup "others". The parent must be empty
// before it can enable controllers, but it may still contain an earlier supervisor or a process
// that keeps the group alive.
static void vacate_parent_group(const struct sup_cgroups *g) {
    char text[TEXT_SIZE], *rest = text;
    mkdirat(g->fd, "others", 0755);
    if (!read_cgroup_file(g->fd, "cgroup.procs", text)) {
        return;
    }
    for (char *pid = strsep(&rest, "\n"); pid != NULL && *pid != '\0'; pid = strsep(&rest, "\n")) {
        write_cgroup_file(g->fd, "others/cgroup.procs", pid);
    }
}

static int enable_controller(const struct sup_cgroups *g, const char *controller,
                             char reason[256]) {
    char word[32];
    snprintf(word, sizeof word, "+%s", controller);
    int error = write_cgroup_file(g->fd, "cgroup.subtree_control", word);
    for (int i = 0; i < MOVES && error == EBUSY; i++) {
        vacate_parent_group(g);
        error = write_cgroup_file(g->fd, "cgroup.subtree_control", word);
    }
    if (error == ENOENT || error == EINVAL) {
        snprintf(reason, 256,
                 "the agent's control group has no '%s' controller: the host uses cgroup v1 for "
                 "it, or it was not delegated. Boot with systemd.unified_cgroup_hierarchy=1, or "
                 "omit this limit",
                 controller);
    } else if (error != 0) {
        explain_missing_delegation(reason, strerror(error));
    }
    return error;
}

// ---- a task's group --------------------------------------------------------

static int report_limit_error(const char *what, int error, char reason[256]) {
    snprintf(reason, 256, "the task's resource limits can't be set (%s): %s", what,
             strerror(error));
    return nl_err_from_errno(error);
}

static int set_limit(const struct sup_cgroups *g, int group, const char *controller,
                     const char *file, const char *value, char reason[256]) {
    int error = enable_controller(g, controller, reason);
    if (error != 0) {
        return nl_err_from_errno(error);
    }
    error = write_cgroup_file(group, file, value);
    return error != 0 ? report_limit_error(file, error, reason) : NL_OK;
}

static int set_all_limits(const struct sup_cgroups *g, int group, const struct sup_bounds *b,
                          char reason[256]) {
    char text[64];
    int rv = NL_OK;
    if (b->memory_bytes > 0) {
        snprintf(text, sizeof text, "%" PRIu64, b->memory_bytes);
        rv = set_limit(g, group, "memory", "memory.max", text, reason);
        write_cgroup_file(group, "memory.swap.max",
                          "0");  // this file is missing on hosts without swap
        write_cgroup_file(group, "memory.oom.group",
                          "1");  // an OOM kill ends all processes of the task
    }
    if (rv == NL_OK && b->cpu_millis > 0) {
        snprintf(text, sizeof text, "%" PRIu64 " %d", b->cpu_millis * PERIOD_US / 1000, PERIOD_US);
        rv = set_limit(g, group, "cpu", "cpu.max", text, reason);
    }
    if (rv == NL_OK && b->processes > 0) {
        snprintf(text, sizeof text, "%" PRIu32, b->processes);
        rv = set_limit(g, group, "pids", "pids.max", text, reason);
    }
    return rv;
}

// Creates a task's cgroup directory. Reopens the parent group first if that was created or
// recreated since it was opened. Returns 0 or an errno.
static int create_group_dir(struct sup_cgroups *g, const char *name) {
    int error = g->fd < 0 ? ENOENT : mkdirat(g->fd, name, 0755) != 0 ? errno : 0;
    if (error == ENOENT || error == ENODEV) {
        sup_cgroups_close(g);
        sup_cgroups_open(g, g->path, g->plain);
        error = g->fd < 0 ? ENOENT : mkdirat(g->fd, name, 0755) != 0 ? errno : 0;
    }
    return error;
}

int sup_cgroup_make(struct sup_cgroups *g, const char *key, const struct sup_bounds *bounds,
                    char reason[256], unsigned *ret_number, int *ret_fd) {
    char name[NAME_SIZE];
    unsigned number = 0;
    if (g->fd >= 0 && g->left) {
        remove_empty_groups(g);
    }
    format_group_name(name, key, number);
    int error = create_group_dir(g, name);
    while (error == EEXIST) {
        format_group_name(name, key, ++number);
        error = create_group_dir(g, name);
    }
    *ret_number = number;
    if (g->fd < 0) {
        snprintf(reason, 256, "%s", g->reason);
        return NL_ENOTFOUND;
    }
    if (error != 0) {
        return report_limit_error("mkdir", error, reason);
    }
    int group = open_group(g, key, number);
    int rv = group < 0 ? report_limit_error("open", errno, reason)
                       : set_all_limits(g, group, bounds, reason);
    if (rv == NL_OK) {
        *ret_fd = openat(group, "cgroup.procs", O_WRONLY | O_CREAT | O_CLOEXEC, 0600);
        rv = *ret_fd < 0 ? report_limit_error("cgroup.procs", errno, reason) : NL_OK;
    }
    if (group >= 0) {
        close(group);
    }
    if (rv != NL_OK) {
        sup_cgroup_end(g, key, number);
    }
    return rv;
}

// cgroup.kill needs Linux 5.14, so the supervisor also signals each process individually.
void sup_cgroup_kill(const struct sup_cgroups *g, const char *key, unsigned number) {
    int group = open_group(g, key, number);
    if (group >= 0) {
        write_cgroup_file(group, "cgroup.kill", "1");
        close(group);
    }
}

// Reads one counter from a file such as "oom 2\noom_kill 1\n".
static uint64_t read_event_counter(int group, const char *file, const char *name) {
    char text[TEXT_SIZE], *rest = text;
    size_t len = strlen(name);
    read_cgroup_file(group, file, text);
    for (const char *line = strsep(&rest, "\n"); line != NULL; line = strsep(&rest, "\n")) {
        if (strncmp(line, name, len) == 0 && line[len] == ' ') {
            return strtoull(line + len, NULL, 10);
        }
    }
    return 0;
}

bool sup_cgroup_verdict(const struct sup_cgroups *g, const char *key, unsigned number, char *out,
                        size_t size) {
    int group = open_group(g, key, number);
    if (group < 0) {
        return false;
    }
    char most[TEXT_SIZE], size_text[32];
    bool memory = read_event_counter(group, "memory.events", "oom_kill") > 0;
    bool processes = !memory && read_event_counter(group, "pids.events", "max") > 0;
    read_cgroup_file(group, memory ? "memory.max" : "pids.max", most);
    most[strcspn(most, "\n")] = '\0';
    // "oom_kill" counts the victims of any OOM killer. Only "oom" shows that this group's own limit
    // was reached.
    bool own_limit =
        strcmp(most, "max") != 0 && read_event_counter(group, "memory.events", "oom") > 0;
    if (memory && !own_limit) {
        snprintf(out, size,
                 "killed: the host ran out of memory, or the agent's service reached its limit");
    } else if (memory) {
        nl_text_bytes(size_text, strtoull(most, NULL, 10));
        snprintf(out, size, "killed: over its memory limit of %s", size_text);
    } else if (processes) {
        snprintf(out, size, "it reached its limit of %.20s processes and threads", most);
    }
    close(group);
    return memory || processes;
}

void sup_cgroup_end(struct sup_cgroups *g, const char *key, unsigned number) {
    char name[NAME_SIZE];
    format_group_name(name, key, number);
    if (g->fd >= 0 && unlinkat(g->fd, name, AT_REMOVEDIR) != 0 && errno != ENOENT) {
        g->left = true;
    }
}
