// Relays task input and its acknowledgments between the node and the supervisor. The supervisor
// consumes the input and tracks the clients that write it.
#include "agent/link/core/internal.h"

void nl_link_input(struct nl_link_core *core, struct nl_link_conn *conn,
                   const Nodelink__V1__TaskRequest *request) {
    if (core->sup_attached) {
        core->inputs = true;
        nl_link_do_input(core, conn, request);
        return;
    }
    // No supervisor is attached. Tell a client that opens the input to try again, and drop all
    // other requests. The client repeats those when it reconnects.
    if (request->control_case != NODELINK__V1__TASK_REQUEST__CONTROL_INPUT_OPEN) {
        return;
    }
    Nodelink__V1__InputTaken taken = NODELINK__V1__INPUT_TAKEN__INIT;
    taken.sub = request->input_open->sub;
    taken.end = NODELINK__V1__INPUT_TAKEN__END__AWAY;
    taken.message = (char *)"the agent's supervisor is starting";
    nl_link_input_taken(core, conn->call, &taken);
}

void nl_link_input_taken(struct nl_link_core *core, uint64_t stream,
                         const Nodelink__V1__InputTaken *taken) {
    struct nl_link_conn *conn = &core->main;
    if (conn->state != NL_LINK_UP || conn->call != stream || taken == NULL) {
        return;  // the node is gone; the writer reconnects through another one
    }
    Nodelink__V1__TaskResponse response = NODELINK__V1__TASK_RESPONSE__INIT;
    response.agent_id = (char *)core->options.agent_id;
    response.epoch = conn->epoch;
    response.control_case = NODELINK__V1__TASK_RESPONSE__CONTROL_INPUT_TAKEN;
    response.input_taken = (Nodelink__V1__InputTaken *)taken;
    nl_link_do_send(core, conn, &response);
}

void nl_link_inputs_away(struct nl_link_core *core) {
    if (core->inputs) {
        Nodelink__V1__InputTaken taken = NODELINK__V1__INPUT_TAKEN__INIT;
        taken.end = NODELINK__V1__INPUT_TAKEN__END__AWAY;
        taken.message = (char *)"the agent's link lost its supervisor";
        nl_link_input_taken(core, core->main.call, &taken);
    }
    core->inputs = false;
}

void nl_link_inputs_gone(struct nl_link_core *core) {
    if (core->inputs) {
        Nodelink__V1__SupInput none = NODELINK__V1__SUP_INPUT__INIT;
        Nodelink__V1__ToSupervisor message = NODELINK__V1__TO_SUPERVISOR__INIT;
        message.body_case = NODELINK__V1__TO_SUPERVISOR__BODY_INPUT;
        message.input = &none;
        nl_link_do_sup(core, &message);
    }
    core->inputs = false;
}
