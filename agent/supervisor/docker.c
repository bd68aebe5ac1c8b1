#include "agent/supervisor/docker.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

#include "agent/supervisor/driver.h"
#include "agent/supervisor/spool.h"
#include "common/base/err.h"
#include "common/docker/validate.h"

enum {
    PATH_SIZE = 4096,
    REPORT_BYTES_MAX = 64 * 1024,
    BATCH_MAX = 256,
    RETRY_MS = 5000,
    LAST_BYTES = 20 * 1024,  // the engine logs a line at its end, or when it has 16 KiB
};

// ---- the process -----------------------------------------------------------

// It stands beside the agent's own program.
static int helper_path(char out[PATH_SIZE]) {
    static const char name[] = "nodelink-docker";
    ssize_t n = readlink("/proc/self/exe", out, PATH_SIZE - sizeof name);
    if (n <= 0) {
        return NL_ENOTFOUND;
    }
    out[n] = '\0';
    char *slash = strrchr(out, '/');
    if (slash == NULL) {
        return NL_ENOTFOUND;
    }
    memcpy(slash + 1, name, sizeof name);
    return NL_OK;
}

static int pack_operation(struct sup_spec *spec, const Nodelink__V1__DockerOperation *operation) {
    spec->docker_len = nodelink__v1__docker_operation__get_packed_size(operation);
    spec->docker = malloc(spec->docker_len + 1);
    if (spec->docker == NULL) {
        return NL_ENOMEM;
    }
    nodelink__v1__docker_operation__pack(operation, spec->docker);
    return NL_OK;
}

uint8_t sup_docker_flags(const Nodelink__V1__SupRun *run) {
    if (run->docker == NULL) {
        return 0;
    }
    if (run->docker->operation_case != NODELINK__V1__DOCKER_OPERATION__OPERATION_RUN) {
        return SUP_DOCKER;
    }
    return SUP_DOCKER | SUP_DOCKER_RUN | (run->docker->run->auto_remove ? SUP_DOCKER_REMOVE : 0);
}

// What the agent was started with is for credential helpers, which find by it what is theirs: no
// task's to have. Its settings are nobody's. The list is owned, its entries are not; NULL: no
// memory.
static char **own_env(size_t *ret_n) {
    static const char settings[] = "NODELINK_", otlp[] = "OTEL_EXPORTER_OTLP_";
    size_t n = 0;
    while (environ[n] != NULL) {
        n++;
    }
    char **list = calloc(n + 1, sizeof *list);
    *ret_n = 0;
    for (size_t i = 0; list != NULL && i < n; i++) {
        bool named = strchr(environ[i], '=') != NULL && environ[i][0] != '=';
        if (named && strncmp(environ[i], settings, sizeof settings - 1) != 0 &&
            strncmp(environ[i], otlp, sizeof otlp - 1) != 0) {
            list[(*ret_n)++] = environ[i];
        }
    }
    return list;
}

// A login shell would be another program.
static void take_input(const Nodelink__V1__ShellOptions *wanted, Nodelink__V1__Terminal *terminal,
                       Nodelink__V1__ShellOptions *ret) {
    ret->input = wanted->input;
    if (wanted->terminal != NULL) {
        terminal->columns = wanted->terminal->columns;
        terminal->rows = wanted->terminal->rows;
        terminal->term = wanted->terminal->term;
        ret->terminal = terminal;
        ret->record = wanted->record;
    }
}

int sup_docker_spec_new(const Nodelink__V1__SupRun *run, const struct sup_spec_context *context,
                        char reason[256], struct sup_spec **ret) {
    char path[PATH_SIZE];
    char *argv[] = {path};
    const char *problem = run->docker != NULL ? nl_docker_problem(run->docker) : NULL;
    if (problem != NULL || helper_path(path) != NL_OK) {
        snprintf(reason, 256, "%s", problem != NULL ? problem : "can't find nodelink-docker");
        return NL_EINVAL;
    }
    Nodelink__V1__SupRun helper = NODELINK__V1__SUP_RUN__INIT;
    Nodelink__V1__ShellExecute shell = NODELINK__V1__SHELL_EXECUTE__INIT;
    Nodelink__V1__ShellOptions options = NODELINK__V1__SHELL_OPTIONS__INIT;
    Nodelink__V1__Terminal terminal = NODELINK__V1__TERMINAL__INIT;
    struct sup_spec *spec = NULL;
    options.argv = argv;
    options.n_argv = 1;
    if (run->options != NULL) {
        take_input(run->options, &terminal, &options);
    }
    shell.env = own_env(&shell.n_env);
    if (shell.env == NULL) {
        snprintf(reason, 256, "out of memory");
        return NL_ENOMEM;
    }
    helper.shell = &shell;
    helper.task_id = run->task_id;
    helper.attempt = run->attempt;
    helper.options = &options;
    int rv = sup_spec_new(&helper, context, reason, &spec);
    free(shell.env);
    if (rv == NL_OK && run->docker != NULL) {
        // `docker run -d` returns as soon as its task is running.
        spec->confirms_start =
            run->docker->detached && (sup_docker_flags(run) & SUP_DOCKER_RUN) != 0;
        rv = pack_operation(spec, run->docker);
    }
    if (rv != NL_OK) {
        sup_spec_free(spec);
        return rv;
    }
    *ret = spec;
    return NL_OK;
}

// ---- what it is to do ------------------------------------------------------

// A file in memory with the message; a descriptor, or negative NL_E*.
static int file_of(const ProtobufCMessage *message) {
    size_t len = protobuf_c_message_get_packed_size(message);
    uint8_t *data = malloc(len + 1);
    int fd = data != NULL ? memfd_create("nodelink-docker", MFD_CLOEXEC) : -1;
    int rv = data == NULL ? NL_ENOMEM : fd < 0 ? nl_err_from_errno(errno) : fd;
    if (fd >= 0) {
        protobuf_c_message_pack(message, data);
        if (write(fd, data, len) != (ssize_t)len) {
            close(fd);
            rv = NL_EIO;
        }
    }
    free(data);
    return rv;
}

static void init_job(const struct sup_driver *d, Nodelink__V1__DockerJob *job) {
    nodelink__v1__docker_job__init(job);
    job->journal_id = (char *)(uintptr_t)d->journal_id;
    job->socket = (char *)(uintptr_t)d->options->docker_socket;
    job->engine_wait_ms = d->options->docker_wait_ms;
    job->parent = getpid();
}

// So that the process can find its place in the container's log. Owned; empty if it can't be read.
static ProtobufCBinaryData last_of(const struct sup_driver *d, const struct sup_task *t,
                                   unsigned stream) {
    const struct sup_stream *out = &t->out[stream];
    size_t len = out->end - out->base < LAST_BYTES ? (size_t)(out->end - out->base) : LAST_BYTES;
    ProtobufCBinaryData last = {.data = len > 0 ? malloc(len) : NULL};
    int fd = last.data != NULL ? sup_spool_open_stream(d->spool_fd, t->key, stream) : -1;
    if (fd >= 0 && pread(fd, last.data, len, (off_t)(out->end - len)) == (ssize_t)len) {
        last.len = len;
    }
    if (fd >= 0) {
        close(fd);
    }
    return last;
}

static int make_input(struct sup_driver *d, const struct sup_task *t, const struct sup_spec *spec) {
    Nodelink__V1__DockerJob job;
    init_job(d, &job);
    if (spec->docker != NULL) {
        job.operation =
            nodelink__v1__docker_operation__unpack(NULL, spec->docker_len, spec->docker);
        if (job.operation == NULL) {
            return NL_ENOMEM;
        }
    }
    job.task_id = (char *)(uintptr_t)t->id;
    job.attempt = t->attempt;
    job.input = spec->input;
    job.terminal = spec->terminal != NULL;
    job.grace_ms = t->grace_ms;
    job.stdout_offset = t->out[0].end;
    job.stderr_offset = t->out[1].end;
    job.output_ms = sup_spool_written_ms(d->spool_fd, t->key);
    job.stdout_last = last_of(d, t, 0);
    job.stderr_last = last_of(d, t, 1);
    int rv = file_of(&job.base);
    free(job.stdout_last.data);
    free(job.stderr_last.data);
    if (job.operation != NULL) {
        nodelink__v1__docker_operation__free_unpacked(job.operation, NULL);
    }
    return rv;
}

int sup_docker_prepare(struct sup_driver *d, struct sup_task *t, char reason[256]) {
    struct sup_io *io = t->io;
    struct sup_spec_context context = {.agent_id = d->options->agent_id,
                                       .journal_id = d->journal_id};
    snprintf(reason, 256, "out of memory");
    if (t->docker_again) {
        Nodelink__V1__SupRun again = NODELINK__V1__SUP_RUN__INIT;
        again.task_id = t->id;
        again.attempt = t->attempt;
        sup_spec_free(io->spec);
        io->spec = NULL;
        int rv = sup_docker_spec_new(&again, &context, reason, &io->spec);
        if (rv != NL_OK) {
            return rv;
        }
    }
    int fd = make_input(d, t, io->spec);
    if (fd < 0) {
        snprintf(reason, 256, "can't pass the operation to nodelink-docker: %s", nl_strerror(fd));
        return fd;
    }
    if (io->docker_fd >= 0) {
        close(io->docker_fd);
    }
    io->docker_fd = io->spec->in_fd = fd;
    return NL_OK;
}

// ---- how it ended ----------------------------------------------------------

static Nodelink__V1__DockerReport *read_report(int fd) {
    struct stat st;
    if (fd < 0 || fstat(fd, &st) != 0 || st.st_size > REPORT_BYTES_MAX) {
        return NULL;
    }
    size_t len = (size_t)st.st_size;
    uint8_t *data = malloc(len + 1);
    bool whole = data != NULL && pread(fd, data, len, 0) == (ssize_t)len;
    Nodelink__V1__DockerReport *report =
        whole ? nodelink__v1__docker_report__unpack(NULL, len, data) : NULL;
    free(data);
    return report;
}

static void take_response(const Nodelink__V1__DockerOperationResponse *response,
                          struct sup_docker_outcome *ret) {
    size_t len =
        response == NULL ? 0 : nodelink__v1__docker_operation_response__get_packed_size(response);
    if (len > 0 && len <= sizeof ret->response) {
        nodelink__v1__docker_operation_response__pack(response, ret->response);
        ret->response_len = (uint16_t)len;
    }
}

bool sup_docker_outcome(struct sup_io *io, int wait_status, struct sup_docker_outcome *ret) {
    bool said = WIFEXITED(wait_status) && WEXITSTATUS(wait_status) == 0;
    Nodelink__V1__DockerReport *report = said ? read_report(io->docker_fd) : NULL;
    if (io->docker_fd >= 0) {
        close(io->docker_fd);
        io->docker_fd = -1;
    }
    bool ok = report != NULL && (report->kind == NODELINK__V1__TASK_RESULT__KIND__EXITED ||
                                 report->kind == NODELINK__V1__TASK_RESULT__KIND__NOT_STARTED ||
                                 report->kind == NODELINK__V1__TASK_RESULT__KIND__LOST);
    memset(ret, 0, sizeof *ret);
    if (ok) {
        ret->kind = (enum sup_kind)report->kind;
        ret->exit_code = report->exit_code;
        snprintf(ret->reason, sizeof ret->reason, "%s", report->reason);
        take_response(report->response, ret);
    }
    if (report != NULL) {
        nodelink__v1__docker_report__free_unpacked(report, NULL);
    }
    return ok;
}

// ---- leftovers -------------------------------------------------------------

void sup_docker_clean(struct sup_driver *d, const struct sup_task *t, bool remove) {
    struct sup_docker_cleaner *c = &d->cleaner;
    if (c->count == c->cap) {
        size_t cap = c->cap == 0 ? 16 : c->cap * 2;
        struct sup_leftover *list =
            cap <= SUP_DOCKER_LEFTOVERS_MAX ? realloc(c->list, cap * sizeof *list) : NULL;
        if (list == NULL) {
            nl_log(NL_LOG_ERROR, "supervisor", "too many containers wait to be cleaned up", "task",
                   t->id, NULL);
            return;
        }
        c->list = list;
        c->cap = cap;
    }
    struct sup_leftover *l = &c->list[c->count++];
    memcpy(l->id, t->id, sizeof l->id);
    l->attempt = t->attempt;
    l->remove = remove;
    l->ended_wall_ms = t->result.finished_wall_ms;
}

static int clean_input(struct sup_driver *d, size_t n) {
    Nodelink__V1__DockerJob job;
    Nodelink__V1__DockerLeftover items[BATCH_MAX], *pointers[BATCH_MAX];
    init_job(d, &job);
    for (size_t i = 0; i < n; i++) {
        const struct sup_leftover *l = &d->cleaner.list[i];
        nodelink__v1__docker_leftover__init(&items[i]);
        items[i].task_id = (char *)(uintptr_t)l->id;
        items[i].attempt = l->attempt;
        items[i].remove = l->remove;
        items[i].ended_ms = l->ended_wall_ms;
        pointers[i] = &items[i];
    }
    job.leftovers = pointers;
    job.n_leftovers = n;
    return file_of(&job.base);
}

// Of no task: nothing that is done to one's processes reaches it.
static int start_cleaner(struct sup_driver *d, size_t n) {
    struct sup_spec_context context = {.agent_id = d->options->agent_id,
                                       .journal_id = d->journal_id};
    Nodelink__V1__SupRun run = NODELINK__V1__SUP_RUN__INIT;
    struct sup_spawned s;
    char reason[256];
    run.task_id = (char *)(uintptr_t) "-docker";
    struct sup_spec *spec = NULL;
    int rv = sup_docker_spec_new(&run, &context, reason, &spec);
    if (rv != NL_OK) {
        return rv;
    }
    spec->in_fd = clean_input(d, n);
    rv = spec->in_fd < 0 ? spec->in_fd : sup_spawn(spec, &d->spawn_base, reason, &s);
    if (rv != NL_OK) {
        if (spec->in_fd >= 0) {
            close(spec->in_fd);
        }
        sup_spec_free(spec);
        return rv;
    }
    close(s.status_fd);
    close(s.out_fds[0]);
    close(s.out_fds[1]);
    d->cleaner.spec = spec;
    d->cleaner.fd = spec->in_fd;
    d->cleaner.pid = s.pid;
    d->cleaner.under_way = n;
    return NL_OK;
}

int sup_docker_clean_go_on(struct sup_driver *d) {
    struct sup_docker_cleaner *c = &d->cleaner;
    if (c->count == 0 || c->pid != 0) {
        return -1;
    }
    if (c->retry_at_ms > d->now_ms) {
        return (int)(c->retry_at_ms - d->now_ms);
    }
    c->retry_at_ms = 0;
    if (start_cleaner(d, c->count < BATCH_MAX ? c->count : BATCH_MAX) != NL_OK) {
        c->retry_at_ms = d->now_ms + RETRY_MS;
        return RETRY_MS;
    }
    return -1;
}

static void log_failed(const struct sup_docker_cleaner *c) {
    Nodelink__V1__DockerReport *report = read_report(c->fd);
    nl_log(NL_LOG_WARN, "supervisor", "containers could not be cleaned up; will retry", "tasks",
           nl_log_u64(c->under_way).s, "reason",
           report != NULL && report->reason[0] != '\0' ? report->reason : "its process died", NULL);
    if (report != NULL) {
        nodelink__v1__docker_report__free_unpacked(report, NULL);
    }
}

// The first `n` go behind the others, so that these have their turn.
static void rotate(struct sup_docker_cleaner *c, size_t n) {
    struct sup_leftover first[BATCH_MAX];
    memcpy(first, c->list, n * sizeof *first);
    memmove(c->list, c->list + n, (c->count - n) * sizeof *first);
    memcpy(c->list + c->count - n, first, n * sizeof *first);
}

bool sup_docker_cleaner_ended(struct sup_driver *d, pid_t pid, int wait_status) {
    struct sup_docker_cleaner *c = &d->cleaner;
    if (c->pid == 0 || c->pid != pid) {
        return false;
    }
    if (WIFEXITED(wait_status) && WEXITSTATUS(wait_status) == 0) {
        c->count -= c->under_way;
        memmove(c->list, c->list + c->under_way, c->count * sizeof *c->list);
    } else {
        log_failed(c);
        rotate(c, c->under_way);
        c->retry_at_ms = d->now_ms + RETRY_MS;
    }
    close(c->fd);
    sup_spec_free(c->spec);
    c->spec = NULL;
    c->pid = 0;
    c->under_way = 0;
    return true;
}

void sup_docker_cleaner_close(struct sup_docker_cleaner *c) {
    static struct sup_spec *volatile left;  // its process may read it yet
    free(c->list);
    if (c->pid != 0) {
        close(c->fd);
        left = c->spec;
        (void)left;
    } else {
        sup_spec_free(c->spec);
    }
}
