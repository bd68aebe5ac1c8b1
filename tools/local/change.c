// `nodelink local add-node` and `remove-node`: add and remove nodes while a local cluster runs.
#include <stdio.h>

#include "common/base/clock.h"
#include "tools/core/commands.h"
#include "tools/local/local.h"
#include "tools/local/members.h"

enum { WAIT_MS = 60000, POLL_MS = 50 };

struct options {
    const char *dir, *replaces;
    uint64_t timeout_ms;
};

static const struct nl_arg ADD_ARGS[] = {
    {"dir", 0, NL_ARG_STRING, offsetof(struct options, dir), "DIR", NULL,
     "Directory of the local cluster (required)"},
    {"replaces", 0, NL_ARG_STRING, offsetof(struct options, replaces), "NAME", NULL,
     "Remove the node with this name as soon as the new node counts toward the quorum"},
    {"timeout", 0, NL_ARG_DURATION, offsetof(struct options, timeout_ms), "DURATION", NULL,
     "Time limit (default: 60s)"},
    {0},
};
static const struct nl_arg REMOVE_ARGS[] = {
    {"dir", 0, NL_ARG_STRING, offsetof(struct options, dir), "DIR", NULL,
     "Directory of the local cluster (required)"},
    {"timeout", 0, NL_ARG_DURATION, offsetof(struct options, timeout_ms), "DURATION", NULL,
     "Time limit (default: 60s)"},
    {0},
};

struct job {
    struct nl_cli *cli;
    const struct options *o;
    struct nl_local local;
    struct nl_client_target target;
    struct nl_client *client;
    uint64_t deadline_ms;
};

// Recreates the client with the addresses of all current nodes, because a new node may soon be the
// only one.
static int reconnect_client(struct job *j) {
    nl_client_free(j->client);
    nl_client_target_close(&j->target);
    int rc = nl_local_target(j->cli, &j->local, &j->target);
    j->client = rc == NL_EXIT_OK ? nl_client_new(&j->target) : NULL;
    return rc == NL_EXIT_OK && j->client == NULL ? nl_cli_usage(j->cli, "out of memory") : rc;
}

static int job_open(struct job *j) {
    int rc = nl_local_open_existing(j->cli, j->o->dir, &j->local);
    rc = rc == NL_EXIT_OK ? reconnect_client(j) : rc;
    j->deadline_ms = nl_clock_mono_ms() + (j->o->timeout_ms > 0 ? j->o->timeout_ms : WAIT_MS);
    return rc;
}

static void job_close(struct job *j) {
    nl_client_free(j->client);
    nl_client_target_close(&j->target);
    nl_local_close(&j->local);
}

static int report_timeout(const struct job *j, const char *name, const char *what) {
    char log[NL_LOCAL_PATH];
    const struct nl_local_node *node = nl_local_node_by_name((struct nl_local *)&j->local, name);
    nl_cli_fail(
        j->cli,
        &(struct nl_failure){.code = "UNAVAILABLE",
                             .outcome = "unknown",
                             .next = "the change may still complete; check nodelink status"},
        "%s %s in time", name, what);
    if (node != NULL) {
        nl_local_node_log(node, log);
        nl_local_print_log(name, log);
    }
    return NL_EXIT_FAILED;
}

static bool wait_until(const struct job *j, bool (*condition)(struct nl_client *, const char *),
                       const char *name) {
    while (!condition(j->client, name)) {
        if (nl_clock_mono_ms() >= j->deadline_ms) {
            return false;
        }
        nl_cli_pause_ms(POLL_MS);
    }
    return true;
}

// Waits for the process of a removed node, which exits by itself. Returns false on timeout.
static bool wait_for_exit(const struct job *j, const struct nl_process *process) {
    while (nl_process_state(process) != NL_PROCESS_GONE) {
        if (nl_clock_mono_ms() >= j->deadline_ms) {
            return false;
        }
        nl_cli_pause_ms(POLL_MS);
    }
    return true;
}

static int forget_removed_node(struct job *j, const char *name) {
    const struct nl_local_node *node = nl_local_node_by_name(&j->local, name);
    if (node != NULL && !wait_for_exit(j, &node->process)) {
        return report_timeout(j, name, "is removed, but did not stop");
    }
    return nl_local_forget_node(j->cli, &j->local, name);
}

// ---- add -----------------------------------------------------------------------------

static void print_added(const struct job *j, const char *name) {
    const struct nl_local_node *node = nl_local_node_by_name((struct nl_local *)&j->local, name);
    if (!nl_output_value(
            j->cli, json_pack("{s:s, s:I, s:s, s:s, s:s, s:i, s:s, s:s?}", "name", node->name, "id",
                              (json_int_t)node->id, "grpc", node->grpc, "raft", node->raft, "http",
                              node->http, "pid", (int)node->process.pid, "dir", node->dir,
                              "replaces", j->o->replaces))) {
        char ca[NL_LOCAL_PATH];
        printf("%s has all data and is a voter: %s  http%s://%s\n", node->name, node->grpc,
               nl_local_ca(&j->local, ca) ? "s" : "", node->http);
    }
}

static int run_add(struct nl_cli *cli, const struct nl_operands *operands, const void *options) {
    struct job j = {.cli = cli, .o = options, .local = {.lock_fd = -1}};
    char name[NL_LOCAL_NAME];
    const char *old = j.o->replaces;
    (void)operands;
    int rc = job_open(&j);
    rc = rc == NL_EXIT_OK ? nl_local_add_node(cli, &j.local, j.client, old, name) : rc;
    rc = rc == NL_EXIT_OK ? reconnect_client(&j) : rc;
    if (rc == NL_EXIT_OK && (!wait_until(&j, nl_local_votes, name) ||
                             (old != NULL && !wait_until(&j, nl_local_is_gone, old)))) {
        rc = report_timeout(&j, name, "did not become a voter");
    }
    rc = rc == NL_EXIT_OK && old != NULL ? forget_removed_node(&j, old) : rc;
    if (rc == NL_EXIT_OK) {
        print_added(&j, name);
    }
    job_close(&j);
    return rc;
}

const struct nl_command NL_CMD_LOCAL_ADD_NODE = {
    .name = "local add-node",
    .operands = "",
    .required_flags = "--dir DIR",
    .summary = "Add a node to a running local cluster",
    .details =
        "Waits until the new node has copied all data and counts toward the quorum. The command "
        "also updates DIR/env and DIR/cluster.json.\n",
    .examples = "nodelink local add-node --dir /tmp/try\n",
    .args = ADD_ARGS,
    .options_size = sizeof(struct options),
    .local = true,
    .run = run_add,
};

// ---- remove --------------------------------------------------------------------------

static int run_remove(struct nl_cli *cli, const struct nl_operands *operands, const void *options) {
    struct job j = {.cli = cli, .o = options, .local = {.lock_fd = -1}};
    const char *name = operands->items[0];
    int rc = job_open(&j);
    const struct nl_local_node *node =
        rc == NL_EXIT_OK ? nl_local_node_by_name(&j.local, name) : NULL;
    if (rc == NL_EXIT_OK && node == NULL) {
        rc = nl_cli_usage(cli, "no node '%s' in %s; nodelink local status --dir %s lists the names",
                          name, j.local.dir, j.local.dir);
    }
    rc = rc == NL_EXIT_OK ? nl_local_remove_node(cli, j.client, name) : rc;
    rc = rc == NL_EXIT_OK ? forget_removed_node(&j, name) : rc;
    if (rc == NL_EXIT_OK) {
        nl_output_result(cli, json_pack("{s:s, s:s}", "name", name, "done", "removed"),
                         "%s is removed; its files stay in %s/%s\n", name, j.local.dir, name);
    }
    job_close(&j);
    return rc;
}

const struct nl_command NL_CMD_LOCAL_REMOVE_NODE = {
    .name = "local remove-node",
    .operands = "NAME",
    .required_flags = "--dir DIR",
    .summary = "Remove a node from a running local cluster",
    .examples = "nodelink local remove-node n4 --dir /tmp/try\n",
    .args = REMOVE_ARGS,
    .options_size = sizeof(struct options),
    .min = 1,
    .max = 1,
    .local = true,
    .run = run_remove,
};
