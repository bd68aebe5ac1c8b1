// ControlService and PeerService: add, remove and move nodes, and transfer leadership.
//
// Users refer to nodes by name, and the cluster by id. During a replacement, two nodes may have the
// same name. The one with the lower id is being removed.
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <nodelink/v1/peer.pb-c.h>

#include "common/base/err.h"
#include "common/base/log.h"
#include "common/base/text.h"
#include "common/proto/messages.h"
#include "common/tls/renew.h"
#include "server/base/new_node.h"
#include "server/base/shared_settings.h"
#include "server/control/control.h"
#include "server/control/peer_service.h"

// A node that responded within HEARD_MS may still be running.
enum { TIMEOUT_MS = 30000, TIMEOUT_MS_MAX = 60000, HEARD_MS = 2000, NAMES_SIZE = 700 };
enum { TEXT_BYTES_MAX = 128 << 10 };

// ---- finding nodes -------------------------------------------------------------

static const struct nl_cluster_peer_status *find_node_by_id(struct nl_server *server, uint64_t id) {
    const struct nl_cluster_peer_status *peer =
        id > 0 ? nl_cluster_peer_next(server->cluster, id - 1) : NULL;
    return peer != NULL && peer->id == id ? peer : NULL;
}

// Returns the id of the node with this name, or 0. If two nodes have the name, `goes` selects the
// node that is being replaced instead of its replacement.
static uint64_t find_node_id(struct nl_server *server, const char *name, bool goes) {
    const struct nl_cluster_peer_status *peer = nl_cluster_peer_next(server->cluster, 0);
    uint64_t id = 0;
    for (; peer != NULL; peer = nl_cluster_peer_next(server->cluster, peer->id)) {
        if (strcmp(peer->name, name) == 0 && (id == 0 || !goes)) {
            id = peer->id;
        }
    }
    return id;
}

static void fail_unknown_node(struct nl_server *server, struct nl_rpc_call *call,
                              const char *name) {
    const struct nl_cluster_peer_status *peer = nl_cluster_peer_next(server->cluster, 0);
    char names[NAMES_SIZE] = "";
    size_t at = 0;
    for (; peer != NULL && at < sizeof names;
         peer = nl_cluster_peer_next(server->cluster, peer->id)) {
        int n = snprintf(names + at, sizeof names - at, "%s%s", at > 0 ? ", " : "", peer->name);
        at += n > 0 ? (size_t)n : 0;
    }
    nl_control_fail(call, NL_RPC_NOT_FOUND, "failed: no node is called %s; the nodes are %s", name,
                    names);
}

// ---- a change in progress --------------------------------------------------------

enum asker {
    CLIENT,
    // a client that writes the node's configuration file and needs the shared settings
    CLIENT_WITH_SECRET,
    PEER,
};

static enum asker requester_kind(const Nodelink__V1__ChangeNodeRequest *r) {
    return r->secret_proof.len > 0 ? CLIENT_WITH_SECRET : CLIENT;
}

struct change {
    struct nl_control *control;
    struct nl_rpc_call *call;  // a reference
    char name[129];
    enum nl_cluster_verb verb;
    bool dry;
    enum asker asker;
};

static void reply_to_peer(const struct change *c, const struct nl_cluster_changed *changed) {
    Nodelink__V1__MemberChanged reply = NODELINK__V1__MEMBER_CHANGED__INIT;
    reply.result = NODELINK__V1__MEMBER_CHANGED__RESULT__DONE;
    reply.id = changed->id;
    reply.even = changed->even;
    reply.incarnation = nl_message_text(changed->incarnation);
    nl_rpc_call_reply(c->call, &reply.base);
}

// Removes node `id` from `members` and returns the new count. A removed node may still appear in
// its own member list.
static size_t remove_member_from_list(uint64_t id, Nodelink__V1__Member **members, size_t n) {
    size_t left = 0;
    for (size_t i = 0; i < n; i++) {
        if (members[i]->id != id) {
            members[left++] = members[i];
        }
    }
    return left;
}

static void reply_to_client(const struct change *c, const struct nl_cluster_changed *changed) {
    struct nl_server *server = c->control->server;
    Nodelink__V1__Member records[NL_CONTROL_MEMBERS_MAX], *pointers[NL_CONTROL_MEMBERS_MAX];
    Nodelink__V1__ChangeNodeReply reply = NODELINK__V1__CHANGE_NODE_REPLY__INIT;
    Nodelink__V1__ReplyHeader header;
    nl_control_header(server, &header);
    reply.header = &header;
    reply.id = changed->id;
    reply.even = changed->even;
    reply.incarnation = nl_message_text(changed->incarnation);
    reply.n_members = nl_control_fill_members(server, records, pointers);
    if (c->verb == NL_CLUSTER_REMOVE && !c->dry) {
        reply.n_members = remove_member_from_list(changed->id, pointers, reply.n_members);
    }
    reply.members = pointers;
    if (c->asker != CLIENT_WITH_SECRET) {
        nl_rpc_call_reply(c->call, &reply.base);
        return;
    }
    reply.settings = nl_settings_list(server->settings, NL_SETTINGS_VALUES);
    reply.local_settings = nl_settings_list(server->settings, NL_SETTINGS_LOCAL);
    if (reply.settings != NULL && reply.local_settings != NULL) {
        nl_rpc_call_reply(c->call, &reply.base);
    } else {
        nl_control_fail(c->call, NL_RPC_UNAVAILABLE, "unknown: out of memory; repeat the request");
    }
    free(reply.settings);
    free(reply.local_settings);
}

static void log_membership_change(const struct change *c, uint64_t id) {
    static const char *const events[] = {[NL_CLUSTER_ADD] = "node added",
                                         [NL_CLUSTER_REMOVE] = "node removed",
                                         [NL_CLUSTER_MOVE] = "node addresses changed",
                                         [NL_CLUSTER_LEAD] = "node became the leader"};
    if (!c->dry) {
        nl_log(NL_LOG_INFO, "control", events[c->verb], "node", c->name, "id", nl_log_u64(id).s,
               "peer", nl_rpc_call_peer(c->call), NULL);
    }
}

static void on_membership_changed(void *user, int result,
                                  const struct nl_cluster_changed *changed) {
    struct change *c = user;
    if (c->control->server->cluster == NULL || result == NL_ECANCELED) {
        nl_control_fail(c->call, NL_RPC_UNAVAILABLE,
                        "unknown: node %s: this node is stopping; ask another node", c->name);
    } else if (result == NL_OK) {
        log_membership_change(c, changed->id);
        if (c->asker == PEER) {
            reply_to_peer(c, changed);
        } else {
            reply_to_client(c, changed);
        }
    } else if (result == NL_EINVAL) {
        nl_control_fail(c->call, NL_RPC_FAILED_PRECONDITION, "failed: %s", changed->why);
    } else {
        nl_control_fail(c->call, NL_RPC_UNAVAILABLE,
                        "unknown: node %s: not done in time%s%s; the change may still complete: "
                        "check the status, or repeat the request",
                        c->name, *changed->why != '\0' ? ": " : "", changed->why);
    }
    c->control->operations--;
    nl_rpc_call_unref(c->call);
    free(c);
}

static uint64_t choose_change_timeout(const struct nl_rpc_call *call, uint64_t wanted_ms) {
    uint64_t limit = wanted_ms == 0               ? TIMEOUT_MS
                     : wanted_ms < TIMEOUT_MS_MAX ? wanted_ms
                                                  : TIMEOUT_MS_MAX;
    bool any = nl_rpc_call_time_left_ms(call) == UINT64_MAX;
    uint64_t left = any ? limit : nl_control_timeout_ms(call);
    return left < limit ? left : limit;
}

// Starts a membership change and becomes responsible for ending the call. `name` is used in
// messages.
static void start_membership_change(struct nl_server *server, struct nl_rpc_call *call,
                                    const char *name, const struct nl_cluster_change *wanted,
                                    uint64_t timeout_ms, enum asker asker) {
    struct change *c = calloc(1, sizeof *c);
    int rv = NL_ENOMEM;
    if (c != NULL) {
        *c = (struct change){.control = server->control,
                             .call = call,
                             .verb = wanted->verb,
                             .dry = wanted->dry,
                             .asker = asker};
        snprintf(c->name, sizeof c->name, "%s", name);
        rv = nl_cluster_change(server->cluster, wanted, choose_change_timeout(call, timeout_ms),
                               on_membership_changed, c);
    }
    if (rv != NL_OK) {
        free(c);
        nl_control_fail(call, NL_RPC_RESOURCE_EXHAUSTED,
                        "failed: node %s: %s; nothing was done, try again", name,
                        rv == NL_EFULL ? "16 changes are already in progress" : nl_strerror(rv));
        return;
    }
    nl_rpc_call_ref(call);
    server->control->operations++;
}

// ---- ControlService --------------------------------------------------------------

static bool validate_address(struct nl_rpc_call *call, const char *what, const char *address) {
    char *host = NULL;
    uint16_t port = 0;
    bool ok = nl_parse_address(address, &host, &port) == NL_OK && port != 0;
    free(host);
    if (!ok) {
        nl_control_fail(call, NL_RPC_INVALID_ARGUMENT, "%s: '%.64s' is not HOST:PORT", what,
                        address);
    }
    return ok;
}

static bool validate_addresses(struct nl_rpc_call *call, const char *raft, const char *grpc) {
    if (!validate_address(call, "raft_address", raft) ||
        !validate_address(call, "grpc_address", grpc)) {
        return false;
    }
    if (strcmp(raft, grpc) == 0) {
        nl_control_fail(call, NL_RPC_INVALID_ARGUMENT,
                        "raft_address and grpc_address are the same, %s; each needs its own port",
                        raft);
        return false;
    }
    return true;
}

// Checks the addresses, settings and certificate of a node that is added or moved.
static bool validate_node(struct nl_server *server, struct nl_rpc_call *call,
                          const Nodelink__V1__ChangeNodeRequest *r, const char *raft,
                          const char *grpc) {
    const struct nl_new_node node = {
        .name = r->node,
        .raft_address = raft,
        .grpc_address = grpc,
        .moves = r->verb == NODELINK__V1__CHANGE_NODE_REQUEST__VERB__MOVE,
        .settings = r->settings,
        .certificate = r->certificate};
    char text[800];
    if (!validate_addresses(call, raft, grpc)) {
        return false;
    }
    if (strlen(r->settings) > TEXT_BYTES_MAX || strlen(r->certificate) > TEXT_BYTES_MAX) {
        nl_control_fail(call, NL_RPC_INVALID_ARGUMENT,
                        "settings and certificate may each have at most %d bytes", TEXT_BYTES_MAX);
        return false;
    }
    if (!nl_new_node_check(server->settings, &node, text, sizeof text)) {
        nl_control_fail(call, NL_RPC_INVALID_ARGUMENT, "%s", text);
        return false;
    }
    return true;
}

// Returns whether a running node would replace itself, which is not allowed. A dead node can be
// replaced by another machine with the same name and addresses.
static bool is_replacing_itself(struct nl_server *server, const Nodelink__V1__ChangeNodeRequest *r,
                                uint64_t replaced) {
    const struct nl_cluster_peer_status *old = find_node_by_id(server, replaced);
    return old != NULL && strcmp(old->name, r->node) == 0 &&
           strcmp(old->raft_address, r->raft_address) == 0 &&
           strcmp(old->grpc_address, r->grpc_address) == 0 && old->last_seen_ms < HEARD_MS;
}

static void add_node(struct nl_server *server, struct nl_rpc_call *call,
                     const Nodelink__V1__ChangeNodeRequest *r) {
    struct nl_cluster_change wanted = {
        .verb = NL_CLUSTER_ADD,
        .member = {0, r->node, r->raft_address, r->grpc_address},
        .replaces = *r->replaces != '\0' ? find_node_id(server, r->replaces, true) : 0,
        .dry = r->dry_run};
    if (!validate_node(server, call, r, r->raft_address, r->grpc_address)) {
        return;
    }
    if (*r->replaces != '\0' && wanted.replaces == 0) {
        fail_unknown_node(server, call, r->replaces);
    } else if (wanted.replaces != 0 && is_replacing_itself(server, r, wanted.replaces)) {
        nl_control_fail(
            call, NL_RPC_FAILED_PRECONDITION,
            "failed: %s is running at these addresses; stop it first, or choose other addresses",
            r->node);
    } else {
        start_membership_change(server, call, r->node, &wanted, r->timeout_ms, requester_kind(r));
    }
}

static void change_node(struct nl_server *server, struct nl_rpc_call *call,
                        const Nodelink__V1__ChangeNodeRequest *r) {
    const struct nl_cluster_peer_status *peer =
        find_node_by_id(server, find_node_id(server, r->node, false));
    if (peer == NULL) {
        fail_unknown_node(server, call, r->node);
        return;
    }
    // Copy the addresses, because the status buffer is shared.
    char raft[300], grpc[300];
    snprintf(raft, sizeof raft, "%s",
             *r->raft_address != '\0' ? r->raft_address : peer->raft_address);
    snprintf(grpc, sizeof grpc, "%s",
             *r->grpc_address != '\0' ? r->grpc_address : peer->grpc_address);
    const struct nl_cluster_change wanted = {
        .verb = r->verb == NODELINK__V1__CHANGE_NODE_REQUEST__VERB__REMOVE ? NL_CLUSTER_REMOVE
                : r->verb == NODELINK__V1__CHANGE_NODE_REQUEST__VERB__MOVE ? NL_CLUSTER_MOVE
                                                                           : NL_CLUSTER_LEAD,
        .member = {peer->id, r->node, raft, grpc},
        .dry = r->dry_run};
    if (wanted.verb != NL_CLUSTER_MOVE || validate_node(server, call, r, raft, grpc)) {
        start_membership_change(server, call, r->node, &wanted, r->timeout_ms, requester_kind(r));
    }
}

// Runs after this node has caught up, so it knows every member that existed when the request
// arrived.
static void dispatch_node_change(struct nl_control_op *op, Nodelink__V1__ReplyHeader *header) {
    const Nodelink__V1__ChangeNodeRequest *request = (const void *)op->request;
    const ProtobufCBinaryData *proof = &request->secret_proof;
    (void)header;
    if (proof->len > 0 &&
        (proof->len != NL_SHA256_LEN ||
         !nl_equal_const_time(proof->data, op->control->server->secret_proof, proof->len))) {
        nl_control_fail(op->call, NL_RPC_FAILED_PRECONDITION,
                        "failed: the cluster secret on this machine is not the one that the nodes "
                        "use; set --secret-file to a copy of any node's cluster-secret-file");
    } else if (request->verb == NODELINK__V1__CHANGE_NODE_REQUEST__VERB__ADD) {
        add_node(op->control->server, op->call, request);
    } else {
        change_node(op->control->server, op->call, request);
    }
}

// Fills the certificate cache, because the loop would need too long to parse a renewal series.
struct parse_job {
    struct nl_tls_job job;  // must be first
    struct nl_control_op *op;
    const char *pem;
};

static void parse_in_pool(struct nl_tls_job *job) {
    free(nl_tls_certs_of(((struct parse_job *)job)->pem));
}

static bool on_parsed(struct nl_tls_job *job) {
    struct nl_control_op *op = ((struct parse_job *)job)->op;
    free(job);
    if (op->control->server->cluster == NULL) {
        nl_control_op_fail(op, NL_RPC_UNAVAILABLE, "failed: this node is stopping");
    } else {
        nl_control_read(op, NULL, dispatch_node_change);
    }
    return true;
}

static void prepare_node_change(struct nl_control_op *op, const char *certificate) {
    struct nl_server *server = op->control->server;
    bool parses = certificate[0] != '\0' && strlen(certificate) <= TEXT_BYTES_MAX;
    struct parse_job *p = parses ? malloc(sizeof *p) : NULL;
    if (p == NULL) {
        nl_control_read(op, NULL, dispatch_node_change);
        return;
    }
    *p = (struct parse_job){{.work = parse_in_pool, .done = on_parsed}, op, certificate};
    nl_tls_jobs_add(&server->tls_jobs, server->loop, &p->job);
}

void nl_control_change_node(struct nl_control_op *op) {
    const Nodelink__V1__ChangeNodeRequest *request = (const void *)op->request;
    bool known = request->verb >= NODELINK__V1__CHANGE_NODE_REQUEST__VERB__ADD &&
                 request->verb <= NODELINK__V1__CHANGE_NODE_REQUEST__VERB__LEAD;
    if (!known) {
        nl_control_op_fail(op, NL_RPC_INVALID_ARGUMENT,
                           "verb: this node does not support the requested operation");
    } else if (nl_control_id_ok(op, "node", request->node)) {
        prepare_node_change(op, request->certificate);
    }
}

// ---- PeerService -----------------------------------------------------------------

static bool is_rejoin_request(const Nodelink__V1__MemberChange *change) {
    const Nodelink__V1__PeerMember *m = change->member;
    return change->verb == NODELINK__V1__MEMBER_CHANGE__VERB__ADD && change->replaces != 0 &&
           m != NULL && nl_text_id_ok(m->name);
}

// A node that lost its disk requests its own replacement. Its configuration may have an old id.
static void handle_rejoin(struct nl_server *server, struct nl_rpc_call *call,
                          const Nodelink__V1__MemberChange *change) {
    const Nodelink__V1__PeerMember *m = change->member;
    const struct nl_cluster_peer_status *old = find_node_by_id(server, change->replaces);
    old = old != NULL ? old : find_node_by_id(server, find_node_id(server, m->name, true));
    if (old == NULL) {
        nl_control_fail(
            call, NL_RPC_FAILED_PRECONDITION,
            "failed: %s is no longer a member; add its host again with `nodelink node add`",
            m->name);
    } else if (old->last_seen_ms < HEARD_MS) {
        nl_control_fail(call, NL_RPC_ABORTED,
                        "failed: %s last responded %" PRIu64
                        " ms ago; stop it first, wherever it runs",
                        old->name, old->last_seen_ms);
    } else {
        const struct nl_cluster_change wanted = {
            .verb = NL_CLUSTER_ADD,
            .member = {0, m->name, m->raft_address, m->grpc_address},
            .replaces = old->id,
            .dry = change->dry};
        start_membership_change(server, call, m->name, &wanted, 0, PEER);
    }
}

void nl_peer_change_member(struct nl_rpc_call *call, void *user, ProtobufCMessage *message) {
    const Nodelink__V1__MemberChange *change = (const void *)message;
    if (!is_rejoin_request(change)) {
        nl_control_fail(call, NL_RPC_INVALID_ARGUMENT,
                        "this call is only for a node that lost its data and rejoins as itself");
    } else if (validate_addresses(call, change->member->raft_address,
                                  change->member->grpc_address)) {
        handle_rejoin(user, call, change);
    }
    nl_rpc_message_free(message);
}
