// Finds the processes of tasks in a snapshot of /proc, and signals them. Single-threaded.
//
// The processes of a task are the descendants of its keeper (keeper.h). A task has no keeper
// if the keeper was killed, if an older supervisor started it, or if it is a Docker operation. A
// process then belongs to it if the process has the task's mark in its environment, is in the main
// process's session or group, descends from such a process, or belonged to it in the last snapshot.
#ifndef NODELINK_AGENT_SUPERVISOR_TREE_H
#define NODELINK_AGENT_SUPERVISOR_TREE_H

#include <stddef.h>
#include <stdint.h>
#include <sys/types.h>

#include "agent/supervisor/core/core.h"

// Environment entry (with the journal id after it) of every process of a task.
#define SUP_TREE_MARK "NODELINK_JOURNAL="

// Start time of a process in clock ticks since boot, 0: no such process.
uint64_t sup_proc_start(pid_t pid);
// The same, but also 0 unless the process is a child of `parent` or of the caller.
uint64_t sup_proc_start_below(pid_t pid, pid_t parent);
// The kernel's boot id; zeros when it can't be read.
void sup_proc_boot_id(uint8_t out[16]);

struct sup_tree;

// NULL: no memory. `core` and `journal_id` are borrowed.
struct sup_tree *sup_tree_new(const struct sup_core *core, const char *journal_id);
void sup_tree_free(struct sup_tree *tree);
// Takes a new picture. `everywhere`: look at all processes, not only at descendants.
int sup_tree_refresh(struct sup_tree *tree, bool everywhere);
// Calls `found` for each keeper of this journal whose supervisor died before its command ended.
struct sup_keeper_owner;
void sup_tree_find_abandoned(struct sup_tree *tree,
                             void (*found)(void *user, const struct sup_keeper_owner *owner),
                             void *user);
// The task is about to be freed: no process is remembered as its any more.
void sup_tree_forget(struct sup_tree *tree, const struct sup_task *task);
// How many processes the task has to wait for. Its keeper counts, because that exits last.
size_t sup_tree_count(const struct sup_tree *tree, const struct sup_task *task);
// Sends the signal to each process but the keeper once. SIGTERM also resumes stopped processes.
void sup_tree_signal(const struct sup_tree *tree, const struct sup_task *task, int sig);
// Signals the process group of the main process. Returns false if the main process has exited.
bool sup_tree_signal_group(const struct sup_task *task, int sig);

struct sup_survivors {
    uint32_t count;                   // without the keeper, and without processes that are exiting
    bool all_denied;                  // there are some, and the supervisor may signal none of them
    char example[SUP_SURVIVOR_SIZE];  // one of them, and why it would survive SIGKILL
};

void sup_tree_survivors(const struct sup_tree *tree, const struct sup_task *task,
                        struct sup_survivors *ret);

#endif
