#include "agent/link/streams.h"

#include <assert.h>
#include <nodelink/v1/task.pb-c.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "agent/link/clock.h"
#include "common/base/err.h"
#include "common/base/safe_text.h"
#include "common/base/text.h"
#include "common/proto/messages.h"
#include "common/proto/names.h"
#include "common/rpc/reason.h"
#include "common/rpc/relay.h"

enum {
    LEAVE_MS = 2000,
    DIAGNOSIS_PAUSE_MS = 10000,  // an earlier one would give the same result
    SEND_QUEUE_BYTES = 512 * 1024,
    OUTBOX_BYTES_MAX = 20 * 1024 * 1024,  // 64 results with the largest tails, and some to spare
};

// A control frame that waits for room. Output never waits here.
struct waiting {
    STAILQ_ENTRY(waiting) next;
    Nodelink__V1__TaskResponse *response;  // owned
    size_t bytes;
};

struct nl_link_stream {
    LIST_ENTRY(nl_link_stream) in_list;
    struct nl_link_streams *owner;
    uint64_t number;
    char *address;                    // owned
    struct nl_link_profile *profile;  // a reference
    struct nl_rpc_channel *channel;   // owned by the streams that use it
    struct nl_rpc_call *call;         // NULL: closed
    STAILQ_HEAD(, waiting) outbox;
    size_t outbox_bytes;
    bool left;  // the core has no interest in it any more
    bool half_close_due;
    bool standby;
    bool trial;
    bool took_over;                             // it was a standby
    uint64_t nonce;                             // of its Hello; 0: it has sent none
    char record_owner[NL_INCARNATION_ID_SIZE];  // derived from the token that it sent
    bool accepted;                              // its node's incarnation was checked
    bool refused;                               // its node is abandoned
    bool heard;                                 // a message came
    bool counted;                               // its end
    bool spoke;                                 // a message was sent
    // Why the call with underscores in its metadata failed. Owned; NULL: this is still that call.
    char *rejection;
    enum nl_rpc_code rejection_code;
    struct nl_link_clock clock;
};

static struct nl_link_stream *find(const struct nl_link_streams *s, uint64_t number) {
    struct nl_link_stream *stream;
    LIST_FOREACH(stream, &s->list, in_list) {
        if (stream->number == number && !stream->left) {
            return stream;
        }
    }
    return NULL;
}

static void count_end(struct nl_link_stream *stream, bool badly) {
    struct nl_link_stream_figures *f = &stream->owner->figures;
    if (!stream->counted && !stream->standby) {
        f->failures += !stream->heard;
        f->errors += stream->heard && badly;
    }
    stream->counted = true;
}

static int send_now(struct nl_link_stream *stream, const Nodelink__V1__TaskResponse *response) {
    int rv = nl_link_clock_send(&stream->clock, stream->call, response);
    stream->owner->figures.sent += rv == NL_OK;
    stream->spoke = true;
    return rv;
}

static bool is_channel_used(const struct nl_link_streams *s, const struct nl_rpc_channel *channel) {
    const struct nl_link_stream *stream;
    LIST_FOREACH(stream, &s->list, in_list) {
        if (stream->channel == channel) {
            return true;
        }
    }
    return false;
}

// The stream must not be in the list.
static void free_stream(struct nl_link_stream *stream) {
    struct waiting *w;
    while ((w = STAILQ_FIRST(&stream->outbox)) != NULL) {
        STAILQ_REMOVE_HEAD(&stream->outbox, next);
        nodelink__v1__task_response__free_unpacked(w->response, NULL);
        free(w);
    }
    if (!is_channel_used(stream->owner, stream->channel)) {
        nl_rpc_channel_free(stream->channel);
    }
    nl_link_profile_unref(stream->profile);
    free(stream->address);
    free(stream->rejection);
    free(stream);
}

static void check_idle(struct nl_link_streams *s) {
    if (s->stopping && LIST_EMPTY(&s->list)) {
        s->stopping = false;
        s->on_idle(s->user);
    }
}

// ---- callbacks of the call -------------------------------------------------

static struct nl_incarnation_claim claim_of(const struct nl_link_stream *stream) {
    return (struct nl_incarnation_claim){
        .id = nl_rpc_call_metadata(stream->call, NL_METADATA_INCARNATION),
        .abandoned = nl_rpc_call_metadata(stream->call, NL_METADATA_ABANDONED),
        .name = nl_rpc_call_metadata(stream->call, NL_METADATA_NODE),
        .address = stream->address};
}

// Nothing more from the stream reaches the core, except its end.
static void refuse_stream(struct nl_link_stream *stream) {
    stream->refused = true;
    nl_rpc_call_cancel(stream->call);
}

// Runs before the core sees the headers, so an abandoned node gets no Hello. An accepted node may
// reveal that the node of another stream is abandoned, which then ends too.
static bool check_incarnation(struct nl_link_stream *stream) {
    struct nl_link_streams *s = stream->owner;
    struct nl_incarnation_claim node = claim_of(stream);
    if (!nl_link_incarnation_accept(&s->incarnation, stream->record_owner, &node)) {
        refuse_stream(stream);
        return false;
    }
    if (!stream->trial) {  // whose token must not yet replace the record of the proven one
        nl_link_incarnation_save(&s->incarnation);
    }
    struct nl_link_stream *other;
    LIST_FOREACH(other, &s->list, in_list) {
        node = claim_of(other);
        if (other->accepted && nl_incarnations_refuse(&s->incarnation.record, &node)) {
            refuse_stream(other);
        }
    }
    stream->accepted = true;
    return true;
}

static void on_headers(struct nl_rpc_call *call, void *user) {
    struct nl_link_stream *stream = user;
    if (stream->left) {
        return;
    }
    const char *protocol = nl_rpc_call_metadata(call, NL_METADATA_PROTOCOL);
    struct nl_link_event event = {.type = NL_LINK_CALL_HEADERS, .call = stream->number};
    event.headers.extended = protocol != NULL && strcmp(protocol, "1") == 0;
    if (event.headers.extended && !check_incarnation(stream)) {
        return;
    }
    nl_link_clock_on_headers(&stream->clock, call);
    event.headers.restored = event.headers.extended && stream->owner->incarnation.moved;
    event.headers.standby = nl_rpc_call_metadata(call, NL_METADATA_STANDBY) != NULL;
    event.headers.node = nl_rpc_call_metadata(call, NL_METADATA_NODE);
    stream->owner->on_event(stream->owner->user, &event);
}

static void on_message(struct nl_rpc_call *call, void *user, ProtobufCMessage *message) {
    (void)call;
    struct nl_link_stream *stream = user;
    stream->heard = true;
    stream->owner->figures.received++;
    if (!stream->left) {
        struct nl_link_streams *s = stream->owner;
        struct nl_link_event event = {.type = NL_LINK_CALL_MESSAGE, .call = stream->number};
        event.request = (const Nodelink__V1__TaskRequest *)message;
        if (event.request->control_case == NODELINK__V1__TASK_REQUEST__CONTROL_WELCOME &&
            stream->nonce != 0) {
            nl_link_machine_welcomed(&s->machine, s->incarnation.state_dir, stream->nonce);
        }
        s->on_event(s->user, &event);
    }
    nl_rpc_message_free(message);
}

static void flush(struct nl_link_stream *stream) {
    struct waiting *w;
    while ((w = STAILQ_FIRST(&stream->outbox)) != NULL) {
        if (send_now(stream, w->response) == NL_EFULL) {
            return;
        }
        STAILQ_REMOVE_HEAD(&stream->outbox, next);
        stream->outbox_bytes -= w->bytes;
        nodelink__v1__task_response__free_unpacked(w->response, NULL);
        free(w);
    }
    if (stream->half_close_due) {
        stream->half_close_due = false;
        nl_rpc_call_half_close(stream->call);
    }
}

static void on_writable(struct nl_rpc_call *call, void *user) {
    (void)call;
    struct nl_link_stream *stream = user;
    flush(stream);
    if (STAILQ_EMPTY(&stream->outbox) && !stream->left) {
        stream->owner->on_writable(stream->owner->user);
    }
}

static void note_verdict(const struct nl_link_stream *stream, const struct nl_rpc_status *status) {
    struct nl_link_streams *s = stream->owner;
    if (status->code == NL_RPC_ABORTED) {
        nl_link_machine_evicted(&s->machine, stream->nonce);
    } else if (status->code == NL_RPC_PERMISSION_DENIED && stream->nonce != 0 &&
               strstr(status->message, NL_MACHINE_COPY_TEXT) != NULL) {
        nl_link_machine_refused(&s->machine, s->incarnation.state_dir, stream->nonce,
                                status->message);
        if (!stream->trial) {
            nl_link_profiles_forget(s->profiles);
        }
    } else if (status->code == NL_RPC_UNAUTHENTICATED && !stream->trial) {
        nl_link_profiles_refused(s->profiles, stream->profile);
    }
}

static int open_call(struct nl_link_stream *stream);

// A proxy that rejects underscores in header names answers with HTTP status 400 or 403, or resets
// the stream. Returns true if a call without such names has replaced the failed one.
static bool retry_without_underscores(struct nl_link_stream *stream,
                                      const struct nl_rpc_status *status) {
    bool is_rejected = status->code == NL_RPC_PERMISSION_DENIED || status->code == NL_RPC_INTERNAL;
    if (!is_rejected || stream->rejection != NULL) {
        return false;
    }
    stream->rejection = strdup(status->message);
    stream->rejection_code = status->code;
    return stream->rejection != NULL && open_call(stream) == NL_OK;
}

static bool ended_before_a_node_answered(const struct nl_link_stream *stream,
                                         const struct nl_rpc_call *call,
                                         const struct nl_rpc_status *status) {
    bool was_used = stream->accepted || stream->refused || stream->heard || stream->spoke;
    return !was_used && !stream->left &&
           nl_rpc_call_reason(call, status) == NL_RPC_REASON_UNREPORTED;
}

// gRPC repeats the expected name if the certificate lacks it, and that may be a pasted secret.
static const char *describe_end(const struct nl_link_stream *stream,
                                const struct nl_rpc_status *status) {
    const char *name = stream->profile->tls.server_name;
    if (status->code == NL_RPC_OK) {
        return "the server ended the stream";
    }
    if (name != NULL && nl_safe_host(name) != name && strstr(status->message, name) != NULL) {
        return "the server's certificate does not have the name in tls-server-name";
    }
    return status->message;
}

static void on_closed(struct nl_rpc_call *call, void *user, const struct nl_rpc_status *status) {
    struct nl_link_stream *stream = user;
    struct nl_link_streams *s = stream->owner;
    const struct nl_rpc_status first = {stream->rejection_code, stream->rejection};
    if (ended_before_a_node_answered(stream, call, status)) {
        if (retry_without_underscores(stream, status)) {
            struct nl_link_event again = {.type = NL_LINK_CALL_UP, .call = stream->number};
            s->on_event(s->user, &again);
            return;
        }
        // A server that needs the underscores would only complain that they are missing.
        if (first.message != NULL && status->code != NL_RPC_UNAVAILABLE) {
            status = &first;
        }
    }
    LIST_REMOVE(stream, in_list);
    stream->call = NULL;
    count_end(stream, !stream->left && status->code != NL_RPC_OK);
    // gRPC has hardly a word about why.
    if (!stream->left && !stream->standby && !stream->trial &&
        nl_rpc_call_reason(call, status) == NL_RPC_REASON_NOT_CONNECTED) {
        nl_link_tls_inquire(&s->inquiry, s->leave_timer.loop, stream->profile, stream->address,
                            DIAGNOSIS_PAUSE_MS);
    }
    if (!stream->left) {
        note_verdict(stream, status);
        struct nl_link_event event = {.type = NL_LINK_CALL_CLOSED, .call = stream->number};
        event.closed.code = (int)status->code;
        event.closed.message = describe_end(stream, status);
        if (stream->refused) {
            event.closed.code = NL_RPC_UNAVAILABLE;
            event.closed.message = "the node " NL_INCARNATION_LEFT_TEXT;
        }
        s->on_event(s->user, &event);
    }
    free_stream(stream);
    check_idle(s);
}

static const struct nl_rpc_handler HANDLER = {
    .on_headers = on_headers,
    .on_message = on_message,
    .on_writable = on_writable,
    .on_closed = on_closed,
};

// ---- connect ---------------------------------------------------------------

static int open_call(struct nl_link_stream *stream) {
    enum { WITH_UNDERSCORES = 2 };  // the only spelling that servers of the reference protocol know
    const char *agent_id = stream->profile->values->agent_id;
    const char *token = stream->profile->values->token;
    const struct nl_rpc_metadata metadata[] = {{"agent_id", agent_id},
                                               {"agent_token", token},
                                               {NL_METADATA_AGENT_ID, agent_id},
                                               {NL_METADATA_AGENT_TOKEN, token},
                                               {NL_METADATA_PROTOCOL, "1"},
                                               {NL_RPC_EARLY_STATUS_KEY, "1"},
                                               {stream->standby ? NL_METADATA_STANDBY : NULL, "1"},
                                               {NULL, NULL}};
    struct nl_rpc_call_options options = {.metadata = metadata};
    if (stream->rejection != NULL) {
        options.metadata += WITH_UNDERSCORES;
    }
    return nl_rpc_call_start(stream->channel, &nodelink__v1__task_service__descriptor,
                             "StreamTasks", &options, &HANDLER, stream, &stream->call);
}

static int open_channel(struct nl_link_stream *stream) {
    const struct nl_link_profile *profile = stream->profile;
    const struct nl_rpc_channel_options options = {
        .tls = profile->values->insecure ? NULL : &profile->tls,
        .proxy = &profile->proxy,
        .send_queue_bytes_max = SEND_QUEUE_BYTES,
        .compress = profile->values->compress,
        .large_windows = true,
        .single_attempt = true,
    };
    return nl_rpc_channel_new(stream->owner->rpc, stream->address, &options, &stream->channel);
}

// The agent reports a problem in the Hello of a new stream. While its settings are in doubt, it may
// be unable or forbidden to make a new connection, so that stream uses the one that it has.
static const struct nl_link_stream *find_connection_to_share(const struct nl_link_streams *s,
                                                             const struct nl_link_action *action) {
    if (action->renews == 0 || !nl_link_profiles_differ(s->profiles) ||
        !nl_link_streams_is_connected(s, action->renews)) {
        return NULL;
    }
    return find(s, action->renews);
}

static int start_stream(struct nl_link_streams *s, const struct nl_link_action *action,
                        struct nl_link_profile *profile, struct nl_rpc_channel *channel) {
    struct nl_link_stream *stream = calloc(1, sizeof *stream);
    if (stream == NULL) {
        return NL_ENOMEM;
    }
    stream->owner = s;
    stream->number = action->call;
    stream->standby = action->standby;
    stream->trial = action->trial;
    stream->address = strdup(action->address);
    stream->profile = nl_link_profile_ref(profile);
    stream->channel = channel;
    nl_link_incarnation_owner(profile->values->token, stream->record_owner);
    STAILQ_INIT(&stream->outbox);
    int rv = stream->address != NULL ? NL_OK : NL_ENOMEM;
    if (rv == NL_OK && channel == NULL) {
        rv = open_channel(stream);
    }
    if (rv == NL_OK) {
        rv = open_call(stream);
    }
    if (rv != NL_OK) {
        free_stream(stream);
        return rv;
    }
    LIST_INSERT_HEAD(&s->list, stream, in_list);
    return NL_OK;
}

int nl_link_streams_connect(struct nl_link_streams *s, const struct nl_link_action *action,
                            int *ret_code, char *error_text, size_t error_size) {
    s->figures.connects += !action->standby;
    struct nl_link_profile *profile = nl_link_profiles_choose(s->profiles, action->trial);
    const struct nl_link_stream *shared = find_connection_to_share(s, action);
    if (shared != NULL) {
        profile = shared->profile;
    }
    *ret_code = NL_RPC_UNAVAILABLE;
    if (profile == NULL) {
        snprintf(error_text, error_size,
                 "the previous connection settings are less secure than the new ones");
        return NL_EPERM;
    }
    if (!nl_link_profile_is_usable(profile)) {
        nl_text_format(error_text, error_size, "%s", profile->problem.text);
        *ret_code = profile->lacks_token ? NL_RPC_UNAUTHENTICATED : NL_RPC_UNAVAILABLE;
        return NL_EINVAL;
    }
    int rv = start_stream(s, action, profile, shared != NULL ? shared->channel : NULL);
    if (rv != NL_OK) {
        snprintf(error_text, error_size, "%s", nl_strerror(rv));
    }
    return rv;
}

bool nl_link_streams_adopt(struct nl_link_streams *s, uint64_t call) {
    struct nl_link_stream *stream = find(s, call);
    if (stream == NULL) {
        return false;
    }
    if (stream->trial && strcmp(s->incarnation.record.owner, stream->record_owner) == 0) {
        nl_link_incarnation_save(&s->incarnation);
    }
    if (stream->trial || s->profiles->proven == NULL || stream->profile == s->profiles->rotated) {
        nl_link_profiles_adopt(s->profiles, stream->profile);
    }
    return stream->trial && stream->nonce != 0;
}

void nl_link_streams_take_over(struct nl_link_streams *s, uint64_t call) {
    struct nl_link_stream *stream = find(s, call);
    if (stream != NULL) {
        stream->standby = false;
        stream->took_over = true;
        s->figures.connects++;
    }
}

bool nl_link_streams_is_connected(const struct nl_link_streams *s, uint64_t call) {
    const struct nl_link_stream *stream = find(s, call);
    return stream != NULL && nl_rpc_channel_is_connected(stream->channel);
}

// ---- send ------------------------------------------------------------------

static int put_into_outbox(struct nl_link_stream *stream,
                           const Nodelink__V1__TaskResponse *response) {
    size_t size = nodelink__v1__task_response__get_packed_size(response);
    if (stream->outbox_bytes + size > OUTBOX_BYTES_MAX) {
        nl_rpc_call_cancel(stream->call);  // it does not read; everything is said again elsewhere
        return NL_ECLOSED;
    }
    struct waiting *w = calloc(1, sizeof *w);
    if (w != NULL) {
        w->response = (void *)nl_message_clone(&response->base);
    }
    if (w == NULL || w->response == NULL) {
        free(w);
        return NL_ENOMEM;
    }
    w->bytes = size;
    stream->outbox_bytes += size;
    STAILQ_INSERT_TAIL(&stream->outbox, w, next);
    return NL_OK;
}

static int send_in_order(struct nl_link_stream *stream,
                         const Nodelink__V1__TaskResponse *response) {
    if (STAILQ_EMPTY(&stream->outbox)) {
        int rv = send_now(stream, response);
        if (rv != NL_EFULL) {
            return rv;
        }
    }
    return put_into_outbox(stream, response);
}

static int send_hello(struct nl_link_stream *stream, const Nodelink__V1__TaskResponse *response) {
    struct nl_link_streams *s = stream->owner;
    const struct nl_link_stream *other;
    bool has_stream = stream->took_over;
    LIST_FOREACH(other, &s->list, in_list) {
        has_stream = has_stream || (other->nonce != 0 && !other->left);
    }
    Nodelink__V1__Hello hello = *response->hello;
    Nodelink__V1__TaskResponse with_machine = *response;
    hello.machine = nl_link_machine_hello(&s->machine, s->incarnation.state_dir,
                                          stream->record_owner, has_stream);
    Nodelink__V1__HostFacts facts;
    if (stream->trial && hello.facts != NULL) {
        facts = *hello.facts;
        facts.config_error = nl_message_text(s->file_error);
        hello.facts = &facts;
    }
    with_machine.hello = &hello;
    stream->nonce = nl_machine_nonce(hello.machine);
    return send_in_order(stream, &with_machine);
}

int nl_link_streams_send(struct nl_link_streams *s, uint64_t call,
                         const Nodelink__V1__TaskResponse *response) {
    struct nl_link_stream *stream = find(s, call);
    if (stream == NULL) {
        return NL_ECLOSED;
    }
    if (response->control_case == NODELINK__V1__TASK_RESPONSE__CONTROL_HELLO) {
        return send_hello(stream, response);
    }
    return send_in_order(stream, response);
}

int nl_link_streams_try_send(struct nl_link_streams *s, uint64_t call,
                             const Nodelink__V1__TaskResponse *response) {
    struct nl_link_stream *stream = find(s, call);
    if (stream == NULL) {
        return NL_ECLOSED;
    }
    int rv = STAILQ_EMPTY(&stream->outbox) ? send_now(stream, response) : NL_EFULL;
    if (rv == NL_OK &&
        response->response_case == NODELINK__V1__TASK_RESPONSE__RESPONSE_SHELL_EXECUTE) {
        s->figures.output_bytes +=
            response->shell_execute->stdout.len + response->shell_execute->stderr.len;
    }
    return rv;
}

// ---- end -------------------------------------------------------------------

static void on_leave_timer(uv_timer_t *timer) {
    struct nl_link_streams *s = timer->data;
    struct nl_link_stream *stream;
    LIST_FOREACH(stream, &s->list, in_list) {
        if (stream->left) {
            nl_rpc_call_cancel(stream->call);
        }
    }
}

void nl_link_streams_leave(struct nl_link_streams *s, uint64_t call) {
    struct nl_link_stream *stream = find(s, call);
    if (stream == NULL) {
        return;
    }
    stream->left = true;
    if (STAILQ_EMPTY(&stream->outbox)) {
        nl_rpc_call_half_close(stream->call);
    } else {
        stream->half_close_due = true;
    }
    uv_timer_start(&s->leave_timer, on_leave_timer, LEAVE_MS, 0);
}

void nl_link_streams_cancel(struct nl_link_streams *s, uint64_t call) {
    struct nl_link_stream *stream = find(s, call);
    if (stream != NULL) {
        stream->left = true;
        nl_rpc_call_cancel(stream->call);
    }
}

void nl_link_streams_init(struct nl_link_streams *s, uv_loop_t *loop) {
    LIST_INIT(&s->list);
    s->stopping = false;
    uv_timer_init(loop, &s->leave_timer);
    s->leave_timer.data = s;
}

void nl_link_streams_stop(struct nl_link_streams *s) {
    struct nl_link_stream *stream;
    LIST_FOREACH(stream, &s->list, in_list) {
        if (!stream->left) {
            stream->left = true;
            nl_rpc_call_cancel(stream->call);
        }
    }
    s->stopping = true;
    check_idle(s);
}

void nl_link_streams_close(struct nl_link_streams *s) {
    assert(LIST_EMPTY(&s->list));
    uv_close((uv_handle_t *)&s->leave_timer, NULL);
}
