// Tests for parsing Docker option values: ports, volumes, restart policies and times.
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include <cmocka.h>

#include "common/docker/values.h"

#define COUNT(list) (sizeof(list) / sizeof(list)[0])

static void ports(void **state) {
    (void)state;
    static const struct {
        const char *text;
        struct nl_docker_ports p;
    } rows[] = {
        {"80", {"", "tcp", 80, 80, 0, 0}},
        {"53/UDP", {"", "udp", 53, 53, 0, 0}},
        {"36412/sctp", {"", "sctp", 36412, 36412, 0, 0}},
        {":80", {"", "tcp", 80, 80, 0, 0}},
        {"0:80", {"", "tcp", 80, 80, 0, 0}},
        {"8080:80", {"", "tcp", 80, 80, 8080, 8080}},
        {"127.0.0.1:8080:80/tcp", {"127.0.0.1", "tcp", 80, 80, 8080, 8080}},
        {"127.0.0.1::80", {"127.0.0.1", "tcp", 80, 80, 0, 0}},
        {"[::1]:8080:80", {"::1", "tcp", 80, 80, 8080, 8080}},
        {"8000-8010", {"", "tcp", 8000, 8010, 0, 0}},
        {"8000-8010:8000-8010", {"", "tcp", 8000, 8010, 8000, 8010}},
        {"[::1]:9000-9001:80-81/udp", {"::1", "udp", 80, 81, 9000, 9001}},
        {"8000-8010:80", {"", "tcp", 80, 80, 8000, 8010}},  // any free host port in the range
        {"1-1000:1001-2000", {"", "tcp", 1001, 2000, 1, 1000}},
    };
    for (size_t i = 0; i < COUNT(rows); i++) {
        const struct nl_docker_ports *want = &rows[i].p;
        struct nl_docker_ports p;
        if (!nl_docker_ports_parse(rows[i].text, &p) || strcmp(p.address, want->address) != 0 ||
            strcmp(p.protocol, want->protocol) != 0 || p.first != want->first ||
            p.last != want->last || p.host_first != want->host_first ||
            p.host_last != want->host_last) {
            fail_msg("'%s' is taken for something else, or refused", rows[i].text);
        }
    }
    static const char *const bad[] = {
        "",          "0",           "65536",         "80/icmp",     "80/",       "a:80",
        "8080:",     "8010-8000",   "80-",           "-80",         "90:80-81",  "80-81:90-92",
        "1-1001",    "0-5",         "0-5:80-85",     "x!y:8080:80", "80-90-100", "999999",
        "1:2:3:4:5", "8000-8010:a", "8080:80/tcp/x", "8080 :80",    "+80",       "80:70000",
    };
    for (size_t i = 0; i < COUNT(bad); i++) {
        struct nl_docker_ports p;
        if (nl_docker_ports_parse(bad[i], &p)) {
            fail_msg("'%s' is taken for ports", bad[i]);
        }
    }
}

static void volumes(void **state) {
    (void)state;
    static const struct {
        const char *text;
        bool good;
    } rows[] = {
        {"/on/host:/inside", true},
        {"/on/host:/inside:ro", true},
        {"/a:/b:z", true},
        {"/a:/b:ro,Z", true},
        {"data:/var/lib", true},
        {"data_1.x-y:/b:rw,nocopy", true},
        {"/inside", true},
        {"d:/b", false},
        {"-data:/b", false},
        {"./data:/b", false},
        {"data:b", false},
        {"/a:/b:", false},
        {"/a:/b:ro,", false},
        {"/a:/b:zz", false},
        {"/a:/b:ro:rw", false},
        {"da/ta:/b", false},
        {"/a/../b:/c", false},
        {"data:/b/..", false},
        {"", false},
        {"data", false},
        {":/b", false},
    };
    for (size_t i = 0; i < COUNT(rows); i++) {
        if (nl_docker_volume_ok(rows[i].text) != rows[i].good) {
            fail_msg("'%s' is %s", rows[i].text, rows[i].good ? "refused" : "accepted");
        }
    }
    assert_true(nl_docker_volume_is_anonymous("/inside"));
    assert_false(nl_docker_volume_is_anonymous("data:/inside"));
}

static void restarts(void **state) {
    (void)state;
    static const struct {
        const char *text, *name;
        uint32_t tries;
    } rows[] = {
        {"no", "no", 0},
        {"always", "always", 0},
        {"unless-stopped", "unless-stopped", 0},
        {"on-failure", "on-failure", 0},
        {"on-failure:3", "on-failure", 3},
    };
    struct nl_docker_restart r;
    for (size_t i = 0; i < COUNT(rows); i++) {
        assert_true(nl_docker_restart_parse(rows[i].text, &r));
        assert_string_equal(r.name, rows[i].name);
        assert_int_equal(r.tries, rows[i].tries);
    }
    static const char *const bad[] = {
        "",
        "yes",
        "always:3",
        "on-failure:",
        "on-failure:x",
        "on-failure:-1",
        "on-failure:4294967299",
    };
    for (size_t i = 0; i < COUNT(bad); i++) {
        assert_false(nl_docker_restart_parse(bad[i], &r));
    }
}

static void times(void **state) {
    (void)state;
    const uint64_t now = 1795500000000;  // 2026-11-24T06:00:00Z
    static const struct {
        const char *text;
        uint64_t ms;  // 0: refused
        bool local;
    } rows[] = {
        {"0s", 1795500000000, false},
        {"90", 1795499910000, false},
        {"1m30s", 1795499910000, false},
        {"42m", 1795497480000, false},
        {"100000d", 1, false},
        {"0", 1, false},
        {"1795500000", 1795500000000, false},
        {"1795500000.5", 1795500000500, false},
        {"1795500000.123456789", 1795500000123, false},
        {"2026-11-24T06:00:00Z", 1795500000000, false},
        {"2026-11-24T06:00:00.123456789Z", 1795500000123, false},
        {"2026-11-24T07:00:00.5+01:00", 1795500000500, false},
        {"2026-11-24T08:00:00", 1795500000000, true},
        {"2026-11-24T08:00:00.25", 1795500000250, true},
        {"2026-11-24T08:00", 1795500000000, true},
        {"2026-11-24Z", 1795478400000, false},
        {"2026-11-24", 1795471200000, true},
        {"2026-11-24T06:00:00.Z", 0, false},
        {"1795500000.", 0, false},
        {"1795500000.5x", 0, false},
        {"-5m", 0, false},
        {"yesterday", 0, false},
        {"", 0, false},
    };
    setenv("TZ", "EET-2", 1);
    tzset();
    for (size_t i = 0; i < COUNT(rows); i++) {
        uint64_t ms = 0;
        bool local = false, ok = nl_docker_time_parse(rows[i].text, now, &ms, &local);
        if (ok != (rows[i].ms > 0) || (ok && (ms != rows[i].ms || local != rows[i].local))) {
            fail_msg("'%s': %d, %llu", rows[i].text, ok, (unsigned long long)ms);
        }
    }
    unsetenv("TZ");
}

static void tails(void **state) {
    (void)state;
    uint64_t lines = 7;
    bool all = false;
    assert_true(nl_docker_tail_parse("all", &lines, &all));
    assert_true(all && lines == 0);
    assert_true(nl_docker_tail_parse("0", &lines, &all));
    assert_true(!all && lines == 0);
    assert_true(nl_docker_tail_parse("20", &lines, &all));
    assert_true(!all && lines == 20);
    assert_false(nl_docker_tail_parse("", &lines, &all));
    assert_false(nl_docker_tail_parse("some", &lines, &all));
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(ports), cmocka_unit_test(volumes), cmocka_unit_test(restarts),
        cmocka_unit_test(times), cmocka_unit_test(tails),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
