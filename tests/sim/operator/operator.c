// Chooses the operator's next command and proposes it through a random node.

#include "tests/sim/operator/operator.h"

#include <limits.h>
#include <stdarg.h>
#include <stdio.h>
#include <string.h>

#include "common/base/err.h"

enum {
    THINK_US = 40 * SIM_MS,
    CLEAN_UP_US = 300 * SIM_MS,
    PROGRESS_US = 90 * SIM_S,
    TIMEOUT_MS = 3000,
    REPEAT_PER_MILLE = 80,
    TEXTS = 128,
    TEXT_SIZE = 128,
    SECRET_SIZE = 32,
};

static const char FINAL_SCHEDULE[] = "final";

static const struct generator_row {
    unsigned weight;
    Nodelink__V1__Command__BodyCase type;
    void (*generate)(void);
} GENERATORS[] = {
    {24, SIM_BODY(RUN_CREATE), sim_generate_run_create},
    {10, SIM_BODY(RUN_CREATE), sim_generate_run_retry},
    {30, SIM_BODY(RUN_CHANGE), sim_generate_run_change},
    {4, SIM_BODY(RUN_STEP), sim_generate_run_step},
    {2, SIM_BODY(UNFINISHED_CLEAR), sim_generate_unfinished_clear},
    {2, SIM_BODY(LOCK_WAIT), sim_generate_lock_wait},
    {8, SIM_BODY(SCHEDULE_SET), sim_generate_schedule_set},
    {6, SIM_BODY(SCHEDULE_CHANGE), sim_generate_schedule_change},
    {10, SIM_BODY(SCHEDULE_FIRE), sim_generate_schedule_fire},
    {1, SIM_BODY(CLOCK_REWIND), sim_generate_clock_rewind},
    {6, SIM_BODY(GROUP_SET), sim_generate_group_set},
    {6, SIM_BODY(JOB_SET), sim_generate_job_set},
    {10, SIM_BODY(CONFIG_BATCH), sim_generate_config_batch},
    {3, SIM_BODY(CONFIG_BATCH), sim_generate_release},
    {4, SIM_BODY(NOTIFY_TARGET_SET), sim_generate_target_set},
    {6, SIM_BODY(NOTIFY_TARGET_CHANGE), sim_generate_target_change},
    {20, SIM_BODY(NOTIFY_ATTEMPT), sim_generate_notify_attempt},
    {3, SIM_BODY(ROLE_SET), sim_generate_role_set},
    {4, SIM_BODY(GROUP_MAPPING_SET), sim_generate_mapping_set},
    {6, SIM_BODY(USER_INVITE), sim_generate_user_invite},
    {6, SIM_BODY(INVITATION_REDEEM), sim_generate_invitation_redeem},
    {3, SIM_BODY(USER_TOKEN_USE), sim_generate_token_use},
    {4, SIM_BODY(SSO_LOGIN), sim_generate_sso_login},
    {3, SIM_BODY(USER_LINK), sim_generate_user_link},
    {2, SIM_BODY(ACCESS_REMOVE), sim_generate_user_remove},
    {5, SIM_BODY(JOIN_TOKEN_CREATE), sim_generate_join_token_create},
    {2, SIM_BODY(JOIN_TOKEN_REVOKE), sim_generate_join_token_revoke},
    {12, SIM_BODY(AGENT_JOIN), sim_generate_agent_join},
    {10, SIM_BODY(AGENT_LABEL), sim_generate_agent_label},
    {10, SIM_BODY(AGENT_PAUSE), sim_generate_agent_pause},
    {8, SIM_BODY(AGENT_MACHINE), sim_generate_agent_machine},
    {8, SIM_BODY(AGENT_REGISTER), sim_generate_revert_evidence},
    {3, SIM_BODY(HOLD_RELEASE), sim_generate_hold_release},
    {2, SIM_BODY(TASK_UNKNOWN), sim_generate_task_unknown},
    {2, SIM_BODY(TASK_WAITS), sim_generate_task_waits},
    {3, SIM_BODY(NODE_REPORT), sim_generate_node_report},
    {1, SIM_BODY(NODE_REMOVE), sim_generate_node_remove},
};

enum { GENERATOR_COUNT = sizeof GENERATORS / sizeof GENERATORS[0] };

static struct {
    bool active, wants_final_schedule;
    unsigned names;
    char texts[TEXTS][TEXT_SIZE];
    unsigned n_texts;
} op;

bool sim_operator_active(void) {
    return op.active;
}

bool sim_operator_generates(Nodelink__V1__Command__BodyCase type) {
    for (size_t i = 0; i < GENERATOR_COUNT; i++) {
        if (GENERATORS[i].type == type) {
            return true;
        }
    }
    return false;
}

// ---- helpers for the generators --------------------------------------------------------

static char *next_text(void) {
    return op.texts[op.n_texts++ % TEXTS];
}

char *sim_text(const char *format, ...) {
    char *text = next_text();
    va_list args;
    va_start(args, format);
    vsnprintf(text, TEXT_SIZE, format, args);
    va_end(args);
    return text;
}

char *sim_pick_name(const char *prefix, unsigned count) {
    return sim_text("%s-%u", prefix, 1 + (unsigned)sim_below(count));
}

char *sim_unique_name(const char *prefix) {
    return sim_text("%s%u", prefix, ++op.names);
}

char *sim_pick_host(void) {
    return sim_pick_name("host", sim_agents_count());
}

ProtobufCBinaryData sim_secret(unsigned number) {
    uint8_t *bytes = (uint8_t *)next_text();
    memset(bytes, 0, SECRET_SIZE);
    memcpy(bytes, &number, sizeof number);
    return (ProtobufCBinaryData){SECRET_SIZE, bytes};
}

const struct nl_state *sim_operator_state(void) {
    return nl_cluster_state(sim.current->cluster);
}

uint64_t sim_operator_now_ms(void) {
    return nl_cluster_wall_ms(sim.current->cluster);
}

// The checks read the outcomes from the log, so the operator does not need the reply.
static void ignore_reply(void *user, int result, struct nl_outcome outcome, uint64_t index,
                         uint64_t term) {
    (void)user, (void)result, (void)outcome, (void)index, (void)term;
}

// Some commands are sent twice, as a client does after a timeout.
void sim_operator_propose(Nodelink__V1__Command__BodyCase type, void *body) {
    for (int copies = 1 + sim_chance(REPEAT_PER_MILLE); copies > 0; copies--) {
        Nodelink__V1__Command command = NODELINK__V1__COMMAND__INIT;
        command.body_case = type;
        command.noop = body;  // all bodies share one union of pointers
        if (nl_cluster_propose(sim.current->cluster, &command, TIMEOUT_MS, ignore_reply, NULL) !=
            NL_OK) {
            return;
        }
    }
}

// ---- random commands -------------------------------------------------------------------

static void generate_one(struct sim_node *node, void *arg) {
    (void)arg;
    unsigned total = 0;
    // A real node also refuses these requests until it knows the time and that all nodes support
    // them.
    if (sim_operator_now_ms() == 0 ||
        !nl_state_has(nl_cluster_state(node->cluster), (enum nl_feature)NL_STATE_RULES)) {
        return;
    }
    for (size_t i = 0; i < GENERATOR_COUNT; i++) {
        total += GENERATORS[i].weight;
    }
    const struct generator_row *row = GENERATORS;
    for (uint64_t at = sim_below(total); at >= row->weight; row++) {
        at -= row->weight;
    }
    row->generate();
}

static void act_on(struct sim_node *node, void (*action)(struct sim_node *node, void *arg)) {
    if (node != NULL && node->up) {
        sim_as_node(node, action, NULL);
        sim_node_wake(node);
    }
}

static void step(uint64_t arg) {
    if (sim.quiet) {
        return;
    }
    act_on(&sim.nodes[sim_below(sim.n)], generate_one);
    sim_at(sim.now_us + sim_exponential(THINK_US), step, arg);
}

void sim_operator_start(void) {
    op.active = true;
    sim_at(sim.now_us + 500 * SIM_MS, step, 0);
}

void sim_operator_free(void) {
    sim_check_runs_free();
    sim_check_config_free();
    memset(&op, 0, sizeof op);
}

// ---- the end of the simulation ---------------------------------------------------------

static void remove_schedules(const struct nl_state *state) {
    const Nodelink__V1__ScheduleRecord *record = NULL;
    while ((record = nl_state_schedule_next(state, record)) != NULL) {
        Nodelink__V1__ScheduleChange m = NODELINK__V1__SCHEDULE_CHANGE__INIT;
        m.name = record->name;
        m.verb = NODELINK__V1__SCHEDULE_CHANGE__VERB__REMOVE;
        if (strcmp(record->name, FINAL_SCHEDULE) != 0) {
            sim_operator_propose(SIM_BODY(SCHEDULE_CHANGE), &m);
        }
    }
}

static void resume_runs(const struct nl_state *state) {
    const struct nl_run *run = NULL;
    while ((run = nl_state_run_open_next(state, run)) != NULL) {
        Nodelink__V1__RunChange m = NODELINK__V1__RUN_CHANGE__INIT;
        m.run_id = run->id;
        m.verb = NODELINK__V1__RUN_CHANGE__VERB__RESUME;
        if (run->state == NL_RUN_PAUSED) {
            sim_operator_propose(SIM_BODY(RUN_CHANGE), &m);
        }
    }
}

static void resume_agents(const struct nl_state *state) {
    const struct nl_agent *agent = nl_state_agent_next(state, NULL);
    for (; agent != NULL; agent = nl_state_agent_next(state, agent->id)) {
        Nodelink__V1__AgentPause m = NODELINK__V1__AGENT_PAUSE__INIT;
        m.agent_id = agent->id;
        if (agent->paused != NULL) {
            sim_operator_propose(SIM_BODY(AGENT_PAUSE), &m);
        }
    }
}

static void add_final_schedule(void) {
    struct sim_plan p;
    Nodelink__V1__Schedule schedule = NODELINK__V1__SCHEDULE__INIT;
    Nodelink__V1__ScheduleSet m = NODELINK__V1__SCHEDULE_SET__INIT;
    sim_plan_init(&p);
    schedule.name = sim_text("%s", FINAL_SCHEDULE);
    schedule.selection = sim_text(SIM_ALL_HOSTS);
    schedule.plan = &p.plan;
    schedule.at_ms = m.next_ms = sim_operator_now_ms() + 500;
    m.schedule = &schedule;
    sim_operator_propose(SIM_BODY(SCHEDULE_SET), &m);
}

// Removes everything that waits for the operator. It cancels nothing, so runs must end on their
// own.
static void unblock_work(struct sim_node *node, void *arg) {
    (void)node, (void)arg;
    const struct nl_state *state = sim_operator_state();
    remove_schedules(state);
    resume_runs(state);
    resume_agents(state);
    if (nl_state_held(state, NULL, NULL) > 0) {
        sim_generate_hold_release();
    }
    if (op.wants_final_schedule && nl_state_schedule(state, FINAL_SCHEDULE) == NULL) {
        add_final_schedule();
    }
}

// Repeats until the simulation ends, because a command from before the healing may apply late.
static void clean_up(uint64_t arg) {
    act_on(sim_leader(), unblock_work);
    sim_at(sim.now_us + CLEAN_UP_US, clean_up, arg);
}

// Stores the leader's number of open runs in *arg.
static bool is_idle(void *arg) {
    const struct sim_node *leader = sim_leader();
    unsigned *open = arg;
    if (leader == NULL) {
        return false;
    }
    const struct nl_state *state = nl_cluster_state(leader->cluster);
    const struct nl_run *run = NULL;
    *open = 0;
    while ((run = nl_state_run_open_next(state, run)) != NULL) {
        (*open)++;
    }
    return *open == 0 && nl_state_schedule_next(state, NULL) == NULL &&
           nl_state_held(state, NULL, NULL) == 0;
}

static bool final_run_has_ended(void *arg) {
    const struct sim_node *leader = sim_leader();
    (void)arg;
    if (leader == NULL) {
        return false;
    }
    const struct nl_state *state = nl_cluster_state(leader->cluster);
    const Nodelink__V1__ScheduleRecord *record = nl_state_schedule(state, FINAL_SCHEDULE);
    const struct nl_run *run = record != NULL ? nl_state_run(state, record->last_run) : NULL;
    return run != NULL && run->state == NL_RUN_ENDED;
}

void sim_operator_finish(void) {
    unsigned open = UINT_MAX;
    sim_work_stop();
    clean_up(0);
    // A long outage leaves a large backlog, so require steady progress instead of a fixed deadline.
    for (unsigned before = UINT_MAX; !sim_run_until(is_idle, &open, PROGRESS_US); before = open) {
        SIM_CHECK(open < before, "after healing, %u runs stay open", open);
    }
    op.wants_final_schedule = true;
    SIM_CHECK(sim_run_until(final_run_has_ended, NULL, PROGRESS_US),
              "after healing, a new schedule does not complete a run");
}
