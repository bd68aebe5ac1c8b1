// The question is a ChangeMember call without a verb. Nodes of every incarnation accept the
// credential of that call, because a node that lost its disk uses it to rejoin.
//
// In the answer, `result` is DONE if the node is serving. If `id` is 1, the node knows the former
// members, and `why` lists them.
#include "server/node/abandoned.h"

#include <nodelink/v1/peer.pb-c.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "cluster/storage/former.h"
#include "common/base/clock.h"
#include "common/base/crypto.h"
#include "common/base/err.h"
#include "common/base/log.h"
#include "common/base/text.h"
#include "common/proto/incarnation.h"
#include "common/proto/messages.h"
#include "common/proto/names.h"
#include "server/agents/sessions.h"
#include "server/node/node_life.h"

enum { TICK_MS = 200, ASK_EVERY_MS = 2000, ASK_MS = 10000, HEARD_MS = 2000 };

// No member has this id. A node rejects calls with its own id, which an abandoned node may share.
#define ASKER_ID 4294967295
#define TEXT_OF(number) #number
#define ID_TEXT(number) TEXT_OF(number)

static_assert((int)NL_FORMER_TEXT_SIZE <= (int)NL_OWN_ABANDONED_SIZE, "all former nodes fit");
static_assert((int)NL_OWN_ABANDONED_SIZE <= (int)NL_INCARNATIONS_ABANDONED_SIZE, "callers too");

struct probe {
    struct nl_abandoned *owner;
    char address[NL_FORMER_WORD_SIZE];  // "": unused
    struct nl_rpc_channel *channel;     // kept while the address answers
    bool asking;
    bool wanted;   // in the current tick
    bool running;  // an abandoned node answered last time
    uint64_t ask_at_ms;
};

struct nl_abandoned {
    struct nl_server *server;
    uv_timer_t timer;
    char credential[2 * NL_SHA256_LEN + 1];
    struct nl_former former;
    struct probe probes[NL_OWN_RUNNING_MAX];
    char replaced_at[NL_FORMER_WORD_SIZE];
    char replaced[NL_SERVING_TEXT];
};

// ---- members ---------------------------------------------------------------

static const struct nl_cluster_peer_status *member_at(struct nl_cluster *cluster,
                                                      const char *address) {
    const struct nl_cluster_peer_status *m = nl_cluster_peer_next(cluster, 0);
    while (m != NULL && strcmp(m->grpc_address, address) != 0) {
        m = nl_cluster_peer_next(cluster, m->id);
    }
    return m;
}

// Returns the id of the member with this name or address, or 0. A recovery keeps the lost nodes as
// spares, so spares do not count.
static uint64_t find_active_member(struct nl_cluster *cluster, const char *word) {
    const struct nl_cluster_peer_status *m = nl_cluster_peer_next(cluster, 0);
    for (; m != NULL; m = nl_cluster_peer_next(cluster, m->id)) {
        if (strcmp(m->role, NL_MEMBER_ROLE_SPARE) != 0 &&
            (strcmp(m->name, word) == 0 || strcmp(m->grpc_address, word) == 0)) {
            return m->id;
        }
    }
    return 0;
}

// Whether a node of this incarnation runs at the address.
static bool is_heard(struct nl_cluster *cluster, const char *address) {
    const struct nl_cluster_peer_status *m = nl_cluster_peer_next(cluster, 0);
    for (; m != NULL; m = nl_cluster_peer_next(cluster, m->id)) {
        if (strcmp(m->grpc_address, address) == 0 &&
            (m->id == nl_cluster_id(cluster) || (!m->rejects && m->last_seen_ms < HEARD_MS))) {
            return true;
        }
    }
    return false;
}

static void list_abandoned(struct nl_abandoned *a) {
    struct nl_cluster *cluster = a->server->cluster;
    char *list = a->server->incarnation.abandoned, *end = list;
    *end = '\0';
    for (size_t i = 0; i < 2 * a->former.count; i++) {
        const char *word =
            i % 2 == 0 ? a->former.nodes[i / 2].name : a->former.nodes[i / 2].address;
        if (find_active_member(cluster, word) == 0) {
            end = stpcpy(stpcpy(end, end > list ? " " : ""), word);
        }
    }
}

// ---- answers ---------------------------------------------------------------

static void stop_serving(struct nl_abandoned *a, const char *address, const char *id) {
    struct nl_server *server = a->server;
    snprintf(a->replaced_at, sizeof a->replaced_at, "%s", address);
    nl_text_format(a->replaced, sizeof a->replaced,
                   "node %.64s was abandoned by a restore or recovery, and the cluster now runs at "
                   "%.90s",
                   server->settings->node_name, address);
    server->incarnation.replaced = a->replaced;
    nl_log(NL_LOG_ERROR, "node",
           "this node was abandoned by a restore or recovery and stops serving", "successor",
           address, "incarnation", id, "next",
           "stop this node, empty its data directory and run `nodelinkd rejoin`. If the successor "
           "is only a rehearsal, stop it and restart this node",
           NULL);
    nl_sessions_end(server->sessions, NL_RPC_UNAVAILABLE, a->replaced);
}

static void resume_if_member_is_back(struct nl_abandoned *a) {
    if (a->server->incarnation.replaced != NULL && is_heard(a->server->cluster, a->replaced_at)) {
        a->server->incarnation.replaced = NULL;
        nl_log(NL_LOG_INFO, "node", "the member is back in this incarnation; serving again",
               "address", a->replaced_at, NULL);
    }
}

// Returns true if the answer comes from an abandoned node.
static bool handle_answer(struct probe *p, const Nodelink__V1__MemberChanged *answer) {
    struct nl_abandoned *a = p->owner;
    struct nl_own_incarnation *own = &a->server->incarnation;
    if (strcmp(answer->incarnation, own->id) == 0) {
        if (!own->knows_abandoned && answer->id != 0) {
            nl_former_add_text(&a->former, answer->why);
            list_abandoned(a);
            own->knows_abandoned = true;
        }
        return false;
    }
    if (nl_incarnation_rank(answer->incarnation) <= nl_incarnation_rank(own->id)) {
        return true;
    }
    // A successor without a quorum may be a single node that was restored by mistake.
    if (answer->result == NODELINK__V1__MEMBER_CHANGED__RESULT__DONE && own->replaced == NULL &&
        member_at(a->server->cluster, p->address) != NULL) {
        stop_serving(a, p->address, answer->incarnation);
    }
    return false;
}

static void close_channel(struct probe *p) {
    struct nl_rpc_channel *channel = p->channel;
    p->channel = NULL;
    if (channel != NULL) {
        nl_rpc_channel_free(channel);
    }
}

static void on_answer(void *user, const struct nl_rpc_status *, ProtobufCMessage *reply) {
    struct probe *p = user;
    struct nl_server *server = p->owner->server;
    bool was_running = p->running;
    p->asking = p->running = false;
    p->ask_at_ms = nl_clock_mono_ms() + ASK_EVERY_MS;
    if (server->cluster != NULL && reply != NULL) {
        p->running = handle_answer(p, (const void *)reply);
    } else {
        close_channel(p);
    }
    if (p->running && !was_running) {
        nl_log(NL_LOG_WARN, "node", "an abandoned node is running; stop it", "address", p->address,
               NULL);
    }
    nl_rpc_message_free(reply);
}

bool nl_abandoned_answer(struct nl_abandoned *a, struct nl_rpc_call *call) {
    const char *caller = nl_rpc_call_metadata(call, NL_METADATA_PEER);
    if (a->server->cluster == NULL || caller == NULL || strcmp(caller, ID_TEXT(ASKER_ID)) != 0) {
        return false;
    }
    Nodelink__V1__MemberChanged answer = NODELINK__V1__MEMBER_CHANGED__INIT;
    char problem[NL_SERVING_TEXT], former[NL_FORMER_TEXT_SIZE];
    bool serving = nl_node_life_problem(a->server->life, problem) == NULL;
    nl_former_format(&a->former, former);
    answer.result = serving ? NODELINK__V1__MEMBER_CHANGED__RESULT__DONE
                            : NODELINK__V1__MEMBER_CHANGED__RESULT__AGAIN;
    answer.incarnation = nl_message_text(a->server->incarnation.id);
    answer.id = a->server->incarnation.knows_abandoned;
    answer.why = former;
    nl_rpc_call_reply(call, &answer.base);
    return true;
}

// ---- questions -------------------------------------------------------------

static void ask(struct probe *p) {
    const struct nl_server *server = p->owner->server;
    const struct nl_settings *s = server->settings;
    const struct nl_rpc_tls tls = {
        .ca_file = s->tls_ca_file, .cert_file = s->tls_cert_file, .key_file = s->tls_key_file};
    const struct nl_rpc_channel_options channel = {.tls = s->tls_cert_file != NULL ? &tls : NULL};
    const struct nl_rpc_metadata metadata[] = {{NL_METADATA_PEER, ID_TEXT(ASKER_ID)},
                                               {NL_METADATA_PEER_AUTH, p->owner->credential},
                                               {NULL, NULL}};
    const struct nl_rpc_call_options options = {.metadata = metadata, .timeout_ms = ASK_MS};
    const Nodelink__V1__MemberChange request = NODELINK__V1__MEMBER_CHANGE__INIT;
    p->ask_at_ms = nl_clock_mono_ms() + ASK_EVERY_MS;
    if (p->channel != NULL ||
        nl_rpc_channel_new(server->rpc, p->address, &channel, &p->channel) == NL_OK) {
        p->asking =
            nl_rpc_unary(p->channel, &nodelink__v1__peer_service__descriptor, "ChangeMember",
                         &options, &request.base, on_answer, p, NULL) == NL_OK;
    }
}

static void want_probe(struct nl_abandoned *a, const char *address) {
    struct probe *unused = NULL;
    for (struct probe *p = a->probes; p < a->probes + NL_OWN_RUNNING_MAX; p++) {
        if (strcmp(p->address, address) == 0) {
            p->wanted = true;
            return;
        }
        if (unused == NULL && p->address[0] == '\0') {
            unused = p;
        }
    }
    if (unused != NULL && strlen(address) < sizeof unused->address) {
        *unused = (struct probe){.owner = a, .wanted = true};
        memcpy(unused->address, address, strlen(address) + 1);
    }
}

static void choose_probes(struct nl_abandoned *a) {
    struct nl_cluster *cluster = a->server->cluster;
    const struct nl_own_incarnation *own = &a->server->incarnation;
    // A node that joined after the recovery gets the list of former members from the others.
    bool lacks_list = !own->knows_abandoned && nl_incarnation_rank(own->id) > 1;
    const struct nl_cluster_peer_status *m = nl_cluster_peer_next(cluster, 0);
    for (; m != NULL; m = nl_cluster_peer_next(cluster, m->id)) {
        if (m->id != nl_cluster_id(cluster) && m->grpc_address[0] != '\0' &&
            (m->rejects || lacks_list)) {
            want_probe(a, m->grpc_address);
        }
    }
    for (size_t i = 0; i < a->former.count; i++) {
        const char *address = a->former.nodes[i].address;
        if (find_active_member(cluster, address) == 0 && !is_heard(cluster, address)) {
            want_probe(a, address);
        }
    }
}

static void on_tick(uv_timer_t *timer) {
    struct nl_abandoned *a = timer->data;
    struct nl_own_incarnation *own = &a->server->incarnation;
    list_abandoned(a);
    resume_if_member_is_back(a);
    choose_probes(a);
    own->n_running = 0;
    for (struct probe *p = a->probes; p < a->probes + NL_OWN_RUNNING_MAX; p++) {
        if (p->wanted && p->running) {
            own->running[own->n_running++] = p->address;
        }
        if (p->wanted && !p->asking && nl_clock_mono_ms() >= p->ask_at_ms) {
            ask(p);
        } else if (!p->wanted && !p->asking) {
            close_channel(p);
            p->address[0] = '\0';
        }
        p->wanted = false;
    }
}

// ---- life ------------------------------------------------------------------

struct nl_abandoned *nl_abandoned_new(struct nl_server *server, const char *secret) {
    struct nl_abandoned *a = calloc(1, sizeof *a);
    if (a == NULL) {
        return NULL;
    }
    a->server = server;
    nl_cluster_credential(server->settings->cluster_name, ASKER_ID, (const uint8_t *)secret,
                          strlen(secret), a->credential);
    uv_timer_init(server->loop, &a->timer);
    a->timer.data = a;
    return a;
}

void nl_abandoned_start(struct nl_abandoned *a) {
    struct nl_own_incarnation *own = &a->server->incarnation;
    own->id = nl_cluster_incarnation(a->server->cluster);
    own->knows_abandoned =
        own->id[0] != '\0' && nl_former_load(&a->former, a->server->settings->data_dir) == NL_OK;
    uv_timer_start(&a->timer, on_tick, 0, TICK_MS);
}

void nl_abandoned_stop(struct nl_abandoned *a) {
    if (a == NULL) {
        return;
    }
    uv_timer_stop(&a->timer);
    a->server->incarnation.id = NULL;
    for (size_t i = 0; i < NL_OWN_RUNNING_MAX; i++) {
        close_channel(&a->probes[i]);
    }
}

bool nl_abandoned_idle(const struct nl_abandoned *a) {
    for (size_t i = 0; a != NULL && i < NL_OWN_RUNNING_MAX; i++) {
        if (a->probes[i].asking) {
            return false;
        }
    }
    return true;
}

static void on_timer_closed(uv_handle_t *handle) {
    explicit_bzero(((struct nl_abandoned *)handle->data)->credential, 2 * NL_SHA256_LEN);
    free(handle->data);
}

void nl_abandoned_close(struct nl_abandoned *a) {
    if (a != NULL) {
        uv_close((uv_handle_t *)&a->timer, on_timer_closed);
    }
}
