#include "server/control/input.h"

#include <inttypes.h>
#include <nodelink/v1/peer.pb-c.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <utlist.h>

#include "common/base/clock.h"
#include "common/base/err.h"
#include "common/base/text.h"
#include "common/proto/messages.h"
#include "server/agents/sessions.h"
#include "server/auth/auth.h"
#include "server/control/authorize.h"
#include "server/control/control.h"
#include "server/node/node_life.h"

enum { DATA_BYTES_MAX = 256 * 1024, TEXT_MAX = 64, USER_SHOWN_MAX = 48, READ_MS = 3000 };

// States: opening (-> catching up, if this node may lag) -> local or forwarded -> ended
struct input {
    struct nl_inputs *owner;
    struct nl_rpc_call *call;  // a reference; NULL after the call has ended
    // Owned. Holds the first message, and later a message that is waiting for buffer space.
    Nodelink__V1__InputRequest *request;
    struct nl_agent_input *here;  // input to an agent on this node, or NULL
    struct nl_rpc_call *there;    // call to the agent's node: a reference, or NULL
    uint64_t node;                // the agent's node when the input was opened
    uint64_t taken;               // the offset up to which the agent has confirmed the input
    struct nl_topic_listener on_agent;
    struct nl_reach_listener on_reach;
    struct nl_defer_item turn;  // runs on_route_changed
    bool from_peer, opened, half_closed, finished;
    bool confirmed;    // the latest reply confirmed all data, and no request has followed it
    const char *verb;  // the required permission; NULL: not known yet
    char task_id[NL_STATE_ID_MAX + 1];
    unsigned looking;  // a cluster read is in progress
    uint64_t sent;     // end offset of the forwarded data
    struct nl_window window;
    struct input *prev, *next;
};

struct nl_inputs {
    struct nl_server *server;
    struct input *all;
    size_t count;
};

struct nl_inputs *nl_inputs_new(struct nl_server *server) {
    struct nl_inputs *inputs = calloc(1, sizeof *inputs);
    if (inputs != NULL) {
        inputs->server = server;
    }
    return inputs;
}

void nl_inputs_free(struct nl_inputs *inputs) {
    free(inputs);
}

size_t nl_inputs_count(const struct nl_inputs *inputs) {
    return inputs->count;
}

// ---- end -------------------------------------------------------------------

static void close_upstream(struct input *i) {
    nl_topics_leave(i->owner->server->agent_topics, &i->on_agent);
    nl_reach_leave(&i->on_reach);
    nl_defer_cancel(&i->owner->server->defer, &i->turn);
    nl_window_close(&i->window);
    nl_agent_input_close(i->here);
    i->here = NULL;
    if (i->there != NULL) {
        static const struct nl_rpc_handler nothing;
        nl_rpc_call_set_handler(i->there, &nothing, NULL);
        nl_rpc_call_cancel(i->there);
        nl_rpc_call_unref(i->there);
        i->there = NULL;
    }
}

static void free_if_idle(struct input *i) {
    if (i->call == NULL && i->looking == 0) {
        nl_rpc_message_free(i->request != NULL ? &i->request->base : NULL);
        DL_DELETE(i->owner->all, i);
        i->owner->count--;
        free(i);
    }
}

static void finish_input(struct input *i, enum nl_rpc_code code, const char *text) {
    if (!i->finished) {
        i->finished = true;
        close_upstream(i);
        if (code == NL_RPC_OK || code == NL_RPC_ABORTED) {
            nl_rpc_call_finish(i->call, code, text);  // a normal end, which is not logged
        } else {
            nl_control_fail(i->call, code, "%s", text);
        }
    }
}

// ---- progress --------------------------------------------------------------

// Returns whether the task has ended. If it ended while its input was in transit, the agent may no
// longer know the task.
static bool has_task_ended(const struct input *i) {
    const struct nl_cluster *cluster = i->owner->server->cluster;
    const struct nl_task *task =
        cluster != NULL ? nl_state_task(nl_cluster_state(cluster), i->task_id) : NULL;
    return task != NULL && nl_task_is_terminal(task->state);
}

// Limits how much the client may send, because this node buffers the data until the agent has
// received it.
static void limit_send_window(struct input *i, Nodelink__V1__InputTaken *taken) {
    if (taken->end == NODELINK__V1__INPUT_TAKEN__END__OPEN) {
        i->taken = taken->taken;
        taken->limit = nl_window_restrict(&i->window, &i->owner->server->windows, taken->taken,
                                          taken->limit, nl_clock_mono_ms());
    }
}

static void on_input_acknowledged(void *user, const Nodelink__V1__InputTaken *taken) {
    struct input *i = user;
    Nodelink__V1__InputTaken copy = *taken;
    copy.sub = 0;
    limit_send_window(i, &copy);
    if (taken->end == NODELINK__V1__INPUT_TAKEN__END__REFUSED && has_task_ended(i)) {
        copy.end = NODELINK__V1__INPUT_TAKEN__END__CLOSED;
    }
    if (nl_rpc_call_send(i->call, &copy.base) != NL_OK) {
        finish_input(i, NL_RPC_RESOURCE_EXHAUSTED,
                     "failed: the client is not reading the replies on its input stream");
        return;
    }
    switch (copy.end) {
        case NODELINK__V1__INPUT_TAKEN__END__CLOSED:
            finish_input(i, NL_RPC_OK, "");
            return;
        case NODELINK__V1__INPUT_TAKEN__END__REFUSED:
            finish_input(i, NL_RPC_FAILED_PRECONDITION, taken->message);
            return;
        case NODELINK__V1__INPUT_TAKEN__END__AWAY:
            // the agent disconnected; this node is not at fault
            finish_input(i, NL_RPC_ABORTED, taken->message);
            return;
        default:
            break;
    }
    i->confirmed = taken->taken >= i->sent && i->request == NULL;
    if (i->half_closed && i->confirmed) {
        finish_input(i, NL_RPC_OK, "");
    }
}

// ---- data from the client --------------------------------------------------

static int forward_input(struct input *i, const Nodelink__V1__InputRequest *request) {
    const Nodelink__V1__InputData *data = request->data;
    int rv = i->here != NULL ? nl_agent_input_send(i->here, data)
                             : nl_rpc_call_send(i->there, &request->base);
    if (rv == NL_OK) {
        i->sent = data->offset + data->data.len;
    }
    return rv;
}

// Sends the waiting message, then resumes reading from the client.
static void on_upstream_writable(void *user) {
    struct input *i = user;
    if (i->finished || !i->opened) {
        return;
    }
    if (i->request != NULL) {
        if (forward_input(i, i->request) == NL_EFULL) {
            return;
        }
        nl_rpc_message_free(&i->request->base);
        i->request = NULL;
    }
    nl_rpc_call_resume(i->call);
}

static void handle_client_data(struct input *i, Nodelink__V1__InputRequest *request) {
    const Nodelink__V1__InputData *data = request->data;
    i->confirmed = false;
    if (data == NULL || data->data.len > DATA_BYTES_MAX) {
        finish_input(
            i, NL_RPC_INVALID_ARGUMENT,
            data == NULL ? "a request without data" : "data must be at most 256 KiB per request");
    } else if (forward_input(i, request) == NL_EFULL) {
        i->request = request;
        nl_rpc_call_pause(i->call);
        return;
    }
    nl_rpc_message_free(&request->base);
}

// ---- the other node --------------------------------------------------------

static void on_peer_message(struct nl_rpc_call *call, void *user, ProtobufCMessage *message) {
    (void)call;
    struct input *i = user;
    Nodelink__V1__InputTaken *taken = (void *)message;
    limit_send_window(i, taken);
    // Relay the other node's report to the client. If the report ends the input with an error, keep
    // the call open, because the reason arrives later in that node's call status.
    if (nl_rpc_call_send(i->call, message) != NL_OK) {
        finish_input(i, NL_RPC_RESOURCE_EXHAUSTED,
                     "failed: the client is not reading the replies on its input stream");
    } else if (taken->end == NODELINK__V1__INPUT_TAKEN__END__CLOSED) {
        finish_input(i, NL_RPC_OK, "");
    }
    nl_rpc_message_free(message);
}

static void on_peer_writable(struct nl_rpc_call *call, void *user) {
    (void)call;
    on_upstream_writable(user);
}

static void on_peer_closed(struct nl_rpc_call *call, void *user,
                           const struct nl_rpc_status *status) {
    struct input *i = user;
    i->there = NULL;
    finish_input(i, status->code == NL_RPC_UNAVAILABLE ? NL_RPC_ABORTED : status->code,
                 status->message);
    nl_rpc_call_unref(call);
}

static int open_peer_input(struct input *i, uint64_t node) {
    static const struct nl_rpc_handler handler = {.on_message = on_peer_message,
                                                  .on_writable = on_peer_writable,
                                                  .on_closed = on_peer_closed};
    struct nl_cluster *cluster = i->owner->server->cluster;
    struct nl_rpc_channel *channel = nl_cluster_peer_channel(cluster, node);
    if (channel == NULL) {
        return NL_EAGAIN;
    }
    struct nl_rpc_call_options options = {.metadata = nl_cluster_peer_metadata(cluster)};
    struct nl_rpc_call *call = NULL;
    int rv = nl_rpc_call_start(channel, &nodelink__v1__peer_service__descriptor, "SendInput",
                               &options, &handler, i, &call);
    if (rv == NL_OK) {
        nl_rpc_call_ref(call);
        i->there = call;
        rv = nl_rpc_call_send(call, &i->request->base);
    }
    return rv;
}

// ---- unreachable nodes -----------------------------------------------------

// UNAVAILABLE makes the client try another node. Returns whether the call was ended.
static bool end_if_unserved(struct input *i, const struct nl_agent *agent) {
    struct nl_reach *reach = nl_node_life_reach(i->owner->server->life);
    char why[NL_REACH_TEXT], where[48] = "", text[NL_REACH_TEXT + 96];
    bool forwards = !i->from_peer && agent != NULL;
    if (!nl_reach_is_cut_off(reach, why) &&
        !(forwards && nl_reach_is_blocked(reach, agent->owner, agent->id, why))) {
        return false;
    }
    if (i->taken > 0) {
        snprintf(where, sizeof where, " at input offset %" PRIu64 " or later", i->taken);
    }
    nl_text_format(text, sizeof text, "failed: %s; continue on another node%s", why, where);
    finish_input(i, NL_RPC_UNAVAILABLE, text);
    return true;
}

// A call to a node that has lost power stays open for many seconds. Only the client has the input
// that this call has lost, so it must open a new one. ABORTED makes it do that on this node.
static void on_route_changed(struct nl_defer_item *item) {
    struct input *i = NL_CONTAINER(item, struct input, turn);
    struct nl_cluster *cluster = i->owner->server->cluster;
    if (cluster == NULL) {
        return;
    }
    const struct nl_task *task = nl_state_task(nl_cluster_state(cluster), i->task_id);
    const struct nl_agent *agent =
        task != NULL ? nl_state_agent(nl_cluster_state(cluster), task->spec->agent_id) : NULL;
    if (end_if_unserved(i, agent) || i->there == NULL) {
        return;
    }
    if (agent == NULL || agent->owner != i->node) {
        finish_input(i, NL_RPC_ABORTED, "failed: the task's agent has left its node; try again");
    }
}

static void on_agent_changed(struct nl_topic_listener *listener) {
    struct input *i = NL_CONTAINER(listener, struct input, on_agent);
    nl_defer_post(&i->owner->server->defer, &i->turn);
}

static void on_reach_changed(struct nl_reach_listener *listener) {
    struct input *i = NL_CONTAINER(listener, struct input, on_reach);
    nl_defer_post(&i->owner->server->defer, &i->turn);
}

static int watch_route(struct input *i, const struct nl_agent *agent) {
    struct nl_server *server = i->owner->server;
    i->node = agent->owner;
    i->turn.run = on_route_changed;
    i->on_agent.changed = on_agent_changed;
    nl_reach_listen(nl_node_life_reach(server->life), &i->on_reach, on_reach_changed);
    return nl_topics_listen(server->agent_topics, agent->id, &i->on_agent);
}

// ---- opening ---------------------------------------------------------------

static int open_local_input(struct input *i, const struct nl_agent *agent) {
    static const struct nl_agent_input_events events = {.on_taken = on_input_acknowledged,
                                                        .on_room = on_upstream_writable};
    struct nl_session *session =
        nl_sessions_find(i->owner->server->sessions, agent->id, agent->epoch);
    const Nodelink__V1__InputOpen *open = i->request->open;
    return session == NULL ? NL_EAGAIN
                           : nl_agent_input_open(&session->inputs, open, &events, i, &i->here);
}

// Builds the name that other clients see: the authenticated user, followed by the name that the
// client supplied.
static void format_caller_name(const struct input *i, const char *client, char out[TEXT_MAX + 1]) {
    struct nl_who who;
    nl_auth_caller(i->owner->server, i->call, &who);
    const char *user = who.user[0] != '\0' ? who.user : "administrator";
    int len = snprintf(out, TEXT_MAX + 1, "%.*s", USER_SHOWN_MAX, user);
    if (client[0] != '\0') {
        snprintf(out + len, (size_t)(TEXT_MAX + 1 - len), " (%.*s)", TEXT_MAX - len - 3, client);
    }
    nl_text_utf8_mend(out);
}

static void connect_to_task(struct input *i, const struct nl_task *task) {
    struct nl_server *server = i->owner->server;
    const struct nl_agent *agent =
        nl_state_agent(nl_cluster_state(server->cluster), task->spec->agent_id);
    bool connected = agent != NULL && agent->connection == NL_AGENT_CONNECTED;
    int rv = NL_EAGAIN;
    if (end_if_unserved(i, agent)) {
        return;
    }
    if (i->request->open->look_at != 0) {
        i->request->open->look_at = task->attempt;
        i->request->open->attempt = 0;
    } else {
        i->request->open->attempt = task->attempt;
    }
    Nodelink__V1__InputOpen *open = i->request->open;
    char *client = open->who, caller[TEXT_MAX + 1];
    if (!i->from_peer) {
        format_caller_name(i, client, caller);
        open->who = caller;
    }
    if (connected && agent->owner == nl_cluster_id(server->cluster)) {
        rv = open_local_input(i, agent);
    } else if (connected && !i->from_peer) {
        rv = open_peer_input(i, agent->owner);
    }
    open->who = client;
    if (rv != NL_OK || watch_route(i, agent) != NL_OK) {
        finish_input(i, NL_RPC_ABORTED, "failed: the task's agent is not connected now; try again");
        return;
    }
    i->opened = true;
    snprintf(i->task_id, sizeof i->task_id, "%s", task->id);
    nl_rpc_message_free(&i->request->base);
    i->request = NULL;
    nl_rpc_call_resume(i->call);
}

// Builds the access request for a task's input. Writing needs the permission to run the task as its
// user on the host. Only watching needs just the `output` permission.
static struct nl_wish make_access_request(const char *verb, const struct nl_task *task) {
    return (struct nl_wish){.verb = verb,
                            .agent = task->spec->agent_id,
                            .task = task,
                            .spec = strcmp(verb, "output") == 0 ? NULL : task->spec};
}

// Checks the caller's permission for the task's input. Returns false after refusing the call.
static bool authorize_input(struct input *i, const struct nl_task *task) {
    struct nl_server *server = i->owner->server;
    const Nodelink__V1__InputOpen *open = i->request->open;
    struct nl_who who;
    char why[NL_ACCESS_WHY];
    i->verb = open->watch || open->look_at != 0 ? "output" : nl_access_verb(task->spec);
    const struct nl_wish wish = make_access_request(i->verb, task);
    nl_auth_caller(server, i->call, &who);
    const char *role;
    if (nl_access_allows(nl_cluster_state(server->cluster), &who, &wish, &role, why)) {
        if (!nl_access_owns(nl_cluster_state(server->cluster), &who, &wish)) {
            nl_authorize_note(server, i->call, &who, &wish, role, NULL);
        }
        return true;
    }
    nl_authorize_note(server, i->call, &who, &wish, NULL, why);
    nl_figures_reject(&server->figures, NL_REJECT_DENIED);
    finish_input(i, NL_RPC_PERMISSION_DENIED, why);
    return false;
}

static bool takes_input(const struct nl_task *task) {
    return task->spec->input || task->spec->terminal != NULL;
}

// Looks up the task to which the input goes. `sure` means that this node has just caught up with
// the leader, so its state is current.
static void look_up_task(struct input *i, bool sure);

static void on_caught_up(void *user, int result, uint64_t index, uint64_t term) {
    (void)index;
    (void)term;
    struct input *i = user;
    i->looking--;
    if (i->call != NULL && !i->finished && i->owner->server->cluster != NULL) {
        if (result == NL_OK) {
            look_up_task(i, true);
        } else {
            finish_input(i, NL_RPC_UNAVAILABLE, "failed: this node has no quorum; try another");
        }
    }
    free_if_idle(i);
}

static void look_up_task(struct input *i, bool sure) {
    struct nl_cluster *cluster = i->owner->server->cluster;
    const char *id = i->request->open->task_id;
    const struct nl_task *task = nl_state_task(nl_cluster_state(cluster), id);
    if (task == NULL && !sure && nl_cluster_read(cluster, READ_MS, on_caught_up, i) == NL_OK) {
        i->looking++;
    } else if (task == NULL) {
        finish_input(i, sure ? NL_RPC_NOT_FOUND : NL_RPC_UNAVAILABLE,
                     sure ? "no such task (never submitted, pruned after its retention time, or "
                            "lost in a restore)"
                          : "failed: this node is too busy; try another");
    } else if (!authorize_input(i, task)) {
        return;
    } else if (!takes_input(task)) {
        finish_input(i, NL_RPC_FAILED_PRECONDITION,
                     "the task was started without a standard input (run -i, or -it)");
    } else if (nl_task_is_terminal(task->state)) {
        Nodelink__V1__InputTaken taken = NODELINK__V1__INPUT_TAKEN__INIT;
        taken.end = NODELINK__V1__INPUT_TAKEN__END__CLOSED;
        taken.message = nl_message_text("the task has ended");
        on_input_acknowledged(i, &taken);
    } else {
        connect_to_task(i, task);
    }
}

static const char *validate_open_request(const Nodelink__V1__InputOpen *open) {
    if (open == NULL) {
        return "the first request must contain `open`";
    }
    if (!nl_text_id_ok(open->task_id)) {
        return "task_id is not valid: use 1 to 128 characters from A-Z a-z 0-9 . _ : -, not "
               "starting with - or .";
    }
    if (!nl_text_id_ok(open->writer) || strlen(open->writer) > TEXT_MAX) {
        return "writer must be a random name of 1 to 64 characters from A-Z a-z 0-9 . _ : -";
    }
    return strlen(open->who) > TEXT_MAX ? "who must be at most 64 bytes" : NULL;
}

static void handle_open_request(struct input *i, Nodelink__V1__InputRequest *request) {
    const char *problem = validate_open_request(request->open);
    i->request = request;
    if (problem != NULL) {
        finish_input(i, NL_RPC_INVALID_ARGUMENT, problem);
        return;
    }
    nl_rpc_call_pause(i->call);
    look_up_task(i, false);
}

// ---- the call --------------------------------------------------------------

static void on_message(struct nl_rpc_call *call, void *user, ProtobufCMessage *message) {
    (void)call;
    struct input *i = user;
    if (i->finished) {
        nl_rpc_message_free(message);
    } else if (!i->opened) {
        handle_open_request(i, (void *)message);
    } else {
        handle_client_data(i, (void *)message);
    }
}

static void on_half_close(struct nl_rpc_call *call, void *user) {
    (void)call;
    struct input *i = user;
    i->half_closed = true;
    if (i->there != NULL) {
        nl_rpc_call_half_close(i->there);
    } else if (!i->opened) {
        finish_input(i, NL_RPC_INVALID_ARGUMENT, "the call had no request; send `open` first");
    } else if (i->confirmed) {
        finish_input(i, NL_RPC_OK, "");
    }
}

static void on_closed(struct nl_rpc_call *call, void *user, const struct nl_rpc_status *status) {
    (void)status;
    struct input *i = user;
    i->finished = true;
    close_upstream(i);
    i->call = NULL;
    nl_rpc_call_unref(call);
    free_if_idle(i);
}

static void start_input_call(struct nl_rpc_call *call, struct nl_server *server, bool from_peer) {
    static const struct nl_rpc_handler handler = {
        .on_message = on_message, .on_half_close = on_half_close, .on_closed = on_closed};
    struct nl_inputs *inputs = server->control->inputs;
    bool full = inputs->count >= 2 * server->settings->watches_max;
    struct input *i = full || server->draining ? NULL : calloc(1, sizeof *i);
    if (full) {
        nl_control_fail(call, NL_RPC_RESOURCE_EXHAUSTED,
                        "failed: this node has reached its limit of input streams: %" PRIu64
                        " (twice watches-max); try another node",
                        2 * server->settings->watches_max);
        return;
    }
    if (i == NULL) {
        nl_control_fail(call, NL_RPC_UNAVAILABLE,
                        "failed: this node is stopping, or out of memory; try another");
        return;
    }
    *i = (struct input){.owner = inputs, .from_peer = from_peer};
    DL_APPEND(inputs->all, i);
    inputs->count++;
    nl_rpc_call_ref(call);
    i->call = call;
    nl_rpc_call_set_handler(call, &handler, i);
}

void nl_control_input(struct nl_rpc_call *call, void *user) {
    start_input_call(call, user, false);
}

void nl_peer_input(struct nl_rpc_call *call, void *user) {
    start_input_call(call, user, true);
}

void nl_inputs_end(struct nl_inputs *inputs, const char *text) {
    struct input *i;
    DL_FOREACH (inputs->all, i) {
        if (i->call != NULL) {
            finish_input(i, NL_RPC_UNAVAILABLE, text);
        }
    }
}

static bool is_still_authorized(const struct input *i) {
    const struct nl_server *server = i->owner->server;
    const struct nl_task *task = i->opened && server->cluster != NULL
                                     ? nl_state_task(nl_cluster_state(server->cluster), i->task_id)
                                     : NULL;
    if (task == NULL) {
        return nl_auth_client_may_stay(server, i->call);
    }
    const struct nl_wish wish = make_access_request(i->verb, task);
    return nl_authorize_stream(server, i->call, &wish);
}

void nl_inputs_recheck(struct nl_inputs *inputs) {
    struct input *i;
    DL_FOREACH (inputs->all, i) {
        if (i->call != NULL && !i->from_peer && !is_still_authorized(i)) {
            finish_input(i, NL_RPC_UNAUTHENTICATED,
                         "failed: the token is no longer valid, or a role of its user has changed");
        }
    }
}
