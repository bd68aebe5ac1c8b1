// The progress line of a copy, shown on stderr if that is a terminal. The line is erased before any
// other message, and at the end.
//
// Runs on the client's loop.
#ifndef NODELINK_TOOLS_CORE_PROGRESS_H
#define NODELINK_TOOLS_CORE_PROGRESS_H

#include <stdint.h>
#include <stdio.h>
#include <uv.h>

struct nl_copy_state {
    uint64_t bytes;     // bytes completed
    uint64_t moved;     // the part of `bytes` that this copy transferred
    uint64_t size;      // total bytes; 0: unknown
    const char *phase;  // a description; "" while transferring
};

struct nl_copy_progress {
    const char *title;  // borrowed; has no control characters
    void (*look)(void *user, struct nl_copy_state *ret);
    void *user;
    uv_timer_t timer;
    bool tell;     // print JSON lines on stdout instead, for another program
    FILE *before;  // the original stderr; NULL: the line is not shown
    FILE *messages;
    uint64_t drawn_ms, changed_ms;
    uint64_t moved;  // state.moved at the last redraw
    double rate;     // recent bytes per second
    bool open, on_screen;
};

// Starts showing the progress line. Set p->title, p->look and p->user first. Does nothing unless
// stderr is a terminal or p->tell is set.
void nl_copy_progress_open(struct nl_copy_progress *p, uv_loop_t *loop);
// Redraws the line if an update is due. Call it during work that blocks the event loop.
void nl_copy_progress_draw(struct nl_copy_progress *p);
void nl_copy_progress_clear(struct nl_copy_progress *p);
// Removes the progress line. The event loop must run once more afterwards. May be called
// repeatedly.
void nl_copy_progress_close(struct nl_copy_progress *p);
// Parses the JSON progress lines at the start of `said`, which a child process or the agent
// printed. Returns their total length and sets *ret from the last one. Does no I/O.
size_t nl_copy_progress_told(const char *said, size_t len, struct nl_copy_state *ret);
// Updates the transfer rate from `state`. Called for each redraw.
void nl_copy_progress_measure(struct nl_copy_progress *p, struct nl_copy_state *state,
                              uint64_t now_ms);
// Formats the progress line. `rate` is in bytes per second, or 0 if unknown. Does no I/O.
void nl_copy_progress_text(char *out, size_t size, const char *title,
                           const struct nl_copy_state *state, double rate);

#endif
