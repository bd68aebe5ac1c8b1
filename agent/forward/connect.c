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

#include "common/base/err.h"
#include "common/base/thread.h"
#include "common/config/value.h"
#include "common/net/tcp.h"
#include "common/proto/streams.h"

enum { CONNECT_MS = 10000, KEEP_ALIVE_S = 300, PIECE = 64 * 1024 };

struct connection {
    const char *target;
    int fd;
};

static _Noreturn void fail(const struct connection *c, const char *doing) {
    fprintf(stderr, "cannot %s %s: %s\n", doing, c->target,
            errno != 0 ? strerror(errno) : "the host name was not found");
    _exit(1);
}

static int connect_unix(const char *path) {
    struct sockaddr_un address = {.sun_family = AF_UNIX};
    snprintf(address.sun_path, sizeof address.sun_path, "%s", path);
    int fd = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0);
    return fd >= 0 && connect(fd, (struct sockaddr *)&address, sizeof address) == 0 ? fd : -1;
}

static int connect_tcp(const char *target) {
    const struct timeval no_limit = {0};
    char *host = NULL;
    uint16_t port = 0;
    errno = EINVAL;
    int fd = nl_parse_address(target, &host, &port) == NL_OK
                 ? nl_tcp_connect(host, port, CONNECT_MS)
                 : -1;
    errno = errno == EINPROGRESS ? ETIMEDOUT : errno;
    free(host);
    if (fd >= 0) {
        setsockopt(fd, SOL_SOCKET, SO_SNDTIMEO, &no_limit, sizeof no_limit);
        setsockopt(fd, SOL_SOCKET, SO_RCVTIMEO, &no_limit, sizeof no_limit);
        setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &(int){1}, sizeof(int));
        nl_tcp_keep_alive(fd, KEEP_ALIVE_S);
    }
    return fd;
}

static ssize_t read_some(int fd, char *data) {
    ssize_t n;
    do {
        n = read(fd, data, PIECE);
    } while (n < 0 && errno == EINTR);
    return n;
}

static bool write_all(int fd, const char *data, size_t len) {
    while (len > 0) {
        ssize_t n = write(fd, data, len);
        if (n < 0 && errno != EINTR) {
            return false;
        }
        data += n > 0 ? n : 0;
        len -= n > 0 ? (size_t)n : 0;
    }
    return true;
}

// Returns NULL, or the connection with errno set. A target that answers and closes without reading
// everything makes the write fail, and its answer must still reach the client.
static void *to_target(void *user) {
    static char data[PIECE];
    static int error;
    const struct connection *c = user;
    ssize_t n;
    while ((n = read_some(STDIN_FILENO, data)) > 0 && write_all(c->fd, data, (size_t)n)) {
    }
    if (n < 0) {
        fail(c, "read the data for");
    }
    error = errno;
    shutdown(c->fd, SHUT_WR);
    return n == 0 ? NULL : &error;
}

static void from_target(const struct connection *c) {
    static char frame[NL_FORWARD_HEADER + PIECE];
    ssize_t n;
    do {
        n = read_some(c->fd, frame + NL_FORWARD_HEADER);
        if (n < 0) {
            fail(c, "read from");
        }
        uint32_t len = htonl((uint32_t)n);
        memcpy(frame, &len, sizeof len);
        if (!write_all(STDOUT_FILENO, frame, NL_FORWARD_HEADER + (size_t)n)) {
            fail(c, "pass on the data from");
        }
    } while (n > 0);
}

int nl_connect_main(int argc, char **argv) {
    if (argc != 2 || !nl_forward_target_ok(argv[1])) {
        fputs("usage: nodelink-agent connect HOST:PORT|PATH\n", stderr);
        return 2;
    }
    signal(SIGPIPE, SIG_IGN);
    struct connection c = {.target = argv[1]};
    c.fd = c.target[0] == '/' ? connect_unix(c.target) : connect_tcp(c.target);
    if (c.fd < 0) {
        fail(&c, "connect to");
    }
    // If this process fails or is killed, the target must see a reset and not a complete stream.
    setsockopt(c.fd, SOL_SOCKET, SO_LINGER, &(struct linger){1, 0}, sizeof(struct linger));
    pthread_t thread;
    void *error = NULL;
    if (nl_thread_start(&thread, to_target, &c) != NL_OK) {
        errno = ENOMEM;
        fail(&c, "forward data to");
    }
    from_target(&c);
    pthread_join(thread, &error);
    if (error != NULL) {
        errno = *(const int *)error;
        fail(&c, "write to");
    }
    setsockopt(c.fd, SOL_SOCKET, SO_LINGER, &(struct linger){0, 0}, sizeof(struct linger));
    return 0;
}
