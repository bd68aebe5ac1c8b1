#include "tests/unit/state/tour.h"

#include <string.h>

#include "cluster/state/notify.h"

#define OK(call) fx_expect(call, NL_OUTCOME_OK)
#define EXITED NODELINK__V1__TASK_RESULT__KIND__EXITED

static uint8_t secret[32] = {7};

// Returns a static string of `len` filler characters. `len` must not exceed 9000.
static char *long_text(size_t len) {
    static char text[9001];
    memset(text, TOUR_FILLING, sizeof text - 1);
    return text + sizeof text - 1 - len;
}

static void hosts(struct fx *fx) {
    Nodelink__V1__Label label = NODELINK__V1__LABEL__INIT, *labels[] = {&label};
    Nodelink__V1__JoinTokenCreate token = NODELINK__V1__JOIN_TOKEN_CREATE__INIT;
    Nodelink__V1__JoinTokenRevoke revoke = NODELINK__V1__JOIN_TOKEN_REVOKE__INIT;
    Nodelink__V1__AgentJoin join = NODELINK__V1__AGENT_JOIN__INIT;
    Nodelink__V1__AgentLabel set = NODELINK__V1__AGENT_LABEL__INIT;
    char *ids[] = {"old", "j1", "j2", "j3"};
    label.key = "role";
    label.value = "web";
    token.secret_sha256 = join.secret_sha256 = join.token_sha256 =
        (ProtobufCBinaryData){sizeof secret, secret};
    token.uses = 2;
    token.valid_ms = 1000;
    token.ephemeral_ms = 1000;
    token.labels = set.labels = labels;
    token.n_labels = set.n_labels = 1;
    for (size_t i = 0; i < 4; i++) {
        token.id = ids[i];
        OK(fx_do(fx, JOIN_TOKEN_CREATE, &token));
        // wait two days so that the first token is deleted
        fx->time_ms += i == 0 ? 2 * 86400000 : 0;
    }
    revoke.id = "j3";
    OK(fx_do(fx, JOIN_TOKEN_REVOKE, &revoke));
    join.token_id = "j1";
    join.agent_id = "joined";
    OK(fx_do(fx, AGENT_JOIN, &join));
    set.agent_id = "a";
    OK(fx_do(fx, AGENT_LABEL, &set));
    OK(fx_register(fx, (struct fx_hello){.agent = "a",
                                         .boot_id = "boot",
                                         .hostname = "host",
                                         .zone = "eu",
                                         .sealing_certificate = "certificate"}));
}

static void users(struct fx *fx) {
    Nodelink__V1__Role role = NODELINK__V1__ROLE__INIT;
    Nodelink__V1__RoleSet role_set = NODELINK__V1__ROLE_SET__INIT;
    Nodelink__V1__User user = NODELINK__V1__USER__INIT;
    Nodelink__V1__UserSet user_set = NODELINK__V1__USER_SET__INIT;
    Nodelink__V1__UserToken token = NODELINK__V1__USER_TOKEN__INIT;
    Nodelink__V1__UserTokenCreate create = NODELINK__V1__USER_TOKEN_CREATE__INIT;
    Nodelink__V1__UserTokenUse use = NODELINK__V1__USER_TOKEN_USE__INIT;
    Nodelink__V1__AccessRemove drop = NODELINK__V1__ACCESS_REMOVE__INIT;
    char *verbs[] = {"run"}, *names[] = {"ann", "bob"};
    role.name = "runner";
    role.verbs = verbs;
    role.n_verbs = user.n_roles = 1;
    role_set.role = &role;
    OK(fx_do(fx, ROLE_SET, &role_set));
    user.roles = &role.name;
    user_set.user = &user;
    token.secret_sha256 = (ProtobufCBinaryData){sizeof secret, secret};
    create.token = &token;
    for (size_t i = 0; i < 2; i++) {
        user.name = token.user = token.id = use.id = names[i];
        OK(fx_do(fx, USER_SET, &user_set));
        OK(fx_do(fx, USER_TOKEN_CREATE, &create));
        OK(fx_do(fx, USER_TOKEN_USE, &use));
    }
    drop.user = "bob";
    OK(fx_do(fx, ACCESS_REMOVE, &drop));
}

static void named(struct fx *fx) {
    Nodelink__V1__TaskSpec spec = NODELINK__V1__TASK_SPEC__INIT;
    Nodelink__V1__GroupSet group = NODELINK__V1__GROUP_SET__INIT;
    Nodelink__V1__JobSet job = NODELINK__V1__JOB_SET__INIT;
    char *names[] = {"n1", "n2", "n3", "n3", "n3"};
    spec.cmd = "tar";
    for (size_t i = 0; i < 5; i++) {  // "n3" is created, replaced and then removed
        group.name = job.name = names[i];
        group.selection = i < 4 ? "*" : "";
        job.spec = i < 4 ? &spec : NULL;
        OK(fx_do(fx, GROUP_SET, &group));
        OK(fx_do(fx, JOB_SET, &job));
    }
}

static void tasks(struct fx *fx) {
    Nodelink__V1__AgentDelete drop = NODELINK__V1__AGENT_DELETE__INIT;
    Nodelink__V1__TaskPrune prune = NODELINK__V1__TASK_PRUNE__INIT;
    fx_agent(fx, "gone");
    OK(fx_submit(fx, "t0", "gone", "true", 0));
    drop.agent_id = "gone";
    drop.connected = drop.busy = true;
    OK(fx_do(fx, AGENT_DELETE, &drop));
    OK(fx_pause(fx, "b", "disk"));
    OK(fx_submit(fx, "t1", "b", long_text(1100), 0));
    OK(fx_submit(fx, "t2", "b", long_text(1100), 0));
    OK(fx_pause(fx, "b", ""));
    fx->tail = "fifteen letters";
    OK(fx_finish(fx, "t1", "b", 1, EXITED, 1));
    OK(fx_finish(fx, "t2", "b", 1, EXITED, 0));
    fx->tail = NULL;
    prune.specs_bytes_max = 1;
    OK(fx_do(fx, TASK_PRUNE, &prune));
    OK(fx_prune(fx, UINT64_MAX, 0, 1));
    assert_null(nl_state_agent(fx->state, "gone"));
    drop.agent_id = "joined";
    OK(fx_do(fx, AGENT_DELETE, &drop));
}

static void change_run(struct fx *fx, char *id, Nodelink__V1__RunChange__Verb verb) {
    Nodelink__V1__RunChange m = NODELINK__V1__RUN_CHANGE__INIT;
    m.run_id = id;
    m.verb = verb;
    m.reason = "by hand";
    OK(fx_do(fx, RUN_CHANGE, &m));
}

static void runs(struct fx *fx) {
    Nodelink__V1__TaskSpec spec = NODELINK__V1__TASK_SPEC__INIT, check = spec;
    Nodelink__V1__RunPlan plan = NODELINK__V1__RUN_PLAN__INIT;
    Nodelink__V1__RunCreate create = NODELINK__V1__RUN_CREATE__INIT;
    Nodelink__V1__RunStep step = NODELINK__V1__RUN_STEP__INIT;
    char *agents[] = {"b", "a", "nobody"};
    uint32_t one = 1;
    spec.cmd = check.cmd = "uptime";
    check.agent_id = "b";
    plan.spec = &spec;
    plan.check = &check;
    plan.agents = agents;
    plan.n_agents = 3;
    plan.batches = &one;
    plan.n_batches = plan.failures_max = 1;
    plan.pause_ms = 5;
    create.plan = &plan;
    create.run_id = step.run_id = "r";
    OK(fx_do(fx, RUN_CREATE, &create));
    fx_expect(fx_do(fx, RUN_CREATE, &create), NL_OUTCOME_EXISTED);
    change_run(fx, "r", NODELINK__V1__RUN_CHANGE__VERB__PAUSE);
    OK(fx_finish(fx, "r-1", "b", 1, EXITED, 0));
    change_run(fx, "r", NODELINK__V1__RUN_CHANGE__VERB__RESUME);
    OK(fx_finish(fx, "r-check-1", "b", 1, EXITED, 0));
    OK(fx_do(fx, RUN_STEP, &step));
    OK(fx_finish(fx, "r-2", "a", 2, EXITED, 1));
    create.run_id = "s";
    plan.what = long_text(9000);
    OK(fx_do(fx, RUN_CREATE, &create));
    OK(fx_finish(fx, "s-1", "b", 1, EXITED, 0));
    change_run(fx, "s", NODELINK__V1__RUN_CHANGE__VERB__CANCEL);
}

static void schedules(struct fx *fx) {
    Nodelink__V1__TaskSpec spec = NODELINK__V1__TASK_SPEC__INIT;
    Nodelink__V1__RunPlan plan = NODELINK__V1__RUN_PLAN__INIT;
    Nodelink__V1__Schedule schedule = NODELINK__V1__SCHEDULE__INIT;
    Nodelink__V1__ScheduleSet set = NODELINK__V1__SCHEDULE_SET__INIT;
    Nodelink__V1__ScheduleFire fire = NODELINK__V1__SCHEDULE_FIRE__INIT;
    Nodelink__V1__ScheduleChange change = NODELINK__V1__SCHEDULE_CHANGE__INIT;
    char *names[] = {"s1", "s2", "s3"}, *agent = "b";
    spec.cmd = "backup";
    plan.spec = &spec;
    schedule.plan = &plan;
    schedule.selection = "*,!zone=mars";
    schedule.every_ms = set.next_ms = 60000;
    schedule.overlap = NODELINK__V1__SCHEDULE__OVERLAP__REPLACE;
    set.schedule = &schedule;
    fire.name = "s1";
    fire.now = true;
    fire.agents = &agent;
    fire.n_agents = 1;
    fire.dropped = names;
    fire.n_dropped = fire.dropped_count = 1;
    for (size_t i = 0; i < 3; i++) {
        schedule.name = fire.run_id = change.name = names[i];
        OK(fx_do(fx, SCHEDULE_SET, &set));
        OK(fx_do(fx, SCHEDULE_FIRE, &fire));
    }
    change.verb = NODELINK__V1__SCHEDULE_CHANGE__VERB__PAUSE;
    OK(fx_do(fx, SCHEDULE_CHANGE, &change));
    change.verb = NODELINK__V1__SCHEDULE_CHANGE__VERB__REMOVE;
    OK(fx_do(fx, SCHEDULE_CHANGE, &change));
}

// Leaves one host running and one due.
static void turns(struct fx *fx) {
    Nodelink__V1__TaskSpec spec = NODELINK__V1__TASK_SPEC__INIT;
    Nodelink__V1__RunPlan plan = NODELINK__V1__RUN_PLAN__INIT;
    Nodelink__V1__Schedule schedule = NODELINK__V1__SCHEDULE__INIT;
    Nodelink__V1__ScheduleSet set = NODELINK__V1__SCHEDULE_SET__INIT;
    Nodelink__V1__ScheduleFire fire = NODELINK__V1__SCHEDULE_FIRE__INIT;
    char *names[] = {"new1", "new2"};
    spec.cmd = "setup";
    plan.spec = &spec;
    schedule.name = fire.name = "setup";
    schedule.plan = &plan;
    schedule.selection = "*";
    schedule.when = NODELINK__V1__SCHEDULE__WHEN__JOIN;
    set.schedule = &schedule;
    OK(fx_do(fx, SCHEDULE_SET, &set));
    fire.arrivals_after = nl_state_last_arrival(fx->state);
    fx_agent(fx, names[0]);
    fx_agent(fx, names[1]);
    fire.arrivals_until = nl_state_last_arrival(fx->state);
    fire.version = fire.n_agents = 1;
    fire.by_host = fire.replan = true;
    fire.arrived = fire.agents = names;
    fire.n_arrived = 2;
    OK(fx_do(fx, SCHEDULE_FIRE, &fire));
    fire.replan = false;
    fire.run_id = "setup-1";
    OK(fx_do(fx, SCHEDULE_FIRE, &fire));
}

static void attempt(struct fx *fx, Nodelink__V1__NotifyAttempt__Step result) {
    Nodelink__V1__NotifyAttempt m = NODELINK__V1__NOTIFY_ATTEMPT__INIT;
    for (int ends = 0; ends < 2; ends++) {
        const Nodelink__V1__Notification *n =
            nl_state_notify_next(fx->state, "t1", NL_NOTIFY_QUEUE, NULL);
        m.key = n->key;
        m.id = n->id;
        m.attempts = n->attempts;
        m.step = ends ? result : NODELINK__V1__NOTIFY_ATTEMPT__STEP__START;
        m.error = m.step == NODELINK__V1__NOTIFY_ATTEMPT__STEP__GONE ? "gone" : "";
        OK(fx_do(fx, NOTIFY_ATTEMPT, &m));
    }
}

static void notifications(struct fx *fx) {
    Nodelink__V1__NotifyTarget target = NODELINK__V1__NOTIFY_TARGET__INIT;
    Nodelink__V1__NotifyTargetSet set = NODELINK__V1__NOTIFY_TARGET_SET__INIT;
    Nodelink__V1__NotifyTargetChange change = NODELINK__V1__NOTIFY_TARGET_CHANGE__INIT;
    char *names[] = {"t1", "t2", "t3"};
    target.kind = NODELINK__V1__NOTIFY_TARGET__KIND__SLACK;
    target.watch_agents = target.watch_nodes = true;
    set.target = &target;
    set.sealed = (ProtobufCBinaryData){1, secret};
    for (size_t i = 0; i < 3; i++) {
        target.name = change.name = names[i];
        OK(fx_do(fx, NOTIFY_TARGET_SET, &set));
    }
    fx_agent(fx, "lost");
    OK(fx_disconnect(fx, "lost", 1));
    OK(fx_lost(fx, "lost", 1));
    OK(fx_node_up(fx, 9, 1));
    OK(fx_node_down(fx, 9, 1));
    OK(fx_node_up(fx, 9, 2));
    Nodelink__V1__NodeReport report = NODELINK__V1__NODE_REPORT__INIT;
    report.node = 9;
    report.backup_failing = true;
    report.certificate_days = 7;
    OK(fx_do(fx, NODE_REPORT, &report));
    change.verb = NODELINK__V1__NOTIFY_TARGET_CHANGE__VERB__REMOVE;
    OK(fx_do(fx, NOTIFY_TARGET_CHANGE, &change));
    attempt(fx, NODELINK__V1__NOTIFY_ATTEMPT__STEP__GONE);
    change.name = "t1";
    change.verb = NODELINK__V1__NOTIFY_TARGET_CHANGE__VERB__RETRY;
    OK(fx_do(fx, NOTIFY_TARGET_CHANGE, &change));
    attempt(fx, NODELINK__V1__NOTIFY_ATTEMPT__STEP__DELIVERED);
}

void tour(struct fx *fx) {
    fx_agent(fx, "a");
    fx_agent(fx, "b");
    OK(fx_node_up(fx, 2, 1));
    hosts(fx);
    users(fx);
    fx->proposer = 2;
    named(fx);
    tasks(fx);
    runs(fx);
    schedules(fx);
    turns(fx);
    notifications(fx);
    OK(fx_pause(fx, "a", "disk"));
    OK(fx_disconnect(fx, "a", 2));
}
