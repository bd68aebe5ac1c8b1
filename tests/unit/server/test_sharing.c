// Tests the detection of two agents that share one ID, using a real state and a fake clock.
#include <stdio.h>
#include <string.h>

#include "server/node/sharing.h"
#include "tests/unit/state/fixture.h"

static struct fx fx;
static struct nl_sharing *sharing;
static uint64_t now_ms;

static int setup(void **state) {
    (void)state;
    fx_open(&fx, NULL);
    fx_node_up(&fx, 1, 1);
    fx_node_up(&fx, 2, 1);
    fx_token(&fx, "a1", 1);
    sharing = nl_sharing_new();
    now_ms = 1000000;
    return sharing == NULL;
}

static int teardown(void **state) {
    (void)state;
    nl_sharing_free(sharing);
    fx_close(&fx);
    return 0;
}

// Registers an agent and notifies `sharing` as a node would. Returns true if the ID was newly found
// to be shared.
static bool registers(struct fx_hello hello) {
    bool found = false;
    hello.agent = hello.agent != NULL ? hello.agent : "a1";
    fx_expect(fx_register(&fx, hello), NL_OUTCOME_OK);
    for (size_t i = 0; i < fx.n_effects; i++) {
        if (fx.effects[i].other_instance) {
            assert_int_equal(fx.effects[i].kind, NL_EFFECT_AGENT);
            found |= nl_sharing_on_register(sharing, now_ms, nl_state_agent(fx.state, hello.agent));
        }
    }
    now_ms += 1000;
    return found;
}

// Returns the two hosts that share the ID as "first second", or "" if the ID is not shared.
static const char *hosts(const char *agent) {
    static char text[128];
    Nodelink__V1__AgentHost **found = NULL;
    size_t n = nl_sharing_hosts(sharing, now_ms, agent, &found);
    text[0] = '\0';
    if (n > 0) {
        assert_int_equal(n, 2);
        snprintf(text, sizeof text, "%s %s", found[0]->hostname, found[1]->hostname);
    }
    return text;
}

static size_t count(void) {
    return nl_sharing_list(sharing, now_ms, NULL, 0);
}

static const struct fx_hello original = {.boot_id = "b1", .hostname = "web1"};
static const struct fx_hello copy = {.boot_id = "b2", .hostname = "web2"};

static void a_clone_is_found(void **state) {
    (void)state;
    assert_false(registers(original));
    assert_false(registers(copy));
    assert_false(registers(original));
    // This does not yet prove that two hosts share the ID, because a registration may have been
    // delayed.
    assert_false(registers(copy));
    assert_int_equal(count(), 0);
    assert_string_equal(hosts("a1"), "");
    assert_true(registers(original));
    assert_string_equal(hosts("a1"), "web1 web2");
    assert_false(registers(copy));  // the shared ID was already reported
    assert_string_equal(hosts("a1"), "web2 web1");
    assert_string_equal(hosts("a2"), "");
    const char *ids[2] = {NULL, NULL};
    assert_int_equal(nl_sharing_list(sharing, now_ms, ids, 2), 1);
    assert_string_equal(ids[0], "a1");
    assert_null(ids[1]);
}

static void it_is_forgotten_after_the_last_change(void **state) {
    (void)state;
    for (int i = 0; i < 6; i++) {
        registers(i % 2 == 0 ? original : copy);
    }
    now_ms += NL_SHARING_FORGET_MS - 1001;
    assert_int_equal(count(), 1);
    assert_string_equal(hosts("a1"), "web2 web1");
    now_ms += 1;
    assert_int_equal(count(), 0);
    assert_string_equal(hosts("a1"), "");
    assert_false(registers(original));  // detection starts from scratch
    assert_false(registers(copy));
    assert_int_equal(count(), 0);
}

static void restarts_are_no_clones(void **state) {
    char boot[16];
    (void)state;
    for (int i = 0; i < 100; i++) {
        snprintf(boot, sizeof boot, "b%d", i);
        assert_false(registers((struct fx_hello){.boot_id = boot, .hostname = "web1"}));
        assert_false(registers((struct fx_hello){.boot_id = boot, .hostname = "web1"}));
    }
    assert_int_equal(count(), 0);
}

static void moves_between_nodes_are_no_clones(void **state) {
    (void)state;
    for (int i = 0; i < 10; i++) {
        struct fx_hello hello = original;
        hello.node = 1 + (uint64_t)i % 2;
        assert_false(registers(hello));
    }
    assert_int_equal(count(), 0);
}

// The supervisor restarts, and the old supervisor's registration is committed late. This is not a
// shared ID.
static void a_late_registration_is_no_clone(void **state) {
    (void)state;
    const struct fx_hello restarted = {.boot_id = "b2", .hostname = "web1"};
    const struct fx_hello again = {.boot_id = "b3", .hostname = "web1"};
    const struct fx_hello order[] = {original, restarted, original, restarted, restarted, again};
    for (size_t i = 0; i < sizeof order / sizeof order[0]; i++) {
        assert_false(registers(order[i]));
    }
    assert_int_equal(count(), 0);
}

// A clone that keeps crashing has a new boot ID each time. The shared agent ID is detected anyway,
// because the original host registers repeatedly with the same boot ID.
static void a_clone_in_a_crash_loop_is_found(void **state) {
    char boot[16];
    bool found = false;
    (void)state;
    for (int i = 0; i < 4; i++) {
        snprintf(boot, sizeof boot, "c%d", i);
        found |= registers(original);
        found |= registers((struct fx_hello){.boot_id = boot, .hostname = "web2"});
    }
    assert_true(found);
    assert_string_equal(hosts("a1"), "web2 web1");
}

static void without_a_boot_id_the_host_tells(void **state) {
    const struct fx_hello a = {.hostname = "web1"}, b = {.hostname = "web2"}, stock = {.stock = 1};
    (void)state;
    for (int i = 0; i < 10; i++) {
        // Two agents that speak only the base protocol cannot be told apart.
        assert_false(registers(stock));
    }
    for (int i = 0; i < 3; i++) {
        assert_false(registers(i % 2 == 0 ? a : b));
    }
    assert_true(registers(b));
}

// Ten machines cloned from one image register in random order.
static void many_clones_are_found(void **state) {
    char boot[16];
    uint32_t random = 1;
    bool found = false;
    (void)state;
    for (int i = 0; i < 60; i++) {
        random = random * 1103515245 + 12345;
        snprintf(boot, sizeof boot, "b%u", (random >> 16) % 10);
        found |= registers((struct fx_hello){.boot_id = boot, .hostname = boot});
    }
    assert_true(found);
    assert_int_equal(count(), 1);
}

static void an_expired_id_makes_no_difference_to_others(void **state) {
    struct nl_agent agent = {.id = (char *)"a0", .hostname = (char *)"web1"};
    (void)state;
    nl_sharing_on_register(sharing, now_ms, &agent);
    now_ms += NL_SHARING_FORGET_MS - 10000;
    for (int i = 0; i < 3; i++) {
        registers(original);
        registers(copy);
    }
    now_ms += 10000;
    agent.id = (char *)"a2";
    nl_sharing_on_register(sharing, now_ms, &agent);  // removes a0
    assert_int_equal(count(), 1);
    assert_string_equal(hosts("a1"), "web2 web1");
}

static void a_stock_agent_beside_another_one_is_found(void **state) {
    (void)state;
    for (int i = 0; i < 3; i++) {
        registers((struct fx_hello){.stock = 1});
        registers(original);
    }
    assert_string_equal(hosts("a1"), "web1 ");
}

static void one_that_comes_again_has_not_returned(void **state) {
    (void)state;
    registers(original);
    for (int i = 0; i < 10; i++) {
        assert_false(nl_sharing_on_register(sharing, now_ms, nl_state_agent(fx.state, "a1")));
    }
}

int main(void) {
#define TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)
    const struct CMUnitTest tests[] = {
        TEST(a_clone_is_found),
        TEST(it_is_forgotten_after_the_last_change),
        TEST(restarts_are_no_clones),
        TEST(moves_between_nodes_are_no_clones),
        TEST(a_late_registration_is_no_clone),
        TEST(a_clone_in_a_crash_loop_is_found),
        TEST(without_a_boot_id_the_host_tells),
        TEST(many_clones_are_found),
        TEST(an_expired_id_makes_no_difference_to_others),
        TEST(a_stock_agent_beside_another_one_is_found),
        TEST(one_that_comes_again_has_not_returned),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
