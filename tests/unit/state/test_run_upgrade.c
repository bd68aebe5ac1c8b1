// Logs of earlier releases lead to the same state as they did there, and that state can be
// upgraded.
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "cluster/state/runs/unfinished.h"
#include "common/base/err.h"
#include "tests/unit/state/fixture.h"

enum { HOLD = 0, COMMAND_MAX = 1 << 16, UPGRADE_EVERY = 40 };
static const uint32_t END = UINT32_MAX;

static struct fx fx, upgraded;
static uint64_t unfinished_hosts, converted_runs;

static bool read_length(FILE *file, uint32_t *ret) {
    uint8_t bytes[4];
    if (fread(bytes, sizeof bytes, 1, file) != 1) {
        return false;
    }
    *ret = bytes[0] | (uint32_t)bytes[1] << 8 | (uint32_t)bytes[2] << 16 | (uint32_t)bytes[3] << 24;
    return true;
}

static void copy_state(struct nl_state *from, struct nl_state *to) {
    size_t len;
    uint8_t *data = fx_snapshot(from, &len);
    assert_int_equal(nl_state_restore(to, data, len), NL_OK);
    free(data);
}

// Upgrades a copy of the state, which then has to survive a snapshot.
static void try_upgrade(void) {
    fx_open(&upgraded, NULL);
    copy_state(fx.state, upgraded.state);
    upgraded.proposer = 99;
    upgraded.index = fx.index;
    fx_noop(&upgraded);
    copy_state(upgraded.state, upgraded.state);
    unfinished_hosts += nl_state_unfinished_count(upgraded.state);
    const struct nl_run *run = NULL;
    while ((run = nl_state_run_open_next(upgraded.state, run)) != NULL) {
        const struct nl_run *old = nl_state_run(fx.state, run->id);
        assert_int_equal(run->format, NL_RUN_FORMAT_HOSTS);
        for (uint32_t i = 0; i < old->begun; i++) {
            assert_true(old->marks[i] == NL_RUN_BEGUN ||
                        (run->marks[i] == old->marks[i] && run->details[i] == old->details[i]));
        }
        converted_runs++;
    }
    fx_close(&upgraded);
}

static void replay(FILE *file, uint32_t len) {
    static uint8_t command[COMMAND_MAX];
    uint8_t expected[NL_STATE_HASH_LEN], actual[NL_STATE_HASH_LEN];
    fx_open(&fx, NULL);
    fx.unchecked = true;
    while (len != END) {
        if (len == HOLD) {
            assert_int_equal(nl_state_hold(fx.state), NL_OK);
        } else {
            assert_true(len <= sizeof command && fread(command, len, 1, file) == 1);
            fx_apply_bytes(&fx, command, len);
        }
        if (fx.index % UPGRADE_EVERY == 0) {
            try_upgrade();
        }
        assert_true(read_length(file, &len));
    }
    assert_int_equal(fread(expected, sizeof expected, 1, file), 1);
    nl_state_hash(fx.state, actual);
    assert_memory_equal(actual, expected, sizeof expected);
    fx_check(fx.state);
    fx_close(&fx);
}

static void replay_file(const char *path, unsigned expected) {
    FILE *file = fopen(path, "rb");
    unsigned histories = 0;
    uint32_t len;
    unfinished_hosts = converted_runs = 0;
    assert_non_null(file);
    for (; read_length(file, &len); histories++) {
        replay(file, len);
    }
    fclose(file);
    assert_int_equal(histories, expected);
    assert_true(unfinished_hosts > 0 && converted_runs > 0);
}

static void test_old_logs_replay_and_upgrade(void **state) {
    (void)state;
    replay_file(NL_STATE_TEST_DATA "/v17.histories", 8);
    replay_file(NL_STATE_TEST_DATA "/v18.histories", 4);
}

int main(void) {
    const struct CMUnitTest tests[] = {cmocka_unit_test(test_old_logs_replay_and_upgrade)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
