// Puts together libraft, its disk backend behind the guard, the transport and the state machine.

#include <assert.h>
#include <limits.h>
#include <raft.h>
#include <raft/uv.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "cluster/raft/catch_up.h"
#include "cluster/raft/node_own.h"
#include "cluster/raft/push.h"
#include "cluster/raft/segments.h"
#include "cluster/raft/servers.h"
#include "cluster/raft/side.h"
#include "common/base/clock.h"
#include "common/base/crypto.h"
#include "common/base/err.h"
#include "common/base/failpoint.h"

enum {
    WATCH_MS = 100,
    PUSH_MS = 4,
    CONNECT_RETRY_MS = 100,
    INSTALL_SNAPSHOT_MS = 5000,
    // A follower that catches up applies so many in one turn of its loop, at some 12 us each. One
    // that is 100 ms away still gets 5,000 a second, more than a busy leader makes.
    INFLIGHT_ENTRIES = 512,
    TRAILING_MIN = 16,
    LOG_BYTES_MIN = 16 << 20,  // two segments
    // A write that failed is not tried again: the watchdog stops the node, and its log is read
    // anew by the next start.
    DISK_RETRY_MS = 3600 * 1000,
};

struct request {
    union {
        struct raft_apply apply;
        struct raft_barrier barrier;
    };
    nl_raft_done done;
    void *user;
    struct nl_raft_node *node;
    uint64_t start_us;
};

// ---- steps -------------------------------------------------------------------

static void forget_told_commits(struct nl_raft_node *node) {
    for (unsigned i = 0; i < node->guard.n_peers; i++) {
        node->guard.peers[i].told_commit = 0;
    }
}

// A disk that gets full must not do so for a log that a snapshot would free.
static uint64_t log_bytes_max(const struct nl_raft_node *node) {
    const struct nl_raft_options *o = &node->options;
    uint64_t log = node->guard.log_bytes, then = node->room_log_bytes;
    uint64_t taken = log >= then ? log - then : log;
    uint64_t room = node->room > taken ? node->room - taken : 0;
    uint64_t max = room / 2 > LOG_BYTES_MIN ? room / 2 : LOG_BYTES_MIN;
    return max < o->snapshot_bytes ? max : o->snapshot_bytes;
}

// libraft counts entries, but one entry holds from a few bytes to a quarter of a megabyte, and the
// log since the last snapshot is in memory: many bytes bring the next snapshot forward, and large
// entries leave fewer behind it.
static void bound_log(struct nl_raft_node *node) {
    const struct nl_raft_options *o = &node->options;
    const struct nl_guard *g = &node->guard;
    // A snapshot costs in proportion to the whole state, a longer log at the next start to its own
    // length: with a million tasks every 8192 entries would mean snapshots without a pause.
    struct nl_state_counts counts;
    nl_state_counts(o->state, &counts);
    // Neighbours at different entries, so that with large states no two nodes of a quorum are busy
    // with it at once.
    uint64_t threshold = counts.tasks_total / 16 * (4 + o->id % 3) / 4;
    threshold = threshold < o->snapshot_threshold ? o->snapshot_threshold : threshold;
    uint64_t bytes = log_bytes_max(node);
    // libraft reads this number at the start and at the end of a snapshot.
    if (g->snapshot == NULL && g->log_entries > 0) {
        uint64_t trailing = bytes / 4 / (g->log_bytes / g->log_entries + 1);
        trailing = trailing < TRAILING_MIN ? TRAILING_MIN : trailing;
        trailing = trailing < o->snapshot_trailing ? trailing : o->snapshot_trailing;
        raft_set_snapshot_trailing(&node->raft, (unsigned)trailing);
    }
    if (nl_catch_up_needs_log(&node->raft, &node->guard)) {
        threshold = UINT_MAX;
    }
    // Not during a snapshot: libraft would start the next one as soon as that one ends.
    bool is_due =
        g->snapshot == NULL && (g->log_bytes > bytes || node->wanted_snapshot > g->snapshot_index);
    raft_set_snapshot_threshold(&node->raft, is_due ? 1 : (unsigned)threshold);
}

static void on_push(uv_timer_t *timer) {
    struct nl_raft_node *node = timer->data;
    node->push_due = false;
    nl_push_commit(&node->raft, &node->guard, true);
}

static void on_stand(uv_timer_t *timer) {
    struct nl_raft_node *node = timer->data;
    node->stand_due = false;
    nl_guard_tick(&node->guard);
}

// Followers stand one soon after the other: they would meet at the same heartbeat.
static void plan_election(struct nl_raft_node *node) {
    struct raft_io *io = &node->guard.inner;
    nl_elect_plan(&node->guard.elect, &node->raft);
    uint64_t left_ms = nl_elect_left_ms(&node->raft, io->time(io));
    if (!node->stand_due && left_ms <= node->options.heartbeat_ms) {
        node->stand_due = true;
        uv_timer_start(&node->stand, on_stand, left_ms, 0);
    }
}

static void on_disconnected(void *user, uint64_t id) {
    struct nl_raft_node *node = user;
    struct raft_io *io = &node->guard.inner;
    if (!node->guard.closing &&
        nl_elect_disconnected(&node->guard.elect, &node->raft, id, io->time(io))) {
        nl_transport_probe(node->transport, id);
    }
}

static void on_refused(void *user, uint64_t id) {
    struct nl_raft_node *node = user;
    struct raft_io *io = &node->guard.inner;
    if (!node->guard.closing &&
        nl_elect_refused(&node->guard.elect, &node->raft, id, io->time(io))) {
        nl_log(NL_LOG_INFO, "raft", "the leader refuses connections: electing a new one early",
               "leader", nl_log_u64(id).s, NULL);
        plan_election(node);
    }
}

static bool accepts(void *user, uint64_t id, uint64_t directory) {
    struct nl_raft_node *node = user;
    return node->events.accepts == NULL || node->events.accepts(node->user, id, directory);
}

static void on_stepped(void *user) {
    struct nl_raft_node *node = user;
    struct raft *raft = &node->raft;
    bool leads = raft_state(raft) == RAFT_LEADER;
    if (raft_state(raft) == RAFT_UNAVAILABLE) {
        node->events.on_fatal(node->user, NL_ECORRUPT, raft_errmsg(raft));
    }
    if (raft_last_applied(raft) > nl_state_index(node->options.state)) {
        nl_state_set_index(node->options.state, raft_last_applied(raft));
    }
    if (leads && !node->led) {
        forget_told_commits(node);
    }
    node->led = leads;
    plan_election(node);
    bound_log(node);
    if (nl_servers_mark(raft) != node->servers_mark) {
        node->servers_mark = nl_servers_mark(raft);
        node->events.on_members(node->user);
    }
    // Who waits for an answer here gets it before the followers are woken.
    node->events.on_step(node->user);
    if (nl_push_commit(raft, &node->guard, false) && !node->push_due) {
        node->push_due = true;
        uv_timer_start(&node->push, on_push, PUSH_MS, 0);
    }
}

static void on_fatal(void *user, int cause, const char *why) {
    struct nl_raft_node *node = user;
    node->events.on_fatal(node->user, cause, why);
}

static void on_side(void *user, uint64_t from, const uint8_t *data, size_t len) {
    struct nl_raft_node *node = user;
    node->events.on_side(node->user, from, data, len);
}

static void on_side_lost(void *user, uint64_t to) {
    struct nl_raft_node *node = user;
    node->events.on_side_lost(node->user, to);
}

static void on_effect(void *user, const struct nl_effect *effect) {
    struct nl_raft_node *node = user;
    node->events.on_effect(node->user, effect);
}

static void on_restored(void *user) {
    struct nl_raft_node *node = user;
    node->events.on_restored(node->user);
}

static int on_snapshot_write(void *user, uint8_t **ret, size_t *ret_len) {
    struct nl_raft_node *node = user;
    return nl_fsm_snapshot_write(&node->fsm, ret, ret_len);
}

static void on_snapshot_load(void *user, const uint8_t *data, size_t len) {
    struct nl_raft_node *node = user;
    nl_fsm_snapshot_load(&node->fsm, data, len);
}

static void on_watch(uv_timer_t *timer) {
    struct nl_raft_node *node = timer->data;
    nl_guard_watch(&node->guard);
    nl_side_keep_open(&node->raft, &node->guard);
}

// ---- open --------------------------------------------------------------------

static int by_id(const void *a, const void *b) {
    uint64_t x = ((const struct raft_server *)a)->id, y = ((const struct raft_server *)b)->id;
    return (x > y) - (x < y);
}

// Every node of a new cluster writes this as its first entry: it must come out the same
// everywhere, whatever the order of the settings.
static int bootstrap(struct nl_raft_node *node) {
    struct raft_configuration conf;
    int rv = 0;
    raft_configuration_init(&conf);
    for (size_t i = 0; rv == 0 && i < node->options.n_members; i++) {
        const struct nl_raft_member *m = &node->options.members[i];
        rv = raft_configuration_add(&conf, m->id, m->address, RAFT_VOTER);
    }
    if (rv == 0) {
        qsort(conf.servers, conf.n, sizeof *conf.servers, by_id);
        rv = raft_bootstrap(&node->raft, &conf);
    }
    raft_configuration_close(&conf);
    return rv;
}

// As long as no member was added or removed the settings name them all: one that the log doesn't
// know would stand alone for good. Addresses may change, and one that is gone for good may be left
// out. Later the log has the names, too, and the settings only say whom to ask first.
static int check_members(struct nl_raft_node *node, char *error_text, size_t error_size) {
    const struct nl_raft_options *o = &node->options;
    struct nl_raft_servers servers;
    int rv = nl_servers_read(&node->raft, &servers);
    for (size_t i = 0; rv == NL_OK && !servers.named && servers.n > 0 && i < o->n_members; i++) {
        // A higher id may be that of one that was added while this node was away: its log will
        // tell.
        if (o->members[i].id <= raft_last_index(&node->raft) &&
            nl_servers_find(&node->raft, o->members[i].id) == NULL) {
            snprintf(error_text, error_size,
                     "members has a node %llu, which this cluster doesn't know: take it out, and "
                     "add it with `nodelink node add`",
                     (unsigned long long)o->members[i].id);
            rv = NL_EINVAL;
        }
    }
    nl_raft_servers_free(&servers);
    return rv;
}

static int error_of(int rv) {
    switch (rv) {
        case RAFT_NOMEM:
            return NL_ENOMEM;
        case RAFT_CORRUPT:
        case RAFT_MALFORMED:
            return NL_ECORRUPT;
        case RAFT_NAMETOOLONG:
        case RAFT_DUPLICATEID:
        case RAFT_DUPLICATEADDRESS:
        case RAFT_BADID:
            return NL_EINVAL;
        default:
            return NL_EIO;
    }
}

static void configure(struct nl_raft_node *node) {
    struct raft *raft = &node->raft;
    const struct nl_raft_options *o = &node->options;
    unsigned seed;
    nl_random_bytes(&seed, sizeof seed);
    raft_seed(raft, seed);
    raft_set_heartbeat_timeout(raft, o->heartbeat_ms);
    raft_set_election_timeout(raft, o->election_timeout_ms);
    raft_set_pre_vote(raft, true);
    raft_set_install_snapshot_timeout(raft, INSTALL_SNAPSHOT_MS);
    raft_set_max_inflight_entries(raft, INFLIGHT_ENTRIES);
    // The default refuses entries while no prepared segment is at hand, and a node that wins an
    // election just then dies of an assertion (its own barrier is refused). Room on the disk is
    // watched by cluster.c.
    raft_set_capacity_threshold(raft, 0);
    raft_set_snapshot_threshold(raft, o->snapshot_threshold);
    raft_set_snapshot_trailing(raft, o->snapshot_trailing);
    if (getenv("LIBRAFT_TRACE") == NULL) {
        raft->tracer = NULL;  // it would format every message and then drop the text
    }
}

static int init_io(struct nl_raft_node *node) {
    static const struct nl_guard_hooks hooks = {.stepped = on_stepped,
                                                .fatal = on_fatal,
                                                .side = on_side,
                                                .side_lost = on_side_lost,
                                                .snapshot_write = on_snapshot_write,
                                                .snapshot_load = on_snapshot_load};
    struct nl_guard_hooks own = hooks;
    struct raft_io *inner = &node->guard.inner;
    int rv = raft_uv_init(inner, node->options.loop, node->options.dir,
                          nl_transport_raft(node->transport));
    if (rv != 0) {
        return rv;
    }
    raft_uv_set_auto_recovery(inner, false);
    raft_uv_set_connect_retry_delay(inner, CONNECT_RETRY_MS);
    raft_uv_set_disk_retry(inner, DISK_RETRY_MS);
    if (getenv("LIBRAFT_TRACE") == NULL) {
        raft_uv_set_tracer(inner, NULL);
    }
    own.user = node;
    node->guard.mark.fd = -1;
    nl_guard_init(&node->guard, node->options.loop, &own);
    return 0;
}

static void init_fsm(struct nl_raft_node *node) {
    node->fsm.instance = &node->raft;
    node->fsm.state = node->options.state;
    node->fsm.on_effect = on_effect;
    node->fsm.on_restored = on_restored;
    node->fsm.on_fatal = on_fatal;
    node->fsm.user = node;
    node->fsm.reaper = &node->guard.reaper;
    nl_fsm_init(&node->fsm);
}

static const char *own_address(const struct nl_raft_options *options) {
    for (size_t i = 0; i < options->n_members; i++) {
        if (options->members[i].id == options->id) {
            return options->members[i].address;
        }
    }
    return NULL;
}

static void node_free(struct nl_raft_node *node) {
    nl_transport_free(node->transport);
    nl_fsm_close(&node->fsm);
    free(node);
}

static void free_abandoned(void *user) {
    node_free(user);
}

// A log that ends before what was known to be stored has lost its end: libraft took damage for a
// write that was cut off.
static int check_mark(struct nl_raft_node *node, uint64_t last) {
    struct raft *raft = &node->raft;
    uint64_t stored = node->guard.mark.index;
    if (last >= stored) {
        return 0;
    }
    snprintf(raft->errmsg, sizeof raft->errmsg,
             "the log ends at entry %llu, but entry %llu was stored: it is damaged",
             (unsigned long long)last, (unsigned long long)stored);
    return RAFT_CORRUPT;
}

static int raft_code(int rv) {
    return rv == NL_OK         ? 0
           : rv == NL_ECORRUPT ? RAFT_CORRUPT
           : rv == NL_ENOMEM   ? RAFT_NOMEM
                               : RAFT_IOERR;
}

// Before libraft loads the segments, because it changes them while it does.
static int check_segments(struct nl_raft_node *node) {
    struct raft *raft = &node->raft;
    uint64_t last = 0;
    int rv = nl_segments_last(node->options.dir, &last, raft->errmsg, sizeof raft->errmsg);
    return rv == NL_OK ? check_mark(node, last) : raft_code(rv);
}

// A crash while a leader's snapshot took the place of the log may leave both, or parts.
static int finish_install(struct nl_raft_node *node) {
    struct nl_mark *mark = &node->guard.mark;
    struct raft *raft = &node->raft;
    if (mark->install_index == 0) {
        return 0;
    }
    nl_log(NL_LOG_INFO, "raft", "a snapshot was being installed", "index",
           nl_log_u64(mark->install_index).s, "term", nl_log_u64(mark->install_term).s, NULL);
    int rv = nl_segments_finish_install(node->options.dir, mark->install_index, mark->install_term,
                                        raft->errmsg, sizeof raft->errmsg);
    return raft_code(rv == NL_OK ? nl_mark_install_end(mark) : rv);
}

// The same while the end of the log was cut off.
static int finish_cut(struct nl_raft_node *node) {
    struct nl_mark *mark = &node->guard.mark;
    struct raft *raft = &node->raft;
    if (mark->cut_index == 0) {
        return 0;
    }
    nl_log(NL_LOG_INFO, "raft", "the end of the log was being cut off", "from",
           nl_log_u64(mark->cut_index).s, NULL);
    int rv = nl_segments_finish_cut(node->options.dir, raft->errmsg, sizeof raft->errmsg);
    return raft_code(rv == NL_OK ? nl_mark_cut_end(mark) : rv);
}

static int open_mark(struct nl_raft_node *node) {
    int rv =
        NL_FAILPOINT("start.mark") ? NL_EIO : nl_mark_open(&node->guard.mark, node->options.dir);
    if (rv != NL_OK) {
        snprintf(node->raft.errmsg, sizeof node->raft.errmsg, "file \"stored\": %s",
                 nl_strerror(rv));
    }
    return raft_code(rv);
}

static int start(struct nl_raft_node *node, const char **ret_step) {
    int rv = 0;
    configure(node);
    if (node->options.bootstrap) {
        *ret_step = "can't write the first configuration";
        rv = bootstrap(node);
    }
    if (rv == 0) {
        *ret_step = "can't load the log";
        rv = open_mark(node);
    }
    rv = rv == 0 ? finish_install(node) : rv;
    rv = rv == 0 ? finish_cut(node) : rv;
    rv = rv == 0 ? check_segments(node) : rv;
    if (rv == 0 && NL_FAILPOINT("start.load")) {
        rv = RAFT_IOERR;
    }
    rv = rv == 0 ? raft_start(&node->raft) : rv;
    if (rv == 0 && NL_FAILPOINT("start.loaded")) {
        rv = RAFT_CORRUPT;
    }
    return rv == 0 ? check_mark(node, raft_last_index(&node->raft)) : rv;
}

static void report(const struct nl_raft_node *node, const char *step, const char *said, int rv,
                   char *error_text, size_t error_size) {
    snprintf(error_text, error_size, "%s: %s: %s: %s", node->options.dir, step, raft_strerror(rv),
             said);
}

static int open_transport(struct nl_raft_node *node, char *error_text, size_t error_size) {
    const struct nl_raft_options *o = &node->options;
    struct nl_transport_options options = {
        .loop = o->loop,
        .cluster_name = o->cluster_name,
        .id = o->id,
        .listen_address = o->listen_address,
        .members = o->members,
        .n_members = o->n_members,
        .by_id = o->joins,
        .directory = o->directory,
        .secret = o->secret,
        .secret_len = o->secret_len,
        .tls = o->tls,
        .on_disconnected = on_disconnected,
        .on_refused = on_refused,
        .accepts = accepts,
        .user = node,
    };
    return nl_transport_new(&options, &node->transport, error_text, error_size);
}

// After a failure only the transport has handles.
static int init(struct nl_raft_node *node, char *error_text, size_t error_size) {
    const char *step = "can't open the log";
    init_fsm(node);
    nl_segments_drop_cache(node->options.dir);
    int rv = NL_FAILPOINT("start.raft_io") ? RAFT_NOMEM : init_io(node);
    if (rv != 0) {
        report(node, step, node->guard.inner.errmsg, rv, error_text, error_size);
        return rv;
    }
    rv = raft_init(&node->raft, &node->guard.io, &node->fsm.raft, node->options.id,
                   own_address(&node->options));
    if (rv != 0) {
        report(node, step, node->raft.errmsg, rv, error_text, error_size);
        raft_uv_close(&node->guard.inner);
    }
    return rv;
}

static void start_timers(struct nl_raft_node *node) {
    uv_timer_init(node->options.loop, &node->watch);
    uv_timer_init(node->options.loop, &node->push);
    uv_timer_init(node->options.loop, &node->stand);
    node->watch.data = node->push.data = node->stand.data = node;
    node->timers = 3;
    uv_timer_start(&node->watch, on_watch, WATCH_MS, WATCH_MS);
}

int nl_raft_open(const struct nl_raft_options *options, const struct nl_raft_events *events,
                 void *user, struct nl_raft_node **ret, char *error_text, size_t error_size) {
    const char *step = "";
    struct nl_raft_node *node = calloc(1, sizeof *node);
    if (node == NULL) {
        snprintf(error_text, error_size, "no memory");
        return NL_ENOMEM;
    }
    node->options = *options;
    node->events = *events;
    node->user = user;
    node->room = UINT64_MAX;
    int rv = open_transport(node, error_text, error_size);
    if (rv != NL_OK) {
        free(node);
        return rv;
    }
    rv = init(node, error_text, error_size);
    if (rv != 0) {
        nl_transport_abandon(node->transport, free_abandoned, node);
        return error_of(rv);
    }
    start_timers(node);
    rv = start(node, &step);
    if (rv != 0) {
        report(node, step, raft_errmsg(&node->raft), rv, error_text, error_size);
        nl_raft_close(node, NULL, NULL);
        return error_of(rv);
    }
    rv = check_members(node, error_text, error_size);
    if (rv != NL_OK) {
        nl_raft_close(node, NULL, NULL);
        return rv;
    }
    node->fsm.started = true;
    node->options.members = NULL;
    node->options.n_members = 0;
    node->servers_mark = nl_servers_mark(&node->raft);
    node->guard.needs_trust = events->accepts != NULL;
    node->guard.held = options->joins && node->raft.configuration.n == 0;
    *ret = node;
    return NL_OK;
}

// ---- close -------------------------------------------------------------------

static void maybe_closed(struct nl_raft_node *node) {
    if (node->timers > 0 || !node->raft_closed) {
        return;
    }
    void (*closed)(void *) = node->closed;
    void *user = node->closed_user;
    raft_uv_close(&node->guard.inner);
    nl_mark_close(&node->guard.mark);
    node_free(node);
    if (closed != NULL) {
        closed(user);
    }
}

static void on_timer_closed(uv_handle_t *handle) {
    struct nl_raft_node *node = handle->data;
    node->timers--;
    maybe_closed(node);
}

static void on_raft_closed(struct raft *raft) {
    struct nl_raft_node *node = (void *)((char *)raft - offsetof(struct nl_raft_node, raft));
    node->raft_closed = true;
    maybe_closed(node);
}

void nl_raft_close(struct nl_raft_node *node, void (*done)(void *user), void *user) {
    node->closed = done;
    node->closed_user = user;
    uv_close((uv_handle_t *)&node->watch, on_timer_closed);
    uv_close((uv_handle_t *)&node->push, on_timer_closed);
    uv_close((uv_handle_t *)&node->stand, on_timer_closed);
    raft_close(&node->raft, on_raft_closed);
}

bool nl_raft_send_side(struct nl_raft_node *node, uint64_t to, const void *data, size_t len) {
    return nl_side_send(&node->raft, &node->guard, to, data, len);
}

void nl_raft_hold_back(struct nl_raft_node *node, bool late, bool takes_none) {
    node->guard.elect.late = late;
    node->guard.elect.takes_none = takes_none;
}

void nl_raft_ping_answered(struct nl_raft_node *node, uint64_t id, uint64_t boot,
                           uint64_t trip_ms) {
    struct nl_guard *g = &node->guard;
    struct nl_guard_peer *peer = nl_guard_peer(g, id);
    if (g->closing || peer == NULL) {
        return;
    }
    raft_time now = g->inner.time(&g->inner);
    nl_elect_ping_answered(&g->elect, &peer->elect, id, boot, trip_ms, now);
    g->elect.round_trip_ms = 0;
    for (unsigned i = 0; i < g->n_peers; i++) {
        const struct raft_server *server = nl_servers_find(&node->raft, g->peers[i].id);
        unsigned ms = nl_elect_round_trip_ms(&g->peers[i].elect, &node->raft, now);
        if (server != NULL && server->role == RAFT_VOTER && server->id != g->elect.leader &&
            ms > g->elect.round_trip_ms) {
            g->elect.round_trip_ms = ms;
        }
    }
}

void nl_raft_room(struct nl_raft_node *node, uint64_t bytes) {
    node->room = bytes;
    node->room_log_bytes = node->guard.log_bytes;
}

void nl_raft_want_snapshot(struct nl_raft_node *node, uint64_t index) {
    node->wanted_snapshot = index > node->wanted_snapshot ? index : node->wanted_snapshot;
    bound_log(node);
}

uint64_t nl_raft_snapshot_index(const struct nl_raft_node *node) {
    return node->guard.snapshot_index;
}

// A snapshot also closes the open segments, and new ones replace them.
uint64_t nl_raft_snapshot_space(const struct nl_raft_node *node) {
    return node->guard.base_bytes + node->guard.log_bytes + LOG_BYTES_MIN;
}

void nl_raft_hurry(struct nl_raft_node *node, uint64_t id) {
    nl_push_hurry(&node->guard, id);
}

// ---- requests ------------------------------------------------------------------

static bool takes_entries(struct nl_raft_node *node) {
    return raft_state(&node->raft) == RAFT_LEADER && raft_transferee(&node->raft) == 0;
}

static void request_done(struct request *request, int status) {
    nl_raft_done done = request->done;
    void *user = request->user;
    free(request);
    done(user, status == 0 ? NL_OK : NL_EUNKNOWN);
}

static void on_applied(struct raft_apply *req, int status, void *result) {
    (void)result;
    struct request *request = req->data;
    if (status == 0) {
        nl_metrics_observe(&request->node->commit_times, nl_clock_mono_us() - request->start_us);
    }
    request_done(request, status);
}

static void on_barrier(struct raft_barrier *req, int status) {
    request_done(req->data, status);
}

static struct request *request_new(nl_raft_done done, void *user) {
    struct request *request = calloc(1, sizeof *request);
    if (request != NULL) {
        request->done = done;
        request->user = user;
    }
    return request;
}

// What libraft refuses although it leads is lack of memory. It has then freed or kept the entry,
// depending on where it failed, so the node can't go on.
static int refused(struct nl_raft_node *node, struct request *request, int rv) {
    free(request);
    if (rv != RAFT_NOTLEADER) {
        node->events.on_fatal(node->user, NL_ENOMEM, raft_strerror(rv));
    }
    return NL_ENOTLEADER;
}

int nl_raft_append(struct nl_raft_node *node, struct nl_frame *frame, nl_raft_done done,
                   void *user) {
    struct raft_buffer buf;
    uint8_t *data;
    if (!takes_entries(node)) {
        return NL_ENOTLEADER;
    }
    struct request *request = request_new(done, user);
    if (request == NULL) {
        return NL_ENOMEM;
    }
    int rv = nl_frame_finish(frame, &data, &buf.len);
    if (rv != NL_OK) {
        free(request);
        return rv;
    }
    buf.base = data;
    request->node = node;
    request->start_us = nl_clock_mono_us();
    request->apply.data = request;
    nl_guard_hold_appends(&node->guard);
    rv = raft_apply(&node->raft, &request->apply, &buf, 1, on_applied);
    nl_guard_release_appends(&node->guard);
    if (rv == RAFT_NOTLEADER) {
        free(data);
    }
    return rv == 0 ? NL_OK : refused(node, request, rv);
}

int nl_raft_barrier(struct nl_raft_node *node, nl_raft_done done, void *user) {
    if (!takes_entries(node)) {
        return NL_ENOTLEADER;
    }
    struct request *request = request_new(done, user);
    if (request == NULL) {
        return NL_ENOMEM;
    }
    request->barrier.data = request;
    nl_guard_hold_appends(&node->guard);
    int rv = raft_barrier(&node->raft, &request->barrier, on_barrier);
    nl_guard_release_appends(&node->guard);
    return rv == 0 ? NL_OK : refused(node, request, rv);
}

static void on_transferred(struct raft_transfer *req) {
    struct nl_raft_node *node = req->data;
    nl_raft_done done = node->transfer_done;
    node->transfer_done = NULL;
    done(node->transfer_user, NL_OK);
}

int nl_raft_transfer(struct nl_raft_node *node, uint64_t id, nl_raft_done done, void *user) {
    if (node->transfer_done != NULL) {
        return NL_EAGAIN;
    }
    if (!takes_entries(node)) {
        return NL_ENOTLEADER;
    }
    node->transfer.data = node;
    node->transfer_done = done;
    node->transfer_user = user;
    int rv = raft_transfer(&node->raft, &node->transfer, id, on_transferred);
    if (rv != 0) {
        node->transfer_done = NULL;
        return rv == RAFT_NOTLEADER ? NL_ENOTLEADER : NL_EINVAL;
    }
    return NL_OK;
}

int nl_raft_change(struct nl_raft_node *node, const struct nl_members_one *list, size_t n) {
    nl_guard_hold_appends(&node->guard);
    int rv = nl_servers_change(&node->raft, list, n);
    nl_guard_release_appends(&node->guard);
    if (rv == NL_ENOMEM) {
        node->events.on_fatal(node->user, NL_ENOMEM, "no memory for a change of the members");
    }
    return rv;
}

int nl_raft_set_peers(struct nl_raft_node *node, const struct nl_raft_member *members, size_t n,
                      bool by_id, bool settled) {
    struct nl_raft_servers before = {0};
    struct nl_raft_member *list = NULL;
    int rv = settled ? NL_OK : nl_servers_read_before(&node->raft, &before);
    if (rv == NL_OK) {
        list = calloc(n + before.n + 1, sizeof *list);
        rv = list != NULL ? NL_OK : NL_ENOMEM;
    }
    if (rv == NL_OK) {
        memcpy(list, members, n * sizeof *list);
        n = nl_servers_places(&before, list, n);
        rv = nl_transport_set_members(node->transport, list, n, by_id);
    }
    free(list);
    nl_raft_servers_free(&before);
    return rv;
}

void nl_raft_admit(struct nl_raft_node *node) {
    node->guard.held = false;
}

void nl_raft_trust_candidate(struct nl_raft_node *node, uint64_t id) {
    struct nl_guard_peer *peer = nl_guard_peer(&node->guard, id);
    if (peer != NULL) {
        peer->trusted = true;
    }
}

void nl_raft_take_over(struct nl_raft_node *node, uint64_t leader) {
    nl_guard_take_over(&node->guard, leader);
}
