#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
// cmocka.h needs the four headers above to be included first.
#include <cmocka.h>
#include <errno.h>
#include <string.h>

#include "common/base/safe_text.h"

#define TOKEN "tdwpdf775oalpawxkpmcmj2wjp"

static void paths_show_only_what_is_no_secret(void **state) {
    (void)state;
    static const struct {
        const char *path, *as_file, *as_dir;
    } cases[] = {
        {"", "", ""},
        {"/", "/", "/"},
        {"/proc/self/", "/proc/self/", "/proc/self/"},
        {"/dev/null", "/dev/null", "/dev/null"},
        {"/proc/typo/ca.pem", "/proc/typo/ca.pem", "/proc/typo/ca.pem"},
        {"missing.key", "missing.key", "missing.key"},
        {"/proc/hunter2", "/proc/[name not shown]", "/proc/hunter2"},
        {"hunter2", "[path not shown]", "[path not shown]"},
        {"/kX9+q2/sT4w==", "[path not shown]", "[path not shown]"},
        {TOKEN "/ca.pem", "[path not shown]", "[path not shown]"},
        {"/proc/" TOKEN ".token", "/proc/[name not shown]", "/proc/[name not shown]"},
    };
    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        errno = EDOM;
        assert_string_equal(nl_safe_path(cases[i].path).s, cases[i].as_file);
        assert_string_equal(nl_safe_dir(cases[i].path).s, cases[i].as_dir);
        assert_int_equal(errno, EDOM);
    }
}

static void overlong_path_is_hidden(void **state) {
    (void)state;
    char path[2 * PATH_MAX] = "/proc/";
    memset(path + 6, 'a', sizeof path - 7);
    assert_string_equal(nl_safe_path(path).s, "/proc/[name not shown]");
}

static void host_that_resembles_a_token_is_hidden(void **state) {
    (void)state;
    assert_string_equal(nl_safe_host("n1.nodes.example.org:7000"), "n1.nodes.example.org:7000");
    assert_string_equal(nl_safe_host(TOKEN ":7000"), "[name not shown]");
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(paths_show_only_what_is_no_secret),
        cmocka_unit_test(overlong_path_is_hidden),
        cmocka_unit_test(host_that_resembles_a_token_is_hidden),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
