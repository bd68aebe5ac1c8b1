// Channel arguments, and the reasons for their values.

#include <assert.h>

#include "common/rpc/internal.h"

// A dead peer is noticed within 13 s, also while no call is open.
#define KEEPALIVE_MS 10000
#define KEEPALIVE_TIMEOUT_MS 3000
// Anything received restarts the interval. Clients ping first, so that servers only answer. With
// equal intervals, both sides often ping at the same time.
#define CLIENT_KEEPALIVE_MS 9500
// To a server that cut us off for these pings; its default is to bear one in 5 minutes, and only
// while a call is open. Meanwhile TCP finds out a dead host (client.c); gRPC gives it this timeout,
// too, and a shorter one would make the first lost packet the last.
#define FEW_KEEPALIVE_MS 330000
#define FEW_KEEPALIVE_TIMEOUT_MS 30000
// Clients ping about every 10 s; gRPC's default minimum (5 min) would cut them off for it.
#define PING_INTERVAL_MIN_MS 5000
// A connection that says nothing holds a descriptor for so long.
#define HANDSHAKE_TIMEOUT_MS 10000
// What an attempt to connect may take, TLS and HTTP/2 included: gRPC makes that of the "minimal
// backoff". Busy nodes and long ways need it; a SYN that is lost is sent again after a second.
#define CONNECT_MS 2000
// gRPC's default for the same limit. A longer backoff would extend it.
#define DEFAULT_CONNECT_MS 20000
#define METADATA_BYTES_MAX (16 * 1024)
// Without large windows: what one stream may have in flight towards us beyond the posted RECV.
#define LOOKAHEAD_BYTES (256 * 1024)
// gRPC's default of 16 KiB cuts a chunk of output into 16 frames, each with its own reads.
// Larger write buffers and read sizes gain nothing beyond that.
#define FRAME_BYTES_MAX (256 * 1024)
// What is read at once. By default the buffer of a connection that sends much grows to 4 MiB.
#define READ_BYTES_MAX (128 * 1024)

static void add_int(struct nl_rpc_args *args, const char *key, int value) {
    assert(args->count < NL_RPC_ARGS_MAX);
    grpc_arg *arg = &args->list[args->count++];
    *arg = (grpc_arg){.type = GRPC_ARG_INTEGER, .key = (char *)(uintptr_t)key};
    arg->value.integer = value;
}

static void add_string(struct nl_rpc_args *args, const char *key, const char *value) {
    assert(args->count < NL_RPC_ARGS_MAX);
    grpc_arg *arg = &args->list[args->count++];
    *arg = (grpc_arg){.type = GRPC_ARG_STRING, .key = (char *)(uintptr_t)key};
    arg->value.string = (char *)(uintptr_t)value;
}

static int as_int(uint32_t value) {
    return value > INT32_MAX ? INT32_MAX : (int)value;
}

// In gRPC 1.51 only the bandwidth probe raises the window of a connection. Without it, that window
// is 64 KiB plus the messages that are arriving, whatever the lookahead is. With it, every stream
// has a window of 4 MiB or more, so the application's own credit has to bound its memory.
static void add_windows(struct nl_rpc_args *args, bool large) {
    add_int(args, GRPC_ARG_HTTP2_BDP_PROBE, large);
    add_int(args, GRPC_ARG_HTTP2_STREAM_LOOKAHEAD_BYTES, LOOKAHEAD_BYTES);
}

static void add_common(struct nl_rpc_args *args, const struct nl_rpc_limits *limits, bool few_pings,
                       bool large_windows) {
    add_int(args, GRPC_ARG_MAX_RECEIVE_MESSAGE_LENGTH, as_int(limits->message_bytes_max));
    add_int(args, GRPC_ARG_MAX_SEND_MESSAGE_LENGTH, as_int(limits->message_bytes_max));
    add_int(args, GRPC_ARG_MAX_METADATA_SIZE, METADATA_BYTES_MAX);
    int timeout_ms = few_pings ? FEW_KEEPALIVE_TIMEOUT_MS : KEEPALIVE_TIMEOUT_MS;
    add_int(args, GRPC_ARG_KEEPALIVE_TIMEOUT_MS, timeout_ms);
    add_int(args, GRPC_ARG_KEEPALIVE_PERMIT_WITHOUT_CALLS, few_pings ? 0 : 1);
    // With the default of 2 a stopped peer goes unnoticed: the third ping waits for data.
    add_int(args, GRPC_ARG_HTTP2_MAX_PINGS_WITHOUT_DATA, 0);
    add_int(args, GRPC_ARG_HTTP2_MAX_FRAME_SIZE, FRAME_BYTES_MAX);
    add_windows(args, large_windows);
    const struct nl_grpc_limits extra = {.metadata_bytes_max = METADATA_BYTES_MAX,
                                         .keepalive_timeout_ms = timeout_ms,
                                         .probes_bandwidth = large_windows};
    assert(args->count + NL_GRPC_ARGS_MAX <= NL_RPC_ARGS_MAX);
    args->count += nl_grpc_extra_args(&extra, &args->list[args->count]);
}

void nl_rpc_args_server(struct nl_rpc_args *args, const struct nl_rpc_server_options *options,
                        const struct nl_rpc_limits *limits) {
    args->count = 0;
    add_common(args, limits, false, options->large_windows);
    add_int(args, GRPC_ARG_KEEPALIVE_TIME_MS, KEEPALIVE_MS);
    add_int(args, GRPC_ARG_HTTP2_MIN_RECV_PING_INTERVAL_WITHOUT_DATA_MS, PING_INTERVAL_MIN_MS);
    uint32_t streams = options->streams_per_connection_max;
    add_int(args, GRPC_ARG_MAX_CONCURRENT_STREAMS, streams > 0 ? as_int(streams) : 512);
    // It would inflate a message before it looks at its size: see inflate.c.
    add_int(args, GRPC_ARG_ENABLE_PER_MESSAGE_DECOMPRESSION, 0);
    add_int(args, GRPC_ARG_SERVER_HANDSHAKE_TIMEOUT_MS, HANDSHAKE_TIMEOUT_MS);
    add_int(args, GRPC_ARG_TCP_MAX_READ_CHUNK_SIZE, READ_BYTES_MAX);
    // Otherwise two servers share one port and nobody is told.
    add_int(args, GRPC_ARG_ALLOW_REUSEPORT, 0);
}

void nl_rpc_args_channel(struct nl_rpc_args *args, const struct nl_rpc_channel_options *options,
                         const struct nl_rpc_limits *limits, bool few_pings) {
    args->count = 0;
    // The bandwidth probe is a ping.
    add_common(args, limits, few_pings, options->large_windows && !few_pings);
    add_int(args, GRPC_ARG_KEEPALIVE_TIME_MS, few_pings ? FEW_KEEPALIVE_MS : CLIENT_KEEPALIVE_MS);
    add_int(args, GRPC_ARG_USE_LOCAL_SUBCHANNEL_POOL, 1);
    // A retry below us would make "may have happened" out of "did not happen" (P13), and it
    // buffers what was sent.
    add_int(args, GRPC_ARG_ENABLE_RETRIES, 0);
    // https_proxy is meant for the internet, not for the cluster; client.c applies the proxy
    // setting. Service configs are not looked up in DNS.
    add_int(args, GRPC_ARG_ENABLE_HTTP_PROXY, 0);
    add_int(args, GRPC_ARG_SERVICE_CONFIG_DISABLE_RESOLUTION, 1);
    if (options->compress) {
        add_int(args, GRPC_COMPRESSION_CHANNEL_DEFAULT_ALGORITHM, GRPC_COMPRESS_GZIP);
    }
    uint32_t backoff = options->connect_backoff_ms_max;
    if (backoff > 0) {
        uint32_t initial = backoff < 1000 ? backoff : 1000;
        add_int(args, GRPC_ARG_INITIAL_RECONNECT_BACKOFF_MS, as_int(initial));
        add_int(args, GRPC_ARG_MIN_RECONNECT_BACKOFF_MS, CONNECT_MS);
        add_int(args, GRPC_ARG_MAX_RECONNECT_BACKOFF_MS, as_int(backoff));
    } else if (options->single_attempt) {
        // Otherwise a retired channel (client.c) connects again the moment its attempt fails.
        add_int(args, GRPC_ARG_INITIAL_RECONNECT_BACKOFF_MS, DEFAULT_CONNECT_MS);
    }
    if (options->tls != NULL && options->tls->server_name != NULL) {
        add_string(args, GRPC_SSL_TARGET_NAME_OVERRIDE_ARG, options->tls->server_name);
    }
}

grpc_channel_args nl_rpc_args_core(struct nl_rpc_args *args) {
    return (grpc_channel_args){.num_args = args->count, .args = args->list};
}

void nl_rpc_limits_default(struct nl_rpc_limits *limits) {
    if (limits->message_bytes_max == 0) {
        limits->message_bytes_max = 4u << 20;
    }
    if (limits->unpacked_bytes_max == 0) {
        limits->unpacked_bytes_max = 32u << 20;
    }
    if (limits->recv_queue_max == 0) {
        limits->recv_queue_max = 64;
    }
    if (limits->send_queue_bytes_max == 0) {
        limits->send_queue_bytes_max = 1u << 20;
    }
}
