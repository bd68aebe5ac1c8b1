// From the start of a task's process to its exec. The child runs in the memory of the supervisor,
// on a stack of its own, while the supervisor goes on: a copy of its page tables (fork) costs more
// than a short command itself, and waiting for the exec (vfork) would let one program or directory
// on a file system that hangs stop all tasks. So the child writes nothing but its stack: it calls
// the kernel directly, because the C library would write the supervisor's errno.
//
// One that becomes another user gets a copy of the memory all the same: the kernel judges who may
// trace a process, and read it, by its memory's user.
//
// A task sets its OOM score before the exec (safeguards/oom.h). The kernel applies that score to
// all processes that share the memory, unless the writer is the child of a vfork. The keeper
// therefore uses vfork, which blocks only itself. A task without a keeper gets a copy of the
// memory.
#ifndef NODELINK_AGENT_SUPERVISOR_CHILD_H
#define NODELINK_AGENT_SUPERVISOR_CHILD_H

#include <stdint.h>
#include <sys/types.h>

#include "agent/supervisor/keeper.h"
#include "agent/supervisor/safeguards/oom.h"
#include "agent/supervisor/spawn.h"
#include "agent/supervisor/user.h"

// Where a child failed; the numbers go through the status pipe.
enum sup_child_stage { SUP_CHILD_SETUP, SUP_CHILD_DIRECTORY, SUP_CHILD_PROGRAM, SUP_CHILD_USER };

struct sup_child_request {
    const struct sup_spec *spec;
    bool terminal;  // `in` becomes its controlling terminal
    const struct sup_spawn_base *base;
    int group;               // `cgroup.procs` of the one that it enters; -1: none
    int in, out[2], status;  // all above 2; status is closed by the exec, or gets SUP_STATUS_LEN
                             // bytes: stage and errno
    int job;                 // becomes descriptor 4; -1: none
    pid_t parent;            // dies with it until the exec; 0: it does not
    char oom_score[SUP_OOM_SCORE_SIZE];  // empty: it keeps the supervisor's
};

struct sup_child {
    struct sup_child_request request;
    int report_fd;  // of its keeper; -1: it has none
    struct sup_keeper_report started;
    alignas(16) uint8_t stack[16 * 1024];
};

// The process's number; -1 with errno. `child` and all that its request points to must stay until
// the status pipe is at its end (the kernel closes it after the memory is let go), the process was
// waited for, or it got SIGKILL: after that it runs no instruction of its own.
// If the spec has a keeper, this starts the keeper and returns its pid.
pid_t sup_child_start(struct sup_child *child);

// For the keeper. Both return a negative errno on failure, and leave errno unchanged.
long sup_child_clone(struct sup_child *child);  // returns the pid
long sup_child_close_from(long first);          // closes `first` and all higher descriptors

#endif
