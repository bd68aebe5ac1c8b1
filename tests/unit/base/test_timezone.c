// Time zone names and offsets, and times that are read in a zone.
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>

#include <cmocka.h>

#include "common/base/err.h"
#include "common/config/timezone.h"
#include "common/config/value.h"

#define COUNT(array) (sizeof(array) / sizeof(array)[0])

static void offsets_are_ahead_of_utc(void **state) {
    (void)state;
    static const struct {
        const char *text;
        int32_t minutes;
    } cases[] = {{"UTC", 0},          {"utc+2", 120},  {"UTC-2", -120},   {"GMT+02", 120},
                 {"UTC+5:30", 330},   {"+05:45", 345}, {"-0330", -210},   {"+14", 840},
                 {"UTC-12:00", -720}, {"GMT-0", 0},    {"UTC-00:30", -30}};
    for (size_t i = 0; i < COUNT(cases); i++) {
        int32_t seconds = -1;
        assert_int_equal(nl_timezone_offset(cases[i].text, &seconds), NL_OK);
        assert_int_equal(seconds, cases[i].minutes * 60);
    }
}

static void only_names_and_offsets_exist(void **state) {
    (void)state;
    static const char *const good[] = {"Europe/Berlin", "Etc/GMT+2", "America/Argentina/Salta",
                                       "UTC+2"};
    static const char *const bad[] = {
        "",          "UTC+",        "UTC2",          "UTC+15",  "UTC-13",   "UTC+2:60",
        "UTC+2:3",   "UTC+2:",      "+123",          "+12345",  "UTC+2x",   "CET-1",
        "EST5",      "FOO3",        "Europe",        "Factory", "zone.tab", "localtime",
        "right/UTC", "/etc/passwd", "Europe/../UTC", "2",       "UTC+2.5",  "UTC +2"};
    for (size_t i = 0; i < COUNT(good); i++) {
        assert_true(nl_timezone_exists(good[i]));
    }
    for (size_t i = 0; i < COUNT(bad); i++) {
        if (nl_timezone_exists(bad[i])) {
            fail_msg("accepted: %s", bad[i]);
        }
    }
}

static void expect(const char *text, const char *zone, const char *utc) {
    uint64_t got = 0, wanted = 1;
    bool local;
    assert_int_equal(nl_timezone_parse_time(text, zone, &got), NL_OK);
    assert_int_equal(nl_parse_time(utc, &wanted, &local), NL_OK);
    assert_int_equal(got, wanted);
}

static void times_are_read_in_the_zone(void **state) {
    (void)state;
    uint64_t ms;
    setenv("TZ", "Asia/Tokyo", 1);
    expect("2030-01-15 06:00", "Europe/Berlin", "2030-01-15T05:00Z");
    expect("2030-07-15T06:00:01.5", "Europe/Berlin", "2030-07-15T04:00:01.5Z");
    expect("2030-01-15", "UTC+2", "2030-01-14T22:00Z");
    expect("2030-01-15T06:00Z", "Europe/Berlin", "2030-01-15T06:00Z");
    expect("2030-01-15 06:00 +0300", "Europe/Berlin", "2030-01-15T03:00Z");
    expect("2026-10-25 02:30", "Europe/Berlin", "2026-10-25T00:30Z");  // occurs twice (DST ends)
    expect("2026-10-25 03:00", "Europe/Berlin", "2026-10-25T02:00Z");
    expect("2026-03-29 03:00", "Europe/Berlin", "2026-03-29T01:00Z");
    expect("2040-01-15 12:00", "Europe/Dublin", "2040-01-15T12:00Z");
    expect("2040-07-15 12:00", "Europe/Dublin", "2040-07-15T11:00Z");
    assert_int_equal(nl_timezone_parse_time("2026-03-29 02:30", "Europe/Berlin", &ms), NL_EGAP);
    assert_int_equal(nl_timezone_parse_time("2030-01-15", "Europe/Nowhere", &ms), NL_ENOTFOUND);
    assert_int_equal(nl_timezone_parse_time("2030-02-30", "UTC", &ms), NL_EINVAL);
    assert_string_equal(getenv("TZ"), "Asia/Tokyo");
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(offsets_are_ahead_of_utc),
        cmocka_unit_test(only_names_and_offsets_exist),
        cmocka_unit_test(times_are_read_in_the_zone),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
