// The loopback listener to which the identity provider redirects the browser. Browsers open spare
// connections and request icons, and any local program can connect. The listener therefore serves
// several connections at once, and stops only after a request with the expected OAuth `state`.
#include <arpa/inet.h>
#include <errno.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

#include "common/base/clock.h"
#include "common/base/crypto.h"
#include "tools/login/oidc.h"

enum { CONNECTIONS = 16, REQUEST_SIZE = 32768, POLL_MS = 1000 };

int nl_callback_listen(struct nl_url *redirect) {
    union {
        struct sockaddr any;
        struct sockaddr_in v4;
        struct sockaddr_in6 v6;
    } address = {.v6 = {.sin6_family = AF_INET6, .sin6_addr = IN6ADDR_LOOPBACK_INIT}};
    bool v6 = redirect->host[0] == '[';
    in_port_t *port = v6 ? &address.v6.sin6_port : &address.v4.sin_port;
    socklen_t len = v6 ? sizeof address.v6 : sizeof address.v4;
    int on = 1;
    if (!v6) {
        address.v4 = (struct sockaddr_in){.sin_family = AF_INET};
        inet_pton(AF_INET, strcmp(redirect->host, "localhost") == 0 ? "127.0.0.1" : redirect->host,
                  &address.v4.sin_addr);
    }
    *port = htons(redirect->port);
    int fd = socket(address.any.sa_family, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
    // SO_REUSEADDR lets the next login reuse a fixed port immediately. On Linux, it does not let a
    // second socket listen on the port.
    if (fd >= 0 && (setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &on, sizeof on) != 0 ||
                    bind(fd, &address.any, len) != 0 || listen(fd, CONNECTIONS) != 0 ||
                    getsockname(fd, &address.any, &len) != 0)) {
        int saved = errno;
        close(fd);
        errno = saved;
        return -1;
    }
    redirect->port = ntohs(*port);
    return fd;
}

struct request {
    size_t len;
    char text[REQUEST_SIZE];
};

struct server {
    const char *path, *state;
    struct pollfd fds[CONNECTIONS + 1];  // the listener is last
    struct request requests[CONNECTIONS];
    size_t oldest;
    char *query;  // the result: the query string of the matching request
};

static void send_response(int fd, const char *status, const char *message) {
    char text[512];
    int len = snprintf(text, sizeof text,
                       "HTTP/1.1 %s\r\nContent-Type: text/plain; charset=utf-8\r\n"
                       "Content-Length: %zu\r\nCache-Control: no-store\r\n"
                       "Connection: close\r\n\r\n%s",
                       status, strlen(message), message);
    (void)send(fd, text, (size_t)len, MSG_NOSIGNAL);
}

static bool has_expected_state(const char *query, const char *expected) {
    char *state = nl_form_get(query, "state");
    bool same = state != NULL && strlen(state) == strlen(expected) &&
                nl_equal_const_time(state, expected, strlen(expected));
    free(state);
    return same;
}

static void handle_request(struct server *s, int fd, char *request) {
    char *target = strncmp(request, "GET ", strlen("GET ")) == 0 ? request + strlen("GET ") : NULL;
    size_t len = strlen(s->path);
    if (target == NULL || strncmp(target, s->path, len) != 0 || target[len] != '?') {
        send_response(fd, "404 Not Found", "Not found.\n");
        return;
    }
    char *query = target + len + 1;
    query[strcspn(query, " \r\n")] = '\0';
    if (has_expected_state(query, s->state)) {
        s->query = strdup(query);
        send_response(fd, "200 OK", "You can close this page. Your terminal shows the result.\n");
    } else {
        send_response(fd, "400 Bad Request", "This page does not belong to the current login.\n");
    }
}

static void read_request_data(struct server *s, size_t i) {
    struct request *r = &s->requests[i];
    int fd = s->fds[i].fd;
    ssize_t n = recv(fd, r->text + r->len, sizeof r->text - 1 - r->len, 0);
    if (n < 0 && (errno == EAGAIN || errno == EINTR)) {
        return;
    }
    if (n > 0) {
        r->len += (size_t)n;
        r->text[r->len] = '\0';
        if (strstr(r->text, "\r\n\r\n") == NULL && r->len < sizeof r->text - 1) {
            return;
        }
        handle_request(s, fd, r->text);
    }
    close(fd);
    s->fds[i].fd = -1;
}

// Accepts a connection into the oldest slot, and closes any idle connection that still occupies it.
static void accept_connection(struct server *s) {
    int fd = accept4(s->fds[CONNECTIONS].fd, NULL, NULL, SOCK_CLOEXEC | SOCK_NONBLOCK);
    if (fd < 0) {
        return;
    }
    if (s->fds[s->oldest].fd >= 0) {
        close(s->fds[s->oldest].fd);
    }
    s->fds[s->oldest].fd = fd;
    s->requests[s->oldest].len = 0;
    s->oldest = (s->oldest + 1) % CONNECTIONS;
}

char *nl_callback_wait(int listener, const char *path, const char *state, uint64_t timeout_ms) {
    struct server *s = calloc(1, sizeof *s);
    uint64_t end_ms = nl_clock_mono_ms() + timeout_ms;
    if (s == NULL) {
        return NULL;
    }
    s->path = path;
    s->state = state;
    for (size_t i = 0; i <= CONNECTIONS; i++) {
        s->fds[i] = (struct pollfd){.fd = i == CONNECTIONS ? listener : -1, .events = POLLIN};
    }
    while (s->query == NULL && nl_clock_mono_ms() < end_ms) {
        if (poll(s->fds, CONNECTIONS + 1, POLL_MS) <= 0) {
            continue;
        }
        for (size_t i = 0; i < CONNECTIONS && s->query == NULL; i++) {
            if (s->fds[i].revents != 0) {
                read_request_data(s, i);
            }
        }
        if (s->fds[CONNECTIONS].revents != 0) {
            accept_connection(s);
        }
    }
    for (size_t i = 0; i < CONNECTIONS; i++) {
        if (s->fds[i].fd >= 0) {
            close(s->fds[i].fd);
        }
    }
    char *query = s->query;
    free(s);
    return query;
}
