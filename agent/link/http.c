#include "agent/link/http.h"

#include <nodelink/version.h>
#include <stdio.h>

#include "agent/link/link.h"
#include "common/base/clock.h"
#include "common/base/err.h"
#include "common/metrics/metrics.h"
#include "common/metrics/process.h"
#include "common/tls/tls_files.h"

enum { CONNECTIONS_MAX = 16, PAGE_BYTES_MAX = 256 * 1024, STOP_MS = 200 };

// Tasks can be given to it: a server has registered it, and the supervisor is there.
static bool is_connected(const struct nl_link_http *http) {
    enum nl_link_state state = nl_link_core_state(http->core);
    return state == NL_LINK_UP || state == NL_LINK_STOCK;
}

static void on_healthz(struct nl_http_request *request, void *user) {
    const struct nl_link_http *http = user;
    char text[320];
    bool connected = is_connected(http), attached = nl_link_core_attached(http->core);
    int n = snprintf(text, sizeof text,
                     "{\"status\":\"%s\",\"agent\":\"%s\",\"connected\":%s,\"supervisor\":%s}\n",
                     connected && attached ? "ok" : "unhealthy", http->agent_id,
                     connected ? "true" : "false", attached ? "true" : "false");
    nl_http_reply(request, connected && attached ? 200 : 503, "application/json", text, (size_t)n);
}

static int write_page(const struct nl_link_http *http, struct nl_buf *out) {
    const struct nl_link_stream_figures *f = &http->streams->figures;
    struct nl_metrics m;
    nl_metrics_begin(&m, out);
    nl_metrics_family(&m, NL_METRICS_GAUGE, "nodelink_agent_info",
                      "Always 1. The labels identify this agent and its version.");
    nl_metrics_count(&m, 1, "version", NL_VERSION, NULL);
    nl_metrics_gauge(&m, "nodelink_agent_connected",
                     "1 while this agent is registered with a node.", is_connected(http));
    nl_metrics_gauge(&m, "nodelink_agent_standby", "1 while this agent has a standby connection.",
                     nl_link_core_has_standby(http->core));
    nl_metrics_gauge(&m, "nodelink_agent_supervisor_attached",
                     "1 while the supervisor is connected and has reported its tasks.",
                     nl_link_core_attached(http->core));
    nl_metrics_gauge(&m, "nodelink_agent_epoch", "Highest registration epoch seen.",
                     (double)nl_link_core_epoch(http->core));
    nl_metrics_gauge(&m, "nodelink_agent_tasks",
                     "Tasks that are running here or whose result is not yet acknowledged.",
                     nl_link_core_tasks(http->core));
    nl_metrics_counter(&m, "nodelink_agent_connects_total", "Connection attempts.", f->connects);
    nl_metrics_counter(&m, "nodelink_connection_failures_total",
                       "Connections that ended before the node responded.", f->failures);
    nl_metrics_counter(&m, "nodelink_stream_errors_total",
                       "Established connections that ended with an error.", f->errors);
    nl_metrics_counter(&m, "nodelink_messages_received_total", "Messages received from nodes.",
                       f->received);
    nl_metrics_counter(&m, "nodelink_messages_sent_total", "Messages sent to nodes.", f->sent);
    nl_metrics_counter(&m, "nodelink_output_bytes_total", "Bytes of task output sent.",
                       f->output_bytes);
    uint64_t from_s, end_s = 0;
    if (http->cert_file != NULL) {
        (void)nl_tls_cert_times(http->cert_file, &from_s, &end_s);
        nl_metrics_family(
            &m, NL_METRICS_GAUGE, "nodelink_certificate_expiry_timestamp_seconds",
            "Expiry time of this agent's certificate in Unix seconds, or 0 if it is unreadable.");
        nl_metrics_count(&m, end_s, "certificate", "agent", NULL);
    }
    nl_metrics_gauge(&m, "nodelink_uptime_seconds",
                     "Seconds since the agent's link process started.",
                     (double)(nl_clock_mono_ms() - http->started_ms) / 1e3);
    nl_exporter_metrics(http->traces->exporter, &m);
    nl_process_metrics(&m);
    return nl_metrics_end(&m);
}

static void on_metrics(struct nl_http_request *request, void *user) {
    struct nl_buf page;
    nl_buf_init(&page, PAGE_BYTES_MAX);
    int rv = write_page(user, &page);
    if (rv == NL_OK) {
        nl_http_reply(request, 200, "text/plain; version=0.0.4; charset=utf-8", page.data,
                      page.len);
    } else {
        nl_http_fail(request, 500, "internal", NULL, "can't build the response: %s",
                     nl_strerror(rv));
    }
    nl_buf_close(&page);
}

static const struct nl_http_route ROUTES[] = {
    {"GET", "/healthz", on_healthz, NL_HTTP_PUBLIC},
    {"GET", "/metrics", on_metrics, NL_HTTP_PUBLIC},
    {NULL, NULL, NULL, 0},
};

int nl_link_http_open(struct nl_link_http *http, uv_loop_t *loop, const char *address,
                      char *error_text, size_t error_size) {
    const struct nl_http_options options = {.address = address,
                                            .routes = ROUTES,
                                            .user = http,
                                            .connections_max = CONNECTIONS_MAX,
                                            .body_bytes_max = 1024};
    http->started_ms = nl_clock_mono_ms();
    return address == NULL
               ? NL_OK
               : nl_http_server_new(loop, &options, &http->server, error_text, error_size);
}

static void on_stopped(void *user) {
    (void)user;
}

void nl_link_http_close(struct nl_link_http *http) {
    if (http->server != NULL) {
        nl_http_server_stop(http->server, STOP_MS, on_stopped, NULL);
        http->server = NULL;
    }
}
