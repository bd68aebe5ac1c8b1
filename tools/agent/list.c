#include <stdlib.h>
#include <string.h>

#include "common/base/buf.h"
#include "common/base/err.h"
#include "common/health/refused.h"
#include "common/proto/names.h"
#include "common/selector/selector.h"
#include "common/term/escape.h"
#include "tools/agent/ansible.h"
#include "tools/core/commands.h"
#include "tools/select/agents.h"
#include "tools/select/select.h"

#define STATES "connected, disconnected, unreachable, lost, never_connected, paused"

// Bit 0 of the state filter selects paused agents. It is free because the connection states are
// numbered from 1.
enum { PAUSED_BIT = 1 };

struct options {
    struct nl_arg_list labels, states;
    uint64_t limit;
    bool stale;
    struct nl_arg_list hosts_from;
};

static const struct nl_arg ARGS[] = {
    {"label", 'l', NL_ARG_LIST, offsetof(struct options, labels), "KEY=VALUE", NULL,
     "Show only agents with this label; a=1,b=2 requires both"},
    {"state", 's', NL_ARG_LIST, offsetof(struct options, states), "STATE", NULL,
     "Show only agents in this state: " STATES},
    {"limit", 'n', NL_ARG_U64, offsetof(struct options, limit), "N", "0",
     "Show at most N agents; 0 shows all"},
    NL_HOSTS_FROM_ARG(struct options),
    NL_STALE_ARG(struct options),
    {0},
};

struct listing {
    json_t *json;
    struct nl_ansible *ansible;
    bool stale;
    uint64_t left;
    bool more;                   // an agent matched after the limit was reached
    unsigned states;             // PAUSED_BIT, and a bit for each connection state; 0: any
    struct nl_selector *choose;  // client-side filter; NULL if the node filters
    struct nl_table table;
    struct nl_buf warnings;  // lines
};

static int warn_if_identity_shared(struct nl_buf *to, const Nodelink__V1__Agent *agent) {
    char text[NL_SHARED_TEXT];
    nl_agent_shared_text(agent, text);
    if (text[0] == '\0') {
        return NL_OK;
    }
    char *shown = nl_text_escaped(text);
    int rv =
        shown != NULL ? nl_buf_printf(to, "nodelink: agent %s: %s\n", agent->id, shown) : NL_ENOMEM;
    free(shown);
    return rv;
}

static void warn_of_refused_hosts(void *user, const Nodelink__V1__ListAgentsReply *reply) {
    struct listing *to = user;
    json_t *notes = nl_refused_notes(reply->refused_agents, reply->n_refused_agents);
    for (size_t i = 0; i < json_array_size(notes); i++) {
        char *shown = nl_text_escaped(json_string_value(json_array_get(notes, i)));
        if (shown != NULL) {
            (void)nl_buf_printf(&to->warnings, "nodelink: %s\n", shown);
        }
        free(shown);
    }
    json_decref(notes);
}

static int parse_states(const struct nl_cli *cli, const struct nl_arg_list *list, unsigned *ret) {
    for (size_t i = 0; i < list->count; i++) {
        const char *at = list->items[i];
        do {
            char name[32];
            int len = (int)strcspn(at, ",");
            snprintf(name, sizeof name, "%.*s", len, at);
            int number = nl_number_of(nl_connection_names, name);
            if (number == 0 && strcasecmp(name, "paused") != 0) {
                return nl_cli_usage(cli, "unknown state '%.*s'; valid states are " STATES, len, at);
            }
            *ret |= number > 0 ? 1U << number : PAUSED_BIT;
            at += len;
        } while (*at++ == ',');
    }
    return NL_EXIT_OK;
}

static bool has_state(unsigned states, const Nodelink__V1__Agent *agent) {
    unsigned number = (unsigned)agent->connection;
    return states == 0 || (number > 0 && number < 32 && (states >> number & 1U) != 0) ||
           (agent->paused[0] != '\0' && (states & PAUSED_BIT) != 0);
}

static int add_agent(void *user, const Nodelink__V1__Agent *agent) {
    struct listing *to = user;
    const struct nl_selector_agent asked = {
        .id = agent->id, .labels = agent->labels, .n_labels = agent->n_labels};
    if (!has_state(to->states, agent) ||
        (to->choose != NULL && !nl_selector_takes(to->choose, &asked))) {
        return to->ansible != NULL ? nl_ansible_add(to->ansible, agent, false) : NL_OK;
    }
    if (to->left == 0) {
        to->more = true;
        return NL_OK;
    }
    to->left--;
    if (to->ansible != NULL) {
        return nl_ansible_add(to->ansible, agent, true);
    }
    if (to->json != NULL) {
        json_t *object = nl_json_agent(agent);
        json_object_set_new(object, "stale", json_boolean(to->stale));
        return json_array_append_new(to->json, object) == 0 ? NL_OK : NL_ENOMEM;
    }
    nl_agent_row(&to->table, agent);
    return warn_if_identity_shared(&to->warnings, agent);
}

static int print_inventory(const struct nl_cli *cli, struct nl_ansible *ansible) {
    json_t *inventory = nl_ansible_finish(ansible, stderr);
    if (inventory == NULL) {
        return nl_cli_fail(cli, &(struct nl_failure){.code = "RESOURCE_EXHAUSTED"},
                           "out of memory");
    }
    nl_output_print(inventory);
    return NL_EXIT_OK;
}

static void print_listing(const struct nl_cli *cli, struct listing *to) {
    if (nl_output_value(cli, json_incref(to->json))) {
        return;
    }
    nl_table_sort(&to->table);
    nl_table_print(&to->table, stdout);
    fflush(stdout);
    if (to->warnings.len > 0) {
        fwrite(to->warnings.data, 1, to->warnings.len, stderr);
    }
    nl_stale_label(cli, to->stale);
}

// Lists all agents, or those that match --label. An empty result is not an error.
static int list_agents(struct nl_cli *cli, struct nl_client *client, const struct options *o,
                       struct listing *to) {
    struct nl_labels labels;
    struct nl_client_error error;
    const char *bad = "";
    int rc = nl_labels_parse_lists(o->labels.items, o->labels.count, &labels, &bad) == NL_OK
                 ? NL_EXIT_OK
                 : nl_cli_usage(cli, "--label %s is not KEY=VALUE", bad);
    bool one_each = nl_select_one_each(&labels);
    if (!one_each && (to->choose = nl_selector_new()) != NULL) {
        nl_selector_everybody(to->choose);
    }
    for (size_t i = 0; to->choose != NULL && i < labels.count; i++) {
        nl_selector_narrow(to->choose, labels.list[i].key, labels.list[i].value);
    }
    // One agent beyond the limit shows whether the list is complete.
    bool limited = one_each && to->states == 0 && o->limit > 0;
    const struct nl_agents_query query = {.labels = one_each ? &labels : NULL,
                                          .limit = limited ? o->limit + 1 : 0,
                                          .timeout_ms = cli->timeout_ms,
                                          .stale = o->stale,
                                          .on_page = warn_of_refused_hosts};
    if (rc == NL_EXIT_OK && !nl_agents_each(client, &query, add_agent, to, &error)) {
        rc = nl_cli_fail_call(cli, &error, "list agents");
    }
    nl_selector_free(to->choose);
    nl_labels_close(&labels);
    return rc;
}

static int run_agent_list(struct nl_cli *cli, const struct nl_operands *operands,
                          const void *options) {
    const struct options *o = options;
    unsigned states = 0;
    if (parse_states(cli, &o->states, &states) != NL_EXIT_OK) {
        return NL_EXIT_USAGE;
    }
    struct listing to = {.json = !nl_output_is_text(cli) ? json_array() : NULL,
                         .ansible = nl_output_is_ansible(cli) ? nl_ansible_new() : NULL,
                         .states = states,
                         .stale = o->stale,
                         .left = o->limit > 0 ? o->limit : UINT64_MAX};
    struct nl_client *client = nl_cli_shared_client(cli);
    int rc = NL_EXIT_FAILED;
    nl_table_init(&to.table, NL_AGENT_TITLES);
    if (client != NULL && (operands->count > 0 || o->hosts_from.count > 0)) {
        struct nl_selected chosen = {};
        const struct nl_wanted wanted = {.selection = operands->items[0],
                                         .labels = &o->labels,
                                         .hosts_from = o->hosts_from,
                                         .gone = states != 0,
                                         .read_only = true,
                                         .stale = o->stale,
                                         .each = add_agent,
                                         .user = &to};
        rc = nl_selected_exit(&chosen, nl_select_agents(cli, client, &wanted, &chosen));
        nl_selected_close(&chosen);
    } else if (client != NULL) {
        rc = list_agents(cli, client, o, &to);
    }
    if (rc == NL_EXIT_OK && to.ansible != NULL) {
        rc = print_inventory(cli, to.ansible);
    } else if (rc == NL_EXIT_OK) {
        print_listing(cli, &to);
    }
    if (rc == NL_EXIT_OK && to.more) {
        nl_output_limit_notice(cli, o->limit, "agents");
    }
    json_decref(to.json);
    nl_ansible_free(to.ansible);
    nl_buf_close(&to.warnings);
    nl_table_close(&to.table);
    return rc;
}

const struct nl_command NL_CMD_AGENT_LIST = {
    .name = "agent list",
    .alias = "agents",
    .operands = "[AGENTS]",
    .summary = "List agents, or preview a selector",
    .details =
        "AGENTS is a selector: terms separated by commas, in any order. Quote it to protect it "
        "from the shell. The main kinds of terms are:\n"
        "  web-1        One agent\n"
        "  web-[01-20]  A range\n"
        "  db*          A pattern; * matches any text and ? one character\n"
        "  role=web     Agents with this label\n"
        "  .cpus>=8     A comparison with a fact that the host reports: .os, .os_version, .kernel, "
        ".arch, .cpus, .memory, .uptime, .version or .supervisor_version\n"
        "  .state=lost  Agents in this state\n"
        "  @web         The agents of a group\n"
        "  !TERM        Exclude these agents\n"
        "  &TERM        Keep only agents that also match TERM\n"
        "\n"
        "The VERSION column shows the version of the agent's link process, which connects to the "
        "nodes. The NOTE column shows why an agent is paused or disconnected. It also reports disk "
        "errors, a supervisor process that still needs a restart, and a configuration file that "
        "the agent rejected. An outdated agent is older than 0.5.0, and runs only plain commands "
        "until you run 'nodelink agent upgrade'. '-o ansible' prints a dynamic inventory for "
        "Ansible, with a group for each label.\n",
    .examples =
        "nodelink agent list\n"
        "nodelink agent list 'role=web,&zone=eu,!web-07'\n"
        "nodelink agent list --state paused --state lost\n",
    .args = ARGS,
    .options_size = sizeof(struct options),
    .max = 1,
    .has_ansible_output = true,
    .run = run_agent_list,
};
