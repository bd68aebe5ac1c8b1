// Resource limits for tasks. Each task with limits gets a control group (cgroup v2) under a parent
// group delegated to the agent. Call these functions on the supervisor's thread; cgroup files never
// wait for a disk.
//
// The parent group cannot contain processes, so the agent must run in a subgroup. Otherwise a
// restart of its unit would fail, because systemd starts the process in the group the unit names.
#ifndef NODELINK_AGENT_SUPERVISOR_CGROUPS_H
#define NODELINK_AGENT_SUPERVISOR_CGROUPS_H

#include <stddef.h>
#include <stdint.h>

struct sup_bounds {  // 0: unlimited
    uint64_t memory_bytes, cpu_millis;
    uint32_t processes;  // processes and threads
};

struct sup_cgroups {
    int fd;            // the parent group; -1: not available
    bool left;         // an ended task's group may still hold background processes
    char reason[256];  // why the parent group is not available
    const char *path;  // this and `plain` are the arguments of sup_cgroups_open
    bool plain;
};

// Opens the parent group at `path` (borrowed). NULL selects the parent of the supervisor's own
// group, if that is delegated. Tests set `plain` to use an ordinary directory as `path`.
void sup_cgroups_open(struct sup_cgroups *g, const char *path, bool plain);
void sup_cgroups_close(struct sup_cgroups *g);

// Creates a group with these limits. A process joins it by writing "0" to *ret_fd, which the caller
// closes. *ret_number distinguishes groups of the same key, since an earlier task with the same id
// may have left processes in its group. After an error, `reason` gives the next step.
int sup_cgroup_make(struct sup_cgroups *g, const char *key, const struct sup_bounds *bounds,
                    char reason[256], unsigned *ret_number, int *ret_fd);
// The next three functions do nothing if the task has no cgroup.
void sup_cgroup_kill(const struct sup_cgroups *g, const char *key,
                     unsigned number);  // kills every process in the group
// Writes to `out` which resource limit the task reached. Returns false if it reached none.
bool sup_cgroup_verdict(const struct sup_cgroups *g, const char *key, unsigned number, char *out,
                        size_t size);
void sup_cgroup_end(struct sup_cgroups *g, const char *key, unsigned number);

#endif
