#include "tests/unit/cluster/guarded_server.h"

static struct server *server_of(struct raft_io *io) {
    return io->impl;
}

// ---- the backend ---------------------------------------------------------------

static int io_init(struct raft_io *io, raft_id id, const char *address) {
    (void)io, (void)id, (void)address;
    return 0;
}

static void io_close(struct raft_io *io, raft_io_close_cb cb) {
    cb(io);
}

struct raft_snapshot *make_snapshot(const struct server *s) {
    struct raft_snapshot *snapshot = raft_calloc(1, sizeof *snapshot);
    assert_non_null(snapshot);
    snapshot->index = s->snapshot_index;
    snapshot->term = s->term;
    snapshot->configuration_index = 1;
    assert_int_equal(configurationCopy(&s->conf, &snapshot->configuration), 0);
    snapshot->n_bufs = 1;
    snapshot->bufs = raft_calloc(1, sizeof *snapshot->bufs);
    assert_non_null(snapshot->bufs);
    snapshot->bufs[0] = (struct raft_buffer){raft_malloc(8), 8};
    return snapshot;
}

static void fill_entry(const struct server *s, raft_index index, struct raft_entry *entry) {
    *entry = (struct raft_entry){.term = s->term, .type = RAFT_COMMAND};
    if (index == 1) {
        entry->type = RAFT_CHANGE;
        assert_int_equal(configurationEncode(&s->conf, &entry->buf), 0);
    } else {
        size_t len = s->entry_bytes != 0 ? s->entry_bytes : 8;
        entry->buf = (struct raft_buffer){raft_calloc(1, len), len};
    }
    entry->batch = entry->buf.base;
}

static int io_load(struct raft_io *io, raft_term *term, raft_id *voted_for,
                   struct raft_snapshot **snapshot, raft_index *start_index,
                   struct raft_entry *entries[], size_t *n_entries) {
    const struct server *s = server_of(io);
    *term = s->term;
    *voted_for = 0;
    *snapshot = s->snapshot_index > 0 ? make_snapshot(s) : NULL;
    *start_index = s->first;
    *n_entries = (size_t)(s->last - s->first + 1);
    *entries = raft_calloc(*n_entries, sizeof **entries);
    assert_non_null(*entries);
    for (size_t i = 0; i < *n_entries; i++) {
        fill_entry(s, s->first + i, &(*entries)[i]);
    }
    return 0;
}

static int io_start(struct raft_io *io, unsigned msecs, raft_io_tick_cb tick,
                    raft_io_recv_cb recv) {
    (void)msecs;
    server_of(io)->tick = tick;
    server_of(io)->recv = recv;
    return 0;
}

static int io_set(struct raft_io *io, unsigned long long value) {
    (void)io, (void)value;
    return 0;
}

static int io_send(struct raft_io *io, struct raft_io_send *req, const struct raft_message *message,
                   raft_io_send_cb cb) {
    struct server *s = server_of(io);
    assert_true(s->n_sent < SENT_MAX);
    s->sent[s->n_sent++] = *message;
    if (message->type == RAFT_INSTALL_SNAPSHOT) {
        s->snapshot_send = req;
        s->snapshot_sent = cb;
        return 0;
    }
    cb(req, 0);
    return 0;
}

static int io_append(struct raft_io *io, struct raft_io_append *req,
                     const struct raft_entry entries[], unsigned n, raft_io_append_cb cb) {
    struct server *s = server_of(io);
    (void)entries, (void)n;
    assert_true(s->n_appends < APPENDS_MAX);
    s->appends[s->n_appends] = req;
    s->append_cbs[s->n_appends++] = cb;
    return 0;
}

static int io_snapshot_get(struct raft_io *io, struct raft_io_snapshot_get *req,
                           raft_io_snapshot_get_cb cb) {
    server_of(io)->get = req;
    server_of(io)->get_cb = cb;
    server_of(io)->n_gets++;
    return 0;
}

static raft_time io_time(struct raft_io *io) {
    return server_of(io)->now;
}

static int io_random(struct raft_io *io, int min, int max) {
    (void)io, (void)max;
    return min;
}

static int restore(struct raft_fsm *fsm, struct raft_buffer *buf) {
    (void)fsm;
    raft_free(buf->base);
    return 0;
}

static int apply(struct raft_fsm *fsm, const struct raft_buffer *buf, void **result) {
    (void)fsm, (void)buf;
    *result = NULL;
    return 0;
}

// ---- a server ------------------------------------------------------------------

static void stepped(void *user) {
    struct server *s = user;
    s->steps++;
}

// Counts fatal errors. Unlike the production callback, this one returns.
static void fatal(void *user, int cause, const char *why) {
    (void)cause;
    struct server *s = user;
    if (!s->may_stop) {
        fail_msg("%s", why);
    }
    s->fatals++;
}

void server_open(struct server *s, raft_id id) {
    const struct nl_guard_hooks hooks = {.user = s, .stepped = stepped, .fatal = fatal};
    struct raft_io *io = &s->guard.inner;
    raft_configuration_init(&s->conf);
    assert_int_equal(raft_configuration_add(&s->conf, 1, "1", RAFT_VOTER), 0);
    assert_int_equal(raft_configuration_add(&s->conf, 2, "2", RAFT_VOTER), 0);
    assert_int_equal(raft_configuration_add(&s->conf, 3, "3", RAFT_VOTER), 0);
    *io = (struct raft_io){.version = 2,
                           .capacity = UINT16_MAX,
                           .impl = s,
                           .init = io_init,
                           .close = io_close,
                           .load = io_load,
                           .start = io_start,
                           .set_term = io_set,
                           .set_vote = io_set,
                           .truncate = io_set,
                           .send = io_send,
                           .append = io_append,
                           .snapshot_get = io_snapshot_get,
                           .time = io_time,
                           .random = io_random};
    s->fsm = (struct raft_fsm){.version = 1, .apply = apply, .restore = restore};
    s->guard.mark.fd = -1;
    nl_guard_init(&s->guard, uv_default_loop(), &hooks);
    assert_int_equal(raft_init(&s->raft, &s->guard.io, &s->fsm, id, id == 1 ? "1" : "2"), 0);
    raft_set_heartbeat_timeout(&s->raft, HEARTBEAT_MS);
    raft_set_election_timeout(&s->raft, ELECTION_MS);
    raft_set_snapshot_threshold(&s->raft, 1000000);
    assert_int_equal(raft_start(&s->raft), 0);
}

void server_close(struct server *s) {
    raft_close(&s->raft, NULL);
    uv_run(uv_default_loop(), UV_RUN_DEFAULT);  // a sent snapshot's bytes are freed by a worker
    raft_configuration_close(&s->conf);
}

void deliver(struct server *s, struct raft_message message, raft_id from) {
    message.server_id = from;
    message.server_address = from == 1 ? "1" : from == 2 ? "2" : "3";
    s->recv(&s->guard.inner, &message);
}

const struct raft_append_entries_result *answer(const struct server *s) {
    for (unsigned i = s->n_sent; i > 0; i--) {
        if (s->sent[i - 1].type == RAFT_APPEND_ENTRIES_RESULT) {
            return &s->sent[i - 1].append_entries_result;
        }
    }
    fail_msg("no answer");
    return NULL;
}

void elect(struct server *s) {
    struct raft_message vote = {.type = RAFT_REQUEST_VOTE_RESULT};
    raft_set_pre_vote(&s->raft, false);
    s->now += 3 * ELECTION_MS;
    s->tick(&s->guard.inner);
    vote.request_vote_result.term = s->term + 1;
    vote.request_vote_result.vote_granted = true;
    deliver(s, vote, 3);
    assert_int_equal(raft_state(&s->raft), RAFT_LEADER);
}
