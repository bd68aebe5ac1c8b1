// The scan for secrets, against a naive search.
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>
#include <stdlib.h>
#include <string.h>

#include "agent/supervisor/safeguards/secret_scan.h"

static struct sup_scan *scan_for(const char *value) {
    const struct nl_secret secret = {.value = (const uint8_t *)value, .len = strlen(value)};
    struct sup_scan *scan = sup_scan_new(&secret, 1);
    assert_non_null(scan);
    return scan;
}

static bool feed(struct sup_scan *scan, unsigned stream, const char *text) {
    return sup_scan_feed(scan, stream, (const uint8_t *)text, strlen(text));
}

static void finds_the_forms_of_a_value(void **state) {
    static const struct {
        const char *value, *output;
        bool found;
    } CASES[] = {
        {"abcdef", "xabcdefx", true},
        {"abcdef", "abcde", false},
        {"abcde", "abcde", false},
        {"", "abcdef", false},
        {"abcdef\n", "pw=abcdef;", true},
        {" abcdef\r\n", "pw=abcdef;", true},
        {"abcde\n", "abcde;", false},
        {"abcde\n", "abcde\n", true},
        {"abcde\n", "abcde\r\n", true},
        {"abc\ndef\n", "abc\r\ndef", true},
        {"abc\r\ndef", "abc\r\r\ndef", true},
        {"abc\ndef\n", "abc\n", false},
        {"\n\n\n\n\n\n", "\n\n\n\n\n\n", true},
    };
    (void)state;
    for (size_t i = 0; i < sizeof CASES / sizeof *CASES; i++) {
        struct sup_scan *scan = scan_for(CASES[i].value);
        if (feed(scan, 0, CASES[i].output) != CASES[i].found) {
            fail_msg("case %zu", i);
        }
        sup_scan_free(scan);
    }
}

enum { VALUES = 3, VALUE_MAX = 12, OUTPUT_MAX = 400 };

struct naive {
    struct nl_secret secrets[VALUES];
    uint8_t values[VALUES][VALUE_MAX], output[2][OUTPUT_MAX];
    size_t end[2];
};

static uint32_t below(uint32_t n) {
    static uint64_t seed = 1;
    seed = seed * 6364136223846793005u + 1442695040888963407u;
    return (uint32_t)(seed >> 33) % n;
}

// Two letters make many partial matches. 0xa5 is zero in the scan's copy.
static void fill(uint8_t *data, size_t len) {
    for (size_t i = 0; i < len; i++) {
        data[i] = below(2) == 0 ? 0 : 0xa5;
    }
}

// Returns whether the stream contains a value. Otherwise *ret_clean is where one may still start.
static bool naive_search(const struct naive *n, unsigned stream, size_t *ret_clean) {
    size_t end = *ret_clean = n->end[stream];
    for (size_t at = 0; at < end; at++) {
        for (const struct nl_secret *s = n->secrets; s < n->secrets + VALUES; s++) {
            size_t len = end - at < s->len ? end - at : s->len;
            if (s->len < SUP_SCAN_VALUE_MIN || memcmp(n->output[stream] + at, s->value, len) != 0) {
                continue;
            }
            if (len == s->len) {
                return true;
            }
            *ret_clean = at < *ret_clean ? at : *ret_clean;
        }
    }
    return false;
}

static bool compare_one_output(void) {
    struct naive n = {0};
    for (size_t i = 0; i < VALUES; i++) {
        fill(n.values[i], VALUE_MAX);
        n.secrets[i] = (struct nl_secret){.value = n.values[i], .len = below(VALUE_MAX + 1)};
    }
    struct sup_scan *scan = sup_scan_new(n.secrets, VALUES);
    bool found = false;
    for (int reads = 0; !found && reads < OUTPUT_MAX / 20; reads++) {
        unsigned stream = below(2);
        size_t len = below(20), clean = 0;
        uint8_t *data = n.output[stream] + n.end[stream];
        fill(data, len);
        n.end[stream] += len;
        found = naive_search(&n, stream, &clean);
        assert_int_equal(sup_scan_feed(scan, stream, data, len), found);
        assert_true(found || sup_scan_clean_end(scan, stream) == clean);
    }
    sup_scan_free(scan);
    return found;
}

static void agrees_with_a_naive_search(void **state) {
    enum { ROUNDS = 5000 };
    int found = 0;
    (void)state;
    for (int i = 0; i < ROUNDS; i++) {
        found += compare_one_output();
    }
    assert_in_range(found, ROUNDS / 10, ROUNDS - ROUNDS / 10);
}

// A search that compares the value at every offset would need 10^12 steps, and time out.
static void a_repetitive_value_takes_linear_time(void **state) {
    enum { LEN = NL_SEAL_VALUES_MAX, READS = 256 };
    static char value[LEN + 1], output[LEN + 1];
    (void)state;
    memset(value, 'a', LEN);
    memset(output, 'a', LEN);
    value[LEN - 1] = 'b';
    struct sup_scan *scan = scan_for(value);
    for (int i = 0; i < READS; i++) {
        assert_false(feed(scan, 1, output));
    }
    assert_int_equal(sup_scan_clean_end(scan, 1), (uint64_t)READS * LEN - (LEN - 1));
    assert_true(feed(scan, 1, "b"));
    sup_scan_free(scan);
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(finds_the_forms_of_a_value),
        cmocka_unit_test(agrees_with_a_naive_search),
        cmocka_unit_test(a_repetitive_value_takes_linear_time),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
