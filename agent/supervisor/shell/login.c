#include "agent/supervisor/shell/login.h"

#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

#include "common/base/clock.h"

enum {
    GROUP_FD = 4,
    CONFIRM_FD = 7,  // in SUP_LOGIN_CONFIRM_START
    // The descriptors that su passes on to `login-shell`.
    CHANNEL_FD = 10,
    ENV_FD,
    PROGRAM_FD,
    START_FD,  // a pipe with one line, which the shell reads when it starts the command
    STDIO_FD,  // and the two after it
    PASSED_END = STDIO_FD + 3,

    EXIT_NOT_STARTED = 126,
    EXIT_NOT_FOUND = 127,
    CLOSE_SESSION_MS = 5000,
    // After a SIGTERM, su closes the session at once and then sleeps for two seconds.
    CLOSE_CANCELLED_MS = 200,
};
#define PROGRAM_PATH "/proc/self/fd/12"
static_assert(PROGRAM_FD == 12, "PROGRAM_PATH names this descriptor");

const char *sup_login_find_su(void) {
    // su comes first, because Debian's PAM rules for runuser do not read /etc/environment.
    static const char *const PATHS[] = {"/usr/bin/su", "/bin/su", "/run/wrappers/bin/su",
                                        "/usr/sbin/runuser", "/sbin/runuser"};
    for (size_t i = 0; i < sizeof PATHS / sizeof *PATHS; i++) {
        if (access(PATHS[i], X_OK) == 0) {
            return PATHS[i];
        }
    }
    return NULL;
}

static void reset_signals(void) {
    sigset_t none;
    for (int sig = 1; sig < NSIG; sig++) {
        signal(sig, SIG_DFL);
    }
    sigemptyset(&none);
    sigprocmask(SIG_SETMASK, &none, NULL);
}

static bool write_all(int fd, const char *data, size_t len) {
    while (len > 0) {
        ssize_t n = write(fd, data, len);
        if (n <= 0) {
            return false;
        }
        data += n;
        len -= (size_t)n;
    }
    return true;
}

static bool confirms_start(char *const *argv) {
    while (argv[1] != NULL) {
        argv++;
    }
    return strncmp(*argv, SUP_LOGIN_CONFIRM_START, strlen(SUP_LOGIN_CONFIRM_START)) == 0;
}

// ---- inside the session, as the user -----------------------------------------

// Adds the variables that su has removed. The host's own locale has priority.
static bool restore_environment(void) {
    struct stat st;
    if (fstat(ENV_FD, &st) != 0) {
        return false;
    }
    size_t len = (size_t)st.st_size;
    char *text = mmap(NULL, len, PROT_READ | PROT_WRITE, MAP_PRIVATE, ENV_FD, 0);
    if (text == MAP_FAILED) {
        return false;
    }
    for (char *entry = text; entry < text + len; entry += strlen(entry) + 1) {
        bool keep = strncmp(entry, "LANG=", strlen("LANG=")) == 0 && getenv("LANG") != NULL;
        if (!keep && putenv(entry) != 0) {
            return false;
        }
    }
    return true;
}

// Waits until the main process has adopted this one, and then runs the program.
[[noreturn]] static void run_command(char **argv) {
    pid_t group;
    if (read(CHANNEL_FD, &group, sizeof group) != sizeof group) {
        _exit(EXIT_NOT_STARTED);
    }
    setpgid(0, group);  // for the terminal's signals; fails only if su has made a new session
    for (int fd = 0; fd < 3; fd++) {
        dup2(STDIO_FD + fd, fd);
    }
    bool confirms = confirms_start(argv) && dup2(START_FD, CONFIRM_FD) == CONFIRM_FD;
    for (int fd = 3; fd < PASSED_END; fd++) {
        if (fd != CONFIRM_FD || !confirms) {
            close(fd);
        }
    }
    execv(argv[0], argv + 1);
    fprintf(stderr, "nodelink: cannot start the login shell %s: %s\n", argv[0], strerror(errno));
    _exit(EXIT_NOT_FOUND);
}

// Forks twice, so that the command becomes a child of the main process. Returns its pid, or -1.
static pid_t start_orphan(char **argv) {
    int fds[2];
    pid_t command = -1;
    if (pipe2(fds, O_CLOEXEC) != 0) {
        return -1;
    }
    pid_t between = fork();
    if (between == 0) {
        command = fork();
        if (command == 0) {
            run_command(argv);
        }
        if (command < 0) {
            perror("cannot create a process");
        }
        _exit(write_all(fds[1], (const char *)&command, sizeof command) ? 0 : 1);
    }
    int status = 1;
    if (between < 0) {
        perror("cannot create a process");
    } else if (waitpid(between, &status, 0) != between || status != 0 ||
               read(fds[0], &command, sizeof command) != sizeof command) {
        command = -1;
    }
    close(fds[0]);
    close(fds[1]);
    return command;
}

int nl_login_shell_main(int argc, char **argv) {
    reset_signals();
    if (argc < 4 || !restore_environment() || setenv("SHELL", argv[1], 1) != 0) {
        fputs("nodelink-agent login-shell is an internal command of the agent\n", stderr);
        return EXIT_NOT_STARTED;
    }
    pid_t command = start_orphan(argv + 2);
    if (command < 0 || !write_all(CHANNEL_FD, (const char *)&command, sizeof command)) {
        return EXIT_NOT_STARTED;
    }
    struct pollfd closed = {.fd = CHANNEL_FD, .events = POLLRDHUP};
    while (poll(&closed, 1, -1) < 0 && errno == EINTR) {
    }
    return 0;
}

// ---- the main process, as root -----------------------------------------------

struct session {
    const char *su_path, *user;
    int group_fd;        // -1: the task has no resource limits
    int channel;         // a socket to `login-shell` and to the command
    int messages;        // a file with the output of su
    int start;           // the same pipe as START_FD
    pid_t su, command;   // 0: not running
    int command_status;  // after it has ended
    bool cancelled;      // a SIGTERM has arrived
};

// Moves `fd` to the number `to`, where it stays open after an exec.
static bool move_fd(int fd, int to) {
    return fd >= 0 && dup2(fd, to) == to && close(fd) == 0;
}

static bool open_start_pipe(struct session *s) {
    int fds[2];
    if (pipe2(fds, O_CLOEXEC) != 0) {
        return false;
    }
    s->start = fds[0];
    return write_all(fds[1], "\n", 1) && close(fds[1]) == 0 && dup2(s->start, START_FD) >= 0;
}

static bool open_passed_fds(struct session *s) {
    int pair[2];
    if (socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0, pair) != 0) {
        return false;
    }
    s->channel = pair[0];
    s->messages = memfd_create("su", MFD_CLOEXEC);
    // The user may have no access to the agent's directory, so su gets the program as a descriptor.
    bool ok = s->messages >= 0 && open_start_pipe(s) && move_fd(pair[1], CHANNEL_FD) &&
              move_fd(memfd_create("environment", MFD_CLOEXEC), ENV_FD) &&
              move_fd(open("/proc/self/exe", O_PATH | O_CLOEXEC), PROGRAM_FD);
    for (int fd = 0; ok && fd < 3; fd++) {
        ok = dup2(fd, STDIO_FD + fd) >= 0;
    }
    for (char **entry = environ; ok && *entry != NULL; entry++) {
        ok = write_all(ENV_FD, *entry, strlen(*entry) + 1);
    }
    return ok;
}

// `words` are SHELL PROGRAM ARGV0 [ARGUMENT...].
[[noreturn]] static void run_su(const struct session *s, char **words, size_t n_words) {
    const char *const first[] = {s->su_path, "-l",    "-s",         PROGRAM_PATH,
                                 "--",       s->user, "login-shell"};
    const size_t n_first = sizeof first / sizeof *first;
    char **argv = calloc(n_first + n_words + 1, sizeof *argv);
    setpgid(0, 0);  // Ctrl-C is for the command only
    reset_signals();
    if (argv != NULL && move_fd(open("/dev/null", O_RDONLY), STDIN_FILENO) &&
        dup2(s->messages, STDOUT_FILENO) >= 0 && dup2(s->messages, STDERR_FILENO) >= 0) {
        memcpy(argv, first, sizeof first);
        memcpy(argv + n_first, words, n_words * sizeof *argv);
        execv(s->su_path, argv);
    }
    perror(s->su_path);
    _exit(EXIT_NOT_STARTED);
}

static bool start_su(struct session *s, char **words, size_t n_words) {
    if (prctl(PR_SET_CHILD_SUBREAPER, 1) != 0 || !open_passed_fds(s)) {
        return false;
    }
    s->su = fork();
    if (s->su == 0) {
        run_su(s, words, n_words);
    }
    for (int fd = CHANNEL_FD; fd < PASSED_END; fd++) {
        close(fd);
    }
    return s->su > 0;
}

// Reads the pid of the command. The user's process sends it, so it must be one of our children.
static bool adopt_command(struct session *s) {
    pid_t pid = 0;
    siginfo_t info;
    if (recv(s->channel, &pid, sizeof pid, MSG_WAITALL) != sizeof pid || pid <= 0 || pid == s->su ||
        waitid(P_PID, (id_t)pid, &info, WEXITED | WNOHANG | WNOWAIT) != 0) {
        return false;
    }
    s->command = pid;
    return true;
}

// Only now can the command enter the task's cgroup, because pam_systemd moves su to another one.
static bool release_command(const struct session *s) {
    pid_t group = getpid();
    return (s->group_fd < 0 || dprintf(s->group_fd, "%d", (int)s->command) > 0) &&
           send(s->channel, &group, sizeof group, MSG_NOSIGNAL) == sizeof group;
}

static bool is_cancel_pending(void) {
    sigset_t pending;
    return sigpending(&pending) == 0 && sigismember(&pending, SIGTERM) == 1;
}

static void reap(struct session *s) {
    int status;
    for (pid_t pid; (pid = waitpid(-1, &status, WNOHANG)) > 0;) {
        if (pid == s->command) {
            s->command = 0;
            s->command_status = status;
        } else if (pid == s->su) {
            s->su = 0;
        }
    }
}

// The command is in our process group, so it gets the signals of the supervisor and the terminal
// directly. The exception is a hangup, which the kernel reports only to the session leader.
static void wait_for_command(struct session *s, const sigset_t *all) {
    for (reap(s); s->command != 0; reap(s)) {
        siginfo_t info;
        int sig = sigwaitinfo(all, &info);
        s->cancelled |= sig == SIGTERM;
        if (sig == SIGHUP && info.si_code == SI_KERNEL) {
            kill(s->command, SIGHUP);
            kill(s->command, SIGCONT);
        }
    }
}

// Ends `login-shell`, after which su closes the PAM session.
static void close_session(struct session *s) {
    sigset_t child;
    sigemptyset(&child);
    sigaddset(&child, SIGCHLD);
    close(s->channel);
    uint64_t limit_ms = s->cancelled || is_cancel_pending() ? CLOSE_CANCELLED_MS : CLOSE_SESSION_MS;
    uint64_t end_ms = nl_clock_mono_ms() + limit_ms;
    for (reap(s); s->su != 0 && nl_clock_mono_ms() < end_ms; reap(s)) {
        sigtimedwait(&child, NULL, &(struct timespec){.tv_nsec = 50000000});
    }
    if (s->su != 0) {
        kill(-s->su, SIGKILL);
        waitpid(s->su, NULL, 0);
    }
}

static int report_refusal(const struct session *s) {
    char text[1024];
    ssize_t len = pread(s->messages, text, sizeof text, 0);
    fprintf(stderr,
            "nodelink: %s could not open a login session for user '%s'; check the account with "
            "'su - %s', or leave out --login\n%.*s",
            s->su_path, s->user, s->user, len > 0 ? (int)len : 0, text);
    return EXIT_NOT_STARTED;
}

static bool profile_ended_shell(const struct session *s, char *const *argv) {
    int unread = 0;
    return confirms_start(argv) && ioctl(s->start, FIONREAD, &unread) == 0 && unread > 0;
}

static int end_by_signal(int sig) {
    prctl(PR_SET_DUMPABLE, 0);  // the command has already written any core file
    sigset_t one;
    sigemptyset(&one);
    sigaddset(&one, sig);
    raise(sig);
    sigprocmask(SIG_UNBLOCK, &one, NULL);
    return 128 + sig;
}

int nl_login_main(int argc, char **argv) {
    if (argc < 6) {
        fputs("nodelink-agent login is an internal command of the agent; see nodelink login\n",
              stderr);
        return EXIT_NOT_STARTED;
    }
    struct session s = {.su_path = argv[1], .user = argv[2]};
    s.group_fd = fcntl(GROUP_FD, F_SETFD, FD_CLOEXEC) == 0 ? GROUP_FD : -1;
    sigset_t all;
    sigfillset(&all);
    sigprocmask(SIG_SETMASK, &all, NULL);
    if (!start_su(&s, argv + 3, (size_t)argc - 3)) {
        perror("nodelink: cannot start a login session");
        return EXIT_NOT_STARTED;
    }
    bool adopted = adopt_command(&s), cancelled = is_cancel_pending();
    bool released = adopted && !cancelled && release_command(&s);
    if (released) {
        wait_for_command(&s, &all);
    } else if (adopted && !cancelled) {
        perror("nodelink: cannot apply the resource limits in the login session");
    }
    close_session(&s);
    if (cancelled) {
        return end_by_signal(SIGTERM);
    }
    if (!released) {
        return adopted ? EXIT_NOT_STARTED : report_refusal(&s);
    }
    if (!WIFSIGNALED(s.command_status) && profile_ended_shell(&s, argv)) {
        fprintf(stderr,
                "nodelink: the command did not start, because the profile of user '%s' ended or "
                "replaced the shell; use 'exec' and 'exit' there only in interactive shells, or "
                "leave out --login\n",
                s.user);
        return EXIT_NOT_STARTED;
    }
    return WIFSIGNALED(s.command_status) ? end_by_signal(WTERMSIG(s.command_status))
                                         : WEXITSTATUS(s.command_status);
}
