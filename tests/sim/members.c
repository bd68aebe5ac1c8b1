// Simulates an operator who adds, removes, replaces and moves members and transfers leadership.
// Requests go through any node and are repeated if the outcome is unknown.
//
// A free machine waits until it is added as a node. It gets its ID from the cluster, starts with an
// empty disk, and becomes free again when its node is removed. Some machines lose their disk and
// then restart with their old ID and an empty directory.

#include <assert.h>
#include <stdio.h>
#include <string.h>

#include "common/base/err.h"
#include "tests/sim/members.h"
#include "tests/sim/sim.h"

#define U(x) ((unsigned long long)(x))

enum { ASKS_MAX = 3, STEP_US = 500 * SIM_MS, ROUNDS_MAX = 20 };

enum machine_state {
    RUNS,    // hosts a node, which may be down temporarily
    FREE,    // hosts no node
    ASKED,   // a request to add it is pending
    TOLD,    // has a node ID but has not started yet
    BROKEN,  // is powered off and may lose its disk
    DEAD,    // its node stopped because the disk was lost
    LEFT,    // its node was removed; becomes FREE later
};

static struct {
    bool any, finishing;
    struct machine {
        enum machine_state state, before;  // before: the state before ASKED
        unsigned moves;
    } machines[SIM_NODES_MAX];
    struct ask {
        bool used, waits;
        bool must;  // retry after a refusal, because its cause is temporary
        enum nl_cluster_verb verb;
        unsigned machine;
        uint64_t id, replaces;
        char address[32];
        uint64_t tries;
        const struct sim_node *through;
        uint32_t life;  // which start of the node `through` got the request
    } asks[ASKS_MAX];
    struct sim_node *through;  // the node that gets all requests; NULL: any node
} members;

bool sim_members_any(void) {
    return members.any;
}

static struct machine *machine_of(const struct sim_node *node) {
    return &members.machines[node->index];
}

// ---- machines --------------------------------------------------------------------------

// Adds a member to the roster unless its address is already listed. A configuration with a
// duplicate address would be rejected.
static void know(struct sim_roster *roster, uint64_t id, const char *name, const char *address) {
    for (size_t i = 0; i < roster->n; i++) {
        if (strcmp(roster->list[i].address, address) == 0) {
            return;
        }
    }
    struct sim_known *k = &roster->list[roster->n++];
    assert(roster->n <= NL_CLUSTER_MEMBERS_MAX);
    k->id = id;
    snprintf(k->name, sizeof k->name, "%s", name);
    snprintf(k->address, sizeof k->address, "%s", address);
}

void sim_members_open(void) {
    bool by_chance = sim.options.scenario == NULL;
    unsigned founders = by_chance && sim_chance(250) ? 1 : sim.n;
    unsigned first_id = by_chance && sim_chance(200) ? 100 * (unsigned)sim_below(20) : 0;
    memset(&members, 0, sizeof members);
    members.any = true;
    sim.n = founders + 2 + (unsigned)sim_below(2);
    sim.n = sim.n < SIM_NODES_MAX ? sim.n : SIM_NODES_MAX;
    for (unsigned i = 0; i < sim.n; i++) {
        struct sim_node *node = &sim.nodes[i];
        snprintf(node->name, sizeof node->name, "m%u", i + 1);
        node->installed = i < founders;
        node->id = i < founders ? first_id + i + 1 : 0;
        members.machines[i].state = i < founders ? RUNS : FREE;
    }
    for (unsigned i = 0; i < founders * founders; i++) {
        const struct sim_node *other = &sim.nodes[i % founders];
        know(&sim.nodes[i / founders].settings, other->id, other->name, other->address);
    }
}

static void empty_disk(struct sim_node *node) {
    sim_disk_free(&node->disk);
    sim_disk_init(&node->disk);
}

static void set_free(uint64_t index) {
    struct sim_node *node = &sim.nodes[index];
    if (machine_of(node)->state != LEFT) {
        return;
    }
    empty_disk(node);
    node->id = 0;
    node->emptied = node->lost = false;
    machine_of(node)->state = FREE;
}

void sim_members_left(struct sim_node *node) {
    sim.counts[SIM_M_LEFT]++;
    node->installed = false;
    machine_of(node)->state = LEFT;
    sim_at(sim.now_us + sim_below(2 * SIM_S), set_free, node->index);
}

void sim_members_stopped(struct sim_node *node) {
    if (node->emptied && !node->disk.ready) {
        node->installed = false;
        machine_of(node)->state = DEAD;
    }
}

// ---- a new node --------------------------------------------------------------------------

static void install(uint64_t index) {
    struct sim_node *node = &sim.nodes[index];
    if (machine_of(node)->state == TOLD) {
        machine_of(node)->state = RUNS;
        node->installed = true;
        sim_note("node %u begins as %llu", node->index + 1, U(node->id));
        sim_node_start(node);
    }
}

// Prepares the machine of a newly added node. Its configuration lists the members that are known to
// the node that handled the request.
static void added(const struct ask *a, const struct sim_node *asked, uint64_t id) {
    struct sim_node *node = &sim.nodes[a->machine];
    for (unsigned i = 0; i < sim.n; i++) {
        SIM_CHECK(sim.nodes[i].id != id, "node %u gets the id %llu of node %u", node->index + 1,
                  U(id), i + 1);
    }
    empty_disk(node);
    snprintf(node->address, sizeof node->address, "%s", a->address);
    node->id = id;
    node->joins = true;
    node->emptied = node->lost = false;
    node->settings.n = 0;
    know(&node->settings, id, node->name, node->address);
    for (size_t i = 0; i < asked->cluster->n_members; i++) {
        const struct nl_cluster_member *m = &asked->cluster->members[i];
        know(&node->settings, m->id, m->name, m->raft_address);
    }
    machine_of(node)->state = TOLD;
    sim_at(sim.now_us + sim_exponential(300 * SIM_MS), install, node->index);
}

// ---- another address -----------------------------------------------------------------------

static void start_again(uint64_t index) {
    struct sim_node *node = &sim.nodes[index];
    if (!node->up && node->installed) {
        sim_node_start(node);
    }
}

static void set_address(struct sim_node *node, const char *address) {
    if (node->up) {
        sim_node_crash(node, false);
    }
    snprintf(node->address, sizeof node->address, "%s", address);
    for (size_t i = 0; i < node->settings.n; i++) {
        struct sim_known *k = &node->settings.list[i];
        if (k->id == node->id) {
            snprintf(k->address, sizeof k->address, "%s", address);
        }
    }
    sim_at(sim.now_us + sim_exponential(100 * SIM_MS), start_again, node->index);
}

// Gives the node its committed address. Must not be called while a simulated node is executing.
static void move(uint64_t index) {
    struct sim_node *node = &sim.nodes[index];
    const struct sim_conf *conf = sim_conf_committed();
    const struct sim_server *server = conf != NULL ? sim_conf_find(conf, node->id) : NULL;
    if (server != NULL && strcmp(server->address, node->address) != 0) {
        sim_note("node %u moves to %s", node->index + 1, server->address);
        set_address(node, server->address);
    }
}

// ---- asking --------------------------------------------------------------------------------

static void ask(uint64_t slot);

static void ask_again(struct ask *a) {
    a->waits = false;
    sim_at(sim.now_us + 50 * SIM_MS + sim_below(200 * SIM_MS), ask, (uint64_t)(a - members.asks));
}

static void done(struct ask *a, const struct sim_node *asked, uint64_t id) {
    const struct sim_conf *conf = sim_conf_committed();
    a->used = false;
    switch (a->verb) {
        case NL_CLUSTER_ADD:
            added(a, asked, id);
            break;
        case NL_CLUSTER_REMOVE:
            SIM_CHECK(sim_conf_find(conf, a->id) == NULL,
                      "node %u says that %llu was removed, and it is a member", asked->index + 1,
                      U(a->id));
            break;
        case NL_CLUSTER_MOVE:
            sim_at(sim.now_us, move, a->machine);
            break;
        case NL_CLUSTER_LEAD:
            sim.counts[SIM_M_LED]++;
            break;
    }
}

static void refused(struct ask *a, const char *why) {
    sim_note("refused: %s", why);
    sim.counts[SIM_M_REFUSED]++;
    a->used = false;
    if (a->verb == NL_CLUSTER_ADD) {
        members.machines[a->machine].state = members.machines[a->machine].before;
    }
}

// Returns true if the request removes a member whose machine was considered gone, but has come back
// since.
static bool is_alive_again(const struct ask *a) {
    const struct sim_node *node = &sim.nodes[a->machine];
    return a->verb == NL_CLUSTER_REMOVE && node->id == a->id && node->installed;
}

static void on_changed(void *user, int result, const struct nl_cluster_changed *changed) {
    struct ask *a = user;
    struct sim_node *node = sim.current;
    if (!node->up || a->through != node || a->life != node->life) {
        return;
    }
    sim_trace(changed->id, (uint64_t)(int64_t)result);
    if (result == NL_OK) {
        sim_conf_turn(node);
        done(a, node, changed->id);
    } else if (result == NL_EINVAL && (!a->must || is_alive_again(a))) {
        refused(a, changed->why);
    } else {
        sim_note("asked again: %s", changed->why);
        ask_again(a);
    }
}

static void ask_body(struct sim_node *node, void *arg) {
    struct ask *a = arg;
    const struct sim_node *about = &sim.nodes[a->machine];
    const struct nl_cluster_change change = {.verb = a->verb,
                                             .member = {a->id, about->name, a->address, a->address},
                                             .replaces = a->replaces};
    a->waits = true;
    a->through = node;
    a->life = node->life;
    if (nl_cluster_change(node->cluster, &change, 500 + sim_below(5000), on_changed, a) != NL_OK) {
        ask_again(a);
    }
}

// Sends a pending request. Each retry uses the next node, because a node may be isolated and know
// none of the current members.
static void ask(uint64_t slot) {
    struct ask *a = &members.asks[slot];
    struct sim_node *node =
        members.through != NULL ? members.through : &sim.nodes[a->tries++ % sim.n];
    if (!a->used || a->waits) {
        return;
    }
    if (!node->up) {
        ask_again(a);
        return;
    }
    sim_as_node(node, ask_body, a);
    sim_node_wake(node);
}

void sim_members_node_gone(struct sim_node *node) {
    for (unsigned i = 0; i < ASKS_MAX; i++) {
        struct ask *a = &members.asks[i];
        if (a->used && a->waits && a->through == node) {
            ask_again(a);
        }
    }
}

static bool begin(struct ask a) {
    static const char *const verbs[] = {"add", "remove", "move", "lead"};
    for (unsigned i = 0; i < ASKS_MAX; i++) {
        if (!members.asks[i].used) {
            sim_note("%s %s %llu, replaces %llu", verbs[a.verb], sim.nodes[a.machine].name, U(a.id),
                     U(a.replaces));
            a.used = true;
            a.tries = sim_below(sim.n);
            members.asks[i] = a;
            ask(i);
            return true;
        }
    }
    return false;
}

// ---- what is asked for -------------------------------------------------------------------------

static struct sim_node *node_of(uint64_t id) {
    for (unsigned i = 0; i < sim.n; i++) {
        if (sim.nodes[i].id == id) {
            return &sim.nodes[i];
        }
    }
    return NULL;
}

// Requests a new node on a machine that is free or has lost its disk. After a disk loss, the new
// node replaces the old one.
void sim_members_add(const struct sim_node *node, uint64_t replaces) {
    struct machine *m = machine_of(node);
    struct ask a = {.verb = NL_CLUSTER_ADD, .machine = node->index, .replaces = replaces};
    if (m->state != FREE && m->state != DEAD) {
        return;
    }
    if (m->state == DEAD) {
        bool counts = sim_conf_find(sim_conf_committed(), node->id) != NULL;
        a.replaces = counts ? node->id : 0;
    }
    snprintf(a.address, sizeof a.address, "%s", node->address);
    m->before = m->state;
    m->state = ASKED;
    if (!begin(a)) {
        m->state = m->before;
    }
}

void sim_members_change(enum nl_cluster_verb verb, uint64_t id) {
    const struct sim_node *node = node_of(id);
    struct ask a = {.verb = verb,
                    .machine = node != NULL ? node->index : 0,
                    .id = id,
                    .must = members.finishing};
    if (verb == NL_CLUSTER_MOVE && node != NULL) {
        struct sim_node moved = {.index = node->index};
        sim_node_address(&moved, ++members.machines[node->index].moves);
        snprintf(a.address, sizeof a.address, "%s", moved.address);
    }
    if (verb != NL_CLUSTER_MOVE || node != NULL) {
        begin(a);
    }
}

// ---- lost disks
// -----------------------------------------------------------------------------------

// Returns true while the node is changing its address. It may then be unreachable at both
// addresses.
static bool is_moving(const struct sim_node *node) {
    const struct sim_server *server = sim_conf_find(sim_conf_committed(), node->id);
    bool moves = server != NULL && strcmp(server->address, node->address) != 0;
    for (unsigned i = 0; i < ASKS_MAX; i++) {
        const struct ask *a = &members.asks[i];
        moves = moves || (a->used && a->verb == NL_CLUSTER_MOVE && a->machine == node->index);
    }
    return moves;
}

static bool has_its_disk(uint64_t id, void *arg) {
    const struct sim_node *node = node_of(id);
    enum machine_state state = node != NULL ? machine_of(node)->state : FREE;
    return node != NULL && node != arg && !node->lost && state != DEAD && state != LEFT &&
           !is_moving(node);
}

void sim_members_start_emptied(uint64_t index) {
    struct sim_node *node = &sim.nodes[index];
    if (machine_of(node)->state != BROKEN) {
        return;
    }
    machine_of(node)->state = RUNS;
    node->installed = true;
    // Erase the disk only if the other nodes still form a quorum, under every membership that may
    // take effect.
    if (!sim.quiet && sim_conf_all_have(has_its_disk, node)) {
        sim.counts[SIM_F_DISK_LOST]++;
        sim_note("node %u lost its disk", node->index + 1);
        empty_disk(node);
        node->joins = node->emptied = true;
        node->lost = sim_conf_had_vote(node->id);
    }
    sim_node_start(node);
}

// Powers the node off and schedules its restart, possibly with an empty disk. The node stays off
// long enough that no leader counts on it for a new membership change.
void sim_members_lose_disk(struct sim_node *node) {
    if (machine_of(node)->state != RUNS || node->emptied) {
        return;
    }
    if (node->up) {
        sim_node_crash(node, true);
    }
    node->installed = false;
    machine_of(node)->state = BROKEN;
    sim_at(sim.now_us + 2 * SIM_S + sim_below(2 * SIM_S), sim_members_start_emptied, node->index);
}

// ---- what an operator does next
// ------------------------------------------------------------------

static void step(uint64_t arg) {
    const struct sim_conf *conf = sim_conf_committed();
    if (sim.quiet) {
        return;
    }
    sim_at(sim.now_us + sim_exponential(STEP_US), step, arg);
    if (conf == NULL) {
        return;
    }
    uint64_t id = conf->list[sim_below(conf->n)].id, what = sim_below(100);
    if (what < 45) {
        sim_members_add(&sim.nodes[sim_below(sim.n)], what < 15 ? id : 0);
    } else if (what < 65) {
        sim_members_change(NL_CLUSTER_REMOVE, id);
    } else if (what < 77) {
        sim_members_change(NL_CLUSTER_MOVE, id);
    } else if (what < 90) {
        sim_members_change(NL_CLUSTER_LEAD, id);
    } else if (node_of(id) != NULL) {
        sim_members_lose_disk(node_of(id));
    }
}

void sim_members_start(void) {
    sim_at(sim.now_us + SIM_S, step, 0);
}

// ---- the end of a run
// --------------------------------------------------------------------------------

bool sim_members_answered(void *arg) {
    bool any = false;
    (void)arg;
    for (unsigned i = 0; i < ASKS_MAX; i++) {
        any = any || members.asks[i].used;
    }
    return !any;
}

// Requests the removal of members that no machine runs. Such a member either lost its disk, or was
// added by a request whose reply was lost. Returns true if there are such members.
static bool remove_dead(void) {
    const struct sim_conf conf = *sim_conf_committed();
    bool any = false;
    for (unsigned i = 0; i < conf.n; i++) {
        const struct sim_node *node = node_of(conf.list[i].id);
        if (node == NULL || !node->installed) {
            sim_members_change(NL_CLUSTER_REMOVE, conf.list[i].id);
            any = true;
        }
    }
    return any;
}

static bool all_vote(void *arg) {
    const struct sim_conf *conf = sim_conf_committed();
    (void)arg;
    for (unsigned i = 0; i < conf->n; i++) {
        const struct sim_node *node = node_of(conf->list[i].id);
        if (conf->list[i].role != RAFT_VOTER || node == NULL || !node->up) {
            return false;
        }
    }
    return true;
}

// Returns true once all members are voters, or one member's machine is DEAD. A machine can become
// DEAD this late because a node that lost its disk during a move detects the loss only at its new
// address.
static bool vote_or_dead(void *arg) {
    const struct sim_conf *conf = sim_conf_committed();
    for (unsigned i = 0; i < conf->n; i++) {
        const struct sim_node *node = node_of(conf->list[i].id);
        if (node != NULL && machine_of(node)->state == DEAD) {
            return true;
        }
    }
    return all_vote(arg);
}

static void replace_dead(void) {
    for (unsigned i = 0; i < ROUNDS_MAX && remove_dead(); i++) {
        sim_demand(sim_members_answered, NULL, "dead members are removed");
    }
    for (unsigned i = 0; i < sim.n; i++) {
        install(i);
        move(i);
    }
}

// Returns true if the node was removed while it was disconnected and knows no current member. Such
// a node never learns of its removal.
static bool is_alone(const struct sim_node *node) {
    const struct sim_conf *conf = sim_conf_committed();
    size_t n = node->up ? node->cluster->n_members : 0;
    for (size_t i = 0; sim_conf_find(conf, node->id) == NULL && i < n; i++) {
        const struct sim_node *other = sim_node_at(node->cluster->members[i].raft_address);
        if (other != NULL && other != node && other->installed &&
            sim_conf_find(conf, other->id) != NULL) {
            return false;
        }
    }
    return node->up && sim_conf_find(conf, node->id) == NULL;
}

static bool lost_ones_stopped(void *arg) {
    bool any = false;
    (void)arg;
    for (unsigned i = 0; i < sim.n; i++) {
        const struct sim_node *node = &sim.nodes[i];
        any = any || (node->installed && node->lost && !is_alone(node));
    }
    return !any;
}

static bool others_left(void *arg) {
    const struct sim_conf *conf = sim_conf_committed();
    (void)arg;
    for (unsigned i = 0; i < sim.n; i++) {
        const struct sim_node *node = &sim.nodes[i];
        if (node->installed && sim_conf_find(conf, node->id) == NULL && !is_alone(node)) {
            return false;
        }
    }
    return true;
}

static void stop_alone(void) {
    for (unsigned i = 0; i < sim.n; i++) {
        struct sim_node *node = &sim.nodes[i];
        if (node->installed && sim_conf_find(sim_conf_committed(), node->id) == NULL) {
            sim_node_crash(node, false);
            sim_members_left(node);
        }
    }
}

void sim_members_finish(void) {
    members.finishing = true;
    for (unsigned i = 0; i < sim.n; i++) {
        sim_members_start_emptied(i);
        install(i);
    }
    sim_demand(sim_members_answered, NULL, "every change of the members has an answer");
    sim_demand(lost_ones_stopped, NULL, "nodes that lost their disk say so and stop");
    unsigned rounds = 0;
    do {
        SIM_CHECK(rounds++ < ROUNDS_MAX, "members go on to die after healing");
        replace_dead();
        sim_demand(vote_or_dead, NULL, "every member has a vote");
    } while (!all_vote(NULL));
    sim_demand(others_left, NULL, "who was removed hears of it and stops");
    stop_alone();
}

// ---- for scenarios -----------------------------------------------------------------------------

void sim_members_ask(struct sim_node *node) {
    members.through = node;
}

void sim_members_withdraw(void) {
    members.through = NULL;
    for (unsigned i = 0; i < ASKS_MAX; i++) {
        members.asks[i].used = false;
    }
}

bool sim_members_runs(const struct sim_node *node) {
    return machine_of(node)->state == RUNS;
}

bool sim_members_is_dead(const struct sim_node *node) {
    return machine_of(node)->state == DEAD;
}

struct sim_node *sim_members_free(void) {
    unsigned i = 0;
    while (members.machines[i].state != FREE) {
        i++;
    }
    return &sim.nodes[i];
}
