// ControlService: runs over many agents.
//
// The user who started a run may view and cancel it. Others need the permission on its hosts.
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "cluster/state/runs/pauses.h"
#include "cluster/state/runs/room.h"
#include "common/base/crypto.h"
#include "common/base/err.h"
#include "common/base/text.h"
#include "common/config/config.h"
#include "common/proto/messages.h"
#include "common/proto/plan.h"
#include "common/proto/runs.h"
#include "server/auth/auth.h"
#include "server/control/authorize.h"
#include "server/control/control.h"
#include "server/control/job_call.h"
#include "server/control/lock_wait.h"
#include "server/control/mistakes.h"
#include "server/control/records.h"
#include "server/control/runs.h"
#include "server/control/stamp.h"
#include "server/control/submit.h"
#include "server/jobs/job_access.h"
#include "server/jobs/preview.h"
#include "server/jobs/rollout.h"
#include "server/jobs/run_keys.h"
#include "server/jobs/run_marks.h"
#include "server/jobs/run_records.h"
#include "server/jobs/search/agent_search.h"
#include "server/jobs/selection.h"
#include "server/jobs/stored_mistakes.h"
#include "server/jobs/work_access.h"
#include "server/notify/targets.h"

enum {
    REASON_BYTES_MAX = 1024,
    LARGE_RUN = 1024,  // with more hosts, each stage of the request has a loop turn of its own
};

// ---- creating a run ----------------------------------------------------------

static bool authorize_on_agent(struct nl_control_op *op, const char *agent,
                               const Nodelink__V1__TaskSpec *spec, bool is_check) {
    const struct nl_server *server = op->control->server;
    const char *role = NULL;
    char why[NL_ACCESS_WHY];
    const struct nl_wish wish = {.verb = nl_access_verb(spec), .agent = agent, .spec = spec};
    // A job's health checks need only the role check, because the job's time limits do not apply to
    // them.
    bool allowed =
        is_check && spec->job[0] != '\0'
            ? nl_access_allows(nl_cluster_state(server->cluster), &op->who, &wish, &role, why)
            : nl_submit_allows(server, &op->who, agent, spec, &role, why);
    if (!allowed) {
        nl_authorize_note(op->control->server, op->call, &op->who, &wish, NULL, why);
        nl_control_op_fail(op, NL_RPC_PERMISSION_DENIED, "%s", why);
        return false;
    }
    snprintf(op->role, sizeof op->role, "%s", role != NULL ? role : "");
    return true;
}

// Checks the caller's permissions on every agent, including the agent that runs the health check. A
// refusal fails the call and ends the operation.
static bool authorize_plan(struct nl_control_op *op, const Nodelink__V1__RunPlan *plan) {
    for (struct nl_plan_command c = {.plan = plan}; nl_plan_next_command(&c);) {
        char *const *agents = c.is_hook ? &c.spec->agent_id : c.part->agents;
        size_t n = c.is_hook ? 1 : c.part->n_agents;
        for (size_t i = 0; i < n; i++) {
            if (!authorize_on_agent(op, agents[i], c.spec, !c.is_main)) {
                return false;
            }
        }
    }
    return true;
}

bool nl_run_takes_secrets(struct nl_control_op *op, const Nodelink__V1__RunPlan *plan) {
    for (struct nl_plan_command c = {.plan = plan}; nl_plan_next_command(&c);) {
        if (!nl_submit_takes_secrets(op, c.spec)) {
            return false;
        }
    }
    return true;
}

void nl_run_sign(const struct nl_control_op *op, const Nodelink__V1__RunPlan *plan, char *trace,
                 struct nl_plan_copy *ret) {
    Nodelink__V1__TaskSpec *specs[] = {&ret->spec, &ret->check, &ret->verify};
    nl_plan_copy(plan, ret);
    for (size_t i = 0; i < sizeof specs / sizeof *specs; i++) {
        specs[i]->submitted_by = nl_message_text(op->who.user);
        specs[i]->submitted_as = nl_message_text(op->role);
        specs[i]->traceparent = trace;
        specs[i]->tracestate = nl_traces_state(&op->trace, trace);
        specs[i]->run = nl_message_text(NULL);
    }
    ret->spec.agent_id = ret->verify.agent_id = nl_message_text(NULL);
}

static void fail_id_in_use(struct nl_control_op *op, bool is_of_a_run) {
    const Nodelink__V1__CreateRunRequest *request = (const void *)op->request;
    const struct nl_state *state = nl_control_state(op);
    const struct nl_task *taken =
        is_of_a_run ? NULL : nl_state_run_id_taken(state, request->run_id, request->plan);
    if (taken == NULL) {
        nl_control_fail(op->call, NL_RPC_ALREADY_EXISTS,
                        "%s: another run has this id; nothing was done", op->what);
        return;
    }
    nl_control_fail(op->call, NL_RPC_INVALID_ARGUMENT,
                    "failed: %s: this id was used before, and task %s still exists; nothing was "
                    "done, choose another id or key",
                    op->what, taken->id);
}

static void fail_runs_full(const struct nl_control_op *op) {
    nl_control_fail(op->call, NL_RPC_RESOURCE_EXHAUSTED,
                    "failed: %s: too many runs are in progress; nothing was done. The limit is %u "
                    "unfinished runs or %zu MiB; cancel some, or try again when some have ended",
                    op->what, NL_STATE_RUNS_MAX, NL_STATE_RUNS_BYTES_MAX >> 20);
}

static void reply_with_warnings(const struct nl_control_op *op,
                                Nodelink__V1__CreateRunReply reply) {
    struct nl_mistakes found = {0};
    struct nl_warnings warnings;
    nl_control_find_mistakes(op, &found);
    nl_mistakes_to_warnings(&found, &warnings);
    reply.warnings = warnings.list;
    reply.n_warnings = warnings.count;
    nl_rpc_call_reply(op->call, &reply.base);
}

static void on_run_created(struct nl_control_op *op, struct nl_outcome outcome,
                           Nodelink__V1__ReplyHeader *header) {
    const Nodelink__V1__CreateRunRequest *request = (const void *)op->request;
    const struct nl_run *run = nl_state_run(nl_control_state(op), request->run_id);
    nl_traces_end(op->control->server->traces, &op->trace,
                  &(struct nl_traced_end){.method = nl_rpc_call_method(op->call),
                                          .task_id = request->run_id,
                                          .accepted = outcome.code == NL_OUTCOME_OK ||
                                                      outcome.code == NL_OUTCOME_EXISTED,
                                          .existed = outcome.code == NL_OUTCOME_EXISTED,
                                          .outcome = nl_outcome_name(outcome.code)});
    if (outcome.code == NL_OUTCOME_CONFLICT) {
        fail_id_in_use(op, run != NULL);
        return;
    }
    if (outcome.code == NL_OUTCOME_LOCKED && request->wait_for_lock) {
        struct nl_control_op *again = nl_control_op_again(op);
        if (again != NULL) {
            nl_control_op_name(again, "%s", op->what);
            nl_lock_wait(again);
        }
        return;
    }
    if (outcome.code == NL_OUTCOME_LOCKED || outcome.code == NL_OUTCOME_RETRIED) {
        char why[NL_RUN_OBSTACLE_WHY];
        nl_control_fail(op->call, NL_RPC_FAILED_PRECONDITION, "failed: nothing was started: %s",
                        nl_lock_describe_obstacle(op, nl_outcome_name(outcome.code), why));
        return;
    }
    if (outcome.code == NL_OUTCOME_LIMIT) {
        fail_runs_full(op);
        return;
    }
    if ((outcome.code != NL_OUTCOME_OK && outcome.code != NL_OUTCOME_EXISTED) || run == NULL) {
        nl_control_fail(op->call, NL_RPC_INVALID_ARGUMENT, "failed: %s: %s; nothing was done",
                        op->what, nl_outcome_name(outcome.code));
        return;
    }
    Nodelink__V1__Run record;
    Nodelink__V1__CreateRunReply reply = NODELINK__V1__CREATE_RUN_REPLY__INIT;
    nl_run_fill(nl_control_state(op), run, &record);
    record.plan = request->with_plan ? run->plan : NULL;
    reply.header = header;
    reply.existed = outcome.code == NL_OUTCOME_EXISTED;
    reply.run = &record;
    // The run has started, so a lack of memory only leaves the list empty.
    struct nl_unfinished_list unfinished;
    (void)nl_unfinished_list_for_plan(nl_control_state(op), &op->who, run->plan, &unfinished,
                                      &reply);
    reply_with_warnings(op, reply);
    nl_unfinished_list_close(&unfinished);
}

static void propose_run(struct nl_control_op *op) {
    Nodelink__V1__CreateRunRequest *request = (void *)op->request;
    Nodelink__V1__RunCreate m = NODELINK__V1__RUN_CREATE__INIT;
    struct nl_plan_copy signed_plan;
    nl_run_sign(op, request->plan, nl_control_trace(op, request->run_id, request->plan->spec),
                &signed_plan);
    nl_control_keep_no_warn(op, &signed_plan.spec);
    m.run_id = request->run_id;
    m.plan = &signed_plan.plan;
    Nodelink__V1__Command command = nl_control_command(&m.base);
    nl_control_write_stamped(op, &command);
}

static void reply_dry_run(struct nl_control_op *op, Nodelink__V1__ReplyHeader *header) {
    const Nodelink__V1__CreateRunRequest *request = (const void *)op->request;
    const struct nl_state *state = nl_control_state(op);
    if (nl_state_run(state, request->run_id) == NULL &&
        !nl_state_has_room_for_run(state, request->plan)) {
        fail_runs_full(op);
        return;
    }
    struct nl_preview preview;
    if (nl_preview_open(state, &op->who, request->plan, &preview) == NL_OK) {
        preview.reply.header = header;
        preview.reply.run->id = request->run_id;
        reply_with_warnings(op, preview.reply);
    } else {
        nl_control_no_memory(op->call);
    }
    nl_preview_close(&preview);
}

bool nl_run_is_as_previewed(struct nl_control_op *op, const char *run_id,
                            const Nodelink__V1__RunPlan *plan, const char *digest) {
    // A repeated request starts nothing, and must not report that the first one failed.
    if (nl_state_run(nl_control_state(op), run_id) != NULL) {
        return true;
    }
    int rv = nl_preview_check(plan, digest);
    if (rv == NL_EINVAL) {
        nl_control_op_fail(op, NL_RPC_ABORTED, "failed: %s: " NL_PLAN_CHANGED, op->what);
    } else if (rv != NL_OK) {
        nl_control_op_fail(op, NL_RPC_RESOURCE_EXHAUSTED, "failed: this node is out of memory");
    }
    return rv == NL_OK;
}

static void reply_unconfirmed(struct nl_control_op *op, Nodelink__V1__ReplyHeader *header) {
    Nodelink__V1__CreateRunReply reply = NODELINK__V1__CREATE_RUN_REPLY__INIT;
    reply.header = header;
    reply_with_warnings(op, reply);
}

// Returns false after ending the operation.
static bool is_confirmed(struct nl_control_op *op) {
    struct nl_mistakes found = {0};
    if (nl_control_needs_confirmation(op, &found)) {
        nl_control_read(op, NULL, reply_unconfirmed);
        return false;
    }
    return true;
}

static void propose_or_preview(struct nl_control_op *op) {
    const Nodelink__V1__CreateRunRequest *request = (const void *)op->request;
    if (request->dry_run) {
        op->is_scan = request->plan->n_agents > LARGE_RUN;
        nl_control_read(op, NULL, reply_dry_run);
    } else if (nl_lock_must_wait(op)) {
        nl_lock_wait(op);
    } else {
        propose_run(op);
    }
}

bool nl_run_key_has_no_task(struct nl_control_op *op, const char *run_id) {
    const struct nl_state *state = nl_control_state(op);
    if (!nl_is_http_key_id(run_id) || nl_state_run(state, run_id) != NULL ||
        nl_state_task(state, run_id) == NULL) {
        return true;
    }
    nl_control_op_fail(op, NL_RPC_ALREADY_EXISTS,
                       "this idempotency key has already submitted task %s; nothing was done. "
                       "Repeat the first request, or use another key",
                       run_id);
    return false;
}

// A rollout and a plain run derive different ids from one key, so the state machine cannot see that
// one repeats the other. Returns false after ending the operation.
static bool is_key_unused(struct nl_control_op *op) {
    const Nodelink__V1__CreateRunRequest *request = (const void *)op->request;
    const struct nl_state *state = nl_control_state(op);
    const Nodelink__V1__RunPlan *plan = request->plan;
    bool is_new = request->idempotency_key[0] != '\0' && plan->retry_of[0] == '\0' &&
                  nl_state_run(state, request->run_id) == NULL;
    for (size_t i = 0; is_new && i < plan->n_agents; i++) {
        char id[NL_KEYED_TASK_ID_SIZE];
        nl_keyed_task_id(request->idempotency_key, plan->agents[i], id);
        const struct nl_task *task = nl_state_task(state, id);
        // A job's command may have changed together with its rules.
        const char *job = plan->spec->job;
        if (task != NULL && (strcmp(task->spec->cmd, plan->spec->cmd) == 0 ||
                             (job[0] != '\0' && strcmp(task->spec->job, job) == 0))) {
            nl_control_op_fail(op, NL_RPC_INVALID_ARGUMENT,
                               "failed: this idempotency key has already submitted the command to "
                               "agent %s, as task %s outside a rollout; nothing was done. Repeat "
                               "the first request, or use another key",
                               plan->agents[i], id);
            return false;
        }
    }
    char why[NL_RUN_OBSTACLE_WHY] = "out of memory";
    if (nl_state_run(state, request->run_id) == NULL &&
        nl_run_key_was_retried(state, plan, why) != NL_OK) {
        nl_control_op_fail(op, NL_RPC_INVALID_ARGUMENT, "failed: %s", why);
        return false;
    }
    return nl_run_key_has_no_task(op, request->run_id);
}

// Authorizes the request and proposes the new run. Takes ownership of the request.
static void start_run_creation(struct nl_server *server, struct nl_rpc_call *call,
                               ProtobufCMessage *owned) {
    const Nodelink__V1__CreateRunRequest *request = (const void *)owned;
    struct nl_control_op *op = nl_control_op_new(server, call, owned);
    if (op == NULL) {
        return;
    }
    const Nodelink__V1__RunPlan *plan = request->plan;
    nl_auth_caller(server, call, &op->who);
    nl_control_op_name(op, "run %s on %zu agents", request->run_id, plan->n_agents);
    op->write_done = on_run_created;
    uint64_t bytes = nl_plan_spec_bytes(plan, plan->spec, plan->n_agents);
    // If the run already exists, the request is a repeat. Accept it even if the agent for the
    // health check has since been deleted.
    const char *missing = nl_run_unknown_hook_host(nl_cluster_state(server->cluster), plan);
    bool known =
        missing == NULL || nl_state_run(nl_cluster_state(server->cluster), request->run_id) != NULL;
    if (!authorize_plan(op, plan) || !is_confirmed(op) || !nl_control_has_no_mistake(op) ||
        !is_key_unused(op) ||
        !nl_run_is_as_previewed(op, request->run_id, plan, request->if_plan)) {
        return;
    }
    char why[NL_NOTIFY_WHY], too_old[NL_STORED_REFUSAL_SIZE];
    const struct nl_state *state = nl_cluster_state(server->cluster);
    bool is_new = nl_state_run(state, request->run_id) == NULL;
    if (!known) {
        nl_control_op_fail(op, NL_RPC_NOT_FOUND, NL_RUN_NO_CHECK, missing,
                           nl_run_hook_on(plan, missing));
    } else if (is_new && nl_plan_needs_newer_agent(state, plan, too_old)) {
        nl_control_op_fail(op, NL_RPC_FAILED_PRECONDITION, "%s", too_old);
    } else if (is_new && !nl_notify_settings_ok(state, plan->notify, why)) {
        nl_control_op_fail(op, NL_RPC_INVALID_ARGUMENT, "%s", why);
    } else if (nl_run_takes_secrets(op, plan) && nl_submit_has_room(op, bytes)) {
        propose_or_preview(op);
    }
}

// ---- resolving a selector ------------------------------------------------------

struct names {
    const struct nl_state *state;
    const struct nl_who *who;
    char **ids;  // the array is owned
    size_t n;
};

static int add_visible_name(void *user, const char *name) {
    struct names *names = user;
    const struct nl_agent *agent = nl_state_agent(names->state, name);
    if (agent == NULL || !nl_access_shows(names->state, names->who, name, NULL)) {
        return NL_OK;
    }
    return nl_selection_add(&names->ids, &names->n, agent->id);
}

// Labels and patterns narrow a job's hosts. Leaving out a host that the selector names would
// report a success for work that was not done.
static int check_named_agents(const struct nl_state *state, const struct nl_who *who,
                              const char *selection, const Nodelink__V1__JobSet *job,
                              char why[NL_SAVED_JOB_WHY]) {
    struct names names = {.state = state, .who = who};
    int rv = nl_selection_each_name(state, selection, add_visible_name, &names);
    if (rv == NL_OK) {
        rv = nl_job_check_agents(state, who, job, names.ids, names.n, why);
    }
    free((void *)names.ids);
    // An invalid selector is reported when it is evaluated.
    return rv == NL_EINVAL ? NL_OK : rv;
}

// ---- from the request to the plan --------------------------------------------

struct planning {
    const struct nl_state *state;
    struct nl_who who;
    const struct nl_run *existing;           // or NULL
    const Nodelink__V1__JobSet *job;         // or NULL
    Nodelink__V1__CreateRunRequest request;  // shallow copies that planning fills in
    Nodelink__V1__RunPlan plan;
    Nodelink__V1__RunSelector selector;
    struct nl_agent_search *search;
    struct nl_rollout rollout;
    char why[NL_SELECTOR_TRUST_WHY + NL_SAVED_JOB_WHY];
};

static int set_planning_error(struct planning *p, const char *problem) {
    snprintf(p->why, sizeof p->why, "%s", nl_message_text(problem));
    return problem != NULL ? NL_EINVAL : NL_OK;
}

static int resolve_selector(struct planning *p) {
    if (p->plan.what[0] == '\0') {
        p->plan.what = p->request.selection;
    }
    // A repeated request reuses the existing run's agents, so that it still matches that run after
    // agents have joined or left.
    if (p->existing != NULL && strcmp(p->existing->plan->what, p->plan.what) == 0) {
        p->plan.agents = p->existing->plan->agents;
        p->plan.n_agents = p->existing->plan->n_agents;
        return NL_OK;
    }
    int rv = NL_OK;
    if (p->job != NULL) {
        rv = check_named_agents(p->state, &p->who, p->request.selection, p->job, p->why);
    }
    if (rv != NL_OK) {
        return rv;
    }
    nl_agent_search_start(p->search, p->state, &p->who, p->request.selection, p->plan.spec);
    rv = p->search->result;
    p->plan.agents = (char **)p->search->ids->pdata;
    p->plan.n_agents = p->search->ids->len;
    snprintf(p->why, sizeof p->why, "%s%s", rv == NL_EPERM ? "not allowed: " : "",
             p->search->error);
    return rv;
}

// Returns whether the request retries a run of the same job. In such a retry, a host that the job
// no longer covers fails when its task starts, and the other hosts still run.
static bool retries_job(const struct planning *p) {
    const struct nl_run *retried = nl_state_run(p->state, p->plan.retry_of);
    return p->job != NULL && retried != NULL && p->request.selection[0] == '\0' &&
           strcmp(retried->plan->spec->job, p->job->name) == 0;
}

static int check_job_retry(struct planning *p) {
    size_t first;
    return nl_job_first_agent(p->state, &p->who, p->job, p->plan.agents, p->plan.n_agents, &first,
                              p->why);
}

static int find_agents(struct planning *p) {
    if (nl_job_is_hidden(p->state, &p->who, p->job, NULL, p->why)) {
        return NL_EPERM;
    }
    if (p->request.selection[0] != '\0') {
        return resolve_selector(p);
    }
    if (p->job == NULL) {
        return NL_OK;
    }
    // Rollout rules can reorder the hosts and add health checks. Refuse a client that does not ask
    // for the resulting plan (`with_plan`), because it would report results for the wrong hosts, or
    // before their checks have passed.
    if (p->job->rollout != NULL && !p->request.with_plan) {
        return set_planning_error(
            p,
            "the job has rollout rules, which this client cannot follow; upgrade "
            "nodelink, or set with_plan in the request");
    }
    if (retries_job(p)) {
        return check_job_retry(p);
    }
    return nl_job_check_agents(p->state, &p->who, p->job, p->plan.agents, p->plan.n_agents, p->why);
}

// Refuses a program whose `client_version` is too low. It builds a retry from the rules
// that it knows, and so drops the others. It would also misreport a run whose job has newer rules.
static int check_client_version(struct planning *p) {
    const struct nl_run *retried = nl_state_run(p->state, p->plan.retry_of);
    const Nodelink__V1__RunPlan *made = &p->rollout.made.plan;
    uint32_t known = p->request.with_plan ? NL_PLAN_VERSION : NL_PLAN_VERSION - 1;
    known = p->request.client_version > known ? p->request.client_version : known;
    for (const struct nl_plan_field *f = NL_PLAN_FIELDS; f->name != NULL; f++) {
        if (!nl_plan_is_rule(f) || f->version <= known || nl_message_has(&p->plan.base, f->name)) {
            continue;
        }
        bool has = nl_message_has(&made->base, f->name), newest = f->version > NL_PLAN_VERSION;
        const char *field = newest ? "client_version" : "with_plan";
        if (retried != NULL && !has && nl_message_has(&retried->plan->base, f->name)) {
            snprintf(p->why, sizeof p->why,
                     "run %s has the rule '%s', which this client would drop; upgrade nodelink, "
                     "or set %s in the request",
                     retried->id, f->api_name, field);
            return NL_EINVAL;
        }
        if (has && newest && p->request.selection[0] == '\0') {
            snprintf(p->why, sizeof p->why,
                     "job %s has the rule '%s', which this client cannot follow; upgrade nodelink, "
                     "or set %s in the request",
                     made->spec->job, f->api_name, field);
            return NL_EINVAL;
        }
    }
    return NL_OK;
}

// Returns the selector that the hosts must still match at their turn, or NULL if the request has
// none. Names cannot stop matching, so a selector of only names stays empty.
static Nodelink__V1__RunSelector *choose_selector(struct planning *p) {
    nodelink__v1__run_selector__init(&p->selector);
    if (p->request.selection[0] != '\0') {
        p->selector.text = p->request.selection;
    } else if (p->request.selector != NULL) {
        p->selector = *p->request.selector;
    } else {
        return NULL;
    }
    if (strpbrk(p->selector.text, "=@") == NULL) {
        nodelink__v1__run_selector__init(&p->selector);
    }
    return &p->selector;
}

static const char *get_selector_text(const struct planning *p) {
    if (p->request.selection[0] != '\0') {
        return p->request.selection;
    }
    return p->request.selector != NULL ? p->request.selector->text : NULL;
}

static int make_plan(struct planning *p) {
    const struct nl_rollout_request request = {
        .plan = &p->plan,
        .who = &p->who,
        .existing = p->existing != NULL ? p->existing->plan : NULL,
        .selector = choose_selector(p),
        .selection = get_selector_text(p),
        .retry_unknown = p->request.retry_unknown,
        .overwrite_newer = p->request.overwrite_newer,
        .expects_commands = p->request.client_version < NL_PLAN_RESUME_VERSION,
        .keeps_hosts = !p->request.with_plan && p->request.selection[0] == '\0'};
    if (p->request.parallel_is_default) {
        p->plan.default_parallel = p->plan.parallel;
        p->plan.parallel = 0;
    }
    int rv = find_agents(p);
    // The steps of a job may share agents, which a repeat or a retry then names several times.
    if (rv == NL_OK && (!nl_job_has_steps(p->job) || p->plan.n_agents == 0 ||
                        (p->existing == NULL && p->plan.retry_of[0] == '\0'))) {
        rv = set_planning_error(p, nl_run_agents_problem(&p->plan));
    }
    if (rv != NL_OK) {
        return rv;
    }
    rv = nl_rollout_make(p->state, &request, &p->rollout);
    if (rv != NL_OK) {
        set_planning_error(p, p->rollout.why);
        return rv;
    }
    p->request.plan = &p->rollout.made.plan;
    rv = check_client_version(p);
    return rv == NL_OK ? set_planning_error(p, nl_run_plan_problem(p->request.plan)) : rv;
}

// What a request keeps between turns of the loop.
struct creation {
    struct nl_agent_search search;
    Nodelink__V1__CreateRunRequest *planned;  // owned; NULL until the plan is complete
};

static void drop_creation(void *kept) {
    struct creation *c = kept;
    nl_agent_search_close(&c->search);
    nl_rpc_message_free((ProtobufCMessage *)c->planned);
    free(c);
}

// Sets c->planned and returns NL_OK, or returns NL_EAGAIN if the search for agents must continue
// first. Any other result has ended the call.
static int plan_run(struct nl_server *server, struct nl_rpc_call *call,
                    const Nodelink__V1__CreateRunRequest *request, struct creation *c) {
    const struct nl_state *state = nl_cluster_state(server->cluster);
    struct planning p = {.state = state,
                         .job = nl_state_job(state, request->plan->spec->job),
                         .request = *request,
                         .plan = *request->plan,
                         .search = &c->search};
    nl_auth_caller(server, call, &p.who);
    char id[NL_STATE_ID_MAX + 1];
    int rv = NL_OK;
    // The id for a key depends on the hosts. If there are none, make_plan reports the reason.
    if (request->idempotency_key[0] != '\0' &&
        (request->plan->n_agents > 0 || find_agents(&p) == NL_OK)) {
        rv = nl_run_id_for_key(state, &p.who, request->run_id, &p.plan, id);
        p.request.run_id = id;
    }
    if (c->search.result == NL_EAGAIN) {
        return NL_EAGAIN;
    }
    // The plan of a repeat takes parts of the existing run, and a dry run shows them.
    const struct nl_run *run = nl_state_run(state, p.request.run_id);
    p.existing = run != NULL && nl_run_allows(state, &p.who, "view", run) ? run : NULL;
    rv = rv == NL_OK ? make_plan(&p) : rv;
    if (rv == NL_OK && (c->planned = (void *)nl_message_clone(&p.request.base)) == NULL) {
        rv = NL_ENOMEM;
    }
    nl_rollout_close(&p.rollout);
    if (rv == NL_EPERM) {
        const struct nl_wish wish = {.verb = nl_access_verb(p.plan.spec), .spec = p.plan.spec};
        nl_authorize_note(server, call, &p.who, &wish, NULL, p.why);
        nl_control_fail(call, NL_RPC_PERMISSION_DENIED, "%s", p.why);
    } else if (rv == NL_EINVAL) {
        nl_control_fail(call, NL_RPC_INVALID_ARGUMENT, "%s", p.why);
    } else if (rv != NL_OK && rv != NL_EAGAIN) {
        nl_control_no_memory(call);
    }
    return rv;
}

// Finds the agents, makes the plan, and passes it on. Only a scan may need several turns.
static void create_run(struct nl_control_op *op, Nodelink__V1__ReplyHeader *header) {
    struct nl_server *server = op->control->server;
    (void)header;
    if (op->kept == NULL && (op->kept = calloc(1, sizeof(struct creation))) == NULL) {
        nl_control_no_memory(op->call);
        return;
    }
    struct creation *c = op->kept;
    op->drop = drop_creation;
    if (c->search.result == NL_EAGAIN) {
        nl_auth_caller(server, op->call, &op->who);
        nl_agent_search_continue(&c->search, nl_control_state(op), &op->who);
        op->again = true;
        return;
    }
    if (c->planned == NULL) {
        int rv = plan_run(server, op->call, (const void *)op->request, c);
        op->again = rv == NL_EAGAIN ||
                    (rv == NL_OK && op->is_scan && c->planned->plan->n_agents > LARGE_RUN);
        if (rv != NL_OK || op->again) {
            return;
        }
    }
    start_run_creation(server, op->call, (void *)g_steal_pointer(&c->planned));
}

static const char *validate_create_request(const Nodelink__V1__CreateRunRequest *request) {
    if (request->plan == NULL || request->plan->spec == NULL) {
        return "plan.spec is missing";
    }
    if (!nl_text_id_ok(request->run_id) || strlen(request->run_id) > NL_STATE_RUN_ID_MAX) {
        return "run_id must have at most 100 characters from A-Z a-z 0-9 . _ : -";
    }
    return request->selection[0] != '\0' && request->plan->n_agents > 0
               ? "give either plan.agents or a selection"
               : NULL;
}

// Whether the plan depends on the state, so that this node has to be up to date first.
static bool plan_depends_on_state(const Nodelink__V1__CreateRunRequest *request) {
    const Nodelink__V1__RunPlan *plan = request->plan;
    return request->selection[0] != '\0' || plan->spec->job[0] != '\0' || plan->check != NULL ||
           plan->before != NULL || plan->after != NULL || request->wait_for_lock ||
           plan->verify != NULL || plan->pick != 0 || plan->lock[0] != '\0' ||
           plan->notify != NULL || plan->batch_by[0] != '\0' || plan->retry_of[0] != '\0' ||
           request->idempotency_key[0] != '\0' || request->if_plan[0] != '\0' ||
           nl_is_http_key_id(request->run_id);
}

void nl_control_create_run(struct nl_control_op *op) {
    Nodelink__V1__CreateRunRequest *request = (void *)op->request;
    if (request->stop_waiting) {
        nl_lock_stop_waiting(op);
        return;
    }
    if (!nl_control_ensure_id(op, &request->run_id)) {
        return;
    }
    const char *problem = validate_create_request(request);
    if (problem != NULL) {
        nl_control_op_fail(op, NL_RPC_INVALID_ARGUMENT, "%s", problem);
        return;
    }
    op->is_scan = request->selection[0] != '\0' || request->plan->n_agents > LARGE_RUN;
    if (plan_depends_on_state(request)) {
        nl_control_read(op, NULL, create_run);
    } else if (op->is_scan) {  // it needs turns of its own, but need not ask the leader
        Nodelink__V1__ReadOptions stale = NODELINK__V1__READ_OPTIONS__INIT;
        stale.stale = true;
        nl_control_read(op, &stale, create_run);
    } else {
        create_run(op, NULL);
        nl_control_op_free(op);
    }
}

// ---- one run -----------------------------------------------------------------

const struct nl_run *nl_run_find_permitted(const struct nl_control_op *op, const char *id,
                                           const char *verb) {
    const struct nl_server *server = op->control->server;
    const struct nl_state *state = nl_cluster_state(server->cluster);
    const struct nl_run *run = nl_state_run(state, id);
    struct nl_who who;
    nl_auth_caller(server, op->call, &who);
    if (run != NULL && nl_run_allows(state, &who, verb, run)) {
        return run;
    }
    if (run != NULL && nl_run_allows(state, &who, "view", run)) {
        nl_control_fail(op->call, NL_RPC_PERMISSION_DENIED,
                        "not allowed: run %s belongs to another user, and your roles lack the %s "
                        "permission on one or more of its hosts",
                        id, verb);
    } else {
        nl_control_fail(
            op->call, NL_RPC_NOT_FOUND,
            "no run %s (never started, pruned after its retention time, or another user's run that "
            "your roles do not show)",
            id);
    }
    return NULL;
}

static void reply_run(struct nl_control_op *op, Nodelink__V1__ReplyHeader *header) {
    const Nodelink__V1__GetRunRequest *request = (const void *)op->request;
    const struct nl_state *state = nl_control_state(op);
    char own_id[NL_STATE_ID_MAX + 1], retry_id[NL_STATE_ID_MAX + 1];
    nl_auth_caller(op->control->server, op->call, &op->who);
    nl_run_own_id(state, &op->who, request->by_key ? request->run_id : "", own_id);
    nl_run_own_id(state, &op->who, request->retry_id, retry_id);
    const struct nl_run *run =
        nl_run_find_permitted(op, request->by_key ? own_id : request->run_id, "view");
    if (run == NULL) {
        return;
    }
    Nodelink__V1__Run record;
    Nodelink__V1__GetRunReply reply = NODELINK__V1__GET_RUN_REPLY__INIT;
    nl_run_fill(state, run, &record);
    record.plan = request->brief ? NULL : run->plan;
    reply.header = header;
    reply.run = &record;
    struct nl_retry_view view = {0};
    bool ok = nl_run_late_marks(state, run, &record.late_marks);
    if (ok && request->for_retry) {
        ok = nl_run_show_for_retry(state, run, retry_id, &view, &record) == NL_OK &&
             nl_run_add_chain_late_marks(state, run, &record.late_marks);
    }
    if (ok) {
        nl_rpc_call_reply(op->call, &reply.base);
    } else {
        nl_control_no_memory(op->call);
    }
    free(record.late_marks.data);
    nl_retry_close(&view.retry);
}

void nl_control_get_run(struct nl_control_op *op) {
    const Nodelink__V1__GetRunRequest *request = (const void *)op->request;
    op->is_scan = request->for_retry;
    nl_control_read(op, request->read, reply_run);
}

// ---- changes -----------------------------------------------------------------

static void on_run_changed(struct nl_control_op *op, struct nl_outcome outcome,
                           Nodelink__V1__ReplyHeader *header) {
    if (outcome.code == NL_OUTCOME_NO_TASK) {
        nl_control_fail(op->call, NL_RPC_NOT_FOUND, "%s: there is no such run", op->what);
        return;
    }
    if (outcome.code == NL_OUTCOME_TOO_LATE) {
        nl_control_fail(op->call, NL_RPC_FAILED_PRECONDITION,
                        "failed: %s: the run has already finished; nothing was changed", op->what);
        return;
    }
    if (outcome.code == NL_OUTCOME_STALE) {
        nl_control_fail(op->call, NL_RPC_ABORTED,
                        "failed: %s: the run is not in the pause that the request names; nothing "
                        "was changed. Look at the run again",
                        op->what);
        return;
    }
    Nodelink__V1__ChangeRunReply reply = NODELINK__V1__CHANGE_RUN_REPLY__INIT;
    reply.header = header;
    reply.state = (Nodelink__V1__RunState)outcome.value;
    reply.changed = outcome.code == NL_OUTCOME_OK;
    nl_rpc_call_reply(op->call, &reply.base);
}

static bool may_resume(struct nl_control_op *op, const struct nl_run *run) {
    struct nl_server *server = op->control->server;
    struct nl_start_check check;
    if (nl_run_check_starter(nl_cluster_state(server->cluster), &op->who, run, &check) == NL_OK) {
        snprintf(op->role, sizeof op->role, "%s", nl_message_text(check.role));
        return true;
    }
    const struct nl_wish wish = {.verb = check.verb,
                                 .agent = check.agent[0] != '\0' ? check.agent : NULL,
                                 .host_user = check.host_user};
    nl_authorize_note(server, op->call, &op->who, &wish, NULL, check.why);
    nl_figures_reject(&server->figures, NL_REJECT_DENIED);
    nl_control_fail(op->call, NL_RPC_PERMISSION_DENIED, "%s", check.why);
    return false;
}

// Runs after this node has caught up, because only then is the run's owner known.
static void change_run(struct nl_control_op *op, Nodelink__V1__ReplyHeader *header) {
    Nodelink__V1__ChangeRunRequest *request = (void *)op->request;
    const struct nl_run *run = nl_run_find_permitted(op, request->run_id, "cancel");
    (void)header;
    nl_auth_caller(op->control->server, op->call, &op->who);
    if (run == NULL ||
        (request->verb == NODELINK__V1__RUN_CHANGE__VERB__RESUME && !may_resume(op, run))) {
        return;
    }
    struct nl_control_op *write = nl_control_op_again(op);
    if (write == NULL) {
        return;
    }
    request = (void *)write->request;
    nl_control_op_name(write, "change of run %s", request->run_id);
    write->write_done = on_run_changed;
    Nodelink__V1__RunChange m = NODELINK__V1__RUN_CHANGE__INIT;
    m.run_id = request->run_id;
    m.verb = request->verb;
    m.reason = request->reason;
    m.if_pause = request->if_pause;
    // The proposal may be delayed, and another user may resume the run in the meantime.
    if (m.if_pause == 0 && m.verb == NODELINK__V1__RUN_CHANGE__VERB__RESUME) {
        m.if_pause = nl_run_pause(nl_control_state(write), run);
    }
    char reason[REASON_BYTES_MAX + NL_STATE_USER_NAME_MAX + 16];
    if (m.verb != NODELINK__V1__RUN_CHANGE__VERB__RESUME && op->who.kind == NL_WHO_USER &&
        strcmp(op->who.user, run->plan->spec->submitted_by) != 0) {  // tell the owner who it was
        snprintf(reason, sizeof reason, "%s (%s)",
                 m.reason[0] != '\0' ? m.reason : "requested by a user", op->who.user);
        m.reason = reason;
    }
    Nodelink__V1__Command command = nl_control_command(&m.base);
    nl_control_write(write, &command);
}

void nl_control_change_run(struct nl_control_op *op) {
    const Nodelink__V1__ChangeRunRequest *request = (const void *)op->request;
    if (request->verb < NODELINK__V1__RUN_CHANGE__VERB__PAUSE ||
        request->verb > NODELINK__V1__RUN_CHANGE__VERB__CANCEL ||
        strlen(request->reason) > REASON_BYTES_MAX ||
        (request->if_pause != 0 && request->verb != NODELINK__V1__RUN_CHANGE__VERB__RESUME)) {
        nl_control_op_fail(op, NL_RPC_INVALID_ARGUMENT,
                           "verb must be PAUSE, RESUME or CANCEL, and reason at most %d bytes; "
                           "if_pause is only for RESUME",
                           REASON_BYTES_MAX);
        return;
    }
    nl_control_read(op, NULL, change_run);
}
