// The rule empty-value: what remains when the user's own shell expands an unset variable.
#include <stdint.h>
#include <string.h>

#include "common/base/text.h"
#include "common/mistakes/command_parameters.h"
#include "common/mistakes/command_rules.h"

static const char CHECK_VARIABLE[] =
    "set the variable, and write \"${NAME:?}\" so that your shell stops if it is empty; if the "
    "host should expand it, put the command in single quotes";
static const char CHECK_VALUE[] =
    "set the variable, and write \"${NAME:?}\" so that your shell stops if it is empty; if the "
    "empty value is intended, add --no-warn empty-value (no_warn in YAML and HTTP)";

// An empty value is a usual way to turn these off.
static const char USUAL_VARIABLES[] =
    "http_proxy https_proxy ftp_proxy all_proxy no_proxy HTTP_PROXY HTTPS_PROXY FTP_PROXY "
    "ALL_PROXY NO_PROXY LANG LANGUAGE LC_ALL TZ PAGER GIT_PAGER SYSTEMD_PAGER AWS_PAGER MAILTO "
    "DISPLAY LD_PRELOAD LD_LIBRARY_PATH PYTHONPATH CUDA_VISIBLE_DEVICES SSH_AUTH_SOCK HISTFILE "
    "CDPATH IFS PS1";
// The same for long options whose names contain one of these.
static const char *const USUAL_OPTIONS[] = {
    "pass",   "prefix", "suffix", "delim",  "sep",  "proxy",      "comment", "gecos", "format",
    "pretty", "pager",  "header", "expire", "args", "entrypoint", "descri",  "group", "opt",
};

static bool is_destructive(const struct nl_shell_program *program) {
    if (nl_shell_name_in(program->name, "rsync find")) {
        return nl_shell_has_argument(program,
                                     "-delete --delete --del --delete-before "
                                     "--delete-during --delete-delay --delete-after");
    }
    return nl_shell_name_in(program->name,
                            "rm rmdir shred mv chmod chown chgrp truncate dd pkill killall");
}

static void report(const struct nl_command_check *check, const struct nl_shell_program *program,
                   const char *word, const char *problem) {
    char name[NL_COMMAND_EXCERPT_SIZE], excerpt[NL_COMMAND_EXCERPT_SIZE];
    nl_command_report(check, NL_RULE_EMPTY_VALUE,
                      is_destructive(program) ? NL_MISTAKE_HARMFUL : NL_MISTAKE_MINOR, CHECK_VALUE,
                      "the argument '%s' of %s %s, as if a variable was not set",
                      nl_command_excerpt(word, SIZE_MAX, excerpt),
                      nl_command_excerpt(program->name, SIZE_MAX, name), problem);
}

static bool is_usual_option(const char *option) {
    for (size_t i = 0; i < sizeof USUAL_OPTIONS / sizeof *USUAL_OPTIONS; i++) {
        if (strstr(option, USUAL_OPTIONS[i]) != NULL) {
            return true;
        }
    }
    return false;
}

static bool may_be_empty(const struct nl_shell_program *program, size_t i, bool in_shell) {
    const char *previous = i > 0 ? program->args[i - 1].value : "";
    if (nl_command_takes_paths(program->name) || nl_shell_name_in(program->name, "pkill killall")) {
        return nl_shell_name_in(previous, "-S --suffix");
    }
    // In shell text, somebody has typed the quotes.
    if (in_shell || nl_command_takes_text(program->name) ||
        nl_shell_has_argument(program, "config set")) {
        return true;
    }
    if (previous[0] != '-' || strcmp(previous, "--") == 0) {
        return false;
    }
    return previous[1] != '-' || is_usual_option(previous);
}

// Returns whether the word ends where a value, a version or an image's tag should follow.
static bool lacks_value(const struct nl_shell_program *program, const struct nl_shell_word *word) {
    const char *value = word->value;
    size_t len = strlen(value);
    if (len < 2 || word->quoted || strchr(value, ' ') != NULL) {
        return false;
    }
    if (value[len - 1] == ':') {
        return nl_shell_name_in(program->name, "docker podman nerdctl crictl kubectl") &&
               !nl_shell_has_argument(program, "cp") && strchr(value, ':') == value + len - 1;
    }
    if (value[len - 1] != '=' || strcspn(value, "=") + 2 < len) {
        return false;
    }
    if (strncmp(value, "--", 2) == 0) {
        return !is_usual_option(value) && !nl_command_takes_text(program->name);
    }
    return nl_shell_name_in(program->name, "apt apt-get aptitude apk zypper pip pip3 dd");
}

static bool has_empty_component(const char *path) {
    return path[0] != '\0' && path[0] != '-' && strstr(path + 1, "//") != NULL &&
           strstr(path, "://") == NULL;
}

static bool is_root_at_risk(const struct nl_shell_program *program, size_t i) {
    if (!nl_shell_name_in(program->args[i].value, "/ /* //")) {
        return false;
    }
    if (nl_shell_name_in(program->name, "chmod chown chgrp")) {
        return nl_shell_has_option(program, "R") || nl_shell_has_argument(program, "--recursive");
    }
    if (strcmp(program->name, "rsync") == 0) {
        return is_destructive(program) && i + 1 == program->n_args;
    }
    return strcmp(program->name, "rm") == 0 ||
           (strcmp(program->name, "mv") == 0 && i + 1 < program->n_args);
}

static void check_missing_operand(const struct nl_command_check *check,
                                  const struct nl_shell_command *command,
                                  const struct nl_shell_program *program) {
    if (strcmp(program->name, "cd") == 0 && program->n_args == 0 && command->ends_with_gap) {
        nl_command_report(check, NL_RULE_EMPTY_VALUE, NL_MISTAKE_HARMFUL, CHECK_VARIABLE,
                          "cd has no directory, as if a variable was not set, so the next commands "
                          "run in the home directory");
    }
    if (strcmp(program->name, "rm") == 0 && program->n_args == 1 &&
        nl_shell_is_option(program->args[0].value, "f")) {
        nl_command_report(check, NL_RULE_EMPTY_VALUE, NL_MISTAKE_MINOR, CHECK_VARIABLE,
                          "rm has no file, as if a variable was not set, so it deletes nothing");
    }
}

void nl_command_check_empty_words(const struct nl_command_check *check,
                                  const struct nl_shell_command *command,
                                  const struct nl_shell_program *program, bool in_shell) {
    check_missing_operand(check, command, program);
    for (size_t i = 0; i < program->n_args; i++) {
        const struct nl_shell_word *word = &program->args[i];
        if (word->unknown) {
            continue;
        }
        if (word->value[0] == '\0' && !may_be_empty(program, i, in_shell)) {
            report(check, program, "", "is empty");
        } else if (is_root_at_risk(program, i)) {
            report(check, program, word->value, "is the whole file system");
        } else if (has_empty_component(word->value) &&
                   (nl_command_takes_paths(program->name) || is_destructive(program))) {
            report(check, program, word->value, "has nothing between two slashes");
        } else if (lacks_value(program, word)) {
            report(check, program, word->value, "ends without a value");
        }
    }
}

// ---- parameters and variables ------------------------------------------------

bool nl_parameter_may_be_empty(const Nodelink__V1__JobParameter *parameter) {
    return parameter->n_choices > 0 ||
           (parameter->has_default && parameter->default_value[0] == '\0');
}

// Without the job, only the node can decide, when it expands the request.
static bool needs_value(const Nodelink__V1__JobSet *job, const char *name) {
    for (size_t i = 0; job != nullptr && i < job->n_parameters; i++) {
        if (strcmp(job->parameters[i]->name, name) == 0) {
            return !nl_parameter_may_be_empty(job->parameters[i]);
        }
    }
    return false;
}

void nl_command_check_empty_settings(const struct nl_command_check *check) {
    const Nodelink__V1__TaskSpec *spec = check->spec;
    char name[NL_COMMAND_EXCERPT_SIZE];
    for (size_t i = 0; i < spec->n_job_parameters; i++) {
        const Nodelink__V1__Label *parameter = spec->job_parameters[i];
        if (parameter->value[0] == '\0' && needs_value(check->context->job, parameter->key)) {
            // The value may complete a path that the job deletes.
            nl_command_report(check, NL_RULE_EMPTY_VALUE, NL_MISTAKE_HARMFUL, "give it a value",
                              "the parameter %s is empty, as if a variable was not set",
                              nl_command_excerpt(parameter->key, SIZE_MAX, name));
        }
    }
}

void nl_mistakes_of_env_flag(const char *entry, struct nl_mistakes *found) {
    char name[NL_COMMAND_EXCERPT_SIZE], text[NL_MISTAKE_TEXT_SIZE];
    size_t len = strcspn(entry, "=");
    nl_command_excerpt(entry, len, name);
    if (len > 0 && strcmp(entry + len, "=") == 0 && !nl_shell_name_in(name, USUAL_VARIABLES)) {
        nl_text_format(text, sizeof text, "the environment variable %s is set to an empty value",
                       name);
        nl_mistakes_add(found, NL_RULE_EMPTY_VALUE, NL_MISTAKE_MINOR, "env", text,
                        "give it a value, or remove it from --env");
    }
}

// ---- parameters that a command does not name ---------------------------------

// Like the programs that take only paths, these never look for a parameter in their environment.
static const char UTILITIES[] =
    ": [ [[ test true false exit set export echo printf sleep date grep sed tr cut sort find rsync "
    "tar dd kill pkill killall systemctl service journalctl logger apt apt-get dnf yum git curl "
    "wget ssh scp";

struct unnamed_walk {
    enum nl_unnamed_use use;
    size_t nesting;
};

static bool has_placeholder(const char *word) {
    for (const char *at = word; (at = strchr(at, '{')) != nullptr; at++) {
        size_t len = nl_shell_name_len(at + 1);
        if (len > 0 && at[len + 1] == '}' && (at == word || strchr("$%", at[-1]) == nullptr)) {
            return true;
        }
    }
    return false;
}

// "rm -rf /releases/$NODELINK_PARAM_RELEASE" in double quotes arrives as `rm -rf /releases/`.
static bool has_lost_parameter(const struct nl_shell_program *program) {
    for (size_t i = 0; i < program->n_args; i++) {
        const char *word = program->args[i].value, *slash = strrchr(word, '/');
        if ((word[0] == '\0' && !may_be_empty(program, i, false)) || has_placeholder(word) ||
            (is_destructive(program) && slash != nullptr && nl_shell_name_in(slash, "/ /*"))) {
            return true;
        }
    }
    return false;
}

static void on_unnamed_command(void *user, const struct nl_shell_command *command) {
    static const struct nl_shell_visitor VISITOR = {.command = on_unnamed_command};
    struct unnamed_walk *walk = user;
    const struct nl_shell_program program = nl_shell_program_of(command);
    const struct nl_shell_word *text = nl_shell_inline_text(&program);
    if (text != nullptr && walk->nesting < NL_COMMAND_NESTING_MAX) {
        walk->nesting++;
        nl_shell_scan(text->value, &VISITOR, walk);
        walk->nesting--;
    } else if (has_lost_parameter(&program)) {
        walk->use = NL_UNNAMED_LOST;
    } else if (walk->use == NL_UNNAMED_IGNORED && program.name[0] != '\0' &&
               !nl_command_takes_paths(program.name) &&
               !nl_shell_name_in(program.name, UTILITIES)) {
        walk->use = NL_UNNAMED_READ;
    }
}

enum nl_unnamed_use nl_command_unnamed_use(const Nodelink__V1__TaskSpec *spec) {
    static const struct nl_shell_visitor VISITOR = {.command = on_unnamed_command};
    const struct nl_command_form form = nl_command_form_of(spec);
    struct unnamed_walk walk = {.use = NL_UNNAMED_IGNORED};
    if (form.kind == NL_COMMAND_ARGV) {
        struct nl_shell_command command;
        nl_shell_command_of_argv(form.argv, form.n_argv, &command);
        on_unnamed_command(&walk, &command);
        return walk.use;
    }
    if (!nl_shell_is_shell(form.interpreter)) {
        return NL_UNNAMED_READ;
    }
    nl_shell_scan(form.text, &VISITOR, &walk);
    const char *space = strrchr(form.text, ' ');
    return space != nullptr && space[1] == '\0' ? NL_UNNAMED_LOST : walk.use;
}
