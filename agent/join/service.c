#include "agent/join/service.h"

#include <errno.h>
#include <fcntl.h>
#include <ftw.h>
#include <limits.h>
#include <poll.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <unistd.h>

#include "agent/join/account.h"
#include "agent/link/config_file.h"
#include "agent/link/probe.h"
#include "agent/supervisor/client.h"
#include "common/base/clock.h"
#include "common/base/err.h"
#include "common/base/fs.h"
#include "common/systemd/unit.h"

#define PACKAGED_CONF "/etc/nodelink/agent.conf"
#define DROP_IN_DIR "/etc/systemd/system/nodelink-agent.service.d"
#define DROP_IN DROP_IN_DIR "/join-user.conf"

enum {
    EXIT_MS = 60000,
    TASKS_END_MS = 5000,
    PAUSE_MS = 20,
    // The wait for the agent's connection is counted in pauses, so that a stall does not use it up.
    CONNECT_PAUSE_MS = 100,
    CONNECT_PAUSES = 60000 / CONNECT_PAUSE_MS,
    REFUSED_PAUSES = 5000 / CONNECT_PAUSE_MS,  // another node may still accept the agent
    UNIT_PAUSES = 1000 / CONNECT_PAUSE_MS,     // between checks that the service still runs
    OPEN_DIRS_MAX = 8,
    SUBDIRS_MAX = 1000,
    CHILDREN_BYTES_MAX = 64 * 1024,
};

// ---- systemd -------------------------------------------------------------------

static struct nl_unit unit_of(const struct nl_join_service *service) {
    return (struct nl_unit){.name = "nodelink-agent.service",
                            .conf = service->files->conf,
                            .what = "agent",
                            .called = service->agent,
                            .program = "nodelink-agent"};
}

static enum nl_unit_state unit_state(const struct nl_join_service *service) {
    const struct nl_unit unit = unit_of(service);
    const struct nl_account before = nl_account_switch(NL_ACCOUNT_ROOT);
    enum nl_unit_state state = nl_unit_state(&unit);
    nl_account_switch(before);
    return state;
}

static int change_unit(const struct nl_join_service *service,
                       int (*change)(const struct nl_unit *unit)) {
    const struct nl_unit unit = unit_of(service);
    const struct nl_account before = nl_account_switch(NL_ACCOUNT_ROOT);
    int rc = change(&unit);
    nl_account_switch(before);
    return rc;
}

// systemd is not running while an image is built, but will read the drop-in file at boot.
static bool has_unit(const struct nl_join_service *service) {
    return unit_state(service) != NL_UNIT_NONE ||
           (strcmp(service->files->conf, PACKAGED_CONF) == 0 &&
            access("/etc/systemd/system", F_OK) == 0);
}

int nl_join_service_set_user(const struct nl_join_service *service, const char *user) {
    char text[400];
    if (!has_unit(service)) {
        return 0;
    }
    snprintf(text, sizeof text, "# Written by `nodelink-agent join --user`.\n[Service]\nUser=%s\n",
             user);
    const struct nl_account before = nl_account_switch(NL_ACCOUNT_ROOT);
    (void)nl_fs_mkdirs_for_service(DROP_IN_DIR, 0755);
    int rc = nl_join_files_write(DROP_IN, text, 0644);
    nl_account_switch(before);
    return rc == 0 ? change_unit(service, nl_unit_reread) : rc;
}

// ---- processes -----------------------------------------------------------------

// Sends a signal to the link process, or only looks for it if `number` is 0. Returns its pid or 0.
static pid_t signal_link(const char *state_dir, int number) {
    const struct nl_account before = nl_account_switch(nl_account_of(state_dir));
    pid_t pid = nl_link_dir_holder(state_dir);
    if (pid > 0 && number != 0) {
        kill(pid, number);
    }
    nl_account_switch(before);
    return pid > 0 ? pid : 0;
}

// Returns whether the process is process 1, or the command that tini runs as process 1. Its exit
// would kill every other process in the container.
static bool is_container_command(pid_t pid) {
    char *name = NULL, *children = NULL;
    size_t len = 0;
    bool under_tini =
        pid > 1 && nl_fs_read("/proc/1/comm", NAME_MAX, &name, &len) == NL_OK &&
        (strcmp(name, "tini\n") == 0 || strcmp(name, "docker-init\n") == 0) &&
        nl_fs_read("/proc/1/task/1/children", CHILDREN_BYTES_MAX, &children, &len) == NL_OK &&
        strtol(children, NULL, 10) == pid;
    free(name);
    free(children);
    return pid == 1 || under_tini;
}

int nl_join_service_check_stop(const char *state_dir) {
    if (is_container_command(signal_link(state_dir, 0))) {
        return nl_join_fail(1,
                            "can't stop the agent, because this container would stop with it. Stop "
                            "the container, and repeat the command in a new container with the "
                            "same volumes");
    }
    return 0;
}

static int stop_link(const char *state_dir) {
    int rc = nl_join_service_check_stop(state_dir);
    if (rc != 0) {
        return rc;
    }
    uint64_t until_ms = nl_clock_mono_ms() + EXIT_MS;
    pid_t pid = signal_link(state_dir, SIGTERM);
    while (pid != 0 && signal_link(state_dir, 0) == pid) {
        if (nl_clock_mono_ms() > until_ms) {
            return nl_join_fail(1, "the agent (pid %ld) could not be stopped; stop it manually",
                                (long)pid);
        }
        poll(NULL, 0, PAUSE_MS);
    }
    return 0;
}

// A supervisor without child processes has no task, and only needs time to exit.
static bool is_childless(pid_t pid) {
    char path[64], *children = NULL;
    size_t len = 0;
    snprintf(path, sizeof path, "/proc/%ld/task/%ld/children", (long)pid, (long)pid);
    bool is = nl_fs_read(path, CHILDREN_BYTES_MAX, &children, &len) == NL_OK && len == 0;
    free(children);
    return is;
}

// Tries the supervisor's lock, because the kernel's list of locks can omit one that is held. The
// caller holds the lock of the link process, so nothing starts a supervisor meanwhile.
static bool has_supervisor(const char *state_dir) {
    char path[PATH_MAX];
    snprintf(path, sizeof path, "%s/lock", state_dir);
    int fd = open(path, O_RDONLY | O_CLOEXEC | O_NOCTTY | O_NONBLOCK);
    if (fd < 0) {
        return errno != ENOENT;
    }
    bool held = flock(fd, LOCK_SH | LOCK_NB) != 0;
    close(fd);
    return held;
}

// Returns whether the supervisor has exited.
static bool stop_supervisor(const char *state_dir) {
    uint64_t started_ms = nl_clock_mono_ms();
    pid_t pid = 0;
    for (bool patient = true; has_supervisor(state_dir);) {
        if (!patient) {
            return false;
        }
        if (pid == 0 && nl_supervisor_running(state_dir, &pid) == NL_OK && pid > 0) {
            kill(pid, SIGTERM);
        }
        poll(NULL, 0, PAUSE_MS);
        patient = nl_clock_mono_ms() - started_ms < (is_childless(pid) ? EXIT_MS : TASKS_END_MS);
    }
    return true;
}

pid_t nl_join_service_other_link(const struct nl_join_service *service) {
    pid_t pid = signal_link(service->state_dir, 0);
    return pid != 0 && unit_state(service) != NL_UNIT_RUNS ? pid : 0;
}

int nl_join_service_stop(const struct nl_join_service *service, struct nl_link_dir *ret_lock,
                         bool *ret_busy) {
    char error[600];
    *ret_lock = (struct nl_link_dir){.lock_fd = -1};
    *ret_busy = false;
    int rc = unit_state(service) == NL_UNIT_RUNS ? change_unit(service, nl_unit_pause) : 0;
    rc = rc == 0 ? stop_link(service->state_dir) : rc;
    if (rc != 0 || access(service->state_dir, F_OK) != 0) {
        return rc;
    }
    const struct nl_account before = nl_account_switch(nl_account_of(service->state_dir));
    if (nl_link_dir_open(service->state_dir, ret_lock, error, sizeof error) == NL_OK) {
        *ret_busy = !stop_supervisor(service->state_dir);
    } else {
        rc = nl_join_fail(1, "can't use the state directory: %s", error);
    }
    nl_account_switch(before);
    return rc;
}

static void ask_agent(const struct nl_join_service *service, struct nl_link_probe_answer *ret) {
    const struct nl_account before = nl_account_switch(nl_account_of(service->state_dir));
    nl_link_probe_ask(service->state_dir, ret);
    nl_account_switch(before);
}

// An agent whose attempts have failed may be in a long pause before the next one.
static bool has_failed_to_connect(const struct nl_join_service *service) {
    struct nl_link_probe_answer answer;
    ask_agent(service, &answer);
    return answer.state == NL_LINK_PROBE_FAILING || answer.state == NL_LINK_PROBE_REFUSED;
}

int nl_join_service_start(const struct nl_join_service *service, bool no_start, bool changed,
                          bool *ret_runs) {
    enum nl_unit_state state = no_start ? NL_UNIT_NONE : unit_state(service);
    *ret_runs = state != NL_UNIT_NONE;
    if (state == NL_UNIT_RUNS && !changed && !has_failed_to_connect(service)) {
        return 0;
    }
    if (state != NL_UNIT_NONE) {
        int rc = state == NL_UNIT_RUNS ? change_unit(service, nl_unit_pause) : 0;
        return rc == 0 ? change_unit(service, nl_unit_start) : rc;
    }
    if (signal_link(service->state_dir, changed ? SIGHUP : 0) == 0) {
        printf("Start it%s with: nodelink-agent --config %s\n",
               service->files->separate ? " as its user" : "", service->files->conf);
    } else if (changed) {
        puts("The running agent uses the new files when it next connects.");
    }
    return 0;
}

static int report_failure(const struct nl_join_service *service, uint64_t since_ms,
                          const char *problem, const char *reason) {
    const struct nl_unit unit = unit_of(service);
    char text[800];
    snprintf(text, sizeof text, "%s%s%s", problem, reason[0] != '\0' ? ": " : "", reason);
    const struct nl_account before = nl_account_switch(NL_ACCOUNT_ROOT);
    int rc = nl_unit_report_failure(&unit, since_ms, text, NULL);
    nl_account_switch(before);
    return rc;
}

int nl_join_service_await(const struct nl_join_service *service, uint64_t since_ms,
                          uint64_t until_ms) {
    const struct nl_unit unit = unit_of(service);
    struct nl_link_probe_answer answer;
    unsigned refused = 0;
    for (unsigned n = 1;; n++) {
        ask_agent(service, &answer);
        if (answer.state == NL_LINK_PROBE_CONNECTED) {
            nl_unit_report_running(&unit);
            puts("The agent is connected to the cluster.");
            return 0;
        }
        refused = answer.state == NL_LINK_PROBE_REFUSED ? refused + 1 : 0;
        if (refused >= REFUSED_PAUSES) {
            return report_failure(service, since_ms, "the cluster refuses it", answer.reason);
        }
        if (n % UNIT_PAUSES == 0 && unit_state(service) != NL_UNIT_RUNS) {
            return report_failure(service, since_ms, "it has stopped", "");
        }
        if (n >= CONNECT_PAUSES && nl_clock_mono_ms() >= until_ms) {
            return report_failure(service, since_ms, "it has not connected", answer.reason);
        }
        poll(NULL, 0, CONNECT_PAUSE_MS);
    }
}

int nl_join_service_remove(const struct nl_join_service *service) {
    int rc = unit_state(service) != NL_UNIT_NONE ? change_unit(service, nl_unit_stop) : 0;
    rc = rc == 0 ? stop_link(service->state_dir) : rc;
    if (rc != 0 || !has_unit(service)) {
        return rc;
    }
    const struct nl_account before = nl_account_switch(NL_ACCOUNT_ROOT);
    if (unlink(DROP_IN) == 0) {
        rmdir(DROP_IN_DIR);
        rc = change_unit(service, nl_unit_reread);
    }
    nl_account_switch(before);
    return rc;
}

// ---- the state directory -------------------------------------------------------

static const char *const PRIVATE_FILES[] = {"secrets.key", NL_LINK_SAVED_CONFIG_FILE,
                                            NL_LINK_PROVEN_FILE, NL_LINK_RENEWAL_FILE, NULL};

// Reports each file that cannot be deleted, and still deletes the others.
static int delete_files(const char *dir, const char *const *names) {
    char path[PATH_MAX];
    int rc = 0;
    for (; *names != NULL; names++) {
        snprintf(path, sizeof path, "%s/%s", dir, *names);
        if (unlink(path) != 0 && errno != ENOENT) {
            rc = nl_join_fail(1, "%s: can't be deleted: %s", path, strerror(errno));
        }
    }
    (void)nl_fs_sync_dir(dir);
    return rc;
}

static int delete_below_top(const char *path, const struct stat *st, int type, struct FTW *at) {
    (void)st;
    (void)type;
    return at->level == 0 || remove(path) == 0 || errno == ENOENT ? 0 : -1;
}

void nl_join_service_erase_private(const struct nl_join_service *service, bool may_be_busy) {
    char spool[PATH_MAX];
    snprintf(spool, sizeof spool, "%s/spool", service->state_dir);
    const struct nl_account before = nl_account_switch(nl_account_of(service->state_dir));
    (void)delete_files(service->state_dir, PRIVATE_FILES);
    if (!may_be_busy && nftw(spool, delete_below_top, OPEN_DIRS_MAX, FTW_DEPTH | FTW_PHYS) != 0 &&
        errno != ENOENT) {
        nl_join_fail(0, "note: %s: the output of tasks can't be deleted: %s", spool,
                     strerror(errno));
    }
    nl_account_switch(before);
}

static int make_subdirectory(const char *dir, char out[PATH_MAX]) {
    for (unsigned n = 2; n < SUBDIRS_MAX; n++) {
        snprintf(out, PATH_MAX, "%s/%u", dir, n);
        if (mkdir(out, 0700) == 0) {
            return nl_join_fail(0,
                                "note: tasks of the previous agent still run, and no cluster "
                                "gets their results. The new agent uses %s",
                                out);
        }
        if (errno != EEXIST) {
            break;
        }
    }
    return nl_join_fail(1, "%s: can't be created: %s", out, strerror(errno));
}

int nl_join_service_reset_state(const struct nl_join_service *service, bool busy, char **ret_dir) {
    static const char *const OF_IDENTITY[] = {"newest-task", "epoch", "incarnation",
                                              "servers.cache", NULL};
    // The next supervisor deletes the output of all tasks that its journal does not list.
    static const char *const JOURNAL[] = {"journal", "journal.spare", "journal_id", NULL};
    char dir[PATH_MAX];
    snprintf(dir, sizeof dir, "%s", service->state_dir);
    const struct nl_account before = nl_account_switch(nl_account_of(dir));
    int rc = delete_files(dir, PRIVATE_FILES);
    if (rc == 0) {
        rc = delete_files(dir, OF_IDENTITY);
    }
    if (rc == 0) {
        rc = busy ? make_subdirectory(service->state_dir, dir) : delete_files(dir, JOURNAL);
    }
    nl_account_switch(before);
    *ret_dir = rc == 0 ? strdup(dir) : NULL;
    return rc == 0 && *ret_dir == NULL ? nl_join_fail(1, "no memory") : rc;
}
