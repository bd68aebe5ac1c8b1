#include "common/shell/executes.h"

#include <stdio.h>
#include <string.h>

#include "common/shell/program.h"

// LOOKUPS_MAX limits the searches for a variable's assignments, each of which reads the whole text.
enum { DEPTH_MAX = 4, LOOKUPS_MAX = 512, NAME_SIZE = 128 };

// Any argument of these can be code, or selects where code runs.
static const char EVALUATORS[] =
    "eval source . trap alias hash enable let env xargs parallel watch ssh su runuser flock chroot "
    "nsenter unshare systemd-run make";
// Without their version numbers. They take the code or its file before the other arguments.
static const char INTERPRETERS[] =
    "fish csh tcsh python pypy perl ruby node nodejs deno bun php lua luajit tclsh expect Rscript "
    "pwsh java awk gawk mawk sed";
// These variables select programs or libraries, as do those that start with LD_.
static const char SEARCH_PATHS[] =
    "PATH ENV BASH_ENV SHELL PYTHONPATH PYTHONHOME PERL5LIB PERL5OPT RUBYLIB RUBYOPT NODE_PATH "
    "NODE_OPTIONS CLASSPATH";

struct search {
    const char *variable;
    const char *text;  // in which assignments are looked up
    unsigned depth, lookups;
    bool moved;  // the variable may have selected the working directory
    bool found;
};

// ---- values that derive from the variable ------------------------------------

static bool derives(struct search *s, const char *value, size_t len, unsigned depth);

// Returns the length of the shell word at the start of `text`, with its quotes and substitutions.
static size_t word_length(const char *text) {
    size_t len = 0, open = 0;
    char quote = '\0';
    for (char c; (c = text[len]) != '\0'; len++) {
        if (c == '\\' && quote != '\'' && text[len + 1] != '\0') {
            len++;
        } else if (quote != '\'' && (c == '(' || c == '{')) {
            open++;
        } else if (quote != '\'' && open > 0) {
            open -= c == ')' || c == '}';
        } else if (quote != '\0') {
            quote = (char)(c == quote ? '\0' : quote);
        } else if (c == '\'' || c == '"' || c == '`') {
            quote = c;
        } else if (strchr(" \t\n;&|", c) != NULL) {
            break;
        }
    }
    return len;
}

// Whether this occurrence of a variable's name may give it a derived value.
static bool assigns_derived(struct search *s, const char *at, const char *end, unsigned depth) {
    static const char EXPORT[] = "export ";
    size_t before = (size_t)(at - s->text);
    if (before > 0 && at[-1] == '$') {
        return false;
    }
    if (before > 1 && at[-1] == '{' && at[-2] == '$') {
        return end[*end == ':'] == '=' && derives(s, end, strcspn(end, "\n"), depth + 1);
    }
    if (*end == '=') {
        return derives(s, end, word_length(end), depth + 1);
    }
    // `read`, `for` and other commands set a variable by its bare name.
    return before < strlen(EXPORT) || strncmp(at - strlen(EXPORT), EXPORT, strlen(EXPORT)) != 0;
}

static bool is_derived_variable(struct search *s, const char *start, size_t len, unsigned depth) {
    char name[NAME_SIZE];
    snprintf(name, sizeof name, "%.*s", (int)len, start);
    if (len >= sizeof name || strcmp(name, s->variable) == 0 || nl_shell_name_in(name, "_ REPLY") ||
        depth == DEPTH_MAX || ++s->lookups > LOOKUPS_MAX) {
        return true;
    }
    for (const char *at = s->text; (at = strstr(at, name)) != NULL; at += len) {
        bool whole = (at == s->text || !nl_shell_is_name_character(at[-1])) &&
                     !nl_shell_is_name_character(at[len]);
        bool in_path = at[len] == '/' || at[len] == '.' || (at > s->text && at[-1] == '/');
        if (whole && !in_path && assigns_derived(s, at, at + len, depth)) {
            return true;
        }
    }
    return false;
}

// Positional parameters count as derived, because a function or `set` may have received the value.
static bool derives(struct search *s, const char *value, size_t len, unsigned depth) {
    if (memmem(value, len, s->variable, strlen(s->variable)) != NULL) {
        return true;
    }
    for (size_t i = 0; i + 1 < len; i++) {
        if (value[i] != '$') {
            continue;
        }
        const char *name = value + i + 1 + (value[i + 1] == '{');
        size_t name_len = nl_shell_name_len(name);
        if (name_len > 0 ? is_derived_variable(s, name, name_len, depth)
                         : strspn(name, "123456789@*!") > 0) {
            return true;
        }
    }
    return false;
}

static bool is_derived_word(struct search *s, const struct nl_shell_word *word) {
    bool too_long = word->unknown && strpbrk(word->value, "$`") == NULL;
    return too_long || (word->unknown && derives(s, word->value, strlen(word->value), 0));
}

// ---- commands ----------------------------------------------------------------

static void scan_text(struct search *s, const char *text);

static bool selects_file(struct search *s, const struct nl_shell_word *word) {
    return is_derived_word(s, word) || (s->moved && strchr("/$-", word->value[0]) == NULL);
}

static bool has_derived_argument(struct search *s, const struct nl_shell_program *program) {
    for (size_t i = 0; i < program->n_args; i++) {
        if (is_derived_word(s, &program->args[i])) {
            return true;
        }
    }
    return false;
}

static bool is_interpreter(const char *program) {
    char name[NAME_SIZE];
    snprintf(name, sizeof name, "%.*s", (int)strcspn(program, "0123456789"), program);
    return nl_shell_is_shell(name) || nl_shell_name_in(name, INTERPRETERS);
}

// Examines an interpreter's options and its first operand. The script reads the other arguments.
static bool interprets_derived(struct search *s, const struct nl_shell_command *command,
                               const struct nl_shell_program *program) {
    for (size_t i = 0; i < program->n_args; i++) {
        const char *word = program->args[i].value,
                   *previous = i > 0 ? program->args[i - 1].value : "";
        bool is_code = nl_shell_is_option(previous, "ceE");
        if (strstr(program->name, "awk") != NULL && strcmp(previous, "-v") == 0) {
            continue;
        }
        if (is_code ? is_derived_word(s, &program->args[i]) : selects_file(s, &program->args[i])) {
            return true;
        }
        if (nl_shell_name_in(word, "- /dev/stdin /dev/fd/0") || strcmp(word, "-s") == 0) {
            break;
        }
        bool may_be_value = previous[0] == '-' && !is_code && strchr(word, '.') == NULL;
        bool more_code = is_code && i + 1 < program->n_args &&
                         nl_shell_is_option(program->args[i + 1].value, "eE");
        if (word[0] != '-' && word[0] != '+' && !may_be_value && !more_code) {
            return false;
        }
    }
    // The code may come from standard input.
    return command->has_input && !nl_shell_has_option(program, "m");
}

static bool sets_search_path(struct search *s, const struct nl_shell_word *word) {
    char name[NAME_SIZE];
    snprintf(name, sizeof name, "%.*s", (int)nl_shell_name_len(word->value), word->value);
    return nl_shell_is_assignment(word->value) &&
           (nl_shell_name_in(name, SEARCH_PATHS) || strncmp(name, "LD_", 3) == 0) &&
           is_derived_word(s, word);
}

static bool executes_derived(struct search *s, const struct nl_shell_command *command,
                             const struct nl_shell_program *program) {
    for (size_t i = 0; i < command->n_words; i++) {
        const struct nl_shell_word *word = &command->words[i];
        bool after_exec = i > 0 && nl_shell_name_in(word[-1].value, "-exec -execdir");
        if (sets_search_path(s, word) || (after_exec && is_derived_word(s, word))) {
            return true;
        }
    }
    if (program->index == command->n_words) {
        return false;
    }
    const struct nl_shell_word *name = &command->words[program->index];
    if (strchr(name->value, '/') != NULL ? selects_file(s, name) : is_derived_word(s, name)) {
        return true;
    }
    if (nl_shell_name_in(program->name, "source .")) {
        return program->n_args > 0 && selects_file(s, &program->args[0]);
    }
    if (nl_shell_name_in(program->name, EVALUATORS)) {
        return has_derived_argument(s, program);
    }
    return is_interpreter(program->name) && interprets_derived(s, command, program);
}

static void on_command(void *user, const struct nl_shell_command *command) {
    struct search *s = user;
    const struct nl_shell_program program = nl_shell_program_of(command);
    const struct nl_shell_word *text = nl_shell_inline_text(&program);
    s->found = s->found || executes_derived(s, command, &program);
    if (nl_shell_name_in(program.name, "cd pushd") && has_derived_argument(s, &program)) {
        s->moved = true;
    }
    if (text != NULL) {
        scan_text(s, text->value);
    }
    for (size_t i = 0; nl_shell_name_in(program.name, "eval trap") && i < program.n_args; i++) {
        const char *code = program.args[i].value;
        s->found = s->found || derives(s, code, strlen(code), 0);
    }
}

static void scan_text(struct search *s, const char *text) {
    static const struct nl_shell_visitor VISITOR = {.command = on_command};
    const char *outer = s->text;
    s->text = s->depth == 0 ? text : outer;
    s->depth++;
    if (s->found || s->depth > DEPTH_MAX || !nl_shell_scan(text, &VISITOR, s)) {
        s->found = true;
    }
    s->depth--;
    s->text = outer;
}

bool nl_shell_is_script(const char *text) {
    char line[256], *rest = line;
    if (strncmp(text, "#!", 2) != 0) {
        return false;
    }
    snprintf(line, sizeof line, "%.*s", (int)strcspn(text + 2, "\r\n"), text + 2);
    for (const char *word; (word = strsep(&rest, " \t")) != NULL;) {
        if (nl_shell_is_shell(basename(word))) {
            return true;
        }
    }
    return false;
}

bool nl_shell_may_execute(const char *cmd, char *const *argv, size_t n_argv, const char *variable) {
    struct search s = {.variable = variable, .text = ""};
    struct nl_shell_command command;
    nl_shell_command_of_argv(argv, n_argv, &command);
    const struct nl_shell_program program = nl_shell_program_of(&command);
    const struct nl_shell_word *line = nl_shell_inline_text(&program);
    // A text that does not name the variable, such as the wrapper of a script, cannot use it.
    if (n_argv == 0 && strstr(cmd, variable) != NULL) {
        scan_text(&s, cmd);
    }
    for (size_t i = 0; i < n_argv; i++) {
        bool is_line = line != NULL && line->value == argv[i];
        if ((is_line || nl_shell_is_script(argv[i])) && strstr(argv[i], variable) != NULL) {
            scan_text(&s, argv[i]);
        }
    }
    return s.found;
}

// ---- arguments that are code -------------------------------------------------

static bool remote_command_contains(const struct nl_shell_program *ssh, const char *text) {
    size_t operands = 0;
    for (size_t i = 0; i < ssh->n_args; i++) {
        const char *word = ssh->args[i].value;
        if (word[0] == '-' && operands < 2) {
            const char *with_value = strpbrk(word, "BbcDEeFIiJLlmOopQRSWw");
            i += with_value != NULL && with_value[1] == '\0';
        } else if (++operands > 1 && strstr(word, text) != NULL) {
            return true;
        }
    }
    return false;
}

static bool inline_code_contains(const struct nl_shell_program *program, const char *text) {
    int letter = strncmp(program->name, "py", 2) == 0 ? 'c' : 'e';
    for (size_t i = 0; i + 1 < program->n_args && program->args[i].value[0] == '-'; i++) {
        const char *option = program->args[i].value;
        if (option[1] == '-' || option[strlen(option) - 1] != letter) {
            continue;
        }
        if (strstr(program->args[++i].value, text) != NULL) {
            return true;
        }
    }
    return false;
}

bool nl_shell_code_contains(char *const *argv, size_t n_argv, const char *text) {
    struct nl_shell_command command;
    nl_shell_command_of_argv(argv, n_argv, &command);
    const struct nl_shell_program program = nl_shell_program_of(&command);
    if (nl_shell_is_shell(program.name)) {
        return false;
    }
    const struct nl_shell_word *line = nl_shell_inline_text(&program);
    if (line != NULL) {
        return strstr(line->value, text) != NULL;
    }
    if (strcmp(program.name, "ssh") == 0) {
        return remote_command_contains(&program, text);
    }
    return is_interpreter(program.name) && inline_code_contains(&program, text);
}
