// Events: what happened is noted as flags; session_actions.c turns what is due into actions.
#include "server/agents/session_core.h"

#include <assert.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>
#include <utlist.h>

#include "cluster/state/rights.h"
#include "common/base/err.h"
#include "common/base/text.h"
#include "common/proto/outdated.h"
#include "common/proto/stored_input.h"
#include "common/proto/task_features.h"
#include "server/agents/session_beats.h"
#include "server/agents/session_held_ack.h"
#include "server/agents/session_reconcile.h"
#include "server/agents/session_reports.h"
#include "server/agents/session_slots.h"

const char *nl_session_state_name(enum nl_session_state state) {
    static const char *const names[] = {"auth",   "hello",   "registering",
                                        "active", "closing", "standby"};
    return names[state];
}

const char *nl_session_purpose_name(enum nl_session_purpose purpose) {
#define NAME(name, text) text,
    static const char *const names[] = {NL_SESSION_PURPOSES(NAME)};
#undef NAME
    return names[purpose];
}

int nl_session_core_new(const struct nl_session_config *config, uint64_t now_ms,
                        struct nl_session_core **ret) {
    struct nl_session_core *core = calloc(1, sizeof *core);
    if (core == NULL) {
        return NL_ENOMEM;
    }
    core->config = *config;
    core->config.agent_id = strdup(config->agent_id);
    core->config.address = strdup(config->address);
    if (core->config.agent_id == NULL || core->config.address == NULL) {
        nl_session_core_free(core);
        return NL_ENOMEM;
    }
    core->entered_at_ms = core->heard_at_ms = now_ms;
    core->close_at_ms = core->timeout_at_ms = core->expire_at_ms = UINT64_MAX;
    core->doubt.again_at_ms = UINT64_MAX;
    *ret = core;
    return NL_OK;
}

void nl_session_core_free(struct nl_session_core *core) {
    if (core == NULL) {
        return;
    }
    struct slot *slot, *tmp;
    HASH_ITER (hh, core->slots, slot, tmp) {
        session_slot_free(core, slot);
    }
    assert(core->busy == 0 && core->n_finishing == 0 && core->backlog == 0);
    if (core->hello != NULL) {
        protobuf_c_message_free_unpacked(&core->hello->base, NULL);
    }
    free((char *)(uintptr_t)core->config.agent_id);
    free((char *)(uintptr_t)core->config.address);
    free(core->drain_why);
    session_free_held_ack(core);
    free(core->fork_error);
    free(core->move_to);
    free(core->why);
    free(core->scratch);
    free(core->unfit);
    session_context_free(core->context);
    free(core->env);
    free(core);
}

void session_close(struct nl_session_core *core, enum nl_rpc_code code, const char *fmt, ...) {
    if (core->state == NL_SESSION_CLOSING) {
        return;
    }
    char text[512];
    va_list args;
    va_start(args, fmt);
    nl_text_vformat(text, sizeof text, fmt, args);
    va_end(args);
    core->state = NL_SESSION_CLOSING;
    core->code = code;
    core->why = strdup(text);  // NULL is allowed: nl_session_core_why has a word for it
    core->close_due = !core->gone;
}

// ---- registration ----------------------------------------------------------

static void on_authorized(struct nl_session_core *core, uint64_t now_ms) {
    if (core->state != NL_SESSION_AUTH) {
        return;
    }
    core->entered_at_ms = core->heard_at_ms = now_ms;
    core->state = core->config.extended ? NL_SESSION_HELLO : NL_SESSION_REGISTERING;
    core->register_due = !core->config.extended;
    if (core->config.standby) {
        core->state = NL_SESSION_STANDBY;
    }
}

static void on_register_refused(struct nl_session_core *core, struct nl_outcome outcome) {
    switch (outcome.code) {
        case NL_OUTCOME_BAD_TOKEN:
        case NL_OUTCOME_NO_AGENT:
            session_close(core, NL_RPC_UNAUTHENTICATED, "wrong agent id or token");
            return;
        case NL_OUTCOME_LIMIT:
            session_close(core, NL_RPC_RESOURCE_EXHAUSTED,
                          "the cluster has too many agents (at most 100000); delete unused ones");
            return;
        case NL_OUTCOME_INVALID:
            session_close(core, NL_RPC_INVALID_ARGUMENT, "the registration is not valid");
            return;
        case NL_OUTCOME_STALE:
        case NL_OUTCOME_STALE_BOOT:
        default:
            session_close(core, NL_RPC_UNAVAILABLE,
                          "this node could not register the agent (%s); try another",
                          nl_outcome_name(outcome.code));
            return;
    }
}

static void on_registered(struct nl_session_core *core, uint64_t now_ms,
                          const struct nl_session_event *event) {
    core->registering = false;
    bool ok = event->result == NL_OK && event->outcome.code == NL_OUTCOME_OK;
    core->epoch = ok ? event->outcome.value : 0;  // also when the stream is over by now
    if (core->state != NL_SESSION_REGISTERING) {
        return;
    }
    if (event->result != NL_OK) {
        session_close(core, NL_RPC_UNAVAILABLE,
                      "the agent could not be registered (%s); try another",
                      nl_strerror(event->result));
    } else if (!ok) {
        on_register_refused(core, event->outcome);
    } else {
        core->state = NL_SESSION_ACTIVE;
        core->heard_at_ms = now_ms;
        core->welcome_due = core->config.extended;
        core->reconcile_due = true;
    }
}

// ---- results of proposals --------------------------------------------------

static void on_finish_known(struct nl_session_core *core, struct slot *slot,
                            struct nl_outcome outcome) {
    session_slot_drop_result(core, slot);
    if (core->config.extended && !slot->withdrawn && !core->gone) {
        slot->ack_due = true;
        slot->ack_late = outcome.code != NL_OUTCOME_OK && outcome.code != NL_OUTCOME_EXISTED;
        // Refused as stale: if the agent has a newer epoch its result counts there, and an
        // acknowledgement would make it forget it.
        slot->ack_if_current = outcome.code == NL_OUTCOME_STALE;
        session_slot_out(core, slot, true);
    }
}

// What the agent reports of a task that has ended, or goes on with another attempt: the comparison
// with the state stops it, or finds that the agent has a newer stream.
static bool is_refused(struct nl_outcome outcome) {
    return outcome.code == NL_OUTCOME_NO_TASK || outcome.code == NL_OUTCOME_STALE ||
           outcome.code == NL_OUTCOME_TOO_LATE || outcome.code == NL_OUTCOME_INVALID;
}

static void on_proposed(struct nl_session_core *core, uint64_t now_ms,
                        const struct nl_session_event *event) {
    assert(core->in_flight > 0);
    core->in_flight--;
    struct slot *slot = session_slot_find(core, event->task_id, event->attempt);
    if (slot == NULL || slot->queue != SLOT_IN_FLIGHT) {
        return;
    }
    slot->queue = SLOT_IDLE;
    bool known = event->result == NL_OK;
    if (!known) {
        core->resume_at_ms = now_ms + SESSION_RETRY_MS;
    }
    if (slot->in_flight != NL_SESSION_FINISH && known && slot->busy && is_refused(event->outcome)) {
        core->reconcile_due = core->reconcile_due || core->state == NL_SESSION_ACTIVE;
    }
    if (slot->in_flight == NL_SESSION_FINISH && known) {
        on_finish_known(core, slot, event->outcome);
    } else if (slot->result != NULL) {
        session_slot_queue(core, slot, SLOT_FINISH);
    } else if (slot->busy && session_report_proposed(slot, known)) {
        slot->start_at_ms = known ? now_ms : core->resume_at_ms;
        session_slot_queue(core, slot, SLOT_START);
    }
    session_slot_settle(core, slot);
    if (core->draining && !core->config.extended && nl_session_core_idle(core)) {
        session_close(core, NL_RPC_UNAVAILABLE, "this node asked the agent to move");
    }
}

// ---- changes of the state --------------------------------------------------

static void expire_in(struct nl_session_core *core, uint64_t now_ms, uint64_t left) {
    uint64_t at = left < UINT64_MAX - now_ms ? now_ms + left : UINT64_MAX;
    core->expire_at_ms = at < core->expire_at_ms ? at : core->expire_at_ms;
}

void session_give_up(struct nl_session_core *core, uint64_t now_ms, const struct nl_task *task,
                     const char *why) {
    uint64_t sure_in = session_reconcile_unsent(core, now_ms, task);
    int rv = NL_OK;
    if (sure_in == 0) {
        rv = session_slot_withdraw(core, task, why);
    } else if (task->cancel_requested) {
        rv = session_reconcile_add(core, now_ms, task, SLOT_CANCEL_DECIDES);
    } else {
        expire_in(core, now_ms, sure_in);
    }
    if (rv != NL_OK) {
        session_close(core, NL_RPC_RESOURCE_EXHAUSTED, "this node is out of memory");
    }
}

// Returns why this agent must not get the task, or NULL.
static const char *explain_unsupported(struct nl_session_core *core,
                                       const Nodelink__V1__TaskSpec *spec) {
    const char *id = core->config.agent_id;
    const char *missing = nl_task_undeclared_feature(spec, core->features);
    bool outdated = core->outdated[0] != '\0';
    char text[NL_STATE_ID_MAX + 200];
    if (outdated && nl_task_kind_of_spec(spec) == NL_TASK_KIND_OTHER) {
        snprintf(text, sizeof text,
                 "agent %s runs %s, which accepts only plain commands; run nodelink agent upgrade",
                 id, core->outdated);
    } else if (missing == nullptr) {
        return nullptr;
    } else if (outdated && spec->builtin[0] != '\0') {
        snprintf(text, sizeof text,
                 "agent %s runs an early build of %s, which cannot receive files; use nodelink run "
                 "to download and install the new package there",
                 id, core->outdated);
    } else {
        snprintf(text, sizeof text, "the agent's version does not support %s: upgrade the agent",
                 missing);
    }
    free(core->unfit);
    core->unfit = strdup(text);
    return core->unfit != nullptr ? core->unfit : "the agent does not support this task";
}

const char *session_unfit(struct nl_session_core *core, uint64_t now_ms,
                          const struct nl_task *task) {
    const char *unsupported = explain_unsupported(core, task->spec);
    if (unsupported != nullptr) {
        return unsupported;
    }
    uint64_t wall = (uint64_t)((int64_t)now_ms + core->wall_ahead_ms);
    uint64_t start = nl_task_start_deadline_ms(task), finish = nl_task_finish_deadline_ms(task);
    if (start != 0 && wall >= start) {
        return task->wait == NODELINK__V1__WAIT_KIND__WAIT_CAPACITY
                   ? "not started by its deadline: it waited for capacity on the agent"
                   : "not started by its deadline";
    }
    if (finish != 0 && wall >= finish) {
        return "not started before its deadline to finish";
    }
    uint64_t next = start == 0 || (finish != 0 && finish < start) ? finish : start;
    if (next != 0) {
        expire_in(core, now_ms, next - wall);
    }
    return NULL;
}

bool session_too_early(struct nl_session_core *core, uint64_t now_ms, const struct nl_task *task) {
    uint64_t wall = (uint64_t)((int64_t)now_ms + core->wall_ahead_ms);
    uint64_t not_before = nl_task_not_before_ms(task);
    if (wall >= not_before) {
        return false;
    }
    expire_in(core, now_ms, not_before - wall);
    return true;
}

bool session_awaits_input(struct nl_session_core *core, uint64_t now_ms,
                          const struct nl_task *task) {
    enum { LOOK_MIN_MS = 20, LOOK_MAX_MS = 1000 };
    const struct nl_input_check *check = core->config.input_check;
    if (check == NULL || check->is_stored == NULL || !nl_spec_has_stored_input(task->spec) ||
        check->is_stored(check->user, task)) {
        return false;
    }
    uint64_t wall = (uint64_t)((int64_t)now_ms + core->wall_ahead_ms);
    uint64_t delay =
        LOOK_MIN_MS + (wall > task->dispatched_ms ? wall - task->dispatched_ms : 0) / 4;
    expire_in(core, now_ms, delay < LOOK_MAX_MS ? delay : LOOK_MAX_MS);
    return true;
}

void session_sweep(struct nl_session_core *core, uint64_t now_ms, const struct nl_state *state) {
    const struct nl_agent *agent = nl_state_agent(state, core->config.agent_id);
    const struct nl_task *task = NULL;
    core->expire_at_ms = UINT64_MAX;
    while (agent != NULL && (task = nl_state_agent_task_next(state, agent, task)) != NULL) {
        bool waits = task->state == NL_TASK_DISPATCHED && task->epoch == core->epoch &&
                     session_slot_find(core, task->id, task->attempt) == NULL;
        const char *why = waits ? session_unfit(core, now_ms, task) : NULL;
        char denied[NL_RIGHTS_WHY];
        if (waits && why == NULL && !nl_task_may_start(state, task, denied)) {
            why = denied;
        }
        if (why != NULL) {
            session_give_up(core, now_ms, task, why);
        } else if (waits) {
            session_too_early(core, now_ms, task);  // for its time
        }
    }
}

static void on_task(struct nl_session_core *core, uint64_t now_ms, const struct nl_task *task,
                    bool pruned) {
    core->waits_due = true;
    core->has_terminals = core->has_terminals || task->spec->terminal != NULL;
    // The reconciliation does not look at tasks that have ended, so this cannot be left to it.
    if (core->state == NL_SESSION_ACTIVE && !pruned && nl_task_is_terminal(task->state) &&
        session_slot_clear_earlier(core, task) != NL_OK) {
        session_close(core, NL_RPC_RESOURCE_EXHAUSTED, "this node is out of memory");
    }
    if (core->state != NL_SESSION_ACTIVE || core->reconcile_due) {
        // The reconciliation sees everything. Before the first one nothing is known of what the
        // node before this one has sent.
        return;
    }
    struct slot *slot = session_slot_find(core, task->id, task->attempt);
    bool over = pruned || nl_task_is_terminal(task->state);
    if (slot != NULL && slot->sent) {
        if (task->cancel_requested || (over && !core->config.leave_orphans)) {
            session_slot_cancel(core, slot);
        }
        return;
    }
    if (over || task->state != NL_TASK_DISPATCHED || task->epoch != core->epoch) {
        return;
    }
    if (task->cancel_requested) {
        session_give_up(core, now_ms, task, SESSION_CANCELLED_UNSENT);
    } else {
        session_unfit(core, now_ms, task);  // for its time; find_sendable acts on it
    }
    core->pump_due = true;
}

static void on_stop_untracked(struct nl_session_core *core, const char *task_id) {
    for (struct slot *slot = core->slots; slot != NULL; slot = slot->hh.next) {
        if (slot->untracked && strcmp(slot->id, task_id) == 0) {
            session_slot_cancel(core, slot);
        }
    }
}

// A change of a run or task may stop an untracked task, or give it a record.
static void review_untracked(struct nl_session_core *core) {
    if (core->had_untracked && core->state == NL_SESSION_ACTIVE) {
        core->reconcile_due = true;
    }
}

// ---- time ------------------------------------------------------------------

// Time-outs of a stock agent's tasks; the next one is looked for among all.
static void on_task_timeouts(struct nl_session_core *core, uint64_t now_ms) {
    struct slot *slot, *tmp;
    core->timeout_at_ms = UINT64_MAX;
    HASH_ITER (hh, core->slots, slot, tmp) {
        if (slot->timeout_at_ms == 0 || !slot->busy) {
            continue;
        }
        if (slot->timeout_at_ms <= now_ms) {
            slot->timed_out = true;
            slot->timeout_at_ms = 0;
            session_slot_cancel(core, slot);
        } else if (slot->timeout_at_ms < core->timeout_at_ms) {
            core->timeout_at_ms = slot->timeout_at_ms;
        }
    }
}

static void give_up_results(struct nl_session_core *core) {
    struct slot *slot, *tmp;
    DL_FOREACH_SAFE (core->finishes, slot, tmp) {
        session_slot_queue(core, slot, SLOT_IDLE);
        session_slot_drop_result(core, slot);
    }
}

static void on_tick(struct nl_session_core *core, uint64_t now_ms) {
    if (core->state == NL_SESSION_HELLO && now_ms >= core->entered_at_ms + SESSION_HELLO_LIMIT_MS) {
        session_close(core, NL_RPC_DEADLINE_EXCEEDED, "no Hello within %d s",
                      SESSION_HELLO_LIMIT_MS / 1000);
    }
    if (core->state == NL_SESSION_STANDBY &&
        now_ms >= core->heard_at_ms + SESSION_STANDBY_SILENCE_MS) {
        session_close(core, NL_RPC_DEADLINE_EXCEEDED, "no ping on the standby connection for %d s",
                      SESSION_STANDBY_SILENCE_MS / 1000);
    }
    if (core->state == NL_SESSION_ACTIVE && core->config.extended) {
        session_beats_tick(core, now_ms);
    }
    if (core->state == NL_SESSION_ACTIVE && now_ms >= core->close_at_ms) {
        session_close(core, NL_RPC_UNAVAILABLE, "this node asked the agent to move");
    }
    if (now_ms >= core->timeout_at_ms) {
        on_task_timeouts(core, now_ms);
    }
    if (core->state == NL_SESSION_ACTIVE && now_ms >= core->expire_at_ms) {
        core->sweep_due = core->pump_due = true;
    }
    if (core->gone && now_ms >= core->gone_at_ms + SESSION_LINGER_MS) {
        give_up_results(core);
    }
}

static void on_drain(struct nl_session_core *core, uint64_t now_ms,
                     const struct nl_session_event *event) {
    bool idle = !core->config.extended && nl_session_core_idle(core);
    if (core->state != NL_SESSION_ACTIVE || idle || event->grace_ms == 0) {
        session_close(core, NL_RPC_UNAVAILABLE, "%s", event->text);
        return;
    }
    // A stock agent can't be asked to move, and what it runs is lost with its stream: it gets the
    // time to end it.
    core->drain_due = core->drain_due || (!core->draining && core->config.extended);
    free(core->move_to);
    core->move_to = NULL;
    free(core->drain_why);
    core->drain_why = strdup(event->text);
    core->draining = true;
    core->close_at_ms = now_ms + event->grace_ms;
}

// Unlike a drain this is a wish: tasks go on to come here until the agent has its new stream.
static void on_move(struct nl_session_core *core, const struct nl_session_event *event) {
    if (core->state == NL_SESSION_STANDBY) {
        session_close(core, NL_RPC_UNAVAILABLE, "this node asked the agent to move");
    }
    if (!nl_session_core_movable(core) || core->drain_due) {
        return;
    }
    free(core->move_to);
    core->move_to = event->text != NULL ? strdup(event->text) : NULL;
    core->drain_due = core->move_to != NULL || event->text == NULL;
}

// Who has no Welcome yet gets them with it. A stock agent can't be told.
static void on_servers(struct nl_session_core *core, const struct nl_session_event *event) {
    core->config.servers = event->servers;
    core->config.n_servers = event->n_servers;
    core->servers_due =
        core->state == NL_SESSION_ACTIVE && core->config.extended && !core->welcome_due;
}

static void on_gone(struct nl_session_core *core, uint64_t now_ms,
                    const struct nl_session_event *event) {
    if (core->gone) {
        return;
    }
    core->gone = true;
    core->gone_at_ms = now_ms;
    session_close(core, event->code, "%s", event->text != NULL ? event->text : "the stream ended");
    core->close_due = core->register_due = core->welcome_due = false;
    core->ping_due = core->pong_due = core->drain_due = core->pump_due = core->beat_due = false;
    core->reconcile_due = core->check_due = core->sweep_due = false;
    struct slot *slot, *tmp;
    HASH_ITER (hh, core->slots, slot, tmp) {
        slot->ack_due = slot->cancel_due = slot->clear_due = false;
        session_slot_out(core, slot, false);
        session_slot_set_busy(core, slot, false);
        if (slot->queue == SLOT_START) {
            session_slot_queue(core, slot, SLOT_IDLE);
        }
        session_slot_settle(core, slot);
    }
    core->pump_due = false;
}

void nl_session_core_was_deaf(struct nl_session_core *core, uint64_t now_ms) {
    session_beats_heard(core, now_ms);
}

void nl_session_core_set_wall(struct nl_session_core *core, uint64_t now_ms, uint64_t wall_ms) {
    core->wall_ahead_ms = (int64_t)(wall_ms - now_ms);
}

void nl_session_core_step(struct nl_session_core *core, uint64_t now_ms,
                          const struct nl_session_event *event) {
    core->scan = NULL;
    switch (event->kind) {
        case NL_SESSION_EV_AUTHORIZED:
            on_authorized(core, now_ms);
            return;
        case NL_SESSION_EV_REFUSED:
        case NL_SESSION_EV_CLOSE:
            session_close(core, event->code, "%s", event->text);
            return;
        case NL_SESSION_EV_FRAME:
            session_frame(core, now_ms, event);
            return;
        case NL_SESSION_EV_REGISTERED:
            on_registered(core, now_ms, event);
            return;
        case NL_SESSION_EV_PROPOSED:
            on_proposed(core, now_ms, event);
            return;
        case NL_SESSION_EV_TASK:
        case NL_SESSION_EV_PRUNED:
            on_task(core, now_ms, event->task, event->kind == NL_SESSION_EV_PRUNED);
            review_untracked(core);
            return;
        case NL_SESSION_EV_RUN_CANCELLED:
            review_untracked(core);
            return;
        case NL_SESSION_EV_STOP_UNTRACKED:
            on_stop_untracked(core, event->task_id);
            return;
        case NL_SESSION_EV_AGENT:
            core->check_due = core->check_due || core->state == NL_SESSION_ACTIVE;
            return;
        case NL_SESSION_EV_RESTORED:
            core->reconcile_due = core->reconcile_due || core->state == NL_SESSION_ACTIVE;
            return;
        case NL_SESSION_EV_WRITABLE:
            core->blocked = false;
            return;
        case NL_SESSION_EV_TICK:
            on_tick(core, now_ms);
            return;
        case NL_SESSION_EV_DRAIN:
            on_drain(core, now_ms, event);
            return;
        case NL_SESSION_EV_MOVE:
            on_move(core, event);
            return;
        case NL_SESSION_EV_SERVERS:
            on_servers(core, event);
            return;
        case NL_SESSION_EV_GONE:
            on_gone(core, now_ms, event);
            return;
    }
}

// ---- queries ---------------------------------------------------------------

bool nl_session_core_movable(const struct nl_session_core *core) {
    return core->state == NL_SESSION_ACTIVE && core->config.extended && !core->draining;
}

uint32_t nl_session_core_untracked(const struct nl_session_core *core, nl_untracked_cb each,
                                   void *user) {
    uint32_t n = 0;
    for (const struct slot *slot = core->slots; slot != NULL; slot = slot->hh.next) {
        n += slot->untracked && slot->busy;
        if (slot->untracked && slot->busy && each != NULL) {
            each(user, slot->id, core->config.agent_id);
        }
    }
    return n;
}

bool nl_session_core_idle(const struct nl_session_core *core) {
    return core->busy == 0 && core->n_finishing == 0;
}

static uint64_t proposals_deadline(const struct nl_session_core *core) {
    if (core->in_flight >= SESSION_IN_FLIGHT_MAX) {
        return UINT64_MAX;
    }
    uint64_t at = core->finishes != NULL ? core->resume_at_ms : UINT64_MAX;
    if (core->starts != NULL && core->state == NL_SESSION_ACTIVE) {
        uint64_t start = core->starts->start_at_ms;
        at = MIN(at, start > core->resume_at_ms ? start : core->resume_at_ms);
    }
    return at;
}

uint64_t nl_session_core_deadline(const struct nl_session_core *core) {
    uint64_t at = proposals_deadline(core);
    if (core->state == NL_SESSION_STANDBY) {
        at = MIN(at, core->heard_at_ms + SESSION_STANDBY_SILENCE_MS);
    }
    if (core->state == NL_SESSION_HELLO) {
        at = MIN(at, core->entered_at_ms + SESSION_HELLO_LIMIT_MS);
    }
    if (core->state == NL_SESSION_ACTIVE) {
        at = MIN(at, MIN(core->close_at_ms, core->timeout_at_ms));
        at = MIN(at, MIN(core->expire_at_ms, core->doubt.again_at_ms));
        if (core->config.extended) {
            at = MIN(at, session_beats_deadline(core));
        }
    }
    if (core->gone && core->finishes != NULL) {
        at = MIN(at, core->gone_at_ms + SESSION_LINGER_MS);
    }
    return at;
}

enum nl_session_state nl_session_core_state(const struct nl_session_core *core) {
    return core->state;
}

bool nl_session_core_welcomed(const struct nl_session_core *core) {
    return core->state == NL_SESSION_ACTIVE && !core->welcome_due;
}

uint64_t nl_session_core_epoch(const struct nl_session_core *core) {
    return core->epoch;
}

bool nl_session_core_settled(const struct nl_session_core *core) {
    return core->gone && !core->registering && (core->config.extended || core->n_finishing == 0);
}

bool nl_session_core_finished(const struct nl_session_core *core) {
    return core->gone && !core->registering && core->in_flight == 0 && core->n_finishing == 0;
}

size_t nl_session_core_backlog(const struct nl_session_core *core) {
    return core->backlog;
}

bool nl_session_core_knows(const struct nl_session_core *core, const char *task_id) {
    const struct slot *slot = session_slot_find(core, task_id, 1);
    return slot != NULL && slot->sent;
}

const char *nl_session_core_why(const struct nl_session_core *core) {
    return core->why != NULL ? core->why : "the stream ended";
}
