#include <stdio.h>
#include <stdlib.h>

#include "common/base/err.h"
#include "common/base/text.h"
#include "tools/core/commands.h"
#include "tools/core/interrupt.h"
#include "tools/local/local.h"

enum { UP_MS = 60000, PORT_BASE_MAX = 65000 };

struct options {
    const char *dir;
    uint64_t timeout_ms;
    struct nl_local_plan plan;
};

#define PLAN(f) offsetof(struct options, plan.f)
static const struct nl_arg ARGS[] = {
    {"dir", 0, NL_ARG_STRING, offsetof(struct options, dir), "DIR", NULL,
     "Directory for all files of the cluster; created if missing (required)"},
    {"nodes", 0, NL_ARG_U64, PLAN(nodes), "N", "3", "Number of nodes"},
    {"agents", 0, NL_ARG_U64, PLAN(agents), "M", "3", "Number of agents"},
    {"base-port", 0, NL_ARG_U64, PLAN(base_port), "PORT", NULL,
     "First port to use; each node takes three (default: any free ports)"},
    {"election-timeout", 0, NL_ARG_STRING, PLAN(election_timeout), "DURATION", NULL,
     "Raft election timeout of the nodes"},
    {"heartbeat", 0, NL_ARG_STRING, PLAN(heartbeat), "DURATION", NULL,
     "Raft heartbeat interval of the nodes"},
    {"set", 0, NL_ARG_LIST, PLAN(sets), "KEY=VALUE", NULL, "Setting for every node"},
    {"agent-set", 0, NL_ARG_LIST, PLAN(agent_sets), "KEY=VALUE", NULL, "Setting for every agent"},
    {"tls", 0, NL_ARG_BOOL, PLAN(tls), NULL, NULL,
     "Encrypt all connections with TLS, using a CA in DIR"},
    {"timeout", 0, NL_ARG_DURATION, offsetof(struct options, timeout_ms), "DURATION", NULL,
     "How long to wait for the nodes to become ready, and then again for the agents (default: "
     "60s)"},
    {0},
};

static int check(const struct nl_cli *cli, const struct nl_local_plan *plan) {
    if (plan->nodes < 1 || plan->nodes > NL_LOCAL_NODES_MAX) {
        return nl_cli_usage(cli, "--nodes must be between 1 and %d", NL_LOCAL_NODES_MAX);
    }
    if (plan->agents > NL_LOCAL_AGENTS_MAX) {
        return nl_cli_usage(cli, "--agents must be between 0 and %d", NL_LOCAL_AGENTS_MAX);
    }
    if (plan->base_port > PORT_BASE_MAX) {
        return nl_cli_usage(cli, "--base-port must be between 1 and %d", PORT_BASE_MAX);
    }
    return NL_EXIT_OK;
}

static int start_agents(const struct nl_cli *cli, struct nl_local *local) {
    int rc = NL_EXIT_OK;
    for (size_t i = 0; i < local->n_agents && rc == NL_EXIT_OK; i++) {
        rc = nl_local_check_interrupt(nl_local_start_agent(cli, local, &local->agents[i]));
    }
    return rc;
}

static int start_all(const struct nl_cli *cli, struct nl_local *local, uint64_t timeout_ms) {
    int rc = NL_EXIT_OK;
    for (size_t i = 0; i < local->n_nodes && rc == NL_EXIT_OK; i++) {
        rc = nl_local_start_node(cli, local, &local->nodes[i]);
    }
    if (rc == NL_EXIT_OK) {
        rc = nl_local_save(cli, local);
    }
    if (rc == NL_EXIT_OK) {
        rc = nl_local_wait_nodes(cli, local, timeout_ms);
    }
    if (rc == NL_EXIT_OK) {
        local->bootstrapped = true;
        rc = nl_local_make_tokens(cli, local);
    }
    if (rc == NL_EXIT_OK) {
        rc = start_agents(cli, local);
    }
    if (rc == NL_EXIT_OK) {
        rc = nl_local_save(cli, local);
    }
    return rc == NL_EXIT_OK ? nl_local_wait_agents(cli, local, timeout_ms) : rc;
}

static int start_all_or_none(const struct nl_cli *cli, struct nl_local *local,
                             uint64_t timeout_ms) {
    int rc = start_all(cli, local, timeout_ms);
    if (rc == NL_EXIT_OK) {
        nl_local_refresh(local);
        rc = nl_local_check_interrupt(nl_local_save(cli, local));
    }
    if (rc == NL_EXIT_OK) {
        return rc;
    }
    if (nl_interrupt_count() > 0) {
        nl_cli_error(cli, "CANCELLED", NULL, "%s; stopping the cluster in %s",
                     nl_interrupt_left(false), local->dir);
        rc = nl_local_check_interrupt(NL_EXIT_OK);
    }
    nl_local_stop_all(local);
    nl_local_save(cli, local);
    return rc;
}

// The steps poll for an interrupt, because each of them has its own client and loop.
static void on_interrupt(void *user, unsigned count) {
    (void)user;
    (void)count;
}

// Each process has its own session, so a signal that ended this command would leave them running.
static int start_interruptibly(const struct nl_cli *cli, struct nl_local *local,
                               uint64_t timeout_ms) {
    uv_loop_t loop;
    if (uv_loop_init(&loop) != 0) {
        return nl_cli_error(cli, "IO", NULL,
                            "can't start the cluster: out of memory or file descriptors");
    }
    bool watching = nl_interrupt_watch(&loop, on_interrupt, NULL) == NL_OK;
    int rc = start_all_or_none(cli, local, timeout_ms);
    if (watching) {
        nl_interrupt_close();
    }
    uv_run(&loop, UV_RUN_DEFAULT);
    uv_loop_close(&loop);
    return rc;
}

static int prepare(const struct nl_cli *cli, const struct options *o, struct nl_local *local) {
    if (!nl_local_exists(local)) {
        return nl_local_create(cli, &o->plan, local);
    }
    int rc = nl_local_load(cli, local);
    if (rc != NL_EXIT_OK) {
        return rc;
    }
    nl_local_refresh(local);
    nl_local_find_nodes(local);
    if (nl_local_any_alive(local)) {
        return nl_cli_error(cli, "BUSY",
                            "stop it with nodelink local down --dir DIR, or start one "
                            "process with nodelink local start NAME",
                            "the cluster in %s is already running", local->dir);
    }
    char ca[NL_LOCAL_PATH];
    if (o->plan.tls && !nl_local_ca(local, ca)) {
        return nl_cli_usage(cli, "the cluster in %s was created without TLS; use another --dir",
                            local->dir);
    }
    if (local->n_nodes != o->plan.nodes || local->n_agents != o->plan.agents) {
        return nl_cli_usage(cli,
                            "the cluster in %s has %zu nodes and %zu agents; pass these numbers "
                            "with --nodes and --agents, or use another --dir",
                            local->dir, local->n_nodes, local->n_agents);
    }
    return NL_EXIT_OK;
}

static void print(const struct nl_cli *cli, const struct nl_local *local) {
    if (nl_output_value(cli, nl_local_json(local))) {
        return;
    }
    printf("%zu nodes and %zu agents are up in %s\n", local->n_nodes, local->n_agents, local->dir);
    char ca[NL_LOCAL_PATH];
    const char *s = nl_local_ca(local, ca) ? "s" : "";
    for (size_t i = 0; i < local->n_nodes; i++) {
        printf("  %s  %s  http%s://%s\n", local->nodes[i].name, local->nodes[i].grpc, s,
               local->nodes[i].http);
    }
    char *dir = nl_text_shell_quote(local->dir);
    if (dir != NULL) {
        printf("next: source %s/env; nodelink status\n", dir);
        printf("stop: nodelink local down --dir %s\n", dir);
    }
    free(dir);
}

static int run(struct nl_cli *cli, const struct nl_operands *operands, const void *options) {
    const struct options *o = options;
    struct nl_local local;
    (void)operands;
    int rc = check(cli, &o->plan);
    if (rc != NL_EXIT_OK) {
        return rc;
    }
    rc = nl_local_open(cli, o->dir, true, &local);
    if (rc == NL_EXIT_OK) {
        rc = prepare(cli, o, &local);
    }
    if (rc == NL_EXIT_OK) {
        rc = start_interruptibly(cli, &local, o->timeout_ms > 0 ? o->timeout_ms : UP_MS);
    }
    if (rc == NL_EXIT_OK) {
        print(cli, &local);
    }
    nl_local_close(&local);
    return rc;
}

const struct nl_command NL_CMD_LOCAL_UP = {
    .name = "local up",
    .operands = "",
    .required_flags = "--dir DIR",
    .summary = "Start a test cluster with agents on this machine",
    .details =
        "Returns when there is a leader and all agents are connected. If the command fails or is "
        "interrupted, it stops everything that it started. If DIR holds a stopped cluster, that "
        "cluster restarts with its data. In that case, --nodes and --agents must match its numbers "
        "of nodes and agents.\n"
        "\n"
        "To make your shell use the cluster, run '. DIR/env'. The file DIR/cluster.json describes "
        "the cluster for scripts.\n",
    .examples =
        "nodelink local up --dir /tmp/try --nodes 3 --agents 3\n"
        ". /tmp/try/env\n",
    .args = ARGS,
    .options_size = sizeof(struct options),
    .local = true,
    .run = run,
};
