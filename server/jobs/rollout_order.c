// Orders the hosts of a plan: unfinished hosts first, and then by the label of `batch_by`. Each of
// these sets becomes a group, and a batch never spans two groups.
#include <assert.h>
#include <glib.h>
#include <stdlib.h>
#include <string.h>

#include "cluster/state/runs/unfinished.h"
#include "common/base/err.h"
#include "common/proto/messages.h"
#include "server/jobs/rollout_internal.h"
#include "server/jobs/selection.h"

typedef Nodelink__V1__RunPlan Plan;
typedef struct nl_rollout_request Request;

enum rank {
    RESUMED,     // a retry continues it after its command
    UNFINISHED,  // for this service
    RELATED,     // for another service that seems to use the same load balancer
    HEALTHY,
    AVOIDED,  // by `pick`, because any service has left it unfinished
};

struct host {
    enum rank rank;
    char *value;  // the label's value; empty if the agent does not exist
    size_t index;
};

// ---- ranks -------------------------------------------------------------------

static enum rank rank_by_records(const struct nl_state *state, const Plan *plan,
                                 const struct nl_service *service, const char *agent) {
    const Nodelink__V1__UnfinishedHost *record;
    if (plan->pick != 0) {
        return AVOIDED;
    }
    struct nl_unfinished_cursor cursor = nl_unfinished_owned(service, agent);
    while ((record = nl_unfinished_next_of_agent(state, &cursor)) != NULL) {
        if (nl_service_owns(service, record)) {
            return UNFINISHED;
        }
    }
    cursor = nl_unfinished_related(service, agent);
    while (nl_plan_hook(plan) != NULL &&
           (record = nl_unfinished_next_of_agent(state, &cursor)) != NULL) {
        if (nl_unfinished_is_related(record, plan, service->lock)) {
            return RELATED;
        }
    }
    return HEALTHY;
}

static void rank_unfinished(const struct nl_state *state, const Request *request, const Plan *plan,
                            struct host *hosts) {
    struct nl_service service;
    Plan named = *plan;
    named.schedule = nl_message_text(request->schedule);
    nl_service_describe(state, &named, &named, &service);
    service.lock = request->lock != NULL ? request->lock : plan->lock;
    for (size_t i = 0; i < plan->n_agents; i++) {
        if (hosts[i].rank != RESUMED && nl_agent_is_unfinished(state, plan->agents[i])) {
            hosts[i].rank = rank_by_records(state, plan, &service, plan->agents[i]);
        }
    }
}

// Returns how many hosts come before the healthy ones.
static uint32_t rank_hosts(const struct nl_state *state, const Request *request, const Plan *plan,
                           struct host *hosts) {
    uint32_t n = 0;
    for (size_t i = 0; i < plan->n_agents; i++) {
        bool resumes = nl_retry_resumes(state, request, plan, plan->agents[i]);
        hosts[i] = (struct host){resumes ? RESUMED : HEALTHY, nl_message_text(NULL), i};
    }
    bool can_repair = nl_plan_tracks_hosts(plan) || plan->spec->job[0] != '\0';
    if ((can_repair || plan->pick != 0) && !request->keeps_hosts &&
        nl_state_unfinished_count(state) > 0) {
        rank_unfinished(state, request, plan, hosts);
    }
    for (size_t i = 0; i < plan->n_agents; i++) {
        n += hosts[i].rank < HEALTHY;
    }
    return n;
}

// ---- labels ------------------------------------------------------------------

// Returns the value of the agent's label, or NULL if the agent lacks the label. Returns "" for a
// deleted or hidden agent, so that it does not prevent a retry on the other agents.
static char *agent_label_value(const struct nl_state *state, const struct nl_who *who,
                               const char *id, const char *key) {
    const struct nl_agent *agent = nl_state_agent(state, id);
    size_t n;
    if (agent == NULL || agent->connection == NL_AGENT_DELETED ||
        !nl_access_shows(state, who, id, NULL)) {
        return nl_message_text(NULL);
    }
    Nodelink__V1__Label **labels = nl_agent_labels(agent, &n);
    for (size_t i = 0; i < n; i++) {
        if (strcmp(labels[i]->key, key) == 0 && labels[i]->value[0] != '\0') {
            return labels[i]->value;
        }
    }
    return NULL;
}

static int read_labels(const struct nl_state *state, const Request *request, struct host *hosts,
                       struct nl_rollout *r) {
    const Plan *plan = &r->made.plan;
    for (size_t i = 0; plan->batch_by[0] != '\0' && i < plan->n_agents; i++) {
        hosts[i].value = agent_label_value(state, request->who, plan->agents[i], plan->batch_by);
        if (hosts[i].value == NULL) {
            return nl_rollout_refuse(
                r, NL_EINVAL,
                "agent %s has no label '%.64s' to batch by; set it with nodelink agent "
                "label, or leave the agent out",
                plan->agents[i], plan->batch_by);
        }
    }
    return NL_OK;
}

// ---- groups ------------------------------------------------------------------

static int compare_hosts(const void *a, const void *b) {
    const struct host *x = a, *y = b;
    int order = (int)x->rank - (int)y->rank;
    order = order != 0 ? order : (x->value[0] == '\0') - (y->value[0] == '\0');
    order = order != 0 ? order : nl_selector_order(x->value, y->value);
    return order != 0 ? order : (x->index > y->index) - (x->index < y->index);
}

// A plan without batches has a single group. Clients adopt the node's order only if there is one.
// Related hosts get groups of their own, because they may be healthy in this service.
static bool ends_group(const Plan *plan, const struct host *hosts, size_t i) {
    if (i + 1 == plan->n_agents || strcmp(hosts[i].value, hosts[i + 1].value) != 0) {
        return true;
    }
    return nl_plan_has_batches(plan) && hosts[i + 1].rank >= RELATED &&
           hosts[i + 1].rank != hosts[i].rank;
}

static int store_groups(struct nl_rollout *r, const struct host *hosts) {
    Plan *plan = &r->made.plan;
    size_t n = plan->n_agents;
    bool sealed = plan->n_sealed_group == n;
    assert(n > 0);
    r->agents = calloc(n, sizeof *r->agents);
    r->sealed_group = calloc(n, sizeof *r->sealed_group);
    r->groups = calloc(n, sizeof *r->groups);
    r->group_list = calloc(n, sizeof(Nodelink__V1__BatchGroup *));
    if (r->agents == NULL || r->sealed_group == NULL || r->groups == NULL ||
        r->group_list == NULL) {
        return NL_ENOMEM;
    }
    for (size_t i = 0; i < n; i++) {
        r->agents[i] = plan->agents[hosts[i].index];
        r->sealed_group[i] = sealed ? plan->sealed_group[hosts[i].index] : 0;
        plan->resumed += hosts[i].rank == RESUMED;
        if (ends_group(plan, hosts, i)) {
            Nodelink__V1__BatchGroup *group = &r->groups[plan->n_groups];
            nodelink__v1__batch_group__init(group);
            group->value = hosts[i].value;
            group->end = (uint32_t)i + 1;
            r->group_list[plan->n_groups++] = group;
        }
    }
    plan->agents = r->agents;
    plan->sealed_group = sealed ? r->sealed_group : plan->sealed_group;
    plan->groups = r->group_list;
    return NL_OK;
}

// Reuses the hosts of an existing run, so that a repeated request produces the same plan even if
// labels and results have changed. A retry may have dropped some of the requested hosts.
static bool reuse_host_order(Plan *plan, const Plan *old) {
    if (old->n_groups == 0 || strcmp(old->batch_by, plan->batch_by) != 0 ||
        (old->n_sealed_group == 0) != (plan->n_sealed_group == 0) ||
        (plan->retry_of[0] == '\0' && old->n_agents != plan->n_agents)) {
        return false;
    }
    g_autoptr(GHashTable) asked = g_hash_table_new(g_str_hash, g_str_equal);
    for (size_t i = 0; i < plan->n_agents; i++) {
        g_hash_table_add(asked, plan->agents[i]);
    }
    for (size_t i = 0; i < old->n_agents; i++) {
        if (!g_hash_table_contains(asked, old->agents[i])) {
            return false;
        }
    }
    static const char *const ORDER[] = {"agents", "sealed_group", "groups", "unfinished",
                                        "resumed"};
    for (size_t i = 0; i < sizeof ORDER / sizeof *ORDER; i++) {
        nl_message_copy_field(&plan->base, &old->base, ORDER[i]);
    }
    return true;
}

int nl_rollout_order_hosts(const struct nl_state *state, const Request *request,
                           struct nl_rollout *r) {
    Plan *plan = &r->made.plan;
    if (plan->n_agents == 0 || plan->n_steps > 0) {
        return NL_OK;
    }
    if (request->existing != NULL &&
        (reuse_host_order(plan, request->existing) || plan->batch_by[0] == '\0')) {
        return NL_OK;
    }
    struct host *hosts = calloc(plan->n_agents, sizeof *hosts);
    if (hosts == NULL) {
        return NL_ENOMEM;
    }
    plan->unfinished = rank_hosts(state, request, plan, hosts);
    int rv = read_labels(state, request, hosts, r);
    bool reorders = plan->batch_by[0] != '\0' || r->drops_hosts;
    for (size_t i = 0; i < plan->n_agents; i++) {
        reorders = reorders || hosts[i].rank != HEALTHY;
    }
    if (rv == NL_OK && reorders) {
        qsort(hosts, plan->n_agents, sizeof *hosts, compare_hosts);
        rv = store_groups(r, hosts);
    }
    free(hosts);
    return rv;
}
