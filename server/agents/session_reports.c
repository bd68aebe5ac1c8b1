#include "server/agents/session_reports.h"

#include "common/proto/messages.h"
#include "server/agents/session_reconcile.h"

struct kind {
    Nodelink__V1__TaskResponse__ControlCase control;
    enum nl_session_purpose purpose;  // of the proposal
    uint32_t delay_ms;                // a result within it saves the proposal
    uint32_t covers;                  // bits of the kinds that need not be said any more
    void (*note)(struct slot *slot, const Nodelink__V1__TaskResponse *frame);
    void (*fill)(const struct nl_session_core *core, const struct slot *slot,
                 struct nl_session_action *a);
};

// Bits in slot.heard and slot.due.
enum { STARTED, UNCERTAIN, KINDS };
#define BIT(kind) (1u << (kind))

// ---- started ---------------------------------------------------------------

static void note_start(struct slot *slot, const Nodelink__V1__TaskResponse *frame) {
    if (frame->control_case == NODELINK__V1__TASK_RESPONSE__CONTROL_STARTED) {
        slot->started_ms = frame->started->started_ms;
        slot->pid = frame->started->pid;
    }
}

static void fill_start(const struct nl_session_core *core, const struct slot *slot,
                       struct nl_session_action *a) {
    Nodelink__V1__TaskStart *s = &a->body.start;
    nodelink__v1__task_start__init(s);
    s->task_id = slot->id;
    s->attempt = slot->attempt;
    s->agent_id = nl_message_text(core->config.agent_id);
    s->epoch = core->epoch;
    s->started_ms = slot->started_ms;
    s->pid = slot->pid;
    a->command.body_case = NODELINK__V1__COMMAND__BODY_TASK_START;
    a->command.task_start = s;
}

// ---- uncertain: the agent does not know how it ended; its result follows -----

static void fill_uncertain(const struct nl_session_core *core, const struct slot *slot,
                           struct nl_session_action *a) {
    Nodelink__V1__TaskUnknown *u = &a->body.uncertain;
    nodelink__v1__task_unknown__init(u);
    u->task_id = slot->id;
    u->attempt = slot->attempt;
    u->agent_id = nl_message_text(core->config.agent_id);
    u->epoch = core->epoch;
    u->reason = nl_message_text("supervisor lost");
    a->command.body_case = NODELINK__V1__COMMAND__BODY_TASK_UNKNOWN;
    a->command.task_unknown = u;
}

// ---- all -------------------------------------------------------------------

static const struct kind kinds[KINDS] = {
    [STARTED] = {NODELINK__V1__TASK_RESPONSE__CONTROL_STARTED, NL_SESSION_START,
                 SESSION_START_DELAY_MS, 0, note_start, fill_start},
    [UNCERTAIN] = {NODELINK__V1__TASK_RESPONSE__CONTROL_UNCERTAIN, NL_SESSION_UNCERTAIN, 0,
                   BIT(STARTED), NULL, fill_uncertain},
};

// KINDS: none.
static unsigned kind_of(const Nodelink__V1__TaskResponse *frame) {
    unsigned k = 0;
    while (k < KINDS && kinds[k].control != frame->control_case) {
        k++;
    }
    bool in_progress = frame->status == NODELINK__V1__TASK_RESPONSE__STATUS__IN_PROGRESS;
    return k == KINDS && in_progress ? STARTED : k;
}

bool session_report_is(const Nodelink__V1__TaskResponse *frame) {
    return kind_of(frame) != KINDS;
}

// The node before this one sent it, and its start was still on the way when the agent said Hello.
// What the log does not want to hear of it any more is stopped (session_core.c, on_proposed).
static struct slot *adopt(struct nl_session_core *core, const Nodelink__V1__TaskResponse *frame) {
    struct slot *slot = session_slot_get(core, frame->task_id, frame->attempt);
    if (slot == NULL) {
        session_close(core, NL_RPC_RESOURCE_EXHAUSTED, "too many tasks on one stream");
        return NULL;
    }
    slot->sent = true;
    session_slot_set_busy(core, slot, true);
    return slot;
}

void session_report_heard(struct nl_session_core *core, uint64_t now_ms,
                          const Nodelink__V1__TaskResponse *frame) {
    unsigned k = kind_of(frame);
    struct slot *slot = session_slot_find(core, frame->task_id, frame->attempt);
    if (slot == NULL && core->config.extended && kinds[k].control == frame->control_case) {
        slot = adopt(core, frame);
    }
    if (slot == NULL || (slot->heard & BIT(k)) != 0 || slot->result != NULL || !slot->busy) {
        return;  // repeated, or of a stock agent's earlier stream
    }
    session_reconcile_heard(core, slot);
    slot->heard |= BIT(k) | kinds[k].covers;
    slot->due = (slot->due & ~kinds[k].covers) | BIT(k);
    if (kinds[k].note != NULL) {
        kinds[k].note(slot, frame);
    }
    if (slot->queue == SLOT_IDLE) {
        slot->start_at_ms = now_ms + kinds[k].delay_ms;
        session_slot_queue(core, slot, SLOT_START);
    }
}

void session_report_started(struct slot *slot) {
    slot->heard |= BIT(STARTED);
}

void session_report_propose(const struct nl_session_core *core, const struct slot *slot,
                            struct nl_session_action *a) {
    unsigned k = 0;
    while ((slot->due & BIT(k)) == 0) {
        k++;
    }
    session_begin_propose(a, kinds[k].purpose, slot->id, slot->attempt);
    kinds[k].fill(core, slot, a);
}

bool session_report_proposed(struct slot *slot, bool known) {
    for (unsigned k = 0; known && k < KINDS; k++) {
        if (kinds[k].purpose == slot->in_flight) {
            slot->due &= ~BIT(k);
        }
    }
    return slot->due != 0;
}
