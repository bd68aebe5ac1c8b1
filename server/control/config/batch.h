// Collects the changes of an apply into one ConfigBatch command. Each step is encoded when it is
// added, so the size of the command is always known, and proposing it only copies bytes.
#ifndef NODELINK_SERVER_CONTROL_CONFIG_BATCH_H
#define NODELINK_SERVER_CONTROL_CONFIG_BATCH_H

#include "server/control/config/prepare.h"

// Initialize it to zero.
struct nl_config_steps {
    struct nl_buf fields;  // array of ProtobufCMessageUnknownField, which own their data
    size_t bytes;
};
void nl_config_steps_close(struct nl_config_steps *steps);

// Adds prepared->command, which has had this outcome on a draft. Returns NL_ETOOBIG and sets
// prepared->problem if the batch would not fit into a log entry. May return NL_ENOMEM.
int nl_config_steps_add(struct nl_config_steps *steps, const Nodelink__V1__ConfigChange *change,
                        struct nl_prepared *prepared, struct nl_outcome outcome);
// The result borrows from `steps`, and can only be encoded.
Nodelink__V1__ConfigBatch nl_config_steps_batch(const struct nl_config_steps *steps);

// A schedule has a copy of its job's command, although each run uses the job's current one. This
// function replaces a long copy with the job's name, so that the size of a batch does not depend on
// the size of the jobs. It ignores other commands. May return NL_ENOMEM.
int nl_prepared_omit_job_command(struct nl_prepared *prepared, const struct nl_state *state);

#endif
