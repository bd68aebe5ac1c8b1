#include "tools/core/format.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#include "common/base/err.h"
#include "common/base/text.h"
#include "tools/output/line.h"

static void test_sizes(void **state) {
    (void)state;
    char out[32];
    assert_string_equal(nl_format_size(out, 0), "0");
    assert_string_equal(nl_format_size(out, 1023), "1023");
    assert_string_equal(nl_format_size(out, 1024), "1.0KiB");
    assert_string_equal(nl_format_size(out, 1536), "1.5KiB");
    assert_string_equal(nl_format_size(out, 3ull << 30), "3.0GiB");
    assert_string_equal(nl_format_size(out, UINT64_MAX), "15.9EiB");
}

static void test_times(void **state) {
    (void)state;
    char out[32];
    assert_string_equal(nl_format_us(out, 0), "-");
    assert_string_equal(nl_format_us(out, 850), "850us");
    assert_string_equal(nl_format_us(out, 1800), "1.8ms");
    assert_string_equal(nl_format_us(out, 2450000), "2.4s");
    assert_string_equal(nl_format_age(out, UINT64_MAX), "-");
    assert_string_equal(nl_format_age(out, 192000), "3m12s");
    assert_string_equal(nl_format_time(out, 0), "-");
    assert_string_equal(nl_format_time(out, 1000), "1970-01-01T00:00:01Z");
}

static void test_states(void **state) {
    (void)state;
    assert_string_equal(nl_format_task_state(NODELINK__V1__TASK_STATE__TASK_TIMED_OUT),
                        "timed_out");
    assert_string_equal(nl_format_task_state((Nodelink__V1__TaskState)99), "unspecified");
    for (int i = 1; i <= NODELINK__V1__TASK_STATE__TASK_CANCELLED; i++) {
        Nodelink__V1__TaskState s = (Nodelink__V1__TaskState)i;
        assert_int_equal(nl_parse_task_state(nl_format_task_state(s)), s);
    }
    assert_int_equal(nl_parse_task_state("nonsense"), 0);
    assert_false(nl_task_is_terminal(NODELINK__V1__TASK_STATE__TASK_UNKNOWN));
    assert_true(nl_task_is_terminal(NODELINK__V1__TASK_STATE__TASK_COMPLETED));
}

static void test_table(void **state) {
    (void)state;
    static const char *const TITLES[] = {"A", "LONG", "C", NULL};
    struct nl_table table;
    char *text = NULL;
    size_t len = 0;
    nl_table_init(&table, TITLES);
    const char *cells[] = {"1", "x", "end", "\xc3\xa4\xc3\xb6", "a\nb\x1b[2J", ""};
    for (size_t i = 0; i < 6; i++) {
        nl_table_add(&table, "%s", cells[i]);
    }
    FILE *out = open_memstream(&text, &len);
    nl_table_print(&table, out);
    fclose(out);
    assert_string_equal(text,
                        "A   LONG         C\n"
                        "1   x            end\n"
                        "\xc3\xa4\xc3\xb6  a\\nb\\x1b[2J  -\n");
    free(text);
    nl_table_close(&table);
}

static void expect_line(const char *line, bool end_colours, const char *shown) {
    struct nl_buf out;
    nl_buf_init(&out, 0);
    const uint8_t *data = (const uint8_t *)line;
    assert_int_equal(nl_run_line(&out, "a | ", data, strlen(line), end_colours), NL_OK);
    assert_int_equal(nl_buf_append(&out, "", 1), NL_OK);
    assert_string_equal((const char *)out.data, shown);
    nl_buf_close(&out);
}

static void test_lines_of_agents(void **state) {
    (void)state;
    expect_line("", true, "a | \n");
    expect_line("x", true, "a | x\n");
    expect_line("dos\r", false, "a | dos\r\n");
    expect_line("1%\r2%\r\r3%", false, "a | 1%\ra | 2%\r\ra | 3%\n");
    expect_line("1%\r\x1b[2K2%", false, "a | 1%\r\x1b[2Ka | 2%\n");
    expect_line("1%\x1b[1G\x1b[0K2%\x1b[7Gx", false, "a | 1%\x1b[1G\x1b[0Ka | 2%\x1b[7Gx\n");
    expect_line("\x1b[1;31mred", true, "a | \x1b[1;31mred\x1b[0m\n");
    expect_line("\x1b[1;31mred", false, "a | \x1b[1;31mred\n");
    expect_line("\x1b[2Kx\x1b[3", true, "a | \x1b[2Kx\x1b[3\n");  // cut off, and no colour
}

static void test_a_table_in_pieces(void **state) {
    (void)state;
    static const char *const TITLES[] = {"A", "B", NULL};
    struct nl_table table;
    char *text = NULL;
    size_t len = 0;
    nl_table_init(&table, TITLES);
    FILE *out = open_memstream(&text, &len);
    const char *cells[] = {"123", "x", "1", "y", "12345", "z"};
    for (size_t i = 0; i < 6; i++) {
        nl_table_add(&table, "%s", cells[i]);
        if (i % 2 == 1) {
            nl_table_flush(&table, out);
            assert_int_equal(table.n_cells, 0);
        }
    }
    fclose(out);
    assert_string_equal(text, "A    B\n123  x\n1    y\n12345  z\n");
    free(text);
    nl_table_close(&table);
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_sizes),           cmocka_unit_test(test_times),
        cmocka_unit_test(test_states),          cmocka_unit_test(test_table),
        cmocka_unit_test(test_lines_of_agents), cmocka_unit_test(test_a_table_in_pieces),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
