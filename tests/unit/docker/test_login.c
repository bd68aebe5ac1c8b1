// Tests how credentials from `docker login` are passed to the engine. Covers all forms of
// config.json, and credential helpers, which are faked with scripts.
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include <cmocka.h>

#include "agent/docker/login.h"
#include "common/base/clock.h"
#include "common/base/err.h"
#include "common/base/json_text.h"

enum { LONG_MS = 20000 };
#define HUB "https://index.docker.io/v1/"

static char dir[200];

static void put(const char *name, const char *text, mode_t mode) {
    char path[300];
    snprintf(path, sizeof path, "%s/%s", dir, name);
    FILE *f = fopen(path, "w");
    assert_non_null(f);
    fputs(text, f);
    assert_int_equal(fclose(f), 0);
    assert_int_equal(chmod(path, mode), 0);
}

static int set_up(void **state) {
    (void)state;
    const char *tmp = getenv("TMPDIR"), *path = getenv("PATH");
    char paths[4096];
    snprintf(dir, sizeof dir, "%s/nl-login-XXXXXX", tmp != NULL ? tmp : "/tmp");
    if (mkdtemp(dir) == NULL) {
        return -1;
    }
    snprintf(paths, sizeof paths, "%s:%s", dir, path != NULL ? path : "/bin:/usr/bin");
    return setenv("PATH", paths, 1) | setenv("DOCKER_CONFIG", dir, 1);
}

static int tear_down(void **state) {
    (void)state;
    static const char *const names[] = {"config.json", "docker-credential-all",
                                        "docker-credential-tok", "docker-credential-slow"};
    for (size_t i = 0; i < sizeof names / sizeof names[0]; i++) {
        char path[300];
        snprintf(path, sizeof path, "%s/%s", dir, names[i]);
        unlink(path);
    }
    return rmdir(dir);
}

// Checks that `header` is `wanted` in URL-safe base64, and frees `header`.
static void expect_header(char *header, const char *wanted) {
    struct nl_buf text;
    nl_buf_init(&text, 0);
    assert_int_equal(nl_json_append_base64(&text, wanted, strlen(wanted)), NL_OK);
    assert_int_equal(strlen(header), text.len - 2);
    for (size_t i = 0; header[i] != '\0'; i++) {
        char digit = (char)text.data[i + 1];
        assert_int_equal(header[i], digit == '+' ? '-' : digit == '/' ? '_' : digit);
    }
    nl_buf_close(&text);
    free(header);
}

static void expect_login(const char *registry, const char *wanted) {
    char why[DK_WHY_SIZE];
    char *header = dk_login(registry, LONG_MS, -1, why);
    if (header == NULL) {
        fail_msg("no login for %s: %s", registry, why);
    } else {
        assert_string_equal(why, "");
        expect_header(header, wanted);
    }
}

static void expect_none(const char *registry, const char *reason) {
    char why[DK_WHY_SIZE];
    assert_null(dk_login(registry, LONG_MS, -1, why));
    if (strstr(why, reason) == NULL) {
        fail_msg("'%s' does not say '%s'", why, reason);
    }
}

// ---- config.json -----------------------------------------------------------

static void what_docker_login_keeps(void **state) {
    (void)state;
    put("config.json",
        "{\"auths\":{"
        "\"host:5000\":{\"auth\":\"bWU6YTpiPj8+Pw==\"},"  // me:a:b>?>?
        "\"" HUB
        "\":{\"auth\":\"aHViOnB3\"},"  // hub:pw
        "\"https://old.example/v1/\":{\"auth\":\"aHViOnB3\"},"
        "\"token.example\":{\"auth\":\"bWU6\",\"identitytoken\":\"abc\"},"  // me:
        "\"bad.example\":{\"auth\":\"?\"},\"none.example\":{}}}",
        0600);
    expect_login("host:5000",
                 "{\"username\":\"me\",\"password\":\"a:b>?>?\",\"serveraddress\":\"host:5000\"}");
    expect_login(HUB, "{\"username\":\"hub\",\"password\":\"pw\",\"serveraddress\":\"" HUB "\"}");
    expect_login("old.example",
                 "{\"username\":\"hub\",\"password\":\"pw\",\"serveraddress\":\"old.example\"}");
    expect_login("token.example",
                 "{\"username\":\"me\",\"identitytoken\":\"abc\","
                 "\"serveraddress\":\"token.example\"}");
    expect_none("none.example", "config.json has no login for none.example");
    expect_none("host:500", "has no login for host:500;");
    expect_none("bad.example", "config.json can't be used");
}

static void the_environment_goes_first(void **state) {
    (void)state;
    put("config.json",
        "{\"auths\":{\"a.example\":{\"auth\":\"bWU6YQ==\"},\"b.example\":{\"auth\":\"bWU6YQ==\"}}}",
        0600);
    setenv("DOCKER_AUTH_CONFIG", "{\"auths\":{\"a.example\":{\"auth\":\"aHViOnB3\"}}}", 1);
    expect_login("a.example",
                 "{\"username\":\"hub\",\"password\":\"pw\",\"serveraddress\":\"a.example\"}");
    expect_login("b.example",
                 "{\"username\":\"me\",\"password\":\"a\",\"serveraddress\":\"b.example\"}");
    setenv("DOCKER_AUTH_CONFIG", "{", 1);
    expect_login("a.example",
                 "{\"username\":\"me\",\"password\":\"a\",\"serveraddress\":\"a.example\"}");
    unsetenv("DOCKER_AUTH_CONFIG");
}

static void a_config_that_is_none(void **state) {
    (void)state;
    put("config.json", "{\"auths\":", 0600);
    expect_none("host", "config.json can't be used");
    put("config.json", "{\"credsStore\":\"../../bin/sh\"}", 0600);
    expect_none("host", "config.json can't be used");
    setenv("DOCKER_CONFIG", "/nonexistent", 1);
    expect_none("host", "/nonexistent/config.json has no login for host");
    setenv("DOCKER_CONFIG", dir, 1);
}

// ---- helpers ---------------------------------------------------------------

#define ANSWER(user, secret)                                                                \
    "#!/bin/sh\n[ \"$1 $(cat)\" = 'get own.example' ] || { echo 'credentials not found in " \
    "native keychain'; exit 1; }\necho warning >&2\necho "                                  \
    "'{\"ServerURL\":\"\",\"Username\":\"" user "\",\"Secret\":\"" secret "\"}'\n"

static void helpers_are_asked(void **state) {
    (void)state;
    put("docker-credential-all", ANSWER("me", "pw"), 0755);
    put("docker-credential-tok", ANSWER("<token>", "abc"), 0755);
    put("config.json", "{\"auths\":{\"own.example\":{}},\"credsStore\":\"all\"}", 0600);
    expect_login("own.example",
                 "{\"username\":\"me\",\"password\":\"pw\",\"serveraddress\":\"own.example\"}");
    expect_none("other.example", "docker-credential-all returned no credentials for other.example");
    // A registry's own helper overrides credsStore. An empty helper name selects the entry in
    // config.json.
    put("config.json",
        "{\"auths\":{\"file.example\":{\"auth\":\"aHViOnB3\"}},\"credsStore\":\"all\","
        "\"credHelpers\":{\"own.example\":\"tok\",\"file.example\":\"\",\"x.example\":\"gone\"}}",
        0600);
    expect_login("own.example", "{\"identitytoken\":\"abc\",\"serveraddress\":\"own.example\"}");
    expect_login("file.example",
                 "{\"username\":\"hub\",\"password\":\"pw\",\"serveraddress\":\"file.example\"}");
    expect_none("x.example", "docker-credential-gone can't be run");
}

// A hung helper is stopped on timeout, even if it has closed its output, and when the task is
// cancelled.
static void a_helper_that_hangs_is_ended(void **state) {
    (void)state;
    static const char *const scripts[] = {"#!/bin/sh\nsleep 600\n",
                                          "#!/bin/sh\nexec >&-\nsleep 600\n"};
    char why[DK_WHY_SIZE];
    int stop[2];
    put("config.json", "{\"credsStore\":\"slow\"}", 0600);
    assert_int_equal(pipe(stop), 0);
    for (int i = 0; i < 2; i++) {
        put("docker-credential-slow", scripts[i], 0755);
        assert_null(dk_login("host", 200, stop[0], why));
        assert_non_null(strstr(why, "docker-credential-slow did not answer in time"));
    }
    uint64_t begin = nl_clock_mono_ms();
    assert_int_equal(write(stop[1], "x", 1), 1);
    assert_null(dk_login("host", 600000, stop[0], why));
    assert_true(nl_clock_mono_ms() - begin < 300000);
    close(stop[0]);
    close(stop[1]);
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(what_docker_login_keeps),
        cmocka_unit_test(the_environment_goes_first),
        cmocka_unit_test(a_config_that_is_none),
        cmocka_unit_test(helpers_are_asked),
        cmocka_unit_test(a_helper_that_hangs_is_ended),
    };
    return cmocka_run_group_tests(tests, set_up, tear_down);
}
