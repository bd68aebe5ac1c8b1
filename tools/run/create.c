// Creates the run in the cluster when `run`, `job run`, `docker` or `cp` targets many agents.
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "common/base/clock.h"
#include "common/base/crypto.h"
#include "common/base/err.h"
#include "common/base/text.h"
#include "common/proto/messages.h"
#include "common/proto/plan.h"
#include "common/proto/runs.h"
#include "tools/core/interrupt.h"
#include "tools/core/warnings.h"
#include "tools/run/mistakes.h"
#include "tools/run/rollout.h"
#include "tools/run/runs.h"
#include "tools/run/secrets.h"

enum { BEGIN_MS_MAX = 10000, LOCK_POLL_MS = 1000 };

struct creation {
    struct nl_run_many *many;
    struct nl_run_roll *roll;
    struct nl_run_batches batches;
    Nodelink__V1__TaskSpec spec;
    Nodelink__V1__CreateRunRequest request;
    struct nl_run_sealed sealed;
    struct nl_buf selector;
    struct nl_client_error error;
    char waiter[NL_TASK_ID_SIZE];  // as in CreateRunReply
    char *confirm[NL_RULE_COUNT];
    bool refused;    // because of a warning, which has been reported
    bool too_large;  // for one run, so the client must submit the tasks itself
    bool doubt;      // a try whose reply was lost may have created the run
};

static bool call_once(struct creation *c) {
    uint64_t patience_ms = c->many->plan->options->patience_ms;
    struct nl_client_call call = {
        .method = "CreateRun",
        .request = &c->request.base,
        .repeat = NL_CLIENT_IDEMPOTENT,
        .timeout_ms = patience_ms < BEGIN_MS_MAX ? patience_ms : BEGIN_MS_MAX,
        .ret_doubt = &c->doubt,
        .is_withdrawn = nl_interrupt_was_ctrl_c};
    return nl_client_wait(c->many->client, &call, &c->roll->reply, &c->error);
}

// Some mistakes depend on earlier runs. The node reports those before it starts anything, so that
// strict mode or the user can still refuse the run.
static bool call_with_consent(struct creation *c) {
    c->request.confirm = c->confirm;
    for (int round = 0;; round++) {
        nl_warnings_silence_in(c->many->cli, &c->spec);
        // Each round removes a rule, unless the situation has changed in the meantime.
        c->request.n_confirm =
            round < NL_RULE_COUNT ? nl_warnings_to_confirm(c->many->cli, c->confirm) : 0;
        if (!call_once(c)) {
            return false;
        }
        const Nodelink__V1__CreateRunReply *reply = (const void *)c->roll->reply;
        if (reply->run != NULL || reply->obstacle[0] != '\0') {
            return true;
        }
        c->refused = nl_warnings_report_of_node(c->many->cli, reply->warnings, reply->n_warnings,
                                                NL_WARN_OF_WORK) != NL_EXIT_OK;
        nl_rpc_message_free(c->roll->reply);
        c->roll->reply = NULL;
        if (c->refused) {
            return false;
        }
    }
}

static void on_lock_timer(uv_timer_t *timer) {
    *(bool *)timer->data = true;
}

// Runs the loop meanwhile, so that Ctrl-C ends the wait.
static void pause_for_lock(const struct nl_run_many *m, uint64_t ms) {
    uv_loop_t *loop = nl_client_loop(m->client);
    uv_timer_t timer;
    bool over = false;
    uv_timer_init(loop, &timer);
    timer.data = &over;
    uv_update_time(loop);
    uv_timer_start(&timer, on_lock_timer, ms, 0);
    while (!over && !m->cancelled) {
        uv_run(loop, UV_RUN_ONCE);
    }
    uv_close((uv_handle_t *)&timer, NULL);
    uv_run(loop, UV_RUN_NOWAIT);
}

// Without this, the runs behind this one would wait until the cluster notices its silence.
static void leave_lock_queue(struct creation *c) {
    Nodelink__V1__CreateRunRequest request = NODELINK__V1__CREATE_RUN_REQUEST__INIT;
    const struct nl_client_call call = {.method = "CreateRun",
                                        .request = &request.base,
                                        .repeat = NL_CLIENT_IDEMPOTENT,
                                        .timeout_ms = LOCK_POLL_MS};
    struct nl_client_error ignored;
    ProtobufCMessage *reply = NULL;
    request.waiter = c->waiter;
    request.stop_waiting = true;
    if (c->waiter[0] != '\0' && nl_client_wait(c->many->client, &call, &reply, &ignored)) {
        nl_rpc_message_free(reply);
    }
}

// With --wait-for-lock, a reply without a run means that the lock is held.
static bool call_create_run(struct creation *c) {
    struct nl_run_many *m = c->many;
    uint64_t end_ms = nl_clock_mono_ms() + m->plan->options->lock_wait_ms;
    for (bool told = false; call_with_consent(c); told = true) {
        const Nodelink__V1__CreateRunReply *reply = (const void *)c->roll->reply;
        uint64_t now_ms = nl_clock_mono_ms();
        if (reply->run != NULL) {
            return true;
        }
        if (reply->waiter[0] != '\0') {
            snprintf(c->waiter, sizeof c->waiter, "%s", reply->waiter);
            c->request.waiter = c->waiter;
        }
        if (!told) {
            nl_output_notice(m->cli, "waiting: %s", reply->obstacle);
        }
        if (now_ms < end_ms) {
            pause_for_lock(m, end_ms - now_ms < LOCK_POLL_MS ? end_ms - now_ms : LOCK_POLL_MS);
        }
        c->error = (struct nl_client_error){.code = NL_RPC_FAILED_PRECONDITION};
        nl_text_format(c->error.text, sizeof c->error.text, "failed: nothing was started: %s",
                       reply->obstacle);
        nl_rpc_message_free(c->roll->reply);
        c->roll->reply = NULL;
        if (now_ms >= end_ms || m->cancelled) {
            break;
        }
    }
    leave_lock_queue(c);
    return false;
}

// Retries the creation when a run with this ID exists. Encrypted secrets and upload IDs differ each
// time they are prepared, so this function resends those of the existing run and lets the node
// compare the rest of the request. submit.c does the same for a task.
static bool retry_with_stored_inputs(struct creation *c) {
    Nodelink__V1__GetRunRequest get = NODELINK__V1__GET_RUN_REQUEST__INIT;
    const struct nl_client_call call = {
        .method = "GetRun", .request = &get.base, .timeout_ms = BEGIN_MS_MAX};
    struct nl_client_error error;
    ProtobufCMessage *before = NULL;
    get.run_id = c->request.run_id;
    get.by_key = c->request.idempotency_key[0] != '\0';
    if ((c->spec.secrets == NULL && c->spec.upload[0] == '\0') ||
        !nl_client_wait(c->many->client, &call, &before, &error)) {
        return false;
    }
    const Nodelink__V1__RunPlan *old = ((const Nodelink__V1__GetRunReply *)before)->run->plan;
    if (nl_secrets_alike(c->spec.secrets, old->spec->secrets)) {
        c->spec.secrets = old->spec->secrets;
        c->request.plan->sealed = old->sealed;
        c->request.plan->n_sealed = old->n_sealed;
        c->batches.verify.secrets = old->verify != NULL ? old->verify->secrets : NULL;
        c->request.plan->verify_sealed = old->verify_sealed;
        c->request.plan->n_verify_sealed = old->n_verify_sealed;
    }
    c->spec.upload = old->spec->upload;
    bool begun = call_create_run(c);
    c->doubt = false;  // the run has the inputs of an earlier command
    nl_rpc_message_free(before);
    return begun;
}

static int report_create_failure(struct creation *c) {
    struct nl_client_error *error = &c->error;
    nl_run_name_flags(error->text);
    if (error->code == NL_RPC_ALREADY_EXISTS) {
        snprintf(error->next, sizeof error->next,
                 "nodelink run show %s shows that run; a different run needs a different key",
                 c->roll->id);
    } else if (error->outcome == NL_CLIENT_UNKNOWN) {
        snprintf(error->next, sizeof error->next,
                 "the run may have started and is not cancelled; check with nodelink run show %s",
                 c->roll->id);
    }
    nl_cli_fail_call(c->many->cli, error, "start the run");
    return nl_verdict_of_submit(error).exit_code;
}

static int fill_plan(struct creation *c, char **agents) {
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
    // A job without rules may still have unfinished hosts from the rules that it had before.
    c->request.with_plan = nl_run_is_rollout(of) || of->job != NULL;
    c->request.client_version = NL_PLAN_QUEUE_VERSION;
    c->request.selector = (Nodelink__V1__RunSelector *)(uintptr_t)c->many->selector;
    c->request.parallel_is_default = c->batches.parallel_is_default;
    c->request.retry_unknown = of->options->retry_unknown;
    c->request.overwrite_newer = of->options->overwrite_newer;
    c->request.wait_for_lock = of->options->lock_wait_ms != 0;
    // For a rollout, the idempotency key determines the run's ID. Otherwise it determines the ID of
    // the task on each agent.
    if (nl_run_is_rollout(of)) {
        snprintf(c->roll->id, sizeof c->roll->id, "%s", nl_run_task_id(of->options, "", made));
        c->request.idempotency_key = nl_message_text(key);
    } else {
        nl_random_id(c->roll->id);
        plan->task_key = nl_message_text(key);
        // With --idempotency-key or --detach, tasks wait for a paused agent if they have a time
        // limit for it, as a task submitted on its own does.
        plan->wait_paused = (key != NULL || of->options->detach) && of->spec.wait_for_agent_ms > 0;
    }
    c->request.run_id = c->roll->id;
    c->request.if_plan = nl_message_text(of->options->if_plan);
    if (of->who.labels != NULL && of->who.labels->count > 0) {
        if (nl_run_selector(c->many->cli, of->who.labels, of->who.selection, &c->selector) !=
            NL_EXIT_OK) {
            return NL_EXIT_USAGE;
        }
        plan->what = (char *)c->selector.data;
    }
    return NL_EXIT_OK;
}

// Plain names and the job's own selector need no narrowing. Their hosts stay a list, in which the
// node refuses a host that the job is not for.
void nl_run_let_node_select(const struct nl_run_plan *of, Nodelink__V1__CreateRunRequest *request) {
    bool is_own = of->who.stored && (of->who.labels == NULL || of->who.labels->count == 0);
    if (of->job != NULL && !is_own && request->selector != NULL &&
        strpbrk(request->selector->text, "*?@=<>") != NULL) {
        request->selection = request->selector->text;
        request->plan->n_agents = 0;
    }
}

bool nl_run_plan_is_too_large(const Nodelink__V1__RunPlan *plan) {
    return plan->n_agents > NL_PLAN_AGENTS_MAX ||
           protobuf_c_message_get_packed_size(&plan->base) > NL_PLAN_BYTES_MAX;
}

static int create_run(struct creation *c) {
    struct nl_run_many *m = c->many;
    Nodelink__V1__RunPlan *plan = c->request.plan;
    bool optional = !nl_run_is_rollout(m->plan);
    if (!nl_run_seal_plan(m->plan, m->client, optional, &c->batches, &c->sealed, &c->error)) {
        return report_create_failure(c);
    }
    if (m->cancelled) {  // Ctrl-C while the agents' keys were being fetched
        return NL_EXIT_FAILED;
    }
    nl_run_let_node_select(m->plan, &c->request);
    c->too_large = optional && c->request.selection[0] == '\0' && nl_run_plan_is_too_large(plan);
    if (c->too_large) {
        return NL_EXIT_OK;
    }
    uint64_t sent_ms = nl_clock_wall_ms();
    if (call_create_run(c) ||
        (c->error.code == NL_RPC_ALREADY_EXISTS && retry_with_stored_inputs(c))) {
        const Nodelink__V1__CreateRunReply *reply = (const void *)c->roll->reply;
        c->roll->existed = reply->existed;
        c->roll->run = reply->run;
        snprintf(c->roll->id, sizeof c->roll->id, "%s", reply->run->id);
        if (reply->existed && !optional && nl_run_can_replay(m->plan->options)) {
            c->roll->replay = nl_run_replay_of(reply->run->created_ms, c->doubt, sent_ms);
            nl_run_replay_announce(m->cli, m->plan->options, "run", c->roll->id, c->roll->replay);
        }
        return NL_EXIT_OK;
    }
    if (c->refused) {
        return NL_EXIT_USAGE;
    }
    int rc = report_create_failure(c);
    // FAILED_PRECONDITION, for example from a held lock or a concurrent retry, is not an agent
    // problem, so use the cluster's exit code.
    bool refused = rc == NL_EXIT_AGENT && c->error.code == NL_RPC_FAILED_PRECONDITION;
    return refused ? NL_EXIT_CLUSTER : rc;
}

static int copy_plan_settings(struct nl_run_roll *roll, const Nodelink__V1__RunPlan *plan) {
    roll->follow_ups = plan->verify != NULL || plan->reboot || plan->after != NULL ||
                       plan->pick != 0 || plan->n_step_plans > 0 || plan->unfinished > 0;
    for (uint32_t i = 0; i < plan->n_agents && i < roll->many->n; i++) {
        roll->many->jobs[i].reboots = nl_run_part_at(plan, i).plan->reboot;
    }
    roll->has_before = nl_run_part_at(plan, 0).plan->before != NULL;
    roll->throttled = plan->parallel != 0 && plan->parallel < roll->many->n;
    roll->task_key = plan->task_key[0] != '\0' ? strdup(plan->task_key) : NULL;
    return plan->task_key[0] != '\0' && roll->task_key == NULL
               ? nl_cli_usage(roll->many->cli, "out of memory")
               : NL_EXIT_OK;
}

// For a job with steps, names the agents of the first step.
static void print_retry(const Nodelink__V1__Run *retried, const Nodelink__V1__RunPlan *plan) {
    char *agents = nl_run_fold_copy(plan->agents, nl_run_part_at(plan, 0).end);
    if (plan->n_step_plans > 0) {
        fprintf(stderr, "Retrying run %s from step %s:\n", retried->id, nl_run_step_name(plan, 0));
    } else {
        fprintf(stderr, "Retrying run %s on %zu of %zu agents:\n", retried->id, plan->n_agents,
                retried->plan->n_agents);
    }
    nl_run_print_field(stderr, "agents", agents);
    nl_run_print_plan(stderr, plan);
    nl_run_print_retry_notes(retried, plan);
    free(agents);
}

static int adopt_plan(const struct creation *c) {
    // Without `with_plan`, the node runs the request unchanged and does not return it.
    const Nodelink__V1__RunPlan *plan =
        c->roll->run->plan != NULL ? c->roll->run->plan : c->request.plan;
    const Nodelink__V1__Run *retried = c->many->plan->retried;
    bool has_other_hosts =
        plan->n_groups > 0 || plan->n_step_plans > 0 || c->request.selection[0] != '\0';
    if (has_other_hosts && nl_run_many_list_plan(c->many, plan) != NL_EXIT_OK) {
        nl_run_roll_report_leaving(c->roll);
        return NL_EXIT_UNKNOWN;
    }
    const Nodelink__V1__JobSet *job = c->many->plan->job;
    const struct nl_run_options *o = c->many->plan->options;
    bool job_batches = job != NULL && job->rollout != NULL && job->rollout->n_batches > 0;
    c->roll->default_batch = o->reboot && o->batch == NULL && !job_batches && retried == NULL;
    c->roll->client_parallel = c->request.plan->parallel == c->many->parallel && retried == NULL;
    if (retried != NULL && nl_output_is_text(c->many->cli)) {
        print_retry(retried, plan);
    }
    // The plan that a retry prints has the first hosts, except those of steps.
    if (!c->roll->existed && (retried == NULL || plan->n_step_plans > 0)) {
        nl_run_note_first_hosts(c->many->cli, plan);
    }
    nl_run_note_unselected(c->many->cli, (const void *)c->roll->reply, plan);
    return copy_plan_settings(c->roll, plan);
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
        return copy_plan_settings(roll, roll->run->plan);
    }
    char **agents = calloc(m->n, sizeof *agents);
    if (agents == NULL) {
        return nl_cli_usage(m->cli, "out of memory");
    }
    int rc = nl_run_read_batches(m->cli, m->plan, &c.batches);
    rc = rc == NL_EXIT_OK ? fill_plan(&c, agents) : rc;
    rc = rc == NL_EXIT_OK ? nl_run_check_older_shell(m->cli, c.request.plan, m->plan->job) : rc;
    rc = rc == NL_EXIT_OK ? nl_run_check_key(m->cli, m->plan, (const char *const *)agents, m->n)
                          : rc;
    rc = rc == NL_EXIT_OK ? create_run(&c) : rc;
    rc = rc == NL_EXIT_OK && roll->run != NULL ? adopt_plan(&c) : rc;
    nl_buf_close(&c.selector);
    nl_run_sealed_close(&c.sealed);
    free(agents);
    if (rc == NL_EXIT_OK && c.too_large) {
        if (m->n > m->parallel) {
            nl_output_note(m->cli,
                           "nodelink: note: the cluster cannot take over this run because it is "
                           "too large for one run (at most 50000 agents and 2 MiB); if this "
                           "program exits, the remaining agents are not started\n");
        }
        nl_run_roll_free(roll);
        *ret = NULL;
    }
    return rc;
}

void nl_run_roll_exit_early(const struct nl_run_roll *roll) {
    fprintf(stderr, "nodelink: %s; the run may have started: nodelink run show %s\n",
            nl_interrupt_left(false), roll->id);
    _exit(nl_interrupt_exit(NL_EXIT_UNKNOWN));
}

void nl_run_roll_free(struct nl_run_roll *roll) {
    if (roll != NULL) {
        nl_rpc_message_free(roll->reply);
        nl_run_stream_close(&roll->stream);
        free(roll->task_key);
        free(roll);
    }
}
