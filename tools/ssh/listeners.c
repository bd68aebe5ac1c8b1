#include "tools/ssh/listeners.h"

#include <errno.h>
#include <netdb.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <signal.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/signalfd.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/un.h>
#include <sys/wait.h>
#include <unistd.h>

#include "common/base/err.h"
#include "common/base/text.h"
#include "common/proto/streams.h"

// Further connections wait in the kernel's queue.
enum { CONNECTIONS_MAX = 256, RETRY_MS = 100 };

struct server {
    struct nl_listener *listeners;
    size_t n_listeners;
    pid_t children[CONNECTIONS_MAX];
    size_t n_children;
    sigset_t mask_before;
    int signals;
};

// The colon in front of the target; NULL if there is none.
static const char *find_target(const char *text) {
    const char *at = strstr(text, ":/");
    if (at != NULL || (at = strrchr(text, ':')) == NULL || at == text) {
        return at;
    }
    at = at[-1] == ']' ? memrchr(text, '[', (size_t)(at - text)) : at;
    return at != NULL ? memrchr(text, ':', (size_t)(at - text)) : NULL;
}

bool nl_listener_parse(const char *text, struct nl_listener *ret) {
    const char *colon = find_target(text);
    size_t len = colon != NULL ? (size_t)(colon - text) : 0;
    uint64_t port = 0;
    if (len == 0 || len > 270 || !nl_forward_target_ok(colon + 1)) {
        return false;
    }
    *ret = (struct nl_listener){
        .target = colon + 1, .is_path = memchr(text, '/', len) != NULL, .fd = -1};
    bool has_host = ret->is_path || memchr(text, ':', len) != NULL;
    snprintf(ret->local, sizeof ret->local, "%s%.*s", has_host ? "" : "127.0.0.1:", (int)len, text);
    return ret->is_path
               ? len < sizeof((struct sockaddr_un){0}).sun_path
               : text[0] != ':' && nl_parse_u64(strrchr(ret->local, ':') + 1, &port) == NL_OK &&
                     port <= UINT16_MAX;
}

static const char *bind_to(struct nl_listener *l, const struct sockaddr *address, socklen_t len) {
    int fd = socket(address->sa_family, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
    mode_t before = umask(0177);  // whoever can connect acts with this user's token
    bool ok = fd >= 0 && setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &(int){1}, sizeof(int)) == 0 &&
              bind(fd, address, len) == 0 && listen(fd, SOMAXCONN) == 0;
    const char *problem = ok ? NULL : strerror(errno);
    umask(before);
    if (!ok && fd >= 0) {
        close(fd);
    }
    l->fd = ok ? fd : -1;
    return problem;
}

// Replaces port 0 in l->local with the port that the kernel chose. Returns the problem, or NULL.
static const char *open_listener(struct nl_listener *l) {
    if (l->is_path) {
        struct sockaddr_un address = {.sun_family = AF_UNIX};
        memcpy(address.sun_path, l->local, strlen(l->local));
        return bind_to(l, (struct sockaddr *)&address, sizeof address);
    }
    const struct addrinfo hints = {.ai_socktype = SOCK_STREAM, .ai_flags = AI_NUMERICSERV};
    struct addrinfo *found = NULL;
    char host[sizeof l->local], *port = strrchr(l->local, ':') + 1;
    int bracket = l->local[0] == '[' && port - l->local > 2;
    snprintf(host, sizeof host, "%.*s", (int)(port - l->local) - 1 - 2 * bracket,
             l->local + bracket);
    int rv = getaddrinfo(strcmp(host, "*") == 0 ? "0.0.0.0" : host, port, &hints, &found);
    if (rv != 0) {
        return gai_strerror(rv);
    }
    const char *problem = bind_to(l, found->ai_addr, found->ai_addrlen);
    socklen_t len = found->ai_addrlen;
    if (problem == NULL && getsockname(l->fd, found->ai_addr, &len) == 0) {
        getnameinfo(found->ai_addr, len, NULL, 0, port, sizeof "65535", NI_NUMERICSERV);
    }
    freeaddrinfo(found);
    return problem;
}

static void close_all(struct server *s, bool remove_sockets) {
    for (size_t i = 0; i < s->n_listeners && s->listeners[i].fd >= 0; i++) {
        close(s->listeners[i].fd);
        if (remove_sockets && s->listeners[i].is_path) {
            unlink(s->listeners[i].local);
        }
    }
    close(s->signals);
    sigprocmask(SIG_SETMASK, &s->mask_before, NULL);
}

// true: this is the child now.
static bool accept_one(struct server *s, const struct nl_listener *l) {
    int fd = accept4(l->fd, NULL, NULL, SOCK_CLOEXEC);
    pid_t parent = getpid(), pid = fd >= 0 ? fork() : -1;
    if (pid < 0 && errno != EAGAIN) {
        poll(NULL, 0, RETRY_MS);  // out of memory or descriptors
    }
    if (pid == 0) {
        close_all(s, false);
        setpgid(0, 0);  // Ctrl-C reaches it once, through the parent
        signal(SIGTTOU, SIG_IGN);
        if (prctl(PR_SET_PDEATHSIG, SIGTERM) != 0 || getppid() != parent) {
            _exit(NL_EXIT_FAILED);
        }
        setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &(int){1}, sizeof(int));
        dup2(fd, STDIN_FILENO);
        dup2(fd, STDOUT_FILENO);
    } else if (pid > 0) {
        s->children[s->n_children++] = pid;
    }
    if (fd >= 0) {
        close(fd);
    }
    return pid == 0;
}

// Returns a signal that ends the program, or 0.
static int take_signal(struct server *s) {
    struct signalfd_siginfo info;
    if (read(s->signals, &info, sizeof info) != sizeof info) {
        return 0;
    }
    for (size_t i = s->n_children; i-- > 0;) {
        if (waitpid(s->children[i], NULL, WNOHANG) != 0) {
            s->children[i] = s->children[--s->n_children];
        }
    }
    return info.ssi_signo == SIGCHLD ? 0 : (int)info.ssi_signo;
}

// Returns the signal that ended it, or 0 in a child.
static int serve(struct server *s, const char **ret_target) {
    for (;;) {
        struct pollfd fds[NL_LISTENERS_MAX + 1] = {{.fd = s->signals, .events = POLLIN}};
        size_t n = s->n_children < CONNECTIONS_MAX ? s->n_listeners : 0;
        for (size_t i = 0; i < n; i++) {
            fds[i + 1] = (struct pollfd){.fd = s->listeners[i].fd, .events = POLLIN};
        }
        poll(fds, n + 1, -1);
        int number = fds[0].revents != 0 ? take_signal(s) : 0;
        if (number != 0) {
            return number;
        }
        for (size_t i = 0; i < n && s->n_children < CONNECTIONS_MAX; i++) {
            if (fds[i + 1].revents != 0 && accept_one(s, &s->listeners[i])) {
                *ret_target = s->listeners[i].target;
                return 0;
            }
        }
    }
}

static void watch_signals(struct server *s) {
    struct sigaction hangup;
    sigset_t set;
    sigemptyset(&set);
    sigaddset(&set, SIGINT);
    sigaddset(&set, SIGTERM);
    sigaddset(&set, SIGCHLD);
    if (sigaction(SIGHUP, NULL, &hangup) == 0 && hangup.sa_handler != SIG_IGN) {  // else nohup
        sigaddset(&set, SIGHUP);
    }
    sigprocmask(SIG_BLOCK, &set, &s->mask_before);
    s->signals = signalfd(-1, &set, SFD_CLOEXEC);
}

int nl_listeners_serve(const struct nl_cli *cli, const char *agent, struct nl_listener *listeners,
                       size_t n, const char **ret_target) {
    struct server s = {.listeners = listeners, .n_listeners = n};
    watch_signals(&s);
    for (size_t i = 0; i < n; i++) {
        const char *problem = s.signals >= 0 ? open_listener(&listeners[i]) : strerror(errno);
        if (problem != NULL) {
            nl_cli_fail(cli, &(struct nl_failure){.code = "IO", .next = "choose another address"},
                        "cannot listen on %s: %s", listeners[i].local, problem);
            close_all(&s, true);
            return NL_EXIT_FAILED;
        }
    }
    for (const struct nl_listener *l = listeners; l < listeners + n; l++) {
        nl_output_result(cli,
                         json_pack("{s:o, s:s, s:o}", "listen", nl_output_string(l->local), "agent",
                                   agent, "target", nl_output_string(l->target)),
                         "Forwarding %s to %s on %s\n", l->local, l->target, agent);
    }
    fflush(stdout);
    int number = serve(&s, ret_target);
    if (number == 0) {
        return NL_EXIT_OK;
    }
    close_all(&s, true);  // a second signal now ends this process
    for (size_t i = 0; i < s.n_children; i++) {
        kill(s.children[i], SIGTERM);
    }
    for (size_t i = 0; i < s.n_children; i++) {
        waitpid(s.children[i], NULL, 0);
    }
    return 128 + number;
}
