// The process: the pollers, the completion of operations, and the hand-over to the loop thread.

#include <assert.h>
#include <grpc/byte_buffer.h>
#include <openssl/crypto.h>
#include <signal.h>
#include <stdlib.h>
#include <utlist.h>

#include "common/base/failpoint.h"
#include "common/base/log.h"
#include "common/base/thread.h"
#include "common/net/dns.h"
#include "common/rpc/internal.h"
#include "common/rpc/library.h"

enum { SMALL_BYTES_MAX = 16 * 1024 };

// Some of gRPC's threads outlive grpc_shutdown, and OpenSSL's cleanup at exit would free the state
// that they use. The option counts only before the first use of OpenSSL.
__attribute__((constructor)) static void keep_openssl_at_exit(void) {
    OPENSSL_init_crypto(OPENSSL_INIT_NO_ATEXIT, NULL);
}

// gRPC writes its own lines to stderr otherwise, in the middle of ours. What it says before it
// aborts must not be lost.
static void log_core(const char *message, bool is_fatal) {
    nl_rpc_pings_read_log(message);
    nl_log(is_fatal ? NL_LOG_ERROR : NL_LOG_DEBUG, "grpc", message, NULL);
}

const char *nl_rpc_grpc_version(void) {
    return nl_grpc_release();
}

bool nl_rpc_post(struct nl_rpc *rpc, struct nl_rpc_node *node) {
    if (atomic_exchange(&node->scheduled, true)) {
        return false;
    }
    node->next = NULL;
    pthread_mutex_lock(&rpc->mutex);
    bool was_empty = rpc->head == NULL;
    *rpc->tail = node;
    rpc->tail = &node->next;
    pthread_mutex_unlock(&rpc->mutex);
    if (was_empty) {
        uv_async_send(&rpc->async);
    }
    return true;
}

static struct nl_rpc_node *take_posted(struct nl_rpc *rpc, struct nl_rpc_node ***ret_end) {
    pthread_mutex_lock(&rpc->mutex);
    struct nl_rpc_node *list = rpc->head;
    *ret_end = rpc->tail;
    rpc->head = NULL;
    rpc->tail = &rpc->head;
    pthread_mutex_unlock(&rpc->mutex);
    return list;
}

static void put_back(struct nl_rpc *rpc, struct nl_rpc_node *list, struct nl_rpc_node **end) {
    pthread_mutex_lock(&rpc->mutex);
    *end = rpc->head;
    if (rpc->head == NULL) {
        rpc->tail = end;
    }
    rpc->head = list;
    pthread_mutex_unlock(&rpc->mutex);
    uv_async_send(&rpc->async);
}

// One pass over what was posted until now: what is posted meanwhile waits for the next turn of
// the loop, so a busy call can't keep the loop from its timers. The pass is also limited in time,
// so that Raft's messages do not wait for thousands of calls.
static void on_async(uv_async_t *async) {
    struct nl_rpc *rpc = async->data;
    enum { TURN_NS = 40 * 1000 * 1000 };
    uint64_t until_ns = uv_hrtime() + TURN_NS;
    struct nl_rpc_node **end;
    struct nl_rpc_node *node = take_posted(rpc, &end);
    while (node != NULL) {
        struct nl_rpc_node *next = node->next;
        // Before it runs: news from here on schedule it again.
        atomic_store(&node->scheduled, false);
        node->run(node);
        node = next;
        if (node != NULL && uv_hrtime() >= until_ns) {
            put_back(rpc, node, end);
            return;
        }
    }
}

// ---- operations ------------------------------------------------------------

static thread_local bool on_poller;
static thread_local struct nl_rpc_op *starting;  // the small send that the loop is starting

// Until this runs, further messages of the same calls are queued, and so share one write.
static void finish_sends(uv_idle_t *idle) {
    struct nl_rpc *rpc = idle->data;
    while (rpc->sent != NULL) {
        struct nl_rpc_op *op = rpc->sent;
        DL_DELETE(rpc->sent, op);
        op->done(op, op->ok);
    }
    uv_idle_stop(idle);
}

static void on_callback(grpc_completion_queue_functor *functor, int ok) {
    struct nl_rpc_op *op = NL_CONTAINER(functor, struct nl_rpc_op, functor);
    NL_RPC_HAND_BACK(op);
    struct nl_rpc *rpc = op->rpc;
    if (op == starting) {
        op->ok = ok != 0;
        DL_APPEND(rpc->sent, op);
        uv_idle_start(&rpc->sent_idle, finish_sends);
        return;
    }
    on_poller = true;
    atomic_fetch_add(&rpc->callbacks, 1);
    op->done(op, ok != 0);
    atomic_fetch_sub(&rpc->callbacks, 1);
}

void nl_rpc_op_init(struct nl_rpc_op *op, struct nl_rpc *rpc) {
    op->functor.functor_run = on_callback;
    op->rpc = rpc;
}

// Larger messages are left to the pollers, so that the loop does not encrypt a whole send queue.
static bool is_small_send(const grpc_op *ops, size_t count) {
    for (size_t i = 0; i < count; i++) {
        if (ops[i].op == GRPC_OP_SEND_MESSAGE) {
            return grpc_byte_buffer_length(ops[i].data.send_message.send_message) <=
                   SMALL_BYTES_MAX;
        }
    }
    return false;
}

static void start_batch(grpc_call *core, const grpc_op *ops, size_t count, struct nl_rpc_op *op) {
    NL_RPC_HAND_OUT(op);
    grpc_call_error error = grpc_call_start_batch(core, ops, count, op, NULL);
    assert(error == GRPC_CALL_OK);
    (void)error;
}

// An inlineable functor runs on the thread that completes it. The flag is set only briefly, because
// gRPC's executor postpones such a functor until its other jobs are done, and one of them can
// block. `op` outlives the batch here, because only the loop closes calls.
void nl_rpc_start_batch(grpc_call *core, const grpc_op *ops, size_t count, struct nl_rpc_op *op) {
    if (on_poller || !is_small_send(ops, count)) {
        start_batch(core, ops, count, op);
        return;
    }
    starting = op;
    __atomic_store_n(&op->functor.inlineable, 1, __ATOMIC_RELAXED);
    start_batch(core, ops, count, op);
    __atomic_store_n(&op->functor.inlineable, 0, __ATOMIC_RELAXED);
    starting = NULL;
}

// What fits into the socket's buffer is sent when start_batch returns. gRPC would wake a poller to
// say so, which then wants locks that this thread still has. Asked to, it keeps one event for the
// thread that caused it instead. Not for a burst of messages on a stream: each would become a write
// of its own, which costs a fifth of the submits on it.
void nl_rpc_start_unary(struct nl_rpc *rpc, grpc_call *core, const grpc_op *ops, size_t count,
                        struct nl_rpc_op *op) {
    if (on_poller || rpc->in_unary) {
        nl_rpc_start_batch(core, ops, count, op);
        return;
    }
    void *tag = NULL;
    int ok = 0;
    rpc->in_unary = true;
    grpc_completion_queue_thread_local_cache_init(rpc->polled.core);
    nl_rpc_start_batch(core, ops, count, op);
    if (grpc_completion_queue_thread_local_cache_flush(rpc->polled.core, &tag, &ok) != 0) {
        struct nl_rpc_op *over = tag;
        NL_RPC_HAND_BACK(over);
        over->done(over, ok != 0);
    }
    rpc->in_unary = false;
}

// ---- start and stop --------------------------------------------------------

static void *poll_queue(void *arg) {
    struct nl_rpc_poller *poller = arg;
    grpc_completion_queue *queue = poller->rpc->polled.core;
    gpr_timespec never = gpr_inf_future(GPR_CLOCK_REALTIME);
    on_poller = true;
    for (;;) {
        grpc_event event = grpc_completion_queue_next(queue, never, NULL);
        if (event.type == GRPC_QUEUE_SHUTDOWN) {
            break;
        }
        assert(event.type == GRPC_OP_COMPLETE);
        struct nl_rpc_op *op = event.tag;
        NL_RPC_HAND_BACK(op);
        op->done(op, event.success != 0);
    }
    // All calls are closed, but a callback may not have returned yet. Its thread cannot be joined.
    while (atomic_load(&poller->rpc->callbacks) > 0) {
        uv_sleep(1);
    }
    nl_rpc_post(poller->rpc, &poller->exited);
    return NULL;
}

static void on_async_closed(uv_handle_t *handle) {
    struct nl_rpc *rpc = handle->data;
    void (*done)(void *user) = rpc->done;
    void *user = rpc->user;
    pthread_mutex_destroy(&rpc->mutex);
    free(rpc);
    if (done != NULL) {
        done(user);
    }
}

static void on_idle_closed(uv_handle_t *handle) {
    struct nl_rpc *rpc = handle->data;
    uv_close((uv_handle_t *)&rpc->async, on_async_closed);
}

static void stop_core(struct nl_rpc *rpc) {
    for (unsigned i = 0; i < rpc->poller_count; i++) {
        pthread_join(rpc->pollers[i].thread, NULL);
    }
    assert(rpc->head == NULL);
    nl_rpc_queues_close(rpc);
    grpc_shutdown();
    nl_dns_cache_flush();
}

static void on_poller_exited(struct nl_rpc_node *node) {
    struct nl_rpc *rpc = NL_CONTAINER(node, struct nl_rpc_poller, exited)->rpc;
    rpc->pollers_exited++;
    if (rpc->pollers_exited == rpc->poller_count) {
        stop_core(rpc);
        uv_close((uv_handle_t *)&rpc->sent_idle, on_idle_closed);
    }
}

// All signals blocked, so that the program's handlers run on its own threads: gRPC's and ours
// inherit the mask.
static int start_threads(struct nl_rpc *rpc, unsigned count) {
    for (unsigned i = 0; i < count; i++) {
        struct nl_rpc_poller *poller = &rpc->pollers[i];
        poller->rpc = rpc;
        poller->exited.run = on_poller_exited;
        if (NL_FAILPOINT("rpc.thread") ||
            pthread_create(&poller->thread, NULL, poll_queue, poller) != 0) {
            break;
        }
        rpc->poller_count++;
    }
    return rpc->poller_count > 0 ? NL_OK : NL_ENOMEM;
}

static int start_core(struct nl_rpc *rpc, unsigned pollers) {
    sigset_t before = nl_thread_block_signals();
    nl_grpc_init(log_core);
    rpc->polled.core = grpc_completion_queue_create_for_next(NULL);
    int rc = start_threads(rpc, pollers);
    pthread_sigmask(SIG_SETMASK, &before, NULL);
    if (rc != NL_OK) {
        grpc_completion_queue_shutdown(rpc->polled.core);
        grpc_completion_queue_destroy(rpc->polled.core);
        grpc_shutdown();
    }
    return rc;
}

static void free_unstarted(uv_handle_t *handle) {
    struct nl_rpc *rpc = handle->data;
    pthread_mutex_destroy(&rpc->mutex);
    free(rpc);
}

int nl_rpc_new_with_pollers(uv_loop_t *loop, unsigned pollers, struct nl_rpc **ret) {
    assert(pollers >= 1 && pollers <= NL_RPC_POLLERS_MAX);
    struct nl_rpc *rpc = calloc(1, sizeof *rpc);
    if (rpc == NULL) {
        return NL_ENOMEM;
    }
    rpc->loop = loop;
    rpc->tail = &rpc->head;
    if (uv_async_init(loop, &rpc->async, on_async) != 0) {
        free(rpc);
        return NL_EIO;
    }
    rpc->async.data = rpc;
    pthread_mutex_init(&rpc->mutex, NULL);
    int rc = start_core(rpc, pollers);
    if (rc != NL_OK) {
        uv_close((uv_handle_t *)&rpc->async, free_unstarted);
        return rc;
    }
    uv_idle_init(loop, &rpc->sent_idle);
    rpc->sent_idle.data = rpc;
    *ret = rpc;
    return NL_OK;
}

int nl_rpc_new(uv_loop_t *loop, struct nl_rpc **ret) {
    return nl_rpc_new_with_pollers(loop, 1, ret);
}

static void close_if_unused(struct nl_rpc *rpc) {
    if (rpc->closing && rpc->objects == 0 && !rpc->queue_shut) {
        rpc->queue_shut = true;
        grpc_completion_queue_shutdown(rpc->polled.core);
    }
}

void nl_rpc_object_born(struct nl_rpc *rpc) {
    assert(!rpc->queue_shut);
    rpc->objects++;
}

void nl_rpc_object_gone(struct nl_rpc *rpc) {
    assert(rpc->objects > 0);
    rpc->objects--;
    close_if_unused(rpc);
}

void nl_rpc_close(struct nl_rpc *rpc, void (*done)(void *user), void *user) {
    assert(!rpc->closing);
    rpc->closing = true;
    rpc->done = done;
    rpc->user = user;
    nl_rpc_retired_destroy(rpc);
    close_if_unused(rpc);
}
