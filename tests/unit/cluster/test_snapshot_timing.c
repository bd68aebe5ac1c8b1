// Tests when a node takes snapshots. A gate blocks the worker that encodes or installs a snapshot,
// so that the tests control what is written in the meantime.

#include <pthread.h>
#include <stdatomic.h>
#include <string.h>
#include <unistd.h>

#include "cluster/raft/catch_up.h"
#include "cluster/raft/fsm.h"
#include "common/base/err.h"
#include "tests/unit/cluster/fixture.h"

enum { THRESHOLD = 50, WAIT_MS = 30000 };

struct gate {
    pthread_mutex_t lock;  // the test holds it while the gate is closed
    bool closed;
    atomic_uint arrivals;
};

static struct fixture f;
static struct gate encoding = {.lock = PTHREAD_MUTEX_INITIALIZER};
static struct gate installing = {.lock = PTHREAD_MUTEX_INITIALIZER};
static unsigned leader;
static bool postponed;  // a node has postponed a snapshot for a follower

static void pass(struct gate *gate) {
    gate->arrivals++;
    pthread_mutex_lock(&gate->lock);
    pthread_mutex_unlock(&gate->lock);
}

static void close_gate(struct gate *gate) {
    pthread_mutex_lock(&gate->lock);
    gate->closed = true;
}

static void open_gate(struct gate *gate) {
    if (gate->closed) {
        gate->closed = false;
        pthread_mutex_unlock(&gate->lock);
    }
}

int __real_nl_fsm_snapshot_write(struct nl_fsm *fsm, uint8_t **ret, size_t *ret_len);
int __wrap_nl_fsm_snapshot_write(struct nl_fsm *fsm, uint8_t **ret, size_t *ret_len);
void __real_nl_fsm_snapshot_load(struct nl_fsm *fsm, const uint8_t *data, size_t len);
void __wrap_nl_fsm_snapshot_load(struct nl_fsm *fsm, const uint8_t *data, size_t len);
bool __real_nl_catch_up_needs_log(struct raft *raft, struct nl_guard *guard);
bool __wrap_nl_catch_up_needs_log(struct raft *raft, struct nl_guard *guard);

int __wrap_nl_fsm_snapshot_write(struct nl_fsm *fsm, uint8_t **ret, size_t *ret_len) {
    pass(&encoding);
    return __real_nl_fsm_snapshot_write(fsm, ret, ret_len);
}

void __wrap_nl_fsm_snapshot_load(struct nl_fsm *fsm, const uint8_t *data, size_t len) {
    pass(&installing);
    __real_nl_fsm_snapshot_load(fsm, data, len);
}

bool __wrap_nl_catch_up_needs_log(struct raft *raft, struct nl_guard *guard) {
    bool needed = __real_nl_catch_up_needs_log(raft, guard);
    postponed = postponed || needed;
    return needed;
}

static struct nl_cluster_status status_of(unsigned node) {
    struct nl_cluster_status status;
    nl_cluster_status(f.nodes[node].cluster, &status);
    return status;
}

static bool has_arrival(struct fixture *fixture, void *arg) {
    (void)fixture;
    return ((struct gate *)arg)->arrivals > 0;
}

static bool have_snapshots(struct fixture *fixture, void *arg) {
    (void)fixture;
    return status_of(leader).snapshots_taken >= *(uint64_t *)arg;
}

static void await_snapshots(uint64_t n) {
    assert_true(fixture_until(&f, WAIT_MS, have_snapshots, &n));
}

// Writes `n` log entries of about `bytes` bytes each that do not change the state.
static void write_entries(unsigned n, size_t bytes) {
    static char reason[20000];
    Nodelink__V1__Command command = NODELINK__V1__COMMAND__INIT;
    Nodelink__V1__AgentDisconnect body = NODELINK__V1__AGENT_DISCONNECT__INIT;
    assert_true(bytes < sizeof reason);
    memset(reason, 'x', bytes);
    reason[bytes] = '\0';
    body.agent_id = (char *)(uintptr_t) "nobody";
    body.reason = reason;
    command.body_case = NODELINK__V1__COMMAND__BODY_AGENT_DISCONNECT;
    command.agent_disconnect = &body;
    for (unsigned i = 0; i < n; i++) {
        struct result r = {0};
        assert_int_equal(
            nl_cluster_propose(f.nodes[leader].cluster, &command, WAIT_MS, on_proposed, &r), NL_OK);
        fixture_wait(&f, &r);
        assert_int_equal(r.result, NL_OK);
    }
}

static void open_nodes(unsigned n) {
    fixture_open(&f, n);
    f.snapshot_threshold = THRESHOLD;
    f.snapshot_trailing = 5;
    f.snapshot_bytes = 100000;
    encoding.arrivals = installing.arrivals = 0;
    leader = 0;
    postponed = false;
}

// The third node starts late, and is held while it installs the leader's first snapshot.
static int with_slow_follower(void **state) {
    (void)state;
    open_nodes(3);
    fixture_start(&f, 0);
    fixture_start(&f, 1);
    fixture_node_up(&f, 0);
    // The first leader has log entries queued for the third node, which would then catch up without
    // a snapshot. Stop that leader, so that the other node takes over.
    unsigned first = (unsigned)fixture_leader(&f);
    leader = 1 - first;
    write_entries(THRESHOLD, 1);
    await_snapshots(1);
    fixture_stop(&f, first);
    close_gate(&installing);
    fixture_start(&f, 2);
    assert_true(fixture_until(&f, WAIT_MS, has_arrival, &installing));
    fixture_start(&f, first);
    return 0;
}

static int with_three_nodes(void **state) {
    (void)state;
    open_nodes(3);
    for (unsigned i = 0; i < 3; i++) {
        fixture_start(&f, i);
    }
    for (unsigned i = 0; i < 3; i++) {
        fixture_node_up(&f, i);
    }
    leader = (unsigned)fixture_leader(&f);
    return 0;
}

static int with_one_node(void **state) {
    (void)state;
    open_nodes(1);
    fixture_start(&f, 0);
    fixture_node_up(&f, 0);
    return 0;
}

static int teardown(void **state) {
    (void)state;
    open_gate(&encoding);
    open_gate(&installing);
    fixture_close(&f);
    return 0;
}

static void slow_follower_needs_one_snapshot(void **state) {
    (void)state;
    uint64_t term = status_of(leader).term;
    write_entries(3 * THRESHOLD, 1);
    open_gate(&installing);
    fixture_assert_equal(&f);
    // The follower needs one snapshot, plus at most one for each change of leader, because a new
    // leader may have compacted its log while it was a follower.
    assert_in_range(f.nodes[2].restored, 1, 1 + status_of(leader).term - term);
    await_snapshots(2);
}

static void lost_follower_does_not_postpone_snapshots(void **state) {
    (void)state;
    write_entries(2 * THRESHOLD, 1);
    open_gate(&installing);
    fixture_stop(&f, 2);
    await_snapshots(2);
}

// A stopped follower must not make the leader postpone its snapshots, although libraft starts to
// send a snapshot to any follower that it has heard from recently.
static void follower_that_just_stopped_does_not_postpone_snapshots(void **state) {
    (void)state;
    fixture_stop(&f, (leader + 1) % 3);
    write_entries(4 * THRESHOLD, 1);
    await_snapshots(2);
    assert_false(postponed);
}

static void byte_limit_applies_while_a_follower_catches_up(void **state) {
    (void)state;
    write_entries(10, 15000);
    await_snapshots(2);
    open_gate(&installing);
    fixture_assert_equal(&f);
}

static void on_backup(void *user, int result, const struct nl_cluster_backup *backup) {
    *(struct result *)user = (struct result){.calls = 1, .result = result};
    if (result == NL_OK) {
        close(backup->fd);
    }
}

static void backup_under_load_takes_one_snapshot(void **state) {
    struct result r = {0};
    (void)state;
    close_gate(&encoding);
    assert_int_equal(nl_cluster_backup(f.nodes[0].cluster, on_backup, &r), NL_OK);
    assert_true(fixture_until(&f, WAIT_MS, has_arrival, &encoding));
    write_entries(5, 1);
    open_gate(&encoding);
    fixture_wait(&f, &r);
    assert_int_equal(r.result, NL_OK);
    write_entries(5, 1);
    fixture_stop(&f, 0);  // waits for the workers
    assert_int_equal(encoding.arrivals, 1);
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(slow_follower_needs_one_snapshot, with_slow_follower,
                                        teardown),
        cmocka_unit_test_setup_teardown(lost_follower_does_not_postpone_snapshots,
                                        with_slow_follower, teardown),
        cmocka_unit_test_setup_teardown(follower_that_just_stopped_does_not_postpone_snapshots,
                                        with_three_nodes, teardown),
        cmocka_unit_test_setup_teardown(byte_limit_applies_while_a_follower_catches_up,
                                        with_slow_follower, teardown),
        cmocka_unit_test_setup_teardown(backup_under_load_takes_one_snapshot, with_one_node,
                                        teardown),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
