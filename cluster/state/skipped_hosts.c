#include "cluster/state/skipped_hosts.h"

#include "cluster/state/runs/guards.h"
#include "cluster/state/runs/internal.h"
#include "cluster/state/turns.h"
#include "common/proto/runs.h"
#include "common/selector/selector.h"

#define REASON(name) NODELINK__V1__SKIPPED_HOST__REASON__##name

typedef Nodelink__V1__ScheduleRecord Record;
typedef Nodelink__V1__SkippedHost Skipped;

// ---- the list ----------------------------------------------------------------

static void open_list(struct nl_skipped_hosts *list) {
    list->n_named = list->count = 0;
    list->unnamed_since_ms = 0;
}

// Starts with the record's hosts that are not named.
static void open_list_from(const Record *record, struct nl_skipped_hosts *list) {
    open_list(list);
    if (record->skipped_hosts_count > record->n_skipped_hosts) {
        list->count = record->skipped_hosts_count - (uint32_t)record->n_skipped_hosts;
        list->unnamed_since_ms = record->unnamed_since_ms;
    }
}

static bool is_before(const Skipped *a, const Skipped *b) {
    return a->since_ms != b->since_ms ? a->since_ms < b->since_ms
                                      : nl_selector_order(a->agent, b->agent) < 0;
}

static void add_host(struct nl_skipped_hosts *list, const Skipped *host) {
    list->count++;
    if (list->n_named == NL_SKIPPED_NAMED_MAX) {
        const Skipped *last = &list->named[NL_SKIPPED_NAMED_MAX - 1];
        const Skipped *unnamed = is_before(host, last) ? last : host;
        if (unnamed->since_ms > list->unnamed_since_ms) {
            list->unnamed_since_ms = unnamed->since_ms;
        }
        if (unnamed == host) {
            return;
        }
        list->n_named--;
    }
    size_t i = list->n_named++;
    list->pointers[i] = &list->named[i];
    for (; i > 0 && is_before(host, &list->named[i - 1]); i--) {
        list->named[i] = list->named[i - 1];
    }
    list->named[i] = *host;
}

static void store_list(struct nl_skipped_hosts *list, Record *record) {
    record->skipped_hosts = list->pointers;
    record->n_skipped_hosts = list->n_named;
    record->skipped_hosts_count = list->count;
    record->unnamed_since_ms = list->unnamed_since_ms;
}

void nl_skipped_clear(Record *record) {
    record->n_skipped_hosts = record->skipped_hosts_count = 0;
    record->unnamed_since_ms = 0;
}

static Skipped make_host(const struct nl_agent *agent, Nodelink__V1__SkippedHost__Reason reason,
                         uint64_t since_ms) {
    Skipped host = NODELINK__V1__SKIPPED_HOST__INIT;
    host.agent = agent->id;
    host.serial = agent->serial;
    host.reason = reason;
    host.since_ms = host.last_ms = since_ms;
    return host;
}

// ---- what a run did with its hosts -------------------------------------------

// A host can be in several steps of a run. The first of its fates in this order counts.
enum fate {
    SKIPPED,
    RAN,
    UNREACHED,  // the run failed or ended early, so the host stays as it was
    UNWANTED,   // a spare, or no longer one of the schedule's hosts
};

struct visit {
    const struct nl_agent *agent;
    enum fate fate;
    bool busy;
};

static enum fate get_fate(const struct nl_run *run, uint32_t i) {
    uint8_t mark = run->marks[i], cause = run->hosts[i].cause;
    if (mark == NL_RUN_SKIPPED && (cause == NL_CAUSE_PAUSED || cause == NL_CAUSE_BUSY)) {
        return SKIPPED;
    }
    if (mark != NL_RUN_SKIPPED && mark != NL_RUN_UNREACHED && mark != NL_RUN_WAITING &&
        mark != NL_RUN_TAKEN_BACK) {
        return RAN;
    }
    bool unwanted = cause == NL_CAUSE_NOT_PICKED || cause == NL_CAUSE_PASSED_OVER ||
                    cause == NL_CAUSE_GONE || cause == NL_CAUSE_OUT_OF_SCOPE;
    return unwanted ? UNWANTED : UNREACHED;
}

static int compare_agents(const void *a, const void *b) {
    return strcmp(((const struct visit *)a)->agent->id, ((const struct visit *)b)->agent->id);
}

static int compare_visits(const void *a, const void *b) {
    const struct visit *x = a, *y = b;
    if (x->agent != y->agent) {
        return compare_agents(a, b);
    }
    return x->fate != y->fate ? (int)x->fate - (int)y->fate : (int)x->busy - (int)y->busy;
}

// Returns one visit for each host of the run that still exists (owned), or NULL without memory.
static struct visit *list_visits(const struct nl_state *state, const struct nl_run *run,
                                 bool sorted, size_t *ret_n) {
    struct visit *visits = calloc(run->plan->n_agents + 1, sizeof *visits);
    size_t n = 0;
    for (uint32_t i = 0; visits != NULL && i < run->plan->n_agents; i++) {
        visits[n] = (struct visit){nl_run_host_agent(state, run, i), get_fate(run, i),
                                   run->hosts[i].cause == NL_CAUSE_BUSY};
        n += visits[n].agent != NULL;
    }
    if (n > 0 && (sorted || nl_run_has_steps(run))) {
        qsort(visits, n, sizeof *visits, compare_visits);
    }
    *ret_n = 0;
    for (size_t i = 0; i < n; i++) {
        if (i == 0 || visits[i].agent != visits[*ret_n - 1].agent) {
            visits[(*ret_n)++] = visits[i];
        }
    }
    return visits;
}

static bool is_host(const Skipped *host, const struct nl_agent *agent) {
    return host->serial == agent->serial && strcmp(host->agent, agent->id) == 0;
}

static const Skipped *find_named(const Record *record, const struct nl_agent *agent) {
    for (size_t i = 0; i < record->n_skipped_hosts; i++) {
        if (is_host(record->skipped_hosts[i], agent)) {
            return record->skipped_hosts[i];
        }
    }
    return NULL;
}

// ---- the end of a run --------------------------------------------------------

// Only the run that has last renewed the list knows the hosts that the list does not name.
struct unnamed {
    bool any;
    struct visit *visits;  // sorted; NULL: that run was pruned
    size_t n;
};

static int find_unnamed(const struct nl_state *state, const Record *record, struct unnamed *ret) {
    ret->any = record->skipped_hosts_count > record->n_skipped_hosts;
    for (size_t i = 0; ret->any && i < record->n_results; i++) {
        const struct nl_run *run = nl_state_run(state, record->results[i]->run_id);
        if (run != NULL && run->plan->firing == record->skipped_firing &&
            strcmp(run->plan->schedule, record->name) == 0) {
            ret->visits = list_visits(state, run, true, &ret->n);
            return ret->visits != NULL ? NL_OK : NL_ENOMEM;
        }
    }
    return NL_OK;
}

static bool is_unnamed(const struct unnamed *unnamed, const struct visit *now) {
    bool paused = now->agent->paused != NULL;
    if (unnamed->visits == NULL) {
        return unnamed->any && (now->fate == SKIPPED || paused);
    }
    const struct visit *then =
        bsearch(now, unnamed->visits, unnamed->n, sizeof *now, compare_agents);
    return then != NULL && (then->fate == SKIPPED || (then->fate == UNREACHED && paused));
}

static void carry_host(const Record *record, const struct nl_run *run,
                       const struct unnamed *unnamed, const struct visit *visit,
                       struct nl_skipped_hosts *list) {
    const Skipped *old = find_named(record, visit->agent);
    Skipped host =
        make_host(visit->agent, visit->busy ? REASON(BUSY) : REASON(PAUSED), run->created_ms);
    if (old != NULL && visit->fate == UNREACHED) {
        host = *old;
    } else if (old != NULL) {
        host.since_ms = old->since_ms;
    } else if (is_unnamed(unnamed, visit)) {
        host.since_ms = record->unnamed_since_ms;
    } else if (visit->fate == UNREACHED) {
        return;
    }
    add_host(list, &host);
}

// Builds the list from the schedule's latest run, which has all the hosts that are selected.
static int renew_list(const struct nl_state *state, const Record *record, const struct nl_run *run,
                      struct nl_skipped_hosts *list) {
    struct unnamed unnamed = {0};
    size_t n = 0;
    open_list(list);
    if (record->skipped_hosts_count == 0 && run->n[NL_RUN_SKIPPED] == 0) {
        return NL_OK;
    }
    struct visit *visits = list_visits(state, run, false, &n);
    int rv = visits != NULL ? find_unnamed(state, record, &unnamed) : NL_ENOMEM;
    for (size_t i = 0; rv == NL_OK && i < n; i++) {
        if (visits[i].fate == SKIPPED || visits[i].fate == UNREACHED) {
            carry_host(record, run, &unnamed, &visits[i], list);
        }
    }
    free(unnamed.visits);
    free(visits);
    return rv;
}

// A retry, or a run that a later one has overtaken, ends only the skips from before its start.
static int shorten_list(const struct nl_state *state, const Record *record,
                        const struct nl_run *run, struct nl_skipped_hosts *list) {
    size_t n = 0;
    struct visit *visits = list_visits(state, run, false, &n);
    if (visits == NULL) {
        return NL_ENOMEM;
    }
    open_list_from(record, list);
    for (size_t k = 0; k < record->n_skipped_hosts; k++) {
        Skipped host = *record->skipped_hosts[k];
        bool ran = false;
        for (size_t i = 0; !ran && i < n; i++) {
            ran = visits[i].fate == RAN && is_host(&host, visits[i].agent);
        }
        if (ran && host.since_ms <= run->created_ms) {
            host.since_ms = host.last_ms;
        }
        if (!ran || host.last_ms > run->created_ms) {
            add_host(list, &host);
        }
    }
    free(visits);
    return NL_OK;
}

int nl_skipped_run_ended(const struct nl_state *state, Record *record, const struct nl_run *run,
                         struct nl_skipped_hosts *storage) {
    if (!nl_state_has(state, NL_FEATURE_SKIPPED_HOSTS) ||
        nl_schedule_is_trigger(record->schedule)) {
        return NL_OK;
    }
    bool latest = run->plan->firing > record->skipped_firing;
    int rv = latest ? renew_list(state, record, run, storage)
                    : shorten_list(state, record, run, storage);
    if (rv == NL_OK) {
        store_list(storage, record);
        record->skipped_firing = latest ? run->plan->firing : record->skipped_firing;
    }
    return rv;
}

// Any run can call itself a retry, so it counts only if it runs the schedule's job or command.
static bool runs_command_of(const Record *record, const struct nl_run *run) {
    const Nodelink__V1__TaskSpec *own = record->schedule->plan->spec, *spec = run->plan->spec;
    return strcmp(own->job, spec->job) == 0 &&
           (own->job[0] != '\0' || strcmp(own->cmd, spec->cmd) == 0);
}

int nl_skipped_retry_ended(struct nl_state *state, const struct nl_run *run) {
    if (run->plan->retry_of[0] == '\0' || run->plan->schedule[0] != '\0') {
        return NL_OK;
    }
    const Record *old = nl_state_schedule(state, nl_run_schedule_name(state, run->plan));
    if (old == NULL || old->n_skipped_hosts == 0 || !runs_command_of(old, run)) {
        return NL_OK;
    }
    Record record = *old;
    struct nl_skipped_hosts list;
    int rv = shorten_list(state, old, run, &list);
    if (rv != NL_OK) {
        return rv;
    }
    store_list(&list, &record);
    return nl_schedule_put(state, &record);
}

// ---- queries -----------------------------------------------------------------

static bool is_gone(const struct nl_agent *agent) {
    return agent->ephemeral_ms != 0 && agent->connection != NL_AGENT_CONNECTED;
}

static void add_due_hosts(const struct nl_state *state, const Record *record,
                          struct nl_skipped_hosts *list) {
    const Nodelink__V1__ScheduleHost *due = NULL;
    while ((due = nl_state_schedule_host_next(state, record->name, NL_TURN_DUE, due)) != NULL) {
        const struct nl_agent *agent = nl_state_agent(state, nl_host_agent_id(due));
        if (!nl_agent_is_available(agent) && !is_gone(agent)) {
            const Skipped host = make_host(
                agent, agent->paused != NULL ? REASON(PAUSED) : REASON(DISCONNECTED), due->due_ms);
            add_host(list, &host);
        }
    }
}

static bool is_selected(const struct nl_state *state, const Nodelink__V1__Schedule *schedule,
                        const Nodelink__V1__JobSet *job, const Skipped *host) {
    const struct nl_agent_rec *rec = nl_agent_present(state, host->agent);
    return rec != NULL && rec->agent.serial == host->serial && !is_gone(&rec->agent) &&
           nl_selector_may_match(state, schedule->selection, &rec->agent) &&
           (job == NULL || nl_selector_may_match(state, job->selection, &rec->agent));
}

// Adds at most `limit` of the stored hosts, which are sorted with the oldest first.
static void list_hosts(const struct nl_state *state, const Record *record, size_t limit,
                       struct nl_skipped_hosts *ret) {
    const Nodelink__V1__JobSet *job = NULL;
    open_list_from(record, ret);
    if (nl_schedule_has_turns(state, record)) {
        add_due_hosts(state, record, ret);
    }
    if (record->n_skipped_hosts > 0) {
        job = nl_state_job(state, record->schedule->plan->spec->job);
    }
    for (size_t i = 0; limit > 0 && i < record->n_skipped_hosts; i++) {
        if (is_selected(state, record->schedule, job, record->skipped_hosts[i])) {
            add_host(ret, record->skipped_hosts[i]);
            limit--;
        }
    }
}

void nl_state_skipped_hosts(const struct nl_state *state, const Record *record,
                            struct nl_skipped_hosts *ret) {
    list_hosts(state, record, SIZE_MAX, ret);
}

bool nl_schedule_skips(const struct nl_state *state, const Record *record, uint64_t *ret_since_ms) {
    struct nl_skipped_hosts first;
    list_hosts(state, record, 1, &first);
    *ret_since_ms = nl_skipped_since_ms(&first);
    return first.count > 0;
}

uint64_t nl_skipped_since_ms(const struct nl_skipped_hosts *hosts) {
    return hosts->n_named > 0 ? hosts->named[0].since_ms : hosts->unnamed_since_ms;
}

bool nl_schedule_is_active(const Record *record) {
    return !record->paused && (record->next_ms != 0 || nl_schedule_is_trigger(record->schedule));
}
