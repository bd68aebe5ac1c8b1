#include "tools/cluster/node_change.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "common/base/clock.h"
#include "common/base/err.h"
#include "common/health/overview.h"
#include "common/proto/messages.h"
#include "common/proto/names.h"

enum { CHANGE_MS = 30000, MARGIN_MS = 5000, WAIT_MS = 600000, AGAIN_MS = 300 };

#define ARG(f) offsetof(struct nl_node_options, f)
#define COMMON_ARGS                                                                 \
    {"yes", 'y', NL_ARG_BOOL, ARG(yes), NULL, NULL, "Do not ask for confirmation"}, \
        {"dry-run",                                                                 \
         0,                                                                         \
         NL_ARG_BOOL,                                                               \
         ARG(dry_run),                                                              \
         NULL,                                                                      \
         NULL,                                                                      \
         "Preview the change without making it"},                                   \
    {                                                                               \
        "timeout", 0, NL_ARG_DURATION, ARG(timeout_ms), "DURATION", NULL,           \
            "Time limit (default: 30s, or 10m when waiting for a new machine)"      \
    }

const struct nl_arg NL_NODE_ARGS[] = {COMMON_ARGS, {0}};
const struct nl_arg NL_NODE_FILE_ARGS[] = {
    {"dir", 0, NL_ARG_STRING, ARG(dir), "DIR", NULL,
     "Directory that 'nodelinkd init' created (default: the directory named after the cluster, or "
     "the current directory)"},
    {"secret-file", 0, NL_ARG_STRING, ARG(secret_file), "FILE", NULL,
     "File with the cluster secret, copied from any node (see its cluster-secret-file setting). "
     "Required if the directory in --dir contains no node file (*.node) of this cluster"},
    {"ca", 0, NL_ARG_STRING, ARG(ca), "FILE", NULL, "Certificate of the CA (default: DIR/ca.pem)"},
    {"ca-key", 0, NL_ARG_STRING, ARG(ca_key), "FILE", NULL,
     "Private key of the CA (default: DIR/ca.key)"},
    {"cert", 0, NL_ARG_STRING, ARG(cert), "FILE", NULL,
     "Use this certificate for the node instead of issuing one; needs --key"},
    {"key", 0, NL_ARG_STRING, ARG(key), "FILE", NULL, "Private key for --cert"},
    {"set", 0, NL_ARG_LIST, ARG(sets), "KEY=VALUE", NULL,
     "Additional setting for the node, as in nodelinkd.conf"},
    {"wait", 0, NL_ARG_BOOL, ARG(wait), NULL, NULL,
     "Wait until the node has started and is a voter. While this command waits, run the printed "
     "setup command on the node's machine"},
    COMMON_ARGS,
    {0},
};

// ---- the cluster -----------------------------------------------------------------

Nodelink__V1__GetStatusReply *nl_node_status(const struct nl_cli *cli, int *ret_exit) {
    Nodelink__V1__GetStatusRequest request = NL_BRIEF_STATUS_REQUEST;
    return nl_cli_read(cli, "GetStatus", &request.base, "list the nodes", ret_exit);
}

const Nodelink__V1__Member *nl_node_named(const Nodelink__V1__GetStatusReply *status,
                                          const char *name) {
    const Nodelink__V1__Member *found = NULL;
    for (size_t i = 0; i < status->n_members; i++) {
        found = strcmp(status->members[i]->name, name) == 0 ? status->members[i] : found;
    }
    return found;
}

// ---- before the change -------------------------------------------------------------

static bool is_voter(const Nodelink__V1__Member *member) {
    return strcmp(member->role, NL_MEMBER_ROLE_VOTER) == 0;
}

static unsigned count_voters_after_change(const Nodelink__V1__ChangeNodeRequest *request,
                                          const Nodelink__V1__ChangeNodeReply *reply) {
    unsigned n = request->verb == NODELINK__V1__CHANGE_NODE_REQUEST__VERB__ADD ? 1 : 0;
    for (size_t i = 0; i < reply->n_members; i++) {
        n += is_voter(reply->members[i]) &&
             (request->verb != NODELINK__V1__CHANGE_NODE_REQUEST__VERB__REMOVE ||
              reply->members[i]->id != reply->id);
    }
    return n;
}

static bool needs_confirmation(const struct nl_cli *cli, const struct nl_node_options *o) {
    return !o->yes && nl_output_is_text(cli) && isatty(STDIN_FILENO) == 1 &&
           isatty(STDERR_FILENO) == 1;
}

static bool prompt_for_confirmation(void) {
    char answer[16] = "";
    fputs("Continue? [y/N] ", stderr);
    fflush(stderr);
    return fgets(answer, sizeof answer, stdin) != NULL && (answer[0] == 'y' || answer[0] == 'Y');
}

// Prints the plan. `even` is the resulting number of voters if that is even and needs a warning,
// otherwise 0. With JSON output, only a dry run prints the plan.
static void print_plan(const struct nl_cli *cli, const struct nl_node_options *o, const char *plan,
                       unsigned even) {
    if (!nl_output_is_text(cli)) {
        if (o->dry_run) {
            nl_output_print(json_pack("{s:s, s:b}", "plan", plan, "even", (int)(even != 0)));
        }
        return;
    }
    fprintf(stderr, "%s\n", plan);
    if (even != 0) {
        fprintf(stderr,
                "The cluster will have %u voters, which tolerate no more failures than %u. "
                "Consider adding another node.\n",
                even, even - 1);
    }
}

bool nl_node_agree(const struct nl_cli *cli, const struct nl_node_options *o,
                   Nodelink__V1__ChangeNodeRequest *request, const char *plan, int *ret_exit) {
    request->dry_run = true;
    Nodelink__V1__ChangeNodeReply *reply = nl_node_change(cli, o, request, ret_exit);
    request->dry_run = false;
    if (reply == NULL) {
        return false;
    }
    unsigned even = reply->even ? count_voters_after_change(request, reply) : 0;
    nl_rpc_message_free(&reply->base);
    return nl_node_confirm(cli, o, plan, even, ret_exit);
}

bool nl_node_confirm(const struct nl_cli *cli, const struct nl_node_options *o, const char *plan,
                     unsigned even, int *ret_exit) {
    print_plan(cli, o, plan, even);
    *ret_exit = NL_EXIT_OK;
    if (o->dry_run) {
        return false;
    }
    if (needs_confirmation(cli, o) && !prompt_for_confirmation()) {
        fputs("Nothing was done.\n", stderr);
        *ret_exit = NL_EXIT_FAILED;
        return false;
    }
    return true;
}

// ---- the change ----------------------------------------------------------------------

Nodelink__V1__ChangeNodeReply *nl_node_change(const struct nl_cli *cli,
                                              const struct nl_node_options *o,
                                              Nodelink__V1__ChangeNodeRequest *request,
                                              int *ret_exit) {
    static const char *const verbs[] = {"change", "add", "remove", "move",
                                        "transfer leadership to"};
    char what[256];
    request->timeout_ms =
        o->timeout_ms != 0 && o->timeout_ms < CHANGE_MS ? o->timeout_ms : CHANGE_MS;
    struct nl_client_call call = {.method = "ChangeNode",
                                  .request = &request->base,
                                  .repeat = NL_CLIENT_IDEMPOTENT,
                                  .timeout_ms = request->timeout_ms + MARGIN_MS,
                                  .remarks = nl_output_is_text(cli)};
    struct nl_client_error error;
    ProtobufCMessage *reply = NULL;
    struct nl_client *client = nl_cli_client(cli);
    *ret_exit = NL_EXIT_FAILED;
    if (client == NULL) {
        return NULL;
    }
    if (o->prefer != NULL && nl_client_forwards(client, o->prefer)) {
        call.only = o->prefer;
    } else if (o->prefer != NULL) {
        nl_client_prefer(client, o->prefer);
    }
    if (nl_client_wait(client, &call, &reply, &error)) {
        *ret_exit = NL_EXIT_OK;
    } else if (error.code == NL_RPC_NOT_FOUND && !request->dry_run &&
               request->verb == NODELINK__V1__CHANGE_NODE_REQUEST__VERB__REMOVE) {
        // The node was a member when this command started, so NOT_FOUND means that an earlier
        // attempt removed it and the reply was lost. Treat that as success.
        static const Nodelink__V1__ChangeNodeReply gone = NODELINK__V1__CHANGE_NODE_REPLY__INIT;
        reply = nl_message_clone(&gone.base);
        *ret_exit = NL_EXIT_OK;
    } else {
        snprintf(what, sizeof what, "%s node %s", verbs[request->verb], request->node);
        *ret_exit = nl_cli_fail_call(cli, &error, what);
    }
    nl_client_free(client);
    return (void *)reply;
}

// ---- after the change ----------------------------------------------------------------

// Returns true if the user's context may be updated with the new node addresses. A context that
// uses a load balancer, or names that only this host knows, must stay unchanged.
static bool can_update_context(const struct nl_cli *cli,
                               const Nodelink__V1__GetStatusReply *before) {
    struct nl_client_target known = {0};
    char error[300];
    bool may = false;
    if (cli->known.dir != NULL &&
        nl_client_parse_addresses(cli->known.addresses, &known, error, sizeof error) == NL_OK) {
        for (size_t i = 0; i < before->n_members; i++) {
            may = may || nl_client_target_has(&known, before->members[i]->grpc_address);
        }
    }
    nl_client_target_close(&known);
    return may;
}

static bool is_replaced(const Nodelink__V1__ChangeNodeReply *reply, uint64_t id) {
    for (size_t i = 0; i < reply->n_members; i++) {
        if (reply->members[i]->replaces == id) {
            return true;
        }
    }
    return false;
}

// Returns the members' gRPC addresses, separated by commas. Omits a node that is being replaced,
// unless it is the only existing node.
static char *join_member_addresses(const Nodelink__V1__ChangeNodeReply *reply) {
    char *text = NULL;
    size_t size, n = 0;
    FILE *out = open_memstream(&text, &size);
    for (size_t i = 0; out != NULL && i < reply->n_members; i++) {
        const Nodelink__V1__Member *m = reply->members[i];
        if (reply->n_members <= 2 || !is_replaced(reply, m->id)) {
            fprintf(out, "%s%s", n++ > 0 ? "," : "", m->grpc_address);
        }
    }
    return out != NULL && fclose(out) == 0 ? text : NULL;
}

void nl_node_follow(const struct nl_cli *cli, const Nodelink__V1__GetStatusReply *before,
                    const Nodelink__V1__ChangeNodeReply *after) {
    char *addresses = after->n_members > 0 && can_update_context(cli, before)
                          ? join_member_addresses(after)
                          : NULL;
    if (addresses != NULL) {
        (void)nl_context_set_addresses(&cli->known, addresses);
    }
    free(addresses);
}

static const char *describe_join_progress(const Nodelink__V1__Member *member) {
    return member == NULL                                      ? "is not known to this node yet"
           : strcmp(member->role, NL_MEMBER_ROLE_SPARE) == 0   ? "has not been started yet"
           : strcmp(member->role, NL_MEMBER_ROLE_LEARNER) == 0 ? "is receiving the log"
           : member->replaces != 0 ? "is a voter; the old node is being removed"
           : !member->up           ? "is not up"
                                   : NULL;
}

int nl_node_wait_voter(const struct nl_cli *cli, const struct nl_node_options *o, uint64_t id) {
    uint64_t deadline = nl_clock_mono_ms() + (o->timeout_ms != 0 ? o->timeout_ms : WAIT_MS);
    const char *said = "";
    for (;;) {
        int rc = NL_EXIT_OK;
        Nodelink__V1__GetStatusReply *status = nl_node_status(cli, &rc);
        const Nodelink__V1__Member *member = nl_status_member(status, id);
        const char *progress = describe_join_progress(member);
        if (member != NULL && progress != said && nl_output_is_text(cli)) {
            fprintf(stderr, "%s %s\n", member->name, progress != NULL ? progress : "is a voter");
            said = progress;
        }
        nl_rpc_message_free((ProtobufCMessage *)status);
        if (progress == NULL || status == NULL) {
            return rc;
        }
        if (nl_clock_mono_ms() >= deadline) {
            return nl_cli_fail(
                cli,
                &(struct nl_failure){.code = "DEADLINE_EXCEEDED",
                                     .outcome = "unknown",
                                     .next = "the change continues in the background; "
                                             "nodelink node list shows its progress"},
                "timed out: the node %s", progress);
        }
        nl_cli_pause_ms(AGAIN_MS);
    }
}
