// Tests for rewriting an existing configuration file.
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdlib.h>

#include <cmocka.h>

#include "common/contexts/conf.h"

static void expect(const char *text, const char *more, const char *want) {
    char *got = nl_conf_with(text, more);
    assert_non_null(got);
    assert_string_equal(got, want);
    free(got);
}

static void keeps_what_people_wrote(void **state) {
    (void)state;
    expect("# mine\nmembers = a\n\nretention-time = 1h\n", "members = b\n",
           "# mine\n\nretention-time = 1h\nmembers = b\n");
}

static void knows_keys_however_they_are_written(void **state) {
    (void)state;
    expect("  members=a\nmember = x\nmembers-too = y", "members = b\n",
           "member = x\nmembers-too = y\nmembers = b\n");
    expect("#members = a\n", "members = b\n", "#members = a\nmembers = b\n");
    expect("a = 1\r\nb = 2\r\n", "a = 3\n", "b = 2\r\na = 3\n");
}

static void takes_empty_ones(void **state) {
    (void)state;
    expect("", "a = 1\n", "a = 1\n");
    expect("a = 1\n", "", "a = 1\n");
}

static void removes_one_key(void **state) {
    (void)state;
    char *got = nl_conf_without("# a = 0\na = 1\nab = 2\n", "a");
    assert_string_equal(got, "# a = 0\nab = 2\n");
    free(got);
}

static void finds_a_number(void **state) {
    (void)state;
    assert_int_equal(nl_conf_number("#node-id = 1\nnode-id-x = 2\n node-id = 37\n", "node-id"), 37);
    assert_int_equal(nl_conf_number("node-id=\"5\"", "node-id"), 5);
    assert_int_equal(nl_conf_number("node = 1\n", "node-id"), 0);
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(keeps_what_people_wrote),
        cmocka_unit_test(knows_keys_however_they_are_written),
        cmocka_unit_test(takes_empty_ones),
        cmocka_unit_test(removes_one_key),
        cmocka_unit_test(finds_a_number),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
