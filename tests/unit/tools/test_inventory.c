// Names in files as people have them, and Ansible's inventories as they are.
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#include "common/base/err.h"
#include "tools/select/inventory.h"

#define COUNT(list) (sizeof(list) / sizeof(list)[0])

enum { TEXT_MAX = 512 };

// The names in a group, joined by commas; or "X LINE why".
static void parse(const char *text, const char *group, char out[TEXT_MAX]) {
    struct nl_inventory hosts = {0};
    struct nl_buf names = {0};
    char *copy = strdup(text);
    int rv = nl_inventory_parse(&hosts, copy);
    free(copy);
    if (rv != NL_OK) {
        assert_int_equal(rv, NL_EINVAL);
        snprintf(out, TEXT_MAX, "X %zu %s", hosts.line, hosts.error);
    } else if (nl_inventory_group(&hosts, group, &names)) {
        snprintf(out, TEXT_MAX, "%s", (const char *)names.data);
    } else {
        snprintf(out, TEXT_MAX, "X no group");
    }
    nl_buf_close(&names);
    nl_inventory_close(&hosts);
}

static void names(void **state) {
    static const char *const rows[][2] = {
        {"a1\na2\n", "a1,a2"},
        {"a1 a2,a3\t a4", "a1,a2,a3,a4"},
        {"# all of them\n\n  a1 # the first\n;a2\n", "a1"},
        {"web-[01-03,7]\ndb:1\n", "web-[01-03,7],db:1"},
        {"", ""},
        // INI, from Ansible's manual.
        {"mail.example.com\n\n[webservers]\nfoo.example.com ansible_port=22 x='a b'\n"
         "www[01:50].example.com\nwww[01:50:2].example.com\n\n[dbservers]\ndb-[a:f].example.com\n"
         "one ansible_ssh_common_args='-o ProxyCommand=\"ssh -W %h:%p x\"'\n\n"
         "[all:children]\nwebservers\ndbservers\n[webservers:vars]\nntp=here\n[last]\nz\n",
         "mail.example.com,foo.example.com,www[01-50].example.com,www[01-50/2].example.com,"
         "db-[a-f].example.com,one,z"},
        // YAML, from there, too.
        {"---\nungrouped:\n  hosts:\n    mail.example.com:\nwebservers:\n  hosts:\n"
         "    foo.example.com:\n      ansible_port: 22\n    www[01:50].example.com:\n"
         "  vars:\n    hosts: none\nprod:\n  children:\n    dbservers:\n      hosts:\n"
         "        one.example.com:\n    webservers:\n",
         "mail.example.com,foo.example.com,www[01-50].example.com,one.example.com"},
        {"# a remark\nall:\n  hosts: {a1: , a2: {x: 1}}\n", "a1,a2"},
        // ansible-inventory --list
        {"{\"_meta\": {\"hostvars\": {\"a1\": {\"x\": 1}}}, \"all\": {\"children\": [\"web\"]},\n"
         " \"web\": {\"hosts\": [\"a1\", \"a2\"]}}",
         "a1,a2"},
    };
    (void)state;
    for (size_t i = 0; i < COUNT(rows); i++) {
        char got[TEXT_MAX];
        parse(rows[i][0], "all", got);
        if (strcmp(got, rows[i][1]) != 0) {
            fail_msg("'%s' has '%s', not '%s'", rows[i][0], got, rows[i][1]);
        }
    }
}

static void groups(void **state) {
    static const char ini[] =
        "top\n[web]\na1 x=1\na2\n[db]\nb1\n[prod:children]\nweb # both\ndb\n[web:vars]\nx=2\n"
        "[round:children]\nprod\nround\n[bare]\n";
    static const char yaml[] =
        "all:\n  hosts: {top: }\n  children:\n    prod:\n      children:\n"
        "        web: {hosts: {a1: , a2: }}\n        db: {hosts: {b1: }}\n    bare: {}\n";
    static const char json[] =
        "{\"prod\": {\"children\": [\"web\", \"db\"]}, \"web\": {\"hosts\": [\"a1\", \"a2\"]},"
        " \"db\": {\"hosts\": [\"b1\"]}, \"bare\": {}, \"x\": {\"hosts\": [\"top\"]}}";
    static const char *const texts[] = {ini, yaml, json};
    static const char *const rows[][2] = {
        {"web", "a1,a2"},
        {"db", "b1"},
        {"prod", "a1,a2,b1"},
        {"none", "X no group"},
    };
    char got[TEXT_MAX];
    (void)state;
    for (size_t i = 0; i < COUNT(texts); i++) {
        for (size_t k = 0; k < COUNT(rows); k++) {
            parse(texts[i], rows[k][0], got);
            assert_string_equal(got, rows[k][1]);
        }
    }
    parse(ini, "round", got);  // it is in itself
    assert_string_equal(got, "a1,a2,b1");
    parse(yaml, "bare", got);
    assert_string_equal(got, "");
}

static void refusals(void **state) {
    static const struct {
        const char *text, *front, *why;
    } rows[] = {
        {"a1\na*\n", "X 2 ", "'a*'"},
        {"a1\n!a2\n", "X 2 ", "'!a2'"},
        {"role=web\n", "X 1 ", "not allowed in an agent id"},
        {"all:\n  hosts:\n    a1:\n   b: [\n", "X ", ""},
        {"all:\n  hosts:\n    ? [a, b]\n    : 1\n", "X 3 ", "name is missing"},
        {"all:\n  hosts:\n    a1:\n    'a*':\n", "X 4 ", "'a*'"},
        // Each group is in itself.
        {"all: &x\n  children:\n    more: *x\n", "X ", "nested too deeply"},
    };
    (void)state;
    for (size_t i = 0; i < COUNT(rows); i++) {
        char got[TEXT_MAX];
        parse(rows[i].text, "all", got);
        if (strncmp(got, rows[i].front, strlen(rows[i].front)) != 0 ||
            strstr(got, rows[i].why) == NULL) {
            fail_msg("'%s': '%s', not '%s' with '%s'", rows[i].text, got, rows[i].front,
                     rows[i].why);
        }
    }
}

// A few lines that stand for 4^30 groups.
static void aliases(void **state) {
    char text[4096] = "x0: &x0 {children: {}}\n", got[TEXT_MAX];
    (void)state;
    for (int i = 1; i <= 30; i++) {
        size_t len = strlen(text);
        snprintf(text + len, sizeof text - len,
                 "x%d: &x%d {children: {a: *x%d, b: *x%d, c: *x%d, d: *x%d}}\n", i, i, i - 1, i - 1,
                 i - 1, i - 1);
    }
    parse(text, "all", got);
    assert_non_null(strstr(got, "nested too deeply"));
}

int main(void) {
    const struct CMUnitTest tests[] = {cmocka_unit_test(names), cmocka_unit_test(groups),
                                       cmocka_unit_test(refusals), cmocka_unit_test(aliases)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
