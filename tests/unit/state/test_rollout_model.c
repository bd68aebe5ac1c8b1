// Generates random histories of rollouts with pick, hooks, reboot_if, steps, parameters and locks.
// The node's planner plans each run and retry. Jobs and a schedule share hooks and are edited
// meanwhile, selectors change, clients wait for the lock, approvals are repeated, and hosts, owners
// and the cluster have faults. rollout_observer.h checks the guarantees.
//
// NL_SEED=N runs only the history with seed N, and prints it. NL_SEEDS=N runs N histories.
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "cluster/state/failures.h"
#include "cluster/state/runs/pauses.h"
#include "cluster/state/runs/unfinished.h"
#include "common/base/err.h"
#include "common/proto/messages.h"
#include "common/proto/rerun.h"
#include "server/jobs/rollout.h"
#include "tests/unit/state/rollout_world.h"

#define VERB(name) NODELINK__V1__RUN_CHANGE__VERB__##name

enum { SEEDS = 200, STEPS = 250, OPEN_RUNS_MAX = 3, FINISHING_RETRIES = 3, FINISHED_CHAINS = 2 };

static char USER[] = "ann", LIMITED_ROLE[] = "releases";
static struct coverage seen;
static char refusal[NL_SAVED_JOB_WHY];  // the planner's last one

// ---- starting runs -----------------------------------------------------------

// Describes the next run by the current definitions. It counts once n_runs is raised. Returns NULL
// if there are enough runs. `service` is for a run without a job.
static struct watched_run *draft_run(struct world *w, int job, const struct rules *own,
                                     unsigned service) {
    struct observer *o = &w->now.observer;
    size_t open = 0;
    for (size_t i = 0; i < o->n_runs; i++) {
        open += !o->runs[i].ended;
    }
    if (o->n_runs == RUNS || open >= OPEN_RUNS_MAX) {
        return NULL;
    }
    struct watched_run *r = &o->runs[o->n_runs];
    *r = (struct watched_run){.job = job,
                              .root = o->n_runs,
                              .n_parts = job == RELEASE ? w->now.n_steps : 1,
                              .edits = w->now.edits};
    snprintf(r->id, sizeof r->id, "r%u", (unsigned)o->n_runs);
    for (size_t i = 0; i < r->n_parts; i++) {
        struct part *p = &r->parts[i];
        size_t of = job == RELEASE ? w->now.steps[i] : (size_t)job;
        p->rules = job == NO_JOB ? *own : w->now.jobs[of];
        p->service = job == NO_JOB ? service : (unsigned)of;
        if (p->service >= FIRST_RUN_SERVICE && p->rules.shares_hooks) {
            p->service = SHARED_SERVICE;
        }
        p->selected = hosts_in_range(&p->rules) & ~absent_hosts(w);
    }
    return r;
}

// Lists the hosts that any step selects. An ephemeral host that is gone remains selected.
static size_t select_hosts(const struct world *w, const struct watched_run *r, char *ret[HOSTS]) {
    size_t n = 0;
    for (size_t i = 0; i < HOSTS; i++) {
        const struct nl_agent *agent = nl_state_agent(w->fx->state, agents[i]);
        unsigned hosts = 0;
        for (size_t k = 0; k < r->n_parts; k++) {
            hosts |= hosts_in_range(&r->parts[k].rules) & ~w->now.retired & ~r->excluded;
        }
        if ((hosts >> i & 1) != 0 && agent != NULL && agent->connection != NL_AGENT_DELETED) {
            ret[n++] = agents[i];
        }
    }
    return n;
}

static void count_run(struct world *w, struct watched_run *r) {
    struct observer *o = &w->now.observer;
    o->n_runs++;
    if (nl_state_run(w->fx->state, r->id)->plan->lock[0] != '\0') {
        note_lock_taken(w, r->id);
    }
    for (size_t i = 0; i < HOSTS; i++) {
        const struct nl_agent *agent = nl_state_agent(w->fx->state, agents[i]);
        r->replaced |= (unsigned)(agent == NULL || agent->connection == NL_AGENT_DELETED) << i;
    }
    r->replaced |= o->runs[r->root].replaced;
    const Nodelink__V1__UnfinishedHost *record = NULL;
    while (o->traces && (record = nl_state_unfinished_next(w->fx->state, record)) != NULL) {
        fprintf(stderr, "%s starts while %s is unfinished by %s: %s\n", r->id, record->key,
                record->run, record->reason);
    }
    const struct watched_run *first = &o->runs[r->root];
    o->rare[HOST_LEAVES_EXPIRED_CHAIN] |= nl_state_run(w->fx->state, first->id) == NULL &&
                                          (absent_hosts(w) & first->parts[0].selected) != 0;
    observe_start(o, r, absent_hosts(w) | r->replaced);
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
    sign(&asked->spec, r->of_user ? w->now.user_id : 0);
    for (size_t i = 0; i < NL_PLAN_EXTRAS; i++) {
        sign(&asked->extras[i], r->of_user ? w->now.user_id : 0);
    }
    const struct nl_rollout_request request = {.plan = &asked->plan,
                                               .who = r->of_user ? &ANN : &ADMIN,
                                               .retry_unknown = retry_unknown,
                                               .overwrite_newer = r->overwrites};
    enum nl_outcome_code code = NL_OUTCOME_NOTHING;
    if (nl_rollout_make(w->fx->state, &request, &rollout) != NL_OK) {
        snprintf(refusal, sizeof refusal, "%s", rollout.why);
        seen.refused_old_retries += strstr(refusal, "would undo") != NULL;
    } else {
        m.run_id = r->id;
        m.plan = &rollout.made.plan;
        code = fx_do(w->fx, RUN_CREATE, &m).code;
    }
    nl_rollout_close(&rollout);
    require(&w->now.observer, code != NL_OUTCOME_INVALID, "the planner made an invalid plan",
            r->id);
    if (code == NL_OUTCOME_OK) {
        count_run(w, r);
    }
    return code == NL_OUTCOME_OK;
}

static struct watched_run *choose_run(struct world *w, bool ended) {
    struct observer *o = &w->now.observer;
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

// Leaves out the hosts that are out of service, as an operator in a hurry does, or any others.
static void narrow_selector(struct world *w, struct watched_run *r) {
    const struct observer *o = &w->now.observer;
    uint32_t how = below(w, 4);
    for (size_t i = 0; how == 0 && i < o->n_services; i++) {
        r->excluded |= o->services[i].stranded;
    }
    if (how == 1) {
        r->excluded = 1u << below(w, HOSTS);
    }
    for (size_t i = 0; i < r->n_parts; i++) {
        r->parts[i].selected &= ~r->excluded;
    }
}

// Some runs repeat the hooks of an earlier one, as a rollback does.
static void start_run(struct world *w) {
    const struct watched_run *earlier = choose_run(w, true);
    struct rules own = make_rules(w);
    unsigned service = FIRST_RUN_SERVICE + (unsigned)w->now.observer.n_runs;
    int job = choose_job(w);
    if (earlier != NULL && earlier->parts[0].service != SCHEDULE_SERVICE && below(w, 2) == 0) {
        job = earlier->job;
        own = earlier->parts[0].rules;
        service = earlier->parts[0].service;
    }
    struct watched_run *r = draft_run(w, job, &own, service);
    struct definition d;
    char *hosts[HOSTS];
    if (r == NULL) {
        return;
    }
    narrow_selector(w, r);
    ask_for(r->job, &own, &d);
    if (job != NO_JOB && below(w, 2) == 0) {
        ask_for_release(w, &d, &d.of.spec);
    }
    d.of.plan.agents = hosts;
    d.of.plan.n_agents = select_hosts(w, r, hosts);
    r->of_user = below(w, 4) == 0;
    if (d.of.plan.n_agents > 0) {
        submit(w, r, &d.of, false);
    }
}

static void fire_schedule(struct world *w) {
    const Nodelink__V1__ScheduleRecord *record = nl_state_schedule(w->fx->state, SCHEDULE);
    Nodelink__V1__ScheduleFire m = NODELINK__V1__SCHEDULE_FIRE__INIT;
    struct watched_run *r =
        draft_run(w, w->now.job_of_schedule, &w->now.of_schedule, SCHEDULE_SERVICE);
    struct nl_rollout rollout;
    char *hosts[HOSTS];
    size_t n = r != NULL ? select_hosts(w, r, hosts) : 0;
    if (n == 0) {
        return;
    }
    if (nl_rollout_of_schedule(w->fx->state, record->schedule, hosts, n, &rollout) == NL_OK) {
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
        fx_do(w->fx, SCHEDULE_FIRE, &m);
    }
    nl_rollout_close(&rollout);
    if (nl_state_run(w->fx->state, r->id) != NULL) {
        count_run(w, r);
        seen.firings++;
    }
}

enum retry_result { RETRY_STARTED, RETRY_REFUSED, RETRY_NOT_NEEDED };

// Builds the request as a client does. With `calm`, it is an administrator's and changes nothing.
static enum retry_result retry_run(struct world *w, const struct watched_run *of, bool calm) {
    const struct nl_run *run = of != NULL ? nl_state_run(w->fx->state, of->id) : NULL;
    struct watched_run *r =
        run != NULL ? draft_run(w, of->job, &of->parts[0].rules, of->parts[0].service) : NULL;
    Nodelink__V1__Run shown = NODELINK__V1__RUN__INIT;
    uint8_t marks[HOSTS * PARTS_MAX];
    struct nl_run_retry retry;
    struct definition d;
    bool unknown_too = calm || below(w, 2) == 0;
    if (r == NULL) {
        return RETRY_NOT_NEEDED;
    }
    assert_int_equal(nl_run_latest_marks(w->fx->state, run, marks), NL_OK);
    shown.id = run->id;
    shown.plan = run->plan;
    shown.marks = (ProtobufCBinaryData){run->plan->n_agents, marks};
    assert_int_equal(nl_run_retry_open(&shown, unknown_too, true, &retry), NL_OK);
    r->root = of->root;
    r->retried = (size_t)(of - w->now.observer.runs);
    r->overwrites = calm || below(w, 4) == 0;
    r->of_user = !calm && below(w, 4) == 0;
    if (!calm && of->job != NO_JOB && below(w, 4) == 0) {
        ask_for_release(w, &d, &retry.request.spec);
    }
    enum retry_result result = RETRY_NOT_NEEDED;
    if (retry.request.plan.n_agents > 0) {
        result = submit(w, r, &retry.request, unknown_too) ? RETRY_STARTED : RETRY_REFUSED;
    }
    nl_run_retry_close(&retry);
    return result;
}

// ---- operators ---------------------------------------------------------------

static bool resume(struct world *w, struct watched_run *r, uint32_t pause) {
    Nodelink__V1__RunChange m = NODELINK__V1__RUN_CHANGE__INIT;
    m.run_id = r->id;
    m.verb = VERB(RESUME);
    m.if_pause = pause;
    return fx_do(w->fx, RUN_CHANGE, &m).code == NL_OUTCOME_OK;
}

// Repeats the last approval, as a colleague or a client's retry would, and then gives a new one.
static void approve(struct world *w, struct watched_run *r) {
    uint32_t pause = nl_run_pause(w->fx->state, nl_state_run(w->fx->state, r->id));
    if (r->approved != 0) {
        require(&w->now.observer, !resume(w, r, r->approved), "an approval counted twice", r->id);
        seen.repeated_approvals += pause != 0;
        settle(w);
    }
    if (pause != 0 && resume(w, r, pause)) {
        r->approved = pause;
        r->approvals++;
        for (size_t i = 0; i < r->n_parts; i++) {
            w->now.observer.runs[r->root].parts[i].unapproved = false;
        }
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
        r->cancelled |= change(w->fx, r->id, VERB(CANCEL)).code == NL_OUTCOME_OK;
    } else if (how == 1) {
        change(w->fx, r->id, VERB(PAUSE));
    } else {
        approve(w, r);
    }
}

static void set_held(struct world *w, bool held) {
    for (size_t i = 0; i < w->now.observer.n_runs; i++) {
        w->now.observer.runs[i].held = held;
    }
}

static void release_hold(struct world *w) {
    Nodelink__V1__HoldRelease m = NODELINK__V1__HOLD_RELEASE__INIT;
    set_held(w, false);
    fx_do(w->fx, HOLD_RELEASE, &m);
}

static void back_up(struct world *w) {
    free(w->backup);
    w->backup = fx_snapshot(w->fx->state, &w->backup_len);
    w->saved = w->now;
}

// Goes back to the last backup. Without one, the cluster is recovered from its present state.
static void restore(struct world *w) {
    if (w->backup == NULL) {
        back_up(w);
    }
    require(&w->now.observer, nl_state_restore(w->fx->state, w->backup, w->backup_len) == NL_OK,
            "a backup cannot be loaded", "");
    balancer_restore(&w->saved.observer, &w->now.observer);
    seen.restores += w->now.observer.n_runs > w->saved.observer.n_runs;
    w->now = w->saved;
    for (size_t i = 0; i < w->now.observer.n_runs; i++) {
        const struct watched_run *r = &w->now.observer.runs[i];
        w->now.observer.rare[RESTORE_IN_REPEATED_CHECK] |=
            !r->ended && r->first_check != 0 && r->first_check < r->n_parts &&
            r->parts[r->first_check - 1].active > 0 && r->parts[r->first_check - 1].commanded == 0;
    }
    free(w->backup);
    w->backup = NULL;
    set_held(w, true);
    assert_int_equal(nl_state_hold(w->fx->state), NL_OK);
}

// Gives the user all rights, the right to run only the jobs, or no right to run anything.
static void set_rights(struct world *w) {
    static const char *const ROLES[] = {"admin", LIMITED_ROLE, LIMITED_ROLE, "viewer"};
    fx_user(w->fx, USER, ROLES[below(w, sizeof ROLES / sizeof *ROLES)], w->now.user_id);
}

static void add_limited_role(struct world *w) {
    Nodelink__V1__Role role = NODELINK__V1__ROLE__INIT;
    Nodelink__V1__RoleSet m = NODELINK__V1__ROLE_SET__INIT;
    char *verbs[] = {(char *)"view", (char *)"run"};
    char *jobs[JOBS];
    memcpy((void *)jobs, (const void *)JOB_NAMES, sizeof jobs);
    role.name = LIMITED_ROLE;
    role.verbs = verbs;
    role.n_verbs = sizeof verbs / sizeof *verbs;
    role.jobs = jobs;
    role.n_jobs = JOBS;
    m.role = &role;
    fx_expect(fx_do(w->fx, ROLE_SET, &m), NL_OUTCOME_OK);
}

// Removes the user, and gives the name to a new one.
static void replace_user(struct world *w) {
    Nodelink__V1__AccessRemove m = NODELINK__V1__ACCESS_REMOVE__INIT;
    m.user = USER;
    for (size_t i = 0; i < w->now.observer.n_runs; i++) {
        w->now.observer.runs[i].owner_removed = w->now.observer.runs[i].of_user;
    }
    fx_do(w->fx, ACCESS_REMOVE, &m);
    settle(w);
    w->now.user_id++;
    set_rights(w);
}

// An operator repairs a host on which no run is at work, and clears its records.
static void clear_by_hand(struct world *w, size_t host) {
    Nodelink__V1__UnfinishedClear m = NODELINK__V1__UNFINISHED_CLEAR__INIT;
    char *keys[SERVICES];
    if (choose_run(w, false) != NULL) {
        return;
    }
    m.keys = keys;
    m.until_ms = w->fx->time_ms;
    const Nodelink__V1__UnfinishedHost *record = NULL;
    while ((record = nl_state_unfinished_next(w->fx->state, record)) != NULL) {
        keys[m.n_keys] = record->key;
        m.n_keys += strcmp(record->agent, agents[host]) == 0;
    }
    fx_do(w->fx, UNFINISHED_CLEAR, &m);
    balancer_forget(&w->now.observer, 1u << host);
}

// Successes expire at once, and failures after a random time.
static void prune(struct world *w) {
    Nodelink__V1__TaskPrune m = NODELINK__V1__TASK_PRUNE__INIT;
    m.finished_before_ms = w->fx->time_ms;
    m.failed_before_ms = w->fx->time_ms - below(w, 100000);
    m.failed_keep_max = m.limit = 100000;
    fx_do(w->fx, TASK_PRUNE, &m);
    const Nodelink__V1__Failure *failure = NULL;
    while ((failure = nl_state_failure_before(
                w->fx->state, failure != NULL ? failure->sequence : UINT64_MAX)) != NULL) {
        require(&w->now.observer,
                strcmp(failure->kind, "run") != 0 || nl_state_run(w->fx->state, failure->id),
                "a run expired before its failure", failure->id);
    }
}

static void reload(struct world *w) {
    uint8_t before[NL_STATE_HASH_LEN], after[NL_STATE_HASH_LEN];
    size_t len;
    uint8_t *data = fx_snapshot(w->fx->state, &len);
    nl_state_hash(w->fx->state, before);
    int rv = nl_state_restore(w->fx->state, data, len);
    free(data);
    require(&w->now.observer, rv == NL_OK, "a snapshot cannot be loaded", "");
    nl_state_hash(w->fx->state, after);
    assert_memory_equal(before, after, sizeof before);
    fx_check(w->fx->state);
}

// ---- histories ---------------------------------------------------------------

static void lead(struct world *w) {
    w->fx->time_ms += 100 + below(w, 200);
    for (size_t i = 0; i < w->now.observer.n_runs; i++) {
        const struct watched_run *r = &w->now.observer.runs[i];
        if (!r->ended && nl_run_waits(nl_state_run(w->fx->state, r->id), w->fx->time_ms)) {
            step(w->fx, r->id);
            settle(w);
        }
    }
}

static void check_schedule_health(struct world *w) {
    const struct history *h = &w->now;
    unsigned out = h->observer.services[SCHEDULE_SERVICE].abandoned;
    for (size_t i = 0; i < PARTS_MAX; i++) {
        bool is_step = h->job_of_schedule == RELEASE && i < h->n_steps;
        out |= is_step ? h->observer.services[h->steps[i]].abandoned : 0;
        out |= h->job_of_schedule == (int)i ? h->observer.services[i].abandoned : 0;
    }
    if (out == 0) {
        return;
    }
    struct nl_schedule_view view;
    nl_state_schedule_view(w->fx->state, nl_state_schedule(w->fx->state, SCHEDULE), &view);
    require(&h->observer, nl_schedule_health(&view.record, 0) != NL_SCHEDULE_OK,
            "a schedule is ok while one of its hosts is out of service", SCHEDULE);
    seen.unhealthy_schedules++;
}

static void operate(struct world *w, uint32_t what) {
    if (what < 16) {
        start_run(w);
    } else if (what < 24) {
        fire_schedule(w);
    } else if (what < 60) {
        retry_run(w, choose_run(w, true), false);
    } else if (what < 100) {
        change_run(w);
    } else if (what < 106) {
        edit_job(w, (int)below(w, JOBS));
    } else if (what < 108) {
        edit_schedule(w);
    } else if (what < 110) {
        clear_by_hand(w, below(w, HOSTS));
    } else if (what < 112) {
        set_rights(w);
    } else if (what < 113) {
        replace_user(w);
    } else {
        release_hold(w);
    }
}

static void disturb(struct world *w, uint32_t what) {
    if (what < 14) {
        disturb_agent(w);
    } else if (what < 19) {
        relabel(w, below(w, HOSTS), what == 14);
    } else if (what < 35) {
        report_late_result(w);
    } else if (what < 36) {
        reload(w);
    } else if (what < 37) {
        back_up(w);
    } else if (what < 38) {
        restore(w);
    } else if (what < 39) {
        prune(w);
    } else if (what < 40) {
        w->fx->time_ms += LONG_WAIT_MS;
    } else {
        bring_back(w, below(w, AGENTS));
    }
}

static void take_step(struct world *w) {
    enum { OPERATE = 125, DISTURB = 100 };
    uint32_t what = below(w, 400);
    if (below(w, 8) == 0) {
        move_waiters(w);
    }
    if (what < OPERATE) {
        operate(w, what);
    } else if (what < OPERATE + DISTURB) {
        disturb(w, what - OPERATE);
    } else {
        for (int n = 0; n < AGENTS; n++) {
            work(w, below(w, AGENTS), false);
        }
    }
    settle(w);
}

// Checks that every run ends if there are no more faults.
static void let_runs_end(struct world *w) {
    struct watched_run *r;
    settle(w);
    for (int round = 0; (r = choose_run(w, false)) != NULL; round++) {
        require(&w->now.observer, round < 1000, "it never ends", r->id);
        approve(w, r);
        settle(w);
        for (size_t i = 0; i < AGENTS; i++) {
            bring_back(w, i);
            work(w, i, true);
        }
        lead(w);
    }
}

static unsigned count_hosts(unsigned hosts) {
    return (unsigned)__builtin_popcount(hosts);
}

// Returns the hosts of step `i` that have not succeeded and have not left. A retry without
// --retry-unknown has left the unknown hosts to the earlier run.
static unsigned open_hosts_of(const struct world *w, const struct watched_run *r, size_t i) {
    const struct watched_run *first = &w->now.observer.runs[r->root];
    const struct part *p = &first->parts[i];
    return p->selected & ~chain_successes(&w->now.observer, r, i) & ~absent_hosts(w) &
           ~first->replaced & ~p->excused & r->parts[i].listed;
}

// Whether so many hosts have left that a step cannot succeed. Only a new run can do the job then.
static bool has_lost_a_step(const struct world *w, const struct watched_run *r) {
    const struct watched_run *first = &w->now.observer.runs[r->root];
    for (size_t i = 0; i < first->n_parts; i++) {
        uint32_t pick = first->parts[i].rules.pick;
        pick = r->parts[i].rules.pick > pick ? r->parts[i].rules.pick : pick;
        unsigned usable = chain_successes(&w->now.observer, r, i) | open_hosts_of(w, r, i);
        // If an edit has added `pick`, only the hosts that a retry still had can count.
        if (first->parts[i].rules.pick == 0 && count_hosts(open_hosts_of(w, r, i)) < pick) {
            return true;
        }
        if (count_hosts(usable) < (pick != 0 ? pick : 1)) {
            return true;
        }
    }
    return false;
}

// A retry may also be refused if its job has changed, or if all its remaining hosts have left.
static bool may_refuse_retry(const struct world *w, const struct watched_run *r) {
    const struct watched_run *first = &w->now.observer.runs[r->root];
    unsigned remaining = 0;
    for (size_t i = 0; i < first->n_parts; i++) {
        uint32_t pick = first->parts[i].rules.pick;
        if (pick == 0 || count_hosts(chain_successes(&w->now.observer, r, i)) < pick) {
            remaining |= open_hosts_of(w, r, i) & ~settled_hosts(&w->now.observer, r, i);
        }
    }
    return remaining == 0 || (first->job != NO_JOB && first->edits != w->now.edits);
}

// Retries the latest run of a chain until it succeeds.
static void finish_job(struct world *w, const struct watched_run *r) {
    struct observer *o = &w->now.observer;
    for (const struct watched_run *later = r; later < o->runs + o->n_runs; later++) {
        r = later->root == r->root ? later : r;
    }
    for (int n = 0; !r->succeeded && !has_lost_a_step(w, r); n++) {
        require(o, n < FINISHING_RETRIES, "retries do not finish the job", r->id);
        // Only an operator can put back a host whose job has lost its `after` command, or that
        // another job has left half updated.
        for (size_t i = 0; i < r->n_parts * HOSTS; i++) {
            const struct part *p = &r->parts[i / HOSTS];
            if ((n > 0 && !p->rules.after && o->services[p->service].had_after) ||
                (p->kept_out >> i % HOSTS & 1) != 0) {
                clear_by_hand(w, i % HOSTS);
            }
        }
        enum retry_result result = retry_run(w, r, true);
        require(o, result != RETRY_REFUSED || may_refuse_retry(w, r),
                "a retry was refused although it could finish the job", refusal);
        if (result != RETRY_STARTED) {
            return;
        }
        r = &o->runs[o->n_runs - 1];
        let_runs_end(w);
        seen.finishing_retries += r->succeeded;
    }
}

static void calm_down(struct world *w) {
    silence_waiters(w);
    release_hold(w);
    let_runs_end(w);
    for (size_t i = 0; i < AGENTS; i++) {
        bring_back(w, i);
    }
    for (size_t i = w->now.observer.n_runs, n = 0; i > 0 && n < FINISHED_CHAINS; i--) {
        const struct watched_run *r = &w->now.observer.runs[i - 1];
        if (!r->succeeded) {
            finish_job(w, r);
            n++;
        }
    }
}

static void live(struct world *w) {
    generator_init(&w->random, w->now.observer.seed);
    open_fleet(w->fx, AGENTS);
    w->fx->unchecked = true;
    w->fx->time_ms = 1000000;
    add_limited_role(w);
    fx_user(w->fx, USER, "admin", ++w->now.user_id);
    open_hosts(w);
    for (int job = 0; job < JOBS; job++) {
        edit_job(w, job);
    }
    edit_schedule(w);
    for (int n = 0; n < STEPS; n++) {
        take_step(w);
        if (w->reloads_always) {
            reload(w);
        }
        lead(w);
        check_schedule_health(w);
    }
    calm_down(w);
    reload(w);
    fx_close(w->fx);
    free(w->backup);
}

static uint64_t number_from_env(const char *name, uint64_t otherwise) {
    const char *text = getenv(name);
    return text != NULL ? strtoull(text, NULL, 10) : otherwise;
}

// Returns which rare situations occurred. The result is valid until the next call.
static const bool *run_history(uint64_t seed, bool traces, bool reloads_always) {
    static struct world world;
    static struct fx fx;
    memset(&world, 0, sizeof world);
    world.fx = &fx;
    world.reloads_always = reloads_always;
    world.now.observer.seed = seed;
    world.now.observer.traces = traces;
    world.now.observer.seen = &seen;
    live(&world);
    return world.now.observer.rare;
}

// A change to the engine or the model gives a seed another history. To find new seeds, run many
// histories with NL_SEEDS, which prints them.
static void test_rare_histories(void **state) {
    static const uint64_t SEED_OF[RARE_SITUATIONS] = {
        [HOST_LEAVES_EXPIRED_CHAIN] = 221,    [BOOT_AFTER_LOST_COMMAND] = 432,
        [LATE_SUCCESS_BEFORE_VERIFY] = 116,   [LATE_SUCCESS_OF_REBOOT] = 367,
        [RESTORE_IN_REPEATED_CHECK] = 241,    [NEXT_CHECK_FAILS_IN_RETRY] = 2156,
        [RETRIES_PICK_DIFFERENT_HOSTS] = 108,
    };
    (void)state;
    for (size_t i = 0; i < RARE_SITUATIONS; i++) {
        if (!run_history(SEED_OF[i], false, true)[i]) {
            fail_msg("situation %zu of enum rare did not occur; find a new seed", i);
        }
    }
}

static void test_rollouts_keep_their_guarantees(void **state) {
    uint64_t first = number_from_env("NL_SEED", 1);
    uint64_t n = number_from_env("NL_SEEDS", getenv("NL_SEED") != NULL ? 1 : SEEDS);
    unsigned printed[RARE_SITUATIONS] = {0};
    (void)state;
    for (uint64_t seed = first; seed < first + n; seed++) {
        const bool *rare = run_history(seed, n == 1, false);
        for (size_t i = 0; n > SEEDS && i < RARE_SITUATIONS; i++) {
            if (rare[i] && printed[i]++ < 5) {
                print_message("situation %zu of enum rare occurs with seed %llu\n", i,
                              (unsigned long long)seed);
            }
        }
    }
    unsigned counts[sizeof seen / sizeof(unsigned)];
    memcpy(counts, &seen, sizeof counts);
    for (size_t i = 0; n >= SEEDS && i < sizeof counts / sizeof *counts; i++) {
        if (counts[i] < 10) {
            fail_msg("situation %zu of struct coverage occurred only %u times", i + 1, counts[i]);
        }
    }
}

int main(void) {
    const struct CMUnitTest tests[] = {cmocka_unit_test(test_rollouts_keep_their_guarantees),
                                       cmocka_unit_test(test_rare_histories)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
