// A channel that is given up while it connects must close its socket.

#include <arpa/inet.h>
#include <errno.h>
#include <stdio.h>
#include <sys/socket.h>
#include <unistd.h>

#include "common/base/clock.h"
#include "common/rpc/internal.h"
#include "tests/unit/rpc/fixture.h"

// Connects the fixture's channel to a server that withholds its SETTINGS frame. Returns the
// server's socket.
static int connect_to_slow_server(struct fixture *fx, int *ret_listener) {
    struct sockaddr_in address = {.sin_family = AF_INET, .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
    socklen_t len = sizeof address;
    int listener = socket(AF_INET, SOCK_STREAM | SOCK_NONBLOCK, 0);
    assert_int_equal(bind(listener, (struct sockaddr *)&address, len), 0);
    assert_int_equal(listen(listener, 1), 0);
    assert_int_equal(getsockname(listener, (struct sockaddr *)&address, &len), 0);
    snprintf(fx->target, sizeof fx->target, "127.0.0.1:%u", ntohs(address.sin_port));
    fixture_connect(fx, &(struct nl_rpc_channel_options){.single_attempt = true});
    nl_rpc_channel_reset_backoff(fx->channel);
    int fd = -1;
    char preface = 0;
    WAIT_FOR(fx, (fd = accept(listener, NULL, NULL)) >= 0);
    WAIT_FOR(fx, recv(fd, &preface, 1, MSG_DONTWAIT) == 1);
    *ret_listener = listener;
    return fd;
}

static bool is_closed(int fd) {
    char ignored[1024];
    ssize_t got = recv(fd, ignored, sizeof ignored, MSG_DONTWAIT);
    return got == 0 || (got < 0 && errno == ECONNRESET);
}

static int count_sockets(void) {
    int count = 0;
    for (int fd = 0; fd < 256; fd++) {
        int type = 0;
        socklen_t len = sizeof type;
        count += getsockopt(fd, SOL_SOCKET, SO_TYPE, &type, &len) == 0;
    }
    return count;
}

static void expect_no_leak(void (*give_up)(struct fixture *fx)) {
    static const uint8_t EMPTY_SETTINGS[9] = {[3] = 4};
    struct fixture fx = {0};
    fixture_open(&fx);
    int before = count_sockets();
    int listener = -1;
    int fd = connect_to_slow_server(&fx, &listener);
    close(listener);
    give_up(&fx);
    assert_int_equal(send(fd, EMPTY_SETTINGS, sizeof EMPTY_SETTINGS, 0), sizeof EMPTY_SETTINGS);
    WAIT_FOR(&fx, is_closed(fd));
    close(fd);
    WAIT_FOR(&fx, count_sockets() == before);
    fixture_close(&fx);
}

static void a_freed_channel_closes_its_socket(void **unused) {
    (void)unused;
    expect_no_leak(fixture_disconnect);
}

static void reconnect(struct fixture *fx) {
    nl_rpc_channel_reconnect(fx->channel);
}

static void a_reconnected_channel_closes_its_old_socket(void **unused) {
    (void)unused;
    expect_no_leak(reconnect);
}

static void a_freed_channel_does_not_connect_again(void **unused) {
    enum { BEYOND_DEFAULT_BACKOFF_MS = 1300 };
    (void)unused;
    struct fixture fx = {0};
    fixture_open(&fx);
    int listener = -1;
    int fd = connect_to_slow_server(&fx, &listener);
    fixture_disconnect(&fx);
    uint64_t fail_at_ms = nl_clock_mono_ms() + BEYOND_DEFAULT_BACKOFF_MS;
    WAIT_FOR(&fx, nl_clock_mono_ms() > fail_at_ms);
    close(fd);
    WAIT_FOR(&fx, fx.rpc->retired == NULL);
    assert_int_equal(accept(listener, NULL, NULL), -1);
    close(listener);
    fixture_close(&fx);
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_freed_channel_closes_its_socket),
        cmocka_unit_test(a_reconnected_channel_closes_its_old_socket),
        cmocka_unit_test(a_freed_channel_does_not_connect_again),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
