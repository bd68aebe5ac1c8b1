#include "agent/forward/connect.h"

#include <arpa/inet.h>
#include <errno.h>
#include <netinet/tcp.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <unistd.h>

#include "common/base/clock.h"
#include "common/base/err.h"
#include "common/base/io.h"
#include "common/base/thread.h"
#include "common/config/value.h"
#include "common/forward/mux.h"
#include "common/net/tcp.h"
#include "common/proto/streams.h"

enum { CONNECT_MS = 10000, KEEP_ALIVE_S = 300, PIECE = 64 * 1024 };

struct connection {
    const char *target;
    int fd;
};

[[noreturn]] static void exit_with_error(const char *target, const char *doing) {
    fprintf(stderr, "cannot %s %s: %s\n", doing, target,
            errno != 0 ? strerror(errno) : "the host name was not found");
    _exit(1);
}

static int connect_unix(const char *path) {
    struct sockaddr_un address = {.sun_family = AF_UNIX};
    snprintf(address.sun_path, sizeof address.sun_path, "%s", path);
    int fd = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0);
    if (fd >= 0 && connect(fd, (struct sockaddr *)&address, sizeof address) != 0) {
        close(fd);
        return -1;
    }
    return fd;
}

static int connect_tcp(const char *target) {
    const struct timeval no_limit = {0};
    char *host = NULL;
    uint16_t port = 0;
    errno = EINVAL;
    int fd = nl_parse_address(target, &host, &port) == NL_OK
                 ? nl_tcp_connect(host, port, CONNECT_MS)
                 : -1;
    free(host);
    if (fd >= 0) {
        setsockopt(fd, SOL_SOCKET, SO_SNDTIMEO, &no_limit, sizeof no_limit);
        setsockopt(fd, SOL_SOCKET, SO_RCVTIMEO, &no_limit, sizeof no_limit);
        setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &(int){1}, sizeof(int));
        nl_tcp_keep_alive(fd, KEEP_ALIVE_S);
    }
    return fd;
}

static int connect_to_target(const char *target) {
    return target[0] == '/' ? connect_unix(target) : connect_tcp(target);
}

// ---- one connection --------------------------------------------------------

// The thread that copies standard input to the target. Returns NULL, or non-NULL if a write failed.
// It does not exit on failure: a target may answer and close without reading everything, and its
// answer must still reach the client.
static void *copy_to_target(void *user) {
    static char data[PIECE];
    static int error;
    const struct connection *c = user;
    ssize_t n;
    while ((n = TEMP_FAILURE_RETRY(read(STDIN_FILENO, data, PIECE))) > 0 &&
           nl_write_all(c->fd, data, (size_t)n)) {
    }
    if (n < 0) {
        exit_with_error(c->target, "read the data for");
    }
    error = errno;
    shutdown(c->fd, SHUT_WR);
    return n == 0 ? NULL : &error;
}

static void copy_from_target(const struct connection *c) {
    static char frame[NL_FORWARD_HEADER + PIECE];
    ssize_t n;
    do {
        n = TEMP_FAILURE_RETRY(read(c->fd, frame + NL_FORWARD_HEADER, PIECE));
        if (n < 0) {
            exit_with_error(c->target, "read from");
        }
        uint32_t len = htonl((uint32_t)n);
        memcpy(frame, &len, sizeof len);
        if (!nl_write_all(STDOUT_FILENO, frame, NL_FORWARD_HEADER + (size_t)n)) {
            exit_with_error(c->target, "pass on the data from");
        }
    } while (n > 0);
}

// ---- a tunnel --------------------------------------------------------------

// The number of threads that resolve the target's name and connect to it. This also limits how many
// connection attempts the target sees at once.
#define CONNECT_THREADS "16"
enum { QUEUED_MS_MAX = 120000 };
// The agent accepts new connections on a tunnel for two minutes longer than the client opens them.
// The client's last connection can be delayed, for example by a node failure.
enum { ADMIT_MS = NL_MUX_ADMIT_MS + 120000 };

struct tunnel {
    const char *target;
    struct nl_mux *mux;
    uint64_t started_ms;
};

struct attempt {
    uv_work_t work;
    const struct tunnel *tunnel;
    uint64_t queued_ms;
    uint16_t id;
    int fd, error;
};

static void try_to_connect(uv_work_t *work) {
    struct attempt *a = work->data;
    errno = ETIMEDOUT;
    a->fd = nl_clock_mono_ms() - a->queued_ms < QUEUED_MS_MAX ? connect_to_target(a->tunnel->target)
                                                              : -1;
    a->error = errno != 0 ? errno : NL_MUX_UNKNOWN_HOST;
}

static void on_connect_finished(uv_work_t *work, int status) {
    struct attempt *a = work->data;
    (void)status;
    nl_mux_connected(a->tunnel->mux, a->id, a->fd, a->error);
    free(a);
}

static void on_open_request(void *user, uint16_t id) {
    const struct tunnel *t = user;
    uint64_t now = nl_clock_mono_ms();
    bool late = now - t->started_ms > ADMIT_MS;
    struct attempt *a = late ? NULL : malloc(sizeof *a);
    if (a == NULL) {
        nl_mux_connected(t->mux, id, -1, late ? ETIME : ENOMEM);
        return;
    }
    *a = (struct attempt){.work.data = a, .tunnel = t, .queued_ms = now, .id = id};
    uv_queue_work(uv_default_loop(), &a->work, try_to_connect, on_connect_finished);
}

// This write may block, which provides backpressure. That is safe because the client never waits
// for one of its sockets before it continues to read.
static void send_to_client(void *user, const uint8_t *data, size_t len) {
    const struct tunnel *t = user;
    if (!nl_write_all(STDOUT_FILENO, data, len)) {
        exit_with_error(t->target, "pass on the data from");
    }
}

// Reads the client's data from standard input. When the process exits here, all connections that
// are still open are reset.
static void on_client_readable(uv_poll_t *handle, int status, int events) {
    static char data[PIECE];
    const struct tunnel *t = handle->data;
    (void)status;
    (void)events;
    ssize_t n = TEMP_FAILURE_RETRY(read(STDIN_FILENO, data, PIECE));
    if (n == 0 && nl_mux_count(t->mux) == 0) {
        _exit(0);
    }
    if (n < 0 ? errno != EAGAIN : n == 0 || !nl_mux_receive(t->mux, (uint8_t *)data, (size_t)n)) {
        errno = n < 0 ? errno : EPROTO;
        exit_with_error(t->target, "read the data for");
    }
}

[[noreturn]] static void run_tunnel(const char *target) {
    static const struct nl_mux_events events = {.send = send_to_client, .on_open = on_open_request};
    struct tunnel t = {.target = target, .started_ms = nl_clock_mono_ms()};
    uv_poll_t input = {.data = &t};
    setenv("UV_THREADPOOL_SIZE", CONNECT_THREADS, 1);
    uv_loop_t *loop = uv_default_loop();
    t.mux = loop != NULL ? nl_mux_new(loop, NL_MUX_AGENT, &events, &t) : NULL;
    if (t.mux == NULL || uv_poll_init(loop, &input, STDIN_FILENO) != 0) {
        exit_with_error(target, "forward data to");
    }
    uv_poll_start(&input, UV_READABLE, on_client_readable);
    for (;;) {
        nl_mux_flush(t.mux);
        uv_run(loop, UV_RUN_ONCE);
    }
}

int nl_connect_main(int argc, char **argv) {
    if (!nl_forward_arguments_ok(argv + 1, (size_t)argc - 1)) {
        fputs("usage: nodelink-agent connect HOST:PORT|PATH [multiplex]\n", stderr);
        return NL_FORWARD_EXIT_USAGE;
    }
    signal(SIGPIPE, SIG_IGN);
    if (argc == 3) {
        run_tunnel(argv[1]);
    }
    struct connection c = {.target = argv[1]};
    c.fd = connect_to_target(c.target);
    if (c.fd < 0) {
        exit_with_error(c.target, "connect to");
    }
    // Make closing the socket send a TCP reset. If this process fails or is killed, the target then
    // cannot mistake the partial stream for a complete one.
    setsockopt(c.fd, SOL_SOCKET, SO_LINGER, &(struct linger){1, 0}, sizeof(struct linger));
    pthread_t thread;
    void *error = NULL;
    if (nl_thread_start(&thread, copy_to_target, &c) != NL_OK) {
        errno = ENOMEM;
        exit_with_error(c.target, "forward data to");
    }
    copy_from_target(&c);
    pthread_join(thread, &error);
    if (error != NULL) {
        errno = *(const int *)error;
        exit_with_error(c.target, "write to");
    }
    setsockopt(c.fd, SOL_SOCKET, SO_LINGER, &(struct linger){0, 0}, sizeof(struct linger));
    return 0;
}
