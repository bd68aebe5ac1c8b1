// Tests for adding, removing, replacing and moving members of a running cluster.

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/wait.h>
#include <unistd.h>

#include "cluster/internal.h"
#include "cluster/raft/node_own.h"
#include "common/base/err.h"
#include "tests/unit/cluster/fixture.h"

enum { WAIT_MS = 20000 };

static struct fixture f;
static uint64_t ids[NODES_MAX];

static int setup(void **state) {
    (void)state;
    fixture_open(&f, NODES_MAX);
    f.n = 0;  // found() sets the number of initial members
    for (unsigned i = 0; i < NODES_MAX; i++) {
        ids[i] = i + 1;
    }
    return 0;
}

static int teardown(void **state) {
    (void)state;
    f.n = NODES_MAX;
    fixture_close(&f);
    return 0;
}

// ---- a change --------------------------------------------------------------------

struct change {
    unsigned calls;
    int result;
    uint64_t id;
    bool even;
    char why[256];
};

static void on_changed(void *user, int result, const struct nl_cluster_changed *changed) {
    struct change *c = user;
    c->calls++;
    c->result = result;
    c->id = changed->id;
    c->even = changed->even;
    snprintf(c->why, sizeof c->why, "%s", changed->why);
}

static bool was_called(struct fixture *fixture, void *arg) {
    (void)fixture;
    return ((struct change *)arg)->calls > 0;
}

static struct change ask(unsigned node, const struct nl_cluster_change *change) {
    struct change c = {0};
    assert_int_equal(nl_cluster_change(f.nodes[node].cluster, change, WAIT_MS, on_changed, &c),
                     NL_OK);
    assert_true(fixture_until(&f, 2 * WAIT_MS, was_called, &c));
    return c;
}

static void done(struct change c) {
    if (c.result != NL_OK) {
        fail_msg("%s: %s", nl_strerror(c.result), c.why);
    }
}

static void refused(struct change c, const char *why) {
    assert_int_equal(c.result, NL_EINVAL);
    if (strstr(c.why, why) == NULL) {
        fail_msg("\"%s\" does not mention \"%s\"", c.why, why);
    }
}

// ---- nodes -----------------------------------------------------------------------

static void found(unsigned n) {
    f.n = n;
    for (unsigned i = 0; i < n; i++) {
        fixture_start(&f, i);
    }
    assert_true(fixture_leader(&f) >= 0);
    for (unsigned i = 0; i < n; i++) {
        fixture_node_up(&f, i);
    }
}

// Starts a joining node whose configuration lists only itself and the member `asks`.
static void start_joining(unsigned node, unsigned asks) {
    struct nl_cluster_member members[] = {f.members[asks], f.members[node]};
    struct nl_cluster_options options = fixture_options(&f, node);
    char text[512];
    members[0].id = ids[asks];
    members[1].id = options.id = ids[node];
    options.members = members;
    options.n_members = 2;
    options.bootstrap = false;
    const struct nl_cluster_found dir = {
        .data_dir = options.data_dir, .cluster_name = "test", .id = ids[node], .joins = true};
    if (nl_cluster_found(&dir, text, sizeof text) != NL_OK) {
        fail_msg("%s", text);
    }
    fixture_start_with(&f, node, &options);
    f.n = node + 1 > f.n ? node + 1 : f.n;
}

static const char *role_at(unsigned at, uint64_t id) {
    const struct nl_cluster_peer_status *peer = nl_cluster_peer_next(f.nodes[at].cluster, id - 1);
    return peer != NULL && peer->id == id ? peer->role : "none";
}

struct role {
    unsigned at;
    uint64_t id;
    const char *role;
};

static bool has_role(struct fixture *fixture, void *arg) {
    const struct role *r = arg;
    (void)fixture;
    return strcmp(role_at(r->at, r->id), r->role) == 0;
}

static void expect_role(unsigned at, uint64_t id, const char *role) {
    struct role r = {at, id, role};
    if (!fixture_until(&f, WAIT_MS, has_role, &r)) {
        fail_msg("node %u says that %llu is %s, not %s", at + 1, (unsigned long long)id,
                 role_at(at, id), role);
    }
}

static bool knows_leader(struct fixture *fixture, void *arg) {
    struct nl_cluster_status status;
    (void)fixture;
    nl_cluster_status(((struct node *)arg)->cluster, &status);
    return status.leader != 0;
}

static struct nl_cluster_change to_add(unsigned node, uint64_t replaces) {
    return (struct nl_cluster_change){
        .verb = NL_CLUSTER_ADD, .member = f.members[node], .replaces = replaces};
}

static void add(unsigned node, unsigned through, uint64_t replaces) {
    struct nl_cluster_change change = to_add(node, replaces);
    struct change c = ask(through, &change);
    done(c);
    ids[node] = c.id;
    start_joining(node, through);
    assert_true(fixture_until(&f, WAIT_MS, knows_leader, &f.nodes[node]));
    fixture_node_up(&f, node);
    expect_role(node, c.id, "voter");
}

static bool was_removed(struct fixture *fixture, void *arg) {
    (void)fixture;
    return ((struct node *)arg)->removed;
}

static void expect_gone(unsigned node) {
    assert_true(fixture_until(&f, WAIT_MS, was_removed, &f.nodes[node]));
    fixture_stop(&f, node);
}

static void take_away(unsigned node, unsigned through) {
    const struct nl_cluster_change change = {.verb = NL_CLUSTER_REMOVE, .member.id = ids[node]};
    done(ask(through, &change));
}

static void write_through(unsigned node, const char *agent) {
    struct result r;
    assert_int_equal(propose_token(&f, node, agent, &r), NL_OK);
    fixture_wait(&f, &r);
    assert_int_equal(r.result, NL_OK);
}

// ---- tests -----------------------------------------------------------------------

static void grows_and_shrinks(void **state) {
    static const char *const agents[] = {"a", "b", "c", "d", "e"};
    (void)state;
    f.snapshot_threshold = 8;  // so that joining nodes receive a snapshot
    f.snapshot_trailing = 2;
    found(1);
    write_through(0, "first");
    for (unsigned i = 1; i < 5; i++) {
        add(i, i / 2, 0);
        write_through(i, agents[i]);
        fixture_assert_equal(&f);
    }
    for (unsigned i = 0; i < 4; i++) {
        take_away(i, i);  // a node can remove itself, even the leader
        expect_gone(i);
        assert_true(fixture_leader(&f) >= 0);
        write_through(4, agents[i]);
        fixture_assert_equal(&f);
        // The removed node also disappears from the replicated state.
        struct role none = {4, ids[i], "none"};
        assert_true(fixture_until(&f, WAIT_MS, has_role, &none));
    }
    assert_null(nl_cluster_peer_next(f.nodes[4].cluster, ids[4]));
}

static void a_removed_one_stays_away(void **state) {
    (void)state;
    found(3);
    take_away(2, 0);
    assert_true(fixture_until(&f, WAIT_MS, was_removed, &f.nodes[2]));
    struct result r;
    // A removed node fails requests immediately, so that the client can try another node.
    assert_int_equal(propose_token(&f, 2, "a", &r), NL_ECANCELED);
    assert_int_equal(nl_cluster_read(f.nodes[2].cluster, 0, on_read, &r), NL_ECANCELED);
    const struct nl_cluster_change lead = {.verb = NL_CLUSTER_LEAD, .member.id = ids[0]};
    assert_int_equal(nl_cluster_change(f.nodes[2].cluster, &lead, WAIT_MS, on_changed, NULL),
                     NL_ECANCELED);
    fixture_stop(&f, 2);
    struct nl_cluster_options options = fixture_options(&f, 2);
    static const struct nl_cluster_events events;
    struct nl_cluster *cluster = NULL;
    char text[512];
    assert_int_equal(nl_cluster_open(&options, &events, NULL, &cluster, text, sizeof text),
                     NL_ECLOSED);
    assert_non_null(strstr(text, "removed"));
    write_through(0, "a");
}

static void a_dead_one_is_replaced(void **state) {
    (void)state;
    found(3);
    fixture_stop(&f, 2);
    assert_true(fixture_leader(&f) >= 0);
    add(3, 0, ids[2]);
    expect_role(0, ids[2], "none");
    write_through(3, "a");
    // Also replace a running node, in this case the leader.
    int leader = fixture_leader(&f);
    assert_true(leader >= 0);
    add(4, (unsigned)leader, ids[leader]);
    expect_gone((unsigned)leader);
    assert_true(fixture_leader(&f) >= 0);
    write_through(4, "b");
    fixture_assert_equal(&f);
}

struct waiting {
    unsigned at;
    uint64_t id;
};

static size_t count_waiting(const struct waiting *w) {
    const struct nl_guard *guard = &f.nodes[w->at].cluster->raft->guard;
    size_t n = 0;
    for (unsigned i = 0; i < guard->n_peers; i++) {
        n += guard->peers[i].id == w->id ? guard->peers[i].queued_messages : 0;
    }
    return n;
}

static bool none_wait(struct fixture *fixture, void *arg) {
    (void)fixture;
    return count_waiting(arg) == 0;
}

// Returns true once more messages are queued than a working connection has in flight.
static bool some_wait(struct fixture *fixture, void *arg) {
    (void)fixture;
    return count_waiting(arg) >= 3;
}

// Messages queued for a removed member would occupy memory and a peer slot forever.
static void no_messages_wait_for_a_removed_one(void **state) {
    (void)state;
    found(3);
    unsigned leader = (unsigned)fixture_leader(&f), dead = leader == 2 ? 1 : 2;
    struct waiting waiting = {leader, ids[dead]};
    fixture_stop(&f, dead);
    assert_true(fixture_until(&f, WAIT_MS, some_wait, &waiting));
    take_away(dead, leader);
    assert_true(fixture_until(&f, WAIT_MS, none_wait, &waiting));
    write_through(leader, "a");
}

// While a node is stopped, the other members that its configuration lists are replaced. The node
// must still rejoin, because the current members know it.
static void one_that_was_away_finds_the_others(void **state) {
    (void)state;
    found(3);
    add(3, 0, 0);
    fixture_stop(&f, 2);
    add(4, 0, 0);
    add(5, 0, 0);
    take_away(0, 4);
    expect_gone(0);
    take_away(1, 4);
    expect_gone(1);
    fixture_stop(&f, 3);
    fixture_start(&f, 2);  // its old configuration lists only nodes 1, 2 and itself
    assert_true(fixture_until(&f, WAIT_MS, knows_leader, &f.nodes[2]));
    write_through(2, "a");
    expect_role(2, ids[5], "voter");
    expect_role(2, ids[0], "none");
}

// While a node is stopped, its configuration is updated with a member that is not yet in its log.
static void one_that_was_away_may_know_more_than_its_log(void **state) {
    (void)state;
    found(3);
    fixture_stop(&f, 2);
    add(3, 0, 0);
    struct nl_cluster_member members[4];
    struct nl_cluster_options options = fixture_options(&f, 2);
    memcpy(members, f.members, sizeof members);
    members[3].id = ids[3];
    options.members = members;
    options.n_members = 4;
    fixture_start_with(&f, 2, &options);
    assert_true(fixture_until(&f, WAIT_MS, knows_leader, &f.nodes[2]));
    write_through(2, "a");
    fixture_assert_equal(&f);
}

static void one_moves(void **state) {
    static char raft_address[32];
    (void)state;
    found(3);
    snprintf(raft_address, sizeof raft_address, "%s", f.nodes[5].raft_address);
    struct nl_cluster_change change = {.verb = NL_CLUSTER_MOVE, .member = f.members[1]};
    change.member.raft_address = raft_address;
    done(ask(0, &change));
    fixture_stop(&f, 1);
    struct nl_cluster_options options = fixture_options(&f, 1);
    options.raft_address = raft_address;
    fixture_start_with(&f, 1, &options);
    assert_true(fixture_until(&f, WAIT_MS, knows_leader, &f.nodes[1]));
    write_through(1, "a");
    fixture_assert_equal(&f);
}

static void another_leads(void **state) {
    (void)state;
    found(3);
    int leader = fixture_leader(&f);
    unsigned next = ((unsigned)leader + 1) % 3, third = ((unsigned)leader + 2) % 3;
    const struct nl_cluster_change change = {.verb = NL_CLUSTER_LEAD, .member.id = ids[next]};
    done(ask(third, &change));
    assert_int_equal(fixture_leader(&f), next);
}

static void some_changes_are_refused(void **state) {
    (void)state;
    found(1);
    struct nl_cluster_change change = {.verb = NL_CLUSTER_REMOVE, .member.id = 1};
    refused(ask(0, &change), "n1 is the only voter");
    change = to_add(1, 0);
    change.member.name = "n1";
    refused(ask(0, &change), "n1 is a member already");
    change = to_add(1, 0);
    change.dry = true;
    struct change c = ask(0, &change);
    done(c);
    assert_true(c.even);
    assert_null(nl_cluster_peer_next(f.nodes[0].cluster, 1));  // the dry run changed nothing
    change.dry = false;
    c = ask(0, &change);
    done(c);
    assert_int_equal(ask(0, &change).id, c.id);  // repeating the request gives the same ID
}

// A node whose data directory was recreated must not vote or store entries under its old ID.
static void a_lost_disk_is_noticed(void **state) {
    (void)state;
    pid_t pid = fork();
    assert_true(pid >= 0);
    if (pid == 0) {
        setup(NULL);
        found(1);
        add(1, 0, 0);
        fixture_stop(&f, 1);
        fixture_remove(f.nodes[1].dir);
        printf("%s\n", f.dir);
        fflush(stdout);
        start_joining(1, 0);
        fixture_until(&f, WAIT_MS, knows_leader, &f.nodes[1]);
        _exit(0);
    }
    int status;
    assert_int_equal(waitpid(pid, &status, 0), pid);
    assert_true(WIFEXITED(status));
    assert_int_equal(WEXITSTATUS(status), FIXTURE_FATAL);
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_lost_disk_is_noticed),  // must run first: gRPC breaks after a fork
        TEST(grows_and_shrinks),
        TEST(a_removed_one_stays_away),
        TEST(a_dead_one_is_replaced),
        TEST(no_messages_wait_for_a_removed_one),
        TEST(one_that_was_away_finds_the_others),
        TEST(one_that_was_away_may_know_more_than_its_log),
        TEST(one_moves),
        TEST(another_leads),
        TEST(some_changes_are_refused),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
