#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
// cmocka needs setjmp.h, stdarg.h, stddef.h and stdint.h first
#include <cmocka.h>

#include "common/base/err.h"
#include "common/config/value.h"

struct row {
    const char *text;
    uint64_t value;  // BAD: refused
};
#define BAD UINT64_MAX

static void try_all(const struct row *rows, int (*parse)(const char *text, uint64_t *ret)) {
    for (; rows->text != NULL; rows++) {
        uint64_t value = 7;
        int rv = parse(rows->text, &value);
        if (rv != (rows->value == BAD ? NL_EINVAL : NL_OK)) {
            fail_msg("'%s': %d", rows->text, rv);
        }
        if (value != (rows->value == BAD ? 7 : rows->value)) {
            fail_msg("'%s' is %llu", rows->text, (unsigned long long)value);
        }
    }
}

static void durations(void **state) {
    (void)state;
    static const struct row rows[] = {{"0", 0},
                                      {"300", 300000},
                                      {"250ms", 250},
                                      {"10s", 10000},
                                      {"5m", 300000},
                                      {"5min", 300000},
                                      {"1h30m", 5400000},
                                      {"1h 30m", 5400000},
                                      {"1.5h", 5400000},
                                      {"2d", 172800000},
                                      {"1D", 86400000},
                                      {"0.5s", 500},
                                      {"2 days", 172800000},
                                      {"1h30m5s1ms", 5405001},
                                      {"30m1h", BAD},
                                      {"1h30", BAD},
                                      {"1m1m", BAD},
                                      {"", BAD},
                                      {"s", BAD},
                                      {"-1s", BAD},
                                      {"1.s", BAD},
                                      {".5s", BAD},
                                      {"1.2.3s", BAD},
                                      {"0.1ms", BAD},
                                      {"1x", BAD},
                                      {"1s,", BAD},
                                      {"213503982335d", BAD},
                                      {NULL, 0}};
    try_all(rows, nl_parse_duration_ms);
}

static void sizes(void **state) {
    (void)state;
    static const struct row rows[] = {{"0", 0},
                                      {"4096", 4096},
                                      {"4096B", 4096},
                                      {"64K", 65536},
                                      {"64KB", 65536},
                                      {"64KiB", 65536},
                                      {"512m", 512ull << 20},
                                      {"64MB", 64ull << 20},
                                      {"1g", 1ull << 30},
                                      {"1.5GiB", 3ull << 29},
                                      {"2 TB", 2ull << 40},
                                      {"1e3", BAD},
                                      {"1.5B", BAD},
                                      {"16777216TiB", BAD},
                                      {"99999999999999999999999999", BAD},
                                      {"MB", BAD},
                                      {"1P", BAD},
                                      {NULL, 0}};
    try_all(rows, nl_parse_size);
}

static void times(void **state) {
    (void)state;
    static const struct {
        const char *text;
        uint64_t seconds;  // 0: refused
        bool local;
    } rows[] = {{"2026-11-24T06:00:00Z", 1795500000, false},
                {"2026-11-24 06:00:00Z", 1795500000, false},
                {"2026-11-24T07:00:00+01:00", 1795500000, false},
                {"2026-11-24 07:00 +0100", 1795500000, false},
                {"2026-11-24T04:00-02", 1795500000, false},
                {"2026-11-24 06:00", 1795492800, true},
                {"2026-11-24", 1795471200, true},
                {"2026-02-30T00:00:00Z", 0, false},
                {"2026-11-24T06:00:00+1:00", 0, false},
                {"2026-11-24T06:00:00+01:", 0, false},
                {"2026-11-24T06:00:00+15:00", 0, false},
                {"2026-11-24T", 0, false},
                {"06:00", 0, false},
                {"2026-11-24T06:00:00 UTC", 0, false},
                {"2026-11-24T06:00:00.Z", 0, false},
                {"2026-11-24T06:00.5Z", 0, false},
                {"tomorrow", 0, false}};
    setenv("TZ", "EET-2", 1);
    tzset();
    for (size_t i = 0; i < sizeof rows / sizeof rows[0]; i++) {
        uint64_t ms = 0;
        bool local = false;
        int rv = nl_parse_time(rows[i].text, &ms, &local);
        if (rv != (rows[i].seconds == 0 ? NL_EINVAL : NL_OK) || ms != rows[i].seconds * 1000 ||
            local != rows[i].local) {
            fail_msg("'%s': %d, %llu", rows[i].text, rv, (unsigned long long)ms / 1000);
        }
    }
    unsetenv("TZ");
    uint64_t ms = 0;
    bool local = false;
    assert_int_equal(nl_parse_time("2026-11-24T06:00:00.0429Z", &ms, &local), NL_OK);
    assert_true(ms == 1795500000042);
}

static void booleans(void **state) {
    (void)state;
    static const char *const yes[] = {"true", "True", "YES", "on", "1"};
    static const char *const no[] = {"false", "No", "OFF", "0"};
    bool value = false;
    for (size_t i = 0; i < sizeof yes / sizeof yes[0]; i++) {
        value = false;
        assert_int_equal(nl_parse_bool(yes[i], &value), NL_OK);
        assert_true(value);
    }
    for (size_t i = 0; i < sizeof no / sizeof no[0]; i++) {
        value = true;
        assert_int_equal(nl_parse_bool(no[i], &value), NL_OK);
        assert_false(value);
    }
    assert_int_equal(nl_parse_bool("", &value), NL_EINVAL);
    assert_int_equal(nl_parse_bool("2", &value), NL_EINVAL);
}

static void addresses(void **state) {
    (void)state;
    static const char *const good[][2] = {{"h", "h:7000"},
                                          {"h:1", "h:1"},
                                          {"h:1/", "h:1"},
                                          {"10.0.0.1", "10.0.0.1:7000"},
                                          {"[::1]", "[::1]:7000"},
                                          {"::1", "[::1]:7000"},
                                          {"[fe80::1%eth0]:9", "[fe80::1%eth0]:9"},
                                          {"dns", "dns:7000"}};
    static const char *const bad[] = {"",        "/",   ":1",       "h:", "h:0",
                                      "h:65536", "a b", "http://h", "h,"};
    for (size_t i = 0; i < sizeof good / sizeof good[0]; i++) {
        char *address = NULL;
        if (nl_complete_address(good[i][0], 7000, &address) != NL_OK) {
            fail_msg("'%s' is refused", good[i][0]);
        }
        assert_string_equal(address, good[i][1]);
        free(address);
    }
    for (size_t i = 0; i < sizeof bad / sizeof bad[0]; i++) {
        char *address = NULL;
        if (nl_complete_address(bad[i], 7000, &address) != NL_EINVAL) {
            fail_msg("'%s' is taken", bad[i]);
        }
    }
}

int main(void) {
    const struct CMUnitTest tests[] = {cmocka_unit_test(durations), cmocka_unit_test(sizes),
                                       cmocka_unit_test(times), cmocka_unit_test(booleans),
                                       cmocka_unit_test(addresses)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
