// This node's proposals: stamped, handed to whoever leads, answered when they apply here.

#include <stdlib.h>
#include <string.h>

#include "cluster/internal.h"
#include "common/base/clock.h"
#include "common/base/crypto.h"
#include "common/base/err.h"
#include "common/proto/feature_version.h"

enum {
    TIMEOUT_MS = 10000,
    WINDOW_MAX = 32768,
    // An agent that registers with 20,000 tasks of long names. With the request around it a command
    // has to fit into the 4 MiB that a node takes as one message.
    COMMAND_BYTES_MAX = 4 * 1024 * 1024 - 1024,
    BATCH_BYTES_MAX = 256 * 1024,
    BATCH_COMMANDS_MAX = 4096,
    TIME_FIELD = 5,  // Command.time_ms
    TIME_LEN = 11,
    HOLD_MS_MIN = 5,
    HOLD_MS_MAX = 160,
};

// ---- commands ----------------------------------------------------------------

// The time of a command is that of its sending: before that this node may not know yet what time it
// is, and a command may wait long for a leader. It is the last field, and as wide as any number.
void nl_propose_set_time(uint8_t *command, size_t len, uint64_t time_ms) {
    uint8_t *at = command + len - TIME_LEN;
    *at++ = TIME_FIELD << 3;
    while (at < command + len - 1) {
        *at++ = (uint8_t)(time_ms | 0x80);
        time_ms >>= 7;
    }
    *at = (uint8_t)time_ms;
}

static int pack(const Nodelink__V1__Command *command, uint8_t **ret, size_t *ret_len) {
    size_t len = nodelink__v1__command__get_packed_size(command) + TIME_LEN;
    if (len > COMMAND_BYTES_MAX) {
        return NL_ETOOBIG;
    }
    uint8_t *data = malloc(len);
    if (data == NULL) {
        return NL_ENOMEM;
    }
    nodelink__v1__command__pack(command, data);
    nl_propose_set_time(data, len, 0);
    *ret = data;
    *ret_len = len;
    return NL_OK;
}

uint32_t nl_cluster_rules(const struct nl_cluster *cluster, uint64_t *ret_node) {
    uint64_t nodes[NL_CLUSTER_MEMBERS_MAX], node = 0;
    for (size_t i = 0; i < cluster->n_members; i++) {
        nodes[i] = cluster->members[i].id;
    }
    // Until this node has replayed the log, a member without a record may be of any version.
    uint32_t unseen = cluster->boot_counted ? NL_FEATURE_VERSION_OLDEST : NL_STATE_RULES_UNSAID;
    uint32_t rules =
        nl_state_common_rules(cluster->state, nodes, cluster->n_members, unseen, &node);
    if (ret_node != NULL) {
        *ret_node = node;
    }
    return rules;
}

static void stamp(const struct nl_cluster *cluster, Nodelink__V1__Command *command,
                  uint64_t sequence) {
    command->proposer = cluster->id;
    command->boot = cluster->boot;
    command->sequence = sequence;
    command->ack_below = nl_core_ack_below(cluster->proposer.core);
    command->time_ms = 0;  // see nl_propose_set_time
    command->rules = nl_cluster_rules(cluster, NULL);
}

static int make_noop(void *user, uint64_t sequence, uint8_t **ret, size_t *ret_len) {
    Nodelink__V1__Command command = NODELINK__V1__COMMAND__INIT;
    Nodelink__V1__Noop noop = NODELINK__V1__NOOP__INIT;
    command.body_case = NODELINK__V1__COMMAND__BODY_NOOP;
    command.noop = &noop;
    stamp(user, &command, sequence);
    return pack(&command, ret, ret_len);
}

int nl_cluster_propose(struct nl_cluster *cluster, Nodelink__V1__Command *command,
                       uint64_t timeout_ms, nl_propose_cb done, void *user) {
    struct nl_propose_core *core = cluster->proposer.core;
    uint8_t *data;
    size_t len;
    if (cluster->closing || cluster->removed) {
        return NL_ECANCELED;
    }
    // With room elsewhere the lead goes there, and the command with it.
    if (nl_lead_no_room(cluster)) {
        return NL_EFULL;
    }
    stamp(cluster, command, nl_core_next_sequence(core));
    int rv = pack(command, &data, &len);
    if (rv != NL_OK) {
        return rv;
    }
    rv = nl_core_add(core, data, len,
                     nl_clock_mono_ms() + (timeout_ms > 0 ? timeout_ms : TIMEOUT_MS), done, user);
    if (rv != NL_OK) {
        free(data);
    }
    return rv;
}

// ---- where to ------------------------------------------------------------------

uint64_t nl_propose_target(struct nl_cluster *cluster, uint64_t now_ms) {
    struct nl_proposer *proposer = &cluster->proposer;
    if (cluster->info.role == NL_RAFT_LEADER) {
        return cluster->id;
    }
    if (proposer->hint != 0 && proposer->hint != cluster->id && now_ms < proposer->hint_until_ms) {
        return proposer->hint;
    }
    return cluster->info.leader == cluster->id ? 0 : cluster->info.leader;
}

struct outgoing {
    ProtobufCBinaryData *commands;
    size_t n, cap;
    size_t bytes;
    size_t command_max;
    uint64_t time_ms;
};

static enum nl_core_given collect(void *user, uint8_t *command, size_t len) {
    struct outgoing *out = user;
    // Without a Link it waits for one; the others needn't.
    if (len > out->command_max) {
        return NL_CORE_PASSED_OVER;
    }
    if (out->n == BATCH_COMMANDS_MAX || (out->n > 0 && out->bytes + len > BATCH_BYTES_MAX)) {
        return NL_CORE_ENOUGH;
    }
    if (out->n == out->cap) {
        size_t cap = out->cap > 0 ? 2 * out->cap : 64;
        ProtobufCBinaryData *more = realloc(out->commands, cap * sizeof *more);
        if (more == NULL) {
            return NL_CORE_ENOUGH;
        }
        out->commands = more;
        out->cap = cap;
    }
    // Borrowed until nl_link_propose has packed them.
    nl_propose_set_time(command, len, out->time_ms);
    out->commands[out->n].data = command;
    out->commands[out->n].len = len;
    out->n++;
    out->bytes += len;
    return NL_CORE_TAKEN;
}

static bool send_batch(struct nl_cluster *cluster, struct nl_link *link, uint64_t now_ms) {
    struct outgoing out = {.command_max = nl_link_command_max(link, now_ms),
                           .time_ms = nl_cluster_wall_ms(cluster)};
    struct nl_core_batch batch;
    bool sent = false;
    if (nl_core_take(cluster->proposer.core, now_ms, collect, &out, &batch)) {
        sent = nl_link_propose(link, out.commands, &batch);
        if (!sent) {
            nl_propose_verdict(cluster, &batch, NL_CORE_REFUSED, 0);
        }
    }
    free(out.commands);
    return sent;
}

void nl_propose_flush(struct nl_cluster *cluster) {
    uint64_t now_ms = nl_clock_mono_ms();
    uint64_t target = nl_propose_target(cluster, now_ms);
    if (target == 0 || target == cluster->id || now_ms < cluster->proposer.hold_until_ms ||
        !cluster->boot_counted) {
        return;
    }
    struct nl_link *link = nl_link_of(cluster, target);
    while (link != NULL && nl_core_has_ready(cluster->proposer.core) &&
           nl_link_usable(link, now_ms) && nl_link_has_room(link) &&
           send_batch(cluster, link, now_ms)) {
    }
}

// ---- what comes back -------------------------------------------------------------

// A short pause, growing while refusals go on and a little different on each node: a cluster
// between two leaders isn't helped by being asked as fast as possible.
static void hold(struct nl_proposer *proposer, uint64_t now_ms) {
    uint8_t jitter;
    nl_random_bytes(&jitter, sizeof jitter);
    proposer->hold_ms = proposer->hold_ms == 0 ? HOLD_MS_MIN : 2 * proposer->hold_ms;
    proposer->hold_ms = proposer->hold_ms < HOLD_MS_MAX ? proposer->hold_ms : HOLD_MS_MAX;
    proposer->hold_until_ms = now_ms + proposer->hold_ms + jitter % HOLD_MS_MIN;
}

void nl_propose_verdict(struct nl_cluster *cluster, const struct nl_core_batch *batch,
                        enum nl_core_verdict verdict, uint64_t hint) {
    struct nl_proposer *proposer = &cluster->proposer;
    uint64_t now_ms = nl_clock_mono_ms();
    nl_core_verdict(proposer->core, batch, verdict);
    proposer->hint = hint;
    proposer->hint_until_ms = now_ms + cluster->election_timeout_ms;
    hold(proposer, now_ms);
}

// Its next commands would be taken for duplicates. A restart gives it a new boot number.
void nl_propose_check_sequence(struct nl_cluster *cluster, uint64_t sequence) {
    if (sequence >= nl_core_next_sequence(cluster->proposer.core)) {
        nl_cluster_fatal(cluster, NL_EAGAIN,
                         "this process was reverted to a snapshot of its memory; restart it");
    }
}

void nl_propose_effect(struct nl_cluster *cluster, const struct nl_effect *effect) {
    if (effect->kind != NL_EFFECT_OUTCOME || effect->proposer != cluster->id ||
        effect->boot != cluster->boot) {
        return;
    }
    nl_propose_check_sequence(cluster, effect->sequence);
    cluster->proposer.hold_ms = 0;
    nl_core_outcome(cluster->proposer.core, effect->sequence, effect->outcome, effect->index, 0);
}

void nl_propose_leader_changed(struct nl_cluster *cluster) {
    struct nl_proposer *proposer = &cluster->proposer;
    nl_core_resend(proposer->core);
    proposer->hold_until_ms = 0;
    proposer->hold_ms = 0;
    proposer->hint = 0;
}

void nl_propose_answer(struct nl_cluster *cluster) {
    struct nl_core_result r;
    while (nl_core_next_result(cluster->proposer.core, &r)) {
        r.done(r.user, r.result, r.outcome, r.index, cluster->info.term);
    }
}

void nl_propose_tick(struct nl_cluster *cluster, uint64_t now_ms) {
    nl_core_tick(cluster->proposer.core, now_ms, nl_propose_target(cluster, now_ms) != 0);
    nl_propose_answer(cluster);
}

int nl_propose_open(struct nl_cluster *cluster, uint32_t outcomes_max) {
    struct nl_core_options options = {
        .window_max = WINDOW_MAX, .make_noop = make_noop, .user = cluster};
    // Half of what the state machine remembers: a command carries the ack_below of when it was
    // proposed, which lags behind by up to a window.
    if (outcomes_max > 0 && outcomes_max / 2 < WINDOW_MAX) {
        options.window_max = outcomes_max > 1 ? outcomes_max / 2 : 1;
    }
    return nl_core_new(&options, &cluster->proposer.core);
}

void nl_propose_close(struct nl_cluster *cluster) {
    nl_core_cancel(cluster->proposer.core);
    nl_propose_answer(cluster);
}
