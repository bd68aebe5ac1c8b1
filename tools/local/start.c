#include <stdio.h>

#include "tools/core/commands.h"
#include "tools/local/local.h"

enum { NAMES_MAX = 64 };

static int start_one(const struct nl_cli *cli, struct nl_local *local, const char *name) {
    struct nl_local_node *node = nl_local_node_by_name(local, name);
    struct nl_local_agent *agent = nl_local_agent_by_id(local, name);
    if (node == NULL && agent == NULL) {
        return nl_cli_usage(cli, "no '%s' in %s; nodelink local status --dir %s lists the names",
                            name, local->dir, local->dir);
    }
    const struct nl_process *process = node != NULL ? &node->process : &agent->link;
    if (nl_process_state(process) != NL_PROCESS_GONE) {
        return nl_cli_error(cli, "FAILED_PRECONDITION",
                            "if it is paused, use nodelink local resume NAME",
                            "%s is already running", name);
    }
    int rc = node != NULL ? nl_local_start_node(cli, local, node)
                          : nl_local_start_agent(cli, local, agent);
    if (rc == NL_EXIT_OK) {
        nl_output_result(cli, json_pack("{s:s, s:i}", "name", name, "pid", (int)process->pid),
                         "%s started, pid %d\n", name, (int)process->pid);
    }
    return rc;
}

// ret_rc: of the first that fails; after it nothing is tried.
static void start_gone(const struct nl_cli *cli, struct nl_local *local, struct nl_local_node *node,
                       struct nl_local_agent *agent, int *ret_rc) {
    const struct nl_process *process = node != NULL ? &node->process : &agent->link;
    if (*ret_rc != NL_EXIT_OK || nl_process_state(process) != NL_PROCESS_GONE) {
        return;
    }
    *ret_rc = node != NULL ? nl_local_start_node(cli, local, node)
                           : nl_local_start_agent(cli, local, agent);
    if (*ret_rc == NL_EXIT_OK) {
        fprintf(stderr, "%s was not running and has been started\n",
                node != NULL ? node->name : agent->id);
    }
}

int nl_local_start_missing(const struct nl_cli *cli, struct nl_local *local) {
    int rc = NL_EXIT_OK;
    for (size_t i = 0; i < local->n_nodes; i++) {
        start_gone(cli, local, &local->nodes[i], NULL, &rc);
    }
    for (size_t i = 0; i < local->n_agents; i++) {
        start_gone(cli, local, NULL, &local->agents[i], &rc);
    }
    int saved = nl_local_save(cli, local);
    return rc != NL_EXIT_OK ? rc : saved;
}

static int run(struct nl_cli *cli, const struct nl_operands *operands, const void *options) {
    const struct nl_local_dir_options *o = options;
    struct nl_local local;
    int rc = nl_local_open_existing(cli, o->dir, &local);
    bool loaded = rc == NL_EXIT_OK;
    for (size_t i = 0; i < operands->count && rc == NL_EXIT_OK; i++) {
        rc = start_one(cli, &local, operands->items[i]);
    }
    if (loaded) {
        int saved = nl_local_save(cli, &local);
        rc = rc != NL_EXIT_OK ? rc : saved;
    }
    nl_local_close(&local);
    return rc;
}

const struct nl_command NL_CMD_LOCAL_START = {
    .name = "local start",
    .operands = "NAME [NAME...]",
    .required_flags = "--dir DIR",
    .summary = "Start a stopped node or agent with its existing data",
    .details =
        "Returns immediately. To wait until a node has rejoined the cluster, use 'nodelink status "
        "--wait healthy'.\n",
    .examples = "nodelink local start n1 --dir /tmp/try\n",
    .args = NL_LOCAL_DIR_ARGS,
    .options_size = sizeof(struct nl_local_dir_options),
    .min = 1,
    .max = NAMES_MAX,
    .list = {.name = "names"},
    .local = true,
    .run = run,
};
