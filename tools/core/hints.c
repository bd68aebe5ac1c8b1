#include "tools/core/hints.h"

#include <stdio.h>
#include <string.h>

#include "common/base/err.h"
#include "common/base/text.h"
#include "common/config/cron.h"
#include "common/selector/selector.h"
#include "common/shell/program.h"
#include "tools/core/lookup.h"

enum { TEXT_MAX = 256 };

// ---- commands ----------------------------------------------------------------

// Maps commands known from other tools to nodelink's commands. The first matching row wins. A row
// without `second` matches any further words.
static const struct {
    const char *first, *second, *ours;
} COMMANDS[] = {
    {"agent host node", "drain cordon disable", "nodelink agent pause AGENTS"},
    {"agent host node", "uncordon undrain enable", "nodelink agent resume AGENTS"},
    {"agent host", "add create join", "nodelink agent join-token"},
    {"agent host", "describe info status", "nodelink agent show AGENTS"},
    {"agent host", "tag", "nodelink agent label AGENTS KEY=VALUE"},
    {"get list ls", "task tasks pods", "nodelink task list"},
    {"get list ls", "run runs rollouts deployments", "nodelink run list"},
    {"get list ls", "job jobs", "nodelink job list"},
    {"get list ls", "schedule schedules cronjobs", "nodelink schedule list"},
    {"get list ls", "user users", "nodelink user list"},
    {"get list ls", "role roles", "nodelink role list"},
    {"inventory ping get list ls", NULL, "nodelink agent list"},
    {"describe show", "task pod", "nodelink task show TASK"},
    {"describe show", "job", "nodelink job show NAME"},
    {"describe show", "schedule cronjob", "nodelink schedule show NAME"},
    {"describe show", NULL, "nodelink agent show AGENTS"},
    {"drain cordon pause", NULL, "nodelink agent pause AGENTS"},
    {"uncordon undrain resume", NULL, "nodelink agent resume AGENTS"},
    {"label", NULL, "nodelink agent label AGENTS KEY=VALUE"},
    {"exec execute command", NULL, "nodelink run AGENTS -- COMMAND"},
    {"script", NULL, "nodelink run AGENTS -- - < SCRIPT"},
    {"rollout", "status", "nodelink run show RUN"},
    {"rollout", "history list", "nodelink run list"},
    {"rollout deploy", NULL, "nodelink run AGENTS --batch 1,25% -- COMMAND"},
    {"copy scp put upload", NULL, "nodelink cp FILE AGENT:PATH"},
    {"fetch download", NULL, "nodelink cp AGENT:PATH FILE"},
    {"port-forward tunnel", NULL, "nodelink forward AGENT -L PORT:HOST:PORT"},
    {"task", "kill stop", "nodelink task cancel TASK"},
    {"task", "describe status", "nodelink task show TASK"},
    {"task", "retry", "nodelink task rerun TASK"},
    {"cancel kill stop", NULL, "nodelink run cancel RUN, or nodelink task cancel TASK"},
    {"ps history", NULL, "nodelink task list"},
    {"schedule", "disable suspend", "nodelink schedule pause NAME"},
    {"schedule", "enable", "nodelink schedule resume NAME"},
    {"schedule", "run trigger start", "nodelink schedule run-now NAME"},
    {"schedule", "history runs", "nodelink run list --schedule NAME"},
    {"cron cronjob crontab", "add create",
     "nodelink schedule add NAME AGENTS --cron EXPRESSION -- COMMAND"},
    {"cron cronjob cronjobs crontab schedules", NULL, "nodelink schedule list"},
    {"secret secrets", "set add create put",
     "nodelink run AGENTS --secret NAME=FILE -- COMMAND (job set and schedule add store secrets)"},
    {"run", "logs log output", "nodelink logs RUN"},
    {"run", "status describe info get", "nodelink run show RUN"},
    {"run", "stop kill abort", "nodelink run cancel RUN"},
    {"run", "watch wait", "nodelink run follow RUN"},
    {"run", "retry rerun", "nodelink run --retry-failed RUN"},
    {"runs", NULL, "nodelink run list"},
    {"jobs", NULL, "nodelink job list"},
    {"health cluster-info", NULL, "nodelink status"},
    {"diff", NULL, "nodelink apply -f FILE --dry-run"},
    {"snapshot", NULL, "nodelink backup FILE"},
    {"init", NULL, "nodelinkd init"},
    {"setup", NULL, "nodelinkd setup"},
    {"recover", NULL, "nodelinkd recover"},
    {"rejoin", NULL, "nodelinkd rejoin"},
    {"join", NULL, "nodelink-agent join"},
    {"leave", NULL, "nodelink-agent leave"},
    {"restore", NULL, "nodelink backup --help"},
    {"config context", "use-context use", "nodelink cluster use NAME"},
    {"config context contexts", NULL, "nodelink cluster list"},
    {"reboot", NULL, "nodelink run AGENTS --reboot -- systemctl reboot"},
    {"wait watch", NULL, "nodelink run follow RUN, or nodelink logs -f TASK"},
    {"playbook play", NULL, "nodelink apply -f FILE to save jobs, then nodelink job run NAME"},
    {"facts", NULL, "nodelink agent show AGENTS"},
    {"rsync", NULL, "rsync -e nodelink-ssh, or nodelink cp FILE AGENT:PATH"},
    {"at", NULL, "nodelink schedule add NAME AGENTS --at 23:00 -- COMMAND"},
};

const char *nl_hint_for_command(int argc, char **argv) {
    for (size_t i = 0; argc > 0 && i < sizeof COMMANDS / sizeof COMMANDS[0]; i++) {
        const char *second = COMMANDS[i].second;
        if (nl_shell_name_in(argv[0], COMMANDS[i].first) &&
            (second == NULL || (argc > 1 && nl_shell_name_in(argv[1], second)))) {
            return COMMANDS[i].ours;
        }
    }
    return NULL;
}

const struct nl_command *nl_hint_for_swapped_command(int argc, char **argv) {
    int words = 0;
    if (argc < 2 || strcmp(argv[0], "get") == 0) {  // kubectl's "get" lists, and ours shows
        return NULL;
    }
    char *swapped[] = {argv[1], argv[0]};
    const struct nl_command *command = nl_lookup_command(2, swapped, &words);
    return words == 2 ? command : NULL;
}

// ---- flags -------------------------------------------------------------------

#define URL_REASON "; the URL is a secret, so it is read from a file, or from - (standard input)"

// Maps flags known from other tools to nodelink's flags. The first matching row wins, and a row
// applies only if the command has the flag `needs`.
static const struct {
    const char *theirs, *needs, *ours;
} FLAGS[] = {
    {"json format", "output", "-o json"},
    {"serial rolling batch-size batches", "batch", "--batch SIZES"},
    {"forks fanout concurrency f", "parallel", "--parallel N"},
    {"max-fail max-fail-percentage fail-fast", "stop-after", "--stop-after N"},
    {"user become become-user sudo sudo-user runas u", "as", "--as USER"},
    {"user u", "by", "--by USER"},
    {"user become become-user sudo sudo-user runas u", "idempotency-key",
     "--as USER in nodelink job set, because a job has its own user"},
    {"extra-vars var vars", "param", "--param NAME=VALUE"},
    {"extra-vars var vars", "env", "--env KEY=VALUE"},
    {"extra-vars var vars param p", "idempotency-key", "NAME=VALUE without a flag"},
    {"executable", "shell", "--shell PROGRAM"},
    {"chdir workdir w", "cwd", "--cwd DIR"},
    {"inventory i", "hosts-from", "--hosts-from FILE"},
    {"limit host hosts", "hosts-from", "a selector, such as 'web-1,web-2', without a flag"},
    {"limit host hosts", "on", "--on AGENTS"},
    {"limit host hosts", "batch", "a selector, such as 'web-1,web-2', without a flag"},
    {"hosts", "agent", "--agent"},
    {"host hosts agent agents label", "role", "--role with a role from nodelink role add --label"},
    {"allow permission permissions", "verb", "--verb VERB,..."},
    {"host hosts agents", "verb", "--label KEY=VALUE"},
    {"script", "secret", "-- - ARG... < SCRIPT"},
    {"selector", "label", "--label KEY=VALUE"},
    {"check list-hosts C", "dry-run", "--dry-run"},
    {"background async", "detach", "--detach"},
    {"retries", "attempts", "--attempts N"},
    {"status", "state", "--state STATE"},
    {"stdin", "interactive", "-i"},
    {"force", "allow-paused", "--allow-paused for a paused agent"},
    {"context", "cluster", "--cluster NAME"},
    {"server", "addr", "--addr HOST:PORT"},
    {"job jobs", "role", "--role ROLE, after nodelink role add ROLE --verb run --job JOB"},
    {"webhook webhook-url hook http", "url-file", "--kind webhook --url-file FILE" URL_REASON},
    {"slack slack-url slack-webhook", "url-file", "--kind slack --url-file FILE" URL_REASON},
    {"email mail mailto smtp", "url-file", "--job JOB --on AGENTS, with a job that sends the mail"},
    {"command cmd exec script", "url-file", "--job JOB --on AGENTS, after nodelink job set"},
    {"email mail mailto webhook slack", "notify", "--notify NAME, after nodelink notify add"},
    {"schedule crontab", "cron", "--cron '0 2 * * *'"},
    {"hourly", "cron", "--cron @hourly"},
    {"daily", "cron", "--cron @daily"},
    {"weekly", "cron", "--cron @weekly"},
    {"monthly", "cron", "--cron @monthly"},
    {"interval", "every", "--every DURATION"},
    {"tz time-zone zone", "timezone", "--timezone NAME"},
    {"at cron every", "start-by", "nodelink schedule add NAME AGENTS with this flag"},
    {"failed", "state", "--state failed"},
    {"m module-name a args", "retry-failed", "-- COMMAND, because nodelink has no modules"},
    {"K ask-become-pass", "as", "--as USER, which needs no password"},
};

const char *nl_hint_for_flag(const struct nl_arg_set *sets, const char *flag) {
    for (size_t i = 0; i < sizeof FLAGS / sizeof FLAGS[0]; i++) {
        for (const struct nl_arg_set *set = sets; set->args != NULL; set++) {
            const struct nl_arg *ours = nl_args_find(set->args, FLAGS[i].needs);
            if (ours != NULL && ours->type != NL_ARG_REFUSED &&
                nl_shell_name_in(flag, FLAGS[i].theirs)) {
                return FLAGS[i].ours;
            }
        }
    }
    return NULL;
}

bool nl_hint_lacks_dashes(const struct nl_command *command, int argc, char **argv) {
    for (int i = 0; i < argc; i++) {
        if (strcmp(argv[i], "--") == 0) {
            return false;
        }
    }
    return command->takes_command;
}

// ---- operands ----------------------------------------------------------------

bool nl_hint_for_agent_name(const char *name, char out[NL_HINT_SIZE]) {
    const char *colon = strchr(name, ':');
    if (!nl_text_id_ok(name) || colon == NULL || colon[1] == '\0' ||
        strchr(colon + 1, ':') != NULL) {
        return false;
    }
    int len = (int)(colon - name);
    snprintf(out, NL_HINT_SIZE, "to select agents by label, write %.*s=%s", len, name, colon + 1);
    return true;
}

// Rejects a path that looks like a subcommand, so that `backup list` does not create a file named
// "list".
static int check_new_path(const struct nl_cli *cli, const struct nl_operands *operands) {
    const char *name = cli->command->name, *word = operands->items[0];
    if (!nl_shell_name_in(cli->command->operands, "FILE [DIR]") ||
        !nl_shell_name_in(word,
                          "list ls show status verify create restore delete remove rm help")) {
        return NL_EXIT_OK;
    }
    return nl_cli_usage(cli,
                        "'%s' is not a subcommand of '%s', which takes the path to write; see "
                        "nodelink %s --help, or use ./%s for a path with that name",
                        word, name, name, word);
}

int nl_hint_check_user_at_host(const struct nl_cli *cli, const char *operand) {
    char user[TEXT_MAX];
    const char *at = strchr(operand, '@');
    if (at == NULL || nl_args_find(cli->command->args, "as") == NULL) {
        return NL_EXIT_OK;
    }
    snprintf(user, sizeof user, "%.*s", (int)(at - operand), operand);
    if (!nl_text_id_ok(user) || strchr(user, ':') != NULL || !nl_text_id_ok(at + 1)) {
        return NL_EXIT_OK;
    }
    return nl_cli_usage(cli, "'%s' is not an agent; name the agent %s, and add --as %s", operand,
                        at + 1, user);
}

// Joins the words of `names` with commas. Returns `out`, or an example if the result is too long.
static const char *join_agents(char out[TEXT_MAX], char *const *names, size_t n) {
    static const char SEPARATORS[] = ", \t\n";
    size_t len = 0;
    out[0] = '\0';
    for (size_t i = 0; i < n; i++) {
        for (const char *at = names[i] + strspn(names[i], SEPARATORS); *at != '\0';) {
            size_t word = strcspn(at, SEPARATORS);
            if (len + word + 2 > TEXT_MAX) {
                return "web-1,web-2";
            }
            len += (size_t)snprintf(out + len, TEXT_MAX - len, "%s%.*s", len > 0 ? "," : "",
                                    (int)word, at);
            at += word + strspn(at + word, SEPARATORS);
        }
    }
    return out;
}

static int suggest_joined_selector(const struct nl_cli *cli, char *const *names, size_t n) {
    char joined[TEXT_MAX];
    return nl_cli_usage(cli, "unexpected '%s'; separate several agents with commas, as in '%s'",
                        names[n > 1 ? 1 : 0], join_agents(joined, names, n));
}

// Checks the operand of `run` if the command line has "--". The operand is then not a misplaced
// command.
static int check_run_operand(const struct nl_cli *cli, const struct nl_operands *operands) {
    char joined[TEXT_MAX];
    const char *name = operands->items[0];
    if (strcmp(name, "-") == 0 || nl_selector_is_expression(name)) {
        return NL_EXIT_OK;
    }
    if (strchr(join_agents(joined, operands->items, 1), ',') != NULL) {
        return suggest_joined_selector(cli, operands->items, 1);
    }
    if (nl_args_was_typed(operands, "all") && !nl_args_was_typed(operands, "dry-run")) {
        return nl_cli_usage(cli, "--all selects every agent; remove either --all or '%s'", name);
    }
    return NL_EXIT_OK;
}

static bool is_cron_line(const struct nl_command *command, const char *operand) {
    struct nl_cron cron;
    char error[TEXT_MAX];
    return nl_args_find(command->args, "cron") != NULL &&
           nl_cron_parse(operand, &cron, error, sizeof error) == NL_OK;
}

// Checks the operands of a command whose last operand names agents. `names` starts at that operand.
static int check_agent_operands(const struct nl_cli *cli, const struct nl_operands *operands,
                                bool several, char *const *names, size_t n) {
    const struct nl_command *command = cli->command;
    if (nl_hint_check_user_at_host(cli, names[0]) != NL_EXIT_OK) {
        return NL_EXIT_USAGE;
    }
    // Without "--", extra words are more likely the command to run than more agents.
    bool more = n > 1 && strcmp(names[1], "-") != 0 &&
                (!command->takes_command || operands->command != NULL);
    if (several && more && is_cron_line(command, names[1])) {
        return nl_cli_usage(cli, "unexpected '%s'; use --cron '%s'", names[1], names[1]);
    }
    if (several && more) {
        return suggest_joined_selector(cli, names, n);
    }
    if (several && strchr(names[0], '{') != NULL && strchr(names[0], '=') == NULL) {
        return nl_cli_usage(cli, "'%s' is not a selector; write a range as in 'web-[1-3,7]'",
                            names[0]);
    }
    if (several) {
        bool runs = strcmp(command->name, "run") == 0 && operands->command != NULL;
        return runs ? check_run_operand(cli, operands) : NL_EXIT_OK;
    }
    if (strcmp(command->name, "shell") == 0 &&
        (more || operands->command != NULL || nl_selector_is_expression(names[0]))) {
        return nl_cli_usage(cli,
                            "shell takes one agent and no command; for a command or several "
                            "agents, use nodelink run AGENTS -- COMMAND");
    }
    return more ? nl_cli_usage(cli, "unexpected '%s'; %s takes only one agent", names[1],
                               command->name)
                : NL_EXIT_OK;
}

// `nodelink run stop RUN` parses as an agent named "stop" and a command that lacks "--".
static const char *find_run_subcommand(const struct nl_command *command,
                                       const struct nl_operands *operands) {
    if (strcmp(command->name, "run") != 0 || operands->command != NULL || operands->count != 2 ||
        strcmp(operands->items[1], "-") == 0) {
        return NULL;
    }
    char run[] = "run";
    char *words[] = {run, operands->items[0]};
    return nl_hint_for_command(2, words);
}

int nl_hint_check_operands(const struct nl_cli *cli, const struct nl_operands *operands) {
    const struct nl_command *command = cli->command;
    const char *last = command->operands;
    size_t place = 0;
    if (operands->count == 0) {
        return NL_EXIT_OK;
    }
    const char *meant = find_run_subcommand(command, operands);
    if (meant != NULL) {
        return nl_cli_usage(cli, "unknown command 'run %s'; use: %s", operands->items[0], meant);
    }
    if (command->max == 0 && nl_args_find(command->args, "agent") != NULL) {
        return nl_cli_usage(cli, "unexpected '%s'; to select an agent, use --agent %s",
                            operands->items[0], operands->items[0]);
    }
    if (operands->count > command->max && operands->command != NULL &&
        nl_args_find(command->args, "on") != NULL) {
        char joined[TEXT_MAX];
        char *const *extra = operands->items + command->max;
        return nl_cli_usage(cli, "unexpected '%s'; %s takes its agents as --on '%s'", extra[0],
                            command->name,
                            join_agents(joined, extra, operands->count - command->max));
    }
    for (; strchr(last, ' ') != NULL; place++) {
        last = strchr(last, ' ') + 1;
    }
    // The AGENT of a docker command can be a selector.
    bool several = nl_shell_name_in(last, "AGENTS [AGENTS]") ||
                   (strcmp(last, "AGENT") == 0 && nl_command_in_group(command, "docker"));
    if (place < operands->count && (several || nl_shell_name_in(last, "AGENT [AGENT]"))) {
        return check_agent_operands(cli, operands, several, operands->items + place,
                                    operands->count - place);
    }
    return check_new_path(cli, operands);
}
