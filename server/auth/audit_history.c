// Audit lines from applied log commands. They depend only on the command and the state, so every
// node writes the same lines.
//
// A kind of command is recorded unless it is listed as routine, and its fields are found through
// the message descriptor: a new kind needs no code here.
#include <ctype.h>
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#include "cluster/state/draft.h"
#include "common/base/err.h"
#include "common/base/text.h"
#include "common/proto/runs.h"
#include "common/term/columns.h"
#include "server/auth/audit_internal.h"
#include "server/auth/command_text.h"

#define BODY(name) NODELINK__V1__COMMAND__BODY_##name

enum { CLOCK_AHEAD_MS = 60000 };

struct applied {
    struct nl_audit *audit;
    const struct nl_state *state;
    const struct nl_effect *effect;
    const Nodelink__V1__Command *command;
};

// Returns whether the command is routine and gets no audit line: liveness, agents' reports and
// retention. The end of a task gets its own line elsewhere.
static bool is_routine(const Nodelink__V1__Command *command) {
    switch (command->body_case) {
        case BODY(NOOP):
        case BODY(NODE_UP):
        case BODY(NODE_DOWN):
        case BODY(NODE_REPORT):
        case BODY(AGENT_REGISTER):
        case BODY(AGENT_DISCONNECT):
        case BODY(AGENT_TIMEOUT):
        case BODY(TASK_START):
        case BODY(TASK_FINISH):
        case BODY(TASK_UNKNOWN):
        case BODY(TASK_WAITS):
        case BODY(TASK_EXPIRE):
        case BODY(TASK_PRUNE):
        case BODY(USER_TOKEN_USE):
        case BODY(RUN_STEP):
        case BODY(LOCK_WAIT):
        case BODY(NOTIFY_ATTEMPT):
            return true;
        case BODY(AGENT_MACHINE):
            return command->agent_machine->caller != NULL;  // like a refused registration
        default:
            return false;
    }
}

// Result texts for commands whose outcome code has a misleading generic name.
static const struct meaning {
    Nodelink__V1__Command__BodyCase body;
    enum nl_outcome_code code;
    const char *text;
} FAILURES[] = {
    {BODY(USER_SET), NL_OUTCOME_NOTHING, "no such role"},
    {BODY(USER_TOKEN_CREATE), NL_OUTCOME_NOTHING, "no such user"},
    {BODY(ACCESS_REMOVE), NL_OUTCOME_NOTHING, "not found"},
    {BODY(ACCESS_REMOVE), NL_OUTCOME_CONFLICT, "role is in use"},
    {BODY(USER_INVITE), NL_OUTCOME_NOTHING, "no such user or role"},
    {BODY(INVITATION_REDEEM), NL_OUTCOME_BAD_TOKEN, "invitation is revoked or unknown"},
    {BODY(INVITATION_REDEEM), NL_OUTCOME_CONFLICT, "invitation was already used"},
    {BODY(INVITATION_REDEEM), NL_OUTCOME_TOO_LATE, "invitation has expired"},
    {BODY(USER_LINK), NL_OUTCOME_NOTHING, "no such user"},
    {BODY(USER_LINK), NL_OUTCOME_CONFLICT, "identity belongs to another user"},
    {BODY(SSO_LOGIN), NL_OUTCOME_BAD_TOKEN, "user is linked to another identity"},
    {BODY(SSO_LOGIN), NL_OUTCOME_DENIED, "no group has a role"},
    {BODY(SSO_LOGIN), NL_OUTCOME_CONFLICT, "ID token was already used"},
    {BODY(GROUP_MAPPING_SET), NL_OUTCOME_NOTHING, "no such role or mapping"},
    {BODY(GROUP_MAPPING_SET), NL_OUTCOME_CONFLICT, "a member would have too many roles"},
    {BODY(JOIN_TOKEN_REVOKE), NL_OUTCOME_NOTHING, "no such join token"},
    {BODY(AGENT_JOIN), NL_OUTCOME_BAD_TOKEN, "join token is revoked or unknown"},
    {BODY(AGENT_JOIN), NL_OUTCOME_NOTHING, "join token is used up"},
    {BODY(AGENT_JOIN), NL_OUTCOME_TOO_LATE, "join token has expired"},
    {BODY(AGENT_JOIN), NL_OUTCOME_CONFLICT, "name is taken"},
    {BODY(AGENT_JOIN), NL_OUTCOME_DENIED, "agent token was revoked"},
    {BODY(AGENT_MACHINE), NL_OUTCOME_NO_TASK, "no such machine"},
    {BODY(AGENT_MACHINE), NL_OUTCOME_CONFLICT, "several machines"},
    {BODY(AGENT_MACHINE), NL_OUTCOME_TOO_LATE, "machine has left"},
    {BODY(GROUP_SET), NL_OUTCOME_NOTHING, "no such group"},
    {BODY(JOB_SET), NL_OUTCOME_NOTHING, "no such job"},
    {BODY(NOTIFY_TARGET_CHANGE), NL_OUTCOME_NOTHING, "no such target"},
    {BODY(NOTIFY_TARGET_CHANGE), NL_OUTCOME_CONFLICT, "target is in use"},
    {BODY(RUN_CHANGE), NL_OUTCOME_NO_TASK, "no such run"},
    {BODY(RUN_CHANGE), NL_OUTCOME_STALE, "run is not in that pause"},
    {BODY(SCHEDULE_CHANGE), NL_OUTCOME_NO_TASK, "no such schedule"},
    {BODY(SCHEDULE_FIRE), NL_OUTCOME_NO_TASK, "no such schedule"},
};

static void set_result(const struct applied *a, struct nl_audit_entry *e) {
    enum nl_outcome_code code = a->effect->outcome.code;
    for (size_t i = 0; i < sizeof FAILURES / sizeof FAILURES[0]; i++) {
        if (FAILURES[i].body == a->command->body_case && FAILURES[i].code == code) {
            e->result = FAILURES[i].text;
            e->failed = true;
            return;
        }
    }
    if (code == NL_OUTCOME_STALE && a->command->if_revision[0] != '\0') {
        e->result = "changed by another request";
        e->failed = true;
        return;
    }
    e->result = code == NL_OUTCOME_NOTHING ? "no change" : nl_outcome_name(code);
    e->failed = code != NL_OUTCOME_OK && code != NL_OUTCOME_EXISTED &&
                code != NL_OUTCOME_CANCEL_REQUESTED && code != NL_OUTCOME_NOTHING;
}

// Returns the time for an audit line. This is normally the state machine's clock, which keeps the
// lines in order. If a wrong node clock has pushed that clock far ahead, the command's own time is
// used instead.
static uint64_t audit_time_ms(const struct applied *a) {
    uint64_t state_ms = nl_state_clock_ms(a->state), sent_ms = a->command->time_ms;
    return sent_ms != 0 && sent_ms + CLOCK_AHEAD_MS < state_ms ? sent_ms : state_ms;
}

// Builds the time, id and node of an audit line. `n` is 0 for the command's own line, and 1, 2, ...
// for the lines of its tasks.
static struct nl_audit_stamp make_line_stamp(const struct applied *a, uint32_t n, char id[80]) {
    const struct nl_node *node = nl_state_node(a->state, a->command->proposer);
    snprintf(id, 80, "%" PRIu64 "-%" PRIu64 "-%" PRIu64 "-%" PRIu32, a->effect->index,
             a->command->proposer, a->command->sequence, n);
    return (struct nl_audit_stamp){
        .time_ms = audit_time_ms(a), .id = id, .node = node != NULL ? node->name : NULL};
}

static const struct nl_buf *format_arguments(const struct applied *a,
                                             const ProtobufCMessage *message,
                                             const Nodelink__V1__TaskSpec *main) {
    const struct nl_audit_args_options options = {a->audit->server->settings->audit_commands, main};
    nl_buf_clear(&a->audit->args);
    if (nl_audit_args(&a->audit->args, message, &options) != NL_OK) {
        nl_audit_note_lost(a->audit);
    }
    return &a->audit->args;
}

// Fills in the entry's fields from a task spec. The caller frees *owned.
static void set_spec_fields(const struct applied *a, const Nodelink__V1__TaskSpec *spec,
                            struct nl_audit_entry *e, char **owned) {
    e->verb = nl_access_verb(spec);
    e->as_user = spec->as_user;
    e->job = spec->job;
    e->user = spec->submitted_by;
    e->role = spec->submitted_as;
    if (a->audit->server->settings->audit_commands) {
        bool submits =
            a->command->body_case == BODY(TASK_SUBMIT) && a->command->task_submit->spec == spec;
        e->command =
            submits ? nl_submit_text(a->command->task_submit, owned) : nl_command_text(spec, owned);
    }
}

// ---- tasks -------------------------------------------------------------------

static void queue_task_line(const struct applied *a, const struct nl_audit_entry *entry) {
    char id[80];
    const struct nl_audit_stamp stamp = make_line_stamp(a, ++a->audit->n_held, id);
    if (nl_audit_format(&a->audit->held, &stamp, entry) != NL_OK) {
        nl_audit_note_lost(a->audit);
    }
}

// Returns which step of a run the task is, or NULL for the main command. The extra tasks of a host
// are named RUN-N-STEP, such as "r1-2-verify".
static const char *run_step_name(const struct nl_task *task, const struct nl_run *run) {
    char start[NL_STATE_ID_MAX + 16];
    uint32_t batch;
    if (run == NULL) {
        return NULL;
    }
    if (task->spec->run_place == 0) {
        enum nl_plan_extra hook = nl_run_hook_of(run->id, task->id, &batch);
        return NL_PLAN_EXTRA_NAMES[hook < NL_PLAN_HOOKS ? hook : NL_PLAN_CHECK];
    }
    int n = snprintf(start, sizeof start, "%s-%" PRIu32 "-", run->id, task->spec->run_place);
    return strncmp(task->id, start, (size_t)n) == 0 ? task->id + n : NULL;
}

// A task with an idempotency key names no run, because several runs may share it.
static bool is_created_by_run(const struct applied *a, const struct nl_task *task) {
    bool submitted = a->command->body_case == BODY(TASK_SUBMIT) &&
                     strcmp(a->command->task_submit->task_id, task->id) == 0;
    return task->spec->run[0] != '\0' || (nl_is_keyed_task_id(task->id) && !submitted);
}

// Records a task that the state machine created for a run, a health check, a schedule or a
// notification.
static void on_task_created(const struct applied *a, const struct nl_task *task) {
    const Nodelink__V1__TaskSpec *spec = task->spec;
    const struct nl_run *run = spec->run[0] != '\0' ? nl_state_run(a->state, spec->run) : NULL;
    bool of_run = is_created_by_run(a, task);
    char *owned = NULL;
    struct nl_audit_entry e = {.event = "task_create",
                               .agent = spec->agent_id,
                               .task = task->id,
                               .run = spec->run,
                               .schedule = run != NULL ? run->plan->schedule : NULL,
                               .step = of_run ? run_step_name(task, run) : "notify",
                               .actor = of_run ? NULL : "cluster",
                               .short_command = true,
                               .result = "ok",
                               .index = a->effect->index,
                               .args = format_arguments(a, &spec->base, spec)};
    set_spec_fields(a, spec, &e, &owned);
    queue_task_line(a, &e);
    free(owned);
}

static void on_task_changed(const struct applied *a) {
    const struct nl_task *task = a->effect->task;
    enum nl_task_state old = a->effect->old_state;
    if (old == 0 && (is_created_by_run(a, task) || a->command->body_case == BODY(NOTIFY_ATTEMPT))) {
        on_task_created(a, task);
    }
    if (nl_task_is_terminal(task->state) && !nl_task_is_terminal(old)) {
        queue_task_line(a, &(struct nl_audit_entry){.event = "task_end",
                                                    .user = task->spec->submitted_by,
                                                    .verb = "end",
                                                    .agent = task->spec->agent_id,
                                                    .task = task->id,
                                                    .index = a->effect->index,
                                                    .ended = task});
    }
}

// ---- commands ----------------------------------------------------------------

struct line {
    struct nl_audit_entry entry;
    const ProtobufCMessage *args;
    const Nodelink__V1__TaskSpec *spec;  // the task spec that the command runs or stores, or NULL
    bool starts;                         // `spec` starts now, so the line shows only its command
    char action[256];                    // "pause"
    char agent[NL_STATE_ID_MAX + 24];
    Nodelink__V1__AgentJoin join;  // the command with the name that the host got
};

static const Nodelink__V1__AgentMachines *get_machines(const struct applied *a, const char *id) {
    const struct nl_agent *agent = nl_state_agent(a->state, id);
    return agent != NULL ? agent->machines : NULL;
}

static void format_machine(const Nodelink__V1__MachineRecord *record, char *out, size_t size) {
    snprintf(out, size, "machine %u, %s (%.64s)", record->number, record->machine->hostname,
             record->address);
}

// A registration is routine unless it gives the agent's name to another machine.
static void on_registration(const struct applied *a) {
    const char *agent = a->command->agent_register->agent_id;
    const Nodelink__V1__AgentMachines *machines = get_machines(a, agent);
    if (a->effect->outcome.code != NL_OUTCOME_OK || machines == NULL || !machines->just_changed) {
        return;
    }
    char id[80], holder[160], previous[160] = "an unidentified machine", text[340];
    format_machine(machines->holder, holder, sizeof holder);
    if (machines->replaced != NULL) {
        format_machine(machines->replaced, previous, sizeof previous);
    }
    snprintf(text, sizeof text, "%s replaced %s", holder, previous);
    const struct nl_audit_entry entry = {.event = "agent_machine_change",
                                         .actor = "host",
                                         .peer = machines->holder->address,
                                         .verb = "join",
                                         .agent = agent,
                                         .command = text,
                                         .result = "ok",
                                         .index = a->effect->index};
    struct nl_audit_stamp stamp = make_line_stamp(a, 0, id);
    nl_audit_queue_entry(a->audit, NL_AUDIT_CHANGES, &stamp, &entry);
}

static void set_action(struct line *l, const ProtobufCEnumDescriptor *type, int value) {
    const ProtobufCEnumValue *named = protobuf_c_enum_descriptor_get_value(type, value);
    snprintf(l->action, sizeof l->action, "%s", named != NULL ? named->name : "");
    for (char *c = l->action; *c != '\0'; c++) {
        *c = (char)tolower((unsigned char)*c);
    }
}

static void describe_schedule_fire(const struct applied *a, struct line *l) {
    const Nodelink__V1__ScheduleFire *m = a->command->schedule_fire;
    const Nodelink__V1__ScheduleRecord *record = nl_state_schedule(a->state, m->name);
    struct nl_audit_entry *e = &l->entry;
    e->schedule = m->name;
    e->agents = m->agents;
    e->n_agents = m->n_agents;
    e->short_command = true;
    snprintf(l->action, sizeof l->action, "%s", m->now ? "run now" : "");
    if (record != NULL) {
        l->spec = m->spec != NULL ? m->spec : record->schedule->plan->spec;
    }
    if (a->effect->outcome.code == NL_OUTCOME_OK && a->effect->outcome.value == 0) {
        e->result = "skipped";
        e->failed = true;
        e->error = record != NULL ? record->last_reason : NULL;
    } else {
        bool started = a->effect->outcome.code == NL_OUTCOME_OK && record != NULL;
        // Use the stored run id, because the requested id gets a suffix if it is already taken.
        e->run = started ? record->last_run : m->run_id;
    }
}

// Names the hosts in the summary, as far as they fit. The arguments have their keys.
static void describe_cleared(const Nodelink__V1__UnfinishedClear *m, struct line *l) {
    for (size_t i = 0; i < m->n_keys; i++) {
        const char *slash = strchr(m->keys[i], '/'), *agent = slash != NULL ? slash + 1 : "";
        bool fits = strlen(l->action) + strlen(agent) + sizeof ",,..." <= sizeof l->action;
        l->entry.agent = m->n_keys == 1 ? agent : NULL;
        nl_text_append(l->action, sizeof l->action, i > 0 ? "," : "");
        nl_text_append(l->action, sizeof l->action, fits ? agent : "...");
        if (!fits) {
            break;
        }
    }
}

static void describe_run(const Nodelink__V1__RunCreate *m, struct line *l) {
    l->entry.task = m->run_id;
    if (m->plan != NULL) {
        l->entry.agents = m->plan->agents;
        l->entry.n_agents = m->plan->n_agents;
        l->args = &m->plan->base;
        l->spec = m->plan->spec;
        l->starts = true;
    }
}

static void describe_submit(const Nodelink__V1__TaskSubmit *m, struct line *l) {
    l->entry.task = m->task_id;
    l->entry.request_id = m->request_id;
    if (m->spec != NULL) {
        l->entry.agent = m->spec->agent_id;
        l->args = &m->spec->base;
        l->spec = m->spec;
        l->starts = true;
    }
}

// Adds the fields that are specific to one kind of command, which the generic lookup through the
// protobuf descriptor cannot find.
static void describe_command(const struct applied *a, struct line *l) {
    const Nodelink__V1__Command *c = a->command;
    if (c->body_case == BODY(TASK_SUBMIT)) {
        describe_submit(c->task_submit, l);
        return;
    }
    l->entry.agent = nl_audit_find_text(l->args, "agent_id");
    l->entry.task = nl_audit_find_text(l->args, "task_id");
    const struct nl_task *task =
        l->entry.task != NULL ? nl_state_task(a->state, l->entry.task) : NULL;
    l->entry.agent = task != NULL ? task->spec->agent_id : l->entry.agent;
    if (c->body_case == BODY(RUN_CREATE)) {
        describe_run(c->run_create, l);
    } else if (c->body_case == BODY(SCHEDULE_FIRE)) {
        describe_schedule_fire(a, l);
    } else if (c->body_case == BODY(SCHEDULE_SET)) {
        const Nodelink__V1__Schedule *schedule = c->schedule_set->schedule;
        l->spec = schedule != NULL && schedule->plan != NULL ? schedule->plan->spec : NULL;
    } else if (c->body_case == BODY(JOB_SET)) {
        l->spec = c->job_set->spec;
        snprintf(l->action, sizeof l->action, "%s", l->spec == NULL ? "remove" : "");
    } else if (c->body_case == BODY(GROUP_SET) && c->group_set->selection[0] == '\0') {
        snprintf(l->action, sizeof l->action, "remove");
    } else if (c->body_case == BODY(GROUP_MAPPING_SET)) {
        const Nodelink__V1__GroupMapping *mapping = c->group_mapping_set->mapping;
        bool removes = mapping != NULL && mapping->n_roles == 0;
        snprintf(l->action, sizeof l->action, "%s", removes ? "remove" : "");
    } else if (c->body_case == BODY(AGENT_PAUSE) && c->agent_pause->reason[0] == '\0') {
        snprintf(l->action, sizeof l->action, "resume");
    } else if (c->body_case == BODY(UNFINISHED_CLEAR)) {
        describe_cleared(c->unfinished_clear, l);
    } else if (c->body_case == BODY(RUN_CHANGE)) {
        set_action(l, &nodelink__v1__run_change__verb__descriptor, (int)c->run_change->verb);
    } else if (c->body_case == BODY(SCHEDULE_CHANGE)) {
        set_action(l, &nodelink__v1__schedule_change__verb__descriptor,
                   (int)c->schedule_change->verb);
    } else if (c->body_case == BODY(NOTIFY_TARGET_CHANGE)) {
        set_action(l, &nodelink__v1__notify_target_change__verb__descriptor,
                   (int)c->notify_target_change->verb);
    } else if (c->body_case == BODY(AGENT_JOIN) && !l->entry.failed &&
               a->effect->outcome.value > 1) {
        snprintf(l->agent, sizeof l->agent, "%s-%" PRIu64, c->agent_join->agent_id,
                 a->effect->outcome.value);
        l->entry.agent = l->agent;
        l->join = *c->agent_join;
        l->join.agent_id = l->agent;
        l->args = &l->join.base;
    } else if (c->body_case == BODY(AGENT_MACHINE) && !l->entry.failed &&
               c->agent_machine->verb == NODELINK__V1__AGENT_MACHINE__VERB__ACCEPT) {
        format_machine(get_machines(a, c->agent_machine->agent_id)->holder, l->action,
                       sizeof l->action);
    }
}

static bool is_login(const Nodelink__V1__Command *c) {
    return c->body_case == BODY(INVITATION_REDEEM) || c->body_case == BODY(SSO_LOGIN) ||
           (c->actor != NULL && strcmp(c->actor->method, "Logout") == 0);
}

static void set_actor(const struct applied *a, struct line *l) {
    const Nodelink__V1__Command *c = a->command;
    const Nodelink__V1__Actor *actor = c->actor;
    struct nl_audit_entry *e = &l->entry;
    if (!l->starts) {
        e->verb = c->body_case == BODY(TASK_CANCEL)     ? "cancel"
                  : c->body_case == BODY(SCHEDULE_FIRE) ? "schedule"
                  : c->body_case == BODY(AGENT_JOIN)    ? "join"
                  : is_login(c)                         ? "login"
                                                        : "admin";
    }
    if (actor != NULL) {
        e->user = actor->user;
        e->token = actor->token;
        e->role = actor->role;
        e->peer = actor->peer;
        e->request_id = actor->request_id;
        e->actor = actor->host ? "host" : NULL;
    } else if (l->spec == NULL || c->body_case == BODY(JOB_SET)) {
        // A node of an earlier version does not record who made the request.
        const struct nl_node *node = nl_state_node(a->state, c->proposer);
        e->actor = nl_node_rules(node) >= NL_STATE_RULES_SAFE ? "cluster" : "unknown";
    }
}

// Returns a summary such as "ChangeRun r1 cancel" or "SetSchedule backup: ./backup", which the
// caller frees, or NULL if memory runs out.
static char *format_summary(const struct applied *a, const struct line *l, const char *type) {
    static const char *const NAMES[] = {"user", "name", "role", "token", "run_id", "id", "group"};
    const char *method = a->command->actor != NULL ? a->command->actor->method : type;
    const char *object = NULL, *command = l->entry.command;
    char *text = NULL;
    for (size_t i = 0; object == NULL && i < sizeof NAMES / sizeof NAMES[0]; i++) {
        object = nl_audit_find_text(l->args, NAMES[i]);
    }
    int n = asprintf(&text, "%s%s%s%s%s%s%s", method, object != NULL ? " " : "",
                     object != NULL ? object : "", l->action[0] != '\0' ? " " : "", l->action,
                     command != NULL ? ": " : "", command != NULL ? command : "");
    return n >= 0 ? text : NULL;
}

// Writes the audit line of an applied command. `part` keeps the ids distinct when one command has
// several lines.
static void on_command(const struct applied *a, uint32_t part) {
    const Nodelink__V1__Command *c = a->command;
    const ProtobufCFieldDescriptor *body =
        protobuf_c_message_descriptor_get_field(c->base.descriptor, (unsigned)c->body_case);
    // Two successive leaders may both propose the same schedule firing, so record only the one that
    // took effect. A command with `replan` only recomputes the due time, so skip it too.
    bool repeated = c->body_case == BODY(SCHEDULE_FIRE) && c->actor == NULL &&
                    (a->effect->outcome.code != NL_OUTCOME_OK || c->schedule_fire->replan);
    if (body == NULL || is_routine(c) || repeated) {
        return;
    }
    char id[80], *owned = NULL, *summary = NULL;
    struct line l = {
        .entry = {.event = body->name, .index = a->effect->index},
        .args = *(const ProtobufCMessage *const *)(const void *)((const char *)c + body->offset)};
    const char *type = l.args->descriptor->short_name;
    set_result(a, &l.entry);
    describe_command(a, &l);
    if (l.spec != NULL) {
        set_spec_fields(a, l.spec, &l.entry, &owned);
    }
    set_actor(a, &l);
    if (!l.starts) {
        l.entry.command = summary = format_summary(a, &l, type);
    }
    l.entry.args = format_arguments(a, l.args, l.spec);
    // Anybody who reaches a node can try to join, so a failed join counts as a refusal, not a
    // change.
    bool refusal = l.entry.failed && c->actor != NULL && c->actor->host;
    struct nl_audit_stamp stamp = make_line_stamp(a, part, id);
    nl_audit_queue_entry(a->audit, refusal ? NL_AUDIT_REFUSALS : NL_AUDIT_CHANGES, &stamp,
                         &l.entry);
    free(summary);
    free(owned);
}

// Records each change in a configuration batch as if it were a separate request.
static void on_config_batch(const struct applied *a) {
    const Nodelink__V1__ConfigBatch *m = a->command->config_batch;
    for (size_t i = 0; i < m->n_steps; i++) {
        Nodelink__V1__Command command = nl_config_step_command(a->command, m->steps[i]);
        Nodelink__V1__Actor actor;
        struct nl_effect effect = *a->effect;
        if (command.actor != NULL) {
            actor = *command.actor;
            actor.method = m->steps[i]->method;
            actor.role = m->steps[i]->role;
            command.actor = &actor;
        }
        if (effect.outcome.code != NL_OUTCOME_OK) {
            effect.outcome = (struct nl_outcome){NL_OUTCOME_TOO_LATE, 0};
        } else if (m->steps[i]->no_change) {
            effect.outcome.code = NL_OUTCOME_NOTHING;
        }
        on_command(&(struct applied){a->audit, a->state, &effect, &command}, ++a->audit->n_held);
    }
}

// ---- the lines of other nodes --------------------------------------------------

static bool is_proposed_by_this_node(const struct applied *a) {
    const struct nl_server *server = a->audit->server;
    if (server->cluster != NULL) {
        return a->command->proposer == nl_cluster_id(server->cluster);
    }
    // This node's id is unavailable while the cluster opens or closes, so compare names.
    const struct nl_node *node = nl_state_node(a->state, a->command->proposer);
    return node != NULL && node->name != NULL &&
           strcmp(node->name, server->settings->node_name) == 0;
}

static void on_shared_lines(const struct applied *a) {
    const Nodelink__V1__Noop *m = a->command->noop;
    for (size_t i = 0; i < m->n_audit && !is_proposed_by_this_node(a); i++) {
        const ProtobufCBinaryData *lines = &m->audit[i]->lines;
        if (m->audit[i]->kind < NL_AUDIT_KINDS && lines->len > 0 &&
            lines->data[lines->len - 1] == '\n') {
            nl_audit_queue(a->audit, m->audit[i]->kind, lines->data, lines->len);
        }
    }
}

// ---- the position --------------------------------------------------------------

static void advance_position(struct nl_audit *audit, uint64_t index, uint64_t time_ms) {
    struct nl_audit_position *position = &audit->pending.position;
    position->index = index;
    position->time_ms = time_ms;
    position->latest_ms = time_ms > position->latest_ms ? time_ms : position->latest_ms;
    nl_audit_write_soon(audit);
}

// Records a gap when a snapshot is installed. This node never applies the commands in a snapshot,
// so it has no audit lines for them.
static void on_snapshot(struct nl_audit *audit, const struct nl_state *state) {
    struct nl_audit_position *position = &audit->pending.position;
    uint64_t index = nl_state_index(state), time_ms = nl_state_clock_ms(state);
    if (time_ms <= NL_AUDIT_START_MS) {
        return;
    }
    // Record a gap only if the snapshot contains commands that this node missed. Raft entries
    // without commands raise the index but not the time.
    if ((time_ms > position->latest_ms && time_ms > position->time_ms) ||
        (index > position->index && time_ms != position->time_ms)) {
        nl_audit_position_add_gap(position, position->time_ms < time_ms ? position->time_ms : 0,
                                  time_ms, NL_AUDIT_GAP_SNAPSHOT);
        advance_position(audit, index, time_ms);
    }
}

void nl_audit_on_history(struct nl_audit *audit, const struct nl_state *state,
                         const struct nl_effect *effect) {
    if (!nl_audit_is_on(audit)) {
        if (audit != NULL) {
            audit->was_off = true;
        }
        return;
    }
    struct nl_audit_position *position = &audit->pending.position;
    uint64_t time_ms = nl_state_clock_ms(state);
    if (audit->was_off) {
        audit->was_off = false;
        nl_audit_position_add_gap(position, position->time_ms, time_ms, NL_AUDIT_GAP_OFF);
    }
    if (effect == NULL) {
        on_snapshot(audit, state);
        return;
    }
    // Skip entries that are replayed after a restart. The time is compared too, because a recovery
    // can reuse indexes.
    if (effect->index <= audit->resume_index && time_ms <= audit->resume_ms) {
        return;
    }
    const struct applied a = {audit, state, effect, effect->command};
    if (effect->kind == NL_EFFECT_TASK) {
        on_task_changed(&a);
    } else if (effect->kind == NL_EFFECT_OUTCOME && !effect->duplicate) {
        if (a.command->body_case == BODY(CONFIG_BATCH)) {
            on_config_batch(&a);
        } else if (a.command->body_case == BODY(AGENT_REGISTER)) {
            on_registration(&a);
        } else {
            on_command(&a, 0);
        }
        if (a.command->body_case == BODY(NOOP) && effect->outcome.code == NL_OUTCOME_OK) {
            on_shared_lines(&a);
        }
        nl_audit_queue(audit, NL_AUDIT_CHANGES, audit->held.data, audit->held.len);
        nl_buf_clear(&audit->held);
        audit->n_held = 0;
        advance_position(audit, effect->index, time_ms);
    }
}
