// A reader of one task's output: what its consumer sees, and the head that the kinds of readers
// share (at the agent, at another node, of what a stock agent pushed). output/output.h opens them.
//
// Loop thread.
#ifndef NODELINK_SERVER_AGENTS_OUTPUT_READER_H
#define NODELINK_SERVER_AGENTS_OUTPUT_READER_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "server/base/parts.h"

// NL_OUTPUT_WINDOW: the credit with which a reader starts.
enum { NL_OUTPUT_WINDOW = 1024 * 1024, NL_OUTPUT_CHUNK_MAX = 256 * 1024 };
enum nl_stream { NL_STDOUT, NL_STDERR };

enum nl_output_why {
    NL_OUTPUT_COMPLETE,  // the task has ended and every byte up to `total` was delivered
    NL_OUTPUT_NOW,       // what was there when it was opened with `now` was delivered
    NL_OUTPUT_GONE,      // nobody has (more of) it
    NL_OUTPUT_GAP,       // bytes before `base` are gone; open again from there
    NL_OUTPUT_BROKEN,    // the way there broke; open again where it stopped
};

struct nl_output_end {
    enum nl_output_why why;
    uint64_t total[2], base[2];  // by enum nl_stream; where known
    bool told;                   // by who has the output, not by the end of the way there
    const char *message;         // never NULL; valid during the callback
};

struct nl_output_request {
    const char *task_id;
    uint32_t attempt;
    uint64_t offset[2];
    bool now;           // only what is there now; an older agent or node goes on instead
    bool discard;       // set by the agent's node: the task is private
    bool report_close;  // call on_stdout_closed; an older agent or node never does
    bool acks;          // the client acknowledges output, and has done so up to `acked`
    uint64_t acked[2];
    uint32_t within_ms;  // of a reader at another node: BROKEN after so long; 0: never
};

struct nl_output_events {
    // Bytes that begin at `offset` of the stream; borrowed.
    void (*on_data)(void *user, enum nl_stream stream, uint64_t offset, const uint8_t *data,
                    size_t len);
    // Only with report_close: the command has closed its standard output and keeps running. All of
    // that output was delivered.
    void (*on_stdout_closed)(void *user);
    // The last callback; the reader is gone after it.
    void (*on_end)(void *user, const struct nl_output_end *end);
};

// Common head of the kinds of readers.
struct nl_output_reader {
    void (*credit)(struct nl_output_reader *reader, size_t bytes);
    void (*acknowledge)(struct nl_output_reader *reader, const uint64_t offset[2]);  // or NULL
    void (*close)(struct nl_output_reader *reader);                                  // frees
    const struct nl_output_events *events;
    void *user;
    struct nl_figures *figures;
    uint64_t *open;           // how many readers there are; given back
    bool delivering, closed;  // inside a callback; to be freed after it
    bool now;                 // known since the first bytes: NL_OUTPUT_NOW will come
};

// ---- for the kinds of readers ----
// These two return false if the consumer closed the reader meanwhile: then it is gone.
bool nl_output_deliver(struct nl_output_reader *reader, enum nl_stream stream, uint64_t offset,
                       const uint8_t *data, size_t len);
bool nl_output_stdout_closed(struct nl_output_reader *reader);
// Tells the consumer and frees the reader.
void nl_output_finish(struct nl_output_reader *reader, const struct nl_output_end *end);
// A kind's reader that is being freed gives its place back.
void nl_output_released(struct nl_output_reader *reader);

#endif
