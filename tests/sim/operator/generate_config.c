// Generates configuration changes, alone and in batches, and the deliveries of notifications.

#include "cluster/state/notify.h"
#include "common/proto/messages.h"
#include "common/proto/plan.h"
#include "tests/sim/operator/operator.h"

// Storage for one change of each kind. A builder fills its part and returns the message.
struct changes {
    Nodelink__V1__GroupSet group;
    Nodelink__V1__JobSet job;
    Nodelink__V1__ScheduleSet schedule_set;
    Nodelink__V1__Schedule schedule;
    Nodelink__V1__NotifyTargetSet target_set;
    Nodelink__V1__NotifyTarget target;
    Nodelink__V1__RoleSet role_set;
    Nodelink__V1__Role role;
    Nodelink__V1__GroupMappingSet mapping_set;
    Nodelink__V1__GroupMapping mapping;
    struct sim_plan job_plan, schedule_plan;
    char *verb, *mapped_role, *no_warn;
};

static void *build_group(struct changes *c) {
    nodelink__v1__group_set__init(&c->group);
    c->group.name = sim_pick_name("group", SIM_GROUPS);
    if (sim_chance(750)) {  // an empty selector removes the group
        c->group.selection = sim_text("host-*,!%s", sim_pick_host());
        c->group.set_by = sim_unique_name("edit");
        c->no_warn = sim_text("wide-selector");
        c->group.no_warn = &c->no_warn;
        c->group.n_no_warn = sim_chance(200);
    }
    return &c->group;
}

static void *build_job(struct changes *c) {
    nodelink__v1__job_set__init(&c->job);
    c->job.name = sim_pick_name("job", SIM_JOBS);
    if (sim_chance(800)) {  // a job without a spec is removed
        sim_plan_init(&c->job_plan);
        c->job.spec = &c->job_plan.spec;
        c->job.about = sim_unique_name("edit");
    }
    return &c->job;
}

static void randomize_times(Nodelink__V1__Schedule *schedule, uint64_t *ret_next_ms) {
    uint64_t delay_ms = 1000 + sim_below(2000);
    if (sim_chance(150)) {
        schedule->when = sim_chance(300) ? NODELINK__V1__SCHEDULE__WHEN__JOIN
                                         : NODELINK__V1__SCHEDULE__WHEN__BOOT;
        return;
    }
    *ret_next_ms = sim_operator_now_ms() + delay_ms;
    schedule->missed = (Nodelink__V1__Schedule__Missed)sim_below(3);
    schedule->overlap = (Nodelink__V1__Schedule__Overlap)sim_below(4);
    if (sim_chance(150)) {
        schedule->at_ms = *ret_next_ms;
    } else {
        schedule->every_ms = delay_ms;
    }
}

static bool has_newer_options(const Nodelink__V1__RunPlan *plan) {
    for (const struct nl_plan_field *f = NL_PLAN_FIELDS; f->name != NULL; f++) {
        if (f->version >= NL_PLAN_STEPS_VERSION && nl_message_has(&plan->base, f->name)) {
            return true;
        }
    }
    return plan->notify != NULL && plan->notify->output;
}

static void *build_schedule(struct changes *c) {
    nodelink__v1__schedule_set__init(&c->schedule_set);
    nodelink__v1__schedule__init(&c->schedule);
    sim_plan_init(&c->schedule_plan);
    sim_plan_randomize(&c->schedule_plan);
    if (c->schedule_plan.spec.job[0] != '\0') {
        c->schedule_plan.spec.cmd = sim_text("work");  // a node stores the job's current command
    }
    if (c->schedule_plan.plan.reboot || c->schedule_plan.plan.reboot_if != NULL) {
        // Otherwise the schedule would keep the hosts down for most of the simulation.
        c->schedule_plan.spec.cmd = sim_text("work");
    }
    c->schedule.name = sim_pick_name("schedule", SIM_SCHEDULES);
    c->schedule.selection = sim_pick_selector();
    c->schedule.plan = &c->schedule_plan.plan;
    // A schedule without this flag was saved by a release that had none of the newer options.
    c->schedule.deferred_defaults = has_newer_options(c->schedule.plan) || sim_chance(500);
    randomize_times(&c->schedule, &c->schedule_set.next_ms);
    c->schedule_set.schedule = &c->schedule;
    return &c->schedule_set;
}

static void *build_target(struct changes *c) {
    nodelink__v1__notify_target_set__init(&c->target_set);
    nodelink__v1__notify_target__init(&c->target);
    c->target.name = sim_pick_name("target", SIM_TARGETS);
    c->target.kind = sim_chance(500) ? NODELINK__V1__NOTIFY_TARGET__KIND__WEBHOOK
                                     : NODELINK__V1__NOTIFY_TARGET__KIND__SLACK;
    c->target.watch_agents = sim_chance(500);
    c->target.watch_nodes = sim_chance(500);
    c->target.group_wait_ms = 1 + sim_below(1000);
    c->target_set.target = &c->target;
    c->target_set.sealed = sim_secret(1);
    c->target_set.salt = sim_random();
    return &c->target_set;
}

static void *build_role(struct changes *c) {
    nodelink__v1__role_set__init(&c->role_set);
    nodelink__v1__role__init(&c->role);
    c->verb = sim_text("%s", sim_chance(700) ? "run" : "view");
    c->role.name = sim_text("deployer");
    c->role.verbs = &c->verb;
    c->role.n_verbs = 1;
    c->role_set.role = &c->role;
    return &c->role_set;
}

static void *build_mapping(struct changes *c) {
    nodelink__v1__group_mapping_set__init(&c->mapping_set);
    nodelink__v1__group_mapping__init(&c->mapping);
    c->mapped_role = sim_text("%s", sim_chance(500) ? "deployer" : "operator");
    c->mapping.group = sim_text("team");
    c->mapping.roles = &c->mapped_role;
    c->mapping.n_roles = sim_chance(800);  // a mapping without roles is removed
    c->mapping_set.mapping = &c->mapping;
    return &c->mapping_set;
}

void sim_generate_group_set(void) {
    struct changes c;
    sim_operator_propose(SIM_BODY(GROUP_SET), build_group(&c));
}

void sim_generate_job_set(void) {
    struct changes c;
    sim_operator_propose(SIM_BODY(JOB_SET), build_job(&c));
}

void sim_generate_schedule_set(void) {
    struct changes c;
    sim_operator_propose(SIM_BODY(SCHEDULE_SET), build_schedule(&c));
}

void sim_generate_target_set(void) {
    struct changes c;
    sim_operator_propose(SIM_BODY(NOTIFY_TARGET_SET), build_target(&c));
}

void sim_generate_role_set(void) {
    struct changes c;
    sim_operator_propose(SIM_BODY(ROLE_SET), build_role(&c));
}

void sim_generate_mapping_set(void) {
    struct changes c;
    sim_operator_propose(SIM_BODY(GROUP_MAPPING_SET), build_mapping(&c));
}

// A batch changes each object at most once. It fails if one of its steps removes an object that
// does not exist, or refers to a missing role.
void sim_generate_config_batch(void) {
    static const struct {
        Nodelink__V1__Command__BodyCase type;
        void *(*build)(struct changes *c);
    } KINDS[] = {
        {SIM_BODY(NOTIFY_TARGET_SET), build_target},  {SIM_BODY(ROLE_SET), build_role},
        {SIM_BODY(SCHEDULE_SET), build_schedule},     {SIM_BODY(GROUP_SET), build_group},
        {SIM_BODY(GROUP_MAPPING_SET), build_mapping}, {SIM_BODY(JOB_SET), build_job},
    };
    enum { KIND_COUNT = sizeof KINDS / sizeof KINDS[0] };
    Nodelink__V1__ConfigBatch m = NODELINK__V1__CONFIG_BATCH__INIT;
    Nodelink__V1__ConfigStep steps[KIND_COUNT], *list[KIND_COUNT];
    struct changes c;
    for (size_t i = 0; i < KIND_COUNT; i++) {
        if (sim_chance(600)) {
            nodelink__v1__config_step__init(&steps[i]);
            steps[i].body_case = (Nodelink__V1__ConfigStep__BodyCase)KINDS[i].type;
            steps[i].user_set = KINDS[i].build(&c);  // all bodies share one union of pointers
            list[m.n_steps++] = &steps[i];
        }
    }
    m.steps = list;
    sim_operator_propose(SIM_BODY(CONFIG_BATCH), &m);
}

// ---- notifications ---------------------------------------------------------------------

void sim_generate_target_change(void) {
    Nodelink__V1__NotifyTargetChange m = NODELINK__V1__NOTIFY_TARGET_CHANGE__INIT;
    m.name = sim_pick_name("target", SIM_TARGETS);
    m.verb = (Nodelink__V1__NotifyTargetChange__Verb)(1 + sim_below(4));
    m.test_id = sim_unique_name("test");
    sim_operator_propose(SIM_BODY(NOTIFY_TARGET_CHANGE), &m);
}

// Starts or ends a delivery attempt for the oldest notification of a target.
void sim_generate_notify_attempt(void) {
    Nodelink__V1__NotifyAttempt m = NODELINK__V1__NOTIFY_ATTEMPT__INIT;
    const struct nl_state *state = sim_operator_state();
    const char *target = sim_pick_name("target", SIM_TARGETS);
    const Nodelink__V1__Notification *n =
        nl_state_notify_next(state, target, NL_NOTIFY_TESTS, NULL);
    if (n == NULL) {
        n = nl_state_notify_next(state, target, NL_NOTIFY_QUEUE, NULL);
    }
    if (n == NULL) {
        return;
    }
    m.key = n->key;
    m.id = n->id;
    m.attempts = n->attempts;
    if (!n->sending) {
        m.step = NODELINK__V1__NOTIFY_ATTEMPT__STEP__START;
    } else if (sim_chance(600)) {
        m.step = NODELINK__V1__NOTIFY_ATTEMPT__STEP__DELIVERED;
    } else {
        m.step =
            (Nodelink__V1__NotifyAttempt__Step)(NODELINK__V1__NOTIFY_ATTEMPT__STEP__UNAVAILABLE +
                                                sim_below(3));
        m.error = sim_text("the receiver failed");
        m.wait_ms = sim_below(500);
    }
    sim_operator_propose(SIM_BODY(NOTIFY_ATTEMPT), &m);
}
