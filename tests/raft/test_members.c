// Membership changes: one scenario for each of the fixes 11 to 16 in scripts/raft/README.md.

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>

#include <cmocka.h>

#include "tests/raft/child.h"
#include "tests/raft/cluster.h"

// Adds a server that doesn't exist, and so never answers. Returns the entry's index.
static raft_index add(struct cluster *c, unsigned leader, struct raft_change *change, raft_id id) {
    const char *address = id == 8 ? "8" : "9";
    REACH(raft_add(cluster_raft(c, leader), change, id, address, NULL) == 0);
    return raft_last_index(cluster_raft(c, leader));
}

struct candidates {
    const char *groups;
    char group;
    unsigned leader;
};

static bool one_leads(struct raft_fixture *f, void *arg) {
    struct candidates *c = arg;
    for (c->leader = 0; c->leader < f->n; c->leader++) {
        if (c->groups[c->leader] == c->group &&
            raft_state(raft_fixture_get(f, c->leader)) == RAFT_LEADER) {
            return true;
        }
    }
    return false;
}

// Waits until a server in the given partition of cluster_split() is leader, and returns its index.
static unsigned leader_of(struct cluster *c, const char *groups, char group) {
    struct candidates candidates = {.groups = groups, .group = group};
    REACH(raft_fixture_step_until(&c->fixture, one_leads, &candidates, 30000));
    return candidates.leader;
}

// Fix 11. A server is promoted to voter while disconnected. It must still grant its vote, which the
// leader needs to be elected again.
static void voter_that_does_not_know(void) {
    struct cluster c;
    struct raft_change change;
    cluster_start_with(&c, 2, 1);
    cluster_cut(&c, 1);
    REACH(raft_assign(cluster_raft(&c, 0), &change, 2, RAFT_VOTER, NULL) == 0);
    REACH(raft_fixture_step_until_state_is(&c.fixture, 0, RAFT_FOLLOWER, 5000));
    cluster_join(&c, 1);
    REQUIRE(raft_fixture_step_until_state_is(&c.fixture, 0, RAFT_LEADER, 30000));
    cluster_commit(&c, 0, 1);
    cluster_close(&c);
}

// Fix 12. An entry of the only voter reaches a standby, but not the voter's own disk. After a
// restart, a new entry gets the same index and must replace the old one on the standby.
static void only_voter_restarts(void) {
    struct cluster c;
    cluster_start_with(&c, 2, 1);
    struct raft *voter = cluster_raft(&c, 0), *standby = cluster_raft(&c, 1);
    cluster_hold_writes(&c, 0);
    cluster_propose(&c, 0, CLUSTER_MARKED);
    raft_index index = raft_last_index(voter);
    raft_fixture_step_until_elapsed(&c.fixture, 50);
    REACH(standby->last_stored == index);

    cluster_restart(&c, 0);
    REACH(raft_last_index(voter) == index - 1);
    cluster_commit(&c, 0, 7);
    REACH(raft_last_applied(voter) == index);
    REQUIRE(raft_fixture_step_until_applied(&c.fixture, 1, index, 10000));
    REQUIRE(!c.machines[1].marked_applied);
    REQUIRE(c.machines[1].sum == c.machines[0].sum);
    cluster_close(&c);
}

// Fix 13. The leader promotes a fifth voter, and only that voter receives the change. The next
// leader, unaware of it, shrinks the four voters to three. Two of these three are not a majority of
// the five, so both sides could commit different entries.
static void change_by_a_new_leader(void) {
    struct cluster c;
    struct raft_change grow, shrink;
    char groups[] = "ABBBA";
    cluster_start_with(&c, 5, 4);
    for (unsigned i = 0; i < c.fixture.n; i++) {
        // Turn off pre-vote. With it, the scenario would also depend on fix 7 in
        // scripts/raft/README.md.
        raft_set_pre_vote(cluster_raft(&c, i), false);
    }
    cluster_split(&c, groups);
    REACH(raft_assign(cluster_raft(&c, 0), &grow, 5, RAFT_VOTER, NULL) == 0);
    unsigned next = leader_of(&c, groups, 'B');

    // Of the two servers that elected the new leader, one stays with it and one joins the old
    // leader.
    groups[next == 1 ? 2 : 1] = groups[next] = 'C';
    groups[next == 3 ? 2 : 3] = 'A';
    cluster_split(&c, groups);
    int rv = raft_remove(cluster_raft(&c, next), &shrink, 1, NULL);
    REACH(rv == 0 || rv == RAFT_CANTCHANGE);
    cluster_propose(&c, next, CLUSTER_MARKED);
    unsigned last = leader_of(&c, groups, 'A');
    cluster_commit(&c, last, 1);
    REQUIRE(!c.machines[next].marked_applied);

    cluster_split(&c, "AAAAA");
    cluster_commit(&c, last, 1);
    raft_index index = raft_last_applied(cluster_raft(&c, last));
    REQUIRE(raft_fixture_step_until_applied(&c.fixture, c.fixture.n, index, 10000));
    for (unsigned i = 0; i < c.fixture.n; i++) {
        REQUIRE(c.machines[i].sum == c.machines[last].sum);
    }
    cluster_close(&c);
}

static bool last_has_stored(struct raft_fixture *f, void *arg) {
    const raft_index *index = arg;
    return raft_fixture_get(f, f->n - 1)->last_stored >= *index;
}

// On entry, the fifth server has stored two membership changes. A new leader that never had the
// second change overwrites it, and the server must fall back to the first.
static void drop_second_change(struct cluster *c, raft_index first) {
    struct raft *follower = cluster_raft(c, 4);
    cluster_split(c, "ABBBC");
    unsigned leader = leader_of(c, "ABBBC", 'B');
    cluster_commit(c, leader, 1);
    cluster_split(c, "ABBBB");
    raft_index last = raft_last_applied(cluster_raft(c, leader));
    REACH(raft_fixture_step_until_applied(&c->fixture, 4, last, 10000));
    REQUIRE(follower->configuration_uncommitted_index == 0);
    REQUIRE(follower->configuration_committed_index == first);
    REQUIRE(follower->configuration_committed.n == 6);
    REQUIRE(follower->configuration.n == 6);
}

// Fix 14. One message brings a follower a membership change, its commit, and the next change.
static void changes_in_one_message(void) {
    struct cluster c;
    struct raft_change changes[2];
    cluster_start_with(&c, 5, 5);
    cluster_split(&c, "AAAAB");
    raft_index first = add(&c, 0, &changes[0], 8);
    REACH(raft_fixture_step_until_applied(&c.fixture, 0, first, 1000));
    cluster_split(&c, "ABBBA");
    raft_index second = add(&c, 0, &changes[1], 9);
    REACH(raft_fixture_step_until(&c.fixture, last_has_stored, &second, 1000));
    drop_second_change(&c, first);
    cluster_close(&c);
}

// Fix 14. A follower receives two changes without learning that the first is committed, because the
// leader has just restarted and does not know that yet.
static void changes_of_a_restarted_leader(void) {
    struct cluster c;
    struct raft_change changes[2];
    cluster_start_with(&c, 5, 5);
    cluster_split(&c, "AAAAB");
    raft_index first = add(&c, 0, &changes[0], 8);
    REACH(raft_fixture_step_until_applied(&c.fixture, 0, first, 1000));
    cluster_split(&c, "ABBBB");
    raft_index second = add(&c, 0, &changes[1], 9);
    cluster_restart(&c, 0);
    REACH(raft_last_index(cluster_raft(&c, 0)) == second);
    cluster_split(&c, "AAABB");
    REACH(leader_of(&c, "AAABB", 'A') == 0);
    cluster_split(&c, "ABBBA");
    REACH(raft_fixture_step_until(&c.fixture, last_has_stored, &second, 1000));
    REACH(raft_last_applied(cluster_raft(&c, 4)) < first);
    drop_second_change(&c, first);
    cluster_close(&c);
}

static void on_snapshot(struct raft_io_snapshot_get *get, struct raft_snapshot *snapshot,
                        int status) {
    REACH(status == 0);
    *(unsigned *)get->data = snapshot->configuration.n;
}

// Fix 15. A follower receives two membership changes while it catches up, and then takes a
// snapshot. The snapshot must list the right members, because a server that receives it has no
// other source for them.
static void snapshot_behind_two_changes(void) {
    struct cluster c;
    struct raft_change changes[2];
    unsigned members = 0;
    struct raft_io_snapshot_get get = {.data = &members};
    cluster_start_with(&c, 3, 3);
    struct raft *follower = cluster_raft(&c, 2);
    cluster_cut(&c, 2);
    raft_index first = add(&c, 0, &changes[0], 8);
    REACH(raft_fixture_step_until_applied(&c.fixture, 0, first, 1000));
    raft_index second = add(&c, 0, &changes[1], 9);
    REACH(raft_fixture_step_until_applied(&c.fixture, 0, second, 1000));

    raft_set_snapshot_threshold(follower, (unsigned)second);
    cluster_join(&c, 2);
    REACH(raft_fixture_step_until_applied(&c.fixture, 2, second, 10000));
    raft_fixture_step_until_elapsed(&c.fixture, 200);
    REACH(follower->trail.snapshot.index == second);
    REACH(follower->io->snapshot_get(follower->io, &get, on_snapshot) == 0);
    raft_fixture_step_until_elapsed(&c.fixture, 50);
    REQUIRE(members == 5);
    cluster_close(&c);
}

// Fix 16. A leader demotes itself and can reach only one of the two remaining voters. It must step
// down, because it cannot commit and it keeps that voter from electing another leader.
static void demoted_leader(void) {
    struct cluster c;
    struct raft_change change;
    cluster_start_with(&c, 3, 3);
    raft_fixture_saturate(&c.fixture, 0, 2);
    raft_fixture_saturate(&c.fixture, 2, 0);
    REACH(raft_assign(cluster_raft(&c, 0), &change, 1, RAFT_STANDBY, NULL) == 0);
    REQUIRE(raft_fixture_step_until_state_is(&c.fixture, 1, RAFT_LEADER, 30000));
    cluster_commit(&c, 1, 1);
    cluster_close(&c);
}

static void test_voter_that_does_not_know(void **state) {
    (void)state;
    child_check(voter_that_does_not_know);
}

static void test_only_voter_restarts(void **state) {
    (void)state;
    child_check(only_voter_restarts);
}

static void test_change_by_a_new_leader(void **state) {
    (void)state;
    child_check(change_by_a_new_leader);
}

static void test_changes_in_one_message(void **state) {
    (void)state;
    child_check(changes_in_one_message);
}

static void test_changes_of_a_restarted_leader(void **state) {
    (void)state;
    child_check(changes_of_a_restarted_leader);
}

static void test_snapshot_behind_two_changes(void **state) {
    (void)state;
    child_check(snapshot_behind_two_changes);
}

static void test_demoted_leader(void **state) {
    (void)state;
    child_check(demoted_leader);
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_voter_that_does_not_know),
        cmocka_unit_test(test_only_voter_restarts),
        cmocka_unit_test(test_change_by_a_new_leader),
        cmocka_unit_test(test_changes_in_one_message),
        cmocka_unit_test(test_changes_of_a_restarted_leader),
        cmocka_unit_test(test_snapshot_behind_two_changes),
        cmocka_unit_test(test_demoted_leader),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
