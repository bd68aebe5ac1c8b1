#include "server/jobs/availability.h"

#include <glib.h>
#include <string.h>

#include "cluster/state/runs/guards.h"
#include "cluster/state/runs/known_good.h"
#include "cluster/state/runs/unfinished.h"
#include "common/base/err.h"
#include "common/base/text.h"
#include "common/proto/plan.h"
#include "common/proto/runs.h"
#include "server/jobs/selection.h"

typedef Nodelink__V1__RunPlan Plan;
typedef Nodelink__V1__UnfinishedHost Record;

static GHashTable *new_set(void) {
    return g_hash_table_new(g_str_hash, g_str_equal);
}

static bool is_skipped(const struct nl_state *state, const Plan *step, const char *host) {
    const struct nl_agent *agent = nl_state_agent(state, host);
    return agent != NULL && agent->paused != NULL && !step->spec->allow_paused &&
           !step->wait_paused;
}

// Adds the keys of the records that this step deletes if it succeeds. A check that a host has
// failed is expected to fail again.
static void add_repaired(const struct nl_state *state, const Plan *plan, const Plan *step,
                         GHashTable *keys) {
    g_autoptr(GHashTable) selected = new_set();
    const Record *record = NULL;
    struct nl_service service;
    nl_service_describe(state, plan, step, &service);
    for (size_t i = 0; i < step->n_agents; i++) {
        g_hash_table_add(selected, step->agents[i]);
    }
    while ((record = nl_state_unfinished_next(state, record)) != NULL) {
        if (g_hash_table_contains(selected, record->agent) &&
            !is_skipped(state, step, record->agent) &&
            !nl_record_keeps_host_out(plan, step, &service, record) &&
            (nl_service_owns(&service, record) || nl_service_returns(&service, record))) {
            g_hash_table_add(keys, record->key);
        }
    }
}

// Returns the records that count against the step when it reaches its healthy hosts.
static GPtrArray *find_remaining(const struct nl_state *state, const Plan *plan, const Plan *step) {
    g_autoptr(GHashTable) repaired = new_set();
    GPtrArray *records = g_ptr_array_new();
    const Record *record = NULL;
    struct nl_service service;
    for (size_t i = 0; i < plan->n_step_plans && plan->step_plans[i] != step; i++) {
        add_repaired(state, plan, plan->step_plans[i], repaired);
    }
    add_repaired(state, plan, step, repaired);
    nl_service_describe(state, plan, step, &service);
    while ((record = nl_state_unfinished_next(state, record)) != NULL) {
        if (nl_service_lacks(&service, record) && !g_hash_table_contains(repaired, record->key)) {
            g_ptr_array_add(records, (void *)(uintptr_t)record);
        }
    }
    return records;
}

static GHashTable *hosts_of(const GPtrArray *records) {
    GHashTable *hosts = new_set();
    for (guint i = 0; i < records->len; i++) {
        g_hash_table_add(hosts, ((const Record *)g_ptr_array_index(records, i))->agent);
    }
    return hosts;
}

uint32_t nl_count_unavailable(const struct nl_state *state, const Plan *plan, const Plan *step) {
    if (nl_state_unfinished_count(state) == 0 || !nl_plan_has_batches(step)) {
        return 0;
    }
    g_autoptr(GPtrArray) records = find_remaining(state, plan, step);
    g_autoptr(GHashTable) hosts = hosts_of(records);
    return g_hash_table_size(hosts);
}

// ---- the last host -----------------------------------------------------------

// The cluster has no list of a service's hosts. It knows sets of them: the hosts of the plan, those
// of its job, and those of the runs and jobs that have drained a host.
struct census {
    const struct nl_state *state;
    GHashTable *out;   // the hosts that are out of service
    const char *last;  // the only other host of the plan
    bool has_peer;     // a set has `last` together with one of the former
    bool has_other;    // a set has another host that is in service
};

struct host_set {
    bool has_last, has_out, has_other;
};

static void add_member(const struct census *c, const char *host, struct host_set *set) {
    const struct nl_agent *agent = nl_state_agent(c->state, host);
    if (strcmp(host, c->last) == 0) {
        set->has_last = true;
    } else if (g_hash_table_contains(c->out, host)) {
        set->has_out = true;
    } else if (agent != NULL && agent->connection != NL_AGENT_DELETED) {
        set->has_other = true;
    }
}

// A set without the last host may be that of another service on the same load balancer.
static void count_set(struct census *c, struct host_set set, bool is_same_service) {
    c->has_peer = c->has_peer || (set.has_last && set.has_out);
    c->has_other = c->has_other || (set.has_other && (set.has_last || is_same_service));
}

static void count_hosts_of_job(struct census *c, const char *service, bool is_same_service) {
    const Nodelink__V1__JobSet *job = NULL;
    const struct nl_agent *agent = NULL;
    struct nl_selector *selector = NULL;
    struct host_set set = {0};
    char error[256];
    if (nl_text_starts_with(service, "job:")) {
        job = nl_state_job(c->state, service + strlen("job:"));
    }
    if (job == NULL || job->selection[0] == '\0' ||
        nl_selection_read(c->state, job->selection, &selector, error, sizeof error) != NL_OK) {
        return;
    }
    while ((agent = nl_state_agent_next(c->state, agent != NULL ? agent->id : NULL)) != NULL) {
        if (nl_selection_takes(selector, agent)) {
            add_member(c, agent->id, &set);
        }
    }
    nl_selector_free(selector);
    count_set(c, set, is_same_service);
}

static void count_hosts_of_step(struct census *c, const Plan *step, bool is_same_service) {
    struct host_set set = {0};
    for (size_t i = 0; i < step->n_agents; i++) {
        add_member(c, step->agents[i], &set);
    }
    count_set(c, set, is_same_service);
}

static void count_hosts_of_run(struct census *c, const struct nl_run *run,
                               const struct nl_service *service) {
    for (uint32_t start = 0; run != NULL && start < run->plan->n_agents;) {
        const struct nl_run_part part = nl_run_part_at(run->plan, start);
        struct nl_service theirs;
        nl_service_of_host(c->state, run, start, &theirs);
        if (nl_plan_tracks_hosts(part.plan)) {
            count_hosts_of_step(c, part.plan, nl_service_is(service, theirs.name, theirs.pool));
        }
        start = part.end;
    }
}

static void count_hosts_of_records(struct census *c, const GPtrArray *records,
                                   const struct nl_service *service) {
    g_autoptr(GHashTable) runs = new_set();
    g_autoptr(GHashTable) services = new_set();
    for (guint i = 0; !c->has_other && i < records->len; i++) {
        const Record *record = g_ptr_array_index(records, i);
        const struct nl_run *run = nl_state_run(c->state, record->run);
        if (g_hash_table_add(services, record->service)) {
            count_hosts_of_job(c, record->service, nl_service_returns(service, record));
        }
        if (run != NULL && g_hash_table_add(runs, record->run)) {
            count_hosts_of_run(c, run, service);
            count_hosts_of_run(c, nl_run_first_of_chain(c->state, run), service);
        }
    }
}

static const char *find_last_host_of_step(const struct nl_state *state, const Plan *plan,
                                          const Plan *step) {
    g_autoptr(GPtrArray) records = find_remaining(state, plan, step);
    g_autoptr(GHashTable) out = hosts_of(records);
    struct census c = {.state = state, .out = out};
    struct nl_service service;
    for (size_t i = 0; i < step->n_agents; i++) {
        if (g_hash_table_contains(out, step->agents[i])) {
            continue;
        }
        if (c.last != NULL) {
            return NULL;
        }
        c.last = step->agents[i];
    }
    // A host that the step repairs is out of service already.
    if (c.last == NULL || records->len == 0 || step->unfinished == step->n_agents ||
        is_skipped(state, step, c.last)) {
        return NULL;
    }
    nl_service_describe(state, plan, step, &service);
    count_hosts_of_step(&c, step, true);
    count_hosts_of_job(&c, service.name, true);
    count_hosts_of_records(&c, records, &service);
    return c.has_peer && !c.has_other ? c.last : NULL;
}

const char *nl_find_last_host(const struct nl_state *state, const Plan *plan) {
    const char *last = NULL;
    for (uint32_t start = 0; last == NULL && start < plan->n_agents;) {
        const struct nl_run_part part = nl_run_part_at(plan, start);
        if (nl_plan_hook(part.plan) != NULL && nl_state_unfinished_count(state) > 0) {
            last = find_last_host_of_step(state, plan, part.plan);
        }
        start = part.end;
    }
    return last;
}
