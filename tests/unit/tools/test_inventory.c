// Tests parsing host lists and Ansible inventories. The integration test test_inventory.py also
// compares the results for generated inventories with those of Ansible itself.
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

enum { TEXT_MAX = 700 };

struct row {
    const char *text, *group, *hosts;
};

static char warning[TEXT_MAX];  // the most recent warning

static int has_agent(void *user, const char *name, bool *ret_found) {
    (void)user;
    *ret_found =
        strcmp(name, "db:1") == 0 || strcmp(name, "both") == 0 || strcmp(name, "both:1") == 0;
    return strcmp(name, "offline:1") == 0 ? NL_EIO : NL_OK;
}

static void warn(void *user, const char *text) {
    (void)user;
    snprintf(warning, sizeof warning, "%s", text);
}

// Parses the inventory `text`, and writes the hosts of `group` or the error message to `out`.
static int parse(const char *text, const char *group, char out[TEXT_MAX]) {
    struct nl_inventory *inventory =
        nl_inventory_new(&(struct nl_inventory_hooks){.has_agent = has_agent, .warn = warn});
    struct nl_buf hosts = {0};
    char *copy = strdup(text);
    warning[0] = '\0';
    int rv = nl_inventory_parse(inventory, "f", copy);
    free(copy);
    rv = rv == NL_OK ? nl_inventory_hosts(inventory, group, &hosts) : rv;
    snprintf(out, TEXT_MAX, "%s",
             rv == NL_OK ? (const char *)hosts.data : nl_inventory_error(inventory));
    nl_buf_close(&hosts);
    nl_inventory_free(inventory);
    return rv;
}

static void check(const struct row *rows, size_t n) {
    for (size_t i = 0; i < n; i++) {
        char got[TEXT_MAX];
        int rv = parse(rows[i].text, rows[i].group, got);
        if (rv != NL_OK || strcmp(got, rows[i].hosts) != 0 || warning[0] != '\0') {
            fail_msg("@%s of '%s' is '%s', not '%s' (%d %s)", rows[i].group, rows[i].text, got,
                     rows[i].hosts, rv, warning);
        }
    }
}

static void plain_lists(void **state) {
    static const struct row rows[] = {
        {"a1\na2\na1\n", "all", "a1,a2"},
        {"a1 a2,a3\t a4, a5 ,a6,", "all", "a1,a2,a3,a4,a5,a6"},
        {"# all of them\n\n  a1 # note: the first\n;a2\n", "all", "a1"},
        {"; note:\na1\n", "all", "a1"},
        {"web-[01-03,7]\n[1-2,9]\n", "all", "web-01,web-02,web-03,web-7,1,2,9"},
        {"a[1] b[1-5:4] c[1:2,7]", "all", "a1,b1,b5,c1,c2,c7"},
        {"a1,role=web,a2\n", "all", "a1"},
        {"", "all", ""},
    };
    (void)state;
    check(rows, COUNT(rows));
}

static void patterns(void **state) {
    static const struct row rows[] = {
        {"w[08:10].example.com", "all", "w08.example.com,w09.example.com,w10.example.com"},
        {"w[1:6:2] x[:1] y[9:010]", "all", "w1,w3,w5,x0,x1,y9,y10"},
        {"[a:b]-[1:2]x", "all", "a-1x,a-2x,b-1x,b-2x"},
        {"r[a:e:2] s[y:B] t[x:C:2]", "all", "ra,rc,re,sy,sz,sA,sB,tx,tz,tB"},
        {"a1:2222\n10.0.0.[1:2]:22\n[a2]:22", "all", "a1,10.0.0.1,10.0.0.2,a2"},
        {"fd00::1\n[fd00::[2:3]]:22\n[::1]:22", "all", "fd00::1,fd00::2,fd00::3,::1"},
        // Ansible does not treat these suffixes as port numbers.
        {"a_:22 b:x c[:1]:22 d:1:2", "all", "a_:22,b:x,c0:22,c1:22,d:1:2"},
        // A suffix such as ":1" is kept if an agent has that full name.
        {"[web]\ndb:1\ndb:2", "web", "db:1,db"},
        {"both:1\n", "all", "both:1"},
        {"[web]\n[both]:1\n[db]\nboth:[1:1]", "all", "both,both:1"},
    };
    char got[TEXT_MAX];
    (void)state;
    check(rows, COUNT(rows));
    assert_int_equal(parse("offline:1", "all", got), NL_EIO);
}

static void ini(void **state) {
    static const struct row rows[] = {
        {"[web]\na1 db_hosts=a2,a3\n[db]\na2\na3", "web", "a1"},
        {"a1 x='a b' y=\"c \\\" d\" z=e\\ f l=[1,2] a2,k=v", "all", "a1"},
        {"a1 args='-o ProxyCommand=\"ssh -W %h:%p x\"' note='k: v'", "all", "a1"},
        {"\"a1\"\n'a2' x=1\na3#c\na4 x=1#c d\na5 note=it's", "all", "a1,a2,a3,a4,a5"},
        {"[web]\na1\n[db] # see [web]\na2\n[db:vars]# c\nx = 1\n", "db", "a2"},
        {"[web:hosts]\na1\n[db]\na2\n[web]\na3", "web", "a1,a3"},
        {"[p:children]\nweb # c\ndb#c d\n[web]\na1\n[db]\na2\na1", "p", "a1,a2"},
        {"[p:children]\nc#\n[c#]\na1", "p", "a1"},
        {"[p:children]\nq\n[q:children]\np\nq\n[q]\na1", "p", "a1"},
        {"[web]\na1\n[empty]\n", "empty", ""},
        {"[ my hosts ]\na1\n[other:vars]\nx=1", "my hosts", "a1"},
        {"a1\na2\n[all]\na3\n[ungrouped]\na4\na5\n[web]\na2\na5", "ungrouped", "a1,a3,a4"},
        {"[web]\na1", "ungrouped", ""},
        {"a1\n\f\n# c\xe2\x80\xa8"
         "a2",
         "all", "a1,a2"},
    };
    char got[TEXT_MAX];
    (void)state;
    check(rows, COUNT(rows));
    assert_int_equal(parse("[web]\na1\n[db:vars]\nx=1", "db", got), NL_ENOTFOUND);
}

static void yaml(void **state) {
    static const char nested[] =
        "all:\n  hosts: {top: }\n  vars: {hosts: none}\n  children:\n    prod:\n      children:\n"
        "        web: {hosts: {'a[1:2]:22': {x: 1}}}\n        db:\n    bare: {}\n"
        "db: {hosts: {b1: }}\n";
    static const char json[] =
        "{\"_meta\": {\"hostvars\": {\"a1\": {\"x\": 1}}}, \"all\": {\"children\": [\"ungrouped\","
        " \"web\", \"bare\"]},\n \"web\": {\"hosts\": [\"a1\", {\"__ansible_unsafe\": \"a2\"}]}}";
    static const struct row rows[] = {
        {nested, "prod", "b1,a1,a2"},
        {nested, "bare", ""},
        {nested, "ungrouped", "top"},
        {json, "all", "a1,a2"},
        {json, "bare", ""},
        {"web: {hosts: a1}\np: {children: web}", "p", "a1"},
        {"web: {hosts: ~, children: null}\ndb: {hosts: 'null'}", "all", "null"},
        {"a: &a {hosts: &h {a1: }}\nb: {hosts: {<<: *h, a2: }}", "b", "a1,a2"},
        {"a: &a {hosts: a1}\nb: &b {hosts: a2}\nc: {<<: [*a, *b]}", "c", "a1"},
        {"a: &a {hosts: a1}\nc: {hosts: a3, <<: *a}", "c", "a3"},
        {"%YAML 1.1\n---\nweb: {hosts: a1}\n...\n", "web", "a1"},
        {"# c\n\nweb :\n  hosts: !unsafe a1\n---\n", "web", "a1"},
        {"'my hosts': {hosts: {1: {x: !vault abc}}}", "my hosts", "1"},
    };
    (void)state;
    check(rows, COUNT(rows));
}

static void skipped_parts(void **state) {
    static const char typo[] = "web:\n  hosts: a1\nfrozen:\n  host: a1\np: {children: frozen}";
    char got[TEXT_MAX];
    (void)state;
    assert_int_equal(parse(typo, "web", got), NL_OK);
    assert_non_null(strstr(warning, "f, line 4: skipping 'host' in group 'frozen'"));
    assert_int_equal(parse(typo, "frozen", got), NL_EINVAL);
    assert_int_equal(parse(typo, "p", got), NL_EINVAL);
    assert_non_null(strstr(got, "group 'p' has no hosts because its contents were skipped"));
    assert_int_equal(parse("web: {hosts: a1}\nfrozen: [a1]", "frozen", got), NL_EINVAL);
    assert_non_null(strstr(warning, "line 2: skipping the value of 'frozen'"));
    assert_int_equal(parse("web: {hosts: a1}\nweb: {hosts: a2}", "all", got), NL_OK);
    assert_string_equal(got, "a2");
    assert_non_null(strstr(warning, "line 1: skipping 'web' because the key appears again in"));
}

static void refusals(void **state) {
    static const char *const rows[][2] = {
        {"a1\na*\n", "f, line 2: 'a*'"},
        {"a1\n!a2\n", "line 2: '!a2'"},
        {"role=web\n", "line 1: 'role=web': '=' is not allowed in an agent id"},
        {"-a1", "cannot start with '-'"},
        {"a[3:1]", "runs backwards"},
        {"a[01:100]", "differ in width"},
        {"a[1:]", "brackets must contain"},
        {"a[1:3:0]", "expected a step"},
        {"a[1:100001]", "expands to more than 100000 hosts"},
        {"a[1:100000]\nb", "line 2: the inventory has more than 100000 hosts"},
        {"'a1", "is not closed"},
        {"a1 db=a2, a3", "expected KEY=VALUE, not 'a3'"},
        {"a1 x = 1", "expected KEY=VALUE, not '='"},
        {"[web]\nboth:1", "write [both]:1 for agent both, or both:[1:1] for agent both:1"},
        {"[web:child]\na1", "line 1: unknown section type 'child'"},
        {"[]\na1", "no group name"},
        {"[all:vars]\nx=1\na1", "line 3: expected KEY=VALUE in a vars section"},
        {"[p:children]\nweb db", "line 2: expected one group name"},
        {"[p:children]\nwbe\n[web]\na1", "line 2: child group 'wbe' is not defined"},
        {"[p:children]\nall", "'all' cannot be a child"},
        {"p: {children: ungrouped}", "'ungrouped' cannot be a child"},
        {"$ANSIBLE_VAULT;1.1;AES256\n6162", "f: the file is encrypted with Ansible Vault"},
        {"plugin: aws_ec2\n", "inventory plugins are not supported"},
        {"all:\n  hosts:\n    a1:\n   b: [\n", "line 4: invalid YAML"},
        {"all:\n  hosts:\n    ? [a, b]\n    : 1\n", "line 3: a host name is missing"},
        {"all:\n  children:\n    - web: {hosts: a1}", "line 3: a group name is missing"},
        {"all:\n  hosts:\n    a1:\n    'a*':\n", "line 4: 'a*'"},
        {"all: {hosts: \"a1\\0b\"}", "NUL"},
        {"all: {hosts: 'a1,a2'}", "',' is not allowed"},
        {"all: {<<: 1}", "'<<' needs a mapping"},
        {"---\n- a1\n", "expected a mapping of groups"},
        {"a: {hosts: a1}\n---\nb: {hosts: a2}", "line 3: a second YAML document"},
        {"all: &x\n  children:\n    more: *x\n", "nested too deeply"},
        {"all: &x {<<: *x}", "nested too deeply"},
    };
    (void)state;
    for (size_t i = 0; i < COUNT(rows); i++) {
        char got[TEXT_MAX];
        if (parse(rows[i][0], "all", got) != NL_EINVAL || strstr(got, rows[i][1]) == NULL) {
            fail_msg("'%s' gives '%s', not '%s'", rows[i][0], got, rows[i][1]);
        }
    }
}

// A few lines of nested YAML aliases would expand to 4^30 groups. The parser must reject them.
static void aliases(void **state) {
    char text[4096] = "x0: &x0 {children: {}}\n", got[TEXT_MAX];
    (void)state;
    for (int i = 1; i <= 30; i++) {
        size_t len = strlen(text);
        snprintf(text + len, sizeof text - len,
                 "x%d: &x%d {children: {a: *x%d, b: *x%d, c: *x%d, d: *x%d}}\n", i, i, i - 1, i - 1,
                 i - 1, i - 1);
    }
    assert_int_equal(parse(text, "all", got), NL_EINVAL);
    assert_non_null(strstr(got, "nested too deeply"));
}

int main(void) {
    const struct CMUnitTest tests[] = {cmocka_unit_test(plain_lists),   cmocka_unit_test(patterns),
                                       cmocka_unit_test(ini),           cmocka_unit_test(yaml),
                                       cmocka_unit_test(skipped_parts), cmocka_unit_test(refusals),
                                       cmocka_unit_test(aliases)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
