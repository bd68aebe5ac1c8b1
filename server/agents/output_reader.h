// A reader of one task's output. This header defines the consumer's interface and the base struct
// shared by all kinds of readers: those that read from the agent, from another node, or from output
// that a third-party agent pushed. output/output.h opens readers.
//
// Loop thread.
#ifndef NODELINK_SERVER_AGENTS_OUTPUT_READER_H
#define NODELINK_SERVER_AGENTS_OUTPUT_READER_H

#include <nodelink/v1/task.pb-c.h>
#include <stddef.h>
#include <stdint.h>

#include "server/base/parts.h"

// NL_OUTPUT_WINDOW is the flow control credit, in bytes, with which a reader starts.
enum { NL_OUTPUT_WINDOW = 1024 * 1024, NL_OUTPUT_CHUNK_MAX = 256 * 1024 };
enum nl_stream { NL_STDOUT, NL_STDERR };

enum nl_output_why {
    NL_OUTPUT_COMPLETE,  // the task has ended and every byte up to `total` was delivered
    NL_OUTPUT_NOW,       // the request set `now`, and all output that existed then was delivered
    NL_OUTPUT_GONE,      // the remaining output is no longer available anywhere
    NL_OUTPUT_GAP,       // bytes before `base` are lost; reopen the reader at `base`
    NL_OUTPUT_BROKEN,    // the connection to the source broke; reopen at the current offset
};

struct nl_output_end {
    enum nl_output_why why;
    uint64_t total[2], base[2];  // indexed by enum nl_stream; set if known
    bool told;                   // the source reported this end; false if the connection just broke
    const char *message;         // never NULL; valid during the callback
};

struct nl_output_request {
    const char *task_id;
    uint32_t attempt;
    uint64_t offset[2];
    bool now;            // read only existing output
    bool discard;        // the task is private, so the agent deletes output once it is read
    bool reads_secrets;  // as in OutputOpen
    bool report_close;   // call on_stdout_closed; an outdated agent may never do so
    bool acks;           // the client acknowledges output, and has done so up to `acked`
    uint64_t acked[2];
    uint32_t within_ms;  // a reader via another node ends as BROKEN after this time; 0: never
};

struct nl_output_events {
    // Delivers bytes that start at `offset` in the stream. `data` is borrowed.
    void (*on_data)(void *user, enum nl_stream stream, uint64_t offset, const uint8_t *data,
                    size_t len);
    // Only with report_close: the command has closed its standard output and keeps running. All of
    // that output was delivered.
    void (*on_stdout_closed)(void *user);
    // This is the last callback. The reader has been freed and must not be used again.
    void (*on_end)(void *user, const struct nl_output_end *end);
};

// The base struct that every kind of reader embeds.
struct nl_output_reader {
    void (*credit)(struct nl_output_reader *reader, size_t bytes);
    void (*acknowledge)(struct nl_output_reader *reader, const uint64_t offset[2]);  // or NULL
    void (*close)(struct nl_output_reader *reader);                                  // frees
    const struct nl_output_events *events;
    void *user;
    struct nl_figures *figures;
    uint64_t *open;           // the count of open readers; decremented when this one is freed
    bool delivering, closed;  // a callback is running; free the reader after it returns
};

// ---- for the kinds of readers ----
// These two return false if the consumer closed the reader meanwhile: then it is gone.
bool nl_output_deliver(struct nl_output_reader *reader, enum nl_stream stream, uint64_t offset,
                       const uint8_t *data, size_t len);
bool nl_output_stdout_closed(struct nl_output_reader *reader);
// Converts the message of an agent or another node. The result borrows its text.
struct nl_output_end nl_output_end_of(const Nodelink__V1__OutputEnd *end);
// Frees the reader and calls the consumer's on_end.
void nl_output_finish(struct nl_output_reader *reader, const struct nl_output_end *end);
// Decrements the count of open readers. Each kind of reader calls this when it is freed.
void nl_output_released(struct nl_output_reader *reader);

#endif
