#include "agent/supervisor/spawn.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <termios.h>
#include <unistd.h>

#include "agent/supervisor/child.h"
#include "agent/supervisor/terminal.h"
#include "agent/supervisor/tree.h"
#include "common/base/err.h"
#include "common/base/text.h"

static void close_all(int *fds, size_t n) {
    for (size_t i = 0; i < n; i++) {
        if (fds[i] >= 0) {
            close(fds[i]);
            fds[i] = -1;
        }
    }
}

enum { IN_W, IN_R, OUT_R, OUT_W, ERR_R, ERR_W, STATUS_R, STATUS_W, FD_COUNT };

// ours: which end of it doesn't block.
static int open_pipe(int *read_end, int *write_end, const int *ours) {
    int fds[2];
    if (pipe2(fds, O_CLOEXEC) != 0) {
        return -1;
    }
    *read_end = fds[0];
    *write_end = fds[1];
    return fcntl(*ours, F_SETFL, O_NONBLOCK);
}

// Between two terminals: the one in the container does what a terminal does, from the first key on.
static void set_raw(int master) {
    struct termios t;
    if (tcgetattr(master, &t) == 0) {
        cfmakeraw(&t);
        tcsetattr(master, TCSANOW, &t);
    }
}

// The master is where its output is read and its input written.
static int open_terminal(const struct sup_size *size, bool raw, int fds[FD_COUNT]) {
    struct sup_terminal terminal;
    if (sup_terminal_open(size->columns, size->rows, &terminal) != NL_OK) {
        return -1;
    }
    if (raw) {
        set_raw(terminal.master);
    }
    fds[OUT_R] = terminal.master;
    fds[OUT_W] = terminal.slave;
    fds[IN_W] = fcntl(terminal.master, F_DUPFD_CLOEXEC, 3);
    return fds[IN_W] < 0 ? -1 : 0;
}

static int open_fds(const struct sup_spec *spec, int fds[FD_COUNT]) {
    for (int i = 0; i < FD_COUNT; i++) {
        fds[i] = -1;
    }
    int rv = open_pipe(&fds[STATUS_R], &fds[STATUS_W], &fds[STATUS_R]);
    if (rv == 0 && spec->terminal != NULL) {
        rv = open_terminal(spec->terminal, spec->docker != NULL, fds);
    } else if (rv == 0) {
        rv = open_pipe(&fds[OUT_R], &fds[OUT_W], &fds[OUT_R]);
        rv = rv == 0 ? open_pipe(&fds[ERR_R], &fds[ERR_W], &fds[ERR_R]) : rv;
        rv = rv == 0 && spec->input ? open_pipe(&fds[IN_R], &fds[IN_W], &fds[IN_W]) : rv;
    }
    if (rv < 0) {
        int kept = errno;
        close_all(fds, FD_COUNT);
        errno = kept;
        return -1;
    }
    return 0;
}

// A program may open /dev/stdout or /dev/tty, and that goes by who owns them. Not /dev/null.
static void give_to_user(const struct nl_task_user *user, const int fds[FD_COUNT]) {
    const int its[] = {fds[IN_R], fds[OUT_W], fds[ERR_W]};
    for (size_t i = 0; user != NULL && i < sizeof its / sizeof its[0]; i++) {
        if (its[i] >= 0 && fchown(its[i], user->uid, (gid_t)-1) != 0) {
            continue;  // what it has open it can use
        }
    }
}

static pid_t start_child(struct sup_spec *spec, const struct sup_spawn_base *base,
                         const int fds[FD_COUNT]) {
    if (spec->child == NULL) {
        spec->child = malloc(sizeof *spec->child);
    }
    if (spec->child == NULL) {
        errno = ENOMEM;
        return -1;
    }
    int in = fds[IN_R] >= 0 ? fds[IN_R] : spec->in_fd >= 0 ? spec->in_fd : base->null_fd;
    bool terminal = spec->terminal != NULL;
    give_to_user(spec->user, fds);
    spec->child->request = (struct sup_child_request){
        .spec = spec,
        .terminal = terminal,
        .group = spec->group_fd,
        .base = base,
        .in = terminal ? fds[OUT_W] : in,
        .out = {fds[OUT_W], terminal ? fds[OUT_W] : fds[ERR_W]},
        .status = fds[STATUS_W],
        .job = spec->input ? spec->in_fd : -1,
        .parent = spec->outlives ? 0 : getpid(),
    };
    if (!spec->outlives) {
        sup_oom_task_score(spec->child->request.oom_score);
    }
    if (spec->login) {  // the command enters the cgroup later
        spec->child->request.job = spec->group_fd;
        spec->child->request.group = -1;
    }
    return sup_child_start(spec->child);
}

static int start_guard(const struct sup_spec *spec, const struct sup_spawn_base *base,
                       const int fds[FD_COUNT], struct sup_input_guard *guard) {
    bool needed = fds[IN_R] >= 0 && !spec->builtin && base->input_guard != NULL;
    return needed ? sup_input_guard_start(guard, base->input_guard, fds[IN_W]) : 0;
}

int sup_spawn(struct sup_spec *spec, const struct sup_spawn_base *base, char reason[256],
              struct sup_spawned *ret) {
    int fds[FD_COUNT];
    struct sup_input_guard guard = {0};
    bool ready = open_fds(spec, fds) == 0 && start_guard(spec, base, fds, &guard) == 0;
    pid_t pid = ready ? start_child(spec, base, fds) : -1;
    if (pid < 0) {
        int kept = errno;
        sup_input_guard_arm(&guard, 0, 0);
        snprintf(reason, 256, "can't create a process: %s", strerror(kept));
        close_all(fds, FD_COUNT);
        return nl_err_from_errno(kept);
    }
    int its[] = {fds[IN_R], fds[OUT_W], fds[ERR_W], fds[STATUS_W], spec->group_fd};
    close_all(its, 5);
    spec->group_fd = -1;
    *ret = (struct sup_spawned){.pid = pid,
                                .start = sup_proc_start(pid),
                                .status_fd = fds[STATUS_R],
                                .out_fds = {fds[OUT_R], fds[ERR_R]},
                                .in_fd = fds[IN_W],
                                .guard = guard};
    return NL_OK;
}

void sup_spawned_close(struct sup_spawned *s) {
    int fds[] = {s->status_fd, s->out_fds[0], s->out_fds[1], s->in_fd};
    sup_input_guard_arm(&s->guard, 0, 0);
    close_all(fds, sizeof fds / sizeof *fds);
}

void sup_spawn_explain(const struct sup_spec *spec, const uint8_t status[SUP_STATUS_LEN],
                       char reason[256]) {
    int32_t got[2];
    memcpy(got, status, sizeof got);
    const char *why = strerror(got[1]);
    if (got[0] == SUP_CHILD_DIRECTORY) {
        nl_text_format(reason, 256, "working directory '%.160s': %s", spec->working_dir, why);
    } else if (got[0] == SUP_CHILD_PROGRAM) {
        nl_text_format(reason, 256, "program '%.160s': %s", spec->argv[0], why);
    } else if (got[0] == SUP_CHILD_USER) {
        nl_text_format(reason, 256,
                       "the agent can't become user '%.100s': %s. It needs to run as root, with "
                       "CAP_SETUID and CAP_SETGID",
                       spec->user->name, why);
    } else {
        snprintf(reason, 256, "can't set the process up: %s", why);
    }
}
