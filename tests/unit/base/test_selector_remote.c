// A node preselects the agents that a client needs to evaluate a selector. The selector must give
// the same result on those agents as on all agents.
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#include "common/base/err.h"
#include "common/selector/selector.h"

#define COUNT(list) (sizeof(list) / sizeof(list)[0])

enum { FLEET = 40, TEXT_MAX = 1024 };

static char ids[FLEET][8];
static Nodelink__V1__Label labels[FLEET][2], *pointers[FLEET][2];
static struct nl_selector_agent fleet[FLEET];

// Creates agents a00 to a39. Every fourth has role=web, and a00 to a19 have zone="eu, west".
static int make_fleet(void **unused) {
    (void)unused;
    for (unsigned i = 0; i < FLEET; i++) {
        snprintf(ids[i], sizeof ids[i], "a%02u", i);
        for (int k = 0; k < 2; k++) {
            nodelink__v1__label__init(pointers[i][k] = &labels[i][k]);
        }
        labels[i][0].key = "role";
        labels[i][0].value = i % 4 == 0 ? "web" : "db";
        labels[i][1].key = "zone";
        labels[i][1].value = i < 20 ? "eu, west" : "us";
        fleet[i] = (struct nl_selector_agent){ids[i], pointers[i], 2, .retired = i == 12};
    }
    return 0;
}

static const char *find_group(void *unused, const char *name) {
    (void)unused;
    return strcmp(name, "web") == 0   ? "role=web,!a08"
           : strcmp(name, "few") == 0 ? "a03,a04"
                                      : "a05,x";
}

enum { NARROW = 1, LIMIT = 2, ALL = 4, OPTIONS = 8 };

static struct nl_selector *parse(const char *text, unsigned options) {
    struct nl_selector *c = nl_selector_new();
    struct nl_selector_error error;
    nl_selector_groups(c, find_group, NULL);
    if (options & NARROW) {
        assert_int_equal(nl_selector_narrow(c, "zone", "eu, west"), NL_OK);
    }
    assert_int_equal(nl_selector_add(c, text, &error), NL_OK);
    if (options & LIMIT) {
        assert_int_equal(nl_selector_limit(c, "a[00-09],a30,nobody", &error), NL_OK);
    }
    if (options & ALL) {
        nl_selector_everybody(c);
    }
    return c;
}

// Marks the agents that a node would list, and returns how many.
static size_t list_on_node(const struct nl_selector *c, bool listed[FLEET]) {
    Nodelink__V1__Selector *message = nl_selector_export(c);
    assert_non_null(message);
    struct nl_selector *remote = nl_selector_import(message);
    assert_non_null(remote);
    free(message);
    size_t n = 0;
    for (size_t i = 0; i < FLEET; i++) {
        const char *name = nl_selector_next_name(remote, i > 0 ? ids[i - 1] : "");
        bool candidate =
            !nl_selector_only_names(remote) || (name != NULL && strcmp(name, ids[i]) == 0);
        listed[i] = candidate && nl_selector_needs(remote, &fleet[i]);
        n += listed[i];
    }
    nl_selector_free(remote);
    return n;
}

// Writes what a client would report to `out`: the selected agents, unknown names and unmatched
// terms.
static void evaluate(struct nl_selector *c, const bool *listed, char out[TEXT_MAX]) {
    FILE *text = fmemopen(out, TEXT_MAX, "w");
    const char *name;
    char term[64];
    for (size_t i = 0; i < FLEET; i++) {
        if ((listed == NULL || listed[i]) && nl_selector_takes(c, &fleet[i])) {
            fprintf(text, "%s ", ids[i]);
        }
    }
    size_t unknown = nl_selector_unknown(c, &name);
    fprintf(text, "| %zu %s |", unknown, unknown > 0 ? name : "");
    for (size_t at = 0; nl_selector_idle(c, &at, term, sizeof term);) {
        fprintf(text, " %s", term);
    }
    fclose(text);
    nl_selector_free(c);
}

static void the_result_is_that_of_the_whole_fleet(void **unused) {
    (void)unused;
    static const char *const TERMS[] = {"a01",       "a12",  "a[28-31]", "x",
                                        "a1*",       "b*",   "role=web", "zone=us",
                                        "role=none", "@web", "@few",     "@typo"};
    static const char *const SIGNS[] = {"", "!", "&"};
    const size_t n = COUNT(TERMS) * COUNT(SIGNS);
    for (size_t i = 0; i < n * n * OPTIONS; i++) {
        char text[64], whole[TEXT_MAX], part[TEXT_MAX];
        bool listed[FLEET];
        size_t a = i % n, b = i / n % n;
        unsigned options = (unsigned)(i / n / n);
        snprintf(text, sizeof text, "%s%s,%s%s", SIGNS[a % 3], TERMS[a / 3], SIGNS[b % 3],
                 TERMS[b / 3]);
        struct nl_selector *c = parse(text, options);
        list_on_node(c, listed);
        evaluate(c, listed, part);
        evaluate(parse(text, options), NULL, whole);
        if (strcmp(part, whole) != 0) {
            fail_msg("%s, options %u: '%s' instead of '%s'", text, options, part, whole);
        }
    }
}

static void few_agents_are_listed(void **unused) {
    (void)unused;
    static const struct {
        const char *text;
        unsigned options;
        size_t listed;
    } CASES[] = {{"a01,a02", 0, 2},       {"@few,x", 0, 2},  {"a01,!role=db", 0, 1},
                 {"a3*,&role=web", 0, 4}, {"a01", LIMIT, 1}, {"!a01", LIMIT | ALL, 11},
                 {"role=web", NARROW, 4}};
    for (size_t i = 0; i < COUNT(CASES); i++) {
        bool listed[FLEET];
        struct nl_selector *c = parse(CASES[i].text, CASES[i].options);
        assert_int_equal(list_on_node(c, listed), CASES[i].listed);
        nl_selector_free(c);
    }
}

static void large_and_invalid_selectors_are_not_used(void **unused) {
    (void)unused;
    struct nl_selector *c = parse("a[1-10001]", 0);
    assert_null(nl_selector_export(c));
    nl_selector_free(c);

    Nodelink__V1__Selector m = NODELINK__V1__SELECTOR__INIT;
    Nodelink__V1__GroupSet group = NODELINK__V1__GROUP_SET__INIT, *groups[] = {&group};
    char *texts[] = {"a[1-10001]", "@g,@g", "@g,@g,@g", "@missing", "a[", ""};
    group.name = "g";
    group.selection = "a[1-6000]";
    m.groups = groups;
    m.n_groups = m.n_texts = 1;
    for (m.texts = texts; m.texts < texts + COUNT(texts); m.texts++) {
        assert_null(nl_selector_import(&m));
    }
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(the_result_is_that_of_the_whole_fleet),
        cmocka_unit_test(few_agents_are_listed),
        cmocka_unit_test(large_and_invalid_selectors_are_not_used),
    };
    return cmocka_run_group_tests(tests, make_fleet, NULL);
}
