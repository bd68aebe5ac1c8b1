// Tests the progress line that is shown during a file copy.
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>

#include <cmocka.h>

#include "tools/core/progress.h"

enum { MIB = 1 << 20 };

static void it_says_what_is_known(void **state) {
    (void)state;
    static const struct {
        struct nl_copy_state state;
        double rate;
        const char *want;
    } CASES[] = {
        {{.phase = "waiting for node or agent"}, 0, "to a1: 0, waiting for node or agent"},
        {{.bytes = 5 * MIB, .phase = ""}, 0, "to a1: 5.0MiB"},
        {{.bytes = 5 * MIB, .phase = ""}, 2 * MIB, "to a1: 5.0MiB, 2.0MiB/s"},
        {{.bytes = 5 * MIB, .size = 20 * MIB, .phase = ""},
         5 * MIB,
         "to a1: 5.0MiB of 20.0MiB, 25%, 5.0MiB/s, 3s left"},
        {{.bytes = 5 * MIB, .size = 20 * MIB, .phase = "hashing"},
         5 * MIB,
         "to a1: 5.0MiB of 20.0MiB, 25%, hashing"},
        // The file grew after its size was measured, so no total or percentage is shown.
        {{.bytes = 5 * MIB, .size = 4 * MIB, .phase = ""}, MIB, "to a1: 5.0MiB, 1.0MiB/s"},
    };
    for (size_t i = 0; i < sizeof CASES / sizeof CASES[0]; i++) {
        char text[400] = "";
        nl_copy_progress_text(text, sizeof text, "to a1", &CASES[i].state, CASES[i].rate);
        assert_string_equal(text, CASES[i].want);
    }
}

static void what_a_program_tells(void **state) {
    (void)state;
    static const struct {
        const char *said;
        size_t told;
        uint64_t at;
    } CASES[] = {
        {"", 0, 0},
        {"{\"at\":5,\"size\":9}", 0, 0},  // the line is incomplete without its newline
        {"{\"at\":5,\"size\":9}\n", 18, 5},
        {"{\"at\":5,\"size\":9}\n{\"at\":7,\"size\":9}\n{\"files\":1}\n", 36, 7},
        {"{\"files\":1}\n", 0, 0},
    };
    for (size_t i = 0; i < sizeof CASES / sizeof CASES[0]; i++) {
        struct nl_copy_state told = {0};
        assert_int_equal(nl_copy_progress_told(CASES[i].said, strlen(CASES[i].said), &told),
                         CASES[i].told);
        assert_int_equal(told.bytes, CASES[i].at);
        assert_int_equal(told.size, CASES[i].at > 0 ? 9 : 0);
    }
}

int main(void) {
    const struct CMUnitTest tests[] = {cmocka_unit_test(it_says_what_is_known),
                                       cmocka_unit_test(what_a_program_tells)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
