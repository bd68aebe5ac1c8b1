// A call's life, and what may be asked of it on either side.

#include <assert.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/clock.h"
#include "common/rpc/internal.h"
#include "common/rpc/relay.h"
#include "common/tls/renew.h"
#include "common/tls/tls_files.h"

// A status message travels in a header; peers accept 8 KiB of headers by default.
#define STATUS_MESSAGE_MAX 1024

// ---- life ------------------------------------------------------------------

struct nl_rpc_call *nl_rpc_call_new(struct nl_rpc *rpc, bool is_client,
                                    const struct nl_rpc_limits *limits) {
    struct nl_rpc_call *call = calloc(1, sizeof *call);
    if (call == NULL) {
        return NULL;
    }
    call->rpc = rpc;
    call->is_client = is_client;
    call->limits = *limits;
    call->recv_window = limits->recv_queue_max;
    call->deadline = gpr_inf_future(GPR_CLOCK_MONOTONIC);
    atomic_init(&call->refs, 1);
    call->node.run = nl_rpc_call_run;
    pthread_mutex_init(&call->mutex, NULL);
    call->recv_tail = &call->recv_head;
    call->send_tail = &call->send_head;
    call->inbox_tail = &call->inbox;
    nl_rpc_op_init(&call->op_send, rpc);
    nl_rpc_op_init(&call->op_recv, rpc);
    nl_rpc_op_init(&call->op_headers, rpc);
    nl_rpc_op_init(&call->op_terminal, rpc);
    call->op_send.done = nl_rpc_send_done;
    call->op_recv.done = nl_rpc_recv_done;
    grpc_metadata_array_init(&call->recv_headers);
    grpc_metadata_array_init(&call->recv_trailers);
    call->recv_details = grpc_empty_slice();
    return call;
}

void nl_rpc_message_queue_free(struct nl_rpc_recv *list) {
    while (list != NULL) {
        struct nl_rpc_recv *next = list->next;
        nl_rpc_message_free(list->message);
        free(list);
        list = next;
    }
}

// On whichever thread drops the last reference; gRPC's call is gone by then.
static void call_free(struct nl_rpc_call *call) {
    assert(call->core == NULL && call->ops == 0);
    nl_rpc_message_queue_free(call->recv_head);
    nl_rpc_message_queue_free(call->inbox);
    nl_rpc_send_drop(call);
    nl_rpc_outgoing_close(&call->outgoing);
    grpc_metadata_array_destroy(&call->recv_headers);
    grpc_metadata_array_destroy(&call->recv_trailers);
    grpc_slice_unref(call->recv_details);
    nl_rpc_message_free(call->unary_reply);
    pthread_mutex_destroy(&call->mutex);
    free(call->headers_in);
    free(call->headers);
    free(call->message);
    free(call->abort_message);
    free(call->local);
    free(call->peer);
    free(call->peer_name);
    free(call->path);
    free(call);
}

void nl_rpc_call_ref(struct nl_rpc_call *call) {
    atomic_fetch_add_explicit(&call->refs, 1, memory_order_relaxed);
}

void nl_rpc_call_unref(struct nl_rpc_call *call) {
    if (atomic_fetch_sub_explicit(&call->refs, 1, memory_order_acq_rel) == 1) {
        call_free(call);
    }
}

void nl_rpc_call_post(struct nl_rpc_call *call) {
    nl_rpc_call_ref(call);
    if (!nl_rpc_post(call->rpc, &call->node)) {
        nl_rpc_call_unref(call);
    }
}

// ---- operations ------------------------------------------------------------

void nl_rpc_call_op_begin(struct nl_rpc_call *call) {
    call->ops++;
    nl_rpc_call_ref(call);
}

void nl_rpc_call_op_end_unlock(struct nl_rpc_call *call) {
    assert(call->ops > 0);
    call->ops--;
    bool news = call->events != 0 || call->recv_head != NULL || (call->terminal && call->ops == 0);
    pthread_mutex_unlock(&call->mutex);
    if (news) {
        nl_rpc_call_post(call);
    }
    nl_rpc_call_unref(call);
}

void nl_rpc_call_terminal_unlock(struct nl_rpc_call *call) {
    call->terminal = true;
    call->recv_done = true;
    call->send_closed = true;
    nl_rpc_send_drop(call);
    nl_rpc_call_op_end_unlock(call);
}

// At most STATUS_MESSAGE_MAX bytes, not cut inside a character. NULL: no memory, or empty.
static char *status_message(const char *message) {
    size_t len = message != NULL ? strlen(message) : 0;
    if (len > STATUS_MESSAGE_MAX) {
        len = STATUS_MESSAGE_MAX;
        while (len > 0 && ((unsigned char)message[len] & 0xC0) == 0x80) {
            len--;
        }
    }
    return len > 0 ? strndup(message, len) : NULL;
}

void nl_rpc_call_end(struct nl_rpc_call *call, enum nl_rpc_code code, const char *message,
                     bool drop_queue) {
    assert(!call->is_client);
    char *copy = status_message(message);
    pthread_mutex_lock(&call->mutex);
    if (call->end_wanted || call->terminal) {
        pthread_mutex_unlock(&call->mutex);
        free(copy);
        return;
    }
    call->end_wanted = true;
    call->send_closed = true;
    call->recv_done = true;
    call->code = code;
    call->message = copy;
    if (drop_queue) {
        nl_rpc_send_drop(call);
    }
    nl_rpc_send_pump_unlock(call);
}

// ---- the public operations of both sides -----------------------------------

void nl_rpc_call_set_handler(struct nl_rpc_call *call, const struct nl_rpc_handler *handler,
                             void *user) {
    call->handler = *handler;
    call->user = user;
}

void nl_rpc_call_observe(struct nl_rpc_call *call, struct nl_rpc_observer *observer) {
    assert(!call->is_client && call->observer == NULL);
    call->observer = observer;
    if (call->state == NL_RPC_CALL_CLOSED) {
        nl_rpc_call_tell_observer(call, NL_RPC_CANCELLED, NULL);
    }
}

struct nl_rpc_observer *nl_rpc_call_observer(const struct nl_rpc_call *call) {
    return call->observer;
}

void nl_rpc_call_tell_observer(struct nl_rpc_call *call, enum nl_rpc_code code,
                               const char *message) {
    struct nl_rpc_observer *observer = call->observer;
    call->observer = NULL;
    if (observer != NULL) {
        observer->ended(observer, call,
                        &(struct nl_rpc_status){code, message != NULL ? message : ""});
    }
}

void nl_rpc_call_finish(struct nl_rpc_call *call, enum nl_rpc_code code, const char *message) {
    if (call->state == NL_RPC_CALL_CLOSED) {
        return;
    }
    nl_rpc_call_tell_observer(call, code, message);
    call->discard = true;
    if (call->local != NULL) {
        nl_rpc_local_finish(call, code, message);
        return;
    }
    nl_rpc_early_status_send(call, code, message);
    nl_rpc_call_end(call, code, message, false);
    nl_rpc_ending_add(call);
}

void nl_rpc_call_reply(struct nl_rpc_call *call, const ProtobufCMessage *message) {
    if (call->state == NL_RPC_CALL_CLOSED) {
        return;
    }
    int rc =
        call->local != NULL ? nl_rpc_local_send(call, message) : nl_rpc_send_queue(call, message);
    if (rc == NL_ETOOBIG) {
        char text[96];
        snprintf(text, sizeof text,
                 "the reply is over the size limit of %u bytes; request less at once",
                 call->limits.message_bytes_max);
        nl_rpc_call_finish(call, NL_RPC_RESOURCE_EXHAUSTED, text);
    } else if (rc == NL_EFULL || rc == NL_ENOMEM) {
        nl_rpc_call_finish(call, NL_RPC_RESOURCE_EXHAUSTED, "no room for the reply; try again");
    } else {
        nl_rpc_call_finish(call, NL_RPC_OK, NULL);
    }
}

void nl_rpc_call_half_close(struct nl_rpc_call *call) {
    assert(call->is_client);
    pthread_mutex_lock(&call->mutex);
    if (call->end_wanted || call->terminal) {
        pthread_mutex_unlock(&call->mutex);
        return;
    }
    call->end_wanted = true;
    call->send_closed = true;
    nl_rpc_send_pump_unlock(call);
}

void nl_rpc_call_cancel(struct nl_rpc_call *call) {
    if (call->state == NL_RPC_CALL_CLOSED) {
        return;
    }
    call->discard = true;
    if (call->local != NULL) {
        nl_rpc_local_cancel(call);
        return;
    }
    nl_rpc_channel_stop_waiting(call);
    pthread_mutex_lock(&call->mutex);
    call->send_closed = true;
    bool watch = nl_rpc_close_arm(call);
    pthread_mutex_unlock(&call->mutex);
    grpc_call_cancel_with_status(call->core, GRPC_STATUS_CANCELLED, "cancelled here", NULL);
    if (watch) {
        nl_rpc_close_start(call);
    }
    // A call that had ended well waits only for its reader: gRPC has no more news that would wake
    // it.
    nl_rpc_call_resume(call);
}

void nl_rpc_call_pause(struct nl_rpc_call *call) {
    call->paused = true;
}

void nl_rpc_call_resume(struct nl_rpc_call *call) {
    if (!call->paused || call->state == NL_RPC_CALL_CLOSED) {
        return;
    }
    call->paused = false;
    nl_rpc_call_post(call);
}

int nl_rpc_call_send_headers(struct nl_rpc_call *call, const struct nl_rpc_metadata *metadata) {
    assert(!call->is_client);
    pthread_mutex_lock(&call->mutex);
    if (call->send_closed || call->headers_sent || call->headers_wanted) {
        int rc = call->send_closed ? NL_ECLOSED : NL_EEXIST;
        pthread_mutex_unlock(&call->mutex);
        return rc;
    }
    nl_rpc_outgoing_close(&call->outgoing);
    int rc = nl_rpc_outgoing_init(&call->outgoing, metadata);
    if (rc == NL_OK && call->heartbeat_ms > 0) {
        rc = nl_rpc_heartbeat_add_header(&call->outgoing, call->heartbeat_ms);
    }
    call->headers_wanted = rc == NL_OK;
    nl_rpc_send_pump_unlock(call);
    return rc;
}

// The reading side is const, the mutex is not.
static pthread_mutex_t *mutex_of(const struct nl_rpc_call *call) {
    return (pthread_mutex_t *)(uintptr_t)&call->mutex;
}

void nl_rpc_call_set_retry(struct nl_rpc_call *call, uint64_t ms) {
    pthread_mutex_lock(&call->mutex);
    call->retry_ms = ms;
    pthread_mutex_unlock(&call->mutex);
}

uint64_t nl_rpc_call_retry_ms(const struct nl_rpc_call *call) {
    pthread_mutex_lock(mutex_of(call));
    uint64_t ms = call->retry_ms;
    pthread_mutex_unlock(mutex_of(call));
    return ms;
}

// ---- what is known about a call --------------------------------------------

const char *nl_rpc_call_metadata(const struct nl_rpc_call *call, const char *key) {
    return nl_rpc_headers_get(call->headers, key);
}

// gRPC's form is a URI: ipv4:10.0.0.1:80, ipv6:%5B::1%5D:80. Decoded in place.
static void plain_address(char *text) {
    char *from = strncmp(text, "ipv4:", 5) == 0 || strncmp(text, "ipv6:", 5) == 0 ? text + 5 : text;
    char *to = text;
    while (*from != '\0') {
        if (strncmp(from, "%5B", 3) == 0 || strncmp(from, "%5D", 3) == 0) {
            *to++ = from[2] == 'B' ? '[' : ']';
            from += 3;
        } else {
            *to++ = *from++;
        }
    }
    *to = '\0';
}

// The caches are not part of what a const call promises not to change.
static struct nl_rpc_call *caches(const struct nl_rpc_call *call) {
    union {
        const struct nl_rpc_call *in;
        struct nl_rpc_call *out;
    } cast = {.in = call};
    return cast.out;
}

const char *nl_rpc_call_peer(const struct nl_rpc_call *call) {
    if (call->peer == NULL && call->core != NULL) {
        char *text = grpc_call_get_peer(call->core);
        caches(call)->peer = strdup(text);
        gpr_free(text);
        if (call->peer != NULL) {
            plain_address(call->peer);
        }
    }
    return call->peer != NULL ? call->peer : "";
}

int nl_rpc_call_set_peer(struct nl_rpc_call *call, const char *peer) {
    assert(!call->is_client && call->stranger == 0);  // the guard finds strangers by their address
    char *copy = strdup(peer);
    if (copy == NULL) {
        return NL_ENOMEM;
    }
    free(call->peer);
    call->peer = copy;
    return NL_OK;
}

void nl_rpc_call_known(struct nl_rpc_call *call) {
    if (call->stranger != 0) {
        call->stranger = 0;
        nl_preauth_guard_known(call->server->strangers, nl_rpc_call_peer(call));
    }
}

// Of the certificate that the peer has shown and TLS has verified: owned; NULL: none.
static char *cert_property(const struct nl_rpc_call *call, const char *name) {
    grpc_auth_context *context = call->core != NULL ? grpc_call_auth_context(call->core) : NULL;
    char *text = NULL;
    if (context == NULL) {
        return NULL;
    }
    grpc_auth_property_iterator it = grpc_auth_context_find_properties_by_name(context, name);
    const grpc_auth_property *property = grpc_auth_property_iterator_next(&it);
    // A name with a NUL inside would be another name to whoever reads it as a string.
    if (property != NULL && memchr(property->value, '\0', property->value_length) == NULL) {
        text = nl_rpc_text(property->value, property->value_length);
    }
    grpc_auth_context_release(context);
    return text;
}

const char *nl_rpc_call_peer_name(const struct nl_rpc_call *call) {
    if (!call->peer_name_known && call->core != NULL) {
        caches(call)->peer_name = cert_property(call, GRPC_X509_CN_PROPERTY_NAME);
        caches(call)->peer_name_known = true;
    }
    return call->peer_name;
}

bool nl_rpc_call_has_certificate(const struct nl_rpc_call *call) {
    char *pem = cert_property(call, GRPC_X509_PEM_CERT_PROPERTY_NAME);
    bool has = pem != NULL;
    free(pem);
    return has;
}

bool nl_rpc_call_peer_is_client_only(const struct nl_rpc_call *call) {
    char *own = cert_property(call, GRPC_X509_PEM_CERT_PROPERTY_NAME);
    char *chain = cert_property(call, GRPC_X509_PEM_CERT_CHAIN_PROPERTY_NAME);
    char *reused = cert_property(call, GRPC_SSL_SESSION_REUSED_PROPERTY);
    // A session that is taken up again has forgotten the chain; ours never are.
    bool is = own != NULL &&
              (nl_tls_pem_clients_only(own) || (chain != NULL && nl_tls_pem_clients_only(chain)) ||
               (reused != NULL && strcmp(reused, "true") == 0));
    free(own);
    free(chain);
    free(reused);
    return is;
}

uint64_t nl_rpc_call_certificate_end_s(const struct nl_rpc_call *call) {
    char *pem = cert_property(call, GRPC_X509_PEM_CERT_PROPERTY_NAME);
    uint64_t from_s, end_s = UINT64_MAX;
    if (pem != NULL && !nl_tls_turn_times(pem, nl_clock_wall_ms() / 1000, &from_s, &end_s)) {
        end_s = 0;
    }
    free(pem);
    return end_s;
}

const char *nl_rpc_call_method(const struct nl_rpc_call *call) {
    return call->path;
}

uint64_t nl_rpc_call_time_left_ms(const struct nl_rpc_call *call) {
    gpr_timespec never = gpr_inf_future(GPR_CLOCK_MONOTONIC);
    if (gpr_time_cmp(call->deadline, never) == 0) {
        return UINT64_MAX;
    }
    gpr_timespec left = gpr_time_sub(call->deadline, gpr_now(GPR_CLOCK_MONOTONIC));
    if (left.tv_sec < 0) {
        return 0;
    }
    return (uint64_t)left.tv_sec * 1000 + (uint64_t)left.tv_nsec / 1000000;
}

bool nl_rpc_call_is_closed(const struct nl_rpc_call *call) {
    return call->state == NL_RPC_CALL_CLOSED;
}
