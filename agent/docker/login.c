#include "agent/docker/login.h"

#include <fcntl.h>
#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <unistd.h>

#include "agent/docker/json.h"
#include "common/base/clock.h"
#include "common/base/err.h"
#include "common/base/fs.h"
#include "common/base/text.h"

enum {
    CONFIG_BYTES_MAX = 4 << 20,
    ANSWER_BYTES_MAX = 1 << 20,
    NO_PROGRAM = 127,  // the exit code that shells use for "command not found"
    LOOK_MS = 5,
};

// ---- a credential helper ---------------------------------------------------

struct limits {
    uint64_t until_ms;
    int stop_fd;
};

// Returns false on timeout or when a stop is requested.
static bool wait_readable(int fd, const struct limits *limits) {
    uint64_t now = nl_clock_mono_ms();
    struct pollfd fds[] = {{.fd = fd, .events = POLLIN}, {.fd = limits->stop_fd, .events = POLLIN}};
    int left = limits->until_ms > now ? (int)(limits->until_ms - now) : 0;
    return poll(fds, 2, left) > 0 && fds[1].revents == 0;
}

static bool wait_for_exit(pid_t pid, const struct limits *limits, int *ret_status) {
    struct pollfd stop = {.fd = limits->stop_fd, .events = POLLIN};
    while (waitpid(pid, ret_status, WNOHANG) == 0) {
        if (poll(&stop, 1, LOOK_MS) != 0 || nl_clock_mono_ms() >= limits->until_ms) {
            return false;
        }
    }
    return true;
}

// Executes the credential helper. Its standard error is discarded because it could contain
// anything.
static void exec_helper(const char *program, int in, int out) {
    sigset_t none;
    sigemptyset(&none);
    sigprocmask(SIG_SETMASK, &none, NULL);
    signal(SIGPIPE, SIG_DFL);
    prctl(PR_SET_PDEATHSIG, SIGKILL);
    setpgid(0, 0);
    int null = open("/dev/null", O_WRONLY | O_CLOEXEC);
    if (null >= 0 && dup2(in, 0) == 0 && dup2(out, 1) == 1 && dup2(null, 2) == 2) {
        execlp(program, program, "get", (char *)NULL);
    }
    _exit(NO_PROGRAM);
}

// Starts the helper and sends it the registry name. Returns its pid, or -1. *ret_out is its
// standard output.
static pid_t start_helper(const char *program, const char *registry, int *ret_out) {
    int in[2] = {-1, -1}, out[2] = {-1, -1};
    bool ok = pipe2(in, O_CLOEXEC) == 0 && pipe2(out, O_CLOEXEC) == 0;
    pid_t pid = ok ? fork() : -1;
    if (pid == 0) {
        exec_helper(program, in[0], out[1]);
    }
    if (pid > 0 && write(in[1], registry, strlen(registry)) < 0) {
        kill(pid, SIGKILL);  // otherwise the helper would keep waiting for the registry name
    }
    close(in[0]);
    close(in[1]);
    close(out[1]);
    *ret_out = out[0];
    return pid;
}

// Collects the helper's output and wait status. Returns NL_ETIMEOUT if the helper had to be killed.
static int collect_helper_output(pid_t pid, int fd, const struct limits *limits,
                                 struct nl_buf *answer, int *ret_status) {
    uint8_t piece[4096];
    ssize_t n = 1;
    while (n > 0 && wait_readable(fd, limits)) {
        n = read(fd, piece, sizeof piece);
        n = n > 0 && nl_buf_append(answer, piece, (size_t)n) != NL_OK ? -1 : n;
    }
    if (n == 0 && wait_for_exit(pid, limits, ret_status)) {
        return NL_OK;
    }
    kill(-pid, SIGKILL);
    kill(pid, SIGKILL);  // in case the helper has not created its process group yet
    waitpid(pid, ret_status, 0);
    return n < 0 ? NL_OK : NL_ETIMEOUT;
}

static char *get_helper_credentials(const char *name, const char *registry,
                                    const struct limits *limits, char why[DK_WHY_SIZE]) {
    char program[96], *header = NULL;
    struct nl_buf answer;
    int fd = -1, status = 0;
    nl_buf_init(&answer, ANSWER_BYTES_MAX);
    snprintf(program, sizeof program, "docker-credential-%s", name);
    pid_t pid = start_helper(program, registry, &fd);
    int rv = pid > 0 ? collect_helper_output(pid, fd, limits, &answer, &status) : NL_ENOMEM;
    if (rv == NL_ETIMEOUT) {
        snprintf(why, DK_WHY_SIZE, "%s did not answer in time", program);
    } else if (rv != NL_OK || (WIFEXITED(status) && WEXITSTATUS(status) == NO_PROGRAM)) {
        snprintf(why, DK_WHY_SIZE, "%s can't be run: is it in the agent's PATH?", program);
    } else if (status != 0 ||
               dk_json_helper_login(answer.data, answer.len, registry, &header) != NL_OK) {
        nl_text_format(why, DK_WHY_SIZE, "%s returned no credentials for %.96s", program, registry);
    }
    close(fd);
    nl_buf_close(&answer);
    return header;
}

// ---- config.json -----------------------------------------------------------

static void get_docker_config_path(char *out, size_t size) {
    const char *dir = getenv("DOCKER_CONFIG"), *home = getenv("HOME");
    if (dir != NULL && dir[0] != '\0') {
        snprintf(out, size, "%s/config.json", dir);
    } else {
        snprintf(out, size, "%s/.docker/config.json", home != NULL ? home : "");
    }
}

// As in Docker's client, DOCKER_AUTH_CONFIG overrides the file and is ignored if it is invalid.
static char *get_env_credentials(const char *registry) {
    const char *config = getenv("DOCKER_AUTH_CONFIG");
    struct dk_login login = {0};
    if (config != NULL) {
        dk_json_login(config, strlen(config), registry, &login);
    }
    return login.header;
}

char *dk_login(const char *registry, uint64_t wait_ms, int stop_fd, char why[DK_WHY_SIZE]) {
    const struct limits limits = {nl_clock_mono_ms() + wait_ms, stop_fd};
    struct dk_login login = {0};
    char path[4096], *config = NULL;
    size_t len = 0;
    get_docker_config_path(path, sizeof path);
    int rv = nl_fs_read(path, CONFIG_BYTES_MAX, &config, &len);
    why[0] = '\0';
    login.header = get_env_credentials(registry);
    if (login.header != NULL) {
        free(config);
        return login.header;
    }
    if (rv == NL_OK) {
        rv = dk_json_login(config, len, registry, &login);
    }
    free(config);
    if (rv == NL_OK && login.helper[0] != '\0') {
        return get_helper_credentials(login.helper, registry, &limits, why);
    }
    if (rv == NL_ENOTFOUND) {
        nl_text_format(why, DK_WHY_SIZE, "%.80s has no login for %.80s; run docker login", path,
                       registry);
    } else if (rv != NL_OK) {
        nl_text_format(why, DK_WHY_SIZE, "%.100s can't be used: %s", path, nl_strerror(rv));
    }
    return login.header;
}
