// Tests port forwarding targets, the patterns that match them, and the syntax of `forward -L`.
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "common/proto/messages.h"
#include "common/proto/streams.h"
#include "tools/ssh/listeners.h"

static void patterns_match_only_their_targets(void **state) {
    static const struct {
        const char *pattern, *target;
        bool allowed;
    } CASES[] = {
        {"loopback", "LocalHost:1", true},
        {"loopback", "[::1]:65535", true},
        {"loopback", "localhost.example.org:1", false},
        {"loopback", "xlocalhost:1", false},
        {"loopback", "/run/docker.sock", false},
        {"loopback", "localhost:0", false},
        {"loopback", "localhost:65536", false},
        {"*", "/run/a.sock", true},
        {"*", "-o:1", false},
        {"*", "a b:1", false},
        {"*:*", "/run/a:1", false},
        {"*:80", "db:80", true},
        {"*:80", "db:080", false},
        {"*:80", "db:8080", false},
        {"*.example.org:*", "db.example.org:1", true},
        {"*.example.org:*", "badexample.org:1", false},
        {"*.example.org:*", "db.example.org.net:1", false},
        {"/run/a.sock", "/run/a.sock", true},
        {"/run/a.sock", "/run/a.sock/../b", false},
    };
    (void)state;
    for (size_t i = 0; i < sizeof CASES / sizeof *CASES; i++) {
        char *pattern = nl_message_text(CASES[i].pattern);
        assert_true(nl_forward_pattern_ok(pattern));
        if (nl_forward_allows(&pattern, 1, CASES[i].target) != CASES[i].allowed) {
            fail_msg("%s, %s", pattern, CASES[i].target);
        }
    }
    assert_true(nl_forward_allows(NULL, 0, "127.0.0.1:22"));
    assert_false(nl_forward_allows(NULL, 0, "10.0.0.1:22"));
    static const char *const INVALID[] = {"", "db", "10.*:1", "*db:1", "db:1*", ":1", "*::1", "/"};
    for (size_t i = 0; i < sizeof INVALID / sizeof *INVALID; i++) {
        assert_false(nl_forward_pattern_ok(INVALID[i]));
    }
}

static void local_forwards_are_split_as_in_ssh(void **state) {
    static const char *const CASES[][3] = {
        {"80:db:81", "127.0.0.1:80", "db:81"},
        {"*:0:[::1]:81", "*:0", "[::1]:81"},
        {"[::1]:80:/run/a:b", "[::1]:80", "/run/a:b"},
        {"./a:db:81", "./a", "db:81"},
        {"/a:/b", "/a", "/b"},
        {"db:81"},
        {":80:db:81"},
        {"x:db:81"},
        {"65536:db:81"},
        {"80:]:81"},
        {""},
    };
    (void)state;
    for (size_t i = 0; i < sizeof CASES / sizeof *CASES; i++) {
        struct nl_listener l;
        assert_int_equal(nl_listener_parse(CASES[i][0], &l), CASES[i][1] != NULL);
        if (CASES[i][1] != NULL) {
            assert_string_equal(l.local, CASES[i][1]);
            assert_string_equal(l.target, CASES[i][2]);
        }
    }
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(patterns_match_only_their_targets),
        cmocka_unit_test(local_forwards_are_split_as_in_ssh),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
