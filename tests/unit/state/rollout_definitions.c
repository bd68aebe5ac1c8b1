// Random jobs, schedules and requests for test_rollout_model.c.
#include <stdio.h>

#include "common/proto/messages.h"
#include "tests/unit/state/rollout_world.h"

char *const JOB_NAMES[JOBS] = {"j0", "j1", "j2", "release"};
char SCHEDULE[] = "nightly";
char LOCK[] = "web";
static char PARAMETER[] = "version";

struct rules make_rules(struct world *w) {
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
    r.shares_hooks = r.before && r.after && below(w, 4) != 0;
    r.verify = r.verify || (r.shares_hooks && below(w, 3) == 0);
    r.shares_verify = r.shares_hooks && below(w, 3) == 0;
    return r;
}

static void share(const struct rules *r, enum nl_plan_extra which, struct definition *d) {
    snprintf(d->commands[which], sizeof *d->commands, "%s 0", NL_PLAN_EXTRA_NAMES[which]);
    snprintf(d->version, sizeof d->version, "RULES=%u", r->version);
    d->env[0] = d->version;
    d->of.extras[which].env = d->env;
    d->of.extras[which].n_env = 1;
}

static void define(const struct rules *r, struct definition *d) {
    Plan *plan = &d->of.plan;
    nl_plan_copy(&PLAN, &d->of);
    for (size_t i = 0; i < NL_PLAN_EXTRAS; i++) {
        snprintf(d->commands[i], sizeof *d->commands, "%s %u", NL_PLAN_EXTRA_NAMES[i], r->version);
        d->of.extras[i].cmd = d->commands[i];
        d->of.extras[i].agent_id = nl_message_text(i < NL_PLAN_HOOKS ? agents[HOSTS] : NULL);
    }
    if (r->shares_hooks) {
        share(r, NL_PLAN_BEFORE, d);
        share(r, NL_PLAN_AFTER, d);
    }
    if (r->shares_verify) {
        share(r, NL_PLAN_VERIFY, d);
    }
    d->of.spec.cmd = d->commands[NL_PLAN_EXTRAS];
    snprintf(d->of.spec.cmd, sizeof *d->commands, "command %u", r->version);
    snprintf(d->selection, sizeof d->selection, "a[%u-%u],!retired=yes", r->first_host,
             r->last_host);
    d->batch = r->batch;
    plan->spec = &d->of.spec;
    plan->batches = &d->batch;
    plan->n_batches = r->batch != 0;
    plan->pick = r->pick;
    plan->parallel = r->parallel;
    plan->failures_max = r->stop_after;
    plan->ask = r->ask;
    plan->lock = nl_message_text(r->version % 4 == 0 ? LOCK : NULL);
    plan->before = r->before ? &d->of.before : NULL;
    plan->after = r->after ? &d->of.after : NULL;
    plan->check = r->check ? &d->of.check : NULL;
    plan->verify = r->verify ? &d->of.verify : NULL;
    plan->reboot_if = r->reboot_if ? &d->of.reboot_if : NULL;
}

void ask_for(int job, const struct rules *own, struct definition *d) {
    if (job == NO_JOB) {
        define(own, d);
        return;
    }
    nl_plan_copy(&PLAN, &d->of);
    d->of.plan.spec = &d->of.spec;
    d->of.spec.job = JOB_NAMES[job];
}

void ask_for_release(struct world *w, struct definition *d, Nodelink__V1__TaskSpec *spec) {
    snprintf(d->release, sizeof d->release, "%u", ++w->versions);
    nodelink__v1__label__init(&d->parameter);
    d->parameter.key = PARAMETER;
    d->parameter.value = d->release;
    d->parameters[0] = &d->parameter;
    spec->job_parameters = d->parameters;
    spec->n_job_parameters = 1;
}

void edit_job(struct world *w, int job) {
    Nodelink__V1__JobSet m = NODELINK__V1__JOB_SET__INIT;
    Nodelink__V1__JobParameter parameter = NODELINK__V1__JOB_PARAMETER__INIT;
    Nodelink__V1__JobParameter *parameters[] = {&parameter};
    struct definition d;
    char *names[PARTS_MAX];
    if (job != RELEASE) {
        w->now.jobs[job] = make_rules(w);
        define(&w->now.jobs[job], &d);
        m.selection = d.selection;
    } else {
        // Half of the edits change only the parameter's default.
        bool keeps_steps = w->now.n_steps > 0 && below(w, 2) == 0;
        size_t first = keeps_steps ? w->now.steps[0] : below(w, PARTS_MAX);
        nl_plan_copy(&PLAN, &d.of);
        d.of.spec.cmd = (char *)"steps";
        d.of.plan.steps = names;
        d.of.plan.n_steps = w->now.n_steps = keeps_steps ? w->now.n_steps : 2 + below(w, 2);
        for (size_t i = 0; i < w->now.n_steps; i++) {
            w->now.steps[i] = (first + i) % PARTS_MAX;
            names[i] = JOB_NAMES[w->now.steps[i]];
        }
    }
    d.of.plan.spec = NULL;
    snprintf(d.release, sizeof d.release, "%u", ++w->versions);
    parameter.name = PARAMETER;
    parameter.default_value = d.release;
    parameter.has_default = true;
    m.parameters = parameters;
    m.n_parameters = 1;
    w->now.edits++;
    m.name = JOB_NAMES[job];
    m.spec = &d.of.spec;
    m.rollout = &d.of.plan;
    fx_expect(fx_do(w->fx, JOB_SET, &m), NL_OUTCOME_OK);
    for (size_t i = 0; i < w->now.observer.n_runs; i++) {
        const struct watched_run *r = &w->now.observer.runs[i];
        w->now.observer.seen->edited_runs += !r->ended && r->job == job;
    }
}

int choose_job(struct world *w) {
    static const int CHOICES[] = {NO_JOB, NO_JOB, 0, 1, 2, RELEASE, RELEASE, RELEASE};
    return CHOICES[below(w, sizeof CHOICES / sizeof *CHOICES)];
}

void edit_schedule(struct world *w) {
    Nodelink__V1__Schedule schedule = NODELINK__V1__SCHEDULE__INIT;
    Nodelink__V1__ScheduleSet m = NODELINK__V1__SCHEDULE_SET__INIT;
    struct definition d;
    w->now.job_of_schedule = choose_job(w);
    w->now.of_schedule = make_rules(w);
    ask_for(w->now.job_of_schedule, &w->now.of_schedule, &d);
    if (w->now.job_of_schedule != NO_JOB) {
        d.of.spec.cmd = (char *)"outdated 0";
    }
    schedule.name = SCHEDULE;
    schedule.every_ms = LONG_WAIT_MS;
    schedule.selection = (char *)"*";
    schedule.plan = &d.of.plan;
    schedule.deferred_defaults = true;
    schedule.overlap = (Nodelink__V1__Schedule__Overlap)below(w, 4);
    m.schedule = &schedule;
    m.next_ms = w->fx->time_ms + LONG_WAIT_MS;
    fx_expect(fx_do(w->fx, SCHEDULE_SET, &m), NL_OUTCOME_OK);
}
