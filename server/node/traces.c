#include "server/node/traces.h"

#include <nodelink/version.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <uthash.h>

#include "common/base/clock.h"
#include "common/base/crypto.h"
#include "common/base/err.h"
#include "common/base/log.h"
#include "common/proto/messages.h"
#include "common/trace/timing.h"
#include "server/node/change_log.h"

enum { CLOSE_GRACE_MS = 1000, PHASES_MAX = 4 * NL_STATE_ATTEMPTS_MAX, NS_PER_MS = 1000000 };
enum { RANDOM_LEN = 4096 };

// The node that a disconnected agent last used, and when it disconnected. The replicated state
// forgets both when the agent reconnects.
struct away {
    UT_hash_handle hh;
    uint64_t since_ms, owner;
    char id[];
};

struct nl_traces {
    struct nl_server *server;
    struct nl_exporter *exporter;  // NULL: tracing is off
    struct away *away;
    // A buffer of random bytes for trace and span IDs. A system call for each ID would dominate the
    // cost of tracing.
    uint8_t random[RANDOM_LEN];
    size_t random_left;
};

struct nl_traces *nl_traces_new(struct nl_server *server) {
    const struct nl_settings *s = server->settings;
    const struct nl_span_source source = {"nodelinkd", NL_VERSION, s->node_name};
    const struct nl_otlp_settings otlp = {s->trace_endpoint, s->trace_headers_file};
    struct nl_traces *t = calloc(1, sizeof *t);
    if (t == NULL) {
        return NULL;
    }
    t->server = server;
    if (nl_exporter_new(&otlp, &source, &t->exporter) != NL_OK) {
        free(t);
        return NULL;
    }
    return t;
}

static void forget_disconnect(struct nl_traces *t, struct away *away) {
    HASH_DEL(t->away, away);
    free(away);
}

void nl_traces_close(struct nl_traces *t) {
    if (t != NULL) {
        struct away *away = t->away, *next;
        HASH_CLEAR(hh, t->away);  // frees the table, but not the entries
        for (; away != NULL; away = next) {
            next = away->hh.next;
            free(away);
        }
        nl_exporter_close(t->exporter, CLOSE_GRACE_MS);
        free(t);
    }
}

struct nl_exporter *nl_traces_exporter(const struct nl_traces *t) {
    return t->exporter;
}

// ---- submits ---------------------------------------------------------------

static bool is_sampled(const struct nl_traces *t, const uint8_t trace_id[NL_TRACE_ID_LEN]) {
    uint32_t random;
    memcpy(&random, trace_id + NL_TRACE_ID_LEN - sizeof random, sizeof random);
    return random < t->server->settings->trace_ratio * ((double)UINT32_MAX + 1);
}

static void take_random_bytes(struct nl_traces *t, uint8_t *out, size_t len) {
    if (t->random_left < len) {
        nl_random_bytes(t->random, sizeof t->random);
        t->random_left = sizeof t->random;
    }
    t->random_left -= len;
    memcpy(out, t->random + t->random_left, len);
}

char *nl_traces_begin(struct nl_traces *t, const char *given, const char *state,
                      const char *task_id, struct nl_traced *ret) {
    *ret = (struct nl_traced){.begun_ns = nl_clock_wall_ns(), .stores_state = true};
    bool has_parent = nl_traceparent_parse(given, &ret->parent);
    if (!has_parent && t->exporter == NULL) {
        *ret = (struct nl_traced){0};
        return ret->text;
    }
    nl_tracestate_normalize(has_parent ? state : NULL, ret->state);
    if (t->exporter == NULL) {
        nl_traceparent_format(&ret->parent, ret->text);
        return ret->text;
    }
    if (has_parent) {
        // Derive the span ID from the client's span and the task ID, so that a retry on another
        // node reports the same span.
        ret->own = ret->parent;
        nl_trace_span_id(&ret->parent, task_id, "submit", 0, ret->own.span_id);
    } else {
        ret->parent = (struct nl_trace){0};
        take_random_bytes(t, ret->own.trace_id, sizeof ret->own.trace_id);
        take_random_bytes(t, ret->own.span_id, sizeof ret->own.span_id);
        ret->own.sampled = is_sampled(t, ret->own.trace_id);
    }
    take_random_bytes(t, ret->commit, sizeof ret->commit);
    nl_traceparent_format(&ret->own, ret->text);
    return ret->text;
}

char *nl_traces_state(const struct nl_traced *traced, const char *stored) {
    return nl_message_text(stored[0] != '\0' && traced->stores_state ? traced->state : NULL);
}

static const uint8_t *id_or_null(const uint8_t id[NL_SPAN_ID_LEN]) {
    static const uint8_t zeros[NL_SPAN_ID_LEN];
    return memcmp(id, zeros, sizeof zeros) != 0 ? id : NULL;
}

// If a client submits an existing task again without a traceparent, adds this submission to the
// trace that is stored with the task.
static void join_original_trace(const struct nl_traces *t, const char *task_id,
                                struct nl_traced *traced) {
    const struct nl_task *task = nl_state_task(nl_cluster_state(t->server->cluster), task_id);
    struct nl_trace first;
    if (id_or_null(traced->parent.span_id) == NULL && task != NULL &&
        nl_traceparent_parse(task->spec->traceparent, &first)) {
        traced->parent = first;
        memcpy(traced->own.trace_id, first.trace_id, sizeof first.trace_id);
        traced->own.sampled = first.sampled;
        traced->own.random = first.random;
        nl_tracestate_normalize(task->spec->tracestate, traced->state);
    }
}

void nl_traces_end(struct nl_traces *t, const struct nl_traced *traced,
                   const struct nl_traced_end *end) {
    struct nl_traced copy = *traced;
    if (t->exporter == NULL || id_or_null(copy.own.span_id) == NULL) {
        return;
    }
    if (end->existed) {
        join_original_trace(t, end->task_id, &copy);
    }
    if (!copy.own.sampled) {
        return;
    }
    const char *slash = strrchr(end->method, '/');
    char method[100];
    snprintf(method, sizeof method, "nodelink.v1.ControlService/%s",
             slash != NULL ? slash + 1 : end->method);
    const struct nl_span_attribute attributes[] = {
        {"rpc.system.name", "grpc", 0},
        {"rpc.method", method, 0},
        {"nodelink.task.id", end->task_id, 0},
        {end->agent_id != NULL ? "nodelink.agent.id" : NULL, end->agent_id, 0},
        {end->accepted ? NULL : "error.type", end->outcome, 0},
    };
    struct nl_span span = {.trace_id = copy.own.trace_id,
                           .id = copy.own.span_id,
                           .parent = id_or_null(copy.parent.span_id),
                           .state = copy.state,
                           .random = copy.own.random,
                           .name = "submit",
                           .kind = NL_SPAN_SERVER,
                           .start_ns = copy.begun_ns,
                           .end_ns = nl_clock_wall_ns(),
                           .attributes = attributes,
                           .n_attributes = sizeof attributes / sizeof attributes[0],
                           .status = end->accepted ? NL_SPAN_UNSET : NL_SPAN_ERROR,
                           .why = end->outcome};
    nl_exporter_put(t->exporter, &span);
    span.parent = copy.own.span_id;
    span.id = copy.commit;
    span.name = "commit";
    span.kind = NL_SPAN_INTERNAL;
    span.n_attributes = 0;
    span.status = NL_SPAN_UNSET;
    nl_exporter_put(t->exporter, &span);
}

// ---- tasks -----------------------------------------------------------------

static const char *span_name(enum nl_phase_kind kind) {
    return kind == NL_PHASE_RUN ? NL_TRACE_ATTEMPT : nl_phase_name(kind);
}

// Exports the span for one phase of a task.
static void export_phase_span(struct nl_traces *t, const struct nl_task *task,
                              const struct nl_trace *trace, const struct nl_phase *phase) {
    const Nodelink__V1__TaskResult *result = phase->result;
    bool is_run = phase->kind == NL_PHASE_RUN, is_last = phase->attempt == task->attempt;
    bool exited = is_run && result != NULL && result->signal == 0 &&
                  result->kind == NODELINK__V1__TASK_RESULT__KIND__EXITED;
    const Nodelink__V1__AttemptRecord *earlier = nl_task_earlier(task, phase->attempt);
    enum nl_task_state state = is_last           ? task->state
                               : earlier != NULL ? (enum nl_task_state)earlier->state
                                                 : NL_TASK_FAILED;
    bool failed = is_run && state != NL_TASK_COMPLETED;
    const struct nl_span_attribute attributes[] = {
        {"nodelink.task.id", task->id, 0},
        {"nodelink.agent.id", task->spec->agent_id, 0},
        {"nodelink.attempt", NULL, phase->attempt},
        {exited ? "process.exit.code" : NULL, NULL, exited ? result->exit_code : 0},
        {is_run && is_last && task->pid != 0 ? "process.pid" : NULL, NULL, task->pid},
        {failed ? "error.type" : NULL, nl_task_state_name(state), 0},
    };
    char state_text[NL_TRACESTATE_SIZE];
    nl_tracestate_normalize(task->spec->tracestate, state_text);
    bool has_link = is_run && phase->attempt > 1;
    uint8_t id[NL_SPAN_ID_LEN], before[NL_SPAN_ID_LEN];
    nl_trace_span_id(trace, task->id, span_name(phase->kind), phase->attempt, id);
    if (has_link) {
        nl_trace_span_id(trace, task->id, NL_TRACE_ATTEMPT, phase->attempt - 1, before);
    }
    nl_exporter_put(t->exporter,
                    &(struct nl_span){.trace_id = trace->trace_id,
                                      .id = id,
                                      .parent = trace->span_id,
                                      .link = has_link ? before : NULL,
                                      .state = state_text,
                                      .random = trace->random,
                                      .name = span_name(phase->kind),
                                      .kind = NL_SPAN_INTERNAL,
                                      .start_ns = phase->from_ms * NS_PER_MS,
                                      .end_ns = phase->to_ms * NS_PER_MS,
                                      .attributes = attributes,
                                      .n_attributes = sizeof attributes / sizeof attributes[0],
                                      .status = failed ? NL_SPAN_ERROR : NL_SPAN_UNSET,
                                      .why = is_last           ? task->reason
                                             : earlier != NULL ? earlier->reason
                                                               : NULL});
}

static void on_task_ended(struct nl_traces *t, const struct nl_task *task) {
    const struct nl_server *server = t->server;
    struct nl_phase phases[PHASES_MAX];
    struct nl_trace trace;
    if (!nl_traceparent_parse(task->spec->traceparent, &trace) || !trace.sampled ||
        !nl_is_reporting_node(
            server, nl_state_agent(nl_cluster_state(server->cluster), task->spec->agent_id))) {
        return;
    }
    const struct nl_timing timing = {.created_ms = task->created_ms,
                                     .dispatched_ms = task->dispatched_ms,
                                     .started_ms = task->started_ms,
                                     .finished_ms = task->finished_ms,
                                     .attempt = task->attempt,
                                     .ended = true,
                                     .result = task->result,
                                     .earlier = task->earlier};
    size_t n = nl_timing_phases(&timing, phases, PHASES_MAX);
    for (size_t i = 0; i < n; i++) {
        export_phase_span(t, task, &trace, &phases[i]);
    }
}

// ---- agents ----------------------------------------------------------------

// NOLINTNEXTLINE(readability-function-size): uthash's macros are counted, too
static void on_agent_disconnected(struct nl_traces *t, const struct nl_effect *effect) {
    const char *id = effect->agent->id;
    size_t size = strlen(id) + 1;
    struct away *away = malloc(sizeof *away + size);
    // If the allocation fails, the disconnect is not recorded, and traces show the agent as having
    // reconnected at once.
    if (away != NULL) {
        memcpy(away->id, id, size);
        away->since_ms = effect->agent->disconnected_ms;
        away->owner = effect->old_owner;
        HASH_ADD_STR(t->away, id, away);
    }
}

static void export_takeover_span(struct nl_traces *t, const struct nl_task *task,
                                 const char *before, uint64_t from_ms, uint64_t to_ms) {
    uint8_t id[NL_SPAN_ID_LEN], attempt[NL_SPAN_ID_LEN];
    struct nl_trace trace;
    if (!nl_traceparent_parse(task->spec->traceparent, &trace) || !trace.sampled) {
        return;
    }
    const struct nl_span_attribute attributes[] = {
        {"nodelink.task.id", task->id, 0},
        {"nodelink.agent.id", task->spec->agent_id, 0},
        {"nodelink.attempt", NULL, task->attempt},
        {before != NULL ? "nodelink.node.before" : NULL, before, 0},
    };
    char state[NL_TRACESTATE_SIZE];
    nl_tracestate_normalize(task->spec->tracestate, state);
    nl_trace_span_id(&trace, task->id, "takeover", to_ms, id);
    nl_trace_span_id(&trace, task->id, NL_TRACE_ATTEMPT, task->attempt, attempt);
    nl_exporter_put(t->exporter,
                    &(struct nl_span){.trace_id = trace.trace_id,
                                      .id = id,
                                      .parent = trace.span_id,
                                      .link = attempt,
                                      .state = state,
                                      .random = trace.random,
                                      .name = "takeover",
                                      .kind = NL_SPAN_INTERNAL,
                                      .start_ns = from_ms * NS_PER_MS,
                                      .end_ns = to_ms * NS_PER_MS,
                                      .attributes = attributes,
                                      .n_attributes = sizeof attributes / sizeof attributes[0]});
}

// Handles a reconnected agent. Exports a takeover span for each active task that the agent's
// previous node dispatched.
static void on_agent_connected(struct nl_traces *t, const struct nl_effect *effect,
                               const struct away *away) {
    const struct nl_state *state = nl_cluster_state(t->server->cluster);
    const struct nl_agent *agent = effect->agent;
    const struct nl_node *before =
        nl_state_node(state, away != NULL ? away->owner : effect->old_owner);
    uint64_t to_ms = agent->connected_ms, from_ms = away != NULL ? away->since_ms : to_ms;
    const struct nl_task *task = NULL;
    while ((task = nl_state_agent_task_next(state, agent, task)) != NULL) {
        if (task->epoch != 0 && !nl_task_is_terminal(task->state)) {
            export_takeover_span(t, task, before != NULL ? before->name : NULL,
                                 from_ms < to_ms ? from_ms : to_ms, to_ms);
        }
    }
}

// NOLINTNEXTLINE(readability-function-size): uthash's macros are counted, too
static void on_agent_effect(struct nl_traces *t, const struct nl_effect *effect) {
    const struct nl_agent *agent = effect->agent;
    struct away *away = NULL;
    if (agent->connection == effect->old_connection && !effect->registered) {
        return;
    }
    HASH_FIND_STR(t->away, agent->id, away);
    if (effect->registered && agent->owner == nl_cluster_id(t->server->cluster)) {
        on_agent_connected(t, effect, away);
    }
    bool stays =
        agent->connection == NL_AGENT_DISCONNECTED || agent->connection == NL_AGENT_UNREACHABLE;
    if (away != NULL && !stays) {
        forget_disconnect(t, away);
    } else if (away == NULL && stays) {
        on_agent_disconnected(t, effect);
    }
}

void nl_traces_on_effect(struct nl_traces *t, const struct nl_effect *effect) {
    if (t->exporter == NULL) {
        return;
    }
    if (effect->kind == NL_EFFECT_AGENT) {
        on_agent_effect(t, effect);
    } else if (effect->kind == NL_EFFECT_TASK && nl_task_is_terminal(effect->task->state) &&
               !nl_task_is_terminal(effect->old_state)) {
        on_task_ended(t, effect->task);
    }
}
