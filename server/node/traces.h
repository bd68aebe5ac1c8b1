// Where a task's time went, for a collector: the submit at the node that was asked, the rest at the
// node that has the agent when the task ends, from what the state records. Loop thread.
//
//   submit                 the request, until it was answered
//     commit               until the log had it
//     wait                 the agent was away
//     dispatch             until the command was started
//     attempt              from the command's start to its end, linked to the attempt before;
//                          parent of what the command reports itself (TRACEPARENT)
//     report               until the cluster knew the end
//     takeover             the agent had no node; from one owner to the next
#ifndef NODELINK_SERVER_NODE_TRACES_H
#define NODELINK_SERVER_NODE_TRACES_H

#include "common/trace/exporter.h"
#include "server/base/parts.h"

struct nl_traces *nl_traces_new(struct nl_server *server);  // NULL: no memory
void nl_traces_close(struct nl_traces *traces);             // NULL is allowed
void nl_traces_on_effect(struct nl_traces *traces, const struct nl_effect *effect);
struct nl_exporter *nl_traces_exporter(const struct nl_traces *traces);  // NULL: no collector

// A submit under way.
struct nl_traced {
    struct nl_trace parent;  // of the client; zeros: none
    struct nl_trace own;     // its span; zeros: none is made
    uint8_t commit[NL_SPAN_ID_LEN];
    uint64_t begun_ns;  // wall clock
    char text[NL_TRACEPARENT_SIZE];
};
// What the task is to keep as its traceparent, or "". `given` is what the client says, or NULL;
// what is malformed counts as nothing. Points into `ret`.
char *nl_traces_begin(struct nl_traces *traces, const char *given, const char *task_id,
                      struct nl_traced *ret);

struct nl_traced_end {
    const char *method;              // of ControlService; what stands before a '/' doesn't matter
    const char *task_id, *agent_id;  // agent_id or NULL
    bool accepted, existed;
    const char *outcome;
};
void nl_traces_end(struct nl_traces *traces, const struct nl_traced *traced,
                   const struct nl_traced_end *end);

#endif
