// Changes of the members that went wrong once, step by step.

#include <string.h>

#include "tests/sim/members.h"
#include "tests/sim/sim.h"

static void reach(bool (*holds)(void *arg), void *arg, const char *what) {
    SIM_CHECK(sim_run_until(holds, arg, 30 * SIM_S), "the scenario doesn't get to: %s", what);
}

static bool runs(void *arg) {
    return sim_members_runs(arg);
}

static bool is_known(void *arg) {
    const struct sim_conf *conf = sim_conf_committed();
    return conf != NULL && sim_conf_find(conf, ((struct sim_node *)arg)->id) != NULL;
}

// The others start at the same moment: who leads then has not applied yet that the node was up.
void sim_lost_disk(void) {
    sim_start_all();
    sim_run_for(4 * SIM_S);
    for (unsigned round = 0; round < 4; round++) {
        struct sim_node *node = &sim.nodes[round % sim.n];
        if (!runs(node) || !is_known(node)) {
            continue;
        }
        sim_members_lose_disk(node);
        sim_run_for(19 * SIM_S / 10);
        for (unsigned i = 0; i < sim.n; i++) {
            if (sim.nodes[i].up) {
                sim_node_crash(&sim.nodes[i], true);
            }
        }
        sim_start_all();
        sim_members_start_emptied(node->index);
        sim_run_for(3 * SIM_S);
        SIM_CHECK(sim_members_is_dead(node), "node %u runs on without its disk", node->index + 1);
        sim_members_add(node, 0);
        reach(runs, node, "the machine has a new node");
        sim_run_for(2 * SIM_S);
    }
}

// A node that joins finds one at first that has not heard of it, and knows older members.
void sim_unheard_joiner(void) {
    sim_start_all();
    sim_run_for(4 * SIM_S);
    struct sim_node *node = sim_members_free();
    sim_members_add(node, 0);
    reach(runs, node, "a first change");
    sim_run_for(2 * SIM_S);
    struct sim_node *late = &sim.nodes[sim_leader() == &sim.nodes[0]];
    node = sim_members_free();
    for (unsigned i = 0; i < sim.n; i++) {
        for (unsigned j = 0; j < sim.n; j++) {
            bool cut = i == late->index || i == node->index;
            if (cut != (j == late->index || j == node->index)) {
                sim_net_block(i, j, SIM_DROP);
            }
        }
    }
    sim_members_add(node, 0);
    reach(runs, node, "the second one");
    sim_run_for(3 * SIM_S);
}

// ---- by hand: the only voter moves -----------------------------------------------------------

// One voter is left of those that began.
static struct sim_node *only_voter(void) {
    sim_start_all();
    sim_run_for(4 * SIM_S);
    for (unsigned i = 1; i < sim.n; i++) {
        if (is_known(&sim.nodes[i])) {
            sim_members_change(NL_CLUSTER_REMOVE, sim.nodes[i].id);
            reach(sim_members_answered, NULL, "only one node is left");
        }
    }
    sim_run_for(3 * SIM_S);
    return &sim.nodes[0];
}

static bool has_new_address(void *arg) {
    struct sim_node old = {.index = ((struct sim_node *)arg)->index};
    const struct sim_server *server =
        sim_conf_find(sim_conf_committed(), ((struct sim_node *)arg)->id);
    sim_node_address(&old, 0);
    return strcmp(server->address, old.address) != 0;
}

static bool is_at_new_address(void *arg) {
    const struct sim_node *node = arg;
    return node->up && sim_machine_of(node->address) == node->index &&
           strcmp(node->address, sim_conf_find(sim_conf_committed(), node->id)->address) == 0 &&
           has_new_address(arg);
}

// The leader learns that a node lacks the log, and never that it has it.
static bool without_acceptance(unsigned from, unsigned to, struct raft_message *message) {
    (void)to;
    return from == 0 || message->type != RAFT_APPEND_ENTRIES_RESULT ||
           message->append_entries_result.rejected != 0;
}

static bool was_up(void *arg) {
    const struct nl_state *state = nl_cluster_state(sim.nodes[0].cluster);
    return nl_state_node(state, ((struct sim_node *)arg)->id) != NULL;
}

// A second node that has stored nothing, as far as is known, so that it gets no vote.
static struct sim_node *late_one(void) {
    struct sim_node *other = sim_members_free();
    sim.filter = without_acceptance;
    sim_members_add(other, 0);
    reach(runs, other, "a second node");
    reach(was_up, other, "it gets the log");
    sim_run_for(2 * SIM_S);
    return other;
}

// Who was asked looks for it at its new address, where it is not before somebody heard the answer.
void sim_moved_unheard(void) {
    struct sim_node *voter = only_voter();
    sim_members_ask(late_one());
    sim_members_change(NL_CLUSTER_MOVE, voter->id);
    reach(is_at_new_address, voter, "the only voter is told to move");
    sim_members_ask(NULL);
    sim.filter = NULL;
}

// ---- by hand: a change is lost with its leader -------------------------------------------------

static bool has_log(void *arg) {
    const struct sim_node *node = arg;
    return node->disk.snapshot.index > 0 || node->disk.n > 0;
}

static bool is_gone(void *arg) {
    return !is_known(arg);
}

// The leader sends a node the log, and dies before that change is on its own disk. When the node is
// back others lead, of whom its log knows nothing.
void sim_half_joined(void) {
    struct sim_node *voter = only_voter(), *late = sim_members_free();
    sim_members_add(late, 0);
    reach(runs, late, "a second node");
    uint64_t latency_us = voter->disk.latency_us;
    voter->disk.latency_us = SIM_S;
    reach(has_log, late, "it has some of the log");
    sim_node_crash(voter, true);
    sim_node_crash(late, false);
    voter->disk.latency_us = latency_us;
    sim_node_start(voter);
    struct sim_node *heir = sim_members_free();
    sim_members_add(heir, voter->id);
    reach(is_gone, voter, "another node takes the leader's place");
    sim_node_start(late);
}

// Nobody but this follower has the change, which it can't know.
static bool has_change(void *arg) {
    const struct sim_node *node = arg;
    return node->up && node->raft->configuration_uncommitted_index != 0;
}

static bool leads(void *arg) {
    return sim_leader() == arg;
}

static bool has_caught_up(void *arg) {
    const struct sim_node *node = arg, *leader = sim_leader();
    return leader != NULL && !has_change(arg) &&
           raft_last_applied(node->raft) >= raft_commit_index(leader->raft);
}

// A leader tells one follower that another node moves, and dies before anybody else has that. The
// other one is where it was, and leads: the follower has to find it there to hear that the change
// was given up.
void sim_withdrawn_move(void) {
    sim_start_all();
    sim_run_for(4 * SIM_S);
    sim_members_add(sim_members_free(), 0);  // from now on the log says where they are
    reach(sim_members_answered, NULL, "a first change");
    sim_run_for(4 * SIM_S);
    struct sim_node *first = sim_leader(), *next = &sim.nodes[first == &sim.nodes[0]];
    struct sim_node *late = &sim.nodes[next->index + 1 + (&sim.nodes[next->index + 1] == first)];
    uint64_t latency_us = first->disk.latency_us;
    for (unsigned i = 0; i < sim.n; i++) {
        if (i != first->index && i != late->index) {
            sim_net_block(first->index, i, SIM_DROP);
        }
    }
    first->disk.latency_us = SIM_S;
    sim_members_ask(first);
    sim_members_change(NL_CLUSTER_MOVE, next->id);
    reach(has_change, late, "one follower has the change");
    first->disk.broken = true;  // what it was writing is gone
    sim_node_crash(first, true);
    sim_node_crash(late, false);
    first->disk.latency_us = latency_us;
    sim_net_heal();
    sim_members_withdraw();
    sim_node_start(first);
    sim_run_for(3 * SIM_S);
    sim_members_change(NL_CLUSTER_LEAD, next->id);
    reach(leads, next, "the one that was to move leads");
    sim_node_start(late);
    SIM_CHECK(sim_run_until(has_caught_up, late, 30 * SIM_S),
              "node %u never hears that the change was given up", late->index + 1);
}

// ---- by hand: the first change is given up
// -------------------------------------------------------

static bool without_changes(unsigned from, unsigned to, struct raft_message *message) {
    const struct raft_append_entries *args = &message->append_entries;
    bool any = false;
    (void)from, (void)to;
    for (unsigned i = 0; message->type == RAFT_APPEND_ENTRIES && i < args->n_entries; i++) {
        any = any || args->entries[i].type == RAFT_CHANGE;
    }
    return !any;
}

static bool has_stored_change(void *arg) {
    const struct sim_node *node = arg;
    return has_change(arg) &&
           sim_disk_last(&node->disk) >= node->raft->configuration_uncommitted_index;
}

// A leader stores that another node is removed, the first change there ever was, and dies before
// anybody else has that. The others go on; when it is back, it must know all of them again, though
// the log never says who they are.
void sim_withdrawn_removal(void) {
    sim_start_all();
    sim_run_for(4 * SIM_S);
    struct sim_node *first = sim_leader(), *next = &sim.nodes[first == &sim.nodes[0]];
    size_t n = first->cluster->n_members;
    sim.filter = without_changes;
    sim_members_ask(first);
    sim_members_change(NL_CLUSTER_REMOVE, next->id);
    reach(has_stored_change, first, "the leader has the change");
    sim_node_crash(first, false);
    sim_members_withdraw();
    sim_run_for(3 * SIM_S);
    sim.filter = NULL;
    unsigned done = 0;
    sim_clients_probe(next, &done);
    sim_run_for(SIM_S);
    sim_node_start(first);
    reach(has_caught_up, first, "the leader of before follows another one");
    SIM_CHECK(first->cluster->n_members == n && nl_link_of(first->cluster, next->id) != NULL,
              "node %u doesn't know node %u any more", first->index + 1, next->index + 1);
}
