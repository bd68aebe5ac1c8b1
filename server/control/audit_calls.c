#include "server/control/audit_calls.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/text.h"
#include "common/proto/messages.h"
#include "server/auth/auth.h"

struct watched {
    struct nl_rpc_observer observer;  // must be first: its pointer is cast to this struct
    struct nl_server *server;
    struct nl_who who;
    struct nl_buf args;
    char command[NL_AUDIT_SHORT_TEXT_MAX];
    char role[NL_STATE_ACCESS_NAME_MAX + 1];
    char agent[NL_STATE_ID_MAX + 1], task[NL_STATE_ID_MAX + 1];
    const char *verb;
    bool is_read, is_dry_run, recorded;
};

static bool is_read_only_method(const char *method) {
    return nl_text_starts_with(method, "Get") || nl_text_starts_with(method, "List") ||
           nl_text_starts_with(method, "Watch") || nl_text_starts_with(method, "WhoAmI") ||
           nl_text_starts_with(method, "Read");
}

static bool is_dry_run(const ProtobufCMessage *request) {
    const ProtobufCFieldDescriptor *field =
        protobuf_c_message_descriptor_get_field_by_name(request->descriptor, "dry_run");
    return field != NULL &&
           *(const protobuf_c_boolean *)(const void *)((const char *)request + field->offset);
}

// Returns whether this is an empty Certify or SetLogLevels request, which only reads the current
// value.
static bool is_value_query(const ProtobufCMessage *request) {
    const ProtobufCMessageDescriptor *type = request->descriptor;
    return (type == &nodelink__v1__certify_request__descriptor ||
            type == &nodelink__v1__set_log_levels_request__descriptor) &&
           protobuf_c_message_get_packed_size(request) == 0;
}

static uint64_t applied_index(const struct nl_server *server) {
    return server->cluster != NULL ? nl_state_index(nl_cluster_state(server->cluster)) : 0;
}

static struct watched *find_call_observer(const struct nl_server *server,
                                          const struct nl_rpc_call *call) {
    return nl_auth_audit(server->auth) != NULL ? (void *)nl_rpc_call_observer(call) : NULL;
}

static struct nl_audit_entry make_audit_entry(const struct watched *w,
                                              const struct nl_rpc_call *call) {
    return (struct nl_audit_entry){.who = &w->who,
                                   .peer = nl_rpc_call_peer(call),
                                   .request_id = nl_control_request_id(call),
                                   .verb = w->verb,
                                   .agent = w->agent,
                                   .task = w->task,
                                   .command = w->command,
                                   .role = w->role,
                                   .is_read = w->is_read,
                                   .index = applied_index(w->server),
                                   .args = &w->args};
}

static void on_call_ended(struct nl_rpc_observer *observer, struct nl_rpc_call *call,
                          const struct nl_rpc_status *status) {
    struct watched *w = (void *)observer;
    struct nl_audit_entry e = make_audit_entry(w, call);
    if (status->code == NL_RPC_OK) {
        e.result = "ok";
    } else if (status->code == NL_RPC_PERMISSION_DENIED) {
        e.why = status->message;
    } else if (status->code == NL_RPC_CANCELLED) {
        e.result = "unknown";
        e.error = "the client disconnected before the reply";
    } else {
        e.failed = !nl_text_starts_with(status->message, "unknown: ");
        e.result = e.failed ? "failed" : "unknown";
        e.error = status->message;
    }
    if (!w->recorded) {
        nl_audit_note(nl_auth_audit(w->server->auth), &e);
    }
    w->server->control->operations--;
    nl_buf_close(&w->args);
    free(w);
}

// Sets the command text of the audit line. A dry run is marked in this text, because the CLI's
// table cuts off the arguments that would show it.
static void set_command_text(struct watched *w, const char *method, const char *object) {
    snprintf(w->command, sizeof w->command, "%s%s%s%s", method, w->is_dry_run ? " (dry run)" : "",
             object != NULL ? " " : "", nl_message_text(object));
}

static void describe_request_object(struct watched *w, const char *method,
                                    const ProtobufCMessage *request) {
    static const char *const NAMES[] = {"name", "run_id", "id"};
    const char *object = NULL;
    for (size_t i = 0; object == NULL && i < sizeof NAMES / sizeof NAMES[0]; i++) {
        object = nl_audit_find_text(request, NAMES[i]);
    }
    set_command_text(w, method, object);
    snprintf(w->agent, sizeof w->agent, "%s",
             nl_message_text(nl_audit_find_text(request, "agent_id")));
    snprintf(w->task, sizeof w->task, "%s",
             nl_message_text(nl_audit_find_text(request, "task_id")));
}

void nl_audit_call_begin(struct nl_server *server, struct nl_rpc_call *call,
                         const struct nl_who *who, const ProtobufCMessage *request) {
    const struct nl_audit_args_options options = {.commands = server->settings->audit_commands};
    const char *method = basename(nl_rpc_call_method(call));
    // Skip submits, because they are too frequent to observe and they record their own refusals.
    if (request == NULL || !nl_audit_is_on(nl_auth_audit(server->auth)) ||
        is_read_only_method(method) || nl_text_starts_with(method, "Submit") ||
        find_call_observer(server, call) != NULL) {
        return;
    }
    struct watched *w = calloc(1, sizeof *w);
    if (w == NULL) {
        return;  // out of memory: the access decision is still recorded, but not the outcome
    }
    w->observer.ended = on_call_ended;
    w->server = server;
    w->who = *who;
    w->verb =
        request->descriptor == &nodelink__v1__create_run_request__descriptor ? "run" : "admin";
    w->is_dry_run = is_dry_run(request);
    w->is_read = w->is_dry_run || is_value_query(request);
    describe_request_object(w, method, request);
    nl_buf_init(&w->args, 0);
    nl_audit_args(&w->args, request, &options);
    server->control->operations++;
    nl_rpc_call_observe(call, &w->observer);
}

static void record_authorization(struct watched *w, const struct nl_rpc_call *call,
                                 const struct nl_wish *wish, const char *role, const char *why) {
    w->verb = wish->verb;
    snprintf(w->role, sizeof w->role, "%s", nl_message_text(role));
    if (wish->agent != NULL) {
        snprintf(w->agent, sizeof w->agent, "%s", wish->agent);
    }
    if (wish->what != NULL) {
        set_command_text(w, basename(nl_rpc_call_method(call)), wish->what);
    }
    struct nl_audit_entry e = make_audit_entry(w, call);
    e.as_user = wish->spec != NULL ? wish->spec->as_user : NULL;
    e.why = why;
    e.result = why == NULL ? "requested" : NULL;
    w->recorded = w->recorded || why != NULL;
    // Record refusals immediately. Also record ChangeNode now, because a node that removes itself
    // could no longer send its audit line to the other nodes when the call ends.
    if (why != NULL ||
        (!w->is_read && strcmp(basename(nl_rpc_call_method(call)), "ChangeNode") == 0)) {
        nl_audit_note(nl_auth_audit(w->server->auth), &e);
    }
}

void nl_audit_call_decided(struct nl_server *server, const struct nl_rpc_call *call,
                           const struct nl_who *who, const struct nl_wish *wish, const char *role,
                           const char *why) {
    struct watched *w = find_call_observer(server, call);
    const char *method = basename(nl_rpc_call_method(call));
    if (w != NULL) {
        record_authorization(w, call, wish, role, why);
        return;
    }
    nl_audit_note(
        nl_auth_audit(server->auth),
        &(struct nl_audit_entry){.who = who,
                                 .peer = nl_rpc_call_peer(call),
                                 .request_id = nl_control_request_id(call),
                                 .verb = wish->verb,
                                 .agent = wish->agent,
                                 .as_user = wish->spec != NULL ? wish->spec->as_user : NULL,
                                 .task = wish->task != NULL ? wish->task->id : NULL,
                                 .command = strcmp(wish->verb, "admin") == 0 ? method : NULL,
                                 .role = role,
                                 .why = why,
                                 .is_read = is_read_only_method(method),
                                 .index = applied_index(server)});
}

bool nl_audit_call_actor(const struct nl_control_op *op, struct nl_who *who,
                         Nodelink__V1__Actor *ret) {
    const struct nl_server *server = op->control->server;
    const struct watched *w = find_call_observer(server, op->call);
    nodelink__v1__actor__init(ret);
    ret->host = strstr(nl_rpc_call_method(op->call), ".JoinService/") != NULL;
    if (ret->host) {
        *who = (struct nl_who){.kind = NL_WHO_NOBODY};
    } else if (w != NULL || op->who.kind != NL_WHO_NOBODY) {
        *who = w != NULL ? w->who : op->who;
    } else {
        nl_auth_caller(server, op->call, who);
    }
    ret->user = who->user;
    ret->token = who->token;
    ret->role = nl_message_text(op->role[0] == '\0' && w != NULL ? w->role : op->role);
    ret->peer = nl_message_text(nl_rpc_call_peer(op->call));
    ret->request_id = nl_message_text(nl_control_request_id(op->call));
    ret->method = nl_message_text(basename(nl_rpc_call_method(op->call)));
    return who->kind != NL_WHO_NODE;
}

void nl_audit_call_applied(const struct nl_control_op *op) {
    struct watched *w = find_call_observer(op->control->server, op->call);
    if (w != NULL) {
        w->recorded = true;
    }
}
