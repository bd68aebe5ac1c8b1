#include <inttypes.h>
#include <string.h>

#include "common/base/text.h"
#include "common/health/overview.h"
#include "common/json/view.h"
#include "common/proto/names.h"
#include "tools/cluster/node_change.h"
#include "tools/core/commands.h"
#include "tools/core/format.h"

static const char *const TITLES[] = {"NAME", "ID",   "ROLE", "UP", "SEEN",
                                     "RAFT", "GRPC", "NOTE", NULL};

// A joining node that has been silent this long is shown as not responding. No other node notices
// if it stops, for example because its disk is full.
enum { SILENT_MS = 5000 };

static void add_note_cell(struct nl_table *table, const Nodelink__V1__GetStatusReply *status,
                          const Nodelink__V1__Member *m) {
    const Nodelink__V1__Member *old = nl_status_member(status, m->replaces);
    if (m->replaces != 0 && old != NULL) {
        nl_table_add(table, "replaces %s (%" PRIu64 ")", old->name, m->replaces);
        return;
    }
    bool joins = strcmp(m->role, NL_MEMBER_ROLE_LEARNER) == 0;
    nl_table_add(table, "%s",
                 strcmp(m->role, NL_MEMBER_ROLE_SPARE) == 0 ? "has not been started yet"
                 : joins && m->last_seen_ms > SILENT_MS
                     ? "not responding: check its log and start it again"
                 : joins ? "is receiving the log"
                         : "");
}

static void print_members(const Nodelink__V1__GetStatusReply *status) {
    struct nl_table table;
    char age[32];
    nl_table_init(&table, TITLES);
    for (size_t i = 0; i < status->n_members; i++) {
        const Nodelink__V1__Member *m = status->members[i];
        nl_table_add(&table, "%s", m->name);
        nl_table_add(&table, "%" PRIu64, m->id);
        nl_table_add(&table, "%s", m->id == status->leader_id ? "leader" : m->role);
        nl_table_add(&table, "%s", m->up ? "yes" : "no");
        nl_table_add(&table, "%s", nl_format_age(age, m->last_seen_ms));
        nl_table_add(&table, "%s", m->raft_address);
        nl_table_add(&table, "%s", m->grpc_address);
        add_note_cell(&table, status, m);
    }
    nl_table_print(&table, stdout);
    nl_table_close(&table);
}

static int run_node_list(struct nl_cli *cli, const struct nl_operands *operands,
                         const void *options) {
    int rc = NL_EXIT_OK;
    (void)operands;
    (void)options;
    Nodelink__V1__GetStatusReply *status = nl_node_status(cli, &rc);
    if (status == NULL) {
        return rc;
    }
    if (!nl_output_value(cli,
                         nl_json_members(status->members, status->n_members, status->leader_id))) {
        print_members(status);
    }
    nl_rpc_message_free(&status->base);
    return rc;
}

const struct nl_command NL_CMD_NODE_LIST = {
    .name = "node list",
    .alias = "nodes",
    .operands = "",
    .summary = "List the nodes of the cluster",
    .details =
        "Shows the list of nodes that one node reports, and works without a quorum. To ask every "
        "node, use 'nodelink status'. The ROLE column is one of:\n"
        "  leader   The voter that was elected to coordinate all changes\n"
        "  voter    A node that votes in elections and counts toward the quorum; 'nodelink status' "
        "calls it a follower\n"
        "  learner  A node that is copying the cluster's data and does not vote yet\n"
        "  spare    A node that was added but has not started yet\n",
    .examples = "nodelink node list\n",
    .args = NL_NO_ARGS,
    .run = run_node_list,
};
