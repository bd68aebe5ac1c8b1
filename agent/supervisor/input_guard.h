// Keeps a task from mistaking the death of the supervisor for the end of its standard input.
//
// A pipe reports end of file when its last write end is closed, and the kernel closes those of a
// dead process. So each task with a piped input has a guard: a process (`nodelink-agent
// input-guard`) that holds a second write end. The supervisor kills the guard once it has written
// the last byte. If the supervisor dies first, the guard kills the task's process group. It keeps
// the pipe open until no reader is left, so a process outside that group sees no end of file
// either.
#ifndef NODELINK_AGENT_SUPERVISOR_INPUT_GUARD_H
#define NODELINK_AGENT_SUPERVISOR_INPUT_GUARD_H

#include <stdint.h>
#include <sys/types.h>

struct sup_input_guard {
    pid_t pid;       // 0: none was started
    uint64_t start;  // start time of the guard process, since its pid may be reused
    int target_fd;   // open between sup_input_guard_start and sup_input_guard_arm
};

// The guard process. Call it with the signal mask that the process started with. Returns its exit
// status.
int nl_input_guard_main(void);

// Starts a guard for the pipe. Call it before the task starts, then call sup_input_guard_arm.
// Returns 0, or -1 with errno.
int sup_input_guard_start(struct sup_input_guard *guard, const char *program, int write_fd);
// Tells the guard which process group to kill if the supervisor dies. If `leader` is 0, the guard
// only keeps the pipe open.
void sup_input_guard_arm(struct sup_input_guard *guard, pid_t leader, uint64_t leader_start);
// Ends the guard once the input is complete, so that the task can see end of file.
void sup_input_guard_release(const struct sup_input_guard *guard);
// Call this if the task ended before its input did. The guard will kill nothing, but keeps the pipe
// open for as long as a background process can read from it.
void sup_input_guard_disarm(const struct sup_input_guard *guard);

#endif
