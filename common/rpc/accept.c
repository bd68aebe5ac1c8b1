// A server's call from gRPC's hands to its method's.

#include "common/base/clock.h"
#include "common/rpc/certificate_check.h"
#include "common/rpc/internal.h"

static bool is_stream(const struct nl_rpc_route *route) {
    return route->method->stream != NULL;
}

static bool is_unary(const struct nl_rpc_call *call) {
    return call->route != NULL && call->route->method->kind == NL_RPC_UNARY;
}

static struct nl_rpc_call *make_call(struct nl_rpc_server *server, struct nl_rpc_arrival *arrival) {
    struct nl_rpc_call *call = nl_rpc_call_new(server->rpc, false, &server->limits);
    if (call == NULL) {
        return NULL;
    }
    call->server = server;
    call->path = nl_rpc_slice_text(arrival->details.method);
    call->headers = nl_rpc_headers_copy(&arrival->headers);
    if (call->path == NULL || call->headers == NULL) {
        nl_rpc_call_unref(call);
        return NULL;
    }
    call->deadline = gpr_convert_clock_type(arrival->details.deadline, GPR_CLOCK_MONOTONIC);
    call->route = nl_rpc_routes_find(&server->routes, call->path);
    if (call->route != NULL) {
        call->recv_type = call->route->descriptor->input;
        call->send_type = call->route->descriptor->output;
    }
    call->core = arrival->core;
    call->queue = arrival->queue;
    call->started_us = nl_clock_mono_us();
    if (nl_preauth_guard_any(server->strangers)) {
        call->stranger = nl_preauth_guard_call(server->strangers, nl_rpc_call_peer(call));
    }
    return call;
}

// One message may be read before the loop has authorized the call; a unary call is then one
// wake-up of the loop. Not on a connection on which nobody has shown a credential: gRPC takes all
// of a message that is asked for, of any length, and without that no more than its window.
static void start_call(struct nl_rpc_call *call) {
    pthread_mutex_lock(&call->mutex);
    call->close_due = true;
    bool watch = !is_unary(call) && nl_rpc_close_arm(call);
    call->recv_window = call->stranger == 0;
    call->recv_done = call->route == NULL;
    bool arm = nl_rpc_recv_arm(call);
    bool tell = call->route != NULL && (is_stream(call->route) || call->stranger != 0);
    call->events |= tell ? NL_RPC_EV_NEW : 0;
    pthread_mutex_unlock(&call->mutex);

    if (watch) {
        nl_rpc_close_start(call);
    }
    if (arm) {
        nl_rpc_recv_start(call);
    }
    if (tell) {
        nl_rpc_call_post(call);
    }
}

void nl_rpc_accept(struct nl_rpc_server *server, struct nl_rpc_arrival *arrival) {
    struct nl_rpc_call *call = make_call(server, arrival);
    if (call == NULL) {
        grpc_call_cancel_with_status(arrival->core, GRPC_STATUS_RESOURCE_EXHAUSTED,
                                     "no memory for the call", NULL);
        grpc_call_unref(arrival->core);
        nl_rpc_queue_release(server->rpc, arrival->queue);
    } else {
        atomic_fetch_add(&server->calls_started, 1);
        atomic_fetch_add(&server->calls_open, 1);
        nl_rpc_call_ref(call);
        start_call(call);
        if (call->route == NULL) {
            nl_rpc_call_end(call, NL_RPC_UNIMPLEMENTED, "no such method", true);
        }
        nl_rpc_call_unref(call);
    }
    grpc_call_details_destroy(&arrival->details);
    grpc_metadata_array_destroy(&arrival->headers);
}

// TLS lets a caller without a certificate through if some services are open to all.
bool nl_rpc_call_check_certificate(struct nl_rpc_call *call) {
    const struct nl_rpc_server *server = call->server;
    if (server->tls == NULL || !nl_rpc_tls_lets_strangers_in(server->tls) ||
        nl_rpc_call_has_certificate(call)) {
        return true;
    }
    nl_rpc_call_set_reason(call, NL_RPC_REASON_NO_CERTIFICATE);
    nl_rpc_call_finish(
        call, NL_RPC_UNAUTHENTICATED,
        "this server requires a client certificate: set NODELINK_CLIENT_CERT and "
        "NODELINK_CLIENT_KEY for nodelink, or tls-cert-file and tls-key-file for an agent");
    return false;
}

// A node that is late does not do what nobody waits for any more.
static bool ends_late(struct nl_rpc_call *call) {
    bool late = is_unary(call) && nl_rpc_call_time_left_ms(call) == 0;
    if (late) {
        nl_rpc_call_finish(call, NL_RPC_DEADLINE_EXCEEDED,
                           "the deadline passed while the call was queued");
    }
    return late;
}

bool nl_rpc_call_reads_ahead(const struct nl_rpc_call *call) {
    return call->stranger == 0;
}

static void admit(struct nl_rpc_call *call) {
    pthread_mutex_lock(&call->mutex);
    call->recv_window = call->limits.recv_queue_max;
    pthread_mutex_unlock(&call->mutex);
    nl_rpc_awaited_add(call);
    if (!is_unary(call)) {
        nl_rpc_heartbeat_start(call);
    }
    if (is_stream(call->route)) {
        call->route->method->stream(call, call->route->service->user);
    }
}

void nl_rpc_call_admit(struct nl_rpc_call *call) {
    if (ends_late(call)) {
        return;
    }
    nl_rpc_call_known(call);
    nl_rpc_call_resume(call);  // what has come is delivered in a later turn
    admit(call);
}

void nl_rpc_accept_on_loop(struct nl_rpc_call *call, bool ended) {
    call->state = NL_RPC_CALL_OPEN;
    if (call->stranger != 0) {
        nl_preauth_guard_judged(call->server->strangers);
    }
    if (is_unary(call)) {
        nl_rpc_unwatched_add(call);
    }
    if (ended || call->route == NULL) {
        call->discard = true;
        return;
    }
    if (ends_late(call)) {
        return;
    }
    const struct nl_rpc_service *service = call->route->service;
    if (!service->open && !nl_rpc_call_check_certificate(call)) {
        return;
    }
    if (service->authorize == NULL || service->authorize(call, service->user)) {
        admit(call);
    } else if (!call->discard) {
        nl_rpc_call_pause(call);
    }
}

void nl_rpc_accept_request(struct nl_rpc_call *call, ProtobufCMessage *message) {
    if (call->request_seen) {
        nl_rpc_message_free(message);
        return;
    }
    call->request_seen = true;
    call->route->method->request(call, call->route->service->user, message);
}
