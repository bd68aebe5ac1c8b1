// What a server counts of its calls, by method and code: both are few. A method that does not exist
// is named by the client, so those are one number.

#include "common/base/clock.h"
#include "common/rpc/internal.h"

void nl_rpc_figures_add(const struct nl_rpc_call *call, enum nl_rpc_code code) {
    size_t index = (size_t)code < NL_RPC_CODES ? (size_t)code : NL_RPC_UNKNOWN;
    if (call->route == NULL) {
        call->server->unknown_methods++;
        return;
    }
    struct nl_rpc_figures *figures = call->route->figures;
    figures->calls[index]++;
    if (call->route->method->kind == NL_RPC_UNARY) {
        nl_metrics_observe(&figures->times[index], nl_clock_mono_us() - call->started_us);
    }
}

static void write_calls(const struct nl_rpc_route *route, struct nl_metrics *m) {
    for (size_t code = 0; code < NL_RPC_CODES; code++) {
        if (route->figures->calls[code] > 0) {
            nl_metrics_count(m, route->figures->calls[code], "method", route->path + 1, "code",
                             nl_rpc_code_name((enum nl_rpc_code)code), NULL);
        }
    }
}

static void write_times(const struct nl_rpc_route *route, struct nl_metrics *m) {
    for (size_t code = 0; code < NL_RPC_CODES; code++) {
        const struct nl_metrics_histogram *times = &route->figures->times[code];
        if (nl_metrics_observed(times) > 0) {
            nl_metrics_times(m, times, "method", route->path + 1, "code",
                             nl_rpc_code_name((enum nl_rpc_code)code), NULL);
        }
    }
}

void nl_rpc_server_metrics(const struct nl_rpc_server *server, struct nl_metrics *m) {
    struct nl_rpc_server_stats stats;
    nl_rpc_server_stats(server, &stats);
    nl_metrics_family(m, NL_METRICS_COUNTER, "nodelink_rpc_calls_total",
                      "Finished gRPC calls and streams, by method and status code.");
    for (size_t i = 0; i < server->routes.count; i++) {
        write_calls(&server->routes.list[i], m);
    }
    nl_metrics_count(m, server->unknown_methods, "method", "unknown", "code", "UNIMPLEMENTED",
                     NULL);
    nl_metrics_family(m, NL_METRICS_HISTOGRAM, "nodelink_rpc_seconds",
                      "Duration of unary gRPC calls.");
    for (size_t i = 0; i < server->routes.count; i++) {
        write_times(&server->routes.list[i], m);
    }
    nl_metrics_gauge(m, "nodelink_rpc_calls_open", "gRPC calls and streams in progress.",
                     (double)stats.calls_open);
    nl_metrics_counter(m, "nodelink_rpc_bad_messages_total",
                       "Messages that could not be decoded; each ended its call.",
                       stats.bad_messages);
    nl_metrics_counter(
        m, "nodelink_connections_refused_total",
        "Connections closed immediately because of connections-max or a lack of file descriptors.",
        stats.connections_refused);
    nl_metrics_counter(
        m, "nodelink_strangers_closed_total",
        "Connections closed because unauthenticated clients used too many resources.",
        stats.strangers_closed);
    nl_metrics_gauge(m, "nodelink_connections_queued",
                     "New gRPC connections that wait for their handshake.",
                     (double)stats.connections_queued);
}
