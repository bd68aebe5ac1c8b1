#include "tools/core/flag_checks.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/text.h"
#include "common/mistakes/command_parameters.h"
#include "tools/core/warnings.h"

static bool is_edit_command(const struct nl_command *command) {
    return nl_args_find(command->args, "set") != nullptr &&
           nl_args_find(command->args, "unset") != nullptr;
}

// ---- empty values --------------------------------------------------------------

const char *const NL_REMOVABLE_FLAGS[] = {"check", "verify",   "before", "after", "reboot-if",
                                          "lock",  "batch-by", "notify", nullptr};

int nl_flags_refuse_empty(const struct nl_cli *cli, const struct nl_operands *operands) {
    if (is_edit_command(cli->command)) {
        return NL_EXIT_OK;  // `edit` refuses empty values itself, and names the field for --unset
    }
    for (size_t i = 0; i < operands->n_flags; i++) {
        const char *name = operands->flags[i].name, *value = operands->flags[i].value;
        if (value == nullptr || value[0] != '\0' ||
            nl_args_find(cli->command->args, name)->type == NL_ARG_TEXT) {
            continue;
        }
        bool is_inherited = nl_args_was_typed(operands, "retry-failed") &&
                            nl_text_is_listed(name, NL_REMOVABLE_FLAGS);
        return nl_cli_usage(
            cli,
            "the value of --%s is empty, as if a variable was not set; set the variable, or %s%s",
            name, is_inherited ? "remove the setting with --unset " : "leave the flag out",
            is_inherited ? name : "");
    }
    return NL_EXIT_OK;
}

int nl_flags_check_env(const struct nl_cli *cli, const struct nl_operands *operands) {
    struct nl_cli reporter = *cli;  // the command can have an empty value too
    struct nl_mistakes found = nl_warnings_begin(cli);
    // In a container, an empty value is the usual way to clear a variable of the image.
    bool is_docker = nl_text_starts_with(cli->command->name, "docker ");
    for (size_t i = 0; !is_docker && i < operands->n_flags; i++) {
        if (strcmp(operands->flags[i].name, "env") == 0 && operands->flags[i].value != nullptr) {
            nl_mistakes_of_env_flag(operands->flags[i].value, &found);
        }
    }
    // The node cannot see this mistake, so the client applies the node's strict mode.
    enum nl_warned_action action = cli->command->local ? NL_WARN_OF_SAVE : NL_WARN_OF_WORK;
    return found.count > 0 ? nl_warnings_report(&reporter, &found, action) : NL_EXIT_OK;
}

// ---- repeated checks -----------------------------------------------------------

// A command with an interpreter line cannot become part of another command.
static bool can_join(const struct nl_operands *operands, const char *name) {
    bool ok = strcmp(name, "check") == 0 || strcmp(name, "verify") == 0;
    for (size_t i = 0; ok && i < operands->n_flags; i++) {
        const char *value = operands->flags[i].value;
        ok = strcmp(operands->flags[i].name, name) != 0 ||
             (value != nullptr && value[0] != '\0' &&
              !nl_text_starts_with(value + strspn(value, " \t\r\n"), "#!"));
    }
    return ok;
}

// Each check gets a subshell, so that its `exit` or `cd` does not affect the others. A comment or a
// here-document must end before the parenthesis.
static bool append_check(char **joined, const char *check) {
    char *longer = nullptr;
    if (asprintf(&longer, "%s%s( %s%s)", *joined != nullptr ? *joined : "",
                 *joined != nullptr ? " && " : "", check,
                 strpbrk(check, "#\n") != nullptr ? "\n" : " ") < 0) {
        return false;
    }
    free(*joined);
    *joined = longer;
    return true;
}

static bool join_flag(const struct nl_cli *cli, const struct nl_operands *operands, void *options,
                      const char *name, char **ret) {
    const char *first = nullptr;
    bool differs = false, ok = can_join(operands, name);
    for (size_t i = 0; ok && i < operands->n_flags; i++) {
        if (strcmp(operands->flags[i].name, name) == 0) {
            first = first != nullptr ? first : operands->flags[i].value;
            differs = differs || strcmp(first, operands->flags[i].value) != 0;
        }
    }
    if (!differs) {
        return true;
    }
    for (size_t i = 0; ok && i < operands->n_flags; i++) {
        ok = strcmp(operands->flags[i].name, name) != 0 ||
             append_check(ret, operands->flags[i].value);
    }
    for (size_t i = 0; ok && i < operands->n_flags; i++) {
        if (strcmp(operands->flags[i].name, name) == 0) {
            operands->flags[i].value = *ret;
        }
    }
    const char **option =
        (void *)((char *)options + nl_args_find(cli->command->args, name)->offset);
    *option = *ret;
    return ok;
}

int nl_flags_join_checks(const struct nl_cli *cli, const struct nl_operands *operands,
                         void *options, struct nl_joined_checks *ret) {
    bool ok = join_flag(cli, operands, options, "check", &ret->check) &&
              join_flag(cli, operands, options, "verify", &ret->verify);
    return ok ? NL_EXIT_OK : nl_cli_usage(cli, "out of memory");
}

void nl_joined_checks_close(struct nl_joined_checks *checks) {
    free(checks->check);
    free(checks->verify);
}

// ---- other repeated flags ------------------------------------------------------

static bool changes_nothing(const struct nl_command *command) {
    static const char *const VERBS[] = {
        "list",   "show",       "follow",     "logs",          "failures", "history", "recording",
        "ps",     "inspect",    "images",     "stats",         "events",   "status",  "verify",
        "whoami", "mappings",   "audit",      "upgrade-check", "can",      "export",  "version",
        "manual", "ssh-config", "completion", nullptr};
    const char *space = strrchr(command->name, ' ');
    return nl_text_is_listed(space != nullptr ? space + 1 : command->name, VERBS);
}

// A wrapper script sets a limit or a format, and its caller overrides it. Any other flag is
// protected, so that a new one is safe by default.
static bool last_value_wins(const struct nl_arg *arg) {
    static const char *const AMOUNTS[] = {"DURATION", "N",     "N or P%", "NUMBER",    "SIZE",
                                          "S",        "LINES", "TEXT",    "CHARACTER", nullptr};
    // These look like amounts, but choose hosts, times or objects.
    static const char *const CHOICES[] = {"every",   "pick",    "machine", "if-pause",
                                          "attempt", "command", nullptr};
    return arg == nl_args_find(NL_GLOBAL_ARGS, "output") ||
           (arg->value != nullptr && nl_text_is_listed(arg->value, AMOUNTS) &&
            !nl_text_is_listed(arg->name, CHOICES));
}

// The message has no values, because a command or URL can contain a secret.
int nl_flags_check_repeats(struct nl_cli *cli, const struct nl_operands *operands,
                           const struct nl_arg_repeats *repeats) {
    struct nl_mistakes found = nl_warnings_begin(cli);
    char names[NL_MISTAKE_TEXT_SIZE / 2] = "", text[NL_MISTAKE_TEXT_SIZE];
    for (size_t i = 0; i < repeats->count; i++) {
        const struct nl_arg *arg = repeats->items[i].arg;
        bool adds_up = can_join(operands, arg->name) ||
                       (is_edit_command(cli->command) && strcmp(arg->name, "batch") == 0);
        size_t len = strlen(names);
        if (repeats->items[i].differs && !adds_up && !last_value_wins(arg)) {
            snprintf(names + len, sizeof names - len, "%s--%s", len > 0 ? ", " : "", arg->name);
        }
    }
    if (names[0] == '\0') {
        return NL_EXIT_OK;
    }
    snprintf(text, sizeof text, "only the last value counts for a flag that is given twice: %s",
             names);
    nl_mistakes_add(&found, NL_RULE_REPEATED_FLAG, NL_MISTAKE_HARMFUL, "flags", text,
                    "give each flag once");
    if (changes_nothing(cli->command)) {
        return nl_warnings_report(cli, &found, NL_WARN_OF_READ);
    }
    return nl_warnings_report(cli, &found, cli->command->local ? NL_WARN_OF_SAVE : NL_WARN_OF_WORK);
}
