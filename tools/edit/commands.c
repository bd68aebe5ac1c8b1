// The `edit` command for each kind of configuration object, and the `show` commands that only print
// a definition. Each `edit` flag has the same name as in the command that creates the object.
#include "tools/core/commands.h"

#include "tools/core/definitions.h"
#include "tools/edit/edit.h"

// clang-format off
// F(flag, letter, ONE, MANY or NONE of its values, their name, field, form)
#define COMMAND_FLAGS(F, in) \
    F("timeout", 0, ONE, "DURATION", in "timeout_ms", VALUE) \
    F("env", 'e', MANY, "KEY=VALUE", in "env", ENV) \
    F("env-file", 0, MANY, "FILE", in "env", ENV_FILE) \
    F("cwd", 0, ONE, "DIR", in "working_dir", VALUE) \
    F("shell", 0, ONE, "PROGRAM", in "shell", VALUE) \
    F("login", 0, NONE, NULL, in "login", TRUE) \
    F("as", 0, ONE, "USER", in "as_user", VALUE) \
    F("memory", 0, ONE, "SIZE", in "bounds.memory_bytes", VALUE) \
    F("cpus", 0, ONE, "NUMBER", in "bounds.cpu_millis", CPUS) \
    F("processes", 0, ONE, "N", in "bounds.processes", VALUE) \
    F("attempts", 0, ONE, "N", in "attempts", VALUE)
#define ROLLOUT_FLAGS(F) \
    F("batch", 0, ONE, "LIST", "batches", WORDS) \
    F("batch-by", 0, ONE, "LABEL", "batch_by", VALUE) \
    F("lock", 0, ONE, "NAME", "lock", VALUE) \
    F("pause", 0, ONE, "DURATION", "pause_ms", PAUSE) \
    F("stop-after", 0, ONE, "N or P%", "stop_after", VALUE) \
    F("parallel", 0, ONE, "N", "parallel", VALUE) \
    F("check", 0, ONE, "CMD", "check.cmd", VALUE) \
    F("check-on", 0, ONE, "AGENT", "check.agent", VALUE) \
    F("before", 0, ONE, "CMD", "before.cmd", VALUE) \
    F("after", 0, ONE, "CMD", "after.cmd", VALUE) \
    F("hooks-on", 0, ONE, "AGENT", "before.agent and after.agent", HOOK_HOST) \
    F("reboot-if", 0, ONE, "CMD", "reboot_if.cmd", VALUE) \
    F("pick", 0, ONE, "N", "pick", VALUE) \
    F("verify", 0, ONE, "CMD", "verify.cmd", VALUE) \
    F("verify-timeout", 0, ONE, "DURATION", "verify_ms", VALUE) \
    F("notify-output", 0, NONE, NULL, "notify.output", TRUE) \
    F("notify", 0, MANY, "NAME", "notify.targets", WORDS)
#define ON_FLAG(F) F("on", 0, ONE, "AGENTS", "selection", VALUE)
#define ROLES_FLAG(F) F("role", 'r', MANY, "ROLE[,...]", "roles", WORDS)

#define GROUP_FLAGS(F) ON_FLAG(F)
#define JOB_FLAGS(F) \
    ON_FLAG(F) \
    F("about", 0, ONE, "TEXT", "about", VALUE) \
    F("param", 'p', MANY, "NAME[=DEFAULT]", "parameters", PARAMETER) \
    F("choice", 0, MANY, "NAME=VALUE,...", "parameters", CHOICES) \
    F("step", 0, MANY, "JOB", "steps", WORDS) \
    COMMAND_FLAGS(F, "") \
    ROLLOUT_FLAGS(F) \
    F("all-hosts", 0, NONE, NULL, "all_hosts", TRUE) \
    F("all-values", 0, NONE, NULL, "all_values", TRUE) \
    F("as-agent-user", 0, NONE, NULL, "as_agent_user", TRUE) \
    F("shared-output", 0, NONE, NULL, "shared_output", TRUE)
#define TARGET_FLAGS(F) \
    F("kind", 0, ONE, "webhook|slack|job", "kind", VALUE) \
    F("url-file", 0, ONE, "FILE", "url", FILE) \
    F("key-file", 0, ONE, "FILE", "key", FILE) \
    F("ca-file", 0, ONE, "FILE", "ca", FILE) \
    F("job", 'j', ONE, "JOB", "job", VALUE) \
    ON_FLAG(F) \
    F("watch-agents", 0, NONE, NULL, "watch_agents", TRUE) \
    F("label", 'l', MANY, "KEY=VALUE", "agent_labels", LABELS) \
    F("watch-nodes", 0, NONE, NULL, "watch_nodes", TRUE) \
    F("group-wait", 0, ONE, "DURATION", "group_wait_ms", VALUE)
#define ROLE_FLAGS(F) \
    F("verb", 'v', MANY, "VERB[,...]", "verbs", WORDS) \
    F("label", 'l', MANY, "KEY=VALUE[,...]", "labels", LABELS) \
    F("as", 0, MANY, "USER[,...]", "host_users", WORDS) \
    F("job", 'j', MANY, "JOB[,...]", "jobs", WORDS) \
    F("forward-to", 0, MANY, "TARGET", "forward_targets", WORDS) \
    F("all-hosts", 0, NONE, NULL, "all_hosts", TRUE) \
    F("all-commands", 0, NONE, NULL, "all_commands", TRUE)
#define USER_FLAGS(F) ROLES_FLAG(F)
#define MAPPING_FLAGS(F) ROLES_FLAG(F)
#define SCHEDULE_FLAGS(F) \
    F("cron", 0, ONE, "LINE", "cron", VALUE) \
    F("timezone", 0, ONE, "NAME", "timezone", VALUE) \
    F("every", 0, ONE, "DURATION", "every_ms", VALUE) \
    F("at", 0, ONE, "WHEN", "at_ms", TIME) \
    F("when", 0, ONE, "join|boot", "when", NAME) \
    F("missed", 0, ONE, "once|skip|all", "missed", NAME) \
    F("overlap", 0, ONE, "forbid|allow|replace|skip-host", "overlap", NAME) \
    ON_FLAG(F) \
    F("owner", 0, ONE, "USER", "owner", VALUE) \
    F("job", 'j', ONE, "JOB", "spec.job", VALUE) \
    F("param", 'p', MANY, "NAME=VALUE", "spec.parameters", PAIR) \
    COMMAND_FLAGS(F, "spec.") \
    ROLLOUT_FLAGS(F)

#define OPTION(f) offsetof(struct nl_edit_options, f)
#define STORE_ONE NL_ARG_STRING, OPTION(text)
#define STORE_MANY NL_ARG_LIST, OPTION(list)
#define STORE_NONE NL_ARG_BOOL, OPTION(given)
#define AS_ARG(flag, letter, count, value, path, form) \
    {(flag), (letter), STORE_##count, (value), NULL, "Set the field " path},
#define AS_FIELD(flag, letter, count, value, path, form) {(flag), (path), NL_FORM_##form},

#define SECRET_ARG \
    {"secret", 0, NL_ARG_LIST, OPTION(secrets), "NAME=FILE", NULL, \
     "Set the secrets again; required if you change the command or how it runs"}
#define SHARED_ARGS \
    {"set", 0, STORE_MANY, "FIELD=VALUE", NULL, \
     "Set any field of the 'nodelink apply' format; dots separate nested fields"}, \
    {"unset", 0, STORE_MANY, "FIELD", NULL, "Remove a field"}, \
    {"if-revision", 0, NL_ARG_STRING, OPTION(if_revision), "REVISION", NULL, \
     "Save only if the object still has this revision (default: its revision when read)"}, \
    {"dry-run", 0, NL_ARG_BOOL, OPTION(dry_run), NULL, NULL, \
     "Print the changes without saving them"}

#define EDIT_COMMAND(KIND, command, noun, usage, has_command, ...) \
    static int edit_##KIND(struct nl_cli *cli, const struct nl_operands *operands, \
                           const void *options) { \
        static const struct nl_edit_flag FLAGS[] = {KIND##_FLAGS(AS_FIELD) {0}}; \
        return nl_edit_run(cli, NL_KIND_##KIND, FLAGS, operands, options); \
    } \
    const struct nl_command NL_CMD_##KIND##_EDIT = { \
        .name = (command), .operands = (usage), .summary = "Change some fields of " noun, \
        .args = KIND##_ARGS, .options_size = sizeof(struct nl_edit_options), .min = 1, .max = 1, \
        .takes_command = (has_command), .run = edit_##KIND, __VA_ARGS__}

static const struct nl_arg GROUP_ARGS[] = {GROUP_FLAGS(AS_ARG) SHARED_ARGS, {0}};
static const struct nl_arg JOB_ARGS[] = {JOB_FLAGS(AS_ARG) SECRET_ARG, SHARED_ARGS, {0}};
static const struct nl_arg TARGET_ARGS[] = {TARGET_FLAGS(AS_ARG) SHARED_ARGS, {0}};
static const struct nl_arg ROLE_ARGS[] = {ROLE_FLAGS(AS_ARG) SHARED_ARGS, {0}};
static const struct nl_arg USER_ARGS[] = {USER_FLAGS(AS_ARG) SHARED_ARGS, {0}};
static const struct nl_arg MAPPING_ARGS[] = {MAPPING_FLAGS(AS_ARG) SHARED_ARGS, {0}};
static const struct nl_arg SCHEDULE_ARGS[] = {SCHEDULE_FLAGS(AS_ARG) SECRET_ARG, SHARED_ARGS, {0}};

#define WITH_COMMAND "NAME [-- CMD ARG...]"
EDIT_COMMAND(GROUP, "group edit", "a group", "NAME", false,
    .examples = "nodelink group edit web --on 'role=web,!web-07'\n");
EDIT_COMMAND(JOB, "job edit", "a saved job", WITH_COMMAND, true,
    .details = "--env, --param and --choice change one entry and keep the others.\n",
    .examples = "nodelink job edit backup --timeout 2h --unset lock\n");
EDIT_COMMAND(TARGET, "notify edit", "a notification target", "NAME", false,
    .examples = "nodelink notify edit ops --url-file slack.url --unset watch_nodes\n");
EDIT_COMMAND(ROLE, "role edit", "a custom role", WITH_COMMAND, true,
    .details = "--label changes one label and keeps the others. A list is replaced as a whole.\n",
    .examples = "nodelink role edit helpdesk --job load,restart\n");
EDIT_COMMAND(USER, "user edit", "a user", "NAME", false,
    .examples = "nodelink user edit ann --role viewer,helpdesk\n");
EDIT_COMMAND(MAPPING, "role mapping edit", "a single sign-on group's mapping", "SSO-GROUP", false,
    .examples = "nodelink role mapping edit sre --role operator\n");
EDIT_COMMAND(SCHEDULE, "schedule edit", "a schedule", WITH_COMMAND, true,
    .details = "The schedule keeps its owner, and stays paused or on hold if it was. --env and "
               "--param change one entry and keep the others.\n",
    .examples = "nodelink schedule edit backup --cron '0 3 * * *'\n"
                "nodelink schedule edit backup --set notify.after=3 --unset verify\n");

static const struct nl_arg NO_ARGS[] = {{0}};

#define SHOW_COMMAND(KIND, command, noun, usage, example) \
    static int show_##KIND(struct nl_cli *cli, const struct nl_operands *operands, \
                           const void *options) { \
        (void)options; \
        return nl_definition_show(cli, NL_KIND_##KIND, operands->items[0]); \
    } \
    const struct nl_command NL_CMD_##KIND##_SHOW = { \
        .name = (command), .operands = (usage), .summary = "Show the fields of " noun, \
        .examples = (example), .args = NO_ARGS, .min = 1, .max = 1, .run = show_##KIND}

SHOW_COMMAND(ROLE, "role show", "a role", "NAME", "nodelink role show helpdesk\n");
SHOW_COMMAND(USER, "user show", "a user", "NAME", "nodelink user show ann\n");
SHOW_COMMAND(MAPPING, "role mapping show", "a single sign-on group's mapping", "SSO-GROUP",
    "nodelink role mapping show sre\n");
// clang-format on
