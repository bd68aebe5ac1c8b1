#include "server/control/config/batch.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "cluster/state/rights.h"
#include "common/base/err.h"
#include "common/proto/messages.h"

typedef ProtobufCMessageUnknownField Field;
typedef Nodelink__V1__TaskSpec Spec;

enum {
    // A command has at most 4 MiB less 1 KiB. Its other fields, such as the actor, need the rest.
    STEPS_BYTES_MAX = (4 << 20) - 3 * 1024,
    STEPS_TAG = 1,  // ConfigBatch.steps
    JOB_COPY_BYTES_MAX = 64,
};

static Field *field_at(const struct nl_config_steps *steps, size_t i) {
    return (Field *)(void *)steps->fields.data + i;
}

static size_t count_steps(const struct nl_config_steps *steps) {
    return steps->fields.len / sizeof(Field);
}

void nl_config_steps_close(struct nl_config_steps *steps) {
    for (size_t i = 0; i < count_steps(steps); i++) {
        free(field_at(steps, i)->data);
    }
    nl_buf_close(&steps->fields);
}

static int append_step(struct nl_config_steps *steps, Nodelink__V1__ConfigStep *step) {
    Nodelink__V1__ConfigBatch one = NODELINK__V1__CONFIG_BATCH__INIT;
    one.steps = &step;
    one.n_steps = 1;
    size_t len = protobuf_c_message_get_packed_size(&one.base);
    if (steps->bytes + len > STEPS_BYTES_MAX) {
        return NL_ETOOBIG;
    }
    // protobuf-c writes the tag of an unknown field itself, and then copies its data.
    Field field = {STEPS_TAG, PROTOBUF_C_WIRE_TYPE_LENGTH_PREFIXED, len - 1, malloc(len)};
    if (field.data == NULL || nl_buf_append(&steps->fields, &field, sizeof field) != NL_OK) {
        free(field.data);
        return NL_ENOMEM;
    }
    protobuf_c_message_pack(&one.base, field.data);
    memmove(field.data, field.data + 1, field.len);
    steps->bytes += len;
    return NL_OK;
}

int nl_config_steps_add(struct nl_config_steps *steps, const Nodelink__V1__ConfigChange *change,
                        struct nl_prepared *prepared, struct nl_outcome outcome) {
    Nodelink__V1__ConfigStep step = NODELINK__V1__CONFIG_STEP__INIT;
    const char *method = NULL;
    (void)nl_change_request(change, &method);
    step.method = nl_message_text(method);
    step.role = prepared->role;
    step.no_change = outcome.code == NL_OUTCOME_NOTHING;
    // Convert the command into a batch step. nl_config_step_command does the reverse.
    step.body_case = (Nodelink__V1__ConfigStep__BodyCase)prepared->command->body_case;
    step.user_set = prepared->command->user_set;
    int rv = append_step(steps, &step);
    if (rv == NL_ETOOBIG) {
        nl_problem_set(&prepared->problem, NL_RPC_INVALID_ARGUMENT, NULL,
                       "with this change, the changes are larger than 4 MiB as the cluster stores "
                       "them, which is the limit of one apply; apply some of the files first, "
                       "without --prune");
    }
    return rv;
}

Nodelink__V1__ConfigBatch nl_config_steps_batch(const struct nl_config_steps *steps) {
    Nodelink__V1__ConfigBatch batch = NODELINK__V1__CONFIG_BATCH__INIT;
    batch.base.unknown_fields = (Field *)(void *)steps->fields.data;
    batch.base.n_unknown_fields = (unsigned)count_steps(steps);
    return batch;
}

// Returns whether a role of the owner allows exactly this command, and therefore needs the copy.
static bool is_command_of_role(const struct nl_state *state, const Spec *spec) {
    const Nodelink__V1__User *user = nl_state_owner(state, spec);
    Spec plain = *spec;
    plain.job = nl_message_text(NULL);
    const struct nl_wish wish = {.verb = "run", .spec = &plain};
    for (size_t i = 0; user != NULL && i < user->n_roles; i++) {
        const Nodelink__V1__Role *role = nl_state_role(state, user->roles[i]);
        if (role != NULL && role->n_argv > 0 &&
            nl_role_lacks(state, role, &wish) == NL_LACK_NOTHING) {
            return true;
        }
    }
    return false;
}

int nl_prepared_omit_job_command(struct nl_prepared *prepared, const struct nl_state *state) {
    const Nodelink__V1__Command *command = prepared->command;
    if (command->body_case != NODELINK__V1__COMMAND__BODY_SCHEDULE_SET) {
        return NL_OK;
    }
    Nodelink__V1__RunPlan *plan = command->schedule_set->schedule->plan;
    Nodelink__V1__Secrets secrets = NODELINK__V1__SECRETS__INIT;
    char cmd[sizeof "job " + NL_STATE_ACCESS_NAME_MAX];
    Spec spec = *plan->spec;
    if (spec.job[0] == '\0' || is_command_of_role(state, &spec)) {
        return NL_OK;
    }
    // The permission checks need the remaining fields, and whether there are secrets. The space
    // keeps this text from matching the command of a role.
    snprintf(cmd, sizeof cmd, "job %s", spec.job);
    spec.cmd = cmd;
    spec.n_argv = spec.n_env = spec.n_labels = 0;
    spec.working_dir = spec.upload = nl_message_text(NULL);
    spec.input = false;
    spec.secrets = spec.secrets != NULL ? &secrets : NULL;
    if (protobuf_c_message_get_packed_size(&plan->spec->base) <=
        protobuf_c_message_get_packed_size(&spec.base) + JOB_COPY_BYTES_MAX) {
        return NL_OK;
    }
    Spec *copy = (void *)nl_message_clone(&spec.base);
    if (copy == NULL) {
        return NL_ENOMEM;
    }
    nl_rpc_message_free(&plan->spec->base);
    plan->spec = copy;
    return NL_OK;
}
