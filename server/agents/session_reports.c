#include "server/agents/session_reports.h"

#include "common/proto/messages.h"
#include "server/agents/session_reconcile.h"

struct kind {
    Nodelink__V1__TaskResponse__ControlCase control;
    enum nl_session_purpose purpose;  // the purpose of the Raft proposal for this report
    // The proposal waits this long, because it is unnecessary if the task's result arrives first.
    uint32_t delay_ms;
    uint32_t covers;  // bit set of the report kinds that this one supersedes
    void (*note)(struct slot *slot, const Nodelink__V1__TaskResponse *frame);
    void (*fill)(const struct nl_session_core *core, const struct slot *slot,
                 struct nl_session_action *a);
};

// The kinds of reports, which are also the bit positions in slot.heard and slot.due.
enum { STARTED, UNCERTAIN, KINDS };
#define BIT(kind) (1u << (kind))

// ---- started ---------------------------------------------------------------

static void record_start(struct slot *slot, const Nodelink__V1__TaskResponse *frame) {
    if (frame->control_case == NODELINK__V1__TASK_RESPONSE__CONTROL_STARTED) {
        slot->started_ms = frame->started->started_ms;
        slot->pid = frame->started->pid;
    }
}

static void fill_start_proposal(const struct nl_session_core *core, const struct slot *slot,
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

static void fill_uncertain_proposal(const struct nl_session_core *core, const struct slot *slot,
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
                 SESSION_START_DELAY_MS, 0, record_start, fill_start_proposal},
    [UNCERTAIN] = {NODELINK__V1__TASK_RESPONSE__CONTROL_UNCERTAIN, NL_SESSION_UNCERTAIN, 0,
                   BIT(STARTED), NULL, fill_uncertain_proposal},
};

// Returns the kind of report in the frame, or KINDS if it is not a report.
static unsigned find_report_kind(const Nodelink__V1__TaskResponse *frame) {
    unsigned k = 0;
    while (k < KINDS && kinds[k].control != frame->control_case) {
        k++;
    }
    bool in_progress = frame->status == NODELINK__V1__TASK_RESPONSE__STATUS__IN_PROGRESS;
    return k == KINDS && in_progress ? STARTED : k;
}

bool session_report_is(const Nodelink__V1__TaskResponse *frame) {
    return find_report_kind(frame) != KINDS;
}

// Tracks a task that the agent's previous node sent, and whose start was still in transit when the
// agent sent its Hello. If the cluster rejects the report as outdated, the task is stopped (see
// on_proposed in session_core.c).
static struct slot *adopt_reported_task(struct nl_session_core *core,
                                        const Nodelink__V1__TaskResponse *frame) {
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
    unsigned k = find_report_kind(frame);
    struct slot *slot = session_slot_find(core, frame->task_id, frame->attempt);
    if (slot == NULL && core->config.extended && kinds[k].control == frame->control_case) {
        slot = adopt_reported_task(core, frame);
    }
    if (slot != NULL && frame->control_case == NODELINK__V1__TASK_RESPONSE__CONTROL_STARTED) {
        slot->output_wait = frame->started->output_wait;
        core->waits_due = true;
    }
    if (slot == NULL || (slot->heard & BIT(k)) != 0 || slot->result != NULL || !slot->busy) {
        return;  // ignore duplicates, and reports about a third-party agent's earlier stream
    }
    session_reconcile_heard(core, slot);
    slot->heard |= BIT(k) | kinds[k].covers;
    slot->due = (slot->due & ~kinds[k].covers) | BIT(k);
    if (kinds[k].note != NULL) {
        kinds[k].note(slot, frame);
    }
    if (slot->queue == SLOT_IDLE) {
        bool delayed = frame->control_case == NODELINK__V1__TASK_RESPONSE__CONTROL_STARTED &&
                       frame->started->delayed;
        slot->start_at_ms = delayed ? now_ms : now_ms + kinds[k].delay_ms;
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
