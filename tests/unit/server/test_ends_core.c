// Whose ends a client still has to be told: nobody forgotten, nobody told twice, a bound, and a
// client that doesn't read.
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <string.h>

#include <cmocka.h>

#include "common/base/err.h"
#include "server/output/ends_core.h"

static struct nl_ends ends;

static struct nl_end *add(const char *id) {
    struct nl_end *end = NULL;
    assert_int_equal(nl_ends_add(&ends, id, &end), NL_OK);
    assert_string_equal(end->id, id);
    return end;
}

// The ids to be looked at, in order.
static void expect_changed(const char *want) {
    char got[200] = "";
    for (struct nl_end *end = nl_ends_first(&ends); end != NULL; end = end->next) {
        size_t len = strlen(got);
        snprintf(got + len, sizeof got - len, "%s%s", len > 0 ? " " : "", end->id);
    }
    assert_string_equal(got, want);
}

static int setup(void **state) {
    (void)state;
    nl_ends_init(&ends, 3);
    return 0;
}

static int teardown(void **state) {
    (void)state;
    while (nl_ends_any(&ends) != NULL) {
        nl_ends_remove(nl_ends_any(&ends));
    }
    assert_int_equal(ends.count, 0);
    return 0;
}

// A task may have ended before anybody listened: each is looked at once at least.
static void each_is_looked_at(void **state) {
    (void)state;
    struct nl_end *a = add("a"), *b = add("b");
    expect_changed("a b");
    nl_ends_not_yet(a);
    nl_ends_not_yet(b);
    expect_changed("");
    assert_int_equal(ends.count, 2);
    assert_non_null(nl_ends_any(&ends));
}

static void changes_in_their_order(void **state) {
    (void)state;
    struct nl_end *a = add("a"), *b = add("b"), *c = add("c");
    nl_ends_not_yet(a);
    nl_ends_not_yet(b);
    nl_ends_not_yet(c);
    nl_ends_not_yet(c);  // again changes nothing
    nl_ends_changed(c);
    nl_ends_changed(a);
    nl_ends_changed(c);
    expect_changed("c a");
    nl_ends_remove(c);
    expect_changed("a");
    nl_ends_remove(b);  // one that waits
    expect_changed("a");
    nl_ends_remove(a);
    assert_null(nl_ends_first(&ends));
    assert_null(nl_ends_any(&ends));
}

static void bounded(void **state) {
    (void)state;
    struct nl_end *end = NULL, *first = add("a");
    add("a");  // asked for twice, told twice
    add("b");
    assert_int_equal(nl_ends_add(&ends, "c", &end), NL_EFULL);
    assert_null(end);
    nl_ends_remove(first);
    add("c");
    expect_changed("a b c");
}

static void slow_client(void **state) {
    (void)state;
    assert_false(nl_ends_too_slow(&ends, UINT64_MAX, 1000));
    nl_ends_blocked(&ends, 5000);
    nl_ends_blocked(&ends, 5900);  // still
    assert_false(nl_ends_too_slow(&ends, 5999, 1000));
    assert_true(nl_ends_too_slow(&ends, 6000, 1000));
    nl_ends_sent(&ends);
    assert_false(nl_ends_too_slow(&ends, 9000, 1000));
    nl_ends_blocked(&ends, 9000);
    assert_false(nl_ends_too_slow(&ends, 9999, 1000));
    nl_ends_sent(&ends);
    nl_ends_blocked(&ends, 0);  // the clock may begin there
    assert_true(nl_ends_too_slow(&ends, 1001, 1000));
}

int main(void) {
#define TEST(f) cmocka_unit_test_setup_teardown(f, setup, teardown)
    const struct CMUnitTest tests[] = {
        TEST(each_is_looked_at),
        TEST(changes_in_their_order),
        TEST(bounded),
        TEST(slow_client),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
