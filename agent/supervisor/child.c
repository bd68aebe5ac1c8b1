#include "agent/supervisor/child.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <linux/keyctl.h>
#include <sched.h>
#include <signal.h>
#include <sys/ioctl.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <unistd.h>

#include "agent/supervisor/raw.h"

// As the kernel has it; zeros are SIG_DFL without flags.
struct kernel_sigaction {
    unsigned long handler, flags, restorer, mask;
};

[[noreturn]] SUP_RAW static void report_and_exit(int fd, enum sup_child_stage stage, long result) {
    int32_t status[2] = {(int32_t)stage, (int32_t)-result};
    sup_raw(SYS_write, fd, (long)status, sizeof status, 0);
    sup_raw_exit(127);
}

SUP_RAW static void reset_signals(void) {
    static const struct kernel_sigaction action;
    static const unsigned long none;
    for (int sig = 1; sig <= 64; sig++) {
        sup_raw(SYS_rt_sigaction, sig, (long)&action, 0, sizeof action.mask);
    }
    sup_raw(SYS_rt_sigprocmask, SIG_SETMASK, (long)&none, 0, sizeof none);
}

// Returns why none of them could be run, as a negative errno.
SUP_RAW static long try_programs(const struct sup_child_request *r) {
    long kept = -ENOENT;
    for (char *const *candidate = r->spec->candidates; *candidate != NULL; candidate++) {
        long rv =
            sup_raw(SYS_execve, (long)*candidate, (long)r->spec->argv, (long)r->spec->envp, 0);
        if (rv != -ENOENT && rv != -ENOTDIR) {
            kept = rv;
        }
        if (rv != -ENOENT && rv != -ENOTDIR && rv != -EACCES) {
            break;
        }
    }
    return kept;
}

// Returns the number that is the entry's name, or -1 for "." and "..".
SUP_RAW static long fd_of(const struct dirent64 *entry) {
    long fd = 0;
    // NOLINTNEXTLINE(clang-analyzer-core.UndefinedBinaryOperatorResult): the kernel has filled it
    for (const char *digit = entry->d_name; *digit != '\0'; digit++) {
        if (*digit < '0' || *digit > '9') {
            return -1;
        }
        fd = fd * 10 + (*digit - '0');
    }
    return fd;
}

// close_range needs Linux 5.9.
SUP_RAW long sup_child_close_from(long first) {
    if (sup_raw(SYS_close_range, first, ~0u, 0, 0) == 0) {
        return 0;
    }
    sup_raw(SYS_close, first, 0, 0, 0);  // the table may be full
    long dir = sup_raw(SYS_openat, AT_FDCWD, (long)"/proc/self/fd", O_RDONLY | O_DIRECTORY, 0);
    if (dir < 0) {
        return dir;
    }
    struct dirent64 entries[8];  // of varying length; the type only aligns them
    long len;
    while ((len = sup_raw(SYS_getdents64, dir, (long)entries, sizeof entries, 0)) > 0) {
        for (long at = 0; at < len;) {
            const struct dirent64 *entry = (const void *)((const char *)entries + at);
            long fd = fd_of(entry);
            if (fd >= first && fd != dir) {
                sup_raw(SYS_close, fd, 0, 0, 0);
            }
            at += entry->d_reclen;
        }
    }
    sup_raw(SYS_close, dir, 0, 0, 0);
    return len;
}

// The status pipe is descriptor 3 and closes itself on exec; everything above goes, but for a job.
SUP_RAW static long arrange_fds(const struct sup_child_request *r) {
    const int from[] = {r->in, r->out[0], r->out[1]};
    // Out of the way of the others.
    long job = r->job >= 0 ? sup_raw(SYS_fcntl, r->job, F_DUPFD, 5, 0) : -1;
    for (int i = 0; i < 3; i++) {
        long rv = sup_raw(SYS_dup3, from[i], i, 0, 0);
        if (rv < 0) {
            return rv;
        }
    }
    long rv = r->status != 3 ? sup_raw(SYS_dup3, r->status, 3, O_CLOEXEC, 0) : 3;
    if (rv >= 0 && r->spec->confirms_start) {
        rv = sup_raw(SYS_fcntl, 3, F_SETFD, 0, 0);
    }
    if (rv >= 0 && r->job >= 0) {
        rv = job < 0 ? job : sup_raw(SYS_dup3, job, 4, 0, 0);
    }
    return rv < 0 ? rv : sup_child_close_from(r->job >= 0 ? 5 : 4);
}

// Until the exec this process has no mark by which a later supervisor could find it.
SUP_RAW static void die_with_parent(const struct sup_child_request *r, int status) {
    if (r->parent != 0) {
        sup_raw(SYS_prctl, PR_SET_PDEATHSIG, SIGKILL, 0, 0);
    }
    if (r->parent != 0 && sup_raw(SYS_getppid, 0, 0, 0, 0) != r->parent) {
        report_and_exit(status, SUP_CHILD_SETUP, -ECHILD);
    }
}

// For good: with the groups, and without the supervisor's keys.
SUP_RAW static long become(const struct nl_task_user *user) {
    long uid = (long)user->uid, gid = (long)user->gid;
    if (uid != 0 && sup_raw(SYS_geteuid, 0, 0, 0, 0) == uid) {
        return 0;  // an agent without root is that user already, and may not set its groups
    }
    long rv = sup_raw(SYS_setgroups, (long)user->n_groups, (long)user->groups, 0, 0);
    rv = rv < 0 ? rv : sup_raw(SYS_setresgid, gid, gid, gid, 0);
    rv = rv < 0 ? rv : sup_raw(SYS_setresuid, uid, uid, uid, 0);
    if (rv < 0) {
        return rv;
    }
    bool back = uid != 0 && sup_raw(SYS_setresuid, -1, 0, -1, 0) >= 0;
    if (back || sup_raw(SYS_getuid, 0, 0, 0, 0) != uid || sup_raw(SYS_getegid, 0, 0, 0, 0) != gid) {
        return -EPERM;
    }
    sup_raw(SYS_keyctl, KEYCTL_JOIN_SESSION_KEYRING, 0, 0, 0);  // a kernel without keys has none
    return 0;
}

// The main process reports its own pid, so that the report precedes everything the command does.
// If the supervisor has died, the next one may have looked for this process too early to find it.
SUP_RAW static void report_start(struct sup_child *child) {
    child->started.value = (int)sup_raw(SYS_getpid, 0, 0, 0, 0);
    long rv = sup_raw(SYS_write, child->report_fd, (long)&child->started, sizeof child->started, 0);
    if (rv == -EPIPE) {
        sup_raw_exit(127);
    }
}

// Raising the score needs no privilege. The task also runs if /proc does not allow it.
SUP_RAW static void set_oom_score(const struct sup_child_request *r) {
    if (r->oom_score[0] == '\0') {
        return;
    }
    long fd = sup_raw(SYS_openat, AT_FDCWD, (long)SUP_OOM_SCORE_FILE, O_WRONLY, 0);
    if (fd >= 0) {
        sup_raw(SYS_write, fd, (long)r->oom_score, sizeof r->oom_score, 0);
        sup_raw(SYS_close, fd, 0, 0, 0);
    }
}

SUP_RAW static void run(void *user) {
    struct sup_child *child = user;
    const struct sup_child_request *r = &child->request;
    if (child->report_fd >= 0) {
        report_start(child);
    }
    die_with_parent(r, r->status);
    sup_raw(SYS_setsid, 0, 0, 0, 0);
    long rv = r->group >= 0 ? sup_raw(SYS_write, r->group, (long)"0", 1, 0) : 0;
    rv = rv < 0 ? rv : arrange_fds(r);
    if (rv == 0 && r->terminal) {
        rv = sup_raw(SYS_ioctl, 0, TIOCSCTTY, 0, 0);
    }
    if (rv < 0) {
        report_and_exit(r->status, SUP_CHILD_SETUP, rv);
    }
    set_oom_score(r);
    sup_raw(SYS_umask, (long)r->base->umask, 0, 0, 0);
    sup_raw(SYS_prlimit64, 0, RLIMIT_NOFILE, (long)&r->base->nofile, 0);
    if (r->spec->user != NULL && !r->spec->login) {
        rv = become(r->spec->user);
        if (rv < 0) {
            report_and_exit(3, SUP_CHILD_USER, rv);
        }
        die_with_parent(r, 3);  // the kernel forgot it with the user
    }
    rv = r->spec->working_dir != NULL ? sup_raw(SYS_chdir, (long)r->spec->working_dir, 0, 0, 0) : 0;
    if (rv < 0 && r->spec->any_dir) {
        rv = sup_raw(SYS_chdir, (long)"/", 0, 0, 0);
    }
    if (rv < 0) {
        report_and_exit(3, SUP_CHILD_DIRECTORY, rv);
    }
    reset_signals();
    sup_raw(SYS_prctl, PR_SET_PDEATHSIG, 0, 0, 0);
    report_and_exit(3, SUP_CHILD_PROGRAM, try_programs(r));
}

SUP_RAW static long start(long memory, void *stack, void (*entry)(void *), void *arg) {
    long pid = sup_raw_clone(memory, stack, entry, arg);
    // Emulators such as qemu-user share memory only between threads.
    return pid == -EINVAL && memory != 0 ? sup_raw_clone(0, stack, entry, arg) : pid;
}

SUP_RAW long sup_child_clone(struct sup_child *child) {
    const struct sup_child_request *r = &child->request;
    long memory = 0;
    if (r->spec->user == NULL && r->spec->keeper != NULL) {
        memory = CLONE_VM | CLONE_VFORK;
    } else if (r->spec->user == NULL && r->oom_score[0] == '\0') {
        memory = CLONE_VM;
    }
    return start(memory, child->stack + sizeof child->stack, run, child);
}

pid_t sup_child_start(struct sup_child *child) {
    struct sup_keeper *k = child->request.spec->keeper;
    long pid;
    child->report_fd = k != NULL ? k->report_fd : -1;
    if (k != NULL) {
        child->started = (struct sup_keeper_report){.news = SUP_KEEPER_STARTED};
        k->child = child;
        pid = start(CLONE_VM, k->stack + sizeof k->stack, sup_keeper_run, k);
    } else {
        pid = sup_child_clone(child);
    }
    if (pid < 0) {
        errno = (int)-pid;
        return -1;
    }
    return (pid_t)pid;
}
