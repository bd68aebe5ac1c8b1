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

unsigned bit_of(const char *agent) {
    return 1u << (agent[1] - '1');
}

unsigned hosts_in_range(const struct rules *rules) {
    return (1u << rules->last_host) - (1u << (rules->first_host - 1));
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
    unsigned finished = p->rules.after ? healthy_hosts(p) & p->returned : healthy_hosts(p);
    return (p->needs_none | finished) & ~p->refused;
}

// What the runs of a retry chain have done in one step.
struct chain {
    unsigned started, succeeded, late;
    unsigned completed;  // their command has succeeded, in time or late
};

static struct chain other_runs(const struct observer *o, const struct watched_run *r, size_t i) {
    struct chain chain = {0};
    for (const struct watched_run *other = &o->runs[r->root]; other < o->runs + o->n_runs;
         other++) {
        if (other != r && other->root == r->root) {
            const struct part *p = &other->parts[i];
            chain.started |= p->started;
            chain.succeeded |= successes(p);
            chain.late |= p->late;
            chain.completed |= p->completed | p->late | p->rebooted;
        }
    }
    return chain;
}

unsigned chain_successes(const struct observer *o, const struct watched_run *r, size_t i) {
    return successes(&r->parts[i]) | other_runs(o, r, i).succeeded;
}

unsigned settled_hosts(const struct observer *o, const struct watched_run *r, size_t i) {
    const struct part *p = &r->parts[i];
    return (p->late | other_runs(o, r, i).late) & ~o->services[p->service].abandoned;
}

static bool is_retry(const struct observer *o, const struct watched_run *r) {
    return &o->runs[r->root] != r;
}

// Without `verify`, no task shows that a retry has continued these hosts after their command.
static unsigned may_resume_unseen(const struct observer *o, const struct watched_run *r, size_t i) {
    const struct part *p = &r->parts[i];
    unsigned hosts = p->rules.verify ? 0 : other_runs(o, r, i).completed & ~p->commanded;
    return p->rules.after ? hosts & p->returned : hosts;
}

// ---- tasks -------------------------------------------------------------------

bool has_role(const struct nl_task *task, const char *role) {
    return strncmp(task->spec->cmd, role, strlen(role)) == 0;
}

bool is_recheck(const struct nl_task *task) {
    return strcmp(strrchr(task->id, '-'), "-recheck") == 0;
}

static bool is_probe(const struct nl_task *task) {
    return task->spec->after_boot_id[0] != '\0';
}

static size_t find_part(const struct observer *o, const struct watched_run *r,
                        const struct nl_task *task) {
    if (is_probe(task) || is_recheck(task)) {
        return r->current;
    }
    unsigned long version = strtoul(strchr(task->spec->cmd, ' '), NULL, 10);
    if (version == 0) {
        version = strtoul(strchr(task->spec->env[0], '=') + 1, NULL, 10);
    }
    size_t i = 0;
    while (i < r->n_parts && r->parts[i].rules.version != version) {
        i++;
    }
    require(o, i < r->n_parts, "a run used another definition than it started with", task->id);
    return i;
}

static unsigned release_of(const struct nl_task *task) {
    const Nodelink__V1__TaskSpec *spec = task->spec;
    return spec->n_job_parameters > 0 ? (unsigned)strtoul(spec->job_parameters[0]->value, NULL, 10)
                                      : 0;
}

static void leave_part(struct observer *o, const struct watched_run *r, size_t i) {
    const struct part *p = &r->parts[i], *first = &o->runs[r->root].parts[i];
    const struct chain others = other_runs(o, r, i);
    unsigned done =
        chain_successes(o, r, i) | may_resume_unseen(o, r, i) | (others.late & first->excused);
    bool enough = is_retry(o, r) || count(done) >= p->rules.pick;
    require(o, p->active == 0 && done != 0 && enough && (p->started & ~done) == 0,
            "a step started although the one before did not succeed", r->id);
    unsigned unfinished = others.started & ~done & ~first->excused & ~o->ephemeral;
    require(o, first->has_picked || unfinished == 0,
            "a retry passed a step that has an unfinished host", r->id);
    require(o, !p->rules.check || p->commanded == 0 || p->checked,
            "a step started without the check of the one before", r->id);
    require(o, !p->rules.ask || p->commanded == 0 || r->approvals > p->approvals_before,
            "a step started without the approval of the one before", r->id);
    require(o, !p->rules.ask || !first->unapproved, "a retry skipped the approval of a step",
            r->id);
    o->seen->next_steps += successes(p) != 0;
    o->seen->continued_steps += successes(p) == 0;
    o->seen->checked_steps += p->rules.check && p->commanded != 0;
    o->seen->approved_steps += p->rules.ask && p->commanded != 0;
}

static void enter_part(struct observer *o, struct watched_run *r, size_t next) {
    require(o, next >= r->current, "a run went back to an earlier step", r->id);
    for (size_t i = r->current; i < next; i++) {
        leave_part(o, r, i);
    }
    r->current = next;
}

static void check_earlier_steps(const struct observer *o, const struct watched_run *r,
                                const struct nl_task *task) {
    for (size_t i = 0; i < r->current; i++) {
        const struct part *first = &o->runs[r->root].parts[i];
        unsigned done = chain_successes(o, r, i) & ~r->parts[i].needs_none;
        for (size_t host = 0; host < HOSTS; host++) {
            bool known = (done >> host & 1) != 0 && !first->rules.reboot_if;
            require(
                o,
                !known || first->releases[host] == 0 || first->releases[host] == release_of(task),
                "a version was deployed without its earlier steps", task->id);
        }
        bool needed = !is_retry(o, r) && first->rules.pick == 0 &&
                      (first->selected & bit_of(task->spec->agent_id)) != 0;
        require(o, !needed || (successes(first) & bit_of(task->spec->agent_id)) != 0,
                "a host got a step without its earlier steps", task->id);
    }
}

static void check_command(struct observer *o, struct watched_run *r, const struct nl_task *task) {
    struct part *p = &r->parts[r->current];
    unsigned host = bit_of(task->spec->agent_id);
    require(o, !p->rules.before || (p->drained & host) != 0,
            "a command started before its host was taken out of service", r->id);
    // All phases are repeated on a host that an earlier run may have left half done.
    unsigned suspect = p->was_suspect | o->services[p->service].suspect;
    for (const struct watched_run *other = o->runs; other < o->runs + o->n_runs; other++) {
        for (size_t i = 0; other != r && !other->ended && i < other->n_parts; i++) {
            suspect |= other->parts[i].touched;
        }
    }
    require(o, !p->rules.reboot_if || ((p->needs_reboot | suspect | p->overlapped) & host) != 0,
            "a command started on a host that needs no reboot", r->id);
    require(o, (other_runs(o, r, r->current).succeeded & host) == 0,
            "a retry repeated a host that was fixed", r->id);
    check_earlier_steps(o, r, task);
    service_will_deploy(o, r, task);
    p->commanded |= host;
    p->checked = false;
    p->approvals_before = r->approvals;
    o->runs[r->root].parts[r->current].unapproved = p->rules.ask;
    balancer_will_change(r, host);
}

static void check_verify(struct observer *o, struct watched_run *r, unsigned host) {
    struct part *p = &r->parts[r->current];
    if ((p->commanded & host) != 0) {
        return;
    }
    require(o, (other_runs(o, r, r->current).completed & host) != 0,
            "a host was verified without its command", r->id);
    p->completed |= host;
    p->rebooted |= host;
    o->seen->resumed_hosts++;
    balancer_will_change(r, host);
}

static void check_after(struct observer *o, struct watched_run *r, unsigned hosts) {
    const struct part *p = &r->parts[r->current];
    unsigned resumed = p->rules.verify ? 0 : other_runs(o, r, r->current).completed;
    require(o, (hosts & (p->started | p->completed) & ~healthy_hosts(p)) == 0,
            "after names a failed host", r->id);
    balancer_will_return(o, r, hosts & ~healthy_hosts(p) & ~resumed);
    require(o, hosts != 0 && (hosts & p->returned) == 0, "after names no host, or one twice",
            r->id);
    balancer_will_change(r, hosts);
    service_will_return(o, r, hosts);
    o->seen->returns++;
    o->seen->unchanged_returns += (hosts & ~p->started) != 0;
}

// A retry may start with the check of a step that has no hosts left.
static size_t part_of_task(const struct observer *o, const struct watched_run *r,
                           const struct nl_task *task) {
    return has_role(task, "check") ? find_part(o, r, task) : r->current;
}

static bool is_first_check(const struct nl_task *task) {
    return strcmp(strrchr(task->id, '-'), "-0") == 0;
}

static void task_created(struct observer *o, struct watched_run *r, const struct nl_task *task) {
    if (!is_first_check(task)) {
        enter_part(o, r, find_part(o, r, task));
    } else {
        r->first_check = 1 + find_part(o, r, task);
    }
    struct part *p = &r->parts[part_of_task(o, r, task)];
    bool check_failed = false;
    for (size_t i = 0; i < r->n_parts; i++) {
        check_failed |= o->runs[r->root].parts[i].check_failed;
    }
    p->active++;
    require(o, !r->cancelled, "a task started after the cancel", task->id);
    require(o, !r->owner_removed, "a task started after its owner was removed", task->id);
    require(o, !r->held || is_probe(task), "a task started while the run was on hold", task->id);
    require(o, !check_failed || has_role(task, "check"),
            "a host was changed before the failed check had passed", task->id);
    o->seen->rechecks += check_failed;
    if (has_role(task, "command")) {
        check_command(o, r, task);
    } else if (has_role(task, "reboot_if")) {
        balancer_will_ask(o, r, bit_of(task->spec->agent_id));
    } else if (is_recheck(task)) {
        balancer_will_change(r, bit_of(task->spec->agent_id));
    } else if (has_role(task, "verify")) {
        check_verify(o, r, bit_of(task->spec->agent_id));
    } else if (has_role(task, "after")) {
        check_after(o, r, hosts_of_hook(task));
    } else if (has_role(task, "before")) {
        require(o, count(hosts_of_hook(task)) <= p->rules.batch,
                "before names more hosts than a batch has", task->id);
        balancer_will_drain(o, r, hosts_of_hook(task));
    }
}

static void command_started(struct observer *o, struct watched_run *r, unsigned host) {
    struct part *p = &r->parts[r->current];
    uint32_t pick = o->runs[r->root].parts[r->current].rules.pick;
    if ((p->started & host) == 0) {
        balancer_take_out(o, p, host);
    }
    p->started |= host;
    require(o, pick == 0 || count(p->started | other_runs(o, r, r->current).succeeded) <= pick,
            "more hosts started than were picked", r->id);
    require(o, !p->rules.ask || count(p->started) <= p->rules.batch * (1 + r->approvals),
            "a batch started without its own approval", r->id);
    o->seen->picks += pick != 0;
    o->seen->pick_retries += pick != 0 && is_retry(o, r);
    for (size_t i = r->root + 1; pick != 0 && &o->runs[i] < r; i++) {
        unsigned others = o->runs[i].parts[r->current].started & ~host;
        o->rare[RETRIES_PICK_DIFFERENT_HOSTS] |= o->runs[i].root == r->root && others != 0;
    }
}

static void note_release(struct observer *o, const struct watched_run *r,
                         const struct nl_task *task) {
    if (task->dispatched_ms == 0 ||
        (task->result != NULL && task->result->kind == KIND(NOT_STARTED))) {
        return;
    }
    o->runs[r->root].parts[r->current].releases[task->spec->agent_id[1] - '1'] = release_of(task);
}

static void task_ended(struct observer *o, struct watched_run *r, const struct nl_task *task) {
    size_t i = part_of_task(o, r, task);
    struct part *p = &r->parts[i];
    bool completed = task->state == NL_TASK_COMPLETED;
    unsigned finished = successes(p) & ~p->needs_none;
    unsigned host = completed ? bit_of(task->spec->agent_id) : 0;
    p->active--;
    if (has_role(task, "command") || has_role(task, "verify")) {
        service_task_ended(o, r, p, task);
    }
    if (is_probe(task)) {
        // These hosts never report a shutdown, so a boot after a lost command may be a crash.
        unsigned unconfirmed = p->commanded & ~p->completed & ~p->late;
        p->rebooted |= host & ~unconfirmed;
        o->seen->reboots += completed;
        o->rare[BOOT_AFTER_LOST_COMMAND] |= (host & unconfirmed) != 0;
    } else if (has_role(task, "command")) {
        p->completed |= host;
        note_release(o, r, task);
        p->rebooted |= p->booted & host;
    } else if (has_role(task, "verify")) {
        p->verified |= is_recheck(task) ? 0 : host;
    } else if (has_role(task, "check")) {
        o->runs[r->root].parts[i].check_failed = !completed;
        p->checked = completed;
        o->rare[NEXT_CHECK_FAILS_IN_RETRY] |= !completed && i > 0 && r->first_check == i;
    } else if (has_role(task, "before") && completed) {
        p->drained |= hosts_of_hook(task);
        o->seen->drains++;
    } else if (has_role(task, "after") && completed) {
        p->returned |= hosts_of_hook(task);
        balancer_return(o, hosts_of_hook(task));
    } else if (has_role(task, "reboot_if")) {
        bool no = task->result != NULL && task->result->kind == KIND(EXITED) &&
                  task->result->exit_code == 1;
        p->needs_reboot |= host;
        p->needs_none |= no ? bit_of(task->spec->agent_id) : 0;
        o->seen->needless_reboots += no;
        if (no) {
            o->runs[r->root].parts[i].releases[task->spec->agent_id[1] - '1'] = 0;
        }
    }
    balancer_finish(o, p, successes(p) & ~p->needs_none & ~finished);
}

static void observe_task(struct observer *o, const struct fx *fx, const struct fx_effect *effect) {
    const struct nl_task *task = nl_state_task(fx->state, effect->id);
    struct watched_run *r = &o->runs[strtoul(task->spec->run + 1, NULL, 10)];
    bool ends = nl_task_is_terminal(effect->state) && !nl_task_is_terminal(effect->old_state);
    bool exits = ends && task->result != NULL && task->result->kind == KIND(EXITED);
    if (o->traces) {
        fprintf(stderr, "%s (first run %s): '%s' on %s, state %d to %d, hosts %#x\n", task->id,
                o->runs[r->root].id, task->spec->cmd, task->spec->agent_id, (int)effect->old_state,
                (int)effect->state, hosts_of_hook(task));
    }
    if (!r->ended) {
        service_check_results(o, r, nl_state_run(fx->state, r->id));
    }
    if (effect->old_state == 0) {
        task_created(o, r, task);
    }
    if (has_role(task, "command") && (effect->state == NL_TASK_RUNNING || exits)) {
        command_started(o, r, bit_of(task->spec->agent_id));
    }
    if (has_role(task, "before") && effect->state == NL_TASK_RUNNING &&
        effect->old_state != NL_TASK_RUNNING) {
        balancer_take_out(o, &r->parts[r->current], hosts_of_hook(task) & ~r->replaced);
    }
    if (ends) {
        task_ended(o, r, task);
    }
    const Nodelink__V1__TaskResult *late = task->late_result;
    if (has_role(task, "command") && late != NULL && late->exit_code == 0) {
        struct part *p = &r->parts[find_part(o, r, task)];
        p->late |= bit_of(task->spec->agent_id);
        service_forget(o, p->service, bit_of(task->spec->agent_id));
        o->seen->late_results++;
        o->rare[LATE_SUCCESS_BEFORE_VERIFY] |= r->n_parts > 1 && p->rules.verify;
        o->rare[LATE_SUCCESS_OF_REBOOT] |= r->ended && p->rules.reboot_if;
    }
}

// ---- runs --------------------------------------------------------------------

static void check_results(struct observer *o, struct watched_run *r, size_t i, unsigned reported) {
    struct part *p = &r->parts[i];
    unsigned resumed = reported & may_resume_unseen(o, r, i);
    p->completed |= resumed;
    p->rebooted |= resumed;
    // The time of their success is not known, so they stay suspect.
    unsigned suspect = o->services[p->service].suspect;
    balancer_finish(o, p, resumed);
    o->services[p->service].suspect = suspect;
    if (!p->rules.after && o->services[p->service].had_after) {
        p->refused = successes(p) & ~reported;
    }
    require(o, p->active == 0, "a run ended before its tasks", r->id);
    require(o, reported == successes(p), "a host has the wrong result", r->id);
}

static void run_ended(struct observer *o, struct watched_run *r, const struct nl_run *run) {
    unsigned reported[PARTS_MAX] = {0}, planned[PARTS_MAX] = {0};
    service_check_results(o, r, run);
    for (uint32_t i = 0; i < run->plan->n_agents; i++) {
        uint32_t step = nl_run_part_at(run->plan, i).plan->step, at = step > 0 ? step - 1 : 0;
        unsigned host = bit_of(run->plan->agents[i]);
        if (o->traces) {
            fprintf(stderr, "%s ended (retry of '%s'): step %u on %s, mark %d, detail %d\n", r->id,
                    run->plan->retry_of, step, run->plan->agents[i], run->marks[i],
                    run->details[i]);
        }
        r->parts[at].listed |= host;
        reported[at] |= run->marks[i] == NL_RUN_SUCCEEDED ? host : 0;
        bool gone = run->details[i] == NODELINK__V1__RUN_DETAIL__RUN_DETAIL_GONE;
        if (run->hosts[i].outcome == NL_HOST_SKIPPED && run->hosts[i].cause == NL_CAUSE_PAUSED) {
            r->parts[at].paused |= host;
        }
        planned[at] |= gone ? 0 : host & ~r->replaced;
    }
    for (size_t i = 0; i < r->n_parts; i++) {
        check_results(o, r, i, reported[i]);
    }
    r->succeeded = run->state == NL_RUN_ENDED && nl_run_failures(run) == 0 &&
                   run->n[NL_RUN_TAKEN_BACK] == 0 && run->busy == 0;
    balancer_end(o, r, planned, reported);
    r->ended = true;
    r->ended_at = o->n_runs;
    for (struct watched_run *open = o->runs; open < o->runs + o->n_runs; open++) {
        for (size_t i = 0; !open->ended && i < open->n_parts * r->n_parts; i++) {
            open->parts[i / r->n_parts].overlapped |= r->parts[i % r->n_parts].touched;
        }
    }
}

void observe_start(struct observer *o, struct watched_run *r, unsigned left) {
    for (size_t i = 0; i < r->n_parts; i++) {
        o->runs[r->root].parts[i].has_picked |= r->parts[i].rules.pick != 0;
    }
    for (size_t i = 0; is_retry(o, r) && i < r->n_parts; i++) {
        struct part *p = &r->parts[i], *first = &o->runs[r->root].parts[i];
        p->unseen = may_resume_unseen(o, r, i);
        first->excused |= left | settled_hosts(o, r, i) | ~hosts_in_range(&p->rules);
        first->check_failed &= p->rules.check;  // an edit may have removed the check
        first->unapproved &= p->rules.ask;
        o->seen->departures += (left & first->selected & ~chain_successes(o, r, i)) != 0;
    }
    balancer_start(o, r);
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
