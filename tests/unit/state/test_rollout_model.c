// Generates random histories of rollouts with pick, hooks, reboot_if and steps. The node's planner
// plans each run and retry. Jobs and a schedule are edited meanwhile, approvals are repeated, and
// hosts, owners and the cluster have faults. rollout_observer.c checks the guarantees.
//
// NL_SEED=N runs only the history with seed N, and prints it. NL_SEEDS=N runs N histories.
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "cluster/state/run_pauses.h"
#include "common/base/err.h"
#include "common/proto/messages.h"
#include "common/proto/rerun.h"
#include "server/jobs/rollout.h"
#include "tests/unit/state/generate.h"
#include "tests/unit/state/rollout_observer.h"
#include "tests/unit/state/run_fixture.h"

#define KIND(name) NODELINK__V1__TASK_RESULT__KIND__##name
#define VERB(name) NODELINK__V1__RUN_CHANGE__VERB__##name

enum { SEEDS = 60, STEPS = 600, OPEN_RUNS_MAX = 3, LONG_WAIT_MS = 700000 };
enum { AGENTS = HOSTS + 1 };                      // the last one runs the hooks
enum { NO_JOB = -1, RELEASE = PARTS_MAX, JOBS };  // RELEASE has other jobs as its steps

static char *const JOB_NAMES[JOBS] = {"j0", "j1", "j2", "release"};
static char SCHEDULE[] = "nightly", USER[] = "ann";

struct world {
    struct fx fx;
    struct generator random;
    struct observer observer;
    struct rules jobs[PARTS_MAX], of_schedule;
    size_t steps[PARTS_MAX], n_steps;
    int job_of_schedule;
    unsigned versions, boots[AGENTS];
    uint64_t user_id;
};

static struct coverage seen;

static uint32_t below(struct world *w, uint64_t n) {
    return (uint32_t)generator_below(&w->random, n);
}

static void settle(struct world *w) {
    observe(&w->observer, &w->fx);
}

// ---- definitions -------------------------------------------------------------

static struct rules make_rules(struct world *w) {
    struct rules r = {.version = ++w->versions};
    r.first_host = 1 + below(w, 2);
    r.last_host = HOSTS - below(w, 2);
    r.parallel = below(w, 2);
    r.stop_after = below(w, 3);
    r.verify = below(w, 4) == 0;
    if (below(w, 3) == 0) {
        r.pick = 1 + below(w, 2);
        return r;
    }
    r.batch = 1 + below(w, 3);
    r.before = below(w, 3) != 0;
    r.after = below(w, 3) != 0;
    r.check = below(w, 2) == 0;
    r.reboot_if = below(w, 5) == 0;
    r.ask = below(w, 4) == 0;
    return r;
}

struct definition {
    struct nl_plan_copy of;
    uint32_t batch;
    char commands[NL_PLAN_EXTRAS + 1][32], selection[32];
};

static void define(const struct rules *r, struct definition *d) {
    Plan *plan = &d->of.plan;
    nl_plan_copy(&PLAN, &d->of);
    for (size_t i = 0; i < NL_PLAN_EXTRAS; i++) {
        snprintf(d->commands[i], sizeof *d->commands, "%s %u", NL_PLAN_EXTRA_NAMES[i], r->version);
        d->of.extras[i].cmd = d->commands[i];
        d->of.extras[i].agent_id = nl_message_text(i < NL_PLAN_HOOKS ? agents[HOSTS] : NULL);
    }
    d->of.spec.cmd = d->commands[NL_PLAN_EXTRAS];
    snprintf(d->of.spec.cmd, sizeof *d->commands, "command %u", r->version);
    snprintf(d->selection, sizeof d->selection, "a[%u-%u]", r->first_host, r->last_host);
    d->batch = r->batch;
    plan->spec = &d->of.spec;
    plan->batches = &d->batch;
    plan->n_batches = r->batch != 0;
    plan->pick = r->pick;
    plan->parallel = r->parallel;
    plan->failures_max = r->stop_after;
    plan->ask = r->ask;
    plan->before = r->before ? &d->of.before : NULL;
    plan->after = r->after ? &d->of.after : NULL;
    plan->check = r->check ? &d->of.check : NULL;
    plan->verify = r->verify ? &d->of.verify : NULL;
    plan->reboot_if = r->reboot_if ? &d->of.reboot_if : NULL;
}

// Fills `d` with a request for the job, or else for a command with these rules.
static void ask_for(int job, const struct rules *own, struct definition *d) {
    if (job == NO_JOB) {
        define(own, d);
        return;
    }
    nl_plan_copy(&PLAN, &d->of);
    d->of.plan.spec = &d->of.spec;
    d->of.spec.job = JOB_NAMES[job];
}

static void edit_job(struct world *w, int job) {
    Nodelink__V1__JobSet m = NODELINK__V1__JOB_SET__INIT;
    struct definition d;
    char *names[PARTS_MAX];
    if (job != RELEASE) {
        w->jobs[job] = make_rules(w);
        define(&w->jobs[job], &d);
        m.selection = d.selection;
    } else {
        size_t first = below(w, PARTS_MAX);
        nl_plan_copy(&PLAN, &d.of);
        d.of.spec.cmd = (char *)"steps";
        d.of.plan.steps = names;
        d.of.plan.n_steps = w->n_steps = 2 + below(w, 2);
        for (size_t i = 0; i < w->n_steps; i++) {
            w->steps[i] = (first + i) % PARTS_MAX;
            names[i] = JOB_NAMES[w->steps[i]];
        }
    }
    d.of.plan.spec = NULL;
    m.name = JOB_NAMES[job];
    m.spec = &d.of.spec;
    m.rollout = &d.of.plan;
    fx_expect(fx_do(&w->fx, JOB_SET, &m), NL_OUTCOME_OK);
    for (size_t i = 0; i < w->observer.n_runs; i++) {
        seen.edited_runs += !w->observer.runs[i].ended && w->observer.runs[i].job == job;
    }
}

static int choose_job(struct world *w) {
    static const int CHOICES[] = {NO_JOB, NO_JOB, 0, 1, 2, RELEASE, RELEASE, RELEASE};
    return CHOICES[below(w, sizeof CHOICES / sizeof *CHOICES)];
}

static void edit_schedule(struct world *w) {
    Nodelink__V1__Schedule schedule = NODELINK__V1__SCHEDULE__INIT;
    Nodelink__V1__ScheduleSet m = NODELINK__V1__SCHEDULE_SET__INIT;
    struct definition d;
    w->job_of_schedule = choose_job(w);
    w->of_schedule = make_rules(w);
    ask_for(w->job_of_schedule, &w->of_schedule, &d);
    if (w->job_of_schedule != NO_JOB) {
        d.of.spec.cmd = (char *)"outdated 0";
    }
    schedule.name = SCHEDULE;
    schedule.every_ms = LONG_WAIT_MS;
    schedule.selection = (char *)"*";
    schedule.plan = &d.of.plan;
    schedule.deferred_defaults = true;
    schedule.overlap = (Nodelink__V1__Schedule__Overlap)below(w, 4);
    m.schedule = &schedule;
    m.next_ms = w->fx.time_ms + LONG_WAIT_MS;
    fx_expect(fx_do(&w->fx, SCHEDULE_SET, &m), NL_OUTCOME_OK);
}

// ---- starting runs -----------------------------------------------------------

// Describes the next run by the current definitions. It counts once n_runs is raised. Returns NULL
// if there are enough runs.
static struct watched_run *draft_run(struct world *w, int job, const struct rules *own) {
    struct observer *o = &w->observer;
    size_t open = 0;
    for (size_t i = 0; i < o->n_runs; i++) {
        open += !o->runs[i].ended;
    }
    if (o->n_runs == RUNS || open >= OPEN_RUNS_MAX) {
        return NULL;
    }
    struct watched_run *r = &o->runs[o->n_runs];
    *r = (struct watched_run){.job = job, .root = r, .n_parts = job == RELEASE ? w->n_steps : 1};
    snprintf(r->id, sizeof r->id, "r%u", (unsigned)o->n_runs);
    for (size_t i = 0; i < r->n_parts; i++) {
        size_t of = job == RELEASE ? w->steps[i] : (size_t)job;
        r->parts[i].rules = job == NO_JOB ? *own : w->jobs[of];
    }
    return r;
}

static size_t select_hosts(const struct watched_run *r, char ***ret) {
    const struct rules *rules = &r->parts[0].rules;
    *ret = r->job == RELEASE ? agents : agents + rules->first_host - 1;
    return r->job == RELEASE ? HOSTS : rules->last_host - rules->first_host + 1;
}

static void sign(Nodelink__V1__TaskSpec *spec, uint64_t user_id) {
    spec->submitted_by = nl_message_text(user_id != 0 ? USER : NULL);
    spec->submitter_id = user_id;
}

// Plans and creates the run. Returns false if either is refused.
static bool submit(struct world *w, struct watched_run *r, struct nl_plan_copy *asked,
                   bool retry_unknown) {
    static const struct nl_who ADMIN = {.kind = NL_WHO_SETTINGS};
    static const struct nl_who ANN = {.kind = NL_WHO_USER, .user = "ann"};
    Nodelink__V1__RunCreate m = NODELINK__V1__RUN_CREATE__INIT;
    struct nl_rollout rollout;
    r->of_user = below(w, 3) == 0;
    sign(&asked->spec, r->of_user ? w->user_id : 0);
    for (size_t i = 0; i < NL_PLAN_EXTRAS; i++) {
        sign(&asked->extras[i], r->of_user ? w->user_id : 0);
    }
    const struct nl_rollout_request request = {
        .plan = &asked->plan, .who = r->of_user ? &ANN : &ADMIN, .retry_unknown = retry_unknown};
    enum nl_outcome_code code = NL_OUTCOME_NOTHING;
    if (nl_rollout_make(w->fx.state, &request, &rollout) == NL_OK) {
        m.run_id = r->id;
        m.plan = &rollout.made.plan;
        code = fx_do(&w->fx, RUN_CREATE, &m).code;
    }
    nl_rollout_close(&rollout);
    require(&w->observer, code != NL_OUTCOME_INVALID, "the planner made an invalid plan", r->id);
    w->observer.n_runs += code == NL_OUTCOME_OK;
    return code == NL_OUTCOME_OK;
}

static void start_run(struct world *w) {
    const struct rules own = make_rules(w);
    struct watched_run *r = draft_run(w, choose_job(w), &own);
    struct definition d;
    if (r != NULL) {
        ask_for(r->job, &own, &d);
        d.of.plan.n_agents = select_hosts(r, &d.of.plan.agents);
        submit(w, r, &d.of, false);
    }
}

static void fire_schedule(struct world *w) {
    const Nodelink__V1__ScheduleRecord *record = nl_state_schedule(w->fx.state, SCHEDULE);
    Nodelink__V1__ScheduleFire m = NODELINK__V1__SCHEDULE_FIRE__INIT;
    struct watched_run *r = draft_run(w, w->job_of_schedule, &w->of_schedule);
    struct nl_rollout rollout;
    if (r == NULL) {
        return;
    }
    m.n_agents = select_hosts(r, &m.agents);
    if (nl_rollout_of_schedule(w->fx.state, record->schedule, m.agents, m.n_agents, &rollout) ==
        NL_OK) {
        m.name = SCHEDULE;
        m.version = record->version;
        m.now = true;
        m.run_id = r->id;
        m.plan = &rollout.made.plan;
        m.agents = m.plan->agents;
        m.n_agents = m.plan->n_agents;
        m.plan->n_agents = 0;
        if (r->job != NO_JOB) {
            m.spec = m.plan->spec;
            m.plan->spec = NULL;
        }
        fx_do(&w->fx, SCHEDULE_FIRE, &m);
        w->observer.n_runs += nl_state_run(w->fx.state, r->id) != NULL;
        seen.firings += nl_state_run(w->fx.state, r->id) != NULL;
    }
    nl_rollout_close(&rollout);
}

static struct watched_run *choose_run(struct world *w, bool ended) {
    struct observer *o = &w->observer;
    size_t skip = below(w, OPEN_RUNS_MAX);
    struct watched_run *found = NULL;
    for (size_t i = o->n_runs; i > 0; i--) {
        if (o->runs[i - 1].ended == ended) {
            found = &o->runs[i - 1];
            if (skip-- == 0) {
                break;
            }
        }
    }
    return found;
}

static void retry_run(struct world *w) {
    struct watched_run *of = choose_run(w, true);
    struct watched_run *r = of != NULL ? draft_run(w, of->job, &of->parts[0].rules) : NULL;
    Nodelink__V1__Run shown = NODELINK__V1__RUN__INIT;
    uint8_t marks[HOSTS * PARTS_MAX];
    struct nl_run_retry retry;
    bool unknown_too = below(w, 2) == 0;
    if (r == NULL) {
        return;
    }
    const struct nl_run *run = nl_state_run(w->fx.state, of->id);
    assert_int_equal(nl_run_latest_marks(w->fx.state, run, marks), NL_OK);
    shown.id = of->id;
    shown.plan = run->plan;
    shown.marks = (ProtobufCBinaryData){run->plan->n_agents, marks};
    assert_int_equal(nl_run_retry_open(&shown, unknown_too, true, &retry), NL_OK);
    r->root = of->root;
    if (retry.request.plan.n_agents > 0 && submit(w, r, &retry.request, unknown_too)) {
        for (size_t i = 0; i < r->n_parts; i++) {  // an edit may have removed the check
            r->root->parts[i].check_failed &= r->parts[i].rules.check;
        }
    }
    nl_run_retry_close(&retry);
}

// ---- operators ---------------------------------------------------------------

static bool resume(struct world *w, struct watched_run *r, uint32_t pause) {
    Nodelink__V1__RunChange m = NODELINK__V1__RUN_CHANGE__INIT;
    m.run_id = r->id;
    m.verb = VERB(RESUME);
    m.if_pause = pause;
    return fx_do(&w->fx, RUN_CHANGE, &m).code == NL_OUTCOME_OK;
}

// Repeats the last approval, as a colleague or a client's retry would, and then gives a new one.
static void approve(struct world *w, struct watched_run *r) {
    uint32_t pause = nl_run_pause(w->fx.state, nl_state_run(w->fx.state, r->id));
    if (r->approved != 0) {
        require(&w->observer, !resume(w, r, r->approved), "an approval counted twice", r->id);
        seen.repeated_approvals += pause != 0;
        settle(w);
    }
    if (pause != 0 && resume(w, r, pause)) {
        r->approved = pause;
        r->approvals++;
        r->held = false;
    }
}

static void change_run(struct world *w) {
    struct watched_run *r = choose_run(w, false);
    uint32_t how = below(w, 12);
    if (r == NULL) {
        return;
    }
    if (how == 0) {
        r->cancelled |= change(&w->fx, r->id, VERB(CANCEL)).code == NL_OUTCOME_OK;
    } else if (how == 1) {
        change(&w->fx, r->id, VERB(PAUSE));
    } else {
        approve(w, r);
    }
}

static void set_hold(struct world *w, bool held) {
    Nodelink__V1__HoldRelease m = NODELINK__V1__HOLD_RELEASE__INIT;
    for (size_t i = 0; i < w->observer.n_runs; i++) {
        w->observer.runs[i].held = held;
    }
    if (held) {
        assert_int_equal(nl_state_hold(w->fx.state), NL_OK);
    } else {
        fx_do(&w->fx, HOLD_RELEASE, &m);
    }
}

// Removes the user, and gives the name to a new one.
static void replace_user(struct world *w) {
    Nodelink__V1__AccessRemove m = NODELINK__V1__ACCESS_REMOVE__INIT;
    m.user = USER;
    for (size_t i = 0; i < w->observer.n_runs; i++) {
        w->observer.runs[i].owner_removed = w->observer.runs[i].of_user;
    }
    fx_do(&w->fx, ACCESS_REMOVE, &m);
    settle(w);
    fx_user(&w->fx, USER, "admin", ++w->user_id);
}

static void reload(struct world *w) {
    uint8_t before[NL_STATE_HASH_LEN], after[NL_STATE_HASH_LEN];
    size_t len;
    uint8_t *data = fx_snapshot(w->fx.state, &len);
    nl_state_hash(w->fx.state, before);
    int rv = nl_state_restore(w->fx.state, data, len);
    free(data);
    require(&w->observer, rv == NL_OK, "a snapshot cannot be loaded", "");
    nl_state_hash(w->fx.state, after);
    assert_memory_equal(before, after, sizeof before);
    fx_check(w->fx.state);
}

// ---- agents ------------------------------------------------------------------

static void boot(struct world *w, size_t i) {
    char id[24];
    snprintf(id, sizeof id, "boot-%u", ++w->boots[i]);
    observe_boot(&w->observer, agents[i]);
    fx_register(&w->fx, (struct fx_hello){.agent = agents[i], .host_boot_id = id});
    settle(w);
}

static void bring_back(struct world *w, size_t i) {
    const struct nl_agent *agent = nl_state_agent(w->fx.state, agents[i]);
    if (agent == NULL || agent->tokens == 0) {
        fx_token(&w->fx, agents[i], 1);
    }
    fx_pause(&w->fx, agents[i], "");
    settle(w);
    if (nl_state_agent(w->fx.state, agents[i])->connection != NL_AGENT_CONNECTED) {
        boot(w, i);
    }
}

// A deleted agent is replaced by another host when it is brought back.
static void disturb_agent(struct world *w) {
    char *id = agents[below(w, AGENTS)];
    const struct nl_agent *agent = nl_state_agent(w->fx.state, id);
    Nodelink__V1__AgentDelete removal = NODELINK__V1__AGENT_DELETE__INIT;
    uint64_t epoch = agent != NULL ? agent->epoch : 0;
    uint32_t how = below(w, 6);
    removal.agent_id = id;
    removal.connected = removal.busy = true;
    if (how == 0) {
        fx_do(&w->fx, AGENT_DELETE, &removal);
    } else if (how < 3) {
        fx_pause(&w->fx, id, "repair");
    } else {
        fx_disconnect(&w->fx, id, epoch);
    }
    if (how == 5) {
        settle(w);
        fx_lost(&w->fx, id, epoch);
    }
}

static void finish(struct world *w, const struct nl_agent *agent, const struct nl_task *task,
                   const char *id, bool calm) {
    bool asks = strncmp(task->spec->cmd, "reboot_if", strlen("reboot_if")) == 0;
    uint32_t how = calm ? UINT32_MAX : below(w, 32);
    bool fails = how < (asks || strstr(id, "-check-") != NULL ? 12u : 5u);
    Nodelink__V1__TaskResult__Kind kind = KIND(EXITED);
    if (task->cancel_requested && how % 2 == 1) {
        kind = KIND(CANCELLED);
    } else if (how == 0) {
        kind = KIND(LOST);
    } else if (how == 1) {
        kind = KIND(TIMED_OUT);
    }
    fx_finish(&w->fx, id, agent->id, agent->epoch, kind, kind == KIND(EXITED) && fails);
}

// Advances one task of the agent. With `calm`, it has no fault.
static void work(struct world *w, size_t i, bool calm) {
    const struct nl_agent *agent = nl_state_agent(w->fx.state, agents[i]);
    const struct nl_task *task =
        agent != NULL ? nl_state_agent_task_next(w->fx.state, agent, NULL) : NULL;
    char id[NL_STATE_ID_MAX + 1];
    uint32_t how = calm ? UINT32_MAX : below(w, 100);
    if (task == NULL) {
        return;
    }
    snprintf(id, sizeof id, "%s", task->id);
    w->fx.attempt = task->attempt;
    if (how == 0) {
        fx_cancel(&w->fx, id, "by hand");
    } else if (agent->connection != NL_AGENT_CONNECTED) {
        fx_expire(&w->fx, id, task->version);
    } else if (task->state == NL_TASK_PENDING) {
        if (task->spec->after_boot_id[0] != '\0') {
            boot(w, i);
        }
    } else if (task->state != NL_TASK_DISPATCHED) {
        finish(w, agent, task, id, calm);
    } else if (how < 3) {
        fx_finish(&w->fx, id, agents[i], agent->epoch, KIND(NOT_STARTED), 0);
    } else {
        fx_start(&w->fx, id, agents[i], agent->epoch);
    }
    settle(w);
}

// ---- histories ---------------------------------------------------------------

static void lead(struct world *w) {
    w->fx.time_ms += 100 + below(w, 200);
    for (size_t i = 0; i < w->observer.n_runs; i++) {
        const struct watched_run *r = &w->observer.runs[i];
        if (!r->ended && nl_run_waits(nl_state_run(w->fx.state, r->id), w->fx.time_ms)) {
            step(&w->fx, r->id);
            settle(w);
        }
    }
}

static void take_step(struct world *w) {
    uint32_t what = below(w, 400);
    if (what < 16) {
        start_run(w);
    } else if (what < 22) {
        fire_schedule(w);
    } else if (what < 70) {
        retry_run(w);
    } else if (what < 110) {
        change_run(w);
    } else if (what < 118) {
        edit_job(w, (int)below(w, JOBS));
    } else if (what < 121) {
        edit_schedule(w);
    } else if (what < 133) {
        disturb_agent(w);
    } else if (what < 200) {
        bring_back(w, below(w, AGENTS));
    } else if (what < 203) {
        reload(w);
    } else if (what < 215) {
        set_hold(w, what == 203);
    } else if (what < 217) {
        replace_user(w);
    } else if (what < 218) {
        w->fx.time_ms += LONG_WAIT_MS;
    } else {
        for (int n = 0; n < AGENTS; n++) {
            work(w, below(w, AGENTS), false);
        }
    }
    settle(w);
}

// Stops the faults, and checks that every run then ends.
static void calm_down(struct world *w) {
    struct watched_run *r;
    set_hold(w, false);
    settle(w);
    for (int round = 0; (r = choose_run(w, false)) != NULL; round++) {
        require(&w->observer, round < 1000, "it never ends", r->id);
        approve(w, r);
        settle(w);
        for (size_t i = 0; i < AGENTS; i++) {
            bring_back(w, i);
            work(w, i, true);
        }
        lead(w);
    }
}

static void live(struct world *w) {
    generator_init(&w->random, w->observer.seed);
    open_fleet(&w->fx, AGENTS);
    w->fx.unchecked = true;
    w->fx.time_ms = 1000000;
    fx_user(&w->fx, USER, "admin", ++w->user_id);
    for (size_t i = 0; i < AGENTS; i++) {
        boot(w, i);
    }
    for (int job = 0; job < JOBS; job++) {
        edit_job(w, job);
    }
    edit_schedule(w);
    for (int n = 0; n < STEPS; n++) {
        take_step(w);
        lead(w);
    }
    calm_down(w);
    reload(w);
    fx_close(&w->fx);
}

static uint64_t number_from_env(const char *name, uint64_t otherwise) {
    const char *text = getenv(name);
    return text != NULL ? strtoull(text, NULL, 10) : otherwise;
}

static void test_rollouts_keep_their_guarantees(void **state) {
    static struct world world;
    uint64_t first = number_from_env("NL_SEED", 1);
    uint64_t n = number_from_env("NL_SEEDS", getenv("NL_SEED") != NULL ? 1 : SEEDS);
    (void)state;
    for (uint64_t seed = first; seed < first + n; seed++) {
        memset(&world, 0, sizeof world);
        world.observer.seed = seed;
        world.observer.traces = n == 1;
        world.observer.seen = &seen;
        live(&world);
    }
    const unsigned counts[] = {
        seen.picks,      seen.pick_retries,     seen.next_steps, seen.continued_steps,
        seen.drains,     seen.returns,          seen.rechecks,   seen.unchanged_returns,
        seen.reboots,    seen.needless_reboots, seen.firings,    seen.repeated_approvals,
        seen.edited_runs};
    for (size_t i = 0; n >= SEEDS && i < sizeof counts / sizeof *counts; i++) {
        assert_in_range(counts[i], 10, UINT32_MAX);
    }
}

int main(void) {
    const struct CMUnitTest tests[] = {cmocka_unit_test(test_rollouts_keep_their_guarantees)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
