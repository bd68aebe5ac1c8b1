#include "server/control/job_call.h"

#include <stdio.h>
#include <stdlib.h>

#include "common/base/err.h"
#include "common/base/text.h"
#include "common/proto/messages.h"
#include "server/auth/auth.h"
#include "server/jobs/saved_job.h"
#include "server/jobs/selection.h"

typedef Nodelink__V1__TaskSpec Spec;

// Where the request has its spec, and the agents that it names.
static Spec **find_spec(ProtobufCMessage *message, char ***ret_agents, size_t *ret_n) {
    const ProtobufCMessageDescriptor *type = message->descriptor;
    *ret_n = 0;
    *ret_agents = NULL;
    if (type == &nodelink__v1__create_run_request__descriptor) {
        Nodelink__V1__RunPlan *plan = ((Nodelink__V1__CreateRunRequest *)(void *)message)->plan;
        *ret_agents = plan->agents;
        *ret_n = plan->n_agents;
        return &plan->spec;
    }
    Spec **spec = &((Nodelink__V1__SubmitTaskRequest *)(void *)message)->spec;
    *ret_agents = &(*spec)->agent_id;
    *ret_n = 1;
    return spec;
}

// Agents that the job is not for are refused by name; of those that are not there the submit tells.
static int check_agents(const struct nl_state *state, const struct nl_who *who,
                        const Nodelink__V1__JobSet *job, char *const *agents, size_t n,
                        char why[NL_SAVED_JOB_WHY]) {
    struct nl_selector *choose;
    char untrusted[NL_SELECTOR_TRUST_WHY];
    Spec spec = *job->spec;
    spec.job = job->name;
    if (job->selection[0] == '\0') {
        return NL_OK;
    }
    int rv = nl_selection_read(state, job->selection, &choose, why, NL_SAVED_JOB_WHY);
    for (size_t i = 0; rv == NL_OK && i < n; i++) {
        const struct nl_agent *agent = nl_state_agent(state, agents[i]);
        if (agent != NULL && !nl_selection_takes(choose, agent)) {
            snprintf(why, NL_SAVED_JOB_WHY,
                     "not allowed: job %s is for agents '%.200s', not for %s", job->name,
                     job->selection, agent->id);
            rv = NL_EPERM;
        } else if (agent != NULL &&
                   !nl_selection_trusts(state, who, &spec, choose, agent, untrusted)) {
            snprintf(why, NL_SAVED_JOB_WHY, "not allowed: %.490s", untrusted);
            nl_text_utf8_mend(why);  // where it was cut
            rv = NL_EPERM;
        }
    }
    nl_selector_free(choose);
    return rv;
}

// The request with this spec instead of its own; owned. NULL: no memory.
static ProtobufCMessage *with_spec(ProtobufCMessage *message, Spec *spec) {
    char **agents;
    size_t n;
    Spec **place = find_spec(message, &agents, &n), *asked = *place;
    *place = spec;
    ProtobufCMessage *copy = nl_message_clone(message);
    *place = asked;
    return copy;
}

static void fill(struct nl_control_op *op, Nodelink__V1__ReplyHeader *header) {
    struct nl_server *server = op->control->server;
    const struct nl_state *state = nl_cluster_state(server->cluster);
    const nl_job_serve *serve = op->user;
    char why[NL_SAVED_JOB_WHY] = "", **agents;
    size_t n;
    Spec *asked = *find_spec(op->request, &agents, &n), *filled = NULL;
    const Nodelink__V1__JobSet *job = nl_state_job(state, asked->job);
    (void)header;
    if (job == NULL) {
        nl_control_fail(op->call, NL_RPC_INVALID_ARGUMENT,
                        "failed: no job is called %.64s; nothing was done", asked->job);
        return;
    }
    nl_auth_caller(server, op->call, &op->who);
    int rv = check_agents(state, &op->who, job, agents, n, why);
    rv = rv == NL_OK ? nl_saved_job_fill(job, asked, &filled, why) : rv;
    ProtobufCMessage *request = rv == NL_OK ? with_spec(op->request, filled) : NULL;
    if (filled != NULL) {
        protobuf_c_message_free_unpacked(&filled->base, NULL);
    }
    if (request != NULL) {
        (*serve)(op->call, server, request);
    } else if (rv == NL_OK || rv == NL_ENOMEM) {
        nl_control_fail(op->call, NL_RPC_RESOURCE_EXHAUSTED, "failed: this node is out of memory");
    } else {
        nl_control_fail(op->call,
                        rv == NL_EPERM ? NL_RPC_PERMISSION_DENIED : NL_RPC_INVALID_ARGUMENT, "%s",
                        why);
    }
}

void nl_job_call(struct nl_rpc_call *call, struct nl_server *server, ProtobufCMessage *message,
                 const nl_job_serve *serve) {
    struct nl_control_op *op = nl_control_op_new(server, call, message);
    if (op != NULL) {
        op->user = (void *)(uintptr_t)serve;
        op->read_done = fill;
        nl_control_read(op, NULL);
    }
}
