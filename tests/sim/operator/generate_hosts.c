// Generates the commands about hosts and nodes. A host that joins has no simulated agent, so no run
// selects it.

#include <string.h>

#include "tests/sim/operator/operator.h"

enum { JOIN_TOKENS = 2, JOIN_SECRET = 1, JOINING_HOSTS = 32, NEVER_A_MEMBER = 1000000 };

// ---- joins -----------------------------------------------------------------------------

void sim_generate_join_token_create(void) {
    Nodelink__V1__JoinTokenCreate m = NODELINK__V1__JOIN_TOKEN_CREATE__INIT;
    m.id = sim_pick_name("join", JOIN_TOKENS);
    m.secret_sha256 = sim_secret(JOIN_SECRET);
    m.uses = 1 + (uint32_t)sim_below(3);
    m.valid_ms = 1000 + sim_below(30000);
    m.ephemeral_ms = sim_chance(300) ? 1000 : 0;
    sim_operator_propose(SIM_BODY(JOIN_TOKEN_CREATE), &m);
}

void sim_generate_join_token_revoke(void) {
    Nodelink__V1__JoinTokenRevoke m = NODELINK__V1__JOIN_TOKEN_REVOKE__INIT;
    m.id = sim_pick_name("join", JOIN_TOKENS);
    sim_operator_propose(SIM_BODY(JOIN_TOKEN_REVOKE), &m);
}

// All hosts ask for the same name, so they become "joined", "joined-2" and so on.
void sim_generate_agent_join(void) {
    Nodelink__V1__AgentJoin m = NODELINK__V1__AGENT_JOIN__INIT;
    m.token_id = sim_pick_name("join", JOIN_TOKENS);
    m.secret_sha256 = sim_secret(sim_chance(900) ? JOIN_SECRET : 0);
    m.agent_id = sim_text("joined");
    m.exact = sim_chance(100);
    m.token_sha256 = sim_secret((unsigned)sim_below(JOINING_HOSTS));
    sim_operator_propose(SIM_BODY(AGENT_JOIN), &m);
}

// Registers a copy of a joined host, which is refused, and then accepts it.
void sim_generate_agent_machine(void) {
    Nodelink__V1__AgentRegister copy = NODELINK__V1__AGENT_REGISTER__INIT;
    Nodelink__V1__Machine machine = NODELINK__V1__MACHINE__INIT;
    Nodelink__V1__AgentMachine m = NODELINK__V1__AGENT_MACHINE__INIT;
    const struct nl_agent *agent = nl_state_agent(sim_operator_state(), "joined");
    uint8_t token[sizeof agent->token_sha256[0]];
    if (agent == NULL || agent->tokens == 0) {
        return;
    }
    memcpy(token, agent->token_sha256[0], sizeof token);
    machine.storage = machine.mark = 1 + sim_below(3);
    copy.agent_id = m.agent_id = sim_text("joined");
    copy.token_sha256 = (ProtobufCBinaryData){sizeof token, token};
    copy.node = sim.current->id;
    copy.node_boot = nl_cluster_boot(sim.current->cluster);
    copy.extended = true;
    copy.machine = &machine;
    sim_operator_propose(SIM_BODY(AGENT_REGISTER), &copy);
    m.verb = NODELINK__V1__AGENT_MACHINE__VERB__ACCEPT;
    sim_operator_propose(SIM_BODY(AGENT_MACHINE), &m);
}

// ---- hosts with a simulated agent --------------------------------------------------------

void sim_generate_agent_label(void) {
    Nodelink__V1__AgentLabel m = NODELINK__V1__AGENT_LABEL__INIT;
    Nodelink__V1__Label label = NODELINK__V1__LABEL__INIT, *labels = &label;
    label.key = sim_text("zone");
    label.value = sim_pick_name("zone", 2);
    m.agent_id = sim_pick_host();
    if (sim_chance(900)) {
        m.labels = &labels;
        m.n_labels = 1;
    } else {
        m.remove = &label.key;
        m.n_remove = 1;
    }
    sim_operator_propose(SIM_BODY(AGENT_LABEL), &m);
}

void sim_generate_agent_pause(void) {
    Nodelink__V1__AgentPause m = NODELINK__V1__AGENT_PAUSE__INIT;
    m.agent_id = sim_pick_host();
    if (sim_chance(200)) {  // an empty reason resumes the agent
        m.reason = sim_text("maintenance");
    }
    sim_operator_propose(SIM_BODY(AGENT_PAUSE), &m);
}

// ---- holds -----------------------------------------------------------------------------

// Registers a joined host that claims to have seen a later epoch than the cluster has. The first
// such host is put on hold, and the second one puts the whole cluster on hold.
void sim_generate_revert_evidence(void) {
    Nodelink__V1__AgentRegister m = NODELINK__V1__AGENT_REGISTER__INIT;
    const char *id = sim_chance(500) ? "joined" : "joined-2";
    const struct nl_agent *agent = nl_state_agent(sim_operator_state(), id);
    uint8_t token[sizeof agent->token_sha256[0]];
    if (agent == NULL || agent->tokens == 0) {
        return;
    }
    memcpy(token, agent->token_sha256[0], sizeof token);
    m.agent_id = agent->id;
    m.token_sha256 = (ProtobufCBinaryData){sizeof token, token};
    m.node = sim.current->id;
    m.node_boot = nl_cluster_boot(sim.current->cluster);
    m.extended = true;
    m.journal_id = sim_text("journal");
    m.last_epoch = agent->epoch + 1;
    m.next_epoch = m.last_epoch + 1;
    sim_operator_propose(SIM_BODY(AGENT_REGISTER), &m);
}

void sim_generate_hold_release(void) {
    Nodelink__V1__HoldRelease m = NODELINK__V1__HOLD_RELEASE__INIT;
    sim_operator_propose(SIM_BODY(HOLD_RELEASE), &m);
}

// ---- reports ---------------------------------------------------------------------------

// The simulated agents send this report when they lose their supervisor. This one is for the agents
// that exist only as commands of tests/unit/state/generate.c.
void sim_generate_task_unknown(void) {
    Nodelink__V1__TaskUnknown m = NODELINK__V1__TASK_UNKNOWN__INIT;
    const struct nl_state *state = sim_operator_state();
    const struct nl_agent *agent = nl_state_agent(state, sim_pick_name("agent", 5));
    const struct nl_task *task =
        agent != NULL ? nl_state_agent_task_next(state, agent, NULL) : NULL;
    if (task == NULL) {
        return;
    }
    m.task_id = task->id;
    m.attempt = task->attempt;
    m.agent_id = agent->id;
    m.epoch = agent->epoch;
    m.reason = sim_text("the supervisor was lost");
    sim_operator_propose(SIM_BODY(TASK_UNKNOWN), &m);
}

void sim_generate_task_waits(void) {
    Nodelink__V1__TaskWaits m = NODELINK__V1__TASK_WAITS__INIT;
    Nodelink__V1__TaskWait wait = NODELINK__V1__TASK_WAIT__INIT, *waits[] = {&wait};
    const struct nl_state *state = sim_operator_state();
    const struct nl_agent *agent = nl_state_agent_next(state, nullptr);
    const struct nl_task *task = nullptr;
    while (agent != nullptr &&
           (task = nl_state_agent_task_next(state, agent, nullptr)) == nullptr) {
        agent = nl_state_agent_next(state, agent->id);
    }
    if (task == NULL) {
        return;
    }
    wait.task_id = task->id;
    wait.version = task->version;
    wait.kind = sim_chance(700) ? NODELINK__V1__WAIT_KIND__WAIT_CAPACITY
                                : NODELINK__V1__WAIT_KIND__WAIT_NONE;
    m.agent_id = agent->id;
    m.epoch = agent->epoch;
    m.tasks = waits;
    m.n_tasks = 1;
    sim_operator_propose(SIM_BODY(TASK_WAITS), &m);
}

void sim_generate_node_report(void) {
    Nodelink__V1__NodeReport m = NODELINK__V1__NODE_REPORT__INIT;
    m.node = sim.current->id;
    m.backup_failing = sim_chance(500);
    m.backup_text = sim_text("backup status");
    m.certificate_days = sim_chance(500) ? 7 : 0;
    m.certificate_text = sim_text("certificate status");
    sim_operator_propose(SIM_BODY(NODE_REPORT), &m);
}

// The leader proposes this command for the members that members.c removes. This one names a node
// that never started.
void sim_generate_node_remove(void) {
    Nodelink__V1__NodeRemove m = NODELINK__V1__NODE_REMOVE__INIT;
    m.node = NEVER_A_MEMBER;
    sim_operator_propose(SIM_BODY(NODE_REMOVE), &m);
}
