// What time it is: this node's clock, unless the clocks of the others say that it is wrong.
//
// The state's clock is the highest time that any command carried; only ClockRewind sets it back. A
// single node whose clock is a year ahead would take it there: deadlines would pass at once, and as
// the leader it would drop all that has ended.

#include <string.h>

#include "cluster/internal.h"
#include "common/base/clock.h"

enum {
    APART_MS_MAX = 1000,  // what clocks may differ by
    KNOWN_MS = 1000,      // for so long a node waits for what the others' clocks say
    SILENT_MS = 1000,     // a node that has not answered for this long confirms no time
    SAY_MS = 60000,
};

static void sort(uint64_t *clocks, size_t n) {
    for (size_t i = 1; i < n; i++) {
        uint64_t clock = clocks[i];
        size_t at = i;
        for (; at > 0 && clocks[at - 1] > clock; at--) {
            clocks[at] = clocks[at - 1];
        }
        clocks[at] = clock;
    }
}

static bool agree(uint64_t a, uint64_t b) {
    return (a > b ? a - b : b - a) <= APART_MS_MAX;
}

uint64_t nl_clock_agreed(const uint64_t *clocks, size_t n, uint64_t state_ms) {
    uint64_t sorted[NL_CLUSTER_MEMBERS_MAX];
    memcpy(sorted, clocks, n * sizeof *clocks);
    sort(sorted, n);
    uint64_t low = sorted[(n - 1) / 2], high = sorted[n / 2];
    // Two in the middle: the one nearer to what the cluster went by so far.
    uint64_t middle = state_ms > low + (high - low) / 2 ? high : low;
    return agree(clocks[0], middle) ? clocks[0] : middle;
}

static size_t known(const struct nl_cluster *cluster, uint64_t clocks[NL_CLUSTER_MEMBERS_MAX]) {
    uint64_t now_ms = nl_clock_mono_ms();
    size_t n = 0;
    clocks[n++] = nl_clock_wall_ms();
    for (size_t i = 0; i < cluster->n_links; i++) {
        if (cluster->links[i]->clock_known) {
            clocks[n++] = cluster->links[i]->clock_ahead_ms + now_ms;
        }
    }
    return n;
}

uint64_t nl_cluster_wall_ms(const struct nl_cluster *cluster) {
    uint64_t clocks[NL_CLUSTER_MEMBERS_MAX];
    if (!cluster->boot_counted) {
        return 0;
    }
    size_t n = known(cluster, clocks);
    return nl_clock_agreed(clocks, n, nl_state_clock_ms(cluster->state));
}

// The last known clock of a silent node does not count, because it may have been corrected since.
bool nl_cluster_clock_has_majority(const struct nl_cluster *cluster) {
    uint64_t now_ms = nl_clock_mono_ms(), latest_ms = nl_cluster_wall_ms(cluster) + APART_MS_MAX;
    size_t n = nl_clock_wall_ms() <= latest_ms;
    for (size_t i = 0; i < cluster->n_links; i++) {
        const struct nl_link *link = cluster->links[i];
        n += link->clock_known && now_ms <= link->heard_ms + SILENT_MS &&
             link->clock_ahead_ms + now_ms <= latest_ms;
    }
    return n > cluster->n_members / 2;
}

// The wait is limited, because ping replies may all be too slow to tell the time.
bool nl_clock_is_known(const struct nl_cluster *cluster, uint64_t now_ms) {
    uint64_t clocks[NL_CLUSTER_MEMBERS_MAX];
    return known(cluster, clocks) > cluster->n_members / 2 ||
           now_ms >= cluster->leader_since_ms + KNOWN_MS;
}

void nl_clock_tick(struct nl_cluster *cluster, uint64_t now_ms) {
    uint64_t own = nl_clock_wall_ms(), agreed = nl_cluster_wall_ms(cluster);
    if (agreed == 0 || now_ms < cluster->clock_say_at_ms || agree(own, agreed)) {
        return;
    }
    cluster->clock_say_at_ms = now_ms + SAY_MS;
    nl_log(NL_LOG_WARN, "cluster", "this node's clock is wrong: using the time of the other nodes",
           own > agreed ? "ahead_ms" : "behind_ms",
           nl_log_u64(own > agreed ? own - agreed : agreed - own).s, NULL);
}
