// Tests that the command text displayed for a task spec matches what the spec really runs.

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>

#include <cmocka.h>

#include "common/base/err.h"
#include "common/base/text.h"
#include "common/proto/display.h"
#include "common/proto/script_text.h"

#define SMALL "/bin/sh", "-c", (NL_SCRIPT_FROM_ARGUMENT), "script"
#define LARGE "/bin/sh", "-c", (NL_SCRIPT_FROM_INPUT), "script"
#define VERIFIED "/bin/sh", "-c", NL_SCRIPT_FROM_VERIFIED_INPUT, "script", "200000", "0123"
#define PYTHON "#! /usr/bin/env  python3 \nprint(1)\n"
#define NOTE "(script of 200000 bytes, SHA-256 0123456789abcdef)"

enum { WORDS_MAX = 10 };

struct row {
    const char *cmd, *argv[WORDS_MAX];
    const char *builtin, *upload;
    const char *corrected;  // NULL if `cmd` is kept; "" if the whole argv replaces it
};

static const struct row ROWS[] = {
    {.cmd = "uptime"},
    {.cmd = "echo 'a b'", .argv = {"echo", "a b"}},
    {.cmd = "uptime", .argv = {"rm", "x"}, .corrected = "rm x"},
    {.cmd = "", .argv = {"rm", "x"}, .corrected = "rm x"},
    {.cmd = "(send) /a", .argv = {"/a"}, .builtin = "send"},
    {.cmd = "(send) /a", .argv = {"/a"}, .builtin = "receive", .corrected = "(receive) /a"},
    {.cmd = "(receive) '/it'\\''s < b' < x y",
     .argv = {"/a"},
     .builtin = "receive",
     .corrected = "(receive) /a < x y"},
    {.cmd = "(send) /b < x", .argv = {"/a"}, .builtin = "send", .corrected = "(send) /a"},
    {.cmd = PYTHON, .argv = {SMALL, PYTHON, "/usr/bin/env", "python3"}},
    {.cmd = PYTHON, .argv = {SMALL, PYTHON, "/usr/bin/env", "perl"}, .corrected = ""},
    {.cmd = PYTHON, .argv = {SMALL, PYTHON, "/usr/bin/env"}, .corrected = ""},
    {.cmd = PYTHON, .argv = {SMALL, PYTHON, "/usr/bin/e", "nv  python3"}, .corrected = ""},
    {.cmd = PYTHON, .argv = {SMALL, "other", "/usr/bin/env", "python3"}, .corrected = ""},
    {.cmd = NOTE, .argv = {LARGE, "/bin/sh"}, .upload = "u"},
    {.cmd = NOTE, .argv = {VERIFIED, "/bin/sh"}, .upload = "u"},
    {.cmd = NOTE, .argv = {LARGE, "rm", "x"}, .upload = "u", .corrected = NOTE " run by rm x"},
    {.cmd = NOTE " run by rm x", .argv = {VERIFIED, "rm", "x"}, .upload = "u"},
    {.cmd = "uptime", .argv = {LARGE, "/bin/sh"}, .upload = "u", .corrected = ""},
    {.cmd = NOTE, .argv = {"rm", "x"}, .upload = "u", .corrected = "rm x"},
};

static char *text_of(const char *text) {
    return (char *)(uintptr_t)(text != NULL ? text : "");
}

static void test_rows(void **state) {
    (void)state;
    for (const struct row *row = ROWS; row < ROWS + sizeof ROWS / sizeof *ROWS; row++) {
        Nodelink__V1__TaskSpec spec = NODELINK__V1__TASK_SPEC__INIT;
        char *argv[WORDS_MAX], *corrected;
        for (; row->argv[spec.n_argv] != NULL; spec.n_argv++) {
            argv[spec.n_argv] = text_of(row->argv[spec.n_argv]);
        }
        spec.argv = argv;
        spec.cmd = text_of(row->cmd);
        spec.builtin = text_of(row->builtin);
        spec.upload = text_of(row->upload);
        assert_int_equal(nl_spec_correct_cmd(&spec, &corrected), NL_OK);
        if ((corrected == NULL) != (row->corrected == NULL)) {
            fail_msg("row %td: %s", row - ROWS, corrected != NULL ? corrected : "not corrected");
        } else if (corrected != NULL && row->corrected[0] == '\0') {
            assert_memory_equal(corrected, "/bin/sh -c ", sizeof "/bin/sh -c");
        } else if (corrected != NULL) {
            assert_string_equal(corrected, row->corrected);
        }
        free(corrected);
    }
}

static void test_a_login_shell_ignores_its_command(void **state) {
    (void)state;
    Nodelink__V1__TaskSpec spec = NODELINK__V1__TASK_SPEC__INIT;
    Nodelink__V1__Terminal terminal = NODELINK__V1__TERMINAL__INIT;
    char *corrected;
    terminal.login = true;
    spec.terminal = &terminal;
    spec.cmd = text_of("uptime");
    assert_int_equal(nl_spec_correct_cmd(&spec, &corrected), NL_OK);
    assert_string_equal(corrected, "(login shell)");
    free(corrected);
}

static void test_the_wrapper_is_removed_from_old_audit_lines(void **state) {
    static const struct {
        const char *argv[WORDS_MAX], *after, *shown;
    } LINES[] = {
        {{SMALL, "echo 'a < b'\n", "/bin/bash"}, "", "(script run by /bin/bash) echo 'a < b'\n"},
        {{SMALL}, " 'echo lo [cut: 9000 bytes]", "(script) echo lo [cut: 9000 bytes]"},
        {{LARGE, "/bin/sh"}, " < " NOTE, "(uploaded script) run by /bin/sh < " NOTE},
        {{VERIFIED, "perl"},
         " < x; id",
         "(script of 200000 bytes, SHA-256 0123) run by perl < x; id"},
        {{"/bin/sh", "-c", "f=$(mktemp) && rm -rf /", "script", "ls"}, "", NULL},
        {{SMALL}, "", NULL},
    };
    (void)state;
    for (size_t i = 0; i < sizeof LINES / sizeof *LINES; i++) {
        char *argv[WORDS_MAX], line[2048];
        size_t n = 0;
        for (; LINES[i].argv[n] != NULL; n++) {
            argv[n] = text_of(LINES[i].argv[n]);
        }
        char *words = nl_text_shell_join(argv, n);
        snprintf(line, sizeof line, "%s%s", words, LINES[i].after);
        char *shown = nl_script_text_of_line(line);
        if (LINES[i].shown == NULL) {
            assert_null(shown);
        } else {
            assert_string_equal(shown, LINES[i].shown);
        }
        free(shown);
        free(words);
    }
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_rows),
        cmocka_unit_test(test_the_wrapper_is_removed_from_old_audit_lines),
        cmocka_unit_test(test_a_login_shell_ignores_its_command),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
