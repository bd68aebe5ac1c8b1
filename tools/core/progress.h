// One line on a terminal, on stderr: how far a copy is. Whatever else is printed there takes its
// place, and it is gone at the end.
//
// On the client's loop.
#ifndef NODELINK_TOOLS_CORE_PROGRESS_H
#define NODELINK_TOOLS_CORE_PROGRESS_H

#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <uv.h>

struct nl_copy_state {
    uint64_t bytes;     // done with
    uint64_t moved;     // of them, by this copy
    uint64_t size;      // of all; 0: not known
    const char *phase;  // "": they move
};

struct nl_copy_progress {
    const char *title;  // borrowed; has no control characters
    void (*look)(void *user, struct nl_copy_state *ret);
    void *user;
    uv_timer_t timer;
    bool tell;     // to a program, as lines of JSON on standard output
    FILE *before;  // stderr; NULL: it isn't shown
    FILE *messages;
    uint64_t drawn_ms, changed_ms;
    uint64_t moved;  // when it was drawn
    double rate;     // bytes in a second, lately
    bool open, on_screen;
};

// Nothing unless stderr is a terminal. `title`, `look` and `user` are set.
void nl_copy_progress_open(struct nl_copy_progress *p, uv_loop_t *loop);
// If it is time: for work that holds up the loop.
void nl_copy_progress_draw(struct nl_copy_progress *p);
void nl_copy_progress_clear(struct nl_copy_progress *p);
// The loop still has to turn. More than once is allowed.
void nl_copy_progress_close(struct nl_copy_progress *p);
// Lines that another one told so (`tell`, or the agent's program) at the beginning of `said`.
// Returns how long they are; *ret is as the last one says. Pure.
size_t nl_copy_progress_told(const char *said, size_t len, struct nl_copy_state *ret);
// Bytes in a second from what `state` says, each time it is shown.
void nl_copy_progress_measure(struct nl_copy_progress *p, struct nl_copy_state *state,
                              uint64_t now_ms);
// The line itself; `rate`: bytes in a second, 0: not known. Pure.
void nl_copy_progress_text(char *out, size_t size, const char *title,
                           const struct nl_copy_state *state, double rate);

#endif
