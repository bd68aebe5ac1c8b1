// Drills that add and remove nodes or lose their disks. Each ends with the original number of
// nodes.
#include <stdio.h>
#include <string.h>

#include "tools/drill/drill.h"
#include "tools/local/members.h"

static bool is_voter(struct nl_drill *d) {
    return nl_local_votes(d->client, d->about);
}

static bool is_node_removed(struct nl_drill *d) {
    return nl_local_is_gone(d->client, d->about);
}

static int wait_for_node(struct nl_drill *d, const char *name,
                         bool (*condition)(struct nl_drill *d)) {
    d->about = name;
    return nl_drill_wait_until(d, condition) != UINT64_MAX ? NL_EXIT_OK : NL_EXIT_FAILED;
}

// ---- adding and removing a node ----------------------------------------------------

static bool choose_new_node(struct nl_drill *d, char victim[NL_LOCAL_NAME]) {
    (void)d;
    snprintf(victim, NL_LOCAL_NAME, "new");
    return true;
}

static int add_voter(struct nl_drill *d, const char *replaces, char ret_name[NL_LOCAL_NAME]) {
    int rc = nl_local_add_node(d->cli, &d->local, d->client, replaces, ret_name);
    rc = rc == NL_EXIT_OK ? nl_drill_follow(d) : rc;
    return rc == NL_EXIT_OK ? wait_for_node(d, ret_name, is_voter) : rc;
}

static int add_node(struct nl_drill *d, char victim[NL_LOCAL_NAME]) {
    return add_voter(d, NULL, victim);
}

static int add_another_node(struct nl_drill *d, char victim[NL_LOCAL_NAME]) {
    char name[NL_LOCAL_NAME];
    (void)victim;
    return add_voter(d, NULL, name);
}

static int forget_node(struct nl_drill *d, const char *name) {
    int rc = nl_local_forget_node(d->cli, &d->local, name);
    return rc == NL_EXIT_OK ? nl_drill_follow(d) : rc;
}

static int remove_node(struct nl_drill *d, char victim[NL_LOCAL_NAME]) {
    const struct nl_local_node *node = nl_local_node_by_name(&d->local, victim);
    int rc = node != NULL ? nl_local_remove_node(d->cli, d->client, victim) : NL_EXIT_FAILED;
    if (rc == NL_EXIT_OK && !nl_drill_wait_gone(d, &node->process)) {
        rc = NL_EXIT_FAILED;
    }
    return rc == NL_EXIT_OK ? forget_node(d, victim) : rc;
}

static int replace_node(struct nl_drill *d, char victim[NL_LOCAL_NAME]) {
    char name[NL_LOCAL_NAME];
    int rc = add_voter(d, victim, name);
    rc = rc == NL_EXIT_OK ? wait_for_node(d, victim, is_node_removed) : rc;
    return rc == NL_EXIT_OK ? forget_node(d, victim) : rc;
}

// ---- disks -------------------------------------------------------------------------

static int lose_disk(struct nl_drill *d, char victim[NL_LOCAL_NAME]) {
    int rc = nl_drill_kill_node(d, victim);
    return rc == NL_EXIT_OK ? nl_local_lose_data(d->cli, nl_local_node_by_name(&d->local, victim))
                            : rc;
}

static int rejoin_node(struct nl_drill *d, char victim[NL_LOCAL_NAME]) {
    int rc = nl_local_run_nodelinkd(d->cli, &d->local, nl_local_node_by_name(&d->local, victim),
                                    "rejoin", "--yes");
    rc = rc == NL_EXIT_OK ? nl_drill_start_node(d, victim) : rc;
    return rc == NL_EXIT_OK ? wait_for_node(d, victim, is_voter) : rc;
}

// Destroys the disks of all nodes except `survivor`. The survivor must be the leader, because
// another node might lack the latest acknowledged log entries.
static int lose_quorum(struct nl_drill *d, char survivor[NL_LOCAL_NAME]) {
    int rc = NL_EXIT_OK;
    for (size_t i = 0; i < d->local.n_nodes && rc == NL_EXIT_OK; i++) {
        if (strcmp(d->local.nodes[i].name, survivor) != 0) {
            rc = lose_disk(d, d->local.nodes[i].name);
        }
    }
    rc = rc == NL_EXIT_OK ? nl_drill_kill_node(d, survivor) : rc;
    if (rc == NL_EXIT_OK) {
        rc = nl_local_run_nodelinkd(d->cli, &d->local, nl_local_node_by_name(&d->local, survivor),
                                    "recover", "--yes");
    }
    return rc == NL_EXIT_OK ? nl_drill_start_node(d, survivor) : rc;
}

// Releases the pending tasks that the recovery put on hold.
static int release_hold(struct nl_drill *d) {
    Nodelink__V1__ReleaseHoldRequest request = NODELINK__V1__RELEASE_HOLD_REQUEST__INIT;
    const struct nl_client_call call = {
        .method = "ReleaseHold", .request = &request.base, .repeat = NL_CLIENT_IDEMPOTENT};
    ProtobufCMessage *reply = NULL;
    struct nl_client_error error;
    if (!nl_client_wait(d->client, &call, &reply, &error)) {
        nl_cli_fail_call(d->cli, &error, "release the hold");
        return NL_EXIT_FAILED;
    }
    nl_rpc_message_free(reply);
    return NL_EXIT_OK;
}

static int rejoin_others(struct nl_drill *d, char survivor[NL_LOCAL_NAME]) {
    int rc = release_hold(d);
    for (size_t i = 0; i < d->local.n_nodes && rc == NL_EXIT_OK && !d->interrupted; i++) {
        if (strcmp(d->local.nodes[i].name, survivor) != 0) {
            rc = rejoin_node(d, d->local.nodes[i].name);
        }
    }
    return rc;
}

const struct nl_drill_scenario NL_DRILL_MEMBERS[] = {
    {"disk-lost", "erase the leader's disk and rejoin it", nl_drill_choose_leader, lose_disk,
     rejoin_node},
    {"quorum-lost", "erase all disks but the leader's, then recover the cluster",
     nl_drill_choose_leader, lose_quorum, rejoin_others},
    {"node-add", "add a node, then remove it", choose_new_node, add_node, remove_node},
    {"node-remove", "remove the leader, then add another node", nl_drill_choose_leader, remove_node,
     add_another_node},
    {"node-replace", "kill the leader and replace it with a new node", nl_drill_choose_leader,
     nl_drill_kill_node, replace_node},
    {0},
};
