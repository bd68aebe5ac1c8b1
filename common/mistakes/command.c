// Finds the shell texts and simple commands in a spec, and applies the rules to them.
#include "common/mistakes/command.h"

#include <stdio.h>
#include <string.h>

#include "common/mistakes/command_rules.h"
#include "common/proto/display.h"
#include "common/shell/bash.h"

static const char USE_SHELL_FLAG[] = "use --shell bash (shell: bash in YAML and HTTP)";

enum { SECRETS_MAX = 64 };  // a request with more is refused

struct walk {
    const struct nl_command_check *check;
    const char *text;
    uint64_t secrets_seen;  // a bit for each secret whose name a variable has had
    size_t nesting;
    size_t n_commands;  // that were visited in this text
};

static void walk_text(const struct nl_command_check *check, const char *text, size_t nesting);

// A user who has chosen a shell, even /bin/sh, knows which syntax it has.
static bool has_default_shell(const struct nl_command_check *check) {
    return check->spec->shell[0] == '\0' && !check->spec->login;
}

static void check_bash_syntax(const struct nl_command_check *check, const char *text,
                              const char *use_bash) {
    if (!has_default_shell(check)) {
        return;
    }
    const struct nl_bash_syntax *bash =
        nl_shell_bash_syntax_with_env(text, check->spec->env, check->spec->n_env);
    if (bash == NULL) {
        return;
    }
    char fix[NL_MISTAKE_TEXT_SIZE];
    snprintf(fix, sizeof fix, "%s%s%s", use_bash, bash->posix != NULL ? ", or write " : "",
             bash->posix != NULL ? bash->posix : "");
    nl_command_report(
        check, NL_RULE_BASH_SYNTAX, bash->silent ? NL_MISTAKE_HARMFUL : NL_MISTAKE_MINOR, fix,
        "the command runs in /bin/sh, but %s needs bash; where /bin/sh is dash, it %s",
        bash->syntax, bash->effect);
}

// In a crontab, SHELL=/bin/bash selects the shell.
static void check_shell_variable(const struct nl_command_check *check, const char *assignment) {
    if (check->form.kind == NL_COMMAND_LINE && has_default_shell(check) &&
        strncmp(assignment, "SHELL=", strlen("SHELL=")) == 0 &&
        nl_shell_name_in(basename(assignment + strlen("SHELL=")), "bash zsh ksh")) {
        nl_command_report(check, NL_RULE_BASH_SYNTAX, NL_MISTAKE_MINOR, USE_SHELL_FLAG,
                          "the variable SHELL does not select the shell as it does in a crontab, "
                          "so the command runs in /bin/sh");
    }
}

// This is not among the syntax of bash.h, because a health check may rely on what dash does.
static void check_echo(const struct nl_command_check *check,
                       const struct nl_shell_program *program) {
    bool typed_for_sh = check->form.kind == NL_COMMAND_LINE && has_default_shell(check) &&
                        strncmp(check->form.text, "#!", 2) != 0;
    if (!typed_for_sh || program->index > 0 || strcmp(program->name, "echo") != 0) {
        return;
    }
    for (size_t i = 0; i < program->n_args; i++) {
        const char *at = program->args[i].unknown ? "" : program->args[i].value;
        while ((at = strchr(at, '\\')) != NULL && *++at != '\0') {
            if (strchr("abcefnrtv\\01234567", *at) != NULL) {
                nl_command_report(check, NL_RULE_BASH_SYNTAX, NL_MISTAKE_MINOR,
                                  "write printf '%s\\n' TEXT to keep backslashes, or printf "
                                  "'%b\\n' TEXT to replace them",
                                  "the command runs in /bin/sh; where that is dash, echo replaces "
                                  "\\%c, but bash prints it unchanged",
                                  *at);
                return;
            }
        }
    }
}

// systemd restarts only the user space then, and the boot ID belongs to the kernel.
static void check_soft_reboot(const struct nl_command_check *check,
                              const struct nl_shell_program *program) {
    if (!check->context->reboots || strcmp(program->name, "systemctl") != 0) {
        return;
    }
    size_t verb = 0;
    while (verb < program->n_args && program->args[verb].value[0] == '-') {
        verb++;
    }
    const char *name = verb < program->n_args ? program->args[verb].value : "";
    if (strcmp(name, "soft-reboot") == 0 ||
        (nl_shell_name_in(name, "start isolate") &&
         nl_shell_has_argument(program, "soft-reboot.target"))) {
        nl_command_report(check, NL_RULE_SOFT_REBOOT, NL_MISTAKE_HARMFUL,
                          "use systemctl reboot, or replace --reboot with a --verify command that "
                          "succeeds only after the restart",
                          "a soft reboot keeps the kernel's boot ID, so the run would wait for a "
                          "reboot until it times out");
    }
}

// Returns whether the text has an '&' that is not part of "&&" or of a redirection.
static bool may_use_background(const char *text) {
    for (const char *at = text; at != NULL && (at = strchr(at, '&')) != NULL; at++) {
        if (at[1] != '&' && (at == text || strchr("&<>", at[-1]) == NULL)) {
            return true;
        }
    }
    return false;
}

// Only a command that has ended, or that a shutdown has stopped, counts as a successful reboot.
// After "||", the forced reboot is a last resort.
static void check_forced_reboot(const struct walk *walk, const struct nl_shell_command *command,
                                const struct nl_shell_program *program) {
    if (walk->check->context->reboots && strcmp(program->name, "reboot") == 0 &&
        walk->nesting == 0 && !command->after_or && !may_use_background(walk->text) &&
        (nl_shell_has_option(program, "f") || nl_shell_has_argument(program, "--force"))) {
        nl_command_report(walk->check, NL_RULE_FORCED_REBOOT, NL_MISTAKE_HARMFUL,
                          "use systemctl reboot, or systemd-run --on-active=2 reboot -f",
                          "reboot -f skips the shutdown and never returns, so the host would count "
                          "as crashed");
    }
}

static void check_command(const struct walk *walk, const struct nl_shell_command *command,
                          bool in_shell) {
    const struct nl_shell_program program = nl_shell_program_of(command);
    nl_command_check_cron(walk->check, command, &program);
    check_soft_reboot(walk->check, &program);
    check_forced_reboot(walk, command, &program);
    if (walk->nesting == 0) {
        check_echo(walk->check, &program);
    }
    nl_command_check_empty_words(walk->check, command, &program, in_shell);
    const struct nl_shell_word *text = nl_shell_inline_text(&program);
    if (text == NULL || text->unknown || walk->nesting == NL_COMMAND_NESTING_MAX) {
        return;
    }
    if (strcmp(program.name, "sh") == 0) {
        bool is_script = strncmp(text->value, "#!", 2) == 0;
        check_bash_syntax(
            walk->check, text->value,
            is_script ? "start the script with #!/bin/bash" : "use bash -c instead of sh -c");
    }
    walk_text(walk->check, text->value, walk->nesting + 1);
}

static void on_command(void *user, const struct nl_shell_command *command) {
    struct walk *walk = user;
    if (walk->nesting == 0 && walk->n_commands == 0 && command->n_words == 1) {
        check_shell_variable(walk->check, command->words[0].value);
    }
    walk->n_commands++;
    check_command(walk, command, true);
}

// A secret is a file. A command that reads those files may also set a variable from one.
static void on_variable(void *user, const struct nl_shell_variable *variable) {
    struct walk *walk = user;
    const Nodelink__V1__TaskSpec *spec = walk->check->spec;
    char name[NL_COMMAND_EXCERPT_SIZE], fix[NL_MISTAKE_TEXT_SIZE];
    for (size_t i = 0; spec->secrets != NULL && i < spec->secrets->n_names && i < SECRETS_MAX;
         i++) {
        const char *secret = spec->secrets->names[i];
        if ((walk->secrets_seen & 1ULL << i) != 0 || strcspn(secret, "=") != variable->len ||
            memcmp(secret, variable->name, variable->len) != 0) {
            continue;
        }
        walk->secrets_seen |= 1ULL << i;
        nl_command_excerpt(secret, variable->len, name);
        if (!nl_spec_command_contains(spec, "NODELINK_SECRETS") &&
            !nl_shell_sets_variable(walk->text, spec->env, spec->n_env, name)) {
            snprintf(fix, sizeof fix, "write \"$(cat \"$NODELINK_SECRETS/%s\")\"", name);
            nl_command_report(walk->check, NL_RULE_SECRET_VARIABLE, NL_MISTAKE_HARMFUL, fix,
                              "the secret %s is a file, so the variable $%s is empty", name, name);
        }
    }
}

static void walk_text(const struct nl_command_check *check, const char *text, size_t nesting) {
    static const struct nl_shell_visitor VISITOR = {.command = on_command, .variable = on_variable};
    struct walk walk = {.check = check, .text = text, .nesting = nesting};
    nl_shell_scan(text, &VISITOR, &walk);
}

static bool mentions_cron(const char *text) {
    size_t len = strnlen(text, NL_SHELL_TEXT_MAX);
    return memmem(text, len, "crontab", strlen("crontab")) != NULL ||
           memmem(text, len, "/etc/cron.d/", strlen("/etc/cron.d/")) != NULL ||
           memmem(text, len, "/spool/cron", strlen("/spool/cron")) != NULL;
}

// Returns the first word after *at in the same line, or "" if there is none.
static const char *next_word(const char **at, char out[NL_COMMAND_EXCERPT_SIZE]) {
    const char *word = *at + strspn(*at, " \t");
    size_t len = strcspn(word, " \t\r\n");
    *at = word + len;
    return nl_command_excerpt(word, len, out);
}

// The shell reads the #! line of a command line as a comment. That does no harm if the line names
// this shell and has no options.
static void check_interpreter_line(const struct nl_command_check *check) {
    const char *at = check->form.text + strspn(check->form.text, " \t\r\n");
    char word[NL_COMMAND_EXCERPT_SIZE];
    if (strncmp(at, "#!", 2) != 0) {
        return;
    }
    at += 2;
    const char *program = basename(next_word(&at, word));
    if (strcmp(program, "env") == 0) {
        program = basename(next_word(&at, word));
    }
    if (strcmp(program, check->form.interpreter) == 0 && next_word(&at, word)[0] == '\0') {
        return;
    }
    nl_command_report(check, NL_RULE_IGNORED_INTERPRETER, NL_MISTAKE_HARMFUL,
                      "use script instead of cmd in YAML and HTTP, or pass the script on standard "
                      "input with '-- -', or replace the line with --shell and 'set -e'",
                      "the #! line is only a comment in a command line, so its interpreter and "
                      "options, such as -e, do not apply");
}

struct copy_walk {
    size_t n_commands;
    bool stores_input;  // the last command does
};

static void on_copy_command(void *user, const struct nl_shell_command *command) {
    struct copy_walk *walk = user;
    const struct nl_shell_program program = nl_shell_program_of(command);
    walk->n_commands++;
    walk->stores_input = nl_shell_name_in(program.name, "cat tee") && !command->has_input;
}

bool nl_command_only_copies(const Nodelink__V1__TaskSpec *spec) {
    static const struct nl_shell_visitor VISITOR = {.command = on_copy_command};
    const struct nl_command_form form = nl_command_form_of(spec);
    struct copy_walk walk = {0};
    if (nl_shell_name_in(spec->builtin, "send receive")) {
        return true;
    }
    if (form.kind == NL_COMMAND_LINE) {
        nl_shell_scan(form.text, &VISITOR, &walk);
    } else if (form.kind == NL_COMMAND_ARGV) {
        struct nl_shell_command command;
        nl_shell_command_of_argv(form.argv, form.n_argv, &command);
        on_copy_command(&walk, &command);
    }
    return walk.n_commands == 1 && walk.stores_input &&
           nl_command_input_use(spec) == NL_INPUT_REQUIRED;
}

void nl_mistakes_of_command(const Nodelink__V1__TaskSpec *spec,
                            const struct nl_command_context *context, struct nl_mistakes *found) {
    struct nl_command_check check = {
        .spec = spec, .context = context, .form = nl_command_form_of(spec), .found = found};
    const struct nl_command_form *form = &check.form;
    nl_command_check_empty_settings(&check);
    if (form->kind == NL_COMMAND_OPAQUE) {
        return;
    }
    check.mentions_cron = form->text != NULL && mentions_cron(form->text);
    for (size_t i = 0; i < form->n_argv && i < NL_SHELL_WORDS_MAX; i++) {
        check.mentions_cron |= mentions_cron(form->argv[i]);
    }
    nl_command_check_parameters(&check);
    if (form->kind == NL_COMMAND_ARGV) {
        struct nl_shell_command command;
        nl_shell_command_of_argv(form->argv, form->n_argv, &command);
        nl_command_check_no_shell(&check);
        check_command(&(struct walk){.check = &check}, &command, false);
        return;
    }
    if (form->kind == NL_COMMAND_LINE && form->text != NULL) {
        check_interpreter_line(&check);
    }
    if (strcmp(form->interpreter, "sh") == 0) {
        bool is_line = form->kind == NL_COMMAND_LINE;
        check_bash_syntax(&check, form->text,
                          is_line ? USE_SHELL_FLAG : "start the script with #!/bin/bash");
    }
    if (nl_shell_is_shell(form->interpreter)) {
        walk_text(&check, form->text, 0);
    }
    for (size_t i = 0; i < spec->n_env; i++) {
        check_shell_variable(&check, spec->env[i]);
    }
}
