// Nodes that are known by a host name: one with two addresses, and one whose DNS server fails.

#include <dlfcn.h>
#include <netdb.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <string.h>

#include "common/base/err.h"
#include "tests/unit/cluster/fixture.h"

static struct fixture f;
static _Atomic enum dns { DNS_WORKS, DNS_FAILS, DNS_HANGS } dns;
static pthread_mutex_t dns_hangs = PTHREAD_MUTEX_INITIALIZER;  // held during DNS_HANGS

typedef int (*resolver)(const char *name, const char *service, const struct addrinfo *hints,
                        struct addrinfo **ret);

// Takes the place of libc's for the whole program.
int getaddrinfo(const char *restrict name, const char *restrict service,
                const struct addrinfo *restrict hints, struct addrinfo **restrict ret) {
    resolver real;
    *(void **)&real = dlsym(RTLD_NEXT, "getaddrinfo");
    if (name != NULL && strcmp(name, "outage.test") == 0) {
        pthread_mutex_lock(&dns_hangs);
        pthread_mutex_unlock(&dns_hangs);
        return dns == DNS_FAILS ? EAI_AGAIN : real("127.0.0.1", service, hints, ret);
    }
    if (name == NULL || strcmp(name, "two.test") != 0) {
        return real(name, service, hints, ret);
    }
    int rv = real("127.0.0.2", service, hints, ret);
    return rv != 0 ? rv : real("127.0.0.1", service, hints, &(*ret)->ai_next);
}

static int setup(void **state) {
    (void)state;
    fixture_open(&f, 3);
    return 0;
}

// Both nodes are needed for a write.
static int setup_pair(void **state) {
    (void)state;
    fixture_open(&f, 2);
    return 0;
}

static int teardown(void **state) {
    (void)state;
    if (dns == DNS_HANGS) {
        pthread_mutex_unlock(&dns_hangs);
    }
    dns = DNS_WORKS;
    fixture_close(&f);
    return 0;
}

static void the_next_address_is_tried(void **state) {
    char address[64];
    struct result r;
    (void)state;
    snprintf(address, sizeof address, "two.test%s", strchr(f.nodes[2].raft_address, ':'));
    f.members[2].raft_address = address;
    for (unsigned i = 0; i < 3; i++) {
        fixture_start(&f, i);
    }
    assert_true(fixture_leader(&f) >= 0);
    assert_int_equal(propose_token(&f, 2, "a", &r), NL_OK);
    fixture_wait(&f, &r);
    assert_int_equal(r.result, NL_OK);
    fixture_assert_equal(&f);
}

static void reconnect_during(enum dns outage) {
    static char address[64];
    snprintf(address, sizeof address, "outage.test%s", strchr(f.nodes[1].raft_address, ':'));
    f.members[1].raft_address = address;
    fixture_start(&f, 0);
    fixture_start(&f, 1);
    fixture_node_up(&f, 1);
    fixture_stop(&f, 1);
    dns = outage;
    if (dns == DNS_HANGS) {
        pthread_mutex_lock(&dns_hangs);
    }
    fixture_start(&f, 1);
    fixture_node_up(&f, 1);
    fixture_assert_equal(&f);
}

static void the_last_address_is_used_while_dns_fails(void **state) {
    (void)state;
    reconnect_during(DNS_FAILS);
}

static void the_last_address_is_used_while_dns_hangs(void **state) {
    (void)state;
    reconnect_during(DNS_HANGS);
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(the_next_address_is_tried, setup, teardown),
        cmocka_unit_test_setup_teardown(the_last_address_is_used_while_dns_fails, setup_pair,
                                        teardown),
        cmocka_unit_test_setup_teardown(the_last_address_is_used_while_dns_hangs, setup_pair,
                                        teardown),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
