// The rule parameter-spelling: a job's parameter that is written as another tool would write it.
// The rule unquoted-parameter: a use of its variable that limits the values which the job accepts.
// The rule parameter-as-code: a value that becomes part of the code that a program runs.
#include "common/mistakes/command_parameters.h"

#include <stdio.h>
#include <string.h>
#include <strings.h>

#include "common/mistakes/command_rules.h"
#include "common/proto/context_env.h"
#include "common/proto/messages.h"
#include "common/shell/bash.h"
#include "common/shell/executes.h"

// Larger jobs are refused. The limits bound the work for a job that has not been validated yet.
enum { PARAMETERS_MAX = 32, NAME_LEN_MAX = 64 };

enum certainty {
    ALWAYS,       // it has no other meaning
    IF_UNUSED,    // it is a mistake unless the command also uses the parameter correctly
    AS_VARIABLE,  // it is a mistake unless the command sets such a variable
};

// The first match counts. A spelling without a suffix ends where the name ends.
static const struct spelling {
    const char *prefix, *suffix;
    enum certainty certainty;
} SPELLINGS[] = {
    {"${{ inputs.", " }}", ALWAYS},
    {"${{inputs.", "}}", ALWAYS},
    {"${{ github.event.inputs.", " }}", ALWAYS},
    {"${{ parameters.", " }}", ALWAYS},
    {"$[[ inputs.", " ]]", ALWAYS},
    {"{{inputs.parameters.", "}}", ALWAYS},
    {"{{ params.", " }}", ALWAYS},
    {"${option.", "}", ALWAYS},
    {"@option.", "@", ALWAYS},
    {"${params.", "}", ALWAYS},
    {"$(params.", ")", ALWAYS},
    {"$RD_OPTION_", "", AS_VARIABLE},
    {"${RD_OPTION_", "}", AS_VARIABLE},
    {"$NOMAD_META_", "", AS_VARIABLE},
    {"${NOMAD_META_", "}", AS_VARIABLE},
    {"$PT_", "", AS_VARIABLE},
    {"$" NL_PARAM_PREFIX, "", AS_VARIABLE},
    {"${" NL_PARAM_PREFIX, "}", AS_VARIABLE},
    {"${", "}", AS_VARIABLE},
    {"$", "", AS_VARIABLE},
    {"{{", "}}", ALWAYS},
    {"{{ ", " }}", ALWAYS},
    {"{{.", "}}", IF_UNUSED},
    {"{{ .", " }}", IF_UNUSED},
    {"{ ", " }", IF_UNUSED},
    {"$(", ")", IF_UNUSED},
    {"%{", "}", IF_UNUSED},
    {"%", "%", IF_UNUSED},
    {"<", ">", IF_UNUSED},
    {"@", "@", IF_UNUSED},
    {"{", "}", IF_UNUSED},  // correct in `argv`, where it counts as a use
};

// The search for one parameter.
struct search {
    const struct nl_command_check *check;
    const char *name;
    size_t len;
    char variable[NL_CONTEXT_NAME_SIZE];
    const char *shell_text;  // the text that a shell reads, or NULL
    bool is_used;            // correctly
    unsigned lookups;        // of variables, each of which reads the whole text
};

// Returns the command's texts in turn, and then NULL.
static const char *text_at(const struct nl_command_form *form, size_t index) {
    if (index < form->n_argv) {
        return form->argv[index];
    }
    return index == form->n_argv ? form->text : NULL;
}

static bool is_used_in(const struct search *search, const char *text) {
    char placeholder[NAME_LEN_MAX + 3];
    snprintf(placeholder, sizeof placeholder, "{%s}", search->name);
    size_t len = strnlen(text, NL_SHELL_TEXT_MAX);
    return memmem(text, len, search->variable, strlen(search->variable)) != NULL ||
           (search->check->form.kind != NL_COMMAND_LINE &&
            memmem(text, len, placeholder, search->len + 2) != NULL);
}

static const struct spelling *find_spelling(const char *text, const char *at, size_t len) {
    // Most places are ordinary words, which follow a space.
    if (at[-1] == ' ' && (at - text < 2 || at[-2] != '{')) {
        return NULL;
    }
    for (size_t i = 0; i < sizeof SPELLINGS / sizeof *SPELLINGS; i++) {
        const struct spelling *s = &SPELLINGS[i];
        size_t before = strlen(s->prefix);
        if (before <= (size_t)(at - text) && memcmp(at - before, s->prefix, before) == 0 &&
            strncmp(at + len, s->suffix, strlen(s->suffix)) == 0) {
            return s;
        }
    }
    return NULL;
}

static bool is_wrong_variable(struct search *search, const char *text, const char *at,
                              const struct spelling *spelling) {
    enum { LOOKUPS_MAX = 4 };
    const Nodelink__V1__TaskSpec *spec = search->check->spec;
    const char *prefix = spelling->prefix + strspn(spelling->prefix, "${");
    char name[2 * NL_CONTEXT_NAME_SIZE];
    snprintf(name, sizeof name, "%s%.*s", prefix, (int)search->len, at);
    bool is_exact = strncmp(at, search->name, search->len) == 0;
    if (strcmp(name, search->variable) == 0 ||
        (!is_exact && nl_shell_name_in(name,
                                       "HOME USER LOGNAME PATH PWD SHELL HOSTNAME LANG TERM "
                                       "TMPDIR TZ UID"))) {
        return false;
    }
    if (text != search->shell_text) {
        // In an argument, ${NAME} becomes a dollar sign and the value.
        bool is_argument = text != search->check->form.text;
        return !search->is_used || (is_argument && is_exact && spelling->suffix[0] == '}');
    }
    if (search->is_used && !is_exact && prefix[0] == '\0') {
        return false;
    }
    return search->lookups++ < LOOKUPS_MAX &&
           !nl_shell_sets_variable(text, spec->env, spec->n_env, name);
}

static bool is_mistake(struct search *search, const char *text, const char *at,
                       const struct spelling *spelling) {
    if (spelling->certainty == AS_VARIABLE) {
        return is_wrong_variable(search, text, at, spelling);
    }
    bool is_exact = strncmp(at, search->name, search->len) == 0;
    if (spelling->certainty == ALWAYS) {
        return is_exact || !search->is_used;
    }
    // {{.Name}} is a Docker format, and $(hostname) is a command.
    bool is_common = strchr(spelling->prefix, '.') != NULL || spelling->prefix[0] == '$';
    if (is_common && (!is_exact || text == search->shell_text)) {
        return false;
    }
    return !search->is_used;
}

static void report(const struct search *search, const char *text, const char *start, size_t len) {
    char written[NL_COMMAND_EXCERPT_SIZE], name[NL_COMMAND_EXCERPT_SIZE], fix[NL_MISTAKE_TEXT_SIZE];
    nl_command_excerpt(search->name, search->len, name);
    if (text == search->shell_text) {
        snprintf(fix, sizeof fix, "write \"$%s\"", search->variable);
    } else if (text == search->check->form.text) {
        snprintf(fix, sizeof fix, "read the environment variable %s", search->variable);
    } else {
        snprintf(fix, sizeof fix, "write {%s}", name);
    }
    // A text that reads the variable may fill in a template, as in sed "s/{{NAME}}/$VALUE/".
    bool is_guess = start[0] == '{' && text == search->check->form.text &&
                    strstr(text, search->variable) != nullptr;
    nl_command_report(search->check, NL_RULE_PARAMETER_SPELLING,
                      is_guess ? NL_MISTAKE_MINOR : NL_MISTAKE_HARMFUL, fix,
                      "%s does not become the value of the parameter %s",
                      nl_command_excerpt(start, len, written), name);
}

// Returns true after it has reported a mistake.
static bool search_text(struct search *search, const char *text) {
    const char *upper = search->variable + strlen(NL_PARAM_PREFIX);
    size_t len = search->len, end = strnlen(text, NL_SHELL_TEXT_MAX);
    for (size_t i = 1; i + len <= end; i++) {
        const char *at = text + i;
        if ((at[0] != upper[0] && (at[0] | 0x20) != (search->name[0] | 0x20)) ||
            nl_shell_is_name_character(at[len]) || strchr("{. _$(%<@", at[-1]) == NULL ||
            (strncasecmp(at, search->name, len) != 0 && strncasecmp(at, upper, len) != 0)) {
            continue;
        }
        const struct spelling *spelling = find_spelling(text, at, len);
        if (spelling != NULL && is_mistake(search, text, at, spelling)) {
            size_t before = strlen(spelling->prefix);
            report(search, text, at - before, before + len + strlen(spelling->suffix));
            return true;
        }
    }
    return false;
}

// Settings may hold any text, so only the spelling that works in an argument counts as a mistake.
static bool search_settings(const struct search *search) {
    const Nodelink__V1__TaskSpec *spec = search->check->spec;
    char placeholder[NAME_LEN_MAX + 3], shown[NL_COMMAND_EXCERPT_SIZE], fix[NL_MISTAKE_TEXT_SIZE];
    snprintf(placeholder, sizeof placeholder, "{%s}", search->name);
    const char *place = NULL;
    if (strstr(spec->working_dir, placeholder) != NULL) {
        place = "the working directory";
    }
    for (size_t i = 0; i < spec->n_env && place == NULL; i++) {
        if (strstr(spec->env[i], placeholder) != NULL) {
            place = "an environment variable";
        }
    }
    if (place == NULL) {
        return false;
    }
    snprintf(fix, sizeof fix, "use \"$%s\" in the command", search->variable);
    nl_command_report(search->check, NL_RULE_PARAMETER_SPELLING, NL_MISTAKE_HARMFUL, fix,
                      "%s in %s does not become the value of the parameter",
                      nl_command_excerpt(placeholder, strlen(placeholder), shown), place);
    return true;
}

static const char *find_shell_text(const struct nl_command_form *form) {
    if (form->kind != NL_COMMAND_ARGV) {
        bool is_shell = form->kind == NL_COMMAND_LINE || nl_shell_is_shell(form->interpreter);
        return is_shell ? form->text : NULL;
    }
    struct nl_shell_command command;
    nl_shell_command_of_argv(form->argv, form->n_argv, &command);
    const struct nl_shell_program program = nl_shell_program_of(&command);
    const struct nl_shell_word *text = nl_shell_inline_text(&program);
    return text != NULL ? text->value : NULL;
}

static void check_quotes(const struct search *search) {
    const struct nl_command_check *check = search->check;
    char text[NL_MISTAKE_TEXT_SIZE];
    size_t line = nl_context_unquoted_line(check->spec, search->variable);
    if (line == 0) {
        return;
    }
    snprintf(text, sizeof text,
             "line %zu uses $%s without double quotes, so the job refuses a value with spaces or "
             "shell characters",
             line, search->variable);
    nl_mistakes_add(check->found, NL_RULE_UNQUOTED_PARAMETER, NL_MISTAKE_MINOR,
                    check->context->field, text,
                    "add double quotes, or give the parameter a list of choices");
}

bool nl_script_formats_variable(const char *script, const char *name) {
    if (strncmp(script, "#!", 2) != 0 || nl_shell_is_script(script) || name[0] == '\0') {
        return false;
    }
    for (const char *at = script + 2; (at = strstr(at, name)) != nullptr; at++) {
        if (at[-1] != '{' && !nl_shell_is_name_character(at[-1]) &&
            !nl_shell_is_name_character(at[strlen(name)])) {
            return true;
        }
    }
    return false;
}

struct code_search {
    const char *variable;
    bool found;
};

// Bash quotes the value for another shell in ${NAME@Q} and with printf %q.
static bool expands(const struct nl_shell_word *word, const char *variable) {
    const char *value = word->value;
    if (!word->unknown || strstr(value, "%q") != nullptr) {
        return false;
    }
    for (const char *at = value; (at = strchr(at, '$')) != nullptr; at++) {
        const char *name = at + 1 + (at[1] == '{');
        size_t len = nl_shell_name_len(name);
        if (len == strlen(variable) && memcmp(name, variable, len) == 0 && name[len] != '@') {
            return true;
        }
    }
    return false;
}

static void on_code_command(void *user, const struct nl_shell_command *command) {
    struct code_search *search = user;
    const struct nl_shell_program program = nl_shell_program_of(command);
    char *argv[NL_SHELL_WORDS_MAX];
    for (size_t i = 0; i < command->n_words; i++) {
        argv[i] = nl_message_text(command->words[i].value);
    }
    for (size_t i = 0; !search->found && i < program.n_args; i++) {
        const struct nl_shell_word *word = &program.args[i];
        search->found =
            expands(word, search->variable) &&
            (strcmp(program.name, "eval") == 0 || word == nl_shell_inline_text(&program) ||
             nl_shell_code_contains(argv, command->n_words, word->value));
    }
}

enum code_use { NOT_CODE, CODE_AFTER_TEST, CODE };

// A placeholder in `sh -c` needs no rule, because the node never saves such a job.
static enum code_use find_code_use(const struct nl_command_form *form, const char *name) {
    static const struct nl_shell_visitor VISITOR = {.command = on_code_command};
    char placeholder[NAME_LEN_MAX + 3], variable[NL_CONTEXT_NAME_SIZE];
    snprintf(placeholder, sizeof placeholder, "{%s}", name);
    if (form->kind == NL_COMMAND_ARGV &&
        nl_shell_code_contains(form->argv, form->n_argv, placeholder)) {
        return CODE;
    }
    nl_context_name(NL_PARAM_PREFIX, name, variable);
    struct code_search search = {.variable = variable};
    const char *text = find_shell_text(form);
    if (text != nullptr && strstr(text, variable) != nullptr) {
        nl_shell_scan(text, &VISITOR, &search);
    }
    if (!search.found) {
        return NOT_CODE;
    }
    // The script may have checked the value with a pattern.
    bool has_test = strstr(text, " =~ ") != nullptr || strstr(text, "esac") != nullptr;
    return has_test ? CODE_AFTER_TEST : CODE;
}

bool nl_command_executes_parameter(const Nodelink__V1__TaskSpec *spec, const char *name) {
    const struct nl_command_form form = nl_command_form_of(spec);
    return find_code_use(&form, name) == CODE;
}

static void check_code(const struct search *search) {
    char name[NL_COMMAND_EXCERPT_SIZE];
    enum code_use use = find_code_use(&search->check->form, search->name);
    if (use != NOT_CODE) {
        nl_command_report(
            search->check, NL_RULE_PARAMETER_AS_CODE,
            use == CODE ? NL_MISTAKE_HARMFUL : NL_MISTAKE_MINOR,
            "list the allowed values with --choice (choices in YAML and HTTP), or pass the "
            "parameter as an argument to a script",
            "the parameter %s becomes part of the code that a program runs, so anyone who may run "
            "the job can run any command",
            nl_command_excerpt(search->name, search->len, name));
    }
}

void nl_command_check_parameters(const struct nl_command_check *check) {
    const Nodelink__V1__JobSet *job = check->context->job;
    for (size_t i = 0; job != NULL && i < job->n_parameters && i < PARAMETERS_MAX; i++) {
        struct search search = {
            .check = check,
            .name = job->parameters[i]->name,
            .len = strlen(job->parameters[i]->name),
            .shell_text = find_shell_text(&check->form),
        };
        if (search.len == 0 || search.len > NAME_LEN_MAX) {
            continue;
        }
        nl_context_name(NL_PARAM_PREFIX, search.name, search.variable);
        if (job->parameters[i]->n_choices == 0) {
            check_quotes(&search);
            check_code(&search);
        }
        const char *text;
        for (size_t k = 0; (text = text_at(&check->form, k)) != NULL; k++) {
            search.is_used |= is_used_in(&search, text);
        }
        for (size_t k = 0; (text = text_at(&check->form, k)) != NULL; k++) {
            if (search_text(&search, text)) {
                return;
            }
        }
        if (search_settings(&search)) {
            return;
        }
    }
}
