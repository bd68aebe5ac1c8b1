// Finds the shell texts and simple commands in a spec, and applies the rules to them.
#include "common/mistakes/command.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/mistakes/command_rules.h"
#include "common/proto/display.h"
#include "common/shell/bash.h"
#include "common/shell/interpreter.h"
#include "common/shell/line_ends.h"

enum { SECRETS_MAX = 64 };  // a request with more is refused

struct walk {
    const struct nl_command_check *check;
    const char *text;
    uint64_t secrets_seen;  // a bit for each secret whose name a variable has had
    size_t nesting;
};

static void walk_text(const struct nl_command_check *check, const char *text, size_t nesting);

// Without a choice by the user, the agent runs the text with bash or not at all.
static void check_bash_syntax(const struct nl_command_check *check, const char *shell,
                              const char *text, const char *use_bash) {
    if (!nl_shell_name_in(shell, "sh dash")) {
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
    nl_command_report(check, NL_RULE_BASH_SYNTAX,
                      bash->silent ? NL_MISTAKE_HARMFUL : NL_MISTAKE_MINOR, fix,
                      "the command asks for sh, but %s needs bash; where sh is dash, it %s",
                      bash->syntax, bash->effect);
}

static void check_line_endings(const struct nl_command_check *check, const char *text) {
    char *copy = strstr(text, "\r\n") != NULL ? strdup(text) : NULL;
    if (copy != NULL && nl_script_has_stray_return(copy)) {
        nl_command_report(
            check, NL_RULE_LINE_ENDINGS, NL_MISTAKE_HARMFUL,
            "remove them with sed 's/\\r$//', or quote an intended one",
            "the command has Windows line endings, which add a carriage return to the "
            "last word of a line");
    }
    free(copy);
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
    nl_command_check_empty_words(walk->check, command, &program, in_shell);
    const struct nl_shell_word *text = nl_shell_inline_text(&program);
    if (text == NULL || text->unknown || walk->nesting == NL_COMMAND_NESTING_MAX) {
        return;
    }
    const Nodelink__V1__TaskSpec *spec = walk->check->spec;
    // Clients send a script with arguments in the form of `sh -c`, but the agent chooses its shell.
    if (in_shell || nl_script_form(spec->argv, spec->n_argv) != NL_SCRIPT_INLINE) {
        check_bash_syntax(walk->check, program.name, text->value, "use bash -c instead of sh -c");
    } else {
        check_bash_syntax(walk->check,
                          nl_script_names_sh(text->value) ? "sh" : basename(spec->shell),
                          text->value, "start the script with #!/bin/bash");
    }
    walk_text(walk->check, text->value, walk->nesting + 1);
}

static void on_command(void *user, const struct nl_shell_command *command) {
    check_command(user, command, true);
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

static void find_echo_escape(void *user, const struct nl_shell_command *command) {
    const struct nl_shell_program program = nl_shell_program_of(command);
    for (size_t i = 0; strcmp(program.name, "echo") == 0 && i < program.n_args; i++) {
        const char *at = strchr(program.args[i].value, '\\');
        for (; at != NULL && at[1] != '\0'; at = strchr(at + 2, '\\')) {
            *(bool *)user |= strchr("abcefnrtv\\01234567", at[1]) != NULL;
        }
    }
}

const char *nl_command_shell_change(const Nodelink__V1__TaskSpec *spec) {
    bool is_inline = nl_script_form(spec->argv, spec->n_argv) == NL_SCRIPT_INLINE;
    if ((spec->n_argv > 0 && !is_inline) || !nl_spec_uses_shell(spec)) {
        return NULL;
    }
    const char *text = is_inline ? spec->argv[2] : spec->cmd;
    struct nl_interpreter line;
    if (nl_interpreter_of(text, &line) && !nl_interpreter_is_only(&line, basename(spec->shell))) {
        return "its #! line now selects the interpreter and its options; to keep the old behavior, "
               "remove that line";
    }
    if (spec->shell[0] != '\0' || spec->login) {
        return NULL;
    }
    if (nl_shell_bash_syntax_with_env(text, spec->env, spec->n_env) != NULL) {
        return "it now runs with bash, so its bash syntax takes effect; check that this is "
               "intended";
    }
    bool has_escape = false;
    nl_shell_scan(text, &(struct nl_shell_visitor){.command = find_echo_escape}, &has_escape);
    return has_escape ? "it now runs with bash, whose echo prints backslashes unchanged; use "
                        "printf, or keep the old behavior with --shell sh"
                      : NULL;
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
    if (form->text == NULL || !nl_shell_is_shell(form->interpreter)) {
        return;
    }
    struct nl_interpreter line;
    check_bash_syntax(&check, form->interpreter, form->text,
                      nl_interpreter_of(form->text, &line) || form->kind == NL_COMMAND_SCRIPT
                          ? "start the script with #!/bin/bash"
                          : "use --shell bash (shell: bash in YAML and HTTP)");
    check_line_endings(&check, form->text);
    walk_text(&check, form->text, 0);
}
