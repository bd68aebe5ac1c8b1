// `nodelink group`: named sets of agents, written as "@NAME" in any selector.
#include <stdio.h>
#include <string.h>

#include "tools/core/commands.h"
#include "tools/core/definitions.h"
#include "tools/core/remove.h"
#include "tools/core/view.h"
#include "tools/core/warnings.h"
#include "tools/select/select.h"

typedef Nodelink__V1__GroupSet Group;

static int run_set(struct nl_cli *cli, const struct nl_operands *operands, const void *options) {
    Nodelink__V1__SetGroupRequest request = NODELINK__V1__SET_GROUP_REQUEST__INIT;
    Group group = NODELINK__V1__GROUP_SET__INIT;
    int rc = NL_EXIT_OK;
    (void)options;
    group.name = operands->items[0];
    group.selection = operands->items[1];
    if (group.selection[0] == '\0') {
        return nl_cli_usage(cli, "no agents given; example: nodelink group set %s 'web-[01-20]'",
                            group.name);
    }
    group.no_warn = (char **)cli->no_warn.items;
    group.n_no_warn = cli->no_warn.count;
    request.group = &group;
    rc = nl_warnings_check_definition(cli, &group.base, NULL);
    if (rc != NL_EXIT_OK) {
        return rc;
    }
    ProtobufCMessage *message =
        nl_cli_change_idempotent(cli, "SetGroup", &request.base, "set the group", &rc);
    const Nodelink__V1__SetGroupReply *reply = (const void *)message;
    if (reply != NULL) {
        nl_definition_result(
            cli, NL_KIND_GROUP, group.name, reply->report, false,
            json_pack("{s:s, s:b}", "name", group.name, "existed", (int)reply->existed));
    }
    nl_rpc_message_free(message);
    return rc;
}

static int run_remove(struct nl_cli *cli, const struct nl_operands *operands, const void *options) {
    Nodelink__V1__SetGroupRequest request = NODELINK__V1__SET_GROUP_REQUEST__INIT;
    Group group = NODELINK__V1__GROUP_SET__INIT;
    (void)options;
    group.name = operands->items[0];
    request.group = &group;
    Nodelink__V1__ConfigChange change = NODELINK__V1__CONFIG_CHANGE__INIT;
    change.group = &request;
    return nl_remove(cli, &(struct nl_removal){.method = "SetGroup",
                                               .request = &request.base,
                                               .verb = "remove",
                                               .kind = "group",
                                               .name = group.name,
                                               .key = "name",
                                               .change = &change});
}

static int run_list(struct nl_cli *cli, const struct nl_operands *operands, const void *options) {
    static const char *const titles[] = {"NAME", "AGENTS", "SET BY", NULL};
    Nodelink__V1__ListGroupsRequest request = NODELINK__V1__LIST_GROUPS_REQUEST__INIT;
    int rc = NL_EXIT_OK;
    (void)options;
    (void)operands;
    ProtobufCMessage *message =
        nl_cli_read(cli, "ListGroups", &request.base, "list the groups", &rc);
    const Nodelink__V1__ListGroupsReply *reply = (const void *)message;
    struct nl_table table;
    uint64_t n = 0;
    nl_table_init(&table, titles);
    for (size_t i = 0; reply != NULL && i < reply->n_groups; i++) {
        const Group *group = reply->groups[i];
        if (!nl_output_is_text(cli)) {
            nl_output_print_item(nl_json_group(group), &n);
            continue;
        }
        nl_warnings_show_definition(cli, "group", group->name, &group->base);
        nl_table_add(&table, "%s", group->name);
        nl_table_add_cut(&table, group->selection, 100);
        nl_table_add(&table, "%s", group->set_by);
    }
    if (reply != NULL) {
        nl_table_sort(&table);
        nl_output_end_list(cli, n, &table);
    }
    nl_table_close(&table);
    nl_rpc_message_free(message);
    return rc;
}

// Shows the group's current members.
static int run_show(struct nl_cli *cli, const struct nl_operands *operands, const void *options) {
    char selection[256];
    struct nl_selected chosen;
    if (*(const bool *)options) {
        return nl_definition_show(cli, NL_KIND_GROUP, operands->items[0]);
    }
    snprintf(selection, sizeof selection, "@%s", operands->items[0]);
    const struct nl_wanted wanted = {.selection = selection};
    int rc = nl_select_single(cli, &wanted, &chosen);
    rc = nl_selected_exit(&chosen, rc);
    json_t *ids = json_array();
    for (size_t i = 0; rc == NL_EXIT_OK && i < chosen.n; i++) {
        if (!nl_output_is_text(cli)) {
            json_array_append_new(ids, json_string(chosen.ids[i]));
        } else {
            puts(chosen.ids[i]);
        }
    }
    if (rc == NL_EXIT_OK && !nl_output_is_text(cli)) {
        nl_output_print(json_pack("{s:s, s:O}", "name", operands->items[0], "agents", ids));
    }
    json_decref(ids);
    nl_selected_close(&chosen);
    return rc;
}

const struct nl_command NL_CMD_GROUP_SET = {
    .name = "group set",
    .operands = "NAME AGENTS",
    .summary = "Create or replace a named group of agents",
    .details =
        "Use the group as @NAME in any selector. The group stores the selector AGENTS, so its "
        "members are the agents that match at the time of each use. A group cannot contain other "
        "groups.\n",
    .examples =
        "nodelink group set web 'role=web,!web-07'\n"
        "nodelink run '@web,&zone=eu' -- uptime\n",
    .args = NL_NO_ARGS,
    .min = 2,
    .max = 2,
    .run = run_set,
};

const struct nl_command NL_CMD_GROUP_LIST = {
    .name = "group list",
    .operands = "",
    .summary = "List groups and their selectors",
    .examples = "nodelink group list\n",
    .args = NL_NO_ARGS,
    .run = run_list,
};

const struct nl_command NL_CMD_GROUP_SHOW = {
    .name = "group show",
    .operands = "NAME",
    .summary = "List the current members of a group",
    .examples = "nodelink group show web\n",
    .args = NL_DEFINITION_ARGS,
    .options_size = sizeof(bool),
    .min = 1,
    .max = 1,
    .run = run_show,
};

const struct nl_command NL_CMD_GROUP_REMOVE = {
    .name = "group remove",
    .operands = "NAME",
    .summary = "Remove a group; its agents are not affected",
    .examples = "nodelink group remove web\n",
    .args = NL_NO_ARGS,
    .min = 1,
    .max = 1,
    .run = run_remove,
};
