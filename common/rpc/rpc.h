// gRPC core wrapped once. Nothing above this folder includes grpc/*.
//
// Threads: poller threads own the gRPC operations of a call; every function and every
// callback of this header runs on the loop thread, unless it says otherwise. Per call
// there is one hand-off node: a burst of messages wakes the loop once.
//
// Memory: messages are protobuf-c messages. A received message belongs to the handler
// that gets it: it frees it with nl_rpc_message_free. A sent message is packed at once,
// the caller keeps it.
//
// Back-pressure: receiving stops (HTTP/2 flow control) when a call's receive queue is
// full; sending is refused with NL_EFULL when its send queue is full, and on_writable
// tells when there is room again.
#ifndef NODELINK_COMMON_RPC_RPC_H
#define NODELINK_COMMON_RPC_RPC_H

#include <protobuf-c/protobuf-c.h>
#include <stddef.h>
#include <stdint.h>
#include <uv.h>

struct nl_metrics;      // common/metrics/metrics.h
struct nl_rpc;          // gRPC in this process: completion queue, pollers, hand-over to one loop
struct nl_rpc_server;   // one listening server
struct nl_rpc_channel;  // a client's connection (or the will to have one) to one address
struct nl_rpc_call;     // one call, server or client side

// The numbers are gRPC's (google.rpc.Code).
enum nl_rpc_code {
    NL_RPC_OK = 0,
    NL_RPC_CANCELLED = 1,
    NL_RPC_UNKNOWN = 2,
    NL_RPC_INVALID_ARGUMENT = 3,
    NL_RPC_DEADLINE_EXCEEDED = 4,
    NL_RPC_NOT_FOUND = 5,
    NL_RPC_ALREADY_EXISTS = 6,
    NL_RPC_PERMISSION_DENIED = 7,
    NL_RPC_RESOURCE_EXHAUSTED = 8,
    NL_RPC_FAILED_PRECONDITION = 9,
    NL_RPC_ABORTED = 10,
    NL_RPC_OUT_OF_RANGE = 11,
    NL_RPC_UNIMPLEMENTED = 12,
    NL_RPC_INTERNAL = 13,
    NL_RPC_UNAVAILABLE = 14,
    NL_RPC_DATA_LOSS = 15,
    NL_RPC_UNAUTHENTICATED = 16,
};
const char *nl_rpc_code_name(enum nl_rpc_code code);

struct nl_rpc_status {
    enum nl_rpc_code code;
    const char *message;  // never NULL; valid during the callback
};

struct nl_rpc_metadata {
    const char *key;  // lower case; '_' and '-' are the same, and one with '_' is sent both ways
    const char *value;
};

// ---- process ---------------------------------------------------------------

// NL_ENOMEM, NL_EIO. `loop` must outlive it.
int nl_rpc_new(uv_loop_t *loop, struct nl_rpc **ret);
// The same with more than one poller thread, at most 8. One is enough on a small machine; each
// unpacks messages, so many cores may want more.
int nl_rpc_new_with_pollers(uv_loop_t *loop, unsigned pollers, struct nl_rpc **ret);
// Servers must be stopped or stopping, channels freed. Waits for their last calls, shuts the queue
// down, joins the pollers, closes the async handle, then calls `done` and frees.
void nl_rpc_close(struct nl_rpc *rpc, void (*done)(void *user), void *user);

// ---- TLS -------------------------------------------------------------------

struct nl_proxy;
struct nl_tls_pem;

// Files are read again at each handshake when they changed: rotation needs no restart.
struct nl_rpc_tls {
    const char *ca_file;  // to verify the peer; on a server: set means clients must have a cert
    // On a server: those without one can connect all the same, for services that are `open`.
    bool lets_strangers_in;
    const char *cert_file;
    const char *key_file;
    const char *server_name;       // client: name to verify instead of the target's; or NULL
    const struct nl_tls_pem *pem;  // client: fixed texts instead of the three files; or NULL
};

// Makes all TLS channels of this process ask busy servers to admit them before waiting agents.
void nl_rpc_ask_priority(void);

// ---- server ----------------------------------------------------------------

enum nl_rpc_kind { NL_RPC_UNARY, NL_RPC_CLIENT_STREAM, NL_RPC_SERVER_STREAM, NL_RPC_BIDI };

// Callbacks of one call. All optional but on_closed for calls that are kept.
struct nl_rpc_handler {
    // Client: the server's initial metadata is here.
    void (*on_headers)(struct nl_rpc_call *call, void *user);
    // Takes the message. A message that can't be decoded never gets here: the server ends
    // the call with INVALID_ARGUMENT (RESOURCE_EXHAUSTED over a limit), the client cancels it.
    void (*on_message)(struct nl_rpc_call *call, void *user, ProtobufCMessage *message);
    // Server: the client will send no more.
    void (*on_half_close)(struct nl_rpc_call *call, void *user);
    // After NL_EFULL: the send queue is under half of its limit.
    void (*on_writable)(struct nl_rpc_call *call, void *user);
    // Exactly once, the last callback. Server: how the call ended as far as known (CANCELLED if
    // the client or its connection went away; of a unary method that is noticed only when it has
    // replied, or when the server stops). Client: the status.
    void (*on_closed)(struct nl_rpc_call *call, void *user, const struct nl_rpc_status *status);
};

struct nl_rpc_method {
    const char *name;  // as in the descriptor
    enum nl_rpc_kind kind;
    // UNARY, SERVER_STREAM: called with the request (taken by the callee). The callee answers
    // during the call or later; to answer later it takes a reference with nl_rpc_call_ref.
    void (*request)(struct nl_rpc_call *call, void *user, ProtobufCMessage *request);
    // CLIENT_STREAM, BIDI: called when the call arrives, before any message; sets a handler
    // with nl_rpc_call_set_handler or ends the call with nl_rpc_call_finish.
    void (*stream)(struct nl_rpc_call *call, void *user);
};

struct nl_rpc_service {
    const ProtobufCServiceDescriptor *descriptor;
    const struct nl_rpc_method *methods;  // ended by name NULL; a method not listed: UNIMPLEMENTED
    void *user;
    // Called for each call before anything else; false: the hook has ended the call with
    // nl_rpc_call_finish, or does that or nl_rpc_call_admit later, with a reference of its own.
    // NULL: no check.
    bool (*authorize)(struct nl_rpc_call *call, void *user);
    bool open;  // clients without a certificate may use it where the others want one
};

struct nl_rpc_server_options {
    const char *address;                  // "host:port"; port 0: any
    const struct nl_rpc_tls *tls;         // NULL: plain
    uint32_t message_bytes_max;           // 0: 4 MiB
    uint32_t unpacked_bytes_max;          // memory one message may unpack to; 0: 32 MiB
    uint32_t streams_per_connection_max;  // 0: 512
    uint32_t connections_max;  // beyond it connections are accepted and closed; 0: no limit
    // Memory that connections may take together until nl_rpc_call_known is called on them; the
    // worst are closed then. 0: no limit.
    uint32_t strangers_bytes_max;
    // For the request of a call on such a connection, from when the call was let in; 0: 30 s. One
    // without a call is closed after four times as long.
    uint32_t request_timeout_ms;
    uint32_t recv_queue_max;        // messages per call; 0: 64
    uint32_t send_queue_bytes_max;  // per call; 0: 1 MiB
    uint32_t finish_timeout_ms;     // see nl_rpc_call_finish; 0: 30 s
    // Lets the peer have 4 MiB or more in flight on each stream instead of about one message. The
    // application must limit the number of streams, or what they carry.
    bool large_windows;
};

// Health (Check, Watch) and reflection are always served. `services` (ended by descriptor
// NULL) must outlive the server. error_text gets a sentence on failure (port in use:
// NL_EBUSY; bad address: NL_EINVAL; TLS files: NL_EIO/NL_EINVAL).
int nl_rpc_server_new(struct nl_rpc *rpc, const struct nl_rpc_server_options *options,
                      const struct nl_rpc_service *services, struct nl_rpc_server **ret,
                      char *error_text, size_t error_size);
uint16_t nl_rpc_server_port(const struct nl_rpc_server *server);
// service "" is the server as a whole.
void nl_rpc_server_set_health(struct nl_rpc_server *server, const char *service, bool serving);
// For a TLS server that would refuse most callers now: new connections without priority get only a
// few handshakes a second. The others stay queued, which is cheaper than a handshake and a retry.
void nl_rpc_server_throttle(struct nl_rpc_server *server, bool throttled);
// Stops accepting (GOAWAY), lets calls end for up to grace_ms, cancels the rest, then frees
// the server and calls done.
void nl_rpc_server_stop(struct nl_rpc_server *server, uint32_t grace_ms, void (*done)(void *user),
                        void *user);

// Asks for the server's health as a client would, over a new connection to `address`, its own. Its
// certificate is not verified. `done` comes exactly once, not inside of this call: OK, or what came
// instead. The call may be cancelled until then. Without `done`: NL_EBUSY (one is under way, or the
// server is being stopped), NL_ENOMEM.
int nl_rpc_server_check(struct nl_rpc_server *server, const char *address, uint64_t timeout_ms,
                        void (*done)(void *user, const struct nl_rpc_status *status), void *user,
                        struct nl_rpc_call **ret_call);

struct nl_rpc_server_stats {
    uint64_t connections_refused;  // by the accept guard (no descriptors, or over the cap)
    uint64_t strangers_closed;     // for want of room among those who show no credential
    uint64_t connections_queued;   // accepted, and waiting for their handshake
    uint64_t backlog_ms;           // when one last waited for long (monotonic); 0: never
    uint64_t calls_started;
    uint64_t calls_open;
    uint64_t bad_messages;
};
void nl_rpc_server_stats(const struct nl_rpc_server *server, struct nl_rpc_server_stats *ret);
// The server's figures: calls by method and code, how long unary ones took
// (common/metrics/metrics.h).
void nl_rpc_server_metrics(const struct nl_rpc_server *server, struct nl_metrics *m);

// ---- client ----------------------------------------------------------------

struct nl_rpc_channel_options {
    const struct nl_rpc_tls *tls;     // NULL: plain
    const struct nl_proxy *proxy;     // NULL: that of the process
    uint32_t message_bytes_max;       // 0: 4 MiB
    uint32_t unpacked_bytes_max;      // 0: 32 MiB
    uint32_t recv_queue_max;          // 0: 64
    uint32_t send_queue_bytes_max;    // 0: 1 MiB
    uint32_t connect_backoff_ms_max;  // gRPC's own reconnect backoff cap; 0: gRPC's default
    bool compress;                    // what is sent, from 1 KiB on: for slow links
    bool large_windows;               // as of a server
    bool single_attempt;              // the caller replaces the channel if it fails to connect
};
// Never fails on an unreachable address (calls do). `target`: "host:port". Its own connection,
// shared with no other channel.
int nl_rpc_channel_new(struct nl_rpc *rpc, const char *target,
                       const struct nl_rpc_channel_options *options, struct nl_rpc_channel **ret);
// Open calls are cancelled; their on_closed still comes.
void nl_rpc_channel_free(struct nl_rpc_channel *channel);
// Tries to connect at once instead of waiting out gRPC's backoff.
void nl_rpc_channel_reset_backoff(struct nl_rpc_channel *channel);
// Makes later calls use a new connection. Open calls continue on the old one.
void nl_rpc_channel_reconnect(struct nl_rpc_channel *channel);
// Open calls. A server takes streams_per_connection_max of them; those beyond wait without a word.
size_t nl_rpc_channel_calls(const struct nl_rpc_channel *channel);
// Is the transport up (TCP, TLS, HTTP/2)? A server that has nothing to say on a stream may send
// no headers for hours; this tells it from one that is not there.
bool nl_rpc_channel_is_connected(const struct nl_rpc_channel *channel);

struct nl_rpc_call_options {
    const struct nl_rpc_metadata *metadata;  // ended by key NULL; or NULL
    uint64_t timeout_ms;                     // 0: no deadline
    bool wait_for_ready;
    // Streams: asks the server for a heartbeat whenever it has sent nothing for this long. The
    // handler never sees them; see nl_rpc_call_activity. 0: none.
    uint32_t heartbeat_ms;
    bool withdrawable;  // unary calls: allows nl_rpc_call_withdraw, at the cost of a second write
};

// Starts a call. on_closed comes in every case once NL_OK was returned.
int nl_rpc_call_start(struct nl_rpc_channel *channel, const ProtobufCServiceDescriptor *service,
                      const char *method, const struct nl_rpc_call_options *options,
                      const struct nl_rpc_handler *handler, void *user, struct nl_rpc_call **ret);
void nl_rpc_call_half_close(struct nl_rpc_call *call);  // after what is queued

// One request, one reply. `done` gets the reply (taken; NULL unless status is OK), exactly once.
// ret_call may be NULL; otherwise it is valid until done and may be cancelled.
typedef void (*nl_rpc_unary_cb)(void *user, const struct nl_rpc_status *status,
                                ProtobufCMessage *reply);
int nl_rpc_unary(struct nl_rpc_channel *channel, const ProtobufCServiceDescriptor *service,
                 const char *method, const struct nl_rpc_call_options *options,
                 const ProtobufCMessage *request, nl_rpc_unary_cb done, void *user,
                 struct nl_rpc_call **ret_call);

// Ends a call with UNAVAILABLE and this message, as if its connection had failed.
void nl_rpc_call_abort(struct nl_rpc_call *call, const char *message);
// Aborts a `withdrawable` call that is still waiting for its connection. Returns true only if the
// request has not been sent and never will be. Otherwise the call continues.
bool nl_rpc_call_withdraw(struct nl_rpc_call *call, const char *message);

struct nl_rpc_activity {
    uint64_t received;    // counts the server's headers, messages and heartbeats
    bool has_heartbeats;  // the server has confirmed that it sends them
    bool has_unread;      // messages wait for the handler, so the server may be unable to send
};
struct nl_rpc_activity nl_rpc_call_activity(struct nl_rpc_call *call);

// ---- both ------------------------------------------------------------------

void nl_rpc_call_set_handler(struct nl_rpc_call *call, const struct nl_rpc_handler *handler,
                             void *user);
// A reference keeps the pointer valid after on_closed; calls on a closed call do nothing.
void nl_rpc_call_ref(struct nl_rpc_call *call);
void nl_rpc_call_unref(struct nl_rpc_call *call);

// NL_OK; NL_EFULL: queue full, nothing queued; NL_ETOOBIG: over the limit; NL_ECLOSED.
int nl_rpc_call_send(struct nl_rpc_call *call, const ProtobufCMessage *message);
size_t nl_rpc_call_queued_bytes(const struct nl_rpc_call *call);
// Server: initial metadata, at most once and before the first send; else it goes by itself.
int nl_rpc_call_send_headers(struct nl_rpc_call *call, const struct nl_rpc_metadata *metadata);
// Server: ends the call after what is queued was sent. A peer that takes none of it for
// finish_timeout_ms gets RESOURCE_EXHAUSTED instead of the rest.
void nl_rpc_call_finish(struct nl_rpc_call *call, enum nl_rpc_code code, const char *message);
// Server: `ended` is called once, when the method finishes the call or when the call closes without
// that (NL_RPC_CANCELLED). A call has one observer.
struct nl_rpc_observer {
    void (*ended)(struct nl_rpc_observer *observer, struct nl_rpc_call *call,
                  const struct nl_rpc_status *status);
};
void nl_rpc_call_observe(struct nl_rpc_call *call, struct nl_rpc_observer *observer);
struct nl_rpc_observer *nl_rpc_call_observer(const struct nl_rpc_call *call);  // NULL: none now
// Server, before nl_rpc_call_finish: a client may try again after so long (gRFC A6, trailing
// metadata grpc-retry-pushback-ms).
void nl_rpc_call_set_retry(struct nl_rpc_call *call, uint64_t ms);
// What was said of that; 0: nothing. On a client from on_closed on, or in `done`.
uint64_t nl_rpc_call_retry_ms(const struct nl_rpc_call *call);
// Server: sends message, then finishes with OK.
void nl_rpc_call_reply(struct nl_rpc_call *call, const ProtobufCMessage *message);
void nl_rpc_call_cancel(struct nl_rpc_call *call);
// Server, for a SERVER_STREAM method after its request: passes further messages of the client to
// the handler's on_message. Without this call they are never read.
void nl_rpc_call_read_more(struct nl_rpc_call *call);
// Stops and restarts on_message and on_half_close (flow control reaches the peer). A call that
// ends badly while it is paused is closed at once, what it had received is dropped.
void nl_rpc_call_pause(struct nl_rpc_call *call);
void nl_rpc_call_resume(struct nl_rpc_call *call);

// First value of a metadata key: on a server the client's, on a client the server's initial
// metadata. NULL if absent. Valid while the call is.
const char *nl_rpc_call_metadata(const struct nl_rpc_call *call, const char *key);
// All values of a key, joined with commas. Owned. NULL if the key is absent or memory runs out.
char *nl_rpc_call_metadata_list(const struct nl_rpc_call *call, const char *key);
const char *nl_rpc_call_peer(const struct nl_rpc_call *call);  // address, for logs
// Common name of the peer's verified certificate; NULL without mutual TLS.
const char *nl_rpc_call_peer_name(const struct nl_rpc_call *call);
// The peer has shown a certificate that is for clients only, or from a CA that is.
bool nl_rpc_call_peer_is_client_only(const struct nl_rpc_call *call);
// When the peer's certificate expires, in seconds since 1970; UINT64_MAX without mutual TLS.
uint64_t nl_rpc_call_certificate_end_s(const struct nl_rpc_call *call);
const char *nl_rpc_call_method(const struct nl_rpc_call *call);  // "/package.Service/Method"
// Server: its first message is read before it is authorized, since its connection is known.
bool nl_rpc_call_reads_ahead(const struct nl_rpc_call *call);
// Server: an open call that `authorize` has left undecided goes to its method, and is known.
void nl_rpc_call_admit(struct nl_rpc_call *call);
// Server: its caller has shown a credential, so its connection is no stranger's any more.
void nl_rpc_call_known(struct nl_rpc_call *call);
// Time left until the client's deadline in ms; UINT64_MAX: none.
uint64_t nl_rpc_call_time_left_ms(const struct nl_rpc_call *call);
bool nl_rpc_call_is_closed(const struct nl_rpc_call *call);

// ---- calls within this process ---------------------------------------------

// A method of a service of this process, called without gRPC: for other front ends. The method sees
// a call like any other. Its service's `authorize` is not asked: the caller has done so.
struct nl_rpc_local_events {
    // The reply, or a message of a stream; borrowed. NL_OK; NL_EFULL: it was not taken, and
    // nl_rpc_local_writable says when there is room.
    int (*on_message)(void *user, const ProtobufCMessage *message);
    // Exactly once, the last callback, maybe inside of nl_rpc_local_start. Not after
    // nl_rpc_call_cancel.
    void (*on_end)(void *user, const struct nl_rpc_status *status);
};
struct nl_rpc_local_options {
    const struct nl_rpc_service *service;
    const char *method;
    const char *peer;                        // address, for logs
    uint64_t timeout_ms;                     // 0: no deadline
    const struct nl_rpc_metadata *metadata;  // as a client's; ended by key NULL; or NULL. Copied
};
// Of a stream of requests this is the first one, and it stays open. Takes the request in
// every case. *ret is a reference (unref it), set before any callback. The rpc is closed only when
// the call is over. NL_ENOTFOUND: no such method; NL_ENOMEM.
int nl_rpc_local_start(struct nl_rpc *rpc, const struct nl_rpc_local_options *options,
                       ProtobufCMessage *request, const struct nl_rpc_local_events *events,
                       void *user, struct nl_rpc_call **ret);
void nl_rpc_local_writable(struct nl_rpc_call *call);
bool nl_rpc_call_is_local(const struct nl_rpc_call *call);
// One more request of a stream; takes it in every case. NL_EFULL: the method reads none now;
// NL_ECLOSED.
int nl_rpc_local_say(struct nl_rpc_call *call, ProtobufCMessage *request);

void nl_rpc_message_free(ProtobufCMessage *message);  // NULL is allowed

// Unpacks with a memory cap and validates: enums known in proto2 sense are not enforced (proto3),
// but strings must be UTF-8 without NUL. NL_EINVAL, NL_ETOOBIG (over the cap), NL_ENOMEM. Usable
// without a running nl_rpc and on any thread: the fuzz targets call it.
int nl_rpc_unpack(const ProtobufCMessageDescriptor *descriptor, const uint8_t *data, size_t len,
                  size_t unpacked_bytes_max, ProtobufCMessage **ret);

#endif
