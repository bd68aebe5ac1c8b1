// A hash table with linear probing that is at most half full. The first search fills it.
#include "cluster/state/runs/plan_hosts.h"

#include "cluster/state/internal.h"

typedef Nodelink__V1__RunPlan Plan;

struct nl_plan_hosts {
    const Plan *plan;
    size_t size;
    bool is_filled;
    uint32_t places[];  // the index of a host plus 1; 0: unused
};

static uint32_t step_at(const Plan *plan, size_t i) {
    return nl_run_part_at(plan, (uint32_t)i).plan->step;
}

// Returns the position of the host in the table, or else the unused position where it belongs.
static size_t probe(const struct nl_plan_hosts *hosts, uint32_t step, const char *agent) {
    size_t at = (nl_hash_id(agent) + (size_t)step) % hosts->size;
    for (; hosts->places[at] != 0; at = (at + 1) % hosts->size) {
        size_t i = hosts->places[at] - 1;
        if (strcmp(hosts->plan->agents[i], agent) == 0 && step_at(hosts->plan, i) == step) {
            break;
        }
    }
    return at;
}

struct nl_plan_hosts *nl_plan_hosts_new(const Plan *plan) {
    size_t size = 2 * plan->n_agents + 1;
    struct nl_plan_hosts *hosts = calloc(1, sizeof *hosts + size * sizeof *hosts->places);
    if (hosts == NULL) {
        return NULL;
    }
    hosts->plan = plan;
    hosts->size = size;
    return hosts;
}

long nl_plan_hosts_find(struct nl_plan_hosts *hosts, uint32_t step, const char *agent) {
    const Plan *plan = hosts->plan;
    for (uint32_t i = 0; !hosts->is_filled && i < plan->n_agents; i++) {
        hosts->places[probe(hosts, step_at(plan, i), plan->agents[i])] = i + 1;
    }
    hosts->is_filled = true;
    return (long)hosts->places[probe(hosts, step, agent)] - 1;
}

long nl_plan_hosts_find_same(struct nl_plan_hosts *hosts, const Plan *other, size_t i) {
    return other == hosts->plan ? (long)i
                                : nl_plan_hosts_find(hosts, step_at(other, i), other->agents[i]);
}
