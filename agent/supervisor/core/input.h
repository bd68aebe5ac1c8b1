// Who is at the standard input of one task, and how much of theirs it has got. Pure.
//
// Each writer counts its own bytes. One that comes back, by another node or after a restart of the
// link, goes on behind `taken`: what it repeats is dropped, what it left out is asked for.
#ifndef NODELINK_AGENT_SUPERVISOR_CORE_INPUT_H
#define NODELINK_AGENT_SUPERVISOR_CORE_INPUT_H

#include <nodelink/v1/task.pb-c.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

enum {
    SUP_WRITERS_MAX = 16,  // of one task; one that is gone makes room for another
    SUP_WRITER_TEXT_MAX = 64,
    SUP_INPUT_WINDOW_MAX = 4 << 20,   // bytes taken and not written, of all tasks
    SUP_INPUT_WINDOW_MIN = 32 << 10,  // of one
    // That keys were taken is told later: the word would go all the way ahead of their echo.
    SUP_KEYS_BYTES_MAX = 64,
    SUP_PIPE_TOLD_BYTES = 4096,  // short writes to a pipe share one reply for this many bytes
    SUP_KEYS_TOLD_MS = 200,
    // How long a terminal waits for a client that takes no output, and for one that has left and
    // may be moving to another node.
    SUP_OUTPUT_STALL_MS = 10000,
    SUP_OUTPUT_LEFT_MS = 2000,
};

struct sup_writer {
    char id[SUP_WRITER_TEXT_MAX + 1];
    char who[SUP_WRITER_TEXT_MAX + 1];
    bool watch;
    uint64_t stream, sub;  // where it is attached; stream 0: it is not
    uint64_t taken;
    uint64_t limit;       // up to where it may send; never taken back
    uint64_t turn;        // of the last word; the lowest goes first
    uint64_t typed_at;    // when it typed last; 0: never
    uint64_t size_count;  // of its newest size; 0: none
    uint16_t columns, rows;
    bool due;               // it is to be told how far it got
    bool writers_due;       // and who else is there
    uint64_t due_at;        // when it is due for its keys; 0: none are untold
    uint64_t output_limit;  // it can take the terminal's output up to here; 0: any amount
    uint64_t ignore_at;     // from then on the terminal does not wait for it; 0: no deadline
};

struct sup_input {
    struct sup_writer writers[SUP_WRITERS_MAX];
    size_t n;
    uint64_t turn;
    bool terminal;  // else a pipe, which has one writer
    bool ended;     // its writer has said all
    bool closed;    // the task takes no more
    uint16_t columns, rows;
    uint64_t alone_at;  // since when nobody is there; 0: somebody is
};

// The writer is here now; NULL: *ret_why says why it can't be.
struct sup_writer *sup_input_open(struct sup_input *in, uint64_t stream,
                                  const Nodelink__V1__InputOpen *open, const char **ret_why);
// NULL: nobody is attached there.
struct sup_writer *sup_input_find(struct sup_input *in, uint64_t stream, uint64_t sub);
void sup_input_leave(struct sup_input *in, struct sup_writer *w);
void sup_input_leave_all(struct sup_input *in);
bool sup_input_is_attended(const struct sup_input *in);

// How many of these bytes are new, from *ret_skip on; they count as taken. Not NULL: what is wrong
// with them.
const char *sup_input_take(struct sup_input *in, struct sup_writer *w, uint64_t now_ms,
                           const Nodelink__V1__InputData *data, size_t *ret_skip, size_t *ret_len);
// Whether the terminal gets another size now: that of the one who typed, or changed it, last.
bool sup_input_resize(struct sup_input *in, struct sup_writer *w,
                      const Nodelink__V1__TerminalSize *size);

// Backpressure. A terminal waits for the client that typed last, so that this client sees the
// effect of its keys soon. It never waits for a watcher, and only for a while for a client that
// has stalled or left.
void sup_input_allow_output(struct sup_writer *w, uint64_t limit);
// The offset at which reading the terminal pauses; 0: none. `end`: its output so far. Call it
// again at *ret_at, unless that is 0.
uint64_t sup_input_output_limit(struct sup_input *in, uint64_t now_ms, uint64_t end,
                                uint64_t *ret_at);

// For those who are due, one after the other; points into `in` and itself. `room`: what may be sent
// beyond what was taken. False: nobody.
struct sup_input_word {
    uint64_t stream;
    Nodelink__V1__InputTaken taken;
    Nodelink__V1__InputWriters others;
    Nodelink__V1__InputWriter writers[SUP_WRITERS_MAX];
    Nodelink__V1__InputWriter *pointers[SUP_WRITERS_MAX];
};
bool sup_input_next(struct sup_input *in, size_t room, struct sup_input_word *ret);
// All who are there, for one who only asks.
void sup_input_look(struct sup_input *in, uint64_t now_ms, struct sup_input_word *ret);
// All of them hear again who is there, and what else is said of it.
void sup_input_tell_all(struct sup_input *in);
void sup_input_all_due(struct sup_input *in);
// Whose keys have waited long enough is due. Returns when the next one is; 0: nobody waits.
uint64_t sup_input_tick(struct sup_input *in, uint64_t now_ms);
// There is room again: who can send much more than before hears of it.
void sup_input_has_room(struct sup_input *in, size_t room);

#endif
