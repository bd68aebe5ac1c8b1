// Regression scenarios for membership changes.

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

// A node that restarts with an empty disk must stop, even if all other nodes restart at the same
// time. The new leader has then not yet applied the log entry that shows that this node ran before.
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

// A new node must be able to join although it can at first reach only one member, whose outdated
// member list does not include the new node.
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

// Starts the cluster, removes all voters except the first, and returns the remaining voter.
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

// Message filter that drops successful AppendEntries replies. The leader learns that a node lacks
// entries, but never that the node has caught up.
static bool without_acceptance(unsigned from, unsigned to, struct raft_message *message) {
    (void)to;
    return from == 0 || message->type != RAFT_APPEND_ENTRIES_RESULT ||
           message->append_entries_result.rejected != 0;
}

static bool was_up(void *arg) {
    const struct nl_state *state = nl_cluster_state(sim.nodes[0].cluster);
    return nl_state_node(state, ((struct sim_node *)arg)->id) != NULL;
}

// Adds a second node whose acknowledgements are dropped, so the leader never promotes it to voter.
static struct sim_node *late_one(void) {
    struct sim_node *other = sim_members_free();
    sim.filter = without_acceptance;
    sim_members_add(other, 0);
    reach(runs, other, "a second node");
    reach(was_up, other, "it gets the log");
    sim_run_for(2 * SIM_S);
    return other;
}

// The operator asks a non-voting node to move the only voter to a new address. That node then looks
// for the voter at the new address, but the voter moves only after the operator has received the
// reply. The request must still complete.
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

// The leader sends its log to a new node, and crashes before the addition of that node is on its
// own disk. Another node then replaces the leader. When the new node restarts, it must cope with a
// leader that its log does not mention.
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

// Returns true once the follower has an uncommitted membership change. The follower cannot know
// that no other node has the change.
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

// The leader replicates a node's address change to only one follower, and then crashes. The node
// stays at its old address and becomes leader. The follower must reach it at the old address to
// learn that the change was abandoned.
void sim_withdrawn_move(void) {
    sim_start_all();
    sim_run_for(4 * SIM_S);
    sim_members_add(sim_members_free(), 0);  // puts all addresses into the log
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
    first->disk.broken = true;  // discards the writes in progress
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

// The leader stores the cluster's first membership change, a removal, and crashes before
// replicating it. The other nodes elect a new leader, which overwrites that entry when the old
// leader restarts. The old leader must then restore the member that it had removed, although no
// remaining log entry lists the initial members.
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
