#include "server/jobs/saved_job.h"

#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/buf.h"
#include "common/base/err.h"
#include "common/base/text.h"
#include "common/mistakes/command_parameters.h"
#include "common/proto/context_env.h"
#include "common/proto/display.h"
#include "common/proto/messages.h"
#include "common/proto/plan.h"
#include "common/shell/bash.h"
#include "common/shell/executes.h"
#include "common/shell/scan.h"
#include "common/term/columns.h"

enum {
    PARAMETERS_MAX = NL_SAVED_JOB_PARAMETERS_MAX,
    VALUE_MAX = 4096,
    SEALED_VALUE_MAX = 128,
    COMMANDS = 1 + NL_PLAN_EXTRAS
};

typedef Nodelink__V1__JobSet Job;
typedef Nodelink__V1__JobParameter Parameter;

static bool set_reason(char why[NL_SAVED_JOB_WHY], const char *fmt, ...)
    __attribute__((format(printf, 2, 3)));

static bool set_reason(char why[NL_SAVED_JOB_WHY], const char *fmt, ...) {
    va_list args;
    va_start(args, fmt);
    nl_text_vformat(why, NL_SAVED_JOB_WHY, fmt, args);
    va_end(args);
    nl_text_utf8_mend(why);
    return false;
}

// ---- arguments ---------------------------------------------------------------

static const Parameter *find_parameter(const Job *job, const char *name, size_t len) {
    for (size_t i = 0; i < job->n_parameters; i++) {
        const char *known = job->parameters[i]->name;
        if (strlen(known) == len && memcmp(known, name, len) == 0) {
            return job->parameters[i];
        }
    }
    return NULL;
}

const Parameter *nl_saved_job_parameter(const Job *job, const char *name) {
    return find_parameter(job, name, strlen(name));
}

// Finds the first {NAME} parameter in the text, from *ret_at to before *ret_end. Other braces are
// literal. Returns NULL if there is none.
static const Parameter *find_next_placeholder(const Job *job, const char *text, const char **ret_at,
                                              const char **ret_end) {
    for (const char *at = strchr(text, '{'); at != NULL; at = strchr(at + 1, '{')) {
        const char *end = strchr(at, '}');
        const Parameter *found =
            end != NULL ? find_parameter(job, at + 1, (size_t)(end - at - 1)) : NULL;
        if (found != NULL) {
            *ret_at = at;
            *ret_end = end + 1;
            return found;
        }
    }
    return NULL;
}

static bool has_any_placeholder(const Job *job, const char *text) {
    const char *at, *end;
    return find_next_placeholder(job, text, &at, &end) != NULL;
}

static bool has_placeholder(const Job *job, const char *text, const Parameter *wanted) {
    const char *at, *end = text;
    const Parameter *found;
    while ((found = find_next_placeholder(job, end, &at, &end)) != NULL && found != wanted) {
    }
    return found != NULL;
}

// Whether {NAME} is in an argument other than the text of the job's script.
static bool is_in_plain_argument(const Job *job, const Parameter *p) {
    const char *script = nl_spec_script_argument(job->spec);
    for (size_t i = 0; i < job->spec->n_argv; i++) {
        if (job->spec->argv[i] != script && has_placeholder(job, job->spec->argv[i], p)) {
            return true;
        }
    }
    return false;
}

enum spelling : unsigned { BARE = 1, AFTER_DOLLAR = 2 };  // {NAME} and ${NAME}

static enum spelling spelling_at(const char *text, const char *at) {
    return at > text && at[-1] == '$' ? AFTER_DOLLAR : BARE;
}

// Returns the spellings that stand for the parameter in the job's script. A script that gets the
// value in another way may keep it in a variable of the same name.
static unsigned find_script_placeholders(const Job *job, const Parameter *p) {
    const char *script = nl_spec_script_argument(job->spec), *at, *end = script;
    const Parameter *found;
    unsigned spellings = 0;
    while (script != nullptr && (found = find_next_placeholder(job, end, &at, &end)) != nullptr) {
        spellings |= found == p ? spelling_at(script, at) : 0;
    }
    if (spellings == 0) {
        return 0;
    }
    char variable[NL_CONTEXT_NAME_SIZE];
    nl_context_name(NL_PARAM_PREFIX, p->name, variable);
    bool gets_value = strstr(script, variable) != nullptr || is_in_plain_argument(job, p);
    if (gets_value || nl_shell_sets_variable(script, nullptr, 0, p->name)) {
        spellings &= ~AFTER_DOLLAR;
    }
    if (gets_value && p->n_choices == 0 && nl_script_formats_variable(script, p->name)) {
        spellings &= ~BARE;
    }
    return spellings;
}

static bool is_in_arguments(const Job *job, const Parameter *p) {
    return is_in_plain_argument(job, p) || find_script_placeholders(job, p) != 0;
}

static bool is_shell(const char *word) {
    static const char *const shells[] = {"sh", "bash", "dash", "ash", "zsh", "ksh", "fish", NULL};
    const char *slash = strrchr(word, '/');
    for (size_t i = 0; shells[i] != NULL; i++) {
        if (strcmp(slash != NULL ? slash + 1 : word, shells[i]) == 0) {
            return true;
        }
    }
    return false;
}

// Returns LINE if `sh -c LINE` appears anywhere in the arguments, else NULL.
static const char *find_shell_command(const Nodelink__V1__TaskSpec *spec) {
    for (size_t i = 0; i < spec->n_argv; i++) {
        bool line = false;
        if (!is_shell(spec->argv[i])) {
            continue;
        }
        while (++i < spec->n_argv && (spec->argv[i][0] == '-' || spec->argv[i][0] == '+')) {
            line = line || (spec->argv[i][1] != '-' && strchr(spec->argv[i], 'c') != NULL);
        }
        if (line && i < spec->n_argv) {
            return spec->argv[i];
        }
    }
    return NULL;
}

// ---- variables ---------------------------------------------------------------

// Returns the job's command or one of its extra commands, or NULL. `i` is less than COMMANDS.
static const Nodelink__V1__TaskSpec *command_at(const Job *job, size_t i) {
    if (i == 0) {
        return job->spec;
    }
    if (job->rollout == NULL) {
        return NULL;
    }
    return nl_plan_extra(job->rollout, (enum nl_plan_extra)(i - 1));
}

// The node does not read such a script, so it may use any variable in any way.
static bool has_uploaded_script(const Job *job) {
    return job->spec->upload[0] != '\0';
}

// A parameter that is in no argument can reach the command only as a variable.
static bool uses_variables(const Job *job) {
    bool used = has_uploaded_script(job);
    for (size_t i = 0; !used && i < COMMANDS; i++) {
        used = nl_context_is_used(command_at(job, i));
    }
    for (size_t i = 0; !used && !nl_job_has_steps(job) && i < job->n_parameters; i++) {
        used = !is_in_arguments(job, job->parameters[i]);
    }
    return used;
}

// UNNAMED: only a program on the host can read the variable.
enum variable_use { UNUSED, UNNAMED, QUOTED, UNQUOTED };

static enum variable_use find_variable_use(const Job *job, const Parameter *p) {
    char name[NL_CONTEXT_NAME_SIZE];
    enum variable_use found = UNUSED;
    if (has_uploaded_script(job)) {
        return UNQUOTED;
    }
    nl_context_name(NL_PARAM_PREFIX, p->name, name);
    for (size_t i = 0; i < COMMANDS; i++) {
        if (nl_context_unquoted_line(command_at(job, i), name) > 0) {
            return UNQUOTED;
        }
        for (struct nl_context_use use = {.spec = command_at(job, i)}; nl_context_next_use(&use);) {
            if (strcmp(use.name, name) == 0) {
                found = QUOTED;
            }
        }
    }
    bool is_unnamed = found == UNUSED && !nl_job_has_steps(job) && !is_in_arguments(job, p);
    return is_unnamed ? UNNAMED : found;
}

static bool may_read_unnamed(const Job *job, const char *variable) {
    enum nl_unnamed_use most = NL_UNNAMED_IGNORED;
    for (size_t i = 0; i < COMMANDS; i++) {
        const Nodelink__V1__TaskSpec *spec = command_at(job, i);
        enum nl_unnamed_use use = spec != nullptr ? nl_command_unnamed_use(spec) : most;
        most = use > most ? use : most;
    }
    return most == NL_UNNAMED_READ &&
           nl_env_value(job->spec->env, job->spec->n_env, variable) == nullptr;
}

// Returns another parameter with the same variable as `p`, or NULL.
static const Parameter *find_namesake(const Job *job, const Parameter *p) {
    char name[NL_CONTEXT_NAME_SIZE], other[NL_CONTEXT_NAME_SIZE];
    nl_context_name(NL_PARAM_PREFIX, p->name, name);
    for (size_t i = 0; i < job->n_parameters; i++) {
        nl_context_name(NL_PARAM_PREFIX, job->parameters[i]->name, other);
        if (job->parameters[i] != p && strcmp(name, other) == 0) {
            return job->parameters[i];
        }
    }
    return NULL;
}

static bool validate_variables(const Job *job, char why[NL_SAVED_JOB_WHY]) {
    char entries[PARAMETERS_MAX][NL_CONTEXT_NAME_SIZE + 1], *env[PARAMETERS_MAX];
    char name[NL_CONTEXT_NAME_SIZE];
    for (size_t i = 0; i < job->n_parameters; i++) {
        nl_context_name(NL_PARAM_PREFIX, job->parameters[i]->name, name);
        snprintf(entries[i], sizeof entries[i], "%s=", name);
        env[i] = entries[i];
    }
    for (size_t i = 0; i < COMMANDS; i++) {
        if (nl_context_find_missing(command_at(job, i), NL_PARAM_PREFIX, env, job->n_parameters,
                                    name)) {
            return set_reason(why,
                              "the job uses $%s, but has no such parameter; declare it with "
                              "--param, and write the variable in upper case",
                              name);
        }
    }
    return true;
}

// ---- validating a job --------------------------------------------------------

bool nl_saved_job_is_choice(const Parameter *p, const char *value) {
    for (size_t i = 0; i < p->n_choices; i++) {
        if (strcmp(p->choices[i], value) == 0) {
            return true;
        }
    }
    return false;
}

// Whether the script's interpreter would execute any text that a user gives for this parameter.
static bool is_executed_as_code(const Job *job, const Parameter *p) {
    return p->n_choices == 0 && find_script_placeholders(job, p) != 0;
}

// Whether the script contains ${NAME}. It looks like a shell variable, but the value "a" would turn
// it into $a, which is usually empty.
static bool is_mistaken_for_variable(const Job *job, const Parameter *p) {
    return (find_script_placeholders(job, p) & AFTER_DOLLAR) != 0;
}

// Whether the shell line contains {NAME}, which would stay as it is. ${NAME} is the shell's own.
// The rule parameter-spelling judges {{NAME}} and %{NAME}, which may be another program's.
static bool is_in_shell_line(const Job *job, const Parameter *p) {
    const char *line = job->spec->cmd, *at, *end = line;
    const Parameter *found;
    while (job->spec->n_argv == 0 && (found = find_next_placeholder(job, end, &at, &end)) != NULL) {
        if (found == p && (at == line || strchr("${%", at[-1]) == nullptr)) {
            return true;
        }
    }
    return false;
}

static bool validate_use(const Job *job, const Parameter *p, char why[NL_SAVED_JOB_WHY]) {
    char variable[NL_CONTEXT_NAME_SIZE];
    const Parameter *namesake = find_namesake(job, p);
    enum variable_use use = find_variable_use(job, p);
    nl_context_name(NL_PARAM_PREFIX, p->name, variable);
    if (is_in_shell_line(job, p)) {
        return set_reason(
            why, "parameter %s: {%s} is not replaced in a shell line or sh script; write \"$%s\"",
            p->name, p->name, variable);
    }
    if (use == UNNAMED && !may_read_unnamed(job, variable)) {
        return set_reason(why,
                          "parameter %s is not used by the command: write {%s} in an argument, or "
                          "\"$%s\" in a shell line or script; put the line in single quotes, so "
                          "that your own shell does not expand the variable",
                          p->name, p->name, variable);
    }
    if (use != UNUSED && namesake != NULL) {
        return set_reason(why, "parameters %s and %s have the same variable %s; rename one of them",
                          p->name, namesake->name, variable);
    }
    return true;
}

static bool executes_variable(const Nodelink__V1__TaskSpec *spec, const char *variable) {
    return spec != NULL && spec->secrets != NULL &&
           nl_shell_may_execute(spec->cmd, spec->argv, spec->n_argv, variable);
}

// Secrets are bound to the text of the command, but not to the parameters' variables.
static bool validate_use_with_secrets(const Job *job, const Parameter *p,
                                      char why[NL_SAVED_JOB_WHY]) {
    char variable[NL_CONTEXT_NAME_SIZE];
    nl_context_name(NL_PARAM_PREFIX, p->name, variable);
    if (is_in_arguments(job, p)) {
        return set_reason(why,
                          "parameter %s: the job's secrets are encrypted for one exact command, "
                          "which {%s} would change; use a shell line or script that reads \"$%s\"",
                          p->name, p->name, variable);
    }
    for (size_t i = 0; p->n_choices == 0 && i < COMMANDS; i++) {
        if (executes_variable(command_at(job, i), variable)) {
            return set_reason(why,
                              "parameter %s could select the program or code that gets the job's "
                              "secrets%s; give it a list of choices (--choice), or pass \"$%s\" "
                              "only as an argument of a fixed program",
                              p->name, i > 0 ? " in verify" : "", variable);
        }
    }
    return true;
}

static bool validate_parameter(const Job *job, size_t i, char why[NL_SAVED_JOB_WHY]) {
    const Parameter *p = job->parameters[i];
    if (!nl_text_label_ok(p->name, "")) {
        return set_reason(
            why, "parameter '%.64s': a name must have 1 to 64 characters from A-Z a-z 0-9 . _ : -",
            p->name);
    }
    if (find_parameter(job, p->name, strlen(p->name)) != p) {
        return set_reason(why, "parameter %s is declared twice", p->name);
    }
    if (job->spec->secrets != NULL && !validate_use_with_secrets(job, p, why)) {
        return false;
    }
    if (!nl_job_has_steps(job) && !validate_use(job, p, why)) {
        return false;
    }
    if (p->has_default && p->n_choices > 0 && !nl_saved_job_is_choice(p, p->default_value)) {
        return set_reason(why, "parameter %s: its default '%.64s' is not one of its choices",
                          p->name, p->default_value);
    }
    if (p->n_choices == 0 && job->spec->n_argv > 0 && has_placeholder(job, job->spec->argv[0], p)) {
        return set_reason(
            why, "parameter %s selects the program to run, so it needs a list of choices", p->name);
    }
    if (p->n_choices > 0 && is_mistaken_for_variable(job, p)) {
        return set_reason(why,
                          "parameter %s would replace the braces in the script's ${%s}; write {%s} "
                          "for the parameter, or give the variable another name",
                          p->name, p->name, p->name);
    }
    return !is_executed_as_code(job, p) ||
           set_reason(
               why,
               "parameter %s: the script would execute its value; give it a list of choices, or "
               "read it as \"$NODELINK_PARAM_NAME\", with the name in upper case",
               p->name);
}

bool nl_saved_job_ok(const Job *job, char why[NL_SAVED_JOB_WHY]) {
    const char *line = find_shell_command(job->spec);
    if (job->n_parameters > PARAMETERS_MAX) {
        return set_reason(why, "a job has at most %d parameters", PARAMETERS_MAX);
    }
    if (line != NULL && has_any_placeholder(job, line)) {
        return set_reason(
            why,
            "a shell would execute the parameter's value: write sh -c 'ls \"$1\"' sh {NAME}; "
            "if ${NAME} is the shell's own variable, write $NAME");
    }
    if (has_any_placeholder(job, job->selection) ||
        strstr(job->selection, NL_PARAM_PREFIX) != nullptr) {
        return set_reason(why,
                          "a parameter is not replaced in the selector '%.200s'; select all hosts "
                          "that the job may use, and choose among them with nodelink job run NAME "
                          "AGENTS",
                          job->selection);
    }
    for (size_t i = 0; i < job->n_parameters; i++) {
        if (!validate_parameter(job, i, why)) {
            return false;
        }
    }
    return validate_variables(job, why);
}

// ---- expanding a request -----------------------------------------------------

// Whether the request sets only where, when and how long to run, and nothing that changes what
// runs.
static bool has_only_allowed_fields(const Nodelink__V1__TaskSpec *asked) {
    Nodelink__V1__TaskSpec rest = *asked;
    rest.agent_id = rest.job = rest.submitted_by = rest.submitted_as = rest.run = rest.traceparent =
        rest.tracestate = (char *)(uintptr_t) "";
    rest.n_job_parameters = rest.n_labels = rest.n_no_warn = 0;
    rest.run_place = 0;
    rest.submitter_id = 0;
    rest.private_output = rest.allow_paused = false;
    rest.timeout_ms = rest.kill_grace_ms = rest.wait_for_agent_ms = 0;
    rest.start_by_ms = rest.start_within_ms = rest.finish_by_ms = rest.finish_within_ms = 0;
    return protobuf_c_message_get_packed_size(&rest.base) == 0;
}

const char *nl_saved_job_value(const Parameter *p, const Nodelink__V1__TaskSpec *asked) {
    for (size_t i = 0; i < asked->n_job_parameters; i++) {
        if (strcmp(asked->job_parameters[i]->key, p->name) == 0) {
            return asked->job_parameters[i]->value;
        }
    }
    return p->has_default ? p->default_value : NULL;
}

// Whether the administrator wrote this value.
static bool is_trusted(const Parameter *p, const char *value) {
    return p->n_choices > 0 || (p->has_default && strcmp(value, p->default_value) == 0);
}

static bool refuse_option(const Job *job, const Parameter *p, char why[NL_SAVED_JOB_WHY]) {
    return set_reason(why,
                      "job %s: %s can't begin with '-': the command would treat it as an option",
                      job->name, p->name);
}

// Whether the value is a single word that names no other directory, in any language.
static bool is_plain_word(const char *value) {
    size_t len =
        strspn(value, "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789._:+-");
    return value[len] == '\0' && len <= SEALED_VALUE_MAX && value[0] != '.' && value[0] != '+';
}

// Returns the bracket that closes the subscript at `open`. Returns NULL if there is none, or if
// quoting or an expansion could move the subscript's end.
static const char *find_subscript_end(const char *open) {
    size_t depth = 0;
    for (const char *at = open; *at != '\0' && strchr("$`\\'\"", *at) == NULL; at++) {
        if (*at == '[') {
            depth++;
        } else if (*at == ']' && --depth == 0) {
            return at;
        }
    }
    return NULL;
}

// In arithmetic, such as [[ "$value" -gt 1 ]], bash runs the command in a[$(id)] despite quotes.
static bool has_command_in_subscript(const char *value) {
    for (const char *at = strchr(value, '['); at != NULL; at = strchr(at + 1, '[')) {
        if (at > value && nl_shell_is_name_character(at[-1]) && find_subscript_end(at) == NULL) {
            return strchr(at, '`') != NULL || strstr(at, "$(") != NULL || strstr(at, "${") != NULL;
        }
    }
    return false;
}

// Keeps a value that a shell reads from becoming an option, several arguments or a pattern.
static bool validate_variable_value(const Job *job, const Parameter *p, const char *value,
                                    char why[NL_SAVED_JOB_WHY]) {
    enum variable_use use = is_trusted(p, value) ? UNUSED : find_variable_use(job, p);
    if (use != UNUSED && value[0] == '-') {
        return refuse_option(job, p, why);
    }
    if (use != UNUSED && job->spec->secrets != NULL && !is_plain_word(value)) {
        return set_reason(why,
                          "job %s has secrets, so %s must have at most %d characters from A-Z a-z "
                          "0-9 . _ : + - and must not begin with . or +; for another value, ask an "
                          "administrator to add a list of choices",
                          job->name, p->name, SEALED_VALUE_MAX);
    }
    if (use == UNQUOTED && strpbrk(value, " \t\n*?[]$`\\'\";&|<>(){}") != NULL) {
        return set_reason(why, "job %s: %s can't contain spaces or shell characters, because %s",
                          job->name, p->name,
                          has_uploaded_script(job)
                              ? "its script is too long to be checked for double quotes; ask an "
                                "administrator to add a list of choices"
                              : "the job uses its variable without double quotes; ask an "
                                "administrator to add them");
    }
    if (use != UNUSED && has_command_in_subscript(value)) {
        return set_reason(why,
                          "job %s: %s contains a command in a subscript, which a shell could run; "
                          "ask an administrator to add the value as a choice",
                          job->name, p->name);
    }
    return true;
}

static bool turns_off(const Nodelink__V1__TaskSpec *spec, enum nl_mistake_rule rule) {
    for (size_t i = 0; i < spec->n_no_warn; i++) {
        if (strcmp(spec->no_warn[i], nl_mistake_rule_name(rule)) == 0) {
            return true;
        }
    }
    return false;
}

// Only the job's author can turn this rule off, because it protects the hosts from the caller.
static bool program_executes_value(const Job *job, const Parameter *p) {
    for (size_t i = 0; !turns_off(job->spec, NL_RULE_PARAMETER_AS_CODE) && i < COMMANDS; i++) {
        const Nodelink__V1__TaskSpec *spec = command_at(job, i);
        if (spec != nullptr && !turns_off(spec, NL_RULE_PARAMETER_AS_CODE) &&
            nl_command_executes_parameter(spec, p->name)) {
            return true;
        }
    }
    return false;
}

static bool validate_value(const Job *job, const Parameter *p, const char *value,
                           char why[NL_SAVED_JOB_WHY]) {
    if (value == NULL) {
        return set_reason(why, "job %s needs %s=VALUE", job->name, p->name);
    }
    if (p->n_choices > 0 && !nl_saved_job_is_choice(p, value)) {
        size_t len = (size_t)snprintf(why, NL_SAVED_JOB_WHY, "job %s: %s must be one of", job->name,
                                      p->name);
        for (size_t i = 0; i < p->n_choices && len < NL_SAVED_JOB_WHY; i++) {
            len += (size_t)snprintf(why + len, NL_SAVED_JOB_WHY - len, "%s %s", i > 0 ? "," : "",
                                    p->choices[i]);
        }
        nl_text_utf8_mend(why);
        return false;
    }
    // Refuse a value that the script would execute as code. Such a job can exist because earlier
    // releases allowed saving it. The default value is safe, because the administrator wrote it.
    if (is_executed_as_code(job, p) && !(p->has_default && strcmp(value, p->default_value) == 0)) {
        return set_reason(
            why,
            "job %s: its script would execute the value of %s; ask an administrator to "
            "save the job with a list of choices",
            job->name, p->name);
    }
    if (!is_trusted(p, value) && program_executes_value(job, p)) {
        return set_reason(why,
                          "job %s: a program would run the value of %s as code; ask an "
                          "administrator to save the job with a list of choices "
                          "[parameter-as-code]",
                          job->name, p->name);
    }
    if (is_mistaken_for_variable(job, p)) {
        return set_reason(why,
                          "job %s: parameter %s would replace the braces in the script's ${%s}; "
                          "ask an administrator to correct the script",
                          job->name, p->name, p->name);
    }
    if (!validate_variable_value(job, p, value, why)) {
        return false;
    }
    return strlen(value) <= VALUE_MAX ||
           set_reason(why, "job %s: %s has more than %d bytes", job->name, p->name, VALUE_MAX);
}

static bool validate_values(const Job *job, const Nodelink__V1__TaskSpec *asked,
                            char why[NL_SAVED_JOB_WHY]) {
    bool allows_empty =
        turns_off(asked, NL_RULE_EMPTY_VALUE) || turns_off(job->spec, NL_RULE_EMPTY_VALUE);
    for (size_t i = 0; i < asked->n_job_parameters; i++) {
        const char *key = asked->job_parameters[i]->key;
        const Parameter *p = nl_saved_job_parameter(job, key);
        if (p == nullptr) {
            return set_reason(why, "job %s has no parameter %.64s", job->name, key);
        }
        if (asked->job_parameters[i]->value[0] == '\0' && !allows_empty &&
            !nl_parameter_may_be_empty(p)) {
            return set_reason(why,
                              "job %s: the parameter %s is empty, as if a variable was not set; "
                              "give it a value, or if this is intended, add --no-warn empty-value "
                              "(in YAML and JSON, the list no_warn) [empty-value]",
                              job->name, key);
        }
        for (size_t k = 0; k < i; k++) {
            if (strcmp(asked->job_parameters[k]->key, key) == 0) {
                return set_reason(why, "job %s: %s is given twice", job->name, key);
            }
        }
    }
    for (size_t i = 0; i < job->n_parameters; i++) {
        const Parameter *p = job->parameters[i];
        if (!validate_value(job, p, nl_saved_job_value(p, asked), why)) {
            return false;
        }
    }
    return true;
}

// Substitutes the parameter values into one argument. The caller frees *ret. Returns NL_EINVAL if a
// value would turn the argument into an option.
static int substitute_parameters(const Job *job, const Nodelink__V1__TaskSpec *asked,
                                 const char *text, char **ret, char why[NL_SAVED_JOB_WHY]) {
    struct nl_buf out = {0};
    const char *from = text, *at, *end = text;
    const Parameter *p;
    bool is_script = text == nl_spec_script_argument(job->spec);
    unsigned spellings[PARAMETERS_MAX] = {};
    for (size_t i = 0; i < job->n_parameters && i < PARAMETERS_MAX; i++) {
        spellings[i] =
            is_script ? find_script_placeholders(job, job->parameters[i]) : BARE | AFTER_DOLLAR;
    }
    int rv = NL_OK;
    while (rv == NL_OK && (p = find_next_placeholder(job, end, &at, &end)) != NULL) {
        size_t i = 0;
        while (i + 1 < PARAMETERS_MAX && job->parameters[i] != p) {
            i++;
        }
        if ((spellings[i] & spelling_at(text, at)) == 0) {
            continue;
        }
        const char *value = nl_saved_job_value(p, asked);
        rv = nl_buf_append(&out, from, (size_t)(at - from));
        if (rv == NL_OK && out.len == 0 && value[0] == '-' && !is_trusted(p, value)) {
            refuse_option(job, p, why);
            rv = NL_EINVAL;
        }
        rv = rv == NL_OK ? nl_buf_append(&out, value, strlen(value)) : rv;
        from = end;
    }
    rv = rv == NL_OK ? nl_buf_append(&out, from, strlen(from) + 1) : rv;
    *ret = rv == NL_OK ? strdup((const char *)out.data) : NULL;
    nl_buf_close(&out);
    return rv == NL_OK && *ret == NULL ? NL_ENOMEM : rv;
}

// Replaces *spec with a copy that has the parameters in its environment. A run then keeps its
// values, including the defaults, if the job is changed or removed. NL_ENOMEM.
static int store_variables(const Job *job, Nodelink__V1__TaskSpec **spec) {
    Nodelink__V1__TaskSpec with = **spec;
    size_t own = with.n_env;
    with.env = calloc(own + job->n_parameters, sizeof *with.env);
    int rv = with.env != NULL ? NL_OK : NL_ENOMEM;
    for (size_t i = 0; rv == NL_OK && i < own; i++) {
        with.env[i] = (*spec)->env[i];
    }
    for (size_t i = 0; rv == NL_OK && i < job->n_parameters; i++) {
        const Parameter *p = job->parameters[i];
        char name[NL_CONTEXT_NAME_SIZE];
        nl_context_name(NL_PARAM_PREFIX, p->name, name);
        if (find_namesake(job, p) != NULL || nl_env_value(with.env, own, name) != NULL) {
            continue;
        }
        if (asprintf(&with.env[with.n_env], "%s=%s", name, nl_saved_job_value(p, &with)) < 0) {
            rv = NL_ENOMEM;
        } else {
            with.n_env++;
        }
    }
    ProtobufCMessage *copy = rv == NL_OK ? nl_message_clone(&with.base) : NULL;
    for (size_t i = own; i < with.n_env; i++) {
        free(with.env[i]);
    }
    free((void *)with.env);
    protobuf_c_message_free_unpacked(&(*spec)->base, NULL);
    *spec = (Nodelink__V1__TaskSpec *)copy;
    return copy != NULL ? NL_OK : NL_ENOMEM;
}

// Replaces *spec with a copy that lists the defaults among its parameters, for the same purpose as
// store_variables. NL_ENOMEM.
static int store_defaults(const Job *job, Nodelink__V1__TaskSpec **spec) {
    Nodelink__V1__Label values[PARAMETERS_MAX], *list[PARAMETERS_MAX];
    Nodelink__V1__TaskSpec with = **spec;
    with.job_parameters = list;
    with.n_job_parameters = 0;
    for (size_t i = 0; i < job->n_parameters && i < PARAMETERS_MAX; i++) {
        nodelink__v1__label__init(&values[i]);
        values[i].key = job->parameters[i]->name;
        values[i].value = nl_message_text(nl_saved_job_value(job->parameters[i], *spec));
        list[with.n_job_parameters++] = &values[i];
    }
    ProtobufCMessage *copy = nl_message_clone(&with.base);
    protobuf_c_message_free_unpacked(&(*spec)->base, NULL);
    *spec = (Nodelink__V1__TaskSpec *)copy;
    return copy != NULL ? NL_OK : NL_ENOMEM;
}

// Copies the request's fields for where, when and how long to run.
static void copy_request_fields(const Nodelink__V1__TaskSpec *asked, Nodelink__V1__TaskSpec *spec) {
    spec->agent_id = asked->agent_id;
    spec->job = asked->job;
    spec->job_parameters = asked->job_parameters;
    spec->n_job_parameters = asked->n_job_parameters;
    spec->traceparent = asked->traceparent;
    spec->tracestate = asked->tracestate;
    spec->private_output = spec->private_output || asked->private_output;
    spec->allow_paused = asked->allow_paused;
    spec->no_warn = asked->no_warn;
    spec->n_no_warn = asked->n_no_warn;
    if (asked->n_labels > 0) {
        spec->labels = asked->labels;
        spec->n_labels = asked->n_labels;
    }
    spec->timeout_ms = asked->timeout_ms != 0 ? asked->timeout_ms : spec->timeout_ms;
    spec->kill_grace_ms = asked->kill_grace_ms != 0 ? asked->kill_grace_ms : spec->kill_grace_ms;
    spec->wait_for_agent_ms =
        asked->wait_for_agent_ms != 0 ? asked->wait_for_agent_ms : spec->wait_for_agent_ms;
    if (asked->start_by_ms != 0 || asked->start_within_ms != 0) {
        spec->start_by_ms = asked->start_by_ms;
        spec->start_within_ms = asked->start_within_ms;
    }
    if (asked->finish_by_ms != 0 || asked->finish_within_ms != 0) {
        spec->finish_by_ms = asked->finish_by_ms;
        spec->finish_within_ms = asked->finish_within_ms;
    }
}

// Returns whether the duration `ms` exceeds `limit_ms`. In both, 0 means unlimited.
static bool exceeds_time_limit(uint64_t ms, uint64_t limit_ms) {
    return limit_ms != 0 && (ms == 0 || ms > limit_ms);
}

bool nl_saved_job_extended(const Job *job, const Nodelink__V1__TaskSpec *spec) {
    const Nodelink__V1__TaskSpec *saved = job->spec;
    bool limited = saved->timeout_ms != 0 || saved->finish_within_ms != 0;
    return exceeds_time_limit(spec->timeout_ms, saved->timeout_ms) ||
           exceeds_time_limit(spec->finish_within_ms, saved->finish_within_ms) ||
           (limited && spec->kill_grace_ms > saved->kill_grace_ms);
}

Nodelink__V1__TaskSpec nl_saved_job_asked(const Nodelink__V1__TaskSpec *spec) {
    Nodelink__V1__TaskSpec asked = NODELINK__V1__TASK_SPEC__INIT;
    asked.job = spec->job;
    asked.job_parameters = spec->job_parameters;
    asked.n_job_parameters = spec->n_job_parameters;
    asked.no_warn = spec->no_warn;
    asked.n_no_warn = spec->n_no_warn;
    return asked;
}

int nl_saved_job_fill(const Job *job, const Nodelink__V1__TaskSpec *asked,
                      Nodelink__V1__TaskSpec **ret, char why[NL_SAVED_JOB_WHY]) {
    Nodelink__V1__TaskSpec spec = *job->spec;
    size_t n = spec.n_argv;
    *ret = NULL;
    if (!has_only_allowed_fields(asked)) {
        set_reason(
            why,
            "job %s defines the command; only agent, labels, times and parameters can be combined "
            "with it",
            job->name);
        return NL_EINVAL;
    }
    if (!validate_values(job, asked, why)) {
        return NL_EINVAL;
    }
    char **argv = calloc(n + 1, sizeof *argv), *cmd = NULL;
    int rv = argv != NULL ? NL_OK : NL_ENOMEM;
    for (size_t i = 0; rv == NL_OK && i < n; i++) {
        rv = substitute_parameters(job, asked, spec.argv[i], &argv[i], why);
    }
    spec.argv = argv;
    if (rv == NL_OK && spec.upload[0] != '\0') {
        rv = nl_spec_correct_cmd(&spec, &cmd);  // it keeps the script's size and digest
        spec.cmd = cmd != NULL ? cmd : spec.cmd;
    } else if (rv == NL_OK && n > 0) {
        spec.cmd = cmd = nl_text_shell_join(argv, n);
        rv = cmd != NULL ? NL_OK : NL_ENOMEM;
    }
    // `cmd` is only displayed, and quoting can make it too long for a task.
    if (cmd != NULL && strlen(cmd) > NL_SCRIPT_ARGUMENT_MAX) {
        nl_text_fit(cmd, NL_SPEC_CMD_SIZE, cmd, NL_SPEC_CMD_SIZE);
    }
    if (rv == NL_OK) {
        copy_request_fields(asked, &spec);
        *ret = (Nodelink__V1__TaskSpec *)nl_message_clone(&spec.base);
        rv = *ret != NULL ? NL_OK : NL_ENOMEM;
    }
    // Sealed secrets are bound to the job's own environment.
    if (rv == NL_OK && job->n_parameters > 0 && uses_variables(job)) {
        rv = spec.secrets == NULL ? store_variables(job, ret) : store_defaults(job, ret);
    }
    for (size_t i = 0; argv != NULL && i < n; i++) {
        free(argv[i]);
    }
    free(argv);
    free(cmd);
    return rv;
}

bool nl_saved_job_produces(const Job *job, const Nodelink__V1__TaskSpec *spec) {
    Nodelink__V1__TaskSpec asked = nl_saved_job_asked(spec), *now;
    char why[NL_SAVED_JOB_WHY];
    if (nl_saved_job_fill(job, &asked, &now, why) != NL_OK) {
        return false;
    }
    bool same = nl_message_same_field(&now->base, &spec->base, spec->n_argv > 0 ? "argv" : "cmd") &&
                nl_message_same_field(&now->base, &spec->base, "env");
    protobuf_c_message_free_unpacked(&now->base, NULL);
    return same;
}
