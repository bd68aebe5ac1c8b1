// Stores the hosts of the schedules that run at join or boot.
//
// A record's key is "SCHEDULE/AGENT". Records are sorted by state, then by whether their latest
// result is a failure, and then by key. The hosts of one schedule in one state therefore form two
// ranges, and no query looks at the hosts that are done.

#include "cluster/state/schedule_hosts.h"

#include <stdio.h>

#include "cluster/state/internal.h"

#define RESULT(name) NODELINK__V1__SCHEDULE_HOST__RESULT__##name

typedef Nodelink__V1__ScheduleHost Host;

enum { NAME_SIZE = NL_STATE_ACCESS_NAME_MAX + 1 };

enum nl_turn nl_host_turn(const Host *host) {
    if (host->running) {
        return NL_TURN_RUNNING;
    }
    if (host->wanted > host->served) {
        return NL_TURN_DUE;
    }
    return host->result == RESULT(FAILED) ? NL_TURN_FAILED : NL_TURN_DONE;
}

char *nl_host_agent_id(const Host *host) {
    return host->key + strcspn(host->key, "/") + 1;
}

bool nl_agent_is_available(const struct nl_agent *agent) {
    return agent->connection == NL_AGENT_CONNECTED && agent->paused == NULL;
}

static void copy_schedule_name(const Host *host, char out[NAME_SIZE]) {
    snprintf(out, NAME_SIZE, "%.*s", (int)strcspn(host->key, "/"), host->key);
}

static uint64_t order_of(enum nl_turn turn, bool failed) {
    return 2 * (uint64_t)turn + failed;
}

uint64_t nl_schedule_host_order(const void *message) {
    const Host *host = message;
    return order_of(nl_host_turn(host), host->result == RESULT(FAILED));
}

bool nl_schedule_host_ok(const struct nl_state *state, const void *record) {
    const Host *host = record;
    char name[NAME_SIZE];
    copy_schedule_name(host, name);
    const Nodelink__V1__ScheduleRecord *schedule = nl_state_schedule(state, name);
    if (host->key[strlen(name)] != '/' || schedule == NULL ||
        !nl_schedule_is_trigger(schedule->schedule) ||
        nl_agent_present(state, nl_host_agent_id(host)) == NULL) {
        return false;
    }
    const struct nl_run *run = host->running ? nl_state_run(state, host->run) : NULL;
    return !host->running || (run != NULL && run->finished_ms == 0);
}

// ---- queries -----------------------------------------------------------------

static const Host *host_at(const struct nl_state *state, uint32_t slot) {
    return slot == NL_SLOT_NONE ? NULL
                                : (const Host *)nl_note_at(&state->schedule_hosts, slot)->message;
}

const Host *nl_state_schedule_host(const struct nl_state *state, const char *schedule,
                                   const char *agent) {
    char key[NL_SCHEDULE_HOST_KEY_SIZE];
    snprintf(key, sizeof key, "%s/%s", schedule, agent);
    return host_at(state, nl_table_find(&state->schedule_hosts, key));
}

struct range {
    uint32_t first, end;  // slots; `end` is the first one after the range
};

static struct range find_range(const struct nl_state *state, const char *schedule, uint64_t order) {
    const struct nl_table *table = &state->schedule_hosts;
    char from[NAME_SIZE + 1], until[NAME_SIZE + 1];
    snprintf(from, sizeof from, "%s/", schedule);
    snprintf(until, sizeof until, "%s%c", schedule, '/' + 1);
    return (struct range){nl_order_above(table, NL_ORDER_ALL, table->root, order, from),
                          nl_order_above(table, NL_ORDER_ALL, table->root, order, until)};
}

static const Host *first_host(const struct nl_state *state, const char *schedule, uint64_t order) {
    struct range range = find_range(state, schedule, order);
    return range.first != range.end ? host_at(state, range.first) : NULL;
}

const Host *nl_state_schedule_host_next(const struct nl_state *state, const char *schedule,
                                        enum nl_turn turn, const Host *after) {
    const struct nl_table *table = &state->schedule_hosts;
    const Host *next;
    if (after == NULL) {
        next = first_host(state, schedule, order_of(turn, false));
    } else {
        next = host_at(state, nl_order_next(table, NL_ORDER_ALL, nl_table_find(table, after->key)));
        if (next != NULL && (nl_schedule_host_order(next) != nl_schedule_host_order(after) ||
                             strncmp(next->key, after->key, strlen(schedule) + 1) != 0)) {
            next = NULL;
        }
    }
    if (next != NULL || (after != NULL && after->result == RESULT(FAILED))) {
        return next;
    }
    return first_host(state, schedule, order_of(turn, true));
}

static uint32_t count_range(const struct nl_state *state, struct range range) {
    uint32_t n = 0;
    for (uint32_t slot = range.first; slot != range.end; n++) {
        slot = nl_order_next(&state->schedule_hosts, NL_ORDER_ALL, slot);
    }
    return n;
}

uint32_t nl_state_schedule_host_count(const struct nl_state *state, const char *schedule,
                                      enum nl_turn turn) {
    return count_range(state, find_range(state, schedule, order_of(turn, false))) +
           count_range(state, find_range(state, schedule, order_of(turn, true)));
}

bool nl_schedule_has_failed_host(const struct nl_state *state, const char *schedule) {
    return first_host(state, schedule, order_of(NL_TURN_FAILED, true)) != NULL ||
           first_host(state, schedule, order_of(NL_TURN_DUE, true)) != NULL ||
           first_host(state, schedule, order_of(NL_TURN_RUNNING, true)) != NULL;
}

// ---- changes -----------------------------------------------------------------

Host nl_schedule_host_copy(const struct nl_state *state, const char *schedule, const char *agent,
                           char key[NL_SCHEDULE_HOST_KEY_SIZE]) {
    snprintf(key, NL_SCHEDULE_HOST_KEY_SIZE, "%s/%s", schedule, agent);
    const Host *old = host_at(state, nl_table_find(&state->schedule_hosts, key));
    Host host = old != NULL ? *old : (Host)NODELINK__V1__SCHEDULE_HOST__INIT;
    host.key = key;
    return host;
}

bool nl_schedule_host_fits(const struct nl_state *state, const Host *host) {
    return state->schedule_hosts.count < NL_SCHEDULE_HOSTS_MAX ||
           nl_table_find(&state->schedule_hosts, host->key) != NL_SLOT_NONE;
}

int nl_schedule_host_delete(struct nl_state *state, const Host *host) {
    uint32_t slot = nl_table_find(&state->schedule_hosts, host->key);
    return slot != NL_SLOT_NONE ? nl_table_delete(state, &state->schedule_hosts, slot) : NL_OK;
}

int nl_schedule_host_put(struct nl_state *state, const Host *host) {
    if (nl_host_turn(host) == NL_TURN_DONE && host->result == RESULT(NONE)) {
        return nl_schedule_host_delete(state, host);
    }
    if (!nl_schedule_host_fits(state, host)) {
        return NL_OK;
    }
    return nl_note_put(state, &state->schedule_hosts, &host->base, nl_schedule_host_order(host));
}

int nl_schedule_hosts_clear(struct nl_state *state, const char *schedule) {
    struct nl_table *table = &state->schedule_hosts;
    int rv = NL_OK;
    for (uint64_t order = 0; order < order_of(NL_TURNS, false); order++) {
        struct range range = find_range(state, schedule, order);
        while (rv == NL_OK && range.first != range.end) {
            uint32_t slot = range.first;
            range.first = nl_order_next(table, NL_ORDER_ALL, slot);
            rv = nl_table_delete(state, table, slot);
        }
    }
    return rv;
}

// Jumps from one schedule's range to the next, so the cost does not depend on the number of hosts.
static int visit_order(struct nl_state *state, const char *agent, uint64_t order,
                       nl_schedule_host_cb visit) {
    const struct nl_table *table = &state->schedule_hosts;
    const Host *first =
        host_at(state, nl_order_above(table, NL_ORDER_ALL, table->root, order, NULL));
    int rv = NL_OK;
    while (rv == NL_OK && first != NULL && nl_schedule_host_order(first) == order) {
        char name[NAME_SIZE];
        copy_schedule_name(first, name);
        const Host *host = nl_state_schedule_host(state, name, agent);
        if (host != NULL && nl_schedule_host_order(host) == order) {
            rv = visit(state, name, host);
        }
        first = host_at(state, find_range(state, name, order).end);
    }
    return rv;
}

int nl_agent_each_schedule(struct nl_state *state, const char *agent, enum nl_turn turn,
                           nl_schedule_host_cb visit) {
    int rv = visit_order(state, agent, order_of(turn, false), visit);
    return rv == NL_OK ? visit_order(state, agent, order_of(turn, true), visit) : rv;
}
