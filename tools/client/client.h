// Calls to a cluster. The client starts with the node that last worked, races the other nodes
// against one that is slow to connect, and leaves a node that has failed (monitor.c).
//
// Everything runs on the client's own loop, in the caller's thread. A read is repeated on the
// next node at will. A write is repeated only where the server knows it again (a submit by its
// task id, a cancel); any other one only if it certainly was not sent. The highest index seen
// goes along as min_index, so that no node answers with an older state than one seen before.
//
// Unary calls fail with FAILED_PRECONDITION if the nodes are too old (version.h), so callers need
// no version checks.
#ifndef NODELINK_TOOLS_CLIENT_CLIENT_H
#define NODELINK_TOOLS_CLIENT_CLIENT_H

#include <nodelink/v1/header.pb-c.h>
#include <stddef.h>
#include <stdint.h>
#include <uv.h>

#include "common/rpc/reason.h"
#include "common/rpc/rpc.h"
#include "common/trace/tracestate.h"
#include "tools/client/member_cache.h"

struct nl_client;

enum { NL_CLIENT_ADDRESS_SIZE = 272 };  // a name of DNS has at most 253 characters

struct nl_client_target {
    char **addresses;  // owned, with the array
    size_t n_addresses;
    char *token;             // owned; NULL: none
    const char *token_file;  // borrowed; read again when a node refuses the token; or NULL
    char request_id[65];     // goes with each call, for the logs of nodes and agents; "": none
    char traceparent[56];    // so does the trace that its user is in (W3C); "": none
    struct nl_rpc_tls tls;   // strings borrowed; used when ca_file is set
    bool insecure;           // without TLS, even addresses outside this machine may be contacted
    char tracestate[NL_TRACESTATE_SIZE];  // sent with `traceparent`; "": none
    // Nodes beside those of `addresses`, which are tried after them. What the nodes say of each
    // other is kept there when a client ends.
    struct nl_member_cache learned;
    const char *context_dir;  // borrowed; the folder of the context that has these nodes; or NULL
};
// "host:port,host:port"; a missing port is 7000. NL_EINVAL with a sentence in error; NL_ENOMEM.
int nl_client_parse_addresses(const char *list, struct nl_client_target *target, char *error,
                              size_t error_size);
// As nl_fs_read_secret. A file with a JWT may also be readable by others, but not writable:
// Kubernetes mounts projected tokens with mode 0640 or 0644.
int nl_client_read_token(const char *path, char **ret);
void nl_client_target_close(struct nl_client_target *target);
bool nl_client_target_has(const struct nl_client_target *target, const char *address);

// Did the thing happen (P13)?
enum nl_client_outcome {
    NL_CLIENT_FAILED,   // no
    NL_CLIENT_UNKNOWN,  // it may have
};

struct nl_client_error {
    enum nl_rpc_code code;
    enum nl_rpc_reason reason;
    enum nl_client_outcome outcome;
    uint64_t retry_ms;     // how long a rate limit asks the client to wait; 0: there is none
    bool connection_lost;  // the connection failed during the call
    bool unreachable;      // no node could be connected to
    bool unverified;       // and that is for TLS: one is there
    bool proxy_failed;     // or for the HTTP proxy: one may be there
    bool dns_failed;       // or because its host name was not resolved
    char address[NL_CLIENT_ADDRESS_SIZE];  // of the node that said it last
    char text[768];                        // without the "failed: " or "unknown: " of the wire
    char next[300];                        // what to do; "": as for every such error
};

// Whether HOST:PORT is on loopback. Only "localhost" counts as a name, because DNS can change.
bool nl_client_is_loopback(const char *address);
// Whether the client may connect to this address. Requests contain tokens and other secrets, so a
// connection without TLS must stay on this machine, unless the target is `insecure`.
bool nl_client_may_contact(const struct nl_client_target *target, const char *address,
                           struct nl_client_error *ret_error);

enum nl_client_repeat {
    NL_CLIENT_READ,        // again on any node
    NL_CLIENT_IDEMPOTENT,  // a write that the server recognises
    NL_CLIENT_ONCE,        // a write that must not be sent twice
};

struct nl_client_call {
    const ProtobufCServiceDescriptor *service;  // NULL: ControlService
    const char *method;
    const ProtobufCMessage *request;  // borrowed until done
    enum nl_client_repeat repeat;     // the default is NL_CLIENT_READ
    bool stale;                       // a read that the node answers without asking the leader
    uint64_t timeout_ms;              // for all tries together; 0: 10 s
    uint64_t delay_ms;                // before the first try; it counts toward the timeout
    // Speak only to the node at this address, once (see nl_client_forwards); NULL: fail over.
    const char *only;
    bool remarks;  // a person waits: as nl_client_remark, once
    // Sent before nl_client_start returns, because the loop may be held up. That try skips the
    // version check, so use it only to stop work that this client has started or read.
    bool at_once;
    bool any_version;  // no version check: the call means the same to nodes of every release
    bool *ret_doubt;   // with a reply: whether an earlier try may have done it, too; or NULL
    // Once it returns true, the call fails instead of being sent, unless an earlier try may have
    // done it. Or NULL.
    bool (*is_withdrawn)(void);
};

// error is NULL on success; then reply is the callee's (nl_rpc_message_free).
typedef void (*nl_client_cb)(void *user, const struct nl_client_error *error,
                             ProtobufCMessage *reply);

// NULL: no memory. `target` must outlive it.
struct nl_client *nl_client_new(const struct nl_client_target *target);
// Cancels what is under way (callbacks still come) and frees. Runs the loop.
void nl_client_free(struct nl_client *client);

// done comes exactly once, never from inside this call.
int nl_client_start(struct nl_client *client, const struct nl_client_call *call, nl_client_cb done,
                    void *user);
// Ends the calls that were started with `user`. Their callbacks may come from inside this call.
void nl_client_cancel(struct nl_client *client, const void *user);
// As nl_client_start, but waits. false: *ret_error says why.
bool nl_client_wait(struct nl_client *client, const struct nl_client_call *call,
                    ProtobufCMessage **ret_reply, struct nl_client_error *ret_error);

struct nl_client_stream {
    const char *method;  // of ControlService
    const struct nl_rpc_handler *handler;
    void *user;
    const char *avoid;    // an address that has just failed this stream; or NULL
    uint64_t timeout_ms;  // 0: no deadline
    bool bulky;           // one message may take a minute on a slow link
};
// Starts a stream with heartbeats on the current node, which nl_client_address then returns. If the
// node fails, the call ends with UNAVAILABLE. NL_ENOMEM.
int nl_client_start_stream(struct nl_client *client, const struct nl_client_stream *stream,
                           struct nl_rpc_call **ret);
// For a stream that can no longer be resumed: it stays on its node while its connection lasts.
void nl_client_pin_stream(struct nl_client *client, const struct nl_rpc_call *call);

// For users with their own streams or channels (bench). One gRPC runtime for all of a
// process: with two, their pollers wake each other at every event (they share gRPC's epoll set).
uv_loop_t *nl_client_loop(struct nl_client *client);
struct nl_rpc *nl_client_rpc(struct nl_client *client);
const struct nl_rpc_metadata *nl_client_metadata(const struct nl_client *client);
// Counts how often the token was replaced. A stream notes it when it starts.
uint32_t nl_client_token_version(const struct nl_client *client);
const char *nl_client_address(const struct nl_client *client);  // of the current node
const struct nl_client_target *nl_client_target(const struct nl_client *client);
// Its nodes: the target's addresses, then the learned ones that are not among them. NULL: no more.
const char *nl_client_node(const struct nl_client *client, size_t i);
// The current node failed: go to the next one. Only if it is still `address`, so that ten streams
// that break together move once.
void nl_client_next(struct nl_client *client, const char *address);
// Whether the current address may stand for several nodes.
bool nl_client_may_be_balanced(const struct nl_client *client);
// Whether calls for `only` this address are sent to a shared address, where a node forwards them.
// That applies to all members once this process has listed them through the shared address.
bool nl_client_forwards(struct nl_client *client, const char *address);
// For a command that reads one output at a time: each stream may buffer 4 MiB or more, which fills
// a long link. Call it while no call is under way, because it closes the connections.
void nl_client_use_large_windows(struct nl_client *client);
bool nl_client_has_large_windows(const struct nl_client *client);
// From now on the node at this address is the current one, if it is one of the client's.
void nl_client_prefer(struct nl_client *client, const char *address);
uint64_t nl_client_index(const struct nl_client *client);
// Records the index and the node name from a reply that came from `address`.
void nl_client_saw_header(struct nl_client *client, const char *address,
                          const Nodelink__V1__ReplyHeader *header);

// Splits a gRPC status into an error as above. `write`: without a word from the server it may
// have happened.
void nl_client_read_status(const struct nl_rpc_status *status, const char *address, bool write,
                           struct nl_client_error *ret);

enum { NL_CLIENT_CANCEL_AGAIN_MS = 500 };  // the pause before a failed cancel is repeated

enum nl_retry {
    NL_RETRY_STOP,       // another try would fail in the same way, or is not safe
    NL_RETRY_SAME_NODE,  // after a pause of at least the error's retry_ms
    NL_RETRY_NEXT_NODE,
    NL_RETRY_NEW_TOKEN,  // the same node, without a pause
};
// Decides what follows a failure. The caller applies its own time limit, and must know that the
// request is safe to repeat. A stream can always be resumed, so it survives more kinds of failure.
enum nl_retry nl_client_retry(const struct nl_client_error *error, bool is_stream);
// Fills *ret_error for a stream that has ended too early, and decides what follows. Renews the
// token if the node refused the one with this version (nl_client_token_version).
enum nl_retry nl_client_stream_failed(struct nl_client *client, const struct nl_rpc_call *call,
                                      const struct nl_rpc_status *status, const char *address,
                                      uint32_t token_version, struct nl_client_error *ret_error);

// On stderr, for who waits: what keeps it from being done, and for how long it is tried.
void nl_client_remark(const struct nl_client_error *error, uint64_t left_ms);

// For callers that need no counts of schedules, which are expensive in a large cluster.
#define NL_BRIEF_STATUS_REQUEST                                                         \
    {                                                                                   \
        .base = PROTOBUF_C_MESSAGE_INIT(&nodelink__v1__get_status_request__descriptor), \
        .brief = true                                                                   \
    }

#endif
