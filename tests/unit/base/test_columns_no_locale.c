#include <locale.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
// cmocka needs setjmp.h, stdarg.h, stddef.h and stdint.h first
#include <cmocka.h>

#include "common/term/columns.h"

locale_t __wrap_newlocale(int mask, const char *name, locale_t base) {
    (void)mask, (void)name, (void)base;
    return (locale_t)0;
}

static void characters_stay_whole(void **state) {
    (void)state;
    char out[16];
    assert_int_equal(nl_text_columns("M\xc3\xbcnchen \xf0\x9f\x98\x80"), 9);
    assert_int_equal(nl_text_columns("\x80x\xe6\x9d"), 4);
    nl_text_fit(out, sizeof out, "M\xc3\xbcnchen", 2);
    assert_string_equal(out, "M\xc3\xbc...");
    nl_text_fit(out, 6, "M\xc3\xbcnchen", 40);
    assert_string_equal(out, "M...");
}

int main(void) {
    const struct CMUnitTest tests[] = {cmocka_unit_test(characters_stay_whole)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
