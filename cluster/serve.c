// The links from the other nodes to this one.

#include <stdlib.h>
#include <string.h>
#include <utlist.h>

#include "cluster/internal.h"
#include "common/base/clock.h"
#include "common/base/err.h"
#include "common/proto/names.h"

enum {
    UNANSWERED_MAX = 1024,
    READ_TIMEOUT_MS = 10000,  // as long as who asks waits, as a rule
    SIDE_MEMORY_MAX = 8 * 1024 * 1024,
    SILENCE_MS_MAX = 3000,  // of a node without a Link
};

void nl_serve_ref(struct nl_serve *serve) {
    serve->refs++;
}

void nl_serve_unref(struct nl_serve *serve) {
    if (--serve->refs == 0) {
        if (serve->call != NULL) {
            nl_rpc_call_unref(serve->call);
        }
        free(serve);
    }
}

// Lost with the Raft connection, it is missed there after a while, as one on a Link is.
static void reply_side(struct nl_serve *serve, Nodelink__V1__PeerReply *reply) {
    Nodelink__V1__PeerRequest message = NODELINK__V1__PEER_REQUEST__INIT;
    message.session = serve->session;
    message.body_case = NODELINK__V1__PEER_REQUEST__BODY_REPLY;
    message.reply = reply;
    (void)nl_peer_send_side(serve->cluster, serve->node_id, &message);
}

// Of no more use to a node that has all of its answers, and knows that this one stops: if that one
// stops, too, it needn't look for somebody else to lead.
static void end_if_idle(struct nl_serve *serve) {
    if (serve->cluster->ends_links && serve->call != NULL && serve->unanswered == 0 &&
        serve->told_retires) {
        nl_rpc_call_finish(serve->call, NL_RPC_UNAVAILABLE, "the node is stopping");
    }
}

static void reply_with(struct nl_serve *serve, uint64_t id, Nodelink__V1__PeerReply *reply) {
    struct nl_cluster *cluster = serve->cluster;
    serve->unanswered--;
    if (serve->closed) {
        return;
    }
    reply->id = id;
    reply->term = cluster->info.term;
    reply->leader = cluster->info.leader;
    reply->boot = cluster->boot;
    if (serve->call == NULL) {
        reply_side(serve, reply);
        return;
    }
    // A node that doesn't read its answers loses the link; it asks again on a new one.
    if (nl_rpc_call_send(serve->call, &reply->base) == NL_EFULL) {
        nl_rpc_call_cancel(serve->call);
    } else {
        end_if_idle(serve);
    }
}

void nl_serve_reply(struct nl_serve *serve, uint64_t id, Nodelink__V1__PeerReply__Code code,
                    uint64_t index) {
    Nodelink__V1__PeerReply reply = NODELINK__V1__PEER_REPLY__INIT;
    reply.code = code;
    reply.index = index;
    reply_with(serve, id, &reply);
}

static void answer_taken_over(struct nl_serve *serve) {
    for (uint32_t i = 0; i < serve->n_taken_over; i++) {
        nl_serve_reply(serve, serve->taken_over[i], NODELINK__V1__PEER_REPLY__CODE__OK, 0);
    }
    serve->n_taken_over = 0;
}

void nl_serve_taken_over(struct nl_serve *serve, uint64_t id) {
    serve->taken_over[serve->n_taken_over++] = id;
    if (serve->n_taken_over == sizeof serve->taken_over / sizeof serve->taken_over[0]) {
        answer_taken_over(serve);
    }
}

static void drop(struct nl_serve *serve) {
    serve->closed = true;
    DL_DELETE(serve->cluster->serves, serve);
    nl_serve_unref(serve);
}

void nl_serves_tick(struct nl_cluster *cluster) {
    struct nl_serve *serve, *next;
    uint64_t now_ms = nl_clock_mono_ms();
    DL_FOREACH_SAFE (cluster->serves, serve, next) {
        answer_taken_over(serve);
        if (serve->call == NULL && now_ms > serve->heard_ms + SILENCE_MS_MAX) {
            drop(serve);
        }
    }
}

// ---- requests ----------------------------------------------------------------

struct read_request {
    struct nl_serve *serve;
    uint64_t id;
};

static void on_read(void *user, int result, uint64_t index, uint64_t term) {
    struct read_request *read = user;
    (void)term;
    nl_serve_reply(read->serve, read->id,
                   result == NL_OK ? NODELINK__V1__PEER_REPLY__CODE__OK
                                   : NODELINK__V1__PEER_REPLY__CODE__NOT_LEADER,
                   index);
    nl_serve_unref(read->serve);
    free(read);
}

static void on_read_index(struct nl_serve *serve, uint64_t id) {
    struct nl_cluster *cluster = serve->cluster;
    // Only the leader answers: passing the question on would hide a quarrel about who leads.
    if (cluster->info.role != NL_RAFT_LEADER) {
        nl_serve_reply(serve, id, NODELINK__V1__PEER_REPLY__CODE__NOT_LEADER, 0);
        return;
    }
    struct read_request *read = malloc(sizeof *read);
    if (read != NULL) {
        read->serve = serve;
        read->id = id;
        nl_serve_ref(serve);
        if (nl_cluster_read(cluster, READ_TIMEOUT_MS, on_read, read) == NL_OK) {
            return;
        }
        nl_serve_unref(serve);
        free(read);
    }
    nl_serve_reply(serve, id, NODELINK__V1__PEER_REPLY__CODE__BUSY, 0);
}

static void on_ping(struct nl_serve *serve, const Nodelink__V1__PeerRequest *request) {
    struct nl_link *link = nl_link_of(serve->cluster, serve->node_id);
    bool accepted = nl_lost_data_accepts(serve->cluster, serve->node_id, request->ping->directory);
    if (link != NULL && accepted) {
        link->seen_ms = link->pinged_ms = nl_clock_mono_ms();
        link->boot = request->ping->boot;
        link->cut_off = request->ping->cut_off;
        link->members_index = request->ping->members_index;
    }
    serve->session = serve->call != NULL ? request->ping->session : serve->session;
    serve->heard_ms = nl_clock_mono_ms();
    // A node without its log can't see by itself that it has been here before.
    const struct nl_state *state = serve->cluster->state;
    const struct nl_node *known = nl_state_node(state, serve->node_id);
    const char *role = nl_raft_member_role(serve->cluster->raft, serve->node_id);
    bool votes = role != NULL && strcmp(role, NL_MEMBER_ROLE_VOTER) == 0;
    Nodelink__V1__PeerReply reply = NODELINK__V1__PEER_REPLY__INIT;
    reply.cut_off = nl_cluster_is_cut_off(serve->cluster);
    reply.code = NODELINK__V1__PEER_REPLY__CODE__OK;
    // It may have sent commands before the one that says that it is up, or have voted.
    reply.known_boot = known != NULL  ? known->boot
                       : role != NULL ? nl_state_proposer_boot(state, serve->node_id)
                                      : 0;
    reply.known_boot += reply.known_boot == 0 && votes && request->ping->joins;
    reply.side = true;  // without it, a node of 0.5.0 does not use the side channel
    reply.time_ms = nl_clock_wall_ms();
    nl_lead_say(serve->cluster, serve->node_id, &reply);
    uint64_t heard[NL_CLUSTER_MEMBERS_MAX];
    reply.n_heard = nl_liveness_list_heard(serve->cluster, heard);
    reply.heard = heard;
    reply.n_unheard = serve->cluster->unheard.n;
    reply.unheard = serve->cluster->unheard.ids;
    struct nl_roster_message roster;
    reply.members_index = serve->cluster->members_index;
    reply.members = nl_roster_tell(serve->cluster, request->ping->members_index, &roster);
    reply.may_join = request->ping->joins && nl_join_may(serve->cluster, serve->node_id);
    reply.removed = nl_roster_removed(serve->cluster, serve->node_id, request->ping->members_index);
    reply.readdressed = nl_readdress_is_due(serve->cluster);
    struct nl_lost_data_message directories;
    nl_lost_data_fill_reply(serve->cluster, &directories, &reply);
    serve->told_retires = reply.retires;
    reply_with(serve, request->id, &reply);
    if (accepted) {
        nl_roster_hear(serve->cluster, request->ping->members);
    }
}

static void on_change(struct nl_serve *serve, const Nodelink__V1__PeerRequest *request) {
    Nodelink__V1__MemberChanged changed;
    Nodelink__V1__PeerReply reply = NODELINK__V1__PEER_REPLY__INIT;
    reply.code = NODELINK__V1__PEER_REPLY__CODE__OK;
    reply.changed = &changed;
    nl_change_step(serve->cluster, request->change, &changed);
    reply_with(serve, request->id, &reply);
}

// Takes the request.
static void dispatch(struct nl_serve *serve, Nodelink__V1__PeerRequest *request) {
    struct nl_cluster *cluster = serve->cluster;
    serve->unanswered++;
    if (serve->unanswered > UNANSWERED_MAX || cluster->closing) {
        nl_serve_reply(serve, request->id, NODELINK__V1__PEER_REPLY__CODE__BUSY, 0);
    } else if (request->body_case == NODELINK__V1__PEER_REQUEST__BODY_PING) {
        on_ping(serve, request);
    } else if (nl_cluster_member_of(cluster, serve->node_id) == NULL) {
        nl_serve_reply(serve, request->id, NODELINK__V1__PEER_REPLY__CODE__NOT_LEADER, 0);
    } else if (request->body_case == NODELINK__V1__PEER_REQUEST__BODY_PROPOSE) {
        nl_raft_hurry(cluster->raft, serve->node_id);
        nl_append_remote(cluster, serve, request);
        return;
    } else if (request->body_case == NODELINK__V1__PEER_REQUEST__BODY_READ_INDEX) {
        nl_raft_hurry(cluster->raft, serve->node_id);
        on_read_index(serve, request->id);
    } else if (request->body_case == NODELINK__V1__PEER_REQUEST__BODY_CHANGE) {
        on_change(serve, request);
    } else {
        nl_serve_reply(serve, request->id, NODELINK__V1__PEER_REPLY__CODE__INVALID, 0);
    }
    nl_rpc_message_free(&request->base);
}

static void on_message(struct nl_rpc_call *call, void *user, ProtobufCMessage *message) {
    (void)call;
    dispatch(user, (Nodelink__V1__PeerRequest *)message);
}

static struct nl_serve *serve_of(struct nl_cluster *cluster, uint64_t node_id, uint64_t session) {
    struct nl_serve *serve;
    DL_FOREACH (cluster->serves, serve) {
        if (serve->node_id == node_id && serve->session == session) {
            return serve;
        }
    }
    return NULL;
}

// A node that gets no answer on a Link begins with a ping. It has one such session at a time.
static struct nl_serve *serve_detour(struct nl_cluster *cluster, uint64_t node_id,
                                     const Nodelink__V1__PeerRequest *ping) {
    struct nl_serve *serve, *next;
    DL_FOREACH_SAFE (cluster->serves, serve, next) {
        if (serve->node_id == node_id && serve->call == NULL) {
            drop(serve);
        }
    }
    serve = calloc(1, sizeof *serve);
    if (serve != NULL) {
        serve->cluster = cluster;
        serve->refs = 1;
        serve->node_id = node_id;
        serve->session = ping->session;
        DL_APPEND(cluster->serves, serve);
    }
    return serve;
}

// The session says for which Link the sender counted the request. Without it an answer to what a
// dead process or a lost Link left in the connection could be taken for that of another request
// with the same id. If that Link is gone here, its end is news for the sender, too.
void nl_serve_side(struct nl_cluster *cluster, uint64_t node_id, const uint8_t *data, size_t len) {
    ProtobufCMessage *message = NULL;
    if (cluster->closing || nl_rpc_unpack(&nodelink__v1__peer_request__descriptor, data, len,
                                          SIDE_MEMORY_MAX, &message) != NL_OK) {
        return;
    }
    Nodelink__V1__PeerRequest *request = (Nodelink__V1__PeerRequest *)message;
    bool is_ping = request->body_case == NODELINK__V1__PEER_REQUEST__BODY_PING;
    struct nl_serve *serve = NULL;
    if (request->body_case == NODELINK__V1__PEER_REQUEST__BODY_REPLY) {
        nl_link_side_reply(cluster, node_id, request);
    } else if (request->session != 0) {
        serve = serve_of(cluster, node_id, request->session);
        serve = serve == NULL && is_ping ? serve_detour(cluster, node_id, request) : serve;
    }
    if (serve == NULL || (is_ping && serve->call != NULL)) {
        nl_rpc_message_free(message);
        return;
    }
    dispatch(serve, request);
}

static void on_half_close(struct nl_rpc_call *call, void *user) {
    (void)user;
    nl_rpc_call_finish(call, NL_RPC_OK, "");
}

static void on_closed(struct nl_rpc_call *call, void *user, const struct nl_rpc_status *status) {
    struct nl_serve *serve = user;
    struct nl_cluster *cluster = serve->cluster;
    (void)call;
    (void)status;
    serve->closed = true;
    DL_DELETE(cluster->serves, serve);
    nl_serve_unref(serve);
    cluster->open_calls--;
    nl_cluster_maybe_closed(cluster);
}

void nl_cluster_serve_link(struct nl_cluster *cluster, struct nl_rpc_call *call) {
    static const struct nl_rpc_handler handler = {
        .on_message = on_message, .on_half_close = on_half_close, .on_closed = on_closed};
    bool ends = cluster->closing || cluster->ends_links;
    struct nl_serve *serve = ends ? NULL : calloc(1, sizeof *serve);
    if (serve == NULL) {
        nl_rpc_call_finish(call, NL_RPC_UNAVAILABLE, "the node is stopping");
        return;
    }
    serve->cluster = cluster;
    serve->call = call;
    serve->refs = 1;
    serve->node_id = nl_peer_id_of(call);
    nl_rpc_call_ref(call);
    cluster->open_calls++;
    DL_APPEND(cluster->serves, serve);
    nl_rpc_call_set_handler(call, &handler, serve);
}

void nl_cluster_end_links(struct nl_cluster *cluster) {
    struct nl_serve *serve;
    cluster->ends_links = true;
    DL_FOREACH (cluster->serves, serve) {
        end_if_idle(serve);
    }
}

void nl_serve_close_all(struct nl_cluster *cluster) {
    struct nl_serve *serve, *next;
    DL_FOREACH_SAFE (cluster->serves, serve, next) {
        if (serve->call != NULL) {
            nl_rpc_call_cancel(serve->call);
        } else {
            drop(serve);
        }
    }
}
