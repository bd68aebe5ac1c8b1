// The rule no-shell: shell syntax in the words of `argv`, which no shell reads.
#include <stdint.h>
#include <stdio.h>
#include <string.h>
#include <strings.h>

#include "common/mistakes/command_rules.h"

enum { LINE_MAX_LEN = 160 };

// They pass their arguments to a shell, or have operators of their own.
static const char OWN_SYNTAX[] =
    "ssh sshpass nodelink-ssh watch parallel tmux pdsh clush sg expr test [ nft tcpdump tshark";
static const char BUILTINS[] =
    "cd source . export unset set ulimit umask alias eval exec exit type command for if while "
    "until case [[ trap shopt pushd declare read";
static const char COMMON_PROGRAMS[] =
    "echo sudo systemctl service sleep exit reboot uptime hostname id date free ps git make";
static const char GREPS[] = "grep egrep fgrep zgrep rg";

// Options whose value is often a character such as ';' or '|'.
static const struct {
    const char *programs, *options;
} SEPARATORS[] = {
    {"cut paste xargs", "-d -sd"},
    {"sort join", "-t"},
    {"awk gawk mawk", "-F"},
    {"column", "-s -o -ts"},
    {"seq nl", "-s"},
    {"psql", "-F -R -AF -tAF -AtF"},
    {"grep egrep fgrep zgrep rg", "-e"},
};

// The words of one command, from its program on.
struct words {
    const char *name;
    char *const *at;
    size_t count;
};

static bool is_lower_letter(char c) {
    return c >= 'a' && c <= 'z';
}

// Returns the index of the first argument that is not an option, or words->count.
static size_t first_operand(const struct words *words) {
    size_t i = 1;
    while (i < words->count && words->at[i][0] == '-') {
        i++;
    }
    return i;
}

// ---- the corrected form ------------------------------------------------------

// Joins the words into a shell line. Returns false if they are long, need quotes of their own or
// may set a variable, whose value must not appear in a warning.
static bool join_words(const struct nl_command_form *form, char line[LINE_MAX_LEN]) {
    size_t len = 0;
    for (size_t i = 0; i < form->n_argv; i++) {
        const char *word = form->argv[i];
        size_t n = strlen(word);
        if (n == 0 || len + n + 1 > LINE_MAX_LEN || strpbrk(word, " '\"\\=#()") != NULL) {
            return false;
        }
        for (size_t k = 0; k < n; k++) {
            if (word[k] < ' ' || word[k] > '~') {
                return false;
            }
            line[len++] = word[k];
        }
        line[len++] = ' ';
    }
    line[len - (len > 0)] = '\0';
    // The patterns and the ';' of find must stay quoted.
    return strstr(line, "find ") == NULL;
}

static void report(const struct nl_command_check *check, enum nl_mistake_level level,
                   const char *word, size_t len, const char *effect) {
    char line[LINE_MAX_LEN], excerpt[NL_COMMAND_EXCERPT_SIZE], fix[NL_MISTAKE_TEXT_SIZE];
    const Nodelink__V1__JobSet *job = check->context->job;
    bool has_parameters = job != NULL && job->n_parameters > 0;
    snprintf(fix, sizeof fix,
             "give the whole command as one quoted word (cmd instead of argv in YAML and HTTP): "
             "-- '%s'%s",
             !has_parameters && join_words(&check->form, line) ? line : "COMMAND LINE",
             has_parameters ? ", with \"$NODELINK_PARAM_NAME\" for each {name}" : "");
    nl_command_report(check, NL_RULE_NO_SHELL, level, fix,
                      "a command of several words runs without a shell, so '%s' %s",
                      nl_command_excerpt(word, len, excerpt), effect);
}

// ---- operators ---------------------------------------------------------------

// Returns whether the word is a redirection with its target, such as "2>&1" or ">/tmp/log".
static bool is_whole_redirection(const char *word) {
    if (nl_shell_name_in(word, "2>&1 1>&2 >&2")) {
        return true;
    }
    const char *at = word + (word[0] == '1' || word[0] == '2' || word[0] == '&');
    size_t arrows = at[0] == '<' ? 1 : strspn(at, ">");
    const char *target = at + arrows;
    if (arrows == 0 || arrows > 2 || strpbrk(target, " <>") != NULL) {
        return false;
    }
    return target[0] == '/' || (is_lower_letter(target[0]) && strchr(target, '.') != NULL);
}

static bool is_option_value(const struct words *words, size_t i) {
    const char *option = words->at[i - 1];
    if (option[0] != '-') {
        return false;
    }
    for (size_t k = 0; k < sizeof SEPARATORS / sizeof *SEPARATORS; k++) {
        if (nl_shell_name_in(words->name, SEPARATORS[k].programs) &&
            nl_shell_name_in(option, SEPARATORS[k].options)) {
            return true;
        }
    }
    return strstr(option, "delim") != NULL || strstr(option, "sep") != NULL ||
           strstr(option, "terminated") != NULL;
}

static bool is_operator(const struct words *words, size_t i) {
    const char *word = words->at[i], *next = i + 1 < words->count ? words->at[i + 1] : NULL;
    if (is_whole_redirection(word)) {
        return true;
    }
    if (strcmp(word, "&") == 0 && next == NULL) {
        return !nl_shell_name_in(words->name, "echo printf tr");
    }
    // An operator is followed by a program or a file.
    if (next == NULL || next[0] == '-' || next[0] == '\0') {
        return false;
    }
    if (nl_shell_name_in(word, "&& || | |& ; &")) {
        return is_lower_letter(next[0]) || strchr("/.[", next[0]) != NULL;
    }
    if (nl_shell_name_in(word, "> >> < 1> 2> 2>> &> &>>")) {
        return strchr("0123456789:", next[0]) == NULL;  // not a comparison
    }
    size_t len = strlen(word);
    if (len < 2 || word[len - 1] != ';') {
        return false;
    }
    if (nl_command_takes_paths(words->name) || strcmp(words->name, "systemctl") == 0) {
        return is_lower_letter(next[0]) || strchr("/.", next[0]) != NULL;
    }
    return nl_command_takes_paths(next) || nl_shell_name_in(next, COMMON_PROGRAMS);
}

static void check_operators(const struct nl_command_check *check, const struct words *words) {
    // The first operands of some programs are text.
    size_t text_start = first_operand(words), text_end = text_start;
    if (strcmp(words->name, "tr") == 0) {
        text_end += 2;
    } else if (nl_shell_name_in(words->name, GREPS)) {
        text_end += 1;
    }
    bool in_exec = false;  // of find or fd, which a ';' ends
    for (size_t i = 1; i < words->count; i++) {
        const char *word = words->at[i];
        if (in_exec && strcmp(word, ";") == 0) {
            in_exec = false;
            continue;
        }
        in_exec |= nl_shell_name_in(word, "-exec -execdir -ok -okdir --exec");
        if ((i < text_start || i >= text_end) && is_operator(words, i) &&
            !is_option_value(words, i)) {
            report(check, NL_MISTAKE_HARMFUL, word, SIZE_MAX,
                   "and the words after it are only arguments of the first program");
            return;
        }
    }
}

// ---- expansions --------------------------------------------------------------

static bool has_pattern(const char *word) {
    const char *brace = strchr(word, '{'), *comma = brace != NULL ? strpbrk(brace, ",}") : NULL;
    const char *bracket = strchr(word, '[');
    bool has_range = bracket != NULL && strnlen(bracket, 5) == 5 && bracket[2] == '-';
    return strpbrk(word, "*?") != NULL || has_range ||
           (comma != NULL && *comma == ',' && strchr(comma, '}') != NULL);
}

static bool is_path(const struct words *words, size_t i, size_t first) {
    const char *word = words->at[i], *previous = words->at[i - 1];
    if (word[0] == '-') {
        return false;
    }
    if (nl_command_takes_paths(words->name)) {
        bool is_format = strcmp(words->name, "stat") == 0 && strchr(word, '%') != NULL;
        return !is_format && !nl_shell_name_in(previous, "-I --ignore --hide --exclude");
    }
    if (nl_shell_name_in(words->name, GREPS)) {
        return i > first && word[0] == '/' && previous[0] != '-' &&
               (previous[0] < '0' || previous[0] > '9');
    }
    return i == 1 && strcmp(words->name, "find") == 0;
}

// Returns the length of the variable or substitution at `at`, or 0. A '$' is also common in
// password hashes, file names and formats, so a name must be in upper case, or in braces and lower
// case.
static size_t expansion_len(const char *at) {
    if (at[1] == '(') {
        size_t len = strcspn(at, ")");
        return is_lower_letter(at[2]) && at[len] == ')' ? len + 1 : 0;
    }
    bool braces = at[1] == '{';
    const char *name = at + 1 + braces;
    size_t len = nl_shell_name_len(name);
    bool is_upper = strspn(name, "ABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_") == len;
    if (braces) {
        return len > 0 && name[len] == '}' && (is_upper || is_lower_letter(name[0])) ? len + 3 : 0;
    }
    return len > 1 && is_upper ? len + 1 : 0;
}

// The rule parameter-spelling has the better advice for $NAME and ${NAME}.
static bool is_parameter(const struct nl_command_check *check, const char *expansion) {
    const Nodelink__V1__JobSet *job = check->context->job;
    const char *name = expansion + 1 + (expansion[1] == '{');
    size_t len = nl_shell_name_len(name);
    for (size_t i = 0; job != NULL && i < job->n_parameters; i++) {
        if (strncasecmp(job->parameters[i]->name, name, len) == 0 &&
            job->parameters[i]->name[len] == '\0') {
            return true;
        }
    }
    return false;
}

static void check_variable(const struct nl_command_check *check, const char *word, bool anywhere) {
    const char *at = strchr(word, '$');
    size_t len = at != NULL ? expansion_len(at) : 0;
    if (len == 0 || is_parameter(check, at)) {
        return;
    }
    // For other programs, only a whole value or a part of a path is unlikely to be a template.
    bool starts_value = at == word || at[-1] == '=' || at[-1] == '/';
    bool is_template =
        !starts_value || strcspn(word, " ") < (size_t)(at - word) || strchr(at + len, ' ') != NULL;
    if (anywhere || !is_template) {
        report(check, NL_MISTAKE_MINOR, at, len, "is not replaced by its value");
    }
}

static void check_expansions(const struct nl_command_check *check, const struct words *words) {
    bool is_echo = strcmp(words->name, "echo") == 0;
    bool takes_text = nl_command_takes_text(words->name);
    bool expands_home = nl_shell_name_in(words->name, "git scp rsync ansible ansible-playbook");
    size_t first = first_operand(words);
    for (size_t i = 1; i < words->count; i++) {
        const char *word = words->at[i];
        bool path = is_path(words, i, first);
        if (path && has_pattern(word)) {
            // It may be a regular expression, or the name of a download such as page?id=1.
            bool is_guess = nl_shell_name_in(words->name, GREPS)
                                ? strstr(word, ".*") != NULL
                                : strpbrk(word, "*{[") == NULL && strchr(word, '=') != NULL;
            report(check, is_guess ? NL_MISTAKE_MINOR : NL_MISTAKE_HARMFUL, word, SIZE_MAX,
                   "is one file name and does not match other files");
        }
        bool is_home = strncmp(word, "~/", 2) == 0 || (path && strcmp(word, "~") == 0);
        if (is_home && (path || (!takes_text && !expands_home))) {
            report(check, path ? NL_MISTAKE_HARMFUL : NL_MISTAKE_MINOR, "~", SIZE_MAX,
                   "is not the home directory");
        }
        if (path || is_echo || !takes_text) {
            check_variable(check, word, path || is_echo);
        }
        // The remaining words belong to another program, as in `docker exec NAME sh -c TEXT`.
        const char *name = basename(word);
        if (!path && (nl_shell_is_shell(name) || nl_command_takes_text(name))) {
            return;
        }
    }
}

// ssh joins its arguments for a remote shell, so its users quote a word twice. Text programs often
// need double quotes as they are, for example to search JSON.
static void check_quotes(const struct nl_command_check *check, const struct words *words) {
    bool wants_quotes = nl_command_takes_text(words->name);
    for (size_t i = 1; i < words->count; i++) {
        const char *word = words->at[i];
        bool is_quoted = (word[0] == '\'' || word[0] == '"') && word[1] != '\0' &&
                         strchr(word + 1, word[0]) == word + strlen(word) - 1;
        if (is_quoted && (word[0] == '\'' || !wants_quotes)) {
            char excerpt[NL_COMMAND_EXCERPT_SIZE];
            nl_command_report(check, NL_RULE_NO_SHELL, NL_MISTAKE_MINOR,
                              "quote the argument only once",
                              "a command of several words runs without a shell, so the quotes in "
                              "%s stay part of the argument",
                              nl_command_excerpt(word, SIZE_MAX, excerpt));
            return;
        }
    }
}

// ---- the program -------------------------------------------------------------

static void check_program(const struct nl_command_check *check, const char *word) {
    bool is_file = word[0] == '/' || word[0] == '.';
    if (nl_shell_is_assignment(word)) {
        char name[NL_COMMAND_EXCERPT_SIZE];
        nl_command_report(check, NL_RULE_NO_SHELL, NL_MISTAKE_MINOR,
                          "set the variable with --env NAME=VALUE (env in YAML and HTTP)",
                          "a command of several words runs without a shell, so '%s=...' is taken "
                          "as the name of the program",
                          nl_command_excerpt(word, nl_shell_name_len(word), name));
    } else if (nl_shell_name_in(word, BUILTINS)) {
        report(check, NL_MISTAKE_MINOR, word, SIZE_MAX, "is not available: it is part of a shell");
    } else if (strpbrk(word, ";|") != NULL || strncmp(word, "~/", 2) == 0 ||
               strstr(word, is_file ? " -" : " ") != NULL) {
        report(check, NL_MISTAKE_MINOR, word, strcspn(word, "="),
               "is taken as the name of the program");
    } else {
        check_variable(check, word, true);
    }
}

void nl_command_check_no_shell(const struct nl_command_check *check) {
    const struct nl_command_form *form = &check->form;
    struct nl_shell_command command;
    nl_shell_command_of_argv(form->argv, form->n_argv, &command);
    const struct nl_shell_program program = nl_shell_program_of(&command);
    const struct words words = {program.name, form->argv + program.index,
                                form->n_argv - program.index};
    // `sudo -i` and `sudo -s` start a shell, which has builtins and expands variables.
    const struct nl_shell_program wrappers = {.args = command.words, .n_args = program.index};
    bool has_shell = strcmp(basename(form->argv[0]), "sudo") == 0 &&
                     nl_shell_has_argument(&wrappers, "-i -s -iu --login --shell");
    check_program(check, form->argv[0]);
    if (program.index > 0 && !has_shell) {
        check_program(check, words.at[0]);
    }
    if (nl_shell_name_in(words.name, OWN_SYNTAX)) {
        return;
    }
    check_operators(check, &words);
    check_quotes(check, &words);
    if (!has_shell && !nl_shell_is_shell(words.name) && nl_shell_inline_text(&program) == NULL) {
        check_expansions(check, &words);
    }
}
