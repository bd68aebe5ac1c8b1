// Decoding, copying and packing of records. The state hash depends on their packed form.

#include <stdlib.h>
#include <string.h>

#include "cluster/state/frame.h"
#include "cluster/state/internal.h"
#include "common/base/err.h"
#include "tests/unit/state/fixture.h"

#define MEMORY_MAX ((size_t)1 << 20)

static struct nl_arena *arena_new(void) {
    struct nl_arena *arena = calloc(1, sizeof *arena);
    assert_non_null(arena);
    return arena;
}

static void arena_free(struct nl_arena *arena) {
    nl_arena_reset(arena);
    free(arena);
}

static void expect_encoded(const ProtobufCMessage *message, const uint8_t *data, size_t len) {
    uint8_t packed[64];
    assert_int_equal(protobuf_c_message_get_packed_size(message), len);
    assert_true(len <= sizeof packed);
    protobuf_c_message_pack(message, packed);
    assert_memory_equal(packed, data, len);
}

// A node that does not know a field of a result keeps it behind the others. For its state to have
// the same hash as ours the field has to stand there with us, too: a new one has the last number.
static void test_a_new_field_is_where_older_nodes_keep_it(void **unused) {
    (void)unused;
    uint8_t ours[64], theirs[64], three = 3;
    ProtobufCMessageUnknownField unknown = {
        .tag = 15, .wire_type = PROTOBUF_C_WIRE_TYPE_VARINT, .len = 1, .data = &three};
    Nodelink__V1__DockerOperationResponse docker = NODELINK__V1__DOCKER_OPERATION_RESPONSE__INIT;
    Nodelink__V1__TaskResult result = NODELINK__V1__TASK_RESULT__INIT;
    result.docker = &docker;
    size_t len = nodelink__v1__task_result__pack(&result, theirs);
    result.processes_left = 3;
    assert_int_equal(nodelink__v1__task_result__pack(&result, ours), len + 2);
    result.processes_left = 0;
    result.base.n_unknown_fields = 1;
    result.base.unknown_fields = &unknown;
    assert_int_equal(nodelink__v1__task_result__pack(&result, theirs), len + 2);
    assert_memory_equal(ours, theirs, len + 2);
}

// A default that is written out: protobuf-c takes it, and the record's hash is made anew.
static void test_a_record_in_another_form_is_loaded(void **unused) {
    (void)unused;
    static const uint8_t no_late_results[] = {0x90, 0x01, 0x00};
    static struct fx fx;
    const size_t tail = NL_FRAME_HEAD + NL_STATE_HASH_LEN;
    struct nl_state *loaded;
    uint8_t hash[NL_STATE_HASH_LEN], now[NL_STATE_HASH_LEN];
    size_t len, at = 0;
    fx_open(&fx, NULL);
    fx_agent(&fx, "a");
    fx_submit(&fx, "t", "a", "true", 0);
    uint8_t *data = fx_snapshot(fx.state, &len);
    data = realloc(data, len + 3);
    assert_non_null(data);
    while (data[at + 4] != NL_FRAME_TASK) {
        at += NL_FRAME_HEAD + data[at] + (size_t)data[at + 1] * 256;
    }
    size_t end = at + NL_FRAME_HEAD + data[at];
    assert_true(data[at] < 250 && data[at + 1] == 0);
    data[at] = (uint8_t)(data[at] + 3);
    memmove(data + end + 3, data + end, len - end);
    memcpy(data + end, no_late_results, 3);
    len += 3;
    nl_sum_bytes(nl_hash_bytes(data, len - tail), data + len - NL_STATE_HASH_LEN);
    assert_int_equal(nl_state_load(fx.state, data, len, &loaded), NL_OK);
    fx_check(loaded);
    nl_state_hash(fx.state, hash);
    nl_state_hash(loaded, now);
    assert_memory_equal(hash, now, sizeof hash);
    nl_state_free(loaded);
    free(data);
    fx_close(&fx);
}

#define ROW(type, ...)                                                                \
    {                                                                                 \
        &nodelink__v1__##type##__descriptor, {__VA_ARGS__}, sizeof(const uint8_t[]) { \
            __VA_ARGS__                                                               \
        }                                                                             \
    }

static const struct form {
    const ProtobufCMessageDescriptor *type;
    uint8_t data[16];
    size_t len;
} forms[] = {
    // Repeated bytes, texts and messages; empty ones count.
    ROW(agent_record, 0x12, 1, 7, 0x12, 0, 0x12, 2, 8, 9),
    ROW(agent_record, 0x4a, 0, 0x4a, 3, 0x0a, 1, 'k'),
    ROW(role, 0x12, 1, 'a', 0x12, 0, 0x2a, 1, 'b'),
    ROW(task_record, 0x1a, 2, 0, 1),
    // The largest enum, alone and packed.
    ROW(task_result, 0x08, 0xff, 0xff, 0xff, 0xff, 0x07),
    ROW(task_spec, 0x5a, 7, 0x80, 1, 0xff, 0xff, 0xff, 0xff, 0x07),
    // 64 bits.
    ROW(node_record, 0x08, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 1),
};

// It is the same when the bytes that it was made from have changed.
static void test_a_compact_copy_is_its_own(void **unused) {
    (void)unused;
    struct nl_arena *arena = arena_new();
    for (const struct form *f = forms; f < forms + sizeof forms / sizeof *forms; f++) {
        int rv = NL_OK;
        ProtobufCMessage *message =
            nl_arena_decode(arena, f->type, f->data, f->len, MEMORY_MAX, &rv);
        assert_non_null(message);
        ProtobufCMessage *copy = nl_message_compact(message);
        memset(arena->block, 0xff, sizeof arena->block);
        expect_encoded(copy, f->data, f->len);
        free(copy);
    }
    arena_free(arena);
}

// Messages that we make ourselves may have NULL for an empty text.
static void test_a_missing_text_is_an_empty_one(void **unused) {
    (void)unused;
    Nodelink__V1__Label label = NODELINK__V1__LABEL__INIT;
    label.key = NULL;
    label.value = "v";
    assert_true(nl_message_utf8_ok(&label.base));
    ProtobufCMessage *copy = nl_message_compact(&label.base);
    expect_encoded(copy, (const uint8_t[]){0x12, 1, 'v'}, 3);
    free(copy);
    label.value = "\xff";
    assert_false(nl_message_utf8_ok(&label.base));
}

static void test_beyond_the_cap_is_damage_not_want_of_memory(void **unused) {
    (void)unused;
    static const uint8_t data[] = {0x0a, 1, 'a'};
    struct nl_arena *arena = arena_new();
    int rv = NL_OK;
    assert_null(
        nl_arena_decode(arena, &nodelink__v1__task_record__descriptor, data, sizeof data, 8, &rv));
    assert_int_equal(rv, NL_ECORRUPT);
    arena_free(arena);
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_a_new_field_is_where_older_nodes_keep_it),
        cmocka_unit_test(test_a_record_in_another_form_is_loaded),
        cmocka_unit_test(test_a_compact_copy_is_its_own),
        cmocka_unit_test(test_a_missing_text_is_an_empty_one),
        cmocka_unit_test(test_beyond_the_cap_is_damage_not_want_of_memory),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
