#include <errno.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/socket.h>
#include <unistd.h>

#include "agent/supervisor/client.h"
#include "agent/supervisor/drain.h"
#include "agent/supervisor/driver.h"
#include "common/base/err.h"

enum { OWN_FILES = 16, CLOSE_WAIT_MS = 5000 };

struct sup_drainer {
    struct sup_watch socket;  // fd is -1 if no drain process runs or it was released
    struct sup_watch exec;    // pipe that reports exec errors; open until exec succeeds
    struct sup_spec *spec;    // lives as long as `exec`
    pid_t pid;                // the most recently started process
    uint32_t handed;          // pipes sent to that process
    int *waiting;             // pipes that wait for room in the socket; unordered
    size_t count, cap;
    struct nl_log_limit log;
};

static void log_drain_failure(struct sup_driver *d, const char *why) {
    nl_log_limited(&d->drainer->log, d->now_ms, 5, 10000, NL_LOG_WARN, "supervisor",
                   "the output of background processes left by tasks is not read; they will end on "
                   "their next write",
                   "error", why, NULL);
}

// Closes the queued pipes when no drain process can take them.
static void close_queued_pipes(struct sup_drainer *r) {
    while (r->count > 0) {
        close(r->waiting[--r->count]);
    }
}

// ---- starting the process ----------------------------------------------------

// Returns 0 if exec has no result yet, 1 if the process runs, or -1 with `reason` set.
static int read_exec_status(struct sup_driver *d, char reason[256]) {
    struct sup_drainer *r = d->drainer;
    uint8_t status[SUP_STATUS_LEN];
    ssize_t n = read(r->exec.fd, status, sizeof status);
    if (n < 0 && (errno == EAGAIN || errno == EINTR)) {
        return 0;
    }
    if (n == (ssize_t)sizeof status) {
        sup_spawn_explain(r->spec, status, reason);
        return -1;  // keep the spec, because the child reads it until the pipe closes
    }
    sup_watch_close(d, &r->exec);
    sup_spec_free(r->spec);
    r->spec = NULL;
    return 1;
}

static void on_exec_status_ready(struct sup_driver *d, struct sup_watch *w, uint32_t events) {
    char reason[256];
    (void)w;
    (void)events;
    if (read_exec_status(d, reason) < 0) {
        log_drain_failure(d, reason);
        sup_watch_close(d, &d->drainer->socket);
        close_queued_pipes(d->drainer);
    }
}

static char **make_string_list(const char *first, const char *second) {
    char **list = calloc(3, sizeof *list);
    if (list != NULL && first != NULL) {
        list[0] = strdup(first);
        list[1] = second != NULL && list[0] != NULL ? strdup(second) : NULL;
    }
    return list;
}

static struct sup_spec *make_drain_spec(const char *program, int in_fd) {
    struct sup_spec *spec = sup_spec_empty();
    if (spec == NULL) {
        return NULL;
    }
    spec->in_fd = in_fd;
    spec->outlives = true;
    spec->argv = make_string_list("nodelink-agent", "drain");
    spec->envp = make_string_list(NULL, NULL);
    spec->candidates = make_string_list(program, NULL);
    spec->working_dir = strdup("/");
    if (spec->argv == NULL || spec->argv[0] == NULL || spec->argv[1] == NULL ||
        spec->envp == NULL || spec->candidates == NULL || spec->candidates[0] == NULL ||
        spec->working_dir == NULL) {
        sup_spec_free(spec);
        return NULL;
    }
    return spec;
}

static void on_socket_ready(struct sup_driver *d, struct sup_watch *w, uint32_t events);

static int spawn_drain_process(struct sup_driver *d, int in_fd, char reason[256]) {
    struct sup_drainer *r = d->drainer;
    struct sup_spawned s;
    r->spec = make_drain_spec(d->options->drainer, in_fd);
    if (r->spec == NULL) {
        return NL_ENOMEM;
    }
    int rv = sup_spawn(r->spec, &d->spawn_base, reason, &s);
    if (rv != NL_OK) {
        sup_spec_free(r->spec);
        r->spec = NULL;
        return rv;
    }
    r->pid = s.pid;
    close(s.out_fds[0]);
    close(s.out_fds[1]);
    r->exec = (struct sup_watch){.ready = on_exec_status_ready, .fd = s.status_fd};
    return sup_watch_set(d, &r->exec, EPOLLIN);
}

static int start_drain_process(struct sup_driver *d, char reason[256]) {
    struct sup_drainer *r = d->drainer;
    int fds[2];
    snprintf(reason, 256, "out of memory");
    if (d->options->drainer == NULL || r->spec != NULL) {
        snprintf(reason, 256, "its process can't be started");
        return NL_EBUSY;
    }
    if (socketpair(AF_UNIX, SOCK_SEQPACKET | SOCK_CLOEXEC | SOCK_NONBLOCK, 0, fds) != 0) {
        snprintf(reason, 256, "can't make a socket: %s", strerror(errno));
        return NL_EIO;
    }
    int rv = spawn_drain_process(d, fds[1], reason);
    close(fds[1]);
    r->handed = 0;
    r->socket = (struct sup_watch){.ready = on_socket_ready, .fd = fds[0]};
    if (rv == NL_OK) {
        rv = sup_watch_set(d, &r->socket, EPOLLIN);
    }
    if (rv != NL_OK) {
        sup_watch_close(d, &r->socket);
    }
    return rv;
}

// ---- handing over pipes ------------------------------------------------------

// Returns true if the drain process has reached its open file limit. Further pipes need another
// process.
static bool is_at_file_limit(const struct sup_driver *d) {
    const struct sup_drainer *r = d->drainer;
    return r->spec == NULL && r->handed + OWN_FILES >= d->spawn_base.nofile.rlim_max;
}

static bool is_disconnect_error(int sys_errno) {
    return sys_errno == EPIPE || sys_errno == ECONNRESET || sys_errno == ENOTCONN;
}

static void send_queued_pipes(struct sup_driver *d) {
    struct sup_drainer *r = d->drainer;
    char reason[256];
    while (r->count > 0) {
        if (r->socket.fd >= 0 && is_at_file_limit(d)) {
            sup_watch_close(d, &r->socket);
        }
        if (r->socket.fd < 0 && start_drain_process(d, reason) != NL_OK) {
            log_drain_failure(d, reason);
            close_queued_pipes(r);
            return;
        }
        int fd = r->waiting[r->count - 1];
        int failed = nl_sup_send(r->socket.fd, "p", 1, fd) == 1 ? 0 : errno;
        if (failed == EAGAIN) {
            break;
        }
        if (failed != 0) {
            log_drain_failure(d, strerror(failed));
        }
        if (is_disconnect_error(failed)) {
            sup_watch_close(d, &r->socket);
            continue;
        }
        r->handed++;
        r->count--;
        close(fd);
    }
    sup_watch_set(d, &r->socket, EPOLLIN | (r->count > 0 ? EPOLLOUT : 0));
}

// The socket is readable when the drain process has died, or when it has drained all its pipes and
// can be released.
static void on_socket_ready(struct sup_driver *d, struct sup_watch *w, uint32_t events) {
    struct sup_drainer *r = d->drainer;
    char reason[256] = "its process has died";
    uint32_t taken = 0;
    ssize_t n = recv(w->fd, &taken, sizeof taken, MSG_DONTWAIT);
    if (n == (ssize_t)sizeof taken && taken == r->handed && r->count == 0) {
        sup_watch_close(d, w);
        return;
    }
    if (n == 0 || (n < 0 && errno != EAGAIN && errno != EINTR)) {
        bool never_ran = r->exec.fd >= 0 && read_exec_status(d, reason) < 0;
        log_drain_failure(d, reason);
        sup_watch_close(d, w);
        if (never_ran) {
            close_queued_pipes(r);
        }
    }
    if (r->count > 0 && (w->fd < 0 || (events & EPOLLOUT) != 0)) {
        send_queued_pipes(d);
    }
}

void sup_drainer_take(struct sup_driver *d, int fd) {
    if (d->drainer == NULL) {
        d->drainer = calloc(1, sizeof *d->drainer);
        if (d->drainer == NULL) {
            close(fd);
            return;
        }
        d->drainer->socket.fd = d->drainer->exec.fd = -1;
    }
    struct sup_drainer *r = d->drainer;
    if (r->count == r->cap) {
        size_t cap = r->cap == 0 ? 16 : r->cap * 2;
        int *waiting = realloc(r->waiting, cap * sizeof *waiting);
        if (waiting == NULL) {
            log_drain_failure(d, "out of memory");
            close(fd);
            return;
        }
        r->waiting = waiting;
        r->cap = cap;
    }
    r->waiting[r->count++] = fd;
    send_queued_pipes(d);
}

pid_t sup_drainer_pid(const struct sup_driver *d) {
    return d->drainer != NULL ? d->drainer->pid : 0;
}

// ---- supervisor exit ---------------------------------------------------------

static bool wait_for_events(int fd, short events) {
    struct pollfd p = {.fd = fd, .events = events};
    return poll(&p, 1, CLOSE_WAIT_MS) > 0;
}

void sup_drainer_close(struct sup_driver *d) {
    struct sup_drainer *r = d->drainer;
    char reason[256];
    if (r == NULL) {
        return;
    }
    while (r->exec.fd >= 0 && wait_for_events(r->exec.fd, POLLIN) &&
           read_exec_status(d, reason) == 0) {
    }
    while (r->count > 0 && r->socket.fd >= 0 && wait_for_events(r->socket.fd, POLLOUT)) {
        size_t before = r->count;
        send_queued_pipes(d);
        if (r->count == before) {
            break;
        }
    }
    close_queued_pipes(r);
    sup_watch_close(d, &r->socket);
    // Do not free r->spec here, because the child process may still read it.
    sup_watch_close(d, &r->exec);
    free(r->waiting);
    free(r);
    d->drainer = NULL;
}
