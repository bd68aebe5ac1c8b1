// Tests the properties that every entry of the CLI's command table must have.
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#include "common/base/err.h"
#include "tools/core/cli.h"
#include "tools/core/help.h"
#include "tools/core/lookup.h"
#include "tools/core/resolve.h"

enum { WORDS_MAX = 48, TEXT_MAX = 4096 };

struct words {
    char text[TEXT_MAX];
    char *argv[WORDS_MAX + 1];
    int argc;
};

// Splits one shell command into words, up to a newline or a shell operator. Returns the remaining
// text.
static const char *split(const char *at, struct words *w) {
    char *to = w->text;
    w->argc = 0;
    for (;;) {
        while (*at == ' ' || strncmp(at, "\\\n", 2) == 0) {
            at += *at == ' ' ? 1 : 2;
        }
        if (strchr("\n|&<>)#", *at) != NULL) {
            w->argv[w->argc] = NULL;
            return at;
        }
        assert_true(w->argc < WORDS_MAX);
        w->argv[w->argc++] = to;
        for (char quote = 0; *at != '\0' && (quote != 0 || strchr(" \n)", *at) == NULL); at++) {
            if (quote == 0 && (*at == '\'' || *at == '"')) {
                quote = *at;
            } else if (*at == quote) {
                quote = 0;
            } else {
                *to++ = *at;
            }
        }
        *to++ = '\0';
    }
}

// Returns the command that the example runs.
static const struct nl_command *parse_example(const char *text) {
    struct words w;
    int used = 0;
    split(text, &w);
    const struct nl_command *command = nl_lookup_command(w.argc, w.argv, &used);
    if (command == NULL) {
        fail_msg("no such command: nodelink %s", text);
        return NULL;
    }
    if (command->own_parser) {
        return command;
    }
    struct nl_cli cli = {0};
    struct nl_operands operands;
    char error[512];
    void *options = calloc(1, command->options_size + 1);
    const struct nl_arg_set sets[] = {{command->args, options}, {NL_GLOBAL_ARGS, &cli}, {0}};
    if (nl_args_parse(sets, w.argc - used, w.argv + used, &operands, NULL, error, sizeof error) !=
        NL_OK) {
        fail_msg("%s: nodelink %s", error, text);
    }
    if (operands.count < command->min || operands.count > command->max ||
        (operands.command != NULL && !command->takes_command)) {
        fail_msg("wrong operands: nodelink %s", text);
    }
    nl_operands_close(&operands);
    nl_args_close(&sets[0]);
    free(options);
    return command;
}

static bool has_example(const struct nl_command *command) {
    bool found = false;
    const char *text = command->examples != NULL ? command->examples : "";
    for (const char *at = text; (at = strstr(at, "nodelink ")) != NULL;) {
        const char *line = at;
        while (line > text && line[-1] != '\n') {
            line--;
        }
        at += strlen("nodelink ");
        if (*line != '#' && parse_example(at) == command) {
            found = true;
        }
    }
    return found;
}

static void test_every_command_has_a_valid_example(void **state) {
    (void)state;
    int missing = 0;
    for (const struct nl_command *const *c = NL_COMMANDS; *c != NULL; c++) {
        if (!has_example(*c)) {
            print_error("nodelink %s has no example\n", (*c)->name);
            missing++;
        }
    }
    assert_int_equal(missing, 0);
}

static void expect_width(const char *text) {
    for (const char *line = text; *line != '\0'; line += strcspn(line, "\n") + 1) {
        if (strcspn(line, "\n") > NL_HELP_WIDTH) {
            fail_msg("wider than %d columns: %.*s", NL_HELP_WIDTH, (int)strcspn(line, "\n"), line);
        }
    }
}

static void test_help_fits_the_screen(void **state) {
    (void)state;
    char *text = NULL;
    size_t len = 0;
    FILE *out = open_memstream(&text, &len);
    nl_help_print_overview(out);
    for (const struct nl_command *const *c = NL_COMMANDS; *c != NULL; c++) {
        nl_help_print_command(out, *c);
    }
    for (const struct nl_topic *topic = NL_TOPICS; topic->name != NULL; topic++) {
        assert_non_null(nl_topic_summary(topic));
        nl_help_print_group(out, topic->name);
    }
    fclose(out);
    expect_width(text);
    free(text);
}

static void test_every_command_is_listed(void **state) {
    (void)state;
    for (const struct nl_command *const *c = NL_COMMANDS; *c != NULL; c++) {
        const struct nl_topic *topic = NL_TOPICS;
        while (topic->name != NULL && strcmp(topic->name, (*c)->name) != 0 &&
               !nl_command_in_group(*c, topic->name)) {
            topic++;
        }
        if (topic->name == NULL) {
            fail_msg("NL_TOPIC_LIST has no line for nodelink %s", (*c)->name);
        }
    }
}

static void test_no_spelling_is_ambiguous(void **state) {
    (void)state;
    char spelling[NL_SPELLING_MAX];
    for (const struct nl_command *const *c = NL_COMMANDS; *c != NULL; c++) {
        for (size_t i = 0; nl_command_spelling(*c, i, spelling); i++) {
            struct words w;
            int used = 0;
            split(spelling, &w);
            if (nl_lookup_command(w.argc, w.argv, &used) != *c || used != w.argc) {
                fail_msg("'%s' does not run nodelink %s", spelling, (*c)->name);
            }
        }
    }
}

// Simulates typos by dropping each letter of each destructive command in turn.
static void test_a_typo_never_suggests_a_destructive_command(void **state) {
    static const char *const DANGEROUS[] = {
        "agent delete", "user remove", "node remove", "node replace", "token revoke",
        "task cancel",  "docker stop", "docker kill", "local down",   "cert rotate-ca"};
    (void)state;
    for (size_t i = 0; i < sizeof DANGEROUS / sizeof DANGEROUS[0]; i++) {
        for (int k = 0; DANGEROUS[i][k] != '\0'; k++) {
            char typo[NL_SPELLING_MAX];
            struct words w;
            snprintf(typo, sizeof typo, "%.*s%s", k, DANGEROUS[i], DANGEROUS[i] + k + 1);
            split(typo, &w);
            const char *meant = nl_lookup_suggestion(w.argc, w.argv);
            if (meant != NULL && strchr(meant, ' ') != NULL) {
                fail_msg("'%s' suggests '%s'", typo, meant);
            }
        }
    }
}

static void test_only_generated_ids_are_abbreviated(void **state) {
    static const char RANDOM[] = "k3x7qabcdefghijklmnopqrstu";
    (void)state;
    assert_true(nl_id_abbreviates("k3x7qa", RANDOM));
    assert_false(nl_id_abbreviates("k3x7q", RANDOM));
    assert_false(nl_id_abbreviates("k3x7qb", RANDOM));
    assert_false(nl_id_abbreviates("k3x7qa-1", RANDOM));
    assert_true(nl_id_abbreviates("k3x7qa-1", "k3x7qabcdefghijklmnopqrstu-1"));
    assert_false(nl_id_abbreviates("k3x7qa-1", "k3x7qabcdefghijklmnopqrstu-12"));
    assert_false(nl_id_abbreviates("k3x7qa", "k3x7qabcdefghijklmnopqrstu-1"));
    assert_true(nl_id_abbreviates("key-012345", "key-0123456789012345678901234567890123456789"));
    assert_false(nl_id_abbreviates("012345", "key-0123456789012345678901234567890123456789"));
    assert_false(nl_id_abbreviates("deploy1", "deploy12"));
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_every_command_has_a_valid_example),
        cmocka_unit_test(test_help_fits_the_screen),
        cmocka_unit_test(test_every_command_is_listed),
        cmocka_unit_test(test_no_spelling_is_ambiguous),
        cmocka_unit_test(test_a_typo_never_suggests_a_destructive_command),
        cmocka_unit_test(test_only_generated_ids_are_abbreviated),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
