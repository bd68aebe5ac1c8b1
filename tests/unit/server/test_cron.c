// Tests for cron expressions in real time zones.

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

#include <cmocka.h>

#include "common/base/err.h"
#include "common/config/cron.h"
#include "common/config/timezone.h"

static int64_t utc(const char *text) {
    struct tm tm = {0};
    assert_non_null(strptime(text, "%Y-%m-%d %H:%M", &tm));
    return timegm(&tm);
}

// Checks the next due times after `from`. `wanted` lists them in UTC, separated by ", ".
static void expect(const char *line, const char *zone_name, const char *from, const char *wanted) {
    char error[200], seen[200] = "", text[20];
    struct nl_cron cron;
    struct nl_zone *zone = nl_zone_open(zone_name);
    assert_non_null(zone);
    assert_int_equal(nl_cron_parse(line, &cron, error, sizeof error), NL_OK);
    int64_t t = utc(from);
    while (strlen(seen) < strlen(wanted)) {
        t = nl_cron_next(&cron, nl_zone_offset, zone, t);
        time_t at = t;
        struct tm tm;
        strftime(text, sizeof text, "%Y-%m-%d %H:%M", gmtime_r(&at, &tm));
        snprintf(seen + strlen(seen), sizeof seen - strlen(seen), "%s%s",
                 seen[0] != '\0' ? ", " : "", text);
    }
    nl_zone_close(zone);
    assert_string_equal(seen, wanted);
}

static void test_hours_that_are_left_out_or_doubled(void **state) {
    (void)state;
    expect("30 2 * * *", "Europe/Berlin", "2026-03-28 12:00", "2026-03-29 01:00, 2026-03-30 00:30");
    expect("30 2 * * *", "Europe/Berlin", "2026-10-24 12:00", "2026-10-25 00:30, 2026-10-26 01:30");
    expect("30 * * * *", "Europe/Berlin", "2026-10-25 00:00",
           "2026-10-25 00:30, 2026-10-25 01:30, 2026-10-25 02:30");
    expect("0 */2 * * *", "Europe/Berlin", "2026-03-28 23:30",
           "2026-03-29 02:00, 2026-03-29 04:00");
    expect("0,30 2 * * *", "America/New_York", "2026-03-08 00:00",
           "2026-03-08 07:00, 2026-03-09 06:00");
    expect("30 1 * * *", "America/New_York", "2026-11-01 00:00",
           "2026-11-01 05:30, 2026-11-02 06:30");
    expect("0 0 * * *", "America/Santiago", "2026-09-05 12:00",
           "2026-09-06 04:00, 2026-09-07 03:00");
    expect("15 2 * * *", "Australia/Lord_Howe", "2026-10-03 00:00",
           "2026-10-03 15:30, 2026-10-04 15:15");
    expect("45 1 * * *", "Australia/Lord_Howe", "2026-04-04 00:00",
           "2026-04-04 14:45, 2026-04-05 15:15");
}

static void test_days(void **state) {
    (void)state;
    expect("0 9 * jan-mar mon", "Asia/Kolkata", "2026-03-29 00:00",
           "2026-03-30 03:30, 2027-01-04 03:30");
    expect("0 0 13 * 5", "", "2026-02-01 00:00",
           "2026-02-06 00:00, 2026-02-13 00:00, 2026-02-20 00:00");
    expect("0 0 */2 * 1", "", "2026-06-01 12:00", "2026-06-15 00:00, 2026-06-29 00:00");
    expect("*/35 * * * *", "", "2026-01-01 00:00",
           "2026-01-01 00:35, 2026-01-01 01:00, 2026-01-01 01:35");
    expect("0 0 31 * *", "", "2026-01-31 00:00", "2026-03-31 00:00, 2026-05-31 00:00");
    expect("0 0 29 2 *", "", "2026-01-01 00:00", "2028-02-29 00:00, 2032-02-29 00:00");
    expect("0 12 * * fri-sun", "", "2026-12-24 00:00",
           "2026-12-25 12:00, 2026-12-26 12:00, 2026-12-27 12:00, 2027-01-01 12:00");
    expect("@weekly", "", "2026-12-22 00:00", "2026-12-27 00:00");
    expect("59 23 * * 7", "", "2026-12-22 00:00", "2026-12-27 23:59");
}

static void test_what_never_comes(void **state) {
    (void)state;
    struct nl_cron cron;
    char error[200];
    struct nl_zone *zone = nl_zone_open("Europe/Berlin");
    const char *const never[] = {"0 0 30 2 *", "0 * 31 4,6 *"};
    for (size_t i = 0; i < sizeof never / sizeof never[0]; i++) {
        assert_int_equal(nl_cron_parse(never[i], &cron, error, sizeof error), NL_OK);
        assert_int_equal(nl_cron_next(&cron, nl_zone_offset, zone, utc("2026-01-01 00:00")), 0);
    }
    nl_zone_close(zone);
}

static void test_lines_that_are_wrong(void **state) {
    (void)state;
    struct nl_cron cron;
    char error[200];
    const char *const bad[] = {
        "",          "* * * *",     "* * * * * *", "60 * * * *",  "5/15 * * * *", "* 5-3 * * *",
        "* * 0 * *", "* * * 13 *",  "* * * * 8",   "*/0 * * * *", "a * * * *",    "1, * * * *",
        "@reboot",   "1-* * * * *", "-1 * * * *",  "* * * foo *", "*/100 * * * *"};
    for (size_t i = 0; i < sizeof bad / sizeof bad[0]; i++) {
        error[0] = '\0';
        if (nl_cron_parse(bad[i], &cron, error, sizeof error) != NL_EINVAL || error[0] == '\0') {
            fail_msg("taken: %s", bad[i]);
        }
    }
}

static void test_zones_that_are_none(void **state) {
    (void)state;
    const char *const bad[] = {"Europe/Nowhere", "/etc/passwd", "../../etc/passwd", "+15:00",
                               "CET-1CEST,M3.5.0,M10.5.0/3"};
    for (size_t i = 0; i < sizeof bad / sizeof bad[0]; i++) {
        assert_null(nl_zone_open(bad[i]));
    }
}

static void test_offsets_have_the_iso_sign(void **state) {
    (void)state;
    expect("0 12 * * *", "UTC+2", "2026-01-01 00:00", "2026-01-01 10:00");
    expect("0 12 * * *", "GMT-3:30", "2026-01-01 00:00", "2026-01-01 15:30");
    expect("0 * * * *", "+05:45", "2026-01-01 00:00", "2026-01-01 00:15");
    // IANA's "Etc" zone names invert the sign, so Etc/GMT+2 means UTC-2.
    expect("0 12 * * *", "Etc/GMT+2", "2026-01-01 00:00", "2026-01-01 14:00");
    // A stored schedule may name its zone as a POSIX TZ rule, in which "CET-1" means UTC+1.
    expect("0 12 * * *", "CET-1", "2026-01-01 00:00", "2026-01-01 11:00");
}

// Writes a zone file as `zic -b slim` does. The zone is at UTC+3 until its only transition, on
// 2026-01-01, and follows `rule` afterwards.
static void write_slim_zone(const char *path, const char *rule) {
    static const char FIRST[51] = {'T', 'Z', 'i', 'f', '2', [39] = 1, [43] = 1};
    static const char HEADER[44] = {'T', 'Z', 'i', 'f', '2', [35] = 1, [39] = 2, [43] = 8};
    static const char DATA[] =
        "\0\0\0\0\x69\x55\xb9\0\1"
        "\0\0\x2a\x30\0\0"
        "\0\0\0\0\1\4"
        "OLD\0GMT";
    FILE *file = fopen(path, "w");
    assert_non_null(file);
    fwrite(FIRST, 1, sizeof FIRST, file);
    fwrite(HEADER, 1, sizeof HEADER, file);
    fwrite(DATA, 1, sizeof DATA, file);
    fprintf(file, "\n%s\n", rule);
    assert_int_equal(fclose(file), 0);
}

// Ireland's standard time is its summer time, and its daylight saving time is UTC.
static void test_slim_zone_with_daylight_saving_at_utc(void **state) {
    static const char *const RULES[] = {"IST-1GMT0,M10.5.0,M3.5.0/1",
                                        "<+01>-1<+00>0,M10.5.0,M3.5.0/1"};
    char dir[] = "/tmp/nl-zones-XXXXXX", path[64];
    (void)state;
    assert_non_null(mkdtemp(dir));
    snprintf(path, sizeof path, "%s/Slim", dir);
    setenv("TZDIR", dir, 1);
    for (size_t i = 0; i < sizeof RULES / sizeof RULES[0]; i++) {
        write_slim_zone(path, RULES[i]);
        expect("0 12 * * *", "Slim", "2025-12-31 00:00", "2025-12-31 09:00, 2026-01-01 12:00");
        expect("30 0,2 * * *", "Slim", "2027-03-28 00:00",
               "2027-03-28 00:30, 2027-03-28 01:30, 2027-03-28 23:30");
        expect("30 0,2 * * *", "Slim", "2027-10-30 23:00",
               "2027-10-30 23:30, 2027-10-31 02:30, 2027-11-01 00:30");
    }
    unsetenv("TZDIR");
    unlink(path);
    rmdir(dir);
    // The usual files of Debian list the transitions only until 2037.
    expect("0 12 15 1,7 *", "Europe/Dublin", "2040-01-01 00:00",
           "2040-01-15 12:00, 2040-07-15 11:00");
}

// In the weekday mask, bit 0 is Sunday.
static void test_weekday_ranges(void **state) {
    (void)state;
    static const struct {
        const char *field;
        uint32_t days;
    } cases[] = {
        {"0-0", 0x01},     {"sun-sun", 0x01}, {"7-7", 0x01},       {"7-0", 0x01},
        {"0-0/2", 0x01},   {"0-7", 0x7f},     {"mon-sun", 0x7f},   {"sun-sat", 0x7f},
        {"fri-sun", 0x61}, {"5-7", 0x61},     {"6-0", 0x41},       {"1-7/2", 0x2b},
        {"*/2", 0x55},     {"*/7", 0x01},     {"fri-sun/2", 0x21}, {"MON-wed,6", 0x4e},
    };
    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        char line[64], error[200];
        struct nl_cron cron;
        snprintf(line, sizeof line, "0 0 * * %s", cases[i].field);
        if (nl_cron_parse(line, &cron, error, sizeof error) != NL_OK ||
            cron.weekdays != cases[i].days) {
            fail_msg("wrong days for %s", cases[i].field);
        }
    }
}

// Reversed ranges are refused. cronie, the common cron daemon, accepts them but never runs them, or
// runs minutes 5 to 7 for "5-0".
static void test_reversed_ranges_are_refused(void **state) {
    (void)state;
    const char *const lines[] = {"5-0 * * * *", "0 22-2 * * *", "0 0 * nov-feb *",
                                 "0 0 * * sat-mon", "0 0 * * 7-1"};
    for (size_t i = 0; i < sizeof lines / sizeof lines[0]; i++) {
        char error[200];
        struct nl_cron cron;
        assert_int_equal(nl_cron_parse(lines[i], &cron, error, sizeof error), NL_EINVAL);
    }
}

static void test_a_long_list_is_one_field(void **state) {
    (void)state;
    char minutes[200] = "0", line[220], error[200];
    struct nl_cron cron;
    for (int i = 1; i < 60; i++) {
        snprintf(minutes + strlen(minutes), sizeof minutes - strlen(minutes), ",%d", i);
    }
    snprintf(line, sizeof line, "%s * * * *", minutes);
    assert_int_equal(nl_cron_parse(line, &cron, error, sizeof error), NL_OK);
    assert_int_equal(cron.minutes, ((uint64_t)1 << 60) - 1);
    snprintf(line, sizeof line, "%.130s * * *", minutes);
    assert_int_equal(nl_cron_parse(line, &cron, error, sizeof error), NL_EINVAL);
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_hours_that_are_left_out_or_doubled),
        cmocka_unit_test(test_days),
        cmocka_unit_test(test_offsets_have_the_iso_sign),
        cmocka_unit_test(test_slim_zone_with_daylight_saving_at_utc),
        cmocka_unit_test(test_weekday_ranges),
        cmocka_unit_test(test_reversed_ranges_are_refused),
        cmocka_unit_test(test_a_long_list_is_one_field),
        cmocka_unit_test(test_what_never_comes),
        cmocka_unit_test(test_lines_that_are_wrong),
        cmocka_unit_test(test_zones_that_are_none),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
