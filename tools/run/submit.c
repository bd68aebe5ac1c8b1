#include "tools/run/submit.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/clock.h"
#include "common/base/err.h"
#include "common/proto/runs.h"
#include "common/proto/waits.h"
#include "tools/core/interrupt.h"

enum { SUBMIT_MS_MAX = 10000, ASK_MS = 2000 };

// The state of one submission. If there are secrets, it first fetches the agent's certificate. If
// the task ID exists, it fetches that task's upload and secrets and submits again.
struct submit {
    struct nl_client *client;
    Nodelink__V1__SubmitTaskRequest *request;
    uint64_t patience_ms;
    // The caller's upload ID, saved while the request holds the existing task's upload ID.
    // Otherwise NULL.
    char *given;
    Nodelink__V1__GetTaskReply *before;  // owned; the existing task with this id
    nl_client_cb done;
    void *user;
    struct nl_client_error error;
    Nodelink__V1__GetTaskRequest get;
    Nodelink__V1__GetAgentRequest agent;
    const struct nl_run_secrets *secrets;  // NULL: none
    Nodelink__V1__Secrets sealed;
    struct nl_run_replay *replay;  // NULL if the task ID is random
    uint64_t sent_ms;              // wall clock
    bool doubt;                    // the reply to an earlier try was lost
};

static void finish_submit(struct submit *s, const struct nl_client_error *error,
                          ProtobufCMessage *message) {
    if (s->given != NULL) {
        s->request->spec->upload = s->given;
    }
    if (s->secrets != NULL) {
        s->request->spec->secrets = NULL;
    }
    s->done(s->user, error, message);
    nl_rpc_message_free(s->before != NULL ? &s->before->base : NULL);
    free(s->sealed.sealed.data);
    free(s);
}

static int start_submit_call(struct submit *s);

// ---- the same task again -------------------------------------------------------

// Called when a task with this ID already exists. Resubmits with that task's upload ID and secrets,
// so that the node can compare the rest of the request. The node cannot compare those two fields: a
// repeated upload has a new ID (`cmd` shows whether its content is the same), and secrets differ
// each time they are encrypted.
static void on_existing_task(void *user, const struct nl_client_error *error,
                             ProtobufCMessage *message) {
    struct submit *s = user;
    s->before = (Nodelink__V1__GetTaskReply *)message;
    if (error == NULL) {
        Nodelink__V1__TaskSpec *spec = s->request->spec, *before = s->before->task->spec;
        s->given = spec->upload;
        spec->upload = before->upload;
        spec->secrets =
            nl_secrets_alike(spec->secrets, before->secrets) ? before->secrets : spec->secrets;
    }
    if (error != NULL || start_submit_call(s) != NL_OK) {
        finish_submit(s, &s->error, NULL);
    }
}

static bool request_existing_task(struct submit *s) {
    nodelink__v1__get_task_request__init(&s->get);
    s->get.task_id = s->request->task_id;
    struct nl_client_call call = {
        .method = "GetTask", .request = &s->get.base, .timeout_ms = ASK_MS};
    return nl_client_start(s->client, &call, on_existing_task, s) == NL_OK;
}

static void check_replay(struct submit *s, const Nodelink__V1__SubmitTaskReply *reply) {
    if (s->replay == NULL || !reply->existed) {
        return;
    }
    s->doubt = s->doubt && s->before == NULL;  // this client cannot have created that task
    *s->replay = nl_run_replay_of(reply->created_ms, s->doubt, s->sent_ms);
}

// ---- submitting ------------------------------------------------------------------

static void on_submitted(void *user, const struct nl_client_error *error,
                         ProtobufCMessage *message) {
    struct submit *s = user;
    bool again = (s->request->spec->upload[0] != '\0' || s->secrets != NULL) && s->before == NULL;
    if (error == NULL) {
        check_replay(s, (const void *)message);
        finish_submit(s, NULL, message);
        return;
    }
    s->error = *error;
    if (error->code == NL_RPC_FAILED_PRECONDITION &&
        strstr(error->text, NL_REFUSED_AS_PAUSED) != NULL) {
        nl_run_name_flags(s->error.text);
        snprintf(s->error.next, sizeof s->error.next, "%s", NL_WAIT_PAUSE_HINT);
    }
    if (error->code != NL_RPC_ALREADY_EXISTS || !again || !request_existing_task(s)) {
        finish_submit(s, &s->error, message);
    }
}

static int start_submit_call(struct submit *s) {
    struct nl_client_call call = {
        .method = "SubmitTask",
        .request = &s->request->base,
        .repeat = NL_CLIENT_IDEMPOTENT,
        .timeout_ms = s->patience_ms < SUBMIT_MS_MAX ? s->patience_ms : SUBMIT_MS_MAX,
        .ret_doubt = &s->doubt,
        .is_withdrawn = nl_interrupt_was_ctrl_c,
    };
    return nl_client_start(s->client, &call, on_submitted, s);
}

// ---- secrets -----------------------------------------------------------------------

static void on_agent(void *user, const struct nl_client_error *error, ProtobufCMessage *message) {
    struct submit *s = user;
    char *certificate = NULL;
    if (error != NULL) {
        s->error = *error;
    } else {
        certificate = nl_run_certificate((const void *)message, &s->error);
    }
    bool sealed = certificate != NULL &&
                  nl_run_seal(s->secrets, s->request->spec, &certificate, 1, &s->sealed, &s->error);
    nl_rpc_message_free(message);
    s->request->spec->secrets = &s->sealed;
    if (sealed && start_submit_call(s) != NL_OK) {
        s->error =
            (struct nl_client_error){.code = NL_RPC_RESOURCE_EXHAUSTED, .text = "out of memory"};
        sealed = false;
    }
    if (!sealed) {
        finish_submit(s, &s->error, NULL);
    }
}

static int request_agent_certificate(struct submit *s) {
    nodelink__v1__get_agent_request__init(&s->agent);
    s->agent.agent_id = s->request->spec->agent_id;
    struct nl_client_call call = {
        .method = "GetAgent",
        .request = &s->agent.base,
        .timeout_ms = s->patience_ms < SUBMIT_MS_MAX ? s->patience_ms : SUBMIT_MS_MAX,
    };
    return nl_client_start(s->client, &call, on_agent, s);
}

static int start_submit(struct submit settings) {
    struct submit *s = malloc(sizeof *s);
    if (s == NULL) {
        return NL_ENOMEM;
    }
    *s = settings;
    s->sent_ms = nl_clock_wall_ms();
    int rv = s->secrets != NULL ? request_agent_certificate(s) : start_submit_call(s);
    if (rv != NL_OK) {
        free(s);
    }
    return rv;
}

int nl_run_submit(struct nl_client *client, Nodelink__V1__SubmitTaskRequest *request,
                  uint64_t patience_ms, nl_client_cb done, void *user) {
    return start_submit((struct submit){.client = client,
                                        .request = request,
                                        .patience_ms = patience_ms,
                                        .done = done,
                                        .user = user});
}

int nl_run_submit_plan(struct nl_client *client, Nodelink__V1__SubmitTaskRequest *request,
                       const struct nl_run_plan *plan, struct nl_run_replay *ret_replay,
                       nl_client_cb done, void *user) {
    return start_submit(
        (struct submit){.client = client,
                        .request = request,
                        .secrets = plan->secrets,
                        .patience_ms = plan->options->patience_ms,
                        .replay = nl_run_can_replay(plan->options) ? ret_replay : NULL,
                        .done = done,
                        .user = user});
}

// ---- docker run --detach -------------------------------------------------------------

bool nl_run_awaits_container(const struct nl_run_plan *plan) {
    return plan->options->detach && plan->spec.docker != NULL &&
           plan->spec.docker->operation_case == NODELINK__V1__DOCKER_OPERATION__OPERATION_RUN;
}

bool nl_run_container_started(const Nodelink__V1__Task *task) {
    if (task != NULL && task->has_result) {
        return task->result->kind == NODELINK__V1__TASK_RESULT__KIND__EXITED;
    }
    return task != NULL && task->state == NODELINK__V1__TASK_STATE__TASK_RUNNING;
}
