#include "agent/docker/duplex.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/time.h>
#include <sys/un.h>
#include <unistd.h>

#include "common/base/err.h"

enum { CONNECT_S = 10, NOT_HTTP = 599 };

// ---- setup and cleanup -----------------------------------------------------

// Waits up to CONNECT_S if the engine is too busy to accept the connection.
static int connect_with_timeout(int fd, const struct sockaddr_un *address) {
    struct timeval patience = {.tv_sec = CONNECT_S};
    return setsockopt(fd, SOL_SOCKET, SO_SNDTIMEO, &patience, sizeof patience) == 0
               ? (int)TEMP_FAILURE_RETRY(
                     connect(fd, (const struct sockaddr *)address, sizeof *address))
               : -1;
}

int dk_duplex_connect(const char *path) {
    struct sockaddr_un address = {.sun_family = AF_UNIX};
    if (strlen(path) >= sizeof address.sun_path) {
        return NL_EINVAL;
    }
    memcpy(address.sun_path, path, strlen(path));
    int fd = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0);
    if (fd >= 0 && connect_with_timeout(fd, &address) == 0) {
        return fd;
    }
    int rv = nl_err_from_errno(errno);
    if (fd >= 0) {
        close(fd);
    }
    return rv;
}

static void set_nonblocking(int fd) {
    fcntl(fd, F_SETFL, fcntl(fd, F_GETFL) | O_NONBLOCK);
}

bool dk_duplex_begin(struct dk_duplex *x, int fd, int in, const char *path, const char *body) {
    x->fd = fd;
    x->in = in;
    x->shut = false;
    x->status = 0;
    x->head = x->at = 0;
    set_nonblocking(fd);
    set_nonblocking(in);
    int n = snprintf((char *)x->out, sizeof x->out,
                     "POST %s HTTP/1.1\r\nHost: docker\r\nContent-Type: application/json\r\n"
                     "Connection: Upgrade\r\nUpgrade: tcp\r\nContent-Length: %zu\r\n\r\n%s",
                     path, strlen(body), body);
    x->len = n > 0 ? (size_t)n : 0;
    return x->len < sizeof x->out;
}

void dk_duplex_close(struct dk_duplex *x) {
    if (x->fd >= 0) {
        close(x->fd);
        x->fd = -1;
    }
}

bool dk_duplex_accepted(const struct dk_duplex *x) {
    return x->status != 0 && x->status < 300;
}

// ---- to the engine ---------------------------------------------------------

static void send_buffered_input(struct dk_duplex *x) {
    while (x->at < x->len) {
        ssize_t n = send(x->fd, x->out + x->at, x->len - x->at, MSG_NOSIGNAL);
        if (n < 0 && errno == EINTR) {
            continue;
        }
        if (n < 0 && errno == EAGAIN) {
            return;
        }
        if (n < 0) {  // the engine stopped reading, but its output may still arrive
            x->in = -1;
            x->shut = true;
            break;
        }
        x->at += (size_t)n;
    }
    x->at = x->len = 0;
}

static bool can_read_input(const struct dk_duplex *x) {
    return dk_duplex_accepted(x) && x->len == 0 && x->in >= 0;
}

static void forward_input(struct dk_duplex *x) {
    send_buffered_input(x);
    if (can_read_input(x)) {
        ssize_t n = read(x->in, x->out, sizeof x->out);
        x->len = n > 0 ? (size_t)n : 0;
        if (n == 0 || (n < 0 && errno != EAGAIN && errno != EINTR)) {
            x->in = -1;
        }
        send_buffered_input(x);
    }
    // Also shut down the sending side if the engine refused the request (status 300 or above),
    // because the engine would otherwise keep the connection open.
    bool over = x->in < 0 || x->status >= 300;
    if (over && !x->shut && x->len == 0) {
        x->shut = true;
        shutdown(x->fd, SHUT_WR);
    }
}

// ---- from the engine -------------------------------------------------------

static int parse_http_status(const char *head) {
    static const char VERSION[] = "HTTP/1.";
    long status = strncmp(head, VERSION, sizeof VERSION - 1) == 0
                      ? strtol(head + sizeof VERSION, NULL, 10)
                      : 0;
    return status >= 100 && status < 600 ? (int)status : NOT_HTTP;
}

// Returns how many bytes of `data` belong to the response header.
static size_t consume_response_header(struct dk_duplex *x, const uint8_t *data, size_t len) {
    static const char END[] = "\r\n\r\n";
    size_t n = 0, end = sizeof END - 1;
    while (x->status == 0 && n < len) {
        x->head_text[x->head++] = (char)data[n++];
        bool whole = x->head >= end && memcmp(x->head_text + x->head - end, END, end) == 0;
        if (whole || x->head == sizeof x->head_text) {
            x->head_text[x->head - 1] = '\0';
            x->status = whole ? parse_http_status(x->head_text) : NOT_HTTP;
        }
    }
    return n;
}

bool dk_duplex_turn(struct dk_duplex *x, bool room, dk_duplex_take take, void *user) {
    uint8_t data[DK_DUPLEX_PIECE];
    forward_input(x);
    ssize_t n = room ? recv(x->fd, data, sizeof data, 0) : 1;
    if (!room || (n < 0 && (errno == EAGAIN || errno == EINTR))) {
        return true;
    }
    // A connection reset is treated like end of file. It only means that the engine closed the
    // connection with input still unread.
    if (n <= 0) {
        return false;
    }
    size_t head = consume_response_header(x, data, (size_t)n);
    if (head < (size_t)n) {
        take(user, data + head, (size_t)n - head);
    }
    return true;
}

size_t dk_duplex_wants(const struct dk_duplex *x, bool room, struct pollfd out[DK_DUPLEX_FDS]) {
    size_t n = 0;
    short events = (short)((room ? POLLIN : 0) | (x->len > 0 ? POLLOUT : 0));
    if (x->fd >= 0 && events != 0) {
        out[n++] = (struct pollfd){.fd = x->fd, .events = events};
    }
    if (x->fd >= 0 && can_read_input(x)) {
        out[n++] = (struct pollfd){.fd = x->in, .events = POLLIN};
    }
    return n;
}
