// Scenarios for early elections and for the order of candidates (cluster/raft/elect.h). For each
// safeguard, an injected defect disables it and one scenario must then fail.

#include "cluster/raft/elect.h"
#include "tests/sim/sim.h"
#include "tests/sim/wrap.h"

#define U(x) ((unsigned long long)(x))

enum {
    CLIENTS = 4,
    KILLS = 20,
    FLAPS = 40,
    EARLY_US = 100 * SIM_MS,
    SILENCE_US = 500 * SIM_MS,  // followers stand for election after this long without a leader
    FAR_ONE_WAY_US = 75 * SIM_MS,
};

// ---- planted defects -------------------------------------------------------------------

bool __wrap_nl_elect_disconnected(struct nl_elect *elect, const struct raft *raft, raft_id id,
                                  raft_time now) {
    if (sim.options.plant == PLANT_NO_COOLDOWN) {
        elect->cooldown_until = 0;
    } else if (sim.options.plant == PLANT_NO_PRE_VOTE) {
        raft_set_pre_vote(sim.current->raft, false);
    }
    return sim.options.plant != PLANT_NO_EARLY_ELECTION &&
           __real_nl_elect_disconnected(elect, raft, id, now);
}

unsigned __wrap_nl_elect_round_trip_ms(const struct nl_elect_peer *peer, const struct raft *raft,
                                       raft_time now) {
    return sim.options.plant == PLANT_FIXED_STAGGER
               ? 0
               : __real_nl_elect_round_trip_ms(peer, raft, now);
}

// ---- helpers ---------------------------------------------------------------------------

static bool has_leader(void *arg) {
    (void)arg;
    return sim_leader() != NULL;
}

static struct sim_node *await_leader(void) {
    SIM_CHECK(sim_run_until(has_leader, NULL, 10 * SIM_S), "no leader is elected");
    return sim_leader();
}

static void start_cluster(unsigned clients) {
    sim_start_all();
    await_leader();
    sim_clients_init(clients);
    sim_run_for(2 * SIM_S);
}

static uint64_t highest_term(void) {
    uint64_t term = 0;
    for (unsigned i = 0; i < sim.n; i++) {
        term = sim.nodes[i].disk.term > term ? sim.nodes[i].disk.term : term;
    }
    return term;
}

struct failovers {
    unsigned in_one_term;
    unsigned in_time;
};

// Stops the leader again and again, and restarts it after each election.
static struct failovers stop_leaders(bool power, uint64_t within_us) {
    struct failovers result = {0};
    for (unsigned i = 0; i < KILLS; i++) {
        struct sim_node *leader = await_leader();
        uint64_t term = highest_term(), stopped_us = sim.now_us;
        sim_node_crash(leader, power);
        await_leader();
        sim_note("failover in %llu us and %llu terms", U(sim.now_us - stopped_us),
                 U(highest_term() - term));
        result.in_one_term += highest_term() == term + 1;
        result.in_time += sim.now_us - stopped_us <= within_us;
        sim_node_start(leader);
        sim_run_for(2 * SIM_S + sim_below(50 * SIM_MS));
    }
    return result;
}

static void reject_followers(const struct sim_node *leader, enum sim_block block) {
    for (unsigned i = 0; i < sim.n; i++) {
        if (i != leader->index) {
            sim_net_block_pair(leader->index, i, block);
        }
    }
}

// ---- the leader stops ------------------------------------------------------------------

// Each killed leader must be replaced by an early election, without waiting for the election
// timeout. Early elections are rate limited, but each restart of the previous leader resets that
// limit. Among five nodes an election may take slightly longer, because a follower whose log is too
// short delays the next candidate.
void sim_killed_leader(void) {
    start_cluster(CLIENTS);
    struct failovers f = stop_leaders(false, sim.n == 3 ? EARLY_US : 2 * EARLY_US);
    SIM_CHECK(f.in_time == KILLS, "only %u of %d killed leaders are replaced early", f.in_time,
              KILLS);
    SIM_CHECK(f.in_one_term == KILLS, "only %u of %d elections take one term", f.in_one_term,
              KILLS);
}

// The leader is killed while the followers are still writing its last entries. Almost all elections
// must still be early and take one term.
void sim_killed_leader_slow_disks(void) {
    start_cluster(CLIENTS);
    for (unsigned i = 0; i < sim.n; i++) {
        sim.nodes[i].disk.latency_us = 20 * SIM_MS;
    }
    struct failovers f = stop_leaders(false, SILENCE_US - 50 * SIM_MS);
    SIM_CHECK(f.in_time >= KILLS - 1 && f.in_one_term >= KILLS - 1,
              "of %d elections, %u are early and %u take one term", KILLS, f.in_time,
              f.in_one_term);
}

// With a round trip of 150 ms, at least 95% of elections take one term. This holds both after a
// kill, which resets the leader's connections, and after a power failure, which does not.
void sim_far_nodes(void) {
    for (unsigned i = 0; i < sim.n; i++) {
        for (unsigned j = 0; j < sim.n; j++) {
            sim.links[i][j].distance_us = FAR_ONE_WAY_US;
        }
    }
    start_cluster(CLIENTS);
    for (unsigned power = 0; power < 2; power++) {
        struct failovers f = stop_leaders(power, UINT64_MAX);
        SIM_CHECK(f.in_one_term >= KILLS - 1, "only %u of %d elections after %s take one term",
                  f.in_one_term, KILLS, power ? "a power failure" : "a kill");
    }
}

// ---- the leader keeps running ----------------------------------------------------------
//
// These run without clients. All logs are then equal, so every candidate could win.

// Each follower in turn is cut off from the leader by refused connections. The leader must keep its
// term.
void sim_lone_follower(void) {
    start_cluster(0);
    const struct sim_node *leader = await_leader();
    uint64_t term = highest_term();
    for (unsigned i = 1; i < sim.n; i++) {
        const struct sim_node *follower = &sim.nodes[(leader->index + i) % sim.n];
        sim_net_block_pair(leader->index, follower->index, SIM_REJECT);
        sim_run_for(SILENCE_US / 2);
        SIM_CHECK(highest_term() == term, "one follower's lost connection ends the leader's term");
        SIM_CHECK(raft_state(follower->raft) == RAFT_CANDIDATE,
                  "the follower does not stand early");
        sim_run_for(2 * SIM_S);
        sim_net_block_pair(leader->index, follower->index, SIM_OPEN);
        sim_run_for(SIM_S);
    }
    SIM_CHECK(highest_term() == term, "one follower's lost connection ends the leader's term");
}

// All connections of the leader are reset repeatedly, but it accepts new ones. This must not cause
// an election.
void sim_reset_leader(void) {
    start_cluster(0);
    const struct sim_node *leader = await_leader();
    uint64_t term = highest_term();
    for (unsigned flap = 0; flap < FLAPS; flap++) {
        sim_net_reset_node(leader->index);
        sim_run_for(200 * SIM_MS + sim_below(SIM_S));
    }
    SIM_CHECK(highest_term() == term, "resets cause %llu elections", U(highest_term() - term));
}

// A firewall rejects connections to whichever node leads, each time for less than the election
// timeout. The first rejection looks like a crash and causes an early election. The rate limit then
// prevents further early elections for a minute. After that minute, a killed leader is replaced
// early again.
void sim_flapping_leader(void) {
    start_cluster(0);
    uint64_t term = highest_term();
    for (unsigned flap = 0; flap < FLAPS; flap++) {
        const struct sim_node *leader = await_leader();
        reject_followers(leader, SIM_REJECT);
        sim_run_for(150 * SIM_MS);
        reject_followers(leader, SIM_OPEN);
        sim_run_for(500 * SIM_MS + sim_below(500 * SIM_MS));
    }
    SIM_CHECK(highest_term() <= term + 1, "%d flaps cause %llu elections", FLAPS,
              U(highest_term() - term));
    sim_run_for(60 * SIM_S);
    uint64_t killed_us = sim.now_us;
    sim_node_crash(await_leader(), false);
    await_leader();
    SIM_CHECK(sim.now_us - killed_us <= EARLY_US, "the rate limit does not end");
}
