#include "server/control/control.h"
#include "server/control/audit_calls.h"
#include "server/control/input.h"
#include "server/control/upload.h"

#include <assert.h>
#include <inttypes.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/clock.h"
#include "common/base/crypto.h"
#include "common/base/err.h"
#include "common/base/log.h"
#include "common/base/text.h"
#include "common/proto/feature_version.h"
#include "common/proto/messages.h"
#include "common/proto/names.h"
#include "server/auth/auth.h"
#include "server/base/feature_version.h"
#include "server/jobs/work_access.h"
#include "server/node/forward.h"

enum { REQUEST_ID_MAX = 64, REFUSAL_LINES = 50, REFUSAL_PERIOD_MS = 1000 };
// A larger one is stored without a trace: with it the state would refuse it (NL_SPEC_MAX).
enum { TRACED_SPEC_MAX = 255 * 1024 };
enum { DEFAULT_TIMEOUT_MS = 10000, TIMEOUT_MS_MAX = 60000, MARGIN_MS = 150 };

struct nl_control *nl_control_new(struct nl_server *server) {
    struct nl_control *control = calloc(1, sizeof *control);
    if (control == NULL) {
        return NULL;
    }
    control->server = server;
    nl_scans_init(&control->scans, &server->defer);
    nl_census_init(&control->census, server);
    control->watches = nl_watches_new(server);
    control->inputs = nl_inputs_new(server);
    control->givers = nl_givers_new(server);
    control->forwarder = nl_forwarder_new(server);
    if (control->watches == NULL || control->inputs == NULL || control->givers == NULL ||
        control->forwarder == NULL) {
        nl_forwarder_free(control->forwarder);
        free(control->watches);
        free(control->inputs);
        free(control->givers);
        free(control);
        return NULL;
    }
    return control;
}

void nl_control_free(struct nl_control *control) {
    if (control != NULL) {
        assert(control->operations == 0);
        nl_watches_free(control->watches);
        nl_inputs_free(control->inputs);
        nl_givers_free(control->givers);
        nl_forwarder_free(control->forwarder);
        nl_view_cache_unref(control->view_cache);
        nl_rpc_message_free(control->installed_certs);
        free(control);
    }
}

// ---- small things ----------------------------------------------------------

char *nl_control_trace(struct nl_control_op *op, const char *id,
                       const Nodelink__V1__TaskSpec *spec) {
    // Both values come from one source, because a tracestate belongs to its traceparent.
    bool in_spec = spec->traceparent[0] != '\0';
    char *parent = nl_rpc_call_metadata_list(op->call, NL_METADATA_TRACEPARENT);
    char *state = nl_rpc_call_metadata_list(op->call, NL_METADATA_TRACESTATE);
    char *trace = nl_traces_begin(op->control->server->traces, in_spec ? spec->traceparent : parent,
                                  in_spec ? spec->tracestate : state, id, &op->trace);
    free(parent);
    free(state);
    size_t size = trace[0] != '\0' ? protobuf_c_message_get_packed_size(&spec->base) : 0;
    if (size + strlen(op->trace.state) > TRACED_SPEC_MAX) {
        op->trace.stores_state = false;
    }
    return size <= TRACED_SPEC_MAX ? trace : (char *)protobuf_c_empty_string;
}

const char *nl_control_request_id(const struct nl_rpc_call *call) {
    const char *id = call != NULL ? nl_rpc_call_metadata(call, NL_METADATA_REQUEST_ID) : NULL;
    return id != NULL && strlen(id) <= REQUEST_ID_MAX && nl_text_id_ok(id) ? id : NULL;
}

// What the client is told, under the name that it gave its request.
static void log_refusal(const struct nl_rpc_call *call, enum nl_rpc_code code, const char *text) {
    static struct nl_log_limit limit;
    const char *id = nl_control_request_id(call);
    if (id != NULL) {
        nl_log_limited(&limit, nl_clock_mono_ms(), REFUSAL_LINES, REFUSAL_PERIOD_MS, NL_LOG_INFO,
                       "control", "request refused", "request", id, "method",
                       nl_rpc_call_method(call), "code", nl_rpc_code_name(code), "why", text, NULL);
    }
}

static void fail_v(struct nl_rpc_call *call, enum nl_rpc_code code, const char *fmt, va_list args) {
    char text[1024];
    nl_text_vformat(text, sizeof text, fmt, args);
    log_refusal(call, code, text);
    nl_rpc_call_finish(call, code, text);
}

void nl_control_fail(struct nl_rpc_call *call, enum nl_rpc_code code, const char *fmt, ...) {
    va_list args;
    va_start(args, fmt);
    fail_v(call, code, fmt, args);
    va_end(args);
}

void nl_control_no_memory(struct nl_rpc_call *call) {
    nl_control_fail(call, NL_RPC_RESOURCE_EXHAUSTED, "failed: this node is out of memory");
}

void nl_control_header(struct nl_server *server, Nodelink__V1__ReplyHeader *ret) {
    struct nl_cluster_status status;
    nl_cluster_status(server->cluster, &status);
    nodelink__v1__reply_header__init(ret);
    ret->index = nl_state_index(nl_cluster_state(server->cluster));
    ret->term = status.term;
    ret->node = server->settings->node_name;
    ret->rules = NL_STATE_RULES;
}

uint64_t nl_control_timeout_ms(const struct nl_rpc_call *call) {
    uint64_t left = nl_rpc_call_time_left_ms(call);
    if (left == UINT64_MAX) {
        return DEFAULT_TIMEOUT_MS;
    }
    // gRPC rounds the deadline up by as much as one in a hundred on the wire, and proposals end at
    // the loop's tick: without room for both the client gives up before it hears why.
    uint64_t margin = left / 20 + MARGIN_MS;
    margin = left / 4 < margin ? left / 4 : margin;
    uint64_t timeout = left - margin < TIMEOUT_MS_MAX ? left - margin : TIMEOUT_MS_MAX;
    return timeout > 0 ? timeout : 1;  // 0 would mean the default
}

bool nl_control_id_ok(struct nl_control_op *op, const char *what, const char *id) {
    if (nl_text_id_ok(id)) {
        return true;
    }
    nl_control_op_fail(op, NL_RPC_INVALID_ARGUMENT,
                       "%s is not valid: use 1 to 128 characters from A-Z a-z 0-9 . _ : -, not "
                       "starting with - or .",
                       what);
    return false;
}

// ---- operations ------------------------------------------------------------

struct nl_control_op *nl_control_op_new(struct nl_server *server, struct nl_rpc_call *call,
                                        ProtobufCMessage *request) {
    struct nl_control_op *op = calloc(1, sizeof *op);
    if (op == NULL) {
        nl_rpc_message_free(request);
        nl_control_no_memory(call);
        return NULL;
    }
    nl_rpc_call_ref(call);
    op->control = server->control;
    op->call = call;
    op->request = request;
    op->what = "the request";
    op->control->operations++;
    return op;
}

struct nl_control_op *nl_control_op_again(const struct nl_control_op *op) {
    ProtobufCMessage *copy = nl_message_clone(op->request);
    if (copy == NULL) {
        nl_control_no_memory(op->call);
        return NULL;
    }
    struct nl_control_op *again = nl_control_op_new(op->control->server, op->call, copy);
    if (again != NULL) {
        again->who = op->who;
        memcpy(again->role, op->role, sizeof again->role);
    }
    return again;
}

void nl_control_op_free(struct nl_control_op *op) {
    op->control->operations--;
    op->control->specs_under_way -= op->spec_bytes;
    nl_rpc_call_unref(op->call);
    nl_rpc_message_free(op->request);
    free(op->text);
    if (op->kept != NULL) {
        op->drop(op->kept);
    }
    free(op);
}

bool nl_control_ensure_id(struct nl_control_op *op, char **field) {
    char id[27];
    if (**field != '\0') {
        return true;
    }
    nl_random_id(id);
    char *copy = strdup(id);
    if (copy == NULL) {
        nl_control_op_fail(op, NL_RPC_RESOURCE_EXHAUSTED, "failed: this node is out of memory");
        return false;
    }
    if (*field != protobuf_c_empty_string) {
        free(*field);
    }
    *field = copy;
    return true;
}

const struct nl_state *nl_control_state(const struct nl_control_op *op) {
    return nl_cluster_state(op->control->server->cluster);
}

void nl_control_op_name(struct nl_control_op *op, const char *fmt, ...) {
    va_list args;
    va_start(args, fmt);
    if (vasprintf(&op->text, fmt, args) < 0) {
        op->text = NULL;
    }
    va_end(args);
    op->what = op->text != NULL ? op->text : "the request";
}

static void tell_v(struct nl_control_op *op, enum nl_rpc_code code, const char *fmt, va_list args) {
    char text[1024];
    if (op->tell == NULL) {
        fail_v(op->call, code, fmt, args);
        return;
    }
    nl_text_vformat(text, sizeof text, fmt, args);
    op->tell(op, code, text);
}

void nl_control_op_tell(struct nl_control_op *op, enum nl_rpc_code code, const char *fmt, ...) {
    va_list args;
    va_start(args, fmt);
    tell_v(op, code, fmt, args);
    va_end(args);
}

void nl_control_op_fail(struct nl_control_op *op, enum nl_rpc_code code, const char *fmt, ...) {
    va_list args;
    va_start(args, fmt);
    tell_v(op, code, fmt, args);
    va_end(args);
    nl_control_op_free(op);
}

// ---- reads -----------------------------------------------------------------

static void read_failed(struct nl_control_op *op, int result) {
    nl_figures_reject(&op->control->server->figures,
                      result == NL_EFULL ? NL_REJECT_QUEUE_FULL : NL_REJECT_NO_QUORUM);
    if (result == NL_EFULL) {
        nl_control_op_fail(
            op, NL_RPC_RESOURCE_EXHAUSTED,
            "failed: this node has reached its limit of 65536 concurrent reads; try again");
    } else {
        nl_control_op_fail(op, NL_RPC_UNAVAILABLE,
                           "failed: no quorum: node %s could not confirm with a leader that it is "
                           "up to date (%s); try another node, or allow a stale read",
                           op->control->server->settings->node_name, nl_strerror(result));
    }
}

static void read_in_turn(struct nl_control_op *op);

// A token can expire or be revoked while its read waits. The method would then answer for a caller
// without permissions, with an empty list or "not found". Frees the operation if it returns true.
static bool refuse_lapsed_token(struct nl_control_op *op) {
    struct nl_server *server = op->control->server;
    struct nl_who who;
    if (op->has_own_credential) {
        return false;
    }
    nl_auth_caller(server, op->call, &who);
    if (who.kind >= NL_WHO_NODE) {
        return false;
    }
    nl_control_op_fail(op, NL_RPC_UNAUTHENTICATED, "%s",
                       nl_auth_client_unknown(server, &who, nl_rpc_call_peer(op->call),
                                              nl_rpc_call_method(op->call)));
    return true;
}

static void read_now(struct nl_control_op *op) {
    if (refuse_lapsed_token(op)) {
        return;
    }
    Nodelink__V1__ReplyHeader header;
    nl_control_header(op->control->server, &header);
    header.stale = op->stale;
    op->again = false;
    op->read_done(op, &header);
    if (op->again) {
        nl_scans_go_on(&op->control->scans, &op->scan);
    } else {
        nl_control_op_free(op);
    }
}

static void on_census(struct nl_census_waiter *waiter, const struct nl_schedule_counts *counts) {
    struct nl_control_op *op = NL_CONTAINER(waiter, struct nl_control_op, census);
    if (counts == NULL) {
        nl_control_op_fail(op, NL_RPC_UNAVAILABLE, "failed: this node is stopping");
    } else if (!refuse_lapsed_token(op)) {
        op->census_done(op, counts);
        nl_control_op_free(op);
    }
}

void nl_control_count_schedules(struct nl_control_op *op, nl_census_done done) {
    op->census_done = done;
    op->census.done = on_census;
    nl_census_await(&op->control->census, &op->census);
}

static void on_scan(struct nl_scan *scan) {
    struct nl_control_op *op = NL_CONTAINER(scan, struct nl_control_op, scan);
    if (op->control->server->cluster == NULL) {
        read_failed(op, NL_ECANCELED);
    } else {
        read_now(op);
    }
}

static void read_in_turn(struct nl_control_op *op) {
    if (!op->is_scan) {
        read_now(op);
        return;
    }
    op->scan.run = on_scan;
    int rv = nl_scans_add(&op->control->scans, &op->scan);
    if (rv != NL_OK) {
        read_failed(op, rv);
    }
}

static void on_applied(void *user, int result, uint64_t index, uint64_t term) {
    (void)index;
    (void)term;
    struct nl_control_op *op = user;
    bool closing = op->control->server->cluster == NULL;
    if (result == NL_ETIMEOUT && !closing && !op->stale) {
        // A leader has confirmed that this node is up to date, so the cluster has a quorum.
        nl_control_op_fail(op, NL_RPC_UNAVAILABLE,
                           "failed: this client has seen newer data than the cluster has (index "
                           "%" PRIu64
                           "); if the nodes were reverted or restored, see nodelink "
                           "hold list",
                           op->min_index);
    } else if (result != NL_OK || closing) {
        read_failed(op, closing ? NL_ECANCELED : result);
    } else {
        read_in_turn(op);
    }
}

static void wait_min_index(struct nl_control_op *op) {
    struct nl_cluster *cluster = op->control->server->cluster;
    if (nl_state_index(nl_cluster_state(cluster)) >= op->min_index) {
        read_in_turn(op);
        return;
    }
    int rv = nl_cluster_wait_applied(cluster, op->min_index, nl_control_timeout_ms(op->call),
                                     on_applied, op);
    if (rv != NL_OK) {
        read_failed(op, rv);
    }
}

static void on_read(void *user, int result, uint64_t index, uint64_t term) {
    (void)index;
    (void)term;
    struct nl_control_op *op = user;
    bool closing = op->control->server->cluster == NULL;
    if (result != NL_OK || closing) {
        read_failed(op, closing ? NL_ECANCELED : result);
    } else {
        wait_min_index(op);
    }
}

// After a restart, the state can lack everything that is still in the log. Signing in must work all
// the same, so that people can see the status.
static bool needs_whole_log(const struct nl_control_op *op) {
    bool signs_in = op->has_own_credential ||
                    op->request->descriptor == &nodelink__v1__who_am_irequest__descriptor;
    return !signs_in && op->min_index == 0 &&
           !nl_cluster_has_caught_up(op->control->server->cluster);
}

void nl_control_read(struct nl_control_op *op, const Nodelink__V1__ReadOptions *options,
                     nl_read_done read_done) {
    op->read_done = read_done;
    op->stale = options != NULL && options->stale;
    op->min_index = options != NULL ? options->min_index : 0;
    if (op->stale && needs_whole_log(op)) {
        nl_control_catch_up(op, wait_min_index);
        return;
    }
    if (op->stale) {
        wait_min_index(op);
        return;
    }
    int rv =
        nl_cluster_read(op->control->server->cluster, nl_control_timeout_ms(op->call), on_read, op);
    if (rv != NL_OK) {
        read_failed(op, rv);
    }
}

struct waiting {
    struct nl_control_op *op;
    void (*then)(struct nl_control_op *op);
};

static void on_caught_up(struct nl_server *server, void *user, int result) {
    struct waiting w = *(struct waiting *)user;
    (void)server;
    free(user);
    if (result == NL_OK) {
        w.then(w.op);
    } else {
        nl_control_op_fail(w.op, NL_RPC_UNAVAILABLE, "%s", nl_catch_up_failure(result));
    }
}

void nl_control_catch_up(struct nl_control_op *op, void (*then)(struct nl_control_op *op)) {
    struct waiting *w = malloc(sizeof *w);
    int rv = NL_ENOMEM;
    if (w != NULL) {
        *w = (struct waiting){op, then};
        rv = nl_catch_up(op->control->server, true, nl_control_timeout_ms(op->call), on_caught_up,
                         w);
    }
    if (rv != NL_OK) {
        free(w);
        nl_control_op_fail(op, NL_RPC_UNAVAILABLE, "%s", nl_catch_up_failure(rv));
    }
}

// ---- writes ----------------------------------------------------------------

static void write_failed(struct nl_control_op *op, int result) {
    struct nl_figures *figures = &op->control->server->figures;
    struct nl_cluster *cluster = op->control->server->cluster;
    char why[1024];
    switch (result) {
        case NL_EFULL:
            nl_figures_reject(figures, NL_REJECT_QUEUE_FULL);
            if (cluster == NULL || !nl_cluster_no_room(cluster, why, sizeof why)) {
                snprintf(why, sizeof why,
                         "this node has reached its limit of writes in progress (16384 writes or "
                         "64 MiB), or the leader's queue or disk is full; try again later");
            }
            nl_control_op_fail(op, NL_RPC_RESOURCE_EXHAUSTED, "failed: %s: nothing was done: %s",
                               op->what, why);
            return;
        case NL_ENOQUORUM:
        case NL_ETIMEOUT:
        case NL_ENOTLEADER:
        case NL_ENOMEM:
            nl_figures_reject(figures, NL_REJECT_NO_QUORUM);
            nl_control_op_fail(op, NL_RPC_UNAVAILABLE,
                               "failed: no quorum: %s: nothing was done (%s); try again, or "
                               "another node",
                               op->what, nl_strerror(result));
            return;
        case NL_ETOOBIG:
        case NL_EINVAL:
            nl_figures_reject(figures, NL_REJECT_INVALID);
            nl_control_op_fail(op, NL_RPC_INVALID_ARGUMENT, "failed: %s: %s", op->what,
                               result == NL_EINVAL
                                   ? "the change is not valid; nothing was done"
                                   : "the change exceeds the limit of one write (4 MiB minus 1 "
                                     "KiB); nothing was done. Split it into smaller changes");
            return;
        default:
            if (op->write_lost != NULL) {
                op->write_lost(op);
            }
            nl_control_op_fail(op, NL_RPC_UNAVAILABLE,
                               "unknown: %s: it was sent to the cluster and may have happened "
                               "(%s); check, or repeat it with the same id",
                               op->what, nl_strerror(result));
            return;
    }
}

bool nl_control_all_know(struct nl_control_op *op, uint32_t version) {
    struct nl_server *server = op->control->server;
    char text[NL_UPGRADE_REFUSAL_SIZE];
    assert(version <= NL_STATE_RULES);
    if (nl_cluster_rules(server->cluster, nullptr) >= version) {
        return true;
    }
    if (!nl_cluster_has_caught_up(server->cluster)) {  // the versions in its state may be outdated
        write_failed(op, NL_ENOQUORUM);
        return false;
    }
    nl_figures_reject(&server->figures, NL_REJECT_NOT_READY);
    nl_control_op_fail(op, NL_RPC_FAILED_PRECONDITION, "%s",
                       nl_feature_version_refusal(server->cluster, text));
    return false;
}

static void on_written(void *user, int result, struct nl_outcome outcome, uint64_t index,
                       uint64_t term) {
    struct nl_control_op *op = user;
    if (result != NL_OK) {
        write_failed(op, result);
        return;
    }
    Nodelink__V1__ReplyHeader header = NODELINK__V1__REPLY_HEADER__INIT;
    header.index = index;
    header.term = term;
    header.node = op->control->server->settings->node_name;
    nl_audit_call_applied(op);
    op->write_done(op, outcome, &header);
    nl_control_op_free(op);
}

Nodelink__V1__Command nl_control_command(ProtobufCMessage *body) {
    Nodelink__V1__Command command = NODELINK__V1__COMMAND__INIT;
    const ProtobufCMessageDescriptor *type = command.base.descriptor;
    const ProtobufCFieldDescriptor *field = type->fields;
    while (field->descriptor != body->descriptor) {
        field++;
        assert(field < type->fields + type->n_fields);
    }
    command.body_case = (Nodelink__V1__Command__BodyCase)field->id;
    memcpy((char *)&command + field->offset, (const void *)&body, sizeof(ProtobufCMessage *));
    return command;
}

void nl_control_write(struct nl_control_op *op, Nodelink__V1__Command *command) {
    Nodelink__V1__Actor actor;
    struct nl_who who;
    // Joins and logins do not pass the check in authorize.c. An administrator may need single
    // sign-on to complete the upgrade, and every node that can follow a safe state supports it.
    bool signs_on = command->body_case == NODELINK__V1__COMMAND__BODY_SSO_LOGIN &&
                    nl_state_is_safe(nl_control_state(op));
    if (!signs_on && !nl_control_all_know(op, NL_FEATURE_VERSION_OLDEST)) {
        return;
    }
    command->actor = nl_audit_call_actor(op, &who, &actor) ? &actor : NULL;
    int rv = nl_cluster_propose(op->control->server->cluster, command,
                                nl_control_timeout_ms(op->call), on_written, op);
    command->actor = NULL;
    if (rv != NL_OK) {
        write_failed(op, rv);
    }
}
