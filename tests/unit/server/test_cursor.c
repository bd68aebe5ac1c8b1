// Cursors: what is written is read again, everything else is refused.
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
// cmocka needs the four above first
#include <cmocka.h>

#include "server/http/cursor.h"

static void round_trip(void **state) {
    static const struct nl_cursor CASES[] = {
        {.index = 0, .sequence = 0},
        {.index = 17, .sequence = UINT32_MAX},
        {.index = INT64_MAX, .sequence = 1},
        {.index = INT64_MAX, .sequence = UINT32_MAX, .tag = 900000},
        {.index = 5, .tag = 1, .of_task = true, .output.attempt = 1},
        {.index = 5, .sequence = 2, .of_task = true, .output.attempt = 1},
        {.index = 5,
         .sequence = 2,
         .of_task = true,
         .output.attempt = UINT32_MAX,
         .output.offset = {INT64_MAX, INT64_MAX},
         .end = true},
    };
    (void)state;
    for (size_t i = 0; i < sizeof CASES / sizeof CASES[0]; i++) {
        char text[NL_CURSOR_TEXT], again[NL_CURSOR_TEXT];
        struct nl_cursor c;
        nl_cursor_format(&CASES[i], text);
        assert_true(nl_cursor_parse(text, CASES[i].of_task, &c));
        assert_int_equal(c.index, CASES[i].index);
        assert_int_equal(c.sequence, CASES[i].sequence);
        assert_int_equal(c.output.attempt, CASES[i].output.attempt);
        assert_int_equal(c.output.offset[0], CASES[i].output.offset[0]);
        assert_int_equal(c.output.offset[1], CASES[i].output.offset[1]);
        assert_int_equal(c.end, CASES[i].end);
        assert_int_equal(c.tag, CASES[i].tag);
        assert_false(nl_cursor_parse(text, !CASES[i].of_task, &c));
        nl_cursor_format(&c, again);
        assert_string_equal(again, text);
    }
}

static void refused(void **state) {
    static const struct {
        const char *text;
        bool of_task;
    } CASES[] = {
        {"", false},
        {"1", false},
        {"1-", false},
        {"-1", false},
        {"01-1", false},
        {"1-01", false},
        {" 1-1", false},
        {"1-1 ", false},
        {"+1-1", false},
        {"1-1-1", false},
        {"1-14294967296", false},
        {"1-9000010000000000", false},
        {"1-4294967296", false},
        {"9223372036854775808-1", false},
        {"99999999999999999999999-1", false},
        {"1-1.1.0", true},
        {"1-1.1.0.0.", true},
        {"1-1.1.0.0.END", true},
        {"1-1.1.0.0.end2", true},
        {"1-1.1..0", true},
        {"1-1.1.9223372036854775808.0", true},
    };
    (void)state;
    for (size_t i = 0; i < sizeof CASES / sizeof CASES[0]; i++) {
        struct nl_cursor c = {.index = 42};
        assert_false(nl_cursor_parse(CASES[i].text, CASES[i].of_task, &c));
        assert_int_equal(c.index, 42);
    }
}

static void a_run_cursor_keeps_its_hosts(void **state) {
    static const char *const CASES[] = {"0-0", "7-9.end", "7-9.0-0",
                                        "7-9.0-7.9-16.24-31.49999-49999"};
    static struct nl_run_cursor c;
    char text[NL_RUN_CURSOR_TEXT];
    (void)state;
    for (size_t i = 0; i < sizeof CASES / sizeof CASES[0]; i++) {
        assert_true(nl_run_cursor_parse(CASES[i], &c));
        nl_run_cursor_format(&c, text);
        assert_string_equal(text, CASES[i]);
    }
    assert_memory_equal(c.received, "\xff\xfe\x01\xff\x00", 5);
}

static void a_run_cursor_stays_short_and_claims_no_other_host(void **state) {
    enum { LONG_FIRST = 30001, LONG_LAST = 39999 };
    static struct nl_run_cursor all = {.index = INT64_MAX, .created_ms = INT64_MAX}, kept;
    char text[NL_RUN_CURSOR_TEXT];
    uint32_t count = 0;
    (void)state;
    for (uint32_t i = 0; i < NL_STATE_RUN_AGENTS_MAX; i++) {
        if (i % 2 == 1 || (i >= LONG_FIRST && i <= LONG_LAST)) {
            nl_run_cursor_add(&all, i);
        }
    }
    nl_run_cursor_format(&all, text);
    assert_non_null(strstr(text, ".30001-39999"));
    assert_true(nl_run_cursor_parse(text, &kept));
    for (uint32_t i = 0; i < NL_STATE_RUN_AGENTS_MAX; i++) {
        assert_true(!nl_run_cursor_has(&kept, i) || nl_run_cursor_has(&all, i));
        count += nl_run_cursor_has(&kept, i);
    }
    assert_int_equal(count, LONG_LAST - LONG_FIRST + 1 + NL_RUN_CURSOR_RANGES - 1);
}

static void invalid_run_cursors(void **state) {
    static const char *const CASES[] = {
        "",         "1",           "1-2.",        "1-2.3",
        "1-2.4-3",  "1-2.0-5.5-6", "1-2.0-1.end", "1-2.0-4294967295",
        "1-2.1.0.0"};
    static struct nl_run_cursor c;
    (void)state;
    for (size_t i = 0; i < sizeof CASES / sizeof CASES[0]; i++) {
        assert_false(nl_run_cursor_parse(CASES[i], &c));
    }
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(round_trip),
        cmocka_unit_test(refused),
        cmocka_unit_test(a_run_cursor_keeps_its_hosts),
        cmocka_unit_test(a_run_cursor_stays_short_and_claims_no_other_host),
        cmocka_unit_test(invalid_run_cursors),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
