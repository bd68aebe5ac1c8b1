#include "server/uploads/deliveries.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <uthash.h>

#include "cluster/state/orphans.h"
#include "common/base/clock.h"
#include "common/base/err.h"
#include "common/base/log.h"
#include "common/base/text.h"
#include "common/proto/messages.h"
#include "common/proto/orphan_input.h"
#include "server/agents/sessions.h"
#include "server/uploads/uploads.h"

enum { SEEK_MS = 50 };

#define INCOMPLETE_INPUT "its standard input was incomplete when its agent was lost"

// Sends an upload to one task's standard input. A delivery waits until the agent's stream is ready,
// and then sends until it ends. If the stream is lost, the delivery waits again.
//
// For an orphan, the delivery first asks the agent whether any input is missing. If so, it sends
// the rest of the upload. Input that a client streamed cannot be completed, so that orphan is
// cancelled.
struct delivery {
    struct nl_deliveries *owner;
    char *task_id;                 // owned
    struct nl_defer_item turn;     // schedules another check of the task
    struct nl_agent_input *input;  // NULL until the agent's stream is ready
    struct nl_upload_reader *reader;
    uint64_t sent, limit;
    struct nl_window window;
    uint64_t read_at;  // offset of the requested piece
    bool known;        // the agent has reported how many bytes it already has
    bool reading;      // a read is in progress
    bool full;         // the agent's stream has no room
    bool ended;        // all data was sent
    bool probed;       // the agent has answered the probe for an orphan
    UT_hash_handle hh;
};

struct nl_deliveries {
    struct nl_server *server;
    struct delivery *all;  // by task id
    size_t proposals;
    bool stopped;
    uv_timer_t timer;  // runs while any delivery waits for its agent's stream
};

// ---- end -------------------------------------------------------------------

static void free_delivery(struct delivery *d) {
    nl_defer_cancel(&d->owner->server->defer, &d->turn);
    nl_agent_input_close(d->input);
    nl_window_close(&d->window);
    nl_upload_close(d->reader);
    HASH_DEL(d->owner->all, d);
    free(d->task_id);
    free(d);
}

static void on_cancelled(void *user, int result, struct nl_outcome outcome, uint64_t index,
                         uint64_t term) {
    struct nl_deliveries *deliveries = user;
    // If the cancel fails, the agent still ends the task, because no client is attached to it.
    (void)result;
    (void)outcome;
    (void)index;
    (void)term;
    deliveries->proposals--;
}

// The input cannot be delivered completely, so cancel the task with the reason.
static void cancel_undeliverable_task(struct delivery *d, const char *why) {
    struct nl_deliveries *deliveries = d->owner;
    struct nl_cluster *cluster = deliveries->server->cluster;
    nl_log(NL_LOG_WARN, "files", "can't deliver a task's input", "task", d->task_id, "why", why,
           NULL);
    Nodelink__V1__TaskCancelRequest m = NODELINK__V1__TASK_CANCEL_REQUEST__INIT;
    m.task_id = d->task_id;
    m.reason = nl_message_text(why);
    Nodelink__V1__Command command = NODELINK__V1__COMMAND__INIT;
    command.body_case = NODELINK__V1__COMMAND__BODY_TASK_CANCEL;
    command.task_cancel = &m;
    if (cluster != NULL &&
        nl_cluster_propose(cluster, &command, 0, on_cancelled, deliveries) == NL_OK) {
        deliveries->proposals++;
    }
    free_delivery(d);
}

// ---- sending ---------------------------------------------------------------

static void read_next_piece(struct delivery *d) {
    if (d->known && !d->reading && !d->full && !d->ended && d->sent < d->limit) {
        uint64_t room = d->limit - d->sent;
        d->reading = true;
        d->read_at = d->sent;
        nl_upload_read(d->reader, d->sent,
                       room < NL_UPLOAD_PIECE_MAX ? (size_t)room : NL_UPLOAD_PIECE_MAX);
    }
}

// Sends a piece of the upload to the agent. If the agent's queue is full, the piece is dropped and
// read again later, so that a slow agent uses no memory on this node.
static void on_upload_data(void *user, const uint8_t *data, size_t len, bool end) {
    struct delivery *d = user;
    d->reading = false;
    if (d->input == NULL || !d->known || d->sent != d->read_at) {
        read_next_piece(d);  // discard data that was read for an earlier agent stream
        return;
    }
    Nodelink__V1__InputData piece = NODELINK__V1__INPUT_DATA__INIT;
    piece.offset = d->sent;
    piece.data = (ProtobufCBinaryData){len, (uint8_t *)(uintptr_t)data};
    piece.end = end;
    int rv = nl_agent_input_send(d->input, &piece);
    if (rv == NL_OK) {
        d->sent += len;
        d->ended = end;
        read_next_piece(d);
    } else {
        d->full = rv == NL_EFULL;
    }
}

static void on_upload_broken(void *user, const char *why) {
    struct delivery *d = user;
    char text[400];
    if (d->probed) {
        nl_text_format(text, sizeof text, INCOMPLETE_INPUT ": %s", why);
        why = text;
    }
    cancel_undeliverable_task(d, why);
}

static void on_agent_writable(void *user) {
    struct delivery *d = user;
    d->full = false;
    read_next_piece(d);
}

static void reopen_input(struct delivery *d) {
    nl_agent_input_close(d->input);
    nl_window_close(&d->window);
    d->input = NULL;
    d->known = false;
    nl_defer_post(&d->owner->server->defer, &d->turn);
}

static void on_probe_answered(void *user, const Nodelink__V1__InputTaken *taken) {
    struct delivery *d = user;
    if (taken->end == NODELINK__V1__INPUT_TAKEN__END__CLOSED) {
        nl_log(NL_LOG_INFO, "files", "an orphan needs no more input", "task", d->task_id, NULL);
        return;
    }
    if (taken->end == NODELINK__V1__INPUT_TAKEN__END__OPEN) {
        free_delivery(d);  // an outdated agent; it stops an orphan without a client by itself
        return;
    }
    d->probed = taken->end != NODELINK__V1__INPUT_TAKEN__END__AWAY;
    reopen_input(d);
}

static void on_input_acknowledged(void *user, const Nodelink__V1__InputTaken *taken) {
    struct delivery *d = user;
    switch (taken->end) {
        case NODELINK__V1__INPUT_TAKEN__END__OPEN:
            break;
        case NODELINK__V1__INPUT_TAKEN__END__REFUSED:
            cancel_undeliverable_task(d, taken->message);
            return;
        case NODELINK__V1__INPUT_TAKEN__END__AWAY:
            d->probed = false;
            reopen_input(d);
            return;
        default:  // the task takes no more input and will end
            d->ended = true;
            return;
    }
    if (!d->known) {
        d->known = true;
        d->sent = taken->taken;
    }
    d->limit = nl_window_restrict(&d->window, &d->owner->server->windows, taken->taken,
                                  taken->limit, nl_clock_mono_ms());
    read_next_piece(d);
}

// ---- finding the agent's stream --------------------------------------------

static bool needs_delivery(const struct nl_server *server, const struct nl_task *task) {
    if (!nl_task_is_terminal(task->state)) {
        return task->spec->upload[0] != '\0' && task->state != NL_TASK_PENDING;
    }
    return server->settings->leave_orphans && !task->cancel_requested &&
           nl_task_late_mark(nl_cluster_state(server->cluster), task) == NL_RUN_BEGUN;
}

static bool needs_probe(const struct delivery *d, const struct nl_task *task) {
    return nl_task_is_terminal(task->state) && !d->probed;
}

// Returns the agent's session if this node must deliver the task's input.
static struct nl_session *find_agent_session(const struct nl_deliveries *deliveries,
                                             const struct nl_task *task, bool *ret_ours) {
    struct nl_server *server = deliveries->server;
    const struct nl_agent *agent =
        nl_state_agent(nl_cluster_state(server->cluster), task->spec->agent_id);
    *ret_ours = needs_delivery(server, task) && agent != NULL &&
                agent->connection == NL_AGENT_CONNECTED &&
                agent->owner == nl_cluster_id(server->cluster);
    return *ret_ours ? nl_sessions_find(server->sessions, agent->id, agent->epoch) : NULL;
}

static void open_input(struct delivery *d, const struct nl_task *task, struct nl_session *session) {
    static const struct nl_agent_input_events events = {.on_taken = on_input_acknowledged,
                                                        .on_room = on_agent_writable};
    static const struct nl_agent_input_events probe_events = {.on_taken = on_probe_answered,
                                                              .on_room = on_agent_writable};
    bool probe = needs_probe(d, task);
    Nodelink__V1__InputOpen open = NODELINK__V1__INPUT_OPEN__INIT;
    open.task_id = d->task_id;
    open.attempt = task->attempt;
    open.writer = probe ? nl_message_text(NL_ORPHAN_INPUT_PROBE) : task->spec->upload;
    open.watch = probe;
    open.who = d->owner->server->settings->node_name;
    d->known = d->full = d->ended = false;
    if (nl_agent_input_open(&session->inputs, &open, probe ? &probe_events : &events, d,
                            &d->input) != NL_OK) {
        d->input = NULL;  // retried later
    }
}

static void on_timer(uv_timer_t *timer);

static void update_delivery(struct delivery *d) {
    static const struct nl_upload_events events = {.on_data = on_upload_data,
                                                   .on_broken = on_upload_broken};
    struct nl_deliveries *deliveries = d->owner;
    struct nl_server *server = deliveries->server;
    const struct nl_task *task = server->cluster != NULL
                                     ? nl_state_task(nl_cluster_state(server->cluster), d->task_id)
                                     : NULL;
    bool ours = false;
    struct nl_session *session = task != NULL ? find_agent_session(deliveries, task, &ours) : NULL;
    if (!ours) {
        free_delivery(d);
        return;
    }
    if (task->spec->upload[0] == '\0' && d->probed) {
        cancel_undeliverable_task(d, INCOMPLETE_INPUT);
        return;
    }
    if (d->reader == NULL && !needs_probe(d, task) &&
        nl_upload_open(server->uploads, task->spec->upload, false, &events, d, &d->reader) !=
            NL_OK) {
        d->reader = NULL;
        cancel_undeliverable_task(d, "the agent's node can't create a file for the upload");
        return;
    }
    if (d->input == NULL && session != NULL) {
        open_input(d, task, session);
    }
    if (d->input == NULL && !uv_is_active((uv_handle_t *)&deliveries->timer)) {
        uv_timer_start(&deliveries->timer, on_timer, SEEK_MS, SEEK_MS);
    }
}

static void on_deferred_update(struct nl_defer_item *item) {
    update_delivery(NL_CONTAINER(item, struct delivery, turn));
}

static void on_timer(uv_timer_t *timer) {
    struct nl_deliveries *deliveries = timer->data;
    struct delivery *d, *next;
    bool seeking = false;
    HASH_ITER (hh, deliveries->all, d, next) {
        if (d->input == NULL) {
            seeking = true;
            update_delivery(d);
        }
    }
    if (!seeking) {
        uv_timer_stop(timer);
    }
}

// ---- changes ---------------------------------------------------------------

// NOLINTNEXTLINE(readability-function-size): uthash's macros are counted, too
static struct delivery *find_delivery(const struct nl_deliveries *deliveries, const char *task_id) {
    struct delivery *d = NULL;
    HASH_FIND_STR(deliveries->all, task_id, d);
    return d;
}

// NOLINTNEXTLINE(readability-function-size): uthash's macros are counted, too
static void insert_delivery(struct nl_deliveries *deliveries, struct delivery *d) {
    HASH_ADD_KEYPTR(hh, deliveries->all, d->task_id, strlen(d->task_id), d);
}

static struct delivery *add_delivery(struct nl_deliveries *deliveries, const char *task_id) {
    struct delivery *d = calloc(1, sizeof *d);
    char *id = strdup(task_id);
    if (d == NULL || id == NULL) {
        free(d);
        free(id);
        // Out of memory. The agent ends the task later, because no client is attached to it.
        return NULL;
    }
    *d = (struct delivery){.owner = deliveries, .task_id = id, .turn = {.run = on_deferred_update}};
    insert_delivery(deliveries, d);
    return d;
}

static void on_task_changed(struct nl_deliveries *deliveries, const struct nl_task *task) {
    bool ours = false;
    bool reads_input = task->spec->upload[0] != '\0' || task->spec->input;
    if (!reads_input || deliveries->stopped || deliveries->server->cluster == NULL) {
        return;
    }
    struct delivery *d = find_delivery(deliveries, task->id);
    find_agent_session(deliveries, task, &ours);
    if (d == NULL && ours) {
        d = add_delivery(deliveries, task->id);
    }
    if (d != NULL && (!ours || d->input == NULL)) {
        nl_defer_post(&deliveries->server->defer, &d->turn);
    }
}

static bool is_input_stored(void *user, const struct nl_task *task) {
    const struct delivery *d = find_delivery(user, task->id);
    if (d == NULL) {  // start again, in case the task's cancellation was lost
        on_task_changed(user, task);
    }
    return d != NULL && d->reader != NULL && nl_upload_is_complete(d->reader);
}

void nl_deliveries_on_effect(struct nl_deliveries *deliveries, const struct nl_effect *effect) {
    if (effect->kind == NL_EFFECT_TASK) {
        nl_uploads_on_task(deliveries->server->uploads, effect->task);
        on_task_changed(deliveries, effect->task);
    }
}

void nl_deliveries_on_restored(struct nl_deliveries *deliveries) {
    struct nl_server *server = deliveries->server;
    const struct nl_session *s = nl_sessions_first(server->sessions);
    struct delivery *d;
    nl_uploads_on_restored(server->uploads);
    for (d = deliveries->all; d != NULL; d = d->hh.next) {
        nl_defer_post(&server->defer, &d->turn);
    }
    for (; s != NULL && server->cluster != NULL; s = s->all_next) {
        const struct nl_state *state = nl_cluster_state(server->cluster);
        const struct nl_agent *agent = nl_state_agent(state, s->agent_id);
        const struct nl_task *task =
            agent != NULL ? nl_state_agent_task_next(state, agent, NULL) : NULL;
        for (; task != NULL; task = nl_state_agent_task_next(state, agent, task)) {
            on_task_changed(deliveries, task);
        }
    }
}

// ---- setup and cleanup -----------------------------------------------------

struct nl_deliveries *nl_deliveries_new(struct nl_server *server) {
    struct nl_deliveries *deliveries = calloc(1, sizeof *deliveries);
    if (deliveries != NULL) {
        deliveries->server = server;
        uv_timer_init(server->loop, &deliveries->timer);
        deliveries->timer.data = deliveries;
        *nl_sessions_input_check(server->sessions) =
            (struct nl_input_check){.is_stored = is_input_stored, .user = deliveries};
    }
    return deliveries;
}

void nl_deliveries_stop(struct nl_deliveries *deliveries) {
    struct delivery *d, *next;
    if (deliveries == NULL) {
        return;
    }
    deliveries->stopped = true;
    uv_timer_stop(&deliveries->timer);
    HASH_ITER (hh, deliveries->all, d, next) {
        free_delivery(d);
    }
}

bool nl_deliveries_idle(const struct nl_deliveries *deliveries) {
    return deliveries->proposals == 0;
}

static void on_timer_closed(uv_handle_t *handle) {
    free(handle->data);
}

void nl_deliveries_close(struct nl_deliveries *deliveries) {
    if (deliveries != NULL) {
        uv_close((uv_handle_t *)&deliveries->timer, on_timer_closed);
    }
}
