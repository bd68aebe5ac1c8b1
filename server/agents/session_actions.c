// What is due, one action at a time, most urgent first: the end, the registration, what went out of
// step with the state, short frames, results for the log, then tasks.
#include <assert.h>
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include <utlist.h>

#include "cluster/state/rights.h"
#include "common/base/crypto.h"
#include "common/base/err.h"
#include "common/base/text.h"
#include "common/proto/display.h"
#include "common/proto/messages.h"
#include "common/proto/output.h"
#include "common/proto/rerun.h"
#include "common/proto/streams.h"
#include "common/proto/task_features.h"
#include "server/agents/session_beats.h"
#include "server/agents/session_capacity.h"
#include "server/agents/session_held_ack.h"
#include "server/agents/session_orphans.h"
#include "server/agents/session_reconcile.h"
#include "server/agents/session_reports.h"
#include "server/agents/session_slots.h"

// ---- actions ---------------------------------------------------------------

static void begin_send(struct nl_session_core *core, struct nl_session_action *a,
                       enum nl_session_purpose purpose, const char *task_id, uint32_t attempt) {
    a->kind = NL_SESSION_SEND;
    a->purpose = purpose;
    a->task_id = task_id;
    a->attempt = attempt;
    nodelink__v1__task_request__init(&a->frame);
    a->frame.agent_id = nl_message_text(core->config.agent_id);
    a->frame.task_id = nl_message_text(task_id);
    if (core->config.extended) {
        a->frame.epoch = core->epoch;
    }
}

void session_begin_propose(struct nl_session_action *a, enum nl_session_purpose purpose,
                           const char *task_id, uint32_t attempt) {
    a->kind = NL_SESSION_PROPOSE;
    a->purpose = purpose;
    a->task_id = task_id;
    a->attempt = attempt;
    nodelink__v1__command__init(&a->command);
}

static bool next_close(struct nl_session_core *core, struct nl_session_action *a) {
    if (!core->close_due) {
        return false;
    }
    a->kind = NL_SESSION_FINISH_STREAM;
    a->purpose = NL_SESSION_END;
    a->task_id = "";
    a->code = core->code;
    a->text = nl_session_core_why(core);
    return true;
}

// Tasks given from this epoch on may be missing in the Hello: those of the agent's last one, too,
// which it still holds. (Nodes of rules below 7 go by it. It may not fall below what the agent has
// seen: of another cluster, or of a log that this node is behind.)
static uint64_t next_epoch(const struct nl_session_core *core, const struct nl_state *state) {
    const struct nl_agent *agent = nl_state_agent(state, core->config.agent_id);
    uint64_t last = core->hello->last_epoch;
    return last != 0 && agent != NULL && agent->epoch >= last ? last : last + 1;
}

static bool next_register(struct nl_session_core *core, const struct nl_state *state,
                          struct nl_session_action *a) {
    if (!core->register_due) {
        return false;
    }
    session_begin_propose(a, NL_SESSION_REGISTER, "", 0);
    Nodelink__V1__AgentRegister *r = &a->body.registration;
    nodelink__v1__agent_register__init(r);
    r->agent_id = nl_message_text(core->config.agent_id);
    r->node = core->config.node;
    r->node_boot = core->config.node_boot;
    r->token_sha256 = (ProtobufCBinaryData){32, core->config.token_sha256};
    r->address = nl_message_text(core->config.address);
    r->extended = core->config.extended;
    const Nodelink__V1__Hello *hello = core->hello;
    if (hello != NULL) {
#define COPY(name) r->name = hello->name;
        NL_AGENT_TEXTS(COPY)
#undef COPY
        r->capacity = hello->capacity;
        r->n_labels = hello->n_labels;
        r->labels = hello->labels;
        r->n_tasks = hello->n_tasks;
        r->tasks = hello->tasks;
        r->next_epoch = next_epoch(core, state);
        r->last_epoch = hello->last_epoch;
        r->newest_task = hello->newest_task;
        r->newest_task_ms = hello->newest_task_ms;
        r->host_boot_id = hello->host_boot_id;
        r->facts = hello->facts;
        r->machine = hello->machine;
        r->sealing_certificate = hello->sealing_certificate;
        core->registered_early = !nl_state_is_supported(state) && core->outdated[0] == '\0';
    }
    a->command.body_case = NODELINK__V1__COMMAND__BODY_AGENT_REGISTER;
    a->command.agent_register = r;
    return true;
}

static uint64_t standby_within_ms(const struct nl_session_core *core) {
    return core->config.standby_within_ms != NULL ? *core->config.standby_within_ms : 0;
}

static void fill_welcome(struct nl_session_core *core, struct nl_session_action *a) {
    begin_send(core, a, NL_SESSION_WELCOME, "", 0);
    Nodelink__V1__Welcome *w = &a->body.welcome;
    nodelink__v1__welcome__init(w);
    w->epoch = core->epoch;
    w->node = nl_message_text(core->config.node_name);
    w->cluster = nl_message_text(core->config.cluster_name);
    w->n_servers = core->config.n_servers;
    w->servers = (char **)(uintptr_t)core->config.servers;
    w->ping_interval_ms = core->config.ping_interval_ms;
    w->beat_ms = session_beat_ms(core);
    w->standby_within_ms = standby_within_ms(core);
    if (core->config.disconnect_grace_ms != NULL) {
        w->disconnect_grace_ms = *core->config.disconnect_grace_ms;
    }
    a->frame.control_case = NODELINK__V1__TASK_REQUEST__CONTROL_WELCOME;
    a->frame.welcome = w;
}

static void fill_drain(struct nl_session_core *core, struct nl_session_action *a) {
    begin_send(core, a, NL_SESSION_DRAIN, "", 0);
    nodelink__v1__drain__init(&a->body.drain);
    if (core->move_to == NULL) {
        a->body.drain.reason = nl_message_text(
            core->drain_why != NULL ? core->drain_why : "this node asks its agents to move");
    } else {
        a->body.drain.reason = nl_message_text("agents are spread over the nodes");
        a->body.drain.servers = &core->move_to;
        a->body.drain.n_servers = 1;
    }
    a->frame.control_case = NODELINK__V1__TASK_REQUEST__CONTROL_DRAIN;
    a->frame.drain = &a->body.drain;
}

static void fill_ping(struct nl_session_core *core, struct nl_session_action *a,
                      enum nl_session_purpose purpose) {
    begin_send(core, a, purpose, "", 0);
    nodelink__v1__ping__init(&a->body.ping);
    a->body.ping.nonce = purpose == NL_SESSION_ASK ? core->doubt.nonce : core->heard_at_ms;
    a->frame.control_case = NODELINK__V1__TASK_REQUEST__CONTROL_PING;
    a->frame.ping = &a->body.ping;
}

static void fill_beat(struct nl_session_core *core, uint64_t now_ms, struct nl_session_action *a) {
    begin_send(core, a, NL_SESSION_BEAT, "", 0);
    session_beats_fill_beat(core, now_ms, a);
}

static void fill_pong(struct nl_session_core *core, uint64_t now_ms, struct nl_session_action *a) {
    begin_send(core, a, NL_SESSION_PONG, "", 0);
    nodelink__v1__pong__init(&a->body.pong);
    a->body.pong.nonce = core->pong_nonce;
    session_beats_fill_pong(core, now_ms, &a->body.pong);
    a->frame.control_case = NODELINK__V1__TASK_REQUEST__CONTROL_PONG;
    a->frame.pong = &a->body.pong;
}

static void fill_servers(struct nl_session_core *core, struct nl_session_action *a) {
    begin_send(core, a, NL_SESSION_SERVERS, "", 0);
    nodelink__v1__pong__init(&a->body.pong);
    a->body.pong.standby_within_ms = standby_within_ms(core);
    a->body.pong.n_servers = core->config.n_servers;
    a->body.pong.servers = (char **)(uintptr_t)core->config.servers;
    a->frame.control_case = NODELINK__V1__TASK_REQUEST__CONTROL_PONG;
    a->frame.pong = &a->body.pong;
}

static void fill_cancel(struct nl_session_core *core, struct slot *slot,
                        const struct nl_state *state, struct nl_session_action *a) {
    const struct nl_task *task = nl_state_task(state, slot->id);
    bool unwanted = task != NULL && nl_task_is_terminal(task->state) &&
                    (task->cancel_reason == NULL || task->attempt != slot->attempt);
    begin_send(core, a, NL_SESSION_CANCEL, slot->id, slot->attempt);
    nodelink__v1__task_cancel__init(&a->body.cancel);
    a->body.cancel.reason =
        nl_message_text(slot->timed_out                  ? "timeout"
                        : task == NULL                   ? "not wanted any more"
                        : unwanted                       ? "the task has ended"
                        : task->attempt != slot->attempt ? "this attempt was given up"
                                                         : task->cancel_reason);
    a->frame.attempt = core->config.extended ? slot->attempt : 0;
    a->frame.task_case = NODELINK__V1__TASK_REQUEST__TASK_TASK_CANCEL;
    a->frame.task_cancel = &a->body.cancel;
}

// The task's origin can change when its run ends, so the one from before its end is preferred.
static void fill_clear(struct nl_session_core *core, struct slot *slot,
                       const struct nl_state *state, struct nl_session_action *a) {
    const struct nl_task *task = nl_state_task(state, slot->id);
    fill_cancel(core, slot, state, a);
    a->purpose = NL_SESSION_CLEAR;
    a->frame.created_ms = slot->created_ms;
    if (slot->origin_ms != 0) {
        a->frame.created_ms = slot->origin_ms;
    } else if (task != NULL && task->created_ms == slot->created_ms) {
        a->frame.created_ms = nl_task_origin_ms(state, task);
    }
}

static void fill_ack(struct nl_session_core *core, struct slot *slot, struct nl_session_action *a) {
    begin_send(core, a, NL_SESSION_ACK, slot->id, slot->attempt);
    Nodelink__V1__ResultAck *ack = &a->body.ack;
    nodelink__v1__result_ack__init(ack);
    ack->task_id = slot->id;
    ack->attempt = slot->attempt;
    ack->late = slot->ack_late;
    a->frame.attempt = slot->attempt;
    a->frame.control_case = NODELINK__V1__TASK_REQUEST__CONTROL_RESULT_ACK;
    a->frame.result_ack = ack;
}

// Frames about tasks that the agent has: cancel, acknowledgement.
static bool next_out(struct nl_session_core *core, const struct nl_state *state,
                     struct nl_session_action *a) {
    struct slot *slot = core->outs;
    if (slot == NULL) {
        return false;
    }
    if (slot->ack_due && slot->ack_if_current) {
        session_check(core, state);
        if (core->state != NL_SESSION_ACTIVE) {
            return next_close(core, a);
        }
    }
    if (slot->cancel_due) {
        fill_cancel(core, slot, state, a);
    } else if (slot->clear_due) {
        fill_clear(core, slot, state, a);
    } else {
        fill_ack(core, slot, a);
    }
    return true;
}

static bool next_frame(struct nl_session_core *core, uint64_t now_ms, const struct nl_state *state,
                       struct nl_session_action *a) {
    if (core->blocked || core->state != NL_SESSION_ACTIVE) {
        return false;
    }
    if (core->welcome_due) {
        fill_welcome(core, a);
    } else if (core->pong_due) {
        fill_pong(core, now_ms, a);
    } else if (core->doubt.ask_due || core->ping_due) {
        fill_ping(core, a, core->doubt.ask_due ? NL_SESSION_ASK : NL_SESSION_PING);
    } else if (core->drain_due) {
        fill_drain(core, a);
    } else if (core->servers_due) {
        fill_servers(core, a);
    } else if (next_out(core, state, a)) {
        return true;
    } else if (core->beat_due && core->state == NL_SESSION_ACTIVE) {
        fill_beat(core, now_ms, a);
    } else {
        return false;
    }
    return true;
}

// ---- proposals -------------------------------------------------------------

// What a copy reads on the host are people's files, and so are recordings: their bytes don't go
// into the log. Who wants them has them from the agent, as all that is longer than a tail.
static void leave_files_out(const struct nl_state *state, const struct slot *slot) {
    Nodelink__V1__OutputTail *tail = slot->tail;
    const struct nl_task *task = tail != NULL ? nl_state_task(state, slot->id) : NULL;
    if (task == NULL || (strcmp(task->spec->builtin, "send") != 0 &&
                         strcmp(task->spec->builtin, "recording") != 0)) {
        return;
    }
    tail->stdout_offset += tail->stdout_size != 0 ? tail->stdout_size : tail->stdout.len;
    tail->stdout_size = 0;
    free(tail->stdout.data);
    tail->stdout = (ProtobufCBinaryData){0};
}

// No output of a private task enters the log. Its digests would let others confirm a guess, so they
// become zeros: their presence still means that the byte counts are complete.
static bool leave_private_out(const struct nl_state *state, const struct slot *slot) {
    const struct nl_task *task = nl_state_task(state, slot->id);
    if (task == NULL || !task->spec->private_output) {
        return false;
    }
    ProtobufCBinaryData *digests[] = {&slot->result->stdout_sha256, &slot->result->stderr_sha256};
    for (size_t i = 0; i < 2; i++) {
        if (digests[i]->len > 0) {
            memset(digests[i]->data, 0, digests[i]->len);
        }
    }
    return true;
}

static void fill_finish(struct nl_session_core *core, const struct nl_state *state,
                        struct slot *slot, struct nl_session_action *a) {
    session_begin_propose(a, NL_SESSION_FINISH, slot->id, slot->attempt);
    Nodelink__V1__TaskFinish *f = &a->body.finish;
    nodelink__v1__task_finish__init(f);
    f->task_id = slot->id;
    f->attempt = slot->attempt;
    f->agent_id = nl_message_text(core->config.agent_id);
    f->epoch = core->epoch;
    f->result = slot->result;
    const struct nl_task *task = nl_state_task(state, slot->id);
    if (task != NULL && slot->attempt > 1 && slot->origin_ms == 0) {
        slot->origin_ms = nl_task_origin_ms(state, task);
    }
    session_doubt_unstarted(state, slot, task);
    leave_files_out(state, slot);
    // The task of a late result may have been pruned, and nobody knows whether it was private.
    bool keeps = !leave_private_out(state, slot) && task != NULL;
    // An older link process passes on the flag of a newer supervisor, but still sends a tail.
    f->tail = keeps && !slot->result->secret_in_output ? slot->tail : NULL;
    a->command.body_case = NODELINK__V1__COMMAND__BODY_TASK_FINISH;
    a->command.task_finish = f;
}

// Results of an epoch that is over would be refused: the agent repeats them on its new stream.
static void drop_superseded(struct nl_session_core *core, const struct nl_state *state) {
    const struct nl_agent *agent = nl_state_agent(state, core->config.agent_id);
    if (agent != NULL && agent->epoch == core->epoch) {
        return;
    }
    struct slot *slot, *tmp;
    DL_FOREACH_SAFE (core->finishes, slot, tmp) {
        session_slot_queue(core, slot, SLOT_IDLE);
        session_slot_drop_result(core, slot);
    }
}

static bool next_proposal(struct nl_session_core *core, uint64_t now_ms,
                          const struct nl_state *state, struct nl_session_action *a) {
    if (core->epoch == 0 || core->in_flight >= SESSION_IN_FLIGHT_MAX ||
        now_ms < core->resume_at_ms) {
        return false;
    }
    if (core->state == NL_SESSION_CLOSING && core->finishes != NULL) {
        drop_superseded(core, state);
    }
    if (core->finishes != NULL) {
        fill_finish(core, state, core->finishes, a);
        return true;
    }
    if (core->state == NL_SESSION_ACTIVE && core->starts != NULL &&
        core->starts->start_at_ms <= now_ms) {
        session_report_propose(core, core->starts, a);
        return true;
    }
    return false;
}

// ---- tasks -----------------------------------------------------------------

// Moves the cursor behind the task that was just sent or withdrawn.
static void advance_cursor(struct nl_session_core *core) {
    uint64_t order = core->sending->order;
    if (!core->overtakes) {
        core->cursor = order < core->held_order ? order + 1 : core->held_order;
    }
}

// Keeps the cursor from passing a task that may have to be sent later.
static void hold_cursor(struct nl_session_core *core, const struct nl_task *task) {
    if (task->order < core->held_order) {
        core->held_order = task->order;
    }
}

// A task that the previous node may have sent is not withdrawn at once. Its obstacle can disappear
// in the meantime, for example if its owner regains the permission, and then it must be sent.
static void withhold_task(struct nl_session_core *core, uint64_t now_ms, const struct nl_task *task,
                          const char *why) {
    session_give_up(core, now_ms, task, why);
    if (session_slot_find(core, task->id, task->attempt) == NULL) {
        hold_cursor(core, task);
    }
}

// Whether this DISPATCHED task of this epoch may be sent now. What was cancelled, or has missed its
// deadline, is withdrawn: it is never sent. An attempt waits until the one before it has ended, and
// for its time.
static bool may_send(struct nl_session_core *core, uint64_t now_ms, const struct nl_state *state,
                     const struct nl_task *task) {
    const struct slot *slot = session_slot_find(core, task->id, task->attempt);
    if (slot != NULL && (slot->sent || slot->withdrawn)) {
        return false;
    }
    if (session_slot_earlier_runs(core, task)) {
        hold_cursor(core, task);
        return false;
    }
    const char *why =
        task->cancel_requested ? SESSION_CANCELLED_UNSENT : session_unfit(core, now_ms, task);
    if (why != NULL) {
        withhold_task(core, now_ms, task, why);
    }
    if (why == NULL &&
        (session_too_early(core, now_ms, task) || session_awaits_input(core, now_ms, task) ||
         session_awaits_orphan(core, state, task))) {
        hold_cursor(core, task);
        return false;
    }
    // It may have waited here for long: for a free slot, or for the pause before a retry.
    char denied[NL_RIGHTS_WHY];
    if (why == NULL && !nl_task_may_start(state, task, denied)) {
        withhold_task(core, now_ms, task, denied);
        return false;
    }
    char unusable[SESSION_CONTEXT_WHY];
    if (why == NULL && !session_context_ok(state, task, unusable)) {
        withhold_task(core, now_ms, task, unusable);
        return false;
    }
    return why == NULL;
}

// The next task that this stream has not sent, by order.
static const struct nl_task *find_sendable(struct nl_session_core *core, uint64_t now_ms,
                                           const struct nl_state *state,
                                           const struct nl_agent *agent) {
    const struct nl_task *task = core->scan;
    if (task == NULL) {
        core->held_order = UINT64_MAX;
    }
    while ((task = nl_state_agent_task_next(state, agent, task)) != NULL) {
        // A task that waits for a paused agent keeps its order, and tasks that ignore the pause may
        // overtake it. The cursor must not pass it, or it would not be sent after the resume.
        if (task->state == NL_TASK_PENDING && !task->held) {
            hold_cursor(core, task);
        }
        bool ours = task->order >= core->cursor && task->state == NL_TASK_DISPATCHED &&
                    task->epoch == core->epoch;
        if (ours && may_send(core, now_ms, state, task)) {
            return task;
        }
        if (core->state != NL_SESSION_ACTIVE) {
            return NULL;
        }
        core->scan = task;
    }
    return NULL;
}

static const struct nl_task *find_admin_shell(struct nl_session_core *core, uint64_t now_ms,
                                              const struct nl_state *state,
                                              const struct nl_agent *agent) {
    const struct nl_task *task = session_next_free_shell(core, state, agent, NULL);
    while (task != NULL && !may_send(core, now_ms, state, task)) {
        task = session_next_free_shell(core, state, agent, task);
    }
    return core->state == NL_SESSION_ACTIVE ? task : NULL;
}

// What is left of a deadline, at least 1 ms; 0: there is none.
static uint64_t left_of(const struct nl_session_core *core, uint64_t now_ms, uint64_t deadline) {
    uint64_t wall = (uint64_t)((int64_t)now_ms + core->wall_ahead_ms);
    return deadline == 0 ? 0 : deadline > wall ? deadline - wall : 1;
}

static bool fill_shell(struct nl_session_core *core, const struct nl_state *state,
                       const struct nl_task *task, struct nl_session_action *a) {
    const Nodelink__V1__TaskSpec *spec = task->spec;
    Nodelink__V1__ShellExecute *shell = &a->body.run.shell;
    nodelink__v1__shell_execute__init(shell);
    shell->cmd = spec->cmd;
    if (spec->n_argv > 0 && (!core->config.extended || spec->cmd[0] == '\0')) {
        free(core->scratch);
        core->scratch = nl_text_shell_join(spec->argv, spec->n_argv);
        if (core->scratch == NULL) {
            session_close(core, NL_RPC_RESOURCE_EXHAUSTED, "this node is out of memory");
            return false;
        }
        shell->cmd = core->scratch;
    }
    shell->n_env = spec->n_env;
    shell->env = spec->env;
    shell->working_dir = spec->working_dir;
    a->frame.task_case = NODELINK__V1__TASK_REQUEST__TASK_SHELL_EXECUTE;
    a->frame.shell_execute = shell;
    return session_add_context(core, state, task, shell, &a->body.run.options) &&
           session_add_shell_trace(core, task, shell, &a->body.run.options);
}

// What has an environment is copied for it.
static bool fill_docker(struct nl_session_core *core, const struct nl_task *task,
                        struct nl_session_action *a) {
    Nodelink__V1__DockerOperation *docker = &a->body.run.docker;
    *docker = *task->spec->docker;
    a->frame.task_case = NODELINK__V1__TASK_REQUEST__TASK_DOCKER_OPERATION;
    a->frame.docker_operation = docker;
    if (docker->operation_case == NODELINK__V1__DOCKER_OPERATION__OPERATION_RUN) {
        Nodelink__V1__DockerRun *run = &a->body.run.docker_run;
        *run = *docker->run;
        docker->run = run;
        return session_add_trace(core, task, &run->n_env, &run->env);
    }
    if (docker->operation_case == NODELINK__V1__DOCKER_OPERATION__OPERATION_EXEC) {
        Nodelink__V1__DockerExec *exec = &a->body.run.docker_exec;
        *exec = *docker->exec;
        docker->exec = exec;
        return session_add_trace(core, task, &exec->n_env, &exec->env);
    }
    return true;
}

static bool fill_run(struct nl_session_core *core, uint64_t now_ms, const struct nl_state *state,
                     const struct nl_task *task, struct nl_session_action *a) {
    const Nodelink__V1__TaskSpec *spec = task->spec;
    begin_send(core, a, NL_SESSION_RUN, task->id, task->attempt);
    Nodelink__V1__ShellOptions *options = &a->body.run.options;
    nodelink__v1__shell_options__init(options);
    if (spec->docker != NULL ? !fill_docker(core, task, a) : !fill_shell(core, state, task, a)) {
        return false;
    }
    if (core->config.extended) {
        nl_task_copy_options(options, spec);
        nl_task_set_privileges(state, task, options);
        if (spec->secrets != NULL) {
            options->sealed_secrets = spec->secrets->sealed;
        }
        options->streamed = nl_output_is_streamed(spec);
        if (!options->streamed && core->config.keep_failed_ms != NULL) {
            options->keep_failed_ms = *core->config.keep_failed_ms;
        }
        options->record = core->config.record_sessions != NULL && *core->config.record_sessions;
        // The flag makes a 0.5.0 agent run bash syntax with bash.
        options->health_check = nl_task_is_check(task->id, spec) ||
                                (core->features.bash_for_checks && nl_spec_uses_shell(spec));
        options->hangs_up = nl_task_hangs_up(spec);
        options->start_within_ms = left_of(core, now_ms, nl_task_start_deadline_ms(task));
        options->finish_within_ms = left_of(core, now_ms, nl_task_finish_deadline_ms(task));
        a->frame.attempt = task->attempt;
        a->frame.created_ms = nl_task_origin_ms(state, task);
        a->frame.submitted_ms = task->created_ms;
        a->frame.shell_options = options;
        a->frame.request_id = nl_message_text(task->request_id);
    }
    return true;
}

static bool next_run(struct nl_session_core *core, uint64_t now_ms, const struct nl_state *state,
                     struct nl_session_action *a) {
    if (!core->pump_due || core->blocked || core->draining || core->state != NL_SESSION_ACTIVE) {
        return false;
    }
    const struct nl_agent *agent = nl_state_agent(state, core->config.agent_id);
    if (agent == NULL || agent->epoch != core->epoch) {
        core->pump_due = false;  // the end of this stream comes as an event
        return false;
    }
    core->overtakes = session_is_full(core, state, agent);
    const struct nl_task *task = core->overtakes ? find_admin_shell(core, now_ms, state, agent)
                                                 : find_sendable(core, now_ms, state, agent);
    if (task == NULL) {
        core->pump_due = false;
        return false;
    }
    core->sending = task;
    return fill_run(core, now_ms, state, task, a);
}

static bool next_standby(struct nl_session_core *core, uint64_t now_ms,
                         const struct nl_state *state, struct nl_session_action *a) {
    const struct nl_agent *agent = nl_state_agent(state, core->config.agent_id);
    if (agent == NULL || !session_token_valid(core, agent)) {
        session_close(core, NL_RPC_UNAUTHENTICATED, "the agent's token was revoked");
    } else if (core->pong_due && !core->blocked) {
        fill_pong(core, now_ms, a);
        return true;
    }
    return next_close(core, a);
}

bool nl_session_core_next(struct nl_session_core *core, uint64_t now_ms,
                          const struct nl_state *state, struct nl_session_action *ret) {
    if (core->state == NL_SESSION_STANDBY) {
        return next_standby(core, now_ms, state, ret);
    }
    if (core->state == NL_SESSION_ACTIVE && core->registered_early &&
        nl_state_is_supported(state)) {
        session_close(core, NL_RPC_UNAVAILABLE, "the cluster was upgraded; register again");
    }
    if (core->state == NL_SESSION_ACTIVE && core->reconcile_due) {
        core->reconcile_due = core->check_due = false;
        core->waits_due = core->has_terminals = true;
        session_reconcile(core, now_ms, state);
    } else if (core->state == NL_SESSION_ACTIVE && core->check_due) {
        core->check_due = false;
        session_check(core, state);
    }
    if (core->state == NL_SESSION_ACTIVE) {
        session_reconcile_judge(core, now_ms, state);
        session_hold_ack(core, now_ms, state);
    }
    if (core->state == NL_SESSION_ACTIVE && core->sweep_due) {
        core->sweep_due = false;
        session_sweep(core, now_ms, state);
    }
    bool any = next_close(core, ret) || next_register(core, state, ret) ||
               next_frame(core, now_ms, state, ret) || next_proposal(core, now_ms, state, ret) ||
               next_run(core, now_ms, state, ret) || next_proposal(core, now_ms, state, ret) ||
               next_frame(core, now_ms, state, ret) || next_close(core, ret);
    if (any && ret->kind == NL_SESSION_SEND) {
        ret->frame.earlier_ack = core->held_ack;
    }
    return any;
}

// ---- what became of it -----------------------------------------------------

static void sent_run(struct nl_session_core *core, uint64_t now_ms) {
    const struct nl_task *task = core->sending;
    struct slot *slot = session_slot_get(core, task->id, task->attempt);
    advance_cursor(core);
    if (slot == NULL) {
        session_close(core, NL_RPC_RESOURCE_EXHAUSTED, "too many tasks on one stream");
        return;
    }
    assert(!slot->sent && !slot->withdrawn);
    slot->sent = core->waits_due = true;
    slot->sent_at_ms = now_ms;
    slot->slow_changes = core->slow.changes;
    slot->attempt = task->attempt;
    session_slot_set_busy(core, slot, true);
    uint64_t left = left_of(core, now_ms, nl_task_finish_deadline_ms(task));
    uint64_t timeout = task->spec->timeout_ms;
    timeout = timeout == 0 || (left != 0 && left < timeout) ? left : timeout;
    if (!core->config.extended && timeout > 0) {
        slot->timeout_at_ms = now_ms + timeout;
        if (slot->timeout_at_ms < core->timeout_at_ms) {
            core->timeout_at_ms = slot->timeout_at_ms;
        }
    }
}

// No message of this size can be sent: said, instead of waiting for ever.
static void unsendable(struct nl_session_core *core, const struct nl_session_action *a) {
    if (a->purpose != NL_SESSION_RUN) {
        session_close(core, NL_RPC_INTERNAL, "a message could not be sent");
        return;
    }
    Nodelink__V1__TaskResult result = NODELINK__V1__TASK_RESULT__INIT;
    result.kind = NODELINK__V1__TASK_RESULT__KIND__NOT_STARTED;
    result.reason = nl_message_text("the request is too large to be sent to the agent");
    struct slot *slot = session_slot_get(core, core->sending->id, core->sending->attempt);
    advance_cursor(core);
    if (slot == NULL) {
        session_close(core, NL_RPC_RESOURCE_EXHAUSTED, "too many tasks on one stream");
        return;
    }
    slot->withdrawn = true;
    if (session_slot_finish(core, slot, &result, NULL) != NL_OK) {
        session_close(core, NL_RPC_RESOURCE_EXHAUSTED, "this node is out of memory");
    }
}

static void sent(struct nl_session_core *core, uint64_t now_ms, const struct nl_session_action *a) {
    struct slot *slot = NULL;
    switch (a->purpose) {
        case NL_SESSION_WELCOME:
            core->welcome_due = false;
            return;
        case NL_SESSION_PONG:
            core->pong_due = false;
            return;
        case NL_SESSION_PING:
            core->ping_due = false;
            return;
        case NL_SESSION_ASK:
            session_reconcile_asked(core);
            return;
        case NL_SESSION_DRAIN:
            core->drain_due = false;
            return;
        case NL_SESSION_SERVERS:
            core->servers_due = false;
            return;
        case NL_SESSION_RUN:
            sent_run(core, now_ms);
            return;
        case NL_SESSION_CANCEL:
        case NL_SESSION_CLEAR:
        case NL_SESSION_ACK:
            slot = session_slot_find(core, a->task_id, a->attempt);
            break;
        default:  // a beat; the others are proposed
            return;
    }
    if (slot != NULL) {
        slot->cancel_sent = slot->cancel_sent || a->purpose == NL_SESSION_CANCEL;
        slot->cancel_due = slot->cancel_due && a->purpose != NL_SESSION_CANCEL;
        slot->ack_due = slot->ack_due && a->purpose != NL_SESSION_ACK;
        slot->clear_due = slot->clear_due && a->purpose != NL_SESSION_CLEAR;
        session_slot_out(core, slot, slot->cancel_due || slot->ack_due || slot->clear_due);
        session_slot_settle(core, slot);
    }
}

static void send_done(struct nl_session_core *core, uint64_t now_ms,
                      const struct nl_session_action *a, int result) {
    if (result == NL_OK) {
        session_beats_sent(core, now_ms, &a->frame);
        session_free_held_ack(core);
        sent(core, now_ms, a);
    } else if (result == NL_EFULL) {
        core->blocked = true;
    } else if (result == NL_ETOOBIG) {
        unsendable(core, a);
    } else {
        session_close(core, NL_RPC_UNAVAILABLE, "sending failed: %s", nl_strerror(result));
    }
}

static void propose_done(struct nl_session_core *core, uint64_t now_ms,
                         const struct nl_session_action *a, int result) {
    if (a->purpose == NL_SESSION_REGISTER) {
        core->register_due = false;
        core->registering = result == NL_OK;
        if (result != NL_OK) {
            session_close(core, NL_RPC_UNAVAILABLE,
                          result == NL_ETOOBIG
                              ? "the agent's list of tasks is too long for the cluster's log"
                              : "this node has too many proposals under way; try another");
        }
        return;
    }
    struct slot *slot = session_slot_find(core, a->task_id, a->attempt);
    if (result == NL_OK) {
        core->in_flight++;
        session_slot_queue(core, slot, SLOT_IN_FLIGHT);
        slot->in_flight = a->purpose;
    } else {
        core->resume_at_ms = now_ms + SESSION_RETRY_MS;
    }
}

void nl_session_core_done(struct nl_session_core *core, uint64_t now_ms,
                          const struct nl_session_action *action, int result) {
    switch (action->kind) {
        case NL_SESSION_SEND:
            send_done(core, now_ms, action, result);
            break;
        case NL_SESSION_PROPOSE:
            propose_done(core, now_ms, action, result);
            break;
        case NL_SESSION_FINISH_STREAM:
            core->close_due = false;
            break;
    }
    core->sending = NULL;
}
