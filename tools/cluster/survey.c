#include "tools/cluster/survey.h"

#include <stdio.h>
#include <string.h>

#include "common/base/clock.h"
#include "common/base/err.h"
#include "common/health/clocks.h"
#include "common/health/quorum.h"

enum {
    TRIES = 2,
    BALANCED_TRIES = 4,  // a load balancer may pass several requests in a row to a silent node
    RETRY_MS = 3000,     // longer than a proxy should wait for a connection to one node
};

struct asking {
    const struct nl_cli *cli;
    struct nl_client *client;
    uint64_t timeout_ms;
    int tries_left;  // for asking all nodes again
    int rc;
};

struct read_result {
    enum nl_quorum_read kind;
    struct nl_client_error error;
    ProtobufCMessage *reply;  // owned; or NULL
};

static int count_tries(const struct nl_client *client) {
    return nl_client_may_be_balanced(client) ? BALANCED_TRIES : TRIES;
}

// Doubles a short timeout, up to RETRY_MS.
static uint64_t retry_timeout_ms(uint64_t timeout_ms) {
    if (timeout_ms >= RETRY_MS) {
        return timeout_ms;
    }
    return 2 * timeout_ms < RETRY_MS ? 2 * timeout_ms : RETRY_MS;
}

static bool is_transient(const struct nl_client_error *error) {
    return nl_client_retry(error, false) == NL_RETRY_NEXT_NODE;
}

// A node needs a quorum to check a token that it does not know. Behind a load balancer, that node
// may be the only one that is cut off. Nodes of all releases use these words.
static bool could_not_check_token(const struct nl_client_error *error) {
    return is_transient(error) && strstr(error->text, "its tokens are up to date") != NULL;
}

static bool reports_no_quorum(const struct nl_client_error *error) {
    return nl_quorum_read_failure(is_transient(error), error->text) == NL_READ_NO_QUORUM;
}

// A node's report also counts if it comes from an earlier round. A node that rejects the token may
// have a quorum, so then the token is the problem to report.
static void judge_answers(const struct asking *a, struct nl_survey *survey) {
    bool is_rejected = false;
    nl_overview_make(&survey->probes, a->cli->one_node, &survey->overview);
    for (size_t i = 0; i < survey->probes.count; i++) {
        const struct nl_client_error *error = &survey->probes.items[i].error;
        survey->lacks_quorum |= reports_no_quorum(error);
        is_rejected |= error->code == NL_RPC_UNAUTHENTICATED;
    }
    survey->lacks_quorum &= survey->overview.health == NL_UNREACHABLE && !is_rejected;
}

static bool misses_answers(const struct asking *a, const struct nl_survey *survey) {
    if (survey->overview.health != NL_UNREACHABLE) {
        return nl_overview_misses_answers(&survey->overview);
    }
    for (size_t i = 0; i < survey->probes.count; i++) {
        const struct nl_client_error *error = &survey->probes.items[i].error;
        if (error->code == NL_RPC_DEADLINE_EXCEEDED || error->connection_lost ||
            (could_not_check_token(error) && nl_client_may_be_balanced(a->client))) {
            return true;
        }
    }
    return false;
}

// Returns false if no tries are left.
static bool ask_again(struct asking *a, struct nl_survey *survey) {
    if (a->tries_left == 0 || a->rc != NL_OK) {
        return false;
    }
    a->tries_left--;
    a->rc = nl_probes_repeat(a->client, &a->cli->target, !a->cli->one_node,
                             retry_timeout_ms(a->timeout_ms), &survey->probes);
    judge_answers(a, survey);
    return true;
}

// Returns the address at which the client reached the node whose status the overview is based on.
// The address that this node advertises may be unreachable from this client.
static const char *find_responding_address(const struct nl_survey *survey) {
    for (size_t i = 0; i < survey->probes.count; i++) {
        if (survey->probes.items[i].reply == survey->overview.view) {
            return survey->probes.items[i].address;
        }
    }
    return NULL;
}

// Confirms the leader with a linearizable read, because a node that claims to be the leader may
// have been replaced.
static void read_linearizably(const struct asking *a, const struct nl_survey *survey,
                              struct read_result *ret) {
    Nodelink__V1__ListAgentsRequest request = NODELINK__V1__LIST_AGENTS_REQUEST__INIT;
    Nodelink__V1__ListUnfinishedRequest list = NODELINK__V1__LIST_UNFINISHED_REQUEST__INIT;
    bool lists = nl_overview_has_unfinished(&survey->overview);
    request.limit = 1;
    // A node reports "no quorum" when the timeout is about to pass, so it must not be very short.
    struct nl_client_call call = {
        .method = lists ? "ListUnfinished" : "ListAgents",
        .request = lists ? &list.base : &request.base,
        .timeout_ms = a->timeout_ms > NL_SURVEY_MS ? a->timeout_ms : NL_SURVEY_MS,
        .only = find_responding_address(survey),
        .any_version = true,
    };
    *ret = (struct read_result){.kind = NL_READ_NO_ANSWER};
    for (int i = count_tries(a->client); i > 0 && ret->kind == NL_READ_NO_ANSWER; i--) {
        if (nl_client_wait(a->client, &call, &ret->reply, &ret->error)) {
            ret->kind = NL_READ_CONFIRMED;
        } else if (!could_not_check_token(&ret->error)) {
            ret->kind = nl_quorum_read_failure(is_transient(&ret->error), ret->error.text);
        }
        call.timeout_ms = retry_timeout_ms(call.timeout_ms);
    }
}

// Returns NULL unless the reply is a list of unfinished hosts.
static const Nodelink__V1__UnfinishedReply *as_unfinished(const ProtobufCMessage *reply) {
    bool is_list =
        reply != NULL && reply->descriptor == &nodelink__v1__unfinished_reply__descriptor;
    return is_list ? (const void *)reply : NULL;
}

static void vouch_for_leader(const struct asking *a, struct nl_survey *survey) {
    for (size_t i = 0; i < survey->probes.count; i++) {
        struct nl_probe *probe = &survey->probes.items[i];
        probe->vouched = strcmp(probe->address, survey->overview.disputed_leader) == 0;
    }
    nl_overview_make(&survey->probes, a->cli->one_node, &survey->overview);
}

static void confirm_quorum(struct asking *a, struct nl_survey *survey) {
    struct nl_overview *o = &survey->overview;
    struct read_result read = {.kind = NL_READ_REJECTED};
    if (nl_overview_needs_read(o)) {
        read_linearizably(a, survey, &read);
    }
    if (nl_overview_is_contradicted(o, read.kind)) {
        a->tries_left = 1;
        ask_again(a, survey);
    }
    if (nl_overview_is_contradicted(o, read.kind)) {
        vouch_for_leader(a, survey);
    }
    if (nl_overview_needs_read(o)) {
        nl_overview_apply_read(o, read.kind, read.error.text);
    }
    nl_overview_note_unfinished(o, as_unfinished(read.reply));
    nl_rpc_message_free(read.reply);
}

int nl_survey(const struct nl_cli *cli, struct nl_client *client, uint64_t timeout_ms,
              struct nl_survey *ret) {
    uint64_t started_ms = nl_clock_wall_ms();
    struct asking a = {.cli = cli, .client = client, .timeout_ms = timeout_ms};
    a.rc = nl_probes_run(client, &cli->target, !cli->one_node, timeout_ms, &ret->probes);
    a.tries_left = count_tries(client) - 1;
    ret->lacks_quorum = false;
    judge_answers(&a, ret);
    while (misses_answers(&a, ret)) {
        if (!ask_again(&a, ret)) {
            break;
        }
    }
    confirm_quorum(&a, ret);
    ret->overview.now_ms = nl_clock_wall_ms();
    nl_overview_note_own_clock(&ret->overview, started_ms, ret->overview.now_ms);
    return a.rc;
}

void nl_survey_report_unreachable(const struct nl_cli *cli, const struct nl_survey *look) {
    for (size_t i = 0; i < look->probes.count; i++) {
        char what[192];
        snprintf(what, sizeof what, "ask %s for its status", look->probes.items[i].address);
        struct nl_client_error error = look->probes.items[i].error;
        if (look->lacks_quorum) {
            snprintf(error.next, sizeof error.next,
                     "the cluster has no quorum; start or reconnect a majority of the nodes. "
                     "nodelink status with an administrator's token shows which are missing");
        }
        nl_cli_fail_call(cli, &error, what);
    }
}

void nl_survey_close(struct nl_survey *look) {
    nl_probes_close(&look->probes);
}
