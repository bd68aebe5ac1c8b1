#include "tools/core/cli.h"

#include <errno.h>
#include <nodelink/version.h>
#include <signal.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

#include "common/base/buf.h"
#include "common/base/clock.h"
#include "common/base/err.h"
#include "common/base/log.h"
#include "common/base/text.h"
#include "common/config/config.h"
#include "common/config/relative_time.h"
#include "common/config/value.h"
#include "common/proto/temporary.h"
#include "common/term/escape.h"
#include "tools/core/complete.h"
#include "tools/core/flag_checks.h"
#include "tools/core/help.h"
#include "tools/core/hints.h"
#include "tools/core/lookup.h"
#include "tools/core/resolve.h"
#include "tools/core/target.h"
#include "tools/core/warnings.h"

enum { ERROR_MAX = 768 };

#define ARG(f) offsetof(struct nl_cli, f)
const struct nl_arg NL_GLOBAL_ARGS[] = {
    {"addr", 0, NL_ARG_STRING, ARG(address_flag), "HOST:PORT,...", NULL,
     "Addresses of the nodes to try, in order. If you give only one address, most commands contact "
     "no other node (default: the first available of $NODELINK_ADDR, the addresses in your "
     "configuration, the node on this machine, and 127.0.0.1:7000)"},
    {"cluster", 0, NL_ARG_STRING, ARG(cluster), "NAME", NULL,
     "Name of the cluster to use, from 'nodelink cluster list' (default: $NODELINK_CLUSTER, or "
     "else the cluster that you chose with 'nodelink cluster use')"},
    {"token-file", 0, NL_ARG_STRING, ARG(token_file), "FILE", NULL,
     "Read your API token from this file, which must have mode 0600 (default: the token in "
     "$NODELINK_TOKEN, or else the saved token of the cluster)"},
    {"output", 'o', NL_ARG_STRING, ARG(output), "table|json|ansible", NULL,
     "Output format; ansible is for 'agent list' only"},
    {"timeout", 0, NL_ARG_DURATION, ARG(timeout_ms), "DURATION", NULL,
     "Time limit for each request to the cluster, including retries on other nodes (default: 10s)"},
    {"insecure", 0, NL_ARG_BOOL, ARG(insecure), NULL, NULL,
     "Connect without TLS, even if NODELINK_CACERT is set. Your token is then sent unencrypted. "
     "A cluster without TLS needs this flag, unless its addresses are on loopback"},
    {"strict", 0, NL_ARG_BOOL, ARG(strict), NULL, NULL,
     "Also refuse the likely mistakes that normally cause only a warning. Commands that change "
     "nothing still only warn (default: $NODELINK_STRICT)"},
    {"no-warn", 0, NL_ARG_LIST, ARG(no_warn), "RULE", NULL,
     "Accept what this rule refuses or warns about, such as wide-selector. If the command saves a "
     "job, schedule or group, a rule about its definition stays off for that object"},
    {"help", 'h', NL_ARG_BOOL, ARG(help), NULL, NULL, "Show this help"},
    {0},
};
const struct nl_arg NL_NO_ARGS[] = {{0}};

// ---- printing --------------------------------------------------------------

__attribute__((format(printf, 3, 0))) static void print_failure(const struct nl_cli *cli,
                                                                const struct nl_failure *failure,
                                                                const char *fmt, va_list args) {
    char text[ERROR_MAX * 2];
    nl_text_vformat(text, sizeof text, fmt, args);
    fflush(stdout);
    if (!nl_output_is_text(cli)) {
        json_t *value = json_pack("{s:o, s:s, s:s?}", "error", nl_output_string(text), "code",
                                  failure->code, "outcome", failure->outcome);
        if (value != NULL && failure->request != NULL) {
            json_object_set_new(value, "request", json_string(failure->request));
        }
        if (value != NULL && failure->next != NULL) {
            json_object_set_new(value, "next", json_string(failure->next));
        }
        nl_output_attach_warnings(value);
        json_dumpf(value, stderr, JSON_PRESERVE_ORDER | JSON_ENSURE_ASCII);
        fputc('\n', stderr);
        json_decref(value);
        return;
    }
    fputs("nodelink: ", stderr);
    nl_print_escaped(stderr, text, 2);
    fputc('\n', stderr);
    if (failure->request != NULL) {
        fprintf(stderr, "request: %s\n", failure->request);
    }
    if (failure->next != NULL) {
        fprintf(stderr, "next: %s\n", failure->next);
    }
}

int nl_cli_fail(const struct nl_cli *cli, const struct nl_failure *failure, const char *fmt, ...) {
    va_list args;
    va_start(args, fmt);
    print_failure(cli, failure, fmt, args);
    va_end(args);
    return NL_EXIT_FAILED;
}

int nl_cli_error(const struct nl_cli *cli, const char *code, const char *next, const char *fmt,
                 ...) {
    va_list args;
    va_start(args, fmt);
    print_failure(cli, &(struct nl_failure){.code = code, .outcome = "failed", .next = next}, fmt,
                  args);
    va_end(args);
    return NL_EXIT_FAILED;
}

int nl_cli_usage(const struct nl_cli *cli, const char *fmt, ...) {
    va_list args;
    va_start(args, fmt);
    print_failure(cli, &(struct nl_failure){.code = "USAGE", .outcome = "failed"}, fmt, args);
    va_end(args);
    return NL_EXIT_USAGE;
}

void nl_cli_confirm(const struct nl_cli *cli, const char *fmt, ...) {
    if (!nl_output_is_text(cli)) {
        return;
    }
    char text[ERROR_MAX * 2];
    va_list args;
    va_start(args, fmt);
    nl_text_vformat(text, sizeof text, fmt, args);
    va_end(args);
    fflush(stdout);
    nl_print_escaped(stderr, text, 2);
    fputc('\n', stderr);
}

int nl_cli_parse_when(const struct nl_cli *cli, const char *flag, const char *text, uint64_t *ret) {
    bool local;
    if (text == NULL || nl_parse_past_time(text, nl_clock_wall_ms(), ret) == NL_OK ||
        nl_parse_time(text, ret, &local) == NL_OK) {
        return NL_EXIT_OK;
    }
    return nl_cli_usage(
        cli, "--%s %s: neither a duration (12h) nor a time (yesterday, 06:00, 2026-11-24 06:00)",
        flag, text);
}

int nl_cli_fit_period(const struct nl_cli *cli, const char *since, const char *until,
                      uint64_t since_ms, uint64_t *until_ms) {
    nl_period_fit_end(until, nl_clock_wall_ms(), since_ms, until_ms);
    if (since != NULL && until != NULL && since_ms > *until_ms) {
        return nl_cli_usage(cli, "--since %s is later than --until %s; swap them", since, until);
    }
    return NL_EXIT_OK;
}

static int check_filters(const struct nl_cli *cli, const struct nl_operands *operands) {
    for (const char *const *name = cli->command->single_filters; name != NULL && *name != NULL;
         name++) {
        const char *first = NULL;
        for (size_t i = 0; i < operands->n_flags; i++) {
            const struct nl_arg_typed *flag = &operands->flags[i];
            if (strcmp(flag->name, *name) != 0) {
                continue;
            }
            if (first != NULL && strcmp(first, flag->value) != 0) {
                const struct nl_arg *arg = nl_args_find(cli->command->args, *name);
                return nl_cli_usage(
                    cli, "--%s is given twice, as '%s' and '%s'; %s", *name, first, flag->value,
                    strcmp(arg->value, "AGENTS") == 0 ? "separate several agents with commas"
                                                      : "run the command once for each value");
            }
            first = flag->value;
        }
    }
    return NL_EXIT_OK;
}

void nl_cli_pause_ms(uint64_t ms) {
    struct timespec t = {.tv_sec = (time_t)(ms / 1000), .tv_nsec = (long)(ms % 1000) * 1000000};
    nanosleep(&t, NULL);
}

// The node's message names the limit, and what to change if waiting does not help.
static const char *advise_on_limit(const struct nl_client_error *error) {
    if (strstr(error->text, "message larger than max") != NULL) {  // gRPC's own text
        return "a request can have at most 4 MiB; split it into smaller ones";
    }
    return nl_refusal_is_temporary(error->text) ? "wait a moment and try again" : NULL;
}

static const char *advice(const struct nl_cli *cli, const struct nl_client_error *error) {
    if (*error->next != '\0') {
        return error->next;
    }
    if (error->unreachable) {
        return "check that nodelinkd is running there, or name other nodes with --addr or "
               "NODELINK_ADDR";
    }
    if (error->outcome == NL_CLIENT_UNKNOWN) {
        return "the request may have been applied; check before you repeat it";
    }
    switch (error->code) {
        case NL_RPC_UNAUTHENTICATED:
            if (nl_target_is_jwt(cli->target.token)) {
                return "check the JWT and its roles; a saved login does not replace it (see "
                       "docs/guides/pipelines.md)";
            }
            return "run nodelink login, or provide a valid token with NODELINK_TOKEN or "
                   "--token-file";
        case NL_RPC_UNAVAILABLE:
        case NL_RPC_DEADLINE_EXCEEDED:
            if (strcmp(cli->command->name, "status") == 0) {
                return "check the nodes, any proxy or firewall in between, and the addresses of "
                       "your named cluster";
            }
            return "nodelink status shows which nodes are up";
        case NL_RPC_UNIMPLEMENTED:
            return "check that the address is that of a node, and that it runs 0.5.0 or newer "
                   "(nodelink "
                   "version)";
        case NL_RPC_RESOURCE_EXHAUSTED:
            return advise_on_limit(error);
        default:
            return NULL;
    }
}

static void print_call_failure(const struct nl_cli *cli, const struct nl_client_error *error,
                               const char *what) {
    bool unknown = error->outcome == NL_CLIENT_UNKNOWN;
    struct nl_failure failure = {
        .code = nl_rpc_code_name(error->code),
        .outcome = unknown ? "unknown" : "failed",
        .next = advice(cli, error),
        .request = cli->target.request_id[0] != '\0' ? cli->target.request_id : NULL,
    };
    struct nl_other_kind other;
    if (error->code == NL_RPC_NOT_FOUND && cli->id != NULL &&
        strstr(error->text, cli->id) != NULL && nl_find_other_kind(cli, &other)) {
        failure.next = other.next;
        nl_cli_fail(cli, &failure, "failed: %s", other.text);
        return;
    }
    char hint[NL_HINT_SIZE];
    if (error->code == NL_RPC_NOT_FOUND && cli->id != NULL &&
        nl_command_in_group(cli->command, "agent") &&
        strncmp(cli->command->operands, "AGENTS", strlen("AGENTS")) == 0 &&
        nl_hint_for_agent_name(cli->id, hint)) {
        failure.next = hint;
    }
    nl_cli_fail(cli, &failure, "%s: %s: %s", unknown ? "unknown" : "failed", what, error->text);
}

int nl_cli_fail_call(const struct nl_cli *cli, const struct nl_client_error *error,
                     const char *what) {
    if (what != NULL) {
        print_call_failure(cli, error, what);
    }
    return error->unreachable ? NL_EXIT_UNREACHABLE : NL_EXIT_FAILED;
}

// ---- finding the subcommand ------------------------------------------------

// Without a command: the help of a group, or an error.
static int no_command(const struct nl_cli *cli, int argc, char **argv) {
    char group[NL_SPELLING_MAX];
    int words = nl_lookup_group(argc, argv, group);
    const char *next = words < argc ? argv[words] : NULL;
    if (words > 0 && (next == NULL || next[0] == '-')) {
        bool asked =
            cli->help || (next != NULL && (strcmp(next, "--help") == 0 || strcmp(next, "-h") == 0));
        if (!asked) {
            return nl_cli_usage(cli, "'%s' needs a subcommand; see nodelink %s --help", group,
                                group);
        }
        nl_help_print_group(stdout, group);
        return NL_EXIT_OK;
    }
    const char *blank = words > 0 ? " " : "";
    const struct nl_command *swapped = words == 0 ? nl_hint_for_swapped_command(argc, argv) : NULL;
    if (swapped != NULL) {
        return nl_cli_usage(cli, "unknown command '%s %s'; use: nodelink %s%s%s", argv[0], argv[1],
                            swapped->name, swapped->operands[0] != '\0' ? " " : "",
                            swapped->operands);
    }
    const char *ours = nl_hint_for_command(argc, argv);
    if (ours != NULL) {
        return nl_cli_usage(cli, "unknown command '%s%s%s'; use: %s", group, blank, next, ours);
    }
    const char *meant = nl_lookup_suggestion(argc, argv);
    if (meant != NULL) {
        return nl_cli_usage(cli, "unknown command '%s%s%s'; did you mean '%s'?", group, blank, next,
                            meant);
    }
    return nl_cli_usage(cli, "unknown command '%s%s%s'; nodelink %s%s--help lists the commands",
                        group, blank, next, group, blank);
}

// ---- running it ------------------------------------------------------------

static int check_operands(const struct nl_cli *cli, const struct nl_command *command,
                          const struct nl_operands *operands) {
    if (nl_hint_check_operands(cli, operands) != NL_EXIT_OK) {
        return NL_EXIT_USAGE;
    }
    if (operands->command != NULL && !command->takes_command) {
        return nl_cli_usage(cli, "nodelink %s takes no command after --", command->name);
    }
    if (operands->count < command->min) {
        bool needs_command = command->takes_command && strstr(command->operands, "[-- ") == NULL;
        return nl_cli_usage(cli, "usage: nodelink %s %s%s", command->name, command->operands,
                            needs_command ? " -- CMD [ARGS]" : "");
    }
    if (operands->count > command->max && command->list.name != NULL) {
        return nl_cli_usage(
            cli, "nodelink %s takes at most %zu %s; %s", command->name,
            command->max - command->list.others, command->list.name,
            command->list.next != NULL ? command->list.next : "split them into several commands");
    }
    if (operands->count > command->max) {
        const char *extra = operands->items[command->max];
        if (command->takes_command && operands->command == NULL) {
            return nl_cli_usage(cli, "unexpected '%s'; put -- before the command to run", extra);
        }
        return nl_cli_usage(cli, "unexpected '%s'; see nodelink %s --help", extra, command->name);
    }
    return NL_EXIT_OK;
}

int nl_cli_check_utf8(const struct nl_cli *cli, const char *what, const char *text) {
    if (text != NULL && !nl_text_utf8_ok(text, strlen(text))) {
        return nl_cli_usage(cli, "%s is not UTF-8", what);
    }
    return NL_EXIT_OK;
}

// nl_labels_parse would replace the invalid bytes, and different values would become the same.
static int check_assignments(const struct nl_cli *cli, const struct nl_command *command,
                             const struct nl_operands *operands) {
    int rc = NL_EXIT_OK;
    for (size_t i = 0; i < operands->n_flags && rc == NL_EXIT_OK; i++) {
        const struct nl_arg *flag = nl_args_find(command->args, operands->flags[i].name);
        if (flag != NULL && flag->value != NULL && strchr(flag->value, '=') != NULL) {
            char what[64];
            snprintf(what, sizeof what, "--%s", flag->name);
            rc = nl_cli_check_utf8(cli, what, operands->flags[i].value);
        }
    }
    bool takes_assignments = strchr(command->operands, '=') != NULL;
    for (size_t i = 0; takes_assignments && i < operands->count && rc == NL_EXIT_OK; i++) {
        rc = nl_cli_check_utf8(cli, "an argument", operands->items[i]);
    }
    return rc;
}

static bool is_flag_set(const struct nl_command *command, const void *options, const char *name) {
    const struct nl_arg *flag = nl_args_find(command->args, name);
    return flag != NULL && flag->type == NL_ARG_BOOL &&
           *(const bool *)((const char *)options + flag->offset);
}

// A command takes an id either as its first operand or as the value of a flag.
static int expand_ids(struct nl_cli *cli, const struct nl_operands *operands, void *options,
                      char full_id[NL_ID_SIZE]) {
    bool stale = is_flag_set(cli->command, options, "stale");
    for (const struct nl_arg *arg = cli->command->args; arg->name != NULL; arg++) {
        unsigned kinds = arg->type == NL_ARG_STRING ? nl_id_kinds(arg->value) : 0;
        const char **value = (void *)((char *)options + arg->offset);
        if (kinds != 0 && *value != NULL) {
            int rc = nl_resolve_id(cli, kinds, stale, value, full_id);
            cli->id = *value;
            cli->id_kinds = kinds;
            return rc;
        }
    }
    const char *id = operands->items[0];
    cli->id_kinds = nl_id_kinds(cli->command->operands);
    int rc = id != NULL ? nl_resolve_id(cli, cli->id_kinds, stale, &id, full_id) : NL_EXIT_OK;
    cli->id = id;
    if (id == full_id) {
        operands->items[0] = full_id;
    }
    return rc;
}

// An identity provider's subject may start with '-', so the user commands take it after `--`.
static struct nl_operands with_user_name(const struct nl_command *command,
                                         const struct nl_operands *typed) {
    struct nl_operands operands = *typed;
    if (strncmp(command->name, "user ", strlen("user ")) == 0 && typed->n_command == 1) {
        operands.items[operands.count++] = typed->command[0];  // it has room for all of argv
        operands.command = NULL;
        operands.n_command = 0;
    }
    return operands;
}

static int run_parsed(struct nl_cli *cli, const struct nl_command *command,
                      const struct nl_operands *typed, const struct nl_arg_repeats *repeats,
                      void *options) {
    const struct nl_operands all = with_user_name(command, typed), *operands = &all;
    if (cli->help) {
        nl_help_print_command(stdout, command);
        return NL_EXIT_OK;
    }
    char full_id[NL_ID_SIZE];
    struct nl_joined_checks checks = {};
    cli->command = command;
    if (nl_output_is_ansible(cli) && !command->has_ansible_output) {
        return nl_cli_usage(cli, "-o ansible works only with nodelink agent list");
    }
    cli->dry_run = is_flag_set(command, options, "dry-run");
    int rc = check_operands(cli, command, operands);
    rc = rc == NL_EXIT_OK ? check_assignments(cli, command, operands) : rc;
    rc = rc == NL_EXIT_OK ? check_filters(cli, operands) : rc;
    rc = rc == NL_EXIT_OK ? nl_warnings_setup(cli) : rc;
    rc = rc == NL_EXIT_OK ? nl_flags_refuse_empty(cli, operands) : rc;
    rc = rc == NL_EXIT_OK && !command->local ? nl_target_load(cli) : rc;
    rc = rc == NL_EXIT_OK ? nl_flags_check_env(cli, operands) : rc;
    rc = rc == NL_EXIT_OK ? nl_flags_check_repeats(cli, operands, repeats) : rc;
    rc = rc == NL_EXIT_OK ? nl_flags_join_checks(cli, operands, options, &checks) : rc;
    if (rc == NL_EXIT_OK && !command->local) {
        rc = expand_ids(cli, operands, options, full_id);
    }
    rc = rc == NL_EXIT_OK ? command->run(cli, operands, options) : rc;
    cli->id = NULL;
    nl_joined_checks_close(&checks);
    return rc;
}

static int run_command(struct nl_cli *cli, const struct nl_command *command, int argc, char **argv,
                       struct nl_arg_repeats *repeats) {
    void *options = calloc(1, command->options_size + 1);
    if (options == NULL) {
        return nl_cli_usage(cli, "out of memory");
    }
    // The command's own flags come first: `run --timeout` is the task's.
    const struct nl_arg_set sets[] = {
        {command->args, options}, {NL_GLOBAL_ARGS, cli}, {command->refused, NULL}, {0}};
    struct nl_operands operands = {0};
    char error[ERROR_MAX];
    int rc = NL_EXIT_USAGE;
    if (nl_args_init(&sets[0]) != NL_OK) {
        rc = nl_cli_usage(cli, "out of memory");
    } else if (nl_args_parse(sets, argc, argv, &operands, repeats, error, sizeof error) != NL_OK) {
        bool remote = operands.unknown_flag && nl_hint_lacks_dashes(command, argc, argv);
        rc = nl_cli_usage(cli, "%s (%ssee nodelink %s --help)", error,
                          remote ? "put -- before the remote command and its flags; " : "",
                          command->name);
    } else {
        rc = run_parsed(cli, command, &operands, repeats, options);
    }
    nl_operands_close(&operands);
    nl_args_close(&sets[0]);
    free(options);
    return rc;
}

static int dispatch(struct nl_cli *cli, int argc, char **argv) {
    const struct nl_arg_set sets[] = {{NL_GLOBAL_ARGS, cli}, {0}};
    char error[ERROR_MAX];
    struct nl_arg_repeats repeats = {0};
    int first = 0;
    if (argc > 0 && (strcmp(argv[0], "--version") == 0 || strcmp(argv[0], "-V") == 0)) {
        puts("nodelink " NL_VERSION);
        return NL_EXIT_OK;
    }
    if (argc > 0 && strcmp(argv[0], "__complete") == 0) {
        nl_complete(argc - 1, argv + 1);
        return NL_EXIT_OK;
    }
    if (nl_args_parse_leading(sets, argc, argv, &first, &repeats, error, sizeof error) != NL_OK) {
        return nl_cli_usage(cli, "%s (see nodelink --help)", error);
    }
    argc -= first;
    argv += first;
    if (argc == 0 || (argc == 1 && strcmp(argv[0], "help") == 0)) {
        bool asked = cli->help || argc == 1;
        nl_help_print_overview(asked ? stdout : stderr);
        return asked ? NL_EXIT_OK : NL_EXIT_USAGE;
    }
    if (strcmp(argv[0], "help") == 0) {
        cli->help = true;
        argc--;
        argv++;
    }
    int words = 0;
    const struct nl_command *command = nl_lookup_command(argc, argv, &words);
    if (command == NULL) {
        return no_command(cli, argc, argv);
    }
    cli->replaces = nl_args_spells(argv[words - 1], strlen(argv[words - 1]), "set", strlen("set"));
    if (cli->timeout_ms != 0 && nl_args_find(command->args, "timeout") != NULL) {
        return nl_cli_usage(cli, "--timeout must come after '%s', which has its own --timeout",
                            command->name);
    }
    if (command->own_parser && !cli->help &&
        !(argc > words && nl_config_asks_for_help(argv[words]))) {
        cli->command = command;
        const struct nl_operands all = {.command = argv + words,
                                        .n_command = (size_t)(argc - words)};
        int rc = nl_flags_check_repeats(cli, &all, &repeats);
        return rc == NL_EXIT_OK ? command->run(cli, &all, NULL) : rc;
    }
    return run_command(cli, command, argc - words, argv + words, &repeats);
}

// A reader that went away knows it; a full disk has to be said.
static bool output_written(const struct nl_cli *cli) {
    errno = 0;
    if (fflush(stdout) == 0 && ferror(stdout) == 0) {
        return true;
    }
    if (errno != EPIPE) {
        nl_cli_fail(cli, &(struct nl_failure){.code = "IO"}, "can't write the output: %s",
                    errno != 0 ? strerror(errno) : "part of it was not written");
    }
    return false;
}

int nl_cli_main(int argc, char **argv) {
    struct nl_cli cli = {0};
    struct nl_cli_shared shared = {.target = &cli.target};
    cli.shared = &shared;
    cli.color = isatty(STDOUT_FILENO) == 1 && nl_environment("NO_COLOR") == NULL;
    signal(SIGPIPE, SIG_IGN);
    nl_log_init(NL_LOG_OFF, NL_LOG_TEXT, "nodelink");
    const char *slash = argc > 0 ? strrchr(argv[0], '/') : NULL;
    bool is_ssh = argc > 0 && strcmp(slash != NULL ? slash + 1 : argv[0], "nodelink-ssh") == 0;
    if (is_ssh) {
        argv[0] = (char *)(uintptr_t) "ssh";
    }
    int rc =
        is_ssh ? dispatch(&cli, argc, argv) : dispatch(&cli, argc > 0 ? argc - 1 : 0, argv + 1);
    if (!output_written(&cli) && rc == NL_EXIT_OK) {
        rc = NL_EXIT_FAILED;
    }
    nl_output_flush_warnings();
    nl_args_close(&(struct nl_arg_set){NL_GLOBAL_ARGS, &cli});
    nl_target_close(&cli);
    return rc;
}
