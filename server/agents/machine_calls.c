// Keeps a copy of a host from acting in its name through JoinService.
#include <stdio.h>
#include <string.h>

#include "common/base/crypto.h"
#include "common/proto/machine.h"
#include "common/proto/messages.h"
#include "common/proto/names.h"
#include "server/agents/machines.h"

enum { PROPOSE_TIMEOUT_MS = 10000 };

void nl_machines_explain_copy(const char *agent_id, char ret[NL_MACHINES_TEXT_SIZE]) {
    snprintf(ret, NL_MACHINES_TEXT_SIZE,
             NL_MACHINE_COPY_TEXT
             " the host of agent %s. To give it its own name, run "
             "`nodelink-agent join` here with a token from `nodelink agent "
             "join-token`. To let it replace that host, run `nodelink agent "
             "accept %s`",
             agent_id, agent_id);
}

static void fail_call(struct nl_rpc_call *call, const char *agent_id,
                      enum nl_machine_verdict verdict, bool has_machine) {
    char text[NL_MACHINES_TEXT_SIZE];
    if (verdict == NL_MACHINE_COPY) {
        nl_machines_explain_copy(agent_id, text);
        nl_rpc_call_finish(call, NL_RPC_PERMISSION_DENIED, text);
    } else if (has_machine) {
        snprintf(text, sizeof text,
                 "the cluster can't tell yet whether this machine is the host of agent %s or a "
                 "copy of it. Start the agent here, and try again in a minute",
                 agent_id);
        nl_rpc_call_finish(call, NL_RPC_UNAVAILABLE, text);
    } else {
        snprintf(text, sizeof text,
                 "agent %s is connected with a newer version, so this machine may be a copy of its "
                 "host. Upgrade nodelink-agent here, or stop that agent first",
                 agent_id);
        nl_rpc_call_finish(call, NL_RPC_FAILED_PRECONDITION, text);
    }
}

static void on_recorded(void *user, int result, struct nl_outcome outcome, uint64_t index,
                        uint64_t term) {
    (void)user;
    (void)result;
    (void)outcome;
    (void)index;
    (void)term;
}

// Nobody waits for the result. An agent repeats a refused renewal, and without the departure, a
// copy is only reported for some more minutes.
static void record_call(const struct nl_server *server, Nodelink__V1__AgentMachine *m) {
    Nodelink__V1__Command command = NODELINK__V1__COMMAND__INIT;
    command.body_case = NODELINK__V1__COMMAND__BODY_AGENT_MACHINE;
    command.agent_machine = m;
    if (nl_state_is_supported(nl_cluster_state(server->cluster))) {
        (void)nl_cluster_propose(server->cluster, &command, PROPOSE_TIMEOUT_MS, on_recorded, NULL);
    }
}

bool nl_machines_allow_call(const struct nl_server *server, struct nl_rpc_call *call,
                            const char *agent_id, enum nl_machine_call purpose, bool departs) {
    const struct nl_state *state = nl_cluster_state(server->cluster);
    const char *header = nl_rpc_call_metadata(call, NL_METADATA_MACHINE);
    Nodelink__V1__Machine *machine = header != NULL ? nl_machine_from_hex(header) : NULL;
    if (header != NULL && machine == NULL) {
        nl_rpc_call_finish(call, NL_RPC_INVALID_ARGUMENT,
                           "the metadata " NL_METADATA_MACHINE " is malformed");
        return false;
    }
    const char *token = nl_rpc_call_metadata(call, NL_METADATA_AGENT_TOKEN);
    uint8_t hash[NL_SHA256_LEN];
    nl_sha256_of(token, strlen(token), hash);
    enum nl_machine_verdict verdict =
        nl_machines_judge_call(state, nl_state_agent(state, agent_id), machine, hash, purpose);
    if (machine != NULL && verdict != NL_MACHINE_SAME && (departs || purpose == NL_MACHINE_RENEW)) {
        Nodelink__V1__AgentMachine m = NODELINK__V1__AGENT_MACHINE__INIT;
        m.agent_id = nl_message_text(agent_id);
        m.verb = departs ? NODELINK__V1__AGENT_MACHINE__VERB__DEPARTED
                         : NODELINK__V1__AGENT_MACHINE__VERB__RENEWAL_REFUSED;
        m.caller = machine;
        m.address = nl_message_text(nl_rpc_call_peer(call));
        m.token_sha256 = (ProtobufCBinaryData){sizeof hash, hash};
        record_call(server, &m);
    }
    if (machine != NULL) {
        nodelink__v1__machine__free_unpacked(machine, NULL);
    }
    if (verdict != NL_MACHINE_SAME) {
        fail_call(call, agent_id, verdict, header != NULL);
    }
    return verdict == NL_MACHINE_SAME;
}
