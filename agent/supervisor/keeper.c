#include "agent/supervisor/keeper.h"

#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <sys/wait.h>

#include "agent/supervisor/child.h"
#include "agent/supervisor/raw.h"
#include "common/base/err.h"

#define NAME "nodelink-keeper"
enum { MARK_FD = 0, REPORT_FD = 1, CHILD_FD_FIRST = 3, DIGEST_DIGITS = 2 * NL_SHA256_LEN };

// ---- the mark: "keeper JOURNAL DIGEST ATTEMPT ID" ----------------------------

struct sup_keeper *sup_keeper_new(const struct sup_task *task, const char *journal_id,
                                  const char *program, int report_fd) {
    char digest[DIGEST_DIGITS + 1];
    struct sup_keeper *k = malloc(sizeof *k);
    if (k == NULL) {
        return NULL;
    }
    memset(k, 0, offsetof(struct sup_keeper, stack));
    k->supervisor = getpid();
    k->report_fd = report_fd;
    k->program = program;
    memcpy(k->key, task->key, sizeof k->key);
    nl_hex_encode(task->digest, NL_SHA256_LEN, digest);
    snprintf(k->mark, sizeof k->mark, "keeper %.26s %s %u %s", journal_id, digest, task->attempt,
             task->id);
    return k;
}

bool sup_keeper_identify(pid_t pid, const char *journal_id, struct sup_keeper_owner *ret) {
    char path[64], link[SUP_KEEPER_MARK_SIZE + 32], journal[27], digest[DIGEST_DIGITS + 1];
    char attempt[11];
    snprintf(path, sizeof path, "/proc/%d/fd/%d", (int)pid, MARK_FD);
    ssize_t len = readlink(path, link, sizeof link - 1);
    link[len > 0 ? len : 0] = '\0';
    static_assert(SUP_ID_LEN_MAX == 128 && DIGEST_DIGITS == 64, "the widths in the format");
    if (sscanf(link, "/memfd:keeper %26s %64s %10[0-9] %128s", journal, digest, attempt, ret->id) !=
        4) {
        return false;
    }
    ret->attempt = (uint32_t)strtoul(attempt, NULL, 10);
    return strcmp(journal, journal_id) == 0 &&
           nl_hex_decode(digest, ret->digest, NL_SHA256_LEN) == NL_OK;
}

bool sup_keeper_is_unfinished(pid_t pid) {
    char path[64];
    struct stat st;
    snprintf(path, sizeof path, "/proc/%d/fd/%d", (int)pid, MARK_FD);
    return stat(path, &st) == 0 && st.st_uid == geteuid() && (st.st_mode & S_IRUSR) != 0;
}

// ---- the process, in the supervisor's memory ---------------------------------

SUP_RAW static void report(struct sup_keeper *k, enum sup_keeper_news news, long value) {
    k->ended.news = news;
    k->ended.value = (int)value;
    sup_raw(SYS_write, REPORT_FD, (long)&k->ended, sizeof k->ended, 0);
}

SUP_RAW static bool has_lost_supervisor(const struct sup_keeper *k) {
    return sup_raw(SYS_getppid, 0, 0, 0, 0) != k->supervisor;
}

// Moves the descriptors for the main process to the lowest numbers from CHILD_FD_FIRST on. Taking
// them in ascending order overwrites none that is still needed. Returns the next number.
SUP_RAW static int gather_child_fds(struct sup_child_request *r) {
    int *const fds[] = {&r->group, &r->in, &r->out[0], &r->out[1], &r->status, &r->job};
    for (int next = CHILD_FD_FIRST;; next++) {
        int lowest = INT_MAX;
        for (size_t i = 0; i < sizeof fds / sizeof *fds; i++) {
            lowest = *fds[i] >= next && *fds[i] < lowest ? *fds[i] : lowest;
        }
        if (lowest == INT_MAX) {
            return next;
        }
        if (lowest != next) {
            sup_raw(SYS_dup3, lowest, next, O_CLOEXEC, 0);
        }
        for (size_t i = 0; i < sizeof fds / sizeof *fds; i++) {
            *fds[i] = *fds[i] == lowest ? next : *fds[i];
        }
    }
}

// The keeper waits for the exec of the main process, which can hang. Meanwhile it must not hold the
// pipes of other tasks. The state directory's lock is also among the descriptors that this closes,
// so a later supervisor starts only when the mark is in place.
SUP_RAW static void keep_only_task_fds(struct sup_keeper *k) {
    sup_raw(SYS_dup3, k->report_fd, REPORT_FD, O_CLOEXEC, 0);
    k->child->report_fd = REPORT_FD;
    sup_raw(SYS_close, MARK_FD, 0, 0, 0);
    sup_raw(SYS_memfd_create, (long)k->mark, 0, 0, 0);  // gets the lowest free descriptor
    sup_child_close_from(gather_child_fds(&k->child->request));
}

// Returns the pid of the main process, or a negative errno.
SUP_RAW static long start_main_process(struct sup_keeper *k) {
    static const unsigned long all = ~0ul;
    sup_raw(SYS_rt_sigprocmask, SIG_SETMASK, (long)&all, 0, sizeof all);
    sup_raw(SYS_setpgid, 0, 0, 0, 0);
    sup_raw(SYS_prctl, PR_SET_NAME, (long)NAME, 0, 0);
    sup_raw(SYS_prctl, PR_SET_PDEATHSIG, SUP_KEEPER_DETACH, 0, 0);
    // An emulator may refuse this. The supervisor then cannot adopt orphans either.
    sup_raw(SYS_prctl, PR_SET_CHILD_SUBREAPER, 1, 0, 0);
    keep_only_task_fds(k);
    if (has_lost_supervisor(k)) {
        return -ECHILD;
    }
    pid_t self = (pid_t)sup_raw(SYS_getpid, 0, 0, 0, 0);
    k->child->started.keeper = k->ended.keeper = k->child->request.parent = self;
    return sup_child_clone(k->child);
}

// Reaps the children that have exited, and exits if none is left. Sets *main_pid to 0 once the exit
// of the main process is reported.
SUP_RAW static void reap(struct sup_keeper *k, long *main_pid) {
    bool exited = false;
    int main_status = 0;
    long pid;
    do {
        int status = 0;
        long usage = exited ? 0 : (long)&k->ended.usage;
        pid = sup_raw(SYS_wait4, -1, (long)&status, WNOHANG | __WALL, usage);
        if (pid > 0 && pid == *main_pid) {
            *main_pid = 0;
            main_status = status;
            exited = true;
        }
    } while (pid > 0);
    k->ended.empty = pid == -ECHILD;
    if (exited && !has_lost_supervisor(k)) {
        sup_raw(SYS_fchmod, MARK_FD, 0, 0, 0);
    }
    if (exited) {
        report(k, SUP_KEEPER_EXITED, main_status);
    }
    if (k->ended.empty) {
        sup_raw_exit(0);
    }
}

// Returns only if the exec fails. The keeper then continues where it is.
SUP_RAW static void detach(const struct sup_keeper *k) {
    const char *argv[4];
    argv[0] = "nodelink-agent";
    argv[1] = "keeper";
    argv[2] = k->key;
    argv[3] = NULL;
    if (k->program != NULL) {
        sup_raw(SYS_execve, (long)k->program, (long)argv, (long)&argv[3], 0);
    }
}

SUP_RAW void sup_keeper_run(void *keeper) {
    static const unsigned long wanted = 1ul << (SIGCHLD - 1) | 1ul << (SUP_KEEPER_DETACH - 1);
    struct sup_keeper *k = keeper;
    long main_pid = start_main_process(k);
    if (main_pid < 0) {
        report(k, SUP_KEEPER_FAILED, -main_pid);
        sup_raw_exit(0);
    }
    sup_child_close_from(REPORT_FD + 1);
    sup_raw(SYS_chdir, (long)"/", 0, 0, 0);
    for (;;) {
        long sig = sup_raw(SYS_rt_sigtimedwait, (long)&wanted, 0, 0, sizeof wanted);
        reap(k, &main_pid);
        if (sig == SUP_KEEPER_DETACH && (main_pid == 0 || has_lost_supervisor(k))) {
            detach(k);
        }
    }
}

// ---- the process, after its exec ---------------------------------------------

int nl_keeper_main(void) {
    prctl(PR_SET_NAME, NAME);
    while (waitpid(-1, NULL, __WALL) > 0 || errno == EINTR) {
    }
    return 0;
}
