// A node's process: its loop turns, its start and its end.
//
// What comes for a node (a message, a finished write) waits in its inbox; the node then comes to
// itself a moment later, or when its pause is over, and takes all of it in one turn.

#include <assert.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <utlist.h>

#include "common/base/err.h"
#include "tests/sim/agents.h"
#include "tests/sim/operator/operator.h"
#include "tests/sim/sim.h"

// libraft's (src/legacy.h): raft_uv calls it in each turn of the loop, so the backend here must.
void LegacyFireCompletedRequests(struct raft *r);

enum { TURN_US_MAX = 200, STOP_ROUNDS_MAX = 100, MACHINES = 100 };

// ---- where it is -------------------------------------------------------------------

void sim_node_address(struct sim_node *node, unsigned moves) {
    snprintf(node->address, sizeof node->address, "node:%u", node->index + 1 + moves * MACHINES);
}

unsigned sim_machine_of(const char *address) {
    return (unsigned)(strtoul(strchr(address, ':') + 1, NULL, 10) - 1) % MACHINES;
}

struct sim_node *sim_node_at(const char *address) {
    struct sim_node *node = &sim.nodes[sim_machine_of(address)];
    return strcmp(node->address, address) == 0 ? node : NULL;
}

// ---- turns -----------------------------------------------------------------------

// Not nested: one node's code never runs inside another's.
bool sim_as_node(struct sim_node *node, void (*fn)(struct sim_node *node, void *arg), void *arg) {
    sim.current = node;
    if (setjmp(node->fatal) != 0) {
        sim.current = NULL;
        return false;
    }
    fn(node, arg);
    sim.current = NULL;
    return true;
}

static void wake(uint64_t index) {
    sim_node_wake(&sim.nodes[index]);
}

static void run_timers(struct sim_node *node) {
    for (unsigned i = 0; i < SIM_TIMERS_MAX; i++) {
        struct sim_timer *t = &node->timers[i];
        if (t->timer == NULL || t->cb == NULL || t->due_us > sim.now_us) {
            continue;
        }
        uv_timer_cb cb = t->cb;
        if (t->repeat_us > 0) {
            t->due_us = sim.now_us + t->repeat_us;
            sim_at_life(t->due_us, wake, node);
        } else {
            t->cb = NULL;  // once; it may be started again in there
        }
        cb(t->timer);
    }
    if (node->tick != NULL && node->tick_due_us <= sim.now_us) {
        node->tick_due_us = sim.now_us + node->tick_us;
        sim_at_life(node->tick_due_us, wake, node);
        node->tick(node->io);
    }
}

static void fire(struct sim_node *node) {
    if (node->raft != NULL) {
        LegacyFireCompletedRequests(node->raft);
    }
}

// In libuv's order: timers, input, raft_uv's check, the cluster's prepare, raft_uv's prepare.
static void turn_body(struct sim_node *node, void *arg) {
    (void)arg;
    run_timers(node);
    while (node->inbox != NULL) {
        struct sim_pending *pending = node->inbox;
        DL_DELETE(node->inbox, pending);
        sim_trace(node->id, pending->digest);
        pending->run(pending, SIM_DONE);
    }
    fire(node);
    if (node->prepare_cb != NULL) {
        node->prepare_cb(node->prepare);
    }
    fire(node);
}

// ---- the end of a life -------------------------------------------------------------

static void run_all(struct sim_node *node, enum sim_how how) {
    DL_CONCAT(node->inbox, node->pending);
    node->pending = NULL;
    while (node->inbox != NULL) {
        struct sim_pending *pending = node->inbox;
        DL_DELETE(node->inbox, pending);
        pending->run(pending, how);
    }
}

static void end_life(struct sim_node *node) {
    sim_sessions_free(node);
    sim_nursing_stop(node);
    sim_scheduler_forget(node);
    node->life++;
    node->up = false;
    node->cluster = NULL;
    node->raft = NULL;
    node->io = NULL;
    node->tick = NULL;
    node->prepare = NULL;
    node->prepare_cb = NULL;
    node->turn_due = false;
    node->booted = false;
    node->leaves = false;
    node->paused_until_us = 0;
    memset(node->timers, 0, sizeof node->timers);
}

static void others_hear(struct sim_node *node) {
    sim_members_node_gone(node);
    sim_clients_node_gone(node);
    sim_work_node_gone(node);
    sim_streams_node_gone(node);
}

// The node stopped in the middle of a call. Its memory stays as it is: nobody can tell which of it
// is in order. That is what a process's end is for.
static void abandon(struct sim_node *node) {
    sim.counts[SIM_F_FAIL_STOP]++;
    node->up = false;
    node->life++;
    sim_disk_crash(node, false);
    sim_disk_cancel(node, SIM_ABANDONED);
    run_all(node, SIM_ABANDONED);
    sim_net_killed(node);
    sim_rpc_crashed(node);
    others_hear(node);
    end_life(node);
    sim_members_stopped(node);
}

static void on_closed(void *user) {
    struct sim_node *node = user;
    node->closed = true;
}

// After a crash the node's memory is given back by closing it, cut off from disk and network:
// nothing of that is seen outside, and closing at any moment is tested on the way.
static void close_body(struct sim_node *node, void *arg) {
    (void)arg;
    unsigned rounds = 0;
    node->closed = false;
    sim_scheduler_stop(node);
    nl_cluster_close(node->cluster, on_closed, node);
    node->prepare_cb(node->prepare);
    while (!node->closed) {
        fire(node);
        sim_disk_cancel(node, SIM_CANCELED);
        run_all(node, SIM_CANCELED);
        SIM_CHECK(rounds++ < STOP_ROUNDS_MAX, "node %u does not close", node->index + 1);
    }
    sim_scheduler_close(node);
    run_all(node, SIM_CANCELED);
}

void sim_node_crash(struct sim_node *node, bool power) {
    assert(node->up);
    node->up = false;
    node->life++;
    sim_disk_crash(node, power);
    if (!power) {
        sim_net_killed(node);
    }
    sim_rpc_crashed(node);
    others_hear(node);
    if (!sim_as_node(node, close_body, NULL)) {
        sim_violation("node %u stops itself while it closes", node->index + 1);
    }
    run_all(node, SIM_ABANDONED);
    end_life(node);
}

// It was told that it is no member any more, and has closed.
static void leave(uint64_t index) {
    struct sim_node *node = &sim.nodes[index];
    sim_note("node %u stops: it was removed", node->index + 1);
    sim_node_crash(node, false);
    sim_members_left(node);
}

static void turn(uint64_t index) {
    struct sim_node *node = &sim.nodes[index];
    node->turn_due = false;
    if (node->paused_until_us > sim.now_us) {
        sim_node_wake(node);
        return;
    }
    if (!sim_as_node(node, turn_body, NULL)) {
        abandon(node);
        return;
    }
    sim_check_turn(node);
}

void sim_node_wake(struct sim_node *node) {
    if (node->turn_due) {
        return;
    }
    uint64_t at = sim.now_us > node->paused_until_us ? sim.now_us : node->paused_until_us;
    node->turn_due = true;
    sim_at_life(at + sim_below(TURN_US_MAX), turn, node);
}

// ---- its start -----------------------------------------------------------------------

static void on_effect(void *user, const struct nl_effect *effect) {
    struct sim_node *node = user;
    if (sim_agents_any() && node->up && node->cluster != NULL) {
        sim_sessions_effect(node, effect);
        sim_nursing_effect(node, effect);
        sim_scheduler_effect(node, effect);
    }
}

static void on_restored(void *user) {
    struct sim_node *node = user;
    sim.counts[SIM_SNAPSHOTS_INSTALLED]++;
    if (sim_agents_any() && node->up && node->cluster != NULL) {
        sim_sessions_restored(node);
        sim_nursing_restored(node);
    }
}

static void on_role(void *user, enum nl_cluster_role role, uint64_t term, uint64_t leader) {
    struct sim_node *node = user;
    sim_note("node %u: role %d, term %llu, leader %llu", node->index + 1, (int)role,
             (unsigned long long)term, (unsigned long long)leader);
    sim_nursing_role(node, role);
    sim_scheduler_role(node, role);
}

static void on_removed(void *user) {
    struct sim_node *node = user;
    const struct sim_conf *conf = sim_conf_committed();
    SIM_CHECK(conf != NULL && sim_conf_find(conf, node->id) == NULL,
              "node %u is told that it is no member any more, and is one", node->index + 1);
    node->leaves = true;
    sim_at_life(sim.now_us + sim_below(200 * SIM_MS), leave, node);
}

static void on_fatal(void *user, int cause, const char *why) {
    (void)cause;
    struct sim_node *node = user;
    SIM_CHECK(node->may_stop, "node %u stops without a fault of its disk: %s", node->index + 1,
              why);
    sim_note("node %u stops: %s", node->index + 1, why);
    longjmp(node->fatal, 1);
}

// As its settings say; without changes of the members all nodes are in all settings.
static size_t list_members(const struct sim_node *node, struct nl_cluster_member *members) {
    size_t n = sim_members_any() ? node->settings.n : sim.n;
    for (size_t i = 0; i < n; i++) {
        const struct sim_known *m = &node->settings.list[i];
        const struct sim_node *other = &sim.nodes[i];
        members[i] = sim_members_any()
                         ? (struct nl_cluster_member){m->id, m->name, m->address, m->address}
                         : (struct nl_cluster_member){other->id, other->name, other->address,
                                                      other->address};
    }
    return n;
}

static void found(const struct sim_node *node) {
    const struct nl_cluster_found dir = {
        .data_dir = "/sim", .cluster_name = "sim", .id = node->id, .joins = true};
    char error[512] = "";
    SIM_CHECK(!node->joins || nl_cluster_found(&dir, error, sizeof error) == NL_OK, "node %u: %s",
              node->index + 1, error);
}

static void open_body(struct sim_node *node, void *arg) {
    static const struct nl_cluster_events events = {.on_effect = on_effect,
                                                    .on_restored = on_restored,
                                                    .on_role = on_role,
                                                    .on_removed = on_removed,
                                                    .on_fatal = on_fatal};
    static const uint8_t secret[16] = "0123456789abcde";
    struct nl_cluster_member members[NL_CLUSTER_MEMBERS_MAX];
    char error[512] = "";
    (void)arg;
    found(node);
    struct nl_cluster_options options = {
        .loop = &node->loop,
        .cluster_name = "sim",
        .id = node->id,
        .name = node->name,
        .version = "sim",
        .data_dir = "/sim",
        .raft_address = node->address,
        .members = members,
        .n_members = list_members(node, members),
        .bootstrap = !node->joins,
        .secret = secret,
        .secret_len = sizeof secret,
        // Small, so that snapshots come often; different per run.
        .snapshot_threshold = 8 + (uint32_t)(sim.options.seed % 7) * 10,
        .snapshot_trailing = 1 + (uint32_t)(sim.options.seed % 5) * 6,
        .snapshot_bytes = sim.options.seed % 3 == 0 ? 4096 : 0,
        // Few: the ring goes round, and the check of a state stays short.
        .limits = {.events_max = 256},
    };
    int rv = nl_cluster_open(&options, &events, node, &node->cluster, error, sizeof error);
    SIM_CHECK(rv == NL_OK, "node %u doesn't start: %s", node->index + 1, error);
    if (sim.options.plant == PLANT_JOIN_AT_ONCE) {
        nl_raft_admit(node->cluster->raft);
    }
    sim_scheduler_start(node);
}

void sim_node_start(struct sim_node *node) {
    assert(!node->up && node->installed);
    node->life++;
    node->up = true;
    node->may_stop = node->disk.fail != 0 || (node->emptied && !node->disk.ready);
    node->loop.data = node;
    node->commit_seen = node->applied_seen = node->led_term = 0;
    node->apply_index = 0;
    sim.counts[SIM_RESTARTS]++;
    if (!sim_as_node(node, open_body, NULL)) {
        abandon(node);
        return;
    }
    sim_check_node_up(node);
    sim_clients_booted(node);
    if (sim_agents_any()) {
        sim_nursing_start(node);
    }
    sim_node_wake(node);
}
