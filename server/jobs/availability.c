#include "server/jobs/availability.h"

#include <glib.h>
#include <string.h>

#include "cluster/state/runs/guards.h"
#include "cluster/state/runs/known_good.h"
#include "cluster/state/runs/unfinished.h"
#include "common/base/err.h"
#include "common/base/text.h"
#include "common/proto/messages.h"
#include "common/proto/plan.h"
#include "common/proto/runs.h"
#include "server/jobs/selection.h"
#include "server/jobs/unfinished_list.h"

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

// The steps of a plan, up to the one whose unavailable hosts are wanted.
struct steps {
    const struct nl_state *state;
    const Plan *plan;
    struct step {
        const Plan *plan;
        struct nl_service service;
        GHashTable *selected;  // made when it is first needed
    } list[NL_PLAN_STEPS_MAX + 1];
    size_t n;
};

static void add_step(struct steps *steps, const Plan *plan) {
    struct step *step = &steps->list[steps->n++];
    *step = (struct step){.plan = plan};
    nl_service_describe(steps->state, steps->plan, plan, &step->service);
}

static void open_steps(const struct nl_state *state, const Plan *plan, const Plan *last,
                       struct steps *ret) {
    *ret = (struct steps){.state = state, .plan = plan};
    for (size_t i = 0;
         i < plan->n_step_plans && i < NL_PLAN_STEPS_MAX && plan->step_plans[i] != last; i++) {
        add_step(ret, plan->step_plans[i]);
    }
    add_step(ret, last);
}

static void close_steps(struct steps *steps) {
    for (size_t i = 0; i < steps->n; i++) {
        g_clear_pointer(&steps->list[i].selected, g_hash_table_unref);
    }
}

static const struct nl_service *last_service(const struct steps *steps) {
    return &steps->list[steps->n - 1].service;
}

static bool selects(struct step *step, const char *agent) {
    if (step->selected == NULL) {
        step->selected = new_set();
        for (size_t i = 0; i < step->plan->n_agents; i++) {
            g_hash_table_add(step->selected, step->plan->agents[i]);
        }
    }
    return g_hash_table_contains(step->selected, agent);
}

// Whether the record counts against the last step when that reaches its healthy hosts. A step that
// succeeds deletes some records. A check that a host has failed is expected to fail again.
static bool remains(struct steps *steps, const Record *record) {
    for (struct step *step = steps->list; step < steps->list + steps->n; step++) {
        if ((nl_service_owns(&step->service, record) ||
             nl_service_returns(&step->service, record)) &&
            selects(step, record->agent) && !is_skipped(steps->state, step->plan, record->agent) &&
            !nl_record_keeps_host_out(steps->plan, step->plan, &step->service, record)) {
            return false;
        }
    }
    return nl_service_lacks(last_service(steps), record);
}

// Whether any of the cursor's records remains.
static bool any_remains(struct steps *steps, struct nl_unfinished_cursor cursor) {
    const Record *record;
    while ((record = nl_unfinished_next_of_agent(steps->state, &cursor)) != NULL) {
        if (remains(steps, record)) {
            return true;
        }
    }
    return false;
}

uint32_t nl_count_unavailable(const struct nl_state *state, const Plan *plan, const Plan *step) {
    struct steps steps;
    uint32_t n = 0;
    if (nl_state_unfinished_count(state) == 0 || !nl_plan_has_batches(step)) {
        return 0;
    }
    open_steps(state, plan, step, &steps);
    struct nl_unfinished_cursor cursor = nl_unfinished_related(last_service(&steps), NULL);
    while (nl_unfinished_next_agent(state, &cursor)) {
        n += any_remains(&steps, cursor);
    }
    close_steps(&steps);
    return n;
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
    while ((agent = nl_state_agent_after(c->state, agent)) != NULL) {
        if (nl_selection_takes(selector, agent)) {
            add_member(c, agent->id, &set);
        }
    }
    nl_selector_free(selector);
    count_set(c, set, is_same_service);
}

static void count_hosts_of_step(struct census *c, const Plan *step, bool is_same_service) {
    struct host_set set = {0};
    bool counts = is_same_service;
    for (size_t i = 0; !counts && i < step->n_agents; i++) {
        counts = strcmp(step->agents[i], c->last) == 0;
    }
    for (size_t i = 0; counts && i < step->n_agents; i++) {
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

static void count_hosts_of_records(struct census *c, struct steps *steps,
                                   struct nl_unfinished_merge *records) {
    const struct nl_service *service = last_service(steps);
    g_autoptr(GHashTable) runs = new_set();
    const Record *record, *previous = NULL;
    while (!c->has_other && (record = nl_unfinished_merge_next(records)) != NULL) {
        if (!remains(steps, record)) {
            continue;
        }
        if (previous == NULL || strcmp(previous->service, record->service) != 0) {
            count_hosts_of_job(c, record->service, nl_service_returns(service, record));
        }
        previous = record;
        const struct nl_run *run =
            g_hash_table_add(runs, record->run) ? nl_state_run(c->state, record->run) : NULL;
        if (run != NULL) {
            count_hosts_of_run(c, run, service);
            const struct nl_run *first = nl_run_first_of_chain(c->state, run);
            count_hosts_of_run(c, first != run ? first : NULL, service);
        }
    }
}

static bool is_last_host(struct steps *steps, const Plan *step, const char *host) {
    g_autoptr(GHashTable) out = new_set();
    struct census c = {.state = steps->state, .out = out, .last = host};
    struct nl_unfinished_cursor cursor = nl_unfinished_related(last_service(steps), NULL);
    struct nl_unfinished_merge records = {.state = steps->state};
    while (nl_unfinished_next_agent(c.state, &cursor)) {
        if (any_remains(steps, cursor)) {
            g_hash_table_add(out, nl_message_text(cursor.agent));
            nl_unfinished_merge_add(&records, cursor);
        }
    }
    if (g_hash_table_size(out) > 0) {
        count_hosts_of_step(&c, step, true);
        count_hosts_of_job(&c, last_service(steps)->name, true);
        count_hosts_of_records(&c, steps, &records);
    }
    nl_unfinished_merge_close(&records);
    return c.has_peer && !c.has_other;
}

static const char *find_last_host_of_step(const struct nl_state *state, const Plan *plan,
                                          const Plan *step) {
    struct steps steps;
    const char *host = NULL;
    size_t in_service = 0;
    open_steps(state, plan, step, &steps);
    for (size_t i = 0; in_service < 2 && i < step->n_agents; i++) {
        if (!any_remains(&steps, nl_unfinished_related(last_service(&steps), step->agents[i]))) {
            host = step->agents[i];
            in_service++;
        }
    }
    // A host that the step repairs is out of service already.
    bool is_last = in_service == 1 && step->unfinished != step->n_agents &&
                   !is_skipped(state, step, host) && is_last_host(&steps, step, host);
    close_steps(&steps);
    return is_last ? host : NULL;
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
