#include "common/proto/display.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"
#include "common/base/text.h"
#include "common/proto/streams.h"

typedef Nodelink__V1__TaskSpec Spec;

enum { WRAPPER_WORDS = NL_SCRIPT_WRAPPER_WORDS, DIGEST_DIGITS = 16, SIZE_DIGITS_MAX = 20 };

static bool is_wrapped(const Spec *spec, enum nl_script_form form) {
    return spec->builtin[0] == '\0' && nl_script_form(spec->argv, spec->n_argv) == form;
}

// Returns whether the NL_SCRIPT_WITH_ARGUMENTS wrapper starts at argv[skipped].
static bool has_arguments_wrapper(const Spec *spec, size_t skipped) {
    return nl_script_form(spec->argv + skipped, spec->n_argv - skipped) == NL_SCRIPT_OF_ARGUMENTS;
}

const char *nl_spec_script_argument(const Spec *spec) {
    return is_wrapped(spec, NL_SCRIPT_IN_ARGUMENT) ? spec->argv[WRAPPER_WORDS] : NULL;
}

bool nl_spec_uses_shell(const Spec *spec) {
    if (spec->docker != NULL || spec->builtin[0] != '\0' ||
        (spec->terminal != NULL && spec->terminal->login)) {
        return false;
    }
    return nl_command_uses_shell(spec->cmd, spec->argv, spec->n_argv);
}

// Returns the text after `prefix`, or NULL if `text` is NULL or does not start with it.
static const char *skip_prefix(const char *text, const char *prefix) {
    size_t len = strlen(prefix);
    return text != NULL && strncmp(text, prefix, len) == 0 ? text + len : NULL;
}

size_t nl_script_interpreter(const char *script, const char **ret) {
    const char *at = skip_prefix(script, "#!");
    *ret = at != NULL ? at + strspn(at, " \t") : "";
    size_t len = strcspn(*ret, "\n");
    while (len > 0 && ((*ret)[len - 1] == ' ' || (*ret)[len - 1] == '\t')) {
        len--;
    }
    return len;
}

// Returns whether spec->cmd is the script that runs, and its #! line names exactly the interpreter
// in argv.
static bool cmd_shows_script(const Spec *spec) {
    if (!is_wrapped(spec, NL_SCRIPT_IN_ARGUMENT) || spec->n_argv < WRAPPER_WORDS + 2 ||
        spec->n_argv > WRAPPER_WORDS + 3 || strcmp(spec->cmd, spec->argv[WRAPPER_WORDS]) != 0) {
        return false;
    }
    const char *at = skip_prefix(spec->cmd, "#!");
    for (size_t i = WRAPPER_WORDS + 1; at != NULL && i < spec->n_argv; i++) {
        size_t blanks = strspn(at, " \t");
        bool apart = blanks > 0 || i == WRAPPER_WORDS + 1;
        at = apart && strchr(spec->argv[i], '\n') == NULL ? skip_prefix(at + blanks, spec->argv[i])
                                                          : NULL;
    }
    return at != NULL && strcspn(at, "\n") == strspn(at, " \t");
}

// Returns the length of the note "(script of N bytes, SHA-256 HEX)" at the start of `text`, or 0 if
// there is no such note.
static size_t script_note_len(const char *text) {
    const char *at = skip_prefix(text, "(script of ");
    size_t digits = at != NULL ? strspn(at, "0123456789") : 0;
    at = digits > 0 && digits <= SIZE_DIGITS_MAX ? skip_prefix(at + digits, " bytes, SHA-256 ")
                                                 : NULL;
    bool ok = at != NULL && strspn(at, "0123456789abcdef") == DIGEST_DIGITS;
    at = ok ? skip_prefix(at + DIGEST_DIGITS, ")") : NULL;
    return at != NULL ? (size_t)(at - text) : 0;
}

// Counts the leading argv elements that only pass an uploaded script to its interpreter.
static size_t count_wrapper_words(const Spec *spec) {
    if (is_wrapped(spec, NL_SCRIPT_IN_VERIFIED_INPUT) && spec->n_argv > WRAPPER_WORDS + 2) {
        return WRAPPER_WORDS + 2;
    }
    return is_wrapped(spec, NL_SCRIPT_IN_INPUT) ? WRAPPER_WORDS : 0;
}

// Returns a text such as "(script run by /bin/bash /dev/fd/3 one two) TEXT", which the caller
// frees, or NULL if memory runs out.
static char *describe_with_arguments(const Spec *spec, const char *script) {
    size_t skipped = 2 * WRAPPER_WORDS + 1;
    char *words = nl_text_shell_join(spec->argv + skipped, spec->n_argv - skipped), *text = NULL;
    int len = words != NULL ? asprintf(&text, "(script run by %s) %s", words, script) : -1;
    free(words);
    return len >= 0 ? text : NULL;
}

// Returns a description of what the spec runs (the caller frees it), or NULL if memory runs out.
// For an uploaded script, it keeps the size and digest, which tell two scripts apart.
static char *describe_command(const Spec *spec) {
    char *ssh = nl_ssh_describe(spec);
    if (ssh != NULL) {
        return ssh;
    }
    if (is_wrapped(spec, NL_SCRIPT_IN_ARGUMENT) && has_arguments_wrapper(spec, WRAPPER_WORDS + 1)) {
        return describe_with_arguments(spec, spec->argv[WRAPPER_WORDS]);
    }
    size_t wrapper = spec->upload[0] != '\0' ? count_wrapper_words(spec) : 0;
    int note = wrapper > 0 ? (int)script_note_len(spec->cmd) : 0;
    size_t skipped = note > 0 ? wrapper : 0;
    skipped += note > 0 && has_arguments_wrapper(spec, skipped) ? WRAPPER_WORDS : 0;
    char *words = nl_text_shell_join(spec->argv + skipped, spec->n_argv - skipped), *text = NULL;
    if (words == NULL || (note == 0 && spec->builtin[0] == '\0')) {
        return words;
    }
    int len =
        note == 0 ? asprintf(&text, "(%s) %s%s", spec->builtin, words, nl_spec_copied_names(spec))
        : strcmp(words, "/bin/sh") == 0 ? asprintf(&text, "%.*s", note, spec->cmd)
                                        : asprintf(&text, "%.*s run by %s", note, spec->cmd, words);
    free(words);
    return len >= 0 ? text : NULL;
}

int nl_spec_correct_cmd(const Spec *spec, char **ret) {
    bool login = spec->terminal != NULL && spec->terminal->login;
    *ret = NULL;
    if (spec->docker != NULL || (!login && (spec->n_argv == 0 || cmd_shows_script(spec)))) {
        return NL_OK;
    }
    char *text = login                                     ? strdup("(login shell)")
                 : strcmp(spec->builtin, "recording") == 0 ? strdup("(recording of a session)")
                                                           : describe_command(spec);
    if (text == NULL) {
        return NL_ENOMEM;
    }
    if (strcmp(text, spec->cmd) == 0) {
        free(text);
    } else {
        *ret = text;
    }
    return NL_OK;
}

// ---- searching ---------------------------------------------------------------

// Searches each word, and also the line that `task show` prints for the words.
static bool words_contain(char *const *words, size_t n, const char *text) {
    for (size_t i = 0; i < n; i++) {
        if (strstr(words[i], text) != NULL) {
            return true;
        }
    }
    char *line = nl_text_shell_join(words, n);
    bool found = line != NULL && strstr(line, text) != NULL;
    free(line);
    return found;
}

bool nl_spec_command_contains(const Spec *spec, const char *text) {
    if (strstr(spec->cmd, text) != NULL) {
        return true;
    }
    const char *script = nl_spec_script_argument(spec);
    size_t skipped = 0;
    if (script != NULL) {
        skipped = WRAPPER_WORDS + 1;
        skipped += has_arguments_wrapper(spec, skipped) ? WRAPPER_WORDS : 0;
    } else if (is_wrapped(spec, NL_SCRIPT_INLINE)) {
        script = spec->argv[2];
        skipped = WRAPPER_WORDS;
    } else if (spec->n_argv == 0 || strlen(spec->cmd) < NL_SPEC_CMD_SIZE / 2) {
        return false;  // `cmd` is complete; a truncated one is only a little below the limit
    }
    return (script != NULL && strstr(script, text) != NULL) ||
           words_contain(spec->argv + skipped, spec->n_argv - skipped, text);
}

// ---- copies ------------------------------------------------------------------

const char *nl_spec_copied_names(const Spec *spec) {
    if (strcmp(spec->builtin, "receive") != 0) {
        return "";
    }
    bool quoted = false;
    const char *at = spec->cmd;
    for (; *at != '\0' && (quoted || skip_prefix(at, " < ") == NULL); at++) {
        if (!quoted && skip_prefix(at, "\\'") != NULL) {
            at++;
        } else if (*at == '\'') {
            quoted = !quoted;
        }
    }
    return at;
}

// If `text` starts with a flag that only controls the transfer, returns the flag's length including
// its value and the following space. Otherwise returns 0.
static size_t transfer_flag_len(const char *text) {
    static const char *const PLAIN[] = {"--size ",   "--tell ", "--many ",
                                        "--expand ", "--glob ", "--single "};
    static const char *const WITH_VALUE[] = {"--sums ", "--key ", "--from ", "--stream "};
    for (size_t i = 0; i < sizeof PLAIN / sizeof *PLAIN; i++) {
        if (skip_prefix(text, PLAIN[i]) != NULL) {
            return strlen(PLAIN[i]);
        }
    }
    for (size_t i = 0; i < sizeof WITH_VALUE / sizeof *WITH_VALUE; i++) {
        const char *value = skip_prefix(text, WITH_VALUE[i]);
        if (value != NULL) {
            const char *end = value + strspn(value, "0123456789abcdef:");
            return *end == ' ' || *end == '\0' ? (size_t)(end - text) + (*end == ' ') : 0;
        }
    }
    return 0;
}

const char *nl_readable_cmd(const char *cmd, char out[NL_READABLE_CMD_SIZE]) {
    const char *from = skip_prefix(cmd, "(send) "),
               *rest = from != NULL ? from : skip_prefix(cmd, "(receive) ");
    // A shell command that starts with "(send) --" or "(receive) --" is a syntax error, so no real
    // command can pose as a file copy.
    if (skip_prefix(rest, "--") == NULL ||
        strlen(cmd) + sizeof "copy from host" > NL_READABLE_CMD_SIZE) {
        return cmd;
    }
    char *to = stpcpy(out, from != NULL ? "(copy from host) " : "(copy to host) ");
    while (*rest != '\0' && skip_prefix(rest, "-- ") == NULL) {
        size_t len = transfer_flag_len(rest);
        if (len == 0) {
            len = strcspn(rest, " ");
            len += rest[len] == ' ';
            to = mempcpy(to, rest, len);
        }
        rest += len;
    }
    const char *paths = *rest != '\0' ? rest + strlen("-- ") : rest;
    memcpy(to, paths, strlen(paths) + 1);
    return out;
}
