#include "tests/fuzz/fake_network.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <utlist.h>

#include "common/base/err.h"
#include "common/rpc/certificate_check.h"
#include "common/rpc/library.h"
#include "common/rpc/reason.h"
#include "common/rpc/relay.h"
#include "server/base/defer.h"
#include "server/notify/post.h"
#include "tests/fuzz/fake_loop.h"

struct nl_rpc_server {
    const struct nl_rpc_service *services;
    struct fake_client *clients;
};

static struct nl_rpc_server network;

// ---- clients ----

static struct fake_client *add_client(const struct nl_rpc_service *service,
                                      const struct nl_rpc_method *method,
                                      const char *authorization) {
    struct fake_client *c = fuzz_alloc(sizeof *c);
    c->service = service;
    c->method = method;
    c->input =
        protobuf_c_service_descriptor_get_method_by_name(service->descriptor, method->name)->input;
    snprintf(c->path, sizeof c->path, "/%s/%s", service->descriptor->name, method->name);
    c->call = (struct nl_rpc_call){.keys = {"authorization"},
                                   .values = {authorization},
                                   .method = c->path,
                                   .peer = "ipv4:127.0.0.1:1",
                                   .time_left_ms = UINT64_MAX};
    LL_APPEND(network.clients, c);
    return c;
}

struct fake_client *fake_client_new(const char *method, const char *authorization) {
    for (const struct nl_rpc_service *s = network.services; s->descriptor != NULL; s++) {
        for (const struct nl_rpc_method *m = s->methods; m->name != NULL; m++) {
            if (strcmp(m->name, method) == 0) {
                return add_client(s, m, authorization);
            }
        }
    }
    return NULL;
}

const void *fake_client_send(struct fake_client *client, const uint8_t *data, size_t len) {
    if (client->half_closed || client->sent == FAKE_MESSAGES_MAX ||
        nl_rpc_unpack(client->input, data, len, 4 << 20, &client->messages[client->sent]) !=
            NL_OK) {
        return NULL;
    }
    return client->messages[client->sent++];
}

void fake_network_close(void) {
    while (network.clients != NULL) {
        struct fake_client *c = network.clients;
        fuzz_require(c->call.closed && c->call.replies + c->call.ends <= 1, "a call ends once");
        fuzz_require(c->call.refs == 0, "a closed call is released");
        while (c->delivered < c->sent) {
            nl_rpc_message_free(c->messages[c->delivered++]);
        }
        network.clients = c->next;
        free(c);
    }
}

// ---- delivery ----

void nl_rpc_call_admit(struct nl_rpc_call *call) {
    struct fake_client *c = NL_CONTAINER(call, struct fake_client, call);
    fuzz_require(!c->admitted, "a call is admitted once");
    c->admitted = true;
    if (c->method->stream != NULL) {
        c->method->stream(call, c->service->user);
    }
}

static const struct nl_rpc_handler *handler_of(const struct fake_client *c) {
    static const struct nl_rpc_handler none;
    return c->call.handler != NULL ? c->call.handler : &none;
}

static void deliver_message(struct fake_client *c, bool is_request) {
    ProtobufCMessage *message = c->messages[c->delivered++];
    if (c->on_deliver != NULL) {
        c->on_deliver(c->call.client, message);
    }
    if (is_request) {
        c->method->request(&c->call, c->service->user, message);
    } else if (handler_of(c)->on_message != NULL) {
        handler_of(c)->on_message(&c->call, c->call.user, message);
    } else {
        nl_rpc_message_free(message);
    }
}

static bool deliver_input(struct fake_client *c) {
    bool wants_request = c->method->request != NULL && !c->call.reads_more;
    if (!c->admitted || c->call.paused || (wants_request && c->delivered > 0)) {
        return false;
    }
    if (c->delivered < c->sent) {
        deliver_message(c, wants_request);
        return true;
    }
    if (!c->half_closed || c->half_close_delivered) {
        return false;
    }
    c->half_close_delivered = true;
    if (wants_request) {
        nl_rpc_call_finish(&c->call, NL_RPC_INVALID_ARGUMENT, "the call had no request");
    } else if (handler_of(c)->on_half_close != NULL) {
        handler_of(c)->on_half_close(&c->call, c->call.user);
    }
    return true;
}

static void deliver_closed(struct fake_client *c) {
    struct nl_rpc_call *call = &c->call;
    const struct nl_rpc_status status = {call->cancelled ? NL_RPC_CANCELLED : call->code, ""};
    nl_rpc_call_ref(call);
    call->closed = true;
    if (handler_of(c)->on_closed != NULL) {
        handler_of(c)->on_closed(call, call->user, &status);
    }
    nl_rpc_call_unref(call);
}

static bool deliver_event(struct fake_client *c) {
    struct nl_rpc_call *call = &c->call;
    bool finished = call->replies + call->ends > 0;
    if (!c->started) {
        c->started = true;
        if (c->service->authorize(call, c->service->user)) {
            nl_rpc_call_admit(call);
        }
    } else if (call->cancelled || (finished && call->queued_bytes == 0)) {
        deliver_closed(c);
    } else if (!finished && call->full && call->queued_bytes == 0) {
        call->full = false;
        if (handler_of(c)->on_writable != NULL) {
            handler_of(c)->on_writable(call, call->user);
        }
    } else {
        return !finished && deliver_input(c);
    }
    return true;
}

bool fake_network_deliver(void) {
    bool any = false;
    for (struct fake_client *c = network.clients; c != NULL; c = c->next) {
        while (!c->call.closed && deliver_event(c)) {
            any = true;
        }
    }
    return any;
}

// ---- the server ----

int nl_rpc_new(uv_loop_t *loop, struct nl_rpc **ret) {
    (void)loop;
    *ret = NULL;
    return NL_OK;
}

void nl_rpc_close(struct nl_rpc *rpc, void (*done)(void *user), void *user) {
    (void)rpc;
    fake_loop_post(0, done, user);
}

void nl_rpc_ask_priority(void) {}

const char *nl_rpc_grpc_version(void) {
    return "none";
}

int nl_rpc_server_new(struct nl_rpc *rpc, const struct nl_rpc_server_options *options,
                      const struct nl_rpc_service *services, struct nl_rpc_server **ret,
                      char *error_text, size_t error_size) {
    (void)rpc, (void)options, (void)error_text, (void)error_size;
    network.services = services;
    *ret = &network;
    return NL_OK;
}

void nl_rpc_server_stop(struct nl_rpc_server *server, uint32_t grace_ms, void (*done)(void *user),
                        void *user) {
    (void)grace_ms;
    for (struct fake_client *c = server->clients; c != NULL; c = c->next) {
        c->call.cancelled = true;
    }
    fake_loop_post(0, done, user);
}

void nl_rpc_server_stats(const struct nl_rpc_server *server, struct nl_rpc_server_stats *ret) {
    (void)server;
    *ret = (struct nl_rpc_server_stats){0};
}

void nl_rpc_server_metrics(const struct nl_rpc_server *server, struct nl_metrics *m) {
    (void)server, (void)m;
}

void nl_rpc_server_set_health(struct nl_rpc_server *server, const char *service, bool serving) {
    (void)server, (void)service, (void)serving;
}

void nl_rpc_server_throttle(struct nl_rpc_server *server, bool throttled) {
    (void)server, (void)throttled;
}

struct nl_rpc_activity nl_rpc_call_activity(struct nl_rpc_call *call) {
    (void)call;
    return (struct nl_rpc_activity){0};
}

bool nl_rpc_call_check_certificate(struct nl_rpc_call *call) {
    (void)call;
    return true;
}

uint64_t nl_rpc_call_certificate_end_s(const struct nl_rpc_call *call) {
    (void)call;
    return UINT64_MAX;
}

bool nl_rpc_call_is_local(const struct nl_rpc_call *call) {
    (void)call;
    return false;
}

void nl_rpc_call_label_stream(struct nl_rpc_call *call, const char *key, const char *value) {
    (void)call, (void)key, (void)value;
}

void nl_rpc_call_read_more(struct nl_rpc_call *call) {
    call->reads_more = true;
}

bool nl_rpc_call_reads_ahead(const struct nl_rpc_call *call) {
    (void)call;
    return false;
}

int nl_rpc_call_send_headers(struct nl_rpc_call *call, const struct nl_rpc_metadata *metadata) {
    (void)call, (void)metadata;
    return NL_OK;
}

int nl_rpc_call_set_peer(struct nl_rpc_call *call, const char *peer) {
    (void)call, (void)peer;
    return NL_OK;
}

// ---- outgoing calls ----

// An input can contain any address, so a missing replacement must not cause real traffic.
int socket(int domain, int type, int protocol) {
    (void)domain, (void)type, (void)protocol;
    fuzz_require(false, "the node opens no socket");
    return -1;
}

int nl_rpc_channel_new(struct nl_rpc *rpc, const char *target,
                       const struct nl_rpc_channel_options *options, struct nl_rpc_channel **ret) {
    (void)rpc, (void)target, (void)options, (void)ret;
    return NL_ENOMEM;
}

void nl_rpc_channel_free(struct nl_rpc_channel *channel) {
    (void)channel;
}

bool nl_rpc_channel_is_connected(const struct nl_rpc_channel *channel) {
    (void)channel;
    return false;
}

int nl_rpc_unary(struct nl_rpc_channel *channel, const ProtobufCServiceDescriptor *service,
                 const char *method, const struct nl_rpc_call_options *options,
                 const ProtobufCMessage *request, nl_rpc_unary_cb done, void *user,
                 struct nl_rpc_call **ret_call) {
    (void)channel, (void)service, (void)method, (void)options, (void)request, (void)done,
        (void)user, (void)ret_call;
    return NL_ENOMEM;
}

int nl_rpc_call_start(struct nl_rpc_channel *channel, const ProtobufCServiceDescriptor *service,
                      const char *method, const struct nl_rpc_call_options *options,
                      const struct nl_rpc_handler *handler, void *user, struct nl_rpc_call **ret) {
    (void)channel, (void)service, (void)method, (void)options, (void)handler, (void)user, (void)ret;
    return NL_ENOMEM;
}

void nl_rpc_call_half_close(struct nl_rpc_call *call) {
    (void)call;
}

enum nl_rpc_reason nl_rpc_call_reason(const struct nl_rpc_call *call,
                                      const struct nl_rpc_status *status) {
    (void)call, (void)status;
    return NL_RPC_REASON_UNREPORTED;
}

uint64_t nl_rpc_call_retry_ms(const struct nl_rpc_call *call) {
    (void)call;
    return 0;
}

int nl_rpc_server_check(struct nl_rpc_server *server, const char *address, uint64_t timeout_ms,
                        void (*done)(void *user, const struct nl_rpc_status *status), void *user,
                        struct nl_rpc_call **ret_call) {
    (void)server, (void)address, (void)timeout_ms, (void)done, (void)user, (void)ret_call;
    return NL_ENOMEM;
}

int nl_rpc_local_start(struct nl_rpc *rpc, const struct nl_rpc_local_options *options,
                       ProtobufCMessage *request, const struct nl_rpc_local_events *events,
                       void *user, struct nl_rpc_call **ret) {
    (void)rpc, (void)options, (void)events, (void)user, (void)ret;
    nl_rpc_message_free(request);
    return NL_ENOMEM;
}

int nl_rpc_local_say(struct nl_rpc_call *call, ProtobufCMessage *request) {
    (void)call;
    nl_rpc_message_free(request);
    return NL_ECLOSED;
}

void nl_rpc_local_writable(struct nl_rpc_call *call) {
    (void)call;
}

struct nl_download *nl_notify_post(const struct nl_notify_key *key,
                                   const Nodelink__V1__NotifyTargetRecord *target,
                                   const Nodelink__V1__Notification *n, const char *cluster,
                                   uint64_t now_ms, struct nl_attempt_result *ret) {
    (void)key, (void)target, (void)n, (void)cluster, (void)now_ms;
    nl_notify_post_result(NULL, false, ret);
    return NULL;
}

void nl_notify_post_result(const struct nl_download *request, bool slack,
                           struct nl_attempt_result *ret) {
    (void)request, (void)slack;
    *ret = (struct nl_attempt_result){.step = NODELINK__V1__NOTIFY_ATTEMPT__STEP__UNAVAILABLE,
                                      .error = "no network"};
}

uint64_t nl_notify_backoff_ms(uint32_t attempts) {
    (void)attempts;
    return 1000;
}
