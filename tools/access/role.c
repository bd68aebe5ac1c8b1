#include <string.h>

#include <stdio.h>

#include "common/base/err.h"
#include "common/json/view.h"
#include "common/proto/labels.h"
#include "tools/access/access.h"
#include "tools/core/commands.h"
#include "tools/core/view.h"

struct options {
    struct nl_arg_list verbs, labels, host_users, jobs, targets;
    bool all_hosts, all_commands;
};

#define ARG(f) offsetof(struct options, f)
static const struct nl_arg ADD_ARGS[] = {
    {"verb", 'v', NL_ARG_LIST, ARG(verbs), "VERB[,...]", NULL,
     "Permissions to grant: view, output, run, cancel, shell, put, get, forward, docker, admin"},
    {"label", 'l', NL_ARG_LIST, ARG(labels), "KEY=VALUE[,...]", NULL,
     "Limit the role to agents that have all of these labels; labels that agents declare "
     "themselves are ignored"},
    {"as", 0, NL_ARG_LIST, ARG(host_users), "USER[,...]", NULL,
     "Also allow running commands as these Unix users of the host; '*' allows any user"},
    {"job", 'j', NL_ARG_LIST, ARG(jobs), "JOB[,...]", NULL,
     "Allow only these saved jobs, and no other commands"},
    {"forward-to", 0, NL_ARG_LIST, ARG(targets), "TARGET", NULL,
     "Allow forwarding to this HOST:PORT or socket path; HOST and PORT can be *. The role needs "
     "the permission forward (default: loopback)"},
    {"all-hosts", 0, NL_ARG_BOOL, ARG(all_hosts), NULL, NULL,
     "Confirm that you are removing the labels from an existing role, so that it applies to all "
     "hosts"},
    {"all-commands", 0, NL_ARG_BOOL, ARG(all_commands), NULL, NULL,
     "Confirm that you are removing an existing role's limit to saved jobs or one command, so that "
     "it allows any command"},
    {0},
};

static int add_role(struct nl_cli *cli, const struct nl_operands *operands, const struct options *o,
                    const struct nl_access_words *verbs, const struct nl_access_words *host_users,
                    const struct nl_access_words *jobs, const struct nl_labels *labels) {
    Nodelink__V1__ChangeAccessRequest request = NODELINK__V1__CHANGE_ACCESS_REQUEST__INIT;
    Nodelink__V1__Role role = NODELINK__V1__ROLE__INIT;
    // Unset variables must not turn a limited role into one that allows every command.
    if (operands->command != NULL && operands->n_command == 0) {
        return nl_cli_usage(cli, "the command after -- is empty");
    }
    if (o->jobs.count > 0 && jobs->count == 0) {
        return nl_cli_usage(cli, "--job names no job; list the jobs that the role allows");
    }
    role.name = operands->items[0];
    role.n_verbs = verbs->count;
    role.verbs = verbs->items;
    role.n_labels = labels->count;
    role.labels = labels->pointers;
    role.n_host_users = host_users->count;
    role.host_users = host_users->items;
    role.n_argv = operands->n_command;
    role.argv = operands->command;
    role.n_jobs = jobs->count;
    role.jobs = jobs->items;
    role.n_forward_targets = o->targets.count;
    role.forward_targets = (char **)o->targets.items;
    request.all_hosts = o->all_hosts;
    request.all_commands = o->all_commands;
    request.set_role = &role;
    return nl_access_save(cli, &request, NL_KIND_ROLE, role.name,
                          json_pack("{s:s}", "role", role.name));
}

static int run_add(struct nl_cli *cli, const struct nl_operands *operands, const void *options) {
    const struct options *o = options;
    struct nl_access_words verbs, host_users = {0}, jobs = {0};
    struct nl_labels labels = {0};
    const char *bad = "";
    int rc = NL_EXIT_FAILED;
    if (o->verbs.count == 0) {
        return nl_cli_usage(cli, "--verb is required: list the permissions that role %s grants",
                            operands->items[0]);
    }
    if (nl_access_split(&o->verbs, &verbs) && nl_access_split(&o->host_users, &host_users) &&
        nl_access_split(&o->jobs, &jobs)) {
        rc = nl_labels_parse_lists(o->labels.items, o->labels.count, &labels, &bad) == NL_OK
                 ? add_role(cli, operands, o, &verbs, &host_users, &jobs, &labels)
                 : nl_cli_usage(cli, "--label %s is not KEY=VALUE", bad);
        nl_labels_close(&labels);
    }
    nl_access_words_close(&verbs);
    nl_access_words_close(&host_users);
    nl_access_words_close(&jobs);
    return rc;
}

// ---- list ----------------------------------------------------------------------

static const char *const TITLES[] = {"ROLE",    "VERBS", "AGENTS",  "AS",
                                     "COMMAND", "JOBS",  "FORWARD", NULL};

static json_t *role_to_json(const Nodelink__V1__Role *role) {
    return json_pack("{s:s, s:o, s:o, s:o, s:o, s:o, s:o}", "role", role->name, "verbs",
                     nl_json_strings(role->verbs, role->n_verbs), "labels",
                     nl_json_labels(role->labels, role->n_labels), "host_users",
                     nl_json_strings(role->host_users, role->n_host_users), "argv",
                     nl_json_strings(role->argv, role->n_argv), "jobs",
                     nl_json_strings(role->jobs, role->n_jobs), "forward_targets",
                     nl_json_strings(role->forward_targets, role->n_forward_targets));
}

static void add_row(struct nl_table *table, const Nodelink__V1__Role *role) {
    const Nodelink__V1__Agent as_agent = {.n_labels = role->n_labels, .labels = role->labels};
    char text[1024];
    nl_table_add(table, "%s", role->name);
    nl_access_join(role->verbs, role->n_verbs, ",", text, sizeof text);
    nl_table_add(table, "%s", text);
    nl_agent_labels_text(&as_agent, text, sizeof text);
    nl_table_add(table, "%s", role->n_labels > 0 ? text : "all");
    nl_access_join(role->host_users, role->n_host_users, ",", text, sizeof text);
    nl_table_add(table, "%s", text);
    nl_access_join(role->argv, role->n_argv, " ", text, sizeof text);
    nl_table_add(table, "%s", text);
    nl_access_join(role->jobs, role->n_jobs, ",", text, sizeof text);
    nl_table_add(table, "%s", text);
    nl_access_join(role->forward_targets, role->n_forward_targets, ",", text, sizeof text);
    nl_table_add(table, "%s", text);
}

static void add_roles(const Nodelink__V1__ListAccessReply *reply, struct nl_table *table,
                      json_t *list) {
    for (size_t i = 0; i < reply->n_roles; i++) {
        json_array_append_new(list, role_to_json(reply->roles[i]));
        add_row(table, reply->roles[i]);
    }
    nl_table_sort(table);
}

static int run_list(struct nl_cli *cli, const struct nl_operands *operands, const void *options) {
    (void)operands;
    (void)options;
    return nl_access_print_list(cli, TITLES, add_roles);
}

static int run_remove(struct nl_cli *cli, const struct nl_operands *operands, const void *options) {
    Nodelink__V1__ChangeAccessRequest request = NODELINK__V1__CHANGE_ACCESS_REQUEST__INIT;
    (void)options;
    request.remove_role = operands->items[0];
    return nl_access_take_away(cli, &request, "role", operands->items[0]);
}

const struct nl_command NL_CMD_ROLE_ADD = {
    .name = "role add",
    .operands = "NAME [-- CMD ARG...]",
    .required_flags = "--verb VERB",
    .summary = "Create or replace a custom role",
    .details =
        "The roles viewer, operator and admin are built in. A user has the combined permissions of "
        "all assigned roles.\n"
        "\n"
        "With a command after --, the role allows exactly that command and no other. With --job, "
        "the role allows only that saved job, and the user can set the parameters that the job "
        "declares. A role with a command or a job can have only the permissions view, output, run "
        "and cancel. A role with the permission admin cannot be restricted.\n",
    .examples =
        "# Read-only access to the web servers\n"
        "nodelink role add web-viewer --verb view,output --label role=web\n"
        "# Allow one command\n"
        "nodelink role add reload --verb run --label role=web -- systemctl reload nginx\n"
        "# Allow one saved job\n"
        "nodelink role add backup --verb run --job backup\n",
    .args = ADD_ARGS,
    .options_size = sizeof(struct options),
    .min = 1,
    .max = 1,
    .takes_command = true,
    .run = run_add,
};

const struct nl_command NL_CMD_ROLE_LIST = {
    .name = "role list",
    .operands = "",
    .summary = "List roles and their permissions",
    .examples = "nodelink role list\n",
    .args = NL_NO_ARGS,
    .run = run_list,
};

const struct nl_command NL_CMD_ROLE_REMOVE = {
    .name = "role remove",
    .operands = "NAME",
    .summary = "Remove a role that is not assigned to any user",
    .examples = "nodelink role remove reload\n",
    .args = NL_NO_ARGS,
    .min = 1,
    .max = 1,
    .run = run_remove,
};
