// A snapshot of the processes in /proc. Private to tree.c and orphans.c.
#ifndef NODELINK_AGENT_SUPERVISOR_PROC_TABLE_H
#define NODELINK_AGENT_SUPERVISOR_PROC_TABLE_H

#include "agent/supervisor/tree.h"

enum { SUP_TREE_TEXT_BYTES = 2 * 1024 * 1024 };

struct sup_proc {
    pid_t pid, ppid, group, session;
    char state;
    uint64_t start;
    bool ending;  // exiting: its files are closed before it disappears
    bool reaped;  // reaped since the snapshot was taken
    bool ours;    // descends from the supervisor
    bool examined;
    const struct sup_task *task;  // NULL: belongs to no task
};

struct sup_proc_table {
    struct sup_proc *procs;  // sorted by pid
    size_t count, cap;
};

struct sup_tree {
    const struct sup_core *core;
    const char *journal_id;
    struct sup_proc_table now, before;
    char *text;  // scratch buffer of SUP_TREE_TEXT_BYTES
};

// Reads a file and appends a NUL. Returns the length, or a negative value on error.
ssize_t sup_proc_file(const char *path, char *out, size_t size);
// Reads a process's status from /proc. Returns false if there is no such process.
bool sup_proc_read(pid_t pid, struct sup_proc *ret);
bool sup_proc_lives(const struct sup_proc *p);  // not a zombie
struct sup_proc *sup_proc_table_find(const struct sup_proc_table *picture,
                                     pid_t pid);  // NULL: not found

#endif
