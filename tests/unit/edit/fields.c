#include "tests/unit/edit/fields.h"

#include <stddef.h>

#define FUTURE "4102444800000"
#define LATER "4102444801000"
#define KEY_A "'whsec_AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA'"
#define KEY_B "'whsec_BBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBB'"
#define CERTIFICATE                                                       \
    "-----BEGIN CERTIFICATE-----\\n"                                      \
    "MIIBNDCB56ADAgECAhRQXtyvRFPDVlZnSGpGJdEXiOt1SzAFBgMrZXAwDzENMAsG\\n" \
    "A1UEAwwEdGVzdDAgFw0yNjEyMjkxMTA5MDJaGA8yMTI2MTIwNTExMDkwMlowDzEN\\n" \
    "MAsGA1UEAwwEdGVzdDAqMAUGAytlcAMhANw1ZdgdQlZoIDbYigJlYmIjFBjotR/Y\\n" \
    "9D8+na/gYbtbo1MwUTAdBgNVHQ4EFgQUNkbNmT2ixtAAbK3Rt5VypimuLAEwHwYD\\n" \
    "VR0jBBgwFoAUNkbNmT2ixtAAbK3Rt5VypimuLAEwDwYDVR0TAQH/BAUwAwEB/zAF\\n" \
    "BgMrZXADQQA2KFSbx/i3Kt+6kHl7HKl17up8AQ7Pu/1n5gmz8TO9v1Wy77BdL18k\\n" \
    "3Pi/oPrpTzD/5+cMkDEN1QPKOpWuFVED\\n"                                 \
    "-----END CERTIFICATE-----\\n"

// The timeout keeps the command's object from being empty when the field is omitted.
#define WITHOUT_CMD "{'@cmd': null, '@timeout_ms': 9000}"
#define WITH_BATCHES "{'batches': [1]}"
#define WITH_CHECK "{'check.cmd': 'true', 'check.agent': 'a1', 'batches': [1]}"
#define WITH_VERIFY "{'verify.cmd': 'true', 'stop_after': 2}"
#define WITH_HOOK "{'@cmd': 'true', '@agent': 'a1'}"
#define WITH_CONDITION "{'reboot_if.cmd': 'true'}"
#define WITH_REBOOT "{'reboot': true, 'stop_after': 2, 'batches': [2]}"
#define WITH_NOTIFY "{'notify.targets': ['t1']}"
#define WITH_CRON "{'every_ms': null, 'cron': '0 2 1 1 *'}"
#define JOB_TARGET "{'kind': 'job', 'job': 'j1', 'selection': 'a1', 'url': null, 'key': null}"

// The arguments after the values set further members of the field.
#define FIELD(name, how, old, ...) \
    { .path = (name), .behavior = (how), .old_value = (old), .new_value = __VA_ARGS__ }

const char REFERENCED_OBJECTS[] =
    "jobs:\n"
    "  - {name: j1, cmd: 'true'}\n"
    "  - {name: j2, cmd: 'true'}\n"
    "  - {name: s1, cmd: 'true', selection: a1}\n"
    "  - {name: s2, cmd: 'true', selection: a2}\n"
    "  - {name: with-p, argv: [echo, '{p}'], parameters: [{name: p, default: '0'}]}\n"
    "targets:\n"
    "  - {name: t1, kind: job, job: j1, selection: a1}\n"
    "  - {name: t2, kind: job, job: j1, selection: a1}\n"
    "users:\n"
    "  - {name: u1, roles: [admin]}\n"
    "  - {name: u2, roles: [admin]}\n";

// ---- commands and rollouts, which jobs and schedules share -------------------

static const struct field COMMAND[] = {
    FIELD("cmd", REQUIRED, "'echo a'", "'echo b'", .needs = WITHOUT_CMD),
    FIELD("argv", REQUIRED, "['echo', 'a']", "['echo', 'b']", .needs = WITHOUT_CMD),
    FIELD("script", REQUIRED, "'#!/bin/bash\\necho a\\n'", "'#!/bin/bash\\necho b\\n'",
          .needs = WITHOUT_CMD),
    FIELD("env", OPTIONAL, "['A=1']", "['A=2', 'B=3']"),
    FIELD("working_dir", OPTIONAL, "'/a'", "'/b'"),
    FIELD("shell", OPTIONAL, "'bash'", "'zsh'"),
    FIELD("login", OPTIONAL, "true", "false"),
    FIELD("no_warn", OPTIONAL, "['bash-syntax']", "['no-shell', 'cron-escape']"),
    FIELD("labels", OPTIONAL, "{'a': '1'}", "{'a': '2'}"),
    FIELD("as_user", OPTIONAL, "'ann'", "'bob'", .confirmation = "{'as_agent_user': true}"),
    FIELD("private", OPTIONAL, "true", "false", .confirmation = "{'shared_output': true}"),
    FIELD("bounds.memory_bytes", OPTIONAL, "1073741824", "2147483648"),
    FIELD("bounds.cpu_millis", OPTIONAL, "1000", "2000"),
    FIELD("bounds.processes", OPTIONAL, "10", "20"),
    // tests/integration/definitions/test_edits.py sets secrets with their values.
    FIELD("secrets.names", REJECTED, NULL, "['db']"),
    FIELD("secrets.sealed", REJECTED, NULL, "'AAAA'"),
    FIELD("timeout_ms", OPTIONAL, "60000", "120000"),
    FIELD("kill_grace_ms", OPTIONAL, "60000", "120000"),
    FIELD("wait_for_agent_ms", OPTIONAL, "60000", "120000"),
    FIELD("start_within_ms", OPTIONAL, "60000", "120000"),
    FIELD("finish_within_ms", OPTIONAL, "60000", "120000"),
    {0},
};

static const struct field RETRIES[] = {
    FIELD("attempts", OPTIONAL, "2", "3"),
    FIELD("retry_on", OPTIONAL, "['exit']", "['signal']", .needs = "{'@attempts': 3}"),
    FIELD("retry_delay_ms", OPTIONAL, "1000", "2000", .needs = "{'@attempts': 3}"),
    FIELD("retry_delay_max_ms", OPTIONAL, "5000", "6000",
          .needs = "{'@attempts': 3, '@retry_delay_ms': 1000}"),
    {0},
};

// Every command has these fields, except for the main command of a job.
static const struct field TASK[] = {
    FIELD("start_by_ms", OPTIONAL, FUTURE, LATER),
    FIELD("finish_by_ms", OPTIONAL, FUTURE, LATER),
    FIELD("input", REJECTED, NULL, "true"),
    FIELD("allow_paused", REJECTED, NULL, "true"),
    FIELD("terminal", REJECTED, NULL, "{'columns': 80}"),
    FIELD("unattended_ms", REJECTED, NULL, "1000"),
    FIELD("builtin", REJECTED, NULL, "'receive'"),
    {0},
};

static const struct field CONTAINER[] = {
    FIELD("docker", REQUIRED, "{'pull': {'image': 'a'}}", "{'pull': {'image': 'b'}}",
          .needs = WITHOUT_CMD),
    {0},
};

static const struct field HOOK[] = {
    FIELD("agent", REQUIRED, "'a1'", "'a2'"),
    FIELD("docker", REJECTED, NULL, "{'pull': {'image': 'a'}}"),
    {0},
};

static const struct field CONDITION[] = {
    FIELD("docker", REJECTED, NULL, "{'pull': {'image': 'a'}}"),
    FIELD("job", REJECTED, NULL, "'j1'"),
    FIELD("parameters", REJECTED, NULL, "{'p': '1'}"),
    {0},
};

static const struct field VERIFY[] = {
    FIELD("attempts", REJECTED, NULL, "2"),
    FIELD("retry_on", REJECTED, NULL, "['exit']"),
    FIELD("retry_delay_ms", REJECTED, NULL, "1000"),
    FIELD("retry_delay_max_ms", REJECTED, NULL, "1000"),
    FIELD("job", REJECTED, NULL, "'j1'"),
    FIELD("parameters", REJECTED, NULL, "{'p': '1'}"),
    {0},
};

static const struct field ROLLOUT[] = {
    FIELD("batches", OPTIONAL, "[1]", "[2, '50%']"),
    FIELD("batch_by", OPTIONAL, "'zone'", "'rack'"),
    FIELD("stop_after", OPTIONAL, "2", "'10%'"),
    FIELD("parallel", OPTIONAL, "2", "3"),
    FIELD("check.agent", OPTIONAL, "'a1'", "'a2'", .needs = WITH_CHECK),
    FIELD("pause_ms", OPTIONAL, "1000", "2000", .needs = WITH_BATCHES),
    FIELD("ask", OPTIONAL, "true", "false", .needs = WITH_BATCHES),
    FIELD("verify_ms", OPTIONAL, "60000", "120000", .needs = WITH_VERIFY),
    FIELD("reboot", OPTIONAL, "true", "false", .needs = WITH_REBOOT),
    FIELD("reboot_ms", OPTIONAL, "60000", "120000", .needs = WITH_REBOOT),
    FIELD("no_wait", OPTIONAL, "true", "false"),
    FIELD("wait_paused", OPTIONAL, "true", "false"),
    FIELD("lock", OPTIONAL, "'a'", "'b'"),
    FIELD("notify.targets", REQUIRED, "['t1']", "['t2']", .needs = "{'notify.no_recovery': true}"),
    FIELD("notify.no_recovery", OPTIONAL, "true", "false", .needs = WITH_NOTIFY),
    FIELD("notify.output", OPTIONAL, "true", "false", .needs = WITH_NOTIFY),
    FIELD("notify.stuck_ms", OPTIONAL, "600000", "1200000", .needs = WITH_NOTIFY),
    FIELD("notify.after", OPTIONAL, "2", "3", .needs = WITH_NOTIFY),
    FIELD("notify.once", OPTIONAL, "true", "false", .needs = WITH_NOTIFY),
    {0},
};

// ---- the fields of each kind -------------------------------------------------

static const struct field GROUP[] = {
    FIELD("no_warn", OPTIONAL, "['wide-selector']", "['wide-selector', 'no-shell']"),
    FIELD("selection", REQUIRED, "'a2'", "'a*'"),
    {0},
};

static const struct field USER[] = {
    FIELD("roles", REQUIRED, "['viewer', 'operator']", "['operator']"),
    FIELD("sso", REJECTED, NULL, "true"),
    {0},
};

static const struct field MAPPING[] = {
    FIELD("roles", REQUIRED, "['viewer', 'operator']", "['operator']"),
    {0},
};

static const struct field ROLE[] = {
    FIELD("verbs", REQUIRED, "['view', 'run']", "['view']"),
    FIELD("labels", OPTIONAL, "{'team': 'a'}", "{'team': 'b'}",
          .confirmation = "{'all_hosts': true}"),
    FIELD("host_users", OPTIONAL, "['ann']", "['bob']"),
    FIELD("argv", OPTIONAL, "['id', '-u']", "['id', '-g']",
          .confirmation = "{'all_commands': true}"),
    FIELD("jobs", OPTIONAL, "['j1']", "['j2']", .confirmation = "{'all_commands': true}"),
    FIELD("forward_targets", OPTIONAL, "['db:1']", "['db:2']", .needs = "{'verbs': ['forward']}",
          .confirmation = "{'forward_targets': ['loopback']}"),
    FIELD("all_hosts", NOT_STORED, NULL, "true"),
    FIELD("all_commands", NOT_STORED, NULL, "true"),
    {0},
};

static const struct field TARGET[] = {
    FIELD("kind", REQUIRED, "'webhook'", "'slack'", .new_needs = "{'key': null}"),
    FIELD("url", KEPT, "'https://127.0.0.1:1/a'", "'https://127.0.0.1:1/b'"),
    FIELD("key", KEPT, KEY_A, KEY_B),
    FIELD("ca", OPTIONAL, "'" CERTIFICATE "'", "'" CERTIFICATE CERTIFICATE "'"),
    FIELD("job", REQUIRED, "'j1'", "'j2'", .needs = JOB_TARGET),
    FIELD("selection", REQUIRED, "'a1'", "'a2'", .needs = JOB_TARGET),
    FIELD("watch_agents", OPTIONAL, "true", "false"),
    FIELD("agent_labels", OPTIONAL, "{'no': 'host'}", "{'no': 'agent'}",
          .needs = "{'watch_agents': true}"),
    FIELD("watch_nodes", OPTIONAL, "true", "false"),
    FIELD("group_wait_ms", OPTIONAL, "1000", "2000", .needs = "{'watch_nodes': true}"),
    {0},
};

static const struct field JOB[] = {
    FIELD("about", OPTIONAL, "'a'", "'b'"),
    FIELD("selection", OPTIONAL, "'a1'", "'a2'", .confirmation = "{'all_hosts': true}"),
    FIELD("parameters", OPTIONAL, "[{'name': 'p'}]", "[{'name': 'p', 'choices': ['1']}]",
          .needs = "{'cmd': null, 'argv': ['echo', '{p}']}"),
    FIELD("steps", REQUIRED, "['s1', 's2']", "['s2', 's1']", .needs = "{'cmd': null}"),
    FIELD("pick", OPTIONAL, "2", "1"),
    FIELD("input", REJECTED, NULL, "true"),
    FIELD("all_hosts", NOT_STORED, NULL, "true"),
    FIELD("all_values", NOT_STORED, NULL, "true"),  // see test_edits.py
    FIELD("as_agent_user", NOT_STORED, NULL, "true"),
    FIELD("shared_output", NOT_STORED, NULL, "true"),
    {0},
};

static const struct field SCHEDULE[] = {
    FIELD("cron", REQUIRED, "'0 2 1 1 *'", "'0 3 1 1 *'", .needs = WITH_CRON),
    FIELD("timezone", OPTIONAL, "'UTC+1'", "'UTC+2'", .needs = WITH_CRON),
    FIELD("every_ms", REQUIRED, "36000000", "72000000"),
    FIELD("at_ms", REQUIRED, FUTURE, LATER, .needs = "{'every_ms': null}"),
    FIELD("when", REQUIRED, "'join'", "'boot'", .needs = "{'every_ms': null}"),
    FIELD("selection", REQUIRED, "'a2'", "'a*'"),
    FIELD("missed", OPTIONAL, "'skip'", "'all'"),
    FIELD("overlap", OPTIONAL, "'allow'", "'skip_host'"),
    FIELD("spec.job", REQUIRED, "'j1'", "'j2'", .needs = "{'spec.cmd': null}"),
    FIELD("spec.parameters", OPTIONAL, "{'p': '1'}", "{'p': '2'}",
          .needs = "{'spec.cmd': null, 'spec.job': 'with-p'}"),
    FIELD("pick", OPTIONAL, "2", "1", .needs = "{'selection': 'a*'}"),
    FIELD("steps", REJECTED, NULL, "['j1']"),
    FIELD("retry_of", OPTIONAL, "'r1'", "'r2'"),
    FIELD("owner", KEPT, "'u1'", "'u2'"),
    FIELD("owner_removed", REJECTED, NULL, "true", .needs = "{'owner': 'u1'}"),
    FIELD("paused", KEPT, "true", "false"),
    {0},
};

// clang-format off
#define PLAIN_SECTIONS(own, prefix, needs) \
    {own, prefix, needs}, {COMMAND, prefix, needs}, {TASK, prefix, needs}, {RETRIES, prefix, needs}
#define ROLLOUT_SECTIONS \
    {ROLLOUT, "", NULL}, \
    {COMMAND, "check.", WITH_CHECK}, \
    {TASK, "check.", WITH_CHECK}, \
    {CONTAINER, "check.", WITH_CHECK}, \
    {RETRIES, "check.", WITH_CHECK}, \
    {COMMAND, "verify.", WITH_VERIFY}, \
    {TASK, "verify.", WITH_VERIFY}, \
    {CONTAINER, "verify.", WITH_VERIFY}, \
    {VERIFY, "verify.", WITH_VERIFY}, \
    PLAIN_SECTIONS(HOOK, "before.", WITH_HOOK), \
    PLAIN_SECTIONS(HOOK, "after.", WITH_HOOK), \
    PLAIN_SECTIONS(CONDITION, "reboot_if.", WITH_CONDITION)
#define SECTIONS(...) (const struct section[]){__VA_ARGS__, {0}}
// clang-format on

const struct kind KINDS[] = {
    {.list = "groups",
     .url = "/v1/groups/x",
     .schema = "GroupDefinition",
     .show = "group show x --definition",
     .edit = "group edit x",
     .replace = "group set x a1",
     .base = "{'selection': 'a1'}",
     .sections = SECTIONS({GROUP, "", NULL})},
    {.list = "users",
     .url = "/v1/users/x",
     .schema = "UserDefinition",
     .show = "user show x",
     .edit = "user edit x",
     .replace = "user set x --role viewer",
     .base = "{'roles': ['viewer']}",
     .sections = SECTIONS({USER, "", NULL})},
    {.list = "mappings",
     .url = "/v1/mappings/x",
     .schema = "MappingDefinition",
     .show = "role mapping show x",
     .edit = "role mapping edit x",
     .replace = "role map x --role viewer",
     .base = "{'roles': ['viewer']}",
     .sections = SECTIONS({MAPPING, "", NULL})},
    {.list = "roles",
     .url = "/v1/roles/x",
     .schema = "RoleDefinition",
     .show = "role show x",
     .edit = "role edit x",
     .replace = "role add x --verb run",
     .base = "{'verbs': ['run']}",
     .needs_confirmation = true,
     .sections = SECTIONS({ROLE, "", NULL})},
    {.list = "targets",
     .url = "/v1/notify-targets/x",
     .schema = "NotifyTargetRequest",
     .show = "notify show x --definition",
     .edit = "notify edit x",
     .replace = "notify add x --kind webhook",
     .base = "{'kind': 'webhook', 'url': 'https://127.0.0.1:1/a', 'key': " KEY_A "}",
     .sections = SECTIONS({TARGET, "", NULL})},
    {.list = "jobs",
     .url = "/v1/jobs/x",
     .schema = "JobDefinition",
     .show = "job show x --definition",
     .edit = "job edit x",
     .replace = "job set x --no-warn lost-limit -- true",
     .base = "{'cmd': 'true'}",
     .needs_confirmation = true,
     .sections =
         SECTIONS({JOB, "", NULL}, {COMMAND, "", NULL}, {RETRIES, "", NULL}, ROLLOUT_SECTIONS)},
    {.list = "schedules",
     .url = "/v1/schedules/x",
     .schema = "ScheduleRequest",
     .show = "schedule show x --definition",
     .edit = "schedule edit x",
     .replace = "schedule set x a1 --every 24h --no-warn lost-limit -- true",
     .base = "{'every_ms': 86400000, 'selection': 'a1', 'spec.cmd': 'true'}",
     .sections = SECTIONS({SCHEDULE, "", NULL}, {COMMAND, "spec.", NULL}, {TASK, "spec.", NULL},
                          {CONTAINER, "spec.", NULL}, {RETRIES, "spec.", NULL}, ROLLOUT_SECTIONS)},
    {0},
};
