// The commands `role map`, `role unmap` and `role mappings`, which manage the roles that single
// sign-on groups grant.
#include <stdio.h>

#include "tools/access/access.h"
#include "tools/core/commands.h"
#include "tools/core/remove.h"

struct options {
    struct nl_arg_list roles;
};

static const struct nl_arg MAP_ARGS[] = {
    {"role", 'r', NL_ARG_LIST, offsetof(struct options, roles), "ROLE[,...]", NULL,
     "Roles that the members of the group receive"},
    {0},
};
static const struct nl_arg NO_ARGS[] = {{0}};

static json_t *mapping_to_json(const Nodelink__V1__GroupMapping *mapping) {
    return json_pack("{s:o, s:o}", "group", nl_output_string(mapping->group), "roles",
                     nl_access_texts(mapping->roles, mapping->n_roles));
}

static int set_mapping(const struct nl_cli *cli, char *group, const struct nl_access_words *roles) {
    Nodelink__V1__ChangeAccessRequest request = NODELINK__V1__CHANGE_ACCESS_REQUEST__INIT;
    Nodelink__V1__GroupMapping mapping = NODELINK__V1__GROUP_MAPPING__INIT;
    if (roles->count == 0) {
        return nl_cli_usage(cli, "--role is required: name the roles of group %s", group);
    }
    mapping.group = group;
    mapping.n_roles = roles->count;
    mapping.roles = roles->items;
    request.set_mapping = &mapping;
    return nl_access_save(cli, &request, NL_KIND_MAPPING, group, mapping_to_json(&mapping));
}

static int run_map(struct nl_cli *cli, const struct nl_operands *operands, const void *options) {
    const struct options *o = options;
    struct nl_access_words roles;
    int rc = nl_access_split(&o->roles, &roles) ? set_mapping(cli, operands->items[0], &roles)
                                                : NL_EXIT_FAILED;
    nl_access_words_close(&roles);
    return rc;
}

static int run_unmap(struct nl_cli *cli, const struct nl_operands *operands, const void *options) {
    Nodelink__V1__ChangeAccessRequest request = NODELINK__V1__CHANGE_ACCESS_REQUEST__INIT;
    Nodelink__V1__GroupMapping mapping = NODELINK__V1__GROUP_MAPPING__INIT;
    (void)options;
    mapping.group = operands->items[0];
    request.set_mapping = &mapping;
    return nl_remove(cli, &(struct nl_removal){.method = "ChangeAccess",
                                               .request = &request.base,
                                               .verb = "remove",
                                               .kind = "mapping of group",
                                               .name = mapping.group,
                                               .key = "group"});
}

static void print_table(const Nodelink__V1__ListAccessReply *reply) {
    static const char *const TITLES[] = {"GROUP", "ROLES", NULL};
    struct nl_table table;
    char roles[1024];
    nl_table_init(&table, TITLES);
    for (size_t i = 0; i < reply->n_mappings; i++) {
        const Nodelink__V1__GroupMapping *mapping = reply->mappings[i];
        nl_access_join(mapping->roles, mapping->n_roles, ",", roles, sizeof roles);
        nl_table_add(&table, "%s", mapping->group);
        nl_table_add(&table, "%s", roles);
    }
    nl_table_print(&table, stdout);
    nl_table_close(&table);
}

static int run_list(struct nl_cli *cli, const struct nl_operands *operands, const void *options) {
    int rc = NL_EXIT_OK;
    (void)operands;
    (void)options;
    Nodelink__V1__ListAccessReply *reply = nl_access_list(cli, &rc);
    if (reply != NULL && !nl_output_is_text(cli)) {
        json_t *list = json_array();
        for (size_t i = 0; i < reply->n_mappings; i++) {
            json_array_append_new(list, mapping_to_json(reply->mappings[i]));
        }
        nl_output_print(list);
    } else if (reply != NULL) {
        print_table(reply);
    }
    nl_rpc_message_free(reply != NULL ? &reply->base : NULL);
    return rc;
}

const struct nl_command NL_CMD_ROLE_MAP = {
    .name = "role map",
    .operands = "SSO-GROUP",
    .summary = "Give roles to the members of a single sign-on group",
    .details =
        "SSO-GROUP must exactly match the name in the identity provider's ID tokens. The group's "
        "members can then log in without being added as users. The roles replace the group's "
        "previous roles immediately, even for logged-in members.\n\n"
        "For a group of one of the nodes' jwt-other-issuers, write ISSUER#GROUP.\n",
    .examples =
        "nodelink role map sre --role admin\n"
        "nodelink role map 'Support Team' --role viewer\n"
        "nodelink role map 'https://gitlab.com#acme/site' --role operator\n",
    .args = MAP_ARGS,
    .options_size = sizeof(struct options),
    .min = 1,
    .max = 1,
    .run = run_map,
};

const struct nl_command NL_CMD_ROLE_UNMAP = {
    .name = "role unmap",
    .operands = "SSO-GROUP",
    .summary = "Remove the roles of a single sign-on group",
    .details = "Members who are left without a role are logged out, and their schedules fail.\n",
    .examples = "nodelink role unmap sre\n",
    .args = NO_ARGS,
    .min = 1,
    .max = 1,
    .run = run_unmap,
};

const struct nl_command NL_CMD_ROLE_MAPPINGS = {
    .name = "role mappings",
    .operands = "",
    .summary = "List single sign-on groups and their roles",
    .examples = "nodelink role mappings\n",
    .args = NO_ARGS,
    .run = run_list,
};
