// Calls within the process. The method's side is that of any call; what it sends goes to the
// caller at once, and only what the method may not hear from inside its own calls (on_writable,
// on_closed) takes the way over the loop.

#include <assert.h>
#include <stdlib.h>
#include <string.h>

#include "common/rpc/internal.h"

static void run(struct nl_rpc_node *node) {
    struct nl_rpc_call *call = NL_CONTAINER(node, struct nl_rpc_call, node);
    struct nl_rpc_local *local = call->local;
    if (call->state != NL_RPC_CALL_CLOSED && local->over) {
        struct nl_rpc *rpc = call->rpc;
        nl_rpc_call_tell_observer(call, NL_RPC_CANCELLED, NULL);
        call->state = NL_RPC_CALL_CLOSED;
        if (call->handler.on_closed != NULL) {
            call->handler.on_closed(call, call->user, &local->status);
        }
        nl_rpc_call_unref(call);  // its life's
        nl_rpc_object_gone(rpc);
    } else if (call->state != NL_RPC_CALL_CLOSED && local->writable) {
        local->writable = false;
        if (call->handler.on_writable != NULL) {
            call->handler.on_writable(call, call->user);
        }
    }
    nl_rpc_call_unref(call);  // the node's
}

static bool begin_end(struct nl_rpc_call *call, enum nl_rpc_code code) {
    if (call->local->over) {
        return false;
    }
    call->local->over = true;
    call->local->status = (struct nl_rpc_status){code, ""};
    nl_rpc_call_post(call);
    return true;
}

void nl_rpc_local_finish(struct nl_rpc_call *call, enum nl_rpc_code code, const char *message) {
    if (begin_end(call, code)) {
        struct nl_rpc_status status = {code, message != NULL ? message : ""};
        call->local->events.on_end(call->local->user, &status);
    }
}

void nl_rpc_local_cancel(struct nl_rpc_call *call) {
    begin_end(call, NL_RPC_CANCELLED);
}

int nl_rpc_local_send(struct nl_rpc_call *call, const ProtobufCMessage *message) {
    struct nl_rpc_local *local = call->local;
    if (local->over) {
        return NL_ECLOSED;
    }
    int rv = local->events.on_message(local->user, message);
    if (rv == NL_EFULL) {
        local->full = true;
    }
    return rv;
}

bool nl_rpc_call_is_local(const struct nl_rpc_call *call) {
    return call->local != NULL;
}

void nl_rpc_local_writable(struct nl_rpc_call *call) {
    if (call->local->full && !call->local->over) {
        call->local->full = false;
        call->local->writable = true;
        nl_rpc_call_post(call);
    }
}

int nl_rpc_local_say(struct nl_rpc_call *call, ProtobufCMessage *request) {
    int rv = call->local->over || call->state == NL_RPC_CALL_CLOSED ? NL_ECLOSED
             : call->paused                                         ? NL_EFULL
                                                                    : NL_OK;
    if (rv == NL_OK) {
        call->handler.on_message(call, call->user, request);
    } else {
        nl_rpc_message_free(request);
    }
    return rv;
}

// ---- start -----------------------------------------------------------------

static const struct nl_rpc_method *find(const struct nl_rpc_service *service, const char *name) {
    const struct nl_rpc_method *method = service->methods;
    while (method->name != NULL && strcmp(method->name, name) != 0) {
        method++;
    }
    return method->name != NULL ? method : NULL;
}

// The first request of a stream; its end never comes.
static void say(struct nl_rpc_call *call, ProtobufCMessage *request) {
    if (call->local->over) {
        nl_rpc_message_free(request);
    } else {
        call->handler.on_message(call, call->user, request);
    }
}

static struct nl_rpc_call *call_new(struct nl_rpc *rpc,
                                    const struct nl_rpc_local_options *options) {
    static const struct nl_rpc_limits limits = {0};
    struct nl_rpc_call *call = nl_rpc_call_new(rpc, false, &limits);
    if (call == NULL) {
        return NULL;
    }
    call->local = calloc(1, sizeof *call->local);
    call->path = strdup(options->method);
    call->peer = strdup(options->peer);
    if (options->metadata != NULL) {
        call->headers = nl_rpc_headers_of(options->metadata);
    }
    bool headers = options->metadata == NULL || call->headers != NULL;
    if (call->local == NULL || call->path == NULL || call->peer == NULL || !headers) {
        nl_rpc_call_unref(call);
        return NULL;
    }
    if (options->timeout_ms > 0) {
        call->deadline =
            gpr_time_add(gpr_now(GPR_CLOCK_MONOTONIC),
                         gpr_time_from_millis((int64_t)options->timeout_ms, GPR_TIMESPAN));
    }
    return call;
}

int nl_rpc_local_start(struct nl_rpc *rpc, const struct nl_rpc_local_options *options,
                       ProtobufCMessage *request, const struct nl_rpc_local_events *events,
                       void *user, struct nl_rpc_call **ret) {
    const struct nl_rpc_method *method = find(options->service, options->method);
    struct nl_rpc_call *call = method != NULL ? call_new(rpc, options) : NULL;
    if (call == NULL) {
        nl_rpc_message_free(request);
        return method == NULL ? NL_ENOTFOUND : NL_ENOMEM;
    }
    nl_rpc_object_born(rpc);
    call->node.run = run;
    call->state = NL_RPC_CALL_OPEN;
    call->local->events = *events;
    call->local->user = user;
    nl_rpc_call_ref(call);
    *ret = call;
    if (method->request != NULL) {
        method->request(call, options->service->user, request);
    } else {
        method->stream(call, options->service->user);
        say(call, request);
    }
    return NL_OK;
}
