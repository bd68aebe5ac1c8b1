// Finds the processes that an ended task left running. Orphans are reparented to the supervisor, so
// each is a child of the supervisor or a descendant of one.
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include "agent/supervisor/drain.h"
#include "agent/supervisor/driver.h"
#include "agent/supervisor/proc_table.h"

enum orphans {
    NONE,   // no child of the supervisor can belong to this task
    KNOWN,  // the process snapshot has every child that may belong to this task
    NEW,    // some children are not in the snapshot
};

void sup_tree_reaped(struct sup_tree *tree, pid_t pid) {
    struct sup_proc *p = sup_proc_table_find(&tree->now, pid);
    if (p != NULL) {
        p->reaped = true;
    }
}

static enum orphans classify_child(const struct sup_tree *tree, pid_t pid,
                                   const struct sup_task *task) {
    const struct sup_proc *p = sup_proc_table_find(&tree->now, pid);
    if (sup_core_find_pid(tree->core, pid) != NULL) {
        return NONE;  // the main process of another task
    }
    if (p == NULL || p->reaped) {
        return NEW;
    }
    return p->task == task ? KNOWN : NONE;
}

// Determines whether the task may have left processes behind. Reads only the pids of the
// supervisor's children, because most tasks leave none and a snapshot of all processes is
// expensive.
static enum orphans find_orphans(struct sup_tree *tree, const struct sup_task *task) {
    char path[64], *at = tree->text, *end = NULL;
    enum orphans found = NONE;
    snprintf(path, sizeof path, "/proc/self/task/%d/children", (int)getpid());
    if (sup_proc_file(path, at, SUP_TREE_TEXT_BYTES) < 0) {
        return NEW;  // the kernel does not provide this file
    }
    for (long pid = strtol(at, &end, 10); end != at; pid = strtol(at, &end, 10)) {
        enum orphans one = classify_child(tree, (pid_t)pid, task);
        found = one > found ? one : found;
        at = end;
    }
    return found;
}

// Whether only this task can have started the processes that are new since the last snapshot.
static bool is_only_active_task(const struct sup_core *core, const struct sup_task *task) {
    for (const struct sup_task *t = sup_core_walk(core, NULL); t != NULL;
         t = sup_core_walk(core, t)) {
        if (t != task && t->phase >= SUP_STARTING && t->phase <= SUP_RECORDING) {
            return false;
        }
    }
    return true;
}

// Guesses whether `p` is a daemon that the task left behind. A daemon with its own session and
// environment (service, sudo) cannot be traced to its task. The guess is good enough for counting
// the process, but not for killing it.
static bool is_likely_task_daemon(const struct sup_driver *d, const struct sup_proc *p,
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

// Returns false for a process that has exited or is exiting. An exiting process closes its files
// first, which may be what ended the task.
static bool is_still_running(const struct sup_proc *p) {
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
    bool alone = is_only_active_task(d->core, t);
    for (size_t i = 0; i < d->tree->now.count; i++) {
        const struct sup_proc *p = &d->tree->now.procs[i];
        n += (p->task == t || (alone && is_likely_task_daemon(d, p, t))) && is_still_running(p);
    }
    return n;
}
