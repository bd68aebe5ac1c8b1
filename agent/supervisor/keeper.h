// The keeper is the parent of a task's main process, and the subreaper of everything below it. The
// kernel gives it every orphan of the task, so its descendants are exactly the task's processes,
// whatever their user, session, environment or control group. It exits when none is left.
//
//   supervisor
//     keeper
//       main process
//       orphans of the task
//
// A keeper runs in the supervisor's memory like a child before its exec (child.h), so it needs only
// a stack. If it has to stay after its task or its supervisor, it execs `nodelink-agent keeper`.
// Its descriptor 0 is an empty memory file whose name is the task's mark. A later supervisor
// recognizes it by that name. The file loses its permissions once a supervisor knows of the exit.
#ifndef NODELINK_AGENT_SUPERVISOR_KEEPER_H
#define NODELINK_AGENT_SUPERVISOR_KEEPER_H

#include <signal.h>
#include <stdint.h>
#include <sys/queue.h>
#include <sys/resource.h>
#include <sys/types.h>

#include "agent/supervisor/core/core.h"

#define SUP_KEEPER_MARK_SIZE 250u  // the limit for the name of a memory file
// Tells a keeper whose main process has exited to leave the supervisor's memory.
#define SUP_KEEPER_DETACH SIGUSR1

enum sup_keeper_news {
    SUP_KEEPER_STARTED,  // value: the pid of the main process
    SUP_KEEPER_FAILED,   // value: the errno of starting the main process
    SUP_KEEPER_EXITED,   // value: the wait status of the main process
};

// All keepers of a supervisor write their reports to one pipe, each with a single write.
struct sup_keeper_report {
    pid_t keeper;
    enum sup_keeper_news news;
    int value;
    bool empty;           // EXITED: no other process is left
    struct rusage usage;  // EXITED
};

// It must stay allocated until the keeper is reaped.
struct sup_keeper {
    // Set before the start, and then only read.
    pid_t supervisor;
    int report_fd;
    const char *program;  // for the exec; NULL: it stays in the supervisor's memory
    char key[SUP_KEY_SIZE];
    char mark[SUP_KEEPER_MARK_SIZE];

    // Only the supervisor uses these.
    pid_t pid;
    struct sup_task *task;  // NULL: it was freed
    uint64_t oom_kills;     // of the host, when the task started
    LIST_ENTRY(sup_keeper) all;

    // Only the keeper uses these.
    struct sup_keeper_report ended;
    struct sup_child *child;
    alignas(16) uint8_t stack[16 * 1024];
};

// The task that a mark names. A digest distinguishes tasks that have used the same id.
struct sup_keeper_owner {
    char id[SUP_ID_LEN_MAX + 1];
    uint32_t attempt;
    uint8_t digest[NL_SHA256_LEN];
};

// Returns NULL without memory. Release it with free().
struct sup_keeper *sup_keeper_new(const struct sup_task *task, const char *journal_id,
                                  const char *program, int report_fd);
// The keeper process, from its clone on. `keeper->child` is the main process that it starts.
void sup_keeper_run(void *keeper);
// Returns false unless the process is a keeper for this journal.
bool sup_keeper_identify(pid_t pid, const char *journal_id, struct sup_keeper_owner *ret);
// For an identified keeper: whether this user started it, and no supervisor saw its command end.
bool sup_keeper_is_unfinished(pid_t pid);
// `nodelink-agent keeper`. Call it with the signal mask that the process started with.
int nl_keeper_main(void);

#endif
