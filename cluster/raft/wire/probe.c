#include "cluster/raft/wire/probe.h"

#include <stdlib.h>
#include <utlist.h>

#include "common/base/clock.h"

// A probe must end before the probed node's handshake timeout. A running node closes the connection
// after that timeout, and the probe would then report it as stopped.
enum { PROBE_MS = 1000 };

struct nl_probe {
    struct nl_probes *probes;
    uint64_t id;
    uint64_t deadline_ms;
    uv_tcp_t tcp;
    uv_connect_t connect;
    char byte;
    struct nl_probe *prev, *next;
};

static void on_probe_closed(uv_handle_t *handle) {
    struct nl_probe *probe = handle->data;
    struct nl_probes *probes = probe->probes;
    DL_DELETE(probes->list, probe);
    free(probe);
    if (probes->list == NULL) {
        probes->on_empty(probes->user);
    }
}

// Ends the probe with the libuv error `status`. Local errors, such as a missing route, are not
// reported, because they prove nothing about the member.
static void finish_probe(struct nl_probe *probe, int status) {
    bool refused = status == UV_ECONNREFUSED || status == UV_ECONNRESET || status == UV_EOF;
    if (uv_is_closing((uv_handle_t *)&probe->tcp)) {
        return;
    }
    uv_close((uv_handle_t *)&probe->tcp, on_probe_closed);
    if (refused && nl_clock_mono_ms() < probe->deadline_ms) {
        probe->probes->on_refused(probe->probes->user, probe->id);
    }
}

static void on_alloc(uv_handle_t *handle, size_t suggested, uv_buf_t *buf) {
    struct nl_probe *probe = handle->data;
    (void)suggested;
    *buf = uv_buf_init(&probe->byte, 1);
}

static void on_probe_read(uv_stream_t *stream, ssize_t n, const uv_buf_t *buf) {
    (void)buf;
    if (n != 0) {
        finish_probe(stream->data, n < 0 ? (int)n : UV_EPROTO);
    }
}

static void on_connected(uv_connect_t *request, int status) {
    struct nl_probe *probe = request->data;
    if (status == 0) {
        status = uv_read_start((uv_stream_t *)&probe->tcp, on_alloc, on_probe_read);
    }
    if (status != 0) {
        finish_probe(probe, status);
    }
}

void nl_probes_start(struct nl_probes *probes, uint64_t id,
                     const struct sockaddr_storage *address) {
    struct nl_probe *probe;
    DL_FOREACH (probes->list, probe) {
        if (probe->id == id) {
            finish_probe(probe, UV_ECANCELED);
        }
    }
    probe = calloc(1, sizeof *probe);
    if (probe == NULL || uv_tcp_init(probes->loop, &probe->tcp) != 0) {
        free(probe);
        return;
    }
    probe->probes = probes;
    probe->id = id;
    probe->deadline_ms = nl_clock_mono_ms() + PROBE_MS;
    probe->tcp.data = probe->connect.data = probe;
    DL_APPEND(probes->list, probe);
    // libuv reports a refusal through the callback, even if connect(2) returns it at once.
    if (uv_tcp_connect(&probe->connect, &probe->tcp, (const struct sockaddr *)address,
                       on_connected) != 0) {
        finish_probe(probe, UV_ECANCELED);
    }
}

void nl_probes_sweep(struct nl_probes *probes, uint64_t now_ms) {
    struct nl_probe *probe;
    DL_FOREACH (probes->list, probe) {
        if (now_ms >= probe->deadline_ms) {
            finish_probe(probe, UV_ETIMEDOUT);
        }
    }
}

void nl_probes_abort(struct nl_probes *probes) {
    nl_probes_sweep(probes, UINT64_MAX);
}
