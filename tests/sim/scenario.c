// Schedules written by hand, on the same world as the random ones.

#include <stdio.h>
#include <string.h>

#include "cluster/raft/libraft.h"
#include "cluster/raft/side.h"
#include "common/base/err.h"
#include "tests/sim/agents.h"
#include "tests/sim/sim.h"

#define U(x) ((unsigned long long)(x))

static bool is_leader(void *arg) {
    const struct sim_node *node = arg;
    return node->up && raft_state(node->raft) == RAFT_LEADER;
}

// ---- figure 8 --------------------------------------------------------------------------
//
// Raft, section 5.4.2: an entry of an old term on a majority of the disks is not committed by
// that. S1 stores an entry of its term on S2 only and dies; S5, elected by S3 and S4, stores
// another one at the same index and dies; S1, elected again, copies its old entry to S3, so that
// three of five hold it. If S1 counted it as committed now, S5 could still overwrite it.

static struct {
    unsigned candidate;    // only this one's requests for votes arrive
    unsigned copies;       // bits: nodes that get entries from the leader
    uint64_t entries_max;  // nothing beyond this index arrives; 0: no bound
} fig8;

// A leader may send as few entries as it likes: a message that is cut short is one that Raft knows.
static void fig8_shorten(struct raft_append_entries *a) {
    bool none = a->prev_log_index >= fig8.entries_max;
    a->n_entries = none ? 0 : (unsigned)(fig8.entries_max - a->prev_log_index);
    if (none) {
        raft_free(a->entries[0].batch);
        raft_free(a->entries);
        a->entries = NULL;
    }
    uint64_t last = a->prev_log_index + a->n_entries;
    a->leader_commit = a->leader_commit < last ? a->leader_commit : last;
}

static bool fig8_filter(unsigned from, unsigned to, struct raft_message *m) {
    if (m->type == RAFT_REQUEST_VOTE) {
        return from == fig8.candidate;
    }
    if (m->type == RAFT_TIMEOUT_NOW || m->type == RAFT_INSTALL_SNAPSHOT) {
        return false;
    }
    if (m->type != RAFT_APPEND_ENTRIES || m->append_entries.n_entries == 0 || nl_side_is(m)) {
        return true;
    }
    struct raft_append_entries *a = &m->append_entries;
    if ((fig8.copies >> to & 1) == 0) {
        return false;
    }
    if (fig8.entries_max != 0 && a->prev_log_index + a->n_entries > fig8.entries_max) {
        fig8_shorten(a);
    }
    return true;
}

static uint64_t stored_term(const struct sim_node *node, uint64_t index) {
    const struct sim_disk *d = &node->disk;
    return index >= d->first && index <= sim_disk_last(d) ? d->entries[index - d->first].term : 0;
}

struct stored {
    unsigned node;
    uint64_t index, term;
};

static bool has_stored(void *arg) {
    const struct stored *s = arg;
    return stored_term(&sim.nodes[s->node], s->index) == s->term;
}

static void reach(bool holds, const char *what) {
    SIM_CHECK(holds, "the scenario doesn't get to: %s", what);
}

static void elect(unsigned index, const char *what) {
    fig8.candidate = index;
    reach(sim_run_until(is_leader, &sim.nodes[index], 60 * SIM_S), what);
}

static void figure8(void) {
    struct sim_node *s1 = &sim.nodes[0], *s5 = &sim.nodes[4];
    fig8.candidate = 0;
    fig8.copies = 0x1f;
    fig8.entries_max = 0;
    sim.filter = fig8_filter;
    sim_start_all();
    elect(0, "S1 leads");
    sim_run_for(2 * SIM_S);
    // (a) An entry of S1's term that only S2 gets.
    uint64_t index = raft_last_index(s1->raft) + 1, old_term = raft_current_term(s1->raft);
    unsigned done = 0;
    fig8.copies = 1u << 1;
    sim_clients_probe(s1, &done);
    struct stored on_s2 = {1, index, old_term}, on_s3 = {2, index, old_term};
    reach(sim_run_until(has_stored, &on_s2, SIM_S), "S2 holds S1's entry");
    struct stored on_s1 = {0, index, old_term};  // a leader sends an entry before it has synced it
    reach(sim_run_until(has_stored, &on_s1, SIM_S), "S1 holds its entry");
    sim_node_crash(s1, true);
    // (b) S5 leads and stores its own entry at that index, on its own disk only.
    fig8.copies = 0;
    elect(4, "S5 leads");
    sim_clients_probe(s5, &done);
    struct stored on_s5 = {4, index, raft_current_term(s5->raft)};
    reach(sim_run_until(has_stored, &on_s5, SIM_S), "S5 holds another entry there");
    sim_node_crash(s5, true);
    sim_run_for(SIM_S / 10);  // the filter must drop its messages that are still in transit
    // (c) S1 leads again and copies its old entry, and nothing newer, to S3.
    fig8.copies = 1u << 1 | 1u << 2;
    fig8.entries_max = index;
    sim_node_start(s1);
    elect(0, "S1 leads again");
    reach(raft_current_term(s1->raft) > old_term, "S1 leads in a new term");
    reach(sim_run_until(has_stored, &on_s3, 5 * SIM_S), "S3 holds S1's old entry");
    sim_run_for(SIM_S / 4);
    reach(is_leader(s1), "S1 still leads");
    for (unsigned id = 2; id <= 3; id++) {
        raft_index match = 0;
        reach(raft_match_index(s1->raft, id, &match) == 0 && match >= index,
              "S1 knows that S2 and S3 hold it");
    }
    SIM_CHECK(raft_commit_index(s1->raft) < index,
              "S1 takes entry %llu of term %llu for committed in term %llu, because three nodes "
              "hold it",
              U(index), U(old_term), U(raft_current_term(s1->raft)));
    // (d) S5 may still win, with votes of S3 and S4, and overwrite the entry everywhere.
    sim_node_crash(s1, true);
    fig8.copies = 0x1f;
    fig8.entries_max = 0;
    sim_node_start(s5);
    elect(4, "S5 leads again");
    reach(sim_run_until(has_stored, &on_s5, SIM_S), "S5 kept its entry");
    struct stored overwritten = {2, index, on_s5.term};
    reach(sim_run_until(has_stored, &overwritten, 5 * SIM_S), "S3's entry is overwritten");
}

// ---- the others ------------------------------------------------------------------------

static unsigned settle(void) {
    unsigned done = 0;
    sim_start_all();
    for (unsigned i = 0; i < sim.n && sim_leader() == NULL; i++) {
        sim_run_for(2 * SIM_S);
    }
    reach(sim_leader() != NULL, "a leader");
    return done;
}

// A follower that was away for long gets a snapshot, is killed as it is written to its disk, and
// again, and has all of it in the end.
static void install_and_kill(void) {
    settle();
    sim_clients_init(8);
    for (unsigned round = 0; round < 4; round++) {
        unsigned away = (unsigned)((sim_leader() != NULL ? sim_leader()->index : 0) + 1) % sim.n;
        sim_node_crash(&sim.nodes[away], true);
        sim_run_for(4 * SIM_S);
        sim.nodes[away].disk.latency_us = 20 * SIM_MS;
        sim_node_start(&sim.nodes[away]);
        sim_run_for(sim_below(200 * SIM_MS));
        if (sim.nodes[away].up) {
            sim_node_crash(&sim.nodes[away], true);
        }
        sim_node_start(&sim.nodes[away]);
        sim_run_for(SIM_S);
    }
    SIM_CHECK(sim.counts[SIM_SNAPSHOTS_INSTALLED] > 0, "no snapshot was installed");
}

// Power fails everywhere at once, again and again, under load.
static void all_off(void) {
    settle();
    sim_clients_init(12);
    for (unsigned round = 0; round < 15; round++) {
        sim_run_for(SIM_S + sim_below(SIM_S));
        for (unsigned i = 0; i < sim.n; i++) {
            sim_node_crash(&sim.nodes[i], true);
        }
        sim_start_all();
    }
}

// The leader hands over all the time.
static void step_down_body(struct sim_node *node, void *arg) {
    (void)arg;
    nl_cluster_step_down(node->cluster, 1000, NULL, NULL);
}

static void hand_over(void) {
    settle();
    sim_clients_init(12);
    uint64_t before = sim.counts[SIM_ELECTIONS];
    for (unsigned round = 0; round < 40; round++) {
        struct sim_node *leader = sim_leader();
        if (leader != NULL) {
            sim_as_node(leader, step_down_body, NULL);
            sim_node_wake(leader);
        }
        sim_run_for(200 * SIM_MS + sim_below(400 * SIM_MS));
    }
    SIM_CHECK(sim.counts[SIM_ELECTIONS] > before + 20, "leadership was not handed over");
}

static struct sim_node *leader_or_fail(void) {
    for (unsigned i = 0; i < 10 && sim_leader() == NULL; i++) {
        sim_run_for(SIM_S);
    }
    reach(sim_leader() != NULL, "a leader");
    return sim_leader();
}

// The leader's snapshot is of an older term when it decides to send it; while it is read, one of
// this term is stored. What is sent must be one or the other.
static void newer_snapshot(void) {
    settle();
    sim_clients_init(12);
    for (unsigned round = 0; round < 3; round++) {
        struct sim_node *leader = leader_or_fail();
        struct sim_node *away = &sim.nodes[(leader->index + 1) % sim.n];
        if (away->up) {
            sim_node_crash(away, false);
        }
        sim_run_for(3 * SIM_S);
        sim_as_node(leader, step_down_body, NULL);
        sim_node_wake(leader);
        sim_run_for(60 * SIM_MS);
        for (unsigned i = 0; i < sim.n; i++) {
            sim.nodes[i].disk.read_us = 100 * SIM_MS + sim_below(SIM_S);
        }
        sim_node_start(away);
        sim_run_for(2 * SIM_S);
    }
    SIM_CHECK(sim.counts[SIM_SNAPSHOTS_INSTALLED] > 0, "no snapshot was installed");
}

// A snapshot is long on its way; its sender is deposed meanwhile and leads again.
static void late_snapshot(void) {
    settle();
    sim_clients_init(12);
    for (unsigned round = 0; round < 5; round++) {
        struct sim_node *leader = leader_or_fail();
        struct sim_node *away = &sim.nodes[(leader->index + 1) % sim.n];
        struct sim_node *third = &sim.nodes[(leader->index + 2) % sim.n];
        if (away->up) {
            sim_node_crash(away, false);
        }
        sim_run_for(4 * SIM_S);
        sim.links[leader->index][away->index].latency_us = 500 * SIM_MS;
        sim_node_start(away);
        sim_run_for(600 * SIM_MS + sim_below(SIM_S));
        for (unsigned i = 0; i < 2; i++) {
            struct sim_node *from = i == 0 ? leader : third;
            if (is_leader(from)) {
                sim_as_node(from, step_down_body, NULL);
                sim_node_wake(from);
            }
            sim_run_for(100 * SIM_MS);
        }
        sim_run_for(2 * SIM_S);
        sim.links[leader->index][away->index].latency_us = 200;
    }
}

// ---- clocks ----------------------------------------------------------------------------

#define YEAR_MS (365 * 24 * 3600 * INT64_C(1000))

static void check_clocks(const char *when) {
    for (unsigned i = 0; i < sim.n; i++) {
        const struct sim_node *node = &sim.nodes[i];
        uint64_t clock_ms = node->up ? nl_state_clock_ms(nl_cluster_state(node->cluster)) : 0;
        SIM_CHECK(clock_ms < sim_wall_ms() + 10000, "%s: the state's clock is %llu s ahead", when,
                  U((clock_ms - sim_wall_ms()) / 1000));
    }
}

static void lead_with(struct sim_node *node) {
    for (unsigned i = 0; i < 100 && !is_leader(node); i++) {
        struct sim_node *leader = leader_or_fail();
        if (leader != node) {
            sim_as_node(leader, step_down_body, NULL);
            sim_node_wake(leader);
        }
        sim_run_for(500 * SIM_MS);
    }
    reach(is_leader(node), "the node with the wrong clock leads");
}

// One node after the other has a clock that is a year ahead, from its start on or from the start of
// all. It proposes, follows and leads; what the others' clocks say holds.
static void wrong_clock(void) {
    settle();
    sim_clients_init(8);
    for (unsigned i = 0; i < sim.n; i++) {
        struct sim_node *wrong = &sim.nodes[i];
        sim_node_crash(wrong, true);
        wrong->wall_skew_ms = YEAR_MS;
        sim_node_start(wrong);
        sim_run_for(2 * SIM_S);
        check_clocks("one node started with a wrong clock");
        lead_with(wrong);
        sim_run_for(2 * SIM_S);
        check_clocks("it leads");
        for (unsigned j = 0; j < sim.n; j++) {
            sim_node_crash(&sim.nodes[j], true);
        }
        sim_start_all();
        sim_run_for(4 * SIM_S);
        check_clocks("all have started anew");
        wrong->wall_skew_ms = 0;
    }
}

// ---- slow commits ----------------------------------------------------------------------

struct read {
    bool ended;
    int result;
};

static void on_read(void *user, int result, uint64_t index, uint64_t term) {
    struct read *read = user;
    (void)index, (void)term;
    read->ended = true;
    read->result = result;
}

static void read_body(struct sim_node *node, void *arg) {
    struct read *read = arg;
    read->ended = nl_cluster_read(node->cluster, 30000, on_read, read) != NL_OK;
    read->result = NL_EFULL;
}

static bool has_ended(void *arg) {
    return ((struct read *)arg)->ended;
}

static bool is_counted(void *arg) {
    const struct sim_node *node = arg;
    return node->up && node->cluster->boot_counted;
}

// No commit takes less than a second: reads wait for one, and so does a node that starts.
static void slow_commits(void) {
    settle();
    struct sim_node *away = &sim.nodes[(leader_or_fail()->index + 1) % sim.n];
    sim_node_crash(away, false);
    for (unsigned i = 0; i < sim.n; i++) {
        sim.nodes[i].disk.latency_us = 21 * SIM_S / 10;
    }
    sim_node_start(away);
    reach(sim_run_until(is_counted, away, 30 * SIM_S), "a node starts while commits are slow");
    for (unsigned i = 0; i < sim.n; i++) {
        struct read read = {0};
        sim_as_node(&sim.nodes[i], read_body, &read);
        sim_node_wake(&sim.nodes[i]);
        reach(sim_run_until(has_ended, &read, 40 * SIM_S), "a read ends");
        SIM_CHECK(read.result == NL_OK, "a read through node %u ends with %d", i + 1, read.result);
    }
}

static const struct {
    const char *name;
    unsigned nodes;  // 0: members change
    void (*run)(void);
} scenarios[] = {
    {"figure-8", 5, figure8},
    {"install-and-kill", 3, install_and_kill},
    {"all-off", 3, all_off},
    {"hand-over", 5, hand_over},
    {"newer-snapshot", 3, newer_snapshot},
    {"late-snapshot", 3, late_snapshot},
    {"wrong-clock", 3, wrong_clock},
    {"slow-commits", 3, slow_commits},
    {"killed-leader", 3, sim_killed_leader},
    {"killed-leader-slow-disks", 3, sim_killed_leader_slow_disks},
    {"far-nodes", 3, sim_far_nodes},
    {"lone-follower", 3, sim_lone_follower},
    {"reset-leader", 3, sim_reset_leader},
    {"flapping-leader", 3, sim_flapping_leader},
    {"late-registration", 3, sim_late_registration},
    {"late-and-past-deadline", 3, sim_late_and_past_deadline},
    {"late-and-cancelled", 3, sim_late_and_cancelled},
    {"lost-journal", 3, sim_lost_journal},
    {"cancel-unheard", 3, sim_cancel_unheard},
    {"standby-takeover", 3, sim_standby_takeover},
    {"standby-lost", 5, sim_standby_lost},
    {"short-outages", 3, sim_short_outages},
    {"long-outage", 3, sim_long_outage},
    {"lost-disk", 0, sim_lost_disk},
    {"unheard-joiner", 0, sim_unheard_joiner},
    {"moved-unheard", 0, sim_moved_unheard},
    {"half-joined", 0, sim_half_joined},
    {"withdrawn-move", 0, sim_withdrawn_move},
    {"withdrawn-removal", 0, sim_withdrawn_removal},
};

bool sim_scenario_changes(const char *name) {
    size_t i = 0, n = sizeof scenarios / sizeof scenarios[0];
    while (i < n && strcmp(scenarios[i].name, name) != 0) {
        i++;
    }
    return i < n && scenarios[i].nodes == 0;
}

bool sim_scenario_run(const char *name) {
    for (size_t i = 0; i < sizeof scenarios / sizeof scenarios[0]; i++) {
        if (strcmp(scenarios[i].name, name) == 0) {
            bool as_opened = sim.options.nodes > 0 || scenarios[i].nodes == 0;
            sim.n = as_opened ? sim.n : scenarios[i].nodes;
            sim_net_init();
            scenarios[i].run();
            return true;
        }
    }
    return false;
}

void sim_scenario_list(void) {
    for (size_t i = 0; i < sizeof scenarios / sizeof scenarios[0]; i++) {
        fprintf(stderr, " %s", scenarios[i].name);
    }
}
