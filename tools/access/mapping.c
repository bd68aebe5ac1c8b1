// The commands `role map`, `role unmap` and `role mappings`, which manage the roles that single
// sign-on groups grant.
#include <stdio.h>

#include "common/json/view.h"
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

static json_t *mapping_to_json(const Nodelink__V1__GroupMapping *mapping) {
    return json_pack("{s:o, s:o}", "group", nl_output_string(mapping->group), "roles",
                     nl_json_strings(mapping->roles, mapping->n_roles));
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

static void add_mappings(const Nodelink__V1__ListAccessReply *reply, struct nl_table *table,
                         json_t *list) {
    char roles[1024];
    for (size_t i = 0; i < reply->n_mappings; i++) {
        const Nodelink__V1__GroupMapping *mapping = reply->mappings[i];
        json_array_append_new(list, mapping_to_json(mapping));
        nl_access_join(mapping->roles, mapping->n_roles, ",", roles, sizeof roles);
        nl_table_add(table, "%s", mapping->group);
        nl_table_add(table, "%s", roles);
    }
}

static int run_list(struct nl_cli *cli, const struct nl_operands *operands, const void *options) {
    static const char *const TITLES[] = {"GROUP", "ROLES", NULL};
    (void)operands;
    (void)options;
    return nl_access_print_list(cli, TITLES, add_mappings);
}

const struct nl_command NL_CMD_ROLE_MAP = {
    .name = "role map",
    .operands = "SSO-GROUP",
    .required_flags = "--role ROLE",
    .summary = "Give roles to the members of a single sign-on group",
    .details =
        "SSO-GROUP must exactly match the group's name in the identity provider's ID tokens. The "
        "group's members can then log in without being added as users. If the group already had "
        "roles, the roles in --role replace them immediately, even for logged-in members. If it "
        "had none, its members get the roles at their next login.\n"
        "\n"
        "If the group comes from an issuer in the node setting jwt-other-issuers, such as a CI "
        "service, write ISSUER#GROUP. ISSUER is the issuer's URL.\n",
    .examples =
        "nodelink role map sre --role admin\n"
        "nodelink role map 'Support Team' --role viewer\n"
        "nodelink role map 'https://gitlab.com#46573' --role operator\n",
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
    .args = NL_NO_ARGS,
    .min = 1,
    .max = 1,
    .run = run_unmap,
};

const struct nl_command NL_CMD_ROLE_MAPPINGS = {
    .name = "role mappings",
    .operands = "",
    .summary = "List single sign-on groups and their roles",
    .examples = "nodelink role mappings\n",
    .args = NL_NO_ARGS,
    .run = run_list,
};
