// Tests for account lookups through getent. The real getent runs unless a test sets a fake output.
#include <errno.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <string.h>
// cmocka needs setjmp.h, stdarg.h, stddef.h and stdint.h first
#include <cmocka.h>

#include "common/base/child.h"
#include "common/base/err.h"
#include "common/static/accounts.h"

static struct {
    const char *output;  // NULL: run the real program
    int result;
    unsigned calls;
    char arguments[300];
} getent;

int __real_nl_child_output(const struct nl_child *child, char **ret, size_t *len, int *code);

int __wrap_nl_child_output(const struct nl_child *child, char **ret, size_t *len, int *code) {
    getent.calls++;
    snprintf(getent.arguments, sizeof getent.arguments, "%s %s", child->argv[1], child->argv[2]);
    if (getent.output == NULL) {
        return __real_nl_child_output(child, ret, len, code);
    }
    *ret = strdup(getent.output);
    *len = strlen(getent.output);
    return getent.result;
}

static void answer(int result, const char *output) {
    getent.result = result;
    getent.output = output;
    getent.calls = 0;
}

static struct passwd entry, *found;
static char text[4096];

static int find(const char *name) {
    return nl_static_getpwnam_r(name, &entry, text, sizeof text, &found);
}

static void assert_root_is_as_in_libc(void) {
    gid_t ours[64], theirs[64];
    int n_ours = 64, n_theirs = 64;
    assert_int_equal(find("root"), 0);
    assert_ptr_equal(found, &entry);
    assert_string_equal(entry.pw_dir, getpwnam("root")->pw_dir);
    assert_int_equal(nl_static_getgrouplist("root", 7, ours, &n_ours),
                     getgrouplist("root", 7, theirs, &n_theirs));
    assert_memory_equal(ours, theirs, (size_t)n_theirs * sizeof *ours);
    assert_int_equal(find("no-such-user"), 0);
    assert_null(found);
}

static void real_getent(void **state) {
    (void)state;
    answer(NL_OK, NULL);
    assert_root_is_as_in_libc();
    assert_string_equal(nl_static_getgrgid(0)->gr_name, "root");
    assert_string_equal(nl_static_getpwuid(0)->pw_name, "root");
}

static void files_without_getent(void **state) {
    (void)state;
    answer(NL_ENOTFOUND, "");
    assert_root_is_as_in_libc();
    assert_int_equal(nl_static_getgrnam("root")->gr_gid, 0);
    assert_null(nl_static_getgrnam("no-such-group"));
}

static void directory_users(void **state) {
    (void)state;
    answer(NL_OK, "ann@example.org:*:70001:70002:Ann:/home/ann:/bin/bash\n");
    assert_int_equal(find("ANN"), 0);
    assert_string_equal(getent.arguments, "passwd ANN");
    assert_string_equal(found->pw_name, "ann@example.org");
    assert_int_equal(found->pw_uid, 70001);
    assert_int_equal(nl_static_getpwnam_r("ann", &entry, text, 8, &found), ERANGE);
    assert_null(found);
}

static void names_are_never_ids_or_options(void **state) {
    (void)state;
    static const char *const NAMES[] = {"0", "+0", " 0", "00", "-s", "--help", ""};
    answer(NL_OK, "root:x:0:0::/root:/bin/sh\n");
    for (size_t i = 0; i < sizeof NAMES / sizeof *NAMES; i++) {
        assert_int_equal(find(NAMES[i]), 0);
        assert_null(found);
    }
    assert_int_equal(getent.calls, 0);
}

static void bad_answers_name_no_user(void **state) {
    (void)state;
    static const struct {
        const char *output;
        int result, error;
    } CASES[] = {
        {"", NL_ETIMEOUT, ETIMEDOUT}, {"", NL_EPERM, EIO},   {"ann:x:7", NL_OK, EIO},
        {"+ann::::::\n", NL_OK, 0},   {"usage\n", NL_OK, 0}, {"ann:x:::::\n", NL_OK, 0},
    };
    for (size_t i = 0; i < sizeof CASES / sizeof *CASES; i++) {
        answer(CASES[i].result, CASES[i].output);
        assert_int_equal(find("ann"), CASES[i].error);
        assert_null(found);
    }
}

static void root_needs_no_directory_service(void **state) {
    (void)state;
    answer(NL_ETIMEOUT, "");
    assert_int_equal(nl_static_getpwuid_r(0, &entry, text, sizeof text, &found), 0);
    assert_string_equal(found->pw_name, "root");
    assert_int_equal(getent.calls, 0);
}

static void group_lists(void **state) {
    (void)state;
    gid_t groups[3];
    int n = 2;
    answer(NL_OK, "ann 5                 10 20 4000000000\n");
    assert_int_equal(nl_static_getgrouplist("ann 5", 20, groups, &n), -1);
    assert_int_equal(n, 3);
    assert_int_equal(nl_static_getgrouplist("ann 5", 20, groups, &n), 3);
    assert_memory_equal(groups, ((gid_t[]){20, 10, 4000000000}), sizeof groups);

    static const char *const BAD[] = {"bob 1\n", "anna 1\n", "ann -1\n", "ann 4294967296\n",
                                      "ann 1x\n"};
    for (size_t i = 0; i < sizeof BAD / sizeof *BAD; i++) {
        answer(NL_OK, BAD[i]);
        n = 3;
        assert_int_equal(nl_static_getgrouplist("ann", 20, groups, &n), -1);
        assert_int_equal(errno, EIO);
        assert_int_equal(n, 0);
    }
}

static void copies_ask_once_for_each_owner(void **state) {
    (void)state;
    answer(NL_OK, "");
    for (uid_t i = 0; i < 1000; i++) {
        assert_null(nl_static_getpwuid(70000 + i % 50));
        assert_null(nl_static_getgrgid(70000 + i % 50));
    }
    assert_int_equal(getent.calls, 100);
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(real_getent),
        cmocka_unit_test(files_without_getent),
        cmocka_unit_test(directory_users),
        cmocka_unit_test(names_are_never_ids_or_options),
        cmocka_unit_test(bad_answers_name_no_user),
        cmocka_unit_test(root_needs_no_directory_service),
        cmocka_unit_test(group_lists),
        cmocka_unit_test(copies_ask_once_for_each_owner),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
