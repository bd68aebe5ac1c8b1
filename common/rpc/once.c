#include "common/rpc/once.h"

#include <grpc/byte_buffer.h>
#include <grpc/grpc.h>
#include <grpc/grpc_security.h>
#include <grpc/support/alloc.h>
#include <grpc/support/time.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"
#include "common/base/fs.h"

enum { LOOK_MS = 200, ROOTS_MAX = 4 << 20 };

struct call {
    grpc_completion_queue *queue;
    grpc_channel *channel;
    grpc_call *core;
    grpc_metadata_array head, tail;
    grpc_byte_buffer *answer;
    grpc_status_code code;
    grpc_slice message;
};

static gpr_timespec in_ms(int64_t ms) {
    return gpr_time_add(gpr_now(GPR_CLOCK_MONOTONIC), gpr_time_from_millis(ms, GPR_TIMESPAN));
}

// gRPC itself knows the host's CAs, but not where OpenSSL is told to look for others.
static grpc_channel_credentials *credentials_of(const struct nl_rpc_once *once) {
    const char *file = getenv("SSL_CERT_FILE");
    char *roots = NULL;
    size_t len;
    if (!once->tls) {
        return grpc_insecure_credentials_create();
    }
    if (file != NULL && nl_fs_read(file, ROOTS_MAX, &roots, &len) != NL_OK) {
        roots = NULL;
    }
    grpc_channel_credentials *credentials = grpc_ssl_credentials_create(roots, NULL, NULL, NULL);
    free(roots);
    return credentials;
}

static void open_call(struct call *c, const struct nl_rpc_once *once) {
    grpc_arg no_proxy = {.type = GRPC_ARG_INTEGER, .key = (char *)GRPC_ARG_ENABLE_HTTP_PROXY};
    const grpc_channel_args args = {1, &no_proxy};
    grpc_channel_credentials *credentials = credentials_of(once);
    c->queue = grpc_completion_queue_create_for_next(NULL);
    c->channel = grpc_channel_create(once->address, credentials, &args);
    grpc_channel_credentials_release(credentials);
    c->core = grpc_channel_create_call(c->channel, NULL, GRPC_PROPAGATE_DEFAULTS, c->queue,
                                       grpc_slice_from_static_string(once->method), NULL,
                                       in_ms(once->timeout_ms), NULL);
}

static bool start(struct call *c, const struct nl_rpc_once *once) {
    grpc_slice parts[] = {grpc_slice_from_static_buffer(once->head, once->head_len),
                          grpc_slice_from_static_buffer(once->body, once->body_len)};
    grpc_byte_buffer *message = grpc_raw_byte_buffer_create(parts, 2);
    const grpc_op ops[] = {
        {.op = GRPC_OP_SEND_INITIAL_METADATA},
        {.op = GRPC_OP_SEND_MESSAGE, .data.send_message.send_message = message},
        {.op = GRPC_OP_SEND_CLOSE_FROM_CLIENT},
        {.op = GRPC_OP_RECV_INITIAL_METADATA,
         .data.recv_initial_metadata.recv_initial_metadata = &c->head},
        {.op = GRPC_OP_RECV_MESSAGE, .data.recv_message.recv_message = &c->answer},
        {.op = GRPC_OP_RECV_STATUS_ON_CLIENT,
         .data.recv_status_on_client = {
             .trailing_metadata = &c->tail, .status = &c->code, .status_details = &c->message}}};
    bool ok =
        grpc_call_start_batch(c->core, ops, sizeof ops / sizeof ops[0], c, NULL) == GRPC_CALL_OK;
    grpc_byte_buffer_destroy(message);
    return ok;
}

// The deadline ends it at the latest.
static void wait(const struct call *c, const struct nl_rpc_once *once) {
    while (grpc_completion_queue_next(c->queue, in_ms(LOOK_MS), NULL).type == GRPC_QUEUE_TIMEOUT) {
        if (once->is_over != NULL && once->is_over(once->user)) {
            grpc_call_cancel(c->core, NULL);
        }
    }
}

static void close_call(struct call *c) {
    grpc_metadata_array_destroy(&c->head);
    grpc_metadata_array_destroy(&c->tail);
    grpc_byte_buffer_destroy(c->answer);
    grpc_slice_unref(c->message);
    grpc_call_unref(c->core);
    grpc_channel_destroy(c->channel);
    grpc_completion_queue_shutdown(c->queue);
    while (grpc_completion_queue_next(c->queue, gpr_inf_future(GPR_CLOCK_MONOTONIC), NULL).type !=
           GRPC_QUEUE_SHUTDOWN) {
    }
    grpc_completion_queue_destroy(c->queue);
}

enum nl_rpc_code nl_rpc_once(const struct nl_rpc_once *once, char *why, size_t why_size) {
    struct call c = {.message = grpc_empty_slice()};
    grpc_init();
    grpc_metadata_array_init(&c.head);
    grpc_metadata_array_init(&c.tail);
    open_call(&c, once);
    if (start(&c, once)) {
        wait(&c, once);
    } else {
        c.code = GRPC_STATUS_INTERNAL;
    }
    char *text = grpc_slice_to_c_string(c.message);
    snprintf(why, why_size, "%s", text);
    gpr_free(text);
    close_call(&c);
    grpc_shutdown();
    return (enum nl_rpc_code)c.code;
}
