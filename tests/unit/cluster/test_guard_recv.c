// What becomes of messages that libraft takes wrongly, and of a snapshot that can't be read: real
// libraft and real guard on a backend that does nothing by itself. The simulation's network keeps
// the order of messages, so it never shows the first of these.

#include <raft.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#include "cluster/raft/guard.h"
#include "cluster/raft/push.h"
#include "cluster/raft/sift.h"
#include "tests/unit/cluster/guarded_server.h"
#include "tests/unit/cluster/heap.h"

// What an unset variable of the next call will hold.
static void __attribute__((noinline)) fill_stack(uint8_t with) {
    volatile uint8_t bytes[32768];
    for (size_t i = 0; i < sizeof bytes; i++) {
        bytes[i] = with;
    }
}

// ---- tests ---------------------------------------------------------------------

// libraft answers an AppendEntries of an older term with an index that it never set. Behind entry 0
// that would mean: accepted, stored up to there. Its sender may lead again in the newer term.
static void answer_to_an_old_term(void **state) {
    static const raft_index behind[] = {0, 1, 2, 7};
    (void)state;
    for (size_t i = 0; i < sizeof behind / sizeof *behind; i++) {
        struct server follower = {.term = 8, .first = 1, .last = 2};
        struct server leader = {.term = 7, .first = 1, .last = 40};
        struct raft_message old = {.type = RAFT_APPEND_ENTRIES};
        server_open(&follower, 1);
        server_open(&leader, 2);
        elect(&leader);
        old.append_entries.term = 5;
        old.append_entries.prev_log_index = behind[i];
        fill_stack(0x20);  // 0x2020202020202020 entries
        deliver(&follower, old, 2);
        struct raft_append_entries_result result = *answer(&follower);
        assert_int_equal(result.term, 8);

        struct raft_message message = {.type = RAFT_APPEND_ENTRIES_RESULT};
        raft_index match = 1;
        message.append_entries_result = result;
        deliver(&leader, message, 1);
        assert_int_equal(raft_match_index(&leader.raft, 1, &match), 0);
        assert_int_equal(match, 0);
        assert_true(raft_commit_index(&leader.raft) < 40);
        assert_int_equal(result.rejected, 1);
        assert_int_equal(result.last_log_index, 0);  // and no memory of ours is sent
        server_close(&follower);
        server_close(&leader);
    }
}

// libraft would answer one of an older term with an index that it never set, and lose one that
// comes while another one is stored.
static void snapshots_that_are_dropped(void **state) {
    struct server s = {.term = 3, .first = 1, .last = 2};
    (void)state;
    server_open(&s, 1);
    for (raft_term term = 2; term <= 3; term++) {
        struct raft_message message = {.type = RAFT_INSTALL_SNAPSHOT};
        message.install_snapshot.term = term;
        message.install_snapshot.last_index = 9;
        message.install_snapshot.last_term = term;
        message.install_snapshot.data = (struct raft_buffer){raft_calloc(1, 8), 8};
        assert_int_equal(configurationCopy(&s.conf, &message.install_snapshot.conf), 0);
        s.raft.snapshot.installing = term == 3;
        deliver(&s, message, 2);
        s.raft.snapshot.installing = false;
        assert_int_equal(s.n_sent, 0);
        assert_int_equal(raft_last_index(&s.raft), 2);
    }
    server_close(&s);
}

// With the commit index that the guard lets a leader send.
static void heartbeat_behind(struct server *s, raft_index index) {
    struct raft_message message = {.type = RAFT_APPEND_ENTRIES};
    message.append_entries.term = s->term;
    message.append_entries.prev_log_index = index;
    message.append_entries.prev_log_term = s->term;
    message.append_entries.leader_commit = index;
    deliver(s, message, 2);
}

// A leader that missed answers goes on behind an entry that is only in the follower's snapshot.
static void resume_below_the_snapshot(void **state) {
    struct server s = {.term = 3, .first = 16, .last = 25, .snapshot_index = 20};
    (void)state;
    server_open(&s, 1);
    for (raft_index index = 1; index <= 19; index++) {
        s.n_sent = 0;
        nl_guard_peer(&s.guard, 2)->answered_term = 0;  // an equal answer is not sent twice
        heartbeat_behind(&s, index);
        assert_int_equal(answer(&s)->rejected, 0);
        // Far enough to go on from, and no further than what the leader and this node share.
        assert_true(answer(&s)->last_log_index >= index);
        assert_true(answer(&s)->last_log_index <= 20);
        assert_int_equal(raft_commit_index(&s.raft), 20);
    }
    heartbeat_behind(&s, 25);
    assert_int_equal(answer(&s)->last_log_index, 25);
    server_close(&s);
}

// The same with the entries themselves, from the first one on: nothing is stored a second time.
static void entries_below_the_snapshot(void **state) {
    struct server s = {.term = 3, .first = 16, .last = 25, .snapshot_index = 20};
    struct raft_message message = {.type = RAFT_APPEND_ENTRIES};
    struct raft_append_entries *args = &message.append_entries;
    (void)state;
    server_open(&s, 1);
    args->term = 3;
    args->leader_commit = 4;
    args->n_entries = 4;
    args->entries = raft_calloc(4, sizeof *args->entries);
    uint64_t *batch = raft_calloc(4, sizeof *batch);
    assert_non_null(args->entries);
    for (unsigned i = 0; i < 4; i++) {
        args->entries[i] = (struct raft_entry){
            .term = 3, .type = RAFT_COMMAND, .buf = {&batch[i], 8}, .batch = batch};
    }
    deliver(&s, message, 2);
    assert_int_equal(s.n_appends, 0);
    assert_int_equal(answer(&s)->rejected, 0);
    assert_int_equal(answer(&s)->last_log_index, 20);
    assert_int_equal(raft_last_index(&s.raft), 25);
    server_close(&s);
}

static void result(struct server *leader, raft_index rejected, raft_index last) {
    struct raft_message message = {.type = RAFT_APPEND_ENTRIES_RESULT};
    message.append_entries_result.term = raft_current_term(&leader->raft);
    message.append_entries_result.rejected = rejected;
    message.append_entries_result.last_log_index = last;
    deliver(leader, message, 1);
}

// A follower rejects what the leader knows it has stored: the leader sends it again.
static void rejection_of_what_is_stored(void **state) {
    struct server leader = {.term = 7, .first = 1, .last = 40};
    raft_index match = 0;
    (void)state;
    server_open(&leader, 2);
    elect(&leader);
    result(&leader, 0, 40);
    // Not heard of for a while, it is asked again behind its last entry.
    for (unsigned i = 0; i < 2; i++) {
        struct raft_message alive = {.type = RAFT_APPEND_ENTRIES_RESULT};
        alive.append_entries_result.term = 8;
        deliver(&leader, alive, 3);
        leader.now += ELECTION_MS;
        leader.tick(&leader.guard.inner);
    }
    assert_int_equal(raft_state(&leader.raft), RAFT_LEADER);
    result(&leader, 40, 12);
    assert_int_equal(raft_match_index(&leader.raft, 1, &match), 0);
    assert_int_equal(match, 0);
    leader.n_sent = 0;
    result(&leader, 40, 12);
    assert_int_equal(leader.n_sent, 1);
    assert_int_equal(leader.sent[0].append_entries.prev_log_index, 12);
    server_close(&leader);
}

// Of the messages to server 1 since the last call.
static unsigned entries_sent(struct server *leader, unsigned per_message_max) {
    unsigned n = 0;
    for (unsigned i = 0; i < leader->n_sent; i++) {
        if (leader->sent[i].type == RAFT_APPEND_ENTRIES && leader->sent[i].server_id == 1) {
            assert_in_range(leader->sent[i].append_entries.n_entries, 0, per_message_max);
            n += leader->sent[i].append_entries.n_entries;
        }
    }
    leader->n_sent = 0;
    return n;
}

static void entries_are_sent_once_unless_rejected(void **state) {
    struct server leader = {.term = 7, .first = 1, .last = 20, .entry_bytes = 32768};
    (void)state;
    server_open(&leader, 2);
    elect(&leader);
    raft_index last = raft_last_index(&leader.raft);
    leader.n_sent = 0;
    result(&leader, 20, 4);
    assert_int_equal(entries_sent(&leader, 2), 2);  // a probe is small
    result(&leader, 0, 6);
    assert_int_equal(entries_sent(&leader, 2), last - 6);
    for (unsigned i = 0; i < 5; i++) {  // it is silent, so libraft probes again
        leader.now += HEARTBEAT_MS;
        leader.tick(&leader.guard.inner);
    }
    result(&leader, 0, 8);
    assert_int_equal(entries_sent(&leader, 2), 0);
    result(&leader, last, 8);  // the connection broke
    result(&leader, 0, 10);
    assert_int_equal(entries_sent(&leader, 2), last - 8);
    server_close(&leader);
}

// Its candidate stands where a rejection has its entry.
static void vote_request_is_no_rejection(void **state) {
    struct server leader = {.term = 7, .first = 1, .last = 40};
    struct raft_message message = {.type = RAFT_REQUEST_VOTE};
    (void)state;
    server_open(&leader, 2);
    elect(&leader);
    result(&leader, 0, 40);
    leader.n_sent = 0;
    message.request_vote.version = 2;
    message.request_vote.term = 8;
    message.request_vote.candidate_id = 1;
    message.request_vote.last_log_index = 40;
    message.request_vote.last_log_term = 7;
    deliver(&leader, message, 1);
    assert_int_equal(leader.n_sent, 1);
    assert_int_equal(leader.sent[0].type, RAFT_REQUEST_VOTE_RESULT);
    assert_false(leader.sent[0].request_vote_result.vote_granted);
    server_close(&leader);
}

// Server 1 holds what was there before, server 3 the leader's first entry, too; nobody has heard
// that it is committed.
static void commit_first(struct server *leader) {
    struct raft_message stored = {.type = RAFT_APPEND_ENTRIES_RESULT};
    elect(leader);
    result(leader, 0, 40);
    stored.append_entries_result.term = 8;
    stored.append_entries_result.last_log_index = 41;
    deliver(leader, stored, 3);
    assert_int_equal(leader->n_appends, 1);
    leader->append_cbs[0](leader->appends[0], 0);
    assert_int_equal(raft_commit_index(&leader->raft), 41);
    leader->n_sent = 0;
}

// A commit index is told to a follower whose own write of the entry is still under way: its clients
// don't wait for its disk when a majority without it has the entry.
static void push_before_the_followers_write(void **state) {
    struct server leader = {.term = 7, .first = 1, .last = 40};
    (void)state;
    server_open(&leader, 2);
    commit_first(&leader);
    nl_push_hurry(&leader.guard, 1);
    assert_true(nl_push_commit(&leader.raft, &leader.guard, false));  // 3 hears it later
    assert_int_equal(leader.n_sent, 1);
    assert_int_equal(leader.sent[0].server_id, 1);
    assert_int_equal(leader.sent[0].append_entries.n_entries, 0);
    assert_int_equal(leader.sent[0].append_entries.prev_log_index, 41);
    assert_int_equal(leader.sent[0].append_entries.prev_log_term, 8);
    assert_int_equal(leader.sent[0].append_entries.leader_commit, 41);
    nl_push_commit(&leader.raft, &leader.guard, false);
    assert_int_equal(leader.n_sent, 1);  // once
    server_close(&leader);
}

// What tells a follower that more is committed may get no answer, and a heartbeat needs one.
static void push_before_the_heartbeat(void **state) {
    struct server leader = {.term = 7, .first = 1, .last = 40};
    unsigned n = 0;
    (void)state;
    server_open(&leader, 2);
    commit_first(&leader);
    leader.now += HEARTBEAT_MS;
    leader.tick(&leader.guard.inner);
    for (unsigned i = 0; i < leader.n_sent; i++) {
        n += leader.sent[i].server_id == 3 && leader.sent[i].append_entries.n_entries == 0 &&
             leader.sent[i].append_entries.leader_commit == 41;
    }
    assert_int_equal(n, 2);
    server_close(&leader);
}

// Known here, so that no leak is seen in what a node that stops leaves behind.
static void *given[256];

static void *poisoned_malloc(void *data, size_t size) {
    static size_t n;
    (void)data;
    void *p = malloc(size);
    given[n++ % 256] = p;
    return p != NULL ? memset(p, 0xa5, size) : NULL;
}

// libraft would free what it never set.
static void snapshot_that_cant_be_read(void **state) {
    struct raft_heap heap = heap_with(poisoned_malloc);
    struct server leader = {.term = 7, .first = 30, .last = 40, .snapshot_index = 35};
    (void)state;
    raft_heap_set(&heap);
    server_open(&leader, 2);
    elect(&leader);
    result(&leader, 40, 3);
    assert_non_null(leader.get);
    leader.may_stop = true;
    leader.get_cb(leader.get, raft_malloc(sizeof(struct raft_snapshot)), RAFT_IOERR);
    assert_int_equal(leader.fatals, 1);
    server_close(&leader);
    raft_heap_set_default();
}

// Time goes on, and 3 is alive.
static void heartbeat(struct server *leader) {
    struct raft_message alive = {.type = RAFT_APPEND_ENTRIES_RESULT};
    alive.append_entries_result.term = raft_current_term(&leader->raft);
    leader->now += HEARTBEAT_MS;
    leader->n_sent = 0;
    deliver(leader, alive, 3);
    leader->tick(&leader->guard.inner);
}

// Server 1 answers one more heartbeat behind the snapshot.
static void heartbeat_answered(struct server *leader, raft_index rejected, raft_index last) {
    heartbeat(leader);
    result(leader, rejected, last);
    assert_int_equal(raft_state(&leader->raft), RAFT_LEADER);
}

// libraft takes each "I lack that entry" that comes before the snapshot does for a lost snapshot,
// and reads it once more: twenty times a second, until all workers do only that and the log's own
// writes wait behind them.
static void a_snapshot_on_its_way_is_not_read_again(void **state) {
    struct server leader = {.term = 7, .first = 30, .last = 40, .snapshot_index = 35};
    (void)state;
    server_open(&leader, 2);
    raft_set_install_snapshot_timeout(&leader.raft, 10 * HEARTBEAT_MS);
    elect(&leader);
    result(&leader, 40, 3);
    assert_int_equal(leader.n_gets, 1);
    for (unsigned i = 0; i < 30; i++) {  // while it is read, also for longer than the timeout
        heartbeat_answered(&leader, 35, 3);
    }
    leader.get_cb(leader.get, make_snapshot(&leader), 0);
    assert_non_null(leader.snapshot_send);
    for (unsigned i = 0; i < 30; i++) {  // while it is sent
        heartbeat_answered(&leader, 35, 3);
    }
    leader.snapshot_sent(leader.snapshot_send, 0);
    heartbeat_answered(&leader, 35, 3);  // from before it came
    for (unsigned i = 0; i < 30; i++) {  // while it is installed: nothing is stored yet
        heartbeat_answered(&leader, 0, 0);
    }
    assert_int_equal(leader.n_gets, 1);
    result(&leader, 0, 35);
    raft_index match = 0;
    assert_int_equal(raft_match_index(&leader.raft, 1, &match), 0);
    assert_int_equal(match, 35);
    server_close(&leader);
}

// Heartbeats wait behind a large one, so nothing is answered. Without fix 18 libraft reads it anew
// at each tick of an election timeout.
static void a_silent_follower_gets_one_snapshot(void **state) {
    struct server leader = {.term = 7, .first = 30, .last = 40, .snapshot_index = 35};
    raft_index match = 0;
    (void)state;
    server_open(&leader, 2);
    elect(&leader);
    result(&leader, 40, 3);
    leader.get_cb(leader.get, make_snapshot(&leader), 0);
    for (unsigned i = 0; i < 3 * ELECTION_MS / HEARTBEAT_MS; i++) {
        heartbeat(&leader);
    }
    leader.snapshot_sent(leader.snapshot_send, 0);
    for (unsigned i = 0; i < 5; i++) {  // while it is installed
        heartbeat_answered(&leader, 0, 0);
    }
    result(&leader, 0, 35);
    assert_int_equal(leader.n_gets, 1);
    assert_int_equal(raft_match_index(&leader.raft, 1, &match), 0);
    assert_int_equal(match, 35);
    server_close(&leader);
}

// A connection that broke under it, and a node that died with it: then it is sent again, and soon.
static void a_lost_snapshot_is_sent_again(void **state) {
    (void)state;
    for (int broken = 0; broken < 2; broken++) {
        struct server leader = {.term = 7, .first = 30, .last = 40, .snapshot_index = 35};
        server_open(&leader, 2);
        raft_set_install_snapshot_timeout(&leader.raft, 1000 * HEARTBEAT_MS);
        elect(&leader);
        result(&leader, 40, 3);
        leader.get_cb(leader.get, make_snapshot(&leader), 0);
        leader.snapshot_sent(leader.snapshot_send, broken ? RAFT_NOCONNECTION : 0);
        for (unsigned i = 0; i < (broken ? 2 : 12); i++) {
            heartbeat_answered(&leader, 35, 3);
        }
        assert_int_equal(leader.n_gets, 2);
        leader.get_cb(leader.get, make_snapshot(&leader), 0);
        leader.snapshot_sent(leader.snapshot_send, 0);
        server_close(&leader);
    }
}

// The same when the leader has taken another snapshot since. Heartbeats are behind that one, and
// libraft takes a "no" to them for an old message: only its long timeout would help.
static void a_lost_snapshot_is_sent_again_after_a_newer_one(void **state) {
    struct server leader = {.term = 7, .first = 30, .last = 40, .snapshot_index = 35};
    (void)state;
    server_open(&leader, 2);
    raft_set_install_snapshot_timeout(&leader.raft, 1000 * HEARTBEAT_MS);
    elect(&leader);
    result(&leader, 40, 3);
    leader.get_cb(leader.get, make_snapshot(&leader), 0);
    leader.snapshot_index = 38;
    TrailSnapshot(&leader.raft.trail, 38, 2);
    leader.snapshot_sent(leader.snapshot_send, RAFT_NOCONNECTION);
    for (unsigned i = 0; i < 3; i++) {
        heartbeat_answered(&leader, 38, 3);
    }
    assert_int_equal(leader.n_gets, 2);
    leader.get_cb(leader.get, make_snapshot(&leader), 0);
    leader.snapshot_sent(leader.snapshot_send, 0);
    server_close(&leader);
}

// Sent to a leader that is none any more, and to one that leads again in a later term.
static void a_late_answer_changes_nothing(void **state) {
    struct server follower = {.term = 3, .first = 1, .last = 5};
    struct server leader = {.term = 7, .first = 30, .last = 40, .snapshot_index = 35};
    struct raft_message late = {.type = RAFT_APPEND_ENTRIES_RESULT};
    (void)state;
    server_open(&follower, 1);
    heartbeat_behind(&follower, 5);
    late.append_entries_result.term = 3;
    late.append_entries_result.rejected = 5;
    deliver(&follower, late, 3);
    assert_int_equal(raft_state(&follower.raft), RAFT_FOLLOWER);
    server_close(&follower);
    server_open(&leader, 2);
    raft_set_install_snapshot_timeout(&leader.raft, 1000 * HEARTBEAT_MS);
    elect(&leader);
    result(&leader, 40, 3);
    leader.get_cb(leader.get, make_snapshot(&leader), 0);
    leader.snapshot_sent(leader.snapshot_send, RAFT_NOCONNECTION);
    late.append_entries_result.term = 7;
    late.append_entries_result.rejected = 35;
    deliver(&leader, late, 1);
    assert_int_equal(leader.n_gets, 1);
    server_close(&leader);
}

// ---- elections -----------------------------------------------------------------

static bool grants_pre_vote(struct server *s, raft_id to) {
    struct raft_message message = {.type = RAFT_REQUEST_VOTE};
    message.request_vote.version = 2;
    message.request_vote.term = s->term + 1;
    message.request_vote.candidate_id = to;
    message.request_vote.last_log_index = s->last;
    message.request_vote.last_log_term = s->term;
    message.request_vote.pre_vote = true;
    s->n_sent = 0;
    deliver(s, message, to);
    assert_int_equal(s->n_sent, 1);
    assert_int_equal(s->sent[0].type, RAFT_REQUEST_VOTE_RESULT);
    return s->sent[0].request_vote_result.vote_granted;
}

// The first candidate needn't wait until its voters would stand themselves; but no vote helps
// against a leader that was heard lately.
static void a_silent_leader_is_given_up(void **state) {
    struct server s = {.term = 3, .first = 1, .last = 5};
    (void)state;
    server_open(&s, 1);
    heartbeat_behind(&s, 5);
    s.now += ELECTION_MS * 4 / 3 - 1;
    assert_false(grants_pre_vote(&s, 3));
    heartbeat_behind(&s, 5);
    s.now += ELECTION_MS * 4 / 3 - 1;
    assert_false(grants_pre_vote(&s, 3));
    s.now++;
    assert_true(grants_pre_vote(&s, 3));
    nl_elect_plan(&s.guard.elect, &s.raft);
    assert_true(nl_elect_left_ms(&s.raft, s.now) >= ELECTION_MS / 2);  // the vote is to follow
    heartbeat_behind(&s, 5);                                           // it was only slow
    assert_false(grants_pre_vote(&s, 3));
    server_close(&s);
}

// The followers stand one after the other, in an order that all know.
static void followers_stand_in_turn(void **state) {
    struct server s = {.term = 3, .first = 1, .last = 5};
    (void)state;
    server_open(&s, 1);
    for (unsigned i = 0; i < 20; i++) {
        heartbeat_behind(&s, 5);  // server 2's: 3 is the next, then 1
        nl_elect_plan(&s.guard.elect, &s.raft);
        assert_int_equal(nl_elect_left_ms(&s.raft, s.now), ELECTION_MS * 5 / 3 + ELECTION_MS / 8);
        s.now += HEARTBEAT_MS;
    }
    s.guard.elect.late = true;
    heartbeat_behind(&s, 5);
    nl_elect_plan(&s.guard.elect, &s.raft);
    nl_elect_plan(&s.guard.elect, &s.raft);
    assert_int_equal(nl_elect_left_ms(&s.raft, s.now), ELECTION_MS * 8 / 3 + ELECTION_MS / 8);
    s.now += (raft_time)ELECTION_MS * 3;
    nl_guard_tick(&s.guard);
    assert_int_equal(raft_state(&s.raft), RAFT_CANDIDATE);
    server_close(&s);
    struct server next = {.term = 3, .first = 1, .last = 5};
    struct raft_message message = {.type = RAFT_APPEND_ENTRIES};
    server_open(&next, 2);
    message.append_entries.term = next.term;
    deliver(&next, message, 1);
    nl_elect_plan(&next.guard.elect, &next.raft);
    assert_int_equal(nl_elect_left_ms(&next.raft, next.now), ELECTION_MS * 5 / 3);
    server_close(&next);
}

// Also when libraft's timer shows what was planned for the one before.
static void place_follows_the_leader(void **state) {
    struct raft_server servers[] = {{.id = 1, .role = RAFT_VOTER},
                                    {.id = 2, .role = RAFT_VOTER},
                                    {.id = 3, .role = RAFT_VOTER}};
    struct raft raft = {.id = 1,
                        .state = RAFT_FOLLOWER,
                        .election_timeout = ELECTION_MS,
                        .configuration = {.servers = servers, .n = 3}};
    struct nl_elect elect = {0};
    (void)state;
    raft.follower_state.current_leader.id = 2;
    nl_elect_plan(&elect, &raft);
    assert_int_equal(nl_elect_left_ms(&raft, 0), ELECTION_MS * 5 / 3 + ELECTION_MS / 8);
    raft.follower_state.current_leader.id = 3;
    nl_elect_plan(&elect, &raft);
    assert_int_equal(nl_elect_left_ms(&raft, 0), ELECTION_MS * 5 / 3);
}

// Asking costs no term, and late answers count.
static void a_candidate_asks_again_soon(void **state) {
    struct raft raft = {.state = RAFT_CANDIDATE, .election_timeout = ELECTION_MS};
    struct nl_elect elect = {0};
    (void)state;
    raft.candidate_state.in_pre_vote = true;
    raft.candidate_state.randomized_election_timeout = ELECTION_MS;
    nl_elect_plan(&elect, &raft);
    nl_elect_plan(&elect, &raft);
    assert_int_equal(nl_elect_left_ms(&raft, 0), ELECTION_MS / 2);
}

// It gives the candidate time, and takes none of its own.
static void a_promise_only_puts_off(void **state) {
    struct raft raft = {.state = RAFT_FOLLOWER, .election_timeout = ELECTION_MS};
    struct nl_elect elect = {0};
    (void)state;
    raft.follower_state.randomized_election_timeout = ELECTION_MS;
    nl_elect_promised(&elect, &raft, ELECTION_MS / 2);
    assert_int_equal(nl_elect_left_ms(&raft, 0), ELECTION_MS);
    nl_elect_promised(&elect, &raft, ELECTION_MS / 4);
    assert_int_equal(nl_elect_left_ms(&raft, 0), ELECTION_MS);
    nl_elect_promised(&elect, &raft, ELECTION_MS);
    assert_int_equal(nl_elect_left_ms(&raft, 0), ELECTION_MS * 3 / 2);
}

// What waits for a commit or a new role is looked at after each of them.
static void ticks_and_messages_are_told(void **state) {
    struct server s = {.term = 3, .first = 1, .last = 5};
    (void)state;
    server_open(&s, 1);
    s.tick(&s.guard.inner);
    assert_int_equal(s.steps, 1);
    heartbeat_behind(&s, 5);
    assert_int_equal(s.steps, 2);
    server_close(&s);
}

// Answers that are late by less than three election timeouts don't end a lead.
static void a_leader_waits_for_its_majority(void **state) {
    struct server s = {.term = 3, .first = 1, .last = 5};
    (void)state;
    server_open(&s, 2);
    elect(&s);
    for (unsigned round = 0; round < 3; round++) {
        for (unsigned ms = 0; ms < 3 * ELECTION_MS - HEARTBEAT_MS; ms += HEARTBEAT_MS) {
            s.n_sent = 0;
            s.now += HEARTBEAT_MS;
            s.tick(&s.guard.inner);
            assert_int_equal(raft_state(&s.raft), RAFT_LEADER);
        }
        result(&s, 5, 3);
    }
    for (unsigned ms = 0; ms <= 3 * ELECTION_MS + HEARTBEAT_MS; ms += HEARTBEAT_MS) {
        s.n_sent = 0;
        s.now += HEARTBEAT_MS;
        s.tick(&s.guard.inner);
    }
    assert_int_equal(raft_state(&s.raft), RAFT_FOLLOWER);
    server_close(&s);
}

static void no_lead_is_taken_over(void **state) {
    struct server s = {.term = 3, .first = 1, .last = 5};
    struct raft_message message = {.type = RAFT_TIMEOUT_NOW};
    (void)state;
    server_open(&s, 1);
    heartbeat_behind(&s, 5);
    message.timeout_now.term = 3;
    message.timeout_now.last_log_index = 5;
    message.timeout_now.last_log_term = 3;
    s.guard.elect.takes_none = true;
    deliver(&s, message, 2);
    assert_int_equal(raft_state(&s.raft), RAFT_FOLLOWER);
    s.guard.elect.takes_none = false;
    deliver(&s, message, 2);
    assert_int_equal(raft_state(&s.raft), RAFT_CANDIDATE);
    server_close(&s);
}

// The same, said by the leader (2) on another way than Raft's.
static void a_lead_is_taken_over_by_word(void **state) {
    (void)state;
    for (int how = 0; how < 3; how++) {
        struct server s = {.term = 3, .first = 1, .last = 5};
        server_open(&s, 1);
        heartbeat_behind(&s, 5);
        s.guard.elect.takes_none = how == 1;
        nl_guard_take_over(&s.guard, how == 2 ? 3 : 2);
        assert_int_equal(raft_state(&s.raft), how == 0 ? RAFT_CANDIDATE : RAFT_FOLLOWER);
        server_close(&s);
    }
}

// The timer is moved along until three election timeouts after the majority was last heard.
static void a_lead_without_answers_ends(void **state) {
    const raft_time t = ELECTION_MS, heard = 1000;
    struct raft raft = {.state = RAFT_LEADER, .election_timeout = ELECTION_MS};
    struct nl_elect elect = {0};
    (void)state;
    raft.election_timer_start = heard;
    nl_elect_keep_lead(&elect, &raft, heard + t - 1);
    assert_int_equal(raft.election_timer_start, heard);
    for (raft_time now = heard + t; now < heard + 3 * t; now += t - 1) {
        nl_elect_keep_lead(&elect, &raft, now);
        assert_int_equal(raft.election_timer_start, now - t + 1);
    }
    raft_time last = raft.election_timer_start;
    nl_elect_keep_lead(&elect, &raft, heard + 3 * t);
    assert_int_equal(raft.election_timer_start, last);
}

// Who is no follower has other things where a follower has its leader.
static void only_a_follower_forgets_its_leader(void **state) {
    struct raft raft = {.state = RAFT_CANDIDATE, .election_timeout = ELECTION_MS};
    (void)state;
    raft.follower_state.current_leader.id = 3;
    nl_elect_forget_silent_leader(&raft, 100 * ELECTION_MS);
    assert_int_equal(raft.follower_state.current_leader.id, 3);
    raft.state = RAFT_FOLLOWER;
    nl_elect_forget_silent_leader(&raft, 100 * ELECTION_MS);
    assert_int_equal(raft.follower_state.current_leader.id, 0);
}

static void who_is_heard_is_noted(void **state) {
    struct server s = {.term = 3, .first = 1, .last = 5};
    (void)state;
    server_open(&s, 1);
    heartbeat_behind(&s, 5);
    assert_int_not_equal(nl_guard_peer(&s.guard, 2)->seen_ms, 0);
    assert_int_equal(nl_guard_peer(&s.guard, 3)->seen_ms, 0);
    server_close(&s);
}

static void a_silent_leader_is_kept_until_somebody_stands(void **state) {
    struct server s = {.term = 3, .first = 1, .last = 5};
    (void)state;
    server_open(&s, 1);
    heartbeat_behind(&s, 5);
    s.now += ELECTION_MS * 4 / 3;
    deliver(&s, (struct raft_message){.type = RAFT_APPEND_ENTRIES_RESULT}, 3);
    assert_int_equal(s.raft.follower_state.current_leader.id, 2);
    server_close(&s);
}

// Messages share their memory: where entries would be, a request for a vote has numbers.
static void only_entries_are_freed_as_such(void **state) {
    struct raft_message vote;
    (void)state;
    memset(&vote, 0x20, sizeof vote);
    vote.type = RAFT_REQUEST_VOTE;
    const struct raft_message before = vote;
    nl_sift_free(&vote);
    assert_memory_equal(&vote.request_vote, &before.request_vote, sizeof vote.request_vote);
}

// A granted pre-vote names a term that nobody is in. Taken over, it would end the leader's.
static void a_late_vote_changes_no_term(void **state) {
    struct server s = {.term = 3, .first = 1, .last = 5};
    struct raft_message vote = {.type = RAFT_REQUEST_VOTE_RESULT};
    (void)state;
    vote.request_vote_result = (struct raft_request_vote_result){
        .version = 2, .term = 4, .vote_granted = true, .pre_vote = true};
    server_open(&s, 1);
    deliver(&s, vote, 3);
    assert_int_equal(s.raft.current_term, 3);
    elect(&s);
    vote.request_vote_result.term = 5;
    deliver(&s, vote, 2);
    assert_int_equal(raft_state(&s.raft), RAFT_LEADER);
    server_close(&s);
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(answer_to_an_old_term),
        cmocka_unit_test(snapshots_that_are_dropped),
        cmocka_unit_test(resume_below_the_snapshot),
        cmocka_unit_test(entries_below_the_snapshot),
        cmocka_unit_test(rejection_of_what_is_stored),
        cmocka_unit_test(entries_are_sent_once_unless_rejected),
        cmocka_unit_test(vote_request_is_no_rejection),
        cmocka_unit_test(snapshot_that_cant_be_read),
        cmocka_unit_test(a_snapshot_on_its_way_is_not_read_again),
        cmocka_unit_test(a_silent_follower_gets_one_snapshot),
        cmocka_unit_test(a_lost_snapshot_is_sent_again),
        cmocka_unit_test(a_lost_snapshot_is_sent_again_after_a_newer_one),
        cmocka_unit_test(a_late_answer_changes_nothing),
        cmocka_unit_test(push_before_the_followers_write),
        cmocka_unit_test(push_before_the_heartbeat),
        cmocka_unit_test(a_silent_leader_is_given_up),
        cmocka_unit_test(followers_stand_in_turn),
        cmocka_unit_test(a_candidate_asks_again_soon),
        cmocka_unit_test(place_follows_the_leader),
        cmocka_unit_test(a_promise_only_puts_off),
        cmocka_unit_test(ticks_and_messages_are_told),
        cmocka_unit_test(a_leader_waits_for_its_majority),
        cmocka_unit_test(a_lead_without_answers_ends),
        cmocka_unit_test(only_a_follower_forgets_its_leader),
        cmocka_unit_test(no_lead_is_taken_over),
        cmocka_unit_test(a_lead_is_taken_over_by_word),
        cmocka_unit_test(who_is_heard_is_noted),
        cmocka_unit_test(a_silent_leader_is_kept_until_somebody_stands),
        cmocka_unit_test(only_entries_are_freed_as_such),
        cmocka_unit_test(a_late_vote_changes_no_term),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
