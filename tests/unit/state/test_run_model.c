// Generates random histories of runs and schedules, mixed with paused, lost and deleted agents,
// locks, chains of retries, cancellations, pruning, snapshots, holds and clock jumps. An observer
// that knows only the plans and the tasks checks the rules after every command.
//
// NL_SEED=N runs only the history with seed N.
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "cluster/state/runs/guards.h"
#include "cluster/state/runs/pacing.h"
#include "cluster/state/runs/unfinished.h"
#include "common/base/err.h"
#include "common/proto/runs.h"
#include "tests/unit/state/generate.h"
#include "tests/unit/state/run_fixture.h"

#define KIND(name) NODELINK__V1__TASK_RESULT__KIND__##name
#define VERB(name) NODELINK__V1__RUN_CHANGE__VERB__##name

enum { SEEDS = 60, STEPS = 400, HOSTS = 6, RUNS = 256, SCHEDULES = 2, TIMES = 1024 };
enum { PACED_SEEDS = 20 };  // in the histories after SEEDS, every run is paced
enum { EVERY_MS = 5000, JUMP_MS = 30000 };

enum result { NONE, ACTIVE, SUCCEEDED, FAILED, NOT_RUN };

struct watched_run {
    char id[24];
    enum result hosts[HOSTS];
    uint32_t failures;
    uint32_t stage, size, used;  // current batch; `used` counts the hosts that occupy a slot
    bool proven;                 // one host of the current batch has succeeded
    bool cancelled, held;
    const struct watched_run *root;  // the first run of its chain of retries
    unsigned fixed;                  // bit mask of the agents on which the run succeeded
    uint32_t last_host;              // that took a slot
    uint32_t group;                  // the host group of the current batch
    bool locks, may_end_early;
};

struct watched_schedule {
    const struct watched_run *last;  // the run of the last due time, or NULL if none started
    uint64_t fired[TIMES];
    size_t n_fired;
};

struct world {
    struct fx fx;
    struct generator random;
    uint64_t seed, real_ms, ahead_ms;
    struct watched_run runs[RUNS];
    size_t n_runs;
    struct watched_schedule schedules[SCHEDULES];
};

// Counts how often each situation occurred, over all seeds, to check the test's coverage.
static struct {
    unsigned batches, replaced, verified, cancelled, ok, failing, rewinds, repeats_refused;
    unsigned groups, locked, retries, retries_refused, left_out, paced;
} seen;

static bool paces;

bool __wrap_nl_run_is_paced(const struct nl_state *state, const struct nl_run *run);
bool __wrap_nl_run_is_paced(const struct nl_state *state, const struct nl_run *run) {
    (void)state;
    (void)run;
    return paces;
}

static char *const SCHEDULE_NAMES[SCHEDULES] = {"s0", "s1"};

static uint64_t pick(struct world *w, uint64_t n) {
    return generator_below(&w->random, n);
}

// Fails the test and prints `rule` unless `holds` is true. The deliberate defects in tests/planted,
// which verify that this test finds bugs, refer to these rule texts.
static void require(const struct world *w, bool holds, const char *rule, const char *id) {
    if (!holds) {
        fprintf(stderr, "seed %llu, %s: %s\n", (unsigned long long)w->seed, id, rule);
        fail();
    }
}

// ---- the observer ------------------------------------------------------------

static struct watched_run *watched(struct world *w, const char *id) {
    for (size_t i = 0; i < w->n_runs; i++) {
        if (strcmp(w->runs[i].id, id) == 0) {
            return &w->runs[i];
        }
    }
    return NULL;
}

static uint32_t size_of(const Plan *plan, uint32_t stage) {
    size_t last = plan->n_batches - 1;
    return plan->n_batches == 0 ? HOSTS : plan->batches[stage < last ? stage : last];
}

static bool any_active(const struct watched_run *r) {
    bool active = false;
    for (size_t i = 0; i < HOSTS; i++) {
        active = active || r->hosts[i] == ACTIVE;
    }
    return active;
}

static unsigned bit_of(const char *agent) {
    return 1u << (agent[1] - '1');
}

static void check_other_runs(const struct world *w, const struct watched_run *r,
                             const char *agent) {
    for (const struct watched_run *other = w->runs; other < w->runs + w->n_runs; other++) {
        const struct nl_run *run = nl_state_run(w->fx.state, other->id);
        bool active = run != NULL && run->finished_ms == 0 && any_active(other);
        if (other == r) {
            continue;
        }
        require(w, !(r->locks && other->locks && active), "two runs used one lock at once", r->id);
        require(w, other->root != r->root || !active, "two retries were active at once", r->id);
        require(w, other->root != r->root || (other->fixed & bit_of(agent)) == 0,
                "a retry repeated a host that was fixed", r->id);
    }
}

static uint32_t group_of(const Plan *plan, uint32_t host) {
    uint32_t group = 0;
    while (group < plan->n_groups && plan->groups[group]->end <= host) {
        group++;
    }
    return group;
}

static void take_slot(struct world *w, struct watched_run *r, const struct nl_run *run,
                      uint32_t host) {
    const Plan *plan = run->plan;
    // Unverified hosts can end a batch early. test_rollout_model.c checks by how much.
    bool ended_early = r->may_end_early && r->used > 0 && r->last_host < run->batch_start &&
                       host >= run->batch_start;
    r->last_host = host;
    r->may_end_early = plan->verify != NULL || run->reduced_from != 0;
    for (uint32_t i = 0; i < plan->n_agents; i++) {
        r->may_end_early |= nl_run_unfinished(w->fx.state, run, i) != NULL;
    }
    r->size = r->size != 0 ? r->size : size_of(plan, 0);
    bool next_group = group_of(plan, host) != r->group;
    require(w, !next_group || !any_active(r), "a batch opened in two groups", r->id);
    r->group = group_of(plan, host);
    seen.groups += next_group;
    if (r->used == r->size || next_group || ended_early) {
        require(w, !any_active(r),
                r->proven ? "a batch opened before the previous one had ended"
                          : "a batch opened without a success in the previous one",
                r->id);
        r->stage += r->proven;
        r->size = size_of(plan, r->stage);
        r->used = 0;
        r->proven = false;
        seen.batches++;
    }
    r->used++;
}

static void host_started(struct world *w, struct watched_run *r, const struct nl_run *run,
                         uint32_t host) {
    const Plan *plan = run->plan;
    for (uint32_t i = 0; i < host; i++) {
        if (r->hosts[i] == NONE && run->marks[i] == NL_RUN_LOST) {  // it may have run before a hold
            take_slot(w, r, run, i);
            r->hosts[i] = FAILED;
            r->failures++;
        } else if (r->hosts[i] == NONE) {  // the run skipped this host without creating a task
            r->hosts[i] = NOT_RUN;
            r->failures += run->marks[i] == NL_RUN_UNREACHED;
            seen.replaced++;
        }
    }
    require(w, r->hosts[host] == NONE, "a host started twice", r->id);
    require(w, plan->failures_max == 0 || r->failures < plan->failures_max,
            "a host started although the stop rule was reached", r->id);
    r->locks = plan->lock[0] != '\0';
    check_other_runs(w, r, plan->agents[host]);
    take_slot(w, r, run, host);
    r->hosts[host] = ACTIVE;
}

static void task_ended(struct watched_run *r, const struct nl_run *run,
                       const struct nl_task *task) {
    uint32_t host = task->spec->run_place - 1;
    bool verifies = strstr(task->id, "-verify") != NULL;
    bool never_sent = !verifies && task->dispatched_ms == 0 && task->earlier == NULL &&
                      !task->cancel_requested && run->marks[host] != NL_RUN_LOST;
    if (task->state == NL_TASK_COMPLETED && run->plan->verify != NULL && !verifies) {
        return;
    }
    r->hosts[host] = task->state == NL_TASK_COMPLETED ? SUCCEEDED : never_sent ? NOT_RUN : FAILED;
    r->proven = r->proven || r->hosts[host] == SUCCEEDED;
    r->fixed |= r->hosts[host] == SUCCEEDED ? bit_of(task->spec->agent_id) : 0;
    r->used -= never_sent;
    r->failures +=
        task->state != NL_TASK_COMPLETED && !(never_sent && task->state == NL_TASK_CANCELLED);
    seen.verified += verifies && task->state == NL_TASK_COMPLETED;
}

static void observe_task(struct world *w, const struct fx_effect *effect) {
    const struct nl_task *task = nl_state_task(w->fx.state, effect->id);
    struct watched_run *r = watched(w, task->spec->run);
    const struct nl_run *run = nl_state_run(w->fx.state, task->spec->run);
    if (r == NULL || run == NULL) {
        return;
    }
    bool starts = effect->old_state == 0 ||
                  (effect->state == NL_TASK_DISPATCHED && effect->old_state == NL_TASK_PENDING);
    require(w, !starts || !r->cancelled, "a task started after the cancel", r->id);
    require(w, !starts || !r->held, "a task started while the run was on hold", r->id);
    if (effect->old_state == 0 && strstr(task->id, "-verify") == NULL) {
        host_started(w, r, run, task->spec->run_place - 1);
    } else if (nl_task_is_terminal(effect->state) && !nl_task_is_terminal(effect->old_state)) {
        task_ended(r, run, task);
    }
}

static bool has_succeeded(const struct watched_run *r) {
    bool some = false;
    for (size_t i = 0; r != NULL && i < HOSTS; i++) {
        some = some || r->hosts[i] == SUCCEEDED;
    }
    return some && r->failures == 0 && !r->cancelled && !any_active(r);
}

static void observe(struct world *w) {
    const struct nl_state *state = w->fx.state;
    for (size_t i = 0; i < w->fx.n_effects; i++) {
        if (w->fx.effects[i].kind == NL_EFFECT_TASK) {
            observe_task(w, &w->fx.effects[i]);
        }
    }
    w->fx.n_effects = 0;
    const struct nl_run *run = NULL;
    while ((run = nl_state_run_open_next(state, run)) != NULL) {
        struct watched_run *r = watched(w, run->id);
        r->cancelled = r->cancelled || run->state == NL_RUN_CANCELLED;
        require(w, run->resume_ms <= nl_state_clock_ms(state) + run->plan->pause_ms + 1,
                "a pause lasts longer than asked", run->id);
    }
    for (size_t i = 0; i < SCHEDULES; i++) {
        const Nodelink__V1__ScheduleRecord *record = nl_state_schedule(state, SCHEDULE_NAMES[i]);
        enum nl_schedule_health health = nl_schedule_health(record, nl_state_clock_ms(state));
        require(w, health != NL_SCHEDULE_OK || has_succeeded(w->schedules[i].last),
                "ok although its last due time did not succeed", record->name);
        seen.ok += health == NL_SCHEDULE_OK;
        seen.failing += health == NL_SCHEDULE_FAILING;
    }
}

// ---- operators ---------------------------------------------------------------

struct made_plan {
    Plan plan;
    Nodelink__V1__TaskSpec spec, verify;
    uint32_t sizes[3];
    Nodelink__V1__BatchGroup groups[2], *group_list[2];
};

static void make_plan(struct world *w, struct made_plan *m) {
    *m = (struct made_plan){.plan = PLAN, .spec = SPEC, .verify = SPEC};
    m->spec.cmd = m->verify.cmd = (char *)"true";
    m->sizes[0] = 1 + (uint32_t)pick(w, 2);
    m->sizes[1] = 2 + (uint32_t)pick(w, 3);
    m->sizes[2] = HOSTS;
    m->plan.spec = &m->spec;
    m->plan.batches = m->sizes;
    m->plan.n_batches = pick(w, 4);
    m->plan.failures_max = (uint32_t)pick(w, 3);
    m->plan.pause_ms = pick(w, 3) == 0 ? 1500 : 0;
    m->plan.verify = pick(w, 4) == 0 ? &m->verify : NULL;
    m->spec.attempts = pick(w, 4) == 0 ? 2 : 0;
    m->plan.lock = (char *)(pick(w, 3) == 0 ? "deploy" : "");
    m->plan.groups = m->group_list;
    m->plan.n_groups = pick(w, 4) == 0 ? 2 : 0;
    for (size_t i = 0; i < m->plan.n_groups; i++) {
        m->group_list[i] = &m->groups[i];
        nodelink__v1__batch_group__init(&m->groups[i]);
        m->groups[i].end = i == 0 ? 1 + (uint32_t)pick(w, HOSTS - 1) : HOSTS;
    }
}

// Adds a run to the observer's list. Returns NULL if the list is full.
static struct watched_run *add_run(struct world *w) {
    struct watched_run *r = w->n_runs < RUNS ? &w->runs[w->n_runs] : NULL;
    if (r != NULL) {
        snprintf(r->id, sizeof r->id, "r%zu", w->n_runs++);
        r->root = r;
    }
    return r;
}

// Returns the name of the schedule that started `root`, the first run of a retry chain, or "".
static const char *schedule_of(const struct world *w, const struct watched_run *root) {
    const struct nl_run *run = root != NULL ? nl_state_run(w->fx.state, root->id) : NULL;
    return run != NULL ? run->plan->schedule : "";
}

// Creates a run and checks that any refusal is justified. `stale` means that the run is a retry
// whose hosts were chosen without considering other retries, so it may be refused.
static void submit_run(struct world *w, Plan *plan, const struct watched_run *root, bool stale) {
    Nodelink__V1__RunCreate m = NODELINK__V1__RUN_CREATE__INIT;
    struct watched_run *r = add_run(w);
    const struct nl_run *open = NULL;
    const Nodelink__V1__ScheduleRecord *record =
        nl_state_schedule(w->fx.state, schedule_of(w, root));
    bool exclusive =
        record != NULL && (record->schedule->overlap == NODELINK__V1__SCHEDULE__OVERLAP__FORBID ||
                           record->schedule->overlap == NODELINK__V1__SCHEDULE__OVERLAP__REPLACE);
    bool locked = false, retried = stale;
    if (r == NULL) {
        return;
    }
    while ((open = nl_state_run_open_next(w->fx.state, open)) != NULL) {
        locked = locked || (plan->lock[0] != '\0' && open->plan->lock[0] != '\0');
        const struct watched_run *other = watched(w, open->id)->root;
        retried = retried || other == root ||
                  (exclusive && strcmp(schedule_of(w, other), record->name) == 0);
    }
    r->root = root != NULL ? root : r;
    m.run_id = r->id;
    m.plan = plan;
    enum nl_outcome_code code = fx_do(&w->fx, RUN_CREATE, &m).code;
    require(w,
            code == NL_OUTCOME_OK || (code == NL_OUTCOME_LOCKED && locked) ||
                (code == NL_OUTCOME_RETRIED && retried),
            "refused without a reason", r->id);
    w->n_runs -= code != NL_OUTCOME_OK;
    seen.locked += code == NL_OUTCOME_LOCKED;
    seen.retries += code == NL_OUTCOME_OK && root != NULL;
    seen.retries_refused += code == NL_OUTCOME_RETRIED;
}

static void start_run(struct world *w) {
    struct made_plan m;
    make_plan(w, &m);
    m.plan.agents = agents;
    m.plan.n_agents = HOSTS;
    submit_run(w, &m.plan, NULL, false);
}

// Retries one of the latest runs, on the hosts that an up-to-date or an outdated client would
// choose.
static void retry_run(struct world *w) {
    size_t back = 1 + pick(w, 5);
    const struct watched_run *of = back <= w->n_runs ? &w->runs[w->n_runs - back] : NULL;
    const struct nl_run *run = of != NULL ? nl_state_run(w->fx.state, of->id) : NULL;
    char *hosts[HOSTS], root[NL_RUN_ROOT_SIZE];
    bool stale = pick(w, 3) == 0;
    uint8_t marks[HOSTS];
    struct made_plan m;
    if (run == NULL || run->finished_ms == 0) {
        return;
    }
    make_plan(w, &m);
    assert_int_equal(nl_run_latest_marks(w->fx.state, run, marks), NL_OK);
    nl_run_root(w->fx.state, run, root);
    m.plan.agents = hosts;
    m.plan.retry_of = run->id;
    m.plan.retry_root = root;
    for (size_t i = 0; i < run->plan->n_agents; i++) {
        unsigned fixed = 0;
        for (size_t k = 0; k < w->n_runs; k++) {
            fixed |= w->runs[k].root == of->root ? w->runs[k].fixed : 0;
        }
        require(w, marks[i] != NL_RUN_SUCCEEDED || (fixed & bit_of(run->plan->agents[i])) != 0,
                "a retry left out a host that was not fixed", run->id);
        seen.left_out += marks[i] == NL_RUN_SUCCEEDED && run->marks[i] != NL_RUN_SUCCEEDED;
        if ((stale ? run->marks[i] : marks[i]) != NL_RUN_SUCCEEDED) {
            hosts[m.plan.n_agents++] = run->plan->agents[i];
        }
    }
    if (m.plan.n_agents > 0) {
        submit_run(w, &m.plan, of->root, stale);
    }
}

static void change_run(struct world *w) {
    static const Nodelink__V1__RunChange__Verb VERBS[] = {VERB(PAUSE), VERB(RESUME), VERB(RESUME),
                                                          VERB(CANCEL)};
    const struct nl_run *run = nl_state_run_open_next(w->fx.state, NULL);
    Nodelink__V1__RunChange__Verb verb = VERBS[pick(w, 4)];
    if (run == NULL) {
        return;
    }
    struct watched_run *r = watched(w, run->id);
    r->held = r->held && verb == VERB(PAUSE);
    if (change(&w->fx, r->id, verb).code == NL_OUTCOME_OK && verb == VERB(CANCEL)) {
        r->cancelled = true;
        seen.cancelled++;
    }
}

static void hold(struct world *w) {
    const struct nl_run *run = NULL;
    while ((run = nl_state_run_open_next(w->fx.state, run)) != NULL) {
        watched(w, run->id)->held = true;
    }
    assert_int_equal(nl_state_hold(w->fx.state), NL_OK);
    fx_check(w->fx.state);
}

static void release(struct world *w) {
    Nodelink__V1__HoldRelease m = NODELINK__V1__HOLD_RELEASE__INIT;
    for (size_t i = 0; i < w->n_runs; i++) {
        w->runs[i].held = false;
    }
    fx_do(&w->fx, HOLD_RELEASE, &m);
    assert_int_equal(nl_state_held(w->fx.state, NULL, NULL), 0);
}

// ---- agents ------------------------------------------------------------------

static void bring_back(struct world *w, const char *id) {
    const struct nl_agent *agent = nl_state_agent(w->fx.state, id);
    if (agent == NULL || agent->tokens == 0) {
        fx_token(&w->fx, id, 1);
    }
    fx_pause(&w->fx, id, "");
    observe(w);
    if (nl_state_agent(w->fx.state, id)->connection != NL_AGENT_CONNECTED) {
        fx_register(&w->fx, (struct fx_hello){.agent = id});
    }
}

static void disturb_agent(struct world *w) {
    char *id = agents[pick(w, HOSTS)];
    const struct nl_agent *agent = nl_state_agent(w->fx.state, id);
    Nodelink__V1__AgentDelete removal = NODELINK__V1__AGENT_DELETE__INIT;
    uint64_t epoch = agent != NULL ? agent->epoch : 0;
    removal.agent_id = id;
    removal.connected = removal.busy = true;
    switch (pick(w, 5)) {
        case 0:
        case 1:
            fx_pause(&w->fx, id, "repair");
            break;
        case 2:
            fx_disconnect(&w->fx, id, epoch);
            break;
        case 3:
            fx_disconnect(&w->fx, id, epoch);
            fx_lost(&w->fx, id, epoch);
            break;
        default:
            fx_do(&w->fx, AGENT_DELETE, &removal);
    }
}

// Cancels or finishes one task of the agent at random. With `calm`, the task succeeds. Returns
// false if the agent has no task.
static bool work(struct world *w, const char *id, bool calm) {
    const struct nl_agent *agent = nl_state_agent(w->fx.state, id);
    const struct nl_task *task =
        agent != NULL ? nl_state_agent_task_next(w->fx.state, agent, NULL) : NULL;
    char task_id[NL_STATE_ID_MAX + 1];
    uint64_t how = calm ? 15 : pick(w, 16);
    if (task == NULL) {
        return false;
    }
    snprintf(task_id, sizeof task_id, "%s", task->id);
    w->fx.attempt = task->attempt;
    if (how == 0) {
        fx_cancel(&w->fx, task_id, "by hand");
    } else if (task->state != NL_TASK_PENDING && agent->connection == NL_AGENT_CONNECTED) {
        Nodelink__V1__TaskResult__Kind kind = task->cancel_requested ? KIND(CANCELLED)
                                              : how == 1             ? KIND(TIMED_OUT)
                                              : how == 2             ? KIND(LOST)
                                                                     : KIND(EXITED);
        fx_finish(&w->fx, task_id, id, agent->epoch, kind, how == 3 || how == 4);
    }
    return true;
}

// ---- the leader --------------------------------------------------------------

// Fires schedule `i` as a leader would. The leader does not track which due times have already
// fired, so the state machine must refuse repeats itself.
static void fire(struct world *w, size_t i) {
    const Nodelink__V1__ScheduleRecord *record = nl_state_schedule(w->fx.state, SCHEDULE_NAMES[i]);
    struct watched_schedule *s = &w->schedules[i];
    Nodelink__V1__ScheduleFire m = NODELINK__V1__SCHEDULE_FIRE__INIT;
    uint64_t now = w->fx.time_ms, firings = record->firings;
    bool due = !record->paused && (record->replan || record->next_ms <= now);
    struct watched_run *r = due && s->n_fired < TIMES ? add_run(w) : NULL;
    if (r == NULL) {
        return;
    }
    m.name = SCHEDULE_NAMES[i];
    m.version = record->version;
    m.planned_ms = record->next_ms;
    m.next_ms = (now / EVERY_MS + 1) * EVERY_MS;
    m.replan = record->replan;
    m.agents = agents;
    m.n_agents = 3;
    m.reason = (char *)(!m.replan && pick(w, 8) == 0 ? "no agent matches" : "");
    m.run_id = m.replan || m.reason[0] != '\0' ? (char *)"" : r->id;
    bool begun = fx_do(&w->fx, SCHEDULE_FIRE, &m).value == 1;
    bool counted = nl_state_schedule(w->fx.state, m.name)->firings > firings;
    seen.repeats_refused += !counted && !m.replan;
    w->n_runs -= !begun;
    if (counted) {
        for (size_t n = 0; n < s->n_fired; n++) {
            require(w, s->fired[n] != m.planned_ms, "a due time fired twice", m.name);
        }
        s->fired[s->n_fired++] = m.planned_ms;
        s->last = begun ? r : NULL;
    }
}

// Allows a paced run to start up to two hosts, or lets it wait.
static void pace(struct world *w, const struct nl_run *run, char *id) {
    Nodelink__V1__RunStep m = NODELINK__V1__RUN_STEP__INIT;
    uint32_t before = run->begun;
    m.run_id = id;
    m.hosts = (uint32_t)pick(w, 3);
    if (m.hosts == 0) {
        return;
    }
    fx_expect(fx_do(&w->fx, RUN_STEP, &m), NL_OUTCOME_OK);
    run = nl_state_run(w->fx.state, id);
    require(w, run->finished_ms != 0 || run->begun - before <= m.hosts,
            "a step started more hosts than the leader allowed", id);
    seen.paced += nl_run_awaits_pace(w->fx.state, run, w->fx.time_ms);
    observe(w);
}

static void lead(struct world *w, bool fires) {
    Nodelink__V1__ClockRewind rewind = NODELINK__V1__CLOCK_REWIND__INIT;
    rewind.from_ms = nl_state_clock_ms(w->fx.state);
    if (rewind.from_ms > w->fx.time_ms + EVERY_MS) {
        fx_expect(fx_do(&w->fx, CLOCK_REWIND, &rewind), NL_OUTCOME_OK);
        seen.rewinds++;
        observe(w);
    }
    for (size_t i = 0; i < w->n_runs; i++) {
        const struct nl_run *run = nl_state_run(w->fx.state, w->runs[i].id);
        if (run != NULL && nl_run_awaits_pace(w->fx.state, run, w->fx.time_ms)) {
            pace(w, run, w->runs[i].id);
        } else if (run != NULL && nl_run_waits(run, w->fx.time_ms)) {
            step(&w->fx, w->runs[i].id);
            observe(w);
        }
    }
    for (size_t i = 0; fires && i < SCHEDULES; i++) {
        fire(w, i);
        observe(w);
    }
}

static void reload(struct world *w) {
    uint8_t before[NL_STATE_HASH_LEN], after[NL_STATE_HASH_LEN];
    size_t len;
    uint8_t *data = fx_snapshot(w->fx.state, &len);
    nl_state_hash(w->fx.state, before);
    assert_int_equal(nl_state_restore(w->fx.state, data, len), NL_OK);
    nl_state_hash(w->fx.state, after);
    assert_memory_equal(before, after, sizeof before);
    free(data);
}

// ---- histories ---------------------------------------------------------------

static void add_schedule(struct world *w, size_t i) {
    Nodelink__V1__Schedule schedule = NODELINK__V1__SCHEDULE__INIT;
    Nodelink__V1__ScheduleSet m = NODELINK__V1__SCHEDULE_SET__INIT;
    struct made_plan made;
    make_plan(w, &made);
    schedule.name = SCHEDULE_NAMES[i];
    schedule.every_ms = EVERY_MS;
    schedule.selection = (char *)"*";
    schedule.plan = &made.plan;
    schedule.overlap = (Nodelink__V1__Schedule__Overlap)pick(w, 4);
    m.schedule = &schedule;
    m.next_ms = w->real_ms + EVERY_MS;
    fx_expect(fx_do(&w->fx, SCHEDULE_SET, &m), NL_OUTCOME_OK);
}

static void tick(struct world *w) {
    w->real_ms += 100 + pick(w, 200);
    w->fx.time_ms = w->real_ms + w->ahead_ms;
}

static void take_step(struct world *w) {
    uint64_t what = pick(w, 200);
    if (what < 8) {
        start_run(w);
    } else if (what < 16) {
        change_run(w);
    } else if (what < 24) {
        disturb_agent(w);
    } else if (what < 50) {
        bring_back(w, agents[pick(w, HOSTS)]);
    } else if (what < 53) {
        fx_prune(&w->fx, w->fx.time_ms - pick(w, 3000), 0, 0);
    } else if (what < 56) {
        reload(w);
    } else if (what < 57) {
        w->ahead_ms = JUMP_MS;
    } else if (what < 67) {
        w->ahead_ms = 0;
    } else if (what < 68) {
        hold(w);
    } else if (what < 76) {
        release(w);
    } else if (what < 100) {
        retry_run(w);
    } else {
        work(w, agents[pick(w, HOSTS)], false);
    }
}

// Stops injecting faults and checks that every run then ends.
static void calm_down(struct world *w) {
    w->ahead_ms = 0;
    release(w);
    observe(w);
    for (int round = 0; round < 400 && nl_state_run_open_next(w->fx.state, NULL) != NULL; round++) {
        tick(w);
        change(&w->fx, nl_state_run_open_next(w->fx.state, NULL)->id, VERB(RESUME));
        observe(w);
        for (size_t i = 0; i < HOSTS; i++) {
            bring_back(w, agents[i]);
            observe(w);
            while (work(w, agents[i], true)) {
                observe(w);
            }
        }
        lead(w, false);
    }
    const struct nl_run *open = nl_state_run_open_next(w->fx.state, NULL);
    require(w, open == NULL, "it never ends", open != NULL ? open->id : "");
}

static void live(struct world *w) {
    generator_init(&w->random, w->seed);
    open_fleet(&w->fx, HOSTS);
    w->fx.unchecked = true;
    w->fx.time_ms = w->real_ms = 1000000;
    for (size_t i = 0; i < SCHEDULES; i++) {
        add_schedule(w, i);
    }
    for (int n = 0; n < STEPS; n++) {
        tick(w);
        take_step(w);
        observe(w);
        lead(w, true);
        if (n % 16 == 0) {
            fx_check(w->fx.state);
        }
    }
    calm_down(w);
    fx_check(w->fx.state);
    fx_close(&w->fx);
}

static void test_runs_and_schedules_keep_their_rules(void **state) {
    static struct world world;
    const char *only = getenv("NL_SEED");
    uint64_t first = only != NULL ? strtoull(only, NULL, 10) : 1;
    (void)state;
    for (uint64_t seed = first; seed < first + (only != NULL ? 1 : SEEDS + PACED_SEEDS); seed++) {
        paces = seed > SEEDS;
        memset(&world, 0, sizeof world);
        world.seed = seed;
        live(&world);
    }
    const unsigned counts[] = {seen.batches,  seen.replaced, seen.verified, seen.cancelled,
                               seen.ok,       seen.failing,  seen.rewinds,  seen.repeats_refused,
                               seen.groups,   seen.locked,   seen.retries,  seen.retries_refused,
                               seen.left_out, seen.paced};
    for (size_t i = 0; only == NULL && i < sizeof counts / sizeof *counts; i++) {
        assert_in_range(counts[i], 10, UINT32_MAX);
    }
}

int main(void) {
    const struct CMUnitTest tests[] = {cmocka_unit_test(test_runs_and_schedules_keep_their_rules)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
