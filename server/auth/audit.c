// Buffers audit lines, writes them in the background, and shares this node's own lines with the
// other nodes.
#include "server/auth/audit.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/clock.h"
#include "common/base/crypto.h"
#include "common/base/err.h"
#include "common/base/log.h"
#include "server/auth/audit_internal.h"

#define PENDING_MAX ((size_t)32 << 20)  // unwritten bytes of each kind of line
// The most bytes of one kind of line that may wait to be sent to the other nodes. Further lines
// stay on this node only.
#define UNSHARED_MAX ((size_t)256 << 10)
// Lines are buffered for GATHER_MS before they are written, or until they total GATHER_BYTES.
enum { GATHER_MS = 100, GATHER_BYTES = 256 * 1024 };
enum { TICK_MS = 1000, SHARE_PAUSE_MS = 100 };

bool nl_audit_is_on(const struct nl_audit *audit) {
    return audit != NULL && audit->server->settings->audit_max > 0;
}

// ---- writing -----------------------------------------------------------------

static void init_line_buffers(struct nl_audit_batch *batch) {
    for (int kind = 0; kind < NL_AUDIT_KINDS; kind++) {
        nl_buf_init(&batch->lines[kind], PENDING_MAX);
    }
}

static void close_line_buffers(struct nl_audit_batch *batch) {
    for (int kind = 0; kind < NL_AUDIT_KINDS; kind++) {
        nl_buf_close(&batch->lines[kind]);
    }
}

static void audit_free(struct nl_audit *audit) {
    close_line_buffers(&audit->pending);
    for (int kind = 0; kind < NL_AUDIT_KINDS; kind++) {
        nl_buf_close(&audit->unshared[kind]);
    }
    nl_buf_close(&audit->held);
    nl_buf_close(&audit->args);
    nl_audit_paths_close(&audit->paths);
    free(audit->refusals);
    free(audit);
}

static void free_if_closed(struct nl_audit *audit) {
    if (audit->timers_open == 0 && !audit->is_writing) {
        if (audit->is_dirty) {
            nl_audit_batch_write(&audit->paths, &audit->pending);
        }
        audit_free(audit);
    }
}

static void write_batch_in_pool(uv_work_t *request) {
    struct nl_audit *audit = request->data;
    audit->error =
        audit->writing.size_max > 0 ? nl_audit_batch_write(&audit->paths, &audit->writing) : 0;
    nl_audit_readings_open(audit->opening, &audit->paths);
}

static void handle_write_result(struct nl_audit *audit) {
    struct nl_audit_position *position = &audit->pending.position;
    memcpy(position->dropped_ms, audit->writing.position.dropped_ms, sizeof position->dropped_ms);
    if (audit->writing.size_max == 0) {
        return;
    }
    if (audit->error == 0) {
        audit->written_ms = audit->writing.position.time_ms;
    } else {
        nl_audit_position_add_gap(position, audit->written_ms, nl_clock_wall_ms(),
                                  NL_AUDIT_GAP_UNWRITTEN);
    }
    if (audit->error != 0 && !audit->failing) {
        nl_log(NL_LOG_ERROR, "audit", "cannot write the audit log; lines are lost on this node",
               "file", audit->paths.current[NL_AUDIT_CHANGES], "why", strerror(audit->error), NULL);
    }
    audit->failing = audit->error != 0;
}

static void start_next_write(struct nl_audit *audit);

static void on_batch_written(uv_work_t *request, int status) {
    struct nl_audit *audit = request->data;
    (void)status;
    audit->is_writing = false;
    handle_write_result(audit);
    close_line_buffers(&audit->writing);
    if (audit->closed) {
        free_if_closed(audit);
        return;
    }
    nl_audit_readings_start(audit->opening, audit->server->loop, &audit->pending.position,
                            nl_audit_is_on(audit));
    if (audit->waiting != NULL) {
        start_next_write(audit);
    } else if (audit->is_dirty) {
        nl_audit_write_soon(audit);
    }
}

// Starts writing the pending lines. It is never called while a Raft log entry is being applied, so
// the stored position covers only whole entries.
static void start_next_write(struct nl_audit *audit) {
    if (audit->is_writing || (!audit->is_dirty && audit->waiting == NULL)) {
        return;
    }
    audit->writing = audit->pending;
    audit->writing.size_max = audit->is_dirty ? audit->pending.size_max : 0;
    init_line_buffers(&audit->pending);
    audit->opening = audit->waiting;
    audit->waiting = NULL;
    audit->is_writing = true;
    audit->is_dirty = false;
    uv_queue_work(audit->server->loop, &audit->work, write_batch_in_pool, on_batch_written);
}

static void share_own_lines(struct nl_audit *audit);

static void on_gather_timeout(uv_timer_t *timer) {
    start_next_write(timer->data);
    share_own_lines(timer->data);
}

void nl_audit_write_soon(struct nl_audit *audit) {
    bool full = audit->pending.lines[NL_AUDIT_CHANGES].len >= GATHER_BYTES;
    audit->is_dirty = true;
    if (nl_audit_is_on(audit)) {
        audit->pending.size_max = audit->server->settings->audit_max;
    }
    if (!audit->is_writing && (full || !uv_is_active((uv_handle_t *)&audit->gather))) {
        uv_timer_start(&audit->gather, on_gather_timeout, full ? 0 : GATHER_MS, 0);
    }
}

void nl_audit_note_lost(struct nl_audit *audit) {
    audit->lost++;
    nl_audit_position_add_gap(&audit->pending.position, audit->written_ms, nl_clock_wall_ms(),
                              NL_AUDIT_GAP_UNWRITTEN);
}

void nl_audit_queue(struct nl_audit *audit, enum nl_audit_kind kind, const void *lines,
                    size_t len) {
    if (len > 0 && nl_buf_append(&audit->pending.lines[kind], lines, len) != NL_OK) {
        nl_audit_note_lost(audit);
    }
    nl_audit_write_soon(audit);
}

void nl_audit_queue_entry(struct nl_audit *audit, enum nl_audit_kind kind,
                          struct nl_audit_stamp *stamp, const struct nl_audit_entry *entry) {
    stamp->lost = audit->lost;
    if (nl_audit_format(&audit->pending.lines[kind], stamp, entry) == NL_OK) {
        audit->lost = 0;
    } else {
        nl_audit_note_lost(audit);
    }
    nl_audit_write_soon(audit);
}

// ---- this node's own lines ---------------------------------------------------

static void on_share_done(void *user, int result, struct nl_outcome outcome, uint64_t index,
                          uint64_t term) {
    struct nl_audit *audit = user;
    (void)index;
    (void)term;
    bool applied = result == NL_OK && outcome.code == NL_OUTCOME_OK;
    audit->is_sharing = false;
    audit->share_after_ms = nl_clock_mono_ms() + (applied ? SHARE_PAUSE_MS : TICK_MS);
    // Drop the lines only if the proposal was applied. Otherwise they are sent again, and readers
    // remove any duplicates by their IDs.
    for (int kind = 0; applied && kind < NL_AUDIT_KINDS; kind++) {
        if (audit->sharing[kind] > 0) {
            nl_buf_consume(&audit->unshared[kind], audit->sharing[kind]);
        }
    }
}

static bool is_single_node_cluster(struct nl_cluster *cluster) {
    const struct nl_cluster_peer_status *first = nl_cluster_peer_next(cluster, 0);
    return first == NULL || nl_cluster_peer_next(cluster, first->id) == NULL;
}

// Sends this node's own audit lines to the other nodes through the Raft log. A Noop command carries
// them, so the state does not change and earlier versions ignore them.
static void share_own_lines(struct nl_audit *audit) {
    struct nl_cluster *cluster = audit->server->cluster;
    Nodelink__V1__AuditLines parts[NL_AUDIT_KINDS], *list[NL_AUDIT_KINDS];
    Nodelink__V1__Noop noop = NODELINK__V1__NOOP__INIT;
    Nodelink__V1__Command command = NODELINK__V1__COMMAND__INIT;
    if (cluster == NULL || audit->is_sharing || nl_clock_mono_ms() < audit->share_after_ms) {
        return;
    }
    for (int kind = 0; kind < NL_AUDIT_KINDS; kind++) {
        const struct nl_buf *lines = &audit->unshared[kind];
        audit->sharing[kind] = lines->len;
        if (lines->len > 0) {
            nodelink__v1__audit_lines__init(&parts[kind]);
            parts[kind].kind = (uint32_t)kind;
            parts[kind].lines = (ProtobufCBinaryData){lines->len, lines->data};
            list[noop.n_audit++] = &parts[kind];
        }
    }
    noop.audit = list;
    command.body_case = NODELINK__V1__COMMAND__BODY_NOOP;
    command.noop = &noop;
    audit->is_sharing = noop.n_audit > 0 && !is_single_node_cluster(cluster) &&
                        nl_cluster_propose(cluster, &command, 0, on_share_done, audit) == NL_OK;
}

static void add_own_line(struct nl_audit *audit, enum nl_audit_kind kind,
                         const struct nl_audit_entry *entry) {
    struct nl_cluster *cluster = audit->server->cluster;
    const struct nl_buf *lines = &audit->pending.lines[kind];
    size_t before = lines->len;
    char id[48];
    uint64_t now_ms = cluster != NULL ? nl_cluster_wall_ms(cluster) : 0;
    snprintf(id, sizeof id, "%s-%" PRIu64, audit->id_prefix, ++audit->id_next);
    nl_audit_queue_entry(
        audit, kind,
        &(struct nl_audit_stamp){.time_ms = now_ms != 0 ? now_ms : nl_clock_wall_ms(),
                                 .id = id,
                                 .node = audit->server->settings->node_name},
        entry);
    if (lines->len > before) {
        nl_buf_append(&audit->unshared[kind], lines->data + before, lines->len - before);
    }
    if (kind == NL_AUDIT_CHANGES) {
        // Send the line immediately, because the change may remove this node from the cluster.
        share_own_lines(audit);
    }
}

static void on_refusal_summary(void *user, const struct nl_audit_entry *entry) {
    if (nl_audit_is_on(user)) {
        add_own_line(user, NL_AUDIT_REFUSALS, entry);
    }
}

void nl_audit_note(struct nl_audit *audit, const struct nl_audit_entry *entry) {
    if (!nl_audit_is_on(audit)) {
        return;
    }
    if (entry->why != NULL || entry->failed) {
        if (nl_audit_refusals_admit(audit->refusals, entry, nl_clock_mono_ms())) {
            add_own_line(audit, NL_AUDIT_REFUSALS, entry);
        }
        return;
    }
    bool is_read =
        entry->is_read || strcmp(entry->verb, "output") == 0 || strcmp(entry->verb, "view") == 0;
    add_own_line(audit, is_read ? NL_AUDIT_READS : NL_AUDIT_CHANGES, entry);
}

// ---- setup and cleanup -------------------------------------------------------

static void on_tick(uv_timer_t *timer) {
    struct nl_audit *audit = timer->data;
    nl_audit_refusals_flush(audit->refusals, nl_clock_mono_ms(), false);
    share_own_lines(audit);
}

static void init_timer(struct nl_audit *audit, uv_timer_t *timer) {
    uv_timer_init(audit->server->loop, timer);
    timer->data = audit;
    audit->timers_open++;
}

struct nl_audit *nl_audit_new(struct nl_server *server) {
    struct nl_audit *audit = calloc(1, sizeof *audit);
    uint8_t random[(sizeof audit->id_prefix - 1) / 2];
    if (audit == NULL) {
        return NULL;
    }
    audit->server = server;
    audit->work.data = audit;
    init_line_buffers(&audit->pending);
    for (int kind = 0; kind < NL_AUDIT_KINDS; kind++) {
        nl_buf_init(&audit->unshared[kind], UNSHARED_MAX);
    }
    nl_buf_init(&audit->held, PENDING_MAX);
    nl_buf_init(&audit->args, 0);
    audit->refusals = nl_audit_refusals_new(on_refusal_summary, audit);
    if (audit->refusals == NULL ||
        nl_audit_paths_init(&audit->paths, server->settings->data_dir) != NL_OK) {
        audit_free(audit);
        return NULL;
    }
    nl_random_bytes(random, sizeof random);
    nl_hex_encode(random, sizeof random, audit->id_prefix);
    nl_audit_position_load(&audit->paths, &audit->pending.position);
    audit->resume_index = audit->pending.position.index;
    audit->resume_ms = audit->pending.position.latest_ms;
    audit->written_ms = audit->pending.position.time_ms;
    init_timer(audit, &audit->gather);
    init_timer(audit, &audit->tick);
    uv_timer_start(&audit->tick, on_tick, TICK_MS, TICK_MS);
    uv_unref((uv_handle_t *)&audit->tick);
    return audit;
}

static void on_timer_closed(uv_handle_t *handle) {
    struct nl_audit *audit = handle->data;
    audit->timers_open--;
    free_if_closed(audit);
}

void nl_audit_close(struct nl_audit *audit) {
    if (audit != NULL) {
        nl_audit_refusals_flush(audit->refusals, 0, true);
        audit->closed = true;  // the server may be freed before the last write ends
        uv_close((uv_handle_t *)&audit->gather, on_timer_closed);
        uv_close((uv_handle_t *)&audit->tick, on_timer_closed);
    }
}

int nl_audit_read(struct nl_audit *audit, const struct nl_audit_query *query, nl_audit_read_cb done,
                  void *user) {
    int rv = nl_audit_reading_add(&audit->waiting, query, audit->server->settings->node_name, done,
                                  user);
    if (rv == NL_OK) {
        nl_audit_refusals_flush(audit->refusals, 0, true);
        start_next_write(audit);
    }
    return rv;
}
