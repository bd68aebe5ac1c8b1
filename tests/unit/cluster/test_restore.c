// Tests restoring a cluster from a backup. The nodes use the configured IDs, even IDs that the old
// cluster had removed.

#include <ftw.h>
#include <glob.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "cluster/cluster.h"
#include "cluster/raft/salvage.h"
#include "common/base/err.h"
#include "common/base/fs.h"
#include "common/base/lz4.h"
#include "tests/unit/state/fixture.h"

enum { NODES = 3, INDEX = 100 };

static char root[] = "/tmp/nl-restore-XXXXXX";

static void go_on(void *user) {
    (void)user;
}

// Builds the old cluster's state, in which node 50 has replaced node 3 and node 2 is down.
static void open_old(struct fx *fx) {
    fx_open(fx, NULL);
    for (uint64_t id = 1; id <= NODES; id++) {
        fx_expect(fx_node_up(fx, id, 1), NL_OUTCOME_OK);
    }
    fx_agent(fx, "a1");
    fx_expect(fx_node_remove(fx, 3), NL_OUTCOME_OK);
    fx_expect(fx_node_up(fx, 50, 1), NL_OUTCOME_OK);
    fx_expect(fx_node_down(fx, 2, 1), NL_OUTCOME_OK);
    assert_true(nl_state_proposer_boot(fx->state, 3) == UINT64_MAX);
}

static uint8_t *make_backup(const struct fx *fx, size_t *ret_len) {
    uint8_t *packed = NULL;
    size_t len;
    uint8_t *data = fx_snapshot(fx->state, &len);
    assert_int_equal(nl_lz4_frame_pack(data, len, go_on, NULL, &packed, ret_len), NL_OK);
    free(data);
    return packed;
}

static void restore(uint64_t id, bool rejoins, const uint8_t *data, size_t len) {
    static const struct nl_cluster_member members[NODES] = {
        {.id = 1, .name = "n1", .raft_address = "127.0.0.1:1", .grpc_address = "127.0.0.1:2"},
        {.id = 2, .name = "n2", .raft_address = "127.0.0.1:3", .grpc_address = "127.0.0.1:4"},
        {.id = 3, .name = "n3", .raft_address = "127.0.0.1:5", .grpc_address = "127.0.0.1:6"}};
    char dir[64], text[512] = "";
    snprintf(dir, sizeof dir, "%s/%u", root, (unsigned)id);
    const struct nl_cluster_restore r = {.data_dir = dir,
                                         .cluster_name = "test",
                                         .id = id,
                                         .members = members,
                                         .n_members = NODES,
                                         .data = data,
                                         .len = len,
                                         .index = INDEX,
                                         .term = 2,
                                         .current_term = 2,
                                         .incarnation = "anew",
                                         .rejoins = rejoins};
    if (nl_cluster_restore(&r, text, sizeof text) != NL_OK) {
        fail_msg("%s", text);
    }
}

// Loads the state that node `id` would start with after the restore.
static void load(uint64_t id, struct fx *ret) {
    struct nl_raft_salvage log;
    char dir[64], text[512] = "";
    snprintf(dir, sizeof dir, "%s/%u/raft", root, (unsigned)id);
    fx_open(ret, NULL);
    if (nl_raft_salvage(dir, id, ret->state, &log, text, sizeof text) != NL_OK) {
        fail_msg("%s", text);
    }
    assert_int_equal(log.index, INDEX);
    nl_raft_servers_free(&log.servers);
}

// Returns the content of the snapshot file that the restore wrote for node `id`.
static char *read_planted(uint64_t id, size_t *ret_len) {
    char pattern[96], *data = NULL;
    glob_t found;
    snprintf(pattern, sizeof pattern, "%s/%u/raft/snapshot-*[0-9]", root, (unsigned)id);
    assert_int_equal(glob(pattern, 0, NULL, &found), 0);
    assert_int_equal(found.gl_pathc, 1);
    assert_int_equal(nl_fs_read(found.gl_pathv[0], 1 << 20, &data, ret_len), NL_OK);
    globfree(&found);
    return data;
}

static int setup(void **state) {
    (void)state;
    snprintf(root, sizeof root, "/tmp/nl-restore-XXXXXX");
    return mkdtemp(root) != NULL ? 0 : -1;
}

static int remove_one(const char *path, const struct stat *st, int type, struct FTW *ftw) {
    (void)st, (void)type, (void)ftw;
    return remove(path);
}

static int teardown(void **state) {
    (void)state;
    return nftw(root, remove_one, 8, FTW_DEPTH | FTW_PHYS);
}

static void test_an_id_that_was_removed(void **state) {
    (void)state;
    struct fx fx, began;
    size_t len, first_len, other_len;
    open_old(&fx);
    uint8_t *data = make_backup(&fx, &len);
    for (uint64_t id = 1; id <= NODES; id++) {
        restore(id, false, data, len);
    }
    free(data);
    char *first = read_planted(1, &first_len);
    for (uint64_t id = 2; id <= NODES; id++) {
        char *other = read_planted(id, &other_len);
        assert_int_equal(other_len, first_len);
        assert_memory_equal(other, first, first_len);
        free(other);
    }
    free(first);

    load(3, &began);
    fx_check(began.state);
    assert_non_null(nl_state_agent(began.state, "a1"));
    for (uint64_t id = 1; id <= NODES; id++) {
        assert_true(nl_state_proposer_boot(began.state, id) == 0);
    }
    began.proposer = 3;
    began.boot = 7;
    began.time_ms = fx.time_ms;
    fx_expect(fx_node_up(&began, 3, 7), NL_OUTCOME_OK);
    fx_close(&began);
    fx_close(&fx);
}

// A node that rejoins a running cluster from a backup must start with the unmodified state, like
// its peers.
static void test_one_that_comes_back_changes_nothing(void **state) {
    (void)state;
    struct fx fx, began;
    uint8_t before[NL_STATE_HASH_LEN], after[NL_STATE_HASH_LEN];
    size_t len;
    open_old(&fx);
    uint8_t *data = make_backup(&fx, &len);
    restore(2, true, data, len);
    free(data);
    load(2, &began);
    nl_state_hash(fx.state, before);
    nl_state_hash(began.state, after);
    assert_memory_equal(before, after, sizeof before);
    fx_close(&began);
    fx_close(&fx);
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(test_an_id_that_was_removed, setup, teardown),
        cmocka_unit_test_setup_teardown(test_one_that_comes_back_changes_nothing, setup, teardown),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
