#include "tools/run/submit.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/clock.h"
#include "common/base/err.h"
#include "common/proto/runs.h"
#include "common/proto/task_features.h"
#include "tools/core/interrupt.h"

enum { SUBMIT_MS_MAX = 10000, ASK_MS = 2000 };

// The state of one submission. If there are secrets, it first fetches the agent's certificate. If
// an older node rejects the task, it fetches that node's name for the error. If the task ID exists,
// it fetches that task's upload and secrets and submits again.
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
    Nodelink__V1__GetStatusRequest status;
    Nodelink__V1__GetTaskRequest get;
    Nodelink__V1__GetAgentRequest agent;
    const struct nl_run_secrets *secrets;  // NULL: none
    Nodelink__V1__Secrets sealed;
    struct nl_run_replay *replay;  // NULL if the task ID is random
    uint64_t sent_ms;              // wall clock
    bool doubt;                    // the reply to an earlier try was lost
    ProtobufCMessage *reply;       // owned; kept while the time of a replayed task is fetched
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

// ---- the node is of an earlier version ---------------------------------------

static void report_node_too_old(struct submit *s, const char *name, const char *version) {
    struct nl_client_error *e = &s->error;
    snprintf(e->text, sizeof e->text,
             "node %s (version %s, %s) does not support standard input, terminals, copies, other "
             "host users or resource limits; nothing was done",
             name, version, e->address);
    snprintf(e->next, sizeof e->next, "upgrade node %s, then try again", name);
    finish_submit(s, e, NULL);
}

static void on_status(void *user, const struct nl_client_error *error, ProtobufCMessage *message) {
    struct submit *s = user;
    const Nodelink__V1__GetStatusReply *status = (const void *)message;
    if (error != NULL) {
        report_node_too_old(s, s->error.address, "not known");
    } else {
        report_node_too_old(s, status->name, status->version);
        nl_rpc_message_free(message);
    }
}

static bool request_node_status(struct submit *s) {
    s->status = (Nodelink__V1__GetStatusRequest)NL_BRIEF_STATUS_REQUEST;
    struct nl_client_call call = {.method = "GetStatus",
                                  .request = &s->status.base,
                                  .repeat = NL_CLIENT_READ,
                                  .timeout_ms = ASK_MS,
                                  .only = s->error.address};
    return nl_client_start(s->client, &call, on_status, s) == NL_OK;
}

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

static bool request_existing_task(struct submit *s, nl_client_cb done) {
    nodelink__v1__get_task_request__init(&s->get);
    s->get.task_id = s->request->task_id;
    struct nl_client_call call = {
        .method = "GetTask", .request = &s->get.base, .timeout_ms = ASK_MS};
    return nl_client_start(s->client, &call, done, s) == NL_OK;
}

static void on_replayed_task(void *user, const struct nl_client_error *error,
                             ProtobufCMessage *message) {
    struct submit *s = user;
    const Nodelink__V1__GetTaskReply *reply = (const void *)message;
    *s->replay =
        nl_run_replay_of(error == NULL ? reply->task->created_ms : 0, s->doubt, s->sent_ms);
    nl_rpc_message_free(message);
    finish_submit(s, NULL, s->reply);
}

// Returns true if it must first fetch the task, because an older node does not report its time.
static bool check_replay(struct submit *s, ProtobufCMessage *message) {
    const Nodelink__V1__SubmitTaskReply *reply = (const void *)message;
    if (s->replay == NULL || !reply->existed) {
        return false;
    }
    s->doubt = s->doubt && s->before == NULL;  // this client cannot have created that task
    *s->replay = nl_run_replay_of(reply->created_ms, s->doubt, s->sent_ms);
    s->reply = message;
    return reply->created_ms == 0 && request_existing_task(s, on_replayed_task);
}

// ---- submitting ------------------------------------------------------------------

static void on_submitted(void *user, const struct nl_client_error *error,
                         ProtobufCMessage *message) {
    struct submit *s = user;
    bool asked = false;
    bool again = (s->request->spec->upload[0] != '\0' || s->secrets != NULL) && s->before == NULL;
    if (error != NULL) {
        s->error = *error;
    }
    if (error == NULL) {
        asked = check_replay(s, message);
    } else if (error->code == NL_RPC_UNIMPLEMENTED) {
        asked = request_node_status(s);
    } else if (error->code == NL_RPC_ALREADY_EXISTS && again) {
        asked = request_existing_task(s, on_existing_task);
    }
    if (!asked) {
        finish_submit(s, error, message);
    }
}

static int start_submit_call(struct submit *s) {
    // Use SubmitInputTask if the task has fields added after feature version 6 (the first release).
    // A node of that release rejects this method, whereas with SubmitTask it would ignore those
    // fields.
    bool newer = nl_task_unsupported_by_nodes(s->request->spec, 6) != NULL;
    struct nl_client_call call = {
        .method = newer ? "SubmitInputTask" : "SubmitTask",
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
                  const struct nl_run_secrets *secrets, uint64_t patience_ms, nl_client_cb done,
                  void *user) {
    return start_submit((struct submit){.client = client,
                                        .request = request,
                                        .secrets = secrets,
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
