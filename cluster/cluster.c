// Opens, drives and closes a node's part of the cluster.
//
// The flow of a loop turn: libraft's events and the links' messages only note what is to do; the
// prepare callback at the end of the turn puts what has gathered into the log or onto a link, so
// that everything of one turn shares an entry or a message.

#include <assert.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "cluster/internal.h"
#include "common/base/clock.h"
#include "common/base/err.h"
#include "common/base/failpoint.h"
#include "common/base/text.h"

enum {
    TICK_MS = 20,
    HEARTBEAT_MS = 50,
    ELECTION_MS = 300,
    SNAPSHOT_THRESHOLD = 8192,
    SNAPSHOT_TRAILING = 4096,
    SECRET_LEN_MIN = 16,
    APPEND_P99_MS = 1000,
};
#define SNAPSHOT_BYTES ((uint64_t)128 * 1024 * 1024)
#define DISK_FREE_MIN ((uint64_t)64 * 1024 * 1024)

// ---- raft's events -------------------------------------------------------------

void nl_cluster_fatal(struct nl_cluster *cluster, int cause, const char *why) {
    cluster->events.on_fatal(cluster->user, cause, why);
    abort();  // the contract says that it does not return
}

static void on_fatal(void *user, int cause, const char *why) {
    nl_cluster_fatal(user, cause, why);
}

// The node that holds the agent's stream has something to send to it.
static void hurry_owner(struct nl_cluster *cluster, const struct nl_effect *effect) {
    if (effect->kind == NL_EFFECT_TASK && cluster->info.role == NL_RAFT_LEADER) {
        const struct nl_agent *agent = nl_state_agent(cluster->state, effect->task->spec->agent_id);
        if (agent != NULL && agent->owner != 0 && agent->owner != cluster->id) {
            nl_raft_hurry(cluster->raft, agent->owner);
        }
    }
}

static void on_effect(void *user, const struct nl_effect *effect) {
    struct nl_cluster *cluster = user;
    hurry_owner(cluster, effect);
    if (effect->kind == NL_EFFECT_OUTCOME && effect->proposer == cluster->id) {
        nl_cluster_check_boot(cluster, effect->boot);
    }
    nl_propose_effect(cluster, effect);
    if (cluster->events.on_history != NULL) {
        cluster->events.on_history(cluster->user, cluster->state, effect);
    }
    if (cluster->opened && !cluster->closing) {
        cluster->events.on_effect(cluster->user, effect);
    }
}

static void on_restored(void *user) {
    struct nl_cluster *cluster = user;
    const struct nl_node *node = nl_state_node(cluster->state, cluster->id);
    if (node != NULL) {
        nl_cluster_check_boot(cluster, node->boot);
    }
    nl_propose_check_sequence(cluster,
                              nl_state_sequence_done(cluster->state, cluster->id, cluster->boot));
    // Outcomes of commands that the snapshot holds are never announced here: asked for again,
    // they come as duplicates.
    nl_core_resend(cluster->proposer.core);
    if (cluster->events.on_history != NULL) {
        cluster->events.on_history(cluster->user, cluster->state, NULL);
    }
    if (!cluster->closing) {
        cluster->events.on_restored(cluster->user);
    }
}

static void on_side(void *user, uint64_t from, const uint8_t *data, size_t len) {
    nl_serve_side(user, from, data, len);
}

static void on_side_lost(void *user, uint64_t to) {
    nl_link_side_lost(user, to);
}

static bool accepts(void *user, uint64_t id, uint64_t directory) {
    return nl_lost_data_accepts(user, id, directory);
}

static enum nl_cluster_role public_role(enum nl_raft_role role) {
    return (enum nl_cluster_role)role;
}
static_assert((int)NL_ROLE_UNAVAILABLE == (int)NL_RAFT_UNAVAILABLE &&
                  (int)NL_ROLE_FOLLOWER == (int)NL_RAFT_FOLLOWER &&
                  (int)NL_ROLE_CANDIDATE == (int)NL_RAFT_CANDIDATE &&
                  (int)NL_ROLE_LEADER == (int)NL_RAFT_LEADER &&
                  (int)NL_ROLE_LEARNER == (int)NL_RAFT_LEARNER,
              "the roles have the same numbers");

static void tell_role(struct nl_cluster *cluster) {
    const struct nl_raft_info *now = &cluster->info;
    cluster->role_told = true;
    cluster->events.on_role(cluster->user, public_role(now->role), now->term, now->leader);
}

static void note_role(struct nl_cluster *cluster) {
    struct nl_raft_info old = cluster->info;
    struct nl_raft_info *now = &cluster->info;
    nl_raft_info(cluster->raft, now);
    bool other_leader = now->leader != old.leader || now->term != old.term;
    if (!other_leader && now->role == old.role) {
        return;
    }
    cluster->elections += now->role == NL_RAFT_CANDIDATE && old.role != NL_RAFT_CANDIDATE;
    cluster->leader_changes += now->leader != old.leader && now->leader != 0;
    if (now->leader != old.leader) {
        cluster->leader_since_ms = nl_clock_mono_ms();
    }
    if (other_leader) {
        nl_lead_changed(cluster);
    }
    if (other_leader && now->leader != 0) {
        nl_propose_leader_changed(cluster);
    }
    if (other_leader) {
        nl_read_leader_changed(cluster);
    }
    tell_role(cluster);
}

static void on_members(void *user) {
    struct nl_cluster *cluster = user;
    if (!cluster->closing && cluster->opened) {
        nl_roster_follow(cluster);
    }
}

static void on_step(void *user) {
    struct nl_cluster *cluster = user;
    if (cluster->closing || !cluster->opened) {
        return;
    }
    note_role(cluster);
    nl_propose_answer(cluster);
    nl_read_applied(cluster);
}

// ---- timers --------------------------------------------------------------------

static void on_tick(uv_timer_t *timer) {
    struct nl_cluster *cluster = timer->data;
    uint64_t now_ms = nl_clock_mono_ms();
    if (cluster->closing) {
        return;
    }
    nl_propose_tick(cluster, now_ms);
    nl_read_tick(cluster, now_ms);
    nl_links_tick(cluster, now_ms);
    nl_peer_tick(cluster, now_ms);
    nl_liveness_tick(cluster, now_ms);
    nl_raft_links_tick(cluster, now_ms);
    nl_boot_tick(cluster, now_ms);
    nl_readdress_tick(cluster, now_ms);
    nl_lost_data_tick(cluster, now_ms);
    nl_serves_tick(cluster);
    nl_clock_tick(cluster, now_ms);
    nl_lead_tick(cluster, now_ms);
    nl_backup_tick(cluster);
    nl_change_tick(cluster, now_ms);
    if (now_ms - cluster->append_p99_at_ms >= APPEND_P99_MS) {
        cluster->append_p99_us = nl_raft_append_p99_us(cluster->raft);
        cluster->append_p99_at_ms = now_ms;
    }
}

static void begin_close(struct nl_cluster *cluster);

static void on_prepare(uv_prepare_t *prepare) {
    struct nl_cluster *cluster = prepare->data;
    if (cluster->closing) {
        begin_close(cluster);
        return;
    }
    if (!cluster->role_told) {  // the only voter leads when it is opened: no step changes that
        tell_role(cluster);
    }
    // Answers first: what their callbacks propose or read goes along at once.
    nl_propose_answer(cluster);
    nl_read_applied(cluster);
    nl_append_flush(cluster);
    nl_propose_flush(cluster);
    nl_read_flush(cluster);
    nl_loop_lag_turn(&cluster->lag, cluster->loop);
}

// ---- open ----------------------------------------------------------------------

static void cluster_free(struct nl_cluster *cluster) {
    nl_core_free(cluster->proposer.core);
    nl_state_free(cluster->state);
    nl_data_dir_close(&cluster->dir);
    nl_roster_close(cluster);
    free(cluster->cluster_name);
    free(cluster->raft_address);
    free(cluster->http_url);
    free(cluster->own_address);
    if (cluster->secret != NULL) {
        explicit_bzero(cluster->secret, cluster->secret_len);
    }
    free(cluster->secret);
    if (cluster->plain_secret != NULL) {
        explicit_bzero(cluster->plain_secret, cluster->plain_secret_len);
    }
    free(cluster->plain_secret);
    free((char *)(uintptr_t)cluster->tls.ca_file);
    free((char *)(uintptr_t)cluster->tls.cert_file);
    free((char *)(uintptr_t)cluster->tls.key_file);
    free((char *)(uintptr_t)cluster->tls.server_name);
    free(cluster);
}

static bool copy_text(const char **ret, const char *text) {
    *ret = text != NULL ? strdup(text) : NULL;
    return text == NULL || *ret != NULL;
}

static bool copy_tls(struct nl_cluster *cluster, const struct nl_rpc_tls *tls) {
    if (tls == NULL) {
        return true;
    }
    cluster->has_tls = true;
    return copy_text(&cluster->tls.ca_file, tls->ca_file) &&
           copy_text(&cluster->tls.cert_file, tls->cert_file) &&
           copy_text(&cluster->tls.key_file, tls->key_file) &&
           copy_text(&cluster->tls.server_name, tls->server_name);
}

static int copy_options(struct nl_cluster *cluster, const struct nl_cluster_options *o) {
    bool ok = true;
    cluster->loop = o->loop;
    cluster->rpc = o->rpc;
    cluster->id = o->id;
    cluster->election_timeout_ms =
        o->election_timeout_ms > 0 ? o->election_timeout_ms : ELECTION_MS;
    cluster->disk_free_min = o->disk_free_min > 0 ? o->disk_free_min : DISK_FREE_MIN;
    cluster->cluster_name = strdup(o->cluster_name);
    cluster->raft_address = strdup(o->raft_address);
    for (size_t i = 0; i < o->n_members && cluster->own_address == NULL; i++) {
        cluster->own_address =
            o->members[i].id == o->id ? strdup(o->members[i].raft_address) : NULL;
    }
    cluster->http_url = strdup(o->http_url != NULL ? o->http_url : "");
    cluster->secret = malloc(o->secret_len > 0 ? o->secret_len : 1);
    ok = cluster->cluster_name != NULL && cluster->raft_address != NULL &&
         cluster->own_address != NULL && cluster->http_url != NULL && cluster->secret != NULL;
    if (ok && o->secret_len > 0) {
        memcpy(cluster->secret, o->secret, o->secret_len);
    }
    cluster->secret_len = o->secret_len;
    ok = ok && copy_tls(cluster, o->tls);
    return ok ? NL_OK : NL_ENOMEM;
}

static const char *why_invalid(const struct nl_cluster_options *o) {
    bool has_self = false;
    if (o->cluster_name == NULL || !nl_text_id_ok(o->cluster_name)) {
        return "the cluster name is not an identifier";
    }
    if (o->n_members == 0 || o->n_members > NL_CLUSTER_MEMBERS_MAX) {
        return "the member list is empty or has more than 16 nodes";
    }
    for (size_t i = 0; i < o->n_members; i++) {
        has_self = has_self || o->members[i].id == o->id;
        if (o->members[i].id == 0) {
            return "a member's id is 0";
        }
        for (size_t j = 0; j < i; j++) {
            if (o->members[j].id == o->members[i].id ||
                strcmp(o->members[j].raft_address, o->members[i].raft_address) == 0) {
                return "two members have the same id or raft address";
            }
        }
    }
    if (!has_self) {
        return "this node's id is not in the member list";
    }
    if (o->n_members > 1 && o->secret_len < SECRET_LEN_MIN) {
        return "a cluster of several nodes needs a peer secret of at least 16 bytes";
    }
    return NULL;
}

static int open_raft(struct nl_cluster *cluster, const struct nl_cluster_options *o,
                     char *error_text, size_t error_size) {
    static const struct nl_raft_events events = {.on_effect = on_effect,
                                                 .on_restored = on_restored,
                                                 .on_step = on_step,
                                                 .on_members = on_members,
                                                 .on_side = on_side,
                                                 .on_side_lost = on_side_lost,
                                                 .accepts = accepts,
                                                 .on_fatal = on_fatal};
    const struct nl_raft_tls tls = {cluster->tls.ca_file, cluster->tls.cert_file,
                                    cluster->tls.key_file};
    struct nl_raft_member members[NL_CLUSTER_MEMBERS_MAX];
    for (size_t i = 0; i < cluster->n_members; i++) {
        const struct nl_cluster_member *m = &cluster->members[i];
        members[i] =
            (struct nl_raft_member){.id = m->id, .name = m->name, .address = m->raft_address};
    }
    struct nl_raft_options options = {
        .loop = o->loop,
        .cluster_name = cluster->cluster_name,
        .id = cluster->id,
        .dir = cluster->dir.raft_path,
        .listen_address = cluster->raft_address,
        .members = members,
        .n_members = cluster->n_members,
        .bootstrap = cluster->dir.is_new,
        .joins = cluster->dir.joins,
        .directory = cluster->lost_data.known.own,
        .secret = cluster->secret,
        .secret_len = cluster->secret_len,
        .tls = cluster->has_tls ? &tls : NULL,
        .heartbeat_ms = o->heartbeat_ms > 0 ? o->heartbeat_ms : HEARTBEAT_MS,
        .election_timeout_ms = cluster->election_timeout_ms,
        .snapshot_threshold =
            o->snapshot_threshold > 0 ? o->snapshot_threshold : SNAPSHOT_THRESHOLD,
        .snapshot_trailing = o->snapshot_trailing > 0 ? o->snapshot_trailing : SNAPSHOT_TRAILING,
        .snapshot_bytes = o->snapshot_bytes > 0 ? o->snapshot_bytes : SNAPSHOT_BYTES,
        .state = cluster->state,
    };
    return nl_raft_open(&options, &events, cluster, &cluster->raft, error_text, error_size);
}

static void on_handle_closed(uv_handle_t *handle) {
    struct nl_cluster *cluster = handle->data;
    cluster->handles--;
    nl_cluster_maybe_closed(cluster);
}

static void start_handles(struct nl_cluster *cluster) {
    uv_prepare_init(cluster->loop, &cluster->prepare);
    uv_timer_init(cluster->loop, &cluster->timer);
    cluster->prepare.data = cluster->timer.data = cluster;
    cluster->handles = 2;
    uv_prepare_start(&cluster->prepare, on_prepare);
    uv_timer_start(&cluster->timer, on_tick, TICK_MS, TICK_MS);
    nl_loop_lag_open(&cluster->lag, cluster->loop);
}

static int open_rest(struct nl_cluster *cluster, char *error_text, size_t error_size) {
    int rv = NL_OK;
    if (cluster->dir.is_new) {
        rv = NL_FAILPOINT("start.identity")
                 ? NL_EIO
                 : nl_data_dir_ready(&cluster->dir, cluster->cluster_name, cluster->id);
    }
    if (rv != NL_OK) {
        snprintf(error_text, error_size, "%s: can't write the node's files: %s", cluster->dir.path,
                 nl_strerror(rv));
        return rv;
    }
    rv = nl_boot_open(cluster, error_text, error_size);
    if (rv != NL_OK) {
        return rv;
    }
    nl_peer_credential_init(cluster);
    nl_readdress_open(cluster);
    nl_roster_follow(cluster);
    rv = nl_links_follow(cluster);
    if (rv != NL_OK) {
        snprintf(error_text, error_size, "can't make the channels to the other nodes: %s",
                 nl_strerror(rv));
    }
    return rv;
}

static void free_after_failed_open(void *user) {
    cluster_free(user);
}

// What is freed at once and what needs the loop to turn: libraft's handles do.
static void undo_open(struct nl_cluster *cluster) {
    cluster->closing = true;
    nl_links_close(cluster);
    if (cluster->raft != NULL) {
        nl_raft_close(cluster->raft, free_after_failed_open, cluster);
    } else {
        cluster_free(cluster);
    }
}

static int open_parts(struct nl_cluster *cluster, const struct nl_cluster_options *o,
                      char *error_text, size_t error_size) {
    int rv = nl_state_new(&o->limits, &cluster->state);
    rv = rv == NL_OK ? nl_propose_open(cluster, o->limits.outcomes_per_proposer_max) : rv;
    if (rv == NL_OK && NL_FAILPOINT("start.data_dir")) {
        rv = NL_EIO;
    }
    if (rv != NL_OK) {
        snprintf(error_text, error_size, "can't begin: %s", nl_strerror(rv));
        return rv;
    }
    rv = nl_data_dir_open(o->data_dir, o->cluster_name, o->id, o->bootstrap, &cluster->dir,
                          error_text, error_size);
    if (rv == NL_OK) {
        cluster->id = cluster->dir.id;
        cluster->joins = cluster->members_named = cluster->dir.joins;
        rv = nl_roster_open(cluster, o->members, o->n_members, o->id);
    }
    rv = rv == NL_OK ? nl_incarnate(cluster) : rv;
    rv = rv == NL_OK ? nl_lost_data_open(cluster, error_text, error_size) : rv;
    rv = rv == NL_OK ? open_raft(cluster, o, error_text, error_size) : rv;
    return rv == NL_OK ? open_rest(cluster, error_text, error_size) : rv;
}

// libuv writes with write(2): a peer that went away would end the process. A handler that the
// program has set stays.
static void ignore_sigpipe(void) {
    struct sigaction old;
    if (sigaction(SIGPIPE, NULL, &old) == 0 && old.sa_handler == SIG_DFL) {
        signal(SIGPIPE, SIG_IGN);
    }
}

int nl_cluster_found(const struct nl_cluster_found *f, char *error_text, size_t error_size) {
    struct nl_data_dir dir = {.lock_fd = -1};
    if (f->joins) {
        return nl_data_dir_join(f->data_dir, f->cluster_name, f->id, f->called, f->incarnation,
                                error_text, error_size);
    }
    int rv =
        nl_data_dir_open(f->data_dir, f->cluster_name, f->id, true, &dir, error_text, error_size);
    if (rv == NL_OK) {
        nl_data_dir_close(&dir);
    }
    return rv;
}

int nl_cluster_open(const struct nl_cluster_options *options,
                    const struct nl_cluster_events *events, void *user, struct nl_cluster **ret,
                    char *error_text, size_t error_size) {
    const char *why = why_invalid(options);
    if (why != NULL) {
        snprintf(error_text, error_size, "%s", why);
        return NL_EINVAL;
    }
    struct nl_cluster *cluster = calloc(1, sizeof *cluster);
    if (cluster == NULL) {
        snprintf(error_text, error_size, "no memory");
        return NL_ENOMEM;
    }
    ignore_sigpipe();
    cluster->dir.lock_fd = -1;
    cluster->events = *events;
    cluster->user = user;
    int rv = NL_FAILPOINT("start.cluster") ? NL_ENOMEM : copy_options(cluster, options);
    if (rv == NL_OK) {
        rv = open_parts(cluster, options, error_text, error_size);
    } else {
        snprintf(error_text, error_size, "no memory");
    }
    if (rv != NL_OK) {
        undo_open(cluster);
        return rv;
    }
    nl_lead_open(cluster);
    start_handles(cluster);
    cluster->leader_since_ms = nl_clock_mono_ms();
    nl_raft_info(cluster->raft, &cluster->info);
    cluster->opened = true;
    *ret = cluster;
    return NL_OK;
}

// ---- close ---------------------------------------------------------------------

void nl_cluster_maybe_closed(struct nl_cluster *cluster) {
    if (!cluster->close_begun || cluster->handles > 0 || cluster->open_calls > 0 ||
        !cluster->raft_closed || cluster->statfs_under_way || cluster->boot_under_way ||
        cluster->lost_data.saving) {
        return;
    }
    void (*closed)(void *) = cluster->closed;
    void *user = cluster->closed_user;
    assert(cluster->serves == NULL);
    if (cluster->removed) {
        (void)nl_data_dir_removed(&cluster->dir, cluster->cluster_name);  // or it is told again
    }
    cluster_free(cluster);
    closed(user);
}

static void on_raft_closed(void *user) {
    struct nl_cluster *cluster = user;
    cluster->raft_closed = true;
    nl_cluster_maybe_closed(cluster);
}

static void begin_close(struct nl_cluster *cluster) {
    if (cluster->close_begun) {
        return;
    }
    nl_backup_close(cluster);
    uv_close((uv_handle_t *)&cluster->prepare, on_handle_closed);
    uv_close((uv_handle_t *)&cluster->timer, on_handle_closed);
    nl_lead_close(cluster);
    nl_change_close(cluster);
    nl_append_cancel(cluster);
    nl_propose_close(cluster);
    nl_read_close(cluster);
    nl_serve_close_all(cluster);
    nl_links_close(cluster);
    cluster->close_begun = true;
    nl_raft_close(cluster->raft, on_raft_closed, cluster);
}

// The work is left to the end of the loop turn: this may be called from inside of libraft's
// callbacks, which must return first.
void nl_cluster_close(struct nl_cluster *cluster, void (*done)(void *user), void *user) {
    assert(!cluster->closing);
    cluster->closing = true;
    cluster->closed = done;
    cluster->closed_user = user;
}

int nl_cluster_reload_tls(struct nl_cluster *cluster, char *error_text, size_t error_size) {
    return nl_raft_reload_tls(cluster->raft, error_text, error_size);
}

const struct nl_state *nl_cluster_state(const struct nl_cluster *cluster) {
    return cluster->state;
}

uint64_t nl_cluster_id(const struct nl_cluster *cluster) {
    return cluster->id;
}

uint64_t nl_cluster_boot(const struct nl_cluster *cluster) {
    return cluster->boot;
}
