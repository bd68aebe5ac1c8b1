// Scripted simulation scenarios that involve agents.

#include "tests/sim/agents.h"

enum { TASKS = 6 };

static bool is_owner(const struct sim_node *node, unsigned agent) {
    char id[16];
    const struct sim_node *leader = sim_leader();
    sim_agent_name(agent, id);
    const struct nl_agent *rec =
        leader != NULL ? nl_state_agent(nl_cluster_state(leader->cluster), id) : NULL;
    return rec != NULL && rec->connection == NL_AGENT_CONNECTED && rec->owner == node->id &&
           sim_link_is_up(agent);
}

static bool is_connected(void *arg) {
    (void)arg;
    for (unsigned i = 0; i < sim.n; i++) {
        if (sim.nodes[i].up && is_owner(&sim.nodes[i], 0)) {
            return true;
        }
    }
    return false;
}

static struct sim_node *owner(void) {
    SIM_CHECK(sim_run_until(is_connected, NULL, 30 * SIM_S),
              "the scenario doesn't get to: the agent is connected");
    unsigned i = 0;
    while (!is_owner(&sim.nodes[i], 0)) {
        i++;
    }
    return &sim.nodes[i];
}

// An agent moves to another node. Its registration is delayed on the way to the leader, while the
// old node still sends it tasks. These tasks must run normally, although the agent's Hello message
// to the new node does not list them.
void sim_late_registration(void) {
    sim_start_all();
    sim_run_for(2 * SIM_S);
    sim_agents_init(1);
    for (unsigned round = 0; round < 4; round++) {
        struct sim_node *from = owner(), *leader = sim_leader(), *to = &sim.nodes[0];
        while (to == from || to == leader) {
            to++;
        }
        SIM_CHECK(sim_session_move(from, 0, to->index), "the agent can't be asked to move");
        sim_net_block(to->index, leader->index, SIM_STALL);
        sim_run_for(200 * SIM_MS);
        for (unsigned i = 0; i < TASKS; i++) {
            struct sim_task *task = sim_task_new(0);
            task->run_us = sim_below(4 * SIM_S);
            sim_work_submit(from, task);
            sim_run_for(200 * SIM_MS);
        }
        sim_net_block(to->index, leader->index, SIM_OPEN);
        sim_run_for(10 * SIM_S);
    }
    SIM_CHECK(sim.counts[SIM_COMMANDS_RUN] > 0, "no command was run");
}

static bool is_running(void *arg) {
    const struct sim_task *task = arg;
    return task->attempt[0].running;
}

// Like sim_late_registration, but the old node crashes before it records the task's start, so the
// log shows only that the task may have been sent. A deadline or a cancel takes effect before the
// new node hears from the agent.
static void late_and_unknown(bool cancel) {
    sim_start_all();
    sim_run_for(2 * SIM_S);
    sim_agents_init(1);
    for (unsigned round = 0; round < 4; round++) {
        struct sim_node *from = owner(), *leader = sim_leader(), *to = &sim.nodes[0];
        while (to == from || to == leader) {
            to++;
        }
        SIM_CHECK(sim_session_move(from, 0, to->index), "the agent can't be asked to move");
        sim_net_block(to->index, leader->index, SIM_STALL);
        sim_run_for(200 * SIM_MS);
        struct sim_task *task = sim_task_new(0);
        task->run_us = sim_below(4 * SIM_S);
        task->start_within_ms = cancel ? 0 : 500;
        sim_work_submit(from, task);
        SIM_CHECK(sim_run_until(is_running, task, SIM_S), "the old node sends no task");
        sim_path_stall(0, from->index, true);
        sim_run_for(SIM_S);
        if (cancel) {
            sim_work_cancel(leader, task);
            sim_run_for(200 * SIM_MS);
        }
        sim_net_block(to->index, leader->index, SIM_OPEN);
        sim_run_for(10 * SIM_S);
        sim_path_stall(0, from->index, false);
    }
}

// Two tasks wait for a free slot on an agent that has reconnected since they were created.
// Cancelling the first makes the agent report everything it knows. The second is cancelled while
// the supervisor is down, so the agent ignores the cancel and the node must repeat it.
void sim_cancel_unheard(void) {
    struct sim_task *task = NULL, *before = NULL;
    sim_start_all();
    sim_run_for(2 * SIM_S);
    sim_agents_init(1);
    struct sim_node *node = owner();
    for (unsigned i = 0; i < SIM_CAPACITY + 2; i++) {
        before = task;
        task = sim_task_new(0);
        task->run_us = 20 * SIM_S;
        sim_work_submit(node, task);
        sim_run_for(100 * SIM_MS);
    }
    sim_streams_break(0);
    sim_run_for(SIM_S);
    node = owner();
    sim_work_cancel(node, before);
    sim_run_for(SIM_S);
    sim_supervisor_kill(0);
    sim_run_for(100 * SIM_MS);
    sim_work_cancel(node, task);
    sim_run_for(5 * SIM_S);
}

// The agent loses its journal while it runs a task whose start is not yet in the log. The agent
// then reconnects twice before the task's outcome is decided. The task must not be sent again.
void sim_lost_journal(void) {
    sim_start_all();
    sim_run_for(2 * SIM_S);
    sim_agents_init(1);
    for (unsigned round = 0; round < 4; round++) {
        struct sim_node *from = owner();
        struct sim_task *task = sim_task_new(0);
        task->run_us = SIM_S;
        sim_work_submit(from, task);
        SIM_CHECK(sim_run_until(is_running, task, SIM_S), "the node sends no task");
        sim_journal_lose(0);
        sim_run_for(3 * SIM_S);
        owner();
        sim_streams_break(0);
        sim_run_for(15 * SIM_S);
    }
}

void sim_late_and_past_deadline(void) {
    late_and_unknown(false);
}

void sim_late_and_cancelled(void) {
    late_and_unknown(true);
}

static bool has_standby(void *arg) {
    (void)arg;
    return sim_link_has_standby(0) && sim_standby_node(0) != NULL;
}

static struct sim_node *standby(void) {
    SIM_CHECK(sim_run_until(has_standby, NULL, 60 * SIM_S), "the agent gets no standby");
    SIM_CHECK(sim_standby_node(0) != owner(), "the standby is on the agent's own node");
    return sim_standby_node(0);
}

static void start_task(struct sim_node *node) {
    struct sim_task *task = sim_task_new(0);
    task->run_us = sim_below(4 * SIM_S);
    sim_work_submit(node, task);
    SIM_CHECK(sim_run_until(is_running, task, 5 * SIM_S), "the node sends no task");
}

// The agent's node crashes, as a follower and as the leader. The agent must switch to its standby
// connection without opening a new stream.
void sim_standby_takeover(void) {
    sim_start_all();
    sim_run_for(2 * SIM_S);
    sim_agents_init(1);
    for (unsigned round = 0; round < 4; round++) {
        if (round % 2 == 1 && owner() != sim_leader()) {
            sim_session_move(owner(), 0, sim_leader()->index);
            sim_run_for(5 * SIM_S);
        }
        struct sim_node *to = standby(), *from = owner();
        unsigned connects = sim_link_connects(0);
        start_task(from);
        sim_node_crash(from, false);
        SIM_CHECK(owner() == to && sim_link_connects(0) == connects, "the standby was not used");
        start_task(to);
        sim_node_start(from);
        sim_run_for(5 * SIM_S);
    }
}

// First only the node with the agent's standby connection dies, which must not disturb the agent.
// Then that node and the agent's active node die, or stop responding, at the same time.
void sim_standby_lost(void) {
    sim_start_all();
    sim_run_for(2 * SIM_S);
    sim_agents_init(1);
    struct sim_node *second = standby(), *first = owner();
    unsigned connects = sim_link_connects(0);
    start_task(first);
    sim_node_crash(second, false);
    sim_run_for(SIM_S);
    standby();
    SIM_CHECK(owner() == first && sim_link_connects(0) == connects, "the agent reconnected");
    sim_node_start(second);
    sim_run_for(5 * SIM_S);

    second = standby();
    start_task(first);
    sim_node_crash(first, false);
    sim_node_crash(second, false);
    start_task(owner());
    sim_node_start(first);
    sim_node_start(second);
    sim_run_for(15 * SIM_S);

    second = standby();
    first = owner();
    sim_path_stall(0, first->index, true);
    sim_path_stall(0, second->index, true);
    sim_run_for(6 * SIM_S);
    SIM_CHECK(is_connected(NULL) && owner() != first, "the agent waits for a silent standby");
}
