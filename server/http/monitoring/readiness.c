#include "server/http/monitoring/readiness.h"

#include <errno.h>
#include <netdb.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

#include "common/base/clock.h"
#include "common/base/err.h"
#include "common/base/fs.h"
#include "common/http/http.h"
#include "common/net/dns.h"
#include "common/proto/feature_version.h"
#include "server/node/node_life.h"

enum {
    FRESH_MS = 1000,
    CONNECT_MS = 1000,
    CALL_MS = 1000,
    KEPT_MS = 100,
    ANSWER_MS = 3000,
    WAITERS_MAX = 64,
    WHY_LEN = 160
};

struct checks {
    char grpc[WHY_LEN], raft[WHY_LEN], disk[WHY_LEN];  // "": well
};

struct nl_readiness {
    struct nl_server *server;
    uv_work_t work;
    uv_timer_t timer;  // of the round under way
    bool working, closed, timer_gone;
    struct nl_rpc_call *call;                        // to the own gRPC port; NULL: none
    uint64_t checked_ms;                             // 0: never
    struct checks known;                             // of the last round
    char *grpc_address, *raft_address, *probe_path;  // for the pool; owned
    struct checks found;                             // the pool's, until the round is over
    struct nl_http_request *waiting[WAITERS_MAX];    // references
    size_t n_waiting;
};

// ---- in the pool -----------------------------------------------------------

// The kernel takes a connection that the node then closes at once, because it has too many of them
// or no descriptors.
static bool is_kept(int fd) {
    struct pollfd p = {.fd = fd, .events = POLLIN | POLLRDHUP};
    return poll(&p, 1, KEPT_MS) <= 0 || (p.revents & (POLLRDHUP | POLLHUP | POLLERR)) == 0;
}

static bool connects(const struct addrinfo *to, int *ret_errno) {
    int fd = socket(to->ai_family, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
    if (fd < 0) {
        *ret_errno = errno;
        return false;
    }
    struct pollfd p = {.fd = fd, .events = POLLOUT};
    int error = connect(fd, to->ai_addr, to->ai_addrlen) == 0 ? 0 : errno;
    if (error == EINPROGRESS) {
        socklen_t len = sizeof error;
        error = poll(&p, 1, CONNECT_MS) == 1 ? 0 : ETIMEDOUT;
        if (error == 0) {
            getsockopt(fd, SOL_SOCKET, SO_ERROR, &error, &len);
        }
    }
    if (error == 0 && !is_kept(fd)) {
        error = ECONNRESET;
    }
    close(fd);
    *ret_errno = error;
    return error == 0;
}

// A listener on all addresses is asked on loopback, as the kernel takes 0.0.0.0 and [::].
static void try_port(const char *address, char why[WHY_LEN]) {
    char *host = NULL;
    uint16_t port = 0;
    struct nl_dns_result found = {0};
    int error = EINVAL;
    bool resolved =
        nl_parse_address(address, &host, &port) == NL_OK && nl_dns_resolve(host, port, &found);
    free(host);
    if (!resolved) {
        snprintf(why, WHY_LEN, "%.150s", found.error);
        return;
    }
    bool ok = false;
    for (const struct addrinfo *to = found.list; to != NULL && !ok; to = to->ai_next) {
        ok = connects(to, &error);
    }
    if (!ok) {
        bool closes = error == ECONNRESET;
        snprintf(why, WHY_LEN, "%.90s %s%s", address,
                 closes ? "closes new connections: its connection limit is reached"
                        : "does not answer: ",
                 closes ? "" : strerror(error));
    }
}

static void try_disk(const char *path, char why[WHY_LEN]) {
    int rv = nl_fs_write_atomic(path, "ready\n", 6, 0600);
    if (rv != NL_OK) {
        snprintf(why, WHY_LEN, "the data directory can't be written: %s", nl_strerror(rv));
    }
}

static void on_work(uv_work_t *work) {
    struct nl_readiness *r = work->data;
    memset(&r->found, 0, sizeof r->found);
    try_port(r->grpc_address, r->found.grpc);
    try_port(r->raft_address, r->found.raft);
    try_disk(r->probe_path, r->found.disk);
}

// ---- answers ---------------------------------------------------------------

static const char *quorum_problem(struct nl_server *server, bool *ret_full,
                                  char text[NL_SERVING_TEXT]) {
    struct nl_cluster_status status;
    *ret_full = false;
    if (server->stopping || server->cluster == NULL) {
        return "this node is stopping";
    }
    nl_cluster_status(server->cluster, &status);
    *ret_full = status.disk_full;
    const char *problem = nl_node_life_problem(server->life, text);
    if (problem == NULL && nl_cluster_rules(server->cluster, NULL) < NL_FEATURE_VERSION_OLDEST) {
        return NL_UPGRADE_INCOMPLETE;
    }
    return problem;
}

// Texts are our own or the C library's: nothing in them has to be escaped but what %s can't have.
static void answer(struct nl_readiness *r, struct nl_http_request *request, bool in_time) {
    char text[1024], why[NL_SERVING_TEXT];
    bool full;
    const char *quorum = quorum_problem(r->server, &full, why);
    const char *late = "the check timed out";
    const char *checks[] = {
        in_time ? r->known.grpc : late,
        in_time ? r->known.raft : late,
        quorum != NULL ? quorum : "",
        !in_time                   ? late
        : r->known.disk[0] != '\0' ? r->known.disk
        : full                     ? "the disk is nearly full: this node can't lead"
                                   : "",
    };
    static const char *const names[] = {"grpc_port", "raft_port", "quorum", "disk"};
    bool ready = true;
    for (size_t i = 0; i < 4; i++) {
        ready = ready && checks[i][0] == '\0';
    }
    size_t len =
        (size_t)snprintf(text, sizeof text, "{\"ready\":%s,\"checks\":{", ready ? "true" : "false");
    for (size_t i = 0; i < 4; i++) {
        len += (size_t)snprintf(text + len, sizeof text - len, "%s\"%s\":\"%s\"", i > 0 ? "," : "",
                                names[i], checks[i][0] == '\0' ? "ok" : checks[i]);
    }
    len += (size_t)snprintf(text + len, sizeof text - len, "}}\n");
    nl_http_reply(request, ready ? 200 : 503, "application/json", text, len);
}

static void answer_all(struct nl_readiness *r, bool in_time) {
    for (size_t i = 0; i < r->n_waiting; i++) {
        if (!r->closed) {
            answer(r, r->waiting[i], in_time);
        }
        nl_http_request_unref(r->waiting[i]);
    }
    r->n_waiting = 0;
}

// ---- rounds ----------------------------------------------------------------

static void maybe_free(struct nl_readiness *r) {
    if (!r->closed || r->working || r->call != NULL || !r->timer_gone) {
        return;
    }
    free(r->grpc_address);
    free(r->raft_address);
    free(r->probe_path);
    free(r);
}

static void end_round(struct nl_readiness *r) {
    uv_timer_stop(&r->timer);
    r->known = r->found;
    r->checked_ms = nl_clock_mono_ms();
    answer_all(r, true);
}

static void on_called(void *user, const struct nl_rpc_status *status) {
    struct nl_readiness *r = user;
    r->call = NULL;
    if (r->closed) {
        maybe_free(r);
        return;
    }
    if (status->code != NL_RPC_OK) {
        snprintf(r->found.grpc, WHY_LEN, "%.90s accepts connections but does not serve: %s",
                 r->grpc_address, nl_rpc_code_name(status->code));
    }
    end_round(r);
}

// That the kernel takes connections for a port says nothing of who listens there.
static void on_worked(uv_work_t *work, int status) {
    struct nl_readiness *r = work->data;
    r->working = false;
    if (r->closed) {
        maybe_free(r);
    } else if (status != 0) {
        uv_timer_stop(&r->timer);
        answer_all(r, false);
    } else if (r->found.grpc[0] != '\0' || r->server->draining ||
               nl_rpc_server_check(r->server->grpc, r->grpc_address, CALL_MS, on_called, r,
                                   &r->call) != NL_OK) {
        end_round(r);
    }
}

// The disk hangs: the round goes on, but nobody is kept waiting for it.
static void on_late(uv_timer_t *timer) {
    struct nl_readiness *r = timer->data;
    r->checked_ms = 0;
    answer_all(r, false);
}

static void begin_round(struct nl_readiness *r) {
    uv_timer_start(&r->timer, on_late, ANSWER_MS, 0);
    if (r->working || r->call != NULL) {
        return;  // the one before hangs
    }
    r->work.data = r;
    r->working = uv_queue_work(r->server->loop, &r->work, on_work, on_worked) == 0;
}

void nl_readiness_answer(struct nl_readiness *r, struct nl_http_request *request) {
    uint64_t now = nl_clock_mono_ms();
    if (r->checked_ms != 0 && now - r->checked_ms < FRESH_MS) {
        answer(r, request, true);
        return;
    }
    if (r->n_waiting == WAITERS_MAX) {
        nl_http_fail(request, 503, "busy", NULL,
                     "too many readiness checks are in progress (at most %d); try again",
                     WAITERS_MAX);
        return;
    }
    nl_http_request_ref(request);
    r->waiting[r->n_waiting++] = request;
    if (r->n_waiting == 1) {
        begin_round(r);
    }
}

// ---- life ------------------------------------------------------------------

static void on_timer_closed(uv_handle_t *handle) {
    struct nl_readiness *r = handle->data;
    r->timer_gone = true;
    maybe_free(r);
}

void nl_readiness_close(struct nl_readiness *r) {
    if (r != NULL) {
        r->closed = true;
        if (r->call != NULL) {
            nl_rpc_call_cancel(r->call);
        }
        answer_all(r, false);
        uv_close((uv_handle_t *)&r->timer, on_timer_closed);
    }
}

struct nl_readiness *nl_readiness_new(struct nl_server *server) {
    const struct nl_settings *s = server->settings;
    struct nl_readiness *r = calloc(1, sizeof *r);
    if (r == NULL) {
        return NULL;
    }
    r->server = server;
    r->grpc_address = strdup(s->grpc_address);
    r->raft_address = strdup(s->raft_address);
    if (r->grpc_address == NULL || r->raft_address == NULL ||
        asprintf(&r->probe_path, "%s/readyz", s->data_dir) < 0) {
        free(r->grpc_address);
        free(r->raft_address);
        free(r);
        return NULL;
    }
    uv_timer_init(server->loop, &r->timer);
    r->timer.data = r;
    return r;
}
