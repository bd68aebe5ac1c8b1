// GET /v1/audit: this node's copy of the audit log, or the merged copies of all nodes.
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"
#include "common/json/audit.h"
#include "common/proto/forward.h"
#include "common/proto/messages.h"
#include "common/proto/names.h"
#include "server/control/control.h"
#include "server/http/api.h"
#include "server/http/call.h"

// Audit lines are parsed and serialized on the loop thread. The limit keeps that to a few
// milliseconds.
enum { LINES_DEFAULT = 100, LINES_MAX = 1000 };
enum { PEER_TIMEOUT_MS = 6000 };  // less than the web UI waits

// ---- all nodes ---------------------------------------------------------------

struct question {
    struct gathering *gathering;
    struct nl_rpc_call *call;  // a reference; NULL: not asked
    char node[NL_STATE_ID_MAX + 1];
    bool answered;
};

struct gathering {
    struct nl_server *server;
    struct nl_http_request *request;  // a reference
    ProtobufCMessage *query;          // owned
    struct nl_audit_merge page;
    struct question questions[NL_CLUSTER_MEMBERS_MAX + 1];  // this node's is the first
    size_t n, pending;
};

static void free_gathering(struct gathering *g) {
    for (size_t i = 0; i < g->n; i++) {
        if (g->questions[i].call != NULL) {
            nl_rpc_call_unref(g->questions[i].call);
        }
    }
    nl_audit_merge_close(&g->page);
    nl_rpc_message_free(g->query);
    nl_http_request_unref(g->request);
    free(g);
}

static void send_page(struct gathering *g) {
    const Nodelink__V1__ReadAuditRequest *query = (const void *)g->query;
    Nodelink__V1__ReplyHeader header;
    json_t *missing = json_array();
    for (size_t i = 0; i < g->n; i++) {
        if (!g->questions[i].answered) {
            json_array_append_new(missing, json_string(g->questions[i].node));
        }
    }
    if (g->server->cluster == NULL || json_array_size(missing) == g->n) {
        json_decref(missing);
        nl_http_fail(g->request, 503, "UNAVAILABLE", "check the nodes' logs and disks",
                     "failed: no node could read its audit files");
        return;
    }
    json_t *object = nl_audit_merge_page(&g->page, query->limit);
    json_object_set_new(object, "missing_nodes", missing);
    nl_control_header(g->server, &header);
    header.stale = true;
    nl_http_reply_json(g->request, 200, &header, object);
}

static void release_gathering(struct gathering *g) {
    if (--g->pending == 0) {
        send_page(g);
        free_gathering(g);
    }
}

static struct question *add_question(struct gathering *g, const char *node) {
    struct question *q = &g->questions[g->n++];
    q->gathering = g;
    snprintf(q->node, sizeof q->node, "%s", node);
    return q;
}

static int on_reply(void *user, const ProtobufCMessage *reply) {
    struct question *q = user;
    q->answered = true;
    nl_audit_merge_add(&q->gathering->page, (const Nodelink__V1__ReadAuditReply *)reply);
    return NL_OK;
}

static void on_peer_end(void *user, const struct nl_rpc_status *status) {
    (void)status;
    release_gathering(((struct question *)user)->gathering);
}

static void ask_peer(struct question *q, uint64_t id, const char *bearer) {
    static const struct nl_rpc_local_events events = {on_reply, on_peer_end};
    struct gathering *g = q->gathering;
    char node[24];
    snprintf(node, sizeof node, "%" PRIu64, id);
    const struct nl_rpc_metadata metadata[] = {
        {NL_METADATA_AUTHORIZATION, bearer}, {NL_METADATA_TO_NODE, node}, {NULL, NULL}};
    const struct nl_rpc_local_options options = {.service = g->server->control_service,
                                                 .method = "ReadAudit",
                                                 .peer = nl_http_request_peer(g->request),
                                                 .timeout_ms = PEER_TIMEOUT_MS,
                                                 .metadata = metadata};
    ProtobufCMessage *copy = nl_message_clone(g->query);
    g->pending++;
    if (copy == NULL ||
        nl_rpc_local_start(g->server->rpc, &options, copy, &events, q, &q->call) != NL_OK) {
        g->pending--;
    }
}

static void ask_peers(struct gathering *g) {
    struct nl_cluster *cluster = g->server->cluster;
    // The first call has the client's token even if the client has disconnected.
    const char *bearer = nl_rpc_call_metadata(g->questions[0].call, NL_METADATA_AUTHORIZATION);
    const struct nl_cluster_peer_status *peer;
    for (uint64_t id = 0; cluster != NULL && g->n <= NL_CLUSTER_MEMBERS_MAX &&
                          (peer = nl_cluster_peer_next(cluster, id)) != NULL;) {
        id = peer->id;
        if (id == nl_cluster_id(cluster)) {
            continue;
        }
        ask_peer(add_question(g, peer->name), id, bearer);
    }
}

// This node reads first, so that a refused request does not reach the other nodes.
static void on_own_end(void *user, const struct nl_rpc_status *status) {
    struct question *q = user;
    struct gathering *g = q->gathering;
    if (status->code != NL_RPC_OK && status->code != NL_RPC_UNAVAILABLE) {
        nl_http_fail_call(g->request, q->call, status);
        free_gathering(g);
        return;
    }
    ask_peers(g);
    release_gathering(g);
}

static void gather_audit(struct nl_http_request *request, struct nl_server *server,
                         const Nodelink__V1__ReadAuditRequest *query) {
    static const struct nl_rpc_local_events events = {on_reply, on_own_end};
    struct gathering *g = calloc(1, sizeof *g);
    if (g == NULL) {
        nl_http_no_memory(request);
        return;
    }
    nl_http_request_ref(request);
    g->server = server;
    g->request = request;
    g->query = nl_message_clone(&query->base);
    g->pending = 1;
    struct question *own = add_question(g, server->settings->node_name);
    if (g->query == NULL ||
        nl_http_start(request, server, "ReadAudit", g->query, &events, own, &own->call) != NL_OK) {
        nl_http_no_memory(request);
        free_gathering(g);
    }
}

// ---- the request -------------------------------------------------------------

static void render_audit_lines(struct nl_http_request *request, const ProtobufCMessage *message) {
    const Nodelink__V1__ReadAuditReply *reply = (const void *)message;
    struct nl_audit_merge page = {0};
    nl_audit_merge_add(&page, reply);
    nl_http_reply_json(request, 200, reply->header, nl_audit_merge_page(&page, LINES_MAX));
    nl_audit_merge_close(&page);
}

void nl_http_audit(struct nl_http_request *request, void *user) {
    bool merge = false, local = false, run_tasks = true, reads = true;
    Nodelink__V1__ReadAuditRequest m = NODELINK__V1__READ_AUDIT_REQUEST__INIT;
    const struct nl_query params[] = {
        NL_QUERY("user", &m.user),         NL_QUERY("agent", &m.agent_id),
        NL_QUERY("since_ms", &m.since_ms), NL_QUERY("until_ms", &m.until_ms),
        NL_QUERY("limit", &m.limit),       NL_QUERY("page", &m.before),
        NL_QUERY("local", &local),         NL_QUERY("audit-reads", &m.audit_reads),
        NL_QUERY("run-tasks", &run_tasks), NL_QUERY("reads", &reads),
        NL_QUERY("merge", &merge),         {0}};
    if (!nl_http_query(request, params)) {
        return;
    }
    m.all_nodes = !local;
    m.without_run_tasks = !run_tasks;
    m.without_reads = !reads;
    m.limit = m.limit == 0 ? LINES_DEFAULT : m.limit;
    m.limit = m.limit < LINES_MAX ? m.limit : LINES_MAX;
    if (merge && local) {
        nl_http_refuse(request, "merge cannot be combined with local");
    } else if (merge) {
        gather_audit(request, user, &m);
    } else {
        nl_http_call(request, user, "ReadAudit", &m.base, render_audit_lines);
    }
}
