// Shared by the files of this folder only.
//
// Two kinds of thread meet here: the loop thread, which runs the application, and the
// pollers, which run completions of gRPC operations. gRPC's own threads count as pollers while they
// run a completion of a callback queue. A field says which may touch it:
//   [const]  written before the object is shared, then read by anybody
//   [lock]   any thread, under the object's mutex
//   [loop]   the loop thread only
//   [poll]   the completion of the one operation that it belongs to
#ifndef NODELINK_COMMON_RPC_INTERNAL_H
#define NODELINK_COMMON_RPC_INTERNAL_H

#include <grpc/support/alloc.h>
#include <grpc/support/time.h>
#include <pthread.h>
#include <stdatomic.h>

#include "common/base/err.h"
#include "common/metrics/metrics.h"
#include "common/rpc/compat/compat.h"
#include "common/rpc/interpose/accept_guard.h"
#include "common/rpc/interpose/hand_over.h"
#include "common/rpc/interpose/preauth_guard.h"
#include "common/rpc/queue.h"
#include "common/rpc/reason.h"
#include "common/rpc/rpc.h"

#define NL_CONTAINER(ptr, type, member) ((type *)(void *)((char *)(ptr)-offsetof(type, member)))

// ---- process: rpc.c --------------------------------------------------------

// What a gRPC tag points to. Embedded in the object that the operation belongs to, which
// lives at least until `done` was called. `done` runs on a poller. It may run on the loop thread if
// the operation completes there: see nl_rpc_start_batch and nl_rpc_start_unary.
struct nl_rpc_op {
    grpc_completion_queue_functor functor;  // first, because a callback queue casts the tag to it
    void (*done)(struct nl_rpc_op *op, bool ok);
    struct nl_rpc *rpc;             // [const]
    struct nl_rpc_op *prev, *next;  // [loop] in rpc->sent
    bool ok;                        // [loop] the result, while in rpc->sent
};

// Hand-over to the loop thread. Embedded; posted again while scheduled, it is run once.
struct nl_rpc_node {
    struct nl_rpc_node *next;               // [lock] of nl_rpc
    void (*run)(struct nl_rpc_node *node);  // [const]
    atomic_bool scheduled;
};

#define NL_RPC_POLLERS_MAX 8

struct nl_rpc {
    struct nl_rpc_queue polled;
    struct nl_rpc_queue *filling;  // [lock] the callback queue for new calls, or NULL
    atomic_uint callbacks;         // completions of callback queues that are running
    struct nl_rpc_op *sent;        // [loop] sends that completed on the loop thread
    uv_idle_t sent_idle;           // [loop] calls their `done`
    unsigned poller_count;         // [const]
    struct nl_rpc_poller {
        struct nl_rpc *rpc;  // [const]
        pthread_t thread;    // [loop]
        struct nl_rpc_node exited;
    } pollers[NL_RPC_POLLERS_MAX];

    pthread_mutex_t mutex;
    struct nl_rpc_node *head;   // [lock]
    struct nl_rpc_node **tail;  // [lock]
    uv_async_t async;           // uv_async_send by anybody, the rest by the loop

    struct nl_rpc_retired *retired;  // [loop] gRPC channels that wait to be destroyed

    uv_loop_t *loop;           // [const]
    bool in_unary;             // [loop] in nl_rpc_start_unary
    size_t objects;            // [loop] servers, channels and calls that are not gone
    unsigned pollers_exited;   // [loop]
    bool closing;              // [loop]
    bool queue_shut;           // [loop]
    void (*done)(void *user);  // [loop]
    void *user;                // [loop]
};

// Any thread. False: it was scheduled already.
bool nl_rpc_post(struct nl_rpc *rpc, struct nl_rpc_node *node);
// Loop. Balanced; when the last object is gone a close that waits goes on.
void nl_rpc_object_born(struct nl_rpc *rpc);
void nl_rpc_object_gone(struct nl_rpc *rpc);
// Required for the operations of a call, which may be on a callback queue.
void nl_rpc_op_init(struct nl_rpc_op *op, struct nl_rpc *rpc);
// Starts a batch that can only fail through a bug here, and asserts that it did not. On a callback
// queue, a small send from the loop usually completes at once. The loop then calls `done` before it
// next waits.
void nl_rpc_start_batch(grpc_call *core, const grpc_op *ops, size_t count, struct nl_rpc_op *op);
// The same for the whole of a unary call, or its reply, which is likely to be over at once: then
// its `done` has run when this returns, unless it is on a callback queue. No mutex is held.
void nl_rpc_start_unary(struct nl_rpc *rpc, grpc_call *core, const grpc_op *ops, size_t count,
                        struct nl_rpc_op *op);

// ---- limits ----------------------------------------------------------------

struct nl_rpc_limits {
    uint32_t message_bytes_max;
    uint32_t unpacked_bytes_max;
    uint32_t recv_queue_max;
    uint32_t send_queue_bytes_max;
};
void nl_rpc_limits_default(struct nl_rpc_limits *limits);  // fills in what is 0

// ---- channel arguments: args.c ---------------------------------------------

#define NL_RPC_ARGS_MAX (24 + NL_GRPC_ARGS_MAX)
struct nl_rpc_args {
    grpc_arg list[NL_RPC_ARGS_MAX];
    size_t count;
};
void nl_rpc_args_server(struct nl_rpc_args *args, const struct nl_rpc_server_options *options,
                        const struct nl_rpc_limits *limits);
// The strings of options must outlive the use of args. few_pings: as pings.c says.
void nl_rpc_args_channel(struct nl_rpc_args *args, const struct nl_rpc_channel_options *options,
                         const struct nl_rpc_limits *limits, bool few_pings);
grpc_channel_args nl_rpc_args_core(struct nl_rpc_args *args);

// ---- metadata: metadata.c --------------------------------------------------

// Owned and NUL-terminated; a NUL inside ends it for its readers. NULL: no memory.
char *nl_rpc_text(const void *data, size_t len);
char *nl_rpc_slice_text(grpc_slice slice);

// Received metadata: NUL-terminated copies in one allocation; free() it.
struct nl_rpc_headers {
    size_t count;
    struct nl_rpc_metadata list[];
};
struct nl_rpc_headers *nl_rpc_headers_copy(const grpc_metadata_array *array);  // NULL: no memory
struct nl_rpc_headers *nl_rpc_headers_of(const struct nl_rpc_metadata *metadata);  // the same
const char *nl_rpc_headers_get(const struct nl_rpc_headers *headers, const char *key);

// When a server lets a client try again (gRFC A6).
#define NL_RPC_RETRY_KEY "grpc-retry-pushback-ms"
// In the trailers; 0: it isn't said, or is no time.
uint64_t nl_rpc_trailers_retry_ms(const grpc_metadata_array *trailers);
// The trailer of a failed call. Its slices are static.
grpc_metadata nl_rpc_reason_trailer(enum nl_rpc_reason reason);
// Reads the reason from the received trailers, if they have one. The mutex is held.
void nl_rpc_reason_take(struct nl_rpc_call *call);

// Metadata to send: owns its slices. NL_EINVAL: a key or value that gRPC would refuse.
struct nl_rpc_outgoing {
    size_t count;
    grpc_metadata *list;
};
int nl_rpc_outgoing_init(struct nl_rpc_outgoing *out, const struct nl_rpc_metadata *metadata);
// Appends an entry that is known to be legal. NL_ENOMEM.
int nl_rpc_outgoing_add(struct nl_rpc_outgoing *out, const char *key, const char *value);
void nl_rpc_outgoing_close(struct nl_rpc_outgoing *out);  // also of a zeroed one

// ---- calls: call.c ---------------------------------------------------------

struct nl_rpc_recv {
    struct nl_rpc_recv *next;
    ProtobufCMessage *message;
    size_t bytes;  // memory that the message takes
};

struct nl_rpc_send {
    struct nl_rpc_send *next;
    grpc_byte_buffer *buffer;
    size_t bytes;
};

enum nl_rpc_event {
    NL_RPC_EV_HEADERS = 1,
    NL_RPC_EV_HALF_CLOSE = 2,
    NL_RPC_EV_WRITABLE = 4,
    NL_RPC_EV_NEW = 8,  // server: a call whose method wants to know before any message
};

// A call's life on the loop:
//
//   NEW --(server: authorized and handed to its method; client: at once)--> OPEN
//   NEW, OPEN --(terminal operation done, no operation in flight, inbox delivered)--> CLOSED
//
// Invariant: `core` is alive exactly until CLOSED; operations exist only before it. So after
// on_closed no poller touches the call, and a server may be destroyed once all its calls are
// closed, no matter who still holds references.
enum nl_rpc_call_state { NL_RPC_CALL_NEW, NL_RPC_CALL_OPEN, NL_RPC_CALL_CLOSED };

struct nl_rpc_route;

// What a call within the process has instead of gRPC's. [loop]
struct nl_rpc_local {
    struct nl_rpc_local_events events;
    void *user;
    bool over;                    // ended or cancelled: no more events
    bool full;                    // NL_EFULL was returned: on_writable is owed
    bool writable;                // it is due
    struct nl_rpc_status status;  // for on_closed
};

struct nl_rpc_call {
    struct nl_rpc_local *local;                   // [const] owned; NULL: a call of gRPC
    struct nl_rpc *rpc;                           // [const]
    bool is_client;                               // [const]
    struct nl_rpc_server *server;                 // [const] server side; used until CLOSED
    const struct nl_rpc_route *route;             // [const] server side; NULL: no such method
    const ProtobufCMessageDescriptor *recv_type;  // [const]
    const ProtobufCMessageDescriptor *send_type;  // [const]
    struct nl_rpc_limits limits;                  // [const]
    gpr_timespec deadline;                        // [const] monotonic
    uint64_t started_us;                          // [const] server side; monotonic
    char *path;                                   // [const] owned
    grpc_call *core;                              // [const] until CLOSED, see above
    struct nl_rpc_queue *queue;                   // [const] of `core`
    atomic_uint refs;
    struct nl_rpc_node node;

    pthread_mutex_t mutex;
    unsigned ops;     // [lock] operations in flight; each holds a reference
    unsigned events;  // [lock] enum nl_rpc_event, for the loop
    bool terminal;    // [lock] RECV_STATUS or RECV_CLOSE is done
    // receiving
    struct nl_rpc_recv *recv_head, **recv_tail;  // [lock] unpacked, for the loop
    size_t recv_count, recv_bytes;  // [lock] unpacked and not yet taken by the application
    size_t recv_window;             // [lock] RECV is posted only while recv_count is below
    uint64_t recv_total;            // [lock] headers, messages and heartbeats so far
    bool recv_inflight;             // [lock]
    bool reads_more;                // [lock] nl_rpc_call_read_more; only the loop writes it
    bool recv_done;                 // [lock] nothing more will be received
    // sending
    struct nl_rpc_send *send_head, **send_tail;  // [lock] first one may be in flight
    size_t send_bytes;                           // [lock] of the queue
    bool send_inflight;                          // [lock] one batch of send operations at a time
    bool send_message_inflight;  // [lock] the batch in flight has the queue's first message
    bool send_closed;            // [lock] no more sends: ended, half-closed or failed
    bool send_full;              // [lock] NL_EFULL was returned: on_writable is owed
    bool headers_wanted;         // [lock] send the initial metadata even without a message
    bool headers_sent;           // [lock]
    bool opening;                // [lock] client: the batch in flight has only the headers
    bool end_wanted;             // [lock] status (server) or half-close (client) after the queue
    bool end_sent;               // [lock]
    bool close_due;              // [lock] server: RECV_CLOSE is not started yet, see close.c
    bool close_inflight;         // [lock] it is in the batch of the status
    struct nl_rpc_outgoing outgoing;  // [lock] until headers_sent
    enum nl_rpc_code code;            // [lock] server: to send; client: received
    char *message;                    // [lock] owned; NULL: ""
    uint64_t retry_ms;                // [lock] goes with it; 0: nothing is said
    enum nl_rpc_reason reason;        // [lock] of the status
    uint32_t initial_flags;           // [const] of the initial metadata

    // operations
    struct nl_rpc_op op_send, op_recv, op_headers, op_terminal;
    grpc_byte_buffer *recv_buffer;      // [poll] recv
    grpc_metadata_array recv_headers;   // [poll] headers; client
    grpc_metadata_array recv_trailers;  // [poll] terminal; client
    grpc_status_code recv_code;         // [poll] terminal; client
    grpc_slice recv_details;            // [poll] terminal; client
    int recv_cancelled;                 // [poll] terminal; server

    uint64_t stranger;  // [loop] server: see preauth_guard.h; 0: its caller is known

    // server: in server->unwatched, see close.c
    bool is_unwatched;                            // [loop]
    struct nl_rpc_call *watch_prev, *watch_next;  // [loop]

    // server: its request has not arrived, or its next one; in server->awaited, see preauth.c
    bool is_awaited;                              // [loop]
    uint64_t awaited_since_ms;                    // [loop]
    struct nl_rpc_call *await_prev, *await_next;  // [loop]

    // server: ended, and not closed yet; in server->endings
    bool is_ending;                           // [loop]
    size_t ending_bytes;                      // [loop] queued when it was last looked at
    uint64_t ending_since_ms;                 // [loop] without progress
    struct nl_rpc_call *end_prev, *end_next;  // [loop]

    // server: in server->beating if heartbeat_ms is set, see heartbeat.c
    uint32_t heartbeat_ms;                      // [loop]
    unsigned beat_slot;                         // [loop] its index in server->beating
    uint64_t sent_ms;                           // [loop] when a message was last queued
    struct nl_rpc_call *beat_prev, *beat_next;  // [loop]

    // see early_status.c
    bool wants_early_status;  // [const] client
    bool has_early_status;    // [lock] client: `code`, `message` and `retry_ms` are final
    bool holds_trailers;      // [lock] server: it waits for the client to end the call

    bool wants_heartbeats;  // [const] client
    bool holds_request;     // [lock] client: the request of a withdrawable call is not sent yet
    bool never_sent;        // [lock] client: it was withdrawn, or its headers could not be sent
    char *abort_message;    // [lock] client: owned; of nl_rpc_call_abort

    struct nl_rpc_headers *headers_in;  // [lock] client: the server's initial metadata, new
    struct nl_rpc_headers *headers;     // [loop] received metadata
    // for the loop
    enum nl_rpc_call_state state;             // [loop]
    struct nl_rpc_handler handler;            // [loop]
    void *user;                               // [loop]
    struct nl_rpc_observer *observer;         // [loop] or NULL
    struct nl_rpc_recv *inbox, **inbox_tail;  // [loop] taken from the queue, not yet delivered
    bool paused;                              // [loop]
    bool discard;                             // [loop] ended here: nobody wants what still comes
    bool half_close_due;                      // [loop]
    bool request_seen;                        // [loop] a unary method has got its request
    char *peer, *peer_name;                   // [loop] owned, made when asked for
    bool peer_name_known;                     // [loop]
    struct nl_rpc_channel *channel;           // [loop] client: NULL when it was freed
    struct nl_rpc_call *channel_next, **channel_link;  // [loop]
    nl_rpc_unary_cb unary_done;                        // [loop]
    ProtobufCMessage *unary_reply;                     // [poll] terminal, then [loop]
    grpc_byte_buffer *unary_request;                   // [lock] until terminal, or until it is sent
    grpc_byte_buffer *sent_request;                    // [poll] send; of a withdrawable call
};

// One reference, dropped after on_closed. NULL: no memory.
struct nl_rpc_call *nl_rpc_call_new(struct nl_rpc *rpc, bool is_client,
                                    const struct nl_rpc_limits *limits);
void nl_rpc_call_post(struct nl_rpc_call *call);  // any thread
// Any thread; the mutex is held at entry and released. Ends an operation: drops its count and
// its reference, and wakes the loop if there is news for it.
void nl_rpc_call_op_end_unlock(struct nl_rpc_call *call);
// The mutex is held. Counts the operation and takes its reference.
void nl_rpc_call_op_begin(struct nl_rpc_call *call);
// Poller; the mutex is held at entry and released. What the end of the terminal operation means
// on both sides.
void nl_rpc_call_terminal_unlock(struct nl_rpc_call *call);
// Any thread; without the mutex. Ends a server's call with a status, if it isn't ended yet.
void nl_rpc_call_end(struct nl_rpc_call *call, enum nl_rpc_code code, const char *message,
                     bool drop_queue);
// Loop. Everything that waits for the loop.
void nl_rpc_call_run(struct nl_rpc_node *node);
void nl_rpc_message_queue_free(struct nl_rpc_recv *list);

// Loop. TLS has verified a certificate of the peer.
bool nl_rpc_call_has_certificate(const struct nl_rpc_call *call);

// ---- local.c: the same operations on a call within the process; loop ---------

void nl_rpc_call_tell_observer(struct nl_rpc_call *call, enum nl_rpc_code code,
                               const char *message);
void nl_rpc_local_finish(struct nl_rpc_call *call, enum nl_rpc_code code, const char *message);
int nl_rpc_local_send(struct nl_rpc_call *call, const ProtobufCMessage *message);
void nl_rpc_local_cancel(struct nl_rpc_call *call);

// ---- a call's two directions: recv.c, send.c -------------------------------

// The mutex is held. If RECV is to be posted: marks it, begins its operation, returns true, and
// the caller calls nl_rpc_recv_start after unlocking.
bool nl_rpc_recv_arm(struct nl_rpc_call *call);
void nl_rpc_recv_start(struct nl_rpc_call *call);
void nl_rpc_recv_done(struct nl_rpc_op *op, bool ok);
// Unpacks a gRPC buffer: NL_EINVAL, NL_ETOOBIG, NL_ENOMEM. Takes the buffer.
int nl_rpc_recv_decode(const struct nl_rpc_call *call, grpc_byte_buffer *buffer,
                       struct nl_rpc_recv **ret);
// inflate.c: replaces a compressed message by a plain one, and leaves a plain one alone.
// NL_ETOOBIG: it would be over bytes_max, and no more than that was inflated. NL_EINVAL, NL_ENOMEM.
int nl_rpc_inflate(grpc_byte_buffer **buffer, size_t bytes_max);

// The mutex is held at entry and released: posts the next batch of sends if there is one and none
// is in flight.
void nl_rpc_send_pump_unlock(struct nl_rpc_call *call);
void nl_rpc_send_done(struct nl_rpc_op *op, bool ok);
// The mutex is held. Frees what is queued and not in flight.
void nl_rpc_send_drop(struct nl_rpc_call *call);
// Loop, without the mutex. Packs and queues without starting to send; errors as nl_rpc_call_send.
int nl_rpc_send_queue(struct nl_rpc_call *call, const ProtobufCMessage *message);
// The same for a packed message, without checking the limits. Takes the buffer.
int nl_rpc_send_append(struct nl_rpc_call *call, grpc_byte_buffer *buffer);
grpc_byte_buffer *nl_rpc_pack(const ProtobufCMessage *message, size_t size);

// unpack.c: as nl_rpc_unpack; *ret_bytes is the memory used.
int nl_rpc_unpack_sized(const ProtobufCMessageDescriptor *descriptor, const uint8_t *data,
                        size_t len, size_t unpacked_bytes_max, ProtobufCMessage **ret,
                        size_t *ret_bytes);

// ---- server: server.c, route.c, accept.c -----------------------------------

#define NL_RPC_CODES 17

// What became of a method's calls. Counted on the loop, when they close.
struct nl_rpc_figures {
    uint64_t calls[NL_RPC_CODES];
    struct nl_metrics_histogram times[NL_RPC_CODES];  // of unary calls
};

struct nl_rpc_route {
    char *path;  // "/package.Service/Method"; owned
    const struct nl_rpc_service *service;
    const struct nl_rpc_method *method;
    const ProtobufCMethodDescriptor *descriptor;
    struct nl_rpc_figures *figures;  // [loop] owned
};

struct nl_rpc_routes {
    struct nl_rpc_route *list;  // sorted by path; owned
    size_t count;
};
// Adds the methods of services (ended by descriptor NULL). NL_ENOMEM; NL_EINVAL with a sentence.
int nl_rpc_routes_add(struct nl_rpc_routes *routes, const struct nl_rpc_service *services,
                      char *error_text, size_t error_size);
void nl_rpc_routes_sort(struct nl_rpc_routes *routes);
const struct nl_rpc_route *nl_rpc_routes_find(const struct nl_rpc_routes *routes, const char *path);
void nl_rpc_routes_close(struct nl_rpc_routes *routes);

// How many calls gRPC can hand over at once; above this it queues them.
#define NL_RPC_SLOTS 128

// A call as gRPC hands it over.
struct nl_rpc_arrival {
    grpc_call *core;
    struct nl_rpc_queue *queue;
    grpc_call_details details;
    grpc_metadata_array headers;
};

// One posted request for a call.
struct nl_rpc_slot {
    struct nl_rpc_op op;
    struct nl_rpc_server *server;   // [const]
    struct nl_rpc_arrival arrival;  // [poll]
};

struct nl_rpc_health;

#define NL_RPC_BEAT_SLOTS 1024

struct nl_rpc_server {
    struct nl_rpc *rpc;                     // [const]
    grpc_server *core;                      // [const]
    struct nl_rpc_limits limits;            // [const]
    struct nl_rpc_routes routes;            // [const]
    const struct nl_rpc_service *services;  // [const]
    struct nl_rpc_service builtin[3];       // [const] health, reflection
    struct nl_rpc_tls_files *tls;           // [const] NULL: plain
    struct nl_rpc_health *health;           // [loop]
    uint16_t port;                          // [const]
    atomic_ullong calls_started, calls_open, bad_messages;
    uint64_t unknown_methods;  // [loop] calls of them
    struct nl_rpc_slot slots[NL_RPC_SLOTS];
    struct nl_rpc_op op_shutdown;
    // Completions that will still touch the server: one per slot, one for the shutdown. Who
    // brings it to 0 posts the node, and touches the server no more.
    atomic_uint pending;
    struct nl_preauth_guard *strangers;  // [const] NULL: no limit for them
    struct nl_rpc_node node;
    struct nl_accept_guard *guard;  // [loop]
    struct nl_rpc_check *check;     // [loop] under way; NULL: none
    uv_timer_t timer;               // [loop] grace
    uv_timer_t endings_timer;       // [loop]
    struct nl_rpc_call *endings;    // [loop] see ending.c; the longest without progress first
    struct nl_rpc_call *unwatched;  // [loop] see close.c
    struct nl_rpc_call *awaited;    // [loop] see preauth.c; the longest first
    uv_timer_t heartbeat_timer;     // [loop]
    uv_timer_t awaited_timer;       // [loop]
    uv_timer_t ticks_timer;         // [loop]
    uv_async_t ticks_async;         // uv_async_send by anybody, the rest by the loop
    uint32_t request_timeout_ms;    // [const]
    uint32_t finish_timeout_ms;     // [const]
    unsigned handles;               // [loop] not closed yet
    bool stopping;                  // [loop]
    bool core_done;                 // [loop] pending is 0
    bool destroyed;                 // [loop]
    void (*done)(void *user);       // [loop]
    void *user;                     // [loop]

    // see heartbeat.c
    struct nl_rpc_call *beating[NL_RPC_BEAT_SLOTS];  // [loop]
    size_t beating_count;                            // [loop]
    uint64_t beat_tick;                              // [loop] the last tick that was handled
};

// Poller: turns a gRPC call into ours. Takes what arrived.
void nl_rpc_accept(struct nl_rpc_server *server, struct nl_rpc_arrival *arrival);
// Loop: authorizes a new call and hands it to its method; if it has `ended` already, nobody
// hears of it.
void nl_rpc_accept_on_loop(struct nl_rpc_call *call, bool ended);
// Loop: the first message of a unary or server-streaming call. Takes message.
void nl_rpc_accept_request(struct nl_rpc_call *call, ProtobufCMessage *message);
// Loop: counts how a call of the server ended (figures.c).
void nl_rpc_figures_add(const struct nl_rpc_call *call, enum nl_rpc_code code);
// Loop: a call of the server was closed; the server may be waiting for it.
void nl_rpc_server_call_gone(struct nl_rpc_server *server);
// Loop: a unary call came, was closed; the server stops (close.c).
void nl_rpc_unwatched_add(struct nl_rpc_call *call);
void nl_rpc_unwatched_remove(struct nl_rpc_call *call);  // also of one that is not there
void nl_rpc_unwatched_watch_all(struct nl_rpc_server *server);
// Any thread, the mutex is held: whether RECV_CLOSE has to be started now; then the caller does it
// with nl_rpc_close_start after unlocking.
bool nl_rpc_close_arm(struct nl_rpc_call *call);
void nl_rpc_close_start(struct nl_rpc_call *call);
// Loop: the call was ended by its method; what is left of it has its time (ending.c).
// preauth.c. Loop: a call waits for a request; only for a stranger's that counts.
void nl_rpc_awaited_add(struct nl_rpc_call *call);
void nl_rpc_awaited_remove(struct nl_rpc_call *call);  // also of one that is not there
void nl_rpc_strangers_start(struct nl_rpc_server *server, uint32_t request_timeout_ms);
void nl_rpc_ending_add(struct nl_rpc_call *call);
void nl_rpc_ending_remove(struct nl_rpc_call *call);  // also of one that is not there

// ---- client: client.c ------------------------------------------------------

// Loop. It has ended and nobody has heard of it yet; then everybody has.
void nl_rpc_channel_call_ends(struct nl_rpc_call *call);
void nl_rpc_channel_answered(struct nl_rpc_call *call);
// Gives a call that still waits for a DNS lookup a cancelled core.
void nl_rpc_channel_stop_waiting(struct nl_rpc_call *call);
void nl_rpc_channel_call_gone(struct nl_rpc_call *call);
// Destroys the gRPC channels that were allowed to finish connecting.
void nl_rpc_retired_destroy(struct nl_rpc *rpc);

// ---- credentials: credentials.c --------------------------------------------

// TLS files and what was last read from them.
struct nl_rpc_tls_files;
// Reads and checks the files. NL_EIO: can't be read; NL_EINVAL: not PEM, or key and certificate
// don't belong together; with a sentence.
int nl_rpc_tls_open(const struct nl_rpc_tls *tls, bool is_server, struct nl_rpc_tls_files **ret,
                    char *error_text, size_t error_size);
void nl_rpc_tls_close(struct nl_rpc_tls_files *files);
// `files` must outlive them.
grpc_server_credentials *nl_rpc_tls_server(struct nl_rpc_tls_files *files);
grpc_channel_credentials *nl_rpc_tls_channel(struct nl_rpc_tls_files *files);
// For a server's connection to itself: shows its certificate and verifies none.
grpc_channel_credentials *nl_rpc_tls_self(struct nl_rpc_tls_files *files);
// Whether clients without a certificate can connect to a server that wants one.
bool nl_rpc_tls_lets_strangers_in(const struct nl_rpc_tls_files *files);
// Handshakes that a server has begun, if it asks clients for certificates; else 0.
uint64_t nl_rpc_tls_handshakes(struct nl_rpc_tls_files *files);
// Reads the files again if they changed; true if there is something new.
bool nl_rpc_tls_reload(struct nl_rpc_tls_files *files);

// ---- client.c --------------------------------------------------------------

// As nl_rpc_channel_new, to a server of this process: self is its TLS; NULL: plain.
int nl_rpc_channel_to_self(struct nl_rpc *rpc, const char *target, struct nl_rpc_tls_files *self,
                           struct nl_rpc_channel **ret);

// ---- pings.c: servers that cut us off for them; any thread -------------------

void nl_rpc_pings_read_log(const char *line);  // gRPC's
// Of a client's call whose connection was lost.
void nl_rpc_pings_call_ended(grpc_call *core, const char *target);
bool nl_rpc_pings_are_minded(const char *target);

// ---- heartbeat.c -----------------------------------------------------------

// Adds the client's request for heartbeats, or the server's confirmation. NL_ENOMEM.
int nl_rpc_heartbeat_add_header(struct nl_rpc_outgoing *outgoing, uint32_t interval_ms);
bool nl_rpc_is_heartbeat(const grpc_byte_buffer *buffer);  // any thread
void nl_rpc_heartbeat_init(struct nl_rpc_server *server);
// Loop. Starts the heartbeats of an authorized stream, if its client has asked for them.
void nl_rpc_heartbeat_start(struct nl_rpc_call *call);
void nl_rpc_heartbeat_stop(struct nl_rpc_call *call);  // also accepts a call without heartbeats

// ---- self_check.c ----------------------------------------------------------

// The one under way, if any, outlives the server. NULL is allowed.
void nl_rpc_check_forget(struct nl_rpc_server *server);

// ---- builtin services: health.c, reflection.c ------------------------------

struct nl_rpc_health *nl_rpc_health_new(const struct nl_rpc_service *services);  // NULL: no memory
void nl_rpc_health_stop(struct nl_rpc_health *health);                           // ends the watches
void nl_rpc_health_free(struct nl_rpc_health *health);
void nl_rpc_health_set(struct nl_rpc_health *health, const char *service, bool serving);
struct nl_rpc_service nl_rpc_health_service(struct nl_rpc_health *health);
struct nl_rpc_service nl_rpc_reflection_service(struct nl_rpc_server *server);

// early_status.c. The mutex is not held.
// Client, before the call starts.
int nl_rpc_early_status_request(struct nl_rpc_call *call, const struct nl_rpc_metadata *metadata);
// Server, before nl_rpc_call_end. Does nothing unless the client has asked for it.
void nl_rpc_early_status_send(struct nl_rpc_call *call, enum nl_rpc_code code, const char *text);
void nl_rpc_early_status_release(struct nl_rpc_call *call);  // server: sends the trailers
// Client, on a poller: if this message is a status, ends the call with it and returns true.
bool nl_rpc_early_status_take(struct nl_rpc_call *call, const grpc_byte_buffer *buffer);

#endif
