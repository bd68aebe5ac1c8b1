// A client's channel and the start of its calls.

#include <assert.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <utlist.h>

#include "common/base/clock.h"
#include "common/base/thread.h"
#include "common/config/config.h"
#include "common/net/dns.h"
#include "common/net/proxy.h"
#include "common/net/race.h"
#include "common/rpc/internal.h"
#include "common/rpc/interpose/connect_options.h"

enum { RACE_AGAIN_MS = 3000 };  // the time that the winner of a race has for its handshake

struct nl_rpc_channel {  // loop only
    struct nl_rpc *rpc;
    char *target;
    struct nl_proxy *proxy;  // owned; NULL: the connection is direct
    char *host;  // to resolve: the target's or the proxy's; NULL: gRPC reads the target itself
    uint16_t port;
    char *addresses;  // of `host`, as a gRPC target; NULL until it is resolved
    uint64_t addresses_id;
    struct nl_race *race;      // between the addresses, while calls wait for it; or NULL
    uint64_t next_race_ms;     // unless the addresses change
    bool confirmed;            // a server has answered at `addresses`
    uv_timer_t *lookup_timer;  // polls the lookup while calls wait for it; NULL until needed
    size_t n_waiting;          // calls without a core
    struct nl_rpc_limits limits;
    struct nl_rpc_args args;
    char *server_name;              // in args
    struct nl_rpc_tls_files *tls;   // NULL: plain, or
    struct nl_rpc_tls_files *self;  // borrowed: of the server in this process that it goes to
    grpc_channel *core;             // NULL until `host` is resolved
    struct nl_rpc_call *calls;      // open ones
    size_t n_calls;
};

// ---- retired channels ------------------------------------------------------

// gRPC 1.51 never closes a socket whose channel was destroyed between the handshake and the
// server's first SETTINGS frame, so such a channel may finish connecting first.
// Beyond either limit, a channel is destroyed at once.
enum { RETIRED_CHECK_MS = 50, RETIRED_MS_MAX = 30000, RETIRED_MAX = 64 };

struct nl_rpc_retired {
    struct nl_rpc_retired *next;
    struct nl_rpc *rpc;
    grpc_channel *core;
    uv_timer_t timer;
    uint64_t deadline_ms;
    bool tls;
    char address[];
};

// A TLS handshake that the server has not answered is not waited for. That spares an overloaded
// server the work.
static bool may_await_settings(grpc_channel *core, const char *address, bool tls) {
    return grpc_channel_check_connectivity_state(core, 0) == GRPC_CHANNEL_CONNECTING &&
           nl_connect_is_established(address) && !(tls && nl_connect_is_unanswered(address));
}

static void on_retired_closed(uv_handle_t *timer) {
    struct nl_rpc_retired *retired = timer->data;
    nl_rpc_object_gone(retired->rpc);
    free(retired);
}

static void destroy_retired(struct nl_rpc_retired *retired) {
    LL_DELETE(retired->rpc->retired, retired);
    grpc_channel_destroy(retired->core);
    uv_close((uv_handle_t *)&retired->timer, on_retired_closed);
}

static void on_retired_check(uv_timer_t *timer) {
    struct nl_rpc_retired *retired = timer->data;
    if (uv_now(timer->loop) >= retired->deadline_ms ||
        !may_await_settings(retired->core, retired->address, retired->tls)) {
        destroy_retired(retired);
    }
}

static bool may_retire(const struct nl_rpc *rpc) {
    const struct nl_rpc_retired *each = NULL;
    unsigned count = 0;
    LL_COUNT(rpc->retired, each, count);
    return !rpc->closing && count < RETIRED_MAX;
}

// Destroys the channel, now or later. `address` is the peer of its TCP connection.
static void retire(struct nl_rpc *rpc, grpc_channel *core, const char *address, bool tls) {
    struct nl_rpc_retired *retired = NULL;
    if (may_retire(rpc) && may_await_settings(core, address, tls)) {
        retired = calloc(1, sizeof *retired + strlen(address) + 1);
    }
    if (retired == NULL) {
        grpc_channel_destroy(core);
        return;
    }
    retired->rpc = rpc;
    retired->core = core;
    retired->tls = tls;
    retired->deadline_ms = uv_now(rpc->loop) + RETIRED_MS_MAX;
    memcpy(retired->address, address, strlen(address) + 1);
    uv_timer_init(rpc->loop, &retired->timer);
    retired->timer.data = retired;
    uv_timer_start(&retired->timer, on_retired_check, RETIRED_CHECK_MS, RETIRED_CHECK_MS);
    LL_PREPEND(rpc->retired, retired);
    nl_rpc_object_born(rpc);
}

void nl_rpc_retired_destroy(struct nl_rpc *rpc) {
    while (rpc->retired != NULL) {
        destroy_retired(rpc->retired);
    }
}

// ---- channel ---------------------------------------------------------------

static grpc_arg string_arg(const char *key, const char *value) {
    return (grpc_arg){GRPC_ARG_STRING, (char *)(uintptr_t)key, {(char *)(uintptr_t)value}};
}

// The default authority is the name that TLS verifies. For a tunnel, this sets the arguments that
// gRPC's own proxy support would set. That support is not used because it lets no_proxy in the
// environment bypass the proxy, and cannot parse every password.
static grpc_channel *make_resolved(const struct nl_rpc_channel *channel,
                                   grpc_channel_credentials *credentials) {
    char header[NL_PROXY_HEADER_SIZE] = "";
    grpc_arg list[NL_RPC_ARGS_MAX + 3];
    grpc_channel_args args = {channel->args.count, list};
    const char *name = channel->server_name != NULL ? channel->server_name : channel->target;
    memcpy(list, channel->args.list, args.num_args * sizeof *list);
    list[args.num_args++] = string_arg(GRPC_ARG_DEFAULT_AUTHORITY, name);
    if (channel->proxy != NULL) {
        list[args.num_args++] = string_arg("grpc.http_connect_server", channel->target);
        nl_proxy_header(channel->proxy, header);
    }
    if (header[0] != '\0') {
        char *blank = strchr(header, ' ');  // gRPC adds its own after the colon
        memmove(blank, blank + 1, strlen(blank));
        list[args.num_args++] = string_arg("grpc.http_connect_headers", header);
    }
    grpc_channel *core = grpc_channel_create(channel->addresses, credentials, &args);
    explicit_bzero(header, sizeof header);
    return core;
}

static grpc_channel *make_core(struct nl_rpc_channel *channel) {
    grpc_channel_credentials *credentials = channel->tls != NULL ? nl_rpc_tls_channel(channel->tls)
                                            : channel->self != NULL
                                                ? nl_rpc_tls_self(channel->self)
                                                : grpc_insecure_credentials_create();
    grpc_channel_args args = nl_rpc_args_core(&channel->args);
    nl_connect_options_link();
    // gRPC starts its event engine's threads here. If one of them took a signal, the loop thread
    // could act on later events before the handler has run.
    sigset_t before = nl_thread_block_signals();
    grpc_channel *core = channel->host != NULL
                             ? make_resolved(channel, credentials)
                             : grpc_channel_create(channel->target, credentials, &args);
    pthread_sigmask(SIG_SETMASK, &before, NULL);
    grpc_channel_credentials_release(credentials);
    return core;
}

static void destroy_core(const struct nl_rpc_channel *channel) {
    const char *next_hop = channel->proxy != NULL ? channel->proxy->address : channel->target;
    // Calls that wait for this connection must fail now, so that they can use another one.
    if (channel->n_calls > 0) {
        grpc_channel_destroy(channel->core);
        return;
    }
    retire(channel->rpc, channel->core, next_hop, channel->tls != NULL);
}

void nl_rpc_channel_reconnect(struct nl_rpc_channel *channel) {
    if (channel->core != NULL) {
        destroy_core(channel);
        channel->core = make_core(channel);
    }
}

// gRPC's client credentials are fixed for a channel, so new files mean a new channel below. The
// calls of the old one go on.
static void renew_core(struct nl_rpc_channel *channel) {
    if (channel->tls != NULL && nl_rpc_tls_reload(channel->tls)) {
        nl_rpc_channel_reconnect(channel);
    }
}

// Points the channel at the addresses. A gRPC target has one address family, so IPv4 addresses in a
// mixed list are written as IPv4-mapped; gRPC opens an IPv4 socket for them if it has to.
static bool use_addresses(struct nl_rpc_channel *channel, const struct nl_dns_result *found,
                          unsigned first) {
    char text[NL_DNS_ADDRESSES_MAX * (NL_DNS_IP_SIZE + 16)];
    bool ipv6 = false;
    for (unsigned i = 0; i < found->count; i++) {
        ipv6 |= found->list[i].ai_family == AF_INET6;
    }
    size_t len = (size_t)snprintf(text, sizeof text, "%s", ipv6 ? "ipv6" : "ipv4");
    for (unsigned n = 0; n < found->count; n++) {
        unsigned i = (first + n) % found->count;
        const char *bracket = found->list[i].ai_family == AF_INET6 ? "[" : "[::ffff:";
        len += (size_t)snprintf(text + len, sizeof text - len, "%c%s%s%s:%u", n == 0 ? ':' : ',',
                                ipv6 ? bracket : "", found->ips[i], ipv6 ? "]" : "", channel->port);
    }
    if (channel->core != NULL && strcmp(channel->addresses, text) == 0) {
        return true;
    }
    char *addresses = strdup(text);
    if (addresses == NULL) {
        return false;
    }
    if (channel->core != NULL) {
        destroy_core(channel);
    }
    free(channel->addresses);
    channel->addresses = addresses;
    channel->addresses_id = found->id;
    channel->confirmed = false;
    channel->core = make_core(channel);
    return true;
}

static void on_lookup_timer_closed(uv_handle_t *timer) {
    nl_rpc_object_gone(timer->data);
    free(timer);
}

static void channel_close(struct nl_rpc_channel *channel) {
    if (channel->lookup_timer != NULL) {
        channel->lookup_timer->data = channel->rpc;
        uv_close((uv_handle_t *)channel->lookup_timer, on_lookup_timer_closed);
    }
    if (channel->core != NULL) {
        destroy_core(channel);
    }
    nl_race_free(channel->race);
    nl_rpc_tls_close(channel->tls);
    if (channel->proxy != NULL) {
        explicit_bzero(channel->proxy, sizeof *channel->proxy);
        free(channel->proxy);
    }
    free(channel->server_name);
    free(channel->addresses);
    free(channel->host);
    free(channel->target);
    free(channel);
}

// Copies what outlives the caller's options.
static int channel_init(struct nl_rpc_channel *channel, const char *target,
                        const struct nl_rpc_channel_options *options) {
    channel->target = strdup(target);
    const struct nl_proxy *proxy = nl_proxy_or_default(options->proxy);
    const char *next_hop = target;
    if (proxy->address[0] != '\0') {
        channel->proxy = malloc(sizeof *proxy);
        if (channel->proxy == NULL) {
            return NL_ENOMEM;
        }
        *channel->proxy = *proxy;
        next_hop = proxy->address;
    }
    if (channel->target == NULL ||
        nl_parse_address(next_hop, &channel->host, &channel->port) == NL_ENOMEM) {
        return NL_ENOMEM;
    }
    struct nl_rpc_channel_options copy = *options;
    struct nl_rpc_tls tls;
    if (options->tls != NULL) {
        char ignored[256];
        int rc = nl_rpc_tls_open(options->tls, false, &channel->tls, ignored, sizeof ignored);
        if (rc != NL_OK) {
            return rc;
        }
        tls = *options->tls;
        if (tls.server_name != NULL) {
            channel->server_name = strdup(tls.server_name);
            if (channel->server_name == NULL) {
                return NL_ENOMEM;
            }
            tls.server_name = channel->server_name;
        }
        copy.tls = &tls;
    }
    nl_rpc_args_channel(&channel->args, &copy, &channel->limits,
                        nl_rpc_pings_are_minded(channel->target));
    struct nl_dns_result found;
    if (channel->host == NULL) {
        channel->core = make_core(channel);
    } else if (nl_dns_poll(channel->host, channel->port, &found) == NL_DNS_FOUND &&
               !use_addresses(channel, &found, 0)) {
        return NL_ENOMEM;
    }
    return NL_OK;
}

static int open_channel(struct nl_rpc *rpc, const char *target,
                        const struct nl_rpc_channel_options *options, struct nl_rpc_tls_files *self,
                        struct nl_rpc_channel **ret) {
    static const struct nl_rpc_channel_options defaults;
    const struct nl_rpc_channel_options *o = options != NULL ? options : &defaults;
    struct nl_rpc_channel *channel = calloc(1, sizeof *channel);
    if (channel == NULL) {
        return NL_ENOMEM;
    }
    channel->rpc = rpc;
    channel->self = self;
    channel->limits = (struct nl_rpc_limits){
        .message_bytes_max = o->message_bytes_max,
        .unpacked_bytes_max = o->unpacked_bytes_max,
        .recv_queue_max = o->recv_queue_max,
        .send_queue_bytes_max = o->send_queue_bytes_max,
    };
    nl_rpc_limits_default(&channel->limits);
    int rc = channel_init(channel, target, o);
    if (rc != NL_OK) {
        channel_close(channel);
        return rc;
    }
    nl_rpc_object_born(rpc);
    *ret = channel;
    return NL_OK;
}

int nl_rpc_channel_new(struct nl_rpc *rpc, const char *target,
                       const struct nl_rpc_channel_options *options, struct nl_rpc_channel **ret) {
    return open_channel(rpc, target, options, NULL, ret);
}

int nl_rpc_channel_to_self(struct nl_rpc *rpc, const char *target, struct nl_rpc_tls_files *self,
                           struct nl_rpc_channel **ret) {
    return open_channel(rpc, target, NULL, self, ret);
}

static void unlink_call(struct nl_rpc_call *call) {
    if (call->channel == NULL) {
        return;
    }
    call->channel->n_calls--;
    *call->channel_link = call->channel_next;
    if (call->channel_next != NULL) {
        call->channel_next->channel_link = call->channel_link;
    }
    call->channel = NULL;
}

static void link_call(struct nl_rpc_channel *channel, struct nl_rpc_call *call) {
    call->channel = channel;
    call->channel_next = channel->calls;
    call->channel_link = &channel->calls;
    if (channel->calls != NULL) {
        channel->calls->channel_link = &call->channel_next;
    }
    channel->calls = call;
    channel->n_calls++;
}

size_t nl_rpc_channel_calls(const struct nl_rpc_channel *channel) {
    return channel->n_calls;
}

void nl_rpc_channel_free(struct nl_rpc_channel *channel) {
    if (channel == NULL) {
        return;
    }
    while (channel->calls != NULL) {
        struct nl_rpc_call *call = channel->calls;
        nl_rpc_channel_stop_waiting(call);
        unlink_call(call);
        nl_rpc_call_cancel(call);
    }
    struct nl_rpc *rpc = channel->rpc;
    channel_close(channel);
    nl_rpc_object_gone(rpc);
}

void nl_rpc_channel_reset_backoff(struct nl_rpc_channel *channel) {
    if (channel->core != NULL) {
        grpc_channel_reset_connect_backoff(channel->core);
        grpc_channel_check_connectivity_state(channel->core, 1);
    }
}

bool nl_rpc_channel_is_connected(const struct nl_rpc_channel *channel) {
    return channel->core != NULL &&
           grpc_channel_check_connectivity_state(channel->core, 0) == GRPC_CHANNEL_READY;
}

void nl_rpc_channel_answered(struct nl_rpc_call *call) {
    struct nl_rpc_channel *channel = call->channel;
    if (channel != NULL && channel->host != NULL && !channel->confirmed &&
        nl_rpc_channel_is_connected(channel)) {
        channel->confirmed = true;
        nl_dns_confirm(channel->host, channel->addresses_id);
    }
}

void nl_rpc_channel_call_ends(struct nl_rpc_call *call) {
    if (call->code == NL_RPC_OK) {
        nl_rpc_channel_answered(call);
    }
    if (call->code == NL_RPC_UNAVAILABLE && call->never_sent &&
        call->reason == NL_RPC_REASON_UNREPORTED) {
        nl_rpc_call_set_reason(call, NL_RPC_REASON_NOT_CONNECTED);
    }
    if (call->channel != NULL && call->code == NL_RPC_UNAVAILABLE) {
        nl_rpc_pings_call_ended(call->core, call->channel->target);
    }
}

bool nl_rpc_status_is_reset(const struct nl_rpc_status *status) {
    return strstr(status->message, "RST_STREAM") != NULL;
}

void nl_rpc_channel_call_gone(struct nl_rpc_call *call) {
    unlink_call(call);
    nl_rpc_object_gone(call->rpc);
}

// ---- calls -----------------------------------------------------------------

static const struct nl_rpc_call_options default_options;

static int set_options(struct nl_rpc_call *call, const struct nl_rpc_call_options *options) {
    if (options->wait_for_ready) {
        call->initial_flags = GRPC_INITIAL_METADATA_WAIT_FOR_READY |
                              GRPC_INITIAL_METADATA_WAIT_FOR_READY_EXPLICITLY_SET;
    }
    if (options->timeout_ms > 0) {
        int64_t ms = options->timeout_ms > INT64_MAX ? INT64_MAX : (int64_t)options->timeout_ms;
        call->deadline =
            gpr_time_add(gpr_now(GPR_CLOCK_MONOTONIC), gpr_time_from_millis(ms, GPR_TIMESPAN));
    }
    call->holds_request = options->withdrawable;
    call->wants_heartbeats = options->heartbeat_ms > 0;
    int rc = nl_rpc_outgoing_init(&call->outgoing, options->metadata);
    if (rc == NL_OK && call->wants_heartbeats) {
        rc = nl_rpc_heartbeat_add_header(&call->outgoing, options->heartbeat_ms);
    }
    if (rc == NL_OK) {
        rc = nl_rpc_early_status_request(call, options->metadata);
    }
    return rc;
}

// A call that waits for start_waiting_calls.
static int make_call(struct nl_rpc_channel *channel, const ProtobufCServiceDescriptor *service,
                     const char *method, const struct nl_rpc_call_options *options,
                     struct nl_rpc_call **ret) {
    const ProtobufCMethodDescriptor *descriptor =
        protobuf_c_service_descriptor_get_method_by_name(service, method);
    if (descriptor == NULL) {
        return NL_EINVAL;
    }
    struct nl_rpc_call *call = nl_rpc_call_new(channel->rpc, true, &channel->limits);
    if (call == NULL) {
        return NL_ENOMEM;
    }
    int rc = set_options(call, options != NULL ? options : &default_options);
    if (rc == NL_OK && asprintf(&call->path, "/%s/%s", service->name, method) < 0) {
        call->path = NULL;
        rc = NL_ENOMEM;
    }
    if (rc != NL_OK) {
        nl_rpc_call_unref(call);
        return rc;
    }
    call->send_type = descriptor->input;
    call->recv_type = descriptor->output;
    renew_core(channel);
    channel->n_waiting++;
    call->state = NL_RPC_CALL_OPEN;
    link_call(channel, call);
    nl_rpc_object_born(channel->rpc);
    *ret = call;
    return NL_OK;
}

static void start_stream(struct nl_rpc_call *call);
static void start_unary(struct nl_rpc_call *call);

static void start_on(struct nl_rpc_call *call, grpc_channel *core) {
    grpc_slice path = grpc_slice_from_copied_string(call->path);
    call->queue = nl_rpc_queue_acquire(call->rpc);
    call->core = grpc_channel_create_call(core, NULL, GRPC_PROPAGATE_DEFAULTS, call->queue->core,
                                          path, NULL, call->deadline, NULL);
    grpc_slice_unref(path);
    call->channel->n_waiting--;
    if (call->unary_done != NULL) {
        start_unary(call);
    } else {
        start_stream(call);
    }
}

// A lame channel fails every call, so the call ends by the same path as any other.
static void fail_waiting(struct nl_rpc_call *call, grpc_status_code code, const char *message) {
    grpc_channel *lame = grpc_lame_client_channel_create(call->channel->target, code, message);
    call->deadline = gpr_inf_future(GPR_CLOCK_MONOTONIC);
    call->never_sent = true;  // no other thread knows the call yet
    start_on(call, lame);
    grpc_channel_destroy(lame);
}

void nl_rpc_channel_stop_waiting(struct nl_rpc_call *call) {
    if (call->channel != NULL && call->core == NULL) {
        fail_waiting(call, GRPC_STATUS_CANCELLED, "cancelled here");
    }
}

void nl_rpc_call_abort(struct nl_rpc_call *call, const char *message) {
    assert(call->is_client);
    if (call->core != NULL) {
        pthread_mutex_lock(&call->mutex);
        if (call->abort_message == NULL) {
            call->abort_message = strdup(message);
        }
        pthread_mutex_unlock(&call->mutex);
        grpc_call_cancel_with_status(call->core, GRPC_STATUS_UNAVAILABLE, message, NULL);
    } else if (call->channel != NULL) {
        fail_waiting(call, GRPC_STATUS_UNAVAILABLE, message);
    }
}

static void on_lookup_timer(uv_timer_t *timer);

static bool poll_later(struct nl_rpc_channel *channel, uint32_t ms) {
    if (channel->lookup_timer == NULL) {
        channel->lookup_timer = malloc(sizeof *channel->lookup_timer);
        if (channel->lookup_timer == NULL) {
            return false;
        }
        uv_timer_init(channel->rpc->async.loop, channel->lookup_timer);
        channel->lookup_timer->data = channel;
        nl_rpc_object_born(channel->rpc);
    }
    return uv_timer_start(channel->lookup_timer, on_lookup_timer, ms, 0) == 0;
}

static void end_race(struct nl_rpc_channel *channel) {
    nl_race_free(channel->race);
    channel->race = NULL;
}

// Points the channel at the addresses in `found`. If there are several, calls wait for a race.
static enum nl_dns_status choose_address(struct nl_rpc_channel *channel,
                                         struct nl_dns_result *found) {
    bool is_new = channel->core == NULL || channel->addresses_id != found->id;
    if (channel->race == NULL && found->count > 1 &&
        (is_new || nl_clock_mono_ms() >= channel->next_race_ms)) {
        channel->race = nl_race_new(channel->host, channel->port);
    }
    if (channel->race == NULL) {
        return !is_new || use_addresses(channel, found, 0) ? NL_DNS_FOUND : NL_DNS_FAILED;
    }
    if (!nl_race_poll(channel->race)) {
        found->poll_ms = channel->race->poll_ms;
        snprintf(found->error, sizeof found->error, "failed to connect to all addresses in time");
        return NL_DNS_PENDING;
    }
    bool ok = use_addresses(channel, &channel->race->found, channel->race->first);
    channel->next_race_ms = nl_clock_mono_ms() + RACE_AGAIN_MS;
    end_race(channel);
    return ok ? NL_DNS_FOUND : NL_DNS_FAILED;
}

// The name may have a new address by now, so a channel without a connection resolves it again.
static enum nl_dns_status resolve(struct nl_rpc_channel *channel, struct nl_dns_result *found) {
    if (channel->host == NULL || nl_rpc_channel_is_connected(channel)) {
        return NL_DNS_FOUND;
    }
    enum nl_dns_status status = nl_dns_poll(channel->host, channel->port, found);
    if (status == NL_DNS_FAILED) {
        return status;
    }
    if (status == NL_DNS_FOUND) {
        status = choose_address(channel, found);
    }
    if (status == NL_DNS_FAILED ||
        (status == NL_DNS_PENDING && !poll_later(channel, found->poll_ms))) {
        snprintf(found->error, sizeof found->error, NL_DNS_FAILED_TEXT ": out of memory");
        return NL_DNS_FAILED;
    }
    return status;
}

// Starts or fails the calls that have no core, oldest first, unless they can wait for the lookup.
static void start_waiting_calls(struct nl_rpc_channel *channel) {
    struct nl_dns_result found;
    enum nl_dns_status status = resolve(channel, &found);
    if (status != NL_DNS_PENDING) {
        end_race(channel);
    }
    struct nl_rpc_call **link = &channel->calls;  // the newest call is first
    for (size_t left = channel->n_waiting; left > 0; link = &(*link)->channel_next) {
        left -= (*link)->core == NULL;
    }
    while (link != &channel->calls) {
        struct nl_rpc_call *call = NL_CONTAINER(link, struct nl_rpc_call, channel_next);
        link = call->channel_link;
        if (call->core != NULL) {
            continue;
        }
        if (status == NL_DNS_FOUND) {
            start_on(call, channel->core);
        } else if (status == NL_DNS_FAILED || nl_rpc_call_time_left_ms(call) == 0) {
            // During a race, the addresses are known.
            if (channel->race == NULL) {
                nl_rpc_call_set_reason(call, NL_RPC_REASON_DNS_FAILED);
            }
            fail_waiting(call, GRPC_STATUS_UNAVAILABLE, found.error);
        }
    }
}

static void on_lookup_timer(uv_timer_t *timer) {
    struct nl_rpc_channel *channel = timer->data;
    if (channel->n_waiting > 0) {
        start_waiting_calls(channel);
    } else {
        end_race(channel);
    }
}

// The status that RECV_STATUS brought. The mutex is held.
static void take_status(struct nl_rpc_call *call) {
    if (call->has_early_status) {
        return;
    }
    call->code = (unsigned)call->recv_code <= NL_RPC_UNAUTHENTICATED
                     ? (enum nl_rpc_code)call->recv_code
                     : NL_RPC_UNKNOWN;
    call->retry_ms = nl_rpc_trailers_retry_ms(&call->recv_trailers);
    nl_rpc_reason_take(call);
    // gRPC may have added its own words to the message of an abort.
    bool aborted = call->abort_message != NULL && call->code == NL_RPC_UNAVAILABLE &&
                   call->reason == NL_RPC_REASON_UNREPORTED;
    call->message = aborted ? strdup(call->abort_message) : nl_rpc_slice_text(call->recv_details);
}

static void set_recv_status(struct nl_rpc_call *call, grpc_op *op) {
    *op = (grpc_op){.op = GRPC_OP_RECV_STATUS_ON_CLIENT};
    op->data.recv_status_on_client.trailing_metadata = &call->recv_trailers;
    op->data.recv_status_on_client.status = &call->recv_code;
    op->data.recv_status_on_client.status_details = &call->recv_details;
}

static void set_recv_headers(struct nl_rpc_call *call, grpc_op *op) {
    *op = (grpc_op){.op = GRPC_OP_RECV_INITIAL_METADATA};
    op->data.recv_initial_metadata.recv_initial_metadata = &call->recv_headers;
}

// ---- streams ---------------------------------------------------------------

static void on_status(struct nl_rpc_op *op, bool ok) {
    (void)ok;  // RECV_STATUS always succeeds
    struct nl_rpc_call *call = NL_CONTAINER(op, struct nl_rpc_call, op_terminal);
    pthread_mutex_lock(&call->mutex);
    take_status(call);
    nl_rpc_call_terminal_unlock(call);
}

// Messages are received from here on: never before the headers.
static void on_headers(struct nl_rpc_op *op, bool ok) {
    struct nl_rpc_call *call = NL_CONTAINER(op, struct nl_rpc_call, op_headers);
    struct nl_rpc_headers *headers = ok ? nl_rpc_headers_copy(&call->recv_headers) : NULL;
    pthread_mutex_lock(&call->mutex);
    bool arm = false;
    if (ok) {
        call->headers_in = headers;
        call->recv_total++;
        call->events |= NL_RPC_EV_HEADERS;
        call->recv_window = call->limits.recv_queue_max;
        arm = nl_rpc_recv_arm(call);
    }
    if (arm) {
        pthread_mutex_unlock(&call->mutex);
        nl_rpc_recv_start(call);
        pthread_mutex_lock(&call->mutex);
    }
    nl_rpc_call_op_end_unlock(call);
}

int nl_rpc_call_start(struct nl_rpc_channel *channel, const ProtobufCServiceDescriptor *service,
                      const char *method, const struct nl_rpc_call_options *options,
                      const struct nl_rpc_handler *handler, void *user, struct nl_rpc_call **ret) {
    struct nl_rpc_call *call;
    int rc = make_call(channel, service, method, options, &call);
    if (rc != NL_OK) {
        return rc;
    }
    nl_rpc_call_set_handler(call, handler, user);
    start_waiting_calls(channel);
    *ret = call;
    return NL_OK;
}

static void start_stream(struct nl_rpc_call *call) {
    call->op_headers.done = on_headers;
    call->op_terminal.done = on_status;
    pthread_mutex_lock(&call->mutex);
    call->recv_window = 0;
    call->headers_wanted = true;
    nl_rpc_call_op_begin(call);
    nl_rpc_call_op_begin(call);
    nl_rpc_send_pump_unlock(call);
    grpc_op op;
    set_recv_headers(call, &op);
    nl_rpc_start_batch(call->core, &op, 1, &call->op_headers);
    set_recv_status(call, &op);
    nl_rpc_start_batch(call->core, &op, 1, &call->op_terminal);
}

// ---- unary: one batch, if the channel is connected -------------------------

static void on_unary(struct nl_rpc_op *op, bool ok) {
    (void)ok;  // the status tells
    struct nl_rpc_call *call = NL_CONTAINER(op, struct nl_rpc_call, op_terminal);
    struct nl_rpc_recv *item = NULL;
    int rc = NL_EINVAL;
    grpc_byte_buffer *buffer = call->recv_buffer;
    call->recv_buffer = NULL;
    if (buffer != NULL && call->recv_code == GRPC_STATUS_OK) {
        rc = nl_rpc_recv_decode(call, buffer, &item);
    } else if (buffer != NULL) {
        grpc_byte_buffer_destroy(buffer);
    }
    pthread_mutex_lock(&call->mutex);
    take_status(call);
    if (call->recv_headers.count > 0) {
        call->headers_in = nl_rpc_headers_copy(&call->recv_headers);
        call->events |= NL_RPC_EV_HEADERS;
    }
    if (item != NULL) {
        call->unary_reply = item->message;
    } else if (call->code == NL_RPC_OK) {
        call->code = rc == NL_EINVAL ? NL_RPC_INTERNAL : NL_RPC_RESOURCE_EXHAUSTED;
        free(call->message);
        call->message = strdup("the reply is missing or can't be decoded");
    }
    call->holds_request = false;
    grpc_byte_buffer_destroy(call->unary_request);
    call->unary_request = NULL;
    free(item);
    nl_rpc_call_terminal_unlock(call);
}

static void on_unary_closed(struct nl_rpc_call *call, void *user,
                            const struct nl_rpc_status *status) {
    ProtobufCMessage *reply = call->unary_reply;
    call->unary_reply = NULL;
    call->unary_done(user, status, reply);
}

static const struct nl_rpc_handler unary_handler = {.on_closed = on_unary_closed};

static void on_request_sent(struct nl_rpc_op *op, bool ok) {
    (void)ok;  // the status reports a failure
    struct nl_rpc_call *call = NL_CONTAINER(op, struct nl_rpc_call, op_send);
    pthread_mutex_lock(&call->mutex);
    grpc_byte_buffer_destroy(call->sent_request);
    nl_rpc_call_op_end_unlock(call);
}

// If the headers were written, the call has a connection, and a request that was held follows.
static void on_connected(struct nl_rpc_op *op, bool ok) {
    struct nl_rpc_call *call = NL_CONTAINER(op, struct nl_rpc_call, op_headers);
    pthread_mutex_lock(&call->mutex);
    call->never_sent |= !ok;
    if (!ok || !call->holds_request) {
        nl_rpc_call_op_end_unlock(call);
        return;
    }
    call->holds_request = false;
    call->sent_request = call->unary_request;
    call->unary_request = NULL;
    pthread_mutex_unlock(&call->mutex);
    grpc_op ops[2] = {{.op = GRPC_OP_SEND_MESSAGE}, {.op = GRPC_OP_SEND_CLOSE_FROM_CLIENT}};
    ops[0].data.send_message.send_message = call->sent_request;
    call->op_send.done = on_request_sent;
    // This batch takes over the count and the reference of the previous one.
    nl_rpc_start_batch(call->core, ops, 2, &call->op_send);
}

bool nl_rpc_call_withdraw(struct nl_rpc_call *call, const char *message) {
    pthread_mutex_lock(&call->mutex);
    bool held = call->holds_request;
    call->never_sent |= held;
    call->holds_request = false;
    pthread_mutex_unlock(&call->mutex);
    if (held) {
        nl_rpc_call_abort(call, message);
    }
    return held;
}

static void start_unary(struct nl_rpc_call *call) {
    grpc_op ops[6] = {{.op = GRPC_OP_SEND_INITIAL_METADATA, .flags = call->initial_flags},
                      {.op = GRPC_OP_SEND_MESSAGE},
                      {.op = GRPC_OP_SEND_CLOSE_FROM_CLIENT},
                      {.op = GRPC_OP_RECV_MESSAGE}};
    ops[0].data.send_initial_metadata.count = call->outgoing.count;
    ops[0].data.send_initial_metadata.metadata = call->outgoing.list;
    ops[1].data.send_message.send_message = call->unary_request;
    ops[3].data.recv_message.recv_message = &call->recv_buffer;
    set_recv_headers(call, &ops[4]);
    set_recv_status(call, &ops[5]);
    call->op_terminal.done = on_unary;
    bool is_connected = nl_rpc_channel_is_connected(call->channel);
    pthread_mutex_lock(&call->mutex);
    call->recv_done = true;  // the batch has the one RECV
    call->send_closed = true;
    call->end_wanted = true;
    bool holds_request = call->holds_request;
    bool is_one_batch = is_connected && !holds_request;
    nl_rpc_call_op_begin(call);
    if (!is_one_batch) {
        nl_rpc_call_op_begin(call);
    }
    pthread_mutex_unlock(&call->mutex);
    if (is_one_batch) {
        nl_rpc_start_unary(call->rpc, call->core, ops, 6, &call->op_terminal);
        return;
    }
    // Only a batch of their own reports whether the headers were sent.
    size_t next = holds_request ? 3 : 1;
    call->op_headers.done = on_connected;
    nl_rpc_start_batch(call->core, &ops[0], 1, &call->op_headers);
    nl_rpc_start_batch(call->core, &ops[next], 6 - next, &call->op_terminal);
}

int nl_rpc_unary(struct nl_rpc_channel *channel, const ProtobufCServiceDescriptor *service,
                 const char *method, const struct nl_rpc_call_options *options,
                 const ProtobufCMessage *request, nl_rpc_unary_cb done, void *user,
                 struct nl_rpc_call **ret_call) {
    size_t size = protobuf_c_message_get_packed_size(request);
    if (size > channel->limits.message_bytes_max) {
        return NL_ETOOBIG;
    }
    struct nl_rpc_call *call;
    int rc = make_call(channel, service, method, options, &call);
    if (rc != NL_OK) {
        return rc;
    }
    assert(request->descriptor == call->send_type);
    nl_rpc_call_set_handler(call, &unary_handler, user);
    call->unary_done = done;
    call->unary_request = nl_rpc_pack(request, size);
    start_waiting_calls(channel);
    if (ret_call != NULL) {
        *ret_call = call;
    }
    return NL_OK;
}
