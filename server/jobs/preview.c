#include "server/jobs/preview.h"

#include <stdlib.h>
#include <string.h>

#include "common/base/crypto.h"
#include "common/base/err.h"
#include "common/proto/messages.h"

// ---- the digest --------------------------------------------------------------

static void clear_text(char *text) {
    if (text[0] != '\0') {  // an empty string may be a constant
        text[0] = '\0';
    }
}

// Clears the fields that identify a request, in a message from nl_message_clone. All other fields
// count for the digest, at any depth.
static void clear_request_fields(ProtobufCMessage *message) {
    const ProtobufCMessageDescriptor *type = message->descriptor;
    if (type == &nodelink__v1__task_spec__descriptor) {
        Nodelink__V1__TaskSpec *spec = (void *)message;
        clear_text(spec->traceparent);
        clear_text(spec->tracestate);
        return;
    }
    if (type == &nodelink__v1__run_plan__descriptor) {
        Nodelink__V1__RunPlan *plan = (void *)message;
        clear_text(plan->what);  // the plan lists the hosts that it has selected
        clear_text(plan->task_key);
        plan->follows_failure = false;  // it only affects how long the run is kept
        plan->unavailable = 0;          // it can only make batches smaller
        protobuf_c_message_free_unpacked((ProtobufCMessage *)plan->request, NULL);
        protobuf_c_message_free_unpacked((ProtobufCMessage *)plan->selector, NULL);
        plan->request = NULL;
        plan->selector = NULL;
        // The commands contain these values, and a digest must stay valid during an upgrade.
        while (plan->n_parameter_values > 0) {
            Nodelink__V1__Label *value = plan->parameter_values[--plan->n_parameter_values];
            protobuf_c_message_free_unpacked(&value->base, NULL);
        }
    }
    for (unsigned i = 0; i < type->n_fields; i++) {
        const ProtobufCFieldDescriptor *field = &type->fields[i];
        if (field->type != PROTOBUF_C_TYPE_MESSAGE ||
            (field->flags & PROTOBUF_C_FIELD_FLAG_ONEOF) != 0) {
            continue;
        }
        size_t n;
        ProtobufCMessage *const *parts = nl_message_values(message, field, &n);
        for (size_t k = 0; k < n && parts[k] != NULL; k++) {
            clear_request_fields(parts[k]);
        }
    }
}

static int compute_digest(const Nodelink__V1__RunPlan *plan, char out[NL_PLAN_DIGEST_SIZE]) {
    ProtobufCMessage *copy = nl_message_clone(&plan->base);
    if (copy == NULL) {
        return NL_ENOMEM;
    }
    clear_request_fields(copy);
    uint8_t sum[NL_SHA256_LEN], *packed = malloc(protobuf_c_message_get_packed_size(copy) + 1);
    int rv = packed != NULL ? NL_OK : NL_ENOMEM;
    if (rv == NL_OK) {
        nl_sha256_of(packed, protobuf_c_message_pack(copy, packed), sum);
        nl_hex_encode(sum, NL_PLAN_DIGEST_BYTES, out);
    }
    free(packed);
    protobuf_c_message_free_unpacked(copy, NULL);
    return rv;
}

int nl_preview_check(const Nodelink__V1__RunPlan *plan, const char *digest) {
    char actual[NL_PLAN_DIGEST_SIZE];
    if (digest[0] == '\0') {
        return NL_OK;
    }
    int rv = compute_digest(plan, actual);
    return rv == NL_OK && strcmp(actual, digest) != 0 ? NL_EINVAL : rv;
}

// ---- the reply ---------------------------------------------------------------

int nl_preview_open(const struct nl_state *state, const struct nl_who *who,
                    Nodelink__V1__RunPlan *plan, struct nl_preview *ret) {
    *ret = (struct nl_preview){.reply = NODELINK__V1__CREATE_RUN_REPLY__INIT,
                               .run = NODELINK__V1__RUN__INIT};
    size_t n = plan->n_agents;
    uint8_t *bytes = calloc(2, n);
    if (bytes == NULL) {
        return NL_ENOMEM;
    }
    for (size_t i = 0; i < n; i++) {
        const struct nl_agent *agent = nl_state_agent(state, plan->agents[i]);
        if (agent != NULL && agent->connection != NL_AGENT_DELETED &&
            nl_access_shows(state, who, agent->id, NULL)) {
            bytes[i] = (uint8_t)agent->connection;
            bytes[n + i] = agent->paused != NULL;
        }
    }
    enum nl_outcome_code code;
    if (nl_run_obstacle(state, plan, &code, ret->obstacle) == NL_OK && code != NL_OUTCOME_OK) {
        ret->reply.obstacle = ret->obstacle;
    }
    ret->run.plan = plan;
    ret->reply.run = &ret->run;
    ret->reply.connections = (ProtobufCBinaryData){n, bytes};
    ret->reply.paused = (ProtobufCBinaryData){n, bytes + n};
    ret->reply.plan_digest = ret->digest;
    int rv = nl_unfinished_list_for_plan(state, who, plan, &ret->unfinished, &ret->reply);
    return rv == NL_OK ? compute_digest(plan, ret->digest) : rv;
}

void nl_preview_close(struct nl_preview *preview) {
    free(preview->reply.connections.data);
    nl_unfinished_list_close(&preview->unfinished);
}
