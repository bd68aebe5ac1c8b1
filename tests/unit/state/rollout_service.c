// Checks the rules that protect a service across its jobs and schedules: hosts that are out of
// service count against a batch, only a good host returns, and a retry replaces nothing newer.
//
// What the observer cannot know for certain, it assumes in favor of the cluster.
#include <stdlib.h>
#include <string.h>

#include "common/proto/runs.h"
#include "tests/unit/state/rollout_observer.h"

static int count(unsigned hosts) {
    return __builtin_popcount(hosts);
}

static size_t index_of(const char *agent) {
    return (size_t)(agent[1] - '1');
}

// ---- capacity ----------------------------------------------------------------

// The hosts that open runs have drained and have yet to put back.
static unsigned out_by_open_runs(const struct observer *o, const struct watched_run *r) {
    unsigned hosts = 0;
    for (const struct watched_run *other = o->runs; other < o->runs + o->n_runs; other++) {
        // After `reboot_if`, `before` comes later than the start of its batch.
        bool is_counted = other == r || !r->parts[r->current].rules.reboot_if;
        for (size_t i = 0; is_counted && !other->ended && i < other->n_parts; i++) {
            const struct part *p = &other->parts[i];
            hosts |= p->rules.after ? p->took_out & ~other->replaced & ~p->returned : 0;
        }
    }
    return hosts;
}

void service_will_drain(struct observer *o, const struct watched_run *r, unsigned healthy,
                        unsigned unseen) {
    const struct part *p = &r->parts[r->current];
    int out = count((p->was_out | out_by_open_runs(o, r)) & ~unseen);
    int room = (int)p->rules.batch - out;
    require(o, count(healthy) <= (room > 1 ? room : 1),
            "a batch drained healthy hosts in the place of those that were out of service", r->id);
    o->seen->smaller_batches += healthy != 0 && out > 0 && p->rules.batch > 1;
}

// ---- good hosts --------------------------------------------------------------

static unsigned check_number(const struct nl_task *task) {
    return 1 + (unsigned)strtoul(strchr(task->spec->cmd, ' '), NULL, 10);
}

void service_forget(struct observer *o, unsigned service, unsigned hosts) {
    struct service *s = &o->services[service];
    s->half_updated &= ~hosts;
    for (size_t i = 0; i < HOSTS; i++) {
        s->failed_check[i] = (hosts >> i & 1) != 0 ? 0 : s->failed_check[i];
    }
}

// A command line with the shared hooks may only restart the host.
static bool keeps_own_check(const struct observer *o, const struct watched_run *r,
                            const struct part *p, size_t host) {
    return p->service == SHARED_SERVICE && !p->rules.verify &&
           o->services[p->service].check_root[host] != r->root;
}

// From now on, what this run does to the host decides what its service thinks of it.
static void take_over(struct observer *o, const struct watched_run *r, const struct part *p,
                      size_t host) {
    o->services[p->service].half_updated &= ~(1u << host);
    if (!keeps_own_check(o, r, p, host)) {
        service_forget(o, p->service, 1u << host);
    }
}

// Whether another run of the service may have changed the host's record, or may still do so,
// without a task that shows it.
static bool is_contested(const struct observer *o, const struct watched_run *r, unsigned service,
                         unsigned host) {
    for (const struct watched_run *other = o->runs; other < o->runs + o->n_runs; other++) {
        for (size_t i = 0; other != r && !other->ended && i < other->n_parts; i++) {
            const struct part *p = &other->parts[i];
            if (p->service == service && ((p->unseen | p->touched | p->commanded) & host) != 0) {
                return true;
            }
        }
    }
    return false;
}

static bool another_may_have_broken(const struct observer *o, const struct part *p, unsigned host) {
    for (size_t i = 0; i < o->n_services; i++) {
        if (i != p->service &&
            ((o->services[i].suspect & host) != 0 || is_contested(o, NULL, (unsigned)i, host))) {
            return true;
        }
    }
    return false;
}

void service_task_ended(struct observer *o, const struct watched_run *r, const struct part *p,
                        const struct nl_task *task) {
    size_t i = index_of(task->spec->agent_id);
    struct service *own = &o->services[p->service];
    bool completed = task->state == NL_TASK_COMPLETED;
    if (completed && has_role(task, "verify")) {
        for (struct service *s = o->services; s < o->services + o->n_services; s++) {
            s->failed_check[i] = s->failed_check[i] == check_number(task) ? 0 : s->failed_check[i];
        }
        o->seen->passed_rechecks += is_recheck(task);
    }
    if (is_recheck(task)) {
        return;
    }
    take_over(o, r, p, i);
    if (completed || !p->rules.shares_hooks || (r->replaced >> i & 1) != 0 ||
        is_contested(o, r, p->service, 1u << i)) {
        return;
    }
    if (has_role(task, "verify")) {
        own->failed_check[i] = check_number(task);
        own->check_root[i] = r->root;
    } else if (task->result != NULL && task->result->exit_code != 0 &&
               !another_may_have_broken(o, p, 1u << i)) {
        own->half_updated |= 1u << i;
    }
}

void service_will_return(struct observer *o, struct watched_run *r, unsigned hosts) {
    struct part *p = &r->parts[r->current];
    p->named_in_after |= hosts;
    for (size_t i = 0; i < HOSTS; i++) {
        if ((hosts >> i & 1) == 0) {
            continue;
        }
        take_over(o, r, p, i);
        for (size_t n = 0; p->rules.shares_hooks && n < o->n_services; n++) {
            const struct service *s = &o->services[n];
            bool is_broken =
                s->failed_check[i] != 0 || ((s->half_updated >> i & 1) != 0 && !p->rules.verify);
            require(o, !is_broken, "a host returned to service that is not known to be good",
                    r->id);
            service_forget(o, (unsigned)n, 1u << i);
        }
    }
}

static bool later_step_may_repair(const struct observer *o, const struct watched_run *r,
                                  size_t step, unsigned host) {
    for (size_t i = step + 1; i < r->n_parts; i++) {
        const struct part *p = &r->parts[i];
        if (p->rules.after && ((o->services[p->service].suspect & host) != 0 ||
                               is_contested(o, r, p->service, host))) {
            return true;
        }
    }
    return false;
}

void service_check_results(struct observer *o, struct watched_run *r, const struct nl_run *run) {
    for (uint32_t i = 0; run != NULL && i < run->begun; i++) {
        uint32_t step = nl_run_part_at(run->plan, i).plan->step, at = step > 0 ? step - 1 : 0;
        struct part *p = &r->parts[at];
        unsigned host = bit_of(run->plan->agents[i]);
        if (nl_run_host_is_kept_out(run->hosts[i]) && (p->kept_out & host) == 0) {
            require(o, p->service == SHARED_SERVICE || another_may_have_broken(o, p, host),
                    "a host was kept out of service although no other run had broken it", r->id);
            p->kept_out |= host;
            take_over(o, r, p, index_of(run->plan->agents[i]));
            o->seen->kept_out++;
        }
        if (run->hosts[i].phase == NL_PHASE_DONE && p->rules.after &&
            ((p->named_in_after | p->returned) & host) == 0) {
            require(o, later_step_may_repair(o, r, at, host),
                    "a host succeeded although nothing puts it back into service", r->id);
            p->returned |= host;
            o->services[p->service].awaits &= ~host;  // the later step is in charge now
            take_over(o, r, p, index_of(run->plan->agents[i]));
            o->seen->deferred_returns++;
        }
    }
}

// ---- versions ----------------------------------------------------------------

static unsigned release_of(const struct watched_run *r, const struct part *p,
                           const struct nl_task *command) {
    const Nodelink__V1__TaskSpec *spec = command->spec;
    if (r->job < 0) {
        return p->rules.version;
    }
    return spec->n_job_parameters > 0 ? (unsigned)strtoul(spec->job_parameters[0]->value, NULL, 10)
                                      : 0;
}

// Whether a run that began after the retried one had ended has put another release on the host.
static bool has_newer_release(const struct observer *o, const struct watched_run *r,
                              unsigned host) {
    const struct part *own = &r->parts[r->current];
    const struct watched_run *retried = &o->runs[r->retried];
    unsigned old_release = retried->parts[r->current].release;
    bool found = false;
    for (const struct watched_run *later = &o->runs[r->root + 1]; later < r; later++) {
        for (size_t i = 0; later->root > r->root && i < later->n_parts; i++) {
            const struct part *p = &later->parts[i];
            if (p->service != own->service) {
                continue;
            }
            if (p->release == 0 || p->release == own->release || p->release == old_release) {
                return false;  // it may have brought the retry's release back
            }
            found |= later->ended && later->ended_at <= (size_t)(r - o->runs) && later->succeeded &&
                     later->root >= retried->ended_at && (p->completed & p->commanded & host) != 0;
        }
    }
    return found && old_release != 0;
}

void service_will_deploy(struct observer *o, struct watched_run *r, const struct nl_task *command) {
    struct part *p = &r->parts[r->current];
    p->release = release_of(r, p, command);
    take_over(o, r, p, index_of(command->spec->agent_id));
    if (&o->runs[r->root] != r && !r->overwrites && p->release != 0) {
        require(o, !has_newer_release(o, r, bit_of(command->spec->agent_id)),
                "a retry replaced the release of a later run", r->id);
    }
}
