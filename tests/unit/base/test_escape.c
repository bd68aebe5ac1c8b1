#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
// cmocka needs setjmp.h, stdarg.h, stddef.h and stdint.h first
#include <cmocka.h>

#include "common/term/escape.h"

static void in_one_line(void **state) {
    (void)state;
    static const char *const rows[][2] = {
        {"", ""},
        {"plain \xc3\xa4 \xe2\x82\xac", "plain \xc3\xa4 \xe2\x82\xac"},
        {"a\nb\tc", "a\\nb\\tc"},
        {"\x1b[2J\r\x7f", "\\x1b[2J\\x0d\\x7f"},
        {"\xc2\x9b"
         "31m",
         "\\u009b31m"},
        {"\xe2\x80\xae"
         "gnp\xe2\x81\xa6\xd8\x9c",
         "\\u202egnp\\u2066\\u061c"},
        {"\xe2\x80\x94 dash", "\xe2\x80\x94 dash"},
    };
    for (size_t i = 0; i < sizeof rows / sizeof rows[0]; i++) {
        char *shown = nl_text_escaped(rows[i][0]);
        assert_string_equal(shown, rows[i][1]);
        free(shown);
    }
}

static void lines(void **state) {
    (void)state;
    char *text = NULL;
    size_t len = 0;
    FILE *out = open_memstream(&text, &len);
    nl_print_escaped(out, "echo a\nstate      completed\x1b\n", 4);
    fclose(out);
    assert_string_equal(text, "echo a\n    state      completed\\x1b\n");
    free(text);
}

int main(void) {
    const struct CMUnitTest tests[] = {cmocka_unit_test(in_one_line), cmocka_unit_test(lines)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
