#include "common/shell/line_ends.h"

#include <stdio.h>
#include <string.h>

#include "common/shell/program.h"
#include "common/shell/scan.h"

// Replaces the CR of each CRLF during the scan. A word ends with it only if the line ends outside
// quotes, while a word that ends with a real CR may be a quoted one.
enum { MARK = '\x01', FIRST_LINE_MAX = 256 };

struct findings {
    bool in_program, in_argument;
};

static bool ends_with_mark(const struct nl_shell_word *word) {
    size_t len = strlen(word->value);
    return len > 0 && word->value[len - 1] == MARK;
}

// Assignments are skipped, because CR=^M is a common way to get that character.
static void on_command(void *user, const struct nl_shell_command *command) {
    struct findings *found = user;
    size_t n = command->n_words;
    if (n > command->n_assignments && ends_with_mark(&command->words[n - 1])) {
        found->in_program = found->in_program || n == command->n_assignments + 1;
        found->in_argument = true;
    }
}

static void replace_before_newlines(char *text, char from, char to) {
    for (char *at = text; (at = strchr(at, from)) != NULL; at++) {
        if (at[1] == '\n') {
            *at = to;
        }
    }
}

static bool is_for_a_shell(const char *script) {
    char line[FIRST_LINE_MAX];
    if (strncmp(script, "#!", 2) != 0) {
        return true;
    }
    snprintf(line, sizeof line, "%.*s", (int)strcspn(script + 2, "\n"), script + 2);
    for (char *rest = line; rest != NULL;) {
        if (nl_shell_is_shell(basename(strsep(&rest, " \t")))) {
            return true;
        }
    }
    return false;
}

static struct findings scan_line_ends(char *script) {
    struct findings found = {0};
    if (is_for_a_shell(script) && strchr(script, MARK) == NULL) {
        replace_before_newlines(script, '\r', MARK);
        (void)nl_shell_scan(script, &(struct nl_shell_visitor){.command = on_command}, &found);
        replace_before_newlines(script, MARK, '\r');
    }
    return found;
}

bool nl_script_has_stray_return(char *script) {
    return scan_line_ends(script).in_argument;
}

static bool has_only_crlf(const char *script) {
    for (const char *at = script; (at = strchr(at, '\n')) != NULL; at++) {
        if (at == script || at[-1] != '\r') {
            return false;
        }
    }
    return true;
}

// A shell would read such a script as one line, and as a comment if it starts with one.
static bool has_only_cr(const char *script) {
    const char *last = strrchr(script, '\r');
    return last != NULL && strchr(script, '\n') == NULL && (last[1] == '\0' || script[0] == '#');
}

enum nl_line_ends nl_script_convert_line_ends(char *script) {
    if (has_only_cr(script)) {
        for (char *at = script; (at = strchr(at, '\r')) != NULL;) {
            *at = '\n';
        }
        return NL_LINE_ENDS_ONLY_CR;
    }
    const char *first = strstr(script, "\r\n");
    if (first == NULL) {
        return NL_LINE_ENDS_KEPT;
    }
    bool in_interpreter = strncmp(script, "#!", 2) == 0 && strchr(script, '\n') == first + 1;
    if (!in_interpreter && !has_only_crlf(script)) {
        struct findings found = scan_line_ends(script);
        if (!found.in_program) {
            return found.in_argument ? NL_LINE_ENDS_DOUBTFUL : NL_LINE_ENDS_KEPT;
        }
    }
    char *to = script;
    for (const char *from = script; *from != '\0'; from++) {
        if (from[0] != '\r' || (from[1] != '\n' && from[1] != '\0')) {
            *to++ = *from;
        }
    }
    *to = '\0';
    return NL_LINE_ENDS_CONVERTED;
}
