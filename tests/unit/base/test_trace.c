// Tests for parsing and encoding traces. test_otlp.c covers the export.
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
// cmocka needs setjmp.h, stdarg.h, stddef.h and stdint.h first
#include <cmocka.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"
#include "common/trace/spans.h"
#include "common/trace/timing.h"
#include "common/trace/traceparent.h"
#include "common/trace/tracestate.h"

#define TRACE "0af7651916cd43dd8448eb211c80319c"
#define SPAN "b7ad6b7169203331"

static void traceparents(void **state) {
    (void)state;
    static const struct {
        const char *text;
        bool ok, sampled;
    } cases[] = {
        {"00-" TRACE "-" SPAN "-01", true, true},
        {"00-" TRACE "-" SPAN "-00", true, false},
        {"00-" TRACE "-" SPAN "-ff", true, true},
        {"00-" TRACE "-" SPAN "-02", true, false},
        {"01-" TRACE "-" SPAN "-01", true, true},
        {"cc-" TRACE "-" SPAN "-01-what-the-future-will-be-like", true, true},
        {"cc-" TRACE "-" SPAN "-01.what", false, false},
        {"00-" TRACE "-" SPAN "-01-more", false, false},
        {"00-" TRACE "-" SPAN "-01 ", false, false},
        {" 00-" TRACE "-" SPAN "-01", false, false},
        {"ff-" TRACE "-" SPAN "-01", false, false},
        {"00-" TRACE "-" SPAN "-1", false, false},
        {"00-" TRACE "-" SPAN, false, false},
        {"00-0AF7651916CD43DD8448EB211C80319C-" SPAN "-01", false, false},
        {"00-0af7651916cd43dd8448eb211c80319g-" SPAN "-01", false, false},
        {"00-00000000000000000000000000000000-" SPAN "-01", false, false},
        {"00-" TRACE "-0000000000000000-01", false, false},
        {"00_" TRACE "-" SPAN "-01", false, false},
        {"00-" TRACE "_" SPAN "-01", false, false},
        {"00-" TRACE "-" SPAN "_01", false, false},
        {"0-" TRACE "-" SPAN "-010", false, false},
        {"", false, false},
        {NULL, false, false},
    };
    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        struct nl_trace trace;
        char text[NL_TRACEPARENT_SIZE];
        bool ok = nl_traceparent_parse(cases[i].text, &trace);
        if (ok != cases[i].ok || (ok && trace.sampled != cases[i].sampled)) {
            fail_msg("'%s'", cases[i].text);
        }
        if (ok) {
            nl_traceparent_format(&trace, text);
            assert_memory_equal(text, "00-" TRACE "-" SPAN "-0", 54);
            // Only the two defined flags are forwarded.
            assert_int_equal(text[54] - '0', strtol(cases[i].text + 54, NULL, 16) & 3);
            assert_int_equal(text[55], '\0');
        }
    }
}

static void expect_state(const char *text, const char *expected) {
    char out[NL_TRACESTATE_SIZE];
    nl_tracestate_normalize(text, out);
    assert_string_equal(out, expected);
}

static void tracestates_are_validated(void **state) {
    (void)state;
    static const char *const invalid[] = {
        NULL,   "",     " , ",   "a",   "a=",     "=1",         "A=1",   "a.b=1",
        "@a=1", "a =1", "a=1=2", "a= ", "a=1\tb", "a=\xc3\xa4", "a=1,b", "a=1\r\n"};
    for (size_t i = 0; i < sizeof invalid / sizeof *invalid; i++) {
        expect_state(invalid[i], "");
    }
    expect_state("ot=th:8;rv:1,1t@sys=x y,a_-*/=~", "ot=th:8;rv:1,1t@sys=x y,a_-*/=~");
    expect_state(" a= 1 \t,,\t b=2,", "a= 1,b=2");
    expect_state("a=1,ab=2,a=3", "a=1,ab=2");
}

// Appends a member of `len` characters.
static void add_member(char *list, unsigned key, int len) {
    snprintf(list + strlen(list), (size_t)len + 2, "%sk%02u=%0*d", list[0] != '\0' ? "," : "", key,
             len - 4, 0);
}

static void tracestates_are_limited(void **state) {
    (void)state;
    char list[2048] = "", kept[2048] = "";
    for (unsigned i = 0; i < 32; i++) {
        add_member(list, i, 5);
    }
    expect_state(list, list);
    add_member(list, 32, 5);
    expect_state(list, "");

    list[0] = '\0';
    add_member(list, 0, 4 + 257);
    expect_state(list, "");
    list[0] = '\0';
    add_member(list, 0, 4 + 256);
    add_member(list, 1, 251);
    assert_int_equal(strlen(list), 512);
    expect_state(list, list);

    // A long member is removed before a short one that follows it.
    add_member(list, 2, 5);
    add_member(kept, 0, 4 + 256);
    add_member(kept, 2, 5);
    expect_state(list, kept);

    list[0] = kept[0] = '\0';
    add_member(list, 9, 129);
    for (unsigned i = 0; i < 5; i++) {
        add_member(list, i, 128);
    }
    for (unsigned i = 0; i < 3; i++) {
        add_member(kept, i, 128);
    }
    expect_state(list, kept);
}

static void span_ids(void **state) {
    (void)state;
    struct nl_trace trace;
    uint8_t one[NL_SPAN_ID_LEN], other[NL_SPAN_ID_LEN];
    char task[300];
    assert_true(nl_traceparent_parse("00-" TRACE "-" SPAN "-01", &trace));
    memset(task, 'x', sizeof task - 1);
    task[sizeof task - 1] = '\0';
    nl_trace_span_id(&trace, task, "attempt", 1, one);
    nl_trace_span_id(&trace, task, "attempt", 1, other);
    assert_memory_equal(one, other, sizeof one);
    nl_trace_span_id(&trace, task, "attempt", 2, other);
    assert_memory_not_equal(one, other, sizeof one);
    nl_trace_span_id(&trace, "t", "attempt", 1, one);
    nl_trace_span_id(&trace, "u", "attempt", 1, other);
    assert_memory_not_equal(one, other, sizeof one);
}

// ---- OTLP --------------------------------------------------------------------

struct bytes {
    const uint8_t *at;
    size_t len;
};

static uint64_t take_varint(struct bytes *b) {
    uint64_t value = 0;
    for (unsigned shift = 0;; shift += 7) {
        assert_true(b->len > 0 && shift < 64);
        uint8_t byte = *b->at++;
        b->len--;
        value |= (uint64_t)(byte & 0x7f) << shift;
        if (byte < 0x80) {
            return value;
        }
    }
}

// Returns the n-th value of a protobuf field, or stores it in *number if it is numeric. Fails the
// test if the message is malformed.
static struct bytes field(struct bytes b, unsigned wanted, unsigned n, uint64_t *number) {
    struct bytes found = {NULL, 0};
    while (b.len > 0) {
        uint64_t tag = take_varint(&b), value = 0;
        struct bytes data = {b.at, 0};
        switch (tag & 7) {
            case 0:
                value = take_varint(&b);
                break;
            case 1:
            case 5:
                data.len = (tag & 7) == 1 ? 8 : 4;
                break;
            case 2:
                data.len = take_varint(&b);
                data.at = b.at;
                break;
            default:
                fail();
        }
        assert_true(data.len <= b.len);
        b.at += data.len;
        b.len -= data.len;
        for (size_t i = data.len; (tag & 7) != 2 && i > 0; i--) {
            value = value << 8 | data.at[i - 1];
        }
        if (tag >> 3 == wanted && n-- == 0) {
            found = data;
            if (number != NULL) {
                *number = value;
            }
        }
    }
    return found;
}

static uint64_t number(struct bytes b, unsigned wanted) {
    uint64_t value = 0;
    field(b, wanted, 0, &value);
    return value;
}

static void assert_text(struct bytes b, const char *text) {
    assert_int_equal(b.len, strlen(text));
    assert_memory_equal(b.at, text, b.len);
}

static const uint8_t TRACE_ID[] = "0123456789abcdef", ID[] = "own-span", PARENT[] = "parent..",
                     BEFORE[] = "before..";

static struct nl_span a_span(const struct nl_span_attribute *attributes, size_t n) {
    return (struct nl_span){.trace_id = TRACE_ID,
                            .id = ID,
                            .parent = PARENT,
                            .link = BEFORE,
                            .name = "attempt",
                            .kind = NL_SPAN_SERVER,
                            .start_ns = 1797915104838000000u,
                            .end_ns = 1797915104839000001u,
                            .attributes = attributes,
                            .n_attributes = n,
                            .status = NL_SPAN_ERROR,
                            .why = "exit 3"};
}

static void spans(void **state) {
    (void)state;
    const struct nl_span_attribute attributes[] = {
        {"nodelink.task.id", "t1", 0}, {NULL, "left out", 0}, {"process.exit.code", NULL, 300}};
    const struct nl_span_source source = {"nodelinkd", "1.2", "n1"};
    struct nl_span span = a_span(attributes, 3);
    uint8_t both[2 * NL_SPAN_BYTES_MAX];
    struct nl_buf out = {};
    size_t len = nl_span_encode(&span, both);
    assert_in_range(len, 1, 1000);
    memcpy(both + len, both, len);
    assert_int_equal(nl_spans_request(&source, both, 2 * len, &out), NL_OK);
    assert_in_range(out.len - 2 * len, 1, NL_SPAN_HEAD_MAX);
    struct bytes request = {out.data, out.len};
    struct bytes resource_spans = field(request, 1, 0, NULL);
    struct bytes service = field(field(resource_spans, 1, 0, NULL), 1, 0, NULL);
    assert_text(field(service, 1, 0, NULL), "service.name");
    assert_text(field(field(service, 2, 0, NULL), 1, 0, NULL), "nodelinkd");
    struct bytes scope_spans = field(resource_spans, 2, 0, NULL);
    assert_text(field(field(scope_spans, 1, 0, NULL), 1, 0, NULL), "nodelink");
    for (unsigned i = 0; i < 2; i++) {
        struct bytes s = field(scope_spans, 2, i, NULL);
        assert_text(field(s, 1, 0, NULL), (const char *)TRACE_ID);
        assert_text(field(s, 2, 0, NULL), (const char *)ID);
        assert_text(field(s, 4, 0, NULL), (const char *)PARENT);
        assert_text(field(s, 5, 0, NULL), "attempt");
        assert_int_equal(number(s, 6), 2);
        assert_int_equal(number(s, 7), span.start_ns);
        assert_int_equal(number(s, 8), span.end_ns);
        assert_text(field(field(s, 9, 0, NULL), 1, 0, NULL), "nodelink.task.id");
        assert_int_equal(number(field(field(s, 9, 1, NULL), 2, 0, NULL), 3), 300);
        assert_null(field(s, 9, 2, NULL).at);
        assert_text(field(field(s, 13, 0, NULL), 1, 0, NULL), (const char *)TRACE_ID);
        assert_text(field(field(s, 13, 0, NULL), 2, 0, NULL), (const char *)BEFORE);
        assert_text(field(field(s, 15, 0, NULL), 2, 0, NULL), "exit 3");
        assert_int_equal(number(field(s, 15, 0, NULL), 3), 2);
        assert_int_equal(number(s, 16), 1);
    }
    nl_buf_close(&out);
}

static void long_texts(void **state) {
    (void)state;
    char text[600] = "";
    struct nl_span_attribute attributes[40];
    uint8_t buffer[NL_SPAN_BYTES_MAX];
    memset(text, 'x', 255);
    memcpy(text + 255, "\xc3\xbc and more", 12);  // truncation must not split this character
    for (size_t i = 0; i < 40; i++) {
        attributes[i] = (struct nl_span_attribute){"key", text, 0};
    }
    struct nl_span span = a_span(attributes, 1);
    size_t len = nl_span_encode(&span, buffer);
    struct bytes s = field((struct bytes){buffer, len}, 2, 0, NULL);
    assert_int_equal(field(field(field(s, 9, 0, NULL), 2, 0, NULL), 1, 0, NULL).len, 255);
    span.n_attributes = 20;  // too long
    assert_int_equal(nl_span_encode(&span, buffer), 0);
    span.n_attributes = 40;  // too many
    assert_int_equal(nl_span_encode(&span, buffer), 0);
}

// ---- where the time went -------------------------------------------------------

static void expect(const struct nl_phase *phase, enum nl_phase_kind kind, uint32_t attempt,
                   uint64_t from_ms, uint64_t to_ms) {
    assert_int_equal(phase->kind, kind);
    assert_int_equal(phase->attempt, attempt);
    assert_int_equal(phase->from_ms, from_ms);
    assert_int_equal(phase->to_ms, to_ms);
}

static void phases(void **state) {
    (void)state;
    struct nl_phase out[16];
    Nodelink__V1__TaskResult first = NODELINK__V1__TASK_RESULT__INIT, second = first;
    Nodelink__V1__AttemptRecord record = NODELINK__V1__ATTEMPT_RECORD__INIT, *list = &record;
    Nodelink__V1__AttemptRecords earlier = NODELINK__V1__ATTEMPT_RECORDS__INIT;
    earlier.n_attempts = 1;
    earlier.attempts = &list;
    record.attempt = 1;
    record.dispatched_ms = 1500;
    record.finished_ms = 2000;
    record.result = &first;
    first.started_ms = 1510;
    first.finished_ms = 1990;
    second.started_ms = 100;  // this clock is far behind; only the duration is used
    second.finished_ms = 400;
    struct nl_timing timing = {.created_ms = 1000,
                               .dispatched_ms = 2000,
                               .finished_ms = 2600,
                               .attempt = 2,
                               .ended = true,
                               .result = &second,
                               .earlier = &earlier};
    assert_int_equal(nl_timing_phases(&timing, out, 16), 6);
    expect(&out[0], NL_PHASE_WAIT, 1, 1000, 1500);
    expect(&out[1], NL_PHASE_DISPATCH, 1, 1500, 1510);
    expect(&out[2], NL_PHASE_RUN, 1, 1510, 1990);
    expect(&out[3], NL_PHASE_REPORT, 1, 1990, 2000);
    expect(&out[4], NL_PHASE_RUN, 2, 2000, 2300);
    expect(&out[5], NL_PHASE_REPORT, 2, 2300, 2600);
    assert_int_equal(nl_timing_phases(&timing, out, 2), 2);
    // A task that is still waiting, and then still running, has an open last phase.
    timing = (struct nl_timing){.created_ms = 1000, .attempt = 1, .now_ms = 1700};
    assert_int_equal(nl_timing_phases(&timing, out, 16), 1);
    expect(&out[0], NL_PHASE_WAIT, 1, 1000, 1700);
    assert_true(out[0].open);
    timing.dispatched_ms = 1100;
    timing.started_ms = 1200;
    assert_int_equal(nl_timing_phases(&timing, out, 16), 3);
    expect(&out[2], NL_PHASE_RUN, 1, 1200, 1700);
    assert_true(out[2].open && !out[1].open && !out[0].open);
}

// ---- requests ------------------------------------------------------------------

static void spans_are_split_between_elements(void **state) {
    (void)state;
    char text[257] = "";
    struct nl_span_attribute attributes[14];
    uint8_t buffer[NL_SPAN_BYTES_MAX], all[15 * NL_SPAN_BYTES_MAX];
    size_t ends[16] = {0};
    memset(text, 'x', sizeof text - 1);
    for (size_t i = 0; i < 15; i++) {  // from under 128 bytes to nearly the largest span
        attributes[i % 14] = (struct nl_span_attribute){"key", text, 0};
        struct nl_span span = a_span(attributes, i);
        span.link = NULL;
        size_t len = nl_span_encode(&span, buffer);
        assert_in_range(len, 1, i == 0 ? 127 : NL_SPAN_BYTES_MAX);
        memcpy(all + ends[i], buffer, len);
        ends[i + 1] = ends[i] + len;
    }
    for (size_t i = 1; i <= 15; i++) {
        uint64_t n;
        assert_int_equal(nl_spans_fit(all, ends[15], ends[i], &n), ends[i]);
        assert_int_equal(n, i);
        assert_int_equal(nl_spans_fit(all, ends[15], ends[i] - 1, &n), ends[i - 1]);
        assert_int_equal(n, i - 1);
    }
}

int main(void) {
    const struct CMUnitTest tests[] = {cmocka_unit_test(traceparents),
                                       cmocka_unit_test(span_ids),
                                       cmocka_unit_test(tracestates_are_validated),
                                       cmocka_unit_test(tracestates_are_limited),
                                       cmocka_unit_test(spans),
                                       cmocka_unit_test(long_texts),
                                       cmocka_unit_test(phases),
                                       cmocka_unit_test(spans_are_split_between_elements)};
    return cmocka_run_group_tests_name("trace", tests, NULL, NULL);
}
