// Follows one task to its end through the loss of nodes: its state changes and, byte-exact, its
// output. A broken stream goes on at the next node from the offsets that were delivered; bytes
// that nobody has any more are said, not skipped. The client ends the stream of a node that has
// stopped sending heartbeats.
#ifndef NODELINK_TOOLS_CLIENT_FOLLOW_H
#define NODELINK_TOOLS_CLIENT_FOLLOW_H

#include <nodelink/v1/control.pb-c.h>
#include <stdint.h>

#include "tools/client/client.h"

struct nl_follow;

enum nl_stream { NL_STDOUT, NL_STDERR, NL_N_STREAMS };

struct nl_follow_events {
    // The task's state changed; `task` is valid until the next one. Optional.
    void (*on_task)(void *user, const Nodelink__V1__Task *task);
    // The task has been waiting for a moment, for the reason in `line`, which is ready to print. It
    // is called once for each kind of wait and attempt. Optional.
    void (*on_wait)(void *user, Nodelink__V1__WaitKind kind, const char *line);
    void (*on_output)(void *user, enum nl_stream stream, const uint8_t *data, size_t len);
    // Bytes from..to (exclusive) of a stream are gone; from == to: all that followed, and nobody
    // knows how much. nl_follow_gap_text says it.
    void (*on_gap)(void *user, enum nl_stream stream, uint64_t from, uint64_t to,
                   const char *reason);
    // With report_close: the command has closed its standard output and keeps running. It may be
    // called again after a node fails.
    void (*on_stdout_closed)(void *user);
    // From here on offsets are of this attempt of the task and begin at 0. Optional.
    void (*on_attempt)(void *user, uint32_t attempt);
    // With no_follow, before on_end: how much output the attempt has made so far. Optional.
    void (*on_totals)(void *user, uint32_t attempt, const uint64_t bytes[NL_N_STREAMS]);
    // A node failed, the stream goes on at another. Optional.
    void (*on_moved)(void *user, const char *from, const char *to, const char *why);
    // Once, the last one; the object is freed after it. error NULL: the task has ended and all its
    // output was delivered (or, with no_follow, what there was). `task`: as last seen; NULL: never.
    void (*on_end)(void *user, const struct nl_client_error *error, const Nodelink__V1__Task *task);
};

struct nl_follow_options {
    const char *task_id;  // borrowed until on_end
    // These tell the task from a later one with the same id. By default, they come from its record.
    uint64_t created_ms;
    const char *run_id;  // borrowed until on_end
    bool output;
    bool no_follow;  // end with what is there now
    bool report_close;
    // This client has just submitted it: the first stream begins without a round to the leader.
    bool submitted;
    bool stale;  // nor does any other
    // The attempt that the offsets are of; 0: the one that is under way, or was the last. It goes
    // on with the attempts after it, unless only_attempt.
    uint32_t attempt;
    bool only_attempt;
    uint64_t offset[NL_N_STREAMS];
    uint64_t patience_ms;  // how long no node may answer before it is given up
};

// NL_OK: on_end will come, not from inside this call. NL_ENOMEM.
int nl_follow_start(struct nl_client *client, const struct nl_follow_options *options,
                    const struct nl_follow_events *events, void *user, struct nl_follow **ret);
// Holds back further output, apart from what has already arrived. NULL is allowed.
void nl_follow_pause(struct nl_follow *follow, bool paused);
// Continues through the client's current node.
void nl_follow_move(struct nl_follow *follow);
// on_end comes with code CANCELLED, from the loop.
void nl_follow_stop(struct nl_follow *follow);

#define NL_GAP_TEXT 96
// "bytes 3 to 9 are gone"; returns text.
const char *nl_follow_gap_text(char text[NL_GAP_TEXT], uint64_t from, uint64_t to,
                               const char *reason);

#endif
