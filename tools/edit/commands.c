// The `edit` command for each kind of configuration object, and the `show` commands that only print
// a definition. Each `edit` flag has the name and description that it has in the command that
// creates the object.
#include "tools/core/commands.h"

#include "tools/core/definitions.h"
#include "tools/edit/edit.h"

static const struct nl_implied_field RETRIES[] = {
    {"retry_delay_ms", NL_RUN_RETRY_DELAY_MS},
    {"retry_delay_max_ms", NL_RUN_RETRY_DELAY_MAX_MS},
    {"retry_on", 0},
    {0},
};

// clang-format off
// F(flag, letter, ONE, MANY or NONE of its values, their name, field, form, other members of
// struct nl_edit_flag). `job set` and `schedule add` use the same rows.
#define OF_COMMAND .of_command = true
#define COMMAND_FLAGS(F, in) \
    F("timeout", 0, ONE, "DURATION", in "timeout_ms", DURATION, OF_COMMAND) \
    F("env", 'e', MANY, "KEY=VALUE", in "env", ENV, OF_COMMAND) \
    F("env-file", 0, MANY, "FILE", in "env", ENV_FILE, OF_COMMAND) \
    F("cwd", 0, ONE, "DIR", in "working_dir", VALUE, OF_COMMAND) \
    F("shell", 0, ONE, "PROGRAM", in "shell", VALUE, OF_COMMAND) \
    F("login", 0, NONE, NULL, in "login", TRUE, OF_COMMAND) \
    F("as", 0, ONE, "USER", in "as_user", VALUE, OF_COMMAND) \
    F("memory", 0, ONE, "SIZE", in "bounds.memory_bytes", SIZE, OF_COMMAND) \
    F("cpus", 0, ONE, "NUMBER", in "bounds.cpu_millis", CPUS, OF_COMMAND) \
    F("processes", 0, ONE, "N", in "bounds.processes", NUMBER, OF_COMMAND) \
    F("attempts", 0, ONE, "N", in "attempts", ATTEMPTS, OF_COMMAND, .implies = RETRIES)
// The rollout flags have their fields in their own table, so they add only arguments here.
#define ROLLOUT_FLAGS(F, OF_KIND) F##_OF_ROLLOUT(OF_KIND)
#define ON_FLAG(F) F("on", 0, ONE, "AGENTS", "selection", VALUE)
// For the kinds whose creating command takes the selector as an operand, and has no such flag.
#define OWN_ON_FLAG(F, help) F##_WITH_HELP(help, "on", 0, ONE, "AGENTS", "selection", VALUE)
#define ROLES_FLAG(F) F("role", 'r', MANY, "ROLE[,...]", "roles", WORDS)

#define GROUP_FLAGS(F) OWN_ON_FLAG(F, "Selector for the members of the group")
#define JOB_FLAGS(F) \
    ON_FLAG(F) \
    F("about", 0, ONE, "TEXT", "about", VALUE) \
    F("param", 'p', MANY, "NAME[=DEFAULT]", "parameters", PARAMETER) \
    F("choice", 0, MANY, "NAME=VALUE,...", "parameters", CHOICES) \
    F("step", 0, MANY, "JOB", "steps", WORDS) \
    COMMAND_FLAGS(F, "") \
    F("kill-grace", 0, ONE, "DURATION", "kill_grace_ms", GRACE) \
    ROLLOUT_FLAGS(F, OF_JOB) \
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
    F("group-wait", 0, ONE, "DURATION", "group_wait_ms", DURATION)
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
    F("cron", 0, ONE, "LINE", "cron", CRON) \
    F("timezone", 0, ONE, "NAME", "timezone", VALUE) \
    F("every", 0, ONE, "DURATION", "every_ms", DURATION) \
    F("at", 0, ONE, "WHEN", "at_ms", TIME) \
    F("when", 0, ONE, "join|boot", "when", NAME) \
    F("missed", 0, ONE, "once|skip|all", "missed", NAME) \
    F("overlap", 0, ONE, "forbid|allow|replace|skip-host", "overlap", NAME) \
    OWN_ON_FLAG(F, "Agents that the schedule runs on") \
    F("owner", 0, ONE, "USER", "owner", VALUE) \
    F("job", 'j', ONE, "JOB", "spec.job", VALUE) \
    F("param", 'p', MANY, "NAME=VALUE", "spec.parameters", PAIR, .needs = "spec.job") \
    COMMAND_FLAGS(F, "spec.") \
    F("wait-for-agent", 0, ONE, "DURATION", "spec.wait_for_agent_ms", WAIT, OF_COMMAND) \
    ROLLOUT_FLAGS(F, OF_SCHEDULE)

#define AS_ARG_WITH_HELP(help, flag, letter, count, value, ...) \
    {(flag), (letter), NL_EDIT_##count, (value), NULL, (help)},
#define AS_ARG(...) AS_ARG_WITH_HELP(NULL, __VA_ARGS__)
#define AS_FIELD_WITH_HELP(help, ...) AS_FIELD(__VA_ARGS__)
#define AS_FIELD(flag, letter, count, value, field, ...) \
    {.name = (flag), .path = (field), .form = NL_FORM_##__VA_ARGS__},
#define AS_ARG_OF_ROLLOUT(OF_KIND) NL_ROLLOUT_FLAGS(OF_KIND)
#define AS_FIELD_OF_ROLLOUT(OF_KIND)

// Each value stays a text, so that an empty one gets the advice to use --unset.
#define VALUES_OF_BOOL NL_EDIT_NONE
#define VALUES_OF_LIST NL_EDIT_MANY
#define VALUES_OF_STRING NL_EDIT_ONE
#define VALUES_OF_U64 NL_EDIT_ONE
#define VALUES_OF_DURATION NL_EDIT_ONE
#define ROLLOUT_ARG(fallback, more, flag, type, value) \
    {(flag), 0, VALUES_OF_##type, (value), NULL, NULL},
#define OF_JOB(member, flag, type, value, run, job, ...) \
    NL_ROLLOUT_IF(job, ROLLOUT_ARG, flag, type, value)
#define OF_SCHEDULE(member, flag, type, value, run, job, schedule, ...) \
    NL_ROLLOUT_IF(schedule, ROLLOUT_ARG, flag, type, value)

#define SECRET_ARG \
    {"secret", 0, NL_ARG_LIST, NL_RUN_OPTION(secrets), "NAME=FILE", NULL, \
     "Give the command the local FILE as $NODELINK_SECRETS/NAME. If the job or schedule already " \
     "has secrets, you must give all of them again when you change one of them, the command, or " \
     "how the command runs, such as its environment or Unix user"}
#define SHARED_ARGS \
    {"set", 0, NL_EDIT_MANY, "FIELD=VALUE", NULL, \
     "Set a field, named as in the YAML files of 'nodelink apply'. Use dots for a nested field, " \
     "as in notify.targets"}, \
    {"unset", 0, NL_EDIT_MANY, "FIELD", NULL, "Remove this field, named as for --set"}, \
    {"if-revision", 0, NL_ARG_STRING, NL_EDIT_OPTION(if_revision), "REVISION", NULL, \
     "Save only if nobody has changed the object since it had this revision (default: the " \
     "revision that this command reads when it starts)"}, \
    {"dry-run", 0, NL_ARG_BOOL, NL_RUN_OPTION(dry_run), NULL, NULL, \
     "Print the changes without saving them"}

#define EDIT_COMMAND(KIND, command, purpose, usage, has_command, ...) \
    const struct nl_edit_flag NL_EDIT_##KIND##_FLAGS[] = {KIND##_FLAGS(AS_FIELD) {0}}; \
    static int edit_##KIND(struct nl_cli *cli, const struct nl_operands *operands, \
                           const void *options) { \
        return nl_edit_run(cli, NL_KIND_##KIND, NL_EDIT_##KIND##_FLAGS, operands, options); \
    } \
    const struct nl_command NL_CMD_##KIND##_EDIT = { \
        .name = (command), .operands = (usage), .summary = (purpose), \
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
EDIT_COMMAND(GROUP, "group edit", "Change the selector of a group", "NAME", false,
    .examples = "nodelink group edit web --on 'role=web,!web-07'\n");
EDIT_COMMAND(JOB, "job edit", "Change a saved job, keeping the fields that you omit",
    WITH_COMMAND, true,
    .help_from = &NL_CMD_JOB_SET,
    .details = "--env, --param and --choice change only the variable or parameter that you name, "
               "and keep the others.\n",
    .examples = "nodelink job edit backup --timeout 2h --unset lock\n");
EDIT_COMMAND(TARGET, "notify edit", "Change a target, keeping the fields that you omit",
    "NAME", false,
    .help_from = &NL_CMD_NOTIFY_ADD,
    .examples = "nodelink notify edit ops --url-file slack.url --unset watch_nodes\n");
EDIT_COMMAND(ROLE, "role edit", "Change the permissions or restrictions of a custom role",
    WITH_COMMAND, true,
    .help_from = &NL_CMD_ROLE_ADD,
    .details = "--label changes only the label that you name, and keeps the others. A flag that "
               "sets a list, such as --verb or --job, replaces the whole list.\n",
    .examples = "nodelink role edit helpdesk --job load,restart\n");
EDIT_COMMAND(USER, "user edit", "Change the roles of a user", "NAME", false,
    .help_from = &NL_CMD_USER_ADD,
    .examples = "nodelink user edit ann --role viewer,helpdesk\n");
EDIT_COMMAND(MAPPING, "role mapping edit", "Change the roles that a single sign-on group receives",
    "SSO-GROUP", false,
    .help_from = &NL_CMD_ROLE_MAP,
    .examples = "nodelink role mapping edit sre --role operator\n");
EDIT_COMMAND(SCHEDULE, "schedule edit", "Change a schedule, keeping the fields that you omit",
    WITH_COMMAND, true,
    .help_from = &NL_CMD_SCHEDULE_ADD,
    .details = "The schedule keeps its owner unless you pass --owner. If the schedule was paused, "
               "or on hold after a restore, it stays in that state. --env and --param change only "
               "the variable or parameter that you name, and keep the others.\n",
    .examples = "nodelink schedule edit backup --cron '0 3 * * *'\n"
                "nodelink schedule edit backup --set notify.after=3 --unset verify\n");

#define SHOW_COMMAND(KIND, command, purpose, usage, example) \
    static int show_##KIND(struct nl_cli *cli, const struct nl_operands *operands, \
                           const void *options) { \
        (void)options; \
        return nl_definition_show(cli, NL_KIND_##KIND, operands->items[0]); \
    } \
    const struct nl_command NL_CMD_##KIND##_SHOW = { \
        .name = (command), .operands = (usage), .summary = (purpose), \
        .examples = (example), .args = NL_NO_ARGS, .min = 1, .max = 1, .run = show_##KIND}

SHOW_COMMAND(ROLE, "role show", "Show the permissions and restrictions of a role", "NAME",
    "nodelink role show helpdesk\n");
SHOW_COMMAND(USER, "user show", "Show a user and the user's roles", "NAME",
    "nodelink user show ann\n");
SHOW_COMMAND(MAPPING, "role mapping show", "Show the roles that a single sign-on group receives",
    "SSO-GROUP", "nodelink role mapping show sre\n");
// clang-format on
