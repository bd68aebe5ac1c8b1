#include "server/node/schedule_census.h"

#include <string.h>
#include <utlist.h>

#include "cluster/state/skipped_hosts.h"
#include "common/base/clock.h"
#include "common/base/text.h"

typedef Nodelink__V1__ScheduleRecord Record;

enum { SLICE_RECORDS = 1000, SLICE_US = 5000 };

static void add_skipper(struct nl_schedule_counts *counts, const char *name, uint64_t since_ms) {
    size_t i = counts->n_skippers;
    for (; i > 0 && since_ms < counts->skippers[i - 1].since_ms; i--) {
        counts->skippers[i] = counts->skippers[i - 1];
    }
    nl_text_format(counts->skippers[i].name, sizeof counts->skippers[i].name, "%s", name);
    counts->skippers[i].since_ms = since_ms;
    counts->n_skippers += counts->n_skippers < NL_CENSUS_NAMED_MAX;
    counts->skipping++;
}

static void count_schedule(const struct nl_state *state, const Record *record, uint64_t now_ms,
                           struct nl_schedule_counts *counts) {
    struct nl_schedule_view view;
    uint64_t since_ms;
    nl_state_schedule_view(state, record, &view);
    enum nl_schedule_health health = nl_schedule_health(&view.record, now_ms);
    counts->by_health[health]++;
    if (health == NL_SCHEDULE_FAILING && counts->n_failing < NL_CENSUS_NAMED_MAX) {
        struct nl_census_entry *entry = &counts->failing[counts->n_failing++];
        nl_text_format(entry->name, sizeof entry->name, "%s", record->name);
        entry->count = view.record.failures;
    }
    if (nl_schedule_is_active(record) && nl_schedule_skips(state, record, &since_ms)) {
        add_skipper(counts, record->name, since_ms);
    }
}

// Only the named schedules need the number of their hosts, which costs a look at each host.
static void count_skipped_hosts(const struct nl_state *state, struct nl_schedule_counts *counts) {
    size_t kept = 0;
    for (size_t i = 0; i < counts->n_skippers; i++) {
        const Record *record = nl_state_schedule(state, counts->skippers[i].name);
        struct nl_skipped_hosts hosts;
        if (record != NULL) {
            nl_state_skipped_hosts(state, record, &hosts);
            counts->skippers[kept] = counts->skippers[i];
            counts->skippers[kept].count = hosts.count;
            kept += hosts.count > 0;
        }
    }
    counts->n_skippers = kept;
}

// Returns whether the pass is complete.
static bool count_slice(struct nl_census *census) {
    const struct nl_state *state = nl_cluster_state(census->server->cluster);
    const Record *record = nl_state_schedule_after(state, census->at);
    uint64_t now_ms = nl_cluster_wall_ms(census->server->cluster);
    uint64_t began_us = nl_clock_mono_us(), spent_us = 0;
    for (int n = 0; record != NULL && n < SLICE_RECORDS && spent_us < SLICE_US; n++) {
        count_schedule(state, record, now_ms, &census->counts);
        memcpy(census->at, record->name, strlen(record->name) + 1);
        record = nl_state_schedule_after(state, record->name);
        spent_us = nl_clock_mono_us() - began_us;
    }
    // A longer time is more likely a stall of the process than work.
    census->counts.spent_us += spent_us < SLICE_US ? spent_us : SLICE_US;
    if (record == NULL) {
        count_skipped_hosts(state, &census->counts);
    }
    return record == NULL;
}

static void on_turn(struct nl_defer_item *item) {
    struct nl_census *census = NL_CONTAINER(item, struct nl_census, turn);
    bool is_open = census->server->cluster != NULL;
    if (census->served == NULL) {
        census->served = census->waiting;
        census->waiting = NULL;
        census->at[0] = '\0';
        census->counts = (struct nl_schedule_counts){0};
    }
    if (is_open && !count_slice(census)) {
        nl_defer_post(&census->server->defer, item);
        return;
    }
    // The list stays in place, so that a callback that waits again starts no pass yet.
    for (struct nl_census_waiter *waiter = census->served, *next; waiter != NULL; waiter = next) {
        next = waiter->next;
        waiter->done(waiter, is_open ? &census->counts : NULL);
    }
    census->served = NULL;
    if (census->waiting != NULL) {
        nl_defer_post(&census->server->defer, item);
    }
}

void nl_census_init(struct nl_census *census, struct nl_server *server) {
    *census = (struct nl_census){.server = server, .turn.run = on_turn};
}

void nl_census_await(struct nl_census *census, struct nl_census_waiter *waiter) {
    bool is_idle = census->served == NULL && census->waiting == NULL;
    DL_APPEND(census->waiting, waiter);
    if (is_idle) {
        on_turn(&census->turn);
    }
}
