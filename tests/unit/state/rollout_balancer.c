// One load balancer that outlives all runs of a history. `before` takes hosts out of it, and
// `after` puts them back. Without hooks, a host is out from the start of its command until it is
// verified.
#include "tests/unit/state/rollout_observer.h"

static bool has_hooks(const struct part *p) {
    return p->rules.before || p->rules.after;
}

static bool is_tracked(const struct part *p) {
    return has_hooks(p) || p->rules.verify;
}

static unsigned abandoned_by_hooks(const struct observer *o) {
    unsigned hosts = 0;
    for (size_t i = 0; i < o->n_services; i++) {
        hosts |= o->services[i].stranded;
    }
    return hosts;
}

// Returns the hosts that the cluster has any reason to treat as unfinished. The others are healthy.
static unsigned suspects(const struct observer *o) {
    unsigned hosts = 0;
    for (size_t i = 0; i < o->n_services; i++) {
        hosts |= o->services[i].suspect;
    }
    for (const struct watched_run *r = o->runs; r < o->runs + o->n_runs; r++) {
        for (size_t i = 0; !r->ended && i < r->n_parts; i++) {
            hosts |= r->parts[i].touched;
        }
    }
    return hosts;
}

void balancer_start(struct observer *o, struct watched_run *r) {
    for (struct part *p = r->parts; p < r->parts + r->n_parts; p++) {
        struct service *own = &o->services[p->service];
        p->was_suspect = suspects(o);
        p->was_out = abandoned_by_hooks(o);
        p->own_was_out = own->stranded;
        own->had_after |= p->rules.after;
        if (p->service >= o->n_services) {
            o->n_services = p->service + 1;
        }
    }
}

// The observer learns only at the end of such a retry whether it has finished these hosts.
static unsigned unseen_in_other_runs(const struct observer *o, const struct watched_run *r) {
    unsigned hosts = 0;
    for (const struct watched_run *other = o->runs; other < o->runs + o->n_runs; other++) {
        for (size_t i = 0; other != r && !other->ended && i < other->n_parts; i++) {
            hosts |= other->parts[i].unseen;
        }
    }
    return hosts;
}

// Whether the run could repair a host shows in hindsight, when it drains that host too.
void balancer_will_drain(struct observer *o, struct watched_run *r, unsigned hosts) {
    struct part *p = &r->parts[r->current];
    unsigned healthy = hosts & ~suspects(o) & ~p->was_suspect;
    if (healthy != 0) {
        p->passed_over |= p->was_out & ~unseen_in_other_runs(o, r);
    }
    service_will_drain(o, r, healthy, unseen_in_other_runs(o, NULL));
    require(o, (hosts & p->passed_over) == 0,
            "a healthy host was drained while one that the run could repair was out", r->id);
    p->touched |= hosts;
    o->seen->repairs += (hosts & p->was_out) != 0;
}

void balancer_will_ask(const struct observer *o, const struct watched_run *r, unsigned host) {
    unsigned abandoned = o->services[r->parts[r->current].service].abandoned;
    require(o, (abandoned & ~unseen_in_other_runs(o, r) & host) == 0,
            "reboot_if may skip a host that an earlier run left half done", r->id);
}

void balancer_will_change(struct watched_run *r, unsigned host) {
    struct part *p = &r->parts[r->current];
    p->touched |= is_tracked(p) ? host : 0;
}

void balancer_take_out(struct observer *o, struct part *p, unsigned hosts) {
    struct service *own = &o->services[p->service];
    if (is_tracked(p)) {
        p->took_out |= hosts;
        own->out |= hosts;
        own->drained |= has_hooks(p) ? hosts : 0;
    }
}

void balancer_will_return(const struct observer *o, const struct watched_run *r,
                          unsigned unchanged) {
    unsigned unsafe = abandoned_by_hooks(o) | r->parts[r->current].maybe_out;
    require(o, (unchanged & unsafe) == 0, "a host returned to service unverified", r->id);
}

static void return_to(struct observer *o, unsigned service, unsigned hosts) {
    struct service *s = &o->services[service];
    if ((s->out & hosts) == 0) {
        return;
    }
    s->out &= ~hosts;
    s->drained &= ~hosts;
    s->awaits &= ~hosts;
    s->abandoned &= ~hosts;
    s->stranded &= ~hosts;
    for (struct watched_run *r = o->runs; r < o->runs + o->n_runs; r++) {
        for (struct part *p = r->parts; p < r->parts + r->n_parts; p++) {
            p->was_out &= ~hosts;
            p->own_was_out &= p->service == service ? ~hosts : ALL_HOSTS;
            p->took_out &= p->service == service ? ~hosts : ALL_HOSTS;
        }
    }
}

void balancer_return(struct observer *o, unsigned hosts) {
    for (unsigned i = 0; i < o->n_services; i++) {
        return_to(o, i, hosts & o->services[i].drained);
    }
}

void balancer_finish(struct observer *o, const struct part *p, unsigned hosts) {
    struct service *own = &o->services[p->service];
    return_to(o, p->service, hosts & ~own->awaits);
    if (!p->rules.after && own->had_after) {
        return;
    }
    own->suspect &= ~hosts;
    for (struct watched_run *r = o->runs; r < o->runs + o->n_runs; r++) {
        for (struct part *other = r->parts; other < r->parts + r->n_parts; other++) {
            other->maybe_out &= other->service == p->service ? ~hosts : ALL_HOSTS;
        }
    }
}

// Returns the hosts of the retried run that other runs of the chain have left out of service.
static unsigned left_out_by_chain(const struct observer *o, const struct watched_run *r, size_t i) {
    unsigned hosts = 0;
    for (const struct watched_run *other = &o->runs[r->root]; other < r; other++) {
        hosts |= other->root == r->root ? other->parts[i].took_out : 0;
    }
    // With `pick`, a success on any hosts finishes the step.
    hosts &= o->runs[r->root].parts[i].has_picked ? 0 : o->runs[r->retried].parts[i].listed;
    return hosts & ~o->runs[r->root].parts[i].excused & ~chain_successes(o, r, i);
}

void balancer_end(struct observer *o, struct watched_run *r, const unsigned planned[PARTS_MAX],
                  const unsigned succeeded[PARTS_MAX]) {
    for (size_t i = 0; i < r->n_parts; i++) {
        struct part *p = &r->parts[i];
        struct service *own = &o->services[p->service];
        unsigned hosts = planned[i] | (left_out_by_chain(o, r, i) & ~o->ephemeral);
        hosts &= ~p->paused;  // the verdict is then "partial", and the exit code is not 0
        require(o, !r->succeeded || p->rules.pick != 0 || (hosts & p->own_was_out) == 0,
                "a run succeeded while one of its hosts was out of service", r->id);
        balancer_take_out(o, p, p->maybe_out & planned[i] & ~succeeded[i]);
        own->abandoned |= p->took_out;
        own->awaits |= p->rules.after ? p->took_out : 0;
        own->stranded |= has_hooks(p) ? p->took_out : 0;
        own->suspect |= p->touched & ~succeeded[i];
        service_forget(o, p->service, p->rules.shares_hooks ? 0 : p->touched | p->unseen);
    }
}

void balancer_forget(struct observer *o, unsigned hosts) {
    for (unsigned i = 0; i < o->n_services; i++) {
        return_to(o, i, hosts);
        o->services[i].suspect &= ~hosts;
        service_forget(o, i, hosts);
    }
    for (struct watched_run *r = o->runs; r < o->runs + o->n_runs; r++) {
        for (struct part *p = r->parts; p < r->parts + r->n_parts; p++) {
            p->maybe_out &= ~hosts;
            p->passed_over &= ~hosts;
        }
    }
}

// The restored cluster cannot know of runs that started after the backup. It does know the runs
// that were open, and has to assume that they continued.
void balancer_restore(struct observer *o, const struct observer *lost) {
    for (size_t n = 0; n < o->n_runs; n++) {
        struct watched_run *r = &o->runs[n];
        for (size_t i = r->current; !r->ended && i < r->n_parts; i++) {
            struct part *p = &r->parts[i];
            p->touched = is_tracked(p) ? ALL_HOSTS : 0;
            // An agent would answer reboot_if as it did the first time, which the model does not.
            if (!p->rules.reboot_if && p->rules.pick == 0) {
                p->maybe_out |=
                    lost->runs[n].parts[i].took_out & ~p->commanded & ~p->returned & ~r->replaced;
            }
        }
    }
}
