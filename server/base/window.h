// Flow control windows for output, standard input and uploads, within one memory budget for the
// node (`transfer-memory-max`).
//
// A window is the number of bytes that a sender may be ahead of the receiver. This node may have to
// buffer all of them. Every stream gets NL_WINDOW_MIN. A stream that moves data quickly gets more
// from the budget, at most an equal share, and returns it when it slows down or ends.
//
// No I/O and no clock. Loop thread.
#ifndef NODELINK_SERVER_BASE_WINDOW_H
#define NODELINK_SERVER_BASE_WINDOW_H

#include <stdint.h>

enum {
    NL_WINDOW_MIN = 256 * 1024,
    NL_WINDOW_MAX = 4 * 1024 * 1024,
    // A receiver announces a new limit only when it has risen by this much.
    NL_WINDOW_STEP = 64 * 1024,
};

struct nl_window_budget {
    const uint64_t *bytes_max;  // borrowed; a reload may change the value
    uint64_t bytes;             // granted beyond NL_WINDOW_MIN, in all windows
    uint64_t claimants;         // windows that want more than NL_WINDOW_MIN
};

// Offsets count the bytes of one stream. A zeroed window is closed.
struct nl_window {
    struct nl_window_budget *budget;
    uint64_t done;   // the receiver has consumed the stream up to here
    uint64_t limit;  // the sender may send up to here; never decreases
    uint64_t granted;
    bool claims;
    uint64_t period_start_ms, moved, moved_before;  // bytes in this period and the previous one
};

// The stream starts at `offset`. `size` is its first window, which does not count against the
// budget.
void nl_window_open(struct nl_window *w, struct nl_window_budget *budget, uint64_t offset,
                    uint64_t size);
// Records that the receiver has consumed the stream up to `done`. Returns the new limit, which is
// at least `done` + NL_WINDOW_MIN.
uint64_t nl_window_advance(struct nl_window *w, uint64_t done, uint64_t now_ms);
// Returns the smaller of this window's limit and `limit`, which an agent has announced for standard
// input after consuming `taken` bytes. Opens the window first if it is closed.
uint64_t nl_window_restrict(struct nl_window *w, struct nl_window_budget *budget, uint64_t taken,
                            uint64_t limit, uint64_t now_ms);
void nl_window_close(struct nl_window *w);  // safe to call on a closed window

#endif
