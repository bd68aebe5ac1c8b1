// Exports spans that show where a task's time went. The node that received the request reports the
// submission. The node that owns the agent when the task ends reports the rest, from the times in
// the state. Loop thread.
//
//   submit      the request, until it was answered
//     commit    until the Raft log committed it
//     wait      the agent was disconnected
//     dispatch  until the command started
//     attempt   from the command's start to its end, linked to the previous attempt;
//               parent of the spans that the command itself reports (TRACEPARENT)
//     report    until the cluster learned of the end
//     takeover  the agent had no node, from one owner to the next
#ifndef NODELINK_SERVER_NODE_TRACES_H
#define NODELINK_SERVER_NODE_TRACES_H

#include "common/trace/exporter.h"
#include "common/trace/tracestate.h"
#include "server/base/parts.h"

struct nl_traces *nl_traces_new(struct nl_server *server);  // NULL: no memory
void nl_traces_close(struct nl_traces *traces);             // NULL is allowed
void nl_traces_on_effect(struct nl_traces *traces, const struct nl_effect *effect);
struct nl_exporter *nl_traces_exporter(const struct nl_traces *traces);  // NULL: no collector

// A submission in progress.
struct nl_traced {
    struct nl_trace parent;  // the client's span; zeros if there is none
    struct nl_trace own;     // the submit span; zeros if no span is created
    uint8_t commit[NL_SPAN_ID_LEN];
    uint64_t begun_ns;  // wall clock
    char text[NL_TRACEPARENT_SIZE];
    char state[NL_TRACESTATE_SIZE];  // the client's tracestate, normalized
    bool stores_state;               // the task has room for it
};
// Starts tracing a submission. Returns the traceparent to store with the task, or "". The returned
// string points into `ret`. `given` is the client's traceparent or NULL, and is ignored if
// malformed. In that case its tracestate `state` is ignored too.
char *nl_traces_begin(struct nl_traces *traces, const char *given, const char *state,
                      const char *task_id, struct nl_traced *ret);
// Returns the tracestate to store with a task whose traceparent is `stored`, or "".
char *nl_traces_state(const struct nl_traced *traced, const char *stored);

struct nl_traced_end {
    // The name of the ControlService method. A prefix up to '/' is ignored.
    const char *method;
    const char *task_id, *agent_id;  // agent_id may be NULL
    bool accepted, existed;
    const char *outcome;
};
void nl_traces_end(struct nl_traces *traces, const struct nl_traced *traced,
                   const struct nl_traced_end *end);

#endif
