// Generates random histories in which hosts are relabelled, replaced, paused, lost and rebooted
// while runs, retries and overlapping runs of a schedule wait for them. An observer with its own
// view of the hosts checks that no task starts on a host outside its run's scope, and that every
// failure is recorded and reported.
//
// NL_SEED=N runs only the history with seed N.
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "cluster/state/failures.h"
#include "cluster/state/notify.h"
#include "common/base/err.h"
#include "common/proto/runs.h"
#include "tests/unit/state/generate.h"
#include "tests/unit/state/run_fixture.h"

#define KIND(name) NODELINK__V1__TASK_RESULT__KIND__##name
#define DETAIL(name) NODELINK__V1__RUN_DETAIL__RUN_DETAIL_##name

enum { SEEDS = 40, STEPS = 300, HOSTS = 4, RUNS = 200, RECORDS = 2000 };
enum { TICK_MS = 500, EVERY_MS = 8000, STUCK_MS = 15000 };

// The zone label that the cluster has assigned to a host. Every host also declares zone=eu itself.
enum zone { UNASSIGNED, EU, US, ZONES };
enum scope { BY_NAME, BY_LABEL, BY_JOB, WITH_SECRET, SCOPES };
enum { CANARY, OVERLAPPING, SCHEDULES };

struct host {
    enum zone zone;
    unsigned generation, boots;
};

// The observer's view of one run. Sets of hosts are stored as bit masks.
struct watched_run {
    char id[16];
    enum scope scope;
    unsigned generations[HOSTS];
    unsigned failed, recorded, notified;
    uint64_t failed_ms, changed_ms, version;
    bool reported_stuck, over;
};

static struct world {
    struct fx fx;
    struct generator random;
    uint64_t seed, notifications, n_records, record_ms[RECORDS];
    struct host hosts[HOSTS];
    struct watched_run runs[RUNS];
    size_t n_runs;
} w;

static struct {
    unsigned replaced, relabelled, busy, retries, early, stuck, paused_reboots, gaps;
} seen;

static char *const SCHEDULE_NAMES[SCHEDULES] = {"canary", "overlapping"};
static char *targets[] = {"ops"};

static unsigned pick(uint64_t n) {
    return (unsigned)generator_below(&w.random, n);
}

// Fails the test and prints `rule` unless `holds` is true. The deliberate defects in tests/planted,
// which verify that this test finds bugs, refer to these rule texts.
static void require(bool holds, const char *rule, const char *id) {
    if (!holds) {
        fprintf(stderr, "seed %llu, %s: %s\n", (unsigned long long)w.seed, id, rule);
        fail();
    }
}

static unsigned host_of(const char *agent) {
    return (unsigned)(agent[1] - '1');
}

static bool in_scope(enum scope scope, unsigned host) {
    enum zone zone = w.hosts[host].zone;
    return scope == BY_NAME || zone == EU || (zone == UNASSIGNED && scope != WITH_SECRET);
}

static struct watched_run *watched(const char *id) {
    return &w.runs[strtoul(id + 1, NULL, 10)];
}

// ---- the observer ------------------------------------------------------------

static void observe_task(const struct fx_effect *effect) {
    const struct nl_task *task = nl_state_task(w.fx.state, effect->id);
    const struct nl_run *run = nl_state_run(w.fx.state, task->spec->run);
    struct watched_run *r = watched(task->spec->run);
    unsigned host = host_of(task->spec->agent_id);
    bool command = strstr(task->id, "-verify") == NULL && strstr(task->id, "-boot") == NULL;
    // Check only new dispatches. Every attempt is dispatched before it ends, so retries are checked
    // too.
    if (effect->state != NL_TASK_DISPATCHED || effect->old_state == NL_TASK_DISPATCHED) {
        return;
    }
    require(r->generations[host] == w.hosts[host].generation,
            "started on a host that took the name", task->id);
    require(!command || in_scope(r->scope, host), "started on a host outside its scope", task->id);
    require(
        !run->plan->skip_busy || memchr(run->details, DETAIL(BUSY), task->spec->run_place) == NULL,
        "a rollout passed a busy canary", task->id);
}

static void observe_records(void) {
    Nodelink__V1__ListFailuresReply coverage;
    const Nodelink__V1__Failure *f = nl_state_failure_before(w.fx.state, UINT64_MAX);
    uint64_t known = w.n_records, kept = 0, expected = 0;
    nl_state_failure_coverage(w.fx.state, UINT64_MAX, &coverage);
    for (; f != NULL; f = nl_state_failure_before(w.fx.state, f->sequence)) {
        kept += f->time_ms > coverage.complete_after_ms;
        if (f->sequence <= known) {
            continue;
        }
        assert_in_range(w.n_records, 0, RECORDS - 1);
        w.record_ms[w.n_records++] = f->time_ms;
        // The failure record of a host that a schedule dropped is stored when the schedule fires,
        // so it belongs to the newest run.
        struct watched_run *r =
            strcmp(f->kind, "run") == 0 ? watched(f->id) : &w.runs[w.n_runs - 1];
        r->recorded |= strlen(f->agents) == 2 ? 1u << host_of(f->agents) : 0;
    }
    for (uint64_t i = 0; i < w.n_records; i++) {
        expected += w.record_ms[i] > coverage.complete_after_ms;
    }
    require(kept == expected, "a period with missing records counts as complete", "");
    seen.gaps += expected < w.n_records;
}

static void observe_notifications(void) {
    const Nodelink__V1__Notification *n = NULL;
    while (w.notifications < nl_state_target(w.fx.state, "ops")->sequence) {
        n = nl_state_notify_next(w.fx.state, "ops", NL_NOTIFY_QUEUE, n);
        if (n->sequence <= w.notifications) {
            continue;
        }
        struct watched_run *r = watched(n->run);
        bool stuck = strstr(n->type, ".stuck") != NULL;
        w.notifications++;
        require(!stuck || !r->reported_stuck, "reported as stuck twice", r->id);
        require(n->n_causes == n->n_agents, "a host has no cause", r->id);
        r->reported_stuck = r->reported_stuck || stuck;
        for (size_t i = 0; !stuck && i < n->n_agents; i++) {
            r->notified |= n->causes[i][0] != '\0' ? 1u << host_of(n->agents[i]) : 0;
        }
        seen.stuck += stuck;
        seen.early += strstr(n->type, ".failing") != NULL;
    }
}

static void note_failures(struct watched_run *r, const struct nl_run *run) {
    for (size_t i = 0; i < run->begun; i++) {
        unsigned host = host_of(run->plan->agents[i]);
        uint8_t mark = run->marks[i], detail = run->details[i];
        if (mark == NL_RUN_BEGUN || mark == NL_RUN_SUCCEEDED ||
            (mark == NL_RUN_SKIPPED && detail != DETAIL(BUSY)) || (r->failed & 1u << host) != 0) {
            continue;
        }
        r->failed |= 1u << host;
        require(detail != DETAIL(REPLACED) || r->generations[host] != w.hosts[host].generation,
                "the same host was refused", r->id);
        require(detail != DETAIL(OUT_OF_SCOPE) || !in_scope(r->scope, host),
                "a host inside the scope was refused", r->id);
        seen.replaced += detail == DETAIL(REPLACED);
        seen.relabelled += detail == DETAIL(OUT_OF_SCOPE);
        seen.busy += detail == DETAIL(BUSY);
    }
}

static void observe_run(struct watched_run *r, const struct nl_run *run) {
    const Nodelink__V1__ScheduleRecord *record = nl_state_schedule(w.fx.state, run->plan->schedule);
    uint64_t now = nl_state_clock_ms(w.fx.state), slack_ms = 2 * (uint64_t)TICK_MS;
    note_failures(r, run);
    r->over = run->finished_ms != 0;
    r->failed_ms = r->failed_ms == 0 && r->failed != 0 ? now : r->failed_ms;
    r->changed_ms = r->version != run->version ? now : r->changed_ms;
    r->version = run->version;
    require(r->reported_stuck || now < r->changed_ms + STUCK_MS + slack_ms,
            "a stuck run was not reported", r->id);
    if (r->failed == 0) {
        return;
    }
    require((r->failed & ~r->recorded) == 0, "a failure has no record", r->id);
    require(record == NULL || nl_schedule_health(record, now) == NL_SCHEDULE_FAILING,
            "the health hides a failure", r->id);
    require(r->notified != 0 || now < r->failed_ms + NL_NOTIFY_FAILING_MS + slack_ms,
            "the first failure was not reported in time", r->id);
    require(!r->over || r->notified == r->failed, "the last message hides a failure", r->id);
}

static void observe(void) {
    for (size_t i = 0; i < w.fx.n_effects; i++) {
        if (w.fx.effects[i].kind == NL_EFFECT_TASK) {
            observe_task(&w.fx.effects[i]);
        }
    }
    w.fx.n_effects = 0;
    observe_records();
    observe_notifications();
    for (size_t i = 0; i < w.n_runs; i++) {
        const struct nl_run *run = w.runs[i].over ? NULL : nl_state_run(w.fx.state, w.runs[i].id);
        if (run != NULL) {
            observe_run(&w.runs[i], run);
        }
    }
}

// ---- runs --------------------------------------------------------------------

struct made_plan {
    Plan plan;
    Nodelink__V1__TaskSpec spec, verify;
    Nodelink__V1__Secrets secrets;
    Nodelink__V1__Notify notify;
    uint32_t batch;
    char *agents[HOSTS];
};

static void make_plan(struct made_plan *m, enum scope scope) {
    *m = (struct made_plan){
        PLAN, SPEC, SPEC, NODELINK__V1__SECRETS__INIT, NODELINK__V1__NOTIFY__INIT, 1, {0}};
    m->spec.cmd = m->verify.cmd = (char *)"deploy";
    m->spec.job = (char *)(scope == BY_JOB ? "job" : "");
    m->spec.secrets = scope == WITH_SECRET ? &m->secrets : NULL;
    m->notify.targets = targets;
    m->notify.n_targets = 1;
    m->notify.stuck_ms = STUCK_MS;
    m->plan.spec = &m->spec;
    m->plan.notify = &m->notify;
    m->plan.agents = m->agents;
    m->plan.batches = &m->batch;
    m->plan.n_batches = pick(4) > 0;
    m->plan.verify = pick(4) == 0 ? &m->verify : NULL;
    m->plan.reboot = pick(5) == 0;
    m->plan.wait_paused = pick(2) == 0;
    m->spec.attempts = m->plan.reboot ? 0 : pick(3);
}

static struct watched_run *add_run(enum scope scope) {
    assert_in_range(w.n_runs, 0, RUNS - 1);
    struct watched_run *r = &w.runs[w.n_runs];
    snprintf(r->id, sizeof r->id, "r%u", (unsigned)w.n_runs++);
    r->scope = scope;
    for (size_t i = 0; i < HOSTS; i++) {
        r->generations[i] = w.hosts[i].generation;
    }
    return r;
}

// Starts a new run, or a retry of `retried` if that is not NULL. The state machine refuses a run
// without hosts.
static void start_run(struct watched_run *retried) {
    Nodelink__V1__RunCreate create = NODELINK__V1__RUN_CREATE__INIT;
    struct watched_run *r = add_run(retried != NULL ? retried->scope : (enum scope)pick(SCOPES));
    struct made_plan m;
    make_plan(&m, r->scope);
    for (unsigned i = 0; i < HOSTS; i++) {
        if (retried != NULL ? (retried->failed & 1u << i) != 0 : in_scope(r->scope, i)) {
            m.agents[m.plan.n_agents++] = agents[i];
        }
    }
    if (retried != NULL) {
        memcpy(r->generations, retried->generations, sizeof r->generations);
        m.plan.retry_of = retried->id;
    } else if (r->scope == BY_LABEL || r->scope == WITH_SECRET) {
        m.plan.what = (char *)(pick(2) == 0 ? "zone=eu" : "@europe");
    }
    create.run_id = r->id;
    create.plan = &m.plan;
    seen.retries += fx_do(&w.fx, RUN_CREATE, &create).code == NL_OUTCOME_OK && retried != NULL;
}

static void retry(void) {
    struct watched_run *r = &w.runs[pick(w.n_runs + 1)];
    if (r->over && nl_state_run(w.fx.state, r->id) != NULL) {
        start_run(r);
    }
}

static void fire(size_t i) {
    const Nodelink__V1__ScheduleRecord *record = nl_state_schedule(w.fx.state, SCHEDULE_NAMES[i]);
    Nodelink__V1__ScheduleFire m = NODELINK__V1__SCHEDULE_FIRE__INIT;
    if (record->next_ms > w.fx.time_ms) {
        return;
    }
    struct watched_run *r = add_run(i == CANARY ? BY_NAME : BY_LABEL);
    m.name = SCHEDULE_NAMES[i];
    m.version = record->version;
    m.planned_ms = record->next_ms;
    m.next_ms = w.fx.time_ms + EVERY_MS;
    m.run_id = r->id;
    m.agents = agents;
    m.n_agents = 2;
    if (pick(8) == 0) {
        m.dropped = &agents[2];
        m.n_dropped = m.dropped_count = 1;
        r->failed = 1u << 2;
    }
    assert_int_equal(fx_do(&w.fx, SCHEDULE_FIRE, &m).value, 1);
    observe();
}

static void lead(void) {
    for (size_t i = 0; i < w.n_runs; i++) {
        const struct nl_run *run = w.runs[i].over ? NULL : nl_state_run(w.fx.state, w.runs[i].id);
        if (run != NULL && nl_run_waits(run, w.fx.time_ms)) {
            step(&w.fx, w.runs[i].id);
            observe();
        }
    }
    for (size_t i = 0; i < SCHEDULES; i++) {
        fire(i);
    }
}

// ---- hosts -------------------------------------------------------------------

static void boot(unsigned host) {
    char id[16];
    snprintf(id, sizeof id, "boot%u", ++w.hosts[host].boots);
    fx_expect(
        fx_register(&w.fx,
                    (struct fx_hello){.agent = agents[host], .zone = "eu", .host_boot_id = id}),
        NL_OUTCOME_OK);
    const struct nl_agent *agent = nl_state_agent(w.fx.state, agents[host]);
    const struct nl_task *task = NULL;
    while ((task = nl_state_agent_task_next(w.fx.state, agent, task)) != NULL) {
        bool probe = strstr(task->id, "-boot") != NULL;
        require(!probe || task->state != NL_TASK_PENDING, "a reboot was not noticed", task->id);
        seen.paused_reboots += probe && agent->paused != NULL;
    }
    observe();
}

static void relabel(unsigned host, enum zone zone) {
    Nodelink__V1__AgentLabel m = NODELINK__V1__AGENT_LABEL__INIT;
    Nodelink__V1__Label label = NODELINK__V1__LABEL__INIT, *labels = &label;
    label.key = (char *)"zone";
    label.value = (char *)(zone == EU ? "eu" : "us");
    m.agent_id = agents[host];
    m.labels = &labels;
    m.n_labels = zone != UNASSIGNED;
    m.remove = &label.key;
    m.n_remove = zone == UNASSIGNED;
    w.hosts[host].zone = zone;
    fx_expect(fx_do(&w.fx, AGENT_LABEL, &m), NL_OUTCOME_OK);
}

static void replace(unsigned host) {
    Nodelink__V1__AgentDelete m = NODELINK__V1__AGENT_DELETE__INIT;
    m.agent_id = agents[host];
    m.connected = m.busy = true;
    fx_expect(fx_do(&w.fx, AGENT_DELETE, &m), NL_OUTCOME_OK);
    observe();
    w.hosts[host].generation++;
    w.hosts[host].zone = UNASSIGNED;
    fx_token(&w.fx, agents[host], 1);
    boot(host);
}

static void lose(unsigned host) {
    uint64_t epoch = nl_state_agent(w.fx.state, agents[host])->epoch;
    fx_disconnect(&w.fx, agents[host], epoch);
    if (pick(2) == 0) {
        fx_lost(&w.fx, agents[host], epoch);
    }
}

static void work(unsigned host) {
    const struct nl_agent *agent = nl_state_agent(w.fx.state, agents[host]);
    const struct nl_task *task = NULL;
    do {
        task = nl_state_agent_task_next(w.fx.state, agent, task);
    } while (task != NULL && task->state != NL_TASK_DISPATCHED);
    if (task != NULL && agent->connection == NL_AGENT_CONNECTED) {
        char id[NL_STATE_ID_MAX + 1];
        uint64_t epoch = agent->epoch;
        unsigned how = pick(10);
        snprintf(id, sizeof id, "%s", task->id);
        w.fx.attempt = task->attempt;
        fx_start(&w.fx, id, agents[host], epoch);
        fx_finish(&w.fx, id, agents[host], epoch, how == 0 ? KIND(TIMED_OUT) : KIND(EXITED),
                  how == 1);
    }
}

// ---- histories ---------------------------------------------------------------

static void reload(void) {
    size_t len;
    uint8_t *data = fx_snapshot(w.fx.state, &len);
    assert_int_equal(nl_state_restore(w.fx.state, data, len), NL_OK);
    fx_check(w.fx.state);
    free(data);
}

static void take_step(void) {
    unsigned what = pick(100), host = pick(HOSTS);
    if (what < 6) {
        start_run(NULL);
    } else if (what < 12) {
        retry();
    } else if (what < 22) {
        relabel(host, (enum zone)pick(ZONES));
    } else if (what < 24) {
        replace(host);
    } else if (what < 26) {
        lose(host);
    } else if (what < 34) {
        boot(host);
    } else if (what < 42) {
        fx_pause(&w.fx, agents[host], pick(4) == 0 ? "repair" : "");
    } else if (what < 44) {
        fx_prune(&w.fx, w.fx.time_ms - 30000, 0, 0);
    } else if (what < 45) {
        reload();
    } else {
        work(host);
    }
}

static void add_schedule(size_t i) {
    Nodelink__V1__Schedule schedule = NODELINK__V1__SCHEDULE__INIT;
    Nodelink__V1__ScheduleSet m = NODELINK__V1__SCHEDULE_SET__INIT;
    struct made_plan made;
    make_plan(&made, BY_NAME);
    made.plan.n_batches = 1;
    made.plan.failures_max = i == CANARY;
    schedule.name = SCHEDULE_NAMES[i];
    schedule.every_ms = EVERY_MS;
    schedule.selection = (char *)(i == CANARY ? "a[1-3]" : "a[1-3],&zone=eu");
    schedule.plan = &made.plan;
    schedule.overlap = i == CANARY ? NODELINK__V1__SCHEDULE__OVERLAP__SKIP_HOST
                                   : NODELINK__V1__SCHEDULE__OVERLAP__ALLOW;
    m.schedule = &schedule;
    m.next_ms = w.fx.time_ms + EVERY_MS;
    fx_expect(fx_do(&w.fx, SCHEDULE_SET, &m), NL_OUTCOME_OK);
}

static void configure(void) {
    Nodelink__V1__NotifyTargetSet set = NODELINK__V1__NOTIFY_TARGET_SET__INIT;
    Nodelink__V1__NotifyTarget target = NODELINK__V1__NOTIFY_TARGET__INIT;
    Nodelink__V1__GroupSet group = NODELINK__V1__GROUP_SET__INIT;
    Nodelink__V1__JobSet job = NODELINK__V1__JOB_SET__INIT;
    Nodelink__V1__TaskSpec spec = SPEC;
    target.name = targets[0];
    target.kind = NODELINK__V1__NOTIFY_TARGET__KIND__JOB;
    set.target = &target;
    group.name = (char *)"europe";
    group.selection = job.selection = (char *)"zone=eu";
    job.name = spec.cmd = (char *)"job";
    job.spec = &spec;
    fx_expect(fx_do(&w.fx, NOTIFY_TARGET_SET, &set), NL_OUTCOME_OK);
    fx_expect(fx_do(&w.fx, GROUP_SET, &group), NL_OUTCOME_OK);
    fx_expect(fx_do(&w.fx, JOB_SET, &job), NL_OUTCOME_OK);
    for (size_t i = 0; i < SCHEDULES; i++) {
        add_schedule(i);
    }
    for (unsigned i = 0; i < HOSTS; i++) {
        boot(i);
        relabel(i, EU);
    }
}

static void live(uint64_t seed) {
    memset(&w, 0, sizeof w);
    w.seed = seed;
    generator_init(&w.random, seed);
    open_fleet(&w.fx, HOSTS);
    w.fx.unchecked = true;
    w.fx.time_ms = 1000000;
    configure();
    for (int n = 0; n < STEPS; n++) {
        w.fx.time_ms += TICK_MS;
        take_step();
        observe();
        lead();
    }
    fx_check(w.fx.state);
    fx_close(&w.fx);
}

static void test_work_stays_in_scope_and_failures_are_reported(void **state) {
    const char *only = getenv("NL_SEED");
    (void)state;
    if (only != NULL) {
        live(strtoull(only, NULL, 10));
        return;
    }
    for (uint64_t seed = 1; seed <= SEEDS; seed++) {
        live(seed);
    }
    const unsigned counts[] = {seen.replaced, seen.relabelled, seen.busy,           seen.retries,
                               seen.early,    seen.stuck,      seen.paused_reboots, seen.gaps};
    for (size_t i = 0; i < sizeof counts / sizeof *counts; i++) {
        assert_in_range(counts[i], 10, UINT32_MAX);
    }
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_work_stays_in_scope_and_failures_are_reported)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
