// ControlService: submitting a task; what a stream of submits (submits.c) shares with it.
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/crypto.h"
#include "common/base/err.h"
#include "common/base/text.h"
#include "common/docker/validate.h"
#include "common/proto/display.h"
#include "common/proto/labels.h"
#include "common/proto/messages.h"
#include "common/proto/plan.h"
#include "common/proto/streams.h"
#include "common/proto/waits.h"
#include "common/tls/seal.h"
#include "server/auth/auth.h"
#include "server/auth/command_text.h"
#include "server/control/control.h"
#include "server/control/job_call.h"
#include "server/control/mistakes.h"
#include "server/control/stamp.h"
#include "server/control/submit.h"
#include "server/jobs/run_keys.h"
#include "server/jobs/saved_job.h"
#include "server/uploads/uploads.h"

enum {
    SPEC_BYTES_MAX = 256 * 1024,
    LABELS_MAX = 64,
    HOST_USER_MAX = 256,
    SHELL_MAX = 256,
    MEMORY_MIN = 1024 * 1024,  // of bounds
    CPU_MILLIS_MIN = 10,
    CPU_MILLIS_MAX = 1000000,
};

// ---- what is asked for -----------------------------------------------------

static bool env_ok(const char *entry) {
    const char *equals = strchr(entry, '=');
    return equals != NULL && equals != entry;
}

static const char *docker_problem(const Nodelink__V1__TaskSpec *spec) {
    if (spec->cmd[0] != '\0' || spec->n_argv > 0 || spec->n_env > 0 ||
        spec->working_dir[0] != '\0') {
        return "docker cannot be combined with cmd, argv, env or working_dir; set them inside "
               "docker";
    }
    return nl_docker_problem(spec->docker);
}

static const char *command_problem(const Nodelink__V1__TaskSpec *spec) {
    if (spec->cmd[0] == '\0' && spec->n_argv == 0) {
        return "a command is missing: give cmd or argv, or docker";
    }
    if (spec->n_argv > 0 && spec->argv[0][0] == '\0') {
        return "argv starts with an empty program name";
    }
    for (size_t i = 0; i < spec->n_env; i++) {
        if (!env_ok(spec->env[i])) {
            return "an entry of env is not of the form KEY=VALUE";
        }
    }
    if (spec->working_dir[0] != '\0' && spec->working_dir[0] != '/') {
        return "working_dir is not an absolute path";
    }
    return NULL;
}

static bool wants_input(const Nodelink__V1__TaskSpec *spec) {
    return spec->input || spec->terminal != NULL;
}

static const char *builtin_problem(const Nodelink__V1__TaskSpec *spec) {
    bool is_forward = strcmp(spec->builtin, NL_FORWARD_BUILTIN) == 0;
    bool known = strcmp(spec->builtin, "receive") == 0 || strcmp(spec->builtin, "send") == 0 ||
                 strcmp(spec->builtin, "recording") == 0 || is_forward;
    if (spec->builtin[0] == '\0') {
        return NULL;
    }
    // Being private also keeps it from nodes that do not know the permission `forward`.
    if (is_forward && (!nl_forward_arguments_ok(spec->argv, spec->n_argv) || !spec->input ||
                       !spec->private_output || spec->upload[0] != '\0')) {
        return "builtin connect requires input and private, and one argument: HOST:PORT or the "
               "absolute path of a socket, optionally followed by multiplex";
    }
    // With these its user could make another program of the agent's own.
    bool shaped = spec->n_env > 0 || spec->working_dir[0] != '\0' || spec->secrets != NULL;
    return !known                   ? "builtin must be receive, send, recording or connect"
           : spec->n_argv == 0      ? "builtin: argv is missing"
           : spec->terminal != NULL ? "builtin cannot be combined with terminal"
           : shaped                 ? "builtin cannot be combined with env, working_dir or secrets"
                                    : NULL;
}

// What is all there needs nobody to say it again, but its agent's node may not have it any more.
static const char *upload_problem(const Nodelink__V1__TaskSpec *spec) {
    return spec->upload[0] == '\0'                     ? NULL
           : !spec->input || spec->terminal != NULL    ? "upload requires input"
           : !nl_text_id_ok(spec->upload)              ? "upload is not a valid upload id"
           : strlen(spec->upload) >= NL_UPLOAD_ID_SIZE ? "upload is not a valid upload id"
                                                       : NULL;
}

static const char *input_problem(const Nodelink__V1__TaskSpec *spec) {
    if (spec->private_output && spec->terminal != NULL) {
        return "a task with a terminal cannot be private, because sessions may be recorded and "
               "shared; run it without a terminal";
    }
    if (!wants_input(spec)) {
        return spec->unattended_ms > 0 ? "unattended_ms requires input or a terminal" : NULL;
    }
    if (spec->docker != NULL &&
        spec->docker->operation_case != NODELINK__V1__DOCKER_OPERATION__OPERATION_EXEC) {
        return "input and terminal are for commands and docker exec, not for containers";
    }
    if (spec->docker != NULL && spec->terminal != NULL && spec->terminal->login) {
        return "terminal.login starts the host's shell; for a container, name the shell in command";
    }
    return spec->attempts > 1 ? "input and terminal cannot be combined with attempts, because "
                                "input is not replayed"
                              : NULL;
}

static const char *user_problem(const Nodelink__V1__TaskSpec *spec) {
    const char *user = spec->as_user;
    size_t len = strlen(user);
    if (len == 0) {
        return NULL;
    }
    if (spec->docker != NULL) {
        return "as_user applies to host commands only; for a container, use docker.run.user or "
               "docker.exec.user";
    }
    if (strcmp(spec->builtin, "recording") == 0) {
        return "as_user cannot be used to read a recording: only the agent's own user can read it";
    }
    for (size_t i = 0; i < len; i++) {
        if ((unsigned char)user[i] < ' ' || user[i] == 0x7f || strchr(":,", user[i]) != NULL) {
            return "as_user is not a valid user name: it contains a colon, a comma or a control "
                   "character";
        }
    }
    return len > HOST_USER_MAX ? "as_user: at most 256 bytes" : NULL;
}

static const char *shell_problem(const Nodelink__V1__TaskSpec *spec, bool used_by_checks) {
    const char *shell = spec->shell;
    if (spec->login && (spec->docker != NULL || spec->builtin[0] != '\0')) {
        return "login applies to host commands only, not to containers and copies";
    }
    if (shell[0] == '\0') {
        return NULL;
    }
    bool ok = strlen(shell) <= SHELL_MAX && shell[0] != '-' &&
              (shell[0] == '/' || strchr(shell, '/') == NULL);
    for (const char *c = shell; ok && *c != '\0'; c++) {
        ok = (unsigned char)*c > ' ' && *c != 0x7f;
    }
    if (!ok) {
        return "shell must be a program's name or absolute path of at most 256 bytes, without "
               "arguments; put options such as 'set -e' in the command";
    }
    if (!used_by_checks && !nl_spec_uses_shell(spec)) {
        return "shell applies only to a command line or a script without a #! line; leave "
               "out shell, or give the command as one quoted argument";
    }
    return NULL;
}

static const char *bounds_problem(const Nodelink__V1__TaskSpec *spec) {
    const Nodelink__V1__Bounds *b = spec->bounds;
    if (b == NULL) {
        return NULL;
    }
    return spec->docker != NULL ? "bounds (resource limits) apply to host commands only; "
                                  "docker.run has its own limits"
           : b->memory_bytes == 0 && b->cpu_millis == 0 && b->processes == 0
               ? "bounds: give memory_bytes, cpu_millis or processes"
           : b->memory_bytes > 0 && b->memory_bytes < MEMORY_MIN
               ? "bounds.memory_bytes: at least 1 MiB"
           : b->memory_bytes > INT64_MAX    ? "bounds.memory_bytes: less than 8 EiB"
           : b->cpu_millis > CPU_MILLIS_MAX ? "bounds.cpu_millis: at most 1000000"
           : b->cpu_millis > 0 && b->cpu_millis < CPU_MILLIS_MIN
               ? "bounds.cpu_millis: at least 10, which is one hundredth of a processor"
               : NULL;
}

static const char *secrets_problem(const Nodelink__V1__TaskSpec *spec) {
    const Nodelink__V1__Secrets *secrets = spec->secrets;
    if (secrets == NULL) {
        return NULL;
    }
    if (spec->docker != NULL || spec->builtin[0] != '\0') {
        return "secrets are for commands, not for Docker operations and copies";
    }
    bool ok = secrets->n_names > 0 && secrets->n_names <= NL_SEAL_SECRETS_MAX;
    for (size_t i = 0; ok && i < secrets->n_names; i++) {
        ok = nl_secret_name_ok(secrets->names[i]);
    }
    if (!ok) {
        return "secrets.names must list 1 to 64 names, each with 1 to 64 characters from A-Z a-z "
               "0-9 . _ - and no leading dot";
    }
    return nl_sealed_ok(secrets->sealed.data, secrets->sealed.len)
               ? NULL
               : "secrets.sealed is not in the format that nodelink produces, or is larger than "
                 "192 KiB";
}

const char *nl_submit_spec_problem(const Nodelink__V1__TaskSpec *spec) {
    return nl_submit_checked_spec_problem(spec, NULL);
}

const char *nl_submit_checked_spec_problem(const Nodelink__V1__TaskSpec *spec,
                                           const Nodelink__V1__RunPlan *checks) {
    if (spec == NULL) {
        return "spec is missing";
    }
    if (spec->after_boot_id[0] != '\0') {
        return "after_boot_id is set by the cluster; use a run with reboot";
    }
    if (!nl_mistakes_names_ok(spec->no_warn, spec->n_no_warn, (char[NL_MISTAKE_LINE_SIZE]){0})) {
        return "no_warn contains an unknown rule; a warning gives the name of its rule in brackets";
    }
    if (spec->job[0] == '\0' && spec->n_job_parameters > 0) {
        return "parameters (job_parameters) require a job";
    }
    const char *problem = spec->docker != NULL ? docker_problem(spec) : command_problem(spec);
    if (problem == NULL) {
        problem = input_problem(spec);
    }
    if (problem == NULL) {
        problem = builtin_problem(spec);
    }
    if (problem == NULL) {
        problem = user_problem(spec);
    }
    if (problem == NULL) {
        problem = bounds_problem(spec);
    }
    if (problem == NULL) {
        problem = shell_problem(spec, checks != NULL && nl_plan_checks_use(checks, spec->shell));
    }
    if (problem == NULL) {
        problem = upload_problem(spec);
    }
    if (problem == NULL) {
        problem = secrets_problem(spec);
    }
    if (problem != NULL) {
        return problem;
    }
    if (!nl_labels_ok(spec->labels, spec->n_labels, LABELS_MAX)) {
        return "labels: at most 64 are allowed; keys have at most 64 characters from A-Z a-z 0-9 . "
               "_ : -, and values at most 256 bytes";
    }
    if (spec->attempts > NL_STATE_ATTEMPTS_MAX) {
        return "attempts: at most 100";
    }
    if (spec->retry_delay_ms > NL_STATE_RETRY_DELAY_MAX_MS ||
        spec->retry_delay_max_ms > NL_STATE_RETRY_DELAY_MAX_MS) {
        return "retry_delay_ms, retry_delay_max_ms: at most a day";
    }
    if ((spec->retry_delay_ms > 0 && spec->attempts < 2) ||
        (spec->retry_delay_max_ms > 0 && spec->retry_delay_ms == 0)) {
        return "retry_delay_ms requires more than one attempt, and retry_delay_max_ms requires "
               "retry_delay_ms";
    }
    if (spec->n_retry_on > 0 && spec->attempts < 2) {
        return "retry_on requires attempts to be greater than 1";
    }
    for (size_t i = 0; i < spec->n_retry_on; i++) {
        if (spec->retry_on[i] < NODELINK__V1__RETRY_ON__RETRY_ON_EXIT ||
            spec->retry_on[i] > NODELINK__V1__RETRY_ON__RETRY_ON_LOST) {
            return "retry_on contains an unknown outcome";
        }
    }
    if (protobuf_c_message_get_packed_size(&spec->base) > SPEC_BYTES_MAX) {
        return "the request is larger than 256 KiB; pass large input in a file";
    }
    return NULL;
}

static void submit_refused(struct nl_control_op *op, struct nl_outcome outcome) {
    const Nodelink__V1__SubmitTaskRequest *request = (const void *)op->request;
    if (outcome.code == NL_OUTCOME_DENIED) {
        nl_figures_reject(&op->control->server->figures, NL_REJECT_DENIED);
        nl_control_op_tell(
            op, NL_RPC_PERMISSION_DENIED,
            "not allowed: %s: your permissions or the host changed while it was being "
            "submitted; check them with nodelink whoami",
            op->what);
        return;
    }
    enum nl_rejection why = nl_rejection_of(outcome.code);
    const struct nl_refusal *r = &nl_refusals[why];
    nl_figures_reject(&op->control->server->figures, why);
    if (r->outcome != outcome.code) {
        nl_control_op_tell(op, r->code, "%s is refused (%s)", op->what,
                           nl_outcome_name(outcome.code));
    } else if (r->before[0] == '\0') {
        nl_control_op_tell(op, r->code, "%s%s", op->what, r->after);
    } else {
        nl_control_op_tell(op, r->code, "%s%s%s", r->before, request->spec->agent_id, r->after);
    }
}

// The state refuses nothing for this, so that nodes of every version come to the same one; what
// other nodes take at the same moment may go a little beyond.
bool nl_submit_has_room(struct nl_control_op *op, uint64_t bytes) {
    struct nl_server *server = op->control->server;
    struct nl_state_counts counts;
    nl_state_counts(nl_cluster_state(server->cluster), &counts);
    uint64_t used = counts.specs_active_bytes + op->control->specs_under_way;
    if (used + bytes <= server->settings->specs_max) {
        op->spec_bytes = bytes;
        op->control->specs_under_way += bytes;
        return true;
    }
    nl_figures_reject(&server->figures, NL_REJECT_SPECS_MAX);
    if (bytes > server->settings->specs_max) {
        nl_control_op_fail(
            op, NL_RPC_RESOURCE_EXHAUSTED,
            "failed: %s: its request has %" PRIu64
            " bytes for all agents together, but unfinished tasks can use at most %" PRIu64
            " (specs-max); nothing was stored. Select fewer agents, pass large input in a file, or "
            "raise the setting",
            op->what, bytes, server->settings->specs_max);
        return false;
    }
    nl_control_op_fail(op, NL_RPC_RESOURCE_EXHAUSTED,
                       "failed: %s: its request has %" PRIu64
                       " bytes, and unfinished tasks already use %" PRIu64 " of at most %" PRIu64
                       " (specs-max); nothing was stored. Try again when some tasks have finished, "
                       "and pass large input in a file",
                       op->what, bytes, used, server->settings->specs_max);
    return false;
}

// A repeated submit stores nothing.
static bool has_room(struct nl_control_op *op) {
    const Nodelink__V1__SubmitTaskRequest *request = (const void *)op->request;
    const struct nl_server *server = op->control->server;
    return server->cluster == NULL ||
           nl_state_task(nl_cluster_state(server->cluster), request->task_id) != NULL ||
           nl_submit_has_room(op, protobuf_c_message_get_packed_size(&request->spec->base));
}

// Returns the paused agent for which a new task would wait although its request did not ask to.
// Such a task could start days later, and overwrite newer work.
static const struct nl_agent *find_blocking_pause(const struct nl_control_op *op) {
    const Nodelink__V1__SubmitTaskRequest *request = (const void *)op->request;
    const Nodelink__V1__TaskSpec *spec = request->spec;
    if (op->control->server->cluster == NULL || spec == NULL || spec->allow_paused ||
        spec->wait_for_agent_ms > 0 || spec->start_by_ms > 0 || spec->start_within_ms > 0) {
        return NULL;
    }
    const struct nl_state *state = nl_cluster_state(op->control->server->cluster);
    const struct nl_agent *agent = nl_state_agent(state, spec->agent_id);
    bool blocks =
        agent != NULL && agent->paused != NULL && nl_state_task(state, request->task_id) == NULL;
    return blocks ? agent : NULL;
}

static bool passes_pause(struct nl_control_op *op) {
    const struct nl_agent *agent = find_blocking_pause(op);
    if (agent != NULL) {
        nl_figures_reject(&op->control->server->figures, NL_REJECT_AGENT_OFFLINE);
        nl_control_op_fail(op, NL_RPC_FAILED_PRECONDITION,
                           "agent %s" NL_REFUSED_AS_PAUSED
                           "%s); nothing was run. To queue the task until the agent is resumed, "
                           "set a time to wait (wait_for_agent_ms)",
                           agent->id, agent->paused);
    }
    return agent == NULL;
}

// Returns false after ending the operation.
static bool is_key_unused(struct nl_control_op *op) {
    const char *id = ((const Nodelink__V1__SubmitTaskRequest *)(const void *)op->request)->task_id;
    if (op->control->server->cluster == NULL || !nl_is_http_key_id(id) ||
        nl_state_task(nl_control_state(op), id) != NULL ||
        nl_state_run(nl_control_state(op), id) == NULL) {
        return true;
    }
    nl_figures_reject(&op->control->server->figures, NL_REJECT_CONFLICT);
    nl_control_op_fail(op, NL_RPC_ALREADY_EXISTS,
                       "this idempotency key has already started run %s; nothing was done. Repeat "
                       "the first request, or use another key",
                       id);
    return false;
}

bool nl_submit_takes_secrets(struct nl_control_op *op, const Nodelink__V1__TaskSpec *spec) {
    if (spec->secrets == nullptr) {
        return true;
    }
    const struct nl_agent *agent = nl_state_agent(nl_control_state(op), spec->agent_id);
    if (agent == NULL || agent->sealing_certificate != NULL) {
        return true;
    }
    nl_figures_reject(&op->control->server->figures, NL_REJECT_NOT_READY);
    nl_control_op_fail(op, NL_RPC_FAILED_PRECONDITION,
                       "%s: the agent has no key for secrets; nothing was done. Upgrade the agent "
                       "and all nodes; the agent gets a key shortly afterwards",
                       op->what);
    return false;
}

// The command line enters the Raft log only if the setting asks for it. A line that cannot be the
// task's is ignored.
static void put_ssh_line(const struct nl_settings *settings,
                         const Nodelink__V1__SubmitTaskRequest *request,
                         Nodelink__V1__TaskSubmit *m) {
    const ProtobufCBinaryData *line = &request->ssh_line;
    const char *program = line->len > 0 ? nl_ssh_program(request->spec) : NULL;
    if (program == NULL || line->len > NL_SSH_LINE_MAX || line->len < strlen(program) ||
        memcmp(line->data, program, strlen(program)) != 0 ||
        memchr(line->data, '\0', line->len) != NULL) {
        return;
    }
    m->ssh_line_bytes = (uint32_t)line->len;
    if (settings->audit_commands && settings->audit_ssh_commands) {
        m->ssh_line = *line;
    }
}

// The command for the audit log, or NULL. The caller frees *owned.
static const char *audited_command(const struct nl_settings *settings,
                                   const Nodelink__V1__SubmitTaskRequest *request, char **owned) {
    Nodelink__V1__TaskSubmit m = NODELINK__V1__TASK_SUBMIT__INIT;
    m.spec = request->spec;
    put_ssh_line(settings, request, &m);
    *owned = NULL;
    return settings->audit_commands ? nl_submit_text(&m, owned) : NULL;
}

// For the audit log, if the submit is refused or its outcome is unknown.
static void note(const struct nl_control_op *op, const char *why, const char *result,
                 uint64_t index) {
    const struct nl_server *server = op->control->server;
    const Nodelink__V1__SubmitTaskRequest *request = (const void *)op->request;
    const Nodelink__V1__TaskSpec *spec = request->spec;
    char *owned;
    if (op->who.kind == NL_WHO_NODE) {
        return;
    }
    const char *command = audited_command(server->settings, request, &owned);
    nl_audit_note(nl_auth_audit(server->auth),
                  &(struct nl_audit_entry){.who = &op->who,
                                           .peer = nl_rpc_call_peer(op->call),
                                           .request_id = nl_control_request_id(op->call),
                                           .verb = nl_access_verb(spec),
                                           .agent = spec->agent_id,
                                           .as_user = spec->as_user,
                                           .task = request->task_id,
                                           .command = command,
                                           .job = spec->job,
                                           .role = op->role,
                                           .why = why,
                                           .result = result,
                                           .index = index});
    free(owned);
}

static void on_lost(struct nl_control_op *op) {
    note(op, NULL, "unknown", 0);
}

// A job-only role may shorten the job's time limits, but not extend them.
static bool keeps_job_limits(const struct nl_state *state, const struct nl_who *who,
                             const char *agent, const Nodelink__V1__TaskSpec *spec,
                             char why[NL_ACCESS_WHY]) {
    const Nodelink__V1__JobSet *job = spec->job[0] != '\0' ? nl_state_job(state, spec->job) : NULL;
    if (job == NULL || !nl_saved_job_extended(job, spec) ||
        !nl_access_only_as_job(state, who, agent, spec)) {
        return true;
    }
    snprintf(why, NL_ACCESS_WHY,
             "not allowed: %s may run job %s only within its timeout and kill grace; leave them "
             "out of the request, or ask an administrator to change the job",
             who->user, job->name);
    return false;
}

// A recording is the output of the session that its first argument names.
static bool may_read_session(const struct nl_state *state, const struct nl_who *who,
                             const Nodelink__V1__TaskSpec *spec, char why[NL_ACCESS_WHY]) {
    if (strcmp(spec->builtin, "recording") != 0) {
        return true;
    }
    const struct nl_task *session = nl_access_recorded_session(state, spec);
    if (session != NULL) {
        const struct nl_wish wish = {.verb = "output", .agent = spec->agent_id, .task = session};
        return nl_access_allows(state, who, &wish, NULL, why);
    }
    const struct nl_task *task = nl_state_task(state, spec->argv[0]);
    bool was_refused = task != NULL && task->finished_ms != 0 && !nl_access_task_started(task);
    if (task != NULL && (strcmp(task->spec->agent_id, spec->agent_id) != 0 ||
                         (task->spec->terminal == NULL && !was_refused))) {
        snprintf(why, NL_ACCESS_WHY,
                 "not allowed: a recording needs the id of a session on agent %s, but task %s is "
                 "not a session there; see nodelink task show",
                 spec->agent_id, task->id);
        return false;
    }
    if (nl_access_allows(state, who, &(struct nl_wish){.verb = "admin"}, NULL, NULL)) {
        return true;
    }
    snprintf(why, NL_ACCESS_WHY,
             "not allowed: a recording needs the id of a session on agent %s that has started; if "
             "the session's task has expired, ask an administrator to download the recording",
             spec->agent_id);
    return false;
}

bool nl_submit_allows(const struct nl_server *server, const struct nl_who *who, const char *agent,
                      const Nodelink__V1__TaskSpec *spec, const char **ret_role,
                      char why[NL_ACCESS_WHY]) {
    const struct nl_wish wish = {.verb = nl_access_verb(spec), .agent = agent, .spec = spec};
    const struct nl_state *state = nl_cluster_state(server->cluster);
    if (!nl_access_allows(state, who, &wish, ret_role, why) ||
        !keeps_job_limits(state, who, agent, spec, why) ||
        !may_read_session(state, who, spec, why)) {
        return false;
    }
    // The upload of a job's command is the job's script, because a request cannot add one.
    bool foreign = spec->upload[0] != '\0' && spec->job[0] == '\0' && who->kind == NL_WHO_USER &&
                   !nl_upload_is_of(spec->upload, who->user);
    if (foreign) {
        snprintf(why, NL_ACCESS_WHY, "not allowed: upload %s belongs to another user",
                 spec->upload);
    }
    return !foreign;
}

// Whether the caller may; then the spec says who it is, and nobody else's word counts. Else it is
// told, and the operation is over.
static bool is_allowed(struct nl_control_op *op, const struct nl_who *who,
                       Nodelink__V1__TaskSpec *spec) {
    struct nl_server *server = op->control->server;
    const char *role = NULL;
    char why[NL_ACCESS_WHY];
    op->who = *who;
    if (server->cluster == NULL ||  // then nothing is proposed either
        nl_submit_allows(server, who, spec->agent_id, spec, &role, why)) {
        snprintf(op->role, sizeof op->role, "%s", role != NULL ? role : "");
        spec->submitted_by = op->who.user;
        spec->submitted_as = op->role;
        spec->run = (char *)protobuf_c_empty_string;
        spec->run_place = 0;
        return true;
    }
    note(op, why, NULL, nl_state_index(nl_cluster_state(server->cluster)));
    nl_figures_reject(&server->figures, NL_REJECT_DENIED);
    nl_control_op_fail(op, NL_RPC_PERMISSION_DENIED, "%s", why);
    return false;
}

void nl_submit_propose(struct nl_control_op *op, const struct nl_who *who) {
    Nodelink__V1__SubmitTaskRequest *request = (void *)op->request;
    Nodelink__V1__TaskSubmit m = NODELINK__V1__TASK_SUBMIT__INIT;
    const char *id = nl_control_request_id(op->call);
    Nodelink__V1__TaskSpec spec = *request->spec;  // what it points to stays the request's
    m.task_id = request->task_id;
    m.spec = &spec;
    m.request_id = nl_message_text(id);
    put_ssh_line(op->control->server->settings, request, &m);
    spec.traceparent = nl_control_trace(op, request->task_id, request->spec);
    spec.tracestate = nl_traces_state(&op->trace, spec.traceparent);
    Nodelink__V1__Command command = nl_control_command(&m.base);
    op->write_lost = on_lost;
    nl_control_op_name(op, "task %s on agent %s", request->task_id, request->spec->agent_id);
    if (is_allowed(op, who, &spec) && is_key_unused(op) && nl_control_has_no_mistake(op) &&
        passes_pause(op) && has_room(op) && nl_submit_takes_secrets(op, request->spec)) {
        nl_control_keep_no_warn(op, &spec);
        nl_control_write_stamped(op, &command);
    }
}

bool nl_submit_accepted(struct nl_control_op *op, struct nl_outcome outcome,
                        Nodelink__V1__ReplyHeader *header, Nodelink__V1__SubmitTaskReply *ret) {
    const Nodelink__V1__SubmitTaskRequest *request = (const void *)op->request;
    bool existed = outcome.code == NL_OUTCOME_EXISTED;
    nl_traces_end(op->control->server->traces, &op->trace,
                  &(struct nl_traced_end){.method = nl_rpc_call_method(op->call),
                                          .task_id = request->task_id,
                                          .agent_id = request->spec->agent_id,
                                          .accepted = existed || outcome.code == NL_OUTCOME_OK,
                                          .existed = existed,
                                          .outcome = nl_outcome_name(outcome.code)});
    if (outcome.code != NL_OUTCOME_OK && !existed) {
        submit_refused(op, outcome);
        return false;
    }
    nodelink__v1__submit_task_reply__init(ret);
    ret->header = header;
    ret->task_id = request->task_id;
    ret->existed = existed;
    const struct nl_task *task = existed ? nl_state_task(nl_control_state(op), ret->task_id) : NULL;
    ret->created_ms = task != NULL ? task->created_ms : 0;
    ret->state = (Nodelink__V1__TaskState)outcome.value;
    return true;
}

// ---- one -------------------------------------------------------------------

static void submit_done(struct nl_control_op *op, struct nl_outcome outcome,
                        Nodelink__V1__ReplyHeader *header) {
    Nodelink__V1__SubmitTaskReply reply;
    if (!nl_submit_accepted(op, outcome, header, &reply)) {
        return;
    }
    struct nl_mistakes found = {0};
    struct nl_warnings warnings;
    nl_control_find_mistakes(op, &found);
    nl_mistakes_to_warnings(&found, &warnings);
    reply.warnings = warnings.list;
    reply.n_warnings = warnings.count;
    nl_rpc_call_reply(op->call, &reply.base);
}

static void submit(struct nl_control_op *op) {
    Nodelink__V1__SubmitTaskRequest *request = (void *)op->request;
    if (!nl_control_ensure_id(op, &request->task_id)) {
        return;
    }
    const char *problem = nl_submit_spec_problem(request->spec);
    if (problem == NULL && request->report_end) {
        problem = "report_end is for streams (SubmitTasks); watch the task instead";
    }
    if (problem != NULL) {
        nl_figures_reject(&op->control->server->figures, NL_REJECT_INVALID);
        nl_control_op_fail(op, NL_RPC_INVALID_ARGUMENT, "%s", problem);
    } else if (nl_control_id_ok(op, "task_id", request->task_id) &&
               nl_control_id_ok(op, "agent_id", request->spec->agent_id)) {
        struct nl_who who;
        nl_auth_caller(op->control->server, op->call, &who);
        op->write_done = submit_done;
        nl_submit_propose(op, &who);
    }
}

static void submit_after_read(struct nl_control_op *op, Nodelink__V1__ReplyHeader *header) {
    (void)header;
    ProtobufCMessage *request = nl_message_clone(op->request);
    if (request == NULL) {
        nl_control_no_memory(op->call);
        return;
    }
    struct nl_control_op *write = nl_control_op_new(op->control->server, op->call, request);
    if (write != NULL) {
        submit(write);
    }
}

void nl_control_submit(struct nl_control_op *op) {
    static const nl_job_serve serve = submit;
    const Nodelink__V1__SubmitTaskRequest *request = (const void *)op->request;
    if (request->spec != NULL && request->spec->job[0] != '\0') {
        nl_job_call(op, &serve);
    } else if (find_blocking_pause(op) != NULL || nl_is_http_key_id(request->task_id)) {
        // A follower may not have applied the end of the pause, or the key's run, yet.
        nl_control_read(op, NULL, submit_after_read);
    } else {
        submit(op);
    }
}
