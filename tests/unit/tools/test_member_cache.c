// Tests the member cache, in which the CLI remembers a cluster's nodes between commands.
#include "tools/client/member_cache.h"

#include <arpa/inet.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

#include <cmocka.h>

#include "common/base/err.h"
#include "common/base/fs.h"
#include "tests/unit/tools/script_server.h"
#include "tools/client/client.h"

static char folder[64], file[80];

static int make_folder(void **state) {
    (void)state;
    snprintf(folder, sizeof folder, "/tmp/nl-learned-XXXXXX");
    assert_non_null(mkdtemp(folder));
    snprintf(file, sizeof file, "%s/members", folder);
    return 0;
}

static int remove_folder(void **state) {
    (void)state;
    unlink(file);
    return rmdir(folder);
}

static void set_age(time_t seconds) {
    const struct timespec at = {.tv_sec = time(NULL) - seconds}, times[] = {at, at};
    assert_int_equal(utimensat(AT_FDCWD, file, times, 0), 0);
}

// ---- the file ----------------------------------------------------------------

static void save(const struct nl_member_cache *learned, bool first) {
    Nodelink__V1__GetStatusReply status = NODELINK__V1__GET_STATUS_REPLY__INIT;
    Nodelink__V1__Member a = NODELINK__V1__MEMBER__INIT, b = a, unnamed = a;
    Nodelink__V1__Member *members[] = {&a, &unnamed, &b};
    a.grpc_address = "a:7000";
    b.grpc_address = "[::1]:7001";
    status.members = members;
    status.n_members = 3;
    nl_member_cache_save(learned, &status, first);
}

static void kept(void **state) {
    struct nl_member_cache learned;
    (void)state;
    for (int first = 0; first < 2; first++) {
        nl_member_cache_load(folder, &learned);
        save(&learned, first);
        nl_member_cache_close(&learned);
        nl_member_cache_load(folder, &learned);
        assert_string_equal(learned.addresses, "a:7000, [::1]:7001");
        assert_int_equal(learned.first, first);
        nl_member_cache_close(&learned);
    }
}

static void asked_for_again(void **state) {
    static const struct {
        int age_s;
        bool missed, due;
    } ROWS[] = {{10, false, false},      {10, true, false},      {100, true, true},
                {19 * 60, false, false}, {21 * 60, false, true}, {-100, false, true}};
    struct nl_member_cache learned, none = {0};
    (void)state;
    assert_false(nl_member_cache_is_due(&none, true));
    nl_member_cache_load(folder, &learned);
    assert_null(learned.addresses);
    assert_true(nl_member_cache_is_due(&learned, false));
    save(&learned, false);
    for (size_t i = 0; i < sizeof ROWS / sizeof *ROWS; i++) {
        set_age(ROWS[i].age_s);
        assert_int_equal(nl_member_cache_is_due(&learned, ROWS[i].missed), ROWS[i].due);
    }
    nl_member_cache_close(&learned);
}

static void a_broken_file_is_none(void **state) {
    static const char *const TEXTS[] = {"", "\0\1\2", "addresses = a:1\naddresses = b:1\n", "x"};
    struct nl_member_cache learned;
    (void)state;
    for (size_t i = 0; i < sizeof TEXTS / sizeof *TEXTS; i++) {
        assert_int_equal(nl_fs_write_atomic(file, TEXTS[i], strlen(TEXTS[i]), 0600), NL_OK);
        nl_member_cache_load(folder, &learned);
        assert_null(learned.addresses);
        assert_non_null(learned.path);  // the path is kept, so the file can be rewritten
        nl_member_cache_close(&learned);
    }
}

// ---- the client ----------------------------------------------------------------

struct world {
    // The port of `dead_fd` refuses connections, and the port of `silent_fd` never answers.
    int dead_fd, silent_fd;
    char dead[32], silent[32];
    struct script_server node, other;
};

static int take_port(char address[32]) {
    struct sockaddr_in at = {.sin_family = AF_INET, .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
    socklen_t len = sizeof at;
    int fd = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
    assert_int_equal(bind(fd, (struct sockaddr *)&at, len), 0);
    assert_int_equal(getsockname(fd, (struct sockaddr *)&at, &len), 0);
    snprintf(address, 32, "127.0.0.1:%u", (unsigned)ntohs(at.sin_port));
    return fd;
}

static void begin(struct world *w) {
    struct script script = {.n = 1, .member = "127.0.0.1:1"};
    w->dead_fd = take_port(w->dead);
    w->silent_fd = take_port(w->silent);
    assert_int_equal(listen(w->silent_fd, 16), 0);
    script_server_start(&script, &w->node);
    script_server_start(&script, &w->other);
}

static void end(struct world *w) {
    script_server_stop(&w->other);
    script_server_stop(&w->node);
    close(w->silent_fd);
    close(w->dead_fd);
}

static bool ask(struct nl_client *client) {
    Nodelink__V1__GetTaskRequest request = NODELINK__V1__GET_TASK_REQUEST__INIT;
    struct nl_client_call call = {.method = "GetTask",
                                  .request = &request.base,
                                  .repeat = NL_CLIENT_READ,
                                  .timeout_ms = 2500};
    struct nl_client_error error;
    ProtobufCMessage *reply = NULL;
    bool ok = nl_client_wait(client, &call, &reply, &error);
    nl_rpc_message_free(reply);
    return ok;
}

// Simulates one CLI command configured with `addresses`. The client must try `begins_at` first and
// end up at `ends_at`.
static void command(const char *addresses, const char *begins_at, const char *ends_at) {
    struct nl_client_target target = {0};
    char error[128];
    nl_member_cache_load(folder, &target.learned);
    assert_int_equal(nl_client_parse_addresses(addresses, &target, error, sizeof error), NL_OK);
    struct nl_client *client = nl_client_new(&target);
    assert_string_equal(nl_client_address(client), begins_at);
    assert_true(ask(client));
    assert_string_equal(nl_client_address(client), ends_at);
    nl_client_free(client);
    nl_client_target_close(&target);
}

static void write_members(const char *address, bool first, time_t age_s) {
    char text[80];
    int n = snprintf(text, sizeof text, "addresses = %s\nfirst = %d\n", address, first);
    assert_int_equal(nl_fs_write_atomic(file, text, (size_t)n, 0600), NL_OK);
    set_age(age_s);
}

static void expect_members(const struct world *w, bool first) {
    struct nl_member_cache learned;
    char want[80];
    snprintf(want, sizeof want, "%s, 127.0.0.1:1", w->node.address);
    nl_member_cache_load(folder, &learned);
    assert_non_null(learned.addresses);
    assert_string_equal(learned.addresses, want);
    assert_int_equal(learned.first, first);
    nl_member_cache_close(&learned);
}

static void learned_once_a_day(void **state) {
    struct world w;
    struct stat before, after;
    (void)state;
    begin(&w);
    command(w.node.address, w.node.address, w.node.address);
    expect_members(&w, false);
    assert_int_equal(stat(file, &before), 0);
    command(w.node.address, w.node.address, w.node.address);
    assert_int_equal(stat(file, &after), 0);
    // The cache file was not rewritten, because that would have changed its inode.
    assert_int_equal(after.st_ino, before.st_ino);
    write_members("127.0.0.1:2", false, 25 * 3600);
    command(w.node.address, w.node.address, w.node.address);
    expect_members(&w, false);
    end(&w);
}

static void found_when_all_were_replaced(void **state) {
    struct world w;
    (void)state;
    begin(&w);
    write_members(w.node.address, false, 100);
    command(w.dead, w.dead, w.node.address);
    expect_members(&w, true);
    command(w.dead, w.node.address, w.node.address);  // the dead address is no longer tried first
    end(&w);
}

// The client also falls back to cached nodes if the configured ones never answer, which is the
// slowest case.
static void found_when_all_are_silent(void **state) {
    struct world w;
    (void)state;
    begin(&w);
    write_members(w.node.address, false, 100);
    command(w.silent, w.silent, w.node.address);
    expect_members(&w, true);
    end(&w);
}

static void the_users_own_are_first_when_they_are_back(void **state) {
    struct world w;
    (void)state;
    begin(&w);
    write_members(w.other.address, true, 100);
    command(w.node.address, w.other.address, w.other.address);
    write_members(w.other.address, true, 25 * 3600);
    command(w.node.address, w.other.address, w.other.address);
    expect_members(&w, false);
    command(w.node.address, w.node.address, w.node.address);
    end(&w);
}

int main(int argc, char **argv) {
    script_server_main(argc, argv);
    setenv("XDG_CACHE_HOME", "/dev/null", 1);
#define TEST(test) cmocka_unit_test_setup_teardown(test, make_folder, remove_folder)
    const struct CMUnitTest tests[] = {
        TEST(kept),
        TEST(asked_for_again),
        TEST(a_broken_file_is_none),
        TEST(learned_once_a_day),
        TEST(found_when_all_were_replaced),
        TEST(found_when_all_are_silent),
        TEST(the_users_own_are_first_when_they_are_back),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
