// Tests parsing the os-release file, and the limits on the host facts that an agent reports.
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#include "agent/link/facts.h"

static void values_are_read_as_a_shell_reads_them(void **state) {
    static const char *const ROWS[][2] = {
        {"ID=debian", "debian"},
        {"VERSION_ID=12\nID_LIKE=x\n\n  ID=\"rhel\"\nIDX=y\n", "rhel"},
        {"ID='a \\b'\n", "a \\b"},
        {"ID=\"a \\\"b\\\" \\$c\"\n", "a \"b\" $c"},
        {"ID=alpine # comment\n", "alpine"},
        {"ID=dos\r\n", "dos"},
        {"ID=first\nID=last\n", "last"},
        {"#ID=no\n", ""},
        {"ID=\nNAME=x\n", ""},
        {"ID=\"open\nNAME=\"x\"\n", "open"},
        {"ID=\"a\\", "a"},
        {"ID=a\xff", "a?"},
        {"", ""},
    };
    (void)state;
    for (size_t i = 0; i < sizeof ROWS / sizeof *ROWS; i++) {
        char value[NL_FACT_TEXT_MAX + 1];
        nl_os_release_value(ROWS[i][0], "ID", value);
        assert_string_equal(value, ROWS[i][1]);
    }
}

static void a_long_value_is_cut_to_valid_text(void **state) {
    char text[200], value[NL_FACT_TEXT_MAX + 1], expected[NL_FACT_TEXT_MAX + 1];
    (void)state;
    snprintf(text, sizeof text, "ID=%063d\xc3\xa4%060d", 0, 0);
    snprintf(expected, sizeof expected, "%063d?", 0);
    nl_os_release_value(text, "ID", value);
    assert_string_equal(value, expected);
}

static void unknown_fields_count_toward_the_size_limit(void **state) {
    static uint8_t data[2000];
    ProtobufCMessageUnknownField later = {100, PROTOBUF_C_WIRE_TYPE_LENGTH_PREFIXED, 100, data};
    struct nl_link_facts facts;
    (void)state;
    nl_link_facts_collect(&facts);
    facts.message.base.unknown_fields = &later;
    facts.message.base.n_unknown_fields = 1;
    assert_true(nl_facts_ok(&facts.message));
    later.len = sizeof data;
    assert_false(nl_facts_ok(&facts.message));
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(values_are_read_as_a_shell_reads_them),
        cmocka_unit_test(a_long_value_is_cut_to_valid_text),
        cmocka_unit_test(unknown_fields_count_toward_the_size_limit),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
