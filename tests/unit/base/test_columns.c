#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
// cmocka needs setjmp.h, stdarg.h, stddef.h and stdint.h first
#include <cmocka.h>

#include "common/term/columns.h"

static void columns(void **state) {
    (void)state;
    assert_int_equal(nl_text_columns(""), 0);
    assert_int_equal(nl_text_columns("web-1"), 5);
    assert_int_equal(nl_text_columns("M\xc3\xbcnchen"), 7);
    assert_int_equal(nl_text_columns("\xe6\x9d\xb1\xe4\xba\xac"), 4);  // two wide characters
    // "e" with a combining accent
    assert_int_equal(nl_text_columns("e\xcc\x81"), 1);
    assert_int_equal(nl_text_columns("a\xff\xc3"), 3);  // invalid UTF-8
}

static void fits(void **state) {
    (void)state;
    char out[16];
    nl_text_fit(out, sizeof out, "short", 5);
    assert_string_equal(out, "short");
    nl_text_fit(out, sizeof out, "longer", 5);
    assert_string_equal(out, "longe...");
    nl_text_fit(out, sizeof out, "a\xe6\x9d\xb1\xe4\xba\xac", 4);  // a wide character is not split
    assert_string_equal(out, "a\xe6\x9d\xb1...");
    nl_text_fit(out, 8, "M\xc3\xbcnchen", 40);  // limited by the buffer size, not the width
    assert_string_equal(out, "M\xc3\xbcn...");
}

static void appended(void **state) {
    (void)state;
    char text[12] = "";
    nl_text_append(text, sizeof text, "exit 1");
    nl_text_append(text, sizeof text, "; ok");
    assert_string_equal(text, "exit 1; ok");
    nl_text_append(text, sizeof text, "xy");
    assert_string_equal(text, "exit 1; ...");
    char wide[9] = "ab";
    nl_text_append(wide, sizeof wide, "\xe6\x9d\xb1\xe4\xba\xac!");
    assert_string_equal(wide, "ab\xe6\x9d\xb1...");
}

int main(void) {
    const struct CMUnitTest tests[] = {cmocka_unit_test(columns), cmocka_unit_test(fits),
                                       cmocka_unit_test(appended)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
