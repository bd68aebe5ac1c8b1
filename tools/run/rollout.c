#include "tools/run/rollout.h"

#include <stdlib.h>
#include <string.h>

#include "common/base/clock.h"
#include "common/base/crypto.h"
#include "common/base/err.h"
#include "tools/run/many.h"
#include "tools/run/submit.h"

// How often it asks: at first for those who wait for it, later for those who don't.
enum { BEGIN_MS_MAX = 10000, ASK_MS = 50, ASK_MS_MAX = 1000, SLOWER_AFTER_MS = 5000 };

struct nl_run_roll {
    struct nl_run_many *many;
    char id[NL_RUN_ID_SIZE];
    uint8_t *marks;  // of each job
    size_t n;
    Nodelink__V1__RunState state;
    bool existed, over, asking, stopped, cancelled;
    char reason[768];
    uint64_t begun_ms;
    uv_timer_t timer;
    Nodelink__V1__GetRunRequest ask;
    Nodelink__V1__ReadOptions read;
    Nodelink__V1__ChangeRunRequest change;
};

const char *nl_run_roll_id(const struct nl_run_roll *roll) {
    return roll->id;
}

void nl_run_roll_print(const struct nl_run_roll *roll, const struct nl_cli *cli) {
    if (cli->json) {
        nl_cli_print_json(json_pack("{s:s, s:s, s:b}", "outcome", "submitted", "run", roll->id,
                                    "existed", (int)roll->existed));
    } else {
        puts(roll->id);
    }
}

bool nl_run_roll_is_over(const struct nl_run_roll *roll) {
    return roll->over;
}

bool nl_run_roll_has_begun(const struct nl_run_roll *roll, size_t job, const char **ret_why) {
    *ret_why = roll->marks[job] == NODELINK__V1__RUN_MARK__RUN_UNREACHED
                   ? "not reached: the agent is away, or takes no more tasks"
               : roll->marks[job] == NODELINK__V1__RUN_MARK__RUN_SKIPPED
                   ? "skipped: the agent is paused"
                   : NULL;
    return roll->marks[job] != NODELINK__V1__RUN_MARK__RUN_WAITING;
}

const char *nl_run_roll_verdict(const struct nl_run_roll *roll, char *out, size_t size) {
    bool stopped = roll->state == NODELINK__V1__RUN_STATE__RUN_STOPPED;
    bool cancelled = roll->state == NODELINK__V1__RUN_STATE__RUN_CANCELLED;
    if (!stopped && !cancelled) {
        return NULL;
    }
    snprintf(out, size, "run %s was %s%s%s", roll->id, stopped ? "stopped" : "cancelled",
             roll->reason[0] != '\0' ? ": " : "", roll->reason);
    return out;
}

static void take(struct nl_run_roll *roll, const Nodelink__V1__Run *run) {
    size_t n = run->marks.len < roll->n ? run->marks.len : roll->n;
    memcpy(roll->marks, run->marks.data, n);
    roll->state = run->state;
    roll->over = run->finished_ms != 0;
    snprintf(roll->reason, sizeof roll->reason, "%s", run->reason);
}

// ---- how far it is -----------------------------------------------------------

static void on_timer(uv_timer_t *timer);

static void ask_later(struct nl_run_roll *roll) {
    uint64_t age = nl_clock_mono_ms() - roll->begun_ms;
    uint64_t wait = age < SLOWER_AFTER_MS ? ASK_MS : age / 100;
    uv_timer_start(&roll->timer, on_timer, wait < ASK_MS_MAX ? wait : ASK_MS_MAX, 0);
}

// A node that does not answer says nothing of the run: it goes on, and another one is asked.
static void on_reply(void *user, const struct nl_client_error *error, ProtobufCMessage *reply) {
    struct nl_run_roll *roll = user;
    roll->asking = false;
    if (error == NULL) {
        take(roll, ((const Nodelink__V1__GetRunReply *)reply)->run);
    } else if (error->code == NL_RPC_NOT_FOUND) {
        roll->over = true;
        snprintf(roll->reason, sizeof roll->reason, "%s", error->text);
    }
    nl_rpc_message_free(reply);
    if (!roll->stopped) {
        nl_run_many_launch(roll->many);
        if (!roll->over) {
            ask_later(roll);
        }
    }
}

static void on_timer(uv_timer_t *timer) {
    struct nl_run_roll *roll = timer->data;
    struct nl_client_call call = {.method = "GetRun",
                                  .request = &roll->ask.base,
                                  .min_index = &roll->read.min_index,
                                  .repeat = NL_CLIENT_READ,
                                  .timeout_ms = roll->many->plan->options->patience_ms};
    roll->asking = nl_client_start(roll->many->client, &call, on_reply, roll) == NL_OK;
    if (!roll->asking) {
        ask_later(roll);
    }
}

void nl_run_roll_watch(struct nl_run_roll *roll) {
    uv_timer_init(nl_client_loop(roll->many->client), &roll->timer);
    roll->timer.data = roll;
    roll->begun_ms = nl_clock_mono_ms();
    if (!roll->over) {
        ask_later(roll);
    }
}

void nl_run_roll_unwatch(struct nl_run_roll *roll) {
    roll->stopped = true;
    uv_close((uv_handle_t *)&roll->timer, NULL);
}

// ---- its end -----------------------------------------------------------------

static void on_changed(void *user, const struct nl_client_error *error, ProtobufCMessage *reply) {
    (void)user;
    (void)error;  // its state tells what came of it
    nl_rpc_message_free(reply);
}

void nl_run_roll_cancel(struct nl_run_roll *roll) {
    if (roll->over || roll->cancelled) {
        return;
    }
    roll->cancelled = true;
    nodelink__v1__change_run_request__init(&roll->change);
    roll->change.run_id = roll->id;
    roll->change.verb = NODELINK__V1__RUN_CHANGE__VERB__CANCEL;
    roll->change.reason = (char *)"interrupted by the user";
    struct nl_client_call call = {.method = "ChangeRun",
                                  .request = &roll->change.base,
                                  .repeat = NL_CLIENT_IDEMPOTENT,
                                  .at_once = true};
    nl_client_start(roll->many->client, &call, on_changed, roll);
}

void nl_run_roll_free(struct nl_run_roll *roll) {
    if (roll != NULL) {
        free(roll->marks);
        free(roll);
    }
}

// ---- its beginning -----------------------------------------------------------

static bool knows_no_runs(const struct nl_client_error *error) {
    return error->code == NL_RPC_UNIMPLEMENTED || error->code == NL_RPC_FAILED_PRECONDITION;
}

static bool ask_create(struct nl_run_many *m, const Nodelink__V1__CreateRunRequest *request,
                       ProtobufCMessage **ret, struct nl_client_error *ret_error) {
    uint64_t patience_ms = m->plan->options->patience_ms;
    struct nl_client_call call = {
        .method = "CreateRun",
        .request = &request->base,
        .repeat = NL_CLIENT_IDEMPOTENT,
        .timeout_ms = patience_ms < BEGIN_MS_MAX ? patience_ms : BEGIN_MS_MAX};
    return nl_client_wait(m->client, &call, ret, ret_error);
}

// There is a run with this id. What was sealed or uploaded again looks like something else: as with
// a task (submit.c) that of the first time goes with it, and the node compares the rest.
static bool ask_again(struct nl_run_many *m, Nodelink__V1__CreateRunRequest *request,
                      ProtobufCMessage **ret, struct nl_client_error *ret_error) {
    Nodelink__V1__GetRunRequest get = NODELINK__V1__GET_RUN_REQUEST__INIT;
    Nodelink__V1__ReadOptions read = NODELINK__V1__READ_OPTIONS__INIT;
    Nodelink__V1__TaskSpec *spec = request->plan->spec;
    struct nl_client_call call = {.method = "GetRun",
                                  .request = &get.base,
                                  .min_index = &read.min_index,
                                  .repeat = NL_CLIENT_READ,
                                  .timeout_ms = BEGIN_MS_MAX};
    struct nl_client_error error;
    ProtobufCMessage *before = NULL;
    bool begun = false;
    get.run_id = request->run_id;
    get.read = &read;
    if ((spec->secrets != NULL || spec->upload[0] != '\0') &&
        nl_client_wait(m->client, &call, &before, &error)) {
        const Nodelink__V1__Run *run = ((const Nodelink__V1__GetRunReply *)before)->run;
        Nodelink__V1__Secrets *mine = spec->secrets, *old = run->plan->spec->secrets;
        char *uploaded = spec->upload;
        spec->secrets = nl_run_secrets_alike(mine, old) ? old : mine;
        spec->upload = run->plan->spec->upload;
        begun = ask_create(m, request, ret, ret_error);
        spec->secrets = mine;
        spec->upload = uploaded;
        nl_rpc_message_free(before);
    }
    return begun;
}

// *ret_old: the cluster knows no runs, which matters only to who has to have one.
static int create(struct nl_run_many *m, struct nl_run_roll *roll, struct nl_run_batches *batches,
                  char **agents, bool *ret_old) {
    Nodelink__V1__CreateRunRequest request = NODELINK__V1__CREATE_RUN_REQUEST__INIT;
    Nodelink__V1__RunPlan *plan = &batches->plan;
    Nodelink__V1__TaskSpec spec = m->plan->spec;
    struct nl_client_error error;
    ProtobufCMessage *reply;
    for (size_t i = 0; i < m->n; i++) {
        agents[i] = m->jobs[i].agent;
    }
    Nodelink__V1__Secrets sealed = NODELINK__V1__SECRETS__INIT;
    if (m->plan->secrets != NULL) {
        if (!nl_run_seal_for_all(m->plan->secrets, &spec, m->client, agents, m->n, &sealed,
                                 &error)) {
            nl_cli_fail_call(m->cli, &error, "begin the run");
            return nl_verdict_of_submit(&error).exit_code;
        }
        spec.secrets = &sealed;
    }
    if (m->cancelled) {  // while keys were asked for
        free(sealed.sealed.data);
        *ret_old = false;
        return NL_EXIT_FAILED;
    }
    plan->spec = &spec;
    plan->agents = agents;
    plan->n_agents = m->n;
    plan->what = (char *)(uintptr_t)(m->plan->who.selection != NULL ? m->plan->who.selection
                                     : m->plan->who.all             ? "*"
                                                                    : "");
    plan->retry_of = (char *)(uintptr_t)(m->plan->retry_of != NULL ? m->plan->retry_of : "");
    if (plan->check != NULL && plan->check->agent_id[0] == '\0') {
        plan->check->agent_id = agents[0];
    }
    request.run_id = roll->id;
    request.plan = plan;
    bool begun = ask_create(m, &request, &reply, &error);
    if (!begun && error.code == NL_RPC_ALREADY_EXISTS) {
        begun = ask_again(m, &request, &reply, &error);
    }
    free(sealed.sealed.data);
    if (!begun && knows_no_runs(&error) && *ret_old) {
        return NL_EXIT_OK;
    }
    *ret_old = false;
    if (!begun) {
        nl_run_name_flags(error.text);
        if (error.code == NL_RPC_ALREADY_EXISTS) {
            snprintf(error.next, sizeof error.next,
                     "nodelink run show %s says what that one does, and where; another one needs "
                     "another key",
                     roll->id);
        }
        nl_cli_fail_call(m->cli, &error, "begin the run");
        return nl_verdict_of_submit(&error).exit_code;
    }
    roll->existed = ((const Nodelink__V1__CreateRunReply *)reply)->existed;
    take(roll, ((const Nodelink__V1__CreateRunReply *)reply)->run);
    nl_rpc_message_free(reply);
    return NL_EXIT_OK;
}

int nl_run_roll_begin(struct nl_run_many *m, bool has_to, struct nl_run_roll **ret) {
    struct nl_run_batches batches;
    bool old = !has_to;
    int rc = nl_run_read_batches(m->cli, m->plan->options, &batches);
    batches.check.as_user = m->plan->spec.as_user;  // not with more rights than what it looks at
    struct nl_run_roll *roll = rc == NL_EXIT_OK ? calloc(1, sizeof *roll) : NULL;
    char **agents = calloc(m->n, sizeof *agents);
    *ret = roll;
    if (roll == NULL || agents == NULL || (roll->marks = calloc(1, m->n)) == NULL) {
        free(agents);
        return rc != NL_EXIT_OK ? rc : nl_cli_usage(m->cli, "out of memory");
    }
    roll->many = m;
    roll->n = m->n;
    nodelink__v1__get_run_request__init(&roll->ask);
    nodelink__v1__read_options__init(&roll->read);
    roll->ask.run_id = roll->id;
    roll->ask.read = &roll->read;
    roll->ask.brief = true;
    if (m->plan->run != NULL) {
        old = false;
        snprintf(roll->id, sizeof roll->id, "%s", m->plan->run->id);
        take(roll, m->plan->run);
    } else {
        batches.plan.parallel = m->plan->options->batch != NULL ? 0 : (uint32_t)m->parallel;
        char made[NL_TASK_ID_SIZE];
        snprintf(roll->id, sizeof roll->id, "%s", nl_run_task_id(m->plan->options, "", made));
        rc = create(m, roll, &batches, agents, &old);
    }
    free(agents);
    if (rc == NL_EXIT_OK && old) {
        nl_run_roll_free(roll);
        *ret = NULL;
    }
    return rc;
}
