#include "server/control/job_call.h"

#include <stdio.h>
#include <stdlib.h>

#include "common/base/err.h"
#include "common/base/text.h"
#include "common/proto/messages.h"
#include "server/auth/auth.h"
#include "server/control/authorize.h"
#include "server/jobs/job_access.h"
#include "server/jobs/saved_job.h"
#include "server/jobs/selection.h"

typedef Nodelink__V1__TaskSpec Spec;

// Returns whether the job may run on the agent `id`. Unknown agents pass, because the submission
// reports them later.
static bool job_allows_agent(const struct nl_state *state, const struct nl_who *who,
                             const Nodelink__V1__JobSet *job, struct nl_selector *choose,
                             const char *id, char why[NL_SAVED_JOB_WHY]) {
    const struct nl_agent *agent = nl_state_agent(state, id);
    char untrusted[NL_SELECTOR_TRUST_WHY];
    Spec spec = *job->spec;
    spec.job = job->name;
    if (agent != NULL && !nl_selection_takes(choose, agent)) {
        nl_text_format(why, NL_SAVED_JOB_WHY,
                       "not allowed: job %s is for agents '%.200s', not for %s", job->name,
                       job->selection, agent->id);
        return false;
    }
    if (agent != NULL && !nl_selection_trusts(state, who, &spec, choose, agent, untrusted)) {
        nl_text_format(why, NL_SAVED_JOB_WHY, "not allowed: %.490s", untrusted);
        nl_text_utf8_mend(why);
        return false;
    }
    return true;
}

// Finds the first agent for which job_allows_agent() returns `wanted`. *ret is `n` if there is
// none.
static int find_agent(const struct nl_state *state, const struct nl_who *who,
                      const Nodelink__V1__JobSet *job, char *const *agents, size_t n, bool wanted,
                      size_t *ret, char why[NL_SAVED_JOB_WHY]) {
    struct nl_selector *choose;
    *ret = 0;
    if (job->selection[0] == '\0') {
        *ret = wanted ? 0 : n;
        return NL_OK;
    }
    int rv = nl_selection_read(state, job->selection, &choose, why, NL_SAVED_JOB_WHY);
    while (rv == NL_OK && *ret < n &&
           job_allows_agent(state, who, job, choose, agents[*ret], why) != wanted) {
        ++*ret;
    }
    nl_selector_free(choose);
    return rv;
}

int nl_job_check_agents(const struct nl_state *state, const struct nl_who *who,
                        const Nodelink__V1__JobSet *job, char *const *agents, size_t n,
                        char why[NL_SAVED_JOB_WHY]) {
    size_t refused;
    int rv = find_agent(state, who, job, agents, n, false, &refused, why);
    return rv == NL_OK && refused < n ? NL_EPERM : rv;
}

int nl_job_first_agent(const struct nl_state *state, const struct nl_who *who,
                       const Nodelink__V1__JobSet *job, char *const *agents, size_t n, size_t *ret,
                       char why[NL_SAVED_JOB_WHY]) {
    int rv = find_agent(state, who, job, agents, n, true, ret, why);
    return rv == NL_OK && *ret == n ? NL_EPERM : rv;
}

// Returns an owned copy of the request with this spec. NULL: no memory.
static ProtobufCMessage *clone_request_with_spec(ProtobufCMessage *message, Spec *spec) {
    Spec **place = &((Nodelink__V1__SubmitTaskRequest *)(void *)message)->spec, *asked = *place;
    *place = spec;
    ProtobufCMessage *copy = nl_message_clone(message);
    *place = asked;
    return copy;
}

static void fill_in_job_command(struct nl_control_op *op, Nodelink__V1__ReplyHeader *header) {
    struct nl_server *server = op->control->server;
    const struct nl_state *state = nl_cluster_state(server->cluster);
    const nl_job_serve *serve = op->user;
    char why[NL_SAVED_JOB_WHY] = "";
    Spec *asked = ((Nodelink__V1__SubmitTaskRequest *)(void *)op->request)->spec, *filled = NULL;
    const Nodelink__V1__JobSet *job = nl_state_job(state, asked->job);
    (void)header;
    if (job == NULL) {
        nl_control_fail(op->call, NL_RPC_INVALID_ARGUMENT,
                        "failed: no job is called %.64s; nothing was done", asked->job);
        return;
    }
    if (job->rollout != NULL) {
        nl_control_fail(
            op->call, NL_RPC_INVALID_ARGUMENT,
            "failed: job %s has rollout rules, which a single task cannot follow; continue "
            "a failed run with nodelink run --retry-failed RUN, or start the whole job with "
            "nodelink job run or POST /v1/runs",
            job->name);
        return;
    }
    nl_auth_caller(server, op->call, &op->who);
    if (nl_job_is_hidden(state, &op->who, job, NULL, why)) {
        const struct nl_wish wish = {.verb = "run", .agent = asked->agent_id, .spec = asked};
        nl_authorize_note(server, op->call, &op->who, &wish, NULL, why);
        nl_control_fail(op->call, NL_RPC_PERMISSION_DENIED, "%s", why);
        return;
    }
    int rv = nl_job_check_agents(state, &op->who, job, &asked->agent_id, 1, why);
    rv = rv == NL_OK ? nl_saved_job_fill(job, asked, &filled, why) : rv;
    ProtobufCMessage *request = rv == NL_OK ? clone_request_with_spec(op->request, filled) : NULL;
    if (filled != NULL) {
        protobuf_c_message_free_unpacked(&filled->base, NULL);
    }
    if (request != NULL) {
        struct nl_control_op *filled_op = nl_control_op_new(server, op->call, request);
        if (filled_op != NULL) {
            (*serve)(filled_op);
        }
    } else if (rv == NL_OK || rv == NL_ENOMEM) {
        nl_control_no_memory(op->call);
    } else {
        nl_control_fail(op->call,
                        rv == NL_EPERM ? NL_RPC_PERMISSION_DENIED : NL_RPC_INVALID_ARGUMENT, "%s",
                        why);
    }
}

void nl_job_call(struct nl_control_op *op, const nl_job_serve *serve) {
    op->user = (void *)(uintptr_t)serve;
    nl_control_read(op, NULL, fill_in_job_command);
}
