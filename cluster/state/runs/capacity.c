// Counts the hosts that are out of service against a batch, whichever run took them out.
//
// A batch of size S may have S hosts of its service out at once. Hosts that are already out use up
// places, and the batch takes healthy hosts only for the rest. It always takes one host.
#include "cluster/state/planted.h"
#include "cluster/state/runs/internal.h"
#include "cluster/state/runs/unfinished.h"

// Distinct agents, up to a limit. The names are borrowed from the state.
struct host_set {
    const char **names;  // has room for twice the limit
    size_t n, limit;
    bool is_full;
};

static int compare_names(const void *a, const void *b) {
    return strcmp(*(const char *const *)a, *(const char *const *)b);
}

static void remove_duplicates(struct host_set *set) {
    size_t kept = 0;
    qsort((void *)set->names, set->n, sizeof *set->names, compare_names);
    for (size_t i = 0; i < set->n; i++) {
        if (kept == 0 || strcmp(set->names[kept - 1], set->names[i]) != 0) {
            set->names[kept++] = set->names[i];
        }
    }
    set->n = kept;
    set->is_full = kept >= set->limit;
}

static void add_host(struct host_set *set, const char *name) {
    assert(!set->is_full && set->n < 2 * set->limit);
    set->names[set->n++] = name;
    if (set->n == 2 * set->limit) {
        remove_duplicates(set);
    }
}

// The hosts of another run's current batch have no records yet.
static void add_hosts_in_progress(const struct nl_state *state, const struct nl_run *other,
                                  const struct nl_service *service, struct host_set *set) {
    struct nl_service theirs;
    if (other->n[NL_RUN_BEGUN] == 0 || !nl_plan_tracks_hosts(&nl_run_step(other)->plan)) {
        return;
    }
    nl_service_of_host(state, other, other->batch_start, &theirs);
    if (!nl_service_is(service, theirs.name, theirs.pool) &&
        !nl_service_shares_hosts(service, theirs.hook_host, theirs.lock)) {
        return;
    }
    for (uint32_t i = other->batch_start; !set->is_full && i < other->begun; i++) {
        if (!nl_run_host_has_ended(other->hosts[i])) {
            add_host(set, other->plan->agents[i]);
        }
    }
}

// Whether any record of the cursor keeps its host out of the service.
static bool has_lacking(const struct nl_state *state, const struct nl_service *service,
                        struct nl_unfinished_cursor cursor) {
    const Nodelink__V1__UnfinishedHost *record;
    while ((record = nl_unfinished_next_of_agent(state, &cursor)) != NULL) {
        if (nl_service_lacks(service, record)) {
            return true;
        }
    }
    return false;
}

// Stops counting at `limit`.
static int count_unavailable(const struct nl_state *state, const struct nl_run *run,
                             const struct nl_service *service, uint32_t limit, uint32_t *ret) {
    struct host_set set = {.names = calloc(2 * (size_t)limit, sizeof *set.names), .limit = limit};
    struct nl_unfinished_cursor cursor = NL_PLANTED_DEFECT("other-job-is-not-counted")
                                             ? nl_unfinished_owned(service, NULL)
                                             : nl_unfinished_related(service, NULL);
    const struct nl_run *other = NULL;
    if (set.names == NULL) {
        return NL_ENOMEM;
    }
    while (!set.is_full && nl_unfinished_next_agent(state, &cursor)) {
        if (has_lacking(state, service, cursor)) {
            add_host(&set, cursor.agent);
        }
    }
    while (!set.is_full && (other = nl_state_run_open_next(state, other)) != NULL) {
        if (other != run) {
            add_hosts_in_progress(state, other, service, &set);
        }
    }
    remove_duplicates(&set);
    *ret = set.is_full ? limit : (uint32_t)set.n;
    free((void *)set.names);
    return NL_OK;
}

static bool is_unavailable(const struct nl_state *state, const struct nl_service *service,
                           const char *agent) {
    return has_lacking(state, service, nl_unfinished_related(service, agent));
}

static bool limits_batches(const struct nl_run *run) {
    return run->rules.protects_capacity && nl_plan_has_batches(&nl_run_step(run)->plan);
}

int nl_run_limit_batch(const struct nl_state *state, struct nl_run *run) {
    const struct nl_run_step *step = nl_run_step(run);
    struct nl_service service;
    uint32_t out;
    if (!limits_batches(run) || run->batch_end - run->batch_start <= 1 ||
        NL_PLANTED_DEFECT("drained-host-is-not-counted")) {
        return NL_OK;
    }
    uint32_t size = nl_run_batch_size(&step->plan, run->stage, run->batch_start - step->start);
    uint32_t planned = run->batch_end - run->batch_start;
    // This bounds the memory for the count.
    size = size < NL_STATE_RUN_AGENTS_MAX ? size : NL_STATE_RUN_AGENTS_MAX;
    nl_service_of_host(state, run, run->batch_start, &service);
    int rv = count_unavailable(state, run, &service, size, &out);
    if (rv != NL_OK || size - out >= planned) {
        return rv;
    }
    uint32_t end = run->batch_start;
    for (uint32_t room = size - out; end < run->batch_end; end++) {
        if (is_unavailable(state, &service, run->plan->agents[end])) {
            continue;
        }
        if (room == 0) {
            break;
        }
        room--;
    }
    end += end == run->batch_start;
    run->reduced_from = end < run->batch_end ? planned : 0;
    run->batch_end = end;
    return NL_OK;
}

bool nl_run_may_replace_host(const struct nl_state *state, const struct nl_run *run, uint32_t i) {
    struct nl_service service;
    if (!limits_batches(run) || nl_state_unfinished_count(state) == 0) {
        return true;
    }
    nl_service_of_host(state, run, i, &service);
    return !is_unavailable(state, &service, run->plan->agents[i]) ||
           is_unavailable(state, &service, run->plan->agents[run->batch_end]);
}
