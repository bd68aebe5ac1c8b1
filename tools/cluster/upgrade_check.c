#include <stdio.h>

#include "common/base/text.h"
#include "tools/cluster/stored_check.h"
#include "tools/cluster/survey.h"
#include "tools/cluster/upgrade.h"
#include "tools/core/commands.h"
#include "tools/core/format.h"

// The check queries all nodes twice, with this pause in between. A node is lagging if, at the
// second query, it has not yet applied the commit index seen in the first.
enum { CATCH_UP_MS = 500 };

static json_t *node_json(const struct nl_overview *o, const struct nl_node_view *node) {
    const Nodelink__V1__GetStatusReply *r = node->reply;
    if (r == NULL) {
        return json_pack("{s:s, s:b, s:n, s:n, s:n, s:n}", "name", node->name, "leads", 0,
                         "version", "rules", "uptime_ms", "disk_free_bytes");
    }
    return json_pack(
        "{s:s, s:b, s:s, s:o, s:I, s:o}", "name", node->name, "leads",
        (int)(node->id == o->leader_id), "version", r->version, "rules", json_integer(r->rules),
        "uptime_ms", (json_int_t)r->uptime_ms, "disk_free_bytes",
        r->disk_free_min > 0 ? json_integer((json_int_t)r->disk_free_bytes) : json_null());
}

static void print_json(const struct nl_overview *o, const struct nl_upgrade *u, json_t *stored) {
    json_t *reasons = json_array(), *nodes = json_array();
    for (size_t i = 0; i < u->n_reasons; i++) {
        json_array_append_new(reasons, json_string(u->reasons[i]));
    }
    for (size_t i = 0; i < o->n_nodes; i++) {
        json_array_append_new(nodes, node_json(o, &o->nodes[i]));
    }
    nl_output_print(json_pack("{s:b, s:s?, s:b, s:o, s:o, s:O?}", "ok", (int)(u->next != NULL),
                              "next", u->next != NULL ? u->next->name : NULL, "mixed_versions",
                              (int)u->mixed, "reasons", reasons, "nodes", nodes, "stored", stored));
}

static void print_table(const struct nl_overview *o) {
    static const char *const TITLES[] = {"NODE",   "LEADS",     "VERSION", "RULES",
                                         "UP-FOR", "DISK-FREE", NULL};
    struct nl_table table;
    char text[32];
    nl_table_init(&table, TITLES);
    for (size_t i = 0; i < o->n_nodes; i++) {
        const Nodelink__V1__GetStatusReply *r = o->nodes[i].reply;
        nl_table_add(&table, "%s", o->nodes[i].name);
        nl_table_add(&table, "%s", o->nodes[i].id == o->leader_id ? "yes" : "-");
        nl_table_add(&table, "%s", r != NULL ? r->version : "-");
        snprintf(text, sizeof text, "%u", r != NULL ? r->rules : 0);
        nl_table_add(&table, "%s", r != NULL ? text : "-");
        nl_table_add(&table, "%s", r != NULL ? nl_format_age(text, r->uptime_ms) : "-");
        nl_table_add(
            &table, "%s",
            r != NULL && r->disk_free_min > 0 ? nl_format_size(text, r->disk_free_bytes) : "-");
    }
    nl_table_print(&table, stdout);
    nl_table_close(&table);
}

static void print_text(const struct nl_overview *o, const struct nl_upgrade *u,
                       const json_t *stored) {
    print_table(o);
    nl_stored_check_print(stored);
    if (u->next != NULL) {
        printf("yes: %s is next (%s). Run this check again afterwards\n", u->next->name,
               u->next->address);
        return;
    }
    puts("no:");
    for (size_t i = 0; i < u->n_reasons; i++) {
        printf("! %s\n", u->reasons[i]);
    }
}

// Returns the differences, or NULL if they are unknown. Nodes that are too old, or that wait for a
// node that is, refuse to list them, and must not delay the upgrade that repairs this.
static json_t *check_stored_objects(const struct nl_cli *cli, struct nl_client *client,
                                    const struct nl_overview *o, struct nl_upgrade *u) {
    struct nl_client_error error;
    if (!o->linearizable) {
        return NULL;
    }
    json_t *stored = nl_stored_check(cli, client, &error);
    if (stored == NULL &&
        (error.code == NL_RPC_PERMISSION_DENIED || error.code == NL_RPC_FAILED_PRECONDITION)) {
        nl_output_notice(cli, "the stored jobs and schedules were not checked: %s", error.text);
    } else if (stored == NULL) {
        nl_upgrade_wait(u, "cannot read the stored jobs and schedules: %.200s. Next: try again",
                        error.text);
    } else if (nl_stored_check_has_refusal(stored)) {
        nl_upgrade_wait(u,
                        "upgraded nodes refuse to start some stored jobs, schedules or groups. "
                        "Next: correct each one, or keep it with --no-warn");
    }
    return stored;
}

static int evaluate_and_report(const struct nl_cli *cli, struct nl_client *client,
                               const struct nl_survey *l, uint64_t committed) {
    struct nl_upgrade upgrade;
    nl_upgrade_judge(&l->overview, committed, &upgrade);
    json_t *stored = check_stored_objects(cli, client, &l->overview, &upgrade);
    if (!nl_output_is_text(cli)) {
        print_json(&l->overview, &upgrade, stored);
    } else {
        print_text(&l->overview, &upgrade, stored);
    }
    json_decref(stored);
    return upgrade.next != NULL ? NL_EXIT_OK : NL_EXIT_FAILED;
}

static int run_upgrade_check(struct nl_cli *cli, const struct nl_operands *operands,
                             const void *options) {
    struct nl_client *client = nl_cli_client(cli);
    struct nl_survey l;
    (void)operands;
    (void)options;
    if (client == NULL) {
        return NL_EXIT_FAILED;
    }
    cli->one_node = false;  // check all nodes, even if one address was given
    uint64_t timeout_ms = cli->timeout_ms > 0 ? cli->timeout_ms : NL_SURVEY_MS;
    nl_survey(cli, client, timeout_ms, &l);
    uint64_t committed = l.overview.leader != NULL ? l.overview.leader->commit : 0;
    if (l.overview.health != NL_UNREACHABLE) {
        nl_survey_close(&l);
        nl_cli_pause_ms(CATCH_UP_MS);
        nl_survey(cli, client, timeout_ms, &l);
    }
    int rc = NL_EXIT_UNREACHABLE;
    if (l.overview.health != NL_UNREACHABLE) {
        rc = evaluate_and_report(cli, client, &l, committed);
    } else {
        nl_survey_report_unreachable(cli, &l);
    }
    nl_survey_close(&l);
    nl_client_free(client);
    return rc;
}

const struct nl_command NL_CMD_NODE_UPGRADE_CHECK = {
    .name = "node upgrade-check",
    .operands = "",
    .summary = "Check which node, if any, can be restarted safely",
    .details =
        "A restart is safe if every node is up, has the latest data and has enough disk space. The "
        "cluster must also keep its quorum while one node is down. Restart followers first and the "
        "leader last.\n"
        "\n"
        "The check also lists the stored jobs, schedules and groups that behave differently in "
        "this client's version, with the commands that correct or keep them. Run it as an "
        "administrator, because it checks only the objects that you may see.\n"
        "\n"
        "The exit code is 0 if a restart is safe, 1 if it is not safe or a stored object would be "
        "refused, and 3 if no node is reachable.\n",
    .examples = "nodelink node upgrade-check\n",
    .args = NL_NO_ARGS,
    .run = run_upgrade_check,
};
