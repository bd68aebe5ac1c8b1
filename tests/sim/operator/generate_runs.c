// Generates the commands that start and control runs and schedules. The product's planner
// (server/jobs/rollout.c) builds the plans.

#include <stdlib.h>

#include "common/base/err.h"
#include "common/proto/rerun.h"
#include "common/proto/runs.h"
#include "server/jobs/rollout.h"
#include "server/jobs/run_marks.h"
#include "server/jobs/run_records.h"
#include "server/jobs/runs.h"
#include "server/jobs/schedule_times.h"
#include "tests/sim/operator/operator.h"
#include "tests/sim/wrap.h"

enum { OPEN_RUNS_MAX = 8, WAIT_MS = 3600 * 1000, CLOCKS_AHEAD_MS = 15000, ERROR_SIZE = 512 };

// ---- plans -----------------------------------------------------------------------------

static void init_spec(Nodelink__V1__TaskSpec *spec, const char *cmd) {
    nodelink__v1__task_spec__init(spec);
    spec->cmd = sim_text("%s", cmd);
    spec->wait_for_agent_ms = WAIT_MS;
}

void sim_plan_init(struct sim_plan *p) {
    nodelink__v1__run_plan__init(&p->plan);
    init_spec(&p->spec, "work");
    p->plan.spec = &p->spec;
}

static void randomize_command(struct sim_plan *p) {
    const Nodelink__V1__AccessRecord *owner =
        nl_state_access(sim_operator_state(), NL_ACCESS_USER, sim_pick_name("person", SIM_USERS));
    if (sim_chance(150)) {
        p->spec.shell = sim_text("bash");
    }
    p->spec.login = sim_chance(100);
    if (sim_chance(100)) {
        p->no_warn = sim_text("bash-syntax");
        p->spec.no_warn = &p->no_warn;
        p->spec.n_no_warn = 1;
    }
    if (sim_chance(200)) {
        p->spec.attempts = 2;
    }
    if (sim_chance(100)) {
        p->spec.timeout_ms = 100 + sim_below(500);
    }
    if (sim_chance(100)) {
        p->spec.finish_within_ms = 500 + sim_below(5000);
    }
    if (owner != NULL && sim_chance(300)) {
        p->spec.submitted_by = owner->user->name;
        p->spec.submitter_id = owner->user_id;
    }
}

static void randomize_batches(struct sim_plan *p) {
    p->batches[0] = 1 + (uint32_t)sim_below(2);
    p->batches[1] = sim_chance(500) ? 2 : NL_STATE_PERCENT | 50;
    p->plan.batches = p->batches;
    p->plan.n_batches = 1 + sim_below(2);
    p->plan.ask = sim_chance(150);
    if (!p->plan.ask && sim_chance(400)) {
        p->plan.pause_ms = 50 + sim_below(800);
    }
    if (sim_chance(250)) {
        init_spec(&p->check, "check");
        p->check.agent_id = sim_pick_host();
        p->plan.check = &p->check;
    }
}

static void randomize_hooks(struct sim_plan *p) {
    if (sim_chance(900)) {
        init_spec(&p->before, "before");
        p->before.agent_id = sim_pick_host();
        p->plan.before = &p->before;
    }
    if (p->plan.before == NULL || sim_chance(900)) {
        init_spec(&p->after, "after");
        p->after.agent_id = sim_pick_host();
        p->plan.after = &p->after;
    }
}

static void randomize_reboot(struct sim_plan *p) {
    if (p->spec.job[0] == '\0') {
        p->spec.cmd = sim_text(SIM_REBOOT_COMMAND);
    }
    p->plan.reboot_ms = 1000 + sim_below(8000);
    p->plan.reboot = sim_chance(400);
    if (!p->plan.reboot) {
        init_spec(&p->reboot_if, SIM_CONDITION_COMMAND);
        p->plan.reboot_if = &p->reboot_if;
    }
}

// `pick` excludes every option that makes a plan run in batches.
static void randomize_order(struct sim_plan *p) {
    if (sim_chance(150)) {
        p->plan.pick = 1 + (uint32_t)sim_below(2);
        return;
    }
    if (sim_chance(700)) {
        randomize_batches(p);
    }
    if (sim_chance(350)) {
        randomize_hooks(p);
    }
    if (sim_chance(180)) {
        randomize_reboot(p);
    }
    if (sim_chance(100)) {
        p->plan.batch_by = sim_text("zone");
    }
}

void sim_plan_randomize_rules(struct sim_plan *p) {
    randomize_order(p);
    p->plan.parallel = (uint32_t)sim_below(3);
    p->plan.failures_max = sim_chance(500) ? NL_STATE_PERCENT | 100 : (uint32_t)sim_below(3);
    p->plan.no_wait = sim_chance(100);
    p->plan.wait_paused = sim_chance(300);
    if (sim_chance(200)) {
        init_spec(&p->verify, "verify");
        p->plan.verify = &p->verify;
        p->plan.verify_ms = 1000 + sim_below(4000);
    }
    if (sim_chance(200)) {
        p->plan.lock = sim_text("lock");
    }
}

static void ask_for_job(struct sim_plan *p, char *name) {
    p->spec.job = name;
    p->spec.cmd = sim_text("%s", "");
    p->spec.wait_for_agent_ms = 0;
}

void sim_plan_randomize(struct sim_plan *p) {
    if (nl_state_job(sim_operator_state(), SIM_RELEASE) != NULL && sim_chance(250)) {
        ask_for_job(p, sim_text(SIM_RELEASE));  // its steps have the rules
    } else {
        if (sim_chance(150)) {
            ask_for_job(p, sim_pick_name("job", SIM_JOBS));
        } else {
            randomize_command(p);
        }
        sim_plan_randomize_rules(p);
    }
    if (sim_chance(400)) {
        nodelink__v1__notify__init(&p->notify);
        p->target = sim_pick_name("target", SIM_TARGETS);
        p->notify.targets = &p->target;
        p->notify.n_targets = 1;
        p->notify.output = sim_chance(500);
        p->plan.notify = &p->notify;
    }
}

// Every selector matches only hosts that have a simulated agent, so that their tasks can end.
char *sim_pick_selector(void) {
    if (sim_chance(200)) {
        return sim_pick_name("@group", SIM_GROUPS);
    }
    return sim_text("%s", sim_chance(200) ? "zone=zone-1" : SIM_ALL_HOSTS);
}

// ---- runs ------------------------------------------------------------------------------

// Returns a random open run, or NULL.
static const struct nl_run *pick_open_run(unsigned *ret_count) {
    const struct nl_run *run = NULL, *picked = NULL;
    *ret_count = 0;
    while ((run = nl_state_run_open_next(sim_operator_state(), run)) != NULL) {
        if (sim_below(++*ret_count) == 0) {
            picked = run;
        }
    }
    return picked;
}

// Makes the plan a retry, with other settings, of the latest run that failed on some hosts.
static void retry_failed_hosts(Nodelink__V1__RunPlan *plan) {
    const struct nl_run *run = nl_state_run_next_older(sim_operator_state(), NULL);
    while (run != NULL && (run->finished_ms == 0 || run->n[NL_RUN_FAILED] == 0)) {
        run = nl_state_run_next_older(sim_operator_state(), run);
    }
    if (run == NULL || run->plan->n_steps > 0) {
        return;
    }
    plan->retry_of = run->id;
    plan->n_agents = 0;
    for (size_t i = 0; i < run->plan->n_agents; i++) {
        if (run->marks[i] == NL_RUN_FAILED) {
            plan->agents[plan->n_agents++] = run->plan->agents[i];
        }
    }
}

static bool has_room_for_run(void) {
    unsigned open;
    pick_open_run(&open);
    return open < OPEN_RUNS_MAX;
}

static void propose_run(struct nl_rollout_request request) {
    static const struct nl_who ADMIN = {.kind = NL_WHO_SETTINGS};
    struct nl_rollout rollout;
    request.who = &ADMIN;
    if (nl_rollout_make(sim_operator_state(), &request, &rollout) == NL_OK) {
        Nodelink__V1__RunCreate m = NODELINK__V1__RUN_CREATE__INIT;
        m.run_id = sim_unique_name("run");
        m.plan = &rollout.made.plan;
        sim_operator_propose(SIM_BODY(RUN_CREATE), &m);
    } else {
        sim_note("the planner refuses a run: %s", rollout.why);
    }
    nl_rollout_close(&rollout);
}

void sim_generate_run_create(void) {
    char *hosts[SIM_AGENTS_MAX];
    struct sim_plan p;
    unsigned first = (unsigned)sim_below(sim_agents_count());
    if (!has_room_for_run()) {
        return;
    }
    if (nl_state_job(sim_operator_state(), SIM_RELEASE) == NULL) {
        sim_generate_release();
    }
    sim_plan_init(&p);
    sim_plan_randomize(&p);
    p.plan.agents = hosts;
    for (unsigned i = 0; i < sim_agents_count(); i++) {
        hosts[p.plan.n_agents++] = sim_text("host-%u", 1 + (first + i) % sim_agents_count());
    }
    if (sim_chance(100)) {
        hosts[sim_below(p.plan.n_agents)] = sim_text("no-such-host");
    } else if (sim_chance(100)) {
        retry_failed_hosts(&p.plan);
    }
    propose_run((struct nl_rollout_request){.plan = &p.plan, .selection = SIM_ALL_HOSTS});
}

// Returns one of the latest runs that have ended without a success on every host, or NULL.
static const struct nl_run *pick_failed_run(void) {
    const struct nl_run *run = NULL, *picked = NULL;
    while ((run = nl_state_run_next_older(sim_operator_state(), run)) != NULL) {
        if (run->finished_ms == 0 || run->n[NL_RUN_SUCCEEDED] == run->plan->n_agents) {
            continue;
        }
        picked = run;
        if (sim_chance(run->plan->n_steps > 0 || run->plan->before != NULL ? 600 : 200)) {
            break;
        }
    }
    return picked;
}

// Builds the request as `nodelink run --retry-failed` does.
void sim_generate_run_retry(void) {
    const struct nl_run *run = pick_failed_run();
    Nodelink__V1__Run shown;
    struct nl_run_retry retry;
    struct nl_retry_view view;
    bool unknown_too = sim_chance(600);
    if (run == NULL || !has_room_for_run()) {
        return;
    }
    nl_run_fill(sim_operator_state(), run, &shown);
    shown.plan = run->plan;
    SIM_CHECK(nl_run_show_for_retry(sim_operator_state(), run, "", &view, &shown) == NL_OK,
              "out of memory");
    if (nl_run_retry_open(&shown, unknown_too, true, &retry) == NL_OK &&
        retry.request.plan.n_agents > 0) {
        propose_run(
            (struct nl_rollout_request){.plan = &retry.request.plan, .retry_unknown = unknown_too});
    }
    nl_run_retry_close(&retry);
    nl_retry_close(&view.retry);
}

void sim_generate_unfinished_clear(void) {
    Nodelink__V1__UnfinishedClear m = NODELINK__V1__UNFINISHED_CLEAR__INIT;
    const Nodelink__V1__UnfinishedHost *record =
        nl_state_unfinished_next(sim_operator_state(), NULL);
    char *key = sim_text("%s", record != NULL ? record->key : "job:none/none");
    m.keys = &key;
    m.n_keys = 1;
    m.until_ms = nl_state_clock_ms(sim_operator_state());
    sim_operator_propose(SIM_BODY(UNFINISHED_CLEAR), &m);
}

// Nobody renews these waiters, so the leader has to suspend them.
void sim_generate_lock_wait(void) {
    Nodelink__V1__LockWait m = NODELINK__V1__LOCK_WAIT__INIT;
    m.verb = (Nodelink__V1__LockWait__Verb)(1 + sim_below(4));
    m.key = sim_text("waiter-%u/", (unsigned)sim_below(3));
    m.lock = sim_text("%s", sim_chance(200) ? "lock" : "other");
    m.tentative = sim_chance(500);
    sim_operator_propose(SIM_BODY(LOCK_WAIT), &m);
}

void sim_generate_run_change(void) {
    Nodelink__V1__RunChange m = NODELINK__V1__RUN_CHANGE__INIT;
    unsigned open;
    const struct nl_run *run = pick_open_run(&open);
    if (run == NULL) {
        return;
    }
    m.run_id = run->id;
    m.verb = NODELINK__V1__RUN_CHANGE__VERB__PAUSE;
    if (sim_chance(250)) {
        m.verb = NODELINK__V1__RUN_CHANGE__VERB__CANCEL;
    } else if (run->state == NL_RUN_PAUSED || sim_chance(400)) {
        m.verb = NODELINK__V1__RUN_CHANGE__VERB__RESUME;
    }
    sim_operator_propose(SIM_BODY(RUN_CHANGE), &m);
}

// The leader proposes the steps that are due. This one may come at any time, like a late step from
// a former leader.
void sim_generate_run_step(void) {
    Nodelink__V1__RunStep m = NODELINK__V1__RUN_STEP__INIT;
    unsigned open;
    const struct nl_run *run = pick_open_run(&open);
    if (run != NULL) {
        m.run_id = run->id;
        m.hosts = (uint32_t)(run->version % 3);
        sim_operator_propose(SIM_BODY(RUN_STEP), &m);
    }
}

// No simulated run is large enough to be paced, so this paces about half of them.
bool __wrap_nl_run_is_paced(const struct nl_state *state, const struct nl_run *run) {
    return nl_state_has(state, NL_FEATURE_HOOKS) && run->created_ms % 2 == 1;
}

// ---- schedules -------------------------------------------------------------------------

static const Nodelink__V1__ScheduleRecord *pick_schedule(void) {
    return nl_state_schedule(sim_operator_state(), sim_pick_name("schedule", SIM_SCHEDULES));
}

void sim_generate_schedule_change(void) {
    Nodelink__V1__ScheduleChange m = NODELINK__V1__SCHEDULE_CHANGE__INIT;
    const Nodelink__V1__ScheduleRecord *record = pick_schedule();
    char error[ERROR_SIZE];
    if (record == NULL) {
        return;
    }
    m.name = record->name;
    m.verb = NODELINK__V1__SCHEDULE_CHANGE__VERB__PAUSE;
    if (sim_chance(200)) {
        m.verb = NODELINK__V1__SCHEDULE_CHANGE__VERB__REMOVE;
    } else if (record->paused) {
        m.verb = NODELINK__V1__SCHEDULE_CHANGE__VERB__RESUME;
    }
    if (nl_schedule_is_trigger(record->schedule) ||
        nl_schedule_next(record, sim_operator_now_ms(), &m.next_ms, error, sizeof error) == NL_OK) {
        sim_operator_propose(SIM_BODY(SCHEDULE_CHANGE), &m);
    }
}

// The leader fires the schedules that are due. This starts one by hand, or repeats its last due
// time, like a late command from a former leader.
void sim_generate_schedule_fire(void) {
    const Nodelink__V1__ScheduleRecord *record = pick_schedule();
    Nodelink__V1__ScheduleFire m;
    char error[ERROR_SIZE];
    if (record == NULL ||
        nl_runs_command(sim_scheduler_server(sim.current), record, sim_unique_name("manual"), &m,
                        error, sizeof error) != NL_OK) {
        return;
    }
    if (record->last_ms != 0 && !nl_schedule_is_trigger(record->schedule) && sim_chance(700)) {
        m.now = false;
        m.planned_ms = record->last_ms;
        m.next_ms = record->next_ms;
    }
    sim_operator_propose(SIM_BODY(SCHEDULE_FIRE), &m);
    nl_runs_command_close(&m);
}

static void set_clocks(uint64_t ahead_ms) {
    for (unsigned i = 0; i < sim.n; i++) {
        sim.nodes[i].wall_skew_ms = (int64_t)(ahead_ms + sim_below(500));
    }
}

// Sets all clocks ahead for a moment. After they are corrected, the leader proposes ClockRewind.
void sim_generate_clock_rewind(void) {
    sim_note("all clocks jump ahead");
    sim.counts[SIM_F_CLOCK_JUMP]++;
    set_clocks(CLOCKS_AHEAD_MS);
    sim_at(sim.now_us + SIM_S + sim_below(SIM_S), set_clocks, 0);
}
