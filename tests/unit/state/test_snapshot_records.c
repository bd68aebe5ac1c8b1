// Tests loading intact, damaged and forged snapshots that contain every kind of record.

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "cluster/state/frame.h"
#include "cluster/state/internal.h"
#include "common/base/err.h"
#include "tests/unit/state/fixture.h"
#include "tests/unit/state/tour.h"

// ---- records of every kind -----------------------------------------------------------

enum { TAIL = NL_FRAME_HEAD + NL_STATE_HASH_LEN };

static uint8_t *snapshot_of_tour(struct fx *fx, size_t *ret_len) {
    fx_open(fx, &(struct nl_state_limits){.events_max = 4});
    tour(fx);
    return fx_snapshot(fx->state, ret_len);
}

static size_t frame_size(const uint8_t *frame) {
    return NL_FRAME_HEAD + ((size_t)frame[0] | (size_t)frame[1] << 8);
}

// Appends a valid checksum to `body` and loads it as a snapshot. If the load succeeds, the result
// must equal the state of `fx`.
static int load_signed(const struct fx *fx, const uint8_t *body, size_t len) {
    uint8_t *data = calloc(1, len + TAIL), hash[2][NL_STATE_HASH_LEN];
    struct nl_state *loaded;
    assert_non_null(data);
    memcpy(data, body, len);
    data[len] = NL_STATE_HASH_LEN;
    data[len + 4] = NL_FRAME_CHECKSUM;
    fx_sign(data, len + TAIL);
    int rv = nl_state_load(fx->state, data, len + TAIL, &loaded);
    free(data);
    if (rv == NL_OK) {
        nl_state_hash(fx->state, hash[0]);
        nl_state_hash(loaded, hash[1]);
        fx_check(loaded);
        nl_state_free(loaded);
        assert_memory_equal(hash[0], hash[1], NL_STATE_HASH_LEN);
    }
    return rv;
}

static void test_no_two_frames_may_change_places(void **unused) {
    (void)unused;
    static struct fx fx;
    size_t len, kinds = 0;
    uint8_t *data = snapshot_of_tour(&fx, &len), *copy = malloc(len), last_kind = 0;
    assert_non_null(copy);
    len -= TAIL;
    assert_int_equal(load_signed(&fx, data, len), NL_OK);
    for (size_t at = 0, next; (next = at + frame_size(data + at)) < len; at = next) {
        size_t second = frame_size(data + next);
        memcpy(copy, data, len);
        memcpy(copy + at, data + next, second);
        memcpy(copy + at + second, data + at, next - at);
        assert_int_equal(load_signed(&fx, copy, len), NL_ECORRUPT);
        if (data[at + 4] == data[next + 4] && data[at + 4] != last_kind) {
            last_kind = data[at + 4];
            kinds++;
        }
    }
    assert_int_equal(kinds, 16);  // two records of every kind were swapped
    free(copy);
    free(data);
    fx_close(&fx);
}

static void test_frames_end_where_the_checksum_begins(void **unused) {
    (void)unused;
    static struct fx fx;
    size_t len;
    uint8_t *data = snapshot_of_tour(&fx, &len);
    for (size_t at = 0; at < len - TAIL; at += frame_size(data + at)) {
        for (size_t more = 0; more <= NL_FRAME_HEAD + 1; more++) {
            assert_int_equal(load_signed(&fx, data, at + more), NL_ECORRUPT);
        }
    }
    assert_int_equal(load_signed(&fx, data, len - TAIL + 1), NL_ECORRUPT);
    data[NL_FRAME_HEAD + 1] = 0;  // the format version in the header
    assert_int_equal(load_signed(&fx, data, len - TAIL), NL_ECORRUPT);
    free(data);
    fx_close(&fx);
}

// Flips one bit in each byte after the header. The header is skipped because the loader cannot
// verify its index and version. The load must fail unless the result is another encoding of the
// same state.
static void test_damage_to_records_of_every_kind(void **unused) {
    (void)unused;
    static struct fx fx;
    size_t len, taken = 0;
    uint8_t *data = snapshot_of_tour(&fx, &len);
    for (size_t at = frame_size(data); at < len - TAIL; at++) {
        uint8_t bit = (uint8_t)(1u << at % 8);
        if (data[at] != TOUR_FILLING) {
            data[at] ^= bit;
            int rv = load_signed(&fx, data, len - TAIL);
            data[at] ^= bit;
            assert_true(rv == NL_OK || rv == NL_ECORRUPT);
            // Do not count a byte that was 1, because any other nonzero byte also decodes as
            // `true`.
            taken += rv == NL_OK && data[at] != 1;
        }
    }
    assert_in_range(taken, 0, 4);
    free(data);
    fx_close(&fx);
}

// Loading a snapshot must refuse events that no correct node would write. Each row is an event that
// follows the event with index 1 and sequence 1, in a state at index 3 and time 1030.
static void test_events_of_a_wrong_writer_are_refused(void **unused) {
    (void)unused;
    static const struct {
        uint64_t index;
        uint32_t sequence, kind;
        const char *id;
        uint64_t time_ms;
        int rv;
    } rows[] = {
        {1, 2, NL_EVENT_TASK, "t", 1030, NL_OK},
        {3, 1, NL_EVENT_AGENT, "a", 1030, NL_OK},
        {1, 1, NL_EVENT_TASK, "t", 1030, NL_ECORRUPT},
        {0, 1, NL_EVENT_TASK, "t", 1030, NL_ECORRUPT},
        {1, 3, NL_EVENT_TASK, "t", 1030, NL_ECORRUPT},
        {2, 2, NL_EVENT_TASK, "t", 1030, NL_ECORRUPT},
        {2, 0, NL_EVENT_TASK, "t", 1030, NL_ECORRUPT},
        {4, 1, NL_EVENT_TASK, "t", 1030, NL_ECORRUPT},
        {2, 1, NL_EVENT_AGENT + 1, "t", 1030, NL_ECORRUPT},
        {2, 1, NL_EVENT_TASK, "", 1030, NL_ECORRUPT},
        {2, 1, NL_EVENT_TASK, "t", 1031, NL_ECORRUPT},
    };
    for (size_t i = 0; i < sizeof rows / sizeof *rows; i++) {
        static struct fx fx;
        const struct nl_event event = {.index = rows[i].index,
                                       .sequence = rows[i].sequence,
                                       .kind = (enum nl_event_kind)rows[i].kind,
                                       .id = rows[i].id,
                                       .time_ms = rows[i].time_ms};
        size_t len;
        fx_open(&fx, NULL);
        fx_token(&fx, "a", 1);
        fx_noop(&fx);
        fx_noop(&fx);
        assert_int_equal(nl_event_add(fx.state, &event), NL_OK);
        uint8_t *data = fx_snapshot(fx.state, &len);
        assert_int_equal(load_signed(&fx, data, len - TAIL), rows[i].rv);
        free(data);
        fx_close(&fx);
    }
}

static void count_pause(void *user) {
    ++*(unsigned *)user;
}

static void test_the_writer_gives_way(void **unused) {
    (void)unused;
    static struct fx fx;
    struct nl_state_snapshot *snapshot;
    unsigned pauses = 0;
    size_t len, paced_len;
    uint8_t *data = snapshot_of_tour(&fx, &len), *paced;
    assert_int_equal(nl_state_snapshot_begin(fx.state, &snapshot), NL_OK);
    nl_state_snapshot_pace(snapshot, count_pause, &pauses);
    assert_int_equal(nl_state_snapshot_write(snapshot, &paced, &paced_len), NL_OK);
    nl_state_snapshot_end(fx.state, snapshot);
    assert_true(pauses > 0);
    assert_int_equal(paced_len, len);
    assert_memory_equal(paced, data, len);
    free(paced);
    free(data);
    fx_close(&fx);
}

static size_t read_varint(const uint8_t *data, size_t *at) {
    size_t value = 0;
    for (unsigned shift = 0;; shift += 7) {
        uint8_t byte = data[(*at)++];
        value |= (size_t)(byte & 0x7f) << shift;
        if (byte < 0x80) {
            return value;
        }
    }
}

// Returns the offset after the protobuf field at `at`. Records contain only varints and
// length-delimited fields.
static size_t field_end(const uint8_t *data, size_t at) {
    bool slice = (read_varint(data, &at) & 7) == 2;
    size_t value = read_varint(data, &at);
    return slice ? at + value : at;
}

// Fields with default values are not written, so removing any written field must make the load
// fail.
static void test_no_field_may_be_missing(void **unused) {
    (void)unused;
    static struct fx fx;
    size_t len;
    uint8_t *data = snapshot_of_tour(&fx, &len), *copy = malloc(len);
    assert_non_null(copy);
    len -= TAIL;
    for (size_t frame = 0; frame < len; frame += frame_size(data + frame)) {
        size_t end = frame + frame_size(data + frame);
        for (size_t at = frame + NL_FRAME_HEAD, next; at < end; at = next) {
            next = field_end(data, at);
            size_t left = end - frame - NL_FRAME_HEAD - (next - at);
            memcpy(copy, data, at);
            memcpy(copy + at, data + next, len - next);
            copy[frame] = (uint8_t)left;
            copy[frame + 1] = (uint8_t)(left >> 8);
            assert_int_equal(load_signed(&fx, copy, len - (next - at)), NL_ECORRUPT);
        }
    }
    free(copy);
    free(data);
    fx_close(&fx);
}

// Replaces each record with a copy of the previous one. The record count stays correct, but the
// duplicate key must be rejected.
static void test_no_record_may_stand_for_the_next(void **unused) {
    (void)unused;
    static struct fx fx;
    size_t len;
    uint8_t *data = snapshot_of_tour(&fx, &len), *copy = malloc(2 * len);
    assert_non_null(copy);
    len -= TAIL;
    for (size_t at = 0, next; (next = at + frame_size(data + at)) < len; at = next) {
        size_t rest = next + frame_size(data + next), again = next + (next - at);
        memcpy(copy, data, next);
        memcpy(copy + next, data + at, next - at);
        memcpy(copy + again, data + rest, len - rest);
        assert_int_equal(load_signed(&fx, copy, again + len - rest), NL_ECORRUPT);
    }
    free(copy);
    free(data);
    fx_close(&fx);
}

enum fault {
    USER_WITHOUT_ROLE,
    TOKEN_WITHOUT_USER,
    ACCESS_OF_OTHER_ID,
    ACCESS_OF_TWO_KINDS,
    GROUP_OF_NOBODY,
    JOB_WITHOUT_SPEC,
    SCHEDULE_OF_OTHER_NAME,
    SCHEDULE_WITHOUT_TIMES,
    JOIN_TOKEN_TWICE,
    FAULTS
};

// Puts an invalid record, which no command could create, into the state that tour() built. The
// state's hash stays consistent.
static int break_state(struct nl_state *state, enum fault fault) {
    Nodelink__V1__AccessRecord user = *nl_state_access(state, NL_ACCESS_USER, "ann");
    Nodelink__V1__GroupSet group = *nl_state_group(state, "n1");
    Nodelink__V1__JobSet job = *nl_state_job(state, "n1");
    Nodelink__V1__ScheduleRecord schedule = *nl_state_schedule(state, "s1");
    struct nl_join_token_rec *token = nl_join_token_get(state, "j2");
    switch (fault) {
        case USER_WITHOUT_ROLE:
            return nl_access_remove(state, NL_ACCESS_ROLE, "runner");
        case TOKEN_WITHOUT_USER:
            return nl_access_remove(state, NL_ACCESS_USER, "ann");
        case ACCESS_OF_OTHER_ID:
            user.id = "u:eve";
            return nl_access_put(state, &user);
        case ACCESS_OF_TWO_KINDS:
            user.role = nl_state_access(state, NL_ACCESS_ROLE, "runner")->role;
            return nl_access_put(state, &user);
        case GROUP_OF_NOBODY:
            group.selection = "";
            return nl_note_put(state, &state->groups, &group.base, 0);
        case JOB_WITHOUT_SPEC:
            job.spec = NULL;
            return nl_note_put(state, &state->jobs, &job.base, 0);
        case SCHEDULE_OF_OTHER_NAME:
            schedule.name = "s9";
            return nl_note_put(state, &state->schedules, &schedule.base, 0);
        case SCHEDULE_WITHOUT_TIMES:
            schedule.schedule = NULL;
            return nl_note_put(state, &state->schedules, &schedule.base, 0);
        default:
            token->token.id[1] = '1';
            nl_join_token_commit(state, token);
            return NL_OK;
    }
}

static void test_what_no_command_would_leave_is_refused(void **unused) {
    (void)unused;
    for (enum fault fault = 0; fault < FAULTS; fault++) {
        static struct fx fx;
        size_t len;
        free(snapshot_of_tour(&fx, &len));
        assert_int_equal(break_state(fx.state, fault), NL_OK);
        uint8_t *data = fx_snapshot(fx.state, &len);
        assert_int_equal(load_signed(&fx, data, len - TAIL), NL_ECORRUPT);
        free(data);
        fx_close(&fx);
    }
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_no_two_frames_may_change_places),
        cmocka_unit_test(test_frames_end_where_the_checksum_begins),
        cmocka_unit_test(test_damage_to_records_of_every_kind),
        cmocka_unit_test(test_events_of_a_wrong_writer_are_refused),
        cmocka_unit_test(test_the_writer_gives_way),
        cmocka_unit_test(test_no_field_may_be_missing),
        cmocka_unit_test(test_no_record_may_stand_for_the_next),
        cmocka_unit_test(test_what_no_command_would_leave_is_refused),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
