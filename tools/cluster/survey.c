#include "tools/cluster/survey.h"

#include <stdio.h>

#include "common/base/clock.h"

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
static void check_linearizable_read(struct nl_client *client, struct nl_survey *survey,
                                    uint64_t timeout_ms) {
    struct nl_overview *o = &survey->overview;
    Nodelink__V1__ListAgentsRequest request = NODELINK__V1__LIST_AGENTS_REQUEST__INIT;
    struct nl_client_error error;
    ProtobufCMessage *reply = NULL;
    request.limit = 1;
    if (o->health == NL_NO_QUORUM || o->health == NL_UNREACHABLE) {
        return;
    }
    struct nl_client_call call = {
        .method = "ListAgents",
        .request = &request.base,
        .repeat = NL_CLIENT_READ,
        .timeout_ms = timeout_ms,
        .only = find_responding_address(survey),
    };
    o->linearizable = nl_client_wait(client, &call, &reply, &error);
    if (!o->linearizable) {
        nl_overview_read_failed(o, error.text);
    }
    nl_rpc_message_free(reply);
}

int nl_survey(const struct nl_cli *cli, struct nl_client *client, uint64_t timeout_ms,
              struct nl_survey *ret) {
    int rc = nl_probes_run(client, &cli->target, !cli->one_node, timeout_ms, &ret->probes);
    nl_overview_make(&ret->probes, cli->one_node, &ret->overview);
    check_linearizable_read(client, ret, timeout_ms);
    ret->overview.now_ms = nl_clock_wall_ms();
    return rc;
}

void nl_survey_report_unreachable(const struct nl_cli *cli, const struct nl_survey *look) {
    for (size_t i = 0; i < look->probes.count; i++) {
        char what[192];
        snprintf(what, sizeof what, "ask %s for its status", look->probes.items[i].address);
        nl_cli_fail_call(cli, &look->probes.items[i].error, what);
    }
}

void nl_survey_close(struct nl_survey *look) {
    nl_probes_close(&look->probes);
}
