#include "server/control/mistakes.h"

#include "common/proto/messages.h"
#include "common/proto/runs.h"
#include "common/proto/streams.h"
#include "server/auth/auth.h"
#include "server/control/lock_wait.h"
#include "server/jobs/mistakes/outdated_key.h"
#include "server/jobs/mistakes/service_mistakes.h"
#include "server/jobs/stored_mistakes.h"

typedef Nodelink__V1__SubmitTaskRequest Submit;
typedef Nodelink__V1__CreateRunRequest Create;

static bool has_bash_as_sh(const struct nl_state *state, const char *id) {
    const struct nl_agent *agent = nl_state_agent(state, id);
    return agent != NULL && nl_sh_is_bash(agent->facts);
}

static void check_task(const struct nl_state *state, const Submit *request,
                       struct nl_mistakes *found) {
    const Nodelink__V1__TaskSpec *spec = request->spec;
    if (nl_ssh_program(spec) != NULL || nl_task_hangs_up(spec)) {
        return;  // `nodelink ssh` does what ssh does, also for SFTP and in a terminal
    }
    nl_mistakes_of_work(spec, NULL, nl_state_job(state, spec->job), found);
    if (found->count > 0 && has_bash_as_sh(state, spec->agent_id)) {
        nl_mistakes_remove(found, NL_RULE_BASH_SYNTAX);
    }
}

static void check_run(const struct nl_state *state, const Create *request,
                      struct nl_mistakes *found) {
    const Nodelink__V1__RunPlan *plan = request->plan;
    const Nodelink__V1__JobSet *job = nl_state_job(state, plan->spec->job);
    nl_mistakes_of_work(plan->spec, plan, job, found);
    nl_mistakes_of_planned_run(plan, found);
    struct nl_mistakes of_job = {.silenced = found->silenced};
    nl_mistakes_of_selector(request->selection, found);
    if (job != NULL) {
        nl_mistakes_of_selector(job->selection, &of_job);
        nl_mistakes_mark_stored(found, &of_job);
    }
    bool all_bash =
        found->count > 0 && (plan->check == NULL || has_bash_as_sh(state, plan->check->agent_id));
    for (size_t i = 0; all_bash && i < plan->n_agents; i++) {
        all_bash = has_bash_as_sh(state, plan->agents[i]);
    }
    if (all_bash) {
        nl_mistakes_remove(found, NL_RULE_BASH_SYNTAX);
    }
}

static bool is_submit(const ProtobufCMessage *request) {
    return request->descriptor == &nodelink__v1__submit_task_request__descriptor;
}

void nl_control_find_mistakes(const struct nl_control_op *op, struct nl_mistakes *found) {
    if (op->control->server->cluster == NULL) {
        return;
    }
    const struct nl_state *state = nl_control_state(op);
    struct nl_who who;
    nl_auth_caller(op->control->server, op->call, &who);
    if (is_submit(op->request)) {
        check_task(state, (const void *)op->request, found);
    } else {
        const Create *request = (const void *)op->request;
        check_run(state, request, found);
        // The runs before a waiting one may still repair the service.
        if (!nl_lock_must_wait(op)) {
            nl_mistakes_of_service(state, &who, request->plan, found);
        }
    }
    nl_find_outdated_key(state, &who, op->request, found);
}

bool nl_control_needs_confirmation(const struct nl_control_op *op, struct nl_mistakes *found) {
    const Create *request = (const void *)op->request;
    if (request->n_confirm == 0 || request->dry_run) {
        return false;
    }
    nl_mistakes_silence(found, request->confirm, request->n_confirm);
    found->silenced = ~found->silenced;
    // The reply to a repeated request must show that its run has started.
    if (nl_state_run(nl_control_state(op), request->run_id) != NULL) {
        found->silenced |= ~NL_RULE_BIT(NL_RULE_OUTDATED_KEY);
    }
    nl_control_find_mistakes(op, found);
    return found->count > 0;
}

static const Nodelink__V1__TaskSpec *spec_of_task(const struct nl_state *state, const char *id) {
    const struct nl_task *task = nl_state_task(state, id);
    return task != nullptr && !nl_task_spec_trimmed(task) ? task->spec : nullptr;
}

// Returns the spec of the work that the request repeats, or NULL.
static const Nodelink__V1__TaskSpec *find_repeated(const struct nl_state *state,
                                                   const ProtobufCMessage *request) {
    if (is_submit(request)) {
        return spec_of_task(state, ((const Submit *)(const void *)request)->task_id);
    }
    const Create *create = (const void *)request;
    const Nodelink__V1__RunPlan *plan = create->plan;
    const struct nl_run *run = nl_state_run(state, create->run_id);
    const Nodelink__V1__TaskSpec *spec = run != nullptr ? run->plan->spec : nullptr;
    for (size_t i = 0; spec == nullptr && plan->task_key[0] != '\0' && i < plan->n_agents; i++) {
        char id[NL_KEYED_TASK_ID_SIZE];
        nl_keyed_task_id(plan->task_key, plan->agents[i], id);
        spec = spec_of_task(state, id);
    }
    return spec;
}

void nl_control_keep_no_warn(const struct nl_control_op *op, Nodelink__V1__TaskSpec *copy) {
    if (op->control->server->cluster == nullptr) {
        return;
    }
    const Nodelink__V1__TaskSpec *first = find_repeated(nl_control_state(op), op->request);
    if (first != nullptr) {
        copy->no_warn = first->no_warn;
        copy->n_no_warn = first->n_no_warn;
    }
}

uint64_t nl_control_silenced_rules(const ProtobufCMessage *request) {
    const ProtobufCFieldDescriptor *field =
        protobuf_c_message_descriptor_get_field_by_name(request->descriptor, "no_warn");
    struct nl_mistakes found = {0};
    if (field != NULL) {
        size_t n = 0;
        char *const *names = (char *const *)nl_message_values(request, field, &n);
        nl_mistakes_silence(&found, names, n);
    }
    return found.silenced;
}

bool nl_control_is_strict(const struct nl_server *server, const ProtobufCMessage *request) {
    return server->settings->strict || nl_message_has(request, "strict");
}

// A repeated request must get the earlier result, unless that is no longer true. A retry must be
// able to finish its run, unless it endangers the service.
static uint64_t get_refusing_rules(const struct nl_state *state, const ProtobufCMessage *request) {
    const uint64_t of_repeat = NL_RULE_BIT(NL_RULE_OUTDATED_KEY);
    const uint64_t of_retry = NL_RULE_BIT(NL_RULE_LAST_HOST) | NL_RULE_BIT(NL_RULE_LOCK_IN_DOUBT);
    if (is_submit(request)) {
        const Submit *submit = (const void *)request;
        return nl_state_task(state, submit->task_id) != NULL ? of_repeat : UINT64_MAX;
    }
    const Create *create = (const void *)request;
    if (nl_state_run(state, create->run_id) != NULL) {
        return of_repeat;
    }
    return nl_state_run(state, create->plan->retry_of) != NULL ? of_retry : UINT64_MAX;
}

bool nl_control_has_no_mistake(struct nl_control_op *op) {
    struct nl_server *server = op->control->server;
    if (server->cluster == NULL) {
        return true;
    }
    struct nl_mistakes found = {.silenced = ~get_refusing_rules(nl_control_state(op), op->request)};
    char text[NL_MISTAKE_LINE_SIZE];
    nl_control_find_mistakes(op, &found);
    if (!nl_request_has_stored_mistake(nl_control_state(op), op->request, text) &&
        !nl_mistakes_refusal(&found, nl_control_is_strict(server, op->request), text)) {
        return true;
    }
    nl_figures_reject(&server->figures, NL_REJECT_INVALID);
    nl_control_op_fail(op, NL_RPC_INVALID_ARGUMENT, "%s", text);
    return false;
}
