// Tests the rules that decide the leader's next step in a membership change, without a real
// cluster.

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>

#include <cmocka.h>

#include "cluster/raft/members.h"

#define VOTER(id_, name_) MEMBER(id_, name_, NL_MEMBERS_VOTER)
#define STANDBY(id_, name_) MEMBER(id_, name_, NL_MEMBERS_STANDBY)
#define MEMBER(id_, name_, role_)                                                             \
    {                                                                                         \
        .id = (id_), .name = (name_), .raft_address = name_ ":1", .grpc_address = name_ ":2", \
        .role = (role_), .has_run = true, .answers = true                                     \
    }

// The leader's view of the members. Initially, node 1 leads three voters and the log ends at entry
// 10.
struct view {
    struct nl_members_one list[12];
    struct nl_members now;
};

static void look(struct view *v) {
    *v = (struct view){.list = {VOTER(1, "n1"), VOTER(2, "n2"), VOTER(3, "n3")}};
    v->now = (struct nl_members){
        .list = v->list, .n = 3, .leader = 1, .last_id = 10, .entry_committed = true};
}

static struct nl_members_one *put(struct view *v, struct nl_members_one member) {
    v->list[v->now.n] = member;
    return &v->list[v->now.n++];
}

static const struct nl_members_one N5 = STANDBY(11, "n5");

static struct nl_members_step add(const struct view *v, struct nl_members_one member) {
    struct nl_members_wish wish = {.verb = NL_MEMBERS_ADD, .member = member};
    wish.member.id = 0;
    return nl_members_next(&v->now, &wish);
}

static struct nl_members_step ask(const struct view *v, enum nl_members_verb verb, uint64_t id) {
    struct nl_members_wish wish = {.verb = verb, .member = N5};
    wish.member.id = id;
    return nl_members_next(&v->now, &wish);
}

static void expect(struct nl_members_step step, enum nl_members_action action, uint64_t id) {
    assert_int_equal(step.action, action);
    assert_int_equal(step.reason, NL_MEMBERS_FINE);
    assert_int_equal(step.id, id);
}

static void expect_refused(struct nl_members_step step, enum nl_members_reason reason,
                           uint64_t id) {
    assert_int_equal(step.action, NL_MEMBERS_REFUSE);
    assert_int_equal(step.reason, reason);
    assert_int_equal(step.id, id);
}

static void expect_wait(struct nl_members_step step, enum nl_members_reason reason, uint64_t id) {
    assert_int_equal(step.action, NL_MEMBERS_WAIT);
    assert_int_equal(step.reason, reason);
    assert_int_equal(step.id, id);
}

// ---- what is asked for ---------------------------------------------------------

static void one_is_added(void **state) {
    struct view v;
    (void)state;
    look(&v);
    v.now.entry_committed = false;
    expect_wait(add(&v, N5), NL_MEMBERS_NEW_LEADER, 1);
    v.now.entry_committed = true;
    expect(add(&v, N5), NL_MEMBERS_DO_SPARE, 11);
    struct nl_members_one *n5 = put(&v, N5);
    n5->role = NL_MEMBERS_SPARE;
    n5->has_run = false;
    v.now.last_id = 11;
    expect(add(&v, N5), NL_MEMBERS_DONE, 11);  // a repeated request gives the same ID
    // After the node has started once, adding its name again is refused.
    n5->has_run = true;
    expect_refused(add(&v, N5), NL_MEMBERS_KNOWN_NAME, 11);
    v.now.changing = true;
    expect_wait(add(&v, (struct nl_members_one)VOTER(0, "n6")), NL_MEMBERS_UNCOMMITTED, 1);
}

static void one_is_removed(void **state) {
    struct view v;
    (void)state;
    look(&v);
    v.now.entry_committed = false;
    expect_wait(ask(&v, NL_MEMBERS_REMOVE, 3), NL_MEMBERS_NEW_LEADER, 1);
    v.now.entry_committed = true;
    expect(ask(&v, NL_MEMBERS_REMOVE, 3), NL_MEMBERS_DO_REMOVE, 3);
    v.now.n = 2;
    v.now.changing = true;
    expect_wait(ask(&v, NL_MEMBERS_REMOVE, 3), NL_MEMBERS_UNCOMMITTED, 1);
    v.now.changing = false;
    expect(ask(&v, NL_MEMBERS_REMOVE, 3), NL_MEMBERS_DONE, 3);
}

// A leader transfers leadership before it is removed. Otherwise it could be the only node with the
// newest log while being unable to run for election.
static void leader_hands_over_first(void **state) {
    struct view v;
    (void)state;
    look(&v);
    v.list[1].behind = 2;
    expect(ask(&v, NL_MEMBERS_REMOVE, 1), NL_MEMBERS_DO_TRANSFER, 3);
    v.list[2].behind = 3;
    expect(ask(&v, NL_MEMBERS_REMOVE, 1), NL_MEMBERS_DO_TRANSFER, 2);
    v.list[1].behind = v.list[2].behind = NL_MEMBERS_BEHIND_ALL;  // no follower has replied yet
    expect(ask(&v, NL_MEMBERS_REMOVE, 1), NL_MEMBERS_DO_TRANSFER, 2);
    v.list[1].behind = 2;
    put(&v, N5);  // up to date, but not a voter
    expect(ask(&v, NL_MEMBERS_REMOVE, 1), NL_MEMBERS_DO_TRANSFER, 2);
    v.now.leader = 2;
    expect(ask(&v, NL_MEMBERS_REMOVE, 1), NL_MEMBERS_DO_REMOVE, 1);
}

static void dead_one_is_removed(void **state) {
    struct view v;
    (void)state;
    look(&v);
    v.list[2].answers = false;
    expect(ask(&v, NL_MEMBERS_REMOVE, 3), NL_MEMBERS_DO_REMOVE, 3);
}

// The remaining voters must reply once more before a removal, because one of them may have just
// crashed.
static void voters_answer_before_one_is_removed(void **state) {
    struct view v;
    (void)state;
    look(&v);
    v.list[1].unsure = true;
    expect_wait(ask(&v, NL_MEMBERS_REMOVE, 3), NL_MEMBERS_UNSURE, 1);
    expect(ask(&v, NL_MEMBERS_REMOVE, 2), NL_MEMBERS_DO_REMOVE, 2);
    // An addition needs only a majority, so replies from two of the three voters are enough.
    expect(add(&v, N5), NL_MEMBERS_DO_SPARE, 11);
    struct nl_members_one *n5 = put(&v, N5);
    n5->unsure = true;
    expect_wait(nl_members_tend(&v.now), NL_MEMBERS_UNSURE, 1);
    v.list[1].unsure = false;
    expect(nl_members_tend(&v.now), NL_MEMBERS_DO_VOTER, 11);
}

static void one_is_moved(void **state) {
    struct view v;
    struct nl_members_wish wish = {.verb = NL_MEMBERS_MOVE, .member = N5};
    (void)state;
    look(&v);
    expect(ask(&v, NL_MEMBERS_MOVE, 2), NL_MEMBERS_DO_MOVE, 2);
    // the leader hands over before it moves
    expect(ask(&v, NL_MEMBERS_MOVE, 1), NL_MEMBERS_DO_TRANSFER, 2);
    v.list[2].answers = false;
    expect_refused(ask(&v, NL_MEMBERS_MOVE, 2), NL_MEMBERS_NO_MAJORITY, 2);
    wish.member = v.list[1];
    expect(nl_members_next(&v.now, &wish), NL_MEMBERS_DONE, 2);
    wish.member.raft_address = "n1:2";
    expect_refused(nl_members_next(&v.now, &wish), NL_MEMBERS_KNOWN_ADDRESS, 1);
    v.now.n = 1;  // a single node can move without a transfer
    expect(ask(&v, NL_MEMBERS_MOVE, 1), NL_MEMBERS_DO_MOVE, 1);
    put(&v, N5)->raft_address = "wrong:1";  // a non-voter does not affect the quorum
    expect(ask(&v, NL_MEMBERS_MOVE, 11), NL_MEMBERS_DO_MOVE, 11);
}

// A member that was added with a wrong address and never started cannot be moved, because a move
// expects existing data.
static void one_was_never_there(void **state) {
    struct view v;
    struct nl_members_one again = N5;
    (void)state;
    look(&v);
    struct nl_members_one *n5 = put(&v, N5);
    n5->role = NL_MEMBERS_SPARE;
    n5->has_run = false;
    n5->answers = false;
    n5->raft_address = "wrong:1";
    expect_refused(add(&v, again), NL_MEMBERS_NEVER_THERE, 11);
    expect_refused(ask(&v, NL_MEMBERS_MOVE, 11), NL_MEMBERS_NEVER_THERE, 11);
    expect(ask(&v, NL_MEMBERS_REMOVE, 11), NL_MEMBERS_DO_REMOVE, 11);
    n5->joins = true;  // its machine now has a data directory and is waiting to join
    expect_refused(add(&v, again), NL_MEMBERS_KNOWN_NAME, 11);
    expect(ask(&v, NL_MEMBERS_MOVE, 11), NL_MEMBERS_DO_MOVE, 11);
}

static void one_is_to_lead(void **state) {
    struct view v;
    (void)state;
    look(&v);
    expect(ask(&v, NL_MEMBERS_LEAD, 2), NL_MEMBERS_DO_TRANSFER, 2);
    expect(ask(&v, NL_MEMBERS_LEAD, 1), NL_MEMBERS_DONE, 1);
    v.list[1].answers = false;
    expect_refused(ask(&v, NL_MEMBERS_LEAD, 2), NL_MEMBERS_SILENT, 2);
    put(&v, N5);
    expect_refused(ask(&v, NL_MEMBERS_LEAD, 11), NL_MEMBERS_NO_VOTE, 11);
}

// ---- what is refused -----------------------------------------------------------

static void last_voter_stays(void **state) {
    struct view v;
    (void)state;
    look(&v);
    v.list[1].role = NL_MEMBERS_STANDBY;
    v.list[2].role = NL_MEMBERS_SPARE;
    expect_refused(ask(&v, NL_MEMBERS_REMOVE, 1), NL_MEMBERS_LAST_VOTER, 1);
    expect(ask(&v, NL_MEMBERS_REMOVE, 2), NL_MEMBERS_DO_REMOVE, 2);
}

static void majority_must_be_left(void **state) {
    struct view v;
    (void)state;
    look(&v);
    v.list[2].answers = false;
    expect_refused(ask(&v, NL_MEMBERS_REMOVE, 2), NL_MEMBERS_NO_MAJORITY, 2);
    expect_refused(ask(&v, NL_MEMBERS_REMOVE, 1), NL_MEMBERS_NO_MAJORITY, 1);
    v.list[1].answers = false;
    expect_refused(add(&v, N5), NL_MEMBERS_NO_MAJORITY, 1);
}

static void names_and_addresses_are_new(void **state) {
    static const struct {
        const char *name, *raft, *grpc;
        enum nl_members_reason reason;
    } rows[] = {
        {"n2", "n5:1", "n5:2", NL_MEMBERS_KNOWN_NAME},
        {"n5", "n2:1", "n5:2", NL_MEMBERS_KNOWN_ADDRESS},
        {"n5", "n5:1", "n2:2", NL_MEMBERS_KNOWN_ADDRESS},
        {"n5", "n2:2", "n5:2", NL_MEMBERS_KNOWN_ADDRESS},
        {"n5", "n5:1", "n2:1", NL_MEMBERS_KNOWN_ADDRESS},
    };
    struct view v;
    (void)state;
    look(&v);
    for (size_t i = 0; i < sizeof rows / sizeof rows[0]; i++) {
        struct nl_members_one member = N5;
        member.name = rows[i].name;
        member.raft_address = rows[i].raft;
        member.grpc_address = rows[i].grpc;
        expect_refused(add(&v, member), rows[i].reason, 2);
        member.replaces = 2;  // replacing member 2 frees its name and addresses
        expect(add(&v, member), NL_MEMBERS_DO_SPARE, 11);
    }
}

static void nine_are_enough(void **state) {
    static const char *const names[] = {"a", "b", "c", "d", "e", "f"};
    struct view v;
    (void)state;
    look(&v);
    for (size_t i = 0; i < 6; i++) {
        expect(add(&v, N5), NL_MEMBERS_DO_SPARE, 11);
        put(&v,
            (struct nl_members_one){
                .id = 4 + i, .name = names[i], .raft_address = names[i], .grpc_address = names[i]});
    }
    expect_refused(add(&v, N5), NL_MEMBERS_TOO_MANY, 9);
}

static void unknown_ones(void **state) {
    struct view v;
    struct nl_members_one member = N5;
    (void)state;
    look(&v);
    expect_refused(ask(&v, NL_MEMBERS_LEAD, 4), NL_MEMBERS_UNKNOWN, 4);
    expect_refused(ask(&v, NL_MEMBERS_MOVE, 4), NL_MEMBERS_UNKNOWN, 4);
    expect_refused(ask(&v, NL_MEMBERS_REMOVE, 12), NL_MEMBERS_UNKNOWN, 12);
    expect_refused(ask(&v, NL_MEMBERS_REMOVE, 11), NL_MEMBERS_UNKNOWN, 11);
    // IDs up to last_id (10) may have been assigned. ID 10 is not a member, so it counts as already
    // removed, and the request succeeds.
    expect(ask(&v, NL_MEMBERS_REMOVE, 10), NL_MEMBERS_DONE, 10);
    member.replaces = 4;
    expect_refused(add(&v, member), NL_MEMBERS_UNKNOWN, 4);
}

// ---- what comes by itself ------------------------------------------------------

static void one_that_joins_gets_a_vote(void **state) {
    struct view v;
    (void)state;
    look(&v);
    expect(nl_members_tend(&v.now), NL_MEMBERS_DONE, 0);
    struct nl_members_one *n5 = put(&v, N5);
    n5->role = NL_MEMBERS_SPARE;
    n5->answers = false;
    n5->has_run = false;
    expect_wait(nl_members_tend(&v.now), NL_MEMBERS_ABSENT, 11);
    n5->joins = true;
    expect(nl_members_tend(&v.now), NL_MEMBERS_DO_STANDBY, 11);
    v.now.changing = true;
    expect_wait(nl_members_tend(&v.now), NL_MEMBERS_UNCOMMITTED, 1);
    v.now.changing = false;
    n5->role = NL_MEMBERS_STANDBY;
    expect_wait(nl_members_tend(&v.now), NL_MEMBERS_SILENT, 11);
    n5->answers = true;
    expect_wait(nl_members_tend(&v.now), NL_MEMBERS_SILENT, 11);  // has not reported that it is up
    n5->has_run = true;
    n5->behind = NL_MEMBERS_BEHIND_MAX + 1;
    expect_wait(nl_members_tend(&v.now), NL_MEMBERS_BEHIND, 11);
    n5->behind = NL_MEMBERS_BEHIND_MAX;
    expect(nl_members_tend(&v.now), NL_MEMBERS_DO_VOTER, 11);
    v.now.entry_committed = false;  // a new leader takes over the change
    expect_wait(nl_members_tend(&v.now), NL_MEMBERS_NEW_LEADER, 1);
    v.now.entry_committed = true;
    v.list[1].answers = v.list[2].answers = false;
    expect_wait(nl_members_tend(&v.now), NL_MEMBERS_NO_MAJORITY, 11);
}

// A new leader must commit an entry of its own term before it changes members. It writes that entry
// only when the next step is NL_MEMBERS_NEW_LEADER, so this reason to wait must take priority over
// all others.
static void a_new_leader_begins(void **state) {
    struct view v;
    (void)state;
    look(&v);
    struct nl_members_one *absent = put(&v, N5);
    absent->role = NL_MEMBERS_SPARE;
    struct nl_members_one *n6 = put(&v, (struct nl_members_one)STANDBY(12, "n6"));
    v.now.entry_committed = false;
    expect_wait(nl_members_tend(&v.now), NL_MEMBERS_NEW_LEADER, 1);
    n6->has_run = false;  // restarted before it stored anything, and asks to join again
    n6->joins = true;
    expect_wait(nl_members_tend(&v.now), NL_MEMBERS_NEW_LEADER, 1);
    v.now.entry_committed = true;
    expect_wait(nl_members_tend(&v.now), NL_MEMBERS_ABSENT, 11);
}

static void a_dead_one_goes_before_its_successor_votes(void **state) {
    struct view v;
    (void)state;
    look(&v);
    struct nl_members_one *n5 = put(&v, N5);
    n5->replaces = 3;
    n5->behind = NL_MEMBERS_BEHIND_MAX + 1;
    v.list[2].answers = false;
    expect_wait(nl_members_tend(&v.now), NL_MEMBERS_BEHIND, 11);
    n5->behind = 0;
    expect(nl_members_tend(&v.now), NL_MEMBERS_DO_REMOVE, 3);
    v.list[2] = *n5;
    v.now.n = 3;
    expect(nl_members_tend(&v.now), NL_MEMBERS_DO_VOTER, 11);
}

static void a_living_one_goes_after_its_successor_votes(void **state) {
    struct view v;
    (void)state;
    look(&v);
    struct nl_members_one *n5 = put(&v, N5);
    n5->replaces = 1;
    expect(nl_members_tend(&v.now), NL_MEMBERS_DO_VOTER, 11);
    n5->role = NL_MEMBERS_VOTER;
    expect(nl_members_tend(&v.now), NL_MEMBERS_DO_TRANSFER, 2);
    v.now.leader = 2;
    expect(nl_members_tend(&v.now), NL_MEMBERS_DO_REMOVE, 1);
}

// ---- the warning ---------------------------------------------------------------

static void two_or_four_voters(void **state) {
    struct view v;
    (void)state;
    look(&v);
    assert_true(add(&v, N5).even);
    assert_true(ask(&v, NL_MEMBERS_REMOVE, 3).even);
    assert_true(ask(&v, NL_MEMBERS_REMOVE, 1).even);  // warns before the leadership transfer
    put(&v, N5);
    assert_false(ask(&v, NL_MEMBERS_REMOVE, 11).even);
    v.list[1].role = NL_MEMBERS_STANDBY;
    assert_false(add(&v, (struct nl_members_one)VOTER(0, "n6")).even);
    assert_false(ask(&v, NL_MEMBERS_REMOVE, 3).even);
}

static void each_reason_has_a_text(void **state) {
    (void)state;
    for (int reason = NL_MEMBERS_FINE; reason <= NL_MEMBERS_NEVER_THERE; reason++) {
        assert_non_null(nl_members_reason_text((enum nl_members_reason)reason));
    }
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(one_is_added),
        cmocka_unit_test(one_is_removed),
        cmocka_unit_test(leader_hands_over_first),
        cmocka_unit_test(dead_one_is_removed),
        cmocka_unit_test(voters_answer_before_one_is_removed),
        cmocka_unit_test(one_is_moved),
        cmocka_unit_test(one_was_never_there),
        cmocka_unit_test(one_is_to_lead),
        cmocka_unit_test(last_voter_stays),
        cmocka_unit_test(majority_must_be_left),
        cmocka_unit_test(names_and_addresses_are_new),
        cmocka_unit_test(nine_are_enough),
        cmocka_unit_test(unknown_ones),
        cmocka_unit_test(one_that_joins_gets_a_vote),
        cmocka_unit_test(a_new_leader_begins),
        cmocka_unit_test(a_dead_one_goes_before_its_successor_votes),
        cmocka_unit_test(a_living_one_goes_after_its_successor_votes),
        cmocka_unit_test(two_or_four_voters),
        cmocka_unit_test(each_reason_has_a_text),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
