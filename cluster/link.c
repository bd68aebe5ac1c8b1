// The links from this node to the others: one PeerService.Link call each, kept open, requests
// pipelined. A link counts as usable only after an answer came on it and while answers keep
// coming, so that a proposal isn't handed to a connection that may not exist. While there is none,
// the Raft connections to and from the node stand in for it, by the same rule.

#include <stdlib.h>
#include <string.h>
#include <utlist.h>

#include "cluster/internal.h"
#include "common/base/clock.h"
#include "common/base/crypto.h"
#include "common/base/err.h"
#include "common/base/failpoint.h"

enum {
    PING_MS = 150,
    RETRY_MS = 100,
    USABLE_MS = 1000,
    SILENCE_MS_MAX = 3000,
    PROPOSES_MAX = 64,
    REQUESTS_MAX = 512,
    SEND_QUEUE_BYTES = 8 * 1024 * 1024,
    BACKOFF_MS_MAX = 500,
    // An answer takes up to a tick, and as long as the leader is busy at a stretch.
    SIDE_MS_MAX = 300,
    // A read's answer waits for up to two commits, and has no Link to be asked on instead: without
    // one it gets more time after each silence.
    DETOUR_READ_MS_MAX = 5000,
    SIDE_PAUSE_MS = 1000,
    DETOUR_AFTER_MS = 500,  // of silence on the Link: more than two pings
    CLOCK_AGE_MS_MAX = 500,
    REQUEST_BYTES = 128,  // of a Propose with one command, without that
};

struct nl_link *nl_link_of(struct nl_cluster *cluster, uint64_t node_id) {
    for (size_t i = 0; i < cluster->n_links; i++) {
        if (cluster->links[i]->member->id == node_id) {
            return cluster->links[i];
        }
    }
    return NULL;
}

static bool answers(const struct nl_link *link, uint64_t now_ms, uint64_t within_ms) {
    return link->call != NULL && link->ready && now_ms < link->reached_ms + within_ms;
}

static bool has_detour(const struct nl_link *link, uint64_t now_ms) {
    return link->detour_heard_ms != 0 && now_ms < link->detour_heard_ms + USABLE_MS;
}

bool nl_link_usable(const struct nl_link *link, uint64_t now_ms) {
    return answers(link, now_ms, USABLE_MS) || has_detour(link, now_ms);
}

size_t nl_link_command_max(const struct nl_link *link, uint64_t now_ms) {
    return answers(link, now_ms, USABLE_MS) ? SIZE_MAX : NL_SIDE_BYTES_MAX - REQUEST_BYTES;
}

bool nl_link_has_room(const struct nl_link *link) {
    return link->proposes < PROPOSES_MAX && link->n_requests < REQUESTS_MAX;
}

// ---- requests ----------------------------------------------------------------

static void request_drop(struct nl_link *link, struct nl_link_request *request) {
    DL_DELETE(link->requests, request);
    link->n_requests--;
    link->proposes -= request->kind == NL_LINK_PROPOSE;
    link->on_link -= request->kind == NL_LINK_PROPOSE && request->side_until_ms == 0;
    free(request);
}

// The request without an answer to come: `result` stands for it.
static void request_fail(struct nl_link *link, struct nl_link_request *request,
                         enum nl_core_verdict verdict, uint64_t hint) {
    struct nl_cluster *cluster = link->cluster;
    if (cluster->closing) {
        return;
    }
    if (request->kind == NL_LINK_PROPOSE) {
        nl_propose_verdict(cluster, &request->batch, verdict, hint);
    } else if (request->kind == NL_LINK_READ) {
        nl_read_round_done(cluster, request->round_id, NL_ENOTLEADER, 0);
    } else if (request->kind == NL_LINK_CHANGE) {
        nl_change_answered(cluster, request->change_id, NULL);
    }
}

// ---- beside the Link ---------------------------------------------------------

// The Raft connection to the same node: the loop thread reads it there, while a stream of gRPC
// wakes two threads. The Link says that the node is there and brings all answers; so what is lost
// with a Link, or refused, ends as if it had gone over it. What is lost with the Raft connection
// alone is noticed by a failed write or by time.
static bool send_side(struct nl_link *link, enum nl_link_kind kind,
                      Nodelink__V1__PeerRequest *message, uint64_t now_ms) {
    // Behind a proposal on the Link none goes beside it, so that it doesn't overtake.
    if (kind == NL_LINK_PING || kind == NL_LINK_CHANGE || link->on_link > 0 ||
        now_ms < link->side_at_ms) {
        return false;
    }
    message->session = link->session;
    bool sent = nl_peer_send_side(link->cluster, link->member->id, message);
    message->session = 0;
    return sent;
}

static void set_detour_read(struct nl_link *link, uint64_t ms) {
    ms = ms > SIDE_MS_MAX ? ms : SIDE_MS_MAX;
    link->detour_read_ms = ms < DETOUR_READ_MS_MAX ? ms : DETOUR_READ_MS_MAX;
}

// Those that no answer came for until `now_ms` may or may not have arrived: they are sent again, by
// the Link for a while.
static void give_up_side(struct nl_link *link, uint64_t until_ms, uint64_t now_ms) {
    struct nl_link_request *request, *next;
    DL_FOREACH_SAFE (link->requests, request, next) {
        if (request->side_until_ms != 0 && request->side_until_ms <= until_ms) {
            link->side_at_ms = request->detour ? link->side_at_ms : now_ms + SIDE_PAUSE_MS;
            if (request->detour && request->kind == NL_LINK_READ) {
                set_detour_read(link, 2 * link->detour_read_ms);
            }
            request_fail(link, request, NL_CORE_LOST, 0);
            request_drop(link, request);
        }
    }
}

void nl_link_side_lost(struct nl_cluster *cluster, uint64_t node_id) {
    struct nl_link *link = nl_link_of(cluster, node_id);
    if (link != NULL) {
        give_up_side(link, UINT64_MAX, nl_clock_mono_ms());
    }
}

// ---- sending -----------------------------------------------------------------

// Ids are never used twice by this process, and its numbers for these sessions are its own.
static bool send_detour(struct nl_link *link, Nodelink__V1__PeerRequest *message) {
    message->session = link->detour;
    return nl_peer_send_side(link->cluster, link->member->id, message);
}

static void add_request(struct nl_link *link, struct nl_link_request *request,
                        enum nl_link_kind kind, uint64_t id, uint64_t now_ms) {
    request->id = id;
    request->kind = kind;
    request->sent_ms = now_ms;
    DL_APPEND(link->requests, request);
    link->n_requests++;
    link->proposes += kind == NL_LINK_PROPOSE;
    link->on_link += kind == NL_LINK_PROPOSE && request->side_until_ms == 0;
}

static struct nl_link_request *post(struct nl_link *link, enum nl_link_kind kind,
                                    Nodelink__V1__PeerRequest *message) {
    struct nl_link_request *request = calloc(1, sizeof *request);
    uint64_t now_ms = nl_clock_mono_ms();
    if (request == NULL) {
        return NULL;
    }
    message->id = ++link->next_id;
    request->detour = kind != NL_LINK_PING && !answers(link, now_ms, USABLE_MS);
    if (request->detour ? send_detour(link, message) : send_side(link, kind, message, now_ms)) {
        bool is_slow = request->detour && kind == NL_LINK_READ;
        request->side_until_ms = now_ms + (is_slow ? link->detour_read_ms : SIDE_MS_MAX);
    } else if (request->detour || link->call == NULL ||
               nl_rpc_call_send(link->call, &message->base) != NL_OK) {
        free(request);
        return NULL;
    }
    add_request(link, request, kind, message->id, now_ms);
    return request;
}

bool nl_link_propose(struct nl_link *link, ProtobufCBinaryData *commands,
                     const struct nl_core_batch *batch) {
    Nodelink__V1__PeerRequest message = NODELINK__V1__PEER_REQUEST__INIT;
    Nodelink__V1__Propose propose = NODELINK__V1__PROPOSE__INIT;
    propose.n_commands = batch->count;
    propose.commands = commands;
    message.body_case = NODELINK__V1__PEER_REQUEST__BODY_PROPOSE;
    message.propose = &propose;
    struct nl_link_request *request = post(link, NL_LINK_PROPOSE, &message);
    if (request != NULL) {
        request->batch = *batch;
    }
    return request != NULL;
}

bool nl_link_read_index(struct nl_link *link, uint64_t round_id) {
    Nodelink__V1__PeerRequest message = NODELINK__V1__PEER_REQUEST__INIT;
    Nodelink__V1__ReadIndex read = NODELINK__V1__READ_INDEX__INIT;
    message.body_case = NODELINK__V1__PEER_REQUEST__BODY_READ_INDEX;
    message.read_index = &read;
    struct nl_link_request *request =
        link->n_requests < REQUESTS_MAX ? post(link, NL_LINK_READ, &message) : NULL;
    if (request != NULL) {
        request->round_id = round_id;
    }
    return request != NULL;
}

bool nl_link_change(struct nl_link *link, Nodelink__V1__MemberChange *change, uint64_t change_id) {
    Nodelink__V1__PeerRequest message = NODELINK__V1__PEER_REQUEST__INIT;
    message.body_case = NODELINK__V1__PEER_REQUEST__BODY_CHANGE;
    message.change = change;
    struct nl_link_request *request =
        link->n_requests < REQUESTS_MAX ? post(link, NL_LINK_CHANGE, &message) : NULL;
    if (request != NULL) {
        request->change_id = change_id;
    }
    return request != NULL;
}

static void fill_ping(const struct nl_link *link, uint64_t session, Nodelink__V1__PeerPing *body,
                      struct nl_roster_message *roster, Nodelink__V1__PeerRequest *message) {
    nodelink__v1__peer_ping__init(body);
    nodelink__v1__peer_request__init(message);
    body->node = link->cluster->id;
    body->boot = link->cluster->boot;
    body->session = session;
    body->cut_off = nl_cluster_is_cut_off(link->cluster);
    body->members_index = link->cluster->members_index;
    body->members = nl_roster_tell(link->cluster, link->members_index, roster);
    body->joins = nl_join_waits(link->cluster);
    body->directory = link->cluster->lost_data.known.own;
    message->body_case = NODELINK__V1__PEER_REQUEST__BODY_PING;
    message->ping = body;
}

static void ping(struct nl_link *link, uint64_t now_ms) {
    Nodelink__V1__PeerRequest message;
    Nodelink__V1__PeerPing body;
    struct nl_roster_message roster;
    fill_ping(link, link->session, &body, &roster, &message);
    link->ping_at_ms = now_ms + PING_MS;
    if (link->n_requests < REQUESTS_MAX) {
        post(link, NL_LINK_PING, &message);
    }
}

// Opens the detour and keeps it open.
static void ping_detour(struct nl_link *link, uint64_t now_ms) {
    Nodelink__V1__PeerRequest message;
    Nodelink__V1__PeerPing body;
    struct nl_roster_message roster;
    struct nl_link_request *request = calloc(1, sizeof *request);
    link->detour_ping_at_ms = now_ms + PING_MS;
    fill_ping(link, link->detour, &body, &roster, &message);
    message.id = ++link->next_id;
    if (request == NULL || link->n_requests >= REQUESTS_MAX || !send_detour(link, &message)) {
        free(request);
        return;
    }
    request->detour = true;
    request->side_until_ms = now_ms + SIDE_MS_MAX;
    add_request(link, request, NL_LINK_PING, message.id, now_ms);
}

// ---- replies -----------------------------------------------------------------

static void say_invalid(struct nl_link *link) {
    uint32_t held = 0;
    if (nl_log_allow(&link->cluster->limit_invalid, nl_clock_mono_ms(), 5, 60000, &held)) {
        nl_log(NL_LOG_ERROR, "cluster", "the leader rejects this node's commands as invalid",
               "leader", link->member->name, "next",
               "if the leader runs an earlier version, upgrade it; this node can't propose "
               "commands until the leader changes",
               NULL);
    }
}

static void on_propose_reply(struct nl_link *link, struct nl_link_request *request,
                             const Nodelink__V1__PeerReply *reply) {
    switch (reply->code) {
        case NODELINK__V1__PEER_REPLY__CODE__OK:
            break;  // the outcome comes with the log
        case NODELINK__V1__PEER_REPLY__CODE__NOT_LEADER:
            request_fail(link, request, NL_CORE_REFUSED, reply->leader);
            break;
        case NODELINK__V1__PEER_REPLY__CODE__BUSY:
            request_fail(link, request, NL_CORE_BUSY, 0);
            break;
        case NODELINK__V1__PEER_REPLY__CODE__INVALID:
            say_invalid(link);
            request_fail(link, request, NL_CORE_REFUSED, 0);
            break;
        default:
            request_fail(link, request, NL_CORE_LOST, 0);
            break;
    }
}

static void on_read_reply(struct nl_link *link, struct nl_link_request *request,
                          const Nodelink__V1__PeerReply *reply) {
    bool ok = reply->code == NODELINK__V1__PEER_REPLY__CODE__OK;
    if (ok && request->detour) {
        set_detour_read(link, 3 * (link->heard_ms - request->sent_ms));
    }
    if (!link->cluster->closing) {
        nl_read_round_done(link->cluster, request->round_id, ok ? NL_OK : NL_ENOTLEADER,
                           reply->index);
    }
}

// An answer that was long on its way says little about what time it is now.
static void on_ping_reply(struct nl_link *link, const struct nl_link_request *request,
                          const Nodelink__V1__PeerReply *reply) {
    nl_lead_hear(link, reply, link->heard_ms - request->sent_ms);
    nl_load_on_ping_reply(&link->load,
                          &(struct nl_load_sample){.now_ms = link->heard_ms,
                                                   .trip_ms = link->heard_ms - request->sent_ms,
                                                   .applied = reply->applied,
                                                   .commit = link->cluster->info.commit});
    if (link->heard_ms <= request->sent_ms + CLOCK_AGE_MS_MAX) {
        link->clock_known = true;
        link->clock_ahead_ms = reply->time_ms - link->heard_ms;
    }
    link->cut_off = reply->cut_off;
    link->members_index = reply->members_index;
    if (!request->detour && !reply->readdressed) {
        nl_roster_confirm_address(link->cluster, link->member->id);
    }
    nl_join_hear(link, reply);
    nl_liveness_on_ping_reply(link, reply);
    nl_raft_links_on_ping_reply(link, reply);
}

// On the Link or beside it.
static void on_reply(struct nl_link *link, const Nodelink__V1__PeerReply *reply, uint64_t now_ms) {
    struct nl_link_request *request;
    DL_SEARCH_SCALAR(link->requests, request, id, reply->id);
    if (request != NULL && request->kind == NL_LINK_PING &&
        reply->code == NODELINK__V1__PEER_REPLY__CODE__OK &&
        !nl_lost_data_on_ping_reply(link, reply)) {
        request_drop(link, request);
        return;
    }
    link->heard_ms = link->seen_ms = now_ms;
    link->boot = reply->boot != 0 ? reply->boot : link->boot;
    nl_cluster_check_boot(link->cluster, reply->known_boot);
    if (request == NULL) {
        return;
    }
    if (request->kind == NL_LINK_PROPOSE) {
        on_propose_reply(link, request, reply);
    } else if (request->kind == NL_LINK_READ) {
        on_read_reply(link, request, reply);
    } else if (request->kind == NL_LINK_CHANGE) {
        nl_change_answered(link->cluster, request->change_id, reply->changed);
    } else if (reply->code == NODELINK__V1__PEER_REPLY__CODE__OK) {  // BUSY reports no status
        on_ping_reply(link, request, reply);
    }
    request_drop(link, request);
    nl_roster_hear(link->cluster, reply->members);  // may end this link
}

void nl_link_side_reply(struct nl_cluster *cluster, uint64_t node_id,
                        const Nodelink__V1__PeerRequest *message) {
    struct nl_link *link = nl_link_of(cluster, node_id);
    if (link != NULL && message->session == link->detour) {
        link->detour_heard_ms = nl_clock_mono_ms();
        on_reply(link, message->reply, link->detour_heard_ms);
    }
}

static void on_message(struct nl_rpc_call *call, void *user, ProtobufCMessage *message) {
    struct nl_link *link = user;
    const Nodelink__V1__PeerReply *reply = (const Nodelink__V1__PeerReply *)message;
    (void)call;
    if (!link->ready) {
        (void)NL_FAILPOINT("start.peer_link");
    }
    link->ready = true;
    link->reached_ms = nl_clock_mono_ms();
    on_reply(link, reply, link->reached_ms);
    nl_rpc_message_free(message);
}

static void link_free(struct nl_link *link) {
    nl_cluster_member_free(link->member);
    free(link);
}

static void on_closed(struct nl_rpc_call *call, void *user, const struct nl_rpc_status *status) {
    struct nl_link *link = user;
    struct nl_cluster *cluster = link->cluster;
    struct nl_link_request *request, *next;
    (void)call;
    if (link->ready && !cluster->closing && !link->ended) {
        nl_log(NL_LOG_INFO, "cluster", "link lost", "node", link->member->name, "why",
               status->message, NULL);
    }
    link->call = NULL;
    link->ready = false;
    link->rejected = status->code == NL_RPC_UNAUTHENTICATED;
    link->retry_at_ms = nl_clock_mono_ms() + RETRY_MS;
    DL_FOREACH_SAFE (link->requests, request, next) {
        if (!request->detour) {
            request_fail(link, request, NL_CORE_LOST, 0);
            request_drop(link, request);
        }
    }
    if (link->ended) {
        link_free(link);
    }
    cluster->open_calls--;
    nl_cluster_maybe_closed(cluster);
}

// ---- life --------------------------------------------------------------------

static void start(struct nl_link *link, uint64_t now_ms) {
    static const struct nl_rpc_handler handler = {.on_message = on_message, .on_closed = on_closed};
    struct nl_rpc_call_options options = {.metadata = link->cluster->credential.metadata};
    link->retry_at_ms = now_ms + RETRY_MS;
    nl_random_bytes(&link->session, sizeof link->session);
    link->session += link->session == 0;
    nl_rpc_channel_reset_backoff(link->channel);
    if (nl_rpc_call_start(link->channel, &nodelink__v1__peer_service__descriptor, "Link", &options,
                          &handler, link, &link->call) != NL_OK) {
        link->call = NULL;
        return;
    }
    link->cluster->open_calls++;
    link->started_ms = now_ms;
    link->heard_ms = 0;
    ping(link, now_ms);
}

// Something that was sent on the Link itself has no answer yet, and could go another way.
static bool is_waited_for(const struct nl_link *link) {
    const struct nl_link_request *request;
    DL_FOREACH (link->requests, request) {
        if (request->side_until_ms == 0 && request->kind != NL_LINK_PING) {
            return true;
        }
    }
    return false;
}

static void tick(struct nl_link *link, uint64_t now_ms) {
    give_up_side(link, now_ms, now_ms);
    if (now_ms >= link->detour_ping_at_ms && !answers(link, now_ms, DETOUR_AFTER_MS) &&
        now_ms >= link->reached_ms + DETOUR_AFTER_MS) {
        ping_detour(link, now_ms);
    }
    if (link->call == NULL) {
        if (now_ms >= link->retry_at_ms) {
            start(link, now_ms);
        }
        return;
    }
    uint64_t since = link->ready ? link->reached_ms : link->started_ms;
    // What is still on a Link that fell silent is sent again once there is another way.
    bool stuck = link->ready && now_ms > since + USABLE_MS && has_detour(link, now_ms) &&
                 is_waited_for(link);
    if (stuck || now_ms > since + SILENCE_MS_MAX) {
        nl_rpc_call_cancel(link->call);  // on_closed starts it anew
    } else if (now_ms >= link->ping_at_ms) {
        ping(link, now_ms);
    }
}

void nl_links_tick(struct nl_cluster *cluster, uint64_t now_ms) {
    for (size_t i = 0; i < cluster->n_links; i++) {
        tick(cluster->links[i], now_ms);
    }
}

int nl_link_channel_new(const struct nl_link *link, struct nl_rpc_channel **ret) {
    const struct nl_cluster *cluster = link->cluster;
    struct nl_rpc_channel_options options = {
        .tls = cluster->has_tls ? &cluster->tls : NULL,
        .send_queue_bytes_max = SEND_QUEUE_BYTES,
        .large_windows = true,
        .connect_backoff_ms_max = BACKOFF_MS_MAX,
    };
    return nl_rpc_channel_new(cluster->rpc, link->member->grpc_address, &options, ret);
}

static struct nl_link *link_new(struct nl_cluster *cluster,
                                const struct nl_cluster_member *member) {
    struct nl_link *link = calloc(1, sizeof *link);
    struct nl_cluster_member *copy = link != NULL ? nl_cluster_member_copy(member) : NULL;
    if (copy == NULL) {
        free(link);
        return NULL;
    }
    link->cluster = cluster;
    link->member = copy;
    link->reached_ms = nl_clock_mono_ms();
    set_detour_read(link, 0);
    nl_random_bytes(&link->detour, sizeof link->detour);
    link->detour += link->detour == 0;
    return link;
}

// What has no call whose end would drop it.
static void drop_detours(struct nl_link *link) {
    struct nl_link_request *request, *next;
    DL_FOREACH_SAFE (link->requests, request, next) {
        if (request->detour) {
            request_fail(link, request, NL_CORE_LOST, 0);
            request_drop(link, request);
        }
    }
}

// The call ends later, and takes the link with it.
static void end(struct nl_link *link) {
    struct nl_rpc_channel *channel = link->channel;
    bool has_call = link->call != NULL;
    drop_detours(link);
    for (size_t i = 0; i < NL_LINK_OTHERS_MAX; i++) {
        nl_rpc_channel_free(link->others[i]);
        link->others[i] = NULL;
    }
    link->channel = NULL;
    link->ended = true;
    if (has_call) {
        nl_rpc_call_cancel(link->call);
    } else {
        link_free(link);
    }
    nl_rpc_channel_free(channel);
}

static bool is_current(const struct nl_link *link) {
    const struct nl_cluster_member *m = nl_cluster_member_of(link->cluster, link->member->id);
    return m != NULL && strcmp(m->grpc_address, link->member->grpc_address) == 0 &&
           strcmp(m->raft_address, link->member->raft_address) == 0;
}

static void end_old(struct nl_cluster *cluster) {
    size_t n = cluster->n_links;
    cluster->n_links = 0;
    for (size_t i = 0; i < n; i++) {
        struct nl_link *link = cluster->links[i];
        if (is_current(link)) {
            cluster->links[cluster->n_links++] = link;
        } else {
            end(link);
        }
    }
}

int nl_links_follow(struct nl_cluster *cluster) {
    end_old(cluster);
    for (size_t i = 0; i < cluster->n_members; i++) {
        const struct nl_cluster_member *m = &cluster->members[i];
        if (m->id == cluster->id || nl_link_of(cluster, m->id) != NULL) {
            continue;
        }
        struct nl_link *link = link_new(cluster, m);
        int rv = link == NULL                  ? NL_ENOMEM
                 : NL_FAILPOINT("start.links") ? NL_EIO
                                               : nl_link_channel_new(link, &link->channel);
        if (rv != NL_OK) {
            if (link != NULL) {
                link_free(link);
            }
            return rv;
        }
        cluster->links[cluster->n_links++] = link;
    }
    return NL_OK;
}

void nl_links_close(struct nl_cluster *cluster) {
    while (cluster->n_links > 0) {
        end(cluster->links[--cluster->n_links]);
    }
}
