// Tests how an agent learns, saves and reuses node addresses while the nodes are replaced one by
// one.
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include <cmocka.h>

#include "agent/link/state_dir.h"
#include "common/base/err.h"
#include "tests/unit/link/fixture.h"

#define COUNT(list) (sizeof(list) / sizeof *(list))

static const struct nl_link_core_options OPTIONS = {
    .agent_id = "agent-1",
    .version = "1",
    .hostname = "h",
    .os = "o",
    .backoff_start_ms = 1000,
    .backoff_factor_percent = 150,
    .backoff_cap_ms = 60000,
    .connect_ms = 3000,
};

// Sends a Pong with the given node addresses. A Pong without addresses is a plain reply to a ping.
static void tell(struct fixture *f, uint64_t call, char **servers, size_t n) {
    Nodelink__V1__Pong pong = NODELINK__V1__PONG__INIT;
    Nodelink__V1__TaskRequest request = NODELINK__V1__TASK_REQUEST__INIT;
    pong.servers = servers;
    pong.n_servers = n;
    request.agent_id = "agent-1";
    request.control_case = NODELINK__V1__TASK_REQUEST__CONTROL_PONG;
    request.pong = &pong;
    fx_request(f, call, &request);
}

static void expect_servers(const struct fixture *f, const char *const *want, size_t n) {
    const struct nl_link_servers *servers = nl_link_core_servers(f->core);
    assert_int_equal(servers->count, n);
    for (size_t i = 0; i < n; i++) {
        assert_true(nl_link_servers_has(servers, want[i]));
    }
}

static void heard_on_the_stream(void **state) {
    (void)state;
    struct fixture f;
    char *first[] = {"a:1", "b:1"}, *second[] = {"b:1", "c:1"}, *third[] = {"c:1", "d:1"};
    fx_init(&f, "a:1");
    fx_up(&f, 1);
    tell(&f, 1, first, COUNT(first));
    fx_expect(&f, "save servers\n");
    tell(&f, 1, first, COUNT(first));
    fx_expect(&f, "");  // the list is unchanged, so nothing is saved
    tell(&f, 1, second, COUNT(second));
    fx_expect(&f, "save servers\n");
    tell(&f, 1, NULL, 0);
    fx_expect(&f, "");
    // Removed nodes are forgotten, but configured servers are kept and the current stream stays
    // open.
    tell(&f, 1, third, COUNT(third));
    fx_expect(&f, "save servers\n");
    expect_servers(&f, (const char *const[]){"a:1", "c:1", "d:1"}, 3);
    fx_close(&f);
}

// Addresses are accepted only from the active stream, not from one that is closing or has had no
// Welcome.
static void heard_from_its_node_only(void **state) {
    (void)state;
    struct fixture f;
    char *others[] = {"x:1"};
    fx_init(&f, "a:1");
    fx_attach(&f, 0);
    fx_headers(&f, 1, true);
    fx_forget(&f);
    tell(&f, 1, others, COUNT(others));
    fx_expect(&f, "");
    expect_servers(&f, (const char *const[]){"a:1"}, 1);
    fx_close(&f);
}

static void only_the_given_ones(void **state) {
    (void)state;
    struct fixture f;
    struct nl_link_core_options options = OPTIONS;
    char *others[] = {"x:1", "y:1"};
    options.servers_only = true;
    fx_init_with(&f, "balancer:1", &options);
    fx_up(&f, 1);
    tell(&f, 1, others, COUNT(others));
    fx_expect(&f, "");
    expect_servers(&f, (const char *const[]){"balancer:1"}, 1);
    fx_close(&f);
}

// ---- on the disk -------------------------------------------------------------

static char path[64];
static struct nl_link_dir dir;

static int make_dir(void **state) {
    char why[200];
    (void)state;
    snprintf(path, sizeof path, "/tmp/nl-members-XXXXXX");
    assert_non_null(mkdtemp(path));
    assert_int_equal(nl_link_dir_open(path, &dir, why, sizeof why), NL_OK);
    return 0;
}

static int remove_dir(void **state) {
    static const char *const FILES[] = {"servers.cache", "link.pid"};
    char file[96];
    (void)state;
    nl_link_dir_close(&dir);
    for (size_t i = 0; i < COUNT(FILES); i++) {
        snprintf(file, sizeof file, "%s/%s", path, FILES[i]);
        unlink(file);
    }
    return rmdir(path);
}

static void save(const struct fixture *f) {
    assert_int_equal(nl_link_dir_save_cache(&dir, nl_link_core_servers(f->core)), NL_OK);
}

// Restarts the core with the saved member cache, as link.c does.
static void start_again(struct fixture *f, const char *servers) {
    struct nl_link_core_options options = OPTIONS;
    struct nl_link_cache cache;
    nl_link_dir_load_cache(&dir, &cache);
    options.learned = (struct nl_link_strings){cache.servers, cache.count};
    options.last_good = cache.last_good;
    options.epoch = 1;
    fx_init_with(f, servers, &options);
    nl_link_cache_close(&cache);
}

// The agent finds the cluster through its member cache when the only configured node, which it also
// used last, is gone.
static void found_again_after_a_restart(void **state) {
    (void)state;
    struct fixture f;
    char *nodes[] = {"b:1", "c:1"};
    fx_init(&f, "a:1");
    fx_up(&f, 1);
    tell(&f, 1, nodes, COUNT(nodes));
    save(&f);
    fx_close(&f);

    start_again(&f, "a:1");
    expect_servers(&f, (const char *const[]){"a:1", "b:1", "c:1"}, 3);
    fx_attach(&f, 0);
    for (uint64_t call = 1; strcmp(f.connect_to, "c:1") != 0; call++) {
        assert_true(call < 3);
        fx_closed(&f, call, 14, "connection refused");
    }
    fx_close(&f);
}

static void a_removed_node_leaves_the_cache(void **state) {
    (void)state;
    struct fixture f;
    struct nl_link_cache cache;
    char *first[] = {"b:1"}, *second[] = {"c:1"};
    fx_init(&f, "a:1");
    fx_up(&f, 1);
    tell(&f, 1, first, COUNT(first));
    fx_closed(&f, 1, 14, "gone");
    while (strcmp(f.connect_to, "b:1") != 0) {
        fx_closed(&f, f.call, 14, "connection refused");
    }
    fx_headers(&f, f.call, true);
    fx_welcome(&f, f.call, 2);
    save(&f);
    nl_link_dir_load_cache(&dir, &cache);
    assert_string_equal(cache.last_good, "b:1");
    nl_link_cache_close(&cache);

    tell(&f, f.call, second, COUNT(second));
    save(&f);
    nl_link_dir_load_cache(&dir, &cache);
    assert_int_equal(cache.count, 1);
    assert_string_equal(cache.servers[0], "c:1");
    assert_null(cache.last_good);
    nl_link_cache_close(&cache);
    fx_close(&f);
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(heard_on_the_stream),
        cmocka_unit_test(heard_from_its_node_only),
        cmocka_unit_test(only_the_given_ones),
        cmocka_unit_test_setup_teardown(found_again_after_a_restart, make_dir, remove_dir),
        cmocka_unit_test_setup_teardown(a_removed_node_leaves_the_cache, make_dir, remove_dir),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
