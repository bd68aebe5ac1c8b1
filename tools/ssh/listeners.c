#include "tools/ssh/listeners.h"

#include <errno.h>
#include <netdb.h>
#include <netinet/tcp.h>
#include <signal.h>
#include <string.h>
#include <sys/param.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/un.h>
#include <unistd.h>

#include "common/base/err.h"
#include "common/base/text.h"
#include "common/forward/mux.h"
#include "common/proto/streams.h"
#include "tools/client/owner_node.h"
#include "tools/core/interrupt.h"
#include "tools/ssh/tunnel.h"

// Connections wait in the kernel's queue until a tunnel has room for them. After a tunnel fails to
// start, its port backs off, so that a program that keeps connecting cannot flood the audit log.
enum { TUNNELS_MAX = 256, REST_MS = 1000, REST_MS_MAX = 8000, TICK_MS = 1000 };

struct port {
    struct server *server;
    const struct nl_listener *listener;
    uv_poll_t poll;
    struct nl_tunnel *tunnel;  // the tunnel that takes new connections, or NULL
    uint64_t rest_ms, rest_until_ms;
};

struct server {
    const struct nl_cli *cli;
    const struct nl_run_plan *plan;
    uv_loop_t *loop;
    uv_prepare_t step;
    uv_timer_t tick;
    struct nl_owner_search search;
    struct port ports[NL_LISTENERS_MAX];
    struct {
        struct nl_tunnel *tunnel;
        struct port *port;
    } tunnels[TUNNELS_MAX];
    size_t n_ports, n_tunnels, connections, connections_max;
    bool starved;  // accept failed for lack of descriptors or memory; retried at the next tick
    bool stopping;
};

// Returns the colon before TARGET in a -L argument, or NULL if there is none.
static const char *find_target_separator(const char *text) {
    const char *at = strstr(text, ":/");
    if (at != NULL || (at = strrchr(text, ':')) == NULL || at == text) {
        return at;
    }
    at = at[-1] == ']' ? memrchr(text, '[', (size_t)(at - text)) : at;
    return at != NULL ? memrchr(text, ':', (size_t)(at - text)) : NULL;
}

bool nl_listener_parse(const char *text, struct nl_listener *ret) {
    const char *colon = find_target_separator(text);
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

static const char *bind_and_listen(struct nl_listener *l, const struct sockaddr *address,
                                   socklen_t len) {
    int fd = socket(address->sa_family, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
    // Make the socket accessible only to its owner, because anyone who connects acts with this
    // user's token.
    mode_t before = umask(0177);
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

// Returns whether the path is a socket that no process has bound, such as that of a killed forward.
// A datagram socket finds this out without disturbing a listener, for which it gets EPROTOTYPE.
static bool is_dead_socket(const struct sockaddr_un *address) {
    struct stat file;
    if (lstat(address->sun_path, &file) != 0 || !S_ISSOCK(file.st_mode)) {
        return false;
    }
    int fd = socket(AF_UNIX, SOCK_DGRAM | SOCK_CLOEXEC, 0);
    if (fd < 0) {
        return false;
    }
    bool dead = connect(fd, (const struct sockaddr *)address, sizeof *address) != 0 &&
                errno == ECONNREFUSED;
    close(fd);
    return dead;
}

// Keeps two forwards from replacing the same dead socket at once. The lock is an abstract socket,
// so it leaves no file behind. Returns a descriptor to close, or -1 if the lock is taken.
static int lock_socket_file(const struct stat *file) {
    struct sockaddr_un name = {.sun_family = AF_UNIX};
    snprintf(name.sun_path + 1, sizeof name.sun_path - 1, "nodelink-forward-%jx-%jx",
             (uintmax_t)file->st_dev, (uintmax_t)file->st_ino);
    int fd = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0);
    if (fd >= 0 && bind(fd, (struct sockaddr *)&name, sizeof name) != 0) {
        close(fd);
        return -1;
    }
    return fd;
}

static const char *open_socket_file(struct nl_listener *l) {
    struct sockaddr_un address = {.sun_family = AF_UNIX};
    struct stat old;
    memcpy(address.sun_path, l->local, strlen(l->local));
    int lock = lstat(l->local, &old) == 0 ? lock_socket_file(&old) : -1;
    if (lock >= 0 && is_dead_socket(&address)) {
        unlink(l->local);
    }
    const char *problem = bind_and_listen(l, (struct sockaddr *)&address, sizeof address);
    if (problem == NULL) {
        lstat(l->local, &l->socket_file);
    }
    if (lock >= 0) {
        close(lock);
    }
    return problem;
}

// Opens the listening socket. Replaces port 0 in l->local with the port that the kernel chose.
// Returns an error message, or NULL on success.
static const char *open_listener(struct nl_listener *l) {
    if (l->is_path) {
        return open_socket_file(l);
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
    const char *problem = bind_and_listen(l, found->ai_addr, found->ai_addrlen);
    socklen_t len = found->ai_addrlen;
    if (problem == NULL && getsockname(l->fd, found->ai_addr, &len) == 0) {
        getnameinfo(found->ai_addr, len, NULL, 0, port, sizeof "65535", NI_NUMERICSERV);
    }
    freeaddrinfo(found);
    return problem;
}

static void close_listener(const struct nl_listener *l) {
    struct stat file;
    if (l->is_path && lstat(l->local, &file) == 0 && file.st_dev == l->socket_file.st_dev &&
        file.st_ino == l->socket_file.st_ino) {
        unlink(l->local);
    }
    close(l->fd);
}

// ---- connections -----------------------------------------------------------

static int accept_connection(struct port *p) {
    int fd = accept4(p->listener->fd, NULL, NULL, SOCK_CLOEXEC | SOCK_NONBLOCK);
    if (fd >= 0) {
        setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &(int){1}, sizeof(int));
    }
    return fd;
}

// Starts a backoff after a tunnel has failed to start. Waiting connections are reset, as are those
// that arrive during the backoff.
static void start_backoff(struct port *p) {
    if (uv_now(p->server->loop) >= p->rest_until_ms) {
        p->rest_ms = p->rest_ms == 0 ? REST_MS : MIN(2 * p->rest_ms, REST_MS_MAX);
        p->rest_until_ms = uv_now(p->server->loop) + p->rest_ms;
    }
}

static struct nl_tunnel *start_tunnel(struct port *p) {
    struct server *s = p->server;
    struct nl_tunnel *t = nl_tunnel_start(s->cli, s->plan, p->listener->target);
    if (t == NULL) {
        start_backoff(p);
        return NULL;
    }
    s->tunnels[s->n_tunnels].tunnel = t;
    s->tunnels[s->n_tunnels++].port = p;
    // Look up the agent's node again, because the agent may have moved to another node.
    if (!s->search.running) {
        nl_owner_search_start(&s->search, s->plan->spec.agent_id);
    }
    return t;
}

static bool can_accept_connection(const struct port *p) {
    const struct server *s = p->server;
    if (s->connections >= s->connections_max || s->starved) {
        return false;
    }
    return p->tunnel != NULL ? nl_tunnel_state(p->tunnel) == NL_TUNNEL_OPEN
                             : s->n_tunnels < TUNNELS_MAX;
}

static void on_connection(uv_poll_t *handle, int status, int events) {
    struct port *p = handle->data;
    struct server *s = p->server;
    bool resting = uv_now(s->loop) < p->rest_until_ms;
    (void)status;
    (void)events;
    if (can_accept_connection(p) && p->tunnel == NULL && !resting) {
        p->tunnel = start_tunnel(p);
        return;
    }
    for (; can_accept_connection(p); s->connections++) {
        int fd = accept_connection(p);
        if (fd < 0) {
            s->starved = errno != EAGAIN && errno != ECONNABORTED;
            return;
        }
        if (p->tunnel != NULL) {
            nl_tunnel_add(p->tunnel, fd);
        } else {
            nl_mux_reset_socket(fd);
        }
    }
}

// Returns false if the tunnel has ended and was freed.
static bool step_tunnel(struct port *p, struct nl_tunnel *t) {
    bool alive = nl_tunnel_step(t);
    enum nl_tunnel_state state = nl_tunnel_state(t);
    if (state == NL_TUNNEL_FAILED) {
        start_backoff(p);
    } else if (state == NL_TUNNEL_OPEN) {
        p->rest_ms = 0;
    }
    if (p->tunnel == t && state >= NL_TUNNEL_RETIRED) {
        p->tunnel = NULL;
    }
    p->server->connections += nl_tunnel_connections(t);
    if (!alive) {
        nl_tunnel_free(t);
    }
    return alive;
}

static void on_step(uv_prepare_t *handle) {
    struct server *s = handle->data;
    s->connections = 0;
    for (size_t i = s->n_tunnels; i-- > 0;) {
        if (!step_tunnel(s->tunnels[i].port, s->tunnels[i].tunnel)) {
            s->tunnels[i] = s->tunnels[--s->n_tunnels];
        }
    }
    for (struct port *p = s->ports; !s->stopping && p < s->ports + s->n_ports; p++) {
        bool wanted = can_accept_connection(p);
        if (wanted != (uv_is_active((uv_handle_t *)&p->poll) != 0)) {
            uv_poll_start(&p->poll, wanted ? UV_READABLE : 0, on_connection);
        }
    }
    if (s->stopping && s->n_tunnels == 0) {
        uv_stop(s->loop);
    }
}

static void on_tick(uv_timer_t *timer) {
    struct server *s = timer->data;
    s->starved = false;
}

static void on_interrupt(void *user, unsigned count) {
    struct server *s = user;
    (void)count;
    if (s->stopping) {
        return;
    }
    s->stopping = true;
    for (struct port *p = s->ports; p < s->ports + s->n_ports; p++) {
        uv_close((uv_handle_t *)&p->poll, NULL);
        close_listener(p->listener);
    }
    for (size_t i = 0; i < s->n_tunnels; i++) {
        nl_tunnel_stop(s->tunnels[i].tunnel);
    }
    nl_interrupt_close();  // a second signal now ends this process
}

static bool open_port(struct server *s, struct nl_listener *l) {
    struct port *p = &s->ports[s->n_ports];
    const char *problem = open_listener(l);
    *p = (struct port){.server = s, .listener = l, .poll.data = p};
    if (problem == NULL && uv_poll_init(s->loop, &p->poll, l->fd) != 0) {
        close_listener(l);
        problem = "out of memory";
    }
    if (problem != NULL) {
        nl_cli_fail(s->cli, &(struct nl_failure){.code = "IO", .next = "choose another address"},
                    "cannot listen on %s: %s", l->local, problem);
    }
    return problem == NULL;
}

static int serve_ports(struct server *s, struct nl_listener *listeners, size_t n) {
    const char *agent = s->plan->spec.agent_id;
    for (; s->n_ports < n; s->n_ports++) {
        if (!open_port(s, &listeners[s->n_ports])) {
            on_interrupt(s, 0);
            return NL_EXIT_FAILED;
        }
    }
    for (const struct nl_listener *l = listeners; l < listeners + n; l++) {
        nl_output_result(s->cli,
                         json_pack("{s:o, s:s, s:o}", "listen", nl_output_string(l->local), "agent",
                                   agent, "target", nl_output_string(l->target)),
                         "Forwarding %s to %s on %s\n", l->local, l->target, agent);
    }
    fflush(stdout);
    s->step.data = s->tick.data = s;
    uv_prepare_init(s->loop, &s->step);
    uv_prepare_start(&s->step, on_step);
    uv_timer_init(s->loop, &s->tick);
    uv_timer_start(&s->tick, on_tick, TICK_MS, TICK_MS);
    uv_run(s->loop, UV_RUN_DEFAULT);
    uv_close((uv_handle_t *)&s->step, NULL);
    uv_close((uv_handle_t *)&s->tick, NULL);
    return 128 + SIGINT;
}

int nl_listeners_serve(const struct nl_cli *cli, const struct nl_run_plan *plan,
                       struct nl_listener *listeners, size_t n) {
    struct server s = {.cli = cli,
                       .plan = plan,
                       .loop = nl_client_loop(plan->client),
                       .search.client = plan->client,
                       .connections_max = nl_mux_raise_file_limit()};
    int rc = NL_EXIT_FAILED;
    nl_run_connect_to_owner(plan->client, plan->spec.agent_id);
    if (nl_interrupt_watch(s.loop, on_interrupt, &s) == NL_OK) {
        rc = serve_ports(&s, listeners, n);
    } else {
        nl_cli_fail(cli, &(struct nl_failure){.code = "IO"}, "cannot watch for signals");
    }
    nl_client_free(plan->client);
    return rc;
}
