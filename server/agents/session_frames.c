// What an agent says: checked, then turned into flags of the task's slot.
#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"
#include "common/base/failpoint.h"
#include "common/base/text.h"
#include "common/proto/facts.h"
#include "common/proto/labels.h"
#include "common/proto/machine.h"
#include "common/proto/messages.h"
#include "common/proto/outdated.h"
#include "common/proto/task_features.h"
#include "common/tls/seal.h"
#include "server/agents/session_beats.h"
#include "server/agents/session_reconcile.h"
#include "server/agents/session_reports.h"
#include "server/agents/session_slots.h"

enum { TEXT_LEN_MAX = 4096, NAME_LEN_MAX = 256, FORK_ERROR_MS = 600000 };

static bool malformed(struct nl_session_core *core, const char *what) {
    session_close(core, NL_RPC_INVALID_ARGUMENT, "malformed message: %s", what);
    return false;
}

// ---- Hello -----------------------------------------------------------------

static bool refs_ok(struct nl_session_core *core, const Nodelink__V1__Hello *hello) {
    if (hello->n_tasks > SESSION_REFS_MAX) {
        return malformed(core, "Hello names too many tasks");
    }
    for (size_t i = 0; i < hello->n_tasks; i++) {
        const Nodelink__V1__TaskRef *ref = hello->tasks[i];
        if (!nl_text_id_ok(ref->task_id) || ref->attempt == 0 ||
            (ref->phase != NODELINK__V1__TASK_REF__PHASE__RUNNING &&
             ref->phase != NODELINK__V1__TASK_REF__PHASE__FINISHED)) {
            return malformed(core, "a task in Hello has no id, attempt or phase");
        }
    }
    return true;
}

static bool hello_ok(struct nl_session_core *core, const Nodelink__V1__Hello *hello) {
    if (strlen(hello->version) > NAME_LEN_MAX || strlen(hello->boot_id) > NAME_LEN_MAX ||
        strlen(hello->hostname) > NAME_LEN_MAX || strlen(hello->journal_id) > NAME_LEN_MAX ||
        strlen(hello->host_boot_id) > NAME_LEN_MAX ||
        strlen(hello->newest_task) > NL_STATE_ID_MAX ||
        strlen(hello->sealing_certificate) > NL_SEAL_CERTIFICATE_MAX) {
        return malformed(core, "a text field in Hello is too long");
    }
    if (!nl_labels_ok(hello->labels, hello->n_labels, SESSION_LABELS_MAX)) {
        return malformed(core, "labels of Hello");
    }
    if (!nl_facts_ok(hello->facts)) {
        return malformed(core, "a host fact in Hello is too large");
    }
    if (hello->machine != NULL && !nl_machine_ok(hello->machine)) {
        return malformed(core, "machine of Hello");
    }
    return refs_ok(core, hello);
}

static void on_hello(struct nl_session_core *core, const Nodelink__V1__TaskResponse *frame) {
    if (frame->control_case != NODELINK__V1__TASK_RESPONSE__CONTROL_HELLO) {
        malformed(core, "the first message must be Hello");
        return;
    }
    if (!hello_ok(core, frame->hello)) {
        return;
    }
    core->hello = (Nodelink__V1__Hello *)(void *)nl_message_clone(&frame->hello->base);
    if (core->hello == NULL) {
        session_close(core, NL_RPC_RESOURCE_EXHAUSTED, "this node is out of memory");
        return;
    }
    core->beats = frame->hello->beats;
    core->slow.supported = core->beats && frame->hello->slow_beats;
    core->features = nl_task_agent_features(frame->hello);
    if (nl_version_is_outdated(frame->hello->version)) {
        nl_text_format(core->outdated, sizeof core->outdated, "%.*s",
                       (int)strcspn(frame->hello->version, "+"), frame->hello->version);
    }
    core->admin_shells = frame->hello->admin_shells;
    core->register_due = true;
    core->state = NL_SESSION_REGISTERING;
}

// ---- about tasks -----------------------------------------------------------

static bool about_task_ok(struct nl_session_core *core, const Nodelink__V1__TaskResponse *frame) {
    if (!nl_text_id_ok(frame->task_id)) {
        return malformed(core, "no task id");
    }
    if (core->config.extended && frame->attempt == 0) {
        return malformed(core, "no attempt");
    }
    if (core->config.extended && frame->epoch != core->epoch) {
        return malformed(core, "wrong epoch for this stream");
    }
    return true;
}

static bool digest_ok(ProtobufCBinaryData digest) {
    return digest.len == 0 || digest.len == 32;
}

static bool result_ok(const Nodelink__V1__TaskResult *result) {
    return result->kind >= NODELINK__V1__TASK_RESULT__KIND__EXITED &&
           result->kind <= NODELINK__V1__TASK_RESULT__KIND__LOST &&
           digest_ok(result->stdout_sha256) && digest_ok(result->stderr_sha256) &&
           strlen(result->reason) <= TEXT_LEN_MAX;
}

// A tail that doesn't end where the output does, or is too large, is left out. That of a stock
// agent was made here; where it changed its stream the result has no totals.
static const Nodelink__V1__OutputTail *usable(const struct nl_session_core *core,
                                              const Nodelink__V1__OutputTail *tail,
                                              const Nodelink__V1__TaskResult *result) {
    if (tail == NULL || tail->stdout.len + tail->stderr.len > NL_STATE_TAIL_MAX) {
        return NULL;
    }
    if (!core->config.extended) {
        return tail;
    }
    uint64_t out = tail->stdout_size != 0 ? tail->stdout_size : tail->stdout.len;
    uint64_t err = tail->stderr_size != 0 ? tail->stderr_size : tail->stderr.len;
    bool fits = out <= result->stdout_bytes && err <= result->stderr_bytes &&
                tail->stdout_offset == result->stdout_bytes - out &&
                tail->stderr_offset == result->stderr_bytes - err;
    return fits ? tail : NULL;
}

static void keep_result(struct nl_session_core *core, struct slot *slot,
                        const Nodelink__V1__TaskResult *result,
                        const Nodelink__V1__OutputTail *tail) {
    Nodelink__V1__TaskResult own = *result;
    if (slot->timed_out && own.kind != NODELINK__V1__TASK_RESULT__KIND__EXITED) {
        own.kind = NODELINK__V1__TASK_RESULT__KIND__TIMED_OUT;
    }
    if (session_slot_finish(core, slot, &own, usable(core, tail, &own)) != NL_OK) {
        session_close(core, NL_RPC_RESOURCE_EXHAUSTED, "this node is out of memory");
    }
    if (NL_FAILPOINT("planted.early_ack")) {
        slot->ack_due = true;
        session_slot_out(core, slot, true);
    }
}

// A result of a task that is not known here still goes to the log: the state decides.
static void on_result(struct nl_session_core *core, const Nodelink__V1__TaskResponse *frame,
                      const Nodelink__V1__TaskResult *result,
                      const Nodelink__V1__OutputTail *tail) {
    if (!result_ok(result)) {
        malformed(core, "result");
        return;
    }
    struct slot *slot = session_slot_find(core, frame->task_id, frame->attempt);
    if (slot == NULL && !core->config.extended) {
        return;  // never sent on this stream; a stock agent has no journal to repeat from
    }
    core->doubt.results++;
    slot = slot != NULL ? slot : session_slot_get(core, frame->task_id, frame->attempt);
    if (slot == NULL) {
        session_close(core, NL_RPC_RESOURCE_EXHAUSTED, "too many tasks on one stream");
        return;
    }
    if (slot->withdrawn) {
        return;
    }
    session_reconcile_heard(core, slot);
    slot->slow_beat_ms = frame->slow_beat_ms;
    keep_result(core, slot, result, tail);
}

// A short task may report only its result, so an exit also shows that the host can fork.
static void track_fork_error(struct nl_session_core *core, uint64_t now_ms,
                             const Nodelink__V1__TaskResponse *frame) {
    const Nodelink__V1__TaskResult *result =
        frame->control_case == NODELINK__V1__TASK_RESPONSE__CONTROL_RESULT ? frame->result : NULL;
    bool failed = result != NULL && result->cannot_fork;
    bool ran = frame->control_case == NODELINK__V1__TASK_RESPONSE__CONTROL_STARTED ||
               (result != NULL && result->kind == NODELINK__V1__TASK_RESULT__KIND__EXITED);
    if (failed || ran) {
        free(core->fork_error);
        core->fork_error = NULL;
    }
    if (failed) {
        char text[NAME_LEN_MAX];
        nl_text_format(text, sizeof text, "%s", result->reason);
        core->fork_error = strdup(text);
        core->fork_error_at_ms = now_ms;
    }
}

const char *nl_session_core_fork_error(const struct nl_session_core *core, uint64_t now_ms) {
    bool recent = now_ms < core->fork_error_at_ms + FORK_ERROR_MS;
    return recent && core->state == NL_SESSION_ACTIVE ? core->fork_error : NULL;
}

static void on_task_frame(struct nl_session_core *core, uint64_t now_ms,
                          const struct nl_session_event *event) {
    const Nodelink__V1__TaskResponse *frame = event->frame;
    if (!about_task_ok(core, frame)) {
        return;
    }
    track_fork_error(core, now_ms, frame);
    if (frame->control_case == NODELINK__V1__TASK_RESPONSE__CONTROL_RESULT) {
        on_result(core, frame, frame->result, frame->tail);
    } else if (frame->is_final && event->synthesised != NULL) {
        on_result(core, frame, event->synthesised, event->synthesised_tail);
    } else if (frame->is_final && core->config.extended) {
        malformed(core, "final response without result");
    } else if (session_report_is(frame)) {
        session_report_heard(core, now_ms, frame);
    }
}

// ---- all -------------------------------------------------------------------

static bool envelope_ok(struct nl_session_core *core, const Nodelink__V1__TaskResponse *frame) {
    if (frame->agent_id[0] != '\0' && strcmp(frame->agent_id, core->config.agent_id) != 0) {
        return malformed(core, "another agent's id");
    }
    if (frame->agent_id[0] == '\0' && frame->task_id[0] != '\0' && frame->sub == 0) {
        return malformed(core, "no agent id");
    }
    if (frame->status < NODELINK__V1__TASK_RESPONSE__STATUS__UNKNOWN ||
        frame->status > NODELINK__V1__TASK_RESPONSE__STATUS__IN_PROGRESS) {
        return malformed(core, "unknown status");
    }
    if (core->config.extended && frame->epoch != 0 && core->epoch != 0 &&
        frame->epoch != core->epoch) {
        return malformed(core, "wrong epoch for this stream");
    }
    return true;
}

static void on_active_frame(struct nl_session_core *core, uint64_t now_ms,
                            const struct nl_session_event *event) {
    const Nodelink__V1__TaskResponse *frame = event->frame;
    if (!core->config.extended) {
        on_task_frame(core, now_ms, event);
        return;
    }
    switch (frame->control_case) {
        case NODELINK__V1__TASK_RESPONSE__CONTROL_HELLO:
            malformed(core, "a second Hello");
            return;
        case NODELINK__V1__TASK_RESPONSE__CONTROL_PING:
            core->pong_due = true;
            core->pong_nonce = frame->ping->nonce;
            core->slow.has_standby = frame->ping->has_standby;
            return;
        case NODELINK__V1__TASK_RESPONSE__CONTROL_PONG:
            session_reconcile_pong(core, now_ms, frame->pong->nonce);
            return;
        case NODELINK__V1__TASK_RESPONSE__CONTROL_OUTPUT_END:  // the driver's: it has the readers
        case NODELINK__V1__TASK_RESPONSE__CONTROL_INPUT_TAKEN:
            return;
        case NODELINK__V1__TASK_RESPONSE__CONTROL_GOODBYE:
            session_close(core, NL_RPC_OK, "goodbye: %.200s", frame->goodbye->reason);
            return;
        case NODELINK__V1__TASK_RESPONSE__CONTROL__NOT_SET:
            break;
        default:
            on_task_frame(core, now_ms, event);
            return;
    }
    bool answers_beat = core->beats && frame->task_id[0] == '\0' && !frame->is_final &&
                        frame->response_case == NODELINK__V1__TASK_RESPONSE__RESPONSE__NOT_SET;
    if (frame->sub == 0 && !answers_beat) {  // else a chunk for a reader
        on_task_frame(core, now_ms, event);
    }
}

void session_frame(struct nl_session_core *core, uint64_t now_ms,
                   const struct nl_session_event *event) {
    if (core->state == NL_SESSION_CLOSING) {
        return;
    }
    session_beats_heard(core, now_ms);
    if (!envelope_ok(core, event->frame)) {
        return;
    }
    bool standby = core->state == NL_SESSION_STANDBY;
    if (standby && event->frame->control_case == NODELINK__V1__TASK_RESPONSE__CONTROL_PING) {
        core->pong_due = true;
        core->pong_nonce = event->frame->ping->nonce;
    } else if (standby || core->state == NL_SESSION_HELLO) {
        on_hello(core, event->frame);
    } else if (core->state == NL_SESSION_ACTIVE) {
        on_active_frame(core, now_ms, event);
    } else {
        malformed(core, "a message before the registration");
    }
}
