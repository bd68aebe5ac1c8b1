// The probe of a member's Raft port, against sockets on loopback.

#include <netinet/in.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <unistd.h>

#include <cmocka.h>

#include "cluster/raft/wire/probe.h"

enum { MEMBER = 7 };

static uv_loop_t loop;
static struct nl_probes probes;
static struct sockaddr_storage address;
static int port;  // a bound socket; it refuses connections until a test makes it listen
static unsigned refusals, emptied;

static void on_refused(void *user, uint64_t id) {
    (void)user;
    assert_int_equal(id, MEMBER);
    refusals++;
}

static void on_empty(void *user) {
    (void)user;
    emptied++;
}

static int set_up(void **state) {
    struct sockaddr_in any = {.sin_family = AF_INET, .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
    socklen_t len = sizeof address;
    (void)state;
    refusals = emptied = 0;
    port = socket(AF_INET, SOCK_STREAM, 0);
    assert_int_equal(bind(port, (struct sockaddr *)&any, sizeof any), 0);
    assert_int_equal(getsockname(port, (struct sockaddr *)&address, &len), 0);
    probes = (struct nl_probes){.loop = &loop, .on_refused = on_refused, .on_empty = on_empty};
    return uv_loop_init(&loop);
}

static int tear_down(void **state) {
    (void)state;
    close(port);
    assert_null(probes.list);
    assert_int_equal(emptied, 1);
    return uv_loop_close(&loop);
}

static int accept_probe(void) {
    assert_int_equal(listen(port, 4), 0);
    nl_probes_start(&probes, MEMBER, &address);
    int fd = accept(port, NULL, NULL);
    assert_true(fd >= 0);
    return fd;
}

static void a_closed_port_is_reported(void **state) {
    (void)state;
    nl_probes_start(&probes, MEMBER, &address);
    uv_run(&loop, UV_RUN_DEFAULT);
    assert_int_equal(refusals, 1);
}

static void a_proxy_that_hangs_up_is_reported(void **state) {
    (void)state;
    close(accept_probe());
    uv_run(&loop, UV_RUN_DEFAULT);
    assert_int_equal(refusals, 1);
}

static void an_open_connection_is_not_reported(void **state) {
    char byte;
    (void)state;
    int fd = accept_probe();
    uv_run(&loop, UV_RUN_NOWAIT);
    nl_probes_sweep(&probes, 0);
    uv_run(&loop, UV_RUN_NOWAIT);
    assert_non_null(probes.list);
    nl_probes_abort(&probes);
    uv_run(&loop, UV_RUN_DEFAULT);
    assert_int_equal(refusals, 0);
    assert_int_equal(read(fd, &byte, 1), 0);  // the probe sent no data
    close(fd);
}

static void a_new_probe_replaces_the_old_one(void **state) {
    (void)state;
    nl_probes_start(&probes, MEMBER, &address);
    nl_probes_start(&probes, MEMBER, &address);
    uv_run(&loop, UV_RUN_DEFAULT);
    assert_int_equal(refusals, 1);
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(a_closed_port_is_reported, set_up, tear_down),
        cmocka_unit_test_setup_teardown(a_proxy_that_hangs_up_is_reported, set_up, tear_down),
        cmocka_unit_test_setup_teardown(an_open_connection_is_not_reported, set_up, tear_down),
        cmocka_unit_test_setup_teardown(a_new_probe_replaces_the_old_one, set_up, tear_down),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
