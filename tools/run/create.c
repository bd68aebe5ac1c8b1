// Creates the run in the cluster that `run`, `job run`, `docker` and `cp` on many agents follow.
#include <stdlib.h>
#include <string.h>

#include "common/base/crypto.h"
#include "common/base/err.h"
#include "common/proto/messages.h"
#include "common/proto/plan.h"
#include "common/proto/runs.h"
#include "tools/run/rollout.h"
#include "tools/run/secrets.h"

enum { BEGIN_MS_MAX = 10000, AGENTS_MAX = 50000, PLAN_BYTES_MAX = 2 << 20 };

struct creation {
    struct nl_run_many *many;
    struct nl_run_roll *roll;
    struct nl_run_batches batches;
    Nodelink__V1__TaskSpec spec;
    Nodelink__V1__CreateRunRequest request;
    struct nl_run_sealed sealed;
    struct nl_client_error error;
    const char *fallback;  // why this program has to submit the tasks itself; or NULL
};

// Only the cluster can do what these ask for.
static bool is_rollout(const struct nl_run_plan *plan) {
    return plan->retried != NULL || nl_run_has_batches(plan->options);
}

static bool ask_create(struct creation *c) {
    uint64_t patience_ms = c->many->plan->options->patience_ms;
    // Earlier nodes would ignore the new fields, and drop an upload while the run still needs it.
    bool extended =
        nl_plan_version(c->request.plan) > 0 || (c->spec.input && !is_rollout(c->many->plan));
    struct nl_client_call call = {
        .method = extended ? "CreateExtendedRun" : "CreateRun",
        .request = &c->request.base,
        .repeat = NL_CLIENT_IDEMPOTENT,
        .timeout_ms = patience_ms < BEGIN_MS_MAX ? patience_ms : BEGIN_MS_MAX};
    return nl_client_wait(c->many->client, &call, &c->roll->reply, &c->error);
}

// There is a run with this id. What was sealed or uploaded again looks like something else: as with
// a task (submit.c) that of the first time is sent, and the node compares the rest.
static bool ask_again(struct creation *c) {
    Nodelink__V1__GetRunRequest get = NODELINK__V1__GET_RUN_REQUEST__INIT;
    Nodelink__V1__ReadOptions read = NODELINK__V1__READ_OPTIONS__INIT;
    struct nl_client_call call = {.method = "GetRun",
                                  .request = &get.base,
                                  .min_index = &read.min_index,
                                  .repeat = NL_CLIENT_READ,
                                  .timeout_ms = BEGIN_MS_MAX};
    struct nl_client_error error;
    ProtobufCMessage *before = NULL;
    get.run_id = c->request.run_id;
    get.read = &read;
    if ((c->spec.secrets == NULL && c->spec.upload[0] == '\0') ||
        !nl_client_wait(c->many->client, &call, &before, &error)) {
        return false;
    }
    const Nodelink__V1__RunPlan *old = ((const Nodelink__V1__GetRunReply *)before)->run->plan;
    if (nl_secrets_alike(c->spec.secrets, old->spec->secrets)) {
        c->spec.secrets = old->spec->secrets;
        c->request.plan->sealed = old->sealed;
        c->request.plan->n_sealed = old->n_sealed;
    }
    c->spec.upload = old->spec->upload;
    bool begun = ask_create(c);
    nl_rpc_message_free(before);
    return begun;
}

static int fail(struct creation *c) {
    struct nl_client_error *error = &c->error;
    nl_run_name_flags(error->text);
    if (error->code == NL_RPC_ALREADY_EXISTS) {
        snprintf(error->next, sizeof error->next,
                 "nodelink run show %s shows that run; a different run needs a different key",
                 c->roll->id);
    } else if (error->code == NL_RPC_UNIMPLEMENTED) {
        snprintf(error->next, sizeof error->next, "upgrade all nodes, then try again");
    } else if (error->outcome == NL_CLIENT_UNKNOWN) {
        snprintf(error->next, sizeof error->next,
                 "the run may have started and is not cancelled; check with nodelink run show %s",
                 c->roll->id);
    }
    nl_cli_fail_call(c->many->cli, error, "start the run");
    return nl_verdict_of_submit(error).exit_code;
}

static void fill_plan(struct creation *c, char **agents) {
    const struct nl_run_plan *of = c->many->plan;
    Nodelink__V1__RunPlan *plan = c->request.plan = &c->batches.plan;
    const char *key = of->options->idempotency_key;
    char made[NL_TASK_ID_SIZE];
    for (size_t i = 0; i < c->many->n; i++) {
        agents[i] = c->many->jobs[i].agent;
    }
    c->spec = of->spec;
    plan->spec = &c->spec;
    plan->agents = agents;
    plan->n_agents = c->many->n;
    plan->what = nl_message_text(of->who.selection != NULL ? of->who.selection
                                 : of->who.all             ? "*"
                                                           : "");
    plan->retry_of = nl_message_text(of->retried != NULL ? of->retried->id : "");
    if (plan->check != NULL && plan->check->agent_id[0] == '\0') {
        plan->check->agent_id = agents[0];
    }
    // The key names a rollout as a whole; otherwise it names the task on each agent.
    if (is_rollout(of)) {
        snprintf(c->roll->id, sizeof c->roll->id, "%s", nl_run_task_id(of->options, "", made));
    } else {
        nl_random_id(c->roll->id);
        plan->task_key = nl_message_text(key);
        // These stand for single submits, which queue for a paused agent.
        plan->wait_paused = (key != NULL || of->options->detach) && !of->no_wait;
        c->fallback = key != NULL && key[0] == '\0' ? "the idempotency key is empty" : NULL;
    }
    c->request.run_id = c->roll->id;
}

static int create(struct creation *c) {
    struct nl_run_many *m = c->many;
    Nodelink__V1__RunPlan *plan = c->request.plan;
    bool optional = !is_rollout(m->plan);
    if (!nl_run_seal_plan(m->plan, m->client, optional, plan, &c->sealed, &c->error)) {
        return fail(c);
    }
    if (m->cancelled) {  // while keys were asked for
        return NL_EXIT_FAILED;
    }
    if (optional && (plan->n_agents > AGENTS_MAX ||
                     protobuf_c_message_get_packed_size(&plan->base) > PLAN_BYTES_MAX)) {
        c->fallback = "it is too large for one run";
    }
    if (c->fallback != NULL) {
        return NL_EXIT_OK;
    }
    if (ask_create(c) || (c->error.code == NL_RPC_ALREADY_EXISTS && ask_again(c))) {
        const Nodelink__V1__CreateRunReply *reply = (const void *)c->roll->reply;
        c->roll->existed = reply->existed;
        c->roll->run = reply->run;
        return NL_EXIT_OK;
    }
    bool too_old =
        c->error.code == NL_RPC_UNIMPLEMENTED || c->error.code == NL_RPC_FAILED_PRECONDITION;
    c->fallback = too_old && optional ? "a node is too old for it" : NULL;
    return c->fallback != NULL ? NL_EXIT_OK : fail(c);
}

static int take_plan(struct nl_run_roll *roll, const Nodelink__V1__RunPlan *plan) {
    roll->follow_ups = plan->verify != NULL || plan->reboot;
    roll->throttled = plan->parallel != 0 && plan->parallel < roll->many->n;
    roll->task_key = plan->task_key[0] != '\0' ? strdup(plan->task_key) : NULL;
    return plan->task_key[0] != '\0' && roll->task_key == NULL
               ? nl_cli_usage(roll->many->cli, "out of memory")
               : NL_EXIT_OK;
}

int nl_run_roll_begin(struct nl_run_many *m, struct nl_run_roll **ret) {
    struct creation c = {.many = m, .request = NODELINK__V1__CREATE_RUN_REQUEST__INIT};
    struct nl_run_roll *roll = *ret = c.roll = calloc(1, sizeof *roll);
    if (roll == NULL) {
        return nl_cli_usage(m->cli, "out of memory");
    }
    roll->many = m;
    if (m->plan->run != NULL) {
        snprintf(roll->id, sizeof roll->id, "%s", m->plan->run->id);
        roll->run = m->plan->run;
        return take_plan(roll, roll->run->plan);
    }
    char **agents = calloc(m->n, sizeof *agents);
    int rc = agents != NULL ? nl_run_read_batches(m->cli, m->plan, &c.batches)
                            : nl_cli_usage(m->cli, "out of memory");
    if (rc == NL_EXIT_OK && agents != NULL) {
        fill_plan(&c, agents);
        rc = take_plan(roll, c.request.plan);
        rc = rc == NL_EXIT_OK ? create(&c) : rc;
    }
    nl_run_sealed_close(&c.sealed);
    free(agents);
    if (rc == NL_EXIT_OK && c.fallback != NULL) {
        if (m->n > m->parallel) {
            nl_output_note(
                m->cli,
                "nodelink: note: the cluster cannot take over this run because %s; if this "
                "program exits, the remaining agents are not started\n",
                c.fallback);
        }
        nl_run_roll_free(roll);
        *ret = NULL;
    }
    return rc;
}

void nl_run_roll_free(struct nl_run_roll *roll) {
    if (roll != NULL) {
        nl_rpc_message_free(roll->reply);
        free(roll->task_key);
        free(roll);
    }
}
