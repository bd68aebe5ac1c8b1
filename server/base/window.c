#include "server/base/window.h"

#include <stddef.h>
#include <sys/param.h>

// A stream's window is twice the bytes that the stream transferred in one period. If the window is
// the bottleneck, it therefore at least doubles in each round trip. If something else is, at most
// two periods of data are queued ahead of a keystroke or a cancel request.
enum { PERIOD_MS = 250 };

static uint64_t saturating_sub(uint64_t a, uint64_t b) {
    return a > b ? a - b : 0;
}

void nl_window_open(struct nl_window *w, struct nl_window_budget *budget, uint64_t offset,
                    uint64_t size) {
    *w = (struct nl_window){.budget = budget, .done = offset, .limit = offset + size};
}

static void count_transferred_bytes(struct nl_window *w, uint64_t bytes, uint64_t now_ms) {
    uint64_t periods = (now_ms - w->period_start_ms) / PERIOD_MS;
    if (periods > 0) {
        w->moved_before = periods == 1 ? w->moved : 0;
        w->moved = 0;
        w->period_start_ms = now_ms;
    }
    w->moved += MIN(bytes, NL_WINDOW_MAX);
}

static void set_claims_budget(struct nl_window *w, bool claims) {
    w->budget->claimants = w->budget->claimants - w->claims + claims;
    w->claims = claims;
}

static void set_granted_bytes(struct nl_window *w, uint64_t granted) {
    w->budget->bytes = w->budget->bytes - w->granted + granted;
    w->granted = granted;
}

// Returns how many bytes beyond NL_WINDOW_MIN the stream's window should have now.
static uint64_t compute_budget_share(struct nl_window *w) {
    const struct nl_window_budget *budget = w->budget;
    uint64_t size = MIN(2 * MAX(w->moved, w->moved_before), NL_WINDOW_MAX);
    uint64_t wanted = saturating_sub(size, NL_WINDOW_MIN);
    set_claims_budget(w, wanted > 0);
    if (wanted == 0) {
        return 0;
    }
    uint64_t available = saturating_sub(*budget->bytes_max, budget->bytes - w->granted);
    return MIN(wanted, MIN(available, *budget->bytes_max / budget->claimants));
}

uint64_t nl_window_advance(struct nl_window *w, uint64_t done, uint64_t now_ms) {
    count_transferred_bytes(w, saturating_sub(done, w->done), now_ms);
    w->done = MAX(w->done, done);
    uint64_t share = compute_budget_share(w);
    w->limit = MAX(w->limit, w->done + NL_WINDOW_MIN + share);
    // An announced limit cannot be withdrawn, so earlier granted bytes return to the budget only as
    // the sender uses them.
    uint64_t promised = saturating_sub(w->limit - w->done, NL_WINDOW_MIN);
    set_granted_bytes(w, MAX(share, MIN(w->granted, promised)));
    return w->limit;
}

uint64_t nl_window_restrict(struct nl_window *w, struct nl_window_budget *budget, uint64_t taken,
                            uint64_t limit, uint64_t now_ms) {
    if (w->budget == NULL) {
        nl_window_open(w, budget, taken, NL_WINDOW_MIN);
    }
    uint64_t allowed = nl_window_advance(w, taken, now_ms);
    return MIN(limit, allowed);
}

void nl_window_close(struct nl_window *w) {
    if (w->budget != NULL) {
        set_claims_budget(w, false);
        set_granted_bytes(w, 0);
        w->budget = NULL;
    }
}
