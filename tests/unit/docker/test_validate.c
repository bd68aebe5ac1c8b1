// The table of good and bad Docker operations.
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#include "common/docker/validate.h"

#define CASE(name) NODELINK__V1__DOCKER_OPERATION__OPERATION_##name

static Nodelink__V1__DockerOperation op;
static Nodelink__V1__DockerRun run;
static char *one[1];
static char long_text[200 * 1024];

static const char *fill(size_t len) {
    memset(long_text, 'a', len);
    long_text[len] = '\0';
    return long_text;
}

static const char *problem_of_run(void) {
    nodelink__v1__docker_operation__init(&op);
    op.operation_case = CASE(RUN);
    op.run = &run;
    return nl_docker_problem(&op);
}

static Nodelink__V1__DockerRun *fresh(void) {
    nodelink__v1__docker_run__init(&run);
    run.image = (char *)"busybox";
    return &run;
}

static void list_of_run(char ***list, size_t *n, const char *entry) {
    one[0] = (char *)(uintptr_t)entry;
    *list = one;
    *n = 1;
}

enum field { IMAGE, NAME, BIND, PORT, NETWORK, ENV, DIR, USER, HOST, LABEL, LOG_DRIVER, LOG_OPT };

static const char *problem_of(enum field field, const char *value) {
    static Nodelink__V1__Label label, *labels[] = {&label};
    char *text = (char *)(uintptr_t)value;
    Nodelink__V1__DockerRun *r = fresh();
    switch (field) {
        case IMAGE:
            r->image = text;
            break;
        case NAME:
            r->name = text;
            break;
        case BIND:
            list_of_run(&r->binds, &r->n_binds, value);
            break;
        case PORT:
            list_of_run(&r->ports, &r->n_ports, value);
            break;
        case NETWORK:
            r->network = text;
            break;
        case ENV:
            list_of_run(&r->env, &r->n_env, value);
            break;
        case DIR:
            r->working_dir = text;
            break;
        case USER:
            r->user = text;
            break;
        case HOST:
            r->hostname = text;
            break;
        case LABEL:
            nodelink__v1__label__init(&label);
            label.key = text;
            r->labels = labels;
            r->n_labels = 1;
            break;
        case LOG_DRIVER:
            r->log_driver = text;
            break;
        case LOG_OPT:
            list_of_run(&r->log_opts, &r->n_log_opts, value);
            break;
    }
    return problem_of_run();
}

static const struct {
    enum field field;
    const char *value;
    bool good;
} TABLE[] = {
    {IMAGE, "busybox", true},
    {IMAGE, "registry.example:5000/a/b_c@sha256:00ff", true},
    {IMAGE, "", false},
    {IMAGE, "-x", false},
    {IMAGE, "a b", false},
    {IMAGE, "a/../b", false},
    {IMAGE, "a?b=c", false},
    {IMAGE, "a%2fb", false},
    {IMAGE, "a\nb", false},
    {NAME, "web-1.a_b", true},
    {NAME, "w", false},
    {NAME, "-web", false},
    {NAME, "a/b", false},
    {NAME, "..", false},
    {BIND, "/a:/b", true},
    {BIND, "/a:/b:ro", true},
    {BIND, "/a..b:/c", true},
    {BIND, "/a", true},
    {BIND, "data:/b:ro,z", true},
    {BIND, "a:/b", false},
    {BIND, "/a:b", false},
    {BIND, "/a:/b:x", false},
    {BIND, "/a/../b:/c", false},
    {BIND, "/a/..:/c", false},
    {BIND, "/a:/b:ro:rw", false},
    {BIND, ":/b", false},
    {PORT, "80", true},
    {PORT, "8080:80/tcp", true},
    {PORT, "127.0.0.1:8080:80/udp", true},
    {PORT, "127.0.0.1::80", true},
    {PORT, "[::1]:8080:80", true},
    {PORT, "0", false},
    {PORT, "65536", false},
    {PORT, "80/sctp", true},
    {PORT, "8000-8010:8000-8010", true},
    {PORT, "8000-8010:8000-8011", false},
    {PORT, "a:80", false},
    {PORT, "x!y:8080:80", false},
    {PORT, "8080:", false},
    {PORT, "", false},
    {NETWORK, "", true},
    {NETWORK, "none", true},
    {NETWORK, "container:web", true},
    {NETWORK, "container:", false},
    {NETWORK, "a/b", false},
    {ENV, "A=", true},
    {ENV, "A", true},
    {ENV, "", false},
    {ENV, "=1", false},
    {DIR, "/tmp", true},
    {DIR, "tmp", false},
    {DIR, "/..", false},
    {USER, "1000:1000", true},
    {USER, "a\nb", false},
    {HOST, "a-b.c", true},
    {HOST, "a b", false},
    {LABEL, "a.b/c", true},
    {LABEL, "nodelink.task", false},
    {LABEL, "", false},
    {LABEL, "nodelink.needs", true},
    {LOG_DRIVER, "", true},
    {LOG_DRIVER, "grafana/loki-docker-driver:latest", true},
    {LOG_DRIVER, "a b", false},
    {LOG_OPT, "max-size=10m", true},
    {LOG_OPT, "tag=", true},
    {LOG_OPT, "max-size", false},
    {LOG_OPT, "=1", false},
    {LOG_OPT, "a=b\n", false},
};

static void test_run(void **unused) {
    (void)unused;
    for (size_t i = 0; i < sizeof TABLE / sizeof TABLE[0]; i++) {
        const char *problem = problem_of(TABLE[i].field, TABLE[i].value);
        if ((problem == NULL) != TABLE[i].good) {
            fail_msg("field %d '%s': %s", TABLE[i].field, TABLE[i].value,
                     problem != NULL ? problem : "accepted");
        }
    }
}

static void test_limits(void **unused) {
    (void)unused;
    assert_non_null(problem_of(IMAGE, fill(513)));
    assert_null(problem_of(NAME, fill(255)));
    assert_non_null(problem_of(NAME, fill(256)));
    assert_non_null(problem_of(USER, fill(257)));
    fresh();
    list_of_run(&run.command, &run.n_command, fill(128 * 1024));
    assert_non_null(problem_of_run());
    fill(128 * 1024 - 1);
    assert_null(problem_of_run());
    fresh()->memory_bytes = 1024;
    assert_non_null(problem_of_run());
    fresh()->memory_bytes = UINT64_MAX;
    assert_non_null(problem_of_run());
    fresh()->cpu_millis = 9;
    assert_non_null(problem_of_run());
    fresh()->cpu_millis = 10;
    assert_null(problem_of_run());
    fresh()->cpu_millis = 1000001;
    assert_non_null(problem_of_run());
    fresh()->pull = (Nodelink__V1__DockerRun__Pull)3;
    assert_non_null(problem_of_run());
    fresh()->pull = (Nodelink__V1__DockerRun__Pull)-1;
    assert_non_null(problem_of_run());
    static char *many[65];
    for (size_t i = 0; i < 65; i++) {
        many[i] = (char *)"80";
    }
    fresh()->ports = many;
    run.n_ports = 65;
    assert_non_null(problem_of_run());
    run.n_ports = 64;
    assert_null(problem_of_run());
}

// Who does not know a field would run another container: fields of later versions are named in a
// label that this version and all before refuse.
static void test_needed_fields(void **unused) {
    (void)unused;
    Nodelink__V1__Label label = NODELINK__V1__LABEL__INIT, *labels[] = {&label};
    label.key = (char *)NL_DOCKER_LABEL_NEEDS;
    fresh()->restart = (char *)"always";
    assert_non_null(problem_of_run());
    run.labels = labels;
    run.n_labels = 1;
    static const struct {
        const char *needs;
        bool good;
    } rows[] = {
        {"restart", true}, {"hostname,restart", true}, {"restart,image", true}, {"", false},
        {"restar", false}, {"restarts", false},        {"restart,new", false},  {"image", false}};
    for (size_t i = 0; i < sizeof rows / sizeof rows[0]; i++) {
        label.value = (char *)(uintptr_t)rows[i].needs;
        if ((problem_of_run() == NULL) != rows[i].good) {
            fail_msg("'%s' is %s", rows[i].needs, rows[i].good ? "refused" : "accepted");
        }
    }
    label.value = (char *)"restart";
    run.restart = (char *)"sometimes";
    assert_non_null(problem_of_run());
}

// Every operation that names a container refuses what would be another path of the engine's API.
static void test_containers(void **unused) {
    (void)unused;
    const ProtobufCMessageDescriptor *type = &nodelink__v1__docker_operation__descriptor;
    unsigned checked = 0;
    for (unsigned i = 0; i < type->n_fields; i++) {
        const ProtobufCMessageDescriptor *inner = type->fields[i].descriptor;
        const ProtobufCFieldDescriptor *field =
            protobuf_c_message_descriptor_get_field_by_name(inner, "container");
        if (field == NULL) {
            continue;
        }
        uint8_t *message = calloc(1, inner->sizeof_message);
        assert_non_null(message);
        inner->message_init((ProtobufCMessage *)(void *)message);
        nodelink__v1__docker_operation__init(&op);
        op.operation_case = (Nodelink__V1__DockerOperation__OperationCase)type->fields[i].id;
        op.run = (void *)message;
        static const char *const bad[] = {"", "x", "a/b", "../info", "a?force=1", "a b", "a%2f"};
        for (size_t k = 0; k < sizeof bad / sizeof bad[0]; k++) {
            *(const char **)(void *)(message + field->offset) = bad[k];
            if (op.operation_case == CASE(EXEC)) {
                one[0] = (char *)"true";
                op.exec->command = one;
                op.exec->n_command = 1;
            }
            assert_non_null(nl_docker_problem(&op));
        }
        *(const char **)(void *)(message + field->offset) = "web";
        assert_null(nl_docker_problem(&op));
        assert_string_equal(nl_docker_subject(&op), "web");
        assert_string_equal(nl_docker_verb(&op), type->fields[i].name);
        free(message);
        checked++;
    }
    assert_int_equal(checked, 11);
}

static void test_others(void **unused) {
    (void)unused;
    nodelink__v1__docker_operation__init(&op);
    assert_non_null(nl_docker_problem(&op));
    assert_string_equal(nl_docker_verb(&op), "");
    Nodelink__V1__DockerList list = NODELINK__V1__DOCKER_LIST__INIT;
    op.operation_case = CASE(LIST);
    op.list = &list;
    static const char *const filters[] = {"label=a=b", "status", "=x", "a=", "a b=c"};
    for (size_t i = 0; i < 5; i++) {
        list_of_run(&list.filters, &list.n_filters, filters[i]);
        assert_int_equal(nl_docker_problem(&op) == NULL, i == 0);
    }
    Nodelink__V1__DockerKill kill = NODELINK__V1__DOCKER_KILL__INIT;
    op.operation_case = CASE(KILL);
    op.kill = &kill;
    kill.container = (char *)"web";
    kill.signal = (char *)"RTMIN+3";
    assert_null(nl_docker_problem(&op));
    kill.signal = (char *)"9&x=1";
    assert_non_null(nl_docker_problem(&op));
    Nodelink__V1__DockerLogs logs = NODELINK__V1__DOCKER_LOGS__INIT;
    op.operation_case = CASE(LOGS);
    op.logs = &logs;
    logs.container = (char *)"web";
    logs.since_ms = UINT64_MAX;
    assert_non_null(nl_docker_problem(&op));
    Nodelink__V1__DockerStop stop = NODELINK__V1__DOCKER_STOP__INIT;
    op.operation_case = CASE(STOP);
    op.stop = &stop;
    stop.container = (char *)"web";
    stop.timeout_ms = UINT64_MAX;
    assert_non_null(nl_docker_problem(&op));
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_run),           cmocka_unit_test(test_limits),
        cmocka_unit_test(test_needed_fields), cmocka_unit_test(test_containers),
        cmocka_unit_test(test_others),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
