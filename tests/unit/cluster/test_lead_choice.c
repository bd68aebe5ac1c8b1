// Tests which node is chosen as the next leader, and which nodes delay their candidacy, based on
// the status that each node reports. Raft, the disk and the clock are faked with --wrap.

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>

#include <cmocka.h>

#include "cluster/internal.h"
#include "common/base/err.h"

uint64_t __wrap_nl_clock_mono_ms(void);
int __wrap_nl_fs_free_bytes(const char *path, uint64_t *ret);
uint64_t __wrap_nl_raft_seen_ms(const struct nl_raft_node *node, uint64_t id);
const char *__wrap_nl_raft_member_role(const struct nl_raft_node *node, uint64_t id);
uint32_t __wrap_nl_raft_behind_ms(const struct nl_raft_node *node, uint64_t id);
uint64_t __wrap_nl_raft_match(const struct nl_raft_node *node, uint64_t id);
void __wrap_nl_raft_take_over(struct nl_raft_node *node, uint64_t leader);
void __wrap_nl_raft_ping_answered(struct nl_raft_node *node, uint64_t id, uint64_t boot,
                                  uint64_t trip_ms);
int __wrap_nl_raft_transfer(struct nl_raft_node *node, uint64_t id, nl_raft_done done, void *user);
void __wrap_nl_raft_hold_back(struct nl_raft_node *node, bool late, bool takes_none);

enum { NOW = 1000000, MIB = 1024 * 1024 };

// The status of each node, indexed by ID. The node under test has ID 1.
static struct node {
    bool silent, full, slow, retires, spare;
    uint32_t behind_ms;
    uint64_t trip_ms, match, unseen_ms, answered_ago_ms;
} nodes[4];

static struct nl_cluster c;
static struct nl_link links[2];
static uint64_t now_ms, free_bytes, asked, taken_over;
static int transfer_result;
static nl_raft_done transferred;
static bool late, takes_none;
static unsigned dones;

uint64_t __wrap_nl_clock_mono_ms(void) {
    return now_ms;
}

int __wrap_nl_fs_free_bytes(const char *path, uint64_t *ret) {
    (void)path;
    *ret = free_bytes;
    return NL_OK;
}

uint64_t __wrap_nl_raft_seen_ms(const struct nl_raft_node *node, uint64_t id) {
    (void)node;
    return now_ms - nodes[id].unseen_ms;
}

const char *__wrap_nl_raft_member_role(const struct nl_raft_node *node, uint64_t id) {
    (void)node;
    return nodes[id].spare ? "spare" : "voter";
}

uint32_t __wrap_nl_raft_behind_ms(const struct nl_raft_node *node, uint64_t id) {
    (void)node;
    return nodes[id].behind_ms;
}

uint64_t __wrap_nl_raft_match(const struct nl_raft_node *node, uint64_t id) {
    (void)node;
    return nodes[id].match;
}

void __wrap_nl_raft_take_over(struct nl_raft_node *node, uint64_t leader) {
    (void)node;
    taken_over = leader;
}

void __wrap_nl_raft_ping_answered(struct nl_raft_node *node, uint64_t id, uint64_t boot,
                                  uint64_t trip_ms) {
    (void)node, (void)id, (void)boot, (void)trip_ms;
}

int __wrap_nl_raft_transfer(struct nl_raft_node *node, uint64_t id, nl_raft_done done, void *user) {
    (void)node, (void)user;
    asked = id;
    transferred = done;
    return transfer_result;
}

void __wrap_nl_raft_hold_back(struct nl_raft_node *node, bool is_late, bool none) {
    (void)node;
    late = is_late;
    takes_none = none;
}

static void on_done(void *user) {
    (void)user;
    dones++;
}

static int setup(void **state) {
    (void)state;
    memset(&c, 0, sizeof c);
    memset(nodes, 0, sizeof nodes);
    now_ms = NOW;
    asked = taken_over = dones = 0;
    transfer_result = NL_OK;
    late = takes_none = false;
    c.id = c.info.leader = 1;
    c.info.role = NL_RAFT_LEADER;
    c.election_timeout_ms = 500;
    c.disk_free_min = 100 * MIB;
    c.statfs_under_way = true;  // prevents a check of the real disk
    c.n_members = 3;
    c.n_links = 2;
    for (uint64_t i = 0; i < 3; i++) {
        static const char *const NAMES[] = {"n1", "n2", "n3"};
        c.members[i].id = i + 1;
        c.members[i].name = NAMES[i];
        nodes[i + 1].match = 10;
    }
    memset(links, 0, sizeof links);
    for (size_t i = 0; i < 2; i++) {
        links[i].cluster = &c;
        links[i].member = &c.members[i + 1];
        c.links[i] = &links[i];
    }
    return 0;
}

// Delivers the status in `nodes` to the peer links, as ping replies would.
static void hear(void) {
    for (size_t i = 0; i < 2; i++) {
        const struct node *node = &nodes[links[i].member->id];
        Nodelink__V1__PeerReply reply = NODELINK__V1__PEER_REPLY__INIT;
        reply.disk_free = 7 * MIB;
        reply.disk_free_min = 50 * MIB;
        reply.disk_full = node->full;
        reply.retires = node->retires;
        reply.line_slow = node->slow;
        nl_lead_hear(c.links[i], &reply, node->trip_ms);
        links[i].seen_ms = node->silent ? 0 : now_ms - node->answered_ago_ms;
    }
}

// ---- whom the leader asks --------------------------------------------------

static uint64_t asked_to_follow(void) {
    asked = 0;
    hear();
    nl_cluster_step_down(&c, 1000, NULL, NULL);
    nl_lead_tick(&c, now_ms);
    c.step_down.asked = false;
    return asked;
}

static void the_fittest_is_asked(void **state) {
    static const struct {
        struct node two, three;
        uint64_t asked;
    } ROWS[] = {
        {{.match = 10}, {.match = 10}, 2},
        {{.match = 10}, {.match = 11}, 3},
        {{.match = 11}, {.match = 10}, 2},
        {{.match = 0}, {.match = 0}, 0},  // nobody has the log
        {{.match = 0}, {.match = 1}, 3},
        {{.match = 11, .full = true}, {.match = 10}, 3},
        {{.match = 10}, {.match = 11, .full = true}, 2},
        // If both disks are full, a successor is still chosen.
        {{.match = 10, .full = true}, {.match = 11, .full = true}, 3},
        {{.match = 11, .retires = true}, {.match = 10, .full = true}, 3},
        {{.match = 11, .retires = true}, {.match = 10, .retires = true}, 0},
        {{.match = 11, .slow = true}, {.match = 10}, 3},
        {{.match = 10, .slow = true}, {.match = 11, .full = true}, 2},
        {{.match = 11, .spare = true}, {.match = 10}, 3},
        {{.match = 11, .unseen_ms = 500}, {.match = 10, .unseen_ms = 499}, 3},
    };
    for (size_t i = 0; i < sizeof ROWS / sizeof *ROWS; i++) {
        setup(state);
        nodes[2] = ROWS[i].two;
        nodes[3] = ROWS[i].three;
        uint64_t got = asked_to_follow();
        if (got != ROWS[i].asked) {
            fail_msg("row %zu: %d", i, (int)got);
        }
    }
}

static void one_is_asked_at_a_time(void **state) {
    (void)state;
    hear();
    transfer_result = NL_EBUSY;
    nl_cluster_step_down(&c, 1000, on_done, NULL);
    nl_lead_tick(&c, now_ms);
    assert_int_equal(asked, 2);
    asked = 0;
    transfer_result = NL_OK;
    nl_lead_tick(&c, now_ms);
    assert_int_equal(asked, 2);
    asked = 0;
    nl_lead_tick(&c, now_ms);
    assert_int_equal(asked, 0);
    transferred(&c, NL_ETIMEOUT);
    nl_lead_tick(&c, now_ms);
    assert_int_equal(asked, 2);
    assert_int_equal(dones, 0);
    c.info.role = NL_RAFT_FOLLOWER;
    c.info.leader = 2;
    nl_lead_changed(&c);
    assert_int_equal(dones, 1);
    nl_lead_changed(&c);
    nl_lead_close(&c);
    assert_int_equal(dones, 1);
}

static void the_end_of_a_hand_over_is_told_once(void **state) {
    for (int how = 0; how < 5; how++) {
        setup(state);
        nodes[2].retires = nodes[3].retires = how == 3;
        hear();
        nl_cluster_step_down(&c, 1000, on_done, NULL);
        now_ms += 999;
        c.retires = how == 3;
        nl_lead_tick(&c, now_ms);
        // If all nodes are stopping (how == 3), the leader does not wait for a successor.
        assert_int_equal(dones, how == 3);
        if (how == 0) {
            now_ms++;
            nl_lead_tick(&c, now_ms);
        } else if (how == 1) {
            c.info.role = NL_RAFT_FOLLOWER;
            nl_lead_tick(&c, now_ms);
        } else if (how == 2) {
            nl_cluster_step_down(&c, 1000, NULL, NULL);
        } else if (how == 4) {
            nl_lead_close(&c);
        }
        assert_int_equal(dones, 1);
        assert_int_equal(c.step_down.under_way, how == 2);
    }
}

// The leader skips the transfer only if at least one peer responds and all responding peers are
// stopping too.
static void all_retire_if_all_say_so(void **state) {
    for (int how = 0; how < 4; how++) {
        setup(state);
        nodes[2].retires = how != 0;
        nodes[3].retires = how != 1;
        nodes[2].silent = how == 2 || how == 3;
        nodes[3].silent = how == 2;
        hear();
        c.retires = true;
        nl_cluster_step_down(&c, 1000, on_done, NULL);
        nl_lead_tick(&c, now_ms);
        assert_int_equal(dones, how == 3);
    }
}

// ---- a leader without room -------------------------------------------------

static void a_leader_without_room_asks_now_and_then(void **state) {
    (void)state;
    nl_lead_tick(&c, now_ms);
    assert_false(c.step_down.under_way);
    c.disk_full = true;
    nodes[2].full = nodes[3].full = true;
    hear();
    nl_lead_tick(&c, now_ms);
    assert_false(c.step_down.under_way);  // the other disks are full too
    nodes[3].full = false;
    hear();
    nl_lead_tick(&c, now_ms);
    assert_int_equal(asked, 3);
    now_ms += 2000;
    nl_lead_tick(&c, now_ms);
    assert_false(c.step_down.under_way);
    now_ms += 2999;
    nl_lead_tick(&c, now_ms);
    assert_false(c.step_down.under_way);
    now_ms++;
    nl_lead_tick(&c, now_ms);
    assert_true(c.step_down.under_way);
    nl_lead_close(&c);
    now_ms += 5000;
    c.info.role = NL_RAFT_FOLLOWER;
    nl_lead_tick(&c, now_ms);
    assert_false(c.step_down.under_way);
}

// A full disk must not replace a leadership transfer in progress, because a caller waits for its
// result.
static void a_hand_over_under_way_is_not_replaced(void **state) {
    (void)state;
    hear();
    c.disk_full = true;
    nl_cluster_step_down(&c, 60000, on_done, NULL);
    nl_lead_tick(&c, now_ms);
    now_ms += 10000;
    nl_lead_tick(&c, now_ms);
    assert_int_equal(dones, 0);
    assert_true(c.step_down.under_way);
}

// ---- a leader with a slow line -----------------------------------------------

// Advances time by `ms`. Every 50 ms, delivers the peers' replies and runs a tick.
static void pass(uint64_t ms) {
    for (uint64_t end_ms = now_ms + ms; now_ms < end_ms;) {
        now_ms += 50;
        hear();
        nl_lead_tick(&c, now_ms);
    }
}

// Returns the ID of the node that is told to take over, or 0.
static uint64_t heir(void) {
    uint64_t ret = 0;
    for (uint64_t id = 2; id <= 3; id++) {
        Nodelink__V1__PeerReply reply = NODELINK__V1__PEER_REPLY__INIT;
        nl_lead_say(&c, id, &reply);
        ret += reply.take_over ? id : 0;
    }
    return ret;
}

static bool says_slow(void) {
    Nodelink__V1__PeerReply reply = NODELINK__V1__PEER_REPLY__INIT;
    nl_lead_say(&c, 2, &reply);
    return reply.line_slow;
}

static void a_leader_far_from_most_hands_over(void **state) {
    static const struct {
        struct node two, three;
        uint64_t heir;
        bool slow;
    } ROWS[] = {
        {{.trip_ms = 499}, {.trip_ms = 499}, 0, false},
        {{.trip_ms = 499}, {.trip_ms = 5000}, 0, false},  // only node 3 is slow
        {{.trip_ms = 500}, {.trip_ms = 500}, 2, true},
        {{.trip_ms = 500}, {.trip_ms = 500, .match = 1}, 3, true},
        {{.trip_ms = 500}, {.trip_ms = 500, .match = 1, .unseen_ms = 1999}, 3, true},
        {{.trip_ms = 500}, {.trip_ms = 500, .match = 1, .unseen_ms = 2000}, 2, true},
        {{.behind_ms = 500}, {.behind_ms = 500}, 2, true},
        {{.behind_ms = 499}, {.behind_ms = 500}, 0, false},
        {{.behind_ms = 500}, {.trip_ms = 500}, 2, true},
        {{.trip_ms = 500, .slow = true}, {.trip_ms = 500, .slow = true}, 0, true},  // all are slow
        {{.silent = true, .trip_ms = 500}, {.silent = true, .trip_ms = 500}, 0, false},
        {{.trip_ms = 500, .spare = true}, {.trip_ms = 1}, 0, false},
    };
    for (size_t i = 0; i < sizeof ROWS / sizeof *ROWS; i++) {
        setup(state);
        pass(1000);
        nodes[2] = ROWS[i].two;
        nodes[3] = ROWS[i].three;
        nodes[2].match++;
        nodes[3].match *= 3;
        // The fast replies from before still count for one second, so the leader does not react
        // yet.
        pass(2900);
        assert_int_equal(heir(), 0);
        assert_false(says_slow());
        pass(50);
        // The leader reports its slow network and chooses a successor in the same tick.
        assert_int_equal(heir() != 0, says_slow() && ROWS[i].heir != 0);
        pass(50);
        if (heir() != ROWS[i].heir || says_slow() != ROWS[i].slow) {
            fail_msg("row %zu: %d %d", i, (int)heir(), says_slow());
        }
        assert_int_equal(asked, 0);
    }
}

// A node that gave up leadership because of a slow network avoids leading again for a while. Its
// own traffic as leader may have caused the congestion, so the network looks fast as soon as
// another node leads.
static void who_gave_up_the_lead_for_its_line_stays_behind(void **state) {
    (void)state;
    nodes[2].trip_ms = nodes[3].trip_ms = 500;
    pass(2000);
    assert_int_equal(heir(), 2);
    c.info.role = NL_RAFT_FOLLOWER;
    c.info.leader = 2;
    nl_lead_changed(&c);
    nodes[2].trip_ms = nodes[3].trip_ms = 0;
    pass(9900);
    assert_int_equal(heir(), 0);
    assert_true(says_slow() && late);
    assert_false(takes_none);
    pass(100);
    assert_false(says_slow() || late);
}

// The leader must not conclude that its network is slow after its own event loop was stalled,
// although all replies then look late.
static void time_without_the_loop_does_not_count(void **state) {
    (void)state;
    pass(1000);
    nodes[2].trip_ms = nodes[3].trip_ms = 60000;
    for (int i = 0; i < 19; i++) {
        now_ms += 5000;
        hear();
        nl_lead_tick(&c, now_ms);
        assert_false(says_slow());
    }
    now_ms += 5000;
    hear();
    nl_lead_tick(&c, now_ms);
    assert_true(says_slow());
}

static void who_is_told_takes_over(void **state) {
    (void)state;
    Nodelink__V1__PeerReply reply = NODELINK__V1__PEER_REPLY__INIT;
    nl_lead_hear(&links[1], &reply, 0);
    assert_int_equal(taken_over, 0);
    reply.take_over = true;
    nl_lead_hear(&links[1], &reply, 0);
    assert_int_equal(taken_over, 3);
}

static void who_holds_back(void **state) {
    static const struct {
        bool full, retires;         // status of this node
        struct node leader, other;  // nodes 2 and 3
        bool late, takes_none;
    } ROWS[] = {
        {false, false, {0}, {0}, false, false},
        {true, false, {0}, {0}, true, true},
        {false, true, {0}, {0}, true, true},
        {true, false, {0}, {.full = true}, false, false},
        {false, true, {0}, {.full = true}, false, true},
        {true, false, {0}, {.slow = true}, true, false},
        {true, false, {0}, {.silent = true}, false, false},
        {true, false, {0}, {.spare = true}, false, false},
        {true, false, {0}, {.answered_ago_ms = 999}, true, true},
        {true, false, {0}, {.answered_ago_ms = 1000}, false, false},
    };
    for (size_t i = 0; i < sizeof ROWS / sizeof *ROWS; i++) {
        setup(state);
        c.info.role = NL_RAFT_FOLLOWER;
        c.info.leader = 2;
        c.disk_full = ROWS[i].full;
        nodes[2] = ROWS[i].leader;
        nodes[3] = ROWS[i].other;
        hear();
        if (ROWS[i].retires) {
            nl_cluster_retire(&c);
        } else {
            nl_lead_tick(&c, now_ms);
        }
        if (late != ROWS[i].late || takes_none != ROWS[i].takes_none) {
            fail_msg("row %zu: %d %d", i, late, takes_none);
        }
    }
}

static void room_again_is_an_eighth_more(void **state) {
    static const struct {
        uint64_t free;
        bool full;
    } ROWS[] = {{800, false}, {799, true}, {800, true}, {899, true}, {900, false}, {800, false}};
    (void)state;
    c.disk_free_min = 800;
    for (size_t i = 0; i < sizeof ROWS / sizeof *ROWS; i++) {
        Nodelink__V1__PeerReply reply = NODELINK__V1__PEER_REPLY__INIT;
        free_bytes = ROWS[i].free;
        nl_lead_open(&c);
        nl_lead_say(&c, 2, &reply);
        assert_int_equal(reply.disk_full, ROWS[i].full);
        assert_int_equal(reply.disk_free, ROWS[i].free);
        assert_int_equal(reply.disk_free_min, 800);
        assert_false(reply.retires);
    }
}

static void what_is_known_of_a_disk(void **state) {
    (void)state;
    c.disk_free_bytes = 3;
    assert_false(nl_cluster_disk(&c, 2).known);
    hear();
    struct nl_cluster_disk own = nl_cluster_disk(&c, 1), two = nl_cluster_disk(&c, 2);
    assert_true(own.known && !own.full && own.free_bytes == 3 && own.free_min == 100 * MIB);
    assert_true(two.known && !two.full && two.free_bytes == 7 * MIB && two.free_min == 50 * MIB);
    assert_false(nl_cluster_disk(&c, 4).known);
}

static void nobody_has_room(void **state) {
    char text[300];
    (void)state;
    hear();
    assert_false(nl_cluster_no_room(&c, text, sizeof text));
    assert_string_equal(text, "");
    c.disk_full = true;
    c.disk_free_bytes = 5 * MIB;
    assert_false(nl_lead_no_room(&c));
    nodes[2].full = true;
    nodes[3].silent = true;
    hear();
    assert_true(nl_cluster_no_room(&c, text, sizeof text));
    assert_string_equal(text,
                        "no node has room on its disk: n1 has 5 MiB free and needs 100, n2 has 7 "
                        "MiB free and needs 50, n3 does not answer; make room on the disk of a "
                        "data directory");
    nodes[3] = (struct node){.retires = true};
    hear();
    assert_true(nl_cluster_no_room(&c, text, sizeof text));
    assert_non_null(strstr(text, "n3 can't lead; make"));
    c.info.leader = 2;  // the leader's disk is full too
    assert_true(nl_lead_no_room(&c));
    c.disk_full = false;
    assert_false(nl_lead_no_room(&c));
    c.info.leader = 0;
    assert_false(nl_lead_no_room(&c));
}

// A worker thread checks the free disk space once per second.
static void the_disk_is_looked_at(void **state) {
    (void)state;
    char path[] = "/tmp";
    c.loop = uv_default_loop();
    c.dir.path = path;
    c.statfs_under_way = false;
    c.disk_free_min = UINT64_MAX / 2;
    for (int i = 0; i < 3; i++) {
        c.disk_free_bytes = 0;
        nl_lead_tick(&c, now_ms);
        assert_int_equal(c.statfs_under_way, i != 1);
        uv_run(c.loop, UV_RUN_DEFAULT);
        assert_false(c.statfs_under_way);
        assert_int_equal(c.disk_free_bytes > 0, i != 1);
        now_ms += i == 0 ? 999 : 1;
    }
    assert_true(c.disk_full);
}

#define TEST(test) cmocka_unit_test_setup(test, setup)

int main(void) {
    const struct CMUnitTest tests[] = {
        TEST(the_fittest_is_asked),
        TEST(one_is_asked_at_a_time),
        TEST(the_end_of_a_hand_over_is_told_once),
        TEST(all_retire_if_all_say_so),
        TEST(a_leader_without_room_asks_now_and_then),
        TEST(a_hand_over_under_way_is_not_replaced),
        TEST(a_leader_far_from_most_hands_over),
        TEST(who_gave_up_the_lead_for_its_line_stays_behind),
        TEST(time_without_the_loop_does_not_count),
        TEST(who_is_told_takes_over),
        TEST(who_holds_back),
        TEST(room_again_is_an_eighth_more),
        TEST(what_is_known_of_a_disk),
        TEST(nobody_has_room),
        TEST(the_disk_is_looked_at),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
