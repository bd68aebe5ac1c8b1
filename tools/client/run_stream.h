// Reads the WatchRun streams of one run, and keeps the run that their events describe. The owner
// decides when to open a stream, and what a closed one means.
#ifndef NODELINK_TOOLS_CLIENT_RUN_STREAM_H
#define NODELINK_TOOLS_CLIENT_RUN_STREAM_H

#include <nodelink/v1/control.pb-c.h>

#include "tools/client/client.h"

// The owner sets the first group of fields, and zeroes the rest.
struct nl_run_stream {
    struct nl_client *client;
    uint64_t created_ms;  // of the run, whose id can be used again
    size_t n_hosts;
    // `run` includes the event already. The first event of a stream may have changed every mark.
    void (*on_event)(void *user, const Nodelink__V1__WatchRunEvent *event, bool first);
    void (*on_closed)(void *user);
    void *user;

    Nodelink__V1__Run run;     // without plan and late marks; borrows from the next two members
    ProtobufCMessage *latest;  // owned: the latest Run
    uint8_t *marks;            // owned: the marks of all hosts, followed by their details
    struct nl_rpc_call *call;  // NULL: no stream is open
    char address[NL_CLIENT_ADDRESS_SIZE];  // of the latest stream's node
    uint64_t index;                        // the Raft log index of the latest event
    uint64_t opened_ms;
    uint32_t token_version;
    uint64_t retry_ms;  // the next stream is not due earlier
    bool heard;         // the open stream has sent its first event
    bool dropped;       // the open stream was cancelled, and its events are ignored
    bool ended;         // the last event has arrived
};

// Whether it is worth opening a stream now.
bool nl_run_stream_is_due(const struct nl_run_stream *stream);
// Opens a stream on the client's current node. Call it only if one is due.
void nl_run_stream_open(struct nl_run_stream *stream, const Nodelink__V1__WatchRunRequest *request);
bool nl_run_stream_is_open(const struct nl_run_stream *stream);
// Cancels the open stream, if there is one.
void nl_run_stream_drop(struct nl_run_stream *stream);
void nl_run_stream_close(struct nl_run_stream *stream);  // after nl_client_free

#endif
