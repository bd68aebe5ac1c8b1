// Bounds of tasks: a control group (cgroup v2) for each task that has some, below one that is the
// agent's to divide. Supervisor's thread; these files are the kernel's, and don't wait for a disk.
//
// The group that is divided can hold no process itself, so the agent has to be in one below it: a
// restart of its unit would fail otherwise (systemd puts the new process where the unit says).
#ifndef NODELINK_AGENT_SUPERVISOR_CGROUPS_H
#define NODELINK_AGENT_SUPERVISOR_CGROUPS_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

struct sup_bounds {  // 0: none
    uint64_t memory_bytes, cpu_millis;
    uint32_t processes;  // and threads
};

struct sup_groups {
    int fd;            // of the group that is divided; -1: there is none
    bool left;         // a task's group may still be there, for what it left in the background
    char reason[256];  // why there is none
    const char *path;  // as they were given
    bool plain;
};

// `path`: of the group, borrowed; NULL: the one above the supervisor's own, if it was delegated.
// `plain`: of a test, a folder of ordinary files.
void sup_groups_open(struct sup_groups *g, const char *path, bool plain);
void sup_groups_close(struct sup_groups *g);

// A group with these bounds. *ret_fd is the caller's: who writes "0" there is in it. NL_E* with a
// reason that says what to do. *ret_number: which group of this key it is, since an earlier task of
// the same id may have left something in its own.
int sup_group_make(struct sup_groups *g, const char *key, const struct sup_bounds *bounds,
                   char reason[256], unsigned *ret_number, int *ret_fd);
// The next three do nothing if the task has none.
void sup_group_kill(const struct sup_groups *g, const char *key, unsigned number);  // all in it
// What its bounds did to it, for a person; false: nothing.
bool sup_group_verdict(const struct sup_groups *g, const char *key, unsigned number, char *out,
                       size_t size);
void sup_group_end(struct sup_groups *g, const char *key, unsigned number);

#endif
