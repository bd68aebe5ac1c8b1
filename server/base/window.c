#include "server/base/window.h"

#include <stddef.h>

// A window is twice what its stream moved in one period. A stream that is held back by its window
// therefore at least doubles it in each round trip, and a stream that is held back by anything else
// queues no more than two periods of data ahead of a keystroke or a cancel request.
enum { PERIOD_MS = 250 };

static uint64_t smaller(uint64_t a, uint64_t b) {
    return a < b ? a : b;
}

static uint64_t larger(uint64_t a, uint64_t b) {
    return a > b ? a : b;
}

static uint64_t excess(uint64_t a, uint64_t b) {
    return a > b ? a - b : 0;
}

void nl_window_open(struct nl_window *w, struct nl_window_budget *budget, uint64_t offset,
                    uint64_t size) {
    *w = (struct nl_window){.budget = budget, .done = offset, .limit = offset + size};
}

static void count_moved(struct nl_window *w, uint64_t bytes, uint64_t now_ms) {
    uint64_t periods = (now_ms - w->period_start_ms) / PERIOD_MS;
    if (periods > 0) {
        w->moved_before = periods == 1 ? w->moved : 0;
        w->moved = 0;
        w->period_start_ms = now_ms;
    }
    w->moved += smaller(bytes, NL_WINDOW_MAX);
}

static void set_claims(struct nl_window *w, bool claims) {
    w->budget->claimants = w->budget->claimants - w->claims + claims;
    w->claims = claims;
}

static void set_granted(struct nl_window *w, uint64_t granted) {
    w->budget->bytes = w->budget->bytes - w->granted + granted;
    w->granted = granted;
}

// The bytes beyond NL_WINDOW_MIN that the stream should have now.
static uint64_t share_of(struct nl_window *w) {
    const struct nl_window_budget *budget = w->budget;
    uint64_t size = smaller(2 * larger(w->moved, w->moved_before), NL_WINDOW_MAX);
    uint64_t wanted = excess(size, NL_WINDOW_MIN);
    set_claims(w, wanted > 0);
    if (wanted == 0) {
        return 0;
    }
    uint64_t available = excess(*budget->bytes_max, budget->bytes - w->granted);
    return smaller(wanted, smaller(available, *budget->bytes_max / budget->claimants));
}

uint64_t nl_window_advance(struct nl_window *w, uint64_t done, uint64_t now_ms) {
    count_moved(w, excess(done, w->done), now_ms);
    w->done = larger(w->done, done);
    uint64_t share = share_of(w);
    w->limit = larger(w->limit, w->done + NL_WINDOW_MIN + share);
    // A limit cannot be withdrawn, so an earlier grant returns only as the sender uses it.
    uint64_t promised = excess(w->limit - w->done, NL_WINDOW_MIN);
    set_granted(w, larger(share, smaller(w->granted, promised)));
    return w->limit;
}

uint64_t nl_window_restrict(struct nl_window *w, struct nl_window_budget *budget, uint64_t taken,
                            uint64_t limit, uint64_t now_ms) {
    if (w->budget == NULL) {
        nl_window_open(w, budget, taken, NL_WINDOW_MIN);
    }
    return smaller(limit, nl_window_advance(w, taken, now_ms));
}

void nl_window_close(struct nl_window *w) {
    if (w->budget != NULL) {
        set_claims(w, false);
        set_granted(w, 0);
        w->budget = NULL;
    }
}
