// One Docker operation as a machine: events in, actions out; no I/O, no clock. The driver
// (driver.c) has the engine's socket, the output and the timer. Single-threaded.
//
//   HELLO --version ok--> the operation's own steps (op_*.c) --> FINISH
//     ^                        | the engine's connection breaks
//     +----- pause <-----------+   (where going on is safe; else: LOST)
//
// A run: find by label -> [pull] -> create -> attach -> start -> follow -> inspect -> FINISH; found
// already: inspect -> follow its log -> inspect -> the rest of its log -> FINISH. A log that may
// lack its beginning is measured before it is read.
#ifndef NODELINK_AGENT_DOCKER_OP_H
#define NODELINK_AGENT_DOCKER_OP_H

#include <nodelink/v1/supervisor.pb-c.h>
#include <stddef.h>
#include <stdint.h>

#include "agent/docker/last.h"

// Two requests may be under way: the one that output comes from, and another.
enum dk_slot { DK_CONTROL, DK_STREAM, DK_N_SLOTS };

// Where the body of an answer goes; one that refuses (400 and up) is always given whole.
enum dk_sink {
    DK_SINK_BODY,       // collected
    DK_SINK_MUX,        // taken apart, to stdout and stderr
    DK_SINK_RAW,        // to stdout
    DK_SINK_LINES,      // DK_EV_LINE for each
    DK_SINK_SEARCH,     // searched for the last output, to correct the next request's `since_last`
    DK_SINK_COUNT,      // taken apart, and only compared with what went out: DK_EV_REPLY's `log`
    DK_SINK_COUNT_RAW,  // compared, too, with stdout
};

enum dk_event_type {
    DK_EV_BEGIN,
    DK_EV_OPEN,    // slot: a stream was accepted, its bytes follow
    DK_EV_LINE,    // slot, data, len
    DK_EV_REPLY,   // slot, status, data, len: the whole answer, or the end of a stream
    DK_EV_BROKEN,  // slot, text: no answer, or not all of it
    DK_EV_TIMER,
    DK_EV_CANCEL,
    DK_EV_SIZE,  // size: of the terminal; the same again: its program is to draw its screen anew
};

struct dk_size {
    uint16_t columns, rows;
};

struct dk_event {
    enum dk_event_type type;
    enum dk_slot slot;
    int status;
    const uint8_t *data;
    size_t len;
    enum dk_log log;  // of what was compared: whether what went out already is in it
    struct dk_size size;
    uint64_t wall_ms;  // of a REPLY: when it was there, by the wall clock
    const char *text;  // of a REPLY: why no login went along; NULL: it did, or none was wanted
    // Of a REPLY or BROKEN: what the engine sent on stream 3; NULL: nothing.
    const uint8_t *error;
    size_t error_len;
};

enum dk_action_type {
    DK_DO_REQUEST,  // slot, sink, method, path, body (or NULL), and the flags below
    DK_DO_ABORT,    // slot: no event comes of it any more
    DK_DO_TIMER,    // ms; one timer, the last one counts
    DK_DO_OUTPUT,   // data, len: to stdout
    DK_DO_SIGNAL,   // pid, sig: a process of the container `text`, on this host
    DK_DO_FINISH,   // when the output is written: dk_op_report
};

struct dk_action {
    enum dk_action_type type;
    enum dk_slot slot;
    enum dk_sink sink;
    const char *method;
    char *path, *body;  // owned
    char *registry;     // owned; the host's login there goes along; NULL: none is wanted
    // Borrowed, or NULL. With `from_start` or a sink that compares: the text that precedes the
    // container's own bytes on stderr.
    const char *preface;
    bool from_start;  // its bytes are the output from its beginning: what went out is skipped
    bool since_last;  // the path gets the time of the last output as `since`
    bool until_last;  // the same as `until`, and a bit for a log that is behind
    bool both_ways;   // a POST whose connection takes standard input from then on
    uint64_t ms;
    uint8_t *data;  // owned
    size_t len;
    int32_t pid;
    int sig;
    char text[80];
};

struct dk_op;

// The job is borrowed. NL_ENOMEM, NL_EINVAL (no operation that is known).
int dk_op_new(const Nodelink__V1__DockerJob *job, struct dk_op **ret);
void dk_op_free(struct dk_op *op);
void dk_op_step(struct dk_op *op, uint64_t now_ms, const struct dk_event *event);
// False: nothing to do. The caller closes the action.
bool dk_op_next(struct dk_op *op, struct dk_action *ret);
void dk_action_close(struct dk_action *action);
// Once DK_DO_FINISH came. Borrowed.
Nodelink__V1__DockerReport *dk_op_report(struct dk_op *op);
bool dk_op_started(const struct dk_op *op);  // its container, or its command
bool dk_op_cancelled(const struct dk_op *op);

#endif
