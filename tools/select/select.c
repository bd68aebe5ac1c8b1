#include "tools/select/select.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/buf.h"
#include "common/base/clock.h"
#include "common/base/err.h"
#include "common/base/text.h"
#include "common/json/definition.h"
#include "common/mistakes/stored.h"
#include "common/proto/messages.h"
#include "common/selector/selector.h"
#include "common/selector/trust.h"
#include "tools/core/warnings.h"
#include "tools/select/agents.h"
#include "tools/select/inventory.h"

enum { SHOWN_MAX = 200 };

struct search {
    struct nl_cli *cli;
    const struct nl_wanted *wanted;
    struct nl_selector *choose;
    struct nl_labels labels;
    struct nl_inventory *inventory;  // loaded from --hosts-from; owned
    // all agents, sorted by strcmp; fetched only if an inventory host has a port
    struct nl_selected known;
    bool listed;
    struct nl_selected seen;  // with the cluster's groups: the listed agents, sorted by strcmp
    bool bad_group;           // a group of the inventory cannot be used; already reported
    struct nl_buf group;      // the result of the last group lookup
    json_t *used_groups;      // the inventory groups that the selector names, with their hosts
    bool no_memory;
    bool has_cluster_group;
    struct nl_selected *chosen;
    struct nl_client *client;
    ProtobufCMessage *groups;  // the cluster's groups; owned; NULL: not fetched yet
    // a call to the cluster failed, and the error was printed
    bool no_answer;
    bool starts_from_all;  // the selector only narrows, and --label selects
    // The error for the first agent that is refused because it matches only by labels that it
    // declares itself. Empty if there is no such agent.
    char untrusted[NL_SELECTOR_TRUST_WHY];
    size_t n_without_facts;         // agents skipped because they report no facts
    char without_facts[SHOWN_MAX];  // the name of the first such agent
    size_t n_with_bash;             // selected agents whose /bin/sh is bash
};

static int report_no_memory(const struct nl_cli *cli) {
    return nl_cli_usage(cli, "out of memory");
}

// ---- what was typed --------------------------------------------------------

static int parse_selector(struct search *s) {
    const char *text = s->wanted->selection;
    struct nl_selector_error error;
    int rv = text != NULL ? nl_selector_add(s->choose, text, &error) : NL_OK;
    if (s->no_answer) {
        return NL_EXIT_CLUSTER;
    }
    if (s->bad_group) {
        return NL_EXIT_USAGE;
    }
    if (rv == NL_EINVAL) {
        return nl_cli_usage(s->cli, "selector '%.*s', character %zu: %s", SHOWN_MAX, text,
                            error.at + 1, error.text);
    }
    return rv == NL_OK ? NL_EXIT_OK : report_no_memory(s->cli);
}

static int read_labels(struct search *s) {
    const struct nl_arg_list *given = s->wanted->labels;
    const char *bad = "";
    int rv =
        given != NULL ? nl_labels_parse_lists(given->items, given->count, &s->labels, &bad) : NL_OK;
    if (rv == NL_EINVAL) {
        return nl_cli_usage(s->cli, "--label %s is not KEY=VALUE", bad);
    }
    for (size_t i = 0; rv == NL_OK && i < s->labels.count; i++) {
        rv = nl_selector_narrow(s->choose, s->labels.list[i].key, s->labels.list[i].value);
    }
    return rv == NL_OK ? NL_EXIT_OK : report_no_memory(s->cli);
}

static int report_inventory_error(const struct search *s, int rv) {
    return s->no_answer ? NL_EXIT_CLUSTER
           : rv == NL_EINVAL
               ? nl_cli_usage(s->cli, "--hosts-from: %s", nl_inventory_error(s->inventory))
               : report_no_memory(s->cli);
}

static const char *find_inventory_group(void *user, const char *name) {
    struct search *s = user;
    nl_buf_clear(&s->group);
    int rv = s->bad_group ? NL_ENOTFOUND : nl_inventory_hosts(s->inventory, name, &s->group);
    if (rv != NL_OK && rv != NL_ENOTFOUND) {
        s->bad_group = true;
        report_inventory_error(s, rv);
    }
    return rv == NL_OK ? (const char *)s->group.data : NULL;
}

static const char *find_selected_group(void *user, const char *name) {
    struct search *s = user;
    const char *hosts = find_inventory_group(s, name);
    if (hosts != NULL && json_object_set_new(s->used_groups, name, json_string(hosts)) != 0) {
        s->no_memory = true;
    }
    return hosts;
}

static bool fetch_cluster_groups(struct search *s) {
    Nodelink__V1__ListGroupsRequest request = NODELINK__V1__LIST_GROUPS_REQUEST__INIT;
    const struct nl_client_call call = {
        .method = "ListGroups", .request = &request.base, .stale = s->wanted->stale};
    struct nl_client_error error;
    s->groups = nl_cli_try(s->cli, s->client, &call, &error);
    if (s->groups != NULL) {
        return true;
    }
    s->no_answer = true;
    s->chosen->unreachable = error.unreachable;
    nl_cli_fail_call(s->cli, &error, "list the groups");
    return false;
}

static const char *find_cluster_group(void *user, const char *name) {
    struct search *s = user;
    if (s->no_answer || s->bad_group || (s->groups == NULL && !fetch_cluster_groups(s))) {
        return NULL;
    }
    const Nodelink__V1__GroupSet *group =
        (const void *)nl_definition_find(NL_KIND_GROUP, s->groups, name);
    s->has_cluster_group = s->has_cluster_group || group != NULL;
    return group != NULL ? group->selection : NULL;
}

static int append_id(void *user, const Nodelink__V1__Agent *agent) {
    struct nl_selected *to = user;
    if ((to->n & (to->n - 1)) == 0) {
        char **ids = realloc(to->ids, (to->n == 0 ? 1 : 2 * to->n) * sizeof *ids);
        if (ids == NULL) {
            return NL_ENOMEM;
        }
        to->ids = ids;
    }
    to->ids[to->n] = strdup(agent->id);
    if (to->ids[to->n] == NULL) {
        return NL_ENOMEM;
    }
    to->n++;
    return NL_OK;
}

static int has_agent(void *user, const char *name, bool *ret_found) {
    struct search *s = user;
    struct nl_client_error error;
    const struct nl_agents_query query = {.timeout_ms = s->cli->timeout_ms,
                                          .stale = s->wanted->stale};
    if (!s->listed && !nl_agents_each(s->client, &query, append_id, &s->known, &error)) {
        s->no_answer = true;
        s->chosen->unreachable = error.unreachable;
        nl_cli_fail_call(s->cli, &error, "list the agents");
        return NL_EIO;
    }
    s->listed = true;
    *ret_found = s->known.n > 0 && bsearch(&name, s->known.ids, s->known.n, sizeof *s->known.ids,
                                           nl_text_compare) != NULL;
    return NL_OK;
}

static void print_warning(void *user, const char *text) {
    const struct search *s = user;
    nl_cli_confirm(s->cli, "nodelink: note: %s", text);
}

static int load_hosts_file(struct search *s) {
    const struct nl_arg_list *paths = &s->wanted->hosts_from;
    if (paths->count == 0) {
        return NL_EXIT_OK;
    }
    s->inventory = nl_inventory_new(&(struct nl_inventory_hooks){has_agent, print_warning, s});
    int rv = s->inventory != NULL ? NL_OK : NL_ENOMEM;
    for (size_t i = 0; rv == NL_OK && i < paths->count; i++) {
        rv = nl_inventory_load(s->inventory, paths->items[i]);
    }
    if (rv != NL_OK) {
        return report_inventory_error(s, rv);
    }
    const char *all = find_inventory_group(s, "all");
    if (all != NULL && *all == '\0') {
        return nl_cli_usage(s->cli, "--hosts-from: %s lists no agents",
                            strcmp(paths->items[0], "-") == 0 ? "standard input" : paths->items[0]);
    }
    s->used_groups = json_object();
    nl_selector_groups(s->choose, find_selected_group, s);
    return all != NULL ? NL_EXIT_OK : NL_EXIT_USAGE;
}

// Limits the selection to the hosts from --hosts-from. Without another selector, selects all of
// those hosts.
static int apply_hosts_file(struct search *s, bool chosen) {
    struct nl_selector_error error;
    const char *all = find_inventory_group(s, "all");
    if (all == NULL) {
        return NL_EXIT_USAGE;
    }
    int rv = chosen ? nl_selector_limit(s->choose, all, &error)
                    : nl_selector_add(s->choose, all, &error);
    if (rv == NL_EINVAL) {
        return nl_cli_usage(s->cli, "--hosts-from: %s", error.text);
    }
    return rv == NL_OK ? NL_EXIT_OK : report_no_memory(s->cli);
}

static int parse_selection_options(struct search *s) {
    const struct nl_wanted *w = s->wanted;
    int rc = read_labels(s);
    rc = rc == NL_EXIT_OK ? load_hosts_file(s) : rc;
    rc = rc == NL_EXIT_OK ? parse_selector(s) : rc;
    if (rc != NL_EXIT_OK) {
        return rc;
    }
    bool adds = nl_selector_adds(s->choose);
    if (w->all && adds) {
        return nl_cli_usage(s->cli,
                            "--all selects every agent; combine it only with !TERM to exclude "
                            "agents or &TERM to narrow the selection");
    }
    if (w->hosts_from.count > 0) {
        rc = apply_hosts_file(s, adds || w->all);
        adds = true;
    }
    if (w->all || (!adds && s->labels.count > 0)) {
        nl_selector_everybody(s->choose);
        s->starts_from_all = true;
    } else if (!adds) {
        return nl_cli_usage(
            s->cli,
            "selector '%.*s' only excludes or narrows; to start from all agents, use '*,%.*s'",
            SHOWN_MAX, w->selection, SHOWN_MAX, w->selection);
    }
    return rc;
}

// ---- matching agents -------------------------------------------------------

static int add_agent_if_matching(void *user, const Nodelink__V1__Agent *agent) {
    struct search *s = user;
    const struct nl_selector_agent asked = {.id = agent->id,
                                            .labels = agent->labels,
                                            .n_labels = agent->n_labels,
                                            .presence = nl_presence_of(agent),
                                            .retired = !agent->has_token,
                                            .facts = agent->facts,
                                            .now_ms = nl_clock_wall_ms(),
                                            .version = agent->version};
    if (s->has_cluster_group && append_id(&s->seen, agent) != NL_OK) {
        return NL_ENOMEM;
    }
    if (!nl_selector_takes(s->choose, &asked)) {
        if (nl_selector_lacks_facts(s->choose, &asked) && s->n_without_facts++ == 0) {
            snprintf(s->without_facts, sizeof s->without_facts, "%s", agent->id);
        }
        return NL_OK;
    }
    if (s->wanted->secrets && s->untrusted[0] == '\0') {
        nl_selector_trusts(s->choose, &asked, agent->set_labels, agent->n_set_labels, "secrets",
                           s->untrusted);
    }
    s->n_with_bash += nl_sh_is_bash(agent->facts);
    int rv = append_id(s->chosen, agent);
    return rv == NL_OK && s->wanted->each != NULL ? s->wanted->each(s->wanted->user, agent) : rv;
}

bool nl_select_one_each(const struct nl_labels *labels) {
    bool one = true;
    for (size_t i = 0; one && i < labels->count; i++) {
        for (size_t k = 0; one && k < i; k++) {
            one = strcmp(labels->list[i].key, labels->list[k].key) != 0;
        }
    }
    return one;
}

static void warn_of_unmatched_terms(const struct search *s) {
    char term[SHOWN_MAX];
    for (size_t state = 0;
         nl_output_is_text(s->cli) && nl_selector_idle(s->choose, &state, term, sizeof term);) {
        fprintf(stderr, "nodelink: note: '%s' matches no agent\n", term);
    }
}

static void warn_of_missing_facts(const struct search *s) {
    char more[64] = "";
    if (s->n_without_facts == 0 || !nl_output_is_text(s->cli)) {
        return;
    }
    if (s->n_without_facts > 1) {
        snprintf(more, sizeof more, " and %zu more", s->n_without_facts - 1);
    }
    fprintf(stderr,
            "nodelink: note: skipping agents whose host facts are not known: %s%s. An agent "
            "reports them when it connects, once it is upgraded.\n",
            s->without_facts, more);
}

static struct nl_mistakes begin_mistakes(const struct search *s) {
    return s->wanted->mistakes != NULL ? *s->wanted->mistakes : nl_warnings_begin(s->cli);
}

static int check_result(const struct search *s, struct nl_client *client) {
    static const struct nl_failure nobody = {
        .code = "NOT_FOUND", .outcome = "failed", .next = "nodelink agent list shows the agents"};
    static const struct nl_failure not_excluded = {
        .code = "NOT_FOUND",
        .outcome = "failed",
        .next =
            "nodelink agent list shows the agents; to exclude a host that has no agent, add "
            "--no-warn unknown-exclusion"};
    const char *name;
    if ((begin_mistakes(s).silenced & NL_RULE_BIT(NL_RULE_UNKNOWN_EXCLUSION)) != 0) {
        nl_selector_allow_unknown_exclusions(s->choose);
    }
    size_t unknown = nl_selector_unknown(s->choose, &name);
    warn_of_missing_facts(s);
    if (unknown > 0) {
        char more[64] = "";
        if (unknown > 1) {
            snprintf(more, sizeof more, ", and %zu more names are unknown", unknown - 1);
        }
        nl_cli_fail(s->cli, nl_selector_needs_excluded(s->choose, name) ? &not_excluded : &nobody,
                    "no agent is called %s%s", name, more);
        if (nl_output_is_text(s->cli)) {
            nl_agents_suggest(client, name);
        }
    } else if (s->chosen->n == 0) {
        const char *more = s->wanted->nobody;
        nl_cli_fail(s->cli, &nobody, "no agent matches%s%s", more != NULL ? ", and " : "",
                    more != NULL ? more : "");
    } else {
        warn_of_unmatched_terms(s);
        return NL_EXIT_OK;
    }
    return NL_EXIT_AGENT;
}

static int find_matching_agents(struct search *s, struct nl_client *client) {
    struct nl_client_error error;
    // Let the node filter by label only if there is no selector or host list, because named agents
    // must be found whatever their labels are.
    bool plain = s->wanted->selection == NULL && s->wanted->hosts_from.count == 0;
    const struct nl_agents_query query = {
        .labels = plain && nl_select_one_each(&s->labels) ? &s->labels : NULL,
        .timeout_ms = s->cli->timeout_ms,
        .stale = s->wanted->stale,
        .selector = nl_selector_export(s->choose)};
    bool listed = nl_agents_each(client, &query, add_agent_if_matching, s, &error);
    free(query.selector);
    if (!listed) {
        s->chosen->unreachable = error.unreachable;
        nl_cli_fail_call(s->cli, &error, "list the agents");
        return NL_EXIT_CLUSTER;
    }
    if (s->untrusted[0] != '\0') {
        nl_cli_error(s->cli, "PERMISSION_DENIED", NULL, "not allowed: %s", s->untrusted);
        return NL_EXIT_CLUSTER;
    }
    if (s->chosen->n > 0) {
        qsort(s->chosen->ids, s->chosen->n, sizeof *s->chosen->ids, nl_selector_compare);
    }
    return check_result(s, client);
}

static const Nodelink__V1__GroupSet *find_stored_group(const void *user, const char *name) {
    const struct search *s = user;
    return json_object_get(s->used_groups, name) == NULL
               ? (const void *)nl_definition_find(NL_KIND_GROUP, s->groups, name)
               : NULL;
}

// The list includes each agent that a group names.
static bool was_listed(const void *user, const char *id) {
    const struct nl_selected *seen = &((const struct search *)user)->seen;
    return seen->n > 0 && bsearch(&id, seen->ids, seen->n, sizeof id, nl_text_compare) != NULL;
}

static struct nl_selector_agent get_chosen(const void *user, size_t index) {
    return (struct nl_selector_agent){.id = ((const struct search *)user)->chosen->ids[index]};
}

// The node gets only the list of hosts, so it cannot check the groups that have selected them.
static void check_groups(const struct search *s, struct nl_mistakes *found) {
    const struct nl_stored_view view = {.user = s,
                                        .group = find_stored_group,
                                        .has_agent = was_listed,
                                        .n_hosts = s->chosen->n,
                                        .host = get_chosen,
                                        .ids_only = true};
    struct nl_stored group;
    if (!s->has_cluster_group ||
        !nl_stored_group_is_refused(&view, s->wanted->selection, found->silenced, &group)) {
        return;
    }
    for (size_t i = 0; i < group.found.count; i++) {
        const struct nl_mistake *m = &group.found.items[i];
        char text[NL_MISTAKE_TEXT_SIZE], fix[NL_MISTAKE_TEXT_SIZE];
        nl_text_format(text, sizeof text, "group %s: %s", group.name, m->text);
        nl_text_format(fix, sizeof fix, "%s (nodelink group edit %s --on)", m->fix, group.name);
        nl_mistakes_add(found, m->rule, m->level, m->field, text, fix);
    }
}

static int report_mistakes(const struct search *s) {
    const struct nl_wanted *w = s->wanted;
    struct nl_mistakes found = begin_mistakes(s);
    if (w->selection != NULL && !w->stored) {
        nl_mistakes_of_selector(w->selection, &found);
        check_groups(s, &found);
    }
    if (s->n_with_bash == s->chosen->n) {
        nl_mistakes_remove(&found, NL_RULE_BASH_SYNTAX);
    }
    return nl_warnings_report(s->cli, &found, w->read_only ? NL_WARN_OF_READ : NL_WARN_OF_WORK);
}

// Inventory groups always match the same hosts, so a selector with those and no labels stays empty.
static int describe_selector(const struct search *s) {
    Nodelink__V1__RunSelector selector = NODELINK__V1__RUN_SELECTOR__INIT;
    size_t n = json_object_size(s->used_groups);
    Nodelink__V1__GroupSet *groups = calloc(n + 1, sizeof *groups);
    Nodelink__V1__GroupSet **list = calloc(n + 1, sizeof(Nodelink__V1__GroupSet *));
    struct nl_buf text = {0};
    const char *given = s->wanted->selection;
    // A node that selects a job's hosts needs a term that adds agents.
    bool is_job_exclusion = s->wanted->job && s->starts_from_all && given != NULL;
    bool ok = groups != NULL && list != NULL && !s->no_memory &&
              nl_buf_printf(&text, "%s%s", is_job_exclusion ? "*," : "",
                            given != NULL ? given : "*") == NL_OK;
    for (size_t i = 0; ok && i < s->labels.count; i++) {
        ok = nl_buf_printf(&text, ",&%s=%s", s->labels.list[i].key, s->labels.list[i].value) ==
             NL_OK;
    }
    if (ok && (s->has_cluster_group || strchr((const char *)text.data, '=') != NULL ||
               strchr((const char *)text.data, '@') == NULL)) {
        selector.text = (char *)text.data;
        selector.groups = list;
        for (void *at = json_object_iter(s->used_groups); at != NULL;
             at = json_object_iter_next(s->used_groups, at)) {
            Nodelink__V1__GroupSet *group = &groups[selector.n_groups];
            nodelink__v1__group_set__init(group);
            group->name = nl_message_text(json_object_iter_key(at));
            group->selection = nl_message_text(json_string_value(json_object_iter_value(at)));
            list[selector.n_groups++] = group;
        }
    }
    s->chosen->selector = ok ? (void *)nl_message_clone(&selector.base) : NULL;
    nl_buf_close(&text);
    free((void *)list);
    free(groups);
    return s->chosen->selector != NULL ? NL_EXIT_OK : report_no_memory(s->cli);
}

int nl_select_agents(struct nl_cli *cli, struct nl_client *client, const struct nl_wanted *wanted,
                     struct nl_selected *ret) {
    struct search s = {.cli = cli, .wanted = wanted, .chosen = ret};
    *ret = (struct nl_selected){0};
    s.client = client != NULL ? client : nl_cli_shared_client(cli);
    if (s.client == NULL) {
        return NL_EXIT_CLUSTER;
    }
    s.choose = nl_selector_new();
    if (s.choose != NULL) {
        nl_selector_kept_groups(s.choose, find_cluster_group, &s);
    }
    if (s.choose != NULL && wanted->gone) {
        nl_selector_include_gone(s.choose);
    }
    int rc = s.choose != NULL ? parse_selection_options(&s) : report_no_memory(cli);
    rc = rc == NL_EXIT_OK ? find_matching_agents(&s, s.client) : rc;
    rc = rc == NL_EXIT_OK ? report_mistakes(&s) : rc;
    rc = rc == NL_EXIT_OK ? describe_selector(&s) : rc;
    json_decref(s.used_groups);
    nl_selector_free(s.choose);
    nl_rpc_message_free(s.groups);
    nl_inventory_free(s.inventory);
    nl_selected_close(&s.known);
    nl_selected_close(&s.seen);
    nl_buf_close(&s.group);
    nl_labels_close(&s.labels);
    return rc;
}

int nl_select_single(struct nl_cli *cli, const struct nl_wanted *wanted, struct nl_selected *ret) {
    return nl_select_agents(cli, NULL, wanted, ret);
}

void nl_selected_close(struct nl_selected *chosen) {
    for (size_t i = 0; i < chosen->n; i++) {
        free(chosen->ids[i]);
    }
    free(chosen->ids);
    nl_rpc_message_free((ProtobufCMessage *)chosen->selector);
    *chosen = (struct nl_selected){0};
}

int nl_selected_exit(const struct nl_selected *chosen, int run_exit) {
    return run_exit == NL_EXIT_OK || run_exit == NL_EXIT_USAGE ? run_exit
           : chosen->unreachable                               ? NL_EXIT_UNREACHABLE
                                                               : NL_EXIT_FAILED;
}

int nl_selected_print(const struct nl_cli *cli, const struct nl_selected *chosen) {
    json_t *ids = json_array();
    for (size_t i = 0; i < chosen->n; i++) {
        if (!nl_output_is_text(cli)) {
            json_array_append_new(ids, json_string(chosen->ids[i]));
        } else {
            puts(chosen->ids[i]);
        }
    }
    if (!nl_output_value(cli, json_pack("{s:s, s:O}", "outcome", "dry_run", "agents", ids))) {
        fflush(stdout);
        fprintf(stderr, "%zu agent%s; nothing was done\n", chosen->n, chosen->n == 1 ? "" : "s");
    }
    json_decref(ids);
    return NL_EXIT_OK;
}

int nl_select_each(struct nl_cli *cli, const struct nl_wanted *wanted, bool dry_run,
                   int (*act)(struct nl_cli *cli, const char *id, void *user), void *user) {
    struct nl_selected chosen;
    int rc = nl_select_single(cli, wanted, &chosen);
    rc = nl_selected_exit(&chosen, rc);
    if (rc == NL_EXIT_OK && dry_run) {
        nl_selected_print(cli, &chosen);
    } else if (rc == NL_EXIT_OK) {
        for (size_t i = 0; i < chosen.n; i++) {
            int one = act(cli, chosen.ids[i], user);
            rc = rc == NL_EXIT_OK ? one : rc;
        }
    }
    nl_selected_close(&chosen);
    return rc;
}
