// Tracks the writers of one task's standard input and how many bytes each has delivered. No I/O.
//
// Each writer counts its own bytes. A writer that reconnects, through another node or after a
// restart of the link process, resumes at `taken`. Repeated bytes are dropped, and missing ones are
// requested again.
#ifndef NODELINK_AGENT_SUPERVISOR_CORE_INPUT_H
#define NODELINK_AGENT_SUPERVISOR_CORE_INPUT_H

#include <nodelink/v1/task.pb-c.h>
#include <stddef.h>
#include <stdint.h>

enum {
    SUP_WRITERS_MAX = 16,  // per task; a detached writer's slot can be reused
    SUP_WRITER_TEXT_MAX = 64,
    SUP_SIZES_MAX = 32,               // size changes that a terminal remembers
    SUP_INPUT_WINDOW_MAX = 4 << 20,   // bytes accepted but not written, for all tasks
    SUP_INPUT_WINDOW_MIN = 32 << 10,  // per task
    // Terminal input of up to this size counts as keystrokes. Keystrokes are acknowledged with a
    // delay, so that the acknowledgment does not travel ahead of their echo.
    SUP_KEYS_BYTES_MAX = 64,
    // Short writes to a pipe are acknowledged together, once per this many bytes.
    SUP_PIPE_TOLD_BYTES = 4096,
    SUP_KEYS_TOLD_MS = 200,
    // How long a terminal's output waits for a client that reads nothing, and for a client that has
    // disconnected and may be moving to another node.
    SUP_OUTPUT_STALL_MS = 10000,
    SUP_OUTPUT_LEFT_MS = 2000,
};

struct sup_writer {
    char id[SUP_WRITER_TEXT_MAX + 1];
    char who[SUP_WRITER_TEXT_MAX + 1];
    bool watch;
    uint64_t stream, sub;  // the attachment; stream 0: detached
    uint64_t taken;
    uint64_t limit;       // offset up to which the writer may send; never lowered
    uint64_t turn;        // order of last activity; the lowest is evicted first
    uint64_t typed_at;    // time of its last input; 0: never
    uint64_t size_count;  // sequence number of the writer's latest terminal size; 0: none
    uint16_t columns, rows;
    bool due;          // a progress report is due
    bool writers_due;  // the report must list the other writers
    bool sizes_due;    // the report must list the terminal's sizes
    uint64_t due_at;   // when to acknowledge its keystrokes; 0: none pending
    // The offset up to which this client accepts terminal output; 0: no limit.
    uint64_t output_limit;
    // The time after which the terminal stops waiting for this client; 0: no deadline.
    uint64_t ignore_at;
};

struct sup_input {
    struct sup_writer writers[SUP_WRITERS_MAX];
    size_t n;
    uint64_t turn;
    bool terminal;  // otherwise a pipe, which has one writer
    bool ended;     // the writer has sent end of file
    bool closed;    // the task accepts no more input
    uint16_t columns, rows;
    Nodelink__V1__SizeChange sizes[SUP_SIZES_MAX];  // oldest first
    size_t n_sizes;
    uint64_t alone_at;  // when the last writer detached; 0: a writer is attached
};

// Attaches a writer. On failure, returns NULL and sets *ret_why.
struct sup_writer *sup_input_open(struct sup_input *in, uint64_t stream,
                                  const Nodelink__V1__InputOpen *open, const char **ret_why);
// Returns NULL if no writer is attached with this stream and subscription.
struct sup_writer *sup_input_find(struct sup_input *in, uint64_t stream, uint64_t sub);
void sup_input_leave(struct sup_input *in, struct sup_writer *w);
void sup_input_leave_all(struct sup_input *in);
bool sup_input_is_attended(const struct sup_input *in);

// Accepts the new part of `data`: *ret_len bytes from *ret_skip. Returns NULL or an error message.
const char *sup_input_take(struct sup_input *in, struct sup_writer *w, uint64_t now_ms,
                           const Nodelink__V1__InputData *data, size_t *ret_skip, size_t *ret_len);
// Records a writer's terminal size, and returns true if the terminal must be resized. The terminal
// uses the size of the writer that last typed or resized.
bool sup_input_resize(struct sup_input *in, struct sup_writer *w,
                      const Nodelink__V1__TerminalSize *size);
// Records that the output from `offset` is written for this size, and reports it to all writers.
void sup_input_record_size(struct sup_input *in, uint64_t offset, uint32_t columns, uint32_t rows);
// Records that the writer has typed. If that makes it the active writer, all writers get a report.
void sup_input_record_typing(struct sup_input *in, struct sup_writer *w, uint64_t now_ms);

// Sets how much output the writer accepts (backpressure). A terminal waits for the client that
// typed last, so that this client soon sees the effect of its keys. It never waits for a watcher,
// and waits only briefly for a client that has stalled or left.
void sup_input_allow_output(struct sup_writer *w, uint64_t limit);
// Returns the offset at which reading the terminal pauses, or 0 for no limit. `end` is the length
// of the output so far. Call this again at *ret_at, unless that is 0.
uint64_t sup_input_output_limit(struct sup_input *in, uint64_t now_ms, uint64_t end,
                                uint64_t *ret_at);

// A progress report to one writer. It contains pointers into the sup_input and into itself.
// sup_input_next fills in the next due report, or returns false if none is due. Its `room` is how
// much the writer may send beyond the accepted bytes.
struct sup_input_word {
    uint64_t stream;
    Nodelink__V1__InputTaken taken;
    Nodelink__V1__InputWriters others;
    Nodelink__V1__InputWriter writers[SUP_WRITERS_MAX];
    Nodelink__V1__InputWriter *pointers[SUP_WRITERS_MAX];
    Nodelink__V1__SizeChange *sizes[SUP_SIZES_MAX];
};
bool sup_input_next(struct sup_input *in, size_t room, struct sup_input_word *ret);
// Lists the attached writers for a client that only asks for the status.
void sup_input_look(struct sup_input *in, uint64_t now_ms, struct sup_input_word *ret);
// Schedules a report to every writer that includes the list of other writers.
void sup_input_tell_all(struct sup_input *in);
void sup_input_all_due(struct sup_input *in);
// Marks delayed keystroke acknowledgments as due. Returns the next due time, or 0.
uint64_t sup_input_tick(struct sup_input *in, uint64_t now_ms);
// Schedules a report for each writer that could send substantially more now that `room` bytes of
// buffer are free.
void sup_input_has_room(struct sup_input *in, size_t room);

#endif
