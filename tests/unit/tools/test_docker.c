// Tests how `nodelink docker run` parses Docker's flags, and how it reports unsupported ones.
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include <cmocka.h>

#include "common/base/err.h"
#include "common/docker/validate.h"
#include "tools/core/commands.h"
#include "tools/docker/request.h"

struct asked {
    void *options;
    struct nl_operands operands;
    struct nl_docker_run_request request;
    char error[512];
    int rc;
};

static void ask(struct asked *a, char **argv) {
    const struct nl_command *command = &NL_CMD_DOCKER_RUN;
    struct nl_cli cli = {0};
    int argc = 0;
    while (argv[argc] != NULL) {
        argc++;
    }
    *a = (struct asked){.options = calloc(1, command->options_size)};
    const struct nl_arg_set sets[] = {{command->args, a->options}, {command->refused, NULL}, {0}};
    assert_int_equal(nl_args_init(&sets[0]), NL_OK);
    a->rc = nl_args_parse(sets, argc, argv, &a->operands, NULL, a->error, sizeof a->error);
    if (a->rc == NL_OK) {
        a->rc = nl_docker_run_request(&cli, &a->operands, a->options, &a->request);
    }
}

static void done(struct asked *a) {
    nl_docker_run_request_close(&a->request);
    nl_operands_close(&a->operands);
    nl_args_close(&(struct nl_arg_set){NL_CMD_DOCKER_RUN.args, a->options});
    free(a->options);
}

// Validates the request as nodes and agents do. Returns the error message, or NULL.
static const char *problem(struct asked *a) {
    Nodelink__V1__DockerOperation operation = NODELINK__V1__DOCKER_OPERATION__INIT;
    operation.operation_case = NODELINK__V1__DOCKER_OPERATION__OPERATION_RUN;
    operation.run = &a->request.run;
    return nl_docker_problem(&operation);
}

#define ARGV(...) ((char *[]){(char *)"a1", (char *)"busybox", __VA_ARGS__, NULL})

static void as_typed_at_docker(void **state) {
    (void)state;
    struct asked a;
    ask(&a, ARGV("-dm", "512m", "-v", "data:/var/lib/x", "-v/srv:/srv:ro,z", "--restart",
                 "on-failure:3", "-p", "8000-8010:8000-8010", "--net=host"));
    assert_int_equal(a.rc, NL_EXIT_OK);
    const Nodelink__V1__DockerRun *run = &a.request.run;
    assert_true(run->memory_bytes == 512u << 20);
    assert_string_equal(run->binds[0], "data:/var/lib/x");
    assert_string_equal(run->binds[1], "/srv:/srv:ro,z");
    assert_string_equal(run->ports[0], "8000-8010:8000-8010");
    assert_string_equal(run->network, "host");
    assert_string_equal(run->restart, "on-failure:3");
    assert_null(problem(&a));
    // This label makes an older agent refuse the request instead of ignoring options it does not
    // know.
    assert_int_equal(run->n_labels, 1);
    assert_string_equal(run->labels[0]->key, NL_DOCKER_LABEL_NEEDS);
    done(&a);
    ask(&a, ARGV("--restart", "no", "-l", "a=b"));
    // "--restart no" works on older agents, so no label is added for it.
    assert_int_equal(a.request.run.n_labels, 1);
    assert_string_equal(a.request.run.labels[0]->key, "a");
    assert_string_equal(a.request.run.restart, "");
    done(&a);
}

static void expect_env(struct asked *a, const char *const *wanted) {
    assert_int_equal(a->rc, NL_EXIT_OK);
    for (size_t i = 0; i < a->request.run.n_env; i++) {
        assert_non_null(wanted[i]);
        assert_string_equal(a->request.run.env[i], wanted[i]);
    }
    assert_null(wanted[a->request.run.n_env]);
    assert_null(problem(a));
}

static void environment(void **state) {
    (void)state;
    struct asked a;
    setenv("NL_TEST_SET", "a=b c", 1);
    unsetenv("NL_TEST_UNSET");
    ask(&a, ARGV("-e", "A=1", "-e", "NL_TEST_SET", "-e", "NL_TEST_UNSET", "--env", "B="));
    // A variable without a value is removed from the image's environment, as in Docker.
    expect_env(&a, (const char *const[]){"A=1", "NL_TEST_SET=a=b c", "NL_TEST_UNSET", "B=", NULL});
    done(&a);
}

static void write_file(char path[32], const char *text, size_t len) {
    snprintf(path, 32, "/tmp/nl-env-XXXXXX");
    int fd = mkstemp(path);
    assert_true(fd >= 0);
    assert_int_equal(write(fd, text, len), len);
    close(fd);
}

static void environment_from_a_file(void **state) {
    (void)state;
    static const char text[] =
        "\xef\xbb\xbf# comment\r\n\r\nA=1\r\n  B= \"x\" # no comment \nNL_TEST_SET\nNL_TEST_UNSET\n"
        "C=\xc2\xa0=\nLAST=";
    static const struct {
        const char *text, *says;
    } bad[] = {{"A=1\n=secret\n", "line 2"}, {"A secret=1", "line 1"}, {"A=\xff", "line 1"}};
    struct asked a;
    char path[32];
    setenv("NL_TEST_SET", "here", 1);
    write_file(path, text, sizeof text - 1);
    ask(&a, ARGV("-e", "A=2", "--env-file", path));
    expect_env(&a, (const char *const[]){"A=1", "B= \"x\" # no comment ", "NL_TEST_SET=here",
                                         "C=\xc2\xa0=", "LAST=", "A=2", NULL});
    done(&a);
    unlink(path);
    for (size_t i = 0; i < sizeof bad / sizeof bad[0]; i++) {
        write_file(path, bad[i].text, strlen(bad[i].text));
        ask(&a, ARGV("--env-file", path));
        assert_int_equal(a.rc, NL_EXIT_USAGE);
        done(&a);
        unlink(path);
    }
    ask(&a, ARGV("--env-file", "/nonexistent/file"));
    assert_int_equal(a.rc, NL_EXIT_USAGE);
    done(&a);
}

// The flags listed by `docker run --help` in Docker 20.10 and 28.
static const char DOCKERS[] =
    "add-host annotation attach blkio-weight blkio-weight-device cap-add cap-drop cgroup-parent "
    "cgroupns cidfile cpu-count cpu-percent cpu-period cpu-quota cpu-rt-period cpu-rt-runtime "
    "cpu-shares cpus cpuset-cpus cpuset-mems detach detach-keys device device-cgroup-rule "
    "device-read-bps device-read-iops device-write-bps device-write-iops disable-content-trust dns "
    "dns-option dns-search domainname entrypoint env env-file expose gpus group-add health-cmd "
    "health-interval health-retries health-start-interval health-start-period health-timeout "
    "hostname init interactive io-maxbandwidth io-maxiops ip ip6 ipc isolation kernel-memory label "
    "label-file link link-local-ip log-driver log-opt mac-address memory memory-reservation "
    "memory-swap memory-swappiness mount name network network-alias no-healthcheck "
    "oom-kill-disable oom-score-adj pid pids-limit platform privileged publish publish-all pull "
    "quiet read-only restart rm runtime security-opt shm-size sig-proxy stop-signal stop-timeout "
    "storage-opt sysctl tmpfs tty ulimit use-api-socket user userns uts volume volume-driver "
    "volumes-from workdir";

static bool has(const struct nl_arg *args, const char *name) {
    for (; args->name != NULL; args++) {
        if (strcmp(args->name, name) == 0) {
            return true;
        }
    }
    return false;
}

static void every_flag_is_taken_or_explained(void **state) {
    (void)state;
    char copy[sizeof DOCKERS], flag[64], *rest = copy;
    memcpy(copy, DOCKERS, sizeof copy);
    for (char *name; (name = strsep(&rest, " ")) != NULL;) {
        struct asked a;
        if (has(NL_CMD_DOCKER_RUN.args, name)) {
            continue;
        }
        snprintf(flag, sizeof flag, "--%s", name);
        ask(&a, ARGV(flag, "x"));
        if (a.rc == NL_OK || strstr(a.error, "this Docker flag is not supported") == NULL) {
            fail_msg("%s: '%s'", flag, a.error);
        }
        done(&a);
    }
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(as_typed_at_docker),
        cmocka_unit_test(environment),
        cmocka_unit_test(environment_from_a_file),
        cmocka_unit_test(every_flag_is_taken_or_explained),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
