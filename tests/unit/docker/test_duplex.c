// Tests the two-way connection for a Docker command that reads input. The test acts as the engine.
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

#include <cmocka.h>

#include "agent/docker/duplex.h"

#define ACCEPTS "HTTP/1.1 101 UPGRADED\r\nConnection: Upgrade\r\nUpgrade: tcp\r\n\r\n"

static struct dk_duplex x;
static int engine, input;  // the test's ends of the engine and input channels
static char seen[4096];    // data that the engine received
static char said[4096];    // output that the connection delivered
static size_t said_len;

static void take(void *user, const uint8_t *data, size_t len) {
    (void)user;
    assert_true(said_len + len < sizeof said);
    memcpy(said + said_len, data, len);
    said_len += len;
    said[said_len] = '\0';
}

static int set_up(void **state) {
    (void)state;
    int sockets[2], pipe_ends[2];
    assert_int_equal(socketpair(AF_UNIX, SOCK_STREAM, 0, sockets), 0);
    assert_int_equal(pipe(pipe_ends), 0);
    engine = sockets[0];
    input = pipe_ends[1];
    said_len = 0;
    said[0] = '\0';
    assert_true(dk_duplex_begin(&x, sockets[1], pipe_ends[0], "/v1.41/exec/a/start", "{}"));
    return 0;
}

static int tear_down(void **state) {
    (void)state;
    dk_duplex_close(&x);
    close(engine);
    return 0;
}

static bool turn(void) {
    return dk_duplex_turn(&x, true, take, NULL);
}

static void say(int fd, const char *text) {
    assert_int_equal(write(fd, text, strlen(text)), (ssize_t)strlen(text));
}

// Returns what the engine received since the last call, followed by "(end)" if the connection was
// shut down.
static const char *got(void) {
    size_t len = 0;
    for (;;) {
        ssize_t n = recv(engine, seen + len, sizeof seen - 6 - len, MSG_DONTWAIT);
        if (n <= 0) {
            snprintf(seen + len, sizeof seen - len, "%s", n == 0 ? "(end)" : "");
            return seen;
        }
        len += (size_t)n;
    }
}

// Input is held until the engine accepts the upgrade, because input sent earlier may be lost.
static void input_waits_for_the_answer(void **state) {
    (void)state;
    say(input, "first");
    assert_true(turn() && turn());
    assert_string_equal(got(),
                        "POST /v1.41/exec/a/start HTTP/1.1\r\nHost: docker\r\n"
                        "Content-Type: application/json\r\nConnection: Upgrade\r\nUpgrade: tcp\r\n"
                        "Content-Length: 2\r\n\r\n{}");
    say(engine, ACCEPTS "out");
    assert_true(turn() && turn());
    assert_true(dk_duplex_accepted(&x));
    assert_string_equal(said, "out");
    assert_string_equal(got(), "first");
}

static void its_end_leaves_the_output_open(void **state) {
    (void)state;
    say(engine, ACCEPTS);
    say(input, "all");
    close(input);
    assert_true(turn() && turn() && turn() && turn());
    const char *all = got();
    assert_string_equal(all + strlen(all) - strlen("{}all(end)"), "{}all(end)");
    say(engine, "late");
    assert_true(turn());
    assert_string_equal(said, "late");
    shutdown(engine, SHUT_WR);
    assert_false(turn());
}

static void an_answer_in_pieces(void **state) {
    (void)state;
    for (const char *at = ACCEPTS; *at != '\0'; at++) {
        assert_false(dk_duplex_accepted(&x));
        assert_int_equal(write(engine, at, 1), 1);
        assert_true(turn());
    }
    assert_int_equal(x.status, 101);
    assert_string_equal(said, "");
}

// After an error response, the Docker engine keeps the connection open for another request. The
// client must therefore close the connection itself, without sending any input.
static void a_refusal(void **state) {
    (void)state;
    say(input, "never");
    say(engine, "HTTP/1.1 404 Not Found\r\nContent-Length: 5\r\n\r\nnone\n");
    assert_true(turn() && turn());
    assert_int_equal(x.status, 404);
    assert_string_equal(said, "none\n");
    const char *all = got();
    assert_null(strstr(all, "never"));
    assert_non_null(strstr(all, "(end)"));
}

static void no_engine(void **state) {
    (void)state;
    static char long_head[DK_DUPLEX_HEAD_MAX + 1];
    memset(long_head, 'x', DK_DUPLEX_HEAD_MAX);
    say(engine, long_head);
    assert_true(turn());
    assert_false(dk_duplex_accepted(&x));
    assert_int_equal(x.status, 599);
}

// While the output buffer is full, no output is read, but input is still forwarded.
static void without_room(void **state) {
    (void)state;
    struct pollfd wants[DK_DUPLEX_FDS];
    say(engine, ACCEPTS);
    assert_true(turn() && turn());
    got();
    say(engine, "held");
    say(input, "in");
    assert_int_equal(dk_duplex_wants(&x, false, wants), 1);
    assert_int_equal(wants[0].fd, x.in);
    assert_true(dk_duplex_turn(&x, false, take, NULL));
    assert_string_equal(said, "");
    assert_string_equal(got(), "in");
    assert_int_equal(dk_duplex_wants(&x, true, wants), 2);
    assert_true(turn());
    assert_string_equal(said, "held");
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(input_waits_for_the_answer, set_up, tear_down),
        cmocka_unit_test_setup_teardown(its_end_leaves_the_output_open, set_up, tear_down),
        cmocka_unit_test_setup_teardown(an_answer_in_pieces, set_up, tear_down),
        cmocka_unit_test_setup_teardown(a_refusal, set_up, tear_down),
        cmocka_unit_test_setup_teardown(no_engine, set_up, tear_down),
        cmocka_unit_test_setup_teardown(without_room, set_up, tear_down),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
