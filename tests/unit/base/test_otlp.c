// The OTLP exporter's configuration, headers, and interpretation of replies.
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
// cmocka needs setjmp.h, stdarg.h, stddef.h and stdint.h first
#include <cmocka.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "common/base/err.h"
#include "common/base/fs.h"
#include "common/trace/config.h"
#include "common/trace/reply.h"

#define COUNT(array) (sizeof(array) / sizeof((array)[0]))
#define OTLP "OTEL_EXPORTER_OTLP_"

// ---- configuration ---------------------------------------------------------

static char warned[400];

static void warn(const char *variable, const char *problem) {
    snprintf(warned, sizeof warned, "%s: %s", variable, problem);
}

// Loads the configuration with the environment replaced by `variables`, a space-separated list of
// NAME=VALUE.
static int load(const char *endpoint, const char *variables, struct nl_otlp_config *ret) {
    const struct nl_otlp_settings settings = {(char *)endpoint, NULL};
    char copy[600], *rest = copy;
    snprintf(copy, sizeof copy, "%s", variables);
    clearenv();
    while (rest != NULL && *rest != '\0') {
        char *value = strsep(&rest, " ");
        const char *name = strsep(&value, "=");
        setenv(name, value != NULL ? value : "", 1);
    }
    warned[0] = '\0';
    return nl_otlp_config_load(&settings, warn, ret);
}

static void endpoints(void **state) {
    (void)state;
    static const struct {
        const char *setting, *variables, *expected;
        bool warns;
    } cases[] = {
        {NULL, "", "off", false},
        {"http://[::1]:4318/otlp/", "", "http://[::1]:4318/otlp/v1/traces", false},
        {"https://c", "", "https://c:443/v1/traces", false},
        {"http://c:4318/v1/traces/", "", "http://c:4318/v1/traces", false},
        {"grpc://c", "", "grpc c:4317", false},
        {"grpcs://c:1/", "", "grpcs c:1", false},
        {"http://c", OTLP "TRACES_ENDPOINT=http://x " OTLP "PROTOCOL=grpc OTEL_SDK_DISABLED=true",
         "http://c:80/v1/traces", false},
        {NULL, OTLP "ENDPOINT=http://c:4318", "http://c:4318/v1/traces", false},
        {NULL, OTLP "ENDPOINT=HTTP://c/a/", "http://c:80/a/v1/traces", false},
        {NULL, OTLP "ENDPOINT=http://c/v1/traces", "http://c:80/v1/traces/v1/traces", false},
        {NULL, OTLP "TRACES_ENDPOINT=http://c:4318", "http://c:4318/", false},
        {NULL, OTLP "TRACES_ENDPOINT=https://c/a/?b " OTLP "ENDPOINT=http://x",
         "https://c:443/a/?b", false},
        {NULL, OTLP "TRACES_ENDPOINT= " OTLP "ENDPOINT=http://c", "http://c:80/v1/traces", false},
        {NULL, OTLP "ENDPOINT=http://c:4317 " OTLP "PROTOCOL=GRPC", "grpc c:4317", false},
        {NULL, OTLP "ENDPOINT=https://c " OTLP "PROTOCOL=grpc " OTLP "INSECURE=true", "grpcs c:443",
         false},
        {NULL, OTLP "ENDPOINT=c " OTLP "PROTOCOL=grpc", "grpcs c:4317", false},
        {NULL, OTLP "ENDPOINT=c:1 " OTLP "PROTOCOL=grpc " OTLP "INSECURE=True", "grpc c:1", false},
        {NULL, OTLP "ENDPOINT=http://c " OTLP "PROTOCOL=grpc " OTLP "TRACES_PROTOCOL=http/protobuf",
         "http://c:80/v1/traces", false},
        {NULL, OTLP "ENDPOINT=http://c " OTLP "PROTOCOL=http/json", "http://c:80/v1/traces", true},
        {NULL, OTLP "ENDPOINT=c:4318", "off", true},
        {NULL, OTLP "ENDPOINT=ftp://c " OTLP "PROTOCOL=grpc", "off", true},
        {NULL, OTLP "ENDPOINT=http://u:hunter2@c", "off", true},
        {NULL, OTLP "ENDPOINT=http://c OTEL_SDK_DISABLED=TRUE", "off", false},
        {NULL, OTLP "ENDPOINT=http://c OTEL_TRACES_EXPORTER=none", "off", false},
        {NULL, OTLP "METRICS_ENDPOINT=http://c", "off", false},
    };
    for (size_t i = 0; i < COUNT(cases); i++) {
        struct nl_otlp_config c;
        char text[100] = "off";
        assert_int_equal(load(cases[i].setting, cases[i].variables, &c), NL_OK);
        if (c.address != NULL && c.url == NULL) {
            snprintf(text, sizeof text, "grpc%s %s", c.tls ? "s" : "", c.address);
        }
        assert_string_equal(c.url != NULL ? c.url : text, cases[i].expected);
        assert_int_equal(warned[0] != '\0', cases[i].warns);
        assert_null(strstr(warned, "hunter2"));
        nl_otlp_config_close(&c);
    }
}

static void invalid_settings(void **state) {
    (void)state;
    static const char *const bad[] = {"",           "127.0.0.1:4318", "ftp://a:1",
                                      "http://",    "http://a:b",     "http://u:hunter2@a:1",
                                      "http://a b", "grpc://a/v1",    "http://a/?key=hunter2"};
    static const struct nl_config_key no_keys[] = {{0}};
    const struct nl_config_origins origins = {.keys = no_keys};
    struct nl_config_error error;
    for (size_t i = 0; i < COUNT(bad); i++) {
        const struct nl_otlp_settings settings = {(char *)bad[i], NULL};
        assert_int_equal(nl_otlp_check(&settings, &origins, NULL, &error), NL_EINVAL);
        assert_non_null(strstr(error.text, "trace-endpoint: "));
        assert_null(strstr(error.text, "hunter2"));
    }
    const struct nl_otlp_settings settings = {(char *)"http://a", (char *)"/nonexistent"};
    assert_int_equal(nl_otlp_check(&settings, &origins, NULL, &error), NL_EINVAL);
    assert_non_null(strstr(error.text, "trace-headers-file: [path not shown]: "));
}

static void options(void **state) {
    (void)state;
    struct nl_otlp_config c;
    load("http://c", OTLP "TIMEOUT=5 " OTLP "TRACES_TIMEOUT=250 " OTLP "COMPRESSION=gzip", &c);
    assert_true(c.timeout_ms == 250 && c.gzip && warned[0] == '\0');
    assert_true(nl_otlp_same_origin(&c, "http://C:80/other"));
    assert_false(nl_otlp_same_origin(&c, "https://c:80/") ||
                 nl_otlp_same_origin(&c, "http://c:81") || nl_otlp_same_origin(&c, "http://c@d/") ||
                 nl_otlp_same_origin(&c, "ftp://c:80/"));
    nl_otlp_config_close(&c);
    load("http://c", OTLP "TIMEOUT=0", &c);
    assert_int_equal(c.timeout_ms, INT32_MAX);
    nl_otlp_config_close(&c);
    static const char *const ignored[] = {OTLP "TIMEOUT=10s", OTLP "TIMEOUT=-1",
                                          OTLP "COMPRESSION=zstd", OTLP "HEADERS=hunter2",
                                          OTLP "CLIENT_KEY=/key"};
    for (size_t i = 0; i < COUNT(ignored); i++) {
        assert_int_equal(load("http://c", ignored[i], &c), NL_OK);
        assert_true(c.timeout_ms == 10000 && !c.gzip && c.headers == NULL && c.key_file == NULL);
        assert_memory_equal(warned, ignored[i], strcspn(ignored[i], "="));
        assert_null(strstr(warned, "hunter2"));
        nl_otlp_config_close(&c);
    }
}

// ---- headers ---------------------------------------------------------------

static void header_lists(void **state) {
    (void)state;
    static const char *const bad[] = {"hunter2",           "=hunter2",         "a=",
                                      "Bearer hunter2==",  "a=hunter2%0d%0a.", "a=hunter2%00",
                                      "a=hunter2\xc3\xbc", "Content-Length=1", "grpc-timeout=1S"};
    struct nl_otlp_headers h;
    assert_int_equal(nl_otlp_headers_parse("Authorization=Basic%20YQ==, x = a%2Cb+5% ,", &h),
                     NL_OK);
    assert_int_equal(h.count, 2);
    assert_string_equal(h.names[0], "authorization");
    assert_string_equal(h.values[0], "Basic YQ==");
    assert_string_equal(h.values[1], "a,b+5%");
    for (size_t i = 0; i < COUNT(bad); i++) {
        assert_int_equal(nl_otlp_headers_parse(bad[i], &h), NL_EINVAL);
        assert_true(h.count == 0 && strstr(h.problem, "entry 1 ") && !strstr(h.problem, "hunter2"));
    }
    char many[NL_OTLP_HEADERS_BYTES_MAX + 2] = "";
    for (size_t i = 0; i <= NL_OTLP_HEADERS_MAX; i++) {
        assert_int_equal(nl_otlp_headers_parse(many, &h), NL_OK);
        memcpy(many + 4 * i, "a=b,", 5);
    }
    assert_int_equal(nl_otlp_headers_parse(many, &h), NL_EINVAL);
    memset(many + 2, 'x', sizeof many - 3);
    assert_int_equal(nl_otlp_headers_parse(many, &h), NL_EINVAL);
}

static void header_files(void **state) {
    (void)state;
    static const char TEXT[] = "\xef\xbb\xbf# a comment\r\nAuthorization: Basic a%20,=\r\n\nx=b:c";
    char path[] = "/tmp/nl-headers-XXXXXX";
    struct nl_otlp_headers h;
    close(mkstemp(path));
    assert_int_equal(nl_fs_write_atomic(path, TEXT, sizeof TEXT - 1, 0600), NL_OK);
    assert_int_equal(nl_otlp_headers_read(path, &h), NL_OK);
    assert_int_equal(h.count, 2);
    assert_string_equal(h.values[0], "Basic a%20,=");
    assert_string_equal(h.values[1], "b:c");
    assert_int_equal(chmod(path, 0644), 0);
    assert_int_equal(nl_otlp_headers_read(path, &h), NL_EINVAL);
    assert_int_equal(nl_fs_write_atomic(path, "a: b\nhunter2\n", 13, 0600), NL_OK);
    assert_int_equal(nl_otlp_headers_read(path, &h), NL_EINVAL);
    assert_string_equal(h.problem, "line 2 is not of the form Name: value");
    unlink(path);
    assert_int_equal(mkfifo(path, 0600), 0);
    assert_int_equal(nl_otlp_headers_read(path, &h), NL_EINVAL);
    unlink(path);
}

// ---- replies ---------------------------------------------------------------

#define BYTES(text) ((struct nl_buf){.data = (uint8_t *)(text), .len = sizeof(text) - 1})
#define PROTOBUF "application/x-protobuf"

static struct nl_otlp_reply http(unsigned status, const char *type, struct nl_buf body) {
    const struct nl_otlp_http_response response = {status, type, 7, body};
    struct nl_otlp_headers sent;
    struct nl_otlp_reply reply;
    assert_int_equal(nl_otlp_headers_parse("authorization=Bearer hunter2", &sent), NL_OK);
    nl_otlp_reply_of_http(&response, &sent, &reply);
    return reply;
}

static void http_replies(void **state) {
    (void)state;
    for (unsigned status = 200; status < 600; status++) {
        bool retry = status == 407 || status == 429 || (status >= 502 && status <= 504);
        struct nl_otlp_reply r = http(status, NULL, (struct nl_buf){0});
        assert_int_equal(r.outcome, status < 300 ? NL_OTLP_ACCEPTED
                                    : retry      ? NL_OTLP_RETRYABLE
                                                 : NL_OTLP_REFUSED);
        assert_int_equal(r.retry_after_ms, retry && status != 407 ? 7000 : 0);
    }
    struct nl_otlp_reply r = http(200, PROTOBUF, BYTES("\x0a\x07\x08\x02\x12\x03old"));
    assert_true(r.outcome == NL_OTLP_ACCEPTED && r.rejected == 2);
    assert_string_equal(r.message, "old");
    r = http(200, PROTOBUF, BYTES("\x0a\x0b\x08\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01"));  // -1
    assert_true(r.outcome == NL_OTLP_ACCEPTED && r.rejected == 0);
    r = http(200, "application/json", BYTES("{}"));
    assert_true(r.outcome == NL_OTLP_ACCEPTED && r.rejected == 0 && r.message[0] == '\0');
    assert_int_equal(http(200, "text/html; charset=utf-8", BYTES("<html>")).outcome,
                     NL_OTLP_REFUSED);
    r = http(401, PROTOBUF, BYTES("\x08\x10\x12\x0cnot hunter2\xff"));
    assert_string_equal(r.message, "not *******?");
    assert_non_null(strstr(r.hint, "trace-headers-file"));
    assert_string_equal(http(400, PROTOBUF, BYTES("\x12\x7f")).message, "");
    // A secret token must not appear in the message, even if truncation cuts through the token.
    char text[sizeof r.message + 4];
    memset(text, '.', sizeof text);
    memcpy(text + sizeof text - 8, "hunter2", 8);
    assert_null(strchr(http(400, "text/plain", BYTES(text)).message, 'h'));
}

static void grpc_replies(void **state) {
    (void)state;
    // A Status whose details hold a RetryInfo of 2.5 seconds.
    static const char RETRY_INFO[] =
        "\x1a\x36\x0a\x28type.googleapis.com/google.rpc.RetryInfo"
        "\x12\x0a\x0a\x08\x08\x02\x10\x80\xca\xb5\xee\x01";
    const struct nl_otlp_headers sent = {0};
    for (unsigned code = 1; code <= 16; code++) {
        bool retry = code == 1 || code == 4 || code == 10 || code == 11 || code == 14 || code == 15;
        struct nl_rpc_once_result result = {.code = (enum nl_rpc_code)code};
        struct nl_otlp_reply r;
        nl_otlp_reply_of_grpc(&result, &sent, &r);
        assert_int_equal(r.outcome, retry ? NL_OTLP_RETRYABLE : NL_OTLP_REFUSED);
        result.details = BYTES(RETRY_INFO);
        retry = retry || code == NL_RPC_RESOURCE_EXHAUSTED;
        nl_otlp_reply_of_grpc(&result, &sent, &r);
        assert_int_equal(r.outcome, retry ? NL_OTLP_RETRYABLE : NL_OTLP_REFUSED);
        assert_int_equal(r.retry_after_ms, retry ? 2500 : 0);
    }
}

static void backoff(void **state) {
    (void)state;
    static const struct {
        uint64_t retry_after_ms;
        uint32_t tries;
        uint64_t low, high;
    } cases[] = {{0, 1, 500, 1000},      {0, 2, 1000, 2000},    {0, 5, 8000, 16000},
                 {0, 100, 15000, 30000}, {7000, 1, 7000, 7500}, {1, 5, 8000, 16000}};
    for (size_t i = 0; i < COUNT(cases); i++) {
        for (uint64_t random = 0; random < UINT64_MAX / 4; random = random * 3 + 7) {
            uint64_t ms = nl_otlp_backoff_ms(cases[i].retry_after_ms, cases[i].tries, random);
            assert_in_range(ms, cases[i].low, cases[i].high);
        }
    }
    const struct nl_otlp_http_response forever = {.status = 503, .retry_after_s = INT64_MAX};
    struct nl_otlp_reply r;
    nl_otlp_reply_of_http(&forever, &(struct nl_otlp_headers){0}, &r);
    assert_int_equal(r.retry_after_ms, 3600 * 1000);
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(endpoints),    cmocka_unit_test(invalid_settings),
        cmocka_unit_test(options),      cmocka_unit_test(header_lists),
        cmocka_unit_test(header_files), cmocka_unit_test(http_replies),
        cmocka_unit_test(grpc_replies), cmocka_unit_test(backoff)};
    return cmocka_run_group_tests_name("otlp", tests, NULL, NULL);
}
