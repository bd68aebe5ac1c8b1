#include "tools/terminal/typing.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/crypto.h"
#include "common/base/err.h"

enum {
    PIECE_MAX = 256 * 1024,   // bytes per message
    KEPT_MAX = 8 << 20,       // unacknowledged bytes; twice an agent's window
    FIRST_LIMIT = 32 * 1024,  // send limit until the agent announces one
    BACKOFF_MS = 10,
    BACKOFF_MS_MAX = 500,
    BACKOFF_MS_FAILOVER = 100,  // the limit while the agent may be moving to another node
    STABLE_MS = 1000,           // a call that lasted this long resets the backoff
    AWAY_MS = 1000,  // delay before reporting a disconnected agent; most reconnect sooner
};

struct piece {
    struct piece *next;
    uint64_t offset;
    size_t len;
    uint8_t data[];
};

// States: opening -> open -> (lost -> waiting -> opening)* -> ended
struct nl_typing {
    struct nl_client *client;
    uint32_t token_version;
    struct nl_typing_options options;
    const struct nl_typing_events *events;
    void *user;
    char writer[27];
    struct nl_rpc_call *call;  // NULL between calls
    char address[NL_CLIENT_ADDRESS_SIZE];
    uv_timer_t retry;
    uint64_t backoff_ms;
    uint64_t opened_ms;                   // when the current call was started
    bool accepted;                        // the agent has answered on the current call
    bool failed;                          // the next call must avoid `address`
    struct piece *first, **last;          // unacknowledged pieces
    uint64_t taken, sent, limit, length;  // input offsets; `length` is the end of all queued input
    // true once the offset to send from is known for the current RPC call
    bool known;
    bool began;           // a call has been opened before
    bool heard;           // the agent has answered once
    uint64_t away_since;  // when the agent disconnected; 0 while it is connected
    bool away_told;
    bool ended, end_sent;
    bool full;  // the call's queue is full
    bool over, stopping;
    bool can_hang_up, hanging_up, hang_up_sent;
    Nodelink__V1__TerminalSize size;
    bool size_due, redraw_due;
    uint64_t output_limit;
    enum nl_rpc_code refusal;
    bool output_limit_due;
    bool backpressure;  // the task has a terminal, whose output the agent can limit
};

// ---- end -------------------------------------------------------------------

static void on_timer_closed(uv_handle_t *handle) {
    struct nl_typing *t = handle->data;
    while (t->first != NULL) {
        struct piece *next = t->first->next;
        free(t->first);
        t->first = next;
    }
    free(t);
}

static void free_if_idle(struct nl_typing *t) {
    if (t->stopping && t->call == NULL && !uv_is_closing((uv_handle_t *)&t->retry)) {
        uv_close((uv_handle_t *)&t->retry, on_timer_closed);
    }
}

void nl_typing_stop(struct nl_typing *t) {
    if (t == NULL) {
        return;
    }
    t->stopping = t->over = true;
    if (t->call != NULL) {
        nl_rpc_call_cancel(t->call);
    }
    free_if_idle(t);
}

static void close_input(struct nl_typing *t, const char *why) {
    if (!t->over) {
        t->over = true;
        t->events->on_closed(t->user, why);
    }
}

// ---- sending ---------------------------------------------------------------

// Returns the next bytes to send within the agent's limit, or NULL if there are none.
static const uint8_t *next_bytes(const struct nl_typing *t, size_t *ret_len) {
    const struct piece *p = t->first;
    while (p != NULL && p->offset + p->len <= t->sent) {
        p = p->next;
    }
    *ret_len = 0;
    if (p == NULL || t->sent >= t->limit) {
        return NULL;
    }
    size_t at = (size_t)(t->sent - p->offset), len = p->len - at;
    len = len < PIECE_MAX ? len : PIECE_MAX;
    *ret_len = len < t->limit - t->sent ? len : (size_t)(t->limit - t->sent);
    return p->data + at;
}

// Sends one message. Returns false if there is nothing to send or the call's queue is full.
static bool send_next_message(struct nl_typing *t) {
    size_t len = 0;
    const uint8_t *bytes = next_bytes(t, &len);
    bool end = t->ended && !t->end_sent && t->sent + len == t->length;
    bool limit = t->output_limit_due && t->backpressure;
    if (len == 0 && !end && !t->size_due && !limit) {
        return false;
    }
    Nodelink__V1__InputRequest request = NODELINK__V1__INPUT_REQUEST__INIT;
    Nodelink__V1__InputData data = NODELINK__V1__INPUT_DATA__INIT;
    data.offset = t->sent;
    data.data = (ProtobufCBinaryData){len, (uint8_t *)(uintptr_t)bytes};
    data.end = end;
    t->size.redraw = t->redraw_due;
    data.size = t->size_due ? &t->size : NULL;
    data.output_limit = limit ? t->output_limit : 0;
    request.data = &data;
    int rv = nl_rpc_call_send(t->call, &request.base);
    t->full = rv == NL_EFULL;
    if (rv != NL_OK) {
        return false;
    }
    t->sent += len;
    t->end_sent = t->end_sent || end;
    t->size_due = t->redraw_due = false;
    t->output_limit_due = t->output_limit_due && !limit;
    return true;
}

static void send_hang_up(struct nl_typing *t) {
    Nodelink__V1__InputRequest request = NODELINK__V1__INPUT_REQUEST__INIT;
    Nodelink__V1__InputData data = NODELINK__V1__INPUT_DATA__INIT;
    data.offset = t->sent;
    data.hang_up = true;
    request.data = &data;
    t->hang_up_sent = nl_rpc_call_send(t->call, &request.base) == NL_OK;
}

static void send_pending_input(struct nl_typing *t) {
    if (t->call == NULL || !t->known || t->hang_up_sent) {
        return;
    }
    while (!t->full && send_next_message(t)) {
    }
    if (t->hanging_up && t->can_hang_up) {
        send_hang_up(t);
    }
}

bool nl_typing_hang_up(struct nl_typing *t) {
    t->hanging_up = !t->over && (t->can_hang_up || !t->heard);
    send_pending_input(t);
    return t->hanging_up;
}

bool nl_typing_can_hang_up(const struct nl_typing *t) {
    return t->can_hang_up;
}

void nl_typing_move(struct nl_typing *t) {
    if (t->call != NULL && strcmp(t->address, nl_client_address(t->client)) != 0) {
        nl_rpc_call_cancel(t->call);
    }
}

bool nl_typing_has_room(const struct nl_typing *t) {
    return !t->over && !t->ended && t->length - t->taken < KEPT_MAX;
}

uint64_t nl_typing_under_way(const struct nl_typing *t) {
    return t->length - t->taken;
}

int nl_typing_say(struct nl_typing *t, const uint8_t *data, size_t len, bool end) {
    struct piece *p = len > 0 ? malloc(sizeof *p + len) : NULL;
    if (p == NULL && len > 0) {
        return NL_ENOMEM;
    }
    if (p != NULL) {
        *p = (struct piece){.offset = t->length, .len = len};
        memcpy(p->data, data, len);
        *t->last = p;
        t->last = &p->next;
        t->length += len;
    }
    t->ended = t->ended || end;
    send_pending_input(t);
    return NL_OK;
}

void nl_typing_resize(struct nl_typing *t, uint32_t columns, uint32_t rows, bool redraw) {
    t->size.columns = columns;
    t->size.rows = rows;
    t->size.count++;
    t->size_due = true;
    t->redraw_due = t->redraw_due || redraw;
    send_pending_input(t);
}

void nl_typing_allow_output(struct nl_typing *t, uint64_t limit) {
    t->output_limit = limit;
    t->output_limit_due = true;
    send_pending_input(t);
}

enum nl_rpc_code nl_typing_refusal(const struct nl_typing *t) {
    return t->refusal;
}

// ---- replies ---------------------------------------------------------------

static void drop_acknowledged_input(struct nl_typing *t) {
    while (t->first != NULL && t->first->offset + t->first->len <= t->taken) {
        struct piece *next = t->first->next;
        free(t->first);
        t->first = next;
    }
    if (t->first == NULL) {
        t->last = &t->first;
    }
}

static void track_agent_disconnect(struct nl_typing *t) {
    uint64_t now = uv_now(nl_client_loop(t->client));
    t->away_since = t->away_since == 0 ? now : t->away_since;
    if (t->heard && !t->away_told && now - t->away_since >= AWAY_MS) {
        t->away_told = true;
        t->events->on_away(t->user, true);
    }
}

static void mark_agent_connected(struct nl_typing *t) {
    bool told = t->away_told;
    t->heard = true;
    t->away_since = 0;
    t->away_told = false;
    if (told) {
        t->events->on_away(t->user, false);
    }
}

static void on_message(struct nl_rpc_call *call, void *user, ProtobufCMessage *message) {
    (void)call;
    struct nl_typing *t = user;
    const Nodelink__V1__InputTaken *taken = (const void *)message;
    if (t->over) {
        nl_rpc_message_free(message);
        return;
    }
    if (taken->end == NODELINK__V1__INPUT_TAKEN__END__OPEN) {
        bool had_room = nl_typing_has_room(t);
        if (taken->taken > t->taken) {
            t->backoff_ms = BACKOFF_MS;
        }
        t->accepted = true;
        mark_agent_connected(t);
        t->taken = taken->taken;
        t->limit = taken->limit;
        t->backpressure = taken->backpressure;
        t->can_hang_up = taken->hangs_up;
        if (!t->known) {  // the first reply on this call: resend from its offset
            t->known = true;
            t->sent = t->taken;
            t->end_sent = false;
        }
        drop_acknowledged_input(t);
        send_pending_input(t);
        if (taken->others != NULL && t->events->on_others != NULL) {
            t->events->on_others(t->user, taken->others);
        }
        if (!had_room && nl_typing_has_room(t)) {
            t->events->on_room(t->user);
        }
        if (t->hanging_up && !t->can_hang_up) {
            close_input(t, NULL);
        }
    } else if (taken->end == NODELINK__V1__INPUT_TAKEN__END__CLOSED) {
        close_input(t, NULL);
    }
    nl_rpc_message_free(message);
}

static void on_writable(struct nl_rpc_call *call, void *user) {
    (void)call;
    struct nl_typing *t = user;
    t->full = false;
    send_pending_input(t);
}

// ---- the stream ------------------------------------------------------------

static void on_retry(uv_timer_t *timer);

// A node that accepts the call and then ends it at once must not cause a tight loop.
static void schedule_retry(struct nl_typing *t, uint64_t extra_ms) {
    uint64_t now = uv_now(nl_client_loop(t->client));
    if (t->accepted && now - t->opened_ms >= STABLE_MS) {
        t->backoff_ms = BACKOFF_MS;
    }
    uv_timer_start(&t->retry, on_retry, t->backoff_ms + extra_ms, 0);
    bool may_be_moving = !t->accepted && now - t->away_since < AWAY_MS;
    uint64_t max_ms = may_be_moving ? BACKOFF_MS_FAILOVER : BACKOFF_MS_MAX;
    t->backoff_ms = t->backoff_ms * 2 < max_ms ? t->backoff_ms * 2 : max_ms;
}

static void on_closed(struct nl_rpc_call *call, void *user, const struct nl_rpc_status *status) {
    struct nl_typing *t = user;
    t->call = NULL;
    t->known = t->full = t->hang_up_sent = false;
    if (t->over) {
        free_if_idle(t);
        return;
    }
    struct nl_client_error error;
    enum nl_retry retry =
        nl_client_stream_failed(t->client, call, status, t->address, t->token_version, &error);
    if (retry == NL_RETRY_STOP) {
        t->refusal = t->heard ? NL_RPC_OK : status->code;
        close_input(t, error.text);
        return;
    }
    track_agent_disconnect(t);
    t->failed = retry == NL_RETRY_NEXT_NODE;
    if (t->failed) {
        nl_client_next(t->client, t->address);
    }
    t->size_due = t->size.columns != 0;
    schedule_retry(t, error.retry_ms);
}

static void open_call(struct nl_typing *t) {
    static const struct nl_rpc_handler handler = {
        .on_message = on_message, .on_writable = on_writable, .on_closed = on_closed};
    const struct nl_client_stream stream = {.method = "SendInput",
                                            .handler = &handler,
                                            .user = t,
                                            .avoid = t->failed ? t->address : NULL};
    t->token_version = nl_client_token_version(t->client);
    Nodelink__V1__InputRequest request = NODELINK__V1__INPUT_REQUEST__INIT;
    Nodelink__V1__InputOpen open = NODELINK__V1__INPUT_OPEN__INIT;
    if (nl_client_start_stream(t->client, &stream, &t->call) != NL_OK) {
        t->call = NULL;
        close_input(t, "out of memory");
        return;
    }
    snprintf(t->address, sizeof t->address, "%s", nl_client_address(t->client));
    t->opened_ms = uv_now(nl_client_loop(t->client));
    t->accepted = false;
    open.task_id = (char *)(uintptr_t)t->options.task_id;
    open.writer = t->writer;
    open.who = (char *)(uintptr_t)t->options.who;
    open.watch = t->options.watch;
    open.output_limit = t->output_limit;
    request.open = &open;
    nl_rpc_call_send(t->call, &request.base);
    t->known = !t->began;  // the first call starts at offset 0
    t->began = true;
    send_pending_input(t);
}

static void on_retry(uv_timer_t *timer) {
    struct nl_typing *t = timer->data;
    if (!t->over) {
        open_call(t);
    }
}

int nl_typing_start(struct nl_client *client, const struct nl_typing_options *options,
                    const struct nl_typing_events *events, void *user, struct nl_typing **ret) {
    struct nl_typing *t = calloc(1, sizeof *t);
    if (t == NULL) {
        return NL_ENOMEM;
    }
    *t = (struct nl_typing){.client = client,
                            .options = *options,
                            .events = events,
                            .user = user,
                            .backoff_ms = BACKOFF_MS,
                            .limit = FIRST_LIMIT,
                            .output_limit = options->output_limit,
                            .size = NODELINK__V1__TERMINAL_SIZE__INIT};
    t->last = &t->first;
    nl_random_id(t->writer);
    uv_timer_init(nl_client_loop(client), &t->retry);
    t->retry.data = t;
    uv_timer_start(&t->retry, on_retry, 0, 0);
    *ret = t;
    return NL_OK;
}
