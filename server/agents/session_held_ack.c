#include "server/agents/session_held_ack.h"

#include <string.h>

#include "common/base/crypto.h"
#include "common/proto/messages.h"
#include "common/proto/output.h"
#include "common/proto/runs.h"
#include "server/agents/session_beats.h"
#include "server/agents/session_slots.h"

// A host that goes offline keeps an unacknowledged result, and reports it when it returns. If a new
// task had the same id by then, it would get that result. Users reuse their own ids and idempotency
// keys. Generated ids are random, or consist of a schedule's name and a time.
static bool has_generated_id(const struct nl_state *state, const struct nl_task *task) {
    if (nl_starts_with_random_id(task->id)) {
        return true;
    }
    const struct nl_run *run = nl_state_run(state, task->spec->run);
    if (run == NULL || run->plan->schedule[0] == '\0') {
        return false;
    }
    char generated[NL_STATE_ID_MAX + 1];
    nl_schedule_run_id(run->plan->schedule, run->plan->planned_ms, generated, sizeof generated);
    return strcmp(run->id, generated) == 0;
}

static bool can_wait(const struct nl_session_core *core, const struct nl_state *state,
                     const struct slot *slot) {
    if (!slot->ack_due || slot->ack_late || slot->cancel_due || slot->clear_due) {
        return false;
    }
    // A later request ends the agent's slow heartbeats, even if it arrives after the result has
    // left.
    if (slot->slow_beat_ms == 0 || slot->slow_changes != core->slow.changes ||
        core->held_ack != NULL) {
        return false;
    }
    // The agent deletes private output a fixed time after the acknowledgement.
    const struct nl_task *task = nl_state_task(state, slot->id);
    return task != NULL && !nl_output_is_streamed(task->spec) && has_generated_id(state, task);
}

void session_hold_ack(struct nl_session_core *core, uint64_t now_ms, const struct nl_state *state) {
    struct slot *slot = core->outs;
    if (slot == NULL || !can_wait(core, state, slot) ||
        !session_beats_resume_slow(core, now_ms, slot->slow_beat_ms)) {
        return;
    }
    Nodelink__V1__ResultAck ack = NODELINK__V1__RESULT_ACK__INIT;
    ack.task_id = slot->id;
    ack.attempt = slot->attempt;
    core->held_ack = (void *)nl_message_clone(&ack.base);
    if (core->held_ack == NULL) {
        return;  // it is sent at once instead
    }
    slot->ack_due = false;
    session_slot_out(core, slot, false);
    session_slot_settle(core, slot);
}

void session_free_held_ack(struct nl_session_core *core) {
    if (core->held_ack != NULL) {
        nodelink__v1__result_ack__free_unpacked(core->held_ack, NULL);
        core->held_ack = NULL;
    }
}
