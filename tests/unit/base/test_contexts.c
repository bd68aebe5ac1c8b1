// Tests for parsing a node's address and ports, and for reading and writing the node file.
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include <cmocka.h>

#include "common/base/err.h"
#include "common/base/fs.h"
#include "common/contexts/node_address.h"
#include "common/contexts/node_file.h"

static void expect_place(const char *text, const char *host, int raft, int grpc, int http) {
    struct nl_node_address place;
    if (nl_node_address_parse(text, &place) != NL_OK) {
        fail_msg("'%s' is refused", text);
    }
    assert_string_equal(place.host, host);
    assert_int_equal(place.raft, raft);
    assert_int_equal(place.grpc, grpc);
    assert_int_equal(place.http, http);
    nl_node_address_close(&place);
}

static void places(void **state) {
    static const char *const bad[] = {
        "",     ":1:2",   "h:1",    "h:1:1", "h:1:2:1", "h:0:2", "h:1:65536", "h:1:2:3:4", "h/x",
        "[::1", "[]:1:2", "h:1:2:", "h:x:2", "a b",     "a,b",   "[::1]x:1",  "h:1:2x"};
    (void)state;
    expect_place("10.0.0.4", "10.0.0.4", 7001, 7000, 7002);
    expect_place("node-4.example", "node-4.example", 7001, 7000, 7002);
    expect_place("10.0.0.4:1:2", "10.0.0.4", 1, 2, 0);
    expect_place("10.0.0.4:1:2:65535", "10.0.0.4", 1, 2, 65535);
    expect_place("fd00::4", "fd00::4", 7001, 7000, 7002);
    // ":1:2" is part of the IPv6 address
    expect_place("fd00::4:1:2", "fd00::4:1:2", 7001, 7000, 7002);
    expect_place("[fd00::4]:1:2", "fd00::4", 1, 2, 0);
    expect_place("[fd00::4]", "fd00::4", 7001, 7000, 7002);
    for (size_t i = 0; i < sizeof bad / sizeof *bad; i++) {
        struct nl_node_address place;
        if (nl_node_address_parse(bad[i], &place) != NL_EINVAL) {
            fail_msg("'%s' is taken", bad[i]);
        }
    }
}

static void addresses(void **state) {
    const struct nl_node_address v4 = {.host = "10.0.0.4"}, v6 = {.host = "fd00::4"};
    char *a = nl_node_address_address(&v4, 7000), *b = nl_node_address_address(&v6, 7000);
    (void)state;
    assert_string_equal(a, "10.0.0.4:7000");
    assert_string_equal(b, "[fd00::4]:7000");
    free(a);
    free(b);
}

// ---- the file ------------------------------------------------------------------

static char path[] = "/tmp/nl-known-XXXXXX";

static int make_file(void **state) {
    (void)state;
    int fd = mkstemp(path);
    return fd >= 0 ? close(fd) : -1;
}

static int remove_file(void **state) {
    (void)state;
    return unlink(path);
}

#define PLAIN \
    .id = 7, .cluster = "c", .name = "n4", .members = "m", .admin_sha256 = "a", .secret = "s"

static void expect_format(int format) {
    char *text = NULL, want[40];
    size_t len;
    snprintf(want, sizeof want, "\"nodelink_node_file\": %d,", format);
    assert_int_equal(nl_fs_read(path, 1 << 16, &text, &len), NL_OK);
    assert_non_null(strstr(text, want));
    free(text);
}

static void files(void **state) {
    const struct nl_node_file first = {PLAIN, .http = "h", .ca = "x", .cert = "y", .key = "z"};
    const struct nl_node_file joins = {PLAIN, .joins = true, .incarnation = "i",
                                       .settings = "k = v\n"};
    struct nl_node_file got;
    (void)state;
    assert_int_equal(nl_node_file_write(path, &first), NL_OK);
    expect_format(1);  // older releases can read format 1
    assert_int_equal(nl_node_file_read(path, &got), NL_OK);
    assert_false(got.joins || got.moves);
    assert_string_equal(got.key, "z");
    nl_node_file_close(&got);

    assert_int_equal(nl_node_file_write(path, &joins), NL_OK);
    expect_format(2);  // older releases must reject this file, or they would start a new cluster
    assert_int_equal(nl_node_file_read(path, &got), NL_OK);
    assert_true(got.joins && !got.moves && got.id == 7);
    assert_string_equal(got.incarnation, "i");
    assert_string_equal(got.settings, "k = v\n");
    assert_null(got.ca);
    nl_node_file_close(&got);
}

static void files_that_lack_something(void **state) {
    const struct nl_node_file half = {PLAIN, .joins = true, .ca = "x", .cert = "y"};
    const struct nl_node_file sly = {PLAIN, .joins = true, .incarnation = "i\ninsecure = true"};
    const char earlier[] =
        "{\"nodelink_node_file\": 1, \"node_id\": 1, \"cluster\": \"c\", \"name\": \"n\", "
        "\"members\": \"m\", \"http_listen\": \"h\", \"admin_token_sha256\": \"a\", "
        "\"cluster_secret\": \"s\"}";
    struct nl_node_file got;
    (void)state;
    assert_int_equal(nl_node_file_write(path, &half), NL_OK);
    assert_int_equal(nl_node_file_read(path, &got), NL_EINVAL);
    assert_int_equal(nl_node_file_write(path, &sly), NL_OK);
    assert_int_equal(nl_node_file_read(path, &got), NL_EINVAL);
    assert_int_equal(nl_fs_write_atomic(path, earlier, strlen(earlier), 0600), NL_OK);
    // A node file without TLS is invalid unless it disables TLS explicitly.
    assert_int_equal(nl_node_file_read(path, &got), NL_EINVAL);
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(places),
        cmocka_unit_test(addresses),
        cmocka_unit_test(files),
        cmocka_unit_test(files_that_lack_something),
    };
    return cmocka_run_group_tests(tests, make_file, remove_file);
}
