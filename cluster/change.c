// Adds and removes members. raft/members.h chooses each step, and this file performs it.
//
// The node that received the request keeps asking the leader for the next step until the change is
// done or refused. The leader keeps no state outside the Raft configuration. A change therefore
// survives a change of leader, and a lost reply is harmless.

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <utlist.h>

#include "cluster/internal.h"
#include "common/base/clock.h"
#include "common/base/err.h"

enum {
    TIMEOUT_MS = 30000,
    STEP_MS = 50,
    CHANGES_MAX = 16,
    TEND_MS = 100,
    ANSWERS_MS = 1000,
    FORGET_MS = 5000,
};

// ---- what the leader sees ------------------------------------------------------

struct view {
    struct nl_raft_servers servers;
    struct nl_members now;
    uint64_t last;  // index of the last log entry
    char names[NL_CLUSTER_MEMBERS_MAX][32];
};

// Fills in a member's name and gRPC address, which come from the configuration file until the first
// membership change. The file may omit a permanently lost node, which gets a generated name so that
// it can be removed.
static void fill_member_names(const struct nl_cluster *cluster, char name[32],
                              struct nl_members_one *m) {
    const struct nl_cluster_member *known = nl_cluster_member_of(cluster, m->id);
    if (m->grpc_address != NULL) {
        return;
    }
    snprintf(name, 32, "node%" PRIu64, m->id);
    m->name = known != NULL ? known->name : name;
    m->raft_address = known != NULL ? known->raft_address : m->raft_address;
    m->grpc_address = known != NULL ? known->grpc_address : m->raft_address;
}

// Returns true if a membership change was requested within the last election timeout. A member is
// confirmed as alive only by a reply that arrives after that request.
static bool is_change_requested(const struct nl_cluster *cluster, uint64_t now_ms) {
    return cluster->change_wanted_ms != 0 &&
           now_ms <= cluster->change_wanted_ms + cluster->election_timeout_ms;
}

// Fills in a member's health. A member whose address was changed still sends from its old address
// until it restarts, but receives nothing from this node. It therefore counts as responding only
// after a reply on the peer link to its new address, which sets link->clock_known.
static void assess_member_health(struct nl_cluster *cluster, uint64_t now_ms, uint64_t last,
                                 struct nl_members_one *m) {
    const struct nl_link *link = nl_link_of(cluster, m->id);
    uint64_t seen = nl_raft_seen_ms(cluster->raft, m->id);
    uint64_t match = nl_raft_match(cluster->raft, m->id);
    m->has_run = nl_state_node(cluster->state, m->id) != nullptr;
    m->answers =
        m->id == cluster->id || (link != NULL && link->clock_known && seen != 0 &&
                                 now_ms <= seen + 2 * (uint64_t)cluster->election_timeout_ms);
    m->unsure = m->id != cluster->id &&
                (!is_change_requested(cluster, now_ms) || seen <= cluster->change_wanted_ms);
    m->connects_others = nl_raft_links_tolerance(cluster, m->id) < 0;
    // A member is ready to join if it recently sent a ping or a Raft message. Raft messages count
    // because a node may already have part of the log, if a leader added it and then failed before
    // the change was committed. Such a node does not wait for admission, and its Raft instance
    // knows only the members of that time.
    m->joins = (link != NULL && link->pinged_ms != 0 && now_ms < link->pinged_ms + ANSWERS_MS) ||
               (seen != 0 && now_ms < seen + ANSWERS_MS);
    // In a short log every member looks nearly up to date, but a member that has stored nothing
    // must not become a voter.
    m->behind = m->id == cluster->id ? 0
                : match == 0         ? NL_MEMBERS_BEHIND_ALL
                : last > match       ? last - match
                                     : 0;
}

static uint64_t max_member_id(uint64_t id, const struct nl_members_one *m) {
    id = m->id > id ? m->id : id;
    return m->last_id > id ? m->last_id : id;
}

static bool build_member_view(struct nl_cluster *cluster, struct view *ret) {
    struct nl_raft_servers *s = &ret->servers;
    struct nl_raft_info info;  // read now, because cluster->info holds the last reported values
    uint64_t now_ms = nl_clock_mono_ms();
    if (nl_raft_servers(cluster->raft, s) != NL_OK || s->n > NL_CLUSTER_MEMBERS_MAX) {
        nl_raft_servers_free(s);
        return false;
    }
    nl_raft_info(cluster->raft, &info);
    ret->last = info.last;
    ret->now = (struct nl_members){.list = s->list,
                                   .n = s->n,
                                   .leader = cluster->id,
                                   .changing = !s->committed,
                                   .last_id = info.last,
                                   .entry_committed = nl_raft_leads_firmly(cluster->raft)};
    for (size_t i = 0; i < s->n; i++) {
        fill_member_names(cluster, ret->names[i], &s->list[i]);
        assess_member_health(cluster, now_ms, info.last, &s->list[i]);
        ret->now.last_id = max_member_id(ret->now.last_id, &s->list[i]);
    }
    return true;
}

// ---- a step --------------------------------------------------------------------

// The result of a leadership transfer or Raft barrier is ignored, because the next step is chosen
// from the cluster's state at that time.
static void on_transfer_ended(void *user, int result) {
    (void)user, (void)result;
}

// Builds the configuration that results from `step`. Returns the number of members.
static size_t build_new_member_list(const struct view *view, const struct nl_members_step *step,
                                    const struct nl_members_one *wished,
                                    struct nl_members_one *list) {
    size_t n = 0;
    for (size_t i = 0; i < view->now.n; i++) {
        struct nl_members_one m = view->now.list[i];
        m.last_id = 0;
        if (m.id == step->id && step->action == NL_MEMBERS_DO_REMOVE) {
            continue;
        }
        if (m.id == step->id && step->action == NL_MEMBERS_DO_MOVE) {
            m.raft_address = wished->raft_address;
            m.grpc_address = wished->grpc_address;
        } else if (m.id == step->id) {
            m.role = step->action == NL_MEMBERS_DO_VOTER ? NL_MEMBERS_VOTER : NL_MEMBERS_STANDBY;
        }
        list[n++] = m;
    }
    if (step->action == NL_MEMBERS_DO_SPARE) {
        list[n] = *wished;
        list[n].id = step->id;
        list[n++].role = NL_MEMBERS_SPARE;
    }
    // Store the highest id ever assigned if it exceeds the last log index, as the ids of founding
    // members can. Otherwise nothing would show that such an id was used once its member is
    // removed.
    if (n > 0 && view->now.last_id > view->last) {
        list[0].last_id = max_member_id(view->now.last_id, &list[n - 1]);
    }
    return n;
}

static int perform_change_step(struct nl_cluster *cluster, struct view *view,
                               const struct nl_members_step *step,
                               const struct nl_members_one *wished) {
    struct nl_members_one list[NL_CLUSTER_MEMBERS_MAX + 1];
    if (step->action == NL_MEMBERS_DO_TRANSFER) {
        return nl_raft_transfer(cluster->raft, step->id, on_transfer_ended, cluster);
    }
    int rv = nl_raft_change(cluster->raft, list, build_new_member_list(view, step, wished, list));
    cluster->change_wanted_ms = 0;
    // If the leader changed its own address, it is the only voter. The other members cannot reach
    // it until it restarts, so stop the automatic steps that would promote them.
    if (rv == NL_OK && step->action == NL_MEMBERS_DO_MOVE && !step->arrived &&
        step->id == cluster->id) {
        cluster->tend_at_ms = UINT64_MAX;
    }
    return rv;
}

static const char *get_member_name(const struct view *view, uint64_t id, char text[32]) {
    for (size_t i = 0; i < view->now.n; i++) {
        if (view->now.list[i].id == id) {
            return view->now.list[i].name;
        }
    }
    snprintf(text, 32, "node %" PRIu64, id);
    return text;
}

static void log_step(const struct view *view, const struct nl_members_step *step,
                     const struct nl_members_one *wished) {
    static const char *const events[] = {
        [NL_MEMBERS_DO_TRANSFER] = "transferring leadership for a membership change",
        [NL_MEMBERS_DO_SPARE] = "a node is added",
        [NL_MEMBERS_DO_STANDBY] = "replicating the log to a node",
        [NL_MEMBERS_DO_VOTER] = "promoting a node to voter",
        [NL_MEMBERS_DO_MOVE] = "changing a node's addresses",
        [NL_MEMBERS_DO_REMOVE] = "a node is removed"};
    char text[32];
    const char *name =
        step->action == NL_MEMBERS_DO_SPARE ? wished->name : get_member_name(view, step->id, text);
    nl_log(NL_LOG_INFO, "cluster", events[step->action], "node", name, "id", nl_log_u64(step->id).s,
           NULL);
}

// If the step must wait, triggers the event that it waits for, where the leader can. A leader may
// not start a change until an entry of its own term is committed, and an idle leader writes none by
// itself.
static void trigger_awaited_event(struct nl_cluster *cluster, const struct nl_members_step *step) {
    uint64_t now_ms = nl_clock_mono_ms();
    if (step->action != NL_MEMBERS_WAIT) {
        return;
    }
    if (step->reason == NL_MEMBERS_NEW_LEADER) {
        (void)nl_raft_barrier(cluster->raft, on_transfer_ended, cluster);
    } else if (step->reason == NL_MEMBERS_UNSURE && !is_change_requested(cluster, now_ms)) {
        cluster->change_wanted_ms = now_ms;
    }
}

// ---- requests to the leader ------------------------------------------------------

static void set_reply_reason(struct nl_cluster *cluster, const struct view *view,
                             const struct nl_members_step *step, Nodelink__V1__MemberChanged *ret) {
    char text[32];
    snprintf(cluster->change_why, sizeof cluster->change_why, "%s %s",
             get_member_name(view, step->id, text), nl_members_reason_text(step->reason));
    ret->why = cluster->change_why;
}

static void set_reply_retry(Nodelink__V1__MemberChanged *ret, const char *why) {
    ret->result = NODELINK__V1__MEMBER_CHANGED__RESULT__AGAIN;
    ret->why = (char *)(uintptr_t)why;
}

static bool parse_change_request(const Nodelink__V1__MemberChange *change,
                                 struct nl_members_wish *ret) {
    const Nodelink__V1__PeerMember *m = change->member;
    if (m == NULL || change->verb < NODELINK__V1__MEMBER_CHANGE__VERB__ADD ||
        change->verb > NODELINK__V1__MEMBER_CHANGE__VERB__LEAD) {
        return false;
    }
    *ret = (struct nl_members_wish){
        .verb = (enum nl_members_verb)(change->verb - NODELINK__V1__MEMBER_CHANGE__VERB__ADD),
        .arrived = change->arrived,
        .member = {.id = m->id,
                   .name = m->name,
                   .raft_address = m->raft_address,
                   .grpc_address = m->grpc_address,
                   .replaces = change->replaces}};
    return true;
}
static_assert((int)NL_MEMBERS_ADD == 0 && (int)NL_MEMBERS_LEAD == 3 &&
                  NODELINK__V1__MEMBER_CHANGE__VERB__LEAD ==
                      NODELINK__V1__MEMBER_CHANGE__VERB__ADD + 3,
              "the verbs have the same order");

static void answer_change_request(struct nl_cluster *cluster, struct view *view,
                                  const struct nl_members_wish *wish, bool dry,
                                  Nodelink__V1__MemberChanged *ret) {
    struct nl_members_step step = nl_members_next(&view->now, wish);
    ret->id = step.id;
    ret->even = step.even;
    if (step.action == NL_MEMBERS_DONE) {
        ret->result = NODELINK__V1__MEMBER_CHANGED__RESULT__DONE;
        // Do not report success yet: the current configuration may still be rolled back.
        if (view->now.changing && !dry) {
            set_reply_retry(ret, "");
        }
    } else if (step.action == NL_MEMBERS_REFUSE) {
        ret->result = NODELINK__V1__MEMBER_CHANGED__RESULT__REFUSED;
        set_reply_reason(cluster, view, &step, ret);
    } else if (step.action == NL_MEMBERS_WAIT) {
        set_reply_retry(ret, "");
        set_reply_reason(cluster, view, &step, ret);
        trigger_awaited_event(cluster, &step);
    } else if (dry) {
        ret->result = NODELINK__V1__MEMBER_CHANGED__RESULT__DONE;
    } else {
        if (perform_change_step(cluster, view, &step, &wish->member) == NL_OK) {
            log_step(view, &step, &wish->member);
        }
        set_reply_retry(ret, "");
    }
}

void nl_change_step(struct nl_cluster *cluster, const Nodelink__V1__MemberChange *change,
                    Nodelink__V1__MemberChanged *ret) {
    struct nl_members_wish wish;
    struct view view;
    nodelink__v1__member_changed__init(ret);
    ret->incarnation = cluster->dir.incarnation;
    if (!parse_change_request(change, &wish)) {
        ret->result = NODELINK__V1__MEMBER_CHANGED__RESULT__REFUSED;
        ret->why = (char *)(uintptr_t) "the leader doesn't know this change; upgrade it first";
        return;
    }
    if (cluster->info.role != NL_RAFT_LEADER || !build_member_view(cluster, &view)) {
        set_reply_retry(ret, "leadership is changing");
        return;
    }
    answer_change_request(cluster, &view, &wish, change->dry, ret);
    nl_raft_servers_free(&view.servers);
}

// ---- automatic steps of the leader --------------------------------------------------

static void on_node_record_removed(void *user, int result, struct nl_outcome outcome,
                                   uint64_t index, uint64_t term) {
    struct nl_cluster *cluster = user;
    (void)result, (void)outcome, (void)index, (void)term;
    cluster->forgetting = false;
}

// Proposes to delete a removed node's record from the replicated state.
static void delete_removed_node_record(struct nl_cluster *cluster, const struct view *view) {
    const struct nl_node *node = nl_state_node_next(cluster->state, 0);
    char text[32];
    while (node != NULL && get_member_name(view, node->id, text) != text) {
        node = nl_state_node_next(cluster->state, node->id);
    }
    if (node == NULL || cluster->forgetting || view->now.changing || !view->servers.named ||
        !nl_state_is_supported(cluster->state)) {
        return;
    }
    Nodelink__V1__Command command = NODELINK__V1__COMMAND__INIT;
    Nodelink__V1__NodeRemove remove = NODELINK__V1__NODE_REMOVE__INIT;
    remove.node = node->id;
    command.body_case = NODELINK__V1__COMMAND__BODY_NODE_REMOVE;
    command.node_remove = &remove;
    cluster->forgetting =
        nl_cluster_propose(cluster, &command, FORGET_MS, on_node_record_removed, cluster) == NL_OK;
}

static void run_automatic_step(struct nl_cluster *cluster, uint64_t now_ms) {
    struct view view;
    if (now_ms < cluster->tend_at_ms || cluster->info.role != NL_RAFT_LEADER ||
        !cluster->boot_counted || !build_member_view(cluster, &view)) {
        return;
    }
    cluster->tend_at_ms = now_ms + TEND_MS;
    static const struct nl_members_one nobody = {0};  // these steps never add or move a member
    struct nl_members_step step = nl_members_tend(&view.now);
    if (step.action >= NL_MEMBERS_DO_TRANSFER &&
        perform_change_step(cluster, &view, &step, &nobody) == NL_OK) {
        log_step(&view, &step, &nobody);
    }
    trigger_awaited_event(cluster, &step);
    delete_removed_node_record(cluster, &view);
    nl_raft_servers_free(&view.servers);
}

uint64_t nl_change_replaces(struct nl_cluster *cluster, uint64_t id) {
    struct nl_raft_servers servers;
    uint64_t replaces = 0;
    if (!cluster->members_named || nl_raft_servers(cluster->raft, &servers) != NL_OK) {
        return 0;
    }
    for (size_t i = 0; i < servers.n; i++) {
        replaces = servers.list[i].id == id ? servers.list[i].replaces : replaces;
    }
    nl_raft_servers_free(&servers);
    return nl_cluster_member_of(cluster, replaces) != NULL ? replaces : 0;
}

// ---- on the node that received the request --------------------------------------------

struct nl_change {
    uint64_t id;
    enum nl_cluster_verb verb;
    struct nl_cluster_member *member;  // an owned copy
    uint64_t replaces;
    bool dry;
    bool even;               // a step warned of an even number of voters
    bool asked;              // a reply is pending
    uint64_t members_index;  // log index of the member list known at the start
    uint64_t at_ms, deadline_ms;
    char why[256];
    nl_change_cb done;
    void *user;
    struct nl_change *prev, *next;
};

static void finish_change(struct nl_cluster *cluster, struct nl_change *change, int result,
                          const Nodelink__V1__MemberChanged *changed) {
    struct nl_cluster_changed answer = {
        .id = changed != NULL ? changed->id : 0,
        .why = changed != NULL ? changed->why : change->why,
        .even = change->even,
        .incarnation = changed != NULL ? changed->incarnation : "",
    };
    DL_DELETE(cluster->changes, change);
    change->done(change->user, result, &answer);
    nl_cluster_member_free(change->member);
    free(change);
}

static void handle_leader_reply(struct nl_cluster *cluster, struct nl_change *change,
                                const Nodelink__V1__MemberChanged *changed) {
    change->asked = false;
    change->at_ms = nl_clock_mono_ms() + STEP_MS;
    if (changed == NULL) {
        return;
    }
    change->even = change->even || changed->even;
    if (changed->result == NODELINK__V1__MEMBER_CHANGED__RESULT__DONE) {
        finish_change(cluster, change, NL_OK, changed);
    } else if (changed->result == NODELINK__V1__MEMBER_CHANGED__RESULT__REFUSED) {
        finish_change(cluster, change, NL_EINVAL, changed);
    } else {
        snprintf(change->why, sizeof change->why, "%s", changed->why);
    }
}

void nl_change_answered(struct nl_cluster *cluster, uint64_t change_id,
                        const Nodelink__V1__MemberChanged *changed) {
    struct nl_change *change;
    DL_SEARCH_SCALAR(cluster->changes, change, id, change_id);
    if (change != NULL) {
        handle_leader_reply(cluster, change, changed);
    }
}

static void ask_leader_for_step(struct nl_cluster *cluster, struct nl_change *change,
                                uint64_t now_ms) {
    Nodelink__V1__MemberChange message = NODELINK__V1__MEMBER_CHANGE__INIT;
    Nodelink__V1__PeerMember member = NODELINK__V1__PEER_MEMBER__INIT;
    member.id = change->member->id;
    member.name = (char *)(uintptr_t)change->member->name;
    member.raft_address = (char *)(uintptr_t)change->member->raft_address;
    member.grpc_address = (char *)(uintptr_t)change->member->grpc_address;
    message.verb = (Nodelink__V1__MemberChange__Verb)(NODELINK__V1__MEMBER_CHANGE__VERB__ADD +
                                                      (int)change->verb);
    message.member = &member;
    message.replaces = change->replaces;
    message.dry = change->dry;
    message.arrived = nl_readdress_is_configured(cluster, change->member);
    if (cluster->info.role == NL_RAFT_LEADER) {
        Nodelink__V1__MemberChanged changed;
        nl_change_step(cluster, &message, &changed);
        handle_leader_reply(cluster, change, &changed);
        return;
    }
    struct nl_link *link = nl_link_of(cluster, cluster->info.leader);
    if (link == NULL || !nl_link_usable(link, now_ms)) {
        snprintf(change->why, sizeof change->why, "no leader is known, or it can't be reached");
        return;
    }
    change->asked = nl_link_change(link, &message, change->id);
}

// Returns true if the local member list shows that the requested address change is committed. This
// node cannot wait for the leader to confirm it: a sole voter remains leader while its address
// changes, and is unreachable until it restarts. That restart happens only after this node has
// replied to the request.
static bool is_move_committed(const struct nl_cluster *cluster, const struct nl_change *change) {
    const struct nl_cluster_member *now = nl_cluster_member_of(cluster, change->member->id);
    return change->verb == NL_CLUSTER_MOVE && !change->dry && cluster->members_settled &&
           cluster->members_index > change->members_index && now != NULL &&
           strcmp(now->raft_address, change->member->raft_address) == 0 &&
           strcmp(now->grpc_address, change->member->grpc_address) == 0;
}

static void changes_tick(struct nl_cluster *cluster, uint64_t now_ms) {
    struct nl_change *change, *next;
    DL_FOREACH_SAFE (cluster->changes, change, next) {
        if (is_move_committed(cluster, change)) {
            Nodelink__V1__MemberChanged changed = NODELINK__V1__MEMBER_CHANGED__INIT;
            changed.id = change->member->id;
            changed.incarnation = cluster->dir.incarnation;
            finish_change(cluster, change, NL_OK, &changed);
        } else if (now_ms >= change->deadline_ms) {
            finish_change(cluster, change, NL_ETIMEOUT, NULL);
        } else if (!change->asked && now_ms >= change->at_ms) {
            ask_leader_for_step(cluster, change, now_ms);
        }
    }
}

void nl_change_tick(struct nl_cluster *cluster, uint64_t now_ms) {
    run_automatic_step(cluster, now_ms);
    changes_tick(cluster, now_ms);
}

void nl_change_left(struct nl_cluster *cluster) {
    struct nl_change *change, *next;
    DL_FOREACH_SAFE (cluster->changes, change, next) {
        if (change->verb == NL_CLUSTER_REMOVE && change->member->id == cluster->id) {
            Nodelink__V1__MemberChanged changed = NODELINK__V1__MEMBER_CHANGED__INIT;
            changed.id = cluster->id;
            finish_change(cluster, change, NL_OK, &changed);
        }
    }
}

void nl_change_close(struct nl_cluster *cluster) {
    while (cluster->changes != NULL) {
        finish_change(cluster, cluster->changes, NL_ECANCELED, NULL);
    }
}

static const char *or_empty(const char *text) {
    return text != NULL ? text : "";
}

int nl_cluster_change(struct nl_cluster *cluster, const struct nl_cluster_change *change,
                      uint64_t timeout_ms, nl_change_cb done, void *user) {
    unsigned n = 0;
    struct nl_change *c;
    DL_COUNT(cluster->changes, c, n);
    if (cluster->closing || cluster->removed) {
        return NL_ECANCELED;
    }
    if (n >= CHANGES_MAX) {
        return NL_EFULL;
    }
    const struct nl_cluster_member member = {change->member.id, or_empty(change->member.name),
                                             or_empty(change->member.raft_address),
                                             or_empty(change->member.grpc_address)};
    c = calloc(1, sizeof *c);
    if (c == NULL || (c->member = nl_cluster_member_copy(&member)) == NULL) {
        free(c);
        return NL_ENOMEM;
    }
    c->id = ++cluster->change_id;
    c->verb = change->verb;
    c->replaces = change->replaces;
    c->dry = change->dry;
    c->members_index = cluster->members_index;
    c->deadline_ms = nl_clock_mono_ms() + (timeout_ms != 0 ? timeout_ms : TIMEOUT_MS);
    c->done = done;
    c->user = user;
    DL_APPEND(cluster->changes, c);
    return NL_OK;
}
