// Tests the client's terminal handling: escape keys, terminal modes that a program leaves enabled,
// and recordings.
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include <cmocka.h>
#include <jansson.h>

#include "common/base/err.h"
#include "common/term/modes.h"
#include "tools/terminal/escape.h"
#include "tools/terminal/record.h"

// ---- escapes ---------------------------------------------------------------

// Feeds `keys` to the escape parser in chunks of `step` bytes. In `want`, <N> stands for escape
// command N.
static void expect_keys(const char *keys, size_t step, const char *want) {
    struct nl_escape e;
    char got[200] = "";
    size_t n = 0;
    nl_escape_init(&e, '~');
    for (const char *at = keys; *at != '\0';) {
        size_t len = strnlen(at, step);
        const uint8_t *data = (const uint8_t *)at, *end = data + len;
        while (data < end) {
            uint8_t out[100];
            enum nl_escape_order order;
            size_t taken = nl_escape_take(&e, &data, end, out, &order);
            memcpy(got + n, out, taken);
            n += taken;
            if (order != NL_ESCAPE_NONE) {
                n += (size_t)snprintf(got + n, sizeof got - n, "<%d>", order);
            }
        }
        at += len;
    }
    got[n] = '\0';
    assert_string_equal(got, want);
}

static void escapes_count_at_the_beginning_of_a_line(void **state) {
    (void)state;
    static const char *const CASES[][2] = {
        {"~.", "<1>"},    {"\r~d", "\r<2>"},   {"a~.b", "a~.b"},      {"ls\r~?x", "ls\r<4>x"},
        {"~~.", "~."},    {"\r~~\r", "\r~\r"}, {"~x", "~x"},          {"~\r~.", "~\r<1>"},
        {"~\x1a", "<3>"}, {"a~\r", "a~\r"},    {"\r\r~.", "\r\r<1>"},
    };
    for (size_t i = 0; i < sizeof CASES / sizeof CASES[0]; i++) {
        for (size_t step = 1; step < 4; step++) {
            expect_keys(CASES[i][0], step, CASES[i][1]);
        }
    }
}

static void without_a_character_there_are_none(void **state) {
    (void)state;
    struct nl_escape e;
    uint8_t out[3];
    enum nl_escape_order order;
    const uint8_t keys[] = "~.", *data = keys;
    nl_escape_init(&e, 0);
    assert_int_equal(nl_escape_take(&e, &data, keys + 2, out, &order), 2);
    assert_int_equal(order, NL_ESCAPE_NONE);
}

// ---- modes -----------------------------------------------------------------

static void see(struct nl_modes *m, const char *output, size_t step) {
    *m = (struct nl_modes){0};
    for (size_t at = 0; at < strlen(output); at += step) {
        nl_modes_see(m, (const uint8_t *)output + at, strnlen(output + at, step));
    }
}

static void expect_reset(const char *output, const char *want) {
    for (size_t step = 1; step < 8; step++) {
        struct nl_modes m;
        char reset[NL_MODES_TEXT_MAX];
        see(&m, output, step);
        size_t len = nl_modes_reset(&m, reset);
        assert_int_equal(len, strlen(want));
        assert_memory_equal(reset, want, len);
    }
}

// Checks that the sequence that restores the terminal modes has the same effect as the program's
// `output`.
static void expect_restored(const char *output, const char *want) {
    struct nl_modes m, again;
    char text[NL_MODES_TEXT_MAX + 1];
    see(&m, output, 3);
    text[nl_modes_restore(&m, text)] = '\0';
    assert_string_equal(text, want);
    see(&again, text, 5);
    assert_int_equal(again.on, m.on);
    assert_int_equal(again.keyboard, m.keyboard);
    assert_int_equal(again.modified, m.modified);
}

static void what_stays_on_is_turned_off(void **state) {
    (void)state;
    expect_reset("plain \x1b[31mred\x1b[0m", "");
    expect_reset("\x1b[?1049h\x1b[?1049l", "");
    expect_reset("\x1b[?1049hx", "\x1b[?1049l\x1b[0m");
    expect_reset("\x1b[?25l\x1b[?2004h", "\x1b[?25h\x1b[?2004l\x1b[0m");
    expect_reset("\x1b[?1000;1006h\x1b=", "\x1b[?1000l\x1b[?1006l\x1b>\x1b[0m");
    expect_reset("\x1b[>1u", "\x1b[<u\x1b[0m");
    expect_reset("\x1b[>4;2m", "\x1b[>4m\x1b[0m");
    expect_reset("\x1b[>4;2m\x1b[>4m\x1b[>1;2m", "");
    expect_reset("\x1b[>1;2m\x1bu", "");
    expect_reset("\x1b[?99999999999999999999999999999999h\x1b[?1h", "\x1b[?1l\x1b[0m");
    expect_reset("\x1b]0;title\x07\x1b[?47", "");
}

static void what_was_on_is_turned_on_again(void **state) {
    (void)state;
    expect_restored("plain \x1b[31mred\x1b[0m", "");
    expect_restored("\x1b[?1049h\x1b[?1049l", "");
    expect_restored("\x1b[?25l\x1b[?1049hx\x1b=", "\x1b[?1049h\x1b[?25l\x1b=");
    expect_restored("\x1b[?1002;1006h\x1b[?2004h", "\x1b[?2004h\x1b[?1002h\x1b[?1006h");
    expect_restored("\x1b[>5u\x1b[>4;2m", "\x1b[>5u\x1b[>4;2m");
    // The buffer is large enough even if all modes are enabled.

    struct nl_modes m = {.on = UINT32_MAX, .keyboard = 255, .modified = 255};
    char text[NL_MODES_TEXT_MAX];
    assert_true(nl_modes_restore(&m, text) < sizeof text);
    assert_true(nl_modes_reset(&m, text) < sizeof text);
}

static void a_program_may_have_the_screen(void **state) {
    (void)state;
    struct nl_modes m = {0};
    assert_false(nl_modes_full_screen(&m));
    nl_modes_see(&m, (const uint8_t *)"\x1b[?1049h", 8);
    assert_true(nl_modes_full_screen(&m));
}

// ---- records ---------------------------------------------------------------

static void a_record_is_an_asciicast(void **state) {
    (void)state;
    char path[] = "/tmp/nl-record-XXXXXX", line[400];
    close(mkstemp(path));
    assert_null(nl_record_open(path, 80, 24, "a1"));  // an existing file is never overwritten
    unlink(path);
    struct nl_record *r = nl_record_open(path, 80, 24, "a1");
    assert_non_null(r);
    assert_int_equal(nl_record_output(r, (const uint8_t *)"a\xc3", 2), NL_OK);
    assert_int_equal(nl_record_output(r, (const uint8_t *)"\xa4\xff", 2), NL_OK);
    assert_int_equal(nl_record_size(r, 100, 30), NL_OK);
    assert_int_equal(nl_record_close(r), NL_OK);
    FILE *file = fopen(path, "r");
    static const char *const WANT[][2] = {
        {"o", "a"}, {"o", "\xc3\xa4\xef\xbf\xbd"}, {"r", "100x30"}};
    assert_non_null(fgets(line, sizeof line, file));
    json_t *header = json_loads(line, 0, NULL);
    assert_int_equal(json_integer_value(json_object_get(header, "version")), 2);
    assert_int_equal(json_integer_value(json_object_get(header, "width")), 80);
    json_decref(header);
    for (size_t i = 0; i < 3; i++) {
        assert_non_null(fgets(line, sizeof line, file));
        json_t *event = json_loads(line, 0, NULL);
        assert_true(json_is_real(json_array_get(event, 0)));
        assert_string_equal(json_string_value(json_array_get(event, 1)), WANT[i][0]);
        assert_string_equal(json_string_value(json_array_get(event, 2)), WANT[i][1]);
        json_decref(event);
    }
    assert_null(fgets(line, sizeof line, file));
    fclose(file);
    unlink(path);
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(escapes_count_at_the_beginning_of_a_line),
        cmocka_unit_test(without_a_character_there_are_none),
        cmocka_unit_test(what_stays_on_is_turned_off),
        cmocka_unit_test(what_was_on_is_turned_on_again),
        cmocka_unit_test(a_program_may_have_the_screen),
        cmocka_unit_test(a_record_is_an_asciicast),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
