#include "tools/cluster/overview.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#include "common/health/clocks.h"
#include "common/health/quorum.h"
#include "tools/cluster/upgrade.h"

enum { NODES = 3 };

// A cluster of three as the nodes themselves tell it; tests spoil it.
struct cluster {
    Nodelink__V1__GetStatusReply replies[NODES];
    Nodelink__V1__Member members[NODES][NODES];  // by teller
    Nodelink__V1__Member *pointers[NODES][NODES];
    Nodelink__V1__FleetStatus fleet;
    uint8_t hash[NODES][32];
    struct nl_probe probes[NODES];
    struct nl_probes all;
    struct nl_overview overview;
    char *text;
};

static char *NAMES[] = {"n1", "n2", "n3"};
static char *ADDRESSES[] = {"10.0.0.1:7000", "10.0.0.2:7000", "10.0.0.3:7000"};

static void init_member(Nodelink__V1__Member *m, size_t teller, size_t i) {
    nodelink__v1__member__init(m);
    m->id = i + 1;
    m->name = NAMES[i];
    m->grpc_address = ADDRESSES[i];
    m->role = (char *)"voter";
    m->up = true;
    m->last_seen_ms = i == teller ? 0 : 40;
    m->match_index = teller == 1 ? 90211 : 0;
}

static void init_reply(struct cluster *c, size_t i) {
    Nodelink__V1__GetStatusReply *r = &c->replies[i];
    nodelink__v1__get_status_reply__init(r);
    r->cluster = (char *)"prod";
    r->node_id = i + 1;
    r->rules = 19;
    r->name = NAMES[i];
    r->version = (char *)"1.2.0";
    r->role = (char *)(i == 1 ? "leader" : "follower");
    r->term = 41;
    r->commit = r->applied = 90211;
    r->leader_id = 2;
    r->state_hash = (ProtobufCBinaryData){32, c->hash[i]};
    r->agents = i == 1 ? 5012 : 2493;
    r->tasks_active = 37;
    r->fsync_p99_us = 1800;
    r->grpc_address = ADDRESSES[i];
    r->quorum = true;
    r->leader_since_ms = 192000;
    r->uptime_ms = 600000;
    for (size_t k = 0; k < NODES; k++) {
        init_member(&c->members[i][k], i, k);
        c->pointers[i][k] = &c->members[i][k];
    }
    r->n_members = NODES;
    r->members = c->pointers[i];
    r->fleet = &c->fleet;
    c->probes[i] = (struct nl_probe){.address = ADDRESSES[i], .reply = r};
}

static void init_cluster(struct cluster *c) {
    *c = (struct cluster){0};
    nodelink__v1__fleet_status__init(&c->fleet);
    c->fleet.agents_total = 10000;
    c->fleet.agents_connected = 9998;
    c->fleet.agents_disconnected = 2;
    c->fleet.tasks_running = 78;
    for (size_t i = 0; i < NODES; i++) {
        init_reply(c, i);
    }
    c->all = (struct nl_probes){c->probes, NODES};
}

// The node doesn't answer.
static void silence(struct cluster *c, size_t i, bool refused) {
    c->probes[i].reply = NULL;
    c->probes[i].error.unreachable = refused;
    snprintf(c->probes[i].error.text, sizeof c->probes[i].error.text,
             refused ? "can't connect to 10.0.0.1:7000" : "no answer from 10.0.0.1:7000 in time");
}

static void look(struct cluster *c) {
    size_t len = 0;
    nl_overview_make(&c->all, false, &c->overview);
    c->overview.linearizable = c->overview.health != NL_NO_QUORUM;
    c->overview.now_ms = 43471000;  // 12:04:31
    FILE *out = open_memstream(&c->text, &len);
    nl_overview_print(&c->overview, false, out);
    fclose(out);
}

static void expect_text(const struct cluster *c, const char *part) {
    if (strstr(c->text, part) == NULL) {
        fail_msg("not in it: %s\n%s", part, c->text);
    }
}

static void test_an_unavoidable_difference_is_no_skew(void **state) {
    (void)state;
    struct cluster c;
    init_cluster(&c);
    c.replies[0].agents = c.replies[1].agents = 1;
    c.replies[2].agents = 0;
    look(&c);
    assert_null(strstr(c.text, "skew"));
    free(c.text);
}

static void test_a_few_agents_have_no_skew(void **state) {
    (void)state;
    struct cluster c;
    init_cluster(&c);
    c.replies[0].agents = 2;
    c.replies[1].agents = c.replies[2].agents = 0;
    look(&c);
    assert_null(strstr(c.text, "skew"));
    free(c.text);
}

static void test_healthy(void **state) {
    (void)state;
    struct cluster c;
    init_cluster(&c);
    c.replies[2].applied = 90209;
    c.members[1][2].match_index = 90210;
    look(&c);
    assert_int_equal(c.overview.health, NL_HEALTHY);
    assert_int_equal(nl_health_exit(c.overview.health), 0);
    assert_string_equal(
        c.text,
        "CLUSTER prod  HEALTHY  quorum 3/3  tolerates 1 more failure  leader n2 (term 41, for "
        "3m12s)\n"
        "NODE  ADDR           ROLE      STATE  LAST-SEEN  TERM  COMMIT  APPLIED  MATCH  LAG  "
        "FSYNC-p99  AGENTS  TASKS  VERSION\n"
        "n1    10.0.0.1:7000  follower  ok     40ms       41    90211   90211    90211  0    "
        "1.8ms      2493    37     1.2.0\n"
        "n2    10.0.0.2:7000  leader    ok     -          41    90211   90211    90211  0    "
        "1.8ms      5012    37     1.2.0\n"
        "n3    10.0.0.3:7000  follower  ok     40ms       41    90211   90209    90210  2    "
        "1.8ms      2493    37     1.2.0\n"
        "AGENTS 9998 connected / 2 reconnecting / 0 unreachable / 0 lost   skew 75.5%   0 with "
        "standby\n"
        "TASKS  78 running / 0 waiting / 0 unknown / 0 ended\n"
        "view: n2, linearizable, as of 12:04:31Z\n");
    free(c.text);
}

// Who joins doesn't count yet, and who leaves does.
static void test_members_change(void **state) {
    (void)state;
    struct cluster c;
    init_cluster(&c);
    silence(&c, 2, true);
    c.members[1][2].role = (char *)"spare";
    c.members[1][2].replaces = 1;
    look(&c);
    assert_int_equal(c.overview.health, NL_HEALTHY);
    assert_int_equal(c.overview.voters, 2);
    expect_text(&c, "n1    10.0.0.1:7000  follower  leaving");
    expect_text(&c, "n3    10.0.0.3:7000  spare     joining");
    free(c.text);
    init_cluster(&c);
    c.replies[2].role = c.members[1][2].role = (char *)"learner";
    c.replies[2].quorum = false;
    look(&c);
    assert_int_equal(c.overview.health, NL_HEALTHY);
    expect_text(&c, "learner   catching up");
    free(c.text);
    init_cluster(&c);
    silence(&c, 2, true);
    c.members[1][2].role = (char *)"learner";
    c.members[1][2].last_seen_ms = 60000;
    look(&c);
    assert_int_equal(c.overview.health, NL_DEGRADED);
    expect_text(&c, "! n3 down, last seen ");
    free(c.text);
    init_cluster(&c);
    c.replies[1].n_members = 2;  // n3 still answers, and was removed
    look(&c);
    assert_int_equal(c.overview.n_nodes, 2);
    assert_int_equal(c.overview.voters_ok, 2);
    free(c.text);
}

static void test_degraded(void **state) {
    (void)state;
    struct cluster c;
    init_cluster(&c);
    silence(&c, 0, true);
    c.members[1][0].last_seen_ms = 42000;
    c.members[1][0].match_index = 88101;
    look(&c);
    assert_int_equal(c.overview.health, NL_DEGRADED);
    assert_int_equal(nl_health_exit(c.overview.health), 1);
    expect_text(&c, "CLUSTER prod  DEGRADED  quorum 2/3  tolerates 0 more failures  leader n2 ");
    expect_text(
        &c, "n1    10.0.0.1:7000  voter     DOWN   42s        -     -       -        88101  -  ");
    expect_text(&c,
                "! n1 down, last seen 42s ago: can't connect to 10.0.0.1:7000. Next: start "
                "nodelinkd there (10.0.0.1:7000)");
    free(c.text);
}

static void test_unreachable_from_here_only(void **state) {
    (void)state;
    struct cluster c;
    init_cluster(&c);
    silence(&c, 0, false);
    look(&c);
    assert_int_equal(c.overview.health, NL_DEGRADED);
    assert_int_equal(c.overview.nodes[0].state, NL_NODE_UNREACHABLE);
    expect_text(&c,
                "! n1 can't be reached from here (no answer from 10.0.0.1:7000 in time), but other "
                "nodes can reach it");
    free(c.text);
}

// Something answers there, and nobody hears the node: whether it is up this client can't say.
static void distrust(struct cluster *c, size_t i) {
    silence(c, i, true);
    c->probes[i].error.unverified = true;
    snprintf(c->probes[i].error.next, sizeof c->probes[i].error.next, "give another CA");
    for (size_t k = 0; k < NODES; k++) {
        c->members[k][i].last_seen_ms = 42000;
    }
}

static void test_unverified(void **state) {
    (void)state;
    struct cluster c;
    init_cluster(&c);
    distrust(&c, 0);
    look(&c);
    assert_int_equal(c.overview.health, NL_DEGRADED);
    assert_int_equal(c.overview.nodes[0].state, NL_NODE_UNREACHABLE);
    expect_text(&c,
                "! n1 answers, but this client can't verify it: can't connect to 10.0.0.1:7000. "
                "Next: give another CA");
    assert_null(strstr(c.text, "DOWN"));
    free(c.text);
    init_cluster(&c);
    distrust(&c, 0);
    distrust(&c, 1);
    c.replies[2].quorum = false;
    c.replies[2].leader_id = 0;
    look(&c);
    assert_int_equal(c.overview.health, NL_NO_QUORUM);
    expect_text(&c,
                "nodes can't be verified from here: 1 of 3 voters answer, 2 are needed. Next: "
                "fix the TLS problem");
    assert_null(strstr(c.text, "that are down"));
    free(c.text);
}

// The cluster works; it is this host that doesn't reach the leader.
static void test_leader_unreachable_from_here(void **state) {
    (void)state;
    struct cluster c;
    init_cluster(&c);
    silence(&c, 1, false);
    c.replies[0].quorum = false;  // neither does the node here, whose log is as long
    c.replies[0].leader_id = 0;
    c.members[0][1].last_seen_ms = 9000;
    look(&c);
    assert_int_equal(c.overview.health, NL_DEGRADED);
    assert_string_equal(c.overview.leader_name, "n2");
    assert_int_equal(c.overview.nodes[1].state, NL_NODE_UNREACHABLE);
    assert_string_equal(c.overview.view->name, "n3");
    free(c.text);
}

static void test_no_quorum(void **state) {
    (void)state;
    struct cluster c;
    init_cluster(&c);
    silence(&c, 0, true);
    silence(&c, 1, true);
    c.replies[2].role = (char *)"candidate";
    c.replies[2].quorum = false;
    c.replies[2].leader_id = 0;
    look(&c);
    assert_int_equal(c.overview.health, NL_NO_QUORUM);
    assert_int_equal(nl_health_exit(c.overview.health), 2);
    expect_text(&c, "NO QUORUM  quorum 1/3  2 needed  no leader\n");
    expect_text(&c,
                "! no quorum: 1 of 3 voters answer, 2 are needed; writes are refused, and running "
                "tasks continue. Next: start 1 of the nodes that are down");
    expect_text(&c, "view: n3, stale (this node's own)");
    free(c.text);
}

// A follower that has not noticed yet is not believed against a dead leader.
static void test_leader_just_died(void **state) {
    (void)state;
    struct cluster c;
    init_cluster(&c);
    silence(&c, 1, true);
    look(&c);
    assert_int_equal(c.overview.health, NL_NO_QUORUM);
    expect_text(&c, "no leader, though 2 of 3 voters answer: an election is in progress");
    free(c.text);
}

static void test_two_leaders(void **state) {
    (void)state;
    struct cluster c;
    init_cluster(&c);
    c.replies[0].role = (char *)"leader";
    c.replies[0].term = 40;
    c.replies[0].quorum = false;
    look(&c);
    assert_int_equal(c.overview.health, NL_DEGRADED);
    assert_string_equal(c.overview.leader_name, "n2");
    assert_int_equal(c.overview.nodes[0].state, NL_NODE_ISOLATED);
    expect_text(&c, "! n1 (term 40) and n2 (term 41) both claim to be the leader");
    expect_text(&c, "! n1 is in term 40, but the leader n2 is in term 41");
    free(c.text);
}

// It answers whoever asks, but what it says to the leader doesn't get there.
static void test_leader_does_not_hear_it(void **state) {
    (void)state;
    struct cluster c;
    init_cluster(&c);
    c.members[1][0].last_seen_ms = 8000;
    look(&c);
    assert_int_equal(c.overview.health, NL_DEGRADED);
    assert_int_equal(c.overview.nodes[0].state, NL_NODE_ISOLATED);
    expect_text(&c, "! n1 responds here, but the leader n2 last heard from it 8s ago. Next: ");
    free(c.text);
}

static void test_says_why_it_does_not_serve(void **state) {
    (void)state;
    struct cluster c;
    init_cluster(&c);
    c.replies[2].not_serving = (char *)"can't reach the leader n2";
    look(&c);
    assert_int_equal(c.overview.health, NL_DEGRADED);
    assert_int_equal(c.overview.nodes[2].state, NL_NODE_ISOLATED);
    expect_text(&c,
                "! n3 responds but accepts neither agents nor writes: can't reach the leader "
                "n2. Next: ");
    free(c.text);
}

// Writes go on beside it, so the node is well; what goes over gRPC alone isn't.
static void test_grpc_blocked_to_the_leader(void **state) {
    (void)state;
    struct cluster c;
    init_cluster(&c);
    c.members[0][1].unreached_ms = 8000;
    look(&c);
    assert_int_equal(c.overview.health, NL_DEGRADED);
    assert_int_equal(c.overview.nodes[0].state, NL_NODE_OK);
    expect_text(&c, "! n1 has had no gRPC response from n2 for 8s");
    free(c.text);
    init_cluster(&c);
    c.members[0][2].unreached_ms = 8000;  // between the followers
    look(&c);
    expect_text(&c, "DEGRADED  quorum 3/3  tolerates 1 more failure");
    expect_text(&c, "Next: check the network and firewalls from n1 to 10.0.0.3:7000\n");
    free(c.text);
}

static void report_unheard(struct cluster *c, size_t teller, size_t receiver, uint64_t *sender) {
    c->members[teller][receiver].unheard = sender;
    c->members[teller][receiver].n_unheard = 1;
}

static void test_raft_blocked_in_one_direction(void **state) {
    (void)state;
    struct cluster c;
    struct nl_upgrade upgrade;
    init_cluster(&c);
    report_unheard(&c, 0, 0, &(uint64_t){3});
    c.members[1][0].raft_address = (char *)"10.0.0.1:7001";
    look(&c);
    expect_text(&c, "DEGRADED  quorum 3/3  tolerates 0 more failures");
    expect_text(&c,
                "! n1 receives no Raft messages from n3. They cannot vote for each other. "
                "Next: check the network and firewalls from n3 to 10.0.0.1:7001\n");
    nl_upgrade_judge(&c.overview, 0, &upgrade);
    assert_null(upgrade.next);
    json_t *json = nl_overview_json(&c.overview);
    char *links = json_dumps(json_object_get(json, "broken_links"), JSON_COMPACT);
    assert_string_equal(links, "[{\"from\":\"n3\",\"to\":\"n1\",\"raft\":true,\"grpc\":false}]");
    free(links);
    json_decref(json);
    free(c.text);
}

// The node that is asked passes on what the others have told it.
static void test_broken_link_through_one_node(void **state) {
    (void)state;
    struct cluster c;
    init_cluster(&c);
    report_unheard(&c, 1, 0, &(uint64_t){3});
    nl_overview_make(&(struct nl_probes){&c.probes[1], 1}, true, &c.overview);
    assert_int_equal(c.overview.health, NL_DEGRADED);
    assert_int_equal(nl_overview_tolerated(&c.overview), 0);
}

static void test_which_silence_breaks_a_link(void **state) {
    static const struct {
        uint64_t uptime_ms, stall_ms;
        const char *role;
        enum nl_health health;
        size_t tolerated;
    } CASES[] = {
        {600000, 0, "voter", NL_DEGRADED, 0},
        {1000, 0, "voter", NL_HEALTHY, 1},       // n3 has just started
        {600000, 8000, "voter", NL_HEALTHY, 1},  // n3 stood still
        {600000, 0, "learner", NL_HEALTHY, 0},   // two voters remain
    };
    (void)state;
    for (size_t i = 0; i < sizeof CASES / sizeof *CASES; i++) {
        struct cluster c;
        init_cluster(&c);
        report_unheard(&c, 0, 0, &(uint64_t){3});
        c.members[1][2].role = (char *)CASES[i].role;
        c.replies[2].uptime_ms = CASES[i].uptime_ms;
        c.replies[2].loop_lag_us = CASES[i].stall_ms * 1000;
        nl_overview_make(&c.all, false, &c.overview);
        assert_int_equal(c.overview.health, CASES[i].health);
        assert_int_equal(nl_overview_tolerated(&c.overview), CASES[i].tolerated);
    }
}

static void test_short_of_disk(void **state) {
    (void)state;
    struct cluster c;
    init_cluster(&c);
    c.replies[0].disk_free_bytes = 65ull << 20;
    c.replies[0].disk_free_min = 64ull << 20;
    look(&c);
    assert_int_equal(c.overview.health, NL_HEALTHY);
    free(c.text);
    c.replies[0].disk_free_bytes = 12ull << 20;
    look(&c);
    assert_int_equal(c.overview.health, NL_DEGRADED);
    expect_text(&c, "! n1 is low on disk space: 12 MiB free, and a leader needs 64");
    free(c.text);
}

// Said in time, and no reason to hold anything up.
static void test_certificate_ends(void **state) {
    (void)state;
    struct cluster c;
    init_cluster(&c);
    c.replies[0].certificate_end_s = 1797897600;
    look(&c);
    assert_int_equal(c.overview.n_notes, 0);
    free(c.text);
    c.replies[0].first_certificate = (char *)"node";
    c.replies[1].certificate_end_s = 1797897600;
    c.replies[1].first_certificate = (char *)"ca";
    look(&c);
    assert_int_equal(c.overview.health, NL_HEALTHY);
    assert_int_equal(c.overview.n_node_notes, 0);
    expect_text(
        &c,
        "! n1: its node certificate expires on 2026-12-22 00:00 UTC. Next: nodelink cert renew");
    expect_text(&c,
                "! n2: its CA's certificate expires on 2026-12-22 00:00 UTC. Next: nodelink cert "
                "rotate-ca");
    free(c.text);
}

// All answer whoever asks from a third place, and none another.
static void test_all_apart(void **state) {
    (void)state;
    struct cluster c;
    init_cluster(&c);
    for (size_t i = 0; i < NODES; i++) {
        c.replies[i].role = (char *)"candidate";
        c.replies[i].quorum = false;
        c.replies[i].leader_id = 0;
        for (size_t k = 0; k < NODES; k++) {
            c.members[i][k].last_seen_ms = i == k ? 0 : 9000;
        }
    }
    look(&c);
    assert_int_equal(c.overview.health, NL_NO_QUORUM);
    expect_text(&c, "! no quorum: 3 of 3 voters answer here, but none can reach 2 of them");
    free(c.text);
}

// One that asks from a host that is cut off itself.
static void test_only_silence(void **state) {
    (void)state;
    struct cluster c;
    init_cluster(&c);
    silence(&c, 0, false);
    silence(&c, 1, false);
    c.replies[2].quorum = false;
    c.replies[2].leader_id = 0;
    look(&c);
    assert_int_equal(c.overview.health, NL_NO_QUORUM);
    assert_int_equal(c.overview.nodes[0].state, NL_NODE_UNREACHABLE);
    expect_text(&c, "! n1 is down, or this host is cut off: no answer from 10.0.0.1:7000 in time");
    expect_text(&c, "Next: try from another host, as this one may be cut off; then start 1 of ");
    free(c.text);
}

static void test_different_states(void **state) {
    (void)state;
    struct cluster c;
    init_cluster(&c);
    c.hash[2][0] = 1;
    look(&c);
    assert_int_equal(c.overview.health, NL_DEGRADED);
    expect_text(&c,
                "! n1 and n3 hold different states at index 90211. Next: nodelink cluster verify");
    free(c.text);
}

// --addr with one node: the others are what it says of them.
static void test_one_node(void **state) {
    (void)state;
    struct cluster c;
    init_cluster(&c);
    c.members[0][2].up = false;
    c.members[0][2].last_seen_ms = 9000;
    c.all.count = 1;
    nl_overview_make(&c.all, true, &c.overview);
    assert_int_equal(c.overview.health, NL_DEGRADED);
    assert_string_equal(c.overview.leader_name, "n2");
    assert_int_equal(c.overview.nodes[1].state, NL_NODE_OK);
    assert_int_equal(c.overview.nodes[2].state, NL_NODE_DOWN);
    // Only a leader knows what the others have stored.
    json_t *json = nl_overview_json(&c.overview);
    json_t *node = json_array_get(json_object_get(json, "nodes"), 0);
    assert_true(json_is_null(json_object_get(node, "match_index")));
    json_decref(json);
}

static void test_nobody_answers(void **state) {
    (void)state;
    struct cluster c;
    init_cluster(&c);
    for (size_t i = 0; i < NODES; i++) {
        silence(&c, i, true);
    }
    nl_overview_make(&c.all, false, &c.overview);
    assert_int_equal(c.overview.health, NL_UNREACHABLE);
    assert_int_equal(nl_health_exit(c.overview.health), 3);
}

static void test_read_failed(void **state) {
    (void)state;
    struct cluster c;
    init_cluster(&c);
    nl_overview_make(&c.all, false, &c.overview);
    nl_overview_apply_read(&c.overview, NL_READ_NO_QUORUM, "no quorum");
    assert_int_equal(c.overview.health, NL_NO_QUORUM);
    assert_non_null(
        strstr(c.overview.notes[0], "n2 is the leader, but a linearizable read failed"));
}

static void test_only_a_node_can_report_a_lost_quorum(void **state) {
    (void)state;
    assert_int_equal(nl_quorum_read_failure(true, "no quorum: node n1"), NL_READ_NO_QUORUM);
    assert_int_equal(nl_quorum_read_failure(true, "failed: no quorum"), NL_READ_NO_QUORUM);
    assert_int_equal(nl_quorum_read_failure(true, "Deadline Exceeded"), NL_READ_NO_ANSWER);
    assert_int_equal(nl_quorum_read_failure(false, "too many requests"), NL_READ_REJECTED);
    struct cluster c;
    init_cluster(&c);
    nl_overview_make(&c.all, false, &c.overview);
    nl_overview_apply_read(&c.overview, NL_READ_REJECTED, "too many requests");
    assert_int_equal(c.overview.health, NL_HEALTHY);
    nl_overview_apply_read(&c.overview, NL_READ_NO_ANSWER, "timeout");
    assert_int_equal(c.overview.health, NL_DEGRADED);
    assert_false(c.overview.linearizable);
    assert_non_null(strstr(c.overview.notes[0], "n2 reports a quorum, but the read"));
}

static void test_a_silent_node_is_asked_again_unless_the_others_lost_it_too(void **state) {
    (void)state;
    struct cluster c;
    init_cluster(&c);
    silence(&c, 0, false);
    nl_overview_make(&c.all, false, &c.overview);
    assert_true(nl_overview_misses_answers(&c.overview));
    c.members[1][0].last_seen_ms = c.members[2][0].last_seen_ms = 9000;
    nl_overview_make(&c.all, false, &c.overview);
    assert_false(nl_overview_misses_answers(&c.overview));
}

// A firewall rejects this host's connections to the leader.
static void test_a_read_overrules_a_refused_connection_to_the_leader(void **state) {
    (void)state;
    struct cluster c;
    init_cluster(&c);
    silence(&c, 1, true);
    nl_overview_make(&c.all, false, &c.overview);
    assert_true(nl_overview_needs_read(&c.overview));
    assert_string_equal(c.overview.disputed_leader, ADDRESSES[1]);
    assert_false(nl_overview_is_contradicted(&c.overview, NL_READ_NO_QUORUM));
    assert_true(nl_overview_is_contradicted(&c.overview, NL_READ_CONFIRMED));
    c.probes[1].vouched = true;
    nl_overview_make(&c.all, false, &c.overview);
    assert_int_equal(c.overview.health, NL_DEGRADED);
    assert_string_equal(c.overview.leader_name, "n2");
    assert_int_equal(c.overview.nodes[1].state, NL_NODE_UNREACHABLE);
}

static void test_wrong_clocks(void **state) {
    (void)state;
    enum { HOUR_MS = 3600000 };
    static const char *const HOSTS[] = {"e", "a", "x\033y", "d", "c", "b"};
    Nodelink__V1__WrongClock records[6], *pointers[6];
    struct cluster c;
    init_cluster(&c);
    for (size_t i = 0; i < 6; i++) {
        nodelink__v1__wrong_clock__init(pointers[i] = &records[i]);
        records[i].name = (char *)HOSTS[i];
        records[i].offset_ms = i == 1 ? -HOUR_MS : HOUR_MS;
    }
    for (size_t i = 0; i < NODES; i++) {
        c.replies[i].time_ms = 10 * (uint64_t)HOUR_MS;
        c.replies[i].wrong_clocks = &pointers[2 * i];
        c.replies[i].n_wrong_clocks = 2;
        c.replies[i].wrong_clocks_total = 10;
    }
    c.replies[0].clock_offset_ms = 299999;
    c.replies[2].clock_offset_ms = -300000;
    look(&c);
    assert_int_equal(c.overview.health, NL_HEALTHY);
    assert_int_equal(c.overview.n_notes, 2);
    expect_text(&c, "! The clock of node n3 is 5m00s behind");
    expect_text(&c,
                "a (1h00m behind), b (1h00m ahead), c (1h00m ahead), d (1h00m ahead) and 26 more");
    nl_overview_note_own_clock(&c.overview, HOUR_MS, 20 * (uint64_t)HOUR_MS);  // a slow answer
    assert_int_equal(c.overview.n_notes, 2);
    nl_overview_note_own_clock(&c.overview, HOUR_MS, HOUR_MS);
    assert_non_null(strstr(c.overview.notes[2], "This host's clock is 9h00m behind"));
    free(c.text);
}

// A leader that has not noticed yet that the others are gone.
static void test_read_failed_without_voters(void **state) {
    (void)state;
    struct cluster c;
    init_cluster(&c);
    silence(&c, 0, true);
    silence(&c, 2, true);
    nl_overview_make(&c.all, false, &c.overview);
    nl_overview_read_failed(&c.overview, "no quorum");
    assert_int_equal(c.overview.health, NL_NO_QUORUM);
    assert_non_null(strstr(c.overview.notes[2], "no quorum: 1 of 3 voters answer, 2 are needed"));
}

static void test_agents_of_two_hosts(void **state) {
    (void)state;
    struct cluster c;
    init_cluster(&c);
    Nodelink__V1__AgentHost one = NODELINK__V1__AGENT_HOST__INIT, two = one,
                            *hosts[] = {&one, &two};
    Nodelink__V1__Agent agent = NODELINK__V1__AGENT__INIT, *agents[] = {&agent};
    one.hostname = (char *)"web1";
    one.address = (char *)"10.0.0.1:5000";
    two.hostname = (char *)"web\x1b[2J\n! ";
    two.address = (char *)"10.0.0.2:6000";
    agent.id = (char *)"a1";
    agent.shared_by = hosts;
    agent.n_shared_by = 2;
    c.replies[1].shared_agents = agents;
    c.replies[1].n_shared_agents = 1;
    c.replies[1].agents_shared = 4;
    look(&c);
    assert_int_equal(c.overview.health, NL_HEALTHY);
    expect_text(&c, "! agent a1: web1 (10.0.0.1:5000) and web\\x1b[2J\\n!  (10.0.0.2:6000) take");
    expect_text(&c, "! 3 more agent ids are each used by two hosts. Next: nodelink agent list\n");
    free(c.text);
}

static void test_web_url_is_of_a_working_node(void **state) {
    (void)state;
    static char *const URLS[] = {"https://n1:7002", "", "https://n3:7002"};
    struct cluster c;
    init_cluster(&c);
    for (size_t teller = 0; teller < NODES; teller++) {
        for (size_t i = 0; i < NODES; i++) {
            c.members[teller][i].http_url = URLS[i];
        }
    }
    look(&c);
    expect_text(&c, "\nWEB UI https://n1:7002/\n");
    free(c.text);
    silence(&c, 0, true);
    look(&c);
    expect_text(&c, "\nWEB UI https://n3:7002/\n");
    free(c.text);
    silence(&c, 2, true);
    look(&c);
    assert_null(strstr(c.text, "WEB UI"));
    free(c.text);
}

static void test_json(void **state) {
    (void)state;
    struct cluster c;
    init_cluster(&c);
    silence(&c, 0, true);
    look(&c);
    json_t *o = nl_overview_json(&c.overview);
    json_t *nodes = json_object_get(o, "nodes");
    assert_string_equal(json_string_value(json_object_get(o, "cluster")), "prod");
    assert_string_equal(json_string_value(json_object_get(o, "health")), "degraded");
    assert_string_equal(json_string_value(json_object_get(o, "leader")), "n2");
    assert_int_equal(json_array_size(nodes), NODES);
    static const char *const FIELDS[] = {"name", "id",     "role",    "state",
                                         "term", "commit", "applied", "agents"};
    for (size_t i = 0; i < NODES; i++) {
        for (size_t k = 0; k < sizeof FIELDS / sizeof FIELDS[0]; k++) {
            assert_non_null(json_object_get(json_array_get(nodes, i), FIELDS[k]));
        }
    }
    assert_string_equal(json_string_value(json_object_get(json_array_get(nodes, 0), "state")),
                        "down");
    assert_string_equal(json_string_value(json_object_get(json_array_get(nodes, 1), "role")),
                        "leader");
    assert_int_equal(json_integer_value(json_object_get(json_array_get(nodes, 0), "match_index")),
                     90211);
    assert_true(json_is_null(json_object_get(json_array_get(nodes, 0), "commit")));
    assert_non_null(json_object_get(json_object_get(o, "agents"), "connected"));
    json_decref(o);
    free(c.text);
}

// ---- may the next node be restarted? ------------------------------------------------

static void judge(struct cluster *c, uint64_t committed, struct nl_upgrade *ret) {
    look(c);
    nl_upgrade_judge(&c->overview, committed, ret);
    free(c->text);
}

static void expect_next(struct cluster *c, const char *name) {
    struct nl_upgrade upgrade;
    judge(c, 90211, &upgrade);
    if (upgrade.next == NULL) {
        fail_msg("no: %s", upgrade.reasons[0]);
    }
    assert_string_equal(upgrade.next->name, name);
}

static void expect_wait(struct cluster *c, uint64_t committed, const char *why) {
    struct nl_upgrade upgrade;
    bool said = false;
    judge(c, committed, &upgrade);
    assert_null(upgrade.next);
    for (size_t i = 0; i < upgrade.n_reasons; i++) {
        said = said || strstr(upgrade.reasons[i], why) != NULL;
    }
    assert_true(said);
}

static void test_upgrade_followers_first(void **state) {
    (void)state;
    struct cluster c;
    init_cluster(&c);
    c.fleet.agents_lost = 3;  // a node's restart does nothing to them
    expect_next(&c, "n1");
    c.replies[0].version = (char *)"1.10.0";  // later than 1.2.0
    expect_next(&c, "n3");
    c.replies[2].version = (char *)"1.2.0";
    c.replies[2].rules = 20;  // built from later sources
    c.replies[0].rules = 20;
    c.replies[0].version = (char *)"1.2.0";
    expect_next(&c, "n2");
}

// The same version again, as after a change of settings: who ran longest, the leader last.
static void test_upgrade_by_age(void **state) {
    (void)state;
    struct cluster c;
    init_cluster(&c);
    c.replies[0].uptime_ms = 60000;
    c.replies[1].uptime_ms = c.replies[2].uptime_ms = 9000000;
    expect_next(&c, "n3");
    c.replies[2].uptime_ms = 30000;
    expect_next(&c, "n2");
}

static void test_upgrade_waits(void **state) {
    (void)state;
    struct cluster c;
    init_cluster(&c);
    c.replies[2].applied = 90000;
    expect_wait(&c, 90211, "n3 lags behind by 211 entries");
    init_cluster(&c);
    c.replies[0].disk_free_min = 512 << 20;
    expect_wait(&c, 90211, "n1 is low on disk space");
    init_cluster(&c);
    silence(&c, 0, true);
    c.members[1][0].last_seen_ms = 42000;
    expect_wait(&c, 90211, "n1 down");
    expect_wait(&c, 90211, "2 of 3 voters are healthy and 2 are needed");
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_a_few_agents_have_no_skew),
        cmocka_unit_test(test_healthy),
        cmocka_unit_test(test_an_unavoidable_difference_is_no_skew),
        cmocka_unit_test(test_members_change),
        cmocka_unit_test(test_degraded),
        cmocka_unit_test(test_certificate_ends),
        cmocka_unit_test(test_unreachable_from_here_only),
        cmocka_unit_test(test_unverified),
        cmocka_unit_test(test_leader_unreachable_from_here),
        cmocka_unit_test(test_no_quorum),
        cmocka_unit_test(test_leader_just_died),
        cmocka_unit_test(test_two_leaders),
        cmocka_unit_test(test_leader_does_not_hear_it),
        cmocka_unit_test(test_says_why_it_does_not_serve),
        cmocka_unit_test(test_grpc_blocked_to_the_leader),
        cmocka_unit_test(test_raft_blocked_in_one_direction),
        cmocka_unit_test(test_broken_link_through_one_node),
        cmocka_unit_test(test_which_silence_breaks_a_link),
        cmocka_unit_test(test_short_of_disk),
        cmocka_unit_test(test_all_apart),
        cmocka_unit_test(test_only_silence),
        cmocka_unit_test(test_different_states),
        cmocka_unit_test(test_one_node),
        cmocka_unit_test(test_nobody_answers),
        cmocka_unit_test(test_read_failed),
        cmocka_unit_test(test_only_a_node_can_report_a_lost_quorum),
        cmocka_unit_test(test_a_silent_node_is_asked_again_unless_the_others_lost_it_too),
        cmocka_unit_test(test_a_read_overrules_a_refused_connection_to_the_leader),
        cmocka_unit_test(test_wrong_clocks),
        cmocka_unit_test(test_read_failed_without_voters),
        cmocka_unit_test(test_agents_of_two_hosts),
        cmocka_unit_test(test_web_url_is_of_a_working_node),
        cmocka_unit_test(test_json),
        cmocka_unit_test(test_upgrade_followers_first),
        cmocka_unit_test(test_upgrade_by_age),
        cmocka_unit_test(test_upgrade_waits),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
