// Tests that leadership moves to a node that has free disk space and is not about to stop.

#include <string.h>

#include "cluster/internal.h"
#include "common/base/clock.h"
#include "common/base/err.h"
#include "tests/unit/cluster/fixture.h"

// A write can take 15 s on a busy disk, and the free-space check waits for it too.
enum { SOON_MS = 60000 };

static struct fixture f;

static int setup(void **state) {
    (void)state;
    fixture_open(&f, 3);
    return 0;
}

static int teardown(void **state) {
    (void)state;
    fixture_close(&f);
    return 0;
}

static void start_all(void) {
    for (unsigned i = 0; i < f.n; i++) {
        fixture_start(&f, i);
    }
    assert_true(fixture_leader(&f) >= 0);
    for (unsigned i = 0; i < f.n; i++) {
        fixture_node_up(&f, i);
    }
}

// Simulates low or ample disk space by setting the required free space very high or very low.
static void set_short(unsigned node, bool is_short) {
    f.nodes[node].cluster->disk_free_min = is_short ? UINT64_MAX / 2 : 1;
    f.nodes[node].cluster->statfs_at_ms = 0;  // noticed at the next tick
}

// Returns true once every running node knows which nodes are low on disk space.
static bool all_know(struct fixture *fixture, void *arg) {
    (void)arg;
    for (unsigned i = 0; i < fixture->n; i++) {
        for (unsigned j = 0; j < fixture->n; j++) {
            struct nl_cluster *at = fixture->nodes[i].cluster, *of = fixture->nodes[j].cluster;
            if (at == NULL || of == NULL) {
                continue;
            }
            struct nl_cluster_disk disk = nl_cluster_disk(at, j + 1);
            if (!disk.known || disk.full != (of->disk_free_min > 1)) {
                return false;
            }
        }
    }
    return true;
}

static uint64_t term(void) {
    uint64_t highest = 0;
    for (unsigned i = 0; i < f.n; i++) {
        struct nl_cluster_status status;
        if (f.nodes[i].cluster != NULL) {
            nl_cluster_status(f.nodes[i].cluster, &status);
            highest = status.term > highest ? status.term : highest;
        }
    }
    return highest;
}

static bool leads(struct fixture *fixture, void *arg) {
    struct nl_cluster_status status;
    unsigned node = *(unsigned *)arg;
    (void)fixture;
    nl_cluster_status(f.nodes[node].cluster, &status);
    return status.role == NL_ROLE_LEADER;
}

static void make_leader(unsigned node) {
    for (unsigned i = 0; i < f.n; i++) {
        set_short(i, i != node);
    }
    assert_true(fixture_until(&f, SOON_MS, leads, &node));
    for (unsigned i = 0; i < f.n; i++) {
        set_short(i, false);
    }
    assert_true(fixture_until(&f, SOON_MS, all_know, NULL));
    assert_int_equal(fixture_leader(&f), node);
}

static void write_through(unsigned node) {
    struct result r;
    assert_int_equal(propose_token(&f, node, f.nodes[node].name, &r), NL_OK);
    fixture_wait(&f, &r);
    assert_int_equal(r.result, NL_OK);
}

// The leader and one follower are low on disk space. The third node takes over and stays leader.
static void two_are_short(void **state) {
    (void)state;
    start_all();
    for (unsigned with_room = 0; with_room < 3; with_room++) {
        make_leader((with_room + 1) % 3);
        for (unsigned i = 0; i < 3; i++) {
            set_short(i, i != with_room);
        }
        assert_true(fixture_until(&f, SOON_MS, leads, &with_room));
        assert_true(fixture_until(&f, SOON_MS, all_know, NULL));
        uint64_t before = term();
        for (unsigned i = 0; i < 3; i++) {
            write_through(i);
        }
        assert_int_equal(fixture_leader(&f), with_room);
        assert_int_equal(term(), before);
    }
}

// Repeats the takeover request, as each ping reply would. Returns true once the successor leads.
static bool takes_over(struct fixture *fixture, void *arg) {
    unsigned heir = *(unsigned *)arg;
    int leader = fixture_leader(fixture);
    if (leader >= 0 && leader != (int)heir) {
        nl_raft_take_over(f.nodes[heir].cluster->raft, (uint64_t)leader + 1);
    }
    return leads(fixture, arg);
}

// The takeover request arrives outside the Raft connection. The other nodes vote for the successor
// although they still hear from their leader.
static void an_heir_takes_over(void **state) {
    (void)state;
    start_all();
    for (unsigned leader = 0, heir = 1; leader < 3; leader++, heir = (heir + 1) % 3) {
        make_leader(leader);
        write_through(heir);
        uint64_t before = term();
        // A takeover request that names a node other than the current leader is ignored.
        nl_raft_take_over(f.nodes[heir].cluster->raft, 3 - leader - heir + 1);
        assert_true(leads(&f, &leader));
        assert_true(fixture_until(&f, SOON_MS, takes_over, &heir));
        assert_int_equal(term(), before + 1);
        for (unsigned i = 0; i < 3; i++) {
            write_through(i);
        }
        assert_int_equal(fixture_leader(&f), heir);
    }
}

// Returns whether `with_room` succeeds a stopped leader in one election. Only a stall may prevent
// that: the third node defers only to a node that has answered within the last second.
static bool succeeds_directly(unsigned leader, unsigned with_room) {
    enum { STALL_MS = 700 };
    make_leader(leader);
    uint64_t began_ms = nl_clock_mono_ms();
    set_short(3 - leader - with_room, true);
    assert_true(fixture_until(&f, SOON_MS, all_know, NULL));
    uint64_t before = term();
    fixture_stop(&f, leader);
    bool direct = fixture_leader(&f) == (int)with_room && term() == before + 1;
    assert_true(direct || nl_clock_mono_ms() - began_ms >= STALL_MS);
    assert_true(fixture_until(&f, SOON_MS, leads, &with_room));
    fixture_start(&f, leader);
    assert_true(fixture_until(&f, SOON_MS, all_know, NULL));
    return direct;
}

// When the leader steps down or stops, the node with free disk space succeeds it, even if another
// node is first in the election order.
static void a_short_one_is_not_the_next(void **state) {
    (void)state;
    start_all();
    for (unsigned leader = 0; leader < 3; leader++) {
        unsigned next = (leader + 1) % 3, last = (leader + 2) % 3;
        make_leader(leader);
        set_short(last, true);
        assert_true(fixture_until(&f, SOON_MS, all_know, NULL));
        nl_cluster_step_down(f.nodes[leader].cluster, SOON_MS, NULL, NULL);
        assert_true(fixture_until(&f, SOON_MS, leads, &next));
        for (unsigned tries = 1; !succeeds_directly(leader, last); tries++) {
            assert_true(tries < 3);
        }
    }
}

static bool all_refuse(struct fixture *fixture, void *arg) {
    char text[512];
    (void)arg;
    for (unsigned i = 0; i < fixture->n; i++) {
        if (!nl_cluster_no_room(fixture->nodes[i].cluster, text, sizeof text)) {
            return false;
        }
    }
    return true;
}

// If all nodes are low on disk space, the leader stays and every node explains why it rejects
// writes. Writes resume when space is available.
static void all_are_short(void **state) {
    char text[512];
    struct result r;
    (void)state;
    start_all();
    uint64_t before = term();
    for (unsigned i = 0; i < 3; i++) {
        assert_false(nl_cluster_no_room(f.nodes[i].cluster, text, sizeof text));
        assert_string_equal(text, "");
        set_short(i, true);
    }
    assert_true(fixture_until(&f, SOON_MS, all_refuse, NULL));
    // The first node to notice may have transferred leadership to a node that had not noticed yet.
    unsigned leader = (unsigned)fixture_leader(&f);
    assert_true(term() <= before + 2);
    before = term();
    for (unsigned i = 0; i < 3; i++) {
        assert_int_equal(propose_token(&f, i, "a", &r), NL_EFULL);
        assert_true(nl_cluster_no_room(f.nodes[i].cluster, text, sizeof text));
        for (unsigned j = 0; j < 3; j++) {
            assert_non_null(strstr(text, f.nodes[j].name));
        }
        assert_non_null(strstr(text, "MiB free"));
    }
    memset(&r, 0, sizeof r);
    assert_int_equal(nl_cluster_read(f.nodes[(leader + 1) % 3].cluster, 0, on_read, &r), NL_OK);
    fixture_wait(&f, &r);
    assert_int_equal(r.result, NL_OK);
    assert_int_equal(term(), before);
    for (unsigned i = 0; i < 3; i++) {
        set_short(i, false);
    }
    assert_true(fixture_until(&f, SOON_MS, all_know, NULL));
    for (unsigned i = 0; i < 3; i++) {
        write_through(i);
    }
    assert_true(term() <= before + 1);  // another node may have had free space first
}

static void on_done(void *user) {
    (*(unsigned *)user)++;
}

static bool all_done(struct fixture *fixture, void *arg) {
    return *(unsigned *)arg == fixture->n;
}

static void stop_all(unsigned *done) {
    for (unsigned i = 0; i < 3; i++) {
        nl_cluster_retire(f.nodes[i].cluster);
        nl_cluster_step_down(f.nodes[i].cluster, SOON_MS, on_done, done);
    }
    assert_true(fixture_until(&f, SOON_MS / 2, all_done, done));
}

// When all nodes stop at once, leadership must not circulate among them. One transfer is allowed,
// to a node that had not yet been told to stop.
static void all_stop(void **state) {
    unsigned done = 0;
    (void)state;
    start_all();
    uint64_t before = term();
    stop_all(&done);
    assert_true(term() <= before + 1);
}

static void on_transferred(void *user, int result) {
    (void)result;
    (*(unsigned *)user)++;
}

static bool is_set(struct fixture *fixture, void *arg) {
    (void)fixture;
    return *(unsigned *)arg > 0;
}

// The leader transfers leadership to a node that has just been told to stop. The transfer has no
// effect.
static void a_hand_over_to_one_that_stops(void **state) {
    unsigned done = 0;
    (void)state;
    start_all();
    unsigned leader = (unsigned)fixture_leader(&f), other = (leader + 1) % 3;
    assert_true(fixture_until(&f, SOON_MS, all_know, NULL));
    uint64_t before = term();
    nl_cluster_retire(f.nodes[other].cluster);
    assert_int_equal(
        nl_raft_transfer(f.nodes[leader].cluster->raft, other + 1, on_transferred, &done), NL_OK);
    assert_true(fixture_until(&f, SOON_MS, is_set, &done));
    assert_int_equal(term(), before);
    assert_int_equal(fixture_leader(&f), leader);
}

static bool leader_knows(struct fixture *fixture, void *arg) {
    const struct nl_cluster *leader = fixture->nodes[*(int *)arg].cluster;
    return leader->links[0]->retires && leader->links[1]->retires;
}

// If the followers are already stopping, the leader stops without waiting for a successor.
static void the_leader_stops_last(void **state) {
    unsigned done = 0;
    (void)state;
    start_all();
    int leader = fixture_leader(&f);
    uint64_t before = term();
    for (int i = 0; i < 3; i++) {
        if (i != leader) {
            nl_cluster_retire(f.nodes[i].cluster);
        }
    }
    assert_true(fixture_until(&f, SOON_MS, leader_knows, &leader));
    stop_all(&done);
    assert_int_equal(term(), before);
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(two_are_short, setup, teardown),
        cmocka_unit_test_setup_teardown(an_heir_takes_over, setup, teardown),
        cmocka_unit_test_setup_teardown(a_short_one_is_not_the_next, setup, teardown),
        cmocka_unit_test_setup_teardown(all_are_short, setup, teardown),
        cmocka_unit_test_setup_teardown(all_stop, setup, teardown),
        cmocka_unit_test_setup_teardown(a_hand_over_to_one_that_stops, setup, teardown),
        cmocka_unit_test_setup_teardown(the_leader_stops_last, setup, teardown),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
