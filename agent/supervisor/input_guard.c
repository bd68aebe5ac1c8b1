#include "agent/supervisor/input_guard.h"

#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <signal.h>
#include <spawn.h>
#include <sys/prctl.h>
#include <sys/signalfd.h>
#include <sys/socket.h>
#include <unistd.h>

#include "agent/supervisor/tree.h"

// The guard's standard input delivers a `struct target`. Its standard output is the guarded pipe.
enum { TARGET_FD = STDIN_FILENO, PIPE_FD = STDOUT_FILENO };
enum { DISARM_SIGNAL = SIGUSR1, PARENT_DIED_SIGNAL = SIGUSR2 };

struct target {
    int64_t supervisor, leader;
    uint64_t leader_start;
};

// ---- the guard process -----------------------------------------------------

// Kills the task's process group, unless another process has reused the group leader's pid. Killing
// is safe if the leader has exited, because the kernel does not reuse its pid while the group
// exists.
static void kill_group(const struct target *target) {
    uint64_t start = sup_proc_start((pid_t)target->leader);
    if (start == 0 || start == target->leader_start) {
        kill((pid_t)-target->leader, SIGKILL);
    }
}

int nl_input_guard_main(void) {
    struct target target = {0};
    sigset_t signals;  // these signals have been blocked since the guard was spawned
    sigemptyset(&signals);
    sigaddset(&signals, DISARM_SIGNAL);
    sigaddset(&signals, PARENT_DIED_SIGNAL);
    prctl(PR_SET_NAME, "nodelink-guard");
    prctl(PR_SET_PDEATHSIG, PARENT_DIED_SIGNAL);
    bool armed =
        recv(TARGET_FD, &target, sizeof target, 0) == (ssize_t)sizeof target && target.leader > 1;
    struct pollfd fds[] = {{.fd = PIPE_FD},
                           {.fd = signalfd(-1, &signals, SFD_NONBLOCK), .events = POLLIN}};
    while (fds[0].revents == 0) {  // until POLLERR shows that the pipe has no reader left
        struct signalfd_siginfo info;
        while (read(fds[1].fd, &info, sizeof info) == (ssize_t)sizeof info) {
            armed = armed && info.ssi_signo != DISARM_SIGNAL;
        }
        if (armed && getppid() != target.supervisor) {
            kill_group(&target);
            armed = false;
        }
        poll(fds, 2, -1);
    }
    return 0;
}

// ---- the supervisor's side -------------------------------------------------

// Starts the guard process in its own session and with all signals blocked, so that it survives
// whatever stops the agent. Returns 0 or an errno value.
static int spawn_guard(const char *program, int target_fd, int write_fd, pid_t *ret) {
    static char name[] = "nodelink-agent", command[] = "input-guard";
    char *const argv[] = {name, command, NULL}, *const envp[] = {NULL};
    posix_spawn_file_actions_t files;
    posix_spawnattr_t attributes;
    sigset_t all;
    sigfillset(&all);
    posix_spawn_file_actions_init(&files);
    posix_spawnattr_init(&attributes);
    posix_spawnattr_setsigmask(&attributes, &all);
    posix_spawnattr_setflags(&attributes, POSIX_SPAWN_SETSID | POSIX_SPAWN_SETSIGMASK);
    int rv = posix_spawn_file_actions_adddup2(&files, target_fd, TARGET_FD);
    rv = rv == 0 ? posix_spawn_file_actions_adddup2(&files, write_fd, PIPE_FD) : rv;
    rv = rv == 0 ? posix_spawn(ret, program, &files, &attributes, argv, envp) : rv;
    posix_spawnattr_destroy(&attributes);
    posix_spawn_file_actions_destroy(&files);
    return rv;
}

int sup_input_guard_start(struct sup_input_guard *guard, const char *program, int write_fd) {
    int fds[2];
    pid_t pid = 0;
    if (socketpair(AF_UNIX, SOCK_SEQPACKET | SOCK_CLOEXEC, 0, fds) != 0) {
        return -1;
    }
    int error = spawn_guard(program, fds[1], write_fd, &pid);
    close(fds[1]);
    if (error != 0) {
        close(fds[0]);
        errno = error;
        return -1;
    }
    *guard =
        (struct sup_input_guard){.pid = pid, .start = sup_proc_start(pid), .target_fd = fds[0]};
    return 0;
}

void sup_input_guard_arm(struct sup_input_guard *guard, pid_t leader, uint64_t leader_start) {
    const struct target target = {
        .supervisor = getpid(), .leader = leader, .leader_start = leader_start};
    if (guard->pid != 0) {
        send(guard->target_fd, &target, sizeof target, MSG_DONTWAIT | MSG_NOSIGNAL);
        close(guard->target_fd);
        guard->target_fd = -1;
    }
}

// Signals the guard after checking its start time. A guard exits when the pipe has no reader left,
// and its pid may then be reused.
static void signal_guard(const struct sup_input_guard *guard, int number) {
    if (guard->pid != 0 && sup_proc_start(guard->pid) == guard->start) {
        kill(guard->pid, number);
    }
}

void sup_input_guard_release(const struct sup_input_guard *guard) {
    signal_guard(guard, SIGKILL);
}

void sup_input_guard_disarm(const struct sup_input_guard *guard) {
    signal_guard(guard, DISARM_SIGNAL);
}
