#include "server/node/survey.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "cluster/cluster.h"
#include "common/base/clock.h"
#include "common/base/err.h"
#include "common/base/secret.h"
#include "common/base/text.h"
#include "common/health/quorum.h"
#include "common/proto/messages.h"
#include "common/proto/names.h"
#include "common/rpc/rpc.h"

enum {
    TIMEOUT_MS = 1500,  // same as the default timeout of `nodelink status`
    HEARD_LATELY_MS = 2000,
    ERROR_SIZE = 400,
    PEER_SIZE = 128,
};

typedef Nodelink__V1__GetStatusReply Reply;

struct survey;

struct question {
    struct survey *survey;
    uint64_t node_id;
    ProtobufCMessage *reply;  // owned
    char error[ERROR_SIZE];
};

struct survey {
    struct nl_server *server;
    nl_node_survey_done done;
    void *user;
    bool is_last_try;
    char *bearer;  // owned
    char peer[PEER_SIZE];
    struct nl_rpc_metadata metadata[2];
    struct question questions[NL_NODES_MAX];  // the first one is this node's
    struct nl_node_answer answers[NL_NODES_MAX];
    size_t n, waiting;
    // The quorum read on this node, or NULL. This struct holds a reference to the call.
    struct nl_rpc_call *local_read;
    struct nl_overview overview;
    ProtobufCMessage *read_reply;  // owned; or NULL
};

static void survey_free(struct survey *s) {
    for (size_t i = 0; i < s->n; i++) {
        nl_rpc_message_free(s->questions[i].reply);
    }
    nl_rpc_message_free(s->read_reply);
    if (s->local_read != NULL) {
        nl_rpc_call_unref(s->local_read);
    }
    nl_free_secret(s->bearer);
    free(s);
}

static void finish_survey(struct survey *s) {
    s->overview.now_ms = nl_clock_wall_ms();
    nl_overview_note_unfinished(&s->overview, (const void *)s->read_reply);
    s->done(s->user, s->server, &s->overview);
    survey_free(s);
}

static bool may_retry(const struct survey *s) {
    return !s->is_last_try && s->server->cluster != NULL;
}

static void request_retry(struct survey *s) {
    s->done(s->user, s->server, NULL);
    survey_free(s);
}

// Returns the channel to a node, or NULL while this node is stopping.
static struct nl_rpc_channel *channel_to_node(const struct survey *s, uint64_t node_id) {
    struct nl_cluster *cluster = s->server->cluster;
    return cluster != NULL ? nl_cluster_peer_channel(cluster, node_id) : NULL;
}

static int call_peer(struct survey *s, uint64_t node_id, const char *method,
                     const ProtobufCMessage *request, bool wait, nl_rpc_unary_cb done, void *user) {
    struct nl_rpc_channel *channel = channel_to_node(s, node_id);
    const struct nl_rpc_call_options options = {
        .metadata = s->metadata, .timeout_ms = TIMEOUT_MS, .wait_for_ready = wait};
    return channel == NULL ? NL_EAGAIN
                           : nl_rpc_unary(channel, &nodelink__v1__control_service__descriptor,
                                          method, &options, request, done, user, NULL);
}

// ---- the read that proves the quorum -----------------------------------------

static enum nl_quorum_read classify_read(const struct nl_rpc_status *status) {
    if (status->code == NL_RPC_OK) {
        return NL_READ_CONFIRMED;
    }
    bool is_transient = status->code == NL_RPC_UNAVAILABLE ||
                        status->code == NL_RPC_DEADLINE_EXCEEDED ||
                        status->code == NL_RPC_CANCELLED;
    return nl_quorum_read_failure(is_transient, status->message);
}

static void vouch_for_leader(struct survey *s) {
    for (size_t i = 0; i < s->n; i++) {
        s->answers[i].vouched = strcmp(s->answers[i].address, s->overview.disputed_leader) == 0;
    }
    nl_overview_judge(s->answers, s->n, false, &s->overview);
}

static void on_quorum_read_end(void *user, const struct nl_rpc_status *status) {
    struct survey *s = user;
    enum nl_quorum_read read = classify_read(status);
    bool is_contradicted = nl_overview_is_contradicted(&s->overview, read);
    if (may_retry(s) && (is_contradicted || read == NL_READ_NO_ANSWER)) {
        request_retry(s);
        return;
    }
    if (is_contradicted) {
        vouch_for_leader(s);
    }
    nl_overview_apply_read(&s->overview, read, status->message);
    finish_survey(s);
}

static void on_peer_read(void *user, const struct nl_rpc_status *status, ProtobufCMessage *reply) {
    ((struct survey *)user)->read_reply = reply;
    on_quorum_read_end(user, status);
}

static int keep_reply(void *user, const ProtobufCMessage *reply) {
    ((struct survey *)user)->read_reply = nl_message_clone(reply);
    return NL_OK;
}

static int start_local_read(struct survey *s, const char *method, const ProtobufCMessage *request) {
    static const struct nl_rpc_local_events events = {keep_reply, on_quorum_read_end};
    const struct nl_rpc_local_options options = {.service = s->server->control_service,
                                                 .method = method,
                                                 .peer = s->peer,
                                                 .timeout_ms = TIMEOUT_MS,
                                                 .metadata = s->metadata};
    ProtobufCMessage *copy = nl_message_clone(request);
    return copy == NULL
               ? NL_ENOMEM
               : nl_rpc_local_start(s->server->rpc, &options, copy, &events, s, &s->local_read);
}

// Evaluates the nodes' answers, then confirms the quorum with a linearizable read. Only such a read
// proves that the leader is still in charge.
static void evaluate_answers(struct survey *s) {
    Nodelink__V1__ListAgentsRequest request = NODELINK__V1__LIST_AGENTS_REQUEST__INIT;
    int rv = NL_EAGAIN;
    request.limit = 1;
    nl_overview_judge(s->answers, s->n, false, &s->overview);
    if (may_retry(s) && nl_overview_misses_answers(&s->overview)) {
        request_retry(s);
        return;
    }
    uint64_t node_id = s->overview.view->node_id;
    Nodelink__V1__ListUnfinishedRequest list = NODELINK__V1__LIST_UNFINISHED_REQUEST__INIT;
    bool lists = nl_overview_has_unfinished(&s->overview);
    const char *method = lists ? "ListUnfinished" : "ListAgents";
    const ProtobufCMessage *read = lists ? &list.base : &request.base;
    if (nl_overview_needs_read(&s->overview) && s->server->cluster != NULL) {
        rv = node_id == s->questions[0].node_id
                 ? start_local_read(s, method, read)
                 : call_peer(s, node_id, method, read, false, on_peer_read, s);
    }
    if (rv != NL_OK) {
        finish_survey(s);
    }
}

// ---- the other nodes ---------------------------------------------------------

static void describe_failure(struct question *q, struct nl_node_answer *answer,
                             const struct nl_rpc_status *status) {
    const struct nl_rpc_channel *channel = channel_to_node(q->survey, q->node_id);
    answer->refused = status->code == NL_RPC_UNAVAILABLE &&
                      (channel == NULL || !nl_rpc_channel_is_connected(channel));
    if (answer->refused) {
        snprintf(q->error, sizeof q->error, "can't connect to %s", answer->address);
    } else if (status->code == NL_RPC_DEADLINE_EXCEEDED) {
        snprintf(q->error, sizeof q->error, "no answer from %s in time", answer->address);
    } else {
        nl_text_format(q->error, sizeof q->error, "%s", status->message);
    }
    nl_text_utf8_mend(q->error);
}

static void on_status_reply(void *user, const struct nl_rpc_status *status,
                            ProtobufCMessage *reply) {
    struct question *q = user;
    struct survey *s = q->survey;
    struct nl_node_answer *answer = &s->answers[q - s->questions];
    q->reply = reply;
    answer->reply = (const Reply *)(const void *)reply;
    if (reply == NULL) {
        describe_failure(q, answer, status);
    }
    if (--s->waiting == 0) {
        evaluate_answers(s);
    }
}

static void request_member_status(struct survey *s, const Nodelink__V1__Member *member) {
    const Nodelink__V1__GetStatusRequest request = NODELINK__V1__GET_STATUS_REQUEST__INIT;
    struct question *q = &s->questions[s->n];
    *q = (struct question){.survey = s, .node_id = member->id};
    s->answers[s->n++] =
        (struct nl_node_answer){.address = member->grpc_address, .error = q->error};
    // Wait for the channel if the node was seen recently. A node that has just returned must not be
    // reported as down only because the channel is still reconnecting.
    bool wait = member->last_seen_ms <= HEARD_LATELY_MS;
    if (call_peer(s, member->id, "GetStatus", &request.base, wait, on_status_reply, q) == NL_OK) {
        s->waiting++;
    } else {
        snprintf(q->error, sizeof q->error, "the request could not be sent");
    }
}

int nl_node_survey(struct nl_server *server, const Reply *own, const char *token, const char *peer,
                   bool is_last_try, nl_node_survey_done done, void *user) {
    struct survey *s = calloc(1, sizeof *s);
    if (s == NULL) {
        return NL_ENOMEM;
    }
    s->questions[s->n++] =
        (struct question){.node_id = own->node_id, .reply = nl_message_clone(&own->base)};
    if (asprintf(&s->bearer, "Bearer %s", nl_message_text(token)) < 0) {
        s->bearer = NULL;
    }
    const Reply *copy = (const Reply *)(const void *)s->questions[0].reply;
    if (copy == NULL || s->bearer == NULL) {
        survey_free(s);
        return NL_ENOMEM;
    }
    s->server = server;
    s->done = done;
    s->user = user;
    s->is_last_try = is_last_try;
    snprintf(s->peer, sizeof s->peer, "%s", nl_message_text(peer));
    s->metadata[0] = (struct nl_rpc_metadata){NL_METADATA_AUTHORIZATION, s->bearer};
    s->answers[0] = (struct nl_node_answer){.address = copy->grpc_address, .reply = copy};
    for (size_t i = 0; i < copy->n_members && s->n < NL_NODES_MAX; i++) {
        if (copy->members[i]->id != copy->node_id) {
            request_member_status(s, copy->members[i]);
        }
    }
    if (s->waiting == 0) {
        evaluate_answers(s);
    }
    return NL_OK;
}
