#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "common/base/buf.h"
#include "common/base/clock.h"
#include "common/base/text.h"
#include "common/config/relative_time.h"
#include "common/json/audit.h"
#include "common/json/view.h"
#include "common/proto/display.h"
#include "common/proto/script_text.h"
#include "common/selector/selector.h"
#include "common/term/columns.h"
#include "tools/access/access.h"
#include "tools/core/commands.h"
#include "tools/core/view.h"

struct options {
    const char *user, *agent, *since, *until;
    uint64_t limit;
    bool audit_reads;
};

#define ARG(f) offsetof(struct options, f)
static const struct nl_arg ARGS[] = {
    {"user", 'u', NL_ARG_STRING, ARG(user), "NAME", NULL, "Show only this user's lines"},
    {"agent", 'a', NL_ARG_STRING, ARG(agent), "ID", NULL, "Show only lines about this agent"},
    {"since", 0, NL_ARG_STRING, ARG(since), "WHEN", NULL,
     "Start at this time, or this long ago (default: 24h before --until, or before now)"},
    {"until", 0, NL_ARG_STRING, ARG(until), "WHEN", NULL, "End at this time, or this long ago"},
    {"limit", 'n', NL_ARG_U64, ARG(limit), "N", "1000", "Show the last N lines"},
    {"audit-reads", 0, NL_ARG_BOOL, ARG(audit_reads), NULL, NULL,
     "Also show who read the audit log"},
    {0},
};

enum { NODE_TIMEOUT_MS = 5000, WHAT_COLUMNS = 100 };
enum { DEFAULT_PERIOD_MS = 24 * 3600 * 1000 };

// The audit log, merged from the replies of all nodes.
struct trail {
    uint64_t since_ms, until_ms;  // an until_ms of 0 means no limit
    struct nl_audit_merge merge;
};

static json_int_t get_integer_field(const json_t *line, const char *name) {
    return json_integer_value(json_object_get(line, name));
}

// ---- asking --------------------------------------------------------------------

// Adds the audit log of the node at `address`, or of any node if it is NULL, to the trail. On
// failure, prints the error and returns false.
static bool fetch_node_audit(const struct nl_cli *cli, const struct options *o, const char *address,
                             const char *name, struct trail *t) {
    Nodelink__V1__ReadAuditRequest request = NODELINK__V1__READ_AUDIT_REQUEST__INIT;
    char what[256];
    int rc = NL_EXIT_OK;
    request.user = o->user != NULL ? (char *)(uintptr_t)o->user : request.user;
    request.agent_id = o->agent != NULL ? (char *)(uintptr_t)o->agent : request.agent_id;
    request.since_ms = t->since_ms;
    request.until_ms = t->until_ms;
    request.limit = o->limit < UINT32_MAX ? (uint32_t)o->limit : 0;
    request.all_nodes = true;
    request.audit_reads = o->audit_reads;
    struct nl_client_call call = {.method = "ReadAudit",
                                  .request = &request.base,
                                  .repeat = NL_CLIENT_READ,
                                  .timeout_ms = NODE_TIMEOUT_MS,
                                  .only = address};
    snprintf(what, sizeof what, "read the audit log of node %s", name);
    ProtobufCMessage *reply = nl_cli_call(cli, &call, what, &rc);
    if (reply != NULL) {
        nl_audit_merge_add(&t->merge, (const void *)reply);
    }
    nl_rpc_message_free(reply);
    return rc == NL_EXIT_OK;
}

static bool fetch_cluster_audit(const struct nl_cli *cli, const struct options *o,
                                struct trail *t) {
    Nodelink__V1__GetStatusRequest request = NL_BRIEF_STATUS_REQUEST;
    ProtobufCMessage *message =
        nl_cli_read(cli, "GetStatus", &request.base, "list the nodes", NULL);
    const Nodelink__V1__GetStatusReply *reply = (const void *)message;
    bool complete = reply != NULL;
    for (size_t i = 0; reply != NULL && i < reply->n_members; i++) {
        const Nodelink__V1__Member *node = reply->members[i];
        complete = fetch_node_audit(cli, o, node->grpc_address, node->name, t) && complete;
    }
    nl_rpc_message_free(message);
    return complete;
}

// ---- printing ------------------------------------------------------------------

// Appends the leaf values of the JSON arguments, for example " roles=viewer,web labels=rack=7".
// NOLINTNEXTLINE(misc-no-recursion): the JSON parser limits the depth
static void append_json_args(struct nl_buf *out, const char *name, json_t *value, bool in_list) {
    const char *key;
    json_t *member;
    size_t i;
    if (json_is_object(value) && json_object_get(value, "key") == NULL) {
        json_object_foreach(value, key, member) {
            append_json_args(out, key, member, false);
        }
        return;
    }
    if (!in_list) {
        nl_buf_printf(out, " %s=", name);
    }
    if (json_is_array(value)) {
        json_array_foreach(value, i, member) {
            nl_buf_printf(out, "%s", i > 0 ? "," : "");
            append_json_args(out, name, member, true);
        }
    } else if (json_is_object(value)) {
        nl_buf_printf(out, "%s=%s", nl_member_text(value, "key"), nl_member_text(value, "value"));
    } else if (json_is_integer(value)) {
        nl_buf_printf(out, "%" JSON_INTEGER_FORMAT, json_integer_value(value));
    } else {
        nl_buf_printf(out, "%s", json_is_string(value) ? json_string_value(value) : "true");
    }
}

// Returns true if the line's task spec has allow_paused set. The spec is in args.plan.spec for a
// run, in args.spec for a submit, and in args itself for a run's task.
static bool overrides_pause(const json_t *line) {
    const json_t *args = json_object_get(line, "args");
    const json_t *plan = json_object_get(args, "plan");
    const json_t *spec = json_object_get(plan != NULL ? plan : args, "spec");
    return json_is_true(json_object_get(spec != NULL ? spec : args, "allow_paused"));
}

// Appends the command to `out`. A file copy, which the log stores as "send ARGUMENTS" or "receive
// ARGUMENTS", is converted to a readable form. So is a script that an earlier release recorded with
// its wrapper.
static void append_readable_command(struct nl_buf *out, const char *verb, const char *command) {
    char cmd[NL_READABLE_CMD_SIZE], readable[NL_READABLE_CMD_SIZE];
    char *script = nl_script_text_of_line(command);
    if (script != NULL) {
        nl_buf_printf(out, "%s", script);
        free(script);
        return;
    }
    int len = (int)strcspn(command, " ");
    bool is_copy = strcmp(verb, "get") == 0 || strcmp(verb, "put") == 0;
    snprintf(cmd, sizeof cmd, "(%.*s)%s", len, command, command + len);
    nl_buf_printf(out, "%s", is_copy && nl_readable_cmd(cmd, readable) != cmd ? readable : command);
}

static void add_description_cell(struct nl_table *table, json_t *line, bool shorten) {
    static const char *const ORIGINS[] = {"step", "schedule", "run", "token_of"};
    const char *verb = nl_member_text(line, "verb");
    char what[4 * WHAT_COLUMNS + 4];
    struct nl_buf text;
    nl_buf_init(&text, 0);
    append_readable_command(&text, verb, nl_member_text(line, "command"));
    if (json_object_get(line, "count") != NULL) {
        nl_buf_printf(&text, "%" JSON_INTEGER_FORMAT " more refusals",
                      get_integer_field(line, "count"));
    } else if (text.len == 0) {
        // A read of output names either one task, or the agents of a run.
        nl_buf_printf(&text, "%s%s", nl_member_text(line, "task"), nl_member_text(line, "agents"));
    }
    if (strcmp(verb, "admin") == 0 || strcmp(verb, "join") == 0) {
        bool removes = strcmp(nl_member_text(line, "event"), "access_remove") == 0;
        bool unlinks = strcmp(nl_member_text(line, "event"), "user_link") == 0 &&
                       json_object_get(json_object_get(line, "args"), "identity") == NULL;
        nl_buf_printf(&text, "%s%s", removes ? " remove" : "", unlinks ? " unlink" : "");
        if (json_object_get(line, "args") != NULL) {
            append_json_args(&text, "", json_object_get(line, "args"), false);
        }
    }
    for (size_t i = 0; i < sizeof ORIGINS / sizeof ORIGINS[0]; i++) {
        if (json_object_get(line, ORIGINS[i]) != NULL) {
            nl_buf_printf(&text, " [%s %s]", ORIGINS[i], nl_member_text(line, ORIGINS[i]));
        }
    }
    nl_buf_append(&text, "", 1);
    const char *whole = text.data != NULL ? (const char *)text.data : "";
    nl_text_fit(what, sizeof what, whole, WHAT_COLUMNS);
    nl_table_add(table, "%s%s", shorten ? what : whole,
                 overrides_pause(line) ? " [allow-paused]" : "");
    nl_buf_close(&text);
}

static void add_result_cell(struct nl_table *table, const json_t *line) {
    const char *result = nl_member_text(line, "result"), *outcome = nl_member_text(line, "outcome");
    json_int_t exit_code = get_integer_field(line, "exit_code");
    // A command that is cancelled or times out can still exit with 0.
    bool hides_failure = exit_code == 0 && outcome[0] != '\0' && strcmp(outcome, "completed") != 0;
    if (json_object_get(line, "refused") != NULL) {
        nl_table_add(table, "refused");
    } else if (json_object_get(line, "exit_code") != NULL && !hides_failure) {
        nl_table_add(table, "exit %" JSON_INTEGER_FORMAT, exit_code);
    } else if (outcome[0] != '\0') {
        nl_table_add(table, "%s", outcome);
    } else if (json_is_true(json_object_get(line, "failed")) && strcmp(result, "failed") != 0) {
        nl_table_add(table, "failed: %s", result);
    } else {
        nl_table_add(table, "%s", result[0] != '\0' ? result : "ok");
    }
}

static void print_audit_table(json_t *lines) {
    static const char *const TITLES[] = {"TIME",  "USER",   "FROM", "VERB",
                                         "AGENT", "RESULT", "WHAT", NULL};
    struct nl_table table;
    bool shorten = isatty(STDOUT_FILENO) == 1;  // a pipe gets the whole text, for grep
    nl_table_init(&table, TITLES);
    for (size_t i = 0; i < json_array_size(lines); i++) {
        json_t *line = json_array_get(lines, i);
        const char *user = nl_member_text(line, "user"), *actor = nl_member_text(line, "actor");
        nl_table_add(&table, "%s", nl_member_text(line, "time"));
        if (user[0] != '\0') {
            nl_table_add(&table, "%s", user);
        } else {
            nl_table_add(&table, "(%s)", actor[0] != '\0' ? actor : "admin-token");
        }
        nl_table_add(&table, "%s", nl_member_text(line, "from"));
        nl_table_add(&table, "%s", nl_member_text(line, "verb"));
        nl_table_add(&table, "%s", nl_member_text(line, "agent"));
        add_result_cell(&table, line);
        add_description_cell(&table, line, shorten);
    }
    nl_table_print(&table, stdout);
    nl_table_close(&table);
}

static void print_warnings(const struct nl_cli *cli, const struct nl_audit_merge *t, size_t shown,
                           bool answered) {
    static const char *const KINDS[] = {"lines", "reads", "refusals"};
    char from[32], to[32];
    for (size_t i = 0; i < t->n_gaps; i++) {
        const struct nl_audit_merged_gap *gap = &t->gaps[i];
        nl_text_time(from, gap->from_ms > 0 ? gap->from_ms : 1);
        nl_text_time(to, gap->to_ms);
        fprintf(stderr,
                "nodelink: the audit log is incomplete: %s from %s to %s may be missing: %s\n",
                KINDS[gap->kind < sizeof KINDS / sizeof KINDS[0] ? gap->kind : 0], from, to,
                gap->reason);
    }
    if (!answered && t->copies > 0) {
        fputs(
            "nodelink: not every node answered. The others keep a copy of its lines, except reads "
            "and refusals that it could not pass on\n",
            stderr);
    }
    if (t->truncated) {
        nl_output_notice(cli,
                         "showing the last %zu lines; for older ones raise --limit (at most "
                         "10000), or filter with --user, --agent or --until",
                         shown);
    }
}

static int parse_filters(const struct nl_cli *cli, const struct options *o, struct trail *t) {
    if (o->agent != NULL && nl_selector_is_expression(o->agent)) {
        return nl_cli_usage(cli, "--agent %s is a selector; name one agent to search the audit log",
                            o->agent);
    }
    if (nl_cli_parse_when(cli, "until", o->until, &t->until_ms) != NL_EXIT_OK) {
        return NL_EXIT_USAGE;
    }
    uint64_t end_ms = o->until != NULL ? t->until_ms : nl_clock_wall_ms();
    t->since_ms = end_ms > DEFAULT_PERIOD_MS ? end_ms - DEFAULT_PERIOD_MS : 0;
    if (nl_cli_parse_when(cli, "since", o->since, &t->since_ms) != NL_EXIT_OK) {
        return NL_EXIT_USAGE;
    }
    return nl_cli_fit_period(cli, o->since, o->until, t->since_ms, &t->until_ms);
}

static int run_audit_command(struct nl_cli *cli, const struct nl_operands *operands,
                             const void *options) {
    const struct options *o = options;
    struct trail t = {};
    (void)operands;
    if (parse_filters(cli, o, &t) != NL_EXIT_OK) {
        return NL_EXIT_USAGE;
    }
    bool answered = cli->one_node ? fetch_node_audit(cli, o, NULL, cli->address_flag, &t)
                                  : fetch_cluster_audit(cli, o, &t);
    json_t *lines = nl_audit_merge_lines(&t.merge, o->limit);
    if (lines != NULL && (answered || json_array_size(lines) > 0)) {
        if (!nl_output_value(cli, json_incref(lines))) {
            print_audit_table(lines);
        }
        fflush(stdout);
    }
    print_warnings(cli, &t.merge, json_array_size(lines), answered);
    nl_audit_merge_close(&t.merge);
    json_decref(lines);
    return answered && lines != NULL ? NL_EXIT_OK : NL_EXIT_FAILED;
}

const struct nl_command NL_CMD_AUDIT = {
    .name = "audit",
    .operands = "",
    .summary = "Show the audit log",
    .details =
        "Lists changes, started commands and refused requests, each with its user and outcome. "
        "Every node keeps a copy, and this command merges the copies. With '--addr NODE', the "
        "command asks only that node. '-o json' includes all fields and the arguments of each "
        "change.\n"
        "\n"
        "If no node has the entries for part of the requested period, a note on stderr names "
        "that part. The exit code is 1 if a node did not answer.\n",
    .examples =
        "nodelink audit --agent db-1 --since 7d\n"
        "nodelink audit --user ann -o json\n",
    .single_filters = (const char *const[]){"user", "agent", NULL},
    .args = ARGS,
    .options_size = sizeof(struct options),
    .run = run_audit_command,
};
