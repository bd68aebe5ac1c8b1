#include "tests/unit/state/rollout_observer.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/proto/runs.h"

#define KIND(name) NODELINK__V1__TASK_RESULT__KIND__##name

void require(const struct observer *o, bool holds, const char *rule, const char *id) {
    if (!holds) {
        fprintf(stderr, "seed %llu, %s: %s\n", (unsigned long long)o->seed, id, rule);
        fail();
    }
}

// ---- sets of hosts -----------------------------------------------------------

static unsigned bit_of(const char *agent) {
    return 1u << (agent[1] - '1');
}

static uint32_t count(unsigned hosts) {
    return (uint32_t)__builtin_popcount(hosts);
}

static unsigned hosts_of_hook(const struct nl_task *task) {
    static const char VARIABLE[] = "NODELINK_BATCH_HOSTS=";
    unsigned hosts = 0;
    for (size_t i = 0; i < task->spec->n_env; i++) {
        const char *at = task->spec->env[i];
        if (strncmp(at, VARIABLE, strlen(VARIABLE)) != 0) {
            continue;
        }
        for (at = strchr(at, 'a'); at != NULL; at = strchr(at + 1, 'a')) {
            hosts |= bit_of(at);
        }
    }
    return hosts;
}

static unsigned healthy_hosts(const struct part *p) {
    unsigned hosts = p->rules.reboot_if ? p->rebooted : p->completed;
    return p->rules.verify ? hosts & p->verified : hosts;
}

static unsigned successes(const struct part *p) {
    return p->needs_none | (p->rules.after ? healthy_hosts(p) & p->returned : healthy_hosts(p));
}

// Returns the hosts on which part `i` has succeeded in the other runs of the retry chain.
static unsigned earlier_successes(const struct observer *o, const struct watched_run *r, size_t i) {
    unsigned hosts = 0;
    for (const struct watched_run *other = o->runs; other < o->runs + o->n_runs; other++) {
        hosts |= other != r && other->root == r->root ? successes(&other->parts[i]) : 0;
    }
    return hosts;
}

// ---- tasks -------------------------------------------------------------------

static bool has_role(const struct nl_task *task, const char *role) {
    return strncmp(task->spec->cmd, role, strlen(role)) == 0;
}

static bool is_probe(const struct nl_task *task) {
    return task->spec->after_boot_id[0] != '\0';
}

static size_t find_part(const struct observer *o, const struct watched_run *r,
                        const struct nl_task *task) {
    if (is_probe(task)) {
        return r->current;
    }
    unsigned long version = strtoul(strchr(task->spec->cmd, ' '), NULL, 10);
    size_t i = 0;
    while (i < r->n_parts && r->parts[i].rules.version != version) {
        i++;
    }
    require(o, i < r->n_parts, "a run used another definition than it started with", task->id);
    return i;
}

static void enter_part(struct observer *o, struct watched_run *r, size_t next) {
    require(o, next >= r->current, "a run went back to an earlier step", r->id);
    for (size_t i = r->current; i < next; i++) {
        const struct part *p = &r->parts[i];
        unsigned done = successes(p) | earlier_successes(o, r, i);
        bool enough = r->root != r || count(done) >= p->rules.pick;
        require(o, p->active == 0 && done != 0 && enough && (p->started & ~done) == 0,
                "a step started although the one before did not succeed", r->id);
        o->seen->next_steps += successes(p) != 0;
        o->seen->continued_steps += successes(p) == 0;
    }
    r->current = next;
}

static void check_command(struct observer *o, const struct watched_run *r, unsigned host) {
    const struct part *p = &r->parts[r->current];
    require(o, !p->rules.before || (p->drained & host) != 0,
            "a command started before its host was taken out of service", r->id);
    // A retry repeats all phases on a host that an earlier run may have left half done.
    require(o, !p->rules.reboot_if || (p->needs_reboot & host) != 0 || r->root != r,
            "a command started on a host that needs no reboot", r->id);
    require(o, (earlier_successes(o, r, r->current) & host) == 0,
            "a retry repeated a host that was fixed", r->id);
}

static void check_condition(const struct observer *o, const struct watched_run *r, unsigned host) {
    const struct rules *rules = &r->parts[r->current].rules;
    for (const struct watched_run *other = o->runs; other < r; other++) {
        bool failed = other->root == r->root && (other->parts[r->current].started & host) != 0;
        require(o, !failed || !(rules->verify || rules->after),
                "reboot_if may skip a host that an earlier run left half done", r->id);
    }
}

static void check_after(struct observer *o, const struct watched_run *r, unsigned hosts) {
    const struct part *p = &r->parts[r->current];
    require(o, (hosts & p->started & ~healthy_hosts(p)) == 0, "after names a failed host", r->id);
    require(o, r->root == r || (hosts & ~p->started) == 0,
            "a retry put back a host that it has not repaired", r->id);
    require(o, hosts != 0 && (hosts & p->returned) == 0, "after names no host, or one twice",
            r->id);
    o->seen->returns++;
    o->seen->unchanged_returns += (hosts & ~p->started) != 0;
}

static void task_created(struct observer *o, struct watched_run *r, const struct nl_task *task) {
    enter_part(o, r, find_part(o, r, task));
    struct part *p = &r->parts[r->current];
    bool check_failed = r->root->parts[r->current].check_failed;
    p->active++;
    require(o, !r->cancelled, "a task started after the cancel", task->id);
    require(o, !r->owner_removed, "a task started after its owner was removed", task->id);
    require(o, !r->held || is_probe(task), "a task started while the run was on hold", task->id);
    require(o, !check_failed || has_role(task, "check"),
            "a host was changed before the failed check had passed", task->id);
    o->seen->rechecks += check_failed;
    if (has_role(task, "command")) {
        check_command(o, r, bit_of(task->spec->agent_id));
    } else if (has_role(task, "reboot_if")) {
        check_condition(o, r, bit_of(task->spec->agent_id));
    } else if (has_role(task, "after")) {
        check_after(o, r, hosts_of_hook(task));
    } else if (has_role(task, "before")) {
        require(o, count(hosts_of_hook(task)) <= p->rules.batch,
                "before names more hosts than a batch has", task->id);
    }
}

static void command_started(struct observer *o, struct watched_run *r, unsigned host) {
    struct part *p = &r->parts[r->current];
    uint32_t pick = r->root->parts[r->current].rules.pick;
    p->started |= host;
    require(o, pick == 0 || count(p->started | earlier_successes(o, r, r->current)) <= pick,
            "more hosts started than were picked", r->id);
    require(o, !p->rules.ask || count(p->started) <= p->rules.batch * (1 + r->approvals),
            "a batch started without its own approval", r->id);
    o->seen->picks += pick != 0;
    o->seen->pick_retries += pick != 0 && r->root != r;
}

static bool may_end_by_reboot(const struct nl_task *task) {
    bool lost = task->result == NULL || task->result->kind == KIND(LOST);
    return task->state == NL_TASK_COMPLETED || (lost && !task->cancel_requested);
}

static void task_ended(struct observer *o, struct watched_run *r, const struct nl_task *task) {
    struct part *p = &r->parts[r->current];
    bool completed = task->state == NL_TASK_COMPLETED;
    unsigned host = completed ? bit_of(task->spec->agent_id) : 0;
    p->active--;
    if (is_probe(task)) {
        p->rebooted |= host;
        o->seen->reboots += completed;
    } else if (has_role(task, "command")) {
        p->completed |= host;
        p->rebooted |= may_end_by_reboot(task) ? p->booted & bit_of(task->spec->agent_id) : 0;
    } else if (has_role(task, "verify")) {
        p->verified |= host;
    } else if (has_role(task, "check")) {
        r->root->parts[r->current].check_failed = !completed;
    } else if (has_role(task, "before") && completed) {
        p->drained |= hosts_of_hook(task);
        o->seen->drains++;
    } else if (has_role(task, "after") && completed) {
        p->returned |= hosts_of_hook(task);
    } else if (has_role(task, "reboot_if")) {
        bool no = task->result != NULL && task->result->kind == KIND(EXITED) &&
                  task->result->exit_code == 1;
        p->needs_reboot |= host;
        p->needs_none |= no ? bit_of(task->spec->agent_id) : 0;
        o->seen->needless_reboots += no;
    }
}

static void observe_task(struct observer *o, const struct fx *fx, const struct fx_effect *effect) {
    const struct nl_task *task = nl_state_task(fx->state, effect->id);
    struct watched_run *r = &o->runs[strtoul(task->spec->run + 1, NULL, 10)];
    bool ends = nl_task_is_terminal(effect->state) && !nl_task_is_terminal(effect->old_state);
    bool exits = ends && task->result != NULL && task->result->kind == KIND(EXITED);
    if (o->traces) {
        fprintf(stderr, "%s (first run %s): '%s' on %s, state %d to %d, hosts %#x\n", task->id,
                r->root->id, task->spec->cmd, task->spec->agent_id, (int)effect->old_state,
                (int)effect->state, hosts_of_hook(task));
    }
    if (effect->old_state == 0) {
        task_created(o, r, task);
    }
    if (has_role(task, "command") && (effect->state == NL_TASK_RUNNING || exits)) {
        command_started(o, r, bit_of(task->spec->agent_id));
    }
    if (ends) {
        task_ended(o, r, task);
    }
}

// ---- runs --------------------------------------------------------------------

static void run_ended(const struct observer *o, struct watched_run *r, const struct nl_run *run) {
    unsigned reported[PARTS_MAX] = {0};
    for (uint32_t i = 0; i < run->plan->n_agents; i++) {
        uint32_t step = nl_run_part_at(run->plan, i).plan->step;
        if (o->traces) {
            fprintf(stderr, "%s ended (retry of '%s'): step %u on %s, mark %d, detail %d\n", r->id,
                    run->plan->retry_of, step, run->plan->agents[i], run->marks[i],
                    run->details[i]);
        }
        if (run->marks[i] == NL_RUN_SUCCEEDED) {
            reported[step > 0 ? step - 1 : 0] |= bit_of(run->plan->agents[i]);
        }
    }
    for (size_t i = 0; i < r->n_parts; i++) {
        require(o, r->parts[i].active == 0, "a run ended before its tasks", r->id);
        require(o, reported[i] == successes(&r->parts[i]), "a host has the wrong result", r->id);
    }
    r->ended = true;
}

void observe_boot(struct observer *o, const char *agent) {
    for (struct watched_run *r = o->runs; r < o->runs + o->n_runs; r++) {
        r->parts[r->current].booted |= r->parts[r->current].started & bit_of(agent);
    }
}

void observe(struct observer *o, struct fx *fx) {
    for (size_t i = 0; i < fx->n_effects; i++) {
        if (fx->effects[i].kind == NL_EFFECT_TASK) {
            observe_task(o, fx, &fx->effects[i]);
        }
    }
    fx->n_effects = 0;
    for (struct watched_run *r = o->runs; r < o->runs + o->n_runs; r++) {
        const struct nl_run *run = r->ended ? NULL : nl_state_run(fx->state, r->id);
        if (run != NULL && run->finished_ms != 0) {
            run_ended(o, r, run);
        }
    }
}
