#include "server/agents/agent_inputs.h"

#include <stdlib.h>
#include <utlist.h>

#include "common/base/err.h"
#include "common/proto/messages.h"
#include "server/agents/session.h"

// An input passes through OPENING, OPEN and CLOSING, and is then freed. Once its InputOpen was
// sent, it is freed only after its InputClose is sent. Otherwise the task would still count the
// writer as attached.
enum phase { OPENING, OPEN, CLOSING };

struct nl_agent_input {
    struct nl_agent_inputs *inputs;  // NULL: nothing can be sent any more
    Nodelink__V1__InputOpen *open;   // owned
    enum phase phase;
    bool due;  // a frame is waiting for room in the queue
    const struct nl_agent_input_events *events;
    void *user;
    uint64_t sub;
    struct nl_agent_input *prev, *next;
};

void nl_agent_inputs_init(struct nl_agent_inputs *inputs, struct nl_session *session) {
    *inputs = (struct nl_agent_inputs){.session = session};
}

static void unlink_input(struct nl_agent_input *i) {
    if (i->inputs != NULL) {
        DL_DELETE(i->inputs->all, i);
        i->inputs = NULL;
    }
}

static void input_free(struct nl_agent_input *i) {
    unlink_input(i);
    protobuf_c_message_free_unpacked(&i->open->base, NULL);
    free(i);
}

// ---- to the agent ----------------------------------------------------------

static void init_input_frame(const struct nl_agent_input *i, Nodelink__V1__TaskRequest *frame) {
    struct nl_session *session = i->inputs->session;
    nodelink__v1__task_request__init(frame);
    frame->agent_id = session->agent_id;
    frame->epoch = nl_session_epoch(session);
}

// Sends InputOpen to the agent. Returns NL_EAGAIN if the task itself has not been sent yet, because
// the agent would not know the task.
static int send_open(struct nl_agent_input *i) {
    Nodelink__V1__TaskRequest frame;
    if (!nl_session_core_knows(i->inputs->session->core, i->open->task_id)) {
        return NL_EAGAIN;
    }
    init_input_frame(i, &frame);
    frame.control_case = NODELINK__V1__TASK_REQUEST__CONTROL_INPUT_OPEN;
    frame.input_open = i->open;
    return nl_session_send(i->inputs->session, &frame);
}

static int send_close(struct nl_agent_input *i) {
    Nodelink__V1__TaskRequest frame;
    Nodelink__V1__InputClose close_frame = NODELINK__V1__INPUT_CLOSE__INIT;
    close_frame.sub = i->sub;
    init_input_frame(i, &frame);
    frame.control_case = NODELINK__V1__TASK_REQUEST__CONTROL_INPUT_CLOSE;
    frame.input_close = &close_frame;
    return nl_session_send(i->inputs->session, &frame);
}

int nl_agent_input_send(struct nl_agent_input *i, const Nodelink__V1__InputData *data) {
    if (i->inputs == NULL) {
        return NL_ECLOSED;
    }
    Nodelink__V1__TaskRequest frame;
    Nodelink__V1__InputData copy = *data;
    copy.sub = i->sub;
    init_input_frame(i, &frame);
    frame.control_case = NODELINK__V1__TASK_REQUEST__CONTROL_INPUT_DATA;
    frame.input_data = &copy;
    int rv = i->phase == OPENING ? NL_EFULL : nl_session_send(i->inputs->session, &frame);
    if (rv == NL_EFULL) {
        i->due = true;
    }
    return rv;
}

static int flush_input(struct nl_agent_input *i) {
    int rv = i->phase == OPENING ? send_open(i) : i->phase == CLOSING ? send_close(i) : NL_OK;
    if (rv != NL_OK) {
        return rv;
    }
    i->due = false;
    if (i->phase == CLOSING) {
        input_free(i);
        return NL_OK;
    }
    i->phase = OPEN;
    i->events->on_room(i->user);  // may close the input or fill the queue again
    return NL_OK;
}

void nl_agent_inputs_flush(struct nl_agent_inputs *inputs) {
    struct nl_agent_input *i, *next;
    DL_FOREACH_SAFE (inputs->all, i, next) {
        int rv = i->due ? flush_input(i) : NL_OK;
        if (rv != NL_OK && rv != NL_EAGAIN) {
            return;
        }
    }
}

// ---- the writer's side -----------------------------------------------------

int nl_agent_input_open(struct nl_agent_inputs *inputs, const Nodelink__V1__InputOpen *open,
                        const struct nl_agent_input_events *events, void *user,
                        struct nl_agent_input **ret) {
    struct nl_agent_input *i = calloc(1, sizeof *i);
    Nodelink__V1__InputOpen *copy = (void *)nl_message_clone(&open->base);
    if (i == NULL || copy == NULL) {
        free(i);
        protobuf_c_message_free_unpacked(copy != NULL ? &copy->base : NULL, NULL);
        return NL_ENOMEM;
    }
    *i = (struct nl_agent_input){.inputs = inputs, .open = copy, .events = events, .user = user};
    i->sub = copy->sub = ++inputs->last_sub;
    DL_APPEND(inputs->all, i);
    i->due = send_open(i) != NL_OK;
    i->phase = i->due ? OPENING : OPEN;
    *ret = i;
    return NL_OK;
}

void nl_agent_input_close(struct nl_agent_input *i) {
    if (i == NULL) {
        return;
    }
    if (i->inputs == NULL || i->phase == OPENING || send_close(i) == NL_OK) {
        input_free(i);
        return;
    }
    i->phase = CLOSING;
    i->due = true;
}

// ---- from the agent --------------------------------------------------------

static void end_all_inputs(struct nl_agent_inputs *inputs, const Nodelink__V1__InputTaken *taken) {
    struct nl_agent_input *i, *next;
    DL_FOREACH_SAFE (inputs->all, i, next) {
        i->inputs = NULL;
    }
    struct nl_agent_input *first = inputs->all;
    inputs->all = NULL;
    DL_FOREACH_SAFE (first, i, next) {
        if (i->phase == CLOSING) {
            input_free(i);
        } else {
            i->events->on_taken(i->user, taken);
        }
    }
}

void nl_agent_inputs_break(struct nl_agent_inputs *inputs) {
    Nodelink__V1__InputTaken taken = NODELINK__V1__INPUT_TAKEN__INIT;
    taken.end = NODELINK__V1__INPUT_TAKEN__END__AWAY;
    taken.message = nl_message_text("the agent's stream to its node ended");
    end_all_inputs(inputs, &taken);
}

void nl_agent_inputs_frame(struct nl_agent_inputs *inputs, const Nodelink__V1__InputTaken *taken) {
    struct nl_agent_input *i = NULL;
    if (taken->sub == 0) {
        end_all_inputs(inputs, taken);
        return;
    }
    DL_SEARCH_SCALAR(inputs->all, i, sub, taken->sub);
    if (i == NULL || i->phase == CLOSING) {
        return;
    }
    if (taken->end != NODELINK__V1__INPUT_TAKEN__END__OPEN) {
        unlink_input(i);
    }
    i->events->on_taken(i->user, taken);
}
