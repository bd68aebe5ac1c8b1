// What the engine is asked, byte for byte, and what is made of its answers, whatever they are.
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#include "agent/docker/json.h"
#include "common/base/err.h"

#define COUNT(list) (sizeof(list) / sizeof(list)[0])
#define OWN_LABELS "\"nodelink.task\":\"t1\",\"nodelink.attempt\":\"2\",\"nodelink.journal\":\"j1\""
#define OWN_ENV "\"NODELINK_TASK_ID=t1\",\"NODELINK_ATTEMPT=2\""
#define LOG_CONFIG                                                         \
    "\"LogConfig\":{\"Type\":\"local\",\"Config\":{\"max-size\":\"100m\"," \
    "\"max-file\":\"5\",\"compress\":\"false\"}}"

// ---- requests --------------------------------------------------------------

static void is(char *made, const char *wanted) {
    assert_non_null(made);
    assert_string_equal(made, wanted);
    free(made);
}

static char *create(const Nodelink__V1__DockerRun *run) {
    Nodelink__V1__DockerJob job = NODELINK__V1__DOCKER_JOB__INIT;
    job.task_id = (char *)"t1";
    job.attempt = 2;
    job.journal_id = (char *)"j1";
    return dk_json_create(&job, run, false);
}

static void has_log(const Nodelink__V1__DockerRun *run, bool no_local, const char *wanted) {
    Nodelink__V1__DockerJob job = NODELINK__V1__DOCKER_JOB__INIT;
    char *made = dk_json_create(&job, run, no_local);
    const char *config = strstr(made, "\"LogConfig\":");
    assert_non_null(config);
    assert_string_equal(config + strlen("\"LogConfig\":"), wanted);
    free(made);
}

// What nobody has chosen has a bound; what somebody has is as he says.
static void logs_of_containers(void **state) {
    (void)state;
    Nodelink__V1__DockerRun run = NODELINK__V1__DOCKER_RUN__INIT;
    char *opts[] = {(char *)"max-size=1m", (char *)"tag=a=b"};
    run.image = (char *)"busybox";
    has_log(&run, true,
            "{\"Type\":\"json-file\",\"Config\":{\"max-size\":\"100m\",\"max-file\":\"5\","
            "\"compress\":\"false\"}}}}");
    run.log_opts = opts;
    run.n_log_opts = 1;
    has_log(&run, false,
            "{\"Type\":\"local\",\"Config\":{\"max-size\":\"1m\",\"max-file\":\"5\","
            "\"compress\":\"false\"}}}}");
    run.log_driver = (char *)"journald";
    run.log_opts = opts + 1;
    has_log(&run, true, "{\"Type\":\"journald\",\"Config\":{\"tag\":\"a=b\"}}}}");
}

static void logs_that_may_lack_their_beginning(void **state) {
    (void)state;
    static const struct {
        const char *config;
        bool bounded;
    } cases[] = {
        {"{}", false},
        {"{\"Type\":\"json-file\",\"Config\":{}}", false},
        {"{\"Type\":\"json-file\",\"Config\":{\"max-size\":\"1m\"}}", true},
        {"{\"Type\":\"json-file\",\"Config\":null}", true},
        {"{\"Type\":\"local\",\"Config\":{}}", true},
        {"{\"Type\":\"none\"}", true},
    };
    for (size_t i = 0; i < COUNT(cases); i++) {
        struct dk_container c;
        char text[200];
        int n = snprintf(text, sizeof text,
                         "{\"Id\":\"a\",\"State\":{\"Status\":\"running\",\"ExitCode\":0},"
                         "\"HostConfig\":{\"LogConfig\":%s}}",
                         cases[i].config);
        assert_true(dk_json_container((const uint8_t *)text, (size_t)n, &c));
        assert_int_equal(c.log_bounded, cases[i].bounded);
    }
}

static void a_container_with_nothing_but_an_image(void **state) {
    (void)state;
    Nodelink__V1__DockerRun run = NODELINK__V1__DOCKER_RUN__INIT;
    run.image = (char *)"busybox";
    is(create(&run), "{\"Image\":\"busybox\",\"Env\":[" OWN_ENV "],\"Labels\":{" OWN_LABELS
                     "},\"HostConfig\":{" LOG_CONFIG "}}");
}

// What is said about its labels and environment does not take the place of the agent's own.
static void a_container_with_everything(void **state) {
    (void)state;
    Nodelink__V1__DockerRun run = NODELINK__V1__DOCKER_RUN__INIT;
    Nodelink__V1__Label label = NODELINK__V1__LABEL__INIT, own = label, *labels[] = {&label, &own};
    char *command[] = {(char *)"sh", (char *)"-c", (char *)"echo \"$A\"\t\\ \x01 \xc3\xa4"};
    char *entrypoint[] = {(char *)""}, *env[] = {(char *)"A=b\nc"}, *binds[] = {(char *)"/a:/b:ro"};
    label.key = (char *)"k\"ey";
    label.value = (char *)"</v>";
    own.key = (char *)"nodelink.task";
    own.value = (char *)"another";
    run.image = (char *)"busybox";
    run.command = command;
    run.n_command = 3;
    run.entrypoint = entrypoint;
    run.env = env;
    run.binds = binds;
    run.n_entrypoint = run.n_env = run.n_binds = 1;
    run.labels = labels;
    run.n_labels = 2;
    run.working_dir = (char *)"/w";
    run.user = (char *)"1:2";
    run.hostname = (char *)"h";
    run.network = (char *)"none";
    run.memory_bytes = 1 << 30;
    run.cpu_millis = 1500;
    run.read_only = true;
    is(create(&run),
       "{\"Image\":\"busybox\","
       "\"Cmd\":[\"sh\",\"-c\",\"echo \\\"$A\\\"\\t\\\\ \\u0001 \xc3\xa4\"],\"Entrypoint\":[\"\"],"
       "\"Env\":[\"A=b\\nc\"," OWN_ENV
       "],\"WorkingDir\":\"/w\",\"User\":\"1:2\","
       "\"Hostname\":\"h\",\"Labels\":{\"k\\\"ey\":\"</v>\"," OWN_LABELS
       "},"
       "\"HostConfig\":{\"Binds\":[\"/a:/b:ro\"],\"NetworkMode\":\"none\","
       "\"Memory\":1073741824,\"MemorySwap\":1073741824,\"NanoCpus\":1500000000,"
       "\"ReadonlyRootfs\":true," LOG_CONFIG "}}");
}

static void ports(void **state) {
    (void)state;
    static const struct {
        const char *port, *inside, *address, *outside;
    } cases[] = {
        {"80", "80/tcp", "", ""},
        {"53/udp", "53/udp", "", ""},
        {"8080:80", "80/tcp", "", "8080"},
        {"127.0.0.1:8080:80/tcp", "80/tcp", "127.0.0.1", "8080"},
        {"127.0.0.1::80", "80/tcp", "127.0.0.1", ""},
        {"[::1]:8080:80", "80/tcp", "::1", "8080"},
        {"[fe80::1]::80/udp", "80/udp", "fe80::1", ""},
        {"8000-8010:80", "80/tcp", "", "8000-8010"},
    };
    for (size_t i = 0; i < COUNT(cases); i++) {
        Nodelink__V1__DockerRun run = NODELINK__V1__DOCKER_RUN__INIT;
        char *list[] = {(char *)(uintptr_t)cases[i].port}, exposed[64], bound[160];
        run.ports = list;
        run.n_ports = 1;
        snprintf(exposed, sizeof exposed, "\"ExposedPorts\":{\"%s\":{}}", cases[i].inside);
        snprintf(bound, sizeof bound,
                 "\"PortBindings\":{\"%s\":[{\"HostIp\":\"%s\",\"HostPort\":\"%s\"}]}",
                 cases[i].inside, cases[i].address, cases[i].outside);
        char *made = create(&run);
        assert_non_null(made);
        if (strstr(made, exposed) == NULL || strstr(made, bound) == NULL) {
            fail_msg("'%s' became %s", cases[i].port, made);
        }
        free(made);
    }
}

static void two_ways_to_one_port(void **state) {
    (void)state;
    Nodelink__V1__DockerRun run = NODELINK__V1__DOCKER_RUN__INIT;
    char *list[] = {(char *)"1:80", (char *)"2:80"};
    run.ports = list;
    run.n_ports = 2;
    char *made = create(&run);
    assert_non_null(strstr(made,
                           "\"80/tcp\":[{\"HostIp\":\"\",\"HostPort\":\"1\"},"
                           "{\"HostIp\":\"\",\"HostPort\":\"2\"}]"));
    free(made);
}

static void a_range_of_ports(void **state) {
    (void)state;
    Nodelink__V1__DockerRun run = NODELINK__V1__DOCKER_RUN__INIT;
    char *list[] = {(char *)"127.0.0.1:8000-8001:80-81/udp"};
    run.ports = list;
    run.n_ports = 1;
    char *made = create(&run);
    assert_non_null(strstr(made, "\"ExposedPorts\":{\"80/udp\":{},\"81/udp\":{}}"));
    assert_non_null(strstr(made,
                           "{\"80/udp\":[{\"HostIp\":\"127.0.0.1\",\"HostPort\":\"8000\"}],"
                           "\"81/udp\":[{\"HostIp\":\"127.0.0.1\",\"HostPort\":\"8001\"}]}"));
    free(made);
}

static void volumes_and_restarts(void **state) {
    (void)state;
    Nodelink__V1__DockerRun run = NODELINK__V1__DOCKER_RUN__INIT;
    Nodelink__V1__Label needs = NODELINK__V1__LABEL__INIT, *labels[] = {&needs};
    char *binds[] = {(char *)"/cache", (char *)"data:/b:ro,z"};
    needs.key = (char *)"nodelink.needs";
    needs.value = (char *)"restart";
    run.image = (char *)"busybox";
    run.binds = binds;
    run.n_binds = 2;
    run.restart = (char *)"on-failure:3";
    run.labels = labels;
    run.n_labels = 1;
    is(create(&run),
       "{\"Image\":\"busybox\",\"Env\":[" OWN_ENV "],\"Labels\":{" OWN_LABELS
       "},\"Volumes\":{\"/cache\":{}},\"HostConfig\":{\"Binds\":[\"data:/b:ro,z\"],"
       "\"RestartPolicy\":{\"Name\":\"on-failure\",\"MaximumRetryCount\":3}," LOG_CONFIG "}}");
}

static void commands_and_filters(void **state) {
    (void)state;
    Nodelink__V1__DockerExec exec = NODELINK__V1__DOCKER_EXEC__INIT;
    char *command[] = {(char *)"a b", (char *)""}, *env[] = {(char *)"A="};
    char *filters[] = {(char *)"label=a=\"b\"", (char *)"status=exited", (char *)"label=c",
                       (char *)"none"};
#define STREAMS "{\"AttachStdin\":false,\"AttachStdout\":true,\"AttachStderr\":true,\"Tty\":false"
    exec.command = command;
    exec.n_command = 2;
    is(dk_json_exec(&exec, false, false), STREAMS ",\"Cmd\":[\"a b\",\"\"]}");
    exec.env = env;
    exec.n_env = 1;
    exec.working_dir = (char *)"/w";
    exec.user = (char *)"u";
    exec.privileged = true;
    is(dk_json_exec(&exec, false, false), STREAMS
       ",\"Cmd\":[\"a b\",\"\"],\"Env\":[\"A=\"],"
       "\"WorkingDir\":\"/w\",\"User\":\"u\",\"Privileged\":true}");
    is(dk_json_exec_start(false, 0, 0), "{\"Detach\":false,\"Tty\":false}");
    is(dk_json_exec_start(true, 111, 33),
       "{\"Detach\":false,\"Tty\":true,\"ConsoleSize\":[33,111]}");
    is(dk_json_filters(filters, 4), "{\"label\":[\"a=\\\"b\\\"\",\"c\"],\"status\":[\"exited\"]}");
    is(dk_json_filters(NULL, 0), "{}");
    is(dk_json_own_labels("j1", "t:1", 2),
       "{\"label\":[\"nodelink.task=t:1\",\"nodelink.attempt=2\",\"nodelink.journal=j1\"]}");
}

// ---- answers ---------------------------------------------------------------

// Of exactly this size, so that a sanitizer sees a read beyond its end.
static const uint8_t *exact(const char *text, size_t len) {
    static uint8_t *last;
    free(last);
    last = malloc(len > 0 ? len : 1);
    assert_non_null(last);
    memcpy(last, text, len);
    return last;
}
#define BYTES(text) exact(text, strlen(text)), strlen(text)

#define CONTAINER                                                                          \
    "{\"Id\":\"ab12\",\"Name\":\"/web\",\"Image\":\"sha256:1\",\"Config\":{\"Tty\":true}," \
    "\"State\":{\"Status\":\"exited\",\"Running\":false,\"OOMKilled\":true,"               \
    "\"Error\":\"a\\nb\",\"ExitCode\":137}}"

static void a_container(void **state) {
    (void)state;
    struct dk_container c;
    assert_true(dk_json_container(BYTES(CONTAINER), &c));
    assert_string_equal(c.id, "ab12");
    assert_string_equal(c.name, "web");
    assert_string_equal(c.image, "sha256:1");
    assert_string_equal(c.status, "exited");
    assert_string_equal(c.error, "a b");
    assert_int_equal(c.exit_code, 137);
    assert_true(c.oom_killed && c.tty && !c.running);
    // Cut anywhere it is none.
    for (size_t len = 0; len < sizeof CONTAINER - 1; len++) {
        assert_false(dk_json_container(exact(CONTAINER, len), len, &c));
    }
    static const char *const bad[] = {
        "null",
        "[]",
        "{}",
        "{\"Id\":\"ab\"}",
        "{\"Id\":\"ab\",\"State\":\"exited\"}",
        "{\"Id\":7,\"State\":{\"Status\":\"exited\",\"ExitCode\":0}}",
        "{\"Id\":\"../a\",\"State\":{\"Status\":\"exited\",\"ExitCode\":0}}",
        // An exit code that isn't said is not 0.
        "{\"Id\":\"ab\",\"State\":{\"Status\":\"exited\"}}",
        "{\"Id\":\"ab\",\"State\":{\"Status\":\"exited\",\"ExitCode\":\"1\"}}",
    };
    for (size_t i = 0; i < COUNT(bad); i++) {
        if (dk_json_container(BYTES(bad[i]), &c)) {
            fail_msg("taken for a container: %s", bad[i]);
        }
    }
}

static void when_a_container_was_started(void **state) {
    (void)state;
    static const struct {
        const char *text;
        uint64_t ms;
    } cases[] = {
        {"\"2026-12-17T15:21:25.123456789Z\"", 1797520885123},
        {"\"2026-12-17T15:21:25.5Z\"", 1797520885500},
        {"\"2026-12-17T15:21:25.Z\"", 1797520885000},
        {"\"2026-12-17T15:21:25.\"", 1797520885000},
        {"\"2026-12-17T16:51:25.5+01:30\"", 1797520885500},  // Podman
        {"\"2026-12-17T10:21:25-05:00\"", 1797520885000},
        {"\"1970-01-01T00:00:01Z\"", 1000},
        {"\"0001-01-01T00:00:00Z\"", 0},  // never
        {"\"2026-12-17T15:21\"", 0},
        {"\"\"", 0},
        {"7", 0},
    };
    for (size_t i = 0; i < COUNT(cases); i++) {
        struct dk_container c;
        char text[160];
        snprintf(
            text, sizeof text,
            "{\"Id\":\"a\",\"State\":{\"Status\":\"running\",\"ExitCode\":0,\"StartedAt\":%s}}",
            cases[i].text);
        assert_true(dk_json_container(BYTES(text), &c));
        assert_int_equal(c.started_ms, cases[i].ms);
    }
}

static void ids(void **state) {
    (void)state;
    static const struct {
        const char *text, *id;  // NULL: there is none
    } cases[] = {
        {"{\"Id\":\"0aZ9\"}", "0aZ9"},
        {"[{\"Id\":\"a\"},{\"Id\":\"b\"}]", "a"},
        {"[]", NULL},
        {"{}", NULL},
        {"", NULL},
        {"[[{\"Id\":\"a\"}]]", NULL},
        {"{\"Id\":\"\"}", NULL},
        {"{\"Id\":[\"a\"]}", NULL},
        {"{\"Id\":\"a/../b\"}", NULL},  // it goes into a path
        {"{\"Id\":\"a?b\"}", NULL},
        {"{\"Id\":\"a%2f\"}", NULL},
        {"{\"Id\":\"a", NULL},
    };
    for (size_t i = 0; i < COUNT(cases); i++) {
        char id[DK_ID_SIZE];
        bool found = dk_json_id(BYTES(cases[i].text), id);
        if (found != (cases[i].id != NULL) || (found && strcmp(id, cases[i].id) != 0)) {
            fail_msg("%s: '%s'", cases[i].text, id);
        }
    }
}

static void versions(void **state) {
    (void)state;
    static const struct {
        const char *text;
        unsigned api;  // 0: no engine's answer
    } cases[] = {
        {"\"1.41\"", 141}, {"\"1.9\"", 109}, {"\"2.0\"", 200}, {"1.41", 0}, {"\"\"", 0},
        {"\"1\"", 0},      {"\"1.41x\"", 0}, {"\"x.y\"", 0},   {"null", 0},
    };
    for (size_t i = 0; i < COUNT(cases); i++) {
        struct dk_version v;
        char text[64];
        snprintf(text, sizeof text, "{\"ApiVersion\":%s}", cases[i].text);
        if (dk_json_version(BYTES(text), &v) != (cases[i].api != 0) || v.api != cases[i].api) {
            fail_msg("%s: %u", text, v.api);
        }
    }
}

static void an_exec(void **state) {
    (void)state;
    struct dk_exec e;
    assert_true(dk_json_exec_state(
        BYTES("{\"Running\":true,\"ExitCode\":null,\"Pid\":7,\"ContainerID\":\"ab\"}"), &e));
    assert_true(e.running && e.pid == 7);
    assert_string_equal(e.container, "ab");
    assert_true(dk_json_exec_state(BYTES("{\"Running\":false,\"ExitCode\":126}"), &e));
    assert_true(!e.running && e.pid == 0 && e.exit_code == 126);
    assert_true(dk_json_exec_state(BYTES("{\"Running\":true,\"Pid\":4294967297}"), &e));
    assert_int_equal(e.pid, 0);  // not another's
    assert_true(dk_json_exec_state(BYTES("{\"Running\":true,\"Pid\":-1}"), &e));
    assert_int_equal(e.pid, 0);  // not everybody's
    assert_false(dk_json_exec_state(BYTES("{\"Running\":false,\"ExitCode\":\"0\"}"), &e));
    assert_false(dk_json_exec_state(BYTES("[]"), &e));
    assert_false(dk_json_exec_state(NULL, 0, &e));
}

static void errors(void **state) {
    (void)state;
    static const struct {
        const char *text, *said;
    } cases[] = {
        {"{\"message\":\"no such\\nthing\"}", "no such thing"},
        {"<html>\r\n", "<html>  "},
        {"", ""},
        {"{\"message\":7}", "{\"message\":7}"},
        {"{\"message\":\"0123456789abcdef\"}", "0123456789abcde"},
        {"{\"message\":\"0123456789abcd\xc3\xa4\"}", "0123456789abcd"},  // no half character
        {"\xff\xfe", "(an answer that"},
    };
    for (size_t i = 0; i < COUNT(cases); i++) {
        char said[16];
        dk_json_error(BYTES(cases[i].text), said, sizeof said);
        assert_string_equal(said, cases[i].said);
    }
}

static void progress(void **state) {
    (void)state;
    struct dk_progress p;
    assert_true(dk_json_progress(BYTES("{\"status\":\"Pulling\",\"id\":\"aa\"}"), &p));
    assert_string_equal(p.text, "aa: Pulling");
    assert_true(dk_json_progress(
        BYTES("{\"status\":\"Downloading\",\"id\":\"a\",\"progressDetail\":{\"current\":1}}"), &p));
    assert_string_equal(p.text, "");
    assert_true(dk_json_progress(BYTES("{\"status\":\"Downloaded newer image for a\"}"), &p));
    assert_true(p.downloaded);
    assert_true(dk_json_progress(BYTES("{\"error\":\"no\\nroom\"}"), &p));
    assert_string_equal(p.error, "no room");
    assert_false(dk_json_progress(BYTES("{\"status\":\"Pul"), &p));
    assert_false(dk_json_progress(BYTES("[]"), &p));
    // The longest of each, and the line's end that its user adds.
    char line[2048];
    snprintf(line, sizeof line, "{\"status\":\"%0900d\",\"id\":\"%0900d\"}", 1, 2);
    assert_true(dk_json_progress(BYTES(line), &p));
    assert_true(strlen(p.text) + 1 < sizeof p.text);
}

static int lines(const uint8_t *data, size_t len, const char *wanted, uint32_t wanted_count) {
    struct nl_buf out;
    uint32_t count = 0;
    nl_buf_init(&out, 0);
    int rv = dk_json_lines(data, len, &out, &count);
    if (rv == NL_OK) {
        assert_int_equal(out.len, strlen(wanted));
        assert_memory_equal(out.data, wanted, out.len + (out.len == 0));
        assert_int_equal(count, wanted_count);
    }
    nl_buf_close(&out);
    return rv;
}

static void a_document_on_a_line(void **state) {
    (void)state;
    assert_int_equal(lines(BYTES("{\n \"a\": [1,\n 2]}"), "{\"a\":[1,2]}\n", 1), NL_OK);
    assert_int_equal(lines(BYTES("[{\"a\":\"x\\ny\"},\n{}]"), "{\"a\":\"x\\ny\"}\n{}\n", 2), NL_OK);
    assert_int_equal(lines(BYTES("[{\"a\":1}"), "", 0), NL_ECORRUPT);
    assert_int_equal(lines(BYTES("x"), "", 0), NL_ECORRUPT);
    assert_int_equal(lines(NULL, 0, "", 0), NL_ECORRUPT);
    // Deeper than anybody means it: refused, not followed until the stack ends.
    enum { DEEP = 200000 };
    char *deep = malloc(DEEP + 1);
    assert_non_null(deep);
    memset(deep, '[', DEEP);
    deep[DEEP] = '\0';
    assert_int_equal(lines(BYTES(deep), "", 0), NL_ECORRUPT);
    free(deep);
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_container_with_nothing_but_an_image),
        cmocka_unit_test(a_container_with_everything),
        cmocka_unit_test(logs_of_containers),
        cmocka_unit_test(logs_that_may_lack_their_beginning),
        cmocka_unit_test(ports),
        cmocka_unit_test(two_ways_to_one_port),
        cmocka_unit_test(a_range_of_ports),
        cmocka_unit_test(volumes_and_restarts),
        cmocka_unit_test(commands_and_filters),
        cmocka_unit_test(a_container),
        cmocka_unit_test(when_a_container_was_started),
        cmocka_unit_test(ids),
        cmocka_unit_test(versions),
        cmocka_unit_test(an_exec),
        cmocka_unit_test(errors),
        cmocka_unit_test(progress),
        cmocka_unit_test(a_document_on_a_line),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
