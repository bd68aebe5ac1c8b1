// ControlService: deletes, pauses and labels agents. An agent that leaves deletes itself
// (join_service.c).
#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#include "cluster/state/machines.h"
#include "cluster/state/orphans.h"
#include "common/base/err.h"
#include "common/base/log.h"
#include "common/base/text.h"
#include "common/proto/labels.h"
#include "server/control/control.h"

enum { REASON_BYTES_MAX = 256 };

bool nl_control_labels_ok(struct nl_control_op *op, Nodelink__V1__Label *const *labels, size_t n) {
    bool ok = nl_labels_ok(labels, n, NL_STATE_LABELS_MAX);
    for (size_t i = 0; ok && i < n; i++) {
        for (size_t j = 0; ok && j < i; j++) {
            ok = strcmp(labels[i]->key, labels[j]->key) != 0;
        }
    }
    if (!ok) {
        nl_control_op_fail(
            op, NL_RPC_INVALID_ARGUMENT,
            "labels are not valid: at most %u are allowed; keys must be unique and have 1 to 64 "
            "characters from A-Z a-z 0-9 . _ : -, and values at most 256 bytes",
            NL_STATE_LABELS_MAX);
    }
    return ok;
}

// ---- delete ------------------------------------------------------------------

bool nl_control_deleted(struct nl_control_op *op, const char *agent_id, struct nl_outcome outcome) {
    if (outcome.code == NL_OUTCOME_NO_AGENT) {
        nl_control_fail(op->call, NL_RPC_NOT_FOUND, "agent %s is not known", agent_id);
    } else if (outcome.code != NL_OUTCOME_OK && outcome.value > 0) {
        nl_control_fail(op->call, NL_RPC_FAILED_PRECONDITION,
                        "failed: agent %s has %" PRIu64
                        " unfinished tasks; nothing was changed. Wait for them or cancel them. A "
                        "forced deletion marks them as failed",
                        agent_id, outcome.value);
    } else if (outcome.code != NL_OUTCOME_OK) {
        nl_control_fail(op->call, NL_RPC_FAILED_PRECONDITION,
                        "failed: agent %s is connected; nothing was changed. Run `nodelink-agent "
                        "leave` on its host, or force the deletion (--force)",
                        agent_id);
    } else {
        nl_log(NL_LOG_INFO, "control", "agent deleted", "agent", agent_id, "peer",
               nl_rpc_call_peer(op->call), NULL);
    }
    return outcome.code == NL_OUTCOME_OK;
}

static void on_agent_deleted(struct nl_control_op *op, struct nl_outcome outcome,
                             Nodelink__V1__ReplyHeader *header) {
    const Nodelink__V1__DeleteAgentRequest *request = (const void *)op->request;
    if (nl_control_deleted(op, request->agent_id, outcome)) {
        Nodelink__V1__DeleteAgentReply reply = NODELINK__V1__DELETE_AGENT_REPLY__INIT;
        reply.header = header;
        nl_rpc_call_reply(op->call, &reply.base);
    }
}

void nl_control_delete_agent(struct nl_control_op *op) {
    const Nodelink__V1__DeleteAgentRequest *request = (const void *)op->request;
    if (!nl_control_id_ok(op, "agent_id", request->agent_id)) {
        return;
    }
    nl_control_op_name(op, "the deletion of agent %s", request->agent_id);
    op->write_done = on_agent_deleted;
    Nodelink__V1__AgentDelete m = NODELINK__V1__AGENT_DELETE__INIT;
    m.agent_id = request->agent_id;
    m.connected = m.busy = request->force;
    Nodelink__V1__Command command = nl_control_command(&m.base);
    nl_control_write(op, &command);
}

// ---- labels ------------------------------------------------------------------

static void on_labels_written(struct nl_control_op *op, struct nl_outcome outcome,
                              Nodelink__V1__ReplyHeader *header) {
    const Nodelink__V1__LabelAgentRequest *request = (const void *)op->request;
    if (outcome.code == NL_OUTCOME_NO_AGENT) {
        nl_control_fail(op->call, NL_RPC_NOT_FOUND, "agent %s is not known", request->agent_id);
        return;
    }
    if (outcome.code != NL_OUTCOME_OK) {
        nl_control_fail(op->call, NL_RPC_INVALID_ARGUMENT,
                        "agent %s would have more than %u labels from the cluster; nothing was "
                        "changed. Remove some of its labels first",
                        request->agent_id, NL_STATE_LABELS_MAX);
        return;
    }
    Nodelink__V1__LabelAgentReply reply = NODELINK__V1__LABEL_AGENT_REPLY__INIT;
    reply.header = header;
    nl_rpc_call_reply(op->call, &reply.base);
}

void nl_control_label_agent(struct nl_control_op *op) {
    const Nodelink__V1__LabelAgentRequest *request = (const void *)op->request;
    if (!nl_control_id_ok(op, "agent_id", request->agent_id) ||
        !nl_control_labels_ok(op, request->labels, request->n_labels)) {
        return;
    }
    nl_control_op_name(op, "the labels of agent %s", request->agent_id);
    op->write_done = on_labels_written;
    Nodelink__V1__AgentLabel m = NODELINK__V1__AGENT_LABEL__INIT;
    m.agent_id = request->agent_id;
    m.n_labels = request->n_labels;
    m.labels = request->labels;
    m.n_remove = request->n_remove;
    m.remove = request->remove;
    Nodelink__V1__Command command = nl_control_command(&m.base);
    nl_control_write(op, &command);
}

// ---- pause -------------------------------------------------------------------

static void on_pause_written(struct nl_control_op *op, struct nl_outcome outcome,
                             Nodelink__V1__ReplyHeader *header) {
    const Nodelink__V1__PauseAgentRequest *request = (const void *)op->request;
    const struct nl_state *state = nl_control_state(op);
    const struct nl_agent *agent = nl_state_agent(state, request->agent_id);
    if (outcome.code != NL_OUTCOME_OK || agent == NULL) {
        nl_control_fail(op->call, NL_RPC_NOT_FOUND, "agent %s is not known", request->agent_id);
        return;
    }
    Nodelink__V1__PauseAgentReply reply = NODELINK__V1__PAUSE_AGENT_REPLY__INIT;
    reply.header = header;
    reply.changed = outcome.value != 0;
    reply.tasks_running = nl_state_agent_running(state, agent) + nl_orphans_running(state, agent);
    nl_rpc_call_reply(op->call, &reply.base);
}

void nl_control_pause_agent(struct nl_control_op *op) {
    const Nodelink__V1__PauseAgentRequest *request = (const void *)op->request;
    if (!nl_control_id_ok(op, "agent_id", request->agent_id)) {
        return;
    }
    if (strlen(request->reason) > REASON_BYTES_MAX) {
        nl_control_op_fail(op, NL_RPC_INVALID_ARGUMENT, "reason is longer than %d bytes",
                           REASON_BYTES_MAX);
        return;
    }
    nl_control_op_name(op, "the pause of agent %s", request->agent_id);
    op->write_done = on_pause_written;
    Nodelink__V1__AgentPause m = NODELINK__V1__AGENT_PAUSE__INIT;
    m.agent_id = request->agent_id;
    m.reason = request->reason;
    Nodelink__V1__Command command = nl_control_command(&m.base);
    nl_control_write(op, &command);
}

// ---- accept ------------------------------------------------------------------

static void refuse_eviction(struct nl_control_op *op, const char *id, uint64_t chosen) {
    const struct nl_agent *agent = nl_state_agent(nl_control_state(op), id);
    char undo[64] = "";
    if (agent != NULL && nl_machines_has_holder(agent)) {
        snprintf(undo, sizeof undo, ". The same command with --machine %" PRIu32 " undoes that",
                 agent->machines->holder->number);
    }
    nl_control_fail(op->call, NL_RPC_FAILED_PRECONDITION,
                    "agent %s is connected; nothing was changed. Check that the copy is running. "
                    "To disconnect the host and replace it, run `nodelink agent accept %s "
                    "--machine %" PRIu64 "`%s",
                    id, id, chosen, undo);
}

static void on_accept_written(struct nl_control_op *op, struct nl_outcome outcome,
                              Nodelink__V1__ReplyHeader *header) {
    const char *id = ((const Nodelink__V1__AcceptMachineRequest *)(void *)op->request)->agent_id;
    if (outcome.code == NL_OUTCOME_NO_TASK) {
        nl_control_fail(op->call, NL_RPC_FAILED_PRECONDITION,
                        "no such machine has tried to connect as agent %s recently. Start the "
                        "agent on that machine, then look for it: nodelink agent show %s",
                        id, id);
        return;
    }
    if (outcome.code == NL_OUTCOME_TOO_LATE) {
        nl_control_fail(op->call, NL_RPC_FAILED_PRECONDITION,
                        "machine %" PRIu64
                        " has joined under its own name or has left, so it "
                        "can't become agent %s; nothing was changed. To see the remaining "
                        "machines, run: nodelink agent show %s",
                        outcome.value, id, id);
        return;
    }
    if (outcome.code == NL_OUTCOME_LOCKED) {
        refuse_eviction(op, id, outcome.value);
        return;
    }
    if (outcome.code == NL_OUTCOME_CONFLICT) {
        nl_control_fail(op->call, NL_RPC_FAILED_PRECONDITION,
                        "several machines have tried to connect as agent %s. Choose one with "
                        "--machine, by its number in: nodelink agent show %s",
                        id, id);
        return;
    }
    if (outcome.code != NL_OUTCOME_OK && outcome.code != NL_OUTCOME_EXISTED) {
        nl_control_fail(op->call, NL_RPC_NOT_FOUND, "agent %s is not known", id);
        return;
    }
    Nodelink__V1__AcceptMachineReply reply = NODELINK__V1__ACCEPT_MACHINE_REPLY__INIT;
    reply.header = header;
    reply.changed = outcome.code == NL_OUTCOME_OK;
    reply.machine = (uint32_t)outcome.value;
    const struct nl_agent *agent = nl_state_agent(nl_control_state(op), id);
    const Nodelink__V1__MachineRecord *holder =
        agent != NULL && agent->machines != NULL ? agent->machines->holder : NULL;
    if (holder != NULL && holder->number == reply.machine) {
        reply.hostname = holder->machine->hostname;
        reply.address = holder->address;
    }
    nl_rpc_call_reply(op->call, &reply.base);
}

void nl_control_accept_machine(struct nl_control_op *op) {
    const Nodelink__V1__AcceptMachineRequest *request = (const void *)op->request;
    if (!nl_control_id_ok(op, "agent_id", request->agent_id)) {
        return;
    }
    nl_control_op_name(op, "the machine of agent %s", request->agent_id);
    op->write_done = on_accept_written;
    Nodelink__V1__AgentMachine m = NODELINK__V1__AGENT_MACHINE__INIT;
    m.agent_id = request->agent_id;
    m.verb = NODELINK__V1__AGENT_MACHINE__VERB__ACCEPT;
    m.machine = request->machine;
    Nodelink__V1__Command command = nl_control_command(&m.base);
    nl_control_write(op, &command);
}
