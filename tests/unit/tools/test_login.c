// Tests the helpers for logging in: URLs, form encoding, OAuth's PKCE challenge, and reading the
// configuration of the local node.
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include <cmocka.h>

#include "common/contexts/contexts.h"
#include "tools/login/oidc.h"

static void urls(void **state) {
    static const char *const INVALID[] = {
        "",           "ftp://a/",        "https://",        "https://u@a/",   "https://a:0/",
        "https://a:", "https://a:1x/",   "https://a:65536", "https://a/ b",   "https://a/#b",
        "https://[]", "https://[::1",    "https://a\\@b/",  "https://a/\x7f", "https://%61/",
        "HTTPS://a/", "https://[::1]a/", "https://a[::1]/", "https://:1/",    "https://[::1%25a]/"};
    static const char *const REMOTE[] = {"https://127.0.0.1/cb",   "http://127.0.0.1.example.org/",
                                         "http://localhost.test/", "http://0.0.0.0/cb",
                                         "http://[::]/cb",         "http://127.0.0.1/cb?a=b"};
    struct nl_url url;
    (void)state;
    for (size_t i = 0; i < sizeof INVALID / sizeof *INVALID; i++) {
        assert_false(nl_url_parse(INVALID[i], &url));
    }
    for (size_t i = 0; i < sizeof REMOTE / sizeof *REMOTE; i++) {
        assert_true(nl_url_parse(REMOTE[i], &url));
        assert_false(nl_url_is_local_redirect(REMOTE[i], &url));
    }
    assert_true(nl_url_is_local_redirect("http://[::1]:8250/a/b", &url));
    assert_string_equal(url.host, "[::1]");
    assert_int_equal(url.port, 8250);
    assert_string_equal(url.path, "/a/b");
    assert_true(nl_url_parse("https://A.b:443?x=/../%", &url));
    assert_string_equal(url.host, "A.b");
    assert_string_equal(url.path, "?x=/../%");
    assert_true(nl_url_is_local_redirect("http://localhost", &url));
    assert_true(url.port == 0 && *url.path == '\0');
}

static void expect_field(const char *form, const char *name, const char *expected) {
    char *value = nl_form_get(form, name);
    assert_string_equal(value != NULL ? value : "(none)", expected);
    free(value);
}

static void forms(void **state) {
    static const char *const FIELDS[] = {"a",  "x y&z=ü~", "empty", "",  "absent",
                                         NULL, "b",        "1",     NULL};
    (void)state;
    char *form = nl_oidc_form(FIELDS);
    assert_string_equal(form, "a=x%20y%26z%3D%C3%BC~&b=1");
    expect_field(form, "a", FIELDS[1]);
    free(form);
    expect_field("xcode=1&code&codes=2&&code=a+b%2fc", "code", "a b/c");
    expect_field("a=&b=1", "a", "");
    expect_field("a=%", "a", "(none)");
    expect_field("a=%4&1", "a", "(none)");
    expect_field("a=%zz", "a", "(none)");
    expect_field("a=%00", "a", "(none)");
}

// Checks the PKCE challenge against the example in RFC 7636, appendix B.
static void pkce(void **state) {
    char challenge[NL_OIDC_RANDOM_SIZE];
    (void)state;
    nl_oidc_challenge("dBjftJeZ4CVP-mB92K27uhbUJU1p1r_wW1gFWFOEjXk", challenge);
    assert_string_equal(challenge, "E9Melhoa2OwvFrEMTJguCHaoeK1t8URWbuGJSstw-cM");
}

static void expect_node(const char *conf, const char *addresses, const char *ca_file) {
    char path[] = "/tmp/test-login-XXXXXX";
    struct nl_context context;
    int fd = mkstemp(path);
    assert_int_equal(write(fd, conf, strlen(conf)), strlen(conf));
    close(fd);
    setenv("NODELINKD_CONFIG", path, 1);
    bool found = nl_context_of_local_node(&context);
    unlink(path);
    assert_string_equal(found ? context.addresses : "", addresses);
    assert_string_equal(context.ca_file != NULL ? context.ca_file : "", ca_file);
    nl_context_close(&context);
}

static void the_local_node(void **state) {
    (void)state;
    expect_node(
        "# tls-ca-file = /no\r\nnode-id = 2\r\ntls-ca-file = \"/a #b/ca.pem\" # c\r\n"
        "members = n1/1/a:7001/a:7000, n2/2/[::1]:7001/[::1]:7000 n3/3/c:1/c:2 # d\r\n",
        "[::1]:7000,a:7000,c:2", "/a #b/ca.pem");
    expect_node("node-id = 4\ngrpc-address = d:7000\nmembers = n1/1/a:1/a:2\ntls-ca-file =\n",
                "d:7000,a:2", "");
    expect_node("node-id = 1\ntls-ca-file = /ca.pem", "", "");
}

int main(void) {
    const struct CMUnitTest tests[] = {cmocka_unit_test(urls), cmocka_unit_test(forms),
                                       cmocka_unit_test(pkce), cmocka_unit_test(the_local_node)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
