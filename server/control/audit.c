// ControlService: reading the audit log.
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"
#include "common/proto/messages.h"
#include "common/selector/selector.h"
#include "server/auth/auth.h"
#include "server/control/control.h"

static void send_audit_reply(const struct nl_control_op *op, const struct nl_audit_answer *answer) {
    const Nodelink__V1__ReadAuditRequest *request = (const void *)op->request;
    Nodelink__V1__AuditGap gaps[NL_AUDIT_ANSWER_GAPS_MAX], *list[NL_AUDIT_ANSWER_GAPS_MAX];
    Nodelink__V1__ReplyHeader header;
    Nodelink__V1__ReadAuditReply reply = NODELINK__V1__READ_AUDIT_REPLY__INIT;
    for (size_t i = 0; i < answer->n_gaps; i++) {
        nodelink__v1__audit_gap__init(&gaps[i]);
        gaps[i].from_ms = answer->gaps[i].from_ms;
        gaps[i].to_ms = answer->gaps[i].to_ms;
        gaps[i].reason = nl_message_text(answer->gaps[i].reason);
        gaps[i].kind = answer->gaps[i].kind;
        list[i] = &gaps[i];
    }
    nl_control_header(op->control->server, &header);
    header.stale = true;
    reply.header = &header;
    reply.lines = (ProtobufCBinaryData){answer->len, (uint8_t *)(uintptr_t)answer->lines};
    reply.all_nodes = request->all_nodes;
    reply.gaps = list;
    reply.n_gaps = answer->n_gaps;
    reply.truncated = answer->truncated;
    nl_rpc_call_reply(op->call, &reply.base);
}

static void on_audit_read(void *user, const struct nl_audit_answer *answer) {
    struct nl_control_op *op = user;
    if (answer == NULL || op->control->server->cluster == NULL) {
        nl_control_fail(op->call, NL_RPC_UNAVAILABLE,
                        "failed: this node cannot read its audit files; try another node");
    } else {
        send_audit_reply(op, answer);
    }
    nl_control_op_free(op);
}

void nl_control_audit(struct nl_control_op *op) {
    const Nodelink__V1__ReadAuditRequest *request = (const void *)op->request;
    struct nl_audit *audit = nl_auth_audit(op->control->server->auth);
    struct nl_audit_query query = {.since_ms = request->since_ms,
                                   .until_ms = request->until_ms,
                                   .without_run_tasks = request->without_run_tasks,
                                   .without_reads = request->without_reads,
                                   .limit = request->limit,
                                   .all_nodes = request->all_nodes,
                                   .audit_reads = request->audit_reads};
    const char *problem = NULL;
    if (request->before[0] != '\0' && !nl_audit_key_parse(request->before, &query.before)) {
        problem = "the page is not valid; use next_page from the previous reply";
    } else if (nl_selector_is_expression(request->agent_id)) {
        problem = "the agent filter is a selector; name one agent to search the audit log";
    }
    if (problem != NULL) {
        nl_control_op_fail(op, NL_RPC_INVALID_ARGUMENT, "%s", problem);
        return;
    }
    snprintf(query.user, sizeof query.user, "%s", request->user);
    snprintf(query.agent, sizeof query.agent, "%s", request->agent_id);
    if (audit == NULL || nl_audit_read(audit, &query, on_audit_read, op) != NL_OK) {
        on_audit_read(op, NULL);
    }
}
