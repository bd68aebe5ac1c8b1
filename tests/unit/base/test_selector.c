// Tests for selectors: matching, syntax errors and their positions, and folding, which shortens a
// list of names into ranges such as a[1-3].
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#include "common/base/err.h"
#include "common/selector/pattern.h"
#include "common/selector/selector.h"
#include "tests/unit/no_memory.h"

#define COUNT(list) (sizeof(list) / sizeof(list)[0])

enum { FLEET = 16, TEXT_MAX = 1024 };

static struct agent {
    char id[16];
    Nodelink__V1__Label labels[2], *pointers[2];
    size_t n_labels;
} fleet[FLEET];

static void label(struct agent *agent, const char *key, const char *value) {
    Nodelink__V1__Label *to = &agent->labels[agent->n_labels];
    nodelink__v1__label__init(to);
    to->key = (char *)(uintptr_t)key;
    to->value = (char *)(uintptr_t)value;
    agent->pointers[agent->n_labels++] = to;
}

// Creates agents a1 to a12 (role=app), w1, w01 and w02 (role=web), and db:1. w01 also has zone=eu.
static int make_fleet(void **state) {
    static const char *const others[] = {"w1", "w01", "w02", "db:1"};
    (void)state;
    for (size_t i = 0; i < FLEET; i++) {
        if (i < 12) {
            snprintf(fleet[i].id, sizeof fleet[i].id, "a%zu", i + 1);
            label(&fleet[i], "role", "app");
        } else {
            snprintf(fleet[i].id, sizeof fleet[i].id, "%s", others[i - 12]);
        }
        if (i >= 12 && i < 15) {
            label(&fleet[i], "role", "web");
        }
    }
    label(&fleet[13], "zone", "eu");
    return 0;
}

static int by_order(const void *a, const void *b) {
    return nl_selector_order(*(const char *const *)a, *(const char *const *)b);
}

// Writes the selected agents to `out`, sorted and separated by spaces, or "X " and the error.
static void choose(struct nl_selector *c, const char *text, char out[TEXT_MAX]) {
    struct nl_selector_error error;
    const char *chosen[FLEET], *unknown;
    size_t n = 0;
    int rv = nl_selector_add(c, text, &error);
    if (rv != NL_OK) {
        assert_int_equal(rv, NL_EINVAL);
        assert_true(error.at <= strlen(text));
        snprintf(out, TEXT_MAX, "X %zu %s", error.at, error.text);
        return;
    }
    if (!nl_selector_adds(c)) {
        snprintf(out, TEXT_MAX, "X adds nobody");
        return;
    }
    for (size_t i = 0; i < FLEET; i++) {
        const struct nl_selector_agent agent = {
            .id = fleet[i].id, .labels = fleet[i].pointers, .n_labels = fleet[i].n_labels};
        if (nl_selector_takes(c, &agent)) {
            chosen[n++] = fleet[i].id;
        }
    }
    if (nl_selector_unknown(c, &unknown) > 0) {
        snprintf(out, TEXT_MAX, "X %s unknown", unknown);
        return;
    }
    qsort(chosen, n, sizeof *chosen, by_order);
    snprintf(out, TEXT_MAX, "%s", n > 0 ? "" : "X nobody");
    for (size_t i = 0; i < n; i++) {
        size_t len = strlen(out);
        snprintf(out + len, TEXT_MAX - len, "%s%s", i > 0 ? " " : "", chosen[i]);
    }
}

static void expect(const char *text, const char *wanted) {
    char got[TEXT_MAX];
    struct nl_selector *c = nl_selector_new();
    assert_non_null(c);
    choose(c, text, got);
    nl_selector_free(c);
    if (strcmp(got, wanted) != 0) {
        fail_msg("'%s' chooses '%s', not '%s'", text, got, wanted);
    }
}

static void meanings(void **state) {
    static const char *const rows[][2] = {
        {"a[1-3,9]", "a1 a2 a3 a9"},
        {"role=web,&zone=eu", "w01"},
        {"a10,a9,a9", "a9 a10"},
        {"role=web,!zone=eu", "w1 w02"},
        {"a[1-9/4]", "a1 a5 a9"},
        {"*,!role=app", "db:1 w01 w1 w02"},
        {"w[01-02]", "w01 w02"},
        {"!a2", "X adds nobody"},
        {"w[1,01]", "w01 w1"},
        {"a1,!a99", "X a99 unknown"},
        {"a1,a99,!a99", "a1"},
        {"a[0-1],!a0", "a1"},
        {"a[0-1],!*0", "a1"},
        {"a[0-1],!a1", "X a0 unknown"},
        {"a1,&role=web", "X nobody"},
        {"a1*,!a1[0-1]", "a1 a12"},
        {"!a2,a[1-3],a2", "a1 a3"},
        // Plain label terms must match for every key. Several values of one key are alternatives.
        {"role=web,zone=eu", "w01"},
        {"role=web,role=app,!a*", "w01 w1 w02"},
        {"a1,role=web,zone=eu", "a1 w01"},
        {"a*,&role=app,&role=web,&a[1-2]", "a1 a2"},
        {"a[1-5],&a[2-9],&a[1-3]", "a2 a3"},
        {"a[1-5],&a2,&a3", "X nobody"},
        {"a[1-2],&a99", "X a99 unknown"},
        {"role=none", "X nobody"},
        {"db:1", "db:1"},
        {"d?:[0-9]", "db:1"},
        {"?[1-3]", "a1 a2 a3 w1"},
        {"*[01-02]", "w01 w02"},
        {"*1", "a1 a11 db:1 w01 w1"},
        {"*[0]*", "a10 w01 w02"},  // a numeric range does not match letters
        {"[a-b]1", "X b1 unknown"},
        {"[a-b,w]*1", "a1 a11 w01 w1"},
        {"a[1-2][0-1]", "X a20 unknown"},
        {" a1 , ! a1 ,\ta2\n", "a2"},
        {"role=web,zone=eu,role=app", "w01"},
        {"zone=eu,!role=app,zone=us,&role=web", "w01"},
        {"a[9-10]", "a9 a10"},
        {"a[0-1]", "X a0 unknown"},
        {"[y-z]", "X y unknown"},
        {"[A-Z]1", "X A1 unknown"},
    };
    (void)state;
    for (size_t i = 0; i < COUNT(rows); i++) {
        expect(rows[i][0], rows[i][1]);
    }
}

// Each invalid selector must be rejected with the offset of the error.
static void refusals(void **state) {
    static const struct {
        const char *text;
        size_t at;
        const char *why;
    } rows[] = {
        {"w[1-02]", 2, "differ in width"},
        {"w[8-011]", 2, "differ in width"},
        {"a[3-1]", 2, "3-1 runs backwards"},
        {"a1,a[1,5-2]", 7, "5-2 runs backwards"},
        {"a[1-3", 1, "has no ]"},
        {"a1,a[1-3,a4", 10, "numbers"},
        {"a[]", 2, "numbers"},
        {"a[1-]", 4, "numbers"},
        {"a[1-9/0]", 6, "a step"},
        {"a[1-9/x]", 6, "a step"},
        {"a[1;2]", 3, "numbers"},
        {"a[a-3]", 2, "not a valid range"},
        {"a[a-Z]", 2, "not a valid range"},
        {"a[1234567890123456789]", 2, "at most 18 digits"},
        {"", 0, "missing"},
        {"a1,", 3, "missing"},
        {"a1,,a2", 3, "missing"},
        {"a1,!", 4, "missing"},
        {"a1, !,a2", 5, "missing"},
        {"a1 a2", 2, "a blank"},
        {"a1,b/c", 4, "'/'"},
        {"a1,b\x1b", 4, "this character"},
        {"a]", 1, "']'"},
        {"a~", 1, "'~'"},
        {"a\x7f", 1, "this character"},
        {"a[ab]", 2, "single letters"},
        {"a[01-2]", 2, "differ in width"},
        {"-a", 0, "cannot start"},
        {"a1,.b", 3, "cannot start"},
        {"@web", 0, "groups"},
        {"a1,!@web", 4, "groups"},
        {"a1,role!=web", 7, "write !role=web"},
        {"=web", 0, "KEY=VALUE"},
        {"a b=web", 0, "KEY=VALUE"},
        {"a1,&!=web", 4, "KEY=VALUE"},
        {"a[1-100001]", 0, "100000 names"},
        {"a[1-100000],b", 12, "100000 names"},
        {"a[1-1000],a[1-1000][1-1000]", 10, "100000 names"},
        {"a[0-4294967295][0-4294967295]", 0, "100000 names"},  // 2^64
        {"a[0-999999999999999999][0-999999999999999999][0-999999999999999999]", 0, "names"},
    };
    (void)state;
    for (size_t i = 0; i < COUNT(rows); i++) {
        char got[TEXT_MAX], front[32];
        struct nl_selector *c = nl_selector_new();
        choose(c, rows[i].text, got);
        nl_selector_free(c);
        snprintf(front, sizeof front, "X %zu ", rows[i].at);
        if (strncmp(got, front, strlen(front)) != 0 || strstr(got, rows[i].why) == NULL) {
            fail_msg("'%s': '%s', not at %zu '%s'", rows[i].text, got, rows[i].at, rows[i].why);
        }
    }
}

static void limits(void **state) {
    char text[4096] = "*", got[TEXT_MAX];
    (void)state;
    for (size_t i = 1; i < NL_SELECTOR_TERMS_MAX; i++) {
        strncat(text, ",a=1", sizeof text - strlen(text) - 1);
    }
    struct nl_selector *c = nl_selector_new();
    choose(c, text, got);
    nl_selector_free(c);
    assert_string_not_equal(got, "");
    assert_true(got[0] != 'X');
    c = nl_selector_new();
    strncat(text, ",b*", sizeof text - strlen(text) - 1);
    choose(c, text, got);
    nl_selector_free(c);
    assert_non_null(strstr(got, "X 798 the selector has more than 200"));
    memset(text, 'a', 129);
    text[129] = '\0';
    expect(text, "X 0 an id has at most 128 characters");
    strncpy(text + 127, "[8-11]", 7);
    expect(text, "X 0 an id has at most 128 characters");
    text[128] = '\0';
    text[127] = 'a';
    c = nl_selector_new();
    choose(c, text, got);
    assert_non_null(strstr(got, "unknown"));
    nl_selector_free(c);
    memset(text, '*', 513);
    text[513] = '\0';
    expect(text, "X 0 this pattern is too long (at most 512 characters)");
    text[512] = '\0';
    expect(text, "a1 a2 a3 a4 a5 a6 a7 a8 a9 a10 a11 a12 db:1 w01 w1 w02");
}

// --all, --label and several selector strings combine into one selector.
static void together(void **state) {
    char got[TEXT_MAX];
    struct nl_selector *c = nl_selector_new();
    (void)state;
    nl_selector_everybody(c);
    assert_int_equal(nl_selector_narrow(c, "role", "web"), NL_OK);
    assert_int_equal(nl_selector_narrow(c, "role", "app"), NL_OK);
    choose(c, "!a*,!w01", got);
    assert_string_equal(got, "w1 w02");
    choose(c, "!w1", got);
    assert_string_equal(got, "w02");
    nl_selector_free(c);
}

// A retired agent is selected only by its exact name.
static void retired(void **state) {
    static const char *const texts[] = {"*", "a*", "role=app", "a1"};
    const struct nl_selector_agent agent = {"a1", fleet[0].pointers, 1, .retired = true};
    struct nl_selector_error error;
    (void)state;
    for (size_t i = 0; i < COUNT(texts); i++) {
        struct nl_selector *c = nl_selector_new();
        assert_int_equal(nl_selector_add(c, texts[i], &error), NL_OK);
        assert_int_equal(nl_selector_takes(c, &agent), i == 3);
        nl_selector_free(c);
    }
}

static void idle(void **state) {
    char got[TEXT_MAX], text[32];
    size_t at = 0;
    struct nl_selector *c = nl_selector_new();
    (void)state;
    choose(c, "a*,!x*,!role=db,!role=web,w*", got);
    assert_true(nl_selector_idle(c, &at, text, sizeof text));
    assert_string_equal(text, "x*");
    assert_true(nl_selector_idle(c, &at, text, sizeof text));
    assert_string_equal(text, "role=db");
    assert_false(nl_selector_idle(c, &at, text, sizeof text));
    nl_selector_free(c);
}

static const char *find(void *user, const char *name) {
    (void)user;
    return strcmp(name, "two") == 0    ? "a1,a[2-2]"
           : strcmp(name, "gone") == 0 ? "a1,a99"
           : strcmp(name, "bare") == 0 ? ""
                                       : NULL;
}

static const char *find_kept(void *user, const char *name) {
    (void)user;
    return strcmp(name, "apps") == 0     ? "role=app,!a2"
           : strcmp(name, "web") == 0    ? "role=web"
           : strcmp(name, "two") == 0    ? "a9"
           : strcmp(name, "nobody") == 0 ? "role=none"
           : strcmp(name, "left") == 0   ? "a1,a99"
           : strcmp(name, "nested") == 0 ? "@web"
                                         : NULL;
}

// Tests groups that the caller defines, and restricting a selector to a fixed list of names.
static void groups(void **state) {
    static const char *const rows[][2] = {
        {"@two", "a1 a2"},
        {"a*,&@two,!a1", "a2"},
        {"a[1-5],!@two", "a3 a4 a5"},
        {"@gone", "X a99 unknown"},
        {"a[2-3],!@gone", "a2 a3"},
        {"a2,@gone,!a99,!a1", "a2"},
        {"@gone,!a98", "X a98 unknown"},
        {"a1,@none", "X 3 there is no group none"},
        {"@bare", "X nobody"},
        {"a1,!@bare", "a1"},
        {"a1,&@bare", "X nobody"},
    };
    struct nl_selector_error error;
    char got[TEXT_MAX];
    (void)state;
    for (size_t i = 0; i < COUNT(rows); i++) {
        struct nl_selector *c = nl_selector_new();
        nl_selector_groups(c, find, NULL);
        choose(c, rows[i][0], got);
        assert_string_equal(got, rows[i][1]);
        nl_selector_free(c);
    }
    // Groups stored in the cluster are selectors themselves. The caller's groups take precedence.
    static const char *const kept[][2] = {
        {"@apps", "a1 a3 a4 a5 a6 a7 a8 a9 a10 a11 a12"},
        {"a[1-4],&@apps", "a1 a3 a4"},
        {"w*,!@web", "X nobody"},
        {"@two,w1,!@apps", "a2 w1"},
        {"@left", "a1"},
        {"a1,!@typo", "X 4 there is no group typo"},
        {"@nested", "X 0 group @nested: a group cannot contain other groups"},
    };
    for (size_t i = 0; i < COUNT(kept); i++) {
        struct nl_selector *c = nl_selector_new();
        nl_selector_groups(c, find, NULL);
        nl_selector_kept_groups(c, find_kept, NULL);
        choose(c, kept[i][0], got);
        assert_string_equal(got, kept[i][1]);
        nl_selector_free(c);
    }
    struct nl_selector *c = nl_selector_new();
    assert_int_equal(nl_selector_limit(c, "a2,a[3-4],none", &error), NL_OK);
    choose(c, "a[1-3],w1", got);
    assert_string_equal(got, "a2 a3");
    nl_selector_free(c);
}

static void folding(void **state) {
    static const struct {
        const char *ids[12], *text;
    } rows[] = {
        {{"a1"}, "a1"},
        {{"a2", "a1", "a10", "a3"}, "a[1-3,10]"},
        {{"a9", "a10", "a8", "b"}, "b,a[8-10]"},
        {{"a08", "a10", "a09", "a9"}, "a[9,08-10]"},
        {{"a99", "a100", "a098"}, "a[99,098,100]"},
        {{"w1.eu", "w2.eu", "w1.us"}, "w[1-2].eu,w1.us"},
        {{"w1.dc2", "w2.dc2", "w3.dc2"}, "w[1-3].dc2"},
        {{"r1n1", "r1n2", "r2n1", "r2n2"}, "r1n[1-2],r2n[1-2]"},
        {{"x", "y"}, "x,y"},
        {{"a99", "a100"}, "a[99-100]"},
        {{"0", "1", "2", "3", "4", "5", "6", "7", "8", "9", "10"}, "[0-10]"},
        {{"z", "b2", "y", "b1", "x"}, "x,y,z,b[1-2]"},
        {{"ab1", "a1", "ab2", "a2"}, "a[1-2],ab[1-2]"},
        {{"a0", "a1", "a10", "a9"}, "a[0-1,9-10]"},
        {{"a123456789012345678", "a1"}, "a[1,123456789012345678]"},
        {{"a1234567890123456789", "a1"}, "a1234567890123456789,a1"},
    };
    (void)state;
    for (size_t i = 0; i < COUNT(rows); i++) {
        size_t n = 0;
        struct nl_buf out = {0};
        while (rows[i].ids[n] != NULL) {
            n++;
        }
        assert_int_equal(nl_selector_fold(rows[i].ids, n, &out), NL_OK);
        assert_int_equal(nl_buf_append(&out, "", 1), NL_OK);
        assert_string_equal((const char *)out.data, rows[i].text);
        nl_buf_close(&out);
    }
}

static void ids_are_none(void **state) {
    (void)state;
    assert_false(nl_selector_is_expression("db:1.example_x-1"));
    static const char *const texts[] = {"a,b", "!a", "&a", "@a", "a=b", "a*", "a?", "a[1]"};
    for (size_t i = 0; i < COUNT(texts); i++) {
        assert_true(nl_selector_is_expression(texts[i]));
    }
}

static void long_keys(void **state) {
    char key[66] = "", text[80];
    (void)state;
    memset(key, 'k', 65);
    snprintf(text, sizeof text, "%.64s=v", key);
    expect(text, "X nobody");
    snprintf(text, sizeof text, "%s=v", key);
    expect(text, "X 0 invalid label key; expected KEY=VALUE");
    snprintf(text, sizeof text, "%.64s!=v", key);
    expect(text, "X 0 invalid label key; expected KEY=VALUE");
}

static void an_idle_group_is_named(void **state) {
    char got[TEXT_MAX], text[32];
    size_t at = 0;
    struct nl_selector *c = nl_selector_new();
    (void)state;
    nl_selector_kept_groups(c, find_kept, NULL);
    choose(c, "@nobody,@web,@apps", got);
    assert_true(nl_selector_idle(c, &at, text, sizeof text));
    assert_string_equal(text, "@nobody");
    assert_false(nl_selector_idle(c, &at, text, sizeof text));
    nl_selector_free(c);
}

static void order(void **state) {
    static const char *const ids[] = {
        "",    "-1", "0",   "00x",  "2",     "10",  ":",  "a",    "a-1", "a00",
        "a01", "a1", "a1-", "a1b2", "a1b10", "a09", "a9", "a010", "a10", "a99999999999999999999",
        "aa",  "b1"};
    (void)state;
    for (size_t i = 0; i < COUNT(ids); i++) {
        for (size_t k = 0; k < COUNT(ids); k++) {
            int found = nl_selector_order(ids[i], ids[k]);
            if ((found < 0) != (i < k) || (found > 0) != (i > k)) {
                fail_msg("'%s' and '%s': %d", ids[i], ids[k], found);
            }
        }
    }
}

static bool matches(const char *text, const char *id) {
    struct nl_pattern pattern;
    char error[200];
    size_t at;
    assert_int_equal(nl_pattern_parse(text, strlen(text), &pattern, &at, error, sizeof error),
                     NL_OK);
    bool found = nl_pattern_matches(&pattern, id);
    nl_pattern_close(&pattern);
    return found;
}

static void edges_of_patterns(void **state) {
    static const char *const rows[][3] = {
        // Each row has a pattern, a name that matches, and a name that does not.
        {"*[0-9]", "a0", "a:"},
        {"?[0-10]", "a10", "a00"},
        {"?[0-10]", "a9", "a09"},
        {"?[08-10]", "a08", "a8"},
        {"?[08-10]", "a10", "a11"},
        {"?[2-8/3]", "a8", "a7"},
        {"?[2-8/3]", "a2", "a1"},
        {"?[a-z]", "1z", "1Z"},
        {"?[A-Z]", "1A", "1a"},
        {"?[A-Z]", "1Z", "1ZZ"},
        {"?[48-57]", "a49", "a1"},
        {"?[0-9]x", "a1x", "a1yx"},
        {"a?", "ab", "a"},
        {"a*b", "ab", "abc"},
        {"*ab", "aab", "a"},
        {"*[123456789012345678]", "123456789012345678", "12345678901234567"},
    };
    char id[130] = "";
    (void)state;
    for (size_t i = 0; i < COUNT(rows); i++) {
        if (!matches(rows[i][0], rows[i][1]) || matches(rows[i][0], rows[i][2])) {
            fail_msg("%s: %s, not %s", rows[i][0], rows[i][1], rows[i][2]);
        }
    }
    memset(id, 'a', 129);
    assert_false(matches("*", id));
    assert_true(matches("*", id + 1));
}

// Folding shortens a list of IDs into a selector with ranges. For any subset of these IDs, that
// selector must match exactly the subset.
static void what_is_folded_is_read_again(void **state) {
    static const char *const ids[] = {"a",   "a0",  "a1",   "a9",   "a09", "a10",
                                      "ab1", "a1b", "1a1b", "2a1b", "a010"};
    struct nl_selector_error error;
    (void)state;
    for (unsigned set = 1; set < 1u << COUNT(ids); set++) {
        const char *some[COUNT(ids)], *unknown;
        struct nl_buf text = {0};
        size_t n = 0;
        for (size_t i = COUNT(ids); i-- > 0;) {
            some[n] = ids[i];
            n += set >> i & 1;
        }
        struct nl_selector *c = nl_selector_new();
        assert_int_equal(nl_selector_fold(some, n, &text), NL_OK);
        assert_int_equal(nl_buf_append(&text, "", 1), NL_OK);
        assert_int_equal(nl_selector_add(c, (const char *)text.data, &error), NL_OK);
        for (size_t i = 0; i < COUNT(ids); i++) {
            assert_int_equal(nl_selector_takes(c, &(struct nl_selector_agent){.id = ids[i]}),
                             set >> i & 1);
        }
        assert_int_equal(nl_selector_unknown(c, &unknown), 0);
        nl_selector_free(c);
        nl_buf_close(&text);
    }
}

// A failed allocation must return an error instead of silently dropping a term.
static void without_memory(void **state) {
    struct nl_selector_error error;
    int rv = NL_ENOMEM;
    (void)state;
    only_one = true;
    for (long n = 0; rv != NL_OK; n++) {
        struct nl_selector *c = nl_selector_new();
        nl_selector_kept_groups(c, find_kept, NULL);
        fail_after = n;
        rv = nl_selector_add(c, "a[1-3,5],w*,!zone=eu,@left", &error);
        assert_int_equal(rv, fail_after < 0 ? NL_ENOMEM : NL_OK);
        fail_after = -1;
        nl_selector_free(c);
    }
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(meanings),
        cmocka_unit_test(refusals),
        cmocka_unit_test(limits),
        cmocka_unit_test(together),
        cmocka_unit_test(retired),
        cmocka_unit_test(idle),
        cmocka_unit_test(groups),
        cmocka_unit_test(folding),
        cmocka_unit_test(ids_are_none),
        cmocka_unit_test(long_keys),
        cmocka_unit_test(an_idle_group_is_named),
        cmocka_unit_test(order),
        cmocka_unit_test(edges_of_patterns),
        cmocka_unit_test(what_is_folded_is_read_again),
        cmocka_unit_test(without_memory),
    };
    return cmocka_run_group_tests(tests, make_fleet, NULL);
}
