// Tests the meter of request headers with frames that are built by hand or by libnghttp2's encoder.

#include <nghttp2/nghttp2.h>
#include <stdio.h>
#include <sys/param.h>

#include "common/rpc/interpose/header_meter.h"
#include "tests/unit/rpc/fixture.h"

enum {
    LIMIT = NL_HEADER_BLOCK_BYTES_MAX,
    END = NGHTTP2_FLAG_END_HEADERS,
    NEWEST_ENTRY = 0xbe,  // one byte that repeats the last field added to the table
};

static uint8_t stream[1 << 20], filler[1 << 16];
static size_t stream_len;

static void put(const void *data, size_t len) {
    assert_true(stream_len + len <= sizeof stream);
    memcpy(&stream[stream_len], data, len);
    stream_len += len;
}

static void put_frame(uint8_t type, uint8_t flags, const void *payload, size_t len) {
    put((uint8_t[]){(uint8_t)(len >> 16), (uint8_t)(len >> 8), (uint8_t)len, type, flags, 0, 0, 0,
                    1},
        9);
    put(payload, len);
}

static void put_repeated(uint8_t type, uint8_t flags, uint8_t byte, size_t count) {
    memset(filler, byte, count);
    put_frame(type, flags, filler, count);
}

// A block that adds the field "x" to the table, with a value of 127 to 16,510 bytes.
static void put_table_entry(size_t len) {
    memset(filler, 'v', len + 6);
    size_t rest = len - 127;
    memcpy(filler, (uint8_t[]){0x40, 1, 'x', 127, (uint8_t)(rest | 128), (uint8_t)(rest >> 7)}, 6);
    put_frame(NGHTTP2_HEADERS, END, filler, len + 6);
}

static int start_stream(void **state) {
    (void)state;
    stream_len = 0;
    put(NGHTTP2_CLIENT_MAGIC, NGHTTP2_CLIENT_MAGIC_LEN);
    put_frame(NGHTTP2_SETTINGS, 0, "", 0);
    return 0;
}

// Checks that the verdict does not depend on how the stream is split. Returns the excess memory.
static size_t expect(enum nl_header_verdict expected) {
    static const size_t PIECES[] = {1, 2, 7, 9, 10, 2048, sizeof stream};
    size_t first = 0;
    for (size_t i = 0; i < sizeof PIECES / sizeof PIECES[0]; i++) {
        struct nl_header_meter *meter = nl_header_meter_new();
        enum nl_header_verdict verdict = NL_HEADERS_OK;
        size_t excess = 0;
        for (size_t at = 0; at < stream_len; at += PIECES[i]) {
            size_t len = MIN(PIECES[i], stream_len - at);
            verdict = nl_header_meter_feed(meter, &stream[at], len, &excess);
        }
        nl_header_meter_free(meter);
        assert_int_equal(verdict, expected);
        first = i == 0 ? excess : first;
        assert_int_equal(excess, first);
    }
    return first;
}

static nghttp2_nv field(const char *name, const char *value) {
    return (nghttp2_nv){(uint8_t *)(uintptr_t)name, (uint8_t *)(uintptr_t)value, strlen(name),
                        strlen(value), 0};
}

static void test_usual_requests_cost_nothing_extra(void **state) {
    (void)state;
    nghttp2_hd_deflater *encoder;
    assert_int_equal(nghttp2_hd_deflate_new(&encoder, 4096), 0);
    for (int i = 0; i < 1000; i++) {  // the table wraps around many times
        char id[40];
        snprintf(id, sizeof id, "%032d", i);
        const nghttp2_nv fields[] = {field(":method", "POST"), field(":path", "/a.B/C"),
                                     field("content-type", "application/grpc"),
                                     field("te", "trailers"), field("x-request-id", id)};
        uint8_t block[256];
        ssize_t len = nghttp2_hd_deflate_hd(encoder, block, sizeof block, fields, 5);
        assert_true(len > 0);
        size_t first = (size_t)(i % len);
        put_frame(NGHTTP2_HEADERS, 0, block, first);
        put_frame(NGHTTP2_CONTINUATION, END, &block[first], (size_t)len - first);
        put_repeated(NGHTTP2_DATA, 0, NEWEST_ENTRY, 100);
    }
    nghttp2_hd_deflate_del(encoder);
    assert_int_equal(expect(NL_HEADERS_OK), 0);
}

static void test_decoded_size_is_limited_across_frames(void **state) {
    (void)state;
    put_table_entry(1024 - 33);
    put_repeated(NGHTTP2_HEADERS, 0, NEWEST_ENTRY, 0);
    for (int i = 0; i < LIMIT / 1024; i++) {
        put_repeated(NGHTTP2_CONTINUATION, 0, NEWEST_ENTRY, 1);
    }
    assert_true(expect(NL_HEADERS_OK) > LIMIT / 2);
    put_repeated(NGHTTP2_CONTINUATION, 0, NEWEST_ENTRY, 1);
    expect(NL_HEADERS_TOO_LARGE);
}

static void test_each_block_has_its_own_limit(void **state) {
    (void)state;
    put_table_entry(1024 - 33);
    for (int i = 0; i < 100; i++) {
        put_repeated(NGHTTP2_HEADERS, END, NEWEST_ENTRY, LIMIT / 1024);
    }
    expect(NL_HEADERS_OK);
    put_repeated(NGHTTP2_HEADERS, END, NEWEST_ENTRY, LIMIT / 1024 + 1);
    put_repeated(NGHTTP2_HEADERS, END, NEWEST_ENTRY, 1);
    expect(NL_HEADERS_TOO_LARGE);
}

static void test_small_fields_are_charged_for_their_overhead(void **state) {
    (void)state;
    put_frame(NGHTTP2_HEADERS, END, "\x40\1x\1y", 5);
    put_repeated(NGHTTP2_HEADERS, END, NEWEST_ENTRY, 480);
    assert_in_range(expect(NL_HEADERS_OK), 64 << 10, 128 << 10);
}

static void test_long_token_costs_nothing_extra(void **state) {
    (void)state;
    put_table_entry(15000);
    assert_int_equal(expect(NL_HEADERS_OK), 0);
}

static void test_empty_frames_count(void **state) {
    (void)state;
    put_frame(NGHTTP2_HEADERS, 0, "", 0);
    for (int i = 1; i < LIMIT / 9; i++) {
        put_frame(NGHTTP2_CONTINUATION, 0, "", 0);
    }
    expect(NL_HEADERS_OK);
    put_frame(NGHTTP2_CONTINUATION, 0, "", 0);
    expect(NL_HEADERS_TOO_LARGE);
}

static void test_large_frame_is_refused_by_its_declared_length(void **state) {
    (void)state;
    put_repeated(NGHTTP2_HEADERS, END, 0, LIMIT);
    stream_len -= LIMIT;
    expect(NL_HEADERS_TOO_LARGE);
}

static void test_priority_is_not_decoded(void **state) {
    (void)state;
    put_frame(NGHTTP2_HEADERS, END | NGHTTP2_FLAG_PRIORITY, "\x80\0\0\0\xff\x82", 6);
    put_frame(NGHTTP2_HEADERS, NGHTTP2_FLAG_PRIORITY, "\x80\0\0\0\xff", 5);
    put_frame(NGHTTP2_CONTINUATION, END | NGHTTP2_FLAG_PRIORITY, "\x82", 1);
    expect(NL_HEADERS_OK);
    put_frame(NGHTTP2_HEADERS, NGHTTP2_FLAG_PRIORITY, "\0\0\0\0", 4);
    expect(NL_HEADERS_MALFORMED);
}

// gRPC counts both entries as 2,040 bytes, because their values are base64.
static void test_table_keeps_what_grpc_keeps(void **state) {
    (void)state;
    put_table_entry(2676);
    put_table_entry(2676);
    put_repeated(NGHTTP2_HEADERS, END, NEWEST_ENTRY + 1, 1);
    expect(NL_HEADERS_OK);
}

// gRPC would interpret some of these differently than the meter does.
static void test_malformed_blocks(void **state) {
    put_frame(NGHTTP2_CONTINUATION, END, "\x82", 1);
    expect(NL_HEADERS_MALFORMED);

    start_stream(state);
    put_frame(NGHTTP2_HEADERS, 0, "\x82", 1);
    put_frame(NGHTTP2_HEADERS, END, "\x82", 1);
    expect(NL_HEADERS_MALFORMED);

    start_stream(state);
    put_frame(NGHTTP2_HEADERS, END, "\0\1x\5y", 5);  // ends inside a value
    expect(NL_HEADERS_MALFORMED);

    start_stream(state);
    put_repeated(NGHTTP2_HEADERS, END, NEWEST_ENTRY, 1);  // the table is empty
    expect(NL_HEADERS_MALFORMED);
}

static void test_other_protocols_reach_the_server(void **state) {
    (void)state;
    stream_len = 0;
    put("PRI * HTTP/1.1\r\n\r\nSM\r\n\r\n", NGHTTP2_CLIENT_MAGIC_LEN);
    put_frame(NGHTTP2_CONTINUATION, END, "", 0);
    expect(NL_HEADERS_OK);
}

#define TEST(name) cmocka_unit_test_setup(name, start_stream)

int main(void) {
    const struct CMUnitTest tests[] = {
        TEST(test_usual_requests_cost_nothing_extra),
        TEST(test_decoded_size_is_limited_across_frames),
        TEST(test_each_block_has_its_own_limit),
        TEST(test_small_fields_are_charged_for_their_overhead),
        TEST(test_long_token_costs_nothing_extra),
        TEST(test_empty_frames_count),
        TEST(test_large_frame_is_refused_by_its_declared_length),
        TEST(test_priority_is_not_decoded),
        TEST(test_table_keeps_what_grpc_keeps),
        TEST(test_malformed_blocks),
        TEST(test_other_protocols_reach_the_server),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
