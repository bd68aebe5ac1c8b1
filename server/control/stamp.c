#include "server/control/stamp.h"

#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"
#include "common/proto/display.h"
#include "common/proto/messages.h"
#include "common/term/columns.h"

typedef Nodelink__V1__TaskSpec Spec;

struct stamp {
    const struct nl_state *state;
    // A repeated request keeps the `cmd` that it was first stored with, so that it is still
    // recognized as a repeat.
    const char *stored_cmd;  // or NULL
};

static const char *find_stored_cmd(const struct nl_state *state,
                                   const Nodelink__V1__Command *command) {
    if (command->body_case == NODELINK__V1__COMMAND__BODY_TASK_SUBMIT) {
        const struct nl_task *task = nl_state_task(state, command->task_submit->task_id);
        return task != NULL && !nl_task_spec_trimmed(task) ? task->spec->cmd : NULL;
    }
    const struct nl_run *run = command->body_case == NODELINK__V1__COMMAND__BODY_RUN_CREATE
                                   ? nl_state_run(state, command->run_create->run_id)
                                   : NULL;
    return run != NULL ? run->plan->spec->cmd : NULL;
}

// Sets the spec fields that the node controls. *ret_cmd is the new spec->cmd, which the caller
// frees, or NULL if `cmd` is unchanged. May return NL_ENOMEM.
static int stamp_spec(const struct stamp *stamp, Spec *spec, char **ret_cmd) {
    const Nodelink__V1__AccessRecord *user =
        nl_state_access(stamp->state, NL_ACCESS_USER, spec->submitted_by);
    spec->submitter_id = user != NULL ? user->user_id : 0;
    *ret_cmd = NULL;
    if (stamp->stored_cmd != NULL && strcmp(stamp->stored_cmd, spec->cmd) == 0) {
        return NL_OK;
    }
    int rv = nl_spec_correct_cmd(spec, ret_cmd);
    if (*ret_cmd != NULL && strlen(*ret_cmd) >= NL_SPEC_CMD_SIZE) {
        nl_text_fit(*ret_cmd, NL_SPEC_CMD_SIZE, *ret_cmd, NL_SPEC_CMD_SIZE);
    }
    spec->cmd = *ret_cmd != NULL ? *ret_cmd : spec->cmd;
    return rv;
}

// Calls stamp_spec on every spec inside `message`, which must own its parts. Repeated fields are
// skipped: the commands of a run's steps come from saved jobs, and the state machine sets their
// owner.
static int stamp_nested_specs(const struct stamp *stamp, ProtobufCMessage *message) {
    if (message->descriptor == &nodelink__v1__task_spec__descriptor) {
        Spec *spec = (Spec *)(void *)message;
        char *old = spec->cmd, *cmd;
        int rv = stamp_spec(stamp, spec, &cmd);
        if (cmd != NULL && old != protobuf_c_empty_string) {
            free(old);
        }
        return rv;
    }
    int rv = NL_OK;
    for (unsigned i = 0; rv == NL_OK && i < message->descriptor->n_fields; i++) {
        const ProtobufCFieldDescriptor *field = &message->descriptor->fields[i];
        uint32_t chosen = field->id;
        ProtobufCMessage *inner = NULL;
        if ((field->flags & PROTOBUF_C_FIELD_FLAG_ONEOF) != 0) {
            memcpy(&chosen, (char *)message + field->quantifier_offset, sizeof chosen);
        }
        if (field->type == PROTOBUF_C_TYPE_MESSAGE && field->label != PROTOBUF_C_LABEL_REPEATED &&
            chosen == field->id) {
            memcpy((void *)&inner, (char *)message + field->offset, sizeof(ProtobufCMessage *));
        }
        rv = inner != NULL ? stamp_nested_specs(stamp, inner) : NL_OK;
    }
    return rv;
}

int nl_control_stamp(const struct nl_state *state, Nodelink__V1__Command *command) {
    return stamp_nested_specs(&(struct stamp){state, find_stored_cmd(state, command)},
                              &command->base);
}

// Writes a task submission using shallow copies. Submissions are frequent, so this avoids a full
// clone.
static int write_stamped_task(struct nl_control_op *op, const struct stamp *stamp,
                              const Nodelink__V1__Command *of) {
    Nodelink__V1__Command command = *of;
    Nodelink__V1__TaskSubmit m = *of->task_submit;
    Spec spec = *m.spec;
    char *cmd;
    m.spec = &spec;
    command.task_submit = &m;
    int rv = stamp_spec(stamp, &spec, &cmd);
    if (rv == NL_OK) {
        nl_control_write(op, &command);
    }
    free(cmd);
    return rv;
}

static int write_stamped_clone(struct nl_control_op *op, const struct stamp *stamp,
                               const Nodelink__V1__Command *of) {
    ProtobufCMessage *command = nl_message_clone(&of->base);
    if (command == NULL) {
        return NL_ENOMEM;
    }
    int rv = stamp_nested_specs(stamp, command);
    if (rv == NL_OK) {
        nl_control_write(op, (Nodelink__V1__Command *)(void *)command);
    }
    protobuf_c_message_free_unpacked(command, NULL);
    return rv;
}

void nl_control_write_stamped(struct nl_control_op *op, Nodelink__V1__Command *command) {
    const struct nl_cluster *cluster = op->control->server->cluster;
    if (cluster == NULL) {
        nl_control_write(op, command);  // reports that this node is stopping
        return;
    }
    const struct nl_state *state = nl_cluster_state(cluster);
    const struct stamp stamp = {state, find_stored_cmd(state, command)};
    int rv = command->body_case == NODELINK__V1__COMMAND__BODY_TASK_SUBMIT
                 ? write_stamped_task(op, &stamp, command)
                 : write_stamped_clone(op, &stamp, command);
    if (rv != NL_OK) {
        nl_control_op_fail(op, NL_RPC_RESOURCE_EXHAUSTED, "failed: this node is out of memory");
    }
}
