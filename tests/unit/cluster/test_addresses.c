// Nodes that are known by a host name: one with two addresses, and one whose DNS server fails.

#include <arpa/inet.h>
#include <dlfcn.h>
#include <netdb.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "common/base/err.h"
#include "tests/unit/cluster/fixture.h"

static struct fixture f;
static _Atomic enum dns { DNS_WORKS, DNS_WRONG, DNS_FAILS, DNS_HANGS } dns;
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
        const char *answer = dns == DNS_WRONG ? "127.0.0.2" : "127.0.0.1";
        return dns == DNS_FAILS ? EAI_AGAIN : real(answer, service, hints, ret);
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

static void connect_and_stop(void) {
    static char address[64];
    snprintf(address, sizeof address, "outage.test%s", strchr(f.nodes[1].raft_address, ':'));
    f.members[1].raft_address = address;
    fixture_start(&f, 0);
    fixture_start(&f, 1);
    fixture_node_up(&f, 1);
    fixture_stop(&f, 1);
}

static void reconnect_during(enum dns outage) {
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
    connect_and_stop();
    reconnect_during(DNS_FAILS);
}

static void the_last_address_is_used_while_dns_hangs(void **state) {
    (void)state;
    connect_and_stop();
    reconnect_during(DNS_HANGS);
}

struct other_program {
    int listener, connection;
};

static bool got_hello(struct fixture *fixture, void *arg) {
    struct other_program *other = arg;
    char byte = 0;
    (void)fixture;
    if (other->connection < 0) {
        other->connection = accept(other->listener, NULL, NULL);
    }
    return other->connection >= 0 && recv(other->connection, &byte, 1, MSG_DONTWAIT) == 1;
}

static void an_address_that_failed_the_handshake_is_not_kept(void **state) {
    struct other_program other = {socket(AF_INET, SOCK_STREAM | SOCK_NONBLOCK, 0), -1};
    long port = strtol(strchr(f.nodes[1].raft_address, ':') + 1, NULL, 10);
    struct sockaddr_in wrong = {.sin_family = AF_INET,
                                .sin_port = htons((uint16_t)port),
                                .sin_addr.s_addr = inet_addr("127.0.0.2")};
    int on = 1;
    (void)state;
    assert_int_equal(setsockopt(other.listener, SOL_SOCKET, SO_REUSEADDR, &on, sizeof on), 0);
    assert_int_equal(bind(other.listener, (struct sockaddr *)&wrong, sizeof wrong), 0);
    assert_int_equal(listen(other.listener, 1), 0);
    connect_and_stop();
    dns = DNS_WRONG;
    assert_true(fixture_until(&f, 20000, got_hello, &other));
    close(other.connection);
    close(other.listener);
    reconnect_during(DNS_FAILS);
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(the_next_address_is_tried, setup, teardown),
        cmocka_unit_test_setup_teardown(the_last_address_is_used_while_dns_fails, setup_pair,
                                        teardown),
        cmocka_unit_test_setup_teardown(the_last_address_is_used_while_dns_hangs, setup_pair,
                                        teardown),
        cmocka_unit_test_setup_teardown(an_address_that_failed_the_handshake_is_not_kept,
                                        setup_pair, teardown),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
