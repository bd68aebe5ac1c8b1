// nodelink-docker: carries out one Docker operation for the agent's supervisor, which is its
// parent. Standard input is a file with a DockerJob, in which a DockerReport is left; standard
// output and error are the task's. Of a command that reads standard input is the task's, too, and
// the file is descriptor 4. Descriptor 3, if open, receives a byte when the container has started.
// SIGTERM and SIGHUP cancel. Not for people to call.
#include <fcntl.h>
#include <nodelink/version.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/signalfd.h>
#include <sys/stat.h>
#include <unistd.h>

#include "agent/docker/driver.h"
#include "agent/docker/op.h"
#include "common/base/err.h"
#include "common/config/config.h"

enum { START_FD = 3, JOB_FD = 4, JOB_BYTES_MAX = 4 << 20, EXIT_USAGE = 2 };

static Nodelink__V1__DockerJob *read_job(int fd) {
    struct stat st;
    if (fstat(fd, &st) != 0 || st.st_size <= 0 || st.st_size > JOB_BYTES_MAX) {
        return NULL;
    }
    size_t len = (size_t)st.st_size;
    uint8_t *data = malloc(len);
    bool whole = data != NULL && pread(fd, data, len, 0) == (ssize_t)len;
    Nodelink__V1__DockerJob *job = whole ? nodelink__v1__docker_job__unpack(NULL, len, data) : NULL;
    free(data);
    return job;
}

static int write_report(int fd, const Nodelink__V1__DockerReport *report) {
    size_t len = nodelink__v1__docker_report__get_packed_size(report);
    uint8_t *data = malloc(len + 1);
    int rv = data == NULL ? NL_ENOMEM : NL_OK;
    if (rv == NL_OK) {
        nodelink__v1__docker_report__pack(report, data);
        bool ok = ftruncate(fd, 0) == 0 && pwrite(fd, data, len, 0) == (ssize_t)len;
        rv = ok ? NL_OK : NL_EIO;
    }
    free(data);
    return rv;
}

// Nobody takes the output of a task whose supervisor died; the next one starts a new process. What
// cleans up goes on, and a command that reads is ended first: nobody can type to it any more.
static bool dies_with_parent(const Nodelink__V1__DockerJob *job) {
    if (job->n_leftovers > 0) {
        return true;
    }
    int sig = job->input ? SIGTERM : SIGKILL;
    return prctl(PR_SET_PDEATHSIG, sig, 0, 0, 0) == 0 && getppid() == job->parent;
}

static int open_signals(void) {
    sigset_t set;
    sigemptyset(&set);
    sigaddset(&set, SIGTERM);
    sigaddset(&set, SIGINT);
    sigaddset(&set, SIGHUP);
    sigaddset(&set, SIGWINCH);
    signal(SIGPIPE, SIG_IGN);
    sigprocmask(SIG_BLOCK, &set, NULL);
    return signalfd(-1, &set, SFD_NONBLOCK | SFD_CLOEXEC);
}

// For who finds the program and wonders: the agent gives no arguments.
static int answer(const char *argument) {
    if (strcmp(argument, "--version") == 0 || strcmp(argument, "-V") == 0) {
        puts("nodelink-docker " NL_VERSION);
        return EXIT_SUCCESS;
    }
    bool asked = nl_config_asks_for_help(argument);
    fputs(
        "usage: nodelink-docker --version | -V | --help | -h\n\n"
        "Perform one Docker operation. Only nodelink-agent starts this program.\n",
        asked ? stdout : stderr);
    return asked ? EXIT_SUCCESS : EXIT_USAGE;
}

int main(int argc, char **argv) {
    if (argc > 1) {
        return answer(argv[1]);
    }
    int job_fd = fcntl(JOB_FD, F_GETFD) >= 0 ? JOB_FD : STDIN_FILENO;
    int start_fd = fcntl(START_FD, F_SETFD, FD_CLOEXEC) == 0 ? START_FD : -1;
    int signal_fd = open_signals();
    Nodelink__V1__DockerJob *job = read_job(job_fd);
    struct dk_op *op = NULL;
    if (signal_fd < 0 || job == NULL || !dies_with_parent(job) || dk_op_new(job, &op) != NL_OK) {
        fputs("nodelink-docker is started by nodelink-agent for one Docker operation\n", stderr);
        return EXIT_USAGE;
    }
    int rv = dk_drive(job, op, signal_fd, start_fd);
    if (rv == NL_OK) {
        rv = write_report(job_fd, dk_op_report(op));
    }
    int status = rv != NL_OK ? EXIT_FAILURE : EXIT_SUCCESS;
    if (rv == NL_OK && job->n_leftovers > 0) {
        status = dk_op_report(op)->exit_code;
    }
    dk_op_free(op);
    nodelink__v1__docker_job__free_unpacked(job, NULL);
    return status;
}
