// Finds the processes that an ended task left running. Orphans are reparented to the supervisor, so
// each is a child of the supervisor or a descendant of one.
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include "agent/supervisor/drain.h"
#include "agent/supervisor/driver.h"
#include "agent/supervisor/proc_table.h"

enum orphans {
    NONE,   // no child can be this task's
    KNOWN,  // the snapshot has all children that may be this task's
    NEW,    // some children are not in the snapshot
};

void sup_tree_reaped(struct sup_tree *tree, pid_t pid) {
    struct sup_proc *p = sup_proc_table_find(&tree->now, pid);
    if (p != NULL) {
        p->reaped = true;
    }
}

static enum orphans look_at(const struct sup_tree *tree, pid_t pid, const struct sup_task *task) {
    const struct sup_proc *p = sup_proc_table_find(&tree->now, pid);
    if (sup_core_find_pid(tree->core, pid) != NULL) {
        return NONE;  // the main process of another task
    }
    if (p == NULL || p->reaped) {
        return NEW;
    }
    return p->task == task ? KNOWN : NONE;
}

// Looks only at the children's pids. Most tasks leave nothing, and a snapshot is expensive.
static enum orphans find_orphans(struct sup_tree *tree, const struct sup_task *task) {
    char path[64], *at = tree->text, *end = NULL;
    enum orphans found = NONE;
    snprintf(path, sizeof path, "/proc/self/task/%d/children", (int)getpid());
    if (sup_proc_file(path, at, SUP_TREE_TEXT_BYTES) < 0) {
        return NEW;  // the kernel does not provide this file
    }
    for (long pid = strtol(at, &end, 10); end != at; pid = strtol(at, &end, 10)) {
        enum orphans one = look_at(tree, (pid_t)pid, task);
        found = one > found ? one : found;
        at = end;
    }
    return found;
}

// Whether only this task can have started the processes that are new since the last snapshot.
static bool is_alone(const struct sup_core *core, const struct sup_task *task) {
    for (const struct sup_task *t = sup_core_walk(core, NULL); t != NULL;
         t = sup_core_walk(core, t)) {
        if (t != task && t->phase >= SUP_STARTING && t->phase <= SUP_RECORDING) {
            return false;
        }
    }
    return true;
}

// A daemon with its own session and environment (service, sudo) cannot be traced to its task. This
// guess is good enough for counting it, but not for killing it.
static bool is_stray(const struct sup_driver *d, const struct sup_proc *p,
                     const struct sup_task *task) {
    const struct sup_tree *tree = d->tree;
    pid_t self = getpid();
    const struct sup_io *io = task->io;
    if (!p->ours || p->task != NULL || p->start < task->pid_start || p->pid == io->guard.pid) {
        return false;
    }
    for (int depth = 0; p != NULL && p->ppid != self && depth < 4096; depth++) {
        p = sup_proc_table_find(&tree->now, p->ppid);
    }
    const struct sup_proc *before = p != NULL ? sup_proc_table_find(&tree->before, p->pid) : NULL;
    return p != NULL && (before == NULL || before->start != p->start) && p->pid != d->cleaner.pid &&
           p->pid != sup_drainer_pid(d);
}

// False for an exiting process. It closes its files first, which may be what ended the task.
static bool goes_on(const struct sup_proc *p) {
    struct sup_proc now;
    return sup_proc_read(p->pid, &now) && now.start == p->start && sup_proc_lives(&now) &&
           !now.ending;
}

uint32_t sup_count_left(struct sup_driver *d, const struct sup_task *t) {
    bool counted = t->docker == 0 && t->pid != 0 && t->why != SUP_WHY_LOST;
    enum orphans orphans = counted ? find_orphans(d->tree, t) : NONE;
    if (orphans == NONE || !sup_take_picture(d, orphans == NEW)) {
        return 0;
    }
    uint32_t n = 0;
    bool alone = is_alone(d->core, t);
    for (size_t i = 0; i < d->tree->now.count; i++) {
        const struct sup_proc *p = &d->tree->now.procs[i];
        n += (p->task == t || (alone && is_stray(d, p, t))) && goes_on(p);
    }
    return n;
}
