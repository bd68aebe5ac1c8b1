// Each effect in these tables is what dash 0.5.12 does.
#include "common/shell/bash.h"

#include <stdint.h>
#include <string.h>

#include "common/base/text.h"
#include "common/shell/program.h"
#include "common/shell/scan.h"

#define COUNT(array) (sizeof(array) / sizeof *(array))

static const char SYNTAX_ERROR[] = "stops with a syntax error";
static const char BAD_SUBSTITUTION[] = "stops with the error 'Bad substitution'";
static const char ILLEGAL_OPTION[] = "stops with an error about the option";
static const char NOT_FOUND[] = "reports 'not found' and continues";
static const char FAILS[] = "reports an error and continues";
static const char BACKGROUND[] = "runs the command in the background and ignores its exit code";
static const char EMPTY[] = "uses an empty value";

static const struct nl_bash_syntax EXTENSIONS[NL_SHELL_EXTENSION_COUNT] = {
    [NL_SHELL_REDIRECT_BOTH] = {"&>", BACKGROUND, ">FILE 2>&1", true},
    [NL_SHELL_APPEND_BOTH] = {"&>>", BACKGROUND, ">>FILE 2>&1", true},
    [NL_SHELL_DUPLICATE_TO_FILE] = {">&FILE", SYNTAX_ERROR, ">FILE 2>&1", false},
    [NL_SHELL_PIPE_BOTH] = {"|&", SYNTAX_ERROR, "2>&1 |", false},
    [NL_SHELL_HERE_STRING] = {"<<<", SYNTAX_ERROR, "echo TEXT | COMMAND", false},
    [NL_SHELL_PROCESS_SUBSTITUTION] = {"<(...) or >(...)", SYNTAX_ERROR, NULL, false},
    [NL_SHELL_FILE_SUBSTITUTION] = {"$(<FILE)", EMPTY, "$(cat FILE)", true},
    [NL_SHELL_DOUBLE_BRACKET] = {"[[ ... ]]", "treats the test as false and continues", "[ ... ]",
                                 true},
    [NL_SHELL_ARITHMETIC_COMMAND] = {"(( ... ))", "runs the expression as a command and continues",
                                     "[ $((...)) -ne 0 ]", true},
    [NL_SHELL_ARITHMETIC_FOR] = {"for (( ... ))", SYNTAX_ERROR, "for i in $(seq FIRST LAST)",
                                 false},
    [NL_SHELL_ARITHMETIC_OPERATOR] = {"$((...)) with ++, --, **, a comma or a base", SYNTAX_ERROR,
                                      NULL, false},
    [NL_SHELL_PRE_INCREMENT] = {"$((++NAME))", "does not change the variable", "$((NAME += 1))",
                                true},
    [NL_SHELL_BRACKET_ARITHMETIC] = {"$[...]", "keeps it as text", "$((...))", true},
    [NL_SHELL_BRACES] = {"{a,b} or {1..9}", "keeps the braces as text", "each word in full", true},
    [NL_SHELL_CARET_PATTERN] = {"[^...] in a pattern", "matches the characters that bash excludes",
                                "[!...]", true},
    [NL_SHELL_ARRAY] = {"an array", "reports an error", NULL, false},
    [NL_SHELL_APPEND_ASSIGNMENT] = {"NAME+=VALUE", NOT_FOUND, "NAME=\"${NAME}VALUE\"", true},
    [NL_SHELL_DOLLAR_QUOTE] = {"$'...'", "keeps the dollar sign and the backslashes as text",
                               "\"$(printf '...')\"", true},
    [NL_SHELL_REPLACEMENT] = {"${NAME/OLD/NEW}", BAD_SUBSTITUTION,
                              "$(echo \"$NAME\" | sed s/OLD/NEW/)", false},
    [NL_SHELL_SUBSTRING] = {"${NAME:OFFSET}", BAD_SUBSTITUTION,
                            "$(echo \"$NAME\" | cut -c FIRST-LAST)", false},
    [NL_SHELL_CASE_CHANGE] = {"${NAME^^} or ${NAME,,}", BAD_SUBSTITUTION,
                              "$(echo \"$NAME\" | tr a-z A-Z)", false},
    [NL_SHELL_INDIRECTION] = {"${!NAME}", BAD_SUBSTITUTION, NULL, false},
    [NL_SHELL_TRANSFORMATION] = {"${NAME@...}", BAD_SUBSTITUTION, NULL, false},
    [NL_SHELL_FUNCTION_KEYWORD] = {"function NAME", "does not define the function",
                                   "NAME() { ...; }", true},
    [NL_SHELL_SELECT] = {"select", SYNTAX_ERROR, NULL, false},
    [NL_SHELL_FALL_THROUGH] = {";& in a case", SYNTAX_ERROR, NULL, false},
};

// Commands that dash does not have. `syntax` is the command's name.
static const struct nl_bash_syntax BUILTINS[] = {
    {"source", NOT_FOUND, ". FILE", true},      {"pushd", NOT_FOUND, "cd DIR", true},
    {"popd", NOT_FOUND, "cd -", true},          {"declare", NOT_FOUND, "NAME=VALUE", true},
    {"typeset", NOT_FOUND, "NAME=VALUE", true}, {"let", NOT_FOUND, "NAME=$((...))", true},
    {"shopt", NOT_FOUND, NULL, true},           {"mapfile", NOT_FOUND, NULL, true},
    {"readarray", NOT_FOUND, NULL, true},       {"disown", NOT_FOUND, "nohup COMMAND &", true},
    {"compgen", NOT_FOUND, NULL, true},         {"builtin", NOT_FOUND, "command", true},
    {"coproc", NOT_FOUND, NULL, true},
};

// Options that the commands of dash do not have.
static const struct {
    const char *command, *letters;
    struct nl_bash_syntax syntax;
} OPTIONS[] = {
    {"read", "adeinNstu", {"read with an option other than -r or -p", FAILS, NULL, true}},
    {"printf", "v", {"printf -v", FAILS, "NAME=$(printf ...)", true}},
    {"type", "afpPt", {"type with an option", FAILS, "command -v NAME", true}},
    {"wait", "nfp", {"wait with an option", FAILS, "wait PID", true}},
    {"ulimit", "u", {"ulimit -u", FAILS, NULL, true}},
    {"export", "fn", {"export -f or -n", ILLEGAL_OPTION, NULL, false}},
    {"local", "aAinr", {"local with an option", ILLEGAL_OPTION, "local NAME", false}},
    {"exec", "acl", {"exec with an option", ILLEGAL_OPTION, NULL, false}},
};

// Variables that dash does not set. `syntax` is a dollar sign and the name.
static const struct nl_bash_syntax VARIABLES[] = {
    {"$RANDOM", EMPTY, "$(shuf -i 0-32767 -n 1)", true},
    {"$HOSTNAME", EMPTY, "$(hostname)", true},
    {"$UID", EMPTY, "$(id -ru)", true},
    {"$EUID", EMPTY, "$(id -u)", true},
    {"$SECONDS", EMPTY, "$(date +%s)", true},
    {"$EPOCHSECONDS", EMPTY, "$(date +%s)", true},
    {"$OSTYPE", EMPTY, "$(uname -s)", true},
    {"$BASH_SOURCE", EMPTY, "$0", true},
    {"$BASHPID", EMPTY, "$$", true},
    {"$PIPESTATUS", EMPTY, NULL, true},
    {"$FUNCNAME", EMPTY, NULL, true},
};

static const struct nl_bash_syntax ECHO_OPTION = {"echo -e", "prints the option as text",
                                                  "printf '%b\\n' TEXT", true};
static const struct nl_bash_syntax TEST_EQUALS = {
    "== in a test", "treats the test as false and continues", "[ A = B ]", true};
static const struct nl_bash_syntax TEST_SET = {
    "-v in a test", "treats the test as false and continues", "[ -n \"${NAME+set}\" ]", true};
static const struct nl_bash_syntax PIPEFAIL = {
    "set -o pipefail", "stops with an error, unless it is a recent version", NULL, false};
static const struct nl_bash_syntax TRAP_EVENT = {"trap on ERR, DEBUG or RETURN", FAILS, NULL, true};
static const struct nl_bash_syntax SIGNAL_PREFIX = {"a signal name with SIG", FAILS,
                                                    "the name without SIG, such as TERM", true};
static const struct nl_bash_syntax PRINTF_QUOTE = {"printf %q", FAILS, "env printf %q", true};

// The syntax from the tables above that the shell of BusyBox 1.35 has too.
// clang-format off
static const char *const IN_BUSYBOX[] = {
    "&>", ">&FILE", "<(...) or >(...)", "[[ ... ]]", "$((...)) with ++, --, **, a comma or a base",
    "$((++NAME))", "[^...] in a pattern", "$'...'", "${NAME/OLD/NEW}", "${NAME:OFFSET}",
    "function NAME", "source", "let", "read with an option other than -r or -p", "ulimit -u",
    "$RANDOM", "$HOSTNAME", "$EPOCHSECONDS", "echo -e", "== in a test", "set -o pipefail",
    "trap on ERR, DEBUG or RETURN", "a signal name with SIG", nullptr};
// clang-format on

struct search {
    bool for_busybox;
    const char *text;
    char *const *env;
    size_t n_env;
    const struct nl_bash_syntax *found;
    // Bits for the entries that the text was searched for. One search each keeps the time linear.
    uint32_t builtins_seen, variables_seen;
    // The text has tested $BASH_VERSION, so it may use the commands of bash only under bash.
    bool knows_shell;
};

static void note(struct search *search, const struct nl_bash_syntax *syntax) {
    if (syntax == NULL || (search->for_busybox && nl_text_is_listed(syntax->syntax, IN_BUSYBOX))) {
        return;
    }
    if (search->found == NULL || (syntax->silent && !search->found->silent)) {
        search->found = syntax;
    }
}

// Returns the next place from `at` where `name` is a whole name in the scanned part of the text.
static const char *find_name(const char *text, const char *end, const char *at, const char *name) {
    size_t len = strlen(name);
    for (; (at = memmem(at, (size_t)(end - at), name, len)) != NULL; at++) {
        bool starts = at == text || strchr(" \t\n;&|(", at[-1]) != NULL;
        if (starts && nl_shell_name_len(at) == len) {
            return at;
        }
    }
    return NULL;
}

static bool defines_function(const char *text, const char *name) {
    const char *end = text + strnlen(text, NL_SHELL_TEXT_MAX);
    for (const char *at = text; (at = find_name(text, end, at, name)) != NULL; at++) {
        const char *rest = at + strlen(name);
        if (strncmp(rest + (*rest == ' '), "()", 2) == 0) {
            return true;
        }
    }
    return false;
}

// Returns whether the name at `at` is an argument of `for`, `read` or `getopts`.
static bool follows_assigning_command(const char *text, const char *at) {
    enum { LOOKBACK = 80 };
    const char *start = at;
    while (start > text && at - start < LOOKBACK && strchr("\n;&|(", start[-1]) == NULL) {
        start--;
    }
    size_t len = (size_t)(at - start);
    return memmem(start, len, "for ", 4) != NULL || memmem(start, len, "read ", 5) != NULL ||
           memmem(start, len, "getopts ", 8) != NULL;
}

bool nl_shell_sets_variable(const char *text, char *const *env, size_t n_env, const char *name) {
    size_t len = strlen(name);
    for (size_t i = 0; i < n_env; i++) {
        if (strncmp(env[i], name, len) == 0 && env[i][len] == '=') {
            return true;
        }
    }
    const char *end = text + strnlen(text, NL_SHELL_TEXT_MAX);
    for (const char *at = text; len > 0 && (at = find_name(text, end, at, name)) != NULL; at++) {
        if (at[len] == '=' || follows_assigning_command(text, at)) {
            return true;
        }
    }
    return false;
}

static const struct nl_bash_syntax *check_test(const struct nl_shell_program *test) {
    for (size_t i = 1; i + 1 < test->n_args; i++) {
        bool is_operand = nl_shell_name_in(test->args[i - 1].value, "= !=");
        if (strcmp(test->args[i].value, "==") == 0 && !is_operand) {
            return &TEST_EQUALS;
        }
    }
    bool tests_variable = test->n_args > 1 && strcmp(test->args[0].value, "-v") == 0 &&
                          nl_shell_name_len(test->args[1].value) > 0;
    return tests_variable ? &TEST_SET : NULL;
}

static const struct nl_bash_syntax *check_trap(const struct nl_shell_program *trap) {
    for (size_t i = 1; i < trap->n_args; i++) {
        if (nl_shell_name_in(trap->args[i].value, "ERR DEBUG RETURN")) {
            return &TRAP_EVENT;
        }
        if (strncmp(trap->args[i].value, "SIG", 3) == 0) {
            return &SIGNAL_PREFIX;
        }
    }
    return NULL;
}

// Checks the arguments of a command that both shells have built in.
static const struct nl_bash_syntax *check_arguments(const struct nl_shell_program *builtin) {
    if (builtin->n_args == 0) {
        return NULL;
    }
    const char *name = builtin->name, *first = builtin->args[0].value;
    if (strcmp(name, "echo") == 0) {
        return nl_shell_name_in(first, "-e -E -ne -en") ? &ECHO_OPTION : NULL;
    }
    if (strcmp(name, "[") == 0 || strcmp(name, "test") == 0) {
        return check_test(builtin);
    }
    if (strcmp(name, "set") == 0) {
        return nl_shell_has_argument(builtin, "pipefail") && strcmp(first, "--") != 0 ? &PIPEFAIL
                                                                                      : NULL;
    }
    if (strcmp(name, "trap") == 0) {
        return check_trap(builtin);
    }
    if (strcmp(name, "kill") == 0) {
        bool named = strcmp(first, "-s") == 0 && builtin->n_args > 1;
        const char *signal = named ? builtin->args[1].value : first + (first[0] == '-');
        return strncmp(signal, "SIG", 3) == 0 ? &SIGNAL_PREFIX : NULL;
    }
    if (strcmp(name, "printf") == 0 && strstr(first, "%q") != NULL && strstr(first, "%%") == NULL) {
        return &PRINTF_QUOTE;
    }
    for (size_t i = 0; i < COUNT(OPTIONS); i++) {
        bool any_place = strcmp(name, "read") == 0;
        if (strcmp(name, OPTIONS[i].command) == 0 &&
            (any_place ? nl_shell_has_option(builtin, OPTIONS[i].letters)
                       : nl_shell_is_option(first, OPTIONS[i].letters))) {
            return &OPTIONS[i].syntax;
        }
    }
    return NULL;
}

// Wrappers are not skipped: `sudo echo -e` starts the program echo, whatever the shell is.
static void on_command(void *user, const struct nl_shell_command *command) {
    struct search *search = user;
    size_t index = command->n_assignments;
    if (index == command->n_words || search->knows_shell) {
        return;
    }
    const struct nl_shell_program builtin = {
        .name = command->words[index].value,
        .args = command->words + index + 1,
        .n_args = command->n_words - index - 1,
    };
    for (size_t i = 0; i < COUNT(BUILTINS); i++) {
        if ((search->builtins_seen & 1U << i) != 0 ||
            strcmp(builtin.name, BUILTINS[i].syntax) != 0) {
            continue;
        }
        search->builtins_seen |= 1U << i;
        if (!defines_function(search->text, builtin.name)) {
            note(search, &BUILTINS[i]);
        }
    }
    note(search, check_arguments(&builtin));
}

static bool is_name(const char *name, size_t len, const char *known) {
    return strncmp(name, known, len) == 0 && known[len] == '\0';
}

static void on_variable(void *user, const struct nl_shell_variable *variable) {
    struct search *search = user;
    const char *name = variable->name;
    size_t len = variable->len;
    search->knows_shell |= is_name(name, len, "BASH_VERSION") || is_name(name, len, "BASH");
    for (size_t i = 0; i < COUNT(VARIABLES) && !variable->has_default && !search->knows_shell;
         i++) {
        const char *known = VARIABLES[i].syntax + 1;
        if ((search->variables_seen & 1U << i) != 0 || !is_name(name, len, known)) {
            continue;
        }
        search->variables_seen |= 1U << i;
        if (!nl_shell_sets_variable(search->text, search->env, search->n_env, known)) {
            note(search, &VARIABLES[i]);
        }
    }
}

static void on_extension(void *user, enum nl_shell_extension extension) {
    note(user, &EXTENSIONS[extension]);
}

static const struct nl_bash_syntax *find(struct search search) {
    static const struct nl_shell_visitor VISITOR = {
        .command = on_command, .variable = on_variable, .extension = on_extension};
    nl_shell_scan(search.text, &VISITOR, &search);
    return search.found;
}

const struct nl_bash_syntax *nl_shell_bash_syntax_with_env(const char *text, char *const *env,
                                                           size_t n_env) {
    return find((struct search){.text = text, .env = env, .n_env = n_env});
}

const struct nl_bash_syntax *nl_shell_bash_syntax(const char *text) {
    return find((struct search){.text = text});
}

const struct nl_bash_syntax *nl_shell_syntax_missing_in(const char *sh, const char *text) {
    if (strcmp(sh, "bash") == 0) {
        return nullptr;
    }
    return find((struct search){.text = text, .for_busybox = strcmp(sh, "busybox") == 0});
}
