// Forwards clients' standard input for tasks from this node to an agent's stream.
//
// Loop thread. Embedded in a session.
#ifndef NODELINK_SERVER_AGENTS_AGENT_INPUTS_H
#define NODELINK_SERVER_AGENTS_AGENT_INPUTS_H

#include <nodelink/v1/task.pb-c.h>

struct nl_session;
struct nl_agent_input;

struct nl_agent_inputs {
    struct nl_session *session;
    struct nl_agent_input *all;  // a short list: interactive users and active copies
    uint64_t last_sub;
};

struct nl_agent_input_events {
    // Reports progress. After a report with `end`, nothing more can be sent and no event follows.
    void (*on_taken)(void *user, const Nodelink__V1__InputTaken *taken);
    void (*on_room)(void *user);  // the send queue has room again after NL_EFULL
};

void nl_agent_inputs_init(struct nl_agent_inputs *inputs, struct nl_session *session);
// Call this when the agent's stream has ended. Every client that writes input gets a final report
// with the end reason AWAY (the agent is disconnected).
void nl_agent_inputs_break(struct nl_agent_inputs *inputs);
void nl_agent_inputs_frame(struct nl_agent_inputs *inputs, const Nodelink__V1__InputTaken *taken);
// Sends pending frames. Call it when the send queue has room again, and after sending a task.
void nl_agent_inputs_flush(struct nl_agent_inputs *inputs);

// Opens a task's input, even if the task has not reached the agent yet. Copies `open`, and never
// calls back before it returns. Can fail with NL_ENOMEM.
int nl_agent_input_open(struct nl_agent_inputs *inputs, const Nodelink__V1__InputOpen *open,
                        const struct nl_agent_input_events *events, void *user,
                        struct nl_agent_input **ret);
// Sends input data. Returns NL_EFULL if the queue is full (retry after on_room), or NL_ECLOSED.
int nl_agent_input_send(struct nl_agent_input *input, const Nodelink__V1__InputData *data);
// Closes the input, after which no callback follows. May be called from a callback. NULL is
// allowed.
void nl_agent_input_close(struct nl_agent_input *input);

#endif
